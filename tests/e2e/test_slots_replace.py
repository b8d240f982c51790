"""ouro-slots replace, and the safe placement in which it, fix and roll end. See also test_recovery_guide.py."""

import os
import pathlib
import signal

import pytest

from cluster import Cluster, key_slot
from harness import wait_until
from slots_tool import TOOL, check, fill, form, roll, slots, slots_json, start_on

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]


def kill(*nodes):
    for node in nodes:
        node.may_die = True
        node.stop(signal.SIGKILL)


def synced(cluster):
    cluster.wait_ok()
    for node in cluster.alive():
        wait_until(lambda: node.in_sync() and node.cmd("DBSIZE") == cluster.master_of(node).cmd("DBSIZE") or
                   node.info("replication")["role"] == "master", 30)


def is_safe(cluster):
    masters = [n for n in cluster.alive() if n.is_master()]
    return len({n.ip for n in masters}) == 3 and all(cluster.replica_of(n).ip != n.ip for n in masters)


def crowd(cluster):
    """Gives one host two masters, and returns them."""
    synced(cluster)
    replica = next(n for n in cluster.alive() if not n.is_master())
    assert replica.cmd("CLUSTER", "FAILOVER") == b"OK"
    wait_until(replica.is_master, 30)
    synced(cluster)
    assert not is_safe(cluster)
    return [n for n in cluster.alive() if n.ip == replica.ip]


@pytest.mark.slow
def test_fix_and_roll_end_in_a_safe_placement():
    with Cluster(0) as c:
        nodes = start_on(c, 0, 1, 2, 0, 1, 2, args=["--cluster-node-timeout", "15000"])
        seed = nodes[0].address
        slots("create", *[n.address for n in nodes[:3]])
        for master, replica in zip(nodes, nodes[3:]):
            slots("add", seed, replica.address, "--replica-of", master.address)
        data = fill(c)
        assert "spread the shards" in slots("fix", seed, "--dry-run")
        assert "nothing to fix" in slots("fix", seed, "--keep-roles") and not is_safe(c)
        assert "Fixed" in slots("fix", seed) and is_safe(c)
        crowded = crowd(c)
        rebooted = [n for n in nodes if not any(m.is_master() for m in nodes if m.ip == n.ip)]
        slots("fix", seed, "--keep-roles")      # It waits until all nodes know the new roles.
        kill(*rebooted)
        assert "may still be unsafe" in slots("fix", crowded[0].address, "--wait", 0, code=1)
        for node in rebooted:
            node.start()
        assert "Hand over" in slots("fix", crowded[0].address)
        synced(c)
        assert is_safe(c)
        crowd(c)
        assert roll(c, "--since", 1)[1] == [] and is_safe(c)
        check(c, data)


@pytest.mark.slow
def test_a_host_with_the_majority_is_replaced_at_the_same_address():
    with Cluster(0) as c:
        start_on(c, 0, 1, 2, 0, 1, 2)
        data = fill(form(c, 1))
        host = crowd(c)
        kill(*host)
        seed = c.alive()[0]
        for node in host:
            for name in ("nodes.conf", "dump.rdb"):
                pathlib.Path(node.dir, name).unlink(missing_ok=True)
            node.start()
        replace = ("replace", seed.address, *[n.address for n in host])
        assert "must come first" in slots("replace", host[0].address, seed.address, code=1)
        assert "2 nodes are dead" in slots(*replace[:-1], code=1)
        assert "--takeover" in slots(*replace, code=1)
        assert slots(*replace, "--takeover", "--dry-run").count("as a replica of") == 2
        assert all(len(n.nodes()) == 1 for n in host)
        for _ in range(2):
            slots(*replace, "--takeover")
            assert is_safe(c) and all(len(n.nodes()) == 6 for n in c.nodes)
        check(c, data)


def test_a_new_node_that_is_still_starting_at_an_old_address_is_reported():
    with Cluster(3) as c:
        seed, fast, slow = form(c, 0).nodes
        kill(fast, slow)
        seed.config_set("cluster-node-timeout", 200)
        wait_until(lambda: seed.cmd("CLUSTER", "NODES").count(b"fail") == 2, 60)
        for node in (fast, slow):
            pathlib.Path(node.dir, "nodes.conf").unlink()
        replace = ("replace", seed.address, fast.address, slow.address, "--takeover", "--empty", "--dry-run")
        fast.start()
        assert "no node answers at " + slow.address in slots(*replace, code=1)
        slow.start()
        assert slots(*replace).count("as a master") == 2


