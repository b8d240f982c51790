"""Replicas keep the writes that their master's append-only file has lost, until that master has resumed service."""

import re
import signal
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from aof_harness import incremental_file, kill_once_written, lose_power, marked_offset, wait_marked
from cluster import Cluster
from harness import encode, pass_time, wait_no_snapshot, wait_until
from migration_harness import Tap, ended, form, start as start_job
from replication_harness import FAST, caught_up, linked, of_master
from stalled_disk import stalled_disk
from strong_harness import kill

pytestmark = pytest.mark.ouro_only

AOF = [*FAST, "--save", "", "--appendonly", "yes"]


def write(master, *keys):
    with master.raw() as c:
        for key in keys:
            assert c.cmd("SET", key, 1) == b"OK"
        assert c.cmd("WAIT", 1, 0) >= 1


def write_synced(master, key, replicas=0):
    """Returns the size of the master's file. `replicas` of its replicas have synced the write too."""
    with master.raw() as c:
        assert c.cmd("SET", key, 1) == b"OK" and c.cmd("WAIT", 1, 0) >= 1
        assert c.cmd("WAITAOF", 1, replicas, 0)[0] == 1
    return wait_marked(master)


def keys_of(server):
    with server.raw() as c:
        keys = c.cmd("KEYS", "*")
    return sorted(keys) if isinstance(keys, list) else keys     # an error during a full sync


def log_times(server, text):
    stamps = re.findall(r"^\d+:\w (\d+ \w+ \d+ [\d:.]+) .*" + text, server.log(), re.M)
    return [datetime.strptime(stamp, "%d %b %Y %H:%M:%S.%f") for stamp in stamps]


def assert_keeps(replica, keys, master):
    """The replica notices the loss. It may give up the keys only to a master that was open for 2 seconds after a restart."""
    replica.wait_log("Full sync postponed|Full sync refused|has resumed service without")
    if keys_of(replica) == keys:
        return
    given_up = log_times(replica, "has resumed service without")
    assert given_up, "the replica lost keys without a message"
    moments = [*log_times(master, "Ready to accept connections")[1:], given_up[0]]
    assert any(end - start >= timedelta(seconds=1.95) for start, end in zip(moments, moments[1:])), moments


@pytest.fixture
def disk(tmp_path):
    return stalled_disk(tmp_path)


def write_without_fsync(master, board, *keys):
    """No fsync finishes after this. Each write that follows reaches only the replicas."""
    board.holds_fsync = 1
    write(master, *keys)
    wait_until(lambda: board.fsync_waits)


@pytest.mark.parametrize("rewrites", [False, True], ids=["first file", "rewritten"])
@pytest.mark.parametrize("kept", [[], [b"kept"]], ids=["synced part", "more"])
def test_a_replica_keeps_what_a_power_failure_took_from_its_master(start, disk, kept, rewrites):
    board, env = disk
    master = start(AOF, env=env)
    replica = start(of_master(master.port))
    linked(replica)
    write(master, "synced")
    if rewrites:
        wait_no_snapshot(master)
        master.redis().bgrewriteaof()
        wait_until(lambda: ".2." in incremental_file(master).name)
    size = write_synced(master, "synced")
    write_without_fsync(master, board, *kept or ["lost"])
    size = incremental_file(master).stat().st_size if kept else size
    write(master, "lost")
    replica.send_signal(signal.SIGSTOP)
    lose_power(master, size)
    board.holds_fsync = 0
    for _ in range(2):      # The power fails again before the replica returns.
        master.start()
        assert keys_of(master) == [*kept, b"synced"]
        lose_power(master, wait_marked(master))
    master.start()
    replica.send_signal(signal.SIGCONT)
    assert_keeps(replica, [*kept, b"lost", b"synced"], master)


def test_a_replica_keeps_what_its_killed_master_had_not_written(start, disk):
    board, env = disk
    master = start([*AOF, "--maxmemory", "16mb"], env=env)
    replica = start(of_master(master.port))
    linked(replica)
    write_synced(master, "synced")
    write_without_fsync(master, board, "written")
    with master.raw() as c:     # The large value is written at once, so the file does not end with a mark.
        c.send(encode(["SETRANGE", "large", 0, "x" * 300000]) + encode(["SET", "lost", 1]) + encode(["WAIT", 1, 0]))
        assert [c.read(), c.read(), c.read()] == [300000, b"OK", 1]
    kill(master)
    board.holds_fsync = 0
    master.start()
    assert_keeps(replica, [b"large", b"lost", b"synced", b"written"], master)


