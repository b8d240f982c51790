"""Strings of several megabytes, whose memory is reused by the next such string (common/memory/mapping.h)."""

import random
import resource

import pytest

from harness import pass_time, wait_until
from test_defrag import MB, peak_resident, resident
from test_defrag_steps import page_faults

pytestmark = pytest.mark.ouro_only
SIZE = 3 * MB
# Each entry changes the key k, which is a bitmap of SIZE bytes with only its last bit set.
WRITES = {
    "SETBIT": [["SETBIT", "k", 8 * MB, 1]],
    "BITFIELD across two pages": [["BITFIELD", "k", "SET", "i16", 8 * MB - 8, -1, "INCRBY", "u8", 16 * MB, 1]],
    "SETRANGE": [["SETRANGE", "k", MB - 5, "x" * 10000]],
    "SETRANGE across the end": [["SETRANGE", "k", SIZE - 10000, "x" * 20000]],
    "APPEND": [["APPEND", "k", "x" * 10000], ["APPEND", "k", "x" * 10000]],
    "BITOP": [["SETRANGE", "source", SIZE - 1, "x"], ["BITOP", "NOT", "k", "source"]],
    "SET": [["DEL", "k"], ["SET", "k", "x" * SIZE]],
    "a change to a copy": [["COPY", "k", "copy"], ["SETBIT", "k", 0, 1]],
}


def limit_address_space(server, room):
    with open(f"/proc/{server.pid}/statm") as statm:
        limit = int(statm.read().split()[0]) * resource.getpagesize() + room
    resource.prlimit(server.pid, resource.RLIMIT_AS, (limit, limit))
    pass_time(0.2)  # The server reads the limit ten times per second.


@pytest.mark.parametrize("write", WRITES)
def test_a_new_bitmap_has_none_of_the_data_of_a_deleted_string(start, write):
    with start().raw() as c:
        c.cmd("SETBIT", "k", 8 * SIZE - 1, 1)
        for command in WRITES[write]:
            c.cmd(*command)
        assert c.cmd("BITCOUNT", "k") > 1 and c.cmd("DEL", "k") == 1
        c.cmd("SETBIT", "new", 16 * SIZE, 1)
        assert c.cmd("BITCOUNT", "new") == 1


def write_at(value, offset, part):
    value.extend(bytes(max(0, offset + len(part) - len(value))))
    value[offset:offset + len(part)] = part


def test_random_changes_match_a_model(start):
    rng, model = random.Random(1), {}
    with start().raw() as c:
        for _ in range(600):
            key, action = rng.choice("abcd"), rng.choice(["SETBIT", "SETBIT", "SETRANGE", "APPEND", "SET", "GETDEL"])
            offset = rng.randrange(rng.choice([100000, MB, SIZE]))
            part = bytes([rng.randrange(1, 256)]) * rng.choice([1, 5000, 1500000])
            if action == "GETDEL":
                assert c.cmd("GETDEL", key) == model.pop(key, None)
                continue
            value = model.setdefault(key, bytearray())
            if action == "SETBIT":
                c.cmd("SETBIT", key, 8 * offset + 7, 1)
                write_at(value, offset, bytes([(value[offset] if offset < len(value) else 0) | 1]))
            elif action == "SETRANGE":
                c.cmd("SETRANGE", key, offset, part)
                write_at(value, offset, part)
            else:
                c.cmd(action, key, part)
                value[0 if action == "SET" else len(value):] = part
        assert all(c.cmd("GET", key) == value for key, value in model.items())


@pytest.mark.parametrize("purge", [True, False])
@pytest.mark.plain_build
def test_the_allocator_releases_a_deleted_string_while_a_small_one_keeps_reusing_it(start, purge):
    server = start()
    empty = resident(server)
    with server.raw() as c:
        c.cmd("SET", "large", "x" * (100 * MB))
        c.cmd("DEL", "large")
        if purge:
            c.cmd("MEMORY", "PURGE")

        def is_released():
            assert c.cmd("SET", "small", "x" * (2 * MB)) == b"OK"
            return resident(server) - empty < 20 * MB

        wait_until(is_released, timeout=60)


