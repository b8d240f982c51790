"""Plain replication, Sentinel and cluster deployments behind one interface, for tests that inject faults.

Every process has its own loopback address and connects from it, so that network.py can cut it off. Clients connect from
127.0.0.1 and therefore reach every node. Faults target the shard that owns SLOT.
"""

import contextlib
import os

from cluster import key_slot
from harness import Closed, Error, Server, WaitTimeout, free_port, wait_until
from tls_harness import tls_args

TAG = "b"
SLOT = key_slot(TAG)
TIMEOUT_MS = 500    # strong-timeout and down-after-milliseconds; cluster-node-timeout is twice as long
# Nodes sync their state files in the event loop. On a busy disk, that alone would exceed these timeouts.
MEMORY_DIRECTORY = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None


class Host(Server):
    """With TLS, other processes connect to `peer_port`, while the test keeps using the plaintext port."""

    def __init__(self, number, lines, args, tls):
        self.ip = "127.0.0.%d" % (10 + number)
        tls_port = free_port() if tls else None
        if tls:
            args = [*args, *tls_args(tls_port), "--tls-replication", "yes", "--tls-cluster", "yes"]
        super().__init__(args, plain_args=True, parent_dir=MEMORY_DIRECTORY, conf="\n".join([
            "port {port}", "dir {dir}", "bind 127.0.0.1 " + self.ip, "bind-source-addr " + self.ip, "protected-mode no",
            *lines, ""]))
        self.peer_port = tls_port or self.port
        self.address = "%s:%d" % (self.ip, self.peer_port)

    def ask(self, *args):
        """Returns the reply, or an Error if there is none. Sentinel closes the clients of a node that it reconfigures."""
        try:
            with self.raw(timeout=5) as c:
                return c.cmd(*args)
        except (OSError, Closed) as e:
            return Error("no reply: %s" % e)

    def ok(self, *args):
        reply = self.ask(*args)
        assert reply == b"OK", (args, reply)

    def state(self):
        text = self.ask("INFO", "replication")
        return {} if isinstance(text, Error) else dict(x.split(":", 1) for x in text.decode().split("\r\n") if ":" in x)

    def knows(self, other):
        return other.ask("CLUSTER", "MYID") in self.ask("CLUSTER", "NODES")

    def is_master(self):
        return self.state().get("role") == "master"


class Deployment:
    """`nodes` store data, `hosts` also has the Sentinels, and `shard` has the nodes that faults target."""

    tags = [TAG, "c"]

    def __init__(self, strong, lines, tls):
        self.strong, self.tls = strong, tls
        self.lines = ["save ''", "repl-diskless-sync-delay 0", "repl-backlog-size 10mb", *lines]
        if strong:
            self.lines += ["strong yes", "strong-timeout %d" % TIMEOUT_MS]
        self.hosts, self.nodes, self.shard = [], [], []

    def add_host(self, lines, args=()):
        self.hosts.append(Host(len(self.hosts), lines, args, self.tls))
        return self.hosts[-1].start()

    def add_node(self, *lines):
        self.nodes.append(self.add_host(self.lines + list(lines)))
        return self.nodes[-1]

    def shards(self):
        return [self.shard]

    def master(self):
        return wait_until(lambda: self.healthy_master(self.shard), 60, 0.05, "a healthy shard")

    def replicas(self):
        master = self.master()
        return [node for node in self.shard if node is not master]

    def healthy_master(self, shard):
        """Returns the master if it is the only one and all other nodes follow it, in strong mode as full members."""
        states = {node: node.state() for node in shard}
        masters = [node for node in shard if states[node].get("role") == "master"]
        if len(masters) != 1:
            return None
        wanted = {"master_port": str(masters[0].peer_port), "master_link_status": "up"}
        if self.strong:
            wanted["strong_state"] = "member"
        for node, state in states.items():
            if node is not masters[0] and not wanted.items() <= state.items():
                return None
            if self.strong and (state.get("strong_lease_ms", "0") == "0" or not self.has_witnesses(state)):
                return None
        return masters[0]

    def has_witnesses(self, state):
        heard, listed = map(int, state["strong_witnesses"].split("/"))
        return heard == listed >= 3

    def is_healthy(self):
        return all(self.healthy_master(shard) for shard in self.shards())

    def wait_healthy(self):
        wait_until(self.is_healthy, 60, 0.05, "a healthy deployment")

    def fail_over(self, master):
        """Does what an operator must do to replace an unreachable master."""

    def report(self):
        return "\n".join("---- %s %s\n%s" % (host.address, host.state(), host.output()[-5000:]) for host in self.hosts)

    def __enter__(self):
        try:
            self.build()
            self.wait_healthy()
        except BaseException as e:
            self.__exit__(type(e))
            raise
        return self

    def __exit__(self, failure, *_):
        if failure:
            print(self.report())
        errors = []
        for host in self.hosts:
            if host.alive():    # A graceful shutdown would wait for replicas that are already gone.
                kill(host)
            try:
                host.finish()
            except AssertionError as e:
                errors.append(str(e))
        assert not errors, "\n".join(errors)


