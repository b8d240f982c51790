"""Large JSON documents, which have indexes and are edited in place. OURO_RANDOM_RUNS=20 runs more seeds."""

import json
import os
import random

import pytest

from harness import Error, encode, wait_until
from json_harness import ENABLED, compact
from migration_harness import ended, jobs, make_cluster, start as start_migration
from replication_harness import FAST, caught_up, of_master
from transfer_harness import pipeline

pytestmark = pytest.mark.ouro_only
SEEDS = range(int(os.environ.get("OURO_RANDOM_RUNS", 1)))
KEYS = ["{b}0", "{b}1", "{b}2"]


def record(i):
    return {"id": i, "name": "record %d" % i, "on": True, "tags": ["a", 'q"]'], "text": "x" * 40}


def document(n):
    return {"count": 0, "items": [record(i) for i in range(n)], "byid": {"m%d" % i: record(i) for i in range(n)},
            "digits": [i % 10 for i in range(8 * n)], "flat": {"m%d" % i: i for i in range(3 * n)},
            "rows": [[i] * 700 for i in range(6)], "text": "y" * 3000}


# ---- the same replies and bytes with and without indexes ----

def random_value(dice):
    return dice.choice([1, 99999, None, "s" * dice.choice([1, 600, 3000]), record(dice.randrange(99)), [], [7] * dice.choice([2, 1500])])


def random_requests(dice, key):
    """Returns one request, or a few that belong together."""
    i, name, value = dice.randrange(-320, 320), "m%d" % dice.randrange(400), compact(random_value(dice))
    array = dice.choice(["$.items", "$.items", "$.digits", "$.rows", "$.rows[%d]" % (i % 6), "$.byid.%s.tags" % name, ".items"])
    child = dice.choice(["%s[%d]" % (array, i), "%s[%d]" % (array, i), "$.byid." + name, "$.flat." + name, "$.flat.new%d" % i,
                         "$.items[%d].id" % i, "$.items[%d].%s" % (i, name), "$.byid.%s.on" % name, "$.byid.%s.name" % name, "$.count"])
    several = dice.choice(["%s[%d:%d:%d]" % (array, i, i + dice.randrange(9), dice.randint(1, 3)), "%s[0,-1,%d]" % (array, i),
                           "$.items[?(@.id==%d)].on" % i, "$.items[%d].*" % i, "$.byid['%s','m1']..tags" % name,
                           "$.items[?(@.id==$.count)].id"])
    path = child if dice.random() < 0.85 else several
    patch = compact({"flat": {name: dice.choice([None, 5]), "new%d" % i: i}, "byid": {name: {"id": None, "more": [i]}}})
    rare = [[("JSON.GET", key)], [("JSON.NUMINCRBY", key, "$.digits[*]", 1)], [("JSON.ARRAPPEND", key, "$.rows..*", 1)],
            [("COPY", key, "{b}copy", "REPLACE"), ("JSON.SET", key, child, value), ("JSON.DEL", "{b}copy", "$.items[3]")],
            [("RENAME", key, "{b}renamed"), ("JSON.SET", "{b}renamed", child, value), ("RENAME", "{b}renamed", key)],
            [("JSON.ARRTRIM", key, array, dice.randrange(9), -dice.randint(1, 9))], [("JSON.OBJKEYS", key, "$.flat")]]
    if dice.random() < 0.04:
        return dice.choice(rare)
    return [dice.choice([
        ("JSON.GET", key, path), ("JSON.GET", key, child, several), ("JSON.MGET", *KEYS, path), ("JSON.TYPE", key, path),
        ("JSON.ARRLEN", key, array), ("JSON.OBJLEN", key, "$.flat"), ("JSON.STRLEN", key, path), ("JSON.RESP", key, path),
        ("JSON.ARRINDEX", key, array, 7, i), ("JSON.SET", key, path, value), ("JSON.SET", key, path, value),
        ("JSON.SET", key, child, value, dice.choice(["NX", "XX"])), ("JSON.DEL", key, path), ("JSON.DEL", key, path),
        ("JSON.CLEAR", key, path), ("JSON.NUMINCRBY", key, path, i), ("JSON.TOGGLE", key, path), ("JSON.MERGE", key, "$", patch),
        ("JSON.MERGE", key, path, value), ("JSON.STRAPPEND", key, dice.choice([path, "$.text"]), '"\\\\é"'),
        ("JSON.ARRAPPEND", key, array, value, 1), ("JSON.ARRINSERT", key, array, dice.choice([0, i]), value),
        ("JSON.ARRPOP", key, array, dice.choice([0, -1, i])),
        ("JSON.MSET", key, child, value, KEYS[0], "$.flat." + name, 1, key, "$.items[%d]" % dice.choice([2, 99999]), value)])]


