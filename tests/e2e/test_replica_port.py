"""The replica port looks like a replica of a standalone server, on any node."""

import re

import pytest

import releases
from discovery_harness import NAME, DiscoveryCluster, discovery_cluster, fields, follow, meet, refuses, wait_listed, wait_named
from gateway_harness import frozen, key_on
from harness import Closed, Error, encode, free_port, wait_until
from network import private_network
from strong_harness import wait_serving
from tls_harness import TlsRaw, context, tls_args

pytestmark = pytest.mark.ouro_only

WRITING_SCRIPT = "return redis.call('SET', KEYS[1], 'changed')"


@pytest.fixture(scope="module")
def nodes():
    with discovery_cluster(["--cluster-databases", 16]) as cluster:
        with cluster.nodes[0].gateway() as c:
            assert c.cmd("MSET", "a", 1, "b", 2) == b"OK" and c.cmd("XADD", "stream", "1-1", "f", "v") and c.cmd("WAIT", 2, 0) == 2
        yield list(cluster.nodes)


def hits(node):
    return int(node.info("stats")["keyspace_hits"])


def assert_rejects_writes(c, a="a", b="b"):
    c.send(b"".join(map(encode, [["GET", a], ["GET", b], ["SET", a, 9], ["SET", b, 9], ["GET", a], ["DEL", a, b], ["GET", b]])))
    assert [reply[:8] for reply in (c.read() for _ in range(7))] == [b"1", b"2", "READONLY", "READONLY", b"1", "READONLY", b"2"]
    for words in ["FLUSHALL"], ["BLPOP", a, 0], ["MSET", a, 9, b, 9], ["SWAPDB", 0, 1], ["FUNCTION", "FLUSH"]:
        assert c.cmd(*words).startswith("READONLY"), words
    assert c.cmd("MULTI") == b"OK" and c.cmd("SET", a, 9).startswith("READONLY") and c.cmd("EXEC").startswith("EXECABORT")
    for keys in [a], [b], [a, b]:
        assert isinstance(c.cmd("EVAL", WRITING_SCRIPT, len(keys), *keys), Error)
        assert isinstance(c.atomically(["GET", b], ["EVAL", WRITING_SCRIPT, len(keys), *keys])[1], Error)
    assert c.cmd("MGET", a, b) == [b"1", b"2"]


@pytest.mark.parametrize("index", [0, 1], ids=["master", "replica"])
def test_it_reports_the_role_of_a_replica_and_rejects_writes(nodes, index):
    master = nodes[0]
    with nodes[index].reader() as c:
        assert c.cmd("ROLE")[:4] == [b"slave", b"127.0.0.1", master.gateway_port, b"connected"]
        info = [line for line in c.cmd("INFO").decode().split() if line.startswith(("role", "master_host", "master_port", "master_link_status", "redis_mode"))]
        assert info == ["redis_mode:standalone", "role:slave", "master_host:127.0.0.1", "master_port:%d" % master.gateway_port,
                        "master_link_status:up"]
        assert_rejects_writes(c)
        assert c.cmd("EVAL", WRITING_SCRIPT, 1, "a").startswith("READONLY")
        assert c.cmd("RESET") == b"RESET" and c.cmd("SET", "a", 9).startswith("READONLY")
        assert c.cmd("HELLO", 3)[b"role"] == b"replica"


def test_a_replica_serves_reads_without_its_master(nodes):
    master, replica, _ = nodes
    with replica.reader() as c, frozen(master):
        assert c.cmd("GET", "a") == b"1" and c.cmd("MGET", "a", "b") == [b"1", b"2"] and c.cmd("DBSIZE") == 3
        assert c.atomically(["GET", "a"], ["GET", "b"]) == [b"1", b"2"]
        assert c.cmd("EVAL", "return redis.call('MGET', 'a', 'b')", 0) == [b"1", b"2"]
        assert sorted(c.cmd("SCAN", 0, "COUNT", 100)[1]) == sorted(c.cmd("KEYS", "*")) == [b"a", b"b", b"stream"]
        assert c.cmd("XREAD", "STREAMS", "stream", 0)[0][0] == b"stream"
        assert b"role:slave" in c.cmd("INFO") and c.cmd("ROLE")[0] == b"slave" and c.cmd("PING") == b"PONG"
        assert c.cmd("SELECT", 1) == b"OK" and c.cmd("GET", "a") is None


