"""Random shared changes, edits, rollbacks, restarts and outages on three nodes, compared with a model of the rules in
docs/protocols/shared-table.md. OURO_RANDOM_RUNS=100 runs more seeds."""

import os
import random

import pytest

from harness import wait_until
from shared_harness import share, template_cluster
from test_shared_table import setting, status, wait_current

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

DEFAULTS = {"hz": 10, "maxmemory-samples": 5}
FIRST_FILES = {"hz": 12, "maxmemory-samples": None, "app": "p0"}    # The value of the user is its only password.
STEPS = 20


def template(files):
    return {**{name: files[name] for name in DEFAULTS}, "user app": files["app"] and "on >%s ~* +@all" % files["app"]}


class Model:
    def __init__(self):
        self.entries = {}                   # the shared value of each name; a user that is None has been deleted
        self.revoked, self.last_password = set(), None
        self.disk = [dict(FIRST_FILES) for _ in range(3)]
        self.loaded = [dict(FIRST_FILES) for _ in range(3)]
        self.baselines = [{} for _ in range(3)]
        self.overrides = [set() for _ in range(3)]
        self.down = None

    def own_value(self, i, name):
        value = self.loaded[i][name]
        if name in DEFAULTS:
            return DEFAULTS[name] if value is None else value
        return self.last_password if value in self.revoked else value

    def value(self, i, name):
        return self.entries[name] if name in self.entries and name not in self.overrides[i] else self.own_value(i, name)

    def change(self, through, name, value):
        if name == "app":
            self.revoked |= {self.entries.get(name, self.value(through, name))} - {None}
            self.last_password = value
        self.entries[name] = value
        for i in range(3):
            self.overrides[i].discard(name)
            self.baselines[i].pop(name, None)
            if i != self.down:
                self.baselines[i][name] = self.disk[i][name]

    def start(self, i):
        self.down = None if i == self.down else self.down
        self.loaded[i] = dict(self.disk[i])
        self.overrides[i] = {name for name, value in self.entries.items()
                             if self.baselines[i].setdefault(name, self.disk[i][name]) != self.disk[i][name] and value is not None}
        for name in set.intersection(*self.overrides) if self.down is None else ():
            del self.entries[name]
            for overrides in self.overrides:
                overrides.discard(name)


class Play:
    def __init__(self, nodes, seed):
        self.nodes, self.dice, self.model = nodes, random.Random(seed), Model()
        self.templates, self.number = [FIRST_FILES], 0

    def up(self):
        return [i for i in range(3) if i != self.model.down]

    def new_value(self, name):
        self.number += 1
        return "p%d" % self.number if name == "app" else 20 + self.number

    def change(self):
        i, name = self.dice.choice(self.up()), self.dice.choice(list(FIRST_FILES))
        value = self.new_value(name)
        # A password that only one node has is revoked only there, which this model does not describe.
        replaced = self.model.entries.get(name, self.model.value(i, name))
        if name == "app" and {self.model.value(k, name) for k in range(3)} - {None, replaced}:
            return
        if name != "app":
            share(self.nodes[i], "CONFIG", "SET", name, value)
        elif self.dice.random() < 0.2 and self.model.loaded[i][name]:
            value = None
            share(self.nodes[i], "ACL", "DELUSER", name)
        else:
            share(self.nodes[i], "ACL", "SETUSER", name, "reset", "on", ">" + value, "~*", "+@all")
        print("node %d shares %s=%s" % (i, name, value))
        self.model.change(i, name, value)

    def deploy(self, files):
        targets = self.dice.choice([range(3), [self.dice.randrange(3)]])
        print("nodes %s get %s" % (list(targets), files))
        for i in targets:
            self.model.disk[i] = dict(files)
            self.nodes[i].write(template(files))

    def edit(self):
        name = self.dice.choice(list(FIRST_FILES))
        value = self.dice.choice([self.new_value(name), self.model.entries.get(name), None])
        self.templates.append({**self.templates[-1], name: value})
        self.deploy(self.templates[-1])

    def roll_back(self):
        self.deploy(self.dice.choice(self.templates))

    def restart(self, i=None):
        i = self.model.down if self.model.down is not None else self.dice.randrange(3) if i is None else i
        print("node %d restarts" % i)
        self.nodes[i].restart()
        wait_current(*self.nodes)
        self.model.start(i)

    def roll(self):
        for i in range(3):
            self.restart(i)
            self.check()

    def stop(self):
        if self.model.down is None:
            self.model.down = self.dice.randrange(3)
            print("node %d stops" % self.model.down)
            self.nodes[self.model.down].stop()

    def check(self):
        def observe(node):
            passwords = node.passwords(candidates=["p%d" % n for n in range(self.number + 1)])
            return {**{name: int(setting(node, name)) for name in DEFAULTS}, "app": passwords and " ".join(passwords)}
        for i in self.up():
            wait_until(lambda: status(self.nodes[i])["entries"] == len(self.model.entries), 30, what="overridden entries are dropped")
        assert [observe(self.nodes[i]) for i in self.up()] == [{name: self.model.value(i, name) for name in FIRST_FILES} for i in self.up()]


@pytest.mark.parametrize("seed", range(int(os.environ.get("OURO_RANDOM_RUNS", 2))))
def test_every_node_has_the_users_and_settings_of_the_model(seed):
    print("seed", seed)
    with template_cluster(lines=template(FIRST_FILES)) as cluster:
        play = Play(cluster.nodes, seed)
        for _ in range(STEPS):
            play.dice.choices([play.change, play.edit, play.roll_back, play.restart, play.roll, play.stop], [6, 4, 2, 4, 1, 1])[0]()
            play.check()
