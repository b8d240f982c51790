"""After a power failure, a file that was being appended to can end in zeros. The server and the tools read it."""

import os
import pathlib
import subprocess

import pytest

from harness import BINARY, encode, run_once, wait_until
from slots_tool import slots
from strong_harness import kill, start_shard, wait_serving, wait_state

pytestmark = pytest.mark.ouro_only

CHECK = os.path.join(os.path.dirname(BINARY), "ouro-check-aof")
VALUE = b"v" + bytes(70000)
WHOLE = b"#TS:1000\r\n" + encode(["SET", "a", VALUE])
NEXT = encode(["SET", "b", "x" * 50])
TAILS = {
    "after a record": bytes(1),
    "megabytes": bytes(5 << 20),
    "in a count": NEXT[:2] + bytes(4096),
    "in a length": NEXT[:6] + bytes(4096),
    "in a value": NEXT[:-30] + bytes(10),
    "as long as the record": NEXT[:-30] + bytes(30),
    "beyond the record": NEXT[:-30] + bytes(4096),
    "in the last newline": NEXT[:-1] + bytes(1),
    "in an annotation": b"#TS:10" + bytes(100),
    "in a transaction": encode(["MULTI"]) + NEXT + bytes(100),
    "in EXEC": encode(["MULTI"]) + NEXT + encode(["EXEC"])[:-3] + bytes(100),
}


def write_files(directory, *contents):
    folder = directory / "appendonlydir"
    folder.mkdir(exist_ok=True)
    paths = [folder / f"appendonly.aof.{i + 1}.incr.aof" for i in range(len(contents))]
    for path, content in zip(paths, contents):
        path.write_bytes(content)
    manifest = folder / "appendonly.aof.manifest"
    manifest.write_text("".join(f"file {path.name} seq {i + 1} type i\n" for i, path in enumerate(paths)))
    return manifest, paths


def data(server):
    r = server.redis()
    return {key: r.get(key) for key in r.keys()}


def check(*args):
    return subprocess.run([CHECK, "--yes", *args], capture_output=True, text=True, timeout=60, check=False)


def refuses(directory, *args):
    return run_once("--port", "0", "--unixsocket", str(directory / "s"), "--dir", str(directory), "--appendonly", "yes",
                    *args)[0] == 1


@pytest.mark.parametrize("contents", [*([WHOLE + tail] for tail in TAILS.values()), [WHOLE, bytes(4096)],
                                      [WHOLE + NEXT[:9] + bytes(99), b"", bytes(10)]],
                         ids=[*TAILS, "only zeros", "before empty files"])
def test_the_tail_is_cut(start, tmp_path, contents):
    expected = [WHOLE] + [b""] * (len(contents) - 1)
    manifest, paths = write_files(tmp_path, *contents)
    assert refuses(tmp_path, "--aof-load-truncated", "no")
    result = check(manifest)
    assert result.returncode == 1 and "ends in zeros" in result.stdout
    assert [path.read_bytes() for path in paths] == contents
    assert check("--fix", manifest).returncode == 0
    assert [path.read_bytes() for path in paths] == expected

    write_files(tmp_path, *contents)
    server = start(["--dir", tmp_path, "--appendonly", "yes", "--appendfsync", "always"])
    assert data(server) == {b"a": VALUE}
    assert [path.read_bytes() for path in paths] == expected
    server.redis().set("c", 1)
    kill(server)
    server.start()
    assert data(server) == {b"a": VALUE, b"c": b"1"}


@pytest.mark.parametrize("contents", [[WHOLE + bytes(3 << 20) + NEXT], [WHOLE + NEXT[:-30] + bytes(30) + NEXT + bytes(9)],
                                      [WHOLE + b"junk" + bytes(100)], [WHOLE + bytes(100), NEXT]],
                         ids=["between records", "in a record", "after junk", "before another file"])
