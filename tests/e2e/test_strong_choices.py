"""A value that an operator has chosen outlasts a restart, even if it was the default at that time."""

import pytest

from harness import wait_until
from slots_tool import slots
from test_strong_default import conf_of, defaults, ensure, restart, started, wait_shard

pytestmark = pytest.mark.ouro_only

CHOICES = {"gateway-sync-transactions": "no", "strong-resume-after": "never"}


def test_a_choice_from_before_the_cluster_became_strong_is_saved():
    with started(3) as cluster:
        for node in cluster.nodes:
            assert node.cmd("CONFIG", "REWRITE") == b"OK" and not any(name in conf_of(node) for name in CHOICES)
            for name, value in CHOICES.items():
                slots("config", node.address, "set", name, value)
        ensure(cluster.nodes)
        wait_shard(cluster.nodes)
        restart(*cluster.nodes)
        wait_until(lambda: {defaults(node)["record"] for node in cluster.nodes} == {"strong"})
        for node in cluster.nodes:
            assert {name: node.config(name) for name in CHOICES} == CHOICES
