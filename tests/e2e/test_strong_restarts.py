"""Strong mode across restarts: which files let a node keep its membership, and what damaged files lead to."""

import contextlib
import glob
import os
import pathlib
import shutil
from typing import Any, Callable

import pytest

from harness import Closed, Server, encode, preload, wait_no_snapshot, wait_until
from replication_harness import Counter, of_master
from stalled_disk import stalled_disk
from strong_harness import STRONG, Start, force, kill, start_shard, state, stopped, wait_serving, wait_state
from test_disk_full import Disk
from test_strong_resuming import shard as resuming_shard

pytestmark = pytest.mark.ouro_only

SNAPSHOT = ["--save", "3600 1"]
ALWAYS = ["--appendonly", "yes", "--appendfsync", "always"]
EVERYSEC = ["--appendonly", "yes", "--appendfsync", "everysec"]


def cmd(server: Server, *args: Any) -> Any:
    with server.raw() as c:
        return c.cmd(*args)


def shut_down(server: Server) -> None:
    server.stop()
    assert server.wait_exit() == 0


def wait_aof(*servers: Server) -> None:
    """A full sync is followed by a rewrite, and the append-only file is incomplete until that has ended."""
    for server in servers:
        wait_until(lambda: {server.info("persistence")[field]
                            for field in ("aof_rewrite_in_progress", "aof_rewrite_scheduled")} == {"0"})


def assert_stopped(master: Server) -> None:
    wait_state(master, "void", "founding")
    reply = cmd(master, "GET", "k")
    assert reply.startswith("MASTERDOWN") and "REPLICATION FORCE" in reply


@pytest.mark.parametrize("args, end", [(SNAPSHOT, shut_down), (EVERYSEC, shut_down), (ALWAYS, shut_down),
                                       (EVERYSEC, kill), (ALWAYS, kill)],
                         ids=["snapshot", "everysec", "always", "everysec killed", "always killed"])
def test_the_whole_shard_restarts(start: Start, args: list[str], end: Callable[[Server], None]) -> None:
    master, replica = start_shard(start, args=args)
    wait_aof(replica)
    with Counter(master.port) as writers:
        wait_until(lambda: min(writers.acked) > 10)
        end(master)
        end(replica)
    replica.start()
    master.start()
    wait_serving(master, replica)
    assert writers.lost(master) == writers.lost(replica) == 0


@pytest.mark.parametrize("args", [[], SNAPSHOT], ids=["none", "snapshot"])
def test_a_member_replaces_a_master_that_lost_its_data(start: Start, args: list[str]) -> None:
    master, replica = start_shard(start, args=args)
    wait_no_snapshot(master)
    assert cmd(master, "SAVE") == b"OK"
    assert cmd(master, "SET", "k", 1) == b"OK"
    kill(master)
    master.start()
    assert_stopped(master)
    wait_until(lambda: cmd(replica, "REPLICAOF", "NO", "ONE") == b"OK")
    wait_state(replica, "master")
    assert cmd(master, "REPLICAOF", "127.0.0.1", replica.port) == b"OK"
    wait_serving(replica, master)
    assert cmd(master, "GET", "k") == b"1"


def test_a_replica_shuts_down_without_stalling_the_master(start: Start) -> None:
    master, replica = start_shard(start, timeout_ms=600000, args=SNAPSHOT)
    shut_down(replica)
    assert cmd(master, "SET", "k", 1) == b"OK"
    replica.start()
    wait_serving(master, replica)
    assert cmd(replica, "GET", "k") == b"1"


def test_a_clean_shutdown_is_trusted_only_once(start: Start) -> None:
    master, = start_shard(start, replicas=0, args=SNAPSHOT)
    shut_down(master)
    master.start()
    assert cmd(master, "SET", "k", 1) == b"OK"
    kill(master)
    master.start()
    assert_stopped(master)


