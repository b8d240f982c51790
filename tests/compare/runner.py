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
START_INTERVAL_SECONDS = 0.25   # A run uses most of its CPU time while it deploys.


@dataclasses.dataclass(frozen=True)
class Program:
    name: str
    path: pathlib.Path
    series: int = 0     # tells the runs of one program apart when it is compared with itself
    is_old: bool = False    # a release before the latest
    limits_downtime: bool = False

    @functools.cached_property
    def digest(self):
        return hashlib.sha256(self.path.read_bytes()).hexdigest()


class Runner:
    def __init__(self, jobs, directory, helpers, is_lazy):
        self.pool = concurrent.futures.ThreadPoolExecutor(jobs)
        self.directory, self.helpers, self.starting = directory, helpers, threading.Lock()
        self.is_lazy = is_lazy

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

    def compare(self, case, subjects, programs, is_known):
        """Compares each subject with the other programs. A known failure is not repeated."""
        runs = {program: [] for program in programs}
        if self.is_lazy:
            first = [program for program in programs if not program.is_old]
            self.play_all(case, runs, first, 1)
            if all(verdict.is_flawless(runs[ours][0]) for ours in subjects) and any("error" not in runs[peer][0] for peer in first if peer not in subjects):
                programs, runs = first, {program: runs[program] for program in first}
        self.play_all(case, runs, programs, 1)
        pairs = [(ours, theirs) for ours in subjects for theirs in programs if ours != theirs]
        if all("error" in runs[theirs][0] for _, theirs in pairs):     # A run that ended with an error is played again.
            runs = {program: [] if "error" in runs[program][0] else runs[program] for program in programs}
            self.play_all(case, runs, programs, 1)
        suspects = {(ours, theirs): found for ours, theirs in pairs
                    if (found := verdict.differences(runs[ours][0], runs[theirs][0], theirs.limits_downtime))}
        if not is_known:
            self.play_all(case, runs, {program for pair in suspects for program in pair}, RUNS_TO_CONFIRM)
        findings = [{"program": ours.name, "peer": theirs.name, "differences": sorted(found),
                     "confirmed": verdict.is_confirmed(runs[ours], runs[theirs], theirs.limits_downtime)}
                    for (ours, theirs), found in suspects.items()]
        if any(finding["confirmed"] for finding in findings):
            outcome = "known failure" if is_known else "failed"
        elif all("error" in runs[theirs][0] for _, theirs in pairs):
            outcome = "no peer"
        else:
            outcome = "passed"
        return {"scenario": case.scenario.name, "conditions": str(case.conditions), "summary": case.scenario.summary, "result": outcome,
                "listed_as_known": is_known, "findings": findings,
                "runs": {program.name: results for program, results in runs.items()}}
