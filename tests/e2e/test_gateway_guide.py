"""Runs the examples of docs/gateway.md as the page prints them, except for the ports."""

import shutil

import pytest

from guide import Shell, own_ports, page
from harness import wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow, pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli")]


def test_the_quick_start(tmp_path):
    _, exchange = own_ports(6379, *range(7401, 7411))
    shell = Shell(tmp_path, exchange)
    try:
        serve, write, read, status = page("docs/gateway.md", "Quick start")
        shell(serve + " -p 6379 --node-port 7401 >serve.log &")
        wait_until(lambda: "Ready" in shell("cat serve.log || true"), 60, 0.1)
        assert shell(write) + shell(read) == "OK\n3\n12.50\n"
        wait_until(lambda: shell(status + " || true").startswith("CLUSTER OK: 1 shard, 5 nodes"), 30, 0.2)
    finally:
        shell.finish()
