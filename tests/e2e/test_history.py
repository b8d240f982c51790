"""HISTORY: reply formats and errors. tests/unit/server/observe tests the calculations."""

import contextlib
import re
import signal
import socket
import time

import pytest

from harness import Error, encode, resp, run_once, wait_until

pytestmark = pytest.mark.ouro_only
TIMES = "Example times: 1766110200 (Unix time), -90s, -10m, -3h, -2d, 03:10, 03:10:40 or 2026-12-19T03:10"


def frame(c, *args):
    c.send(encode(args))
    return resp.parse(c.read_frame())[0]


def test_series_are_described(shared):
    with shared.raw() as c:
        flat = c.cmd("HISTORY", "SERIES")
        c.cmd("HELLO", 3)
        series = c.cmd("HISTORY", "SERIES")
    assert series[b"turn_max"] == [b"seconds", b"max", b"longest event loop iteration"]
    assert flat[::2] == list(series) and b"spare" not in series


def test_points_are_numbers_or_null(shared):
    with shared.raw() as c:
        flat = c.cmd("HISTORY", "GET", "comm*", "LOOP_BUSY", "FROM", 1000, "TO", 1030, "POINTS", 3, "MAX")
        assert flat == [b"from", 1000, b"step", 10, b"loop_busy", [None] * 3, b"commands", [None] * 3,
                        b"command_mean", [None] * 3, b"command_max", [None] * 3]
        c.cmd("HELLO", 3)
        kind, pairs = frame(c, "HISTORY", "GET", "keys", "FROM", 1000, "TO", 1001)
        assert kind == b"%" and pairs[2] == ((b"$", b"keys"), (b"*", [(b"_", b"")]))


def test_a_report_of_a_time_without_rows(shared):
    with shared.raw() as c:
        text = c.cmd("HISTORY", "REPORT", 86400, "TO", 86401).decode()
        c.cmd("HELLO", 3)
        assert frame(c, "HISTORY", "REPORT", 86400, 86401) == (b"=", b"txt:" + text.encode())
    who, _, rest = text.partition(", master, 1970-01-0")
    assert who == "127.0.0.1:%d" % shared.port and rest.endswith(":01\nThere are no samples for this period.\n")


def test_a_range_in_the_future_keeps_its_end(shared):
    soon = int(time.time()) + 1000
    with shared.raw() as c:
        wait_until(lambda: any(c.cmd("HISTORY", "GET", "turn_max", "FROM", "-2s")[5]))
        assert c.cmd("HISTORY", "GET", "keys", "FROM", soon, "TO", soon + 3)[5] == [None] * 3


@pytest.mark.parametrize("line, error", [
    ("GET", "ERR wrong number of arguments for 'history|get' command"),
    ("GET nosuch", "ERR no series matches 'nosuch'. See HISTORY SERIES"),
    ("GET keys nosuch*", "ERR no series matches 'nosuch*'. See HISTORY SERIES"),
    ("GET FROM -1h", "ERR syntax error"),
    ("GET keys FROM", "ERR syntax error"),
    ("GET keys COUNT 3", "ERR syntax error"),
    ("GET keys FROM yesterday", "ERR invalid time 'yesterday'. " + TIMES),
    ("GET keys FROM -1h TO 25:00", "ERR invalid time '25:00'. " + TIMES),
    ("GET keys FROM now", "ERR FROM must be before TO"),
    ("GET keys FROM -10m TO -20m", "ERR FROM must be before TO"),
    ("GET keys POINTS 3601", "ERR POINTS must be a number from 1 to 3600"),
    ("GET keys POINTS 0", "ERR POINTS must be a number from 1 to 3600"),
    ("GET * FROM -3h POINTS 3600", "ERR with 61 series, POINTS must be at most 590"),
    ("EVENTS COUNT 4097", "ERR COUNT must be a number from 1 to 4096"),
    ("EVENTS MAX", "ERR syntax error"),
    ("EVENTS most", "ERR invalid time 'most'. " + TIMES),
    ("EVENTS -2h -1h now", "ERR syntax error"),
    ("REPORT -1h -2h", "ERR FROM must be before TO"),
    ("REPORT -1h POINTS 3", "ERR syntax error"),
    ("EVENTS GROUP fire", "ERR unknown group 'fire'. Valid groups are restart, clock, config, replication, memory, "
                          "persistence, load, clients, data, cluster, sentinel, doctor"),
])
def test_wrong_arguments_are_told(shared, line, error):
    with shared.raw() as c:
        assert c.cmd("HISTORY", *line.split()) == Error(error)


