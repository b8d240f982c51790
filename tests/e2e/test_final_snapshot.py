"""A voter keeps voting during its final snapshot. `rdb-key-save-delay` stands in for the size of the data."""

import os
import signal

import pytest

from harness import Raw, pass_time, wait_until
from replication_harness import caught_up
from strong_harness import kill
from test_seats import in_both_modes, writable
from test_slow_data import is_refused
from test_unfit_masters import TIMEOUT_S, three_hosts

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
ARGS = ["--save", "3600 1", "--shutdown-on-sigterm", "failover", "--appendonly", "yes"]


def begin_final_snapshot(node, seconds):
    """The node has one key."""
    node.config_set("rdb-key-save-delay", int(seconds * 1e6))
    node.may_die = True
    node.send_signal(signal.SIGTERM)
    node.wait_log("Saving the final RDB snapshot", 30)


def snapshots_taken(node):
    return node.log().count("Saving the final RDB snapshot")


@in_both_modes
@pytest.mark.parametrize("role", ["replica", "master"])
def test_writes_continue_during_the_snapshot_although_a_node_is_down(role, strong):
    with three_hosts(*ARGS, strong=strong) as (master, (replica, third), _):
        kill(third)
        stopping, serving = (replica, master) if role == "replica" else (master, replica)
        wait_until(lambda: master.cmd("SET", "key", "before") == b"OK", 30)
        caught_up(master, replica)
        begin_final_snapshot(stopping, 600)
        assert is_refused(stopping.port) and is_refused(stopping.gateway)
        pass_time(2 * TIMEOUT_S)
        assert writable([serving]) is serving
        with Raw(("127.0.0.1", serving.gateway)) as c:
            assert c.cmd("SET", "key", "during") == b"OK"
        assert stopping.alive()


@pytest.mark.parametrize("method", ["walk", "fork"])
def test_the_snapshot_is_complete_and_allows_a_partial_sync(method):
    with three_hosts(*ARGS, "--appendonly", "no", "--snapshot-method", method) as (master, (replica, _), _):
        begin_final_snapshot(replica, 1)
        replica.send_signal(signal.SIGTERM)
        assert master.cmd("SET", "later", 1) == b"OK"
        assert replica.wait_exit() == 0 and snapshots_taken(replica) == 1
        assert [name for name in os.listdir(replica.dir) if name.endswith(".rdb")] == ["dump.rdb"]
        syncs = master.info("stats")["sync_full"]
        replica.start()
        caught_up(master, replica)
        assert replica.cmd("DEBUG", "DIGEST") == master.cmd("DEBUG", "DIGEST") and master.info("stats")["sync_full"] == syncs


@in_both_modes
def test_a_stopping_replica_elects_the_other_one_and_does_not_follow_it(strong):
    with three_hosts(*ARGS, strong=strong) as (master, (stopping, other), _):
        begin_final_snapshot(stopping, 600)
        if strong:
            wait_until(lambda: master.cmd("SET", "key", "alone") == b"OK", 30)
        kill(master)
        assert writable([other]) is other
        pass_time(1)
        assert other.info("replication")["connected_slaves"] == "0" and stopping.alive()


def test_a_voter_whose_snapshot_fails_serves_and_replicates_again():
    with three_hosts(*ARGS) as (master, (replica, _), _):
        path = os.path.join(replica.dir, "dump.rdb")
        if os.path.exists(path):
            os.unlink(path)
        os.mkdir(path)
        with replica.raw() as c:
            assert c.cmd("SHUTDOWN").startswith("ERR Errors trying to SHUTDOWN") and c.cmd("PING") == b"PONG"
        with Raw(("127.0.0.1", replica.gateway)) as c:
            assert c.cmd("SET", "key", "after") == b"OK"
        caught_up(master, replica)
        os.rmdir(path)
        replica.send_signal(signal.SIGTERM)
        assert replica.wait_exit() == 0 and os.path.isfile(path)
