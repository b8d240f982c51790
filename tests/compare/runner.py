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

    @functools.cached_property
    def digest(self):
        return hashlib.sha256(self.path.read_bytes()).hexdigest()


class Runner:
    def __init__(self, jobs, directory, slow_disk, is_lazy):
        self.pool = concurrent.futures.ThreadPoolExecutor(jobs)
        self.directory, self.slow_disk, self.starting = directory, slow_disk, threading.Lock()
        self.is_lazy = is_lazy

    def play(self, scenario, program, attempt):
        """Returns the result of one run. It is saved with its logs, under a name that depends on the program and the scenario."""
        identity = repr((program.digest, inspect.getsource(scenario.play), scenario.summary, scenario.settings, scenario.options))
        logs = self.directory / scenario.name / ("%s-%d-%d" % (hashlib.sha256(identity.encode()).hexdigest()[:12], program.series, attempt))
        saved = logs / "result.json"
        if not saved.exists() or "error" in json.loads(saved.read_text()):
            logs.mkdir(parents=True, exist_ok=True)
            saved.write_text(json.dumps({"error": "The run left no result."}))
            with self.starting:
                time.sleep(START_INTERVAL_SECONDS)
            try:
                subprocess.run([*NAMESPACES, sys.executable, pathlib.Path(__file__).with_name("inside.py"), scenario.name, program.path,
                                self.slow_disk, logs], stdin=subprocess.DEVNULL, stdout=sys.stderr, timeout=RUN_SECONDS)
            except subprocess.TimeoutExpired:
                saved.write_text(json.dumps({"error": "The run did not end within %d seconds." % RUN_SECONDS}))
        return {**json.loads(saved.read_text()), "logs": str(logs)}

    def play_all(self, scenario, runs, programs, count):
        """Extends the list of results of each program to `count`."""
        futures = [(program, self.pool.submit(self.play, scenario, program, attempt))
                   for program in programs for attempt in range(len(runs[program]), count)]
        for program, future in futures:
            runs[program].append(future.result())

    def compare(self, scenario, subjects, programs, is_known):
        """Compares each subject with the other programs. A known failure is not repeated."""
        runs = {program: [] for program in programs}
        if self.is_lazy:
            first = [program for program in programs if program in subjects or program == programs[-1]]
            self.play_all(scenario, runs, first, 1)
            if all(verdict.is_flawless(runs[ours][0]) for ours in subjects) and "error" not in runs[programs[-1]][0]:
                programs, runs = first, {program: runs[program] for program in first}
        self.play_all(scenario, runs, programs, 1)
        pairs = [(ours, theirs) for ours in subjects for theirs in programs if ours != theirs]
        if all("error" in runs[theirs][0] for _, theirs in pairs):     # A run that ended with an error is played again.
            runs = {program: [] if "error" in runs[program][0] else runs[program] for program in programs}
            self.play_all(scenario, runs, programs, 1)
        suspects = [(ours, theirs) for ours, theirs in pairs if verdict.differences(runs[ours][0], runs[theirs][0])]
        if not is_known:
            self.play_all(scenario, runs, {program for pair in suspects for program in pair}, RUNS_TO_CONFIRM)
        findings = [{"program": ours.name, "peer": theirs.name, "confirmed": verdict.is_confirmed(runs[ours], runs[theirs]),
                     "differences": sorted(verdict.differences(runs[ours][0], runs[theirs][0]))} for ours, theirs in suspects]
        if all("error" in runs[theirs][0] for _, theirs in pairs):
            outcome = "no peer"
        elif any(finding["confirmed"] for finding in findings):
            outcome = "known failure" if is_known else "failed"
        else:
            outcome = "passed"
        return {"scenario": scenario.name, "summary": scenario.summary, "result": outcome, "listed_as_known": is_known,
                "findings": findings, "runs": {program.name: results for program, results in runs.items()}}
