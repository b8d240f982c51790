"""Reads the deployment, the procedures and the limits from the manual of the build under test."""

import functools
import re

from conditions import CLUSTER_SECRET
from examples import code_blocks
from production_guide import CREDENTIALS, DEFAULTS, ProductionGuide

FIRST_HOST = "10.0.0.1"


class Guide:
    def __init__(self, docs):
        self.docs = docs

    def page(self, name):
        return (self.docs / name).read_text("utf-8")

    def blocks(self, name, language):
        return [block.text for block in code_blocks(self.page(name)) if block.language == language]

    @functools.cached_property
    def production(self):
        return ProductionGuide(self.docs, {**CREDENTIALS, "CLUSTER_SECRET": CLUSTER_SECRET})

    @property
    def has_defaults_file(self):
        """The guides of 0.5.0 and earlier print two configuration files instead, and have no HAProxy configuration."""
        return DEFAULTS in self.production.text

    def shared_config(self):
        """Returns the lines that all hosts have, with their credentials filled in."""
        if self.has_defaults_file:
            return self.production.host_lines()
        text = self.blocks("production-cluster.md", "conf")[0]
        text = re.sub(r"(?m)^cluster-secret .*", "cluster-secret " + CLUSTER_SECRET, text)
        return re.sub(r"[A-Z]+-PASSWORD", lambda match: match[0].lower(), text).splitlines()

    def own_config(self, host):
        if self.has_defaults_file:
            return "include %s/cluster.conf\n" % host.etc
        return self.blocks("production-cluster.md", "conf")[1].replace("/etc/ouro", str(host.etc)).replace(FIRST_HOST, host.ip)

    def setup_commands(self, shards):
        """Returns the production guide's command lines that create the cluster, its users and any second shard."""
        names = ["ensure", "acl", "add"] if shards > 1 else ["ensure", "acl"]
        return [line for name in names for line in self.production.commands(name)]

    def second_shard_size(self):
        """The first address of `add` is that of a node in the cluster."""
        return sum(len(re.findall(r"\d:\d+", line)) - 1 for line in self.production.commands("add"))

    def haproxy(self, hosts):
        text = self.blocks("production-cluster.md" if self.has_defaults_file else "reference/voters.md", "haproxy")[0]
        rest = re.search(r"(?m)^ *server \S+ %s(.*)" % re.escape(FIRST_HOST), text)[1]
        return re.sub(r"(?m)^ *server .*\n", "", text) + "".join("    server %s %s%s\n" % (host.name, host.ip, rest) for host in hosts)

    def discovery_ports(self):
        """Returns the ports for Sentinel clients by directive. A release without them has no such page."""
        text = self.page("discovery.md") if (self.docs / "discovery.md").exists() else ""
        return {name: int(port) for name, port in re.findall(r"(?m)^ *((?:discovery|gateway-replica)-port) (\d+)$", text)}

    def awaited_field(self, mode):
        """Returns the field of INFO, and its value, for which an operator waits after the restart of a replica."""
        paragraph = next(text for text in self.page("upgrade.md").split("\n\n") if text.startswith("After each restart"))
        for_strong = mode != "async" and re.search(r"`(\w+):(\w+)`\s+in\s+strong\s+mode", paragraph)
        return (for_strong or re.search(r"`(\w+):(\w+)`", paragraph)).groups()

    def awaited_command(self, endpoint):
        """Returns the command that an operator runs after the upgrade of a host."""
        return re.search(r"After each host, run `(.*?)`", self.page("upgrade.md"))[1].replace("NODE", endpoint)

    def memory_bound(self, maxmemory):
        """Adds the rows of the sizing table to maxmemory. A row that names several sizes counts with the largest, and the row for a full disk not at all."""
        table = self.page("memory.md").partition("| Purpose | Additional memory |")[2].partition("\n\n")[0]
        bound = maxmemory
        for row in table.splitlines()[2:]:
            shares = [maxmemory * int(percent) // 100 for percent in re.findall(r"(\d+)% of `maxmemory`", row)]
            bound += max(shares + [int(mb) << 20 for mb in re.findall(r"(\d+) MB", row)], default=0)
        return bound
