"""Pub/Sub on slow links and with frozen nodes: leases, backpressure, memory, and the order of messages."""

import concurrent.futures
import contextlib
import itertools
import os
import signal
import threading
from pathlib import Path

import pytest

import migration_harness
from cluster import NEWEST_PEERS, PEERS, key_slot
from gateway_harness import GatewayCluster, frozen
from harness import Closed, encode, free_port, pass_time, wait_until
from network import ip, private_network
from secret_harness import OTHER, SECRET
from tls_harness import tls_args

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

TIMEOUT = 3000
SLOW, FAST = "16mbit", "10gbit"
KB, MB = 1 << 10, 1 << 20


@contextlib.contextmanager
def three_nodes(shards=1, others=None, timeout=TIMEOUT, args=(), tls=False):
    """The first `shards` nodes are masters. All but the first run the program `others`. Each has its own address."""
    common = ["--cluster-node-timeout", timeout, "--shutdown-timeout", 1, "--client-output-buffer-limit", "pubsub 0 0 0"]
    with private_network() as network, GatewayCluster([*(["--cluster-voter", "yes"] if shards == 1 else []), *args]) as cluster:
        # The links should be slow but working. BBR keeps the fast link's rate after a change, and loses most packets for seconds.
        Path("/proc/sys/net/ipv4/tcp_congestion_control").write_text("reno")
        for i in range(3):
            address = f"127.0.1.{i + 1}"
            secure = tls_args(free_port(), cluster="yes", replication="yes") if tls else []
            node = cluster.add(others if i else None, [*common, *secure, "--bind", "127.0.0.1", address, "--protected-mode", "no",
                                                       "--bind-source-addr", address, "--cluster-announce-ip", address])
            node.ip = address
        network.limit("127.0.1.1", FAST)
        nodes = list(cluster.nodes)
        for i, node in enumerate(nodes[:shards]):
            assert node.cmd("CLUSTER", "SET-CONFIG-EPOCH", i + 1) == b"OK"
            assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 16384 * i // shards, 16384 * (i + 1) // shards - 1) == b"OK"
        for node, other in itertools.combinations(nodes, 2):
            assert node.cmd("CLUSTER", "MEET", other.ip, other.port, other.bus_port) == b"OK"
        cluster.wait_ok()
        for node in nodes[shards:]:
            assert node.cmd("CLUSTER", "REPLICATE", nodes[0].id()) == b"OK"
            wait_until(node.in_sync, 30)
        cluster.wait_ok()
        cluster.wait_map()
        wait_until(lambda: nodes[0].cluster_info()["cluster_voters"] == "3", 30)
        for node in nodes:
            node.log_start = len(node.log())
        yield network, nodes


def assert_no_outage(nodes):
    for node in nodes:
        log = node.log()[node.log_start:]
        assert "Cluster state changed: fail" not in log and "as failing" not in log, log


def message(i, size):
    return (b"%d " % i).ljust(size, b"x")


def subscribe(c, command="SUBSCRIBE"):
    assert c.cmd(command, "{b}news")[2] == 1    # The first node owns the tag b.
    return c


def assert_receives(subscriber, count, size):
    for i in range(count):
        assert subscriber.read(60)[2] == message(i, size), i


def link_memory(node):
    return int(node.info("memory")["mem_cluster_links"])


def plain(command):
    return lambda text: [[command, "{b}news", text]]


def scripted(call):
    return lambda text: [["EVAL", f"return redis.call({call}, '{{b}}news', ARGV[1])", 0, text]]


def in_transaction(text):
    return [["MULTI"], ["PUBLISH", "{b}news", text], ["EXEC"]]


def beside_writes(text):
    return [["SET", "{a}k", 1], ["PUBLISH", "{b}news", text], ["SET", "{c}k", 1]]


