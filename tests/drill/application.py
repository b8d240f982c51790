"""Gateway clients that run transfers, a reliable queue and JSON documents across shards, and the checks of their data.

A transfer, a new job or a change of documents also appends to the lists of clients.py in the same transaction. The checks of those lists therefore apply
to it, and the final lists tell which balances, jobs and documents must exist. The clients move to new keys every few seconds, so a fault that
may split a transaction excuses only the keys of that period.
"""

import collections
import dataclasses
import json
import random

from base import now
from clients import LISTS, Client, Request
from resp import Error

PERIOD_SECONDS, ACCOUNTS = 3, 4
STAGES = ("waiting", "active", "done")
TRANSFER = """local from, to = redis.call('GET', KEYS[1]) or 0, redis.call('GET', KEYS[2]) or 0
redis.call('SET', KEYS[1], from - ARGV[1])
redis.call('RPUSH', KEYS[3], ARGV[2])
redis.call('SET', KEYS[2], to + ARGV[1])
return redis.call('RPUSH', KEYS[4], ARGV[2])"""
OPEN_TRANSFER = TRANSFER.replace("KEYS[", "ARGV[2 + ")
FINISH = "if redis.call('LREM', KEYS[1], 1, ARGV[1]) == 1 then redis.call('RPUSH', KEYS[2], ARGV[1]) end"


class Period:
    """The keys of a few seconds, and the requests that used them. Each key is in the slot of one of the lists."""

    def __init__(self, number):
        self.number, self.lists = number, random.Random(number).sample(LISTS, ACCOUNTS)
        self.accounts = {key: "balance:%d:%s" % (number, key) for key in self.lists}
        self.queue = ["%s:%d:%s" % (stage, number, key) for stage, key in zip(STAGES, self.lists)]
        self.documents = {key: "document:%d:%s" % (number, key) for key in self.lists}
        self.edits = []
        self.transfers, self.snapshots, self.jobs, self.takes, self.finishes = [], [], [], [], []

    def writes(self):
        return self.transfers + self.jobs + self.takes + self.finishes + self.edits


@dataclasses.dataclass
class Transfer(Request):
    amount: int = 0


class ApplicationClient(Client):
    def period(self):
        number = int(now() / PERIOD_SECONDS)
        return self.load.periods.setdefault(number, Period(number))

    def step(self):
        self.gateway = self.gateway or self.dice.choice(self.deployment.nodes)
        self.dice.choice(self.ACTIONS)(self, self.period())


class Teller(ApplicationClient):
    """Transfers between accounts that start at zero, reads all balances, adds jobs, and edits documents."""

    def new_transfer(self, period):
        request = self.new_write(Transfer(self.dice.sample(period.lists, 2), amount=self.dice.randint(1, 100)))
        period.transfers.append(request)
        return request, [period.accounts[key] for key in request.keys]

    def transfer_with_watch(self, period):
        request, accounts = self.new_transfer(period)
        request.begun, request.ended, request.node = now(), now(), self.gateway
        replies = self.send(self.gateway, [("UNWATCH",), ("WATCH", *accounts), ("MGET", *accounts)])
        request.error = next((reply for reply in replies if isinstance(reply, Error)), "")
        if not request.error:
            balances = [int(old or 0) + change for old, change in zip(replies[-1], (-request.amount, request.amount))]
            commands = [("MULTI",), *(("SET", *pair) for pair in zip(accounts, balances)),
                        *(("RPUSH", key, request.value) for key in request.keys), ("EXEC",)]
            if self.perform(request, self.gateway, commands, -1)[-1] is None:
                request.outcome = "refused"

    def transfer_with_script(self, period):
        request, accounts = self.new_transfer(period)
        keys, arguments = accounts + request.keys, [request.amount, request.value]
        script = self.dice.choice([(TRANSFER, len(keys), *keys, *arguments), (OPEN_TRANSFER, 0, *arguments, *keys)])
        request.undeclared_keys = script[0] == OPEN_TRANSFER
        self.perform(request, self.gateway, [("EVAL", *script)], 0)

    def read_balances(self, period):
        request = Request(period.lists)
        balances, = self.perform(request, self.gateway, [("MGET", *period.accounts.values())], 0)
        request.value = sum(int(balance or 0) for balance in balances) if request.outcome == "ok" else None
        period.snapshots.append(request)

    def add_job(self, period):
        request = self.new_write(Request(period.lists[:1]))
        period.jobs.append(request)
        self.perform(request, self.gateway, [("MULTI",), ("RPUSH", request.keys[0], request.value),
                                             ("RPUSH", period.queue[0], request.value), ("EXEC",)], -1)

    def edit_documents(self, period):
        """A release without JSON aborts the transaction."""
        request = self.new_write(Request(self.dice.sample(period.lists, 2)))
        period.edits.append(request)
        documents, value = [period.documents[key] for key in request.keys], json.dumps(request.value.decode())
        commands = [("RPUSH", key, request.value) for key in request.keys]
        for document in documents:
            commands += [("JSON.SET", document, "$", '{"values":[],"count":0}', "NX"), ("JSON.ARRAPPEND", document, "$.values", value),
                         ("JSON.NUMINCRBY", document, "$..count", 1)]
        commands.append(("JSON.MSET", documents[0], "$.last", value, documents[1], "$.last", value))
        self.perform(request, self.gateway, [("MULTI",), *commands, ("EXEC",)], -1)

    ACTIONS = (transfer_with_watch, transfer_with_script, read_balances, add_job, edit_documents)


