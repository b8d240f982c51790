"""The round trips between nodes that pipelines and concurrent transactions need, and the order that they keep."""

import collections
import contextlib
import random
import select
import socket
import struct
import time

import pytest

from gateway_harness import SHARDS, GatewayCluster, frozen, gateway_cluster, key_on
from harness import encode, wait_until

pytestmark = pytest.mark.ouro_only

A, B, C = (key_on(shard) for shard in range(SHARDS))
END = b"end of the pipeline"
SLOW_HOP_SECONDS = 0.04     # A home probes before it locks once a call, which can take several hops, has taken 200 ms.


def readable(sockets):
    return select.select(list(sockets), [], [], 0)[0]


class Lockstep:
    """Carries the links between the nodes, but only one hop at a time, so that the hops can be counted."""

    def __init__(self, nodes):
        self.nodes, self.peers = nodes, {}
        self.may_probe = False
        self.requests = collections.Counter()   # of the last count: "bundle" and "single"
        self.listeners = {socket.create_server(("127.0.0.1", 0)): node for node in nodes}
        self.controls = [node.raw() for node in nodes]
        for listener, node in self.listeners.items():
            port = listener.getsockname()[1]
            node.config_set("cluster-announce-port", port, "cluster-announce-bus-port", node.port + 10000)
            wait_until(lambda port=port: all(b":%d@" % port in other.cmd("CLUSTER", "NODES") for other in nodes))

    def close(self):
        for each in (*self.listeners, *self.peers, *self.controls):
            each.close()

    def settle(self):
        """Each PING takes another iteration of the node's event loop."""
        for _ in range(8):
            for control in self.controls:
                control.send(encode(["PING"]))
            assert all(control.read() == b"PONG" for control in self.controls)

    def hop(self):
        for listener in readable(self.listeners):
            near, far = listener.accept()[0], socket.create_connection(("127.0.0.1", self.listeners[listener].port))
            for end in near, far:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.peers.update({near: far, far: near})
        for end, data in [(end, end.recv(1 << 22)) for end in readable(self.peers)]:
            self.peers[end].sendall(data)
            self.note_requests(data)

    def note_requests(self, data):
        """The nodes have settled, so the data consists of whole frames unless it is a handshake."""
        request, bundle = 2, 1 << 6
        while len(data) >= 12 and data[:1] not in b"*+-$:":
            if data[0] == request:
                self.requests["bundle" if data[1] & bundle else "single"] += 1
            data = data[12 + (struct.unpack_from("<Q", data)[0] >> 16):]

    def count(self, pipelines):
        """Sends each pipeline to a node's gateway port, and returns the round trips until the last reply."""
        with contextlib.ExitStack() as stack:
            replies = {}
            self.requests.clear()
            for node, commands in pipelines:
                client = stack.enter_context(socket.create_connection(("127.0.0.1", node.gateway_port)))
                client.sendall(b"".join(map(encode, [*commands, ["ECHO", END]])))
                replies[client] = b""
            for hops in range(2000):
                began = time.monotonic()
                self.settle()
                self.may_probe |= time.monotonic() - began > SLOW_HOP_SECONDS
                for client in readable(replies):
                    replies[client] += client.recv(1 << 22)
                if all(END in reply for reply in replies.values()):
                    assert not any(b"\n-" in b"\n" + reply for reply in replies.values())
                    return hops / 2
                self.hop()
        raise AssertionError("a pipeline has not ended")

    def assert_trips(self, pipelines, most):
        """The first attempt opens the links, and on a busy machine, probes add a round trip."""
        counts = []
        with contextlib.suppress(AssertionError, TimeoutError):
            wait_until(lambda: counts.append(self.count(pipelines)) or counts[-1] <= most + self.may_probe, 40)
        assert counts and min(counts) <= most + self.may_probe

    def assert_bundles(self, node, commands, bundles):
        """A pipeline takes one round trip, once the links are open and the gateway knows the shards' counts of changes."""
        wait_until(lambda: self.count([(node, commands)]) == 1 and self.requests == {"bundle": bundles}, 40)


