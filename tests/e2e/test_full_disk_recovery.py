"""A full disk makes nothing grow without a bound, and room for one copy of the data is enough to recover."""

import os
import signal

import pytest

from harness import Error, wait_until
from replication_harness import FAST, caught_up, linked, of_master, write_much
from strong_harness import kill
from test_disk_full import Disk, library  # noqa: F401 (a fixture)
from test_full_disk_votes import small_disk
from test_seats import in_both_modes, writable
from test_unfit_masters import three_hosts

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
MB = 1 << 20
AOF = ["--appendonly", "yes", "--rdbcompression", "no"]


@pytest.fixture
def disk(tmp_path):
    with small_disk(tmp_path, "8m") as small:
        yield small


def ask(server, *request):
    with server.raw() as c:
        return c.cmd(*request)


def persistence(server):
    return server.info("persistence")


def wait_until_persisting(server):
    def persists():
        info = persistence(server)
        return (info["aof_last_write_status"], info["aof_rewrite_in_progress"], info.get("aof_buffer_length")) == ("ok", "0", "0")
    wait_until(persists, what="the append-only file is complete")


def start_on(start, disk, args):
    return start([*AOF, *args, "--dir", disk.directory("node")], launcher=disk.launcher)


def restart_alone(replica):
    """Loads the replica's files without its master."""
    replica.args += of_master(1)
    replica.start()


@pytest.fixture
def behind(start, disk):
    """A master with 1 MB of data, and a replica whose full disk has missed 20 MB of writes."""
    master = start(FAST)
    replica = start_on(start, disk, [*of_master(master.port), "--repl-backlog-size", "1mb"])
    linked(replica)
    wait_until_persisting(replica)
    assert ask(master, "RPUSH", "log", "before") == 1
    caught_up(master, replica)
    wait_until_persisting(replica)
    disk.fill()
    write_much(master, 10)
    assert ask(master, "RPUSH", "log", "during") == 2
    write_much(master, 10)
    caught_up(master, replica)
    assert persistence(replica)["aof_last_write_status"] == "err"
    replica.may_die = True
    return master, replica


def test_a_replica_keeps_no_backlog_for_its_disk_and_persists_again(behind, disk):
    master, replica = behind
    assert int(replica.info("memory")["mem_aof_buffer"]) < 4 * MB
    disk.free()
    wait_until_persisting(replica)
    assert ask(master, "RPUSH", "log", "after") == 3
    caught_up(master, replica)
    wait_until_persisting(replica)
    kill(replica)
    restart_alone(replica)
    assert ask(replica, "DEBUG", "DIGEST") == ask(master, "DEBUG", "DIGEST")
    assert replica.info("replication")["slave_repl_offset"] != "0"


def test_a_crash_during_the_repair_loads_the_state_before_the_gap(behind, disk):
    master, replica = behind
    replica.config_set("rdb-key-save-delay", 10000000)
    disk.free()
    assert ask(master, "RPUSH", "log", "between") == 3
    wait_until(lambda: persistence(replica)["aof_rewrite_in_progress"] == "1" and "aof_buffer_length" in persistence(replica))
    assert ask(master, "RPUSH", "log", "repairing") == 4
    caught_up(master, replica)
    kill(replica)
    restart_alone(replica)
    assert ask(replica, "LRANGE", "log", 0, -1) == [b"before"]
    assert ask(replica, "REPLICAOF", "127.0.0.1", master.port) == b"OK"
    caught_up(master, replica)
    assert ask(replica, "DEBUG", "DIGEST") == ask(master, "DEBUG", "DIGEST")


@pytest.mark.parametrize("has_room", [False, True])
def test_a_replica_stops_on_sigterm(behind, disk, has_room):
    master, replica = behind
    replica.config_set("save", "3600 1")
    if has_room:
        disk.free()
    replica.send_signal(signal.SIGTERM)
    assert replica.wait_exit(15) == 0
    if not has_room:
        disk.free()
    restart_alone(replica)
    assert ask(replica, "LRANGE", "log", 0, -1) == ([b"before", b"during"] if has_room else [b"before"])


