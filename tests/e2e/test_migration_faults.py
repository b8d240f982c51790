"""Atomic slot migration loses and repeats no acknowledged write, whatever fails at whichever step of the protocol."""

import contextlib
import random
import signal

import pytest

from cluster import key_slot
from harness import Server, wait_no_snapshot, wait_until
from lossy_disk import lossy, lossy_library, put   # noqa: F401 (fixtures)
from migration_harness import (OTHER, SLOT, FakeSource, Tap, Writers, assert_writes_fit, count, data, ended, fill_slot,
                               jobs, make_cluster, move, run_all, start)
from replication_harness import caught_up

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow, pytest.mark.sanitized]

STEPS = ["ESTABLISH", "MSET", "SNAPSHOT-EOF", "REQUEST-PAUSE", "PAUSED", "REQUEST-FAILOVER", "FAILOVER-GRANTED", "FINISH"]
DURABLE = ["--appendonly", "yes", "--appendfsync", "always"]


def kill(node):
    node.may_die = True
    node.stop(signal.SIGKILL)


def serving(nodes):
    return [n for n in nodes if n.alive() and n.cmd("EXISTS", "{b}") == 0]


def settle(nodes, writers):
    """Waits until all jobs have ended without intervention and only one master has the slot and its keys."""
    live = [n for n in nodes if n.alive()]
    for node in live:
        ended(node, 60)
    writers.progress()
    (owner,) = wait_until(lambda: serving(live))
    wait_until(lambda: all(count(n) == 0 for n in live if n is not owner and n.is_master()), what="one copy remains")
    return owner


def start_and_stop_at(step, tap, source, target):
    """The source can learn the outcome from the cluster bus and close the link before FINISH arrives."""
    tap.stop_at(step)
    start(source, target)
    if step == "FINISH":
        wait_until(lambda: tap.reached.is_set() or jobs(source)[0]["state"] == "success", 30, what="the slot has moved")
    else:
        tap.wait()


def constant(node):
    return {key: value for key, value in data(node).items() if b"log" not in key[1]}


@pytest.fixture(scope="module")
def durable():
    with make_cluster([None] * 3, 3, DURABLE) as cluster, Tap(cluster.nodes[1]) as tap:
        fill_slot(cluster.nodes[0], n=60)
        cluster.nodes[1].args += ["--cluster-announce-port", str(tap.port)]
        tap.announce(cluster)
        yield cluster, tap, constant(cluster.nodes[0])


@pytest.mark.parametrize("fault", ["cut", "kill source", "kill target"])
@pytest.mark.parametrize("step", STEPS)
def test_a_cut_or_a_restart_at_each_step(durable, step, fault):
    cluster, tap, before = durable
    source, target, _ = cluster.nodes
    wait_until(lambda: all(n.cluster_info()["cluster_state"] == "ok" for n in cluster.nodes))
    if serving([target]):
        move(target, source)
    source.cmd("DEL", *(f"{{b}}log{i}" for i in range(3)))
    with Writers([source, target]) as writers:
        writers.progress()
        start_and_stop_at(step, tap, source, target)
        victim = {"kill source": source, "kill target": target}.get(fault)
        if victim:
            kill(victim)
        tap.cut()
        if victim:
            victim.start()
        owner = settle(cluster.nodes, writers)
    writers.check(owner)
    assert constant(owner) == before
    assert owner is (target if step == "FINISH" else source)


@pytest.mark.parametrize("side", [0, 1], ids=["source", "target"])
@pytest.mark.parametrize("step", ["SNAPSHOT-EOF", "FAILOVER-GRANTED", "FINISH"])
def test_a_failover_without_persistence(step, side):
    with make_cluster([None] * 5, 3) as cluster, Tap(cluster.nodes[1]) as tap:
        source, target = cluster.nodes[:2]
        tap.announce(cluster)
        fill_slot(source, n=60)
        before = constant(source)
        for i in 0, 1:
            assert cluster.nodes[i].cmd("PUBLISH", "sync", 1) == 0
            wait_until(cluster.nodes[i + 3].in_sync)
        with Writers(cluster.nodes, replicated=True) as writers:
            writers.progress()
            start_and_stop_at(step, tap, source, target)
            kill(cluster.nodes[side])
            tap.cut()
            wait_until(cluster.nodes[side + 3].is_master, 30)
            writers.replicated = False      # the new master has no replica
            owner = settle(cluster.nodes, writers)
        writers.check(owner)
        assert constant(owner) == before