class Worker(ApplicationClient):
    """Waits for a job, moves it to the active list, and then to the list of finished jobs."""

    def work(self, period):
        take = Request(period.lists[:2])
        period.takes.append(take)
        job, = self.perform(take, self.gateway, [("BLMOVE", *period.queue[:2], "LEFT", "RIGHT", 0.5)], 0)
        if take.outcome == "ok" and job:
            take.value, finish = job, Request(period.lists[1:3], job)
            period.finishes.append(finish)
            self.perform(finish, self.gateway, [("EVAL", FINISH, 2, *period.queue[1:], job)], 0)

    ACTIONS = (work,)


def requests(load):
    return [request for period in load.periods.values() for request in period.snapshots + period.takes + period.finishes]


def keys_of(load):
    """Returns the names of the strings, of the lists and of the documents. Documents are read only if JSON commands work."""
    periods = load.periods.values()
    has_json = any(edit.outcome == "ok" for period in periods for edit in period.edits)
    return ([key for period in periods for key in period.accounts.values()], [key for period in periods for key in period.queue],
            [key for period in periods for key in period.documents.values() if has_json])


# ---- Checks ----

def atomic_periods(history):
    return [period for period in history.drill.load.periods.values() if not any(map(history.may_be_split, period.writes()))]


def counts(history):
    periods = atomic_periods(history)
    return {"checked transfers": sum(history.copies(transfer) > 0 for period in periods for transfer in period.transfers),
            "checked jobs": sum(len(history.data[period.queue[-1]]) for period in periods),
            "checked document edits": sum(history.copies(edit) > 0 for period in periods for edit in period.edits)}


def wrong_balances(history):
    for period in atomic_periods(history):
        expected = collections.Counter()
        for transfer in filter(history.copies, period.transfers):
            expected.update(dict(zip(transfer.keys, (-transfer.amount, transfer.amount))))
        for key, account in period.accounts.items():
            if (balance := int(history.data[account] or 0)) != expected[key]:
                yield "%s is %d instead of %d" % (account, balance, expected[key])


def wrong_totals(history):
    return [read for period in atomic_periods(history) for read in period.snapshots if read.value]


def lost_or_duplicated_jobs(history):
    for period in atomic_periods(history):
        found = collections.Counter(job for key in period.queue for job in history.data[key])
        for job in period.jobs:
            if found[job.value] != history.copies(job):
                yield "%s is in the queue %d times" % (job, found[job.value])


def wrong_deliveries(history):
    """A job goes to one worker, stays finished, and leaves the waiting list only for a worker that asked for it."""
    for period in atomic_periods(history):
        _, active, done = (history.data[key] for key in period.queue)
        takes = collections.Counter(take.value for take in period.takes if take.value and not history.may_be_lost(take))
        yield from ("%s was delivered %d times" % pair for pair in takes.items() if pair[1] > 1)
        yield from ("%s is not finished" % finish for finish in period.finishes
                    if finish.outcome == "ok" and finish.value in takes and finish.value not in done and not history.may_be_lost(finish))
        undelivered = set(active + done) - {take.value for take in period.takes}
        if len(undelivered) > sum(take.outcome == "unknown" for take in period.takes):
            yield "no worker received %s from %s" % (sorted(undelivered), period.queue[0])


def wrong_documents(history):
    """A document has the edits that its list shows, in the same order."""
    for period in atomic_periods(history):
        edits = {edit.value for edit in period.edits}
        for key, document in period.documents.items():
            values = [value.decode() for value in history.lists[key] if value in edits]
            expected = {"values": values, "count": len(values), "last": values[-1]} if values else None
            if (found := json.loads(history.data.get(document) or "null")) != expected:
                yield "%s is %s instead of %s" % (document, found, expected)


CHECKS = [wrong_balances, wrong_totals, lost_or_duplicated_jobs, wrong_deliveries, wrong_documents]
