"""Starts servers, replicas and clusters for the benchmarks, and sends commands to them.

Only the standard library is used.
"""

import atexit
import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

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


def program_path(text: str) -> str:
    """A server runs in its own directory, so a relative path would not work. A bare name is looked up in PATH."""
    return os.path.abspath(text) if os.sep in text else text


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


def is_ready(replica: Server) -> bool:
    state = replica.field("strong_state") or "off"
    return bool(replica.up() and (state == "off" or state == "member" and replica.field("strong_serving") == "1"))


@contextlib.contextmanager
def pair(program: str, options: tuple[str, ...], launcher: tuple[str, ...] = ()) -> Iterator[tuple[Server, Server]]:
    master, replica = Server(program, options, launcher), Server(program, options)
    follow(replica, master)
    replica.wait(lambda: is_ready(replica))
    yield master, replica
    master.stop()
    replica.stop()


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


class Link:
    """One connection, for one request after another."""

    def __init__(self, server, host="127.0.0.1", timeout=60):
        self.s = socket.create_connection((host, server.port), timeout)
        self.f = self.s.makefile("rb")

    def ask(self, *words):
        self.s.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w.encode()) for w in words))
        return self.read()

    def read(self):
        """Returns a list, None or bytes. Numbers and errors are bytes too."""
        line = self.f.readline().rstrip()
        if not line:
            raise ConnectionError("the server closed the connection")
        if line in (b"$-1", b"*-1"):
            return None
        if line[:1] == b"*":
            return [self.read() for _ in range(int(line[1:]))]
        return self.f.read(int(line[1:]) + 2)[:-2] if line[:1] == b"$" else line[1:]
