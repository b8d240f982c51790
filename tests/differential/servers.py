"""Server processes for the tests: started on free ports in folders of their own, gone when the
test is gone.

Every server gets a folder under one temporary folder, logs to a file there, and is told by the
kernel to die when the harness dies (PR_SET_PDEATHSIG), so that not even a killed run leaves one
behind.
"""

import ctypes
import os
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import time

from ports import free_port

HERE = os.path.dirname(os.path.abspath(__file__))
_LIBC = ctypes.CDLL(None, use_errno=True)
_PR_SET_PDEATHSIG = 1


def die_with_parent():
    """For preexec_fn: the child is killed when its parent ends."""
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


class WholeRecords(ssl.SSLSocket):
    """For select(): nothing that was decrypted stays behind a recv()."""

    def recv(self, buflen=1024, flags=0):
        data = super().recv(buflen, flags)
        while data and self.pending():
            data += super().recv(self.pending())
        return data


class ServerDied(Exception):
    """The server ended or never answered; the text holds the end of its log."""


class Server:
    """One running server. name: for reports; path: program; args: appended to the common ones; tls: connect() uses it.

    With `gateway`, it is the only node of a cluster, and `port` is its gateway port.
    """

    COMMON = ("--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--logfile", "",
              "--proto-max-bulk-len", "1mb", "--enable-debug-command", "yes")

    def __init__(self, name, path, args=(), tls=False, gateway=False):
        self.name = name
        self.path = path
        self.args = list(args)
        self.dir = None
        self.process = None
        self.port = None
        self.tls = tls
        self.gateway = gateway
        self.tls_port = self.context = None

    def _prepare_tls(self):
        """The arguments for a port with TLS."""
        folder = os.path.join(self.dir, "tls")
        subprocess.run([os.path.join(os.path.dirname(HERE), "certificates"), folder], check=True)
        self.context = ssl.create_default_context(cafile=os.path.join(folder, "ca.crt"))
        self.context.sslsocket_class = WholeRecords
        self.tls_port = free_port()
        pair = [os.path.join(folder, "server" + end) for end in (".crt", ".key")]
        return ["--tls-port", str(self.tls_port), "--tls-cert-file", pair[0], "--tls-key-file", pair[1],
                "--tls-auth-clients", "no"]

    def start(self):
        self.dir = tempfile.mkdtemp(prefix="ouro-diff-%s-" % self.name)
        secure = self._prepare_tls() if self.tls else []
        for _ in range(5):
            self.port = free_port()
            argv = [self.path, "--port", str(self.port), "--dir", self.dir, *self.COMMON,
                    *secure, *self.args]
            if self.gateway:
                gateway_port = free_port()
                argv += ["--cluster-enabled", "yes", "--cluster-port", str(free_port()), "--cluster-databases", "16",
                         "--gateway-port", str(gateway_port)]
            with open(os.path.join(self.dir, "log"), "ab") as log:
                self.process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log,
                                                stderr=log,
                                                cwd=self.dir, preexec_fn=die_with_parent)
            if self._wait_ready() and (not self.gateway or self._open_gateway(gateway_port)):
                return self
        raise ServerDied("%s did not start:\n%s" % (self.name, self.log_tail()))

    def _open_gateway(self, port):
        if not self._wait_ready(b"CLUSTER ADDSLOTSRANGE 0 16383", b"+OK"):
            return False
        self.port = port
        return self._wait_ready(b"DEL key", b":0")

    def _wait_ready(self, request=b"PING", reply=b"+PONG"):
        end = time.monotonic() + 20
        while time.monotonic() < end:
            if self.process.poll() is not None:
                return False
            try:
                with socket.create_connection(("127.0.0.1", self.port), 1) as s:
                    s.sendall(request + b"\r\n")
                    if s.recv(64).startswith(reply):
                        return True
            except OSError:
                pass
            time.sleep(0.02)
        self.process.kill()
        self.process.wait()
        return False

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def log_tail(self, lines=40):
        try:
            with open(os.path.join(self.dir, "log"), "rb") as f:
                return b"\n".join(f.read().splitlines()[-lines:]).decode("utf-8", "replace")
        except OSError:
            return "(no log)"

    def connect(self, timeout=10):
        s = socket.create_connection(("127.0.0.1", self.tls_port or self.port), timeout)
        s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self.context.wrap_socket(s, server_hostname="localhost") if self.tls else s

    def stop(self):
        if self.process is not None and self.process.poll() is None:
            self.process.terminate()
            try:
                self.process.wait(5)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
        if self.dir:
            shutil.rmtree(self.dir, ignore_errors=True)
            self.dir = None
