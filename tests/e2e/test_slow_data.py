"""Saves and loads that outlast the timeouts, as they do with gigabytes of data. The delay directives stand in for the size."""

import contextlib
import itertools
import os
import re
import signal
import socket

import pytest

import migration_harness
from cluster import Cluster
from gateway_harness import gateway_cluster
from harness import Error, Raw, encode, pass_time, wait_until
from replication_harness import FAST, Proxy, Redis, caught_up, of_master, write_much
from slots_tool import background, slots
from strong_harness import start_shard, wait_serving
from tls_harness import TlsRaw, start_tls

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

VALKEY = os.environ.get("VALKEY91")


class DistantLink(Proxy):
    """On loopback, the answer to a replica's ACK often arrives before the replica checks its timers."""

    def pump(self, src, dst, slow):
        with contextlib.suppress(OSError):
            while data := src.recv(65536):
                pass_time(0.02)
                dst.sendall(data)
        with contextlib.suppress(OSError):
            dst.shutdown(2)


@pytest.fixture
def valkey():
    if not VALKEY:
        pytest.skip("VALKEY91 is not set")
    with contextlib.ExitStack() as stack:
        def start(args=()):
            server = Redis(args, VALKEY)
            stack.callback(server.finish)
            server.start()
            return server
        yield start


@pytest.mark.parametrize("kind", ["ouro", "valkey"])
def test_a_load_that_outlasts_repl_timeout_needs_one_sync(start, request, kind):
    args = [*FAST, "--repl-ping-replica-period", "1", "--repl-backlog-size", "16kb"]
    master = start(args) if kind == "ouro" else request.getfixturevalue("valkey")(args)
    master.redis().mset({"key%d" % i: i for i in range(400)})
    with contextlib.closing(DistantLink(master.port)) as link:
        replica = start([*of_master(link.port), "--repl-timeout", "3", "--key-load-delay", "10000"])
        wait_until(lambda: "Loading DB in memory" in replica.output())
        master.redis().set("more than the backlog", "x" * 100000)
        wait_until(lambda: "Finished with success" in replica.output(), 30)
        caught_up(master, replica)
    assert "MASTER timeout" not in replica.output()
    stats = master.info("stats")
    assert (stats["sync_full"], stats["sync_partial_ok"]) == ("1", "0")


@pytest.mark.parametrize("method", ["fork", "walk"])
def test_a_slow_snapshot_is_not_silent(start, method):
    """The whole snapshot fits in the buffer of the master, and it would take half an hour."""
    master = start([*FAST, "--snapshot-method", method, "--rdb-key-save-delay", 1_000_000])
    master.redis().mset({"key%d" % i: i for i in range(2000)})
    with master.raw() as c:
        c.send(encode(["REPLCONF", "capa", "eof"]))
        assert c.read() == b"OK"
        c.send(encode(["SYNC"]))
        received = b""
        while received.count(b"key") < 2:
            received += c.socket.recv(4096)


@pytest.mark.parametrize("kind, method, diskless", [
    ("ouro", "fork", "yes"), ("ouro", "walk", "yes"), ("ouro", "fork", "no"), ("valkey", "fork", "yes"), ("valkey", "walk", "no")])
def test_a_snapshot_that_outlasts_repl_timeout_needs_one_sync(start, request, kind, method, diskless):
    master = start([*FAST, "--snapshot-method", method, "--repl-diskless-sync", diskless, "--rdb-key-save-delay", 50_000,
                    "--repl-ping-replica-period", 1])
    master.redis().mset({"key%d" % i: i for i in range(100)})
    args = [*of_master(master.port), "--repl-timeout", "3"]
    replica = start(args) if kind == "ouro" else request.getfixturevalue("valkey")(args)
    caught_up(master, replica)
    assert master.info("stats")["sync_full"] == "1" and replica.redis().dbsize() == 100


# ---- Planned restarts ----

SAVES = ["--save", "3600 1"]
PROTECTED = ["--enable-protected-configs", "yes"]


def is_refused(port):
    try:
        socket.create_connection(("127.0.0.1", port), 5).close()
    except ConnectionError:
        return True
    return False


@contextlib.contextmanager
def in_endless_final_save(node):
    node.config_set("rdb-key-save-delay", 600_000_000)
    node.may_die = True
    node.send_signal(signal.SIGTERM)
    try:
        node.wait_log("Saving the final RDB snapshot", 30)
        yield
    finally:
        node.stop(signal.SIGKILL)


