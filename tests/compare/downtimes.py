"""Reads and updates best-downtimes.txt, which keeps a longer outage from becoming the baseline when it is released."""

import dataclasses
import pathlib
import re

import conditions
import verdict

PATH = pathlib.Path(__file__).with_name("best-downtimes.txt")
SUBJECTS = "persistence", "size", "mode"    # The other conditions hardly change the length of an outage.
LINE = re.compile(r"(\S+) +(\S+) +(\d+(?:\.\d+)?) +(\d\S*|accepted: \S.*)")


@dataclasses.dataclass(frozen=True)
class Record:
    scenario: str
    conditions: tuple
    seconds: float
    source: str     # the version of a release, or "accepted: " and the reason

    @property
    def is_accepted(self):
        return self.source.startswith("accepted: ")

    @property
    def name(self):
        return "the accepted %g s" % self.seconds if self.is_accepted else "the %g s of %s" % (self.seconds, self.source)


def parse(text):
    """Raises ValueError for a malformed line."""
    records = []
    for line in filter(None, (line.strip() for line in text.splitlines() if not line.startswith("#"))):
        if not (match := LINE.fullmatch(line)):
            raise ValueError("%s needs a scenario, conditions, seconds, and a version or 'accepted: REASON' in '%s'" % (PATH.name, line))
        records.append(Record(match[1], tuple(conditions.parse(match[2])), float(match[3]), match[4]))
    return records


def find(records, case):
    """Returns the record that limits a case, or None. An accepted outage overrides the results of releases."""
    matching = [record for record in records if record.scenario == case.scenario.name and set(record.conditions) <= set(case.conditions)]
    if accepted := [record for record in matching if record.is_accepted]:
        return max(accepted, key=lambda record: record.seconds)
    return min(matching, key=lambda record: record.seconds, default=None)


def is_exemplary(run):
    """A short outage sets no standard if the server got it by giving up settled data, or if the scenario did not go as planned."""
    if "error" in run or run["served_after"] is None or run["rescued"]:
        return False
    return verdict.damages_settled_keys(run) is False and all(step["ok"] for step in run["steps"].values())


def updated(text, version, results):
    """Returns the file's text with the median of each pair of a case and its runs, wherever that is the best result so far."""
    records = parse(text)
    for case, runs in results:
        if not all(map(is_exemplary, runs)):
            continue
        seconds, best = verdict.median_run(runs)["seconds_without_writes"], find(records, case)
        if best and (best.is_accepted or best.seconds <= seconds):
            continue
        new = Record(case.scenario.name, tuple(getattr(case.conditions, subject) for subject in SUBJECTS), seconds, version)
        records = [old for old in records if (old.scenario, old.conditions) != (new.scenario, new.conditions)] + [new]
    comments = [line for line in text.splitlines() if line.startswith("#")]
    rows = ["%-48s %-32s %5.1f  %s" % (record.scenario, ",".join(record.conditions), record.seconds, record.source) for record in records]
    return "".join(line + "\n" for line in comments + sorted(rows))
