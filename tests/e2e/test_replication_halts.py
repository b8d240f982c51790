"""A replica never diverges silently from its master after an unsupported command or an unreadable snapshot."""

import os
import struct
import threading

import pytest

from harness import encode, wait_until
from replication_harness import FAST, FakeMaster, Redis, caught_up, handshake, linked, of_master

pytestmark = pytest.mark.ouro_only
LAST_CHOICE = "2147483647"


def info(server):
    return server.info("replication")


def halted(replica):
    wait_until(lambda: "repl_halt" in info(replica), what="repl_halt; " + replica.output()[-1500:])
    return info(replica)


def send(master, *commands):
    """In one piece, so that they arrive as one."""
    with master.raw() as m:
        assert m.cmd("MULTI") == b"OK"
        for c in commands:
            m.cmd("DEBUG", "REPLICATE", *c)
        m.cmd("EXEC")


def test_the_first_unknown_command_is_healed_by_a_copy_and_the_next_waits(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    master.redis().set("a", 1)
    caught_up(master, replica)
    with master.raw() as m:
        m.cmd("DEBUG", "REPLICATE", "nosuch", "x")
    wait_until(lambda: info(replica).get("slave_forced_syncs") == "1")
    caught_up(master, replica)
    assert master.info("stats")["sync_full"] == "2"
    assert (info(replica).get("repl_halt"), info(replica)["slave_priority"]) == (None, "100")
    with master.raw() as m:
        m.cmd("DEBUG", "REPLICATE", "nosuch", "x")
        m.cmd("SET", "b", 2)
    state = halted(replica)
    assert state["repl_halt"] == "unknown command 'nosuch'"
    assert 50 < int(state["repl_halt_ends_in_seconds"]) <= 60
    assert (state["master_link_status"], state["slave_priority"]) == ("down", LAST_CHOICE)
    assert (state["slave_failed_commands"], state["slave_last_failed_command"]) == ("1", "nosuch")
    c = replica.redis()
    assert (c.get("a"), c.get("b")) == (b"1", None)     # an older state of the master, and a true one
    assert "A full sync with master 127.0.0.1:%d is required" % master.port in replica.output()
    replica.config_set("replica-on-unknown-command", "ignore")
    caught_up(master, replica)
    assert c.get("b") == b"2"
    assert master.info("stats")["sync_full"] == "2"     # it went on from where it had stopped
    assert info(replica)["slave_priority"] == LAST_CHOICE
    replica.config_set("replica-on-unknown-command", "resync")      # and now it is to be equal
    wait_until(lambda: master.info("stats")["sync_full"] == "3" or "repl_halt" in info(replica))


def test_an_error_that_the_master_had_as_well_is_none(start):
    """Redis and Valkey replicate PFCOUNT when it fails at a damaged value."""
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    with master.raw() as m:
        m.cmd("SET", "hll", b"HYLL\x01" + b"\0" * 10 + b"\x80" + b"\xff")
        assert m.cmd("PFCOUNT", "hll").startswith("INVALIDOBJ")
        assert m.cmd("DEBUG", "REPLICATE", "PFCOUNT", "hll") == b"OK"
    caught_up(master, replica)
    assert replica.info("stats")["unexpected_error_replies"] == "1"
    assert "slave_failed_commands" not in info(replica) and master.info("stats")["sync_full"] == "1"


def test_a_replica_that_is_upgraded_goes_on_where_it_had_stopped(start):
    master = start(FAST)
    replica = start(["--replica-on-unknown-command", "stop"] + of_master(master.port))
    linked(replica)
    with master.raw() as m:
        m.cmd("DEBUG", "REPLICATE", "nosuch", "x")
        m.cmd("SET", "b", 2)
    halted(replica)
    with replica.raw() as r:
        r.send(encode(["SHUTDOWN", "SAVE"]))
        replica.wait_exit()
    replica.args += ["--replica-on-unknown-command", "ignore"]     # as if it knew the command now
    replica.start()
    caught_up(master, replica)
    assert replica.redis().get("b") == b"2"
    stats = master.info("stats")
    assert (stats["sync_full"], stats["sync_partial_ok"]) == ("1", "1")


@pytest.mark.parametrize("transaction", [False, True])
def test_a_stopped_replica_waits_for_the_operator(start, transaction):
    master = start(FAST)
    replica = start(["--replica-on-unknown-command", "stop"] + of_master(master.port))
    linked(replica)
    with master.raw() as m:
        m.cmd("SET", "text", 1)
        if transaction:
            send(master, ["set", "half", 1], ["lpush", "text", "x"], ["set", "c", 1])
        else:
            m.cmd("DEBUG", "REPLICATE", "lpush", "text", "x")
        m.cmd("SET", "b", 2)
    state = halted(replica)
    assert state["repl_halt"].startswith("command 'lpush' failed with 'WRONGTYPE")
    assert "repl_halt_ends_in_seconds" not in state
    assert state["master_link_status"] == "down" and state["slave_priority"] == LAST_CHOICE
    c = replica.redis()
    assert (c.get("text"), c.get("b")) == (b"1", None)
    replica.config_set("replica-serve-stale-data", "no")
    with replica.raw() as r:
        assert r.cmd("GET", "text").startswith("MASTERDOWN")
        assert r.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
    caught_up(master, replica)
    assert c.get("b") == b"2" and c.get("half") is None
    assert "repl_halt" not in info(replica)
    assert master.info("stats")["sync_full"] == "2"


def test_a_snapshot_of_an_unknown_format_is_not_asked_for_again(start):
    image = b"REDIS0099\xff" + struct.pack("<Q", 0)
    asked = []

    def talk(s, n):
        handshake(s, b"+FULLRESYNC " + b"a" * 40 + b" 1\r\n$%d\r\n" % len(image) + image)
        asked.append(n)
        s.recv(1000)

    master = FakeMaster(talk)
    replica = start()
    replica.redis().set("ours", 1)
    with replica.raw() as r:
        assert r.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
        state = halted(replica)
        assert state["repl_halt"] == "Can't handle RDB format version 99"
        assert 50 < int(state["repl_halt_ends_in_seconds"]) <= 60
        assert replica.redis().get("ours") == b"1"
        assert r.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
        wait_until(lambda: len(asked) == 2)
        halted(replica)
    assert ("can't be read: Can't handle RDB format version 99. The previous dataset was kept. "
            "Retrying in 60 s") in replica.output()
    master.close()


def image(*parts):
    return b"REDIS0010" + b"".join(parts) + b"\xff" + b"\0" * 8


def vector_set(key):
    """A key of the module type "vectorset", as Redis 8 writes it."""
    letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
    number = 0
    for c in "vectorset":
        number = number << 6 | letters.index(c)
    return b"\x07" + bytes([len(key)]) + key + b"\x81" + struct.pack(">Q", number << 10) + b"\0"


def function(source):
    return b"\xf5" + bytes([0x40, len(source)]) + source


@pytest.mark.parametrize("has, text", [
    (vector_set(b"v"), 'unsupported value type: vector set (Redis 8), key "v"'),
    (b"\xfe\x10\x00\x01a\x011", "the file uses database 16, but this server has only 16"),
    (function(b"#!lua name=new\nredis.new_call()"), "cannot load a function library"),
], ids=["type", "database", "function"])
def test_a_first_copy_that_cannot_be_loaded_leaves_the_old_data(start, has, text):
    """In all databases, with their functions, and the server's own replica stays as it is."""
    copy = image(b"\x00\x06theirs\x011", has)

    def talk(s, n):
        asked_psync(s, b"+FULLRESYNC " + b"a" * 40 + b" 1\r\n$%d\r\n" % len(copy) + copy)
        while s.recv(1000):
            pass

    master = FakeMaster(talk)
    replica = start(FAST)
    last = start(of_master(replica.port))
    with replica.raw() as r:
        for words in (["SET", "ours", 1], ["FUNCTION", "LOAD", "#!lua name=f\nredis.register_function('f', function() end)"],
                      ["SELECT", 9], ["SET", "ours", 9]):
            r.cmd(*words)
        caught_up(replica, last)
        assert r.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
        assert text in halted(replica)["repl_halt"]
        assert [r.cmd("GET", "ours"), r.cmd("SELECT", 0), r.cmd("GET", "ours"), r.cmd("GET", "theirs")] == \
            [b"9", b"OK", b"1", None]
        assert len(r.cmd("FUNCTION", "LIST")) == 1
        assert "Flushing old data" not in replica.output() and "The previous dataset was kept" in replica.output()
        assert r.cmd("REPLICAOF", "NO", "ONE") == b"OK"
    caught_up(replica, last)
    assert (last.redis().get("ours"), replica.info("stats")["sync_full"]) == (b"1", "1")
    master.close()


def asked_psync(s, answer):
    """Answers each question, INFO too, and PSYNC by `answer`. Returns the arguments of PSYNC."""
    seen = b""
    while b"\r\nPSYNC\r\n" not in seen:
        data = s.recv(65536)
        if not data:
            return []
        seen += data
        s.sendall(b"+PONG\r\n" * data.count(b"PING") + b"+OK\r\n" * data.count(b"REPLCONF") +
                  b"-NOPERM no\r\n" * data.count(b"INFO"))
    s.sendall(answer)
    return seen.split(b"PSYNC\r\n")[-1].split()[1::2]


def test_data_stay_when_the_copy_for_a_failed_command_cannot_be_loaded(start):
    """They are all there is for a failover, and the master is not asked for one copy after the other. It never lets the
    replica go on from where it stopped."""
    string = b"\x00\x04ours\x011"
    copies = []

    def talk(s, n):
        copy = image(string) if n == 1 else image(string, vector_set(b"v"))
        asked_psync(s, b"+FULLRESYNC " + b"a" * 40 + b" 1\r\n$%d\r\n" % len(copy) + copy)
        copies.append(n)
        if n == 1:
            s.sendall(encode(["NOSUCH", "v"]))
        while s.recv(1000):
            pass

    master = FakeMaster(talk)
    replica = start(["--replica-empty-master-guard", "no"] + of_master(master.port))
    wait_until(lambda: "vector set" in info(replica).get("repl_halt", "") or len(copies) > 3)
    assert 50 < int(info(replica)["repl_halt_ends_in_seconds"]) <= 60
    with replica.raw() as r:
        assert r.cmd("REPLICAOF", "NO", "ONE") == b"OK"
        assert r.cmd("GET", "ours") == b"1"
    master.close()


def test_the_stream_goes_on_when_no_copy_can_be_loaded(start):
    """The replica has no key at first: a copy that can't be loaded must not cost it its place in the stream. A replica of it
    need not copy it for each command."""
    nosuch, set_b = encode(["NOSUCH", "v"]), encode(["SET", "b", 2])
    asked, more = [], threading.Event()

    def talk(s, n):
        full = b"+FULLRESYNC " + b"a" * 40
        answer = {1: full + b" 1\r\n$%d\r\n" % len(image()) + image() + nosuch,
                  2: full + b" %d\r\n$%d\r\n" % (1 + len(nosuch), len(image(vector_set(b"v")))) + image(vector_set(b"v")),
                  3: b"+CONTINUE\r\n" + nosuch + set_b + nosuch}
        asked.append(asked_psync(s, answer.get(n, b"-ERR no\r\n")))
        if n == 3 and more.wait(10):
            s.sendall(nosuch + encode(["SET", "c", 3]))
        while s.recv(1000):
            pass

    master = FakeMaster(talk)
    replica = start(FAST + of_master(master.port))
    wait_until(lambda: info(replica).get("slave_failed_commands") == "2")
    assert replica.redis().get("b") == b"2"
    state = info(replica)
    assert (state["master_link_status"], state["slave_priority"]) == ("up", LAST_CHOICE)
    assert state["repl_omitted"] == "NOSUCH" and "repl_halt" not in state
    assert "vector set" in state["repl_omitted_reason"] and 'key "v"' in state["repl_omitted_reason"]
    assert 800 < int(state["repl_omitted_copy_in_seconds"]) <= 900
    assert asked == [[b"?", b"-1"], [b"?", b"-1"], [b"a" * 40, b"2"]]
    assert "Replication continues without the commands that fail here" in replica.output()
    last = start(of_master(replica.port))
    linked(last)
    more.set()
    wait_until(lambda: last.redis().get("c") == b"3", what=last.output()[-1500:])
    assert info(last)["repl_omitted"] == "NOSUCH"
    assert replica.info("stats")["sync_full"] == "1"
    master.close()


@pytest.mark.parametrize("transaction", [False, True])
def test_writes_to_a_database_that_is_not_here_change_no_other(start, transaction):
    """SELECT fails, and no copy can be loaded: what follows must not be executed in the database before."""
    master = start(FAST)
    replica = start(["--databases", 2, *FAST, *of_master(master.port)])
    linked(replica)
    with master.raw() as m:
        assert m.cmd("SET", "a", "zero") == b"OK"
        for words in [["MULTI"]] * transaction + [["SELECT", 3], ["SET", "a", "three"]] + [["EXEC"]] * transaction:
            assert m.cmd(*words) in (b"OK", b"QUEUED", [b"OK", b"OK"])
    wait_until(lambda: "database 3" in info(replica).get("repl_halt", "") + info(replica).get("repl_omitted_reason", ""))
    wait_until(lambda: "repl_halt" in info(replica) or info(replica)["master_link_status"] == "up")
    assert replica.redis().get("a") == b"zero"
    assert "repl_omitted" not in info(replica)


@pytest.mark.parametrize("files", [["--save", ""], ["--appendonly", "yes"], ["--save", "900 1"]],
                         ids=["none", "aof", "rdb"])
def test_commands_for_a_missing_database_are_left_out(start, files):
    """Also behind a link that was cut, a restart, and a replica in between, when no SELECT comes again."""
    master = start(["--databases", 32, *FAST])
    replica = start(["--replica-on-unknown-command", "ignore", *FAST, *files, *of_master(master.port)])
    linked(replica)
    with master.raw() as m:
        for words in (["SET", "a", 0], ["SELECT", 20], ["SET", "a", 20], ["EVAL", "redis.call('SET', 'b', 1)", 0]):
            m.cmd(*words)
        caught_up(master, replica)
        state = info(replica)
        assert (state["slave_failed_commands"], state["slave_last_failed_command"]) == ("3", "set")
        assert "The master writes to database 20, which this server does not have" in replica.output()
        last = start(["--databases", 32, *of_master(replica.port)])
        linked(last)
        replica.redis().client_kill_filter(_type="master")
        m.cmd("SET", "c", 20)
        caught_up(master, replica, last)
        with replica.raw() as r:
            r.send(encode(["SHUTDOWN"]))
            replica.wait_exit()
        replica.start()
        m.cmd("SET", "d", 20)
        m.cmd("FLUSHDB")
        caught_up(master, replica, last)
        assert info(replica)["slave_priority"] == LAST_CHOICE
        assert m.cmd("SELECT", 0) == b"OK" and m.cmd("SET", "e", 0) == b"OK"
    caught_up(master, replica, last)
    for server in replica, last:
        assert {k: server.redis().get(k) for k in server.redis().keys()} == {b"a": b"0", b"e": b"0"}
    assert master.info("stats")["sync_full"] == "1"


def test_the_rest_of_a_transaction_with_a_missing_database_is_executed(start):
    master = start(FAST)
    replica = start(["--replica-on-unknown-command", "ignore", *of_master(master.port)])
    linked(replica)
    send(master, ["select", 20], ["set", "a", 20], ["select", 1], ["set", "b", 1], ["select", 0], ["set", "c", 0])
    caught_up(master, replica)
    assert (replica.redis().keys(), replica.redis(db=1).keys()) == ([b"c"], [b"b"])
    assert info(replica)["slave_failed_commands"] == "2"


def test_commands_for_keys_that_were_skipped_are_omitted(start):
    nosuch, set_b = encode(["NOSUCH", "v"]), encode(["SET", "b", 2])

    def talk(s, n):
        asked_psync(s, b"+FULLRESYNC " + b"a" * 40 + b" 1\r\n$%d\r\n" % len(image(vector_set(b"v"))) +
                    image(vector_set(b"v")) + nosuch + set_b)
        while s.recv(1000):
            pass

    master = FakeMaster(talk)
    replica = start(["--rdb-skip-unsupported-keys", "yes"] + of_master(master.port))
    linked(replica)
    wait_until(lambda: replica.redis().get("b") == b"2", what=replica.output()[-1500:])
    state = info(replica)
    assert (state["master_link_status"], state["slave_priority"], master.connections) == ("up", LAST_CHOICE, 1)
    assert "the last full sync skipped keys" in state["repl_omitted_reason"]
    master.close()


def test_a_replica_of_redis_8_with_vector_sets_becomes_equal_when_they_are_gone(start):
    if "REDIS86" not in os.environ:
        pytest.skip("REDIS86 is not set")
    master = Redis(program=os.environ["REDIS86"]).start()
    try:
        replica = start(of_master(master.port))
        linked(replica)
        with master.raw() as m:
            for args in (["SET", "a", 1], ["VADD", "v", "VALUES", 1, 1, "e"], ["SET", "b", 2]):
                m.cmd(*args)
            wait_until(lambda: "repl_omitted" in info(replica))
            caught_up(master, replica)
            assert replica.redis().get("b") == b"2"
            with replica.raw() as r:
                r.send(encode(["SHUTDOWN", "SAVE"]))
                replica.wait_exit()
            replica.start()         # its file says that the data lack a command
            linked(replica)
            assert info(replica)["repl_omitted"] == "before the restart"
            assert info(replica)["slave_priority"] == LAST_CHOICE
            assert master.info("stats")["sync_full"] == "1"      # a copy would be in vain
            m.cmd("DEL", "v")
            port = master.port
        with replica.raw() as r:
            assert r.cmd("REPLICAOF", "127.0.0.1", port) == b"OK"
        wait_until(lambda: "repl_omitted" not in info(replica))
        caught_up(master, replica)
        assert (info(replica)["slave_priority"], replica.redis().dbsize()) == ("100", 2)
        assert master.info("stats")["sync_full"] == "2"
    finally:
        master.finish()
