"""The applications. They connect through HAProxy, never retry, and record each request that gets an error or no reply."""

import collections
import contextlib
import itertools
import random
import re
import socket
import time

from base import note, now, spawn
from nodes import ADMIN
from production import APPLICATION, MAXCLIENTS, MAXMEMORY, MB, PROXY
from record import Drop, Gap, Refusal, Write
from resp import Connection, Error, encode

REPLY_SECONDS = 60      # twice gateway-timeout
NOISE = random.Random(0).randbytes(2 * MB)      # Snapshots cannot compress it.
LARGEST_VALUE = len(NOISE)
# With one shard, these and the buffers of all clients add up to less than three quarters of maxmemory.
CACHE_BYTES, SLOW_REPLY_BYTES = 4 * MB, 1 * MB
CACHE_VALUE, BULK_VALUE, FILLER_VALUE = 16 << 10, 32 << 10, 128 << 10
BULK_WRITERS = 4
CHANNEL = "news"
SERIALS = itertools.count(1)


def reply_in(error):
    return next((arg for arg in error.args if isinstance(arg, Error)), None)


class Client:
    def __init__(self, run, name, login=APPLICATION):
        self.run, self.name, self.login = run, name, login
        self.connection, self.node, self.open_at = None, None, 0

    def open_connection(self):
        """Returns a connection and the IP address of its node. The argument of an OSError is the error reply, if there was one."""
        connection = Connection(PROXY, self.login, REPLY_SECONDS)
        if isinstance(info := connection.call("CLIENT", "INFO"), Error):
            raise ConnectionRefusedError(info)
        return connection, re.search(r"laddr=([\d.]+)", info.decode())[1]

    def connect(self):
        """Returns whether there is a connection."""
        if self.connection:
            return True
        begun = now()
        try:
            self.connection, ip = self.open_connection()
        except OSError as error:
            self.refuse(begun, reply_in(error) or Error("NOCONNECTION %s" % error))
            time.sleep(0.2)
            return False
        self.node, self.open_at = self.run.production.find(ip).name, now()
        return True

    def close(self):
        if self.connection:
            self.connection.close()
        self.connection = None

    def refuse(self, begun, error):
        self.run.record.refusals.append(Refusal(self.name, begun, now(), str(error)))

    def send(self, commands, half_close=False, pause=0):
        """Returns the replies that arrive, or None without a connection. `pause` is the time between the reads of two replies."""
        if not self.connect():
            return None
        begun, replies = now(), []
        last_open = self.open_at
        try:
            self.connection.socket.sendall(b"".join(map(encode, commands)))
            if half_close:
                self.connection.socket.shutdown(socket.SHUT_WR)
            for _ in commands:
                replies.append(self.connection.read())
                self.open_at = begun    # A reply can wait in the socket after the node has closed it, so it proves no later time.
                if pause and not self.run.calm.is_set():
                    time.sleep(pause)
        except OSError as error:
            if not (replies and isinstance(replies[-1], Error)):    # An error before the end tells the client why.
                text = "%d of %d requests got no reply (%s)" % (len(commands) - len(replies), len(commands), error)
                self.run.record.drops.append(Drop(self.name, self.node, last_open, now(), text))
                note("%s on %s: %s" % (self.name, self.node, text))
            self.close()
        for error in {reply for reply in replies if isinstance(reply, Error)}:
            self.refuse(begun, error)
        if half_close:
            self.close()
        return replies

    def insist(self, commands):
        """Repeats commands until all have succeeded, and returns their replies. The run's own deadline ends this."""
        while len(replies := self.send(commands) or []) < len(commands) or any(isinstance(reply, Error) for reply in replies):
            time.sleep(0.5)
        return replies

    def append(self, count, **options):
        """Appends unique values to the lists of all shards in turn."""
        keys = ledger_keys(self.run)
        pushes = [(keys[serial % len(keys)], b"%s-%d" % (self.name.encode(), serial)) for serial in itertools.islice(SERIALS, count)]
        replies = self.send([("RPUSH", *push) for push in pushes], **options)
        for push, reply in itertools.zip_longest(pushes, replies) if replies is not None else ():
            self.run.record.writes.append(Write(*push, now(), outcome_of(reply)))


