"""gateway-sync-transactions: transactions across shards survive power failures, and other requests wait for no sync."""

import contextlib
import itertools
import pathlib
import random
import select
import signal
import subprocess
import threading
import time
import uuid

import pytest

import releases
from aof_harness import incremental_file, lose_power
from gateway_harness import GatewayCluster, GatewayNode, frozen, gateway_cluster, key_on, key_slot, wait_strong
from harness import Closed, Error, WaitTimeout, encode, pass_time, wait_until
from migration_harness import form
from stalled_disk import stalled_disk
from strong_harness import kill
from test_doctor import findings, found, gone, hurry

pytestmark = [pytest.mark.ouro_only]

SHARDS = 3
OPTIONS = ["--cluster-databases", 3, "--appendonly", "yes", "--gateway-sync-transactions", "yes",
           "--auto-aof-rewrite-percentage", 0, "--save", "", "--shutdown-timeout", 1, "--cluster-node-timeout", 60000]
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


def tag_of(slot):
    return next(tag for tag in ("{%d}" % n for n in itertools.count()) if key_slot(tag) == slot)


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


def power_failure(victims, returning=None, loses_power=True):
    """A power failure leaves only the synced part of each append-only file."""
    for node in victims:
        node.send_signal(signal.SIGSTOP)    # No victim may see another one fail.
    for node in victims:
        kill(node)
        if loses_power:
            lose_power(node, node.disk.synced_size)
        node.disk.holds_fsync = False
    for node in returning or victims:
        node.may_die = False
        node.start()


def fail_during_transfers(cluster, seed, victims, loses_power=True):
    with transfers(cluster.nodes[:SHARDS], seed) as done:
        wait_until(lambda: len(done) >= 30, 60)
        power_failure(victims, loses_power=loses_power)


def writes_across_shards(node):
    with contextlib.suppress(Closed, OSError), node.gateway() as c:
        return c.cmd("MSET", key_on(0), 1, key_on(1), 1) == b"OK"


def partial(node):
    """Returns the text of DOCTOR's finding, which is empty if there is none."""
    return findings(node).get("gateway-partial", {}).get("say", "")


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


