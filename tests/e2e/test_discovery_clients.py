"""Real Sentinel clients follow a cluster through its faults, all at once."""

import contextlib
import os
import subprocess

import pytest

from harness import Closed, Error, Status, free_port, wait_until
from network import private_network
from sentinel_clients import NEEDS_LIBRARIES, READERS, SentinelClients, build_go_program
from slots_tool import TOOL, slots
from test_conversion import await_copies, follow_steps, follows, hosts_fixture, start_sentinels  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.ouro_only, NEEDS_LIBRARIES,
              pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]


@pytest.fixture(scope="module")
def go_program(tmp_path_factory):
    return build_go_program(tmp_path_factory.mktemp("go"))


@pytest.fixture
def network():
    with private_network() as made:
        yield made


def reads_served(host, port):
    return int(dict(part.split("=") for part in host.cmd("INFO", "commandstats", port=port).decode().partition("cmdstat_strlen:")[2]
                    .partition("\r")[0].split(",") if part).get("calls", 0))


class Deployment:
    def __init__(self, hosts):
        self.hosts, self.port, self.nodes = hosts, free_port(), []
        self.conf = hosts.converted + "appendonly yes\ndiscovery-port %d\ngateway-replica-port %d\n" % (self.port, free_port())

    def add(self):
        self.nodes.append(self.hosts(len(self.nodes) + 1, self.conf, self.hosts.node_port))
        return self.nodes[-1]

    def sentinel(self, node, subcommand):
        with contextlib.suppress(OSError, Closed):
            return node.cmd("SENTINEL", subcommand, "mymaster", port=self.port)

    def master(self, nodes=None, other_than=None):
        def agreed():
            hosts = {(self.sentinel(node, "GET-MASTER-ADDR-BY-NAME") or [b""])[0].decode() for node in nodes or self.nodes}
            return next((node for node in self.nodes if hosts == {node.ip} and node is not other_than), None)
        return wait_until(agreed, 60, 0.1)

    def settle(self):
        wait_until(lambda: all(len(self.sentinel(node, "REPLICAS") or []) == 2 and isinstance(self.sentinel(node, "CKQUORUM"), Status)
                               for node in self.nodes), 120, 0.3)
        wait_until(lambda: subprocess.run([TOOL, "status", self.nodes[0].address], capture_output=True, check=False).returncode == 0, 120, 0.3)
        return self.master()

    def ask(self, node):
        def ask(*words):
            reply = node.cmd(*words, port=self.hosts.port)
            return None if isinstance(reply, Error) else reply
        return ask


def test_libraries_follow_a_handover_a_crash_an_isolation_a_rolling_restart_and_a_new_shard(go_program, network, hosts, tmp_path):
    d = Deployment(hosts)
    nodes = [d.add() for _ in range(3)]
    slots("ensure", hosts.nodes(*nodes))
    master = d.settle()
    with SentinelClients(go_program, "mymaster", ["%s:%d" % (node.ip, d.port) for node in nodes], tmp_path) as clients:
        clients.await_progress(d.ask(master), "the start")
        assert reads_served(master, hosts.node_port) == 0 and all(clients.counts("read", READERS).values())

        successor = next(node for node in nodes if node is not master)
        assert successor.cmd("CLUSTER", "FAILOVER") == b"OK" and d.master(other_than=master) is successor
        master = d.settle()
        clients.await_progress(d.ask(master), "a handover")
        assert clients.errors() == {} and clients.errors("read-error") == {}
        clients.assert_nothing_lost(d.ask(master))

        master.kill()
        others = [node for node in nodes if node is not master]
        clients.await_progress(d.ask(d.master(others, other_than=master)), "a crash")
        master.start()
        master = d.settle()

        others = [node for node in nodes if node is not master]
        network.cut(pair for other in others for pair in ((master.ip, other.ip), (other.ip, master.ip)))
        clients.await_progress(d.ask(d.master(others, other_than=master)), "an isolation")
        network.heal()

        for node in nodes:
            d.settle()
            node.restart()
        clients.await_progress(d.ask(d.settle()), "a rolling restart")

        errors = clients.errors()
        slots("add", nodes[0].address, d.add().address, d.add().address)
        clients.await_progress(d.ask(d.master()), "a new shard")
        assert clients.errors() == errors


def test_the_printed_steps_convert_a_sentinel_group_under_running_applications(go_program, hosts, tmp_path):
    master = hosts(1)
    servers = [master, *(hosts(i, follows(master)) for i in (2, 3))]
    await_copies(*servers)
    sentinels = start_sentinels(hosts, master, 3)
    wait_until(lambda: all(len(s.cmd("SENTINEL", what, "main")) == 2 for s in sentinels for what in ("REPLICAS", "SENTINELS")), 60)
    for sentinel in sentinels:
        sentinel.may_die = True
    ask = Deployment(hosts).ask(master)
    with SentinelClients(go_program, "main", [sentinel.address for sentinel in sentinels], tmp_path) as clients:
        clients.await_progress(ask, "the start")
        printed = slots("preflight", sentinels[0].address, "--node-port", hosts.node_port)
        assert printed.count("discovery-port %d\ndiscovery-name main\ngateway-replica-port" % sentinels[0].port) == 3, printed
        assert "insist on a replica" in printed and "discovery-password" not in printed and "SENTINEL REMOVE" not in printed
        said = follow_steps(printed, tmp_path, servers)
        assert "CLUSTER OK" in said and "Sentinel clients ask for main" in said and not any(s.alive() for s in sentinels), printed + said
        clients.await_progress(ask, "the conversion")
        clients.assert_nothing_lost(ask)
        assert "CLUSTER OK" in slots("status", sentinels[1].address)
