"""Reads known-failures.txt, and decides the result of a run."""

import collections
import re

Known = collections.namedtuple("Known", "name check needs pattern")


def parse(text):
    """Raises ValueError for a line that is not valid."""
    entries = []
    for line in text.splitlines():
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        fields = [field.strip() for field in line.split("|", 3)]
        if len(fields) != 4 or not all(fields[:2]):
            raise ValueError("'%s' is not NAME | CHECK | NEEDS | PATTERN" % line)
        try:
            entries.append(Known(fields[0], fields[1], set(fields[2].split()), re.compile(fields[3])))
        except re.error as error:
            raise ValueError("the pattern of '%s' is not valid: %s" % (fields[0], error))
    return entries


def mark(failures, entries, words):
    """Gives each failure the name of the first entry that describes it, or None. `words` describe the run."""
    for failure in failures:
        failure["known"] = next((entry.name for entry in entries
                                 if entry.check == failure["check"] and entry.needs <= words and entry.pattern.search(failure["text"])), None)


def verdict(failures):
    unknown = [failure for failure in failures if not failure["known"]]
    if any(not failure["in_doubt"] for failure in unknown):
        return "failed"
    if unknown:
        return "inconclusive"
    return "known" if failures else "passed"
