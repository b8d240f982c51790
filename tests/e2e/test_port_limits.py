"""Connections that a client never closes use no more descriptors than the limit of their port allows."""

import contextlib
import os
import resource
import socket

import pytest

from gateway_harness import GatewayCluster
from harness import free_port, wait_until

pytestmark = pytest.mark.ouro_only

MAXCLIENTS, HTTP_LIMIT = 100, 2048
QUIT, HEALTH_CHECK = b"QUIT\r\n", b"GET /health/live HTTP/1.0\r\n\r\n"


@pytest.fixture(scope="module")
def node():
    ports = {name: free_port() for name in ("discovery-port", "gateway-replica-port", "http-port")}
    args = [word for name, port in ports.items() for word in ("--" + name, port)]
    with GatewayCluster(["--maxclients", MAXCLIENTS]) as cluster:
        node = cluster.add(args=args)
        assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        wait_until(lambda: "The discovery port accepts connections" in node.log(), 30)
        node.ports = {**ports, "port": node.port, "gateway-port": node.gateway_port, "cluster-port": node.bus_port}
        yield node


def descriptors(node):
    return len(os.listdir("/proc/%d/fd" % node.pid))


@pytest.mark.parametrize("port, request_text, limit", [
    ("port", QUIT, MAXCLIENTS),
    ("gateway-port", QUIT, MAXCLIENTS),
    ("gateway-replica-port", b"*1\r\n!\r\n", MAXCLIENTS),
    ("discovery-port", QUIT, MAXCLIENTS),
    ("discovery-port", b"", MAXCLIENTS),
    ("cluster-port", b"", MAXCLIENTS),
    ("http-port", HEALTH_CHECK, HTTP_LIMIT),
], ids=["normal", "gateway", "replica", "discovery", "silent-discovery", "silent-bus", "http"])
def test_leaked_connections_stay_within_the_limit_and_keep_nobody_out(node, port, request_text, limit):
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if hard < 2 * HTTP_LIMIT:
        pytest.skip("needs more file descriptors")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    before = descriptors(node)
    with contextlib.ExitStack() as leaked:
        for i in range(limit + 300):
            c = leaked.enter_context(socket.create_connection(("127.0.0.1", node.ports[port]), 30))
            if request_text:
                c.sendall(request_text)
                reply = c.makefile("rb").read()
                assert reply and b"max number" not in reply and b" 503 " not in reply[:20]
            elif i % 20 == 0:
                assert node.cmd("PING") == b"PONG"
        with node.raw() as c:
            assert c.cmd("PING") == c.cmd("PING") == b"PONG"
        assert descriptors(node) <= before + limit + 40
    wait_until(lambda: descriptors(node) <= before + 2)


def test_a_leak_on_the_http_port_leaves_descriptors_for_clients(start):
    files, port = 512, free_port()
    server = start(["--maxclients", MAXCLIENTS, "--http-port", port],
                   preexec=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (files, files)))
    with contextlib.ExitStack() as leaked:
        for _ in range(files + 50):
            c = leaked.enter_context(socket.create_connection(("127.0.0.1", port), 30))
            c.sendall(b"GET /health HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            assert b" 200 " in c.recv(4096)
        for _ in range(MAXCLIENTS // 2):
            assert leaked.enter_context(server.raw()).cmd("PING") == b"PONG"
