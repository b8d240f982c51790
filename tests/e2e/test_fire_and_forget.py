"""A client that writes and never reads loses no request on a full server."""

import pytest

from harness import encode, wait_until
from test_stalled_clients import CACHE, MB, MGET, connect, fill, stat, wait_until_nothing_runs

pytestmark = pytest.mark.ouro_only


def increment_without_reading(c, server):
    """Returns when the server has run every request, and has over 2 MB of unread replies."""
    c.send(encode(["CLIENT", "SETNAME", "writer"]) + encode(["SET", "counter", 10 ** 18]))
    sent, client = 0, server.redis()
    while not any(row["name"] == "writer" and int(row["omem"]) > 2 * MB for row in client.client_list()):
        c.send(encode(["INCR", "counter"]) * 5000)
        sent += 5000
        # The counter itself can be evicted, because keys that were used in the same second are equally old.
        wait_until(lambda n=sent: client.info("commandstats").get("cmdstat_incr", {}).get("calls") == n, 30, 0.01)
    assert not client.info("errorstats")


@pytest.mark.parametrize("large_replies_read", [0, 300])
def test_all_requests_of_a_writer_that_never_reads_run(start, large_replies_read):
    server = start(CACHE)
    fill(server.port, 20000)
    with connect(server.port) as c:
        for _ in range(large_replies_read):
            assert len(c.cmd("ECHO", "x" * 100000)) == 100000
        increment_without_reading(c, server)


def test_many_small_replies_do_not_excuse_large_ones(start):
    server = start(CACHE)
    fill(server.port, 20000, "other")
    fill(server.port, 100)
    with connect(server.port) as c:
        increment_without_reading(c, server)
        hits = stat([server], "keyspace_hits")
        c.send(MGET * 400)
        wait_until(lambda: stat([server], "keyspace_hits") > hits, 30)
        wait_until_nothing_runs([server])
        assert stat([server], "keyspace_hits") - hits < 30 * 100
