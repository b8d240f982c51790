"""Slow commands that follow each other leave time for the large transfers of other connections."""

import contextlib
import pathlib
import re

import pytest

from gateway_harness import gateway_cluster
from harness import encode, pass_time, wait_until
from network import private_network
from replication_harness import FAST, caught_up, linked, of_master
from test_strong_slowness import repeating

pytestmark = pytest.mark.ouro_only

DEBUG = ["--enable-debug-command", "yes"]
VALUE = bytes(8 << 20)


@contextlib.contextmanager
def narrow_network():
    """While a command blocks the server, the kernel moves at most 128 kB for each connection."""
    with private_network() as network:
        for name in "tcp_rmem", "tcp_wmem":
            pathlib.Path("/proc/sys/net/ipv4", name).write_text("4096 32768 65536")
        network.limit("127.0.0.1", "200mbit", to="127.0.0.0/8")
        yield


@contextlib.contextmanager
def few_slow_commands(server, clients=1):
    """Runs slow commands during the block. If they left it no time, a transfer of VALUE would need over 60 of them."""
    replies = []

    def sleep_twice(c):
        c.send(b"DEBUG SLEEP 0.4\r\n" * 2)
        replies.extend([c.read(), c.read()])
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(server.raw(timeout=120)) for _ in range(clients)]
        with repeating(*(lambda c=c: sleep_twice(c) for c in connections)):
            wait_until(lambda: replies, 60)
            yield
    assert set(replies) == {b"OK"} and len(replies) < 30 * clients


@pytest.mark.slow
@pytest.mark.parametrize("request_, clients", [(["SET", "key", VALUE], 1), (["RPUSH", "key", *[bytes(1024)] * 8192], 2)], ids=["value", "arguments"])
def test_a_large_request_arrives(start, request_, clients):
    with narrow_network():
        server = start(DEBUG)
        with server.raw(timeout=120) as c, few_slow_commands(server, clients):
            assert c.cmd(*request_) in (b"OK", 8192)


@pytest.mark.slow
def test_a_large_reply_and_the_stream_of_a_replica_leave(start):
    with narrow_network():
        master = start([*DEBUG, *FAST])
        replica = start(of_master(master.port))
        linked(replica)
        with master.raw(timeout=120) as c:
            with few_slow_commands(master):
                assert c.cmd("SETRANGE", "key", len(VALUE) - 1, b"\0") == len(VALUE)
                assert c.cmd("GET", "key") == VALUE
            with few_slow_commands(master):
                assert c.cmd("EVAL", "return redis.call('SET', KEYS[1], redis.call('GET', KEYS[2]))", 2, "copy", "key") == b"OK"
                assert c.cmd("WAIT", 1, 100000) == 1
        caught_up(master, replica)


@contextlib.contextmanager
def owner_and_gateway():
    """Yields the node that has the key "b", and another one."""
    with gateway_cluster(2, args=[*DEBUG, "--cluster-node-timeout", 60000]) as cluster:
        yield cluster.nodes


@pytest.mark.slow
def test_a_large_request_and_a_large_reply_cross_a_gateway_link():
    with narrow_network(), owner_and_gateway() as (owner, gateway), gateway.gateway(timeout=120) as c:
        with few_slow_commands(owner):
            assert c.cmd("SET", "b", VALUE) == b"OK"
        with few_slow_commands(gateway):
            assert c.cmd("GET", "b") == VALUE


def waits_after_a_slow_command(c):
    """While a client waits for a transfer, the event loop runs every 10 ms."""
    c.send(b"INFO stats\r\nDEBUG SLEEP 0.4\r\n")
    replies = c.read() + c.read() + c.cmd("INFO", "stats")
    before, after = map(int, re.findall(rb"eventloop_cycles:(\d+)", replies))
    return after - before > 15


def test_a_transfer_that_never_ends_only_delays_a_slow_client(start):
    server = start(DEBUG)
    with server.raw(timeout=60) as slow, server.raw() as sender:
        sender.send(encode(["SET", "key", VALUE])[:100])

        def trickle():
            sender.send(b"x")
            pass_time(0.05)
        with repeating(trickle):
            wait_until(lambda: waits_after_a_slow_command(slow), 60)


def test_transfers_that_have_stalled_delay_nobody(start):
    server = start(DEBUG)
    with server.raw(timeout=60) as slow, server.raw() as sender, server.raw() as reader:
        assert reader.cmd("SET", "key", VALUE) == b"OK"
        reader.send(encode(["GET", "key"]) * 4)
        sender.send(encode(["SET", "key", VALUE])[:100])
        wait_until(lambda: not waits_after_a_slow_command(slow), 60)


def test_transfers_that_a_gateway_has_finished_delay_nobody():
    value = bytes(2 << 20)
    with owner_and_gateway() as nodes, nodes[1].gateway(timeout=60) as c:
        for request, reply in (["SET", "b", value], b"OK"), (["GET", "b"], value):
            for node in nodes:
                with node.raw(timeout=60) as slow:
                    def is_idle_after_transfer():
                        assert c.cmd(*request) == reply
                        return not waits_after_a_slow_command(slow)
                    wait_until(is_idle_after_transfer, 60)
