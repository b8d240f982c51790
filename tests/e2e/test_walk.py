"""Snapshots without fork: the choice of the method, large values, other servers, and failures during a walk.
test_walk_random.py compares the content with that of a fork."""

import mmap
import os
import random
import re
import shutil
import signal
import socket
import struct
from pathlib import Path

import pytest

from harness import encode, pass_time, preload, wait_until
from migration_harness import VALKEY91, run_all
from replication_harness import FAST, REDIS, Load, Proxy, Redis, caught_up, contents, fill, linked, of_master
from strong_harness import kill, start_shard, stopped, wait_serving
from walk_harness import FROZEN, WALK, begin, cmd, field, finish, wait_idle

pytestmark = pytest.mark.ouro_only

MB = 1 << 20
PLAIN = [*FAST, "--rdbcompression", "no"]
ADD_MEMBERS = """for i = 0, ARGV[2] - 1, 1000 do
    local args = {}
    for j = 1, 2000 do args[j] = 2 * (ARGV[1] + i) + j end
    redis.call('ZADD', KEYS[1], unpack(args))
end"""


def populate(server, megabytes):
    assert cmd(server, "DEBUG", "POPULATE", megabytes * 100, "key", 10000) == b"OK"


def modify_all(server, megabytes):
    cmd(server, "EVAL", "for i = 0, ARGV[1] - 1 do redis.call('BITFIELD', 'key:' .. i, 'INCRBY', 'u8', 0, 1) end", 0,
        megabytes * 100)


def add_large_zset(server, members):
    with server.raw() as c:
        for first in range(0, members, 5000):
            assert c.cmd("EVAL", ADD_MEMBERS, 1, "large", first, 5000) is None


def digest(server):
    return cmd(server, "DEBUG", "DIGEST")


def wait_for_expiration(server):
    """Load writes keys with short TTLs, which would expire in the middle of a comparison."""
    soon = """for db = 0, 15 do
        redis.call('SELECT', db)
        for _, key in ipairs(redis.call('KEYS', '*')) do
            local ttl = redis.call('PTTL', key)
            if ttl >= 0 and ttl < 10000 then return 1 end
        end
    end"""
    wait_until(lambda: cmd(server, "EVAL", soon, 0) is None, step=0.1, what="short TTLs have expired")


def forks(server):
    return int(server.info("stats")["total_forks"])


def temp_files(server):
    return [name for name in os.listdir(server.dir) if name.startswith(("temp-", "snapshot-"))]


def restart(server):
    kill(server)
    server.start()
    wait_until(lambda: field(server, "loading") == "0")


@pytest.fixture
def disk(tmp_path):
    """Returns the environment for full_disk.c, and a function that sets how many more operations succeed."""
    path = tmp_path / "board"
    path.write_bytes(struct.pack("ii", -1, 0))
    with path.open("r+b") as f:
        board = mmap.mmap(f.fileno(), 8)
    return {**preload("full_disk", tmp_path), "FULL_DISK": str(path)}, lambda n: struct.pack_into("i", board, 0, n)


# ---- the method ----

def takes(server, command="BGSAVE"):
    """Takes a snapshot, and returns its method."""
    before = forks(server)
    assert cmd(server, command).endswith(b"started")
    server.config_set("rdb-key-save-delay", 0)
    wait_idle(server)
    assert field(server, "snapshot_last_error") == "none"
    return "fork" if forks(server) > before else "walk"


def test_the_default_walks_for_saves_rewrites_and_full_syncs(start):
    master = start(FAST)
    populate(master, 10)
    assert field(master, "snapshot_method") == takes(master) == takes(master, "BGREWRITEAOF") == "walk"
    for diskless in "yes", "no":
        master.config_set("repl-diskless-sync", diskless)
        replica = start(of_master(master.port))
        linked(replica)
        assert digest(replica) == digest(master)
    assert forks(master) == 0 and master.log().count("takes this snapshot itself") == 4