@contextlib.contextmanager
def publishing(c, count, size, requests=plain("PUBLISH")):
    """Sends all messages as one pipeline, in the background. The block ends when all have their replies."""
    def read_replies():
        return [reply for reply in (c.read(120) for _ in range(count * len(requests(b"")))) if isinstance(reply, str)]
    data = b"".join(encode(request) for i in range(count) for request in requests(message(i, size)))
    with c, c.socket.dup() as sending, concurrent.futures.ThreadPoolExecutor() as pool:
        sending.settimeout(120)
        sent, errors = pool.submit(sending.sendall, data), pool.submit(read_replies)
        yield
        sent.result()
        assert errors.result() == []


def keep_writing(node, seconds=1.3 * TIMEOUT / 1000, key="{b}counter"):
    """Runs a script that cannot publish, for longer than the node timeout. Returns the peak memory of the links."""
    peak = 0
    with node.raw() as c:
        for _ in range(int(seconds * 10)):
            assert isinstance(c.cmd("EVAL", "return redis.call('INCR', KEYS[1])", 1, key), int)
            peak = max(peak, link_memory(node))
            pass_time(0.1)
    return peak


# ---- slow links ----

@pytest.mark.parametrize("port, shards, count, size, requests", [
    pytest.param("raw", 1, 40000, 300, plain("PUBLISH"), id="small"),
    pytest.param("gateway", 1, 200, 100 * KB, plain("SPUBLISH"), id="shard"),
    pytest.param("raw", 1, 200, 100 * KB, scripted("'Publish'"), id="script"),
    pytest.param("gateway", 3, 200, 100 * KB, in_transaction, id="transaction"),
    pytest.param("gateway", 3, 200, 100 * KB, beside_writes, id="batch"),
])
def test_a_flood_on_a_slow_link_slows_down_only_its_publisher(port, shards, count, size, requests):
    is_sharded = requests(b"")[0][0] == "SPUBLISH"
    with three_nodes(shards) as (network, nodes):
        with subscribe(nodes[1].raw(), "SSUBSCRIBE") if is_sharded else subscribe(nodes[1].gateway()) as subscriber:
            network.limit(nodes[0].ip, SLOW)
            with publishing(getattr(nodes[0], port)(), count, size, requests):
                try:
                    peak = keep_writing(nodes[0])
                finally:
                    network.limit(nodes[0].ip, FAST)
            assert_no_outage(nodes)
            assert peak < 8 * MB
            assert_receives(subscriber, count, size)


def test_one_message_that_takes_longer_than_the_node_timeout_blocks_nobody_and_is_no_gap():
    with three_nodes() as (network, nodes), subscribe(nodes[1].gateway()) as subscriber:
        network.limit(nodes[0].ip, "4mbit")
        assert nodes[0].cmd("PUBLISH", "{b}news", message(0, 8 * MB)) == 0
        assert nodes[0].cmd("PUBLISH", "{b}news", "small") == 0
        keep_writing(nodes[0])
        assert link_memory(nodes[0]) > MB       # None of those requests has waited for the large message.
        network.limit(nodes[0].ip, FAST)
        assert_no_outage(nodes)
        assert_receives(subscriber, 1, 8 * MB)
        assert subscriber.read()[2] == b"small"


def test_floods_in_both_directions_cost_no_master_its_lease():
    with three_nodes(3) as (network, nodes), subscribe(nodes[2].gateway()) as subscriber:
        for node in nodes[:2]:
            network.limit(node.ip, SLOW)
        with publishing(nodes[0].raw(), 10, 2 * MB), publishing(nodes[1].raw(), 200, 100 * KB):
            try:
                keep_writing(nodes[0])
            finally:
                for node in nodes[:2]:
                    network.limit(node.ip, FAST)
        assert_no_outage(nodes)
        received = [subscriber.read(60)[2] for _ in range(210)]
        for count, size in (10, 2 * MB), (200, 100 * KB):
            assert [text for text in received if len(text) == size] == [message(i, size) for i in range(count)]


