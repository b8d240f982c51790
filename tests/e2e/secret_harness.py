"""Clusters whose nodes have a cluster secret and a password, but no masterauth.

The proof is implemented here from docs/protocols/cluster-secret.md, so the tests also check that page.
"""

import contextlib
import hashlib
import hmac
import os
import threading

from cluster import Cluster
from gateway_harness import GatewayNode
from harness import Closed, Error, Raw, pass_time, wait_until

SECRET = "first-secret-0123456789"
OTHER = "other-secret-9876543210"
PASSWORD = "application-password"


class SecretNode(GatewayNode):
    """Its settings are in a file, so that CONFIG REWRITE decides what it has after a restart."""

    def __init__(self, secret=SECRET, password=PASSWORD, lines=(), args=(), program=None):
        lines = [*(["cluster-secret " + secret] if secret else []), *(["requirepass " + password] if password else []), *lines]
        super().__init__(["--shutdown-timeout", 1, "--cluster-node-timeout", 5000, *args], "\n".join(lines) + "\n")
        self.password, self.program = password, program

    def logged_in(self, c):
        if self.password:
            assert c.cmd("AUTH", self.password) == b"OK"
        return c

    def raw(self, **options):
        return self.logged_in(super().raw(**options))

    def gateway(self, **options):
        return self.logged_in(super().gateway(**options))

    def anonymous(self):
        return Raw(("127.0.0.1", self.port))

    def bus(self):
        return Raw(("127.0.0.1", self.bus_port))

    def secret_info(self, field=""):
        return self.info("cluster").get("cluster_secret" + (field and "_" + field))

    def meet(self, other):
        assert self.cmd("CLUSTER", "MEET", "127.0.0.1", other.port, other.bus_port) == b"OK"

    def links(self):
        """Returns the client ID and the user of each replica and gateway link that it has accepted."""
        clients = [dict(word.split("=", 1) for word in line.split()) for line in self.cmd("CLIENT", "LIST").decode().splitlines()]
        return {c["id"]: c["user"] for c in clients if set(c["flags"]) & set("SG")}


def start(cluster, **options):
    cluster.nodes.append(SecretNode(**options))
    return cluster.nodes[-1].start()


def form_shards(cluster, masters):
    """The first nodes become masters, and the others are spread over them as replicas."""
    for i, node in enumerate(cluster.nodes):
        if i < masters:
            assert node.cmd("CLUSTER", "SET-CONFIG-EPOCH", i + 1) == b"OK"
            assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 16384 * i // masters, 16384 * (i + 1) // masters - 1) == b"OK"
        for other in cluster.nodes[:i]:
            node.meet(other)
    cluster.wait_ok()
    for i, node in enumerate(cluster.nodes[masters:]):
        assert node.cmd("CLUSTER", "REPLICATE", cluster.nodes[i % masters].id()) == b"OK"
    wait_until(lambda: all(node.in_sync() for node in cluster.nodes[masters:]), 30, what="the replicas are in sync")
    cluster.wait_ok()
    cluster.wait_map()


@contextlib.contextmanager
def secret_cluster(nodes=3, masters=1, **options):
    with Cluster(0) as cluster:
        for _ in range(nodes):
            start(cluster, **options)
        if masters:
            form_shards(cluster, masters)
        yield cluster
        cluster.nodes.reverse()     # Replicas stop first, so that no master waits for one.


def tag(secret, direction, claim, nonces, grant=()):
    text = b"".join(word.encode() + b"\0" for word in ("ouro %s 1" % direction, *claim)) + bytes.fromhex("".join(nonces))
    text += b"".join(word.encode() + b"\0" for word in grant)
    return hmac.new(hashlib.sha256(secret.encode()).digest(), text, "sha256").hexdigest()


def say(c, *words):
    c.send(" ".join(("AUTH", "CLUSTER-SECRET", *words)).encode() + b"\r\n")
    return c.read()


def make_proof(c, secret, kind, to="-", address="127.0.0.1:1", renews="-"):
    """Asks for a challenge, and returns the words that answer it, the claim and both nonces."""
    claim = (kind, "f" * 40, to, address, renews)
    nonces = (os.urandom(32).hex(), say(c, "CHALLENGE", "1").decode())
    return ("PROVE", *claim, nonces[0], tag(secret, "dial", claim, nonces)), claim, nonces


def prove(c, secret, kind, **fields):
    """Returns the node's error, or its ID after checking its own proof."""
    words, claim, nonces = make_proof(c, secret, kind, **fields)
    reply = say(c, *words)
    if isinstance(reply, Error):
        return reply
    *grant, tags = reply.decode().split()
    assert tags == tag(secret, "accept", claim, nonces, grant)
    return grant[0]


class Writers:
    """Appends to a list through each gateway. `errors` has every error reply and lost connection."""

    def __init__(self, nodes):
        self.nodes, self.errors, self.stopped = nodes, [], False
        self.acknowledged = [[] for _ in nodes]
        self.threads = [threading.Thread(target=self.write, args=(i,)) for i in range(len(nodes))]

    def write(self, i):
        sequence = 0
        while not self.stopped:
            try:
                with self.nodes[i].gateway() as c:
                    while not self.stopped:
                        sequence += 1
                        reply = c.cmd("RPUSH", "written:%d" % i, sequence)
                        (self.errors.append(reply) if isinstance(reply, Error) else self.acknowledged[i].append(sequence))
                        pass_time(0.005)
            except (OSError, Closed, AssertionError) as error:
                self.errors.append(repr(error))
                pass_time(0.05)

    def advance(self):
        before = [len(writes) for writes in self.acknowledged]
        wait_until(lambda: all(len(w) > n + 3 for w, n in zip(self.acknowledged, before)), 60, what="every gateway writes")

    def check(self):
        with self.nodes[0].gateway() as c:
            for i, writes in enumerate([list(writes) for writes in self.acknowledged]):
                stored = [int(value) for value in c.cmd("LRANGE", "written:%d" % i, 0, -1)]
                assert writes and set(writes) <= set(stored) and stored == sorted(set(stored))

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopped = True
        for thread in self.threads:
            thread.join()
