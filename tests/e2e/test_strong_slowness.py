"""A slow link or a slow command does not disturb the clients of a strong shard of three nodes."""

import concurrent.futures
import contextlib
import socket
import threading

import pytest

from gateway_harness import frozen
from harness import encode, pass_time, wait_until
from strong_harness import state, wait_serving
from test_gateway_partitions import three_nodes
from test_load_balancers import haproxy, needs_haproxy

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]


@contextlib.contextmanager
def shard():
    with three_nodes(15000, args=["--strong", "yes", "--enable-debug-command", "yes"]) as (network, nodes):
        wait_serving(*nodes)
        yield network, nodes


@contextlib.contextmanager
def repeating(*steps):
    """Repeats each function in a thread of its own, and raises its exception at the end of the block."""
    done = threading.Event()

    def repeat(step):
        while not done.wait(0.002):
            step()
    with concurrent.futures.ThreadPoolExecutor(len(steps)) as pool:
        futures = [pool.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            done.set()
        for future in futures:
            future.result()


def test_a_replica_on_a_slow_link_leaves_without_disconnecting_a_client():
    with shard() as (network, (master, fast, slow)), contextlib.ExitStack() as stack:
        direct, forwarded, subscriber, publisher, *writers = (stack.enter_context(connect(timeout=60)) for connect in (
            slow.raw, slow.gateway, slow.gateway, master.gateway, *[master.raw] * 4))
        assert direct.cmd("READONLY") == b"OK"
        assert subscriber.cmd("SUBSCRIBE", "news")[2] == 1

        def write(c, size):
            assert c.cmd("SET", "key", b"x" * size) == b"OK"

        def read():
            reply = direct.cmd("EXISTS", "key")
            assert reply in (0, 1) or reply.startswith("MOVED")

        def publish():
            assert isinstance(publisher.cmd("PUBLISH", "news", "hello"), int)
            assert subscriber.read()[2] == b"hello"

        network.limit(master.ip, "8mbit", to=slow.ip + "/32")
        with repeating(*(lambda c=c: write(c, 10000) for c in writers), lambda: write(forwarded, 1), read, publish):
            wait_until(lambda: state(slow) == "outside", 60, what="the slow replica leaves")
            pass_time(0.5)
        assert "was much slower than another member" in slow.log()
        wait_serving(master, fast)


def test_a_write_that_needs_several_strong_timeouts_to_reach_the_replicas_is_not_acknowledged_with_one_copy():
    with shard() as (network, nodes), nodes[0].raw(timeout=120) as c:
        master, *replicas = nodes
        for node in nodes:
            assert node.cmd("CONFIG", "SET", "strong-timeout", 3000) == b"OK"
        wait_until(lambda: master.info("replication")["strong_timeout_ms"] == "3000", 60)
        wait_serving(*nodes)
        network.limit(master.ip, "4mbit")
        c.send(encode(["SET", "key", bytes(4 << 20)]))
        c.socket.shutdown(socket.SHUT_WR)   # The reply then takes longer than the server waits for a client that does not read.
        assert c.read(120) == b"OK"
        assert any("db0" in replica.info("keyspace") for replica in replicas)


@needs_haproxy
def test_a_command_of_several_strong_timeouts_disturbs_no_client_behind_haproxy(tmp_path):
    """The replicas are stopped for most of the time that they would need to repeat the command."""
    with shard() as (_, nodes), haproxy(nodes, tmp_path) as (_, connect, log), connect() as c, connect() as worker, connect() as other:
        master, *replicas = nodes
        worker.send(encode(["BLPOP", "jobs", 0]))

        def connect_and_write():
            with connect() as new:
                assert isinstance(new.cmd("INCR", "new"), int)
            pass_time(0.1)

        def write():
            assert isinstance(other.cmd("INCR", "old"), int)
            pass_time(0.1)

        with repeating(connect_and_write, write):
            c.send(encode(["DEBUG", "SLEEP", 3]) + encode(["SET", "key", "value"]))
            pass_time(2.5)
            with frozen(replicas[0]), frozen(replicas[1]):
                pass_time(2.5)
            assert [c.read(), c.read()] == [b"OK", b"OK"]
        assert c.cmd("RPUSH", "jobs", "job") == 1 and worker.read() == [b"jobs", b"job"]
        assert master.is_master() and "node1 is " not in log.read_text()
