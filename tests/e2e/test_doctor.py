"""DOCTOR on running servers. Each test causes a condition, waits for the finding, applies the suggested fix, and waits
for the finding to end. DEBUG DOCTOR-PACE speeds up time. tests/unit/server/observe/doctor_test.c tests the conditions
on synthetic facts."""

import os
import re
import resource
import shutil
import signal
import subprocess
import time

import pytest

import harness
from cluster import Cluster
from harness import ROOT, pass_time, wait_no_snapshot, wait_until
from ports import free_port
from replication_harness import FAST, Proxy, linked
from tls_harness import at, start_tls, tls_args

from slots_tool import slots
pytestmark = pytest.mark.ouro_only
OPEN = ["127.0.0.1", "-192.0.2.1"]      # not only loopback, as the directive goes; no machine has the second address


def maps(reply):
    return [{m[i].decode(): m[i + 1].decode() if isinstance(m[i + 1], bytes) else m[i + 1] for i in range(0, len(m), 2)}
            for m in reply]


def findings(server):
    with server.raw() as c:
        return {f["id"]: f for f in maps(c.cmd("DOCTOR", "LIST"))}


def hurry(server, factor=100):
    """It looks often, and does not wait long before it tells."""
    with server.raw() as c:
        assert c.cmd("CONFIG", "SET", "hz", 500) == c.cmd("DEBUG", "DOCTOR-PACE", factor) == b"OK"
    return server


def found(server, check):
    return wait_until(lambda: findings(server).get(check), what="DOCTOR finds " + check)


def gone(server, finding):
    wait_until(lambda: finding["id"] not in findings(server), what="nothing is left of " + finding["id"])


def mend(server, finding):
    """Runs the advice as it stands."""
    with server.raw() as c:
        reply = c.cmd(*[word.strip('"') for word in finding["do"].split()])
    assert not isinstance(reply, harness.Error), (finding, reply)
    gone(server, finding)


def test_the_page_lists_all_checks(shared):
    with shared.raw() as c:
        checks = maps(c.cmd("DOCTOR", "CHECKS"))
    assert len(checks) == 80
    with open(os.path.join(ROOT, "docs/reference/diagnostics.md"), encoding="utf-8") as f:
        rows = re.findall(r"(?m)^\| (\w+) \| `([\w-]+)` \| (\w+) \| (.*) \|$", f.read())
    assert rows == [(m["group"], m["id"], m["severity"], m["when"]) for m in checks]


def test_the_text_fits_a_terminal(start):
    server = hurry(start(["--protected-mode", "no", "--bind", *OPEN]))
    finding = found(server, "open-door")
    with server.raw() as c:
        text = c.cmd("DOCTOR").decode()
    lines = text.split("\n")
    assert re.match(r"\d+ findings? from 80 checks$", lines[0]), text
    assert "do: " + finding["do"] in text and max(map(len, lines)) <= 100, text
    assert re.search(r"(?m)^error    open-door +since \d\d:\d\d$", text), text


def test_the_text_tells_the_load(start):
    with start().raw() as c:
        wait_until(lambda: re.search(rb"(?m)^load: \d+% of one node's capacity", c.cmd("DOCTOR")), what="a row of the history")


def test_an_open_door_is_closed(start):
    server = hurry(start(["--protected-mode", "no", "--bind", *OPEN]))
    mend(server, found(server, "open-door"))


def test_a_check_is_ignored_on_request(start):
    server = hurry(start(["--protected-mode", "no", "--bind", *OPEN]))
    found(server, "open-door")
    server.config_set("ignore-warnings", "clock open-door")
    wait_until(lambda: "open-door" not in findings(server), what="it is ignored")
    with server.raw() as c:
        states = {m["id"]: m["state"] for m in maps(c.cmd("DOCTOR", "CHECKS"))}
    assert states["open-door"] == "ignored" == states["clock"]


def test_keys_that_can_be_evicted_run_out(start):
    server = hurry(start(["--maxmemory-policy", "volatile-lru"]))
    with server.raw() as c:
        assert c.cmd("DEBUG", "POPULATE", 20000, "k", 100) == b"OK"
    server.config_set("maxmemory", int(int(server.info("memory")["used_memory"]) * 1.2))
    mend(server, found(server, "volatile-empty"))
    assert server.config("maxmemory-policy") == "volatile-lru", "keys without an expiry are to be kept"


