"""A running script sees one data set, whatever replication and the cluster do meanwhile."""

import pytest

from cluster import Cluster
from harness import encode, pass_time, wait_until
from migration_harness import SLOT, Tap, count, ended, fill_slot, form
from migration_harness import start as start_migration
from replication_harness import FAST, linked

pytestmark = pytest.mark.ouro_only

BUSY = ["--busy-reply-threshold", "20"]
# Runs until it is killed, unless the number of keys changes.
WATCH = "local n = redis.call('DBSIZE') while redis.call('DBSIZE') == n do end return 'changed'"
SPIN = "while true do end"
MODES = ["disabled", "swapdb", "on-empty-db"]


def library(body, flags="'no-writes'"):
    return ("#!lua name=slow\nredis.register_function{function_name='slow', flags={%s}, "
            "callback=function(KEYS) %s end}" % (flags, body))


def wait_for_transfer(master):
    wait_until(lambda: master.info("stats")["sync_full"] != "0" and
               master.info("persistence")["rdb_bgsave_in_progress"] == "0")


def wait_busy(server):
    with server.raw() as c:
        wait_until(lambda: str(c.cmd("PING")).startswith("BUSY"))


def kill_script(server, caller, kind="SCRIPT"):
    caller.quiet(0.4)
    with server.raw() as c:
        assert c.cmd(kind, "KILL") == b"OK"
    assert "killed" in caller.read()


@pytest.mark.parametrize("kind", ["SCRIPT", "FUNCTION"])
@pytest.mark.parametrize("mode", MODES)
def test_a_full_sync_waits_for_the_script(start, mode, kind):
    master, replica = start(FAST), start([*BUSY, "--repl-diskless-load", mode])
    master.redis().mset({"a": 1, "b": 2})
    with replica.raw() as c:
        assert mode == "on-empty-db" or c.cmd("SET", "old", 1) == b"OK"
        assert c.cmd("FUNCTION", "LOAD", library(WATCH)) == b"slow"
        call = ["EVAL_RO", WATCH, 0] if kind == "SCRIPT" else ["FCALL_RO", "slow", 0]
        c.send(encode(["REPLICAOF", "127.0.0.1", master.port]) + encode(call))
        assert c.read() == b"OK"
        wait_for_transfer(master)
        kill_script(replica, c, kind)
        linked(replica)
        assert (sorted(c.cmd("KEYS", "*")), c.cmd("FUNCTION", "LIST")) == ([b"a", b"b"], [])
        assert master.info("stats")["sync_full"] == "1"


def test_a_script_can_be_killed_on_a_replica_that_serves_no_stale_data(start):
    master, replica = start(FAST), start([*BUSY, "--replica-serve-stale-data", "no"])
    with replica.raw() as c:
        c.send(encode(["REPLICAOF", "127.0.0.1", master.port]) +
               encode(["EVAL_RO", "#!lua flags=no-writes,allow-stale\n" + SPIN, 0]))
        assert c.read() == b"OK"
        wait_for_transfer(master)
        kill_script(replica, c)
    linked(replica)


@pytest.mark.parametrize("mode", ["disabled", "swapdb"])
def test_a_queue_of_slow_scripts_does_not_starve_the_load(start, mode):
    master, replica = start(FAST), start([*BUSY, "--repl-diskless-load", mode])
    master.redis().set("new", 1)
    with replica.raw() as c:
        c.send(encode(["REPLICAOF", "127.0.0.1", master.port]) + encode(["EVAL_RO", SPIN, 0]) +
               encode(["EVAL_RO", "return redis.call('DBSIZE')", 0]))
        assert c.read() == b"OK"
        wait_for_transfer(master)
        kill_script(replica, c)
        reply = c.read()
        assert reply == 1 or str(reply).startswith("LOADING")


@pytest.mark.parametrize("mode", ["disabled", "swapdb"])
def test_a_master_that_is_replaced_during_a_writing_function_syncs_afterward(mode):
    body = ("redis.call('SET', KEYS[1], 'torn') "
            "while not tostring(redis.pcall('SET', KEYS[1], 'torn').err):find('READONLY') do "
            "for i = 1, 1e5 do end end "
            "local keys = redis.call('INFO', 'keyspace') "
            "for i = 1, 3e7 do end "
            "return redis.call('INFO', 'keyspace') == keys and 'same' or 'changed'")
    with Cluster(2, args=[*FAST, *BUSY, "--repl-diskless-load", mode]) as cluster:
        master, replica = form(cluster, 1).nodes
        with master.raw(timeout=60) as c:
            assert [c.cmd("FUNCTION", "LOAD", library(body, "")), c.cmd("WAIT", 1, 0)] == [b"slow", 1]
            c.send(encode(["FCALL", "slow", 1, "key"]))
            wait_busy(master)
            assert replica.cmd("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
            assert c.read(60) == b"same"
        wait_until(master.in_sync, 30)
        assert master.cmd("DBSIZE") == 0


def test_the_keys_of_a_lost_slot_are_deleted_after_the_script():
    with Cluster(2, args=[*BUSY, "--cluster-ownership-map", "no"]) as cluster:
        loser, winner = form(cluster, 2).nodes
        assert loser.cmd("SET", "b", 1) == b"OK"
        with loser.raw() as c:
            c.send(encode(["EVAL_RO", WATCH, 0]))
            wait_busy(loser)
            assert winner.cmd("CLUSTER", "SETSLOT", SLOT, "NODE", winner.id()) == b"OK"
            pass_time(1)
            kill_script(loser, c)
        wait_until(lambda: loser.cmd("DBSIZE") == 0)


def test_a_failed_import_stays_hidden_from_the_script():
    with Cluster(2, args=BUSY) as cluster:
        source, target = form(cluster, 2).nodes
        fill_slot(source)
        start_migration(source, target, rate=20000)
        wait_until(lambda: count(target) > 0)
        with target.raw() as c:
            c.send(encode(["EVAL_RO", WATCH, 0]))
            wait_busy(target)
            assert source.cmd("CLUSTER", "CANCELSLOTMIGRATIONS") == b"OK"
            pass_time(0.5)
            kill_script(target, c)
        assert ended(target)["state"] != "success"
        wait_until(lambda: count(target) == 0)


@pytest.mark.parametrize("side", [0, 1], ids=["source", "target"])
def test_a_migration_that_ends_during_a_script_neither_hides_nor_shows_keys(side):
    with Cluster(3, args=BUSY) as cluster, Tap(cluster.nodes[1]) as tap:
        source, target, _ = form(cluster, 3).nodes
        node = cluster.nodes[side]
        tap.announce(cluster)
        assert source.cmd("SET", "b", 1) == b"OK"
        tap.stop_at("FAILOVER-GRANTED")
        start_migration(source, target)
        tap.wait()
        with node.raw() as c:
            c.send(encode(["EVAL_RO", WATCH, 0]))
            wait_busy(node)
            tap.release()
            pass_time(0.5)
            kill_script(node, c)
        has_moved = ended(source)["state"] == "success"     # The job times out if the script takes too long.
        wait_until(lambda: (source.cmd("DBSIZE"), target.cmd("DBSIZE")) == ((0, 1) if has_moved else (1, 0)))
