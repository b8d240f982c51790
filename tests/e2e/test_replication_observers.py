"""Observers (REPLCONF observer 1) read the replication stream without counting as replicas or costing the server keys."""

import os

import pytest

import migration_harness as migration
import strong_harness
from harness import Error, encode, wait_until
from procfs import open_files
from replication_harness import FAST, RawReplica, linked, of_master, write_much

pytestmark = pytest.mark.ouro_only
MB = 1 << 20


class Observer(RawReplica):
    """It reads only when a test asks it to."""

    def __init__(self, server, position=None, full=False):
        self.c = server.raw(rcvbuf=4096)
        assert self.c.cmd("REPLCONF", "observer", 1, "capa", "eof", "capa", "psync2") == b"OK"
        info = server.info("replication")
        self.position = position or (info["master_replid"], int(info["master_repl_offset"]))
        self.c.send(encode(["PSYNC", "?" if full else self.position[0], self.position[1] + 1]))
        self.answer = self.line().split()[0]

    def acknowledge(self, offset):
        self.c.send(encode(["REPLCONF", "ACK", offset, "FACK", offset]))


def number(server, field):
    return int(server.info().get(field, 0))


def spill_file_bytes(server):
    return sum(status.st_blocks * 512 for name, status in open_files(server.pid) if "spill-" in name)


def test_an_observer_never_counts_as_a_replica(start):
    master = start(["--shutdown-timeout", 1000])
    c, observer = master.raw(), Observer(master)
    assert observer.answer == b"+CONTINUE"
    c.cmd("SET", "a", 1)
    assert observer.commands(2) == ["select 0", "set a 1"]
    observer.acknowledge(1 << 40)
    assert c.cmd("WAIT", 1, 100) == 0
    assert c.cmd("WAITAOF", 0, 1, 100) == [0, 0]
    assert c.cmd("FAILOVER") == "ERR FAILOVER requires connected replicas."
    assert c.cmd("ROLE")[2] == []
    info = master.info("replication")
    assert (info["connected_slaves"], info["connected_observers"], "slave0" in info) == ("0", "1", False)
    c.cmd("SET", "unacknowledged", 1)
    master.config_set("min-replicas-to-write", 1)
    reply = c.cmd("SET", "a", 2)
    assert isinstance(reply, Error) and reply.startswith("NOREPLICAS")
    master.may_die = True
    c.send(encode(["SHUTDOWN"]))
    assert master.wait_exit() == 0


def test_an_observer_is_no_copy_in_strong_mode(start):
    master, replica = strong_harness.start_shard(start, timeout_ms=60000)
    observer, c = Observer(master), master.raw()
    assert c.cmd("SET", "a", 1) == b"OK"
    with strong_harness.stopped(replica):
        c.send(encode(["SET", "a", 2]))
        strong_harness.wait_held(master, 1)
        observer.acknowledge(1 << 40)
        c.quiet()
    assert c.read() == b"OK"


def test_a_stopped_observer_uses_the_spill_file_and_evicts_nothing(start):
    master = start(["--repl-backlog-size", "4mb", "--maxmemory-policy", "allkeys-lru"])
    write_much(master, 1)
    master.config_set("maxmemory", number(master, "used_memory") + 3 * MB)
    observer = Observer(master)
    write_much(master, 24)
    assert number(master, "evicted_keys") == 0
    assert number(master, "mem_total_replication_buffers") < 8 * MB
    assert number(master, "repl_spilled_bytes") > 12 * MB
    assert sum(command.startswith("set") for command in observer.commands(241)) >= 239
    assert "replicas_gone" not in master.info()


def test_an_observer_keeps_its_place_for_repl_timeout(start):
    master = start(["--repl-backlog-size", "16kb", "--repl-backlog-ttl", 1])
    first = Observer(master)
    first.close()
    master.wait_log("Keeping the unread data")
    write_much(master, 3)
    master.config_set("repl-timeout", 1)
    second = Observer(master, first.position)
    assert second.answer == b"+CONTINUE"
    second.close()
    wait_until(lambda: number(master, "repl_backlog_active") == 0, what="the backlog is freed")
    assert spill_file_bytes(master) == 0


def test_an_observer_that_always_lags_does_not_fill_the_disk(start):
    master = start(["--repl-backlog-size", "16kb", "--repl-ping-replica-period", 3600])
    observer = Observer(master)
    write_much(master, 12)
    for megabytes in range(1, 31):
        write_much(master, 1)
        observer.take(1000000)
        observer.acknowledge(observer.position[1] + megabytes * 1000000)
    assert 0 < spill_file_bytes(master) < 20 * MB


def test_a_stopped_observer_does_not_block_the_full_sync_of_a_replica(start):
    master = start([*FAST, "--rdbcompression", "no", "--repl-timeout", 1000])
    master.raw().cmd("DEBUG", "POPULATE", 300, "k", 100000)
    observer = Observer(master, full=True)
    assert observer.answer == b"+FULLRESYNC"
    linked(start(of_master(master.port)), 60)


def test_a_stopped_observer_does_not_slow_a_slot_import():
    with migration.make_cluster([None, None], 2, ["--repl-backlog-size", "16kb"]) as cluster:
        source, target = cluster.nodes
        target.config_set("repl-backlog-spill-size", 0, "repl-timeout", 1000)
        observer = Observer(target)
        migration.run_all(source, [["SET", f"{{b}}{i}", os.urandom(100000)] for i in range(280)])
        migration.move(source, target)
        assert observer.answer == b"+CONTINUE" and number(target, "connected_observers") == 1
