"""Replies on a healthy master do not depend on its replicas, and frequent requests do not involve them.

The timeouts of these clusters are an hour long, so a reply that waits for a frozen replica never comes. Where 0.6.0 gave
up after a fixed time, a test sends so many requests that those waits would exceed the timeout of its connection.
"""

import contextlib
import hashlib
import itertools
import re
import signal
import time

import pytest

import releases
from gateway_harness import GatewayCluster, GatewayNode, frozen, gateway_cluster, wait_strong
from harness import Closed, Error, encode, wait_until
from migration_harness import form

pytestmark = pytest.mark.ouro_only

HOUR = 3600000
ARGS = ["--cluster-node-timeout", HOUR, "--gateway-timeout", HOUR, "--cluster-databases", 16, "--shutdown-timeout", 0,
        "--notify-keyspace-events", "K$", "--repl-diskless-sync-delay", 0]
REPLICAS = [pytest.param(None, id="current"), releases.server(releases.LATEST)]
MANY = 200
MB = 1 << 20
PING, PUBLISHSHARD = 0, 10    # types of frames on the cluster bus
PUBLISH = "return redis.call('PUBLISH', ARGV[1], ARGV[2])"


@contextlib.contextmanager
def one_shard(replica_program=None, args=()):
    with GatewayCluster() as cluster:
        for program in None, replica_program:
            node = GatewayNode([*ARGS, *args])
            node.program = program
            cluster.nodes.append(node.start())
        yield list(form(cluster, 1).nodes)


@contextlib.contextmanager
def three_nodes(shards, args=()):
    """The nodes without slots are replicas of the first."""
    with GatewayCluster([*ARGS, *args]) as cluster:
        first, _ = others = [cluster.add(), cluster.add()]
        form(cluster, shards)
        last = cluster.add()
        for node in others:
            assert last.cmd("CLUSTER", "MEET", "127.0.0.1", node.port, node.bus_port) == b"OK"
        cluster.wait_ok()
        assert last.cmd("CLUSTER", "REPLICATE", first.id()) == b"OK"
        wait_until(last.in_sync, 30)
        cluster.wait_ok()
        cluster.wait_map()
        yield list(cluster.nodes)


@pytest.fixture(scope="module", params=REPLICAS)
def nodes(request):
    with one_shard(request.param) as made:
        yield made


@pytest.fixture(scope="module")
def current():
    with one_shard() as made:
        yield made


@pytest.fixture
def connect():
    with contextlib.ExitStack() as stack:
        yield lambda node: stack.enter_context(node.gateway())


def pipeline(c, requests):
    """Returns the replies, which must all arrive within the timeout of one read."""
    c.send(b"".join(map(encode, requests)))
    deadline = time.monotonic() + c.timeout
    return [c.read(max(deadline - time.monotonic(), 0.001)) for _ in requests]


def with_session(c):
    """The SPUBLISH of such a client runs in a session, so its reply waits for the subscribers' gateways."""
    assert c.cmd("CLIENT", "NO-TOUCH", "ON") == b"OK"
    return c


def field(c, name):
    return int(re.search(rb"\n%s:(\d+)" % name.encode(), c.cmd("INFO"))[1])


def sha(script):
    return hashlib.sha1(script.encode()).hexdigest()


def has_failed(reply):
    return isinstance(reply, Error) and not reply.startswith("NOSCRIPT")


def reads_of(node):
    return int(node.info("stats")["total_reads_processed"])


@pytest.mark.parametrize("request_", [
    ["INFO", "clients"], ["CLIENT", "LIST", "TYPE", "pubsub"], ["PUBSUB", "NUMSUB", "c"], ["PUBSUB", "CHANNELS"],
    ["PUBSUB", "NUMPAT"], ["SCRIPT", "LOAD", "return 1"], ["SCRIPT", "EXISTS", sha("other")], ["SCRIPT", "FLUSH"],
    ["EVALSHA", sha("other"), 0], ["CLIENT", "KILL", "ID", 1], ["CLIENT", "UNBLOCK", 1], ["CLIENT", "UNPAUSE"],
    ["SLOWLOG", "LEN"], ["ACL", "LOG"], ["CONFIG", "RESETSTAT"]], ids=lambda request: " ".join(request[:2])[:20])
