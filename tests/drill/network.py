"""The network between the hosts: routing, the delay between zones, bandwidth, partitions and DNS.

Each host has a network namespace. The drill's own namespace is the router between them, so its clients and checks reach every
host, on both sides of a partition.
"""

import itertools
import pathlib
import socket
import struct
import subprocess

from base import WORK, sh, spawn

ROUTER = "10.0.255.254"
DELAY = WORK / "delay"
ZONES = (1, 2, 3)
ROUND_TRIP_US = 1000
MTU = 65000     # Large packets save CPU time.
TABLES = itertools.count(1)     # for unique names


def ip(lines, *options):
    sh("ip", *options, "-batch", "-", stdin="\n".join(lines) + "\n")


def build(hosts, zones=ZONES, round_trip_us=ROUND_TRIP_US, mtu=MTU):
    """Connects the hosts. Packets between two of the `zones` take a detour through the delay program."""
    for setting, value in ("ip_forward", 1), ("conf/all/rp_filter", 0), ("conf/default/rp_filter", 0):
        pathlib.Path("/proc/sys/net/ipv4", setting).write_text(str(value))
    lines = ["link set lo up"]
    if any(host.zone in zones for host in hosts):
        subprocess.Popen([DELAY, "delay", str(round_trip_us // 2)], stdout=subprocess.PIPE).stdout.read()
        lines += [f"link set delay up mtu {mtu} txqueuelen 10000", "route add default dev delay table 100"]
    for host in hosts:
        lines += [f"netns add {host.name}", f"link add to-{host.name} mtu {mtu} type veth peer name eth0 mtu {mtu} netns {host.name}",
                  f"addr add {ROUTER}/32 dev to-{host.name}", f"link set to-{host.name} up", f"route add {host.ip}/32 dev to-{host.name}"]
        if host.zone in zones:
            lines += [f"rule add iif to-{host.name} to 10.0.{zone}.0/24 lookup 100" for zone in zones if zone != host.zone]
    ip(lines)
    for host in hosts:
        ip(["link set lo up", f"addr add {host.ip}/32 dev eth0", "link set eth0 up", f"route add {ROUTER}/32 dev eth0",
            f"route add 10.0.0.0/16 via {ROUTER}"], "-n", host.name)


def drop(prefix, table, rules, sets=""):
    """Installs nftables rules, given by hook, and returns the function that removes them."""
    chains = "".join("chain c_%s {\ntype filter hook %s priority 0\n%s\n}\n" % (hook, hook, text) for hook, text in rules.items())
    sh(*prefix, "nft", "-f", "-", stdin="table ip %s {\n%s}\n" % (table, sets + chains))
    return lambda: sh(*prefix, "nft", "delete", "table", "ip", table)


def isolate_hosts(hosts):
    """Cuts the hosts off from all others. Returns the function that reconnects them."""
    side = "{ %s }" % ", ".join(host.ip for host in hosts)
    rules = f"ip saddr {side} ip daddr != {side} drop\nip saddr != {side} ip daddr {side} drop"
    return drop([], "cut_hosts_%d" % next(TABLES), {"forward": rules})


def silence(host):
    """Drops what the host sends to other hosts, and takes effect at once, unlike nft on a busy machine. Returns the function
    that ends this."""
    forwarding = pathlib.Path("/proc/sys/net/ipv4/conf/to-%s/forwarding" % host.name)
    forwarding.write_text("0")
    return lambda: forwarding.write_text("1")


def lose_packets(senders, receivers, percent):
    """Drops this share of the packets from some hosts to others. Returns the function that repairs the links."""
    sources, targets = ("{ %s }" % ", ".join(host.ip for host in hosts) for hosts in (senders, receivers))
    chance = "numgen random mod 100 < %d" % percent if percent < 100 else ""
    return drop([], "lossy_%d" % next(TABLES), {"forward": f'iifname != "delay" ip saddr {sources} ip daddr {targets} {chance} drop'})


def link_ends(host):
    """Returns the command prefix and the device for each direction of the host's link."""
    return {"in": ([], "to-" + host.name), "out": (host.enter, "eth0")}


def prepare_bandwidth_limits(hosts):
    """Puts the packets between these hosts into a traffic class. Other packets, such as those of clients, bypass its queue."""
    members = "{ %s }" % ", ".join(host.ip for host in hosts)
    rules = {"postrouting": f"ip saddr {members} ip daddr {members} meta priority set 1:1"}
    for prefix in [[]] + [host.enter for host in hosts]:
        drop(prefix, "classes", rules)
    for host in hosts:
        for prefix, device in link_ends(host).values():
            sh(*prefix, "tc", "qdisc", "add", "dev", device, "root", "handle", "1:", "htb")


def limit_bandwidth(host, direction, mbits):
    """Limits what the host sends to ("out") or receives from ("in") the other hosts. None stands for no limit."""
    prefix, device = link_ends(host)[direction]
    sh(*prefix, "tc", "class", "replace", "dev", device, "parent", "1:", "classid", "1:1", "htb", "rate", "%gmbit" % (mbits or 10000),
       "burst", "64k", "cburst", "64k", "quantum", 65536)


def block_connections(host, is_inbound, ports):
    """Drops the packets that go to the accepting side of the host's connections, as a stateless firewall does. `ports` is a set
    in the syntax of nftables. Returns the function that removes the rule."""
    hook, device = ("input", "iifname") if is_inbound else ("output", "oifname")
    return drop(host.enter, "firewall_%d" % next(TABLES), {hook: f'{device} "eth0" tcp dport {ports} drop'})


def isolate_node(node):
    """Cuts one node off from all others. Its sockets are recognized by its group ID, which equals its port.

    A closed socket has no group ID and would still deliver its queued data, so the connections are remembered.
    """
    own, connection = f"meta skgid {node.port} ip daddr != {ROUTER}", "tcp sport . ip daddr . tcp dport"
    sets = "set cut { type inet_service . ipv4_addr . inet_service; flags dynamic; }\n"
    return drop(node.host.enter, "cut_%d" % node.port, {
        "output": f"{own} add @cut {{ {connection} }}\n{own} drop\n{connection} @cut drop",
        "input": f"tcp dport {{ {node.port}, {node.port + 10000} }} ip saddr != {ROUTER} drop"}, sets)


class NameServer:
    """Answers queries for the hosts' names, unless `down` is set."""

    def __init__(self, hosts):
        self.addresses = {host.hostname: host.ip for host in hosts}
        self.down = False
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((ROUTER, 53))
        (WORK / "resolv.conf").write_text("nameserver %s\n" % ROUTER)
        target = pathlib.Path("/etc/resolv.conf").resolve()
        if target.is_relative_to("/run"):   # The run's own /run hides the file of systemd-resolved.
            target.parent.mkdir(parents=True, exist_ok=True)
            target.touch()
        sh("mount", "--bind", WORK / "resolv.conf", target)
        spawn(self.serve)

    def serve(self):
        while True:
            query, client = self.socket.recvfrom(512)
            if not self.down:
                self.socket.sendto(self.answer(query), client)

    def answer(self, query):
        labels, at = [], 12
        while query[at]:
            labels.append(query[at + 1:at + 1 + query[at]].decode())
            at += 1 + query[at]
        address, record = self.addresses.get(".".join(labels)), b""
        if address and query[at + 1:at + 3] == b"\0\1":     # type A
            record = struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
        flags = 0x8180 if address else 0x8183   # no error, or NXDOMAIN
        return query[:2] + struct.pack("!5H", flags, 1, bool(record), 0, 0) + query[12:at + 5] + record
