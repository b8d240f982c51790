"""One cluster of nodes of different makes: Ouro beside Redis 7.0, and beside Valkey 8.1, which speaks the bus of 7.2 (shard
ids, node names, forgotten nodes in its pings). Each make is the master of the other, votes for it, takes its place, gives
slots and takes them, and all tell the same of the whole.

VALKEY81: the program of Valkey 8.1 (tests/differential/get-oracles prints it); without it its half is skipped.
"""

import os
import signal

import pytest

import releases
from cluster import PEERS, REDIS_CLI, REDIS_SERVER, VALKEY_SERVER, Cluster, key_slot
from harness import Error, WaitTimeout, wait_until
from migration_harness import form
from replication_harness import contents

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow, pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")]
LINK = ["--repl-timeout", "10"]


@pytest.fixture(params=PEERS)
def peer(request):
    return request.param


@pytest.fixture
def six(peer):
    """Three masters, and behind each its replica: Ouro and a peer, a peer and Ouro, Ouro and Ouro."""
    with Cluster(6, [None, peer, None, peer, None, None], LINK) as c:
        c.create_pairs(3)
        yield c


def fill(cluster, prefix="", n=60):
    """Keys of every type all over the slots."""
    with cluster.client() as c:
        for i in range(n):
            name = "%s%d" % (prefix, i)
            for command in (("SET", "s" + name, i), ("SETEX", "x" + name, 1000, i), ("RPUSH", "l" + name, *range(i + 1)),
                            ("SADD", "i" + name, *range(i + 1)), ("SADD", "m" + name, "a", i),
                            ("HSET", "h" + name, "f", i, "g" * 70, "v"), ("ZADD", "z" + name, i, "a", 2, "b"),
                            ("XADD", "t" + name, "*", "f", i), ("PFADD", "p" + name, i)):
                reply = c.cmd(*command)
                assert not isinstance(reply, Error), (command, reply)


def data(node):
    return contents(node, (0,), of_cluster=True)


def same_data(master, replica):
    """Nobody writes. Compares each key, since a digest is not the same for all makes."""
    def applied():
        return replica.in_sync() and (replica.info("replication")["slave_repl_offset"] ==
                                      master.info("replication")["master_repl_offset"])
    wait_until(applied, 30, what="all is applied; " + replica.output()[-1000:])
    assert data(master) == data(replica)


def pairs(cluster):
    """(master, replica) as they are now."""
    return [(cluster.master_of(n), n) for n in cluster.alive() if not n.is_master()]


def kill(node):
    node.may_die = True
    node.send_signal(signal.SIGKILL)
    node.process.wait()


def taken_over(cluster, replica):
    wait_until(replica.is_master, 40, 0.05, "the replica takes over; " + replica.output()[-1500:])
    cluster.wait_ok()


def exchange(cluster, replica, *how):
    master = cluster.master_of(replica)
    if replica.program:     # Nodes with an ownership map ignore its request for votes, and end the map just after it has joined.
        wait_until(lambda: all(n.cluster_info().get("cluster_ownership_map_status") != "active" for n in cluster.alive()),
                   what="the map has ended")
    assert replica.cmd("CLUSTER", "FAILOVER", *how) == b"OK"
    try:
        wait_until(replica.is_master, 15)
    except WaitTimeout:
        logs = ["%d:\n%s" % (n.port, n.output()[-1000:]) for n in cluster.alive()]
        raise WaitTimeout("the replica %d has not taken over\n%s" % (replica.port, "\n".join(logs))) from None
    wait_until(master.in_sync, 30, what="the old master follows; " + master.output()[-1500:])
    cluster.wait_ok()


def test_data_of_all_types_are_the_same_at_both_ends(six):
    fill(six)
    for master, replica in pairs(six):
        same_data(master, replica)


def test_masters_of_both_makes_die_and_come_back_as_replicas(six):
    """All nodes vote: of three masters one is dead, and two are of different makes when the first dies."""
    for master, replica in list(pairs(six)):
        if master.program == replica.program:
            continue
        fill(six, "before")
        same_data(master, replica)
        before = data(master)
        kill(master)
        taken_over(six, replica)
        assert data(replica) == before
        fill(six, "after")
        master.start()
        wait_until(master.in_sync, 40, what="the old master follows; " + master.output()[-1500:])
        six.wait_ok()
        same_data(replica, master)
    assert {m.program for m, r in pairs(six) if m.program != r.program} == {None, six.nodes[1].program}


