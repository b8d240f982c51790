"""A master that restarts from its own files finishes its transactions across shards."""

import pathlib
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


PUSH_TO_BOTH = "redis.call('RPUSH', KEYS[1], 'old') return redis.call('RPUSH', KEYS[2], 'old')"
REQUESTS = {"multi": [("MULTI",), ("RPUSH", A, "old"), ("RPUSH", B, "old"), ("EXEC",)],
            "declared": [("EVAL", PUSH_TO_BOTH, 2, A, B)],
            "open": [("EVAL", PUSH_TO_BOTH.replace("KEYS", "ARGV"), 0, A, B)]}
FIRST_RECORD, FIRST_STEP = b"*2\r\n$4\r\nPING\r\n", encode(["MULTI"])


def cut_power(node, first_lost):
    node.stop(signal.SIGKILL)
    path, = pathlib.Path(node.dir).glob("appendonlydir/*.incr.aof")
    data = path.read_bytes()
    path.write_bytes(data[:data.index(first_lost)])


@pytest.mark.parametrize("keeps_lock", [True, False])
@pytest.mark.parametrize("kind", REQUESTS)
def test_the_order_of_an_acknowledged_transaction_that_is_recovered_after_a_power_failure(kind, keeps_lock):
    """Both shards lose their steps, and the participant gets a new write before the coordinator returns."""
    with gateway_cluster(aof=True, args=["--cluster-node-timeout", 60000]) as cluster:
        coordinator, participant = cluster.nodes[:2]
        with coordinator.gateway() as c:
            assert [c.cmd(*command) for command in REQUESTS[kind]][-1] in (1, [1, 1])
        cut_power(coordinator, FIRST_STEP)
        cut_power(participant, FIRST_STEP if keeps_lock else FIRST_RECORD)
        participant.start()
        wait_until(lambda: participant.cmd("SET", key_on(1, "other"), 1) == b"OK")
        with participant.raw() as c:
            c.send(encode(["RPUSH", B, "new"]))
            wait_until(lambda: int(participant.info("clients")["blocked_clients"]) if keeps_lock else participant.cmd("EXISTS", B))
            coordinator.start()
            cluster.wait_ok()
            wait_until(lambda: not coordinator.cmd("CLUSTER", "TRANSACTIONS") and not participant.cmd("CLUSTER", "TRANSACTIONS"))
            c.read()
        assert coordinator.cmd("LRANGE", A, 0, -1) == [b"old"]
        without_lock = [b"new", b"old"] if kind == "open" else [b"new"]
        assert participant.cmd("LRANGE", B, 0, -1) == ([b"old", b"new"] if keeps_lock else without_lock)
