"""What a cluster promises beyond Redis: a master that lost time or touch acknowledges nothing that may be lost, and who does
not belong to the cluster changes nothing."""

import contextlib
import itertools
import signal
import socket
import struct
import time

import pytest

from cluster import Cluster
from gateway_harness import frozen
from harness import Closed, Error, encode, pass_time, wait_until
from network import private_network
from replication_harness import Threads
from slots_tool import form, start_on
from strong_harness import kill

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
FOO = 12182


@pytest.fixture
def six():
    with Cluster(6, args=["--enable-debug-command", "yes"]) as c:
        c.create(replicas=1)
        for n in c.nodes:
            if not n.is_master():
                wait_until(n.in_sync, 30, what="the replica is in sync")
        yield c


def replica_of(cluster, master):
    name = master.id()
    return next(cluster.by_port(x["port"]) for x in master.nodes().values() if x["master"] == name)


def test_a_write_of_a_turn_that_took_too_long_is_not_acknowledged(six):
    """The master stands still between the write and its reply; a replica takes over meanwhile."""
    master = six.owner(FOO)
    replica = replica_of(six, master)
    with master.raw(timeout=20) as c:
        assert c.cmd("SET", "foo", "before") == b"OK"
        c.send(encode(["SET", "foo", "lost"]) + encode(["DEBUG", "SLEEP", "5"]))
        wait_until(replica.is_master, 10, what="the replica takes over")
        with pytest.raises(Closed):
            assert c.read(20) != b"OK"
    wait_until(master.in_sync, 30, what="the old master follows")
    assert replica.cmd("GET", "foo") == b"before"


def test_the_replies_of_a_slow_turn_come_when_the_majority_has_answered(six):
    master = six.owner(FOO)
    with master.raw(timeout=20) as c:
        c.send(encode(["SET", "foo", "kept"]) + encode(["DEBUG", "SLEEP", "0.9"]) + encode(["GET", "foo"]))
        assert [c.read(), c.read(), c.read()] == [b"OK", b"OK", b"kept"]
        assert c.cmd("GET", "foo") == b"kept"
    assert master.is_master()


# ---- failovers under writes ----

class Writers(Threads):
    """Clients that each stay with one node of FOO's shard, and append unique numbers to a list whenever that node lets them.

    They wait for a silent node, so they also see what a frozen master acknowledges when it continues."""

    numbers = itertools.count()

    def __init__(self, cluster):
        self.cluster, self.master = cluster, cluster.owner(FOO)
        self.replica = cluster.replica_of(self.master)
        super().__init__([self.master, self.replica] * 3)
        self.key = "{foo}%d" % next(self.numbers)
        self.acked = {self.master: [], self.replica: []}    # pairs of a time and a number
        self.errors = []

    def run(self, node):
        while not self.stop_now.is_set():
            with contextlib.suppress(OSError, Closed), node.raw(timeout=20) as c:
                while not self.stop_now.is_set() and self.append(node, c):
                    pass
            pass_time(0.005)

    def append(self, node, c):
        number = next(self.numbers)
        reply = c.cmd("RPUSH", self.key, number)
        if not isinstance(reply, Error):
            self.acked[node].append((time.monotonic(), number))
        elif not reply.startswith("MOVED"):
            self.errors.append(reply)
        return not isinstance(reply, Error)

    def wait_for(self, node):
        count = len(self.acked[node])
        wait_until(lambda: len(self.acked[node]) > count + 200, 30, what="the node acknowledges writes")

    def __enter__(self):
        super().__enter__()
        self.wait_for(self.master)
        self.began = time.monotonic()
        return self

    def takeover_seconds(self):
        return min(self.acked[self.replica])[0] - self.began

    def had_two_masters(self):
        return max(self.acked[self.master]) > min(self.acked[self.replica])

    def lost(self):
        """Returns the number of acknowledged writes that the new master lacks when the old one has become its replica."""
        wait_until(self.master.in_sync, 60, what="the old master follows")
        self.cluster.wait_ok()
        stored = {int(number) for number in self.replica.cmd("LRANGE", self.key, 0, -1)}
        return sum(number not in stored for acked in self.acked.values() for _, number in acked)


@pytest.fixture
def impatient():
    with Cluster(6, args=["--cluster-node-timeout", "1000"]) as c:
        yield c.create_pairs(3)


