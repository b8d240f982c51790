"""Whatever used a standalone server keeps working after it has become three nodes, and missed steps are named."""

import binascii
import contextlib
import itertools
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess

import pytest

from archive_harness import Archiver, listing, restore
from cluster import REDIS_SERVER, VALKEY_SERVER
from discovery_harness import fields
from gateway_harness import frozen, gateway_cluster
from guide import Shell
from harness import BACKEND, ROOT, Closed, Raw, Server, encode, free_port, free_ports, wait_no_snapshot, wait_until
from replication_harness import Proxy
from secret_harness import SECRET
from slots_tool import TOOL, slots, slots_json
from tls_harness import at, context
from transfer_harness import contents, make_fixture, repeating  # noqa: F401

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots"),
              pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli")]
BASE = "dir {dir}\nrepl-diskless-sync-delay 0\nsave 3600 1\nshutdown-on-sigterm failover\n"
CLUSTER = "cluster-enabled yes\ncluster-voter yes\ncluster-databases 16\ncluster-node-timeout 5000\n"


class Host(Server):
    """A server that has its own loopback address, and all of its directives in a file."""

    def __init__(self, number, port, conf, password=None, args=(), program=None):
        self.ip, self.password, self.program = "127.0.1.%d" % number, password, program
        super().__init__(args, "bind %s\nbind-source-addr %s\nport %d\n%s" % (self.ip, self.ip, port, conf), plain_args=True)
        self.port, self.address = port, "%s:%d" % (self.ip, port)

    def argv(self):
        argv = super().argv()
        return [self.program, *argv[1:-2 if BACKEND else None]] if self.program else argv     # Only Ouro has --io-backend.

    def raw(self, port=None, **options):
        c = Raw((self.ip, port or self.port), **options)
        if self.password:
            c.cmd("AUTH", *self.password)
        return c

    def cmd(self, *args, port=None):
        with self.raw(port) as c:
            return c.cmd(*args)

    def wait_ready(self, timeout=60):
        def ready():
            assert self.alive(), self.output()
            with contextlib.suppress(OSError, Closed):
                return not str(self.cmd("PING")).startswith("LOADING")
        wait_until(ready, timeout)

    def kill(self):
        """A clean stop would first hand over to a replica."""
        self.may_die = self.may_die or self.alive()
        self.stop(signal.SIGKILL)

    def restart(self, lines=""):
        self.stop()
        with open(self.conf_path, "a") as file:
            file.write(lines)
        self.start()


@pytest.fixture(name="hosts")
def hosts_fixture():
    """hosts(...) starts a Host. All use the client port `hosts.port`, and have the ports from `hosts.node_port` on for the cluster."""
    with contextlib.ExitStack() as stack:
        def make(number, conf="", port=None, base=BASE, kind=Host, **options):
            host = kind(number, port or make.port, base + conf, **options)
            stack.callback(host.finish)
            stack.callback(host.kill)
            return host.start()
        make.port, make.node_port = free_port(), free_ports(2)
        make.converted = "port %d\ngateway-port %d\n%s" % (make.node_port, make.port, CLUSTER)
        make.nodes = lambda *listed: ",".join("%s:%d" % (host.ip, make.node_port) for host in listed)
        yield make


def follows(master):
    return "replicaof %s %d\n" % (master.ip, master.port)


def await_copies(master, *replicas):
    def in_sync():
        offset = int(master.info("replication")["master_repl_offset"])
        return all(info["master_link_status"] == "up" and int(info["slave_repl_offset"]) >= offset
                   for info in (replica.info("replication") for replica in replicas))
    wait_until(in_sync, 60)


def fill_every_slot(master):
    """A server with keys in all slots has a whole cluster to itself as soon as it restarts in cluster mode."""
    keys = {binascii.crc_hqx(key, 0) % 16384: key for key in (b"%d" % i for i in range(200000))}
    assert len(keys) == 16384 and master.cmd("MSET", *[word for key in keys.values() for word in (key, 1)]) == b"OK"


