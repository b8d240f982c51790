#!/usr/bin/env python3
"""Does the generator reach every command and every option of the data groups? Needs no server.

    coverage.py [--seeds 1-10] [--commands 1000] [--counts]

The commands and their tokens are those of server/commands/admin/docs.json. Each group makes its
sequences as run.py would; a token counts for a command when it stands among the arguments that the
generator meant, in whatever letter case. Exit code 0: everything is reached, 1: something is not.
"""

import argparse
import collections
import json
import os
import random
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, HERE)

import canon  # noqa: E402
from gen import dsl, sequence  # noqa: E402
from gen.newer_groups import ROWS  # noqa: E402

DOCS = os.path.join(HERE, "..", "..", "server", "commands", "admin", "docs.json")
DATA = {"string", "bitmap", "list", "hash", "set", "sorted-set", "stream", "hyperloglog", "geo",
        "generic", "transactions"}
# (command, token): what cannot be compared between servers, and why.
ELSEWHERE = {
    ("sunioncard", None): "of Redis 8.10, which is not at hand: tests/unit/server/commands/set_test.c",
    ("sdiffcard", None): "the same",
    ("increx", None): "needs Redis 8.8 or Valkey 9.2: tests/unit/server/commands/string_more_test.c",
    ("migrate", None): "moves keys to another server: tests/e2e/test_migrate.py",
    ("wait", None): "counts replicas: tests/e2e/test_replication.py",
    ("waitaof", None): "counts files and replicas",
    ("xadd", "*"): "an ID of the clock: tests/unit/server/commands/stream_test.c",
}


def tokens_of(arguments):
    """All tokens of an argument grammar, with the words of a token of several ("MIN", "=")."""
    for a in arguments or ():
        if "token" in a:
            yield a["token"]
        yield from tokens_of(a.get("args"))


def wanted():
    """{command: set of its tokens}, the containers themselves left out."""
    with open(DOCS, encoding="utf-8") as f:
        rows = json.load(f)
    out = {}
    for row in rows:
        if row["group"] not in DATA or any(f.startswith("deprecated_container")
                                           for f in row.get("flags", ())):
            continue
        out[row["name"]] = {t for t in tokens_of(row.get("arguments")) if t}
    for name in [n.partition("|")[0] for n in out if "|" in n]:
        out.pop(name, None)
    return out


def name_of(args):
    parts = canon.name_of(args).lower().decode("latin-1").split(" ")
    return "|".join(parts)


def made(options):
    """All commands: those of run.py, then those of newer.py."""
    low, _, high = options.seeds.partition("-")
    for group in sequence.GROUPS:
        generator = sequence.Generator([group])
        for seed in range(int(low), int(high or low) + 1):
            for _, args, _ in generator.steps(seed, options.commands):
                yield args
    rng = random.Random(1)
    for _, _, text in ROWS:
        template = dsl.Template(text)
        yield from (template.expand(rng) for _ in range(100))


def count(options, commands):
    hits = collections.Counter()
    for args in made(options):
        if not args or not isinstance(args[0], bytes):
            continue
        name = name_of(args)
        hits[name, None] += 1
        for token in commands.get(name, ()):
            if token.encode() in [a.upper() for a in args[1:]]:
                hits[name, token] += 1
    return hits


def main():
    p = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    p.add_argument("--seeds", default="1-10")
    p.add_argument("--commands", type=int, default=1000)
    p.add_argument("--counts", action="store_true", help="print how often each was made")
    options = p.parse_args()
    commands = wanted()
    hits = count(options, commands)
    missing = []
    for name in sorted(commands):
        for token in [None] + sorted(commands[name]):
            if options.counts:
                print("%8d  %s %s" % (hits[name, token], name, token or ""))
            if not hits[name, token] and not {(name, None), (name, token)} & set(ELSEWHERE):
                missing.append("%s %s" % (name, token or ""))
    for line in missing:
        print("never made: " + line)
    print("coverage: %d commands, %d tokens, %d never made" % (
        len(commands), sum(map(len, commands.values())), len(missing)))
    return 1 if missing else 0


if __name__ == "__main__":
    sys.exit(main())
