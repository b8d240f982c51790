"""ouro-slots backup and restore lose no data: the checks before a flush, large values, pauses and damaged clusters."""

import bisect
import gzip
import os
import pty
import random
import re
import shlex
import shutil
import signal
import subprocess
import time

import pytest

from harness import Error, wait_until
from slots_tool import TOOL, background, slots, slots_json
from transfer_harness import FAR, address, contents, make_fixture, masters, pipeline, repeating, write  # noqa: F401

pytestmark = pytest.mark.ouro_only
REDIS = shutil.which("redis-server")
RANDOM = random.Random(63)


def numbered(n, value="v", prefix="key"):
    return [("SET", "%s:%d" % (prefix, i), value) for i in range(n)]


def count(servers):
    return sum(node.cmd("DBSIZE") for node in masters(servers))


def kill(*nodes):
    for node in nodes:
        node.may_die = True
        node.stop(signal.SIGKILL)


def is_paused(node):
    """A write that waits is still unanswered after a later round trip."""
    with node.raw() as c:
        c.send(b"PING\r\nEVAL 'return 1' 0\r\n")
        assert c.read() == b"PONG" and node.cmd("PING")
        try:
            return c.read(0.3) != 1
        except TimeoutError:
            return True


# ---- Before a flush ----

def test_a_flush_refuses_an_incomplete_or_foreign_source(make, tmp_path):
    source, files = make(3), tmp_path / "files"
    write(source, numbered(900))
    slots("backup", address(source), tmp_path / "backup")
    files.mkdir()
    for i in (1, 3):
        shutil.copy(tmp_path / ("backup/ouro-shard-%d.rdb" % i), files / ("%d.rdb" % i))
    second = (tmp_path / "backup/ouro-shard-2.rdb").read_bytes()
    target = make()
    for _ in range(2):      # The target is first empty, and then a copy.
        slots("restore", tmp_path / "backup", address(target), "--flush")
    write(target, [*numbered(900, "other"), ("SCRIPT", "FLUSH")])       # It forgets where its keys came from.
    expected = contents(target)

    def refusal(path):
        said = slots("restore", path, address(target), "--flush", code=1)
        assert contents(target) == expected
        return said
    assert "no keys in slots" in refusal(files)
    assert "has only" in refusal(files / "1.rdb")
    assert "another deployment" in refusal(tmp_path / "backup")
    (files / "2.old").write_bytes(second)
    assert "2.old would be skipped" in refusal(files)
    (files / "2.old").unlink()
    (files / "2.rdb.gz").write_bytes(gzip.compress(second))
    assert "compressed with gzip" in refusal(files) and "compressed with gzip" in refusal(files / "2.rdb.gz")
    (tmp_path / "backup/ouro-shard-2.rdb").rename(files / "2.rdb")
    (files / "2.rdb.gz").rename(tmp_path / "backup/ouro-shard-2.rdb.gz")
    assert "compressed with gzip" in refusal(tmp_path / "backup")
    slots("restore", files, address(target), "--flush")
    slots("restore", files / "1.rdb", address(target), "--flush", "--allow-mismatch")
    assert count(target) == source.nodes[0].cmd("DBSIZE")
    for path in "-", "s3://bucket/x":
        assert "local path" in slots("backup", address(target), path, "--dry-run", code=2)
    assert "No such file" in slots("backup", address(target), tmp_path / "no/such", "--dry-run", code=1)


def test_a_flush_is_undone_by_the_printed_command_and_asks_on_a_terminal(make, tmp_path):
    server, directory = make(), tmp_path / "it's here"
    directory.mkdir()
    write(server, numbered(5))
    slots("backup", address(server), tmp_path / "backup")
    old = contents(server)
    assert int(server.nodes[0].info("persistence")["backup_newest_time"]) > 0
    write(server, [*numbered(2, "new"), ("SET", "later", 1)])
    new = contents(server)

    def run_on_terminal(answer):
        ours, theirs = pty.openpty()
        os.write(ours, answer)
        done = subprocess.run(["setsid", "-cw", TOOL, "restore", tmp_path / "backup", address(server), "--flush"], cwd=directory,
                              stdin=theirs, stderr=theirs, stdout=subprocess.PIPE, text=True, timeout=60, check=False)
        os.close(ours)
        os.close(theirs)
        return done
    assert run_on_terminal(b"no\n").returncode == 1 and contents(server) == new and not list(directory.iterdir())
    said = run_on_terminal(b"yes\n").stdout
    assert contents(server) == old
    slots(*shlex.split(re.search("run: ouro-slots (.*)", said)[1]), "--no-undo", cwd=directory)
    assert contents(server) == new and len(list(directory.iterdir())) == 1
    write(server, [("ACL", "SETUSER", "default", "-psync")])
    assert "--no-undo" in slots("restore", tmp_path / "backup", address(server), "--flush", cwd=directory, code=1)
    assert contents(server) == new and len(list(directory.iterdir())) == 1


