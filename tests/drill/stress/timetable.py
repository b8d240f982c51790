"""The kinds of events, the text form of a schedule, and how a seed chooses one. README.md describes the syntax."""

import collections
import dataclasses
import random
import re

import operations
import traffic
from production import Layout

# `targets` are the letters of the possible targets. `chances` has the probability of each occurrence in a seed's schedule.
# `seconds` is the range of the duration. The first value of each option is its default.
Kind = collections.namedtuple("Kind", "play targets chances seconds options")
KINDS = {
    "bulk-writes": Kind(traffic.bulk_writes, [], [0.7], (15, 40), {"mb": [4, 2, 8, 8]}),
    "flood": Kind(traffic.flood, [], [0.4], (8, 25), {"mb": [2, 1, 3], "kb": [8, 1, 32], "subscribers": [1, 0]}),
    "large-values": Kind(traffic.large_values, [], [0.3], (6, 20), {"kb": [2048, 512]}),
    "slow-commands": Kind(traffic.slow_commands, ["s"], [0.4], (6, 20), {"each": [0.7, 0.3, 0.6, 0.8, 1.5]}),
    "slow-scripts": Kind(traffic.slow_scripts, ["s"], [0.3], (8, 15), {"each": [0.7, 0.4, 1.0], "writes": ["yes", "no"]}),
    "mass-expiration": Kind(traffic.mass_expiration, [], [0.3], (6, 12), {"keys": [20000, 5000]}),
    "connections": Kind(traffic.connections, ["m", "m", "r"], [0.3], (5, 15), {}),
    "full-memory": Kind(traffic.full_memory, [], [0.3], (5, 12), {}),
    "slow-link": Kind(operations.slow_link, ["m", "r", "all"], [0.7, 0.3], (20, 40), {"mbit": [4, 8, 16], "direction": ["out", "out", "in"]}),
    "full-disk": Kind(operations.full_disk, ["m", "r"], [0.5], (12, 35), {}),
    "roll": Kind(operations.roll, ["s"], [0.6], (15, 15), {"down": [0, 3, 7], "wait": ["info", "info", "command"]}),
    "stop-replica": Kind(operations.stop_replica, ["r"], [0.3], (3, 15), {}),
    "shared-changes": Kind(operations.shared_changes, [], [0.6], (6, 30), {}),
    "edit-files": Kind(operations.edit_files, ["m", "r", "r"], [0.4], (1, 5), {"subject": ["maxmemory", "slowlog-max-len", "user", "no-user"]}),
    "slow-readers": Kind(traffic.slow_readers, [], [0.4], (8, 25), {"pause": [0.05, 0.2]}),
    "half-close": Kind(traffic.half_close, [], [0.5], (15, 40), {"requests": [100, 1, 10]}),
}


@dataclasses.dataclass
class Event:
    name: str
    target: str
    after: float
    seconds: float
    options: dict

    @property
    def shard(self):
        return int(self.target[1:]) - 1

    def __str__(self):
        duration = [] if self.name == "roll" else ["for=%g" % self.seconds]
        return " ".join([self.name, *[self.target] * bool(self.target), "after=%g" % self.after, *duration,
                         *("%s=%s" % pair for pair in self.options.items())])


def parse_event(text, shards):
    name, *words = text.split() or [""]
    if name not in KINDS:
        raise ValueError("unknown event '%s'" % name)
    kind = KINDS[name]
    event = Event(name, "", 0, kind.seconds[0], {option: values[0] for option, values in kind.options.items()})
    for word in words:
        option, _, value = word.partition("=")
        if re.fullmatch(r"[msr][1-%d]|all" % shards, word) and word.rstrip("12") in kind.targets:
            event.target = word
        elif option in ("after", "for"):
            setattr(event, "seconds" if option == "for" else option, float(value))
        elif option in kind.options and not isinstance(kind.options[option][0], str):
            event.options[option] = type(kind.options[option][0])(value)
        elif value in kind.options.get(option, ()):
            event.options[option] = value
        else:
            raise ValueError("'%s' is not valid in '%s'" % (word, text.strip()))
    if kind.targets and not event.target:
        raise ValueError("'%s' needs a target" % name)
    return event


def parse(text, shards):
    return [parse_event(part, shards) for part in text.split("+")]


def choose_layout(seed, mode, shards, policy):
    """Odd seeds have one shard. Strong mode requires noeviction."""
    chosen = "noeviction" if mode != "async" else random.Random("policy %d" % seed).choice(["volatile-lru", "noeviction"])
    return Layout(mode, shards or 2 - seed % 2, policy or chosen)


def choose_event(dice, name, shards, seconds):
    kind = KINDS[name]
    target = dice.choice(kind.targets or [""])
    if target in ("m", "r", "s"):
        target += str(dice.randint(1, shards))
    duration = min(dice.randint(*kind.seconds), seconds)
    return Event(name, target, dice.randint(0, seconds - duration), duration, {option: dice.choice(values) for option, values in kind.options.items()})


def choose(seed, layout, seconds):
    """Each kind has dice of its own, so that a change to one kind leaves the rest of a seed's schedule as it is."""
    events = []
    for name, kind in KINDS.items():
        dice = random.Random("%s %s %d" % (name, layout.mode, seed))
        events += [choose_event(dice, name, layout.shards, seconds) for chance in kind.chances if dice.random() < chance]
    return " + ".join(map(str, sorted(events, key=lambda event: event.after)))
