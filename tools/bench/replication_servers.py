"""Servers that replicate, links between them that are slow on purpose: for the benchmarks of replication and snapshots.

Only the standard library is used.
"""

import atexit
import contextlib
import json
import multiprocessing
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
TICKS = os.sysconf("SC_CLK_TCK")
PAGE = os.sysconf("SC_PAGESIZE")
# A hash tag for each master, and the range of slots that contains it.
SHARDS = (("{b}", 0, 5460), ("{c}", 5461, 10922), ("{a}", 10923, 16383))


signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended"))     # and with it, at exit, the servers


def free_port():
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return s.getsockname()[1]


class Server:
    def __init__(self, program, args=(), launcher=()):
        self.port = free_port()
        self.dir = tempfile.mkdtemp(prefix="ouro-bench-repl-")
        self.argv = [*launcher, program, "--port", str(self.port), "--bind", "127.0.0.1", "--dir", self.dir, "--save", "",
                     "--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "1gb",
                     "--client-output-buffer-limit", "replica 0 0 0", *args]
        self.log = open(os.path.join(self.dir, "log"), "wb")
        self.start()

    def start(self):
        """Starts the process, or restarts it with its files after it was killed."""
        self.began = time.monotonic()
        self.process = subprocess.Popen(self.argv, stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log, cwd=self.dir)
        atexit.register(self.stop)
        self.wait(lambda: self.ask("PING") == b"PONG", 200)     # it may have a file to load
        self.ask("CONFIG", "SET", "repl-timeout", "300")

    def wait(self, condition, seconds=120, step=0.002):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            try:
                if condition():
                    return
            except OSError:
                pass
            time.sleep(step)
        raise SystemExit("gave up waiting; log: " + os.path.join(self.dir, "log"))

    def ask(self, *words):
        with socket.create_connection(("127.0.0.1", self.port), 120) as s:
            s.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w.encode()) for w in words))
            f = s.makefile("rb")
            line = f.readline().rstrip()
            return f.read(int(line[1:])) if line[:1] == b"$" else line[1:]

    def field(self, name, section="replication"):
        for line in self.ask("INFO", section).decode().split("\r\n"):
            if line.startswith(name + ":"):
                return line.split(":", 1)[1]
        return None

    def cpu(self):
        """Seconds of CPU so far, user and system."""
        with open("/proc/%d/stat" % self.process.pid, encoding="ascii") as f:
            fields = f.read().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / TICKS

    def rss(self):
        with open("/proc/%d/statm" % self.process.pid, encoding="ascii") as f:
            return int(f.read().split()[1]) * PAGE

    def up(self):
        return self.field("master_link_status") == "up"

    def stop(self):
        self.process.kill()
        self.process.wait()
        self.log.close()
        shutil.rmtree(self.dir, ignore_errors=True)


def follow(replica, master):
    replica.ask("REPLICAOF", "127.0.0.1", str(master.port))


def load(master, bench, *args):
    out = subprocess.run([bench, "-p", str(master.port), "--json", *args], check=True, capture_output=True)
    return json.loads(out.stdout)


def count_instructions(master: Server, bench: str, command: str, pipeline: int) -> float:
    """One connection makes the number of requests in each event loop iteration exact."""
    def tell_callgrind(word: str) -> None:
        subprocess.run(["vgdb", f"--pid={master.process.pid}", word], check=True, capture_output=True)
    requests = 4000 * pipeline
    tell_callgrind("zero")
    load(master, bench, "--mix", command, "-c", "1", "-P", str(pipeline), "-r", "1000", "-n", str(requests))
    tell_callgrind("dump")
    dump, = pathlib.Path(master.dir).glob(f"callgrind.out.{master.process.pid}.*")
    total, = re.findall(rb"(?m)^totals: (\d+)", dump.read_bytes())
    dump.unlink()
    return int(total) / requests


def start_cluster(program: str, args: tuple[str, ...]) -> list[Server]:
    """Returns the masters in the order of SHARDS, followed by their replicas."""
    buses = [str(free_port()) for _ in range(2 * len(SHARDS))]
    nodes = [Server(program, ("--cluster-enabled", "yes", "--cluster-port", bus, *args)) for bus in buses]
    for node, (_, first, last) in zip(nodes, SHARDS):
        node.ask("CLUSTER", "ADDSLOTSRANGE", str(first), str(last))
    for node in nodes[1:]:
        node.ask("CLUSTER", "MEET", "127.0.0.1", str(nodes[0].port), buses[0])
    for master, replica in zip(nodes, nodes[len(SHARDS):]):
        master_id = master.ask("CLUSTER", "MYID").decode()
        replica.wait(lambda: replica.ask("CLUSTER", "REPLICATE", master_id) == b"OK")
        replica.wait(replica.up)
    for node in nodes:
        node.wait(lambda: b"cluster_state:ok" in node.ask("CLUSTER", "INFO"))
    return nodes


class SlowLink:
    """A process between a replica and its master that passes `rate` bytes a second towards the replica; 0: all."""

    def __init__(self, port):
        self.to = port
        self.rate = multiprocessing.Value("d", 0)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
        self.port = self.listener.getsockname()[1]
        self.process = multiprocessing.get_context("fork").Process(target=self.run, daemon=True)
        self.process.start()

    def run(self):
        while True:
            a, _ = self.listener.accept()
            b = socket.socket()
            b.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32768)
            b.connect(("127.0.0.1", self.to))
            for s in (a, b):
                s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for ends in ((a, b, False), (b, a, True)):
                threading.Thread(target=self.pump, args=ends, daemon=True).start()

    def pump(self, src, dst, slow):
        """Until one end closes; then the other is closed as well."""
        due = time.monotonic()
        try:
            while data := src.recv(4096 if slow else 65536):
                rate = self.rate.value
                if slow and rate:
                    due = max(due, time.monotonic() - 0.05) + len(data) / rate
                    time.sleep(max(0.0, due - time.monotonic()))
                dst.sendall(data)
        except OSError:
            pass
        for s in (src, dst):
            with contextlib.suppress(OSError):
                s.shutdown(socket.SHUT_RDWR)


class Link:
    """One connection, for one request after another."""

    def __init__(self, server):
        self.s = socket.create_connection(("127.0.0.1", server.port), 60)
        self.f = self.s.makefile("rb")

    def ask(self, *words):
        self.s.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w.encode()) for w in words))
        line = self.f.readline().rstrip()
        n = int(line[1:]) if line[:1] == b"$" else -1
        return self.f.read(n + 2)[:n] if n >= 0 else None if line[:1] == b"$" else line[1:]
