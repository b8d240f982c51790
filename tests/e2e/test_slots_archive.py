"""The continuous backup: ouro-slots archive, and restoring from its directory."""

import contextlib
import itertools
import json
import mmap
import os
import pathlib
import re
import shutil
import signal
import string
import struct
import subprocess
import time

import pytest

from archive_harness import Archiver, files, listing, restore, seconds, time_used
from cluster import Cluster, key_slot
from gateway_harness import gateway_cluster, key_on
from guide import section
from harness import ROOT, Error, Raw, preload, wait_until
from slots_tool import TOOL, slots, slots_json
from transfer_harness import address, contents, make_fixture, masters, repeating, sample, write  # noqa: F401

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]


class Application:
    """Appends a number to a list on each of two shards in one transaction, and sets a key that expires at once."""

    KEYS = [key_on(shard, "list") for shard in range(3)]

    def __init__(self, port):
        self.port, self.history = port, []

    def step(self):
        number, begun = len(self.history), time.time()
        self.history.append((begun, float("inf")))
        keys = [key for i, key in enumerate(self.KEYS) if i != number % 3]
        with contextlib.suppress(OSError), Raw(("127.0.0.1", self.port)) as c:
            c.cmd("SET", "lock", number, "PX", 1)
            for command in [("MULTI",), *(("RPUSH", key, number) for key in keys)]:
                c.cmd(*command)
            if not isinstance(c.cmd("EXEC"), Error):
                self.history[number] = (begun, time.time())

    def check(self, second, restored):
        found = [int(value) for key in self.KEYS for value in restored.get((0, key.encode()), (0, []))[1]]
        assert all(found.count(number) == 2 for number in set(found)), "a transaction is split or repeated"
        assert {n for n, (_, acknowledged) in enumerate(self.history) if acknowledged < second - 2.5} <= set(found)
        assert all(self.history[number][0] < second for number in found)
        assert (0, b"lock") not in restored


def move_key_by_key(source, target, key):
    slot = key_slot(key)
    assert target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id()) == b"OK"
    assert source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id()) == b"OK"
    assert source.cmd("MIGRATE", "127.0.0.1", target.port, key, 0, 30000) == b"OK"
    return lambda: [node.cmd("CLUSTER", "SETSLOT", slot, "NODE", target.id()) for node in (target, source)]


@pytest.mark.slow
def test_each_second_matches_the_clients_through_resharding_and_kills(make, tmp_path):
    target, path = make(2), tmp_path / "archive"
    with gateway_cluster() as cluster, Archiver(address(cluster), path) as archiver:
        first, second, third = cluster.nodes
        application, still = Application(first.gateway_port), key_on(0, "still")
        write(cluster, [("SET", still, 1), ("SET", "{%s}stays" % still, 2)])
        with repeating(application.step, 0.01):
            archiver.mark()
            finish_move = move_key_by_key(first, third, still)
            archiver.restart(signal.SIGKILL)
            archiver.mark()
            assert first.cmd("MIGRATE", "127.0.0.1", third.port, "{%s}stays" % still, 0, 30000) == b"OK"
            finish_move()
            new = cluster.add()
            slots("add", first.address, new.address, "--replicas", 0)
            slots("remove", first.address, second.address, "--shard", "--settle", 0)
            archiver.mark()
        archiver.stop()
    assert archiver.log.read_text().count("Saved a base") == 4, "a restart or resharding needs no new base"
    listed = seconds(path)
    for moment in listed[::max(1, len(listed) // 4)]:
        used = restore(path, target, "--until", moment)
        restored = contents(target)
        assert restored[0, still.encode()][1] == b"1" and restored[0, b"{%s}stays" % still.encode()][1] == b"2"
        application.check(time_used(used), restored)
    assert listing(path, "--verify")["damaged"] == []


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL, signal.SIGSTOP])
def test_the_seconds_without_the_archiver_are_restorable(make, tmp_path, number):
    target, path = make(), tmp_path / "archive"
    with gateway_cluster() as cluster, Archiver(address(cluster), path) as archiver:
        application = Application(cluster.nodes[0].gateway_port)
        with repeating(application.step, 0.01):
            first = archiver.mark()
            archiver.process.send_signal(number)
            time.sleep(6)
            if number == signal.SIGSTOP:
                archiver.process.send_signal(signal.SIGCONT)
            else:
                archiver.restart(number)
            archiver.mark()
    assert set(range(first, first + 7)) <= set(seconds(path)), listing(path)["gaps"]
    for moment in first + 3, first + 5:
        assert time_used(restore(path, target, "--until", moment)) == moment
        application.check(moment, contents(target))


