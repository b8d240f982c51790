"""The first example of docs/replication.md as a new user types it; then reads on all replicas, and their lag."""

import json
import os
import shutil

import pytest

from guide import Shell, answers, ask, blocks, own_ports, page
from harness import BINARY, wait_until

TOOL = os.path.join(os.path.dirname(BINARY), "ouro-lag")
pytestmark = [pytest.mark.ouro_only, pytest.mark.slow,
              pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli"),
              pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-lag beside the server")]


@pytest.fixture
def shell(tmp_path):
    ports, exchange = own_ports(7101, 7102, 7103)
    run = Shell(tmp_path, exchange)
    run.ports = ports
    yield run
    run.finish()


def test_the_page_is_true(shell):
    import redis
    start, use, stop = blocks("docs/replication.md", "Quick start")
    master, *replicas = shell.ports
    said = shell.paste(start + use)
    assert said.startswith("OK\n2\nhello\n") and all("127.0.0.1:%d" % port in said for port in replicas), said

    # reads on all of them, writes on none
    with redis.Redis(port=master) as r:
        for i in range(1000):
            r.set("k%d" % i, i)
        assert r.wait(2, 10000) == 2
    for port in replicas:
        with redis.Redis(port=port) as r:
            assert r.mget("k%d" % i for i in range(1000)) == [b"%d" % i for i in range(1000)]
            with pytest.raises(redis.exceptions.ReadOnlyError):
                r.set("k0", "x")
            wait_until(lambda: r.info("replication")["slave_lag_ms"] >= 0, what="the replica knows its lag")
    look = json.loads(shell("ouro-lag 127.0.0.1:7101 --once --json"))
    assert len(look["replicas"]) == 2 and all(r["lag_ms"] < 10000 for r in look["replicas"])

    switch, = page("docs/replication.md", "Switching masters")
    assert shell(switch) == "OK\n"
    wait_until(lambda: ask(replicas[0], "ROLE")[0] == b"master", 20)
    shell.paste(stop)
    wait_until(lambda: not any(map(answers, shell.ports)), 30)
