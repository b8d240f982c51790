"""The append-only file: nothing that was acknowledged is gone after a crash, and the files are Redis'."""

import contextlib
import hashlib
import os
import random
import shutil
import signal
import subprocess
import time

import pytest

from aof_harness import without_marks
from harness import Error, encode, pass_time, preload, wait_until
from replication_harness import FAST, REDIS, Redis, linked, of_master

ON = ["--appendonly", "yes", "--save", ""]
CHECKER = shutil.which("redis-check-aof")


def folder(s):
    return os.path.join(s.dir, "appendonlydir")


def files(s):
    """Those that Redis has, too."""
    return sorted(f for f in os.listdir(folder(s)) if not f.endswith(".position"))


def content(c):
    return c.cmd("DEBUG", "DIGEST")


def loaded(s):
    wait_until(lambda: s.info("persistence")["loading"] == "0")
    return s


def rewritten(s):
    def idle():
        info = s.info("persistence")
        return info["aof_rewrite_in_progress"] == info["aof_rewrite_scheduled"] == "0"
    wait_until(idle)


def child_of(s):
    return int(wait_until(lambda: subprocess.run(["pgrep", "-P", str(s.pid)], stdout=subprocess.PIPE).stdout.split())[0])


def begin(s, *args, wait=True):
    """The same folder and port, a new process."""
    s.args += args
    s.may_die = False
    s.start(wait)
    if wait:
        loaded(s)


def again(s):
    """After a crash."""
    s.send_signal(signal.SIGKILL)
    s.wait_exit()
    return begin(s)


def fill(c):
    c.cmd("SET", "s", "x" * 100000), c.cmd("SET", "t", "v", "EX", 1000), c.cmd("RPUSH", "l", *range(300))
    c.cmd("HSET", "h", "a", 1, "b", 2), c.cmd("SADD", "set", *range(600)), c.cmd("ZADD", "z", 1.5, "m")
    c.cmd("XADD", "x", "1-1", "f", "v"), c.cmd("XGROUP", "CREATE", "x", "g", "0"), c.cmd("SELECT", 7)
    c.cmd("SET", "in7", "1"), c.cmd("SELECT", 0), c.cmd("SPOP", "set", 10), c.cmd("INCRBYFLOAT", "f", "0.1")
    c.cmd("EVAL", "redis.call('set', 'a', 1) redis.call('incr', 'a')", 0)


@pytest.mark.parametrize("policy", ["always", "everysec", "no"])
def test_a_killed_server_has_lost_nothing(start, policy):
    s = start(ON + ["--appendfsync", policy])
    with s.raw() as c, s.raw() as many:
        fill(c)
        many.send(b"".join(encode(["INCR", "n"]) for _ in range(5000)))
        last = [many.read() for _ in range(5000)][-1]
        wait_until(lambda: s.info("persistence")["aof_buffer_length"] == "0")
        before = content(c)
    again(s)
    with s.raw() as c:
        assert content(c) == before and c.cmd("GET", "n") == b"%d" % last
        assert 900 < c.cmd("TTL", "t") <= 1000
        c.cmd("SET", "after", 1)
        # A write waits in memory while an fsync is under way, as in Redis.
        wait_until(lambda: s.info("persistence")["aof_buffer_length"] == "0")
    again(s)
    with s.raw() as c:
        assert c.cmd("GET", "after") == b"1"


def test_files_and_rewriting(start):
    s = start(ON)
    assert files(s) == ["appendonly.aof.1.base.rdb", "appendonly.aof.1.incr.aof", "appendonly.aof.manifest"]
    with s.raw() as c:
        fill(c)
        assert c.cmd("BGREWRITEAOF") == b"Background append only file rewriting started"
        rewritten(s)
        assert files(s) == ["appendonly.aof.2.base.rdb", "appendonly.aof.2.incr.aof", "appendonly.aof.manifest"]
        c.cmd("CONFIG", "SET", "aof-use-rdb-preamble", "no")
        c.cmd("BGREWRITEAOF")
        rewritten(s)
        c.cmd("SET", "later", 1)
        before = content(c)
        assert c.cmd("DEBUG", "LOADAOF") == b"OK" and content(c) == before
    assert "appendonly.aof.3.base.aof" in files(s)
    again(s)
    with s.raw() as c:
        assert content(c) == before


