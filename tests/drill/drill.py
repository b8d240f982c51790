"""One run of the drill, inside its own namespaces: deploy, load, play the schedule, and check."""

import collections
import math
import os
import random
import threading
import time
import traceback

import application
import archive
import checks
import clients
import data_checks
import hosts
import pipelines
import resumptions
import schedule
import tool
from base import Failure, note, now, spawn, wait_until_none
from deployment import Deployment
from events import EVENTS
from faults import Outage
from nodes import ADMIN
from resp import Connection, Error, slot_tags

CLUSTER_CLIENTS = [(clients.Client, False)] * 4
GATEWAY_CLIENTS = [(kind, True) for kind in (clients.Client, application.Teller, application.Worker)] * 2 + [(pipelines.Pipeliner, True)] * 2
COLLECTION_SIZE = 10000     # Larger ones would not fit in maxmemory.


class Drill:
    def __init__(self, seed, layout, build, progress):
        self.seed, self.layout, self.build, self.progress = seed, layout, build, progress
        self.dice = random.Random("%d events" % seed)
        self.failures, self.outages, self.counts = [], [], collections.Counter()
        self.deployment = self.load = self.fixed_data = self.archiver = None
        self.report, self.shards = None, []     # what status said, and the shards, before the current round
        self.round, self.threads, self.command_started = "setup", [], threading.Event()
        self.round_begun, self.stall_offsets = 0, {}
        self.repairs = []       # functions that end the faults that last for the whole round
        self.permits = []       # see resumptions.py
        self.saves = []         # the times of the snapshots that all nodes have taken
        self.bundled = {}       # by process: the requests that it has received in bundles
        self.finished = threading.Event()

    def fail(self, check, text):
        note("FAILED %s: %s" % (check, text))
        self.failures.append({"check": check, "round": self.round, "text": text})

    def abort(self, error):
        """Ends the run because of an exception in any thread."""
        if isinstance(error, Failure):
            self.fail(error.check, str(error))
        else:
            self.fail("drill", "".join(traceback.format_exception(error)))
        self.finished.set()

    def begin(self, text):
        self.round, self.round_begun = text, now()
        note("---- " + text)
        self.progress(text)

    def set_up(self):
        self.deployment = deployment = Deployment(self.layout, self.build)
        nodes = deployment.start_nodes([deployment.hosts[i % self.layout.hosts] for i in range(self.layout.nodes)])
        if self.layout.voter == "only":
            nodes += deployment.start_nodes(deployment.hosts[-1:], only_votes=True)
        if (result := tool.slots(deployment, "create", *map(deployment.endpoint, nodes), "--replicas", self.layout.replicas)).code:
            raise Failure("command", str(result))
        checks.await_recovery(deployment)
        self.archiver = archive.Archiver(deployment, by_gateway=self.seed % 2 == 0)
        self.fixed_data = clients.choose_fixed_data(self.layout, deployment.ranges(), random.Random("%d data" % self.seed))
        # On an overloaded machine, this burst can stall a node and cause a failover.
        if problem := wait_until_none(lambda: clients.write_missing(deployment, self.fixed_data), checks.RECOVERY_SECONDS, 1):
            raise Failure("data", "The initial data cannot be written: " + problem)
        self.add_ballast()
        self.save_snapshots()
        note("the fixed data is written")
        self.archiver.since = time.time()
        self.load = clients.Load(deployment, self.seed, CLUSTER_CLIENTS + GATEWAY_CLIENTS)
        time.sleep(1)
        self.settle()

    def add_ballast(self):
        for shard in self.deployment.shards():
            commands = list(self.layout.conditions.ballast(slot_tags()[shard.last], COLLECTION_SIZE))
            if errors := [reply for reply in Connection(shard.master.address, ADMIN, 60).pipeline(commands) if isinstance(reply, Error)]:
                raise Failure("data", "The ballast cannot be written: " + errors[0])

    def save_snapshots(self, replicas_too=True):
        if self.layout.conditions.persistence == "aof":
            return
        begun, masters = now(), [shard.master for shard in self.deployment.shards()]
        for node in self.deployment.nodes if replicas_too else masters:
            if wait_until_none(lambda: not node.save(), checks.RECOVERY_SECONDS):
                raise Failure("data", "%s cannot save a snapshot." % node.name)
        self.saves += [begun] * replicas_too

    def extend_outages(self):
        """Without an append-only file, a fault that hits every copy of a shard can lose all writes since the oldest snapshot."""
        for outage in self.outages:
            if outage.compound and self.saves:
                outage.begun = max(saved for saved in self.saves if saved <= outage.begun)

    def note_stalls(self):
        """A node that has stalled on an overloaded machine has had a freeze that is not in the schedule. Records those that the
        nodes have logged since the last call, and returns whether there are any."""
        current = [outage for outage in self.outages if outage.begun >= self.round_begun]
        scheduled = [node for outage in current if outage.kind != "stall" for node in outage.nodes]
        nodes = [node for node in self.deployment.nodes if node not in scheduled]
        stalled = [node for node in nodes if any(checks.log_times([node], self.stall_offsets, r"Process stalled for \d{4,} ms"))]
        self.stall_offsets = {node: node.log.stat().st_size for node in self.deployment.nodes}
        if stalled:
            note("stalled for over a second: " + ", ".join(node.name for node in stalled))
            self.counts["unscheduled stalls"] += len(stalled)
            self.outages.append(Outage("stall", "stall", [], stalled, bool(current), {}, self.round_begun))
        return bool(stalled)

    def settle(self):
        self.report = checks.settle(self)
        if self.layout.voter != "no":
            self.report = checks.await_safety(self, self.report)
        self.note_stalls()
        pipelines.note_bundles(self)
        self.shards = self.deployment.complete_shards()
        for outage in self.outages:
            outage.ended = min(outage.ended, now())

    def await_other_events(self):
        for thread in self.threads:
            if thread is not threading.current_thread():
                thread.join()

    def play_event(self, event):
        if EVENTS[event.name].places:
            self.command_started.wait()
        time.sleep(event.after)
        note("%s %s begins" % (event.name, event.target or "event"))
        EVENTS[event.name].run(self, event)
        note("%s %s has ended" % (event.name, event.target or "event"))

    def play_round(self, events):
        log_offsets = {node: node.log.stat().st_size for node in self.deployment.nodes + self.deployment.former_nodes}
        self.command_started = threading.Event()
        if all(EVENTS[event.name].places for event in events):
            self.command_started.set()
        self.threads = [threading.Thread(target=self.play_event, args=(event,), daemon=True) for event in events]
        for thread in self.threads:
            thread.start()
        self.await_other_events()
        self.settle()
        if self.layout.mode == "default":
            resumptions.review_round(self, log_offsets)
        while self.repairs:
            self.repairs.pop()()

    def read_data(self):
        return data_checks.read_cluster(self.deployment, data_checks.reads(self))

    def check_archive(self, history):
        archive.restore_random_seconds(history, self.archiver.finish(self))

    def check_data(self):
        self.load.stop()
        data = {}

        def unreadable():
            try:
                data.update(self.read_data())
            except OSError as error:
                return error

        if error := wait_until_none(unreadable, checks.FAILOVER_SECONDS, 1):
            raise Failure("data", str(error))
        self.extend_outages()
        history = data_checks.History(self, data)
        self.counts.update({"acknowledged writes": len(history.acknowledged), "lost writes": len(history.lost), **application.counts(history),
                            **pipelines.counts(history)})
        self.apply(data_checks.DATA_CHECKS, history)
        self.check_archive(history)

    def apply(self, functions, subject):
        for function in functions:
            if found := list(function(subject)):
                self.fail(function.__name__.replace("_", " "), "%d, such as %s" % (len(found), "; ".join(map(str, found[:3]))))

    def play(self, text):
        self.set_up()
        for number, (part, events) in enumerate(schedule.parse(text), 1):
            self.save_snapshots(self.layout.conditions.persistence == "snapshots" or number % 3 == 0)
            self.begin(part)
            self.play_round(events)
        self.begin("final checks")
        self.check_data()
        self.finished.set()

    def run(self, text):
        hosts.prepare_mounts()
        threading.excepthook = lambda hook: self.finished.is_set() or self.abort(hook.exc_value)
        spawn(self.play, text)
        self.finished.wait()
        if self.deployment:
            for node in self.deployment.nodes:
                if node.process:
                    if self.failures:
                        node.save_state()
                    node.kill()
            self.apply(checks.NODE_CHECKS, self.deployment)
            self.counts["MB in the largest node"] = max((node.peak_bytes for node in self.deployment.nodes), default=0) >> 20
        return {"failures": list(self.failures), "counts": dict(+self.counts), "seconds": round(now()),
                "cpu_seconds": math.ceil(sum(os.times()[:4]))}
