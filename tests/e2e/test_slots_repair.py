"""ouro-slots fix and status, on clusters that are broken in various ways."""

import os
import pty
import re
import signal
import subprocess
import threading

import pytest

from cluster import REDIS_SERVER, Cluster, key_slot
from harness import wait_until
from migration_harness import start
from slots_tool import TOOL, check, fill, form, slots, slots_json

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]
SLOT = key_slot("t0")


@pytest.fixture(scope="module", params=[
    pytest.param(None, id="ouro"),
    pytest.param(REDIS_SERVER, id="redis70", marks=pytest.mark.skipif(not REDIS_SERVER, reason="no redis-server"))])
def shared(request):
    with Cluster(3, request.param) as c:
        yield form(c, 0)


@pytest.fixture
def c(shared):
    """Three masters. `source` owns SLOT, which has the keys of `data`."""
    assert [n.cmd("FLUSHALL") for n in shared.nodes] == [b"OK"] * 3
    shared.data = fill(shared, tags=1, keys=50)
    shared.source = shared.owner(SLOT)
    shared.target = next(n for n in shared.nodes if n is not shared.source)
    shared.seed = shared.nodes[0].address
    return shared


def open_slot(c, keys, *options):
    assert c.target.cmd("CLUSTER", "SETSLOT", SLOT, "IMPORTING", c.source.id()) == b"OK"
    assert c.source.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", c.target.id()) == b"OK"
    if keys:
        assert c.source.cmd("MIGRATE", "127.0.0.1", c.target.port, "", 0, 5000, *options, "KEYS", *keys) == b"OK"


def assert_closed(c, owner):
    assert c.owner(SLOT) is owner and not any(b"[" in n.cmd("CLUSTER", "NODES") for n in c.nodes)
    assert [n.cmd("DBSIZE") for n in c.nodes] == [len(c.data) * (n is owner) for n in c.nodes]
    check(c, c.data)


def test_a_migration_is_finished_while_clients_write(c):
    open_slot(c, list(c.data)[:10])
    assert c.source.cmd("MIGRATE", "127.0.0.1", c.target.port, "{t0}20", 0, 5000, "COPY") == b"OK"
    c.data["{t0}20"] = b"newer than the copy"
    assert c.source.cmd("SET", "{t0}20", c.data["{t0}20"]) == b"OK"
    assert "Slot %d is migrating" % SLOT in slots("status", c.seed, code=3)
    assert "ouro-slots fix" in slots("roll", c.seed, "--exec", "exit 7", "--wait", 0, code=1)
    assert "Finish the migration" in slots("fix", c.seed, "--dry-run") and c.source.cmd("DBSIZE") == 40

    stop, errors = threading.Event(), []

    def append():
        with c.client() as client:
            while not stop.is_set():
                for key in c.data:
                    c.data[key] += b"+"
                    if (reply := client.cmd("APPEND", key, "+")) != len(c.data[key]):
                        errors.append(reply)
    writer = threading.Thread(target=append)
    writer.start()
    try:
        slots("fix", c.seed, "--batch", 2, "--keys-per-second", 100)
    finally:
        stop.set()
        writer.join()
    assert not errors
    assert_closed(c, c.target)
    assert "nothing to fix" in slots("fix", c.seed)


def test_a_migration_that_moved_nothing_is_rolled_back(c):
    open_slot(c, [])
    step, *_, result = slots_json("fix", c.seed)
    assert "Roll back" in step["message"] and result["result"] == "done"
    assert_closed(c, c.source)


def test_fix_shows_a_progress_bar_on_a_terminal_and_continues_after_a_kill(c):
    open_slot(c, list(c.data)[:10])
    terminal, output = pty.openpty()
    with open(terminal, "rb", 0) as screen, subprocess.Popen(
            [TOOL, "fix", c.seed, "--batch", "1", "--keys-per-second", "5"], stdout=output) as slow:
        os.close(output)
        shown = b""
        while not re.search(r"\r[█░]{20} +\d+% .* keys/s", shown.decode(errors="ignore")):
            shown += screen.read(1000)
        slow.kill()
    slots("fix", c.seed)
    assert_closed(c, c.target)


