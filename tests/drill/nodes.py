"""A server process, which the drill starts and stops as a service manager would."""

import concurrent.futures
import contextlib
import os
import re
import signal
import subprocess
import threading
import time

import network
from base import LOGS, Failure, note, now, wait_until_none
from resp import Connection, Error

ADMIN = ("default", "admin-password")
START_SECONDS = 60
CRASH_SIGNALS = {signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGABRT, signal.SIGTRAP, signal.SIGSYS}


def crash_signal(returncode):
    """Returns the name of the signal with which a process has crashed, or None."""
    return signal.Signals(-returncode).name if returncode and -returncode in CRASH_SIGNALS else None


def workload_settings(build):
    """Returns the directives that the clients of application.py need. Releases without JSON would reject them."""
    return "json-enabled yes\n" if b"json-enabled" in (build / "ouro-server").read_bytes() else ""


class Node:
    def __init__(self, program, host, port):
        self.program, self.host, self.port = program, host, port
        self.name = "%s:%d" % (host.name, port)
        self.address, self.gateway = (host.ip, port), (host.ip, port + 1000)
        self.config, self.dir = host.etc / ("%d.conf" % port), host.disk / str(port)
        self.log = LOGS / ("%s-%d.log" % (host.name, port))
        self.process, self.connection, self.lock = None, None, threading.Lock()
        self.may_be_down = True
        self.only_votes = False
        self.peak_bytes = 0
        self.processes = []     # including those that have ended

    def arguments(self):
        return self.config, "--dir", self.dir

    def connect(self, timeout):
        return Connection(self.address, ADMIN, timeout)

    def launch(self):
        self.dir.mkdir(exist_ok=True)
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(self.host.command(self.program, *self.arguments()), group=self.port,
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        self.processes.append(self.process)

    def crashes(self):
        """Describes the crashes of all of the node's processes, even if it was restarted afterward."""
        log = self.log.read_text(errors="replace") if self.processes else ""
        reports = ["logged: " + line for line in log.splitlines() if re.search("crashed by signal|ASSERT|[Aa]ssertion|Sanitizer", line)]
        deaths = ["died of " + name for process in self.processes if (name := crash_signal(process.poll()))]
        return ["%s %s" % (self.name, text) for text in reports[:1] or deaths]

    def await_start(self):
        if wait_until_none(lambda: self.running() and self.ask("PING") != b"PONG", START_SECONDS, 0.1) or not self.running():
            raise Failure("start", "%s does not start: %s" % (self.name, self.last_words()))
        self.may_be_down = False

    def running(self):
        return self.process.poll() is None

    def last_words(self):
        return " | ".join(self.log.read_text(errors="replace").splitlines()[-3:])

    def signal(self, number):
        """Signals the server and its children."""
        if self.running():
            self.measure()
            with contextlib.suppress(ProcessLookupError):   # Its last thread is about to exit.
                os.killpg(self.process.pid, number)

    def kill(self):
        self.may_be_down = True
        self.signal(signal.SIGKILL)
        self.process.wait()

    def terminate(self):
        self.may_be_down = True
        self.measure()
        self.process.terminate()
        try:
            self.process.wait(START_SECONDS)
        except subprocess.TimeoutExpired:
            raise Failure("stop", "%s does not exit after SIGTERM: %s" % (self.name, self.last_words()))

    def measure(self):
        try:
            with open("/proc/%d/status" % self.process.pid) as status:
                peak = re.search(r"VmHWM:\s*(\d+)", status.read())
        except OSError:
            return
        self.peak_bytes = max(self.peak_bytes, int(peak[1]) * 1024 if peak else 0)

    def ask(self, *command):
        """Runs a command that is safe to repeat, as the administrator. A node that does not answer yields an Error."""
        with self.lock:
            while True:
                reused = self.connection is not None
                try:
                    self.connection = self.connection or self.connect(10)
                    return self.connection.call(*command)
                except OSError as error:
                    self.connection = None
                    if not reused:
                        return Error("UNREACHABLE %s" % error)

    def save(self):
        """Takes a snapshot at full speed, even if the conditions slow down the server's own. Returns whether that has succeeded."""
        setting = self.ask("CONFIG", "GET", "rdb-key-save-delay")
        self.ask("CONFIG", "SET", "rdb-key-save-delay", 0)
        reply = self.ask("SAVE")
        self.ask("CONFIG", "SET", "rdb-key-save-delay", setting[1] if setting and isinstance(setting, list) else 0)
        return reply == b"OK"

    def save_state(self):
        """Keeps the node's view next to its log, for the analysis of a failure."""
        self.signal(signal.SIGCONT)
        replies = [self.ask(*command) for command in (("CLUSTER", "NODES"), ("CLUSTER", "INFO"), ("INFO",))]
        self.log.with_suffix(".state").write_bytes(b"\n".join(r if isinstance(r, bytes) else r.encode() for r in replies))

    def fields(self, *command):
        reply = self.ask(*command)
        return {} if isinstance(reply, Error) else dict(re.findall(r"(\w+):(.*)\r", reply.decode()))


def start(nodes):
    for node in nodes:
        node.launch()
    for node in nodes:
        node.await_start()


def kill(nodes):
    for node in nodes:
        node.may_be_down = True
        node.signal(signal.SIGKILL)
    for node in nodes:
        node.kill()


def cut_power(hosts, nodes, zeros=True, is_silent=True):
    """The hosts lose what they have not synced. Returns a function for each host that reconnects it."""
    for node in nodes:
        node.signal(signal.SIGSTOP)
    reconnect = {host: network.silence(host) for host in hosts if is_silent}    # A host without power does not close its connections.
    for host in hosts:
        host.cut_power(zeros)
    kill(nodes)
    with concurrent.futures.ThreadPoolExecutor(len(hosts) or 1) as pool:    # On a busy machine, each unmount waits for seconds.
        list(pool.map(lambda host: (host.unmount(), host.boot()), hosts))
    return reconnect


def boot_staggered(delays, boot, meanwhile=lambda: None):
    """Calls `boot` for each host after its delay in seconds, and `meanwhile` about twice a second until the last one."""
    begun = now()
    for host in sorted(delays, key=delays.get):
        while (left := begun + delays[host] - now()) > 0:
            time.sleep(min(left, 0.5))
            meanwhile()
        note("%s boots" % host.name)
        boot(host)
