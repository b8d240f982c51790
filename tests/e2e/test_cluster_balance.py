"""CLUSTER BALANCE and cluster-auto-balance on real servers. tests/unit/cluster/balance/balance_test.c covers the decisions."""

import contextlib
import itertools
import signal
import threading

import pytest

import tls_setups
from cluster import REDIS_CLI, REDIS_SERVER, Cluster, key_slot
from harness import WaitTimeout, wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")]
PATIENT = ["--cluster-node-timeout", "15000"]


def pairs(reply):
    assert isinstance(reply, list), reply
    return {reply[i].decode(): reply[i + 1] for i in range(0, len(reply), 2)}


def plan(node, *args):
    return pairs(node.cmd("CLUSTER", "BALANCE", "PLAN", *args))


def status(node):
    return pairs(node.cmd("CLUSTER", "BALANCE", "STATUS"))


def wait_for(node, state, text=b""):
    """Returns the first status that has this state and contains the text in its message."""
    seen = [None]

    def reached():
        seen[0] = status(node)
        return seen[0]["state"] == state and text in seen[0]["message"]

    try:
        wait_until(reached, 30, 0.05)
    except WaitTimeout as e:
        raise WaitTimeout("expected %s %s: %s" % (state, text, seen[0])) from e
    return seen[0]


def fill_first(node, tenants=60, size=300000):
    """Puts Zipf-distributed tenants of four keys each into the first third of the slots. Returns the data."""
    tags = itertools.islice((t for t in map(str, itertools.count()) if key_slot(t) < 5400), tenants)
    data = {"{%s}:%d" % (tag, i): b"v" * int(size / (rank + 2) ** 0.8) for rank, tag in enumerate(tags) for i in range(4)}
    with node.raw() as c:
        for key, value in data.items():
            assert c.cmd("SET", key, value) == b"OK"
    return data


def check(cluster, data):
    cluster.wait_ok()
    with cluster.client() as client:
        assert all(client.cmd("GET", key) == value for key, value in data.items())


@pytest.fixture
def three():
    """Three masters, and a replica of the first."""
    with Cluster(4, args=PATIENT) as c:
        yield c.create_pairs(3)


def test_plan_run_and_the_key_that_prevents_balance(three):
    first, replica = three.nodes[0], three.nodes[3]
    data = fill_first(first)
    preview = plan(replica)
    assert float(preview["before"]) == 3 and float(preview["after"]) <= 1.02 and preview["limit"] is None
    assert {pairs(m)["from"].decode() for m in preview["moves"]} == {first.id()}
    assert sum(pairs(n)["slots-after"] for n in preview["nodes"]) == 16384
    by_keys = plan(replica, "BY", "keys")
    assert [float(pairs(n)["after"]) for n in by_keys["nodes"]] == [len(data) / 3] * 3
    assert status(first)["state"] == b"idle" and first.cmd("DBSIZE") == len(data)

    assert three.nodes[1].cmd("CLUSTER", "BALANCE", "RUN") == b"OK"
    done = wait_for(replica, b"done")
    assert done["slots-moved"] == preview["slots"] and float(done["imbalance"]) <= 1.03
    check(three, data)
    assert plan(first)["slots"] == 0

    owner = three.owner(key_slot("big"))
    owner.cmd("SETRANGE", "big", 20000000, "x")
    owner.cmd("SET", "{big}:small", "x")
    limited = plan(first)
    assert (limited["limit-slot"], limited["limit-key"]) == (key_slot("big"), b"big")

    stop = threading.Event()

    def read():
        with owner.raw() as c:
            while not stop.is_set():
                c.cmd("GET", "{big}:small")

    reader = threading.Thread(target=read)
    reader.start()
    try:
        wait_until(lambda: plan(first, "BY", "ops")["limit-key"] == b"{big}:small", 30, what="the hot key is named")
        wait_until(lambda: plan(first, "BY", "cpu")["limit-slot"] == key_slot("big"), 30, what="the hot slot is named")
    finally:
        stop.set()
        reader.join()

    for bad in (["PLAN", "BY", "luck"], ["PLAN", "memory"], ["STATUS", "x"], ["PEER", "x"], ["WHAT"]):
        assert first.cmd("CLUSTER", "BALANCE", *bad).startswith("ERR")
    with first.raw() as c:
        for words in (["MULTI"], ["CLUSTER", "BALANCE", "RUN"], ["CLUSTER", "BALANCE", "PLAN", "BY", "keys"]):
            c.cmd(*words)
        assert [reply.split()[0] for reply in c.cmd("EXEC")] == ["ERR", "TRYAGAIN"]


