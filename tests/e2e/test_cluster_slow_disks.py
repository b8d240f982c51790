"""A slow disk delays failovers, restarts and migrations, but does not prevent them."""

import contextlib
import itertools
import socket
import threading
import time

import pytest

from cluster import Cluster
from harness import pass_time, wait_until
from migration_harness import SLOT, count, form, jobs, start
from slots_tool import slots
from slow_disks import SlowDisks
from strong_harness import kill, wait_serving

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
ARGS = ["--cluster-node-timeout", "15000", "--appendonly", "yes"]


@pytest.fixture
def make(tmp_path):
    disks, clusters = SlowDisks(tmp_path), []

    def make_cluster(nodes, args=ARGS):
        clusters.append(Cluster(nodes, args=args))
        for node in clusters[-1].nodes:
            disks.attach(node)
        return form(clusters[-1], 3), disks
    yield make_cluster
    for cluster in clusters:
        disks.set(cluster.nodes, 0)
        cluster.finish()


def test_a_voter_with_a_slow_disk_does_not_block_a_failover(make):
    c, disks = make(4)
    master, slow, _, replica = c.nodes
    disks.set([slow], 2200)
    kill(master)
    wait_until(lambda: replica.me()["slots"], 40, what="the replica takes over")


def test_a_cluster_with_slow_disks_serves_after_a_restart(make):
    c, disks = make(3, ["--cluster-node-timeout", "15000"])
    for node in c.nodes:
        kill(node)
    disks.set(c.nodes, 1200)
    for node in c.nodes:
        node.start()
    wait_until(lambda: all(n.cluster_info()["cluster_state"] == "ok" for n in c.nodes), 40, what="all masters serve")


def test_a_planned_failover_outlasts_slow_saves(make):
    c, disks = make(4, ["--cluster-node-timeout", "15000"])
    disks.set(c.nodes, 1400)
    assert c.nodes[3].cmd("CLUSTER", "FAILOVER") == b"OK"
    wait_until(lambda: c.nodes[3].me()["slots"], 40, what="the replica takes over")
    assert "Manual failover timed out" not in c.nodes[0].log()


def test_a_master_in_strong_mode_does_not_drop_its_slow_successor(make):
    c, disks = make(6, ["--cluster-node-timeout", "15000", "--strong", "yes", "--shutdown-on-sigterm", "now"])
    master, replica = c.nodes[0], c.nodes[3]
    wait_serving(master, replica)
    wait_until(lambda: replica.info("replication")["strong_witnesses"] == "3/3", 30, what="the witnesses are listed")
    disks.set([replica], 1000)  # The master cannot infer this from its own saves.
    logged = len(master.log())
    assert replica.cmd("CLUSTER", "FAILOVER") == b"OK"
    wait_until(lambda: "Reconfiguring myself as a replica" in master.log()[logged:], 60, what="the master is replaced")
    assert "continuing without member" not in master.log()[logged:]
    assert "Manual failover timed out" not in master.log()[logged:]
    disks.set(c.nodes, 0)
    wait_serving(replica, master)


@pytest.mark.parametrize("fsync_ms", [300, 600])
def test_a_slot_that_receives_writes_moves(make, fsync_ms):
    c, disks = make(5)
    source, target, *_ = c.nodes
    disks.set(c.nodes, fsync_ms)
    longest, deadline = 0, time.monotonic() + 40
    with c.client() as client:
        for written in itertools.count(1):
            began = time.monotonic()
            assert client.cmd("INCR", "b", tries=10 ** 6) == written
            longest = max(longest, time.monotonic() - began)
            if written == 10:
                start(source, target)
            if client.slots.get(SLOT) == target.port or began > deadline:
                break
    print("the longest write took %.2f s" % longest)
    assert jobs(source)[0]["state"] == "success" and count(target) == 1


@contextlib.contextmanager
def steady_writes(node, key):
    """Writes without waiting for replies, so that the node has new writes after every fsync."""
    done = threading.Event()

    def write():
        with socket.create_connection(("127.0.0.1", node.port)) as connection:
            while not done.wait(0.02):
                connection.sendall(b"INCR %s\r\n" % key)
    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        done.set()
        writer.join()


def test_slots_move_although_every_fsync_is_a_stall(make):
    c, disks = make(4, [*ARGS, "--appendfsync", "always"])
    source, target, _, replica = c.nodes
    disks.set([source, replica], 600)
    with steady_writes(source, b"b"):
        wait_until(lambda: source.log().count("Process stalled") >= 2, 10, what="the fsyncs stall the source")
        assert source.cmd("SET", "{b}other", "1") == b"OK"
        assert source.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.me()["id"]) == b"OK"
        assert source.cmd("CLUSTER", "SETSLOT", SLOT, "STABLE") == b"OK"
        start(source, target)
        wait_until(lambda: jobs(source)[0]["state"] == "success", 30, what="the slot moves")
    assert count(target) == 2


