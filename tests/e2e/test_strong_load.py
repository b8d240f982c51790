"""A bulk load into a shard in strong mode drops no member and no client."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import encode, pass_time, wait_until
from replication_harness import Proxy, of_master
from strong_harness import STRONG, start_shard, stopped, wait_serving


def load_and_read(shard, request, reply, count):
    """Sends one pipeline to the master, while a client of each member keeps reading."""
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(2) as pool:
        loader, *readers = (stack.enter_context(node.raw(timeout=60)) for node in (shard[0], *shard))
        sent = pool.submit(loader.send, encode(request) * count)
        replies = pool.submit(lambda: [loader.read() for _ in range(count)])
        while not replies.done():
            for c in readers:
                c.send(encode(["GET", "missing"]))
            assert [c.read() for c in readers] == [None] * len(readers)
            pass_time(0.02)
        sent.result()
        assert replies.result() == [reply] * count
    for node in shard:
        assert "continuing without" not in node.log() and "no longer a member" not in node.log()
    wait_serving(*shard)


@pytest.mark.slow
def test_a_pipeline_that_takes_longer_than_the_timeout(start):
    shard = start_shard(start)
    union = ["ZUNIONSTORE", "out", 2, "a", "b"]
    with shard[0].raw() as c:
        for key in "ab":
            c.cmd("ZADD", key, *(word for i in range(5000) for word in (i, f"{key}{i}")))
        before, count = shard[0].cpu_s(), 0
        while shard[0].cpu_s() - before < 0.2:
            count += c.cmd(*union) == 10000
    load_and_read(shard, union, 10000, 12 * count)


@pytest.mark.parametrize("fast_replicas", [0, 1])
def test_a_member_that_needs_many_timeouts_to_catch_up(start, fast_replicas):
    shard = start_shard(start, fast_replicas)
    with contextlib.closing(Proxy(shard[0].port)) as proxy:
        shard.append(start([*STRONG, *of_master(proxy.port)]))
        wait_serving(*shard)
        proxy.rate = 100_000
        load_and_read(shard, ["SET", "k", "x" * 5000], b"OK", 100)


def test_a_loader_waits_for_a_member_that_is_behind(start):
    master, replica = start_shard(start, timeout_ms=60000, args=["--enable-debug-command", "yes"])
    with master.raw() as c:
        with stopped(replica):
            c.send(b"INCR n\r\nDEBUG SLEEP 0.002\r\n" * 100)
            wait_until(lambda: "cmdstat_incr" in master.info("commandstats"))
            pass_time(0.5)
            assert not master.info("commandstats")["cmdstat_incr"].startswith("calls=100,")
        assert [c.read() for _ in range(200)][::2] == list(range(1, 101))