@pytest.mark.plain_build
def test_the_memory_bound_holds_while_values_drift_between_small_and_large(start):
    limit, rng = 64 * MB, random.Random(1)
    server = start(["--maxmemory", limit, "--maxmemory-policy", "allkeys-lru"])
    empty = resident(server)
    with server.raw() as c:
        for phase, size in enumerate([1500000, 20000, 2500000, 200000, 1200000]):
            for i in range(2 * limit // size):
                assert c.cmd("SET", f"{phase}:{i}", "x" * int(size * rng.uniform(0.8, 1.2))) == b"OK"
    assert peak_resident(server) - empty <= 1.25 * limit


def replace_all_data(c, total, sizes):
    for size in sizes:
        assert c.cmd("FLUSHALL", "SYNC") == b"OK"
        value = b"x" * size
        for key in range(total // size):
            assert c.cmd("SET", key, value) == b"OK"


@pytest.mark.plain_build
def test_the_allocators_release_old_pages_while_values_of_another_size_are_written(start):
    server, total = start(), 300 * MB
    with server.raw() as c:
        replace_all_data(c, total, [2 * MB, MB // 8] * 2)
    assert peak_resident(server) < 1.7 * total


@pytest.mark.plain_build
def test_the_allocators_share_a_limited_address_space(start):
    server, total = start(), 300 * MB
    limit_address_space(server, 560 * MB)
    with server.raw() as c:
        replace_all_data(c, total, [2 * MB, MB // 8])
        # The heap cannot reuse addresses while a background thread releases their pages. It keeps them mapped afterward.
        assert c.cmd("FLUSHALL", "SYNC") == b"OK"
        wait_until(lambda: c.cmd("MEMORY", "PURGE") and server.rss() < 50 * MB, 60, what="the pages are released")
        replace_all_data(c, total, [20 * MB])


@pytest.mark.plain_build
def test_the_allocator_frees_the_first_large_value_when_the_address_space_is_exhausted(start):
    server = start(["--save", ""])
    with server.raw() as c:
        limit_address_space(server, 500 * MB)
        assert c.cmd("SET", "k", b"v" * (20 * MB)) == b"OK"
        limit_address_space(server, MB)  # enough for the stack of a thread
        assert c.cmd("DEL", "k") == 1
        pass_time(0.3)
        assert c.cmd("DBSIZE") == 0


@pytest.mark.plain_build
def test_the_allocator_has_room_for_a_short_append_to_a_value_of_megabytes(start):
    server, sizes = start(["--save", ""]), [1100000, 2 * MB, 3000000, 7000000]
    with server.raw() as c:
        for size in sizes:
            assert c.cmd("SET", size, b"v" * size) == b"OK"
        before = page_faults(server)
        for size in sizes:
            assert c.cmd("APPEND", size, b"x" * 10000) == size + 10000
        assert page_faults(server) - before < 200


@pytest.mark.plain_build
def test_the_allocators_keep_their_pages_while_megabytes_are_appended_to_new_keys(start):
    server, piece = start(["--save", ""]), b"v" * 2000000

    def faults_of(rounds):
        before = page_faults(server)
        for _ in range(rounds):
            c.cmd("DEL", "k")
            assert c.cmd("APPEND", "k", piece) + c.cmd("APPEND", "k", piece) == 3 * len(piece)
        return page_faults(server) - before

    with server.raw() as c:
        faults_of(5)
        assert faults_of(40) * 4096 < 8 * len(piece)


@pytest.mark.parametrize(("sizes", "tail"), [((500000, 1500000), 200000), ((1000000, 3000000), 100000)])
@pytest.mark.plain_build
def test_the_allocators_keep_their_pages_while_large_values_are_replaced_and_appended_to(start, sizes, tail):
    server, rng, data = start(["--save", ""]), random.Random(1), b"v" * sizes[1]

    def faults_of(rounds):
        before = page_faults(server)
        for _ in range(rounds):
            assert c.cmd("SET", rng.randrange(16), data[:rng.randint(*sizes)]) == b"OK"
            assert c.cmd("APPEND", rng.randrange(16), data[:tail]) >= tail
        return page_faults(server) - before

    with server.raw() as c:
        faults_of(300)
        assert faults_of(400) * 4096 < 400 * sum(sizes) / 2 / 15
