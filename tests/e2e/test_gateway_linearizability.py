"""Transfers between accounts on different shards, through every node's gateway, under kills, pauses and partitions.

The clients, the checker and the faults are those of test_linearizability.py, as are the variables for random schedules.
"""

import random
import subprocess

import pytest

from deployments import PERSISTENCE, Shards
from gateway_harness import gateway_cluster
from harness import free_port, pass_time, wait_until
from network import private_network
from test_gateway_reads import CHANGES, A, B, read_across
from test_linearizability import FORMS, SEEDS, Run, checker, random_step  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.ouro_only]

GATEWAY_FORMS = FORMS | {"MGET", "LMOVE", "watch", "declared", "undeclared"}


class Gateways(Shards):
    """The `address` of each node is that of its gateway port."""

    def add_node(self, *lines):
        port = free_port()
        node = super().add_node(*lines, f"gateway-port {port}")
        node.address = f"{node.ip}:{port}"
        return node

    def has_transactions(self):
        infos = [node.info("gateway") for node in self.nodes]
        return any(info[name] != "0" for info in infos for name in ("gateway_locked_slots", "gateway_running_transactions"))


class GatewayRun(Run):
    def settle(self):
        super().settle()
        wait_until(lambda: set(self.ask("counts")["forms"]) == GATEWAY_FORMS, 60, 0.05, "every kind of operation")


def play(program, directory, deployment, schedule, seed=1):
    with private_network() as network, deployment:
        nodes = [node.address for shard in deployment.shards()[:2] for node in shard]
        with subprocess.Popen([program, "-gateway", "-seed", str(seed), "-pause", "20ms", "-directory", directory, *nodes],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            verdict = GatewayRun(deployment, network, process, seed).play(schedule)
        wait_until(lambda: not deployment.has_transactions(), 60, 0.05, "every lock ends")
        assert set(verdict["errors"]) <= {"CLUSTERDOWN", "EXECABORT", "LOADING"}
        assert verdict["repeated"] == 0
        assert any(node.info("gateway")["gateway_lock_free_reads"] != "0" for node in deployment.nodes)
        if deployment.strong:
            assert (verdict["unbalanced"], verdict["illegal"], verdict["undecided"]) == (0, 0, 0), verdict["files"]
            assert {node.info("gateway")["gateway_broken_transactions"] for node in deployment.nodes} == {"0"}


def test_transfers_are_linearizable_in_strong_mode(checker, tmp_path):  # noqa: F811
    play(checker, tmp_path, Gateways(strong=True),
         ["outage kill master", "outage isolate master", "migrate", "outage pause master", "handover", "migrate_keys"])


def test_by_default_nothing_is_applied_twice_and_every_lock_ends(checker, tmp_path):  # noqa: F811
    play(checker, tmp_path, Gateways(strong=False), ["strand", "outage kill master"])


def test_reads_on_a_replica_notice_expiration_and_eviction_in_strong_mode():
    with gateway_cluster(strong=True) as cluster, cluster.nodes[3].gateway() as c:
        for name in "expiration", "eviction":
            assert read_across(cluster, c, *CHANGES[name]) in ([b"old", b"old"], [None, b"new"]), name
        assert cluster.nodes[3].info("gateway")["gateway_lock_free_reads"] != "0"

        # A paused master still shows an expired key. Its large set is the operand that is read in place.
        cluster.flush()
        assert [c.cmd("SADD", A, "m1"), c.cmd("SADD", B, *(f"m{i}" for i in range(500)))] == [1, 500]
        with cluster.nodes[1].raw() as owner:
            assert owner.atomically(["PEXPIRE", B, 1], ["CLIENT", "PAUSE", 60000, "WRITE"]) == [1, b"OK"]
            pass_time(0.01)
            assert c.cmd("SINTER", A, B) == [b"m1"]
            assert owner.cmd("CLIENT", "UNPAUSE") == b"OK"


if SEEDS:
    @pytest.mark.parametrize("strong", [True, False], ids=["strong", "asynchronous"])
    @pytest.mark.parametrize("seed", SEEDS)
    def test_transfers_under_random_faults(checker, tmp_path, strong, seed):  # noqa: F811
        rng = random.Random(f"gateway {strong} {seed}")
        lines = [*PERSISTENCE[rng.choice(sorted(PERSISTENCE))], "io-backend " + rng.choice(["auto", "epoll"])]
        print(lines)
        play(checker, tmp_path, Gateways(strong, lines), [random_step(rng, "cluster") for _ in range(8)], seed)
