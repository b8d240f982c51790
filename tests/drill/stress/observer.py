"""Watches the nodes during a run: their roles, evictions, settings, passwords and memory, and the CPU time that they are denied."""

import collections
import contextlib
import hashlib
import math
import pathlib
import re
import time

from base import LOGS, note, now, spawn
from nodes import ADMIN
from production import FIRST_VALUES, ROTATED_USER
from record import Eviction, Login, Peak, Period, Promotion, Sighting
from resp import Connection, Error

SETTINGS = [subject for subject in FIRST_VALUES if subject != "user"]
QUESTIONS = [("INFO",), ("CLUSTER", "NODES"), ("CONFIG", "GET", *SETTINGS), ("ACL", "GETUSER", ROTATED_USER)]
MEMORY_FIELDS = ["used_memory", "used_memory_dataset", "mem_clients_normal", "mem_cluster_links", "mem_not_counted_for_evict"]
LOGGED_FIELDS = ["role", "master_repl_offset", "master_link_status", "connected_clients", "io_threaded_handovers", "aof_last_write_status",
                 *MEMORY_FIELDS]
# The shortest timeout of the deployment is HAProxy's: three checks of one second. A process is starved if it spends half of
# that time waiting for a CPU.
WINDOW_SECONDS, STARVED_SECONDS = 3, 1.5


def pairs(reply):
    return dict(zip(reply[::2], reply[1::2]))


def anonymous_bytes(pid):
    """Unlike the resident size, this omits the pages of the program's files."""
    found = re.search(r"RssAnon:\s*(\d+)", pathlib.Path("/proc/%d/status" % pid).read_text())
    return int(found[1]) << 10 if found else 0


def seconds_waited(pid):
    """Returns for how long the process's main thread has been ready to run without getting a CPU."""
    return int(pathlib.Path("/proc/%d/schedstat" % pid).read_text().split()[1]) / 1e9


class WaitMeter:
    """Adds up the waits of one process in a sliding window."""

    def __init__(self):
        self.total, self.waits = None, collections.deque()

    def is_starved(self, time, total):
        if self.total is not None:
            self.waits.append((time, total - self.total))
        self.total = total
        while self.waits and self.waits[0][0] < time - WINDOW_SECONDS:
            self.waits.popleft()
        return sum(wait for _, wait in self.waits) > STARVED_SECONDS


class Observer:
    def __init__(self, production, record):
        self.production, self.record = production, record
        self.masters = {node.shard: node for node in production.nodes if node.fields("INFO", "replication")["role"] == "master"}
        self.epochs = dict.fromkeys(self.masters, 0)    # by shard: the configuration epoch of its master
        self.sampled_at = dict.fromkeys(production.nodes, now())
        self.evicted = {}       # by process: the count and the time of the last sample
        self.latest = {}        # by node: its last sightings

    def start(self):
        spawn(self.watch_processes)
        spawn(self.copy_proxy_log)
        for node in self.production.nodes:
            spawn(self.watch_node, node)
            spawn(self.try_revoked_passwords, node)

    def copy_proxy_log(self):
        for line in self.production.proxy.stdout:
            note("HAProxy: " + line.partition(" : ")[2].partition(" active and")[0].strip())

    # ---- What the nodes say ----

    def watch_node(self, node):
        """The connection stays open, because a new one could be refused at maxclients."""
        while True:
            with contextlib.suppress(OSError), contextlib.closing(Connection(node.address, ADMIN, 30)) as connection:
                while True:
                    asked, replies = now(), connection.pipeline(QUESTIONS)
                    if not any(isinstance(reply, Error) for reply in replies):
                        self.take_sample(node, asked, *replies)
                    time.sleep(0.4)
            time.sleep(0.2)

    def take_sample(self, node, asked, info, cluster_nodes, settings, user):
        info = dict(re.findall(r"(\w+):(.*)\r", info.decode()))
        with open(LOGS / (node.name + ".samples"), "a") as log:
            log.write("%.1f %s\n" % (asked, " ".join("%s:%s" % (name, info[name]) for name in LOGGED_FIELDS if name in info)))
        self.note_role(node, asked, next(line.split() for line in cluster_nodes.decode().splitlines() if "myself" in line))
        self.note_evictions(node, asked, info)
        values = {name.decode(): value.decode() for name, value in pairs(settings).items()}
        values["user"] = user and self.password_of(pairs(user)[b"passwords"])
        self.latest[node] = [Sighting(node.name, info["process_id"], *pair, asked) for pair in values.items()]
        self.record.sightings += self.latest[node]

    def note_role(self, node, asked, line):
        """`line` is the node's own in CLUSTER NODES. A former master can start in its old role, but then has an older epoch."""
        since, self.sampled_at[node] = self.sampled_at[node], asked
        flags, epoch, slots = line[2].split(","), int(line[6]), line[8:]
        if "master" not in flags or not slots or epoch <= self.epochs[node.shard]:
            return
        old, self.masters[node.shard], self.epochs[node.shard] = self.masters[node.shard], node, epoch
        if old is not node:
            self.record.promotions.append(Promotion(old.name, node.name, since, now()))
            note("%s has replaced %s" % (node.name, old.name))

    def note_evictions(self, node, asked, info):
        count, since = self.evicted.get(info["process_id"], (0, asked))
        self.evicted[info["process_id"]] = int(info["evicted_keys"]), asked
        if keys := int(info["evicted_keys"]) - count:
            text = ", ".join("%s %d MB" % (name, int(info.get(name, 0)) >> 20) for name in MEMORY_FIELDS)
            self.record.evictions.append(Eviction(node.name, since, now(), keys, text))

    def password_of(self, hashes):
        known = [each.value for each in self.record.changes + self.record.edits if each.subject == "user" and each.value]
        by_hash = {hashlib.sha256(password.encode()).hexdigest().encode(): password for password in known}
        return " and ".join(by_hash.get(each, each.decode()) for each in hashes)

    def revoked_passwords(self):
        changes = [change for change in self.record.changes if change.subject == "user"]
        confirmed = max(change.begun for change in changes if change.ended < math.inf)
        return [change.value for change in changes if change.ended < confirmed]

    def try_revoked_passwords(self, node):
        """A node that is catching up may accept AUTH, but it must not serve data then."""
        while True:
            for password in self.revoked_passwords():
                with contextlib.suppress(OSError), contextlib.closing(Connection(node.gateway, None, 5)) as connection:
                    if connection.call("AUTH", ROTATED_USER, password) == b"OK" and connection.call("EXISTS", "secret") == 0:
                        self.record.logins.append(Login(node.name, password, now()))
            time.sleep(0.7)

    # ---- What the kernel says ----

    def watch_processes(self):
        meters = collections.defaultdict(WaitMeter)
        while True:
            slept = now()
            time.sleep(0.2)
            if now() - slept > STARVED_SECONDS:     # The whole machine may have been paused.
                self.note_starvation("the drill", slept)
            for name, process in [("HAProxy", self.production.proxy), *((node.name, node.process) for node in self.production.nodes)]:
                with contextlib.suppress(OSError):      # It has exited.
                    if meters[process].is_starved(now(), seconds_waited(process.pid)):
                        self.note_starvation(name, now() - WINDOW_SECONDS)
                    if name != "HAProxy":
                        self.record.note_memory(name, Peak(anonymous_bytes(process.pid), now()))

    def note_starvation(self, name, begun):
        if latest := next((period for period in self.record.starvation if period.node == name and period.ended >= begun), None):
            latest.ended = now()
        else:
            note("%s is starved of CPU time" % name)
            self.record.starvation.append(Period("starvation", name, begun, now()))
