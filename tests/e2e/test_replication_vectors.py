"""Recorded streams of Redis: what a client's commands become in ours, and what a replica makes of theirs."""

import json
import os
import re

import pytest

import harness
from harness import wait_until
from replication_harness import FAST, REDIS, FakeMaster, RawReplica, Redis, contents, handshake, of_master

VECTORS = os.path.join(os.path.dirname(__file__), "..", "vectors", "repl")
VERSIONS = sorted(d for d in os.listdir(VECTORS) if d.startswith("redis-"))


def read(version, name):
    with open(os.path.join(VECTORS, version, name), "rb") as f:
        return f.read()


# ---- what clients do becomes the same bytes ----

NOT_THERE = ("eval", "function", "script")       # no scripts yet
BY_TIME = {                                      # cases that a recorder acted out
    "blpop-wakes": None,
    "expire-active": [["SET", "ex", "1", "PX", "20"]],
    "expire-lazy-incr": [["SET", "ey", "1", "PX", "20"], ["DEBUG", "SLEEP", "0.1"], ["INCR", "ey"]],
}


def plain(text):
    """What differs per run: times, stream IDs, which members SPOP took, payloads."""
    text = re.sub(r"\b\d{13}-\d+", "ID", text)
    text = re.sub(r"\b1[789]\d{11}\b", "MS", text)
    text = re.sub(r"^(SREM \S+) .*", lambda m: m[1] + " x" * (len(text.split()) - 2), text)
    return re.sub(r"(?s)^(RESTORE \S+ \S+) .* (REPLACE ABSTTL)$", r"\1 \2", text)


def play(server, c, case):
    if case["label"] == "blpop-wakes":
        with server.raw() as waiting:
            waiting.send(harness.encode(["BLPOP", "bl", 0]))
            wait_until(lambda: server.info("clients")["blocked_clients"] == "1")
            c.cmd("RPUSH", "bl", "e")
            waiting.read()
        return
    expired = server.info("stats")["expired_keys"]
    for words in BY_TIME.get(case["label"]) or case["client"]:
        words = [c.cmd("DUMP", "l2") if w == "@dump" else str(w).encode("latin-1") for w in words]
        c.cmd(*words)
    if case["label"] == "expire-active":
        wait_until(lambda: server.info("stats")["expired_keys"] != expired, what="the key is deleted")


def joined(words):
    name, *rest = [w.decode("latin-1") for w in words]
    return " ".join([name.upper()] + rest)


@pytest.mark.ouro_only
def test_clients_commands_become_what_redis_makes_of_them(start):
    master = start(FAST)
    stream = RawReplica(master)
    wrong = []
    with master.raw() as c:
        c.cmd("SET", "end", "of the beginning")
        stream.commands(2)
        for case in json.loads(read("redis-7.2.6", "effects.json"))["effects"]:
            if case["label"].startswith(NOT_THERE):
                continue
            play(master, c, case)
            c.cmd("SET", "end", case["label"])
            got = []
            while not got or got[-1] != "SET end " + case["label"]:
                got.append(joined(stream.c.read(10)))
            got = [plain(line) for line in got[:-1] if line != "PING"]
            want = [plain(line) for line in case["stream"]]
            if case["label"] == "expire-lazy-incr":   # the recorder leaves the wrapping out
                got = [line for line in got if line not in ("MULTI", "EXEC")]
            if got != want:
                wrong.append((case["label"], got, want))
    stream.close()
    assert not wrong


# ---- a recorded stream is executed ----

def feed(version, rdb):
    """A master that plays a recording, and hears what is acknowledged."""
    facts = json.loads(read(version, "effects.json"))
    heard = []

    def talk(s, _):
        handshake(s, b"+FULLRESYNC %s %d\r\n$%d\r\n" % (facts["replid"].encode(), facts["start_offset"], len(rdb)) + rdb)
        stream = read(version, "stream.bin")
        for i in range(0, len(stream), 997):     # cut anywhere
            s.sendall(stream[i:i + 997])
        while True:
            data = s.recv(65536)
            if not data:
                return
            heard.append(data)
    return FakeMaster(talk), facts["end_offset"], heard


@pytest.mark.skipif(not REDIS, reason="no redis-server here")
@pytest.mark.parametrize("version", VERSIONS)
def test_a_recorded_stream_leaves_the_same_data_as_in_redis(start, version):
    held = []
    for make in (lambda port: start(of_master(port)), lambda port: Redis(of_master(port)).start()):
        master, end, heard = feed(version, read("redis-7.0.15", "full.rdb"))
        replica = make(master.port)
        try:
            wait_until(lambda: b"$%d\r\n%d\r\n" % (len(str(end)), end) in b"".join(heard), 20, what="offset %d" % end)
            assert replica.info("replication")["slave_repl_offset"] == str(end)
            data = contents(replica, dbs=range(16))
            data.pop((0, b"r"), None)            # a payload of 7.2 is none for 7.0
            held.append(data)
            errors = [line for line in replica.output().splitlines() if "sending an error to its master" in line]
            assert all("'FUNCTION'" in line.upper() or "RESTORE" in line.upper() for line in errors), errors
        finally:
            master.close()
            if isinstance(replica, Redis):
                replica.may_die = True
                replica.finish()
    assert held[0] == held[1]
    assert len(held[0]) > 5


def test_the_recorded_image_of_the_same_version_is_taken(start):
    master, end, heard = feed("redis-7.2.6", read("redis-7.2.6", "full.rdb"))
    replica = start(of_master(master.port))
    wait_until(lambda: b"$%d\r\n%d\r\n" % (len(str(end)), end) in b"".join(heard), 20)
    assert replica.info("replication")["master_link_status"] == "up"
    master.close()
