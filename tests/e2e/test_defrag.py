"""auto-compaction and activedefrag: memory of sparse data is won back while the server runs. Debian's redis-server is built without it."""

import os
import signal

import pytest

from harness import encode, pass_time, wait_until

pytestmark = pytest.mark.ouro_only
LIMITS = ["--active-defrag-ignore-bytes", "1mb", "--active-defrag-cycle-min", 20, "--active-defrag-cycle-max", 50]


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


def resident(s):
    with open("/proc/%d/status" % s.pid) as status:
        return next(int(line.split()[1]) * 1024 for line in status if line.startswith("RssAnon:"))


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


@pytest.mark.parametrize("sizes", [(200, 400, 900, 4000), (20000, 2000, 200)])
def test_maxmemory_bounds_the_process_while_sizes_drift(start, sizes):
    limit = 32 * 1024 * 1024
    s = start(["--maxmemory", limit, "--maxmemory-policy", "allkeys-random"])
    empty, peak = resident(s), 0
    with s.raw() as c:
        for size in sizes:
            batch = 250000 // size
            for first in range(0, limit // size, batch):
                body = "for i = 1, ARGV[1] do redis.call('SET', ARGV[2] .. i, ARGV[3]) end"
                assert c.cmd("EVAL", body, 0, batch, "%d:%d:" % (size, first), "v" * size) is None
                peak = max(peak, resident(s) - empty)
    assert peak <= 1.25 * limit
