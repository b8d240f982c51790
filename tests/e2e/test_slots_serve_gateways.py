"""ouro-slots serve --gateways: one master behind several processes that share its port."""

import contextlib
import os
import re
import signal
import subprocess
import types

import pytest

import releases
import test_gateway_differential as differential
import test_gateway_libraries as libraries
from cluster import Cluster
from guide import ask
from harness import Closed, Raw, free_ports, preload, wait_until
from slots_tool import TOOL, background, slots, slots_json
from test_generated_commands import read_data
from test_slots_demo import listens
from test_slots_serve import check_every_gateway, crash_and_await, serving
from test_slots_serve_limits import MB, container

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]

FUNCTION = "#!lua name=library\nredis.register_function('read', function() return redis.call('GET', 'a') end)"


@pytest.fixture
def port():
    return free_ports(12)


def served(directory, port, *options, directives="", **others):
    (directory / "conf").write_text(directives)
    return serving(directory, "serve", "data", "--config", "conf", "-p", port, "--node-port", port + 1, *options, **others)


def field(port, name, *command):
    text = ask(port, *(command or ["INFO", "everything"])).decode()
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)[name]


@contextlib.contextmanager
def client_of_each(port, nodes, *login):
    """The kernel chooses the gateway of a connection, so this connects until it has reached all of them."""
    clients = {}

    def connect():
        c = stack.enter_context(Raw(("127.0.0.1", port)))
        assert not login or c.cmd("AUTH", *login) == b"OK"
        clients[int(c.cmd("INFO", "server").split(b"process_id:")[1].split()[0])] = c
        return len(clients) == sum(node["role"] == "gateway" for node in nodes)
    with contextlib.ExitStack() as stack:
        wait_until(connect, 60)
        yield clients


def test_a_plain_client_sees_one_server(tmp_path, port):
    directives = "maxmemory 10mb\nmaxmemory-policy allkeys-lru\nbusy-reply-threshold 10\n"
    with served(tmp_path, port, "--gateways", 2, directives=directives) as (_, nodes), client_of_each(port, nodes) as clients:
        assert [node["role"] for node in nodes] == ["master", "gateway", "gateway"]
        assert set(clients) == {node["pid"] for node in nodes[1:]}
        assert ask(nodes[0]["port"], "CONFIG", "GET", "gateway-port")[1] == b"0"
        one, other = clients.values()
        assert [one.cmd("SELECT", 3), one.cmd("MSET", "a", 1, "b", 2), one.cmd("SWAPDB", 3, 0), one.cmd("SELECT", 0)] == [b"OK"] * 4
        assert other.cmd("EVAL", "return redis.call('MGET', 'a', 'b')", 0) == [b"1", b"2"]
        assert one.cmd("FUNCTION", "LOAD", FUNCTION) == b"library" and other.cmd("FCALL", "read", 0) == b"1"
        assert one.cmd("CLIENT", "SETNAME", "one") == b"OK" and b" name=one " in other.cmd("CLIENT", "LIST")
        assert [field(port, name) for name in ("role", "maxmemory", "aof_enabled")] == ["master", str(10 * MB), "1"]
        statistics = one.cmd("MEMORY", "STATS")
        assert statistics[statistics.index(b"keys.count") + 1] == 2

        one.send(b"BLPOP queue 0\r\n")
        wait_until(lambda: field(port, "blocked_clients") == "1")
        assert other.cmd("RPUSH", "queue", "job") == 1 and one.read() == [b"queue", b"job"]

        one.send(b"EVAL \"local t = {3, 1, 2} while true do table.sort(t) end\" 0\r\n")
        wait_until(lambda: other.cmd("SCRIPT", "KILL") == b"OK")
        assert "killed" in one.read()

        assert one.cmd("SAVE") == b"OK" and list(tmp_path.glob("data/*/*/dump.rdb")) == [tmp_path / f"data/nodes/{port + 1}/dump.rdb"]
        assert one.cmd("CONFIG", "GET", "dir") == ask(port + 1, "CONFIG", "GET", "dir")
        assert f"normal port ({port + 1})" in one.cmd("REPLICAOF", "NO", "ONE")

        assert {one.cmd("SET", f"filler{i}", b"x" * 100000) for i in range(150)} == {b"OK"}
        assert int(field(port, "evicted_keys")) > 0
        assert one.cmd("SUBSCRIBE", "news")[2] == 1 and other.cmd("PUBLISH", "news", "hello") == 1
        assert one.read() == [b"message", b"news", b"hello"]


