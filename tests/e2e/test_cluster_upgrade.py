"""Upgrades of a cluster from earlier releases, and rollbacks to them. Release 0.2.0 has no ownership map."""

import pathlib
import signal

import pytest

import releases
from harness import wait_until
from migration_harness import SLOT, Tap, count, ended, move, run_all, start
from strong_harness import kill
from test_cluster_ownership import version, wait_for_map
from test_strong_cluster import STRONG, Writer, cluster_of, restart, wait_shard

OLD = releases.program("b74254da")
AOF = ["--appendonly", "yes", "--cluster-allow-replica-migration", "no"]
pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
modes = pytest.mark.parametrize("mode", [[], STRONG], ids=["async", "strong"])


def settle(c, mode, masters, replicas):
    for master, replica in zip(masters, replicas):
        wait_until(replica.in_sync, 30, what="the replica is in sync")
        if mode:
            wait_shard(master, replica)
    c.wait_ok()


def install(c, mode, program, masters, replicas):
    for node in replicas:
        node.stop(signal.SIGTERM)
        node.program = program
        node.start()
        settle(c, mode, masters, replicas)


def roll(c, mode, program, masters, replicas):
    """Afterward, the former replicas are the masters."""
    install(c, mode, program, masters, replicas)
    for master, replica in zip(masters, replicas):
        assert replica.cmd("CLUSTER", "FAILOVER") == b"OK"
        wait_until(master.in_sync, 30, what="the master has handed over")
    settle(c, mode, replicas, masters)
    install(c, mode, program, replicas, masters)


@modes
@pytest.mark.parametrize("old", releases.servers_since("b74254da"))
def test_a_rolling_upgrade_and_a_rollback_lose_no_write(old, mode):
    with cluster_of([(old, mode + AOF)] * 6) as c:
        first, second = c.nodes[:3], c.nodes[3:]
        settle(c, mode, first, second)
        with Writer(c.nodes) as writer:
            roll(c, mode, None, first, second)
            wait_for_map(c)
            before = version(second[1])
            move(second[0], second[1])
            assert version(second[1]) > before
            writer.wait_progress()
            roll(c, mode, old, second, first)
            move(first[1], first[2])


@releases.needs("b74254da")
@pytest.mark.parametrize("owner", [0, 1], ids=["granted", "claimed"])
def test_nodes_that_were_stopped_during_a_handoff_keep_their_keys(owner):
    with cluster_of([(OLD, AOF)] * 3) as c, Tap(c.nodes[1]) as tap:
        source, target, _ = c.nodes
        run_all(source, [["SET", "{b}%d" % i, i] for i in range(100)])
        tap.announce(c)
        tap.stop_at("FAILOVER-GRANTED")
        start(source, target)
        tap.wait()
        source.process.send_signal(signal.SIGSTOP)
        if owner == 1:
            tap.release()
            assert ended(target)["state"] == "success"
        for node in reversed(c.nodes):
            kill(node)
        old_file = pathlib.Path(source.dir, "nodes.conf.migrations")
        assert " migration e" in old_file.read_text()
        for node in c.nodes:
            node.program = None
            restart(node)
        wait_for_map(c)
        assert c.owner(SLOT) is c.nodes[owner] and not old_file.exists()
        assert count(c.nodes[owner]) == 100
        wait_until(lambda: count(c.nodes[1 - owner]) == 0, what="the other copy is deleted")
