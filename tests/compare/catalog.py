"""The list of scenarios, which the files in scenarios/ fill."""

import dataclasses
import importlib
import inspect
from typing import Callable

import conditions

SCENARIOS = {}


def names_used(function):
    """Returns the names of the methods that a function calls, directly or through the functions of its module."""
    names = set(function.__code__.co_names)
    callees = [other for name in names if inspect.isfunction(other := function.__globals__.get(name)) and other is not function]
    return names.union(*map(names_used, callees))


@dataclasses.dataclass
class Scenario:
    name: str
    topology: type
    play: Callable
    summary: str
    settings: dict
    options: dict       # for the topology
    sample: bool = False
    only: str = ""      # the values of the conditions that it needs

    @property
    def allowed(self):
        """`only` can exclude `strong yes`, but not the default mode, which must cope with whatever an asynchronous shard does."""
        allowed = conditions.allowed_by(conditions.parse(self.only))
        modes = self.topology.modes if self.options.get("replicas", self.topology.default_replicas) else ["async"]
        return {**allowed, "mode": [mode for mode in modes if mode in allowed["mode"] or mode == "default"]}

    @property
    def restarts(self):
        """Whether a server starts from its files."""
        names = names_used(self.play)
        return "restart" in names or bool(names & {"start", "boot"} and names & {"stop", "crash", "power_failure", "snapshot_volume"})


def scenario(topology, settings=None, sample=False, only="", **options):
    """Registers a function that takes the deployed topology. Its name follows the topology's, and its docstring is the summary."""
    def register(play):
        name = "%s-%s" % (topology.__name__.lower(), play.__name__.replace("_", "-"))
        assert name not in SCENARIOS, name
        SCENARIOS[name] = Scenario(name, topology, play, inspect.getdoc(play), settings or {}, options, sample, only)
        return play
    return register


def load():
    for module in "server", "pair", "sentinel", "shard", "shard_service", "lasting_faults", "cluster_faults", "cluster_operations":
        importlib.import_module("scenarios." + module)
    return SCENARIOS
