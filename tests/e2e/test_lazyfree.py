"""With the default settings, large values are freed between commands and small ones at once."""

import pytest

from harness import Error, encode, wait_no_snapshot, wait_until
from replication_harness import FAST, caught_up, of_master

pytestmark = pytest.mark.ouro_only

FILL = "for i = 1, ARGV[1], 100 do local m = {} for j = 1, 100 do m[j] = 'm' .. i + j end redis.call('SADD', KEYS[1], unpack(m)) end"
DIRECTIVES = [f"lazyfree-lazy-{kind}" for kind in ("eviction", "expire", "server-del", "user-del", "user-flush")]


def memory_after(c, *command):
    """Returns INFO memory as it is right after the command, before any background work."""
    c.send(b"".join(map(encode, [["MULTI"], command, ["INFO", "memory"], ["EXEC"]])))
    text = [c.read() for _ in range(4)][-1][-1].decode()
    return {name: int(value) for name, _, value in (line.partition(":") for line in text.split()) if value.isdigit()}


@pytest.mark.parametrize("mode", ["default", "no"])
def test_a_large_value_is_freed_later_unless_that_is_disabled(start, mode):
    server = start([] if mode == "default" else [word for name in DIRECTIVES for word in ("--" + name, "no")])
    with server.raw() as c:
        c.cmd("EVAL", FILL, 1, "large", 10000)
        for command in (["DEL", "k"], ["SET", "k", "v"], ["PEXPIREAT", "k", 1], ["SUNIONSTORE", "k", "none"],
                        ["COPY", "large", "k", "REPLACE"], ["FLUSHALL"]):
            c.cmd("COPY", "large", "k", "REPLACE")
            before = memory_after(c, "PING")
            after = memory_after(c, *command)
            deferred = sum(after[name] - before[name] for name in ("lazyfree_pending_objects", "lazyfreed_objects"))
            assert (deferred > 0) == (mode == "default"), command


def test_small_data_is_gone_when_the_command_returns(start):
    with start().raw() as c:
        for command in (["DEL", "k"], ["FLUSHALL"]):
            c.cmd("EVAL", FILL, 1, "k", 3000)
            full = memory_after(c, "PING")["used_memory"]
            after = memory_after(c, *command)
            assert after["used_memory"] < full - 10000
            assert after["lazyfree_pending_objects"] == after["lazyfreed_objects"] == 0


def test_a_large_database_is_flushed_later_unless_sync_is_given(start):
    with start().raw() as c:
        c.cmd("DEBUG", "POPULATE", 20000)
        assert memory_after(c, "FLUSHALL", "SYNC")["lazyfree_pending_objects"] == 0
        c.cmd("DEBUG", "POPULATE", 20000)
        assert memory_after(c, "FLUSHALL")["lazyfree_pending_objects"] == 20000


def test_discarded_values_do_not_pile_up_within_a_script(start):
    with start().raw() as c:
        empty = memory_after(c, "PING")["used_memory"]
        c.cmd("EVAL", FILL, 1, "large", 20000)
        size = memory_after(c, "PING")["used_memory"] - empty
        after = memory_after(c, "EVAL", "for i = 1, 50 do redis.call('COPY', 'large', 'k', 'REPLACE') end", 0)
        assert after["used_memory"] - empty < 10 * size


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
@pytest.mark.parametrize("fill", [["EVAL", FILL, 1, "k", 100000], ["SETRANGE", "k", 20000000, "x"]])
def test_memory_that_is_about_to_be_freed_causes_no_eviction_or_error(start, policy, fill):
    server = start(["--maxmemory-policy", policy])
    with server.raw() as c:
        c.cmd("DEBUG", "POPULATE", 1000)
        limit = memory_after(c, "PING")["used_memory"] + 1500000
        c.cmd(*fill)
        c.send(b"".join(map(encode, [["DEL", "k"], ["CONFIG", "SET", "maxmemory", limit], ["SET", "new", "v"], ["DBSIZE"]])))
        assert [c.read() for _ in range(4)] == [1, b"OK", b"OK", 1001]


