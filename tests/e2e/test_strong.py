"""Strong mode without Sentinel or a cluster: reads from replicas, role changes, configuration and other servers."""

import contextlib
import http.client
import os
from typing import Any

import pytest
import redis

from harness import Closed, Error, Server, encode, pass_time, run_once, wait_until
from ports import free_port
from replication_harness import FAST, REDIS, Counter, Redis, caught_up, linked, of_master
from strong_harness import STRONG, Start, force, kill, start_shard, state, stopped, wait_serving, wait_state

pytestmark = pytest.mark.ouro_only


def cmd(server: Server, *args: Any) -> Any:
    with server.raw() as c:
        return c.cmd(*args)


def refused(reply: Any, code: str = "MASTERDOWN") -> bool:
    return isinstance(reply, Error) and reply.startswith(code + " ")


# ---- reads ----

def test_round_robin_reads_from_replicas_are_never_stale(start: Start) -> None:
    master, *replicas = start_shard(start, replicas=3)
    writer, readers = master.redis(), [r.redis() for r in replicas]
    for i in range(1, 151):
        assert writer.incr("k") == i
        assert int(readers[i % 3].get("k")) == i


def test_the_first_requests_wait_for_the_shard_instead_of_failing(start: Start) -> None:
    master = start(STRONG)
    replica = start([*STRONG, *of_master(master.port)])
    wait_until(lambda: master.info("replication")["connected_slaves"] == "1")
    pass_time(1)    # Founding takes 2 seconds, and a request waits for 2.5.
    assert master.redis().set("k", 1)
    linked(replica)
    assert replica.redis().get("k") == b"1"


def test_a_dropped_replica_does_not_answer_with_old_data(start: Start) -> None:
    master, replica = start_shard(start, timeout_ms=300)
    assert cmd(master, "SET", "k", "old") == b"OK"
    with replica.raw() as c:
        assert c.cmd("GET", "k") == b"old"
        with stopped(replica):
            c.send(encode(["GET", "k"]))     # It precedes the master's stream in the replica's next iteration.
            assert cmd(master, "SET", "k", "new") == b"OK"
            kill(master)
        try:
            reply = c.read()
        except Closed:
            return
        assert reply == b"new" or refused(reply)


def test_a_replica_without_a_master_refuses_every_kind_of_read(start: Start) -> None:
    replica = start([*STRONG, *of_master(free_port())])
    with replica.raw() as c:
        for command in ("GET k", "MGET a b", "DBSIZE", "SCAN 0", "EVAL return 0", "XREAD BLOCK 0 STREAMS k 0",
                        "FUNCTION LIST", "PUBLISH channel m"):
            assert refused(c.cmd(*command.split())), command
        assert c.cmd("MULTI") == b"OK"
        assert refused(c.cmd("GET", "k"))
        assert refused(c.cmd("EXEC"), "EXECABORT")
        assert refused(c.cmd("SET", "k", 1), "READONLY")
        assert c.cmd("PING") == b"PONG"
        assert c.cmd("SAVE") == b"OK"
    with pytest.raises(redis.ResponseError, match="Strong mode"):
        replica.redis().get("k")


@pytest.mark.parametrize("mode", [[], ["BCAST"]], ids=["default", "bcast"])
def test_a_replica_that_stops_serving_disconnects_clients_that_cache(start: Start, mode: list[str]) -> None:
    master, replica = start_shard(start)
    with replica.raw() as c:
        c.cmd("HELLO", 3)
        assert c.cmd("CLIENT", "TRACKING", "ON", *mode) == b"OK"
        assert c.cmd("GET", "k") is None
        kill(master)
        assert c.read_all(20) == b""


def test_a_slow_command_gets_its_reply(start: Start) -> None:
    master, _ = start_shard(start)
    with master.raw() as c:
        for command in (["MULTI"], ["INCR", "k"], ["DEBUG", "SLEEP", 3.1]):
            c.cmd(*command)
        assert c.cmd("EXEC") == [1, b"OK"]


