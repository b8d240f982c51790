"""No application stalls or gets a wrong reply during the planned operations of docs/manage.md.

Each operation runs with clients that use discovery and with clients behind the HAProxy of the production guide. The
tests of one replication mode share a cluster, and each leaves it as one shard of three nodes.
"""

import contextlib
import os
import subprocess
import threading

import pytest

from attached_clients import TIMEOUT_S, attached, await_steps
from cluster import Cluster, key_slot
from discovery_harness import NAME, DiscoveryNode
from harness import Closed, Raw, WaitTimeout, free_port, wait_until
from slots_tool import TOOL, roll_with, slots
from test_load_balancers import haproxy, needs_haproxy

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow, needs_haproxy,
              pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]

# These follow cluster-defaults.conf, but the timeouts are longer, so that a loaded host causes no failover.
# With `appendfsync everysec`, WAITAOF would take up to a second.
ARGS = ["--cluster-secret", "s" * 64, "--cluster-voter", "yes", "--cluster-node-timeout", 30000, "--strong-timeout", 30000,
        "--cluster-auto-placement", "yes", "--appendonly", "yes", "--shutdown-on-sigterm", "failover", "--shutdown-timeout", 60,
        "--appendfsync", "always", "--protected-mode", "no"]
ROUTES = ["discovery", "haproxy"]
LIBRARY = "#!lua name=reports\nredis.register_function('count', function() return 1 end)"
WARNING = "clients use the gateway or discovery address of "


class Host(DiscoveryNode):
    def __init__(self, number, strong):
        self.ip, self.http = f"127.0.0.{11 + number}", free_port()
        super().__init__([*ARGS, "--strong", strong, "--http-port", self.http, "--bind", "127.0.0.1", self.ip,
                          "--bind-source-addr", self.ip, "--cluster-announce-ip", self.ip])

    @property
    def address(self):
        return f"{self.ip}:{self.port}"


def addresses(nodes):
    return [node.address for node in nodes]


class Deployment:
    def __init__(self, cluster, strong, directory):
        self.cluster, self.directory = cluster, directory
        cluster.nodes += [Host(number, strong) for number in range(6)]
        for node in cluster.nodes:
            node.start()
        self.members, self.spares = cluster.nodes[:3], cluster.nodes[3:]
        slots("ensure", ",".join(addresses(self.members)))
        self.await_health()
        assert {node.cmd("CONFIG", "GET", "strong")[1] for node in self.members} == {strong.encode()}

    def slots(self, command, *args):
        return slots(command, self.members[0].address, *args)

    def master(self):
        return next(node for node in self.members if node.is_master())

    def replica(self):
        return next(node for node in self.members if not node.is_master())

    def await_health(self):
        try:
            wait_until(lambda: subprocess.run([TOOL, "status", self.members[0].address], capture_output=True).returncode == 0,
                       TIMEOUT_S, 0.2, "the cluster is OK")
        except WaitTimeout:
            self.slots("status")    # It fails with the report.
            raise

    def hand_over(self, successor):
        assert successor.cmd("CLUSTER", "FAILOVER") == b"OK"
        wait_until(successor.is_master, TIMEOUT_S)
        self.await_health()

    def discover(self):
        for node in self.cluster.nodes:
            if found := node.sentinel("GET-MASTER-ADDR-BY-NAME", NAME):
                return Raw((found[0].decode(), int(found[1])), timeout=TIMEOUT_S)
        raise ConnectionError("no node names a master")

    @contextlib.contextmanager
    def applications(self, replicas):
        """Both routes know all six hosts, as they do between the `add` and the `remove` of a move."""
        with haproxy(self.cluster.nodes, self.directory) as (_, connect, _), \
                attached(dict(zip(ROUTES, (self.discover, connect))), self.cluster.nodes, replicas) as clients:
            yield clients


@pytest.fixture(scope="module", params=["no", "yes"], ids=["asynchronous", "strong"])
def shared(request, tmp_path_factory):
    with Cluster(0) as cluster:
        yield Deployment(cluster, request.param, tmp_path_factory.mktemp("haproxy"))
        for node in cluster.nodes:
            node.crash()


@pytest.fixture
def d(shared):
    shared.await_health()
    return shared


@contextlib.contextmanager
def stale_cluster_client(nodes):
    """Its redirects make the tool wait for as long as --settle allows."""
    ends = threading.Event()

    def ask():
        while not ends.wait(0.1):
            for node in nodes:
                with contextlib.suppress(ConnectionError, Closed):
                    node.cmd("GET", "key")
    thread = threading.Thread(target=ask)
    thread.start()
    try:
        yield
    finally:
        ends.set()
        thread.join()


def test_changing_settings_and_handing_over_disconnect_nobody(d):
    with d.applications(replicas=2) as clients:
        d.slots("config", "set", "maxmemory", "1gb")
        d.slots("config", "diff")
        d.slots("config", "reset", "maxmemory")
        d.slots("config", "save")
        d.slots("acl", "setuser", "reports", "on", ">secret", "~*", "+@read")
        slots("ensure", ",".join(addresses(d.members)))
        assert d.master().cmd("FUNCTION", "LOAD", "REPLACE", LIBRARY) == b"reports"
        d.slots("fix")
        d.hand_over(d.replica())
        d.hand_over(d.replica())
    assert {client.connections for client in clients} == {1}


