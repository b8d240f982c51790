"""Adding and removing masters while every master is at maxmemory and evicts keys."""

import contextlib
import os

import pytest

from cluster import key_slot
from harness import Error, pass_time, wait_until
from migration_harness import count, ended, make_cluster, move, run_all, start
from replication_harness import Threads
from slots_tool import TOOL, slots, slots_json

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]
LIMIT = 12 << 20
ARGS = ["--maxmemory", str(LIMIT), "--maxmemory-policy", "allkeys-lru", "--cluster-node-timeout", "15000"]


@contextlib.contextmanager
def full_cache(masters):
    with make_cluster([None] * masters, masters, ARGS) as cluster:
        keys = [(f"k{i}", key_slot(f"k{i}")) for i in range(1500 * masters)]
        for i, node in enumerate(cluster.nodes):
            own = range(16384 * i // masters, 16384 * (i + 1) // masters)
            run_all(node, [["SETRANGE", key, 10000, "x"] for key, slot in keys if slot in own])
            assert node.info("stats")["evicted_keys"] != "0"
        yield cluster


class Filler(Threads):
    """Keeps writing new keys."""

    def __init__(self, cluster):
        super().__init__([0])
        self.cluster, self.rejected = cluster, []

    def run(self, _):
        with self.cluster.client() as client:
            while not self.stop_now.is_set():
                reply = client.cmd("SETRANGE", os.urandom(8).hex(), 50000, "x")
                self.rejected += [reply] * isinstance(reply, Error)
                pass_time(0.001)


def migrate(source, target, last, *options):
    assert source.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, last, "NODE", target.id(), *options) == b"OK"
    job = ended(source)
    ended(target)
    return job


@pytest.mark.parametrize("consent", ["option", "directive"])
def test_a_target_evicts_for_an_import_only_with_consent(consent):
    with full_cache(2) as cluster:
        source, target = cluster.nodes
        assert "use EVICT" in migrate(source, target, 4000)["message"]
        target.config_set("maxmemory-policy", "noeviction")
        assert "leaves room" in migrate(source, target, 4000, "EVICT")["message"]
        target.config_set("maxmemory-policy", "volatile-lru")
        assert "OOM" in migrate(source, target, 4000, "EVICT")["message"]
        target.config_set("maxmemory-policy", "allkeys-lfu")
        target.config_set("cluster-slot-migration-evict", "yes" if consent == "directive" else "no")
        options = ["EVICT", "MAXRATE", 0] if consent == "option" else []
        assert migrate(source, target, 4000, *options)["state"] == "success"
        assert sum(key_slot(key) <= 4000 for key in target.cmd("KEYS", "*")) > 200
        assert int(target.info("memory")["used_memory_peak"]) < 1.2 * LIMIT


def test_a_full_target_accepts_empty_slots():
    with full_cache(2) as cluster:
        source, target = cluster.nodes
        target.config_set("maxmemory-policy", "noeviction", "maxmemory", LIMIT // 2)
        move(source, target, next(slot for slot in range(8000) if count(source, slot) == 0))
        start(source, target, 4000, 5000)
        assert ended(source)["state"] == "failed"


def test_the_balancer_fills_a_new_master_of_a_full_cache():
    with full_cache(2) as cluster:
        first, new = cluster.nodes[0], cluster.add(None, ARGS)
        assert first.cmd("CLUSTER", "MEET", "127.0.0.1", new.port, new.bus_port) == b"OK"
        cluster.wait_ok()
        assert not isinstance(first.cmd("CLUSTER", "BALANCE", "RUN"), Error)
        wait_until(lambda: b"done" in first.cmd("CLUSTER", "BALANCE", "STATUS"), 60, 0.1)
        assert new.cmd("DBSIZE") > 500


def test_a_full_cache_grows_and_with_consent_shrinks():
    with full_cache(3) as cluster:
        seed = cluster.nodes[0].address
        with Filler(cluster) as filler:
            new = cluster.add(None, ARGS)
            steps = [step.get("message", "") for step in slots_json("add", seed, new.address, "--keys-per-second", 300)]
        assert {step.split()[-1] for step in steps if step.startswith("Move ")} == {new.address}
        assert filler.rejected == []
        for node in cluster.nodes[:3]:
            node.config_set("maxmemory", LIMIT // 2)
        assert "--allow-evictions" in slots("remove", seed, new.address, code=1)
        slots("remove", seed, new.address, "--allow-evictions", "--settle", 0)
        assert len(cluster.nodes[0].nodes()) == 3
