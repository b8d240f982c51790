"""A replica whose link is up can be far behind. It counts as caught up only when it is."""

import contextlib
import signal
import socket

import pytest

from aof_harness import wait_marked
from harness import free_port, pass_time, wait_until
from replication_harness import Proxy, caught_up, linked, of_master, write_much
from slots_tool import slots
from strong_harness import kill, stopped
from test_gateway_partitions import three_nodes
from test_health import get, status
from test_seats import one_shard, writable
from test_strong_cluster import restart

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
SLOW = 200_000      # bytes per second
TIMEOUT_S = 1.5


def says_caught_up(replica):
    return replica.info("replication").get("master_caught_up") == "1"


@contextlib.contextmanager
def shard_with_proxy():
    """Yields a master, its only replica, and the proxy through which that replicates. A third node only votes."""
    with one_shard(third="only") as (_, master, (replica,)), contextlib.closing(Proxy(master.port)) as proxy:
        master.config_set("repl-backlog-size", "64mb", "cluster-announce-port", proxy.port, "cluster-announce-bus-port", master.bus_port)
        wait_until(lambda: replica.info("replication")["master_port"] == str(proxy.port), 30)
        caught_up(master, replica)
        yield master, replica, proxy


def restart_far_behind(master, replica, proxy):
    wait_marked(replica)
    replica.stop()
    write_much(master, 10)
    assert master.cmd("SET", "acknowledged", "yes") == b"OK"
    proxy.rate = SLOW
    replica.http = free_port()
    replica.args += ["--http-port", str(replica.http)]
    restart(replica)
    linked(replica)
    assert "Successful partial resynchronization" in replica.log()


def test_a_replica_that_is_catching_up_is_not_ready():
    with shard_with_proxy() as (master, replica, proxy):
        restart_far_behind(master, replica, proxy)
        assert get(replica, "/health/ready") == (503, "syncing\n")
        assert replica.info("replication")["master_caught_up"] == "0"
        assert "syncing" in [node["state"] for node in status(replica)["nodes"]]
        proxy.rate = 0
        wait_until(lambda: get(replica, "/health/ready") == (200, "ok\n"), 30)
        assert replica.cmd("DBSIZE") == master.cmd("DBSIZE")
        wait_until(lambda: says_caught_up(replica), 30)


@pytest.mark.parametrize("fault", ["crash", "silence"])
def test_a_replica_that_is_catching_up_is_not_elected(fault):
    with shard_with_proxy() as (master, replica, proxy):
        restart_far_behind(master, replica, proxy)
        if fault == "crash":
            kill(master)
            proxy.cut()
        else:
            master.process.send_signal(signal.SIGSTOP)
        wait_until(lambda: replica.is_master() or "still catching up" in replica.cluster_info().get("cluster_failover_refusal", ""), 30)
        pass_time(TIMEOUT_S)
        assert not replica.is_master()
        proxy.rate = 0
        if fault == "crash":
            restart(master)
        else:
            master.process.send_signal(signal.SIGCONT)
        assert writable([master, replica]).cmd("GET", "acknowledged") == b"yes"


def fall_behind(master, replica, proxy):
    proxy.rate = SLOW
    write_much(master, 10)
    assert master.cmd("SET", "acknowledged", "yes") == b"OK"
    pass_time(2)
    assert not says_caught_up(replica)


def test_a_lagging_replica_leaves_a_crashed_master_time_to_restart():
    with shard_with_proxy() as (master, replica, proxy):
        replica.config_set("cluster-node-timeout", 30000)
        fall_behind(master, replica, proxy)
        kill(master)
        proxy.cut()
        wait_until(lambda: replica.is_master() or "Waiting for the node timeout" in replica.log(), 30)
        restart(master)
        proxy.rate = 0
        assert writable([master, replica]).cmd("GET", "acknowledged") == b"yes"


def test_a_lagging_replica_replaces_a_master_that_is_gone():
    with shard_with_proxy() as (master, replica, proxy):
        fall_behind(master, replica, proxy)
        pass_time(2 * TIMEOUT_S)
        kill(master)
        proxy.cut()
        assert writable([replica]).cmd("GET", "key") == b"kept"


def test_a_lagging_replica_does_not_replace_a_live_master_behind_a_closed_port():
    with shard_with_proxy() as (master, replica, proxy):
        fall_behind(master, replica, proxy)
        proxy.listener.shutdown(socket.SHUT_RDWR)     # A pending accept() would keep the port open.
        proxy.close()
        wait_until(lambda: replica.is_master() or "had fallen behind and does not take over" in replica.log(), 30)
        pass_time(TIMEOUT_S)
        assert not replica.is_master() and master.cmd("GET", "acknowledged") == b"yes"
        assert replica.cmd("CLUSTER", "FAILOVER", "FORCE") == b"OK"
        assert writable([replica]).cmd("GET", "key") == b"kept"


