"""Requests that wait for an unavailable shard leave the other shards alone, and run once when it returns.

No timeout of the servers ends during a test, so a lock that is kept makes the test fail instead of making it slow.
"""

import contextlib

import pytest

from cluster import key_slot
from gateway_harness import frozen, gateway_cluster, key_on, shared_fixtures
from harness import encode, pass_time, wait_until
from test_gateway_transactions import kill, result, transactions, wait_ended

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

ARGS = ["--cluster-node-timeout", 120_000, "--gateway-timeout", 240_000]
A, B, C = (key_on(shard) for shard in range(3))
X, Y = (key_on(shard, "unrelated") for shard in range(2))
PING = 0    # on the cluster bus
LIST_KEYS = "local n = #redis.call('KEYS', 'key:*') "
INCR_ALL = "local n for _, key in ipairs(ARGV) do n = redis.call('INCR', key) end return n"

shared, cluster, c = shared_fixtures(1, args=ARGS)


@contextlib.contextmanager
def paused(node):
    assert node.cmd("CLIENT", "PAUSE", 240_000, "WRITE") == b"OK"
    try:
        yield
    finally:
        assert node.cmd("CLIENT", "UNPAUSE") == b"OK"


@contextlib.contextmanager
def migrating_keys(node):
    target = next(line.split()[0] for line in node.cmd("CLUSTER", "NODES").splitlines() if b"myself" not in line)
    assert node.cmd("CLUSTER", "SETSLOT", key_slot(C), "MIGRATING", target) == b"OK"
    try:
        yield
    finally:
        assert node.cmd("CLUSTER", "SETSLOT", key_slot(C), "STABLE") == b"OK"


def open_slot(source, target, key):
    assert target.cmd("CLUSTER", "SETSLOT", key_slot(key), "IMPORTING", source.id()) == b"OK"
    assert source.cmd("CLUSTER", "SETSLOT", key_slot(key), "MIGRATING", target.id()) == b"OK"


def begin(home, *commands):
    """Returns a connection on which only the last command has not been answered."""
    client = home.gateway(timeout=60)
    before = len(homed(home))
    for command in commands[:-1]:
        assert client.cmd(*command) in (b"OK", b"QUEUED")
    client.send(encode(commands[-1]))
    wait_until(lambda: len(homed(home)) > before, 30, what="the home has the request")
    return client


def homed(node):
    return [t for t in transactions(node) if t["role"] == b"home"]


def locked_slots(nodes):
    return sum(t["slots"] for node in nodes for t in transactions(node) if t["state"] == b"locked")


def wait_settled(nodes, slots):
    """Waits until that many slots stay locked for longer than the pause between two attempts."""
    def stays():
        for _ in range(20):
            if locked_slots(nodes) != slots:
                return False
            pass_time(0.02)
        return True
    wait_until(stays, 20, what=f"{slots} slots stay locked")


def assert_serves(client):
    assert [client.cmd("MSET", X, 1, Y, 1), client.cmd("INCR", X), client.cmd("MGET", X, Y)] == [b"OK", 2, [b"2", b"1"]]


@pytest.mark.parametrize("commands, reply", [
    ([["FLUSHALL"]], b"OK"),
    ([["FUNCTION", "FLUSH"]], b"OK"),
    ([["MULTI"], ["INCR", A], ["KEYS", C], ["EXEC"]], [2, [C.encode()]]),
    ([["DEL", A, B, C]], 3),
    ([["EVAL", LIST_KEYS + "return redis.call('INCRBY', KEYS[1], n)", 1, A]], 4),
    ([["MULTI"], ["GET", A], ["EVAL", INCR_ALL, 0, C, B], ["EXEC"]], [b"1", 2]),
], ids=["flush", "function", "multi", "del", "script", "script-in-multi"])
def test_a_request_that_waits_for_a_frozen_shard_holds_no_lock(cluster, c, commands, reply):
    assert c.cmd("MSET", A, 1, B, 1, C, 1) == b"OK"
    wait_ended(*cluster.nodes)
    with frozen(cluster.nodes[2]):
        client = begin(cluster.nodes[0], *commands)
        wait_settled(cluster.nodes[:2], 0)
        assert_serves(c)
        assert c.cmd("EVAL", INCR_ALL, 0, X, Y) == 2
    assert result(client) == reply
    wait_ended(*cluster.nodes)


@pytest.mark.parametrize("fault", [frozen, paused, migrating_keys])
def test_a_script_that_has_written_locks_all_slots_only_when_it_can_get_them(cluster, c, fault):
    assert c.cmd("SET", C, 1) == b"OK"
    with fault(cluster.nodes[2]):
        script = "redis.call('INCR', KEYS[1]) " + LIST_KEYS + "return redis.call('INCRBY', KEYS[1], n)"
        client = begin(cluster.nodes[0], ["EVAL", script, 1, A])
        wait_settled(cluster.nodes[:2], 2)      # its key and slot 0
        assert_serves(c)
    assert result(client) == 3
    wait_ended(*cluster.nodes)