def test_setslot_waits_for_the_first_slow_save_of_a_replica(make):
    c, disks = make(4)
    target, source, _, replica = c.nodes
    importing = ("IMPORTING", source.me()["id"])
    assert target.cmd("SET", "b", "1") == b"OK" and target.cmd("WAIT", 1, 0) == 1
    disks.set([replica], 1500)
    assert target.cmd("CLUSTER", "SETSLOT", 6000, *importing) == b"OK"
    assert "NOREPLICAS" in str(target.cmd("CLUSTER", "SETSLOT", 6001, *importing, "TIMEOUT", 100))
    assert target.cmd("CLUSTER", "SETSLOT", 6000, "STABLE") == b"OK"  # The replica is still saving slot 6001.


@contextlib.contextmanager
def three_voters(tmp_path, strong):
    """Yields the nodes, with the master first, and their disks."""
    disks = SlowDisks(tmp_path)
    with Cluster(3, args=["--cluster-voter", "yes", "--cluster-node-timeout", 5000, "--appendonly", "yes", "--save", "",
                          "--strong", strong]) as c:
        try:
            for node in c.nodes:
                disks.attach(node)
            slots("ensure", ",".join(node.address for node in c.nodes))
            nodes = sorted(c.nodes, key=lambda node: not node.is_master())
            if strong == "yes":
                wait_serving(*nodes)
                wait_until(lambda: all(node.info("replication")["strong_witnesses"] == "3/3" for node in nodes), 30)
            wait_until(lambda: all(node.info("persistence")["aof_rewrite_in_progress"] == "0" for node in nodes), 30)
            yield nodes, disks
        finally:
            for node in c.alive():
                kill(node)


def write_until_synced(master, nodes):
    """Returns when each of these nodes has completed an fsync that was slow."""
    def have_synced():
        master.cmd("INCR", "k")
        return all("AOF fsync took" in str(node.cmd("HISTORY", "EVENTS")) for node in nodes)
    wait_until(have_synced, 60, 0.2)


@pytest.mark.parametrize("strong", ["no", "yes"])
def test_a_rewrite_causes_no_failover_if_all_disks_are_slow(tmp_path, strong):
    with three_voters(tmp_path, strong) as (nodes, disks), nodes[0].raw(timeout=90) as c:
        disks.set(nodes, 1500)
        write_until_synced(nodes[0], nodes)
        logged = [len(node.output()) for node in nodes]
        c.cmd("BGREWRITEAOF")
        wait_until(lambda: isinstance(c.cmd("INCR", "k"), int) and
                   "rewrite finished successfully" in nodes[0].output()[logged[0]:], 90, 0.2)
        assert isinstance(c.cmd("INCR", "k"), int)
        assert not [node for node, at in zip(nodes, logged) if "as failing" in node.output()[at:]]


def test_in_strong_mode_equally_slow_disks_cost_no_healthy_replica_its_membership(tmp_path):
    """The replica blocks for several saves at the end of its rewrite, and so does each node during the failover."""
    with three_voters(tmp_path, "yes") as ((master, *replicas), disks), master.raw(timeout=90) as c:
        disks.set([master, *replicas], 1500)
        write_until_synced(master, [master, *replicas])
        pass_time(3)    # The next PING of each node reports that.
        logged = [len(node.output()) for node in replicas]
        replicas[0].cmd("BGREWRITEAOF")
        wait_until(lambda: isinstance(c.cmd("INCR", "k"), int) and
                   "rewrite finished successfully" in replicas[0].output()[logged[0]:], 90, 0.2)
        assert isinstance(c.cmd("INCR", "k"), int)
        kill(master)
        wait_until(lambda: any("continuing without member" in node.output()[at:] for node, at in zip(replicas, logged)), 90, 0.5)
        logs = "".join(node.output()[at:] for node, at in zip(replicas, logged))
        assert logs.count("MASTER MODE enabled") == 1 and "no longer a member" not in logs


def test_a_master_whose_disk_alone_hangs_is_replaced(tmp_path):
    with three_voters(tmp_path, "yes") as (nodes, disks), nodes[0].raw() as c:
        disks.set(nodes[:1], 1500)
        write_until_synced(nodes[0], nodes[:1])
        disks.set(nodes[:1], 600 * 1000)
        c.socket.sendall(b"BGREWRITEAOF\r\n")
        wait_until(lambda: any(node.is_master() and node.cmd("SET", "k", 0) == b"OK" for node in nodes[1:]), 60, 0.2)
