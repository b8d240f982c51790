"""Random edits of JSON documents, compared with a model on Python values. OURO_RANDOM_RUNS=100 runs more seeds."""

import copy
import json
import os
import random

import pytest

from harness import Error
from json_harness import ENABLED, compact
from replication_harness import FAST, caught_up, of_master

pytestmark = pytest.mark.ouro_only
NAMES = ["a", "b", "c", 'q"', "é]"]


def random_value(dice, depth=3):
    kind = dice.randrange(7 if depth else 3)
    if kind < 3:
        return dice.choice([0, 1, -7, 2.5, True, False, None, "", "x", '\\"', "},\n\x01é"])
    if kind < 5:
        return [random_value(dice, depth - 1) for _ in range(dice.randrange(5))]
    return {name: random_value(dice, depth - 1) for name in dice.sample(NAMES, dice.randrange(5))}


def keys_of(value):
    return list(value) if isinstance(value, dict) else list(range(len(value))) if isinstance(value, list) else []


def random_step(dice):
    """Returns its text, a function that selects keys from a value, and whether it names one child."""
    names, indexes, bounds = dice.choices(NAMES, k=dice.choice([1, 1, 2])), dice.choices(range(-4, 4), k=dice.choice([1, 1, 3])), \
        (dice.randint(-4, 4), dice.randint(-4, 4), dice.randint(1, 2))

    def elements(value):
        return keys_of(value) if isinstance(value, list) else []
    return dice.choice([
        (json.dumps(names), lambda v: [name for name in names if isinstance(v, dict) and name in v], len(names) == 1 and names),
        (json.dumps(indexes), lambda v: [i % len(v) for i in indexes if -len(elements(v)) <= i < len(elements(v))],
         len(indexes) == 1 and indexes),
        ("[%d:%d:%d]" % bounds, lambda v: elements(v)[slice(*bounds)], False),
        ("[*]", keys_of, False),
        ("[*]", keys_of, False),
        ("[?(@>0||@.a)]", lambda v: [k for k in keys_of(v) if (type(v[k]) in (int, float) and v[k] > 0) or "a" in keys_of(v[k])], False)])


class Model:
    """A place is the tuple of keys that leads to a value. The root is at (0,)."""

    def __init__(self, document):
        self.holder = [document]

    def get(self, place):
        value = self.holder
        for key in place:
            value = value[key]
        return value

    def put(self, place, value):
        self.get(place[:-1])[place[-1]] = copy.deepcopy(value)

    def with_descendants(self, place):
        return [place] + [inner for key in keys_of(self.get(place)) for inner in self.with_descendants(place + (key,))]

    def match(self, steps):
        places = [(0,)]
        for descends, (_, select, _) in steps:
            places = [inner for place in places for inner in self.with_descendants(place)] if descends else places
            places = [place + (key,) for place in places for key in select(self.get(place))]
        return places

    def update(self, places, types, change):
        """Changes the inner matches first. `change` returns the new value and the reply."""
        replies = dict.fromkeys(places)
        for place in sorted(replies, key=len, reverse=True):
            if type(self.get(place)) in types:
                value, replies[place] = change(self.get(place))
                self.put(place, value)
        return list(replies.values())


def outermost(places):
    return [place for place in dict.fromkeys(places) if not any(place[:n] in places for n in range(len(place)))]


def merged(old, patch):
    if not isinstance(patch, dict):
        return patch
    old = old if isinstance(old, dict) else {}
    return {name: merged(old.get(name), patch[name]) if name in patch else old[name]
            for name in {**old, **patch} if name not in patch or patch[name] is not None}


def play_set(model, steps, places, value, merges):
    if merges:
        types = (dict, list, str, int, float, bool, type(None))
        changed = [place for place in places if value is not None or len(place) == 1 or isinstance(place[-1], str)]
        model.update(changed, types, lambda old: (merged(old, value), None))
    for place in [] if merges else outermost(places):
        model.put(place, value)
    if places:
        return None if merges and not changed else b"OK"
    if any(descends or not single for descends, (_, _, single) in steps):
        return Error
    key = steps[-1][1][2][0]
    for parent in model.match(steps[:-1]):
        if isinstance(key, int):
            return Error
        if isinstance(model.get(parent), dict) and isinstance(key, str):
            model.put(parent + (key,), value)
            return b"OK"
    return None