@pytest.mark.parametrize("strong", [False, True])
def test_a_tool_that_opens_several_slots_does_not_deadlock_with_a_script(strong):
    with gateway_cluster(strong=strong, args=[*ARGS, "--cluster-databases", 2, "--strong-timeout", 60_000]) as cluster:
        first, target, last = cluster.nodes[:3]
        others = [f"{{{C}}}{i}" for i in range(250)]

        def migrate(source, key):
            assert source.cmd("MIGRATE", "127.0.0.1", target.port, key, 0, 60_000) == b"OK"

        with first.gateway(timeout=60) as c:
            for db in 0, 1:
                assert c.cmd("SELECT", db) == c.cmd("MSET", C, 5, *(w for key in others for w in (key, 1))) == b"OK"
            open_slot(last, target, C)
            if not strong:      # Strong mode never splits a slot.
                migrate(last, C)
            client = begin(first, ["EVAL", INCR_ALL, 1, A, A, others[0], C])
            wait_until(lambda: first.cmd("DBSIZE"), 30)
            open_slot(first, target, A)
            for source, key in (first, A), (last, C):
                with source.raw(timeout=30) as tool:
                    for found in tool.cmd("CLUSTER", "GETKEYSINSLOT", key_slot(key), 10):
                        migrate(source, found)
                for node in target, source:
                    assert node.cmd("CLUSTER", "SETSLOT", key_slot(key), "NODE", target.id()) == b"OK"
            assert result(client) == 6
            assert c.cmd("EXISTS", *others) == len(others)
        assert [target.cmd("GET", A), target.cmd("GET", others[0]), target.cmd("DBSIZE")] == [b"1", b"2", 252]


def test_a_migration_that_the_source_is_finishing_cannot_be_canceled():
    with gateway_cluster(args=ARGS) as cluster, cluster.nodes[0].raw() as tool, contextlib.ExitStack() as stack:
        first, target, source = cluster.nodes
        changes = ["STABLE"], ["NODE", source.id()], ["MIGRATING", first.id()]

        def assert_rejects_changes():
            for change in changes:
                assert "TRYAGAIN" in str(source.cmd("CLUSTER", "SETSLOT", key_slot(C), *change))

        assert source.cmd("SET", C, 5) == b"OK"
        open_slot(source, target, C)
        client = begin(first, ["EVAL", INCR_ALL, 1, A, A, C])
        wait_until(lambda: first.cmd("DBSIZE"), 30)
        open_slot(first, target, A)
        with paused(target):
            tool.send(encode(["CLUSTER", "COUNTKEYSINSLOT", key_slot(A)]))
            wait_until(lambda: b"cmd=restore" in target.cmd("CLIENT", "LIST"), 30)
            assert_rejects_changes()
            stack.enter_context(frozen(first))      # Without either vote, the target cannot commit the assignment.
            assert source.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", PING) == b"OK"
        wait_until(lambda: b"cmd=cluster|setslot" in target.cmd("CLIENT", "LIST"), 30)
        assert_rejects_changes()
        assert source.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1) == b"OK"
        stack.close()
        assert [result(client), target.cmd("GET", C), source.cmd("DBSIZE")] == [6, b"6", 0]


def test_requests_behind_a_stuck_transaction_neither_hold_nor_reserve_other_slots(cluster, c):
    first, second, last = cluster.nodes
    with frozen(last):
        stuck = begin(first, ["EVAL", INCR_ALL, 1, A, A, C])
        wait_settled([first, second], 2)
        clients = [begin(first, ["MSET", A, 5, X, 5, B, 5]), begin(second, ["MSET", Y, 5, A, 5]),
                   begin(first, ["FUNCTION", "FLUSH"])]
        wait_settled([first, second], 2)
        assert_serves(c)
    assert [result(client) for client in (stuck, *clients)] == [1, b"OK", b"OK", b"OK"]
    wait_ended(*cluster.nodes)


def test_a_script_that_only_reads_lets_go_if_a_shard_freezes_after_the_lock(cluster, c):
    home, _, last = cluster.nodes
    script = LIST_KEYS + "while not redis.call('GET', KEYS[1]) do redis.call('GET', ARGV[1]) end return 1"
    client = begin(home, ["EVAL", script, 1, A, C])
    wait_until(lambda: locked_slots(cluster.nodes) == 16384, 20, what="the script has all slots")
    with frozen(last):
        wait_settled(cluster.nodes[:2], 0)
        assert c.cmd("SET", A, 1) == b"OK"
    assert result(client) == 1
    wait_ended(*cluster.nodes)


def test_a_script_that_starts_again_checks_its_watches_again(cluster, c):
    with frozen(cluster.nodes[2]):
        client = begin(cluster.nodes[0], ["WATCH", A], ["MULTI"], ["EVAL", INCR_ALL, 1, A, C], ["EXEC"])
        wait_settled(cluster.nodes[:2], 0)
        assert c.cmd("SET", A, 1) == b"OK"
    assert [result(client), c.cmd("GET", C)] == [None, None]
    wait_ended(*cluster.nodes)


@pytest.mark.parametrize("strong", [False, True], ids=["async", "strong"])
def test_a_waiting_script_runs_once_after_failovers_of_its_home_and_of_the_shard(strong):
    with gateway_cluster(replicas=True, strong=strong, args=["--gateway-timeout", 240_000]) as cluster:
        home, gateway, last, new_home, _, new_last = cluster.nodes
        assert last.cmd("CLIENT", "PAUSE", 240_000, "WRITE") == b"OK"
        with gateway.gateway(timeout=90) as client:
            client.send(encode(["EVAL", INCR_ALL, 1, A, C, B, A]))
            wait_until(lambda: homed(home), 30, what="the home has the request")
            wait_settled([home, gateway], 0)
            assert new_home.cmd("CLUSTER", "FAILOVER") == b"OK"
            wait_until(lambda: homed(new_home), 30, what="the successor has the request")
            kill(last)
            assert client.read() == 1
            wait_ended(new_home, gateway, new_last)
            assert client.cmd("MGET", A, B, C) == [b"1"] * 3
