"""Replicas of a cluster: reads, failover by itself and by command, with Ouro nodes alone and beside Redis nodes."""

import os
import re
import signal
import time

import pytest

from cluster import REDIS_CLI, REDIS_SERVER, Cluster, key_slot
from harness import Closed, Error, WaitTimeout, pass_time, wait_until
from replication_harness import caught_up
from slots_tool import slots

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow,
              pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")]
FOO = 12182


@pytest.fixture
def six():
    with Cluster(6) as c:
        c.create(replicas=1)
        for n in c.nodes:
            if not n.is_master():
                wait_until(n.in_sync, 30, what="the replica is in sync")
        yield c


def write_until_taken(cluster, key, value, seconds):
    """Tries all live nodes until one takes the write; the time that took."""
    begin = time.monotonic()
    while time.monotonic() - begin < seconds:
        for n in cluster.alive():
            try:
                if n.cmd("SET", key, value) == b"OK":
                    return n, time.monotonic() - begin
            except (OSError, Closed, TimeoutError):
                pass
    raise WaitTimeout("nobody takes writes after %d s" % seconds)


def test_a_replica_serves_reads_to_who_asked_for_it_and_sends_others_away(six):
    master = six.owner(FOO)
    replica = six.replica_of(master)
    master.cmd("SET", "foo", "1")
    moved = "MOVED %d 127.0.0.1:%d" % (FOO, master.port)
    with replica.raw() as c:
        assert c.cmd("GET", "foo") == moved
        assert c.cmd("READONLY") == b"OK"
        wait_until(lambda: c.cmd("GET", "foo") == b"1", what="the write arrives")
        assert c.cmd("SET", "foo", "2") == moved
        assert c.cmd("GET", "bar").startswith("MOVED")
        assert c.cmd("READWRITE") == b"OK"
        assert c.cmd("GET", "foo") == moved
    assert replica.cmd("REPLICAOF", "NO", "ONE") == "ERR REPLICAOF not allowed in cluster mode."
    assert master.cmd("FAILOVER") == (
        "ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.")


