"""Servers under comparison: started without persistence on 127.0.0.1, pinned, asked and stopped.

Only the standard library is used; RESP is spoken just enough to ask PING, INFO and FLUSHALL.
"""

import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time

START_LIMIT_S = 20
CALL_LIMIT_S = 60


def pinned(core):
    """The words in front of a command that tie it to a core; none where there is nothing to choose."""
    if core is None or len(os.sched_getaffinity(0)) < 2 or not shutil.which("taskset"):
        return []
    return ["taskset", "-c", str(core)]


def rss_bytes(pid):
    with open(f"/proc/{pid}/statm", encoding="ascii") as f:
        return int(f.read().split()[1]) * os.sysconf("SC_PAGESIZE")


class Server:
    """One program with its arguments; start() may be called again after stop(). With `cluster` it is a cluster of its
    own, which serves all slots. After speak_tls() the load goes to a port with TLS, questions still to the plain one."""

    def __init__(self, name, argv, port, core, cluster=False):
        program = os.path.abspath(argv[0]) if os.sep in argv[0] else argv[0]  # it runs in a folder of its own
        self.name, self.argv, self.port, self.core, self.cluster = name, [program, *argv[1:]], port, core, cluster
        self.process = self.folder = self.pid = None
        self.version = "?"
        self.is_ouro = False
        self.bench_args, self.tls_args = ["-p", str(port)], []

    def speak_tls(self, certificates, port, asks="no"):
        """`certificates`: a folder that tests/certificates has filled. `asks`: tls-auth-clients."""
        cert, key, ca = (os.path.join(certificates, name) for name in ("server.crt", "server.key", "ca.crt"))
        self.tls_args = ["--tls-port", str(port), "--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", ca,
                         "--tls-auth-clients", asks]
        self.bench_args = ["-p", str(port), "--tls", "--cacert", ca]

    def start(self):
        self.folder = tempfile.TemporaryDirectory(prefix=f"bench-{self.name}-")
        argv = pinned(self.core) + self.argv + [
            "--port", str(self.port), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no",
            "--maxclients", "20000", "--loglevel", "warning", "--dir", self.folder.name]
        argv += self.tls_args + (["--cluster-enabled", "yes"] if self.cluster else [])
        self.process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                                        stderr=subprocess.PIPE, cwd=self.folder.name)
        limit = time.monotonic() + START_LIMIT_S
        while True:
            try:
                info = self.info("server")
                break
            except OSError as e:
                if self.process.poll() is not None:
                    words = self.process.stderr.read().decode(errors="replace").strip()
                    raise RuntimeError(f"{self.name} did not start: {words or self.process.returncode}") from e
                if time.monotonic() > limit:
                    self.stop()
                    raise RuntimeError(f"{self.name} does not answer on port {self.port}") from e
                time.sleep(0.01)
        # a wrapper may have forked: the process that answers is the one to measure
        self.pid = int(info.get("process_id", self.process.pid))
        self.is_ouro = "ouro_version" in info
        own = info.get("ouro_version") or info.get("valkey_version")
        self.version = own or info.get("redis_version", "?")
        if self.cluster:
            self.take_all_slots()

    def take_all_slots(self):
        self.call("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
        limit = time.monotonic() + START_LIMIT_S
        while "cluster_state:ok" not in self.call("CLUSTER", "INFO"):
            if time.monotonic() > limit:
                self.stop()
                raise RuntimeError(f"{self.name}: its cluster does not come up")
            time.sleep(0.05)

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def stop(self):
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process.stderr.close()
            self.folder.cleanup()
        self.process = None

    def restart(self):
        self.stop()
        self.start()

    def call(self, *words):
        """One command; its reply as text without the leading line's type, for bulks the content."""
        request = b"*%d\r\n" % len(words)
        for w in words:
            request += b"$%d\r\n%s\r\n" % (len(w.encode()), w.encode())
        with socket.create_connection(("127.0.0.1", self.port), timeout=CALL_LIMIT_S) as s:
            s.sendall(request)
            with s.makefile("rb") as f:
                line = f.readline()
                if not line:
                    raise ConnectionError("closed by the server")
                if line[:1] != b"$":
                    return line[1:].decode(errors="replace").strip()
                return f.read(int(line[1:])).decode(errors="replace")

    def info(self, section):
        text = self.call("INFO", section)
        return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)

    def watch_turns(self):
        """Makes an Ouro note its dearest turn from now on; False: another server."""
        if not self.is_ouro:
            return False
        self.call("CONFIG", "SET", "latency-monitor-threshold", "1000000000")
        self.call("CONFIG", "RESETSTAT")
        return True

    def dearest_turn_ms(self):
        return int(self.info("debug")["eventloop_cpu_max"]) / 1000

    def rss(self):
        return rss_bytes(self.pid)


def cpu_clock(pid):
    """The clock of a process' CPU time, exact to the nanosecond (what clock_getcpuclockid gives)."""
    return (~pid << 3) | 2


class Prober:
    """PINGs a server all the time, as a context manager. `wall_ms`: the longest that a PING waited, with all that
    others did to both of us meanwhile. `cpu_ms`: the most CPU time that the server spent while a PING waited, with what it
    did for others and in other threads; of an Ouro, the most of a turn of its loop, which is what a stall is. (Still
    with the interrupts that the kernel served in it.)"""

    def __init__(self, server, pause_s=0.0003):
        self.server, self.pause_s = server, pause_s
        self.wall_ms = self.cpu_ms = 0.0
        self.watched = False
        self.ending = threading.Event()
        self.thread = threading.Thread(target=self.probe, daemon=True)

    def probe(self):
        clock = cpu_clock(self.server.pid)
        with socket.create_connection(("127.0.0.1", self.server.port), timeout=CALL_LIMIT_S) as s:
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while not self.ending.is_set():
                wall, before = time.monotonic(), time.clock_gettime(clock)
                s.sendall(b"PING\r\n")
                if not s.recv(64):
                    return
                waited = time.monotonic() - wall
                worked = min(time.clock_gettime(clock) - before, waited)
                self.wall_ms = max(self.wall_ms, waited * 1000)
                self.cpu_ms = max(self.cpu_ms, worked * 1000)
                time.sleep(self.pause_s)

    def __enter__(self):
        self.watched = self.server.watch_turns()
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.ending.set()
        self.thread.join(CALL_LIMIT_S)
        if self.watched:
            self.cpu_ms = self.server.dearest_turn_ms()