@pytest.mark.parametrize("shards", [0, 1])
def test_a_flush_is_refused_unless_the_data_fits(make, tmp_path, shards):
    """The lowest maxmemory that the check accepts must be enough, and not far above what the data needs."""
    server = make(shards, "--maxmemory-policy", "allkeys-lru", "--repl-backlog-size", "1mb")
    node = server.nodes[0]
    write(server, numbered(2000, "x" * 1000) + [("SET", "t%d" % i, i, "PXAT", FAR) for i in range(15000)] +
          [("HSET", "h%d" % (i % 20), i, "x" * 70) for i in range(6000)] + [("ZADD", "z", i, i) for i in range(15000)])
    slots("backup", node.address, tmp_path / "backup")
    keys, used = count(server), int(node.info("memory")["used_memory"])
    node.config_set("maxmemory-policy", "noeviction", "maxmemory", used)
    assert "Nothing was changed" in slots("restore", tmp_path / "backup", node.address, "--flush", code=1)
    assert count(server) == keys

    def is_accepted(limit):
        node.config_set("maxmemory", limit)
        return subprocess.run([TOOL, "restore", tmp_path / "backup", node.address, "--flush", "--dry-run"], capture_output=True,
                              check=False).returncode == 0
    limits = range(used, int(used * 1.7), used // 16)
    lowest = bisect.bisect_left(limits, True, 1, key=is_accepted)
    assert lowest < len(limits)
    node.config_set("maxmemory", limits[lowest])
    node.config_set("maxmemory-policy", "allkeys-lru")
    slots("restore", tmp_path / "backup", node.address, "--flush")
    assert count(server) == keys and node.info("stats")["evicted_keys"] == "0"


def test_a_flush_accepts_the_targets_own_backups_and_those_of_its_origin(make, tmp_path):
    source, copy = make(), make()
    for value in "ab":
        write(source, numbered(5, value))
        slots("backup", address(source), tmp_path / value)
        slots("restore", tmp_path / value, address(copy), "--flush", "--no-undo")
    write(source, numbered(200, prefix="{runaway}"))
    slots("restore", tmp_path / "b", address(source), "--flush", "--no-undo")
    assert contents(source) == contents(copy) and count(copy) == 5


def test_a_killed_restore_is_reported_until_it_is_repeated(make, tmp_path):
    source, target = make(), make(1, "--repl-diskless-sync-delay", 0, replicas=1)
    write(source, numbered(300))
    slots("backup", address(source), tmp_path / "backup")
    write(target, numbered(30, prefix="old"))
    master, replica = target.nodes
    assert replica.cmd("CLIENT", "PAUSE", 60000, "WRITE") == b"OK"      # The restore waits for it at the end.
    with background("restore", tmp_path / "backup", master.address, "--flush", "--allow-mismatch") as tool:
        wait_until(lambda: master.cmd("DBSIZE") == 300, 60)
        tool.kill()
    replica.cmd("CLIENT", "UNPAUSE")
    write(target, numbered(300, "changed"))
    assert "is unfinished" in slots("status", master.address, code=3)
    assert "data from before it, run: ouro-slots restore" in slots("restore", tmp_path / "backup", master.address, "--flush")
    assert contents(target) == contents(source)


def test_kept_keys_whose_values_differ_are_listed(make, tmp_path):
    server = make()
    write(server, numbered(30))
    slots("backup", address(server), tmp_path / "backup")
    write(server, numbered(25, "new"))
    assert slots("restore", tmp_path / "backup", address(server), "--keep-existing", "--dry-run").count("differs") == 25
    result = slots_json("restore", tmp_path / "backup", address(server), "--keep-existing")[-1]
    assert (result["kept"], result["different"]) == (30, 25)


# ---- Large values ----

def large_values():
    def blob(n=100000):
        return RANDOM.randbytes(n)
    commands = [("SET", "string", blob(3000000)), ("PEXPIREAT", "string", FAR), ("XGROUP", "CREATE", "stream", "g", 0, "MKSTREAM")]
    for i in range(25):
        commands += [("RPUSH", "list", blob()), ("HSET", "hash", i, blob()), ("SADD", "set", blob()), ("ZADD", "zset", i, blob())]
    commands += [("XADD", "stream", "1-%d" % i, "f", blob(150)) for i in range(1, 12000)]
    return commands + [("XREADGROUP", "GROUP", "g", "c", "COUNT", 11000, "STREAMS", "stream", ">"), ("XDEL", "stream", "1-10500"),
                       ("HPEXPIREAT", "hash", FAR, "FIELDS", 1, 7), ("PEXPIREAT", "list", FAR), ("SET", "small", 1)]


def test_large_values_are_sent_within_the_limits_of_the_target(make, tmp_path):
    source = make()
    write(source, large_values())
    slots("backup", address(source), tmp_path / "backup")
    expected = contents(source)
    target = make(1, "--maxmemory-clients", "2mb", "--client-query-buffer-limit", "1mb", "--proto-max-bulk-len", "2mb")
    node = target.nodes[0]
    write(target, [("SET", "old", 1)])
    restore = ("restore", tmp_path / "backup", node.address, "--flush", "--allow-mismatch")
    assert "proto-max-bulk-len" in slots(*restore, code=1) and count(target) == 1
    said = slots("import", address(source), node.address, "--replace", code=1)
    assert "proto-max-bulk-len" in said and source.nodes[0].info("stats")["sync_full"] == "2"
    node.config_set("proto-max-bulk-len", "4mb")

    def check():
        node.config_set("maxmemory-clients", 0)
        assert contents(target) == expected and node.cmd("HPEXPIRETIME", "hash", "FIELDS", 2, 7, 8) == [FAR, -1]
        assert node.cmd("XPENDING", "stream", "g") == [11000, b"1-1", b"1-11000", [[b"c", b"11000"]]]
        assert node.cmd("XINFO", "GROUPS", "stream") == source.nodes[0].cmd("XINFO", "GROUPS", "stream")
        node.config_set("maxmemory-clients", "2mb")
    slots(*restore)
    check()
    for options in [], ["--scan"]:
        node.cmd("FLUSHALL")
        slots("import", address(source), node.address, *options)
        check()
    write(target, [("DEL", "list"), ("SET", "set", "mine")])
    slots("restore", tmp_path / "backup", node.address, "--keep-existing")
    assert (node.cmd("LLEN", "list"), node.cmd("GET", "set"), count(target)) == (25, b"mine", 7)


def test_no_command_carries_much_of_a_value_with_many_small_elements(make, tmp_path):
    """One long command would stall its master until the cluster fails over."""
    source, target = make(), make(1, "--slowlog-log-slower-than", 0, "--slowlog-max-len", 100000)
    node, n = target.nodes[0], 20000
    for first in range(0, n, 1000):
        pairs = [word for i in range(first, first + 1000) for word in (i, f"member{i}")]
        write(source, [("ZADD", "zset", *pairs), ("HSET", "hash", *pairs), ("SADD", "set", *pairs), ("RPUSH", "list", *pairs)])
    slots("backup", address(source), tmp_path / "backup")
    slots("restore", tmp_path / "backup", node.address)
    log = b" ".join(b" ".join(entry[3]) for entry in node.cmd("SLOWLOG", "GET", -1))
    assert max(map(int, re.findall(rb"(\d+) more arguments", log))) < 1000
    assert max(map(int, re.findall(rb"(\d+) more bytes", log)), default=0) < 20000
    assert [node.cmd(*size.split()) for size in ("ZCARD zset", "HLEN hash", "SCARD set", "LLEN list")] == [n, n, 2 * n, 2 * n]


@pytest.mark.skipif(not REDIS, reason="Redis 7.0 is not installed")
def test_redis_takes_older_formats_or_stays_unchanged(make, tmp_path):
    source, target = make(), make(0, program=REDIS)
    if not target.nodes[0].info("server")["redis_version"].startswith("7.0"):
        pytest.skip("it is not Redis 7.0")
    write(source, [("SADD", "set", "a")] + [("XADD", "stream", "1-%d" % i, "f", RANDOM.randbytes(9000)) for i in range(1, 50)])
    slots("backup", address(source), tmp_path / "plain")
    expected = contents(source)
    slots("restore", tmp_path / "plain", address(target), "--flush")
    write(source, [("HSETEX", "timed", "PXAT", FAR, "FIELDS", 1, "f", "v")])
    slots("backup", address(source), tmp_path / "timed")
    assert "hash fields" in slots("restore", tmp_path / "timed", address(target), "--flush", code=1)
    assert contents(target) == expected


def test_a_large_list_stays_in_order_while_its_slot_moves(make, tmp_path):
    source, target = make(), make(2)
    write(source, [("RPUSH", "b", *range(i, i + 1000)) for i in range(0, 200000, 1000)])
    slots("backup", address(source), tmp_path / "backup")
    first, second = target.nodes
    assert first.cmd("CLIENT", "PAUSE", 60000, "WRITE") == b"OK"
    with background("restore", tmp_path / "backup", first.address, "--replace") as tool:
        wait_until(lambda: b"cmd=restore" in first.cmd("CLIENT", "LIST"), 60)
        with first.raw() as c:
            pipeline(c, [("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", second.id()), ("CLIENT", "UNPAUSE")])
        assert tool.wait() == 0, tool.stdout.read()
    wait_until(lambda: second.cmd("DBSIZE") == 1 and first.cmd("DBSIZE") == 0, 60)
    assert contents(target) == contents(source)


@pytest.mark.parametrize("policy, option, field", [("allkeys-lfu", "FREQ", "FREQ"), ("allkeys-lru", "IDLETIME", "IDLETIME")])
def test_access_frequencies_and_idle_times_are_restored(make, tmp_path, policy, option, field):
    source, target = (make(0, "--maxmemory-policy", policy, "--lfu-decay-time", 0) for _ in range(2))
    node = source.nodes[0]
    write(source, [("SET", "string", 1), ("SADD", "set", "a"), ("RPUSH", "large", *[RANDOM.randbytes(100000)] * 5)])
    for key in "string", "set", "large":
        assert node.cmd("RESTORE", key, 0, node.cmd("DUMP", key), "REPLACE", option, 200) == b"OK"
    slots("backup", node.address, tmp_path / "backup")
    slots("restore", tmp_path / "backup", address(target))
    assert [target.nodes[0].cmd("OBJECT", field, key) >= 200 for key in ("string", "set", "large")] == [True] * 3


# ---- Pauses and other snapshots ----

def test_pauses_with_owners_are_independent(make):
    node = make().nodes[0]
    for owner in "a", "b":
        assert node.cmd("CLIENT", "PAUSE", 60000, "WRITE", "OWNER", owner) == b"OK"
    assert node.info("clients")["paused_owners"] == "a,b"
    assert [node.cmd("CLIENT", "UNPAUSE", "OWNER", "a") for _ in range(2)] == [1, 0] and is_paused(node)
    assert node.cmd("CLIENT", "PAUSE", 1, "WRITE") == b"OK" and is_paused(node)
    assert node.cmd("CLIENT", "UNPAUSE") == b"OK" and node.info("clients")["paused_actions"] == "none"
    assert isinstance(node.cmd("CLIENT", "PAUSE", 1, "WRITE", "OWNER", "a\r\nb"), Error)
    replies = [node.cmd("CLIENT", "PAUSE", 60000, "WRITE", "OWNER", i) for i in range(17)]
    assert replies[:16] == [b"OK"] * 16 and "at most 16" in replies[16] and node.cmd("CLIENT", "UNPAUSE") == b"OK"


@pytest.mark.parametrize("program", [None, REDIS, os.environ.get("VALKEY91")], ids=["ouro", "redis", "valkey"])
def test_a_backup_ends_only_its_own_pause(make, tmp_path, program, request):
    if not program and request.node.callspec.id != "ouro":
        pytest.skip("the server is not installed")
    node = make(1, program=program).nodes[0]
    slots("backup", node.address, tmp_path / "first")
    assert "cmdstat_client|unpause" in node.info("commandstats") and node.cmd("SET", "a", 1) == b"OK"
    assert node.cmd("CLIENT", "PAUSE", 60000, "WRITE") == b"OK"
    slots("backup", node.address, tmp_path / "second")
    assert is_paused(node) and node.cmd("CLIENT", "UNPAUSE") == b"OK"


def test_a_backup_holds_new_snapshots_until_its_own_has_started(make, tmp_path):
    cluster = make(3, "--rdb-key-save-delay", 20000)
    write(cluster, numbered(300))
    for node in cluster.nodes:      # A save takes two seconds, and the pauses between saves do not coincide.
        node.config_set("save", "1 0")
        wait_until(lambda: node.info("persistence")["rdb_bgsave_in_progress"] == "1", 60)
        time.sleep(0.9)
    slots("backup", address(cluster), tmp_path / "backup", "--wait", 10)
    for node in cluster.nodes:
        node.config_set("rdb-key-save-delay", 0)
    saves = int(cluster.nodes[0].info("persistence")["rdb_saves"])
    wait_until(lambda: int(cluster.nodes[0].info("persistence")["rdb_saves"]) > saves, 60)
    for node in cluster.nodes:
        node.config_set("save", "")


def test_a_reservation_holds_a_full_sync_until_its_connection_closes(make):
    master, replica = make(0, "--repl-diskless-sync-delay", 0).nodes[0], make().nodes[0]
    with master.raw() as c:
        assert c.cmd("REPLCONF", "rdb-reserve", 1) == b"OK" and replica.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
        wait_until(lambda: c.cmd("REPLCONF", "rdb-reserve", 1) and "wait_bgsave" in master.info("replication").get("slave0", ""), 60)
        assert master.info("persistence")["rdb_bgsave_in_progress"] == "0"
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 60)


