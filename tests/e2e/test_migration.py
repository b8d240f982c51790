"""Atomic slot migration: the commands, what clients see meanwhile, bad input, and the classic redis-cli sequence."""

import contextlib
import select
import subprocess
import time

import pytest

from cluster import REDIS_CLI, Cluster
from harness import Error, encode, preload, wait_until
from migration_harness import (OTHER, SLOT, VALKEY_CLI, FakeSource, Tap, Writers, assert_writes_fit, count, data, ended,
                               fill_slot, form as form_cluster, in_state, jobs, make_cluster, move, run_all, start)
from replication_harness import caught_up
from strong_harness import stopped

pytestmark = pytest.mark.ouro_only


@pytest.fixture(scope="module")
def shared_cluster():
    with make_cluster([None] * 4, 2, ["--cluster-node-timeout", "15000"]) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster):
    """The first master owns SLOT and OTHER, and no node has keys."""
    source, target = shared_cluster.nodes[:2]
    yield shared_cluster
    source.cmd("CLUSTER", "CANCELSLOTMIGRATIONS")
    for node in source, target:
        ended(node)
        node.config_set("maxmemory", 0, "cluster-announce-port", 0)
        assert node.cmd("FLUSHALL") == b"OK"
    wait_until(lambda: all(n.nodes()[target.id()]["port"] == target.port for n in shared_cluster.nodes))
    for slot in SLOT, OTHER:
        if shared_cluster.owner(slot) is target:
            move(target, source, slot)
    caught_up(target, shared_cluster.nodes[3])


@pytest.fixture
def tap(cluster):
    with Tap(cluster.nodes[1]) as proxy:
        proxy.announce(cluster)
        wait_until(cluster.nodes[3].in_sync)
        yield proxy


def stays_on_source(cluster, message, state="failed"):
    source, target, _, target_replica = cluster.nodes
    job = ended(source)
    assert job["state"] == state and message in job["message"], job
    assert ended(target)["state"] == "failed"
    wait_until(lambda: count(target) == count(target_replica) == 0, what="the copy is deleted")
    assert source.cmd("SET", "{b}after", 1) == b"OK"


def test_invalid_requests_start_nothing(cluster):
    source, target, replica, _ = cluster.nodes
    to = ["NODE", target.id()]
    before = jobs(source)
    for args, error in [
            ([0, 5, 3, 6, *to], "overlaps"), ([0, 9000, *to], "span multiple shards"), ([9000, 9000, *to], "not served"),
            ([0, 0, "NODE", "a" * 40], "Unknown node"), ([0, 0, "NODE", source.id()], "this node"),
            ([0, 0, *to, "SLOTSRANGE", 0, 0, *to], "overlap"), ([0, 0, *to, "MAXRATE", -1], "out of range"),
            ([0, 0, *to, "MAXRATE"], "syntax error"), ([0, 16384, *to], "out of range")]:
        assert error in source.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *args)
    assert "primary" in replica.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, *to)
    assert source.cmd("CLUSTER", "CANCELSLOTMIGRATIONS") == "ERR No migrations ongoing"
    assert "only be used by slot migration clients" in source.cmd("CLUSTER", "SYNCSLOTS", "ACK")
    assert jobs(source) == before
    start(source, replica)
    assert "primary" in ended(source)["message"]


def test_two_operators_and_cancellation(cluster):
    source, target = cluster.nodes[:2]
    fill_slot(source)
    fill_slot(source, "bar")
    assert source.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", OTHER, OTHER, "NODE", target.id(), "MAXRATE", 1000,
                      "SLOTSRANGE", SLOT, SLOT, "NODE", target.id(), "MAXRATE", 2000) == b"OK"
    second, first = jobs(source, "PROGRESS")[:2]
    assert (first["max_rate"], second["max_rate"], second["slot_ranges"]) == (1000, 2000, f"{SLOT}-{SLOT}")
    wait_until(lambda: count(target) and count(target, OTHER))
    assert "already migrating" in source.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, SLOT, "NODE", target.id())
    assert "in progress" in source.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id())
    assert "in progress" in target.cmd("CLUSTER", "SETSLOT", SLOT, "NODE", target.id())
    assert source.cmd("MIGRATE", "127.0.0.1", target.port, "{b}s1", 0, 1000).startswith("TRYAGAIN")
    assert source.cmd("CLUSTER", "CANCELSLOTMIGRATIONS", "NAME", first["name"]) == b"OK"
    assert [job["state"] for job in jobs(source)[:2]] == ["snapshotting", "cancelled"]
    assert source.cmd("CLUSTER", "CANCELSLOTMIGRATIONS") == b"OK"
    stays_on_source(cluster, "", "cancelled")


