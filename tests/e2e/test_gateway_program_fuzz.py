"""Malformed programs and steps. They need a whole node, so they are fuzzed here and not in tests/fuzz.

OURO_RANDOM_SEED and OURO_RANDOM_RUNS choose other and more inputs.
"""

import os
import random

import pytest

from cluster import key_slot
from gateway_harness import gateway_cluster
from harness import wait_until
from test_gateway_forwarding import MESSAGE, OPEN, frame, open_link
from test_gateway_programs import COMMANDS, A, B, C, parse, pipeline, run
from test_gateway_transactions import transactions

pytestmark = pytest.mark.ouro_only

RUNS = int(os.environ.get("OURO_RANDOM_RUNS", 1))
SLOTS = sorted(map(key_slot, (A, B, C)))
RECORD_LOCK, RECORD_BEGIN, RECORD_SHARD, LOCK, STEP, RELEASE = 1, 4, 6, 16, 17, 18
FIELDS = ["term", "id", "tag", "slot", "anchor", "count", "last"]
OP_CALL, OP_KINDS = 1, 14
SOURCE = b"redis.call('TIME') return redis.call('MGET', KEYS[1], 'undeclared')"
REQUESTS = parse(COMMANDS + "; SADD A 1; RPUSH B 1; SCAN 0; KEYS *; SELECT 1; PUBLISH a b; EXEC; SUBSCRIBE a; SORT_RO A"
                 + "; EVAL return 1 A; EVALSHA x 9 A; FCALL f 1 A" * 3)


def number(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + number(n >> 7)


def string(data):
    return number(len(data)) + data


def command(words):
    return number(len(words)) + b"".join(string(word.encode()) for word in words)


def message(kind, data=b"", slots=(), **fields):
    present = [name for name in FIELDS if name in fields]
    gaps = [slot - before - 1 for before, slot in zip([-1, *slots], slots)]
    return b"".join(map(number, [kind, sum(1 << FIELDS.index(name) for name in present), *map(fields.get, present),
                                 len(slots), *gaps, 0])) + string(data)


CONTEXT = string(OPEN[12:]) + bytes(4)


def damaged(rng, data):
    while rng.random() < 0.25:
        at = rng.randrange(len(data) + 1)
        data = data[:at] + rng.choice([b"", b"\0", b"\1", rng.randbytes(1), number(2**64 - 1)]) + data[at + 1:]
    return data


def random_command(rng):
    words = list(rng.choice(REQUESTS))
    while rng.random() < 0.3:
        at = rng.randint(1, len(words))
        words[at:at + rng.randrange(2)] = rng.choice([[], [""], ["-1"], [rng.choice(rng.choice(REQUESTS))]])
    return command(words)


def random_operation(rng, dump):
    copy = bytes([rng.randrange(4), 0]) + string(B.encode()) + number(rng.choice([0, 1, 2**63 - 1])) + string(dump)
    data = rng.choice([b"", copy, b"\0" + string(b"\0\1") + copy, number(rng.getrandbits(54)) + b"\1"])
    return number(rng.randrange(OP_CALL, OP_KINDS)) + random_command(rng) + string(damaged(rng, data))


def random_program(rng):
    flags = rng.randrange(16)
    journal = rng.choice([b"", b"", bytes(3) + string(damaged(rng, b"*2\r\n$1\r\n1\r\n:1\r\n"))])
    text = (string(b"-OOM x\r\n") if flags & 8 else b"") + CONTEXT + b"\0" + string(journal)
    text += b"".join(random_command(rng) + string(rng.choice([b"", SOURCE])) for _ in range(3))
    return damaged(rng, bytes([1, flags]) + string(damaged(rng, text)))


@pytest.fixture
def rng():
    return random.Random(int(os.environ.get("OURO_RANDOM_SEED", 1)))


@pytest.fixture(scope="module")
def node():
    with gateway_cluster(shards=1, aof=True, args=["--notify-keyspace-events", "KEA"]) as cluster:
        yield cluster.nodes[0]


def wait_ended(node):
    wait_until(lambda: node.cmd("CLUSTER", "TRANSACTIONS") == [], 60, step=0.001)


def test_a_recovery_ends_a_malformed_program_and_its_locks(node, rng):
    valid = b"\1\0" + string(CONTEXT + bytes(2) + command(["SET", A, "recovered"]) + b"\0")
    shard = message(RECORD_SHARD, slots=SLOTS, anchor=SLOTS[0], last=1)
    with node.raw() as c:
        for n, program in enumerate([*(random_program(rng) for _ in range(60 * RUNS)), valid]):
            names = {"term": 2, "id": n + 1, "slot": SLOTS[0]}
            records = message(RECORD_LOCK, slots=SLOTS, anchor=SLOTS[0], **names) + message(RECORD_BEGIN, shard + program, **names)
            assert pipeline(c, [["DEBUG", "REPLICATE", "PING", b"ouro-tx:" + records], ["DEBUG", "LOADAOF"]]) == [b"OK"] * 2
            wait_ended(node)
        assert run(c, "GET A") == b"recovered"


def test_a_node_survives_malformed_steps(node, rng):
    with open_link(node) as link, node.raw() as c:
        dump = run(c, "SADD set 1 a; DUMP set")
        for n in range(10 * RUNS):
            steps = [damaged(rng, b"\0" + CONTEXT + random_operation(rng, dump) + random_operation(rng, dump)) for _ in range(100)]
            link.send(b"".join(frame(MESSAGE, bytes([rng.randrange(8), 1]) + step, flags=1) for step in steps))
            steps += [b"\0" + CONTEXT + number(OP_CALL) + command(["SET", key, str(n)]) + b"\0" for key in ("unlocked", A)]
            names = {"term": 4, "id": n + 1, "slot": 0, "anchor": SLOTS[0]}
            node.config_set("cluster-require-full-coverage", "no")
            c.cmd("CLUSTER", "DELSLOTS", 0)     # Without a home, nobody releases the lock.
            link.send(frame(MESSAGE, message(LOCK, bytes(3), SLOTS, **names)))
            wait_until(lambda: c.cmd("CLUSTER", "TRANSACTIONS"))
            link.send(b"".join(frame(MESSAGE, message(STEP, step, count=i, **names)) for i, step in enumerate(steps)))
            wait_until(lambda: transactions(node)[0]["steps"] == len(steps))
            link.send(frame(MESSAGE, message(RELEASE, **names)))
            wait_ended(node)
            assert [c.cmd("GET", A), c.cmd("GET", "unlocked")] == [b"%d" % n, None]
