"""A full cache of few large values stays within the bound on resident memory and keeps its values intact."""

import contextlib
import itertools
import random

import pytest

from harness import Error, encode, free_port, wait_until
from replication_harness import FAST, caught_up
from strong_harness import stopped
from test_defrag import MB, peak_resident, resident

pytestmark = pytest.mark.ouro_only
SIZES = (50000, 1000000)
SET_SCRIPT = "return redis.call('SET', KEYS[1], ARGV[1])"


def cache(limit):
    return ["--save", "", "--maxmemory", limit, "--maxmemory-policy", "allkeys-lru"]


def value_of(key):
    return b"%08d" % int(key) * (random.Random(int(key)).randint(*SIZES) // 8)


def with_small_keys(key, value):
    return ["MSET", key, value] + [word for i in range(100) for word in (f"small:{key}:{i}", "v" * 100)]


# For each kind, the command that stores a value and the one that reads it.
KINDS = {
    "string": (lambda key, value: ["SET", key, value], lambda key: ["GET", key]),
    "small keys too": (with_small_keys, lambda key: ["GET", key]),
    "hash": (lambda key, value: ["HSET", key, "f", value], lambda key: ["HGET", key, "f"]),
    "list": (lambda key, value: ["RPUSH", key, value], lambda key: ["LINDEX", key, 0]),
    "set": (lambda key, value: ["SADD", key, value], lambda key: ["SRANDMEMBER", key]),
    "script": (lambda key, value: ["EVAL", SET_SCRIPT, 1, key, value], lambda key: ["GET", key]),
}


def write(clients, kind, keys):
    """Every client announces its value before any of them finishes."""
    for i in range(0, len(keys), len(clients)):
        requests = [encode(KINDS[kind][0](key, value_of(key))) for key in keys[i:i + len(clients)]]
        for c, request in zip(clients, requests):
            c.send(request[:200])
        for c, request in zip(clients, requests):
            c.send(request[200:])
        assert not any(isinstance(c.read(), Error) for c in clients)


def check_values(c, kind):
    keys = c.cmd("KEYS", "[0-9]*")
    assert len(keys) > 15
    for key in keys:
        assert c.cmd(*KINDS[kind][1](key)) in (value_of(key), None), key


def check_bound(s, kind, limit, clients_n):
    empty = resident(s)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(s.raw()) for _ in range(clients_n)]
        write(clients, kind, range(600))
        assert peak_resident(s) - empty <= 1.25 * limit
        check_values(clients[0], kind)


@pytest.mark.parametrize(("kind", "limit", "clients_n"), [
    ("string", 16 * MB, 1), ("string", 16 * MB, 4), ("hash", 16 * MB, 4), ("list", 16 * MB, 4),
    ("small keys too", 32 * MB, 1), ("set", 32 * MB, 1), ("script", 32 * MB, 1),
])
@pytest.mark.plain_build
def test_the_allocator_keeps_the_bound_with_mixed_sizes(start, kind, limit, clients_n):
    check_bound(start(cache(limit)), kind, limit, clients_n)


@pytest.mark.plain_build
def test_the_allocator_gives_an_announced_value_the_place_of_the_key_that_it_evicts(start):
    """The values have one size, so the cache never needs a page beyond the limit."""
    limit, size = 64 * MB, 3 * MB
    s = start(cache(limit))
    empty = resident(s)
    with s.raw() as c:
        for key in range(60):
            assert c.cmd("SET", key, b"v" * size) == b"OK"
        assert c.cmd("DBSIZE") == 20
    assert peak_resident(s) - empty < 21 * size


