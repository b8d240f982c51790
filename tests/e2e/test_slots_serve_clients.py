"""ouro-slots serve: the clients of its gateways in INFO and metrics, changes while a gateway restarts, and its bus."""

import contextlib
import os
import re
import signal
import urllib.request

import pytest

from cluster import Cluster
from guide import ask
from harness import Closed, Error, Raw, free_ports, wait_until
from secret_harness import SECRET
from slots_tool import TOOL, slots
from test_slots_serve import crash_and_await
from test_slots_serve_gateways import client_of_each, field, served

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]


@pytest.fixture
def port():
    return free_ports(12)


def metric(port, name):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open("http://127.0.0.1:%d/metrics" % port, timeout=30) as reply:
        return float(re.search(r"(?m)^%s (\S+)" % name, reply.read().decode())[1])


def test_info_and_the_metrics_of_the_master_count_the_clients_of_all_gateways(tmp_path, port):
    http = port + 11
    with served(tmp_path, port, "--gateways", 2, directives="maxclients 30\nhttp-port %d\n" % http) as (tool, nodes), \
            client_of_each(port, nodes) as clients:
        one, other = clients.values()

        def stats():
            return dict(line.split(":") for line in one.cmd("INFO", "stats").decode().split() if ":" in line)
        for c in (one, other):
            assert all(c.cmd("AUTH", "nobody", "wrong").startswith("WRONGPASS") for _ in range(10))
        wait_until(lambda: b"errorstat_WRONGPASS:count=20" in one.cmd("INFO", "errorstats"))
        wait_until(lambda: int(stats()["total_error_replies"]) >= 20 and metric(http, "redis_total_error_replies") >= 20)
        accepted = 0
        with contextlib.ExitStack() as stack:
            for i in range(80):
                c = stack.enter_context(Raw(("127.0.0.1", port)))
                with contextlib.suppress(Closed, ConnectionError):
                    accepted += not isinstance(c.cmd("SUBSCRIBE", "channel%d" % (i % 3)), Error)
            refused = 80 - accepted
            assert refused
            wait_until(lambda: [stats()[name] for name in ("rejected_connections", "acl_access_denied_auth", "pubsub_channels")] == [
                str(refused), "20", "3"])   # The other gateway publishes its counters ten times a second.
            wait_until(lambda: metric(http, "redis_rejected_connections_total") == refused)
            assert metric(http, "redis_connected_clients") >= accepted + 2 and metric(http, "redis_pubsub_channels") == 3
        wait_until(lambda: stats()["pubsub_channels"] == "0")
        crash_and_await(tool, nodes[1])
        assert metric(http, "redis_acl_access_denied_auth_total") == 20
        assert ask(port, "CONFIG", "RESETSTAT") == b"OK" and metric(http, "redis_acl_access_denied_auth_total") == 0


def test_the_alert_about_maxclients_fires_only_when_the_gateways_are_full(tmp_path, port):
    http = port + 11
    with served(tmp_path, port, "--gateways", 2, directives="maxclients 100\nhttp-port %d\n" % http), contextlib.ExitStack() as stack:
        def connect(n):
            for _ in range(n):
                with contextlib.suppress(Closed, ConnectionError):
                    stack.enter_context(Raw(("127.0.0.1", port))).cmd("PING")

        def share_in_use():
            return metric(http, "redis_connected_clients") / metric(http, "redis_config_maxclients")
        admin = stack.enter_context(Raw(("127.0.0.1", port)))
        connect(110)
        wait_until(lambda: metric(http, "redis_connected_clients") > 100)
        assert share_in_use() < 0.9
        connect(170)
        wait_until(lambda: share_in_use() > 0.9)
        assert admin.cmd("CONFIG", "SET", "maxclients", 150) == b"OK"
        wait_until(lambda: metric(http, "redis_config_maxclients") == metric(http, "redis_max_clients") == 300)


