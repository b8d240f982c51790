"""The three nodes of the scaling guide during partitions: abandoned requests, subscribers and health checks."""

import contextlib
import itertools
import socket

import pytest

from gateway_harness import GatewayCluster, frozen
from harness import Closed, Error, Raw, encode, free_port, pass_time, wait_until
from migration_harness import form
from network import private_network
from test_health import get

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

NO_FAILOVER = 60000
ISOLATED = Error("CLUSTERDOWN The gateway cannot reach any master")


@contextlib.contextmanager
def three_nodes(timeout=2000, shards=1, args=(), **network_options):
    """Yields the network and the nodes, of which the first `shards` are masters. Each node has its own address."""
    args = ["--cluster-voter", "yes", "--cluster-node-timeout", timeout, "--shutdown-timeout", 1,
            "--notify-keyspace-events", "KA", *args]
    with private_network(**network_options) as network, GatewayCluster(args) as cluster:
        for i in range(3):
            ip, http = f"127.0.1.{i + 1}", free_port()
            node = cluster.add(args=["--bind", "127.0.0.1", ip, "--bind-source-addr", ip, "--cluster-announce-ip", ip,
                                     "--http-port", http])
            node.ip, node.http = ip, http
        nodes = list(cluster.nodes)
        for i, node in enumerate(nodes[:shards]):
            assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 16384 * i // shards, 16384 * (i + 1) // shards - 1) == b"OK"
        for node, other in itertools.combinations(nodes, 2):
            assert node.cmd("CLUSTER", "MEET", other.ip, other.port, other.bus_port) == b"OK"
        cluster.wait_ok()
        for node in nodes[shards:]:
            assert node.cmd("CLUSTER", "REPLICATE", nodes[0].id()) == b"OK"
            wait_until(node.in_sync, 30)
        cluster.wait_ok()
        cluster.wait_map()
        wait_until(lambda: all(node.cluster_info()["cluster_voters"] == "3" for node in nodes), 30)
        try:
            yield network, nodes
        finally:
            network.heal()


def isolate(network, node, nodes):
    network.cut(pair for other in nodes if other is not node for pair in [(node.ip, other.ip), (other.ip, node.ip)])


def ask(node, *request):
    with node.gateway(timeout=60) as c:
        return c.cmd(*request)


def give_up(node, *requests):
    """Sends requests, and leaves when their reply is late."""
    with node.gateway() as c:
        c.send(b"".join(map(encode, requests)))
        c.quiet(0.4)


def wait_for_no_clients(node):
    wait_until(lambda: node.info("gateway")["gateway_clients"] == "0", what="the clients that left are gone")


def subscribe(node, channel):
    c = node.gateway()
    assert c.cmd("SUBSCRIBE", channel)[0] == b"subscribe"
    return c


def assert_all_or_disconnected(subscriber, messages):
    with contextlib.suppress(Closed):
        for message in messages:
            assert subscriber.read()[2] == message


def test_requests_that_wait_for_a_master_end_with_their_clients():
    with three_nodes() as (network, nodes):
        master = nodes[0]
        isolate(network, master, nodes)
        wait_until(lambda: master.cluster_info()["cluster_state"] == "fail", 30)
        give_up(master, ["RPUSH", "jobs", "plain"])
        give_up(master, ["EVAL", "return redis.call('RPUSH', KEYS[1], 'script')", 1, "jobs"])
        give_up(master, ["GET", "jobs"], ["RPUSH", "jobs", "behind a read"])
        wait_for_no_clients(master)
        with master.gateway(timeout=60) as patient:
            patient.send(encode(["RPUSH", "jobs", "patient"]))
            wait_until(lambda: any(node.is_master() for node in nodes[1:]), 30)
            network.heal()
            assert patient.read() == 1
        assert ask(master, "LRANGE", "jobs", 0, -1) == [b"patient"]


@pytest.mark.parametrize("index", [0, 1], ids=["master", "replica"])
def test_a_client_that_still_reads_gets_an_error_long_before_the_node_timeout(index):
    """The master only pauses its writes at first. The retries of a client must not pile up behind that pause."""
    with three_nodes(15000) as (network, nodes):
        node = nodes[index]
        assert ask(node, "RPUSH", "jobs", "first") == 1
        isolate(network, node, nodes)
        if node is nodes[0]:
            wait_until(lambda: node.info()["paused_actions"] == "write", 30)
        for _ in range(3):
            with node.gateway() as c:
                c.send(encode(["RPUSH", "jobs", "retry"]) * 2)
                c.socket.shutdown(socket.SHUT_WR)
                assert c.read().startswith("ERR The requests without a reply were dropped") and c.is_closed()
        network.heal()
        assert ask(node, "RPUSH", "jobs", "last") == 2