def test_a_command_for_all_nodes_does_not_wait_for_a_frozen_replica(nodes, connect, request_):
    master, replica = nodes
    c = connect(master)
    with frozen(replica):
        replies = pipeline(c, [request_] * 60)
        assert not any(map(has_failed, replies))
        if request_[0] != "EVALSHA":
            assert not isinstance(c.atomically(request_)[0], Error)


def test_no_reply_waits_for_a_frozen_member_in_strong_mode(connect):
    with gateway_cluster(1, replicas=True, strong=True, args=[*ARGS, "--strong-timeout", 60000]) as cluster:
        master, replica = cluster.nodes
        c = connect(master)
        requests = [["GET", "k"], ["INFO"], ["CLIENT", "LIST"], ["SCRIPT", "LOAD", "return 1"], ["PUBSUB", "NUMPAT"],
                    ["CLIENT", "TRACKING", "ON"], ["CLIENT", "TRACKING", "OFF"], ["SSUBSCRIBE", "c"], ["SUNSUBSCRIBE"]]
        assert c.cmd("SET", "k", 1) == b"OK"
        with frozen(replica):
            assert not any(isinstance(reply, Error) for reply in pipeline(c, requests * 20))


def test_a_replica_is_included_again_and_gets_the_changes_that_it_was_too_late_for(nodes, connect):
    master, replica = nodes
    worker, script = connect(replica), "return 'late'"
    worker.cmd("CLIENT", "SETNAME", "worker")
    flushed = replica.cmd("SCRIPT", "LOAD", "return 'flushed'")
    with frozen(replica), master.gateway() as c:
        assert c.cmd("SCRIPT", "FLUSH") == b"OK" and c.cmd("SCRIPT", "LOAD", script) == sha(script).encode()
        assert b"name=worker" not in c.cmd("CLIENT", "LIST")
    wait_until(lambda: replica.cmd("SCRIPT", "EXISTS", flushed, sha(script)) == [0, 1])
    c = connect(master)
    wait_until(lambda: b"name=worker" in c.cmd("CLIENT", "LIST"))


def test_a_change_of_settings_still_waits_for_every_node(nodes, connect):
    master, replica = nodes
    c, other = connect(master), connect(master)
    with frozen(replica):
        c.send(encode(["CONFIG", "SET", "slowlog-max-len", 77]))
        other.cmd("CLIENT", "LIST")     # The replica now counts as late.
        assert b"cmd=config|set" in other.cmd("CLIENT", "LIST") and not c.buf
        with pytest.raises(BlockingIOError):
            c.socket.setblocking(False)
            c.socket.recv(1)
        c.socket.settimeout(c.timeout)
    assert c.read() == b"OK" and replica.cmd("CONFIG", "GET", "slowlog-max-len")[1] == b"77"


@pytest.mark.parametrize("subscribe, publish", [
    (["SUBSCRIBE", "c"], ["PUBLISH", "c", "set"]), (["PSUBSCRIBE", "c*"], ["PUBLISH", "c", "set"]),
    (["SSUBSCRIBE", "c"], ["SPUBLISH", "c", "set"]), (["SUBSCRIBE", "__keyspace@0__:k"], ["SET", "k", 1])],
    ids=["channel", "pattern", "shard channel", "keyspace event"])
