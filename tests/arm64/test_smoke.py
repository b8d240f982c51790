"""The arm64 server under qemu-user gives the same replies and data as the native one. tests/arm64/run starts this."""

import os

import pytest

from harness import Error, wait_until

MODULO = """local a, b = 1e6 + 0.3, 0.1
local x = a % b
local _ = setmetatable({}, {__add = function() end}) + 1
return x == a % b"""

COMMANDS = [
    ("SET", "large", bytes(range(256)) * 12000), ("BITCOUNT", "large"), ("INCRBY", "n", -2 ** 62),
    ("RPUSH", "list", *range(-500, 500)), ("SORT", "list", "DESC"), ("SADD", "set", *range(1000), "é"),
    ("HSET", "hash", *range(2000)), ("ZADD", "zset", 1.5, "a", -0.25, "b", 1e100, "c"),
    ("ZRANGE", "zset", 0, -1, "WITHSCORES"), ("DUMP", "zset"), ("XADD", "stream", "1-1", "f", "v"),
    ("PFADD", "hll", *range(5000)), ("PFCOUNT", "hll"), ("GEOADD", "geo", 2.35, 48.86, "a", -74, 40.7, "b"),
    ("GEODIST", "geo", "a", "b"), ("SCRIPT", "LOAD", "return 1"), ("DEBUG", "POPULATE", 5000),
    ("EVAL", "return cjson.encode({redis.call('LLEN', KEYS[1]), bit.bxor(5, 3)})", 1, "list"),
    ("DEBUG", "RELOAD"), ("DEBUG", "DIGEST"),
]


@pytest.fixture
def arm64(start):
    """The launcher drops the path of the native server, which follows it."""
    return lambda *args: start(args, launcher=["sh", "-c", 'shift; exec qemu-aarch64 "$0" "$@"', os.environ["OURO_ARM64"]])


def test_replies_and_replicas_match_the_native_server(arm64, server, start):
    emulated = arm64("--repl-diskless-sync-delay", 0)
    assert "aarch64" in emulated.info("server")["os"]
    with emulated.raw(timeout=120) as a, server.raw() as b:
        for command in COMMANDS:
            reply = a.cmd(*command)
            assert reply == b.cmd(*command) and not isinstance(reply, Error), command[:2]
    with start(["--replicaof", "127.0.0.1", emulated.port]).raw() as c:
        wait_until(lambda: c.cmd("DEBUG", "DIGEST") == reply, 120, 0.1, "the replica has the same data")


def test_a_script_calculates_consistently(arm64):
    with arm64().raw() as c:
        assert c.cmd("EVAL", MODULO, 0) == 1