def test_gateways_get_no_slots_no_vote_and_no_part_in_backups(tmp_path, port):
    with served(tmp_path, port, "--gateways", 2, directives="cluster-voter yes") as (_, nodes):
        master, gateway = (f"127.0.0.1:{node['port']}" for node in nodes[:2])
        ask(port, "MSET", *range(200))
        assert "holds no data" in ask(nodes[1]["port"], "CLUSTER", "SETSLOT", 0, "IMPORTING", ask(port + 1, "CLUSTER", "MYID"))
        assert ask(nodes[1]["port"], "CLUSTER", "REPLICATE", ask(port + 1, "CLUSTER", "MYID")) != b"OK"
        plan = ask(port + 1, "CLUSTER", "BALANCE", "PLAN", "BY", "keys")
        assert plan[plan.index(b"slots") + 1] == 0
        assert "warning" not in slots("balance", master, "--by", "keys", "--over", 0.1)
        assert "fewer --gateways" in slots("remove", master, gateway, code=1)
        assert "Shards: 1, keys: 100" in slots("backup", f"127.0.0.1:{port}", tmp_path / "backup")
        with background("archive", f"127.0.0.1:{port}", tmp_path / "archive") as archiver:
            try:
                next(line for line in archiver.stdout if "can be restored" in line)
                assert [field(node["port"], "sync_full") for node in nodes[1:]] == ["0", "0"]
            finally:
                archiver.terminate()
        with Cluster(1, args=["--cluster-databases", 16]) as other:
            assert "a shard adds memory" in slots("add", master, other.nodes[0].address, "--dry-run", "--allow-weaker")
        status, = slots_json("status", master)
        assert status["voters"] == 1 and slots("status", master).count(" gateway ok ") == 2


def test_databases_in_the_configuration_applies_but_hides_no_stored_key(tmp_path, port):
    with served(tmp_path, port, "--gateways", 1, directives="databases 32"), Raw(("127.0.0.1", port)) as c:
        assert c.cmd("CONFIG", "GET", "databases")[1] == b"32" and "out of range" in c.cmd("SELECT", 32)
        assert [c.cmd("SELECT", 31), c.cmd("GET", "a"), c.cmd("SELECT", 15), c.cmd("SET", "a", 1)] == [b"OK", None, b"OK", b"OK"]
    with served(tmp_path, port, directives="databases 4") as (tool, _), Raw(("127.0.0.1", port)) as c:
        assert [c.cmd("SELECT", 15), c.cmd("GET", "a")] == [b"OK", b"1"]
        tool.terminate()
        assert b"'databases 4' has no effect" in tool.stderr.read()


