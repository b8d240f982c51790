"""CLUSTERSCAN: a client that routes each call by its cursor sees the keys of all nodes."""

import pytest

from cluster import Cluster, key_slot

pytestmark = pytest.mark.ouro_only

KEYS = {b"key:%d" % i for i in range(400)} | {b"{tag}%d" % i for i in range(200)}


@pytest.fixture(scope="module")
def three():
    with Cluster(3) as c:
        c.create()
        with c.client() as client:
            for key in KEYS:
                assert client.cmd("SET", key, "v") == b"OK"
        yield c


def scan(cluster, *options):
    found, calls, cursor = [], 0, b"0"
    with cluster.client() as client:
        while True:
            cursor, keys = client.cmd("CLUSTERSCAN", cursor, *options)
            found += keys
            calls += 1
            if cursor == b"0":
                return found, calls


def test_a_walk_visits_all_nodes_and_finds_each_key_once(three):
    found, calls = scan(three)
    assert sorted(found) == sorted(KEYS) and calls > len(KEYS) / 30
    assert sorted(scan(three, "COUNT", 10000)[0]) == sorted(KEYS)
    assert sorted(scan(three, "MATCH", "{tag}1*", "TYPE", "string")[0]) == sorted(k for k in KEYS if k[:6] == b"{tag}1")
    assert scan(three, "TYPE", "list")[0] == []


def test_slot_keeps_the_walk_in_one_slot(three):
    slot = key_slot("{tag}")
    found, calls = scan(three, "SLOT", slot, "COUNT", 20)
    assert sorted(found) == sorted(k for k in KEYS if k[:5] == b"{tag}") and calls > 3


def test_scan_and_keys_with_a_hash_tag_visit_only_that_slot(three):
    node = three.owner(key_slot("tag"))
    everything = node.cmd("KEYS", "*")
    tagged = sorted(k for k in everything if k.startswith(b"{tag}"))
    assert len(everything) > len(tagged) + 100

    def walk(pattern, cursor=0):
        found, calls = [], 0
        while calls == 0 or cursor != b"0":
            cursor, keys = node.cmd("SCAN", cursor, "MATCH", pattern, "COUNT", 1)
            found, calls = found + keys, calls + 1
        return sorted(found), calls

    found, calls = walk("{tag}*")
    assert found == tagged == sorted(node.cmd("KEYS", "{tag}*")) and calls < len(tagged)
    assert walk("{empty}*") == ([], 1) and node.cmd("KEYS", "{empty}*") == []
    for pattern in "{ta*", "?tag}*", "\\{tag}*", "{t[a]g}*":
        assert walk(pattern)[0] == tagged == sorted(node.cmd("KEYS", pattern))
    cursor, seen = node.cmd("SCAN", 0, "COUNT", 30)
    while cursor != b"0":       # The pattern may change during a walk.
        assert set(walk("{tag}*", cursor)[0]) == set(tagged) - set(seen)
        cursor, keys = node.cmd("SCAN", cursor, "COUNT", 30)
        seen += keys


@pytest.mark.parametrize("caller", ["transaction", "script"])
@pytest.mark.parametrize("own_key", ["{tag}*", "key:*"])
def test_scan_and_keys_visit_the_slot_of_the_pattern_and_not_that_of_the_caller(three, caller, own_key):
    node = three.owner(key_slot("tag"))
    key = min(node.cmd("KEYS", own_key))
    assert (key_slot(key) == key_slot("tag")) == (own_key == "{tag}*")
    with node.raw() as c:
        def call(*words):
            if caller == "script":
                return c.cmd("EVAL", "redis.call('GET', KEYS[1]) return redis.call(unpack(ARGV))", 1, key, *words)
            return [c.cmd(*request) for request in (["MULTI"], ["GET", key], words, ["EXEC"])][-1][1]

        tagged = sorted(k for k in KEYS if k.startswith(b"{tag}"))
        assert sorted(call("KEYS", "{tag}*")) == tagged
        cursor, keys = call("SCAN", 0, "MATCH", "{tag}*", "COUNT", len(tagged) + 1)
        assert (cursor, sorted(keys)) == (b"0", tagged)
        assert call("SCAN", 0, "MATCH", "{empty}*", "COUNT", 1) == [b"0", []]
        assert sorted(call("KEYS", "*")) == sorted(node.cmd("KEYS", "*"))


