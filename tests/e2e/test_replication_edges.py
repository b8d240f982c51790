"""Replication where it is rare: errors in the stream, disks that fail, what is done by DEBUG, files that stay or go."""

import os
import signal
import time

import pytest

import harness
from harness import pass_time, wait_no_snapshot, wait_until
from replication_harness import FAST, RawReplica, caught_up, linked, of_master


def replication(server):
    return server.info("replication")


def fill(server, n, size=10):
    c = server.redis()
    p = c.pipeline(transaction=False)
    for i in range(n):
        p.set("k%d" % i, "v" * size)
    p.execute()


def child_of(server):
    with open("/proc/%d/task/%d/children" % (server.pid, server.pid), encoding="ascii") as f:
        return f.read().split()


# ---- the link to the master, as a client ----

def test_the_link_is_a_client_of_its_own(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    with replica.raw() as c:
        line = dict(w.split("=", 1) for w in c.cmd("CLIENT", "LIST", "TYPE", "master").decode().split())
        assert b" flags=M " not in c.cmd("CLIENT", "LIST", "TYPE", "normal")
        wait_until(lambda: c.cmd("CLIENT", "LIST").count(b"\n") == 2, what="the closed connections are gone")
        assert c.cmd("CLIENT", "KILL", "TYPE", "normal") == 0    # Sentinel sends that to replicas
    assert (line["flags"], line["user"], line["addr"]) == ("M", "(superuser)", "127.0.0.1:%d" % master.port)


# ---- errors in the stream ----

def test_an_error_in_the_stream_is_told_and_counted(start, is_ouro):
    master = start(FAST)
    replica = start((["--replica-on-unknown-command", "ignore"] if is_ouro else []) + of_master(master.port))
    linked(replica)
    replica.redis().config_resetstat()      # The first PING may have got LOADING.
    with master.raw() as m:
        m.cmd("SET", "text", 1)
        assert m.cmd("DEBUG", "REPLICATE", "lpush", "text", "x") == b"OK"
        assert m.cmd("DEBUG", "REPLICATE", "nosuch", "command") == b"OK"
        assert m.cmd("DEBUG", "REPLICATE", "object", "no\nsuch", "x") == b"OK"
        assert m.cmd("DEBUG", "REPLICATE", "get") == b"OK"
        assert m.cmd("DEBUG", "REPLICATE", "set", "only-there", "1") == b"OK"
        caught_up(master, replica)
        assert m.cmd("EXISTS", "only-there") == 0
    assert replica.redis().get("only-there") == b"1"
    stats = replica.info("stats")
    assert (stats["unexpected_error_replies"], stats["total_error_replies"]) == ("4", "4")
    for text in ("WRONGTYPE Operation against", "unknown command 'nosuch'", "wrong number of arguments for 'get'"):
        assert text in replica.output()
    if is_ouro:     # Redis says '<unknown>'
        info = replica.info("replication")
        assert (info["slave_failed_commands"], info["slave_last_failed_command"]) == ("4", "get")
        for name in ("lpush", "nosuch", "object|no?such", "get"):
            assert "after processing the command '%s'" % name in replica.output()


@pytest.mark.parametrize("behavior", ["panic", "panic-on-replicas"])
def test_an_error_in_the_stream_ends_a_replica_that_shall_not_diverge(start, behavior):
    master = start(FAST)
    replica = start(["--propagation-error-behavior", behavior] + of_master(master.port))
    linked(replica)
    with master.raw() as m, replica.raw() as r:
        assert r.cmd("CONFIG", "SET", "replica-read-only", "no") == b"OK"
        m.cmd("SET", "text", 1)
        m.cmd("DEBUG", "REPLICATE", "lpush", "text", "x")
        caught_up(master, replica)           # one that writes itself may differ
        assert r.cmd("CONFIG", "SET", "replica-read-only", "yes") == b"OK"
        replica.may_die = replica.may_report = True
        m.cmd("DEBUG", "REPLICATE", "lpush", "text", "x")
        replica.wait_exit()
    assert "This replica panicked sending an error to its master after processing the command 'lpush'" in replica.output()


# ---- disks that fail ----

def unsaving_replica(start, master, *args):
    """A replica that was told to save and cannot: its folder is gone."""
    replica = start(["--save", "10000 1", *args] + of_master(master.port))
    linked(replica)
    folder = os.path.join(replica.dir, "data")
    os.mkdir(folder)
    with replica.raw() as r:
        assert r.cmd("CONFIG", "SET", "dir", folder) == b"OK"
        os.rmdir(folder)
        r.cmd("BGSAVE")
        wait_until(lambda: replica.info("persistence")["rdb_last_bgsave_status"] == "err")
        assert r.cmd("SET", "a", 1).startswith("MISCONF ")
        assert r.cmd("PING").startswith("MISCONF ")
        assert r.cmd("GET", "a") is None
    return replica


PROTECTED = ["--enable-protected-configs", "yes"]


def test_a_replica_that_cannot_save_what_it_is_sent_ends(start):
    master = start(FAST)
    replica = unsaving_replica(start, master, *PROTECTED)
    replica.may_die = replica.may_report = True
    master.redis().set("x", 1)
    replica.wait_exit()
    assert "Replica was unable to write command to disk." in replica.output()


def test_or_goes_on_if_told_to(start):
    master = start(FAST)
    replica = unsaving_replica(start, master, "--replica-ignore-disk-write-errors", "yes", *PROTECTED)
    c = master.redis()
    for i in range(5):
        c.set("x", i)
    p = c.pipeline(transaction=True)
    p.set("y", 1).incr("y").execute()
    caught_up(master, replica)
    assert replica.redis().get("y") == b"2"
    assert replica.output().count("Replica is applying a command even though it is unable to write to disk.") == 1
    replica.config_set("save", "")           # it could not end otherwise


# ---- files of a full sync ----

def test_the_image_of_the_master_becomes_the_replicas_file(start):
    master = start(FAST)
    fill(master, 100)
    replica = start(of_master(master.port))
    caught_up(master, replica)
    wait_until(lambda: [f for f in os.listdir(replica.dir) if f.endswith(".rdb")] == ["dump.rdb"])
    replica.may_die = True
    replica.send_signal(signal.SIGKILL)
    replica.wait_exit()
    master.redis().set("later", 1)
    replica.start()                          # with the data of its file, and on from there
    caught_up(master, replica)
    assert replica.redis().get("later") == b"1"
    assert (master.info("stats")["sync_full"], master.info("stats")["sync_partial_ok"]) == ("1", "1")


@pytest.mark.parametrize("points, there", [("", False), ("10000 1", True)])
def test_files_of_a_sync_go_where_nothing_else_is_saved(start, points, there):
    master = start(FAST + ["--repl-diskless-sync", "no", "--rdb-del-sync-files", "yes", "--save", points])
    fill(master, 100)
    replica = start(["--rdb-del-sync-files", "yes", "--save", points] + of_master(master.port))
    caught_up(master, replica)
    for server in (master, replica):
        wait_until(lambda: os.path.exists(os.path.join(server.dir, "dump.rdb")) == there)
        assert not [f for f in os.listdir(server.dir) if f.startswith("temp-")]


def test_a_save_under_way_ends_when_its_data_are_replaced(start):
    master, replica = start(FAST), start(["--rdb-key-save-delay", "1000"])
    fill(replica, 20000)
    fill(master, 10)
    with replica.raw() as r:
        r.cmd("BGSAVE")
        wait_until(lambda: child_of(replica))
        assert r.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
    caught_up(master, replica)
    wait_until(lambda: not child_of(replica))
    assert "pending RDB child running" in replica.output()
    wait_until(lambda: not [f for f in os.listdir(replica.dir) if f.startswith("temp-")])
    assert replica.redis().dbsize() == 10


# ---- FLUSHALL ----

@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_flushall_ends_the_child_of_a_full_sync(start, diskless):
    master = start(FAST + ["--repl-diskless-sync", diskless, "--rdb-key-save-delay", "500"])
    fill(master, 20000)
    replica = start(of_master(master.port))
    wait_until(lambda: child_of(master))
    master.config_set("rdb-key-save-delay", "0")
    began = time.monotonic()
    assert master.redis().flushall()
    caught_up(master, replica)
    assert time.monotonic() - began < 5      # the child would have taken 10 s
    assert replica.redis().dbsize() == 0


# ---- a replica that is written to ----

def test_keys_of_a_replicas_own_clients_expire_there(start):
    master = start(FAST)
    replica = start(["--replica-read-only", "no"] + of_master(master.port))
    linked(replica)
    m, r = master.redis(), replica.redis()
    m.set("masters", 1, px=100)
    caught_up(master, replica)
    writes = r.pipeline().set("own", 1, px=300).set("later", 1).pexpire("later", 300).set("kept", 1, px=300).persist("kept")
    assert writes.info("stats").execute()[-1]["slave_expires_tracked_keys"] == 2
    wait_until(lambda: r.dbsize() == 1)
    assert r.get("kept") == b"1"
    assert replica.info("stats")["slave_expires_tracked_keys"] == "0"
    assert master.redis().dbsize() == 0
    r.set("own", 1, ex=1000)
    assert replica.info("stats")["slave_expires_tracked_keys"] == "1"
    r.execute_command("REPLICAOF", "NO", "ONE")
    assert replica.info("stats")["slave_expires_tracked_keys"] == "0"


# ---- DEBUG ----

def test_a_write_on_a_replica_takes_nothing_from_a_key_that_has_expired(start):
    """The master's DEL is yet to come: the value is still there, hidden."""
    master = start(FAST)
    replica = start(["--replica-read-only", "no"] + of_master(master.port))
    linked(replica)
    writes = ((["SETRANGE", "k", 1, "x"], b"\0x"), (["SETBIT", "k", 7, 1], b"\1"), (["INCR", "k"], b"1"),
              (["SET", "k", "v", "KEEPTTL"], b"v"), (["APPEND", "k", "x"], b"x"))
    with master.raw() as m, replica.raw() as r:
        assert m.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0) == b"OK"
        for make in (["SET", "k", "hidden"], ["SET", "k", "hidden" * 100], ["RPUSH", "k", "hidden"]):
            for write, left in writes:
                m.cmd("DEL", "k"), m.cmd(*make), m.cmd("PEXPIRE", "k", 1)
                assert m.cmd("WAIT", 1, 10000) == 1
                wait_until(lambda: r.cmd("EXISTS", "k") == 0)
                r.cmd(*write)
                assert (r.cmd("GET", "k"), r.cmd("TTL", "k")) == (left, -1), (make, write)