def test_reads_that_wait_or_are_cached_go_to_the_master(nodes):
    master, replica, _ = nodes
    with replica.reader() as c, master.gateway() as writer:
        c.send(encode(["XREAD", "BLOCK", 0, "STREAMS", "stream", "1-1"]))
        assert writer.cmd("XADD", "stream", "2-1", "f", "v") and c.read()[0][1][0][0] == b"2-1"
        c.cmd("HELLO", 3)
        assert c.cmd("CLIENT", "TRACKING", "ON", "OPTIN") == b"OK"
        before = hits(master)
        assert c.cmd("GET", "a") == b"1" and hits(master) == before
        assert c.cmd("CLIENT", "CACHING", "YES") == b"OK" and c.cmd("GET", "a") == b"1" and hits(master) == before + 1
        assert writer.cmd("SET", "a", 1) == b"OK" and c.read() == [b"invalidate", [b"a"]]


@pytest.mark.parametrize("call, kill", [(["EVAL", "while true do end", 0], "SCRIPT"), (["FCALL_RO", "spin", 0], "FUNCTION")], ids=["script", "function"])
def test_a_slow_script_blocks_no_other_reader_and_can_be_killed_on_the_same_port(nodes, call, kill):
    master, replica, _ = nodes
    library = "#!lua name=slow\nredis.register_function{function_name='spin', callback=function() while true do end end, flags={'no-writes'}}"
    replica.config_set("busy-reply-threshold", 10)
    with master.gateway() as writer, replica.reader() as script, replica.reader() as c:
        assert writer.cmd("FUNCTION", "LOAD", "REPLACE", library) == b"slow" and writer.cmd("WAIT", 2, 0) == 2
        script.send(encode(call))
        wait_until(lambda: str(replica.cmd("PING")).startswith("BUSY"))
        replies = [c.cmd("GET", "a"), c.cmd("MGET", "a", "b"), c.cmd(kill, "KILL")]
        replica.cmd(kill, "KILL")   # The other tests share this node.
        assert replies == [b"1", [b"1", b"2"], b"OK"] and isinstance(script.read(), Error)
    replica.config_set("busy-reply-threshold", 5000)


def test_permissions_apply(nodes):
    for node in nodes:
        assert node.cmd("ACL", "SETUSER", "limited", "on", ">p", "~a", "+@all", "(~stream +@all)") == b"OK"
    for node in nodes[:2]:
        with node.reader() as c:
            assert c.cmd("AUTH", "limited", "p") == b"OK" and c.cmd("GET", "a") == b"1" and c.cmd("GET", "b").startswith("NOPERM")
            assert c.cmd("EVAL", WRITING_SCRIPT, 1, "stream").startswith("READONLY")


def test_the_tls_port_serves_reads_and_is_named_only_to_tls_clients():
    with DiscoveryCluster(["--cluster-node-timeout", 60000]) as cluster:
        ports = [{name: free_port() for name in ("gateway", "gateway-replica", "discovery")} for _ in range(2)]
        master, replica = (cluster.add(args=[*tls_args(free_port()), *(word for name in own for word in ("--%s-tls-port" % name, own[name]))])
                           for own in ports)
        assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        follow(cluster, replica, master)
        wait_listed(cluster.nodes, [replica])
        with master.gateway() as writer, TlsRaw(ports[0]["discovery"]) as sentinel, TlsRaw(ports[1]["gateway-replica"]) as c:
            entry, = map(fields, sentinel.cmd("SENTINEL", "REPLICAS", NAME))
            assert [int(entry["port"]), int(entry["master-port"])] == [ports[1]["gateway-replica"], ports[0]["gateway"]]
            assert c.cmd("ROLE")[:3] == [b"slave", b"127.0.0.1", ports[0]["gateway"]]
            assert b"master_port:%d\r\n" % ports[0]["gateway"] in c.cmd("INFO", "replication")
            assert writer.cmd("MSET", "a", 1, "b", 2) == b"OK" and writer.cmd("WAIT", 1, 0) == 1
            assert_rejects_writes(c)
            with frozen(master):
                assert c.cmd("GET", "a") == b"1"
        with pytest.raises((OSError, Closed)), TlsRaw(ports[1]["gateway-replica"], context(None)) as anonymous:
            anonymous.cmd("GET", "a")
        replica.config_set("gateway-replica-port", 0)
        wait_until(lambda: set(master.listed("REPLICAS")) == {ports[1]["gateway-replica"]})