@pytest.mark.parametrize("flush", [["FLUSHALL"], ["FLUSHDB", "ASYNC"]])
def test_a_flush_is_pending_until_its_large_collections_are_freed(start, flush):
    with start().raw() as c:
        empty = memory_after(c, "PING")["used_memory"]
        c.cmd("EVAL", FILL, 1, "large", 200000)
        c.cmd("DEBUG", "POPULATE", 5000)
        size = memory_after(c, "PING")["used_memory"] - empty
        c.cmd(*flush)
        wait_until(lambda: memory_after(c, "PING")["lazyfree_pending_objects"] == 0)
        assert memory_after(c, "PING")["used_memory"] - empty < size / 3


def test_saving_and_restoring_a_default_does_not_change_what_replicas_receive(start, tmp_path):
    with start(["--appendonly", "yes", "--appendfsync", "always", "--dir", str(tmp_path)]).raw() as c:
        for name in DIRECTIVES:
            assert c.cmd("CONFIG", "SET", *c.cmd("CONFIG", "GET", name)) == b"OK"
        c.cmd("SET", "k", "v")
        c.cmd("PEXPIREAT", "k", 1)
        [log] = tmp_path.glob("appendonlydir/*.incr.aof")
        assert log.read_bytes().endswith(encode(["DEL", "k"]))


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_pending_memory_does_not_let_writes_pass_the_limit(start, policy):
    with start(["--maxmemory-policy", policy]).raw() as c:
        c.cmd("EVAL", FILL, 1, "k", 200000)
        c.send(b"".join(map(encode, [["DEL", "k"], ["CONFIG", "SET", "maxmemory", 1], ["SET", "new", "v"], ["DBSIZE"]])))
        replies = [c.read() for _ in range(4)]
        assert isinstance(replies[2], Error)
        assert replies[3] == 0


def test_flushall_sync_also_frees_what_earlier_commands_left(start):
    with start().raw() as c:
        c.cmd("DEBUG", "POPULATE", 200000)
        c.cmd("FLUSHALL")
        assert memory_after(c, "FLUSHALL", "SYNC")["lazyfree_pending_objects"] == 0


# With one element per block, 6,000 elements are more than `auto` frees at once.
TINY_BLOCKS = ["--list-max-listpack-size", "1", "--stream-node-max-entries", "1"]
FILL_SOURCES = """
for i = 1, 6000 do
  redis.call('ZADD', 'zset', 0, 10000 + i)
  redis.call('RPUSH', 'list', i)
  redis.call('XADD', 'stream', i .. '-0', 'f', 'v')
end
redis.call('XGROUP', 'CREATE', 'stream', 'g', 0)
for _, read in ipairs({{'other', 1}, {'main', 5998}, {'other', 1}}) do
  redis.call('XREADGROUP', 'GROUP', 'g', read[1], 'COUNT', read[2], 'STREAMS', 'stream', '>')
end"""
QUERIES = {
    "zset": "return redis.call('ZRANGE', 'k', 0, -1)",
    "list": "return redis.call('LRANGE', 'k', 0, -1)",
    "stream": "local ids = {} for i, e in ipairs(redis.call('XRANGE', 'k', '-', '+')) do ids[i] = e[1] end return ids",
}
OTHER_PENDING = [2, b"1-0", b"6000-0", [[b"other", b"2"]]]
# The source, the command, its reply or the length of that, its events, a query (None: QUERIES) and the query's reply.
MASS_REMOVALS = [
    ("zset", "ZREMRANGEBYRANK k 0 -1", 6000, "zremrangebyrank del", "EXISTS k", 0),
    ("zset", "ZREMRANGEBYSCORE k -inf inf", 6000, "zremrangebyscore del", "EXISTS k", 0),
    ("zset", "ZREMRANGEBYLEX k - +", 6000, "zremrangebylex del", "EXISTS k", 0),
    ("zset", "ZREMRANGEBYRANK k 1 -2", 5998, "zremrangebyrank", None, [b"10001", b"16000"]),
    ("zset", "ZPOPMAX k 5999", 2 * 5999, "zpopmax", "OBJECT ENCODING k", b"skiplist"),
    ("list", "LTRIM k 1 0", b"OK", "ltrim del", "EXISTS k", 0),
    ("list", "LTRIM k 5 6", b"OK", "ltrim", None, [b"6", b"7"]),
    ("list", "LPOP k 5999", 5999, "lpop", None, [b"6000"]),
    ("stream", "XTRIM k MAXLEN 0", 6000, "xtrim", None, []),
    ("stream", "XTRIM k MINID 5999", 5998, "xtrim", None, [b"5999-0", b"6000-0"]),
    ("stream", "XADD k MAXLEN 2 7000-0 f v", b"7000-0", "xadd xtrim", None, [b"6000-0", b"7000-0"]),
    ("stream", "XGROUP DESTROY k g", 1, "xgroup-destroy", "XINFO GROUPS k", []),
    ("stream", "XGROUP DELCONSUMER k g main", 5998, "xgroup-delconsumer", "XPENDING k g", OTHER_PENDING),
]