def test_a_message_is_heard_once_at_every_node(six):
    """By the bus. The stream of a master to its replica does not carry it, too."""
    links = [n.raw() for n in six.nodes]
    for c in links:
        assert c.cmd("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
    for n in six.nodes:
        assert n.cmd("PUBLISH", "news", n.port) == 1
    for c in links:
        assert sorted(c.read()[2] for _ in six.nodes) == sorted(b"%d" % n.port for n in six.nodes)
    for c in links:
        c.quiet()
        c.close()
    master = six.owner(FOO)
    master.config_set("repl-ping-replica-period", "3600")       # nothing else is written
    offset = master.info("replication")["master_repl_offset"]
    assert master.cmd("SPUBLISH", "foo", "x") == 0
    assert master.cmd("PUBLISH", "news", "x") == 0
    assert master.info("replication")["master_repl_offset"] == offset


def known(node):
    with open(os.path.join(node.dir, "nodes.conf"), encoding="utf-8") as f:
        return f.read()


def test_the_log_names_those_who_report_a_dead_node_for_people():
    with Cluster(3, args=["--loglevel", "verbose"]) as c:
        c.create()
        for n, city in zip(c.nodes, ["lisbon", "oslo", "quito"]):
            assert n.cmd("CONFIG", "SET", "cluster-announce-human-nodename", city) == b"OK"
        dead = c.nodes[0]
        name = dead.id()
        for n in c.nodes[1:]:
            wait_until(lambda: "nodename=lisbon" in known(n), 20, what="the name is known")
        dead.may_die = True
        dead.send_signal(signal.SIGKILL)
        dead.process.wait()
        pattern = r"Node [0-9a-f]{40} \((oslo|quito)\) reported node %s \(lisbon\) as not reachable" % name
        wait_until(lambda: any(re.search(pattern, n.log()) for n in c.nodes[1:]), 20, what="the report is in a log")


def test_a_replica_takes_over_when_asked_and_no_write_is_lost(six):
    master = six.owner(FOO)
    replica = six.replica_of(master)
    with six.client() as c:
        for i in range(200):
            if i == 50:
                assert replica.cmd("CLUSTER", "FAILOVER") == b"OK"
            assert c.cmd("INCR", "{foo}n") == i + 1
            pass_time(0.002)
    wait_until(replica.is_master, 10, what="the replica is the master")
    wait_until(master.in_sync, 30, what="the old master follows")
    assert replica.cmd("GET", "{foo}n") == b"200"


def test_a_frozen_master_takes_no_write_when_it_wakes(six):
    master = six.owner(FOO)
    replica = six.replica_of(master)
    with master.raw() as c:
        assert c.cmd("SET", "foo", "before") == b"OK"
        master.send_signal(signal.SIGSTOP)
        wait_until(replica.is_master, 30, what="the replica takes over")
        assert replica.cmd("SET", "foo", "after") == b"OK"
        c.send(b"*3\r\n$3\r\nSET\r\n$3\r\nfoo\r\n$4\r\nlate\r\n")
        master.send_signal(signal.SIGCONT)
        reply = c.read()
        assert isinstance(reply, Error), reply
    wait_until(master.in_sync, 30, what="the old master follows")
    assert replica.cmd("GET", "foo") == b"after"


@pytest.mark.skipif(not REDIS_SERVER, reason="no redis-server")
@pytest.mark.parametrize("master_is_redis", [True, False], ids=["redis-to-ouro", "ouro-to-redis"])
def test_masters_and_replicas_of_both_kinds_stand_in_for_each_other(master_is_redis):
    kinds = [REDIS_SERVER] * 3 + [None] * 3 if master_is_redis else [None] * 3 + [REDIS_SERVER] * 3
    with Cluster(6, kinds) as c:
        c.create(replicas=1)
        for n in c.nodes[3:]:
            wait_until(n.in_sync, 30, what="the replica is in sync")
        with c.client() as client:
            for i in range(300):
                assert client.cmd("SET", "k%d" % i, i) == b"OK"
        master = c.owner(key_slot("k7"))
        master.may_die = True
        caught_up(master, c.replica_of(master))
        master.send_signal(signal.SIGKILL)
        master.process.wait()
        taker, _ = write_until_taken(c, "{k7}x", "1", 30)
        assert (taker.program is None) == master_is_redis
        c.wait_ok()
        with c.client() as client:
            for i in range(300):
                assert client.cmd("GET", "k%d" % i) == b"%d" % i


@pytest.mark.parametrize("voter", [None, REDIS_SERVER], ids=["ouro", "redis"])
def test_masters_that_fail_together_are_replaced_without_an_expired_election(voter):
    """All four surviving masters must vote for each replica, so one shared epoch would defeat at least one of them."""
    with Cluster(10, [None] * 3 + [voter] * 4 + [None] * 3) as c:
        c.create_pairs(7)
        masters, replicas = c.nodes[:3], c.nodes[7:]
        for master in masters:
            master.send_signal(signal.SIGKILL)
        for master in masters:
            master.wait_exit()
        for replica in replicas:
            wait_until(replica.is_master, 60, what="the replica is promoted")
        logs = "".join(replica.output() for replica in replicas)
        assert "attempt expired" not in logs
        epochs = re.findall(r"Starting a failover election for epoch (\d+)", logs)
        assert len(set(epochs)) >= len(replicas)
        assert not voter or len(epochs) == len(set(epochs))  # With a map, a collision costs only one round.


def test_forgetting_a_dead_master_before_the_election_does_not_prevent_it():
    with Cluster(4) as c:
        master, *others, replica = c.create_pairs(3).nodes
        name = master.id()
        master.send_signal(signal.SIGSTOP)
        for node in others:
            assert str(node.cmd("CLUSTER", "FORGET", name)).startswith("ERR Can't forget a master that has slots")
        master.send_signal(signal.SIGKILL)
        master.wait_exit()
        wait_until(replica.is_master, 30, what="the replica is promoted")
        c.wait_ok()
        for node in c.alive():
            assert node.cmd("CLUSTER", "FORGET", name) == b"OK"


@pytest.mark.parametrize("in_multi", [False, True])
def test_a_master_that_answers_can_be_forgotten_and_the_others_follow(in_multi):
    with Cluster(4) as c:
        master, first, second, _ = c.create_pairs(3).nodes
        name = master.id()
        with first.raw() as client:
            def forget():
                if not in_multi:
                    return client.cmd("CLUSTER", "FORGET", name)
                assert client.cmd("MULTI") == b"OK" and client.cmd("CLUSTER", "FORGET", name) == b"QUEUED"
                return client.cmd("EXEC")[0]
            wait_until(lambda: forget() == b"OK", 10, what="the master is forgotten")
        assert name not in first.nodes()
        wait_until(lambda: name not in second.nodes(), 30, what="gossip spreads the command")


def test_status_gives_working_advice_if_the_voters_have_forgotten_a_dead_master():
    with Cluster(4, [None, REDIS_SERVER, REDIS_SERVER, None]) as c:
        master, *others, replica = c.create_pairs(3).nodes
        name = master.id()
        assert master.cmd("SET", "b", "kept") == b"OK"
        wait_until(lambda: replica.cmd("DBSIZE") == 1)
        master.send_signal(signal.SIGKILL)
        master.wait_exit()
        for node in others:
            assert node.cmd("CLUSTER", "FORGET", name) == b"OK"
        for seed in (replica, others[0]):
            report = slots("status", seed.address, code=1)
            assert "ouro-slots replace %s --takeover" % seed.address in report, report
            assert "wait for the failover" not in report and "ouro-slots fix" not in report, report
        slots("replace", others[0].address, "--takeover")
        wait_until(lambda: replica.cmd("GET", "b") == b"kept", 30)
