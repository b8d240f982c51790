"""Examples of docs/tls.md and docs/monitoring.md as a new user types them."""

import re
import shutil

import pytest

from guide import Shell, answers, ask, blocks, own_ports, page
from harness import wait_until

pytestmark = [pytest.mark.ouro_only,
              pytest.mark.skipif(not all(map(shutil.which, ("redis-cli", "openssl"))), reason="no redis-cli or openssl")]


@pytest.fixture
def shell(tmp_path):
    ports, (pattern, own_port) = own_ports(6379, 7501, 9121, 6380, 7000)
    directories = {"/etc/ouro/": "./", " /tls/": " ./"}
    run = Shell(tmp_path, ("|".join([pattern, *directories]), lambda match: directories.get(match[0]) or own_port(match)))
    run.ports = ports
    yield run
    run.finish()


def test_tls_quick_start(shell):
    make, serve = blocks("docs/tls.md", "Quick start")
    shell.paste(make)
    assert shell.paste(serve + "wait\n") == "PONG\n"      # wait returns only if the example stops its server


def tls_example(title):
    return "\n".join(page("docs/tls.md", title)) + "\n"


def start_with_certificates(shell, arguments=""):
    shell.paste(blocks("docs/tls.md", "Quick start")[0])
    shell.paste("echo 'port 6379' >ouro.conf; ouro-server ouro.conf --bind 127.0.0.1 %s &\n" % arguments)
    wait_until(lambda: answers(shell.ports[0]), 20)


def test_tls_is_enabled_renewed_and_used_by_a_tool(shell):
    start_with_certificates(shell)
    enable = "\n".join(page("docs/tls.md", "Enabling TLS without downtime")[:3]) + "\n"
    assert shell.paste(enable) == "OK\nOK\n"
    assert "master" in shell.paste(tls_example("Command-line tools").rstrip() + " --once\n")

    def serial():
        return re.search(rb"tls_server_cert_serial:(\w+)", ask(shell.ports[0], "INFO", "tls"))[1]
    before = serial()
    shell.paste("cp client.crt server.crt; cp client.key server.key\n")
    assert shell.paste(tls_example("Certificate renewal")) == "OK\n"
    assert serial() != before


def test_a_cluster_is_switched_to_tls(shell):
    start_with_certificates(shell, "--cluster-enabled yes")
    shell.paste("\n".join(page("docs/tls.md", "Enabling TLS without downtime")[:3]) + "\n")
    switch, reconnect = shell.paste(tls_example("Switching a cluster").replace("7000", "6379")).split(">>> Calling")[1:]
    assert ": OK" in switch and ": 0" in reconnect
    assert ask(shell.ports[0], "CONFIG", "GET", "tls-cluster")[1] == b"yes"


def test_the_directives_for_a_secret_of_cert_manager(shell):
    shell.paste(blocks("docs/tls.md", "Quick start")[0] + "mv server.crt tls.crt; mv server.key tls.key\n")
    shell.paste("ouro-server - --port 6379 --bind 127.0.0.1 <<END &\n%sEND\n" % tls_example("cert-manager"))
    wait_until(lambda: answers(shell.ports[0]), 20)
    assert shell.paste("redis-cli -p 6380 --tls --cacert ca.crt --cert client.crt --key client.key PING\n") == "PONG\n"


@pytest.mark.skipif(not shutil.which("curl"), reason="no curl")
def test_metrics(shell):
    shell("ouro-server --port 6379 --http-port 9121 &")
    wait_until(lambda: answers(shell.ports[0]), 20)
    *_, metrics, health, user = page("docs/monitoring.md", "Enabling the HTTP port")
    assert "\nredis_up 1\n" in shell(metrics) and shell(health + " 2>/dev/null").strip() == "ok"
    assert shell(user).endswith("Done on 1 node.\n")

    assert ask(shell.ports[0], "ACL", "SETUSER", "page", "on", ">yes", "+replication|lag") == b"OK"
    info, lag = page("docs/reference/commands.md", "Running commands over HTTP")
    assert "role:master" in shell(info)
    assert "role" in shell(lag + " --fail")      # curl reads the password from the shell's input
