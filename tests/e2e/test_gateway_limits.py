"""Large requests and replies on the gateway port: the limits of clients, peak memory and slow links."""

import contextlib
import os
import re
from pathlib import Path

import pytest

from gateway_harness import gateway_cluster, key_on
from harness import encode, wait_until
from replication_harness import Proxy

pytestmark = pytest.mark.ouro_only

MB = 1 << 20
VALUE = os.urandom(100_000)
KEYS = [f"key:{n}" for n in range(240)]
SIZE = len(KEYS) * len(VALUE)
LIST = key_on(1, "list")
GETS = [["GET", key] for key in KEYS]
REQUESTS = {
    "MGET": [["MGET", *KEYS]],
    "MULTI": [["MULTI"], *GETS, ["EXEC"]],
    "LRANGE": [["LRANGE", LIST, 0, -1]],
    "writing MULTI": [["MULTI"], ["DEL", "missing"], *GETS, ["EXEC"]],
}


@pytest.fixture(scope="module")
def shared():
    with gateway_cluster(args=["--cluster-node-timeout", 60000, "--maxmemory-policy", "allkeys-lru"]) as cluster:
        with cluster.nodes[0].gateway() as c:
            for key in KEYS:
                assert c.cmd("SET", key, VALUE) == b"OK" and c.cmd("RPUSH", LIST, VALUE)
        yield cluster


@pytest.fixture
def nodes(shared):
    yield shared.nodes
    for node in shared.nodes:
        node.config_set("maxmemory", 0, "maxmemory-clients", 0, "client-output-buffer-limit", "normal 0 0 0",
                        "gateway-timeout", 30000)
        node.cmd("CONFIG", "RESETSTAT")


def total(nodes, field):
    return sum(int(node.info("everything")[field]) for node in nodes)


def last_reply(c, requests):
    c.send(b"".join(map(encode, requests)))
    return [c.read() for _ in requests][-1]


def limit_clients(nodes, directive, value):
    """Leaves each node less room than its part of a whole reply would take."""
    for node in nodes:
        node.config_set("maxmemory", int(node.info("memory")["used_memory"]) + 6 * MB, directive, value)


@pytest.mark.parametrize("name", REQUESTS)
@pytest.mark.parametrize("directive, value, counter", [
    ("maxmemory-clients", "2mb", "evicted_clients"),
    ("client-output-buffer-limit", "normal 2mb 0 0", "client_output_buffer_limit_disconnections")])
def test_a_reply_above_a_limit_disconnects_its_client_and_evicts_no_key(nodes, name, directive, value, counter):
    limit_clients(nodes, directive, value)
    with nodes[0].gateway() as greedy, nodes[0].gateway() as other:
        greedy.send(b"".join(map(encode, REQUESTS[name])))
        assert len(greedy.read_all()) < len(VALUE)
        assert other.cmd("MGET", *KEYS[:15]) == [VALUE] * 15
        assert other.cmd("LRANGE", LIST, 0, 14) == [VALUE] * 15
        assert other.cmd("MSET", *(word for shard in range(3) for word in (key_on(shard, "small"), 1))) == b"OK"
    assert total(nodes, counter) >= 1
    assert total(nodes, "evicted_keys") == 0


def test_the_limit_applies_to_the_sum_of_the_shards(nodes):
    limit_clients(nodes, "maxmemory-clients", "2mb")
    with nodes[0].gateway() as c:
        c.send(encode(["MGET", *KEYS[:36]]))
        assert c.read_all() == b""
    with nodes[0].gateway() as c:
        assert c.cmd("CLIENT", "NO-EVICT", "ON") == b"OK"
        assert c.cmd("MGET", *KEYS[:30]) == [VALUE] * 30


def test_clients_that_never_read_are_evicted_instead_of_keys(nodes):
    limit_clients(nodes, "maxmemory-clients", "2mb")
    with contextlib.ExitStack() as stack:
        for n in range(6):
            client = stack.enter_context(nodes[0].gateway(rcvbuf=4096))
            client.send(encode(["MGET", *KEYS[:10]] if n % 2 else ["LRANGE", LIST, 0, 9]) * 30)
        wait_until(lambda: nodes[0].info("gateway")["gateway_clients"] == "0")
    assert total(nodes, "evicted_keys") == 0


def resident(node, field):
    return int(re.search(field + r":\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1]) << 10


@pytest.mark.parametrize("name", ["MGET", "MULTI", "LRANGE"])
@pytest.mark.plain_build
def test_the_allocator_peaks_below_two_and_a_half_replies(nodes, name):
    for node in nodes:
        node.cmd("MEMORY", "PURGE")
        Path(f"/proc/{node.pid}/clear_refs").write_text("5")
    before = [resident(node, "VmRSS") for node in nodes]
    with nodes[0].gateway() as c:
        assert last_reply(c, REQUESTS[name]) == [VALUE] * len(KEYS)
    assert max(resident(node, "VmHWM") - rss for node, rss in zip(nodes, before)) < 2.5 * SIZE


def test_a_large_request_keeps_its_place_in_a_pipeline(nodes):
    key, large = key_on(1, "large"), os.urandom(3 * MB + 1)
    with nodes[0].gateway() as c:
        c.send(b"".join(map(encode, [["SET", key, 1], ["SET", key, large, "GET"], ["GETDEL", key], ["EXISTS", key]])))
        assert [c.read() for _ in range(4)] == [b"OK", b"1", large, 0]


def test_a_slow_transfer_neither_times_out_nor_starts_over():
    with gateway_cluster(shards=2, args=["--cluster-node-timeout", 60000]) as cluster:
        gateway, owner = cluster.nodes
        with contextlib.closing(Proxy(owner.port, rate=4 * MB)) as proxy:
            owner.config_set("cluster-announce-port", proxy.port, "cluster-announce-bus-port", owner.port + 10000)
            wait_until(lambda: f":{proxy.port}@".encode() in gateway.cmd("CLUSTER", "NODES"))
            local, remote, value = key_on(0, shards=2), key_on(1, shards=2), os.urandom(12 * MB)
            assert owner.cmd("SET", remote, value) == b"OK"
            gateway.config_set("gateway-timeout", 2000)
            with gateway.gateway(timeout=120) as c:
                assert c.cmd("MGET", remote, local) == [value, None]
            assert proxy.passed < 1.1 * len(value)
