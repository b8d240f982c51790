"""Slot migration waits for replicas, and planned failovers wait for MIGRATE."""

import contextlib
import pathlib
import shutil
import signal

import pytest

from cluster import Cluster, key_slot
from harness import Closed, Error, encode, pass_time, wait_until
from replication_harness import FAST, caught_up, linked, of_master
from strong_harness import wait_serving

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

SLOT = key_slot("b")        # belongs to the first master


class Move:
    """Three masters, of which the source and the target of SLOT have a replica. The slot has the keys {b}x and {b}y."""

    def __init__(self, cluster):
        self.cluster = cluster.create_pairs(3)
        self.source, self.target, _, self.source_replica, self.target_replica = cluster.nodes
        assert self.source.cmd("MSET", "{b}x", 0, "{b}y", 0) == b"OK"
        wait_until(lambda: all(str(n.cmd("CLUSTER", "SHARDS")).count("online") == 5 for n in cluster.nodes), 20)

    def open(self):
        assert self.target.cmd("CLUSTER", "SETSLOT", SLOT, "IMPORTING", self.source.id(), "TIMEOUT", 0) == b"OK"
        assert self.source.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", self.target.id(), "TIMEOUT", 0) == b"OK"

    def migrate(self, *keys, timeout=10000):
        return ["MIGRATE", "127.0.0.1", self.target.port, "", 0, timeout, "KEYS", *keys]


@pytest.fixture
def move():
    with Cluster(5) as cluster:
        yield Move(cluster)


def keys(node):
    return node.cmd("CLUSTER", "COUNTKEYSINSLOT", SLOT)


def is_open(node):
    """CLUSTER NODES on a replica does not show its master's open slots, but its nodes.conf does."""
    return "[%d-" % SLOT in pathlib.Path(node.dir, "nodes.conf").read_text()


def refused(reply):
    return isinstance(reply, Error) and reply.startswith("NOREPLICAS")


@contextlib.contextmanager
def unlinked(replica):
    """Only replication is cut. The replica stays reachable on the cluster bus, so it could be elected."""
    assert replica.cmd("CONFIG", "SET", "masterauth", "wrong") == b"OK"
    assert replica.cmd("CLIENT", "KILL", "TYPE", "master") == 1
    yield
    assert replica.cmd("CONFIG", "SET", "masterauth", "") == b"OK"
    wait_until(replica.in_sync)


@contextlib.contextmanager
def frozen(node):
    node.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.send_signal(signal.SIGCONT)


