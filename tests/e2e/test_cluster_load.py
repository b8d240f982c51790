"""CLUSTER LOAD, which reports the load of all nodes, and CLUSTER SLOT-MAP, which reports one node's load per slot."""

import time

import pytest

from cluster import PEERS, REDIS_CLI, Cluster, key_slot
from harness import wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")]
FIGURES = ["age-ms", "busy", "memory-bytes", "maxmemory-bytes", "commands-per-second", "clients", "replica-lag-ms",
           "heaviest-slot", "heaviest-share", "http-port", "lag-ms", "migrating-slots", "migration-progress"]


@pytest.fixture(scope="module")
def four():
    """Three masters, and a replica of the first."""
    with Cluster(4) as c:
        yield c.create_pairs(3)


def pairs(reply):
    return {reply[i].decode(): reply[i + 1] for i in range(0, len(reply), 2)}


def load(node):
    """CLUSTER LOAD: port -> fields."""
    return {x["port"]: x for x in map(pairs, node.cmd("CLUSTER", "LOAD"))}


def slot_map(node, by):
    return pairs(node.cmd("CLUSTER", "SLOT-MAP", "BY", by))


def test_every_node_knows_the_load_of_all(four):
    first, replica = four.nodes[0], four.nodes[3]
    first.cmd("CONFIG", "SET", "maxmemory", "777mb")
    for node in four.nodes:
        wait_until(lambda: load(node)[first.port]["maxmemory-bytes"] == 777 << 20, what="the first node's limit is known")
        wait_until(lambda: all(x["busy"] is not None for x in load(node).values()), what="all have told")
        known = load(node)
        assert set(known) == {n.port for n in four.nodes}
        assert [x["role"] for x in known.values()].count(b"replica") == 1
        assert sum(x["slots"] for x in known.values()) == 16384 and known[replica.port]["slots"] == 0
        for port, x in known.items():
            assert list(x) == ["id", "ip", "port", "role", "slots", *FIGURES]
            assert x["id"].decode() == four.by_port(port).id() and x["ip"] == b"127.0.0.1"
            assert x["age-ms"] >= 0 and x["memory-bytes"] > 100000 and 0 <= float(x["busy"]) <= 1
    wait_until(lambda: load(four.nodes[1])[first.port]["replica-lag-ms"] is not None, what="the replica's lag is known")


def test_the_heaviest_slot_of_another_node_is_known(four):
    with four.client() as c:
        for i in range(300):
            c.cmd("SET", "{foo}%d" % i, "x" * 100)
    owner = four.owner(key_slot("foo"))
    other = next(n for n in four.nodes[:3] if n is not owner)
    wait_until(lambda: load(other)[owner.port]["heaviest-slot"] == key_slot("foo"), 30, what="the slot is known")
    assert 0.5 < float(load(other)[owner.port]["heaviest-share"]) <= 1


def test_a_map_has_a_byte_for_each_slot(four):
    with four.client() as c:
        c.cmd("MSET", "{hello}1", 1, "{hello}2", 2)
        c.cmd("MSET", *("{bar}%d" % (i // 2) for i in range(200)))
    node = four.owner(key_slot("bar"))
    began = time.monotonic()
    wait_until(lambda: (slot_map(node, "keys")["age-ms"] or 1e9) < (time.monotonic() - began) * 1000, 30,
               what="a whole round has begun and ended")
    got = slot_map(node, "keys")
    assert got["heaviest"] == 100 and len(got["map"]) == 16384 and got["map"][key_slot("bar")] == 255
    for by, metric in (("keys", "key-count"), ("memory", "memory-bytes"), ("writes", "writes"), ("cpu", "cpu-usec"),
                       ("reads", "reads")):
        got = slot_map(node, by)
        rows = node.cmd("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, 16383)
        stats = {slot: pairs(values)[metric] for slot, values in rows}
        assert got["heaviest"] == max(stats.values()), by
        assert 0 <= got["total"] - sum(stats.values()) <= (4 if by == "cpu" else 0), by  # nanoseconds are summed
        for slot, byte in enumerate(got["map"]):
            assert (byte == 0) == (stats.get(slot, 0) == 0)
            value = (got["heaviest"] + 1) ** (byte / 255) - 1
            assert abs(value - stats.get(slot, 0)) <= 0.15 * (value + 1), (by, slot, byte)


def test_wrong_questions_are_refused(four):
    node = four.nodes[0]
    assert node.cmd("CLUSTER", "SLOT-MAP", "OF", "keys") == "ERR syntax error"
    assert node.cmd("CLUSTER", "SLOT-MAP", "BY", "x") == "ERR BY must be cpu, memory, keys, reads or writes"
    assert node.cmd("CLUSTER", "SLOT-MAP", "BY").startswith("ERR wrong number of arguments")


@pytest.mark.slow
@pytest.mark.parametrize("peer", PEERS)
def test_other_servers_are_told_nothing_and_their_load_is_unknown(peer):
    """The peer has a host name, so it understands extensions; Redis 7.0 logs each that it does not know."""
    with Cluster(3, [None, None, peer], ["--cluster-announce-hostname", "x.example"]) as c:
        c.create()
        ours, other = c.nodes[:2], c.nodes[2]
        for node in ours:
            wait_until(lambda: all(load(node)[n.port]["busy"] is not None for n in ours), what="ours know each other")
        told = int(ours[0].cluster_info()["cluster_stats_messages_pong_sent"])
        wait_until(lambda: int(ours[0].cluster_info()["cluster_stats_messages_pong_sent"]) > told + 3, 30, what="more")
        for node in ours:
            assert [load(node)[other.port][field] for field in FIGURES] == [None] * len(FIGURES)
        assert "extension type 20341" not in other.output()


def test_the_cached_slots_reply_follows_every_change(four):
    node = four.nodes[0]

    def own_entry():
        return next(r[2] for r in node.cmd("CLUSTER", "SLOTS") if r[2][1] == node.port)

    assert own_entry()[0] == own_entry()[0] == b"127.0.0.1"
    try:
        node.cmd("CONFIG", "SET", "cluster-announce-hostname", "a.example", "cluster-preferred-endpoint-type", "hostname")
        assert own_entry()[0] == b"a.example"
    finally:
        node.cmd("CONFIG", "SET", "cluster-announce-hostname", "", "cluster-preferred-endpoint-type", "ip")
    assert own_entry()[0] == b"127.0.0.1"
