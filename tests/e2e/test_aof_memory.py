"""The append-only file needs little memory in proportion to maxmemory, also while an fsync is running."""

import contextlib
import random

import pytest

from harness import Error, encode, preload, wait_until
from replication_harness import FAST, caught_up, linked, of_master
from stalled_disk import stalled_disk
from strong_harness import kill
from test_aof import again, begin, content, incr_of
from test_defrag import MB, peak_resident, resident
from test_disk_full import disk, library  # noqa: F401
from test_full_cache import SET_SCRIPT, cache

pytestmark = pytest.mark.ouro_only
LIMIT = 32 * MB
AOF = ["--appendonly", "yes", "--auto-aof-rewrite-percentage", 0]

# For each kind, the commands that store a value.
KINDS = {
    "set": lambda key, value: [["SET", key, value]],
    "expiry": lambda key, value: [["SET", key, value, "EX", 1000]],
    "script": lambda key, value: [["EVAL", SET_SCRIPT, 1, key, value]],
    "transaction": lambda key, value: [["MULTI"], ["SET", key, value], ["INCR", "n"], ["EXEC"]],
    "pipeline": lambda key, value: [["SET", f"{key}:{i}", value[i:i + 2000]] for i in range(0, len(value), 2000)],
}


@pytest.fixture(scope="module")
def slow_sync(tmp_path_factory):
    """With this environment and appendfsync everysec, an fsync is running nearly all the time."""
    return preload("slow_sync", tmp_path_factory.mktemp("slow_sync"))


def wait_for_fsync(master, replica=None):
    with master.raw() as c:
        wait_until(lambda: c.cmd("INCR", "n") and (replica or master).info("persistence")["aof_pending_bio_fsync"] == "1")


def write(s, kind, rounds, after_round=lambda: None):
    """Four clients store about 2 MB per round."""
    rng = random.Random(1)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(s.raw()) for _ in range(4)]
        for i in range(rounds):
            batches = [KINDS[kind](f"{i}:{j}", b"%d" % j * rng.randint(50000, 1000000)) for j in range(len(clients))]
            for c, batch in zip(clients, batches):
                c.send(b"".join(map(encode, batch)))
            assert not any(isinstance(c.read(), Error) for c, batch in zip(clients, batches) for _ in batch)
            after_round()


def check_buffer(s):
    assert int(s.info("memory")["mem_aof_buffer"]) <= LIMIT / 20


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.plain_build
def test_the_allocator_keeps_the_bound_during_an_fsync(start, slow_sync, kind):
    s = start(cache(LIMIT) + AOF, env=slow_sync)
    empty = resident(s)
    wait_for_fsync(s)
    write(s, kind, 40)
    assert peak_resident(s) - empty <= 1.25 * LIMIT


@pytest.mark.plain_build
def test_the_allocator_of_a_replica_keeps_the_bound_during_an_fsync(start, slow_sync):
    master = start(cache(LIMIT) + FAST)
    replica = start(cache(LIMIT) + AOF + of_master(master.port), env=slow_sync)
    linked(replica)
    wait_until(lambda: "aof_current_size" in replica.info("persistence") and
               replica.info("persistence")["aof_rewrite_in_progress"] == "0")
    empty = resident(replica)
    wait_for_fsync(master, replica)
    write(master, "script", 40, lambda: caught_up(master, replica))
    assert peak_resident(replica) - empty <= 1.25 * LIMIT


@pytest.mark.parametrize("kind", KINDS)
def test_changes_that_are_written_during_an_fsync_keep_their_order(start, slow_sync, kind):
    s = start(cache(LIMIT) + AOF, env=slow_sync)
    with s.raw() as c:
        wait_for_fsync(s)
        write(s, kind, 5, lambda: (c.cmd("APPEND", "0:0", "x"), c.cmd("DEL", "1:1"), check_buffer(s)))
        wait_until(lambda: s.info("persistence")["aof_buffer_length"] == "0")
        before = content(c)
    again(s)
    with s.raw() as c:
        assert content(c) == before