def test_damage_in_the_middle_is_an_error(server, tmp_path, contents):
    manifest, paths = write_files(tmp_path, *contents)
    assert refuses(tmp_path) and check(manifest).returncode == 1
    assert "damaged" in slots("restore", manifest, f"127.0.0.1:{server.port}", code=1)
    assert [path.read_bytes() for path in paths] == contents


@pytest.mark.parametrize("tail", [b"", bytes(100), NEXT[:-5] + bytes(100)], ids=["whole", "zeros", "record"])
def test_an_rdb_preamble_keeps_its_own_zeros(start, tmp_path, tail):
    preamble = b"REDIS0010\xfe\x00\x00\x01a\x01v\xff" + bytes(8)
    (tmp_path / "appendonly.aof").write_bytes(preamble + tail)
    assert check(tmp_path / "appendonly.aof").returncode == bool(tail)
    target = start()
    slots("restore", tmp_path / "appendonly.aof", f"127.0.0.1:{target.port}")
    assert data(target) == data(start(["--dir", tmp_path, "--appendonly", "yes"])) == {b"a": b"v"}
    assert (tmp_path / "appendonlydir/appendonly.aof").read_bytes() == preamble


@pytest.mark.parametrize("last, options", [(b"", []), (NEXT[:-30], []), (encode(["FLUSHALL"]), ["--before-flush"]),
                                           (b"#TS:2000\r\n" + NEXT + NEXT[:9], ["--until", 1500])],
                         ids=["whole", "record", "flush", "until"])
def test_restore_reads_up_to_the_zeros(server, tmp_path, last, options):
    manifest, _ = write_files(tmp_path, WHOLE + last + bytes(4096), bytes(10))
    said = slots("restore", manifest, f"127.0.0.1:{server.port}", *options)
    assert ("ends in zeros" in said) == ("--until" not in options)
    assert data(server) == {b"a": VALUE}


def incremental_file(server):
    return next(pathlib.Path(server.dir).glob("appendonlydir/*.incr.aof"))


def test_a_strong_master_that_synced_every_write_keeps_serving(start):
    master, = start_shard(start, replicas=0, args=["--appendonly", "yes", "--appendfsync", "always"])
    master.redis().set("a", 1)
    kill(master)
    with incremental_file(master).open("ab") as f:
        f.write(NEXT[:20] + bytes(100))
    master.start()
    wait_serving(master)
    assert data(master) == {b"a": b"1"}


def test_a_strong_master_that_lost_unsynced_writes_does_not_claim_them(start):
    """The position file is not synced either, so it cannot tell."""
    master, = start_shard(start, replicas=0, args=["--appendonly", "yes"])
    master.redis().set("a", "confirmed")
    kill(master)
    path, position = incremental_file(master), pathlib.Path(master.dir, "appendonly.aof.position")
    path.write_bytes(path.read_bytes().replace(b"confirmed", b"\0").split(b"\0")[0] + bytes(100))
    position.write_bytes(bytes(200))
    for _ in range(2):
        master.start()
        wait_state(master, "void", "founding")
        kill(master)


def test_a_master_that_lost_writes_does_not_continue_its_stream(start):
    master = start(["--appendonly", "yes", "--repl-diskless-sync-delay", 0])
    replica = start(["--replicaof", "127.0.0.1", master.port])
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
    with master.raw() as c:
        assert [c.cmd("SET", "a", 1), c.cmd("SET", "b", 2), c.cmd("WAIT", 1, 0)] == [b"OK", b"OK", 1]
    master.stop()
    path = incremental_file(master)
    with path.open("r+b") as f:
        text = f.read()
        at = f.seek(text.rindex(b"\r\nSET\r\n") + 10)       # inside the last write, which marks follow
        f.write(bytes(len(text) - at))
    master.start()
    assert data(master) == {b"a": b"1"}
    wait_until(lambda: master.info("stats")["sync_full"] == "1" or "repl_guard" in replica.info("replication"))
    assert master.info("stats")["sync_partial_ok"] == "0"