def outcome_of(reply):
    if reply is None:
        return "unknown"
    if not isinstance(reply, Error):
        return "ok"
    return "unknown" if "may have run" in reply else "refused"


def ledger_keys(run):
    return ["ledger:%s:%d" % (tag, i) for i in range(2) for tag in run.production.tags]


def keys_of(run, prefix, count):
    """Returns this many keys, spread evenly over the shards."""
    return ["%s:%s:%d" % (prefix, tag, i) for i, tag in zip(range(count), itertools.cycle(run.production.tags))]


def ticks(event, interval):
    """Yields once per interval until the event ends. A client that was delayed does not make up for it."""
    end = now() + event.seconds
    for count in itertools.count():
        due = now() + interval
        yield count
        time.sleep(max(0, min(due, end) - now()))
        if now() >= end:
            return


def fill_cache(run):
    """Only keys with a TTL can be evicted, so an eviction never looks like a lost write."""
    with contextlib.closing(Client(run, "cache")) as client:
        client.insist([("SET", key, NOISE[:CACHE_VALUE], "EX", 3600) for key in keys_of(run, "cache", CACHE_BYTES // CACHE_VALUE)])
        client.insist([("SET", key, NOISE[:BULK_VALUE]) for key in keys_of(run, "page", 2)])


def write_steadily(run, name):
    client = Client(run, name)
    while not run.calm.wait(0.1):
        client.append(2)
    client.close()


# ---- Load ----

def bulk_writes(run, event):
    """Each writer uses one shard, so that a writer that waits for a slow link does not hold back the others."""
    def write(number):
        tag = run.production.tags[number * run.production.layout.shards // BULK_WRITERS]
        batch = [("SET", "bulk:%s:%d:%d" % (tag, number, i), NOISE[:BULK_VALUE]) for i in range(8)]
        with contextlib.closing(Client(run, "bulk")) as client:
            for _ in ticks(event, BULK_WRITERS * len(batch) * BULK_VALUE / (event.options["mb"] * MB)):
                client.send(batch)

    for thread in [spawn(write, number) for number in range(BULK_WRITERS)]:
        thread.join()


def subscribe(run, name, end, pause):
    """Each message begins with the number of its publisher's connection and its own. A subscriber may be disconnected."""
    client = Client(run, name)
    while now() < end:
        latest = {}
        if client.send([("SUBSCRIBE", CHANNEL)]):
            with contextlib.suppress(OSError):
                client.connection.socket.settimeout(5)
                while now() < end and isinstance(message := client.connection.read(), list):
                    source, number = map(int, message[2].split(b" ", 2)[:2])
                    if source in latest and number > latest[source][0] + 1:
                        run.record.gaps.append(Gap(latest[source][1], now(), number - latest[source][0] - 1))
                    latest[source] = number, now()
                    if pause:
                        time.sleep(pause)
        client.close()
        time.sleep(0.5)


def flood(run, event):
    size = event.options["kb"] << 10
    batch = (128 << 10) // size
    readers = [spawn(subscribe, run, "subscriber", now() + event.seconds, 0) for _ in range(event.options["subscribers"])]
    source, numbers = next(SERIALS), itertools.count()
    with contextlib.closing(Client(run, "publisher")) as client:
        for _ in ticks(event, batch * size / (event.options["mb"] * MB)):
            replies = client.send([("PUBLISH", CHANNEL, b"%d %d %s" % (source, next(numbers), NOISE[:size])) for _ in range(batch)]) or []
            if len(replies) < batch or not all(isinstance(reply, int) for reply in replies):
                source = next(SERIALS)
    for reader in readers:
        reader.join()


def large_values(run, event):
    keys = keys_of(run, "large", run.production.layout.shards)
    with contextlib.closing(Client(run, "large")) as client:
        for count in ticks(event, 2):
            key, value = keys[count % len(keys)], (b"%d " % count + NOISE)[:event.options["kb"] << 10]
            if client.send([("SET", key, value)]) == [b"OK"]:
                for reply in client.send([("GET", key)]) or []:
                    if reply != value and not isinstance(reply, Error):
                        run.record.wrong_values.append((now(), "%s lacks the value that was just acknowledged" % key))


def slow_commands(run, event):
    """Follows the master of the shard. Commands of a second or more are followed by a pause, because a series of them fails
    HAProxy's health checks as one long command does."""
    seconds, connections = event.options["each"], {}
    for _ in ticks(event, 0.01 if seconds < 1 else 2 * seconds + 1):
        master = run.observer.masters[event.shard]
        try:
            connections[master] = connections.get(master) or Connection(master.address, ADMIN, REPLY_SECONDS)
            connections[master].call("DEBUG", "SLEEP", seconds)
        except OSError:
            connections.pop(master, None)
            time.sleep(0.2)


SLOW_SCRIPT = """
if ARGV[2] == 'yes' then redis.call('INCR', KEYS[1]) end
for i = 1, tonumber(ARGV[1]) do end
return redis.call('EXISTS', KEYS[1])"""


def slow_scripts(run, event):
    """A script has no real clock, so each one's length follows from the time that the last one took. The pauses save CPU time."""
    key, iterations, end = "script:" + run.production.tags[event.shard], 10 ** 7, now() + event.seconds
    with contextlib.closing(Client(run, "script")) as client:
        while now() < end:
            begun = now()
            replies = client.send([("EVAL", SLOW_SCRIPT, 1, key, iterations, event.options["writes"])])
            seconds = now() - begun
            if replies in ([0], [1]):
                iterations = int(iterations * min(2, event.options["each"] / seconds))
            time.sleep(max(0.1, min(2 * seconds, end - now())))


def mass_expiration(run, event):
    """All keys expire in the same millisecond, halfway through the event."""
    end, deadline = now() + event.seconds, int((time.time() + event.seconds / 2) * 1000)
    keys = keys_of(run, "session", event.options["keys"])
    with contextlib.closing(Client(run, "sessions")) as client:
        while keys and now() < end:
            client.send([("SET", key, 1, "PXAT", deadline) for key in keys[-500:]])
            del keys[-500:]
    time.sleep(max(0, end - now()))


def connections(run, event):
    """Takes every free connection of a node, including those that become free later."""
    node, held = run.node_of(event), []
    with run.record.period("connections", node.name):
        for _ in ticks(event, 0.5):
            with contextlib.suppress(OSError):
                while len(held) < 3 * MAXCLIENTS:
                    held.append(Connection(node.gateway, APPLICATION, 5))
        run.counts["connections held"] += len(held)
        for connection in held:
            connection.close()


def full_memory(run, event):
    """SETRANGE fills the memory with little traffic."""
    keys = keys_of(run, "filler", MAXMEMORY * run.production.layout.shards // FILLER_VALUE)
    pending = collections.deque(keys)
    with run.record.period("full memory"), contextlib.closing(Client(run, "filler")) as client:
        for _ in ticks(event, 0.2):
            batch = [pending.popleft() for _ in range(min(len(keys) // 16, len(pending)))]
            client.send([command for key in batch for command in (("SETRANGE", key, FILLER_VALUE - 1, "x"), ("EXPIRE", key, 3600))])
        client.insist([("DEL", key) for key in keys])


# ---- Clients ----

def slow_readers(run, event):
    subscriber = spawn(subscribe, run, "slow-subscriber", now() + event.seconds, 0.05)
    requests = [("GET", key) for key in keys_of(run, "page", 2)] * (SLOW_REPLY_BYTES // BULK_VALUE // 2)
    with contextlib.closing(Client(run, "slow-reader")) as client:
        for _ in ticks(event, 0.1):
            client.send(requests, pause=event.options["pause"])
    subscriber.join()


def half_close(run, event):
    """Sends a pipeline, closes the sending side and reads the replies, as `nc -N` does."""
    for _ in ticks(event, 0.4):
        Client(run, "half-closer").append(event.options["requests"], half_close=True)
