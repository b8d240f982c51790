"""A cluster's replicas: they hold their master's keys, and take its place when it dies; Redis nodes among them."""

import pathlib

import pytest

from cluster import REDIS_CLI, REDIS_SERVER, Cluster, key_slot
from harness import wait_until

pytestmark = pytest.mark.skipif(not REDIS_CLI or not REDIS_SERVER, reason="needs redis-cli and redis-server")


@pytest.mark.parametrize("mixed", [False, True])
def test_a_replica_takes_over_with_the_data(mixed):
    """mixed: the masters are genuine, Ouro nodes are their replicas."""
    programs = [REDIS_SERVER if mixed else None] * 3 + [None] * 3
    with Cluster(6, programs) as cluster:
        cluster.create(replicas=1)
        masters = [n for n in cluster.nodes if n.is_master()]
        victim = next(n for n in masters if any(not m.is_master() and not m.program and m.me()["master"] == n.id()
                                                for m in cluster.nodes))
        replica = next(n for n in cluster.nodes if not n.is_master() and n.me()["master"] == victim.id())
        wait_until(lambda: replica.info("replication").get("master_link_status") == "up", 20)
        keys = [k for k in ("k%d" % i for i in range(300)) if victim.cmd("SET", k, k) == b"OK"]
        assert len(keys) > 50
        wait_until(lambda: replica.cmd("DBSIZE") == len(keys), 10)
        assert str(replica.cmd("SET", keys[0], 1)).startswith("MOVED ")
        assert replica.cmd("REPLICAOF", "NO", "ONE") == "ERR REPLICAOF not allowed in cluster mode."
        victim.may_die = True
        victim.process.kill()
        wait_until(replica.is_master, 30, 0.1, replica.output()[-1500:])
        wait_until(lambda: replica.cmd("GET", keys[0]) == keys[0].encode(), 15)
        with replica.raw() as c:
            assert [c.cmd("GET", k) for k in keys] == [k.encode() for k in keys]
            assert c.cmd("SET", keys[0], "new") == b"OK"


def test_a_replica_that_restarts_goes_on_by_its_file():
    with Cluster(6) as cluster:
        cluster.create(replicas=1)
        replica = next(n for n in cluster.nodes if not n.is_master())
        master = next(n for n in cluster.nodes if n.id() == replica.me()["master"])
        wait_until(lambda: replica.info("replication").get("master_link_status") == "up", 20)
        keys = [k for k in ("k%d" % i for i in range(300)) if master.cmd("SET", k, k) == b"OK"]
        wait_until(lambda: replica.cmd("DBSIZE") == len(keys), 10)
        assert replica.cmd("SAVE") == b"OK"
        replica.stop()
        assert master.cmd("SET", keys[0], "new") == b"OK"
        replica.start()
        wait_until(lambda: replica.info("replication").get("master_link_status") == "up", 20)
        assert (master.info("stats")["sync_full"], master.info("stats")["sync_partial_ok"]) == ("1", "1")
        assert replica.cmd("DBSIZE") == len(keys)


@pytest.mark.ouro_only      # Redis 7.0 says nothing, Redis 8.0 and Valkey 8.1 do
def test_subscribers_of_a_replica_are_told_when_it_gets_another_master():
    with Cluster(3, args=["--cluster-node-timeout", "1000"]) as cluster:
        first, second, replica = cluster.nodes
        for node, slots in ((first, (0, 8191)), (second, (8192, 16383))):
            assert node.cmd("CLUSTER", "ADDSLOTSRANGE", *slots) == b"OK"
        for node in (second, replica):
            assert node.cmd("CLUSTER", "MEET", "127.0.0.1", first.port, first.bus_port) == b"OK"
        cluster.wait_ok()
        assert replica.cmd("CLUSTER", "REPLICATE", first.id()) == b"OK"
        wait_until(replica.in_sync, 30, what="the replica is in sync")
        channel = next(k for k in ("c%d" % i for i in range(100)) if key_slot(k) < 8192)
        with replica.raw() as c:
            assert c.cmd("SSUBSCRIBE", channel) == [b"ssubscribe", channel.encode(), 1]
            assert replica.cmd("CLUSTER", "REPLICATE", second.id()) == b"OK"
            assert c.read() == [b"sunsubscribe", channel.encode(), 0]


@pytest.mark.ouro_only
def test_a_slot_on_its_way_survives_failovers_of_both_sides():
    """Whoever takes over goes on with the move: also who began to follow in the middle of it."""
    slot, keys = key_slot("{m}"), ["{m}%d" % i for i in range(20)]

    def all_there(cluster):
        with cluster.client() as c:
            assert [c.cmd("GET", k) for k in keys] == [k.encode() for k in keys]
            assert c.cmd("GET", "{m}none") is None

    with Cluster(5) as cluster:
        cluster.create(masters=cluster.nodes[:3])
        source = cluster.owner(slot)
        target = next(n for n in cluster.nodes[:3] if n is not source)
        early, late = cluster.nodes[3:]

        def follow(replica, master):
            assert replica.cmd("CLUSTER", "MEET", "127.0.0.1", master.port, master.bus_port) == b"OK"
            wait_until(lambda: master.id() in replica.nodes(), what="they know each other")
            assert replica.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"
            wait_until(replica.in_sync, 30, what="the replica is in sync")

        with cluster.client() as c:
            for k in keys:
                assert c.cmd("SET", k, k) == b"OK"
        follow(early, target)
        assert target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id()) == b"OK"
        assert source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id()) == b"OK"
        follow(late, source)
        assert source.cmd("MIGRATE", "127.0.0.1", target.port, "", 0, 5000, "KEYS", *keys[:10]) == b"OK"
        for replica, master in ((late, source), (early, target)):
            wait_until(lambda: all(n.nodes().get(replica.id(), {}).get("master") == master.id() for n in cluster.nodes),
                       30, what="all know the replica")
            file = pathlib.Path(replica.dir, "nodes.conf")
            wait_until(lambda: "[%d-" % slot in file.read_text(), what="it knows of the move")
            assert replica.cmd("CLUSTER", "FAILOVER") == b"OK"
            wait_until(lambda: replica.is_master() and master.in_sync(), 30, what="they changed places")
            wait_until(lambda: all(n.nodes()[master.id()]["master"] == replica.id() for n in cluster.nodes), 30,
                       what="all know that")
            all_there(cluster)
        assert late.me()["slots"][-1] == "[%d->-%s]" % (slot, early.id())
        assert early.me()["slots"][-1] == "[%d-<-%s]" % (slot, late.id())
        assert late.cmd("MIGRATE", "127.0.0.1", early.port, "", 0, 5000, "KEYS", *keys[10:]) == b"OK"
        for node in (early, late):
            assert node.cmd("CLUSTER", "SETSLOT", slot, "NODE", early.id()) == b"OK"
        cluster.wait_ok()
        all_there(cluster)
        assert cluster.owner(slot) is early