@pytest.mark.slow
def test_missed_seconds_keep_a_flush_in_its_place_and_never_get_the_later_owner_of_a_slot(make, tmp_path):
    target, path, key = make(), tmp_path / "archive", key_on(0, "moves")
    with gateway_cluster() as cluster, Archiver(address(cluster), path) as archiver:
        write(cluster, [("SET", key, 1)])
        archiver.mark()
        archiver.stop()
        time.sleep(4)
        before_move = int(time.time())
        move_key_by_key(*cluster.nodes[:2], key)()
        time.sleep(5)
        before_flush = int(time.time())
        assert cluster.nodes[1].cmd("FLUSHALL") == b"OK"
        time.sleep(3)
        after_flush = int(time.time())
        archiver.__enter__().mark()
    assert before_move not in seconds(path) and len(listing(path)["flushes"]) == 1
    for moment, value in (before_flush, b"1"), (after_flush, None):
        restore(path, target, "--until", moment)
        assert target.nodes[0].cmd("GET", key) == value


@pytest.mark.slow
def test_a_sentinel_failover_that_loses_writes_forks_the_history(make, start, tmp_path):
    old, new, target, path = make(), make(), make(), tmp_path / "archive"
    master, replica = old.nodes[0], new.nodes[0]

    def outage():
        return next((g for g in listing(path)["gaps"] if g["to"] > max(early, g["from"]) and master.address in g["cause"]), None)
    assert replica.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
    with master.raw() as c:
        assert c.cmd("SELECT", 3) == c.cmd("SET", "before", 1) == b"OK" and c.cmd("WAIT", 1, 0) == 1
        sentinel = start(["--sentinel"], plain_args=True, conf="port {port}\nbind 127.0.0.1\nsentinel monitor m 127.0.0.1 %d 1\n"
                         % master.port)
        sentinel.wait_log("slave slave", 60)
        with Archiver("127.0.0.1:%d" % sentinel.port, path) as archiver:
            archiver.mark()
            assert "base snapshot from " + replica.address in archiver.log.read_text()
            assert c.cmd("SET", "without SELECT", 1) == b"OK" and c.cmd("WAIT", 1, 0) == 1
            assert master.info("replication")["connected_slaves"] == "1"
            assert replica.cmd("CONFIG", "SET", "masterauth", "wrong", "masteruser", "nobody") == b"OK"
            assert replica.cmd("CLIENT", "KILL", "TYPE", "master") == 1
            assert c.cmd("SET", "lost", 1) == b"OK"
            early, with_lost = archiver.mark(), contents(old)
            master.may_die = True
            master.stop(signal.SIGKILL)
            wait_until(outage, 60, 0.1)
            with sentinel.raw() as operator:
                wait_until(lambda: operator.cmd("SENTINEL", "FAILOVER", "m") == b"OK", 60)
            sentinel.wait_log("switch-master", 60)      # The promotion closes the connections of clients.
            assert replica.cmd("SET", "after", 1) == b"OK"
            late = archiver.mark()
    assert archiver.log.read_text().count("Saved a base") == 1
    restore(path, target, "--until", early)
    assert contents(target) == with_lost and (3, b"lost") in with_lost
    restore(path, target, "--until", late)
    assert contents(target) == contents(new)
    assert outage()["slots"] == "0-16383"
    assert "The nearest times for --until are" in restore(path, target, "--until", outage()["to"], code=1)