@pytest.mark.parametrize("mode", ["snapshot", "rewritten log", "full sync"])
def test_an_import_that_is_saved_halfway_stays_correct(mode):
    """A snapshot contains the hidden keys. They are deleted if the import fails and complete if it succeeds."""
    with make_cluster([None] * 4, 2, DURABLE if mode == "rewritten log" else []) as cluster, Tap(cluster.nodes[1]) as tap:
        source, target, _, replica = cluster.nodes
        target.args += ["--cluster-announce-port", str(tap.port)]
        tap.announce(cluster)
        fill_slot(source, n=60)
        before = data(source)
        for succeeds in [True] if mode == "full sync" else [False, True]:
            wait_until(replica.in_sync)
            wait_until(lambda: all(n.cluster_info()["cluster_state"] == "ok" for n in cluster.nodes))
            tap.stop_at("REQUEST-PAUSE")
            start(source, target)
            tap.wait()
            if mode == "full sync":
                syncs = target.info("stats")["sync_full"]
                target.cmd("DEBUG", "CHANGE-REPL-ID")
                target.cmd("CLIENT", "KILL", "TYPE", "replica")
                wait_until(lambda: target.info("stats")["sync_full"] != syncs and replica.in_sync())
                wait_until(lambda: count(replica) == len(before) and replica.cmd("DBSIZE") == 0)
            else:
                wait_no_snapshot(target)
                target.cmd("SAVE" if mode == "snapshot" else "BGREWRITEAOF")
                wait_until(lambda: target.info("persistence")["aof_rewrite_in_progress"] == "0")
            if succeeds:
                tap.release()
                assert ended(source)["state"] == "success"
            kill(target)
            tap.cut()
            target.start()
            if not succeeds:
                wait_until(lambda: count(target) == count(replica) == 0, what="the copy is deleted")
                wait_until(lambda: serving([source]))
                assert ended(source)["state"] == "failed" and data(source) == before
        (owner,) = wait_until(lambda: serving(cluster.nodes), 30)
        assert owner is not source and data(owner) == before


def test_a_planned_failover_of_the_source_after_a_migration_leaves_no_keys():
    with make_cluster([None] * 3, 2) as cluster:
        source, target, replica = cluster.nodes
        assert source.cmd("EVAL", "for i = 1, 50000 do redis.call('set', KEYS[1] .. i, i) end", 1, "{b}") is None
        caught_up(source, replica)
        start(source, target)
        wait_until(lambda: jobs(source)[0]["state"] == "success", step=0)
        assert replica.cmd("CLUSTER", "FAILOVER") == b"OK"
        wait_until(replica.is_master)
        wait_until(lambda: count(replica) == count(source) == 0)
        assert count(target) == 50000 and cluster.owner(SLOT) is target


@pytest.mark.parametrize("successor", ["replica", "restart"])
@pytest.mark.parametrize("side", [0, 1], ids=["source", "target"])
def test_a_master_dies_while_writes_displace_the_keys_of_a_migration(side, successor):
    """These are the keys that the source has exported, or the copy of an import that no longer fits."""
    limit, keys = 30_000_000, 150_000
    args = ["--cluster-node-timeout", "8000", *(DURABLE if successor == "restart" else [])]
    with make_cluster([None] * 5, 3, args) as cluster:
        source, target = cluster.nodes[:2]
        master, replica = cluster.nodes[side], cluster.nodes[side + 3]
        tag = next(f"{{{i}}}" for i in range(100) if cluster.owner(key_slot(str(i))) is master)
        fill = [["MSET", *(x for i in range(n, n + 1000) for x in (f"{{b}}{i}", "v" * 100))] for n in range(0, keys, 1000)]
        master.config_set("maxmemory-policy", "allkeys-lru", "maxmemory", limit, "repl-backlog-size", "1mb")
        with contextlib.ExitStack() as stack:
            c = stack.enter_context(master.raw())
            if master is source:
                run_all(source, fill)
                start(source, target)
                wait_until(lambda: c.cmd("EXISTS", "b") != 0, 60, 0, "the slot has moved")
            else:
                stack.enter_context(FakeSource(source, target)).write(*fill)
                wait_until(lambda: count(target) == keys)
            assert_writes_fit(c, "script", tag, limit)
            assert c.cmd("WAIT", 1, 30000) == 1
            kill(master)
        if successor == "restart":
            kill(replica)
            master.start()
        heir = master if successor == "restart" else replica
        wait_until(lambda: heir.cmd("STRLEN", f"{tag}29") == 500_000, 30, what="the shard serves again")
        wait_until(lambda: count(heir) == 0, 30, what="the rest is deleted")
        assert heir.cmd("DBSIZE") == 30
        assert master is target or count(target) == keys


