"""I/O threads: the guarantees that must hold while a client is lent, the lending itself, and the directives."""

import concurrent.futures
import contextlib
import os
import pathlib
import random
import re
import resource
import select
import socket
import struct
import subprocess

import pytest

from gateway_harness import gateway_cluster, key_on
from harness import BINARY, Closed, Error, Raw, encode, pass_time, preload, wait_no_snapshot, wait_until
from ports import free_port
from procfs import open_files, threads_of
from replication_harness import RawReplica
from strong_harness import start_shard, stopped, wait_held
from tls_harness import TlsRaw, tls_args

pytestmark = pytest.mark.ouro_only

BENCH = os.environ.get("OURO_BENCH") or os.path.join(os.path.dirname(BINARY), "ouro-bench")
ALWAYS = ["--io-threads", 3, "--io-threads-always-active", "yes"]
KB, MB = 1024, 1024 * 1024

both_transports = pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])


@pytest.fixture(autouse=True)
def _without_the_test_switch(monkeypatch):
    monkeypatch.delenv("OURO_LANES", raising=False)


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    return preload("lane_gates", tmp_path_factory.mktemp("lane_gates"))


class Node:
    """A server with a plain port, a TLS port and the gates of lane_gates.c."""

    def __init__(self, server, tls_port, gates):
        self.server, self.tls_port, self.gates = server, tls_port, gates

    def connect(self, tls=False, **options):
        return TlsRaw(self.tls_port, **options) if tls else self.server.raw(**options)

    @contextlib.contextmanager
    def gate(self, name):
        (self.gates / name).touch()
        try:
            yield
        finally:
            (self.gates / name).unlink()

    def pair(self, tls=False):
        """Returns a client of the thread that the gate `stall` stops, and a client of the other thread."""
        clients = {}
        while len(clients) < 2:
            c = self.connect(tls)
            wait_lent(c)
            if clients.setdefault(self.epoll_set_of(c), c) is not c:
                c.close()
        return [c for _, c in sorted(clients.items())]

    def epoll_set_of(self, c):
        """The threads have created their descriptors in order."""
        line = re.compile(r"(?m)^tfd: +%s " % descriptor_of(c))
        for path in pathlib.Path("/proc/%d/fdinfo" % self.server.pid).iterdir():
            with contextlib.suppress(OSError):
                if line.search(path.read_text("ascii")):
                    return int(path.name)
        raise AssertionError("no thread has this client")


@pytest.fixture
def node(start, library, tmp_path):
    def make(args=(), threads=ALWAYS, env=None, **options):
        port = free_port()
        env = {**library, "LANE_GATES": str(tmp_path), **(env or {})}
        return Node(start([*threads, *tls_args(port), *args], env=env, **options), port, tmp_path)
    return make


def info(c, *fields):
    lines = dict(line.split(":", 1) for line in c.cmd("INFO", "everything").decode().split("\r\n") if ":" in line)
    values = [float(lines.get(field, 0)) for field in fields]
    return values if len(values) > 1 else values[0]


def wait_lent(c):
    """Returns when a thread reads the requests of this client. No other client may send meanwhile."""
    wait_until(lambda: info(c, "io_threaded_reads_processed") < info(c, "io_threaded_reads_processed"), step=0)


def descriptor_of(c):
    return re.search(r" fd=(\d+)", c.cmd("CLIENT", "INFO").decode())[1]


def lanes_of(server):
    return {task: name for task, name in threads_of(server.pid).items() if name.startswith("io_thread")}


def sockets_of(server):
    return sum(name.startswith("socket:") for name, _ in open_files(server.pid))


def has_input(c):
    return bool(c.buf or select.select([c.socket], [], [], 0)[0])


def reset(c):
    c.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    c.close()


# ---- No reply overtakes what it depends on ----

