"""TLS between servers: replication, the cluster bus, MIGRATE and Sentinel, together with real Redis 7 servers."""

import contextlib
import re
import shutil

import pytest

import harness
import tls_setups
from cluster import Node, key_slot
from harness import wait_until
from ports import free_port
from replication_harness import FAST, REDIS, Redis, caught_up, linked, of_master
from tls_harness import TlsRaw, at, context, tls_args

needs_redis = pytest.mark.skipif(not REDIS, reason="no redis-server here")
MAKES = [pytest.param(None, id="ours"), pytest.param(REDIS, id="redis", marks=needs_redis)]
PAIRS = [(None, None), pytest.param(REDIS, None, marks=needs_redis), pytest.param(None, REDIS, marks=needs_redis)]


@pytest.fixture
def member(start):
    """member(program, args) -> a server with TLS for replication."""
    made = []

    def make(program, args=(), **more):
        port = free_port()
        args = [*map(str, tls_args(port, replication="yes", **more)), *args]
        if program:
            server = Redis(args, program).start()
            made.append(server)
        else:
            server = start([*FAST, *args])
        server.tls_port = port
        return server
    yield make
    for server in made:
        server.may_die = True
        server.finish()


@pytest.mark.parametrize("first, second", PAIRS)
def test_replication(member, first, second):
    master = member(first)
    with master.raw() as m:
        assert m.cmd("SET", "big", b"x" * 3000000) == b"OK"
        replica = member(second, of_master(master.tls_port))
        linked(replica)
        for i in range(2000):
            m.send(harness.encode(["SET", "k%d" % i, i]))
        m.exactly(b"+OK\r\n" * 2000)
        caught_up(master, replica)
        assert "port=%d," % replica.tls_port in master.info("replication")["slave0"]
    with replica.raw() as r:
        assert r.cmd("GET", "k1999") == b"1999" and r.cmd("STRLEN", "big") == 3000000


def test_a_master_that_is_not_trusted(member):
    master = member(None)
    replica = member(None, of_master(master.tls_port), ca_cert_file=at("other-ca.crt"))
    replica.wait_log("certificate verify failed")
    master.wait_log("Error accepting a client connection: .*unknown ca")
    replica.config_set("tls-ca-cert-file", at("ca.crt"))
    linked(replica)


@pytest.mark.parametrize("first, second", PAIRS)
def test_migrate(member, first, second):
    """It uses TLS exactly when the cluster does, in a transaction as well."""
    source, target = member(first, cluster="yes"), member(second)
    with source.raw() as s, target.raw() as t:
        for name, size in (("a", 10), ("b", 500000)):
            assert s.cmd("SET", name, b"x" * size) == b"OK"
            assert s.cmd("MIGRATE", "127.0.0.1", target.tls_port, name, 0, 5000) == b"OK"
            assert t.cmd("STRLEN", name) == size
            assert s.cmd("SET", name, b"y" * size) == b"OK"
            assert s.cmd("MULTI") == b"OK"
            assert s.cmd("MIGRATE", "127.0.0.1", target.tls_port, name, 0, 5000, "REPLACE") == b"QUEUED"
            assert s.cmd("EXEC") == [b"OK"]
            assert t.cmd("GET", name) == b"y" * size and s.cmd("EXISTS", name) == 0
        source.config_set("tls-cluster", "no")
        assert s.cmd("SET", "c", 1) == b"OK"
        assert s.cmd("MIGRATE", "127.0.0.1", target.port, "c", 0, 5000) == b"OK"


