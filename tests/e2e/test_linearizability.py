"""Strong mode is linearizable under kills, pauses and partitions, and asynchronous replication is not.

goclient/linearizable sends commands, pipelines, transactions, scripts and BLPOP to every node and checks the history with
Porcupine. This file injects the faults. The default run has one fixed schedule for each topology.
OURO_RANDOM_RUNS=20 adds 20 random schedules for each, starting at the seed OURO_RANDOM_SEED.
"""

import contextlib
import json
import os
import random
import signal
import subprocess
import time

import pytest

from deployments import PERSISTENCE, SLOT, TIMEOUT_MS, Plain, Sentinels, Shards, kill, restart
from harness import Error, pass_time, wait_until
from loads import go_build
from network import private_network
from tls_harness import certificates

pytestmark = [pytest.mark.slow, pytest.mark.ouro_only]

TOPOLOGIES = {"plain": Plain, "sentinel": Sentinels, "cluster": Shards}
FORMS = {"GET", "LRANGE", "SET", "APPEND", "RPUSH", "BLPOP", "multi", "script"}
REFUSALS = {"READONLY", "MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "MASTERDOWN", "LOADING", "NOREPLICAS", "EXECABORT",
            "UNBLOCKED"}
FIRST_SEED = int(os.environ.get("OURO_RANDOM_SEED", "1"))
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("OURO_RANDOM_RUNS", "0")))


@pytest.fixture(scope="module")
def checker(tmp_path_factory):
    return go_build(tmp_path_factory.mktemp("go"), "./linearizable", "linearizable")


