"""Plays scenarios on the compared programs, many at once, and repeats a difference before it counts."""

import concurrent.futures
import dataclasses
import functools
import hashlib
import inspect
import json
import pathlib
import subprocess
import sys
import threading
import time

import verdict
from isolation import NAMESPACES

RUNS_TO_CONFIRM = 3
RUN_SECONDS = 600
DOWN_LONGER = "is down much longer"
START_INTERVAL_SECONDS = 0.25   # A run uses most of its CPU time while it deploys.


@dataclasses.dataclass(frozen=True)
class Program:
    name: str
    path: pathlib.Path
    series: int = 0     # tells the runs of one program apart when it is compared with itself
    limits_downtime: bool = False

    @functools.cached_property
    def digest(self):
        return hashlib.sha256(self.path.read_bytes()).hexdigest()


def finding(ours, standard, differences, is_confirmed):
    return {"program": ours.name, "peer": standard.name, "differences": sorted(differences), "confirmed": is_confirmed}


class Runner:
    def __init__(self, jobs, directory, helpers):
        self.pool = concurrent.futures.ThreadPoolExecutor(jobs)
        self.directory, self.helpers, self.starting = directory, helpers, threading.Lock()

    def play(self, case, program, attempt):
        """Returns the result of one run. It is saved with its logs, under a name that depends on the program and the case."""
        scenario, conditions = case.scenario, str(case.conditions)
        identity = repr((program.digest, inspect.getsource(scenario.play), scenario.summary, scenario.settings, scenario.options))
        logs = self.directory / scenario.name / conditions / ("%s-%d-%d" % (hashlib.sha256(identity.encode()).hexdigest()[:12], program.series, attempt))
        saved = logs / "result.json"
        if not saved.exists() or "error" in json.loads(saved.read_text()):
            logs.mkdir(parents=True, exist_ok=True)
            saved.write_text(json.dumps({"error": "The run left no result."}))
            with self.starting:
                time.sleep(START_INTERVAL_SECONDS)
            try:
                subprocess.run([*NAMESPACES, sys.executable, pathlib.Path(__file__).with_name("inside.py"), scenario.name, conditions,
                                program.path, self.helpers, logs], stdin=subprocess.DEVNULL, stdout=sys.stderr, timeout=RUN_SECONDS)
            except subprocess.TimeoutExpired:
                saved.write_text(json.dumps({"error": "The run did not end within %d seconds." % RUN_SECONDS}))
        return {**json.loads(saved.read_text()), "logs": str(logs)}

    def play_all(self, case, runs, programs, count):
        """Extends the list of results of each program to `count`."""
        futures = [(program, self.pool.submit(self.play, case, program, attempt))
                   for program in programs for attempt in range(len(runs[program]), count)]
        for program, future in futures:
            runs[program].append(future.result())

    def compare(self, case, subjects, programs, is_known, record=None):
        """Compares each subject with the other programs, and with a record of downtimes.py. A known failure is not repeated."""
        runs = {program: [] for program in programs}
        self.play_all(case, runs, programs, 1)
        pairs = [(ours, theirs) for ours in subjects for theirs in programs if ours != theirs]
        if all("error" in runs[theirs][0] for _, theirs in pairs):     # A run that ended with an error is played again.
            runs = {program: [] if "error" in runs[program][0] else runs[program] for program in programs}
            self.play_all(case, runs, programs, 1)
        damaged = {(ours, theirs): found for ours, theirs in pairs if (found := verdict.differences(runs[ours][0], runs[theirs][0]))}
        is_accepted = record is not None and record.is_accepted
        behind_peer = [(ours, theirs) for ours, theirs in pairs
                       if theirs.limits_downtime and not is_accepted and verdict.is_down_longer(runs[ours], runs[theirs])]
        behind_record = [ours for ours in subjects if record and verdict.is_down_longer_than(runs[ours], record.seconds)]
        if not is_known:
            self.play_all(case, runs, {program for pair in [*damaged, *behind_peer] for program in pair} | set(behind_record), RUNS_TO_CONFIRM)

        findings = [finding(ours, theirs, found, verdict.is_confirmed(runs[ours], runs[theirs])) for (ours, theirs), found in damaged.items()]
        findings += [finding(ours, theirs, [DOWN_LONGER], verdict.is_down_longer(runs[ours], runs[theirs])) for ours, theirs in behind_peer]
        findings += [finding(ours, record, [DOWN_LONGER], verdict.is_down_longer_than(runs[ours], record.seconds)) for ours in behind_record]
        if any(each["confirmed"] for each in findings):
            outcome = "known failure" if is_known else "failed"
        elif all("error" in runs[theirs][0] for _, theirs in pairs):
            outcome = "no peer"
        else:
            outcome = "passed"
        return {"scenario": case.scenario.name, "conditions": str(case.conditions), "summary": case.scenario.summary, "result": outcome,
                "listed_as_known": is_known, "findings": findings,
                "runs": {program.name: results for program, results in runs.items()}}