def test_a_target_that_forgot_the_import_keeps_its_keys(c):
    open_slot(c, list(c.data)[:10])
    assert c.target.cmd("CLUSTER", "SETSLOT", SLOT, "STABLE") == b"OK"
    slots("fix", c.seed)
    assert_closed(c, c.target)


@pytest.mark.parametrize("prefer", ["owner", "stray"])
def test_stray_keys_return_and_a_conflict_needs_a_decision(c, prefer):
    open_slot(c, ["{t0}1", "{t0}2"], "COPY")
    assert c.source.cmd("MIGRATE", "127.0.0.1", c.target.port, "{t0}3", 0, 5000) == b"OK"
    assert c.source.cmd("CLUSTER", "SETSLOT", SLOT, "STABLE") == c.source.cmd("SET", "{t0}2", "changed") == b"OK"
    assert "'{t0}2' has different values" in slots("fix", c.seed, code=1)
    assert c.source.cmd("GET", "{t0}2") == b"changed"
    slots("fix", c.seed, "--prefer", prefer)
    if prefer == "owner":
        c.data["{t0}2"] = b"changed"
    assert_closed(c, c.source)


@pytest.mark.parametrize("everywhere", [True, False])
def test_an_unassigned_slot_goes_to_the_node_with_its_keys(c, everywhere):
    for n in c.nodes if everywhere else [c.source]:
        assert n.cmd("CLUSTER", "DELSLOTS", SLOT) == b"OK"
    report, = slots_json("status", c.seed, code=1)
    assert any(f["message"].startswith("1 of 16384 slots belong to no node") for f in report["findings"])
    assert report["unavailable_slots"] > 5000       # A master that misses a slot answers CLUSTERDOWN for all of its own.
    assert "Assign 1 slot " in slots("fix", c.seed)
    assert_closed(c, c.source)


@pytest.mark.slow
def test_status_ignores_a_finding_whose_condition_has_cleared():
    with Cluster(1) as c:
        node = c.nodes[0]
        wait_until(lambda: any(b"cluster-down" in finding for finding in node.cmd("DOCTOR", "LIST")), 60)
        assert "cluster-down" in [f["check"] for f in slots_json("status", node.address, code=1)[0]["findings"]]
        assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        wait_until(lambda: any(b"cluster-down" in f and b"ended" in f for f in node.cmd("DOCTOR", "LIST")), 30)
        assert slots("status", node.address).startswith("CLUSTER OK")


def test_status_shows_health_a_dead_replica_and_an_outage():
    with Cluster(4, args=["--cluster-node-timeout", "15000"]) as c:
        first, second, replica, _ = form(c, 1).nodes
        fill(c)
        wait_until(lambda: all(n.in_sync() for n in c.nodes[2:]), 30)
        text = slots("status", second.address)
        assert text.startswith("CLUSTER OK: 2 shards, 4 nodes; not safe to lose host 127.0.0.1\n")
        assert "cannot survive the loss of host" in text
        status, = slots_json("status", "-p", replica.port)
        assert [(x["address"], x["role"], x["slots"]) for x in status["nodes"][:2]] == [
            (first.address, "master", 8192), (replica.address, "replica", 0)]
        assert status["nodes"][0]["keys"] == first.cmd("DBSIZE") and status["nodes"][1]["lag_ms"] >= 0

        first.config_set("maxmemory", 2 * int(first.info("memory")["used_memory"]))
        start(first, second, 0, 8000, rate=100)
        text = slots("status", second.address)
        assert "Slots 0-8000 are moving to " + second.address in text and re.search(r"master .* █{3,5}░{3,5} ", text)
        assert first.cmd("CLUSTER", "CANCELSLOTMIGRATIONS") == b"OK"

        for node in (replica, first):
            node.may_die = True
        replica.stop(signal.SIGKILL)
        text = slots("status", second.address, code=3)
        assert text.startswith("CLUSTER DEGRADED") and "UNREACHABLE" in text
        first.stop(signal.SIGKILL)
        text = slots("status", second.address, code=1)
        assert text.startswith("CLUSTER DOWN: 2 shards, 4 nodes, 2 unreachable, 8192 of 16384 slots unavailable")
        assert "a master is unreachable" in slots("fix", second.address, "--wait", 0, code=1)
        assert "a master is unreachable" in slots("remove", second.address, first.address, "--wait", 0, code=1)
        assert slots_json("status", first.address, code=1)[0]["result"] == "failed"