def test_a_loading_node_forwards_reads_and_keeps_its_discovery_port_closed():
    with discovery_cluster() as cluster:
        master, replica, _ = cluster.nodes
        with master.gateway() as writer:
            assert writer.cmd("MSET", *(word for i in range(100) for word in (i, "x" * 2000))) == b"OK" and writer.cmd("WAIT", 2, 0) == 2
            assert replica.cmd("CONFIG", "SET", "rdbcompression", "no") == replica.cmd("SAVE") == b"OK"
            replica.stop()
            assert writer.cmd("SET", 0, "new") == b"OK"
        replica.args += ["--key-load-delay", "200000", "--loading-process-events-interval-bytes", "1024"]
        replica.start(wait=False)
        wait_until(lambda: not refuses(replica.replica_port))
        with replica.reader() as c:
            assert c.cmd("GET", 0) == b"new" and replica.cmd("PING").startswith("LOADING")
        assert refuses(replica.discovery_port)
        wait_listed([master], cluster.nodes[2:])
        replica.crash()


def test_a_replica_beyond_the_staleness_limit_asks_its_master(nodes):
    master, replica, _ = nodes
    replica.config_set("replica-max-staleness-ms", 500)
    try:
        with replica.reader() as c:
            with frozen(master):
                wait_until(lambda: str(replica.cmd("DBSIZE")).startswith("STALE"))
                c.send(encode(["GET", "a"]))
                c.quiet(0.2)
            assert c.read() == b"1"
    finally:
        replica.config_set("replica-max-staleness-ms", 0)


def test_a_replica_is_neither_listed_nor_read_before_it_has_caught_up():
    with DiscoveryCluster(["--cluster-node-timeout", 60000]) as cluster:
        master, replica = cluster.add(args=["--repl-diskless-sync-delay", 1000]), cluster.add()
        assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        meet(cluster, replica)
        assert master.cmd("SET", "a", 1) == replica.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"
        wait_named(cluster.nodes, master)
        wait_until(lambda: master.listed("SENTINELS") and "sync" in str(master.cmd("DOCTOR")).lower(), 30, 0.1)
        with replica.reader() as c:
            assert c.cmd("GET", "a") == b"1" and master.listed("REPLICAS") == replica.listed("REPLICAS") == {}
            master.config_set("repl-diskless-sync-delay", 0)
            wait_listed(cluster.nodes, [replica])
            before = hits(master)
            assert c.cmd("GET", "a") == b"1" and hits(master) == before


def test_a_replica_that_cannot_reconnect_to_its_live_master_is_neither_read_nor_listed_in_an_election():
    with discovery_cluster(["--cluster-replica-no-failover", "yes"], timeout_ms=3000) as cluster:
        master, broken, other = cluster.nodes
        with master.gateway() as writer, broken.reader() as c:
            assert writer.cmd("SET", "a", 1) == b"OK" and writer.cmd("WAIT", 2, 0) == 2
            assert c.cmd("WATCH", "a") == c.cmd("UNWATCH") == b"OK"     # The gateway's own link logs in now.
            assert broken.cmd("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong") == b"OK"
            assert broken.cmd("CLIENT", "KILL", "TYPE", "master") == 1 and writer.cmd("SET", "a", 2) == b"OK"
            wait_until(lambda: c.cmd("GET", "a") == b"2", 30, what="the port forwards")
        wait_listed([other], [other])
        master.crash()
        seen = set()
        wait_until(lambda: seen.update(other.listed("REPLICAS")) or refuses(other.discovery_port), 60)
        assert seen == {other.replica_port}


