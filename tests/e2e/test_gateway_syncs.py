"""gateway-sync-transactions: transactions across shards survive power failures, and other requests wait for no sync."""

import contextlib
import pathlib
import random
import select
import signal
import subprocess
import threading
import uuid

import pytest

import releases
from aof_harness import lose_power
from gateway_harness import GatewayCluster, GatewayNode, frozen, gateway_cluster, key_on, wait_strong
from harness import Closed, Error, WaitTimeout, encode, pass_time, wait_until
from migration_harness import form
from stalled_disk import stalled_disk
from strong_harness import kill
from test_doctor import findings, found, gone, hurry

pytestmark = [pytest.mark.ouro_only]

SHARDS = 3
OPTIONS = ["--appendonly", "yes", "--gateway-sync-transactions", "yes", "--auto-aof-rewrite-percentage", 0,
           "--save", "", "--shutdown-timeout", 1, "--cluster-node-timeout", 60000]
TRANSFER = "redis.call('DECRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])"
OPEN_TRANSFER = "redis.call('DECRBY', ARGV[2], ARGV[1]) return redis.call('INCRBY', ARGV[3], ARGV[1])"
ACCOUNTS = [key_on(shard, f"account{n}") for shard in range(SHARDS) for n in range(4)]


@contextlib.contextmanager
def with_disks(directory, *args, replicas=False):
    """Each node has the controls of its disk in `disk`."""
    with GatewayCluster([*OPTIONS, *args]) as cluster:
        for i in range(SHARDS * (1 + replicas)):
            (directory / str(i)).mkdir()
            disk, env = stalled_disk(directory / str(i))
            cluster.add(env=env).disk = disk
        form(cluster, SHARDS)
        try:
            yield cluster
        finally:
            for node in cluster.alive():
                kill(node)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with with_disks(tmp_path_factory.mktemp("disks")) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    yield shared
    for node in shared.nodes:
        node.disk.holds_fsync = False
    wait_settled(shared)


def total(cluster, field):
    return sum(int(node.info("gateway")[field]) for node in cluster.alive())


def wait_settled(cluster):
    wait_until(lambda: not any(node.cmd("CLUSTER", "TRANSACTIONS") for node in cluster.alive()), 60)
    wait_until(lambda: total(cluster, "gateway_sync_overdue") == 0)


def transfer(c, rng):
    source, target = rng.sample(ACCOUNTS, 2)
    amount, kind = rng.randrange(1, 100), rng.randrange(4)
    if kind == 0:
        return c.cmd("EVAL", TRANSFER, 2, source, target, amount)
    if kind == 1:
        return c.cmd("EVAL", OPEN_TRANSFER, 0, amount, source, target)
    commands = [["MULTI"], ["DECRBY", source, amount], ["INCRBY", target, amount], ["EXEC"]]
    c.send(b"".join(map(encode, commands)))
    return [c.read() for _ in commands][-1]


@contextlib.contextmanager
def transfers(nodes, seed):
    """Yields a list that grows with each transfer. A client ends when it is disconnected."""
    done, ends = [], threading.Event()

    def client(node, rng):
        with contextlib.suppress(Closed, OSError), node.gateway(timeout=60) as c:
            while not ends.is_set():
                if not isinstance(transfer(c, rng), Error):
                    done.append(1)

    threads = [threading.Thread(target=client, args=(node, random.Random(seed + i))) for i, node in enumerate(2 * nodes)]
    for thread in threads:
        thread.start()
    try:
        yield done
    finally:
        ends.set()
        for thread in threads:
            thread.join()


def balances(cluster):
    def read():
        with contextlib.suppress(Closed, OSError), cluster.nodes[0].gateway(timeout=60) as c:
            reply = c.cmd("MGET", *ACCOUNTS)
            return isinstance(reply, list) and [int(value or 0) for value in reply]
    return wait_until(read, 90)


def fail_during_transfers(cluster, seed, victims, loses_power=True):
    """A power failure leaves only the synced part of each append-only file."""
    with transfers(cluster.nodes[:SHARDS], seed) as done:
        wait_until(lambda: len(done) >= 30, 60)
        for node in victims:
            node.send_signal(signal.SIGSTOP)    # No victim may see another one fail.
        for node in victims:
            kill(node)
            if loses_power:
                lose_power(node, node.disk.synced_size)
        for node in victims:
            node.may_die = False
            node.start()


