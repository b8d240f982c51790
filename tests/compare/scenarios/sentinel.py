"""Scenarios for a master and its replicas under three Sentinels."""

from catalog import scenario
from topologies import Sentinel


@scenario(Sentinel, sample=True)
def master_crash(w):
    """The master crashes, and returns after the failover."""
    w.crash(w.m1)
    w.expect_writes("without m1")
    w.start(w.m1)


@scenario(Sentinel, down_after_ms=15000)
def quick_reboot(w):
    """The master loses its last writes in a power failure, and is back before Sentinel considers it down."""
    w.power_failure(w.m1, behind=[w.m1])
    w.start(w.m1)
    w.wait(5)


@scenario(Sentinel, only="async")     # In strong mode, the master waits for the replica.
def late_replica(w):
    """All hosts lose power, and the replica, which has a little more, boots when the master has served for 15 seconds."""
    w.power_failure(*w.members, behind=[w.m1])
    w.start(w.m1, *w.sentinels)
    w.expect_writes("without r1")
    w.write(w.new_keys("later", 300), b"later")
    w.wait(13)
    w.start(w.r1)
    w.wait(5)


def return_with_newer_snapshot(w, seconds):
    """Only the replica saves the writes of the last 7 seconds. The master serves for this long without them."""
    w.wait(7)
    w.require(lambda: not w.r1.save() and "r1 cannot save")
    w.power_failure(*w.members, risk=10)
    w.start(w.m1, *w.sentinels)
    w.expect_writes("without r1")
    w.write(w.new_keys("later", 600), b"later")
    w.wait(seconds)
    w.start(w.r1)
    w.wait(5)


@scenario(Sentinel, only="snapshots small async")
def late_replica_with_newer_snapshot(w):
    """All hosts lose power. The replica's snapshot is newer, but the master has written much more when it boots 10 seconds later."""
    return_with_newer_snapshot(w, 10)


@scenario(Sentinel, only="snapshots small async")
def very_late_replica_with_newer_snapshot(w):
    """All hosts lose power. The replica's snapshot is newer, but it boots over a minute late, and the operator keeps the master's data."""
    return_with_newer_snapshot(w, 62)
    w.order(w.r1, "REPLICAOF", *w.m1.address)


@scenario(Sentinel)
def late_sentinels(w):
    """All hosts lose power, and the Sentinels boot 20 seconds after the servers."""
    w.power_failure(*w.members, behind=[w.m1])
    w.boot(m1=0, r1=0, s1=0, s2=20, s3=20)
    w.wait(5)


@scenario(Sentinel)
def master_never_boots(w):
    """All hosts lose power, and the master's host does not come back."""
    w.power_failure(*w.members)
    w.start(w.r1, *w.sentinels)


@scenario(Sentinel, {"min-replicas-to-write": 1}, replicas=2, down_after_ms=15000)
def master_loses_its_disk(w):
    """The master restarts empty before Sentinel considers it down."""
    w.crash(w.m1)
    w.erase(w.m1)
    w.start(w.m1)
    w.wait(5)


@scenario(Sentinel)
def master_partitioned(w):
    """The master and its clients are cut off until the replica has been promoted."""
    reconnect = w.partition(w.m1)
    w.expect("r1 is promoted", lambda: w.r1.role() == "master")
    w.wait(2)
    reconnect()


@scenario(Sentinel, down_after_ms=5000)
def failover_on_slow_disks(w):
    """The master crashes while each fsync takes 600 ms on all hosts."""
    w.slow_disk(0.6, *w.members)
    w.crash(w.m1)


@scenario(Sentinel)
def old_configuration_restored(w):
    """After a failover, the Sentinel that clients ask first restarts with its configuration file from before it."""
    old = w.s1.config.read_bytes()
    w.switch_over()
    w.expect_recovery("after the failover")
    w.stop(w.s1)
    w.s1.config.write_bytes(old)
    w.start(w.s1)


@scenario(Sentinel)
def second_failure(w):
    """The new master loses power as soon as the old one has become its replica."""
    w.crash(w.m1)
    w.expect_writes("without m1")
    w.start(w.m1)
    w.expect_recovery("with m1")
    w.wait(2)
    w.power_failure(w.r1)
