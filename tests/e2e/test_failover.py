"""FAILOVER: every form, every refusal, its states in INFO, and what the log says; SHUTDOWN while replicas lag. The texts
are those that redis-server 7.0.15 and Valkey 8.1 gave for the same."""

import os
import re
import signal
import time

import pytest

from harness import encode, wait_until
from replication_harness import FAST, FakeMaster, caught_up, handshake, linked, of_master


def says(server, text, timeout=15):
    server.wait_log(re.escape(text), timeout)


def state(server):
    return server.info("replication")["master_failover_state"]


def role(server):
    return server.info("replication")["role"]


class Frozen:
    """The process stands still: it acknowledges nothing, but its connections live."""

    def __init__(self, server):
        self.pid = server.pid

    def __enter__(self):
        os.kill(self.pid, signal.SIGSTOP)

    def __exit__(self, *_):
        os.kill(self.pid, signal.SIGCONT)


@pytest.fixture
def pair(start):
    master = start(FAST)
    replica = start(of_master(master.port) + FAST)
    linked(replica)
    wait_until(lambda: "state=online" in str(master.info("replication")), what="the replica is online")
    return master, replica


def test_what_is_refused(pair):
    master, replica = pair
    address = ["127.0.0.1", replica.port]
    with master.raw() as c, replica.raw() as r:
        for words, error in [
            (["ABORT"], "ERR No failover in progress."),
            (["TO", "127.0.0.1", 1], "ERR FAILOVER target HOST and PORT is not a replica."),
            (["TO", "127.0.0.1", 99999], "ERR FAILOVER target HOST and PORT is not a replica."),
            (["TO", "10.1.2.3", replica.port], "ERR FAILOVER target HOST and PORT is not a replica."),
            (["FORCE"], "ERR FAILOVER with force option requires both a timeout and target HOST and IP."),
            (["TO", *address, "FORCE"], "ERR FAILOVER with force option requires both a timeout and target HOST and IP."),
            (["FORCE", "TIMEOUT", 9], "ERR FAILOVER with force option requires both a timeout and target HOST and IP."),
            (["TIMEOUT", 0], "ERR FAILOVER timeout must be greater than 0"),
            (["TIMEOUT", -1], "ERR FAILOVER timeout must be greater than 0"),
            (["TIMEOUT", "x"], "ERR value is not an integer or out of range"),
            (["TO", "127.0.0.1", "x"], "ERR value is not an integer or out of range"),
            (["TO", "127.0.0.1"], "ERR syntax error"), (["TIMEOUT"], "ERR syntax error"),
            (["TIMEOUT", 5, "TIMEOUT", 6], "ERR syntax error"), (["ABORT", "TIMEOUT", 1], "ERR syntax error"),
            (["NONSENSE"], "ERR syntax error"),
        ]:
            assert c.cmd("FAILOVER", *words) == error, words
        assert r.cmd("FAILOVER") == "ERR FAILOVER is not valid when server is a replica."
        assert c.cmd("REPLICAOF", "NO", "ONE") == b"OK"
    assert state(master) == "no-failover" and (role(master), role(replica)) == ("master", "slave")


def test_without_replicas(start):
    with start().raw() as c:
        assert c.cmd("FAILOVER") == "ERR FAILOVER requires connected replicas."


@pytest.mark.parametrize("named", [False, True])
def test_roles_change_without_a_full_sync(pair, named):
    master, replica = pair
    with master.raw() as c, replica.raw() as r:
        c.cmd("SET", "k", 1)
        assert c.cmd("FAILOVER", *(["TO", "127.0.0.1", replica.port, "TIMEOUT", 10000] if named else [])) == b"OK"
        wait_until(lambda: role(replica) == "master" and role(master) == "slave")
        linked(master)
        assert r.cmd("SET", "k", 2) == b"OK"
        caught_up(replica, master)
        assert c.cmd("GET", "k") == b"2" and state(master) == "no-failover"
    assert replica.info("stats")["sync_full"] == "0"
    target = "127.0.0.1:%d" % replica.port
    says(master, "FAILOVER requested to %s." % (target if named else "any replica"))
    says(master, "Failover target %s is synced, failing over." % target)
    says(master, "Successful partial resynchronization with master.")
    says(replica, "Failover request received for replid")


