"""What replicas and the append-only file get of keys that expire: at a restart, while clients wait, and as one command or many."""

import glob
import os
import re

import pytest

from cluster import Cluster
from harness import Push, Status, encode, pass_time, wait_until
from replication_harness import FAST, caught_up, linked, of_master

KEYS = ["k%d" % i for i in range(20)]


def fill(c, ms):
    for key in KEYS:
        assert c.cmd("SET", key, "v", "PX", ms) == b"OK"
    c.cmd("SET", "stays", 1)


def sizes(*servers):
    out = []
    for s in servers:
        with s.raw() as c:
            out.append(c.cmd("DBSIZE"))
    return out


@pytest.mark.parametrize("kept", [["--save", "900 1"], ["--appendonly", "yes"]], ids=["rdb", "aof"])
def test_keys_that_expired_while_the_master_was_away(start, kept):
    master = start(FAST + kept)
    replica = start(of_master(master.port))
    linked(replica)
    with master.raw() as c:
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        fill(c, 100)
        caught_up(master, replica)
    master.stop()
    pass_time(0.1)
    assert sizes(replica) == [len(KEYS) + 1]
    master.start()
    linked(replica)
    wait_until(lambda: sizes(master, replica) == [1, 1], what="the replica's expired keys deleted")
    caught_up(master, replica)
    if "--save" in kept:
        assert master.info("stats")["sync_full"] == "0"


def restarted_replica_keeps_expired_keys(master, replica):
    with master.raw() as c, replica.raw() as r:
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        fill(c, 100)
        caught_up(master, replica)
        assert r.cmd("SAVE") == b"OK"
        replica.stop(9)
        pass_time(0.1)
        replica.start()
        linked(replica)
        assert sizes(master, replica) == [len(KEYS) + 1] * 2
        with replica.raw() as r:
            r.cmd("READONLY")
            assert r.cmd("GET", "k0") is None
            assert r.cmd("DEBUG", "RELOAD") == b"OK"
        assert sizes(replica) == [len(KEYS) + 1]
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        wait_until(lambda: sizes(master, replica) == [1, 1], what="deleted by the master")