def repeat_until(condition, host, *command):
    """Sends a command that starts something, and repeats it every few seconds, because that can time out."""
    for _ in range(10):
        reply = host.ask(*command)
        with contextlib.suppress(WaitTimeout):
            return wait_until(condition, 6)
    raise WaitTimeout("%s has no effect; the last reply was %r" % (command, reply))


def kill(host):
    host.process.kill()
    host.wait_exit()


def restart(host):
    host.may_die = False
    host.start()


class Plain(Deployment):
    """A master and its replicas. The test plays the operator, who points all nodes to the current master."""

    def __init__(self, strong, lines=(), replicas=2, tls=False):
        super().__init__(strong, lines, tls)
        self.replica_count = replicas
        self.leader = None

    def build(self):
        self.leader = self.add_node()
        for _ in range(self.replica_count):
            self.add_node("replicaof %s %d" % (self.leader.ip, self.leader.peer_port))
        self.shard = self.nodes

    def has_witnesses(self, state):
        return True

    def fail_over(self, master):
        """Promotes a replica without asking the old master. Strong mode must refuse this or make it safe."""
        replica = next(node for node in self.nodes if node is not master)
        if replica.ask("REPLICAOF", "NO", "ONE") == b"OK" and replica.is_master():
            self.leader = replica

    def hand_over(self, master, replica):
        repeat_until(replica.is_master, master, "FAILOVER", "TO", replica.ip, replica.peer_port)
        self.leader = replica
        wait_until(lambda: master.state().get("master_failover_state") == "no-failover", 30, what="the end of FAILOVER")

    def wait_healthy(self):
        for node in self.nodes:
            state = node.state()
            if node is not self.leader and state.get("master_port") != str(self.leader.peer_port):
                node.ok("REPLICAOF", self.leader.ip, self.leader.peer_port)
        super().wait_healthy()


class Sentinels(Plain):
    """A master and its replicas, monitored by three Sentinels."""

    def build(self):
        super().build()
        wait_until(lambda: self.leader.state().get("connected_slaves") == str(self.replica_count), what="the replicas")
        for _ in range(3):
            sentinel = self.add_host([], ["--sentinel"])
            sentinel.ok("SENTINEL", "DEBUG", "info-period", 200, "publish-period", 200, "ping-period", 100,
                        "ask-period", 100, "tilt-period", 1000)
            sentinel.ok("SENTINEL", "MONITOR", "cache", self.leader.ip, self.leader.peer_port, 2)
            sentinel.ok("SENTINEL", "SET", "cache", "down-after-milliseconds", TIMEOUT_MS, "failover-timeout", 2000)

    def sentinels(self):
        return self.hosts[len(self.nodes):]

    def is_healthy(self):
        master = self.healthy_master(self.shard)
        wanted = {b"port": b"%d" % (master.peer_port if master else 0), b"flags": b"master", b"num-other-sentinels": b"2",
                  b"num-slaves": b"%d" % self.replica_count}
        replies = [sentinel.ask("SENTINEL", "MASTER", "cache") for sentinel in self.sentinels()]
        return all(wanted.items() <= dict(zip(reply[::2], reply[1::2])).items() for reply in replies)

    def hand_over(self, master, replica):
        repeat_until(lambda: not master.is_master(), self.sentinels()[0], "SENTINEL", "FAILOVER", "cache")

    has_witnesses = Deployment.has_witnesses
    fail_over = Deployment.fail_over
    wait_healthy = Deployment.wait_healthy


