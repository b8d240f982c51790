"""Running deployments change their ports or switch to TLS, following the steps of docs/tls.md."""

import contextlib
import itertools
import re
import socket

import pytest

import tls_setups
from cluster import key_slot
from harness import BINARY, Error, wait_until
from ports import free_port
from replication_harness import FAST, linked, of_master
from test_sentinel import Sentinel
from tls_harness import TlsRaw, at, context

pytestmark = pytest.mark.ouro_only


def ask(server, *args):
    with server.raw() as c:
        return c.cmd(*args)


def open_tls(server):
    server.tls_port = free_port()
    server.config_set("tls-cert-file", at("server.crt"), "tls-key-file", at("server.key"), "tls-ca-cert-file", at("ca.crt"),
                      "tls-port", server.tls_port)


def cluster_of(start, masters, replicas=0, fixed_bus=False):
    """Nodes; `bus` is their bus port. The replicas follow the first master.

    The timeout is long, so that a busy machine has time to switch all nodes."""
    nodes = []
    for i in range(masters + replicas):
        bus = free_port() if fixed_bus else 0
        node = start([*FAST, "--cluster-enabled", "yes", "--cluster-port", bus, "--cluster-node-timeout", 300000])
        node.bus = bus or node.port + 10000
        node.slots = range(16384 * i // masters, 16384 * (i + 1) // masters) if i < masters else None
        if node.slots:
            assert ask(node, "CLUSTER", "ADDSLOTSRANGE", node.slots[0], node.slots[-1]) == b"OK"
        for other in nodes:
            assert ask(other, "CLUSTER", "MEET", "127.0.0.1", node.port, node.bus) == b"OK"
        nodes.append(node)
    connected(nodes)
    for node in nodes[masters:]:
        assert ask(node, "CLUSTER", "REPLICATE", ask(nodes[0], "CLUSTER", "MYID")) == b"OK"
        linked(node)
    return nodes


def addresses(node, state):
    """(plain port, bus port) of the nodes whose line in CLUSTER NODES goes on with `state`."""
    found = re.findall(r":(\d+)@(\d+)\S* " + state, ask(node, "CLUSTER", "NODES").decode())
    return {(int(port), int(bus)) for port, bus in found}


def connected(nodes):
    want = {(n.port, n.bus) for n in nodes}
    wait_until(lambda: all(addresses(n, r"(?:myself,)?(?:master|slave) \S+ 0 .* connected") == want and
                           b"cluster_state:ok" in ask(n, "CLUSTER", "INFO") for n in nodes), 30, what="all reach all")


def reconnected(nodes):
    for node, other in itertools.permutations(nodes, 2):
        assert ask(node, "DEBUG", "CLUSTERLINK", "KILL", "TO", ask(other, "CLUSTER", "MYID")) == b"OK"
    connected(nodes)


def serves(nodes):
    """Each master takes a write, and all other nodes redirect a plain client to its plain port."""
    for master in (n for n in nodes if n.slots):
        key = next(k for k in range(100) if key_slot(k) in master.slots)
        for node in nodes:
            want = b"OK" if node is master else "MOVED %d 127.0.0.1:%d" % (key_slot(key), master.port)
            assert ask(node, "SET", key, 1) == want


@pytest.mark.parametrize("fixed_bus", [False, True], ids=["derived bus port", "cluster-port"])
def test_a_cluster_serves_while_it_changes_to_tls_and_back(start, fixed_bus):
    nodes = cluster_of(start, 3, 1, fixed_bus)
    master, replica = nodes[0], nodes[-1]
    for node in nodes:
        open_tls(node)
    wait_until(lambda: all(repr(ask(n, "CLUSTER", "SHARDS")).count("tls-port") == 4 for n in nodes), 30,
               what="all know the TLS ports")
    for value, port in (("yes", "tls_port"), ("no", "port")):
        for node in nodes:
            node.config_set("tls-cluster", value, "tls-replication", value)
            node.bus = node.bus if fixed_bus else getattr(node, port) + 10000
            for _ in range(10):
                serves(nodes)
        connected(nodes)
        assert all(int(n.info("tls")["tls_handshakes"]) >= 3 for n in nodes), "the plain links were replaced"
        ask(master, "CLIENT", "KILL", "TYPE", "replica")
        wait_until(lambda: replica.info("replication")["master_port"] == str(getattr(master, port)), what="the other port")
        linked(replica)
        reconnected(nodes)
        serves(nodes)
    assert master.info("stats")["sync_full"] == "1"


def test_a_new_port_is_announced_and_the_bus_follows_it(start):
    nodes = cluster_of(start, 2)
    for node in nodes * 2:
        port = free_port()
        node.config_set("port", port)
        node.port, node.bus = port, port + 10000
        connected(nodes)
    reconnected(nodes)
    serves(nodes)


def test_the_bus_stays_if_its_new_port_is_taken(start):
    nodes = cluster_of(start, 2)
    with contextlib.ExitStack() as stack:
        for node in nodes:
            open_tls(node)
            stack.enter_context(socket.create_server(("127.0.0.1", node.tls_port + 10000)))
            node.config_set("tls-cluster", "yes")
            node.wait_log("Can't move the cluster bus to port %d .* remains on port %d" % (node.tls_port + 10000, node.bus))
        reconnected(nodes)
        serves(nodes)


def test_a_refused_change_leaves_the_bus_alone(start):
    first, second = nodes = cluster_of(start, 2)
    for change in (["tls-cluster", "yes"], ["port", second.port], ["port", free_port(), "tls-cluster", "yes"]):
        assert isinstance(ask(first, "CONFIG", "SET", *change), Error)
    reconnected(nodes)
    assert not re.search("(The|move the) cluster bus", first.log())


def test_a_bus_whose_announced_port_is_fixed_stays_with_a_warning(start):
    node, = cluster_of(start, 1)
    open_tls(node)
    node.config_set("cluster-announce-bus-port", node.bus, "tls-cluster", "yes")
    node.wait_log(r"\(cluster-announce-bus-port is set\), so it remains on port %d. Set cluster-port before the next restart" % node.bus)


def test_a_handshake_that_ends_after_the_change_makes_no_link(start):
    node, = cluster_of(start, 1, fixed_bus=True)
    open_tls(node)
    node.config_set("tls-cluster", "yes")
    with socket.create_connection(("127.0.0.1", node.bus), 10) as early:
        TlsRaw(node.bus).close()    # accepted after `early`
        node.config_set("tls-cluster", "no")
        with context().wrap_socket(early, server_hostname="localhost") as link:
            assert link.recv(1) == b""


def test_ports_that_clients_are_told(start):
    node, = cluster_of(start, 1)
    open_tls(node)
    node.config_set("cluster-announce-tls-port", 1234)
    assert ask(node, "CLUSTER", "SLOTS")[0][2][1] == node.port
    with TlsRaw(node.tls_port) as c:
        assert c.cmd("CLUSTER", "SLOTS")[0][2][1] == 1234
        assert c.cmd("CONFIG", "SET", "port", 0) == b"OK"
        assert b":1234@%d" % node.bus in c.cmd("CLUSTER", "NODES")
        assert b"port" not in c.cmd("CLUSTER", "SHARDS")[0][3][0]


@pytest.mark.slow
def test_sentinels_are_replaced_by_ones_with_tls(start):
    master = start(FAST)
    replica = start([*FAST, *of_master(master.port)])
    linked(replica)
    with contextlib.ExitStack() as stack:
        old = [tls_setups.begun(stack, Sentinel(master, BINARY), None) for _ in range(2)]
        wait_until(lambda: all(s.state()["num-other-sentinels"] == "1" for s in old), 40, 0.1, "they know each other")
        for server in (master, replica):
            open_tls(server)
        for sentinel in old:
            assert ask(sentinel, "SENTINEL", "SET", "cache", "quorum", 100, "failover-timeout", 2000000000) == b"OK"
        for server in (master, replica):
            server.config_set("tls-replication", "yes")
        assert ask(replica, "REPLICAOF", "127.0.0.1", master.tls_port) == b"OK"
        linked(replica)
        new = [tls_setups.sentinel(stack, master, watched="cache-tls") for _ in range(2)]
        wait_until(lambda: all((s.state()["num-slaves"], s.state()["num-other-sentinels"]) == ("1", "1") for s in new), 40,
                   0.1, "all know all")
        for sentinel in old:
            assert sentinel.state()["port"] == str(master.port)
            sentinel.may_die = True
            sentinel.stop()
        assert master.info("stats")["sync_full"] == "1"
        master.may_die = True
        master.stop()
        wait_until(lambda: all(s.state()["port"] == str(replica.tls_port) for s in new), 60, 0.1, "a failover")
