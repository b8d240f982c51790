"""Cluster features of Valkey 9 that its operators and tools rely on."""

import os
import signal
from pathlib import Path

import pytest

from cluster import PEERS, Cluster
from harness import wait_until

pytestmark = pytest.mark.ouro_only
VALKEY91 = os.environ.get("VALKEY91")
STRONG = pytest.mark.parametrize("strong", ["no", "yes"])


def join(c, pairs):
    """The first node gets all slots. `pairs` has the numbers of each replica and its master."""
    assert c.nodes[0].cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
    for i, node in enumerate(c.nodes):
        for other in c.nodes[:i]:
            assert node.cmd("CLUSTER", "MEET", "127.0.0.1", other.port, other.bus_port) == b"OK"
    c.wait_ok()
    for replica, master in pairs:
        assert c.nodes[replica].cmd("CLUSTER", "REPLICATE", c.nodes[master].id()) == b"OK"
        wait_until(c.nodes[replica].in_sync, 30)
        wait_until(lambda r=c.nodes[replica], m=c.nodes[master]: m.nodes()[r.id()]["flags"] == ["slave"], 30)
    c.wait_ok()
    c.wait_map()
    return c.nodes


def test_a_master_without_slots_hands_over():
    with Cluster(4, args=["--shutdown-on-sigterm", "failover"]) as c:
        _, master, *replicas = join(c, [(2, 1), (3, 1)])
        master.may_die = True
        master.send_signal(signal.SIGTERM)
        master.wait_log("A replica has taken over")
        assert master.wait_exit(30) == 0
        wait_until(lambda: sorted((r.is_master(), r.in_sync()) for r in replicas) == [(False, True), (True, False)], 30)


@STRONG
def test_replicate_no_one_makes_an_empty_master(strong):
    with Cluster(2, args=["--strong", strong, "--appendonly", "yes"]) as c:
        master, replica = join(c, [(1, 0)])
        wait_until(lambda: master.cmd("SET", "b", 1) == b"OK", 30)
        wait_until(lambda: replica.cmd("DBSIZE") == 1)
        assert replica.cmd("CLUSTER", "REPLICATE", "NO", "TWO").startswith("ERR wrong number")
        for node in c.nodes:
            assert node.cmd("CLUSTER", "REPLICATE", "no", "one") == b"OK"
        wait_until(lambda: len(master.cmd("CLUSTER", "SHARDS")) == 2)
        for _ in range(2):
            assert replica.cmd("ROLE")[0] == b"master"
            assert "db0" not in replica.info("keyspace")
            replica.stop()
            replica.start()
            wait_until(lambda: replica.info("persistence")["loading"] == "0")
        assert replica.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"
        wait_until(lambda: replica.cmd("DBSIZE") == 1, 30)
        wait_until(lambda: master.cmd("INCR", "b") == 2, 30)


@pytest.mark.parametrize("program", [None, pytest.param(VALKEY91, marks=pytest.mark.skipif(not VALKEY91, reason="no VALKEY91"))],
                         ids=["ouro", "valkey9"])
def test_flushslot_and_availability_zones(program):
    with Cluster(2, [program, None], args=["--availability-zone", "a"]) as c:
        master, replica = join(c, [(1, 0)])
        for key in "b", "{b}2", "other":
            assert master.cmd("SET", key, 1) == b"OK"
        wait_until(lambda: replica.cmd("DBSIZE") == 3)
        assert master.cmd("CLUSTER", "FLUSHSLOT", 16384) == "ERR Invalid or out of range slot"
        assert master.cmd("CLUSTER", "FLUSHSLOT", 3300, "later") == "ERR syntax error"
        assert replica.cmd("CLUSTER", "FLUSHSLOT", 3300).startswith("READONLY")
        assert master.cmd("CLUSTER", "FLUSHSLOT", 3300, "ASYNC") == b"OK"
        wait_until(lambda: [n.cmd("KEYS", "*") for n in c.nodes] == [[b"other"]] * 2)

        def zones(node):
            return [entry[3] for entry in node.cmd("CLUSTER", "SLOTS")[0][2:]]
        replica.config_set("availability-zone", "b")
        expected = [[b"availability-zone", b"a"], [b"availability-zone", b"b"]]
        wait_until(lambda: zones(master) == zones(replica) == expected)
        assert sorted(n[-2:] for n in replica.cmd("CLUSTER", "SHARDS")[0][3]) == expected
        master.config_set("availability-zone", "")
        wait_until(lambda: zones(replica)[0] == [])


@pytest.mark.parametrize("program", PEERS)
def test_other_servers_ignore_the_strong_shard_in_nodes_conf(program):
    with Cluster(1, program) as c:
        node = c.nodes[0]
        name, path = node.id(), Path(node.dir, "nodes.conf")
        node.stop()
        text = path.read_text().replace("lastVoteEpoch 0", "lastVoteEpoch 0 strongShard %d strongRoster 3" % (2 ** 64 - 1))
        assert "strongShard" in text
        path.write_text(text)
        node.start()
        assert node.id() == name