def test_one_that_never_catches_up_is_given_up(pair):
    master, replica = pair
    with master.raw() as c, master.raw() as writer, Frozen(replica):
        c.cmd("SET", "k", 1)
        assert c.cmd("FAILOVER", "TIMEOUT", 500) == b"OK"
        assert state(master) == "waiting-for-sync"
        assert c.cmd("FAILOVER") == "ERR FAILOVER already in progress."
        assert c.cmd("REPLICAOF", "127.0.0.1", 1) == "ERR REPLICAOF not allowed while failing over."
        assert c.cmd("GET", "k") == b"1"
        writer.send(encode(["SET", "k", 2]))    # waits until it is over
        assert writer.read() == b"OK"
        assert state(master) == "no-failover" and role(master) == "master"
    says(master, "FAILOVER to any replica aborted: Replica never caught up before timeout")


def test_one_that_waits_is_called_off(pair):
    master, replica = pair
    with master.raw() as c, Frozen(replica):
        c.cmd("SET", "k", 1)
        assert c.cmd("FAILOVER", "TO", "127.0.0.1", replica.port) == b"OK"
        assert state(master) == "waiting-for-sync"
        assert c.cmd("FAILOVER", "ABORT") == b"OK" and state(master) == "no-failover"
        assert c.cmd("SET", "k", 2) == b"OK"
    says(master, "FAILOVER to 127.0.0.1:%d aborted: Failover manually aborted" % replica.port)
    caught_up(master, replica)


def test_forced_and_called_off_while_the_target_is_silent(pair):
    master, replica = pair
    with master.raw() as c:
        with Frozen(replica):
            c.cmd("SET", "k", 1)
            assert c.cmd("FAILOVER", "TO", "127.0.0.1", replica.port, "TIMEOUT", 100, "FORCE") == b"OK"
            wait_until(lambda: state(master) == "failover-in-progress")
            assert role(master) == "slave"
            assert c.cmd("FAILOVER") == "ERR FAILOVER already in progress."
            assert c.cmd("FAILOVER", "ABORT") == b"OK" and role(master) == "master"
            assert c.cmd("SET", "k", 2) == b"OK"
        says(master, "FAILOVER to 127.0.0.1:%d time out exceeded, failing over." % replica.port)
        says(master, "FAILOVER to 127.0.0.1:%d aborted: Failover manually aborted" % replica.port)
        caught_up(master, replica)      # it is a replica as before, and goes on with the new id
        assert replica.redis().get("k") == b"2"


def test_a_target_that_refuses(start):
    """It has become a master itself meanwhile."""
    master = start(FAST)
    replica = start(of_master(master.port) + FAST)
    linked(replica)
    wait_until(lambda: "state=online" in str(master.info("replication")))
    with master.raw() as c, replica.raw() as r:
        with Frozen(replica):
            c.cmd("SET", "k", 1)
            r.send(encode(["REPLICAOF", "NO", "ONE"]))
            assert c.cmd("FAILOVER", "TO", "127.0.0.1", replica.port, "TIMEOUT", 100, "FORCE") == b"OK"
            wait_until(lambda: state(master) == "failover-in-progress")
        assert r.read() == b"OK"
        if role(replica) == "master" and "Failover request received" in replica.output():
            return      # PSYNC came first: the failover was made before REPLICAOF was read
        wait_until(lambda: state(master) == "no-failover", 10)
        assert role(master) == "master" and c.cmd("SET", "k", 2) == b"OK"
        says(master, "Failover target rejected psync request")
        says(master, "can't be sent to a master")


def test_a_target_that_always_refuses(start):
    """The same by a peer that was never in any doubt."""
    master = start(FAST)
    refusing = FakeMaster(lambda s, n: handshake(s, b"-ERR PSYNC FAILOVER replid must match my replid.\r\n"))
    try:
        with master.raw() as c, master.raw() as fake:
            fake.cmd("REPLCONF", "listening-port", refusing.port)
            fake.send(encode(["PSYNC", "?", "-1"]))
            wait_until(lambda: "state=online" in str(master.info("replication")), what="online")
            c.cmd("SET", "k", 0)
            assert c.cmd("FAILOVER", "TO", "127.0.0.1", refusing.port, "TIMEOUT", 100, "FORCE") == b"OK"
            says(master, "FAILOVER to 127.0.0.1:%d time out exceeded, failing over." % refusing.port)
            says(master, "FAILOVER to 127.0.0.1:%d aborted: Failover target rejected psync request" % refusing.port)
            assert state(master) == "no-failover" and role(master) == "master"
            assert c.cmd("SET", "k", 1) == b"OK"
    finally:
        refusing.close()


# ---- SHUTDOWN while replicas lag ----