def test_backups_and_outside_replicas_use_the_shared_port(tmp_path, port, start):
    directives = "rdbcompression no\nrepl-diskless-sync-delay 0\nuser app on >secret ~* +@all -@dangerous\n"
    with served(tmp_path, port, "--gateways", 1, directives=directives), Raw(("127.0.0.1", port)) as c:
        assert {c.cmd("SETRANGE", i, MB, "x") for i in range(24)} == {MB + 1}
        subprocess.run(["redis-cli", "-p", str(port), "--rdb", tmp_path / "copy.rdb"], check=True, timeout=120)
        replica = start(["--dir", tmp_path, "--dbfilename", "copy.rdb"])
        assert ask(replica.port, "DBSIZE") == 24 and ask(replica.port, "REPLICAOF", "127.0.0.1", port) == b"OK"
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 120)
        assert [c.cmd("SET", "a", 1), c.cmd("WAIT", 1, 0), ask(replica.port, "GET", "a")] == [b"OK", 1, b"1"]
        assert ask(replica.port, "REPLICAOF", "NO", "ONE") == b"OK"
        wait_until(lambda: field(port + 1, "connected_slaves") == "0", 60)

        with Raw(("127.0.0.1", port)) as slow:
            slow.send(b"REPLCONF rdb-only 1\r\nSYNC\r\n")
            assert slow.read() == b"OK"
            wait_until(lambda: any(int(size) > MB for size in re.findall(rb"omem=(\d+)", c.cmd("CLIENT", "LIST"))), 120)
            assert int(field(port + 3, "mem_clients_normal")) < 8 * MB
            received = sum(iter(lambda: len(slow.socket.recv(MB)), 0))
            assert abs(received - (tmp_path / "copy.rdb").stat().st_size) < MB
        assert c.cmd("AUTH", "app", "secret") == b"OK" and c.cmd("SYNC").startswith("NOPERM")
        with Raw(("127.0.0.1", port)) as refused:
            assert refused.cmd("PSYNC", "?", "x").startswith("ERR") and refused.is_closed(10)


@pytest.mark.parametrize("victim", ["master", "gateway"])
def test_an_outside_replica_judges_the_history_of_the_master(tmp_path, port, start, victim):
    directives = 'repl-diskless-sync-delay 0\nappendonly no\nsave ""\n'
    with served(tmp_path, port, "--gateways", 1, directives=directives) as (_, nodes):
        replica = start(["--replicaof", "127.0.0.1", port])
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 60)
        with Raw(("127.0.0.1", port)) as c:
            assert {c.cmd("SET", i, 1) for i in range(50)} == {b"OK"} and c.cmd("WAIT", 1, 0) == 1
        os.kill(nodes[victim == "gateway"]["pid"], signal.SIGKILL)
        if victim == "master":
            wait_until(lambda: "repl_guard" in replica.info("replication") or ask(replica.port, "DBSIZE") == 0, 60)
            assert ask(replica.port, "DBSIZE") == 50
        else:
            assert ask(port + 1, "SET", "a", 1) == b"OK"
            wait_until(lambda: "repl_guard" in replica.info("replication") or ask(replica.port, "DBSIZE") == 51, 60)
            assert ask(replica.port, "DBSIZE") == 51 and field(port + 1, "sync_full") == "1"
            wait_until(lambda: int(replica.info("replication")["slave_lag_ms"]) >= 0, 60)


def test_the_master_hears_the_keepalives_of_an_outside_replica_that_is_loading(tmp_path, port):
    def silence():
        return int(field(port + 1, "slave0").split("lag=")[1].split(",")[0])
    with served(tmp_path, port, "--gateways", 1), Raw(("127.0.0.1", port)) as replica:
        replica.send(b"REPLCONF listening-port 1\r\nREPLCONF ack 0\r\nREPLCONF no such\r\nPING\r\nPSYNC ? -1\r\n")
        assert replica.read() == b"OK" and "Unrecognized" in replica.read() and replica.read() == b"PONG"
        wait_until(lambda: b"state=online" in ask(port + 1, "INFO", "replication") and silence() > 0, 60)
        wait_until(lambda: replica.send(b"\n") or silence() == 0, 20)


def test_the_master_has_all_of_the_memory(tmp_path, port):
    with served(tmp_path, port, "--gateways", 2, directives="maxmemory 50%", launcher=container(tmp_path, 600 * MB, MB, 800)):
        assert int(field(port, "maxmemory")) == 300 * MB


