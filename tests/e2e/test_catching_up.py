"""A replica whose link is up can be far behind. It counts as caught up only when it is."""

import contextlib
import os
import shutil
import signal
import socket

import pytest

from aof_harness import wait_marked
from harness import free_port, pass_time, wait_no_snapshot, wait_until
from replication_harness import Proxy, caught_up, linked, of_master, write_much
from slots_tool import slots
from strong_harness import kill, stopped
from test_gateway_partitions import three_nodes
from test_health import get, status
from test_restarted_replicas import use_snapshots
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


def write_beyond_the_limit(master, timeout=TIMEOUT_S):
    """The writes span clearly more than the two node timeouts that a replica may lack."""
    for _ in range(40):
        wait_until(lambda: isinstance(master.cmd("INCR", "counter"), int), 30)
        pass_time(timeout / 10)


def restart_behind(master, replica, proxy, is_far=False):
    wait_marked(replica)
    replica.stop()
    write_much(master, 10)
    if is_far:
        write_beyond_the_limit(master)
    assert master.cmd("SET", "acknowledged", "yes") == b"OK"
    proxy.rate = SLOW
    replica.http = free_port()
    replica.args += ["--http-port", str(replica.http)]
    restart(replica)
    linked(replica)
    assert "Successful partial resynchronization" in replica.log()


def test_a_replica_that_is_catching_up_is_not_ready():
    with shard_with_proxy() as (master, replica, proxy):
        restart_behind(master, replica, proxy)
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
        restart_behind(master, replica, proxy, is_far=True)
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


def lose_host(master, proxy):
    """The replica receives nothing more, and its link stays open."""
    proxy.rate = 1
    master.process.send_signal(signal.SIGSTOP)


@pytest.mark.parametrize("persistence", ["aof", "snapshots"])
@pytest.mark.parametrize("moment", ["before its start", "partial sync", "full sync"])
def test_a_restarted_replica_that_lacks_little_is_elected(moment, persistence):
    with shard_with_proxy() as (master, replica, proxy):
        if persistence == "snapshots":
            use_snapshots([replica])
        else:
            wait_marked(replica)
        if moment == "full sync":
            master.config_set("repl-backlog-size", "16kb", "repl-backlog-ttl", 1, "rdbcompression", "no")
        pass_time(2)    # The voter notes once a second which history the replica follows.
        wait_no_snapshot(replica)
        assert replica.cmd("SAVE") == b"OK"
        kill(replica)
        write_much(master, 10)
        pass_time(3 * TIMEOUT_S)    # The time in which the master is idle does not count.
        proxy.rate = SLOW
        if moment == "before its start":
            lose_host(master, proxy)
        restart(replica)
        if moment == "partial sync":
            linked(replica)
        if moment == "full sync":
            wait_until(lambda: replica.info("replication")["master_sync_in_progress"] == "1", 30)
        lose_host(master, proxy)
        assert writable([replica]).cmd("GET", "key") == b"kept"


@pytest.mark.parametrize("is_far", [False, True], ids=["little", "much"])
def test_a_restarted_replica_without_keys_is_elected_only_if_it_lacks_little(is_far):
    with shard_with_proxy() as (master, replica, proxy):
        assert master.cmd("FLUSHALL") == b"OK"
        caught_up(master, replica)
        pass_time(3)    # The voter notes once a second that the replica follows its master.
        wait_marked(replica)
        replica.stop()
        assert master.cmd("SET", "missed", 1) == b"OK"
        if is_far:
            write_beyond_the_limit(master)
        lose_host(master, proxy)
        restart(replica)
        if is_far:
            wait_until(lambda: replica.is_master() or "no usable data" in replica.log(), 30)
            pass_time(TIMEOUT_S)
            assert not replica.is_master()
        else:
            writable([replica])


