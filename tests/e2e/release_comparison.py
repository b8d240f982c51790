"""Sends the same pipelines to a release and to the server under test, and compares their replies and replication streams.

Both servers have a stopped wall clock, so stream IDs and idle times are equal too.
"""

import re
import time

from harness import Server, encode
from release_requests import CLIENT_ID, lines
from replication_harness import FAST, Redis

import canon
import resp

OPTIONS = ["--proto-max-bulk-len", "1mb", "--repl-ping-replica-period", "3600", "--repl-timeout", "7200"]
END = b"end of the episode"
BEFORE = b"".join(map(encode, lines("FLUSHALL;FUNCTION FLUSH")))
AFTER = b"".join(map(encode, [[b"RESET"], [b"RESET"], [b"PUBLISH", b"c", END], [b"ECHO", END]]))
CLIENT_INFO = re.compile(rb"\$\d+\r\nid=[^\n]* (flags=\w+) [^\n]* (multi=\S+)(?: (watch=\d+))? [^\n]*\n")
UNORDERED = {b"KEYS", b"SMEMBERS", b"SDIFF"}


class Side:
    """One server, its client, and optionally a connection that receives the replication stream."""

    def __init__(self, server, with_stream):
        self.client = server.raw(timeout=60)
        while self.client.cmd("CLIENT", "ID") < CLIENT_ID:
            self.client.close()
            self.client = server.raw(timeout=60)
        self.stream = server.raw(timeout=60) if with_stream else None
        if with_stream:
            self.stream.send(encode(["SYNC"]))
            server.wait_log("Synchronization with replica .* succeeded", 60)
            self.client.send(AFTER)
            for connection in self.client, self.stream:
                read_episode(connection)

    def close(self):
        for connection in self.client, self.stream:
            if connection:
                connection.close()


def read_episode(connection):
    """Does not count replies, because CLIENT REPLY suppresses some."""
    while not connection.buf.endswith(END + b"\r\n"):
        connection._fill(time.monotonic() + connection.timeout)
    data = bytes(connection.buf)
    connection.buf.clear()
    return CLIENT_INFO.sub(rb"+\1 \2 \3", data)


def is_same(request, expected, actual):
    if request[0] == b"SPOP":
        return expected.split(b"\r\n")[0] == actual.split(b"\r\n")[0]
    return request[0] in UNORDERED and canon.same(request, expected, actual)


def show(request):
    return repr(request) if isinstance(request, bytes) else " ".join(resp.quote(arg, 400) for arg in request)


def check_replies(requests, expected, actual):
    if expected == actual:
        return
    old, new = resp.split(expected)[0], resp.split(actual)[0]
    aligned = len(old) == len(new) == len(requests) + 6
    for i, (a, b) in enumerate(zip(old[2:], new[2:])):
        if a != b and not (aligned and is_same(requests[i], a, b)):
            history = "\n".join(map(show, requests[:i + 1] if aligned else requests))
            raise AssertionError(f"{history}\nreply {i}\nrelease: {resp.show(a, 2000)}\ncurrent: {resp.show(b, 2000)}")
    assert aligned, "\n".join(map(show, requests)) + f"\nrelease: {expected!r}\ncurrent: {actual!r}"


def check_streams(expected, actual):
    if expected != actual:
        old, new = ([resp.show(frame) for frame in resp.split(data)[0] if b"\r\nREPLCONF\r\n" not in frame] for data in (expected, actual))
        assert new == old, "the replication streams differ"


class Comparison:
    def __init__(self, release, env, args=(), with_stream=False):
        self.servers = [Redis([*OPTIONS, *args], program=release), Server([*OPTIONS, *FAST, *args])]
        self.sides, self.with_stream = [], with_stream
        for server in self.servers:
            server.env.update(env)

    def __enter__(self):
        try:
            for server in self.servers:
                self.sides.append(Side(server.start(), self.with_stream))
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for side in self.sides:
            side.close()
        try:
            self.servers[1].finish()
        finally:
            self.servers[0].finish()

    def run(self, requests):
        """Runs one episode. Returns the replies of the server under test."""
        data = BEFORE + b"".join(request if isinstance(request, bytes) else resp.encode(request) for request in requests) + AFTER
        for side in self.sides:
            side.client.send(data)
        expected, actual = (read_episode(side.client) for side in self.sides)
        check_replies(requests, expected, actual)
        if self.with_stream:
            check_streams(*(read_episode(side.stream) for side in self.sides))
        return actual
