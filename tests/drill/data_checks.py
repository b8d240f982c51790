"""Compares the final data with what the clients were told."""

import bisect
import collections
import itertools

import application
import pipelines
from base import Failure
from clients import LISTS, REFUSALS, owner, unpadded
from nodes import ADMIN
from resp import Connection, Error

LAG_SECONDS = 5     # how old a write can be that has not reached a replica or the disk


def reads(drill):
    """Returns the command that reads each key."""
    strings, lists, documents = application.keys_of(drill.load)
    return [*(("LRANGE", key, 0, -1) for key in LISTS + lists), *(("GET", key) for key in [*strings, *drill.fixed_data]),
            *(("JSON.GET", key) for key in documents)]


def read_node(node, commands):
    connection = Connection(node.address, ADMIN, 60)
    connection.call("READONLY")
    replies = connection.pipeline(commands)
    if error := next((reply for reply in replies if isinstance(reply, Error)), None):
        raise BlockingIOError("%s answers %s" % (node.name, error))
    return {command[1]: reply for command, reply in zip(commands, replies)}


def read_cluster(deployment, commands):
    """Returns the values of all keys. Raises OSError while a node does not serve its keys or differs from its master."""
    ranges, own_reads, data = deployment.ranges(), collections.defaultdict(list), {}
    for command in commands:
        if not (found := owner(ranges, command[1])):
            raise BlockingIOError("%s has no owner" % command[1])
        own_reads[found.master].append(command)
    for master, replicas in {r.master: r.replicas for r in ranges}.items():
        own = read_node(master, own_reads[master])
        for replica in replicas:
            if different := [key for key, value in read_node(replica, own_reads[master]).items() if value != own[key]]:
                raise BlockingIOError("%s differs from its master %s in %s" % (replica.name, master.name, different[:3]))
        data.update(own)
    return data


class History:
    def __init__(self, drill, data):
        self.drill, self.data, self.strong = drill, data, drill.layout.is_strong
        self.writes, self.reads = drill.load.writes, drill.load.reads
        self.lists = {key: [unpadded(value) for value in data[key]] for key in LISTS}
        self.positions = {key: {value: at for at, value in enumerate(values)} for key, values in self.lists.items()}
        self.acknowledged = [write for write in self.writes if write.outcome == "ok"]
        self.lost = [write for write in self.acknowledged if self.copies(write) < len(write.keys)]
        if not self.acknowledged:
            raise Failure("data", "No write was acknowledged.")

    def copies(self, write):
        return sum(write.value in self.positions[key] for key in write.keys)

    def permits(self, write):
        """Returns the faults in which a shard that is strong by default may have lost this write, and has said so."""
        return [each for each in self.drill.permits if each.reported_keys.intersection(write.keys) and
                each.begun - LAG_SECONDS <= write.ended and write.begun <= each.struck]

    def may_be_lost(self, write):
        """Asynchronous replication can lose the last writes of a master that fails, unless its replicas have confirmed them.
        With serve, the same holds for the writes that have not been synced."""
        layout = self.drill.layout
        if self.strong:
            return bool(self.permits(write))
        return (layout.mode, layout.appendfsync) != ("serve", "always") and any(
            (outage.begun - LAG_SECONDS <= write.ended or set(write.keys) & set(outage.lost_keys)) and write.begun <= outage.ended and
            (outage.compound or (not write.confirmed and (write.by_gateway or write.node in outage.nodes)))
            for outage in self.drill.outages)

    def may_be_split(self, write):
        if self.strong:
            return any(each.may_split for each in self.permits(write))
        return self.drill.layout.mode == "async" and self.may_be_lost(write)

    def may_be_replayed(self, write):
        """If a fault loses the end of a script and its lock on an undeclared key, recovery takes that lock again and repeats the
        lost write, possibly after newer ones. Recovery never takes the lock on a declared key again."""
        return write.undeclared_keys and self.may_be_split(write)


def changed_fixed_keys(history):
    return [key for key, value in history.drill.fixed_data.items() if history.data[key] != value]


def lost_writes(history):
    return [write for write in history.lost if not history.may_be_lost(write)]


def partial_transactions(history):
    return [write for write in history.writes if 0 < history.copies(write) < len(write.keys) and not history.may_be_split(write)]


def applied_refusals(history):
    return ["%s (%s)" % (write, write.error) for write in history.writes if write.outcome == "refused" and history.copies(write)]


def duplicate_or_unknown_values(history):
    sent = collections.Counter((key, write.value) for write in history.writes for key in write.keys)
    return list(collections.Counter((key, value) for key, values in history.lists.items() for value in values) - sent)


def reordered_writes(history):
    writes = {write.value: write for write in history.writes}
    for values in history.lists.values():
        latest_start = 0
        for write in filter(None, map(writes.get, values)):
            if write.outcome == "ok" and write.ended < latest_start and not history.may_be_replayed(write):
                yield write
            latest_start = max(latest_start, write.begun)


def stale_or_dirty_reads(history):
    """In strong mode, a read sees every write that was acknowledged before it began, and none that is undone later."""
    undone = {write.value for write in history.writes if history.may_be_lost(write) and history.copies(write) < len(write.keys)}
    for key in LISTS if history.strong else ():
        positions = {None: -1, **history.positions[key]}
        writes = sorted((write.ended, positions.get(write.value, -1)) for write in history.acknowledged if key in write.keys)
        required = [-1, *itertools.accumulate((position for _, position in writes), max)]
        for read in history.reads:
            if read.keys == [key] and read.outcome == "ok" and read.value not in undone:
                if positions.get(read.value, -2) < required[bisect.bisect_left(writes, (read.begun,))]:
                    yield read


def unexpected_errors(history):
    requests = history.writes + history.reads + application.requests(history.drill.load)
    return ["%s (%s)" % (r, r.error) for r in requests if r.error and r.error.code not in REFUSALS]


# Each function returns the violations that it finds.
DATA_CHECKS = [changed_fixed_keys, lost_writes, partial_transactions, applied_refusals, duplicate_or_unknown_values,
               reordered_writes, stale_or_dirty_reads, unexpected_errors, *application.CHECKS, *pipelines.CHECKS, pipelines.missing_bundles]
