"""ouro-slots serve, and the service that runs it."""

import contextlib
import json
import os
import pathlib
import re
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from guide import ask
from harness import BAD_OUTPUT, ROOT, Closed, Raw, die_with_parent, free_ports, wait_until
from slots_tool import TOOL, slots
from test_slots_demo import listens

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]


@pytest.fixture
def port():
    return free_ports(12)


def layout(port):
    return ["-p", port, "--node-port", port + 1, "--shards", 3]


@contextlib.contextmanager
def serving(directory, *args, launcher=(), **options):
    """Yields the process and its nodes. At the end, it stops the process and waits for the nodes to close their log."""
    with subprocess.Popen([*launcher, TOOL, *map(str, args), "--json"], cwd=directory, stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE, preexec_fn=die_with_parent, **options) as tool:
        try:
            event = next(e for e in map(json.loads, tool.stdout) if e.get("event") not in ("step", "progress"))
            assert "servers" in event, event
            yield tool, event["servers"]
        finally:
            tool.terminate()
            log = tool.communicate(timeout=60)[1]
            print(log.decode())
    assert not BAD_OUTPUT.search(log)


def check_every_gateway(nodes):
    """A command for all nodes does not wait for one that its gateway considers failed, and neither does PUBLISH."""
    for node in nodes:
        assert b"cluster_state:ok" in ask(node["port"], "CLUSTER", "INFO")
        assert not re.search(b"fail|disconnected", ask(node["port"], "CLUSTER", "NODES"))
    gateway = int(ask(nodes[0]["port"], "CONFIG", "GET", "gateway-port")[1])
    assert [ask(gateway, "ACL", "DELUSER", "nobody") for _ in range(10)] == [0] * 10


def crash_and_await(tool, node):
    os.kill(node["pid"], signal.SIGKILL)
    assert b"exited with signal 9" in tool.stdout.readline()
    assert b"ready again" in tool.stdout.readline()


def test_the_data_survives_a_crashed_node_a_restart_and_a_killed_tool(tmp_path, port):
    with serving(tmp_path, "serve", "data", *layout(port)) as (tool, nodes):
        assert ask(port, "MSET", "a", 1, "b", 2, "c", 3) == b"OK"
        assert [ask(node["port"], "DBSIZE") for node in nodes] == [1, 1, 1]
        assert "another ouro-slots is serving it" in slots("serve", tmp_path / "data", code=1)
        assert f"cannot use port {port}" in slots("serve", tmp_path / "other", "-p", port, code=1)
        crash_and_await(tool, nodes[1])
        check_every_gateway(nodes)
        assert ask(port, "MGET", "a", "b", "c") == [b"1", b"2", b"3"]
    assert tool.returncode == 0

    assert "was created with --node-port" in slots("serve", tmp_path / "data", "--node-port", port + 2, code=1)
    for file in tmp_path.glob("data/nodes/*/nodes.conf"):       # A node can save this while the others are stopping.
        file.write_text(re.sub(r" master(,fail\??)? ", " master,fail ", file.read_text()))
    with serving(tmp_path, "serve", "data", "-p", port) as (tool, nodes):
        check_every_gateway(nodes)
        assert ask(port, "MGET", "a", "b", "c") == [b"1", b"2", b"3"]
        tool.kill()
    wait_until(lambda: not any(listens(node["port"]) for node in nodes))

    (tmp_path / f"data/nodes/{port + 2}/nodes.conf").unlink()
    assert "nodes.conf: No such file" in slots("serve", tmp_path / "data", "-p", port, code=1)


def test_a_stop_answers_every_write_that_ran(tmp_path, port):
    answered = [0] * 12

    def write(i):
        script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])"
        with Raw(("127.0.0.1", port)) as c, contextlib.suppress(ConnectionError, Closed):
            while True:
                answered[i] = c.cmd("EVAL", script, 2, f"{{a}}{i}", f"{{b}}{i}")

    with ThreadPoolExecutor(len(answered)) as pool, serving(tmp_path, "serve", "data", *layout(port)) as (tool, _):
        writers = [pool.submit(write, i) for i in range(len(answered))]
        wait_until(lambda: all(answered))
    assert tool.returncode == 0 and not any(writer.exception() for writer in writers)
    with serving(tmp_path, "serve", "data", "-p", port):
        assert [int(ask(port, "GET", f"{{b}}{i}")) for i in range(len(answered))] == answered


