"""Runs the examples of docs/clients.md, docs/scaling.md and docs/security.md, and the
benchmark example of docs/performance.md, exactly as the pages print them except for ports and addresses."""

import pathlib
import re
import shutil
import sys

import pytest

from guide import Shell, answers, ask, blocks, own_ports, page
from harness import ROOT, Raw, free_ports, wait_until
from loads import go_build

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli")]
PRODUCTION = "docs/production-cluster.md"
HAPROXY = shutil.which("haproxy") or shutil.which("/usr/sbin/haproxy")


@pytest.fixture
def shell_on(tmp_path):
    """Returns a function that creates the shell, given the substitution of the page's ports."""
    shells = []

    def create(exchange):
        shells.append(Shell(tmp_path, exchange))
        return shells[-1]
    yield create
    for shell in shells:
        shell.finish()


def programs(shell, title):
    """Command lines that run the Python program of a section and, if Go is installed, its Go program."""
    for language, name in (("python", "example.py"), ("go", "main.go")):
        source, = blocks("docs/clients.md", title, language)
        (shell.folder / name).write_text(re.sub(*shell.port_of, source))
    found = ["%s example.py" % sys.executable]
    if shutil.which("go"):
        go_build(shell.folder, str(shell.folder / "main.go"), "example")
        found.append("./example")
    return found


@pytest.mark.slow
def test_clients_fall_back_to_the_master_when_the_replica_is_stale_or_down(shell_on):
    (master, replica, _), exchange = own_ports(7101, 7102, 7103)
    shell = shell_on(exchange)
    examples = programs(shell, "Reading from replicas")
    start, use, _ = blocks("docs/replication.md", "Quick start")
    shell.paste(start + use + blocks("docs/clients.md", "Reading from replicas")[0])
    for example in examples:
        wait_until(lambda example=example: shell(example) == "hello from the replica\n", 30)

    assert ask(master, "ACL", "SETUSER", "default", "-psync", "-sync") == b"OK"      # replicas cannot reconnect
    assert ask(master, "CLIENT", "KILL", "TYPE", "replica") == 2
    wait_until(lambda: str(ask(replica, "GET", "greeting")).startswith("STALE"), 20)
    assert {shell(example) for example in examples} == {"hello from the master\n"}

    shell("redis-cli -p 7102 SHUTDOWN NOSAVE")
    wait_until(lambda: not answers(replica), 20)
    assert {shell(example + " 2>/dev/null") for example in examples} == {"hello from the master\n"}


@pytest.mark.slow
def test_clients_find_the_master_through_sentinel_before_and_after_a_failover(shell_on):
    ports, exchange = own_ports(7201, 7202, 7203, 7211, 7212, 7213)
    shell = shell_on(exchange)
    examples = [example + " 2>/dev/null" for example in programs(shell, "Finding the master through Sentinel")]
    start, failover, _ = blocks("docs/sentinel.md", "Quick start")
    shell.paste(start)
    said = [shell(example) for example in examples]
    promoted = shell.paste(failover).split()[-1].encode()
    # redis-py reads SENTINEL MASTERS, which shows the new address only when the failover has ended.
    wait_until(lambda: all(promoted in ask(p, "SENTINEL", "MASTER", "mymaster")[:6] for p in ports[3:]), 60)
    said += [shell(example) for example in examples]
    assert said == ["visits: %d\n" % (i + 1) for i in range(len(said))]
    assert ask(int(promoted), "GET", "visits") == b"%d" % len(said)