def test_any_process_can_crash(tmp_path, port):
    with served(tmp_path, port, "--gateways", 3) as (tool, nodes), client_of_each(port, nodes) as clients:
        assert ask(port, "SET", "a", 0) == b"OK"
        for node in nodes[1:3]:     # Two of three gateways would be a majority if they had votes.
            crash_and_await(tool, node)
            with pytest.raises((ConnectionError, Closed)):
                clients.pop(node["pid"]).cmd("PING")
            assert all(c.cmd("INCR", "a") > 0 for c in clients.values())
        survivor, = clients.values()
        assert survivor.cmd("WAITAOF", 1, 0, 0) == [1, 0]
        crash_and_await(tool, nodes[0])
        assert survivor.cmd("GET", "a") == b"3"
        with client_of_each(port, nodes) as restarted:
            assert [c.cmd("ACL", "DELUSER", "nobody") for c in restarted.values()] == [0] * 3


def kill(tool):
    tool.kill()
    tool.wait()


def have_stopped(nodes):
    return not any(listens(node["port"]) for node in nodes)


def test_clients_are_served_after_the_supervisor_is_killed_and_the_next_one_adopts_the_nodes(tmp_path, port):
    checkpoint = tmp_path / "data/nodes/checkpoint"
    with contextlib.ExitStack() as stack:
        tool, nodes = stack.enter_context(served(tmp_path, port, "--gateways", 2))
        clients = stack.enter_context(client_of_each(port, nodes))
        c = clients[nodes[1]["pid"]]
        for round_number in 1, 2:
            assert [c.cmd("INCR", "a"), c.cmd("WAITAOF", 1, 0, 0)] == [2 * round_number - 1, [1, 0]] and checkpoint.exists()
            kill(tool)
            assert [c.cmd("INCR", "a"), c.cmd("WAITAOF", 1, 0, 0)] == [2 * round_number, [1, 0]]
            assert b"started" in c.cmd("BGREWRITEAOF") and not checkpoint.exists()
            wait_until(lambda: field(port + 1, "aof_rewrite_in_progress") == "0", 60)
            if round_number == 2:
                os.kill(nodes[2]["pid"], signal.SIGKILL)
                wait_until(lambda: have_stopped(nodes[2:]), 60)
            tool, adopted = stack.enter_context(served(tmp_path, port))
            assert adopted[:2] == nodes[:2] and (adopted[2] == nodes[2]) == (round_number == 1)
            assert "another ouro-slots is serving it" in slots("serve", tmp_path / "data", code=1)
            wait_until(checkpoint.exists, 60)
        os.kill(nodes[0]["pid"], signal.SIGKILL)
        assert b"exited unexpectedly" in tool.stdout.readline() and b"ready again" in tool.stdout.readline()
        assert c.cmd("GET", "a") == b"4"
        tool.terminate()
        assert tool.wait(60) == 0
        wait_until(lambda: have_stopped(nodes), 60)


@pytest.mark.parametrize("cause", ["SHUTDOWN", "SHUTDOWN after adoption", "other options", "two signals"])
def test_the_nodes_of_a_killed_supervisor_can_be_stopped(tmp_path, port, cause):
    with served(tmp_path, port, "--gateways", 2) as (tool, nodes):
        assert ask(port, "SET", "a", 1) == b"OK"
        if cause == "two signals":
            os.kill(nodes[0]["pid"], signal.SIGSTOP)    # The first signal cannot complete the stop.
            wait_until(lambda: tool.terminate() or tool.poll() is not None, 60)
            os.kill(nodes[0]["pid"], signal.SIGCONT)
        else:
            kill(tool)
            assert ask(port, "WAITAOF", 1, 0, 0) == [1, 0]
        if cause == "SHUTDOWN":
            shut_down(port)
        elif cause == "SHUTDOWN after adoption":
            with served(tmp_path, port) as (second, adopted):
                shut_down(port)
                assert adopted == nodes and second.wait(60) == 0
        elif cause == "other options":
            with served(tmp_path, port, "--gateways", 1) as (_, new):
                assert len(new) == 2 and new[0] != nodes[0] and ask(port, "GET", "a") == b"1"
        wait_until(lambda: have_stopped(nodes), 60)


