"""ouro-slots import: selecting keys, --verify, the source's settings, and repeating a finished import."""

import os
import pathlib
import pty
import select
import subprocess

import pytest

from harness import Error, wait_until
from replication_harness import linked
from slots_tool import TOOL, slots, slots_json
from test_slots_import import cut_over, following, random_writes, wait_for_writes
from test_slots_import_sources import NEWER, REDIS70, add_replica
from test_slots_replace import kill
from transfer_harness import FAR, LIBRARY, address, contents, make_fixture, masters, sample, write  # noqa: F401

pytestmark = pytest.mark.ouro_only


def keys_of(servers):
    return {name: value for name, value in contents(servers).items() if name != "libraries"}


def notes_of(node):
    return pathlib.Path(node.cmd("CONFIG", "GET", "dir")[1].decode()) / f"notes-{node.port}.ouro"


@pytest.mark.parametrize("match", ["*", "[ls][0-4]"])
def test_selected_keys_follow_into_another_database_beside_other_data(make, match):
    source, target = make(), make(2)
    selection = ["--db", "1:3,2", *["--match", match] * (match != "*")]
    write(target, [("SET", "s1", "own")])
    write(target, [("SET", "own", 1)], db=1 if match == "*" else 3)
    own = keys_of(target)

    def expected():
        return own | {({1: 3, 2: 2}[db], key): value for (db, key), value in keys_of(source).items()
                      if db in (1, 2) and (match == "*" or (len(key) == 2 and key[:1] in b"ls" and key[1:] in b"01234"))}
    for db in range(3):
        write(source, sample(), db)
    slots("import", address(source), address(target), *selection, "--scan")
    assert keys_of(target) == expected()
    with random_writes(source), following(source, target, *selection, "--flush", "--no-undo", "--verify") as tool:
        wait_for_writes(source.nodes[0], 10000)
        write(source, [("FLUSHALL",), ("SWAPDB", 0, 5)])
        wait_for_writes(source.nodes[0], 20000)
        cut_over(tool)
        assert keys_of(target) == expected()


def test_a_selective_flush_needs_matching_keys_and_asks_only_about_those(make):
    source, target = make(), make()
    write(source, [("SET", "other", 1)])
    write(target, [("MSET", "cart:1", 1, "own", 1)])
    command = ["import", address(source), address(target), "--match", "cart:*", "--flush", "--no-undo"]
    assert "has none of the selected keys" in slots(*command, code=1)
    ours, theirs = pty.openpty()
    with open(ours, "r+b", buffering=0) as terminal, open(theirs, "rb"):
        terminal.write(b"no\n")
        subprocess.run(["setsid", "-cw", TOOL, *command, "--allow-mismatch"], stdin=theirs, stderr=theirs, timeout=60, check=False)
        said = b""
        while b"canceled" not in said:
            assert select.select([terminal], [], [], 60)[0], said
            said += terminal.read(4096)
    assert b"This deletes the selected keys (1)" in said and target.nodes[0].cmd("DBSIZE") == 2


def test_a_key_whose_new_value_is_evicted_does_not_keep_its_old_one(make):
    source, target = make(), make(0, "--maxmemory-policy", "volatile-lru")
    write(source, [("SET", "k", "old"), ("RPUSH", "large", *(os.urandom(10000) for _ in range(500)))])
    target.nodes[0].config_set("maxmemory", int(target.nodes[0].info()["used_memory"]) + (3 << 20))
    with following(source, target, "--match", "k", "--allow-evictions") as tool:
        write(source, [("RENAME", "large", "k")])
        assert "evicted" in cut_over(tool)
    assert not target.nodes[0].cmd("EXISTS", "k")


@pytest.mark.parametrize("text", ["x", "1:", "1,", "1,1:2", "0:1,1", "1:99999"])
def test_an_invalid_list_of_databases_is_rejected(text):
    assert "--db" in slots("import", "127.0.0.1:1", "127.0.0.1:2", "--db", text, code=2)