@contextlib.contextmanager
def strong_shards(directory, resume_after):
    """Each node gets another boot ID at its next start."""
    (directory / "boot_id").write_text(f"{uuid.uuid4()}\n")
    next_boot = ["unshare", "--mount", "--propagation", "private", "sh", "-c",
                 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"', str(directory / "boot_id")]
    if subprocess.run([*next_boot, "true"], capture_output=True, check=False).returncode:
        pytest.skip("a mount namespace needs root")
    with with_disks(directory, "--strong", "yes", "--strong-resume-after", resume_after, "--strong-timeout", 3000,
                    "--cluster-node-timeout", 5000, replicas=True) as cluster:
        for i in range(SHARDS):
            wait_strong(cluster.nodes[i], cluster.nodes[SHARDS + i])
        for node in cluster.nodes:
            wait_until(lambda: node.disk.synced_size)
            node.launcher = next_boot
        yield cluster


@pytest.mark.slow
def test_the_sum_of_transfers_survives_the_resumption_of_strong_shards(tmp_path):
    seed = random.randrange(10**9)
    print("seed", seed)
    with strong_shards(tmp_path, 3600) as cluster:
        fail_during_transfers(cluster, seed, cluster.nodes)
        assert_balanced(cluster)
        assert any(int(node.info("replication")["strong_resumed_time"]) for node in cluster.nodes)


@pytest.mark.slow
def test_doctor_reports_a_resumption_without_a_host(tmp_path):
    with strong_shards(tmp_path, 1) as cluster:
        master, replica = cluster.nodes[1], cluster.nodes[SHARDS + 1]
        wait_until(lambda: writes_across_shards(master), 60)
        assert master.cmd("SET", key_on(1), 2) == b"OK"
        size = incremental_file(master).stat().st_size
        wait_until(lambda: master.disk.synced_size >= size)
        power_failure([master, replica], returning=[master])
        hurry(master)
        wait_until(lambda: "The shard resumed after a possible loss" in partial(master), 90)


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
                for shard in range(SHARDS):
                    assert c.cmd("WATCH", key_on((shard + 1) % SHARDS, "watched")) == b"OK"
                    assert c.atomically(["SET", key_on(shard, "unwatched"), 1]) == [b"OK"]
                assert c.cmd("EVAL", OPEN_TRANSFER, 1, key_on(2), 0, key_on(2), tag_of(0) + "used") == 0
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


def test_another_shard_reports_a_power_failure_during_an_overdue_sync(tmp_path):
    with with_disks(tmp_path) as cluster:
        witness, stuck = cluster.nodes[:2]

        def has_noticed():
            text = partial(witness)
            if any("is overdue" in node.output() for node in cluster.nodes if node is not stuck):
                pytest.skip("the host has stalled another sync")
            return "on another shard" in text

        def is_durable():
            return witness.disk.synced_size >= incremental_file(witness).stat().st_size

        def write_during_stall():
            stuck.disk.holds_fsync = True
            assert writes_across_shards(witness)
            wait_until(lambda: not witness.cmd("CLUSTER", "TRANSACTIONS") and is_durable(), 30)

        hurry(witness)
        write_during_stall()
        wait_until(has_noticed, 30)
        stuck.disk.holds_fsync = False
        wait_until(lambda: not has_noticed(), 30)
        wait_settled(cluster)
        wait_until(is_durable, 30)
        power_failure(cluster.nodes)
        hurry(witness)
        assert balances(cluster) and not has_noticed()

        write_during_stall()
        power_failure(cluster.nodes)
        hurry(witness)
        wait_until(has_noticed, 30)
        wait_until(lambda: witness.cmd("DOCTOR", "RESET") and not partial(witness), 30)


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
            assert_prompt(["EVAL", "redis.call('SELECT', 1) " + OPEN_TRANSFER, 1, a, 1, a, b])
        keys = [key_on(n % SHARDS, f"pipelined{n}") for n in range(60)]
        transactions = total(cluster, "gateway_transactions")

        def runs_as_batch():
            """The requests run separately if a slow host cannot lock their slots within a second."""
            assert_prompt(*(["SET", key, 1] for key in keys), ["MGET", *keys[:3]])
            return total(cluster, "gateway_transactions") > transactions
        wait_until(runs_as_batch, 60)


def test_a_script_checks_its_databases_once_it_leaves_its_shard():
    script = "for db = 1, 2 do redis.call('SELECT', db) redis.call('INCR', KEYS[1]) end " \
             "redis.call('SELECT', ARGV[1]) return redis.call('INCR', ARGV[2])"
    with GatewayCluster(OPTIONS) as cluster:
        _, home = cluster.add(args=["--cluster-databases", 2]), cluster.add()
        form(cluster, 2)
        with home.gateway() as c:
            for key in tag_of(0), key_on(0, shards=2):
                assert c.cmd("EVAL", script, 1, key_on(1, shards=2), 1, key) == 1
                assert "cluster-databases" in c.cmd("EVAL", script, 1, key_on(1, shards=2), 2, key)


@pytest.mark.parametrize("program", [pytest.param(None, id="current"), releases.server(releases.LATEST)])
@pytest.mark.parametrize("is_checked", [False, True], ids=["before the checks", "after the checks"])
def test_a_script_with_deferred_database_checks_is_recovered(program, is_checked):
    """The coordinator crashes while the script waits for the frozen node 2."""
    script = "for db = 1, 2 do redis.call('SELECT', db) redis.call('INCR', KEYS[1]) end " \
             "redis.call('SELECT', 0) for _, key in ipairs(ARGV) do redis.call('INCR', key) end"
    keys = [*[key_on(0)] * is_checked, key_on(1, "marker"), key_on(2), tag_of(0)]
    with gateway_cluster(aof=True, args=["--cluster-databases", 3, "--cluster-node-timeout", 60000]) as cluster:
        for node in cluster.nodes:
            node.config_set("gateway-sync-transactions", "yes")     # The latest release would reject the argument.
        home = cluster.nodes[1]
        with home.gateway() as c, frozen(cluster.nodes[2]):
            c.send(encode(["EVAL", script, 1, key_on(1), *keys]))
            wait_until(lambda: home.cmd("DBSIZE"), 30)
            assert home.cmd("PING") == b"PONG"      # The append-only file has been written since.
            kill(home)
        home.program, home.may_die = program, False
        home.args += [] if program else ["--gateway-sync-transactions", "yes"]
        home.start()
        assert balances(cluster)
        with home.gateway(timeout=60) as c:
            wait_until(lambda: c.cmd("MGET", *keys) == [b"1"] * len(keys), 60)
            for db in 1, 2:
                assert c.cmd("SELECT", db) == b"OK" and c.cmd("GET", key_on(1)) == b"1"
        assert total(cluster, "gateway_broken_transactions") == 0


def test_a_write_across_shards_waits_even_in_a_pipeline(cluster):
    before = total(cluster, "gateway_sync_waits")
    commands = [["SET", key_on(n % SHARDS, f"pipelined{n}"), 1] for n in range(30)]
    commands.insert(15, ["MSET", key_on(0), 1, key_on(1), 1])
    with cluster.nodes[0].gateway() as c:
        c.send(b"".join(map(encode, commands)))
        assert [c.read() for _ in commands] == [b"OK"] * len(commands)
    assert total(cluster, "gateway_sync_waits") > before


@contextlib.contextmanager
def locked_at_participant(cluster, c, *requests):
    """Freezes the coordinator, which is node 0, while node 1 holds the locks of the last request."""
    coordinator, participant = cluster.nodes[:2]
    participant.disk.holds_fsync = True
    for _ in range(20):
        assert not any(isinstance(c.cmd(*request), Error) for request in requests[:-1])
        c.send(encode(requests[-1]))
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


@pytest.mark.parametrize("kind", ["mset", "script", "watch"])
def test_only_requests_for_its_own_keys_wait_for_a_transaction(cluster, kind):
    here, tag = key_on(0), "{%s}" % key_on(1)
    mine, other, elsewhere = tag + "mine", tag + kind, key_on(1, "elsewhere" + kind)
    requests = {"mset": [["MSET", here, 1, mine, 1]], "script": [["EVAL", TRANSFER, 2, here, mine, 1]],
                "watch": [["WATCH", mine], ["MULTI"], ["INCR", here], ["EXEC"]]}[kind]
    node = cluster.nodes[1]
    with cluster.nodes[0].gateway() as c, node.gateway() as neighbor, node.raw() as direct, node.gateway() as rival, \
            node.gateway() as script, node.gateway() as builder:
        assert neighbor.cmd("SET", mine, 0) == c.cmd("SET", here, 0) == b"OK"
        with locked_at_participant(cluster, c, *requests):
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


def block(node, c, *request):
    blocked = int(node.info("clients")["blocked_clients"])
    c.send(encode(request))
    wait_until(lambda: int(node.info("clients")["blocked_clients"]) > blocked)


def test_a_blocked_client_waits_only_for_the_keys_of_its_command(cluster):
    node, tag = cluster.nodes[1], "{%s}" % key_on(1)
    locked, queue = tag + "locked", tag + "queue"
    with cluster.nodes[0].gateway() as c, node.gateway() as pusher, node.gateway() as worker, node.raw() as direct, \
            node.raw() as behind:
        block(node, worker, "BLPOP", queue, 0)
        block(node, direct, "BLPOP", queue, 0)
        with locked_at_participant(cluster, c, ["MULTI"], ["INCR", key_on(0)], ["RPUSH", locked, "first"], ["EXEC"]):
            assert pusher.cmd("RPUSH", queue, "a", "b") == 2
            assert sorted([worker.read()[1], direct.read()[1]]) == [b"a", b"b"]
        block(node, direct, "BLMOVE", queue, locked, "LEFT", "RIGHT", 0)
        block(node, behind, "BLPOP", queue, 0)
        with locked_at_participant(cluster, c, ["MULTI"], ["INCR", key_on(0)], ["RPUSH", locked, "second"], ["EXEC"]):
            assert pusher.cmd("RPUSH", queue, "c", "d") == 2
            assert node.cmd("PING") == b"PONG" and not has_reply(direct) and not has_reply(behind)
        assert [direct.read(), behind.read()[1]] == [b"c", b"d"]
        # A coordinator that has been frozen for long releases its locks and tries again, so either push can be first.
        assert sorted(pusher.cmd("LRANGE", locked, -2, -1)) == [b"c", b"second"]


@pytest.mark.parametrize("owner", [0, 1], ids=["slot 0", "the slot of its coordinator"])
def test_an_open_script_reserves_a_slot_that_it_only_needs_as_a_lock_when_it_uses_it(cluster, owner):
    """The script has written, and waits for the frozen node 2."""
    script = "for _, key in ipairs(ARGV) do redis.call('INCR', key) end return 1"
    node, home, tag = cluster.nodes[owner], cluster.nodes[1], tag_of(16384 * owner // SHARDS)
    counter, other = tag + "counter", key_on(owner, "beside")

    @contextlib.contextmanager
    def suspended(c, *keys):
        marker = key_on(1, f"marker{owner}{len(keys)}")
        wait_settled(cluster)
        size = home.cmd("DBSIZE")
        with frozen(cluster.nodes[2]):
            c.send(encode(["EVAL", script, 0, key_on(1), *keys, marker, key_on(2), counter]))
            wait_until(lambda: home.cmd("DBSIZE") > size, 30)
            yield
        assert c.read() == 1

    with home.gateway() as c, node.gateway() as neighbor, node.raw() as direct:
        assert c.cmd("MSET", key_on(1), 0, key_on(2), 0, counter, 0, other, 0) == b"OK"
        with suspended(c):
            assert [neighbor.cmd("INCR", counter), direct.cmd("INCR", counter)] == [1, 2]
            assert neighbor.atomically(["INCR", counter], ["INCR", other]) == [3, 1]
            assert neighbor.cmd("MGET", counter, other) == [b"3", b"1"]
            assert neighbor.cmd("EVAL", TRANSFER, 2, counter, counter, 1) == 3
        with suspended(c, counter):
            direct.send(encode(["GET", counter]))
            assert node.cmd("PING") == node.cmd("PING") and not has_reply(direct)
        assert direct.read() == b"6"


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
        wait_until(lambda: writes_across_shards(master) and replica.cmd("DBSIZE") == 1, 60)
        wait_settled(cluster)
        assert "gateway-partial" not in findings(replica)
        kill(master)
        wait_until(lambda: replica.cmd("REPLICATION", "FORCE") == b"OK", 60)
        assert "may be partly applied" in found_within(replica, 60)["say"]


def found_within(node, seconds):
    return wait_until(lambda: findings(node).get("gateway-partial"), seconds)


def crash(node, before_start=lambda: None):
    """The evidence is in the history file, which is written in the background."""
    def knows_of_a_crash():
        assert node.cmd("DEBUG", "HISTORY-FILE") == b"OK"
        wait_until(lambda: any(path.stat().st_size for path in pathlib.Path(node.dir).glob("*.ouro")))
        pass_time(1)
        kill(node)
        before_start()
        node.may_die = False
        return "killed or crashed" in str(node.start().cmd("HISTORY", "EVENTS"))
    wait_until(knows_of_a_crash, 60)
    return hurry(node)


def test_doctor_reports_a_crash_without_an_append_only_file():
    with gateway_cluster() as cluster:
        assert "appendonly yes" in found_within(crash(cluster.nodes[1]), 30)["do"]


def test_doctor_reports_a_reboot_without_syncs():
    if subprocess.run(["unshare", "--time", "true"], capture_output=True, check=False).returncode:
        pytest.skip("a time namespace needs root")
    with gateway_cluster(aof=True, args=["--cluster-node-timeout", 60000]) as cluster:
        node = cluster.nodes[1]

        def reboot():
            pass_time(1.1)      # The offset has whole seconds.
            node.launcher = ["unshare", "--time", "--boottime", str(-int(time.clock_gettime(time.CLOCK_BOOTTIME)))]
        assert writes_across_shards(node)
        finding = found_within(crash(node, reboot), 30)
        assert "after a power failure" in finding["say"] and "gateway-sync-transactions yes" in finding["do"]