class Shards(Deployment):
    """A cluster. The first shard owns SLOT at the start."""

    tags = [TAG, TAG, "f"]      # The first shard also owns "f", which never moves.

    def __init__(self, strong, lines=(), replicas=1, tls=False, masters=3):
        super().__init__(strong, [*lines, "cluster-enabled yes", "cluster-node-timeout %d" % (2 * TIMEOUT_MS),
                                  "cluster-allow-replica-migration no", "cluster-replica-validity-factor 0"], tls)
        self.replica_count, self.master_count = replicas, masters

    def build(self):
        count, bus_ports = self.master_count, []
        for i in range(count * (1 + self.replica_count)):
            bus_ports.append(free_port())
            node = self.add_node("cluster-port %d" % bus_ports[i])
            if i < count:
                node.ok("CLUSTER", "SET-CONFIG-EPOCH", i + 1)
                node.ok("CLUSTER", "ADDSLOTSRANGE", 16384 * i // count, 16384 * (i + 1) // count - 1)
            for other, bus_port in zip(self.nodes[:i], bus_ports):
                repeat_until(lambda: node.knows(other) and other.knows(node),
                             node, "CLUSTER", "MEET", other.ip, other.peer_port, bus_port)
        for master, *replicas in self.shards():
            for node in replicas:
                wait_until(lambda: node.ask("CLUSTER", "REPLICATE", master.ask("CLUSTER", "MYID")) == b"OK", 30, 0.05,
                           "CLUSTER REPLICATE")
        self.shard = self.shards()[0]

    def shards(self):
        return [self.nodes[i::self.master_count] for i in range(self.master_count)]

    def has_witnesses(self, state):
        return self.master_count == 1 or super().has_witnesses(state)

    def is_healthy(self):
        """All nodes also have the same slot map, and every node is in it."""
        maps = [node.ask("CLUSTER", "SLOTS") for node in self.nodes]
        if any(isinstance(m, Error) for m in maps):
            return False
        views = {tuple((first, last, master[1], *sorted(r[1] for r in replicas)) for first, last, master, *replicas in m)
                 for m in maps}
        return (len(views) == 1 and {port for row in views.pop() for port in row[2:]} == {n.port for n in self.nodes} and
                all("cluster_state:ok" in str(node.ask("CLUSTER", "INFO")) for node in self.nodes) and
                super().is_healthy())

    def report(self):
        views = [node.ask("CLUSTER", "NODES") for node in self.nodes]
        return "\n".join([super().report(), *(view.decode() for view in views if not isinstance(view, Error))])

    def hand_over(self, master, replica):
        repeat_until(replica.is_master, replica, "CLUSTER", "FAILOVER")

    def find_shard(self):
        """Sets `shard` to the owner of SLOT."""
        port = next(row[2][1] for row in self.nodes[0].ask("CLUSTER", "SLOTS") if row[0] <= SLOT <= row[1])
        self.shard = next(shard for shard in self.shards() if port in [node.port for node in shard])

    def other_master(self):
        """Returns the master of the shard that SLOT moves to: the first or the second one."""
        shard = self.shards()[1 if self.shard == self.shards()[0] else 0]
        return wait_until(lambda: self.healthy_master(shard), 60, 0.05, "a healthy shard")


PERSISTENCE = {"none": [], "everysec": ["appendonly yes"], "always": ["appendonly yes", "appendfsync always"]}