# ---- Replicas and damaged clusters ----

def test_the_address_of_a_replica_spares_the_master_and_works_without_it(make, tmp_path):
    source = make(0, "--repl-diskless-sync-delay", 0)
    master, replica = source.nodes[0], make().nodes[0]
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 60)
    write(source, numbered(50))
    assert slots_json("backup", replica.address, tmp_path / "one")[-1]["keys"] == 50
    assert master.info("stats")["sync_full"] == "1"
    kill(master)
    result = slots_json("backup", replica.address, tmp_path / "two")[-1]
    assert result["keys"] == 50 and "may lack recent writes" in result["warnings"][0]


@pytest.mark.slow
@pytest.mark.parametrize("strong", ["no", "yes"])
def test_replicas_and_survivors_are_backed_up(make, tmp_path, strong):
    cluster, target = make(3, "--strong", strong, "--strong-timeout", 500, "--repl-diskless-sync-delay", 0, replicas=1), make()
    owners = masters(cluster)
    replicas = [cluster.replica_of(node) for node in owners]
    with cluster.client() as client:
        for command in numbered(90):
            client.cmd(*command, tries=200)
        syncs = [node.info("stats")["sync_full"] for node in owners]
        with repeating(lambda: [client.cmd("INCR", key, tries=200) for key in "abc"], 0):
            wait_until(lambda: count(cluster) == 93, 60)
            slots("backup", address(cluster), tmp_path / "whole", "--from-replicas")
    assert [node.info("stats")["sync_full"] for node in owners] == syncs
    slots("restore", tmp_path / "whole", address(target))
    a, b, c = map(int, target.nodes[0].cmd("MGET", *"abc"))
    assert a >= b >= c >= a - 1 and count(target) == 93

    wait_until(lambda: replicas[1].cmd("DBSIZE") == owners[1].cmd("DBSIZE"), 60)
    keys = owners[0].cmd("DBSIZE") + owners[1].cmd("DBSIZE")
    kill(replicas[0], owners[1], owners[2], replicas[2])
    if strong == "yes":
        wait_until(lambda: owners[0].info("replication")["strong_serving"] == "0", 60)
    assert "--allow-partial" in slots("backup", owners[0].address, tmp_path / "part", "--wait", 0, code=1)
    result = slots_json("backup", owners[0].address, tmp_path / "part", "--allow-partial", "--wait", 20)[-1]
    assert result["keys"] == keys and 5400 < result["missing_slots"] < 5500
    assert "is a partial backup" in slots("backup", "--verify", tmp_path / "part")
    restore = ("restore", tmp_path / "part", address(target), "--flush", "--allow-mismatch")
    assert "--allow-partial" in slots(*restore, code=1) and count(target) == 93
    slots(*restore, "--allow-partial")
    assert count(target) == keys
