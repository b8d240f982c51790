"""One shard with automatic failover on three hosts: Ouro's three nodes, and Valkey with three Sentinels."""

import pathlib

from resp import SLOTS
from topologies import Cluster, Sentinel

GATEWAY_PORT = 6380


class Shard:
    """m1, r1 and r2. With one replica, the third host has only a voter or a Sentinel.

    h1 to h3 are the lists of the processes on each host. `timeout_ms` is the node timeout or down-after-milliseconds. The clients
    give up on a silent server quickly, so that their own timeout does not hide the time of a failover."""

    last_release_without = "6a49b3b9"

    def __new__(cls, program, settings, replicas=2, timeout_ms=3000, writer_timeout=0.5):
        kind = WithSeats if pathlib.Path(program).name == "ouro-server" else WithSentinels
        return kind(program, settings, replicas, timeout_ms, writer_timeout=writer_timeout)


class WithSentinels(Sentinel):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.h1, self.h2, self.h3 = ([*self.servers[i:i + 1], sentinel] for i, sentinel in enumerate(self.sentinels))

    def locate(self, address):
        """Asking before each request keeps the time without writes free of the client's own delay."""
        return self.announced()

    def rejoin(self, member):
        """Sentinel finds an empty server by its address."""

    def take_over(self, survivor):
        """The last Sentinel has no quorum, so the operator orders the failover."""
        if survivor.role() != "master":
            self.switch_over()


class WithSeats(Cluster):
    """The clients use the gateways, starting with the master's, and try the next node after an error."""

    def __init__(self, program, settings, replicas, timeout_ms, **options):
        settings = {"cluster-voter": "yes", "gateway-port": GATEWAY_PORT, "cluster-node-timeout": timeout_ms, **settings}
        super().__init__(program, settings, replicas, slots=(SLOTS,), **options)
        self.voters = self.add_members("v", 2 - replicas)
        self.h1, self.h2, self.h3 = ([member] for member in self.members)
        self.is_set_up = False

    def live_servers(self):
        return [member for member in self.members if member.is_up()]

    def slots_tool(self, command, *words):
        return self.tool("ouro-slots " + command, pathlib.Path(self.program).with_name("ouro-slots"), command, *words)

    def form(self):
        super().form()
        for voter in self.voters:
            voter.configure({**self.settings, "cluster-voter": "only"})
            self.start_or_give_up([voter])
            for server in self.servers:
                server.ask("CLUSTER", "MEET", *voter.address)
        self.require(lambda: any(member.fields("CLUSTER", "INFO").get("cluster_voters") != "3" for member in self.members) and "there are no seats")

    def set_up(self):
        super().set_up()
        self.is_set_up = True

    def locate(self, address):
        address = super().locate(address if self.is_set_up else self.m1.address)
        return address and (address[0], GATEWAY_PORT)

    def role_problem(self, infos):
        masters = [member.name for member, info in infos.items() if info["role"] == "master" and member not in self.voters]
        return super().role_problem(infos) if len(masters) == 1 else "the masters are %s" % masters

    def rejoin(self, member):
        """A node without files has a new identity."""
        self.slots_tool("ensure", ",".join(each.endpoint for each in self.members), "--node", member.endpoint)

    def take_over(self, survivor):
        self.slots_tool("replace", survivor.endpoint, "--takeover")
