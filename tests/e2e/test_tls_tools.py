"""ouro-bench, ouro-lag and ouro-slots with TLS: the options of redis-cli."""

import json
import os
import shutil
import subprocess

import pytest

import harness
from harness import wait_until
from ports import free_port, free_ports
from replication_harness import FAST
from tls_harness import at, start_tls, tls_args


def trust():
    return ["--tls", "--cacert", at("ca.crt")]


def own():
    return ["--cert", at("client.crt"), "--key", at("client.key")]


def tool(name, *args, code=0):
    """What it prints; with another exit code what it complains about."""
    path = os.environ.get("OURO_" + name.upper()) or os.path.join(os.path.dirname(harness.BINARY), "ouro-" + name)
    if not os.access(path, os.X_OK):
        pytest.skip("no ouro-%s beside the server" % name)
    p = subprocess.run([path, *map(str, args)], capture_output=True, text=True, timeout=60)
    assert p.returncode == code, (args, p.returncode, p.stdout[-2000:], p.stderr[-2000:])
    return p.stderr if code else p.stdout


@pytest.fixture(scope="module")
def server():
    port = free_port()
    s = harness.Server(args=[str(a) for a in tls_args(port)])
    s.tls_port = port
    s.start()
    yield s
    s.finish()


@pytest.mark.parametrize("engine", ["io_uring", "epoll"])
@pytest.mark.parametrize("load, sent", [
    (["-n", 3000, "-c", 7, "-P", 16], 3000),
    (["--load", "-r", 300, "-d", 50000, "-c", 3, "-P", 4], 300),        # more than a record each way
    (["--command", "ECHO __value__", "-d", 50000, "-n", 300, "-P", 4], 300),
    (["--rate", 2000, "-n", 500], 500),
])
@pytest.mark.plain_build
def test_bench(server, engine, load, sent):
    """Every request is sent once, and every reply is read."""
    with server.raw() as c:
        assert c.cmd("CONFIG", "RESETSTAT") == b"OK"
        got = json.loads(tool("bench", "-p", server.tls_port, *trust(), *own(), "--engine", engine, "--json", *load))
        assert got["requests_total"] == sent and not got["errors"] and not got["lost_connections"]
        calls = server.info("commandstats")
        assert sum(int(calls[k]["calls"]) if isinstance(calls[k], dict) else int(calls[k].split(",")[0][6:])
                   for k in ("cmdstat_get", "cmdstat_set", "cmdstat_echo") if k in calls) == sent


def test_refusals(server):
    """Each side says what it does not like of the other; before anything is sent where that can be known."""
    def bench(*args, code=1):
        return tool("bench", "-p", server.tls_port, "-n", 10, "-c", 1, *args, code=code)
    assert "certificate required" in bench(*trust())
    assert "certificate verify failed" in bench("--tls", *own(), "--cacert", at("other-ca.crt"))
    assert "certificate verify failed" in bench("--tls", *own()), "the system trusts no such authority"
    assert "must be used together" in bench("--tls", "--cert", at("client.crt"))
    assert "--tls cannot be used with a Unix socket" in bench("--tls", "-s", "/nowhere")
    assert "this port speaks TLS only" in bench()
    assert "nowhere.crt" in bench("--tls", "--cert", "/nowhere.crt", "--key", at("client.key"))
    bench("--tls", "--insecure", *own(), code=0)
    bench("--cacert", "/nowhere.crt", "-p", server.port, code=0)    # without --tls the others mean nothing
    lag = "127.0.0.1:%d" % server.tls_port
    assert "certificate verify failed" in tool("lag", lag, "--once", "--tls", code=1)
    assert "certificate required" in tool("lag", lag, "--once", *trust(), code=1)


def test_ciphers(server):
    """A cipher that the server does not have is refused by it, one that is none by the tool."""
    for option, good, unknown in (("--tls-ciphersuites", "TLS_CHACHA20_POLY1305_SHA256", "TLS_NONE"),
                                  ("--tls-ciphers", "ECDHE-ECDSA-AES256-GCM-SHA384", "NONE-AT-ALL")):
        tool("bench", "-p", server.tls_port, "-n", 10, *trust(), *own(), option, good, "--sni", "localhost")
        assert unknown in tool("bench", "-p", server.tls_port, "-n", 10, *trust(), *own(), option, unknown, code=1)


def test_a_folder_of_authorities(server, tmp_path):
    shutil.copy(at("ca.crt"), tmp_path)
    subprocess.run(["openssl", "rehash", str(tmp_path)], check=True)
    tool("bench", "-p", server.tls_port, "-n", 10, "--tls", "--cacertdir", tmp_path, *own())


def test_lag(start):
    master = start_tls(start, FAST)
    replica = start_tls(start, replication="yes")
    with replica.raw() as r:
        assert r.cmd("REPLICAOF", "127.0.0.1", master.tls_port) == b"OK"
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 30)
    look = json.loads(tool("lag", "127.0.0.1:%d" % master.tls_port, "--once", "--json", "--interval", 10, *trust(), *own()))
    assert look["role"] == "master" and len(look["replicas"]) == 1


def test_slots_says_that_a_certificate_is_missing(server):
    """The drill runs the commands themselves over TLS."""
    address = "127.0.0.1:%d" % server.tls_port
    assert "certificate required" in tool("slots", "analyse", address, *trust(), code=1)
    said = tool("slots", "create", address, "localhost:%d" % server.tls_port, "--replicas", 0, *trust(), code=1)
    assert "--cert" in said and said.count("certificate required") == 1


def test_handshakes():
    """Of each server, a round of waits."""
    if not shutil.which("redis-server"):
        pytest.skip("no redis-server")
    p = subprocess.run([os.path.join(harness.ROOT, "tools", "bench", "handshakes"), "--ouro", harness.BINARY, "--port",
                        str(free_ports(4)), "--clients", "20", "--rounds", "1", "--json"], capture_output=True, text=True, timeout=60)
    assert p.returncode == 0, p.stderr
    rounds = json.loads(p.stdout)["rounds"]
    assert sorted(rounds) == ["ouro", "redis"]
    assert all(ms > 0 for r in rounds.values() for ms in r[0].values())
