"""A small RESP client. Unlike a client library, it never retries, so the drill knows which requests may have run."""

import binascii
import functools
import socket
import ssl

from base import WORK, sh

SLOTS = 16384
CERTIFICATE, KEY = WORK / "tls.crt", WORK / "tls.key"


class Error(str):
    """An error reply."""

    @property
    def code(self):
        return self.split()[0]


def key_slot(key):
    tag = key.partition("{")[2].partition("}")[0]
    return binascii.crc_hqx((tag or key).encode(), 0) % SLOTS


@functools.cache
def slot_tags():
    """Returns a hash tag for each slot."""
    return {binascii.crc_hqx(b"%d" % i, 0) % SLOTS: "{%d}" % i for i in range(110000)}


def make_certificate():
    sh("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=drill",
       "-keyout", KEY, "-out", CERTIFICATE)


def tls_options():
    """Returns the options of redis-cli and ouro-slots."""
    return ["--tls", "--cacert", str(CERTIFICATE), "--cert", str(CERTIFICATE), "--key", str(KEY)] if CERTIFICATE.exists() else []


@functools.cache
def tls_context():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(CERTIFICATE)
    context.load_cert_chain(CERTIFICATE, KEY)
    return context


def encode(command):
    parts = [word if isinstance(word, bytes) else str(word).encode() for word in command]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


class Connection:
    """Replies are bytes, integers, lists, None or Error. A broken connection raises OSError."""

    def __init__(self, address, login, timeout):
        """A run that has made a certificate uses TLS everywhere."""
        plain = socket.create_connection(address, timeout)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = tls_context().wrap_socket(plain) if CERTIFICATE.exists() else plain
        self.file = self.socket.makefile("rb")
        if login and (reply := self.call("AUTH", *login)) != b"OK":
            raise ConnectionRefusedError(reply)

    def close(self):
        self.file.close()
        self.socket.close()

    def read(self):
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionResetError("the connection was closed")
        kind, rest = line[:1], line[1:-2]
        if kind in b"$*" and rest == b"-1":
            return None
        if kind == b"$":
            data = self.file.read(int(rest))
            if len(self.file.read(2)) < 2:
                raise ConnectionResetError("the connection was closed")
            return data
        if kind == b"*":
            return [self.read() for _ in range(int(rest))]
        return int(rest) if kind == b":" else Error(rest.decode()) if kind == b"-" else rest

    def pipeline(self, commands):
        self.socket.sendall(b"".join(map(encode, commands)))
        return [self.read() for _ in commands]

    def call(self, *command):
        return self.pipeline([command])[0]
