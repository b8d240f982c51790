"""If `ouro-slots status` calls a host or a zone safe to lose, it is; otherwise the fix that it prints works."""
import pytest

from cluster import Cluster, Node
from harness import free_port, pass_time, wait_until
from slots_tool import check, fill, slots
from strong_harness import STRONG, wait_serving
from test_health import advice, agree, kill_at_once, status

pytestmark = pytest.mark.ouro_only


def add(cluster: Cluster, host: int, *args: object) -> Node:
    ip, http = "127.0.0.%d" % (2 + host), free_port()
    node = cluster.add(args=["--bind", "127.0.0.1", ip, "--cluster-announce-ip", ip, "--http-port", http,
                             "--cluster-node-timeout", 3000, *args])
    node.http, node.announced = http, "%s:%d" % (ip, node.port)
    return node


def losses(node: Node) -> dict[str, str]:
    return {place["name"]: place["loss"] for place in status(node)["places"]}


def run_as_printed(fix: str, new: Node | None = None) -> None:
    slots(*[new.announced if word == "NEW" else word for word in fix.split("ouro-slots ")[-1].split()])


@pytest.mark.slow
def test_twelve_strong_shards_survive_the_loss_of_a_zone():
    with Cluster(0) as cluster:
        for i in range(24):
            add(cluster, i, *STRONG, "--availability-zone", "z%d" % (i % 3))
        slots("create", *[node.announced for node in cluster.nodes], "--replicas", 1)
        observer, data = cluster.nodes[1], fill(cluster)
        agree(observer, "ok")
        kill_at_once(cluster.nodes[::3])
        wait_until(lambda: status(observer)["result"] == "degraded", 60, 0.5, what="all shards serve")
        cluster.wait_ok(nodes=cluster.alive())
        check(cluster, data)


def test_a_shard_without_its_witnesses_holds_no_elections_and_gets_working_advice():
    with Cluster(0) as cluster:
        master, observer, _, replica, *witnesses = [add(cluster, host, *STRONG) for host in (0, 1, 1, 1, 2, 3)]
        # A master in strong mode serves only after it has a replica, so redis-cli cannot check these nodes.
        for i, node in enumerate(cluster.nodes[:3]):
            assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 16384 * i // 3, 16384 * (i + 1) // 3 - 1) == b"OK"
        for node in cluster.nodes[1:]:
            assert master.cmd("CLUSTER", "MEET", "127.0.0.1", node.port, node.bus_port) == b"OK"
        for leader, follower in zip(cluster.nodes, cluster.nodes[3:]):
            wait_until(lambda: follower.cmd("CLUSTER", "REPLICATE", leader.id()) == b"OK", 30)
        for leader, follower in zip(cluster.nodes, cluster.nodes[3:]):
            wait_serving(leader, follower)
        cluster.wait_ok()
        cluster.wait_map()
        for node in master, replica:
            wait_until(lambda: node.info("replication")["strong_witnesses"] == "3/3", 30)
        data = fill(cluster, tags=10)
        kill_at_once([master, *witnesses])
        wait_until(lambda: "Too few of the shard's witnesses" in replica.log(), 20)
        elections = replica.log().count("Starting a failover election")
        wait_until(lambda: "witnesses" in agree(observer, "down", "unreachable")["unreachable"]["say"], 30)
        fix = agree(observer, "down", "unreachable")["unreachable"]["do"]
        assert "wait" not in fix
        pass_time(1)
        assert replica.log().count("Starting a failover election") == elections
        run_as_printed(fix)
        check(cluster, data)


def test_min_replicas_to_write_counts_and_its_fix_works():
    with Cluster(0) as cluster:
        master, _, observer, *_ = [add(cluster, host) for host in (0, 1, 2, 1, 2, 0)]
        cluster.create_pairs(3)
        agree(observer, "ok")
        assert set(losses(observer).values()) == {"safe"}
        master.config_set("min-replicas-to-write", 1)
        wait_until(lambda: losses(observer) == {"127.0.0.2": "safe", "127.0.0.3": "min-replicas", "127.0.0.4": "safe"})
        agree(observer, "ok")       # With one replica, the operator has chosen to stop writes after any failure.
        assert "needs every node of a shard" in slots("status", observer.address)
        slots("add", observer.address, add(cluster, 1).announced, "--replica-of", master.announced)
        fix = agree(observer, "degraded", "placement")["placement"]["do"]
        assert "outside host 127.0.0.2" in fix or "outside host 127.0.0.3" in fix
        run_as_printed(fix, add(cluster, 2))
        agree(observer, "ok")
        assert set(losses(observer).values()) == {"safe"}


@pytest.mark.parametrize("shards", [1, 2])
def test_one_or_two_shards_are_told_how_to_get_a_failover(shards):
    with Cluster(0) as cluster:
        nodes = [add(cluster, host) for host in range(2 * shards)]
        said = slots("create", *[node.announced for node in nodes], "--replicas", 1)
        assert "cannot fail over automatically" in said and "cluster-voter yes" in said
        agree(nodes[0], "ok")
        assert "cannot fail over automatically" in slots("status", nodes[0].address)
        assert list(losses(nodes[0]).values()).count("few-shards") == shards
        fix = advice(nodes[0], "few-shards")
        assert "cluster-voter yes" in fix
        if shards == 1:
            slots("config", nodes[0].address, "set", "cluster-voter", "yes")
        run_as_printed(fix, add(cluster, 4) if shards == 1 else None)
        assert set(losses(nodes[0]).values()) == {"safe"}
