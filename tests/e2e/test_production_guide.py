"""Follows docs/production-cluster.md as the page prints it. Each host is a loopback address, and the test stands in for systemd."""

import base64
import re
import shutil
import urllib.request

import pytest
from redis.cluster import RedisCluster

from guide import Shell, blocks, page, section
from harness import Raw, free_ports, wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow, pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli")]
PAGE = "docs/production-cluster.md"
BACKUP = "7. Back up, and rehearse a restore"
HAPROXY = shutil.which("haproxy") or shutil.which("/usr/sbin/haproxy")


class Hosts:
    def __init__(self, folder):
        self.gateway, self.port, self.http = range(first := free_ports(3), first + 3)
        local = {"10.0.0.": "127.0.2.", "6379": self.gateway, "7000": self.port, "9121": self.http, "/etc/ouro": folder / "tls",
                 "/var/lib/ouro-archive": folder / "archive"}
        self.shell = Shell(folder, (r"10\.0\.0\.|\b(6379|7000|9121)\b|/etc/ouro|/var/lib/ouro-archive", lambda match: str(local[match[0]])))
        self.shell.env["REDISCLI_AUTH"] = "ADMIN-PASSWORD"
        self.common, self.own = blocks(PAGE, "2. Write the configuration", "conf")

    def start(self, *hosts):
        self.shell("mkdir -p /etc/ouro; cat >/etc/ouro/cluster.conf <<END\n%srepl-diskless-sync-delay 0\nEND" % self.common)
        for host in hosts:
            self.shell("mkdir -p {0}; cd {0}; [ -f conf ] || cat >conf <<END\n{1}END\nflock . ouro-server conf --pidfile pid --logfile log &".format(
                host, self.own.replace("10.0.0.1", "10.0.0.%d" % host)))

    def stop(self, host, signal):
        self.shell("kill -%s $(cat %d/pid); flock %d true" % (signal, host, host))

    def master(self):
        return next(host for host in (1, 2, 3) if self.shell("redis-cli -h 10.0.0.%d -p 7000 ROLE || true" % host).startswith("master"))

    def await_status(self, host, state):
        wait_until(lambda: "CLUSTER " + state in self.shell("ouro-slots status 10.0.0.%d:7000 || true" % host), 90, 0.5)

    def await_greeting(self):
        write, = blocks(PAGE, "5. Give applications one address")
        wait_until(lambda: self.shell(write.strip() + " GET || true") == "hello\n", 60, 0.1)


@pytest.fixture
def hosts(tmp_path):
    made = Hosts(tmp_path)
    yield made
    made.shell.finish()


@pytest.mark.skipif(not HAPROXY, reason="no haproxy")
def test_three_nodes_survive_the_loss_of_a_host_and_gain_a_shard(hosts):
    shell = hosts.shell
    hosts.start(1, 2, 3)
    status = shell.paste(*blocks(PAGE, "4. Create the cluster"))
    assert "CLUSTER OK" in status and "; safe to lose any one host" in status

    shell("cat >haproxy.cfg <<END\n%sEND\n%s -db -f haproxy.cfg >haproxy.log 2>&1 &" % (
        *blocks("docs/reference/voters.md", "HAProxy", "haproxy"), HAPROXY))
    hosts.await_greeting()

    login = {"Authorization": "Basic " + base64.b64encode(b"metrics:METRICS-PASSWORD").decode()}
    scraper = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for host in (1, 2, 3):
        with scraper.open(urllib.request.Request("http://127.0.2.%d:%d/metrics" % (host, hosts.http), headers=login), timeout=30) as reply:
            assert b"\nredis_up 1\n" in reply.read()

    service = dict(re.findall(r"(?m)^    ([A-Z_]+)=(.*)", section(PAGE, BACKUP)))
    shell("ouro-slots archive %(NODE)s /var/lib/ouro-archive %(OPTIONS)s >archive.log 2>&1 &" % service)
    wait_until(lambda: "can be restored" in shell("cat archive.log || true"), 60, 0.1)
    verify, rehearse = (line.split(" ouro ", 1)[1].removesuffix(" >/dev/null") for line in page(PAGE, BACKUP) if " * * * " in line)
    wait_until(lambda: "Keys: 1," in shell(rehearse.replace("-5m", "-3s") + " || true"), 60, 0.5)
    assert "restorable" in shell(verify)

    for signal in ("TERM", "KILL"):
        lost = hosts.master()
        hosts.stop(lost, signal)
        hosts.await_greeting()
        hosts.await_status(lost % 3 + 1, "DEGRADED")
        hosts.start(lost)
        hosts.await_status(lost, "OK")

    with Raw(("127.0.0.1", hosts.gateway)) as client:
        assert client.cmd("AUTH", "app", "APP-PASSWORD") == b"OK"
        hosts.start(4, 5)
        wait_until(lambda: shell("for i in 4 5; do redis-cli -h 10.0.0.$i -p 7000 PING || true; done") == "PONG\n" * 2, 30)
        assert "The cluster has 5 nodes" in shell.paste(*blocks(PAGE, "9. Add capacity"))
        assert client.cmd("GET", "greeting") == b"hello"
    with RedisCluster("127.0.2.4", hosts.port, username="app", password="APP-PASSWORD") as client:
        assert client.get("greeting") == b"hello"


@pytest.mark.skipif(not shutil.which("openssl"), reason="no openssl")
def test_the_variant_with_tls(hosts):
    names = re.search("subjectAltName=[^`]*", section(PAGE, "With TLS"))[0]
    hosts.shell.paste(re.sub("subjectAltName=[^']*", names, blocks("docs/tls.md", "Quick start")[0]))
    (hosts.own,), options = blocks(PAGE, "With TLS", "conf"), page(PAGE, "With TLS")[-1]
    hosts.start(1, 2, 3)
    create = re.sub(r"(?m)^ouro-slots .*", lambda line: line[0] + " " + options, *blocks(PAGE, "4. Create the cluster"))
    assert "; safe to lose any one host" in hosts.shell.paste(create)
    write, = blocks(PAGE, "5. Give applications one address")
    for host in "123":
        through_gateway = write.replace("redis-cli -h 127.0.0.1", "redis-cli %s -h 10.0.0.%s" % (options, host))
        wait_until(lambda through_gateway=through_gateway: hosts.shell(through_gateway) == "OK\n", 30, 0.1)
