"""Loads the fixtures of fixtures.py, adds the option --suite, and writes the reports that tools/test asks for.

OURO_FAILED_TESTS names a file that receives the names of failed tests. OURO_DURATIONS names a file that receives the run
time of each file and each test.
"""

import collections
import os
import sys

import pytest

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, HERE)

import suites  # noqa: E402
from fixtures import *  # noqa: E402,F401,F403
from fixtures import _conditions, _session_server  # noqa: E402,F401

_seconds = collections.Counter()


def pytest_addoption(parser):
    parser.addoption("--suite", choices=sorted(suites.SUITES), help="run one suite of suites.py, longest files first")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    name = config.getoption("--suite", None)
    if name:
        items[:] = suites.longest_files_first(list(filter(suites.SUITES[name], items)))


def _report_path(variable):
    """Only the controlling process writes reports; it sees the results of all workers."""
    return None if "PYTEST_XDIST_WORKER" in os.environ else os.environ.get(variable)


def _note_failure(report):
    path = _report_path("OURO_FAILED_TESTS")
    if path and report.failed:
        with open(path, "a", encoding="utf-8") as f:
            f.write(os.path.join(HERE, report.nodeid) + "\n")


def pytest_collectreport(report):
    _note_failure(report)


def pytest_runtest_logreport(report):
    _note_failure(report)
    _seconds[report.nodeid] += report.duration


def pytest_sessionfinish():
    path = _report_path("OURO_DURATIONS")
    if not path:
        return
    files = collections.Counter()
    for test, seconds in _seconds.items():
        files[test.partition("::")[0]] += seconds
    with open(path, "w", encoding="utf-8") as f:
        for name, seconds in files.most_common() + _seconds.most_common():
            f.write("%8.2f s  %s\n" % (seconds, name))
