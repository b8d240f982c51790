"""TLS negotiation rules, and reloading files without disrupting clients. The first half covers behavior that Redis' own
test suite also checks."""

import os
import shutil
import socket
import ssl
import subprocess
import threading

import pytest

from harness import Closed, Raw, wait_until
from ports import free_port
from tls_harness import TlsRaw, at, context, start_tls, tls_args

V12, V13 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
SMALL, LARGE = "ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384"


def agreed(port, ciphers=None, version=None):
    """Version and cipher that a client gets, or None."""
    using = context(version=version)
    if ciphers:
        using.set_ciphers(ciphers)
    try:
        with TlsRaw(port, using) as c:
            assert c.cmd("PING") == b"PONG"
            return c.socket.version(), c.socket.cipher()[0]
    except (OSError, Closed):
        return None


def test_the_minimum_version_of_the_system_applies_unless_tls_protocols_is_set(start, tmp_path):
    conf = tmp_path / "openssl.cnf"
    conf.write_text("openssl_conf = init\n[init]\nssl_conf = ssl\n[ssl]\nsystem_default = all\n"
                    "[all]\nMinProtocol = TLSv1.3\n")
    port = free_port()
    server = start(tls_args(port), env={"OPENSSL_CONF": str(conf)})
    assert agreed(port, version=V12) is None
    assert agreed(port)[0] == "TLSv1.3"
    server.config_set("tls-protocols", "TLSv1.2 TLSv1.3")
    assert agreed(port, version=V12)[0] == "TLSv1.2"


def test_replication_with_a_certificate_of_45_kb(start, tmp_path):
    cert, key = str(tmp_path / "large.crt"), str(tmp_path / "large.key")
    names = ",".join("DNS:node-%04d.cache.production.example.org" % i for i in range(1130))
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout",
                    key, "-out", cert, "-subj", "/CN=large", "-addext", "subjectAltName=" + names],
                   check=True, capture_output=True)
    files = {"cert_file": cert, "key_file": key, "ca_cert_file": cert, "replication": "yes"}
    master = start_tls(start, ["--repl-diskless-sync-delay", 0], **files)
    replica = start_tls(start, ["--replicaof", "127.0.0.1", master.tls_port], **files)
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 20, what="the replica is in sync")
    assert master.info("tls")["tls_handshake_errors"] == "0" and "too many TLS key update" not in replica.log()


def test_a_pipe_as_key_file_is_rejected_with_the_reason(start):
    read_end, write_end = os.pipe()
    os.close(write_end)
    try:
        server = start(tls_args(free_port(), key_file="/proc/%d/fd/%d" % (os.getpid(), read_end)), wait=False)
        server.may_die = True
        server.wait_log("it is a pipe, and TLS files must be regular files")
    finally:
        os.close(read_end)


def test_probes_of_load_balancers_are_counted_and_cause_no_warning(start):
    server = start_tls(start)
    outgoing = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        context().wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
    for probe in b"", b"\n", outgoing.read():
        with Raw(("127.0.0.1", server.tls_port)) as c:
            c.send(probe)
    wait_until(lambda: server.info("tls")["tls_errors_gone"] == "3", what="the probes are counted")
    assert "Error accepting" not in server.log()


def test_protocols(start):
    server = start_tls(start, protocols="TLSv1.2")
    assert agreed(server.tls_port)[0] == "TLSv1.2"
    server.config_set("tls-protocols", "TLSv1.3")
    assert agreed(server.tls_port, version=V12) is None
    assert agreed(server.tls_port)[0] == "TLSv1.3"
    server.config_set("tls-protocols", "")
    assert [agreed(server.tls_port, version=v)[0] for v in (V12, V13)] == ["TLSv1.2", "TLSv1.3"]


