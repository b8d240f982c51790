"""auto-compaction and activedefrag: memory of sparse data is won back while the server runs. Debian's redis-server is built without it."""

import contextlib
import os
import signal

import pytest

from harness import encode, pass_time, preload, wait_until
from replication_harness import FAST

pytestmark = [pytest.mark.ouro_only, pytest.mark.plain_build]
MB = 1024 * 1024
LIMITS = ["--active-defrag-ignore-bytes", "1mb", "--active-defrag-cycle-min", 20, "--active-defrag-cycle-max", 50]
WRITE_BATCH = "for i = 1, ARGV[1] do redis.call('SET', ARGV[2] .. i, ARGV[3]) end"


def waste(s):
    m = s.info("memory")
    return int(m["allocator_active"]) - int(m["allocator_allocated"])


def fill_sparsely(c, n=100000):
    """Of each ten keys one stays; some of them expire one day."""
    c.cmd("DEBUG", "POPULATE", n, "key", 100)
    for i in range(0, n, 10000):
        c.send(b"".join(encode(["DEL" if k % 10 else "EXISTS", "key:%d" % k]) for k in range(i, i + 10000)))
        assert {c.read() for _ in range(10000)} == {1}
        assert c.cmd("EXPIRE", "key:%d" % i, 100000 + i) == 1


@pytest.mark.parametrize("cluster", ["no", "yes"])
def test_sparse_data_move_together(start, cluster):
    s = start(["--cluster-enabled", cluster, "--auto-compaction", "no", *LIMITS])
    with s.raw() as c:
        if cluster == "yes":
            c.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            wait_until(lambda: c.cmd("SET", "k", "v") == b"OK", what="the cluster is up")
        fill_sparsely(c)
        before, digest, keys = waste(s), c.cmd("DEBUG", "DIGEST"), c.cmd("DBSIZE")
        assert before > 5000000 and s.info("stats")["active_defrag_hits"] == "0"
        s.config_set("activedefrag", "yes")
        wait_until(lambda: waste(s) < before / 4, what="the memory is won back")
        wait_until(lambda: s.info("memory")["active_defrag_running"] == "0", what="it rests")
        assert c.cmd("DEBUG", "DIGEST") == digest and c.cmd("DBSIZE") == keys
        stats = s.info("stats")
        assert int(stats["active_defrag_hits"]) > keys / 2 and int(stats["total_active_defrag_time"]) > 0


def test_it_is_accepted_at_the_start(start):
    for s in (start(["--activedefrag", "yes"]), start(conf="activedefrag yes\n")):
        assert s.config("activedefrag") == "yes"
        assert s.info("memory")["active_defrag_running"] == "0"


def resident(s, field="RssAnon"):
    with open("/proc/%d/status" % s.pid) as status:
        return next(int(line.split()[1]) * 1024 for line in status if line.startswith(field + ":"))


def peak_resident(s):
    return resident(s, "VmHWM") - resident(s, "RssFile") - resident(s, "RssShmem")


def each(c, n, body, first=1):
    """Runs Lua code for i in first .. first + n - 1."""
    assert c.cmd("EVAL", "for i = %d, %d do %s end" % (first, first + n - 1, body), 0) is None


@pytest.mark.parametrize(("n", "add", "remove"), [
    (8000, "'SET', i, string.rep('v', 2000)", "'DEL', i"),
    (3000, "'SET', i, string.rep('v', 5000)", "'DEL', i"),
    (40000, "'HSET', i % 7, i, string.rep('v', 400)", "'HDEL', i % 7, i"),
    (20000, "'ZADD', i % 7, i, string.rep('v', 700) .. i", "'ZREM', i % 7, string.rep('v', 700) .. i"),
])
def test_memory_returns_after_mass_deletion_by_default(start, n, add, remove):
    s = start()
    empty = resident(s)
    with s.raw() as c:
        each(c, n, "redis.call(%s)" % add)
        full = resident(s) - empty
        each(c, n, "if i %% 5 > 0 then redis.call(%s) end" % remove)
        digest = c.cmd("DEBUG", "DIGEST")
        wait_until(lambda: waste(s) < full / 8, timeout=60, what="the holes are gone")
        wait_until(lambda: resident(s) - empty < full / 2, timeout=60, what="the memory is returned")
        assert c.cmd("DEBUG", "DIGEST") == digest


