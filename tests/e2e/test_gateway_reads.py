"""Reads across shards without locks: their rounds, and the changes that they must notice."""

import signal
import time

import pytest

from cluster import key_slot
from gateway_harness import frozen, key_on, shared_fixtures
from harness import encode, wait_until

pytestmark = pytest.mark.ouro_only

A, B, C = (key_on(shard) for shard in range(3))
shared, cluster, c = shared_fixtures(0, aof=True, args=["--cluster-node-timeout", 60000])


def requests_to_shards(cluster, c, *keys):
    before = int(cluster.nodes[0].info("gateway")["gateway_forwarded_requests"])
    assert len(c.cmd("MGET", *keys)) == len(keys)
    return int(cluster.nodes[0].info("gateway")["gateway_forwarded_requests"]) - before


def test_a_read_takes_one_round_and_two_after_a_write(cluster, c):
    assert [requests_to_shards(cluster, c, B, C) for _ in range(3)] == [4, 2, 2]
    assert cluster.nodes[2].cmd("SET", "{%s}other" % C, 1) == cluster.nodes[0].cmd("SET", A, 1) == b"OK"
    assert requests_to_shards(cluster, c, A, B, C) == 2
    assert cluster.nodes[2].cmd("SET", C, 1) == b"OK"
    assert [requests_to_shards(cluster, c, A, B, C) for _ in range(2)] == [4, 2]
    assert cluster.nodes[1].cmd("SET", B, 1) == b"OK"
    assert requests_to_shards(cluster, c, A, B) == 1, "the only remote shard reads last"


def overwrite(cluster):
    cluster.nodes[1].cmd("HSET", B, "field", "new")


def flush(cluster):
    cluster.nodes[1].cmd("FLUSHALL")


def evict(cluster):
    cluster.nodes[1].config_set("maxmemory-policy", "allkeys-random", "maxmemory", 1)
    wait_until(lambda: cluster.nodes[1].cmd("DBSIZE") == 0)
    cluster.nodes[1].config_set("maxmemory", 0)


def expire(cluster):
    """Waits without a lookup, which would remove the key."""
    deadline = int(cluster.nodes[1].cmd("GET", "{%s}deadline" % B))
    wait_until(lambda: time.time() * 1000 > deadline + 1)


def restart(cluster):
    node = cluster.nodes[1]
    overwrite(cluster)
    node.stop(signal.SIGKILL)
    node.start()
    wait_until(lambda: node.cmd("HGET", B, "field") == b"new")


def move_away(cluster):
    assert cluster.nodes[0].cmd("CLUSTER", "SETSLOT", key_slot(B), "IMPORTING", cluster.nodes[1].id()) == b"OK"
    assert cluster.nodes[1].cmd("CLUSTER", "SETSLOT", key_slot(B), "MIGRATING", cluster.nodes[0].id()) == b"OK"
    assert cluster.nodes[1].cmd("MIGRATE", "127.0.0.1", cluster.nodes[0].port, B, 0, 20000) == b"OK"
    with cluster.nodes[0].raw() as target:
        assert [target.cmd("ASKING"), target.cmd("DEL", B)] == [b"OK", 1]
    for node in cluster.nodes[:2]:
        assert node.cmd("CLUSTER", "SETSLOT", key_slot(B), "STABLE") == b"OK"


CHANGES = {
    "write": (overwrite, None), "flush": (flush, None), "eviction": (evict, None), "migration": (move_away, None),
    "restart": (restart, None), "expiration": (expire, lambda at: ["PEXPIREAT", B, at]),
    "field": (expire, lambda at: ["HPEXPIREAT", B, at, "FIELDS", 1, "field"]),
}


def read_across(cluster, c, change, timer):
    """Reads B before the change and C after it. Only C is written afterward, so [old, new] has never existed."""
    first, second = cluster.nodes[1:3]
    read = [["MULTI"], ["HGET", B, "field"], ["GET", C], ["EXEC"]]
    first.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    first.cmd("HSET", B, "field", "old", "other", 1)
    second.cmd("SET", C, "old")
    if timer:
        deadline = int(time.time() * 1000) + 150    # After a longer freeze, the shard itself would refuse the read.
        first.cmd("SET", "{%s}deadline" % B, deadline)
        first.cmd(*timer(deadline))
    assert c.cmd("MGET", B, C)[1] == b"old"
    hits = int(first.info("stats")["keyspace_hits"]) + int(first.info("stats")["keyspace_misses"])
    with second.raw() as writer:
        assert writer.cmd("PING") == b"PONG"
        with frozen(second):
            writer.send(encode(["SET", C, "new"]))    # It runs only after the change, and normally before the read.
            c.send(b"".join(map(encode, read)))
            wait_until(lambda: sum(int(first.info("stats")["keyspace_" + name]) for name in ("hits", "misses")) > hits)
            change(cluster)
        assert writer.read() == b"OK"
    return [c.read() for _ in read][-1]


@pytest.mark.parametrize("name", CHANGES)
def test_a_read_never_combines_a_value_with_one_from_after_its_change(cluster, c, name):
    assert read_across(cluster, c, *CHANGES[name]) in (
        [b"old", b"old"], [None, b"old"], [None, b"new"], [b"new", b"new"])


def test_a_read_waits_for_a_frozen_shard_until_the_timeout(cluster, c):
    assert c.cmd("MGET", B, C) == [None, None]
    cluster.nodes[0].config_set("gateway-timeout", 200)
    with frozen(cluster.nodes[2]):
        error = c.cmd("MGET", B, C)
    cluster.nodes[0].config_set("gateway-timeout", 30000)
    assert error.startswith("CLUSTERDOWN") and c.cmd("MGET", B, C) == [None, None]
