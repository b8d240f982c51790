"""Random commands from the command table get the same replies, keyspace events and data through a gateway as on a
standalone server, also while slots move. The wall clocks of all servers are stopped, so TTLs and stream IDs are equal too.

OURO_RANDOM_RUNS: the number of seeds (default 1). OURO_RANDOM_SEED: the first seed.
"""

import collections
import contextlib
import os
import random
from unittest import mock

import pytest

import migration_harness
from cluster import key_slot
from command_generator import DATABASES, KEY_PREFIXES, Generator, read_table
from gateway_harness import gateway_cluster, key_on
from harness import Error, Server, encode, preload, wait_until
from test_generated_commands import read_data

pytestmark = pytest.mark.ouro_only

FIRST = int(os.environ.get("OURO_RANDOM_SEED", "1"))
SEEDS = range(FIRST, FIRST + int(os.environ.get("OURO_RANDOM_RUNS", "1")))
ROUNDS, PIPELINES_PER_ROUND, PIPELINE = 3, 24, 12
STOPPED_AT = 1700000000     # see stopped_clock.c
OPTIONS = ["--proto-max-bulk-len", "1mb", "--notify-keyspace-events", "KEA"]

GROUPS = {*KEY_PREFIXES, "generic"}
ALSO = {"select", "dbsize", "flushdb", "flushall", "ping", "echo", "time", "eval", "eval_ro", "publish"}
# SPOP changes the data at random. The others describe a process instead of the data.
LEFT_OUT = {"spop", "wait", "waitaof", "object|encoding", "object|refcount", "object|idletime"}
RANDOM_REPLY = {"srandmember", "hrandfield", "zrandmember", "randomkey", "scan", "sscan", "hscan", "zscan", "dump"}
UNORDERED_REPLY = {"keys", "smembers", "sunion", "sinter", "sdiff", "hkeys", "hvals", "hgetall"}
KEYS = [f"{prefix}{n}" for prefix in sorted(set(KEY_PREFIXES.values())) for n in range(3)]
MARKERS = [key_on(shard, "marker") for shard in range(3)]

# ARGV has each command's number of words, followed by the words.
RUN_COMMANDS = """
local replies, at = {}, 1
while at <= #ARGV do
    table.insert(replies, redis.pcall(unpack(ARGV, at + 1, at + ARGV[at])))
    at = at + ARGV[at] + 1
end
return replies
"""


class Requests(Generator):
    def __init__(self, server, seed, watches):
        self.watches = watches      # A migration aborts the transactions that watch its keys.
        table = [c for c in read_table(server) if (c.group in GROUPS or c.name in ALSO) and c.name not in LEFT_OUT]
        for command in table:   # BY NOSORT and equal weights leave a set in random order.
            command.arguments = [a for a in command.arguments if a["name"] not in ("by-pattern", "get-pattern")]
        super().__init__(table, seed)

    def key(self):
        key = super().key()
        return "stream%d" % self.random.randrange(3) if key == "stream0" else key

    def unix_time(self, name):
        return (STOPPED_AT + self.random.choice([-1000, -1, 1, 1000, 10 ** 7])) * (1000 if "milliseconds" in name else 1)

    def request(self, command):
        """Never stores a key that has already expired, because each server would remove it at a time of its own."""
        words = super().request(command)
        now = {"EXAT": STOPPED_AT, "PXAT": STOPPED_AT * 1000}
        expired = any(str(time).isdigit() and int(time) <= now.get(option, -1) for option, time in zip(words, words[1:]))
        return self.request(command) if expired else words

    def unit(self):
        """Returns the requests of a command, transaction or script, and the names that `comparable` needs for its reply."""
        form = self.random.choice(["command"] * 6 + ["multi", "watch", "declared", "undeclared"])
        commands, requests = zip(*self.commands(1 if form == "command" else self.random.randint(1, 4)))
        names = [command.name for command in commands]
        if form == "command" and not commands[0].blocks:
            return requests, names[0]
        if form.endswith("declared"):
            words = [word for request in requests for word in (len(request), *request)]
            keys = [word for word in words if word in KEYS and form == "declared"]
            # A node remembers which scripts use undeclared keys, so some of the scripts must be new to it.
            return [["EVAL", f"{RUN_COMMANDS}-- {form} {self.random.randrange(200)}", len(keys), *keys, *words]], names
        watch = [["WATCH", *self.random.sample(KEYS, 3)], ["DEL", self.random.choice(KEYS)]]
        return [*(watch if form == "watch" and self.watches else []), ["MULTI"], *requests, ["EXEC"]], names


