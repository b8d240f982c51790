"""A backup that was copied into a data directory stays recoverable, and ouro-slots status names the command."""

import pathlib
import re
import signal
import time

import pytest

from harness import pass_time, wait_until
from slots_tool import background, slots
from test_doctor import found
from transfer_harness import address, contents, make_fixture, sample, write  # noqa: F401

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]


def snapshot(node):
    assert node.cmd("SAVE") == b"OK"
    return pathlib.Path(node.dir, "dump.rdb").read_bytes()


def restart_with(node, data):
    node.stop()
    path = pathlib.Path(node.dir, "dump.rdb")
    path.unlink()
    path.write_bytes(data)
    node.start()


def follow_advice(cluster):
    def advice():
        return re.search(r"ouro-slots (restore \S+ \S+ --keep-existing)", background("status", address(cluster)).communicate()[0])
    words = wait_until(advice, 60, 0.3)[1].split()
    slots(*words)
    pathlib.Path(words[1]).unlink()
    assert not list(pathlib.Path(words[1]).parent.glob("stray-keys-*"))


def test_the_keys_of_moved_slots_are_kept(make):
    cluster = make(2)
    first, second = cluster.nodes
    write(cluster, sample())
    write(cluster, sample(), db=1)
    expected, files = contents(cluster), [snapshot(node) for node in cluster.nodes]
    assert first.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 4000, "NODE", second.id()) == b"OK"
    wait_until(lambda: cluster.owner(0) is second, 60)
    for i in (1, 0, 0):
        restart_with(cluster.nodes[i], files[i])
    cluster.wait_ok()
    wait_until(lambda: len(contents(cluster)) < len(expected), 60, 0.2)
    follow_advice(cluster)
    assert contents(cluster) == expected


def test_keys_that_moved_before_a_crash_are_called_outdated(make):
    cluster = make(2)
    first, second = cluster.nodes
    write(cluster, sample())
    snapshot(first)
    assert first.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 4000, "NODE", second.id()) == b"OK"
    wait_until(lambda: cluster.owner(0) is second, 60)
    pass_time(0.05)     # File times advance in steps of several milliseconds.
    assert first.cmd("CLUSTER", "SAVECONFIG") == b"OK"
    first.stop(signal.SIGKILL)
    first.start()
    wait_until(lambda: first.cmd("DEBUG", "DOCTOR-PACE", 100) == b"OK")
    assert re.fullmatch(r"delete \S+-outdated.rdb", found(first, "stray-keys")["do"])


def test_a_copied_snapshot_survives_replication(make):
    cluster = make(1, replicas=1)
    master, replica = cluster.nodes
    wait_until(replica.in_sync, 60)
    write(cluster, sample())
    expected, data, saved_at = contents(cluster), snapshot(master), time.time()
    assert replica.cmd("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
    wait_until(master.in_sync, 60)
    write(cluster, [("FLUSHALL",)])
    wait_until(lambda: time.time() > saved_at + 2.1)
    restart_with(master, data)
    wait_until(lambda: master.cmd("DBSIZE") == 0, 60)
    snapshot(master)
    follow_advice(cluster)
    assert contents(cluster) == expected