@pytest.mark.slow
def test_a_flush_is_undone_after_a_rewrite_and_each_lost_shard_is_rebuilt_with_its_last_writes(make, tmp_path):
    cluster, path = make(3, "--appendonly", "yes", "--cluster-require-full-coverage", "no", "--cluster-node-timeout", "1000"), tmp_path / "archive"
    write(cluster, sample())
    with Archiver(address(cluster), path) as archiver:
        write(cluster, [("SET", "other", 1), ("SET", "cart:1", "full")], db=1)
        good, expected = archiver.mark(), contents(cluster)
        assert "no flush to undo" in slots("restore", path, address(cluster), "--before-flush", code=1)
        wait_until(lambda: slots_json("status", address(cluster))[-1]["backup"]["newest"] > 0)
        write(cluster, [("SET", "last", 1), ("FLUSHALL",), ("SET", "s1", "new"), ("FLUSHALL",), ("BGREWRITEAOF",)])
        archiver.mark()
        assert len(listing(path)["flushes"]) >= 3
        slots("restore", path, address(cluster), "--before-flush", "--slots", key_slot("s1"))
        assert contents(cluster)[0, b"s1"][1] == b"new"
        slots("restore", path, address(cluster), "--until", good, "--match", "cart:*")
        assert set(contents(cluster)) == {(0, b"s1"), (1, b"cart:1"), "libraries"}

        slots("backup", path, tmp_path / "monthly", "--until", time.strftime("%H:%M:%S", time.localtime(good)))
        slots("backup", "--verify", tmp_path / "monthly")
        restore(tmp_path / "monthly", cluster)
        assert contents(cluster) == expected
        archiver.mark()

        lost, later, _ = cluster.nodes
        lost.may_die = later.may_die = True
        lost.stop(signal.SIGKILL)
        wait_until(lambda: "fail" in str(later.cmd("CLUSTER", "NODES")).replace("fail?", ""), 60)
        slots("backup", address(cluster), tmp_path / "partial", "--allow-partial", "--wait", 0)
        new = [cluster.add(args=["--cluster-databases", "4"]).address for _ in range(2)]
        assert "lacks" in slots("replace", address(cluster), *new, "--from", tmp_path / "partial", code=1)
        wait_until(lambda: later.cmd("SET", key_on(1, "late"), 1) == b"OK", 60)
        expected[0, key_on(1, "late").encode()] = (b"string", b"1", -1)
        ends = set()    # The next point may have been taken already.
        wait_until(lambda: ends.update(g["to"] for g in listing(path)["gaps"][-1:] if g["slots"] == "0-5460") or len(ends) > 2, 60, 0.1)
        later.stop(signal.SIGKILL)
        assert time_used(slots("replace", address(cluster), *new, "--from", path)) > good
        assert contents(cluster) == expected


def test_swapdb_on_one_shard_is_restored_into_two(make, tmp_path):
    target, path = make(2), tmp_path / "archive"
    with gateway_cluster(1, args=["--cluster-databases", 16]) as cluster, cluster.nodes[0].gateway() as c:
        assert c.cmd("MSET", "a", 1, "b", 2) == b"OK"
        with Archiver(address(cluster), path) as archiver:
            archiver.mark()
            assert c.atomically(["RENAME", "a", "c"], ["SWAPDB", 0, 3], ["SET", "b", 3]) == [b"OK"] * 3
            restore(path, target, "--until", archiver.mark())
        assert contents(target) == contents(cluster)


