"""Scenarios in which an operator changes or repairs a cluster."""

from access import PASSWORD
from base import WORK
from catalog import scenario
from topologies import Cluster

FEW_SLOTS = (16376, 4, 4)   # redis-cli needs several synced commands for each slot of m2 and m3.


# ---- Edited and restored files ----

@scenario(Cluster, replicas=0, only="snapshots", sample=True)
def slots_swapped_in_nodes_conf(w):
    """Two stopped masters swap their snapshots, and their slots are swapped in every nodes.conf, as in a manual restore."""
    w.stop(*w.masters)
    first, second = w.m1.dir / "dump.rdb", w.m2.dir / "dump.rdb"
    saved = first.read_bytes()
    first.write_bytes(second.read_bytes())
    second.write_bytes(saved)
    slots = {w.m1.id: "%d-%d" % w.ranges[w.m2], w.m2.id: "%d-%d" % w.ranges[w.m1]}
    for master in w.masters:
        w.edit_nodes_conf(master, lambda words: words[:8] + [slots.get(words[0], words[8])])
    w.start(*w.masters)


@scenario(Cluster, replicas=0)
def survivor_given_all_slots(w):
    """Two masters are lost. The operator deletes them from the survivor's nodes.conf and gives it all slots."""
    w.crash(w.m2, w.m3)
    w.stop(w.m1)
    w.edit_nodes_conf(w.m1, lambda words: words[:8] + ["0-16383"] if words[0] == w.m1.id else None)
    w.start(w.m1)


@scenario(Cluster)
def replica_promoted_in_nodes_conf(w):
    """A master of a stopped cluster is lost. The operator deletes its line in every nodes.conf, and gives its slots to its replica."""
    def promote(words):
        if words[0] == w.r1.id:
            return [*words[:2], words[2].replace("slave", "master"), "-", *words[4:8], "%d-%d" % w.ranges[w.m1]]
        return None if words[0] == w.m1.id else words

    survivors = [member for member in w.members if member is not w.m1]
    w.crash(*w.members)
    for member in survivors:
        w.edit_nodes_conf(member, promote)
    w.start(*survivors)


@scenario(Cluster, replicas=0)
def nodes_conf_without_newline(w):
    """A generated nodes.conf lacks its final newline."""
    w.stop(w.m1)
    w.edit(w.m1.dir / "nodes.conf", lambda data: b"\n".join(line for line in data.splitlines() if not line.startswith(b"vars "))
           + b"\nvars currentEpoch 3 lastVoteEpoch 0")
    w.start(w.m1)


@scenario(Cluster, replicas=0, spares=3)
def moved_to_new_addresses(w):
    """The files of a stopped cluster are copied to new hosts, and the addresses in nodes.conf are replaced."""
    w.stop(*w.masters)
    moves = dict(zip(w.masters, w.spares))
    addresses = {old.id: (old.host.ip, new.host.ip) for old, new in moves.items()}
    for old, new in moves.items():
        w.copy_files(old)(new)
        w.edit_nodes_conf(new, lambda words: [words[0], words[1].replace(*addresses[words[0]]), *words[2:]])
    w.masters, w.spares = w.spares, []
    w.start(*w.masters)


@scenario(Cluster)
def old_master_restored(w):
    """After a failover, the former master restarts with a copy of its files from before it."""
    restore = w.copy_files(w.m1)
    w.fail_over(w.r1)
    w.write(w.new_keys("later", 300), b"later")
    w.stop(w.m1)
    restore()
    w.start(w.m1)


@scenario(Cluster, replicas=0)
def all_restored_after_reshard(w):
    """After a reshard, all nodes are restored from copies that were made before it."""
    restores = [w.copy_files(master) for master in w.masters]
    w.reshard(w.m1, w.m2, 1)
    w.risk(10, w.masters)
    w.stop(*w.masters)
    for restore in restores:
        restore()
    w.start(*w.masters)


# ---- CLUSTER commands ----

@scenario(Cluster, replicas=0, sample=True)
def slot_moved_without_keys(w):
    """A cache's slot is moved with SETSLOT but without MIGRATE, its keys are deleted there, and it is moved back."""
    def move(source, target):
        w.open_slot(9189, source, target)
        for member in target, source:
            member.ask("CLUSTER", "SETSLOT", 9189, "NODE", target.id)   # A source that still has keys may refuse.
        w.await_agreement()

    keys = ["cache:{key1}:%d" % i for i in range(20)]
    w.write(keys, b"first")
    move(w.m2, w.m3)
    w.write(keys, b"second")
    w.write(keys, None)
    move(w.m3, w.m2)


@scenario(Cluster)
def takeover(w):
    """All masters hang, and the operator sends TAKEOVER to every replica instead of waiting for a long node timeout."""
    for member in w.servers:
        w.order(member, "CONFIG", "SET", "cluster-node-timeout", 120000)
    w.freeze(*w.masters)
    for replica in w.replicas:
        w.fail_over(replica, "TAKEOVER")


