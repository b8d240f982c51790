"""Which replica is elected when all nodes of a cluster were killed and the master does not return."""

import subprocess
import time

import pytest

import releases
from aof_harness import wait_marked
from cluster import Cluster
from harness import wait_no_snapshot, wait_until
from replication_harness import caught_up
from slots_tool import slots
from strong_harness import kill
from test_seats import one_shard, writable
from test_strong_cluster import restart

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
SNAPSHOTS = ["--appendonly", "no", "--save", "3600 1"]
DAY = 86400


def boot(node, uptime, *args):
    """Starts the node in a time namespace whose clocks show `uptime` seconds."""
    node.launcher = ["unshare", "--time", "--boottime", str(uptime - int(time.clock_gettime(time.CLOCK_BOOTTIME)))]
    if subprocess.run([*node.launcher, "true"], check=False, capture_output=True).returncode:
        pytest.skip("no time namespaces")
    node.args += args
    restart(node)


def use_snapshots(nodes):
    for node in nodes:
        node.config_set("appendonly", "no", "save", "3600 1")
        node.args += SNAPSHOTS


def wait_saved(replica, persistence):
    def is_saved():
        with open(replica.dir + "/nodes.conf", encoding="ascii") as f:
            return "vars masterPersistence %d" % persistence in f.read()
    wait_until(is_saved, 30, what="nodes.conf has the master's persistence")


def save_and_kill(nodes):
    for node in nodes:
        wait_no_snapshot(node)
        assert node.cmd("SAVE") == b"OK"
    for node in reversed(nodes):
        kill(node)


def assert_status_explains(replica, reason):
    wait_until(lambda: reason in replica.log() or replica.is_master(), 30, what="the replica decides")
    assert not replica.is_master()
    report = slots("status", replica.address, code=1)
    assert reason in report and "wait for the failover" not in report, report
    assert "ouro-slots replace %s --takeover" % replica.address in report, report
    slots("replace", replica.address, "--takeover")


def test_one_shard_recovers_from_snapshots_on_hosts_that_booted_long_ago():
    with one_shard() as (c, master, replicas):
        use_snapshots(c.nodes)
        for replica in replicas:
            wait_saved(replica, 2)
        save_and_kill([master, *replicas])
        for replica in replicas:
            boot(replica, DAY)
        assert writable(replicas).cmd("GET", "key") == b"kept"


@pytest.mark.parametrize("program", [releases.server(releases.LATEST)])
@pytest.mark.parametrize("misses_writes", [False, True])
def test_a_voter_tells_a_replica_of_a_release_whether_it_is_current(misses_writes, program):
    with one_shard(third="only") as (c, master, (replica,)):
        wait_marked(replica)
        kill(replica)
        replica.program = program
        restart(replica)
        caught_up(master, replica)
        assert replica.info("server")["executable"] == replica.program
        wait_marked(replica)
        kill(replica)

        def is_recorded():
            master.cmd("INCR", "missed")
            with open(c.nodes[2].dir + "/nodes.conf", encoding="ascii") as f:
                return "outdatedReplica" in f.read()
        if misses_writes:
            wait_until(is_recorded, 30, 0.1)
            # A replica that lacks about two node timeouts of writes may still be elected, so the gap must be well beyond that.
            end = time.monotonic() + 3 * int(master.cmd("CONFIG", "GET", "cluster-node-timeout")[1]) / 1000
            wait_until(lambda: is_recorded() and time.monotonic() > end, 60, 0.1)
        kill(master)
        boot(replica, 2)
        if misses_writes:
            wait_until(lambda: "longer than allowed" in replica.log() or replica.is_master(), 30)
            assert not replica.is_master()
        else:
            assert writable([replica]).cmd("GET", "key") == b"kept"


def test_a_stale_replica_waits_for_a_sibling_that_is_loading():
    with Cluster(5, args=["--appendonly", "yes"]) as c:
        master, *_, stale, current = c.create_pairs(3).nodes
        assert current.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"
        assert master.cmd("SET", "{b}", "old") == b"OK"
        caught_up(master, stale, current)
        for replica in (stale, current):
            wait_marked(replica)
        kill(stale)
        for i in range(60):
            assert master.cmd("SET", "{b}%d" % i, str(list(range(300)))) == b"OK"
        caught_up(master, current)
        wait_no_snapshot(current)
        current.redis().bgrewriteaof()      # Only the keys of a snapshot load slowly.
        wait_marked(current)
        for node in (current, master):
            kill(node)
        boot(current, 2, "--key-load-delay", "150000", "--loading-process-events-interval-bytes", "1024")
        boot(stale, 2)
        wait_until(lambda: b"old" in (stale.cmd("GET", "{b}"), current.cmd("GET", "{b}")), 60, what="a failover")
        assert current.cmd("EXISTS", "{b}59") == 1


def test_a_replica_with_weaker_persistence_waits_and_status_says_why():
    with one_shard() as (_, master, replicas):
        use_snapshots(replicas)
        for replica in replicas:
            wait_saved(replica, 4)
        save_and_kill([master, *replicas])
        for replica in replicas:
            boot(replica, 2)
        assert_status_explains(replicas[0], "its persistence is weaker than its master's")
        assert writable(replicas).cmd("GET", "key") == b"kept"


def test_an_old_snapshot_is_not_elected_among_several_shards_right_after_a_boot():
    with Cluster(4, args=SNAPSHOTS) as c:
        master, *others, replica = c.create_pairs(3).nodes
        assert master.cmd("SET", "b", "old") == b"OK"
        caught_up(master, replica)
        save_and_kill(c.nodes)
        for node in (*others, replica):
            boot(node, 2)
        assert_status_explains(replica, "has no append-only file")
        wait_until(lambda: replica.cmd("GET", "b") == b"old", 30)
