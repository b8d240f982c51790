"""ouro-check-rdb and ouro-check-aof: what they say of damaged files, and that servers start from what they repaired. Redis' own
tools judge the same files."""

import json
import os
import shutil
import subprocess

import pytest

import harness
from harness import wait_until

pytestmark = pytest.mark.ouro_only
BUILD = os.path.dirname(harness.BINARY)
RDB, AOF = (os.path.join(BUILD, name) for name in ("ouro-check-rdb", "ouro-check-aof"))


def run(*args, answer=""):
    p = subprocess.run(args, input=answer, capture_output=True, text=True, timeout=60, check=False)
    assert "Sanitizer" not in p.stderr and "runtime error" not in p.stderr, p.stderr
    return p


def judged_alike(tool, genuine, path):
    genuine = shutil.which(genuine)
    if genuine:
        assert run(tool, path).returncode == run(genuine, path).returncode


@pytest.fixture
def dump(start, tmp_path):
    s = start(["--rdb-save-version", "10"])      # Redis 7.0's tools read it
    r = s.redis()
    for i in range(300):
        r.set("string:%d" % i, "v%d" % i * 20)
    r.rpush("list", *range(100))
    r.function_load("#!lua name=lib\nredis.register_function('f', function() return 1 end)")
    r.save()
    path = tmp_path / "dump.rdb"
    path.write_bytes(open(os.path.join(s.dir, "dump.rdb"), "rb").read())
    return path


def test_a_whole_snapshot(dump):
    p = run(RDB, dump)
    assert p.returncode == 0 and "intact" in p.stdout and "301 keys" in p.stdout
    assert json.loads(run(RDB, "--json", dump).stdout)["keys"] == 301
    assert run(RDB, "--help").stdout.startswith("Usage") and run(RDB).returncode == 1
    assert run(RDB, dump.parent / "none").returncode == 1


@pytest.mark.parametrize("zeros", [14, 50000])
def test_zeros_at_the_end_become_no_value_and_no_key(start, tmp_path, zeros):
    dump = tmp_path / "dump.rdb"
    dump.write_bytes(b"REDIS0010\xfe\x00" + b"\x00\x01a\x05whole" + b"\x00\x01b\x09half" + bytes(zeros))
    assert json.loads(run(RDB, "--json", dump).stdout)["keys"] == 1
    assert run(RDB, "--fix", "--yes", dump).returncode == 0
    r = start(["--dir", str(tmp_path)]).redis()
    assert {k: r.get(k) for k in r.keys()} == {b"a": b"whole"}


