"""ouro-slots demo, and how ouro-slots create places nodes."""

import json
import os
import signal
import socket
import urllib.request

import pytest

from cluster import Cluster
from guide import ask
from harness import Raw, free_ports, wait_until
from slots_tool import TOOL, background, form, slots, slots_json

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]


def listens(port):
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.parametrize("topology, roles, number", [
    ("replicas", ["master", "replica", "replica"], signal.SIGKILL),
    pytest.param("sentinel", ["master", "replica", "replica"] + ["sentinel"] * 3, signal.SIGHUP, marks=pytest.mark.slow),
    ("shard", ["master", "replica", "replica"], signal.SIGTERM),
    ("cluster", ["master"] * 3 + ["replica"] * 3, signal.SIGINT)])
def test_a_demo_serves_load_and_leaves_nothing_behind(tmp_path, topology, roles, number):
    first = free_ports(36)
    with background("demo", topology, "-p", first, "--json", env=dict(os.environ, TMPDIR=str(tmp_path))) as demo:
        try:
            ready = next(e for e in map(json.loads, demo.stdout) if e.get("event") != "progress")
            servers = ready["servers"]
            assert [s["role"] for s in servers] == roles and ready["directory"].startswith(str(tmp_path))
            wait_until(lambda: all(ask(s["port"], "DBSIZE") > 20 for s in servers if s["role"] != "sentinel"), 30)
            if topology == "cluster":
                assert not any(b"errorstat_MOVED" in ask(s["port"], "INFO", "errorstats") for s in servers)
                assert ask(ready["gateway_port"], "MSET", "a", 1, "b", 2) == b"OK"
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with opener.open("http://127.0.0.1:%d/" % servers[0]["http_port"]) as page:
                assert b"<html" in page.read()
            if topology == "shard":
                wait_until(lambda: all(listens(s["discovery_port"]) for s in servers), 30)
                assert ask(servers[1]["discovery_port"], "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1] == b"%d" % ready["gateway_port"]
                assert ask(servers[1]["replica_port"], "ROLE")[0] == b"slave"
                os.kill(servers[0]["pid"], signal.SIGKILL)
                wait_until(lambda: any(ask(s["port"], "ROLE")[0] == b"master" for s in servers[1:]), 60)
                assert ask(ready["gateway_port"], "MSET", "a", 1, "b", 2) == b"OK"
            demo.send_signal(number)
            assert demo.wait(30) == (-number if number == signal.SIGKILL else 0)
        finally:
            demo.kill()
    wait_until(lambda: not any(listens(s["port"]) for s in servers) and not os.listdir(tmp_path), 20)


@pytest.mark.slow
@pytest.mark.parametrize("topology", ["replicas", "sentinel", "shard", "cluster"])
def test_a_strong_demo_is_ready_when_all_nodes_are_members(tmp_path, topology):
    with background("demo", topology, "--strong", "-p", free_ports(36), "--json",
                    env=dict(os.environ, TMPDIR=str(tmp_path))) as demo:
        try:
            ready = next(e for e in map(json.loads, demo.stdout) if e.get("event") != "progress")
            nodes = [s for s in ready["servers"] if s["role"] != "sentinel"]
            for s in nodes:
                assert b"strong_state:" + {"master": b"master", "replica": b"member"}[s["role"]] in ask(s["port"], "INFO")
            for s in nodes:  # A replica replies with an error while its lease is late.
                wait_until(lambda: isinstance(keys := ask(s["port"], "DBSIZE"), int) and keys > 20, 30)
        finally:
            demo.kill()


def test_a_demo_refuses_a_busy_port_and_a_dry_run_starts_nothing(tmp_path):
    first, env = free_ports(36), dict(os.environ, TMPDIR=str(tmp_path))
    with socket.create_server(("127.0.0.1", first + 2)):
        assert "cannot use port %d" % (first + 2) in slots("demo", "cluster", "-p", first, code=1, env=env)
        assert "http://127.0.0.1:%d/" % (first + 20) in slots("demo", "cluster", "-p", first, "--dry-run", env=env)
    assert not os.listdir(tmp_path)


@pytest.mark.parametrize("order", ["123123", "112233"])
def test_create_spreads_shards_across_hosts(order):
    with Cluster(0) as c:
        hosts = ["127.0.0.%s" % digit for digit in order]
        nodes = [c.add(args=["--bind", "127.0.0.1", *[host] * (host != "127.0.0.1"), "--cluster-announce-ip", host])
                 for host in hosts]
        addresses = ["%s:%d" % (host, n.port) for host, n in zip(hosts, nodes)]
        assert slots_json("create", *addresses, "--dry-run")[-1]["result"] == "dry-run"
        assert all(len(n.nodes()) == 1 and not n.me()["slots"] for n in nodes)
        assert slots_json("create", *addresses)[0]["warnings"] == []
        with Raw((hosts[0], nodes[0].port)) as link:
            lines = {w[0]: w for w in map(str.split, link.cmd("CLUSTER", "NODES").decode().splitlines())}
        host_of = {name: w[1].split(":")[0] for name, w in lines.items()}
        assert len({host_of[name] for name, w in lines.items() if w[3] == "-"}) == 3
        assert [host_of[name] != host_of[w[3]] for name, w in lines.items() if w[3] != "-"] == [True] * 3


def test_create_uses_zones_warns_of_one_host_and_accepts_more_nodes():
    with Cluster(0) as c:
        a1, a2, b1, b2 = [c.add(args=["--availability-zone", zone]) for zone in "aabb"]
        assert "cannot survive the loss of host 127.0.0.1" in slots("create", *[n.address for n in c.nodes])
        assert c.master_of(a2) is b1 and c.master_of(b2) is a1
        master, replica = c.add(), c.add()
        form(c, 1)
        assert c.master_of(replica) is master and not master.me()["slots"]


def test_create_continues_after_a_kill():
    with Cluster(4) as c:
        with background("create", *[n.address for n in c.nodes]) as first:
            wait_until(lambda: c.nodes[0].me()["slots"], step=0)
            first.kill()
        form(c, 1)
        assert [n.me()["slots"] for n in c.nodes] == [["0-8191"], ["8192-16383"], [], []]
        assert [c.master_of(n) for n in c.nodes[2:]] == c.nodes[:2]
