"""Scenarios for one shard on three hosts, which Ouro runs with seats and Valkey with Sentinel."""

from base import spawn
from catalog import scenario
from one_shard import Shard


def expect_promotion(w):
    w.expect("a replica is promoted", lambda: any(replica.role() == "master" for replica in w.replicas))


@scenario(Shard, sample=True)
def master_killed(w):
    """The master crashes, and returns after the failover."""
    w.crash(w.m1)
    w.expect_writes("without m1")
    w.start(w.m1)


@scenario(Shard)
def master_frozen(w):
    """The master is frozen until it has been replaced."""
    thaw = w.freeze(w.m1)
    w.expect_writes("without m1")
    thaw()


@scenario(Shard)
def master_cut_off(w):
    """The master's host is cut off from the others, but not from the clients, until a replica has been promoted."""
    reconnect = w.partition(*w.h1)
    expect_promotion(w)
    w.wait(2)
    reconnect()


@scenario(Shard)
def host_lost(w):
    """The master's host loses power and does not come back."""
    w.power_failure(*w.h1)


@scenario(Shard, replicas=1)
def host_lost_with_two_copies(w):
    """The master's host is lost, and the third host has no data."""
    w.power_failure(*w.h1)


@scenario(Shard)
def replica_host_lost(w):
    """A replica's host is lost, and then the other replica restarts."""
    w.power_failure(*w.h3)
    w.wait(5)
    w.restart(w.r1)


@scenario(Shard)
def master_reboots_without_a_replica(w):
    """A replica's host is lost, and then the master's host reboots without its last writes."""
    w.power_failure(*w.h3)
    w.wait(5)
    w.power_failure(*w.h1, behind=[w.m1])
    w.start(*w.h1)


@scenario(Shard)
def two_hosts_lost(w):
    """Only a replica's host survives, and the operator promotes it."""
    w.power_failure(*w.h1, *w.h3)
    w.wait(6)
    w.take_over(w.r1)


@scenario(Shard)
def majority_returns_late(w):
    """Two hosts lose power, and only the replica's comes back, after more than ten timeouts."""
    w.power_failure(*w.h1, *w.h3)
    w.wait(11 * w.timeout_ms / 1000)
    w.start(*w.h3)


@scenario(Shard)
def master_boots_first(w):
    """All hosts lose power. The replicas have a little more than the master, and boot 5 and 20 seconds after it."""
    w.power_failure(*w.members, behind=[w.m1])
    w.boot(**{member.name: delay for host, delay in ((w.h1, 0), (w.h2, 5), (w.h3, 20)) for member in host})


@scenario(Shard)
def master_boots_last(w):
    """All hosts lose power. The master has a little more than the replicas, and boots 20 seconds after them."""
    w.power_failure(*w.members, behind=w.replicas)
    w.start(*w.h2, *w.h3)
    w.wait(20)
    w.start(*w.h1)


@scenario(Shard)
def master_never_boots(w):
    """All hosts lose power, and the master's host does not come back."""
    w.power_failure(*w.members)
    w.start(*w.h2, *w.h3)


@scenario(Shard, only="snapshots long-uptime")
def master_never_boots_with_snapshots(w):
    """All hosts lose power just after a snapshot. The master's does not come back, and the others take long to boot."""
    master_never_boots(w)


@scenario(Shard, replicas=1)
def master_never_boots_with_two_copies(w):
    """All hosts lose power, and the master's does not come back. The third host has no data."""
    w.wait(5)
    master_never_boots(w)


@scenario(Shard, replicas=1)
def master_boots_last_with_two_copies(w):
    """All hosts lose power. The master has a little more than its only replica, and boots 20 seconds after the others."""
    w.wait(5)
    master_boots_last(w)


@scenario(Shard, replicas=1)
def stale_copy_boots_first(w):
    """The only replica has been down for a while when the other hosts lose power. The master boots 20 seconds after the others."""
    w.wait(5)
    w.power_failure(*w.h2)
    w.wait(15)
    w.write(w.new_keys("later", 300), b"later")
    w.power_failure(*w.h1, *w.h3)
    w.start(*w.h2, *w.h3)
    w.wait(20)
    w.start(*w.h1)


