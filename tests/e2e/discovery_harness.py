"""A shard whose nodes have a discovery port and a replica port.

    with discovery_cluster() as cluster:
        wait_named(cluster.nodes, cluster.nodes[0])
"""

import contextlib
import signal

from cluster import Cluster
from gateway_harness import GatewayNode
from harness import Closed, Raw, Status, free_port, wait_until

NAME = "mymaster"


class DiscoveryNode(GatewayNode):
    def __init__(self, args=(), conf=None):
        self.discovery_port, self.replica_port = free_port(), free_port()
        super().__init__(["--discovery-port", self.discovery_port, "--gateway-replica-port", self.replica_port, *args], conf)

    def discovery(self, **options):
        return Raw(("127.0.0.1", self.discovery_port), **options)

    def reader(self, **options):
        return Raw(("127.0.0.1", self.replica_port), **options)

    def sentinel(self, *args):
        """Returns None while the port is closed."""
        with contextlib.suppress(ConnectionError, Closed), self.discovery() as c:
            return c.cmd("SENTINEL", *args)

    def listed(self, subcommand, name=NAME):
        """Maps the port of each entry to its fields."""
        return {int(entry["port"]): entry for entry in map(fields, self.sentinel(subcommand, name) or [])}

    def crash(self):
        self.may_die = True
        self.stop(signal.SIGKILL)


def fields(entry):
    return {name.decode(): value.decode() for name, value in zip(entry[::2], entry[1::2])}


def refuses(port):
    try:
        Raw(("127.0.0.1", port)).close()
    except ConnectionError:
        return True
    return False


def wait_named(nodes, master, host=b"127.0.0.1"):
    wait_until(lambda: all(node.sentinel("GET-MASTER-ADDR-BY-NAME", NAME) == [host, b"%d" % master.gateway_port] for node in nodes),
               60, what="all nodes name the master")


def wait_listed(nodes, replicas):
    wait_until(lambda: all(set(node.listed("REPLICAS")) == {replica.replica_port for replica in replicas} for node in nodes),
               60, what="all nodes list the replicas")


def meet(cluster, node):
    for other in cluster.alive():
        if other is not node:
            assert node.cmd("CLUSTER", "MEET", "127.0.0.1", other.port, other.bus_port) == b"OK"
    cluster.wait_ok(60)


def follow(cluster, node, master):
    meet(cluster, node)
    assert node.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"
    wait_until(node.in_sync, 60)


class DiscoveryCluster(Cluster):
    def __init__(self, args):
        self.args = ["--cluster-voter", "yes", "--shutdown-timeout", 1, *args]
        super().__init__(0)

    def add(self, program=None, args=(), conf=None):
        if program:
            return super().add(program, args, conf)
        self.nodes.append(DiscoveryNode([*self.args, *args], conf))
        return self.nodes[-1].start()

    def wait_seats(self):
        wait_until(lambda: all(isinstance(node.sentinel("CKQUORUM", NAME), Status) for node in self.nodes), 60,
                   what="the replicas can elect a master")


@contextlib.contextmanager
def discovery_cluster(args=(), timeout_ms=60000):
    """The first of three nodes is the master."""
    with DiscoveryCluster(["--cluster-node-timeout", timeout_ms, *args]) as cluster:
        master = cluster.add()
        assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        for _ in range(2):
            follow(cluster, cluster.add(), master)
        wait_named(cluster.nodes, master)
        wait_listed(cluster.nodes, cluster.nodes[1:])
        cluster.wait_seats()
        yield cluster