def test_data_without_a_limit_get_one(start, tmp_path):
    if subprocess.run(["unshare", "-m", "mount", "--bind", tmp_path, "/sys/fs/cgroup"], check=False, capture_output=True).returncode:
        pytest.skip("no right to mount")
    (tmp_path / "memory").mkdir()
    for name in ("memory.max", "memory/memory.limit_in_bytes"):     # of cgroup 2 and 1
        (tmp_path / name).write_text("%d\n" % (1 << 30))
    enter = "mount --bind %s /sys/fs/cgroup && exec \"$0\" \"$@\"" % tmp_path
    server = hurry(start(launcher=["unshare", "-m", "sh", "-c", enter]))
    finding = found(server, "no-limit")
    assert "is limited to 1.0 GB" in finding["say"] and finding["do"] == "CONFIG SET maxmemory 768mb"
    mend(server, finding)


def test_a_failed_snapshot_is_repeated(start):
    server = hurry(start(["--save", "3600", "1"]))
    dump = os.path.join(server.dir, "dump.rdb")
    os.mkdir(dump)
    with server.raw() as c:
        assert c.cmd("SET", "k", 1) == b"OK"
        assert c.cmd("BGSAVE") == b"Background saving started"
    finding = found(server, "save-failed")
    assert "(unsaved changes: 1); writes are rejected" in finding["say"]
    os.rmdir(dump)
    mend(server, finding)


def test_a_master_that_keeps_nothing_begins_to(start):
    master = hurry(start(FAST, env={"INVOCATION_ID": "as of systemd"}))
    linked(start(["--replicaof", "127.0.0.1 %d" % master.port]))
    mend(master, found(master, "memory-only-master"))


def test_a_replica_that_is_copied_again_and_again(start):
    master = hurry(start(FAST))
    replica = start(["--replicaof", "127.0.0.1 %d" % master.port])
    for _ in range(2):
        linked(replica)
        pass_time(0.5)      # DOCTOR samples the replica during this time.
        with master.raw() as c:
            assert c.cmd("DEBUG", "CHANGE-REPL-ID") == b"OK"
        with replica.raw() as c:
            c.cmd("REPLICAOF", "NO", "ONE")
            c.cmd("SET", "other", "data")
            c.cmd("REPLICAOF", "127.0.0.1", master.port)
    finding = found(master, "full-sync-loop")
    assert "127.0.0.1:%d needed 3 full syncs" % replica.port in finding["say"]
    assert "backlog" not in finding["say"] + finding["do"]
    hurry(master, 10000)        # an hour later
    gone(master, finding)


def test_a_replica_that_outruns_the_backlog_again_and_again(start):
    master = hurry(start([*FAST, "--repl-backlog-size", "16kb", "--repl-backlog-spill-size", "0"]))
    replica = start(["--replicaof", "127.0.0.1 %d" % master.port])

    def has_loop():
        linked(replica)
        pass_time(0.5)      # DOCTOR samples the replica during this time.
        finding = findings(master).get("full-sync-loop")
        if finding and "backlog covers" in finding["say"]:
            return finding
        replica.config_set("masterauth", "wrong")
        with master.raw() as c:
            c.cmd("CLIENT", "KILL", "TYPE", "replica")
            wait_until(lambda: replica.info("replication")["master_link_status"] == "down")
            for _ in range(10):
                assert c.cmd("SET", "k", "x" * 100000) == b"OK"
        replica.config_set("masterauth", "")
        return None
    assert wait_until(has_loop, 120)["do"].startswith("CONFIG SET repl-backlog-size")


def test_backups_are_not_replicas_that_come_back(start):
    master = hurry(start(FAST))
    for _ in range(4):
        with master.raw() as c:     # as redis-cli --rdb, which does not tell a port
            c.send(b"SYNC\r\n")
            wait_until(lambda: master.info("replication").get("slave0"), what="it is a replica")
            pass_time(0.5)      # DOCTOR samples the replica during this time.
            assert "full-sync-loop" not in findings(master)
        wait_until(lambda: not master.info("replication").get("slave0"), what="it has gone")


