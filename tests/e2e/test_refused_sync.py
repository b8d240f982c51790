"""What a replica's refusal to sync costs its own clients and those of its master."""

import contextlib
import signal

import pytest

from harness import Error, encode, pass_time, wait_until
from replication_harness import FAST, caught_up, of_master

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]


def is_guarding(replica):
    return "repl_guard" in replica.info("replication")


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
