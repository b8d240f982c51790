#!/usr/bin/env python3
"""Sends random commands newer than Redis 7.2 to Ouro and to one newer server at a time, and compares the results.

  newer.py [--server build/ouro-server] [--seeds 1-10] [--commands 500]

REDIS86 and VALKEY91 name the binaries of Redis 8.6 and Valkey 9.1; without either, nothing runs. The commands come from
gen/newer_groups.py. The exit status is 1 if there are differences, otherwise 0."""

import argparse
import os
import random
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, HERE)

import resp  # noqa: E402
from gen import dsl, values  # noqa: E402
from gen.newer_groups import ROWS  # noqa: E402
from gen.sequence import COMMAND, usable  # noqa: E402
from player import Player  # noqa: E402
from servers import Server  # noqa: E402

MAKERS = {"r": "REDIS86", "v": "VALKEY91"}


class Findings:
    """The judge of Player.play: what differs, unless both refuse a command in their own words."""

    def __init__(self):
        self.all = []

    def look_ahead(self, steps):
        """Nothing depends on what comes later."""

    def __call__(self, mismatch):
        if not all(r is not None and r.startswith(b"-ERR") for r in mismatch.replies):
            self.all.append(mismatch)
        return bool(self.all)      # what follows may differ because of it


def commands(maker, seed, length):
    rng = random.Random(seed)
    values.reset_clock()
    rows = [(w, dsl.Template(t)) for w, makers, t in ROWS if maker in makers]
    weights, templates = zip(*rows)
    made = (t.expand(rng) for t in rng.choices(templates, weights, k=length))
    return [(0, args, COMMAND) for args in made if usable(args)]


def compare(program, maker, options):
    low, _, high = options.seeds.partition("-")
    servers = [Server(maker, program), Server("ouro", os.path.abspath(options.server))]
    found = 0
    try:
        player = Player([s.start() for s in servers], resp3=True)
        for seed in range(int(low), int(high or low) + 1):
            steps, findings = commands(maker, seed, options.commands), Findings()
            player.play(steps, findings, keyspace=False)
            for m in findings.all:
                found += 1
                print("\nseed %d, step %d: %s" % (seed, m.index, " ".join(resp.quote(a, 60) for a in m.args)))
                for server, reply in zip(servers, m.replies):
                    print("    %-6s %s" % (server.name, resp.show(reply)))
                for _, args, _ in [s for s in steps[:m.index] if set(s[1][1:3]) & set(m.args[1:3])][-options.before:]:
                    print("      after %s" % " ".join(resp.quote(a, 60) for a in args))
        player.close()
        print("newer: %s, %d commands, %d findings" % (MAKERS[maker], player.commands, found))
    finally:
        for s in servers:
            s.stop()
    return found


def main():
    p = argparse.ArgumentParser(description=__doc__.split("\n\n", maxsplit=1)[0])
    p.add_argument("--server", default=os.environ.get("OURO_SERVER") or "build/ouro-server")
    p.add_argument("--seeds", default="1-10", help="A-B or N")
    p.add_argument("--commands", type=int, default=500)
    p.add_argument("--before", type=int, default=0, help="show so many earlier commands with the same keys")
    options = p.parse_args()
    there = [m for m in MAKERS if os.environ.get(MAKERS[m])]
    if not there:
        print("newer: REDIS86 and VALKEY91 are not set")
    return 1 if sum(compare(os.environ[MAKERS[m]], m, options) for m in there) else 0


if __name__ == "__main__":
    sys.exit(main())
