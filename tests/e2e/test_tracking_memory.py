"""The memory of the tracking table: its limit, and the keys of departed clients, which are freed in steps."""

import pytest

from harness import encode, wait_until

pytestmark = pytest.mark.ouro_only


def track(c, keys):
    c.cmd("CLIENT", "TRACKING", "ON")
    c.cmd("MGET", *keys)


def used(server):
    return int(server.info("memory")["used_memory"])


def pipeline(c, *commands):
    c.send(b"".join(map(encode, commands)))
    return [c.read() for _ in commands]


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_keys_that_are_no_longer_tracked_cause_no_eviction_or_error(start, policy):
    server = start(["--maxmemory-policy", policy])
    with server.raw() as c:
        c.cmd("DEBUG", "POPULATE", 1000)
        limit = used(server) + 2000000
        track(c, range(40000))
        replies = pipeline(c, ["CLIENT", "TRACKING", "OFF"], ["CONFIG", "SET", "maxmemory", limit], ["SET", "new", "v"])
        assert replies == [b"OK"] * 3
        assert c.cmd("DBSIZE") == 1001


def test_a_replica_above_its_limit_still_frees_the_keys_in_steps(start):
    """It neither evicts keys nor rejects writes, so it has no reason to block its clients."""
    master = start()
    replica = start(["--replicaof", "127.0.0.1", str(master.port), "--maxmemory", "1"])
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up", what="the replica is in sync")
    with replica.raw() as c:
        empty = used(replica)
        track(c, range(40000))
        half = (empty + used(replica)) // 2
        info = pipeline(c, ["CLIENT", "TRACKING", "OFF"], ["INFO", "memory"])[-1]
        assert int(info.split(b"used_memory:")[1].split()[0]) > half
        wait_until(lambda: used(replica) < half, what="the memory is freed")


def test_the_table_is_trimmed_while_the_keys_of_another_client_are_freed(start):
    server = start()
    with server.raw() as stays, server.raw() as leaves:
        track(stays, range(3000))
        track(leaves, range(3000, 4100))
        replies = pipeline(leaves, ["CLIENT", "TRACKING", "OFF"], ["CONFIG", "SET", "tracking-table-max-keys", 10],
                           ["INFO", "stats"])
        assert b"tracking_total_items:3000\r\n" not in replies[-1]


def test_a_command_that_repeats_one_key_leaves_no_large_table(start):
    server = start()
    before = used(server)
    with server.raw() as c:
        track(c, ["k"] * 100000)
        c.cmd("SET", "k", "v")
    wait_until(lambda: used(server) - before < 500000, what="the memory is freed")


def test_a_full_sync_sends_one_invalidation_for_all_databases(start):
    master, replica = start(["--repl-diskless-sync-delay", 0]), start()
    with replica.raw() as tracker, replica.raw() as listener:
        tracker.cmd("CLIENT", "TRACKING", "ON", "REDIRECT", listener.cmd("CLIENT", "ID"))
        listener.cmd("SUBSCRIBE", "__redis__:invalidate")
        tracker.cmd("GET", "k")
        tracker.cmd("REPLICAOF", "127.0.0.1", master.port)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", what="the replica is in sync")
        assert listener.cmd("PING") == [b"message", b"__redis__:invalidate", None]
        assert listener.read() == [b"pong", b""]