@pytest.mark.parametrize("program", [REDIS70, *NEWER])
def test_verify_reports_each_difference_and_changes_nothing(make, program):
    source, target = make(0, "--notify-keyspace-events", "Ex", "--maxmemory-policy", "allkeys-lru", program=program), make(2)
    write(source, [*sample(), ("XGROUP", "CREATE", "x1", "g", 0), ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "x1", ">")])
    command = ["import", address(source), address(target)]
    said = slots(*command, "--dry-run")
    assert 'maxmemory-policy is "allkeys-lru" on the source' in said and "notify-keyspace-events" in said
    slots(*command)
    assert slots_json(*command, "--verify")[-1]["compared"] == len(keys_of(source))
    write(target, [("SET", "s1", "other"), ("DEL", "s2"), ("SET", "h3", 1), ("PEXPIREAT", "ttl4", FAR), ("SREM", "large", "member7"),
                   ("XACK", "x1", "g", "1-1"), ("FUNCTION", "LOAD", "REPLACE", LIBRARY + " ")])
    write(target, [("SET", "extra\n", 1)], db=2)
    before = contents(target)
    found = sorted(line for line in slots(*command, "--verify", code=1).splitlines() if line.startswith("The "))
    assert found == ["The function library library has other code in the target",
                     'The key "extra\\n" in database 2 is only in the target',
                     'The key "h3" in database 0 has another type in the target',
                     'The key "large" in database 0 has another value in the target',
                     'The key "s1" in database 0 has another value in the target',
                     'The key "s2" in database 0 is missing from the target',
                     'The key "ttl4" in database 0 has another TTL in the target',
                     'The key "x1" in database 0 has other consumer groups or another last ID in the target']
    assert contents(target) == before


def test_a_cutover_that_fails_its_verification_leaves_the_source_writable(make):
    source, target = make(), make()
    write(source, [("SET", "a", 1)])
    with following(source, target, "--verify") as tool:
        write(target, [("SET", "a", 2)])
        assert "another value" in cut_over(tool, code=1)
    write(source, [("SET", "a", 3)])


def test_repeating_a_finished_cutover_changes_nothing(make):
    source, target = make(), make(0, "--appendonly", "yes")
    write(source, sample())
    command = ["import", address(source), address(target), "--cutover", "--flush", "--no-undo"]
    slots(*command)
    write(target, [("SET", "newer", 1)])
    assert "already complete" in slots(*command)
    assert source.nodes[0].cmd("CLIENT", "UNPAUSE") == b"OK"
    assert "already finished" in slots(*command, code=1) and target.nodes[0].cmd("EXISTS", "newer")
    slots(*command, "--allow-mismatch")
    assert contents(target) == contents(source)
    write(target, [("SET", "newer", 1)])
    target.nodes[0].stop()
    target.nodes[0].start()
    assert "already finished" in slots(*command, code=1) and target.nodes[0].cmd("EXISTS", "newer")
    write(target, [("DEL", "newer", "s1")])     # An interrupted import leaves this state too.
    assert "already finished" in slots(*command, code=1)
    notes_of(target.nodes[0]).write_text("damaged")
    assert "source is paused" in slots(*command, code=1)
    assert source.nodes[0].cmd("CLIENT", "UNPAUSE") == b"OK"
    assert "may have finished" in slots(*command, code=1) and not target.nodes[0].cmd("EXISTS", "s1")
    assert "cannot save the record" in slots(*command, "--allow-mismatch")
    assert contents(target) == contents(source)


def test_flush_needs_no_option_after_a_restart_unless_the_last_import_has_finished(make):
    source, target = make(), make(0, "--appendonly", "yes")
    node, replica = target.nodes[0], add_replica(make, target)
    write(source, sample())
    write(target, [("SET", "unrelated", 1), ("SCRIPT", "FLUSH")])

    def interrupt_and_restart(*options):
        with following(source, target, *options):
            pass
        node.stop()
        node.start()
    interrupt_and_restart("--flush", "--no-undo")
    linked(replica.nodes[0], 60)
    slots("import", address(source), address(target), "--flush", "--no-undo")
    assert contents(target) == contents(source)
    write(target, [("SET", "newer", 1)])
    assert node.cmd("ACL", "SETUSER", "default", "-restore") == b"OK"
    slots("import", address(source), address(target), "--replace", code=1)      # An unfinished merge changes no record.
    wait_until(lambda: replica.nodes[0].cmd("EXISTS", "newer"), 60)
    assert replica.nodes[0].cmd("REPLICAOF", "NO", "ONE") == replica.nodes[0].cmd("SCRIPT", "FLUSH") == b"OK"
    assert "already finished" in slots("import", address(source), address(replica), "--flush", code=1)