def test_imported_keys_are_hidden_and_do_not_expire(cluster):
    source, target, _, replica = cluster.nodes
    target.config_set("notify-keyspace-events", "KEA")
    with FakeSource(source, target) as link, target.raw() as events:
        events.cmd("PSUBSCRIBE", "__keyevent*")
        link.write(["SET", "{b}x", 1], ["SET", "{b}old", 1, "PXAT", 1], ["MULTI"], ["INCR", "{b}old"], ["EXEC"], ["PING"])
        wait_until(lambda: count(target) == count(replica) == 2)
        assert target.cmd("SET", "own", 1) == b"OK" and events.read()[-1] == b"own"
        caught_up(target, replica)
        for node in target, replica:
            assert (node.cmd("DBSIZE"), node.cmd("KEYS", "*"), node.cmd("KEYS", "{b}x")) == (1, [b"own"], [])
            assert node.cmd("SCAN", 0, "COUNT", 100) == [b"0", [b"own"]]
            assert (node.cmd("SCAN", 0, "MATCH", "{b}*"), node.cmd("KEYS", "{b}*")) == ([b"0", []], [])
            assert {node.cmd("RANDOMKEY") for _ in range(20)} == {b"own"}
            assert node.info("keyspace")["db0"].startswith("keys=1,")
            assert node.cmd("GET", "{b}x").startswith("MOVED") and count(node) == 2
        assert b"flags=i" in target.cmd("CLIENT", "LIST")
    target.config_set("notify-keyspace-events", "")
    assert ended(target)["state"] == "failed"
    wait_until(lambda: count(target) == count(replica) == 0)


@pytest.mark.parametrize("command, message", [
    (["SET", "own", "stolen"], "not in the slots"), (["MSET", "{b}y", 1, "own", "stolen"], "not in the slots"),
    (["FLUSHALL"], "not in the slots"), (["EVAL", "return redis.call('del', 'own')", 1, "{b}x"], "not allowed"),
    (["CONFIG", "SET", "maxmemory", 1], "not allowed"), (["NOSUCH"], "Unknown command"), (["SELECT", 5], "SELECT"),
    (["LPUSH", "{b}x", 1], "WRONGTYPE"), (["CLUSTER", "SYNCSLOTS", "PAUSED"], "Unexpected")])
def test_a_bad_command_on_the_link_fails_the_import(cluster, command, message):
    source, target = cluster.nodes[:2]
    assert target.cmd("SET", "own", "safe") == b"OK"
    with FakeSource(source, target) as link:
        link.write(["SET", "{b}x", 1], command, ["SET", "{b}z", 1])
        job = ended(target)
        assert job["state"] == "failed" and message in job["message"], job
        link.read_all()
    assert (target.cmd("GET", "own"), count(target)) == (b"safe", 0)


def test_the_link_has_the_permissions_of_its_user(cluster):
    source, target = cluster.nodes[:2]
    assert target.cmd("ACL", "SETUSER", "link", "on", ">pw", "+cluster|syncslots", "+select", "+@write", "~*}s*") == b"OK"
    fill_slot(source, n=30)
    source.config_set("masteruser", "link", "masterauth", "wrong")
    try:
        start(source, target)
        assert "Failed to AUTH" in ended(source)["message"]
        source.config_set("masterauth", "pw")
        start(source, target)
        stays_on_source(cluster, "NOPERM")
        assert target.cmd("ACL", "SETUSER", "link", "~*") == b"OK"
        move(source, target)
    finally:
        source.config_set("masteruser", "", "masterauth", "")


def test_a_peer_that_stops_halfway_times_out(cluster):
    source, target = cluster.nodes[:2]
    target.config_set("repl-timeout", 1)
    with FakeSource(source, target) as link:
        link.write(["SET", "{b}x", 1])
        link.send(b"*3\r\n$3\r\nSET\r\n$4\r\n{b}y\r\n$900000\r\nhalf")
        assert "Timed out" in ended(target)["message"]
    target.config_set("repl-timeout", 60)
    assert count(target) == 0


def test_a_target_that_stops_halfway_times_out(cluster):
    source, target = cluster.nodes[:2]
    fill_slot(source)
    start(source, target, rate=1000)
    wait_until(lambda: count(target))
    with stopped(target):
        source.config_set("repl-timeout", 1)
        ended(source)
        source.config_set("repl-timeout", 60)
    stays_on_source(cluster, "Timed out")


def test_a_low_rate_limit_is_not_taken_for_silence(cluster):
    source, target = cluster.nodes[:2]
    assert source.cmd("SET", "{b}x", "x" * 100_000) == b"OK"
    target.config_set("repl-timeout", 2)
    start(source, target, rate=22_000)      # the first piece takes three seconds
    job = ended(source)
    target.config_set("repl-timeout", 60)
    assert job["state"] == "success", job


