"""Gateway clients that send pipelines, and the checks of their order.

The gateway sends a pipeline as a bundle if it stays on one shard or only reads, and otherwise as a batch or one command at a time.
Each command appends to one of a few lists of clients.py, or reads its last value, so the checks of those lists apply too.
"""

import bisect
import collections
import itertools
from typing import Any, Iterator

from base import now
from clients import LISTS, REFUSALS, Client, Request, unpadded
from resp import Error

USED_LISTS = LISTS[::16]


class Pipeliner(Client):
    def step(self) -> None:
        self.gateway = self.gateway or self.dice.choice(self.deployment.nodes)
        size, form = self.dice.randint(2, 12), self.dice.choice(["one shard", "all shards", "reads", "reads"])
        keys = [self.dice.choice(USED_LISTS)] * size if form == "one shard" else self.dice.choices(USED_LISTS, k=size)
        self.connect(self.gateway)
        requests = [Request([key], begun=now(), outcome="unknown", node=self.gateway, by_gateway=True) for key in keys]
        writes = [] if form == "reads" else [self.new_write(request) for request in requests]
        reads = [] if writes else requests
        self.load.pipelines.append((writes, reads))
        self.load.reads.extend(reads)
        try:
            replies = self.send(self.gateway, [("RPUSH", *r.keys, r.value) if writes else ("LINDEX", *r.keys, -1) for r in requests])
        finally:
            for request in requests:
                request.ended = now()
        for request, reply in zip(requests, replies):
            if isinstance(reply, Error):
                request.outcome, request.error = "refused" if reply.code in REFUSALS else "unknown", reply
            else:
                request.outcome, request.value = "ok", request.value if writes else unpadded(reply)


def position(history: Any, request: Request) -> Any:
    """Returns the place of the request's value in its final list, -1 for an empty list, or None if the value is not there."""
    return -1 if request.value is None else history.positions[request.keys[0]].get(request.value)


def checked(history: Any, requests: list[Request], outcomes: tuple[str, ...]) -> list[Request]:
    return [request for request in requests if request.outcome in outcomes and not history.may_be_lost(request)]


def ordered_writes(history: Any) -> Iterator[tuple[Request, Request]]:
    for writes, _ in history.drill.load.pipelines:
        yield from itertools.combinations(checked(history, writes, ("ok", "unknown")), 2)


def note_bundles(drill: Any) -> None:
    """Releases without bundles lack the field."""
    for node in drill.deployment.nodes:
        if count := node.fields("INFO", "gateway").get("gateway_bundled_requests"):
            drill.bundled[node.process] = int(count)


def counts(history: Any) -> dict[str, int]:
    return {"checked pipelines": sum(len(checked(history, writes + reads, ("ok",))) > 1 for writes, reads in history.drill.load.pipelines),
            "bundled requests": sum(history.drill.bundled.values())}


def missing_bundles(history: Any) -> Iterator[str]:
    """Without bundles, the other checks would say nothing about them. With one shard, the clients may all use its master."""
    drill = history.drill
    if drill.bundled and not any(drill.bundled.values()) and not history.strong and drill.layout.shards > 1:
        yield "no node has received a bundle"


def reordered_pipelined_writes(history: Any) -> Iterator[str]:
    for earlier, later in ordered_writes(history):
        first, second = position(history, earlier), position(history, later)
        if second is not None and (first is None or (earlier.keys == later.keys and second < first)):
            yield "%s has overtaken %s" % (later, earlier)


def reordered_pipelined_reads(history: Any) -> Iterator[str]:
    """Once a read has seen a write, the later reads of its pipeline see that write and the earlier ones of the write's pipeline."""
    causes = collections.defaultdict(list)     # for two lists: a position in the first, and one that it implies in the second
    for earlier, later in ordered_writes(history):
        if None not in (pair := (position(history, later), position(history, earlier))):
            causes[later.keys[0], earlier.keys[0]].append(pair)
    implied = {}
    for keys, pairs in causes.items():
        pairs.sort()
        implied[keys] = [-1, *itertools.accumulate((cause for _, cause in pairs), max)]
    for _, reads in history.drill.load.pipelines:
        for earlier, later in itertools.combinations(checked(history, reads, ("ok",)), 2):
            first, second, keys = position(history, earlier), position(history, later), (earlier.keys[0], later.keys[0])
            if first is None or second is None:
                continue
            required = first if earlier.keys == later.keys else implied.get(keys, [-1])[bisect.bisect_left(causes[keys], (first + 1,))]
            if second < required:
                yield "the read of %s is older than the read of %s before it" % (later, earlier)


CHECKS = [reordered_pipelined_writes, reordered_pipelined_reads]
