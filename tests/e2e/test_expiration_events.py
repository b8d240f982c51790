"""Many keys expire at once while a subscriber listens to their events."""

import collections
import concurrent.futures
import contextlib

import pytest

import releases
from gateway_harness import GatewayCluster, gateway_cluster
from harness import Closed, encode, pass_time, wait_until
from replication_harness import Redis, of_master
from strong_harness import STRONG, start_shard, stopped, wait_serving
from test_strong_default import DURABLE, ensure, started, wait_shard

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

ARGS = ["--notify-keyspace-events", "Ex", "--client-output-buffer-limit", "pubsub 8mb 0 0"]
KEYS, NAME_BYTES = 30000, 1000
# Once the order of the events is settled, a subscriber that a busy host stops for a second need not be disconnected.
LIFT_LIMIT = ["CONFIG", "SET", "client-output-buffer-limit", "pubsub 0 0 0"]


def expire_at_once(server, *requests):
    """The requests run before active expiration has begun. Returns the first reply."""
    with server.raw(timeout=60) as c:
        assert c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0) == b"OK"
        fill = "local name = KEYS[1] .. string.rep('k', ARGV[2]) for i = 1, ARGV[1] do redis.call('SET', name .. i, 1, 'PX', 1) end"
        for part in range(10):
            assert c.cmd("EVAL", fill, 1, "{b}%d" % part, KEYS // 10, NAME_BYTES) is None
        pass_time(0.01)
        c.send(b"".join(map(encode, [*requests, ["DEBUG", "SET-ACTIVE-EXPIRE", 1]])))
        replies = [c.read() for _ in range(len(requests) + 1)]
        assert replies[-1] == b"OK"
        return replies[0]


def subscribe(c):
    assert c.cmd("SUBSCRIBE", "__keyevent@0__:expired")[2] == 1
    return c


def read_slowly(subscriber, events=KEYS, pause=0.01):
    for i in range(events):
        assert subscriber.read_frame().startswith(b"*3\r\n$7\r\nmessage\r\n")
        if i % 100 == 0:
            pass_time(pause)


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


@pytest.mark.parametrize("scan, reply", [(["SCAN", 0, "COUNT", 10 * KEYS], [b"0", []]), (["RANDOMKEY"], None)], ids=["SCAN", "RANDOMKEY"])
def test_the_events_of_a_scan_follow_at_the_pace_of_the_subscriber(start, scan, reply):
    server = start(ARGS)
    with subscribe(server.raw(rcvbuf=1 << 16)) as subscriber:
        assert expire_at_once(server, scan) == reply
        read_slowly(subscriber)
        assert subscriber.cmd("PING") == [b"pong", b""]


def test_a_deferred_event_precedes_the_next_event_of_its_key(start):
    server = start(ARGS)
    server.config_set("notify-keyspace-events", "Kx")
    names = [name.encode() for name in NAMES]
    with server.raw(rcvbuf=1 << 16, timeout=60) as subscriber:
        assert subscriber.cmd("PSUBSCRIBE", "__keyspace@0__:*")[2] == 1
        expire_at_once(server, ["RANDOMKEY"], ["CONFIG", "SET", "notify-keyspace-events", "Kx$"],
                       ["MSET", *(part for name in names for part in (name, 1))], LIFT_LIMIT)
        events = collections.defaultdict(list)
        for _ in range(KEYS + len(names)):
            _, _, channel, event = subscriber.read()
            events[channel.partition(b":")[2]].append(event)
        assert [events[name] for name in names] == [[b"expired", b"set"]] * len(names)


def test_a_deferred_event_precedes_a_write_of_its_key_that_has_no_event(start):
    server = start(ARGS)
    with subscribe(server.raw(rcvbuf=1 << 16, timeout=60)) as subscriber:
        expire_at_once(server, ["RANDOMKEY"], ["MSET", *(part for name in NAMES for part in (name, 1))],
                       ["PUBLISH", "__keyevent@0__:expired", "written"], LIFT_LIMIT)
        earlier = set(iter(lambda: subscriber.read()[2].decode(), "written"))
        assert len(set(NAMES) - earlier) == 0


def test_a_stalled_subscriber_does_not_keep_the_events_of_a_scan_in_memory(start):
    server = start(ARGS)
    with subscribe(server.raw(rcvbuf=1 << 16)):
        assert expire_at_once(server, ["RANDOMKEY"]) is None
        wait_until(lambda: int(server.info("memory")["used_memory"]) < KEYS * NAME_BYTES // 4, 60)
        assert server.info("stats")["client_output_buffer_limit_disconnections"] == "1"


# ---- Strong mode ----

TIMEOUT_MS = 10000      # A heartbeat takes a tenth of this, and a lease needs three.
SOME = 5000
NAMES = ["{b}9%s%d" % ("k" * NAME_BYTES, i + 1) for i in range(100)]


def expired(server):
    return int(server.info("stats")["expired_keys"])


@pytest.mark.parametrize("port", ["master", "gateway_of_master", "gateway_of_replica"])
def test_a_subscriber_of_a_new_cluster_gets_every_event(port):
    with started(3, [*DURABLE, *ARGS, "--strong-timeout", TIMEOUT_MS, "--cluster-node-timeout", 30000], kind=GatewayCluster) as cluster:
        ensure(cluster.nodes)
        master, replica, _ = wait_shard(cluster.nodes)
        connect = {"master": master.raw, "gateway_of_master": master.gateway, "gateway_of_replica": replica.gateway}[port]
        with subscribe(connect(rcvbuf=1 << 16)) as subscriber:
            expire_at_once(master)
            read_slowly(subscriber)


@pytest.mark.parametrize("port", ["master", "gateway_of_replica"])
def test_keys_does_not_disconnect_a_subscriber_of_a_new_cluster(port):
    with started(3, [*DURABLE, *ARGS, "--strong-timeout", 60000, "--cluster-node-timeout", 60000], kind=GatewayCluster) as cluster:
        ensure(cluster.nodes)
        master, replica, _ = wait_shard(cluster.nodes)
        with subscribe((master.raw if port == "master" else replica.gateway)(rcvbuf=1 << 16)) as subscriber:
            assert expire_at_once(master, ["KEYS", "*"]) == []
            read_slowly(subscriber)


def test_the_slowdown_continues_after_a_handover():
    with started(3, [*DURABLE, *ARGS, "--strong-timeout", TIMEOUT_MS, "--cluster-node-timeout", 30000], kind=GatewayCluster) as cluster:
        ensure(cluster.nodes)
        master, replica, successor = wait_shard(cluster.nodes)
        with subscribe(replica.gateway(rcvbuf=1 << 16)) as subscriber:
            expire_at_once(master)
            read_slowly(subscriber, SOME)
            assert successor.cmd("CLUSTER", "FAILOVER") == b"OK"
            read_slowly(subscriber, KEYS - SOME, pause=0.02)
            wait_until(successor.is_master, 60)


@contextlib.contextmanager
def slowed_shard(start):
    """The keys have expired before the replica's lease began, and the subscriber has read SOME of their events."""
    master, replica = start_shard(start, timeout_ms=TIMEOUT_MS, args=ARGS)
    with master.raw() as c:
        assert c.cmd("SET", "kept", 1, "EX", 3600) == b"OK"
    with subscribe(master.raw(rcvbuf=1 << 16)) as subscriber:
        expire_at_once(master)
        read_slowly(subscriber, SOME, pause=0.07)
        assert expired(master) < KEYS
        yield master, replica, subscriber


def test_the_master_and_reads_of_live_keys_keep_the_slowdown(start):
    with slowed_shard(start) as (master, replica, subscriber), master.raw() as m, replica.raw() as r:
        m.send(b"".join(encode(request) for request in [
            ["GET", NAMES[0]], ["EXISTS", *NAMES[1:10]], ["EVAL", "return redis.call('EXISTS', unpack(KEYS))", 20, *NAMES[10:30]],
            ["KEYS", "kep*"], ["SCAN", 0, "MATCH", "{b}*", "COUNT", 100], ["DBSIZE"]]))
        r.send(encode(["GET", "kept"]))
        read_slowly(subscriber, KEYS - SOME)
        assert [m.read(), m.read(), m.read(), m.read(), m.read()[1], r.read()] == [None, 0, 0, [b"kept"], [], b"1"]
        assert m.read() > 1, "DBSIZE deletes nothing"


def test_a_read_of_expired_keys_on_a_replica_ends_the_slowdown_and_finds_none(start):
    with slowed_shard(start) as (master, replica, subscriber), replica.raw(timeout=60) as named, replica.raw(timeout=60) as scan:
        named.send(encode(["EXISTS", *NAMES]))
        scan.send(encode(["DBSIZE"]))
        with pytest.raises(Closed):
            read_slowly(subscriber, KEYS - SOME, pause=0.07)
        assert [named.read(), scan.read()] == [0, 1]


def test_a_subscriber_that_waits_for_a_commit_is_not_stalled(start):
    with slowed_shard(start) as (master, replica, subscriber), concurrent.futures.ThreadPoolExecutor() as pool:
        with stopped(replica):
            reading = pool.submit(read_slowly, subscriber, KEYS - SOME)
            pass_time(2.5)
        reading.result()


@releases.needs(releases.LATEST)
def test_a_member_that_would_show_the_keys_prevents_the_slowdown(start):
    master, = start_shard(start, replicas=0, timeout_ms=TIMEOUT_MS, args=ARGS)
    replica = Redis([*STRONG, "--strong-timeout", TIMEOUT_MS, *of_master(master.port)], program=releases.program(releases.LATEST)).start()
    with contextlib.ExitStack() as stack, subscribe(master.raw(rcvbuf=1 << 16)) as subscriber:
        stack.callback(replica.finish)
        wait_serving(master, replica)
        expire_at_once(master)
        with pytest.raises(Closed):
            read_slowly(subscriber, pause=0.07)
