"""When a command of ouro-slots reports success, its result holds. `status` is never polled here."""

import os
import re
import shlex
import signal
import subprocess
import uuid

import pytest

from aof_harness import incremental_file, lose_power, wait_marked
from cluster import REDIS_CLI, Cluster
from harness import pass_time, wait_no_snapshot, wait_until
from replication_harness import FAST, of_master
from slots_tool import TOOL, background, check, fill, form, roll, slots, slots_json, start_on
from strong_harness import STRONG, kill, start_shard, wait_serving, wait_state

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow,
              pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]

MODES = pytest.mark.parametrize("mode", [[], STRONG], ids=["plain", "strong"])
SLOW_SYNC = ["--repl-diskless-sync-delay", 2]


def headline(node):
    return slots("status", node.address).splitlines()[0]


def assert_fails_over(cluster, master):
    replica = cluster.replica_of(master)
    kill(master)
    wait_until(lambda: replica.is_master() and replica.cluster_info()["cluster_state"] == "ok", 30)


@MODES
def test_a_cluster_can_fail_over_as_soon_as_it_is_created(mode):
    with Cluster(0) as c:
        nodes = start_on(c, 0, 1, 2, 0, 1, 2, args=[*mode, *SLOW_SYNC])
        form(c, 1)
        assert re.fullmatch("CLUSTER OK: 3 shards.*, 6 nodes; safe to lose any one host", headline(nodes[0]))
        assert_fails_over(c, nodes[0])


def test_a_first_sync_is_called_syncing_and_fails_only_the_creation_of_an_unused_cluster():
    with Cluster(2, args=["--repl-diskless-sync-delay", 600]) as c:
        master, replica = c.nodes
        create = ["create", master.address, replica.address]
        wait_until(lambda: "has not synced" in slots(*create, "--wait", 2, code=1), 60)
        assert [node["state"] for node in slots_json("status", master.address, code=3)[0]["nodes"]] == ["ok", "syncing"]
        assert [b"syncing"] in replica.cmd("DOCTOR", "HEALTH")
        assert master.cmd("SET", "key", 1) == b"OK"
        assert "cannot take over" in slots(*create, "--wait", 1)


@MODES
def test_the_cluster_is_ok_after_each_change(mode):
    args = [*mode, "--repl-diskless-sync-delay", 1, "--cluster-node-timeout", 5000]
    with Cluster(0) as c:
        nodes = start_on(c, 0, 1, 2, 3, 4, 5, args=args)
        seed = nodes[0]

        def change(command, *words):
            slots(command, *words)
            assert headline(seed).endswith("; safe to lose any one host"), command

        change("ensure", *[nodes[i].address + "," + nodes[i + 3].address for i in range(3)])
        data = fill(c, tags=20)
        shard = start_on(c, 6, 7, args=args)
        change("add", seed.address, *[node.address for node in shard])
        change("remove", seed.address, nodes[1].address, "--shard", "--settle", 0)
        kill(nodes[1])
        kill(nodes[4])
        kill(nodes[5])
        change("replace", seed.address, start_on(c, 8, args=args)[0].address)
        roll(c, "--settle", 0)
        headline(seed)
        check(c, data)
        assert_fails_over(c, nodes[2])


def test_the_findings_of_a_dead_replica_end_before_it_counts_as_replaced():
    with Cluster(2) as c:
        master, replica = form(c, 1).nodes
        assert master.cmd("DEBUG", "DOCTOR-PACE", 20) == b"OK"
        pass_time(0.5)      # DOCTOR misses only a replica that it has seen.
        kill(replica)
        wait_until(lambda: b"replica-gone" in master.cmd("DOCTOR"), 30)
        assert master.cmd("DEBUG", "DOCTOR-PACE", 1) == b"OK"
        slots("replace", master.address, c.add().address)
        assert headline(master).startswith("CLUSTER OK")


def test_fix_waits_for_a_restarting_host_until_the_cluster_is_ok():
    with Cluster(0) as c:
        nodes = start_on(c, 0, 1, 2, 0, 1, 2, args=["--shutdown-on-sigterm", "failover", "--save", "", *SLOW_SYNC])
        data = fill(form(c, 1), tags=20)
        host = nodes[0], nodes[3]
        for node in host:
            node.stop()
        assert "gave up" in slots("fix", nodes[1].address, "--await-ok", "--wait", 1, code=1)
        with background("fix", nodes[0].address, "--await-ok", "--wait", 60) as tool:
            for node in host:
                node.start()
            said = tool.communicate()[0]
        assert tool.returncode == 0 and "Hand over" in said and "The cluster is OK" in said, said
        assert headline(nodes[0]).endswith("; safe to lose any one host")
        check(c, data)
        assert "WRONGPASS" in slots("fix", nodes[0].address, "--await-ok", "--user", "nobody", "-a", "x", code=1)


# ---- A shard in strong mode whose nodes have all crashed