@pytest.mark.parametrize("torn", [0, 20], ids=["whole mark", "torn mark"])
def test_a_replica_keeps_what_the_kernel_had_not_written_back(start, torn):
    master = start([*AOF, "--appendfsync", "no"])
    replica = start(of_master(master.port))
    linked(replica)
    write(master, "kept")
    size = wait_marked(master)
    write(master, "lost")
    lose_power(master, size - torn)
    master.start()
    assert_keeps(replica, [b"kept", b"lost"], master)


def test_servers_that_lost_nothing_in_a_power_failure_continue_with_a_partial_sync(start):
    master = start(AOF)
    replica = start([*AOF, *of_master(master.port)])
    linked(replica)
    write(master, "a", "b")
    for server, size in [(server, wait_marked(server)) for server in (replica, master)]:
        lose_power(server, size)
    replica.start()
    master.start()
    linked(replica)
    write(master, "c")
    assert master.info("stats")["sync_full"] == "0" and keys_of(replica) == [b"a", b"b", b"c"]


def test_a_replica_copies_a_master_whose_unsynced_writes_it_never_received(start, disk):
    board, env = disk
    master = start(AOF, env=env)
    replica = start([*AOF, *of_master(master.port)])
    linked(replica)
    write_synced(master, "synced")
    lose_power(replica, wait_marked(replica))
    board.holds_fsync = 1
    master.redis().incr("n")
    lose_power(master, incremental_file(master).stat().st_size)
    board.holds_fsync = 0
    master.start()
    replica.start()
    linked(replica)
    caught_up(master, replica)
    assert replica.redis().get("n") == b"1"


@pytest.mark.parametrize("policy", ["always", "no"])
def test_the_position_stays_exact_under_another_fsync_policy(start, policy):
    master = start(AOF)
    replica = start(of_master(master.port))
    linked(replica)
    write_synced(master, "a")
    master.config_set("appendfsync", policy)
    write(master, "b")
    kill(master)
    master.start()
    write(master, "c")
    assert master.info("stats")["sync_full"] == "0" and keys_of(replica) == [b"a", b"b", b"c"]


def test_a_replica_that_nobody_promotes_gives_up_its_tail(start):
    master = start([*AOF, "--min-replicas-to-write", 1])
    replica = start(of_master(master.port))
    wait_until(lambda: master.info("replication")["min_slaves_good_slaves"] == "1")
    size = write_synced(master, "synced")
    write(master, "lost")
    lose_power(master, size)
    master.start()
    wait_until(lambda: keys_of(replica) == [b"synced"], 30)
    assert "has resumed service without the last" in replica.log()


def test_a_replica_that_boots_late_does_not_erase_what_was_written_since():
    with Cluster(4, None, [*AOF, "--cluster-node-timeout", "60000"]) as c:
        form(c, 3)
        master, replica = c.nodes[0], c.nodes[3]
        size = write_synced(master, "{b}synced", replicas=1)
        write(master, "{b}lost")
        wait_marked(replica)
        kill(replica)
        lose_power(master, size)
        master.start()
        wait_until(lambda: master.cmd("SET", "{b}new", 1) == b"OK", 30)
        pass_time(2.5)      # The master is open to clients for longer than the 2 seconds of the rule.
        replica.start()
        wait_until(lambda: replica.is_master() or replica.in_sync(), 30)
        assert master.is_master() and keys_of(replica) == [b"{b}new", b"{b}synced"]


@pytest.mark.parametrize("writes", [True, False], ids=["writes", "only expirations"])
def test_a_late_replica_with_a_newer_snapshot_does_not_erase_more_than_it_has(writes):
    with Cluster(4, None, [*FAST, "--save", "3600 1", "--cluster-node-timeout", "60000"]) as c:
        form(c, 3)
        master, replica = c.nodes[0], c.nodes[3]
        for i in range(1, 60):
            assert master.cmd("SET", "{b}" + "x" * (100 + i), 1, "PX", 250 * i) == b"OK"
        for key, server in ("{b}saved", master), ("{b}lost", replica):
            write(master, key)
            wait_until(lambda: server.cmd("SAVE") == b"OK")
        kill(replica)
        kill(master)
        master.start()
        wait_until(lambda: master.cmd("SET", "{b}new", 0) == b"OK", 30)
        for _ in range(12):     # The writes span more than the 5 seconds of the rule.
            pass_time(0.5)
            assert not writes or master.cmd("SET", "{b}new", "x" * 2000) == b"OK"
        replica.start()
        wait_until(lambda: replica.is_master() or replica.in_sync(), 30)
        assert keys_of(replica)[:2] == [b"{b}new" if writes else b"{b}lost", b"{b}saved"]