def test_a_subscription_works_while_a_replica_is_frozen(nodes, connect, subscribe, publish):
    master, replica = nodes
    subscriber, c = connect(master), connect(master)
    assert connect(replica).cmd(*subscribe)[2] == 1
    with frozen(replica):
        assert subscriber.cmd(*subscribe)[2] == 1
        assert not any(isinstance(reply, Error) for reply in pipeline(c, [publish] * 20))
        assert [subscriber.read()[-1] for _ in range(20)] == [b"set"] * 20


def rarely_reach(node, c, requests):
    before = reads_of(node)
    assert not any(map(has_failed, pipeline(c, requests * MANY)))
    return reads_of(node) - before < MANY / 2


CHURN = [["SUBSCRIBE", "churn"], ["UNSUBSCRIBE", "churn"]]


def churn(subscriber):
    """Afterward, the subscriber's gateway defers its changes, unless the host is overloaded."""
    end = time.monotonic() + 1.2    # No permission is granted for a second after a count.
    while time.monotonic() < end:
        pipeline(subscriber, CHURN * 20)
        time.sleep(0.005)


@pytest.mark.parametrize("requests", [
    [["INFO", "clients"]], [["SCRIPT", "LOAD", "return 2"]], CHURN, [["SSUBSCRIBE", "c"], ["SUNSUBSCRIBE"]],
    [["CLIENT", "TRACKING", "ON"], ["CLIENT", "TRACKING", "OFF"]]], ids=lambda requests: " ".join(requests[0][:2])[:20])
def test_frequent_requests_rarely_reach_the_replica(current, connect, requests):
    master, replica = current
    c = connect(master)
    wait_until(lambda: rarely_reach(replica, c, requests), 30)  # They are not frequent while the host is overloaded.


@pytest.mark.parametrize("requests", [[["SCRIPT", "LOAD", "return 3"]], CHURN], ids=["SCRIPT LOAD", "SUBSCRIBE"])
def test_frequent_requests_of_a_replica_rarely_reach_the_master(current, connect, requests):
    master, replica = current
    c = connect(replica)
    wait_until(lambda: rarely_reach(master, c, requests), 30)


def eventually_exact(attempt):
    """A slow node is not waited for, so an overloaded host can spoil attempts for a while."""
    numbers = itertools.count()
    wait_until(lambda: attempt(next(numbers)), 60)


def test_frequent_misses_hide_no_script_that_only_a_replica_has(nodes, connect):
    master, replica = nodes
    c = connect(master)

    def finds_it(n):
        digest = replica.cmd("SCRIPT", "LOAD", f"return {n} + 0")
        misses = [["SCRIPT", "EXISTS", sha("other")], ["EVALSHA", sha("other"), 0]] * 60
        return pipeline(c, [*misses, ["SCRIPT", "EXISTS", digest], ["EVALSHA", digest, 0]])[-2:] == [[1], n]
    eventually_exact(finds_it)


def test_frequent_requests_see_a_new_client_of_a_replica_at_once(connect):
    with one_shard() as (master, replica):
        c = connect(master)

        def sees_them(n):
            pipeline(c, [["CLIENT", "LIST"], ["PUBSUB", "NUMSUB", n]] * 50)
            with replica.gateway() as worker, replica.raw() as subscriber:
                assert worker.cmd("CLIENT", "SETNAME", f"worker{n}") == b"OK" and subscriber.cmd("SUBSCRIBE", n)[2] == 1
                clients, count = pipeline(c, [["CLIENT", "LIST"], ["PUBSUB", "NUMSUB", n]])
            wait_until(lambda: b"name=worker" not in c.cmd("CLIENT", "LIST"))
            return b"name=worker%d " % n in clients and count[1] == 1
        eventually_exact(sees_them)


def test_frequent_info_requests_still_see_the_clients_of_a_replica(nodes, connect):
    master, replica = nodes
    c = connect(master)
    assert connect(replica).cmd("SUBSCRIBE", "seen")[2] == 1
    wait_until(lambda: all(b"\npubsub_clients:1\r" in reply for reply in pipeline(c, [["INFO", "clients"]] * 40)))


