"""What DOCTOR, the metrics and ouro-slots report about strong mode. test_page.py covers the web page."""

import pytest

from cluster import Cluster
from deployments import Plain, Sentinels, Shards, kill
from harness import free_port, wait_until
from replication_harness import REDIS, Redis, linked, of_master
from slots_tool import fill, form, slots, slots_json
from strong_harness import STRONG, force, start_shard, stopped, wait_serving
from test_doctor import findings, found, gone, hurry, maps
from test_metrics import get

pytestmark = pytest.mark.ouro_only
DEBUG = ["enable-debug-command yes"]


def states(server):
    with server.raw() as c:
        return {m["state"] for m in maps(c.cmd("DOCTOR", "CHECKS")) if m["group"] in ("strong", "replication", "cluster")}


def apply_fix(server, check):
    """Runs the CONFIG SET that DOCTOR suggests, and waits until the finding ends."""
    finding = found(server, check)
    server.config_set(*finding["do"].removeprefix("CONFIG SET ").split())
    gone(server, finding)


def metrics(port):
    return dict(line.rsplit(" ", 1) for line in get(port)[2].splitlines() if line.startswith("ouro_strong"))


@pytest.mark.slow
@pytest.mark.parametrize("topology", [Plain, Sentinels, Shards])
def test_a_healthy_deployment_has_no_findings(topology):
    with topology(True, DEBUG) as deployment:
        for node in deployment.shard:
            hurry(node, 20)
            wait_until(lambda: "fine" in states(node) and not states(node) & {"pending", "found"}, what="no findings")


def test_a_new_master_is_stopped_and_then_has_a_single_copy(start):
    port = free_port()
    master = hurry(start([*STRONG, "--http-port", port]))
    finding = found(master, "strong-stopped")
    assert finding["severity"] == "error" and master.info("replication")["strong_reason"] in finding["say"]
    assert {"ouro_strong_serving": "0", 'ouro_strong_state{state="founding"}': "1"}.items() <= metrics(port).items()
    force(master)
    gone(master, finding)
    finding = found(master, "strong-single-copy")
    wait_serving(master, start([*STRONG, *of_master(master.port)]))
    gone(master, finding)
    wanted = {"ouro_strong_serving": "1", "ouro_strong_members": "2", "ouro_strong_held_clients": "0"}
    wait_until(lambda: wanted.items() <= metrics(port).items(), what="the metrics of a healthy master")


def test_a_replica_without_a_master_says_why_it_is_stopped(start):
    master, replica = start_shard(start, timeout_ms=300)
    with stopped(master):
        finding = found(hurry(replica), "strong-stopped")
        assert "loses nothing" in finding["do"]
    gone(replica, finding)


def test_mixed_settings_and_eviction_are_found_and_fixed(start):
    master, replica = map(hurry, start_shard(start))
    replica.config_set("strong", "no")
    on_master = found(master, "strong-mixed")
    assert ":%d is not in strong mode" % replica.port in on_master["say"]
    apply_fix(replica, "strong-mixed")
    gone(master, on_master)
    wait_serving(master, replica)
    replica.config_set("strong-timeout", 2000)
    apply_fix(replica, "strong-mixed")
    master.config_set("maxmemory", "100mb", "maxmemory-policy", "allkeys-lru")
    apply_fix(master, "strong-eviction")


def test_a_strong_replica_of_an_ordinary_master_is_found(start):
    master = start(["--repl-diskless-sync-delay", 0])
    assert "its master is not" in found(hurry(start([*STRONG, *of_master(master.port)])), "strong-mixed")["say"]
    assert not [name for name in findings(hurry(master)) if name.startswith("strong")]


def test_a_master_with_strong_no_is_told_why_a_member_refuses_it(start):
    master, replica = start_shard(start)
    plain = hurry(start([]))
    kill(master)
    with replica.raw() as c:
        assert c.cmd("REPLICAOF", "127.0.0.1", plain.port) == b"OK"
    assert "refuses to sync" in found(plain, "strong-mixed")["say"]


def test_witness_messages_are_ordinary_messages_without_strong_mode(start):
    server = start([])
    with server.raw() as subscriber, server.raw() as c:
        subscriber.cmd("SUBSCRIBE", "__sentinel__:hello")
        assert c.cmd("PUBLISH", "__sentinel__:hello", "strong:here:00000000000000ff") == 1


def test_a_replica_that_waits_for_its_full_sync_is_not_a_member(start):
    master = hurry(start([*STRONG, "--repl-diskless-sync-delay", 1000]))
    force(master)
    replica = start([*STRONG, *of_master(master.port)])
    assert ":%d is not a member" % replica.port in found(master, "strong-not-member")["say"]
    master.config_set("shutdown-timeout", 0)


@pytest.mark.skipif(not REDIS, reason="no redis-server here")
def test_a_redis_sentinel_is_no_witness_and_could_promote_a_redis_replica(start):
    master, _ = start_shard(start)
    other = Redis(of_master(master.port)).start()
    try:
        linked(other)
        with hurry(master).raw() as sentinel:
            sentinel.cmd("SUBSCRIBE", "__sentinel__:hello")
            assert "three Ouro Sentinels" in found(master, "strong-witnesses")["do"]
            finding = found(master, "strong-foreign")
            assert ":%d does not run Ouro" % other.port in finding["say"] and "replica-priority 0" in finding["do"]
        gone(master, finding)
    finally:
        other.finish()


@pytest.mark.slow
def test_ouro_slots_creates_and_grows_a_strong_cluster_and_reports_a_stopped_shard():
    options = [*STRONG, "--strong-timeout", 500]
    with Cluster(4, args=options) as c:
        data = fill(form(c, 1))
        seed = c.nodes[0].address
        slots("add", seed, c.add(args=options).address, c.add(args=options).address)
        with c.client() as client:
            assert {key: client.cmd("GET", key) for key in data} == data
        assert slots("status", seed).startswith("CLUSTER OK: 3 shards (3 in strong mode), 6 nodes")

        # Both nodes of a shard lose their data at once, so neither can prove that it has all writes.
        shard = [c.nodes[4], c.nodes[5]]
        for node in shard:
            kill(node)
        for node in shard:
            node.start()
        wait_until(lambda: all(node.info("replication")["strong_serving"] == "0" for node in shard), what="the shard stops")
        status, = slots_json("status", seed, code=1)
        row, = [n for n in status["nodes"] if n["state"] == "stopped" and n["role"] == "master"]
        assert row["strong_state"] == "void" and status["unavailable_slots"] == row["slots"] > 0
        assert [f for f in status["findings"] if f["node"] == row["address"] and "REPLICATION FORCE" in f["message"]]