@pytest.mark.parametrize("side", [0, 1])
def test_flushall_fails_the_job(cluster, side):
    source, target = cluster.nodes[:2]
    fill_slot(source)
    start(source, target, rate=1000)
    wait_until(lambda: count(target))
    assert cluster.nodes[side].cmd("FLUSHALL") == b"OK"
    stays_on_source(cluster, "Data was flushed")


def test_a_full_target_refuses_the_job_and_evicts_nothing(cluster):
    source, target = cluster.nodes[:2]
    run_all(target, [["SET", f"{{own}}{i}", "x" * 100] for i in range(1000)])
    run_all(source, [["SET", f"{{b}}{i}", "x" * 50_000] for i in range(200)])
    target.config_set("maxmemory-policy", "allkeys-lru",
                      "maxmemory", int(target.info("memory")["used_memory"]) + 2_000_000)
    start(source, target)
    stays_on_source(cluster, "maxmemory leaves room")
    with FakeSource(source, target) as link:    # like Valkey, it does not announce its size
        with contextlib.suppress(OSError):
            for i in range(60):
                link.write(["SET", f"{{b}}{i}", "x" * 50_000])
                assert target.cmd("SET", "{own}0", "y") == b"OK"
        ended(target)
    assert "OOM" in ended(target)["message"]
    assert (target.cmd("DBSIZE"), target.info("stats")["evicted_keys"]) == (1000, "0")


def test_the_source_reports_that_the_target_was_already_out_of_memory(cluster):
    source, target = cluster.nodes[:2]
    wait_recognized(source, target)
    run_all(source, [["SET", f"{{b}}{i}", "x" * 500_000] for i in range(10)])
    target.config_set("maxmemory-policy", "noeviction", "maxmemory", 1)
    start(source, target)
    stays_on_source(cluster, "maxmemory leaves room for 0")


@pytest.mark.parametrize(("form", "policy"), [("plain", "allkeys-lru"), ("plain", "noeviction"),
                                              ("script", "allkeys-lru"), ("transaction", "noeviction")])
def test_an_import_makes_room_for_a_pipeline_of_writes(cluster, form, policy):
    source, target, _, replica = cluster.nodes
    limit = 28_000_000
    target.config_set("maxmemory-policy", policy, "maxmemory", limit)
    with FakeSource(source, target) as link, target.raw() as c:
        link.write(*(["SETRANGE", f"{{b}}{i}", 99_999, "x"] for i in range(160)))
        wait_until(lambda: count(target) == 160)
        assert_writes_fit(c, form, "{own}", limit)
        assert "OOM" in ended(target)["message"]
    wait_until(lambda: count(target) == count(replica) == 0, what="the copy is deleted")
    caught_up(target, replica)
    assert target.cmd("DBSIZE") == replica.cmd("DBSIZE") == 30


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-random", "allkeys-lru"])
def test_a_target_that_runs_out_of_memory_after_the_grant_keeps_the_copy(cluster, tap, policy):
    """The stopped masters keep the move from being committed, and it is too late to give up the import."""
    source, target, third, replica = cluster.nodes
    limit, writes = 40_000_000, 60
    run_all(source, [["SETRANGE", f"{{b}}{i}", 99_999, "x"] for i in range(160)])
    target.config_set("maxmemory-policy", policy, "maxmemory", limit)
    tap.stop_at("FAILOVER-GRANTED")
    start(source, target)
    tap.wait()
    target.config_set("cluster-node-timeout", 600000)  # It keeps its lease meanwhile.
    with stopped(source), stopped(third), target.raw() as c:
        tap.release()
        in_state(target, "failover-granted")
        c.send(b"".join(encode(["SETRANGE", f"{{own}}{i}", 499_999, "x"]) for i in range(writes)))
        replies = [c.read() for _ in range(writes)]
        rejected = [reply for reply in replies if reply != 500_000]
        assert bool(rejected) == (policy == "noeviction") and all(reply.startswith("OOM") for reply in rejected)
        memory = target.info("memory")
        assert int(memory["used_memory"]) - int(memory["mem_not_counted_for_evict"]) < 1.1 * limit
        assert count(target) == 160
        target.config_set("maxmemory", 0)  # After the claim, the keys of the slot could be evicted like any others.
    assert ended(target)["state"] == ended(source)["state"] == "success"
    caught_up(target, replica)
    assert count(target) == count(replica) == 160 and target.cmd("DBSIZE") == replica.cmd("DBSIZE")
    wait_until(lambda: count(source) == 0, what="the source deletes its keys")


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
@pytest.mark.parametrize("way", ["atomic", "classic"])
@pytest.mark.parametrize("side", ["source", "target"])
def test_a_pipeline_at_maxmemory_gets_the_replies_of_single_requests(side, way, policy):
    """The writes are short requests for 1 MB each, so the buffers of a pipeline do not decide which of them fit."""
    own = "{bar}" if side == "source" else "{own}"
    requests = []
    for i in range(12):
        requests += [["GET", own], ["GET", "{b}old"], ["GET", own], ["GET", "{b}missing"], ["ASKING"],
                     ["GET", "{b}new"], ["GET", "{b}new"], ["SETRANGE", f"{own}{i}", 999_999, "x"],
                     ["SET", own, i, "GET"], ["SET", "{b}old", i, "GET"], ["ASKING"], ["SET", "{b}new", i, "GET"],
                     ["SET", "{b}missing", i]]

    def replies(pipelined):
        with make_cluster([None] * 2, 2) as pair, Tap(pair.nodes[1]) as proxy:
            source, target = pair.nodes
            node = source if side == "source" else target
            assert source.cmd("SET", "{b}old", "v") == b"OK"
            if way == "atomic":
                proxy.announce(pair)
                proxy.stop_at("SNAPSHOT-EOF")
                start(source, target)
                wait_until(lambda: count(target) == 1)
            else:
                assert target.cmd("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id()) == b"OK"
                assert source.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id()) == b"OK"
            assert node.cmd("SETRANGE", own + "idle", 999_999, "x") == 1_000_000
            payload = node.cmd("DUMP", own + "idle")  # Keys that have been idle for long are evicted first.
            run_all(node, [["RESTORE", f"{own}idle{i}", 0, payload, "IDLETIME", 10000] for i in range(14)])
            limit = int(node.info("memory")["used_memory"]) + 3_500_000
            node.config_set("maxmemory-policy", policy, "maxmemory-samples", 64, "maxmemory", limit)
            with node.raw() as c:
                if pipelined:
                    c.send(b"".join(map(encode, requests)))
                found = [c.read() if pipelined else c.cmd(*request) for request in requests]
            assert (node.info("stats")["evicted_keys"] != "0") == (policy == "allkeys-lru")
            node.config_set("maxmemory", 0)
            proxy.release()
            owner = target if way == "atomic" and ended(source)["state"] == "success" else source
            wait_until(lambda: owner.cmd("EXISTS", "{b}old") == 1, what="the owner has the key")
        return [reply.split()[0] if isinstance(reply, Error) else reply for reply in found]

    alone = replies(pipelined=False)
    assert replies(pipelined=True) == alone
    assert ("OOM" in alone) == (policy == "noeviction")
    if side == "target":
        assert {reply for request, reply in zip(requests, alone) if "{b}old" in request} == {"MOVED"}


