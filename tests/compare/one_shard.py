"""One shard with automatic failover on three hosts: Ouro's three nodes, and Valkey with three Sentinels."""

import pathlib

import manual
import proxy
from conditions import RESUMED
from resp import SLOTS
from topologies import Cluster, Sentinel
from world import is_ouro

FROM_CONDITIONS = {"requirepass", "cluster-secret", "appendonly"}


class Shard:
    """m1, r1 and r2. With one replica, the third host has only a voter or a Sentinel.

    h1 to h3 are the lists of the processes on each host. Ouro has the scaling guide's configuration, and Sentinel has its timeout.
    The writers give up on a silent server quickly, so that their own timeout does not hide the time of a failover."""

    default_replicas = 2
    modes = ("async", "strong", "default")

    def __new__(cls, program, conditions, settings, replicas=2, writer_timeout=0.5):
        guide = manual.three_nodes()
        if not is_ouro(program):
            return WithSentinels(program, conditions, {"save": guide["save"], **settings}, replicas, int(guide["cluster-node-timeout"]),
                                 writer_timeout=writer_timeout)
        binary = pathlib.Path(program).read_bytes()     # A release lacks the directives that the guide has gained since.
        guide = {name: value for name, value in guide.items() if name not in FROM_CONDITIONS and name.encode() + b"\0" in binary}
        return WithSeats(program, conditions, {**guide, **settings}, replicas, writer_timeout=writer_timeout)


class WithSentinels(Sentinel):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.h1, self.h2, self.h3 = ([*self.servers[i:i + 1], sentinel] for i, sentinel in enumerate(self.sentinels))

    def locate(self, address):
        """Asking before each request keeps the time without writes free of the client's own delay."""
        return self.announced()

    def entrance(self, member):
        """Returns the address to which an application on the member's host sends its writes."""
        return self.announced()

    def application_addresses(self):
        proxy.start(self.servers, checks_role=True, tls=self.access.tls)
        return [*super().application_addresses(), proxy.ADDRESS]

    def rejoin(self, member):
        """Sentinel finds an empty server by its address."""

    def take_over(self, survivor):
        """The last Sentinel has no quorum, so the operator orders the failover."""
        if survivor.role() != "master":
            self.switch_over()


class WithSeats(Cluster):
    """The clients use the gateways, starting with the master's, and try the next node after an error."""

    def __init__(self, program, conditions, settings, replicas, **options):
        super().__init__(program, conditions, settings, replicas, slots=(SLOTS,), **options)
        self.voters = self.add_members("v", 2 - replicas)
        self.h1, self.h2, self.h3 = ([member] for member in self.members)
        self.is_set_up = self.is_strong = False

    def live_servers(self):
        return [member for member in self.members if member.is_up()]

    def slots_tool(self, command, *words):
        return self.tool("ouro-slots " + command, pathlib.Path(self.program).with_name("ouro-slots"), command, *words)

    def form(self):
        for voter in self.voters:
            voter.configure({**self.settings, "cluster-voter": "only"})
        (self.form_with_ensure if self.conditions.mode == "default" else self.form_with_commands)()
        self.require(lambda: any(member.fields("CLUSTER", "INFO").get("cluster_voters") != "3" for member in self.members) and "there are no seats")

    def form_with_commands(self):
        super().form()
        for voter in self.voters:
            self.start_or_give_up([voter])
            for server in self.servers:
                server.ask("CLUSTER", "MEET", *voter.address)

    def form_with_ensure(self):
        self.start_or_give_up(self.members)
        self.require(lambda: not self.slots_tool("ensure", self.roster()) and "ouro-slots ensure fails")
        self.require(lambda: (self.m1.role() != "master" and "m1 is not the master") or self.replication_problem() or self.disagreement())
        if self.voters and self.conditions.persistence == "aof":
            for member in self.members:     # Two copies are strong by default only beside another shard. Earlier releases reject this.
                member.ask("CLUSTER", "DEFAULTS", "SET", "strong")
        self.is_strong = self.m1.fields("INFO", "replication").get("strong_state") != "off"
        self.require(lambda: self.is_strong and self.incomplete_membership())

    def incomplete_membership(self):
        infos = [server.fields("INFO", "replication") for server in self.servers]
        found = [(info.get("strong_serving"), info.get("strong_members"), info.get("strong_witnesses")) for info in infos]
        return set(found) != {("1", str(len(infos)), "3/3")} and "the servers are not all members with three witnesses: %s" % found

    def roster(self):
        return ",".join(member.endpoint for member in self.members)

    def has_logged(self, *texts):
        return any(text in member.log.read_text(errors="replace") for member in self.members for text in texts)

    def judge(self, result):
        """The default mode must also keep its own promise, whatever the other servers do."""
        if self.conditions.mode != "default":
            return {}
        broken = []
        if not self.is_strong and self.conditions.persistence == "aof":
            broken.append("is not strong by default")
        if self.is_strong and any(result.get("keys", {}).values()) and not self.has_logged(RESUMED, "REPLICATION FORCE made"):
            broken.append("loses writes without reporting it")
        return {"broken_promises": broken, "awaited_member": self.has_logged(RESUMED, "compares it with the other members")}

    def set_up(self):
        super().set_up()
        self.is_set_up = True

    def locate(self, address):
        address = super().locate(address if self.is_set_up else self.m1.address)
        return address and (address[0], int(self.settings["gateway-port"]))

    def entrance(self, member):
        return member.host.ip, int(self.settings["gateway-port"])

    def application_addresses(self):
        proxy.start(self.members, checks_role=False, tls=self.access.tls)
        return [*map(self.entrance, self.members), proxy.ADDRESS]

    def role_problem(self, infos):
        masters = [member.name for member, info in infos.items() if info["role"] == "master" and member not in self.voters]
        return super().role_problem(infos) if len(masters) == 1 else "the masters are %s" % masters

    def rejoin(self, member):
        """A node without files has a new identity."""
        self.slots_tool("ensure", self.roster(), "--node", member.endpoint)

    def take_over(self, survivor):
        self.slots_tool("replace", survivor.endpoint, "--takeover")