def test_no_acknowledged_write_is_lost_with_a_master(impatient):
    with Writers(impatient) as w:
        kill(w.master)
        w.wait_for(w.replica)
    w.master.start()
    assert w.lost() == 0 and w.takeover_seconds() < 3

    with Writers(impatient) as w:
        with frozen(w.master):
            w.wait_for(w.replica)
        wait_until(w.master.in_sync, 60, what="the old master follows")
    assert w.lost() == 0 and w.takeover_seconds() < 6 and not w.had_two_masters()

    with Writers(impatient) as w:
        assert w.replica.cmd("CLUSTER", "FAILOVER") == b"OK"
        w.wait_for(w.replica)
    assert w.lost() == 0 and w.errors == []


def test_no_acknowledged_write_is_lost_with_the_files_of_a_master(impatient):
    """The second master that dies was a replica before, and comes back with the RDB file that it was sent then."""
    for _ in range(2):
        with Writers(impatient) as w:
            kill(w.master)
            w.master.start()
            w.wait_for(w.replica)
        assert w.lost() == 0


def test_a_master_that_is_cut_off_soon_stops_acknowledging():
    with private_network() as network, Cluster(0) as c:
        start_on(c, *range(6))
        form(c, 1).wait_ok()
        wait_until(lambda: sum(node.in_sync() for node in c.nodes) == 3, 30, what="the replicas are in sync")
        with Writers(c) as w:
            others = [node.ip for node in c.nodes if node is not w.master]
            network.cut(pair for ip in others for pair in ((w.master.ip, ip), (ip, w.master.ip)))
            w.wait_for(w.replica)
            network.heal()
            wait_until(w.master.in_sync, 60, what="the old master follows")
        assert not w.had_two_masters() and 0 < w.lost() < len(w.acked[w.master])


# ---- strangers on the bus ----

PING, PONG, MEET, FAIL, PUBLISH, AUTH_REQUEST, AUTH_ACK, UPDATE, MFSTART = range(9)
ALL_SLOTS = b"\xff" * 2048


def frame(kind, sender, port, bus_port, slots=ALL_SLOTS, master="", epoch=1 << 40, count=0, body=b""):
    """A frame of the bus, with the header that anybody can write."""
    head = struct.pack(">4sIHHHHQQQ40s2048s40s46sH30sHHHB3s", b"RCmb", 2256 + len(body), 1, port, kind, count, epoch, epoch,
                       1 << 50, sender.encode(), slots, master.encode(), b"127.0.0.1", 0, b"", 0, bus_port,
                       2 if master else 1, 0, b"\x03\0\0")
    return head + body


def gossip(name, port, flags):
    return struct.pack(">40sII46sHHHHH", name.encode(), 0, 0, b"127.0.0.1", port, 10009, flags, 0, 0)


def mind_of(node):
    """What the node holds true: names, addresses, roles, owners, epochs, state."""
    nodes = {i: (x["port"], sorted(f for f in x["flags"] if f != "handshake"), x["master"], x["epoch"], x["slots"])
             for i, x in node.nodes().items() if "handshake" not in x["flags"]}
    return nodes, node.cluster_info()["cluster_current_epoch"], node.cluster_info()["cluster_state"]


