"""Peers that vanish or lie at each step, disks that are full, readers that are too slow: told in the log, and nothing lost."""

import os
import resource
import signal
import socket
import time

import pytest

import harness
from harness import pass_time, wait_until
from replication_harness import (FAST, FakeMaster, Proxy, RawReplica, caught_up, handshake, linked, of_master,
                                 write_much)

ID = b"a" * 40


def own_data(client):
    """A replica that keeps retrying answers LOADING during each attempt."""
    return wait_until(lambda: (client.get("mine"), client.dbsize()))


def replication(server):
    return server.info("replication")


@pytest.fixture(scope="module")
def image():
    """A genuine payload: 50 keys."""
    server = harness.Server(FAST)
    server.may_die = True
    server.start()
    c = server.redis()
    for i in range(50):
        c.set("theirs%d" % i, "v" * 200 + str(i))
    rdb = RawReplica(server).rdb
    server.finish()
    return rdb


def read_until(s, word):
    seen = b""
    while word not in seen.upper():
        data = s.recv(65536)
        if not data:
            raise OSError("it went first")
        seen += data


def temporary(server):
    return [f for f in os.listdir(server.dir) if f.startswith("temp-")]


def steps_of(image):
    """What a master says before it is gone, step by step of the handshake and of the transfer."""
    full = b"+FULLRESYNC " + ID + b" 1\r\n"
    size = b"$%d\r\n" % len(image)
    return [
        lambda s: None,
        lambda s: read_until(s, b"PING"),
        lambda s: (read_until(s, b"PING"), s.sendall(b"+PO")),
        lambda s: (read_until(s, b"PING"), s.sendall(b"+PONG\r\n")),
        lambda s: (read_until(s, b"PING"), s.sendall(b"+PONG\r\n"), read_until(s, b"CAPA"), s.sendall(b"+OK\r\n")),
        lambda s: handshake(s, b""),
        lambda s: handshake(s, b"\n\n\n"),
        lambda s: handshake(s, full[:20]),
        lambda s: handshake(s, full),
        lambda s: handshake(s, full + size[:-2]),
        lambda s: handshake(s, full + size),
        lambda s: handshake(s, full + size + image[:len(image) // 2]),
        lambda s: handshake(s, full + size + image[:-1]),
        lambda s: handshake(s, full + b"$EOF:" + b"m" * 40 + b"\r\n" + image + b"m" * 39),
        lambda s: handshake(s, b"-LOADING later\r\n"),
        lambda s: handshake(s, b"-NOMASTERLINK later\r\n"),
    ]


@pytest.mark.ouro_only
@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_a_master_that_vanishes_at_any_step_changes_nothing(start, image, load):
    steps = steps_of(image)
    master = FakeMaster(lambda s, n: steps[(n - 1) % len(steps)](s))
    replica = start(["--repl-diskless-load", load, "--replica-empty-master-guard", "no"])
    c = replica.redis()
    c.set("mine", 1)
    c.execute_command("REPLICAOF", "127.0.0.1", master.port)
    for n in range(1, len(steps) + 2):
        wait_until(lambda: master.connections > n, 20, what="attempt %d" % (n + 1))
        assert own_data(c) == (b"1", 1), "step %d" % n
    master.close()
    assert replica.output().count("Next attempt in") >= len(steps)
    assert not [f for f in os.listdir(replica.dir) if f.startswith("temp-")]
    genuine = start(FAST)
    genuine.redis().set("theirs", 1)
    c.execute_command("REPLICAOF", "127.0.0.1", genuine.port)
    caught_up(genuine, replica)
    assert c.get("theirs") == b"1" and c.dbsize() == 1


@pytest.mark.ouro_only
def test_each_image_has_a_file_of_its_own(start, image):
    """The one before may not be renamed yet: it would take the place of the next, which is not whole."""
    syncs, names = 6, set()

    def talk(s, n):
        half = len(image) // 2
        handshake(s, b"+FULLRESYNC %040d 1\r\n$%d\r\n" % (n, len(image)) + image[:half])
        wait_until(lambda: set(temporary(replica)) - names, 5)      # the one before may still be there
        names.update(temporary(replica))
        s.sendall(image[half:])
        s.recv(1000)

    master = FakeMaster(talk)
    replica = start(["--replica-empty-master-guard", "no"])
    replica.redis().execute_command("REPLICAOF", "127.0.0.1", master.port)
    wait_until(lambda: master.connections > syncs, 20, what="a sync more; " + replica.output()[-1000:])
    master.close()
    assert len(names) >= syncs


UNREADABLE = ("of a version to come", "no image at all")     # another copy would be the same


def damaged(image):
    half = len(image) // 2
    return {
        "of a version to come": (b"REDIS0099" + image[9:], "RDB format version 99"),
        "a byte changed": (image[:half] + bytes([image[half] ^ 1]) + image[half + 1:], "could not be loaded"),
        "no image at all": (b"x" * len(image), "can't be read"),
        "cut, and said to be whole": (image[:half], "could not be loaded"),
    }


@pytest.mark.ouro_only
@pytest.mark.parametrize("load", ["disabled", "swapdb"])
@pytest.mark.parametrize("how", ["of a version to come", "a byte changed", "no image at all", "cut, and said to be whole"])
def test_a_damaged_image_leaves_the_old_data(start, image, how, load):
    bad, said = damaged(image)[how]
    answer = b"+FULLRESYNC " + ID + b" 1\r\n$%d\r\n" % len(bad) + bad
    master = FakeMaster(lambda s, _: (handshake(s, answer), pass_time(0.1)))
    replica = start(["--repl-diskless-load", load, "--replica-empty-master-guard", "no"])
    c = replica.redis()
    c.set("mine", 1)
    before = replication(replica)["master_replid"]
    c.execute_command("REPLICAOF", "127.0.0.1", master.port)
    attempts = 1 if how in UNREADABLE else 2
    wait_until(lambda: replica.output().count("The previous dataset was kept") >= attempts, 20, what="attempts that failed")
    assert ("repl_halt" in replication(replica)) == (how in UNREADABLE)
    master.close()
    assert own_data(c) == (b"1", 1)
    assert said in replica.output()
    assert replication(replica)["master_replid"] == before


@pytest.mark.ouro_only
def test_empty_lines_without_end_are_not_taken_for_a_sign_of_life(start):
    def talk(s, _):
        handshake(s, b"")
        for _ in range(20):
            s.sendall(b"\n" * 65536)
        pass_time(1)
    master = FakeMaster(talk)
    replica = start(of_master(master.port))
    replica.wait_log("it sent too many empty lines", timeout=20)
    assert replica.redis().ping()
    master.close()


# ---- disks that are full ----

def small_files(limit):
    def before_exec():
        resource.setrlimit(resource.RLIMIT_FSIZE, (limit, limit))
    return before_exec


def fill(server, n, size):
    c = server.redis()
    p = c.pipeline(transaction=False)
    for i in range(n):
        p.set("k%d" % i, os.urandom(size))
    p.execute()


@pytest.mark.ouro_only
def test_no_room_for_the_image_that_is_received(start):
    master = start(FAST)
    fill(master, 100, 10000)
    replica = start(["--replica-empty-master-guard", "no"], preexec=small_files(200000))
    c = replica.redis()
    c.set("mine", 1)
    c.execute_command("REPLICAOF", "127.0.0.1", master.port)
    replica.wait_log("File too large")
    replica.wait_log("The previous dataset was kept")
    assert own_data(c) == (b"1", 1)
    replica.config_set("repl-diskless-load", "swapdb")       # which needs none
    caught_up(master, replica)
    assert c.dbsize() == 100


@pytest.mark.ouro_only
def test_no_folder_for_the_image_that_is_received(start):
    master = start(FAST)
    fill(master, 10, 100)
    replica = start(["--replica-empty-master-guard", "no", "--enable-protected-configs", "yes"])
    folder = os.path.join(replica.dir, "data")
    os.mkdir(folder)
    replica.config_set("dir", folder)
    os.rmdir(folder)
    c = replica.redis()
    c.set("mine", 1)
    c.execute_command("REPLICAOF", "127.0.0.1", master.port)
    replica.wait_log("Can't start receiving the RDB from the master: No such file or directory")
    replica.wait_log("The previous dataset was kept. Next attempt in")
    assert own_data(c) == (b"1", 1)
    replica.config_set("dir", replica.dir)
    caught_up(master, replica)
    assert c.dbsize() == 10


@pytest.mark.ouro_only
def test_no_room_for_the_image_that_is_made(start):
    master = start(FAST + ["--repl-diskless-sync", "no"], preexec=small_files(200000))
    fill(master, 100, 10000)
    replica = start(of_master(master.port))
    master.wait_log("SYNC failed. BGSAVE child returned an error: File too large")
    assert master.redis().dbsize() == 100
    master.config_set("repl-diskless-sync", "yes")
    caught_up(master, replica)
    assert replica.redis().dbsize() == 100


@pytest.fixture
def slow_link():
    made = []

    def make(port):
        made.append(Proxy(port))
        return made[-1]
    yield make
    for p in made:
        p.close()


@pytest.mark.ouro_only
def test_no_room_for_the_spill_file(start, slow_link):
    master = start(FAST, preexec=small_files(2 * 1000 * 1000))
    slow = slow_link(master.port)
    replica = start(of_master(slow.port))
    linked(replica)
    slow.rate = 1000 * 1000
    write_much(master, 60)
    master.wait_log("Can't write the spill file: File too large")
    assert master.redis().ping()
    assert master.rss() < 200 * 1024 * 1024
    slow.rate = 0
    caught_up(master, replica, timeout=60)                   # by a copy of all
    with master.raw() as m, replica.raw() as r:
        assert m.cmd("DEBUG", "DIGEST") == r.cmd("DEBUG", "DIGEST")


@pytest.mark.ouro_only
def test_the_spill_file_leaves_the_disk_its_reserve(start, slow_link):
    master = start(FAST + ["--repl-backlog-spill-reserve", "8000000gb"])
    slow = slow_link(master.port)
    replica = start(of_master(slow.port))
    linked(replica)
    slow.rate = 1000 * 1000
    write_much(master, 60)
    text = r"Can't write the spill file: the disk has \d+ MB free and repl-backlog-spill-reserve is 8192000000 MB"
    master.wait_log(text)
    assert "repl-backlog-spill-reserve" in master.info("replication")["repl_spill_error"]
    assert master.rss() < 200 * 1024 * 1024
    master.config_set("repl-backlog-spill-reserve", 0)
    slow.rate = 0
    caught_up(master, replica, timeout=60)                   # by a copy of all
    wait_until(lambda: "repl_spill_error" not in master.info("replication"), 20)
    full = master.info("stats")["sync_full"]
    slow.rate = 1000 * 1000
    write_much(master, 60)
    wait_until(lambda: "repl_spilled_bytes" in master.info("replication"), 20)
    slow.rate = 0
    caught_up(master, replica, timeout=60)
    assert master.info("stats")["sync_full"] == full


# ---- readers that are too slow ----

@pytest.mark.ouro_only
def test_a_limit_that_somebody_set_closes_a_slow_replica(start, slow_link):
    master = start(FAST + ["--client-output-buffer-limit", "replica 4mb 0 0"])
    slow = slow_link(master.port)
    replica = start(of_master(slow.port))
    linked(replica)
    slow.rate = 500 * 1000
    write_much(master, 30)
    master.wait_log("over the hard limit of client-output-buffer-limit replica")
    slow.rate = 0
    caught_up(master, replica, timeout=60)
    assert int(master.info("stats")["sync_full"]) >= 2


# ---- reads while an image is loaded beside ----

def outgrow_the_backlog(master, replica):
    """The replica is away for so long that it needs a full sync, of the same history. Follow the master again to begin."""
    with master.raw() as m:
        m.cmd("CONFIG", "SET", "repl-backlog-spill-size", 0)        # Redis has none
        assert m.cmd("CONFIG", "SET", "repl-backlog-size", 16384) == b"OK"
        assert replica.redis().replicaof("127.0.0.1", 1) in (True, b"OK")
        wait_until(lambda: master.info("replication")["connected_slaves"] == "0", 10)
        for _ in range(50):
            m.cmd("SET", "late", "x" * 2000)


def test_the_old_data_are_served_while_the_new_are_loaded_beside(start):
    master = start(FAST + ["--rdb-key-save-delay", "300"])
    replica = start(["--repl-diskless-load", "swapdb"] + of_master(master.port))
    master.redis().set("old", 1)
    caught_up(master, replica)
    master.config_set("rdb-key-save-delay", "0")
    fill(master, 5000, 100)
    caught_up(master, replica)
    outgrow_the_backlog(master, replica)
    c = replica.redis()
    master.redis().delete("old", "late")
    master.config_set("rdb-key-save-delay", "300")
    c.replicaof("127.0.0.1", master.port)
    wait_until(lambda: replica.info("persistence")["async_loading"] == "1", 10)
    seen = 0
    while replica.info("persistence")["async_loading"] == "1":
        info = replica.info("persistence")
        assert info["loading"] == "0"
        seen += c.get("k1") is not None and c.dbsize() >= 5000
        with replica.raw() as r:
            assert r.cmd("SET", "a", 1).startswith("READONLY")
    assert seen > 3
    master.config_set("rdb-key-save-delay", "0")
    caught_up(master, replica)
    assert c.get("old") is None and c.dbsize() == 5000


@pytest.mark.parametrize("mode", ["disabled", "on-empty-db", "swapdb"])
def test_a_load_that_is_slowed_down_holds_up_nobody(start, mode):
    """key-load-delay sleeps at every key; the server answers between them, whatever way the image comes in."""
    master = start(FAST)
    with master.raw() as m:
        m.cmd("DEBUG", "POPULATE", 3000)
        digest = m.cmd("DEBUG", "DIGEST")
    replica = start(["--repl-diskless-load", mode])
    with replica.raw() as r:
        if mode == "swapdb":    # old data are served if they are of the same history
            r.cmd("REPLICAOF", "127.0.0.1", master.port)
            caught_up(master, replica)
            outgrow_the_backlog(master, replica)
            with master.raw() as m:
                digest = m.cmd("DEBUG", "DIGEST")
        r.cmd("CONFIG", "SET", "key-load-delay", 5000)
        assert r.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
        flag = "async_loading" if mode == "swapdb" else "loading"
        wait_until(lambda: replica.info("persistence")[flag] == "1", 10)
        loaded = []
        for _ in range(5):      # the whole takes 15 s
            begin = time.monotonic()
            loaded.append(int(replica.info("persistence").get("loading_loaded_bytes", -1)))
            assert r.cmd("GET", "key:1") == (b"value:1" if mode == "swapdb" else
                                             "LOADING Redis is loading the dataset in memory")
            loaded.append(time.monotonic() - begin)
        assert max(loaded[1::2]) < 5 and replica.info("persistence")[flag] == "1"
        wait_until(lambda: int(replica.info("persistence")["loading_loaded_bytes"]) > loaded[0], what="it goes on meanwhile")
        assert replica.info("replication")["master_sync_in_progress"] == "1"
        assert r.cmd("CONFIG", "SET", "key-load-delay", 0) == b"OK"
        caught_up(master, replica)
        assert r.cmd("DEBUG", "DIGEST") == digest


def test_data_of_another_history_are_not_served(start):
    master = start(FAST)
    with master.raw() as m:
        m.cmd("DEBUG", "POPULATE", 3000)
    replica = start(["--repl-diskless-load", "swapdb", "--key-load-delay", "5000"])
    with replica.raw() as r:
        r.cmd("SET", "own", 1)
        r.cmd("REPLICAOF", "127.0.0.1", master.port)
        wait_until(lambda: replica.info("persistence")["loading"] == "1", 10)
        assert r.cmd("GET", "own") == "LOADING Redis is loading the dataset in memory"
        assert r.cmd("CONFIG", "SET", "key-load-delay", 0) == b"OK"
        caught_up(master, replica)
        assert r.cmd("GET", "own") is None and r.cmd("DBSIZE") == 3000


@pytest.mark.parametrize("mode", ["on-empty-db", "swapdb"])
def test_a_slow_load_does_not_keep_the_server_from_ending(start, mode):
    master = start(FAST)
    with master.raw() as m:
        m.cmd("DEBUG", "POPULATE", 3000)
    replica = start(["--repl-diskless-load", mode, "--key-load-delay", "5000"] + of_master(master.port))
    wait_until(lambda: "1" in (replica.info("persistence")["async_loading"], replica.info("persistence")["loading"]), 10)
    replica.may_die = True
    replica.send_signal(signal.SIGTERM)
    assert replica.wait_exit() == 0
