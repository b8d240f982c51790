"""What INFO and ROLE say in each state of a synchronization, on both sides, and the directives that decide how one goes."""

import os
import signal

import pytest

from harness import encode, pass_time, wait_until
from replication_harness import FAST, Proxy, RawReplica, caught_up, linked, of_master


def replication(server):
    return server.info("replication")


def states(server):
    info = replication(server)
    return [info["slave%d" % i].split("state=")[1].split(",")[0] for i in range(int(info["connected_slaves"]))]


def populate(server, n, *rest):
    with server.raw() as c:
        assert c.cmd("DEBUG", "POPULATE", n, *rest) == b"OK"


# ---- the master's side ----

def test_a_replica_waits_is_filled_and_follows(start):
    master = start(["--repl-diskless-sync-delay", "600", "--rdb-key-save-delay", "5000"])
    populate(master, 200)
    replica = start(of_master(master.port))
    wait_until(lambda: states(master) == ["wait_bgsave"], 10)
    persistence = master.info("persistence")
    assert persistence["rdb_bgsave_in_progress"] == "0"
    assert replication(replica)["master_link_status"] == "down"
    assert replication(replica)["master_sync_in_progress"] == "0"
    master.config_set("repl-diskless-sync-delay", 0)
    wait_until(lambda: master.info("persistence")["rdb_bgsave_in_progress"] == "1", 10)
    persistence = master.info("persistence")
    assert persistence["current_save_keys_total"] == "200" and int(persistence["rdb_current_bgsave_time_sec"]) >= 0
    assert replication(master)["slave0"].startswith("ip=127.0.0.1,port=%d,state=wait_bgsave,offset=0," % replica.port)
    wait_until(lambda: replication(replica)["master_sync_in_progress"] == "1", 10)
    info = wait_until(lambda: (i := replication(replica)).get("master_sync_total_bytes") == "0" and i, 10,
                      what="the payload, whose end is not known")
    assert int(info["master_sync_left_bytes"]) == -int(info["master_sync_read_bytes"])
    master.config_set("rdb-key-save-delay", 0)
    wait_until(lambda: states(master) == ["online"], 20)
    persistence = master.info("persistence")
    assert persistence["rdb_saves"] == "0" and persistence["rdb_current_bgsave_time_sec"] == "-1"
    assert int(persistence["rdb_last_bgsave_time_sec"]) >= 0 and int(persistence["rdb_last_cow_size"]) > 0
    linked(replica)
    info = replication(replica)
    assert "master_sync_total_bytes" not in info and "master_link_down_since_seconds" not in info
    assert info["master_sync_in_progress"] == "0" and int(info["master_last_io_seconds_ago"]) >= 0


@pytest.mark.parametrize("points", ["", "900 1"])
def test_a_file_that_no_replica_waits_for_is_still_a_save(start, points):
    master = start(["--repl-diskless-sync", "no", "--rdb-key-save-delay", "10000", "--save", points])
    populate(master, 100)
    replica = start(of_master(master.port))
    wait_until(lambda: master.info("persistence")["rdb_bgsave_in_progress"] == "1", 10)
    replica.may_die = True
    os.kill(replica.pid, signal.SIGKILL)
    wait_until(lambda: replication(master)["connected_slaves"] == "0", 10)
    wait_until(lambda: master.info("persistence")["rdb_bgsave_in_progress"] == "0", 10)
    assert os.path.exists(os.path.join(master.dir, "dump.rdb")) == bool(points)


def test_an_image_on_disk_is_waited_for_and_its_size_is_known(start):
    master = start(["--repl-diskless-sync", "no", "--rdb-key-save-delay", "5000", "--rdbcompression", "no"])
    populate(master, 300, "k", 100000)
    slow = Proxy(master.port, rate=2000000)
    try:
        replica = start(of_master(slow.port))
        wait_until(lambda: states(master) == ["wait_bgsave"], 10)
        assert master.info("persistence")["rdb_bgsave_in_progress"] == "1"
        wait_until(lambda: states(master) == ["send_bulk"], 20)
        wait_until(lambda: int(replication(replica).get("master_sync_read_bytes", 0)) > 0, 10)
        info = replication(replica)
        total, read, left = (int(info["master_sync_%s_bytes" % w]) for w in ("total", "read", "left"))
        assert total > 30000000 and 0 < read < total and left == total - read
        assert 0 < float(info["master_sync_perc"]) < 100
        with replica.raw() as r:
            assert r.cmd("ROLE")[:4] == [b"slave", b"127.0.0.1", slow.port, b"sync"]
        slow.rate = 0
        caught_up(master, replica)
    finally:
        slow.close()