def test_strangers_who_know_all_names_change_nothing(six):
    target = six.owner(FOO)
    nodes = target.nodes()
    me = target.id()
    other = next(x for x in nodes.values() if "master" in x["flags"] and x["id"] != me)
    mine = next(x for x in nodes.values() if x["master"] == me)
    before = mind_of(target)
    with target.raw() as c, target.raw() as subscriber:
        assert subscriber.cmd("SUBSCRIBE", "c") == [b"subscribe", b"c", 1]
        for said in (other, mine):
            address, of = (said["id"], said["port"], 10009), said["master"].strip("-")
            lies = [frame(k, *address, master=of) for k in (PING, PONG, MEET, AUTH_REQUEST, AUTH_ACK, MFSTART)]
            lies.append(frame(PONG, *address, count=1, body=gossip(other["id"], 1, 8)))
            lies.append(frame(FAIL, *address, body=other["id"].encode()))
            lies.append(frame(UPDATE, *address, body=struct.pack(">Q", 1 << 40) + mine["id"].encode() + ALL_SLOTS))
            lies.append(frame(PUBLISH, *address, body=struct.pack(">II", 1, 3) + b"clie"))
            lies.append(frame(PING, *address, count=5000, body=b"".join(
                gossip("%040x" % i, 1 + i, 1) for i in range(5000))))
            for lie in lies:
                with socket.create_connection(("127.0.0.1", target.bus_port)) as s:
                    s.sendall(lie)
                    pass_time(0.02)
                    begin = time.monotonic()
                    assert c.cmd("SET", "foo", "1") == b"OK"
                    assert time.monotonic() - begin < 0.5, "writes are not paused"
        subscriber.quiet()
        for name in (me, "f" * 40):     # with our own name, and with one that nobody knows
            for kind in (PING, PONG, FAIL, UPDATE, MFSTART, AUTH_ACK):
                body = {FAIL: other["id"].encode(), UPDATE: struct.pack(">Q", 9) + mine["id"].encode() + ALL_SLOTS}
                with socket.create_connection(("127.0.0.1", target.bus_port)) as s:
                    s.sendall(frame(kind, name, 9, 10009, body=body.get(kind, b"")))
        pass_time(0.3)
    assert mind_of(target) == before
    assert len(target.nodes()) == 6


def test_nonsense_on_the_bus_ends_its_connection_and_nothing_else(six):
    target = six.owner(FOO)
    before = mind_of(target)
    good = frame(PING, "f" * 40, 9, 10009)
    for bad in (b"GET / HTTP/1.1\r\n\r\n" * 10, b"RCmb" + struct.pack(">I", 8) + good[8:], b"RCmb\xff\xff\xff\xff" + good[8:]):
        with socket.create_connection(("127.0.0.1", target.bus_port)) as s:
            s.settimeout(5)
            s.sendall(bad)
            try:
                assert s.recv(1) == b""
            except ConnectionError:
                pass
    with socket.create_connection(("127.0.0.1", target.bus_port)) as s:
        for cut in (good[:100], good[:2255]):
            s.sendall(cut)
        s.sendall(good[:8] + b"\0\x09" + good[10:])     # another version
    assert mind_of(target) == before
    assert target.cmd("SET", "foo", "1") == b"OK"


def test_a_master_that_came_back_empty_does_not_say_that_its_slots_are_empty(six):
    """redis-cli would take its word, and give the slots away without their keys."""
    master = six.owner(FOO)
    replica = replica_of(six, master)
    assert master.cmd("SET", "foo", "1") == b"OK"
    wait_until(lambda: replica.cmd("DBSIZE") == 1, what="the replica has it")
    replica.process.send_signal(signal.SIGSTOP)     # so it can't be elected before the questions
    master.process.kill()
    master.process.wait()
    master.start()
    for question in (("COUNTKEYSINSLOT", FOO), ("GETKEYSINSLOT", FOO, 10), ("SETSLOT", FOO, "MIGRATING", six.nodes[0].id())):
        answer = master.cmd("CLUSTER", *question)
        assert isinstance(answer, Error) and answer.startswith("CLUSTERDOWN This master has just started"), answer
    replica.process.send_signal(signal.SIGCONT)
    wait_until(replica.is_master, 30, what="its replica takes over")
    wait_until(lambda: master.in_sync() and master.cmd("CLUSTER", "COUNTKEYSINSLOT", FOO) == 1, 30, what="it has the key")


def test_an_empty_master_waits_for_a_replica_that_is_loading_its_files(six):
    master = six.owner(FOO)
    replica = replica_of(six, master)
    assert master.cmd("MSET", "foo", "1", *(word for i in range(100) for word in ("{foo}%d" % i, i))) == b"OK"
    wait_until(lambda: replica.cmd("DBSIZE") == 101, what="the replica has the keys")
    assert replica.cmd("SAVE") == b"OK"
    for node in replica, master:
        node.process.kill()
        node.process.wait()
    master.start()
    replica.args += ["--key-load-delay", "10000"]
    replica.start(wait=False)

    def redirects():
        reply = master.cmd("GET", "foo")
        assert isinstance(reply, Error), "the empty master serves"
        return reply.startswith("MOVED")
    wait_until(redirects, 30, what="the master has been replaced")
    wait_until(lambda: replica.cmd("GET", "foo") == b"1", 30, what="the replica has taken over")
