"""A master that restarts from its own files finishes its transactions across shards."""

import signal

import pytest

from gateway_harness import GatewayCluster, GatewayNode, gateway_cluster, key_on
from harness import encode, wait_until
from migration_harness import form
from stalled_disk import stalled_disk
from test_gateway_mixed import OLD_SERVER

pytestmark = pytest.mark.ouro_only

A, B = key_on(0), key_on(1)


def test_a_kill_during_an_fsync_does_not_split_a_transaction(tmp_path):
    with gateway_cluster(aof=True, args=["--appendfsync", "everysec", "--io-backend", "epoll"]) as cluster:
        target = cluster.nodes[1]
        disk, env = stalled_disk(tmp_path)
        target.stop()
        target.env.update(env)
        target.start()
        cluster.wait_ok()
        with cluster.nodes[0].gateway() as c:
            c.cmd("LPUSH", A, "job")
            disk.holds_fsync = True
            wait_until(lambda: target.cmd("SET", key_on(1, "other"), 1) and disk.fsync_waits)
            assert c.cmd("LMOVE", A, B, "LEFT", "LEFT") == b"job"
        target.stop(signal.SIGKILL)
        disk.holds_fsync = False
        target.start()
        cluster.wait_ok()
        assert target.cmd("LRANGE", B, 0, -1) == [b"job"]


def test_locked_keys_and_fields_do_not_expire_while_a_snapshot_is_loaded():
    with gateway_cluster(args=["--cluster-node-timeout", 60000]) as cluster:
        home, other = cluster.nodes[0], cluster.nodes[1]
        with_ttl, with_field_ttl, count = (f"{{{A}}}{name}" for name in ("key", "field", "count"))
        script = """local key, field, count = unpack(KEYS)
            redis.call('HSET', key, 'old', 1) redis.call('PEXPIRE', key, 1)
            redis.call('HSET', field, 'old', 1) redis.call('HPEXPIRE', field, 1, 'FIELDS', 1, 'old')
            redis.call('INCR', ARGV[1])
            redis.call('HSET', key, 'new', 1)
            redis.call('SET', count, redis.call('HLEN', key) + redis.call('HLEN', field))"""
        with cluster.nodes[2].gateway() as c:
            other.cmd("CLIENT", "PAUSE", 60000, "WRITE")
            c.send(encode(["EVAL", script, 3, with_ttl, with_field_ttl, count, B]))
            wait_until(lambda: any(b"steps" in row and row[row.index(b"steps") + 1] >= 4
                                   for row in home.cmd("CLUSTER", "TRANSACTIONS")))
            home.config_set("save", "3600 1")
            home.stop()
        home.start()
        other.cmd("CLIENT", "UNPAUSE")
        cluster.wait_ok()
        assert home.cmd("GET", count) == b"3"
        assert home.cmd("EXISTS", with_ttl, with_field_ttl) == 0


@pytest.mark.skipif(not OLD_SERVER, reason="no OURO_GATEWAY_V1")
def test_an_upgraded_node_finishes_a_script_from_the_ledger_of_version_1():
    """Version 2 would queue the calls of DEL, but the participant has recorded them as separate steps."""
    script = """local job = redis.call('RPOP', KEYS[1])
        redis.call('DEL', KEYS[2]) redis.call('DEL', KEYS[2]) redis.call('INCR', KEYS[2])
        redis.call('LPUSH', ARGV[1], job)"""
    with GatewayCluster() as cluster:
        for _ in range(3):
            node = GatewayNode(["--cluster-node-timeout", 60000, "--appendonly", "yes", "--appendfsync", "no"])
            node.program = OLD_SERVER
            cluster.nodes.append(node.start())
        home, participant, paused = form(cluster, 3).nodes
        with home.gateway() as c:
            assert c.cmd("LPUSH", A, "job") == 1
            paused.cmd("CLIENT", "PAUSE", 60000, "WRITE")
            c.send(encode(["EVAL", script, 2, A, B, key_on(2)]))
            wait_until(lambda: participant.cmd("DBSIZE"))
        for node in home, participant:
            node.stop(signal.SIGKILL)
            node.program = None
            node.start()
        paused.cmd("CLIENT", "UNPAUSE")
        wait_until(lambda: paused.cmd("DBSIZE"), 30)
        with home.gateway() as c:
            assert [c.cmd("EXISTS", A), c.cmd("GET", B), c.cmd("LRANGE", key_on(2), 0, -1)] == [0, b"1", [b"job"]]
