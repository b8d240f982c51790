"""The number of event loop iterations under a light load, where waking up costs more CPU time than the work itself."""

import pathlib
import re
import time

import pytest

from cluster import REDIS_CLI, Cluster
from harness import pass_time, wait_until
from replication_harness import FAST, caught_up, of_master

pytestmark = pytest.mark.ouro_only
WRITES = 150


def iterations(server):
    return int(server.info("stats")["eventloop_cycles"])


def iterations_without_input(server):
    stats = server.info("stats")
    return int(stats["eventloop_cycles"]) - int(stats["total_reads_processed"])


def wakeups(server):
    """Slices of background work add iterations, and more of them on a slow host, but the loop does not sleep between them."""
    return int(re.search(r"(?m)^voluntary_ctxt_switches:\s*(\d+)", pathlib.Path(f"/proc/{server.pid}/status").read_text())[1])


def per_write(count, server):
    with server.raw() as c:
        before = count(server)
        for i in range(WRITES):
            assert c.cmd("SET", "key", i) == b"OK"
            pass_time(0.004)
        return (count(server) - before) / WRITES


@pytest.mark.slow
@pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")
def test_an_idle_cluster_node_has_one_timer():
    def without_messages(nodes):
        return sum(wakeups(n) - int(n.cluster_info()["cluster_stats_messages_received"]) for n in nodes)

    def per_node_and_second(nodes):
        began, before = time.monotonic(), without_messages(nodes)
        pass_time(3)
        return (without_messages(nodes) - before) / (time.monotonic() - began) / len(nodes)

    with Cluster(3, args=["--cluster-node-timeout", "15000"]) as cluster:
        cluster.create()
        wait_until(lambda: per_node_and_second(cluster.nodes) < 15, what="ten timer wakeups per second")


def test_the_cron_of_a_cluster_node_keeps_its_rate(start):
    def per_second():
        began, before = time.monotonic(), iterations(node)
        pass_time(1)
        return (iterations(node) - before) / (time.monotonic() - began)

    node = start(["--cluster-enabled", "yes", "--hz", 15])
    wait_until(lambda: min(per_second(), per_second()) > 15, what="15 runs of the cron, and the cluster's ticks")


def test_sending_a_write_to_a_replica_needs_no_extra_iteration(start):
    master = start(FAST)
    caught_up(master, start(of_master(master.port)))
    wait_until(lambda: per_write(iterations_without_input, master) < 0.5, what="one iteration per write and acknowledgment")


def test_the_position_file_needs_no_timer_while_writes_flow(start):
    server = start(["--save", "", "--appendonly", "yes", "--appendfsync", "no"])
    wait_until(lambda: per_write(wakeups, server) < 1.25, what="one wakeup per write")
