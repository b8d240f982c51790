"""Votes and promotions on a full disk, which is a small tmpfs in a private mount namespace."""

import contextlib
import errno
import os
import pathlib
import re
import signal
import subprocess

import pytest

from cluster import REDIS_SERVER, Cluster, Node
from harness import free_port, wait_until
from migration_harness import form
from slots_tool import slots
from strong_harness import accepts_write, wait_serving
from test_doctor import findings, hurry

pytestmark = pytest.mark.ouro_only


class SmallDisk:
    def __init__(self, holder, path):
        self.path = str(path)                                           # for the servers
        self.view = pathlib.Path("/proc/%d/root%s" % (holder.pid, path))   # for the test
        self.launcher = ["nsenter", "-m", "-t", str(holder.pid)]

    def directory(self, name):
        (self.view / name).mkdir()
        return "%s/%s" % (self.path, name)

    def fill(self):
        with open(self.view / "filler", "ab", buffering=0) as f, pytest.raises(OSError) as error:
            while True:
                f.write(b"x" * 4096)
        assert error.value.errno == errno.ENOSPC

    def free(self):
        (self.view / "filler").unlink()


@pytest.fixture(name="disk")
def _disk(tmp_path):
    with small_disk(tmp_path, "1m") as disk:
        yield disk