def texts(c):
    return pipeline(c, [("JSON.GET", key) for key in [*KEYS, "{b}copy"]])


class Comparison:
    """Sends the same requests to a server with indexes, and to one that scans and copies."""

    def __init__(self, start, seed, indexed):
        print("seed", seed)
        self.dice, self.indexed, self.plain = random.Random(seed), indexed, start(ENABLED).raw()
        assert self.plain.cmd("DEBUG", "JSON-INDEX", 0) == b"OK"
        self.send([("JSON.SET", key, "$", compact(document(n))) for key, n in zip(KEYS, (30, 300, 900))])

    def send(self, requests):
        for request, actual, wanted in zip(requests, pipeline(self.indexed, requests), pipeline(self.plain, requests)):
            assert actual == wanted, str(request)[:300]

    def play(self, n):
        self.send([request for _ in range(n) for request in random_requests(self.dice, self.dice.choice(KEYS))])

    def play_until(self, condition):
        wait_until(lambda: self.play(20) or condition(), 120, 0.01)


@pytest.mark.parametrize("method", ["walk", "fork"])
@pytest.mark.parametrize("seed", SEEDS)
def test_indexes_change_nothing_during_snapshots_full_syncs_and_compaction(start, seed, method):
    master = start([*ENABLED, *FAST, "--snapshot-method", method, "--appendonly", "yes", "--rdb-key-save-delay", 20000])
    with master.raw() as c:
        both = Comparison(start, 2 * seed + (method == "fork"), c)
        both.play(300)
        saved = texts(both.plain)
        assert c.cmd("BGSAVE") == b"Background saving started"
        both.play_until(lambda: master.info("persistence")["rdb_bgsave_in_progress"] == "0")
        loader = start([*ENABLED, "--dir", master.dir])
        replica = start([*ENABLED, *of_master(master.port)])
        both.play_until(lambda: replica.info("replication")["master_link_status"] == "up")
        for _ in range(10):
            both.play(40)
            c.cmd("DEBUG", "COMPACT", 1000)
        caught_up(master, replica)
        with replica.raw() as r, loader.raw() as loaded:
            assert texts(c) == texts(r) == texts(both.plain) and texts(loaded) == saved
        assert int(master.info("stats")["sync_full"]) == 1
        both.send([("JSON.GET", KEYS[2], "$.items[-1]")] * 3)     # The last edit may have dropped the index.
        assert c.cmd("MEMORY", "USAGE", KEYS[2]) > both.plain.cmd("MEMORY", "USAGE", KEYS[2])    # Only one has used indexes.
        assert c.cmd("DEBUG", "LOADAOF") == b"OK" and texts(c) == texts(both.plain)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_indexes_change_nothing_during_a_migration(start, seed):
    with make_cluster([None, None], 2, ENABLED) as cluster, cluster.nodes[0].raw() as c, cluster.nodes[1].raw() as d:
        both, (source, target) = Comparison(start, seed, c), cluster.nodes
        both.play(200)
        start_migration(source, target, rate=300000)
        during = 0
        for _ in range(600):
            requests = random_requests(both.dice, both.dice.choice(KEYS))[-1:]
            if requests[0][0] == "RENAME":
                continue
            reply = both.indexed.cmd(*requests[0])
            if isinstance(reply, Error) and reply.startswith("MOVED"):
                assert ended(target)["state"] == "success"
                both.indexed, reply = d, d.cmd(*requests[0])
            assert reply == both.plain.cmd(*requests[0]), str(requests)[:300]
            during += both.indexed is c
        assert ended(source, 120)["state"] == ended(target)["state"] == "success", jobs(source)
        both.indexed = d
        both.play(100)
        assert during and texts(d) == texts(both.plain)


