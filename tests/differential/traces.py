#!/usr/bin/env python3
"""What a command leaves behind beside its reply: Ouro's next to that of both oracles, command by command.

    traces.py [--server build/ouro-server] [--groups strings,lists] [--seeds 1-10] [--commands 200]

Keyspace events, keys that clients are told to forget, transactions that WATCH dooms, what MONITOR and CLIENT LIST show,
how INFO counts hits, misses, changes, calls and errors, and how often LFU says that keys were used. Only what the oracles agree in is compared.
Exit code: 0 no finding, 1 findings.
"""

import argparse
import os
import re
import sys
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, HERE)

import canon  # noqa: E402
import resp  # noqa: E402
from effects import usable, waits  # noqa: E402
from gen import sequence  # noqa: E402
from player import Link  # noqa: E402
from run import oracle_paths  # noqa: E402
from servers import Server  # noqa: E402

GROUPS = "bitmaps,expire,generic,geo,hashes,hll,lists,sets,sort,streams,strings,zsets"
COUNTED = (b"keyspace_hits", b"keyspace_misses", b"rdb_changes_since_last_save")
LOOK = [b"CLIENT", b"LIST", b"ID"]
FIGURES = re.compile(rb"calls=(\d+),.*rejected_calls=(\d+),failed_calls=(\d+)|count=(\d+)")
# LFU counts each access; without a limit of memory Redis shares small numbers among keys, and their counters with them.
LFU = [b"CONFIG", b"SET", b"maxmemory", b"16gb", b"maxmemory-policy", b"allkeys-lfu", b"lfu-log-factor", b"0",
       b"lfu-decay-time", b"0"]
# Keys that are set with a past time expire when they are accessed: a timer would send their events at any moment.
NO_EXPIRY_TIMER = [b"DEBUG", b"SET-ACTIVE-EXPIRE", b"0"]
# Different on purpose, or by chance.
KNOWN = {}


class Observer:
    """A server, a client that works, one that listens, and one that watches."""

    def __init__(self, server):
        self.worker, self.watcher, self.listener = Link(server, False), Link(server, False), Link(server, True)
        self.monitor = Link(server, False)
        self.monitor.talk([b"MONITOR"])
        self.listener.talk([b"CLIENT", b"TRACKING", b"ON", b"BCAST"])
        self.heard()

    def begin(self):
        self.worker.talk([b"SELECT", b"0"], [b"FLUSHALL"], *sequence.RESTORE_LIMITS_ALL,
                         [b"CONFIG", b"SET", b"notify-keyspace-events", b"AKEmn"], LFU, NO_EXPIRY_TIMER)
        self.listener.talk([b"PSUBSCRIBE", b"__keyevent@*"])
        self.heard()

    def heard(self):
        """Messages since the last time, sorted: their order is that of hash tables."""
        self.listener.send(resp.encode([b"PING"]))
        frames = []
        end = time.monotonic() + 10
        while b"+PONG\r\n" not in frames:
            if self.listener.closed or time.monotonic() > end:
                raise OSError("the listener is gone")
            self.listener.read(1)
            more, rest = resp.split(self.listener.buf)
            self.listener.buf = bytearray(rest)
            frames += more
        return sorted(f for f in frames if f[:1] == b">")

    def shown(self):
        """What MONITOR showed of the worker between the last two looks at INFO."""
        lines, end = [], time.monotonic() + 10
        while sum(b'"INFO"' in line for line in lines) < 2:
            if self.monitor.closed or time.monotonic() > end:
                raise OSError("MONITOR is silent")
            self.monitor.read(1)
            more, rest = resp.split(self.monitor.buf)
            self.monitor.buf = bytearray(rest)
            lines += more
        first, last = [i for i, line in enumerate(lines) if b'"INFO"' in line][:2]
        return [line.split(b"]", 1)[1] for line in lines[first + 1:last] if b'"LIST" "ID"' not in line]

    def counts(self):
        """The figures of COUNTED, and by name those of commands and errors."""
        info = self.worker.talk([b"INFO", b"everything"])
        fields = dict(line.split(b":", 1) for line in info.split(b"\r\n") if b":" in line)
        calls = {name: [int(n) for n in FIGURES.match(text).groups() if n] for name, text in fields.items()
                 if name.startswith((b"cmdstat_", b"errorstat_")) and name != b"cmdstat_info"}
        return [int(fields[name]) for name in COUNTED], calls

    def run(self, args):
        """The reply, and the traces by name."""
        self.watcher.talk([b"UNWATCH"], [b"WATCH"] + (args[1:] or [b"x"]))
        before, calls_before = self.counts()
        reply = self.worker.talk(args)
        row = self.watcher.talk(LOOK + [self.worker.id])
        after, calls = self.counts()
        messages = self.heard()
        return reply, {
            "events": [m for m in messages if b"pmessage" in m],
            "forget": [m for m in messages if b"invalidate" in m],
            "watch": self.watcher.talk([b"MULTI"], [b"EXEC"]),
            "counts": [b - a for a, b in zip(before, after)],
            "calls": {name: n for name, n in calls.items() if n != calls_before.get(name)},
            "monitor": self.shown(),
            "freq": [self.watcher.talk([b"OBJECT", b"FREQ", key]) for key in args[1:5]],
            "client": re.findall(rb" (?:cmd|db|multi|flags)=\S*", row),
        }


def compare(observers, steps, findings):
    for o in observers:
        o.begin()
    for n, (_, args, _) in enumerate(steps):
        results = [o.run(args) for o in observers]
        (ours, left), (_, first), (_, second) = results
        if not all(canon.same(args, ours, reply, ()) for reply, _ in results):
            return n
        name = args[0].upper().decode("latin1")
        for what in left:
            if first[what] == second[what] != left[what] and (name, what) not in KNOWN:
                if (name, what) not in findings:
                    print("\nFINDING: %s of %s\n    ouro     %s\n    oracles  %s" % (
                        what, " ".join(resp.quote(a, 60) for a in args), left[what], first[what]), flush=True)
                findings[name, what] = findings.get((name, what), 0) + 1
    return len(steps)


def main():
    p = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    p.add_argument("--server", default=os.environ.get("OURO_SERVER") or "build/ouro-server")
    p.add_argument("--oracles", default=os.environ.get("OURO_ORACLES", "/tmp/ouro-oracles"))
    p.add_argument("--groups", default=GROUPS)
    p.add_argument("--seeds", default="1-10")
    p.add_argument("--commands", type=int, default=200)
    options = p.parse_args()
    low, _, high = options.seeds.partition("-")
    paths = oracle_paths(options.oracles)
    servers = [Server("ouro", os.path.abspath(options.server)), Server("redis70", paths["redis70"]),
               Server("valkey81", paths["valkey81"])]
    began, commands, findings = time.monotonic(), 0, {}
    try:
        observers = [Observer(s.start()) for s in servers]
        generators = [sequence.Generator([g]) for g in options.groups.split(",")]
        for seed in range(int(low), int(high or low) + 1):
            for generator in generators:
                steps = [s for s in generator.steps(seed, options.commands) if usable(s) and not waits(s[1])]
                commands += compare(observers, steps, findings)
    finally:
        for s in servers:
            s.stop()
    print("traces: %d commands in %.1f s, %d findings" % (commands, time.monotonic() - began, len(findings)))
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main())