class PatientLockstep(Lockstep):
    """A session that has used up its time budget continues in later iterations, so a slow node needs more of them."""

    def calls(self):
        return [[line for line in control.cmd("INFO", "commandstats").split() if not line.startswith((b"cmdstat_ping", b"cmdstat_info"))]
                for control in self.controls]

    def settle(self):
        before = None
        while before != (before := self.calls()):
            super().settle()


@pytest.fixture(scope="module")
def lockstep():
    with gateway_cluster(args=["--cluster-node-timeout", 60000]) as made, \
            contextlib.closing(Lockstep(made.nodes)) as links:
        yield links


@pytest.fixture(scope="module")
def cluster():
    with gateway_cluster(aof=True, args=["--cluster-node-timeout", 60000]) as made:
        yield made


KEYS = [f"key:{n}" for n in range(200)]
PIPELINES = {
    "get_expire": [command for key in KEYS[:50] for command in (["GET", key], ["EXPIRE", key, 1000])],
    "set_publish": [command for key in KEYS[:50] for command in (["SET", key, 1], ["PUBLISH", "events", key])],
    "multi_key": [command for a, b in zip(KEYS[:25], KEYS[100:]) for command in (
        ["MSET", a, 1, b, 2], ["MGET", a, b], ["INCR", a], ["DEL", b, a])],
    "few_reads": [["GET", key] for key in KEYS[:15]],
}


@pytest.mark.parametrize("name", PIPELINES)
def test_a_mixed_pipeline_takes_at_most_four_round_trips(lockstep, name):
    for node in lockstep.nodes:
        lockstep.assert_trips([(node, PIPELINES[name])], 4)


GETS, SETS = [["GET", key] for key in [B, C, *KEYS[:98]]], [["SET", key, 1] for key in KEYS[:100]]


@pytest.mark.parametrize("commands", [GETS[:2], GETS[:16], GETS, [["MGET", B, A, C]]], ids=["2", "16", "100", "mget"])
def test_reads_take_one_round_trip_and_one_frame_per_shard(lockstep, commands):
    lockstep.assert_bundles(lockstep.nodes[0], commands, 2)


def test_a_hundred_writes_take_two_round_trips(lockstep):
    for node in lockstep.nodes:
        lockstep.assert_trips([(node, SETS)], 2)


def test_maxmemory_and_a_restricted_user_do_not_disable_bundles(lockstep):
    login, gateway = ["AUTH", "app", "pw"], lockstep.nodes[0]
    try:
        for node in lockstep.nodes:
            node.config_set("maxmemory", "100mb", "maxmemory-policy", "allkeys-lru")
            assert node.cmd("ACL", "SETUSER", "app", "on", ">pw", "~*key:*", "+get", "+set", "+echo") == b"OK"
        lockstep.assert_bundles(gateway, [login, *GETS], 2)
        lockstep.assert_bundles(gateway, [login, *(["SET", sibling(B, n), n] for n in range(100))], 1)
        gateway.config_set("gateway-consistency", "relaxed")
        lockstep.assert_bundles(gateway, [login, *SETS], 2)
    finally:
        for node in lockstep.nodes:
            node.config_set("maxmemory", 0, "gateway-consistency", "strict")


def test_the_bundles_for_a_single_master_do_not_wait_for_each_other():
    with GatewayCluster(["--cluster-node-timeout", 60000]) as made:
        master, gateway = made.add(), made.add()
        assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        assert master.cmd("CLUSTER", "MEET", "127.0.0.1", gateway.port, gateway.bus_port) == b"OK"
        wait_until(lambda: all(node.cluster_info()["cluster_state"] == "ok" for node in made.nodes), 30)
        with contextlib.closing(PatientLockstep(made.nodes)) as links:
            links.assert_bundles(gateway, [["INCR", n] for n in range(600)], 3)
            mixed = [*SETS, ["MSET", A, 1, B, 2], *GETS, ["EVAL", "return 1", 0], *SETS]
            wait_until(lambda: links.count([(gateway, mixed)]) == 1 and links.requests == {"bundle": 3, "single": 2}, 40)


def sibling(key, n):
    return "{%s}%s" % (key, n)


def test_transactions_with_different_keys_share_slots(lockstep):
    homes = [(B, C, A), (C, A, B), (A, B, C)]
    lockstep.assert_trips([(lockstep.nodes[n % 3], [["MSET", *(word for key in homes[n % 3]
                                                               for word in (sibling(key, n), n))]])
                           for n in range(12)], 3)


