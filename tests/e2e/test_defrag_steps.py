"""Limits on the work that one event loop iteration does to reclaim memory.

The servers run with stepped.c, so each duration below is a count of steps, multiplied by STEP_US.
"""

import contextlib
import random

import pytest

from harness import encode, pass_time, preload
from test_defrag import MB, counters, each, peak_resident, resident, run_all, zeros

pytestmark = [pytest.mark.ouro_only, pytest.mark.plain_build]
STEP_US = 10
BUDGET_US, SLICE_US = 2000, 500
SLEEP_US = 10000
OVERHEAD_US = 35 * STEP_US  # the clock reads of the loop and of a few commands


@pytest.fixture(scope="module")
def stepped(tmp_path_factory):
    """jemalloc would also release pages as they age in real time, so that is turned off."""
    settings = {"STEP_NS": str(STEP_US * 1000), "MALLOC_CONF": "dirty_decay_ms:-1"}
    return preload("stepped", tmp_path_factory.mktemp("stepped")) | settings


def start_quiet(start, env, *args):
    """Starts a server that does no background work until a test enables compaction."""
    s = start(["--auto-compaction", "no", "--latency-tracking", "no", *args], env=env)
    with s.raw() as c:
        assert c.cmd("DEBUG", "PAUSE-CRON", 1) == b"OK"
    return s


def number(c, name):
    return int(counters(c.cmd("INFO", "memory", "stats", "debug"))[name])


def visits(c):
    return number(c, "active_defrag_key_hits") + number(c, "active_defrag_key_misses")


def delete(c, keys, condition):
    each(c, keys, "if %s then redis.call('DEL', 'key:' .. i) end" % condition, first=0)


def set_limit(limit):
    """Returns requests. Compaction notices a new limit after the next allocations, and measures growth from there."""
    return [["CONFIG", "SET", "auto-compaction", "yes", "maxmemory", int(limit)], zeros("scratch", 40000), ["DEL", "scratch"]]


def longest_iteration(c, *requests):
    """Sends the requests together, and then lets the loop run for a while."""
    c.cmd("CONFIG", "RESETSTAT")
    run_all(c, *requests)
    for _ in range(200):
        c.cmd("PING")
    return number(c, "eventloop_duration_max")


def test_lowering_maxmemory_leaves_compaction_to_short_background_slices(start, stepped):
    s = start_quiet(start, stepped)
    with s.raw() as c:
        c.cmd("DEBUG", "POPULATE", 600000, "key", 100)
        delete(c, 600000, "i % 2 == 0")
        limit = 1.5 * number(c, "used_memory")
        # The value is small enough that the process does not count as growing.
        longest = longest_iteration(c, *set_limit(limit), zeros("new", int(limit / 100)), ["PING"])
        assert visits(c) > 0
    assert longest < BUDGET_US


def start_round(c):
    """Returns the limit with the lowest pressure that starts a round."""
    c.cmd("DEBUG", "POPULATE", 600000, "key", 100)
    delete(c, 600000, "i % 2 == 0")
    c.cmd("MEMORY", "PURGE")
    limit = number(c, "allocator_active")
    while number(c, "active_defrag_running") == 0:
        limit *= 0.995
        run_all(c, *set_limit(limit))
    return limit


def test_requests_that_allocate_nothing_do_not_pay_for_the_compaction_that_a_write_has_caused(start, stepped):
    """The client yields after each SLEEP, so the statistics are reset a few iterations after the write."""
    sleeps = [["DEBUG", "SLEEP", 0.0011]] * 3
    with start_quiet(start, stepped).raw() as c:
        write = zeros("new", int(start_round(c) / 30))
        assert longest_iteration(c, write, *sleeps, ["CONFIG", "RESETSTAT"], *sleeps) < BUDGET_US
        assert visits(c) > 0


def test_background_slices_and_paced_compaction_share_one_budget(start, stepped):
    with start_quiet(start, stepped).raw() as c:
        limit = start_round(c)
        longest = longest_iteration(c, zeros("new", int(limit / 40)), ["PING"])
    assert BUDGET_US <= longest <= BUDGET_US + OVERHEAD_US


