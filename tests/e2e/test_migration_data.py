"""Atomic slot migration copies every type exactly, also while clients change the values that are being copied."""

import itertools
import os
import random
import re
import signal

import pytest

from harness import Error, Server, encode, wait_until
from migration_harness import (ENDED, SLOT, count, data, ended, fill_slot, fill_stream, jobs, make_cluster, move, run_all,
                               start, stream_state)
from replication_harness import caught_up, contents

pytestmark = pytest.mark.ouro_only


@pytest.fixture(scope="module")
def nodes():
    with make_cluster([None] * 4, 2, ["--cluster-databases", "3"]) as cluster:
        yield cluster.nodes


@pytest.fixture
def pair(nodes):
    """The empty master that owns SLOT, and the other one."""
    for node in nodes[:2]:
        assert node.cmd("FLUSHALL") == b"OK"
    return nodes[:2] if nodes[0].cmd("EXISTS", "{b}") == 0 else nodes[1::-1]


def test_large_collections_arrive_intact_in_presized_tables(pair):
    source, target = pair
    fill = ("for i = 1, 40000 do redis.call('HSET', KEYS[1], 'f' .. i, i) redis.call('SADD', KEYS[2], 'm' .. i) "
            "redis.call('ZADD', KEYS[3], i % 30000, 'm' .. i) end redis.call('HEXPIRE', KEYS[1], 100000, 'FIELDS', 1, 'f1')")
    keys = "{b}hash", "{b}set", "{b}zset"
    assert source.cmd("EVAL", fill, 3, *keys) is None
    digests, memory = source.cmd("DEBUG", "DIGEST-VALUE", *keys), [source.cmd("MEMORY", "USAGE", key) for key in keys]
    move(source, target)
    assert target.cmd("DEBUG", "DIGEST-VALUE", *keys) == digests
    for key, before in zip(keys, memory):
        assert target.cmd("MEMORY", "USAGE", key) < 1.1 * before, key


def test_all_types_and_databases_reach_the_target_and_its_replica(nodes, pair):
    source, target = pair
    fill_slot(source)
    fill_slot(source, n=30, db=2)
    run_all(source, [["HPEXPIREAT", f"{{b}}h{n}", 4_000_000_000_123, "FIELDS", 1, "0.25"] for n in (3, 3000)])
    before = data(source, (0, 2))
    move(source, target)
    assert source.cmd("GET", "{b}s1") == f"MOVED {SLOT} {target.address}"
    assert (source.cmd("DBSIZE"), count(source)) == (0, 0)
    caught_up(target, nodes[nodes.index(target) + 2])
    assert data(target, (0, 2)) == data(nodes[nodes.index(target) + 2], (0, 2)) == before
    for n in 3, 3000:
        assert target.cmd("HPEXPIRETIME", f"{{b}}h{n}", "FIELDS", 2, "0.25", "0.5") == [4_000_000_000_123, -1]
    wait_until(lambda: nodes[nodes.index(source) + 2].cmd("DBSIZE") == 0, what="the source's replica deletes the keys")
    job = jobs(source, "PROGRESS")[0]
    assert job["keys_done"] == job["keys_total"] == len(before) and job["bytes_done"] == job["bytes_total"] > 0


def test_a_large_stream_keeps_idle_times_and_the_pending_entries_of_deleted_messages(nodes, pair):
    source, target = pair
    fill_stream(source)
    before, pending = stream_state(source), data(source)
    move(source, target)
    replica = nodes[nodes.index(target) + 2]
    caught_up(target, replica)
    assert stream_state(target) == before and data(replica) == pending


def test_pending_entries_that_do_not_fit_in_the_first_piece_follow(pair):
    source, target = pair
    fill_stream(source, 10300)
    before = [source.cmd("XPENDING", "{b}stream", group) for group in "gh"]
    move(source, target)
    assert [target.cmd("XPENDING", "{b}stream", group) for group in "gh"] == before


K, N, KEYS = "{b}big", 20000, 600
HIDING = "for i = 1, 3 do redis.set_repl(redis['REPL_' .. ARGV[i]]) redis.call('append', KEYS[i], i) end"
IDS = itertools.count(N + 1)


def member(r):
    return f"m{r.randrange(N + 500)}"


def small(r):
    return f"{{b}}k{r.randrange(N)}"


def key(r, kind):
    return f"{{b}}{kind}{r.randrange(KEYS)}"


def stream_id(r):
    return f"{r.randrange(1, N + 500)}-1"


