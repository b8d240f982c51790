"""Restoring only some keys with --flush, the time in the confirmation, and values that differ only in their encodings."""

import os
import pty
import re
import shlex
import subprocess

import pytest

from archive_harness import Archiver
from cluster import key_slot
from harness import wait_until
from slots_tool import TOOL, slots
from transfer_harness import LIBRARY, address, contents, make_fixture, write  # noqa: F401

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]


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