@contextlib.contextmanager
def small_disk(tmp_path, size):
    script = 'mount -t tmpfs -o size=$1 none "$0" && echo mounted && exec cat'
    with subprocess.Popen(["unshare", "-m", "sh", "-c", script, tmp_path, size], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as holder:
        if not holder.stdout.readline():
            pytest.skip("needs the right to mount")
        yield SmallDisk(holder, tmp_path)


def kill(node):
    node.send_signal(signal.SIGKILL)
    node.wait_exit()


@contextlib.contextmanager
def cluster_on(disk, args):
    """Three masters and a replica of the first one. All nodes keep their files on the disk."""
    with Cluster(0) as c:
        try:
            for i in range(4):
                node = Node(None, [*args, "--dir", disk.directory(str(i))])
                node.launcher = disk.launcher
                c.nodes.append(node)
                node.start()
            yield form(c, 3)
        finally:
            for node in c.alive():
                kill(node)


def read_saved(path):
    """On a full disk, a save erases the previous file, which a reader may have just opened."""
    def attempt():
        text = path.read_text()
        return "\0" not in text and text
    return wait_until(attempt, what="a whole copy of " + path.name)


def last_vote(disk, i):
    return int(re.search(r"lastVoteEpoch (\d+)", read_saved(disk.view / str(i) / "nodes.conf")).group(1))


@pytest.mark.parametrize("strong", ["no", "yes"])
def test_a_replica_is_elected_although_all_disks_are_full(disk, strong):
    with cluster_on(disk, ["--strong", strong]) as c:
        master, voter, _, replica = c.nodes
        if strong == "yes":
            wait_serving(master, replica)
            wait_until(lambda: replica.info("replication")["strong_witnesses"] == "3/3", 30)
        disk.fill()
        kill(master)
        wait_until(lambda: replica.cmd("SET", "b", "after") == b"OK", 30, what="the replica is promoted")
        epoch = replica.me()["epoch"]
        assert last_vote(disk, 1) == last_vote(disk, 2) == epoch
        assert "can't save" not in "".join(node.output() for node in c.alive())
        name = voter.id()
        kill(voter)
        disk.fill()
        voter.start()
        assert voter.id() == name and last_vote(disk, 1) >= epoch  # It votes again for its new term.
        assert voter.cmd("CLUSTER", "SAVECONFIG") == b"OK"
        assert "starts as a new witness" not in voter.output()


@pytest.mark.skipif(not REDIS_SERVER, reason="no redis-server")
def test_a_nodes_conf_of_several_pages_can_grow_on_a_full_disk_and_redis_reads_it(disk):
    with Cluster(0) as c:
        node = Node(None, ["--dir", disk.directory("0")])
        node.launcher = disk.launcher
        c.nodes.append(node)
        node.start()
        assert node.cmd("CLUSTER", "ADDSLOTS", *range(10000, 12600, 2)) == b"OK"
        assert node.cmd("CLUSTER", "SAVECONFIG") == b"OK"
        for first in range(12600, 13400, 200):
            disk.fill()
            assert node.cmd("CLUSTER", "ADDSLOTS", *range(first, first + 200, 2)) == b"OK"
            assert node.cmd("CLUSTER", "SAVECONFIG") == b"OK"
        kill(node)
        node.start()
        assert node.cluster_info()["cluster_slots_assigned"] == "1700"
        text = read_saved(disk.view / "0" / "nodes.conf")
        redis = Node(REDIS_SERVER)
        c.nodes.append(redis)
        pathlib.Path(redis.dir, "nodes.conf").write_text(text)
        redis.start()
        assert redis.id() == node.id() and redis.cluster_info()["cluster_slots_assigned"] == "1700"


@pytest.mark.parametrize("state", ["killed after the link", "killed after the rename", "mount point", "no spare"])
def test_a_node_that_starts_on_a_full_disk_saves_nodes_conf(disk, state):
    with Cluster(0) as c:
        directory = disk.directory("0")
        node = Node(None, ["--dir", directory])
        node.launcher = disk.launcher
        c.nodes.append(node)
        node.start()
        assert node.cmd("CLUSTER", "SAVECONFIG") == b"OK"
        kill(node)
        conf, spare, old = (disk.view / "0" / ("nodes.conf" + suffix) for suffix in ("", ".spare", ".spare.old"))
        if state == "killed after the link":
            old.hardlink_to(conf)
        elif state == "killed after the rename":
            spare.rename(old)
        elif state == "no spare":
            spare.unlink()
        else:
            subprocess.run([*disk.launcher, "mount", "--bind", *[directory + "/nodes.conf"] * 2], check=True)
        disk.fill()
        node.start()
        for slot in range(3):
            assert node.cmd("CLUSTER", "ADDSLOTS", 100 + 2 * slot) == b"OK"
            assert node.cmd("CLUSTER", "SAVECONFIG") == b"OK"
            disk.fill()
        assert "connected 100 102 104" in read_saved(conf)
        wait_until(lambda: not old.exists())
        kill(node)


def test_a_sentinel_saves_its_vote_on_a_full_disk(disk, start):
    port = free_port()
    conf = disk.view / "sentinel.conf"
    conf.write_text("sentinel monitor m 127.0.0.1 %d 1\n" % port)
    conf.chmod(0o640)
    s = start([disk.path + "/sentinel.conf", "--port", "{port}", "--bind", "127.0.0.1", "--sentinel"], plain_args=True,
              launcher=disk.launcher)
    with s.raw() as c:
        for epoch in (7, 8):
            disk.fill()
            assert c.cmd("SENTINEL", "IS-MASTER-DOWN-BY-ADDR", "127.0.0.1", port, epoch, "a" * 40)[2] == epoch
            assert "sentinel leader-epoch m %d\n" % epoch in read_saved(conf)
    assert conf.stat().st_mode & 0o777 == 0o640


def test_a_healthy_replica_is_elected_before_an_equal_one_with_a_full_disk(disk):
    args = ["--cluster-voter", "yes", "--appendonly", "yes", "--save", ""]
    with Cluster(0) as c:
        try:
            for name in "cab":    # Between equal replicas, the lower ID would go first.
                node = Node(None, [*args, *(["--dir", disk.directory("full")] if name == "a" else [])])
                directory = disk.view / "full" if name == "a" else pathlib.Path(node.dir)
                (directory / "nodes.conf").write_text(f"{name * 40} :0@0 myself,master - 0 0 0 connected\n")
                node.launcher = disk.launcher if name == "a" else node.launcher
                c.nodes.append(node)
                node.start()
            master, full, healthy = c.nodes
            slots("ensure", ",".join(node.address for node in c.nodes))
            wait_serving(master, full, healthy, timeout=60)
            disk.fill()
            assert master.is_master() and master.cmd("SET", "a", "x" * 10000) == b"OK"
            wait_until(lambda: "cannot write to its disk" in str(healthy.cmd("DOCTOR", "HEALTH")), 60)
            kill(master)
            wait_until(lambda: any(node.is_master() and accepts_write(node, "b") for node in (full, healthy)), 90)
            ranks = re.findall(r"\(rank #(\d)", healthy.output())    # Who wins also depends on the host's load.
            assert ranks[:1] != ["1"]
        finally:
            for node in c.alive():
                kill(node)


def test_doctor_blames_the_disk_for_full_syncs_that_do_not_fit(disk, start):
    master = hurry(start(["--repl-diskless-sync-delay", "1"]))
    with master.raw() as c:
        assert c.cmd("SET", "k", os.urandom(2 << 20)) == b"OK"
    replica = start(["--dir", disk.directory("replica"), "--save", "", "--repl-diskless-load", "disabled",
                     "--replicaof", "127.0.0.1 %d" % master.port], launcher=disk.launcher)
    hurry(replica)
    finding = wait_until(lambda: findings(master).get("full-sync-loop"), 90)
    assert "a sync failed" in finding["say"] and "free disk space" in finding["do"]
    wait_until(lambda: "free up space" in findings(replica).get("master-lost", {}).get("do", ""), 90)
