"""Two faults at once, on real processes: no node is emptied while another one has the data, and outages end."""

import contextlib
import glob
import os
import shutil
import signal

import pytest

import harness
from aof_harness import replace_with_copies
from cluster import REDIS_CLI, Cluster, key_slot
from harness import wait_until
from replication_harness import FAST, REDIS, Redis, caught_up, linked, of_master
from test_sentinel import Sentinel

pytestmark = [pytest.mark.slow, pytest.mark.ouro_only]
needs_cli = pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")
AOF = ["--appendonly", "yes", "--appendfsync", "always"]
RDB = ["--save", "3600 1"]
TAG = "{b}"     # slot 3300, on the first master
KEYS = 50


def cmd(server, *args):
    with server.raw() as c:
        return c.cmd(*args)


def write(server, name="old", n=KEYS):
    with server.raw() as c:
        for i in range(n):
            assert c.cmd("SET", "%s%s%d" % (TAG, name, i), i) == b"OK"


def has(server, name="old", n=KEYS):
    """False also while the server refuses the command or closes the connection."""
    try:
        return cmd(server, "EXISTS", *["%s%s%d" % (TAG, name, i) for i in range(n)]) == n
    except (harness.Closed, OSError):
        return False


def stop(server, number=signal.SIGKILL):
    server.may_die = True
    server.send_signal(number)
    server.wait_exit()


def remove(server, *patterns):
    for path in (p for pattern in patterns for p in glob.glob(os.path.join(server.dir, pattern))):
        (shutil.rmtree if os.path.isdir(path) else os.unlink)(path)


def wipe(server):
    stop(server)
    remove(server, "appendonly*", "*.rdb")


def guards(replica):
    return "repl_guard" in replica.info("replication")


def has_written_its_aof(server):
    persistence = server.info("persistence")
    return persistence["aof_rewrite_in_progress"] == persistence["aof_rewrite_scheduled"] == "0"


def cut_link(replica):
    """The replica cannot log in to its master until it restarts or heal_link is called."""
    assert cmd(replica, "CONFIG", "SET", "masterauth", "wrong") == b"OK"
    cmd(replica, "CLIENT", "KILL", "TYPE", "master")


def heal_link(replica):
    assert cmd(replica, "CONFIG", "SET", "masterauth", "") == b"OK"


# ---- plain replication ----