def leaving(server):
    return "shutdown_in_milliseconds" in server.info("server")


def test_a_shutdown_gives_up_on_a_lagging_replica_in_time(pair):
    master, replica = pair
    master.config_set("shutdown-timeout", 1)
    with master.raw() as c, Frozen(replica):
        c.cmd("SET", "k", 1)
        c.send(encode(["SHUTDOWN"]))
        assert master.wait_exit() == 0
    output = master.log()
    assert "Waiting for replicas before shutting down." in output
    assert "Lagging replica 127.0.0.1:%d reported offset" % replica.port in output and "state=online" in output
    assert "0 of 1 replicas are in sync when shutting down." in output and "ready to exit, bye bye" in output


@pytest.mark.parametrize("how", [["NOW"], ["NOW", "FORCE"], "no timeout"])
def test_one_that_does_not_wait(pair, how):
    master, replica = pair
    if how == "no timeout":
        master.config_set("shutdown-timeout", 0)
        how = []
    with master.raw() as c, Frozen(replica):
        c.cmd("SET", "k", 1)
        c.send(encode(["SHUTDOWN", "NOSAVE", *how]))
        assert master.wait_exit() == 0
    assert "Waiting for replicas" not in master.log()


def test_one_that_waits_is_hurried(pair):
    master, replica = pair
    master.config_set("shutdown-timeout", 600)
    with master.raw() as c, master.raw() as other, Frozen(replica):
        c.cmd("SET", "k", 1)
        c.send(encode(["SHUTDOWN", "NOSAVE"]))
        wait_until(lambda: leaving(master))
        other.send(encode(["SHUTDOWN", "NOW", "NOSAVE"]))
        assert master.wait_exit() == 0


@pytest.mark.ouro_only      # Redis 7.0 and 8.0 crash here
def test_one_that_fails_after_the_wait_is_answered(pair):
    master, replica = pair
    master.config_set("shutdown-timeout", 600)
    os.mkdir(os.path.join(master.dir, "dump.rdb"))      # the snapshot cannot be put there
    with master.raw() as c, master.raw() as other, master.raw() as third:
        with Frozen(replica):
            c.cmd("SET", "k", 1)
            c.send(encode(["SHUTDOWN", "SAVE"]) + encode(["PING"]))
            wait_until(lambda: leaving(master))
            other.send(encode(["SHUTDOWN", "SAVE"]))
            wait_until(lambda: third.cmd("INFO", "clients").count(b"blocked_clients:2\r\n"))
            assert third.cmd("CLIENT", "LIST").count(b"flags=b ") == 2
            third.send(encode(["SET", "k", 2]))
        assert c.read() == other.read() == "ERR Errors trying to SHUTDOWN. Check logs."
        assert c.read() == b"PONG" and third.read() == b"OK" and not leaving(master)
    assert master.info("clients")["blocked_clients"] == "0"
    caught_up(master, replica)


def test_a_signal_waits_too_and_is_called_off(pair):
    master, replica = pair
    master.config_set("shutdown-timeout", 600)
    with master.raw() as c, Frozen(replica):
        c.cmd("SET", "k", 1)
        master.send_signal(signal.SIGTERM)
        wait_until(lambda: leaving(master))
        assert c.cmd("SHUTDOWN", "ABORT") == b"OK" and not leaving(master)
        says(master, "Shutdown manually aborted")
        assert c.cmd("SET", "k", 2) == b"OK"
    caught_up(master, replica)


def test_a_second_sigint_does_not_wait(pair):
    master, replica = pair
    master.config_set("shutdown-timeout", 600)
    with master.raw() as c, Frozen(replica):
        c.cmd("SET", "k", 1)
        master.send_signal(signal.SIGINT)
        wait_until(lambda: leaving(master))
        master.send_signal(signal.SIGINT)
        assert master.wait_exit() == 1
    assert "You insist... exiting now." in master.log()


def test_a_replica_that_is_being_filled_is_waited_for(start):
    master = start(FAST + ["--rdb-key-save-delay", "3000"])
    with master.raw() as c:
        c.cmd("DEBUG", "POPULATE", 300)
        replica = start(of_master(master.port))
        wait_until(lambda: master.info("persistence")["rdb_bgsave_in_progress"] == "1")
        c.send(encode(["SHUTDOWN", "NOSAVE"]))
        assert master.wait_exit(30) == 0
    assert "1 of 1 replicas are in sync" in master.log()
    with replica.raw() as r:
        wait_until(lambda: r.cmd("DBSIZE") == 300)
