"""CONFIG SET is atomic: a rejected command changes nothing, and an accepted one changes everything together."""

import contextlib
import os
import pathlib
import shutil
import socket
import ssl

import pytest

from harness import Error, Raw, encode
from ports import free_port
from tls_harness import TlsRaw, at, context, start_tls

pytestmark = pytest.mark.ouro_only

# The first value that a directive accepts and does not already have is used. Small limits do the most damage.
VALUES = ["1", "yes", "no", "2", "2mb", "1 2 3", "1 2", "always", "debug", "allkeys-lru", "allchannels", "nosave",
          "swapdb", "hostname", "panic", "ignore", "CN", "10", "KEA", "C", "normal 1 1 1", "epoll", "io_uring", "9.9.9"]


def listens(address, port):
    with socket.socket() as s:
        return s.connect_ex((address, port)) == 0


def busy_port():
    return socket.create_server(("127.0.0.1", free_port()))


def blames(reply, name):
    return isinstance(reply, Error) and "related to argument '%s'" % name in reply


@pytest.mark.slow
def test_no_directive_changes_anything_together_with_one_that_fails(start, tmp_path):
    server = start_tls(start, ["--enable-protected-configs", "yes", "--slowlog-log-slower-than", 0])
    secret_file = tmp_path / "secret"
    secret_file.write_text("sixteen-bytes-long")
    special = {"port": free_port(), "tls-port": free_port(), "http-port": free_port(), "bind": "127.0.0.1 127.0.0.2",
               "http-bind": "127.0.0.2", "dir": tmp_path, "cluster-announce-ip": "127.0.0.2",
               "tls-cert-file": at("server.crt"), "tls-key-file": at("server.key"), "tls-ca-cert-file": at("ca.crt"),
               "tls-ca-cert-dir": tmp_path, "tls-protocols": "TLSv1.3", "tls-ciphers": "HIGH",
               "tls-ciphersuites": "TLS_AES_128_GCM_SHA256", "oom-score-adj": "absolute", "history-file": "other.ouro",
               "cluster-auto-balance-by": "ops", "cluster-auto-balance-window": "01:00-05:00",
               "cluster-auto-balance-threshold": 25, "cluster-auto-balance-interval": 120, "strong-timeout": 2000,
               "snapshot-method": "walk", "gateway-port": free_port(), "gateway-tls-port": free_port(),
               "gateway-consistency": "relaxed", "gateway-open-scripts": "all",
               "cluster-secret": "sixteen-bytes-long", "cluster-secret-file": str(secret_file)}
    proc = pathlib.Path("/proc/%d" % server.pid)
    with server.raw() as c, server.raw() as tracker, busy_port() as busy:
        tracker.cmd("HELLO", 3)
        tracker.cmd("CLIENT", "TRACKING", "ON")
        for i in range(20):
            c.cmd("SET", i, i)
            tracker.cmd("GET", i)
        server.config_set("slowlog-log-slower-than", -1, "oom-score-adj-values", "900 900 900")

        def state():
            info = dict(line.split(":", 1) for line in c.cmd("INFO").decode().splitlines() if ":" in line)
            fields = "listener0 listener2 aof_enabled aof_rewrites total_forks tracking_total_keys db0 evicted_clients"
            return {"config": c.cmd("CONFIG", "GET", "*"), "slowlog": c.cmd("SLOWLOG", "LEN"), "acl": c.cmd("ACL", "LIST"),
                    "script": c.cmd("EVAL", "return redis.REDIS_VERSION", 0), "info": [info[f] for f in fields.split()],
                    "process": [(proc / name).read_bytes() for name in ("cmdline", "oom_score_adj")],
                    "files": sorted(f for f in os.listdir(proc / "cwd") if not f.endswith(".ouro")),
                    "ports": [listens("127.0.0.2", server.port), listens("127.0.0.1", special["port"]),
                              listens("127.0.0.1", special["tls-port"]), listens("127.0.0.1", special["http-port"])]}

        before = state()
        config = {k.decode(): v.decode() for k, v in zip(before["config"][::2], before["config"][1::2])}
        tried, without_value = 0, []
        for name, current in config.items():
            failing = "port" if name in ("http-port", "http-bind") else "http-port"
            for value in [special[name]] if name in special else [v for v in VALUES if v != current]:
                reply = c.cmd("CONFIG", "SET", name, value, failing, busy.getsockname()[1])
                assert isinstance(reply, Error), (name, value)
                if blames(reply, failing) or "immutable" in reply or "not supported" in reply:
                    break
            else:
                without_value.append(name)
            if "immutable" not in reply:
                tried += 1
                assert state() == before, (name, value, reply)
        assert tried > 150
        # No new value is valid for these.
        assert sorted(without_value) == ["discovery-port", "discovery-tls-port", "gateway-replica-port", "gateway-replica-tls-port",
                                         "gateway-reuse-port", "gateway-unixsocket", "io-backend", "strong-config-file", "tls-dh-params-file"]
        assert tracker.cmd("PING") == b"PONG", "it got no invalidation and is still connected"
    with server.raw() as plain, TlsRaw(server.tls_port) as secure:
        assert plain.cmd("PING") == secure.cmd("PING") == b"PONG"


def test_a_rejected_change_keeps_the_append_only_file_and_its_waiting_clients(start):
    server = start(["--appendonly", "yes", "--appendfsync", "no"])
    with server.raw() as c, server.raw() as waiter, busy_port() as busy:
        waiter.send(encode(["SET", "k", "v"]) + encode(["WAITAOF", 1, 1, 0]))
        waiter.exactly(b"+OK\r\n")
        assert blames(c.cmd("CONFIG", "SET", "appendonly", "no", "port", busy.getsockname()[1]), "port")
        assert server.info("clients")["blocked_clients"] == "1"
        assert server.info("persistence")["aof_rewrites"] == "0"


