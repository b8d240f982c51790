"""Certificates as operators provide them: validity dates, CA directories, and Kubernetes secret volumes."""

import os
import shutil
import socket
import ssl
import subprocess
import time

import pytest

from harness import Closed, wait_until
from replication_harness import FAST, linked, of_master
from test_doctor import found, gone, hurry
from tls_harness import TlsRaw, at, certificates, context, start_tls

pytestmark = pytest.mark.ouro_only
RENEWED = "The TLS files were reloaded and apply to new connections"


def openssl(*args):
    return subprocess.run(["openssl", *args], cwd=certificates(), check=True, capture_output=True, text=True).stdout


def serial_of(name):
    return openssl("x509", "-in", name + ".crt", "-noout", "-serial").strip().split("=")[1]


def in_use(server, kind="server"):
    return server.info("tls")["tls_%s_cert_serial" % kind]


def mount(folder, name):
    """Puts a pair into the folder as the kubelet does: the files are links through ..data, which is swapped."""
    (folder / name).mkdir()
    for source, file in ((name + ".crt", "tls.crt"), (name + ".key", "tls.key"), ("ca.crt", "ca.crt")):
        shutil.copy(at(source), folder / name / file)
        if not (folder / file).is_symlink():
            (folder / file).symlink_to("..data/" + file)
    (folder / "..new").symlink_to(name)
    os.replace(folder / "..new", folder / "..data")


def start_mounted(start, folder, prefix="", interval=1):
    mount(folder, "server")
    files = {prefix + "cert_file": folder / "tls.crt", prefix + "key_file": folder / "tls.key"}
    return start_tls(start, ca_cert_file=folder / "ca.crt", auto_reload_interval=interval, **files)


def test_a_secret_is_renewed_and_a_shorter_interval_counts_at_once(start, tmp_path):
    server = start_mounted(start, tmp_path, interval=86400)
    with TlsRaw(server.tls_port) as c:
        wait_until(lambda: server.info("server")["uptime_in_seconds"] != "0", what="the long interval has begun")
        mount(tmp_path, "only-server")
        server.config_set("tls-auto-reload-interval", 1)
        server.wait_log(RENEWED)
        assert c.cmd("PING") == b"PONG"
    assert in_use(server) == serial_of("only-server")


@pytest.mark.parametrize("kind, name, why", [("server", "expired", "has expired"), ("client", "future", "is not valid yet")])
def test_renewal_keeps_a_valid_certificate(start, tmp_path, kind, name, why):
    server = start_mounted(start, tmp_path, "client_" if kind == "client" else "")
    mount(tmp_path, name)
    server.wait_log("serial %s %s; still using the previous certificates" % (serial_of(name), why))
    assert in_use(server, kind) == serial_of("server")


def test_a_certificate_that_comes_early_is_used_once_it_is_valid(start, tmp_path):
    server = start_mounted(start, tmp_path)
    begins = int(time.time()) + 5
    openssl("ca", "-batch", "-notext", "-config", "ca.cnf", "-cert", "ca.crt", "-keyfile", "ca.key", "-days", "30",
            "-startdate", time.strftime("%Y%m%d%H%M%SZ", time.gmtime(begins)), "-in", "server.csr", "-out", "early.crt")
    shutil.copy(at("server.key"), at("early.key"))
    mount(tmp_path, "early")
    server.wait_log(RENEWED, 30)
    assert in_use(server) == serial_of("early")
    assert time.time() >= begins


def test_a_certificate_that_is_not_valid_yet_is_served_with_a_warning(start):
    server = hurry(start_tls(start, name="future"))
    server.wait_log(r"WARNING: The certificate .*/future.crt is not valid for another \d+ seconds: clients will reject it")
    finding = found(server, "certificate")
    assert finding["severity"] == "error" and "is not valid for another" in finding["say"]
    server.config_set("tls-cert-file", at("server.crt"), "tls-key-file", at("server.key"))
    gone(server, finding)


def test_an_expired_authority_is_named(start):
    server = start_tls(start)
    assert "of a CA" not in server.log()
    server.config_set("tls-ca-cert-file", at("expired.crt"))
    server.wait_log("WARNING: The certificate of a CA in .*/expired.crt has expired")


def test_a_folder_of_authorities_admits_their_clients_and_no_self_signed_one(start, tmp_path):
    shutil.copy(at("ca.crt"), tmp_path)
    openssl("rehash", tmp_path)
    server = start_tls(start, ca_cert_file="", ca_cert_dir=tmp_path)
    with pytest.raises((OSError, Closed)), TlsRaw(server.tls_port, context("other-ca")) as c:
        c.cmd("PING")
    server.wait_log("certificate verify failed")
    assert server.info("tls")["tls_errors_bad_certificate"] == "1"
    with TlsRaw(server.tls_port) as c:
        assert c.cmd("PING") == b"PONG"


def test_a_client_that_refuses_a_certificate_for_another_host_is_counted(start):
    server = start_tls(start, name="client")
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        TlsRaw(server.tls_port)
    wait_until(lambda: server.info("tls")["tls_handshake_errors"] == "1", what="the failure is counted")


def test_an_encrypted_key_for_the_link_to_the_master(start):
    master = start_tls(start, FAST)
    linked(start_tls(start, of_master(master.tls_port), name="only-server", replication="yes",
                     client_cert_file=at("server.crt"), client_key_file=at("secret.key"), client_key_file_pass="secret"))


@pytest.mark.parametrize("old_files", ["removed", "expired"])
@pytest.mark.parametrize("refused", ["tls-port", "http-port"])
def test_a_refused_config_set_leaves_the_certificate_in_use(start, tmp_path, refused, old_files):
    server = start_mounted(start, tmp_path, interval=0)
    if old_files == "removed":
        shutil.rmtree(tmp_path / "server")
    else:
        mount(tmp_path, "expired")
    pair = ["tls-cert-file", at("only-server.crt"), "tls-key-file", at("only-server.key"),
            "tls-ca-cert-file", at("ca.crt")]
    with socket.create_server(("127.0.0.1", 0)) as taken, server.raw() as c:
        assert "CONFIG SET failed" in c.cmd("CONFIG", "SET", *pair, refused, taken.getsockname()[1])
    assert in_use(server) == serial_of("server")
    with TlsRaw(server.tls_port) as c:
        assert c.cmd("PING") == b"PONG"
    server.config_set(*pair)
    assert in_use(server) == serial_of("only-server")