@pytest.mark.plain_build
def test_the_allocator_keeps_the_bound_when_many_announced_values_arrive_later(start):
    """The values do not fit into the gaps of the keys that they evict, and they get new pages only as they arrive."""
    limit, clients_n, size = 60 * MB, 16, 3 * MB
    s, value = start(cache(limit) + ["--maxmemory-policy", "allkeys-random"]), b"v" * size
    empty = resident(s)
    with contextlib.ExitStack() as stack:
        c, *clients = [stack.enter_context(s.raw()) for _ in range(clients_n + 1)]
        for key in range(limit // 200000):
            assert c.cmd("SET", f"old:{key}", value[:200000]) == b"OK"
        for key, client in enumerate(clients):
            client.send(encode(["SET", key, value])[:100])
        wait_until(lambda: c.cmd("DBSIZE") * 200000 < limit - clients_n * size)
        for key, client in enumerate(clients):
            client.send(encode(["SET", key, value])[100:])
        assert all(client.read() == b"OK" for client in clients)
    assert peak_resident(s) - empty <= 1.25 * limit


@pytest.mark.parametrize("clients_limit", [MB, 1910000])  # The second is above the length but below the capacity.
def test_no_key_is_evicted_for_an_announced_value_that_exceeds_maxmemory_clients(start, clients_limit):
    s = start(cache(32 * MB) + ["--maxmemory-clients", clients_limit])
    with s.raw() as c, s.raw() as sender:
        for key in itertools.count():
            assert c.cmd("SET", key, b"v" * 100000) == b"OK"
            if int(s.info("memory")["used_memory"]) > 31 * MB:
                break
        sender.send(encode(["SET", "large", b"v" * 1900000])[:100])
        wait_until(lambda: s.info("stats")["evicted_clients"] == "1")
    assert s.info("stats")["evicted_keys"] == "0"


@pytest.mark.plain_build
def test_the_allocator_keeps_the_bound_when_clients_are_evicted_for_their_announcements(start):
    limit, clients_n = 32 * MB, 16
    s = start(cache(limit) + ["--maxmemory-clients", "5%"])
    empty = resident(s)
    with contextlib.ExitStack() as stack:
        c, *clients = [stack.enter_context(s.raw()) for _ in range(clients_n + 1)]
        for key in range(limit // 100000):
            assert c.cmd("SET", key, b"v" * 100000) == b"OK"
        assert all(client.cmd("PING") == b"PONG" for client in clients)
        with stopped(s):      # The server then reads all announcements in one iteration.
            for client in clients:
                client.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1900000\r\nv")
        wait_until(lambda: s.info("stats")["evicted_clients"] == str(clients_n))
    assert peak_resident(s) - empty <= 1.25 * limit


@pytest.mark.plain_build
def test_the_allocator_keeps_the_bound_with_mixed_sizes_in_cluster_mode(start):
    s = start(cache(32 * MB) + ["--cluster-enabled", "yes", "--cluster-port", free_port()])
    with s.raw() as c:
        c.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        wait_until(lambda: b"cluster_state:ok" in c.cmd("CLUSTER", "INFO"))
    check_bound(s, "string", 32 * MB, 4)


@pytest.mark.plain_build
def test_the_allocator_keeps_the_bound_while_scripts_build_large_values(start):
    limit, rng = 64 * MB, random.Random(3)
    s = start(cache(limit))
    empty = resident(s)
    with s.raw() as c:
        for key in range(400):
            value = b"v" * rng.randint(50000, limit // 21)
            assert c.cmd("EVAL", "return redis.call('SET', KEYS[1], ARGV[1] .. 'x')", 1, key, value) == b"OK"
    assert peak_resident(s) - empty <= 1.25 * limit


def test_values_survive_while_they_are_sent_renamed_swapped_and_flushed(start):
    s, rng = start(cache(16 * MB)), random.Random(1)
    with s.raw() as c, s.raw(rcvbuf=4096) as slow:
        for first in range(0, 400, 20):
            write([c], "string", range(first, first + 1))
            slow.send(encode(["GET", first]))
            write([c], "string", range(first + 1, first + 20))
            c.cmd("RENAME", first + 19, "renamed")
            c.cmd("RENAME", "renamed", first + 19)
            for key in c.cmd("KEYS", "*"):
                assert c.cmd("GET", key) in (value_of(key), None), key
            c.cmd(*rng.choice([["SWAPDB", 0, 1], ["FLUSHDB", "ASYNC"], ["PING"], ["PING"], ["PING"]]))
            assert slow.read() in (value_of(first), None)


def test_a_script_that_stores_its_argument_stores_exactly_what_it_passed(start):
    script = """
        local v = ARGV[1]
        redis.call('MSET', 'same', v, 'changed', 'x' .. v:sub(2), 'other', ARGV[2], 'grown', v)
        redis.call('APPEND', 'grown', '!')
        redis.call('SETRANGE', 'other', 0, 'y')
        redis.call('HSET', 'hash', 'f', v)
        redis.call('RPUSH', 'list', v, ARGV[2])
        return redis.call('BLPOP', 'list', 0)[2] == v"""
    master = start(FAST)
    replica = start(FAST + ["--replicaof", "127.0.0.1", master.port])
    caught_up(master, replica)
    a, b = b"a" + b"v" * 300000, b"b" + b"v" * 300000
    with master.raw() as c:
        assert c.cmd("EVAL", script, 0, a, b) == 1
    caught_up(master, replica)
    for s in master, replica:
        with s.raw() as c:
            assert c.cmd("MGET", "same", "changed", "other", "grown") == [a, b"x" + a[1:], b"y" + a[1:], a + b"!"]
            assert c.cmd("HGET", "hash", "f") == a and c.cmd("LRANGE", "list", 0, -1) == [b]


@pytest.mark.parametrize("script", [
    "for i = 1, 20 do redis.call('SET', i, ARGV[1]) end return 1",
    "local words = {} for i = 1, 20 do words[i] = ARGV[1] end redis.call('RPUSH', 'k', unpack(words)) return 1",
])
def test_each_copy_of_a_script_argument_counts_as_it_would_on_a_replica(server, script):
    with server.raw() as c:
        before = int(server.info("memory")["used_memory"])
        assert c.cmd("EVAL", script, 0, b"v" * MB) == 1
        assert int(server.info("memory")["used_memory"]) - before >= 20 * MB