def test_a_frozen_replica_keeps_its_data_when_the_master_restarts_empty(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    write(master)
    caught_up(master, replica)
    replica.send_signal(signal.SIGSTOP)
    write(master, "unread")     # these bytes are read after the new process has started
    wipe(master)
    master.start()
    write(master, "new")
    replica.send_signal(signal.SIGCONT)
    wait_until(lambda: guards(replica))
    assert has(replica)


@pytest.mark.parametrize("files, number, copied", [(RDB, signal.SIGTERM, False), (AOF, signal.SIGKILL, False),
                                                   (AOF, signal.SIGKILL, True)], ids=["rdb", "aof", "copy"])
def test_a_replica_that_restarts_with_its_files_keeps_its_data(start, files, number, copied):
    master = start([*FAST, *files])
    replica = start([*of_master(master.port), *files])
    write(master)
    caught_up(master, replica)
    wait_until(lambda: has_written_its_aof(replica))
    stop(replica, number)
    if copied:
        replace_with_copies(replica)
    wipe(master)
    master.start()
    write(master, "new")
    replica.start()
    wait_until(lambda: guards(replica))
    assert has(replica) and replica.info("replication")["repl_guard_failover"] == "yes"


def test_a_replica_keeps_its_data_when_the_master_restarts_from_an_abandoned_promotion(start, tmp_path):
    first = start(FAST)
    second = start([*FAST, "--save", ""])
    assert cmd(second, "REPLICAOF", "127.0.0.1", first.port) == b"OK"
    caught_up(first, second)
    assert cmd(second, "REPLICAOF", "NO", "ONE") == b"OK"
    write(second, "abandoned", 1)
    assert cmd(second, "SAVE") == b"OK"
    backup = shutil.copy(os.path.join(second.dir, "dump.rdb"), tmp_path)
    write(first)
    assert cmd(second, "REPLICAOF", "127.0.0.1", first.port) == b"OK"
    caught_up(first, second)
    assert cmd(second, "REPLICAOF", "NO", "ONE") == cmd(first, "REPLICAOF", "127.0.0.1", second.port) == b"OK"
    caught_up(second, first)
    stop(second)
    shutil.copy(backup, second.dir)
    second.start()
    wait_until(lambda: guards(first) or not has(first))
    assert has(first)


def test_a_replica_without_its_position_copies_a_master_that_lost_nothing(start):
    master = start([*FAST, *AOF])
    replica = start([*of_master(master.port), *AOF])
    write(master)
    caught_up(master, replica)
    wait_until(lambda: has_written_its_aof(replica))
    for server in (replica, master):
        stop(server)
        replace_with_copies(server)
    master.start()
    write(master, "new")
    replica.start()
    wait_until(lambda: has(replica, "new"))


@pytest.mark.parametrize("saved", [False, True])
def test_a_replica_without_persistence_guards_only_a_snapshot_that_was_asked_for(start, saved):
    master = start(FAST)
    write(master)
    replica = start(of_master(master.port))
    caught_up(master, replica)
    if saved:
        assert cmd(replica, "SAVE") == b"OK"
    stop(replica, signal.SIGTERM)
    assert glob.glob(os.path.join(replica.dir, "dump.rdb"))
    wipe(master)
    master.start()
    write(master, "new")
    replica.start()
    wait_until(lambda: guards(replica) or has(replica, "new"))
    assert guards(replica) == has(replica) == saved


def test_sentinel_keeps_the_master_when_its_replica_restarts_first_as_a_master(start):
    master, replica = start([*FAST, *RDB]), start(RDB)
    assert cmd(replica, "REPLICAOF", "127.0.0.1", master.port) == b"OK"
    write(master)
    caught_up(master, replica)
    for server in (master, replica):
        stop(server, signal.SIGTERM)
    replica.start()
    master.start()
    write(master, "new")
    with replica.raw() as sentinel:
        assert sentinel.cmd("CLIENT", "SETNAME", "sentinel-1-cmd") == b"OK"
        assert sentinel.cmd("PUBLISH", "__sentinel__:hello", "hello") == 0
        assert sentinel.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
    wait_until(lambda: guards(replica) or has(replica, "new"))
    assert not guards(replica)


def test_a_chain_below_a_master_without_psync_syncs_again_and_again(start):
    master = start([*FAST, "--rename-command", "PSYNC", ""])
    middle = start([*FAST, *of_master(master.port)])
    linked(middle)
    last = start(of_master(middle.port))
    write(master)
    wait_until(lambda: has(last))
    assert cmd(middle, "CLIENT", "KILL", "TYPE", "master") == 1
    write(master, "new")
    wait_until(lambda: has(last, "new"))


def test_a_sub_replica_keeps_its_data_until_an_operator_decides(start):
    master = start(FAST)
    middle = start([*FAST, *of_master(master.port)])
    last = start(of_master(middle.port))
    write(master)
    caught_up(master, middle, last)
    wipe(middle)
    wipe(master)
    master.start()
    middle.start()
    wait_until(lambda: guards(last), 30)
    assert has(last)

    assert cmd(last, "REPLICAOF", "127.0.0.1", middle.port) == b"OK"
    write(master, "second")
    caught_up(master, middle, last)
    other = start(FAST)
    write(other, "new")
    assert cmd(middle, "REPLICAOF", "127.0.0.1", other.port) == b"OK"     # the decision also holds for `last`
    wait_until(lambda: has(last, "new"), 30)


def test_sigterm_is_not_forgotten_when_an_aof_begins_while_the_master_waits_for_a_replica(start):
    master = start([*FAST, "--rdb-key-save-delay", 20000])
    replica = start(of_master(master.port))
    linked(replica)
    replica.send_signal(signal.SIGSTOP)
    write(master)
    master.may_die = True
    master.send_signal(signal.SIGTERM)
    master.wait_log("Waiting for replicas before shutting down")
    assert cmd(master, "CONFIG", "SET", "appendonly", "yes") == b"OK"
    replica.send_signal(signal.SIGCONT)
    assert master.wait_exit(30) == 0


# ---- cluster ----

@pytest.fixture
def shard(request):
    """Three masters, of which the first has a replica, and old keys on both."""
    with Cluster(4, args=getattr(request, "param", AOF)) as c:
        c.create_pairs(3)
        master, replica = c.nodes[0], c.nodes[3]
        assert c.owner(key_slot(TAG)) is master
        write(master)
        caught_up(master, replica)
        wait_until(lambda: has_written_its_aof(replica))
        yield c, master, replica


def set_timeout(cluster, ms):
    for node in cluster.nodes:
        assert node.cmd("CONFIG", "SET", "cluster-node-timeout", ms) == b"OK"


def fail_over(cluster, replica, *how):
    assert replica.cmd("CLUSTER", "FAILOVER", *how) == b"OK"
    wait_until(replica.is_master, 30)
    cluster.wait_ok()


@needs_cli
def test_after_a_power_cut_the_replica_replaces_a_master_that_starts_empty(shard):
    _, master, replica = shard
    stop(replica)
    wipe(master)
    master.start()
    wait_until(lambda: "repl_guard" in master.info("replication"))
    replica.start()
    wait_until(lambda: has(replica), 30)
    wait_until(master.in_sync, 30)
    assert master.cmd("DBSIZE") == KEYS


@needs_cli
def test_a_replica_that_was_cut_off_replaces_an_empty_master_that_already_serves(shard):
    _, master, replica = shard
    cut_link(replica)
    wipe(master)
    master.start()
    wait_until(lambda: master.cmd("SET", TAG + "new", 1) == b"OK" or has(replica), 40)
    heal_link(replica)
    wait_until(lambda: has(replica), 30)


@needs_cli
@pytest.mark.parametrize("shard", [RDB], indirect=True)
@pytest.mark.parametrize("keeps_snapshot", [False, True])
def test_a_former_master_with_the_data_replaces_a_successor_that_lost_it(shard, keeps_snapshot):
    cluster, master, replica = shard
    assert replica.cmd("SAVE") == b"OK"
    write(master, "later")
    caught_up(master, replica)
    stop(master, signal.SIGTERM)
    wait_until(lambda: has(replica, "later"), 30)
    (stop if keeps_snapshot else wipe)(replica)
    replica.start()
    master.start()
    wait_until(lambda: replica.in_sync() and has(master, "later"), 40)
    assert replica.cmd("DBSIZE") == 2 * KEYS


@needs_cli
def test_a_replica_that_missed_the_last_epoch_of_its_master_is_elected(shard):
    cluster, master, replica = shard
    for node in cluster.nodes:      # A map would reach the replica in PINGs too.
        node.config_set("cluster-ownership-map", "no")
    wait_until(lambda: not any("cluster_ownership_map_status" in n.cluster_info() for n in cluster.nodes))
    cluster.nodes[1].cmd("CLUSTER", "BUMPEPOCH")       # so that the master's epoch is not the highest
    other, taken = cluster.nodes[1].id(), cluster.nodes[1].me()["epoch"]
    wait_until(lambda: master.nodes()[other]["epoch"] == taken)       # otherwise both take the same epoch
    assert replica.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", 1) == b"OK"     # PONG
    wait_until(lambda: master.cmd("CLUSTER", "BUMPEPOCH").startswith(b"BUMPED"))
    name, epoch = master.id(), master.me()["epoch"]
    wait_until(lambda: all(n.nodes()[name]["epoch"] == epoch for n in cluster.nodes[1:3]))
    stop(master)
    assert replica.nodes()[name]["epoch"] < epoch
    assert replica.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1) == b"OK"
    wait_until(lambda: has(replica), 30)