def test_a_rejected_change_keeps_a_working_directory_that_was_removed(start, tmp_path):
    server = start(["--enable-protected-configs", "yes"])
    removed = tmp_path / "removed"
    removed.mkdir()
    with server.raw() as c, busy_port() as busy:
        assert c.cmd("CONFIG", "SET", "dir", removed) == b"OK"
        shutil.rmtree(removed)
        for name, value in (("hz", "often"), ("port", busy.getsockname()[1])):
            assert blames(c.cmd("CONFIG", "SET", "dir", tmp_path, name, value), name)
            assert c.cmd("CONFIG", "GET", "dir") == [b"dir", b""]
        assert c.cmd("CONFIG", "SET", "dir", tmp_path) == b"OK"
        assert c.cmd("CONFIG", "GET", "dir") == [b"dir", bytes(tmp_path)]


def test_a_rejected_change_keeps_the_locale(start):
    """The locales that every system has sort alike, so this checks which one is loaded."""
    server = start(["--locale-collate", "C"])
    maps = pathlib.Path("/proc/%d/maps" % server.process.pid)
    with server.raw() as c:
        assert blames(c.cmd("CONFIG", "SET", "locale-collate", "C.utf8", "hz", "often"), "hz")
        assert "LC_COLLATE" not in maps.read_text()
        assert c.cmd("CONFIG", "SET", "locale-collate", "C.utf8") == b"OK"
        assert "LC_COLLATE" in maps.read_text()


def test_a_list_of_locales_is_rejected(start):
    with start().raw() as c:
        assert blames(c.cmd("CONFIG", "SET", "locale-collate", "LC_COLLATE=C;LC_CTYPE=C"), "locale-collate")


def test_a_tls_change_does_not_wait_for_the_end_of_a_pause(start):
    server = start_tls(start)
    with server.raw() as c:
        assert c.cmd("CLIENT", "PAUSE", 600000, "WRITE") == b"OK"
        assert c.cmd("CONFIG", "SET", "tls-cert-file", at("server.crt")) == b"OK"
        assert c.cmd("CLIENT", "UNPAUSE") == b"OK"


def test_a_named_pipe_as_tls_file_blocks_nothing(start, tmp_path):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    server = start_tls(start)
    with server.raw() as c:
        for name in ("tls-cert-file", "tls-key-file", "tls-ca-cert-file", "tls-dh-params-file"):
            assert blames(c.cmd("CONFIG", "SET", name, pipe), name)
        server.wait_log("it is a pipe, and TLS files must be regular files")
        assert c.cmd("CONFIG", "SET", "tls-key-file", at("server.key")) == b"OK"
        assert c.cmd("CONFIG", "SET", "tls-port", 0, "tls-key-file", pipe) == b"OK"  # Without TLS, nothing is loaded.


def test_ports_can_swap_their_numbers(start):
    server = start_tls(start)
    plain, secure = server.port, server.tls_port
    with server.raw() as c, busy_port() as busy:
        swap = ["CONFIG", "SET", "port", secure, "tls-port", plain]
        assert blames(c.cmd(*swap, "http-port", busy.getsockname()[1]), "http-port")
        with server.raw() as a, TlsRaw(secure) as b:
            assert a.cmd("PING") == b.cmd("PING") == b"PONG"
        assert c.cmd(*swap) == b"OK"
        server.port = secure
        with server.raw() as a, TlsRaw(plain) as b:
            assert a.cmd("PING") == b.cmd("PING") == b"PONG"


def test_bind_moves_the_cluster_bus(start):
    bus = free_port()
    server = start(["--cluster-enabled", "yes", "--cluster-port", bus, "--bind", "127.0.0.1"])
    both = ["CONFIG", "SET", "bind", "127.0.0.1 127.0.0.2"]
    with server.raw() as c:
        with socket.create_server(("127.0.0.2", bus)):
            assert blames(c.cmd(*both), "bind")
        assert listens("127.0.0.1", bus) and listens("127.0.0.1", server.port) and not listens("127.0.0.2", server.port)
        assert c.cmd(*both) == b"OK"
        assert listens("127.0.0.2", bus)
        with Raw(("127.0.0.2", server.port)) as other:
            assert other.cmd("PING") == b"PONG"
        assert c.cmd("CONFIG", "SET", "bind", "127.0.0.1") == b"OK"
        assert listens("127.0.0.1", bus) and not listens("127.0.0.2", bus)


def test_a_bus_handshake_that_outlives_its_listener_does_not_become_a_client(start):
    bus = free_port()
    server = start_tls(start, ["--cluster-enabled", "yes", "--cluster-port", bus, "--bind", "127.0.0.1"], cluster="yes")
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context("server").wrap_bio(incoming, outgoing, server_hostname="localhost")
    with socket.create_connection(("127.0.0.1", bus), timeout=30) as peer:
        while True:  # Stop before the last flight of TLS 1.3 is sent.
            try:
                tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                peer.sendall(outgoing.read())
                incoming.write(peer.recv(65536))
        server.config_set("bind", "127.0.0.1 127.0.0.2")
        tls.write(b"PING\r\n" * 1000 + b"QUIT\r\n")
        peer.sendall(outgoing.read())
        with contextlib.suppress(ConnectionResetError):
            while data := peer.recv(65536):
                incoming.write(data)
    reply = b""
    with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
        reply = tls.read()
    assert reply == b""