def test_it_is_rewritten_when_it_has_grown(start):
    s = start(ON + ["--auto-aof-rewrite-min-size", "100kb"])
    with s.raw() as c:
        for _ in range(20):
            c.cmd("SET", "k", "x" * 10000)
        wait_until(lambda: int(s.info("persistence")["aof_rewrites"]) >= 1)
        wait_until(lambda: int(s.info("persistence")["aof_current_size"]) < 100000)


def test_switched_on_and_off_under_writes(start):
    s = start(["--save", ""])
    with s.raw() as c, s.raw() as other:
        fill(c)
        for _ in range(3):
            other.send(b"".join(encode(["INCR", "n"]) for _ in range(3000)))
            assert c.cmd("CONFIG", "SET", "appendonly", "yes") == b"OK"
            rewritten(s)
            for _ in range(3000):
                other.read()
            assert c.cmd("CONFIG", "SET", "appendonly", "no") == b"OK"
        c.cmd("CONFIG", "SET", "appendonly", "yes")
        rewritten(s)
        c.cmd("SET", "last", 1)
        before = content(c)
    s.args += ON
    again(s)
    with s.raw() as c:
        assert content(c) == before and c.cmd("GET", "n") == b"9000"


def test_switched_on_where_another_was(start):
    s = start(ON)
    with s.raw() as c:
        c.cmd("SET", "a", 1)
    s.stop()
    s.args = []
    begin(s)
    with s.raw() as c:
        assert c.cmd("GET", "a") is None and c.cmd("CONFIG", "SET", "appendonly", "yes") == b"OK"
        rewritten(s)
    assert files(s) == ["appendonly.aof.2.base.rdb", "appendonly.aof.2.incr.aof", "appendonly.aof.manifest"]


def test_switched_on_after_an_image_was_loaded(start, is_ouro):
    """Not while it is loaded."""
    s = start()
    with s.raw() as c:
        c.cmd("MSET", *range(2000)), c.cmd("SAVE")
    s.stop()
    s.args = ["--key-load-delay", "1000"]
    begin(s, wait=False)
    s.wait_log("RDB memory usage")
    with s.raw() as c:
        if is_ouro:   # redis-server 7.0 accepts it
            assert c.cmd("CONFIG", "SET", "appendonly", "yes").startswith("LOADING")
    loaded(s).config_set("appendonly", "yes")
    rewritten(s)
    s.args = ON
    again(s)
    with s.raw() as c:
        assert c.cmd("DBSIZE") == 1000


