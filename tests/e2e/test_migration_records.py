"""What a master tells its replicas about slots must not harm the other servers that read its stream or its files."""

import os
import pathlib

import pytest

from cluster import Cluster
from harness import wait_until
from migration_harness import SLOT
from replication_harness import REDIS, caught_up
from strong_harness import stopped

pytestmark = pytest.mark.ouro_only

# With this node timeout, the master does not claim the slot again during a test.
ARGS = ["--cluster-node-timeout", 600000, "--cluster-require-full-coverage", "no", "--repl-ping-replica-period", 1]


def master_with_unowned_keys(cluster):
    master = cluster.add(args=[*ARGS, "--appendonly", "yes", "--rdb-save-version", 10])
    assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
    wait_until(lambda: master.cmd("SET", "b", 1) == b"OK", 30)
    assert master.cmd("CLUSTER", "DELSLOTS", SLOT) == b"OK"
    line = f"{master.id()} unclaimed {SLOT}-{SLOT} owner -\n"
    master.stop()
    pathlib.Path(master.dir, "nodes.conf.migrations").write_text(line)
    master.start()
    wait_until(lambda: master.cmd("SET", "bar", 1) == b"OK", 30)
    return master


def add_replica(cluster, master, program=None):
    node = cluster.add(program, ARGS)
    assert node.cmd("CLUSTER", "MEET", "127.0.0.1", master.port, master.bus_port) == b"OK"
    wait_until(lambda: node.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK", 30)
    caught_up(master, node)
    return node


@pytest.mark.parametrize("name", ["REDIS", "VALKEY81", "VALKEY91", "OURO_PREVIOUS"])
def test_a_replica_of_another_kind_ignores_unowned_slots_in_the_backlog(name):
    program = REDIS if name == "REDIS" else os.environ.get(name)
    if not program:
        pytest.skip(f"no {name}")
    with Cluster(0) as cluster:
        master = master_with_unowned_keys(cluster)
        other = add_replica(cluster, master, program)
        other.config_set("propagation-error-behavior", "panic")
        with stopped(other):
            master.cmd("CLIENT", "KILL", "TYPE", "replica")
            replica = add_replica(cluster, master)
            wait_until(lambda: "cmdstat_cluster|syncslots" in replica.info("commandstats"), 30)
        assert master.cmd("SET", "{bar}later", 1) == b"OK"
        caught_up(master, other)
        assert other.cmd("DBSIZE") == 3
        assert other.info("stats")["unexpected_error_replies"] == "0"
        assert master.info("stats")["sync_full"] == "2"
        for node in other, replica:
            assert "nofailover" not in node.me()["flags"], "it takes its master for one in strong mode"
        assert master.cmd("SAVE") == b"OK"
        files = [*pathlib.Path(master.dir).glob("appendonlydir/*.aof"), pathlib.Path(master.dir, "dump.rdb")]
        assert not any(b"UNOWNED" in path.read_bytes() for path in files)
