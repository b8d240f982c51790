"""A pytest plugin that runs the tests in wanted.json, and writes their outcomes to outcomes.json. Both are in COMPATIBILITY_DIR."""

import json
import os
import pathlib

DIRECTORY = pathlib.Path(os.environ["COMPATIBILITY_DIR"])
OUTCOMES = {}


def pytest_collection_modifyitems(items):
    wanted = set(json.loads((DIRECTORY / "wanted.json").read_text()))
    items[:] = [item for item in items if {item.nodeid, "::".join(item.nodeid.partition("[")[0].split("::")[:2])} & wanted]


def pytest_runtest_logreport(report):
    if report.failed or OUTCOMES.get(report.nodeid, "passed") == "passed":
        OUTCOMES[report.nodeid] = report.outcome


def pytest_collectreport(report):
    if report.failed:
        OUTCOMES[report.nodeid] = "failed"


def pytest_sessionfinish(session):
    if not hasattr(session.config, "workerinput"):
        (DIRECTORY / "outcomes.json").write_text(json.dumps(OUTCOMES))
