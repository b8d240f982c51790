"""Deploys the cluster of docs/production-cluster.md, with the gateway, and finds its nodes by role."""

import collections
import dataclasses
import functools
import pathlib
import re

import network
import nodes
from conditions import CLUSTER_SECRET, Conditions
from hosts import Host
from production_guide import ProductionGuide
from resp import CERTIFICATE, KEY, Error, make_certificate

APPLICATION = ("app", "app-password")
NODE_TIMEOUT_SECONDS = 3
SLOW_TIMEOUT_SECONDS = 5    # repl-timeout with slow saves and loads
MAXMEMORY, BACKLOG = 64 << 20, 4 << 20

Range = collections.namedtuple("Range", "first last master replicas")


@dataclasses.dataclass
class Layout:
    mode: str
    shards: int
    replicas: int
    names: str          # the directive that announces the host names
    appendfsync: str
    conditions: Conditions
    voter: str = "no"   # cluster-voter. With "only", the nodes with data have "yes", and one more node has "only".
    release: str = ""   # the ouro-server of an earlier release, which the second host runs
    hosts: int = 0      # The first size decides, because later shards are added to the same hosts.

    def __post_init__(self):
        self.hosts = self.hosts or (3 if self.nodes < 12 or self.voter != "no" else 6)

    @property
    def nodes(self):
        return self.shards * (1 + self.replicas)

    @property
    def is_strong(self):
        return self.mode in ("strong", "default")

    @property
    def survives_power_failure(self):
        """`strong yes` alone stops by design if all members of a shard lose unsynced writes."""
        return self.mode != "strong" or self.appendfsync == "always"

    @classmethod
    def choose(cls, dice, mode, shards, voter, conditions):
        drawn = dice.randint(3, 12) if voter == "no" else dice.choice([1, 1, 2, 4] if voter == "yes" else [1])
        shards = shards or drawn
        replicas = 0 if mode == "serve" else 2 if dice.random() < 0.3 and shards <= 6 else 1
        return cls(mode, shards, replicas=1 if voter == "only" else 2 if (shards, voter) == (1, "yes") else replicas, voter=voter,
                   conditions=conditions,
                   names=dice.choice(["cluster-announce-hostname", "cluster-announce-ip"]),
                   appendfsync="always" if dice.random() < 0.2 and conditions.persistence == "aof" else "everysec")


def shared_config(layout):
    """The guide's directives and users, with the changes of docs/tls.md and docs/gateway.md, and smaller sizes and timeouts."""
    lines = [line for line in ProductionGuide().common_lines() if not line.startswith(("cluster-secret ", "cluster-bus-port-protected-mode "))]
    text = "\n".join(lines) + "\nuser copy on >copy-password ~* &* +@all\nmasteruser copy\nmasterauth copy-password\n"
    if layout.conditions.access == "password":
        text = re.sub(r"(?m)^(user|masteruser) .*", "", text) + "masterauth %s\n" % nodes.ADMIN[1]
    if layout.conditions.access == "secret":
        text = re.sub(r"(?m)^(user copy|masteruser|masterauth) .*", "", text) + "cluster-secret %s\n" % CLUSTER_SECRET
    if layout.conditions.access == "tls":
        text += f"tls-cert-file {CERTIFICATE}\ntls-key-file {KEY}\ntls-ca-cert-file {CERTIFICATE}\ntls-cluster yes\ntls-replication yes\n"
    text += "".join("%s %s\n" % pair for pair in layout.conditions.settings(SLOW_TIMEOUT_SECONDS, 0).items())
    return re.sub(r"(?m)^cluster-voter .*", "", text) + f"""
{"" if layout.voter == "no" else "cluster-voter yes"}
appendfsync {layout.appendfsync}
cluster-node-timeout {NODE_TIMEOUT_SECONDS * 1000}
maxmemory {MAXMEMORY}
repl-backlog-size {BACKLOG}
repl-diskless-sync-delay 0
"""


def known_to(release: str, config: str) -> str:
    """Leaves out the directives that an earlier release would reject. An operator sets those only after the upgrade."""
    program = release and pathlib.Path(release).read_bytes()
    return "".join(line + "\n" for line in config.splitlines() if not program or line.partition(" ")[0].encode() + b"\0" in program)