@pytest.mark.parametrize("index, on_sigterm", [(1, "failover"), (0, "failover"), (0, "now")],
                         ids=["replica", "handover", "master"])
def test_a_stopping_node_sends_its_clients_away_before_its_final_snapshot(index, on_sigterm):
    with gateway_cluster(1, replicas=True, args=[*SAVES, "--shutdown-on-sigterm", on_sigterm, "--shutdown-timeout", 10]) as c:
        node = c.nodes[index]
        with node.gateway() as idle, node.gateway() as worker, node.gateway() as subscriber, node.raw() as direct:
            assert idle.cmd("SET", "key", 1) == b"OK" and direct.cmd("PING") == b"PONG"
            subscriber.cmd("SUBSCRIBE", "news")
            worker.send(encode(["BLPOP", "jobs", 0]))
            caught_up(*c.nodes)
            with in_endless_final_save(node):
                assert all(client.is_closed(5) for client in (idle, worker, subscriber, direct))
                assert is_refused(node.gateway_port) and is_refused(node.port)
                with pytest.raises(OSError):    # A new process must not start from the previous snapshot.
                    socket.create_server(("127.0.0.1", node.port)).close()


def assert_serves_everywhere(server):
    for client in server.raw(), TlsRaw(server.tls_port), Raw(server.dir + "/socket"):
        with client:
            client.quiet()
            assert client.cmd("GET", "key") == b"1"


def test_a_standalone_master_disconnects_its_clients_if_its_final_snapshot_is_slow(start):
    server = start_tls(start, [*SAVES, "--unixsocket", "{dir}/socket"])
    with server.raw() as idle, server.raw() as worker, TlsRaw(server.tls_port) as secure, Raw(server.dir + "/socket") as local:
        assert all(client.cmd("SET", "key", 1) == b"OK" for client in (idle, worker, secure, local))
        worker.send(encode(["BLPOP", "jobs", 0]))
        with in_endless_final_save(server):
            assert all(client.is_closed(10) for client in (idle, worker, secure, local))
            assert is_refused(server.port) and is_refused(server.tls_port)
            with pytest.raises(OSError):
                socket.create_server(("127.0.0.1", server.port)).close()


def test_a_write_before_a_slow_final_snapshot_gets_its_reply(start):
    server = start([*SAVES, "--rdb-key-save-delay", 600_000_000])
    server.may_die = True
    with server.raw() as writer:
        writer.send(encode(["SET", "key", 1]) + encode(["DEBUG", "LOG", "writing"]) + encode(["DEBUG", "SLEEP", 1]))
        server.wait_log("DEBUG LOG: writing")
        server.send_signal(signal.SIGTERM)  # It arrives before the event loop has sent the replies.
        try:
            assert writer.read(10) == b"OK" and writer.is_closed(10)
        finally:
            server.stop(signal.SIGKILL)


def test_a_standalone_master_serves_again_if_a_slow_final_snapshot_fails(start):
    server = start_tls(start, [*SAVES, "--unixsocket", "{dir}/socket", "--rdb-key-save-delay", 2_000_000])
    os.mkdir(server.dir + "/dump.rdb")
    with server.raw() as client, server.raw() as operator:
        assert client.cmd("SET", "key", 1) == b"OK"
        assert operator.cmd("SHUTDOWN") == "ERR Errors trying to SHUTDOWN. Check logs."
        assert operator.cmd("CONFIG", "SET", "save", "") == b"OK"
        assert client.is_closed(10)
    assert_serves_everywhere(server)


def break_snapshots(server):
    server.config_set("save", "")
    wait_until(lambda: server.info("persistence")["rdb_bgsave_in_progress"] == "0")
    server.config_set("dbfilename", "directory")
    os.mkdir(server.dir + "/directory")


def test_a_replica_serves_again_if_its_final_snapshot_fails(start):
    master = start(FAST)
    replica = start_tls(start, [*of_master(master.port), *PROTECTED, "--unixsocket", "{dir}/socket"])
    caught_up(master, replica)
    break_snapshots(replica)
    for _ in range(2):
        with TlsRaw(replica.tls_port) as client, TlsRaw(replica.tls_port) as operator:
            assert client.cmd("PING") == b"PONG"
            assert operator.cmd("SHUTDOWN", "SAVE") == "ERR Errors trying to SHUTDOWN. Check logs."
            assert client.is_closed(10)
        master.redis().set("key", 1)
        caught_up(master, replica)
        assert_serves_everywhere(replica)
    assert master.info("stats")["sync_full"] == "1"