@pytest.mark.parametrize("add", [
    "redis.call('SET', i, string.rep('v', 1500))",
    "redis.call('SET', i, string.rep('v', 5000))",
    "redis.call('HSET', i, 'f', string.rep('v', 4200))",
    "redis.call('RPUSH', i, string.rep('v', 4200))",
])
def test_compaction_moves_values_that_were_copied(start, add):
    s = start(["--list-max-listpack-size", -1])
    with s.raw() as c:
        each(c, 20000, add)
        each(c, 20000, "if i % 10 == 0 then redis.call('COPY', i, 'copy' .. i) else redis.call('DEL', i) end")
        digest = c.cmd("DEBUG", "DIGEST")
        wait_until(lambda: waste(s) < 6 * MB, timeout=60, what="the holes are gone")
        assert c.cmd("DEBUG", "DIGEST") == digest


def test_the_metadata_of_the_allocator_is_released_after_mass_deletion(start):
    """The cases share one test, so that their servers wait at the same time. Each keeps 1 of 71 values of 16 KB."""
    n, servers = 20000, []
    for add, remove in [("'SET', i, v", "'DEL', i"), ("'HSET', i % 7, i, v", "'HDEL', i % 7, i"),
                        ("'RPUSH', i, v", "'DEL', i"), ("'XADD', i % 7, i, 'f', v", "'XDEL', i % 7, i")]:
        s = start()
        with s.raw() as c:
            assert c.cmd("COMMAND")  # The server keeps this reply for good, which must not pin anything.
            each(c, 1, "")
            empty, used = resident(s), int(s.info("memory")["used_memory"])
            assert c.cmd("EVAL", "local v = ARGV[1] for i = 1, %d do redis.call(%s) end" % (n, add), 0,
                         os.urandom(16000)) is None
            each(c, n, "if i %% 71 > 0 then redis.call(%s) end" % remove)
            live = int(s.info("memory")["used_memory"]) - used
            servers.append((s, add, empty + 1.5 * live, c.cmd("DEBUG", "DIGEST")))
    for s, add, bound, digest in servers:
        wait_until(lambda: resident(s) <= bound, timeout=60, what=f"the memory of {add} is returned")
        with s.raw() as c:
            assert c.cmd("DEBUG", "DIGEST") == digest