def start_sentinels(hosts, master, n, conf="", program=None):
    port = free_port()
    monitor = "dir {dir}\nsentinel monitor main %s %d %d\nsentinel down-after-milliseconds main 10000\n"
    sentinels = [hosts(i + 1, monitor % (master.ip, master.port, n // 2 + 1) + conf, port, "", args=["--sentinel"], program=program)
                 for i in range(n)]
    wait_until(lambda: master.cmd("PUBSUB", "NUMSUB", "__sentinel__:hello")[1] == n, 60)
    return sentinels


def follow_steps(printed, directory, servers, passwords=()):
    """Runs the commands of each step, and restarts the server that it names."""
    values = {"sudo ": "", "'SECRET'": SECRET, **dict(passwords)}
    shell = Shell(directory, ("|".join(values), lambda match: values[match[0]]))
    steps = re.findall(r"(?ms)^# \d+\. (.*?)$(.*?)(?=^# \d|^ouro-slots: |\Z)", printed)
    exports = ""
    try:
        for text, commands in steps:
            said = shell.paste(exports + commands + "\n")
            exports += "".join(re.findall(r"(?m)^export .*\n", commands))
            for server in servers:
                if text.startswith("On %s," % server.ip):
                    server.restart()
    finally:
        shell.finish()
    return said


def test_the_printed_steps_convert_a_full_deployment_without_losing_a_write(hosts, make, tmp_path):
    tls_port, admin = free_port(), ("admin", "secret")
    conf = ("user default off\nuser admin on >secret ~* &* +@all\nuser app on >secret ~app:* +@all -@dangerous\n"
            "user copy on >secret +psync +replconf +ping +info\nunixsocket {dir}/socket\ntls-port %d\ntls-cert-file %s\n"
            "tls-key-file %s\ntls-ca-cert-file %s\n" % (tls_port, at("server.crt"), at("server.key"), at("ca.crt")))
    conf += "masteruser copy\nmasterauth secret\n"
    master = hosts(1, conf, password=admin)
    servers = [master, *(hosts(i, conf + follows(master), password=admin) for i in (2, 3))]
    fill_every_slot(master)
    await_copies(*servers)
    sentinels = start_sentinels(hosts, master, 3, "sentinel auth-user main admin\nsentinel auth-pass main secret\n")
    wait_until(lambda: all(len(s.cmd("SENTINEL", "REPLICAS", "main")) == 2 for s in sentinels), 60)

    def connect(server, way):
        c = Raw(server.dir + "/socket" if way == "unix" else (server.ip, tls_port if way == "tls" else server.port), timeout=60)
        if way == "tls":
            c.socket = context().wrap_socket(c.socket, server_hostname="localhost")
        return c

    def writer(server, way):
        """Every client tries to write, also those of the replicas, so that a second master would lose a write."""
        def write():
            key = "app:%d" % next(numbers)
            with contextlib.suppress(OSError, Closed), connect(server, way) as c:
                if c.cmd("AUTH", "app", "secret") == b"OK" and c.cmd("MSET", key, 1, key + "b", 1) == b"OK":
                    acknowledged[server, way].append(key)
        return repeating(write, 0.1)

    def await_writes(clients):
        before = {client: len(acknowledged[client]) for client in clients}
        wait_until(lambda: all(len(acknowledged[client]) > before[client] for client in clients), 60, what=str(before))

    numbers, acknowledged = itertools.count(), {client: [] for client in itertools.product(servers, ["tcp", "tls", "unix"])}
    login, path = ["--user", "admin", "-a", "secret"], tmp_path / "archive"
    with Archiver(master.address, path, *login) as archiver, Archiver(sentinels[0].address, tmp_path / "second", *login) as second:
        archiver.said("can be restored")
        second.said("can be restored")
        with contextlib.ExitStack() as load:
            for client in acknowledged:
                load.enter_context(writer(*client))
            await_writes([client for client in acknowledged if client[0] is master])
            files = [pathlib.Path(host.conf_path).read_text() for host in servers]
            printed = slots("preflight", master.address, *login, "--node-port", hosts.node_port, "--no-discovery")
            assert files == [pathlib.Path(host.conf_path).read_text() for host in servers] and not re.search("(?<!cluster-)secret", printed)
            assert printed.count("cluster-secret 'SECRET'") == 3 and "masterauth" not in printed
            said = follow_steps(printed, tmp_path, servers, {"YOUR-PASSWORD": "secret"})
            assert "CLUSTER OK" in said and "safe to lose any one host" in said and not re.search("gateway(?!-sync)", said), printed + said
            await_writes(acknowledged)
        keys = [key for written in acknowledged.values() for key in written]
        assert master.cmd("EXISTS", *keys) == len(keys)
        assert not any(sentinel.cmd("SENTINEL", "MASTERS") for sentinel in sentinels)
        with connect(servers[1], "unix") as c:
            assert c.cmd("AUTH", "app", "secret") == b"OK" and c.cmd("GET", "0").startswith("NOPERM")

        for recorder in archiver, second:
            recorder.mark()
            restore(recorder.path, copy := make())
            assert copy.nodes[0].cmd("DBSIZE") == master.cmd("DBSIZE") and copy.nodes[0].cmd("EXISTS", *keys) == len(keys)
            assert not listing(recorder.path)["flushes"]


def test_the_printed_steps_keep_unsaved_data_and_settings_and_add_new_hosts(hosts, tmp_path):
    servers = []
    for i in 1, 2, 3:
        (users := tmp_path / ("my users%d" % i)).write_text("user default on >secret ~* &* +@all -debug")
        servers.append(hosts(i, "save ''\ndatabases 20\naclfile '%s'\n" % users, password=["secret"]))
    master = servers[0]
    with master.raw() as c:
        assert c.cmd("SELECT", 19) == c.cmd("SET", "k", "v") == c.cmd("CONFIG", "SET", "maxmemory", "99mb") == b"OK"
    arguments = ["preflight", master.address, "-a", "secret", "--node-port", hosts.node_port]
    assert "NEW-HOST-2" in slots(*arguments)
    steps = slots_json(*arguments, servers[1].ip, servers[2].ip)[-1]["steps"]
    assert [step["host"] for step in steps if "host" in step] == [server.ip for server in reversed(servers)]
    for step in steps:
        host = next((server for server in servers if server.ip == step.get("host")), master)
        commands = step["commands"].replace(master.conf_path, host.conf_path).replace("users1", "users%d" % (servers.index(host) + 1))
        subprocess.run(["bash", "-ec", commands.replace("sudo ", "").replace("SECRET", SECRET).replace("ouro-slots", TOOL)],
                       env={**os.environ, "REDISCLI_AUTH": "secret"}, check=True, timeout=120)
        if "host" in step:
            host.restart()
    with servers[2].raw() as c:
        assert c.cmd("SELECT", 19) == b"OK" and c.cmd("GET", "k") == b"v"
    assert master.config("maxmemory") == str(99 << 20)
    assert "cluster node already" in slots(*arguments, code=1)


@pytest.mark.parametrize("role_is_saved, persistence", [(True, ""), (False, "appendonly yes\n")], ids=["snapshots", "aof"])
def test_former_replicas_join_with_the_directives_of_the_guide(hosts, tmp_path, role_is_saved, persistence):
    master = hosts(1, persistence)
    replicas = [hosts(i, persistence + (follows(master) if role_is_saved else "")) for i in (2, 3)]
    for replica in replicas:
        assert replica.cmd("REPLICAOF", master.ip, master.port).startswith(b"OK")
    assert master.cmd("MSET", "a", 1, "b", 2) == b"OK"
    await_copies(master, *replicas)
    with Archiver(master.address, tmp_path / "archive") as archiver:
        archiver.said("can be restored")
        for replica in replicas:
            replica.restart(hosts.converted)
        if role_is_saved:
            replicas[0].restart()
            assert "still a standalone master" in slots("ensure", hosts.nodes(*replicas), code=1)
        assert master.cmd("SET", "late", 3) == b"OK"
        master.stop()
        archiver.said("a gap begins")
        master.restart(hosts.converted)
        archiver.said("continues: ")
        listed = hosts.nodes(*replicas, master)
        assert "Empty the former replica" in slots("ensure", listed, "--dry-run")
        assert replicas[0].cmd("DBSIZE", port=hosts.node_port) == 2
        slots("ensure", listed, "--wait", 60)
        assert [host.cmd("MGET", "a", "b", "late") for host in replicas] == [[b"1", b"2", b"3"]] * 2
        assert [host.cmd("DBSIZE", port=hosts.node_port) for host in replicas] == [3, 3]
        archiver.mark()
        assert not listing(tmp_path / "archive")["flushes"]


def test_a_copy_with_writes_of_its_own_is_named_at_once_and_kept(hosts):
    master, replica = hosts(1), hosts(2)
    assert replica.cmd("REPLICAOF", master.ip, master.port) == master.cmd("SET", "a", 1) == b"OK"
    await_copies(master, replica)
    assert replica.cmd("REPLICAOF", "NO", "ONE") == replica.cmd("SET", "own", 1) == master.cmd("SET", "b", "x" * 999) == b"OK"
    for host in replica, master:
        host.restart(hosts.converted)
    said = slots("ensure", hosts.nodes(master, replica), code=1)
    assert hosts.nodes(replica) + " (2 keys)" in said and "empty directories" in said
    assert replica.cmd("DBSIZE", port=hosts.node_port) == 2


def test_a_replica_with_the_writes_of_another_master_is_kept(hosts):
    """The first master has the higher offset, but the replica has followed a promoted server since."""
    master = hosts(1)
    promoted, replica = hosts(2, follows(master)), hosts(3, follows(master))
    assert master.cmd("SET", "a", 1) == b"OK"
    await_copies(master, promoted, replica)
    assert promoted.cmd("REPLICAOF", "NO", "ONE") == promoted.cmd("SET", "own", 1) == b"OK"
    assert replica.cmd("REPLICAOF", promoted.ip, promoted.port) == replica.cmd("CONFIG", "REWRITE") == b"OK"
    await_copies(promoted, replica)
    promoted.kill()
    assert master.cmd("SET", "b", "x" * 9999) == b"OK"
    for host in replica, master:
        host.restart(hosts.converted)
    assert "empty directories" in slots("ensure", hosts.nodes(master, replica), code=1)
    assert replica.cmd("DBSIZE", port=hosts.node_port) == 2


def test_a_former_replica_gets_the_slots_only_if_its_master_is_listed(hosts):
    master = hosts(1)
    replica = hosts(2, follows(master))
    assert master.cmd("SET", "a", 1) == b"OK"
    await_copies(master, replica)
    replica.restart(hosts.converted)
    master.kill()
    assert "which does not answer" in slots("ensure", hosts.nodes(replica), code=1)
    master.restart(hosts.converted)     # It has lost its data.
    assert "which is not listed" in slots("ensure", hosts.nodes(replica), code=1)
    with master.raw() as c:
        assert c.cmd("CLIENT", "SETNAME", "sentinel-dashboard") == b"OK"     # This application is not a Sentinel.
        slots("ensure", hosts.nodes(master, replica), "--wait", 60)
    assert master.cmd("GET", "a") == b"1"


def step_for(host, steps):
    return next(step for step in steps if step.get("host") == host)


@pytest.mark.parametrize("users", ["rewritten", "included", "aclfile"])
def test_the_printed_password_takes_effect_beside_a_saved_default_user(hosts, tmp_path, users):
    (tmp_path / "users").write_text("user default on nopass ~* &* +@all -keys\n")
    (tmp_path / "included").write_text("user default on nopass ~* &* +@all\n")
    lines = {"rewritten": "", "included": "include %s/included\n" % tmp_path, "aclfile": "aclfile %s/users\n" % tmp_path}
    master = hosts(1, "protected-mode yes\n" + lines[users])
    assert master.cmd("CONFIG", "REWRITE") == b"OK"
    password = "word" if users == "aclfile" else "two words"
    step = step_for("THIS-HOST", slots_json("preflight", master.address, "--node-port", hosts.node_port)[-1]["steps"])
    commands = step["commands"].replace("THIS-HOST", "127.0.1.9").replace("SECRET", SECRET).replace("PASSWORD", password)
    subprocess.run(["bash", "-ec", commands.replace("sudo ", "")], check=True, timeout=60)
    master.restart()
    with master.raw() as c:
        assert str(c.cmd("ACL", "WHOAMI")).startswith("NOAUTH") and c.cmd("AUTH", password) == b"OK"
        assert users != "aclfile" or c.cmd("KEYS", "*").startswith("NOPERM")


def test_the_printed_directives_have_each_host_s_own_address_and_those_of_the_guide(hosts):
    master = hosts(1, "bind 127.0.1.1 -192.0.2.1\nhttp-bind 127.0.0.1 -192.0.2.1\nreplica-announce-ip 192.0.2.1\n"
                      "requirepass secret\n", password=["secret"])
    steps = slots_json("preflight", master.address, "192.0.2.2", "2001:db8::3", "-a", "secret")[-1]["steps"]
    assert steps[0]["commands"] == "export REDISCLI_AUTH='YOUR-PASSWORD'\n"
    assert "bind" not in step_for("192.0.2.1", steps)["directives"]     # A server cannot bind an address twice.
    lines = step_for("2001:db8::3", steps)["directives"].splitlines()
    assert {"bind 2001:db8::3 127.0.0.1", "http-bind 2001:db8::3 127.0.0.1", "bind-source-addr 2001:db8::3",
            "replica-announce-ip 2001:db8::3"} <= set(lines)
    guide = pathlib.Path(ROOT, "docs/scaling.md").read_text().split("<<END\n")[1].split("END")[0]
    assert set(re.findall(r"(?m)^cluster-.*", guide.replace("SECRET", "'SECRET'"))) <= set(lines)


def test_missed_steps_are_named_with_their_node_and_remedy(hosts):
    conf = ("user copy on >secret +psync +replconf +ping +info\nmasteruser copy\nmasterauth secret\nunixsocket {dir}/socket\n"
            "tls-port %d\ntls-cert-file %s\ntls-key-file %s\ntls-ca-cert-file %s\n"
            % (free_port(), at("server.crt"), at("server.key"), at("ca.crt")))
    master, new = hosts(1, conf), hosts(2, conf + hosts.converted)
    assert master.cmd("SET", "a", 1) == b"OK"
    sentinel, = start_sentinels(hosts, master, 1)
    printed = slots("preflight", master.address, new.ip, "127.0.1.3", "--node-port", hosts.node_port)
    assert "can promote a second master" in " ".join(printed.replace("#", "").split())
    master.restart(hosts.converted)
    wait_until(lambda: b"name=sentinel-" in master.cmd("CLIENT", "LIST", port=hosts.node_port), 60)
    said = slots("ensure", hosts.nodes(master, new), code=1)
    assert "%s: A Sentinel on %s" % (hosts.nodes(master), sentinel.ip) in said and "SENTINEL REMOVE" in said
    assert sentinel.cmd("SENTINEL", "REMOVE", "main") == b"OK"
    wait_until(lambda: b"name=sentinel-" not in master.cmd("CLIENT", "LIST", port=hosts.node_port), 60)
    for said in slots("ensure", hosts.nodes(master, new)), slots("status", hosts.nodes(master), code=3):
        for remedy in "gateway-tls-port", "gateway-unixsocket %s/socket" % new.dir, "set masteruser and masterauth":
            assert remedy in said
    assert sentinel.cmd("SENTINEL", "MONITOR", "main", master.ip, master.port, 1) == b"OK"
    wait_until(lambda: "SENTINEL REMOVE" in slots("status", hosts.nodes(new), code=3), 60, 0.5)


@pytest.mark.parametrize("program", [
    pytest.param(None, id="ouro"), pytest.param(VALKEY_SERVER, id="valkey", marks=pytest.mark.skipif(not VALKEY_SERVER, reason="no VALKEY81"))])
def test_a_converted_master_stops_if_a_sentinel_has_replaced_it(hosts, program):
    master = hosts(1)
    replica = hosts(2, follows(master))
    fill_every_slot(master)
    await_copies(master, replica)
    wait_no_snapshot(master)
    assert master.cmd("SAVE") == b"OK"
    sentinel, = start_sentinels(hosts, master, 1, program=program)
    wait_until(lambda: sentinel.cmd("SENTINEL", "REPLICAS", "main"), 60)
    assert sentinel.cmd("SENTINEL", "SET", "main", "down-after-milliseconds", 1000) == b"OK"
    master.kill()
    wait_until(lambda: sentinel.cmd("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main")[0] == replica.ip.encode(), 60)
    assert sentinel.cmd("SENTINEL", "SET", "main", "down-after-milliseconds", 60000) == b"OK"   # A late reply must not cause a failback.
    assert replica.cmd("SET", "later", 1) == b"OK"
    master.port = hosts.node_port
    master.restart(hosts.converted)
    wait_until(lambda: str(master.cmd("SET", "lost", 1)).startswith("CLUSTERDOWN") and "has promoted" in master.output(), 60, 0.1)
    assert sentinel.cmd("SENTINEL", "REMOVE", "main") == b"OK"
    wait_until(lambda: b"name=sentinel-" not in master.cmd("CLIENT", "LIST"), 60)
    assert "%s, which is still a standalone master" % replica.address in slots("ensure", hosts.nodes(master), code=1)
    assert master.cmd("DBSIZE") >= 16384


@pytest.mark.parametrize("program", [None, REDIS_SERVER], ids=["ouro", "redis"])
def test_the_nodes_take_over_the_name_and_the_password_of_the_sentinels(hosts, tmp_path, program):
    master = hosts(1)
    servers = [master, *(hosts(i, follows(master)) for i in (2, 3))]
    assert master.cmd("SET", "a", 1) == b"OK"
    await_copies(*servers)
    sentinels = start_sentinels(hosts, master, 2, "requirepass hidden\n", program)
    for sentinel in sentinels:
        sentinel.password, sentinel.may_die = ["hidden"], True
    wait_until(lambda: all(len(s.cmd("SENTINEL", "REPLICAS", "main")) == 2 for s in sentinels), 60)
    arguments = ["preflight", master.address, "--node-port", hosts.node_port]
    printed = slots(*arguments)
    assert "give --sentinel-pass" in printed and "SENTINEL REMOVE" in printed and "discovery-port" not in printed
    arguments += ["--sentinel-pass", "hidden"]
    assert sentinels[1].cmd("SENTINEL", "MONITOR", "second", servers[2].ip, hosts.node_port + 1, 2) == b"OK"
    assert "monitors 2 masters" in slots(*arguments)
    assert sentinels[1].cmd("SENTINEL", "REMOVE", "second") == b"OK"

    printed = slots(*arguments)
    assert "hidden" not in printed and "replica-port" not in printed
    assert "in each application: %s:%d." % (servers[2].ip, sentinels[0].port) in printed
    assert "CLUSTER OK" in follow_steps(printed, tmp_path, servers, {"SENTINEL-PASSWORD": "hidden"})

    def connect(server):
        with contextlib.suppress(ConnectionRefusedError):     # until the bus has told it the master's gateway port
            return Raw((server.ip, sentinels[0].port))
    for server in servers:
        with wait_until(lambda: connect(server), 30, 0.1) as c:
            assert c.cmd("PING").startswith("NOAUTH") and c.cmd("AUTH", "hidden") == b"OK"
            assert c.cmd("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main") == [master.ip.encode(), b"%d" % hosts.port]


class TlsHost(Host):
    def raw(self, port=None, **options):
        c = Raw((self.ip, port or self.port), **options)
        c.socket = context().wrap_socket(c.socket, server_hostname="localhost")
        return c


@pytest.mark.parametrize("program", [None, REDIS_SERVER], ids=["ouro", "redis"])
def test_the_nodes_take_over_the_tls_port_of_the_sentinels(hosts, tmp_path, program):
    def tls(port):
        return ("port 0\ntls-port %d\ntls-replication yes\ntls-cert-file %s\ntls-key-file %s\ntls-ca-cert-file %s\n"
                % (port, at("server.crt"), at("server.key"), at("ca.crt")))
    master, port = hosts(1, tls(hosts.port), kind=TlsHost), free_port()
    servers = [master, *(hosts(i, tls(hosts.port) + follows(master), kind=TlsHost) for i in (2, 3))]
    assert master.cmd("SET", "a", 1) == b"OK"
    await_copies(*servers)
    assert servers[1].cmd("GET", "a") == b"1"     # The replicas have readers.
    monitor = "dir {dir}\nsentinel monitor main %s %d 2\n" % (master.ip, master.port)
    sentinels = [hosts(i, tls(port) + monitor, port, "", kind=TlsHost, args=["--sentinel"], program=program) for i in (1, 2, 3)]
    wait_until(lambda: all(len(s.cmd("SENTINEL", what, "main")) == 2 for s in sentinels for what in ("REPLICAS", "SENTINELS")), 60)
    for sentinel in sentinels:
        sentinel.may_die = True
    login = ["--tls", "--insecure", "--cert", at("client.crt"), "--key", at("client.key")]
    printed = slots("preflight", sentinels[0].address, *login, "--node-port", hosts.node_port)
    assert printed.count("discovery-tls-port %d\ndiscovery-name main\ngateway-replica-tls-port" % port) == 3, printed
    said = follow_steps(printed, tmp_path, servers)
    assert "CLUSTER OK" in said and not any(sentinel.alive() for sentinel in sentinels), printed + said

    def listed(server):
        with contextlib.suppress(OSError, Closed):
            return len(replicas := server.cmd("SENTINEL", "REPLICAS", "main", port=port)) == 2 and replicas
    for server in servers:
        replica = fields(wait_until(lambda: listed(server), 30, 0.1)[0])
        assert server.cmd("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main", port=port) == [master.ip.encode(), b"%d" % hosts.port]
        with next(s for s in servers if s.ip == replica["ip"]).raw(int(replica["port"])) as c:
            assert c.cmd("ROLE")[0] == b"slave" and c.cmd("GET", "a") == b"1"
    assert "CLUSTER OK" in slots("status", sentinels[1].address, *login)


def test_a_sentinel_that_the_new_password_locks_out_is_named(hosts):
    master = hosts(1)
    assert master.cmd("SET", "a", 1) == b"OK"
    start_sentinels(hosts, master, 1)
    master.port, master.password = hosts.node_port, ["secret"]
    master.restart(hosts.converted + "requirepass secret\nmasterauth secret\n")
    for command in "ensure", "status":
        wait_until(lambda: "SENTINEL REMOVE" in slots(command, hosts.nodes(master), "-a", "secret"), 30, 0.2)


def test_a_converted_master_behind_nat_keeps_serving_beside_its_sentinel(hosts):
    master = hosts(1, "bind 127.0.1.1 127.0.0.1\n")
    fill_every_slot(master)
    assert master.cmd("SAVE") == b"OK"
    master.port = hosts.node_port
    master.restart(hosts.converted + "user app on nopass ~* &* +@all -@dangerous\n")
    wait_until(lambda: master.cmd("SET", "key", 1) == b"OK", 60)
    with contextlib.closing(Proxy(hosts.port)) as nat, master.raw(hosts.port) as subscriber:
        subscriber.cmd("SUBSCRIBE", "__sentinel__:hello")
        after_a_failover = "sentinel monitor main 127.0.0.1 %d 1\nsentinel config-epoch main 1\nsentinel current-epoch 1\n" % nat.port
        hosts(2, "dir {dir}\n" + after_a_failover, free_port(), "", args=["--sentinel"])
        assert subscriber.read()[2].endswith(b",main,127.0.0.1,%d,1" % nat.port)
    for user, name, successor in ("default", "operator", ["127.0.1.3", 1]), ("app", "sentinel-1", ["127.0.1.3", 1]), \
            ("default", "sentinel-1", ["NO", "ONE"]):
        with master.raw(hosts.port) as c:
            assert c.cmd("AUTH", user, "x") and c.cmd("CLIENT", "SETNAME", name) == b"OK"
            assert c.cmd("REPLICAOF", *successor).startswith(("ERR", "NOPERM"))
    assert master.cmd("SET", "key", 2) == b"OK" and "has promoted" not in master.output()


def test_backups_and_outside_replicas_use_the_gateway_until_there_is_a_second_shard(make, tmp_path):
    with gateway_cluster(1, replicas=True, args=["--gateway-unixsocket", "socket", "--unixsocket", "other"]) as cluster:
        outsiders = [make(), make(program=REDIS_SERVER)]
        with Raw(cluster.nodes[1].dir + "/socket") as c, Raw(cluster.nodes[1].dir + "/other") as normal:
            assert c.cmd("MSET", *[word for i in range(100) for word in (i, i)]) == b"OK" and normal.cmd("GET", 1).startswith("MOVED")
            assert [c.cmd("MULTI"), c.cmd("REPLCONF", "capa", "eof")[:3], c.cmd("DISCARD")] == [b"OK", "ERR", b"OK"]
            for node, outsider in zip(cluster.nodes, outsiders):
                assert outsider.nodes[0].cmd("REPLICAOF", "127.0.0.1", node.gateway_port) == b"OK"
            wait_until(lambda: all(outsider.nodes[0].cmd("DBSIZE") == 100 for outsider in outsiders), 60)
            assert c.cmd("RENAME", 1, "renamed") == b"OK"
        expected = contents(cluster)
        for node, outsider in zip(cluster.nodes, outsiders):
            wait_until(lambda: outsider.nodes[0].cmd("EXISTS", "renamed"), 60)
            subprocess.run(["redis-cli", "-p", str(node.gateway_port), "--rdb", tmp_path / "copy.rdb"], check=True, timeout=60)
            slots("restore", tmp_path / "copy.rdb", (copy := make()).nodes[0].address)
            assert contents(copy) == expected
        with cluster.nodes[0].gateway() as c:     # Earlier requests of a pipeline are answered first.
            c.send(encode(["SUBSCRIBE", "news"]) + encode(["UNSUBSCRIBE"]) + encode(["DBSIZE"]) + encode(["PSYNC", "?", -1]))
            assert [c.read() for _ in range(3)][-1] == 100

        with cluster.nodes[1].gateway() as c:     # It would otherwise get MOVED from now on.
            assert c.cmd("PSYNC", "?", "x").startswith("ERR") and c.is_closed(10)

        for node in cluster.nodes:      # The end of the input arrives together with the request.
            with node.gateway() as c:
                with frozen(node):
                    c.send(encode(["SET", 2, 2]) + encode(["SYNC"]))
                    c.socket.shutdown(socket.SHUT_WR)
                assert c.is_closed(10)

        said = slots("add", cluster.nodes[0].address, cluster.add().address)
        assert re.findall(r"(\S+) replicates \S+ from outside", said) == [outsider.nodes[0].address for outsider in outsiders]
        for node, outsider in zip(cluster.nodes, outsiders):
            wait_until(lambda: outsider.nodes[0].info("replication")["master_link_status"] == "down", 60)
            with node.gateway() as c:
                assert "ouro-slots backup" in c.cmd("SYNC")
            assert outsider.nodes[0].cmd("DBSIZE") == 100


@pytest.mark.parametrize("ending", ["\r\n", "\r"])
def test_a_list_from_a_windows_file_reads_like_a_clean_one(hosts, tmp_path, ending):
    nodes = [hosts(i, hosts.converted + "requirepass secret\nmasterauth secret\n", password=["secret"]) for i in (1, 2)]
    (tmp_path / "list").write_bytes(("\ufeff" + ending.join([*map(hosts.nodes, nodes), "", ""])).encode())
    said = subprocess.run(["bash", "-c", '"$0" ensure $(cat list) -a secret --replicas 0 --dry-run', TOOL], cwd=tmp_path, check=True, text=True,
                          capture_output=True, timeout=60).stdout
    assert all("Add %s as a master" % hosts.nodes(node) in said for node in nodes)
    assert "line endings" in slots("status", hosts.nodes(nodes[0]) + "\r", "-a", "secret\r", code=1)


def test_the_printed_steps_convert_a_strong_deployment_that_replicates_over_tls(hosts, tmp_path):
    tls_port = free_port()
    conf = ("tls-port %d\ntls-cert-file %s\ntls-key-file %s\ntls-ca-cert-file %s\ntls-replication yes\nstrong yes\n"
            % (tls_port, at("server.crt"), at("server.key"), at("ca.crt")))
    master = hosts(1, conf)
    servers = [master, *(hosts(i, conf + "replicaof %s %d\n" % (master.ip, tls_port)) for i in (2, 3))]
    master.cmd("REPLICATION", "FORCE")
    wait_until(lambda: all(s.info("replication")["strong_state"] == "member" for s in servers[1:]), 60)
    wait_until(lambda: master.cmd("MSET", "a", 1, "b", 2) == b"OK", 60)
    login = ["--tls", "--insecure", "--cert", at("client.crt"), "--key", at("client.key")]
    printed = slots("preflight", "%s:%d" % (master.ip, tls_port), *login, "--node-port", hosts.node_port)
    print(printed)
    said = follow_steps(printed, tmp_path, servers)
    assert "CLUSTER OK" in said and "strong" in said, said
    assert [server.cmd("MGET", "a", "b") for server in servers] == [[b"1", b"2"]] * 3