@pytest.mark.parametrize("publisher_node, way", [
    (1, "PUBLISH"), (0, "PUBLISH"), (0, "EVAL"), (0, "EXEC")], ids=["replica", "master", "script", "transaction"])
def test_a_message_counts_the_newest_of_frequently_changing_subscriptions(current, connect, publisher_node, way):
    node, subscriber = current[publisher_node], connect(current[1 - publisher_node])
    publisher = connect(node)

    def counts_it(n):
        wait_until(lambda: rarely_reach(node, subscriber, CHURN), 30)
        assert pipeline(subscriber, [*CHURN * 20, ["SUBSCRIBE", n]])[-1][2] == 1
        if way == "EXEC":
            count, = publisher.atomically(["PUBLISH", n, "m"])
        else:
            count = publisher.cmd(*(["PUBLISH", n, "m"] if way == "PUBLISH" else ["EVAL", PUBLISH, 0, n, "m"]))
        assert subscriber.read()[2] == b"m" and subscriber.cmd("UNSUBSCRIBE")[2] == 0
        return count == 1
    eventually_exact(counts_it)


SPUBLISH_IN = {
    "command": lambda c, channel: c.cmd("SPUBLISH", channel, "m"),
    "script": lambda c, channel: c.cmd("EVAL", "return redis.call(ARGV[1], KEYS[1], 'm')", 1, channel, "SPUBLISH"),
    "transaction": lambda c, channel: c.cmd("EXEC")[0],
}


@pytest.mark.parametrize("port, form", [("gateway", "command"), *(("raw", form) for form in SPUBLISH_IN)])
def test_a_shard_message_does_not_count_a_subscriber_whose_leaving_was_deferred(current, connect, port, form):
    master, replica = current
    subscriber = connect(replica)

    def counts_nobody(n):
        with contextlib.ExitStack() as stack:
            publishers = {f"{n}{name}": stack.enter_context(getattr(master, port)()) for name in "abc"}
            for channel, c in publishers.items() if form == "transaction" else []:
                assert pipeline(c, [["MULTI"], ["SPUBLISH", channel, "m"]]) == [b"OK", b"QUEUED"]
            churn(subscriber)
            counts = []
            for channel, c in publishers.items():
                assert pipeline(subscriber, [*CHURN * 20, ["SSUBSCRIBE", channel], ["SUNSUBSCRIBE"]])[-1][2] == 0
                counts.append(SPUBLISH_IN[form](c, channel))
            return counts == [0, 0, 0]
    eventually_exact(counts_nobody)


def test_a_master_publishes_although_a_replica_has_frozen_with_deferred_subscriptions(current, connect):
    master, replica = current
    subscriber, c = connect(replica), connect(master)
    wait_until(lambda: rarely_reach(master, subscriber, CHURN), 30)
    subscriber.send(b"".join(map(encode, CHURN * 2000)))
    with frozen(replica):
        assert pipeline(c, [["PUBLISH", "c", "m"], ["EVAL", PUBLISH, 0, "c", "m"]] * 100) == [0] * 200


@pytest.mark.parametrize("request_", [["PUBSUB", "NUMPAT"], ["EVALSHA", sha("other"), 0], ["SPUBLISH", "shard", "m"]],
                         ids=lambda request: request[0])
def test_a_request_waits_only_once_for_a_replica_that_has_frozen_with_deferred_subscriptions(current, connect, request_):
    master, replica = current
    subscriber, c = connect(replica), with_session(connect(master))
    assert connect(replica).cmd("SSUBSCRIBE", "shard")[2] == 1

    def waits_once(_):
        wait_until(lambda: rarely_reach(master, subscriber, CHURN), 30)
        with frozen(replica):
            began = time.monotonic()
            assert not has_failed(c.cmd(*request_))
            return 0.2 < time.monotonic() - began < 0.5     # Two waits take at least 0.5 seconds.
    eventually_exact(waits_once)