@pytest.mark.parametrize("request_", [["RPUSH", "jobs", "late"], ["BLPOP", "jobs", 0]], ids=["push", "pop"])
def test_a_dead_link_does_not_deliver_the_requests_of_clients_that_have_left(request_):
    with three_nodes(NO_FAILOVER) as (network, nodes):
        replica = nodes[1]
        assert ask(replica, "RPUSH", "jobs", "first") == 1
        isolate(network, replica, nodes)
        give_up(replica, request_)
        wait_until(lambda: replica.info("gateway")["gateway_links"] == "0", what="the link is given up")
        network.heal()
        assert ask(replica, "LRANGE", "jobs", 0, -1) == [b"first"]


@pytest.mark.parametrize("shards", [1, 3])
def test_a_subscriber_is_told_about_a_partition_that_is_shorter_than_the_node_timeout(shards):
    with three_nodes(4000, shards) as (network, nodes):
        publisher, cut_off, bystander = nodes
        with subscribe(cut_off, "news") as told, subscribe(bystander, "news") as unaffected:
            links = publisher.cmd("CLUSTER", "LINKS")
            isolate(network, cut_off, nodes)
            messages = []

            def publish():
                messages.append(b"%d" % len(messages))
                assert ask(publisher, "PUBLISH", "news", messages[-1]) >= 1
                return len(publisher.cmd("CLUSTER", "LINKS")) < len(links)
            wait_until(publish, 30, 0.1, what="the bus link is closed")
            publish()
            network.heal()
            assert_all_or_disconnected(told, messages)
            assert [unaffected.read()[2] for _ in messages] == messages


def test_a_subscriber_is_told_about_the_messages_of_a_publisher_that_was_cut_off():
    with three_nodes(4000) as (network, nodes):
        with subscribe(nodes[0], "news") as subscriber:
            network.cut([(nodes[0].ip, nodes[1].ip), (nodes[1].ip, nodes[0].ip)])
            wait_until(lambda: nodes[1].nodes()[nodes[0].id()]["link"] == "disconnected", 30)
            assert ask(nodes[1], "PUBLISH", "news", "lost") == 1
            network.heal()
            assert_all_or_disconnected(subscriber, [b"lost"])


def test_a_subscriber_is_told_about_the_messages_of_a_publisher_that_never_returns():
    with three_nodes(4000) as (network, nodes):
        publisher, cut_off, bystander = nodes
        with subscribe(cut_off, "news") as told, subscribe(bystander, "news") as unaffected:
            network.cut([(publisher.ip, cut_off.ip), (cut_off.ip, publisher.ip)])
            assert ask(publisher, "PUBLISH", "news", "lost") >= 1 and unaffected.read()[2] == b"lost"
            pass_time(3)    # The publisher's next PING carries its count.
            isolate(network, publisher, nodes)
            wait_until(lambda: cut_off.is_master() or bystander.is_master(), 30)
            assert told.is_closed(5)
            assert ask(bystander, "PUBLISH", "news", "next") >= 1 and unaffected.read()[2] == b"next"


def test_a_subscriber_gets_the_messages_that_a_short_interruption_has_delayed():
    with three_nodes(NO_FAILOVER) as (network, (master, publisher, receiver)), subscribe(receiver, "news") as subscriber:
        network.cut([(publisher.ip, receiver.ip)])
        publisher.cmd("PUBLISH", "news", "delayed")
        pass_time(0.3)
        master.cmd("PUBLISH", "news", "withheld")
        subscriber.quiet(0.3)
        network.heal()
        assert {subscriber.read(30)[2] for _ in range(2)} == {b"delayed", b"withheld"}
        master.cmd("PUBLISH", "news", "next")
        assert subscriber.read()[2] == b"next"


