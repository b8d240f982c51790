"""The server under the system call filter of Debian's redis-server.service, which kills a process at a call that the
unit does not allow. Each test makes the server do another part of its work."""

import os
import shutil
import signal
import subprocess

import pytest

import unit_calls
from harness import BACKEND, encode, preload, wait_until
from ports import free_port
from tls_harness import TlsRaw, at, tls_args

HERE = os.path.dirname(os.path.abspath(__file__))


@pytest.fixture(scope="session", name="unit")
def _unit(tmp_path_factory):
    """The launcher: a program under the filter. Skipped where there is no compiler, or no filter can be installed."""
    compiler = os.environ.get("CC") or shutil.which("cc") or shutil.which("gcc") or shutil.which("clang")
    if compiler is None:
        pytest.skip("no C compiler")
    folder = tmp_path_factory.mktemp("unit")
    with open(folder / "calls.h", "w", encoding="ascii") as f:
        for name in sorted(unit_calls.listed()):
            f.write("#ifdef SYS_%s\nSYS_%s,\n#endif\n" % (name, name))
    path = str(folder / "forbid")
    subprocess.run([*compiler.split(), "-std=gnu17", "-Wall", "-Wextra", "-Werror", "-O1",
                    '-DCALLS="%s"' % (folder / "calls.h"), os.path.join(HERE, "forbid.c"), "-o", path], check=True)
    if subprocess.run([path, "true"], check=False).returncode == 3:
        pytest.skip("this system does not let us install a filter")
    done = subprocess.run([path, "nice", "true"], check=False, capture_output=True)
    assert done.returncode == -signal.SIGSYS, "the filter forbids nothing: %r" % done
    return [path]


@pytest.fixture(params=["io_uring", "epoll"])
def backend(request, is_ouro):
    """Arguments for each back end that may be used here."""
    if not is_ouro:
        return []
    if BACKEND and BACKEND != request.param:
        pytest.skip("%s is forced by the environment" % BACKEND)
    return [] if BACKEND else ["--io-backend", request.param]


def _fill(s, n, prefix="k"):
    """Writes n keys with values of 200 bytes."""
    with s.raw(timeout=60) as c:
        for first in range(0, n, 10000):
            keys = range(first, min(first + 10000, n))
            c.send(b"".join(encode(["SET", "%s%d" % (prefix, i), "v" * 200]) for i in keys))
            for _ in keys:
                assert c.read() == b"OK"


def _files_written(s):
    """No child writes a file, and none is about to."""
    info = s.info("persistence")
    return all(info[name] == "0" for name in ("rdb_bgsave_in_progress", "aof_rewrite_in_progress",
                                              "aof_rewrite_scheduled"))


def test_the_list_is_that_of_systemd():
    if shutil.which("systemd-analyze") is None:
        pytest.skip("no systemd-analyze")
    if unit_calls.version() != unit_calls.listed_version():
        pytest.skip("systemd %s has other groups than %s, of which the list is" % (
            unit_calls.version(), unit_calls.listed_version()))
    assert unit_calls.forbidden() == unit_calls.listed()


def test_data_files_and_replicas(start, unit, backend):
    """Enough data for several chunks of memory, each kind of file, and a replica that copies it all."""
    args = [*backend, "--appendonly", "yes", "--repl-diskless-sync-delay", 0]
    master = start(args, launcher=unit)
    _fill(master, 30000)
    with master.raw(timeout=60) as c:
        assert c.cmd("SET", "large", "x" * 5000000) == b"OK"
        assert c.cmd("BGSAVE") == b"Background saving started"
        wait_until(lambda: _files_written(master), 60)
        assert master.info("persistence")["rdb_last_bgsave_status"] == "ok"
        assert c.cmd("BGREWRITEAOF").startswith(b"Background append only file")
        wait_until(lambda: _files_written(master), 60)
        assert master.info("persistence")["aof_last_bgrewrite_status"] == "ok"
        replica = start([*args, "--replicaof", "127.0.0.1 %d" % master.port], launcher=unit)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 60)
        assert c.cmd("SET", "last", "1") == b"OK" and c.cmd("WAIT", 1, 10000) == 1
        assert replica.info("keyspace")["db0"].startswith("keys=30002,")
        assert c.cmd("UNLINK", "large") == 1
        assert c.cmd("FLUSHALL", "ASYNC") == b"OK" and c.cmd("WAIT", 1, 10000) == 1
    wait_until(lambda: _files_written(replica), 60, what="the replica's first append-only file")
    replica.may_die = True
    replica.stop()
    master.config_set("appendfsync", "always")
    _fill(master, 100)
    master.stop()
    assert master.process.returncode == 0, master.output()
    master.start()
    wait_until(lambda: master.info("keyspace").get("db0", "").startswith("keys=100,"), what="the data are loaded")


