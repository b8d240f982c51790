"""Data commands in unusual states: times far in the past, expired fields that are still stored, replies that the data does
not bound, and counters that disagree with the data."""

import os
import random
import struct
import time

import pytest

from cluster import Cluster, key_slot
from harness import Error, encode, wait_until
from replication_harness import FAST, REDIS, Redis, caught_up, of_master

pytestmark = pytest.mark.ouro_only

OUT_OF_RANGE = "ERR value is out of range"


@pytest.fixture
def node():
    """Returns a cluster node that serves all slots."""
    with Cluster(1) as cluster:
        only = cluster.nodes[0]
        assert only.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        wait_until(lambda: b"cluster_state:ok" in only.cmd("CLUSTER", "INFO"))
        yield only


def wait_past(c, key, field):
    wait_until(lambda: c.cmd("HEXISTS", key, field) == 0)


def test_a_cluster_node_survives_expiry_times_in_1970(node):
    with node.raw() as c:
        assert c.cmd("SET", "{a}lasting", "v", "EX", 1000) == b"OK"
        for command in (["SET", "{a}old", "v", "EXAT", 3600], ["SET", "{a}old", "v", "PXAT", int(time.time())],
                        ["MSETEX", 2, "{a}old", "v", "{a}older", "v", "PXAT", 1]):
            assert not isinstance(c.cmd(*command), Error)
            wait_until(lambda: c.cmd("DBSIZE") == 1)


def test_slot_statistics_count_undeclared_keys_and_restart_when_the_slot_leaves(node):
    slot = key_slot("a")

    def statistics():
        fields = node.cmd("CLUSTER", "SLOT-STATS", "SLOTSRANGE", slot, slot)[0][1]
        return dict(zip(fields[::2], fields[1::2]))
    assert node.cmd("EVAL", "for i = 1, 1e5 do end return redis.call('GET', 'a')", 0) is None
    assert statistics()[b"cpu-usec"] > 0
    assert node.cmd("CLUSTER", "DELSLOTS", slot + 1) == b"OK"
    assert statistics()[b"reads"] == 1
    assert node.cmd("CLUSTER", "DELSLOTS", slot) == node.cmd("CLUSTER", "ADDSLOTS", slot) == b"OK"
    assert set(statistics().values()) == {0}


@pytest.mark.parametrize("options, expected", [
    (["BY", "nosort", "GET", "h:*->keep", "GET", "h:*->f"], [b"1", b"", b"", b"", b"", b"5"]),
    (["BY", "h:*->f"], [b"a", b"b", b"c"])], ids=["get", "by"])
def test_sort_store_propagates_the_removal_of_expired_fields(start, options, expected):
    master = start([*FAST, "--appendonly", "yes"])
    replica = start(of_master(master.port))
    caught_up(master, replica)
    with master.raw() as c, replica.raw() as r:
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        c.cmd("RPUSH", "list", "a", "b", "c")
        c.cmd("HSET", "h:a", "keep", 1)
        c.cmd("HSET", "h:c", "f", 5)
        for key in ("h:a", "h:b"):
            c.cmd("HSETEX", key, "PX", 2, "FIELDS", 1, "f", 9)
            wait_past(c, key, "f")
        assert c.cmd("SORT", "list", *options, "STORE", "result") == len(expected)
        assert c.cmd("LRANGE", "result", 0, -1) == expected
        caught_up(master, replica)
        assert r.cmd("LRANGE", "result", 0, -1) == expected
        assert c.cmd("DEBUG", "LOADAOF") == b"OK"
        assert c.cmd("LRANGE", "result", 0, -1) == expected


def test_results_with_an_unspecified_order_are_the_same_on_a_replica(start):
    """The order of a set and a range by name over different scores depend on how a server stores the value."""
    master = start([*FAST, "--zset-max-listpack-entries", 0])
    replica = start(of_master(master.port))
    caught_up(master, replica)
    rng = random.Random(1)
    with master.raw() as c, replica.raw() as r:
        c.cmd("SADD", "set", *["member%d" % i for i in range(300)])
        assert c.cmd("SORT", "set", "BY", "missing:*", "ALPHA", "STORE", "sorted") == 300
        for i in range(30):
            c.cmd("ZADD", "z%d" % i, *[word for name in "abcdefghij" for word in (rng.randrange(100), name)])
            c.cmd("ZRANGESTORE", "copy%d" % i, "z%d" % i, "[h", "(c", "BYLEX", "REV", "LIMIT", 1, 3)
            c.cmd("ZREMRANGEBYLEX", "z%d" % i, "[c", "[g")
        caught_up(master, replica)
        assert r.cmd("LRANGE", "sorted", 0, -1) == c.cmd("LRANGE", "sorted", 0, -1)
        assert r.cmd("DEBUG", "DIGEST") == c.cmd("DEBUG", "DIGEST")


