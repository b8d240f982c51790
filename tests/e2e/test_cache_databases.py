"""With cache-databases, only the listed databases are evicted."""

import pathlib

import pytest

import releases
from gateway_harness import gateway_cluster
from harness import Error, encode, wait_until
from migration_harness import ended
from replication_harness import FAST, linked, of_master
from secret_harness import PASSWORD, secret_cluster
from slots_tool import slots
from test_doctor import findings, found, hurry
from test_shared_table import kill
from test_slots_full_cache import migrate

pytestmark = pytest.mark.ouro_only

CACHE = 2
POLICIES = "noeviction allkeys-lru allkeys-lfu allkeys-random volatile-lru volatile-lfu volatile-random volatile-ttl".split()


def write(c, db, prefix, n, size=2000, ttl=3600):
    """Returns the number of writes that were rejected for lack of memory."""
    assert c.cmd("SELECT", db) == b"OK"
    replies = []
    for first in range(0, n, 50):
        keys = range(first, min(first + 50, n))
        c.send(b"".join(encode(["SET", "%s:%d" % (prefix, i), "v" * size, "EX", ttl]) for i in keys))
        replies += [c.read() for _ in keys]
    assert all(reply == b"OK" or "OOM" in str(reply) for reply in replies)
    return n - replies.count(b"OK")


def size(c, db):
    assert c.cmd("SELECT", db) == b"OK"
    return c.cmd("DBSIZE")


def limited(server, megabytes=4):
    server.config_set("maxmemory", int(server.info("memory")["used_memory"]) + (megabytes << 20))
    return server


@pytest.mark.parametrize("policy", POLICIES)
def test_no_policy_evicts_a_key_of_another_database(start, policy):
    s = limited(start(["--cache-databases", CACHE, "--maxmemory-policy", policy]))
    with s.raw() as c:
        for db in 0, 1, 3, 4, 5, 6:     # They are older than the cache, and expire sooner.
            assert write(c, db, "session", 50, ttl=600) == 0
        assert write(c, CACHE, "page", 5000) == 0
        assert 0 < size(c, CACHE) < 2500
        rejected = write(c, 7, "job", 3000)
        assert rejected > 0 and size(c, 7) == 3000 - rejected > 1000
        assert [size(c, db) for db in range(7)] == [50, 50, 0, 50, 50, 50, 50]
    assert s.config("maxmemory-policy") == policy


def test_protection_follows_the_number_of_the_database_and_the_current_setting(start):
    s = limited(start(["--cache-databases", CACHE]))
    with s.raw() as c:
        write(c, CACHE, "swapped", 100)
        assert c.cmd("SWAPDB", CACHE, 3) == b"OK"
        write(c, CACHE, "moved", 2)
        assert c.cmd("MOVE", "moved:0", 4) == c.cmd("COPY", "moved:1", "copy", "DB", 4) == 1
        write(c, 1, "session", 100)
        assert write(c, CACHE, "page", 4000) == 0
        assert [size(c, db) for db in (1, 3, 4)] == [100, 100, 2]

        cached = size(c, CACHE)
        s.config_set("cache-databases", "3,1")
        assert s.config("cache-databases") == "1 3"
        assert write(c, 0, "job", 1000) > 0
        assert [size(c, db) for db in (1, 2, 3, 4)] == [0, cached, 0, 2]


def test_the_setting_is_checked_and_leaves_no_line_at_its_default(start):
    s = start(conf="cache-databases 5 1,5 99\n")
    with s.raw() as c:
        for wrong in "cache", "-1", "1-3", " ".join(map(str, range(257))):
            assert isinstance(c.cmd("CONFIG", "SET", "cache-databases", wrong), Error)
        assert s.config("cache-databases") == "1 5 99"
        for value, lines in ("4 2", ["cache-databases 2 4"]), ("", []):
            assert c.cmd("CONFIG", "SET", "cache-databases", value) == c.cmd("CONFIG", "REWRITE") == b"OK"
            text = pathlib.Path(s.info("server")["config_file"]).read_text()
            assert [line for line in text.splitlines() if "cache-databases" in line] == lines


def test_doctor_ignores_a_full_cache_and_warns_before_other_data_fills_the_memory(start):
    s = hurry(limited(start(["--cache-databases", CACHE]), 20))
    with s.raw() as c:
        assert write(c, CACHE, "page", 3000, size=10000) == 0
        assert int(s.info("stats")["evicted_keys"]) > 0 and b"nearly-full" not in c.cmd("DOCTOR")
        assert "nearly-full" not in findings(s)
        for batch in range(100):
            if size(c, CACHE) > 120:
                assert write(c, 0, "job%d" % batch, 50, size=10000) == 0
        assert "outside of cache-databases" in str(found(s, "nearly-full"))