def play_delete(model, places):
    places = outermost(places)
    for place in sorted(places, key=lambda place: (len(place), isinstance(place[-1], int) and place[-1]), reverse=True):
        del model.get(place[:-1])[place[-1]]
    if places and model.holder in ([{}], [[]]):
        model.holder = []
    return len(places)


def play(model, dice, steps):
    """Returns a random command without its key and path, and its reply. The class Error stands for any error."""
    places, value, index = model.match(steps), random_value(dice, 2), dice.randint(-3, 3)
    name = dice.choice("GET SET SET MERGE DEL NUMINCRBY TOGGLE STRAPPEND ARRAPPEND ARRINSERT ARRPOP ARRTRIM".split())
    if name == "GET":
        return [name], compact([model.get(place) for place in places]).encode()
    if name in ("SET", "MERGE"):
        return [name, json.dumps(value, indent=1)], play_set(model, steps, places, value, name == "MERGE")
    if name == "DEL":
        return [name], play_delete(model, places)
    if name == "NUMINCRBY":
        return [name, index], compact(model.update(places, (int, float), lambda n: (n + index, n + index))).encode()
    if name == "TOGGLE":
        return [name], model.update(places, (bool,), lambda b: (not b, int(not b)))
    if name == "STRAPPEND":
        return [name, '"\\u00e9\\t"'], model.update(places, (str,), lambda s: (s + "é\t", len(s.encode()) + 3))
    if name == "ARRAPPEND":
        return [name, compact(value), 1], model.update(places, (list,), lambda a: (a + [value, 1], len(a) + 2))
    if name == "ARRINSERT":
        if any(isinstance(model.get(place), list) and abs(index) > len(model.get(place)) for place in places):
            return [name, index, 1], Error
        return [name, index, 1], model.update(places, (list,), lambda a: (a[:index] + [1] + a[index:], len(a) + 1))

    def clamped(array):
        return max(0, min(len(array) - 1, index + len(array) * (index < 0)))
    if name == "ARRPOP":
        return [name, index], model.update(places, (list,), lambda a: (a, compact(a.pop(clamped(a))).encode() if a else None))
    return [name, 1, index], model.update(places, (list,), lambda a: (a[1:clamped(a) + 1], len(a[1:clamped(a) + 1])))


@pytest.mark.parametrize("seed", range(int(os.environ.get("OURO_RANDOM_RUNS", 2))))
def test_random_edits_have_the_results_of_the_model(start, seed):
    dice, master = random.Random(seed), start([*ENABLED, *FAST])
    replica = start(of_master(master.port))
    caught_up(master, replica)
    with master.raw() as c:
        for key in range(250):
            model = Model({name: random_value(dice) for name in NAMES})
            assert c.cmd("JSON.SET", key, "$", json.dumps(model.holder[0])) == b"OK"
            for _ in range(12):
                steps = [(dice.random() < 0.3, random_step(dice)) for _ in range(dice.choice([0, 1, 1, 1, 1, 2, 2, 2, 2, 3]))]
                path, before = "$" + "".join(".." * descends + step[0] for descends, step in steps), compact(model.holder)
                (name, *arguments), wanted = play(model, dice, steps)
                reply, context = c.cmd("JSON." + name, key, path, *arguments), (before, name, path, arguments)
                assert isinstance(reply, Error) if wanted is Error else reply == wanted, context
                assert (c.cmd("JSON.GET", key, "$") or b"[]").decode() == compact(model.holder), context
                if not model.holder:
                    break
        caught_up(master, replica)
        with replica.raw() as r:
            assert r.cmd("DEBUG", "DIGEST") == c.cmd("DEBUG", "DIGEST")
    assert master.info("stats")["sync_full"] == "1"