def test_a_subscriber_of_the_master_gets_each_message_of_a_replica(nodes, connect):
    master, replica = nodes
    subscriber, publisher = connect(master), connect(replica)

    def count(i):
        assert subscriber.cmd("SUBSCRIBE", f"c{i}")[2] == 1
        receivers = publisher.cmd("PUBLISH", f"c{i}", i)
        assert subscriber.read() == [b"message", b"c%d" % i, b"%d" % i] and subscriber.cmd("UNSUBSCRIBE")[2] == 0
        return receivers
    eventually_exact(lambda n: sum(map(count, range(n * 100, n * 100 + 100))) > 50)


def publish_on_all_paths(c, numbers):
    for n in numbers:
        if n % 4 == 3:
            replies = c.atomically(["SPUBLISH", "shard", f"{n}"], ["PUBLISH", "plain", f"{n}.5"], ["INCR", "k"])
        else:
            replies = [c.cmd(*[["PUBLISH", "plain"], ["EVAL", PUBLISH, 0, "plain"], ["SPUBLISH", "shard"]][n % 4], n)]
        assert all(isinstance(reply, int) for reply in replies), replies


def listen_on_all_paths(c):
    assert c.cmd("SUBSCRIBE", "plain")[0] == b"subscribe" and c.cmd("SSUBSCRIBE", "shard")[0] == b"ssubscribe"
    return c


def listen_everywhere(nodes, connect):
    """Returns a subscriber of each node, once all nodes know them. A subscription does not wait for a slow replica."""
    subscribers = [listen_on_all_paths(connect(node)) for node in nodes]
    for node in nodes:
        assert connect(node).cmd("SUBSCRIBE", "last")[2] == 1
    for c in map(connect, nodes):
        wait_until(lambda: c.cmd("PUBLISH", "last", "m") == len(nodes), 30)
    return subscribers


def expect_in_order(subscriber, numbers):
    expected = [m for n in numbers for m in ([n, n + 0.5] if n % 4 == 3 else [n])]
    assert [float(subscriber.read()[2]) for _ in expected] == expected


@pytest.mark.parametrize("shards, publisher_node", [(1, 0), (1, 1), (2, 0), (2, 1)],
                         ids=["master", "other replica", "first shard", "second shard"])
def test_the_subscribers_of_a_stalled_replica_get_the_messages_of_a_publisher_in_order(connect, shards, publisher_node):
    with three_nodes(shards) as nodes:
        stalled, publisher = nodes[2], connect(nodes[publisher_node])
        subscribers = listen_everywhere(nodes, connect)
        for numbers in range(40), range(40, 80):
            with frozen(stalled):
                publish_on_all_paths(publisher, numbers)
            for subscriber in subscribers:
                expect_in_order(subscriber, numbers)


@pytest.mark.parametrize("shards", [1, 2])
def test_a_shard_message_on_its_own_master_keeps_its_place_among_other_messages(connect, shards):
    with three_nodes(shards) as nodes:
        master = next(node for node in nodes if node.is_master() and node.cmd("SPUBLISH", "shard", "m") == 0)
        subscriber, publisher, other = listen_on_all_paths(connect(nodes[2])), connect(master), connect(master)
        for first, second in itertools.permutations([["PUBLISH", "plain"], ["SPUBLISH", "shard"]]):
            with frozen(nodes[2]):
                other.cmd(*second, "other")     # The stalled node reads this path first.
                publisher.cmd(*first, 1)
                publisher.cmd(*second, 2)
            assert [m for m in [subscriber.read()[2] for _ in range(3)] if m != b"other"] == [b"1", b"2"]