def test_a_finished_deletion_admits_no_write_above_maxmemory(tmp_path, monkeypatch):
    """Each time slice of the target ends after one step, so one ends with the last key of the failed import."""
    args = ["--cluster-node-timeout", 100_000_000, "--repl-timeout", 100_000]
    with Cluster(1, args=args) as pair:
        for name, value in preload("preempted", tmp_path).items():
            monkeypatch.setenv(name, value)
        pair.add(args=args)
        source, target = form_cluster(pair, 2).nodes
        with FakeSource(source, target) as link, target.raw() as c:
            link.write(["SET", "{b}old", "v"])
            wait_until(lambda: count(target) == 1)
            target.config_set("maxmemory", int(target.info("memory")["used_memory"]) + 2_000_000)
            c.send(encode(["SETRANGE", "{own}large", 3_999_999, "x"]) + encode(["SET", "{own}small", 1]))
            assert c.read() == 4_000_000
            assert str(c.read()).startswith("OOM")


@pytest.mark.parametrize("outcome", ["success", "failed"])
def test_keys_expire_and_are_evicted_during_the_handoff(cluster, tap, outcome):
    """The target is not told. It expires keys itself and keeps the last value of an evicted key."""
    source, target, *replicas = cluster.nodes
    run_all(source, [["SET", "{b}evicted", "v"], ["SET", "{b}expired", "v", "PX", 500]])
    tap.stop_at("PAUSED")
    start(source, target)
    tap.wait()
    wait_until(lambda: count(source) == 1, what="the key expires")
    source.config_set("maxmemory-policy", "allkeys-lru", "maxmemory", 1)
    wait_until(lambda: count(source) == 0, what="the key is evicted")
    source.config_set("maxmemory-policy", "noeviction", "maxmemory", 0)
    (tap.release if outcome == "success" else tap.cut)()
    assert ended(source)["state"] == ended(target)["state"] == outcome
    moved = outcome == "success"
    assert (target if moved else source).cmd("MGET", "{b}evicted", "{b}expired") == [b"v" if moved else None, None]
    wait_until(lambda: [count(n) for n in (source, target, *replicas)] == [0, moved, 0, moved])


@pytest.mark.parametrize("form", ["plain", "script"])
def test_writes_do_not_outrun_the_deletion_of_migrated_keys(form):
    limit = 24_000_000
    with make_cluster([None] * 2, 2) as cluster:
        source, target = cluster.nodes
        assert source.cmd("DEBUG", "POPULATE", 150_000, "{b}", 100) == b"OK"
        source.config_set("maxmemory-policy", "allkeys-lru", "maxmemory", limit)
        with source.raw() as c:
            start(source, target)
            wait_until(lambda: c.cmd("EXISTS", "b") != 0, 60, 0, "the slot has moved")
            assert_writes_fit(c, form, "{bar}", limit)


