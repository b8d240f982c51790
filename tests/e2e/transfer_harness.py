"""Servers and data comparisons for the tests of ouro-slots backup, restore and import."""

import contextlib
import threading

import pytest

from cluster import Cluster
from harness import Error, encode
from slots_tool import form

LIBRARY = "#!lua name=library\nredis.register_function('one', function() return 1 end)"
FAR = 2 ** 42
READS = {b"string": ("GET",), b"list": ("LRANGE", 0, -1), b"set": ("SMEMBERS",), b"hash": ("HGETALL",),
         b"zset": ("ZRANGE", 0, -1, "WITHSCORES"), b"stream": ("XRANGE", "-", "+"), b"ReJSON-RL": ("JSON.GET",),
         b"none": ("GET",)}


@pytest.fixture(name="make")
def make_fixture():
    """make() starts a standalone server, and make(n) a cluster with n shards. Both are returned as a Cluster."""
    with contextlib.ExitStack() as stack:
        def make(shards=0, *args, replicas=0, program=None, conf=None):
            if not shards:
                return stack.enter_context(Cluster(1, program, ["--cluster-enabled", "no", *args], conf))
            own = [] if program else ["--cluster-databases", "4"]
            args = [*own, "--cluster-node-timeout", "15000", *args]
            return form(stack.enter_context(Cluster(shards * (1 + replicas), program, args, conf)), replicas)
        yield make


def address(servers):
    return servers.alive()[0].address


def pipeline(connection, commands):
    connection.send(b"".join(map(encode, commands)))
    return [connection.read() for _ in commands]


def masters(servers):
    return [node for node in servers.alive() if node.info("replication")["role"] == "master"]


def write(servers, commands, db=0):
    """Each master gets all commands, and accepts those for its slots."""
    for node in masters(servers):
        with node.raw() as c:
            replies = pipeline(c, [("SELECT", db), *commands])
        assert not [r for r in replies if isinstance(r, Error) and not r.startswith("MOVED")]


def sample(n=20):
    commands = [("FUNCTION", "LOAD", "REPLACE", LIBRARY), ("SET", b"binary\0\r\n", b"\0\xff"), ("SET", "", ""),
                ("SADD", "large", *("member%d" % i for i in range(1000))), ("SETRANGE", "long", 300000, "x")]
    for i in range(n):
        commands += [("SET", "s%d" % i, i), ("SET", "ttl%d" % i, "x", "PXAT", FAR + i), ("RPUSH", "l%d" % i, "a", i),
                     ("HSET", "h%d" % i, "f", i), ("PEXPIREAT", "h%d" % i, FAR), ("ZADD", "z%d" % i, i, "m"),
                     ("XADD", "x%d" % i, "1-1", "f", i)]
    return commands


def read_node(c):
    """Maps the database and name of each key to its value and expiration time."""
    found = {}
    for line in c.cmd("INFO", "keyspace").decode().split()[2:]:
        db = int(line[2:line.index(":")])
        keys = pipeline(c, [("SELECT", db), ("KEYS", "*")])[1]
        kinds = pipeline(c, [("TYPE", key) for key in keys])
        values = pipeline(c, [(READS[kind][0], key, *READS[kind][1:]) for key, kind in zip(keys, kinds)])
        for key, kind, value, ttl in zip(keys, kinds, values, pipeline(c, [("PEXPIRETIME", key) for key in keys])):
            value = set(value) if kind == b"set" else dict(zip(value[::2], value[1::2])) if kind == b"hash" else value
            found[db, key] = (kind, value, ttl)
    return found


def contents(servers):
    """The keys of all masters, and their function libraries, which must be the same on each."""
    found = {}
    for node in masters(servers):
        with node.raw() as c:
            found.update(read_node(c))
            libraries = sorted(library[-1] for library in c.cmd("FUNCTION", "LIST", "WITHCODE"))
        assert found.setdefault("libraries", libraries) == libraries
    return found


@contextlib.contextmanager
def repeating(step, period=0.002):
    """Calls step in a thread until the block ends."""
    stop, errors = threading.Event(), []

    def run():
        try:
            while not stop.wait(period):
                step()
        except Exception as e:
            errors.append(e)
    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert not errors