@pytest.mark.parametrize("first, second", list(itertools.permutations(["PUBLISH", "SPUBLISH"])))
def test_messages_keep_their_order_if_a_replica_stalls_with_a_deferred_subscription(connect, first, second):
    with one_shard() as (master, replica):
        subscriber, publisher = connect(replica), connect(master)
        assert subscriber.cmd("SSUBSCRIBE", "c")[2] == 1
        for _ in range(2):
            churn(subscriber)
            assert pipeline(subscriber, [*CHURN * 20, ["SUBSCRIBE", "c"]])[-1][1] == b"c"
            with frozen(replica):
                time.sleep(0.02)
                if second == "PUBLISH":
                    master.cmd("PUBLISH", "other", "m")     # The stalled node then reads the bus first.
                publisher.cmd(first, "c", 1)
                publisher.cmd(second, "c", 2)
            assert [subscriber.read()[2] for _ in range(2)] == [b"1", b"2"]
            assert subscriber.cmd("UNSUBSCRIBE")[0] == b"unsubscribe"


def test_a_slow_command_and_a_handover_keep_the_order_and_the_subscribers_in_strong_mode(connect):
    with three_nodes(1, ["--strong", "yes", "--strong-timeout", 60000, "--cluster-voter", "yes",
                         "--cluster-node-timeout", 60000, "--enable-debug-command", "yes"]) as nodes:
        _, successor, slow = nodes
        wait_strong(*nodes)
        publisher, subscribers = connect(successor), listen_everywhere(nodes, connect)
        with slow.raw() as sleeper:
            sleeper.send(encode(["DEBUG", "SLEEP", 1.5]))
            publish_on_all_paths(publisher, range(20))
            assert successor.cmd("CLUSTER", "FAILOVER") == b"OK"
            publish_on_all_paths(publisher, range(20, 40))
            assert sleeper.read() == b"OK"
        wait_until(successor.is_master, 30)
        publish_on_all_paths(publisher, range(40, 60))
        for subscriber in subscribers:
            expect_in_order(subscriber, range(60))


