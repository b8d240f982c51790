"""What a replica's refusal to sync costs its own clients and those of its master."""

import contextlib
import signal

import pytest

from harness import Error, encode, pass_time, wait_no_snapshot, wait_until
from replication_harness import FAST, caught_up, of_master

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]


def is_guarding(replica):
    return "repl_guard" in replica.info("replication")


def disconnect(replica):
    replica.config_set("masteruser", "nobody", "masterauth", "wrong")
    replica.redis().execute_command("CLIENT", "KILL", "TYPE", "master")


@contextlib.contextmanager
def listeners(replica):
    with replica.raw() as subscriber, replica.raw() as cache, replica.raw() as worker:
        subscriber.cmd("SUBSCRIBE", "news")
        assert cache.cmd("CLIENT", "TRACKING", "on") == b"OK"
        worker.send(encode(["XREAD", "BLOCK", 0, "STREAMS", "jobs", "$"]))
        wait_until(lambda: replica.info("clients")["blocked_clients"] == "1")
        yield subscriber, cache, worker


def pair_that_lost_writes(start, master_args=(), writes=1):
    """Returns a master that has crashed after these writes, which its snapshot lacks, and its replica."""
    master = start([*FAST, *master_args])
    replica = start(of_master(master.port))
    caught_up(master, replica)
    with master.raw() as c:
        wait_until(lambda: c.cmd("SET", "saved", 1) == b"OK")
        wait_no_snapshot(master)
        assert c.cmd("SAVE") == b"OK"
    master.redis().mset({"unsaved%d" % i: i for i in range(writes)})
    caught_up(master, replica)
    master.stop(signal.SIGKILL)
    return master, replica


def test_a_refusing_replica_disconnects_the_clients_that_wait_for_its_master(start):
    master, replica = pair_that_lost_writes(start)
    with replica.raw() as reader, replica.raw() as sentinel:
        sentinel.cmd("SUBSCRIBE", "__sentinel__:hello")
        with listeners(replica) as clients:
            master.start()
            assert all(client.is_closed(20) for client in clients)
        assert is_guarding(replica) and reader.cmd("GET", "unsaved0") == b"0"
        with replica.raw() as returned:
            returned.cmd("SUBSCRIBE", "news")
            assert returned.is_closed(30)
        assert sentinel.cmd("PING") == [b"pong", b""]


@pytest.mark.parametrize("decision", ["copy", "promote"])
def test_a_subscriber_that_came_during_a_refusal_is_disconnected_at_its_end(start, decision):
    master, replica = pair_that_lost_writes(start)
    master.start()
    wait_until(lambda: is_guarding(replica))
    with replica.raw() as subscriber, replica.raw() as operator:
        subscriber.cmd("SUBSCRIBE", "news")
        assert operator.cmd("REPLICAOF", *(("127.0.0.1", master.port) if decision == "copy" else ("NO", "ONE"))).startswith(b"OK")
        assert subscriber.is_closed(20)
    wait_until(lambda: replica.info("replication").get("master_link_status") != "down")
    with listeners(replica) as (subscriber, _, _):
        (master if decision == "copy" else replica).redis().publish("news", "again")
        assert subscriber.read() == [b"message", b"news", b"again"]


def test_a_refusal_ends_when_it_has_cost_more_writes_than_it_saves(start):
    """The other two masters lack much more than they reject, or have no writers."""
    needs_replica = ["--min-replicas-to-write", 1]
    small, large, idle = (pair_that_lost_writes(start, needs_replica, writes) for writes in (10, 50_000, 1))
    for master, replica in large, idle, small:
        master.start()
        wait_until(lambda: is_guarding(replica))

    def accepts_writes():
        pass_time(0.1)
        with large[0].raw() as c:
            assert c.cmd("SET", "new", 1).startswith("NOREPLICAS")
        with small[0].raw() as c:
            return not isinstance(c.cmd("EVAL", "return redis.call('SET', 'new', 1)", 0), Error)
    wait_until(accepts_writes, 60)
    caught_up(*small)
    assert small[1].redis().exists("saved", "new", "unsaved0") == 2
    for _, replica in large, idle:
        assert is_guarding(replica) and replica.redis().exists("unsaved0")


def test_a_refusal_counts_the_replica_that_is_furthest_ahead_and_only_its_recent_writes(start):
    """One master has a second replica that is barely ahead. The replica of the other has just caught up on old writes."""
    def write(master, *args):
        with master.raw() as c:
            wait_until(lambda: not isinstance(c.cmd(*args), Error))

    two, late = (start([*FAST, "--min-replicas-to-write", 1]) for _ in range(2))
    ahead, behind, returned, stand_in = (start(of_master(master.port)) for master in (two, two, late, late))
    for master, *replicas in (two, ahead, behind), (late, returned, stand_in):
        caught_up(master, *replicas)
        write(master, "SET", "saved", 1)
        write(master, "SAVE")
        caught_up(master, *replicas)
    disconnect(returned)
    write(late, "SET", "unsaved", 1)
    pass_time(6)
    write(late, "SET", "recent", 1)
    assert stand_in.redis().execute_command("REPLICAOF", "NO", "ONE")
    returned.config_set("masteruser", "", "masterauth", "")
    caught_up(late, returned)
    assert late.info("stats")["sync_partial_ok"] == "1"
    write(two, "SET", "unsaved", 1)
    caught_up(two, behind)
    disconnect(behind)
    write(two, "SET", "large", "x" * 500_000)
    caught_up(two, ahead)
    for master in two, late:
        master.stop(signal.SIGKILL)
        master.start()
    behind.config_set("masteruser", "", "masterauth", "")
    wait_until(lambda: all(is_guarding(replica) for replica in (ahead, behind, returned)))
    for _ in range(70):
        pass_time(0.2)
        for master in two, late:
            with master.raw() as c:
                c.cmd("SET", "new", 1)
    assert [replica.redis().exists("unsaved") for replica in (ahead, behind, returned)] == [1, 1, 1]
