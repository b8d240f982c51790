"""How ouro-slots reaches the nodes: all at once, by their announced names, and without reading every view each time."""

import contextlib
import os
import re
import select
import signal
import socket
import threading

import pytest

from cluster import REDIS_SERVER, Cluster
from harness import encode, free_port, wait_until
from migration_harness import Tap, shut
from slots_tool import TOOL, background, check, fill, form, slots, slots_json

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]
PATIENT = ["--cluster-node-timeout", "120000"]


def calls(node, command):
    found = re.search(r"cmdstat_%s:calls=(\d+)" % re.escape(command), node.cmd("INFO", "commandstats").decode())
    return int(found[1]) if found else 0


def listen_in_place_of(node):
    def listen():  # The kernel releases the port some time after the process has ended.
        with contextlib.suppress(OSError):
            return socket.create_server(("127.0.0.1", node.port))
    node.send_signal(signal.SIGKILL)
    node.wait_exit()
    listener = wait_until(listen)
    listener.settimeout(60)
    return listener


def expect_parallel_questions(stack, seed, listeners):
    tool = stack.enter_context(background("status", seed))
    asked = [stack.enter_context(listener.accept()[0]) for listener in listeners]
    assert all(connection.recv(4096) for connection in asked)
    assert not select.select(asked, [], [], 0)[0], "the tool gave up on one node before it asked the last one"
    return tool


def test_silent_nodes_are_asked_at_the_same_time():
    with Cluster(4, args=PATIENT) as c, contextlib.ExitStack() as stack:
        seed, *others = form(c, 0).nodes
        listeners = [stack.enter_context(listen_in_place_of(node)) for node in others]
        said = expect_parallel_questions(stack, seed.address, listeners).communicate()[0]
        assert "timed out after 5 s without a reply" in said and "Resource temporarily unavailable" not in said


def test_silent_replicas_of_a_standalone_master_are_asked_at_the_same_time(start):
    master = start()
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", free_port()))) for _ in range(3)]
        for listener in listeners:
            listener.settimeout(60)
            replica = stack.enter_context(master.raw())
            assert replica.cmd("REPLCONF", "listening-port", listener.getsockname()[1]) == b"OK"
            replica.send(b"PSYNC ? -1\r\n")
        with master.raw() as client:
            wait_until(lambda: b"connected_slaves:3" in client.cmd("INFO", "replication"))
        expect_parallel_questions(stack, "127.0.0.1:%d" % master.port, listeners).kill()


def test_nodes_are_reached_by_their_announced_host_names(tmp_path):
    with Cluster(3, args=[*PATIENT, "--cluster-announce-hostname", "localhost"]) as c:
        seed = form(c, 0).nodes[0]
        data = fill(c)
        for node in c.nodes:  # Nothing listens at this address.
            assert node.cmd("CONFIG", "SET", "cluster-announce-ip", "127.0.0.77") == b"OK"
        wait_until(lambda: seed.cmd("CLUSTER", "NODES").count(b" 127.0.0.77:") == 3)
        assert slots_json("backup", seed.address, tmp_path / "backup")[-1]["keys"] == len(data)
        assert "%d keys" % len(data) in slots("analyze", seed.address)


class LockstepTap(Tap):
    """Holds each request of a write pause until all masters have got it, so asking them in turn cannot succeed."""

    def __init__(self, target, barriers):
        self.barriers, self.requests = barriers, []
        super().__init__(target)

    def pump(self, source, sink):
        with contextlib.suppress(OSError, threading.BrokenBarrierError), source.makefile("rb") as stream:
            paused = False
            while source.getsockname()[1] == self.port and (header := stream.readline()):
                words = [stream.read(int(stream.readline()[1:]) + 2)[:-2] for _ in range(int(header[1:] or 0))]
                name = b" ".join(words[:2]).decode()
                paused |= name == "CLIENT PAUSE"
                if paused:
                    self.requests.append(name)
                if paused or name == "PSYNC ?":
                    self.barriers[paused].wait(60)
                paused &= name != "CLIENT UNPAUSE"
                sink.sendall(encode(words) if words else header)
            while chunk := stream.read1():
                sink.sendall(chunk)
        shut([source, sink])
        source.close()


def test_the_pause_of_a_backup_takes_the_same_round_trips_for_any_number_of_masters(tmp_path):
    with Cluster(3, args=PATIENT) as c, contextlib.ExitStack() as stack:
        barriers = [threading.Barrier(len(c.nodes)) for _ in range(2)]
        taps = [stack.enter_context(LockstepTap(node, barriers)) for node in c.nodes]
        for tap in taps:
            tap.target.config_set("cluster-announce-port", tap.port)
        addresses = ["127.0.0.1:%d" % tap.port for tap in taps]
        slots("create", *addresses)
        slots("backup", addresses[0], tmp_path / "backup")
        for tap in taps:
            attempts = calls(tap.target, "client|pause")
            assert attempts and tap.requests == ["CLIENT PAUSE", "INFO gateway", "CLIENT UNPAUSE"] * attempts


def test_add_reads_few_whole_views():
    with Cluster(10, args=PATIENT) as c:
        seed = form(c, 0).nodes[0]
        data = fill(c)
        for node in c.nodes:
            assert node.cmd("CONFIG", "RESETSTAT") == b"OK"
        master, replica = c.add(), c.add()
        slots("add", seed.address, master.address, replica.address, "--by", "keys")
        views = sum(calls(node, "cluster|nodes") for node in c.nodes)
        assert views <= 20 * len(c.nodes)
        assert all(calls(node, "cluster|meet") >= 2 for node in c.nodes[:10])
        assert master.cmd("DBSIZE") > 0 and replica.in_sync()
        check(c, data)


def test_the_digest_follows_the_view_and_is_optional():
    with Cluster(2, args=PATIENT) as c:
        c.add(REDIS_SERVER)
        first, second, redis = form(c, 0).nodes

        def view(node):
            reply = node.cmd("CLUSTER", "VIEW")
            return dict(zip(reply[::2], reply[1::2]))
        wait_until(lambda: view(first)[b"digest"] == view(second)[b"digest"])
        digest = view(first)[b"digest"]
        slot = next(s for s in (0, 8000, 16000) if c.owner(s) is redis)
        assert second.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", redis.id()) == b"OK"
        assert view(second)[b"digest"] == digest and view(second)[b"myself"].endswith(b"-<-%s]" % redis.id().encode())
        assert slots("plan", first.address).count("slot %d is migrating" % slot) == 1
        assert second.cmd("ACL", "SETUSER", "default", "-cluster|view", "-cluster|info") == b"OK"
        assert slots("plan", first.address).count("slot %d is migrating" % slot) == 1
        assert second.cmd("ACL", "SETUSER", "default", "+@all") == b"OK"
        assert second.cmd("CLUSTER", "SETSLOT", slot, "NODE", second.id()) == b"OK"
        assert view(second)[b"digest"] != digest