def test_empty_slabs_are_released_within_the_budget(start, stepped):
    """The measurement after the new limit uses up the budget, and leaves empty slabs for the end of the iteration."""
    s = start_quiet(start, stepped)
    with s.raw() as c:
        c.cmd("DEBUG", "POPULATE", 600000, "key", 100)
        before = resident(s)
        delete(c, 600000, "i % 8000 < 7000")
        longest = longest_iteration(c, *set_limit(20 * MB))
        assert resident(s) < before / 2
    assert BUDGET_US <= longest <= BUDGET_US + OVERHEAD_US


def fill_with_large_values(c, limit):
    """Only these values can be evicted."""
    for first in range(0, limit // 20000, 50):
        each(c, 50, "redis.call('SET', 'large' .. i, string.rep('v', 20000), 'EX', 100000)", first)


def write_small_values(c, first, n):
    each(c, n, "redis.call('SET', i, string.rep('v', 900))", first)


def test_the_pages_of_evicted_large_values_are_released_outside_the_event_loop(start, stepped):
    limit, batch = 64 * MB, 200
    s = start(["--maxmemory", limit, "--maxmemory-policy", "volatile-random"], env=stepped)
    empty = resident(s)
    with s.raw() as c:
        fill_with_large_values(c, limit)
        c.cmd("CONFIG", "RESETSTAT")
        for first in range(0, limit // 3 // 900, batch):
            write_small_values(c, first, batch)
        assert number(c, "eventloop_duration_max") <= SLICE_US + OVERHEAD_US
    assert peak_resident(s) - empty <= 1.25 * limit


@pytest.mark.parametrize(("thread", "decay_ms"), [("heap_purge", -1), ("jemalloc_bg_thd", 100)])
def test_the_bound_holds_while_a_purging_thread_is_slow(start, stepped, thread, decay_ms):
    limit, batch = 48 * MB, 200
    env = stepped | {"SLOW_THREAD": thread, "MALLOC_CONF": "dirty_decay_ms:%d" % decay_ms}
    s = start(["--maxmemory", limit, "--maxmemory-policy", "volatile-random"], env=env)
    empty = resident(s)
    with s.raw() as c:
        fill_with_large_values(c, limit)
        for first in range(0, limit * 2 // 3 // 900, batch):
            write_small_values(c, first, batch)
    assert peak_resident(s) - empty <= 1.25 * limit


def test_the_bound_holds_with_a_slow_purge_while_maxmemory_keeps_changing(start, stepped):
    limit, batch = 48 * MB, 200
    s = start(["--maxmemory", limit, "--maxmemory-policy", "volatile-random"], env=stepped | {"SLOW_THREAD": "heap_purge"})
    empty = resident(s)
    with s.raw() as c:
        fill_with_large_values(c, limit)
        for first in range(0, limit * 2 // 3 // 900, batch):
            c.cmd("CONFIG", "SET", "maxmemory", limit - first // batch)
            write_small_values(c, first, batch)
    assert peak_resident(s) - empty <= 1.25 * limit


def test_after_lowering_maxmemory_no_command_waits_for_the_purge(start, stepped):
    """The thread needs seconds for the pages of the evicted values."""
    env = stepped | {"SLOW_THREAD": "heap_purge", "SLEEP_NS": str(SLEEP_US * 1000)}
    s = start(["--maxmemory-policy", "volatile-random"], env=env)
    with s.raw() as c:
        fill_with_large_values(c, 128 * MB)
        c.cmd("CONFIG", "RESETSTAT")
        c.cmd("CONFIG", "SET", "maxmemory", 64 * MB)
        for _ in range(500):
            c.cmd("SET", "overwritten", "v" * 50000)
        assert number(c, "evicted_keys") > 3000
        assert number(c, "eventloop_duration_max") < SLEEP_US


def test_large_values_stay_within_the_bound_where_they_reuse_resident_pages(start):
    limit = 32 * MB
    s = start(["--maxmemory", limit, "--maxmemory-policy", "allkeys-lru"])
    empty = resident(s)
    with s.raw() as c:
        for size in 40000, 16000, 1500000:
            for i in range(limit * 5 // 2 // size):
                assert c.cmd("SET", "%d:%d" % (size, i), b"v" * size) == b"OK"
    assert peak_resident(s) - empty <= 1.25 * limit


def page_faults(s):
    with open(f"/proc/{s.pid}/stat") as f:
        return int(f.read().rsplit(")", 1)[1].split()[7])


def churn(c, rng, sizes, total):
    for _ in range(2 * total // sum(sizes)):
        assert c.cmd("SET", rng.getrandbits(60), b"v" * rng.randint(*sizes)) == b"OK"


@pytest.mark.parametrize(("limit", "sizes"), [
    (10 * MB, (1000, 60000)), (32 * MB, (4000, 30000)), (32 * MB, (1000, 200000)), (128 * MB, (10000, 2000000)),
])
def test_a_full_cache_of_mixed_sizes_reuses_its_pages(start, limit, sizes):
    """Eviction is random, and the faults come in bursts of up to a quarter of the limit, so the rate needs a long run."""
    written = 12 * limit
    s, rng = start(["--maxmemory", limit, "--maxmemory-policy", "allkeys-lru"]), random.Random(1)
    empty = resident(s)
    with s.raw() as c:
        churn(c, rng, sizes, 3 * limit)
        faults = page_faults(s)
        churn(c, rng, sizes, written)
        assert (page_faults(s) - faults) * 4096 < written / 20
    assert peak_resident(s) - empty <= limit + max(limit, 16 * MB) / 4


def set_at_once(clients, values, pause=0):
    """Every client has announced its value before any of them finishes."""
    requests = [encode(["SET", key, value]) for key, value in values]
    for c, request in zip(clients, requests):
        c.send(request[:100])
    if pause:
        pass_time(pause)
    for c, request in zip(clients, requests):
        c.send(request[100:])
    assert [c.read() for c in clients] == [b"OK"] * len(clients)


def test_values_that_are_still_arriving_make_room_for_themselves(start):
    limit, size = 32 * MB, 500000
    s = start(["--maxmemory", limit, "--maxmemory-policy", "allkeys-lru"])
    empty = resident(s)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(s.raw()) for _ in range(30)]
        churn(clients[0], random.Random(1), (size, size), 2 * limit)
        set_at_once(clients, [(i, b"v" * size) for i in range(len(clients))], pause=0.5)
    assert peak_resident(s) - empty <= 1.25 * limit


@pytest.mark.parametrize("options", [[], ["--client-query-buffer-limit", MB]])
def test_a_huge_argument_of_a_request_that_never_runs_evicts_nothing(start, options):
    s = start(["--maxmemory", 32 * MB, "--maxmemory-policy", "allkeys-lru", *options])
    with s.raw() as c:
        each(c, 200, "redis.call('SET', i, string.rep('v', 100000))")
        with s.raw() as sender:
            sender.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$40000000\r\n")
            pass_time(0.2)
        pass_time(1)  # Any command would evict while the argument is pending.
        assert c.cmd("DBSIZE") == 200


@pytest.mark.parametrize("value", ["('v'):rep(ARGV[1])", "('v'):rep(ARGV[1]):upper()"])
def test_a_large_write_takes_the_room_of_the_free_pages_between_values(start, value):
    limit = 32 * MB
    s = start(["--maxmemory", limit, "--maxmemory-policy", "allkeys-lru"])
    empty = resident(s)
    with s.raw() as c:
        churn(c, random.Random(1), (50000, 600000), 8 * limit)
        assert c.cmd("EVAL", f"redis.call('SET', 'large', {value})", 0, int(0.045 * limit)) is None
    assert peak_resident(s) - empty <= 1.25 * limit


def test_the_space_between_values_of_one_size_is_not_taken_for_fragmentation(start, stepped):
    s = start(["--maxmemory", 64 * MB, "--maxmemory-policy", "allkeys-random"], env=stepped)
    with s.raw() as c:
        for first in range(0, 5000, 20):
            each(c, 20, "redis.call('SET', i, string.rep('v', 16000))", first)
        assert number(c, "evicted_keys") > 0
        assert visits(c) == 0
