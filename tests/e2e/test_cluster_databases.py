"""cluster-databases: a slot includes its keys in all databases, also when it moves."""

import os
import subprocess

import pytest

from cluster import REDIS_CLI, Cluster, Node, key_slot
from harness import BINARY, wait_until

pytestmark = pytest.mark.ouro_only

SLOTS_TOOL = os.path.join(os.path.dirname(BINARY), "ouro-slots")
DATABASES = 4


@pytest.fixture(scope="module")
def cluster():
    """Three masters, and a replica of the first."""
    with Cluster(4, args=["--cluster-databases", str(DATABASES)]) as c:
        c.create(masters=c.nodes[:3])
        first, replica = c.nodes[0], c.nodes[3]
        assert replica.cmd("CLUSTER", "MEET", "127.0.0.1", first.port, first.bus_port) == b"OK"
        c.wait_ok()
        assert replica.cmd("CLUSTER", "REPLICATE", first.id()) == b"OK"
        wait_until(replica.in_sync, 30, what="the replica is in sync")
        c.wait_ok()
        yield c


@pytest.fixture
def three(cluster):
    for n in cluster.nodes[:3]:
        assert n.cmd("FLUSHALL") == b"OK"
    return cluster


def in_db(node, db, *args):
    with node.raw() as c:
        assert c.cmd("SELECT", db) == b"OK"
        return c.cmd(*args)


def fill(node, tag, databases=range(DATABASES), n=30):
    for db in databases:
        with node.raw() as c:
            assert c.cmd("SELECT", db) == b"OK"
            for i in range(n):
                assert c.cmd("SET", "{%s}%d" % (tag, i), db) == b"OK"


def sizes(node):
    return [in_db(node, db, "DBSIZE") for db in range(DATABASES)]


def test_commands(three):
    node = three.owner(key_slot("{a}"))
    slot = key_slot("{a}")
    with node.raw() as c:
        for db in (-1, DATABASES):
            assert c.cmd("SELECT", db) == "ERR DB index is out of range"
        assert c.cmd("SET", "{a}1", "zero") == b"OK"
        assert c.cmd("COPY", "{a}1", "{a}2", "DB", 3) == 1
        assert c.cmd("COPY", "{a}1", "{a}2", "DB", DATABASES) == "ERR DB index is out of range"
        assert c.cmd("MOVE", "{a}1", 2) == 1
        assert c.cmd("SWAPDB", 0, 1) == "ERR SWAPDB is not allowed in cluster mode"
        assert c.cmd("CLUSTER", "COUNTKEYSINSLOT", slot) == 0
        assert c.cmd("SELECT", 3) == b"OK"
        assert c.cmd("CLUSTER", "GETKEYSINSLOT", slot, 10) == [b"{a}2"]
        assert c.cmd("CLUSTERSCAN", "0-{a}-0", "SLOT", slot) == [b"0", [b"{a}2"]]
        stats = c.cmd("CLUSTER", "SLOT-STATS", "SLOTSRANGE", slot, slot)[0][1]
        assert dict(zip(stats[::2], stats[1::2]))[b"key-count"] == 2
        assert sizes(node) == [0, 0, 1, 1]
        assert c.cmd("FLUSHDB") == b"OK"
        assert sizes(node) == [0, 0, 1, 0]
        assert c.cmd("FLUSHALL") == b"OK"
        assert sizes(node) == [0] * DATABASES


def test_a_node_with_keys_in_another_database_is_not_empty(three):
    node = three.owner(0)
    fill(node, "06S", [1], 1)
    assert "still hold keys" in node.cmd("CLUSTER", "SETSLOT", 0, "NODE", three.owner(16383).id())
    assert "containing keys" in node.cmd("CLUSTER", "RESET")
    assert "must be empty" in node.cmd("CLUSTER", "FLUSHSLOTS")


