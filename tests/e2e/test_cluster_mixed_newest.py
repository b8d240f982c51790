"""The main tests of test_cluster_mixed.py with Redis 8.6 and Valkey 9.1. The two never share a cluster, because Valkey reads a bus
extension of Redis 8 as an IP address."""

import pytest

import test_cluster_mixed as mixed
from cluster import NEWEST_PEERS
from test_cluster_mixed import (pytestmark, six, test_a_cluster_changes_its_make_node_by_node_and_back,  # noqa: F401
                                test_all_nodes_tell_the_same_of_the_cluster, test_masters_of_both_makes_die_and_come_back_as_replicas)


@pytest.fixture(params=NEWEST_PEERS)
def peer(request):
    return request.param


def test_planned_failovers_and_messages(six):  # noqa: F811
    mixed.test_messages_reach_subscribers_at_nodes_of_the_other_make(six)
    mixed.test_roles_are_exchanged_by_command_both_ways(six, ())