@pytest.mark.parametrize("place", ["config", "aclfile"])
def test_users_that_are_deleted_while_a_gateway_restarts_stay_deleted(tmp_path, port, place):
    lines = "".join("user u%d on >pw ~* +@all\n" % i for i in range(1000))
    (tmp_path / "users").write_text(lines)
    directives = lines if place == "config" else "aclfile %s/users\n" % tmp_path
    with served(tmp_path, port, "--gateways", 2, directives=directives) as (_, nodes), client_of_each(port, nodes) as clients:
        c, deleted, answers = clients[nodes[2]["pid"]], [], []

        def delete_next():
            deleted.append(b"u%d" % len(deleted))
            assert c.cmd("ACL", "DELUSER", deleted[-1]) == 1
            has = restarted("ACL", "USERS")
            assert not has or deleted[-1] not in has
            answers.extend([has] if has else [])
            return len(answers) == 10

        def restarted(*command):
            with contextlib.suppress(OSError, Closed):
                return ask(nodes[1]["port"], *command)
        os.kill(nodes[1]["pid"], signal.SIGKILL)
        wait_until(lambda: not os.path.exists("/proc/%d" % nodes[1]["pid"]))
        assert c.cmd("CONFIG", "SET", "timeout", 500) == b"OK"
        wait_until(delete_next, 60, 0.02, "the new gateway has answered ten times")
        assert restarted("ACL", "USERS") == c.cmd("ACL", "USERS") and not set(deleted) & set(c.cmd("ACL", "USERS"))
        assert restarted("CONFIG", "GET", "timeout")[1] == b"500"


@pytest.mark.parametrize("options", [["--gateways", 1], ["--shards", 2]], ids=["gateways", "shards"])
def test_an_outside_node_cannot_join_through_another_address(tmp_path, port, options):
    directives = "bind 127.0.0.1 127.0.0.2\nrequirepass pw\n"
    with served(tmp_path, port, *options, directives=directives) as (_, nodes), Cluster(1) as outside, Raw(("127.0.0.1", port + 1)) as c:
        assert c.cmd("AUTH", "pw") == b"OK"
        bus_port = int(re.search(rb"@(\d+)\S* myself", c.cmd("CLUSTER", "NODES"))[1])
        assert outside.nodes[0].cmd("CLUSTER", "MEET", "127.0.0.2", port + 1, bus_port) == b"OK"
        wait_until(lambda: re.search(rb"cluster_secret_rejections:[1-9]", c.cmd("INFO", "cluster")))
        assert len(c.cmd("CLUSTER", "NODES").splitlines()) == 2 and c.cmd("CLUSTER", "SHARED")[1] == b"off"
        with Raw(("127.0.0.1", port)) as client:
            assert client.cmd("AUTH", "pw") == client.cmd("MSET", "a", 1, "b", 2) == client.cmd("CONFIG", "SET", "hz", 20) == b"OK"
            assert "CLUSTER OK" in slots("status", "127.0.0.1:%d" % (port + 1), "--pass", "pw")
            slots("config", "127.0.0.1:%d" % (port + 1), "set", "cluster-secret", SECRET, "--pass", "pw")
            assert client.cmd("MGET", "a", "b") == [b"1", b"2"]


def test_shared_changes_survive_every_restart_with_a_secret_of_the_operator(tmp_path, port):
    def check(hz):
        for node in nodes:
            assert [ask(node["port"], "CONFIG", "GET", name)[1] for name in ("hz", "timeout")] == [hz, b"600"]
            assert ask(node["port"], "AUTH", "app", "second") == b"OK"

    directives = "cluster-secret %s\nhz 12\n" % SECRET
    with served(tmp_path, port, "--gateways", 1, directives=directives) as (tool, nodes):
        for hz, timeout, password in (20, 500, ">first"), (21, 600, ">second"):
            assert ask(port, "CONFIG", "SET", "hz", hz, "timeout", timeout) == ask(port, "ACL", "SETUSER", "app", "on", password) == b"OK"
        for node in nodes:
            crash_and_await(tool, node)
        check(b"21")
    for edit, hz in ("", b"21"), ("hz 30\n", b"30"):
        with served(tmp_path, port, directives=directives + edit) as (_, nodes):
            assert field(port, "role") == "master"
            check(hz)
