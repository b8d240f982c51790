"""Which failures tools/test retries, and which of them fail the run."""

import os
import subprocess
import sys

import pytest

from harness import ROOT

FAILURES = """
from harness import check_exit_code, wait_until

def test_timeout(server):
    server.wait_log("never logged", 0.01)

def test_tool_timeout():
    check_exit_code(1, 0, "ouro-slots: gave up after 60 s")

def test_tool_crash():
    check_exit_code(-11, 0, "ouro-slots: gave up after 60 s")

def test_duration():
    assert 1.5 < 1

def test_wrong_reply(raw):
    assert raw.cmd("PING") == b"PANG"

def test_stale_counter(raw):
    assert raw.cmd("INCR", "n") > 1

def test_timeout_after_a_crash(server):
    server.process.kill()
    server.process.wait()
    wait_until(server.alive, 0.01)

def test_timeout_with_a_sanitizer_report():
    wait_until(lambda: False, 0.01, what="ERROR: AddressSanitizer: heap-use-after-free")
"""


def test_only_timeouts_and_measurements_may_be_retried(tmp_path):
    (tmp_path / "test_failures.py").write_text(FAILURES)
    env = {k: v for k, v in os.environ.items() if not k.startswith(("PYTEST_", "OURO_DURATIONS"))}
    env.update(OURO_FAILED_TESTS=str(tmp_path / "failed"), PYTHONPATH=os.path.join(ROOT, "tests/e2e"))
    subprocess.run([sys.executable, "-m", "pytest", "-p", "conftest"], cwd=tmp_path, env=env, timeout=120)
    failed, final = ({line.partition("::test_")[2] for line in (tmp_path / name).read_text().splitlines()}
                     for name in ("failed", "failed.final"))
    assert failed - final == {"timeout", "tool_timeout", "duration"}
    assert len(final) == 5


@pytest.mark.parametrize("failed, final, passes", [("new", "", True), ("new", "new", False), ("known", "", False),
                                                   ("", "", False), ("a b c d e", "", False)])
def test_a_final_failure_or_a_repeated_flake_fails_the_step(tmp_path, failed, final, passes):
    for name, words in ("failed", failed), ("failed.final", final), ("flaky", "known"):
        (tmp_path / name).write_text("".join(word + "\n" for word in words.split()))
    done = subprocess.run(["bash", "-c", '. "$0/tools/retry.sh"; retry_alone failed flaky retried true', ROOT], cwd=tmp_path)
    assert (done.returncode == 0) == passes
    assert (tmp_path / "retried").exists() == passes
