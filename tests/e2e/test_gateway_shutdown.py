"""A gateway that is asked to stop relays the reply to every write that it has sent, and sends no other write."""

import signal

import pytest

from gateway_harness import frozen, gateway_cluster, key_on
from harness import encode, wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow, pytest.mark.sanitized]

ARGS = ["--cluster-node-timeout", 120_000, "--gateway-timeout", 240_000, "--shutdown-timeout", 120]
LOCAL, QUEUE, COUNTER = (key_on(shard) for shard in range(3))


def send(gateway, c, *request):
    """Returns when the gateway has taken the request."""
    before = int(gateway.info("gateway")["gateway_queued_bytes"])
    c.send(encode(request))
    wait_until(lambda: int(gateway.info("gateway")["gateway_queued_bytes"]) > before)


def begin_shutdown(gateway):
    gateway.send_signal(signal.SIGTERM)
    wait_until(lambda: "shutdown_in_milliseconds" in gateway.info("server"))


@pytest.mark.parametrize("index, strong, pop, reply", [
    (0, False, ["BRPOP", QUEUE, 0], [QUEUE.encode(), b"job"]),
    (0, True, ["LMOVE", QUEUE, LOCAL, "LEFT", "LEFT"], b"job"),
    (3, False, ["RPOP", QUEUE], b"job"),
], ids=["master", "strong", "replica"])
def test_a_job_that_was_popped_reaches_its_client(index, strong, pop, reply):
    with gateway_cluster(replicas=index > 0, strong=strong, args=[*ARGS, "--strong-timeout", 60_000]) as cluster:
        gateway, owner = cluster.nodes[index], cluster.nodes[1]
        with gateway.gateway() as worker, gateway.gateway() as late:
            assert worker.cmd("LPUSH", QUEUE, "job") == 1 and late.cmd("INCR", COUNTER) == 1
            with frozen(owner):
                send(gateway, worker, *pop)
                begin_shutdown(gateway)
                assert late.cmd("GET", COUNTER) == b"1"
                send(gateway, late, "INCR", COUNTER)
            assert worker.read() == reply
            assert late.is_closed() and gateway.wait_exit() == 0
        assert owner.cmd("EXISTS", QUEUE) == 0 and cluster.nodes[2].cmd("GET", COUNTER) == b"1"


def test_writes_continue_after_shutdown_abort():
    with gateway_cluster(args=ARGS) as cluster:
        gateway = cluster.nodes[0]
        with gateway.gateway() as worker, gateway.gateway() as late:
            assert worker.cmd("LPUSH", QUEUE, "job") == 1
            with frozen(cluster.nodes[1]):
                send(gateway, worker, "RPOP", QUEUE)
                begin_shutdown(gateway)
                send(gateway, late, "INCR", COUNTER)
                assert gateway.cmd("SHUTDOWN", "ABORT") == b"OK"
                assert late.read() == 1
            assert worker.read() == b"job"


def test_an_owner_that_never_answers_does_not_prevent_the_shutdown():
    with gateway_cluster(args=[*ARGS, "--shutdown-timeout", 1]) as cluster:
        gateway = cluster.nodes[0]
        with gateway.gateway() as worker:
            assert worker.cmd("LPUSH", QUEUE, "job") == 1
            with frozen(cluster.nodes[1]):
                send(gateway, worker, "RPOP", QUEUE)
                gateway.send_signal(signal.SIGTERM)
                assert gateway.wait_exit() == 0 and worker.is_closed()
        assert "without the replies to some forwarded writes" in gateway.log()
