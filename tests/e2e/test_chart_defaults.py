"""The mode of the Helm chart's pods, whose servers and join containers the chart's own scripts start."""

import contextlib
import os
import signal
import uuid

import pytest

import test_chart_scripts
from harness import Closed, wait_until
from pods import GATEWAY
from test_chart_scripts import CONFIG, FIXED, environment

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
chart = test_chart_scripts.chart    # the fixture

QUESTION = "--set strong=yes or --set strong=no"


class Release:
    def __init__(self, chart, shards, size, config=""):
        self.chart, self.pods, self.roots, self.joins, self.keys = chart, chart.pods, {}, {}, 0
        self.configure(config)
        self.scale(shards, size)

    def configure(self, config):
        self.chart.config = CONFIG + "protected-mode no\ncluster-require-full-coverage no\n" + config

    def scale(self, shards, size):
        names = self.chart.list(shards, size)
        for name in self.joins:
            self.chart.container(name)
        self.start(*(name for name in names if name not in self.joins))
        self.await_ready()
        wait_until(lambda: all((root / "data/had-slots").exists() for root in self.roots.values()), 120)

    def start(self, *names):
        for name in names:
            root = self.roots[name] = self.chart.container(name)
            (root / "tmp/joined").unlink(missing_ok=True)
            self.pods.start(name, command=["env", "PATH=" + environment()["PATH"], f"POD_NAME={name}", f"NODE_NAME={name}",
                                           f"ANNOUNCED_NAME={name}", root / "chart/server"])
        for name in names:
            self.joins[name] = self.chart.start(name, "join")[1]
            self.chart.stack.callback(os.killpg, self.joins[name].pid, signal.SIGKILL)

    def stop(self, *names, kill=False):
        for name in names:
            os.killpg(self.joins.pop(name).pid, signal.SIGKILL)
        self.pods.stop(*names, kill=kill)

    def await_ready(self):
        wait_until(lambda: all((self.roots[name] / "tmp/joined").exists() for name in self.joins), 120, what="the pods are ready")

    def cmd(self, name, *words, **options):
        """Returns None if a change of roles has closed the connection."""
        with contextlib.suppress(Closed, OSError):
            return self.pods.cmd(name, *words, **options)

    def info(self, name, field):
        return dict(line.partition(":")[::2] for line in (self.cmd(name, "INFO") or b"").decode().splitlines()).get(field)

    def modes(self):
        return {self.pods.cmd(name, "CONFIG", "GET", "strong")[1].decode() for name in self.joins}

    def await_masters(self, shards, members):
        def masters():
            found = [name for name in sorted(self.joins)
                     if (self.info(name, "strong_state"), self.info(name, "strong_members")) == ("master", str(members))]
            return len(found) == shards and found
        return wait_until(masters, 90, 0.1, f"each shard has {members} members")

    def write(self, n=20):
        for key in range(self.keys, self.keys + n):
            wait_until(lambda key=key: self.cmd(min(self.joins), "SET", key, key, port=GATEWAY) == b"OK", 90, what="a write")
        self.keys += n

    def await_all_keys(self):
        values = [b"%d" % key for key in range(self.keys)]
        wait_until(lambda: self.cmd(min(self.joins), "MGET", *values, port=GATEWAY) == values, 90, 0.1, "all keys are served")

    def written_file(self, name):
        wait_until(lambda: self.info(name, "aof_buffer_length") == self.info(name, "aof_rewrite_in_progress") == "0", 60)
        return max(self.roots[name].glob("data/appendonlydir/*.incr.aof"), key=lambda path: int(path.name.split(".")[2]))

    def has_resumed(self, shard):
        return any(int(self.info(name, "strong_resumed_time") or 0) for name in self.joins if name.startswith(f"o-{shard}-"))


