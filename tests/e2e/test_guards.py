"""A master restarts: with everything, with less, with nothing. A replica keeps its data against a proven loss only, and not for
ever; whatever is whole goes on."""

import contextlib
import os
import signal

import pytest

import harness
from aof_harness import marked_offset
from harness import wait_no_snapshot, wait_until
from replication_harness import FAST, REDIS, Redis, caught_up, linked, of_master
from strong_harness import stopped

PEERS = [p for p in ("/usr/bin/redis-server", os.environ.get("VALKEY81")) if p and os.path.exists(p)]
SIGNALS = [signal.SIGTERM, signal.SIGKILL]
FILES = {"no file": ["--save", ""],
         "RDB": ["--save", "3600 1"],
         "AOF": ["--save", "", "--appendonly", "yes"]}      # as the common charts have it
KEYS = 60


def write(server, n, start=0):
    p = server.redis().pipeline(transaction=False)
    for i in range(start, start + n):
        p.set("k%d" % i, "v" * 100)
    p.execute()


def size(server):
    with server.raw() as c:
        return c.cmd("DBSIZE")      # an error while a full sync is being loaded


def restart(server, number):
    server.may_die = True
    server.process.send_signal(number)
    server.process.wait()
    server.start()
    server.may_die = False


def guard_of(replica):
    return replica.info("replication").get("repl_guard")


def syncs(server):
    stats = server.info("stats")
    return int(stats["sync_full"]), int(stats["sync_partial_ok"])


@contextlib.contextmanager
def pairs(master_of, replica_of, signals=SIGNALS):
    """A master and its replica for each way to keep data and each way to end, in step; all but the last keys are saved."""
    found = []
    try:
        for files, args in FILES.items():
            for number in signals:
                master = master_of([*FAST, *args]).start()
                found.append((files, number, master, None))
                write(master, KEYS - 10)
                replica = replica_of(of_master(master.port)).start()
                found[-1] = (files, number, master, replica)
        for files, _, master, replica in found:
            caught_up(master, replica)
            if files == "RDB":
                wait_no_snapshot(master)
                master.redis().save()
            write(master, 10, KEYS - 10)
        for _, _, master, replica in found:
            caught_up(master, replica)
        for _, number, master, _ in found:
            wait_until(lambda: master.info("persistence").get("aof_buffer_length", "0") == "0")
            restart(master, number)
        yield found
    finally:
        for pair in found:
            for server in pair[2:]:
                if server:
                    server.finish()


MASTERS = [pytest.param(harness.Server, id="ouro"),
           pytest.param(Redis, id="redis", marks=pytest.mark.skipif(not REDIS, reason="no redis-server"))]


@pytest.mark.ouro_only
@pytest.mark.slow
@pytest.mark.parametrize("master_of", MASTERS)
def test_a_replica_keeps_what_its_master_lost_for_a_while_and_follows_a_whole_master_at_once(master_of):
    left = {}
    with pairs(master_of, harness.Server) as found:
        for files, number, master, replica in found:
            what = "%s, %s" % (files, number)
            lost = files == "no file" or (files == "RDB" and number == signal.SIGKILL)
            left[what] = master.redis().dbsize()
            assert left[what] == (KEYS if not lost else KEYS - 10 if files == "RDB" else 0), what
            if lost:
                wait_until(lambda: guard_of(replica), 15, what=what)
                told = replica.info("replication")
                assert replica.redis().dbsize() == KEYS, what
                assert told["master_link_status"] == "down" and float(told["master_link_down_since_seconds"]) <= 8, what
                assert 200 < int(told["repl_guard_ends_in_seconds"]) <= 300, what
                replica.redis().config_set("replica-empty-master-guard-time", 1)        # seen at the next look
            write(master, 5, 1000)
        for files, number, master, replica in found:
            what = "%s, %s" % (files, number)
            wait_until(lambda: size(replica) == left[what] + 5, 20, what="%s: follows the master" % what)
            linked(replica)
            assert guard_of(replica) is None, what
            if master_of is harness.Server and files == "AOF":
                assert syncs(master) == (0, 1), what


@pytest.mark.slow
@pytest.mark.skipif(not REDIS, reason="no redis-server")
def test_redis_replicas_follow_a_restarted_master():
    with pairs(harness.Server, Redis) as found:
        for files, number, master, replica in found:
            write(master, 5, 1000)
            linked(replica)
            caught_up(master, replica)
            assert replica.redis().dbsize() == master.redis().dbsize(), (files, number)


