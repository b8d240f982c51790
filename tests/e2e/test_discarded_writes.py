"""A node keeps its files when a full sync discards writes that its master never had."""

import pathlib
import subprocess
import time

import pytest

from harness import wait_until
from replication_harness import FAST, Load, caught_up, of_master
from slots_tool import TOOL, slots
from strong_harness import kill, stopped
from test_doctor import found, hurry
from test_full_disk_votes import small_disk
from test_seats import writable
from test_unfit_masters import three_hosts

pytestmark = pytest.mark.ouro_only
SNAPSHOTS = ["--save", "3600 1"]
AOF = ["--appendonly", "yes"]
PERSISTENCE = pytest.mark.parametrize("persistence", [SNAPSHOTS, AOF, [*SNAPSHOTS, "--repl-diskless-load", "swapdb"]],
                                      ids=["snapshots", "aof", "swapdb"])


def write(server, prefix, count):
    server.redis().mset({f"{prefix}{i}": i for i in range(count)})


def copies(directory):
    return sorted(path for path in pathlib.Path(directory).glob("stray-keys-discarded-*") if path.suffix == ".manifest" or
                  path.suffixes == [".rdb"])


def keys_in(start, path):
    reader = start()
    slots("restore", path, f"127.0.0.1:{reader.port}")
    return reader.redis().dbsize()


def resync(replica, master):
    replica.redis().replicaof("127.0.0.1", master.port)
    caught_up(master, replica)


def lose_writes(node, master, count):
    """The node accepts writes as a master of its own, and then returns."""
    node.redis().replicaof("NO", "ONE")
    write(node, "lost", count)
    resync(node, master)


def has_first_base(server):
    info = server.info("persistence")
    return info["aof_rewrite_in_progress"] == info["aof_rewrite_scheduled"] == "0"


@PERSISTENCE
def test_the_writes_that_a_restarted_master_lacks_are_kept_after_the_guard(start, persistence):
    master = start([*FAST, *SNAPSHOTS])
    replica = hurry(start([*of_master(master.port), *persistence, "--replica-empty-master-guard-time", 1]))
    caught_up(master, replica)
    wait_until(lambda: has_first_base(replica))
    write(master, "old", 10)
    master.redis().save()
    write(master, "new", 1000)
    caught_up(master, replica)
    kill(master)
    master.start()
    wait_until(lambda: replica.info("keyspace").get("db0", "").startswith("keys=10,"), 30)
    caught_up(master, replica)
    wait_until(lambda: has_first_base(replica))
    write(master, "later", 5)
    caught_up(master, replica)
    (copy,) = copies(replica.dir)
    assert keys_in(start, copy) == 1010
    assert f"ouro-slots restore {copy} " in found(replica, "discarded-writes")["do"]


@PERSISTENCE
def test_a_master_keeps_its_own_data_when_it_becomes_a_replica(start, persistence):
    master, node = start(FAST), start(persistence)
    write(node, "own", 100)
    resync(node, master)
    assert [keys_in(start, copy) for copy in copies(node.dir)] == [100]


@PERSISTENCE
def test_a_master_keeps_its_own_data_when_it_restarts_as_a_replica(start, tmp_path, persistence):
    args = [*persistence, "--dir", tmp_path]
    master, node = start(FAST), start(args)
    write(master, "other", 5)
    write(node, "own", 100)
    node.may_die = True
    node.stop()
    caught_up(master, start([*args, *of_master(master.port)]))
    assert [keys_in(start, copy) for copy in copies(tmp_path)] == [100]


@PERSISTENCE
def test_a_full_sync_after_the_restart_of_a_replica_keeps_nothing(start, persistence):
    master = start([*FAST, "--repl-backlog-ttl", 1])
    replica = start([*of_master(master.port), *persistence])
    for syncs, stop in enumerate([replica.stop, lambda: kill(replica)], 2):
        write(master, f"round{syncs}", 10)
        caught_up(master, replica)
        wait_until(lambda: has_first_base(replica))
        stop()
        wait_until(lambda: master.info("replication")["repl_backlog_active"] == "0", 30)
        write(master, "missed", 10)
        replica.start()
        caught_up(master, replica)
        assert int(master.info("stats")["sync_full"]) == syncs
    assert not copies(replica.dir)


@PERSISTENCE
def test_routine_full_syncs_keep_nothing(start, persistence):
    master, other = start([*FAST, "--repl-backlog-size", 16384]), start(FAST)
    replica = start([*of_master(master.port), *persistence])
    write(other, "other", 10)
    with Load(master):
        for syncs in range(1, 4):
            wait_until(lambda n=syncs: int(master.info("stats")["sync_full"]) >= n and
                       replica.info("replication")["master_link_status"] == "up")
            with stopped(replica):
                master.redis().client_kill_filter(_type="slave")
                for _ in range(4):
                    master.redis().set("large", "x" * 1000000)
    caught_up(master, replica)
    resync(replica, other)   # Its former master still has that data.
    assert not copies(replica.dir) and "never had" not in replica.log()


