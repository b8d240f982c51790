"""The bounds on resident memory for collections, after a child process, and during slot migration.

test_defrag.py covers strings and the pacing of compaction. Here, members are numbered, and the number determines the key
and the value. A second server that receives only the surviving members therefore shows what the data must be.
"""

import collections
import os
import signal

import pytest

import migration_harness as migration
from harness import Error, encode, wait_until
from replication_harness import FAST, linked
from test_defrag import MB, peak_resident, resident

pytestmark = [pytest.mark.ouro_only, pytest.mark.plain_build]
LIMIT = 16 * MB
BOUND = 1.25 * LIMIT
STEPS = 128  # One script writes this fraction of the limit, far below the 5% that are exempt from the bound.
CACHE = ["--maxmemory", LIMIT, "--maxmemory-policy", "volatile-random"]

# Lua code that adds or removes member number i with the value v in the key k. `overhead` is the approximate size of a
# member without its value.
Type = collections.namedtuple("Type", "add remove overhead")
XADD, XDEL = "r('XADD', k, i, 'f', v)", "r('XDEL', k, i)"
TYPES = {
    "sorted set": Type("r('ZADD', k, i * 7919 % 10007, v)", "r('ZREM', k, v)", 40),
    "set": Type("r('SADD', k, v)", "r('SREM', k, v)", 20),
    "list": Type("r('RPUSH', k, v)", "r('LREM', k, 1, v)", 10),
    "hash with field expiry": Type("r('HSET', k, i, v) r('HPEXPIREAT', k, 4e12 + i, 'FIELDS', 1, i)",
                                   "r('HPEXPIRE', k, 0, 'FIELDS', 1, i)", 40),
    "stream": Type(XADD, XDEL, 20),
    "stream with pending entries": Type(
        "if r('EXISTS', k) == 0 then r('XGROUP', 'CREATE', k, 'g', 0, 'MKSTREAM') end " + XADD +
        " r('XREADGROUP', 'GROUP', 'g', 'c' .. i % 3, 'STREAMS', k, '>')", "r('XACK', k, 'g', i) " + XDEL, 120),
}
SCRIPT = """#!lua flags=allow-oom
    local r, padding = redis.call, ('v'):rep(ARGV[3] - 8)
    local function one_in(n, i) return i * 2654435761 %% 2^32 < 2^32 / n end
    for i = tonumber(ARGV[1]), ARGV[1] + ARGV[2] - 1 do
        local n = %s
        if %s then
            local k, v = KEYS[1] .. n, padding .. (1e7 + i)
            %s
        end
    end"""


