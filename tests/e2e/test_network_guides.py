"""Examples of docs/tls.md and docs/metrics.md as a new user types them."""

import shutil

import pytest

from guide import Shell, answers, blocks, own_ports, page
from harness import wait_until

pytestmark = [pytest.mark.ouro_only,
              pytest.mark.skipif(not all(map(shutil.which, ("redis-cli", "openssl"))), reason="no redis-cli or openssl")]


@pytest.fixture
def shell(tmp_path):
    ports, exchange = own_ports(6379, 7301, 9121)
    run = Shell(tmp_path, exchange)
    run.ports = ports
    yield run
    run.finish()


def test_tls_quick_start(shell):
    make, serve = blocks("docs/tls.md", "Quick start")
    shell.paste(make)
    assert shell.paste(serve + "wait\n") == "PONG\n"      # wait returns only if the example stops its server


@pytest.mark.skipif(not shutil.which("curl"), reason="no curl")
def test_metrics(shell):
    shell("ouro-server --port 6379 --http-port 9121 &")
    wait_until(lambda: answers(shell.ports[0]), 20)
    *_, metrics, health, user = page("docs/metrics.md", "Enabling the HTTP port")
    assert "\nredis_up 1\n" in shell(metrics) and shell(health + " 2>/dev/null").strip() == "ok"
    assert shell(user) == "OK\n"