class Run:
    """The clients of a deployment, and the faults that a schedule can name."""

    def __init__(self, deployment, network, process, seed):
        self.deployment, self.network, self.process = deployment, network, process
        self.random = random.Random(seed)

    def ask(self, *words):
        self.process.stdin.write(" ".join(words) + "\n")
        self.process.stdin.flush()
        line = self.process.stdout.readline()
        assert line, "the checker exited with %s" % self.process.wait()
        return json.loads(line)

    def wait_for(self, kind, nodes, count=30):
        """Waits until the nodes together have answered `count` more "writes" or "reads"."""
        def total():
            counts = self.ask("counts")[kind]
            return sum(counts.get(node.address, 0) for node in nodes)
        goal = total() + count
        wait_until(lambda: total() >= goal, 60, 0.02, "%s on %s" % (kind, [node.address for node in nodes]))

    def settle(self):
        """Waits until the shard is healthy, its master accepts writes and each replica serves reads."""
        self.deployment.wait_healthy()
        self.wait_for("writes", self.deployment.shard)
        for node in self.deployment.shard:
            self.wait_for("reads", [node], 5)

    # ---- Ways to make a node unreachable for the duration of a `with` block ----

    @contextlib.contextmanager
    def kill(self, node):
        kill(node)
        yield
        restart(node)

    @contextlib.contextmanager
    def pause(self, node):
        node.send_signal(signal.SIGSTOP)
        try:
            yield
            pass_time(0.15)     # An impatient client now has a request queued that is newer than the failover.
        finally:
            node.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def cut(self, pairs):
        self.network.cut([(source.ip, target.ip) for source, target in pairs if source is not target])
        yield
        self.network.heal()

    def isolate(self, node):
        return self.cut([pair for other in self.deployment.hosts for pair in ((node, other), (other, node))])

    def mute(self, node):
        return self.cut([(node, other) for other in self.deployment.hosts])

    def unlink(self, node):
        """Cuts the node off from its own shard only, so both sides still reach the witnesses."""
        return self.cut([pair for other in self.deployment.shard for pair in ((node, other), (other, node))])

    # ---- Steps of a schedule ----

    def outage(self, fault, role):
        """Keeps a node unreachable until the shard has continued without it, if the topology allows that."""
        d = self.deployment
        master = d.master()
        node = master if role == "master" else self.random.choice(d.replicas())
        # Without witnesses nothing replaces a strong master, and a master that reaches its witnesses can keep its role.
        stays = node is master and (fault == "unlink" or d.strong and type(d) is Plain)
        with getattr(self, fault)(node):
            if node is master:
                d.fail_over(master)
            if stays:
                pass_time(2.5 * TIMEOUT_MS / 1000)
            else:
                self.wait_for("writes", [other for other in d.shard if other is not node])
        if stays and fault == "kill" and type(d) is Plain:
            self.replace_restarted_master(master)

    def replace_restarted_master(self, master):
        """A master that has restarted without its data lets a member take over."""
        d = self.deployment
        wait_until(lambda: d.healthy_master(d.shard) or d.fail_over(master) or d.leader is not master, 60, 0.1, "a master")

    def strand(self):
        """Isolates the master in two stages, so that even on a slow machine it first takes writes that no replica gets."""
        master = self.deployment.master()
        with self.unlink(master):
            self.wait_for("writes", [master])
            with self.isolate(master):
                self.deployment.fail_over(master)
                self.wait_for("writes", [node for node in self.deployment.shard if node is not master])

    def blip(self, fault, role):
        """Makes any number of timers expire at about the moment when the fault ends."""
        d = self.deployment
        with getattr(self, fault)(d.master() if role == "master" else self.random.choice(d.replicas())):
            pass_time(self.random.uniform(0.2, 2) * TIMEOUT_MS / 1000)

    def overlap(self):
        """Pauses or cuts off a node of the shard, and then any other process too, which may be a witness."""
        first = self.random.choice(self.deployment.shard)
        second = self.random.choice([host for host in self.deployment.hosts if host is not first])
        with contextlib.ExitStack() as faults:
            for host in first, second:
                fault = self.random.choice(["pause", "isolate", "mute", "unlink"])
                print("   ", fault, host.address)
                faults.enter_context(getattr(self, fault)(host))
                pass_time(self.random.uniform(0.2, 2.5) * TIMEOUT_MS / 1000)

    def handover(self):
        self.deployment.hand_over(self.deployment.master(), self.random.choice(self.deployment.replicas()))

    def migrate(self, fault=None, role=None):
        """Moves the busiest slot atomically. A fault hits the source or the target while the job runs."""
        d = self.deployment
        source, target = d.master(), d.other_master()
        source.ok("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.ask("CLUSTER", "MYID"))
        if fault:
            pass_time(self.random.expovariate(100))
            with getattr(self, fault)(source if role == "source" else target):
                pass_time(self.random.uniform(0.2, 4) * TIMEOUT_MS / 1000)

        def running(node):
            jobs = node.ask("CLUSTER", "GETSLOTMIGRATIONS")
            return isinstance(jobs, Error) or any(not {b"success", b"failed", b"cancelled"} & {job[job.index(b"state") + 1]}
                                                  for job in jobs)
        wait_until(lambda: not any(map(running, d.nodes)), 60, 0.05, "the end of the migration")
        d.wait_healthy()
        d.find_shard()
        assert fault or target in d.shard, source.ask("CLUSTER", "GETSLOTMIGRATIONS")

    def migrate_keys(self):
        """Moves the busiest slot key by key, as `redis-cli --cluster reshard` does."""
        d = self.deployment
        source, target = d.master(), d.other_master()
        source_id, target_id = source.ask("CLUSTER", "MYID"), target.ask("CLUSTER", "MYID")
        target.ok("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source_id)
        source.ok("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target_id)
        while keys := source.ask("CLUSTER", "GETKEYSINSLOT", SLOT, 5):
            assert source.ask("MIGRATE", target.ip, target.peer_port, "", 0, 5000, "KEYS", *keys) in (b"OK", b"NOKEY")
        for node in target, source:
            node.ok("CLUSTER", "SETSLOT", SLOT, "NODE", target_id)
        d.wait_healthy()
        d.find_shard()

    def play(self, schedule):
        """Runs the steps, each on a healthy deployment, and returns the checker's verdict."""
        for step in schedule:
            self.settle()
            print(time.strftime("%H:%M:%S"), step, "with the master", self.deployment.master().address)
            name, *arguments = step.split()
            getattr(self, name)(*arguments)
        self.settle()
        self.ask("stop")
        verdict = self.ask("check", *(node.address for node in self.deployment.nodes if node.is_master()))
        print(verdict)
        return verdict


def play(checker, directory, deployment, schedule, seed=1):
    with private_network() as network, deployment:
        # In a cluster, the keys are only ever in the first two shards.
        nodes = [node.address for shard in deployment.shards()[:2] for node in shard]
        with subprocess.Popen([checker, "-seed", str(seed), "-tags", ",".join(deployment.tags), "-directory", directory,
                               "-cluster=%s" % isinstance(deployment, Shards), "-certificates",
                               certificates() if deployment.tls else "", *nodes],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            verdict = Run(deployment, network, process, seed).play(schedule)
        assert set(verdict["errors"]) <= REFUSALS
        if deployment.strong:
            assert set(verdict["forms"]) == FORMS
            assert (verdict["illegal"], verdict["undecided"]) == (0, 0), "see %s" % verdict["files"]
        return verdict


@pytest.mark.parametrize("topology, schedule", [
    ("plain", ["outage isolate replica", "outage isolate master", "handover", "outage pause replica", "outage kill replica"]),
    ("sentinel", ["outage isolate master", "outage pause master", "outage kill master"]),
    ("cluster", ["outage isolate master", "migrate", "outage pause master", "handover", "migrate_keys", "outage kill master"]),
], ids=list(TOPOLOGIES))
def test_strong_mode_is_linearizable(checker, tmp_path, topology, schedule):
    play(checker, tmp_path, TOPOLOGIES[topology](strong=True, tls=topology == "plain"), schedule)


@pytest.mark.parametrize("topology", TOPOLOGIES)
def test_the_same_check_finds_lost_writes_without_strong_mode(checker, tmp_path, topology):
    verdict = play(checker, tmp_path, TOPOLOGIES[topology](strong=False), ["strand"])
    assert verdict["lost"] > 0


def test_the_same_check_finds_stale_reads_without_strong_mode(checker, tmp_path):
    verdict = play(checker, tmp_path, Plain(strong=False), ["outage isolate replica"])
    assert verdict["illegal"] > 0 and verdict["lost"] == 0


def random_step(rng, topology):
    kind = rng.choice(["outage"] * 4 + ["blip"] * 3 + ["overlap"] * 3 + ["handover"] +
                      ["migrate"] * 3 * (topology == "cluster"))
    fault = rng.choice(["pause", "isolate", "mute", "unlink"] + ["kill"] * 2 * (kind != "blip" or topology != "plain"))
    if kind == "migrate":
        return rng.choice(["migrate", "migrate_keys", "migrate %s source" % fault, "migrate %s target" % fault])
    return kind if kind in ("overlap", "handover") else "%s %s %s" % (kind, fault, rng.choice(["master", "master", "replica"]))


if SEEDS:
    @pytest.mark.parametrize("topology", TOPOLOGIES)
    @pytest.mark.parametrize("seed", SEEDS)
    def test_strong_mode_is_linearizable_under_random_faults(checker, tmp_path, topology, seed):
        rng = random.Random("%s %d" % (topology, seed))
        persistence, replicas, tls = rng.choice(sorted(PERSISTENCE)), rng.choice([1, 2]), rng.random() < 0.25
        backend = rng.choice(["auto", "epoll"])
        print("persistence: %s, replicas: %d, TLS: %s, backend: %s" % (persistence, replicas, tls, backend))
        deployment = TOPOLOGIES[topology](True, [*PERSISTENCE[persistence], "io-backend " + backend], replicas, tls)
        play(checker, tmp_path, deployment, [random_step(rng, topology) for _ in range(8)], seed)
