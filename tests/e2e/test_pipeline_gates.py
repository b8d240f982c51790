"""Consecutive data commands take a fast path. A change of state in the middle of a pipeline applies to the rest of it."""

from typing import Any

import pytest

from harness import Raw, Server, encode, free_port, wait_until
from replication_harness import of_master
from strong_harness import Start

pytestmark = pytest.mark.ouro_only
N = 40      # More than two series.


def around(c: Raw, request: list[Any], *middle: Any) -> None:
    c.send(encode(request) * N + encode(middle) + encode(request) * N)


def test_monitor_sees_every_command_of_a_pipeline(server: Server) -> None:
    with server.raw() as c, server.raw() as monitor:
        assert monitor.cmd("MONITOR") == b"OK"
        around(c, ["INCR", "k"], "ECHO", "middle")
        assert [monitor.read().split(b'"')[1] for _ in range(2 * N + 1)] == [b"INCR"] * N + [b"ECHO"] + [b"INCR"] * N


def test_a_client_that_becomes_a_monitor_cannot_use_the_keyspace(server: Server) -> None:
    with server.raw() as c:
        around(c, ["INCR", "k"], "MONITOR")
        replies = [c.read() for _ in range(2 * N + 1)]
    assert replies[N + 1:] == ["ERR Replica can't interact with the keyspace"] * N


def test_a_killed_client_runs_nothing_more(server: Server) -> None:
    with server.raw() as c:
        around(c, ["INCR", "k"], "CLIENT", "KILL", "SKIPME", "no", "ID", c.cmd("CLIENT", "ID"))
        assert c.read_all().count(b"\r\n") == N + 1
    assert server.redis().get("k") == b"%d" % N


def test_a_pause_holds_the_rest(server: Server) -> None:
    with server.raw() as c, server.raw() as admin:
        around(c, ["INCR", "k"], "CLIENT", "PAUSE", 60000, "WRITE")
        wait_until(lambda: server.info("clients")["blocked_clients"] == "1")
        assert admin.cmd("GET", "k") == b"%d" % N
        assert admin.cmd("CLIENT", "UNPAUSE") == b"OK"
        assert [c.read() for _ in range(2 * N + 1)][-1] == 2 * N


@pytest.mark.parametrize("directive, value, code", [("replica-max-staleness-ms", 1, "STALE"),
                                                    ("replica-serve-stale-data", "no", "MASTERDOWN"),
                                                    ("strong", "yes", "MASTERDOWN")])
def test_reads_are_refused_from_the_moment_a_limit_is_set(start: Start, directive: str, value: Any, code: str) -> None:
    replica = start(of_master(free_port()))
    with replica.raw() as c:
        around(c, ["GET", "k"], "CONFIG", "SET", directive, value)
        replies = [c.read() for _ in range(2 * N + 1)]
    assert replies[:N + 1] == [None] * N + [b"OK"]
    assert [reply and reply.split()[0] for reply in replies[N + 1:]] == [code] * N