def test_keys_that_expire_or_are_evicted_on_the_source_do_not_arrive(cluster, tap):
    source, target = cluster.nodes[:2]
    run_all(source, [["SET", "{b}short", 1], ["SET", "{b}kept", 1], ["SET", "{b}later", 1],
                     ["SET", "{b}evicted", "x" * 8_000_000, "EX", 1000]])
    tap.stop_at("REQUEST-PAUSE")
    start(source, target)
    tap.wait()
    source.config_set("maxmemory-policy", "volatile-lru",
                      "maxmemory", int(source.info("memory")["used_memory"]) - 4_000_000)
    wait_until(lambda: count(source) == 3)
    source.config_set("maxmemory", 0)
    assert source.cmd("PEXPIRE", "{b}short", 1) == 1
    wait_until(lambda: count(target) == 2)
    assert source.cmd("PEXPIRE", "{b}later", 300) == 1
    tap.release()
    assert ended(source)["state"] == "success"
    wait_until(lambda: count(target) == 1, what="the target expires imported keys")


@pytest.mark.parametrize("succeeds", [True, False])
def test_only_writes_to_the_moving_slot_wait(cluster, tap, succeeds):
    source, target = cluster.nodes[:2]
    incr = "return redis.call('incr', KEYS[1] or '{b}n')"
    assert source.cmd("SET", "{b}n", 0) == b"OK"
    with source.raw() as blocked, source.raw() as plain, source.raw() as multi, source.raw() as script, \
            source.raw() as keyless:
        blocked.send(encode(["BLPOP", "{b}list", 0]))
        assert multi.cmd("MULTI") == b"OK" and multi.cmd("INCR", "{b}n") == b"QUEUED"
        tap.stop_at("PAUSED")
        start(source, target)
        tap.wait()
        plain.send(encode(["INCR", "{b}n"]))
        multi.send(encode(["EXEC"]))
        script.send(encode(["EVAL", incr, 1, "{b}n"]))
        keyless.send(encode(["EVAL", incr, 0]))
        wait_until(lambda: source.info("clients")["blocked_clients"] == "5")
        assert (source.cmd("GET", "{b}n"), source.cmd("EVAL", incr, 1, "bar")) == (b"0", 1)
        assert "non local key" in source.cmd("EVAL", "return redis.call('incr', '{b}n')", 1, "bar")
        assert "TRYAGAIN" in source.cmd("EVAL", "return redis.call('flushall')", 1, "bar")
        if succeeds:
            tap.release()
            assert {c.read() for c in (blocked, plain, multi, script)} == {f"MOVED {SLOT} 127.0.0.1:{tap.port}"}
            assert "non local key" in keyless.read() and target.cmd("GET", "{b}n") == b"0"
        else:
            tap.cut()
            assert sorted([plain.read(), multi.read()[0], script.read(), keyless.read()]) == [1, 2, 3, 4]
            assert source.cmd("RPUSH", "{b}list", "x") == 1 and blocked.read() == [b"{b}list", b"x"]


def test_a_pipeline_stops_at_the_first_write_to_a_paused_slot(cluster, tap):
    source, target = cluster.nodes[:2]
    tap.stop_at("PAUSED")
    start(source, target)
    tap.wait()
    with source.raw() as c, target.raw() as early:
        c.send(encode(["INCR", "bar"]) * 20 + (encode(["INCR", "{b}n"]) + encode(["INCR", "bar"])) * 20)
        assert [c.read() for _ in range(20)] == list(range(1, 21))
        c.quiet()
        early.send(encode(["INCR", "{b}n"]) * 20)
        assert {early.read() for _ in range(20)} == {f"MOVED {SLOT} {source.address}"}
        tap.release()
        moved = f"MOVED {SLOT} 127.0.0.1:{tap.port}"
        assert [c.read() for _ in range(40)] == [reply for i in range(21, 41) for reply in (moved, i)]
    assert count(source) == count(target) == 0


def test_blocked_clients_are_served_during_the_copy(cluster):
    source, target = cluster.nodes[:2]
    run_all(source, [["SET", f"{{b}}{i}", "x" * 500] for i in range(1000)])
    start(source, target, rate=1_000_000)
    served = 0
    with source.raw() as c:
        while True:
            c.send(encode(["BLMOVE", f"{{b}}in{served}", f"{{b}}out{served}", "LEFT", "LEFT", 0]))
            if isinstance(source.cmd("RPUSH", f"{{b}}in{served}", "taken", "left"), Error) | isinstance(c.read(), Error):
                break
            served += 1
    assert ended(source)["state"] == ended(target)["state"] == "success"
    for i in range(served):
        assert [target.cmd("LRANGE", f"{{b}}{name}{i}", 0, -1) for name in ("in", "out")] == [[b"left"], [b"taken"]]