def test_a_member_of_a_strong_shard_joins_again_if_its_final_snapshot_fails(start):
    master, replica, other = start_shard(start, 2, args=PROTECTED)
    break_snapshots(replica)
    assert replica.raw().cmd("SHUTDOWN", "SAVE") == "ERR Errors trying to SHUTDOWN. Check logs."
    assert master.raw().cmd("SET", "key", 1) == b"OK"
    wait_serving(master, replica, other)
    assert replica.raw().cmd("GET", "key") == b"1"


def test_a_gateway_serves_again_if_its_final_snapshot_fails():
    with gateway_cluster(1, replicas=True, args=PROTECTED) as c:
        for node in c.nodes[:2]:
            break_snapshots(node)
            assert node.raw().cmd("SHUTDOWN", "SAVE") == "ERR Errors trying to SHUTDOWN. Check logs."
            with node.gateway() as client:
                client.quiet()
                assert client.cmd("SET", "key", 1) == b"OK"


def test_an_aborted_shutdown_disconnects_nobody_and_tells_systemd_nothing(start):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        master = start([*FAST, *SAVES, "--supervised", "systemd", "--shutdown-timeout", 600],
                       env={"NOTIFY_SOCKET": "@" + systemd.getsockname()[1:].decode()})
        replica = start(of_master(master.port))
        caught_up(master, replica)
        with master.raw() as client, master.raw() as operator:
            replica.send_signal(signal.SIGSTOP)
            assert client.cmd("SET", "key", 1) == b"OK"
            operator.send(encode(["SHUTDOWN"]))
            master.wait_log("Waiting for replicas")
            assert client.cmd("SHUTDOWN", "ABORT") == b"OK"
            replica.send_signal(signal.SIGCONT)
            assert operator.read().startswith("ERR Errors") and client.cmd("SET", "key", 2) == b"OK"
        systemd.setblocking(False)
        with pytest.raises(BlockingIOError):
            while True:
                assert b"STOPPING" not in systemd.recv(4096)


@pytest.mark.parametrize("files, megabytes", [(SAVES, 3), (SAVES, 40), (["--appendonly", "yes"], 3)],
                         ids=["memory", "spill-file", "aof"])
def test_a_clean_restart_needs_no_full_sync(start, files, megabytes):
    master = start([*FAST, "--maxmemory", "20mb", "--maxmemory-policy", "allkeys-lru"])
    replica = start([*of_master(master.port), *files])
    master.redis().set("key", 1)
    caught_up(master, replica)
    wait_until(lambda: replica.info("persistence")["aof_rewrite_in_progress"] == "0")
    replica.stop()
    write_much(master, megabytes)
    replica.start()
    caught_up(master, replica)
    stats = master.info("stats")
    assert (stats["sync_full"], stats["evicted_keys"]) == ("1", "0")
    assert replica.redis().get("k9") == master.redis().get("k9")
    wait_until(lambda: master.info("replication").get("repl_spilled_bytes", "0") == "0")


def test_a_strong_shard_does_not_wait_for_the_final_snapshot_of_a_replica(start):
    master, replica, other = start_shard(start, 2, timeout_ms=120_000, args=SAVES)
    with master.raw() as c:
        assert c.cmd("SET", "key", 1) == b"OK"
        with in_endless_final_save(replica):
            c.send(encode(["SET", "key", 2]))
            assert c.read(10) == b"OK"
    wait_serving(master, other)


# ---- Snapshots ----

def test_a_backup_chooses_its_method_as_bgsave_does(start, tmp_path):
    server = start()
    with server.raw() as c:
        c.cmd("DEBUG", "POPULATE", 100_000, "key", 100)
        slots("backup", "127.0.0.1:%d" % server.port, tmp_path / "small-values")
        assert server.info("stats")["total_forks"] == "0"
        for first in range(0, 200_000, 10_000):
            c.cmd("SADD", "large", *("member:%d" % i for i in range(first, first + 10_000)))
        slots("backup", "127.0.0.1:%d" % server.port, tmp_path / "large-value")
        assert server.info("stats")["total_forks"] == "1"


# ---- ouro-slots and slot migration ----

