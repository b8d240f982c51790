"""After `appendonly` has changed, a server starts from the newer of its two files, and destroys no write of the other."""

import os
import pathlib
import shutil

import pytest

import releases
from cluster import REDIS_SERVER
from harness import BACKEND, wait_until
from strong_harness import kill
from test_aof import rewritten
from test_full_disk_recovery import ask
from test_full_disk_votes import small_disk

pytestmark = pytest.mark.ouro_only
ON, OFF = (["--save", "3600 1", "--appendfsync", "always", "--appendonly", value] for value in ("yes", "no"))


def write(server, *keys):
    assert {ask(server, "SET", key, 1) for key in keys} == {b"OK"}


def keys_of(server):
    return "".join(sorted(key.decode() for key in ask(server, "KEYS", "*")))


def start_with(server, args):
    server.args = list(args)
    server.start()
    wait_until(lambda: server.info("persistence")["loading"] == "0")
    return keys_of(server)


def restart(server, args, crash=False):
    (kill if crash else type(server).stop)(server)
    return start_with(server, args)


def switch_on(server):
    server.config_set("appendonly", "yes")
    rewritten(server)


def unused(server):
    return sorted(pathlib.Path(server.dir).glob("*.unused-*"))


def manifest(server):
    return pathlib.Path(server.dir, "appendonlydir/appendonly.aof.manifest")


def test_a_log_that_was_switched_off_gives_way_to_the_snapshot(start):
    server = start(ON)
    write(server, "a")
    server.config_set("appendonly", "no")
    write(server, "b")
    assert restart(server, ON) == "ab"
    write(server, "c")
    assert restart(server, ON, crash=True) == "abc" and not unused(server)


def test_a_server_that_skips_its_log_starts_without_room_for_a_new_one(start, tmp_path):
    with small_disk(tmp_path, "1m") as disk:
        args = [*ON, "--dir", disk.directory("node")]
        server = start(args, launcher=disk.launcher)
        server.config_set("appendonly", "no")
        assert ask(server, "SET", "a", os.urandom(100000)) == b"OK"
        server.stop()
        disk.fill()
        assert start_with(server, args) == "a"
        assert str(ask(server, "SET", "unsaved", 1)).startswith("MISCONF")
        assert restart(server, args, crash=True) == "a"
        disk.free()
        wait_until(lambda: "Background AOF rewrite finished successfully" in server.log())
        write(server, "b")
        assert restart(server, args, crash=True) == "ab"
        server.stop()


@pytest.mark.parametrize("has_own_writes", [False, True])
def test_a_skipped_log_makes_room_for_the_new_one_unless_it_has_writes_of_its_own(start, tmp_path, has_own_writes):
    with small_disk(tmp_path, "1m") as disk:
        directory = ["--dir", disk.directory("node")]
        server = start([*ON, *directory], launcher=disk.launcher)
        for _ in range(3):
            assert ask(server, "SET", "a", os.urandom(100000)) == b"OK"
        if has_own_writes:
            assert restart(server, [*OFF, *directory], crash=True) == ""
        server.config_set("appendonly", "no")
        assert ask(server, "MSET", "a", 1, "b", os.urandom(100000)) == b"OK"
        server.stop()
        disk.fill()
        assert start_with(server, [*ON, *directory]) == "ab"
        if has_own_writes:
            assert "move appendonlydir to another disk" in server.log()
            log = disk.view / "node/appendonlydir"
            assert sum(file.stat().st_size for file in log.iterdir()) > 300000
            shutil.rmtree(log)
            wait_until(lambda: "Background AOF rewrite finished successfully" in server.log(), 60)
        write(server, "c")
        assert restart(server, [*ON, *directory], crash=True) == "abc"
        server.stop()


@pytest.mark.parametrize("snapshot", ["none", "older", "unfinished"])
def test_a_log_that_was_switched_off_stays_the_newest_until_a_snapshot_is_complete(start, snapshot):
    server = start(ON)
    write(server, "a")
    assert snapshot == "none" or ask(server, "SAVE") == b"OK"
    write(server, "b")
    server.config_set("appendonly", "no", "rdb-key-save-delay", 60000000)
    write(server, "c")
    assert snapshot != "unfinished" or ask(server, "BGSAVE") == b"Background saving started"
    assert restart(server, ON, crash=True) == "ab" and not unused(server)


@pytest.mark.parametrize("how", ["restart", "config set"])
def test_a_log_that_was_not_loaded_is_set_aside(start, how):
    server = start(ON)
    write(server, "a")
    assert ask(server, "SAVE") == b"OK"
    write(server, "b")
    assert restart(server, OFF, crash=True) == "a"
    write(server, "c")
    if how == "config set":
        switch_on(server)
    assert restart(server, ON) == "ac"
    server.stop()
    [kept] = unused(server)
    shutil.rmtree(manifest(server).parent)
    kept.rename(manifest(server).parent)
    assert start_with(server, ON) == "ab"