def deferred_objects(c):
    memory = memory_after(c, "PING")
    return memory["lazyfree_pending_objects"] + memory["lazyfreed_objects"]


@pytest.mark.parametrize("mode", ["auto", "no"])
def test_removing_most_elements_frees_them_later_unless_that_is_disabled(start, mode):
    with start([*TINY_BLOCKS, "--lazyfree-lazy-server-del", mode, "--lazyfree-lazy-user-del", "no"]).raw() as c:
        c.cmd("EVAL", FILL_SOURCES, 0)
        deferred = {}
        for source, command, *_ in MASS_REMOVALS:
            c.cmd("DEL", "k")
            c.cmd("COPY", source, "k")
            before = deferred_objects(c)
            c.cmd(*command.split())
            deferred[command] = deferred_objects(c) - before
        assert deferred == dict.fromkeys(deferred, 1 if mode == "auto" else 0)


@pytest.mark.parametrize("caller", ["transaction", "script"])
def test_removing_most_elements_reaches_subscribers_replicas_and_files(start, caller):
    master = start([*FAST, *TINY_BLOCKS, "--appendonly", "yes", "--notify-keyspace-events", "KA"])
    replica = start([*TINY_BLOCKS, *of_master(master.port)])
    caught_up(master, replica)
    with master.raw() as c, master.raw() as subscriber, replica.raw() as r:
        c.cmd("EVAL", FILL_SOURCES, 0)
        wait_no_snapshot(master)
        master.config_set("rdb-key-save-delay", 30000000)
        assert c.cmd("BGSAVE") == b"Background saving started"
        subscriber.cmd("SUBSCRIBE", "__keyspace@0__:k")
        for i, (source, command, reply, events, query, left) in enumerate(MASS_REMOVALS):
            c.cmd("COPY", source, "k")
            if caller == "script":
                got = c.cmd("EVAL", "return redis.call(unpack(ARGV))", 0, *command.split())
            else:
                [got] = [c.cmd(*words) for words in (["MULTI"], command.split(), ["EXEC"])][-1]
            assert (len(got) if isinstance(got, list) else got) == reply, command
            words = query.split() if query else ["EVAL", QUERIES[source], 0]
            assert c.cmd(*words) == left, command
            caught_up(master, replica)
            assert r.cmd(*words) == left, command
            expected = ["copy_to", *events.split(), *(["rename_from"] if c.cmd("RENAME", "k", i) == b"OK" else [])]
            assert [subscriber.read()[2].decode() for _ in expected] == expected, command
        assert master.info("persistence")["rdb_bgsave_in_progress"] == "1"
        digest = c.cmd("DEBUG", "DIGEST")
        assert c.cmd("DEBUG", "LOADAOF") == b"OK"
        assert c.cmd("DEBUG", "DIGEST") == digest
        assert c.cmd("XPENDING", len(MASS_REMOVALS) - 1, "g") == OTHER_PENDING
        c.cmd("FLUSHALL")  # This ends the snapshot.


@pytest.mark.parametrize("backend", ["auto", "epoll"])
def test_a_reply_that_needs_many_sends_reaches_a_fast_reader(start, backend):
    """A send that stops at the limit leaves the socket writable, so no event announces the next one."""
    megabytes = 64
    server = start(["--io-backend", backend])
    with server.raw() as c:
        c.cmd("SETRANGE", "k", (megabytes << 20) - 1, "x")
        c.send(encode(["GETDEL", "k"]))
        left, chunk = len(b"$%d\r\n\r\n" % (megabytes << 20)) + (megabytes << 20), bytearray(4 << 20)
        c.socket.settimeout(20)
        while left:
            received = c.socket.recv_into(chunk)
            assert received
            left -= received
        assert c.cmd("EXISTS", "k") == 0