def comparable(reply, names):
    """Reduces a reply to what two standalone servers have in common."""
    if isinstance(names, list):
        if not isinstance(reply, list) or len(reply) != len(names):
            return repr(reply)
        return list(map(comparable, reply, names))
    if names in RANDOM_REPLY and not isinstance(reply, Error):
        return type(reply)
    if names in UNORDERED_REPLY and isinstance(reply, (list, dict)):
        return type(reply), sorted(reply.items() if isinstance(reply, dict) else reply)
    return type(reply), repr(reply)


class Side(contextlib.ExitStack):
    """The clients of either the standalone server or the gateways."""

    def __init__(self, connectors):
        super().__init__()
        self.clients = [self.enter_context(connect(timeout=60)) for connect in connectors]
        self.clients[-1].cmd("HELLO", 3)
        assert self.clients[0].cmd("FLUSHALL") == b"OK"
        self.subscriber = self.enter_context(connectors[0]())
        self.subscriber.cmd("PSUBSCRIBE", "__keyspace@*")

    def run(self, client, units):
        c = self.clients[client]
        c.send(b"".join(encode(request) for requests, _ in units for request in requests))
        return [[c.read() for _ in requests] for requests, _ in units]

    def events(self):
        """Counts the events since the last call. Each node's events end with that of its marker key."""
        for key in MARKERS:
            assert self.clients[0].cmd("SET", key, 1) == b"OK"
        events, waiting = collections.Counter(), len(MARKERS)
        while waiting:
            _, _, channel, event = self.subscriber.read()
            events[channel, event] += 1
            waiting -= event == b"set" and b":marker" in channel
        return events


class Mover:
    """Keeps migrating the slots of the keys between random masters."""

    def __init__(self, cluster, seed):
        self.cluster, self.random, self.source, self.moves = cluster, random.Random(seed), None, 0

    def step(self):
        if self.source and migration_harness.jobs(self.source)[0]["state"] not in migration_harness.ENDED:
            return
        self.finish()
        slot = key_slot(self.random.choice(KEYS))
        self.source = self.cluster.owner(slot)
        migration_harness.start(self.source, self.random.choice([n for n in self.cluster.nodes if n is not self.source]), slot)

    def finish(self):
        if self.source:
            job = migration_harness.ended(self.source)
            assert job["state"] == "success" or "flush" in job["message"].lower(), job["message"]
            for node in self.cluster.nodes:
                migration_harness.ended(node)
            self.cluster.wait_ok()
            self.source, self.moves = None, self.moves + (job["state"] == "success")


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        with mock.patch.dict(os.environ, preload("stopped_clock", tmp_path_factory.mktemp("clock"))):
            standalone = Server([*OPTIONS, "--databases", DATABASES])
            stack.callback(standalone.finish)
            cluster = stack.enter_context(gateway_cluster(
                args=[*OPTIONS, "--cluster-databases", DATABASES, "--cluster-node-timeout", 60000]))
        yield standalone.start(), cluster


def compare_pipeline(generator, expected, actual):
    client, units = generator.random.randrange(3), [generator.unit() for _ in range(PIPELINE)]
    print(*("client %d: %.900r" % (client, requests) for requests, _ in units), sep="\n")
    for (requests, names), want, got in zip(units, expected.run(client, units), actual.run(client, units)):
        assert (got[:-1], comparable(got[-1], names)) == (want[:-1], comparable(want[-1], names)), (
            "%.1500r\ngateway:    %.900r\nstandalone: %.900r" % (requests, got, want))
        if names == "dump" and isinstance(got[0], bytes):
            generator.payloads.append(got[0])


@pytest.mark.parametrize("moving", [False, True], ids=["fixed-slots", "moving-slots"])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_gateway_behaves_like_a_standalone_server(servers, seed, moving):
    standalone, cluster = servers
    generator, mover = Requests(standalone, f"{seed} {moving}", watches=not moving), Mover(cluster, seed)
    with Side([standalone.raw] * 3) as expected, Side([node.gateway for node in cluster.nodes]) as actual:
        for _ in range(ROUNDS):
            for _ in range(PIPELINES_PER_ROUND // (2 if moving else 1)):
                if moving:
                    mover.step()
                compare_pipeline(generator, expected, actual)
            mover.finish()
            wait_until(lambda: all(node.info("gateway")["gateway_locked_slots"] == "0" for node in cluster.nodes))
            assert {name: item for node in cluster.nodes for name, item in read_data(node).items()} == read_data(standalone)
            assert actual.events() == expected.events()
    assert mover.moves > 0 or not moving