@pytest.mark.parametrize("program", REPLICAS)
def test_a_client_cannot_forge_a_barrier(connect, program):
    with one_shard(program) as (replica, master):
        assert master.cmd("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
        wait_until(lambda: master.is_master() and not replica.is_master() and replica.in_sync(), 30)
        subscriber, c = listen_on_all_paths(connect(replica)), connect(master)
        forged = b":1\r\n$40\r\n%s\r\n:1000000\r\n" % master.id().encode()
        assert c.cmd("SPUBLISH", "\1ouro-barrier:" + replica.id(), forged) == 0
        for n in range(8):
            c.cmd("PUBLISH", "plain", n)
            assert subscriber.read()[2] == b"%d" % n


@contextlib.contextmanager
def waiting_barrier(connect):
    """Yields the nodes and a subscriber of the replica, whose next message waits for a barrier that the bus has lost."""
    with one_shard(args=["--enable-debug-command", "yes"]) as (master, replica):
        subscriber, publisher = listen_on_all_paths(connect(replica)), with_session(connect(master))
        assert replica.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", PUBLISHSHARD) == b"OK"
        with frozen(replica):
            assert publisher.cmd("SPUBLISH", "shard", "before") == 1
        assert subscriber.read()[2] == b"before"
        assert master.cmd("SPUBLISH", "shard", "after") == 1
        assert subscriber.cmd("PING")[0] == b"pong"
        yield master, replica, subscriber


def test_a_barrier_that_waits_in_vain_ends_after_the_node_timeout(connect):
    with waiting_barrier(connect) as (_, replica, subscriber):
        assert replica.cmd("CONFIG", "SET", "cluster-node-timeout", 3000) == b"OK"
        assert subscriber.read() == [b"smessage", b"shard", b"after"]


def test_subscribers_are_disconnected_when_too_many_messages_wait_for_a_barrier(connect):
    with waiting_barrier(connect) as (master, replica, subscriber):
        before = int(replica.info("memory")["used_memory"])
        for sent in range(1, 65):
            master.cmd("SPUBLISH", "shard", "x" * MB)
            if sent % 8 == 0 and sent < 64:     # This keeps the mirror below its own output limit.
                wait_until(lambda: int(replica.info("memory")["used_memory"]) > before + sent * MB, 60)
                assert subscriber.cmd("PING")[0] == b"pong"
        with pytest.raises((Closed, ConnectionError)):
            subscriber.read()
        wait_until(lambda: int(replica.info("memory")["used_memory"]) < before + 32 * MB, 30)
        subscriber = listen_on_all_paths(connect(replica))
        assert master.cmd("SPUBLISH", "shard", "again") == 1 and subscriber.read()[2] == b"again"


def test_a_third_gateway_waits_for_the_successor_during_a_handover_but_not_forever(connect):
    with three_nodes(1, ["--enable-debug-command", "yes"]) as (master, successor, third):
        subscriber = listen_everywhere([master, successor, third], connect)[2]
        assert successor.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", PING) == b"OK"     # The handover stays open.

        def waits(n):
            assert successor.cmd("CLUSTER", "FAILOVER") == b"OK"
            wait_until(lambda: master.info("clients")["paused_actions"] == "write")
            with frozen(successor):
                began = time.monotonic()
                assert subscriber.cmd("SSUBSCRIBE", n)[0] == b"ssubscribe"
                return time.monotonic() - began > 1.5
        assert any(map(waits, range(3)))    # On an overloaded host, a handover can time out before the subscription.


def test_a_reused_session_follows_the_user_database_and_protocol_of_its_client(current, connect):
    c = connect(current[1])
    assert c.cmd("ACL", "SETUSER", "limited", "on", "nopass", "~*", "+@all", "-dbsize") == b"OK"
    replies = pipeline(c, [["SELECT", 5], ["SET", "k", 1], ["DBSIZE"], ["SELECT", 6], ["DBSIZE"],
                           ["AUTH", "limited", "any"], ["KEYS", "*"], ["RESET"], ["SELECT", 5], ["DBSIZE"], ["DEL", "k"]])
    assert (replies[2], replies[4], replies[6], replies[9]) == (1, 0, [], 1)
    c.send(b"".join(map(encode, [["CLIENT", "LIST"], ["HELLO", 3], ["CLIENT", "LIST"], ["HELLO", 2], ["CLIENT", "LIST"]])))
    assert [c.read_frame()[:1] for _ in range(5)] == [b"$", b"%", b"=", b"*", b"$"]


def test_the_first_message_of_a_replica_counts_a_burst_of_subscriptions(connect):
    def counts_the_last(_):
        with one_shard() as (master, replica), master.gateway() as subscriber, replica.gateway() as publisher:
            assert publisher.cmd("DBSIZE") == 0
            for i in range(60):
                assert subscriber.cmd("SUBSCRIBE", f"c{i}")[2] == i + 1
            return publisher.cmd("PUBLISH", "c59", "m") == 1
    eventually_exact(counts_the_last)


def test_frequent_loads_on_a_replica_give_the_master_each_script(nodes, connect):
    master, replica = nodes
    scripts = [f"return 'on the replica {i}'" for i in range(60)]
    for script in scripts:
        replica.cmd("SCRIPT", "LOAD", script)
    shas = pipeline(connect(replica), [["SCRIPT", "LOAD", script] for script in scripts])
    assert master.cmd("SCRIPT", "EXISTS", *shas) == [1] * len(scripts)


def subscribe_before_takeover(master, replica, plain, late):
    wait_until(lambda: master.info("gateway")["gateway_queued_bytes"] == "0")
    with frozen(replica):
        assert plain.cmd("SUBSCRIBE", "plain")[2] == 1      # This change stays in flight, and the next one unsent.
        assert late.cmd("SSUBSCRIBE", "late")[2] == 1
        master.send_signal(signal.SIGSTOP)
    try:
        assert replica.cmd("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
        wait_until(lambda: replica.cmd("SPUBLISH", "late", "missed") == 0 and replica.is_master())
    finally:
        master.send_signal(signal.SIGCONT)


def test_a_subscriber_is_disconnected_if_a_former_master_returns_without_its_subscription(connect):
    with one_shard() as (first, second):
        late, plain = connect(second), connect(second)
        assert late.cmd("SSUBSCRIBE", "ended")[2] == 1 and late.cmd("SUNSUBSCRIBE")[2] == 0
        assert second.cmd("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"   # The mirrors stay for a second without interests.
        wait_until(lambda: second.is_master() and not first.is_master())
        assert connect(second).cmd("SSUBSCRIBE", "early")[2] == 1
        wait_until(lambda: first.info("replication")["master_link_status"] == "up")
        subscribe_before_takeover(second, first, plain, late)
        with pytest.raises((Closed, ConnectionError)):
            late.read()


@pytest.mark.parametrize("program", REPLICAS)
def test_a_subscriber_is_disconnected_if_the_new_master_lacked_its_subscription(connect, program):
    with one_shard(program) as (master, replica):
        early, late, plain = connect(master), connect(master), connect(master)
        assert early.cmd("SSUBSCRIBE", "early")[2] == 1
        wait_until(lambda: replica.info("gateway")["gateway_sessions"] == "1")
        subscribe_before_takeover(master, replica, plain, late)
        with pytest.raises((Closed, ConnectionError)):
            late.read()
        c = connect(replica)
        assert c.cmd("SPUBLISH", "early", "m") == 1 and early.read() == [b"smessage", b"early", b"m"]
        assert c.cmd("PUBLISH", "plain", "m") == 1 and plain.read() == [b"message", b"plain", b"m"]


@pytest.mark.parametrize("program", REPLICAS)
def test_a_planned_handover_keeps_the_subscribers_of_a_batch(connect, program):
    with one_shard(program) as (master, replica):
        subscriber, channels = connect(master), []
        assert subscriber.cmd("SSUBSCRIBE", "first")[2] == 1
        with master.raw() as old, replica.raw() as new:
            while len(channels) < 100 or old.cmd("ROLE")[0] == b"master":
                channels.append(b"c%d" % len(channels))
                assert subscriber.cmd("SSUBSCRIBE", channels[-1])[1] == channels[-1]
                if len(channels) == 100:
                    assert new.cmd("CLUSTER", "FAILOVER") == b"OK"
        c = connect(replica)
        for channel in channels[-150:]:
            assert c.cmd("SPUBLISH", channel, "m") == 1 and subscriber.read() == [b"smessage", channel, b"m"]


def test_small_databases_take_little_memory(nodes, connect):
    c = connect(nodes[0])
    before = field(c, "used_memory")
    for db in range(1, 16):
        c.cmd("SELECT", db)
        assert c.cmd("MSET", *(word for n in range(100) for word in (f"key:{n}", "v"))) == b"OK"
    assert field(c, "used_memory") - before < 3e6
    assert len(c.cmd("KEYS", "*")) == 100 and c.cmd("FLUSHALL") == b"OK"


@pytest.mark.parametrize("db", [0, 3])
def test_a_database_that_grows_near_maxmemory_keeps_most_of_its_keys(connect, db):
    with one_shard(args=["--maxmemory-policy", "allkeys-lru"]) as (master, _):
        c = connect(master)
        assert c.cmd("SELECT", db) == b"OK"
        assert master.cmd("CONFIG", "SET", "maxmemory", field(c, "used_memory") + 2000000) == b"OK"
        for batch in range(200):
            assert pipeline(c, [["SET", f"key:{batch}:{n}", "v"] for n in range(100)]) == [b"OK"] * 100
        assert c.cmd("DBSIZE") > 3000