def random_command(rng, n):
    a, b, c = rng.choices([A, B, C, sibling(A, 1), sibling(B, 1), sibling(C, 1)], k=3)
    return rng.choice([
        ["GET", a], ["INCR", a], ["APPEND", a, n % 10], ["EXPIRE", a, 1000], ["PERSIST", a], ["RPUSH", a, n],
        ["LRANGE", a, 0, -1], ["MGET", a, b, c], ["MSET", a, n, b, -n], ["MSET", a, n, b], ["DEL", a, b],
        ["EXISTS", a, b, c], ["COPY", B, sibling(B, 1), "REPLACE"], ["PUBLISH", "events", n], ["PUBLISH", "events", n],
        ["GET", a] if n % 8 else ["EVAL", "return redis.call('PUBLISH', 'events', ARGV[1])", 1, a, n]])


def replies_and_messages(connect, connect_subscriber, commands):
    with connect() as c, connect_subscriber() as subscriber:
        assert subscriber.cmd("SUBSCRIBE", "events")[2] == 1
        c.send(b"".join(map(encode, [*commands, ["PUBLISH", "events", END]])))
        replies = [c.read() for _ in commands]
        return replies, list(iter(lambda: subscriber.read()[2], END))


def test_a_mixed_pipeline_gives_the_replies_and_messages_of_one_server(cluster, server):
    rng = random.Random(1)
    commands = [random_command(rng, n) for n in range(1500)]
    cluster.flush()
    expected = replies_and_messages(server.raw, server.raw, commands)
    assert replies_and_messages(cluster.nodes[0].gateway, cluster.nodes[1].gateway, commands) == expected


def test_a_message_follows_the_writes_before_it(cluster):
    cluster.flush()
    with cluster.nodes[0].gateway() as c, cluster.nodes[0].gateway() as subscriber:
        assert subscriber.cmd("SUBSCRIBE", "events")[2] == 1
        with frozen(cluster.nodes[2]):
            c.send(b"".join(encode(["MSET", A, n, C, n]) + encode(["PUBLISH", "events", n]) for n in range(20)))
            wait_until(lambda: cluster.nodes[0].cmd("CLUSTER", "TRANSACTIONS"))
            assert subscriber.cmd("PING") == [b"pong", b""]
        assert [subscriber.read()[2] for _ in range(20)] == [b"%d" % n for n in range(20)]
        assert [c.read() for _ in range(40)] == [b"OK", 1] * 20


def test_a_batch_does_not_record_large_values_that_it_reads(cluster):
    cluster.flush()
    value, owner = b"x" * 200000, cluster.nodes[1]
    owner.cmd("SET", B, value)
    before = int(owner.info("persistence")["aof_current_size"])
    with cluster.nodes[0].gateway() as c:
        c.send((encode(["INCR", C]) + encode(["GET", B])) * 20)
        assert [c.read() for _ in range(40)] == [reply for n in range(20) for reply in (n + 1, value)]
    assert int(owner.info("persistence")["aof_current_size"]) - before < 2 * len(value)


def test_a_blocked_client_gets_its_element_before_a_further_holder_of_the_slot(cluster):
    cluster.flush()
    first, _, third = cluster.nodes
    wait_until(lambda: not first.cmd("CLUSTER", "TRANSACTIONS"))
    queue = sibling(A, "queue")

    def push_or_pop(client, *command):
        client.send(b"".join(map(encode, [["MULTI"], command, ["INCR", B], ["EXEC"]])))
        return [client.read() for _ in range(4)][-1][0]

    with first.raw() as blocked, first.gateway() as holder, first.gateway() as c:
        blocked.send(encode(["BLPOP", queue, 0]))
        wait_until(lambda: first.info("clients")["blocked_clients"] == "1")
        with frozen(third):
            holder.send(encode(["MSET", A, 1, C, 1]))
            wait_until(lambda: first.cmd("CLUSTER", "TRANSACTIONS"))
            assert push_or_pop(c, "RPUSH", queue, "job") == 1
            assert push_or_pop(c, "LPOP", queue) is None
        assert blocked.read() == [queue.encode(), b"job"]
        assert holder.read() == b"OK"
