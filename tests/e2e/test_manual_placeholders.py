"""The server recognizes every placeholder that the manual prints in place of a secret or a password."""

import pathlib
import re

import pytest

from harness import ROOT, free_port, run_once

pytestmark = pytest.mark.ouro_only

MANUAL = "\n".join(path.read_text("utf-8") for path in [pathlib.Path(ROOT, "README.md"), *sorted(pathlib.Path(ROOT, "docs").rglob("*.md"))])
PLACEHOLDER = r"(\$\{[A-Z_]+:\?\}|[A-Z][A-Z-]{2,}\b)"


def test_no_node_starts_with_a_secret_from_the_manual(tmp_path):
    secrets = set(re.findall(r"cluster-secret " + PLACEHOLDER, MANUAL))
    assert {"SECRET", "${CLUSTER_SECRET:?}"} <= secrets
    for secret in secrets:
        code, out, err = run_once("--bind", "127.0.0.1", "--port", free_port(), "--cluster-enabled", "yes", "--cluster-secret", secret, cwd=tmp_path)
        assert code == 1 and re.search(rb"is a placeholder|at least 16 bytes", out + err), secret


def test_doctor_knows_each_password_from_the_manual():
    printed = {("default", password) for password in re.findall(r"requirepass " + PLACEHOLDER, MANUAL)}
    printed |= set(re.findall(r"user ([\w-]+) on ['\"]?>" + PLACEHOLDER, MANUAL))
    known = set(re.findall(r'\{ "([\w-]+)", "(\S+)" \}', pathlib.Path(ROOT, "server/observe/doctor_collect_peers.c").read_text("utf-8")))
    assert len(printed) > 5 and printed <= known