def test_shutdown_nosave_is_not_trusted(start: Start) -> None:
    master, = start_shard(start, replicas=0, args=SNAPSHOT)
    assert cmd(master, "SAVE") == b"OK"
    assert cmd(master, "SET", "k", 1) == b"OK"
    with master.raw() as c:
        c.send(b"SHUTDOWN NOSAVE\r\n")
        master.wait_exit()
    master.start()
    assert_stopped(master)


@pytest.mark.parametrize("change, trusted", [("BGREWRITEAOF", True), ("CONFIG SET appendfsync no", True),
                                             ("CONFIG SET appendonly no", False)])
def test_changes_to_the_append_only_file(start: Start, change: str, trusted: bool) -> None:
    master, = start_shard(start, replicas=0, args=ALWAYS)
    assert isinstance(cmd(master, *change.split()), bytes)
    wait_aof(master)
    assert cmd(master, "SET", "k", 1) == b"OK"
    kill(master)
    master.start()
    if trusted:
        wait_serving(master)
        assert cmd(master, "GET", "k") == b"1"
    else:
        assert_stopped(master)


@pytest.mark.parametrize("restored", [["strong.conf", "appendonlydir"], ["strong.conf"], ["appendonlydir"]], ids=str)
def test_files_from_a_backup_are_not_trusted(start: Start, tmp_path: Any, restored: list[str]) -> None:
    master, = start_shard(start, replicas=0, args=ALWAYS)
    assert cmd(master, "SET", "k", "old") == b"OK"
    shutil.copytree(master.dir, tmp_path / "backup")
    assert cmd(master, "SET", "k", "new") == b"OK"
    kill(master)
    for name in restored:
        os.rename(os.path.join(master.dir, name), os.path.join(master.dir, name + ".replaced"))
        shutil.move(tmp_path / "backup" / name, master.dir)
    master.start()
    assert_stopped(master)


@pytest.mark.parametrize("end", [shut_down, kill])
def test_a_backup_that_overwrites_the_append_only_file_is_not_trusted(start: Start, tmp_path: Any,
                                                                      end: Callable[[Server], None]) -> None:
    master, = start_shard(start, replicas=0, args=ALWAYS)
    directory = os.path.join(master.dir, "appendonlydir")
    assert cmd(master, "SET", "k", "old") == b"OK"
    shutil.copytree(directory, tmp_path / "backup")
    assert cmd(master, "SET", "k", "new") == b"OK"
    size = os.path.getsize(max(glob.glob(os.path.join(directory, "*.incr.aof"))))
    position = pathlib.Path(master.dir, "appendonly.aof.position")
    wait_until(lambda: b"\n%d\n" % size in position.read_bytes(), what="the size is recorded")
    end(master)
    shutil.copytree(tmp_path / "backup", directory, dirs_exist_ok=True)     # Like cp, this keeps the inodes.
    master.start()
    assert_stopped(master)


def truncate(path: str) -> None:
    os.truncate(path, os.path.getsize(path) - 20)


def overwrite(data: bytes) -> Callable[[str], None]:
    def damage(path: str) -> None:
        with open(path, "r+b") as f:
            f.seek(-30, os.SEEK_END)
            f.write(data)
    return damage


def delete_the_data(path: str) -> None:
    for name in glob.glob(os.path.join(os.path.dirname(path), "appendonlydir", "*")):
        os.unlink(name)


@pytest.mark.parametrize("damage", [truncate, overwrite(b"\0\xff" * 8), overwrite(b"x" * 20000),
                                    lambda path: os.truncate(path, 0), delete_the_data],
                         ids=["truncated", "binary", "huge", "empty", "no data"])
def test_a_master_with_damaged_files_waits_for_the_operator(start: Start, damage: Callable[[str], None]) -> None:
    master, = start_shard(start, replicas=0, args=ALWAYS)
    assert cmd(master, "SET", "k", 1) == b"OK"
    shut_down(master)
    damage(os.path.join(master.dir, "strong.conf"))
    master.start()
    assert_stopped(master)
    assert state(master) == "void"
    force(master)
    assert cmd(master, "SET", "k", 2) == b"OK"


