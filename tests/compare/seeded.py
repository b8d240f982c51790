"""Scenarios in which a seed chooses a topology and two events that overlap or follow each other closely."""

import concurrent.futures
import random

from catalog import Scenario
from topologies import Cluster, Pair, Sentinel, Server

# Each event takes the world, a member, a duration and a number between 0 and 1, and repairs what it breaks.


def crash(w, member, seconds, _):
    w.crash(member)
    w.wait(seconds)
    w.start(member)


def restart(w, member, seconds, _):
    w.stop(member)
    w.wait(seconds)
    w.start(member)


def power_failure(w, member, seconds, level):
    w.power_failure(member, behind=[member] if level < 0.5 else [])
    w.wait(seconds)
    w.start(member)


def for_a_while(w, seconds, repair):
    w.wait(seconds)
    repair()


def freeze(w, member, seconds, _):
    for_a_while(w, seconds, w.freeze(member))


def partition(w, member, seconds, _):
    for_a_while(w, seconds, w.partition(member))


def lossy_link(w, member, seconds, level):
    for_a_while(w, seconds, w.lose_packets(round(5 + 35 * level), member))


def full_disk(w, member, seconds, _):
    for_a_while(w, seconds, w.fill_disk(member))


def slow_disk(w, member, seconds, level):
    """Each fsync takes 10 ms to 3 s."""
    w.risk(3, [member])
    w.slow_disk(0.01 * 300 ** level, member)
    for_a_while(w, seconds + 10, lambda: w.slow_disk(0, member))


def rewrite(w, member, seconds, _):
    member.ask("BGREWRITEAOF")


def switch_over(w, member, seconds, _):
    w.switch_over()


def staggered_boot(w, member, seconds, level):
    """All hosts lose power, and boot up to 90 seconds apart."""
    dice = random.Random(level)
    w.power_failure(*w.members, behind=[member])
    w.boot(**{other.name: dice.uniform(0, 90 * level) for other in w.members})


LOCAL = [crash, restart, power_failure, freeze, full_disk, slow_disk, rewrite]
REPLICATED = [*LOCAL, partition, lossy_link, switch_over, staggered_boot]
HARMLESS = {slow_disk, lossy_link}      # Any event can overlap these, even on the same host.
EXCLUSIVE = {switch_over, staggered_boot}
# For each topology: its events, and the members that they hit.
CHOICES = {Server: (LOCAL, ["m1"]), Pair: (REPLICATED, ["m1", "r1"]), Sentinel: (REPLICATED, ["m1", "m1", "r1", "s1"]),
           Cluster: (REPLICATED, ["m1", "m1", "r1", "m2"])}


def choose(seed):
    dice = random.Random("compare %d" % seed)
    topology = dice.choices(list(CHOICES), [1, 3, 3, 5])[0]
    kinds, targets = CHOICES[topology]
    events = [(kind, dice.choice(targets), round(dice.uniform(0.2, 12), 1), round(dice.random(), 2)) for kind in dice.sample(kinds, 2)]
    chosen, delay = {event[0] for event in events}, round(dice.uniform(0, 4), 1)
    overlap = bool(chosen & HARMLESS) or (events[0][1] != events[1][1] and not chosen & EXCLUSIVE)

    def play(w):
        def perform(kind, target, seconds, level):
            if kind is switch_over and not overlap:
                w.expect_recovery("before the switchover")
            kind(w, getattr(w, target), seconds, level)

        with concurrent.futures.ThreadPoolExecutor() as pool:
            first = pool.submit(perform, *events[0])
            if not overlap:
                first.result()
            w.wait(delay)
            perform(*events[1])
            first.result()

    texts = ["%s of %s (%g s, level %g)" % (kind.__name__.replace("_", " "), *rest) for kind, *rest in events]
    summary = "%s: %s, and %g s after it %s, %s." % (topology.__name__, texts[0], delay, "begins" if overlap else "ends", texts[1])
    return Scenario("seed-%d" % seed, topology, play, summary, {"appendfsync": dice.choice(["everysec"] * 3 + ["always"])}, {})