class Members:
    """Writes numbered members in batches. `key` and `survives` are Lua expressions: the number n of the key that member
    i belongs to, and whether that member is never removed."""

    def __init__(self, c, kind, key, survives, prefix="{b}"):
        self.c, self.type, self.key, self.survives, self.prefix = c, TYPES[kind], key, survives, prefix
        self.next = 1
        self.batches = []
        self.trimmed = 0  # This many batches have only their survivors left.

    def run(self, c, batch, code, condition="true"):
        assert c.cmd("EVAL", SCRIPT % (self.key, condition, code), 1, self.prefix, *batch) is None

    def add(self, size, then=""):
        batch = (self.next, LIMIT // STEPS // (size + self.type.overhead), size)
        self.run(self.c, batch, self.type.add + " " + then)
        self.batches.append(batch)
        self.next += batch[1]

    def trim(self):
        self.run(self.c, self.batches[self.trimmed], self.type.remove, f"not ({self.survives})")
        self.trimmed += 1

    def trim_to(self, level):
        while used_memory(self.c) > level:
            self.trim()

    def assert_survivors_are_intact(self, reference, c=None):
        """Returns the memory that the survivors need on a server that never had the other members."""
        with reference.raw() as r:
            assert r.cmd("FLUSHALL", "SYNC") == b"OK"
            empty = used_memory(r)
            for batch in self.batches:
                self.run(r, batch, self.type.add, self.survives)
            needed = used_memory(r) - empty
            keys = r.cmd("KEYS", "*")
            assert keys and contents(c or self.c, keys) == contents(r, keys)
        return needed


class Cache(Members):
    """Small keys that the server evicts. One key in twenty has no TTL, so it pins its memory as a hot key would."""

    def __init__(self, c, kind, prefix="{b}"):
        super().__init__(c, kind, "math.floor(i / 5)", "one_in(20, n)", prefix)

    def drift(self, *sizes, steps=STEPS):
        for size in sizes:
            for _ in range(steps):
                self.add(size, f"if not {self.survives} then r('EXPIRE', k, 1e6) end")


def used_memory(c):
    return int(c.cmd("INFO", "memory").split(b"used_memory:")[1].split()[0])


def contents(c, keys):
    """The digests of the values, and the pending entries, which a digest omits."""
    c.send(b"".join(encode(["XPENDING", key, "g"]) for key in keys))
    pending = [reply for reply in [c.read() for _ in keys] if isinstance(reply, list)]
    return c.cmd("DEBUG", "DIGEST-VALUE", *keys), pending


@pytest.mark.parametrize("kind", TYPES)
def test_the_bound_holds_while_members_of_small_keys_drift_under_eviction(start, kind):
    s = start(CACHE)
    empty = resident(s)
    with s.raw() as c:
        cache = Cache(c, kind)
        cache.drift(150, 400, 3000, 250)
        assert peak_resident(s) - empty <= BOUND
        cache.assert_survivors_are_intact(start())


@pytest.mark.parametrize("kind", TYPES)
def test_the_bound_holds_while_members_of_large_keys_drift_and_the_client_trims_them(start, kind):
    s = start(["--maxmemory", LIMIT])
    empty = resident(s)
    with s.raw() as c:
        # LREM would have to search past all survivors, so a list keeps them in a key of their own.
        key = "one_in(20, i) and 3 or i % 3" if kind == "list" else "i % 3"
        members = Members(c, kind, key, "one_in(20, i)")
        for size in 400, 900, 9000, 600:
            for _ in range(STEPS):
                members.add(size)
                members.trim_to(0.98 * LIMIT)
        assert peak_resident(s) - empty <= BOUND
        while members.trimmed < len(members.batches):
            members.trim()
        members.assert_survivors_are_intact(start())


def test_memory_returns_after_mass_deletion_inside_collections(start):
    """All types share one test, so that their servers wait for compaction at the same time."""
    reference, servers = start(), {}
    for kind in TYPES:
        s = start()
        empty = resident(s)
        with s.raw() as c:
            members = Members(c, kind, "math.floor(i / 200)", "one_in(3, i)")
            for _ in range(2 * STEPS):
                members.add(400)
            for _ in members.batches:
                members.trim()
            servers[kind] = s, empty + 1.5 * members.assert_survivors_are_intact(reference), c.cmd("DEBUG", "DIGEST")
    for kind, (s, bound, digest) in servers.items():
        wait_until(lambda: resident(s) <= bound, timeout=60, what=f"the memory of each {kind} is returned")
        with s.raw() as c:
            assert c.cmd("DEBUG", "DIGEST") == digest


def children(s):
    with open(f"/proc/{s.pid}/task/{s.pid}/children") as f:
        return [int(pid) for pid in f.read().split()]


@pytest.mark.parametrize("cause", ["BGSAVE", "BGREWRITEAOF", "full sync"])
def test_the_bound_returns_after_a_child_process_while_sizes_keep_drifting(start, cause):
    s = start([*CACHE, *FAST, "--repl-backlog-size", "256kb", "--snapshot-method", "fork", "--rdb-key-save-delay", 1000000])
    replica = start()
    empty = resident(s)
    with s.raw() as c, replica.raw() as r:
        cache = Cache(c, "sorted set")
        cache.drift(150)
        if cause == "full sync":
            assert r.cmd("REPLICAOF", "127.0.0.1", s.port) == b"OK"
        else:
            assert c.cmd(cause).startswith(b"Background")
        child, = wait_until(lambda: children(s), what="the fork")
        moved = s.info("stats")["active_defrag_hits"]
        cache.drift(400, 3000)
        assert s.info("stats")["active_defrag_hits"] == moved and resident(s) - empty > BOUND
        s.config_set("rdb-key-save-delay", 0)
        os.kill(child, signal.SIGKILL)
        if cause == "full sync":
            linked(replica, timeout=60)  # The replica tries again, and the second child is not delayed.
        wait_until(lambda: not children(s), what="the child has ended")

        def write(size):
            cache.drift(size, steps=1)
            if cause == "full sync":  # The buffer of a lagging replica would raise the bound.
                assert c.cmd("WAIT", 1, 0) == 1
            return resident(s) - empty
        assert any(write(900) <= BOUND for _ in range(3 * STEPS))  # It usually takes about ten writes.
        assert max(write(size) for size in (900, 250) for _ in range(STEPS)) <= BOUND
        cache.assert_survivors_are_intact(start())
        if cause == "full sync":
            wait_until(lambda: c.cmd("DEBUG", "DIGEST") == r.cmd("DEBUG", "DIGEST"), what="the replica has the same data")


def test_the_bound_holds_during_a_walk_while_sizes_drift(start):
    s = start([*CACHE, "--rdb-key-save-delay", 10 ** 9])
    empty = resident(s)
    with s.raw() as c:
        cache = Cache(c, "sorted set")
        cache.drift(150)
        assert c.cmd("BGSAVE").startswith(b"Background")
        for size in (400, 3000, 250):
            for _ in range(STEPS):
                cache.drift(size, steps=1)
                assert resident(s) - empty <= BOUND + 1.25 * MB      # The walk buffers at least 1 MB.
        assert s.info("persistence")["rdb_bgsave_in_progress"] == "1" and not children(s)
        s.config_set("rdb-key-save-delay", 0)
        s.wait_log("Background saving terminated with success", 30)


class Redirected(collections.namedtuple("Redirected", "source target")):
    """Sends commands to the source of a migration, and to the target once the slot has moved."""

    def cmd(self, *args):
        reply = self.source.cmd(*args)
        return self.target.cmd(*args) if isinstance(reply, Error) and reply.startswith("MOVED") else reply


@pytest.fixture
def pair():
    cluster = migration.make_cluster([None, None], 2, [*CACHE, "--cluster-node-timeout", 60000])
    yield cluster.nodes
    cluster.finish()


@pytest.mark.parametrize("kind", ["sorted set", "stream with pending entries"])
def test_the_bound_holds_on_both_nodes_of_a_slot_migration(start, pair, kind):
    source, target = pair
    empty = {node: resident(node) for node in pair}
    with source.raw() as s, target.raw() as t:
        moving, staying = Members(Redirected(s, t), kind, "math.floor(i / 200)", "true"), Cache(s, kind, "{bar}")
        for _ in range(STEPS * 5 // 16):  # The two slots share their slabs.
            moving.add(400)
            staying.drift(400, steps=1)
        # The target makes room for the import by trimming, which leaves gaps that the imported members cannot fill.
        own = Members(t, kind, "i % 3", "one_in(20, i)", "{a}")
        for _ in range(STEPS * 7 // 8):
            own.add(200)
        own.trim_to(0.25 * LIMIT)

        migration.start(source, target, rate=4 * MB)  # The copy lasts about as long as the following writes.
        for step in range(2 * STEPS):
            size = 900 if step < STEPS else 3000
            staying.drift(size, steps=1)
            if step % 16 == 0:
                moving.add(size)
            if step % 2 == 0:
                own.add(size)
                own.trim()
        assert migration.ended(source)["state"] == migration.ended(target)["state"] == "success"
        staying.drift(600)  # The source deletes the migrated keys meanwhile.
        Cache(t, kind, "{a}cache").drift(600)

        peaks = [peak_resident(node) - empty[node] for node in pair]
        assert max(peaks) <= BOUND, peaks
        reference = start()
        moving.assert_survivors_are_intact(reference, t)
        staying.assert_survivors_are_intact(reference)


@pytest.mark.parametrize("add", [["HSET", "{b}k", 1], ["ZADD", "{b}k", 1], ["SADD", "{b}k"]], ids=lambda add: add[0])
def test_the_source_of_a_migration_sends_large_members_one_at_a_time(pair, add):
    source, target = pair
    empty = resident(source)
    with source.raw() as s:
        for i in range(400):  # Large and small members share the buckets of the table.
            member = b"%d:" % i + b"v" * (LIMIT // 50 if i % 20 == 0 else 100 if i % 2 else 17000)
            assert s.cmd(*add[:2], *[i for _ in add[2:]], member) == 1
        for i in range(6):  # These are all in one bucket.
            assert s.cmd(add[0], "{b}few", *[i for _ in add[2:]], b"%d:" % i + b"v" * (LIMIT // 50)) == 1
        digests = s.cmd("DEBUG", "DIGEST-VALUE", "{b}k", "{b}few")
        Cache(s, "set", "{bar}").drift(400)
        migration.move(source, target)
    assert peak_resident(source) - empty <= BOUND
    assert target.cmd("DEBUG", "DIGEST-VALUE", "{b}k", "{b}few") == digests