@pytest.mark.parametrize("mode", ["snapshot", "log"])
def test_a_restart_during_the_deletion_leaves_no_keys(mode):
    """The keys must not reappear when the slot returns and the node restarts again."""
    with make_cluster([None] * 3, 3, DURABLE if mode == "log" else []) as cluster, Tap(cluster.nodes[1]) as tap:
        source, target, _ = cluster.nodes
        tap.announce(cluster)
        fill_slot(source, n=60)
        tap.stop_at("FAILOVER-GRANTED")
        start(source, target)
        tap.wait()
        source.cmd("CLIENT", "PAUSE", 60000, "WRITE")       # this stops the deletion
        tap.release()
        assert ended(source)["state"] == "success" and source.cmd("SAVE") == b"OK"
        kill(source)
        source.start()
        wait_until(lambda: all(n.cluster_info()["cluster_state"] == "ok" for n in cluster.nodes))
        assert (source.cmd("DBSIZE"), source.cmd("KEYS", "*")) == (0, [])
        assert target.cmd("FLUSHALL") == target.cmd("SET", "{b}s2", "new") == b"OK"
        wait_until(lambda: target.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", source.id()) == b"OK"
                   and ended(target)["state"] == "success")
        assert source.cmd("KEYS", "*") == [b"{b}s2"]
        if mode == "log":
            kill(source)
            source.start()
            wait_until(lambda: source.cmd("KEYS", "*") == [b"{b}s2"])


def test_the_copy_is_on_the_targets_disk_before_the_source_deletes_it(lossy):   # noqa: F811
    """appendfsync everysec may lose the writes of the last second, but not old keys that have just been imported."""
    with make_cluster([None] * 2, 2, ["--appendonly", "yes"]) as cluster:
        source, target = cluster.nodes
        move(source, target, OTHER)     # an empty slot has nothing to wait for
        target.stop()
        target.env.update(lossy.env)
        target.start()
        cluster.wait_ok()
        fill_slot(source, n=60)
        keys = count(source)
        assert target.cmd("SET", "a", 1) == b"OK"       # the next regular fsync is now a second away
        move(source, target)
        moment = lossy.now()
        kill(target)
    survivor = Server(["--appendonly", "yes"])
    try:
        put(lossy.after(moment, random.Random(1)), survivor.dir)
        survivor.start()
        with survivor.raw() as c:
            wait_until(lambda: isinstance(c.cmd("DBSIZE"), int))
            assert len(c.cmd("KEYS", "{b}*")) == keys
    finally:
        survivor.finish()


def test_a_target_with_save_points_saves_what_it_has_imported():
    with make_cluster([None] * 2, 2, ["--save", "3600 1"]) as cluster:
        source, target = cluster.nodes
        fill_slot(source, n=60)
        before = data(source)
        move(source, target)
        wait_until(lambda: int(target.info("persistence")["rdb_changes_since_last_save"]) == 0, what="the target saves")
        kill(target)
        target.start()
        cluster.wait_ok()
        assert data(target) == before


def test_a_source_that_restarts_after_its_grant_withdraws_it():
    with make_cluster([None] * 3, 3, DURABLE) as cluster, Tap(cluster.nodes[1]) as tap:
        source, target, _ = cluster.nodes
        assert source.cmd("SET", "b", 1) == b"OK"
        tap.announce(cluster)
        tap.stop_at("FAILOVER-GRANTED")
        start(source, target)
        tap.wait()
        kill(source)
        source.start()
        wait_until(lambda: source.cmd("INCR", "b") == 2, 30, what="the source serves the slot")
        tap.release()
        assert ended(target)["state"] == "failed" and source.cmd("GET", "b") == b"2"
