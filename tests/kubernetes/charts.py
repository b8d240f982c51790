"""The chart, its earlier releases, and a parent chart that depends on it."""

import json
import pathlib
import shutil
import subprocess

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]
CHART = ROOT / "tools/chart"
LATEST_COMMIT, LATEST_VERSION = (ROOT / "tests/releases.txt").read_text().split()[-2:]
LAST_WITH_STRONG_FALSE = "477a0165"     # The chart 0.6.0, in which "strong: false" is a default


def old_chart(directory, commit):
    archive = subprocess.run(["git", "archive", commit, "tools/chart"], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip("the history lacks " + commit)
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return directory / "tools/chart"


def parent_chart(directory, aliases, chart=CHART):
    shutil.copytree(chart, directory / "parent/charts/ouro", dirs_exist_ok=True)
    (directory / "parent/Chart.yaml").write_text(json.dumps({
        "apiVersion": "v2", "name": "parent", "version": "1.0.0",
        "dependencies": [{"name": "ouro", "version": "*", "alias": alias} for alias in aliases]}))
    return directory / "parent"
