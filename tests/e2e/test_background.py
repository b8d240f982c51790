"""Background work runs in short slices while clients are active, and still keeps up with them.

Most servers run with stepped.c, so the length of a slice is a count of steps and does not depend on the machine.
"""

from contextlib import ExitStack, contextmanager
from urllib.request import urlopen

import pytest

from harness import encode, free_port, pass_time, preload, wait_until
from migration_harness import FakeSource, make_cluster
from replication_harness import FAST, caught_up, of_master
from test_defrag import MB, counters, each, run_all
from test_hot_keys import names
from test_replication_faults import outgrow_the_backlog

pytestmark = [pytest.mark.ouro_only, pytest.mark.plain_build]
KEYS = 60000
TRACKED = 15000
SLEEPS = 30000


@pytest.fixture(scope="module")
def stepped(tmp_path_factory):
    return preload("stepped", tmp_path_factory.mktemp("stepped"))


def number(c, name):
    return int(counters(c.cmd("INFO", "memory", "stats", "persistence"))[name])


def calls(server, command):
    return int(server.info("commandstats").get("cmdstat_" + command, "calls=0").split("=")[1].split(",")[0])


def expiration(c):
    c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    each(c, KEYS, "redis.call('SET', i, 'v', 'PX', 1)")
    return ["DEBUG", "SET-ACTIVE-EXPIRE", 1], lambda: c.cmd("DBSIZE") == 0


def lazy_freeing(c):
    each(c, KEYS, "redis.call('SADD', 'large', 'member' .. i)")
    return ["UNLINK", "large"], lambda: number(c, "lazyfree_pending_objects") == 0