@pytest.mark.parametrize("program", MAKES)
def test_cluster(program):
    """Two masters and a replica; clients get the port of their own kind."""
    nodes = []
    try:
        for make in (None, program, None):
            port = free_port()
            node = Node(make, [str(a) for a in tls_args(port, cluster="yes", replication="yes")])
            node.tls_port = port
            nodes.append(node.start())
        first, second, third = nodes
        assert first.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 8191) == b"OK"
        assert second.cmd("CLUSTER", "ADDSLOTSRANGE", 8192, 16383) == b"OK"
        for other in (second, third):
            assert first.cmd("CLUSTER", "MEET", "127.0.0.1", other.tls_port, other.bus_port) == b"OK"
        wait_until(lambda: all(n.cluster_info()["cluster_state"] == "ok" and len(n.nodes()) == 3 for n in nodes), 30)
        assert third.cmd("CLUSTER", "REPLICATE", second.id()) == b"OK"
        wait_until(third.in_sync, 30, what="the replica is in sync")
        assert third.info("replication")["master_port"] == str(second.tls_port)
        key = next(k for k in map(str, range(1000)) if key_slot(k.encode()) > 8191)
        with first.raw() as plain, TlsRaw(first.tls_port) as secure:
            for c, port in ((plain, "port"), (secure, "tls_port")):
                want = getattr(second, port)
                assert c.cmd("GET", key) == "MOVED %d 127.0.0.1:%d" % (key_slot(key.encode()), want)
                assert {range_[2][1] for range_ in c.cmd("CLUSTER", "SLOTS")} == {getattr(first, port), want}
                scripted = c.cmd("EVAL", "return redis.call('cluster', 'slots')", 0)
                assert {range_[2][1] for range_ in scripted} == {getattr(first, port), want}
                assert b" 127.0.0.1:%d@%d" % (want, second.bus_port) in c.cmd("CLUSTER", "NODES")
                shards = [dict(zip(n[::2], n[1::2])) for shard in c.cmd("CLUSTER", "SHARDS") for n in shard[3]]
                assert sorted((n[b"port"], n[b"tls-port"]) for n in shards) == sorted((n.port, n.tls_port) for n in nodes)
        with open(first.dir + "/nodes.conf", encoding="utf-8") as f:
            assert re.search(r" 127.0.0.1:%d@%d,,tls-port=%d," % (second.port, second.bus_port, second.tls_port), f.read())
        third.config_set("tls-replication", "no")       # counts at the next connect, whatever tls-cluster says
        assert third.info("replication")["master_port"] == str(second.tls_port)
        assert second.cmd("CLIENT", "KILL", "TYPE", "replica") == 1
        wait_until(lambda: third.in_sync() and third.info("replication")["master_port"] == str(second.port), 30,
                   what="the replica connects without TLS")
        assert third.log().count("this port speaks TLS only") < 5, "it learns the other port at once"
    finally:
        for node in nodes:
            node.finish()


def test_clients_with_tls_of_a_cluster_without():
    """tls-cluster is about the nodes; clients are still sent to the port of their own kind."""
    with contextlib.ExitStack() as stack:
        first, second = nodes = tls_setups.cluster(stack, cluster="no", replication="no").servers
        for secure in (False, True):
            ports = {n.tls_port if secure else n.port for n in nodes}
            with (TlsRaw(first.tls_port) if secure else first.raw()) as c:
                assert {range_[2][1] for range_ in c.cmd("CLUSTER", "SLOTS")} == ports
                assert c.cmd("GET", "a").startswith("MOVED 15495 127.0.0.1:%d" % (second.tls_port if secure else second.port))


def test_a_sentinel_renews_its_certificate(member, tmp_path):
    master = member(None)
    for end in (".crt", ".key"):
        shutil.copy(at("server" + end), tmp_path / ("mine" + end))
    with contextlib.ExitStack() as stack:
        sentinel = tls_setups.sentinel(stack, master, None, cert_file=tmp_path / "mine.crt", key_file=tmp_path / "mine.key",
                                       auto_reload_interval=1)
        with TlsRaw(sentinel.tls_port) as c:
            old = c.socket.getpeercert()["serialNumber"]
            for end in (".crt", ".key"):
                shutil.copy(at("rsa" + end), tmp_path / ("mine" + end))
            sentinel.wait_log("The TLS files were reloaded and apply to new connections")
            assert c.cmd("PING") == b"PONG"
        using = context()
        using.check_hostname = False
        with TlsRaw(sentinel.tls_port, using) as c:
            assert c.socket.getpeercert()["serialNumber"] != old


@pytest.mark.parametrize("program", MAKES)
def test_sentinel(member, program):
    """Two Sentinels, of both makes, find a master that speaks TLS only, its replica and each other."""
    master = member(program)
    linked(member(None, of_master(master.tls_port)))
    with contextlib.ExitStack() as stack:
        made = [tls_setups.sentinel(stack, master, make) for make in (None, program)]
        wait_until(lambda: all((s.state()["num-slaves"], s.state()["num-other-sentinels"], s.state()["flags"]) ==
                               ("1", "1", "master") for s in made), 40, 0.1, "all know all")