@scenario(Shard, replicas=1, only="aof")
def copy_with_weaker_persistence_boots_first(w):
    """All hosts lose power. The only replica has an old snapshot and no append-only file, and the master boots 20 seconds after it."""
    w.require(lambda: not w.r1.save() and "r1 cannot save")
    w.r1.options = ("--appendonly", "no")
    w.order(w.r1, "CONFIG", "SET", "appendonly", "no")
    w.write(w.new_keys("later", 300), b"later")
    w.power_failure(*w.members)
    w.start(*w.h2, *w.h3)
    w.wait(20)
    w.start(*w.h1)


@scenario(Shard, only="small")
def stale_replica_boots_first(w):
    """One replica has been down for a while when the other hosts lose power. It boots before the other replica, which loads slowly."""
    w.power_failure(*w.h2)
    w.wait(5)
    w.write(w.new_keys("later", 300), b"later")
    w.power_failure(*w.h1, *w.h3)
    w.start(*w.h2)
    w.wait(5)
    w.r2.options = ("--key-load-delay", "8000")
    w.start(*w.h3)


@scenario(Shard, only="small")
def stale_replica_beside_loading_master(w):
    """One replica stops long before the other servers. All three start together, and only that replica loads quickly."""
    w.stop(w.r1)
    w.write(w.new_keys("later", 1000), b"later")
    if w.conditions.persistence == "aof":   # Not every release delays the commands after the file's snapshot.
        for member in w.m1, w.r2:
            w.order(member, "BGREWRITEAOF")
            w.require(lambda: member.fields("INFO", "persistence").get("aof_rewrite_in_progress") != "0" and "the rewrite does not end")
    w.stop(w.r2)
    w.stop(w.m1)
    w.m1.options = w.r2.options = ("--key-load-delay", "5000", "--loading-process-events-interval-bytes", "1024")
    w.start(w.r1, w.r2, w.m1)


@scenario(Shard, replicas=1)
def replica_never_boots(w):
    """All hosts lose power, and the only replica's host does not come back."""
    w.power_failure(*w.members)
    w.start(*w.h1, *w.h3)


@scenario(Shard, writer_timeout=5)
def failover_on_slow_disks(w):
    """The master crashes while each fsync takes 600 ms on all hosts."""
    w.slow_disk(0.6, *w.members)
    w.crash(w.m1)


@scenario(Shard, only="aof small default", writer_timeout=5)
def rewrites_on_very_slow_disks(w):
    """All servers rewrite their append-only files while each fsync takes 1.5 seconds."""
    w.slow_disk(1.5, *w.members)
    w.wait(5)
    for server in w.servers:
        spawn(server.ask, "BGREWRITEAOF")
    w.wait(25)
    w.record("m1 is still the master", w.m1.role() == "master")


@scenario(Shard, only="aof small default")
def master_disk_hangs(w):
    """The master's disk becomes slow, and then hangs during a rewrite of the append-only file."""
    w.slow_disk(1.5, w.m1)
    w.wait(5)
    w.slow_disk(600, w.m1)
    spawn(w.m1.ask, "BGREWRITEAOF")
    w.wait(15)
    w.expect_writes("with a hanging disk")
    w.crash(w.m1)


@scenario(Shard, only="aof small default")
def switchover_from_slow_disk(w):
    """The operator replaces the master, because each fsync takes 1.5 seconds on its host alone."""
    w.slow_disk(1.5, w.m1)
    w.wait(5)
    w.switch_over()
    w.wait(15)


@scenario(Shard, only="aof small default")
def master_rewrites_on_slow_disk(w):
    """The master rewrites its append-only file while each fsync takes 3 seconds on its host alone."""
    w.slow_disk(3, w.m1)
    w.wait(5)
    spawn(w.m1.ask, "BGREWRITEAOF")
    w.wait(25)


def crash_beside_full_disk(w, choose):
    """Of two equal replicas, both servers promote the one with the lower ID."""
    make_room = w.fill_disk(choose(w.r1, w.r2, key=lambda replica: replica.id or replica.fields("INFO", "server")["run_id"]))
    w.crash(w.m1)
    w.wait(10)
    make_room()


@scenario(Shard)
def failover_with_one_full_disk(w):
    """The master crashes while the disk of the replica that is second in line is full for 10 seconds."""
    crash_beside_full_disk(w, max)


