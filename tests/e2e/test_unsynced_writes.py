"""Replicas keep the writes that their master's append-only file has lost."""

import os
import signal
from pathlib import Path

import pytest

from cluster import Cluster
from harness import encode, wait_until
from migration_harness import Tap, ended, form, start as start_job
from replication_harness import FAST, caught_up, linked, of_master
from stalled_disk import stalled_disk
from strong_harness import kill
from test_newer_files import crc64

pytestmark = pytest.mark.ouro_only

AOF = [*FAST, "--save", "", "--appendonly", "yes"]


def incremental_file(server):
    return max(Path(server.dir, "appendonlydir").glob("*.incr.aof"), key=lambda path: int(path.name.split(".")[2]))


def synced_position(server):
    return Path(server.dir, "appendonly.aof.position.synced")


def wait_synced(server):
    """Returns the size of the append-only file, once its position would survive a power failure."""
    def is_recorded():
        path = incremental_file(server)
        lines = synced_position(server).read_text().split("\n") if synced_position(server).exists() else []
        return lines[1:2] == [path.name] and lines[3] == str(path.stat().st_size)
    wait_until(lambda: server.info("persistence")["aof_rewrite_in_progress"] == "0" and is_recorded())
    return incremental_file(server).stat().st_size


def write(master, *keys):
    with master.raw() as c:
        for key in keys:
            assert c.cmd("SET", key, 1) == b"OK"
        assert c.cmd("WAIT", 1, 0) >= 1


def lose_power(server, size):
    """Leaves the files as they are after a reboot in which the append-only file kept `size` bytes."""
    if server.alive():
        kill(server)
    os.truncate(incremental_file(server), size)
    for path in Path(server.dir).glob("*.position*"):
        lines = path.read_bytes().split(b"\n")[:9]
        lines[4] = b"an-earlier-boot"
        text = b"".join(line + b"\n" for line in lines)
        path.write_bytes(text + b"%016x\n" % crc64(b"o" + text[1:]))     # The first byte can mark the record as outdated.


def guards(replica):
    return "repl_guard" in replica.info("replication")


def keys_of(server):
    with server.raw() as c:
        keys = c.cmd("KEYS", "*")
    return sorted(keys) if isinstance(keys, list) else keys     # an error during a full sync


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
        master.redis().bgrewriteaof()
        wait_until(lambda: ".2." in incremental_file(master).name)
    size = wait_synced(master)
    write_without_fsync(master, board, *kept or ["lost"])
    size = incremental_file(master).stat().st_size if kept else size
    write(master, "lost")
    replica.send_signal(signal.SIGSTOP)
    lose_power(master, size)
    board.holds_fsync = 0
    for _ in range(2):      # The power fails again before the replica returns.
        master.start()
        assert keys_of(master) == [*kept, b"synced"]
        lose_power(master, wait_synced(master))
    master.start()
    replica.send_signal(signal.SIGCONT)
    wait_until(lambda: guards(replica) or keys_of(replica) == keys_of(master))
    assert keys_of(replica) == [*kept, b"lost", b"synced"]


def test_a_replica_keeps_what_its_killed_master_had_not_written(start, disk):
    board, env = disk
    master = start([*AOF, "--maxmemory", "16mb"], env=env)
    replica = start(of_master(master.port))
    linked(replica)
    write(master, "synced")
    wait_synced(master)
    write_without_fsync(master, board, "written")
    with master.raw() as c:     # The large value is written at once, so the file has a size that no record names.
        c.send(encode(["SETRANGE", "large", 0, "x" * 300000]) + encode(["SET", "lost", 1]) + encode(["WAIT", 1, 0]))
        assert [c.read(), c.read(), c.read()] == [300000, b"OK", 1]
    kill(master)
    board.holds_fsync = 0
    master.start()
    wait_until(lambda: guards(replica) or replica.info("replication")["master_link_status"] == "up")
    assert replica.redis().exists("lost")


