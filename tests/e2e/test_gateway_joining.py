"""Pub/Sub on the gateway of a new or wiped node waits until the node has joined, so that no message is lost."""

import contextlib

import pytest

from gateway_harness import frozen, gateway_cluster
from harness import encode, wait_until
from test_gateway_partitions import ISOLATED, ask, subscribe, wait_for_no_clients

pytestmark = [pytest.mark.ouro_only, pytest.mark.sanitized]

PUBLISH = ["PUBLISH", "news", "first"]
MESSAGE = [b"message", b"news", b"first"]


def introduce(member, node):
    assert member.cmd("CLUSTER", "MEET", "127.0.0.1", node.port, node.bus_port) == b"OK"


@pytest.mark.parametrize("requests", [[PUBLISH], [["MULTI"], PUBLISH, ["EXEC"]]], ids=["alone", "transaction"])
def test_a_message_on_a_new_node_reaches_the_subscribers_of_the_cluster(requests):
    with gateway_cluster() as cluster, contextlib.ExitStack() as stack:
        subscribers = [stack.enter_context(subscribe(node, "news")) for node in cluster.nodes]
        new = cluster.add()
        publisher = stack.enter_context(new.gateway(timeout=60))
        for request in requests[:-1]:
            assert publisher.cmd(*request) in (b"OK", b"QUEUED")
        publisher.send(encode(requests[-1]))
        publisher.quiet(0.3)
        assert ask(new, "PING") == b"PONG"
        introduce(cluster.nodes[0], new)
        assert isinstance(publisher.read(), (int, list))
        assert [c.read() for c in subscribers] == [MESSAGE] * len(subscribers)


@pytest.mark.parametrize("command", ["SUBSCRIBE", "PSUBSCRIBE"])
def test_a_subscription_on_a_new_node_is_confirmed_when_it_gets_the_messages(command):
    with gateway_cluster() as cluster:
        new = cluster.add()
        with new.gateway(timeout=60) as subscriber:
            subscriber.send(encode([command, "news"]))
            subscriber.quiet(0.3)
            introduce(cluster.nodes[0], new)
            assert subscriber.read()[0] == command.lower().encode()
            for node in cluster.nodes:
                ask(node, *PUBLISH)
                assert subscriber.read()[-2:] == MESSAGE[1:]


def test_a_node_that_never_joins_rejects_messages_and_subscriptions_and_keeps_no_client():
    with gateway_cluster(1) as cluster:
        new = cluster.add(args=["--gateway-timeout", 240_000])
        with new.gateway() as c:
            c.send(encode(PUBLISH))
        wait_for_no_clients(new)
        new.config_set("gateway-timeout", 200)
        with new.gateway() as c:
            c.send(encode(["SET", "key", 1]) + encode(PUBLISH) * 1000)
            assert c.read().startswith("CLUSTERDOWN")
            assert [c.read() for _ in range(1000)] == [ISOLATED] * 1000
        with new.gateway() as c:
            assert c.cmd("SUBSCRIBE", "news") == ISOLATED and c.is_closed(5)


def test_messages_wait_for_a_node_that_is_slow_to_meet_the_new_one():
    with gateway_cluster(args=["--cluster-node-timeout", 60_000]) as cluster, contextlib.ExitStack() as stack:
        subscriber = stack.enter_context(subscribe(cluster.nodes[2], "news"))
        new = cluster.add()
        alone, transaction = (stack.enter_context(new.gateway(timeout=60)) for _ in range(2))
        assert transaction.cmd("MULTI") == b"OK" and transaction.cmd(*PUBLISH) == b"QUEUED"
        with frozen(cluster.nodes[2]):
            introduce(cluster.nodes[0], new)
            wait_until(lambda: new.cluster_info()["cluster_slots_assigned"] != "0", 30)
            alone.send(encode(PUBLISH))
            transaction.send(encode(["EXEC"]))
            alone.quiet(3)
            transaction.quiet()
        assert isinstance(alone.read(), int) and isinstance(transaction.read(), list)
        assert subscriber.read() == subscriber.read() == MESSAGE


@pytest.mark.parametrize("limit", ["--gateway-timeout", "--cluster-node-timeout"])
def test_a_node_that_stays_silent_does_not_hold_the_messages_of_a_new_one(limit):
    patient = ["--cluster-node-timeout", 240_000, "--gateway-timeout", 240_000]
    with gateway_cluster(args=patient) as cluster, subscribe(cluster.nodes[0], "news") as subscriber:
        new = cluster.add(args=[limit, 3000])
        with frozen(cluster.nodes[2]):
            introduce(cluster.nodes[0], new)
            wait_until(lambda: new.cluster_info()["cluster_slots_assigned"] != "0", 30)
            assert isinstance(ask(new, *PUBLISH), int)
            assert subscriber.read() == MESSAGE


def test_a_restarted_member_does_not_wait_for_the_others():
    with gateway_cluster(args=["--cluster-node-timeout", 240_000]) as cluster, frozen(cluster.nodes[0]):
        node = cluster.nodes[1]
        node.stop()
        node.start()
        wait_until(lambda: ask(node, "PING") == b"PONG")
        assert ask(node, *PUBLISH) == 0