def test_a_replica_gets_a_write_before_its_client_gets_the_reply(node):
    n = node(["--repl-ping-replica-period", 3600, "--repl-diskless-sync-delay", 0])
    replica = RawReplica(n.server)
    with n.connect() as c:
        assert c.cmd("SET", "k", "first") == b"OK"
        while replica.command() != "set k first":
            pass
        wait_lent(c)
        with n.gate("head-start"):
            for i in range(20):
                assert c.cmd("SET", "k", i) == b"OK"
                assert has_input(replica.c), "reply %d has overtaken the stream" % i
                assert replica.command() == "set k %d" % i


def test_replies_wait_for_a_lent_client_that_has_become_a_replica(node):
    """Its thread stalls after it has read PSYNC, so the stream cannot leave."""
    n = node(["--repl-ping-replica-period", 3600, "--repl-diskless-sync-delay", 0])
    RawReplica(n.server).close()   # This creates the backlog.
    wait_until(lambda: n.server.info("replication")["connected_slaves"] == "0")
    state = n.server.info("replication")
    replica, writer = n.pair()
    replica.send(encode(["CLIENT", "REPLY", "SKIP"]) + encode(["BLPOP", "go", 0]) +
                 encode(["PSYNC", state["master_replid"], int(state["master_repl_offset"]) + 1]))
    wait_until(lambda: info(writer, "blocked_clients") == 1)
    with n.gate("stall"):
        writer.send(encode(["RPUSH", "go", "now"]) + encode(["BLPOP", "nothing", 0.05]) + encode(["SET", "k", "written"]))
        with pytest.raises(TimeoutError):
            while writer.read(0.5) != b"OK":
                pass
    while writer.read() != b"OK":
        pass
    assert has_input(replica)
    while b"written" not in replica.buf:
        replica.buf += replica.socket.recv(1 << 16)


@both_transports
def test_the_append_only_file_is_synced_before_the_reply(node, tls):
    n = node(["--appendonly", "yes", "--appendfsync", "always"])
    with n.connect(tls) as c:
        wait_lent(c)
        with n.gate("head-start"), n.gate("sync"):
            c.send(encode(["SET", "k", "durable"]))
            wait_until(lambda: any(b"durable" in f.read_bytes() for f in pathlib.Path(n.server.dir).glob("*/*.incr.aof")))
            c.quiet(0.2)
        assert c.read() == b"OK"


def test_strong_mode_holds_the_reply_until_the_commit(start):
    master, replica = start_shard(start, timeout_ms=60000, args=ALWAYS)
    with master.raw() as c:
        wait_lent(c)
        with stopped(replica):
            c.send(encode(["SET", "k", "v"]))
            wait_held(master, 1)
            c.quiet(0.2)
        assert c.read() == b"OK"


@pytest.mark.parametrize("ending", ["kill", "reset", pytest.param("close", marks=pytest.mark.slow)])
def test_a_connection_ends_although_its_reply_is_held_forever(start, ending):
    """An orderly close may be only a half-close, so that client keeps its reply until the master gives up on the replica."""
    master, replica = start_shard(start, timeout_ms=5000 if ending == "close" else 60000, args=ALWAYS)
    c, killer = master.raw(), master.raw()
    identity = c.cmd("CLIENT", "ID")
    wait_lent(c)
    link = "/proc/%d/fd/%s" % (master.pid, descriptor_of(c))
    its_socket = os.readlink(link)
    with stopped(replica):
        c.send(encode(["SET", "k", "v"]))
        wait_held(master, 1)
        if ending == "kill":
            killer.send(encode(["CLIENT", "KILL", "ID", identity]))
            assert c.read_all() == b""
        else:
            (reset if ending == "reset" else Raw.close)(c)
        wait_until(lambda: its_socket not in [name for name, _ in open_files(master.pid)], 45, what="its socket is closed")


# ---- Output ----