@pytest.mark.parametrize("place", ["config", "aclfile"])
def test_a_gateway_gets_the_changes_that_it_missed(tmp_path, port, place):
    user = "user app on >secret ~* +@all\n"
    (tmp_path / "users").write_text(user)
    directives = user if place == "config" else f"aclfile {tmp_path}/users\n"
    with served(tmp_path, port, "--gateways", 1, directives=directives) as (tool, nodes):
        assert ask(port, "AUTH", "app", "secret") == b"OK"
        assert ask(port + 1, "ACL", "DELUSER", "app") == 1
        assert ask(port + 1, "CONFIG", "SET", "maxclients", 80, "http-port", port + 11) == b"OK"
        crash_and_await(tool, nodes[1])
        assert ask(port, "AUTH", "app", "secret").startswith("WRONGPASS")
        assert [ask(port, "CONFIG", "GET", name)[1] for name in ("maxclients", "http-port")] == [b"80", b"0"]


def test_no_change_of_users_locks_the_gateways_out(tmp_path, port):
    (tmp_path / "users").write_text("user default off\nuser admin on >old ~* &* +@all\nuser app on >secret ~app:* +@all\n")
    with served(tmp_path, port, "--gateways", 2, directives=f"aclfile {tmp_path}/users\n") as (tool, nodes):
        with client_of_each(port, nodes, "admin", "old") as clients:
            one, other = clients.values()
            assert one.cmd("SET", "app:1", 1) == b"OK"
            assert other.cmd("ACL", "SETUSER", "admin", "resetpass", ">new") == b"OK"
            assert b"masterauth" not in one.cmd("DOCTOR")
        for node in nodes[:2]:
            crash_and_await(tool, node)
        with client_of_each(port, nodes, "app", "secret") as clients:
            for c in clients.values():
                assert c.cmd("GET", "app:1") == b"1" and c.cmd("GET", "other").startswith("NOPERM")
                assert "permissions" in c.cmd("EVAL", "return redis.call('GET', 'other')", 0)
        for target in port, port + 1:
            assert all(ask(target, "AUTH", *login).startswith("WRONGPASS")
                       for login in (["admin", "old"], ["(node)", ""], ["(node)", "0" * 32]))
        assert "cannot forward" not in slots("status", f"127.0.0.1:{port + 1}", "--user", "admin", "--pass", "new")


def start_endless_script(stack, port):
    """It has written, so only SHUTDOWN NOSAVE stops it."""
    stack.enter_context(Raw(("127.0.0.1", port))).send(b"EVAL \"redis.call('SET', 'a', 'partial') while true do end\" 0\r\n")
    wait_until(lambda: str(ask(port, "GET", "a")).startswith("BUSY"), 60)


def shut_down(port, *words):
    with pytest.raises((ConnectionError, Closed)):
        ask(port, "SHUTDOWN", *words)


def test_shutdown_on_the_shared_port_stops_the_cluster(tmp_path, port):
    dump = tmp_path / f"data/nodes/{port + 1}/dump.rdb"
    with served(tmp_path, port, "--gateways", 2) as (tool, _), Raw(("127.0.0.1", port)) as c:
        assert c.cmd("SET", "a", 1) == b"OK" and "No shutdown in progress" in c.cmd("SHUTDOWN", "ABORT")
        dump.mkdir()
        assert "Errors trying to SHUTDOWN" in ask(port, "SHUTDOWN", "SAVE") and c.cmd("INCR", "a") == 2
        dump.rmdir()
        shut_down(port + 1)
        assert b"Restarting it" in tool.stdout.readline() and b"ready again" in tool.stdout.readline()
        assert c.cmd("ACL", "SETUSER", "default", "-shutdown") == b"OK" and c.cmd("SHUTDOWN").startswith("NOPERM")
        assert c.cmd("ACL", "SETUSER", "default", "+shutdown") == b"OK"
        shut_down(port, "SAVE")
        assert dump.is_file() and tool.wait(60) == 0
    with served(tmp_path, port, directives="busy-reply-threshold 10") as (tool, _), contextlib.ExitStack() as stack:
        start_endless_script(stack, port)
        shut_down(port, "NOSAVE")
        assert tool.wait(60) == 0
    with served(tmp_path, port):
        assert ask(port, "GET", "a") == b"2"