@pytest.mark.parametrize("size", [1, 100_000])
def test_each_late_replica_of_a_chain_weighs_its_own_loss(start, size):
    snapshots = [*FAST, "--save", "3600 1"]
    master = start(snapshots)
    first = start([*snapshots, *of_master(master.port)])
    second = start([*snapshots, *of_master(first.port)])
    linked(first)
    linked(second)
    for key, value, server in ("a", 1, master), ("b", 1, first), ("c", "x" * size, second):
        master.redis().set(key, value)
        with server.raw() as c:
            wait_until(lambda: c.cmd("EXISTS", key) == 1 and c.cmd("SAVE") == b"OK")
    for server in second, first, master:
        kill(server)
    master.start()
    for _ in range(13):
        master.redis().set("new", "x" * 100)
        pass_time(0.5)
    first.start()
    linked(first)
    second.start()
    second.wait_log("has resumed service without" if size == 1 else "Full sync refused")
    wait_until(lambda: keys_of(second) == ([b"a", b"new"] if size == 1 else [b"a", b"b", b"c"]))


def test_the_writes_of_a_master_with_a_torn_file_outweigh_a_late_replica(start):
    master = start(AOF)
    replica = start([*AOF, *of_master(master.port)])
    linked(replica)
    size = write_synced(master, "synced")
    write(master, "torn")
    pass_time(5.5)      # The loss is more than a tail.
    write(master, "lost")
    write(master, "lost")
    replica.stop()
    lose_power(master, size + len(encode(["SET", "torn", 1])) + 10)     # The file ends inside the next mark.
    master.start()
    assert master.info("replication")["repl_backlog_active"] == "0"
    for _ in range(14):
        assert master.redis().set("new", "x" * 100)
        pass_time(0.5)
    replica.start()
    wait_until(lambda: keys_of(replica) == [b"new", b"synced", b"torn"], 20)


def test_writes_after_a_start_from_a_torn_file_keep_their_size_across_a_crash(start):
    master = start(AOF)
    replica = start(of_master(master.port))
    linked(replica)
    size = write_synced(master, "synced")
    write(master, "torn")
    kill(replica)
    lose_power(master, size + len(encode(["SET", "torn", 1])) + 10)
    master.start()
    for _ in range(10):
        assert master.redis().set("new", "x" * 1000)
    kill_once_written(master)
    master.start()
    assert int(master.info("replication")["master_repl_offset"]) > 10000


def test_a_cluster_replica_replaces_a_master_that_returns_without_confirmed_writes(disk):
    board, env = disk
    with Cluster(6, None, [*AOF, "--cluster-node-timeout", "60000"]) as c:
        form(c, 3)
        master, replica = c.nodes[0], c.nodes[3]
        master.stop()
        master.env = {**(master.env or {}), **env}
        master.start()
        wait_until(lambda: master.cmd("SET", "{b}synced", 1) == b"OK")
        size = write_synced(master, "{b}synced")
        write_without_fsync(master, board, "{b}lost")
        replica.send_signal(signal.SIGSTOP)     # It must not see the failure, as when a host loses power.
        lose_power(master, size)
        board.holds_fsync = 0
        master.start()
        replica.send_signal(signal.SIGCONT)
        wait_until(lambda: b"OK" in (master.cmd("SET", "b", 1), replica.cmd("SET", "b", 1)), 60)
        assert replica.is_master() and replica.cmd("GET", "{b}lost") == b"1"


def test_a_replica_keeps_what_its_master_lost_during_a_rewrite(start):
    master = start([*AOF, "--no-appendfsync-on-rewrite", "yes"])
    replica = start(of_master(master.port))
    linked(replica)
    write_synced(master, "synced")
    wait_no_snapshot(master)
    master.config_set("rdb-key-save-delay", 60_000_000)
    master.redis().bgrewriteaof()
    write(master, "lost")
    lose_power(master, 0)       # The marks in the previous file still count.
    master.start()
    assert_keeps(replica, [b"lost", b"synced"], master)


def test_a_replica_keeps_what_its_master_lost_under_a_policy_that_the_next_start_does_not_have(start):
    master = start(AOF)
    master.config_set("appendfsync", "no")
    replica = start(of_master(master.port))
    linked(replica)
    write(master, "kept")
    size = wait_marked(master)
    write(master, "lost")
    lose_power(master, size)
    master.start()
    assert_keeps(replica, [b"kept", b"lost"], master)


