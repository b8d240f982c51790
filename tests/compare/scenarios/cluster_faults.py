"""Scenarios in which the hosts, disks and links of a cluster fail."""

from catalog import scenario
from topologies import Cluster

DEFAULT_TIMEOUT = {"cluster-node-timeout": 15000}


@scenario(Cluster, sample=True, only="async")     # In strong mode, the masters wait for the replicas.
def late_replicas(w):
    """All hosts lose power, and the replicas, which have a little more, boot when the masters have served for 15 seconds."""
    w.power_failure(*w.servers, behind=w.masters)
    w.start(*w.masters)
    w.expect_writes("without replicas")
    w.write(w.new_keys("later", 300), b"later")
    w.wait(13)
    w.start(*w.replicas)
    w.wait(3)


@scenario(Cluster)
def boots_90_seconds_apart(w):
    """All hosts lose power, and boot over 90 seconds."""
    w.power_failure(*w.servers, behind=w.masters)
    w.boot(m1=0, r3=2, m2=5, m3=10, r1=40, r2=90)


@scenario(Cluster)
def late_master(w):
    """All hosts lose power, and one master, which has a little more than its replica, boots 30 seconds after the others."""
    w.power_failure(*w.servers, behind=[w.r1])
    w.boot(m2=0, m3=0, r1=0, r2=0, r3=0, m1=30)


@scenario(Cluster, only="old-snapshots short-uptime")
def late_master_with_newer_snapshot(w):
    """All hosts lose power and boot quickly. One master, whose snapshot has more than its replica's, boots 30 seconds later."""
    w.write(w.new_keys("later", 300), b"later")
    w.power_failure(*w.servers, risk=0.5)
    w.boot(m2=0, m3=0, r1=0, r2=0, r3=0, m1=30)


@scenario(Cluster)
def master_never_boots(w):
    """All hosts lose power, and one master's host does not come back, so the operator forces the failover."""
    w.power_failure(*w.servers)
    w.start(w.m2, w.m3, *w.replicas)
    w.expect_failed(w.r1, w.m1)
    w.r1.ask("CLUSTER", "FAILOVER", "FORCE")    # It may have been elected already.


# A replica replaces a loading master only if it has seen both of its connections end together with the master's process. After a
# silent reboot, that would depend on TCP's retransmission timers, so each of these two scenarios forces one order.
@scenario(Cluster, DEFAULT_TIMEOUT, only="slow")
def quick_reboot_noticed_at_once(w):
    """A master loses its last writes in a reboot that resets its connections, and is loading within the node timeout."""
    w.power_failure(w.m1, behind=[w.m1], is_silent=False)
    w.start(w.m1)


@scenario(Cluster, DEFAULT_TIMEOUT, only="slow")
def quick_reboot_noticed_late(w):
    """A master loses its last writes in a silent reboot. Its replica gives up the link, and the master is loading within the node timeout."""
    w.power_failure(w.m1, behind=[w.m1])
    w.order(w.r1, "CLIENT", "KILL", "TYPE", "master")
    w.wait(2)
    w.start(w.m1)


@scenario(Cluster, DEFAULT_TIMEOUT, sample=True)
def failover_with_one_slow_disk(w):
    """A master crashes while each fsync of another master takes 2.2 seconds."""
    w.slow_disk(2.2, w.m2)
    w.crash(w.m1)


@scenario(Cluster, DEFAULT_TIMEOUT)
def restart_on_slow_disks(w):
    """The whole cluster is restarted while each fsync takes 1.2 seconds."""
    w.crash(*w.servers)
    w.slow_disk(1.2, *w.servers)
    w.start(*w.servers)


@scenario(Cluster, DEFAULT_TIMEOUT)
def failover_to_slow_replica(w):
    """A master crashes while each fsync of its replica takes 1.5 seconds."""
    w.slow_disk(1.5, w.r1)
    w.crash(w.m1)


@scenario(Cluster, DEFAULT_TIMEOUT, sample=True)
def migration_on_slow_disks(w):
    """A slot that receives writes is migrated while each fsync takes 600 ms."""
    w.slow_disk(0.6, *w.servers)
    w.wait(2)
    w.load.burst(5)
    w.migrate(w.slot_of(w.m1), w.m1, w.m2)


@scenario(Cluster, DEFAULT_TIMEOUT, replicas=0)
def migration_on_very_slow_disks(w):
    """A slot is migrated while each fsync takes 1.2 seconds."""
    w.slow_disk(1.2, *w.servers)
    w.wait(2)
    w.migrate(w.slot_of(w.m1), w.m1, w.m2)


@scenario(Cluster, {"appendfsync": "always", "cluster-node-timeout": 30000}, only="aof")
def volume_rolled_back(w):
    """A master with appendfsync always boots from an old snapshot of its volume within the node timeout."""
    restore = w.snapshot_volume(w.m1)
    w.write(w.new_keys("later", 300), b"later")
    w.wait(6)
    restore()
    w.start(w.m1)


@scenario(Cluster, {"cluster-replica-validity-factor": 0})
def only_replica_restarts(w):
    """Both nodes of a shard that has imported a slot crash, and only the replica restarts."""
    w.migrate(w.slot_of(w.m1), w.m1, w.m2)
    w.wait(3)
    w.load.burst(2)
    w.wait(1)
    w.crash(w.m2, w.r2)
    w.start(w.r2)


@scenario(Cluster, DEFAULT_TIMEOUT)
def master_loses_its_data(w):
    """A master restarts at once with its nodes.conf but without its data."""
    w.crash(w.m1)
    w.erase(w.m1, keep=["nodes.conf"])
    w.start(w.m1)


@scenario(Cluster)
def master_partitioned(w):
    """A master and its clients are cut off until its replica has been elected."""
    reconnect = w.partition(w.m1)
    w.expect("r1 is elected", lambda: w.r1.role() == "master")
    reconnect()


@scenario(Cluster)
def failover_over_lossy_links(w):
    """A master loses power while one of the two remaining voters loses 15% of its packets."""
    w.lose_packets(15, w.m2)
    w.power_failure(w.m1)


@scenario(Cluster)
def broken_link_between_masters(w):
    """The packets of one master never reach another, and the third master crashes."""
    w.lose_packets(100, w.m2, [w.m3], both_ways=False)
    w.wait(6)
    w.crash(w.m1)


@scenario(Cluster)
def failover_with_one_full_disk(w):
    """A master crashes while the disk of another master is full for 10 seconds."""
    make_room = w.fill_disk(w.m2)
    w.crash(w.m1)
    w.wait(10)
    make_room()


@scenario(Cluster)
def masters_fail_one_by_one(w):
    """Each master crashes for good as soon as the previous one has been replaced."""
    for master in w.masters:
        w.crash(master)
        w.expect_writes("without " + master.name)
        w.wait(1)


@scenario(Cluster)
def all_hosts_paused(w):
    """All nodes are frozen for twice the node timeout, as during the maintenance of a hypervisor."""
    thaw = w.freeze(*w.servers)
    w.wait(10)
    thaw()