@pytest.mark.parametrize("role", ["promoted", "orphaned"])
def test_a_node_with_the_only_copy_does_not_stop_until_it_can_save(behind, disk, role):
    master, replica = behind
    kill(master)
    wait_until(lambda: replica.info("replication")["master_link_status"] == "down")
    assert role == "orphaned" or ask(replica, "REPLICAOF", "NO", "ONE") == b"OK"
    replica.send_signal(signal.SIGTERM)
    replica.wait_log("errors trying to shut down")
    assert isinstance(ask(replica, "DEBUG", "LOADAOF"), Error)
    disk.free()
    replica.send_signal(signal.SIGTERM)
    assert replica.wait_exit(15) == 0
    restart_alone(replica)
    assert ask(replica, "LRANGE", "log", 0, -1) == [b"before", b"during"]


def test_a_short_failure_of_a_replica_needs_no_rewrite(start, disk):
    master = start(FAST)
    replica = start_on(start, disk, of_master(master.port))
    linked(replica)
    wait_until_persisting(replica)
    rewrites = persistence(replica)["aof_rewrites"]
    disk.fill()
    assert ask(master, "SET", "key", "v" * 50000) == b"OK"
    wait_until(lambda: persistence(replica)["aof_last_write_status"] == "err")
    disk.free()
    wait_until_persisting(replica)
    assert persistence(replica)["aof_rewrites"] == rewrites


def test_the_file_of_a_replica_that_syncs_on_a_full_disk_is_written_later(start, library, tmp_path):  # noqa: F811
    board, master = Disk(library, str(tmp_path)), start(FAST)
    replica = start([*AOF, "--repl-diskless-load", "swapdb"], env=board.env)
    assert ask(master, "SET", "key", 1) == b"OK"
    board.full_after(0)
    assert ask(replica, "REPLICAOF", "127.0.0.1", master.port) == b"OK"
    linked(replica)
    wait_until(lambda: int(persistence(replica)["aof_rewrites_consecutive_failures"]) >= 3)
    board.free()
    wait_until_persisting(replica)
    kill(replica)
    restart_alone(replica)
    assert ask(replica, "GET", "key") == b"1"


def test_a_snapshot_that_found_no_room_is_repeated_although_no_save_point_is_due(start, disk):
    server = start(["--save", "3600 1", "--dir", disk.directory("node")], launcher=disk.launcher)
    assert ask(server, "SET", "key", os.urandom(10000)) == b"OK"
    disk.fill()
    ask(server, "BGSAVE")
    wait_until(lambda: str(ask(server, "PING")).startswith("MISCONF"))
    disk.free()
    wait_until(lambda: ask(server, "SET", "key", 1) == b"OK")


@in_both_modes
def test_a_voter_that_has_handed_over_recovers(disk, strong):
    def prepare(node):
        if not (disk.view / "node").exists():
            node.args += ["--dir", disk.directory("node")]
            node.launcher = disk.launcher
    with three_hosts(*AOF, "--save", "3600 1", strong=strong, prepare=prepare) as (master, replicas, nodes):
        assert master is nodes[0]
        disk.fill()
        master.cmd("SET", "unsaved", "v" * 10000)
        successor = writable(replicas)
        wait_until(master.in_sync, 30)
        with successor.raw() as c:
            for i in range(200):
                assert c.cmd("SET", "k%d" % (i % 10), "v" * 100000) == b"OK"
        caught_up(successor, master)
        assert int(master.info("memory")["mem_aof_buffer"]) < 4 * MB
        disk.free()
        wait_until_persisting(master)
        master.send_signal(signal.SIGTERM)
        assert master.wait_exit() == 0
        master.start()
        caught_up(successor, master)
        assert master.cmd("DEBUG", "DIGEST") == successor.cmd("DEBUG", "DIGEST")