def test_hrandfield_does_not_walk_the_hash_for_each_draw(server):
    """With one walk per draw, the command visits 10 billion fields and the connection times out."""
    lasting = {b"lasting%d" % i for i in range(5)}
    with server.raw() as c:
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        c.cmd("HSET", "h", *[word for field in lasting for word in (field, field)])
        c.cmd("HSETEX", "h", "PX", 2, "FIELDS", 100000, *[i // 2 for i in range(200000)])
        wait_past(c, "h", 0)
        reply = c.cmd("HRANDFIELD", "h", -50000, "WITHVALUES")
        assert len(reply) == 100000 and reply[::2] == reply[1::2] and set(reply) == lasting


@pytest.mark.parametrize("command, fill", [
    ("SRANDMEMBER", lambda member: ["SADD", "k", member]),
    ("HRANDFIELD", lambda member: ["HSET", "k", member, "v"]),
    ("ZRANDMEMBER", lambda member: ["ZADD", "k", 1, member])], ids=["set", "hash", "zset"])
def test_random_draws_with_a_reply_above_512_mb_are_refused(raw, command, fill):
    members = {b"member%d" % i for i in range(10)}
    for member in members:
        raw.cmd(*fill(member))
    reply = raw.cmd(command, "k", -1000)
    assert len(reply) == 1000 and set(reply[:500]) == set(reply[500:]) == members
    assert reply[:100] != reply[128:228] and reply != raw.cmd(command, "k", -1000)
    raw.cmd(*fill(b"x" * 1000000))
    for count in (-2 ** 31, -20000):
        assert raw.cmd(command, "k", count) == OUT_OF_RANGE
        assert raw.cmd("EVAL", "return redis.pcall(ARGV[1], 'k', ARGV[2])", 0, command, count) == OUT_OF_RANGE


@pytest.mark.skipif(not REDIS, reason="no redis-server")
def test_redis_7_0_restores_what_dump_writes_with_rdb_save_version_10(start):
    values = [["SET", "string", "v"], ["RPUSH", "list", 1, "a"], ["SADD", "integers", 1], ["SADD", "set", "a"],
              ["HSET", "hash", "f", "v"], ["ZADD", "zset", 1, "a"], ["XADD", "stream", 1, "f", "v"], ["PFADD", "hll", "a"]]
    source, target = start(["--rdb-save-version", 10]), Redis().start()
    try:
        with source.raw() as c, target.raw() as t:
            for command in values:
                c.cmd(*command)
                payload = c.cmd("DUMP", command[1])
                assert payload[-10:-8] == b"\x0a\x00"
                assert t.cmd("RESTORE", command[1], 0, payload) == b"OK", command
            assert t.cmd("DEBUG", "DIGEST") == c.cmd("DEBUG", "DIGEST")
            c.cmd("HEXPIRE", "hash", 1000, "FIELDS", 1, "f")
            assert c.cmd("RESTORE", "copy", 0, c.cmd("DUMP", "hash")) == b"OK"
            assert c.cmd("HTTL", "copy", "FIELDS", 1, "f")[0] > 0, "a version that has the times is used"
            source.config_set("rdb-save-version", 11)
            assert c.cmd("DUMP", "string")[-10:-8] == b"\x0b\x00"
    finally:
        target.finish()


@pytest.mark.parametrize("stored_length", [0, 5])
def test_a_snapshot_with_a_wrong_stream_length_loads(start, stored_length):
    server = start(["--rdbchecksum", "no"])
    with server.raw() as c:
        for i in (41, 42, 43):
            c.cmd("XADD", "s", "%d-7" % i, "f", "v")
        assert c.cmd("SAVE") == b"OK"
        with open(os.path.join(server.dir, "dump.rdb"), "r+b") as f:
            length_and_last_id = struct.pack("3B", 3, 43, 7)
            f.seek(f.read().rindex(length_and_last_id))
            f.write(bytes([stored_length]))
        assert c.cmd("DEBUG", "RELOAD", "NOSAVE") == b"OK"
        assert c.cmd("XLEN", "s") == len(c.cmd("XRANGE", "s", "-", "+")) == 3
    assert "has 3 entries but a stored length of %d" % stored_length in server.log()


def test_the_lag_of_a_group_is_the_number_of_undelivered_entries_or_nil(raw):
    rng = random.Random(1)
    known = 0
    for step in range(1, 2000):
        if step % 40 == 1:
            raw.cmd("DEL", "s")
            raw.cmd("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
        recent = max(1, step - rng.randrange(12))
        command = rng.choice([["XADD", "s", step, "f", "v"]] * 6 + [["XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "s", ">"]] * 2 + [
            ["XTRIM", "s", "MAXLEN", rng.randrange(6)], ["XTRIM", "s", "MINID", recent, rng.choice(["ACKED", "DELREF"])],
            ["XACK", "s", "g", *range(recent, step + 1)], rng.choice([["XDEL", "s", recent], ["XGROUP", "SETID", "s", "g", recent]])])
        raw.send(encode(command) + encode(["XINFO", "GROUPS", "s"]))
        assert not isinstance(raw.read(), Error), command
        fields = raw.read()[0]
        group = dict(zip(fields[::2], fields[1::2]))
        undelivered = len(raw.cmd("XRANGE", "s", b"(" + group[b"last-delivered-id"], "+"))
        assert group[b"lag"] in (None, undelivered), (step, command)
        known += group[b"lag"] is not None
    assert known > 1000


def test_debug_reload_noflush_adds_to_the_loaded_libraries(server):
    def load(name):
        assert c.cmd("FUNCTION", "LOAD", "#!lua name=%s\nredis.register_function('%s', function() return 1 end)" % (name, name))
    with server.raw() as c:
        load("saved")
        assert c.cmd("SAVE") == b"OK"
        load("later")
        assert isinstance(c.cmd("DEBUG", "RELOAD", "NOSAVE", "NOFLUSH"), Error)
        assert c.cmd("DEBUG", "RELOAD", "NOSAVE", "NOFLUSH", "MERGE") == b"OK"
        assert c.cmd("FUNCTION", "DELETE", "saved") == b"OK"
        assert c.cmd("DEBUG", "RELOAD", "NOSAVE", "NOFLUSH") == b"OK"
        assert c.cmd("FCALL", "saved", 0) == c.cmd("FCALL", "later", 0) == 1


def test_debug_listpack_prints_a_hash_with_expiring_fields(raw):
    raw.cmd("HSETEX", "h", "EX", 1000, "FIELDS", 1, "f", "v")
    assert raw.cmd("OBJECT", "ENCODING", "h") == b"listpackex"
    assert raw.cmd("DEBUG", "LISTPACK", "h") == b"Listpack structure printed on stdout"


@pytest.mark.parametrize("count", [7, 2000])
def test_draws_from_a_small_collection_reach_all_elements_and_keep_pairs_together(raw, count):
    names = [b"a", b"17", b"-3", b"x" * 60]
    scores = {name: b"%d" % i for i, name in enumerate(names)}
    for name, score in scores.items():
        assert [raw.cmd("SADD", "s", name), raw.cmd("HSET", "h", name, score), raw.cmd("ZADD", "z", score, name)] == [1, 1, 1]
    drawn = [raw.cmd("SRANDMEMBER", "s", -count)]
    for reply in raw.cmd("HRANDFIELD", "h", -count, "WITHVALUES"), raw.cmd("ZRANDMEMBER", "z", -count, "WITHSCORES"):
        assert reply[1::2] == [scores[name] for name in reply[::2]]
        drawn.append(reply[::2])
    for members in drawn:
        assert len(members) == count and (set(members) == set(names) if count > 1000 else set(members) <= set(names))


@pytest.mark.parametrize("size", [400, 600, 4000, 16384, 100000, 3000000])
def test_large_arguments_come_back_unchanged(raw, size):
    value = (bytes(range(251)) * (size // 251 + 1))[:size]
    assert raw.cmd("ECHO", value) == raw.cmd("PING", value) == value
    entries = [[b"1-1", [b"f", value]], [b"1-2", [b"f", b"7"]], [b"1-3", [b"g", value[1:], b"12", value[:100]]]]
    for entry_id, fields in entries:
        assert raw.cmd("XADD", "x", entry_id, *fields) == entry_id
    assert raw.cmd("RESTORE", "y", 0, raw.cmd("DUMP", "x")) == b"OK"
    assert raw.cmd("XRANGE", "x", "-", "+") == raw.cmd("XREVRANGE", "y", "+", "-")[::-1] == entries
    assert raw.cmd("SET", "k", value) == b"OK" and raw.cmd("APPEND", "k", value) == 2 * size
    assert raw.cmd("GET", "k") == value * 2