def test_a_backlog_becomes_long_enough(start):
    master = hurry(start([*FAST, "--repl-backlog-size", "16kb"]))
    linked(start(["--replicaof", "127.0.0.1 %d" % master.port]))

    def short():
        with master.raw() as c:
            assert c.cmd("SET", "k", "x" * 20000) == b"OK"
        return findings(master).get("backlog-short")

    def long():
        finding = short()       # more may be written now than when it was advised
        if finding and finding["do"]:   # A finding that has ended has no fix.
            with master.raw() as c:
                assert c.cmd(*finding["do"].split()) == b"OK"
        return not finding
    wait_until(short, what="the backlog is short")
    wait_until(long, what="the backlog is long")


def test_a_slow_replica(start):
    master = hurry(start(FAST))
    link = Proxy(master.port)
    replica = hurry(start(["--replicaof", "127.0.0.1 %d" % link.port]))
    linked(replica)
    # The lag stays unknown if the answer to the first probe has to wait behind the writes.
    wait_until(lambda: replica.info("replication")["slave_lag_ms"] != "-1", what="the replica knows its lag")
    link.rate = 10000

    def slow():
        with master.raw() as c:
            assert c.cmd("SET", "k", "x" * 100000) == b"OK"
        return findings(master).get("replica-slow")
    finding = wait_until(slow, what="the replica falls behind")
    assert "Replica 127.0.0.1:%d is " % replica.port in finding["say"]

    def read():
        with replica.raw() as c:
            c.cmd("GET", "k")
        return findings(replica).get("stale-reads")
    mend(replica, wait_until(read, what="clients read old data"))
    link.cut()
    gone(master, finding)
    link.close()


def test_a_replica_that_left_is_missed(start):
    master = hurry(start(FAST))
    replica = start(["--replicaof", "127.0.0.1 %d" % master.port])
    linked(replica)
    wait_until(lambda: "replicas_gone" not in master.info("replication"), what="no replica is missing")
    pass_time(0.5)      # DOCTOR samples the replica during this time.
    replica.stop()
    finding = found(master, "replica-gone")
    name = "127.0.0.1:%d" % replica.port
    assert "Replica %s left " % name in finding["say"]
    assert master.info("replication")["replicas_gone"].startswith(name + "=")
    tool = os.path.join(os.path.dirname(harness.BINARY), "ouro-lag")
    said = subprocess.run([tool, "127.0.0.1:%d" % master.port, "--once", "--interval", "10"], capture_output=True, check=True)
    assert re.search(name + r" +disconnected \d+ s ago", said.stdout.decode())
    replica.start()
    gone(master, finding)
    assert "replicas_gone" not in master.info("replication")


def test_a_replica_without_the_password_of_its_master(start):
    master = start([*FAST, "--requirepass", "secret"])
    replica = hurry(start(["--replicaof", "127.0.0.1 %d" % master.port]))
    finding = found(replica, "master-lost")
    assert "127.0.0.1:%d, so its data is getting stale: " % master.port in finding["say"] and "NOAUTH" in finding["say"]
    assert "masterauth" in finding["do"]
    mend(replica, {**finding, "do": "CONFIG SET masterauth secret"})


def test_writes_that_wait_for_replicas(start):
    server = hurry(start(["--min-replicas-to-write", 1]))
    finding = found(server, "replicas-few")
    mend(server, {**finding, "do": finding["do"].split(" with ")[1]})


def test_a_replica_left_with_its_last_answer(start):
    """It stands still until the master closes its connection: that is not when its data became old."""
    master = hurry(start([*FAST, "--repl-timeout", 3]), 1)
    replica = start(["--replicaof", "127.0.0.1 %d" % master.port])
    linked(replica)
    pass_time(1.2)     # DOCTOR looks at it
    replica.send_signal(signal.SIGSTOP)
    gone_s = wait_until(lambda: master.info("replication").get("replicas_gone"), what="it is missed").split("=")[1]
    replica.send_signal(signal.SIGCONT)
    assert int(gone_s) >= 2


