"""The history file survives a kill and never overwrites another file. tests/unit/server/observe/file_test.c tests its
format and damaged input."""

import os
import re
import resource
import shutil
import signal
import struct
import threading
import time

import pytest

from harness import Closed, Error, preload, wait_until

pytestmark = pytest.mark.ouro_only
MOVABLE = ["--enable-protected-configs", "yes"]     # dir may be set


def path_of(server):
    return os.path.join(server.dir, "history-%d.ouro" % server.port)


def newest(server):
    """(time, commands a second) of the newest row."""
    with server.raw() as c:
        c.cmd("HELLO", 3)
        got = c.cmd("HISTORY", "GET", "commands", "FROM", "-5s", "POINTS", 5)
    rows = [(got[b"from"] + 1 + i, v) for i, v in enumerate(got[b"commands"]) if v is not None]
    return rows[-1] if rows else None


def starts(server):
    with server.raw() as c:
        return [e[3].decode() for e in c.cmd("HISTORY", "EVENTS", "GROUP", "restart")]


def make_file(server):
    with server.raw() as c:
        assert c.cmd("DEBUG", "HISTORY-FILE") == b"OK"


def complaints(server):
    return re.findall(r"History is kept in memory only\. Cannot write (.*)", server.log())


def write_until_killed(server):
    try:
        with server.raw() as c:
            while True:
                c.cmd("INCR", "n")
    except (Closed, OSError):
        pass


def test_the_second_before_a_kill_is_there_after_it(start):
    server = start()
    make_file(server)
    writer = threading.Thread(target=write_until_killed, args=(server,))
    writer.start()
    at, _ = wait_until(lambda: (lambda r: r and r[1] and r[1] > 10 and r)(newest(server)))
    wait_until(lambda: newest(server)[0] > at)      # the thread that writes has had a second
    server.may_die = True
    server.send_signal(signal.SIGKILL)
    server.process.wait()
    writer.join()
    server.start()
    with server.raw() as c:
        c.cmd("HELLO", 3)
        assert c.cmd("HISTORY", "GET", "commands", "FROM", at - 1, "TO", at, "POINTS", 1)[b"commands"][0] > 10
    last, first = starts(server)[:2]
    assert re.fullmatch(r"Ouro [\d.]+; the previous process was killed or crashed \d+ s earlier, after \d+ s", last), last
    assert re.fullmatch(r"Ouro [\d.]+", first), first


def test_an_orderly_end_is_told_as_such(start):
    server = start()
    make_file(server)
    wait_until(lambda: os.path.exists(path_of(server)) and os.path.getsize(path_of(server)))
    server.stop()
    server.start()
    assert "; the previous process exited " in starts(server)[0]


def test_events_of_a_clock_that_was_ahead_are_shown(start):
    server = start()
    make_file(server)
    wait_until(lambda: os.path.exists(path_of(server)) and os.path.getsize(path_of(server)))
    server.stop()
    with open(path_of(server), "r+b") as f:
        f.seek(4096 + 3600 * 256 + 1440 * 512)      # its first event begins with its time
        f.write(struct.pack("<Q", int(time.time() + 86400) * 1000))
    server.start()
    assert len(starts(server)) == 2


def test_a_short_run_leaves_no_file(start):
    server = start()
    wait_until(lambda: newest(server))
    server.stop()
    assert not [name for name in os.listdir(server.dir) if "ouro" in name]
    server.start()


def test_a_full_disk_is_told_once(start):
    server = start()
    limit = resource.prlimit(server.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (100000, limit[1]))
    for _ in range(2):
        make_file(server)
        first = wait_until(lambda: newest(server))
        wait_until(lambda: newest(server)[0] > first[0] + 1)
    assert complaints(server) == ["history-%d.ouro: File too large" % server.port]
    resource.prlimit(server.pid, resource.RLIMIT_FSIZE, limit)
    make_file(server)
    server.wait_log(r"Resumed writing history to history-\d+\.ouro")