@scenario(Cluster)
def takeover_and_return(w):
    """Two masters lose power, their replicas take over on the operator's order, and the masters return."""
    w.power_failure(w.m1, w.m2)
    w.expect_failed(w.m3, w.m1, w.m2)
    for replica in w.r1, w.r2:
        replica.ask("CLUSTER", "FAILOVER", "TAKEOVER")  # The first takeover restores the majority, which may elect r2.
    w.expect_writes("after the takeovers")
    w.wait(5)
    w.start(w.m1, w.m2)


@scenario(Cluster, replicas=0, slots=FEW_SLOTS)
def dead_masters_slots_claimed(w):
    """Two of three masters are lost, and the survivor claims their slots with DELSLOTS and ADDSLOTS."""
    w.crash(w.m2, w.m3)
    w.expect_failed(w.m1, w.m2, w.m3)
    for verb in "DELSLOTS", "ADDSLOTS":
        w.order(w.m1, "CLUSTER", verb, *range(w.slot_of(w.m2), 16384))


@scenario(Cluster, slots=FEW_SLOTS)
def dead_masters_slots_imported(w):
    """All nodes crash, and one master restarts. It takes the other slots with SETSLOT IMPORTING and SETSLOT NODE."""
    w.crash(*w.members)
    w.start(w.m1)
    w.expect_failed(w.m1, w.m2, w.m3)
    for source in w.m2, w.m3:
        for slot in range(w.ranges[source][0], w.ranges[source][1] + 1):
            w.order(w.m1, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
            w.order(w.m1, "CLUSTER", "SETSLOT", slot, "NODE", w.m1.id)


@scenario(Cluster, slots=(16382, 1, 1))
def isolated_master_imports(w):
    """A master is cut off and replaced, and then receives SETSLOT IMPORTING and SETSLOT NODE for the other masters' slots."""
    reconnect = w.partition(w.m1)
    w.expect("r1 is promoted", lambda: w.r1.role() == "master")
    w.wait(10)
    for source in w.m2, w.m3:
        w.m1.ask("CLUSTER", "SETSLOT", w.ranges[source][0], "IMPORTING", source.id)
        w.m1.ask("CLUSTER", "SETSLOT", w.ranges[source][0], "NODE", w.m1.id)
    w.wait(8)
    reconnect()


@scenario(Cluster, replicas=0, spares=1)
def dead_master_replaced(w):
    """A master without a replica is lost. The operator forgets it, and gives its slots to a new node."""
    w.crash(w.m3)
    w.expect_failed(w.m1, w.m3)
    w.forget(w.m3)
    w.start(w.n1)
    w.order(w.m1, "CLUSTER", "MEET", *w.n1.address)
    w.await_agreement()
    w.order(w.n1, "CLUSTER", "ADDSLOTSRANGE", *w.ranges[w.m3])


@scenario(Cluster, {"cluster-node-timeout": 15000})
def manual_failover_on_slow_disks(w):
    """CLUSTER FAILOVER runs while each fsync takes 300 ms."""
    w.slow_disk(0.3, *w.servers)
    w.fail_over(w.r1)


@scenario(Cluster, {"cluster-node-timeout": 15000})
def manual_failover_on_very_slow_disks(w):
    """CLUSTER FAILOVER runs while each fsync takes 700 ms."""
    w.slow_disk(0.7, *w.servers)
    w.fail_over(w.r1)


@scenario(Cluster)
def rolling_restart(w):
    """Both nodes of a shard are restarted as replicas, with CLUSTER FAILOVER in between."""
    for member in w.r1, w.m1:
        w.restart(member)
        w.expect_recovery("after the restart of " + member.name)
        w.await_agreement()
        w.fail_over(member)


@scenario(Cluster)
def replica_reassigned(w):
    """A replica is moved to another master, which crashes with its first replica once it has synced."""
    w.order(w.r1, "CLUSTER", "REPLICATE", w.m2.id)
    w.expect("r1 follows m2", lambda: w.m2.fields("INFO", "replication").get("connected_slaves") == "2")
    w.expect_recovery("of r1")
    w.await_agreement()
    w.crash(w.m2, w.r2)


# ---- redis-cli --cluster ----

@scenario(Cluster, replicas=0, spares=3)
def cli_create(w):
    """The masters are reset, redis-cli creates a new cluster with replicas, and a master crashes once they have synced."""
    for master in w.masters:
        w.expect("CLUSTER RESET on " + master.name, lambda: master.connect(5).pipeline(
            [("CLUSTER", "FLUSHSLOTS"), ("FLUSHALL",), ("CLUSTER", "RESET", "HARD")])[-1] == b"OK")
    w.load.ledger.clear()
    w.start(*w.spares)
    w.tool("redis-cli --cluster create", "redis-cli", "--cluster", "create", *(member.endpoint for member in w.masters + w.spares),
           "--cluster-replicas", 1, "--cluster-yes")
    w.expect_recovery("of the new cluster")
    w.write(w.new_keys("later", 300), b"later")
    w.crash(w.m1)


@scenario(Cluster, replicas=0)
def cli_inspection(w):
    """redis-cli checks the cluster, prints its state, changes its timeout, runs a command everywhere and makes a backup."""
    w.cli("check", w.m1.endpoint)
    w.cli("info", w.m1.endpoint)
    w.cli("set-timeout", w.m1.endpoint, 6000)
    w.cli("call", w.m1.endpoint, "DBSIZE")
    w.cli("backup", w.m1.endpoint, WORK)
    w.record("the backup has three snapshots", len(list(WORK.glob("*.rdb"))) == 3)


@scenario(Cluster, {"cluster-node-timeout": 15000})
def cli_reshard_on_slow_disks(w):
    """redis-cli moves three slots while each fsync takes 600 ms."""
    w.slow_disk(0.6, *w.servers)
    w.reshard(w.m1, w.m2, 3)


@scenario(Cluster)
def cli_reshard_with_dead_replica(w):
    """redis-cli moves slots to a master whose replica has crashed, and the replica returns and takes over."""
    w.crash(w.r2)
    w.expect_failed(w.m1, w.r2)
    w.reshard(w.m1, w.m2, 2)
    w.start(w.r2)
    w.expect_recovery("of r2")
    w.await_agreement()
    w.fail_over(w.r2)


@scenario(Cluster, replicas=0, slots=FEW_SLOTS, spares=2, sample=True)
def cli_replace_master(w):
    """redis-cli adds a master and a replica, moves an old master's slots to them, and deletes it."""
    w.start(w.n1)
    w.cli_add(w.n1)
    w.start(w.n2)
    w.cli_add(w.n2, "--cluster-slave", "--cluster-master-id", w.n1.id)
    w.reshard(w.m3, w.n1, 4)
    w.cli("del-node", w.m1.endpoint, w.m3.id)
    w.crash(w.m3)


@scenario(Cluster, replicas=0, slots=FEW_SLOTS)
def cli_rebalance(w):
    """redis-cli drains a master by giving it the weight 0."""
    w.cli("rebalance", w.m1.endpoint, "--cluster-weight", w.m1.id + "=2047", w.m2.id + "=1", w.m3.id + "=0")
    w.record("m3 has no slots", not w.m3.view()[w.m3.id].slots)


@scenario(Cluster)
def cli_fix_open_slot(w):
    """A reshard is interrupted with some of a slot's keys moved, the source restarts, and redis-cli closes the slot."""
    # redis-cli gives the slot to the node with more keys, and then moves the other node's keys there. If those included the queue, a producer
    # could create it again meanwhile, and the move would fail on any server. So the source keeps the queue and most keys.
    w.write(["more:%s:%d" % (w.tags[0], i) for i in range(800)], b"more")
    w.require(lambda: w.m1.ask("EXISTS", w.applications.queue) != 1 and "the queue does not exist")
    w.open_slot(0, w.m1, w.m2)
    w.move_keys(w.m1, w.m2, [key for key in w.m1.ask("CLUSTER", "GETKEYSINSLOT", 0, 100) if key.decode() != w.applications.queue])
    w.restart(w.m1)
    w.expect_recovery("after the restart")
    w.risk(2, [w.m1])   # While redis-cli moves the keys back, a DEL can miss them.
    w.cli("fix", w.m3.endpoint)
    w.cli("check", w.m3.endpoint)


@scenario(Cluster, replicas=0, slots=FEW_SLOTS, sample=True)
def cli_fix_lost_majority(w):
    """Two of three masters are lost, and redis-cli gives their slots to the survivor."""
    w.crash(w.m2, w.m3)
    w.expect_failed(w.m1, w.m2, w.m3)
    w.cli("fix", w.m1.endpoint, "--cluster-fix-with-unreachable-masters")


@scenario(Cluster, replicas=0, slots=FEW_SLOTS)
def cli_fix_lost_master(w):
    """One of three masters is lost, and redis-cli gives its slots to the others."""
    w.crash(w.m3)
    w.expect_failed(w.m1, w.m3)
    w.cli("fix", w.m1.endpoint, "--cluster-fix-with-unreachable-masters")


@scenario(Cluster, replicas=0, spares=1, only="password users")
def cli_import(w):
    """redis-cli imports the keys of a standalone server, to which it cannot connect with TLS."""
    w.n1.configure({})
    w.start(w.n1)
    w.spares = []
    keys = w.new_keys("imported", 100)
    w.n1.ask("MSET", *(word for key in keys for word in (key, "imported")))
    w.cli("import", w.m1.endpoint, "--cluster-from", w.n1.endpoint, "--cluster-from-pass", PASSWORD, "--cluster-copy")
    w.load.enter(keys, b"imported")
