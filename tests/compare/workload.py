"""The application: a light stream of SET and DEL for each shard, and a ledger of what the server has acknowledged."""

import collections
import itertools
import threading
import time

from base import note, now, spawn
from resp import Error, key_slot

WRITES_PER_SECOND = 10      # for each writer
TIMEOUT_SECONDS = 5
# A request that gets one of these errors has not run.
REFUSALS = {"MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "MASTERDOWN", "LOADING", "NOREPLICAS", "OOM", "MISCONF", "READONLY",
            "BUSY", "UNREACHABLE"}
# The value is None after a DEL. A settled write had reached every disk and replica before the next fault.
Entry = collections.namedtuple("Entry", "value settled")


def tag_of(slot):
    return next("{%d}" % i for i in itertools.count() if key_slot(str(i)) == slot)


class Client:
    """Follows redirects and failovers as a client library does, but never repeats a request that may have run."""

    def __init__(self, locate, connect, timeout=TIMEOUT_SECONDS):
        self.locate = locate    # Takes the address that worked last, if any, and returns the one to use.
        self.address, self.connect, self.connections, self.timeout = None, connect, {}, timeout

    def send(self, address, commands):
        try:
            if address not in self.connections:
                self.connections[address] = self.connect(address, self.timeout)
        except OSError as error:
            return [Error("UNREACHABLE %s" % error)] * len(commands)
        try:
            return self.connections[address].pipeline(commands)
        except OSError as error:
            self.connections.pop(address).close()
            return [Error("UNKNOWN %s" % error)] * len(commands)

    def call(self, *command):
        address, prefix = self.locate(self.address), []
        self.address = address
        for _ in range(3):
            reply = self.send(address, [*prefix, command])[-1] if address else Error("UNREACHABLE There is no master.")
            if not isinstance(reply, Error):
                return reply
            if reply.code not in ("MOVED", "ASK"):
                break
            host, port = reply.split()[2].rsplit(":", 1)
            address, prefix = (host or address[0], int(port)), [("ASKING",)] if reply.code == "ASK" else []
            self.address = self.address if prefix else address
        self.address = None
        return reply

    def call_all(self, commands):
        """Runs commands that are safe to repeat and have their key first, with one pipeline for each slot. Returns the replies
        by key, and raises OSError at the first error."""
        by_slot, replies = collections.defaultdict(list), {}
        for command in commands:
            by_slot[key_slot(command[1]) if "{" in command[1] else None].append(command)
        for group in by_slot.values():
            if isinstance(reply := self.call(*group[0]), Error):
                raise BlockingIOError(reply)
            for command, reply in zip(group, self.send(self.address, group)):
                if isinstance(reply, Error) and isinstance(reply := self.call(*command), Error):
                    raise BlockingIOError(reply)
                replies[command[1]] = reply
        return replies


class Writer:
    """Writes new keys in one slot. One key in five is deleted again about two seconds later."""

    def __init__(self, load, tag):
        self.load, self.tag, self.client = load, tag, Client(load.locate, load.connect, load.writer_timeout)
        self.acknowledged, self.longest_gap = 0, 0
        self.last_sent = self.last_reply = now()    # of the last acknowledged write
        self.thread = spawn(self.run)

    def run(self):
        live, state = collections.deque(), None
        for number in itertools.count(1):
            if self.load.stopping.wait(1 / WRITES_PER_SECOND):
                break
            if number % 6 == 0 and len(live) > 3:
                key, value = live.popleft(), None
            else:
                key, value = "stream:%s:%d" % (self.tag, number), b"%d" % number
            sent, reply = now(), self.client.call(*(("SET", key, value) if value else ("DEL", key)))
            if not isinstance(reply, Error):
                self.load.ledger[key] = Entry(value, False)
                live.extend([key] if number % 6 == 1 else [])
                self.acknowledged += 1
                self.longest_gap, self.last_sent, self.last_reply = self.gap(), sent, now()
            else:
                if reply.code not in REFUSALS:
                    self.load.ledger.pop(key, None)
                time.sleep(0.1)
            if state != (state := reply.code if isinstance(reply, Error) else self.client.address):
                note("writer %s: %s" % (self.tag, reply if isinstance(reply, Error) else "acknowledged by %s:%d" % state))

    def gap(self):
        return max(self.longest_gap, now() - self.last_reply)


class Load:
    def __init__(self, locate, connect, writer_timeout):
        self.connect, self.writer_timeout = connect, writer_timeout
        self.locate, self.ledger, self.writers, self.stopping = locate, {}, [], threading.Event()

    def start(self, tags):
        self.writers = [Writer(self, tag) for tag in tags]

    def stop(self):
        """Returns the longest time for which a writer got no acknowledgment."""
        gap = max(writer.gap() for writer in self.writers)
        self.stopping.set()
        for writer in self.writers:
            writer.thread.join()
        return gap

    def burst(self, seconds, size=1):
        """Adds writes that leave the servers no idle moment, and that the ledger ignores."""
        def run(tag, client, end):
            while now() < end and not self.stopping.wait(0.005):
                if isinstance(client.call("SET", "burst:" + tag, b"x" * size), Error):
                    time.sleep(0.1)
        for writer in self.writers:
            spawn(run, writer.tag, Client(self.locate, self.connect), now() + seconds)

    def is_served_since(self, moment):
        return all(writer.last_sent > moment for writer in self.writers)

    def write(self, keys, value):
        """Sets the keys, or deletes them if the value is None, and enters them as settled."""
        Client(self.locate, self.connect).call_all([("SET", key, value) if value else ("DEL", key) for key in keys])
        self.enter(keys, value)

    def enter(self, keys, value):
        self.ledger.update(dict.fromkeys(keys, Entry(value, True)))

    def audit(self):
        """Counts the keys that differ from the ledger. Raises OSError if some cannot be read."""
        found = Client(self.locate, self.connect).call_all([("GET", key) for key in self.ledger])
        counts = dict.fromkeys(["lost", "lost_settled", "returned", "returned_settled"], 0)
        for key, entry in self.ledger.items():
            if found[key] != entry.value:
                counts[("lost" if entry.value else "returned") + "_settled" * entry.settled] += 1
        return counts