def test_data_that_were_loaded_are_no_writes(start):
    """The offset of a stream goes on where the file has it: that is not what was written since the start."""
    master = start([*FAST, "--repl-backlog-size", "16kb"])
    linked(start(["--replicaof", "127.0.0.1 %d" % master.port]))
    with master.raw() as c:
        for i in range(100):
            assert c.cmd("SET", "k%d" % i, "x" * 30000) == b"OK"
        wait_no_snapshot(master)
        assert c.cmd("SAVE") == b"OK"
    master.stop()
    master.args += ["--hz", "500", "--key-load-delay", "5000"]      # 0.5 s, in which DOCTOR looks
    hurry(master.start(), 20)
    wait_until(lambda: master.info("replication")["connected_slaves"] == "1", what="the replica is back")

    def state():
        return state_of(master, "backlog-short")
    wait_until(lambda: state() == "not looked at", what="it waits for a minute of writes")
    states = []
    wait_until(lambda: states.append(state()) or states[-1] != "not looked at", what="the minute is over")
    assert states[-1] == "fine"


def test_a_client_that_does_not_read(start):
    server = hurry(start())
    with server.raw() as c, server.raw() as deaf:
        deaf.cmd("CLIENT", "SETNAME", "deaf")
        assert c.cmd("SET", "k", "x" * 1000000) == b"OK"
        deaf.send(harness.encode(["GET", "k"]) * 120)
        finding = found(server, "unread-replies")
        assert "Client deaf does not read its replies: 1" in finding["say"]
        mend(server, finding)


@pytest.mark.parametrize("values", [0, 100], ids=["a tiny limit", "data far above the limit"])
def test_the_advice_for_full_memory_makes_room(start, values):
    server = hurry(start(), 10)
    with server.raw() as c:
        for i in range(values):
            assert c.cmd("SET", i, "x" * 100000) == b"OK"
        assert c.cmd("CONFIG", "SET", "maxmemory", 1250000) == b"OK"

        def refused():
            return isinstance(c.cmd("RPUSH", "list", "x" * 20000), harness.Error)
        wait_until(lambda: refused() and b"; memory is the limit" in c.cmd("DOCTOR"), 30, what="DOCTOR names the memory")
        assert c.cmd(*found(server, "nearly-full")["do"].split()) == b"OK"
        assert not refused()
        assert c.cmd("CONFIG", "SET", "maxmemory", "1gb") == b"OK"
        ended, = wait_until(lambda: [f for f in maps(c.cmd("DOCTOR", "LIST")) if (f["id"], f["state"]) == ("nearly-full", "ended")], 30)
        assert ended["say"].startswith("Writes were rejected") and not ended["do"]


def test_clients_fill_the_server(start):
    server = hurry(start(["--maxclients", 21]))
    clients = [server.raw() for _ in range(19)]
    for c in clients:
        c.cmd("CLIENT", "SETINFO", "LIB-NAME", "no<pool>")
    finding = found(server, "clients-full")
    assert "no<pool> at 127.0.0.1" in finding["say"]
    mend(server, finding)
    for c in clients:
        c.close()


def test_fewer_files_than_clients(start):
    server = hurry(start(preexec=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (200, 200))))
    assert "Only 168 clients can connect instead of the 10000" in found(server, "open-files")["say"]


def test_a_slow_command_and_its_client(start):
    server = hurry(start())
    with server.raw() as c:
        assert c.cmd("CLIENT", "SETNAME", "nightly") == b"OK"
        assert c.cmd("DEBUG", "SLEEP", 0.12) == b"OK"
    finding = found(server, "keys-command")
    assert "Client nightly ran DEBUG in the last hour" in finding["say"]
    with server.raw() as c:
        report = c.cmd("HISTORY", "REPORT", "-1h", "TO", "now").decode()
        assert report.endswith("\nlikely: one slow command blocked all clients (DOCTOR keys-command)\n"
                               "do: split the work into smaller commands; SLOWLOG GET 10 shows the arguments\n"), report
        assert report.count("likely: ") == 1, report
        assert c.cmd("SLOWLOG", "RESET") == b"OK"
    gone(server, finding)


