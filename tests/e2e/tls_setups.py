"""Deployments that use TLS internally: a pair, a cluster and Sentinels. Each stops when its `stack` is closed."""

from cluster import Node
from harness import BINARY, Server, wait_until
from ports import free_port
from replication_harness import FAST, linked, of_master
from test_sentinel import Sentinel
from tls_harness import tls_args

NAME = "cache"      # of the master that Sentinels watch


class Place:
    """What a client is told. ports: where it begins; replica: None or a server that has all, too; name: Sentinels know the master."""

    def __init__(self, servers, ports, replica=None, name=None):
        self.servers = servers
        self.ports = ports
        self.replica = replica
        self.name = name
        self.is_cluster = len(ports) > 1 and not name


def begun(stack, server, port):
    stack.callback(server.finish)
    server.tls_port = port
    return server.start()


def member(stack, *args):
    port = free_port()
    return begun(stack, Server([*FAST, *tls_args(port, replication="yes"), *args]), port)


def node(stack):
    server = member(stack)
    return Place([server], [server.tls_port])


def pair(stack):
    master = member(stack)
    replica = member(stack, *of_master(master.tls_port))
    linked(replica)
    return Place([master, replica], [master.tls_port], replica)


def cluster(stack, **more):
    nodes = []
    more = {"cluster": "yes", "replication": "yes", **more}
    for _ in range(2):
        port = free_port()
        nodes.append(begun(stack, Node(None, [str(a) for a in tls_args(port, **more)]), port))
    first, second = nodes
    assert first.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 8191) == b"OK"
    assert second.cmd("CLUSTER", "ADDSLOTSRANGE", 8192, 16383) == b"OK"
    assert first.cmd("CLUSTER", "MEET", "127.0.0.1", second.tls_port if more["cluster"] == "yes" else second.port,
                     second.bus_port) == b"OK"
    wait_until(lambda: all(n.cluster_info()["cluster_state"] == "ok" for n in nodes), 30, what="the cluster is up")
    return Place(nodes, [n.tls_port for n in nodes])


def sentinel(stack, master, program=None, watched=NAME, conf="", **more):
    """One that watches a master with TLS; program: another than the server under test."""
    port = free_port()
    made = Sentinel(master, program or BINARY, watched)
    words = [str(w) for w in tls_args(port, replication="yes", **more)]
    made.conf = made.conf.replace(str(master.port), str(master.tls_port)) + conf + "".join(
        "%s %s\n" % (a[2:], b) for a, b in zip(words[::2], words[1::2]))
    return begun(stack, made, port)


def sentinels(stack):
    """Two of them, which agree, over a pair."""
    both = pair(stack)
    watching = [sentinel(stack, both.servers[0]) for _ in range(2)]
    wait_until(lambda: all((s.state()["num-slaves"], s.state()["num-other-sentinels"]) == ("1", "1") for s in watching), 40,
               0.1, "Sentinels know the replica and each other")
    return Place(both.servers, [s.tls_port for s in watching], both.replica, NAME)
