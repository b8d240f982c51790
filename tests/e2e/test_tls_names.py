"""With the system's CAs, the tools check the name in a server's certificate before they send a password."""

import os
import shutil
import subprocess

import pytest

from cluster import Cluster
from harness import free_port, wait_until
from slots_tool import TOOL, background, slots
from tls_harness import at, tls_args

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]


@pytest.fixture(autouse=True)
def trust_the_test_ca_as_the_system_s(monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", at("ca.crt"))


def issue(directory, name):
    """Returns the directives for a certificate that has only this name."""
    key, certificate = directory / f"{name}.key", directory / f"{name}.crt"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-keyout", key, "-out", certificate, "-subj", f"/CN={name}", "-addext", f"subjectAltName=DNS:{name}",
                    "-CA", at("ca.crt"), "-CAkey", at("ca.key")], check=True, capture_output=True)
    return {"cert_file": certificate, "key_file": key, "auth_clients": "no"}


def logins(server):
    return str(server.info("commandstats").get("cmdstat_auth"))


def test_a_server_with_a_certificate_for_another_name_gets_no_password(start, tmp_path):
    port = free_port()
    source, target = start(args=tls_args(port, **issue(tmp_path, "other.example"))), start()
    with source.raw() as c:
        assert c.cmd("ACL", "SETUSER", "app", "on", ">password", "~*", "+@all") == b"OK"
    uri = f"rediss://app:password@localhost:{port}"
    refusal = slots("import", uri, f"127.0.0.1:{target.port}", code=1)
    assert "the certificate is not for localhost; give the server's name with --source-sni" in refusal
    assert "the certificate is not for" in slots("config", "-u", uri, "--cacert", at("ca.crt"), code=1)
    assert "the certificate is not for" in slots("config", "-u", uri, "--sni", "third.example", code=1)
    assert logins(source) == "None"

    private_ca = shutil.copy(at("ca.crt"), tmp_path)
    for options in (["--sni", "other.example"], ["--insecure"], ["--cacert", private_ca]):
        slots("config", "-u", uri, *options)


@pytest.mark.parametrize("second_name", ["localhost", "node2.example"])
def test_a_discovered_node_has_the_name_of_the_operator_or_its_own(tmp_path, second_name):
    with Cluster(0) as cluster:
        ports = [free_port(), free_port()]
        for port, name in zip(ports, ["localhost", second_name]):
            cluster.add(args=tls_args(port, cluster="yes", replication="yes", **issue(tmp_path, name)))
        slots("create", *[f"localhost:{port}" for port in ports], "--replicas", 0, "--tls", "--insecure")
        first = f"localhost:{ports[0]}"
        if second_name != "localhost":
            assert "the certificate is not for" in slots("acl", first, "setuser", "app", "--tls", code=1)
            cluster.nodes[1].config_set("cluster-announce-hostname", second_name)
            wait_until(lambda: second_name.encode() in cluster.nodes[0].cmd("CLUSTER", "NODES"))
        slots("acl", first, "setuser", "app", "--tls")
        slots("config", first, "set", "timeout", 300, "--tls")
        slots("backup", first, tmp_path / "backup", "--tls")
        with background("archive", first, tmp_path / "archive", "--tls") as archiver:
            try:
                wait_until(lambda: all(int(node.info()["backup_newest_time"]) > 0 for node in cluster.nodes), 60)
            finally:
                archiver.terminate()
