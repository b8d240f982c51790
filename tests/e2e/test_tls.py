"""TLS for clients. The expected messages were observed on redis-server 7.0 and 7.2."""

import contextlib
import pathlib
import random
import re
import shutil
import socket
import ssl
import subprocess

import pytest

from fixtures import FACTS
from harness import Closed, Raw, encode, run_once, wait_until
from ports import free_port
from procfs import threads_of
from tls_harness import TlsRaw, at, context, start_tls, tls_args


@pytest.fixture(scope="module")
def secure():
    """One server for tests that leave its configuration alone."""
    from harness import Server
    port = free_port()
    server = Server(tls_args(port)).start()
    server.tls_port = port
    yield server
    server.finish()


def cli(port, *args):
    return subprocess.run(["redis-cli", "-p", str(port), "--tls", "--cacert", at("ca.crt"), "--cert", at("client.crt"),
                           "--key", at("client.key"), *args], capture_output=True, timeout=20, check=False)


def test_redis_cli(secure):
    assert cli(secure.tls_port, "SET", "a", "b").stdout == b"OK\n"
    assert cli(secure.tls_port, "GET", "a").stdout == b"b\n"


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_values_of_all_sizes(secure, version):
    with TlsRaw(secure.tls_port, context(version=version)) as c:
        assert c.socket.version() == version.name.replace("_", ".")
        for n in (0, 1, 16383, 16384, 16385, 100000, 5000000):
            value = (b"%d," % n * (n // 2 + 1))[:n]
            assert c.cmd("SET", "k", value) == b"OK"
            assert c.cmd("GET", "k") == value
        c.send(encode(["PING"]) * 10000)
        c.exactly(b"+PONG\r\n" * 10000)


def test_pipelined_large_values_survive_changes_of_their_key(secure):
    first, second = (random.Random(seed).randbytes(3000001) for seed in (1, 2))
    with TlsRaw(secure.tls_port) as c:
        requests = [["SET", "large", first], ["GET", "large"], ["SET", "large", second, "GET"], ["GET", "large"],
                    ["SETRANGE", "large", 0, "x"], ["GETDEL", "large"], ["PING"]]
        c.send(b"".join(map(encode, requests)))
        for i, expected in enumerate([b"OK", first, first, second, len(second), b"x" + second[1:], b"PONG"]):
            is_expected = c.read() == expected  # A failure would otherwise print megabytes.
            assert is_expected, i


@pytest.mark.parametrize("publisher", ["tls", "plain"])
def test_large_messages_reach_subscribers_with_and_without_tls(secure, publisher):
    messages = [random.Random(n).randbytes(n) for n in (3000001, 5, 2000003)]
    with TlsRaw(secure.tls_port) as channel, TlsRaw(secure.tls_port) as pattern, secure.raw() as plain:
        name = f"large-{publisher}"
        channel.cmd("SUBSCRIBE", name)
        pattern.cmd("PSUBSCRIBE", name + "*")
        plain.cmd("SUBSCRIBE", name)
        with TlsRaw(secure.tls_port) if publisher == "tls" else secure.raw() as c:
            c.send(b"".join(encode(["PUBLISH", name, message]) for message in messages))
            assert [c.read() for _ in messages] == [3] * len(messages)
        for subscriber in channel, pattern, plain:
            assert [subscriber.read()[-1] == message for message in messages] == [True] * len(messages)


def test_a_request_before_the_end_is_answered(secure):
    with TlsRaw(secure.tls_port) as c:
        c.send(encode(["PING"]) + encode(["QUIT"]))
        c.exactly(b"+PONG\r\n+OK\r\n")
        assert c.socket.recv(1) == b""          # close_notify: OpenSSL would raise an error without it


def test_info(secure):
    info = secure.info("server")
    assert info["tcp_port"] == str(secure.port)
    assert info["listener0"] == "name=tcp,bind=127.0.0.1,port=%d" % secure.port
    assert info["listener2"] == "name=tls,bind=127.0.0.1,port=%d" % secure.tls_port
    assert "tls_handshakes" not in secure.info()
    info = secure.info("tls")
    shown = subprocess.run(["openssl", "x509", "-in", at("server.crt"), "-noout", "-serial"], capture_output=True,
                           check=True)
    assert "serial=%s\n" % info["tls_server_cert_serial"] == shown.stdout.decode()
    assert int(info["tls_server_cert_expires_in_seconds"]) > 1e9
    assert info["tls_client_cert_serial"] == "none"
    with TlsRaw(secure.tls_port) as c:
        assert c.cmd("PING") == b"PONG"
        assert int(secure.info("tls")["tls_handshakes"]) > int(info["tls_handshakes"])


def test_memory_of_connections_is_counted(start):
    """The allocator counts the free blocks in the cache of each thread, so earlier traffic would hide new allocations."""
    secure = start_tls(start)
    before = secure.info("memory")
    clients = [TlsRaw(secure.tls_port) for _ in range(100)]
    after = secure.info("memory")
    used, allocated = (int(after[name]) - int(before[name]) for name in ("used_memory", "allocator_allocated"))
    assert used > 100 * 8000
    assert allocated > 0.75 * used, (allocated, used)  # Thread caches make the figure inexact.
    for c in clients:
        assert c.cmd("PING") == b"PONG"
        c.close()


REFUSED = {
    "no certificate": (None, "error:0A0000C7:SSL routines::peer did not return a certificate"),
    "not trusted": ("other-client", "error:0A000086:SSL routines::certificate verify failed"),
    "expired": ("expired", "error:0A000086:SSL routines::certificate verify failed"),
}


@pytest.mark.parametrize("case", REFUSED)
def test_who_is_refused(start, case):
    name, why = REFUSED[case]
    server = start_tls(start)
    with pytest.raises((OSError, Closed)):      # with TLS 1.3 the first read fails
        TlsRaw(server.tls_port, context(name)).cmd("PING")
    server.wait_log(r"# Error accepting a client connection: %s \(addr=\S+ laddr=127.0.0.1:%d\)" %
                    (re.escape(why), server.tls_port))


def test_auth_clients(start):
    server = start_tls(start, auth_clients="optional")
    with TlsRaw(server.tls_port, context(None)) as c:
        assert c.cmd("PING") == b"PONG"
    with pytest.raises((OSError, Closed)):
        TlsRaw(server.tls_port, context("other-client")).cmd("PING")
    server.config_set("tls-auth-clients", "no")
    with TlsRaw(server.tls_port, context("other-client")) as c:
        assert c.cmd("PING") == b"PONG"


def test_the_wrong_kind_of_client(start):
    server = start_tls(start)
    with Raw(("127.0.0.1", server.tls_port)) as c:
        c.send(encode(["PING"]))
        assert c.read_all() == b"-ERR TLS error: this port speaks TLS only\r\n"
    server.wait_log(r"wrong version number \(the client is not using TLS\)")
    with pytest.raises(ssl.SSLError, match="HANDSHAKE_FAILURE"):
        TlsRaw(server.port)
    server.wait_log(r"# A client attempted a TLS handshake on the plaintext port \(addr=127.0.0.1")
    with Raw(("127.0.0.1", server.tls_port)):
        pass                                    # a probe is no warning
    with server.raw() as c:
        assert c.cmd("PING") == b"PONG"


def test_only_tls(start):
    port = free_port()
    server = start(args=["--port", 0, *tls_args(port)], wait=False)
    server.wait_log("Ready to accept connections tls")
    assert "port=%d." % port in server.log()
    with TlsRaw(port) as c:
        assert b"tcp_port:%d\r\nserver" % port in c.cmd("INFO", "server")


START = {
    "No tls-cert-file configured!": ["--tls-port", 1],
    "Failed to load certificate: /none: error:80000002:system library::No such file or directory":
        {"cert_file": "/none"},
    "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, tls-replication or "
    "tls-auth-clients are enabled!": {"ca_cert_file": ""},
}


@pytest.mark.parametrize("why", START)
def test_what_ends_the_start(why, tmp_path):
    args = START[why] if isinstance(START[why], list) else tls_args(free_port(), **START[why])
    code, out, _ = run_once("--port", 0, "--dir", tmp_path, *args)
    assert code == 1
    lines = [line.split(" # ")[1] for line in out.decode().splitlines() if " # " in line]
    assert lines[-2:] == [why, "Failed to configure TLS. Check logs for more info."]


def test_nothing_is_checked_without_need(start):
    server = start(args=["--tls-cert-file", "/none"])
    server.config_set("tls-key-file", "/none", "tls-protocols", "x")
    with server.raw() as c:
        assert c.cmd("CONFIG", "SET", "tls-port", free_port()) == (
            "ERR CONFIG SET failed (possibly related to argument 'tls-port') - Unable to update TLS configuration. "
            "Check server logs.")
    assert server.config("tls-port") == "0"
    server.wait_log("Failed applying new configuration. Possibly related to new tls-port setting. "
                    "Restoring previous settings.")


def serial(port):
    with TlsRaw(port) as c:
        assert c.cmd("PING") == b"PONG"
        return c.socket.getpeercert()["serialNumber"]


def test_renewal(start, tmp_path):
    """The files change, and CONFIG SET with the same path takes them; who is connected notices nothing."""
    for end in (".crt", ".key"):
        shutil.copy(at("server" + end), tmp_path / ("mine" + end))
    server = start_tls(start, cert_file=tmp_path / "mine.crt", key_file=tmp_path / "mine.key")
    old = serial(server.tls_port)
    with TlsRaw(server.tls_port) as c:
        shutil.copy(at("only-server.crt"), tmp_path / "mine.crt")
        reply = c.cmd("CONFIG", "SET", "tls-cert-file", tmp_path / "mine.crt")
        assert reply.endswith("Unable to update TLS configuration. Check server logs."), "half of a pair"
        assert len(re.findall("key values mismatch", server.log())) == 1
        assert serial(server.tls_port) == old
        shutil.copy(at("only-server.key"), tmp_path / "mine.key")
        assert c.cmd("CONFIG", "SET", "tls-cert-file", tmp_path / "mine.crt") == b"OK"
        assert serial(server.tls_port) != old
        assert c.cmd("PING") == b"PONG"


def test_ports_at_run_time(start):
    server = start_tls(start)
    with TlsRaw(server.tls_port) as c:
        plain = server.port
        assert c.cmd("CONFIG", "SET", "port", 0) == b"OK"
        assert c.cmd("CONFIG", "SET", "tls-port", plain) == b"OK"
        with pytest.raises(OSError):
            socket.create_connection(("127.0.0.1", server.tls_port), 5)
        assert serial(plain)
        taken = socket.create_server(("127.0.0.1", 0))
        assert c.cmd("CONFIG", "SET", "tls-port", taken.getsockname()[1]) == (
            "ERR CONFIG SET failed (possibly related to argument 'tls-port') - Unable to listen on this port. Check "
            "server logs.")
        taken.close()
        assert serial(plain)
        assert c.cmd("CONFIG", "SET", "tls-port", 0, "port", plain) == b"OK"
    with server.raw() as c:
        assert c.cmd("PING") == b"PONG"


def test_resumption(start):
    server = start_tls(start)
    using = context()
    with TlsRaw(server.tls_port, using) as c:
        assert c.cmd("PING") == b"PONG"
        session = c.socket.session
    server.config_set("tls-cert-file", at("server.crt"))        # a renewal does not end sessions
    with TlsRaw(server.tls_port, using, session=session) as c:
        assert c.cmd("PING") == b"PONG" and c.socket.session_reused
    server.config_set("tls-session-caching", "no")
    with TlsRaw(server.tls_port, using, session=session) as c:
        assert c.cmd("PING") == b"PONG" and not c.socket.session_reused


def test_many_clients_at_once(start):
    """All say hello before one is served; who is connected is served meanwhile."""
    server = start_tls(start)
    waiting = []
    using = context()
    with server.raw() as c:
        for _ in range(60):
            s = socket.create_connection(("127.0.0.1", server.tls_port))
            s.setblocking(False)
            s = using.wrap_socket(s, server_hostname="localhost", do_handshake_on_connect=False)
            with contextlib.suppress(ssl.SSLWantReadError):
                s.do_handshake()
            waiting.append(s)
        for s in waiting[:20]:
            s.close()                           # gave up
        assert c.cmd("PING") == b"PONG"
        for s in waiting[20:]:
            s.settimeout(20)
            s.do_handshake()
            s.sendall(b"PING\r\n")
            assert s.recv(100) == b"+PONG\r\n"
            s.close()
        assert int(server.info("tls")["tls_handshakes"]) >= 40


def test_names_of_files_count_from_a_folder_that_is_set_at_once(start, tmp_path):
    for end in (".crt", ".key"):
        shutil.copy(at("only-server" + end), tmp_path / ("mine" + end))
    server = start_tls(start, ["--enable-protected-configs", "yes"])
    old = serial(server.tls_port)
    server.config_set("dir", str(tmp_path), "tls-cert-file", "mine.crt", "tls-key-file", "mine.key")
    assert serial(server.tls_port) != old


def test_the_first_certificates_are_loaded_twice_at_once(start):
    """By a thread, and by the loop for a transaction. ThreadSanitizer sees if they meet."""
    server = start(tls_args(0))
    with server.raw() as a, server.raw() as b:
        b.send(encode(["MULTI"]) + encode(["CONFIG", "SET", "tls-port", free_port()]))
        b.exactly(b"+OK\r\n+QUEUED\r\n")
        a.send(encode(["CONFIG", "SET", "tls-port", free_port()]))
        b.send(encode(["EXEC"]))
        assert (a.read(), b.read()) == (b"OK", [b"OK"])
    serial(int(server.config("tls-port")))


def threads(server):
    return list(threads_of(server.pid).values())


def test_the_thread_begins_with_the_first_handshake(start):
    server = start_tls(start)
    with server.raw() as c:
        assert c.cmd("PING") == b"PONG"
    assert "tls_handshakes" not in threads(server)
    serial(server.tls_port)
    assert "tls_handshakes" in threads(server)


def test_renewal_by_itself(start, tmp_path):
    for end in (".crt", ".key"):
        shutil.copy(at("server" + end), tmp_path / ("mine" + end))
    server = start_tls(start, cert_file=tmp_path / "mine.crt", key_file=tmp_path / "mine.key", auto_reload_interval=1)
    old = serial(server.tls_port)
    shutil.copy(at("only-server.crt"), tmp_path / "mine.crt")
    server.wait_log("The TLS files have changed but cannot be loaded")
    assert serial(server.tls_port) == old
    shutil.copy(at("only-server.key"), tmp_path / "mine.key")
    server.wait_log("The TLS files were reloaded and apply to new connections")
    assert serial(server.tls_port) != old
    assert server.log().count("key values mismatch") == 1


def dearest_turn(server, action):
    server.config_set("latency-monitor-threshold", 1000000)
    with server.raw() as c:
        assert c.cmd("CONFIG", "RESETSTAT") == b"OK"
        action(c)
        return int(server.info("debug")["eventloop_cpu_max"])


def slow_bundle_size():
    """The number of certificates that take a noticeable time to load. A sanitizer makes each many times slower."""
    return 200 if FACTS.sanitized() else 1000


def test_renewal_beside_the_loop(start, tmp_path):
    """A large bundle of authorities costs the loop what reading it takes, but for a transaction, which can't wait."""
    authority, bundle = pathlib.Path(at("ca.crt")).read_bytes(), tmp_path / "ca.crt"
    bundle.write_bytes(authority)
    server = start_tls(start, ca_cert_file=bundle, auto_reload_interval=1)

    def by_itself(_):
        bundle.write_bytes(authority * slow_bundle_size())
        server.wait_log("The TLS files were reloaded and apply to new connections", 60)

    def by_command(c):
        c.send(encode(["CONFIG", "SET", "tls-ca-cert-file", str(bundle)]) + encode(["PING"]))
        c.exactly(b"+OK\r\n+PONG\r\n", 60)
        assert server.info("commandstats")["cmdstat_config|set"].startswith("calls=1,")

    def in_transaction(c):
        c.send(encode(["MULTI"]) + encode(["CONFIG", "SET", "tls-ca-cert-file", str(bundle)]) + encode(["EXEC"]))
        c.exactly(b"+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n", 60)

    beside = dearest_turn(server, by_itself), dearest_turn(server, by_command)
    assert max(beside) < dearest_turn(server, in_transaction) / 2
    serial(server.tls_port)


def test_files_that_were_loaded_for_a_client_that_has_gone(start, tmp_path):
    """They may be renewed before somebody asks for them again."""
    for end in (".crt", ".key"):
        shutil.copy(at("server" + end), tmp_path / ("mine" + end))
    authorities = tmp_path / "ca.crt"
    authorities.write_bytes(pathlib.Path(at("ca.crt")).read_bytes() * slow_bundle_size())
    server = start_tls(start)
    old = serial(server.tls_port)
    change = ["CONFIG", "SET", "tls-cert-file", tmp_path / "mine.crt", "tls-key-file", tmp_path / "mine.key",
              "tls-ca-cert-file", authorities]
    with server.raw() as c, server.raw() as gone:
        gone_id = gone.cmd("CLIENT", "ID")
        gone.send(encode(change))
        wait_until(lambda: "tls_files" in threads(server), step=0)
        assert c.cmd("CLIENT", "KILL", "ID", gone_id) == 1
        assert c.cmd("CONFIG", "GET", "tls-cert-file")[1] == at("server.crt").encode()
        wait_until(lambda: "tls_files" not in threads(server))
        for end in (".crt", ".key"):
            shutil.copy(at("only-server" + end), tmp_path / ("mine" + end))
        assert c.cmd(*change) == b"OK"
    assert serial(server.tls_port) != old


def test_changes_by_several_clients_at_once(start, tmp_path):
    """Each waits for files of its own."""
    bundle = tmp_path / "ca.crt"
    bundle.write_bytes(pathlib.Path(at("ca.crt")).read_bytes() * 300)
    server = start_tls(start)
    with server.raw() as a, server.raw() as b, server.raw() as c:
        a.send(encode(["CONFIG", "SET", "tls-ca-cert-file", str(bundle), "maxclients", "99"]))
        b.send(encode(["CONFIG", "SET", "tls-ca-cert-file", "/nowhere", "maxclients", "98"]))
        c.send(encode(["CONFIG", "SET", "tls-session-cache-timeout", "77"]))
        a.exactly(b"+OK\r\n")
        assert "Unable to update TLS configuration" in b.read()
        c.exactly(b"+OK\r\n")
        names = ["tls-ca-cert-file", "tls-session-cache-timeout", "maxclients"]
        assert [a.cmd("CONFIG", "GET", name)[1] for name in names] == [str(bundle).encode(), b"77", b"99"]
    serial(server.tls_port)


def test_a_change_by_a_client_that_sends_no_more(start, tmp_path):
    """As from a shell, by nc: its end does not take back what it asked for."""
    bundle = tmp_path / "ca.crt"
    bundle.write_bytes(pathlib.Path(at("ca.crt")).read_bytes() * 300)
    server = start_tls(start)
    for i, path in enumerate([str(bundle), at("ca.crt")] * 3):
        with server.raw() as c:
            c.send(encode(["CONFIG", "SET", "tls-ca-cert-file", path, "tls-session-cache-timeout", 100 + i]))
            if i < 4:
                c.socket.shutdown(socket.SHUT_WR)
                assert c.read_all() == b"+OK\r\n"
        wait_until(lambda i=i: server.config("tls-session-cache-timeout") == str(100 + i))
    for i, path in enumerate([str(bundle), at("ca.crt")]):
        with TlsRaw(server.tls_port) as c:
            c.send(encode(["CONFIG", "SET", "tls-ca-cert-file", path, "tls-session-cache-timeout", 200 + i]))
            with contextlib.suppress(OSError):      # the answer comes after our close_notify
                c.socket.unwrap()
        wait_until(lambda i=i: server.config("tls-session-cache-timeout") == str(200 + i))


def test_users_by_certificate(start):
    server = start_tls(start, auth_clients_user="CN")
    with TlsRaw(server.tls_port) as c:
        assert c.cmd("ACL", "WHOAMI") == b"default"
        entry = c.cmd("ACL", "LOG")[0]
        assert entry[3:10:2] == [b"tls-cert", b"toplevel", b"", b"client"]
        assert server.info("stats")["acl_access_denied_tls_cert"] == "1"
        assert c.cmd("ACL", "SETUSER", "client", "on", "resetpass", "~*", "+@all") == b"OK"
        assert c.cmd("ACL", "SETUSER", "spiffe://test/client", "on", "+acl") == b"OK"
    with TlsRaw(server.tls_port) as c:
        assert c.cmd("ACL", "WHOAMI") == b"client"
        assert "has a certificate and nopass" not in server.log()
        assert c.cmd("ACL", "SETUSER", "client", "nopass") == b"OK"
    with TlsRaw(server.tls_port) as c:
        assert c.cmd("ACL", "WHOAMI") == b"client"
        server.wait_log("WARNING: The user client has a certificate and nopass")
        assert c.cmd("ACL", "SETUSER", "client", "off") == b"OK"        # it stays
    with TlsRaw(server.tls_port) as c:
        assert c.cmd("ACL", "WHOAMI") == b"default", "a user that is off"
        assert c.cmd("CONFIG", "SET", "tls-auth-clients-user", "uri") == b"OK"
    with TlsRaw(server.tls_port) as c:
        assert c.cmd("ACL", "WHOAMI") == b"spiffe://test/client"