def test_wait_does_not_limit_a_sync_that_advances():
    with Cluster(1, args=FAST) as c:
        master = migration_harness.form(c, 1).nodes[0]
        master.cmd("DEBUG", "POPULATE", 8000, "key", 1000)
        master.config_set("rdbcompression", "no")
        replica = c.add(args=["--key-load-delay", 1000])
        slots("add", master.address, replica.address, "--replica-of", master.address, "--wait", 4)
        assert replica.in_sync()


@pytest.mark.parametrize("command", [["ensure"], ["fix", "--await-ok"]], ids=lambda c: c[0])
def test_wait_does_not_limit_the_load_of_the_named_node(command):
    with Cluster(1, args=[*SAVES, "--rdbcompression", "no"]) as c:
        node = migration_harness.form(c, 1).nodes[0]
        node.cmd("DEBUG", "POPULATE", 6000, "key", 1000)
        node.stop()
        node.args += ["--key-load-delay", "1000"]
        node.start(wait=False)
        slots(command[0], node.address, *command[1:], "--wait", 4)
        assert node.cmd("DBSIZE") == 6000


def test_wait_does_not_limit_the_loads_of_the_nodes_that_create_lists():
    """A script may run the command at every start. The second node loads fewer bytes than the first, but for longer."""
    with Cluster(2, args=["--rdbcompression", "no"]) as c:
        command = ["create", *(node.address for node in c.nodes), "--replicas", 0]
        slots(*command)
        for node, tag, size, delay in zip(c.nodes, ("{b}", "{a}"), (2000, 1000), (1000, 2500)):
            assert node.cmd("DEBUG", "POPULATE", 3000, tag, size) == node.cmd("SAVE") == b"OK"
            node.stop()
            node.args += ["--key-load-delay", str(delay), "--loading-process-events-interval-bytes", "1024"]
        for node in c.nodes:
            node.start(wait=False)
        for node in c.nodes:
            wait_until(lambda node=node: not is_refused(node.port), 30)
        slots(*command, "--wait", 2)
        assert [node.cmd("DBSIZE") for node in c.nodes] == [3000, 3000]


def test_wait_does_not_limit_a_snapshot_that_a_backup_waits_for(start, tmp_path):
    server = start(["--snapshot-method", "walk", "--rdb-key-save-delay", 1000])
    with server.raw() as c:
        c.cmd("DEBUG", "POPULATE", 3000)
        c.cmd("BGSAVE")
    slots("backup", "127.0.0.1:%d" % server.port, tmp_path / "backup", "--wait", 2)


def test_wait_does_not_limit_another_migration_that_advances():
    with migration_harness.make_cluster([None] * 2, 2) as c:
        source, target = c.nodes
        for i in range(160):
            source.cmd("SET", "{b}%d" % i, os.urandom(10_000))
        migration_harness.start(source, target, rate=200_000)
        slots("fix", source.address, "--wait", 4)
        assert migration_harness.count(target) == 160


def test_a_migration_waits_for_a_slow_replica_that_advances():
    with migration_harness.make_cluster([None] * 4, 2, args=[*FAST, "--repl-ping-replica-period", 1]) as c:
        source, target, _, replica = c.nodes
        for i in range(250):
            source.cmd("SET", "{b}%d" % i, os.urandom(10_000))
        with contextlib.closing(Proxy(target.port, rate=400_000)) as link:
            target.config_set("cluster-announce-port", link.port)
            wait_until(lambda: link.open and replica.in_sync(), 30)
            target.config_set("repl-timeout", 3)
            migration_harness.move(source, target)


def test_resharding_writes_in_proportion_to_what_moves():
    with Cluster(1, args=[*SAVES, "--rdbcompression", "no"]) as c:
        source = migration_harness.form(c, 1).nodes[0]
        source.cmd("DEBUG", "POPULATE", 100_000, "key", 100)
        target = c.add(args=[*SAVES, "--rdbcompression", "no"])
        slots("add", source.address, target.address)
        wait_until(lambda: target.info("persistence")["rdb_changes_since_last_save"] == "0")
        with open("/proc/%d/io" % target.pid, encoding="ascii") as f:    # This includes its children.
            written = int(re.search(r"wchar: (\d+)", f.read())[1])
        ratio = written / os.path.getsize(target.dir + "/dump.rdb")
    print("The target wrote %.1f bytes per byte." % ratio)
    assert ratio < 4


