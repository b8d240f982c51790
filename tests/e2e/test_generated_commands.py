"""Random commands from the command table (command_generator.py), standalone and in cluster mode, in several databases.
No server may crash, and the replica, the append-only file and the RDB file must have the data of the master.

The test is not marked as slow, because its main purpose is to run on the sanitizer build.

OURO_RANDOM_RUNS: the number of seeds (default 2). OURO_RANDOM_SEED: the first seed.
"""

import collections
import os
import shutil
import time

import pytest

from cluster import Cluster
from command_generator import DATABASES, Generator, read_table
from harness import Error, encode, wait_no_snapshot, wait_until
from replication_harness import FAST, caught_up, of_master

pytestmark = pytest.mark.ouro_only

RUNS = int(os.environ.get("OURO_RANDOM_RUNS", "2"))
FIRST = int(os.environ.get("OURO_RANDOM_SEED", "1"))
ROUNDS = 24
BATCHES_PER_ROUND = 40
BATCH = 20

# The limit on strings keeps SETBIT and SETRANGE with extreme offsets cheap.
OPTIONS = ["--proto-max-bulk-len", "1mb", "--notify-keyspace-events", "KEA", "--repl-ping-replica-period", 3600, "--json-enabled", "yes"]
MASTER_OPTIONS = ["--appendonly", "yes", "--appendfsync", "no", "--auto-aof-rewrite-percentage", 0]
ENCODING_LIMITS = ["hash-max-listpack-entries", "set-max-listpack-entries", "set-max-intset-entries",
                   "zset-max-listpack-entries", "list-max-listpack-size", "stream-node-max-entries"]

# A script reads a whole database at one instant, so nothing expires between two of its reads.
READ_DATABASE = """
local readers = {string = {'GET'}, list = {'LRANGE', 0, -1}, set = {'SMEMBERS'}, hash = {'HGETALL'},
                 zset = {'ZRANGE', 0, -1, 'WITHSCORES'}, ['ReJSON-RL'] = {'JSON.GET'}}
local rows = {}
for _, key in ipairs(redis.call('KEYS', '*')) do
    local kind = redis.call('TYPE', key).ok
    local reader, field_times = readers[kind], {}
    local value = reader and redis.call(reader[1], key, unpack(reader, 2)) or
                  redis.call('XINFO', 'STREAM', key, 'FULL', 'COUNT', 0)
    for i = 1, kind == 'hash' and #value or 0, 2 do
        table.insert(field_times, tostring(redis.call('HPEXPIRETIME', key, 'FIELDS', 1, value[i])[1]))
    end
    table.insert(rows, {key, kind, tostring(redis.call('PEXPIRETIME', key)), value, field_times})
end
return rows
"""


def as_dict(words):
    return dict(zip(words[::2], words[1::2]))


def stream_parts(reply):
    """Leaves out what reads change without telling replicas, as in Redis: the times and counters of deliveries, and
    consumers without pending entries."""
    stream = as_dict(reply)
    for name in (b"length", b"last-generated-id", b"max-deleted-entry-id", b"entries-added", b"entries"):
        yield name, stream[name]
    for group in map(as_dict, stream[b"groups"]):
        yield (group[b"name"], b"last-delivered-id"), group[b"last-delivered-id"]
        yield (group[b"name"], b"pending"), [entry[:2] for entry in group[b"pending"]]


def read_data(server):
    """Returns {(database, key, part): (content, expiry times)}. Each hash field is a part."""
    data = {}
    with server.raw() as c:
        c.cmd("READONLY")
        for db in range(int(server.config("databases"))):
            if c.cmd("SELECT", db) != b"OK":
                break
            rows = c.cmd("EVAL_RO", READ_DATABASE, 0)
            assert isinstance(rows, list), rows
            for key, kind, key_time, value, field_times in rows:
                if kind == b"hash":
                    for (field, content), field_time in zip(as_dict(value).items(), field_times):
                        data[db, key, field] = content, (float(key_time), float(field_time))
                    continue
                if kind == b"zset":
                    value = [(member, float(score)) for member, score in as_dict(value).items()]
                parts = stream_parts(value) if kind == b"stream" else [(kind, sorted(value) if kind == b"set" else value)]
                data.update({(db, key, part): (content, (float(key_time),)) for part, content in parts})
    return data


def assert_same(expected, copy, what):
    """Ignores keys and fields that have expired by now, because they may have done so between the two reads."""
    found = read_data(copy)
    now = time.time() * 1000 + 1
    expected, found = ({name: item for name, item in data.items() if not any(0 <= t <= now for t in item[1])}
                       for data in (expected, found))
    different = [name for name in expected.keys() | found.keys() if expected.get(name) != found.get(name)]
    assert not different, "%s differs from the master:\n%s" % (what, "\n".join(
        "%.200r: %.300r instead of %.300r" % (name, found.get(name), expected.get(name)) for name in different[:5]))


