"""A client that does not read its replies takes neither the keys of a cache nor the memory for other clients' writes."""

import contextlib
import socket

import pytest

from gateway_harness import gateway_cluster
from harness import Raw, encode, pass_time, wait_until
from strong_harness import start_shard, stopped, wait_held

pytestmark = pytest.mark.ouro_only
MB = 1 << 20
VALUE = b"v" * 1000
CACHE = ["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"]
HUNDRED = [f"key{i}" for i in range(100)]
MGET = encode(["MGET", *HUNDRED])
GETS = b"".join(encode(["GET", key]) for key in HUNDRED)
HUNDRED_VALUES = (b"$1000\r\n" + VALUE + b"\r\n") * 100


def connect(port):
    return Raw(("127.0.0.1", port), rcvbuf=65536)


def fill(port, keys, prefix="key"):
    with Raw(("127.0.0.1", port)) as c:
        for first in range(0, keys, 100):
            c.send(b"".join(encode(["SET", f"{prefix}{i}", VALUE]) for i in range(first, first + 100)))
            c.exactly(b"+OK\r\n" * 100)


def stat(nodes, name):
    return sum(int(node.info("stats")[name]) for node in nodes)


def wait_until_nothing_runs(nodes):
    seen = []

    def has_settled():
        seen.append(stat(nodes, "keyspace_hits") + stat(nodes, "keyspace_misses"))
        return len(seen) > 3 and seen[-1] == seen[-4] > 0
    wait_until(has_settled, 60, 0.1)


def receive(c, size):
    data = bytearray()
    while len(data) < size:
        c.socket.settimeout(30)
        piece = c.socket.recv(MB)
        assert piece, "the server has closed the connection"
        data += piece
    return data


def expect(c, reply, times):
    assert (receive(c, len(reply) * times) == reply * times) is True


@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
def test_a_stalled_client_harms_nobody_and_gets_all_replies_later(start, policy):
    server = start([*CACHE, "--maxmemory-policy", policy])
    fill(server.port, 8000)
    with connect(server.port) as c:
        c.send(MGET * 400)
        wait_until_nothing_runs([server])
        fill(server.port, 100, "other")
        assert stat([server], "evicted_keys") == 0
        expect(c, b"*100\r\n" + HUNDRED_VALUES, 400)


@pytest.mark.slow
@pytest.mark.parametrize(("shards", "kind"), [(1, "mget"), (3, "mget"), (3, "get"), (3, "large")])
def test_the_same_on_the_gateway_port(shards, kind):
    large = b"x" * 300000
    request, reply, times = {"mget": (MGET, b"*100\r\n" + HUNDRED_VALUES, 900), "get": (GETS, HUNDRED_VALUES, 900),
                             "large": (encode(["GET", "key0"]) + encode(["GET", "key1"]) * 99, b"$300000\r\n" + large + b"\r\n", 3)}[kind]
    with gateway_cluster(shards, args=[*CACHE, "--maxmemory", "64mb", "--gateway-timeout", 3000]) as cluster:
        port = cluster.nodes[0].gateway_port
        fill(port, 8000)
        with connect(port) as c:
            if kind == "large":
                assert c.cmd("MSET", "key0", large, "key1", large) == b"OK"
            c.send(request * times)
            wait_until_nothing_runs(cluster.nodes)
            pass_time(3.5 if kind == "get" else 0)   # The wait does not count toward gateway-timeout.
            assert stat(cluster.nodes, "evicted_keys") == 0
            expect(c, reply, times * (100 if kind == "large" else 1))


@contextlib.contextmanager
def two_thirds_full(start, policy="allkeys-lru", shards=0):
    args = ["--maxmemory", "64mb", "--maxmemory-policy", policy]
    with gateway_cluster(shards, args=args) if shards else contextlib.nullcontext() as cluster:
        nodes = cluster.nodes if shards else [start(args)]
        port = nodes[0].gateway_port if shards else nodes[0].port
        fill(port, 40000 * len(nodes))
        yield nodes, port


