"""Replication of commands newer than Redis 7.2. Older replicas and append-only files receive commands that they
understand, and Ouro executes the streams of newer masters.

REDIS86 and VALKEY91 name the binaries of Redis 8.6 and Valkey 9.1. Tests that need a missing one are skipped."""

import os

import pytest

from harness import Error, encode, wait_until
from newer import commands  # found by way of harness
from replication_harness import FAST, REDIS, Redis, caught_up, contents, linked, of_master

STRINGS = """
SET a 1 IFNE 2
SET a 2 IFEQ 1 KEEPTTL
SET a 3 IFEQ 2 EX 1000
SET a 4 IFNE x GET
SET a 5 IFDEQ 0000000000000000
SET a 6 IFDNE 0000000000000000
MSETEX 2 b 1 c 2 EX 1000
MSETEX 2 b 3 d 4 NX
MSETEX 2 b 5 c 6 XX KEEPTTL
MSETEX 2 e 1 f 2
SET g 1
DELEX g IFNE 2
SET g 1
DELEX g
SET g 1
DELIFEQ g 1
INCREX f BYINT 9 UBOUND 5 SATURATE EX 1000
INCREX f BYFLOAT 0.25 EX 5 ENX
INCREX b PERSIST
INCREX absent UBOUND 0
SET x abcdef
SET y bcd
BITOP DIFF o1 x y a
BITOP DIFF1 o2 x y a
BITOP ANDOR o3 x y a
BITOP ONE o4 x y a
SETRANGE long 3000 abcdef
SETRANGE other 3001 bcd
BITOP DIFF o5 long other x
BITOP DIFF1 o6 long other x
BITOP ANDOR o7 long other x
BITOP ONE o8 long other x
BITOP ONE long long other
"""
STREAMS = """
XADD s 1-0 a 1
XADD s 2-0 a 1
XADD s 3-0 a 1
XADD s 4-0 a 1
XADD s 5-0 a 1
XADD s 6-0 a 1
XGROUP CREATE s g 0
XGROUP CREATE s h 0
XREADGROUP GROUP g c COUNT 4 STREAMS s >
XREADGROUP GROUP h c COUNT 3 STREAMS s >
XREADGROUP GROUP g d COUNT 2 CLAIM 0 STREAMS s >
XDELEX s DELREF IDS 1 1-0
XACKDEL s g ACKED IDS 2 2-0 3-0
XACKDEL s h ACKED IDS 1 2-0
XACK s h 3-0
XADD s KEEPREF MAXLEN 10 7-0 a 1
XADD s ACKED MAXLEN 4 8-0 a 1
XADD s DELREF MAXLEN 3 9-0 a 1
XTRIM s MINID 7-0 DELREF
XADD s 10-0 a 1
XDELEX s IDS 1 9-0
"""
PRODUCERS = """
XADD t IDMP p 1 * a 1
XCFGSET t IDMP-MAXSIZE 10
XADD t IDMP p 2 * a 1
XADD t IDMP p 2 * a 1
XADD t IDMPAUTO p * b 1
XADD t IDMPAUTO p * b 1
"""


def run(server, text):
    """Runs the lines; those that the server does not know are left out."""
    with server.raw() as c:
        replies = [c.cmd(*line.split()) for line in text.split("\n") if line]
    return [r for r in replies if isinstance(r, Error)]


@pytest.mark.ouro_only
def test_older_replicas_and_files_hold_the_same(start):
    master = start(FAST + ["--appendonly", "yes", "--rdb-save-version", "auto"])
    replicas = [start(FAST + of_master(master.port))]
    if REDIS:
        replicas.append(Redis(of_master(master.port)).start())
    try:
        for r in replicas:
            linked(r)
        assert run(master, STRINGS + STREAMS) == []
        caught_up(master, *replicas)
        want = contents(master, dbs=(0,))
        assert len(want) == 18
        assert [contents(r, dbs=(0,)) == want for r in replicas] == [True] * len(replicas)
    finally:
        for r in replicas[1:]:
            r.finish()
    with master.raw() as c:
        assert c.cmd("DEBUG", "LOADAOF") == b"OK"
    assert contents(master, dbs=(0,)) == want


@pytest.mark.ouro_only
def test_random_commands_leave_an_older_replica_the_same(start):
    """All but those for fields of hashes that expire, which it cannot have."""
    if not REDIS:
        pytest.skip("no redis-server here")
    limit = ["--proto-max-bulk-len", "1mb"]
    master = start(FAST + limit + ["--rdb-save-version", "auto"])
    replica = Redis(limit + of_master(master.port)).start()
    try:
        linked(replica)
        with master.raw() as c:
            for seed in (1, 2):
                for _, args, _ in commands("r", seed, 500) + commands("v", seed, 200):
                    if args[0].upper() in (b"HSET", b"HSCAN") or args[0][:1].upper() != b"H":
                        c.cmd(*args)
        caught_up(master, replica)
        want = contents(master, dbs=(0,))
        assert len(want) > 10 and contents(replica, dbs=(0,)) == want
    finally:
        replica.finish()


