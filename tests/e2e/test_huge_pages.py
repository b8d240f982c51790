"""Values of several megabytes get their new memory in transparent huge pages (common/memory/mapping.c)."""

import contextlib
import mmap
import random

import pytest

from harness import wait_until
from test_defrag import MB, peak_resident, resident
from test_defrag_steps import page_faults

pytestmark = pytest.mark.ouro_only
PAGE = 4096


def huge_page_counter(name):
    with open("/proc/vmstat") as f:
        return next((int(line.split()[1]) for line in f if line.startswith(f"thp_fault_{name} ")), 0)


def gets_huge_pages(server):
    with open(f"/proc/{server.pid}/status") as f:
        if "THP_enabled:\t1\n" not in f:
            return False
    with open("/proc/sys/kernel/osrelease") as f:
        if [int(n) for n in f.read().split(".")[:2]] < [5, 8]:
            return False
    with open("/sys/kernel/mm/transparent_hugepage/enabled") as f:
        return "[madvise]" in f.read() and mmap.PAGESIZE == PAGE


@contextlib.contextmanager
def at_most_faults(server, limit):
    if not gets_huge_pages(server):
        pytest.skip("transparent huge pages are not in madvise mode")
    before, refused = page_faults(server), huge_page_counter("fallback")
    yield
    if huge_page_counter("fallback") != refused:
        pytest.skip("the kernel ran out of huge pages")
    assert page_faults(server) - before <= limit


@pytest.mark.plain_build
def test_the_allocator_has_few_page_faults_in_a_full_cache_of_large_values(start):
    limit, rng, data = 256 * MB, random.Random(1), b"x" * (30 * MB)
    server = start(["--save", "", "--maxmemory", limit, "--maxmemory-policy", "allkeys-lru"])
    empty = resident(server)
    with server.raw() as c:

        def write(keys):
            for key in keys:
                assert c.cmd("SET", key, data[:rng.randrange(10 * MB, 30 * MB)]) == b"OK"

        write(range(40))
        with at_most_faults(server, 60 * 60):
            write(range(40, 100))
    assert peak_resident(server) - empty <= 1.25 * limit


@pytest.mark.plain_build
def test_the_allocator_uses_huge_pages_for_new_values_without_wasting_memory(start):
    server, size, count = start(["--save", ""]), 16 * MB + PAGE, 8
    empty = resident(server)
    with server.raw() as c, at_most_faults(server, count * size // PAGE // 10):
        for key in range(count):
            assert c.cmd("SET", key, b"x" * size) == b"OK"
    assert resident(server) - empty < count * size + 4 * MB


@pytest.mark.plain_build
def test_the_allocator_copies_a_growing_string_into_huge_pages(start):
    server, size = start(["--save", ""]), 6 * MB
    with server.raw() as c:
        assert c.cmd("SET", "k", b"x" * size) == b"OK"
        with at_most_faults(server, size // PAGE // 3):
            assert c.cmd("APPEND", "k", b"x" * 200000) == size + 200000


@pytest.mark.parametrize("size", [2 * MB, 10 * MB])
@pytest.mark.plain_build
def test_the_allocator_limits_the_pages_of_values_that_are_only_announced(start, size):
    server, value = start(["--save", ""]), random.Random(1).randbytes(size)
    empty = resident(server)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(server.raw()) for _ in range(100)]
        for c in clients:
            c.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n" % size + value[:10])
        wait_until(lambda: int(server.info("memory")["used_memory"]) > len(clients) * size)
        assert resident(server) - empty < 40 * MB
        for c in clients[0], clients[-1]:
            c.send(value[10:] + b"\r\n")
            assert c.read() == b"OK" and c.cmd("GET", "k") == value


@pytest.mark.plain_build
def test_the_allocator_uses_huge_pages_again_after_abandoned_and_finished_values(start):
    server, size, count = start(["--save", ""]), 10 * MB, 24
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            stack.enter_context(server.raw()).send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n" % size)
        wait_until(lambda: int(server.info("memory")["used_memory"]) > count * size)
    wait_until(lambda: int(server.info("memory")["used_memory"]) < size)
    with server.raw() as c:
        c.cmd("MEMORY", "PURGE")
        with at_most_faults(server, count * 100):
            for key in range(count):
                assert c.cmd("SET", key, b"x" * size) == b"OK"
