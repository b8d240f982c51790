"""Chooses the conditions under which each scenario is played. A scenario with its conditions is a case."""

import dataclasses
import itertools
import random

from catalog import Scenario
from conditions import SUBJECTS, VALUES, Conditions

RARE = {"slow": 0.4, "collections": 0.4}    # These take the most time. All other values have the weight 1.
STRONG_SHARE = 0.2


@dataclasses.dataclass
class Case:
    scenario: Scenario
    conditions: Conditions

    def __str__(self):
        return "%s under %s" % (self.scenario.name, self.conditions)


def permits(scenario, names):
    return all(name in scenario.allowed[SUBJECTS[name]] for name in names)


def fixed(scenario, names=()):
    """Returns the case with these values, and otherwise with the first that the scenario allows."""
    return Case(scenario, Conditions(*(values[0] for values in scenario.allowed.values())).but(names))


def draw(dice, scenario, names):
    values = [dice.choices(values, [RARE.get(value, 1) for value in values])[0] for values in scenario.allowed.values()]
    return Case(scenario, Conditions(*values).but(names))


def choose(scenario, seed):
    """Returns the cases of one scenario, which do not depend on the other scenarios.

    A restart is played with both kinds of persistence. Valkey has no strong mode, so a case in that mode is an additional one.
    So is one in the default mode, which differs from the asynchronous mode only with an append-only file."""
    dice, modes = random.Random("%d %s" % (seed, scenario.name)), scenario.allowed["mode"]
    snapshots = [value for value in scenario.allowed["persistence"] if value != "aof"]
    variants = [[modes[0]]]
    if scenario.restarts and snapshots and permits(scenario, ["aof"]):
        variants = [[modes[0], "aof"], [modes[0], dice.choice(snapshots)]]
    if "strong" in modes and dice.random() < STRONG_SHARE:
        variants.append(["strong"])
    if modes[0] != "default" and permits(scenario, ["default", "aof"]):
        variants.append(["default", "aof"])
    return [draw(dice, scenario, names) for names in variants]


def missing_pairs(cases):
    pairs = [pair for subjects in itertools.combinations(VALUES.values(), 2) for pair in itertools.product(*subjects)]
    covered = {pair for case in cases for pair in itertools.combinations(case.conditions, 2)}
    return [pair for pair in pairs if pair not in covered]


def cover(scenarios, seed):
    """Returns the cases of all scenarios, and further ones until every two values occur together."""
    dice, cases = random.Random(seed), [case for scenario in scenarios for case in choose(scenario, seed)]
    while missing := missing_pairs(cases):
        cases.append(draw(dice, dice.choice([scenario for scenario in scenarios if permits(scenario, missing[0])]), missing[0]))
    return cases