@pytest.mark.slow
@pytest.mark.parametrize("strong", ["no", "yes"])
def test_a_full_cluster_loses_only_cache_entries_through_a_failover_and_a_restart(strong):
    lines = ["cluster-voter yes", "cluster-databases 16", "appendonly yes", "repl-backlog-size 1mb", "strong " + strong]
    with secret_cluster(lines=lines) as cluster:
        master = cluster.nodes[0]
        wait_until(lambda: all(int(node.cluster_info()["cluster_voters"]) == 3 for node in cluster.nodes), 30)
        wait_until(lambda: master.cmd("SET", "ready", 1) == b"OK", 30)
        limit = int(master.info("memory")["used_memory"]) + (24 << 20)
        for setting in ("cache-databases", CACHE), ("maxmemory", limit):
            slots("config", master.address, "set", *setting, "-a", PASSWORD, "--yes")

        def fill_and_check(node, prefix):
            with node.gateway() as c:
                assert write(c, CACHE, prefix, 2000, size=20000) == 0
                assert size(c, CACHE) < 1500 and size(c, 1) == 500
                assert c.cmd("SELECT", 0) == b"OK"
                assert c.cmd("SET", "lock", "second", "NX") is None and c.cmd("LLEN", "jobs") == 3
                assert c.cmd("WAIT", 1, 30000) >= 1

        with master.gateway() as c:
            assert c.cmd("SET", "lock", "first", "NX", "EX", 3600) == b"OK" and c.cmd("RPUSH", "jobs", 1, 2, 3) == 3
            assert write(c, 1, "session", 500, size=200, ttl=1440) == 0
        fill_and_check(master, "first")
        kill(master)
        successor = wait_until(lambda: next((node for node in cluster.nodes[1:] if node.is_master()), None), 60)
        master.start()
        wait_until(master.in_sync, 60)
        wait_until(lambda: successor.cmd("SET", "ready", 2) == b"OK", 30)
        fill_and_check(successor, "second")
        assert master.config("cache-databases") == str(CACHE)


FULL = ["--cluster-databases", 16, "--cache-databases", CACHE, "--maxmemory", "40mb", "--repl-backlog-size", "1mb"]


@pytest.mark.slow
def test_a_migration_between_full_masters_evicts_only_the_cache_even_if_it_fails():
    with gateway_cluster(2, args=FULL) as cluster, cluster.nodes[0].gateway() as c:
        source, target = cluster.nodes
        assert write(c, 1, "session", 600, size=20000) == write(c, CACHE, "page", 1000, size=100000) == 0
        assert all(node.info("stats")["evicted_keys"] != "0" for node in cluster.nodes)
        assert migrate(source, target, 2000, "EVICT")["state"] == "success"
        assert size(c, 1) == 600 and size(c, CACHE) > 0

        jobs = 450 - write(c, 0, "job", 450, size=100000)      # The protected keys no longer fit on one master.
        assert source.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 2001, 8191, "NODE", target.id(), "EVICT") == b"OK"
        assert ended(source)["state"] == "failed"
        assert (size(c, 0), size(c, 1)) == (jobs, 600)


@pytest.mark.slow
def test_a_restore_into_less_memory_and_an_import_keep_the_protected_keys(start, tmp_path):
    source = limited(start(["--cache-databases", CACHE, "--repl-diskless-sync-delay", 0]), 20)
    with source.raw() as c:
        for db in 1, 3:     # The backup has one of them before the cache, and the other after it.
            assert write(c, db, "session", 100, size=20000) == 0
        assert write(c, CACHE, "page", 1500, size=20000) == 0
    slots("backup", "127.0.0.1:%d" % source.port, tmp_path / "backup")
    target = limited(start(["--cache-databases", CACHE]), 12)
    slots("restore", tmp_path / "backup", "127.0.0.1:%d" % target.port, "--allow-evictions")
    with target.raw() as c:
        assert size(c, 1) == size(c, 3) == 100 and 0 < size(c, CACHE) < 450

    source.config_set("maxmemory", 0)
    said = slots("import", "127.0.0.1:%d" % source.port, "127.0.0.1:%d" % start().port)
    assert 'cache-databases is "2" on the source, but "" on the target' in said


@releases.needs(releases.LATEST)
def test_a_node_that_is_rolled_back_rejects_writes_and_loses_nothing():
    with secret_cluster(1, lines=["cluster-databases 16", "appendonly yes", "maxmemory 40mb"]) as cluster:
        node = cluster.nodes[0]
        slots("config", node.address, "set", "cache-databases", CACHE, "-a", PASSWORD, "--yes")
        with node.raw() as c:
            write(c, 1, "session", 100)
            assert write(c, CACHE, "page", 500, size=100000) == 0
        node.stop()
        node.program = releases.program(releases.LATEST)
        node.start()
        cluster.wait_ok()
        with node.raw() as c:
            assert write(c, CACHE, "later", 100, size=100000) > 0
            assert size(c, 1) == 100


@pytest.mark.parametrize("args", [["--cache-databases", CACHE], ["--maxmemory-policy", "allkeys-lru"]])
def test_doctor_names_a_backlog_that_has_displaced_the_cache(start, args):
    s = hurry(limited(start([*FAST, "--repl-backlog-size", "64mb", *args]), 4))
    linked(start(of_master(s.port)))
    with s.raw() as c:
        def advice():
            finding = write(c, CACHE, "page", 50, size=10000) and findings(s).get("nearly-full")
            return finding and finding["do"] and finding
        finding = wait_until(advice, 60, what="the backlog has filled the memory")
        assert "replication backlog of up to 64.0 MB" in finding["say"]
        assert c.cmd(*finding["do"].split()) == b"OK"
        wait_until(lambda: write(c, CACHE, "page", 50, size=10000) == 0, 60, what="writes are accepted again")


def test_a_change_that_would_harm_a_full_server_needs_force(start):
    server = start(conf="maxmemory 8mb\nmaxmemory-policy allkeys-lfu\n")
    change = ["config", f"127.0.0.1:{server.port}", "set", "cache-databases"]
    for databases in ("9", "", CACHE):      # The server is not full yet.
        slots(*change, databases)
    with server.raw() as c:
        assert write(c, 0, "session", 100) == write(c, CACHE, "cached", 6000) == 0
        assert "would reject writes" in slots(*change, "3,20", code=1)
        assert "would evict keys of all databases" in slots(*change, "", code=1)
        assert server.config("cache-databases") == str(CACHE)
        slots(*change, f"1,{CACHE} 3")
        slots(*change, "", "--force")