@needs_cli
def test_a_manual_failover_back_to_a_deposed_master_loses_no_write(shard):
    cluster, master, replica = shard
    cut_link(replica)
    write(master, "dropped", 500)       # its offset is now the larger one
    assert master.cmd("CONFIG", "SET", "masterauth", "wrong") == b"OK"
    fail_over(cluster, replica, "FORCE")
    write(replica, "new")
    heal_link(replica)
    assert master.cmd("CLUSTER", "FAILOVER") == b"OK"
    wait_until(lambda: master.is_master() or "Manual failover timed out" in master.log(), 30)
    heal_link(master)
    wait_until(master.in_sync, 30)
    fail_over(cluster, master)
    wait_until(lambda: has(master, "new"))


@needs_cli
def test_a_stale_replica_does_not_replace_a_master_that_restarts_with_its_files(shard):
    cluster, master, replica = shard
    set_timeout(cluster, 15000)
    cut_link(replica)
    write(master, "unreplicated")
    wait_until(lambda: int(replica.info("replication")["master_link_down_since_seconds"]) >= 1)
    stop(master)
    wait_until(lambda: replica.is_master() or "not in sync when its master failed" in replica.log(), 30)
    master.start()
    wait_until(lambda: has(master, "unreplicated"), 30)
    heal_link(replica)
    wait_until(lambda: replica.cmd("DBSIZE") == 2 * KEYS, 30)