def test_remove_replaces_a_snapshot_that_is_still_running():
    with migration_harness.make_cluster([None] * 2, 2, args=[*SAVES, "--snapshot-method", "fork"]) as c:
        gone, target = c.nodes
        gone.cmd("DEBUG", "POPULATE", 100, "{b}")
        gone.config_set("rdb-key-save-delay", 60_000)
        gone.cmd("BGSAVE")
        assert "old keys" not in slots("remove", target.address, gone.address, "--shard", "--settle", 0)
        with open(gone.dir + "/dump.rdb", "rb") as f:
            assert b"{b}" not in f.read()


def test_save_points_ignore_the_keys_of_a_running_import():
    with migration_harness.make_cluster([None] * 4, 2, args=SAVES) as c:
        source, target, _, replica = c.nodes

        def saves():
            return [int(node.info("persistence")["rdb_saves"]) for node in (target, replica)]

        def changes():
            return int(replica.info("persistence")["rdb_changes_since_last_save"])

        def await_changes(more):
            wanted = changes() + more
            wait_until(lambda: changes() >= wanted or saves() != before, 60)

        source.cmd("DEBUG", "POPULATE", 100_000, "{b}", 100)
        migration_harness.start(source, target, rate=100_000)
        before = saves()
        await_changes(100)
        for node in target, replica:
            node.config_set("save", "1 10")
        assert source.cmd("SADD", "{b}set", *range(100)) == 100
        await_changes(2000)
        assert saves() == before
        assert target.cmd("SADD", "{a}", *range(10)) == 10     # The node's own keys still count.
        wait_until(lambda: saves() == [count + 1 for count in before], 30)


def test_resharding_shows_the_progress_of_a_long_batch():
    with Cluster(1, args=SAVES) as c:
        source = migration_harness.form(c, 1).nodes[0]
        source.cmd("DEBUG", "POPULATE", 10_000)
        target = c.add(args=[*SAVES, "--rdb-key-save-delay", "100000"])     # Its snapshot keeps the first batch from ending.
        with background("add", source.address, target.address) as adding:
            lines = (re.search(r"(\d+)%  0 of \d+ slots, (\d+) keys", line) for line in adding.stdout)
            advanced = any(int(found[1]) > 0 and int(found[2]) > 0 for found in itertools.islice(filter(None, lines), 10))
            adding.kill()
        target.config_set("rdb-key-save-delay", 0)
        target.config_set("save", "")
        assert advanced


def test_the_snapshot_after_an_import_waits_for_the_next_import():
    with migration_harness.make_cluster([None] * 2, 2, args=SAVES) as c:
        source, target = c.nodes
        for i in range(100):
            source.cmd("SET", "{bar}%d" % i, os.urandom(1000))
        source.cmd("SET", "{b}", 1)
        target.config_set("rdb-key-save-delay", 500_000)
        migration_harness.start(source, target)
        wait_until(lambda: target.info("persistence")["rdb_bgsave_in_progress"] == "1")
        assert source.cmd("SET", "{b}", "newer than the snapshot") == b"OK"
        target.config_set("rdb-key-save-delay", 0)
        assert migration_harness.ended(source)["state"] == "success"
        migration_harness.start(source, target, migration_harness.OTHER, rate=30_000)
        assert migration_harness.ended(source)["state"] == "success"
        wait_until(lambda: target.info("persistence")["rdb_changes_since_last_save"] == "0")
        assert float(target.info("persistence")["rdb_saves"]) == 2.0    # A slow machine may have a gap between the two.


# ---- Commands during a load ----

@pytest.mark.parametrize("command", [["POPULATE", 10], ["LOADAOF"], ["CHANGE-REPL-ID"], ["COMPACT", 1]], ids=lambda c: c[0])
def test_debug_does_not_change_the_data_during_a_load(start, command):
    master = start(FAST)
    master.redis().mset({"key:%d" % i: i for i in range(100)})
    replica = start([*of_master(master.port), "--key-load-delay", 100_000, "--appendonly", "yes"])
    replica.wait_log("Loading DB in memory")
    with replica.raw() as c:
        reply = c.cmd("DEBUG", *command)
        assert isinstance(reply, Error) and reply.startswith("LOADING")
    replica.config_set("key-load-delay", 0)
    caught_up(master, replica)
    assert replica.redis().dbsize() == 100
