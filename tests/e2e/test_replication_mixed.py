"""Ouro between genuine servers: chains, promotions, functions. VALKEY81: the program of Valkey 8.1, which speaks the protocol of
7.2 (tests/differential/get-oracles prints it); without it its half is skipped."""

import os
import random

import pytest

from harness import Error, pass_time, wait_no_snapshot, wait_until
from replication_harness import FAST, REDIS, Load, Redis, caught_up, contents, fill, linked, of_master

VALKEY = os.environ.get("VALKEY81")
MAKES = [pytest.param(REDIS, id="redis", marks=pytest.mark.skipif(not REDIS, reason="no redis-server here")),
         pytest.param(VALKEY, id="valkey81", marks=pytest.mark.skipif(not VALKEY, reason="no VALKEY81"))]


@pytest.fixture
def genuine():
    made = []

    def make(program, args=()):
        made.append(Redis(args, program).start())
        return made[-1]
    yield make
    for s in made:
        s.may_die = True
        s.finish()


def ids(server):
    info = server.info("replication")
    return info["master_replid"], info["master_replid2"]


@pytest.mark.parametrize("program", MAKES)
@pytest.mark.parametrize("middle", ["ouro", "genuine"])
def test_the_middle_of_a_chain_is_promoted_and_its_master_follows(start, genuine, program, middle):
    """Under load; nobody copies anything anew, and all hold the same."""
    def ouro(args=()):
        return start(FAST + ["--rdb-save-version", "auto", *args])

    def other(args=()):
        return genuine(program, args)
    ends, between = (other, ouro) if middle == "ouro" else (ouro, other)
    first = ends(["--repl-ping-replica-period", "3600"])    # Redis also sends PINGs during a pause.
    fill(first, 50)
    second = between(of_master(first.port))
    linked(second)
    third = ends(of_master(second.port))
    linked(third)
    with Load(first):
        caught = first.info("replication")["master_repl_offset"]
        while int(first.info("replication")["master_repl_offset"]) < int(caught) + 200000:
            pass
    with second.raw() as s, first.raw() as f:
        assert f.cmd("CLIENT", "PAUSE", 20000, "WRITE") == b"OK"      # nothing expires either
        caught_up(first, second, third)
        assert s.cmd("REPLICAOF", "NO", "ONE") == b"OK"
        assert f.cmd("REPLICAOF", "127.0.0.1", second.port) == b"OK"
        assert f.cmd("CLIENT", "UNPAUSE") == b"OK"
    with Load(second):
        linked(first)
        linked(third)
    pass_time(0.5)              # what expires does so
    caught_up(second, first, third)
    want = contents(second)
    assert contents(first) == want and contents(third) == want
    assert ids(first) == ids(second) == ids(third)
    stats = second.info("stats")
    assert (stats["sync_full"], stats["sync_partial_ok"]) == ("1", "2")


@pytest.mark.skipif(not VALKEY, reason="no VALKEY81")
def test_conditional_writes_of_valkey(start, genuine):
    """Its masters send SET with IFEQ as the client did."""
    master = genuine(VALKEY)
    replica = start(FAST + of_master(master.port))
    linked(replica)
    with master.raw() as m:
        assert m.cmd("SET", "k", 1) == b"OK" and m.cmd("SET", "k", 2, "IFEQ", 1) == b"OK"
        assert m.cmd("SET", "k", 3, "IFEQ", 1) is None
    caught_up(master, replica)
    assert replica.redis().get("k") == b"2" == master.redis().get("k")


@pytest.mark.ouro_only
@pytest.mark.parametrize("promoted", ["ouro", "redis"])
def test_a_planned_switch_copies_nothing(start, genuine, promoted):
    """The old master goes on with its PINGs for a while: bytes that the new one does not know, though the data are equal."""
    if promoted == "redis" and not REDIS:
        pytest.skip("no redis-server here")
    args = FAST + ["--rdb-save-version", "auto", "--repl-ping-replica-period", "1"]
    old = start(args)
    fill(old, 50)
    new = start(args + of_master(old.port)) if promoted == "ouro" else genuine(REDIS, of_master(old.port))
    third = start(args + of_master(old.port))
    caught_up(old, new, third)
    old.redis().set("last", 1)
    caught_up(old, new, third)
    with new.raw() as n:
        assert n.cmd("REPLICAOF", "NO", "ONE") == b"OK"
    here = int(new.info("replication")["master_repl_offset"])
    wait_until(lambda: int(old.info("replication")["master_repl_offset"]) > here + 14, 5, what="PINGs of the old master")
    new.redis().set("newer", 1)
    for follower in (old, third):
        with follower.raw() as f:
            assert f.cmd("REPLICAOF", "127.0.0.1", new.port) == b"OK"
    caught_up(new, old, third)
    assert contents(old) == contents(new) == contents(third)
    stats = new.info("stats")
    assert (stats["sync_full"], stats["sync_partial_ok"]) == ("0", "2")