def test_the_delay_gathers_replicas_and_their_number_ends_it(start):
    master = start(["--repl-diskless-sync-delay", "600", "--repl-diskless-sync-max-replicas", "3"])
    replicas = [start(of_master(master.port)) for _ in range(2)]
    wait_until(lambda: states(master) == ["wait_bgsave"] * 2, 10)
    pass_time(0.3)
    assert states(master) == ["wait_bgsave"] * 2 and master.info("persistence")["rdb_saves"] == "0"
    replicas.append(start(of_master(master.port)))
    for r in replicas:
        linked(r)
    assert master.output().count("Starting BGSAVE for SYNC with target: replicas sockets") == 1
    master.config_set("repl-diskless-sync-max-replicas", 0)
    replicas.append(start(of_master(master.port)))
    wait_until(lambda: "wait_bgsave" in states(master), 10)
    master.config_set("repl-diskless-sync-delay", 0)
    linked(replicas[-1])


def test_a_replica_that_comes_while_a_file_is_saved_waits_for_that(start):
    master = start(FAST + ["--rdb-key-save-delay", "5000"])
    populate(master, 300)
    replica = start()
    master.redis().bgsave()
    replica.redis().replicaof("127.0.0.1", master.port)
    wait_until(lambda: states(master) == ["wait_bgsave"], 10)
    assert "Starting BGSAVE for SYNC" not in master.output()
    master.config_set("rdb-key-save-delay", 0)
    linked(replica)
    assert master.output().index("Background saving terminated with success") < master.output().index(
        "Starting BGSAVE for SYNC")


@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_a_child_that_is_killed_again_and_again(start, diskless):
    master = start(FAST + ["--rdb-key-save-delay", "5000", "--repl-diskless-sync", diskless])
    populate(master, 500)
    replica = start(of_master(master.port))
    for _ in range(3):
        def child():
            with open("/proc/%d/task/%d/children" % (master.pid, master.pid), encoding="ascii") as f:
                return [int(w) for w in f.read().split()]
        pid = wait_until(child, 10)[0]
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: pid not in child(), 10)
    assert master.redis().ping() and master.redis().dbsize() == 500
    master.config_set("rdb-key-save-delay", 0)
    linked(replica)
    assert replica.redis().dbsize() == 500


# ---- the replica's side ----

def test_a_replica_without_a_master(start):
    master = start()
    master.may_die = True
    master.stop()
    replica = start(of_master(master.port))
    info = replication(replica)
    assert (info["master_link_status"], info["master_last_io_seconds_ago"]) == ("down", "-1")
    assert info["master_sync_in_progress"] == "0" and "master_link_down_since_seconds" in info
    with replica.raw() as r:
        assert r.cmd("ROLE")[3] in (b"connect", b"connecting")


def test_directives_that_info_shows(start):
    master = start(FAST)
    replica = start(of_master(master.port) + ["--replica-announced", "no", "--replica-priority", "7",
                                              "--replica-read-only", "no"])
    linked(replica)
    info = replication(replica)
    assert [info[k] for k in ("replica_announced", "slave_priority", "slave_read_only")] == ["0", "7", "0"]
    replica.config_set("replica-announced", "yes", "slave-priority", 100, "slave-read-only", "yes")
    info = replication(replica)
    assert [info[k] for k in ("replica_announced", "slave_priority", "slave_read_only")] == ["1", "100", "1"]


def test_what_is_written_to_a_replica_stays_there(start):
    master = start(FAST)
    replica = start(of_master(master.port) + ["--replica-read-only", "no"])
    chained = start(of_master(replica.port))
    linked(replica)
    linked(chained)
    c = replica.redis()
    c.set("own", 1)
    c.rpush("list", 1, 2)
    offset = replication(replica)["slave_repl_offset"]
    master.redis().set("theirs", 1)
    caught_up(master, replica, chained)
    assert offset < replication(replica)["slave_repl_offset"]
    assert c.get("own") == b"1" and c.get("theirs") == b"1"
    assert master.redis().keys() == [b"theirs"] and chained.redis().keys() == [b"theirs"]
    replica.config_set("replica-read-only", "yes")
    with replica.raw() as r:
        assert r.cmd("SET", "own", 2) == "READONLY You can't write against a read only replica."
    with master.raw() as m:     # a full sync takes it away
        m.cmd("DEBUG", "CHANGE-REPL-ID")
        m.cmd("CLIENT", "KILL", "TYPE", "replica")
    wait_until(lambda: int(master.info("stats")["sync_full"]) >= 2, 10)
    caught_up(master, replica)
    assert c.keys() == [b"theirs"]