def test_the_report_of_an_incident(start):
    """A command that holds everybody up, a kill, a restart: asked from the server, and from its file."""
    server = start(["--appendonly", "no"])
    with server.raw() as c:
        c.cmd("CLIENT", "SETNAME", "nightly")
        assert c.cmd("DEBUG", "HISTORY-FILE") == b"OK"
        wait_until(lambda: any(c.cmd("HISTORY", "GET", "turn_max", "FROM", "-2s")[5]))
        begin = int(time.time())
        wait_until(lambda: time.time() > begin + 2)
        c.cmd("DEBUG", "SLEEP", 1.2)
        wait_until(lambda: any(float(v or 0) > 1 for v in c.cmd("HISTORY", "GET", "turn_max", "FROM", "-9s")[5]))
        last = time.time()
        wait_until(lambda: time.time() > last + 2)      # the file has it
    server.may_die = True
    server.send_signal(signal.SIGKILL)
    server.process.wait()
    end = int(time.time())
    wait_until(lambda: time.time() > end + 2.2)
    code, out, err = run_once("--history", server.dir, begin)
    assert code == 0 and re.search(r"(?m)^turn_max .* -> 1\.\d+ s ", out.decode()), (out, err)
    server.start()
    with server.raw() as c:
        wait_until(lambda: b"start " in c.cmd("HISTORY", "REPORT", begin, end + 60) and
                   b", down for " in c.cmd("HISTORY", "REPORT", begin, end + 60))
        text = c.cmd("HISTORY", "REPORT", begin).decode()
    assert re.search(r"(?m)^turn_max +\S+ +\S+ .* -> 1\.\d+ s ", text), text      # a gap in the line
    assert re.search(r"(?m)^(\d+-\d+ )?[\d:]+  slow +debug from nightly took [1-9] s$", text), text
    assert re.search(r"(?m)^(\d+-\d+ )?[\d:]+  start .* the previous process was killed or crashed", text), text
    assert max(map(len, text.splitlines())) <= 100


def test_a_folder_without_a_history(tmp_path):
    code, out, err = run_once("--history", tmp_path)
    assert code == 1 and b"a server creates it after running for one minute" in out + err


def test_clients_that_wait_for_reports_each_get_their_own(start):
    """One of them is killed while it waits, one closes its sending side, and writes are paused."""
    server = start()
    with contextlib.ExitStack() as stack:
        admin, killed, *readers = [stack.enter_context(server.raw()) for _ in range(6)]
        killed_id = killed.cmd("CLIENT", "ID")
        reports = [["HISTORY", "REPORT", 86400, 86400 + 3600 * (i + 1)] for i in range(len(readers))]
        admin.cmd("MULTI")
        for report in reports:
            admin.cmd(*report)
        expected = admin.cmd("EXEC")
        assert len(set(expected)) == len(readers)
        assert admin.cmd("CLIENT", "PAUSE", 600000, "WRITE") == b"OK"
        killed.send(encode(["HISTORY", "REPORT"]) * 100)
        for reader, report in zip(readers, reports):
            reader.send(encode(report) + encode(["PING"]))
        readers[0].socket.shutdown(socket.SHUT_WR)
        assert admin.cmd("CLIENT", "KILL", "ID", killed_id) == 1
        assert [reader.read() for reader in readers] == expected
        assert [reader.read() for reader in readers[1:]] == [b"PONG"] * (len(readers) - 1)
        assert server.info("clients")["blocked_clients"] == "0"
        assert admin.cmd("CLIENT", "UNPAUSE") == b"OK"