@pytest.mark.ouro_only
def test_a_replica_keeps_its_data_after_a_second_restart_from_one_snapshot(start):
    master = start([*FAST, "--repl-ping-replica-period", 1])
    replica = start(of_master(master.port))
    linked(replica)
    write(master, 10)
    written = master.info("replication")["master_repl_offset"]
    wait_until(lambda: master.info("replication")["master_repl_offset"] != written, what="the stream ends in a PING")
    wait_no_snapshot(master)
    master.redis().save()
    with stopped(replica):
        restart(master, signal.SIGKILL)
        with master.raw() as c:
            assert [c.cmd("REPLICAOF", "127.0.0.1", replica.port), c.cmd("REPLICAOF", "NO", "ONE")] == [b"OK"] * 2
    write(master, 1000, 10)
    caught_up(master, replica)
    with stopped(replica):
        restart(master, signal.SIGKILL)
        write(master, 1, 5000)
    wait_until(lambda: guard_of(replica) or size(replica) == 11)
    assert size(replica) == 1010


# ---- the position of the append-only file ----

AOF = [*FAST, "--save", "", "--appendonly", "yes"]


@pytest.mark.ouro_only
def test_after_a_rewrite_a_restart_still_goes_on_by_a_partial_sync(start):
    master = start(AOF)
    write(master, 20)
    replica = start(of_master(master.port))
    caught_up(master, replica)
    wait_no_snapshot(master)
    master.redis().bgrewriteaof()
    wait_no_snapshot(master)
    write(master, 10, 100)
    wait_until(lambda: master.info("persistence")["aof_buffer_length"] == "0")
    written = marked_offset(master)
    master.redis().publish("c", "no data")
    caught_up(master, replica)
    wait_until(lambda: marked_offset(master) > written)
    restart(master, signal.SIGKILL)
    linked(replica)
    assert syncs(master) == (0, 1)
    write(master, 10, 200)
    caught_up(master, replica)
    assert replica.redis().dbsize() == 40


@pytest.mark.ouro_only
def test_a_replica_with_an_append_only_file_goes_on_by_a_partial_sync(start):
    master = start(FAST)
    write(master, 20)
    replica = start([*AOF, *of_master(master.port)])
    caught_up(master, replica)
    wait_until(lambda: replica.info("persistence")["aof_rewrite_in_progress"] == "0", 15)
    write(master, 10, 100)
    caught_up(master, replica)
    wait_until(lambda: replica.info("persistence")["aof_buffer_length"] == "0")
    before = syncs(master)
    restart(replica, signal.SIGKILL)
    linked(replica)
    assert syncs(master) == (before[0], before[1] + 1)
    write(master, 10, 200)
    caught_up(master, replica)
    assert replica.redis().dbsize() == 40


def cut(path):
    with open(path, "r+b") as f:
        f.truncate(f.read().upper().rindex(b"\r\nSET\r\n") + 10)        # inside the last write, which marks follow


def append(path):
    with open(path, "ab") as f:
        f.write(harness.encode(["SELECT", "0"]) + harness.encode(["SET", "other", "1"]))


def copy(path):
    os.rename(path, path + ".old")
    with open(path + ".old", "rb") as old, open(path, "wb") as new:
        new.write(old.read())


@pytest.mark.ouro_only
@pytest.mark.parametrize("change, keys", [(cut, 19), (append, 21), (copy, 20)])
def test_files_that_others_changed_have_no_position(start, change, keys):
    """All of it is the operator's, or another server's, doing: the replica copies what there is."""
    master = start(AOF)
    replica = start(of_master(master.port))
    write(master, 20)
    caught_up(master, replica)
    master.may_die = True
    master.send_signal(signal.SIGTERM)
    master.wait_exit()
    change(os.path.join(master.dir, "appendonlydir", "appendonly.aof.1.incr.aof"))
    master.start()
    linked(replica)
    caught_up(master, replica)
    assert syncs(master)[0] == 1 and guard_of(replica) is None
    assert master.redis().dbsize() == replica.redis().dbsize() == keys


@pytest.mark.ouro_only
@pytest.mark.parametrize("program", PEERS)
def test_other_servers_use_the_folder_in_between(start, program):
    master = start([*AOF, "--rdb-save-version", "10"])
    replica = start(of_master(master.port))
    write(master, 20)
    caught_up(master, replica)
    master.may_die = True
    master.send_signal(signal.SIGTERM)
    master.wait_exit()
    other = Redis(["--appendonly", "yes"], program)
    folder, other.dir = other.dir, master.dir
    other.start()
    try:
        wait_until(lambda: other.info("persistence")["loading"] == "0", 15)
        assert other.redis().dbsize() == 20
        write(other, 5, 100)
        other.redis().delete("k0")
    finally:
        other.may_die = True
        other.send_signal(signal.SIGTERM)
        other.wait_exit()
        other.dir = folder
        other.finish()
    master.start()
    caught_up(master, replica)
    assert syncs(master)[0] == 1
    assert master.redis().dbsize() == replica.redis().dbsize() == 24