def test_the_command_of_the_service_reads_its_files_and_notifies_systemd(tmp_path, port):
    unit = pathlib.Path(ROOT, "tools/install/ouro-cluster.service.in").read_text()
    assert re.search(r"^Conflicts=ouro-server.service$", unit, re.M), "both units use port 6379"
    command = re.search(r"ExecStart=@bin@/ouro-slots (.*) \$OPTIONS", unit)[1]
    args = re.sub("@etc@|/var/lib/ouro", ".", command).split() + layout(port)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        systemd.settimeout(30)
        with serving(tmp_path, *args, env=dict(os.environ, NOTIFY_SOCKET="@" + systemd.getsockname()[1:].decode())):
            assert systemd.recv(100) == b"READY=1\n"

    (tmp_path / "ouro-cluster.conf").write_text("requirepass secret\nmasterauth secret\nport 1\ndaemonize yes\n")
    (tmp_path / f"ouro-cluster/nodes/{port + 1}/local.conf").write_text("maxclients 77\n")
    with serving(tmp_path, *args), Raw(("127.0.0.1", port)) as c, Raw(("127.0.0.1", port + 1)) as first:
        assert c.cmd("GET", "a").startswith("NOAUTH")
        assert [c.cmd("AUTH", "secret"), c.cmd("SELECT", 15), c.cmd("MSET", "a", 1, "b", 2)] == [b"OK"] * 3
        assert first.cmd("AUTH", "secret") == b"OK" and first.cmd("CONFIG", "GET", "maxclients")[1] == b"77"


@pytest.mark.parametrize("directives", ["requirepass secret", ""])
def test_the_nodes_log_in_to_each_other_with_requirepass(tmp_path, port, directives):
    (tmp_path / "conf").write_text(directives)
    with serving(tmp_path, "serve", "data", "--config", "conf", *layout(port)) as (tool, nodes):
        if not directives:
            assert ask(port, "CONFIG", "SET", "requirepass", "secret") == b"OK"
        crash_and_await(tool, nodes[1])
        for _ in range(6):      # Each connection may reach another node.
            with Raw(("127.0.0.1", port)) as c:
                assert c.cmd("GET", "a").startswith("NOAUTH")
                assert [c.cmd("AUTH", "secret"), c.cmd("MSET", "a", 1, "b", 2, "c", 3)] == [b"OK"] * 2
        assert "as after a failover" not in slots("status", f"127.0.0.1:{port}", "-a", "secret")


@pytest.mark.parametrize("directives, message", [("maxmemory much", "did not start"),
                                                 ("bind 127.0.0.2", "bind must include 127.0.0.1")])
def test_a_bad_configuration_stops_all_nodes(tmp_path, port, directives, message):
    (tmp_path / "conf").write_text(directives)
    assert message in slots("serve", tmp_path, "--config", tmp_path / "conf", *layout(port), code=1)


def test_mistakes_and_dry_runs_create_nothing(tmp_path, port):
    assert f"ports {port + 1} to {port + 3}" in slots("serve", tmp_path / "new", *layout(port), "--dry-run")
    assert "--config" in slots("serve", tmp_path, "-a", "secret", code=2)
    assert "No such file" in slots("serve", tmp_path, "--config", tmp_path / "missing.conf", code=1)
    assert "the nodes' own ports" in slots("serve", tmp_path, "-p", port, "--node-port", port, code=1)
    (tmp_path / "dump.rdb").touch()
    assert "ouro-slots restore" in slots("serve", tmp_path, *layout(port), code=1)
    assert os.listdir(tmp_path) == ["dump.rdb"]