@pytest.mark.parametrize("saves", [0, 1, 2])
def test_a_log_that_config_set_started_survives_crashes(start, saves):
    server = start(OFF)
    write(server, "a")
    assert saves < 1 or ask(server, "SAVE") == b"OK"
    switch_on(server)
    write(server, "b")
    assert saves < 2 or ask(server, "SAVE") == b"OK"
    assert ask(server, "BGREWRITEAOF")
    rewritten(server)
    write(server, "c")
    assert restart(server, [*OFF, "--rdb-key-save-delay", "60000000"], crash=True) == "abc"
    assert restart(server, OFF, crash=True) == "abc" and server.config("appendonly") == "no"
    write(server, "d")
    assert restart(server, OFF) == "abcd"
    assert restart(server, ON) == "abcd"


@pytest.mark.parametrize("checksum", ["yes", "no"])
def test_a_restored_snapshot_wins_over_a_log_that_config_set_started(start, checksum):
    server = start([*OFF, "--rdbchecksum", checksum])
    switch_on(server)
    write(server, "a")
    snapshot = pathlib.Path(server.dir, "dump.rdb")
    assert ask(server, "SAVE") == b"OK"
    backup = snapshot.read_bytes()
    write(server, "b")
    server.stop()
    snapshot.write_bytes(backup)
    assert start_with(server, OFF) == "a"
    assert restart(server, OFF) == "a"


def test_a_log_that_was_truncated_by_its_last_load_gives_way_to_the_snapshot(start):
    server = start(OFF)
    switch_on(server)
    write(server, "a")
    kill(server)
    [log] = manifest(server).parent.glob("*.incr.aof")
    log.write_bytes(log.read_bytes() + b"*3\r\n$3\r\nSE")
    assert start_with(server, OFF) == "a"
    write(server, "b")
    assert restart(server, ON) == "ab" and not unused(server)


@pytest.mark.parametrize("configured", [True, False])
def test_a_server_with_another_snapshot_in_the_same_directory_neither_loads_nor_supersedes_the_log(start, configured):
    args = ON if configured else OFF
    server = start(args)
    switch_on(server)
    write(server, "a")
    assert not configured or ask(server, "SAVE") == b"OK"
    write(server, "b")
    neighbor = start([*OFF, "--dir", server.dir, "--dbfilename", "other.rdb"])
    assert keys_of(neighbor) == ""
    write(neighbor, "x")
    assert ask(neighbor, "SAVE") == b"OK"
    assert restart(server, args, crash=True) == "ab" and not unused(server)
    kill(neighbor)


def test_a_server_without_persistence_starts_empty_after_the_log_was_switched_off(start):
    server = start()
    switch_on(server)
    write(server, "a")
    server.config_set("appendonly", "no")
    assert restart(server, []) == ""


@pytest.mark.parametrize("switched_off", [False, True])
def test_cutting_a_flushall_off_the_log_undoes_it(start, switched_off):
    server = start(ON)
    write(server, "a")
    [log] = manifest(server).parent.glob("*.incr.aof")
    before = log.read_bytes()
    assert ask(server, "FLUSHALL") == b"OK"
    if switched_off:
        server.config_set("appendonly", "no")
        write(server, "b")
    server.stop()
    log.write_bytes(before)
    assert start_with(server, ON) == "a" and len(unused(server)) == switched_off


def test_a_restored_log_is_loaded(start):
    server = start(ON)
    write(server, "a")
    backup = shutil.copytree(manifest(server).parent, pathlib.Path(server.dir, "backup"))
    write(server, "b")
    server.config_set("appendonly", "no")
    write(server, "c")
    server.stop()
    shutil.copytree(backup, manifest(server).parent, dirs_exist_ok=True)
    assert start_with(server, ON) == "a"


def test_ordinary_use_leaves_no_record_and_sets_nothing_aside(start):
    server = start(conf='save 3600 1\nappendfsync always\n')
    write(server, "a")
    switch_on(server)
    assert ask(server, "CONFIG", "REWRITE") == b"OK"
    for key, command, crash in [("b", "SAVE", True), ("c", "BGREWRITEAOF", False), ("d", "SAVE", False), ("e", "PING", True)]:
        write(server, key)
        assert ask(server, command)
        rewritten(server)
        assert restart(server, ON[:2], crash) == "abcde"[:"abcde".index(key) + 1]
        assert "#" not in manifest(server).read_text()
    server.config_set("appendonly", "no")
    switch_on(server)
    assert "#" not in manifest(server).read_text() and not unused(server) and "Loading the append" not in server.log()


@pytest.mark.parametrize("other", ["release", "redis"])
def test_another_server_continues_a_log_with_a_record(start, other):
    program = releases.program(releases.LATEST) if other == "release" else REDIS_SERVER
    if not program:
        pytest.skip("needs that server")
    server = start([*ON, "--rdb-save-version", "10"])
    write(server, "a")
    server.config_set("appendonly", "no")
    write(server, "b")
    server.stop()
    assert "# ouro-choice" in manifest(server).read_text()
    server.launcher = ["bash", "-c", f'exec {program} "${{@:2:$# - {3 if BACKEND else 1}}}"', "bash"]     # Redis has no --io-backend.
    assert start_with(server, ON) == "a"
    write(server, "c")
    kill(server)
    server.launcher = []
    assert start_with(server, ON) == "ac" and len(unused(server)) == 1
