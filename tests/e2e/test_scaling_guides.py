"""Runs the examples of docs/clients.md, docs/scaling.md, docs/security.md and docs/production-cluster.md, and the
benchmark example of docs/performance.md, exactly as the pages print them except for ports and addresses."""

import os
import pathlib
import re
import shutil
import select
import signal
import sys

import pytest
from redis.cluster import RedisCluster

from guide import Shell, answers, ask, blocks, own_ports, page, section
from harness import ROOT, Raw, free_ports, wait_until
from loads import go_build

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli")]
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
    (http,), (proxy,) = (blocks("docs/reference/voters.md", "HAProxy", language) for language in ("conf", "haproxy"))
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
    assert missing == ["requirepass PASSWORD", "masterauth PASSWORD"], "loopback addresses need no password"
    for host in range(5, 0, -1):
        on_host(host, configure)
    assert "; safe to lose any one host" in shell.paste(join)

    shell.env["REDISCLI_AUTH"] = "PASSWORD"
    (tmp_path / "haproxy.cfg").write_text(re.sub(*shell.port_of, proxy))
    shell(HAPROXY + " -db -f haproxy.cfg >haproxy.log 2>&1 &")
    wait_until(lambda: all("node%d is stopping" % i in shell("cat haproxy.log || true") for i in (2, 3)), 30, 0.1)
    with Raw(("127.0.1.1", first)) as client:
        assert client.cmd("AUTH", "PASSWORD") == client.cmd("SELECT", 9) == b"OK"
        for block, nodes in zip(blocks("docs/scaling.md", "More shards"), (5, 3)):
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
        assert c.cmd("AUTH", "admin", "ADMIN-PASSWORD") == b"OK" and c.cmd("FLUSHALL") == b"OK"


@pytest.mark.slow
def test_the_production_cluster_survives_the_loss_of_a_host(shell_on, tmp_path):
    """The three hosts are loopback addresses, and the test starts the nodes instead of systemd."""
    name, first = "docs/production-cluster.md", free_ports(2)
    local = {"10.0.0.": "127.0.0.", "/etc/ouro": str(tmp_path), "7000": str(first), "7001": str(first + 1)}
    shell = shell_on((r"10\.0\.0\.|/etc/ouro|\b700[01]\b", lambda match: local[match.group(0)]))
    common, own = blocks(name, "2. Write the configuration", "conf")
    (tmp_path / "cluster.conf").write_text(common)
    nodes = [("127.0.0.%d" % host, first + i) for host in (1, 2, 3) for i in (0, 1)]
    for i, (host, port) in enumerate(nodes):
        text = re.sub(*shell.port_of, own).replace("127.0.0.1", host).replace("port %d" % first, "port %d" % port)
        (tmp_path / ("%d.conf" % i)).write_text(text)
        shell("mkdir %d && ouro-server %d.conf --dir %d &" % (i, i, i))
    for node in nodes:
        wait_until(lambda node=node: "NOAUTH" in shell("redis-cli -h %s -p %d PING || true" % node), 20)

    def admin(node, *command):
        with Raw(node) as c:
            assert c.cmd("AUTH", "ADMIN-PASSWORD") == b"OK"
            return c.cmd(*command)
    shell.paste(*blocks(name, "4. Create the cluster"))
    assert "; safe to lose any one host" in shell("REDISCLI_AUTH=ADMIN-PASSWORD ouro-slots status 10.0.0.1:7000")
    roles = {node: admin(node, "ROLE") for node in nodes}
    assert len({host for (host, _), role in roles.items() if role[0] == b"master"}) == 3
    assert all(role[1].decode() != host for (host, _), role in roles.items() if role[0] == b"slave")
    assert admin(nodes[0], "CLUSTER", "BALANCE", "RUN") == b"OK", "the user copy has the permissions for balancing"
    assert shell.paste(*blocks(name, "6. Connect and test")) == "OK\n"
    with RedisCluster(*nodes[0], username="app", password="APP-PASSWORD") as client:
        assert client.get("greeting") == b"hello"

    wait_until(lambda: sum(admin(node, "DBSIZE") for node in nodes) == 2, 20)

    def signal_host(host, number):
        for pid in [re.search(rb"process_id:(\d+)", admin(node, "INFO", "server"))[1] for node in nodes if node[0] == host]:
            with open(os.pidfd_open(int(pid)), "rb") as process:
                os.kill(int(pid), number)
                wait_until(lambda: select.select([process], [], [], 1)[0], 60, what="the node exits")

    # One host reboots, and then the host that took over from it fails.
    rebooted, lost = (next(node[0] for node in nodes if roles[node][0] == role and admin(node, "DBSIZE"))
                      for role in (b"master", b"slave"))
    shell.env["REDISCLI_AUTH"] = "ADMIN-PASSWORD"
    signal_host(rebooted, signal.SIGTERM)
    for i, node in enumerate(nodes):
        if node[0] == rebooted:
            shell("ouro-server %d.conf --dir %d &" % (i, i))
    wait_until(lambda: "CLUSTER OK" in shell("ouro-slots status %s:%d || true" % (lost, first)), 90, 0.5)
    signal_host(lost, signal.SIGKILL)
    wait_until(lambda: "CLUSTER DEGRADED" in shell("ouro-slots status %s:%d || true" % (rebooted, first)), 60, 0.5)
    wait_until(lambda: any(admin(node, "GET", "greeting") == b"hello" for node in nodes if node[0] != lost), 60, 0.1)


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("openssl"), reason="no openssl")
def test_the_production_cluster_with_tls(shell_on, tmp_path):
    """One node on each host is enough to show that the tools, the bus and redirects use TLS."""
    name = "docs/production-cluster.md"
    local = {"10.0.0.": "127.0.0.", "/etc/ouro": str(tmp_path / "tls"), "7000": str(free_ports(1))}
    shell = shell_on((r"10\.0\.0\.|/etc/ouro|\b7000\b", lambda match: local[match.group(0)]))
    names = re.search("subjectAltName=[^`]*", section(name, "With TLS"))[0]
    shell.paste(re.sub("subjectAltName=[^']*", names, blocks("docs/tls.md", "Quick start")[0]))
    (tmp_path / "tls/cluster.conf").write_text(blocks(name, "2. Write the configuration", "conf")[0])
    (own,), options = blocks(name, "With TLS", "conf"), page(name, "With TLS")[-1]
    for host in "123":
        shell("mkdir %s; ouro-server - --dir %s <<END &\n%sEND" % (host, host, own.replace("10.0.0.1", "10.0.0." + host)))
    shell.env["REDISCLI_AUTH"] = "ADMIN-PASSWORD"
    shell("ouro-slots create 10.0.0.{1,2,3}:7000 " + options)
    write = blocks(name, "6. Connect and test")[0].replace("redis-cli", "redis-cli " + options)
    wait_until(lambda: shell(write) == "OK\n", 30, 0.1)


@pytest.mark.slow
def test_the_benchmark_example(shell_on):
    _, exchange = own_ports(7601)
    shell = shell_on(exchange)
    example, = blocks("docs/performance.md", "Running your own benchmarks")
    short = example.replace("1000000", "1000").replace(" --mix", " -t 0.2 --mix").replace(" --rate", " -t 0.2 --rate")
    assert "<svg" in shell.paste(short + "wait; cat latency.svg\n")
