"""The drill of `ouro-slots serve`: gateway clients use one host, whose nodes crash and whose power fails."""

import contextlib
import os
import pathlib
import signal
import subprocess
import time

import data_checks
import network
import nodes
from base import Failure, now, wait_until_none
from checks import RECOVERY_SECONDS
from clients import LISTS, Load
from deployment import APPLICATION
from drill import GATEWAY_CLIENTS, Drill
from faults import Outage
from hosts import Host
from resp import CERTIFICATE, KEY, make_certificate

GATEWAY_PORT, FIRST_NODE_PORT = 6380, 7401


class Served(nodes.Node):
    """The supervisor with its nodes, which clients see as one server."""

    def __init__(self, layout, build, host):
        super().__init__(build / "ouro-slots", host, GATEWAY_PORT)
        self.gateway, self.shards = self.address, layout.shards
        self.config.write_text(f"""
bind 127.0.0.1 {host.ip}
gateway-tls-port {GATEWAY_PORT}
tls-cert-file {CERTIFICATE}
tls-key-file {KEY}
tls-ca-cert-file {CERTIFICATE}
requirepass {nodes.ADMIN[1]}
masterauth {nodes.ADMIN[1]}
user {APPLICATION[0]} on >{APPLICATION[1]} ~* &* +@all -@dangerous
appendfsync {layout.appendfsync}
auto-aof-rewrite-min-size 64kb
auto-aof-rewrite-percentage 25
loglevel notice
{nodes.workload_settings(build)}""")

    def arguments(self):
        return "serve", self.dir, "--config", self.config, "--shards", str(self.shards), "--node-port", str(FIRST_NODE_PORT)

    def signal(self, number, shard=None):
        """Signals the processes of one node, or all of them, with the supervisor last. Each runs in its own directory."""
        directory = self.dir if shard is None else self.dir / "nodes" / str(FIRST_NODE_PORT + shard % self.shards)
        for pid in sorted((int(name) for name in os.listdir("/proc") if name.isdigit()), reverse=True):
            with contextlib.suppress(OSError):
                if pathlib.Path("/proc/%d/cwd" % pid).readlink().is_relative_to(directory):
                    os.kill(pid, number)

    def kill(self):
        self.signal(signal.SIGSTOP)
        super().kill()
        # The kernel closes the sockets of a killed process with io_uring a little later.
        wait_until_none(lambda: subprocess.check_output([*self.host.enter, "ss", "-Hltn"]), nodes.START_SECONDS, 0.1)


class OneHost:
    def __init__(self, layout, build):
        self.layout, self.host = layout, Host("h1", 1, 1, layout.conditions.uptime)
        self.application, self.crashed_tools = APPLICATION, []
        network.build([self.host])
        make_certificate()
        self.host.format_disk()
        self.host.boot()
        self.nodes, self.former_nodes = [Served(layout, build, self.host)], []


class ServeDrill(Drill):
    def set_up(self):
        self.deployment, self.fixed_data = OneHost(self.layout, self.build), {}
        self.server, = self.deployment.nodes
        nodes.start([self.server])
        self.load = Load(self.deployment, self.seed, GATEWAY_CLIENTS)
        self.settle()

    def settle(self):
        """Waits until all shards serve, and then until the clients have used them for a while."""
        probes = [word for key in LISTS for word in ("probe:" + key, 1)]
        if problem := wait_until_none(lambda: (reply := self.server.ask("MSET", *probes)) != b"OK" and reply, RECOVERY_SECONDS):
            raise Failure("recovery", "After %d s, the gateway answers %s." % (RECOVERY_SECONDS, problem))
        for outage in self.outages:
            outage.ended = min(outage.ended, now())
        time.sleep(self.dice.uniform(1, 2))

    def play_event(self, event):
        time.sleep(event.after)
        self.outages.append(Outage(event.target, "host", [], [], False, {}, now()))
        if event.target != "all":
            self.server.signal(signal.SIGKILL, int(event.target[1:]) - 1)
            return
        host = self.deployment.host
        self.server.signal(signal.SIGSTOP)
        if event.name == "power":
            host.cut_power()
        self.server.kill()
        if event.name == "power":
            host.unmount()
            host.boot()
        nodes.start([self.server])

    def read_data(self):
        return data_checks.read_node(self.server, data_checks.reads(self))

    def check_archive(self, history):
        """This drill runs no archiver."""
