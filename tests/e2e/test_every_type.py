"""Takes a small and a large value of every type through each way of storing, copying and moving data."""

import os
import pathlib
import re
import shutil

import pytest

from cluster import key_slot
from gateway_harness import gateway_cluster, key_on
from harness import ROOT, wait_until
from json_harness import ENABLED, compact
from migration_harness import SLOT, move
from replication_harness import FAST, caught_up, of_master
from slots_tool import slots
from transfer_harness import FAR, address, contents, make_fixture, pipeline, read_node, write  # noqa: F401

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
WRITERS = {
    "STRING": lambda key, items: [("SET", key, "".join(items))],
    "LIST": lambda key, items: [("RPUSH", key, *items)],
    "SET": lambda key, items: [("SADD", key, *items)],
    "ZSET": lambda key, items: [("ZADD", key, *(word for pair in enumerate(items) for word in pair))],
    "HASH": lambda key, items: [("HSET", key, *(word for pair in enumerate(items) for word in pair))],
    "STREAM": lambda key, items: [("XADD", key, "%d-1" % i, "f", item) for i, item in enumerate(items)],
    "JSON": lambda key, items: [("JSON.SET", key, "$", compact(items))],
}
SIZES = {"small": ["a", "b"], "large": [os.urandom(1000).hex() for _ in range(700)]}     # Each tool handles 1 MB in pieces.
KEYS = ["{b}%s:%s" % (kind, size) for kind in WRITERS for size in SIZES]


def fill(servers):
    """All keys are in SLOT, and the large ones have a TTL."""
    for kind, writer in WRITERS.items():
        for size, items in SIZES.items():
            key = "{b}%s:%s" % (kind, size)
            write(servers, writer(key, items) + [("PEXPIREAT", key, FAR)] * (size == "large"))
    assert len(expected := contents(servers)) == len(KEYS) + 1
    return expected


def test_every_type_has_a_writer():
    enum = pathlib.Path(ROOT, "server/types/value.h").read_text().split("enum value_type {")[1].split("}")[0]
    assert re.findall(r"\bTYPE_(\w+)", enum) == list(WRITERS)


def test_payloads_copies_and_compaction(make):
    servers = make(0, *ENABLED)
    expected = fill(servers)
    with servers.nodes[0].raw() as c:
        digest = c.cmd("DEBUG", "DIGEST")
        for key in KEYS:
            replies = pipeline(c, [("RESTORE", "restored", max(0, c.cmd("PEXPIRETIME", key)), c.cmd("DUMP", key), "ABSTTL"), ("UNLINK", key),
                                   ("COPY", "restored", "x" * 1000), ("DEL", "restored"), ("RENAME", "x" * 1000, key)])
            assert replies == [b"OK", 1, 1, 1, b"OK"] and c.cmd("MEMORY", "USAGE", key) > 0
        c.cmd("DEBUG", "COMPACT", 100000)
        assert c.cmd("DEBUG", "DIGEST") == digest
    assert contents(servers) == expected


@pytest.mark.parametrize("form", ["snapshot", "logged", "rewritten", "rewritten as commands"])
def test_files_and_replicas(make, start, form):
    servers = make(0, *ENABLED, *FAST, "--appendonly", "no" if form == "snapshot" else "yes",
                   "--aof-use-rdb-preamble", "no" if "commands" in form else "yes")
    expected, node = fill(servers), servers.nodes[0]
    if form != "logged":
        node.cmd("BGSAVE" if form == "snapshot" else "BGREWRITEAOF")
        wait_until(lambda: {node.info("persistence")[field] for field in ("rdb_bgsave_in_progress", "aof_rewrite_in_progress",
                                                                          "aof_rewrite_scheduled")} == {"0"}, 60)
    node.stop()
    node.start()
    assert contents(servers) == expected
    caught_up(node, replica := start([*ENABLED, *of_master(node.port)]))
    with node.raw() as c, replica.raw() as r:
        assert read_node(r) == read_node(c)


def test_migration_and_the_gateway():
    with gateway_cluster(2, args=ENABLED) as cluster, cluster.nodes[0].gateway() as g:
        expected, (first, second) = fill(cluster), cluster.nodes
        other = key_on(1, shards=2)
        assert key_slot(KEYS[0]) == SLOT < 8192
        for key in KEYS:
            assert g.cmd("RENAME", key, other) == g.cmd("RENAME", other, key) == b"OK"
        move(first, second)
        assert first.cmd("DBSIZE") == 0 and contents(cluster) == expected
        assert first.cmd("CLUSTER", "SETSLOT", SLOT, "IMPORTING", second.id()) == b"OK"
        assert second.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", first.id()) == b"OK"
        assert second.cmd("MIGRATE", "127.0.0.1", first.port, "", 0, 20000, "KEYS", *KEYS) == b"OK"
        for node in first, second:
            assert node.cmd("CLUSTER", "SETSLOT", SLOT, "NODE", first.id()) == b"OK"
        write(cluster, [("PEXPIREAT", key, FAR, "XX") for key in KEYS])     # MIGRATE sends the remaining time.
        assert second.cmd("DBSIZE") == 0 and contents(cluster) == expected


def test_import_backup_and_restore(make, tmp_path):
    source, target = make(0, *ENABLED, "--appendonly", "yes"), make(0, *ENABLED)
    expected = fill(source)
    slots("backup", address(source), tmp_path / "backup")
    source.nodes[0].cmd("WAITAOF", 1, 0, 0)
    shutil.copytree(pathlib.Path(source.nodes[0].dir, "appendonlydir"), tmp_path / "log")
    for command in [("import", address(source), address(target)), ("import", address(source), address(target), "--scan"),
                    ("restore", tmp_path / "backup", address(target)), ("restore", tmp_path / "log", address(target))]:
        write(target, [("FLUSHALL",)])
        slots(*command)
        assert contents(target) == expected, command
    slots("import", address(source), address(target), "--verify")
    write(target, [("JSON.SET", "{b}JSON:large", "$[5]", 1)])
    assert "has another value" in slots("import", address(source), address(target), "--verify", code=1)