def test_a_flush_is_undone_for_a_slot_that_moved_before_the_next_point(make, tmp_path):
    cluster, path, slot = make(2), tmp_path / "archive", key_slot("b")
    first, second = cluster.nodes
    write(cluster, [("SET", key, 1) for key in "abc"])
    expected = contents(cluster)
    with Archiver(address(cluster), path) as archiver:
        wait_until(lambda: "can be restored" in archiver.log.read_text(), 60)
        archiver.process.send_signal(signal.SIGSTOP)
        write(cluster, [("FLUSHALL",)])
        assert first.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", second.id()) == b"OK"
        wait_until(lambda: second.cmd("GET", "b") is None and isinstance(first.cmd("GET", "b"), Error), 60)
        archiver.process.send_signal(signal.SIGCONT)
        wait_until(lambda: len(listing(path)["flushes"]) == 2, 60, 0.1)
    slots("restore", path, address(cluster), "--before-flush")
    assert contents(cluster) == expected
    assert "1 already present" in slots("restore", path, address(cluster), "--before-flush", "--slots", slot)


def test_a_flush_relies_on_the_archive_only_if_it_has_the_last_write(make, tmp_path):
    server, path = make(), tmp_path / "archive"
    slots("backup", address(server), tmp_path / "empty")

    def flush_and_undo(value):
        write(server, [("SET", "last", value)])
        said = slots("restore", tmp_path / "empty", address(server), "--flush", "--allow-mismatch", cwd=tmp_path)
        assert server.nodes[0].cmd("GET", "last") is None
        slots(*re.search("ouro-slots (restore .*)", said)[1].replace("ARCHIVE", str(path)).split(), "--no-undo")
        assert server.nodes[0].cmd("GET", "last") == value
        return "The archive is current" in said
    with Archiver(address(server), path):
        wait_until(lambda: int((info := server.nodes[0].info("persistence"))["backup_newest_time"]) > int(info["backup_oldest_time"]), 60)
        wait_until(lambda: flush_and_undo(b"while it runs"), 120)
    assert not flush_and_undo(b"just after it has stopped")


@pytest.fixture(scope="module", name="recorded")
def recorded_fixture(tmp_path_factory):
    """An archive of two runs, of which the second was killed, with the data at the end of each."""
    path, states = tmp_path_factory.mktemp("recorded") / "archive", {}
    with Cluster(1, None, ["--cluster-enabled", "no"]) as source:
        write(source, sample(2))
        for run, stop in enumerate([signal.SIGTERM, signal.SIGKILL]):
            with Archiver(address(source), path) as archiver:
                wait_until(lambda: archiver.log.read_text().count("can be restored") > run, 60)
                write(source, [("RPUSH", "runs", run), ("FLUSHDB",)], db=2)
                write(source, [("RPUSH", "runs", run)])
                states[archiver.mark()] = contents(source)
                archiver.stop(stop)
    return path, states