def test_a_target_with_active_clients_asks_the_source_to_yield(cluster):
    source, target = cluster.nodes[:2]
    with FakeSource(source, target) as link, target.raw() as client:
        link.write(["CLUSTER", "SYNCSLOTS", "CAPA", "ouro-size", 1, 1])

        def asked():
            client.send(encode(["PING"]) * 500)
            assert [client.read() for _ in range(500)] == [b"PONG"] * 500
            link.write(["SET", "{b}x", 1], ["CLUSTER", "SYNCSLOTS", "ACK"])
            return select.select([link.socket], [], [], 0.01)[0] and (message := link.read())[-2] == b"ouro-rest" and message
        assert 0 <= int(wait_until(asked)[-1]) <= 750
        assert link.read()[-1] == b"ouro-busy"


@pytest.mark.parametrize("command", ["HSET", "SADD", "ZADD"])
def test_the_target_presizes_an_announced_collection_but_not_far_beyond_its_elements(cluster, command):
    source, target = cluster.nodes[:2]

    def growth(link, key, announced):
        """A write to another key follows each piece, and the announcement does not apply to it."""
        before, keys = int(target.info("memory")["used_memory"]), count(target)
        link.write(["CLUSTER", "SYNCSLOTS", "CAPA", "ouro-elements", announced])
        for first in range(0, elements, 125):
            pairs = [(i * 7919 % 25013, i + 0.5) for i in range(first, first + 125)]
            words = [word for pair in pairs for word in pair[command == "SADD":]]
            link.write([command, key, *words], [command, key + "other", *words])
        link.write(["SET", key + "done", 1])
        wait_until(lambda: count(target) == keys + 3)
        return int(target.info("memory")["used_memory"]) - before

    elements, table_bytes_per_element = 25000, 10
    with FakeSource(source, target) as link:
        ordinary = growth(link, "{b}ordinary", "not a number")
        excess = growth(link, "{b}false", 240000 * 16**10) - ordinary
    assert 4 < excess / (elements * table_bytes_per_element) < 16


def test_flushall_waits_for_the_handover(cluster, tap):
    source, target = cluster.nodes[:2]
    assert source.cmd("SET", "{b}x", 1) == b"OK"
    tap.stop_at("REQUEST-FAILOVER")
    start(source, target)
    tap.wait()
    with source.raw() as c:
        c.send(encode(["FLUSHALL"]))
        c.quiet()
        tap.release()
        assert c.read() == b"OK"
    assert ended(source)["state"] == "success" and target.cmd("GET", "{b}x") == b"1"


def test_a_running_script_delays_the_pause(cluster, tap):
    source, target = cluster.nodes[:2]
    source.config_set("busy-reply-threshold", 10)
    tap.stop_at("REQUEST-PAUSE")
    start(source, target)
    tap.wait()
    with source.raw() as c:
        c.send(encode(["EVAL", "for i = 1, 100000 do redis.call('incr', KEYS[1]) end return 1", 1, "{b}n"]))
        wait_until(lambda: isinstance(source.cmd("PING"), Error) or count(source))
        tap.release()
        assert c.read(60) == 1
    source.config_set("busy-reply-threshold", 5000)
    assert ended(source)["state"] == "success" and target.cmd("GET", "{b}n") == b"100000"


def test_a_slow_target_cannot_use_up_the_sources_memory(cluster, tap):
    source, target = cluster.nodes[:2]
    source.config_set("client-output-buffer-limit", "replica 4mb 0 0")
    tap.stop_at("SNAPSHOT-EOF")
    start(source, target)
    tap.wait()
    wait_until(lambda: source.cmd("SET", "{b}x", "x" * 500_000) and jobs(source)[0]["state"] == "failed", step=0)
    source.config_set("client-output-buffer-limit", "replica 256mb 64mb 60")
    tap.release()
    stays_on_source(cluster, "client-output-buffer-limit")


def test_slots_can_move_back_while_their_old_keys_are_being_deleted(cluster):
    source, target = cluster.nodes[:2]
    assert source.cmd("DEBUG", "POPULATE", 100_000, "{b}") == b"OK"
    move(source, target)
    assert target.cmd("DEL", "{b}:1", "{b}:99999") == 2
    move(target, source)
    assert (count(source), source.cmd("DBSIZE"), target.cmd("DBSIZE")) == (99_998, 99_998, 0)


# ---- SETSLOT and MIGRATE ----

def wait_recognized(source, target):
    """A node sends its metrics only to nodes that it knows to run Ouro."""
    def has_metrics():
        rows = [dict(zip(row[::2], row[1::2])) for row in target.cmd("CLUSTER", "LOAD")]
        return any(row[b"port"] == source.port and row[b"age-ms"] is not None for row in rows)
    wait_until(has_metrics)


