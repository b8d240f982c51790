"""Restoring only some keys with --flush, the time in the confirmation, and values that differ only in their encodings."""

import os
import pty
import re
import shlex
import shutil
import subprocess

import pytest

from archive_harness import Archiver
from cluster import key_slot
from harness import wait_until
from slots_tool import TOOL, slots
from transfer_harness import LIBRARY, address, contents, make_fixture, write  # noqa: F401

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]
REDIS = shutil.which("redis-server")


def undo(said, archive=""):
    slots(*shlex.split(re.search("ouro-slots (restore .*)", said)[1].replace("ARCHIVE", str(archive))), "--no-undo")


@pytest.mark.slow
def test_exactly_the_matching_keys_return_to_a_time_and_can_be_undone(make, tmp_path):
    cluster, path = make(2), tmp_path / "archive"
    with Archiver(address(cluster), path) as archiver:
        write(cluster, [("SET", "cart:1", "good"), ("SET", "user:1", "old"), ("FUNCTION", "LOAD", LIBRARY)])
        good = archiver.mark()
        write(cluster, [("SET", "cart:1", "bad"), ("SET", "cart:3", "bad"), ("SET", "user:1", "new"), ("SET", "user:2", "new")])
        write(cluster, [("SET", "cart:4", "bad")], db=2)
        before = contents(cluster)
        said = slots("restore", path, address(cluster), "--until", good, "--match", "cart:*", "--flush", cwd=tmp_path)
        assert contents(cluster) == {**{k: v for k, v in before.items() if "cart" not in str(k)},
                                     (0, b"cart:1"): (b"string", b"good", -1)}
        undo(said, path)
        assert contents(cluster) == before


@pytest.mark.parametrize("options,expected", [
    (["--db", "1"], {(0, b"a"): b"new", (0, b"b"): b"new", (1, b"a"): b"old", (2, b"b"): b"new"}),
    (["--db", "1:2"], {(0, b"a"): b"new", (0, b"b"): b"new", (1, b"a"): b"new", (1, b"b"): b"new", (2, b"a"): b"old"}),
    (["--match", "b", "--db", "0,1"], {(0, b"a"): b"new", (1, b"a"): b"new", (2, b"b"): b"new"}),
    (["--slots", key_slot("a")], {(0, b"a"): b"old", (0, b"b"): b"new", (1, b"a"): b"old", (1, b"b"): b"new", (2, b"b"): b"new"})])