def test_a_new_release_resumes_with_its_best_disks_after_a_power_failure(chart):
    def unsynced_writes():
        """A master syncs its file when its members change, and then no power failure could undo these writes."""
        masters = release.await_masters(2, members=2)
        rosters = [release.info(name, "strong_roster") for name in masters]
        sizes = {path: path.stat().st_size for path in map(release.written_file, masters)}
        release.write()
        for name in names:
            release.written_file(name)
        return [release.info(name, "strong_roster") for name in masters] == rosters and sizes

    release = Release(chart, 2, 2)
    names = list(release.joins)
    assert all(b"strong" in chart.pods.cmd(name, "CLUSTER", "DEFAULTS")[1].split() for name in release.joins)
    release.write()
    synced = wait_until(unsynced_writes, 120)
    for name in names:
        chart.pods.processes[name].send_signal(signal.SIGSTOP)      # No node may see another one fail.
    release.stop(*names, kill=True)
    for path, size in synced.items():
        os.truncate(path, size)
    (chart.pods.directory / "boot_id").write_text(f"{uuid.uuid4()}\n")
    chart.pods.with_hosts += ["sh", "-c", 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"',
                              str(chart.pods.directory / "boot_id")]
    release.start(*names)
    release.await_ready()
    release.await_all_keys()
    wait_until(lambda: release.has_resumed(0) and release.has_resumed(1), 60)
    assert release.modes() == {"yes"}


def test_a_shard_resumes_if_its_master_is_lost_while_its_only_replica_restarts(chart):
    release = Release(chart, 2, 2, "strong-resume-after 3\n")
    release.write()
    wait_until(lambda: all(b"cluster_voters:3" in (release.cmd(name, "CLUSTER", "INFO") or b"") for name in release.joins), 60)
    master = release.await_masters(2, members=2)[1]
    replica, = {"o-1-0", "o-1-1"} - {master}
    release.stop(replica)
    wait_until(lambda: release.info(master, "strong_members") == "1", 60)
    release.stop(master, kill=True)
    release.start(replica)
    release.await_ready()
    release.await_all_keys()
    wait_until(lambda: release.has_resumed(1), 60)
    release.write()
    release.start(master)
    release.await_masters(2, members=2)
    release.await_all_keys()


def test_the_hook_leaves_the_default_mode_alone_and_ends_it_only_by_choice(chart):
    release = Release(chart, 1, 3)
    chart.run("drain", FIXED, 2, 3, STRONG="")
    assert "needs replicas" in chart.run("drain", FIXED, 1, 1, STRONG="", code=3)
    assert QUESTION in chart.run("drain", FIXED, 1, 3, STRONG="no", STRONG_MAY_BE_INHERITED="true", code=3)
    assert release.modes() == {"yes"}
    chart.run("drain", FIXED, 1, 3, STRONG="no")
    release.stop("o-0-2")
    release.start("o-0-2")      # After a rollback, its file has no line that could turn the mode off.
    release.await_ready()
    assert release.modes() == {"no"}


def test_an_asynchronous_release_is_asked_before_its_second_shard_and_keeps_its_mode_without_the_hook(chart):
    release = Release(chart, 1, 1)
    release.write()
    chart.run("drain", FIXED, 1, 2, STRONG="")
    release.scale(1, 2)
    question = chart.run("drain", FIXED, 2, 2, STRONG="", code=3)
    assert QUESTION in question and "strong-resume-after 30" in question and "gateway-sync-transactions yes" in question
    assert "0.6.0" in chart.run("drain", FIXED, 2, 2, STRONG="no", STRONG_MAY_BE_INHERITED="true", code=3)
    chart.run("drain", FIXED, 2, 2, STRONG="no")
    release.scale(2, 2)
    release.await_all_keys()
    assert release.modes() == {"no"}


def test_a_new_volume_gets_the_mode_of_a_release_that_no_longer_names_it(chart):
    release = Release(chart, 1, 3, "strong yes\n")
    release.await_masters(1, members=3)
    release.write()
    release.configure("")
    chart.run("drain", FIXED, 1, 3, STRONG="")
    for name in "o-0-2", "o-0-1":
        release.stop(name)
        if name == "o-0-1":
            release.roots[name].rename(chart.pods.directory / "lost")
        release.start(name)
        release.await_ready()
    release.await_masters(1, members=3)
    release.await_all_keys()
