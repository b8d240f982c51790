"""Compaction may move every allocation between any two commands, and no client can tell.

Two servers get the same seeded commands. On one of them, DEBUG COMPACT moves everything that it visits. A pointer that is
not updated shows up as a different reply, a crash, or a report from the sanitizer.
"""

import random

import pytest

from harness import Error, encode, wait_until
from random_commands import Commands

pytestmark = pytest.mark.ouro_only

# Small thresholds give many chunks, nodes and tables with little data.
SMALL = ["--list-max-listpack-size", 16, "--list-compress-depth", 2, "--stream-node-max-entries", 5,
         "--hash-max-listpack-entries", 8, "--set-max-listpack-entries", 8, "--zset-max-listpack-entries", 8]
FAR_FUTURE = 4000000000
# The result of these depends on the clock or on the hash seed.
LEFT_OUT = {b"SPOP", b"XADD", b"XAUTOCLAIM", b"DEBUG", b"CLIENT"}
UNORDERED = {b"HGETALL"}


class LargeValues:
    """Commands that build collections too large for one step, and change or replace them in the middle of a round."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.last_id = 0

    def value(self):
        r = self.random
        return r.choice([b"%d" % r.randrange(1000), b"v" * r.randrange(60), b"w" * r.choice([300, 600, 1500, 5000, 9000])])

    def members(self):
        return [b"m%d" % self.random.randrange(3000) + b"x" * self.random.choice([0, 0, 0, 600])
                for _ in range(self.random.randrange(1, 150))]

    def stream_entries(self, key):
        first, self.last_id = self.last_id + 1, self.last_id + 40
        return [["XADD", key, i, "f", self.value()[:100]] for i in range(first, self.last_id + 1)]

    def some(self):
        r = self.random
        n, other, members = r.randrange(2), r.randrange(2), self.members()
        h, s, z, l, x = (f"big{kind}{n}" for kind in "hszlx")
        group, key = f"g{r.randrange(12)}", r.choice([h, s, z, l, x])
        return r.choices(*zip(*[
            ([["HSET", h, *(word for m in members for word in (m, self.value()))]], 4),
            ([["HEXPIREAT", h, FAR_FUTURE + r.randrange(99), "FIELDS", len(members), *members]], 2),
            ([["HDEL", h, *members], ["HEXPIRETIME", h, "FIELDS", len(members), *members]], 2),
            ([["SADD", s, *members]], 4),
            ([["SREM", s, *members]], 2),
            ([["ZADD", z, *(word for m in members for word in (r.randrange(50), m))]], 6),
            ([["ZREM", z, *members], ["ZRANK", z, "m7"], ["ZREVRANGE", z, 0, 200]], 2),
            ([["ZREMRANGEBYRANK", z, 20, 200]], 0.5),
            ([["RPUSH", l, *(m[:8] for m in members), self.value()], ["LINDEX", l, 100]], 4),
            ([["LINDEX", l, 100], ["LSET", l, r.randrange(200), self.value()], ["LPOP", l, 30]], 2),
            (self.stream_entries(x), 3),
            ([["XGROUP", "CREATE", x, group, 0, "MKSTREAM"],
              ["XREADGROUP", "GROUP", group, f"c{r.randrange(40)}", "COUNT", r.choice([2, 150]), "STREAMS", x, ">"]], 4),
            ([["XACK", x, group, *(r.randrange(self.last_id + 1) for _ in range(100))], ["XPENDING", x, group]], 2),
            ([["XGROUP", "DELCONSUMER", x, group, f"c{r.randrange(40)}"], ["XTRIM", x, "MAXLEN", 400]], 1),
            ([["COPY", key, key[:-1] + str(other), "REPLACE"]], 0.5),
            ([["RENAME", key, r.choice([h, s, z])], ["DEL", h, s, z]], 0.1),
            ([["SET", m, self.value(), "EXAT", FAR_FUTURE] for m in members[:20]], 2),
            ([["EVAL", "return redis.call('LRANGE', KEYS[1], 90, 120)", 1, l]], 1),
        ]))[0]


def as_bytes(command):
    return [word if isinstance(word, bytes) else str(word).encode() for word in command]


def comparable(command, reply):
    return sorted(reply) if command[0] in UNORDERED and not isinstance(reply, Error) else reply


@pytest.mark.parametrize(("seed", "cluster", "options"), [(1, "no", []), (2, "no", SMALL), (3, "yes", SMALL)])
def test_moving_everything_changes_no_reply(start, seed, cluster, options):
    servers = [start(["--cluster-enabled", cluster, *options]) for _ in range(2)]
    small, large, r = Commands(seed), LargeValues(seed), random.Random(seed)
    with servers[0].raw() as moved, servers[1].raw() as still:
        if cluster == "yes":
            for c in moved, still:
                c.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            wait_until(lambda: moved.cmd("SET", "k", "v") == still.cmd("SET", "k", "v") == b"OK", what="the cluster is up")
        rounds = 0
        for _ in range(500):
            commands = [as_bytes(command) for command in small.some() + large.some()]
            commands = [command for command in commands if command[0] not in LEFT_OUT or command[1].startswith(b"big")]
            # The replies are still queued, and may refer to the values, when the compaction after them runs.
            moved.send(b"".join(map(encode, [*commands, ["DEBUG", "COMPACT", r.choice([1, 5, 40, 400])]])))
            still.send(b"".join(map(encode, commands)))
            for command in commands:
                assert comparable(command, moved.read()) == comparable(command, still.read()), command[:2]
            rounds += moved.read()
        assert rounds >= 10 and int(servers[0].info("stats")["active_defrag_hits"]) > 20000
        assert moved.cmd("DEBUG", "DIGEST") == still.cmd("DEBUG", "DIGEST")
        assert moved.cmd("FLUSHALL", "SYNC") == b"OK"


def test_a_value_that_is_being_sent_stays_intact(start):
    server = start()
    values = [bytes([65 + i]) * size for i, size in enumerate([2000, 20000, 300000, 9000000])]
    with server.raw() as c, server.raw(rcvbuf=4096) as slow:
        for i, value in enumerate(values):
            c.cmd("SET", i, value)
        slow.send(b"".join(encode(["GET", i]) for i in (3, 2, 1, 0)))
        wait_until(lambda: server.info("stats")["keyspace_hits"] != "0", what="the first GET has run")
        for i in range(3):
            assert c.cmd("DEBUG", "COMPACT", 1000) == 1
            c.cmd("SET", f"filler{i}", b"-" * len(values[i]))
        assert [slow.read() for _ in values] == values[::-1]


def test_keys_and_fields_still_expire_after_they_move(start):
    server = start()
    fields = [f"f{i}" for i in range(2000)]
    with server.raw() as c:
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        c.cmd("HSET", "h", *(word for f in fields for word in (f, "v")))
        c.cmd("HPEXPIRE", "h", 50, "FIELDS", len(fields), *fields)
        c.cmd("EVAL", "for i = 1, 2000 do redis.call('SET', i, 'v', 'PX', 50) end", 0)
        assert c.cmd("DEBUG", "COMPACT", 100000) == 1
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        wait_until(lambda: c.cmd("DBSIZE") == 0, what="everything expires")