def is_listed(server, name):
    return name in {client["name"] for client in server.redis().client_list()}


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "shards"), [("pipeline", 0), ("pipeline", 2), ("transaction", 0), ("transaction", 1)])
def test_buffers_that_waiting_cannot_bound_evict_no_key(start, kind, shards):
    with two_thirds_full(start, shards=shards) as (nodes, port), connect(port) as c:
        c.send(MGET * 12000 if kind == "pipeline" else encode(["MULTI"]) + MGET * 1200 + encode(["EXEC"]))
        wait_until_nothing_runs(nodes)
        fill(port, 100, "other")
        assert stat(nodes, "evicted_keys") == 0


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
def test_a_stalled_connection_pool_evicts_no_key_and_fails_no_write(start, policy):
    with two_thirds_full(start, policy) as (nodes, port), contextlib.ExitStack() as stack:
        pool = [stack.enter_context(connect(port)) for _ in range(30)]
        for c in pool:
            c.send(MGET * 80)
        wait_until_nothing_runs(nodes)
        fill(port, 100, "other")
        assert stat(nodes, "evicted_keys") == 0
        expect(pool[-1], b"*100\r\n" + HUNDRED_VALUES, 80)


@pytest.mark.slow
@pytest.mark.parametrize(("size", "count"), [(1000, 1), (100000, 2)])
def test_a_stalled_subscriber_evicts_no_key_and_gets_its_messages_later(start, size, count):
    with two_thirds_full(start) as (nodes, port), connect(port) as c, connect(port) as second, connect(port) as publisher:
        for subscriber in (c, second)[:count]:
            assert subscriber.cmd("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
        batch = 100000 // size
        for _ in range(300):
            publisher.send(encode(["PUBLISH", "news", b"m" * size]) * batch)
            publisher.exactly(b":%d\r\n" % count * batch)
        fill(port, 100, "other")
        assert stat(nodes, "evicted_keys") == 0
        expect(c, encode(["message", "news", b"m" * size]), 300 * batch)


@pytest.mark.slow
def test_a_stalled_monitor_fails_no_write_and_is_disconnected(start):
    with two_thirds_full(start, "noeviction") as ((server,), port), connect(port) as c:
        assert c.cmd("CLIENT", "SETNAME", "monitor") == b"OK" and c.cmd("MONITOR") == b"OK"
        fill(port, 30000)
        assert is_listed(server, "monitor")
        for _ in range(2):
            fill(port, 30000)
        assert not is_listed(server, "monitor") and stat([server], "evicted_clients") == 1


@pytest.mark.slow
def test_the_memory_of_a_client_that_never_reads_is_freed_without_an_eviction(start):
    with two_thirds_full(start) as ((server,), port), connect(port) as c:
        assert c.cmd("CLIENT", "SETNAME", "stalled") == b"OK"
        c.send(MGET * 12000)
        wait_until(lambda: server.redis().set("other", 1) and not is_listed(server, "stalled"), 60, 0.1)
        wait_until(lambda: int(server.info("memory")["used_memory"]) < 64 * MB)
        assert stat([server], "evicted_keys") == 0


def test_the_data_keeps_its_limit_beside_replies_that_take_no_memory_or_have_been_read(start):
    server = start(CACHE)
    with connect(server.port) as reader, connect(server.port) as stalled:
        fill(server.port, 100)
        reader.send(MGET * 100)
        expect(reader, b"*100\r\n" + HUNDRED_VALUES, 100)
        assert stalled.cmd("SET", "large", b"x" * MB) == b"OK"
        stalled.send(encode(["MGET", *["large"] * 100]))
        fill(server.port, 30000)
        assert int(server.info("memory")["used_memory"]) < 22 * MB     # Up to 4 MB of output blocks are kept for later replies.


@contextlib.contextmanager
def full_cache(start, gateway):
    args = [*CACHE, "--maxmemory", "32mb"]
    with gateway_cluster(2, args=args) if gateway else contextlib.nullcontext() as cluster:
        nodes = cluster.nodes if gateway else [start(args)]
        port = nodes[0].gateway_port if gateway else nodes[0].port
        fill(port, 33000 * len(nodes), "old")
        assert stat(nodes, "evicted_keys") > 0
        yield nodes, port


@pytest.mark.slow
@pytest.mark.parametrize("gateway", [False, True])
def test_a_full_cache_serves_a_client_that_sends_a_whole_pipeline_before_it_reads(start, gateway):
    with full_cache(start, gateway) as (nodes, port), connect(port) as c:
        c.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536)
        pass_time(1.1)   # LRU counts seconds.
        fill(port, 100)
        c.send(GETS * 400)
        expect(c, HUNDRED_VALUES, 400)
        for node in nodes:
            assert node.redis().flushall()
            node.config_set("maxmemory", "48mb")
        fill(port, 100)
        for limit in ("1gb", "1mb", "1mb", "1mb"):   # The requests and the replies both exceed what the sockets can buffer.
            for node in nodes:
                node.config_set("client-query-buffer-limit", limit)
            c.send(b"".join(encode(["GET", key]) + encode(["SET", key, VALUE]) for key in HUNDRED) * 320)
            expect(c, b"$1000\r\n" + VALUE + b"\r\n+OK\r\n", 32000)
        assert stat(nodes, "evicted_clients") == 0