@pytest.mark.parametrize("newer_record", [False, True], ids=["old position", "new position"])
def test_a_replica_keeps_what_the_kernel_had_not_written_back(start, newer_record):
    master = start([*AOF, "--appendfsync", "no"])
    replica = start(of_master(master.port))
    linked(replica)
    position, states = Path(master.dir, "appendonly.aof.position"), []
    for key in ("kept", "recorded"):
        write(master, key)
        size = incremental_file(master).stat().st_size
        wait_until(lambda: b"\n%d\n" % size in position.read_bytes())
        states.append((size, position.read_bytes()))
    write(master, "lost")
    kill(master)
    position.write_bytes(states[newer_record][1])
    lose_power(master, states[0][0])
    master.start()
    wait_until(lambda: guards(replica) or keys_of(replica) == keys_of(master))
    assert keys_of(replica) == [b"kept", b"lost", b"recorded"]


def test_servers_that_lost_nothing_in_a_power_failure_continue_with_a_partial_sync(start):
    master = start(AOF)
    replica = start([*AOF, *of_master(master.port)])
    linked(replica)
    write(master, "a", "b")
    for server, size in [(server, wait_synced(server)) for server in (replica, master)]:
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
    write(master, "synced")
    wait_synced(master)
    lose_power(replica, wait_synced(replica))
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
def test_another_fsync_policy_deletes_the_position(start, policy):
    """It would soon be so old that a replica with less data could take over."""
    master = start(AOF)
    linked(start(of_master(master.port)))
    write(master, "a")
    wait_synced(master)
    master.config_set("appendfsync", policy)
    wait_until(lambda: not synced_position(master).exists())


def test_a_cluster_replica_replaces_a_master_that_returns_without_confirmed_writes(disk):
    board, env = disk
    with Cluster(6, None, [*AOF, "--cluster-node-timeout", "60000"]) as c:
        form(c, 3)
        master, replica = c.nodes[0], c.nodes[3]
        master.stop()
        master.env = {**(master.env or {}), **env}
        master.start()
        wait_until(lambda: master.cmd("SET", "{b}synced", 1) == b"OK")
        write(master, "{b}synced")
        size = wait_synced(master)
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
    write(master, "synced")
    wait_synced(master)
    master.config_set("rdb-key-save-delay", 60_000_000)
    master.redis().bgrewriteaof()
    write(master, "lost")
    lose_power(master, 0)
    master.start()
    wait_until(lambda: guards(replica) or keys_of(replica) == keys_of(master))
    assert keys_of(replica) == [b"lost", b"synced"]


def test_a_replica_keeps_writes_of_which_the_kernel_saved_only_the_position(start):
    master = start(AOF)
    master.config_set("appendfsync", "no")      # The next start has another policy.
    replica = start(of_master(master.port))
    linked(replica)
    write(master, "kept")
    size = incremental_file(master).stat().st_size
    write(master, "lost")
    position = Path(master.dir, "appendonly.aof.position")
    wait_until(lambda: b"\n%d\n" % incremental_file(master).stat().st_size in position.read_bytes())
    lose_power(master, size)
    master.start()
    wait_until(lambda: guards(replica) or keys_of(replica) == keys_of(master))
    assert keys_of(replica) == [b"kept", b"lost"]


def kill_under_load(server):
    """Leaves a write in the append-only file that is too recent for the position file."""
    kill(server)
    with incremental_file(server).open("ab") as f:
        f.write(encode(["SET", "recent", 1]))


def test_a_replica_keeps_the_writes_if_the_master_is_killed_after_the_power_failure(start, disk):
    board, env = disk
    master = start(AOF, env=env)
    replica = start(of_master(master.port))
    linked(replica)
    write(master, "synced")
    size = wait_synced(master)
    write_without_fsync(master, board, "lost")
    replica.send_signal(signal.SIGSTOP)
    lose_power(master, size)
    board.holds_fsync = 0
    for _ in range(2):
        master.start()
        master.redis().incr("n")
        wait_synced(master)
        kill_under_load(master)
    master.start()
    replica.send_signal(signal.SIGCONT)
    wait_until(lambda: guards(replica) or keys_of(replica) == keys_of(master))
    assert keys_of(replica) == [b"lost", b"synced"]


def test_a_replica_copies_a_killed_master_that_it_had_accepted_after_a_power_failure(start):
    master = start(AOF)
    replica = start(of_master(master.port))
    linked(replica)
    write(master, "synced")
    lose_power(master, wait_synced(master))
    master.start()
    write(master, "accepted")
    wait_synced(master)
    position = Path(master.dir, "appendonly.aof.position")
    recorded = {path: path.read_bytes() for path in (position, synced_position(master))}
    write(master, "recent")
    wait_synced(master)
    kill(master)
    for path, text in recorded.items():     # as if the kill had come directly after the write
        path.write_bytes(text)
    master.start()
    wait_until(lambda: guards(replica) or master.info("stats")["sync_full"] == "1")
    assert not guards(replica)


