"""redis-cli --cluster against Ouro nodes, and against clusters of Ouro and Redis nodes."""

import threading

import pytest

from cluster import PEERS, REDIS_CLI, Cluster, key_slot
from harness import encode, wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow,
              pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")]


class Load:
    """Writes and reads back all the while; every acknowledged write must be there at the end."""

    def __init__(self, cluster, keys=500):
        self.cluster, self.keys = cluster, keys
        self.values, self.errors, self.done = {}, [], False
        self.thread = threading.Thread(target=self.run)

    def run(self):
        n = 0
        with self.cluster.client() as c:
            while not self.done:
                key = "key:%d" % (n % self.keys)
                try:
                    reply = c.cmd("SET", key, n)
                    if reply != b"OK":
                        self.errors.append(reply)
                    else:
                        self.values[key] = n
                    got = c.cmd("GET", key)
                    if got != b"%d" % self.values[key]:
                        self.errors.append((key, self.values[key], got))
                except Exception as e:                      # the thread must not end in silence
                    self.errors.append(repr(e))
                    return
                n += 1

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.done = True
        self.thread.join(30)
        assert not self.thread.is_alive()
        assert not self.errors, self.errors[:5]
        assert len(self.values) == self.keys
        with self.cluster.client() as c:
            for key, value in self.values.items():
                assert c.cmd("GET", key) == b"%d" % value


def slots_of(node):
    total = 0
    for word in node.me()["slots"]:
        first, _, last = word.partition("-")
        total += int(last or first) - int(first) + 1
    return total


@pytest.mark.parametrize("peer, where", [pytest.param(None, (), id="ouro")] + [
    pytest.param(*p.values, where, id="%s-%s" % (n, p.id), marks=p.marks)
    for p in PEERS for n, where in (("one", (1,)), ("two", (0, 2)))])
def test_slots_are_moved_under_load_and_nodes_come_and_go(peer, where):
    """One or two of the three are of another make: each pair of makes gives slots to each other."""
    with Cluster(3, [peer if i in where else None for i in range(3)]) as c:
        c.create()
        first, second, third = c.nodes
        assert "All nodes agree about slots configuration" in c.cli("check", first.address)
        assert "0 keys in 3 masters" in c.cli("info", first.address)
        with Load(c):
            # one way, and the other
            c.cli("reshard", first.address, "--cluster-from", first.id(), "--cluster-to", second.id(),
                  "--cluster-slots", 300, "--cluster-yes")
            c.wait_ok()
            assert (slots_of(first), slots_of(second)) == (5161, 5762)
            c.cli("reshard", first.address, "--cluster-from", second.id(), "--cluster-to", third.id(),
                  "--cluster-slots", 200, "--cluster-yes")
            c.wait_ok()
            assert slots_of(third) == 5661
            # a fourth, with its share
            fourth = c.add()
            c.cli("add-node", fourth.address, first.address)
            c.wait_ok()
            weight = fourth.id() + "=0.06"
            c.cli("rebalance", first.address, "--cluster-use-empty-masters", "--cluster-threshold", 1,
                  "--cluster-weight", weight)
            c.wait_ok()
            assert 300 <= slots_of(fourth) <= 350
            # and it goes
            c.cli("reshard", first.address, "--cluster-from", fourth.id(), "--cluster-to", first.id(),
                  "--cluster-slots", slots_of(fourth), "--cluster-yes")
            c.wait_ok()
            assert slots_of(fourth) == 0
            c.remove(fourth)
            c.wait_ok(nodes=[first, second, third])
        c.cli("check", first.address)


def test_an_open_slot_is_found_and_mended():
    with Cluster(3) as c:
        c.create()
        slot = key_slot("foo")
        source = c.owner(slot)
        target = next(n for n in c.nodes if n is not source)
        for i in range(50):
            source.cmd("SET", "{foo}%d" % i, i)
        assert target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id()) == b"OK"
        assert source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id()) == b"OK"
        keys = source.cmd("CLUSTER", "GETKEYSINSLOT", slot, 20)
        assert source.cmd("MIGRATE", "127.0.0.1", target.port, "", 0, 5000, "KEYS", *keys) == b"OK"
        out = c.cli("check", c.nodes[0].address, fails=True)
        assert "are in importing state" in out or "are in migrating state" in out or "open slots" in out
        c.cli("fix", c.nodes[0].address)
        c.wait_ok()
        c.cli("check", c.nodes[0].address)
        with c.client() as client:
            for i in range(50):
                assert client.cmd("GET", "{foo}%d" % i) == b"%d" % i


# ---- moves that cross ----

PATIENT = ["--cluster-node-timeout", "15000"]      # who is away for half of it cannot know any more what is an old claim