@scenario(Shard)
def failover_to_a_full_disk(w):
    """The master crashes while the disk of the replica that is first in line is full for 10 seconds."""
    crash_beside_full_disk(w, min)


@scenario(Shard)
def master_wiped(w):
    """The master restarts at once without any files."""
    w.crash(w.m1)
    w.erase(w.m1)
    w.start(w.m1)
    w.rejoin(w.m1)


@scenario(Shard)
def replica_wiped(w):
    """A replica restarts without any files, and the master's host is lost as soon as it is in sync again."""
    w.crash(w.r1)
    w.erase(w.r1)
    w.start(w.r1)
    w.rejoin(w.r1)
    w.expect_recovery("with r1")
    w.power_failure(*w.h1)


@scenario(Shard)
def former_master_restored(w):
    """After a switchover, the former master boots from a snapshot of its volume in which it is still the master."""
    restore = w.snapshot_volume(w.m1)
    w.switch_over()
    w.expect_recovery("after the switchover")
    w.write(w.new_keys("later", 300), b"later")
    restore()
    w.start(w.m1)


@scenario(Shard)
def replica_restored_as_master_fails(w):
    """A replica boots from an old snapshot of its volume just after the master has crashed."""
    restore = w.snapshot_volume(w.r1)
    w.write(w.new_keys("later", 300), b"later")
    restore()
    w.crash(w.m1)
    w.start(w.r1)


@scenario(Shard)
def lagging_replica(w):
    """One replica cannot reach the master for 6 seconds, and then the master's host is lost."""
    w.lose_packets(100, w.r1, [w.m1])
    w.margin = 0    # The other replica has every write.
    w.wait(6)
    w.power_failure(*w.h1, risk=0.5)


@scenario(Shard, replicas=1)
def lagging_only_replica(w):
    """The only replica cannot reach the master for three timeouts, and then the master's host is lost for good."""
    w.lose_packets(100, w.r1, [w.m1])
    w.wait(15)
    w.power_failure(*w.h1, risk=18)


@scenario(Shard, {"repl-backlog-size": "64mb"}, replicas=1, only="aof small loopback async")
def only_replica_catches_up(w):
    """The only replica has been down for three timeouts, and is still catching up when the master's host loses power for 12 seconds."""
    w.stop(w.r1)
    w.write(w.new_keys("large", 200), b"x" * 50000)
    w.wait(3 * w.timeout_ms / 1000)
    w.write(w.new_keys("later", 300), b"later")
    repair = w.limit_bandwidth(2, w.r1)
    w.start(w.r1)
    w.wait(2)
    w.power_failure(*w.h1)
    repair()
    w.wait(12)
    w.start(*w.h1)


@scenario(Shard)
def second_failure(w):
    """The new master crashes as soon as the old one has become its replica."""
    w.crash(w.m1)
    w.expect_writes("without m1")
    w.start(w.m1)
    w.expect_recovery("with m1")
    w.crash(*(server for server in w.servers if server.role() == "master"))


@scenario(Shard, only="small")
def all_nodes_stopped_master_last(w):
    """The replicas are stopped two seconds before the master, and they serve before it starts again."""
    w.stop(*w.h2, *w.h3)
    w.wait(2)
    w.stop(*w.h1)
    w.start(*w.h2, *w.h3)
    w.expect_writes("without the master")
    w.start(*w.h1)


@scenario(Shard, replicas=1, only="small async")
def replica_stopped_before_the_master(w):
    """The master keeps its majority for two seconds without its only replica, which takes over before the master starts again."""
    w.stop(w.r1)
    w.risk(3, [w.m1])
    w.wait(2)
    w.stop(w.m1)
    w.start(w.r1)
    w.expect_writes("without the master")
    w.start(w.m1)


@scenario(Shard, {"shutdown-on-sigterm": "default"})
def rolling_reboot(w):
    """Each host is shut down in turn, without a switchover, and boots when writes have resumed."""
    for number, host in enumerate([w.h1, w.h2, w.h3], 1):
        w.stop(*host)
        w.expect_writes("without host %d" % number)
        w.start(*host)
        w.expect_recovery("with host %d" % number)