def test_the_keys_of_a_slot_that_is_lost_go_from_all_databases(three):
    """The slot is taken without its keys, by the master with the highest epoch."""
    source, target, replica = three.owner(0), three.owner(16383), three.nodes[3]
    fill(source, "06S")
    fill(source, "Qi")
    wait_until(lambda: sizes(replica) == [60] * DATABASES, what="the replica has all databases")
    epoch = int(target.cmd("CLUSTER", "BUMPEPOCH").split()[1])
    wait_until(lambda: source.nodes()[target.id()]["epoch"] == epoch)
    assert target.cmd("CLUSTER", "SETSLOT", 0, "NODE", target.id()) == b"OK"
    wait_until(lambda: sizes(source) == [30] * DATABASES, what="the keys of the slot are gone")
    source.wait_log("Deleted 120 keys in slots that are now owned by other nodes")
    wait_until(lambda: sizes(replica) == [30] * DATABASES, what="the replica has followed")
    assert sizes(target) == [0] * DATABASES


@pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")
def test_redis_cli_moves_all_databases_when_the_migration_is_atomic(three):
    source = three.owner(0)     # it moves the lowest slot
    target = next(n for n in three.nodes[:3] if n is not source)
    fill(source, "06S", [0, 2], 5)
    three.cli("reshard", source.address, "--cluster-from", source.id(), "--cluster-to", target.id(),
              "--cluster-slots", 1, "--cluster-yes")
    wait_until(lambda: (sizes(source), sizes(target)) == ([0] * DATABASES, [5, 0, 5, 0]))
    three.wait_ok()


def test_redis_cli_fails_before_it_loses_the_keys_of_other_databases(three, request):
    """The source cannot log in to the target for an atomic migration, so the keys move one by one."""
    source = three.owner(0)     # it moves the lowest slot
    source.config_set("masterauth", "wrong")
    request.addfinalizer(lambda: source.config_set("masterauth", ""))
    target = next(n for n in three.nodes[:3] if n is not source)
    fill(source, "06S", [0, 2], 5)
    out = three.cli("reshard", source.address, "--cluster-from", source.id(), "--cluster-to", target.id(),
                    "--cluster-slots", 1, "--cluster-yes", fails=True)
    assert "Hash slot 0 still has keys in databases other than" in out
    assert (sizes(source), sizes(target)) == ([0, 0, 5, 0], [5, 0, 0, 0])
    with source.raw() as c:     # as valkey-cli does it
        assert "still has keys" in c.cmd("CLUSTER", "GETKEYSINSLOT", 0, 10)
        c.cmd("CONFIG", "GET", "cluster-databases")
        assert c.cmd("CLUSTER", "GETKEYSINSLOT", 0, 10) == []
        assert c.cmd("SELECT", 2) == b"OK"
        keys = c.cmd("CLUSTER", "GETKEYSINSLOT", 0, 10)
        assert c.cmd("MIGRATE", "127.0.0.1", target.port, "", 2, 5000, "KEYS", *keys) == b"OK"
    for node in target, source:
        assert node.cmd("CLUSTER", "SETSLOT", 0, "NODE", target.id()) == b"OK"
    assert (sizes(source), sizes(target)) == ([0] * DATABASES, [5, 0, 5, 0])