@pytest.mark.parametrize("fault", ["crash", "silence"])
def test_a_replica_is_elected_with_a_snapshot_that_took_long_to_load(fault):
    with shard_with_proxy() as (master, replica, proxy):
        assert master.cmd("MSET", *(word for i in range(50) for word in ("{a}%d" % i, os.urandom(1024)))) == b"OK"
        replica.stop()
        shutil.rmtree(replica.dir + "/appendonlydir")
        replica.args += ["--key-load-delay", "120000", "--loading-process-events-interval-bytes", "1024", "--dbfilename", "new.rdb"]
        restart(replica)
        wait_until(lambda: replica.info("replication").get("master_sync_in_progress") == replica.info("persistence")["loading"] == "1", 30)
        wait_until(lambda: master.info("persistence")["rdb_bgsave_in_progress"] == "0", 30)
        pass_time(2 * TIMEOUT_S)
        if fault == "crash":
            kill(master)
            proxy.cut()
        else:
            lose_host(master, proxy)
        assert writable([replica]).cmd("EXISTS", *("{a}%d" % i for i in range(50))) == 50


def close_port(proxy):
    proxy.listener.shutdown(socket.SHUT_RDWR)     # A pending accept() would keep the port open.
    proxy.close()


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
        write_beyond_the_limit(master)
        close_port(proxy)
        wait_until(lambda: replica.is_master() or "had fallen behind and does not take over" in replica.log(), 30)
        pass_time(TIMEOUT_S)
        assert not replica.is_master() and master.cmd("GET", "acknowledged") == b"yes"
        assert replica.cmd("CLUSTER", "FAILOVER", "FORCE") == b"OK"
        assert writable([replica]).cmd("GET", "key") == b"kept"


def test_a_replica_that_lacks_little_replaces_a_master_behind_a_closed_port():
    with shard_with_proxy() as (master, replica, proxy):
        fall_behind(master, replica, proxy)
        close_port(proxy)
        assert writable([replica]).cmd("GET", "key") == b"kept"


def test_a_master_behind_a_closed_port_does_not_take_its_role_back_from_a_restarted_replica():
    with shard_with_proxy() as (master, replica, proxy):
        wait_marked(replica)
        replica.stop()
        assert master.cmd("SET", "missed", 1) == b"OK"
        close_port(proxy)
        restart(replica)
        wait_until(lambda: any(text in master.log() for text in ("without data that this replica has", "sync: Finished with success")), 30)
        assert "without data that this replica has" not in master.log()
        assert writable([replica]).cmd("GET", "key") == b"kept"


def test_a_master_behind_a_closed_port_is_replaced_while_another_replica_syncs():
    with one_shard() as (_, master, (replica, syncing)), contextlib.closing(Proxy(master.port)) as proxy:
        master.config_set("cluster-announce-port", proxy.port, "cluster-announce-bus-port", master.bus_port)
        wait_until(lambda: all(node.info("replication")["master_port"] == str(proxy.port) for node in (replica, syncing)), 30)
        write_much(master, 1)
        caught_up(master, replica, syncing)
        master.config_set("rdb-key-save-delay", 20_000_000)
        with master.raw() as stalled:     # It stands for a connection whose end the master has not noticed.
            assert stalled.cmd("REPLCONF", "capa", "eof", "capa", "psync2") == b"OK"
            assert stalled.cmd("REPLCONF", "set-cluster-node-id", syncing.id()) == b"OK"
            syncing.config_set("cluster-replica-no-failover", "yes")
            stalled.send(b"PSYNC ? -1\r\n")
            wait_until(lambda: master.info("persistence")["rdb_bgsave_in_progress"] == "1", 30)
            close_port(proxy)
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
        write_beyond_the_limit(master, 1.5)    # The factor allows 4 seconds.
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
        network.limit(master.ip, "24kbit", to=replica.ip)     # A replica that has caught up once would have no limit.
        restart(replica)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 30)
        wait_until(lambda: master.cmd("SET", "large", bytes(10**7)) == b"OK", 30)
        network.limit(master.ip, "400kbit", to=replica.ip)
        write_beyond_the_limit(master, 1.5)
        wait_until(lambda: int(replica.info("replication")["slave_lag_ms"]) > 5000, 30)     # The limit is two node timeouts.
        assert replica.info("replication")["master_catching_up"] == "1"
        kill(master)
        wait_until(lambda: {"fail", "fail?"} & set(third.nodes()[name]["flags"]), 30)
        network.heal()
        wait_until(lambda: "fail" in third.nodes()[name]["flags"], 30)
        wait_until(lambda: "still catching up" in replica.cluster_info().get("cluster_failover_refusal", "") or replica.is_master(), 30)
        pass_time(3)
        assert not replica.is_master()