@pytest.mark.slow
def test_cluster_clients_read_from_replicas_and_the_scaling_commands_work(shell_on):
    base = -(-free_ports(16) // 10)
    ports = [base * 10 + i for i in range(1, 7)]
    shell = shell_on((r"\b700(?=[1-6]\b|\{)", str(base)))
    examples = programs(shell, "Using a cluster")
    shell.paste("".join(blocks("docs/cluster.md", "Quick start")[:2]))
    replicas = [p for p in ports if ask(p, "ROLE")[0] == b"slave"]
    wait_until(lambda: all(b"link_status:up" in ask(p, "INFO", "replication") for p in replicas), 30)
    for example in examples:
        assert [ask(p, "CONFIG", "RESETSTAT") for p in replicas] == [b"OK"] * 3

        def read_from_a_replica(example=example):
            assert shell(example) == "cart: 3 12.50\npossibly stale: 3 12.50\n"
            return any(re.search(rb"cmdstat_m?get:calls=[1-9]", ask(p, "INFO", "commandstats")) for p in replicas)
        wait_until(read_from_a_replica, 30, 0.2)

    doctor, errors, explain, analyse, lag, load, plan = map(shell, page("docs/scaling.md", "Common mistakes"))
    assert "checks" in doctor and "errorstat_CROSSSLOT" in errors and "CROSSSLOT" in explain
    assert "cart:7" in analyse and "online" in lag and "3 shards, 6 nodes" in load and "cpu" in plan


@pytest.mark.slow
def test_hash_tags_can_be_checked_on_a_standalone_server(shell_on):
    (port,), exchange = own_ports(6379)
    shell = shell_on(exchange)
    shell("ouro-server --port 6379 --bind 127.0.0.1 &")
    wait_until(lambda: answers(port), 20)
    assert ask(port, "MSET", *[word for i in range(100) for word in ("{cart}:%d" % i, "x")]) == b"OK"
    assert "{cart}" in shell(*page("docs/scaling.md", "Designing hash tags"))
    wait_until(lambda: "load" in shell(*page("docs/scaling.md", "When to scale")).lower(), 30, 0.2)


@pytest.mark.slow
@pytest.mark.skipif(not HAPROXY, reason="no haproxy")
def test_a_server_becomes_three_nodes_behind_haproxy_and_gains_a_shard(shell_on, tmp_path):
    """Each host is a loopback address and a directory with the package's configuration. A function stands in for systemd."""
    first = free_ports(3)
    local = {"10.0.0.": "127.0.1.", "6379": str(first), "7000": str(first + 1), "9121": str(first + 2),
             "/etc/ouro": ".", "/var/lib/ouro": ".", "sudo ": ""}
    shell = shell_on((r"10\.0\.0\.|\b(6379|7000|9121)\b|/(etc|var/lib)/ouro|sudo ", lambda match: local[match[0]]))
    configure, join = blocks("docs/scaling.md", "Three nodes")
    (http,), (proxy,) = blocks(PRODUCTION, "Starting from an existing server", "conf"), blocks(PRODUCTION, "HAProxy", "haproxy")
    packaged = re.sub(*shell.port_of, pathlib.Path(ROOT, "tools/install/ouro.conf").read_text())
    systemd = """systemctl() {
        [ ! -f pid ] || kill "$(cat pid)"
        flock . ouro-server ouro.conf --pidfile pid --bind 10.0.0.1 --bind-source-addr 10.0.0.1 --repl-diskless-sync-delay 0 &
    }\n"""

    def on_host(host, script):
        shell("cd %d; %s" % (host, (systemd + script).replace("10.0.0.1", "10.0.0.%d" % host)))

    for host in range(1, 6):
        (tmp_path / str(host)).mkdir()
        (tmp_path / str(host) / "ouro.conf").write_text(packaged)
        on_host(host, "echo '%s' >>ouro.conf" % http)
    on_host(1, "systemctl start")
    wait_until(lambda: shell("redis-cli -h 10.0.0.1 -p 6379 -n 9 SET greeting hello || true") == "OK\n", 20, 0.1)
    # The guide's directives are those that the command prints for such a server.
    printed = shell(page("docs/scaling.md", "Three nodes")[0].replace("127.0.0.1", "10.0.0.1") + " --node-port 7000").splitlines()
    missing = [line for line in re.sub(*shell.port_of, configure).splitlines()[2:-2] if line not in printed]
    assert missing == ["requirepass PASSWORD", "cluster-secret SECRET"], "loopback addresses need neither"
    for host in range(5, 0, -1):
        on_host(host, configure)
    assert "; safe to lose any one host" in shell.paste(join)

    shell.env["REDISCLI_AUTH"] = "PASSWORD"
    (tmp_path / "haproxy.cfg").write_text(re.sub(*shell.port_of, proxy))
    shell(HAPROXY + " -db -f haproxy.cfg >haproxy.log 2>&1 &")
    wait_until(lambda: all("node%d is stopping" % i in shell("cat haproxy.log || true") for i in (2, 3)), 30, 0.1)
    with Raw(("127.0.1.1", first)) as client:
        assert client.cmd("AUTH", "PASSWORD") == client.cmd("SELECT", 9) == b"OK"
        resizes = blocks(PRODUCTION, "Adding a shard") + blocks("docs/scaling.md", "More shards")
        for block, nodes in zip(resizes, (5, 3), strict=True):
            assert "The cluster has %d nodes" % nodes in shell.paste(block)
            assert client.cmd("GET", "greeting") == b"hello"
    write = "redis-cli -p 6379 -n 9 SET greeting hello GET || true"
    wait_until(lambda: shell(write) == "hello\n", 30, 0.1)
    on_host(1, 'kill -9 "$(cat pid)"')
    wait_until(lambda: shell(write) == "hello\n", 60, 0.1)


def test_the_users_of_the_security_page_have_only_their_permissions(shell_on):
    (port,), exchange = own_ports(6379)
    shell = shell_on(exchange)
    (shell.folder / "users.conf").write_text(*blocks("docs/security.md", "Authentication and permissions", "conf"))
    shell("ouro-server users.conf --port 6379 --bind 127.0.0.1 &")
    wait_until(lambda: "NOAUTH" in shell("redis-cli PING || true"), 20)
    with Raw(("127.0.0.1", port)) as c:
        assert c.cmd("AUTH", "app", "APP-PASSWORD") == b"OK" and c.cmd("SET", "app:1", "x") == b"OK"
        for command in ("GET other", "FLUSHALL", "KEYS *", "INFO", "CONFIG GET dir"):
            assert c.cmd(*command.split()).startswith("NOPERM"), command
        assert c.cmd("AUTH", "metrics", "METRICS-PASSWORD") == b"OK" and b"ouro_version" in c.cmd("INFO")
        assert c.cmd("GET", "app:1").startswith("NOPERM")
        assert c.cmd("AUTH", "default", "ADMIN-PASSWORD") == b"OK" and c.cmd("FLUSHALL") == b"OK"


@pytest.mark.slow
def test_the_benchmark_example(shell_on):
    _, exchange = own_ports(7601)
    shell = shell_on(exchange)
    example, = blocks("docs/performance.md", "Running your own benchmarks")
    short = example.replace("1000000", "1000").replace(" --mix", " -t 0.2 --mix").replace(" --rate", " -t 0.2 --rate")
    assert "<svg" in shell.paste(short + "wait; cat latency.svg\n")
