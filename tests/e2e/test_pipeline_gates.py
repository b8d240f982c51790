"""Consecutive data commands take a fast path. A change of state in the middle of a pipeline applies to the rest of it."""

import os
from pathlib import Path
from typing import Any

import pytest

from harness import Raw, Server, encode, free_port, preload, wait_until
from procfs import threads_of
from strong_harness import Start
from test_defrag import MB, each, peak_resident, resident
from test_full_cache import cache

pytestmark = pytest.mark.ouro_only
N = 40      # More than two series.


def around(c: Raw, request: list[Any], *middle: Any) -> None:
    c.send(encode(request) * N + encode(middle) + encode(request) * N)


def codes(c: Raw, count: int) -> list[Any]:
    """Reads replies, and shortens each error to its code."""
    replies = [c.read() for _ in range(count)]
    return [reply.split()[0] if isinstance(reply, str) else reply for reply in replies]


def stale_replica(start: Start) -> Server:
    replica = start()
    with replica.raw() as c:
        assert c.cmd("SET", "other", 1) == c.cmd("REPLICAOF", "127.0.0.1", free_port()) == b"OK"
    return replica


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
    with stale_replica(start).raw() as c:
        around(c, ["GET", "k"], "CONFIG", "SET", directive, value)
        assert codes(c, 2 * N + 1) == [None] * N + [b"OK"] + [code] * N


def test_a_read_does_not_admit_the_following_write_above_maxmemory(server: Server) -> None:
    with server.raw() as c:
        assert c.cmd("SET", "k", "old") == c.cmd("CONFIG", "SET", "maxmemory", 1) == b"OK"
        c.send((encode(["GET", "k"]) * 2 + encode(["SET", "k", "new"])) * N)
        assert codes(c, 3 * N) == [b"old", b"old", "OOM"] * N


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_repeated_writes_exceed_maxmemory_by_at_most_one_value(server: Server, policy: str) -> None:
    size, keys = 1 << 20, range(10)
    limit = int(server.info("memory")["used_memory"]) + size * 9 // 2
    with server.raw() as c:
        assert c.cmd("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", policy) == b"OK"
        c.send(b"".join(encode(["SETRANGE", key, size - 1, "x"]) for key in keys) + encode(["EXISTS", *keys]))
        *writes, existing = codes(c, len(keys) + 1)
    assert 1 <= existing <= 5
    assert writes.count(size) == (existing if policy == "noeviction" else len(keys))


def starve_thread(server: Server, name: str) -> None:
    """The thread then runs only while the event loop waits."""
    thread, = wait_until(lambda: [task for task, its_name in threads_of(server.pid).items() if its_name == name])
    for task in server.pid, thread:
        os.sched_setaffinity(task, {min(os.sched_getaffinity(0))})
    os.sched_setscheduler(thread, os.SCHED_IDLE, os.sched_param(0))


@pytest.mark.plain_build
@pytest.mark.parametrize("lacks_cpu", [False, True])
def test_the_allocator_keeps_the_bound_during_a_series_below_maxmemory(start: Start, tmp_path: Path, lacks_cpu: bool) -> None:
    """Large values replace small ones whose slabs stay partly used, so only compaction between requests makes room."""
    limit, small, large = 32 * MB, 130000, 15
    s = start(cache(limit), env=preload("stopped_clock", tmp_path))
    empty = resident(s)
    with s.raw() as c:
        if lacks_cpu:   # The thread that releases empty chunks starts with the first one.
            each(c, small // 2, "redis.call('SET', i, ('v'):rep(200))")
            each(c, small // 2, "redis.call('DEL', i)")
            starve_thread(s, "slab_ready")
        assert c.cmd("SET", "source", b"v" * (limit // 28)) == b"OK"
        each(c, small, "redis.call('SET', i, ('v'):rep(200))")
        each(c, small, "if i % 4 > 0 then redis.call('DEL', i) end")
        c.send(b"".join(encode(["BITOP", "NOT", f"large:{i}", "source"]) for i in range(large)))
        assert codes(c, large) == [limit // 28] * large
    assert s.info("stats")["evicted_keys"] == "0"
    assert peak_resident(s) - empty <= 1.25 * limit


def test_a_read_does_not_admit_the_following_write_on_a_replica(start: Start) -> None:
    with stale_replica(start).raw() as c:
        c.send((encode(["GET", "k"]) * 2 + encode(["INCR", "k"]) * 2) * N)
        assert codes(c, 4 * N) == [None, None, "READONLY", "READONLY"] * N


def test_a_repeated_command_is_checked_for_its_number_of_arguments(server: Server) -> None:
    with server.raw() as c:
        c.send((encode(["GET", "k"]) + encode(["GET", "k", "extra"])) * N)
        assert codes(c, 2 * N) == [None, "ERR"] * N
