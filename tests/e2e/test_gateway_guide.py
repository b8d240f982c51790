"""Runs the examples of docs/gateway.md and docs/serve.md as the pages print them, except for the ports."""

import shutil

import pytest

from guide import Shell, blocks, own_ports, page
from harness import free_ports, wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow, pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli")]


def test_a_command_spans_the_shards_of_the_quick_start(tmp_path):
    base = -(-free_ports(24) // 10)
    shell = Shell(tmp_path, (r"\b70([01])(?=[1-3]\b|[{$])", lambda match: str(base + int(match[1]))))
    try:
        start, use, stop = blocks("docs/gateway.md", "Quick start")
        shell.paste(start)
        assert shell.paste(use).startswith("OK\n3\n12.50\nCROSSSLOT")
        assert sorted(shell("for n in 1 2 3; do redis-cli -p 700$n DBSIZE; done").split()) == ["0", "1", "1"]
        shell.paste(stop)
    finally:
        shell.finish()


def test_the_quick_start_of_serve(tmp_path):
    _, exchange = own_ports(6379, *range(7401, 7411))
    shell = Shell(tmp_path, exchange)
    try:
        serve, write, read, status = page("docs/serve.md", "Quick start")
        shell(serve + " -p 6379 --node-port 7401 >serve.log & echo $! >serve.pid")
        wait_until(lambda: "Ready" in shell("cat serve.log || true"), 60, 0.1)
        assert shell(write) + shell(read) == "OK\n3\n12.50\n"
        wait_until(lambda: shell(status + " || true").startswith("CLUSTER OK: 1 shard, 5 nodes"), 30, 0.2)
    finally:
        # The nodes outlive a supervisor that is killed, so it must stop them first.
        shell("kill $(cat serve.pid); while ps -o stat= -p $(cat serve.pid) | grep -qv Z; do sleep 0.1; done")
        shell.finish()
