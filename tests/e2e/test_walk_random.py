"""A walk must produce the same keys as a fork at the same moment, whatever happens while it runs: random commands from the
command table, expiration, eviction, compaction, flushes, SWAPDB and slot migration. tests/mutations/walk-* remove each hook.

OURO_RANDOM_RUNS: the number of seeds (default 1). OURO_RANDOM_SEED: the first seed.
"""

import os

import pytest

from command_generator import DATABASES, Generator, read_table
from harness import Error, encode, wait_until
from migration_harness import SLOT, count, make_cluster, move
from rdb_records import records
from walk_harness import FROZEN, begin, cmd, field, finish

pytestmark = pytest.mark.ouro_only

FIRST = int(os.environ.get("OURO_RANDOM_SEED", "1"))
SEEDS = range(FIRST, FIRST + int(os.environ.get("OURO_RANDOM_RUNS", "1")))
OPTIONS = ["--proto-max-bulk-len", "1mb", "--rdbcompression", "no", "--list-max-listpack-size", "4"]
# Only the first write to a key tests a hook, so the commands are spread over many copies of the generator's keys.
PREFIXES = ["{b}large:"] + ["{%s}%d:" % (tag, i) for tag in ("b", "bar") for i in range(8)]
RARE = "{b}rare:"
IN_SCRIPT = "return redis.pcall(unpack(ARGV))"      # It declares no keys, so it cannot wait for a large value.

FILL = """
local p, large = KEYS[1], KEYS[1]:find('large')
for k = 0, 2 do
    local n = large and k == 0 and 150 or 4
    local function member(i) return i < 3 and i or i .. string.rep('x', n > 4 and 2000 or k == 1 and 80 or 0) end
    redis.call('SET', p .. 'string' .. k, string.rep('1', n > 4 and 300000 or k == 0 and 2 or 2000))
    for i = 0, n do
        redis.call('RPUSH', p .. 'list' .. k, member(i))
        redis.call('SADD', p .. 'set' .. k, member(i))
        redis.call('ZADD', p .. 'zset' .. k, i, member(i))
        redis.call('HSET', p .. 'hash' .. k, i, member(i))
        if k == 0 then redis.call('XADD', p .. 'stream0', i + 1, 'f', member(i)) end
    end
    redis.call('GEOADD', p .. 'geo' .. k, 13, 38, '0', 2, 1, '1')
    redis.call('PFADD', p .. 'hll' .. k, p)
end
redis.call('XGROUP', 'CREATE', p .. 'stream0', 'g0', 0)
redis.call('XREADGROUP', 'GROUP', 'g0', 'c0', 'COUNT', 3, 'STREAMS', p .. 'stream0', '>')
redis.call('HEXPIRE', p .. 'hash1', 1000, 'FIELDS', 1, '1')
redis.call('EXPIRE', p .. 'set1', 1000)
if ARGV[1] == '1' then
    redis.call('HPEXPIRE', p .. 'hash0', 1, 'FIELDS', 1, '2')
    redis.call('PEXPIRE', p .. 'list0', 1)
end
"""
# Random commands seldom are the first to change a key in these ways.
RARE_WRITES = [["PFCOUNT", RARE + "hll0"], ["BITOP", "NOT", RARE + "string1", RARE + "string2"],
               ["XACK", RARE + "stream0", "g0", "1-0"]]


def pipeline(c, commands):
    c.send(b"".join(map(encode, commands)))
    return [c.read() for _ in commands]


def must_succeed(c, commands):
    assert not [reply for reply in pipeline(c, commands) if isinstance(reply, Error)]


def fill(server, c, compact_zsets):
    server.config_set("zset-max-listpack-entries", 128 * compact_zsets)
    must_succeed(c, [["FLUSHALL"], ["DEBUG", "SET-ACTIVE-EXPIRE", 0]])
    for db in range(DATABASES):
        must_succeed(c, [["SELECT", db], *(["EVAL", FILL, 1, prefix, db] for prefix in [*PREFIXES, RARE]),
                         ["PFDEBUG", "TODENSE", RARE + "hll0"], ["PFADD", RARE + "hll0", "more"]])