def test_a_folder_that_is_gone_is_told_once(start, tmp_path):
    server = start(MOVABLE)
    make_file(server)
    wait_until(lambda: os.path.exists(path_of(server)))
    folder = tmp_path / "gone"
    folder.mkdir()
    server.config_set("dir", str(folder))
    moved = folder / os.path.basename(path_of(server))
    wait_until(lambda: moved.exists() and moved.stat().st_size)
    shutil.rmtree(folder)
    wait_until(lambda: complaints(server))
    make_file(server)
    wait_until(lambda: len(complaints(server)) == 2)
    assert complaints(server)[0].endswith("the file was removed")
    assert complaints(server)[1].endswith("No such file or directory")


def test_a_folder_without_the_right_to_write(start, tmp_path):
    server = start(MOVABLE)
    tmp_path.chmod(0o500)
    server.config_set("dir", "/sys" if os.geteuid() == 0 else str(tmp_path))    # where root may not write either
    make_file(server)
    wait_until(lambda: complaints(server))
    assert complaints(server)[0].endswith(("Permission denied", "Read-only file system"))
    assert wait_until(lambda: newest(server))


def test_a_clock_that_is_set_back_stops_nothing(start, tmp_path):
    step = tmp_path / "step"
    step.write_bytes(bytes(8))
    server = start(env={**preload("clock_step", tmp_path), "CLOCK_STEP": str(step)})
    make_file(server)
    before = wait_until(lambda: newest(server))[0]
    with open(step, "r+b") as f:
        f.write(struct.pack("q", -3600 * 10**9))
    at = wait_until(lambda: (r := newest(server)) and r[0] < before and r)[0]
    assert wait_until(lambda: newest(server)[0] > at and newest(server)[0] < before - 3500)
    server.stop()
    server.start()
    assert len(starts(server)) == 2
    with server.raw() as c:         # the hour that came twice is there, with the seconds of both
        c.cmd("HELLO", 3)
        assert any(v is not None for v in c.cmd("HISTORY", "GET", "commands", "FROM", at - 5, "TO", at)[b"commands"])


def test_two_servers_of_one_folder_and_port(start):
    one = start()
    make_file(one)
    wait_until(lambda: os.path.exists(path_of(one)) and os.path.getsize(path_of(one)))
    two = start(["--dir", one.dir, "--history-file", os.path.basename(path_of(one))])
    two.wait_log("Cannot write history-.*another server is writing to the file. Set a different history-file for this server")
    assert starts(two) == starts(one)[:1]
    two.config_set("history-file", "history-two.ouro")
    make_file(two)
    wait_until(lambda: os.path.exists(os.path.join(one.dir, "history-two.ouro")))


@pytest.mark.parametrize("content, aside", [
    (b"a letter\n", False),
    (b"ouro history\n\0\0\0" + b"\x02\0\0\0" + b"\0" * 5000, True),
    (b"ouro history\n\0\0\0" + b"\x01\0\0\0" + b"\xff" * 5000, True),
    (b"\0" * 5000, True),
], ids=["of somebody else", "of a later version", "damaged", "not written before the power failed"])
def test_no_file_is_overwritten_that_can_not_be_read(start, content, aside):
    server = start()
    server.stop()
    with open(path_of(server), "wb") as f:
        f.write(content)
    server.start()
    make_file(server)
    if aside:
        server.wait_log(r"was renamed to history-\d+\.ouro\.1")
        wait_until(lambda: os.path.exists(path_of(server)) and os.path.getsize(path_of(server)) > len(content))
    else:
        server.wait_log("the file exists and is not a history file")
    with open(path_of(server) + (".1" if aside else ""), "rb") as f:
        assert f.read() == content


@pytest.mark.parametrize("name", ["dump.rdb", "../history.ouro", ".ouro", "x" * 250 + ".ouro"])
def test_names_that_are_refused(shared, name):
    with shared.raw() as c:
        reply = c.cmd("CONFIG", "SET", "history-file", name)
        assert isinstance(reply, Error) and "history-file must be empty or a file name without a directory that ends in .ouro" in reply
        assert c.cmd("CONFIG", "SET", "history-file", "") == b"OK"
        assert c.cmd("CONFIG", "SET", "history-file", "history-{port}.ouro") == b"OK"