def test_a_changed_id_is_another_history(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    before = replication(master)["master_replid"]
    with master.raw() as m:
        assert m.cmd("DEBUG", "CHANGE-REPL-ID") == b"OK"
        after = replication(master)
        assert after["master_replid"] != before and after["master_replid2"] == "0" * 40
        assert after["connected_slaves"] == "1"
        m.cmd("CLIENT", "KILL", "TYPE", "replica")
    wait_until(lambda: replication(replica)["master_replid"] == after["master_replid"], what="the new history")
    caught_up(master, replica)
    assert master.info("stats")["sync_full"] == "2"


def test_a_backlog_that_nobody_wants_ends_with_its_history(start):
    master = start(FAST + ["--repl-backlog-ttl", "1"])
    replica = start(of_master(master.port))
    linked(replica)
    before = replication(master)
    with replica.raw() as r:
        assert r.cmd("REPLICAOF", "NO", "ONE") == b"OK"
    wait_until(lambda: replication(master)["repl_backlog_active"] == "0", 15)
    after = replication(master)
    assert after["master_replid"] != before["master_replid"] and after["master_replid2"] == "0" * 40
    assert int(after["master_repl_offset"]) >= int(before["master_repl_offset"])
    assert replication(replica)["repl_backlog_active"] == "1"


@pytest.mark.ouro_only
def test_who_was_away_for_longer_than_the_backlog_gets_the_restarted_masters_data(start):
    """The master has saved everything; nobody listened, so that no history of bytes goes on."""
    master = start(FAST + ["--repl-backlog-ttl", "1"])
    replica = start(of_master(master.port))
    master.redis().set("k", 1)
    caught_up(master, replica)
    before = int(replication(master)["master_repl_offset"])
    replica.send_signal(signal.SIGSTOP)
    try:
        with master.raw() as m:
            m.cmd("CLIENT", "KILL", "TYPE", "replica")
            wait_until(lambda: replication(master)["repl_backlog_active"] == "0", 15)
            wait_no_snapshot(master)
            assert m.cmd("SET", "k", 2) == b"OK" and m.cmd("SAVE") == b"OK"
        master.may_die = True
        master.process.kill()
        master.process.wait()
        master.start()
        assert int(replication(master)["master_repl_offset"]) >= before
        assert replication(master)["repl_backlog_active"] == "0"
    finally:
        replica.send_signal(signal.SIGCONT)
    caught_up(master, replica)
    assert replica.redis().get("k") == b"2" and "repl_guard" not in replication(replica)


# ---- a role, an image, a file in the middle of what is executed ----

def test_an_image_asked_for_in_a_transaction_is_of_its_end(start):
    master = start(["--repl-diskless-sync-delay", "1000"])
    replica = start(of_master(master.port))
    wait_until(lambda: "state=wait_bgsave" in str(replication(master)), 15)
    m = master.redis()
    p = m.pipeline()
    p.incr("n")
    p.config_set("repl-diskless-sync-delay", 0)
    p.incr("n")
    assert p.execute()[::2] == [1, 2]
    caught_up(master, replica)
    assert replica.redis().get("n") == b"2"


def test_a_transaction_that_ends_a_mastership_is_not_lost(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    caught_up(master, replica)
    p = master.redis().pipeline()
    p.incr("n")
    p.execute_command("REPLICAOF", "127.0.0.1", replica.port)
    assert p.execute() == [1, b"OK"]
    wait_until(lambda: replica.redis().get("n") == b"1", what="the write before REPLICAOF")
    replica.redis().execute_command("REPLICAOF", "NO", "ONE")
    caught_up(replica, master)
    assert master.redis().get("n") == b"1"


def test_a_failover_in_a_transaction_takes_all_of_it_along(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    caught_up(master, replica)
    p = master.redis().pipeline()
    p.incr("n")
    p.execute_command("FAILOVER")
    p.incr("n")
    assert p.execute()[::2] == [1, 2]
    wait_until(lambda: replication(replica)["role"] == "master", 20)
    caught_up(replica, master)
    assert replica.redis().get("n") == master.redis().get("n") == b"2"


def test_a_replica_that_saves_knows_what_it_has_applied(start):
    """SAVE behind commands of the master's that came in the same turn: the file must not be older than it says."""
    master = start(FAST)
    replica = start(of_master(master.port))
    caught_up(master, replica)
    with replica.raw() as r, master.raw() as m:
        replica.send_signal(signal.SIGSTOP)
        try:
            assert m.cmd("INCR", "n") == 1
            pass_time(0.05)                 # so that it is there first
            r.send(b"SAVE\r\n")
        finally:
            replica.send_signal(signal.SIGCONT)
        assert r.read() == b"OK"
    replica.may_die = True
    replica.process.kill()
    replica.process.wait()
    replica.start()
    caught_up(master, replica)
    assert replica.redis().get("n") == b"1"


# ---- directives that change at run time ----

@pytest.mark.ouro_only
def test_a_staleness_limit_set_at_run_time_counts(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    with replica.raw() as r:
        assert r.cmd("CONFIG", "SET", "replica-max-staleness-ms", 300) == b"OK"
        master.send_signal(signal.SIGSTOP)
        try:
            wait_until(lambda: str(r.cmd("GET", "a")).startswith("STALE "), 10)
            assert r.cmd("CONFIG", "SET", "replica-max-staleness-ms", 0) == b"OK"
            assert r.cmd("GET", "a") is None
        finally:
            master.send_signal(signal.SIGCONT)


@pytest.mark.ouro_only
def test_a_full_sync_has_the_version_set_at_run_time(start):
    master = start(FAST)
    for version in "11", "10":
        master.config_set("rdb-save-version", version)
        assert RawReplica(master).rdb.startswith(b"REDIS00" + version.encode())


def test_an_output_limit_for_replicas_set_at_run_time_counts(start):
    master = start(FAST)
    reader = RawReplica(master)              # reads nothing from here on
    wait_until(lambda: replication(master)["connected_slaves"] == "1")
    master.config_set("client-output-buffer-limit", "replica 2mb 0 0")
    with master.raw() as c:
        for _ in range(40):
            assert c.cmd("SET", "a", "v" * 1000000) == b"OK"
    wait_until(lambda: replication(master)["connected_slaves"] == "0", 10)
    reader.close()


def test_a_port_set_at_run_time_is_announced(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    port = harness.free_port()
    replica.config_set("port", port)
    replica.port = port
    master.redis().execute_command("CLIENT", "KILL", "TYPE", "replica")
    wait_until(lambda: "port=%d," % port in replication(master).get("slave0", ""), 15)


# ---- WAIT ----

def test_wait_behind_migrate_counts_its_del(start):
    master, other = start(FAST), start()
    replica = start(of_master(master.port))
    linked(replica)
    with master.raw() as c:
        c.cmd("SET", "a", 1)
        assert c.cmd("WAIT", 1, 1000) == 1
        replica.send_signal(signal.SIGSTOP)
        try:
            assert c.cmd("MIGRATE", "127.0.0.1", other.port, "a", 0, 1000) == b"OK"
            assert c.cmd("WAIT", 1, 100) == 0
        finally:
            replica.send_signal(signal.SIGCONT)
        assert c.cmd("WAIT", 1, 5000) == 1
    assert replica.redis().get("a") is None


def test_many_clients_wait(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    clients = [master.raw() for _ in range(300)]
    replica.send_signal(signal.SIGSTOP)
    for i, c in enumerate(clients):
        c.send(harness.encode(["SET", "k%d" % i, i]) + harness.encode(["WAIT", 1 + i % 3, 0 if i % 3 == 0 else 3000]))
    wait_until(lambda: master.redis().exists(*["k%d" % i for i in range(300)]) == 300, what="all writes are done")
    replica.send_signal(signal.SIGCONT)
    for c in clients:
        assert c.read() == b"OK"
        assert c.read() == 1
        c.close()


# ---- full syncs and failovers ----

@pytest.mark.ouro_only
def test_a_snapshot_on_disk_has_the_offset_of_fullresync(start):
    master = start(FAST + ["--repl-diskless-sync", "no", "--rdbcompression", "no"])
    replica = start(of_master(master.port))
    linked(replica)
    with master.raw() as c:
        assert c.cmd("SET", "k", "v" * 200) == b"OK"
        assert c.cmd("WAIT", 2, 1) <= 1         # appends a GETACK, which the offset of a snapshot leaves out
        c.send(harness.encode(["PSYNC", "?", -1]))
        offset = int(c.read().split()[2])
        wait_until(lambda: master.info("persistence")["rdb_bgsave_in_progress"] == "0")
    with open(os.path.join(master.dir, "dump.rdb"), "rb") as f:
        assert b"repl-offset\xc1" + offset.to_bytes(2, "little") in f.read()


@pytest.mark.ouro_only
@pytest.mark.parametrize("aborted", [False, True])
def test_a_client_is_redirected_only_when_the_failover_has_ended(start, aborted):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    with master.raw() as admin, master.raw() as writer, master.raw() as reader, master.raw() as blocked:
        for c in writer, reader, blocked:
            assert c.cmd("CLIENT", "CAPA", "redirect") == b"OK"
        blocked.send(harness.encode(["BLPOP", "list", 0]))
        replica.send_signal(signal.SIGSTOP)
        try:
            assert admin.cmd("SET", "k", 1) == b"OK"
            assert admin.cmd("FAILOVER", "TO", "127.0.0.1", replica.port, "FORCE", "TIMEOUT", 1) == b"OK"
            wait_until(lambda: replication(master)["master_failover_state"] == "failover-in-progress")
            writer.send(harness.encode(["RPUSH", "list", "x"]))
            reader.send(harness.encode(["GET", "k"]))
            wait_until(lambda: master.info("clients")["blocked_clients"] == "3")
            if aborted:
                assert admin.cmd("FAILOVER", "ABORT") == b"OK"
        finally:
            replica.send_signal(signal.SIGCONT)
        replies = [c.read() for c in (writer, reader, blocked)]
    assert replies == ([1, b"1", [b"list", b"x"]] if aborted else ["REDIRECT 127.0.0.1:%d" % replica.port] * 3)