def test_a_replica_that_starts_keeps_expired_keys(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    restarted_replica_keeps_expired_keys(master, replica)


def test_a_replica_of_a_cluster_that_starts_keeps_expired_keys():
    cluster = Cluster(2)
    try:
        master, replica = cluster.nodes
        assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        assert replica.cmd("CLUSTER", "MEET", "127.0.0.1", master.port, master.bus_port) == b"OK"
        cluster.wait_ok()
        assert replica.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"
        wait_until(replica.in_sync, what="the replica is in sync")
        restarted_replica_keeps_expired_keys(master, replica)
    finally:
        cluster.finish()


# ---- one by one, or as a transaction ----

def appended(server, act):
    """The names and first arguments of the commands that `act` adds to the append-only file."""
    path, = glob.glob(os.path.join(server.dir, "appendonlydir", "*.incr.aof"))
    with open(path, "rb") as f, server.raw() as c:
        f.seek(0, os.SEEK_END)
        act(c)
        found = re.findall(rb"\*\d+\r\n\$\d+\r\n(\w+)\r\n(?:\$\d+\r\n([^\r]*)\r\n)?", f.read())
    return [(b" ".join(words)).decode().strip().upper() for words in found]


@pytest.fixture
def logged(start):
    server = start(["--appendonly", "yes", "--appendfsync", "always"])
    with server.raw() as c:
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        for key in "abc":
            c.cmd("SET", key, "v", "PX", 1)
        pass_time(0.01)
    return server


def transaction(*commands):
    def act(c):
        c.cmd("MULTI")
        for words in commands:
            c.cmd(*words)
        c.cmd("EXEC")
    return act


SCAN = ["SCAN", 0, "COUNT", 100]


@pytest.mark.parametrize("act,wrapped", [
    (lambda c: c.cmd(*SCAN), False), (lambda c: c.cmd("RANDOMKEY"), False), (lambda c: c.cmd("MGET", *"abc"), True),
    (transaction(SCAN), True), (transaction(["RANDOMKEY"]), True),
    (lambda c: c.cmd("EVAL", "return redis.call('scan', 0, 'count', 100)", 0), True),
], ids=["scan", "randomkey", "mget", "exec-scan", "exec-randomkey", "eval-scan"])
def test_expired_keys_are_a_transaction_unless_they_may_be_of_any_slot(logged, act, wrapped):
    got = appended(logged, act)
    assert (got[0], got[-1]) == ("MULTI", "EXEC") if wrapped else "MULTI" not in " ".join(got), got
    assert sorted(w for w in got if w[:3] == "DEL") == ["DEL A", "DEL B", "DEL C"]


@pytest.mark.parametrize("before", [SCAN, ["RANDOMKEY"]], ids=["scan", "randomkey"])
def test_a_transaction_stays_one_after_a_command_that_found_nothing_expired(start, before):
    server = start(["--appendonly", "yes", "--appendfsync", "always"])

    def act(c):
        c.cmd(*before)
        transaction(["SET", "a", 1], ["SET", "b", 1])(c)
    got = appended(server, act)
    assert (got[0], got[-1]) == ("MULTI", "EXEC") and got[-3:-1] == ["SET A", "SET B"], got


def test_scan_removes_the_expired_keys_that_it_passes(logged):
    with logged.raw() as c:
        assert c.cmd(*SCAN, "MATCH", "x*", "TYPE", "hash") == [b"0", []]
        assert c.cmd("DBSIZE") == 3
        assert c.cmd(*SCAN, "MATCH", "[ab]", "TYPE", "hash") == [b"0", []]      # of another type, all the same
        assert c.cmd("DBSIZE") == 1
        assert c.cmd(*SCAN, "TYPE", "list") == [b"0", []]
        assert c.cmd("DBSIZE") == 0


def test_a_key_that_expires_before_its_client_is_served(logged):
    """The client's command removes it."""
    with logged.raw() as first, logged.raw() as second, logged.raw() as c:
        first.send(encode(["BLPOP", "x", 0]))
        second.send(encode(["BLPOP", "l", "m", 0]))
        wait_until(lambda: logged.info("clients")["blocked_clients"] == "2")
        got = appended(logged, transaction(["RPUSH", "x", 1], ["RPUSH", "l", 1], ["RPUSH", "m", 1], ["PEXPIRE", "l", 5],
                                           ["DEBUG", "SLEEP", "0.05"]))
        assert first.read() == [b"x", b"1"] and second.read() == [b"m", b"1"]
        got = got[got.index("EXEC") + 1:]
        old = c.cmd("INFO", "server").decode().split("redis_version:")[1].startswith("7.0")
        assert got == (["LPOP X", "DEL L", "LPOP M"] if old else ["LPOP X", "MULTI", "DEL L", "LPOP M", "EXEC"])


# ---- eviction ----

def lower_limit(c, by=100000):
    used = int(re.search(r"used_memory:(\d+)", c.cmd("INFO", "memory").decode()).group(1))
    return encode(["CONFIG", "SET", "maxmemory", used - by])


@pytest.fixture
def full(start):
    server = start(["--appendonly", "yes", "--appendfsync", "always", "--maxmemory-policy", "allkeys-random"])
    with server.raw() as c:
        for i in range(100):
            c.cmd("SET", "k%d" % i, "x" * 20000)
    return server


def test_evicted_keys_are_no_transaction(full):
    def act(c):
        c.send(lower_limit(c) + encode(["SET", "new", 1]))
        assert (c.read(), c.read()) == (b"OK", b"OK")
    got = appended(full, act)
    assert "MULTI" not in got and got.count("SET NEW") == 1 and len(got) > 4


def test_a_transaction_is_over_before_keys_are_evicted(full):
    def act(c):
        c.send(encode(["MULTI"]) + encode(["INCR", "n"]) + lower_limit(c) + encode(["INCR", "n"]) + encode(["EXEC"]))
        assert [c.read() for _ in range(5)][4] == [1, b"OK", 2]
    got = appended(full, act)
    assert got[:4] == ["MULTI", "INCR N", "INCR N", "EXEC"]


def test_a_client_hears_of_evicted_keys_before_its_reply(full):
    with full.raw() as c:
        c.cmd("HELLO", 3)
        c.cmd("CLIENT", "TRACKING", "ON")
        for i in range(100):
            c.cmd("STRLEN", "k%d" % i)
        c.send(lower_limit(c, -50000))
        assert c.read() == b"OK"
        c.send(encode(["SET", "more", "x" * 200000]))
        got = [c.read()]
        while not isinstance(got[-1], Status):
            got.append(c.read())
        assert got[-1] == b"OK" and len(got) > 4
        assert all(isinstance(m, Push) and m[0] == b"invalidate" for m in got[:-1])
