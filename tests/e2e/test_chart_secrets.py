"""Changes of the Helm chart's Secrets and ConfigMaps under running pods, whose servers the chart's own script starts.

Each pod has its own copy of these files, because the kubelets update them at different times."""

import base64
import hashlib
import os
import shutil
import signal
import subprocess

import pytest

import test_chart_scripts
from harness import Error, Raw, die_with_parent, wait_until
from pods import GATEWAY, PORT
from test_chart_scripts import CONFIG, FIXED, environment

pytestmark = pytest.mark.ouro_only
chart = test_chart_scripts.chart    # the fixture

NAMES = FIRST, SECOND, THIRD = "o-0-0", "o-0-1", "o-0-2"
OLD, NEW = "the old 'one' $(x)\n", "the new one"
SECRET, NEXT_SECRET = "0123456789abcdef", "fedcba9876543210"


def replace(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").replace(path)


class Release:
    def __init__(self, chart, secret=None, names=NAMES):
        self.chart, self.pods, self.password, self.roots, self.writes = chart, chart.pods, OLD, {}, 0
        chart.config = CONFIG
        chart.list(1, len(NAMES))
        for name in names:
            self.create(name, secret=secret)
        if names:
            chart.run("slots", "ensure", *chart.nodes.split(), "--settle", 0, REDISCLI_AUTH=OLD)

    def create(self, name, password=OLD, secret=None, **variables):
        """Starts a new pod, which has only the volume of its predecessor."""
        if name in self.pods.processes:
            self.pods.stop(name)
        root = self.roots[name] = self.chart.container(name)
        shutil.rmtree(root / "secrets", ignore_errors=True)
        (root / "tmp/joined").unlink(missing_ok=True)
        replace(root / "secrets/auth/password", password)
        (root / "secrets/live").mkdir()
        replace(root / "layout/cluster-secret", "s" if secret else "")
        if secret:
            replace(root / "secrets/cluster/secret", secret)
        self.start_server(name, **variables)

    def start_server(self, name, **variables):
        root = self.roots[name]
        variables |= {"PATH": environment()["PATH"], "POD_NAME": name, "ANNOUNCED_NAME": name, "NODE_NAME": name,
                     "REDISCLI_AUTH": "outdated", "CLUSTER_SECRET_NAME": "s" * (root / "secrets/cluster").exists()}
        self.pods.start(name, command=["env", *map("=".join, variables.items()), root / "chart/server"])

    def cmd(self, name, *words, password=None, port=PORT):
        with Raw((self.pods.addresses[name], port)) as c:
            reply = c.cmd("AUTH", password or self.password)
            return reply if isinstance(reply, Error) else c.cmd(*words)

    def accepts(self, name, password):
        return self.cmd(name, "PING", password=password) == b"PONG"

    def info(self, name, field):
        return dict(line.partition(":")[::2] for line in self.cmd(name, "INFO").decode().splitlines()).get(field)

    def modes(self):
        return [self.info(name, "cluster_secret") for name in NAMES]

    def count_secrets(self, name):
        return len(self.info(name, "cluster_secret_fingerprints").split(","))

    def expire(self):
        for root in self.roots.values():
            for path in *root.glob("secrets/live/*/*"), *root.glob("data/secrets/*/*"):
                subprocess.run(["touch", "-c", "-d", "-1 hour", path], check=True)

    def works(self):
        """Waits until every gateway accepts a write, and every pod has those of all gateways so far."""
        for name in NAMES:
            self.writes += 1
            wait_until(lambda: self.cmd(name, "SET", self.writes, 1, port=GATEWAY) == b"OK", 60, what=f"{name} accepts writes")
        for name in NAMES:
            wait_until(lambda: self.cmd(name, "DBSIZE") == self.writes and
                       self.cmd(name, "CLUSTER", "NODES").count(b" connected") == 3, 60, what=f"{name} has all keys and links")


def test_the_password_changes_in_its_secret_while_a_pod_restarts(chart):
    def archiver():
        children = subprocess.getoutput(f"ps -o pid=,comm= --ppid {backup.pid}")
        return next((line.split()[0] for line in children.splitlines() if line.endswith("ouro-slots")), None)

    release = Release(chart)
    root = chart.container("backup")
    replace(root / "secrets/auth/password", OLD)
    backup = chart.stack.enter_context(subprocess.Popen(
        [*chart.pods.with_hosts, root / "chart/archive", FIRST, str(PORT)], env=environment(), start_new_session=True,
        preexec_fn=die_with_parent))
    chart.stack.callback(os.killpg, backup.pid, signal.SIGKILL)
    first_archiver = wait_until(archiver, 60)
    followers = subprocess.check_output(["pgrep", "-af", f"{release.roots[FIRST]}/chart/password follow"], text=True)
    assert hashlib.sha256(OLD.encode()).hexdigest() not in followers

    for path in root, release.roots[SECOND]:
        replace(path / "secrets/auth/password", NEW)
    wait_until(lambda: release.accepts(SECOND, NEW), 60)
    release.create(THIRD, NEW)
    joined = chart.join(THIRD) / "tmp/joined"
    assert release.accepts(THIRD, OLD) and release.accepts(THIRD, NEW) and not release.accepts(FIRST, NEW)
    # Only the container restarts here, so it keeps its login, and ignores a ConfigMap that is meant for the next pod.
    (release.roots[SECOND] / "tmp/joined").touch()
    replace(release.roots[SECOND] / "chart/ouro.conf", "maxmemory-polcy allkeys-lru\n")
    chart.pods.stop(SECOND)
    release.start_server(SECOND)
    wait_until(lambda: release.cmd(SECOND, "SET", 1, 1, port=GATEWAY) == b"OK", 60)
    assert archiver() == first_archiver and not joined.exists()

    replace(release.roots[FIRST] / "secrets/auth/password", NEW)
    wait_until(lambda: all(release.cmd(name, "CONFIG", "GET", "masterauth")[1] == NEW.encode() for name in NAMES), 60)
    wait_until(lambda: archiver() not in (None, first_archiver) and joined.exists(), 90)
    assert all(release.accepts(name, OLD) for name in NAMES)
    wait_until(lambda: release.expire() or not any(release.accepts(name, OLD) for name in NAMES), 60, 0.5)
    release.password = NEW
    release.create(FIRST, NEW)
    release.works()
    assert not release.accepts(FIRST, OLD)
    release.create(SECOND, "another", AUTH_SECRET_NAME="another")
    assert not release.accepts(SECOND, NEW)
    assert not [path for path in release.roots[FIRST].glob("data/**/*") if path.is_file() and NEW.encode() in path.read_bytes()]


def test_a_rollout_turns_the_cluster_secret_on_and_off(chart):
    release = Release(chart)
    for name in THIRD, SECOND:
        release.create(name, secret=SECRET)
    release.works()
    assert release.modes() == ["off", "optional", "optional"]
    release.create(FIRST, secret=SECRET)
    wait_until(lambda: release.modes() == ["required"] * 3, 60)
    release.works()

    chart.run("drain", FIXED, 1, 3, OLD_CLUSTER_SECRET="s", REDISCLI_AUTH=OLD)
    assert release.modes() == ["optional"] * 3
    assert release.cmd(FIRST, "CONFIG", "SET", "cluster-secret", "") == b"OK"     # The hook of an older chart prepares no pod.
    wait_until(lambda: release.info(FIRST, "cluster_secret") == "required", 60)
    (release.roots[FIRST] / "layout/cluster-secret").unlink()
    wait_until(lambda: release.modes() == ["optional"] * 3, 60)
    release.create(THIRD)
    release.works()
    assert release.modes() == ["optional", "optional", "off"] and not (release.roots[THIRD] / "data/secrets/cluster").exists()


def test_the_cluster_secret_changes_in_its_secret_while_a_pod_restarts(chart):
    release = Release(chart, SECRET + "\r\n")
    replace(release.roots[FIRST] / "secrets/cluster/secret", "short")
    wait_until(lambda: b"at least 16 characters" in (chart.pods.directory / "log").read_bytes(), 60)
    replace(release.roots[SECOND] / "secrets/cluster/secret", NEXT_SECRET)
    release.create(THIRD, secret=NEXT_SECRET)
    wait_until(lambda: [release.count_secrets(name) for name in NAMES] == [1, 2, 2], 60)
    release.works()

    replace(release.roots[FIRST] / "secrets/cluster/secret", NEXT_SECRET)
    wait_until(lambda: release.count_secrets(FIRST) == 2, 60)
    wait_until(lambda: release.expire() or [release.count_secrets(name) for name in NAMES] == [1] * 3, 60, 0.5)
    release.works()
    assert release.modes() == ["required"] * 3 and b"still accepts" not in (chart.pods.directory / "log").read_bytes()

    chart.run("drain", FIXED, 1, 3, OLD_CLUSTER_SECRET="s", CLUSTER_SECRET_NAME="t", CLUSTER_SECRET=SECRET, REDISCLI_AUTH=OLD)
    assert [release.count_secrets(name) for name in NAMES] == [2] * 3


def test_a_cluster_secret_can_have_a_comment_or_begin_with_a_hash_sign(chart):
    release = Release(chart, names=())
    for name, text in (FIRST, "# Managed by a template\n#" + NEXT_SECRET + "\n" + SECRET), (SECOND, "#" + SECRET):
        release.create(name, secret=text)
        assert release.count_secrets(name) == 1


def test_a_changed_value_wins_over_a_shared_setting(chart):
    def everywhere(name, value):
        wait_until(lambda: all(release.cmd(pod, "CONFIG", "GET", name)[1] == value for pod in NAMES), 60, what=name)

    release = Release(chart, SECRET)
    wait_until(lambda: release.cmd(FIRST, "CLUSTER", "SHARED", "CONFIG", "SET", "timeout", 1000, "maxmemory", 200_000_000,
                                   "slowlog-max-len", 7, "hz", 20) == b"OK", 60)
    chart.config += "timeout 2000\n"
    release.create(THIRD, secret=SECRET)
    release.works()
    assert [release.cmd(pod, "CONFIG", "GET", "timeout")[1] for pod in NAMES] == [b"1000", b"1000", b"2000"]
    for pod in (SECOND, FIRST):
        release.create(pod, secret=SECRET)
        release.works()
    everywhere("timeout", b"2000")
    wait_until(lambda: b"timeout" not in sum(release.cmd(FIRST, "CLUSTER", "SHARED", "ENTRIES"), []), 60)

    config = chart.config.replace("dir /data", "slowlog-max-len 9")
    chart.run("drain", FIXED, 1, 3, CONFIG=base64.b64encode(config.encode()), CACHE="true", OLD_MEMORY="1", MEMORY="300000000",
              REDISCLI_AUTH=OLD)
    for name, value in ("maxmemory", b"300000000"), ("slowlog-max-len", b"128"), ("hz", b"20"):
        everywhere(name, value)

    # New pods have no earlier files, so their changed line would lose against the shared value.
    config = base64.b64encode(chart.config.replace("dir /data", "hz 30").encode())
    chart.run("drain", FIXED, 1, 3, CONFIG=config, REDISCLI_AUTH=OLD)
    everywhere("hz", b"20")
    chart.run("drain", FIXED, 2, 3, CONFIG=config, REDISCLI_AUTH=OLD)
    everywhere("hz", b"10")


def test_a_pod_drops_the_secret_of_an_upgrade_that_was_abandoned_after_its_hook(chart):
    release = Release(chart, names=())
    release.create(FIRST, secret=SECRET, ROTATION_S="1")
    assert release.cmd(FIRST, "CONFIG", "SET", "cluster-secret", "none") == b"OK"
    wait_until(lambda: release.info(FIRST, "cluster_secret") == "required", 60)
