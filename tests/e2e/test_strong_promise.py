"""The promise of docs/strong.md, "New clusters", tried with cluster-defaults.conf and no `strong` line."""

import contextlib
import os
import random
import re
import signal
import threading

import pytest

from aof_harness import incremental_file, lose_power, wait_marked
from cluster import Cluster, key_slot
from harness import ROOT, Closed, Error, Raw, free_port, wait_until
from network import private_network
from slots_tool import HostNode
from stalled_disk import stalled_disk
from strong_harness import kill
from test_strong_default import ensure, replace_host, restart, status, wait_shard
from test_strong_resuming import reboot_with

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

LINES = f"include {os.path.join(ROOT, 'tools/install/cluster-defaults.conf')}\ncluster-secret {'s' * 64}\n"
ACCOUNTS = [f"account:{i}" for i in range(8)]


class Host(HostNode):
    """Only the addresses and the node timeout differ from the guide."""

    def __init__(self, number):
        self.gateway_port = free_port()
        super().__init__(number, ["--gateway-port", self.gateway_port, "--discovery-port", 0, "--http-port", 0])
        self.conf = LINES

    def gateway(self):
        return Raw((self.ip, self.gateway_port), timeout=2)


@contextlib.contextmanager
def hosts(count, disks=None):
    """With a directory in `disks`, each node has the controls of its disk in `disk`."""
    with private_network() as network, Cluster(0) as cluster:
        try:
            for number in range(count):
                node = Host(number)
                cluster.nodes.append(node)
                if disks:
                    (disks / str(number)).mkdir()
                    node.disk, env = stalled_disk(disks / str(number))
                    node.env.update(env)
                node.start()
            yield network, cluster.nodes
        finally:
            for node in cluster.alive():
                kill(node)


class Clients:
    """One client for each node moves money between two accounts, and notes the transfer in a set of the first one."""

    def __init__(self, nodes):
        self.acknowledged, self.is_done = [], False
        self.threads = [threading.Thread(target=self.run, args=(node, random.Random(i))) for i, node in enumerate(nodes)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.is_done = True
        for thread in self.threads:
            thread.join()

    def run(self, node, rng):
        while not self.is_done:
            with contextlib.suppress(OSError, Closed), node.gateway() as c:
                while not self.is_done and self.transfer(c, *rng.sample(ACCOUNTS, 2), str(rng.getrandbits(64))):
                    threading.Event().wait(0.01)
            threading.Event().wait(0.1)

    def transfer(self, c, source, target, name):
        if c.cmd("MULTI") != b"OK":
            return False
        for command in ["DECRBY", source, 7], ["INCRBY", target, 7], ["SADD", "{%s}:transfers" % source, name]:
            c.cmd(*command)
        reply = c.cmd("EXEC")
        if not isinstance(reply, list) or any(isinstance(part, Error) for part in reply):
            return False
        self.acknowledged.append(name.encode())
        return True

    def wait_progress(self):
        before = len(self.acknowledged)
        wait_until(lambda: len(self.acknowledged) > before + 20, 120, 0.05, "transfers are acknowledged")


def ask(node, *command):
    def reply():
        with contextlib.suppress(OSError, Closed), node.gateway() as c:
            got = c.cmd(*command)
            return not isinstance(got, Error) and [got]
    return wait_until(reply, 120, 0.1, "the gateway answers")[0]


def check(node, acknowledged=()):
    transfers = ask(node, "SUNION", *("{%s}:transfers" % account for account in ACCOUNTS))
    assert not set(acknowledged) - set(transfers)
    assert sum(int(balance or 0) for balance in ask(node, "MGET", *ACCOUNTS)) == 0


def wait_healthy(shard):
    """Returns the master, once the shard can lose any node."""
    master = wait_shard(shard)[0]
    wait_until(lambda: master.info("replication")["strong_witnesses"] in ("3/3", "5/5"), 60, 0.1)
    return master


@pytest.mark.parametrize("sizes", [[3], [3, 2]], ids=["one-shard", "two-shards"])
def test_no_acknowledged_write_is_lost_and_no_transfer_is_half_applied(sizes):
    assert len({key_slot(account) < 8192 for account in ACCOUNTS}) == 2
    with hosts(sum(sizes)) as (network, nodes):
        shards = [nodes[:3], nodes[3:]][:len(sizes)]
        assert "Turn on strong mode" in ensure(*shards)
        with Clients(nodes) as clients:
            clients.wait_progress()
            crashed = wait_healthy(shards[0])
            kill(crashed)
            clients.wait_progress()
            restart(crashed)

            wait_healthy(shards[0])
            isolated = wait_healthy(shards[-1])     # Its own client still reaches it.
            network.cut(pair for node in nodes if node is not isolated for pair in [(isolated.ip, node.ip), (node.ip, isolated.ip)])
            wait_until(lambda: any(node.is_master() for node in shards[-1] if node is not isolated), 60, 0.1)
            clients.wait_progress()
            network.heal()

            wait_healthy(shards[-1])
            replace_host(wait_healthy(shards[0]))
            ensure(*shards)
            clients.wait_progress()

            for shard in shards:
                wait_healthy(shard)
            for node in nodes:
                node.send_signal(signal.SIGTERM)
            assert [node.wait_exit(60) for node in nodes] == [0] * len(nodes)
            restart(*nodes)
            clients.wait_progress()
        check(nodes[0], clients.acknowledged)
        assert not any("writes may be lost" in node.log() for node in nodes)


def test_after_a_power_failure_the_cluster_resumes_and_reports_it(tmp_path):
    with hosts(3) as (_, nodes):
        ensure(nodes)
        with Clients(nodes) as clients:
            clients.wait_progress()
        sizes = [wait_marked(node) for node in nodes]
        reboot_with(nodes, tmp_path)
        for node, size, lost in zip(nodes, sizes, [900, 300, 600]):
            lose_power(node, size - lost)
        restart(*nodes)
        wait_shard(nodes)
        check(nodes[0])
        wait_until(lambda: re.search("strong-resumed.*Later writes may be lost", status(nodes[0])), 30, 0.3)


def test_no_transfer_across_shards_is_half_applied_by_a_power_failure(tmp_path):
    with hosts(5, tmp_path) as (_, nodes):
        shards = nodes[:3], nodes[3:]
        assert "Turn on strong mode" in ensure(*shards)
        for shard in shards:
            wait_healthy(shard)
        with Clients(nodes) as clients:
            clients.wait_progress()
            wait_until(lambda: all(node.disk.synced_size for node in nodes), 60)
            clients.wait_progress()
            reboot_with(nodes, tmp_path)
            for node in nodes:
                kill(node)
            if any("without it after 500 ms" in node.output() for node in nodes):
                pytest.skip("an overdue sync suspends the promise")
            for node in nodes:
                lose_power(node, min(node.disk.synced_size, incremental_file(node).stat().st_size))
            restart(*nodes)
            clients.wait_progress()
        check(nodes[0])
        assert any("writes may be lost" in node.output() for node in nodes)
