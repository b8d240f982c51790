"""Nodes that come back to a three-node cluster after something else has taken their place."""

import glob
import os
import shutil

import pytest

from harness import pass_time, wait_until
from slots_tool import HostNode, slots
from strong_harness import force, kill
from test_seats import writable
from test_strong_cluster import restart
from test_unfit_masters import AOF, TIMEOUT_S, fix_for, three_hosts

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]


def copies(node):
    return glob.glob(os.path.join(node.dir, "stray-keys-*.rdb"))


def test_a_node_keeps_a_copy_of_the_writes_that_a_forced_takeover_gave_up():
    with three_hosts(*AOF, strong=True) as (stale, others, _):
        kill(stale)
        assert writable(others).cmd("SET", "acknowledged", 1) == b"OK"
        for node in others:
            kill(node)
        restart(stale)
        wait_until(lambda: stale.cluster_info()["cluster_state"] == "fail", 30)
        force(stale)
        assert writable([stale]).cmd("GET", "acknowledged") is None
        slow = others[0]
        slow.args += ["--rdb-key-save-delay", "1000000"]
        restart(slow)
        wait_until(lambda: slow.info("persistence")["rdb_bgsave_in_progress"] == "1", 30, what="it answers during the copy")
        restart(others[1])
        for node in others:
            wait_until(node.in_sync, 30)
            assert len(copies(node)) == 1
        slots("restore", copies(others[0])[0], stale.address, "--keep-existing")
        assert stale.cmd("GET", "acknowledged") == b"1"


def test_a_forced_takeover_that_loses_nothing_leaves_no_copy():
    with three_hosts(*AOF, "--repl-backlog-size", "16kb", strong=True) as (master, (survivor, other), _):
        for node in (other, master):
            kill(node)
        wait_until(lambda: survivor.cluster_info()["cluster_state"] == "fail", 30)
        force(survivor)
        assert writable([survivor]).cmd("SET", "large", "x" * 1000000) == b"OK"
        restart(other)
        wait_until(other.in_sync, 30)
        assert not copies(other)


def test_a_running_clone_is_reported_and_does_not_replace_its_original():
    with three_hosts(*AOF, strong=True) as (master, (original, other), nodes):
        clone = HostNode(5, ["--cluster-voter", "yes", "--strong", "yes", "--cluster-node-timeout", int(TIMEOUT_S * 1000), *AOF])
        shutil.copy(os.path.join(original.dir, "nodes.conf"), clone.dir)
        nodes.append(clone)
        clone.start()
        assert "stop the one" in fix_for(master, "%s and %s have the same node ID" % (original.address, clone.address))
        for node in (master, other):
            wait_until(lambda: b"same node ID" in node.cmd("DOCTOR"), 30, 0.2)  # noqa: B023
        name = original.id()
        kill(original)
        pass_time(3 * TIMEOUT_S)
        assert [node.nodes()[name]["port"] for node in (master, other)] == [original.port] * 2
        restart(original)
        wait_until(lambda: "fail" not in master.nodes()[name]["flags"] and original.in_sync(), 30)

        assert "restart the second" in fix_for(master, "%s and %s have the same node ID" % (original.address, clone.address))
        for node in (original, clone):
            kill(node)
        restart(clone)
        wait_until(lambda: master.nodes()[name]["port"] == clone.port, 30)