def test_automatic_balancing_respects_maxmemory_and_operators(three):
    first, second, third, replica = three.nodes
    data = fill_first(first, size=900000)
    third.config_set("maxmemory", int(third.info("memory")["used_memory"]) + 2500000, "maxmemory-policy", "allkeys-lru")

    # A slow run is canceled from another node, which also pauses automatic balancing.
    first.config_set("cluster-balance-rate", "20kb")
    assert first.cmd("CLUSTER", "BALANCE", "RUN") == b"OK"
    wait_for(second, b"running")
    assert "already balancing" in second.cmd("CLUSTER", "BALANCE", "RUN")
    assert replica.cmd("CLUSTER", "BALANCE", "CANCEL") == b"OK"
    wait_for(first, b"canceled")
    for node in (first, second):
        node.config_set("cluster-balance-rate", 0, "cluster-auto-balance-interval", 100, "cluster-auto-balance", "yes")
    wait_for(third, b"paused", b"canceled a run")

    with third.raw() as tool:       # A change of settings does not pause it.
        assert tool.cmd("CLIENT", "SETNAME", "ouro-slots-lock:config:0") == second.cmd("CLUSTER", "BALANCE", "RUN") == b"OK"
        wait_for(first, b"monitoring", b"maxmemory")
    assert third.info("stats")["evicted_keys"] == "0" and third.cmd("DBSIZE") > 0

    third.config_set("maxmemory", 0)
    assert wait_for(first, b"monitoring", b"within the threshold")["runs"] > 0
    check(three, data)

    slot = next(s for s in range(16384) if three.owner(s) is first)
    assert first.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", second.id()) == b"OK"
    wait_for(replica, b"paused")


def test_tls_and_acl_users():
    with contextlib.ExitStack() as stack:
        first, second = nodes = tls_setups.cluster(stack).servers
        fill_first(first, size=30000)
        links = [stack.enter_context(n.raw()) for n in nodes]
        for c in links:
            c.cmd("ACL", "SETUSER", "viewer", "on", ">v", "+cluster|balance")
            c.cmd("ACL", "SETUSER", "node", "on", ">n", "~*", "&*", "+@all")
            c.cmd("CONFIG", "SET", "requirepass", "secret")
        assert "Set masterauth" in links[0].cmd("CLUSTER", "BALANCE", "PLAN")
        for c in links:
            c.cmd("CONFIG", "SET", "masteruser", "node", "masterauth", "n")
        with second.raw() as viewer:
            viewer.cmd("AUTH", "viewer", "v")
            assert pairs(viewer.cmd("CLUSTER", "BALANCE", "PLAN"))["slots"] > 0
            for form in (["RUN"], ["CANCEL"], ["PEER", "x"]):
                assert viewer.cmd("CLUSTER", "BALANCE", *form).startswith("NOPERM")
        assert links[1].cmd("CLUSTER", "BALANCE", "RUN") == b"OK"
        wait_until(lambda: pairs(links[0].cmd("CLUSTER", "BALANCE", "STATUS"))["state"] == b"done", 60, 0.05)
        assert links[1].cmd("DBSIZE") > 0
        for c in links:
            c.cmd("CONFIG", "SET", "requirepass", "")


@pytest.mark.skipif(not REDIS_SERVER, reason="no redis-server")
def test_a_redis_master_is_refused():
    with Cluster(3, [None, None, REDIS_SERVER], PATIENT) as c:
        c.create()
        for form in ("PLAN", "RUN"):
            assert "master %s is unknown" % c.nodes[2].address in c.nodes[0].cmd("CLUSTER", "BALANCE", form)


@pytest.mark.slow
def test_another_coordinator_finishes_after_the_source_is_killed():
    args = ["--cluster-auto-balance-interval", "100", "--cluster-auto-balance-cooldown", "0", "--cluster-balance-rate", "1mb"]
    with Cluster(4, args=args) as c:
        first, second, _, replica = c.create_pairs(3).nodes
        data = fill_first(first)
        wait_until(lambda: replica.cmd("DBSIZE") == len(data), 30, what="the replica has the data")
        first.config_set("cluster-auto-balance", "yes")
        wait_for(second, b"running", b"Moving")
        for node in c.nodes[1:]:
            node.config_set("cluster-balance-rate", 0, "cluster-auto-balance", "yes")
        first.may_die = True
        first.send_signal(signal.SIGKILL)
        first.process.wait()
        wait_until(replica.is_master, 30, what="the replica takes over")
        wait_until(lambda: status(second)["coordinator"].decode() in (n.id() for n in c.nodes[1:]), 60, 0.05)
        wait_for(second, b"monitoring", b"within the threshold")
        check(c, data)