def test_small_publishers_do_not_wait_for_the_backlog_that_a_stall_has_left():
    """The slow link would need minutes for that backlog, so the requests return only if they do not wait for it."""
    unlock = ["EVAL", "redis.call('DEL', KEYS[1]) return redis.call('PUBLISH', 'locks', 1)", 1, "lock"]
    with three_nodes(timeout=60000) as (network, (master, _, slow)):
        with frozen(slow):
            with publishing(master.raw(), 800, 20 * KB):
                pass
            network.limit(master.ip, "1mbit")
        with publishing(master.raw(), 1500, 20 * KB), master.raw() as c, master.gateway() as gateway:
            try:
                for _ in range(20):
                    assert c.cmd(*unlock) == gateway.cmd(*unlock) == gateway.cmd("PUBLISH", "locks", 1) == 0
                    assert [c.cmd(*request) for request in in_transaction(b"done")][-1] == [0]
                    pass_time(0.1)
                assert 4 * MB < link_memory(master) < 40 * MB
            finally:
                network.limit(master.ip, FAST)


def test_every_publisher_of_large_messages_gets_a_turn():
    with three_nodes() as (network, nodes), contextlib.ExitStack() as floods:
        network.limit(nodes[0].ip, SLOW)
        try:
            for size in (2 * KB, 200 * KB, 200 * KB):
                floods.enter_context(publishing(nodes[0].raw(), 20 * MB // size, size))
            with nodes[0].raw() as c:
                for _ in range(2):
                    assert c.cmd("PUBLISH", "reports", message(0, 200 * KB)) == 0
            assert int(nodes[0].info("commandstats")["cmdstat_publish"].split(",")[0].partition("=")[2]) < 10000
        finally:
            network.limit(nodes[0].ip, FAST)


def test_shard_messages_wait_for_the_slow_link_to_a_gateway_with_subscribers():
    with three_nodes(3) as (network, nodes), subscribe(nodes[1].gateway(), "SSUBSCRIBE") as subscriber:
        nodes[0].config_set("client-output-buffer-limit", "pubsub 4mb 0 0")
        network.limit(nodes[0].ip, "40mbit")
        with publishing(nodes[0].raw(), 400, 50 * KB, plain("SPUBLISH")):
            assert_receives(subscriber, 400, 50 * KB)


def test_a_script_that_hides_its_command_is_slowed_down_too():
    with three_nodes(timeout=60000) as (network, nodes):
        network.limit(nodes[0].ip, SLOW)
        with publishing(nodes[0].raw(), 60, MB, scripted("'pub' .. 'lish'")):
            try:
                wait_until(lambda: link_memory(nodes[0]) > 50 * MB, 60)
                pass_time(1)
                peak = link_memory(nodes[0])
            finally:
                network.limit(nodes[0].ip, FAST)
        assert peak < 90 * MB


@pytest.mark.parametrize("others", [*PEERS, *NEWEST_PEERS])
def test_pings_overtake_the_messages_for_servers_without_a_second_connection(others):
    with three_nodes(3, others) as (network, nodes), subscribe(nodes[1].raw()) as subscriber:
        connections = nodes[1].info("clients")["cluster_connections"]
        network.limit(nodes[0].ip, SLOW)
        burst = "for i = 0, 299 do redis.call('PUBLISH', '{b}news', (i .. ' ' .. string.rep('x', 50000)):sub(1, 50000)) end"
        assert nodes[0].cmd("EVAL", burst, 0) is None
        keep_writing(nodes[0])
        network.limit(nodes[0].ip, FAST)
        assert_no_outage(nodes)
        assert_receives(subscriber, 300, 50000)
        assert nodes[1].info("clients")["cluster_connections"] == connections
        with subscribe(nodes[0].gateway()) as ours, publishing(nodes[1].raw(), 100, 10 * KB):
            assert_receives(ours, 100, 10 * KB)


def test_replication_and_forwarding_on_a_slow_link_cost_no_lease():
    with three_nodes() as (network, nodes), nodes[1].gateway(timeout=60) as reader:
        network.limit(nodes[0].ip, SLOW)
        assert nodes[0].cmd("SET", "large", b"x" * 10 * MB) == b"OK"
        reader.send(encode(["GET", "large"]))
        keep_writing(nodes[0])
        network.limit(nodes[0].ip, FAST)
        assert len(reader.read()) == 10 * MB
        assert_no_outage(nodes)


def test_a_migration_on_a_slow_link_costs_no_lease():
    with three_nodes(3) as (network, nodes):
        with nodes[0].raw() as c:
            for i in range(200):
                assert c.cmd("SET", f"{{b}}{i}", os.urandom(100 * KB)) == b"OK"
        network.limit(nodes[0].ip, SLOW)
        migration_harness.start(nodes[0], nodes[1], key_slot("b"))
        keep_writing(nodes[0], key="{f}counter")
        network.limit(nodes[0].ip, FAST)
        assert migration_harness.ended(nodes[0], 60)["state"] == "success"
        assert_no_outage(nodes)


# ---- the second connection ----

def test_the_second_connection_proves_the_secret_and_survives_its_rotation():
    with three_nodes(args=["--cluster-secret", SECRET]) as (network, nodes), subscribe(nodes[1].gateway()) as subscriber:
        first = network.local_ports(nodes[0].ip, nodes[1].bus_port)
        with publishing(nodes[0].raw(), 100, 10 * KB):
            assert_receives(subscriber, 100, 10 * KB)
        both = network.local_ports(nodes[0].ip, nodes[1].bus_port)
        assert len(both - first) == 1
        for secrets in f"{SECRET} {OTHER}", OTHER:
            for node in nodes:
                node.config_set("cluster-secret", secrets)
            wait_until(lambda: all(node.info("cluster")["cluster_secret_outdated_links"] == "0" for node in nodes), 30)
        with publishing(nodes[0].raw(), 100, 10 * KB):
            assert_receives(subscriber, 100, 10 * KB)
        assert both <= network.local_ports(nodes[0].ip, nodes[1].bus_port)


def test_the_second_connection_uses_tls():
    with three_nodes(3, timeout=60000, tls=True) as (network, nodes), subscribe(nodes[1].raw()) as subscriber:
        first = network.local_ports(nodes[0].ip, nodes[1].bus_port)
        network.limit(nodes[0].ip, "80mbit")
        with publishing(nodes[0].raw(), 50, 100 * KB):
            assert_receives(subscriber, 50, 100 * KB)
        assert len(network.local_ports(nodes[0].ip, nodes[1].bus_port) - first) == 1


def test_messages_share_the_link_while_a_firewall_blocks_new_connections():
    with three_nodes() as (network, nodes), subscribe(nodes[1].gateway()) as subscriber:
        ports = sorted(network.local_ports(nodes[0].ip, nodes[1].bus_port))
        ip(f"rule add pref 1 from {nodes[0].ip} ipproto tcp sport {ports[0]} lookup local",
           f"rule add pref 2 from {nodes[0].ip} ipproto tcp dport {nodes[1].bus_port} blackhole")
        with publishing(nodes[0].raw(), 300, 10 * KB):
            assert_receives(subscriber, 300, 10 * KB)
        assert sorted(network.local_ports(nodes[0].ip, nodes[1].bus_port)) == ports


def test_a_second_connection_that_stops_working_is_replaced_and_its_gap_is_reported():
    with three_nodes() as (network, nodes), subscribe(nodes[1].gateway()) as subscriber:
        first = network.local_ports(nodes[0].ip, nodes[1].bus_port)
        with publishing(nodes[0].raw(), 10, 10 * KB):
            assert_receives(subscriber, 10, 10 * KB)
        second, = network.local_ports(nodes[0].ip, nodes[1].bus_port) - first
        ip(f"rule add pref 1 from {nodes[0].ip} ipproto tcp sport {second} blackhole")
        assert nodes[0].cmd("PUBLISH", "{b}news", "lost") == 0
        with pytest.raises(Closed):
            subscriber.read()
        wait_until(lambda: network.local_ports(nodes[0].ip, nodes[1].bus_port) - first - {second}, 30)
        with subscribe(nodes[1].raw()) as again:
            def is_heard():
                nodes[0].cmd("PUBLISH", "{b}news", "again")
                with contextlib.suppress(TimeoutError):
                    return again.read(0.1)[2] == b"again"
            wait_until(is_heard, 30)


def test_messages_that_were_sent_before_a_node_exits_still_arrive():
    with three_nodes(3) as (network, nodes), subscribe(nodes[1].raw()) as subscriber:
        with publishing(nodes[0].raw(), 100, 10 * KB):
            assert_receives(subscriber, 100, 10 * KB)
        network.limit(nodes[0].ip, "2mbit")
        with publishing(nodes[0].raw(), 10, 10 * KB):
            pass
        nodes[0].may_die = True
        nodes[0].stop(signal.SIGTERM)
        assert_receives(subscriber, 10, 10 * KB)


# ---- nodes that take no messages ----

def test_a_frozen_node_neither_stops_publishers_nor_evicts_keys():
    args = ["--maxmemory", "32mb", "--maxmemory-policy", "allkeys-lru"]
    with three_nodes(timeout=60000, args=args) as (network, nodes), subscribe(nodes[1].gateway()) as subscriber:
        master, stop, peak = nodes[0], threading.Event(), 0
        assert master.cmd("DEBUG", "POPULATE", 16000, "key", 1000) == b"OK"
        with subscribe(nodes[2].gateway()) as missing, concurrent.futures.ThreadPoolExecutor() as pool:
            received = pool.submit(assert_receives, subscriber, 800, 100 * KB)
            received.add_done_callback(lambda _: stop.set())
            with frozen(nodes[2]), publishing(master.raw(), 800, 100 * KB):
                while not stop.wait(0.05):
                    peak = max(peak, link_memory(master))
            received.result()
            assert master.info("stats")["evicted_keys"] == "0"
            assert peak < 60 * MB
            assert master.cluster_info()["total_cluster_links_buffer_limit_exceeded"] == "1"
            with pytest.raises(Closed):     # It gets the messages in order, until the gap.
                assert_receives(missing, 800, 100 * KB)


def test_a_slow_command_on_another_node_loses_no_message():
    with three_nodes(timeout=60000) as (network, nodes), subscribe(nodes[1].gateway()) as subscriber, nodes[1].raw() as slow:
        slow.send(encode(["DEBUG", "SLEEP", 1]))
        with publishing(nodes[0].raw(), 500, 100 * KB):
            assert_receives(subscriber, 500, 100 * KB)
        assert nodes[0].cluster_info()["total_cluster_links_buffer_limit_exceeded"] == "0"


def test_a_large_message_evicts_no_key_of_its_receiver():
    with three_nodes(3, timeout=60000) as (network, nodes), subscribe(nodes[1].raw()) as subscriber, \
            nodes[0].raw() as publisher:
        assert nodes[1].cmd("SET", "{c}kept", 1) == b"OK"
        nodes[1].config_set("maxmemory", int(nodes[1].info("memory")["used_memory"]) + 3 * MB, "maxmemory-policy", "allkeys-lru")
        network.limit(nodes[0].ip, "80mbit")
        publisher.send(encode(["PUBLISH", "unheard", b"x" * 8 * MB]) + encode(["PUBLISH", "{b}news", "done"]))

        def has_arrived():
            assert nodes[1].cmd("SET", "{c}more", 1) == b"OK"
            with contextlib.suppress(TimeoutError):
                return subscriber.read(0.01)
        wait_until(has_arrived, 60)
        assert nodes[1].info("stats")["evicted_keys"] == "0"
