"""Saves and loads that outlast the timeouts, as they do with gigabytes of data. The delay directives stand in for the size."""

import contextlib
import os

import pytest

from harness import pass_time, wait_until
from replication_harness import FAST, Proxy, Redis, caught_up, of_master

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

VALKEY = os.environ.get("VALKEY91")


class DistantLink(Proxy):
    """On loopback, the answer to a replica's ACK often arrives before the replica checks its timers."""

    def pump(self, src, dst, slow):
        with contextlib.suppress(OSError):
            while data := src.recv(65536):
                pass_time(0.02)
                dst.sendall(data)
        with contextlib.suppress(OSError):
            dst.shutdown(2)


@pytest.fixture
def valkey():
    if not VALKEY:
        pytest.skip("VALKEY91 is not set")
    with contextlib.ExitStack() as stack:
        def start(args=()):
            server = Redis(args, VALKEY)
            stack.callback(server.finish)
            server.start()
            return server
        yield start


@pytest.mark.parametrize("kind", ["ouro", "valkey"])
def test_a_load_that_outlasts_repl_timeout_needs_one_sync(start, request, kind):
    args = [*FAST, "--repl-ping-replica-period", "1", "--repl-backlog-size", "16kb"]
    master = start(args) if kind == "ouro" else request.getfixturevalue("valkey")(args)
    master.redis().mset({"key%d" % i: i for i in range(400)})
    with contextlib.closing(DistantLink(master.port)) as link:
        replica = start([*of_master(link.port), "--repl-timeout", "3", "--key-load-delay", "10000"])
        wait_until(lambda: "Loading DB in memory" in replica.output())
        master.redis().set("more than the backlog", "x" * 100000)
        wait_until(lambda: "Finished with success" in replica.output(), 30)
        caught_up(master, replica)
    assert "MASTER timeout" not in replica.output()
    stats = master.info("stats")
    assert (stats["sync_full"], stats["sync_partial_ok"]) == ("1", "0")
