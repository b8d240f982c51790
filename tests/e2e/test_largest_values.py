"""The largest times and settings that the server accepts do not overflow.

An overflowed deadline lies in the past, so a wait ends at once or the event loop spins. The sanitizer build also reports
overflows that have no visible effect."""

import contextlib

import pytest

from cluster import Cluster
from harness import BINARY, encode, pass_time, wait_no_snapshot, wait_until
from replication_harness import FAST, caught_up, fill, linked, of_master
from test_sentinel import Sentinel

pytestmark = pytest.mark.ouro_only

INT64_MAX = 2 ** 63 - 1
# The first two overflow when they are added to the time or converted to a smaller unit. The others are limits of directives.
LARGEST = [INT64_MAX, INT64_MAX // 1000, 2 ** 32 - 1, 2 ** 31 - 1]
# These select a resource or refuse writes, so their largest value would end the workload.
NOT_RAISED = {"maxclients", "min-replicas-to-write", "min-slaves-to-write", "key-load-delay", "rdb-key-save-delay",
              "replica-announce-port", "slave-announce-port", "hz"}


def assert_idle(server):
    """Checks that the event loop sleeps. One that spins makes tens of thousands of iterations in this time."""
    before = int(server.info("stats")["eventloop_cycles"])
    pass_time(0.3)
    assert int(server.info("stats")["eventloop_cycles"]) - before < 500


def raise_all_directives(server):
    """Sets every numeric directive to the first value of LARGEST that it accepts."""
    with server.raw() as c:
        settings = c.cmd("CONFIG", "GET", "*")
        names = [name.decode() for name, value in zip(settings[::2], settings[1::2]) if value.lstrip(b"-").isdigit()]
        raised = [name for name in names if name not in NOT_RAISED and not name.endswith("port") and name != "save"
                  and any(c.cmd("CONFIG", "SET", name, value) == b"OK" for value in LARGEST)]
        assert any(c.cmd("CONFIG", "SET", "save", "%d 1" % value) == b"OK" for value in LARGEST)
        limits = "normal 0 1 {0} replica 0 1 {0} pubsub 0 1 {0}"
        assert any(c.cmd("CONFIG", "SET", "client-output-buffer-limit", limits.format(value)) == b"OK" for value in LARGEST)
    assert len(raised) > 70, raised


@pytest.mark.parametrize("write", [["SET", "k", "v", "PXAT", INT64_MAX], ["SET", "k", "v", "EXAT", INT64_MAX // 1000],
                                   ["SET", "k", "v", "PX", INT64_MAX // 1000], ["SET", "k", "v", "EX", INT64_MAX // 10 ** 6],
                                   ["HSETEX", "k", "PXAT", 2 ** 46 - 1, "FIELDS", 1, "f", "v"]], ids=lambda w: "%s-%s" % (w[0], w[-2]))
def test_the_server_is_idle_while_its_only_key_expires_in_the_far_future(server, write):
    with server.raw() as c:
        assert c.cmd(*write) in (b"OK", 1)
        assert_idle(server)
        assert c.cmd("EXISTS", "k") == 1


@pytest.mark.parametrize("ms", LARGEST[:2] + [INT64_MAX // 2, INT64_MAX // 2001])
def test_a_command_with_a_huge_timeout_waits_or_is_rejected(server, ms):
    commands = [["BLPOP", "l", ms // 1000], ["BZMPOP", ms // 1000, 1, "z", "MIN"], ["XREAD", "BLOCK", ms, "STREAMS", "s", "$"],
                ["WAIT", 1, ms], ["WAITAOF", 0, 1, ms]]
    waiting = []
    for command in commands:
        c = server.raw()
        c.send(encode(command))
        waiting.append(c)
    with server.raw() as c:
        c.cmd("CLIENT", "PAUSE", ms, "WRITE")
        assert_idle(server)
        assert c.cmd("CLIENT", "UNPAUSE") == b"OK"
    for c in waiting:
        with c, contextlib.suppress(TimeoutError):
            assert "out of range" in c.read(0.01)


@pytest.mark.parametrize("ms", LARGEST[:2])
def test_migrate_with_a_huge_timeout_moves_the_key(start, ms):
    source, target = start(), start()
    with source.raw() as c:
        assert c.cmd("MSET", "a", 1, "b", 2) == b"OK"
        assert c.cmd("MIGRATE", "127.0.0.1", target.port, "a", 0, ms) == b"OK"
        assert [c.cmd("MULTI"), c.cmd("MIGRATE", "127.0.0.1", target.port, "b", 0, ms), c.cmd("EXEC")][2] == [b"OK"]
    with target.raw() as c:
        assert c.cmd("MGET", "a", "b") == [b"1", b"2"]


@pytest.mark.parametrize("ms", LARGEST[:2])
def test_a_failover_with_a_huge_timeout_completes(start, ms):
    master = start(FAST)
    replica = start(of_master(master.port))
    caught_up(master, replica)
    with master.raw() as c:
        assert c.cmd("FAILOVER", "TIMEOUT", ms) == b"OK"
    linked(master)


def test_replication_and_persistence_work_with_the_largest_settings(start):
    master = start(FAST + ["--appendonly", "yes"])
    replica = start(of_master(master.port))
    linked(replica)
    for server in (master, replica):
        raise_all_directives(server)
    fill(master)
    wait_no_snapshot(master)
    with master.raw() as c:
        assert c.cmd("EVAL", "return redis.call('INCR', 'n')", 0) == 1
        assert c.cmd("CLIENT", "KILL", "TYPE", "replica") == 1
        assert c.cmd("BGSAVE") == b"Background saving started"
        assert c.cmd("INFO", "everything") and c.cmd("DOCTOR") and c.cmd("MEMORY", "STATS")
    caught_up(master, replica)
    assert_idle(master)
    assert_idle(replica)
    with replica.raw() as c:
        assert c.cmd("GET", "n") == b"1"


@pytest.mark.parametrize("seconds", LARGEST[:2])
def test_the_backlog_outlives_its_replicas_with_a_huge_ttl(start, seconds):
    master = start(FAST + ["--repl-backlog-ttl", seconds])
    replica = start(of_master(master.port))
    linked(replica)
    with replica.raw() as c:
        assert c.cmd("REPLICAOF", "NO", "ONE") == b"OK"
    wait_until(lambda: master.info("replication")["connected_slaves"] == "0", what="the replica is gone")
    assert_idle(master)
    assert master.info("replication")["repl_backlog_active"] == "1"


def test_a_cluster_works_with_the_largest_settings():
    with Cluster(3) as cluster:
        cluster.create()
        for node in cluster.nodes:
            node.config_set("cluster-auto-balance", "yes")
            raise_all_directives(node)
        for node in cluster.nodes:
            assert_idle(node)
            assert node.cmd("INFO", "everything") and node.cmd("DOCTOR")
            assert node.cluster_info()["cluster_state"] == "ok"


@pytest.mark.parametrize("command", [
    *[["SET", "cache", "down-after-milliseconds", ms, "failover-timeout", ms, "master-reboot-down-after-period", ms]
      for ms in LARGEST[:2]],
    ["DEBUG", "INFO-PERIOD", INT64_MAX, "PING-PERIOD", INT64_MAX, "ASK-PERIOD", INT64_MAX, "PUBLISH-PERIOD", INT64_MAX],
], ids=["largest", "large", "debug"])
def test_a_sentinel_fails_over_with_huge_periods(start, command):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    sentinel = Sentinel(master, BINARY)
    try:
        sentinel.start()
        wait_until(lambda: sentinel.state()["num-slaves"] == "1", what="the sentinel knows the replica")
        with sentinel.raw() as c:
            wait_until(lambda: b"ok" in c.cmd("SENTINEL", "REPLICAS", "cache")[0], what="the replica has answered INFO")
            assert c.cmd("SENTINEL", *command) == b"OK"
            wait_until(lambda: c.cmd("SENTINEL", "FAILOVER", "cache") == b"OK", what="the failover starts")
        wait_until(lambda: sentinel.state()["port"] == str(replica.port), 30, what="the replica is the master")
    finally:
        sentinel.finish()