def test_sleeping_on_a_kernel_without_the_iowait_flag(start, unit, is_ouro, tmp_path):
    s = start(launcher=unit, env=preload("old_uring", tmp_path))
    with s.raw() as c:
        assert c.cmd("BLPOP", "none", 0.01) is None and c.cmd("PING") == b"PONG"
    if is_ouro:
        assert s.info("server")["io_backend"] == start().info("server")["io_backend"]


def test_scripts_names_and_configuration(start, unit, backend):
    s = start(backend, conf="maxclients 100\n", launcher=unit)
    with s.raw() as c:
        assert c.cmd("EVAL", "return redis.call('SET', KEYS[1], 'v')", 1, "k") == b"OK"
        assert c.cmd("CONFIG", "SET", "maxclients", "5000") == b"OK"
        assert c.cmd("CONFIG", "SET", "oom-score-adj", "yes") == b"OK"
        assert c.cmd("CONFIG", "REWRITE") == b"OK"
        assert c.cmd("REPLICAOF", "localhost", 1) == b"OK"
        s.wait_log("MASTER <-> REPLICA sync started|Connecting to MASTER")
        assert c.cmd("REPLICAOF", "NO", "ONE") == b"OK"
        assert isinstance(c.cmd("MEMORY", "DOCTOR"), bytes) and isinstance(c.cmd("LATENCY", "DOCTOR"), bytes)


def test_nodes_of_a_cluster_and_sentinels(start, unit, backend):
    node = start([*backend, "--cluster-enabled", "yes"], launcher=unit)
    with node.raw() as c:
        assert c.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        wait_until(lambda: b"cluster_state:ok" in c.cmd("CLUSTER", "INFO"))
        assert c.cmd("SET", "k", "v") == b"OK"
    sentinel = start(["--sentinel"], conf="port {port}\ndir {dir}\nsentinel monitor m 127.0.0.1 %d 1\n" % node.port,
                     plain_args=True, launcher=unit)
    wait_until(lambda: "status=ok" in sentinel.info("sentinel")["master0"])


def test_tls_with_its_threads(start, unit, backend):
    """Handshakes in both directions, and a renewal."""
    port = free_port()
    master = start([*backend, *tls_args(port), "--repl-diskless-sync-delay", 0], launcher=unit)
    master.config_set("tls-cert-file", at("only-server.crt"), "tls-key-file", at("only-server.key"))
    start([*backend, *tls_args(0, replication="yes"), "--replicaof", "127.0.0.1 %d" % port], launcher=unit)
    with TlsRaw(port, timeout=60) as c:
        assert c.cmd("SET", "k", "v") == b"OK" and c.cmd("WAIT", 1, 30000) == 1


@pytest.mark.ouro_only
def test_io_threads_start_serve_and_end(start, unit, backend):
    port = free_port()
    s = start([*backend, *tls_args(port), "--io-threads", 3], launcher=unit)
    s.config_set("io-threads-always-active", "yes")
    with s.raw() as plain, TlsRaw(port, timeout=60) as secure:
        for _ in range(100):
            assert plain.cmd("PING") == secure.cmd("PING") == b"PONG"
        assert int(s.info("stats")["io_threaded_writes_processed"]) > 100
        s.config_set("io-threads", 1)
        wait_until(lambda: s.info("server")["io_threads_active"] == "0")
        assert plain.cmd("PING") == secure.cmd("PING") == b"PONG"
    s.may_die = True
    s.stop()
    assert s.process.returncode == 0, s.output()


@pytest.mark.crashes
def test_a_crash_is_reported_whole(start, unit, backend):
    s = start(backend, launcher=unit)
    s.may_report = True
    with s.raw() as c:
        c.send(encode(["DEBUG", "SEGFAULT"]))
        assert s.wait_exit(30) == -signal.SIGSEGV
    assert "REPORT END" in s.log()