@pytest.mark.parametrize("how", [(), ("FORCE",), ("TAKEOVER",)], ids=["asked", "forced", "taken"])
def test_roles_are_exchanged_by_command_both_ways(six, how):
    mixed = [(m, r) for m, r in pairs(six) if m.program != r.program]
    assert len(mixed) == 2
    with six.client() as c:
        said = {}
        for i in range(100):
            for n in range(20):
                said[n] = c.cmd("INCR", "n%d" % n)
            if i % 25 == 10:
                master, replica = mixed[i // 25 % 2]
                if i // 25 >= 2:
                    master, replica = replica, master
                if how:
                    same_data(master, replica)      # only the plain form waits for the rest
                exchange(six, replica, *how)
        assert said == {n: 100 for n in range(20)}
        for n in range(20):
            assert c.cmd("GET", "n%d" % n) == b"100"
    for master, replica in pairs(six):
        same_data(master, replica)


def shards_of(node):
    """CLUSTER SHARDS without what differs by the moment (offsets, order)."""
    found = []
    for shard in node.cmd("CLUSTER", "SHARDS"):
        shard = dict(zip(shard[::2], shard[1::2]))
        nodes = []
        for n in shard[b"nodes"]:
            n = dict(zip(n[::2], n[1::2]))
            n.pop(b"replication-offset")
            nodes.append(tuple(sorted(n.items())))
        found.append((tuple(shard[b"slots"]), tuple(sorted(nodes))))
    return sorted(found)


def slots_of(node):
    return sorted((first, last, [list(master)[:3]] + sorted(list(r)[:3] for r in replicas))
                  for first, last, master, *replicas in node.cmd("CLUSTER", "SLOTS"))


def test_all_nodes_tell_the_same_of_the_cluster(six, peer):
    fill(six, n=10)         # a replica that has got nothing yet counts as loading
    for i, node in enumerate(six.nodes):
        node.config_set("cluster-announce-hostname", "host%d.example" % i)
        if "valkey" in peer or not node.program:
            node.config_set("cluster-announce-human-nodename", "Z\xfcrich-%d" % i)

    views = []

    def agreed():
        views[:] = [shards_of(n) for n in six.nodes]
        return all(v == views[0] and str(v).count(".example") == str(v).count("online") == 6 for v in views)
    try:
        wait_until(agreed, 30, 0.1)
    except WaitTimeout:
        raise WaitTimeout("they differ:\n" + "\n".join(map(str, views))) from None
    shards = views[0]
    assert [len(s[1]) for s in shards] == [2, 2, 2]
    wait_until(lambda: all(slots_of(n) == slots_of(six.nodes[0]) for n in six.nodes), 20, what="the same slots")
    if "valkey" in peer:
        ids = {n: n.cmd("CLUSTER", "MYSHARDID") for n in six.nodes}
        assert all(ids[m] == ids[r] for m, r in pairs(six)) and len(set(ids.values())) == 3
    for i, node in enumerate(six.nodes):        # and it is taken back
        node.config_set("cluster-announce-hostname", "")
    wait_until(lambda: not any(b".example" in n.cmd("CLUSTER", "NODES") for n in six.nodes), 20, what="no hostnames")


def test_messages_reach_subscribers_at_nodes_of_the_other_make(six):
    # One whose link is just made anew misses a message, in Redis too.
    wait_until(lambda: all(x["link"] == "connected" for n in six.nodes for x in n.nodes().values()), 20, 0.1, "all links are up")
    links = [n.raw() for n in six.nodes]
    try:
        for c in links:
            assert c.cmd("SUBSCRIBE", "news")[0] == b"subscribe"
        for sender in six.nodes[:2]:
            text = b"from %d" % sender.port
            sender.cmd("PUBLISH", "news", text)
            assert [c.read() for c in links] == [[b"message", b"news", text]] * 6
    finally:
        for c in links:
            c.close()
    for master, replica in pairs(six):
        channel = next(name for name in ("c%d" % i for i in range(100)) if six.owner(key_slot(name)) is master)
        with master.raw() as here, replica.raw() as there, six.nodes[0].raw() as c:
            for subscriber in (here, there):
                assert subscriber.cmd("SSUBSCRIBE", channel)[0] == b"ssubscribe"
            text = b"of the shard"
            for sender in (master, replica):
                reply = sender.cmd("SPUBLISH", channel, text)
                if isinstance(reply, Error):        # a replica may send us to its master
                    assert reply.startswith("MOVED"), reply
                    continue
                for subscriber in (here, there):
                    assert subscriber.read() == [b"smessage", channel.encode(), text]
            if six.nodes[0] not in (master, replica):
                assert c.cmd("SPUBLISH", channel, "x").startswith("MOVED")


def test_a_node_that_slept_through_it_all_learns_what_has_changed(six):
    """Of each make: it is dead while it loses its slots, a node joins and slots move."""
    for master in six.nodes[:2]:
        replica = six.replica_of(master)
        kill(master)
        taken_over(six, replica)
        third = six.nodes[2]
        slot = next(int(w.split("-")[0]) for w in replica.me()["slots"])
        assert third.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", replica.id()) == b"OK"
        for n in (third, replica):
            assert n.cmd("CLUSTER", "SETSLOT", slot, "NODE", third.id()) == b"OK"
        six.wait_ok()
        new = six.add()
        assert new.cmd("CLUSTER", "MEET", "127.0.0.1", third.port, third.bus_port) == b"OK"
        six.wait_ok()
        master.start()
        wait_until(master.in_sync, 40, what="it follows; " + master.output()[-1500:])
        six.wait_ok()
        assert master.nodes().keys() == third.nodes().keys()
        assert six.owner(slot) is third


def replaced(cluster, old, program):
    """A new node becomes the replica of `old`, takes its place, and `old` leaves."""
    new = cluster.add(program, LINK)
    first = cluster.nodes[0] if cluster.nodes[0] is not old else cluster.nodes[1]
    cluster.cli("add-node", new.address, first.address, "--cluster-slave", "--cluster-master-id", old.id())
    wait_until(new.in_sync, 40, what="the new node follows; " + new.output()[-1500:])
    cluster.wait_ok()
    exchange(cluster, new)
    cluster.leaving.add(old.port)
    cluster.nodes.remove(old)
    try:
        cluster.cli("del-node", new.address, old.id())
        cluster.wait_ok()
    finally:
        old.finish()


def test_a_cluster_changes_its_make_node_by_node_and_back(peer):
    with Cluster(3, peer, LINK) as c:
        c.create()
        fill(c)
        before = [data(n) for n in c.nodes]
        for program in (None, peer):
            for node in list(c.nodes):
                replaced(c, node, program)
            assert [n.program for n in c.nodes] == [program] * 3
            assert [data(n) for n in c.nodes] == before


def test_every_node_gets_the_messages_of_every_other_with_both_headers():
    """All nodes are in one shard, so that SPUBLISH reaches them too."""
    others = [REDIS_SERVER, VALKEY_SERVER, os.environ.get("VALKEY91"), releases.program(releases.LATEST)]
    programs = [None, None, *filter(None, others)]
    with Cluster(len(programs), programs) as c:
        first = c.nodes[0]
        assert first.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        for i, node in enumerate(c.nodes):
            for other in c.nodes[:i]:
                assert node.cmd("CLUSTER", "MEET", "127.0.0.1", other.port, other.bus_port) == b"OK"
        c.wait_ok()
        for node in c.nodes[1:]:
            assert node.cmd("CLUSTER", "REPLICATE", first.id()) == b"OK"
        for node in c.nodes[1:]:
            wait_until(node.in_sync, 30)
        c.wait_ok()
        for subscribe, publish in (("SUBSCRIBE", "PUBLISH"), ("SSUBSCRIBE", "SPUBLISH")):
            subscribers = [node.raw() for node in c.nodes]
            for s in subscribers:
                assert s.cmd("READONLY") == b"OK" and s.cmd(subscribe, "news")[2] == 1
            for node in c.nodes if publish == "PUBLISH" else [first]:
                for message in (b"first", b"", b"x" * 3000, b"%d" % node.port):
                    assert node.cmd(publish, "news", message) == 1
                    assert [s.read()[2] for s in subscribers] == [message] * len(subscribers)
            for s in subscribers:
                s.close()


@pytest.mark.skipif(not os.environ.get("VALKEY91"), reason="no VALKEY91")
def test_messages_to_valkey_have_the_short_header():
    with Cluster(2, [None, os.environ["VALKEY91"]]) as c:
        ouro, valkey = form(c, 1).nodes

        def cost(command):
            before = int(valkey.cluster_info()["cluster_stats_pubsub_bytes_received"])
            assert ouro.cmd(command, "news", "hello") == 0
            return wait_until(lambda: int(valkey.cluster_info()["cluster_stats_pubsub_bytes_received"]) - before)
        for command in ("PUBLISH", "SPUBLISH"):
            wait_until(lambda: cost(command) == 16 + 8 + len("newshello"), what="the short header")
