"""A client with a long pipeline yields to the others. The tests count commands and iterations, not time."""

import re
import socket
import struct
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import encode, wait_until
from migration_harness import FakeSource, make_cluster
from replication_harness import FAST, caught_up, linked, of_master
from tls_harness import TlsRaw, start_tls

DEBUG = ["--enable-debug-command", "yes"]
SLOW = encode(["DEBUG", "SLEEP", "0.002"])  # more than the budget on any machine
INCR = encode(["INCR", "n"])


@pytest.mark.parametrize("secure", [False, True])
def test_another_client_is_served_in_the_middle_of_a_pipeline(start, secure):
    server = start_tls(start, DEBUG) if secure else start(DEBUG)
    with (TlsRaw(server.tls_port) if secure else server.raw()) as loader, server.raw() as other:
        loader_id = loader.cmd("CLIENT", "ID")
        loader.send(INCR + b"DEBUG SLEEP 0.05\r\n" * 300 + INCR)
        assert loader.read() == 1
        assert other.cmd("GET", "n") == b"1"
        assert server.info("clients")["blocked_clients"] == "0"
        assert other.cmd("CLIENT", "KILL", "ID", loader_id) == 1
        wait_until(lambda: other.cmd("CLIENT", "LIST", "ID", loader_id) == b"")
        assert other.cmd("GET", "n") == b"1"


def test_a_pipeline_keeps_its_order_and_stays_within_the_query_limit(start):
    server = start([*DEBUG, "--client-query-buffer-limit", "1mb"])
    values = [b"%d" % i * size for i, size in enumerate([1, 20000, 50, 150000] * 8)]
    with server.raw() as c, ThreadPoolExecutor(1) as pool:
        pipeline = b"".join(SLOW + INCR * 1100 + b"PING\r\n" + encode(["SET", "k", v, "GET"]) for v in values)
        sent = pool.submit(c.send, pipeline + SLOW + b"*1\r\n$x\r\n")
        for i, previous in enumerate([None, *values[:-1]]):
            assert [c.read() for _ in range(1103)] == [b"OK", *range(i * 1100 + 1, i * 1100 + 1101), b"PONG", previous]
        sent.result()
        assert c.read() == b"OK" and "Protocol error" in c.read() and c.is_closed()


def test_a_client_is_not_read_until_its_input_has_run(start):
    server = start(DEBUG)
    with server.raw() as c:
        c.socket.settimeout(0.5)
        with pytest.raises(socket.timeout):
            for _ in range(100):
                c.socket.sendall(SLOW * 20000)
        assert int(server.info("stats")["total_net_input_bytes"]) < 4 << 20


def test_a_single_delay_does_not_split_a_short_pipeline(start):
    server = start(DEBUG)

    def runs_in_one_iteration():
        with server.raw() as c:
            c.send(b"INFO stats\r\n" + SLOW + b"INFO stats\r\n")
            first, second = re.findall(rb"eventloop_cycles:\d+", b"".join(c.read() for _ in range(3)))
        return first == second
    wait_until(runs_in_one_iteration)


def test_transactions_stay_atomic(start):
    server = start(DEBUG)
    with server.raw() as loader, server.raw() as other:
        loader.send((b"MULTI\r\n" + INCR + SLOW + INCR + b"EXEC\r\n") * 100)
        seen = set()
        wait_until(lambda: seen.add(int(other.cmd("GET", "n") or 0)) or 200 in seen, step=0)
        assert all(n % 2 == 0 for n in seen)


def test_a_client_that_closes_its_sending_side_gets_all_replies(start):
    with start(DEBUG).raw() as c:
        c.send((SLOW + INCR) * 50)
        c.socket.shutdown(socket.SHUT_WR)
        assert c.read_all(20) == b"".join(b"+OK\r\n:%d\r\n" % n for n in range(1, 51))


def test_requests_that_have_arrived_run_after_a_reset(start):
    server = start(DEBUG)
    with server.raw() as c:
        c.send((SLOW + INCR) * 150)
        assert c.read() == b"OK"
        c.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    with server.raw() as c:
        wait_until(lambda: c.cmd("CLIENT", "LIST").count(b"\n") == 1)
        assert c.cmd("GET", "n") == b"150"


def test_a_client_that_blocks_after_it_has_yielded_can_disconnect(start):
    server = start(DEBUG)
    with server.raw() as c:
        c.send(SLOW * 3 + b"BLPOP queue 0\r\n" + INCR)
        wait_until(lambda: server.info("clients")["blocked_clients"] == "1")
    wait_until(lambda: server.info("clients")["blocked_clients"] == "0")


MEMBERS = ["SADD", "{b}all", *(f"m{i}" for i in range(30000))]
COPY = ["SUNIONSTORE", "{b}copy", "{b}all", "{b}all"]


def assert_link_yields_after_the_pause(server):
    """The link has 30 copies to make. Another client must see some of them done, but not all."""
    with server.raw() as c:
        c.send(b"CLIENT UNPAUSE\r\n" + (SLOW + encode(["INFO", "commandstats"])) * 60)
        replies = [c.read() for _ in range(121)]
    counts = {int(n) for reply in replies for n in re.findall(rb"cmdstat_sunionstore:calls=(\d+)", reply)}
    assert counts - {30}, counts


def test_the_stream_of_a_master_yields(start):
    master = start(FAST)
    replica = start([*DEBUG, *of_master(master.port)])
    linked(replica)
    with master.raw() as c, replica.raw() as admin:
        c.cmd(*MEMBERS)
        caught_up(master, replica)
        admin.cmd("CLIENT", "PAUSE", 60000, "WRITE")
        for _ in range(30):
            c.cmd(*COPY)
    assert_link_yields_after_the_pause(replica)
    caught_up(master, replica)
    assert master.info("stats")["sync_partial_ok"] == "0"


def test_a_slot_import_yields():
    with make_cluster([None, None], 2, DEBUG) as cluster:
        source, target = cluster.nodes
        with FakeSource(source, target) as link:
            link.write(MEMBERS)
            wait_until(lambda: "cmdstat_sadd" in target.info("commandstats"))
            target.cmd("CLIENT", "PAUSE", 60000, "WRITE")
            link.write(*[COPY] * 30)
            wait_until(lambda: target.info("clients")["blocked_clients"] == "1")
            assert_link_yields_after_the_pause(target)
