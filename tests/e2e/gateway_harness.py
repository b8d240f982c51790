"""A cluster whose nodes open the gateway port.

    with gateway_cluster() as cluster, cluster.nodes[0].gateway() as c:
        c.cmd("MSET", key_on(0), 1, key_on(1), 2)

A node's `raw`, `cmd` and `info` use its normal port. The tests of a file can share a cluster with `shared_fixtures`.
"""

import contextlib
import itertools
import signal
from typing import Any, Iterator, Optional, Sequence

import pytest

from cluster import Cluster, Node, key_slot
from harness import Raw, free_port, wait_until
from migration_harness import form
from strong_harness import wait_serving

SHARDS = 3


class GatewayNode(Node):
    def __init__(self, args: Sequence[Any] = (), conf: Optional[str] = None) -> None:
        self.gateway_port = free_port()
        super().__init__(None, ["--gateway-port", self.gateway_port, *args], conf)

    def gateway(self, **options: Any) -> Raw:
        return Raw(("127.0.0.1", self.gateway_port), **options)


class GatewayCluster(Cluster):
    def __init__(self, args: Sequence[Any] = ()) -> None:
        self.args = list(args)
        super().__init__(0)

    def add(self, program: Optional[str] = None, args: Sequence[Any] = (), conf: Optional[str] = None,
            env: Optional[dict[str, str]] = None) -> Any:
        """Starts a node that has not joined yet. Another program gets neither a gateway nor the cluster's arguments."""
        if program:
            return super().add(program, args, conf)
        self.nodes.append(GatewayNode([*self.args, *args], conf))
        self.nodes[-1].env.update(env or {})
        return self.nodes[-1].start()

    def masters(self) -> list[Any]:
        return [node for node in self.alive() if node.me()["slots"]]

    def flush(self) -> None:
        for node in self.masters():
            assert node.cmd("FLUSHALL") == b"OK"

    def finish(self) -> None:
        self.nodes.reverse()    # Replicas stop first, so that no master waits for one or hands its slots over.
        super().finish()


def wait_strong(master: Node, *replicas: Node, witnesses: int = SHARDS) -> None:
    """Waits until the shard serves and can survive the loss of a member."""
    wait_serving(master, *replicas)
    wait_until(lambda: all(node.info("replication")["strong_witnesses"] == f"{witnesses}/{witnesses}"
                           for node in (master, *replicas)), 30, what="all witnesses are listed")


@contextlib.contextmanager
def gateway_cluster(shards: int = SHARDS, replicas: bool = False, strong: bool = False, aof: bool = False,
                    args: Sequence[Any] = ()) -> Iterator[GatewayCluster]:
    """Node i is the master of shard i, and node shards + i is its replica. Strong mode implies replicas.

    The append-only file survives a killed process, which it would not always do with `appendfsync everysec`.
    """
    common = ["--shutdown-timeout", 1, "--cluster-node-timeout", 5000,
              *(["--strong", "yes", "--strong-timeout", 3000] if strong else []),
              *(["--appendonly", "yes", "--appendfsync", "no"] if aof else []), *args]
    with GatewayCluster(common) as cluster:
        for _ in range(2 * shards if replicas or strong else shards):
            cluster.add()
        form(cluster, shards)
        if strong:
            for i in range(shards):
                wait_strong(cluster.nodes[i], cluster.nodes[shards + i], witnesses=shards)
        yield cluster


def shared_fixtures(gateway: int, **options: Any) -> tuple[Any, Any, Any]:
    """Returns the fixtures `shared` (one cluster per file), `cluster` (emptied) and `c` (a client of that node)."""
    @pytest.fixture(scope="module")
    def shared() -> Iterator[GatewayCluster]:
        with gateway_cluster(**options) as made:
            yield made

    @pytest.fixture
    def cluster(shared: GatewayCluster) -> GatewayCluster:
        shared.flush()
        return shared

    @pytest.fixture
    def c(cluster: Any) -> Iterator[Raw]:
        with cluster.nodes[gateway].gateway() as client:
            yield client
    return shared, cluster, c


@contextlib.contextmanager
def frozen(node: Node) -> Iterator[None]:
    node.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.send_signal(signal.SIGCONT)


def key_on(shard: int, name: str = "key", shards: int = SHARDS) -> str:
    """Returns a key that starts with `name` and belongs to that shard of a new cluster."""
    slots = range(16384 * shard // shards, 16384 * (shard + 1) // shards)
    return next(key for key in (f"{name}:{n}" for n in itertools.count()) if key_slot(key) in slots)