def test_a_start_waits_for_the_nodes_of_a_killed_supervisor(tmp_path, port):
    with served(tmp_path, port, "--gateways", 2, directives="busy-reply-threshold 10") as (tool, _), contextlib.ExitStack() as stack:
        assert ask(port, "SET", "a", 1) == b"OK"
        start_endless_script(stack, port + 1)
        tool.kill()
        tool.wait()
        with background("serve", tmp_path / "data", "-p", port) as second:
            try:
                waits = any("previous run" in line for line in second.stdout)
                shut_down(port + 1, "NOSAVE")
                assert waits and any(line.startswith("Ready") for line in second.stdout)
                assert ask(port, "GET", "a") == b"1"
            finally:
                second.terminate()
                second.communicate()


def test_clients_are_told_that_a_restarted_master_is_loading(tmp_path, port):
    with served(tmp_path, port, "--gateways", 1, directives="loading-process-events-interval-bytes 1024") as (_, nodes):
        assert ask(port, "MSET", *(os.urandom(1024) for _ in range(8000))) == b"OK"
        assert b"started" in ask(port, "BGREWRITEAOF")
        wait_until(lambda: field(port + 1, "aof_rewrite_in_progress") == "0", 60)
        assert ask(port, "CONFIG", "SET", "key-load-delay", 50000, "gateway-timeout", 300) == b"OK"
        os.kill(nodes[0]["pid"], signal.SIGKILL)
        for command in ["GET", "a"], ["MSET", "a", 1, "b", 2], ["EVAL", "return 1", 0]:
            wait_until(lambda: str(ask(port, *command)).startswith("LOADING"), 30)


def test_the_master_gets_the_listeners_that_cannot_be_shared(tmp_path, port):
    directives = f"unixsocket {tmp_path}/a\ngateway-unixsocket {tmp_path}/b\nhttp-port {port + 11}\n"
    with served(tmp_path, port, "--gateways", 1, directives=directives) as (tool, nodes):
        crash_and_await(tool, nodes[1])
        for name in "ab":
            with Raw(str(tmp_path / name)) as c:
                assert f"process_id:{nodes[0]['pid']}\r".encode() in c.cmd("INFO", "server")
                assert c.cmd("SET", "a", 1) == b"OK"
        assert [ask(node["port"], "CONFIG", "GET", "http-port")[1] for node in nodes] == [b"%d" % (port + 11), b"0"]


def test_the_number_of_gateways_and_shards_can_change_at_any_start(tmp_path, port):
    with served(tmp_path, port, "--shards", 2):
        assert ask(port, "MSET", "a", 1, "b", 2) == b"OK" and ask(port, "FUNCTION", "LOAD", FUNCTION) == b"library"
        assert [ask(port, "ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all"), ask(port, "CONFIG", "REWRITE")] == [b"OK"] * 2
    for options, masters, gateways in ((["--gateways", 3], 2, 3), (["--shards", 1], 1, 3), (["--gateways", 1], 1, 1),
                                       (["--shards", 2, "--gateways", 2], 2, 2), (["--gateways", 0], 2, 0)):
        with served(tmp_path, port, *options) as (tool, nodes):
            assert [node["role"] for node in nodes] == ["master"] * masters + ["gateway"] * gateways
            assert {field(node["port"], "cluster_known_nodes", "CLUSTER", "INFO") for node in nodes} == {str(len(nodes))}
            check_every_gateway(nodes[::-1])
            with Raw(("127.0.0.1", port)) as c:
                assert [c.cmd("AUTH", "app", "secret"), c.cmd("MGET", "a", "b"), c.cmd("FCALL", "read", 0)] == [b"OK", [b"1", b"2"], b"1"]
        assert tool.returncode == 0


