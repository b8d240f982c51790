"""The chart, its first release, and a parent chart that depends on it."""

import json
import pathlib
import shutil
import subprocess

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]
CHART = ROOT / "tools/chart"
OLD_RELEASE = "6a49b3b9"    # 0.3.0


def old_chart(directory):
    archive = subprocess.run(["git", "archive", OLD_RELEASE, "tools/chart"], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip("the history lacks release 0.3.0")
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return directory / "tools/chart"


def parent_chart(directory, aliases):
    shutil.copytree(CHART, directory / "parent/charts/ouro", dirs_exist_ok=True)
    (directory / "parent/Chart.yaml").write_text(json.dumps({
        "apiVersion": "v2", "name": "parent", "version": "1.0.0",
        "dependencies": [{"name": "ouro", "version": "*", "alias": alias} for alias in aliases]}))
    return directory / "parent"
