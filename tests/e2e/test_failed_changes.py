"""A change of a three-node cluster that fails or is reversed leaves the cluster as safe as it was."""

import subprocess

import pytest

from cluster import key_slot
from harness import encode, pass_time, wait_until
from slots_tool import slots, start_on
from strong_harness import kill
from test_seats import wait_voters, writable
from test_slots_voters import cluster  # noqa: F401 (a fixture)
from test_unfit_masters import firewall  # noqa: F401 (a fixture)

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
ARGS = ["--cluster-voter", "yes", "--cluster-node-timeout", 1500]


def three_and_two(c):
    """Returns the master, the other two nodes of its shard, and two empty nodes."""
    old = start_on(c, 0, 1, 2, args=ARGS)
    slots("create", *[n.address for n in old])
    master = writable(old)
    return master, [n for n in old if n is not master], start_on(c, 3, 4, args=ARGS)


def open_firewall():
    subprocess.run(["iptables", "-F", "INPUT"], check=True)


def test_a_node_that_cannot_connect_back_leaves_the_voters_alone_and_joins_later(firewall, cluster):  # noqa: F811
    master, replicas, (new, _) = three_and_two(cluster)
    old = [master, *replicas]
    firewall([new], [n.bus_port for n in old])
    assert master.cmd("CLUSTER", "MEET", new.ip, new.port, new.bus_port) == b"OK"
    pass_time(5)
    assert [n.cluster_info()["cluster_voters"] for n in old] == ["3"] * 3
    open_firewall()
    wait_voters([*old, new], 3)
    assert not any("ownership map has ended" in n.log() for n in old)


def test_a_failed_add_names_the_port_and_can_be_repeated(firewall, cluster):  # noqa: F811
    master, replicas, new = three_and_two(cluster)
    old = [master, *replicas]
    firewall(new, [n.bus_port for n in old])
    said = slots("add", master.address, *[n.address for n in new], "--wait", 4, code=1)
    assert "cluster bus port (%d and %d)" % (new[0].bus_port, master.bus_port) in said
    assert [(len(n.nodes()), n.cluster_info()["cluster_voters"]) for n in old] == [(3, "3")] * 3
    open_firewall()
    slots("add", master.address, *[n.address for n in new], "--wait", 30)


def test_removing_the_second_shard_after_a_reboot_leaves_the_first_three_nodes(cluster):  # noqa: F811
    master, replicas, new = three_and_two(cluster)
    slots("add", master.address, *[n.address for n in new])
    second, rebooted = sorted(new, key=lambda n: not n.is_master())
    kill(rebooted)
    pass_time(8)    # A replica would migrate after 5 seconds.
    rebooted.start()
    wait_until(rebooted.in_sync, 30)
    slots("remove", master.address, second.address, "--shard", "--settle", 0)
    wait_voters([master, *replicas], 3)


def test_remove_does_not_give_up_failover_unasked(cluster):  # noqa: F811
    master, (_, moved), (second, _) = three_and_two(cluster)
    slots("add", master.address, second.address)
    assert moved.cmd("CLUSTER", "REPLICATE", second.id()) == b"OK"
    wait_until(lambda: master.nodes()[moved.id()]["master"] == second.id() and moved.in_sync(), 30)
    command = ["remove", master.address, second.address, "--shard", "--settle", 0]
    assert "includes the replica " + moved.address in slots(*command, code=1)
    assert "automatic failover" in slots(*command[:3], moved.address, *command[3:])


def test_remove_waits_until_the_drained_master_has_deleted_its_keys(cluster):  # noqa: F811
    """A pause of writes suspends the deletion, which otherwise takes long only with much data."""
    staying, leaving = start_on(cluster, 0, 1, args=["--cluster-allow-replica-migration", "no"])
    slot = key_slot("key")
    assert staying.cmd("CLUSTER", "ADDSLOTSRANGE", 0, slot - 1, slot + 1, 16383) == b"OK"
    assert leaving.cmd("CLUSTER", "ADDSLOTS", slot) == b"OK"
    assert staying.cmd("CLUSTER", "MEET", leaving.ip, leaving.port, leaving.bus_port) == b"OK"
    cluster.wait_ok()
    cluster.wait_map()
    with leaving.raw() as c:
        assert c.cmd("SET", "key", 1) == b"OK"
        c.send(encode(["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", staying.id()]) + encode(["CLIENT", "PAUSE", 3000, "WRITE"]))
        assert [c.read(), c.read()] == [b"OK"] * 2
    wait_until(lambda: not leaving.me()["slots"], 30)
    slots("remove", staying.address, leaving.address, "--settle", 0)
    assert len(leaving.nodes()) == 1 and staying.cmd("GET", "key") == b"1"