def kill_under_load(server):
    """Leaves a write in the append-only file whose mark is missing."""
    kill(server)
    with incremental_file(server).open("ab") as f:
        f.write(encode(["SET", "recent", 1]))


def test_a_replica_keeps_the_writes_if_the_master_is_killed_after_the_power_failure(start, disk):
    board, env = disk
    master = start(AOF, env=env)
    replica = start(of_master(master.port))
    linked(replica)
    size = write_synced(master, "synced")
    write_without_fsync(master, board, "lost")
    replica.send_signal(signal.SIGSTOP)
    lose_power(master, size)
    board.holds_fsync = 0
    for _ in range(2):
        master.start()
        master.redis().incr("n")
        wait_marked(master)
        kill_under_load(master)
    master.start()
    replica.send_signal(signal.SIGCONT)
    assert_keeps(replica, [b"lost", b"synced"], master)


def test_a_replica_follows_a_killed_master_that_it_had_accepted_after_a_power_failure(start):
    master = start(AOF)
    replica = start(of_master(master.port))
    linked(replica)
    write(master, "synced")
    lose_power(master, wait_marked(master))
    master.start()
    write(master, "accepted", "recent")
    kill_once_written(master)
    master.start()
    write(master, "new")
    assert "Full sync postponed" not in replica.log() and master.info("stats")["sync_full"] == "0"


def test_a_replica_that_also_lost_power_keeps_the_writes_across_another_restart(start, disk):
    board, env = disk
    master = start(AOF, env=env)
    replica = start([*AOF, *of_master(master.port)])
    linked(replica)
    size = write_synced(master, "synced", replicas=1)
    write_without_fsync(master, board, "lost")
    wait_until(lambda: b"lost" in incremental_file(replica).read_bytes())
    kill_under_load(replica)
    lose_power(replica, incremental_file(replica).stat().st_size)
    lose_power(master, size)
    board.holds_fsync = 0
    replica.start()
    wait_marked(replica)
    replica.stop()
    master.start()
    replica.start()
    assert_keeps(replica, [b"lost", b"recent", b"synced"], master)


def restart_and_promote(replica, master, sibling):
    """The replica takes the master's port, because REPLICAOF would order the sibling to give up its data."""
    replica.start()
    replica.redis().replicaof("NO", "ONE")
    replica.config_set("port", master.port)
    replica.port = master.port
    assert_keeps(sibling, [b"lost", b"synced"], replica)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_replica_remembers_across_another_restart_that_it_has_lost_writes(start, disk, end):
    board, env = disk
    master = start(AOF)
    replica, sibling = start([*AOF, *of_master(master.port)], env=env), start(of_master(master.port))
    linked(replica), linked(sibling)
    write_synced(master, "synced", replicas=1)
    size = wait_marked(replica)
    write_without_fsync(master, board, "lost")
    caught_up(master, sibling)
    kill(master)
    lose_power(replica, size)
    board.holds_fsync = 0
    replica.start()
    wait_until(lambda: incremental_file(replica).stat().st_size > size)
    replica.stop() if end == "stop" else kill(replica)
    restart_and_promote(replica, master, sibling)


@pytest.mark.parametrize("policy", ["everysec", "always"])
@pytest.mark.parametrize("cause", ["full sync", "appendonly no"])
def test_a_replica_knows_after_a_restart_that_its_file_had_stopped_growing(start, policy, cause):
    master = start(AOF)
    replica, sibling = start([*AOF, "--appendfsync", policy, *of_master(master.port)]), start(of_master(master.port))
    linked(replica), linked(sibling)
    write_synced(master, "synced", replicas=1)
    if cause == "full sync":
        replica.config_set("rdb-key-save-delay", 60_000_000)
        master.redis().execute_command("DEBUG", "CHANGE-REPL-ID")
        master.redis().client_kill_filter(_type="slave")
        wait_until(lambda: replica.info("persistence")["aof_rewrite_in_progress"] == "1")
    else:
        replica.config_set("appendonly", "no")
    write(master, "lost")
    wait_until(lambda: keys_of(replica) == keys_of(sibling) == [b"lost", b"synced"])
    kill(master), kill(replica)
    restart_and_promote(replica, master, sibling)
    assert keys_of(replica) == [b"synced"]