@pytest.mark.parametrize(("old", "new"), [(16000, 1048570), (16000, 400), (400, 16000)])
def test_the_pages_of_deleted_values_are_released_as_values_of_another_allocator_arrive(start, old, new):
    s, total = start(["--jemalloc-bg-thread", "no"]), 256 * MB
    with s.raw() as c:
        def load(size):
            for i in range(total // MB):
                assert c.cmd("EVAL", WRITE_BATCH, 0, MB // size, "%d:" % i, b"v" * size) is None
        load(old)
        full = resident(s)
        assert c.cmd("FLUSHALL", "SYNC") == b"OK"
        load(new)
        wait_until(lambda: resident(s) < full + total / 4, what="the free pages are released")


def test_the_garbage_of_scripts_does_not_keep_memory_from_returning(start):
    """Each call leaves a dead Lua string between the values, in the same size class."""
    script = """local garbage = ('g'):rep(600) .. ARGV[1]
        for i = 1, 100 do redis.call('SADD', ARGV[1] * 100 + i, ARGV[2]) end"""
    s = start()
    with s.raw() as c:
        for i in range(200):
            assert c.cmd("EVAL", script, 0, i, "m" * 600) is None
        assert c.cmd("FLUSHALL", "SYNC") == b"OK"
        wait_until(lambda: waste(s) < 3 * MB, timeout=20, what="the holes are gone")


@pytest.mark.parametrize("how", ["ASYNC", "SYNC"])
def test_empty_slabs_between_those_of_another_database_are_released(start, how):
    s = start(["--auto-compaction", "no"])
    empty = resident(s)
    with s.raw() as c:
        assert c.cmd("DEBUG", "PAUSE-CRON", 1) == b"OK"  # The periodic task would release them too, but slowly.
        each(c, 100000, "redis.call('SELECT', i % 5 == 0 and 1 or 0)"
                        " redis.call('SET', i, string.rep('v', i % 5 == 0 and 300 or 400))")
        full = resident(s) - empty
        assert c.cmd("FLUSHDB", how) == b"OK"
        wait_until(lambda: resident(s) - empty < full / 2, timeout=60, what="the memory is returned")


def test_nothing_moves_without_fragmentation_or_beside_a_child(start):
    s = start(["--activedefrag", "yes", *LIMITS, "--rdb-key-save-delay", 1000000])
    with s.raw() as c:
        c.cmd("DEBUG", "POPULATE", 50000, "key", 100)
        c.cmd("BGSAVE")
        each(c, 49999, "if i % 10 > 0 then redis.call('DEL', 'key:' .. i) end")
        pass_time(2)
        assert s.info("stats")["active_defrag_hits"] == s.info("stats")["active_defrag_misses"] == "0"
        with open("/proc/%d/task/%d/children" % (s.pid, s.pid)) as children:
            os.kill(int(children.read()), signal.SIGKILL)
        wait_until(lambda: s.info("stats")["active_defrag_hits"] != "0", what="it starts after the child")


def drift(s, limit, sizes):
    """Writes `limit` bytes of each value size in turn. Returns the most resident memory seen."""
    peak = 0
    with s.raw() as c:
        for size in sizes:
            batch = limit // 128 // size
            for first in range(0, limit // size, batch):
                assert c.cmd("EVAL", WRITE_BATCH, 0, batch, "%d:%d:" % (size, first), "v" * size) is None
                peak = max(peak, resident(s))
    return peak


def cache_of(limit):
    return ["--maxmemory", limit, "--maxmemory-policy", "allkeys-random"]


@pytest.mark.parametrize("limit", [4 * MB, 32 * MB])
@pytest.mark.parametrize("sizes", [(200, 400, 900, 4000), (20000, 2000, 200)])
def test_maxmemory_bounds_the_process_while_sizes_drift(start, limit, sizes):
    s = start(cache_of(limit))
    empty = resident(s)
    assert drift(s, limit, sizes) - empty <= max(1.25 * limit, limit + 4 * MB)


@pytest.mark.parametrize("form", ["script", "transaction", "pipeline without compaction"])
def test_large_values_take_the_place_of_small_ones_that_were_just_deleted(start, form):
    limit, small, large = 40 * MB, 140000, 320
    s = start([*cache_of(limit), "--auto-compaction", "no" if "without" in form else "yes"])
    empty = resident(s)
    # Some keys stay, so that no chunk of slabs becomes empty as a whole.
    delete = "for i = 1, %d do if i %% 4000 > 0 then redis.call('DEL', i) end end " % small
    copies = [["COPY", "large", "large%d" % i] for i in range(large)]
    requests = {
        "script": [["EVAL", delete + "for i = 1, %d do redis.call('COPY', 'large', 'large' .. i) end" % large, 0]],
        "transaction": [["MULTI"], ["EVAL", delete, 0], *copies, ["EXEC"]],
    }.get(form, [["EVAL", delete, 0], *copies])
    with s.raw() as c:
        assert c.cmd("RPUSH", "large", *[os.urandom(1000) for _ in range(100)]) == 100
        each(c, small, "redis.call('SET', i, string.rep('v', 200))")
        c.send(b"".join(encode(request) for request in requests))
        for _ in requests:
            c.read()
        assert c.cmd("DBSIZE") == 1 + small // 4000 + large
    assert peak_resident(s) - empty <= 1.25 * limit


@pytest.mark.parametrize("configured", ["at startup", "at run time"])
def test_the_bound_holds_while_strings_grow_to_megabytes_after_one_was_deleted(start, configured):
    limit, piece = 16 * MB, b"x" * 65536
    s = start(["--maxmemory", limit if configured == "at startup" else 0])
    empty = resident(s)
    with s.raw() as c:
        if configured == "at run time":
            s.config_set("maxmemory", limit)
        for _ in range(2 * MB // len(piece) + 1):
            c.cmd("APPEND", "deleted", piece)
        assert c.cmd("DEL", "deleted") == 1
        replies = [c.cmd("APPEND", key, piece) for _ in range(limit // len(piece)) for key in "ab"]
        assert replies[-1].startswith("OOM")
    assert peak_resident(s) - empty <= 1.25 * limit


def test_the_bound_holds_while_a_script_grows_strings_after_one_was_deleted(start):
    limit = 256 * MB
    s = start(["--maxmemory", limit])
    empty = resident(s)
    script = """local piece = ('x'):rep(65536)
        for _ = 1, 40 do redis.call('APPEND', 'deleted', piece) end
        redis.call('DEL', 'deleted')
        for first = 1, 32, 4 do
            for _ = 1, 112 do for key = first, first + 3 do redis.call('APPEND', key, piece) end end
        end
        return redis.call('STRLEN', 32)"""
    with s.raw() as c:
        assert c.cmd("EVAL", script, 0) == 7 * MB
    assert peak_resident(s) - empty <= 1.25 * limit


@pytest.mark.parametrize("value", ["ARGV[2]:rep(n / 8)", "ARGV[2]:rep(n / 8):upper()", "table.concat(pieces())"])
def test_the_bound_holds_while_scripts_build_values_that_displace_small_keys(start, value):
    limit = 32 * MB
    s = start(["--maxmemory", limit, "--maxmemory-policy", "allkeys-lru"])
    empty = resident(s)
    script = """local n = ARGV[1]
        local function pieces() local t = {} for i = 1, n / 1000 do t[i] = ARGV[2]:rep(125) end return t end
        return redis.call('SET', ARGV[2], %s)""" % value
    with s.raw() as c:
        c.cmd("DEBUG", "POPULATE", limit // 150, "key", 100)
        for i in range(30):
            assert c.cmd("EVAL", script, 0, int(0.035 * limit), "big%05d" % i) == b"OK"
    assert peak_resident(s) - empty <= 1.25 * limit


@pytest.mark.parametrize("size", [20000, 700000, 3 * MB, 9 * MB])
def test_a_distant_bit_in_an_existing_string_leaves_the_gap_zero_and_untouched(start, size):
    s = start([])
    with s.raw() as c:
        c.cmd("SET", "reused", b"\xff" * (size + size // 8))
        c.cmd("DEL", "reused")
        c.cmd("SET", "bits", b"\xff" * size)
        for length in (100 * MB, 400 * MB):
            before = resident(s)
            assert c.cmd("SETBIT", "bits", 8 * length - 1, 1) == 0
            assert resident(s) - before < 40 * MB
        assert c.cmd("BITCOUNT", "bits") == 8 * size + 2


def test_the_bound_holds_while_maxmemory_keeps_changing(start):
    limit = 32 * MB
    s = start(cache_of(limit))
    empty = resident(s)
    with s.raw() as c:
        for size in 200, 400, 900, 4000:
            batch = limit // 64 // size
            for i in range(64):
                c.send(encode(["CONFIG", "SET", "maxmemory", limit - i]) +
                       encode(["EVAL", WRITE_BATCH, 0, batch, "%d:%d:" % (size, i), "v" * size]))
                assert [c.read(), c.read()] == [b"OK", None]
                assert resident(s) - empty <= 1.25 * limit


@pytest.fixture(scope="module")
def preempted(tmp_path_factory):
    """The environment of a server in which every time slice ends at once."""
    return preload("preempted", tmp_path_factory.mktemp("preempted"))


def zeros(key, size):
    """A short request that stores a large value, so that a pipeline of them leaves no time for background work. It
    writes to each page, because the others would not become resident."""
    return ["BITFIELD", key, *(word for at in range(size - 1, 0, -4096) for word in ("SET", "u8", 8 * at, 1))]


def run_all(c, *requests):
    c.send(b"".join(encode(request) for request in requests))
    return [c.read() for _ in requests]


@pytest.mark.parametrize(("small", "large"), [(100, 2000000), (400, 100000)])
def test_the_bound_holds_without_cpu_time_while_large_values_displace_small_keys(start, preempted, small, large):
    limit = 48 * MB
    s = start(["--maxmemory", limit, "--maxmemory-policy", "allkeys-lru"], env=preempted)
    empty = resident(s)
    with s.raw() as c:
        c.cmd("DEBUG", "POPULATE", limit // (small + 40), "key", small)
        replies = run_all(c, *(zeros(i, large) for i in range(limit // large)))
        assert {old for reply in replies for old in reply} == {0}
    assert peak_resident(s) - empty <= 1.25 * limit


def counters(info):
    return dict(line.split(":", 1) for line in info.decode().split() if ":" in line)


def test_lowering_maxmemory_causes_no_work_without_a_time_limit(start, preempted):
    """The new limit is exceeded by data, holes and empty slabs. One write then adds 1% of it."""
    keys, limit, size = 300000, 12 * MB, 160000
    s = start(["--maxmemory-policy", "allkeys-lru"], env=preempted)
    with s.raw() as c:
        c.cmd("DEBUG", "POPULATE", 10000, "old", 100)
        run_all(c, ["CONFIG", "SET", "maxmemory", MB], ["PING"], ["CONFIG", "SET", "maxmemory", 0])  # abandons an eviction
        c.cmd("DEBUG", "POPULATE", keys, "key", 100)
        delete = "for i = 0, %d do if i %% 2 == 0 or i %% 4000 < 1000 then redis.call('DEL', 'key:' .. i) end end" % keys
        replies = run_all(c, ["EVAL", delete, 0], ["INFO"], ["CONFIG", "SET", "maxmemory", limit], ["PING"],
                          zeros("new", size), ["PING"], ["INFO"])
    before, after = counters(replies[1]), counters(replies[-1])
    change = {name: int(after[name]) - int(before[name]) for name in (
        "evicted_keys", "active_defrag_key_hits", "active_defrag_key_misses", "allocator_resident")}
    assert int(after["used_memory"]) > 1.1 * limit
    assert change["evicted_keys"] < 2 * size / 100
    assert change["active_defrag_key_hits"] + change["active_defrag_key_misses"] < 2000
    assert change["allocator_resident"] > -3 * MB  # The heap releases about half of that.


def test_buffers_of_a_replica_leave_less_room_for_holes(start):
    master, replica = start(["--maxmemory-policy", "allkeys-random", *FAST]), start()
    with master.raw() as c, replica.raw() as r:
        r.cmd("REPLICAOF", "127.0.0.1", master.port)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", what="the replica is in sync")
        replica.send_signal(signal.SIGSTOP)
        try:
            while int(master.info("memory")["mem_not_counted_for_evict"]) < 5 * MB:
                c.cmd("SET", "filler", "x" * 100000)
            c.cmd("DEBUG", "POPULATE", 100000, "key", 400)
            each(c, 6000, "redis.call('DEL', 'key:' .. i * 2)")  # Holes of 6% alone do not start a round.
            memory = master.info("memory")
            master.config_set("maxmemory", int(memory["used_memory"]) - int(memory["mem_not_counted_for_evict"]))
            wait_until(lambda: master.info("stats")["active_defrag_hits"] != "0", what="compaction starts")
        finally:
            replica.send_signal(signal.SIGCONT)


def test_maxmemory_bounds_the_process_while_the_append_only_file_is_replayed(start):
    limit = 20 * MB
    s = start([*cache_of(limit), "--appendonly", "yes", "--appendfsync", "no", "--auto-aof-rewrite-percentage", 0])
    empty = resident(s)
    drift(s, limit, (400, 900, 4000))
    with s.raw() as c:
        s.config_set("maxmemory", 0)  # Eviction must not change the data from here on.
        digest = c.cmd("DEBUG", "DIGEST")
    s.stop()
    s.args += ["--maxmemory-policy", "noeviction"]
    s.start()
    wait_until(lambda: s.info("persistence")["loading"] == "0", what="the end of the replay")
    assert peak_resident(s) - empty <= 1.25 * limit
    with s.raw() as c:
        assert c.cmd("DEBUG", "DIGEST") == digest


def test_a_replica_with_maxmemory_frees_its_old_data_before_it_loads_the_new(start):
    limit = 24 * MB
    master, replica = start(FAST), start([*cache_of(limit), "--replica-lazy-flush", "yes"])
    empty = resident(replica)
    with master.raw() as c, replica.raw() as r:
        c.cmd("DEBUG", "POPULATE", 22000, "new", 900)
        r.cmd("DEBUG", "POPULATE", 350000, "old", 30)
        r.cmd("REPLICAOF", "127.0.0.1", master.port)
        wait_until(lambda: r.cmd("DBSIZE") == 22000, what="the full sync")
    assert peak_resident(replica) - empty <= 1.25 * limit


def burst(s):
    """Sends deep pipelines on many connections at once. Returns the resident memory before them."""
    request = encode(["EXISTS", "k" * 10000])
    with contextlib.ExitStack() as stack:
        sleeper, *clients = [stack.enter_context(s.raw()) for _ in range(21)]
        empty = resident(s)
        for _ in range(8):  # The ring doubles each time that it runs out of buffers.
            sleeper.send(encode(["DEBUG", "SLEEP", 0.05]))
            for c in clients:
                c.send(request * 100)
            assert sleeper.read() == b"OK" and {c.read() for c in clients for _ in range(100)} == {0}
    return empty


@pytest.mark.parametrize("compaction", ["yes", "no"])
@pytest.mark.parametrize("when", ["at startup", "at run time"])
def test_receive_buffers_take_a_small_share_of_maxmemory(start, compaction, when):
    s = start([*cache_of(32 * MB if when == "at startup" else 0), "--auto-compaction", compaction])
    if when == "at run time":
        s.config_set("maxmemory", 32 * MB)
    empty = burst(s)
    assert resident(s) - empty < 4 * MB


def test_receive_buffers_are_released_after_a_burst(start):
    s = start()
    empty = burst(s)
    with s.raw() as c:
        def has_shrunk():
            assert {c.cmd("PING") for _ in range(200)} == {b"PONG"}
            return resident(s) - empty < 4 * MB
        wait_until(has_shrunk, timeout=30, what="the buffers are released")


@pytest.mark.parametrize("cluster", ["no", "yes"])
def test_a_few_keys_in_each_size_class_do_not_break_a_small_limit(start, cluster):
    """Random eviction leaves some keys of every earlier size, and each size class keeps a slab for them."""
    limit = 20 * MB
    s = start([*cache_of(limit), "--cluster-enabled", cluster])
    with s.raw() as c:
        if cluster == "yes":
            c.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            wait_until(lambda: c.cmd("SET", "k", "v") == b"OK", what="the cluster is up")
        empty, size = resident(s), 100
        while size < 16000:
            batch = limit // 128 // size
            for i in range(8):
                assert c.cmd("EVAL", WRITE_BATCH, 1, "{t}", batch, "{t}%d:%d:" % (size, i), "v" * size) is None
            size += size // 25
        assert peak_resident(s) - empty < 1.25 * limit