def test_names_and_indexes_do_not_scan_the_document(start):
    """Scanning it for each path would exceed the work that one command may do."""
    with start(ENABLED).raw() as c:
        assert c.cmd("JSON.SET", "k", "$", compact({"items": ["x" * 4000] * 1000, "last": {}})) == b"OK"
        paths = ["$.last.m%d" % i for i in range(500)] + ["$.items[%d]" % -i for i in range(1, 501)]
        assert c.cmd("JSON.MSET", *(word for path in paths for word in ("k", path, 1))) == b"OK"
        assert json.loads(c.cmd("JSON.GET", "k", *paths)) == dict.fromkeys(paths, [1])


def test_members_that_were_merged_in_batches_are_found_without_scanning_them_all(start):
    def members(first, n):
        return compact({"m%05d" % i: "x" * 300 for i in range(first, first + n)})

    with start(ENABLED).raw() as c:
        assert c.cmd("JSON.SET", "k", "$", members(0, 10001)) == b"OK"
        assert set(pipeline(c, [("JSON.MERGE", "k", "$", members(first, 10)) for first in range(10001, 17001, 10)])) == {b"OK"}
        paths = ["$.m%05d" % i for i in range(10001, 12001)]
        assert json.loads(c.cmd("JSON.GET", "k", *paths)) == dict.fromkeys(paths, ["x" * 300])


# ---- sharing and failures ----

def test_an_unsent_reply_and_a_copy_do_not_see_a_later_edit(start):
    server, text = start(ENABLED), compact({"n": 1, "items": ["x" * 100] * 10000, "m": 1})
    with server.raw() as slow, server.raw() as c:
        assert pipeline(c, [("JSON.SET", "k", "$", text), ("JSON.SET", "k", "$.n", 1)]) == [b"OK"] * 2
        slow.send(encode(["JSON.GET", "k"]) * 20 + encode(["SET", "sent", 1]))
        wait_until(lambda: c.cmd("EXISTS", "sent"))
        assert pipeline(c, [("JSON.NUMINCRBY", "k", ".m", 1), ("COPY", "k", "copy"), ("JSON.DEL", "k", "$.items[0]")]) == [b"2", 1, 1]
        assert {slow.read() for _ in range(20)} == {text.encode()} and c.cmd("JSON.ARRLEN", "copy", ".items") == 10000


def test_a_write_that_fails_leaves_a_large_document_unchanged(start):
    with start(ENABLED).raw() as c:
        text = compact(document(900)).encode()
        assert c.cmd("JSON.SET", "k", "$", text) == c.cmd("JSON.SET", "k", "$.items[9].id", 9) == b"OK"
        for request in [("JSON.NUMINCRBY", "k", "$.items[0:3].id", 2 ** 63 - 2), ("JSON.ARRINSERT", "k", "$['items','rows']", 7, 1),
                        ("JSON.MSET", "k", "$.items", 1, "k", "$.flat.new", "[]", "k", "$.byid.m5", '"%s"' % ("z" * 500000), "j", "$.a", 1)]:
            assert isinstance(c.cmd(*request), Error) and c.cmd("JSON.GET", "k", ".items[899].id") == b"899"
            assert c.cmd("JSON.GET", "k") == text


# ---- memory ----

SHAPES = {"records": ([record(i) for i in range(12000)], "$.v[6000].new"), "digits": ([0] * 500000, "$.v[250000]"),
          "members": ({"m%d" % i: record(i) for i in range(11000)}, "$.v.m5000.new"),
          "short_members": ({"m%d" % i: i for i in range(70000)}, "$.v.m35000")}