@pytest.mark.parametrize("planned", [False, True], ids=["failed", "planned"])
def test_a_subscriber_is_told_about_the_last_events_of_a_master_that_was_replaced(planned):
    with three_nodes(4000 if planned else 2000) as (network, nodes):
        master, receiver, successor = nodes
        receiver.config_set("cluster-replica-no-failover", "yes")
        with subscribe(receiver, "__keyspace@0__:key") as events, receiver.gateway() as sharded:
            assert sharded.cmd("SSUBSCRIBE", "news")[0] == b"ssubscribe"
            network.cut([(master.ip, receiver.ip)])
            assert ask(master, "SET", "key", 1) == b"OK" and master.cmd("SPUBLISH", "news", "lost") >= 0
            if planned:
                assert successor.cmd("CLUSTER", "FAILOVER") == b"OK"
            else:
                isolate(network, master, nodes)
            wait_until(lambda: receiver.nodes()[successor.id()]["slots"], 30)
            assert ask(successor, "APPEND", "key", 1) and successor.cmd("SPUBLISH", "news", "later") >= 0
            for subscriber in events, sharded:
                with pytest.raises(Closed):
                    subscriber.read(30)


@pytest.mark.parametrize("index", [0, 1], ids=["master", "replica"])
def test_an_isolated_gateway_fails_its_health_checks_until_the_bus_recovers(index):
    with three_nodes() as (network, nodes):
        node = nodes[index]
        assert ask(node, "SET", "key", 1) == b"OK" and ask(node, "WAIT", 2, 0) == 2
        assert get(node, "/health/ready") == (200, "ok\n")
        with subscribe(node, "news") as subscriber, node.gateway() as worker:
            worker.send(encode(["BLPOP", "jobs", 0]))
            wait_until(lambda: b"blocked_clients:1" in ask(node, "INFO", "clients"))
            isolate(network, node, nodes)
            assert subscriber.is_closed() and worker.is_closed()
        for request in ["PING"], ["ROLE"], ["PUBLISH", "news", 1]:
            assert ask(node, *request) == ISOLATED
        for command in "SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE":
            with node.gateway() as c:
                assert c.cmd(command, "news") == ISOLATED and c.is_closed(5)
        assert b"role:slave\r\nmaster_link_status:down" in ask(node, "INFO", "replication")
        assert ask(node, "HELLO", 3)[b"role"] == b"replica"
        assert get(node, "/health") == get(node, "/health/ready") == (503, "isolated\n")
        assert get(node, "/health/master?drain")[0] == 503 and node.cmd("PING") == b"PONG"
        wait_until(lambda: any(other.is_master() for other in nodes if other is not node), 30)
        network.heal()
        wait_until(lambda: ask(node, "PING") == b"PONG", 30)
        assert b"role:master" in ask(node, "INFO", "replication") and ask(node, "GET", "key") == b"1"


def test_a_subscription_that_no_master_confirms_ends_its_connection():
    with three_nodes(NO_FAILOVER) as (network, nodes):
        nodes[1].config_set("gateway-timeout", 300)
        isolate(network, nodes[1], nodes)
        for request in ["SSUBSCRIBE", "news"], ["SUBSCRIBE", "__keyspace@0__:key"]:
            with nodes[1].gateway(timeout=60) as c:
                assert c.cmd(*request).startswith("CLUSTERDOWN") and c.is_closed(5)


def test_a_failover_fails_no_health_check_and_disconnects_no_subscriber():
    with three_nodes(4000) as (_, nodes):
        master, *replicas = nodes
        assert ask(master, "PUBLISH", "news", "before") == 0
        with subscribe(replicas[0], "news") as subscriber:
            def has_failed_over():
                assert [ask(node, "PING") for node in replicas] == [b"PONG"] * 2
                return any(node.is_master() for node in replicas)
            with frozen(master):
                wait_until(has_failed_over, 30)
            wait_until(master.in_sync, 30)
            assert ask(master, "PUBLISH", "news", "after") >= 0 and subscriber.read()[2] == b"after"


def test_a_link_that_is_given_up_does_not_shorten_the_time_for_a_failover():
    with three_nodes(5000) as (network, nodes):
        master, replica, _ = nodes
        for node in nodes[1:]:
            node.config_set("cluster-replica-no-failover", "yes")
        assert ask(replica, "SET", "key", 1) == b"OK"
        name = master.id()
        with subscribe(replica, "news") as subscriber:
            isolate(network, master, nodes)
            give_up(replica, ["SET", "key", 2])
            wait_until(lambda: {"fail", "fail?"} & set(replica.nodes()[name]["flags"]), 30)
            subscriber.quiet(1.5)   # An election can take this long.
            assert ask(replica, "PING") == b"PONG"
            assert subscriber.is_closed()