def begin_move(slot, source, target, keys):
    """All but the end: the target has the keys."""
    assert target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id()) == b"OK"
    assert source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id()) == b"OK"
    assert source.cmd("MIGRATE", "127.0.0.1", target.port, "", 0, 5000, "KEYS", *keys) == b"OK"


def end_together(*moves):
    """Both targets claim their slots before they have heard of each other: no PONG gets through."""
    targets = [target for _, target in moves]
    for n in targets:
        assert n.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", 1) == b"OK"
    with targets[0].raw() as one, targets[1].raw() as two:
        for link, (slot, target) in zip((one, two), moves):
            link.send(encode(["CLUSTER", "SETSLOT", slot, "NODE", target.id()]))
        for n in targets:
            assert n.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1) == b"OK"
            for other in set(n.nodes()) - {n.id()}:  # Those links still wait for the dropped answers.
                assert n.cmd("DEBUG", "CLUSTERLINK", "KILL", "TO", other) == b"OK"
        assert b"OK" in [one.read(), two.read()]


def owner_of_all(c, slot):
    """The one of whom all nodes say that the slot is his; None: they do not agree."""
    ports = [r[2][1] for n in c.nodes for r in n.cmd("CLUSTER", "SLOTS") if r[0] <= slot <= r[1]]
    return c.by_port(ports[0]) if len(ports) == len(c.nodes) and len(set(ports)) == 1 else None


def all_there(c, keys):
    with c.client() as client:
        return [client.cmd("GET", k) for k in keys] == [k.encode() for k in keys]


def test_two_slots_change_places():
    with Cluster(3, args=PATIENT) as c:
        c.create()
        there, back = key_slot("foo"), key_slot("bar")
        a, b = c.owner(there), c.owner(back)
        assert a is not b
        foos, bars = (["{%s}%d" % (tag, i) for i in range(20)] for tag in ("foo", "bar"))
        for node, keys in ((a, foos), (b, bars)):
            assert all(node.cmd("SET", k, k) == b"OK" for k in keys)
        begin_move(there, a, b, foos)
        begin_move(back, b, a, bars)
        end_together((there, b), (back, a))
        wait_until(lambda: owner_of_all(c, there) is b and owner_of_all(c, back) is a, 30, what="each has its new owner")
        c.wait_ok()
        c.cli("check", a.address)
        assert all_there(c, foos + bars)


@pytest.mark.parametrize("has_map", ["yes", "no"])
def test_a_slot_that_went_to_two_nodes_at_once_has_one_owner_and_all_its_keys(has_map):
    with Cluster(3, args=[*PATIENT, "--cluster-ownership-map", has_map]) as c:
        c.create()
        slot, keys = key_slot("foo"), ["{foo}%d" % i for i in range(20)]
        source = c.owner(slot)
        one, two = (n for n in c.nodes if n is not source)
        assert all(source.cmd("SET", k, k) == b"OK" for k in keys)
        begin_move(slot, source, one, keys[:10])
        begin_move(slot, source, two, keys[10:])
        end_together((slot, one), (slot, two))
        wait_until(lambda: owner_of_all(c, slot) in (one, two), 30, what="one of them has won")
        assert one.cmd("DBSIZE") + two.cmd("DBSIZE") == len(keys)
        c.cli("fix", source.address)
        c.wait_ok()
        c.cli("check", source.address)
        assert all_there(c, keys)


def test_a_slot_of_nobody_is_covered_again():
    with Cluster(3) as c:
        c.create()
        for n in c.nodes:
            n.cmd("CLUSTER", "DELSLOTS", 100)
        assert "Not all 16384 slots are covered" in c.cli("check", c.nodes[0].address, fails=True)
        c.cli("fix", c.nodes[0].address)
        c.wait_ok()


def test_redis_py_finds_its_way_during_a_reshard():
    redis_cluster = pytest.importorskip("redis.cluster")
    with Cluster(3) as c:
        c.create()
        client = redis_cluster.RedisCluster(host="127.0.0.1", port=c.nodes[0].port)
        for i in range(1000):
            assert client.set("k%d" % i, i)
        c.cli("reshard", c.nodes[0].address, "--cluster-from", c.nodes[0].id(), "--cluster-to", c.nodes[1].id(),
              "--cluster-slots", 300, "--cluster-yes")
        assert [client.get("k%d" % i) for i in range(1000)] == [b"%d" % i for i in range(1000)]
        pipe = client.pipeline()
        for i in range(1000):
            pipe.incr("k%d" % i)
        assert pipe.execute() == list(range(1, 1001))
        assert len(client.keys(target_nodes=redis_cluster.RedisCluster.PRIMARIES)) == 1000
        client.close()
