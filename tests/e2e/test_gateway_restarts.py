"""A master that restarts from its own files finishes its transactions across shards."""

import signal

import pytest

from gateway_harness import gateway_cluster, key_on
from harness import encode, wait_until
from stalled_disk import stalled_disk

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