def test_a_short_interruption_does_not_disconnect_a_writer():
    with three_nodes(NO_FAILOVER) as (network, nodes), nodes[1].gateway() as c:
        assert c.cmd("INCR", "counter") == 1
        isolate(network, nodes[1], nodes)
        c.send(encode(["INCR", "counter"]))
        c.quiet(1.8)
        network.heal()
        nodes[0].cmd("PUBLISH", "news", "The bus works again.")
        assert c.read() == 2


def test_info_answers_a_half_closed_connection_while_a_replica_is_cut_off():
    with three_nodes(NO_FAILOVER) as (network, nodes):
        master = nodes[0]
        wait_until(lambda: ask(master, "INFO") and master.info("gateway")["gateway_links"] == "2")
        isolate(network, nodes[1], nodes)
        for _ in range(3):
            with master.gateway() as c:
                c.send(encode(["INFO"]))
                c.socket.shutdown(socket.SHUT_WR)
                assert b"role:master" in c.read()


def test_a_long_load_is_not_an_isolation():
    with GatewayCluster(["--cluster-node-timeout", 500, "--enable-debug-command", "yes"]) as cluster:
        node = cluster.add()
        assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        cluster.wait_ok()
        assert node.cmd("DEBUG", "POPULATE", 400, "key", 2000) == node.cmd("SAVE") == b"OK"
        node.stop()
        node.args += ["--key-load-delay", "10000", "--loading-process-events-interval-bytes", "1024"]
        node.start(wait=False)

        def is_loading():
            with contextlib.suppress(OSError):
                return str(ask(node, "PING")).startswith("LOADING")
        wait_until(is_loading)
        with subscribe(node, "news") as subscriber:
            wait_until(lambda: not is_loading(), 60)
            assert ask(node, "PUBLISH", "news", "loaded") == 1 and subscriber.read()[2] == b"loaded"


def test_a_gateway_with_only_a_unix_socket_is_counted_and_checked(tmp_path):
    path = str(tmp_path / "socket")
    with GatewayCluster(["--cluster-node-timeout", 2000, "--shutdown-timeout", 1]) as cluster:
        master = cluster.add()
        cluster.add(args=["--gateway-port", 0, "--gateway-unixsocket", path])
        form(cluster, 1)
        with Raw(path) as worker, Raw(path) as c:
            worker.send(encode(["BLPOP", "jobs", 0]))
            wait_until(lambda: b"blocked_clients:1" in ask(master, "INFO", "clients"))
            with frozen(master):
                wait_until(lambda: c.cmd("PING") == ISOLATED, 30)


def test_a_gateway_does_not_wait_for_the_next_retransmission_once_the_bus_works():
    with three_nodes() as (network, nodes):
        replica = nodes[1]
        assert ask(replica, "SET", "key", 1) == b"OK"
        isolate(network, replica, nodes)
        with replica.gateway() as c:
            c.send(encode(["GET", "key"]))
            pass_time(7)    # The kernel's next attempt is then about five seconds away.
            network.heal()
            assert c.read() == b"1"
        assert "it answers only on the cluster bus" in replica.log()


def test_a_gateway_whose_login_is_rejected_fails_its_health_checks():
    with three_nodes() as (_, nodes):
        nodes[1].config_set("masteruser", "nobody", "masterauth", "wrong")
        assert "rejected the gateway's link" in ask(nodes[1], "GET", "key")
        wait_until(lambda: ask(nodes[1], "PING") != b"PONG")
        nodes[1].config_set("masteruser", "", "masterauth", "")
        wait_until(lambda: ask(nodes[1], "PING") == b"PONG")


def test_scripts_and_transactions_of_one_shard_count_the_subscribers_of_its_replicas():
    ask = ["EVAL", "return {redis.call('PUBSUB', 'NUMSUB', 'news')[2], redis.call('PUBSUB', 'NUMPAT')}", 0]
    with three_nodes() as (_, nodes), contextlib.ExitStack() as stack:
        for node in nodes:
            listener = stack.enter_context(node.gateway())
            assert listener.cmd("SUBSCRIBE", "news")[2] == 1 and listener.cmd("PSUBSCRIBE", "n*")[2] == 2
        for node in nodes:
            with node.gateway() as c:
                wait_until(lambda: c.cmd(*ask) == [3, 1])
                assert c.cmd("PUBSUB", "NUMSUB", "news") == [b"news", 3]
                assert [c.cmd(*request) for request in (["MULTI"], ["PUBSUB", "NUMSUB", "news"], ["EXEC"])][-1] == [[b"news", 3]]
        assert nodes[0].cmd(*ask) == [1, 1], "the normal port counts only its own node"