@pytest.mark.parametrize("policy", ["always", "everysec"])
@pytest.mark.plain_build
def test_short_and_blocked_writes_keep_the_order_and_the_allocator_bound(start, tmp_path, policy):
    """The server is killed within a write, which must have been preceded by every earlier change."""
    board, env = stalled_disk(tmp_path)
    s = start(cache(LIMIT) + AOF + ["--appendfsync", policy], env=env)
    empty = resident(s)
    with s.raw() as c:
        if policy == "everysec":
            board.holds_fsync = True
            wait_until(lambda: c.cmd("INCR", "n") and board.fsync_waits)
        for kind in KINDS:
            write(s, kind, 8, lambda: (c.cmd("APPEND", "0:0", "x"), c.cmd("DEL", "1:1"), check_buffer(s)))
        assert peak_resident(s) - empty <= 1.25 * LIMIT
        s.config_set("maxmemory", 2 * LIMIT)  # The last command must not evict keys.
        assert c.cmd("SET", "buffered", 1) == b"OK"
        before = content(c)
        board.bytes_left = int(s.info("persistence")["aof_buffer_length"]) + MB
        c.send(encode(["SET", "torn", b"v" * 2 * MB]))
        wait_until(lambda: board.write_waits)
        c.quiet()
    kill(s)
    board.bytes_left, board.holds_fsync = -1, False
    begin(s)
    with s.raw() as c:
        assert content(c) == before


@pytest.mark.parametrize("policy", ["always", "everysec", "no"])
def test_the_changes_of_one_iteration_do_not_enlarge_the_buffer(start, policy):
    """Short requests produce large changes, so one iteration has many of them."""
    s = start(cache(LIMIT) + AOF + ["--appendfsync", policy])
    with s.raw() as c:
        request = encode(["EVAL", "return redis.call('SET', KEYS[1], ('v'):rep(100000))", 1, "k"])
        c.send(request * 100 + encode(["INFO", "memory"]))
        assert {c.read() for _ in range(100)} == {b"OK"}
        info = dict(line.split(b":") for line in c.read().split() if b":" in line)
    assert int(info[b"mem_aof_buffer"]) <= LIMIT / 20


@pytest.mark.parametrize(("limit", "size"), [(LIMIT, 10), (0, 5 * MB)])
def test_changes_that_fit_still_wait_for_the_fsync(start, slow_sync, limit, size):
    s = start(cache(limit) + AOF, env=slow_sync)
    with s.raw() as c:
        wait_until(lambda: c.cmd("SET", "k", b"v" * size) and int(s.info("persistence")["aof_buffer_length"]) > size)


def test_a_full_disk_loses_no_change_that_exceeds_the_buffer(start, disk):  # noqa: F811
    s = start(cache(LIMIT) + AOF + ["--appendfsync", "no"], env=disk.env)
    with s.raw() as c:
        disk.full_after(0)
        c.send(encode(["EVAL", "return redis.call('APPEND', KEYS[1], ('v'):rep(100000))", 1, "k"]) * 20)
        length = max(reply for reply in [c.read() for _ in range(20)] if not isinstance(reply, Error))
        assert isinstance(c.cmd("SET", "rejected", 1), Error)
        assert disk.free()
        wait_until(lambda: s.info("persistence")["aof_buffer_length"] == "0")
        check_buffer(s)
    again(s)
    with s.raw() as c:
        assert c.cmd("STRLEN", "k") == length


@pytest.mark.parametrize("options", [[], ["EX", 1000]])
@pytest.mark.plain_build
def test_the_allocator_holds_one_copy_of_a_large_transaction(start, options):
    size = 20 * MB

    def growth(args):
        s = start(["--save", "", *args])
        empty = resident(s)
        with s.raw() as c:
            script = "redis.call('INCR', 'n') redis.call('SET', 'k', unpack(ARGV)) return redis.call('INCR', 'n')"
            assert c.cmd("EVAL", script, 0, b"v" * size, *options) == 2
        return peak_resident(s) - empty

    assert growth(AOF + ["--appendfsync", "no"]) - growth([]) < 1.5 * size


@pytest.mark.parametrize("before", [0, 10, 100000, 400000])
def test_a_large_rewritten_command_keeps_its_place_in_a_transaction(start, before):
    s = start(AOF + ["--appendfsync", "no"])
    value, at = random.Random(1).randbytes(300000), 4102444800
    script = """redis.call('SET', 'a', ARGV[1])
                redis.call('SET', 'b', ARGV[2], 'EXAT', ARGV[3])
                redis.set_repl(redis.REPL_REPLICA)
                redis.call('SET', 'hidden', ARGV[2], 'EXAT', ARGV[3])
                redis.set_repl(redis.REPL_ALL)
                return redis.call('INCR', 'n')"""
    with s.raw() as c:
        assert c.cmd("EVAL", script, 0, b"a" * before, value, at) == 1
    expected = [["MULTI"], ["SELECT", 0], ["SET", "a", b"a" * before], ["SET", "b", value, "PXAT", at * 1000],
                ["INCR", "n"], ["EXEC"]]
    with open(incr_of(s), "rb") as f:
        is_equal = f.read() == b"".join(map(encode, expected))
    assert is_equal