def test_health_fails_on_a_replica_that_cannot_serve(start: Start) -> None:
    def health() -> int:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=10)) as c:
            c.request("GET", "/health")
            return c.getresponse().status
    port = free_port()
    master, = start_shard(start, replicas=0, timeout_ms=300)
    assert cmd(master, "SET", "k", 1) == b"OK"
    start([*STRONG, *of_master(master.port), "--http-port", port])
    wait_until(lambda: health() == 200)
    with stopped(master):
        wait_until(lambda: health() == 503)


# ---- role changes ----

def test_failover_loses_nothing_and_keeps_both_members(start: Start) -> None:
    master, replica = start_shard(start)
    with Counter(master.port) as writers:
        wait_until(lambda: min(writers.acked) > 20)
        assert cmd(master, "FAILOVER") == b"OK"
        wait_serving(replica, master)
    assert writers.lost(replica) == 0
    assert all(refused(failure, "READONLY") for failure in writers.failed if failure), writers.failed
    assert replica.info("stats")["sync_full"] == "0"


def test_a_failover_to_a_silent_replica_does_not_stop_the_shard(start: Start) -> None:
    master, replica = start_shard(start)
    with stopped(replica):
        cmd(master, "FAILOVER", "TIMEOUT", 100)     # On a slow machine, the replica may have been dropped already.
        wait_serving(master)
        assert cmd(master, "SET", "k", 1) == b"OK"


def test_a_member_can_be_promoted_after_its_master_was_demoted(start: Start) -> None:
    master, replica = start_shard(start, timeout_ms=30000)
    assert cmd(master, "SET", "k", 1) == b"OK"
    assert cmd(master, "REPLICAOF", "127.0.0.1", replica.port) == b"OK"
    wait_until(lambda: cmd(replica, "REPLICAOF", "NO", "ONE") == b"OK")
    wait_serving(replica, master)
    assert cmd(replica, "INCR", "k") == 2


def test_only_force_promotes_a_replica_without_witnesses(start: Start) -> None:
    master, replica = start_shard(start, timeout_ms=300)
    assert refused(cmd(replica, "REPLICATION", "FORCE"), "ERR"), "it has a lease"
    assert "too few witnesses" in cmd(replica, "REPLICAOF", "NO", "ONE")
    with Counter(master.port) as writers:
        wait_until(lambda: min(writers.acked) > 20)
        kill(master)
    assert "REPLICATION FORCE" in cmd(replica, "REPLICAOF", "NO", "ONE")
    force(replica)
    wait_serving(replica)
    assert writers.lost(replica) == 0
    assert replica.config("replicaof") == ""


def test_a_replica_that_is_not_a_member_cannot_be_promoted(start: Start) -> None:
    replica = start([*STRONG, *of_master(free_port())])
    assert "REPLICATION FORCE" in cmd(replica, "REPLICAOF", "NO", "ONE")
    assert replica.info("replication")["slave_priority"] == "0"


def test_a_member_does_not_follow_the_wrong_master(start: Start) -> None:
    master, replica = start_shard(start)
    stranger = start(FAST)
    assert cmd(master, "SET", "k", "kept") == b"OK"
    assert cmd(stranger, "SET", "k", "other") == b"OK"
    digest = cmd(replica, "DEBUG", "DIGEST")
    assert cmd(replica, "REPLICAOF", "127.0.0.1", stranger.port) == b"OK"
    wait_until(lambda: "repl_guard" in replica.info("replication"))
    assert cmd(replica, "DEBUG", "DIGEST") == digest


# ---- configuration ----

def test_turning_it_on_and_off_under_load(start: Start) -> None:
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    with Counter(master.port) as writers:
        master.config_set("strong", "yes")
        replica.config_set("strong", "yes")
        wait_serving(master, replica)
        assert refused(cmd(master, "CONFIG", "SET", "strong", "no"), "ERR")
        assert master.config("strong") == "yes"
        replica.config_set("strong", "no")
        wait_until(lambda: cmd(master, "CONFIG", "SET", "strong", "no") == b"OK")
        so_far = min(writers.acked)
        wait_until(lambda: min(writers.acked) > so_far + 20)
    assert writers.failed == [None] * 3
    caught_up(master, replica)
    assert writers.lost(replica) == 0
    assert [state(master), state(replica)] == ["off", "off"]