def test_ciphers(start):
    server = start_tls(start, ciphers=SMALL, ciphersuites="TLS_AES_128_GCM_SHA256")
    assert agreed(server.tls_port, LARGE, V12) is None
    assert agreed(server.tls_port, SMALL, V12) == ("TLSv1.2", SMALL)
    assert agreed(server.tls_port) == ("TLSv1.3", "TLS_AES_128_GCM_SHA256")
    server.config_set("tls-ciphers", "%s:%s" % (SMALL, LARGE))
    wish = "%s:%s" % (LARGE, SMALL)
    assert agreed(server.tls_port, wish, V12)[1] == LARGE, "the client's order counts"
    server.config_set("tls-prefer-server-ciphers", "yes")
    assert agreed(server.tls_port, wish, V12)[1] == SMALL


def test_an_encrypted_key(start):
    server = start_tls(start, key_file=at("secret.key"), key_file_pass="secret")
    assert agreed(server.tls_port)
    with server.raw() as c:
        assert "Unable to update TLS" in c.cmd("CONFIG", "SET", "tls-key-file-pass", "wrong")
    assert agreed(server.tls_port)


@pytest.mark.parametrize("own", ["client", None])
def test_the_certificate_for_other_servers(start, own):
    """A certificate for servers only is refused by a master, unless there is another one for connections that we begin."""
    master = start_tls(start, args=["--repl-diskless-sync-delay", 0])
    pair = ["--tls-client-cert-file", at("client.crt"), "--tls-client-key-file", at("client.key")] if own else []
    replica = start(args=[*tls_args(free_port(), "only-server"), *pair, "--tls-replication", "yes", "--replicaof",
                          "127.0.0.1 %d" % master.tls_port])
    if own:
        replica.wait_log("MASTER <-> REPLICA sync: Finished with success")
    else:
        master.wait_log("Error accepting a client connection: error:0A000086:SSL routines::certificate verify failed")


def test_renewals_lose_no_connection(start, tmp_path):
    """Clients come and go while the files change again and again, one of a pair after the other."""
    mine = [tmp_path / "mine.crt", tmp_path / "mine.key"]
    shutil.copy(at("server.crt"), mine[0])
    shutil.copy(at("server.key"), mine[1])
    server = start_tls(start, cert_file=mine[0], key_file=mine[1])
    ending, served, failed = threading.Event(), [], []

    def come_and_go():
        using = context()
        while not ending.is_set():
            try:
                with TlsRaw(server.tls_port, using) as c:
                    served.append(c.cmd("PING"))
            except (OSError, Closed) as e:
                failed.append(e)

    threads = [threading.Thread(target=come_and_go) for _ in range(3)]
    with TlsRaw(server.tls_port) as c:
        for t in threads:
            t.start()
        try:
            for i in range(12):
                name, before = ("server", "only-server")[i % 2], len(served)
                shutil.copy(at(name + ".crt"), mine[0])
                if i:
                    assert "Unable to update TLS" in c.cmd("CONFIG", "SET", "tls-cert-file", mine[0]), "half of a pair"
                shutil.copy(at(name + ".key"), mine[1])
                assert c.cmd("CONFIG", "SET", "tls-cert-file", mine[0]) == b"OK"
                while len(served) < before + 5 and not failed:
                    assert c.cmd("PING") == b"PONG"
        finally:
            ending.set()
            for t in threads:
                t.join()
    assert not failed and set(served) == {b"PONG"}


def test_ends_in_the_middle_of_a_handshake(start):
    """After any number of bytes of a hello, and after the whole; none of them stays."""
    server = start_tls(start)
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context().wrap_bio(incoming, outgoing, server_hostname="localhost")
    with pytest.raises(ssl.SSLWantReadError):
        client.do_handshake()
    hello = outgoing.read()
    for n in (0, 1, 5, 6, len(hello) // 2, len(hello) - 1, len(hello)):
        for half in (False, True):
            with socket.create_connection(("127.0.0.1", server.tls_port), 10) as s:
                s.sendall(hello[:n])
                if half:
                    s.shutdown(socket.SHUT_WR)
                    while s.recv(10000):
                        pass
    info = server.info("tls")
    assert agreed(server.tls_port) and info["tls_handshakes"] == "0"
    assert info["tls_handshakes_waiting"] == "0" and int(info["tls_handshake_errors"]) == 14