def test_a_replica_that_also_lost_power_keeps_the_writes_across_another_restart(start, disk):
    board, env = disk
    master = start(AOF, env=env)
    replica = start([*AOF, *of_master(master.port)])
    linked(replica)
    write(master, "synced")
    size = wait_synced(master)
    write_without_fsync(master, board, "lost")
    wait_synced(replica)
    kill_under_load(replica)
    lose_power(replica, incremental_file(replica).stat().st_size)
    lose_power(master, size)
    board.holds_fsync = 0
    replica.start()
    wait_synced(replica)
    replica.stop()
    master.start()
    replica.start()
    wait_until(lambda: guards(replica) or keys_of(replica) == keys_of(master))
    assert keys_of(replica) == [b"lost", b"recent", b"synced"]


def restart_and_promote(replica, master, sibling):
    """The replica takes the master's port, because REPLICAOF would order the sibling to give up its data."""
    replica.start()
    replica.redis().replicaof("NO", "ONE")
    replica.config_set("port", master.port)
    replica.port = master.port
    wait_until(lambda: guards(sibling) or keys_of(sibling) == keys_of(replica))


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_replica_remembers_across_another_restart_that_it_has_lost_writes(start, disk, end):
    board, env = disk
    master = start(AOF)
    replica, sibling = start([*AOF, *of_master(master.port)], env=env), start(of_master(master.port))
    linked(replica), linked(sibling)
    write(master, "synced")
    caught_up(master, replica)
    size = wait_synced(replica)
    write_without_fsync(master, board, "lost")
    caught_up(master, sibling)
    kill(master)
    lose_power(replica, size)
    board.holds_fsync = 0
    replica.start()
    wait_until(lambda: "an-earlier-boot" not in synced_position(replica).read_text())
    replica.stop() if end == "stop" else kill(replica)
    restart_and_promote(replica, master, sibling)
    assert keys_of(sibling) == [b"lost", b"synced"]


@pytest.mark.parametrize("policy", ["everysec", "always"])
@pytest.mark.parametrize("cause", ["full sync", "appendonly no"])
def test_a_replica_knows_after_a_restart_that_its_file_had_stopped_growing(start, policy, cause):
    master = start(AOF)
    replica, sibling = start([*AOF, "--appendfsync", policy, *of_master(master.port)]), start(of_master(master.port))
    linked(replica), linked(sibling)
    write(master, "synced")
    caught_up(master, replica)
    wait_until(lambda: replica.info("persistence")["aof_rewrite_in_progress"] == "0")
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
    assert (keys_of(replica), keys_of(sibling)) == ([b"synced"], [b"lost", b"synced"])


def test_a_failed_shutdown_keeps_the_synced_position(start):
    master = start(AOF)
    linked(start(of_master(master.port)))
    write(master, "a")
    wait_synced(master)
    Path(master.dir, "dump.rdb").mkdir()
    with master.raw() as c:
        assert c.cmd("SHUTDOWN", "SAVE", "NOW") != b"OK"
    assert synced_position(master).exists()


@pytest.mark.parametrize("saves", [False, True], ids=["idle", "during a save"])
def test_a_synced_write_survives_a_move_of_its_slot_and_a_power_failure(saves):
    args = [*AOF, "--no-appendfsync-on-rewrite", "yes", "--cluster-replica-no-failover", "yes"]
    with Cluster(4, None, args) as c, Tap(c.nodes[1]) as tap:
        form(c, 2)
        source, target = c.nodes[:2]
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
        kill(target)
        lose_power(target, int(synced_position(target).read_text().split("\n")[3]))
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
    wait_synced(master)
    with master.raw() as c:
        for key in "b", "c":    # The second write follows too soon to get a record of its position.
            assert c.cmd("SET", key, 1) == b"OK"
        c.cmd("MULTI"), c.cmd("SET", "d", 1), c.cmd("CONFIG", "SET", "appendonly", "no")
        assert c.cmd("EXEC") == [b"OK", b"OK"]
    write(master, "lost")
    kill(master)
    master.start()
    wait_until(lambda: guards(replica) or keys_of(replica) == keys_of(master))
    assert b"lost" in keys_of(replica)
