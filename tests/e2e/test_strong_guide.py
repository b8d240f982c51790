"""Runs the examples of docs/strong.md exactly as the page prints them, except for the ports."""

import shutil

import pytest

from guide import Shell, answers, ask, blocks, own_ports
from harness import wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow, pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli")]
PAGE = "docs/strong.md"


@pytest.fixture
def shell(tmp_path):
    ports, exchange = own_ports(7101, 7102, 7103, 7301, 7302)
    made = Shell(tmp_path, exchange)
    made.ports = ports
    yield made
    made.finish()


def test_the_quick_start_and_the_recovery_of_a_stopped_shard(shell):
    start, stop = blocks(PAGE, "Quick start")
    assert shell.paste(start).split() == ["OK", "hello"]
    reason, *replies = shell.paste(blocks(PAGE, "When a shard stops")[0]).splitlines()
    assert reason.startswith("strong_reason:") and replies == ["OK", "hello"]
    shell(stop + "true")    # The master is already gone.
    wait_until(lambda: not answers(shell.ports[4]), what="the shutdown")


def test_strong_mode_is_turned_on_and_off_in_a_running_deployment(shell):
    nodes = shell.ports[:3]
    on, off = blocks(PAGE, "Turning it on and off")
    shell.paste(blocks("docs/replication.md", "Quick start")[0].replace("--dir 7101", "--dir 7101 --repl-diskless-sync-delay 0"))
    shell.paste(on)
    assert ask(nodes[0], "SET", "greeting", "hello") == b"OK"
    assert [ask(port, "GET", "greeting") for port in nodes] == [b"hello"] * 3
    shell.paste(off)
    assert all(b"strong_state:off" in ask(port, "INFO", "replication") for port in nodes)
    assert [ask(port, "GET", "greeting") for port in nodes] == [b"hello"] * 3
