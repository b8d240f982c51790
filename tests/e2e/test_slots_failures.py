"""ouro-slots when nodes fail or change their roles, before and during a command."""

import shlex
import signal

import pytest

from cluster import Cluster, key_slot
from harness import wait_until
from slots_tool import background, check, fill, form, roll_with, slots, slots_json
from test_doctor import maps
from test_health import kill_at_once
from test_slots_replace import is_safe, kill, start_on, synced

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]


def masters(cluster):
    return [node for node in cluster.alive() if node.is_master()]


def read_until(tool, text):
    for line in tool.stdout:
        if text in line:
            return
    raise AssertionError("the command ended without saying '%s'" % text)


def test_two_lost_hosts_get_one_plan_that_works(tmp_path):
    with Cluster(0) as c:
        nodes = start_on(c, 0, 1, 2, 0, 1, 2)
        data = fill(form(c, 1), tags=20)
        synced(c)
        seed = next(node for node in masters(c) if node.ip == nodes[0].ip)
        slots("backup", seed.address, tmp_path / "nightly")
        lost, = [node for node in masters(c) if seed.ip not in (node.ip, c.replica_of(node).ip)]
        kept = {key: value for key, value in data.items() if c.owner(key_slot(key)) is not lost}
        kill_at_once([node for node in nodes if node.ip != seed.ip])

        wait_until(lambda: seed.cluster_info()["cluster_state"] == "fail" and
                   seed.cmd("CLUSTER", "NODES").count(b"fail") == 4, 30)
        report, = slots_json("status", seed.address, code=1)
        health, = maps([seed.cmd("DOCTOR", "HEALTH")])
        assert report["unavailable_slots"] == health["unavailable-slots"] == 16384
        troubles = [f for f in report["findings"] if f["kind"] in ("outage", "problem", "error")]
        plan, = {f["fix"] for f in troubles} | {reason["do"] for reason in maps(health["reasons"])}
        assert all(sum(node.ip in f["message"] for f in troubles) == 1 for node in nodes[1:3])
        assert slots("status", seed.address, code=1).count("ouro-slots replace") == 1

        # The survivor can be promoted while the third shard stays as it is.
        for _ in range(2):
            assert "still unavailable" in slots("replace", seed.address, "--takeover")
            assert all(node.is_master() for node in c.alive()) and lost.address.encode() in seed.cmd("CLUSTER", "NODES")
        new = " ".join(node.address for node in start_on(c, 1, 1, 2, 2))
        replace = shlex.split(plan.split("ouro-slots ")[1].replace("NEW...", new).replace("BACKUP", str(tmp_path / "nightly")))
        slots(*replace)
        check(c, data)
        deleted = next(key for key in data if key not in kept)
        assert c.owner(key_slot(deleted)).cmd("DEL", deleted) == 1
        slots(*replace)
        assert is_safe(c)
        check(c, {**data, deleted: None})


def test_replace_neither_needs_its_first_node_nor_keeps_the_lock_for_a_dead_one():
    with Cluster(6) as c:
        data = fill(form(c, 1), tags=5)
        synced(c)
        master, other, _ = masters(c)
        seed, dead = c.replica_of(other), c.replica_of(master)
        kill(dead)
        master.config_set("repl-diskless-sync-delay", 600)
        first, second, third = c.add(), c.add(), c.add()
        with background("replace", seed.address, first.address) as waiting:
            try:
                read_until(waiting, "has not synced")
                kill(seed, first)
                master.config_set("repl-diskless-sync-delay", 0)
                slots("replace", master.address, second.address, third.address)
                assert "another command has changed" in waiting.communicate(timeout=60)[0] and waiting.returncode == 1
            finally:
                waiting.kill()

        # Only the node through which the command found the cluster dies.
        seed, dead, new = c.replica_of(other), c.replica_of(master), c.add()
        kill(dead)
        master.config_set("repl-diskless-sync-delay", 600)
        with background("add", seed.address, new.address, "--replica-of", master.address, "--wait", 30) as adding:
            read_until(adding, "has not synced")
            kill(seed)
            master.config_set("repl-diskless-sync-delay", 0)
            assert "Done" in adding.communicate()[0]
        check(c, data)


def test_moving_slots_continues_after_both_shards_have_failed_over():
    with Cluster(4, args=["--cluster-node-timeout", "15000"]) as c:
        data = fill(form(c, 1), tags=20)
        synced(c)
        leaving, staying = masters(c)
        successors = [c.replica_of(leaving), c.replica_of(staying)]
        with background("remove", staying.address, leaving.address, "--shard", "--keys-per-second", 40, "--settle", 0) as tool:
            wait_until(lambda: leaving.cmd("CLUSTER", "GETSLOTMIGRATIONS"), 60)
            tool.send_signal(signal.SIGSTOP)
            try:
                for node in successors:
                    wait_until(lambda node=node: node.is_master() or not node.cmd("CLUSTER", "FAILOVER"), 60, 0.3)
            finally:
                tool.send_signal(signal.SIGCONT)
            said = tool.communicate()[0]
        assert tool.returncode == 0 and "after a failover" in said, said
        assert successors[1].cmd("DBSIZE") == len(data)


def test_roll_accepts_roles_that_change_by_themselves():
    with Cluster(0) as c:
        start_on(c, 0, 1, 2, 0, 1, 2, args=["--cluster-node-timeout", "15000", "--cluster-auto-placement", "yes"])
        data = fill(form(c, 1), tags=5)
        synced(c)
        before, restarted = masters(c), []

        def take_over(node):
            wait_until(node.in_sync, 60)
            wait_until(lambda: node.is_master() or not node.cmd("CLUSTER", "FAILOVER"), 60, 1)

        def restart(_host, port, _id, _role):
            node = c.by_port(int(port))
            node.stop(signal.SIGTERM)
            node.start()
            restarted.append(node)
            if len(restarted) == 2:     # The former master does what cluster-auto-placement would do.
                wait_until(lambda: b"ouro-slots-lock" in node.cmd("CLIENT", "LIST"), 60, what="the lock is taken again")
                take_over(node)
            if len(restarted) == 3:     # A replica is promoted before its master's turn.
                take_over(node)
        roll_with(restart, before[0].address, "--settle", 0, "--wait", 40, blocking=True)
        assert sorted(node.port for node in restarted) == sorted(node.port for node in c.nodes) and is_safe(c)
        check(c, data)
