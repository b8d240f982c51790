"""The limits that stop a script across shards. Its earlier writes remain, so their events must still be published."""

import mmap
import os
import select
import time
from unittest import mock

import pytest

from gateway_harness import gateway_cluster, key_on
from harness import encode, preload, wait_until

pytestmark = pytest.mark.ouro_only

A, B, C = (key_on(shard) for shard in range(3))
EVENT = "__keyevent@0__:set"
DAY_MS = 86400000
WRITES = """local a, b, c = unpack(ARGV)
    redis.call('SET', a, 1) redis.call('SET', b, 1) redis.call('PUBLISH', 'news', 1) redis.call('SPUBLISH', b, 1)
    redis.call('SADD', '{' .. b .. '}published', 1) """


@pytest.fixture
def clock_file(tmp_path):
    path = tmp_path / "step"
    path.write_bytes(bytes(8))
    return path


@pytest.fixture
def cluster(clock_file):
    env = preload("clock_step", clock_file.parent)
    with mock.patch.dict(os.environ, env, CLOCK_STEP=str(clock_file), CLOCK_STEP_ID=str(time.CLOCK_BOOTTIME)):
        with gateway_cluster(args=["--notify-keyspace-events", "E$", "--cluster-node-timeout", DAY_MS,
                                   "--gateway-timeout", DAY_MS]) as made:
            yield made


def read_with_fast_clocks(c, clock_file):
    with open(clock_file, "r+b") as f, mmap.mmap(f.fileno(), 8) as shared, memoryview(shared).cast("q") as ahead_ns:
        def has_reply():
            ahead_ns[0] += 10**9
            return select.select([c.socket], [], [], 0)[0]
        wait_until(has_reply, 60, 0.02, what="the script is stopped")
    return c.read()


def stop_script(cluster, rest, clock_file):
    """Runs an open script whose home is node 0, checks what it leaves behind, and returns its reply."""
    with cluster.nodes[2].gateway(timeout=60) as c, cluster.nodes[2].gateway(timeout=60) as subscriber:
        for request in ["SSUBSCRIBE", B], ["SUBSCRIBE", "news"], ["SUBSCRIBE", EVENT]:     # The last waits for all nodes.
            subscriber.cmd(*request)
        c.send(encode(["EVAL", WRITES + rest, 1, A, A, B, C]))
        wait_until(lambda: cluster.nodes[1].cmd("DBSIZE") == 2, 30)
        reply = read_with_fast_clocks(c, clock_file)
        assert "earlier writes remain" in reply
        heard = {tuple(word.decode() for word in subscriber.read()[1:]) for _ in range(4)}
        assert heard == {(EVENT, A), (EVENT, B), ("news", "1"), (B, "1")}
        assert c.cmd("DEL", A, B) == 2
    return reply


def test_a_script_is_stopped_when_its_time_is_up(cluster, clock_file):
    cluster.nodes[0].config_set("gateway-timeout", 30000)
    reply = stop_script(cluster, "while true do end", clock_file)
    assert "could not finish within gateway-timeout" in reply


def test_a_script_is_stopped_when_a_shard_keeps_denying_it_a_lock(cluster, clock_file):
    cluster.nodes[2].config_set("min-replicas-to-write", 1)
    reply = stop_script(cluster, "redis.call('SET', c, 1)", clock_file)
    assert "too few replicas" in reply