def test_a_failed_config_set_changes_nothing(start: Start) -> None:
    server, other = start(), start()
    assert refused(cmd(server, "CONFIG", "SET", "strong", "yes", "port", other.port), "ERR")
    assert state(server) == "off"


def test_the_directory_cannot_change(start: Start, tmp_path: Any) -> None:
    server = start([*STRONG, "--enable-protected-configs", "yes"])
    assert "strong mode" in cmd(server, "CONFIG", "SET", "dir", tmp_path)
    assert server.config("dir") == os.path.realpath(server.dir)


def test_two_servers_cannot_share_the_state_file(start: Start) -> None:
    first = start(STRONG)
    force(first)
    code, out, _ = run_once("--port", free_port(), "--bind", "127.0.0.1", "--dir", first.dir, *STRONG)
    assert code == 1 and b"another server uses strong.conf" in out
    plain = start(["--dir", first.dir])
    assert "another server uses" in cmd(plain, "CONFIG", "SET", "strong", "yes")
    assert os.path.exists(os.path.join(first.dir, "strong.conf"))
    force(start(["--dir", first.dir, "--strong-config-file", "second.conf", *STRONG]))


def test_an_eviction_policy_causes_a_warning(start: Start) -> None:
    server = start([*STRONG, "--maxmemory", "100mb"])
    assert "eviction" not in server.log()
    server.config_set("maxmemory-policy", "allkeys-lru")
    server.wait_log("eviction deletes acknowledged writes")


def test_a_replica_with_strong_no_is_a_plain_copy(start: Start) -> None:
    master, = start_shard(start, replicas=0)
    replica = start(of_master(master.port))
    linked(replica)
    with stopped(replica):
        assert cmd(master, "SET", "k", 1) == b"OK"
    wait_until(lambda: cmd(replica, "GET", "k") == b"1")
    assert master.info("replication")["strong_members"] == "1"
    wait_until(lambda: replica.info("replication")["slave_priority"] == "0")


# ---- changes outside the replication stream ----

def test_nothing_changes_data_outside_the_stream(start: Start) -> None:
    master, replica = start_shard(start, args=["--replica-read-only", "no", "--replica-ignore-maxmemory", "no"])
    assert cmd(master, "EVAL", "redis.set_repl(redis.REPL_NONE); return redis.call('incr', 'k')", 0) == 1
    for command in ("SET k 2", "FLUSHALL", "EVAL return(redis.call('incr','k')) 0"):
        assert "READONLY" in cmd(replica, *command.split()), command
    for command in ("RELOAD", "RELOAD NOSAVE", "LOADAOF", "POPULATE 1", "REPLICATE DEL k"):
        assert "strong mode" in cmd(master, "DEBUG", *command.split()), command
    assert "strong mode" in cmd(master, "SCRIPT", "DEBUG", "SYNC")
    replica.config_set("maxmemory-policy", "allkeys-random", "maxmemory", 1)
    assert cmd(replica, "GET", "k") == b"1"


def test_members_agree_on_consumers_and_delivery_counts(start: Start) -> None:
    def group(server: Server) -> Any:
        return cmd(server, "XINFO", "GROUPS", "s"), [p[3] for p in cmd(server, "XPENDING", "s", "g", "-", "+", 9)]
    master, replica = start_shard(start, timeout_ms=30000)
    assert cmd(master, "XGROUP", "CREATE", "s", "g", 0, "MKSTREAM") == b"OK"
    for command in ("XADD s 1-1 f v", "XREADGROUP GROUP g a STREAMS s >", "XREADGROUP GROUP g a STREAMS s 0",
                    "XREADGROUP GROUP g b STREAMS s >", "XREADGROUP GROUP g c BLOCK 1 STREAMS s >",
                    "XCLAIM s g d 3600000 1-1", "XAUTOCLAIM s g e 3600000 0"):
        assert not isinstance(cmd(master, *command.split()), Error)
        assert group(replica) == group(master), command