def test_a_replica_that_minds_its_own_maxmemory(start):
    master = start(FAST)
    replica = start(of_master(master.port) + ["--maxmemory-policy", "allkeys-random"])
    linked(replica)
    p = master.redis().pipeline(transaction=False)
    for i in range(3000):
        p.set("k%d" % i, "v" * 1000)
    p.execute()
    caught_up(master, replica)
    limit = int(replica.info("memory")["used_memory"]) - 1000000
    replica.config_set("maxmemory", limit)
    master.redis().set("more", "x")
    caught_up(master, replica)
    pass_time(0.3)
    assert replica.redis().dbsize() == 3001, "by default it leaves that to its master"
    replica.config_set("replica-ignore-maxmemory", "no")
    master.redis().set("more", "y")
    wait_until(lambda: int(replica.info("stats")["evicted_keys"]) > 0, 10)
    assert master.redis().dbsize() == 3001


def test_links_are_killed_by_their_type(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    with master.raw() as m, replica.raw() as r:
        for kind in ("replica", "slave"):
            assert m.cmd("CLIENT", "KILL", "TYPE", kind) == 1
            replica_is_back = lambda: replication(replica)["master_link_status"] == "up" and states(master) == ["online"]
            wait_until(replica_is_back, 10)
        assert m.cmd("CLIENT", "KILL", "TYPE", "master") == 0
        assert r.cmd("CLIENT", "KILL", "TYPE", "master") == 1
        wait_until(replica_is_back, 10)
        master.redis().set("k", 1)
        caught_up(master, replica)
        assert r.cmd("GET", "k") == b"1"
    assert master.info("stats")["sync_full"] == "1" and master.info("stats")["sync_partial_ok"] == "3"


def test_a_paused_replica_holds_the_stream(start):
    master = start(FAST)
    replica = start(of_master(master.port) + FAST)
    linked(replica)
    with master.raw() as m, replica.raw() as r:
        for how in (["WRITE"], ["ALL"]):
            m.cmd("SET", "k", "old")
            caught_up(master, replica)
            assert r.cmd("CLIENT", "PAUSE", 1500 if how == ["ALL"] else 100000, *how) == b"OK"
            m.cmd("SET", "k", "new")
            m.cmd("INCR", "n")
            assert m.cmd("WAIT", 1, 100) == 0
            if how == ["WRITE"]:
                assert r.cmd("GET", "k") == b"old" and r.cmd("CLIENT", "UNPAUSE") == b"OK"
            assert m.cmd("WAIT", 1, 10000) == 1 and r.cmd("GET", "k") == b"new"
        r.cmd("CLIENT", "PAUSE", 100000, "WRITE")       # a master's clients are no business of the old stream
        m.cmd("SET", "k", "lost")
        assert m.cmd("WAIT", 1, 100) == 0
        assert r.cmd("REPLICAOF", "NO", "ONE") == b"OK" and r.cmd("CLIENT", "UNPAUSE") == b"OK"
        assert r.cmd("SET", "k", "own") == b"OK" and r.cmd("GET", "k") == b"own" and r.cmd("GET", "n") == b"2"


# ---- peers that flood ----

def test_a_flood_of_replconf(start):
    master = start(FAST)
    with master.raw() as c:
        for _ in range(20):
            c.send(b"*3\r\n$8\r\nREPLCONF\r\n$4\r\ncapa\r\n$9\r\nnonsense!\r\n" * 5000)
        for _ in range(20 * 5000):
            assert c.read() == b"OK"
    replica = RawReplica(master)
    before = master.rss()
    for _ in range(20):
        replica.c.send(b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$1\r\n0\r\n" * 5000 + b"\n" * 50000)
    master.redis().set("k", 1)
    assert replica.commands(2) == ["select 0", "set k 1"]
    assert master.rss() - before < 50 * 1024 * 1024 and states(master) == ["online"]
    replica.close()


@pytest.mark.parametrize("ack", [b"9223372036854775807", b"1000000", b"-5"])
def test_an_acknowledgement_from_the_future(start, ack):
    """Tools that read the stream send any number. The link goes on, as with Redis."""
    master = start(FAST)
    replica = RawReplica(master)
    wait_until(lambda: states(master) == ["online"], 10)
    replica.c.send(b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$%d\r\n%s\r\n" % (len(ack), ack))
    master.redis().set("k", 1)
    assert replica.commands(2) == ["select 0", "set k 1"]
    assert states(master) == ["online"]
    replica.close()


def test_data_are_removed_when_the_image_for_a_replica_is_complete_but_not_sent(start):
    """What was sent of it is not taken for the whole: the replica gets another one."""
    master = start(FAST + ["--rdb-key-save-delay", "12000"])
    populate(master, 50)
    replica = start(of_master(master.port))
    wait_until(lambda: master.info("persistence")["rdb_bgsave_in_progress"] == "1", 10)
    with master.raw() as c:
        c.send(encode(["DEBUG", "SLEEP", "1"]) + encode(["FLUSHALL"]))
        assert [c.read(), c.read()] == [b"OK", b"OK"]
    linked(replica)
    assert replica.redis().dbsize() == 0
    assert "could not be loaded" not in replica.log() and "can't be read" not in replica.log()
