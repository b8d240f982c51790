"""A private network namespace for a test, in which links between loopback addresses can be cut or slowed down."""

import contextlib
import ctypes
import re
import shutil
import socket
import subprocess

import pytest

from harness import free_port

CLONE_NEWNET = 0x40000000


def ip(*lines):
    subprocess.run(["ip", "-batch", "-"], input="\n".join(lines) + "\n", text=True, check=True)


def tc(*lines):
    subprocess.run(["tc", "-batch", "-"], input="\n".join(lines) + "\n", text=True, check=True)


class Network:
    """A cut is a routing rule. Open connections lose their packets silently, and new connections fail."""

    def __init__(self, rto_min):
        self.cuts, self.limits = set(), {}
        # The rules of a cut must come before the local table. A short retransmission timeout makes healing quick.
        ip("link set lo up", "rule add pref 1000 lookup local", "rule del pref 0",
           f"route change table local local 127.0.0.0/8 dev lo src 127.0.0.1 rto_min {rto_min}")

    def cut(self, pairs):
        """Drops the packets from the first to the second address of each pair."""
        rules = {"pref 1 from %s to %s unreachable" % pair for pair in pairs} - self.cuts
        ip(*("rule add " + rule for rule in rules))
        self.cuts |= rules

    def cut_port(self, address, port):
        """Drops the packets from an address to a port."""
        rule = f"pref 1 from {address} ipproto tcp dport {port} unreachable"
        ip("rule add " + rule)
        self.cuts.add(rule)

    def limit(self, address, rate, queue="100ms", to="127.0.1.0/24"):
        """Limits what an address sends to the other addresses. A second call changes the rate."""
        if not shutil.which("tc"):
            pytest.skip("needs tc")
        if not self.limits:
            ip("link set lo mtu 1500")
            tc("qdisc add dev lo root handle 1: htb")
        if address not in self.limits:
            n = self.limits[address] = len(self.limits) + 2
            tc(f"class add dev lo parent 1: classid 1:{n} htb rate 100gbit quantum 60000",
               f"filter add dev lo parent 1: protocol ip u32 match ip src {address}/32 match ip dst {to} flowid 1:{n}")
        n = self.limits[address]
        tc(f"qdisc replace dev lo parent 1:{n} handle {n}: tbf rate {rate} burst 32kb latency {queue}")

    @contextlib.contextmanager
    def delayed(self, address):
        """Queues what an address sends behind other traffic, and delivers all of it at the end of the block."""
        self.limit(address, "8kbit", queue="120s")
        with socket.socket(type=socket.SOCK_DGRAM) as other_traffic:
            other_traffic.bind((address, 0))
            for _ in range(64):
                other_traffic.sendto(bytes(1000), ("127.0.1.254", 9))
            try:
                yield
            finally:
                self.limit(address, "1gbit")
                other_traffic.sendto(b"wakes the queue", ("127.0.1.254", 9))

    def retransmissions(self, address, peer_port):
        """Returns how often all connections from an address to a port that await an answer have retransmitted."""
        run = subprocess.run(["ss", "-Htno", "src", address, "dport", f":{peer_port}"],
                             text=True, check=True, stdout=subprocess.PIPE)
        return min(map(int, re.findall(r"timer:\(on,[^,]*,(\d+)\)", run.stdout)), default=0)

    def local_ports(self, address, peer_port):
        """Returns the ports of the established connections from an address to a port."""
        run = subprocess.run(["ss", "-Htn", "state", "established", "src", address, "dport", f":{peer_port}"],
                             text=True, check=True, stdout=subprocess.PIPE)
        return {int(line.split()[2].rpartition(":")[2]) for line in run.stdout.splitlines()}

    def heal(self):
        ip(*("rule del " + rule for rule in self.cuts))
        self.cuts = set()


@contextlib.contextmanager
def private_network(rto_min="20ms"):
    """Moves this thread, and the processes that it starts, into a network namespace that has only a loopback device."""
    libc = ctypes.CDLL(None)
    free_port()     # The block of ports is claimed here, where other processes see the claim.
    with open("/proc/thread-self/ns/net", "rb") as home:
        # setns is tried first, because a process that may leave its namespace may not always return to it.
        if not shutil.which("ip") or libc.setns(home.fileno(), CLONE_NEWNET) or libc.unshare(CLONE_NEWNET):
            pytest.skip("needs ip and the permission to create a network namespace")
        try:
            yield Network(rto_min)
        finally:
            assert libc.setns(home.fileno(), CLONE_NEWNET) == 0