MEMBERS = [f"m{i}" for i in range(N)]
SCORED = [x for i in range(N) for x in (i, f"m{i}")]
TTL = [lambda r: ["PEXPIREAT", K, 4_000_000_000_000 + r.randrange(1000)], lambda r: ["PERSIST", K]]
# name: the commands that create the data, the writes during the copy, and whether those force a fork
CASES = {
    "hash": ([["HSET", K, *reversed(SCORED)]], [
        lambda r: ["HSET", K, member(r), r.randrange(99)], lambda r: ["HDEL", K, member(r), member(r)],
        lambda r: ["HINCRBY", K, member(r), 7], lambda r: ["HSETNX", K, member(r), 1],
        lambda r: ["HINCRBYFLOAT", K, member(r), 2], *TTL], False),
    "set": ([["SADD", K, *MEMBERS]], [lambda r: ["SADD", K, member(r)], lambda r: ["SREM", K, member(r)], *TTL], False),
    "zset": ([["ZADD", K, *SCORED]], [
        lambda r: ["ZADD", K, r.choice(["NX", "XX", "GT", "LT"]), r.randrange(N), member(r), 5, member(r)],
        lambda r: ["ZINCRBY", K, 0.1, member(r)], lambda r: ["ZREM", K, member(r)], *TTL], False),
    "list": ([["RPUSH", K, *MEMBERS]], [
        lambda r: [r.choice(["LPUSH", "RPUSH", "LPUSHX"]), K, member(r), member(r)],
        lambda r: [r.choice(["LPOP", "RPOP"]), K, *r.choice([[], [3]])],
        lambda r: ["LTRIM", K, r.randrange(3), -1 - r.randrange(3)],
        lambda r: ["LMOVE", K, r.choice([K, "{b}done"]), r.choice(["LEFT", "RIGHT"]), "RIGHT"], *TTL], False),
    "string": ([["SET", K, random.Random(1).randbytes(N * 30)]], [
        lambda r: ["SETRANGE", K, r.randrange(N * 31), member(r)], lambda r: ["APPEND", K, member(r)],
        lambda r: ["SETBIT", K, r.randrange(N * 240), r.randrange(2)], *TTL], False),
    "stream": ([*(["XADD", K, f"{i + 1}-1", "f", i * 1234567891011] for i in range(N)), ["XGROUP", "CREATE", K, "g", 900],
                ["XREADGROUP", "GROUP", "g", "c", "COUNT", N // 4, "STREAMS", K, ">"]], [
        lambda r: ["XADD", K, f"{next(IDS)}-1", "f", member(r)], lambda r: ["XDEL", K, f"{r.randrange(1, 900)}-1"],
        lambda r: ["XTRIM", K, "MINID", r.randrange(500)], lambda r: ["XACK", K, "g", stream_id(r)],
        lambda r: ["XREADGROUP", "GROUP", "g", f"c{r.randrange(9)}", "COUNT", 2, "STREAMS", K, ">"],
        lambda r: ["XCLAIM", K, "g", "d", 0, stream_id(r)], *TTL], False),
    "many keys": ([["MSET", *(x for i in range(0, N, 8) for x in (f"{{b}}k{i}", "1" * 200))]], [
        lambda r: ["APPEND", small(r), 1], lambda r: ["MSET", small(r), 1, small(r), 2], lambda r: ["DEL", small(r), small(r)],
        lambda r: ["RENAME", f"{{b}}k{r.randrange(N // 8) * 8}", small(r)], lambda r: ["COPY", small(r), small(r), "DB", 1],
        lambda r: ["MOVE", small(r), 1], lambda r: ["BITOP", "OR", small(r), small(r), small(r)],
        lambda r: ["EVAL", "redis.call('append', KEYS[1], 2) redis.call('append', KEYS[2], 3)", 2, small(r), small(r)]],
        False),
    "keys of all types": ([command for i in range(KEYS) for command in (
        ["SADD", f"{{b}}t{i}", *range(i, i + 40)], ["RPUSH", f"{{b}}l{i}", *range(i, i + 40)],
        ["ZADD", f"{{b}}z{i}", *SCORED[2 * i:2 * i + 80]], ["HSET", f"{{b}}h{i}", *SCORED[:80]])], [
        lambda r: ["SMOVE", key(r, "t"), key(r, "t"), r.randrange(KEYS)],
        lambda r: [r.choice(["SUNIONSTORE", "SDIFFSTORE", "SINTERSTORE"]), key(r, "t"), key(r, "t"), key(r, "t")],
        lambda r: ["SORT", key(r, "t"), "LIMIT", 0, 9, "STORE", key(r, "l")],
        lambda r: ["LMOVE", key(r, "l"), key(r, "l"), "LEFT", "LEFT"],
        lambda r: ["LMPOP", 2, key(r, "l"), key(r, "l"), "RIGHT", "COUNT", 25],
        lambda r: ["ZUNIONSTORE", key(r, "z"), 2, key(r, "z"), key(r, "t")],
        lambda r: ["ZRANGESTORE", key(r, "z"), key(r, "z"), 0, 9], lambda r: ["HSET", key(r, "h"), 1, r.randrange(99)],
        lambda r: ["RENAMENX", key(r, "h"), key(r, "h")], lambda r: ["PEXPIRE", key(r, r.choice("tlzh")), -1],
        lambda r: ["COPY", key(r, "z"), key(r, "z"), "REPLACE"],
        lambda r: ["HPEXPIREAT", key(r, "h"), 1, "FIELDS", 1, r.randrange(40)]], False),
    "writes hidden from replicas": ([["MSET", *(x for i in range(0, N, 8) for x in (f"{{b}}k{i}", "1" * 200))]], [
        lambda r: ["EVAL", HIDING, 3, small(r), small(r), small(r), *r.choices(["NONE", "AOF", "REPLICA", "ALL"], k=3)]],
        False),
    "conflicts": ([["ZADD", K, *SCORED], ["ZADD", K, *(x for i in range(N) for x in (i, f"{i:040}"))]],
                  [lambda r: ["ZPOPMIN", K], lambda r: ["ZADD", K, r.randrange(N), member(r)]], True),
}


@pytest.mark.parametrize("case", CASES)
def test_values_that_change_during_the_copy_arrive_exactly(pair, case):
    """A standalone server gets the same commands and must end up with the same data. Compaction moves the memory that
    the copy is walking through."""
    source, target = pair
    setup, writes, forks = CASES[case]
    rng, log_at = random.Random(case), len(source.log())
    reference = Server().start()
    try:
        for server in source, reference:
            run_all(server, setup)
        start(source, target, rate=20_000_000 if forks else 1_500_000)
        written = 0
        with source.raw() as c, reference.raw() as same:
            while jobs(source)[0]["state"] not in ENDED:
                assert c.cmd("DEBUG", "COMPACT", rng.choice([1, 40])) in (0, 1)
                batch = [rng.choice(writes)(rng) for _ in range(20)]
                c.send(b"".join(map(encode, batch)))
                for command in batch:
                    reply = c.read()
                    if not (isinstance(reply, Error) and reply.startswith("MOVED")):
                        assert same.cmd(*command) == reply
                        written += 1
        assert jobs(source)[0]["state"] == "success", jobs(source)[0]
        assert written and data(target, (0, 1)) == contents(reference, (0, 1))
        assert forks or "copies the rest" not in source.log()[log_at:]
        print("forked:", "copies the rest" in source.log()[log_at:])    # a stalled client lets the copy finish without
    finally:
        reference.finish()


def test_the_source_queues_a_forked_copy_and_avoids_needless_page_copies():
    """One switch pauses compaction, table maintenance and access tracking. The last is the easiest to observe."""
    with make_cluster([None] * 2, 2, ["--maxmemory-policy", "allkeys-lfu", "--lfu-log-factor", "0",
                                      "--lfu-decay-time", "0"]) as cluster:
        source, target = cluster.nodes if cluster.nodes[0].cmd("EXISTS", K) == 0 else cluster.nodes[::-1]
        run_all(source, [*CASES["conflicts"][0], ["SET", "{b}probe", 1]])

        def tracks_access():
            before = source.cmd("OBJECT", "FREQ", "{b}probe")
            assert source.cmd("GET", "{b}probe") == b"1"
            return source.cmd("OBJECT", "FREQ", "{b}probe") > before

        def provoke_fork():
            source.cmd("ZPOPMIN", K)
            return re.search(r"process (\d+) copies the rest", source.log())

        start(source, target, rate=1_500_000)
        child = int(wait_until(provoke_fork, 60, what="the source forks")[1])
        os.kill(child, signal.SIGSTOP)
        assert not tracks_access()
        assert source.cmd("BGSAVE", "SCHEDULE") == b"Background saving scheduled"
        assert source.cmd("BGREWRITEAOF") == b"Background append only file rewriting scheduled"
        assert source.cmd("CLUSTER", "CANCELSLOTMIGRATIONS") == b"OK"
        assert ended(source)["state"] == "cancelled"
        source.wait_log(r"(?s)Background saving terminated with success.*rewriting started.*rewrite finished successfully")
        wait_until(tracks_access, what="the children have exited")