@pytest.mark.plain_build
@pytest.mark.parametrize("shape", SHAPES)
def test_an_index_counts_as_memory_and_stays_near_the_size_of_the_text(start, shape):
    server, (value, path) = start(ENABLED), SHAPES[shape]
    text = compact({"v": value})

    def used():
        """The buffers of clients are subtracted as of their last periodic count, which can include a finished request."""
        info = wait_until(lambda: int((memory := server.info("memory"))["mem_clients_normal"]) < len(text) / 10 and memory)
        return int(info["used_memory_dataset"])

    with server.raw() as c:
        assert c.cmd("JSON.SET", "k", "$", text) == b"OK"
        plain, before = c.cmd("MEMORY", "USAGE", "k"), used()
        assert not isinstance(c.cmd("JSON.GET", "k", path), Error)
        index = c.cmd("MEMORY", "USAGE", "k") - plain
        assert index > len(text) / 50
        assert c.cmd("JSON.SET", "k", path, '"%s"' % ("x" * 100)) == b"OK" and c.cmd("MEMORY", "USAGE", "k") < 1.3 * len(text)
        assert c.cmd("JSON.SET", "k", "$.v", compact(list(range(2000)))) == b"OK" and c.cmd("MEMORY", "USAGE", "k") < 1.3 * 9000
        assert c.cmd("DEL", "k") == 1
        wait_until(lambda: used() < before - len(text) / 2)


@pytest.mark.plain_build
def test_reads_build_no_indexes_beyond_maxmemory_and_eviction_frees_them(start):
    server, text = start(ENABLED), compact({"m%d" % i: i for i in range(10000)})
    with server.raw() as c:
        assert {c.cmd("JSON.SET", i, "$", text) for i in range(40)} == {b"OK"}
        plain = c.cmd("MEMORY", "USAGE", 0)

        def read_all():
            assert {c.cmd("JSON.GET", i, ".m9999") for i in range(40)} <= {b"9999", None}
            return {c.cmd("MEMORY", "USAGE", i) for i in range(40)}

        server.config_set("maxmemory", "3mb")
        assert read_all() == {plain}
        server.config_set("maxmemory", int(server.info("memory")["used_memory"]) + 300000, "maxmemory-policy", "allkeys-random")
        assert any(size and size > plain for size in read_all()) and int(server.info("stats")["evicted_keys"]) > 0


@pytest.mark.plain_build
def test_deleting_from_copies_does_not_exceed_maxmemory(start):
    server = start([*ENABLED, "--maxmemory", "20mb"])
    with server.raw() as c:
        assert c.cmd("JSON.SET", "template", "$", compact({"items": ["x" * 100] * 10000, "draft": 1})) == b"OK"
        copies = [i for i in range(60) if c.cmd("COPY", "template", i) == 1]
        assert {c.cmd("JSON.DEL", i, "$.draft") for i in copies} == {1}
        assert int(server.info("memory")["used_memory"]) < 25 << 20


def test_the_memory_of_a_slot_follows_its_documents(start):
    with make_cluster([None], 1, ENABLED) as cluster, cluster.nodes[0].raw() as c:
        def slot_memory():
            slot = c.cmd("CLUSTER", "KEYSLOT", "{b}")
            fields = c.cmd("CLUSTER", "SLOT-STATS", "SLOTSRANGE", slot, slot)[0][1]
            return dict(zip(fields[::2], fields[1::2]))[b"memory-bytes"]

        assert c.cmd("SET", "{b}other", 1) == b"OK"
        empty, both = slot_memory(), Comparison(start, 0, c)
        both.play(300)
        keys = [key for key in [*KEYS, "{b}copy"] if c.cmd("EXISTS", key)]
        assert slot_memory() - empty == pytest.approx(sum(c.cmd("MEMORY", "USAGE", key) for key in keys), abs=1000)
        assert c.cmd("DEL", *keys) and slot_memory() == pytest.approx(empty, abs=200)


def test_an_array_that_grows_from_nothing_keeps_its_elements(start):
    with start(ENABLED).raw() as c:
        assert c.cmd("JSON.SET", "k", "$", '{"v":[],"last":0}') == b"OK"
        for first in range(0, 20000, 1000):
            assert pipeline(c, [("JSON.ARRAPPEND", "k", ".v", i) for i in range(first, first + 1000)])[-1] == first + 1000
        assert json.loads(c.cmd("JSON.GET", "k")) == {"v": list(range(20000)), "last": 0}
        for first in range(0, 20000, 1000):
            assert pipeline(c, [("JSON.ARRPOP", "k", ".v", 0)] * 1000) == [b"%d" % i for i in range(first, first + 1000)]
        assert c.cmd("JSON.GET", "k") == b'{"v":[],"last":0}' and c.cmd("MEMORY", "USAGE", "k") < 100