def test_await_ok_waits_for_a_lagging_replica():
    with shard_with_proxy() as (master, replica, proxy):
        fall_behind(master, replica, proxy)
        assert "has not caught up" in slots("fix", replica.address, "--await-ok", "--wait", 1, code=1)
        proxy.rate = 0
        slots("fix", replica.address, "--await-ok")
        assert replica.cmd("DBSIZE") == master.cmd("DBSIZE")


def test_a_replica_catches_up_with_a_master_that_runs_only_slow_commands(start):
    master = start(["--enable-debug-command", "yes"])
    replica = start(of_master(master.port))
    caught_up(master, replica)
    with master.raw() as c:
        for _ in range(2):
            c.send(b"DEBUG SLEEP 1.5\r\nINCR n\r\n")
            wait_until(lambda: not says_caught_up(replica), 30)     # It cannot know what the silent master has done.
            assert c.read() == b"OK" and c.read() > 0
            wait_until(lambda: says_caught_up(replica), 30)


def test_the_lag_keeps_growing_after_a_failed_master_has_returned():
    """The replica cannot reach its master on the bus, so it keeps the flag from the first failure."""
    with three_nodes(1000) as (network, (master, replica, third)):
        name = master.id()
        for node in replica, third:
            node.config_set("cluster-replica-no-failover", "yes", "cluster-replica-validity-factor", 2, "repl-ping-replica-period", 1)
        master.config_set("repl-backlog-size", "64mb")
        network.cut_port(master.ip, replica.bus_port)
        network.cut_port(replica.ip, master.bus_port)
        with stopped(master):
            wait_until(lambda: "fail" in replica.nodes()[name]["flags"], 30)
        wait_until(lambda: master.cmd("SET", "key", 1) == b"OK", 30)
        network.limit(master.ip, "400kbit", to=replica.ip)
        with stopped(replica):
            wait_until(lambda: master.cmd("SET", "large", bytes(10**7)) == b"OK", 30)
            assert master.cmd("CLIENT", "KILL", "TYPE", "replica") >= 1
        wait_until(lambda: replica.info("replication").get("master_catching_up") == "1", 30)
        pass_time(6)    # The factor allows 4 seconds.
        wait_until(lambda: "fail" not in third.nodes()[name]["flags"], 30)
        kill(master)
        replica.config_set("cluster-replica-no-failover", "no")
        wait_until(lambda: "fail" in third.nodes()[name]["flags"], 30)
        wait_until(lambda: "still catching up" in replica.log() or replica.is_master(), 30)
        pass_time(3)
        assert not replica.is_master()


def test_the_lag_keeps_growing_while_a_replica_cannot_hear_that_its_master_has_returned() -> None:
    with three_nodes(1000) as (network, (master, replica, third)):
        name = master.id()
        for node in replica, third:
            node.config_set("cluster-replica-no-failover", "yes")
        master.config_set("repl-backlog-size", "64mb")
        assert master.cmd("SET", "key", 0) == b"OK" and master.cmd("WAIT", 2, 0) == 2 and replica.cmd("SAVE") == b"OK"
        network.cut_port(master.ip, replica.bus_port)
        network.cut_port(replica.ip, master.bus_port)
        with stopped(master):
            wait_until(lambda: "fail" in replica.nodes()[name]["flags"], 30)
            network.cut([(third.ip, replica.ip), (replica.ip, third.ip)])
            assert replica.cmd("CLUSTER", "SAVECONFIG") == b"OK"
            kill(replica)
        wait_until(lambda: master.cmd("SET", "gap", bytes(150_000)) == b"OK", 30)
        network.limit(master.ip, "400kbit", to=replica.ip)
        restart(replica)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 30)
        wait_until(lambda: master.cmd("SET", "large", bytes(10**7)) == b"OK", 30)
        wait_until(lambda: int(replica.info("replication")["slave_lag_ms"]) > 5000, 30)     # The limit is two node timeouts.
        kill(master)
        wait_until(lambda: {"fail", "fail?"} & set(third.nodes()[name]["flags"]), 30)
        network.heal()
        wait_until(lambda: "fail" in third.nodes()[name]["flags"], 30)
        wait_until(lambda: "still catching up" in replica.cluster_info().get("cluster_failover_refusal", "") or replica.is_master(), 30)
        pass_time(3)
        assert not replica.is_master()