def test_a_slow_command_is_known_after_a_restart(start):
    server = start()
    with server.raw() as c:
        assert c.cmd("CLIENT", "SETNAME", "nightly") == c.cmd("DEBUG", "HISTORY-FILE") == b"OK"
        assert c.cmd("KEYS", "*") == []
        assert c.cmd("DEBUG", "SLEEP", 0.12) == b"OK"
    server.stop()
    server.start()
    finding = found(hurry(server), "keys-command")
    assert re.match(r"Client nightly ran DEBUG in the last hour, which blocked all clients for [1-9]\d\d ms\.", finding["say"])
    assert finding["say"].endswith("an hour after the last slow command.") and "SLOWLOG" not in finding["do"]


def test_a_client_with_a_wrong_password(start):
    server = hurry(start())
    with server.raw() as c:
        c.cmd("ACL", "SETUSER", "shop", "on", ">right", "+@all")
        for _ in range(20):
            c.cmd("AUTH", "shop", "wrong")
    assert "Logins as user shop failed 20 times, most recently from 127.0.0.1." in \
        found(server, "wrong-password")["say"]


def test_a_newer_certificate_is_loaded(start, tmp_path):
    for name in ("server.crt", "server.key"):
        shutil.copy(at(name), tmp_path)
    server = hurry(start_tls(start, cert_file=tmp_path / "server.crt", key_file=tmp_path / "server.key"))
    server.config_set("tls-auto-reload-interval", 0)
    written = int(time.time()) + 1
    os.utime(tmp_path / "server.crt", (written, written))
    finding = found(server, "certificate")
    wait_until(lambda: time.time() > written, what="the file is of the past")
    mend(server, finding)


def replica_is_missed(server):
    return "replicas_gone" in server.info("replication")


def state_of(server, check):
    with server.raw() as c:
        return next(m["state"] for m in maps(c.cmd("DOCTOR", "CHECKS")) if m["id"] == check)


def wait_for_a_full_check(server):
    """Returns after DOCTOR has seen the current state of the server."""
    for ignored in "clock", "", "clock", "":
        server.config_set("ignore-warnings", ignored)
        wait_until(lambda want=bool(ignored): (state_of(server, "clock") == "ignored") == want, what="DOCTOR runs")


def test_a_replica_that_was_removed_on_purpose_is_acknowledged(start):
    master = hurry(start(FAST))
    removed, stays = [start(["--replicaof", "127.0.0.1 %d" % master.port]) for _ in range(2)]
    linked(removed)
    linked(stays)
    wait_until(lambda: all("state=online" in master.info("replication")["slave%d" % i] for i in range(2)))
    wait_for_a_full_check(master)
    with removed.raw() as c:
        assert c.cmd("REPLICAOF", "NO", "ONE") == b"OK"
    finding = found(master, "replica-gone")
    assert finding["do"].endswith("DOCTOR RESET")
    mend(master, {**finding, "do": "DOCTOR RESET"})
    stays.may_die = True
    stays.stop()
    assert "Replica 127.0.0.1:%d left" % stays.port in found(master, "replica-gone")["say"]


@pytest.mark.parametrize("frozen", [False, True], ids=["stopped", "frozen"])
def test_a_cluster_misses_a_replica_that_died(frozen):
    with Cluster(2) as cluster:
        master, replica = cluster.nodes
        assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        assert replica.cmd("CLUSTER", "MEET", "127.0.0.1", master.port, master.bus_port) == b"OK"
        cluster.wait_ok()
        assert replica.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"
        cluster.wait_ok()
        cluster.wait_map()
        wait_until(lambda: "state=online" in master.info("replication").get("slave0", ""), what="the replica is online")
        wait_for_a_full_check(hurry(master))
        replica_id, replica.may_die = replica.id(), True
        replica.send_signal(signal.SIGSTOP if frozen else signal.SIGTERM)
        finding = found(master, "replica-gone")
        mend(master, {**finding, "do": "CLUSTER FORGET " + replica_id})
        replica.stop(signal.SIGKILL)


