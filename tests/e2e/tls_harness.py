"""Helpers for TLS certificates, servers and connections. tests/certificates generates the files."""

import atexit
import os
import shutil
import ssl
import subprocess
import tempfile

from harness import ROOT, Raw
from ports import free_port

CERTIFICATES = None


def remove(folder, maker):
    if os.getpid() == maker:    # not in a forked child
        shutil.rmtree(folder, ignore_errors=True)


def certificates():
    """The folder with all certificates; made once, removed at exit."""
    global CERTIFICATES
    if CERTIFICATES is None:
        CERTIFICATES = tempfile.mkdtemp(prefix="ouro-certificates-")
        atexit.register(remove, CERTIFICATES, os.getpid())
        subprocess.run([os.path.join(ROOT, "tests", "certificates"), CERTIFICATES], check=True)
    return CERTIFICATES


def at(name):
    return os.path.join(certificates(), name)


def tls_args(port, name="server", **more):
    """Arguments of a server that speaks TLS on `port`; more: directives without their "tls-"."""
    options = {"port": port, "cert-file": at(name + ".crt"), "key-file": at(name + ".key"),
               "ca-cert-file": at("ca.crt")}
    options.update({k.replace("_", "-"): v for k, v in more.items()})
    return [word for k, v in options.items() for word in ("--tls-" + k, v)]


def context(name="client", ca="ca", version=None):
    """What a client needs; name None: it has no certificate."""
    c = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    c.load_verify_locations(at(ca + ".crt"))
    if name:
        c.load_cert_chain(at(name + ".crt"), at(name + ".key"))
    if version:
        c.maximum_version = version
    return c


class TlsRaw(Raw):
    """A Raw connection inside of TLS."""

    def __init__(self, port, using=None, session=None, **kw):
        super().__init__(("127.0.0.1", port), **kw)
        self.socket = (using or context()).wrap_socket(self.socket, server_hostname="localhost", session=session)


def start_tls(start, args=(), **more):
    """A server with a plain port and one for TLS; `tls_port` is the latter."""
    port = free_port()
    server = start(args=[*tls_args(port, **more), *args])
    server.tls_port = port
    return server