def test_a_lost_shard_is_given_up_only_on_request(tmp_path):
    with Cluster(3) as c:
        seed, second, lost = form(c, 0).nodes
        data, backup, new = fill(c), tmp_path / "backup", c.add()
        slots("backup", seed.address, backup)
        assert "no dead node" in slots("replace", seed.address, new.address, code=1)
        assert second.cmd("ACL", "SETUSER", "default", "-info") == b"OK"
        assert "is running" in slots("replace", seed.address, "--empty", "--wait", 0, code=1)
        assert second.cmd("ACL", "SETUSER", "default", "+@all") == b"OK"
        deleted = next(key for key in data if key_slot(key) < 5000)
        for node in (seed, second, lost):
            node.cmd("CLUSTER", "DELSLOTS", key_slot(deleted))
        assert "has its keys" in slots("replace", seed.address, new.address, "--empty", code=1)
        slots("fix", seed.address)
        assert seed.cmd("DEL", deleted) == 1
        data[deleted] = None

        kill(lost)
        assert "ouro-slots replace" in slots("fix", seed.address, "--wait", 0, code=1)
        (tmp_path / "cut.rdb").write_bytes(next(backup.glob("*.rdb")).read_bytes()[:-20])
        for args, message in (([new.address], "--from BACKUP"), (["--from", backup], "needs a new node"),
                              ([new.address, "--from", tmp_path / "cut.rdb"], "cut.rdb"),
                              ([second.address, new.address, "--empty"], "is running"),
                              (["nonsense", "--empty"], "neither a dead node")):
            assert message in slots("replace", seed.address, *args, code=1)
        replace = ("replace", seed.address, lost.address, new.address, "--from", backup)
        keys = slots_json(*replace, "--dry-run")[-1]["restored"]
        assert len(seed.nodes()) == 3 and len(new.nodes()) == 1

        # Each run fails one step later than the one before it.
        for command in ("cluster|addslotsrange -cluster|setslot", "cluster|bumpepoch", "@write"):
            assert new.cmd("ACL", "SETUSER", "default", "+@all", *("-" + command).split()) == b"OK"
            assert "NOPERM" in slots(*replace, "--keep-settings", code=1)
        assert new.cmd("ACL", "SETUSER", "default", "+@all") == b"OK"
        written, deleted = [key for key in data if key_slot(key) >= 10923][:2]
        assert new.cmd("SET", written, data[written]) == b"OK"
        assert slots_json(*replace)[-1]["restored"] == new.cmd("DBSIZE") == keys
        check(c, data)
        assert new.cmd("DEL", deleted) == 1 and b"ouro_unfinished_restore" not in sum(new.cmd("FUNCTION", "LIST"), [])
        assert "backup is not used" in slots(*replace) and not new.cmd("EXISTS", deleted)
        assert new.cmd("FLUSHALL") == b"OK"
        for node in (seed, second, new):        # A restart also empties the script cache.
            assert node.cmd("SCRIPT", "FLUSH") == b"OK"
        assert "backup is not used" in slots(*replace) and new.cmd("DBSIZE") == 0

        kill(new)
        slots("replace", seed.address, "--empty")
        assert len(seed.nodes()) == len(second.nodes()) == 2
        check(c, {key: value if key_slot(key) < 10923 else None for key, value in data.items()})


@pytest.mark.parametrize("monitored, strong", [(True, "no"), (False, "yes")], ids=["sentinel", "standalone"])
def test_a_dead_replica_is_replaced_outside_a_cluster(start, monitored, strong):
    with Cluster(3, args=["--cluster-enabled", "no"], conf="") as c:
        master, dead, new = c.nodes
        assert master.cmd("SET", "key", 1) == master.cmd("ACL", "SETUSER", "app") == b"OK"
        assert dead.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
        wait_until(lambda: dead.cmd("DBSIZE") == 1, 30)
        first = master.address
        slots("config", first, "set", "strong", strong)
        if monitored:
            sentinel = start(["--sentinel"], plain_args=True,
                             conf="port {port}\nbind 127.0.0.1\nsentinel monitor m 127.0.0.1 %d 1\n" % master.port)
            first = "127.0.0.1:%d" % sentinel.port
            wait_until(lambda: sentinel.redis().sentinel_slaves("m"), 30)
        kill(dead)
        assert "must come first" in slots("replace", new.address, master.address, code=1)
        assert "need a cluster" in slots("replace", first, new.address, "--empty", code=1)
        assert "as a replica" in slots("replace", first, new.address, "--dry-run") and new.cmd("ROLE")[0] == b"master"
        for _ in range(2):
            slots("replace", first, new.address, "--wait", 30)
        assert new.cmd("DBSIZE") == 1 and new.config("strong") == strong
        assert all(line in pathlib.Path(new.conf_path).read_text() for line in ("replicaof", "user app"))
        assert not monitored or dead.port not in [x["port"] for x in sentinel.redis().sentinel_slaves("m")]
        kill(master)
        assert "promote" in slots("replace", first if monitored else new.address, code=1)


@pytest.mark.parametrize("begun", [False, True], ids=["at once", "after one takeover"])
def test_the_replicas_take_over_after_the_loss_of_all_masters(tmp_path, begun):
    with Cluster(6, args=["--cluster-replica-no-failover", "yes"]) as c:
        data = fill(form(c, 1))
        synced(c)
        kill(*[node for node in c.nodes if node.is_master()])
        seed = c.alive()[0]
        if begun:  # It cannot be committed until a second shard has a master.
            assert seed.cmd("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
        plan = slots("status", seed.address, code=1)
        assert "--takeover" in plan and "--empty" not in plan
        slots("backup", seed.address, tmp_path / "survivors", "--allow-partial")
        slots("replace", seed.address, "--takeover", "--wait", 20)
        c.wait_ok()
        check(c, data)


def test_a_takeover_is_completed_by_giving_up_the_lost_shards():
    args = ["--cluster-replica-no-failover", "yes", "--cluster-allow-replica-migration", "no"]
    with Cluster(2, args=args) as c:
        master, lost = form(c, 0).nodes
        seed, heir = [c.add(args=args) for _ in range(2)]
        slots("add", master.address, seed.address, heir.address, "--replica-of", master.address)
        data = fill(c)
        synced(c)
        c.wait_map()
        kept = master.cmd("KEYS", "*")
        kill(master, lost)
        assert heir.cmd("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
        assert "takeover is pending" in slots("replace", seed.address, "--takeover")
        assert len(heir.nodes()) == 4
        slots("replace", seed.address, c.add().address, c.add().address, "--takeover", "--empty")
        c.wait_ok()
        check(c, {key: value if key.encode() in kept else None for key, value in data.items()})