@pytest.mark.parametrize("program", MAKES)
@pytest.mark.parametrize("ours", ["replica", "master"])
def test_passwords_and_announced_addresses(start, genuine, program, ours):
    def ouro(args):
        return start(FAST + ["--rdb-save-version", "auto", *args])

    def other(args):
        return genuine(program, args)
    master = (other if ours == "replica" else ouro)(["--requirepass", "secret"])
    replica = (ouro if ours == "replica" else other)(
        ["--masterauth", "wrong", "--replica-announce-ip", "10.9.8.7", "--replica-announce-port", "1234"] +
        of_master(master.port))
    replica.wait_log(r"Unable to AUTH to \w+: -WRONGPASS")
    replica.config_set("masterauth", "secret")
    linked(replica)
    with master.raw() as m:
        assert m.cmd("AUTH", "secret") == b"OK"
        wait_until(lambda: b"slave0:ip=10.9.8.7,port=1234,state=online" in m.cmd("INFO", "replication"), 10)
        assert m.cmd("ROLE")[2][0][:2] == [b"10.9.8.7", b"1234"]


@pytest.mark.skipif(not REDIS, reason="no redis-server here")
def test_a_user_who_may_only_replicate(start, genuine):
    master = genuine(REDIS)
    with master.raw() as m:
        assert m.cmd("ACL", "SETUSER", "copier", "on", ">pw", "+psync", "+replconf", "+ping") == b"OK"
        assert m.cmd("ACL", "SETUSER", "default", "resetpass", ">other") == b"OK"
        linked(start(["--masteruser", "copier", "--masterauth", "pw"] + of_master(master.port)))


LIBRARY = "#!lua name=%s\nredis.register_function{function_name='%s', callback=function() return %d end, flags={'no-writes'}}"


@pytest.mark.parametrize("program", MAKES)
def test_functions_pass_through(start, genuine, program):
    """Libraries come with the image and in the stream; who copies our data has them as the master does."""
    master = genuine(program)
    with master.raw() as m:
        for name in ("first", "gone", "changed"):
            assert m.cmd("FUNCTION", "LOAD", LIBRARY % (name, name, 1)) == name.encode()
        ouro = start(FAST + ["--rdb-save-version", "auto"] + of_master(master.port))
        linked(ouro)
        assert m.cmd("FUNCTION", "DELETE", "gone") == b"OK"
        assert m.cmd("FUNCTION", "LOAD", "REPLACE", LIBRARY % ("changed", "changed", 2)) == b"changed"
        assert m.cmd("FUNCTION", "LOAD", LIBRARY % ("later", "later", 3)) == b"later"
        caught_up(master, ouro)
        last = genuine(program, of_master(ouro.port))
        caught_up(master, ouro, last)
        with last.raw() as c:
            assert [c.cmd("FCALL_RO", name, 0) for name in ("first", "changed", "later")] == [1, 2, 3]
            assert isinstance(c.cmd("FCALL_RO", "gone", 0), Error)
        dump = m.cmd("FUNCTION", "DUMP")
        assert m.cmd("FUNCTION", "FLUSH") == b"OK"
        caught_up(master, ouro)
        after = genuine(program, of_master(ouro.port))
        caught_up(master, ouro, after)
        with after.raw() as c:
            assert c.cmd("FUNCTION", "LIST") == []
            assert m.cmd("FUNCTION", "RESTORE", dump) == b"OK"
            caught_up(master, ouro, after)
            assert c.cmd("FCALL_RO", "later", 0) == 3
            assert m.cmd("MULTI") == b"OK"              # one after the other there, too
            m.cmd("FUNCTION", "FLUSH")
            m.cmd("FUNCTION", "LOAD", LIBRARY % ("later", "later", 4))
            assert m.cmd("EXEC") == [b"OK", b"later"]
            caught_up(master, ouro, after)
            assert c.cmd("FCALL_RO", "later", 0) == 4
        ouro.config_set("save", "")
    wait_no_snapshot(ouro)
    with ouro.raw() as c:                       # they are saved with the data, and can be removed here
        assert c.cmd("SAVE") == b"OK" and c.cmd("REPLICAOF", "NO", "ONE") == b"OK"
        with open(os.path.join(ouro.dir, "dump.rdb"), "rb") as f:
            assert b"name=later" in f.read()
        assert c.cmd("FUNCTION", "DELETE", "later") == b"OK"
        assert c.cmd("FUNCTION", "DELETE", "later") == "ERR Library not found"
    assert "sending an error to its master" not in ouro.output()


@pytest.mark.skipif(not REDIS, reason="no redis-server here")
@pytest.mark.parametrize("victim", ["replica", "master"])
@pytest.mark.parametrize("ours", ["replica", "master"])
def test_killed_at_any_moment_of_a_sync(start, genuine, victim, ours):
    """And started again: in the end both hold the same, and nothing is left over."""
    rng = random.Random(3)
    slow = ["--rdb-key-save-delay", "200", "--rdb-save-version", "auto"]        # 1,000 keys: 0.2 s
    if ours == "master":
        master, replica = start(FAST + slow), genuine(REDIS)
    else:
        master, replica = genuine(REDIS, slow[:2]), start(["--replica-empty-master-guard", "no"])
    fill(master, 100)
    with master.raw() as m:
        assert m.cmd("SAVE") == b"OK"
    killed = replica if victim == "replica" else master
    killed.args += of_master(master.port) if victim == "replica" else []
    killed.may_die = True
    if victim == "master":
        with replica.raw() as r:
            r.cmd("REPLICAOF", "127.0.0.1", master.port)
    for i in range(6):
        pass_time(rng.random() * 0.3)
        killed.process.kill()
        killed.process.wait()
        killed.start()
        wait_until(lambda: killed.info("persistence")["loading"] == "0", 20)
        master.redis().set("again", i)
    caught_up(master, replica)
    assert contents(replica) == contents(master)
    if victim == "master":
        assert not [f for f in os.listdir(replica.dir) if f.startswith("temp-")]