def test_shutting_down_the_master_and_a_replica_that_has_clients(d):
    with d.applications(replicas=1):
        master = d.master()
        master.stop()
        master.start()
        d.await_health()
        former = d.master()
        d.hand_over(d.replica())
        former.stop()
        former.start()


def test_a_rolling_restart(d):
    def restart(host, port, *_):
        node = d.cluster.by_port(int(port))
        node.stop()
        node.start()
    with d.applications(replicas=1):
        roll_with(restart, d.members[0].address)


def test_shutdown_failover(d):
    with d.applications(replicas=1):
        master = d.master()
        with contextlib.suppress(ConnectionError, Closed):
            master.cmd("SHUTDOWN", "FAILOVER")
        master.stop()
        master.start()


class TwoShards:
    """The slots of the jobs have nearly all keys, so every way of balancing moves one of them."""

    def __init__(self, d, first, second):
        self.d, self.first, self.second = d, first, second
        self.slots = [key_slot(route) for route in ROUTES]
        with first.gateway() as c:
            for route in ROUTES:
                assert c.cmd("MSET", *[word for n in range(1000) for word in (f"{{{route}}}ballast:{n}", n)]) == b"OK"

    def owner(self, slot):
        return next((node for node in (self.first, self.second) if self.d.cluster.owner(slot) is node), None)

    def move(self, slot, target):
        source = self.second if target is self.first else self.first
        if self.owner(slot) is not target:
            assert source.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id()) == b"OK"
            wait_until(lambda: self.owner(slot) is target, TIMEOUT_S)
        self.d.await_health()

    @contextlib.contextmanager
    def uneven(self):
        for slot in self.slots:
            self.move(slot, self.first)
        yield
        wait_until(lambda: {self.owner(slot) for slot in self.slots} == {self.first, self.second}, TIMEOUT_S)
        wait_until(lambda: self.balancer_state() not in (b"planning", b"running"), TIMEOUT_S)
        self.d.await_health()

    def balancer_state(self):
        status = self.first.cmd("CLUSTER", "BALANCE", "STATUS")
        return status[status.index(b"state") + 1]

    def balance_in_every_way(self):
        d, plan = self.d, self.d.directory / "plan.txt"
        with self.uneven():
            d.slots("balance", "--by", "keys")
        with self.uneven():
            d.slots("plan", "--by", "keys", "--out", plan)
            slots("run", plan, "--key-by-key")
        with self.uneven():
            wait_until(lambda: self.first.cmd("CLUSTER", "BALANCE", "RUN", "BY", "keys") == b"OK", TIMEOUT_S, 0.1)
        with self.uneven():
            d.slots("config", "set", "cluster-auto-balance-by", "keys", "cluster-auto-balance-interval", 100,
                    "cluster-auto-balance-cooldown", 0, "cluster-auto-balance", "yes")
        assert self.first.cmd("CLUSTER", "BALANCE", "CANCEL") == b"OK"
        d.slots("config", "set", "cluster-auto-balance", "no")

    def interrupt_a_migration(self):
        slot, source, target = self.slots[0], self.first, self.second
        self.move(slot, source)
        assert target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id()) == b"OK"
        assert source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id()) == b"OK"
        keys = [f"{{{ROUTES[0]}}}ballast:{n}" for n in range(500)]
        assert source.cmd("MIGRATE", target.ip, target.port, "", 0, TIMEOUT_S * 1000, "KEYS", *keys) == b"OK"


def test_adding_a_shard_moving_slots_in_every_way_and_removing_the_shard(d):
    first, new = d.master(), d.spares[:2]
    with d.applications(replicas=1) as clients:
        d.slots("add", *addresses(new))
        shards = TwoShards(d, first, next(node for node in new if node.is_master()))
        shards.balance_in_every_way()
        shards.interrupt_a_migration()
        await_steps(clients)
        d.slots("fix")
        for slot in (0, *shards.slots):     # Discovery then leads to the new shard.
            shards.move(slot, shards.second)
    assert {client.connections for client in clients} == {1}
    with d.applications(replicas=1):
        assert WARNING + shards.second.address in d.slots("remove", shards.second.address, "--shard", "--settle", 0.5)


def test_draining_a_former_master_that_has_clients(d):
    leaving, new = d.master(), d.spares[0]
    staying = [node for node in d.members if node is not leaving]
    with d.applications(replicas=1):
        d.hand_over(staying[0])
        d.members, d.spares = [*staying, new], [leaving, *d.spares[1:]]
        with stale_cluster_client([leaving]):
            slots("ensure", ",".join(addresses(d.members)), "--drain", "--settle", 0.5)


def test_replacing_all_hosts(d):
    old, new = d.members, d.spares
    with d.applications(replicas=2):
        d.slots("add", new[0].address, "--replica-of", "auto")
        d.slots("add", *addresses(new[1:]), "--replica-of", d.master().address)
        warning = WARNING + d.master().address
        assert warning in d.slots("remove", *addresses(old), "--dry-run")
        d.members, d.spares = new, old
        with stale_cluster_client(old):
            assert warning in d.slots("remove", *addresses(old), "--settle", 0.5)
        d.slots("fix")
