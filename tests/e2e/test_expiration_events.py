"""Many keys expire at once while a subscriber listens to their events."""

import pytest

from gateway_harness import gateway_cluster
from harness import pass_time, wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

ARGS = ["--notify-keyspace-events", "Ex", "--client-output-buffer-limit", "pubsub 8mb 0 0"]
KEYS, NAME_BYTES = 30000, 1000


def expire_at_once(server):
    with server.raw(timeout=60) as c:
        assert c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0) == b"OK"
        fill = "local name = KEYS[1] .. string.rep('k', ARGV[2]) for i = 1, ARGV[1] do redis.call('SET', name .. i, 1, 'PX', 1) end"
        for part in range(10):
            assert c.cmd("EVAL", fill, 1, "{b}%d" % part, KEYS // 10, NAME_BYTES) is None
        assert c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 1) == b"OK"


def subscribe(c):
    assert c.cmd("SUBSCRIBE", "__keyevent@0__:expired")[2] == 1
    return c


def read_slowly(subscriber):
    for i in range(KEYS):
        assert subscriber.read_frame().startswith(b"*3\r\n$7\r\nmessage\r\n")
        if i % 100 == 0:
            pass_time(0.01)


def test_a_subscriber_that_reads_gets_every_event(start):
    server = start(ARGS)
    with subscribe(server.raw(rcvbuf=1 << 16)) as subscriber:
        expire_at_once(server)
        read_slowly(subscriber)


def test_a_subscriber_of_another_nodes_gateway_gets_every_event():
    with gateway_cluster(args=ARGS) as cluster, subscribe(cluster.nodes[1].gateway(rcvbuf=1 << 16)) as subscriber:
        expire_at_once(cluster.nodes[0])
        read_slowly(subscriber)


def test_a_stalled_subscriber_does_not_stop_expiration(start):
    server = start(ARGS)
    with subscribe(server.raw(rcvbuf=1 << 16)):
        expire_at_once(server)
        wait_until(lambda: server.info("stats")["expired_keys"] == str(KEYS), 8)    # Single batches would take 9 seconds.
        assert server.info("stats")["client_output_buffer_limit_disconnections"] == "1"