def test_a_child_that_dies_changes_nothing(start):
    s = start(ON)
    with s.raw() as c:
        c.cmd("MSET", *["key:%d" % (i // 2) for i in range(200)]), c.cmd("CONFIG", "SET", "rdb-key-save-delay", 100000)
        c.cmd("BGREWRITEAOF")
        c.cmd("SET", "meanwhile", 1)
        os.kill(child_of(s), signal.SIGKILL)
        wait_until(lambda: s.info("persistence")["aof_last_bgrewrite_status"] == "err")
        c.cmd("CONFIG", "SET", "rdb-key-save-delay", 0), c.cmd("SET", "later", 1)
        before = content(c)
    again(s)
    with s.raw() as c:
        assert content(c) == before


def test_the_first_base_is_tried_again_but_not_for_ever(start):
    s = start(["--save", "", "--rdb-key-save-delay", "10000000"])
    with s.raw() as c:
        c.cmd("SET", "a", 1), c.cmd("CONFIG", "SET", "appendonly", "yes"), c.cmd("SET", "b", 1)
        assert files(s) == ["temp-appendonly.aof.incr"]
        assert c.cmd("SHUTDOWN").startswith("ERR Errors trying to SHUTDOWN") and "Writing initial AOF, can't exit" in s.log()
        for i in range(3):
            os.kill(child_of(s), signal.SIGKILL)
            wait_until(lambda: s.log().count("Background AOF rewrite terminated by signal 9") == i + 1)
        s.wait_log("has repeatedly failed and triggered the limit, will retry in 1 minutes")
        wait_until(lambda: files(s) == [], what="the file goes")
        assert s.info("persistence")["aof_rewrite_scheduled"] == "1"
        c.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
        assert c.cmd("BGREWRITEAOF") == b"Background append only file rewriting started"
        rewritten(s)
        c.cmd("SET", "c", 1)
    assert files(s) == ["appendonly.aof.1.base.rdb", "appendonly.aof.1.incr.aof", "appendonly.aof.manifest"]
    s.args = s.args[:2] + ON
    again(s)
    with s.raw() as c:
        assert c.cmd("MGET", "a", "b", "c") == [b"1"] * 3


@pytest.mark.ouro_only
def test_a_signal_waits_for_the_first_base(start):
    """Nobody would send it again: the server would be killed after a while."""
    s = start(["--save", "", "--rdb-key-save-delay", 3000000])
    with s.raw() as c:
        c.cmd("SET", "a", 1), c.cmd("CONFIG", "SET", "appendonly", "yes")
        s.send_signal(signal.SIGTERM)
        s.wait_log("shutting down when it is complete")
        assert c.cmd("SHUTDOWN", "ABORT") == b"OK"
        c.cmd("SET", "b", 1)
        s.send_signal(signal.SIGTERM)
    assert s.wait_exit() == 0
    assert "Background AOF rewrite finished successfully" in s.log()
    s.args = ON
    s.start()
    with s.raw() as c:
        assert c.cmd("MGET", "a", "b") == [b"1"] * 2


def test_loading_appends_nothing_and_messages_are_no_data(start):
    s = start(ON)
    with s.raw() as c:
        c.cmd("MULTI"), c.cmd("INCR", "n"), c.cmd("INCR", "n"), c.cmd("EXEC")
        size = os.path.getsize(incr_of(s))
        assert c.cmd("DEBUG", "LOADAOF") == c.cmd("DEBUG", "LOADAOF") == b"OK"
        c.cmd("PUBLISH", "channel", "message")
        assert os.path.getsize(incr_of(s)) == size and c.cmd("GET", "n") == b"2"


def test_one_rewrite_at_a_time_and_a_base_that_knows_its_date(start):
    s = start(ON + ["--aof-timestamp-enabled", "yes", "--aof-use-rdb-preamble", "no", "--rdb-key-save-delay", "100000"])
    with s.raw() as c:
        c.cmd("MSET", "a", 1, "b", 2)
        c.send(encode(["BGREWRITEAOF"]) * 2)
        assert c.read() == b"Background append only file rewriting started"
        assert c.read() == "ERR Background append only file rewriting already in progress"
        rewritten(s)
        with open(os.path.join(folder(s), "appendonly.aof.2.base.aof"), "rb") as f:
            assert f.read(5) == b"#TS:1"
        assert c.cmd("DEBUG", "LOADAOF") == b"OK" and c.cmd("DBSIZE") == 2


def test_strings_longer_than_the_limit_of_today(start):
    s = start(ON + ["--appendfsync", "always"])
    mb = 1 << 20
    with s.raw() as c:
        for command in (["SETRANGE", "a", mb, "x"], ["APPEND", "b", "x"], ["APPEND", "b", "x" * mb],
                        ["SETBIT", "c", 8 * mb, "1"], ["BITFIELD", "d", "SET", "u8", 8 * mb, "1"]):
            assert not isinstance(c.cmd(*command), Error)
        before = content(c)
    s.args += ["--proto-max-bulk-len", "1mb"]
    again(s)
    with s.raw() as c:
        assert content(c) == before
        assert isinstance(c.cmd("SETRANGE", "a", mb, "y"), Error)


def test_what_it_costs_is_told(start, tmp_path):
    s = start(ON + ["--appendfsync", "always", "--latency-monitor-threshold", "1"], env=preload("slow_sync", tmp_path))
    with s.raw() as c:
        wait_until(lambda: c.cmd("SET", "k", "x" * 20000000) and
                   {b"aof-write", b"aof-write-alone", b"aof-fsync-always"} <= {e[0] for e in c.cmd("LATENCY", "LATEST")})
    assert int(s.info("debug")["eventloop_duration_aof_sum"]) >= 1000


def test_history_stays_while_it_may_not_be_collected(start):
    s = start(ON + ["--aof-disable-auto-gc", "yes"])
    with s.raw() as c:
        c.cmd("SET", "a", 1), c.cmd("BGREWRITEAOF")
        rewritten(s)
        with open(os.path.join(folder(s), "appendonly.aof.manifest")) as f:
            assert f.read() == ("file appendonly.aof.2.base.rdb seq 2 type b\nfile appendonly.aof.1.incr.aof seq 1 type h\n"
                                "file appendonly.aof.1.base.rdb seq 1 type h\nfile appendonly.aof.2.incr.aof seq 2 type i\n")
        assert len(files(s)) == 5
        c.cmd("CONFIG", "SET", "aof-disable-auto-gc", "no")
        assert len(files(s)) == 3


@pytest.mark.ouro_only
@pytest.mark.parametrize(("wait", "reply"), [(["WAITAOF", 1, 0, 0], [1, 0]), (["WAIT", 1, 1], 0)])
def test_a_pipeline_continues_after_a_wait_without_another_event(start, wait, reply):
    """If only the periodic task woke the server, each wait would take a second."""
    s = start(["--appendonly", "yes", "--appendfsync", "always", "--hz", 1])
    with s.raw() as c:
        c.send((encode(["INCR", "n"]) + encode(wait)) * 100)
        deadline = time.monotonic() + 50
        for i in range(100):
            assert [c.read(), c.read()] == [i + 1, reply] and time.monotonic() < deadline, "the pipeline is stuck"


@pytest.mark.ouro_only
@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_waitaof_after_a_message_does_not_wait_for_the_periodic_task(start, policy):
    """A message advances the replication offset, but it is not written to the file."""
    master = start([*ON, *FAST, "--appendfsync", policy])
    replica = start([*ON, *of_master(master.port), "--appendfsync", policy])
    linked(replica)
    with master.raw() as c, replica.raw() as r:
        assert [c.cmd("SET", "k", 1), c.cmd("WAITAOF", 1, 1, 0)] == [b"OK", [1, 1]]
        assert c.cmd("DEBUG", "PAUSE-CRON", 1) == r.cmd("DEBUG", "PAUSE-CRON", 1) == b"OK"
        assert [c.cmd("PUBLISH", "channel", "m"), c.cmd("WAITAOF", 1, 1, 10000)] == [0, [1, 1]]


def test_waitaof_waits_for_our_own_disk(start):
    s = start(ON + ["--appendfsync", "no"])
    with s.raw() as c, s.raw() as other:
        assert c.cmd("WAITAOF", 1, 0, 0) == [1, 0]
        c.cmd("INCR", "n")
        assert c.cmd("WAITAOF", 1, 0, 50) == c.cmd("WAITAOF", 0, 0, 0) == [0, 0]
        c.send(encode(["WAITAOF", 1, 0, 0]))
        c.quiet()
        other.cmd("CONFIG", "SET", "appendfsync", "everysec")
        assert c.read() == [1, 0] and c.cmd("WAITAOF", 0, 0, 0) == [1, 0]
        c.cmd("INCR", "n")
        assert c.cmd("WAITAOF", 0, 1, 900) == [1, 0]
        other.cmd("CONFIG", "SET", "appendfsync", "no")
        c.cmd("INCR", "n")
        c.send(encode(["WAITAOF", 1, 0, 0]))
        c.quiet()
        other.cmd("CONFIG", "SET", "appendonly", "no")
        assert c.read().startswith("ERR WAITAOF cannot be used when numlocal is set")
        other.cmd("CONFIG", "SET", "appendfsync", "always"), other.cmd("CONFIG", "SET", "appendonly", "yes")
        rewritten(s)
        c.cmd("INCR", "n")
        assert c.cmd("WAITAOF", 0, 0, 0) == [1, 0]


def incr_of(s):
    return os.path.join(folder(s), "appendonly.aof.1.incr.aof")


@pytest.mark.parametrize("tail", [b"*3\r\n$3\r\nSET\r\n$1\r\nb", b"*1\r\n$5\r\nMULTI\r\n*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$1\r\n1\r\n"])
def test_what_a_crash_left_half_written(start, tail):
    s = start(ON)
    with s.raw() as c:
        c.cmd("SET", "a", 1)
    s.stop()
    whole = os.path.getsize(incr_of(s))
    with open(incr_of(s), "ab") as f:
        f.write(tail)
    begin(s, "--aof-load-truncated", "no", wait=False)
    assert s.wait_exit() == 1 and "Unexpected end of file reading the append only file" in s.output()
    begin(s, "--aof-load-truncated", "yes")
    assert os.path.getsize(incr_of(s)) == whole
    with s.raw() as c:
        assert c.cmd("GET", "a") == b"1" and c.cmd("EXISTS", "b") == 0
        c.cmd("SET", "b", 2)
        wait_until(lambda: s.info("persistence")["aof_buffer_length"] == "0", what="the write, which waits for a slow fsync")
    again(s)
    with s.raw() as c:
        assert c.cmd("GET", "b") == b"2"


@pytest.mark.parametrize("manifest, text", [
    (b"", "Found an empty AOF manifest"), (b"file a\n", "Invalid AOF manifest file format"),
    (b"file a seq 1 type x\n", "Unknown AOF file type"), (b"file ../a seq 1 type b\n", "File can't be a path"),
    (b"file a seq 1 type b\nfile b seq 2 type b\n", "Found duplicate base file information"),
    (b"file a seq 2 type i\nfile b seq 1 type i\n", "Found a non-monotonic sequence number"),
    (b"file a seq 1 type b\n", "Unable to obtain the AOF file a length. stat: No such file"),
])
def test_a_wrong_manifest_ends_the_start(start, tmp_path, manifest, text):
    os.mkdir(str(tmp_path / "appendonlydir"))
    (tmp_path / "appendonlydir" / "appendonly.aof.manifest").write_bytes(manifest)
    s = start(["--dir", str(tmp_path)] + ON, wait=False)
    assert s.wait_exit() == 1 and text in s.output()
    assert os.listdir(str(tmp_path / "appendonlydir")) == ["appendonly.aof.manifest"]


def test_garbage_ends_the_start(start):
    s = start(ON)
    s.stop()
    with open(incr_of(s), "ab") as f:
        f.write(b"*1\r\n$4\r\nPING\r\ngarbage\r\n")
    begin(s, wait=False)
    assert s.wait_exit() == 1 and "Bad file format reading the append only file" in s.output()


def test_the_single_file_of_older_versions(start, tmp_path):
    (tmp_path / "appendonly.aof").write_bytes(encode(["SELECT", 0]) + encode(["SET", "old", "1"]))
    s = start(["--dir", str(tmp_path)] + ON)
    with s.raw() as c:
        assert c.cmd("GET", "old") == b"1"
        c.cmd("SET", "new", 1)
    again(s)
    with s.raw() as c:
        assert c.cmd("MGET", "old", "new") == [b"1", b"1"]
    assert not os.path.exists(str(tmp_path / "appendonly.aof"))


def test_an_image_with_commands_behind_it(start, tmp_path):
    source = start()
    with source.raw() as c:
        c.cmd("SET", "in-image", 1), c.cmd("SAVE")
    with open(os.path.join(source.dir, "dump.rdb"), "rb") as f:
        (tmp_path / "appendonly.aof").write_bytes(f.read() + encode(["SELECT", 0]) + encode(["SET", "behind", "1"]))
    s = start(["--dir", str(tmp_path)] + ON)
    with s.raw() as c:
        assert c.cmd("MGET", "in-image", "behind") == [b"1", b"1"]


def test_a_replica_has_its_masters_data_on_disk(start):
    master, replica = start(["--repl-diskless-sync-delay", "0", "--save", ""]), start(ON)
    with master.raw() as m, replica.raw() as r:
        r.cmd("SET", "own", 1), fill(m)
        r.cmd("REPLICAOF", "127.0.0.1", master.port)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
        rewritten(replica)
        m.cmd("SET", "streamed", 1)
        assert m.cmd("WAITAOF", 0, 1, 20000) == [0, 1], "on the disk of the replica"
        before = content(m)
        assert m.cmd("WAITAOF", 1, 0, 0).startswith("ERR WAITAOF cannot be used when numlocal is set")
        assert r.cmd("REPLICAOF", "NO", "ONE") == b"OK" and r.cmd("SET", "mine", 1) == b"OK"
        assert r.cmd("WAITAOF", 1, 0, 0) == [1, 0] and r.cmd("DEL", "mine") == 1
    again(replica)
    with replica.raw() as r:
        assert content(r) == before


def test_a_killed_replica_confirms_only_what_it_has_synced(start):
    master = start(["--repl-diskless-sync-delay", "0", "--save", ""])
    replica = start(ON + ["--appendfsync", "no", "--replicaof", "127.0.0.1 %d" % master.port])
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
    rewritten(replica)
    with master.raw() as m:
        m.cmd("SET", "a", 1)
        assert m.cmd("WAIT", 1, 5000) == 1 and m.cmd("WAITAOF", 0, 1, 50) == [0, 0]
        again(replica)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
        assert master.info("stats")["sync_full"] == "1", "it went on from its append-only file"
        assert m.cmd("WAITAOF", 0, 1, 1200) == [0, 0], "written by a process that was killed, and never synced"
        replica.config_set("appendfsync", "everysec")
        assert m.cmd("WAITAOF", 0, 1, 20000) == [0, 1]


@pytest.mark.ouro_only
@pytest.mark.parametrize("with_replica", [False, True])
def test_large_values_are_appended_in_order(start, with_replica):
    """Their path depends on whether they need SELECT or MULTI, are rewritten, or also go to a replica."""
    s = start(ON + ["--appendfsync", "always", "--repl-diskless-sync-delay", "0"])
    if with_replica:
        replica = start(["--replicaof", "127.0.0.1", str(s.port)])
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
    big = random.Random(1).randbytes(300000)
    unchanged = [["SELECT", 3], ["SET", "a", big], ["SET", "b", big[1:]], ["INCR", "n"], ["APPEND", "b", big],
                 ["MULTI"], ["SET", "c", big], ["INCR", "n"], ["EXEC"], ["MSET", "d", big, "e", big[2:]]]
    omitted = [["SETNX", "a", big], ["PUBLISH", "news", big]]
    with s.raw() as c:
        for command in unchanged + omitted + [["SET", "f", big, "EXAT", 4102444800]]:
            c.cmd(*command)
        assert c.cmd("WAITAOF", 1, 0, 0)[0] == 1
        before = content(c)
    expected = b"".join(map(encode, unchanged + [["SET", "f", big, "PXAT", 4102444800000]]))
    with open(os.path.join(folder(s), "appendonly.aof.1.incr.aof"), "rb") as f:
        assert hashlib.sha1(without_marks(f.read())).digest() == hashlib.sha1(expected).digest()
    if with_replica:
        with replica.raw() as c:
            wait_until(lambda: content(c) == before)


@pytest.mark.ouro_only
@pytest.mark.parametrize("options", [[], ["EX", 1000]])
def test_a_large_value_is_not_copied_into_the_buffer(start, options):
    s = start(ON + ["--appendfsync", "no"])
    with s.raw() as c:
        c.cmd("SET", "big", b"x" * 500000, *options)
    assert int(s.info("persistence")["aof_current_size"]) > 500000
    assert int(s.info("memory")["mem_aof_buffer"]) < 100000


def test_functions_and_large_values(start):
    s = start(ON)
    with s.raw() as c:
        c.cmd("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 5 end)")
        c.cmd("SET", "big", b"\r\n*#$" * 1000000)
        c.cmd("DEBUG", "LOADAOF")
        assert c.cmd("FCALL", "f", 0) == 5
    again(s)
    with s.raw() as c:
        assert c.cmd("FCALL", "f", 0) == 5 and c.cmd("STRLEN", "big") == 5000000


@pytest.mark.skipif(not REDIS, reason="no redis-server")
def test_redis_goes_on_with_our_files_and_we_with_its(start):
    s = start(ON + ["--rdb-save-version", "10", "--aof-timestamp-enabled", "yes"])
    with s.raw() as c:
        fill(c)
        c.cmd("BGREWRITEAOF")
        rewritten(s)
        c.cmd("SET", "last", 1), c.cmd("XREADGROUP", "GROUP", "g", "me", "STREAMS", "x", ">")
        before = content(c)
    s.stop()
    if CHECKER:
        manifest = os.path.join(folder(s), "appendonly.aof.manifest")
        out = subprocess.run([CHECKER, manifest], stdout=subprocess.PIPE, stderr=subprocess.STDOUT).stdout
        assert b"All AOF files and manifest are valid" in out, out
    redis = loaded(Redis(["--dir", s.dir] + ON).start())
    with redis.raw() as c:
        assert content(c) == before
        c.cmd("SET", "by-redis", 1), c.cmd("BGREWRITEAOF"), c.cmd("SET", "by-redis", 2)
        rewritten(redis)
        before = content(c)
    redis.finish()
    begin(s)
    with s.raw() as c:
        assert content(c) == before


def test_the_data_of_an_image_are_taken_over(start):
    """Switching it on in the configuration must not begin with nothing."""
    s = start(["--save", "3600 1"])
    with s.raw() as c:
        c.cmd("SET", "k", 1), c.cmd("SAVE")
    s.stop()
    begin(s, *ON)
    with s.raw() as c:
        assert c.cmd("GET", "k") == b"1"
    again(s)
    with s.raw() as c:
        assert c.cmd("GET", "k") == b"1"


def test_commands_wait_while_it_is_loaded(start):
    s = start(ON)
    with s.raw() as c:
        for _ in range(50):
            c.send(b"".join(encode(["RPUSH", "l", "x" * 50]) for _ in range(4000)))
            for _ in range(4000):
                c.read()
    s.send_signal(signal.SIGKILL)
    s.wait_exit()
    begin(s, wait=False)

    def first():
        try:
            with s.raw() as c:
                return c.cmd("LLEN", "l")
        except OSError:
            return None
    answers = []
    deadline = time.time() + 60
    while time.time() < deadline and answers[-1:] != [200000]:
        answers.append(first())
    assert answers[-1] == 200000 and {a for a in answers if isinstance(a, str)} <= {
        "LOADING Redis is loading the dataset in memory"}
    assert not isinstance(answers[-1], Error)


@pytest.mark.parametrize("in_transaction", [False, True])
def test_others_are_answered_while_a_script_of_the_file_runs(start, tmp_path, in_transaction):
    """Files of Redis before 7.0 have scripts, not their effects."""
    slow = "for i = 1, 60000000 do end redis.call('set', KEYS[1], 'slow')"
    script = [["MULTI"], ["SET", "k", 1], ["EVAL", slow, 1, "k"], ["EXEC"]] if in_transaction else [["EVAL", slow, 1, "k"]]
    written = b"".join(map(encode, [["SELECT", 0], *script]))
    (tmp_path / "appendonly.aof").write_bytes(written)
    s = start(["--dir", str(tmp_path), "--busy-reply-threshold", 20, *ON], wait=False)
    s.wait_log("Slow script detected")
    with s.raw() as c:
        assert all(c.cmd("PING").startswith("LOADING") for _ in range(5))
        wait_until(lambda: c.cmd("PING") == b"PONG")
        assert c.cmd("GET", "k") == b"slow"
        assert c.cmd("DEBUG", "LOADAOF") == b"OK" and c.cmd("GET", "k") == b"slow"
    assert "Truncating" not in s.output()


def test_a_rewrite_in_the_middle_of_a_transaction(start):
    s = start(ON)
    with s.raw() as c:
        c.cmd("MULTI"), c.cmd("INCR", "n"), c.cmd("BGREWRITEAOF"), c.cmd("INCR", "n")
        assert c.cmd("EXEC") == [1, b"Background append only file rewriting scheduled", 2]
        rewritten(s)
    again(s)
    with s.raw() as c:
        assert c.cmd("GET", "n") == b"2"


def test_the_first_base_is_of_the_wanted_kind(start):
    s = start(ON + ["--aof-use-rdb-preamble", "no"])
    assert "appendonly.aof.1.base.aof" in files(s)
    with s.raw() as c:
        fill(c)
        before = content(c)
        assert s.info("persistence")["rdb_changes_since_last_save"] != "0"
        assert c.cmd("DEBUG", "LOADAOF") == b"OK" and content(c) == before
        assert s.info("persistence")["rdb_changes_since_last_save"] == "0"
    again(s)
    with s.raw() as c:
        assert content(c) == before


def test_a_rewrite_waits_until_most_of_the_file_is_synced(start, is_ouro):
    """Syncing all of it at once would hold everybody up."""
    s = start(ON + ["--appendfsync", "no"])
    with s.raw() as c:
        for i in range(40):
            c.cmd("SET", "k", "%d" % i + "x" * 1000000)
        reply = c.cmd("BGREWRITEAOF")
        assert reply == b"Background append only file rewriting " + (b"scheduled" if is_ouro else b"started")
        c.cmd("SET", "after", 1)
        wait_until(lambda: s.info("persistence")["aof_rewrites" if is_ouro else "aof_rewrite_in_progress"]
                   == ("1" if is_ouro else "0"))
        rewritten(s)
        before = content(c)
        assert "appendonly.aof.1.incr.aof" not in files(s)
    again(s)
    with s.raw() as c:
        assert content(c) == before


@pytest.mark.ouro_only
def test_writes_that_have_arrived_share_one_fsync(start):
    s = start([*ON, "--appendfsync", "always"])
    with contextlib.ExitStack() as stack:
        sleeper, *clients = [stack.enter_context(s.raw()) for _ in range(61)]
        assert [c.cmd("PING") for c in clients] == [b"PONG"] * len(clients)

        def batches():
            """Each client's INFO shows how much was in the file when its write ran."""
            sleeper.send(encode(["SET", "k", "v"]) + encode(["DEBUG", "SLEEP", 0.3]))
            pass_time(0.1)
            for c in clients:
                c.send(encode(["SET", "k", "v"]) + encode(["INFO", "persistence"]))
            assert (sleeper.read(), sleeper.read()) == (b"OK", b"OK")
            written = set()
            for c in clients:
                assert c.read() == b"OK"
                info = dict(line.split(b":") for line in c.read().split() if b":" in line)
                written.add(int(info[b"aof_current_size"]) - int(info[b"aof_buffer_length"]))
            return len(written)
        wait_until(lambda: batches() == 1, what="all requests arrive during the sleep and run in one iteration")


@pytest.mark.ouro_only
def test_the_input_buffer_is_freed_after_loading(start):
    s = start(ON + ["--auto-aof-rewrite-percentage", 0, "--appendfsync", "always"])
    with s.raw() as c:
        assert c.cmd("SET", "k", b"v" * 30000000) == b"OK"
        assert c.cmd("DEL", "k") == 1
    again(s)
    wait_until(lambda: int(s.info("memory")["used_memory"]) < 10000000, what="the memory is free")