def test_a_cluster(start):
    with Cluster(4) as cluster:
        full, alone, *replicas = cluster.nodes
        for node in cluster.nodes:
            hurry(node, 1000)
        assert full.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 8191) == b"OK"
        assert alone.cmd("CLUSTER", "ADDSLOTSRANGE", 8192, 16383) == b"OK"
        assert alone.cmd("CLUSTER", "SET-CONFIG-EPOCH", 2) == b"OK"
        for node in cluster.nodes[1:]:
            assert node.cmd("CLUSTER", "MEET", "127.0.0.1", full.port, full.bus_port) == b"OK"
        cluster.wait_ok()
        for node in replicas:
            assert node.cmd("CLUSTER", "REPLICATE", full.id()) == b"OK"
        cluster.wait_ok()
        wait_until(lambda: all(node.in_sync() for node in replicas), what="the replicas are in sync")
        cluster.wait_map()
        wait_for_a_full_check(full)

        finding = found(full, "no-replica")
        assert "If %s fails, 8192 slots become unavailable" % alone.address in finding["say"]
        wait_until(lambda: findings(full)["no-replica"]["do"].startswith("redis-cli"), what="it knows both replicas of the other")
        finding = findings(full)["no-replica"]
        subprocess.run(finding["do"], shell=True, check=True, capture_output=True)
        gone(full, finding)
        wait_until(lambda: full.info("replication")["connected_slaves"] == "1" and not replica_is_missed(full),
                   what="a replica that was moved on purpose is not missed")

        assert alone.cmd("CLUSTER", "SETSLOT", 7, "IMPORTING", full.id()) == b"OK"
        finding = found(alone, "slot-stuck")
        assert finding["do"] == "ouro-slots fix " + alone.address
        slots(*finding["do"].split()[1:])
        gone(alone, finding)

        hurry(full, 100000)     # a day later
        assert "costs you 4 processes" in found(full, "one-is-enough")["say"]
        hurry(full, 1000)

        port = free_port()
        assert full.cmd("CLUSTER", "MEET", "127.0.0.1", port, port) == b"OK"
        assert "127.0.0.1:%d is unreachable on cluster bus port %d" % (port, port) in found(full, "bus-closed")["say"]

        assert full.cmd("CLUSTER", "DELSLOTS", 7) == b"OK"
        assert found(full, "cluster-down")["say"] == "Clients get CLUSTERDOWN: 1 of 16384 slots belong to no node."


@pytest.mark.slow
@pytest.mark.parametrize("announced", ["localhost", "127.0.0.2"])
def test_a_slow_handshake_is_not_reported_once_the_node_has_joined_with_tls_and_another_address(announced):
    with Cluster(0) as c:
        ports = free_port(), free_port()
        first, second = (c.add(None, [*map(str, tls_args(port, cluster="yes")), "--cluster-node-timeout", "60000",
                                      "--bind", "127.0.0.1", "127.0.0.2", "--cluster-announce-ip", announced]) for port in ports)

        def is_suspected():
            return any(m["id"] == "bus-closed" and m["state"] in ("pending", "found")
                       for m in maps(first.cmd("DOCTOR", "CHECKS")))

        second.send_signal(signal.SIGSTOP)
        try:
            assert first.cmd("CLUSTER", "MEET", "127.0.0.1", ports[1], second.bus_port) == b"OK"
            wait_until(is_suspected, step=0.1)
        finally:
            second.send_signal(signal.SIGCONT)
        wait_until(lambda: not is_suspected(), step=0.1)


@pytest.mark.slow
def test_a_lonely_sentinel(start):
    master = start()
    sentinel = start(["--sentinel"], conf="port {port}\ndir {dir}\nbind 127.0.0.1\n"
                     "sentinel monitor cache 127.0.0.1 %d 2\n" % master.port, plain_args=True)
    assert "1 of 1 Sentinels respond" in found(sentinel, "sentinels-few")["say"]
    with sentinel.raw() as c:
        states = {m["id"]: m["state"] for m in maps(c.cmd("DOCTOR", "CHECKS"))}
        assert c.cmd("DOCTOR").startswith(b"1 finding from 1 check\n")
    assert [name for name, state in states.items() if state != "not looked at"] == ["sentinels-few"]