def begin_like_redis_cli(c):
    for _ in range(2):
        c.cmd("CLUSTER", "NODES")


def open_slot(source, target, c):
    wait_recognized(source, target)
    assert target.cmd("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id()) == b"OK"
    assert c.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id()) == b"OK"


def migrate_batch(c, target, port=None):
    keys = c.cmd("CLUSTER", "GETKEYSINSLOT", SLOT, 10)
    assert not keys or c.cmd("MIGRATE", "127.0.0.1", port or target.port, "", 0, 60000, "KEYS", *keys) == b"OK"
    return keys


def close_slot(cluster, c):
    source, target = cluster.nodes[:2]
    while migrate_batch(c, target):
        pass
    for node in target, source:
        assert node.cmd("CLUSTER", "SETSLOT", SLOT, "NODE", target.id()) == b"OK"
    cluster.wait_ok()


@pytest.mark.parametrize("doubt", [None, "ask", "key on the target", "other command"])
def test_the_classic_sequence_becomes_a_job_unless_there_is_doubt(cluster, doubt):
    source, target = cluster.nodes[:2]
    fill_slot(source, n=300)
    total = count(source)
    with source.raw() as c, target.raw() as asking:
        open_slot(source, target, c)
        if doubt == "ask":
            assert source.cmd("GET", "{b}missing").startswith("ASK")
        elif doubt == "key on the target":
            assert asking.cmd("ASKING") == asking.cmd("SET", "{b}new", 1) == b"OK"
        elif doubt:
            c.cmd("PING")
        migrate_batch(c, target)
        assert count(source) == (total - 10 if doubt else 0)
        close_slot(cluster, c)
    assert count(target) == total + (doubt == "key on the target")


@pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")
@pytest.mark.parametrize("step", ["GETKEYSINSLOT", "REQUEST-PAUSE", "MIGRATE"])
def test_redis_cli_fixes_a_classic_sequence_that_stopped_halfway(cluster, tap, step):
    source, target = cluster.nodes[:2]
    run_all(source, [["SET", f"{{b}}{i}", i] for i in range(40)])
    before = data(source)
    tap.stop_at(step if step == "REQUEST-PAUSE" else "nothing")
    with source.raw() as c:
        open_slot(source, target, c)
        keys = c.cmd("CLUSTER", "GETKEYSINSLOT", SLOT, 10)
        if step != "GETKEYSINSLOT":
            c.send(encode(["MIGRATE", "127.0.0.1", tap.port, "", 0, 60000, "KEYS", *keys]))
        if step == "REQUEST-PAUSE":
            tap.wait()
            assert (count(source), count(target), target.cmd("CLUSTER", "GETKEYSINSLOT", SLOT, 1)) == (40, 0, [])
        elif step == "MIGRATE":
            assert c.read() == b"OK"
    fix = ["--cluster", "fix", target.address, "--cluster-yes"]
    first = subprocess.run([REDIS_CLI, *fix], capture_output=True, timeout=60, check=False)
    tap.release()
    ended(source)
    second = subprocess.run([REDIS_CLI, *fix], capture_output=True, timeout=60, check=False)
    assert second.returncode == 0, (first.stdout, second.stdout)
    wait_until(lambda: count(source) == 0)
    assert data(target) == before and not any(b"[" in n.cmd("CLUSTER", "NODES") for n in cluster.nodes)


def test_the_classic_sequence_fails_and_closes_the_slot_after_a_failed_job(cluster, tap):
    source, target = cluster.nodes[:2]
    fill_slot(source, n=300)
    before = data(source)
    tap.stop_at("REQUEST-PAUSE")
    with source.raw() as c:
        open_slot(source, target, c)
        keys = c.cmd("CLUSTER", "GETKEYSINSLOT", SLOT, 10)
        c.send(encode(["MIGRATE", "127.0.0.1", tap.port, "", 0, 60000, "KEYS", *keys]))
        tap.wait()
        assert source.cmd("GET", "{b}missing") is None
        tap.cut()
        assert c.read().startswith("ERR The slot was not migrated")
    assert source.cmd("GET", "{b}missing") is None and b"[" not in source.cmd("CLUSTER", "NODES")
    assert data(source) == before and count(target) == 0
    target.config_set("cluster-announce-port", 0)
    ended(target)
    assert target.cmd("CLUSTER", "SETSLOT", SLOT, "STABLE") == b"OK"


