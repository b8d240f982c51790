"""A crash of any Ouro program fails its test, even if the program is restarted and its output is discarded."""

import os
import subprocess
import sys

import pytest

from harness import BINARY

pytestmark = [pytest.mark.ouro_only, pytest.mark.crashes]
HERE = os.path.dirname(os.path.abspath(__file__))
CASES = """
import os, signal, subprocess
from fixtures import *
from fixtures import _conditions
from harness import BINARY, free_port, wait_until
from guide import answers, ask

def test_tool(server, tmp_path):
    script = '"$0" archive "$1" archive >log 2>&1 & until grep -q Archiving log; do sleep 0.05; done; kill -SEGV $!; wait; true'
    subprocess.run(["sh", "-c", "ulimit -c 0; " + script, os.path.dirname(BINARY) + "/ouro-slots", "127.0.0.1:%d" % server.port],
                   cwd=tmp_path, check=True, timeout=60)

def test_server(tmp_path):
    port = free_port()
    with subprocess.Popen(["sh", "-c", 'ulimit -c 0; "$0" --port $1 --bind 127.0.0.1 --crash-log-enabled no >/dev/null; true',
                           BINARY, str(port)], cwd=tmp_path):
        wait_until(lambda: answers(port), 60)
        os.kill(int(ask(port, "INFO").split(b"process_id:")[1].split()[0]), signal.SIGSEGV)

def test_nothing_crashes(server):
    pass
"""


def test_hidden_crashes_fail_their_own_tests(tmp_path):
    (tmp_path / "test_cases.py").write_text(CASES)
    said = subprocess.run([sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-rE", "--basetemp", "cases"], cwd=tmp_path,
                          text=True, env={**os.environ, "PYTHONPATH": HERE, "OURO_SERVER": BINARY}, capture_output=True, timeout=180,
                          check=False).stdout
    assert "3 passed" in said and "2 errors" in said, said
    assert "ERROR test_cases.py::test_tool" in said and "ERROR test_cases.py::test_server" in said and "crashed: SIGSEGV" in said
