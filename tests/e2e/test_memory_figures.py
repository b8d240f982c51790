"""INFO memory, INFO clients and MEMORY STATS say where memory goes."""

import pytest

from harness import encode, wait_no_snapshot, wait_until

MB = 1 << 20


def memory(server):
    return {k: float(v) if v.replace(".", "", 1).isdigit() else v for k, v in server.info("memory").items()}


def memory_stats(c):
    reply = c.cmd("MEMORY", "STATS")
    return {k.decode(): v for k, v in zip(reply[::2], reply[1::2])}


@pytest.mark.plain_build
def test_the_allocator_is_asked_for_everything(server):
    """Alerts on fragmentation compare these fields."""
    with server.raw() as c:
        c.cmd("DEBUG", "POPULATE", 300000)
        m = memory(server)
        assert m["used_memory"] > 12 * MB
        assert m["used_memory"] * 0.95 < m["allocator_allocated"] < m["used_memory"] * 1.2
        assert m["allocator_allocated"] <= m["allocator_active"] <= m["allocator_resident"]
        assert m["rss_overhead_ratio"] < 1.5 and m["allocator_frag_ratio"] < 1.5
        stats = memory_stats(c)
        assert abs(stats["allocator.allocated"] - m["allocator_allocated"]) < MB


def test_what_is_no_data_is_left_out_of_the_data_set(start):
    """A backlog of 20 MB beside 6 MB of keys."""
    s, replica = start(["--repl-backlog-size", "20mb", "--repl-diskless-sync-delay", 0]), start()
    with s.raw() as c, replica.raw() as r:
        r.cmd("REPLICAOF", "127.0.0.1", s.port)
        wait_until(lambda: "state=online" in s.info("replication").get("slave0", ""), what="a replica is online")
        for _ in range(40):
            for i in range(60):
                c.send(encode(["SET", i, "x" * 100000]))
            for _ in range(60):
                c.read()
        for i in range(50):
            c.cmd("EVAL", "return '%s'" % (str(i) * 20000), 0)
        m, stats = memory(s), memory_stats(c)
        assert m["mem_replication_backlog"] > 19 * MB
        assert 5.5 * MB < m["used_memory_dataset"] < 9 * MB
        assert m["used_memory_dataset"] + m["used_memory_overhead"] == m["used_memory"]
        assert stats["replication.backlog"] == m["mem_replication_backlog"]
        assert stats["lua.caches"] > 50 * 20000
        assert stats["overhead.total"] > 20 * MB


def test_memory_stats_name_the_hash_tables(raw):
    raw.cmd("SET", "k", "v")
    db = memory_stats(raw)["db.0"]
    assert db[::2] == [b"overhead.hashtable.main", b"overhead.hashtable.expires", b"overhead.hashtable.slot-to-keys"]
    assert db[1] > 0 and db[5] == 0


def test_a_cluster_node_has_links_and_tables_by_slot(start, is_ouro):
    s = start(["--cluster-enabled", "yes"])
    with s.raw() as c:
        c.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        wait_until(lambda: c.cmd("SET", "k", "v") == b"OK", what="the cluster is up")
        assert memory_stats(c)["db.0"][5] > 0


@pytest.mark.parametrize("field", ["input", "output"])
def test_the_largest_buffers_are_remembered_for_some_seconds(server, field):
    name = "client_recent_max_%s_buffer" % field

    def largest():
        return int(server.info("clients")[name])
    with server.raw() as c:
        c.cmd("SET", "k", "x" * MB)
        greedy = server.raw(rcvbuf=4096)
        greedy.send(encode(["GET", "k"]) * 10 if field == "output" else b"*2\r\n$4\r\nECHO\r\n$3000000\r\n" + b"x" * MB)
        wait_until(lambda: largest() > 900000, what="the cron has seen it")
        greedy.close()
        wait_until(lambda: b" qbuf=1" not in c.cmd("CLIENT", "LIST"), what="the client has gone")
        wait_until(lambda: c.cmd("CLIENT", "LIST").count(b"\n") == 1, what="the client has gone")
        assert largest() > 900000


def test_a_pipeline_needs_the_scratch_memory_of_one_command(server):
    """SORT takes 5 MB for a moment. INFO is the last command of the same pipeline."""
    calls = 20
    with server.raw() as c:
        c.cmd("RPUSH", "list", *range(20000))
        before = memory(server)["used_memory"]
        c.send(encode(["SORT", "list", "LIMIT", 0, 1]) * calls + encode(["INFO", "memory"]))
        assert [c.read() for _ in range(calls)] == [[b"0"]] * calls
        lines = dict(line.split(b":", 1) for line in c.read().split(b"\r\n") if b":" in line)
        assert int(lines[b"used_memory"]) - before < 6 * MB


def test_a_transaction_and_a_script_need_the_scratch_memory_of_one_command(server):
    """INFO is their last command."""
    script = "for i = 1, 20 do redis.call('SORT', 'list', 'LIMIT', 0, 1) end return redis.call('INFO', 'memory')"

    def used(info):
        return int(dict(line.split(b":", 1) for line in info.split(b"\r\n") if b":" in line)[b"used_memory"])
    with server.raw() as c:
        c.cmd("RPUSH", "list", *range(20000))
        before = memory(server)["used_memory"]
        c.cmd("MULTI")
        for _ in range(20):
            c.cmd("SORT", "list", "LIMIT", 0, 1)
        c.cmd("INFO", "memory")
        assert used(c.cmd("EXEC")[-1]) - before < 6 * MB
        assert used(c.cmd("EVAL", script, 0)) - before < 6 * MB


@pytest.mark.ouro_only
@pytest.mark.parametrize("options", [[], ["EX", 100]])
def test_propagating_a_large_value_leaves_no_buffer_behind(start, options):
    s = start(["--appendonly", "yes", "--appendfsync", "no"])
    with s.raw() as c:
        before = memory(s)["used_memory"]
        assert c.cmd("SET", "k", "v" * (6 * MB), *options) == b"OK"
        assert c.cmd("DEL", "k") == 1
        wait_until(lambda: memory(s)["used_memory"] - before < MB, timeout=10, what="the buffers are freed")


@pytest.mark.ouro_only
@pytest.mark.parametrize("compression", ["yes", "no"])
def test_large_strings_take_no_more_memory_after_they_were_saved_or_replicated(start, compression):
    master = start(["--rdbcompression", compression, "--repl-diskless-sync-delay", "0"])
    replica = start(["--repl-diskless-load", "swapdb"])
    sizes = [4500, 17000, 70000, 270000, 530000]
    with master.raw() as m, replica.raw() as r:
        for size in sizes:
            assert m.cmd("SET", size, b"v" * size) == b"OK"
        before = [m.cmd("MEMORY", "USAGE", size) for size in sizes]
        assert r.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", what="the replica has the data")
        wait_no_snapshot(master)
        assert m.cmd("DEBUG", "RELOAD") == b"OK"
        for c in m, r:
            assert [c.cmd("MEMORY", "USAGE", size) for size in sizes] == before
