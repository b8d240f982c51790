"""Routine changes of a cluster that is strong by default."""

import re

import pytest

from cluster import key_slot
from harness import wait_until
from migration_harness import move
from slots_tool import slots
from strong_harness import accepts_write
from test_strong_default import DURABLE, IMPLIED, ensure, started, wait_shard

pytestmark = pytest.mark.ouro_only

SLOT = key_slot("b")


def add_lone_master(cluster):
    """Returns the master of a shard of three nodes, and a fourth node that redis-cli has added."""
    *nodes, single = cluster.nodes
    ensure(nodes)
    master = wait_shard(nodes)[0]
    assert master.cmd("SET", "b", 1) == b"OK"
    cluster.cli("add-node", single.address, master.address)
    cluster.wait_ok()
    wait_until(lambda: single.info("replication").get("strong_state") == "founding")
    return master, single


def wait_owner(single):
    wait_until(lambda: accepts_write(single, "{b}new"), 30)
    assert single.cmd("GET", "b") == b"1"


def test_a_master_without_a_replica_takes_a_slot_key_by_key():
    with started(4) as cluster:
        master, single = add_lone_master(cluster)
        assert single.cmd("CLUSTER", "SETSLOT", SLOT, "IMPORTING", master.id(), "TIMEOUT", 20000) == b"OK"
        assert master.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", single.id(), "TIMEOUT", 20000) == b"OK"
        assert master.cmd("MIGRATE", "127.0.0.1", single.port, "", 0, 20000, "KEYS", "b") == b"OK"
        assert single.cmd("CLUSTER", "SETSLOT", SLOT, "NODE", single.id(), "TIMEOUT", 20000) == b"OK"
        wait_owner(single)


def test_a_master_without_a_replica_takes_a_slot_atomically():
    with started(4) as cluster:
        master, single = add_lone_master(cluster)
        move(master, single, SLOT)
        wait_owner(single)


def test_with_an_explicit_strong_yes_a_master_without_a_replica_takes_no_slot():
    with started(4, [*DURABLE, "--strong", "yes"]) as cluster:
        master, single = add_lone_master(cluster)
        assert "REPLICATION FORCE" in single.cmd("CLUSTER", "SETSLOT", SLOT, "IMPORTING", master.id())
        assert single.info("replication")["strong_state"] == "founding"


def test_turning_the_mode_off_and_on_prints_the_command_for_the_other_defaults():
    with started(3) as cluster:
        nodes = cluster.nodes
        ensure(nodes)
        wait_shard(nodes)
        config = ("config", nodes[0].address, "set", "strong")
        slots(*config, "no")
        wait_until(lambda: all(node.config("strong-resume-after") == "never" for node in nodes))
        slots(*re.search(r"stays stopped after a power failure.* run: ouro-slots (.*)", slots(*config, "yes"))[1].split())
        assert all(node.config(name) == value for node in nodes for name, value in IMPLIED.items())
        assert "power failure" not in slots(*config, "yes")