@needs_cli
def test_a_replica_that_restarts_with_the_keys_of_its_previous_shard_does_not_take_over(shard):
    cluster, _, replica = shard
    other = cluster.owner(key_slot("{c}"))
    assert other.cmd("SET", "{c}own", 1) == b"OK"
    cut_link(replica)
    assert replica.cmd("CLUSTER", "REPLICATE", other.id()) == b"OK"
    stop(replica, signal.SIGTERM)
    replica.start()
    wait_until(lambda: replica.in_sync() or replica.info("replication")["role"] == "master", 30)
    assert other.cmd("GET", "{c}own") == b"1" and replica.cmd("DBSIZE") == 1


# ---- Sentinel ----

@pytest.fixture
def watch():
    sentinels = []

    def begin(master, replicas):
        sentinels.append(Sentinel(master, harness.BINARY).start())
        assert cmd(sentinels[0], "SENTINEL", "SET", "cache", "quorum", 1) == b"OK"
        assert cmd(sentinels[0], "SENTINEL", "DEBUG", "publish-period", 200, "info-period", 1000) == b"OK"
        wait_until(lambda: sum(b"ok" in r for r in cmd(sentinels[0], "SENTINEL", "REPLICAS", "cache")) == replicas, 30)
        return sentinels[0]
    yield begin
    for sentinel in sentinels:
        sentinel.finish()


def test_sentinel_returns_to_a_former_master_when_its_successor_restarts_empty(start, watch):
    master = start([*FAST, *AOF])
    replica = start(FAST)
    assert cmd(replica, "REPLICAOF", "127.0.0.1", master.port) == b"OK"
    write(master)
    caught_up(master, replica)
    sentinel = watch(master, 1)
    stop(master)
    wait_until(lambda: "+switch-master" in sentinel.log(), 30)
    sentinel.send_signal(signal.SIGSTOP)    # Otherwise it could hold the restarted master before these writes.
    wipe(replica)
    replica.start()
    write(replica, "new")
    sentinel.send_signal(signal.SIGCONT)
    master.start()
    wait_until(lambda: has(replica), 60)
    assert has(master)
    wait_until(lambda: sentinel.state()["port"] == str(master.port), 30)


def test_a_master_that_restarts_empty_accepts_no_write_before_sentinel_has_checked_its_loading_replica(start, watch):
    master = start(FAST)
    replica = start([*RDB, *of_master(master.port)])
    write(master)
    caught_up(master, replica)
    watch(master, 1)
    hellos = published(master)
    wait_until(lambda: published(master) > hellos + 2)
    stop(replica, signal.SIGTERM)
    wipe(master)
    replica.args += ["--key-load-delay", "40000"]
    replica.start()
    master.start()

    def is_replaced():
        with contextlib.suppress(harness.Closed, OSError):
            assert cmd(master, "SET", "new", 1) != b"OK"
        return master.info("replication")["role"] == "slave"
    wait_until(is_replaced, 30)
    assert has(replica)


@pytest.mark.parametrize("make", [harness.Server, Redis] if REDIS else [harness.Server])
def test_sentinel_leaves_an_unrelated_server_at_the_address_of_a_replica_alone(start, watch, make):
    master = start(FAST)
    replica = start(of_master(master.port))
    write(master)
    linked(replica)
    sentinel = watch(master, 1)
    assert cmd(sentinel, "SENTINEL", "DEBUG", "publish-period", 2000) == b"OK"
    stop(replica)
    stranger = make()
    stranger.port = replica.port
    stranger.start()
    try:
        write(stranger, "own")
        wait_until(lambda: "+unrelated-slave" in sentinel.log(), 30)
        assert cmd(sentinel, "SENTINEL", "DEBUG", "publish-period", 100) == b"OK"     # no more patience
        asked = published(stranger)
        wait_until(lambda: published(stranger) > asked + 20, 30)
        assert stranger.info("replication")["role"] == "master" and has(stranger, "own")
        assert cmd(sentinel, "SENTINEL", "FORGET-REPLICA", "cache", "127.0.0.1", stranger.port) == b"OK"
        assert sentinel.state()["num-slaves"] == "0"
    finally:
        stranger.finish()


def published(server):
    """How many hellos it has received: the Sentinel's own measure of time."""
    return int(server.info("commandstats").get("cmdstat_publish", "calls=0").split(",")[0].split("=")[1])