def test_flush_is_refused_after_all_nodes_that_saw_an_import_have_left(make):
    source, target = make(), make(1)
    write(source, [("SET", "a", 1)])
    slots("import", address(source), address(target))
    write(target, [("SET", "a", 2)])
    for _ in range(2):
        old, new = target.nodes[-1], target.add(args=["--cluster-databases", 4])
        slots("add", old.address, new.address, "--replica-of", old.address)
        slots("remove", new.address, old.address, "--settle", 0)
    assert "may have finished" in slots("import", address(source), new.address, "--flush", code=1)
    assert new.cmd("GET", "a") == b"2"


@pytest.mark.parametrize("shards", [0, 1], ids=["standalone", "cluster"])
def test_replace_passes_the_record_of_an_import_to_new_nodes(make, shards):
    source, target = make(), make(shards, replicas=1)
    write(source, [("SET", "a", 1)])
    slots("import", address(source), address(target))
    write(target, [("SET", "a", 2)])
    old, = masters(target)
    new = target.add(args=["--cluster-databases", 4]) if shards else make().nodes[0]
    if shards:
        kill(target.replica_of(old))
        old.config_set("cluster-node-timeout", 200)
        wait_until(lambda: b"fail" in old.cmd("CLUSTER", "NODES"), 60)
        old.config_set("cluster-node-timeout", 15000)
    slots("replace", old.address, new.address)
    if shards:
        slots("remove", new.address, old.address, "--settle", 0)
    else:
        assert new.cmd("REPLICAOF", "NO", "ONE") == b"OK"
    assert "may have finished" in slots("import", address(source), new.address, "--flush", code=1)
    assert new.cmd("GET", "a") == b"2"


def test_only_administrators_save_notes_and_their_file_is_bounded(make):
    node = make().nodes[0]
    assert node.cmd("REPLICATION", "NOTE", "a") == 0 and not notes_of(node).exists()
    assert node.cmd("REPLICATION", "NOTE", "a", 100) == 100 and node.cmd("REPLICATION", "NOTE", "a", 7) == 7
    assert isinstance(node.cmd("REPLICATION", "NOTE", "a", -1), Error)
    notes_of(node).write_bytes(notes_of(node).read_bytes() * 1024)
    assert all(isinstance(node.cmd("REPLICATION", "NOTE", "b", *value), Error) for value in ([], [1]))
    assert node.cmd("REPLICATION", "NOTE", "a", 8) == node.cmd("REPLICATION", "NOTE", "a") == 8
    assert notes_of(node).stat().st_size == 65536
    assert node.cmd("ACL", "SETUSER", "default", "-@admin") == b"OK"
    assert node.cmd("REPLICATION", "NOTE", "a", 9).startswith("NOPERM")


def test_a_canceled_cutover_is_not_complete_when_the_source_is_paused_again(make):
    source, target = make(), make()
    write(source, [("SET", "a", 1)])
    write(target, [("MSET", "a", 0, "b", 0, "c", 0)])
    command = ["import", address(source), address(target), "--cutover", "--flush", "--no-undo"]
    slots(*command)
    assert source.nodes[0].cmd("CLIENT", "UNPAUSE") == b"OK"
    write(source, [("SET", "a", 2), ("CLIENT", "PAUSE", 60000, "WRITE", "OWNER", "ouro-slots-import-other")])
    slots(*command)
    assert target.nodes[0].cmd("GET", "a") == b"2"


def test_a_finished_copy_is_refreshed_only_while_nobody_has_written_to_it(make, tmp_path):
    source, target = make(), make(2)
    write(source, sample())
    command = ["import", address(source), address(target)]
    slots(*command)
    write(source, [("SET", "later", 1)])
    assert "already complete" in slots(*command)
    assert "To undo the flush" in slots(*command, "--flush", cwd=tmp_path)
    assert contents(target) == contents(source)
    write(target, [("INCR", "later")])
    assert "already finished" in slots(*command, "--flush", code=1)
    write(target, [("SCRIPT", "FLUSH")])
    assert "already finished" in slots(*command, "--flush", code=1)
    write(target, [("ACL", "SETUSER", "default", "-replication|note")])     # as on Redis
    assert "may have finished" in slots(*command, "--flush", code=1)