@pytest.mark.parametrize("persistence", [SNAPSHOTS, AOF], ids=["snapshots", "aof"])
def test_a_replica_keeps_the_data_of_a_dead_master_when_it_gets_an_empty_one(start, persistence):
    master, empty = start(FAST), start(FAST)
    replica = start([*of_master(master.port), *persistence])
    caught_up(master, replica)
    wait_until(lambda: has_first_base(replica))
    write(master, "key", 100)
    caught_up(master, replica)
    kill(master)
    wait_until(lambda: replica.info("replication")["master_link_status"] == "down")
    resync(replica, empty)
    assert [keys_in(start, copy) for copy in copies(replica.dir)] == [100]


@pytest.mark.slow
def test_a_replica_keeps_the_data_of_a_silent_master_when_it_gets_an_empty_one(start):
    master, empty = start(FAST), start(FAST)
    replica = start([*of_master(master.port), *SNAPSHOTS])
    write(master, "key", 100)
    caught_up(master, replica)
    with stopped(master):
        wait_until(lambda: not 0 <= int(replica.info("replication")["master_last_io_seconds_ago"]) < 7, 60)
        resync(replica, empty)
    assert [keys_in(start, copy) for copy in copies(replica.dir)] == [100]


def test_a_replica_keeps_nothing_for_the_successor_of_a_dead_master(start):
    master = start(FAST)
    successor = start([*of_master(master.port), *FAST, "--repl-backlog-size", 16384])
    replica = start([*of_master(master.port), *SNAPSHOTS])
    write(master, "key", 100)
    caught_up(master, successor)
    caught_up(master, replica)
    kill(master)
    wait_until(lambda: replica.info("replication")["master_link_status"] == "down")
    successor.redis().replicaof("NO", "ONE")
    for _ in range(4):
        successor.redis().set("large", "x" * 1000000)
    resync(replica, successor)
    assert successor.info("stats")["sync_full"] == "1" and not copies(replica.dir)


def test_nothing_is_kept_without_persistence(start):
    master, node = start(FAST), start()
    write(node, "own", 100)
    resync(node, master)
    assert not copies(node.dir)


def test_only_the_largest_and_the_latest_loss_are_kept(start):
    master = start(FAST)
    write(master, "key", 1)
    node = start([*of_master(master.port), *SNAPSHOTS])
    caught_up(master, node)
    for count in (10, 500, 20, 30):
        lose_writes(node, master, count)
    assert [keys_in(start, copy) for copy in copies(node.dir)] == [501, 31]


def test_old_copies_are_deleted_and_other_files_are_not(start):
    server = start()
    server.stop()
    now_ms, day_ms = int(time.time() * 1000), 86400000
    stem = f"stray-keys-discarded-{server.port}"
    stay = [f"{stem}-{now_ms - 6 * day_ms}-1.rdb", f"{stem}-mine.rdb", f"stray-keys-{server.port}-0123456789abcdef.rdb"]
    go = [f"{stem}-{now_ms - 8 * day_ms}-999.rdb", f"{stem}-{now_ms}-5.1.base.rdb"]
    for name in stay + go:
        pathlib.Path(server.dir, name).touch()
    server.start()
    wait_until(lambda: {path.name for path in pathlib.Path(server.dir).glob("stray-*")} == set(stay))


@pytest.mark.slow
@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_the_sync_proceeds_if_the_snapshot_never_ends(start, load):
    master, node = start(FAST), start([*SNAPSHOTS, "--repl-diskless-load", load, "--snapshot-method", "fork"])
    write(node, "own", 100)
    node.config_set("rdb-key-save-delay", 600000000)
    node.redis().replicaof("127.0.0.1", master.port)
    caught_up(master, node, timeout=60)
    node.config_set("rdb-key-save-delay", 0)
    assert "could not be saved" in node.log() and not copies(node.dir)


def test_a_copy_yields_to_the_need_for_disk_space(start, tmp_path):
    master = start(FAST)
    with small_disk(tmp_path, "96m") as disk:
        node = start([*SNAPSHOTS, "--dir", disk.directory("node")], launcher=disk.launcher)
        write(node, "own", 100)
        resync(node, master)
        assert len(copies(disk.view / "node")) == 1
        disk.fill()
        with open(disk.view / "filler", "r+b") as filler:
            filler.truncate(90 << 20)
        wait_until(lambda: not copies(disk.view / "node"))
        lose_writes(node, master, 10)
        assert not copies(disk.view / "node") and "too full" in node.log()
        node.stop()
        node.may_die = True


@pytest.mark.slow
def test_a_former_master_of_a_cluster_keeps_the_writes_that_a_failover_gave_up(start):
    with three_hosts(*AOF) as (master, replicas, _):
        for replica in replicas:
            wait_until(lambda r=replica: has_first_base(r))
        with stopped(replicas[0]), stopped(replicas[1]):
            master.redis().client_kill_filter(_type="slave")
            assert master.cmd("SET", "lost", 1) == b"OK"
            kill(master)
        successor = writable(replicas)
        master.start()
        caught_up(successor, master, timeout=60)
        assert [keys_in(start, copy) for copy in copies(master.dir)] == [successor.redis().dbsize() + 1]
        assert not any(copies(replica.dir) for replica in replicas)
        wait_until(lambda: "CLUSTER OK" in subprocess.run([TOOL, "status", successor.address], capture_output=True, text=True,
                                                          check=False).stdout, 30, 0.2)
