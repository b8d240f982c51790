"""A cluster of three masters with a replica each, for tools/bench/failover: on the loopback, or, to be able to cut a node off,
each node in a network of its own behind a bridge (needs root)."""
import ctypes
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time

MASTERS, NODES, SLOTS = 3, 6, 16384


def crc16(data):
    crc = 0
    for byte in data:
        crc ^= byte << 8
        for _ in range(8):
            crc = (crc << 1 ^ 0x1021 if crc & 0x8000 else crc << 1) & 0xFFFF
    return crc


def encode(*args):
    parts = [a if isinstance(a, bytes) else str(a).encode() for a in args]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in parts)


class Link:
    """One connection; replies as bytes, ints, lists, None; errors as text."""

    def __init__(self, address, timeout=5):
        self.socket = socket.create_connection(address, timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rb")

    def read(self):
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("closed")
        kind, rest = line[:1], line[1:-2]
        if kind == b"-":
            return rest.decode()
        if kind == b":":
            return int(rest)
        if kind == b"$":
            return None if rest == b"-1" else self.file.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return [self.read() for _ in range(int(rest))]
        return rest

    def cmd(self, *args):
        self.socket.sendall(encode(*args))
        return self.read()

    def close(self):
        self.file.close()
        self.socket.close()


# ---- networks ----

def enter(pid):
    """This process moves into the network of another one."""
    with open("/proc/%d/ns/net" % pid) as f:
        if ctypes.CDLL(None, use_errno=True).setns(f.fileno(), 0x40000000) < 0:
            raise OSError(ctypes.get_errno(), "setns")


def sh(*words):
    subprocess.run(words, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)


class Network:
    """A bridge, and a cable from it to each node. Everything ends with the process that was moved into a network of its own
    by `unshare -n` (failover does that)."""

    def __init__(self):
        self.keepers = []
        sh("ip", "link", "set", "lo", "up")
        sh("ip", "link", "add", "br0", "type", "bridge", "forward_delay", "0")
        sh("ip", "addr", "add", "10.77.0.254/24", "dev", "br0")
        sh("ip", "link", "set", "br0", "up")

    def add(self, i):
        keeper = subprocess.Popen(["unshare", "-n", "sleep", "86400"])
        self.keepers.append(keeper)
        end = time.monotonic() + 5
        while os.readlink("/proc/%d/ns/net" % keeper.pid) == os.readlink("/proc/self/ns/net"):
            if time.monotonic() > end:
                raise OSError("no network namespaces")
            time.sleep(0.005)
        inside = ["nsenter", "-t", str(keeper.pid), "-n"]
        sh("ip", "link", "add", "v%d" % i, "type", "veth", "peer", "name", "eth0", "netns", str(keeper.pid))
        sh("ip", "link", "set", "v%d" % i, "master", "br0", "up")
        sh(*inside, "ip", "addr", "add", "10.77.0.%d/24" % (i + 1), "dev", "eth0")
        sh(*inside, "ip", "link", "set", "eth0", "up")
        sh(*inside, "ip", "link", "set", "lo", "up")
        return "10.77.0.%d" % (i + 1), keeper.pid

    def cut(self, i):
        sh("ip", "link", "set", "v%d" % i, "nomaster")

    def heal(self, i):
        sh("ip", "link", "set", "v%d" % i, "master", "br0")

    def finish(self):
        for keeper in self.keepers:
            keeper.kill()
            keeper.wait()
        sh("ip", "link", "del", "br0")


# ---- nodes ----

class Node:
    def __init__(self, command, index, address, space, timeout_ms):
        self.command, self.index, self.address, self.space = command, index, address, space
        self.dir = tempfile.mkdtemp(prefix="failover-")
        self.args = ["--port", str(address[1]), "--bind", address[0], "--dir", self.dir, "--save", "", "--appendonly", "no",
                     "--protected-mode", "no", "--cluster-enabled", "yes", "--cluster-node-timeout", str(timeout_ms),
                     "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb"]
        self.process = None

    def start(self):
        inside = ["nsenter", "-t", str(self.space), "-n"] if self.space else []
        with open(os.path.join(self.dir, "log"), "ab") as log:
            self.process = subprocess.Popen([*inside, *self.command, *self.args], stdin=subprocess.DEVNULL, stdout=log,
                                            stderr=log, cwd=self.dir)

    def signal(self, number):
        self.process.send_signal(number)
        if number == signal.SIGKILL:
            self.process.wait()

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def cmd(self, *args):
        link = Link(self.address)
        try:
            return link.cmd(*args)
        finally:
            link.close()

    def field(self, section, name):
        text = self.cmd("CLUSTER", "INFO") if section == "cluster" else self.cmd("INFO", section)
        for line in text.decode().split("\r\n") if isinstance(text, bytes) else ():
            if line.startswith(name + ":"):
                return line.split(":", 1)[1]
        return None

    def name(self):
        return self.cmd("CLUSTER", "MYID").decode()

    def view(self):
        """CLUSTER NODES: port and address of the owner by first slot, and who replicates whom."""
        return [line.split() for line in self.cmd("CLUSTER", "NODES").decode().splitlines()]

    def finish(self):
        if self.alive():
            self.process.send_signal(signal.SIGCONT)
            self.process.kill()
            self.process.wait()
        shutil.rmtree(self.dir, ignore_errors=True)


class Cluster:
    def __init__(self, command, timeout_ms, port, apart=False):
        self.network = Network() if apart else None
        self.timeout = timeout_ms / 1000
        self.nodes = []
        try:
            for i in range(NODES):
                ip, space = self.network.add(i) if apart else ("127.0.0.1", None)
                self.nodes.append(Node(command, i, (ip, port if apart else port + i), space, timeout_ms))
                self.nodes[-1].start()
            self.form()
        except BaseException:
            self.finish()
            raise

    def form(self):
        wait(lambda: all(n.cmd("PING") == b"PONG" for n in self.nodes), 20, "the servers are up")
        for i, n in enumerate(self.nodes):
            n.cmd("CLUSTER", "SET-CONFIG-EPOCH", i + 1)
        for i, n in enumerate(self.nodes[:MASTERS]):
            n.cmd("CLUSTER", "ADDSLOTSRANGE", SLOTS * i // MASTERS, SLOTS * (i + 1) // MASTERS - 1)
        for n in self.nodes[1:]:
            n.cmd("CLUSTER", "MEET", *self.nodes[0].address)
        wait(lambda: all(n.field("cluster", "cluster_known_nodes") == str(NODES) for n in self.nodes), 30, "all know all")
        for i, n in enumerate(self.nodes[MASTERS:]):
            name = self.nodes[i].name()
            wait(lambda: n.cmd("CLUSTER", "REPLICATE", name) == b"OK", 10, "a replica is one")
        self.settle()

    def addresses(self):
        return [n.address for n in self.nodes]

    def owner(self, slot, ask=None):
        """Who serves the slot, as a node sees it."""
        for words in (ask or next(n for n in self.nodes if n.alive())).view():
            for word in words[8:]:
                first, _, last = word.partition("-")
                if not word.startswith("[") and int(first) <= slot <= int(last or first):
                    ip, _, port = words[1].split("@")[0].rpartition(":")
                    return next(n for n in self.nodes if n.address == (ip, int(port)))
        return None

    def replicas(self, master):
        name = master.name()
        found = {words[1].split("@")[0] for words in master.view() if words[3] == name}
        return [n for n in self.nodes if "%s:%d" % n.address in found]

    def agreed(self):
        views = set()
        for n in self.nodes:
            if n.field("cluster", "cluster_state") != "ok":
                return False
            views.add(tuple(sorted((w[0], *w[8:]) for w in n.view() if len(w) > 8)))
            role = n.cmd("ROLE")
            if role[0] == b"slave" and role[3] != b"connected":
                return False
            if role[0] == b"master" and not role[2]:
                return False
        return len(views) == 1

    def settle(self):
        """All live, agree, and every master has a replica in sync."""
        for n in self.nodes:
            if not n.alive():
                n.start()
        wait(self.agreed, 60, "the cluster is whole again")

    def flush(self):
        for n in self.nodes:
            if n.cmd("ROLE")[0] == b"master":
                n.cmd("FLUSHALL")

    def finish(self):
        for n in self.nodes:
            n.finish()
        if self.network:
            self.network.finish()


def wait(condition, seconds, what):
    end = time.monotonic() + seconds
    while True:
        try:
            if condition():
                return
        except (OSError, StopIteration, AttributeError):
            pass
        if time.monotonic() > end:
            raise SystemExit("not within %d s: %s" % (seconds, what))
        time.sleep(0.02)
