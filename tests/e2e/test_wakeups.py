"""The number of event loop iterations under a light load, where waking up costs more CPU time than the work itself."""

import time

import pytest

from cluster import REDIS_CLI, Cluster
from harness import pass_time, wait_until
from replication_harness import FAST, caught_up, of_master

pytestmark = pytest.mark.ouro_only
WRITES = 150


def iterations(server):
    return int(server.info("stats")["eventloop_cycles"])


def iterations_per_write(server):
    with server.raw() as c:
        before = iterations(server)
        for i in range(WRITES):
            assert c.cmd("SET", "key", i) == b"OK"
            pass_time(0.004)
        return (iterations(server) - before) / WRITES


@pytest.mark.slow
@pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")
def test_an_idle_cluster_node_has_one_timer():
    def without_messages(nodes):
        return sum(iterations(n) - int(n.cluster_info()["cluster_stats_messages_received"]) for n in nodes)

    def per_node_and_second(nodes):
        began, before = time.monotonic(), without_messages(nodes)
        pass_time(3)
        return (without_messages(nodes) - before) / (time.monotonic() - began) / len(nodes)

    with Cluster(3, args=["--cluster-node-timeout", "15000"]) as cluster:
        cluster.create()
        wait_until(lambda: per_node_and_second(cluster.nodes) < 18, what="ten timer wakeups per second, and a few slices")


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
    wait_until(lambda: iterations_per_write(master) < 1.7, what="one iteration per write and acknowledgment")


def test_the_position_file_needs_no_timer_while_writes_flow(start):
    server = start(["--save", "", "--appendonly", "yes", "--appendfsync", "no"])
    wait_until(lambda: iterations_per_write(server) < 1.25, what="one iteration per write")