@both_transports
def test_output_that_waits_only_for_a_thread_does_not_count_toward_the_limit(node, tls):
    n = node(["--client-output-buffer-limit", "pubsub 100kb 0 0"])
    subscriber, publisher = n.pair(tls)
    assert subscriber.cmd("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
    message = b"m" * (10 * KB)
    with n.gate("stall"):
        for _ in range(15):
            assert publisher.cmd("PUBLISH", "news", message) == 1
        assert b" omem=0 " not in publisher.cmd("CLIENT", "LIST", "TYPE", "pubsub"), "the memory is still counted"
    assert [subscriber.read() for _ in range(15)] == [[b"message", b"news", message]] * 15
    assert subscriber.cmd("PING") == [b"pong", b""]


@both_transports
def test_a_client_that_does_not_read_is_closed_at_the_limit(node, tls):
    n = node(["--client-output-buffer-limit", "pubsub 100kb 0 0"])
    with n.connect(tls, rcvbuf=4096) as subscriber, n.connect() as publisher:
        wait_lent(subscriber)
        subscriber.cmd("SUBSCRIBE", "news")
        assert any(publisher.cmd("PUBLISH", "news", "m" * (10 * KB)) == 0 for _ in range(2000))
        assert info(publisher, "client_output_buffer_limit_disconnections") == 1


@both_transports
def test_a_value_that_a_thread_sends_survives_its_key(node, tls):
    n, value = node(), random.Random(1).randbytes(200 * KB)
    with n.connect() as c:
        assert c.cmd("SET", "k", value) == b"OK"
    reader, writer = n.pair(tls)
    reader.send(encode(["BLPOP", "go", 0]) + encode(["GET", "k"]) + encode(["SET", "done", 1]))
    wait_until(lambda: info(writer, "blocked_clients") == 1)
    with n.gate("stall"):
        assert writer.cmd("RPUSH", "go", "now") == 1
        wait_until(lambda: writer.cmd("EXISTS", "done"))
        assert writer.cmd("SETRANGE", "k", 0, "changed") == len(value) and writer.cmd("FLUSHALL", "SYNC") == b"OK"
        assert writer.cmd("SETRANGE", "other", len(value) - 1, "x") == len(value)
    assert [reader.read() for _ in range(3)] == [[b"go", b"now"], value, b"OK"]


@both_transports
def test_a_short_send_continues_at_home(node, tls):
    n, value = node(), random.Random(2).randbytes(12 * KB)
    with n.connect(tls, rcvbuf=4096) as c, n.connect() as admin:
        assert c.cmd("SET", "k", value) == b"OK"
        wait_lent(c)
        wait_lent(admin)
        wait_until(lambda: info(admin, "io_threaded_clients") == 2)
        sent = 0
        while info(admin, "io_threaded_clients") == 2:
            c.send(encode(["GET", "k"]) * 4)
            sent += 4
            assert sent < 20000
        assert all(c.read() == value for _ in range(sent)) and c.cmd("PING") == b"PONG"


# ---- Input ----

def test_a_thread_stops_reading_when_its_queue_is_full_and_loses_nothing(node):
    n = node(["--appendonly", "yes", "--appendfsync", "always"], ["--io-threads", 2, "--io-threads-always-active", "yes"])
    request = encode(["EXISTS", "k" * 4000])
    with n.connect() as flooder, n.connect() as writer:
        wait_lent(flooder)
        with n.gate("sync"):
            writer.send(encode(["SET", "k", "blocks the loop"]))
            wait_until(lambda: any(b"blocks" in f.read_bytes() for f in pathlib.Path(n.server.dir).glob("*/*.incr.aof")))
            flooder.socket.settimeout(0.5)
            sent = 0
            with pytest.raises(TimeoutError):
                while sent < 64 * MB:   # The socket buffers take a part of it.
                    sent += flooder.socket.send(request[sent % len(request):])
        flooder.socket.settimeout(20)
        flooder.send(request[sent % len(request):])
        assert sent > MB and writer.read() == b"OK"
        flooder.exactly(b":0\r\n" * (sent // len(request) + 1), 60)


@both_transports
def test_a_killed_client_is_gone_at_once_and_its_socket_outlives_the_visit(node, tls):
    n = node()
    victim, killer = n.pair(tls)
    identity = victim.cmd("CLIENT", "ID")
    victim.cmd("SUBSCRIBE", "news")
    with n.gate("stall"):
        assert killer.cmd("PUBLISH", "news", "last") == 1
        assert killer.cmd("CLIENT", "KILL", "ID", identity) == 1
        assert killer.cmd("CLIENT", "LIST", "ID", identity) == b"" and killer.cmd("PUBLISH", "news", "late") == 0
        victim.quiet()
    assert victim.read() == [b"message", b"news", b"last"] and victim.read_all() == b""
    wait_until(lambda: info(killer, "io_threaded_clients") == 1)


def test_a_half_closed_client_gets_its_replies(node):
    with node().connect() as c:
        wait_lent(c)
        c.send(encode(["INCR", "n"]) * 1000)
        c.socket.shutdown(socket.SHUT_WR)
        assert c.read_all() == b"".join(b":%d\r\n" % i for i in range(1, 1001))


@both_transports
def test_a_departed_client_gets_no_job(node, tls):
    """The end of the input takes effect in the iteration that answers PING, or before it."""
    n = node(threads=["--io-threads", 2, "--io-threads-always-active", "yes"])
    worker, producer = n.connect(tls), n.connect(tls)
    wait_lent(worker)
    wait_lent(producer)
    worker.send(encode(["BLPOP", "jobs", 0]))
    wait_until(lambda: info(producer, "blocked_clients") == 1)
    with stopped(n.server):
        worker.close()
        producer.send(b"PING\r\n")
    assert producer.read() == b"PONG"
    assert producer.cmd("RPUSH", "jobs", "one") == 1 and producer.cmd("LLEN", "jobs") == 1


def test_a_handshake_does_not_keep_a_client_at_home(node):
    with node().connect(tls=True) as c:
        reads = [info(c, "io_threaded_reads_processed") for _ in range(30)]
        assert reads[-1] - reads[-6] == 5


def test_tls_messages_and_errors_are_handled_at_home(node):
    n = node()
    with n.connect(tls=True) as polite, n.connect(tls=True) as broken:
        wait_lent(polite)
        wait_lent(broken)
        polite.socket = polite.socket.unwrap()   # This waits for the server's close_notify.
        socket.socket.send(broken.socket, b"\x17\x03\x03\x00\x20" + bytes(32))
        with pytest.raises((OSError, Closed), match="(?i)bad.record.mac"):
            broken.read()
    wait_until(lambda: n.server.info("clients")["connected_clients"] == "1")


def converse(c, seed):
    """Sends pipelines with values of all sizes, and checks each reply."""
    rng, key = random.Random(seed), "key%d" % seed
    for _ in range(40):
        values = [rng.randbytes(rng.choice([1, 20, 300, 5000, 20000, 70000])) for _ in range(rng.choice([1, 1, 1, 3, 8]))]
        c.send(b"".join(encode(["SET", key, v]) + encode(["GET", key]) for v in values))
        for value in values:
            assert c.read() == b"OK" and c.read() == value
        for i in range(rng.randrange(10)):
            assert c.cmd("ECHO", i) == b"%d" % i


def test_clients_that_move_at_random_while_threads_start_and_end_get_their_own_replies(node):
    n = node(threads=[], env={"OURO_LANES": "churn"})
    clients = [n.connect(tls=i % 2, timeout=60) for i in range(6)]
    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        work = [pool.submit(converse, c, seed) for seed, c in enumerate(clients)]
        for threads, maxmemory in (4, 0), (2, "64mb"), (5, 0), (2, 0):
            n.server.config_set("io-threads", threads, "maxmemory", maxmemory)
            concurrent.futures.wait(work, 0.1)
        for result in work:
            result.result()
    assert info(clients[0], "io_threaded_handovers") > 100


def test_clients_of_the_gateway_port_are_lent(monkeypatch):
    monkeypatch.setenv("OURO_LANES", "always")
    with gateway_cluster(shards=2) as cluster, Raw(("127.0.0.1", cluster.nodes[0].gateway_port)) as c:
        keys = [key_on(shard, shards=2) for shard in range(2)]
        before = info(c, "io_threaded_writes_processed")
        for i in range(50):
            assert c.cmd("MSET", keys[0], i, keys[1], -i) == b"OK" and c.cmd("MGET", *keys) == [b"%d" % i, b"%d" % -i]
        assert info(c, "io_threaded_writes_processed") >= before + 50


# ---- Fork and shutdown ----

def test_a_child_has_neither_the_descriptors_nor_the_queues(node):
    n = node(["--snapshot-method", "fork", "--rdb-key-save-delay", 200000])
    with n.connect() as c:
        assert c.cmd("MSET", *range(200)) == b"OK"
        wait_lent(c)
        assert c.cmd("BGSAVE") == b"Background saving started"
        child = wait_until(pathlib.Path("/proc/{0}/task/{0}/children".format(n.server.pid)).read_text).strip()
        wait_until(lambda: not any("event" in name for name, _ in open_files(child)), what="the child closes them")
        assert open_files(child), "the child is still running"

        def unforked(pid):
            return pathlib.Path("/proc/%s/smaps" % pid).read_text("utf-8").count(" dc ")
        with_threads = unforked(n.server.pid)
        assert c.cmd("FLUSHALL") == b"OK"
        wait_no_snapshot(n.server)
    n.server.config_set("io-threads", 1)
    wait_until(lambda: unforked(n.server.pid) < with_threads)


@both_transports
def test_a_shutdown_waits_for_the_threads_that_still_send(node, tls):
    n = node()
    subscriber, admin = n.pair(tls)
    subscriber.cmd("SUBSCRIBE", "news")
    n.server.may_die = True
    with n.gate("stall"):
        assert admin.cmd("PUBLISH", "news", "m" * (20 * KB)) == 1
        admin.send(encode(["SHUTDOWN", "NOSAVE"]))
        n.server.wait_log("User requested shutdown")
        subscriber.quiet(0.2)
        assert n.server.alive()
    assert subscriber.read() == [b"message", b"news", b"m" * (20 * KB)]
    assert n.server.wait_exit() == 0


# ---- The lending rule ----

@contextlib.contextmanager
def load(server, *options):
    with subprocess.Popen([BENCH, "-p", str(server.port), "-c", "32", "-t", "60", *map(str, options)],
                          stdout=subprocess.DEVNULL) as bench:
        try:
            yield
        finally:
            bench.kill()


def lent_share(c):
    """Returns the share of the threads in the next 500 reads."""
    fields = "io_threaded_reads_processed", "total_reads_processed"
    lent, total = info(c, *fields)
    now = wait_until(lambda: (later := info(c, *fields))[1] >= total + 500 and later, 60, step=0.1)
    return (now[0] - lent) / (now[1] - total)


def with_spare_cpus(node):
    n = node(threads=["--io-threads", 4])
    if n.server.info("cpu")["io_threads_usable"] == "1":
        pytest.skip("one CPU")
    return n


def test_a_saturated_loop_lends_clients_and_takes_them_back(node):
    n = with_spare_cpus(node)
    with n.connect() as c:
        with load(n.server, "--rate", 500):
            with n.gate("saturated"), load(n.server, "--command", "EVAL 'for i = 1, 5000 do end' 0"):
                wait_until(lambda: lent_share(c) >= 0.3, 60)
                assert info(c, "io_threads_active") == 1 and info(c, "used_active_time_io_thread_1") > 0
            wait_until(lambda: lent_share(c) <= 0.05, 60)
        wait_until(lambda: info(c, "io_threads_active") == 0)


def test_no_thread_starts_below_saturation_or_for_few_clients(node):
    n = with_spare_cpus(node)
    with n.connect() as c:
        with load(n.server, "--rate", 1000):
            assert lent_share(c) == 0
        with n.gate("saturated"), load(n.server, "-c", 4):
            assert lent_share(c) == 0
            pass_time(0.2)
        assert info(c, "io_threaded_handovers") == 0 and not lanes_of(n.server)


@pytest.mark.parametrize("clients", [2, 8])
def test_doctor_suggests_threads_to_a_saturated_node_with_many_clients(node, clients):
    n = with_spare_cpus(node)
    n.server.config_set("io-threads", 1)
    c, *_others = [n.connect() for _ in range(clients)]
    advice = r"saturated\nplain clients" if clients < 8 else r"saturated\n.* CONFIG SET io-threads [2-8]\n"
    with n.gate("saturated"):
        wait_until(lambda: re.search(advice, c.cmd("DOCTOR").decode()), 60, step=0.3)


def test_idle_threads_sleep(node):
    n = node()
    with n.connect() as c:
        wait_lent(c)

        def switches():
            return [pathlib.Path("/proc/%d/task/%d/schedstat" % (n.server.pid, task)).read_text("ascii") for task in lanes_of(n.server)]

        def rests():
            before = switches()
            pass_time(0.3)
            return len(before) == 2 and switches() == before
        wait_until(rests)


# ---- Directives and statistics ----

def test_threads_start_and_end_at_run_time(start):
    server = start(["--io-threads-always-active", "yes"])
    with server.raw() as c:
        assert c.cmd("PING") == b"PONG" and not lanes_of(server)
        files = len(open_files(server.pid)) - sockets_of(server)
        assert c.cmd("CONFIG", "SET", "io-threads", 3) == b"OK"
        wait_lent(c)
        wait_until(lambda: sorted(lanes_of(server).values()) == ["io_thread_1", "io_thread_2"])
        active = float(server.info("everything")["io_threads_active_time"])
        assert c.cmd("CONFIG", "SET", "io-threads", 1) == b"OK"
        wait_until(lambda: not lanes_of(server) and len(open_files(server.pid)) - sockets_of(server) <= files)
        assert info(c, "io_threads_active") == 0 and info(c, "io_threaded_reads_processed") > 0
        assert float(server.info("everything")["io_threads_active_time"]) >= active > 0


def test_the_totals_include_the_work_of_the_threads(start):
    with start(ALWAYS).raw() as c:
        wait_lent(c)
        assert c.cmd("CONFIG", "RESETSTAT") == b"OK"
        for _ in range(100):
            assert c.cmd("PING") == b"PONG"
        assert info(c, "io_threaded_reads_processed", "total_reads_processed", "io_threaded_writes_processed",
                    "total_writes_processed") == [101] * 4


def test_the_number_is_limited_to_the_usable_cpus(start):
    server = start(["--io-threads", 4], preexec=lambda: os.sched_setaffinity(0, {min(os.sched_getaffinity(0))}))
    server.wait_log("'io-threads 4' is limited to 1, ")
    assert server.config("io-threads") == "4" and server.info("cpu")["io_threads_usable"] == "1"


def test_threads_run_on_the_cpus_of_the_server(start):
    first, last = min(os.sched_getaffinity(0)), max(os.sched_getaffinity(0))
    server = start([*ALWAYS, "--server_cpulist", first, "--bio_cpulist", last])
    with server.raw() as c:
        wait_lent(c)
    assert [os.sched_getaffinity(task) for task in wait_until(lambda: lanes_of(server))][0] == {first}


def test_each_thread_reserves_two_descriptors(start):
    server = start(["--io-threads", 3], preexec=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (200, 200)))
    if server.config("maxclients") == "10000":
        pytest.skip("the server may raise the hard limit")
    assert server.config("maxclients") == str(200 - 32 - 4)
    with server.raw() as c:
        reply = c.cmd("CONFIG", "SET", "io-threads", 4)
        assert isinstance(reply, Error) and "lower maxclients" in reply
        assert c.cmd("CONFIG", "SET", "io-threads", 4, "maxclients", 200 - 32 - 6) == b"OK"