@pytest.mark.ouro_only
@pytest.mark.parametrize("ending", ["failover", "stable", "stable after a restart"])
def test_a_replica_records_a_migration_to_a_node_that_it_has_not_heard_of(ending):
    """The replication stream can be faster than gossip, for example when a reshard follows add-node."""
    slot, pong = key_slot("{m}"), 1
    with Cluster(3, args=["--cluster-node-timeout", "60000"]) as cluster:
        source, replica, target = cluster.nodes
        assert source.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        assert replica.cmd("CLUSTER", "MEET", "127.0.0.1", source.port, source.bus_port) == b"OK"
        wait_until(lambda: all(n.cmd("CLUSTER", "INFO").startswith(b"cluster_state:ok") for n in (source, replica)))
        assert replica.cmd("CLUSTER", "REPLICATE", source.id()) == b"OK"
        wait_until(replica.in_sync, 30, what="the replica is in sync")
        cluster.wait_map([source, replica])
        assert replica.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", pong) == b"OK"
        assert source.cmd("CLUSTER", "MEET", "127.0.0.1", target.port, target.bus_port) == b"OK"
        wait_until(lambda: target.id() in source.nodes(), what="the source knows the target")
        target_id = target.id()
        assert target_id not in replica.nodes()
        if ending != "failover":  # A running target would introduce itself to the replica.
            target.may_die = True
            target.stop()
        assert source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", target_id) == b"OK"
        file = pathlib.Path(replica.dir, "nodes.conf")
        wait_until(lambda: "[%d->-%s]" % (slot, target_id) in file.read_text(), what="the slot is recorded as open")
        if ending != "failover":
            assert "noaddr" in file.read_text()
            if ending == "stable after a restart":
                replica.stop()
                replica.start()
                wait_until(replica.in_sync, 30, what="the replica is in sync again")
            assert source.cmd("CLUSTER", "SETSLOT", slot, "STABLE") == b"OK"
            wait_until(lambda: "[%d-" % slot not in file.read_text(), what="the slot is recorded as stable")
            wait_until(lambda: "noaddr" not in file.read_text(), what="no node without an address remains")
            return
        assert replica.cmd("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
        assert replica.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1) == b"OK"
        # A link that has lost a PONG is not used again for half the node timeout.
        assert replica.cmd("DEBUG", "CLUSTERLINK", "KILL", "TO", source.id()) == b"OK"

        def is_redirected():
            reply = replica.cmd("GET", "{m}moved")
            assert reply is not None and " :0" not in reply
            return reply == "ASK %d 127.0.0.1:%d" % (slot, target.port)

        wait_until(is_redirected, 30)


@pytest.mark.ouro_only      # a genuine one says the same, but hardly serves the bus while it loads, and orders by chance
def test_a_replica_that_loads_is_no_place_for_reads():
    """CLUSTER SLOTS leaves it out, and CLUSTER SHARDS says so, on all nodes."""
    with Cluster(3, args=["--cluster-node-timeout", "1000", "--repl-ping-replica-period", "1"]) as cluster:
        master, replica, other = cluster.nodes
        assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        for node in (replica, other):
            assert node.cmd("CLUSTER", "MEET", "127.0.0.1", master.port, master.bus_port) == b"OK"
        cluster.wait_ok()
        for node in (replica, other):
            assert node.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"

        def listed(node):
            (_, _, first, *replicas), = node.cmd("CLUSTER", "SLOTS")
            assert first[1] == master.port
            return [r[1] for r in replicas]

        def health(node):
            (_, _, _, nodes), = node.cmd("CLUSTER", "SHARDS")
            return {n[n.index(b"port") + 1]: n[-1] for n in nodes}[replica.port]
        for node in (master, other):
            wait_until(lambda: len(listed(node)) == 2 and health(node) == b"online", 20, what="both replicas are listed")
            assert listed(node) == [n.port for n in sorted((replica, other), key=lambda n: n.id())]
        with master.raw() as link:
            for i in range(300):
                assert link.cmd("SET", i, i) == b"OK"
            replica.config_set("key-load-delay", "50000")       # us for each key
            assert link.cmd("DEBUG", "CHANGE-REPL-ID") == b"OK"
            assert link.cmd("CLIENT", "KILL", "TYPE", "replica") == 2
        for node in (master, other):
            wait_until(lambda: listed(node) == [other.port] and health(node) == b"loading", 12, what="it loads")
        replica.config_set("key-load-delay", "0")
        for node in (master, other):
            wait_until(lambda: len(listed(node)) == 2 and health(node) == b"online", 20, what="it is back")
