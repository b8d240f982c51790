"""Hash field expiry: the replies that Redis 8.6 and Valkey 9.1 agree on, and the effects on replicas, the append-only
file, subscribers, WATCH and client tracking.

If REDIS86 and VALKEY91 name the binaries of these servers, the replies are also checked against them."""

import os

import pytest

from harness import Error, Push, wait_until
from replication_harness import FAST, Redis, caught_up, linked, of_master

FAR = 4102444800000

SAME_EVERYWHERE = [
    ("HSET k a 1 b 2 c 3 d 4", 4),
    ("HEXPIRE k 100 FIELDS 3 a b zz", [1, 1, -2]),
    ("HEXPIRE k 100 NX FIELDS 2 a c", [0, 1]),
    ("HEXPIRE k 50 XX FIELDS 2 a d", [1, 0]),
    ("HEXPIRE k 40 GT FIELDS 2 a d", [0, 0]),
    ("HEXPIRE k 40 LT FIELDS 2 a d", [1, 1]),
    ("HTTL k FIELDS 3 a c zz", [40, 100, -2]),
    ("HPEXPIREAT k %d FIELDS 1 a" % (FAR + 123), [1]),
    ("HPEXPIRETIME k FIELDS 2 a zz", [FAR + 123, -2]),
    ("HEXPIREAT k %d FIELDS 1 a" % (FAR // 1000), [1]),
    ("HEXPIRETIME k FIELDS 1 a", [FAR // 1000]),
    ("HPERSIST k FIELDS 3 a a zz", [1, -1, -2]),
    ("HSETEX k EX 100 FIELDS 2 a x b y", 1),
    ("HSETEX k KEEPTTL FIELDS 1 a z", 1),
    ("HTTL k FIELDS 2 a b", [100, 100]),
    ("HSETEX k FNX FIELDS 2 a 1 new 2", 0),
    ("HSETEX k FXX FIELDS 2 a 1 new 2", 0),
    ("HSET k a 1", 0),
    ("HTTL k FIELDS 1 a", [-1]),
    ("HINCRBY k b 1", "error"),
    ("HSETEX k EX 100 FIELDS 1 n 5", 1),
    ("HINCRBY k n 1", 6),
    ("HINCRBYFLOAT k n 0.5", b"6.5"),
    ("HTTL k FIELDS 1 n", [100]),
    ("HGETEX k FIELDS 2 n zz", [b"6.5", None]),
    ("HGETEX k PERSIST FIELDS 1 n", [b"6.5"]),
    ("HTTL k FIELDS 1 n", [-1]),
    ("HGETEX k PX 50000 FIELDS 1 n", [b"6.5"]),
    ("COPY k l", 1),
    ("RENAME l m", b"OK"),
    ("HTTL m FIELDS 2 n a", [50, -1]),
    ("HGETDEL k FIELDS 2 n n", [b"6.5", None]),
    ("HEXPIRE k 0 FIELDS 2 a a", [2, -2]),
    ("HGETEX k EXAT 1 FIELDS 1 b", [b"y"]),
    ("HSETEX k PXAT 1 FIELDS 2 c 1 d 2", 1),
    ("EXISTS k", 0),
    ("HEXPIRE k 10 FIELDS 2 a b", [-2, -2]),
    ("HTTL k FIELDS 1 a", [-2]),
    ("HPERSIST k FIELDS 1 a", [-2]),
    ("HGETEX k FIELDS 1 a", [None]),
    ("HGETDEL k FIELDS 1 a", [None]),
    ("HEXPIRE k 10 FIELDS 0 a", "error"),
    ("HEXPIRE k 10 FIELDS 2 a", "error"),
    ("HEXPIRE k 10 FIELDS 1 a b", "error"),
    ("HEXPIRE k -1 FIELDS 1 a", "error"),
    ("HEXPIRE k 10 NX XX FIELDS 1 a", "error"),
    ("HSETEX k EX 1 PX 1 FIELDS 1 a 1", "error"),
]


@pytest.mark.parametrize("program", [None, "REDIS86", "VALKEY91"])
def test_replies(start, program):
    if program and program not in os.environ:
        pytest.skip("%s is not set" % program)
    server = Redis(program=os.environ[program]) if program else start([])
    if program:
        server.start()
    try:
        with server.raw() as c:
            for line, wanted in SAME_EVERYWHERE:
                got = c.cmd(*line.split())
                assert isinstance(got, Error) if wanted == "error" else got == wanted, line
    finally:
        if program:
            server.finish()


def times(server, key, fields):
    with server.raw() as c:
        return c.cmd("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)


@pytest.mark.parametrize("fields", [3, 300], ids=["small", "large"])
@pytest.mark.parametrize("line", ["HPERSIST k FIELDS 1 a", "HDEL k a", "HSET k a 2", "HGETDEL k FIELDS 1 a",
                                  "HGETEX k PERSIST FIELDS 1 a", "HSETEX k FIELDS 1 a 2", "HEXPIRE k 0 FIELDS 1 a"])
def test_a_hash_that_lost_its_last_time_does_not_count(start, fields, line):
    server = start([])

    def count():
        return int(server.info("stats")["keys_with_volatile_items"])

    with server.raw() as c:
        c.cmd("HSET", "k", *(word for i in range(fields) for word in ("f%d" % i, "v")))
        c.cmd("HSETEX", "k", "EX", 100, "FIELDS", 2, "a", 1, "b", 1)
        c.cmd("HPERSIST", "k", "FIELDS", 1, "b")
        assert count() == 1
        c.cmd("MULTI")
        c.cmd(*line.split())
        c.cmd("RENAME", "k", "l")
        c.cmd("COPY", "l", "k")
        c.cmd("EXEC")
        assert count() == 0
        c.cmd("HEXPIRE", "k", 100, "FIELDS", 1, "b")
        assert count() == 1


@pytest.mark.parametrize("fields", [3, 300], ids=["small", "large"])
def test_a_replica_hides_waits_and_takes_over(start, fields):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    names = ["f%d" % i for i in range(fields)]
    with master.raw() as c, replica.raw() as r:
        c.cmd("HSET", "h", *[w for f in names for w in (f, "v")])
        c.cmd("HPEXPIRE", "h", 60000, "FIELDS", len(names), *names)
        c.cmd("HSETEX", "h", "KEEPTTL", "FIELDS", 1, "f0", "w")
        c.cmd("HGETEX", "h", "PERSIST", "FIELDS", 1, "f1")
        c.cmd("HSETEX", "late", "EX", 100, "FIELDS", 1, "a", 1)
        c.cmd("HINCRBYFLOAT", "late", "a", "0.5")
        caught_up(master, replica)
        assert times(master, "h", names) == times(replica, "h", names)
        assert times(master, "late", ["a"]) == times(replica, "late", ["a"])
        assert r.cmd("HGET", "late", "a") == b"1.5"
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        c.cmd("HPEXPIRE", "h", 1, "FIELDS", 2, "f0", "f2")
        wait_until(lambda: r.cmd("HMGET", "h", "f0", "f2") == [None, None], what="the fields hidden on the replica")
        assert r.cmd("HLEN", "h") == fields
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        wait_until(lambda: r.cmd("HLEN", "h") == fields - 2, what="HDEL of the master")
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        c.cmd("HSETEX", "last", "PX", 1, "FIELDS", 1, "a", 1)
        caught_up(master, replica)
        r.cmd("REPLICAOF", "NO", "ONE")
        wait_until(lambda: r.cmd("EXISTS", "last") == 0, what="the promoted replica expires fields itself")


def test_the_append_only_file_keeps_the_times(start):
    server = start(["--appendonly", "yes"])
    with server.raw() as c:
        c.cmd("HSETEX", "h", "PXAT", FAR, "FIELDS", 2, "a", 1, "b", 2)
        c.cmd("HPERSIST", "h", "FIELDS", 1, "b")
        c.cmd("HSETEX", "gone", "PX", 1, "FIELDS", 1, "a", 1)
        wait_until(lambda: c.cmd("EXISTS", "gone") == 0, what="the field expired")
    server.stop()
    server.start()
    assert times(server, "h", ["a", "b"]) == [FAR, -1]
    with server.raw() as c:
        assert c.cmd("DBSIZE") == 1


def test_events_watch_and_tracking(start):
    server = start(["--notify-keyspace-events", "KEA"])
    with server.raw() as c, server.raw() as heard, server.raw() as watcher, server.raw() as tracker:
        heard.cmd("SUBSCRIBE", "__keyspace@0__:h")
        tracker.cmd("HELLO", 3)
        tracker.cmd("CLIENT", "TRACKING", "ON")
        c.cmd("HSETEX", "h", "PX", 1000, "FIELDS", 1, "a", 1)
        watcher.cmd("WATCH", "h")
        tracker.cmd("HGETALL", "h")
        events = [heard.read()[2] for _ in range(4)]
        assert events == [b"hset", b"hexpire", b"hexpired", b"del"]
        assert tracker.read() == Push([b"invalidate", [b"h"]])
        watcher.cmd("MULTI")
        watcher.cmd("PING")
        assert watcher.cmd("EXEC") is None


def test_scripts_see_one_moment(start):
    """A field that expires while a script runs is there until its end."""
    server = start([])
    script = """
        redis.call('HSETEX', KEYS[1], 'PX', 5, 'FIELDS', 1, 'a', 'v')
        for _ = 1, 5000000 do end
        return {redis.call('HGET', KEYS[1], 'a'), redis.call('HPTTL', KEYS[1], 'FIELDS', 1, 'a')}"""
    with server.raw() as c:
        assert c.cmd("EVAL", script, 1, "h") == [b"v", [5]]
        wait_until(lambda: c.cmd("EXISTS", "h") == 0, what="the field gone")


def test_many_fields_expire_at_once(start):
    server = start([])
    with server.raw() as c:
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        for i in range(100):
            c.cmd("HSETEX", "large", "PX", 1, "FIELDS", 200, *[w for j in range(200) for w in ("%d.%d" % (i, j), 1)])
            c.cmd("HSETEX", "small:%d" % i, "PX", 1, "FIELDS", 2, "a", 1, "b", 2)
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        wait_until(lambda: c.cmd("DBSIZE") == 0, what="all fields gone")
    stats = server.info("stats")
    assert stats["expired_fields"] == stats["expired_subkeys"] == "20200"
    assert (stats["expired_keys"], stats["keys_with_volatile_items"]) == ("0", "0")


@pytest.mark.ouro_only
def test_a_dump_has_no_listpack_with_an_entry_that_servers_read_in_two_ways(start):
    """16383 bytes with its head: see LP_EDGE of listpack.h."""
    s = start(["--hash-max-listpack-value", "20000"])
    with s.raw() as c:
        for size, kind in ((16377, 25), (16378, 24)):
            c.cmd("HSET", "k", "f", "x" * size, "g", "1")
            c.cmd("HPEXPIREAT", "k", FAR, "FIELDS", 1, "g")
            payload = c.cmd("DUMP", "k")
            assert payload[0] == kind
            assert c.cmd("RESTORE", "l", 0, payload, "REPLACE") == b"OK"
            assert c.cmd("HSTRLEN", "l", "f") == size
            assert c.cmd("HPEXPIRETIME", "l", "FIELDS", 2, "f", "g") == [-1, FAR]


@pytest.mark.ouro_only
@pytest.mark.parametrize(("n", "expiry", "encoding"), [
    (250_000, FAR, b"hashtable"),  # too large for the compact form, but earlier releases saved such hashes
    (5000, FAR, b"listpackex"),
    (5000, 0, b"hashtable"),
    (4096, 0, b"listpack"),
])
def test_a_long_listpack_is_not_rebuilt_field_by_field(start, n, expiry, encoding):
    """That would take quadratic time, so the hash becomes a table unless the listpack can be converted as a whole."""
    rest = b"\xb0" + b"v" * 48 + b"\x31\xf4" + expiry.to_bytes(8, "little") + b"\x09"
    entries = b"".join(b"\x87f%06d\x08" % i + rest for i in range(n))
    listpack = (len(entries) + 7).to_bytes(4, "little") + b"\xff\xff" + entries + b"\xff"
    header = b"\x19" + FAR.to_bytes(8, "little") + b"\x80" + len(listpack).to_bytes(4, "big")
    with start(["--hash-max-listpack-entries", 1_000_000]).raw(timeout=60) as c:
        assert c.cmd("DEBUG", "SET-SKIP-CHECKSUM-VALIDATION", 1) == b"OK"
        assert c.cmd("RESTORE", "h", 0, header + listpack + b"\x0c\x00" + bytes(8)) == b"OK"
        assert (c.cmd("HLEN", "h"), c.cmd("OBJECT", "ENCODING", "h")) == (n, encoding)
        assert c.cmd("HPEXPIRETIME", "h", "FIELDS", 2, "f000000", "f%06d" % (n - 1)) == [expiry or -1] * 2


@pytest.mark.ouro_only
@pytest.mark.parametrize(("command", "element"), [("HSET", ["f%d", "%d"]), ("SADD", ["m%d"]), ("SADD", ["%d"])])
def test_a_large_table_stays_a_table_when_it_is_loaded_with_very_high_limits(start, command, element):
    s = start()
    with s.raw() as c:
        assert c.cmd(command, "k", *(word % i for i in range(5000) for word in element)) == 5000
        digest = c.cmd("DEBUG", "DIGEST")
        for name in "hash-max-listpack-entries", "set-max-listpack-entries", "set-max-intset-entries":
            s.config_set(name, 1_000_000)
        assert c.cmd("DEBUG", "RELOAD") == b"OK"
        assert (c.cmd("OBJECT", "ENCODING", "k"), c.cmd("DEBUG", "DIGEST")) == (b"hashtable", digest)
