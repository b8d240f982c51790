"""rename-command: a command does under its new name what it did under its own, whoever sends it: a client, a master, a
Sentinel, the append-only file."""

import re

import pytest

import canon
from gen import sequence
from harness import Error, Server, wait_until
from replication_harness import of_master

SUFFIX = "-new"
DATA = ["bitmaps", "expire", "generic", "geo", "hashes", "hll", "lists", "sets", "sort", "streams", "strings", "zsets"]


@pytest.fixture(scope="module")
def arities():
    """{name: arity} of all commands."""
    server = Server().start()
    try:
        with server.raw() as c:
            return {row[0].decode(): row[1] for row in c.cmd("COMMAND")}
    finally:
        server.finish()


def all_renamed(arities):
    """As a configuration file; PING stays, the harness needs it."""
    return "".join("rename-command %s %s%s\n" % (name, name, SUFFIX) for name in arities if name != "ping")


def new_name(name, arities):
    return name + SUFFIX if name.lower() in arities and name.lower() != "ping" else name


def random_commands(arities, seed, n):
    known = {name.upper() for name in arities}
    steps = sequence.Generator(DATA, lambda name: name in known).steps(seed, n)
    return [args for _, args, kind in steps if kind == sequence.COMMAND and args[0].upper() != b"COMMAND"]


def renamed(args, arities):
    return [new_name(args[0].decode("latin-1"), arities).encode("latin-1")] + args[1:]


def as_plain(reply):
    return re.sub(b"(?i)-new", b"", reply)


def first_line(server, *args):
    """How the reply begins on a connection of its own."""
    with server.raw() as c:
        c.send(b"".join([b"*%d\r\n" % len(args), *(b"$%d\r\n%s\r\n" % (len(a), a.encode()) for a in args)]))
        data = b""
        while b"\r\n" not in data.lstrip(b"\n"):
            more = c.socket.recv(4096)
            if not more:
                break
            data += more
        return data.lstrip(b"\n").split(b"\r\n")[0]


@pytest.mark.ouro_only      # Redis takes a renamed PSYNC for SYNC, XREADGROUP for XREAD and HSET for HMSET
def test_every_command_answers_under_its_new_name(start, arities):
    plain, other = start(), start(conf=all_renamed(arities))
    assert len(arities) > 200
    for name, arity in sorted(arities.items()):
        n = max(abs(arity) - 1, int(arity < 0))     # SHUTDOWN gets a word that it refuses
        args = ["no", "one", "x", "y", "z", "w"][:n]
        want = first_line(plain, name, *args)
        got = first_line(other, new_name(name, arities), *args)
        if name in ("time", "lastsave", "info", "randomkey", "lolwut", "role", "sync"):
            want, got = want[:1], got[:1]
        assert as_plain(got) == want, (name, args)
        assert other.alive(), name


@pytest.mark.ouro_only      # as above
def test_random_commands_answer_under_their_new_names(start, arities):
    with start().raw() as plain, start(conf=all_renamed(arities)).raw() as other:
        for args in random_commands(arities, 1, 3000):
            plain.send(canon.resp.encode(args))
            other.send(canon.resp.encode(renamed(args, arities)))
            want, got = plain.read_frame(), other.read_frame()
            assert canon.same(args, want, as_plain(got)) or args[0].upper() == b"SPOP", args


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.ouro_only      # Redis does not know SELECT, MULTI or the DEL of an expired key by their own names
def test_a_replica_with_renamed_commands_follows(start, arities, seed):
    master = start(["--repl-diskless-sync-delay", "0"])
    replica = start(of_master(master.port), conf=all_renamed(arities))
    with master.raw() as c, replica.raw() as r:
        wait_until(lambda: b"master_link_status:up" in r.cmd("info-new", "replication"), what="link up")
        assert r.cmd("config-new", "RESETSTAT") == b"OK"    # The harness may have sent PING and INFO during the full sync.
        for args in random_commands(arities, seed, 1500):
            c.cmd(*args)
        c.cmd("SELECT", 3)
        c.cmd("SET", "{x}a", 1, "PX", 1)
        c.cmd("MULTI")
        c.cmd("SET", "{x}b", 1)
        c.cmd("XGROUP", "CREATE", "{x}s", "g", "$", "MKSTREAM")
        c.cmd("EXEC")
        assert c.cmd("WAIT", 1, 10000) == 1
        wait_until(lambda: c.cmd("GET", "{x}a") is None, what="expired")
        assert c.cmd("WAIT", 1, 10000) == 1
        assert r.cmd("debug-new", "DIGEST") == c.cmd("DEBUG", "DIGEST")
        assert r.cmd("info-new", "errorstats").count(b"errorstat_") == 0


