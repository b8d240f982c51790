"""Finds the programs of the earlier releases in tests/releases.txt, which tests/get-releases builds in OURO_RELEASES."""

import os
from pathlib import Path

import pytest

COMMITS = [line.split()[0] for line in (Path(__file__).parent.parent / "releases.txt").read_text().splitlines() if line[0] != "#"]
LATEST = COMMITS[-1]


def program(commit, name="ouro-server"):
    """Returns the path of a release's program, or None if the release is not built."""
    assert commit in COMMITS, "tests/releases.txt lacks " + commit
    directory = os.environ.get("OURO_RELEASES")
    path = directory and os.path.join(directory, commit, "build", name)
    return path if path and os.access(path, os.X_OK) else None


def needs(commit):
    """Returns a mark that skips a test if the release is not built."""
    return pytest.mark.skipif(not program(commit), reason="no release " + commit)


def server(commit):
    """Returns a release's server as a parameter of a test."""
    return pytest.param(program(commit), id=commit, marks=needs(commit))


def since(commit):
    """Returns the commits of a release and of all later ones."""
    return COMMITS[COMMITS.index(commit):]


def servers_since(commit):
    """Returns the servers of a release and of all later ones as parameters of a test."""
    return [server(later) for later in since(commit)]