def test_a_replica_stays_listed_while_it_reconnects():
    with discovery_cluster() as cluster:
        master, replica, other = cluster.nodes
        assert replica.cmd("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong") == b"OK"
        assert replica.cmd("CLIENT", "KILL", "TYPE", "master") == 1
        wait_until(lambda: "disconnected" in str(master.cmd("DOCTOR", "HEALTH")), 30)
        assert set(master.listed("REPLICAS")) == {replica.replica_port, other.replica_port}


def test_reads_continue_during_an_election():
    with discovery_cluster(["--cluster-replica-no-failover", "yes"], timeout_ms=20000) as cluster:
        master, replica, other = cluster.nodes
        with master.gateway() as writer:
            assert writer.cmd("SET", "a", 1) == b"OK" and writer.cmd("WAIT", 2, 0) == 2
        master.crash()
        wait_until(lambda: replica.cluster_info()["cluster_state"] == "fail", 60)
        with replica.reader() as c:
            assert c.cmd("GET", "a") == b"1"
        assert b"s_down,master" in replica.sentinel("MASTER", "mymaster") and len(replica.listed("REPLICAS")) == 2
        wait_named([replica, other], master)


def test_reads_in_strong_mode_see_every_acknowledged_write():
    with discovery_cluster(["--strong", "yes"]) as cluster:
        master, replica, _ = cluster.nodes
        with master.gateway() as writer, replica.reader() as c:
            for n in range(1, 200):
                assert writer.cmd("INCR", "n") == n and c.cmd("GET", "n") == b"%d" % n
            assert hits(replica) > 0


def test_a_replica_without_a_lease_forwards_a_read_instead_of_holding_its_reply():
    """A held reply would be discarded, with its connection, once the replica learns that the master has dropped it."""
    args = ["--strong", "yes", "--strong-timeout", 1000, "--cluster-node-timeout", 15000]
    with private_network() as network, discovery_cluster(args) as cluster:
        master, replica, other = cluster.nodes
        with master.gateway() as writer, replica.reader() as c:
            wait_serving(master, replica, other)
            assert writer.cmd("INCR", "n") == 1 and c.cmd("GET", "n") == b"1"
            stream_port, = re.findall(rb"laddr=\S+:(\d+)", replica.cmd("CLIENT", "LIST", "TYPE", "master"))
            network.cut_port("127.0.0.1", int(stream_port))
            assert writer.cmd("INCR", "n") == 2 and c.cmd("GET", "n") == b"2"
            network.heal()


def test_with_a_second_shard_it_forwards_and_discovery_follows_slot_0():
    with discovery_cluster(["--cluster-databases", 16]) as cluster:
        master, replica, _ = cluster.nodes
        a, b = key_on(0, shards=2), key_on(1, shards=2)
        with master.gateway() as writer, replica.reader() as c, master.reader() as on_master:
            assert writer.cmd("MSET", a, 1, b, 2) == b"OK" and writer.cmd("WAIT", 2, 0) == 2 and c.cmd("GET", a) == b"1"
            second = cluster.add()
            meet(cluster, second)
            cluster.wait_map()
            assert master.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 8191, "NODE", second.id()) == b"OK"
            wait_named(cluster.nodes, second)
            wait_listed(cluster.nodes, [])
            for reader in c, on_master:
                assert_rejects_writes(reader, a, b)
                assert reader.cmd("DBSIZE") == 2 and reader.cmd("ROLE")[2] == second.gateway_port


@releases.needs(releases.LATEST)
def test_a_master_without_a_discovery_port_is_named_and_takes_no_write_from_the_replica_port():
    with DiscoveryCluster([]) as cluster:
        gateway_port = free_port()
        master = cluster.add(releases.program(releases.LATEST), ["--gateway-port", gateway_port])
        master.gateway_port = gateway_port
        assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        node = cluster.add()
        meet(cluster, node)
        wait_named([node], master)
        assert master.cmd("SET", "a", 1) == master.cmd("SET", "b", 2) == b"OK"
        with node.reader() as c:
            assert_rejects_writes(c)
            follow(cluster, node, master)
            wait_listed([node], [node])
            assert_rejects_writes(c)
