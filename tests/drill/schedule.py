"""Schedules: their text form, and how a seed chooses one. README.md describes the syntax."""

import dataclasses
import re
import signal

from deployment import NODE_TIMEOUT_SECONDS
from events import EVENTS
from faults import BOOT_SPREAD_SECONDS

SIGNALS = {"interrupt": signal.SIGINT, "kill": signal.SIGKILL}
LOSSES = ["crash", "freeze", "partition", "power"]


@dataclasses.dataclass
class Event:
    name: str
    overlaps: bool
    target: str = None
    after: float = 0
    seconds: float = None
    fsync: float = 0.3      # the delay of a slow disk
    stop: tuple = None      # a signal, and the number of output lines after which a command gets it


def parse_event(text, overlaps):
    name, *words = text.split() or [""]
    if name not in EVENTS:
        raise ValueError("unknown event '%s'" % name)
    event = Event(name, overlaps)
    for word in words:
        option, _, value = word.partition("=")
        if re.fullmatch(r"[mr][1-9]\d*|h[1-6]|z[1-3]|all", word):
            event.target = word
        elif option in ("after", "for", "fsync"):
            setattr(event, "seconds" if option == "for" else option, float(value))
        elif option in SIGNALS:
            event.stop = (SIGNALS[option], int(value))
        else:
            raise ValueError("unknown word '%s' in '%s'" % (word, text.strip()))
    if bool(event.target) != bool(EVENTS[name].places):
        raise ValueError("'%s' %s" % (name, "takes no target" if event.target else "needs a target"))
    return event


def parse(text):
    """Returns the text and the events of each round."""
    return [(part.strip(), [parse_event(event, "+" in part) for event in part.split("+")]) for part in text.split(";") if part.strip()]


def choose_target(dice, layout, places, zone):
    place = dice.choice([p for p in places if p != "all" or layout.survives_power_failure])
    if place == "node":
        return dice.choice("mmr") + str(dice.randint(1, layout.shards))
    return {"host": "h%d" % (zone + 3 * dice.randrange(layout.hosts // 3)), "zone": "z%d" % zone, "all": "all"}[place]


def choose_name(dice, names):
    return dice.choices(names, [EVENTS[name].weight for name in names])[0]


def choose_duration(dice, name):
    """A disk takes 10 ms to 3 s for each fsync. It stays slow for the whole round if a few syncs fit into the node timeout."""
    duration = ["for=%.1f" % dice.uniform(0.2, 6)]
    if name != "slow-disk":
        return duration
    fsync = 0.01 * 300 ** dice.random()
    return ["fsync=%.2f" % fsync] + (duration if fsync > NODE_TIMEOUT_SECONDS / 10 else [])


def choose_round(dice, layout, name, seconds_left, overlap_chance=0.35):
    kind, (zone, other_zone) = EVENTS[name], dice.sample([1, 2, 3], 2)
    if name == "staggered-boot":
        spread = dice.uniform(2, min(BOOT_SPREAD_SECONDS, seconds_left))
        return "%s all for=%.0f" % (name, spread), kind.seconds + spread
    overlaps, words = kind.overlaps and dice.random() < overlap_chance, [name]
    if kind.places:
        # Overlapping faults get places in different zones, so that they never act on the same node.
        words.append(choose_target(dice, layout, [p for p in kind.places if p != "node" or not overlaps], zone))
        if overlaps or words[-1] == "all" or name == "slow-disk" or (kind.overlaps and dice.random() < 0.2):
            words += choose_duration(dice, name)
    elif kind.lines and dice.random() < 0.6:
        words.append("%s=%d" % (dice.choice(list(SIGNALS)), dice.randint(1, kind.lines)))
    if overlaps:
        fault = choose_name(dice, [name for name, kind in EVENTS.items() if kind.places and kind.overlaps])
        target = choose_target(dice, layout, [p for p in EVENTS[fault].places if p != "node" or not kind.places], other_zone)
        words += ["+", fault, target, "after=%.1f" % dice.uniform(0, 3 if kind.places else 1), *choose_duration(dice, fault)]
    return " ".join(words), kind.seconds + 7 * overlaps


def suits_serve(text):
    return all(re.fullmatch(r"crash m\d+|crash all|power all", "%s %s" % (event.name, event.target))
               for _, events in parse(text) for event in events)


def choose_for_serve(dice, layout, seconds):
    """The second fault of a round hits while the first node is down, loads its data or finishes its transactions."""
    rounds = []
    for _ in range(max(1, seconds // 4)):
        node, whole = "crash m%d" % dice.randint(1, layout.shards), dice.choice(["power all", "power all", "crash all"])
        rounds.append(dice.choice([node, whole, "%s + %s after=%.2f" % (node, whole, dice.uniform(0, 1) ** 2)]))
    return "; ".join(rounds)


def choose_growth(dice, layout, seconds):
    """Adds three shards and removes three, mostly during a fault. A host is lost at the largest size and at the end."""
    layout, rounds = dataclasses.replace(layout), []
    for change in 1, -1:
        for _ in range(3):
            name = choose_name(dice, [name for name, kind in EVENTS.items() if kind.shards == change])
            rounds.append(choose_round(dice, layout, name, seconds, overlap_chance=0.85)[0])
            layout.shards += change
        rounds.append("%s h%d" % (dice.choice(LOSSES), dice.randint(1, 3)))
    return "; ".join(rounds)


def choose(dice, layout, seconds):
    """Returns a schedule that takes about this long. It starts with the loss of a zone, and no event leads two rounds in a row."""
    name = dice.choice(LOSSES)
    rounds, left = ["%s z%d" % (name, dice.randint(1, 3))], seconds - EVENTS[name].seconds
    layout = dataclasses.replace(layout)
    while left > 4:
        name = choose_name(dice, [n for n, kind in EVENTS.items() if n != name and kind.possible(layout) and kind.seconds < left + 5])
        text, cost = choose_round(dice, layout, name, left)
        layout.shards += EVENTS[name].shards
        rounds.append(text)
        left -= cost
    return "; ".join(rounds)