def random_batch(generator, compact_zsets):
    rng = generator.random
    generator.last_id = rng.choice([3, 200])
    batch = [["SELECT", rng.randrange(DATABASES)]]
    for command, words in generator.commands(20):
        # FLUSHALL cancels a save. SORT_RO changes the encoding of a compact sorted set, but not its content.
        if command.name in ("flushall", "flushdb") or (command.name == "sort_ro" and compact_zsets):
            continue
        if command.blocks or rng.random() < 0.1:
            batch += [["MULTI"], words, ["EXEC"]]
        else:
            batch.append(["EVAL", IN_SCRIPT, 0, *words] if rng.random() < 0.15 else words)
    return batch


def check_walk(server, seed, delay, event):
    """Runs random commands during a walk, and `event` in their midst."""
    generator = Generator(read_table(server), seed, PREFIXES)
    compact_zsets = generator.random.random() < 0.7
    with server.raw() as c:
        fill(server, c, compact_zsets)
        generator.payloads = pipeline(c, [["DUMP", RARE + name] for name in ("hash1", "stream0", "string0")])
        begin(server, "fork", 0)
        expected = records(finish(server))
        begin(server)
        must_succeed(c, [["DEBUG", "SET-ACTIVE-EXPIRE", 1], *RARE_WRITES])
        for i in range(40):
            server.config_set("rdb-key-save-delay", delay if i % 2 else FROZEN)
            pipeline(c, random_batch(generator, compact_zsets))
            if i % 5 == 0:
                must_succeed(c, [["DEBUG", "COMPACT", 1000000]])
            if i == 10:
                event(server, c)
        assert delay != FROZEN or field(server, "rdb_bgsave_in_progress") == "1"
    walked = records(finish(server))
    assert len(expected) > 1000
    assert not [key for key in expected.keys() | walked.keys() if expected.get(key) != walked.get(key)]

    cmd(server, "DEBUG", "SET-ACTIVE-EXPIRE", 0)        # The next walk relies on the marks that this one has left.
    begin(server, "walk", 0)
    finish(server)


def evict(server, c):
    server.config_set("maxmemory-policy", "allkeys-random", "maxmemory", 1)
    wait_until(lambda: int(server.info("stats")["evicted_keys"]) > 500, what="keys are evicted")
    server.config_set("maxmemory", 0)


def swap_and_flush(_server, c):
    must_succeed(c, [["SWAPDB", 0, 1], ["SELECT", 1], ["FLUSHDB", "SYNC"], ["SWAPDB", 2, 9], ["SELECT", 0], ["FLUSHDB", "ASYNC"]])


def delete_large(_server, c):
    names = [PREFIXES[0] + kind + "0" for kind in ("string", "list", "set", "zset", "hash", "stream")]
    must_succeed(c, [["SELECT", 0], ["DEL", *names], ["SELECT", 2], ["UNLINK", *names]])


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("event, delay", [(evict, FROZEN), (swap_and_flush, FROZEN), (swap_and_flush, 300), (delete_large, 300)])
def test_a_walk_saves_what_a_fork_saves(start, seed, event, delay):
    check_walk(start(OPTIONS), "%d %s %d" % (seed, event.__name__, delay), delay, event)


@pytest.mark.parametrize("seed", SEEDS)
def test_slots_leave_and_return_during_a_walk(seed):
    with make_cluster([None] * 2, 2, [*OPTIONS, "--cluster-databases", "3"]) as cluster:
        source, target = cluster.nodes if cluster.nodes[0].cmd("EXISTS", "b") == 0 else cluster.nodes[::-1]

        def migrate(_server, _c):
            move(source, target)
            wait_until(lambda: count(source) == 0, what="the source has deleted the slot")
            move(target, source)

        check_walk(source, seed, FROZEN, migrate)
        check_walk(source, -seed, 300, lambda _, c: must_succeed(
            c, [["CLUSTER", "FLUSHSLOT", SLOT], ["SELECT", 0], ["FLUSHDB"], ["SELECT", 1], ["FLUSHDB"]]))


def test_a_walk_that_follows_a_canceled_one_is_complete(start):
    server = start([*OPTIONS, "--snapshot-method", "walk"])
    with server.raw() as c:
        fill(server, c, True)
        begin(server, "fork", 0)
        expected = records(finish(server))
        for keys in (1, 200, 500):
            server.config_set("snapshot-method", "walk", "rdb-key-save-delay", 200)
            server.config_set("appendonly", "yes")
            wait_until(lambda: int(field(server, "current_save_keys_processed")) >= keys or
                       field(server, "aof_rewrite_in_progress") == "0")
            must_succeed(c, [["CONFIG", "SET", "appendonly", "no"], ["BGSAVE"]])
            assert records(finish(server)) == expected
