"""/health/ready admits only nodes that can serve, and keeps them while other nodes fail. /health/master does not."""
import signal

import pytest

from cluster import Cluster
from harness import free_port, wait_until
from slots_tool import slots
from test_health import get

pytestmark = pytest.mark.ouro_only


def becomes(node, word):
    wait_until(lambda: get(node, "/health/ready") == (200 if word == "ok" else 503, word + "\n"), 30, what=word)


def test_a_replica_that_may_only_run_sync_becomes_ready():
    with Cluster(0) as cluster:
        for _ in range(2):
            http = free_port()
            cluster.add(args=["--http-port", http, "--repl-diskless-sync-delay", 0]).http = http
        master, new = cluster.nodes
        assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == master.cmd("ACL", "SETUSER", "default", "-psync") == b"OK"
        new.cmd("CLUSTER", "MEET", "127.0.0.1", master.port, master.bus_port)
        becomes(new, "ok")
        assert new.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"
        wait_until(lambda: "Finished with success" in new.log(), 30)
        becomes(new, "ok")


def test_a_node_is_ready_from_joining_until_it_leaves():
    with Cluster(0) as cluster:
        for _ in range(4):
            http = free_port()
            cluster.add(args=["--http-port", http, "--repl-diskless-sync-delay", 0]).http = http
        *masters, new = cluster.nodes
        slots("create", *[node.address for node in masters], "--replicas", 0)
        for node in masters:
            becomes(node, "ok")
        assert (get(new, "/health"), get(new, "/health/ready")) == ((200, "ok\n"), (503, "unjoined\n"))

        new.cmd("CLUSTER", "MEET", "127.0.0.1", masters[0].port, masters[0].bus_port)
        becomes(new, "ok")      # A new shard's master needs no slots.
        assert [get(node, "/health/master") for node in (masters[2], new)] == [(200, "ok\n"), (503, "noslots\n")]
        masters[0].cmd("ACL", "SETUSER", "default", "-psync", "-sync")
        new.cmd("CLUSTER", "REPLICATE", masters[0].id())
        assert get(new, "/health/ready") == (503, "syncing\n")
        masters[0].cmd("ACL", "SETUSER", "default", "+@all")
        becomes(new, "ok")

        for node in masters[:2]:
            node.may_die = True
            node.stop(signal.SIGKILL)
        wait_until(lambda: all(node.cluster_info()["cluster_state"] == "fail" for node in (masters[2], new)), 60)
        assert get(new, "/health/ready") == get(masters[2], "/health/ready") == (200, "ok\n")
        assert [get(node, "/health/master") for node in (masters[2], new)] == [(503, "down\n"), (503, "replica\n")]
        new.cmd("CLUSTER", "RESET")
        assert get(new, "/health/ready") == (503, "unjoined\n")


def test_a_replica_with_old_keys_is_not_ready_before_it_has_caught_up(start):
    http = free_port()
    master, replica = start(["--repl-diskless-sync-delay", 0, "--requirepass", "right"]), start(["--http-port", http])
    replica.http = http
    with replica.raw() as c, master.raw() as m:
        assert [c.cmd("SET", "old", 1), c.cmd("SAVE"), m.cmd("AUTH", "right"), m.cmd("SET", "new", 1)] == [b"OK"] * 4
    becomes(replica, "ok")
    assert get(replica, "/health/master") == (200, "ok\n")
    replica.stop()
    replica.args = [*replica.args, "--replicaof", "127.0.0.1", str(master.port), "--masterauth", "wrong"]
    replica.start()
    becomes(replica, "syncing")
    assert get(replica, "/health") == (200, "ok\n")
    assert get(replica, "/health/master") == (503, "replica\n")
    replica.config_set("masterauth", "right")
    becomes(replica, "ok")