def test_no_step_of_a_migration_happens_without_the_replicas(move):
    source, target = move.source, move.target
    with unlinked(move.target_replica):
        assert refused(target.cmd("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id(), "TIMEOUT", 100))
        assert target.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", source.id()).startswith("ERR I'm not the owner")
        assert target.cmd("CLUSTER", "SETSLOT", SLOT, "NODE", source.id()) == b"OK"     # does not concern its shard
    with frozen(move.source_replica):
        assert refused(source.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id(), "TIMEOUT", 50))
    assert source.cmd("SET", "{b}x", 0) == b"OK"
    caught_up(source, move.source_replica)
    wait_until(lambda: not any(map(is_open, move.cluster.nodes)), what="the refused change is revoked on the replica")
    move.cluster.wait_ok()

    move.open()
    assert is_open(move.source_replica) and is_open(move.target_replica)
    for replica in move.target_replica, move.source_replica:
        with unlinked(replica):
            assert refused(source.cmd(*move.migrate("{b}x", "{b}y", timeout=1000)))
            assert (keys(source), keys(target)) == (2, 0)
    assert source.cmd(*move.migrate("{b}x", "{b}y")) == b"OK"
    assert (keys(move.source_replica), keys(move.target_replica)) == (0, 2)

    with target.raw() as c:
        with unlinked(move.target_replica):
            c.send(encode(["CLUSTER", "SETSLOT", SLOT, "NODE", target.id(), "TIMEOUT", 0]))
            wait_until(lambda: target.info("clients")["blocked_clients"] == "1")
            assert is_open(target)
        assert c.read() == b"OK"
    wait_until(lambda: move.cluster.owner(SLOT) is target)


def test_setslot_stops_waiting_when_a_strong_master_is_demoted():
    with Cluster(4, args=["--strong", "yes", "--save", "", "--strong-timeout", "60000"]) as cluster:
        master, other, _, replica = cluster.create_pairs(3).nodes
        wait_serving(master, replica)
        command = ["CLUSTER", "SETSLOT", SLOT, "MIGRATING", other.id(), "TIMEOUT", 0]
        assert replica.cmd("CONFIG", "SET", "masterauth", "wrong") == b"OK"
        assert replica.cmd("CLIENT", "KILL", "TYPE", "master") == 1
        with master.raw() as c:
            c.send(encode(command))
            wait_until(lambda: master.info("clients")["blocked_clients"] == "1")
            assert replica.cmd("CLUSTER", "FAILOVER", "FORCE") == b"OK"
            with contextlib.suppress(Closed):
                assert "only with masters" in c.read()


def test_a_failed_replica_is_not_awaited_and_drops_the_moved_keys_when_it_is_promoted(move):
    replica = move.source_replica
    with frozen(replica):
        assert move.source.cmd("CLIENT", "KILL", "TYPE", "replica") == 1
        move.open()
        assert move.source.cmd(*move.migrate("{b}x", "{b}y")) == b"OK"
        assert move.target.cmd("CLUSTER", "SETSLOT", SLOT, "NODE", move.target.id()) == b"OK"
        move.source.may_die = True
        move.source.stop(signal.SIGKILL)
    wait_until(lambda: str(SLOT) in replica.nodes()[move.target.id()]["slots"])
    assert keys(replica) == 2 or replica.is_master()
    replica.cmd("CLUSTER", "FAILOVER", "TAKEOVER")
    wait_until(lambda: replica.me()["slots"] and keys(replica) == 0, 30, what="the new master deletes the moved keys")


def test_a_target_that_dies_before_its_claim_is_heard_returns_as_a_replica(move):
    def drop_packets(kind):
        for node in move.cluster.nodes:
            assert node is target or node.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", kind) == b"OK"
    target, replica = move.target, move.target_replica
    assert move.source.cmd("CLUSTER", "BUMPEPOCH").startswith(b"BUMPED")
    wait_until(lambda: all(n.nodes()[move.source.id()]["epoch"] == move.source.me()["epoch"] for n in (target, replica)))
    move.open()
    assert move.source.cmd(*move.migrate("{b}x", "{b}y")) == b"OK"
    drop_packets(1)     # PONG, which carries claims
    assert target.cmd("CLUSTER", "SETSLOT", SLOT, "NODE", target.id()) == b"OK"
    target.stop(signal.SIGKILL)
    drop_packets(-1)
    wait_until(lambda: move.cluster.owner(SLOT) is replica, 30)
    target.start()
    wait_until(target.in_sync, 30)
    assert move.cluster.owner(SLOT) is replica and keys(replica) == keys(target) == 2


def test_a_master_that_restarts_from_an_older_snapshot_does_not_reopen_a_moved_slot():
    with Cluster(3) as cluster:
        source, target, _ = cluster.create().nodes
        assert source.cmd("MSET", "{b}x", 0, "{b}y", 0) == b"OK" and source.cmd("SET", "f", 1) == b"OK"
        assert source.cmd("SAVE") == b"OK"
        assert target.cmd("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id()) == b"OK"
        assert source.cmd("MIGRATE", "127.0.0.1", target.port, "", 0, 10000, "KEYS", "{b}x", "{b}y") == b"OK"
        for node in target, source:
            assert node.cmd("CLUSTER", "SETSLOT", SLOT, "NODE", target.id()) == b"OK"
        source.stop(signal.SIGKILL)
        source.start()
        wait_until(lambda: source.cmd("GET", "f") == b"1")
        assert keys(source) == 0 and not is_open(source)


def test_a_master_that_starts_from_the_snapshot_of_another_server_keeps_all_its_keys(start):
    standalone = start()
    with standalone.raw() as c:
        assert c.cmd("MSET", "{b}x", 0, "{b}y", 0) == b"OK" and c.cmd("SAVE") == b"OK"
    with Cluster(3) as cluster:
        _, node, _ = cluster.create().nodes
        node.stop(signal.SIGKILL)
        shutil.copy(pathlib.Path(standalone.dir, "dump.rdb"), node.dir)
        node.start()
        wait_until(lambda: node.cmd("GET", "c") is None)        # slot 7365: it serves again
        assert keys(node) == 2
        wait_until(lambda: is_open(node))


def test_a_cluster_failover_waits_for_migrate(move):
    move.open()
    with move.source.raw() as c:
        with frozen(move.target):
            c.send(encode(move.migrate("{b}y")))
            wait_until(lambda: move.source.info("stats")["migrate_cached_sockets"] == "1")
            assert move.source_replica.cmd("CLUSTER", "FAILOVER") == b"OK"
            wait_until(lambda: "Manual failover requested" in move.source.output())
            pass_time(0.2)
        assert c.read() == b"OK"
    wait_until(move.source_replica.is_master)
    assert (keys(move.source_replica), keys(move.target)) == (1, 1)


@pytest.mark.parametrize("command", ["FAILOVER", "SHUTDOWN"])
def test_failover_and_shutdown_wait_for_migrate(start, command):
    source, target = start(FAST), start()
    replica = start(of_master(source.port))
    linked(replica)
    source.may_die = True
    with source.raw() as c, source.raw() as admin:
        assert c.cmd("SET", "k", 1) == b"OK" and c.cmd("WAIT", 1, 0) == 1
        with frozen(target):
            c.send(encode(["MIGRATE", "127.0.0.1", target.port, "k", 0, 10000]))
            wait_until(lambda: source.info("stats")["migrate_cached_sockets"] == "1")
            admin.send(encode([command]))
            pass_time(0.3)
        assert c.read() == b"OK"
    wait_until(lambda: replica.info("replication")["role"] == "master" if command == "FAILOVER" else not source.alive())
    assert (replica.redis().dbsize(), target.redis().dbsize()) == (0, 1)
