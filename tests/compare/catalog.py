"""The list of scenarios, which the files in scenarios/ fill."""

import dataclasses
import importlib
import inspect
from typing import Callable

SCENARIOS = {}


@dataclasses.dataclass
class Scenario:
    name: str
    topology: type
    play: Callable
    summary: str
    settings: dict
    options: dict       # for the topology
    sample: bool = False
    since: str = None   # the oldest release that has its commands


def scenario(topology, settings=None, sample=False, since=None, **options):
    """Registers a function that takes the deployed topology. Its name follows the topology's, and its docstring is the summary."""
    def register(play):
        name = "%s-%s" % (topology.__name__.lower(), play.__name__.replace("_", "-"))
        assert name not in SCENARIOS, name
        SCENARIOS[name] = Scenario(name, topology, play, inspect.getdoc(play), settings or {}, options, sample, since)
        return play
    return register


def load():
    for module in "server", "pair", "sentinel", "shard", "cluster_faults", "cluster_operations":
        importlib.import_module("scenarios." + module)
    return SCENARIOS