@pytest.mark.parametrize("args, keys, size, save, rewrite", [
    ([], 100, 10000, "fork", "fork"),
    ([], 200, 60000, "fork", "fork"),
    (["--rdb-key-save-delay", 1], 1000, 10000, "fork", "walk"),     # `takes` removes the delay.
    (["--bgsave_cpulist", "0"], 1000, 10000, "fork", "walk"),
    (["--aof_rewrite_cpulist", "0"], 1000, 10000, "walk", "fork"),
], ids=["little data", "large values", "delay", "bgsave_cpulist", "aof_rewrite_cpulist"])
def test_without_maxmemory_the_default_forks_for_a_reason(start, args, keys, size, save, rewrite):
    server = start(args)
    cmd(server, "DEBUG", "POPULATE", keys, "key", size)
    assert (takes(server), takes(server, "BGREWRITEAOF")) == (save, rewrite)
    server.config_set("maxmemory", "200mb", "rdb-key-save-delay", 1)
    assert takes(server) == "walk"


@pytest.mark.parametrize("db", [0, 15])
def test_the_default_forks_if_values_of_medium_size_hold_much_of_the_data(server, db):
    """A walk would have to encode each of them before its first change."""
    cmd(server, "DEBUG", "POPULATE", 20000, "small", 500)
    with server.raw() as c:
        c.cmd("SELECT", db)
        c.cmd("DEBUG", "POPULATE", 3, "medium", 60000)
        assert takes(server) == "walk"
        c.cmd("DEBUG", "POPULATE", 500, "medium", 60000)
        assert takes(server) == field(server, "snapshot_method") == "fork"
        c.cmd("DEL", *[f"medium:{i}" for i in range(500)])
        assert takes(server) == "walk"


def test_the_default_notices_a_new_large_value_among_many_keys(server):
    """The search before a snapshot does not reach the last database, and a few requests are not sampled as hot."""
    cmd(server, "DEBUG", "POPULATE", 20000, "key", 500)
    with server.raw() as c:
        def expect_fork_until_deleted(*keys):
            assert field(server, "snapshot_method") == "fork"
            assert c.cmd("DEL", *keys) == len(keys) and field(server, "snapshot_method") == "walk"

        c.cmd("SELECT", 15)
        c.cmd("EVAL", ADD_MEMBERS, 1, "large", 0, 100000)
        payload = c.cmd("DUMP", "large")
        assert takes(server) == "fork"
        assert c.cmd("RENAME", "large", "renamed") == c.cmd("SWAPDB", 15, 14) == c.cmd("SELECT", 14) == b"OK"
        expect_fork_until_deleted("renamed")
        c.cmd("RESTORE", "restored", 0, payload)
        expect_fork_until_deleted("restored")
        c.cmd("SETBIT", "bitmap", 40 * MB, 1)
        expect_fork_until_deleted("bitmap")
        c.cmd("MSET", *[part for key in range(16) for part in (key, bytes(300000))])
        expect_fork_until_deleted(*range(16))
    assert takes(server) == "walk"


MANY = [f"key:{i}" for i in range(500)]
COSTLY_WRITES = {
    "overwrite": ["MSET", *[word for key in MANY for word in (key, 1)]],
    "delete": ["DEL", *MANY],
    "modify": ["EVAL", "for _, key in ipairs(ARGV) do redis.call('SETBIT', key, 0, 1) end", 0, *MANY],
}


