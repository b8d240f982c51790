"""REPLICATION POSITION and BACKED-UP, through which backup tools talk to a server."""

import time

from harness import Error, wait_until
from transfer_harness import make_fixture  # noqa: F401


def position(node, *history_ms):
    reply = node.cmd("REPLICATION", "POSITION", *history_ms)
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2])}


def backup_check(node):
    checks = [dict(zip(check[::2], check[1::2])) for check in node.cmd("DOCTOR", "CHECKS")]
    return next(check[b"state"] for check in checks if check[b"id"] == b"backup-old")


def test_a_position_has_the_offset_and_the_slots(make):
    source, target = sorted(make(2).nodes, key=lambda node: position(node)["slots"])
    assert source.cmd("REPLCONF", "observer", 1) == b"OK"
    assert source.cmd("SET", "b", 1) == b"OK"
    before = position(source)
    assert (before["slots"], before["node_id"].decode(), before["flush_offset"]) == (b"0-8191", source.id(), -1)
    assert before["offset"] == int(source.info("replication")["master_repl_offset"]) > 0
    assert target.cmd("CLUSTER", "SETSLOT", 7, "IMPORTING", source.id()) == b"OK"
    assert source.cmd("CLUSTER", "SETSLOT", 7, "MIGRATING", target.id()) == b"OK"
    assert (position(source)["slots"], position(source)["migrating"]) == (b"0-6,8-8191", b"7-7")
    assert position(target)["importing"] == b"7-7"
    assert source.cmd("FLUSHALL") == source.cmd("FLUSHALL") == source.cmd("CLIENT", "PAUSE", 60000, "WRITE") == b"OK"
    after = position(source)
    assert after["flushes"] == 1 and before["offset"] <= after["flush_offset"] < after["offset"]
    assert source.cmd("CLIENT", "UNPAUSE") == b"OK"


def test_a_master_samples_its_offset_until_its_replication_id_changes(make):
    node = make().nodes[0]
    assert node.cmd("REPLCONF", "observer", 1) == b"OK"
    for value in 1, 2:
        assert node.cmd("SET", "a", value) == b"OK"
        offset = position(node)["offset"]
        wait_until(lambda: position(node, 60000)["history"][1:2] >= [offset])
    history = position(node, 60000)["history"]
    assert history[0] < history[-2] and history[-1] < offset and position(node)["history"] == []
    assert node.cmd("DEBUG", "CHANGE-REPL-ID") == b"OK"
    assert history[-1] not in position(node, 60000)["history"][1::2]
    assert all(isinstance(node.cmd("REPLICATION", "POSITION", *bad), Error) for bad in ([-1], ["x"], [1, 1]))


def test_a_strong_master_without_a_lease_lists_no_slots(make):
    assert position(make(0, "--strong", "yes").nodes[0])["slots"] == b""


def test_an_old_backup_is_an_error(make):
    node, now = make(0, "--backup-max-age", "300").nodes[0], int(time.time())
    assert node.info("persistence")["backup_newest_time"] == "0" and backup_check(node) not in (b"pending", b"found")
    assert isinstance(node.cmd("REPLICATION", "BACKED-UP", now, now - 1, 0), Error)
    assert node.cmd("REPLICATION", "BACKED-UP", now - 9000, now - 7200, 5) == node.cmd("CONFIG", "RESETSTAT") == b"OK"
    info = node.info("persistence")
    assert [int(info["backup_" + name]) for name in ("oldest_time", "newest_time", "gap_seconds")] == [now - 9000, now - 7200, 5]
    assert int(info["backup_age_seconds"]) >= 7200
    wait_until(lambda: backup_check(node) in (b"pending", b"found"))
    assert node.cmd("REPLICATION", "BACKED-UP", now, now + 10 ** 6, 0) == b"OK"
    wait_until(lambda: 0 < int(node.info("persistence")["backup_age_seconds"]) < 300)


def test_a_report_counts_only_for_the_history_that_it_names(make):
    node, now = make().nodes[0], int(time.time())
    assert node.cmd("REPLCONF", "observer", 1) == node.cmd("SET", "a", 1) == b"OK"
    replid, offset = position(node)["replid"], position(node)["offset"]
    for history in ("f" * 40, offset), (replid, offset + 1):
        assert node.cmd("REPLICATION", "BACKED-UP", now - 9, now, 0, *history) == b"IGNORED"
    assert isinstance(node.cmd("REPLICATION", "BACKED-UP", now - 9, now, 0, replid), Error)
    assert node.info("persistence")["backup_newest_time"] == "0"
    assert node.cmd("REPLICATION", "BACKED-UP", now - 9, now, 0, replid, offset) == b"OK"
    info = node.info("persistence")
    assert (info["backup_replid"], int(info["backup_offset"]), int(info["backup_newest_time"])) == (replid.decode(), offset, now)