def own_config(layout, node):
    """A host runs several nodes, so each has its own ports in place of those of the guide."""
    host = node.host
    ports = "port 0\ntls-port %d\ngateway-tls-port %d" if layout.conditions.access == "tls" else "port %d\ngateway-port %d"
    return f"""include {host.etc}/cluster.conf
{ports % (node.port, node.gateway[1])}
bind {host.ip}
bind-source-addr {host.ip}
availability-zone z{host.zone}
{layout.names} {host.hostname}
{"cluster-voter only" if node.only_votes else ""}
"""


class Deployment:
    def __init__(self, layout, build):
        self.layout, self.build = layout, build
        self.hosts = [Host("h%d" % (i + 1), network.ZONES[i % 3], i // 3 + 1, layout.conditions.uptime) for i in range(layout.hosts)]
        self.operator_host = Host("operator", 9, 1, layout.conditions.uptime)
        self.nodes, self.former_nodes = [], []
        self.changed_settings = ""      # Unlike add, ensure leaves it to the operator to give these to new nodes.
        self.rotated_secret = ""        # a line that every new node needs
        self.application = nodes.ADMIN if layout.conditions.access == "password" else APPLICATION
        self.crashed_tools = []
        network.build(self.hosts + [self.operator_host], network.ZONES if layout.conditions.network == "delay" else ())
        self.dns = network.NameServer(self.hosts)
        if layout.conditions.access == "tls":
            make_certificate()
        for host in self.hosts:
            host.format_disk()
            host.boot()
            (host.etc / "cluster.conf").write_text(known_to(layout.release, shared_config(layout) + nodes.workload_settings(build)))

    def start_nodes(self, hosts, only_votes=False, settings=""):
        """Starts an empty node on each of the hosts."""
        new = []
        for host in hosts:
            is_old = self.layout.release and host is self.hosts[1]
            new.append(nodes.Node(self.layout.release if is_old else self.build / "ouro-server", host, host.next_port))
            new[-1].only_votes = only_votes
            new[-1].config.write_text(own_config(self.layout, new[-1]) + self.rotated_secret + settings)
            host.next_port += 1
        self.nodes = self.nodes + new
        nodes.start(new)
        return new

    def retire(self, gone):
        self.nodes = [node for node in self.nodes if node not in gone]
        self.former_nodes += gone
        for node in gone:
            node.kill()

    def endpoint(self, node):
        """The address by which an operator names a node."""
        return "%s:%d" % (node.host.hostname if self.layout.names == "cluster-announce-ip" else node.host.ip, node.port)

    def find(self, host, port):
        """Returns the node with this address or host name, without asking DNS."""
        address = (self.dns.addresses.get(host, host), int(port))
        return next((node for node in self.nodes + self.former_nodes if node.address == address), None)

    def parse_slots(self, reply):
        if isinstance(reply, Error):
            return []
        find = functools.cache(self.find)
        places = [[find((place[0] or b"").decode(), place[1]) for place in row[2:]] for row in reply]
        return sorted((Range(row[0], row[1], found[0], found[1:]) for row, found in zip(reply, places)), key=lambda r: r.first)

    def ranges(self, witness=None):
        """The slot ranges as one node sees them."""
        return self.parse_slots((witness or self.nodes[0]).ask("CLUSTER", "SLOTS"))

    def shards(self, witness=None):
        """One slot range of each shard."""
        return list({r.master: r for r in self.ranges(witness)}.values())

    def complete_shards(self) -> list[Range]:
        """The shards of a recovered cluster. Each replica names its own master, because CLUSTER SLOTS omits a new or restarted
        replica until gossip has delivered its offset."""
        infos = {node: node.fields("INFO", "replication") for node in self.nodes}
        masters = {node: self.find(info["master_host"], info["master_port"]) for node, info in infos.items() if "master_host" in info}
        return [shard._replace(replicas=[node for node in masters if masters[node] is shard.master]) for shard in self.shards()]