def test_a_full_cache_serves_a_large_value(start):
    with full_cache(start, False) as (_, port), connect(port) as c:
        large = b"x" * 10 * MB
        pass_time(1.1)   # LRU counts seconds.
        assert c.cmd("SET", "large", large) == b"OK"
        c.send(encode(["GET", "large"]) + encode(["PING"]))
        assert c.read() == large and c.read() == b"PONG"


def test_held_requests_run_after_the_client_has_closed_its_sending_side(start):
    server = start(CACHE)
    fill(server.port, 8000)
    with connect(server.port) as c:
        c.send(MGET * 300 + encode(["SET", "last", 1]))
        wait_until_nothing_runs([server])
        c.socket.shutdown(socket.SHUT_WR)
        assert server.redis().get("last") is None
        assert (c.read_all() == (b"*100\r\n" + HUNDRED_VALUES) * 300 + b"+OK\r\n") is True


def test_held_requests_run_if_the_input_ends_just_as_the_replies_have_left(start):
    server = start(["--maxmemory-policy", "noeviction"])
    assert server.redis().set("large", b"x" * MB)
    server.config_set("maxmemory", 1)
    for _ in range(30):
        with server.raw() as c:
            c.send(encode(["GET", "large"]) * 3 + encode(["PING"]))
            c.socket.shutdown(socket.SHUT_WR)
            assert c.read_all()[-7:] == b"+PONG\r\n"


def test_requests_are_not_held_without_maxmemory(server):
    fill(server.port, 100)
    with connect(server.port) as c:
        c.send(MGET * 300 + encode(["SET", "last", 1]))
        wait_until(lambda: server.redis().get("last"))


@pytest.mark.slow
def test_only_a_client_that_never_reads_is_disconnected_and_only_if_memory_is_full(start):
    full, roomy = start([*CACHE, "--maxmemory-policy", "noeviction"]), start([*CACHE, "--maxmemory", "1gb"])
    with connect(full.port) as stalled, connect(full.port) as slow, connect(full.port) as paused, connect(roomy.port) as spared:
        for server in (full, roomy):
            assert server.redis().set("large", b"x" * 12 * MB)
        for name, c in [("stalled", stalled), ("slow", slow), ("paused", paused), ("spared", spared)]:
            assert c.cmd("CLIENT", "SETNAME", name) == b"OK"
        full.config_set("maxmemory", "12mb")
        paused.send(encode(["BLPOP", "queue", 0]) + encode(["PING"]) * 100000)
        for c in (spared, slow, stalled):
            c.send(encode(["GET", "large"]) + encode(["PING"]))

        def names(server):
            return {client["name"] for client in server.redis().client_list()} - {""}

        def reads_slowly_until_one_is_closed():
            assert slow.socket.recv(8192)
            return names(full) != {"stalled", "slow", "paused"}
        wait_until(reads_slowly_until_one_is_closed, 40, 0.1)
        pass_time(1.5)
        assert names(full) == {"slow", "paused"} and names(roomy) == {"spared"} and stat([full], "evicted_clients") == 1


@pytest.mark.slow
def test_replies_that_strong_mode_withholds_do_not_count(start):
    master, replica = start_shard(start, timeout_ms=60000)
    large = b"x" * 12 * MB
    with connect(master.port) as c:
        assert c.cmd("SET", "large", large) == b"OK"
        master.config_set("maxmemory", "12mb")
        with stopped(replica):
            c.send(encode(["GETDEL", "large"]))
            wait_held(master, 1)
            pass_time(12)
            assert stat([master], "evicted_clients") == 0
        assert c.read() == large