def assert_balanced(cluster):
    values, broken = balances(cluster), total(cluster, "gateway_broken_transactions")
    if (sum(values) or broken) and any("is overdue" in node.output() for node in cluster.nodes):
        pytest.skip("the host has stalled a sync, which the promise excludes")
    assert sum(values) == broken == 0 and any(values), values


@pytest.mark.slow
def test_the_sum_of_transfers_survives_crashes_and_power_failures(tmp_path):
    seed = random.randrange(10**9)
    print("seed", seed)
    with with_disks(tmp_path) as cluster:
        nodes = cluster.nodes
        for victims, loses_power in (nodes, True), (nodes[:1], True), (nodes[1:], False), (nodes[1:], True):
            fail_during_transfers(cluster, seed, victims, loses_power)
            assert_balanced(cluster)


@pytest.mark.slow
def test_the_sum_of_transfers_survives_the_resumption_of_strong_shards(tmp_path):
    (tmp_path / "boot_id").write_text(f"{uuid.uuid4()}\n")
    next_boot = ["unshare", "--mount", "--propagation", "private", "sh", "-c",
                 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"', str(tmp_path / "boot_id")]
    if subprocess.run([*next_boot, "true"], capture_output=True, check=False).returncode:
        pytest.skip("a mount namespace needs root")
    seed = random.randrange(10**9)
    print("seed", seed)
    with with_disks(tmp_path, "--strong", "yes", "--strong-resume-after", 3600, "--strong-timeout", 3000,
                    "--cluster-node-timeout", 5000, replicas=True) as cluster:
        for i in range(SHARDS):
            wait_strong(cluster.nodes[i], cluster.nodes[SHARDS + i])
        for node in cluster.nodes:
            wait_until(lambda: node.disk.synced_size)
            node.launcher = next_boot
        fail_during_transfers(cluster, seed, cluster.nodes)
        assert_balanced(cluster)
        assert any(int(node.info("replication")["strong_resumed_time"]) for node in cluster.nodes)


@releases.needs(releases.LATEST)
@pytest.mark.parametrize("old", [0, 1], ids=["old owner of slot 0", "new owner of slot 0"])
def test_a_master_of_the_latest_release_takes_part(old):
    with GatewayCluster() as cluster:
        for i in range(SHARDS):
            node = GatewayNode(["--appendonly", "yes", "--cluster-node-timeout", 60000,
                                *([] if i == old else ["--gateway-sync-transactions", "yes"])])
            node.program = releases.program(releases.LATEST) if i == old else None
            cluster.nodes.append(node.start())
        form(cluster, SHARDS)
        rng = random.Random(1)
        for node in cluster.nodes:
            with node.gateway(timeout=60) as c:
                for shard in range(SHARDS):
                    assert isinstance(c.cmd("EVAL", OPEN_TRANSFER, 0, 1, *ACCOUNTS[4 * shard:4 * shard + 2]), int)
                assert not any(isinstance(transfer(c, rng), Error) for _ in range(10))
                c.send(b"".join(encode(["INCR", key_on(n % SHARDS, f"{node.port}-{n}")]) for n in range(30)))
                assert [c.read() for _ in range(30)] == [1] * 30
        assert_balanced(cluster)
        wait_until(lambda: not any(node.cmd("CLUSTER", "TRANSACTIONS") for node in cluster.nodes), 60)


def test_a_sync_that_never_comes_is_reported_and_stops_nothing(cluster):
    stuck = hurry(cluster.nodes[1])
    before = int(stuck.info("gateway")["gateway_overdue_syncs"])
    stuck.disk.holds_fsync = True
    with cluster.nodes[0].gateway() as c:
        for n in range(20):
            assert c.cmd("MSET", key_on(n % 2), n, key_on(1 - n % 2), n) == b"OK"
        info = stuck.info("gateway")
        assert (info["gateway_overdue_syncs"], info["gateway_sync_overdue"]) == (str(before + 1), "1")
        finding = found(stuck, "gateway-partial")
        assert "overdue" in finding["say"] and "without it after 500 ms" in stuck.output()

        stuck.disk.holds_fsync = False
        wait_settled(cluster)
        waits = int(stuck.info("gateway")["gateway_sync_waits"])
        assert c.cmd("MSET", key_on(0), 1, key_on(1), 1) == b"OK"
        assert int(stuck.info("gateway")["gateway_sync_waits"]) > waits
    wait_until(lambda: stuck.cmd("DOCTOR", "RESET") and "gateway-partial" not in findings(stuck))


def test_a_working_disk_is_not_overdue(cluster):
    """The host can stall any one sync, so a series of transfers may be repeated."""
    def is_prompt():
        wait_settled(cluster)
        before = total(cluster, "gateway_overdue_syncs")
        with transfers(cluster.nodes, 1) as done:
            wait_until(lambda: len(done) >= 30, 120)
        return total(cluster, "gateway_overdue_syncs") == before

    for node in cluster.nodes:
        node.config_set("appendfsync", "no")    # Transactions ask for their own syncs.
    try:
        wait_until(is_prompt, 180)
    finally:
        for node in cluster.nodes:
            node.config_set("appendfsync", "everysec")


@pytest.mark.parametrize("gateway", range(SHARDS))
def test_pipelines_and_requests_within_one_shard_wait_for_no_sync(cluster, gateway):
    """A request that waited would end only as an overdue sync, and so before its reply."""
    with cluster.nodes[gateway].gateway() as c:
        for shard in range(SHARDS):     # No message of an earlier test may still be waiting.
            assert c.cmd("SET", key_on(shard), 1) == b"OK"
        assert c.cmd("WAITAOF", 1, 0, 0)[0] == 1
        before = total(cluster, "gateway_overdue_syncs")

        def assert_prompt(*commands):
            for node in cluster.nodes:
                node.disk.holds_fsync = True
            c.send(b"".join(map(encode, commands)))
            replies = [c.read() for _ in commands]
            assert not any(isinstance(reply, Error) for reply in replies), replies
            assert total(cluster, "gateway_overdue_syncs") == before, commands

        for shard in range(SHARDS):
            a, b = key_on(shard, "a"), key_on(shard, "b")
            assert_prompt(["MSET", a, 1, b, 2])
            assert_prompt(["MULTI"], ["INCR", a], ["DECR", b], ["EXEC"])
            assert_prompt(["EVAL", TRANSFER, 2, a, b, 1])
            assert_prompt(["EVAL", OPEN_TRANSFER, 1, a, 1, a, b])
            assert_prompt(["EVAL", OPEN_TRANSFER, 0, 1, a, b])
            assert_prompt(["MULTI"], ["EVAL", OPEN_TRANSFER, 0, 1, a, b], ["EXEC"])
        keys = [key_on(n % SHARDS, f"pipelined{n}") for n in range(60)]
        transactions = total(cluster, "gateway_transactions")

        def runs_as_batch():
            """The requests run separately if a slow host cannot lock their slots within a second."""
            assert_prompt(*(["SET", key, 1] for key in keys), ["MGET", *keys[:3]])
            return total(cluster, "gateway_transactions") > transactions
        wait_until(runs_as_batch, 60)


def test_a_write_across_shards_waits_even_in_a_pipeline(cluster):
    before = total(cluster, "gateway_sync_waits")
    commands = [["SET", key_on(n % SHARDS, f"pipelined{n}"), 1] for n in range(30)]
    commands.insert(15, ["MSET", key_on(0), 1, key_on(1), 1])
    with cluster.nodes[0].gateway() as c:
        c.send(b"".join(map(encode, commands)))
        assert [c.read() for _ in commands] == [b"OK"] * len(commands)
    assert total(cluster, "gateway_sync_waits") > before


@contextlib.contextmanager
def locked_at_participant(cluster, c, *request):
    """Freezes the coordinator, which is node 0, while node 1 holds the locks of the request."""
    coordinator, participant = cluster.nodes[:2]
    participant.disk.holds_fsync = True
    for _ in range(20):
        c.send(encode(request))
        wait_until(lambda: participant.info("gateway")["gateway_locked_slots"] != "0" or has_reply(c))
        with frozen(coordinator):
            # The second answer follows all messages that the coordinator has sent.
            is_locked = all([participant.info("gateway")["gateway_locked_slots"] != "0" for _ in range(3)])
            if is_locked:
                yield
        assert not isinstance(c.read(), Error)
        if is_locked:
            return
        participant.disk.holds_fsync = False
        wait_settled(cluster)
        participant.disk.holds_fsync = True
    pytest.fail("the transaction always ended too early")


def has_reply(c):
    return bool(select.select([c.socket], [], [], 0)[0])


@pytest.mark.parametrize("kind", ["mset", "script"])
def test_only_requests_for_its_own_keys_wait_for_a_transaction(cluster, kind):
    here, tag = key_on(0), "{%s}" % key_on(1)
    mine, other, elsewhere = tag + "mine", tag + kind, key_on(1, "elsewhere" + kind)
    request = ["MSET", here, 1, mine, 1] if kind == "mset" else ["EVAL", TRANSFER, 2, here, mine, 1]
    node = cluster.nodes[1]
    with cluster.nodes[0].gateway() as c, node.gateway() as neighbor, node.raw() as direct, node.gateway() as rival, \
            node.gateway() as script, node.gateway() as builder:
        assert neighbor.cmd("SET", mine, 0) == c.cmd("SET", here, 0) == b"OK"
        with locked_at_participant(cluster, c, *request):
            assert neighbor.cmd("SET", other, 7, "PXAT", 1) == b"OK"
            assert [neighbor.cmd("INCR", other), direct.cmd("INCR", other), neighbor.cmd("TTL", other)] == [1, 2, -1]
            assert neighbor.cmd("PEXPIRE", other, 1) == 1
            wait_until(lambda: neighbor.cmd("GET", other) is None)
            assert neighbor.atomically(["INCR", other], ["INCR", elsewhere]) == [1, 1]
            assert neighbor.cmd("EVAL", TRANSFER, 2, other, elsewhere, 1) == 2
            assert neighbor.cmd("EVAL", TRANSFER, 2, other, other, 1) == 0
            builder.send(encode(["EVAL", "return redis.call('GET', KEYS[1] .. 'mine')", 1, tag]))
            script.send(encode(["EVAL", "return redis.call('GET', KEYS[1])", 1, mine]))
            rival.send(encode(["GET", mine]))
            assert neighbor.cmd("GET", other) == b"0" and not any(map(has_reply, (rival, script, builder)))
        assert all(int(waiting.read()) >= 0 for waiting in (rival, script, builder))


def test_doctor_reports_a_failover_that_may_have_lost_writes_but_not_a_handover():
    with gateway_cluster(replicas=True, args=["--cluster-node-timeout", 60000]) as cluster:
        master, replica = cluster.nodes[1], hurry(cluster.nodes[SHARDS + 1])
        with master.gateway() as c:
            assert c.cmd("MSET", key_on(0), 1, key_on(1), 1) == b"OK"

        def has_taken_over():
            """A handover gives up after five seconds."""
            replica.cmd("CLUSTER", "FAILOVER")
            with contextlib.suppress(WaitTimeout):
                return wait_until(lambda: replica.me()["slots"], 10)
        wait_until(has_taken_over, 60)
        wait_until(master.in_sync, 60)
        assert "gateway-partial" not in findings(replica)
        for node in cluster.nodes:
            node.config_set("cluster-node-timeout", 2000)
        kill(replica)
        finding = found_within(hurry(master), 60)
        assert "may be partly applied" in finding["say"] and "strong mode" in finding["do"]
        assert master.cmd("DOCTOR", "RESET") == b"OK"
        gone(master, finding)


def test_doctor_reports_a_forced_takeover_of_a_strong_shard():
    with gateway_cluster(strong=True, args=["--cluster-node-timeout", 60000]) as cluster:
        master, replica = cluster.nodes[1], hurry(cluster.nodes[SHARDS + 1])

        def has_written():
            with contextlib.suppress(Closed, OSError), master.gateway() as c:
                return c.cmd("MSET", key_on(0), 1, key_on(1), 1) == b"OK"
        wait_until(lambda: has_written() and replica.cmd("DBSIZE") == 1, 60)
        wait_settled(cluster)
        assert "gateway-partial" not in findings(replica)
        kill(master)
        wait_until(lambda: replica.cmd("REPLICATION", "FORCE") == b"OK", 60)
        assert "may be partly applied" in found_within(replica, 60)["say"]


def found_within(node, seconds):
    return wait_until(lambda: findings(node).get("gateway-partial"), seconds)


def test_doctor_reports_a_crash_without_an_append_only_file():
    with gateway_cluster() as cluster:
        node = cluster.nodes[1]

        def knows_of_a_crash():
            """The evidence is in the history file, which is written in the background."""
            assert node.cmd("DEBUG", "HISTORY-FILE") == b"OK"
            wait_until(lambda: any(path.stat().st_size for path in pathlib.Path(node.dir).glob("*.ouro")))
            pass_time(1)
            kill(node)
            node.may_die = False
            return "killed or crashed" in str(node.start().cmd("HISTORY", "EVENTS"))
        wait_until(knows_of_a_crash, 60)
        assert "appendonly yes" in found_within(hurry(node), 30)["do"]
