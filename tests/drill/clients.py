"""The application: data that is written once, and paced clients that record every request and its outcome.

Each write appends a unique value to one of the lists, so the final lists show which writes took effect, and in which order.
"""

import concurrent.futures
import dataclasses
import random
import threading
import time

from base import now, spawn
from deployment import BACKLOG, MAXMEMORY
from nodes import ADMIN
from resp import SLOTS, Connection, Error, key_slot, slot_tags

LISTS = ["list:" + slot_tags()[slot] for slot in range(128, SLOTS, 256)]
LARGEST_VALUE = 20 << 20
# A request that gets one of these errors has not run.
REFUSALS = {"MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "MASTERDOWN", "LOADING", "NOREPLICAS", "OOM", "MISCONF", "EXECABORT"}


def owner(ranges, key):
    slot = key_slot(key)
    return next((r for r in ranges if r.first <= slot <= r.last), None)


def choose_fixed_data(layout, ranges, dice):
    """Returns keys that no event may lose, with their values. They fill some shards to 75% of maxmemory.

    With seats, they fill only half, because one shard may also have to hold all that the clients write."""
    filled = MAXMEMORY * (3 if layout.voter == "no" else 2) // 4
    data = {"fixed:%d" % i: dice.randbytes(int(2 ** dice.uniform(0, 12))) for i in range(2000)}
    for r in dice.sample(ranges, 1 if len(ranges) < 10 else 2):
        large, *medium = dice.sample(range(r.first, r.last + 1), 1 + ((filled - BACKLOG - LARGEST_VALUE) >> 18))
        data["large:" + slot_tags()[large]] = dice.randbytes(LARGEST_VALUE)
        data.update(("medium:" + slot_tags()[slot], dice.randbytes(1024) * 256) for slot in medium)
    return data


def write_missing(deployment, data):
    """Writes the keys that do not exist yet, and waits until all copies have them, in their append-only files if any.

    Returns what went wrong, or None."""
    def fill(r):
        keys = [key for key in data if r.first <= key_slot(key) <= r.last]
        try:
            connection = Connection(r.master.address, ADMIN, 60)
            exists = connection.pipeline([("EXISTS", key) for key in keys])
            commands = [("SET", key, data[key]) for key, found in zip(keys, exists) if found != 1]
            commands.append(("SET", "probe:" + slot_tags()[r.first], 1))    # WAITAOF waits for the connection's last write.
            *replies, synced = connection.pipeline([*commands, wait])
        except OSError as error:
            return "%s: %s" % (r.master.name, error)
        if set(replies) != {b"OK"} or synced != expected:
            return "%s answers %s, and %s returns %s" % (r.master.name, list(set(replies))[:3], wait[0], synced)
        return None

    ranges, replicas = deployment.ranges(), deployment.layout.replicas
    wait, expected = ("WAITAOF", 1, replicas, 30000), [1, replicas]
    if deployment.layout.conditions.persistence != "aof":
        wait, expected = ("WAIT", replicas, 30000), replicas
    with concurrent.futures.ThreadPoolExecutor() as pool:
        return next(filter(None, list(pool.map(fill, ranges))), None) if ranges else "no slots are assigned"


@dataclasses.dataclass
class Request:
    keys: list
    value: bytes = None         # the value that was appended, or the last value that a read saw, without the padding
    begun: float = 0
    ended: float = 0
    outcome: str = "refused"    # ok, refused, or unknown if the request may have run
    error: str = ""
    node: object = None
    by_gateway: bool = False
    confirmed: bool = False     # by all replicas with WAIT, or else with WAITAOF
    undeclared_keys: bool = False

    def __str__(self):
        return "%s in %s%s on %s%s at %.2f s" % (self.value, " and ".join(self.keys), " (undeclared)" * self.undeclared_keys,
                                                 "the gateway of " * self.by_gateway, self.node.name, self.ended)


def unpadded(value):
    return value and value.partition(b" ")[0]


class Client:
    """Sends one request at a time, and never repeats one that may have run."""

    def __init__(self, load, number, by_gateway):
        self.load, self.deployment, self.number, self.by_gateway = load, load.deployment, number, by_gateway
        self.dice = random.Random("%s client %d" % (load.seed, number))
        self.connections, self.ranges, self.gateway, self.count = {}, [], None, 0

    def run(self):
        while not self.load.stopping.is_set():
            try:
                self.step()
            except OSError:
                self.ranges, self.gateway = [], None
            time.sleep(0.04)

    def step(self):
        if self.by_gateway:
            self.gateway = self.gateway or self.dice.choice(self.deployment.nodes)
        elif not self.ranges:
            self.ranges = self.deployment.parse_slots(self.send(self.dice.choice(self.deployment.nodes), [("CLUSTER", "SLOTS")])[0])
        key = self.dice.choice(LISTS)
        shard = owner(self.ranges, key)
        if not self.by_gateway and not (shard and shard.master):
            self.ranges = []
        elif self.dice.random() < 0.25:
            self.read(key, self.gateway or self.dice.choice([shard.master, *filter(None, shard.replicas)]))
        elif self.by_gateway and self.dice.random() < 0.5:
            self.write(self.dice.sample(LISTS, 2), self.gateway)
        else:
            self.write([key], self.gateway or shard.master)

    def connect(self, node):
        if node not in self.connections:
            # Some clients wait long enough to hear from a node that was frozen.
            connection = Connection(node.gateway if self.by_gateway else node.address, self.deployment.application,
                                    1 + 4 * (self.number % 3))
            if not self.by_gateway:
                connection.call("READONLY")
            self.connections[node] = connection
        return self.connections[node]

    def send(self, node, commands):
        connection = self.connect(node)
        try:
            return connection.pipeline(commands)
        except OSError:
            self.connections.pop(node).close()
            raise

    def perform(self, request, node, commands, main):
        """Sends the commands, follows one redirect, and records the outcome of the command at index `main`."""
        request.begun, request.by_gateway, prefix = now(), self.by_gateway, []
        for _ in range(2):
            request.node = node
            try:
                self.connect(node)
                request.outcome = "unknown"
                replies = self.send(node, prefix + commands)[len(prefix):]
            finally:
                request.ended = now()
            if not isinstance(reply := replies[main], Error):
                request.outcome, request.error = "ok", ""
                break
            request.outcome, request.error = "refused" if reply.code in REFUSALS else "unknown", reply
            self.ranges = self.ranges if reply.code == "ASK" else []
            if reply.code not in ("MOVED", "ASK") or not (node := self.deployment.find(*reply.split()[2].rsplit(":", 1))):
                break
            prefix = [("ASKING",)] if reply.code == "ASK" else []
        return replies

    def read(self, key, node):
        request = Request([key])
        reply = self.perform(request, node, [("LINDEX", key, -1)], 0)[0]
        request.value = unpadded(reply) if request.outcome == "ok" else None
        self.load.reads.append(request)

    def new_write(self, request):
        self.count += 1
        request.value = b"%d.%d" % (self.number, self.count)
        self.load.writes.append(request)
        return request

    def write(self, keys, node):
        request = self.new_write(Request(keys))
        padding = b" " * (50000 if self.dice.random() < 0.005 else self.dice.randrange(200))
        commands = [("RPUSH", key, request.value + padding) for key in keys]
        replicas = self.deployment.layout.replicas
        commands = [("MULTI",), *commands, ("EXEC",)] if len(keys) > 1 else commands
        if not replicas and self.dice.random() < 0.1:
            request.confirmed = self.perform(request, node, [*commands, ("WAITAOF", 1, 0, 200)], -2)[-1] == [1, 0]
        elif not self.by_gateway and self.dice.random() < 0.3:
            request.confirmed = self.perform(request, node, [*commands, ("WAIT", replicas, 200)], 0)[1] == replicas
        else:
            self.perform(request, node, commands, -1)


class Load:
    """Runs a client for each pair of a class and whether it uses the gateway."""

    def __init__(self, deployment, seed, kinds):
        self.deployment, self.seed = deployment, seed
        self.writes, self.reads, self.stopping = [], [], threading.Event()
        self.periods = {}   # see application.py
        self.pipelines = []     # see pipelines.py
        self.threads = [spawn(kind(self, number, by_gateway).run) for number, (kind, by_gateway) in enumerate(kinds)]

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