def snapshot(c):
    c.cmd("DEBUG", "POPULATE", KEYS // 4)
    return ["BGSAVE"], lambda: number(c, "rdb_bgsave_in_progress") == 0


def eviction(c):
    c.cmd("DEBUG", "POPULATE", KEYS, "key", 100)
    limit = number(c, "used_memory") - KEYS * 40
    return ["CONFIG", "SET", "maxmemory", limit], lambda: number(c, "evicted_keys") > KEYS // 4


def track_keys(c):
    """The invalidations have no recipient, because the client uses RESP2."""
    c.cmd("CLIENT", "TRACKING", "ON")
    c.cmd("MGET", *range(TRACKED))


def end_of_tracking(c):
    track_keys(c)
    level = number(c, "used_memory") - TRACKED * 20
    return ["CLIENT", "TRACKING", "OFF"], lambda: number(c, "used_memory") < level


def trimming_of_tracking(c):
    track_keys(c)
    return ["CONFIG", "SET", "tracking-table-max-keys", 10], lambda: number(c, "tracking_total_keys") <= 10


@pytest.mark.parametrize("prepare", [expiration, lazy_freeing, snapshot, eviction])
def test_background_work_after_a_request_runs_in_short_slices(start, stepped, prepare):
    server = start(["--snapshot-method", "walk", "--maxmemory-policy", "allkeys-random"], env=stepped | {"STEP_NS": "2000"})
    with server.raw() as c:
        request, is_done = prepare(c)
        c.cmd("CONFIG", "RESETSTAT")
        c.cmd(*request)
        wait_until(is_done, step=0.2)
        iterations, total_us = number(c, "eventloop_cycles"), number(c, "eventloop_duration_sum")
    assert 20 < total_us / iterations < 70, (total_us, iterations)  # Shorter slices would waste CPU time on the loop.


@pytest.mark.parametrize("prepare", [end_of_tracking, trimming_of_tracking])
def test_tracked_keys_go_in_short_slices(start, stepped, prepare):
    """Every slice ends after its first step, so the number of iterations shows that slices limit the work."""
    with start(env=stepped | {"STEP_NS": "600000"}).raw() as c:
        request, is_done = prepare(c)
        c.cmd("CONFIG", "RESETSTAT")
        c.cmd(*request)
        wait_until(is_done, step=0.2)
        assert number(c, "eventloop_cycles") > TRACKED // 300


def test_a_replica_stores_a_full_sync_in_slices_and_stops_reading_meanwhile(start, stepped):
    """Every slice ends after its first step, so the master sends much faster than the replica stores."""
    size = 32 * MB
    master = start([*FAST, "--rdbcompression", "no"])
    replica = start(["--repl-timeout", 100000], env=stepped | {"STEP_NS": "600000"})
    with master.raw() as m, replica.raw() as r:
        m.cmd("DEBUG", "POPULATE", size // 4096, "key", 4096)
        r.cmd("REPLICAOF", "127.0.0.1", master.port)
        most = 0

        def has_loaded():
            nonlocal most
            info = counters(r.cmd("INFO", "memory", "persistence", "replication"))
            if info["loading"] == "0" and info["master_link_status"] == "down":
                most = max(most, int(info["used_memory"]))
            return info["master_link_status"] == "up"

        wait_until(has_loaded, 60)
        assert most < size // 2
        assert number(r, "eventloop_cycles") > size // 16384
        assert r.cmd("DEBUG", "DIGEST") == m.cmd("DEBUG", "DIGEST")


@contextmanager
def saturated(server):
    """Each SLEEP uses up the client's budget, but not twice that, so the client also runs in the next iteration."""
    with server.raw() as first, server.raw() as second:
        for busy in first, second:
            busy.send(b"DEBUG SLEEP 0.0011\r\n" * SLEEPS)
        yield
        assert calls(server, "debug") < 2 * SLEEPS


def test_the_work_of_the_cron_and_a_scrape_end_although_every_iteration_runs_requests(start):
    port = free_port()
    server = start(["--timeout", 1, "--http-port", port])
    with server.raw() as c, server.raw() as idle:
        c.cmd("DEBUG", "POPULATE", 10000)
        c.cmd("SET", "large", "v" * 100000)
        with saturated(server):
            assert b"redis_up 1" in urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30).read()
            wait_until(lambda: names(c, "large") == ["large"], 30)
            assert idle.read_all(30) == b""


@pytest.mark.parametrize("mode", ["disabled", "swapdb"])
def test_a_full_sync_ends_although_every_iteration_of_the_replica_runs_requests(start, mode):
    """There are more keys than one batch of the loader holds."""
    master = start(FAST)
    replica = start([*of_master(master.port), "--repl-diskless-load", mode])
    with master.raw() as m:
        m.cmd("DEBUG", "POPULATE", 70000)
        caught_up(master, replica)
        syncs = master.info("stats")["sync_full"]
        with saturated(replica):
            outgrow_the_backlog(master, replica)
            replica.redis().replicaof("127.0.0.1", master.port)
            caught_up(master, replica)
        assert master.info("stats")["sync_full"] != syncs
        with replica.raw() as r:
            assert r.cmd("DEBUG", "DIGEST") == m.cmd("DEBUG", "DIGEST")


@pytest.mark.parametrize("prepare", [expiration, lazy_freeing, snapshot, eviction, end_of_tracking, trimming_of_tracking])
def test_background_work_ends_although_every_iteration_runs_requests(start, stepped, prepare):
    """Each SLEEP uses up the client's budget, but not twice that, so the client also runs in the next iteration."""
    server = start(["--snapshot-method", "walk", "--maxmemory-policy", "allkeys-random"], env=stepped | {"STEP_NS": "10000"})
    with server.raw() as c, server.raw() as first, server.raw() as second:
        request, is_done = prepare(c)
        for busy in first, second:
            busy.send(b"DEBUG SLEEP 0.0011\r\n" * 3000)
        c.cmd(*request)
        wait_until(is_done, 60)
        assert calls(server, "debug") < 6000


def test_an_import_gets_its_share_although_it_runs_before_the_clients():
    """The clients yield after each SLEEP, and resume only after the input of the link has been read and has run."""
    clients, sleeps, keys = 8, 300, 3000
    with make_cluster([None, None], 2, ["--enable-debug-command", "yes"]) as cluster, ExitStack() as stack:
        source, target = cluster.nodes
        link = stack.enter_context(FakeSource(source, target))
        link.write(["CLUSTER", "SYNCSLOTS", "CAPA", "ouro-size", keys, keys * 2000])
        for _ in range(clients):
            stack.enter_context(target.raw()).send(b"DEBUG SLEEP 0.0011\r\n" * sleeps)
        link.write(*(["SET", "{b}%d" % i, "v" * 2000] for i in range(keys)))
        wait_until(lambda: calls(target, "set") == keys, 60)
        assert calls(target, "debug") < clients * sleeps


def test_late_expiration_removes_as_many_keys_as_a_writer_adds(start, stepped):
    """Every slice ends after its first step, so that the time which expiration gets is far too short."""
    added, scripts = 3000, 12
    write = f"for i = 1, {added} do redis.call('SET', ARGV[1] .. ':' .. i, 'v', 'PX', 1) end return redis.call('DBSIZE')"
    with start(env=stepped | {"STEP_NS": "2000000"}).raw() as c:
        request, _ = expiration(c)
        pass_time(1.1)
        c.send(encode(request) + b"".join(encode(["EVAL", write, 0, i]) for i in range(scripts)))
        assert c.read() == b"OK"
        assert max(c.read() for _ in range(scripts)) <= KEYS + 3 * added


def test_eviction_keeps_up_with_a_writer_although_its_slices_end_at_once(start, stepped):
    """Each script adds a tenth of the limit in small keys, and a slice removes only a few of them."""
    limit = 20 * MB
    write = "for i = 1, 2000 do redis.call('SET', ARGV[1] .. ':' .. i, ARGV[2]) end"
    server = start(["--maxmemory", limit, "--maxmemory-policy", "allkeys-random"], env=stepped | {"STEP_NS": "2000000"})
    with server.raw() as c:
        c.send(b"".join(encode(["EVAL", write, 0, i, "v" * 1000]) + encode(["INFO", "memory"]) for i in range(30)))
        used = [int(counters(reply)["used_memory"]) for reply in (c.read() for _ in range(60)) if reply]
        assert limit * 0.9 < max(used) < limit * 1.2


def test_a_new_key_does_not_wait_for_the_late_expiration_of_all_fields(start, stepped):
    """Each hash keeps a field, so the number of keys does not fall."""
    sleeps = [["DEBUG", "SLEEP", 0.002]] * 3
    with start(env=stepped | {"STEP_NS": "2000000"}).raw() as c:
        c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        each(c, 300, "redis.call('HSET', i % 300, 'kept', 'v')")
        each(c, KEYS, "redis.call('HSETEX', i % 300, 'PX', 1, 'FIELDS', 1, i, 'v')")
        before = number(c, "expired_fields")
        pass_time(1.1)
        run_all(c, ["DEBUG", "SET-ACTIVE-EXPIRE", 1], *sleeps, ["SET", "new", "v"], *sleeps, ["DEBUG", "SET-ACTIVE-EXPIRE", 0])
        assert before < number(c, "expired_fields") < KEYS // 2


@pytest.mark.parametrize("grows", [False, True])
def test_late_expiration_gets_long_slices_only_if_memory_grows(start, stepped, grows):
    """The client yields after each SLEEP, so that expiration sees the memory before and after the write."""
    sleeps = [["DEBUG", "SLEEP", 0.002]] * 3
    with start(env=stepped | {"STEP_NS": "10000"}).raw() as c:
        request, is_done = expiration(c)
        pass_time(1.1)
        run_all(c, ["CONFIG", "RESETSTAT"], request, *sleeps, ["SETRANGE", "large", 10 * MB if grows else 0, "v"], *sleeps,
                ["DEL", "large"])
        wait_until(is_done, step=0.2)
        assert (int(counters(c.cmd("INFO", "debug"))["eventloop_duration_max"]) >= 1000) == grows