def test_a_pattern_with_a_hash_tag_scans_only_that_slot(three):
    def first_slot(pattern):
        with three.client() as client:
            return key_slot(client.cmd("CLUSTERSCAN", 0, "MATCH", pattern)[0])
    for pattern, key in [("{tag}*", "tag"), ("x{tag}[ab]", "tag"), ("key:1", "key:1"), ("{}{tag}", "{}{tag}")]:
        assert first_slot(pattern) == key_slot(key), pattern
    for pattern in ["*{tag}", "{ta*}", "\\{tag}*", "a?{tag}", "{}{tag}*", "{tag*"]:
        assert first_slot(pattern) == 0, pattern
    assert scan(three, "MATCH", "key:1", "COUNT", 1000) == ([b"key:1"], 2)
    assert scan(three, "MATCH", "{tag}*", "SLOT", 5) == ([], 1)
    assert key_slot("b") < key_slot("tag") < key_slot("x")
    with three.client() as client:
        assert key_slot(client.cmd("CLUSTERSCAN", "0-{b}-0", "MATCH", "{tag}*")[0]) == key_slot("tag")
        assert client.cmd("CLUSTERSCAN", "0-{x}-0", "MATCH", "{tag}*") == [b"0", []]


def test_a_cursor_of_another_process_begins_its_slot_again(three):
    node = three.owner(key_slot("{tag}"))
    cursor, first = node.cmd("CLUSTERSCAN", "0-{tag}-0")
    fingerprint, rest = cursor.split(b"-", 1)
    assert rest[:1] == b"{" and key_slot(cursor) == key_slot("{tag}") and not rest.endswith(b"-0")
    assert node.cmd("CLUSTERSCAN", b"another-" + rest) == [cursor, first]
    assert node.cmd("CLUSTERSCAN", fingerprint + b"-" + rest)[1] != first


def test_a_node_answers_for_its_slots_alone(three):
    first, second = three.owner(0), three.owner(8000)
    assert first.cmd("CLUSTERSCAN", "0").startswith("MOVED 13907 ")
    assert second.cmd("CLUSTERSCAN", "0-{06S}-0").startswith("MOVED 0 ")
    cursor, _ = first.cmd("CLUSTERSCAN", "0-{06S}-0", "COUNT", 10000)
    assert three.owner(key_slot(cursor)) is second and three.owner(key_slot(cursor) - 1) is first


def test_a_slot_on_its_way_is_read_on_both_sides(three):
    slot = key_slot("{tag}")
    source, target = three.owner(slot), three.owner(0)
    assert source is not target
    here = sorted(k for k in KEYS if k[:5] == b"{tag}")
    assert target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id()) == b"OK"
    assert source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id()) == b"OK"
    assert source.cmd("MIGRATE", "127.0.0.1", target.port, "", 0, 5000, "KEYS", *here[:50]) == b"OK"
    try:
        cursor, keys = source.cmd("CLUSTERSCAN", "0-{tag}-0", "SLOT", slot, "COUNT", 1000)
        assert (cursor, sorted(keys)) == (b"0", here[50:])
        with target.raw() as c:
            assert c.cmd("ASKING") == b"OK"
            cursor, keys = c.cmd("CLUSTERSCAN", "0-{tag}-0", "COUNT", 1000)
        assert (key_slot(cursor), sorted(keys)) == (slot + 1, here[:50])
    finally:
        assert source.cmd("CLUSTER", "SETSLOT", slot, "STABLE") == b"OK"
        assert target.cmd("MIGRATE", "127.0.0.1", source.port, "", 0, 5000, "KEYS", *here[:50]) == b"OK"
        assert target.cmd("CLUSTER", "SETSLOT", slot, "STABLE") == b"OK"


@pytest.mark.parametrize("args, error", [
    (["1"], "ERR Invalid cursor"),
    (["0-{06S}"], "ERR Invalid cursor"),
    (["0-{06S}-x"], "ERR Invalid cursor"),
    (["0-{06S}-0", "SLOT", 3], "ERR Cursor slot mismatch with SLOT argument"),
    (["0-{06S}-0", "SLOT", 0, "SLOT", 0], "ERR SLOT option can only be specified once"),
    (["0-{06S}-0", "SLOT", 16384], "ERR Invalid or out of range slot"),
    (["0-{06S}-0", "TYPE", "nope"], "ERR unknown type name 'nope'"),
    (["0-{06S}-0", "COUNT", 0], "ERR syntax error"),
    (["0-{06S}-0", "SLOT"], "ERR syntax error"),
])
def test_bad_arguments(three, args, error):
    assert three.owner(key_slot(args[0])).cmd("CLUSTERSCAN", *args) == error