def force_commands(address):
    return re.findall(r"run: (redis-cli .* REPLICATION FORCE)$", slots("status", address, code=1), re.M)


def run_as_printed(command):
    assert subprocess.run(shlex.split(command), capture_output=True, check=True).stdout == b"OK\n"


def save_in_order(nodes, write):
    """Each node's snapshot has one more write than the previous one."""
    for node in nodes:
        write()
        wait_no_snapshot(node)
        with node.raw() as c:
            assert c.cmd("SAVE") == b"OK"


@pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")
def test_status_prints_the_force_command_for_the_best_node_of_each_stopped_shard():
    with Cluster(6, args=[*STRONG, "--save", ""]) as c:
        masters = form(c, 1).nodes[:3]
        shards = [[master, c.replica_of(master)] for master in masters]
        shards[1].reverse()
        for master, shard, key in zip(masters, shards, "bca"):
            wait_serving(master, c.replica_of(master))
            save_in_order(shard, lambda: master.cmd("INCR", key))
        for node in c.nodes:
            node.send_signal(signal.SIGSTOP)    # No shard may fail over between the crashes.
        for node in c.nodes:
            kill(node)
        for node in c.nodes:
            node.start()
        for node in c.nodes:
            wait_state(node, "void", "outside")
        commands = force_commands(masters[0].address)
        assert [int(command.split()[4]) for command in commands] == [shard[1].port for shard in shards]
        assert "restart or reconnect" not in slots("status", masters[0].address, code=1)
        for command in commands:
            run_as_printed(command)
        wait_until(lambda: all(shard[0].in_sync() for shard in shards), 60)
        c.wait_ok()
        with c.client() as client:
            wait_until(lambda: [client.cmd("GET", key) for key in "bca"] == [b"2"] * 3, 30)


@pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")
@pytest.mark.parametrize("loser", [0, 1], ids=["master", "replica"])
def test_status_finds_the_best_node_after_a_power_failure_has_torn_the_files(start, loser, tmp_path):
    (tmp_path / "boot_id").write_text(f"{uuid.uuid4()}\n")
    next_boot = ["unshare", "--mount", "--propagation", "private", "sh", "-c",
                 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"', str(tmp_path / "boot_id")]
    if subprocess.run([*next_boot, "true"], capture_output=True, check=False).returncode:
        pytest.skip("a mount namespace needs root")
    shard = start_shard(start, args=["--appendonly", "yes"])
    wait_marked(shard[1])
    with shard[0].raw() as c:
        for i in range(20):
            assert c.cmd("SET", i, "x" * 1000) == b"OK"
    wait_until(lambda: all(incremental_file(node).read_bytes().count(b"x" * 1000) == 20 for node in shard))
    for node in shard:
        node.send_signal(signal.SIGSTOP)
    for node in shard:      # The better file ends after a write, but before its mark.
        end = incremental_file(node).read_bytes().rindex(b"x" * 1000) + 1002
        lose_power(node, end - (5000 if node is shard[loser] else 0))
        node.launcher = next_boot
    for node in shard:
        node.start()
        wait_state(node, "void", "outside")
    assert force_commands("127.0.0.1:%d" % shard[1].port) == [
        "redis-cli -h 127.0.0.1 -p %d REPLICATION FORCE" % shard[1 - loser].port]


def test_status_does_not_advise_discarding_the_writes_of_a_replica_outside_strong_mode(start):
    shard = start_shard(start, args=["--save", ""])
    plain = start([*FAST, *of_master(shard[0].port)])
    with shard[0].raw() as c:
        assert c.cmd("SET", "key", "only copy") == b"OK"
    wait_until(lambda: plain.info("keyspace"), 20, what="the replica has the key")
    for node in shard:
        kill(node)
    for node in shard:
        node.start()
        wait_state(node, "void", "outside")
    text = slots("status", "127.0.0.1:%d" % plain.port, code=1)
    assert not force_commands("127.0.0.1:%d" % plain.port) and "-p %d CONFIG SET strong yes" % plain.port in text
    assert "127.0.0.1:%d is not in strong mode but may have later writes" % plain.port in text


@pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")
def test_status_advises_force_only_if_no_member_is_left(start):
    master, replica = start_shard(start, args=["--save", ""])
    address = "127.0.0.1:%d" % master.port
    with master.raw() as c:
        save_in_order([replica, master], lambda: c.cmd("INCR", "key"))
    kill(master)
    master.start()
    wait_state(master, "void")
    assert not force_commands("127.0.0.1:%d" % replica.port)
    assert "-p %d REPLICAOF NO ONE" % replica.port in slots("status", "127.0.0.1:%d" % replica.port, code=1)
    kill(replica)
    replica.start()
    wait_state(replica, "outside")
    command, = force_commands("127.0.0.1:%d" % replica.port)
    assert command == "redis-cli -h 127.0.0.1 -p %d REPLICATION FORCE" % master.port
    run_as_printed(command)
    wait_serving(master, replica)
    assert slots("status", address).startswith("GROUP OK")