@pytest.mark.parametrize("file", ["old", "damaged"])
def test_a_replica_with_a_bad_state_file_serves_nothing_until_it_has_joined_again(start: Start, file: str) -> None:
    master, replica = start_shard(start, args=ALWAYS)
    wait_aof(replica)
    path = pathlib.Path(replica.dir, "strong.conf")
    old = path.read_bytes()
    shut_down(replica)
    assert cmd(master, "SET", "k", 1) == b"OK"
    path.write_bytes(old if file == "old" else old[:-20])
    with stopped(master):
        replica.start()
        assert cmd(replica, "GET", "k").startswith("MASTERDOWN")
        assert "REPLICATION FORCE" in cmd(replica, "REPLICAOF", "NO", "ONE")
    wait_serving(master, replica)
    assert cmd(replica, "GET", "k") == b"1"


def test_an_empty_master_does_not_found_a_shard_over_its_members(start: Start) -> None:
    master, replica = start_shard(start)
    assert cmd(master, "SET", "k", 1) == b"OK"
    digest = cmd(replica, "DEBUG", "DIGEST")
    kill(master)
    os.unlink(os.path.join(master.dir, "strong.conf"))
    master.start()
    wait_state(master, "void")
    assert_stopped(master)
    assert cmd(replica, "DEBUG", "DIGEST") == digest


@pytest.fixture
def disk(tmp_path: Any) -> Disk:
    return Disk(preload("full_disk", tmp_path)["LD_PRELOAD"], str(tmp_path))


def test_a_replica_with_a_full_disk_joins_when_there_is_room(start: Start, disk: Disk) -> None:
    master, = start_shard(start, replicas=0)
    replica = start([*STRONG, "--repl-diskless-load", "swapdb"], env=disk.env)
    disk.full_after(0)
    assert cmd(replica, "REPLICAOF", "127.0.0.1", master.port) == b"OK"
    wait_until(lambda: "No space left" in replica.info("replication").get("strong_reason", ""))
    assert cmd(master, "SET", "k", 1) == b"OK"
    assert state(replica) != "member"
    disk.free()
    wait_serving(master, replica)


def test_a_master_with_a_full_disk_cannot_drop_a_member_and_says_so(start: Start, disk: Disk) -> None:
    args = [*STRONG, "--strong-timeout", 300]
    master = start(args, env=disk.env)
    force(master)
    replica = start([*args, *of_master(master.port)])
    wait_serving(master, replica)
    disk.full_after(0)
    kill(replica)
    with contextlib.suppress(Closed):
        assert cmd(master, "SET", "k", 1) != b"OK"
    wait_until(lambda: "No space left" in master.info("replication").get("strong_reason", ""))
    assert "No space left" in cmd(master, "SET", "k", 2)
    disk.free()
    wait_serving(master)
    assert cmd(master, "SET", "k", 3) == b"OK"


def test_strong_mode_cannot_be_turned_on_with_a_full_disk(start: Start, disk: Disk) -> None:
    server = start([], env=disk.env)
    disk.full_after(0)
    assert "No space left" in cmd(server, "CONFIG", "SET", "strong", "yes")
    assert state(server) == "off" and cmd(server, "SET", "k", 1) == b"OK"
    disk.free()


def test_a_write_that_missed_the_full_disk_is_not_lost_silently(start: Start, disk: Disk) -> None:
    master = start([*STRONG, *EVERYSEC], env=disk.env)
    force(master)
    replica = start([*STRONG, *of_master(master.port)])
    wait_serving(master, replica)
    disk.full_after(0)
    with master.raw() as c:
        c.send(b"SET k 1\r\n")
        wait_until(lambda: master.info("persistence")["aof_last_write_status"] == "err")
        try:
            acknowledged = c.read(0.5) == b"OK"
        except (Closed, TimeoutError):
            acknowledged = False
    kill(master)
    disk.free()
    master.start()
    assert not acknowledged or state(master) == "void"