@pytest.mark.ouro_only
@pytest.mark.parametrize("name", ["REDIS86", "VALKEY91"])
def test_masters_that_send_them(start, name):
    if name not in os.environ:
        pytest.skip("%s is not set" % name)
    master = Redis(program=os.environ[name]).start()
    try:
        replica = start(FAST + of_master(master.port))
        linked(replica)
        run(master, STRINGS + STREAMS + PRODUCERS)
        caught_up(master, replica)
        assert contents(replica, dbs=(0,)) == contents(master, dbs=(0,))
        assert "slave_failed_commands" not in replica.info("replication")
    finally:
        master.finish()


@pytest.mark.ouro_only
def test_keys_are_found_by_the_count(server):
    """For permissions, WATCH and tracking alike."""
    with server.raw() as c, server.raw() as other:
        assert c.cmd("ACL", "SETUSER", "u", "on", "nopass", "+@all", "~k*") == b"OK"
        assert other.cmd("AUTH", "u", "") == b"OK"
        assert other.cmd("MSETEX", 1, "k1", "v", "EX", 100) == 1
        assert other.cmd("MSETEX", 2, "k1", "v", "x", "v").startswith("NOPERM")
        assert other.cmd("SUNIONCARD", 1, "x").startswith("NOPERM")
        c.cmd("HELLO", 3)
        c.cmd("CLIENT", "TRACKING", "ON")
        assert c.cmd("WATCH", "k2") == b"OK" and c.cmd("GET", "k2") is None
        other.cmd("MSETEX", 2, "k1", "v", "k2", "v")
        assert c.read() == [b"invalidate", [b"k2"]]
        c.cmd("MULTI")
        c.cmd("PING")
        assert c.cmd("EXEC") is None


@pytest.mark.ouro_only
def test_an_entry_that_a_producer_sent_twice_is_in_the_file_of_redis_once(start, tmp_path):
    """As Redis 8.6 writes its file: an entry with its ID, the same again with an asterisk."""
    lines = ["XADD t IDMP p 1 5-0 a 1", "XCFGSET t IDMP-MAXSIZE 10", "XADD t IDMP p 1 * a 1", "XIDMPRECORD t p 1 5-0",
             "XADD t IDMPAUTO p 6-0 a 1"]
    folder = tmp_path / "appendonlydir"
    folder.mkdir()
    (folder / "appendonly.aof.manifest").write_bytes(b"file appendonly.aof.1.incr.aof seq 1 type i\n")
    (folder / "appendonly.aof.1.incr.aof").write_bytes(b"".join(encode(line.split()) for line in lines))
    server = start(["--dir", str(tmp_path), "--appendonly", "yes"])
    assert [entry for entry, _ in server.redis().xrange("t")] == [b"5-0", b"6-0"]


@pytest.mark.ouro_only
def test_a_waiting_reader_gets_an_entry_when_it_is_old_enough(server):
    with server.raw() as c, server.raw() as reader:
        c.cmd("XADD", "s", "1-0", "a", 1)
        c.cmd("XGROUP", "CREATE", "s", "g", 0)
        c.cmd("XREADGROUP", "GROUP", "g", "a", "STREAMS", "s", ">")
        reply = reader.cmd("XREADGROUP", "GROUP", "g", "b", "BLOCK", 10000, "CLAIM", 100, "STREAMS", "s", ">")
        [[_, [[entry, _, idle, deliveries]]]] = reply
        assert (entry, deliveries) == (b"1-0", 1) and 100 <= idle < 5000

        # Nothing is written during a pause.
        reader.send(b"XREADGROUP GROUP g b BLOCK 0 CLAIM 1200 STREAMS s >\r\n")
        wait_until(lambda: server.info("clients")["blocked_clients"] == "1", what="the reader waits")
        c.cmd("CLIENT", "PAUSE", 10000, "WRITE")
        reader.quiet(1.3)
        c.cmd("CLIENT", "UNPAUSE")
        assert reader.read()[0][1][0][0] == b"1-0"


@pytest.mark.ouro_only
def test_increx_returns_doubles_in_resp3(server):
    with server.raw() as c:
        assert c.cmd("INCREX", "rate", "BYFLOAT", "1.5") == [b"1.5", b"1.5"]
        assert c.cmd("EVAL", "redis.setresp(3) return redis.call('INCREX', KEYS[1], 'BYFLOAT', 0.5)[1].double", 1, "rate") == 2
        c.cmd("HELLO", 3)
        assert c.cmd("INCREX", "rate", "BYFLOAT", "0.25") == [2.25, 0.25]


@pytest.mark.ouro_only
def test_trimming_acknowledged_entries_is_not_recorded_as_a_deletion(raw):
    for i in range(1, 5):
        raw.cmd("XADD", "acked", "ACKED", "MAXLEN", 2, "%d-1" % i, "f", 1)
    info = raw.cmd("XINFO", "STREAM", "acked")
    assert (raw.cmd("XLEN", "acked"), info[info.index(b"max-deleted-entry-id") + 1]) == (2, b"0-0")