@pytest.mark.parametrize("write, ending", [*((write, None) for write in COSTLY_WRITES), ("delete", "cancel")])
def test_the_default_continues_in_a_child_rather_than_stall_a_command(start, write, ending):
    """At the fork, the walk is in the middle of the value in database 0, and the flushed keys are still unsaved."""
    server = start(PLAIN)
    add_large_zset(server, 10000)
    with server.raw() as c:
        c.atomically(["SELECT", 1], ["DEBUG", "POPULATE", 2000, "key", 10000], ["SELECT", 2], ["DEBUG", "POPULATE", 100])
        before = digest(server)
        c.send(encode(["BGSAVE"]) + encode(["CONFIG", "SET", "rdb-key-save-delay", FROZEN]))
        assert (c.read(), c.read()) == (b"Background saving started", b"OK")
        replies = c.atomically(["FLUSHDB"], ["SELECT", 1], COSTLY_WRITES[write], ["BGSAVE", "CANCEL"] if ending else ["FLUSHDB"])
        assert not any(isinstance(reply, str) for reply in replies), replies
    assert forks(server) == 1
    child, = re.findall(r"continues in child process (\d+)", server.log())
    if ending:
        wait_idle(server)
        wait_until(lambda: not temp_files(server))
        assert not Path("/proc", child).exists()
        return
    finish(server)
    restart(server)
    assert digest(server) == before


def kill_the_child_of_a_walk(server, megabytes):
    """The walk's output must be blocked, so that the child cannot finish first. The child dies while the server, whose
    buffer is full, does not read from it."""
    modify_all(server, megabytes)
    child, = re.findall(r"continues in child process (\d+)", server.log())
    wait_until(lambda: int(field(server, "snapshot_buffer_bytes")) >= 4 * MB, 60, what="the buffer is full")
    os.kill(int(child), signal.SIGKILL)


@pytest.mark.parametrize("command, status", [("BGSAVE", "rdb_last_bgsave_status"), ("BGREWRITEAOF", "aof_last_bgrewrite_status")])
def test_the_death_of_the_child_fails_the_snapshot_and_keeps_the_old_files(start, command, status):
    """The temporary file is a pipe without a reader."""
    server = start([*PLAIN, "--appendonly", "no" if command == "BGSAVE" else "yes"])
    wait_idle(server)
    assert cmd(server, "SAVE") == b"OK"

    def snapshots():
        return {path: path.read_bytes() for path in Path(server.dir).rglob("*.rdb")}
    before, pipe = snapshots(), Path(server.dir, f"temp-walk-{server.pid}.rdb")
    populate(server, 40)
    os.mkfifo(pipe)
    assert b"started" in cmd(server, command)
    kill_the_child_of_a_walk(server, 40)
    wait_idle(server)
    assert (field(server, status), field(server, "snapshot_last_error")) == ("err", "killed by signal 9")
    os.close(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK))
    wait_until(lambda: not temp_files(server))
    assert snapshots() == before

    expected = digest(server)
    assert b"started" in cmd(server, command)
    finish(server)
    restart(server)
    assert digest(server) == expected