def test_a_flush_deletes_only_the_selection(make, tmp_path, options, expected):
    server = make()
    for db in 0, 1:
        write(server, [("SET", "a", "old")], db)
    slots("backup", address(server), tmp_path / "backup")
    for db in 0, 1, 2:
        write(server, [("SET", key, "new") for key in "ab"[db // 2:]], db)
    before = contents(server)
    said = slots("restore", tmp_path / "backup", address(server), "--flush", *options, cwd=tmp_path)
    assert {key: value[1] for key, value in contents(server).items() if key != "libraries"} == expected
    assert contents(server)["libraries"] == []
    undo(said)
    assert contents(server) == before


def test_deleted_keys_are_not_counted_as_written(make, tmp_path):
    server = make()
    write(server, [("SET", "cart:1", "good")])
    slots("backup", address(server), tmp_path / "backup")
    write(server, [("SET", "cart:%d" % i, "bad") for i in range(5)])
    assert "Keys: 1 written" in slots("restore", tmp_path / "backup", address(server), "--match", "cart:*", "--flush", "--no-undo")


def limit_memory(node, spare):
    assert node.cmd("CONFIG", "SET", "maxmemory", int(node.info("memory")["used_memory"]) + spare) == b"OK"


def test_a_selection_is_not_deleted_if_the_backlog_would_leave_no_room_for_it(make, tmp_path):
    source, target = make(), make(0, "--repl-backlog-size", "10mb")
    for servers, value in (source, "a"), (target, "b"):
        write(servers, [("SET", "cart:%d" % i, value * 10000) for i in range(500)])
    slots("backup", address(source), tmp_path / "backup")
    replica = make().nodes[0]
    assert replica.cmd("REPLICAOF", "127.0.0.1", target.nodes[0].port) == b"OK"
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 60)
    before, command = contents(target), ["restore", tmp_path / "backup", address(target), "--match", "cart:*", "--flush", "--allow-mismatch"]
    limit_memory(target.nodes[0], 2 << 20)
    said = slots(*command, cwd=tmp_path, code=1)
    assert contents(target) == before and "Nothing was changed" in said, said
    limit_memory(target.nodes[0], 14 << 20)
    slots(*command, cwd=tmp_path)
    assert contents(target) == contents(source)


@pytest.mark.parametrize("program", [None, pytest.param(REDIS, marks=pytest.mark.skipif(not REDIS, reason="no redis-server"))],
                         ids=["ouro", "redis"])
def test_a_full_server_has_room_once_the_selected_keys_are_freed(make, tmp_path, program):
    source, target = make(), make(program=program)
    write(source, [("SET", "cart:1", "a" * 100)])
    slots("backup", address(source), tmp_path / "backup")
    write(target, [("EVAL", "for i = 1, 300000 do redis.call('HSET', KEYS[1], i, ARGV[1]) end", 1, "cart:2", "b" * 70)])
    limit_memory(target.nodes[0], -(20 << 20))
    slots("restore", tmp_path / "backup", address(target), "--match", "cart:*", "--flush", "--allow-mismatch", "--no-undo")
    assert contents(target) == contents(source)


@pytest.mark.parametrize("until,expected", [("1001", b"bad"), ("1001.000", b"bad"), ("1001.25", b"good"),
                                            ("1970-01-01 00:16:41,250 UTC", b"good")])
def test_an_append_only_file_is_not_replayed_beyond_a_fraction_of_a_second(make, tmp_path, until, expected):
    server, record = make(), b"#TS:%d\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$%d\r\n%s\r\n"
    (tmp_path / "1.aof").write_bytes(b"".join(record % (1000 + i, len(v), v) for i, v in enumerate([b"good", b"bad", b"late"])))
    slots("restore", tmp_path / "1.aof", address(server), "--until", until)
    assert server.nodes[0].cmd("GET", "a") == expected


def test_the_time_is_shown_before_the_question(make, tmp_path):
    server = make()
    write(server, [("SET", "a", 1)])
    taken = re.search(r"as of (\S+Z)", slots("backup", address(server), tmp_path / "backup"))[1]
    ours, theirs = pty.openpty()
    with subprocess.Popen(["setsid", "--ctty", TOOL, "restore", tmp_path / "backup", address(server), "--flush"], stdin=theirs,
                          stdout=theirs, stderr=theirs, cwd=tmp_path):
        shown = bytearray()
        wait_until(lambda: shown.extend(os.read(ours, 4096)) or b"Type yes" in shown, 60)
        os.write(ours, b"no\n")
    os.close(ours)
    os.close(theirs)
    assert taken.encode() in shown


def test_hyperloglogs_are_compared_by_their_registers(make, tmp_path):
    source, target = make(0, "--hll-sparse-max-bytes", "0"), make()
    for servers in source, target:
        write(servers, [("PFADD", "visitors", *range(50))])
    slots("import", address(source), address(target), "--verify")
    slots("backup", address(source), tmp_path / "backup")
    assert "1 already present" in slots("restore", tmp_path / "backup", address(target))
    write(target, [("PFADD", "visitors", "another")])
    assert "has another value" in slots("import", address(source), address(target), "--verify", code=1)


def test_a_selection_is_not_flushed_while_a_slot_is_on_two_masters(make, tmp_path):
    cluster, slot = make(2), key_slot("b")
    owner, other = cluster.nodes[:2]
    write(cluster, [("SET", "cart:{b}1", "old")])
    slots("backup", address(cluster), tmp_path / "backup")
    assert other.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", owner.id()) == b"OK"
    assert owner.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", other.id()) == b"OK"
    with other.raw() as c:
        assert c.cmd("ASKING") == c.cmd("SET", "cart:{b}2", "bad") == b"OK"
    restore = ("restore", tmp_path / "backup", address(cluster), "--match", "cart:*", "--flush", "--no-undo")
    assert "ouro-slots fix" in slots(*restore, code=1)
    assert owner.cmd("GET", "cart:{b}1") == b"old"
    slots("fix", address(cluster))
    slots(*restore)
    assert contents(cluster) == {"libraries": [], (0, b"cart:{b}1"): (b"string", b"old", -1)}
