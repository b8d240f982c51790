"""Examples of docs/monitoring.md as a new user types them."""

import shutil

import pytest

from guide import Shell, answers, ask, own_ports, page
from harness import wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli")]


def test_what_happened_at_night(tmp_path):
    (port,), exchange = own_ports(6379)
    shell = Shell(tmp_path, exchange)
    try:
        shell("ouro-server --port 6379 --enable-debug-command yes &")
        wait_until(lambda: answers(port), 20)
        assert ask(port, "DEBUG", "HISTORY-FILE") == b"OK" and ask(port, "FLUSHALL") == b"OK"
        wait_until(lambda: any(ask(port, "HISTORY", "GET", "clients", "FROM", "-2s")[5]), 20)
        report, events, series, down = page("docs/monitoring.md", "Investigating an incident")
        said = shell(report)
        assert ", master, " in said and " to 03:" in said      # 03:20:00, or now if it is just then
        assert "FLUSHALL by " in shell(events)
        assert "memory_used" in shell(series)
        assert shell(down).startswith("history-%d.ouro, " % port)
    finally:
        shell.finish()