@pytest.mark.ouro_only      # Redis cannot load what it writes for `SET k v EX 100` when SET is renamed
@pytest.mark.slow
def test_an_append_only_file_is_loaded_whatever_was_renamed(start, arities):
    server = start(["--appendonly", "yes"], conf="# nothing\n")
    with server.raw() as c:
        for args in random_commands(arities, 3, 1500):
            c.cmd(*args)
        digest = c.cmd("DEBUG", "DIGEST")
    server.stop()
    with open(server.conf_path, "w", encoding="utf-8") as f:
        f.write(all_renamed(arities))
    server.start()
    with server.raw() as c:
        assert c.cmd("debug-new", "DIGEST") == digest
        for args in random_commands(arities, 4, 1500):
            c.cmd(*renamed(args, arities))
        digest = c.cmd("debug-new", "DIGEST")
    server.stop()
    server.start()
    with server.raw() as c:
        assert c.cmd("debug-new", "DIGEST") == digest


def test_a_sentinel_commands_by_new_names(start, arities):
    master = start()
    server = start(conf=all_renamed(arities))
    with server.raw() as c:
        for target in (["127.0.0.1", master.port], ["NO", "ONE"]):
            assert c.cmd("multi-new") == b"OK"
            for args in (["slaveof", *target], ["config", "REWRITE"], ["client", "KILL", "TYPE", "normal"],
                         ["client", "KILL", "TYPE", "pubsub"]):
                assert c.cmd(args[0] + SUFFIX, *args[1:]) == b"QUEUED"
            assert c.cmd("exec-new")[:2] == [b"OK", b"OK"]
            assert c.cmd("role-new")[0] == (b"master" if target[0] == "NO" else b"slave")


def test_rules_of_users_name_commands_as_they_were(start, is_ouro):
    conf = 'rename-command CONFIG cfg\nrename-command DEBUG ""\nuser default on nopass ~* &* +@all -config -debug\n'
    server = start(conf=conf)
    with server.raw() as c:
        assert c.cmd("cfg", "GET", "port").startswith("NOPERM")
        assert c.cmd("ACL", "SETUSER", "u", "on", "nopass", "+config|get", "+select|0") == b"OK"
        assert c.cmd("AUTH", "u", "x") == b"OK"
        assert c.cmd("cfg", "GET", "port") == [b"port", b"%d" % server.port]
        assert isinstance(c.cmd("cfg", "SET", "maxmemory", 0), Error)
    with server.raw() as c:
        users = b"\n".join(c.cmd("ACL", "LIST"))
        assert b"+config|get" in users and b"+select|0" in users and b"cfg" not in users
        if is_ouro:     # what older versions saved
            assert c.cmd("ACL", "SETUSER", "u", "-@all", "+cfg|set") == b"OK"
            assert b"+config|set" in b"\n".join(c.cmd("ACL", "LIST"))


def test_a_removed_command_is_not_listed(start):
    with start().raw() as plain, start(conf='rename-command CONFIG ""\nrename-command GET fetch\n').raw() as c:
        assert c.cmd("COMMAND", "COUNT") == plain.cmd("COMMAND", "COUNT") - 1
        for listing in (["COMMAND"], ["COMMAND", "DOCS"], ["COMMAND", "LIST"]):
            want, got = ({row[0] if isinstance(row, list) else row for row in x.cmd(*listing) if row} for x in (plain, c))
            assert b"config" in want and b"get" in got
            assert want - got <= {b"config"} | {name for name in want if name.startswith(b"config|")}, listing
            assert b"config" not in got, listing