def test_a_transaction_cannot_write_after_it_has_demoted_the_master(start: Start) -> None:
    master, _ = start_shard(start, timeout_ms=30000)
    with master.raw() as c:
        for command in (["MULTI"], ["REPLICAOF", "127.0.0.1", free_port()], ["SET", "k", 1]):
            c.cmd(*command)
        assert refused(c.cmd("EXEC")[1], "READONLY")


def test_a_replica_that_was_writable_joins_with_a_full_sync(start: Start) -> None:
    master, = start_shard(start, replicas=0)
    assert cmd(master, "SET", "k", "shared") == b"OK"
    replica = start([*of_master(master.port), "--replica-read-only", "no"])
    linked(replica)
    assert cmd(replica, "SET", "k", "local") == b"OK"
    replica.config_set("replica-read-only", "yes")
    replica.config_set("strong", "yes")
    wait_serving(master, replica)
    assert cmd(replica, "GET", "k") == b"shared"


def test_a_replica_that_has_evicted_keys_joins_with_a_full_sync(start: Start) -> None:
    master, = start_shard(start, replicas=0)
    assert cmd(master, "SET", "k", "shared") == b"OK"
    replica = start([*of_master(master.port), "--replica-ignore-maxmemory", "no"])
    linked(replica)
    replica.config_set("maxmemory-policy", "allkeys-random", "maxmemory", 1)
    wait_until(lambda: cmd(replica, "GET", "k") is None)
    replica.config_set("strong", "yes")
    wait_serving(master, replica)
    assert cmd(replica, "GET", "k") == b"shared"


def test_a_member_that_cannot_execute_a_command_stops_serving_old_data(start: Start) -> None:
    master, = start_shard(start, replicas=0)
    replica = start([*STRONG, *of_master(master.port), "--databases", 1, "--replica-on-unknown-command", "ignore"])
    wait_serving(master, replica)
    assert master.redis(db=5).set("k", 1)
    assert state(replica) == "outside"
    assert master.info("replication")["strong_members"] == "1"


# ---- other servers ----

OTHERS = [program for program in (REDIS, os.environ.get("VALKEY91")) if program]


@pytest.mark.parametrize("program", OTHERS)
def test_another_server_as_a_replica_is_a_plain_copy(start: Start, program: str) -> None:
    master, member = start_shard(start)
    other = Redis(of_master(master.port), program).start()
    try:
        linked(other)
        with stopped(other):
            assert cmd(master, "SET", "k", 1) == b"OK"
        wait_until(lambda: cmd(other, "GET", "k") == b"1")
        assert master.info("replication")["strong_members"] == "2"
        assert cmd(other, "REPLICAOF", "NO", "ONE") == b"OK"
        assert cmd(master, "SET", "k", 2) == b"OK"
        digest = cmd(member, "DEBUG", "DIGEST")
        assert cmd(member, "REPLICAOF", "127.0.0.1", other.port) == b"OK"
        wait_until(lambda: "repl_guard" in member.info("replication"))
        assert cmd(member, "DEBUG", "DIGEST") == digest
    finally:
        other.finish()


@pytest.mark.parametrize("program", OTHERS)
def test_a_replica_of_another_server_stays_outside(start: Start, program: str) -> None:
    other = Redis(program=program).start()
    try:
        assert cmd(other, "SET", "k", 1) == b"OK"
        replica = start([*STRONG, *of_master(other.port)])
        linked(replica)
        wait_state(replica, "outside")
        assert refused(cmd(replica, "GET", "k"))
        assert replica.info("replication")["strong_reason"]
        replica.config_set("strong", "no")
        assert cmd(replica, "GET", "k") == b"1"
    finally:
        other.finish()


@pytest.mark.parametrize("mode", ["WRITE", "ALL"])
def test_a_paused_member_does_not_stall_its_shard(start: Start, mode: str) -> None:
    master, replica = start_shard(start, timeout_ms=60000)
    assert cmd(replica, "CLIENT", "PAUSE", 3600000, mode) == b"OK"
    assert cmd(master, "SET", "k", 1) == b"OK"
    if mode == "WRITE":
        assert cmd(replica, "GET", "k") == b"1"
    kill(replica)