def test_no_client_is_redirected_while_a_known_mover_is_about_to_start_a_job(cluster):
    source, target = cluster.nodes[:2]
    fill_slot(source, n=300)
    wait_recognized(source, target)
    assert target.cmd("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id()) == b"OK"
    with source.raw() as c, source.raw() as other:
        begin_like_redis_cli(c)
        began = time.monotonic()
        assert c.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id()) == b"OK"
        other.send(encode(["GET", "{b}missing"]))
        migrate_batch(c, target)
        in_time = time.monotonic() - began < 0.1    # on a slow machine the request is rightly redirected
        assert not in_time or (count(source) == 0 and not str(other.read()).startswith("ASK"))
        close_slot(cluster, c)


def test_requests_wait_only_briefly_for_a_mover_that_stops(cluster):
    source, target = cluster.nodes[:2]
    fill_slot(source, n=30)
    with source.raw() as c:
        begin_like_redis_cli(c)
        open_slot(source, target, c)
        assert source.cmd("GET", "{b}missing").startswith("ASK")
        close_slot(cluster, c)


def test_redis_cli_is_recognized_whatever_other_clients_do(cluster):
    source, target = cluster.nodes[:2]
    fill_slot(source, n=300)
    with source.raw() as c, source.raw() as other:
        for link in c, other:
            begin_like_redis_cli(link)
        open_slot(source, target, c)
        assert other.cmd("CLUSTER", "SETSLOT", 16383, "NODE", target.id()) == b"OK"
        keys = c.cmd("CLUSTER", "GETKEYSINSLOT", SLOT, 3)
        assert source.cmd("DEL", keys[0]) == 1
        assert c.cmd("MIGRATE", "127.0.0.1", target.port, "", 0, 5000, "KEYS", *keys) == b"OK"
        left = count(source)
        close_slot(cluster, c)
    assert left == 0


@pytest.mark.parametrize("surveys, listed", [(0, 3), (1, 3), (2, 0), (2, 5)])
def test_a_hand_typed_migrate_moves_only_its_keys(cluster, surveys, listed):
    source, target = cluster.nodes[:2]
    run_all(source, [["SET", f"{{b}}{i}", i] for i in range(20)])
    keys = source.cmd("CLUSTER", "GETKEYSINSLOT", SLOT, 3)
    with source.raw() as c:
        for _ in range(surveys):
            c.cmd("CLUSTER", "NODES")
        open_slot(source, target, c)
        assert not listed or c.cmd("CLUSTER", "GETKEYSINSLOT", SLOT, listed)[:3] == keys
        assert c.cmd("MIGRATE", "127.0.0.1", target.port, "", 0, 5000, "KEYS", *keys) == b"OK"
        counts = count(source), count(target)
        close_slot(cluster, c)
    assert counts == (17, 3)


@pytest.mark.parametrize("cli, db", [
    pytest.param(REDIS_CLI, 0, id="redis-cli", marks=pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")),
    pytest.param(VALKEY_CLI, 2, id="valkey-cli", marks=pytest.mark.skipif(not VALKEY_CLI, reason="no VALKEY91_CLI"))])
def test_every_source_of_a_reshard_and_a_rebalance_uses_jobs(cli, db):
    def run(command, *args):
        subprocess.run([cli, "--user", "u", "-a", "pw", "--cluster", command, first.address, "--cluster-yes",
                        *map(str, args)], check=True, capture_output=True, timeout=60)
        cluster.wait_ok()

    def exports(node):
        return [job["state"] for job in jobs(node) if job["operation"] == "EXPORT"]

    with make_cluster([None] * 4, 3, ["--cluster-databases", "3"]) as cluster:
        first, second, third = masters = cluster.nodes[:3]
        for node in masters:
            assert node.cmd("ACL", "SETUSER", "u", "on", ">pw", "~*", "+@all") == b"OK"
        for source, tags in (first, ["3560", "22179"]), (second, ["18403", "450"]):     # their first two slots
            run_all(source, [["SET", f"{{{tag}}}{i}", i] for tag in tags for i in range(30)], db)
            wait_recognized(source, third)
            wait_recognized(third, source)
        before = data(first, [db]) | data(second, [db])

        run("reshard", "--cluster-from", "all", "--cluster-to", third.id(), "--cluster-slots", 6,
            "--cluster-pipeline", 1, "--cluster-timeout", 3000)
        assert exports(first) == exports(second) == ["success"] * 2 and data(third, [db]) == before
        run("rebalance", "--cluster-threshold", 0.001, "--cluster-pipeline", 20)
        assert exports(third) == ["success"] * 4 and data(first, [db]) | data(second, [db]) == before
        assert not any("cmdstat_restore-asking" in node.info("commandstats") for node in masters)


def test_the_last_slots_make_the_source_a_replica():
    with make_cluster([None] * 2, 2) as cluster:
        source, target = cluster.nodes
        fill_slot(source, n=300)
        with Writers(cluster.nodes) as writers:
            writers.progress()
            move(source, target, 0, 8191)
            writers.progress()
        writers.check(target)
        wait_until(source.in_sync)
        caught_up(target, source)
        assert data(source) == data(target)