def test_a_replica_syncs_again_after_the_death_of_the_child(start):
    master = start(PLAIN)
    populate(master, 72)
    proxy = Proxy(master.port, MB // 4)
    try:
        replica = start(of_master(proxy.port))
        wait_until(lambda: int(field(master, "snapshot_buffer_bytes")) > MB, 60, what="the walk is ahead of the replica")
        kill_the_child_of_a_walk(master, 72)
        proxy.rate = 0
        linked(replica, 60)
        caught_up(master, replica)
        assert digest(replica) == digest(master) and master.info("stats")["sync_full"] == "2"
    finally:
        proxy.close()


@pytest.mark.slow
def test_the_exit_of_a_child_is_noticed_right_behind_its_last_output(start):
    """A multishot receive of io_uring missed about one in a hundred of these exits, and the end mark was never sent."""
    server = start([*PLAIN, "--rdbchecksum", "no", "--snapshot-method", "fork"])
    populate(server, 5)
    rng = random.Random(1)
    for _ in range(300):
        with server.raw() as c:
            assert c.cmd("REPLCONF", "capa", "eof") == b"OK"
            c.send(encode(["PSYNC", "?", -1]))
            data = bytearray()
            while not (mark := re.search(rb"\$EOF:(\w{40})", data[:200])) or not data.endswith(mark[1]):
                data += (part := c.socket.recv(MB))
                assert part
                if rng.random() < 0.2:
                    server.send_signal(signal.SIGSTOP)
                    pass_time(rng.random() * 0.003)
                    server.send_signal(signal.SIGCONT)


def test_a_save_right_after_a_canceled_walk_is_complete(server):
    """It forks if the first walk is still marking keys."""
    cmd(server, "DEBUG", "POPULATE", 300000)
    with server.raw() as c:
        c.send(b"".join(map(encode, [["BGSAVE"], ["BGSAVE", "CANCEL"]])))
        assert (c.read(), c.read(), forks(server)) == (b"Background saving started", b"Background saving cancelled", 0)
        wait_until(lambda: c.cmd("BGSAVE") == b"Background saving started", step=0)
    finish(server)
    restart(server)
    assert cmd(server, "DBSIZE") == 300000


def test_auto_walks_if_maxmemory_is_set(server):
    for setting, maxmemory, method in [("auto", 0, "fork"), ("auto", "1gb", "walk"), ("fork", "1gb", "fork"), ("walk", 0, "walk")]:
        server.config_set("maxmemory", maxmemory)
        before = forks(server)
        begin(server, setting, 0)
        finish(server)
        assert (field(server, "snapshot_method"), forks(server) - before) == (method, method == "fork")
    assert server.log().count("DB saved on disk") == server.log().count("Background saving terminated with success") == 4


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_a_rewritten_aof_has_the_writes_during_the_walk(start, preamble):
    server = start([*WALK, "--appendonly", "yes", "--aof-use-rdb-preamble", preamble])
    fill(server)
    server.config_set("rdb-key-save-delay", 300)
    with Load(server, 1):
        assert cmd(server, "BGREWRITEAOF").endswith(b"started")
        assert cmd(server, "SAVE") == b"OK"
        wait_idle(server)
    assert field(server, "aof_last_bgrewrite_status") == "ok" and forks(server) == (preamble == "no")
    wait_for_expiration(server)
    before = contents(server)
    restart(server)
    assert contents(server) == before


def test_an_aof_rewrite_survives_a_reload_and_flushall(start):
    server = start([*WALK, "--appendonly", "yes"])
    for command in ["DEBUG", "RELOAD"], ["DEBUG", "LOADAOF"], ["FLUSHALL", "SYNC"]:
        cmd(server, "MSET", *range(200))
        server.config_set("rdb-key-save-delay", 0)
        with server.raw() as c:
            c.send(b"".join(map(encode, [["BGREWRITEAOF"], command, ["INCR", 0]])))
            assert c.read().endswith(b"started") and c.read() == b"OK" and c.read() > 0
        finish(server)
        before = digest(server)
        assert cmd(server, "DEBUG", "LOADAOF") == b"OK" and digest(server) == before


# ---- large values ----

def test_only_the_writer_of_a_large_value_waits(server):
    add_large_zset(server, 100000)
    before = digest(server)
    begin(server)
    assert (field(server, "current_save_keys_processed"), field(server, "current_save_keys_total")) == ("0", "1")
    with server.raw() as writer, server.raw() as other:
        assert other.cmd("ZCARD", "large") == 100000 and writer.cmd("PING") == b"PONG"
        server.send_signal(signal.SIGSTOP)      # Both requests then arrive in one iteration of the event loop.
        writer.send(b"".join(map(encode, [["ZADD", "small", 0, "new"], ["ZADD", "large", 0, "new"]])))
        writer.socket.shutdown(socket.SHUT_WR)
        other.send(encode(["ZCARD", "large"]))
        server.send_signal(signal.SIGCONT)
        assert (other.read(), writer.read(), writer.read()) == (100000, 1, 1)
    assert field(server, "current_fork_perc") == "100.00"
    finish(server)
    restart(server)
    assert digest(server) == before


@pytest.mark.parametrize("maxmemory, found, expected", [("200mb", "search", 1), ("200mb", "load", 1), ("200mb", "requests", 1),
                                                        ("200mb", "walk", 1), ("1000000gb", "search", 0)])
def test_auto_forks_for_a_huge_value_if_the_copy_fits(server, maxmemory, found, expected):
    server.config_set("maxmemory", maxmemory)
    if found != "search":
        cmd(server, "DEBUG", "POPULATE", 200000)
    cmd(server, "SETRANGE", "huge", 0, b"x" * (20 * MB))
    if found == "load":
        assert cmd(server, "DEBUG", "RELOAD") == b"OK"
    elif found == "walk":
        begin(server, "walk", 0)
        finish(server)
    elif found == "requests":
        with server.raw() as c:
            c.send(encode(["SETBIT", "huge", 0, 0]) * 5000)
            assert [c.read() for _ in range(5000)] == [0] * 5000
    begin(server, "auto", 0)
    finish(server)
    assert forks(server) == expected
    cmd(server, "DEL", "huge")
    begin(server, "auto", 0)
    finish(server)
    assert forks(server) == expected


def test_the_writer_of_a_smaller_value_does_not_wait_for_a_larger_one(start):
    server = start(env={"OURO_LANES": "off"})   # I/O threads can deliver the three requests in different iterations.
    add_large_zset(server, 200000)
    cmd(server, "ZRANGESTORE", "medium", "large", 0, 60000)
    cmd(server, "ZRANGESTORE", "modest", "large", 0, 10000)
    cmd(server, "SWAPDB", 0, 1)
    cmd(server, "SET", "first", 1)      # The walk stops after this key, before it has begun a large value.
    before = digest(server)
    begin(server)
    wait_until(lambda: field(server, "current_save_keys_processed") == "1")
    with server.raw() as first, server.raw() as second, server.raw() as third:
        writers = {"large": first, "medium": second, "modest": third}
        assert [c.cmd("SELECT", 1) for c in writers.values()] == [b"OK"] * 3
        with stopped(server):      # The requests then arrive in one iteration of the event loop.
            for key, c in writers.items():
                c.send(encode(["ZADD", key, 0, "new"]) + encode(["RPUSH", "order", key]))
        assert all(c.read() == 1 and c.read() > 0 for c in writers.values())
        assert first.cmd("LRANGE", "order", 0, -1) == [b"modest", b"medium", b"large"]
    finish(server)
    restart(server)
    assert digest(server) == before


def test_a_walking_replica_applies_writes_to_a_large_value(start):
    master = start(FAST)
    add_large_zset(master, 30000)
    replica = start(of_master(master.port))
    linked(replica)
    before = digest(replica)
    begin(replica)
    master.redis().pipeline().incr("n").zpopmin("large").execute()
    cmd(master, "INCR", "n")
    caught_up(master, replica)
    cmd(master, "INCR", "n")
    caught_up(master, replica)
    assert digest(replica) == digest(master) and master.info("stats")["sync_partial_ok"] == "0"
    finish(replica)
    loaded = start(["--dir", replica.dir])
    wait_until(lambda: field(loaded, "loading") == "0")
    assert digest(loaded) == before


@pytest.mark.slow
def test_a_strong_replica_forks_rather_than_be_dropped(start):
    """Suspending the replica for a part of the timeout stands in for a value of ten million elements."""
    master, replica = start_shard(start, timeout_ms=6000, args=["--maxmemory", "1gb"])
    add_large_zset(master, 300000)
    roster = master.info("replication")["strong_roster"]

    def held_too_long():
        cmd(master, "ZINCRBY", "large", 1, "other")
        begin(replica, "auto")
        with master.raw() as c, replica.raw() as watcher:
            c.send(encode(["ZPOPMIN", "large"]))
            wait_until(lambda: b"cmd=zpopmin" in watcher.cmd("CLIENT", "LIST", "TYPE", "master") or
                       b"keys_processed:1" in watcher.cmd("INFO", "persistence"), step=0)
            replica.redis().pipeline().config_set("rdb-key-save-delay", 0).execute_command("DEBUG", "SLEEP", 1.6).execute()
            assert len(c.read()) == 2
        wait_idle(replica)
        return "The next snapshot will use fork" in replica.log()

    wait_until(held_too_long, 60, what="the walk gives up")
    replica.wait_log("(?s)will use fork.*Background saving terminated with success", 30)
    wait_serving(master, replica)
    assert forks(replica) == 1 and master.info("replication")["strong_roster"] == roster


# ---- other servers ----

@pytest.mark.slow
@pytest.mark.parametrize("program, diskless", [(REDIS, "no"), (VALKEY91, "yes")], ids=["redis", "valkey"])
def test_redis_and_valkey_load_the_file_and_sync(start, program, diskless):
    if not program:
        pytest.skip("the other server is not installed")
    master = start([*WALK, *FAST, "--repl-diskless-sync", diskless, "--rdb-save-version", 10 if program == REDIS else "auto"])
    fill(master, 40)
    add_large_zset(master, 10000)
    noise = random.Random(1).randbytes(300000)
    cmd(master, "MSET", "compressible", b"abc" * MB, "noise", noise, "mixed", noise + bytes(MB) + noise)
    before = contents(master)
    with_file = Redis(program=program)
    begin(master)
    with Load(master, 1):
        wait_until(lambda: int(field(master, "current_save_keys_processed")) > 0)
        cmd(master, "EVAL", "for _, db in ipairs{1, 0, 2, 0, 9, 1} do redis.call('SELECT', db) "
                            "redis.call('DEL', redis.call('RANDOMKEY') or '') end", 0)
        Path(with_file.dir, "dump.rdb").write_bytes(finish(master))
    try:
        peer = with_file.start()
        wait_until(lambda: field(peer, "loading") == "0")
        assert contents(peer) == before
        master.config_set("rdb-key-save-delay", 200)
        with Load(master, 1):
            cmd(peer, "REPLICAOF", "127.0.0.1", master.port)
            linked(peer, 60)
        wait_for_expiration(master)
        caught_up(master, peer)
        assert contents(peer) == contents(master)
        assert (forks(master), master.info("stats")["sync_full"]) == (0, "1")
    finally:
        with_file.finish()


# ---- slow and failing readers ----

def test_a_slow_replica_causes_neither_growth_nor_evictions(start):
    master = start([*PLAIN, "--maxmemory-policy", "allkeys-lru"])
    populate(master, 48)
    master.config_set("maxmemory", int(master.info("memory")["used_memory"]) + 6 * MB)
    proxy = Proxy(master.port, 2 * MB)
    try:
        replica = start(of_master(proxy.port))
        for disappears in True, False:
            wait_until(lambda: int(field(master, "snapshot_buffer_bytes")) > MB, what="the walk is ahead of the replica")
            modify_all(master, 48)
            assert int(field(master, "snapshot_spilled_bytes")) > 0 and int(field(master, "snapshot_buffer_bytes")) < 4 * MB
            if disappears:
                proxy.cut()
                master.wait_log("Background transfer canceled")
        proxy.rate = 0
        linked(replica, 60)
        caught_up(master, replica)
    finally:
        proxy.close()
    assert digest(replica) == digest(master)
    assert (master.info("stats")["evicted_keys"], forks(master), field(master, "snapshot_buffer_bytes")) == ("0", 0, "0")


def test_a_full_disk_leaves_the_old_file_at_every_point(start, disk):
    env, fail_after = disk
    server = start([*WALK, *PLAIN], env=env)
    cmd(server, "SAVE")
    old = Path(server.dir, "dump.rdb").read_bytes()
    populate(server, 1)
    for n in range(100):
        fail_after(n)
        begin(server, delay=0)
        wait_idle(server)
        if field(server, "rdb_last_bgsave_status") == "ok":
            break
        assert field(server, "snapshot_last_error").startswith("No space left on device while ")
        assert Path(server.dir, "dump.rdb").read_bytes() == old and not temp_files(server)
    fail_after(-1)
    assert 10 < n == server.log().count("Write error while saving DB to the disk")
    restart(server)
    assert cmd(server, "DBSIZE") == 100


@pytest.mark.parametrize("method", ["walk", "auto"])
def test_a_failing_scratch_file_does_not_affect_clients(start, disk, method):
    env, fail_after = disk
    master = start([*PLAIN, "--maxmemory", "1gb", "--snapshot-method", method, "--rdb-key-save-delay", FROZEN], env=env)
    populate(master, 24)
    with master.raw() as first:
        first.cmd("REPLCONF", "capa", "eof")
        first.send(encode(["PSYNC", "?", -1]))
        master.wait_log("Background RDB transfer started")
        fail_after(5)
        modify_all(master, 24)
        assert first.is_closed()
    master.wait_log("The snapshot failed while using the scratch file: No space left on device")
    assert field(master, "snapshot_last_error") == "No space left on device while using the scratch file"
    master.config_set("rdb-key-save-delay", 0)
    replica = start(of_master(master.port))
    linked(replica)
    assert cmd(replica, "GETRANGE", "key:2399", 0, 4) == b"walue" and forks(master) == (method == "auto")
    fail_after(-1)


@pytest.mark.parametrize("ending", ["synced", "dropped"])
def test_the_default_needs_no_disk_for_a_diskless_sync(start, disk, ending):
    """Every write to a file fails, as it does in a read-only or full directory."""
    env, fail_after = disk
    master = start(PLAIN, env=env)
    populate(master, 72)
    used = int(master.info("memory")["used_memory"])
    fail_after(0)
    proxy = Proxy(master.port, MB)
    try:
        replica = start(of_master(proxy.port))
        wait_until(lambda: int(field(master, "snapshot_buffer_bytes")) > MB, what="the walk is ahead of the replica")
        run_all(master, [["SETBIT", f"key:{i}", 0, 1] for i in range(6000)])
        assert int(field(master, "snapshot_buffer_bytes")) > 24 * MB and field(master, "snapshot_spilled_bytes") == "0"
        if ending == "synced":
            modify_all(master, 72)      # A child takes over.
            proxy.rate = 0
            linked(replica, 60)
            caught_up(master, replica)
            assert digest(replica) == digest(master) and master.info("stats")["sync_full"] == "1"
        cmd(replica, "REPLICAOF", "NO", "ONE")
    finally:
        proxy.close()
    wait_until(lambda: int(master.info("memory")["used_memory"]) < used + 24 * MB, what="the buffer is freed")
    assert (forks(master), field(master, "snapshot_last_error")) == (int(ending == "synced"), "none")
    fail_after(-1)


def test_clients_are_served_while_the_file_cannot_be_created(server):
    """Opening a pipe blocks until it has a reader, as creating a file does on a frozen file system."""
    pipe = Path(server.dir, f"temp-walk-{server.pid}.rdb")
    os.mkfifo(pipe)
    begin(server, delay=0)
    assert cmd(server, "SET", "key", 1) == b"OK" and field(server, "rdb_bgsave_in_progress") == "1"
    assert cmd(server, "BGSAVE", "CANCEL") == b"Background saving cancelled"
    wait_idle(server)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    wait_until(lambda: not temp_files(server))
    os.close(reader)
    begin(server, delay=0)
    assert b"key" in finish(server)


def test_a_file_that_is_created_late_belongs_to_the_directory_of_the_start(start, tmp_path):
    """The thread is still opening the file of a canceled walk, which is a pipe, when `dir` changes."""
    server = start(["--enable-protected-configs", "yes"])
    pipe, other = Path(server.dir, f"temp-walk-{server.pid}.rdb"), tmp_path / "other"
    other.mkdir()
    os.mkfifo(pipe)
    cmd(server, "SET", "key", 1)
    begin(server, delay=0)
    cmd(server, "BGSAVE", "CANCEL")
    wait_idle(server)
    begin(server, delay=0)
    server.config_set("dir", str(other))
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    wait_idle(server)
    os.close(reader)
    assert (temp_files(server), os.listdir(other)) == ([], [])
    assert b"key" in Path(server.dir, "dump.rdb").read_bytes()


# ---- interruptions ----

@pytest.mark.parametrize("method", ["walk", "fork"])
def test_bgsave_cancel_stops_a_running_or_scheduled_save(server, method):
    cmd(server, "MSET", *range(200))
    assert "not in progress or scheduled" in str(cmd(server, "BGSAVE", "CANCEL"))
    begin(server, method)
    assert cmd(server, "BGSAVE", "CANCEL") == b"Background saving cancelled"
    wait_idle(server)
    assert field(server, "rdb_last_bgsave_status") == "ok"
    wait_until(lambda: not temp_files(server))

    assert cmd(server, "CONFIG", "SET", "appendonly", "yes") == b"OK"
    assert cmd(server, "BGSAVE", "SCHEDULE") == b"Background saving scheduled"
    assert cmd(server, "BGSAVE", "cancel") == b"Scheduled background saving cancelled"
    assert field(server, "aof_rewrite_in_progress") == "1"
    server.config_set("appendonly", "no", "rdb-key-save-delay", 0)
    wait_idle(server)
    assert field(server, "rdb_saves") == "1" and not Path(server.dir, "dump.rdb").exists()


@pytest.mark.parametrize("how, keys", [("NOSAVE", 1), ("SAVE", 2), ("kill", 1), ("FLUSHALL", 1)])
def test_an_interrupted_walk_leaves_a_complete_file(server, how, keys):
    cmd(server, "SET", "old", 1)
    cmd(server, "SAVE")
    add_large_zset(server, 20000)
    begin(server)
    wait_until(lambda: temp_files(server))
    if how == "FLUSHALL":
        assert cmd(server, "FLUSHALL") == b"OK" and field(server, "rdb_last_bgsave_status") == "ok" and not temp_files(server)
    if how.endswith("SAVE"):
        with server.raw() as c:
            c.send(encode(["CONFIG", "SET", "rdb-key-save-delay", 0 if how == "SAVE" else FROZEN]) + encode(["SHUTDOWN", how]))
            assert server.wait_exit() == 0 and not temp_files(server)
    else:
        kill(server)
    server.start()
    wait_until(lambda: cmd(server, "DBSIZE") == keys and not temp_files(server))


@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_a_failover_and_a_full_sync_during_a_walk(start, tmp_path, load):
    master = start([*WALK, *FAST, "--repl-diskless-load", load])
    fill(master)
    replica = start([*FAST, *of_master(master.port)])
    linked(replica)
    before = digest(master)
    begin(master)
    assert cmd(master, "FAILOVER") == b"OK"
    linked(master)
    cmd(replica, "DEL", *cmd(replica, "KEYS", "*1*"))
    caught_up(replica, master)
    finish(master)
    shutil.copy(Path(master.dir, "dump.rdb"), tmp_path)
    loaded = start([*FAST, "--dir", tmp_path])
    wait_until(lambda: field(loaded, "loading") == "0")
    assert digest(loaded) == before

    for command in "BGSAVE", "BGREWRITEAOF":
        master.config_set("rdb-key-save-delay", FROZEN)
        assert cmd(master, command).endswith(b"started")
        cmd(master, "REPLICAOF", "NO", "ONE")
        cmd(master, "SET", "diverged", 1)
        cmd(master, "REPLICAOF", "127.0.0.1", loaded.port)
        linked(master)
        finish(master)
        begin(master, delay=0)
        finish(master)
        assert cmd(master, "DEBUG", "RELOAD", "NOSAVE") == b"OK" and digest(master) == before