def test_a_failed_shutdown_keeps_the_position(start):
    master = start(AOF)
    linked(start(of_master(master.port)))
    write(master, "a")
    wait_marked(master)
    Path(master.dir, "dump.rdb").mkdir()
    with master.raw() as c:
        assert c.cmd("SHUTDOWN", "SAVE", "NOW") != b"OK"
    before = marked_offset(master)
    write(master, "b")
    wait_until(lambda: marked_offset(master) > before)


@pytest.mark.parametrize("saves", [False, True], ids=["idle", "during a save"])
def test_a_synced_write_survives_a_move_of_its_slot_and_a_power_failure(disk, saves):
    board, env = disk
    args = [*AOF, "--no-appendfsync-on-rewrite", "yes", "--cluster-replica-no-failover", "yes"]
    with Cluster(4, None, args) as c, Tap(c.nodes[1]) as tap:
        source, target = c.nodes[:2]
        target.stop()
        target.env = {**(target.env or {}), **env}
        target.start()
        form(c, 2)
        tap.announce(c)
        tap.stop_at("REQUEST-PAUSE")
        start_job(source, target)
        tap.wait()
        if saves:
            target.config_set("rdb-key-save-delay", 100000)
            assert target.cmd("MSET", *[f"{{a}}{i}" for i in range(200)]) == b"OK"
            assert target.cmd("BGSAVE") == b"Background saving started"
        with source.raw() as client:
            assert client.cmd("SET", "b", "synced") == b"OK" and client.cmd("WAITAOF", 1, 0, 0) == [1, 0]
        tap.release()
        assert ended(source)["state"] == "success"
        lose_power(target, board.synced_size)
        target.start()
        wait_until(lambda: target.cmd("SET", "a", 1) == b"OK")
        assert target.cmd("GET", "b") == b"synced"


@pytest.mark.parametrize("writes, message", [(False, ""), (True, "Timed out waiting for the target's disk")],
                         ids=["idle slot", "written slot"])
def test_a_stalled_disk_holds_a_handoff_only_for_new_writes_and_not_for_long(disk, writes, message):
    board, env = disk
    with Cluster(2, None, AOF) as c, Tap(c.nodes[1]) as tap:
        source, target = c.nodes
        target.stop()
        target.env = {**(target.env or {}), **env}
        target.start()
        form(c, 2)
        assert source.cmd("SET", "b", "old") == b"OK"
        tap.announce(c)
        tap.stop_at("REQUEST-PAUSE")
        start_job(source, target)
        tap.wait()
        board.holds_fsync = 1
        try:
            assert (source.cmd("SET", "b", "new") if writes else target.cmd("SET", "a", 1)) == b"OK"
            tap.release()
            job = ended(target)
        finally:
            board.holds_fsync = 0
        assert job["message"] == message
        assert (source if writes else target).cmd("GET", "b") == (b"new" if writes else b"old")


def test_a_replica_keeps_what_its_master_wrote_after_a_transaction_had_stopped_the_file(start):
    master = start(AOF)
    replica = start(of_master(master.port))
    linked(replica)
    write(master, "a")
    wait_marked(master)
    with master.raw() as c:
        for key in "b", "c":
            assert c.cmd("SET", key, 1) == b"OK"
        c.cmd("MULTI"), c.cmd("SET", "d", 1), c.cmd("CONFIG", "SET", "appendonly", "no")
        assert c.cmd("EXEC") == [b"OK", b"OK"]
    write(master, "lost")
    kill(master)
    master.start()
    assert_keeps(replica, [b"a", b"b", b"c", b"d", b"lost"], master)


@pytest.mark.parametrize("size, winner", [(100000, "elected"), (1, "old")], ids=["more than it lacks", "less"])
def test_an_old_master_replaces_an_elected_replica_only_to_save_more_than_it_discards(size, winner):
    with Cluster(4, None, [*AOF, "--cluster-node-timeout", "1000", "--cluster-replica-validity-factor", "0"]) as c:
        form(c, 3)
        old, elected = c.nodes[0], c.nodes[3]
        write(old, "{b}synced")
        wait_until(lambda: elected.info("persistence")["aof_rewrite_in_progress"] == "0")
        elected.stop()
        for _ in range(12):     # These writes take longer than a tail.
            assert old.cmd("APPEND", "{b}old", "x" * 100) > 0
            pass_time(0.5)
        kill(old)
        elected.start()
        wait_until(lambda: elected.cmd("SET", "{b}elected", "x" * size) == b"OK", 30)
        pass_time(2.5)
        old.start()
        wait_until(lambda: old.in_sync() or elected.in_sync(), 30)
        assert keys_of(old) == keys_of(elected) == [b"{b}" + winner.encode(), b"{b}synced"]