@pytest.mark.parametrize("size", [10, 400_000])
@pytest.mark.parametrize("members", [1, 2])
def test_the_only_files_of_a_shard_have_every_acknowledged_write(start: Start, disk: Disk, members: int,
                                                                 size: int) -> None:
    """The last member can neither append the write to its file nor record in strong.conf that the file lacks it."""
    args = [*STRONG, "--strong-timeout", 60000, "--maxmemory", "16mb"]
    master = last = start([*args, *EVERYSEC], env=disk.env) if members == 1 else start(args)
    force(master)
    if members == 2:
        last = start([*args, *EVERYSEC, *of_master(master.port)], env=disk.env)
        wait_serving(master, last)
    wait_until(lambda: "\ndurable " in pathlib.Path(last.dir, "strong.conf").read_text(encoding="ascii"))
    with master.raw() as c:
        assert c.cmd("SET", "k", "old") == b"OK"
        disk.full_after(0)
        c.send(encode(["SET", "k", "v" * size]))
        wait_until(lambda: "No space left" in last.info("replication").get("strong_reason", ""))
        try:
            with contextlib.suppress(Closed):
                c.quiet()
        finally:
            kill(last)
    disk.free()
    if members == 2:
        kill(master)
        master.start()
    last.start()
    wait_until(lambda: cmd(last, "REPLICAOF", "NO", "ONE") == b"OK")
    wait_until(lambda: cmd(last, "GET", "k") == b"old")


@pytest.mark.parametrize("args, blocked", [(EVERYSEC, "write"), (ALWAYS, "fsync")], ids=["write", "fsync"])
@pytest.mark.parametrize("role", ["master", "replica"])
def test_a_blocked_disk_holds_the_reply_to_a_large_write(start: Start, tmp_path: pathlib.Path, role: str,
                                                         args: list[str], blocked: str) -> None:
    """The values exceed the AOF buffer. Only the files of the node with the blocked disk survive the crash."""
    board, env = stalled_disk(tmp_path)
    common = [*STRONG, "--strong-timeout", 60000, "--maxmemory", "16mb"]
    master = start([*common, *args], env=env) if role == "master" else start(common)
    force(master)
    common += of_master(master.port)
    replica = start([*common, *args], env=env) if role == "replica" else start(common)
    survivor = master if role == "master" else replica
    wait_serving(master, replica)
    wait_until(lambda: "\ndurable " in pathlib.Path(survivor.dir, "strong.conf").read_text(encoding="ascii"))
    values = [b"%d" % i * 400_000 for i in range(6)]
    with master.raw() as c:
        for key, value in enumerate(values):
            assert c.cmd("SET", key, value) == b"OK"
        if blocked == "write":
            board.bytes_left = 200_000
        else:
            board.holds_fsync = True
        c.send(encode(["SET", "unacknowledged", values[0]]))
        wait_until(lambda: board.write_waits or board.fsync_waits)
        c.quiet()
    kill(master)
    kill(replica)
    board.bytes_left, board.holds_fsync = -1, False
    master.start()
    replica.start()
    wait_until(lambda: cmd(survivor, "REPLICAOF", "NO", "ONE") == b"OK")
    wait_until(lambda: cmd(survivor, "MGET", *range(len(values))) == values, what="all values are served")


@pytest.mark.slow
def test_a_master_that_may_resume_syncs_its_file_before_it_drops_a_member() -> None:
    """After a reboot, it would not ask that member for the writes that its own disk has lost."""
    with resuming_shard(30, "--appendfsync", "no") as (master, replica, lost), master.raw(timeout=60) as c:
        wait_aof(master)
        assert c.cmd("SET", "key", "value") == b"OK"
        kill(lost)
        wait_serving(master, replica)
        assert c.cmd("WAITAOF", 1, 0, 1)[0] == 1