def test_a_missing_or_damaged_file_is_shown_and_never_restored(recorded, make, tmp_path):
    (original, states), target, path = recorded, make(), tmp_path / "copy"
    whole = seconds(original)
    for name, damage in itertools.product(files(original), ["delete", "flip"]):
        shutil.rmtree(path, ignore_errors=True)
        shutil.copytree(original, path)
        victim = path / name.relative_to(original)
        data = bytearray(victim.read_bytes())
        data[len(data) // 3] ^= 1
        victim.unlink() if damage == "delete" else victim.write_bytes(data)
        report = json.loads(subprocess.run([TOOL, "archive", "--list", "--verify", "--json", path], capture_output=True).stdout)
        left = [t for r in report["ranges"] for t in range(r["from"], r["to"] + 1)]
        assert set(left) < set(whole) or report["result"] == "failed", victim
        assert damage == "delete" or (report["result"], report["damaged"]) == ("failed", [str(victim)])
        for second, state in states.items():
            if damage == "delete" and second in left:
                continue    # A damaged file counts as missing once it is read, so "flip" covers this.
            write(target, [("FLUSHALL",), ("SET", "untouched", 1)])
            restore(path, target, "--until", second, code=0 if second in left else 1)
            assert contents(target) == state if second in left else (0, b"untouched") in contents(target)


def test_foreign_and_newer_files_are_refused(recorded, make, tmp_path):
    source, path, own = make(0, "--repl-ping-replica-period", "1"), tmp_path / "copy", tmp_path / "own"
    assert make().nodes[0].cmd("REPLICAOF", "127.0.0.1", source.nodes[0].port) == b"OK"
    shutil.copytree(recorded[0], path)
    assert "another deployment" in slots("archive", address(source), path, code=1)
    assert "neither empty nor an archive" in slots("archive", address(source), tmp_path, code=1)
    assert "--keep" in slots("archive", address(source), own, "--keep", "7", code=2)
    wait_until(lambda: source.nodes[0].info("replication")["master_repl_offset"] != "0", what="a stream of only PINGs")
    with Archiver(address(source), own) as archiver:
        wait_until(lambda: "can be restored" in archiver.log.read_text(), 60)
        assert "another archiver" in slots("archive", address(source), own, code=1)
    foreign = shutil.copy(files(own / "points")[0], path / "points")
    assert "another archive" in slots("archive", "--list", path, code=1)
    with open(foreign, "r+b") as file:
        file.write(b"ouro-archive 2")
    assert "newer ouro-slots" in slots("archive", "--list", path, code=1)


def test_until_takes_each_listed_second_in_the_forms_of_history_even_if_it_is_ahead(recorded, make, tmp_path):
    (path, states), target = recorded, make()
    second = max(states)
    board(tmp_path / "clock", struct.pack("q", int((second - 100 - time.time()) * 10 ** 9)))
    behind = {**os.environ, **preload("clock_step", tmp_path), "CLOCK_STEP": str(tmp_path / "clock")}
    for form in [second, time.strftime("%H:%M:%S", time.localtime(second)), time.strftime("%Y-%m-%d %H:%M:%S+00:00", time.gmtime(second))]:
        restore(path, target, "--until", form, env=behind)
        assert contents(target) == states[second]
    end = max(period["to"] for kind in ("ranges", "gaps") for period in listing(path)[kind])
    for form in [end + 1, "-90m", "2001-03-14 09:26", "2001-03-14T09:26Z", "2001-03-14"]:
        assert "outside of the archive" in restore(path, target, "--until", form, code=1)


def test_the_service_starts_with_the_file_of_the_production_guide(make, tmp_path):
    source, path = make(), tmp_path / "archive"
    assert source.nodes[0].cmd("CONFIG", "SET", "requirepass", "admin") == b"OK"
    guide = section("docs/production-cluster.md", "7. Back up, and rehearse a restore").replace("10.0.0.1:7000", address(source))
    env = dict(re.findall(r"(?m)^([A-Z_]+)=(.*)", guide.replace("${ADMIN_PASSWORD:?}", "admin")))
    unit = pathlib.Path(ROOT, "tools/install/ouro-archive.service.in").read_text()
    node, directory, *options = string.Template(re.search(r"ExecStart=@bin@/ouro-slots archive (.*)", unit)[1]).substitute(env).split()
    assert "StateDirectory=%s\n" % directory.removeprefix("/var/lib/") in unit
    with Archiver(node, path, *options, env={**os.environ, **env}) as archiver:
        wait_until(lambda: "can be restored" in archiver.log.read_text(), 60)
        archiver.stop()


@pytest.mark.parametrize("recovers", [True, False])
def test_the_archiver_warns_of_the_gaps_that_are_listed(make, tmp_path, recovers):
    source, path = make(1), tmp_path / "archive"
    node, env = source.nodes[0], {**os.environ, **preload("stopped_clock", tmp_path)}   # All points are in one second.
    assert node.cmd("CLUSTER", "DELSLOTS", 0) == b"OK"
    with Archiver(address(source), path, env=env) as archiver:
        wait_until(lambda: any(b"\npoint " in file.read_bytes() for file in path.glob("points/*")), 60)
        if recovers:
            assert node.cmd("CLUSTER", "ADDSLOTS", 0) == b"OK"
            wait_until(lambda: "can be restored" in archiver.log.read_text(), 60)
        archiver.stop()
    assert ("a gap begins" in archiver.log.read_text()) == bool(listing(path)["gaps"]) == (not recovers)


def board(path, layout):
    path.write_bytes(layout)
    with open(path, "r+b") as file:
        return mmap.mmap(file.fileno(), 8)


@pytest.mark.slow
def test_retention_counts_restorable_seconds_through_clock_jumps_and_a_full_disk(make, tmp_path):
    source, target, path, year = make(), make(), tmp_path / "archive", 365 * 86400
    clock, disk = board(tmp_path / "clock", bytes(8)), board(tmp_path / "disk", struct.pack("ii", -1, 0))
    env = {**os.environ, **preload("clock_step", tmp_path), "CLOCK_STEP": str(tmp_path / "clock"), "FULL_DISK": str(tmp_path / "disk")}
    env["LD_PRELOAD"] += " " + preload("full_disk", tmp_path)["LD_PRELOAD"]
    node = source.nodes[0]
    with Archiver(address(source), path, "--keep", "4s", env=env) as archiver, contextlib.ExitStack() as load:
        load.enter_context(repeating(lambda: node.cmd("INCR", "n"), 0.02))
        first = archiver.mark()
        first_files = set(files(path / "base"))
        clock[:] = struct.pack("q", year * 10 ** 9)
        archiver.mark(year)
        assert len(seconds(path)) >= 3
        clock[:] = bytes(8)
        disk[:4] = struct.pack("i", 0)
        wait_until(lambda: "No space left" in archiver.log.read_text(), 60)
        node.cmd("SET", "while full", 1)
        disk[:4] = struct.pack("i", -1)
        wait_until(lambda: not first_files & set(files(path)) and first not in seconds(path), 60, 0.2)
        load.close()
        node.may_die = True
        node.stop(signal.SIGKILL)       # The last files then have no restorable point.
        last_file = int(files(path / "points")[-1].name[:9])
        wait_until(lambda: int(files(path / "points")[-1].name[:9]) > last_file + 3, 60, 0.1)
        archiver.stop()
    assert len(seconds(path)) >= 4
    listing(path, "--verify")
    assert 0 <= seconds(path)[-1] - time_used(restore(path, target)) <= 1
    assert target.nodes[0].cmd("GET", "while full") == b"1"


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("restic"), reason="no restic")
def test_restic_keeps_a_copy_and_only_a_finished_copy_is_reported(make, tmp_path):
    source, target, path = make(), make(), tmp_path / "archive"
    env = dict(os.environ, RESTIC_REPOSITORY=str(tmp_path / "repository"), RESTIC_PASSWORD="secret",
               RESTIC_CACHE_DIR=str(tmp_path / "cache"))
    write(source, sample(2))

    def reported():
        return int(source.nodes[0].info("persistence")["backup_newest_time"])
    with Archiver(address(source), path, "--exec", "restic backup -q %s --exclude '*.partial'" % path, env=env) as archiver:
        wait_until(lambda: "--exec has failed" in archiver.log.read_text(), 60)
        assert reported() == 0
        subprocess.run(["restic", "init", "-q"], env=env, check=True)
        write(source, [("SET", "late", 1)])
        archiver.mark()
        archiver.restart(signal.SIGTERM)
        wait_until(reported, 60)
    subprocess.run(["restic", "restore", "-q", "latest", "--target", tmp_path / "fetched"], env=env, check=True)
    restore(tmp_path / "fetched" / path.relative_to("/"), target)
    assert contents(target) == contents(source)