@pytest.mark.parametrize("damage", ["cut", "zeros", "checksum"])
def test_a_damaged_snapshot_keeps_what_comes_before(start, dump, damage):
    text = bytearray(dump.read_bytes())
    if damage == "cut":
        text = text[:len(text) * 2 // 3]
    elif damage == "zeros":
        text[len(text) // 2:] = bytes(len(text) - len(text) // 2)
    else:
        text[-1] ^= 1
    dump.write_bytes(text)
    judged_alike(RDB, "redis-check-rdb", dump)
    said = json.loads(run(RDB, "--json", dump).stdout)
    assert not said["whole"] and said["damaged"] and said["keys"] >= (301 if damage == "checksum" else 50)
    assert run(RDB, "--fix", dump, answer="n\n").returncode == 1 and dump.read_bytes() == text
    assert run(RDB, "--fix", dump, answer="y\n").returncode == 0
    assert (dump.parent / "dump.rdb.damaged").read_bytes() == text
    judged_alike(RDB, "redis-check-rdb", dump)
    assert json.loads(run(RDB, "--json", dump).stdout)["keys"] == said["keys"]
    s = start(["--dir", str(dump.parent)])
    r = s.redis()
    assert r.dbsize() == said["keys"]
    assert all(r.get(k) == (b"v" + k.split(b":")[1]) * 20 for k in r.scan_iter("string:*"))
    assert r.fcall("f", 0) == 1


def test_a_file_of_a_newer_server_is_not_damaged(dump):
    text = b"REDIS0099" + dump.read_bytes()[9:]
    dump.write_bytes(text)
    p = run(RDB, "--fix", "--yes", dump)
    assert p.returncode == 1 and "not corruption" in p.stderr and dump.read_bytes() == text
    assert os.listdir(dump.parent) == ["dump.rdb"]


# ---- append-only files ----

@pytest.fixture
def folder(start, tmp_path):
    """An append-only file with an image and commands."""
    s = start(["--appendonly", "yes", "--aof-timestamp-enabled", "yes", "--rdb-save-version", "10"])
    r = s.redis()
    for i in range(50):
        r.set("old:%d" % i, i)
    r.bgrewriteaof()
    wait_until(lambda: s.info("persistence")["aof_rewrite_in_progress"] == "0" and
               any(f.endswith("2.base.rdb") for f in os.listdir(os.path.join(s.dir, "appendonlydir"))))
    for i in range(50):
        r.set("new:%d" % i, i)
    s.may_die = True
    s.stop()
    shutil.copytree(os.path.join(s.dir, "appendonlydir"), tmp_path / "appendonlydir")
    return tmp_path / "appendonlydir"


@pytest.mark.parametrize("tail, keys", [(b"", 100), (b"\0" * 4096, 100), (b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$100\r\nxx", 100),
                                        (b"*1\r\n$5\r\nMULTI\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n", 100)],
                         ids=["whole", "zeros", "half a command", "half a transaction"])
def test_the_end_of_an_append_only_file(start, folder, tail, keys):
    manifest = next(folder.glob("*.manifest"))
    last = max(folder.glob("*.incr.aof"))
    good = last.read_bytes()
    last.write_bytes(good + tail)
    judged_alike(AOF, "redis-check-aof", manifest)
    said = json.loads(run(AOF, "--json", manifest).stdout)
    assert [f["whole"] for f in said] == [True, not tail]
    p = run(AOF, "--fix", manifest, answer="y\n")
    assert p.returncode == 0, p
    assert last.read_bytes() == good
    if tail:
        assert (folder / ("%s.cut-%d" % (last.name, len(good)))).read_bytes() == tail
    judged_alike(AOF, "redis-check-aof", manifest)
    s = start(["--appendonly", "yes", "--dir", str(folder.parent), "--aof-load-truncated", "no"])
    assert s.redis().dbsize() == keys


def test_only_the_last_file_is_cut(folder):
    manifest = next(folder.glob("*.manifest"))
    base = next(folder.glob("*.base.rdb"))
    text = base.read_bytes()[:-20]
    base.write_bytes(text)
    p = run(AOF, "--fix", "--yes", manifest)
    assert p.returncode == 1 and "ouro-check-rdb --fix" in p.stderr and base.read_bytes() == text


def test_cut_at_a_time(start, folder):
    manifest = next(folder.glob("*.manifest"))
    last = max(folder.glob("*.incr.aof"))
    with open(last, "ab") as f:
        f.write(b"#TS:4000000000\r\n*3\r\n$3\r\nSET\r\n$5\r\nlater\r\n$1\r\n1\r\n")
    assert run(AOF, "--truncate-to-timestamp", "3999999999", "--yes", manifest).returncode == 0
    r = start(["--appendonly", "yes", "--dir", str(folder.parent)]).redis()
    assert r.dbsize() == 100 and not r.exists("later")


def test_a_time_that_cannot_be_reached_is_an_error(folder):
    manifest = next(folder.glob("*.manifest"))
    max(folder.glob("*.incr.aof")).write_bytes(b"*1\r\n$8\r\nFLUSHALL\r\n")
    for time, message in [("3999999999", "no timestamps"), ("1000000000", "rewritten after")]:
        p = run(AOF, "--truncate-to-timestamp", time, "--yes", manifest)
        assert p.returncode == 1 and message in p.stderr and "incr.aof: intact" not in p.stdout