def test_requests_while_a_slot_moves(three):
    """Each key is looked for in its own database; nothing goes from one database to another."""
    source, target = three.owner(1), three.owner(16383)
    fill(source, "Qi", [1], 1)
    assert source.cmd("SET", "{Qi}zero", 0) == b"OK"
    assert target.cmd("CLUSTER", "SETSLOT", 1, "IMPORTING", source.id()) == b"OK"
    assert source.cmd("CLUSTER", "SETSLOT", 1, "MIGRATING", target.id()) == b"OK"
    try:
        with source.raw() as c:
            assert c.cmd("GET", "{Qi}0").startswith("ASK 1 ")
            for move in (["MOVE", "{Qi}zero", 1], ["COPY", "{Qi}zero", "{Qi}0", "REPLACE", "DB", 1]):
                assert c.cmd(*move).startswith("TRYAGAIN ")
            for words in (["MULTI"], ["GET", "{Qi}zero"], ["SELECT", 1], ["GET", "{Qi}0"]):
                assert c.cmd(*words) in (b"OK", b"QUEUED")
            assert c.cmd("EXEC") == [b"0", b"OK", b"1"]
            for words in (["MULTI"], ["SELECT", 0], ["GET", "{Qi}zero"], ["SELECT", 1]):
                assert c.cmd(*words) in (b"OK", b"QUEUED")
            assert c.cmd("GET", "{Qi}zero").startswith("ASK 1 ")
            assert c.cmd("EXEC").startswith("EXECABORT ")
    finally:
        for node in (source, target):
            assert node.cmd("CLUSTER", "SETSLOT", 1, "STABLE") == b"OK"


@pytest.mark.skipif(not os.access(SLOTS_TOOL, os.X_OK), reason="no ouro-slots beside the server")
def test_ouro_slots_moves_all_databases(three, tmp_path):
    slot = key_slot("{a}")
    source = three.owner(slot)
    target = next(n for n in three.nodes[:3] if n is not source)
    fill(source, "a", [0, 1, 3])
    plan = tmp_path / "plan.txt"
    plan.write_text("ouro-slots plan 1\nseed 127.0.0.1 %d\nmove %d %s %s\n" % (
        source.port, slot, source.id(), target.id()))
    run = subprocess.run([SLOTS_TOOL, "run", str(plan), "--batch", "7"], capture_output=True, text=True, timeout=60,
                         check=False)
    assert run.returncode == 0, run.stdout + run.stderr
    assert (sizes(source), sizes(target)) == ([0] * DATABASES, [30, 30, 0, 30])
    assert [in_db(target, db, "GET", "{a}7") for db in range(DATABASES)] == [b"0", b"1", None, b"3"]


@pytest.mark.parametrize("appendonly", ["yes", "no"])
def test_files_have_all_databases_and_their_slots_are_served(appendonly):
    """A node that finds keys without nodes.conf takes their slots, whatever the database."""
    node = Node(args=["--cluster-databases", "3", "--appendonly", appendonly])
    try:
        node.start()
        assert node.cmd("CLUSTER", "ADDSLOTS", 0) == b"OK"
        assert node.cmd("CONFIG", "SET", "cluster-require-full-coverage", "no") == b"OK"
        wait_until(lambda: node.cluster_info()["cluster_state"] == "ok", what="the node serves")
        fill(node, "06S", [2], 5)
        assert node.cmd("SAVE") == b"OK"
        node.stop()
        os.remove(os.path.join(node.dir, "nodes.conf"))
        node.start()
        assert node.me()["slots"] == ["0"]
        assert in_db(node, 2, "DBSIZE") == 5
    finally:
        node.finish()


def test_values_of_the_directive(three):
    node = three.nodes[0]
    assert node.config("cluster-databases") == str(DATABASES)
    assert "can't set immutable config" in node.cmd("CONFIG", "SET", "cluster-databases", 5)


def test_a_failover_and_a_reset_concern_all_databases(three):
    """The last one: a node leaves the cluster."""
    master, replica = three.nodes[0], three.nodes[3]
    assert three.owner(key_slot("{5L5}")) is master
    fill(master, "5L5", [1, 2])
    wait_until(lambda: sizes(replica) == [0, 30, 30, 0], what="the replica has all databases")
    assert replica.cmd("CLUSTER", "FAILOVER") == b"OK"
    wait_until(replica.is_master, 15, what="the replica is the master")
    wait_until(master.in_sync, 30, what="the old master follows")
    assert in_db(replica, 2, "DBSIZE") == 30 and sizes(master) == [0, 30, 30, 0]
    assert master.cmd("CLUSTER", "RESET") == b"OK"
    assert sizes(master) == [0] * DATABASES
