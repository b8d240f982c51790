"""A pytest plugin that gives the tests of a standalone server a three-shard gateway instead.

    PYTHONPATH=tests/e2e tests/e2e/run -p through_gateway test_data.py test_pubsub.py

Tests that depend on one process or on a documented difference fail, so this is for finding differences, not for CI.
"""

import contextlib
from typing import Any, Sequence

import pytest

import harness
from gateway_harness import gateway_cluster


class GatewayServer(harness.Server):
    """The first node of a cluster, with its gateway port as its port."""

    def __init__(self, args: Sequence[Any] = (), **options: Any) -> None:
        if options or any("replicaof" in str(arg) or "cluster" in str(arg) for arg in args):
            pytest.skip("needs a single server")
        self.stack = contextlib.ExitStack()
        common = ["--cluster-databases", 16, "--cluster-node-timeout", 30000, *args]
        self.node = self.stack.enter_context(gateway_cluster(args=common)).nodes[0]
        vars(self).update(vars(self.node), port=self.node.gateway_port)

    def start(self, wait: bool = True) -> Any:
        if not self.alive():
            pytest.skip("restarts the server")
        return self

    def finish(self) -> None:
        self.node.may_die = self.may_die
        self.stack.close()


def pytest_collection_finish() -> None:
    setattr(harness, "Server", GatewayServer)
