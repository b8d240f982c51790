"""Runs the examples of docs/settings.md in their order."""

import re
import shutil

import pytest

from guide import Shell, ask, blocks, own_ports
from harness import wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow,
              pytest.mark.skipif(not shutil.which("redis-cli") or not shutil.which("openssl"), reason="no redis-cli or openssl")]
PAGE = "docs/settings.md"


def test_the_examples_have_the_results_that_the_page_describes(tmp_path):
    ports, port_of = own_ports(7001, 7002, 7003)
    shell = Shell(tmp_path, port_of)
    try:
        for block in blocks(PAGE, "Example"):
            shell.paste(block)
        title = "Finding out where a value comes from"
        shown = re.sub(*port_of, *blocks(PAGE, title, "text")).replace("/home/you", str(tmp_path))
        assert sorted(shell.paste(*blocks(PAGE, title)).splitlines()) == sorted(shown.splitlines())

        shell.paste(blocks(PAGE, "Managing users and settings only with files")[0])
        wait_until(lambda: "There is no shared entry" in shell("ouro-slots config 127.0.0.1:7001 explain"), 30)
        for port in ports:
            assert ask(port, "CONFIG", "GET", "maxmemory")[1] == b"209715200"
            assert ask(port, "AUTH", "app", "second") == b"OK" and "WRONGPASS" in ask(port, "AUTH", "app", "first")
        shell.paste(*blocks(PAGE, "Backups"))
    finally:
        shell.finish()