@releases.needs(releases.LATEST)
def test_a_directory_of_a_release_gets_gateways_and_goes_back(tmp_path, port):
    def with_release(*command):
        with subprocess.Popen([releases.program(releases.LATEST, "ouro-slots"), "serve", "data", "--shards", "2", "-p", str(port),
                               "--node-port", str(port + 1)], cwd=tmp_path, stdout=subprocess.PIPE) as tool:
            try:
                next(line for line in tool.stdout if line.startswith(b"Ready"))
                assert field(port + 1, "cluster_known_nodes", "CLUSTER", "INFO") == "2"
                return ask(port, *command)
            finally:
                tool.send_signal(signal.SIGTERM)
                tool.communicate()
    assert with_release("MSET", "a", 1, "b", 2) == b"OK"
    for gateways in 2, 0:
        with served(tmp_path, port, "--gateways", gateways):
            assert ask(port, "MGET", "a", "b") == [b"1", b"2"]
    assert with_release("MGET", "a", "b") == [b"1", b"2"]


@pytest.mark.parametrize("seed", differential.SEEDS)
def test_random_commands_get_the_replies_of_a_standalone_server(tmp_path, port, start, monkeypatch, seed):
    for name, value in preload("stopped_clock", tmp_path).items():
        monkeypatch.setenv(name, value)
    standalone = start([*differential.OPTIONS, "--databases", differential.DATABASES])
    directives = " ".join(differential.OPTIONS).replace("--", "\n") + f"\ncluster-databases {differential.DATABASES}\n"
    shared = types.SimpleNamespace(raw=lambda **options: Raw(("127.0.0.1", port), **options),
                                   config=lambda name: ask(port, "CONFIG", "GET", name)[1])
    generator = differential.Requests(standalone, f"{seed} gateways", watches=True)
    with served(tmp_path, port, "--gateways", 3, directives=directives), \
            differential.Side([standalone.raw] * 3) as expected, differential.Side([shared.raw] * 3) as actual:
        for _ in range(differential.ROUNDS):
            for _ in range(differential.PIPELINES_PER_ROUND):
                differential.compare_pipeline(generator, expected, actual)
            assert read_data(shared) == read_data(standalone)
            assert actual.events() == expected.events()


@pytest.mark.slow
@libraries.NEEDS_LIBRARIES
def test_job_queues_and_a_cache_work(tmp_path, port):
    with served(tmp_path, port, "--gateways", 3), libraries.Applications(f"127.0.0.1:{port}", tmp_path) as applications:
        for _ in range(3 * len(differential.SEEDS)):
            applications.play_round()
        with Raw(("127.0.0.1", port)) as c:
            applications.assert_each_job_ran_once(c)
        assert not [log.name for log in tmp_path.glob("*.log") if "Error" in log.read_text()]


def test_a_stop_during_a_shutdown_that_fails_is_not_lost(tmp_path, port):
    with served(tmp_path, port, "--gateways", 2, directives='save ""\nshutdown-timeout 3\nrepl-diskless-sync-delay 0') as (tool, _):
        with Raw(("127.0.0.1", port + 1)) as replica, Raw(("127.0.0.1", port)) as c:
            replica.send(b"PSYNC ? -1\r\n")    # It acknowledges nothing, so SHUTDOWN waits for it.
            wait_until(lambda: field(port + 1, "connected_slaves") == "1" and field(port + 1, "rdb_bgsave_in_progress") == "0", 30)
            assert c.cmd("SET", "a", 1) == b"OK"
            dump = tmp_path / f"data/nodes/{port + 1}/dump.rdb"
            dump.unlink(missing_ok=True)
            dump.mkdir()
            c.send(b"SHUTDOWN SAVE\r\n")
            wait_until(lambda: b"shutdown_in_milliseconds" in ask(port + 1, "INFO", "server"), 30)
            tool.terminate()
            assert tool.wait(25) == 0
