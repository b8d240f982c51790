"""Stock redis-py and go-redis spread their reads over three replicas. In strong mode no read is stale, even while a
replica is cut off from the master. Without it, the same clients read stale values."""

import contextlib
import subprocess

import pytest
from redis import RedisError
from redis.cluster import RedisCluster
from redis.exceptions import RedisClusterException

from deployments import Shards
from harness import wait_until
from loads import go_build
from network import private_network
from replication_harness import Threads

pytestmark = [pytest.mark.slow, pytest.mark.ouro_only]


@pytest.fixture(scope="module")
def go_client(tmp_path_factory):
    return go_build(tmp_path_factory.mktemp("go"), "./freshreads", "freshreads")


class PyClient(Threads):
    """The counterpart of goclient/freshreads. It uses RPUSH and LLEN, so that the server counts its reads separately."""

    def __init__(self, node):
        super().__init__([node])
        self.stale = 0

    def run(self, node):
        """Keeps creating clients, because after a replica has redirected redis-py 4.3 to the master, it forgets a replica
        and takes the master for one. With a single shard, its next refresh of the slot map then raises IndexError."""
        while not self.stop_now.is_set():
            with contextlib.suppress(RedisError, RedisClusterException, IndexError):
                with RedisCluster(node.ip, node.port, read_from_replicas=True) as client:
                    for _ in range(100):
                        written = client.rpush("list", "x")
                        self.stale += client.llen("list") < written


def wait_for_reads(nodes):
    """Waits until each node has executed five more reads of each library."""
    def counts():
        stats = [node.info("commandstats") for node in nodes]
        fields = [dict(field.split("=") for field in s.get("cmdstat_" + command, "calls=0").split(","))
                  for s in stats for command in ("get", "llen")]
        return [int(f["calls"]) for f in fields]
    before = counts()
    wait_until(lambda: all(now >= then + 5 for now, then in zip(counts(), before)), 60, 0.02, "reads on every node")


@pytest.mark.parametrize("strong", [True, False], ids=["strong", "control"])
def test_reads_over_three_replicas_are_stale_only_without_strong_mode(go_client, strong):
    with private_network() as network, Shards(strong, replicas=3, masters=1) as shard:
        master, replicas = shard.master(), shard.replicas()
        for node in shard.nodes:    # Otherwise the replica would stop serving anyway, because it reaches no master.
            node.ok("CONFIG", "SET", "cluster-node-timeout", 60000)
        with subprocess.Popen([go_client, master.address], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as go:
            with PyClient(master) as python:
                wait_for_reads(replicas)
                network.cut([(master.ip, replicas[0].ip), (replicas[0].ip, master.ip)])
                if strong:
                    wait_until(lambda: master.state()["strong_members"] == "3", 30, what="the replica is removed")
                wait_for_reads(replicas[1:] if strong else replicas)
                network.heal()
                wait_for_reads(replicas)
            _, go_stale = map(int, go.communicate(timeout=60)[0].split())
    assert (python.stale, go_stale) == (0, 0) if strong else python.stale > 0 < go_stale
