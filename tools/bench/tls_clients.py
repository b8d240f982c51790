"""TLS clients that prepare their cryptography in advance, so that only the server works during a measurement. They use
the certificates from tests/certificates."""
import multiprocessing
import os
import socket
import ssl
import time
from multiprocessing.connection import Connection

LIMIT_S = 60
GET = b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n"


def context(certificates: str) -> ssl.SSLContext:
    c = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    c.check_hostname = False    # like redis-cli
    c.set_ecdh_curve("prime256v1")    # the system's first choice may be P-384, four times the cost in OpenSSL 3.0
    c.load_verify_locations(os.path.join(certificates, "ca.crt"))
    c.load_cert_chain(os.path.join(certificates, "client.crt"), os.path.join(certificates, "client.key"))
    return c


class Client:
    """A connection that has sent nothing yet. `ready` holds the bytes to send next."""

    def __init__(self, port: int, using: ssl.SSLContext, session: ssl.SSLSession | None = None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=LIMIT_S)
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = using.wrap_bio(self.incoming, self.outgoing, server_hostname="localhost", session=session)
        self.answer = b""
        self.shake()
        self.ready = self.outgoing.read()

    def shake(self) -> bool:
        """Advances the handshake. Returns True once the client's part is done."""
        try:
            self.tls.do_handshake()
            return True
        except ssl.SSLWantReadError:
            return False

    def prepare_request(self) -> None:
        """Prepares the rest of the handshake, followed by a GET."""
        self.incoming.write(self.answer)
        while not self.shake():
            self.incoming.write(self.socket.recv(65536))
        self.tls.write(GET)
        self.ready = self.outgoing.read()

    def read_reply(self) -> ssl.SSLSession | None:
        """Reads the reply to the GET and returns the session for resumption."""
        self.incoming.write(self.answer)
        while True:
            try:
                assert self.tls.read(100) == b"$-1\r\n"
                return self.tls.session
            except ssl.SSLWantReadError:
                self.incoming.write(self.socket.recv(65536))


def exchange(clients: list[Client]) -> None:
    """Sends every client's prepared bytes, and returns when each has a response."""
    for c in clients:
        c.socket.sendall(c.ready)
    for c in clients:
        c.answer = c.socket.recv(65536)
        if not c.answer:
            raise ConnectionError("the server has closed a connection")


def visit(port: int, using: ssl.SSLContext, n: int, session: ssl.SSLSession | None = None) -> ssl.SSLSession | None:
    """Connects n clients at once, which send one GET each and disconnect. Returns the session of one."""
    clients = [Client(port, using, session) for _ in range(n)]
    exchange(clients)
    for c in clients:
        c.prepare_request()
    exchange(clients)
    found = None
    for c in clients:
        found = c.read_reply()
        c.socket.close()
        if session and not c.tls.session_reused:
            raise ConnectionError("the server does not resume sessions")
    return found


class Watcher:
    """A client in a separate process that sends GET repeatedly and records its highest latency."""

    def __init__(self, port: int, certificates: str) -> None:
        self.pipe, theirs = multiprocessing.Pipe()
        self.process = multiprocessing.Process(target=self.run, args=(port, certificates, theirs), daemon=True)
        self.process.start()
        self.worst_ms()

    @staticmethod
    def run(port: int, certificates: str, pipe: Connection) -> None:
        with socket.create_connection(("127.0.0.1", port), timeout=LIMIT_S) as plain:
            s = context(certificates).wrap_socket(plain, server_hostname="localhost")
            worst = 0.0
            while True:
                began = time.monotonic()
                s.sendall(GET)
                s.recv(100)
                worst = max(worst, time.monotonic() - began)
                if pipe.poll():
                    if pipe.recv() == "end":
                        return
                    pipe.send(worst * 1000)
                    worst = 0.0
                time.sleep(0.0003)

    def worst_ms(self) -> float:
        """Returns the highest latency since the last call."""
        self.pipe.send("worst")
        return float(self.pipe.recv())

    def end(self) -> None:
        self.pipe.send("end")
        self.process.join(LIMIT_S)
