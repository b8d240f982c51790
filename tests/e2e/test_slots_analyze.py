"""ouro-slots analyze finds single large and hot keys, and ouro-slots plan respects maxmemory."""

import json
import threading

import pytest

from cluster import REDIS_CLI, Cluster, key_slot
from test_slots import tool

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as c:
        c.create()
        with c.client() as client:
            for i in range(3000):
                client.cmd("SET", "key:%d" % i, "v")
        yield c


def analyze(cluster, *args):
    return json.loads(tool("analyze", cluster.nodes[0].address, "--json", *args))


def test_a_hot_key_is_told_apart_from_its_neighbors(cluster):
    slot = key_slot("hot")
    owner = cluster.owner(slot)
    owner.cmd("MSET", "hot", "v", *[w for i in range(12) for w in ("{hot}:%d" % i, "v")])
    neighbor = next(k for k in ("n%d" % i for i in range(10 ** 6)) if key_slot(k) == slot)
    owner.cmd("SET", neighbor, "v")
    for node in cluster.nodes:
        node.cmd("CONFIG", "RESETSTAT")
    done = threading.Event()

    def read():
        with owner.raw() as c:
            while not done.is_set():
                c.cmd("GET", neighbor)

    reader = threading.Thread(target=read)
    reader.start()
    try:
        with owner.raw() as c:
            for _ in range(200):
                c.cmd("GET", neighbor)
        top = analyze(cluster, "--by", "ops")["heaviest"][0]
    finally:
        done.set()
        reader.join()
    assert top["key"] == neighbor and top["share"] > 0.9

    # Without traffic, the counters show only the slot, and the tool says so.
    for i in range(12):
        owner.cmd("DEL", "{hot}:%d" % i)
    idle = analyze(cluster, "--by", "ops")
    assert all(x["slot"] != slot for x in idle["heaviest"])
    assert idle["top_slots"][0]["slot"] == slot and "under load" in idle["top_slots"][0]["note"]


def test_a_large_key_is_found_with_a_small_sample_and_limits_the_plan(cluster):
    owner = cluster.owner(key_slot("big"))
    owner.cmd("SETRANGE", "{big}:blob", 5000000, "x")
    for args in (["--sample", 10], ["--sample", 10, "--slot", key_slot("big")]):
        top = analyze(cluster, *args)["heaviest"][0]
        assert top["tag"] == "big" and 5e6 <= top["load"] < 11e6
    assert "slot %d alone" % key_slot("big") in tool("plan", owner.address, "--by", "memory")
    owner.cmd("DEL", "{big}:blob")


def test_a_plan_by_keys_respects_maxmemory(cluster):
    with cluster.client() as client:
        for i in range(3000):
            client.cmd("SET", "key:%d" % i, "v" * 5000)
    small = cluster.add()
    small.cmd("CLUSTER", "MEET", "127.0.0.1", cluster.nodes[0].port, cluster.nodes[0].bus_port)
    cluster.wait_ok()
    small.config_set("maxmemory", int(small.info("memory")["used_memory"]) + 2000000)
    plan = json.loads(tool("plan", small.address, "--by", "keys", "--json"))
    assert 500000 < plan["moved_bytes"] < 2000000 and small.address in plan["limit"]


def test_the_report_says_that_it_omits_other_databases(server):
    for db in 0, 3:
        server.redis(db=db).set("key", 1)
        assert ("other databases have keys" in tool("analyze", "127.0.0.1:%d" % server.port)) == (db == 3)