def assert_files_have_the_data(start, master):
    """Loads copies of the append-only file and of a new RDB file into other servers."""
    wait_no_snapshot(master)
    expected = read_data(master)
    with master.raw() as c:
        assert c.cmd("SAVE") == b"OK"
    copies = os.path.join(master.dir, "copies")
    shutil.copytree(os.path.join(master.dir, "appendonlydir"), os.path.join(copies, "appendonlydir"))
    shutil.copy(os.path.join(master.dir, "dump.rdb"), copies)
    for what, appendonly in (("the RDB file", "no"), ("the append-only file", "yes")):
        reader = start([*OPTIONS, "--dir", copies, "--appendonly", appendonly])
        wait_until(lambda: reader.info("persistence")["loading"] == "0")
        assert_same(expected, reader, what)
        reader.may_die = True
        reader.stop()
    shutil.rmtree(copies)


class Load:
    """Sends generated commands directly, in transactions and from scripts, in RESP2 and RESP3."""

    def __init__(self, master, generator):
        self.master = master
        self.generator = generator
        self.random = generator.random
        self.clients = [master.raw(), master.raw()]
        self.clients[1].cmd("HELLO", 3)
        self.succeeded = collections.Counter()
        self.recent = collections.deque(maxlen=BATCHES_PER_ROUND * BATCH)

    def change_settings(self):
        """Without active expiry, expired keys and fields stay in memory until a command meets them."""
        for limit in ENCODING_LIMITS:
            self.master.config_set(limit, self.random.choice([1, 4, 128]))
        self.master.config_set("list-compress-depth", self.random.randrange(2))
        with self.master.raw() as c:
            assert c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", int(self.random.random() < 0.6)) == b"OK"
            if self.random.random() < 0.05:
                c.cmd("BGREWRITEAOF")

    def wrap(self, command, words):
        """Returns the requests that run the command. A transaction keeps a blocking command from waiting."""
        path = self.random.random()
        if path < 0.1:
            return [["EVAL", "return redis.pcall(unpack(ARGV))", 0, *words]]
        return [["MULTI"], words, ["EXEC"]] if path < 0.2 or command.blocks else [words]

    def batch(self):
        client = self.random.choice(self.clients)
        calls = [(command, self.wrap(command, words)) for command, words in self.generator.commands(BATCH)]
        self.recent.extend((self.clients.index(client), requests) for _, requests in calls)
        client.send(b"".join(encode(request) for _, requests in calls for request in requests))
        for command, requests in calls:
            reply = [client.read() for _ in requests][-1]
            if len(requests) > 1 and isinstance(reply, list) and reply:
                reply = reply[0]
            self.succeeded[command.name] += not isinstance(reply, Error)
            if command.name == "dump" and isinstance(reply, bytes) and len(reply) < 50000:
                self.generator.payloads.append(reply)

    def close(self):
        print("The last requests:", *("client %d: %.300r" % call for call in self.recent), sep="\n")
        for client in self.clients:
            client.close()


def run(start, master, replica, generator):
    load = Load(master, generator)
    try:
        for round_number in range(1, ROUNDS + 1):
            load.change_settings()
            for _ in range(BATCHES_PER_ROUND):
                load.batch()
            expected = read_data(master)
            caught_up(master, replica)
            assert_same(expected, replica, "the replica")
            if round_number % (ROUNDS // 2) == 0:
                assert_files_have_the_data(start, master)
    finally:
        load.close()
    assert master.info("stats")["sync_full"] == "1", "a second full sync would hide differences"
    # TRIMSLOTS needs a slot that the node does not serve.
    never = [command.name for command in generator.table if command.writes and not load.succeeded[command.name]]
    assert len(set(never) - {"trimslots"}) <= 5, "the generator needs better values for the arguments of %s" % never


@pytest.mark.parametrize("seed", range(FIRST, FIRST + RUNS))
def test_standalone(start, seed):
    master = start([*FAST, *OPTIONS, *MASTER_OPTIONS, "--databases", DATABASES])
    replica = start([*OPTIONS, *of_master(master.port), "--databases", DATABASES])
    caught_up(master, replica)
    run(start, master, replica, Generator(read_table(master), seed))


@pytest.mark.parametrize("seed", range(FIRST, FIRST + RUNS))
def test_cluster(start, seed):
    options = [*OPTIONS, "--cluster-databases", DATABASES, "--cluster-node-timeout", 60000]
    with Cluster(0) as cluster:
        master, replica = cluster.add(args=[*options, *MASTER_OPTIONS]), cluster.add(args=options)
        assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        assert replica.cmd("CLUSTER", "MEET", "127.0.0.1", master.port, master.bus_port) == b"OK"
        wait_until(lambda: replica.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK")
        cluster.wait_ok()
        caught_up(master, replica)
        run(start, master, replica, Generator(read_table(master), "cluster %d" % seed, hash_tags=("{a}", "{a}", "{b}")))
