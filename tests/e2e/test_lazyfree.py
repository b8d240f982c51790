"""With the default settings, large values are freed between commands and small ones at once."""

import pytest

from harness import Error, encode, wait_until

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
