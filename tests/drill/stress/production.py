"""The production guide's cluster and its HAProxy, with all sizes scaled down."""

import collections
import subprocess
import threading

import network
import nodes
import tool
from base import LOGS, Failure, now, sh, wait_until_none
from conditions import MODE_SETTINGS
from hosts import Host
from resp import SLOTS, slot_tags

APPLICATION = ("app", "app-password")
PROXY = ("127.0.0.1", 6379)
MB = 1 << 20
MAXMEMORY, MAXCLIENTS = 32 * MB, 100
SPILL_BYTES = 384 * MB      # more than a seed writes
# The disk has room for a rewrite (three times the data), a snapshot, the spill file and the journal of ext4.
DISK_BYTES = 4 * MAXMEMORY + SPILL_BYTES + 24 * MB
# On a link of 4 Mbit/s, these buffers and packets delay other traffic about as much as the usual ones do at 250 Mbit/s.
SOCKET_BUFFERS, MTU = "4096 32768 65536", 9000
SETUP_SECONDS = 90
ROTATED_USER = "reports"
# What the files say at first about the subjects that the operator changes. The value of the user is its password.
FIRST_VALUES = {"maxmemory": str(MAXMEMORY), "slowlog-max-len": "128", "user": "reports-password"}

Layout = collections.namedtuple("Layout", "mode shards policy")


def scaled_settings(layout):
    settings = {
        "maxmemory-policy": layout.policy,
        "maxclients": MAXCLIENTS,
        "repl-backlog-size": 2 * MB,
        "repl-backlog-spill-size": SPILL_BYTES,
        "repl-backlog-spill-reserve": MAXMEMORY,
        "auto-aof-rewrite-min-size": 16 * MB,
        "client-output-buffer-limit": "pubsub %d 0 0" % (2 * MB),
        "repl-diskless-sync-delay": 0,
        "backup-max-age": 0,            # There is no continuous backup.
        "enable-debug-command": "yes",  # DEBUG SLEEP is a slow command that needs no CPU time.
        **MODE_SETTINGS[layout.mode],
    }
    if layout.mode == "strong":     # The manual asks for a timeout well above the slowest command.
        settings["strong-timeout"] = 5000
    return settings


def config_line(subject, value):
    """A user without a password has no line."""
    if subject != "user":
        return "%s %s" % (subject, value)
    return "user %s on >%s ~* +@read" % (ROTATED_USER, value) if value else ""


class Server(nodes.Node):
    def __init__(self, program, host, shard):
        super().__init__(program, host, 7000)
        self.name, self.shard = host.name, shard
        self.gateway = (host.ip, PROXY[1])
        self.edits = {}     # the values in which its files differ from the template
        self.in_use = threading.Lock()      # held while it is restarted or its disk is full


class Production:
    def __init__(self, layout, build, guide):
        self.layout, self.build, self.guide = layout, build, guide
        shards = [0, 0, 0] + [1] * guide.second_shard_size() * (layout.shards - 1)
        # Hosts in zone 0 get the guide's own addresses.
        self.nodes = [Server(build / "ouro-server", Host("h%d" % i, 0, i, 86400), shard) for i, shard in enumerate(shards, 1)]
        self.operator_host = Host("operator", 9, 1, 86400)
        self.template, self.files_lock = dict(FIRST_VALUES), threading.Lock()
        self.crashed_tools, self.proxy, self.tags = [], None, []
        self.discovery = guide.discovery_ports()

    def write_files(self, node):
        """Renders the node's copy of cluster.conf, as a configuration management tool would."""
        with self.files_lock:
            values = {**scaled_settings(self.layout), **self.discovery, **self.template, **node.edits}
            kept = [line for line in self.guide.shared_config() if line.startswith("user ") or line.partition(" ")[0] not in values]
            draft = node.host.etc / "cluster.conf.new"
            draft.write_text("\n".join(kept + [config_line(*pair) for pair in values.items()]) + "\n")
            draft.replace(node.host.etc / "cluster.conf")

    def start_nodes(self):
        hosts = [node.host for node in self.nodes]
        network.build(hosts + [self.operator_host], zones=(), mtu=MTU)
        network.prepare_bandwidth_limits(hosts)
        for prefix in [[]] + [host.enter for host in hosts]:
            sh(*prefix, "sysctl", "net.ipv4.tcp_wmem=" + SOCKET_BUFFERS, "net.ipv4.tcp_rmem=" + SOCKET_BUFFERS)
        for node in self.nodes:
            node.host.format_disk(DISK_BYTES)
            node.host.boot()
            node.config.write_text(self.guide.own_config(node.host))
            self.write_files(node)
        nodes.start(self.nodes)

    def create(self):
        for line in self.guide.setup_commands(self.layout.shards):
            if (result := tool.shell(self, line)).code:
                raise Failure("setup", str(result))
        if problem := wait_until_none(self.complaint, SETUP_SECONDS, 1):
            raise Failure("setup", problem)
        if self.layout.mode == "default" and any(node.fields("INFO", "replication").get("strong_state") == "off" for node in self.nodes):
            raise Failure("setup", "The cluster is not strong by default.")
        ranges = self.nodes[0].ask("CLUSTER", "SLOTS")
        owners = {self.find(row[2][0].decode()).shard: row[0] for row in ranges}
        assert sum(row[1] - row[0] + 1 for row in ranges) == SLOTS
        self.tags = [slot_tags()[owners[shard]] for shard in range(self.layout.shards)]

    def start_proxy(self):
        config = LOGS / "haproxy.cfg"
        config.write_text("global\n    nbthread 1\n    maxconn 1000\n" + self.guide.haproxy([node.host for node in self.nodes]))
        self.proxy = subprocess.Popen(["/usr/sbin/haproxy", "-db", "-f", config], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                      stderr=subprocess.STDOUT, text=True, start_new_session=True)

    def endpoint(self, node):
        return "%s:%d" % node.address

    def find(self, ip):
        return next(node for node in self.nodes if node.host.ip == ip)

    def members(self, shard):
        return [node for node in self.nodes if node.shard == shard]

    def complaint(self):
        """Returns why status does not say CLUSTER OK, or None."""
        report = tool.status(self, self.nodes[int(now()) % len(self.nodes)])
        if report["result"] == "ok":
            return None
        findings = ["%(check)s on %(node)s: %(message)s" % f for f in report["findings"] if f["kind"] in ("outage", "problem", "error")]
        return "status says %s (%s)" % (report["result"], " | ".join(findings[:3]) or report)
