"""What operators look at: INFO, MONITOR, SLOWLOG, LATENCY, COMMAND, OBJECT, DEBUG, MEMORY."""

import re
import time

import pytest

from harness import Error, encode, pass_time, wait_until

# Fields of a standalone server without replicas and AOF, by section; version differences left out.
INFO = {
    "server": "redis_version redis_git_sha1 redis_git_dirty redis_build_id redis_mode os "
              "arch_bits monotonic_clock "
              "multiplexing_api atomicvar_api gcc_version process_id process_supervised run_id "
              "tcp_port server_time_usec "
              "uptime_in_seconds uptime_in_days hz configured_hz lru_clock executable "
              "config_file io_threads_active",
    "clients": "connected_clients cluster_connections maxclients client_recent_max_input_buffer "
               "client_recent_max_output_buffer blocked_clients tracking_clients "
               "clients_in_timeout_table",
    "memory": "used_memory used_memory_human used_memory_rss used_memory_rss_human "
              "used_memory_peak used_memory_peak_human "
              "used_memory_peak_perc used_memory_overhead used_memory_startup "
              "used_memory_dataset used_memory_dataset_perc "
              "allocator_allocated allocator_active allocator_resident total_system_memory "
              "total_system_memory_human "
              "maxmemory maxmemory_human maxmemory_policy mem_fragmentation_ratio mem_allocator "
              "mem_not_counted_for_evict "
              "mem_clients_normal mem_clients_slaves lazyfree_pending_objects lazyfreed_objects",
    "persistence": "loading async_loading rdb_changes_since_last_save rdb_bgsave_in_progress "
                   "rdb_last_save_time "
                   "rdb_last_bgsave_status rdb_last_bgsave_time_sec rdb_current_bgsave_time_sec "
                   "aof_enabled "
                   "aof_rewrite_in_progress",
    "stats": "total_connections_received total_commands_processed instantaneous_ops_per_sec "
             "total_net_input_bytes "
             "total_net_output_bytes instantaneous_input_kbps instantaneous_output_kbps "
             "rejected_connections sync_full "
             "expired_keys expired_stale_perc expired_time_cap_reached_count evicted_keys "
             "evicted_clients keyspace_hits "
             "keyspace_misses pubsub_channels pubsub_patterns latest_fork_usec total_forks "
             "slave_expires_tracked_keys "
             "tracking_total_keys tracking_total_items tracking_total_prefixes "
             "unexpected_error_replies total_error_replies "
             "total_reads_processed total_writes_processed",
    "replication": "role connected_slaves master_failover_state master_replid master_replid2 "
                   "master_repl_offset "
                   "second_repl_offset repl_backlog_active repl_backlog_size "
                   "repl_backlog_first_byte_offset repl_backlog_histlen",
    "cpu": "used_cpu_sys used_cpu_user used_cpu_sys_children used_cpu_user_children",
    "cluster": "cluster_enabled",
}


class TestInfo:
    @pytest.mark.parametrize("section", INFO)
    def test_fields(self, shared, section):
        info = shared.info(section)
        missing = [f for f in INFO[section].split() if f not in info]
        assert not missing

    def test_process_id(self, shared):
        assert shared.info("server")["process_id"] == str(shared.pid)

    def test_keyspace_lists_databases_with_keys_in_order(self, start):
        s = start(["--databases", "10000"])
        with s.raw() as c:
            for db in (9999, 64, 5, 63, 700):
                c.cmd("SELECT", db), c.cmd("SET", "k", "v")
            c.cmd("MOVE", "k", 128), c.cmd("SWAPDB", 5, 5000)
        assert list(s.info("keyspace")) == ["db63", "db64", "db128", "db5000", "db9999"]

    @pytest.mark.ouro_only
    def test_load_of_the_event_loop(self, shared):
        """Its processor time: with what the kernel does for it, without the time of others."""
        def load():
            return {k: float(v) for k, v in shared.info("cpu").items()}
        before = load()
        with shared.raw() as c:
            c.cmd("EVAL", "local n = 0 for i = 1, 3000000 do n = n + i end return n", 0)
        after = load()
        worked = after["used_active_time_main_thread"] - before["used_active_time_main_thread"]
        threads = (after["used_cpu_user_main_thread"] + after["used_cpu_sys_main_thread"]
                   - before["used_cpu_user_main_thread"] - before["used_cpu_sys_main_thread"])
        assert worked > 0.005 and abs(worked - threads) < 0.01 + worked / 10
        assert after["cpu_wait_main_thread"] >= before["cpu_wait_main_thread"] >= 0
        assert after["cpu_throttled"] >= before["cpu_throttled"] >= 0

    @pytest.mark.ouro_only
    def test_clients_that_subscribe_and_watch_are_counted(self, server):
        def counts():
            info = server.info("clients")
            return int(info["pubsub_clients"]), int(info["watching_clients"])
        with server.raw() as a, server.raw() as b:
            a.cmd("SUBSCRIBE", "x")
            a.cmd("SUBSCRIBE", "y")
            b.cmd("SSUBSCRIBE", "z")
            b.cmd("SUNSUBSCRIBE", "other")
            assert counts() == (2, 0)
            a.cmd("UNSUBSCRIBE", "x")
            assert counts() == (2, 0)
            b.cmd("RESET")
            b.cmd("WATCH", "k", "l")
            assert counts() == (1, 1)
            b.cmd("UNWATCH")
            assert counts() == (1, 0)
        wait_until(lambda: counts() == (0, 0), what="both have gone")

    def test_form(self, raw):
        text = raw.cmd("INFO").decode()
        assert re.fullmatch(r"(# \w+\r\n(.+:.*\r\n)*(\r\n)?)+", text), text
        names = re.findall(r"^# (\w+)", text, re.M)
        order = ["Server", "Clients", "Memory", "Persistence", "Stats", "Replication", "CPU",
                 "Modules", "Errorstats", "Cluster",
                 "Keyspace"]
        assert [n for n in names if n in order] == [n for n in order if n in names]
        assert "Commandstats" not in names

    def test_section_arguments(self, raw):
        def names(*args):
            return re.findall(r"^# (\w+)", raw.cmd("INFO", *args).decode(), re.M)
        assert names("server") == ["Server"] and names("SERVER", "cpu") == ["Server", "CPU"]
        assert names("nosuch") == []
        assert "Commandstats" in names("all")
        assert "Commandstats" in names("everything")
        assert names("module_list") == ["Modules"]
        assert names("default") == names()
        assert names("commandstats") == ["Commandstats"]
        assert set(names("default", "commandstats")) > {"Server", "Commandstats"}

    def test_counters(self, server):
        with server.raw() as c:
            before = server.info()
            for _ in range(10):
                c.cmd("SET", "k", "v")
                c.cmd("GET", "k")
                c.cmd("GET", "none")
            c.cmd("NOSUCH")
            c.cmd("INCR", "k")
            after = server.info()

        def grew(name):
            return int(after[name]) - int(before[name])
        assert grew("total_commands_processed") >= 31
        assert grew("keyspace_hits") >= 10
        assert grew("keyspace_misses") >= 10
        assert grew("total_connections_received") >= 1 and grew("total_net_input_bytes") > 700
        assert grew("total_error_replies") == 2 and grew("rdb_changes_since_last_save") == 10
        assert after["errorstat_ERR"] == "count=2"
        assert int(after["process_id"]) == server.pid and after["tcp_port"] == str(server.port)
        assert re.fullmatch(r"[0-9a-f]{40}", after["run_id"])
        assert after["redis_mode"] == "standalone"
        assert after["role"] == "master" and after["used_memory_human"][-1] in "BKMG"

    def test_the_time_of_turns(self, server):
        began = time.monotonic()
        with server.raw() as c:
            c.cmd("DEBUG", "SLEEP", "0.05")
            info = dict(server.info(), **server.info("debug"))
            most = int((time.monotonic() - began + 5) * 1000000)
            assert 50000 <= int(info["eventloop_duration_cmd_sum"]) < most
            assert 50000 <= int(info["eventloop_duration_sum"]) < most
            assert 50000 <= int(info["eventloop_duration_max"]) < most
            assert int(info["eventloop_cycles"]) > 0
            wait_until(lambda: int(server.info("stats")["instantaneous_eventloop_duration_usec"]) > 0, 3,
                       what="the sample of the last 100 ms")

    def test_the_processor_time_of_turns(self, server):
        """Asleep a turn costs nothing, at work it does; nobody looks unless the latency monitor is on."""
        with server.raw() as c:
            def dearest():
                return int(server.info("debug")["eventloop_cpu_max"])
            c.cmd("DEBUG", "POPULATE", "100000", "unwatched")
            assert dearest() == 0
            c.cmd("CONFIG", "SET", "latency-monitor-threshold", "100000000")
            c.cmd("DEBUG", "SLEEP", "0.5")
            assert dearest() < 500000
            c.cmd("CONFIG", "RESETSTAT")
            c.cmd("DEBUG", "POPULATE", "100000", "watched")
            info = server.info("debug")
            assert int(info["eventloop_cpu_max"]) > 1000 and info["eventloop_cpu_max_cmds"] == "1"
            c.cmd("CONFIG", "SET", "latency-monitor-threshold", "0")
            c.cmd("CONFIG", "RESETSTAT")
            assert dearest() == 0

    def test_commandstats_and_resetstat(self, server):
        with server.raw() as c:
            c.cmd("GET", "a")
            c.cmd("GET", "a", "b")
            c.cmd("SET", "s", "x")
            c.cmd("INCR", "s")
            c.cmd("CONFIG", "GET", "hz")
            c.cmd("CONFIG", "NOSUCH")
            info = server.info("commandstats")
            assert re.fullmatch(r"calls=1,usec=\d+,usec_per_call=\d+\.\d\d,rejected_calls=1,failed_calls=0", info["cmdstat_get"])
            assert info["cmdstat_incr"].endswith("rejected_calls=0,failed_calls=1")
            assert "cmdstat_config|get" in info
            assert "cmdstat_config" not in info, "what is no subcommand counts nowhere"
            latency = server.info("latencystats")
            assert re.fullmatch(r"p50=[\d.]+,p99=[\d.]+,p99.9=[\d.]+",
                                latency["latency_percentiles_usec_get"])
            c.cmd("CONFIG", "SET", "latency-tracking", "no")
            assert not server.info("latencystats")
            assert c.cmd("LATENCY", "HISTOGRAM", "get")[0] == b"get", "what was measured stays"
            c.cmd("CONFIG", "SET", "latency-tracking", "yes")
            assert c.cmd("CONFIG", "RESETSTAT") == b"OK"
            info = server.info("commandstats")
            assert "cmdstat_get" not in info
            assert int(server.info("stats")["total_commands_processed"]) < 10

    def test_each_command_answers_for_its_own_time(self, server):
        """The clock is read once between two requests of a pipeline: what is slow must not count twice."""
        def usec(name):
            return int(re.search(r"usec=(\d+)", server.info("commandstats")[f"cmdstat_{name}"]).group(1))

        with server.raw() as c, server.raw() as waiting:
            waiting.send(encode(("BLPOP", "list", "0")))
            wait_until(lambda: server.info("clients")["blocked_clients"] == "1", 5, what="BLPOP waits")
            c.send(b"".join(encode(words) for words in (
                ("GET", "a"), ("DEBUG", "SLEEP", "0.3"), ("GET", "a"), ("RPUSH", "list", "x"), ("GET", "a"),
                ("MULTI",), ("GET", "a"), ("DEBUG", "SLEEP", "0.3"), ("GET", "a"), ("EXEC",), ("GET", "a"))))
            for _ in range(11):
                c.read()
            assert waiting.read() == [b"list", b"x"]
        assert re.search(r"calls=6,", server.info("commandstats")["cmdstat_get"])
        # the measuring clock is calibrated at the start, and may be a little off
        assert 590000 <= usec("debug") and 295000 <= usec("exec")
        assert max(usec("get"), usec("rpush"), usec("multi")) < 150e3

    def test_error_statistics(self, server):
        with server.raw() as c:
            c.cmd("NOSUCH")
            c.cmd("SET", "k", "v")
            c.cmd("EXEC")
            c.cmd("AUTH", "a", "b")
            c.cmd("GETEX", "k", "EX", "0")
        errors = server.info("errorstats")
        assert errors["errorstat_ERR"] == "count=3" and errors["errorstat_WRONGPASS"] == "count=1"


class TestMonitor:
    def test_lines(self, shared, raw):
        assert raw.cmd("MONITOR") == b"OK"
        with shared.raw() as c:
            c.cmd("SELECT", 3)
            c.cmd("set", "k", b'a"\\\r\n\t\x07\x08\x00\xff')
            c.cmd("NOSUCH", "x")
            c.cmd("AUTH", "secret")
            lines = [raw.read().decode() for _ in range(2)]
        assert re.fullmatch(r'\d{10}\.\d{6} \[\d+ 127\.0\.0\.1:\d+\] "SELECT" "3"', lines[0]), lines
        assert lines[1].endswith('"set" "k" "a\\"\\\\\\r\\n\\t\\a\\b\\x00\\xff"')
        assert "[3 " in lines[1]

    def test_secrets_are_not_shown(self, server):
        with server.raw() as c, server.raw() as watcher:
            c.cmd("CONFIG", "SET", "slowlog-log-slower-than", 0)
            watcher.cmd("MONITOR")
            secret = "se-cret"
            requests = [["AUTH", secret], ["AUTH", "default", secret], ["AUTH", "a", secret, "c"],
                        ["HELLO", "2", "AUTH", "default", secret], ["HELLO", "3", "SETNAME", "x", "AUTH", "u", secret],
                        ["CONFIG", "SET", "masterauth", secret], ["CONFIG", "SET", "hz", "11", "masteruser", secret],
                        ["CONFIG", "SET", "requirepass", secret], ["AUTH", secret],
                        ["ACL", "GETUSER", secret],
                        ["MIGRATE", "127.0.0.1", "1", "k", "0", "10", "AUTH", secret],
                        ["MIGRATE", "127.0.0.1", "1", "k", "0", "10", "AUTH2", "u", secret]]
            for args in requests:
                c.cmd(*args)
            c.cmd("ECHO", "the-end")
            lines = []
            while not lines or b"the-end" not in lines[-1]:
                lines.append(watcher.read_frame())
            slow = c.cmd("SLOWLOG", "GET", -1)
        assert len(lines) > len([r for r in requests if r[0] not in ("CONFIG", "ACL")]), lines
        assert not [line for line in lines if secret.encode() in line]
        assert len(slow) >= len(requests)
        assert not [e for e in slow if secret.encode() in e[3]], slow

    def test_order_and_end(self, shared, raw):
        raw.cmd("MONITOR")
        with shared.raw() as c:
            c.cmd("MULTI")
            c.cmd("SET", "a", 1)
            c.cmd("EXEC")
            c.cmd("PING")
            seen = []
            while not seen or '"PING"' not in seen[-1]:
                seen.append(raw.read().decode())
        names = [re.search(r'\] "(\w+)"', s).group(1) for s in seen]
        assert names in (["MULTI", "SET", "EXEC", "PING"], ["MULTI", "EXEC", "SET", "PING"])
        for request in (["GET", "a"], ["SET", "a", 2], ["PUBLISH", "a", "x"]):
            assert raw.cmd(*request) == "ERR Replica can't interact with the keyspace"
        assert raw.cmd("RESET") == b"RESET"
        with shared.raw() as c:
            c.cmd("PING")
        raw.quiet(0.1)


class TestSlowlog:
    def test_entries(self, start):
        server = start(["--slowlog-log-slower-than", 400000])
        with server.raw() as c:
            c.cmd("CLIENT", "SETNAME", "slow one")
            c.cmd("CLIENT", "SETNAME", "slow-one")
            c.cmd("DEBUG", "SLEEP", "0.5")
            got = c.cmd("SLOWLOG", "GET")
            assert len(got) == 1
            number, at, micros, args, address, name = got[0]
            assert number == 0 and abs(at - time.time()) < 3 and 490e3 <= micros < 3e6
            assert args == [b"DEBUG", b"SLEEP", b"0.5"]
            assert name == b"slow-one"
            assert address.startswith(b"127.0.0.1:")
            assert c.cmd("SLOWLOG", "LEN") == 1
            assert c.cmd("SLOWLOG", "RESET") == b"OK"
            assert c.cmd("SLOWLOG", "LEN") == 0

    def test_the_threshold_alone_takes_effect(self, server):
        with server.raw() as c:
            c.cmd("CONFIG", "SET", "slowlog-log-slower-than", 0)
            c.cmd("SLOWLOG", "RESET")
            c.cmd("GET", "k")
            assert [e[3] for e in c.cmd("SLOWLOG", "GET")] == [[b"GET", b"k"], [b"SLOWLOG", b"RESET"]]
            c.cmd("CONFIG", "SET", "slowlog-log-slower-than", 500000)
            c.cmd("SLOWLOG", "RESET")
            c.cmd("GET", "k")
            assert c.cmd("SLOWLOG", "GET") == []

    def test_limits(self, server):
        server.config_set("slowlog-log-slower-than", 0, "slowlog-max-len", 10)
        with server.raw() as c:
            for i in range(30):
                c.cmd("SET", "k%d" % i, "v")
            got = c.cmd("SLOWLOG", "GET", 100)
            assert len(got) == 10 and got[0][3][1] == b"k29"
            assert len(c.cmd("SLOWLOG", "GET", 3)) == 3 and len(c.cmd("SLOWLOG", "GET", -1)) == 10
            assert c.cmd("SLOWLOG", "GET", -5) == "ERR count should be greater than or equal to -1"
            c.cmd("SET", "long", "x" * 1000)
            c.cmd("DEL", *range(100))
            entries = {e[3][0]: e[3] for e in c.cmd("SLOWLOG", "GET", 3)}
            assert entries[b"SET"][2] == b"x" * 128 + b"... (872 more bytes)"
            assert len(entries[b"DEL"]) == 32 and entries[b"DEL"][-1] == b"... (70 more arguments)"
            server.config_set("slowlog-log-slower-than", -1)
            c.cmd("SLOWLOG", "RESET")
            c.cmd("DEBUG", "SLEEP", "0.01")
            assert c.cmd("SLOWLOG", "LEN") == 0


class TestLatency:
    def test_events(self, server):
        server.config_set("latency-monitor-threshold", 20)
        with server.raw() as c:
            c.cmd("DEBUG", "SLEEP", "0.05")
            latest = c.cmd("LATENCY", "LATEST")
            event = [e for e in latest if e[0] == b"command"]
            assert event
            assert abs(event[0][1] - time.time()) < 3
            assert event[0][2] >= 50
            assert event[0][3] >= 50
            history = c.cmd("LATENCY", "HISTORY", "command")
            assert len(history) == 1 and history[0][1] >= 50
            assert b"command - high" in c.cmd("LATENCY", "GRAPH", "command")
            assert c.cmd("LATENCY", "GRAPH", "x") == "ERR No samples available for event 'x'"
            assert c.cmd("LATENCY", "RESET", "command") == 1
            assert c.cmd("LATENCY", "HISTORY", "command") == []
            assert b"DOCTOR" in c.cmd("LATENCY", "DOCTOR").upper() or c.cmd("LATENCY", "DOCTOR")

    def test_the_threshold_may_be_below_that_of_the_slow_log(self, server):
        server.config_set("latency-monitor-threshold", 1)
        with server.raw() as c:
            c.cmd("DEBUG", "SLEEP", "0.002")
            assert c.cmd("LATENCY", "HISTORY", "command")[0][1] >= 2

    def test_histogram(self, server):
        with server.raw() as c:
            for _ in range(20):
                c.cmd("SET", "k", "v")
            c.cmd("CONFIG", "GET", "hz")
            reply = c.cmd("LATENCY", "HISTOGRAM", "set", "config|get", "nosuch")
            got = dict(zip(reply[::2], reply[1::2]))
            assert set(got) == {b"set", b"config|get"}
            entry = dict(zip(got[b"set"][::2], got[b"set"][1::2]))
            assert entry[b"calls"] == 20 and sum(entry[b"histogram_usec"][1::2][-1:]) == 20
            c.cmd("DEBUG", "SLEEP", "0.05")
            slow = dict(zip(*[iter(c.cmd("LATENCY", "HISTOGRAM", "debug")[1])] * 2))
            assert slow[b"histogram_usec"] in ([67633, 1], [135266, 1]), "as HdrHistogram names the powers of two"


class TestCommandTable:
    def test_info_of_known_commands(self, raw):
        get, config, none = raw.cmd("COMMAND", "INFO", "get", "config|get", "nosuch")
        assert get[:6] == [b"get", 2, [b"readonly", b"fast"], 1, 1, 1]
        assert set(get[6]) == {b"@read", b"@string", b"@fast"}
        assert config[0] == b"config|get" and config[1] == -3 and none is None
        assert len(get) == 10 and get[8][0][1] == [b"RO", b"access"]

    def test_count_and_list(self, raw):
        names = raw.cmd("COMMAND", "LIST")
        top = [n for n in names if b"|" not in n]
        assert len(names) == len(set(names))
        assert raw.cmd("COMMAND", "COUNT") == len(top) == len(raw.cmd("COMMAND"))
        assert {b"get", b"set", b"multi", b"subscribe", b"config", b"client"} <= set(names)
        assert set(raw.cmd("COMMAND", "LIST", "FILTERBY", "PATTERN", "get*")) <= {n for n in names
            if n.startswith(b"get")}
        assert b"get" in raw.cmd("COMMAND", "LIST", "FILTERBY", "ACLCAT", "read")
        assert raw.cmd("COMMAND", "LIST", "FILTERBY", "MODULE", "x") == []

    @pytest.mark.parametrize("args, keys", [
        (["GET", "k"], [b"k"]), (["SET", "k", "v", "EX", "1"], [b"k"]),
        (["MSET", "a", "1", "b", "2"], [b"a", b"b"]),
        (["MGET", "a", "b", "c"], [b"a", b"b", b"c"]), (["BITOP", "AND", "d", "a", "b"],
                                                        [b"d", b"a", b"b"]),
        (["RENAME", "a", "b"], [b"a", b"b"]), (["COPY", "a", "b", "DB", "1"], [b"a", b"b"]),
        (["OBJECT", "ENCODING", "k"], [b"k"]),
        (["MEMORY", "USAGE", "k"], [b"k"]), (["DEL", "a", "b"], [b"a", b"b"]),
    ], ids=str)
    def test_getkeys(self, raw, args, keys):
        assert raw.cmd("COMMAND", "GETKEYS", *args) == keys

    def test_getkeys_errors(self, raw):
        assert raw.cmd("COMMAND", "GETKEYS", "NOSUCH", "a") == "ERR Invalid command specified"
        assert raw.cmd("COMMAND", "GETKEYS", "PING", "x") == "ERR The command has no key arguments"
        assert isinstance(raw.cmd("COMMAND", "GETKEYS", "GET"), Error)
        flags = raw.cmd("COMMAND", "GETKEYSANDFLAGS", "SET", "k", "v")
        assert flags[0][0] == b"k" and set(flags[0][1]) >= {b"OW", b"update"}

    def test_docs(self, raw):
        reply = raw.cmd("COMMAND", "DOCS", "set", "config")
        docs = {name: dict(zip(d[::2], d[1::2])) for name, d in zip(reply[::2], reply[1::2])}
        assert docs[b"set"][b"group"] == b"string"
        assert docs[b"set"][b"since"] == b"1.0.0"
        assert docs[b"set"][b"summary"]
        assert docs[b"config"][b"subcommands"]
        everything = raw.cmd("COMMAND", "DOCS")
        assert len(everything) // 2 == raw.cmd("COMMAND", "COUNT")


class TestMemoryAndObject:
    def test_memory_usage(self, raw):
        raw.cmd("SET", "small", "x")
        raw.cmd("SET", "big", "x" * 100000)
        small, big = raw.cmd("MEMORY", "USAGE", "small"), raw.cmd("MEMORY", "USAGE", "big")
        assert 8 <= small < 200
        assert 100000 <= big < 150000
        assert raw.cmd("MEMORY", "USAGE", "none") is None

    def test_memory_stats_and_doctor(self, raw):
        reply = raw.cmd("MEMORY", "STATS")
        stats = dict(zip(reply[::2], reply[1::2]))
        assert {b"peak.allocated", b"total.allocated", b"startup.allocated", b"keys.count",
                b"dataset.bytes"} <= set(stats)
        assert isinstance(raw.cmd("MEMORY", "DOCTOR"), bytes)
        assert raw.cmd("MEMORY", "PURGE") == b"OK"

    def test_object(self, raw):
        raw.cmd("SET", "n", 12345)
        raw.cmd("SET", "short", "x" * 44)
        raw.cmd("SET", "long", "x" * 45)
        assert [raw.cmd("OBJECT", "ENCODING", k) for k in ("n", "long", "none")] == [b"int", b"raw",
            None]
        assert raw.cmd("OBJECT", "ENCODING", "short") in (b"embstr", b"raw")
        assert raw.atomically(["APPEND", "n", "x"], ["OBJECT", "IDLETIME", "n"]) == [6, 0]
        assert raw.cmd("OBJECT", "ENCODING", "n") == b"raw"
        assert raw.cmd("OBJECT", "REFCOUNT", "long") == 1
        wait_until(lambda: raw.cmd("OBJECT", "IDLETIME", "n") >= 1, 3, 0.2, what="idle time grows")
        assert raw.atomically(["TOUCH", "n"], ["OBJECT", "IDLETIME", "n"]) == [1, 0]


class TestDebug:
    def test_digests_are_those_of_redis(self, server):
        """As redis-server 7.0.15 and Valkey 8.1 answered: nodes of several kinds can be compared."""
        values = [
            ("SET s hello", "36b23a1456b2dce2c3ed252c456761301dba8060"),
            ("SET t v EX 100000", "311b17018163335616e089f6b951c82c477335ac"),
            ("SET i 123456", "f65119d7a8e5aea6d8a789c71fad19e6308fd126"),
            ("RPUSH l a b 1 22222", "8f621dc73884be6902f4d86688a33b6bb80e68ad"),
            ("SADD si 1 2 3", "2a462a3f51a1db89738ebbeef0c47ce1bbc85246"),
            ("SADD ss a b 1", "e8f32bbb1ad9bf537c8867de4f19fec9e001296d"),
            ("HSET h f v g 1", "6679ee22f89ed8001eeb5309d0900265ea56c03a"),
            ("ZADD z 1.5 a inf b -inf c 3 d 1e21 e", "61dda363a6c4150b86ffddd9003c58d0d5bfd2e1"),
            ("XADD x 1-1 f v g w", None),
            ("XADD x 1700000000000-5 f 12 34 v", "edb20af6063b175e5c0b22442c9e5318cc70b80e"),
            ("PFADD p a b c", "f579608d33b88f5e9f7172d6fb480ecf5d13ddf5"),
        ]
        with server.raw() as c:
            for line, digest in values:
                key = line.split()[1]
                c.cmd(*line.split())
                if digest:
                    assert c.cmd("DEBUG", "DIGEST-VALUE", key) == [digest.encode()], key
            c.cmd("SELECT", 3)
            c.cmd("SET", "s", "hello")
            assert c.cmd("DEBUG", "DIGEST") == b"3e5d1886340dd922021ae9cad07af094bce0017d"

    def test_populate_digest_reload(self, server):
        with server.raw() as c:
            empty = c.cmd("DEBUG", "DIGEST")
            assert empty == b"0" * 40
            assert c.cmd("DEBUG", "POPULATE", 1000, "key", 20) == b"OK"
            assert c.cmd("DBSIZE") == 1000
            assert c.cmd("STRLEN", "key:5") == 20
            assert c.cmd("GET", "key:5").startswith(b"value:5")
            digest = c.cmd("DEBUG", "DIGEST")
            assert digest != empty and len(digest) == 40
            c.cmd("SET", "key:5", "other")
            assert c.cmd("DEBUG", "DIGEST") != digest
            c.cmd("DEL", "key:5")
            a = c.cmd("DEBUG", "DIGEST-VALUE", "key:1", "none")
            assert len(a) == 2 and a[1] == b"0" * 40 and a[0] != a[1]

    def test_object(self, raw):
        _, text = raw.atomically(["SET", "k", "v"], ["DEBUG", "OBJECT", "k"])
        assert re.match(rb"Value at:(0x)?[0-9a-f]+ refcount:1 encoding:embstr serializedlength:\d+ lru:\d+ lru_seconds_idle:0", text), text
        assert raw.cmd("DEBUG", "OBJECT", "none") == "ERR no such key"

    def test_blocks_of_values_are_printed_on_the_log(self, server):
        server.config_set("list-max-listpack-size", 4)
        with server.raw() as c:
            for i in range(20):
                c.cmd("RPUSH", "list", i)
            c.cmd("HSET", "h", "field\n1", "value")
            c.cmd("SET", "s", "x")
            assert c.cmd("DEBUG", "LISTPACK", "h") == b"Listpack structure printed on stdout"
            assert c.cmd("DEBUG", "QUICKLIST", "list") == b"Quicklist structure printed on stdout"
            for name in ("LISTPACK", "QUICKLIST"):
                assert c.cmd("DEBUG", name, "none") == "ERR no such key"
                assert c.cmd("DEBUG", name, "s") == "ERR Not a %s encoded object." % name.lower()
        log = server.log()
        assert '"field\\n1"' in log and '"value"' in log
        assert "{count : 20}" in log and "{len : 5}" in log and '"19"' in log

    def test_a_false_checksum_is_believed_when_asked(self, server):
        with server.raw() as c:
            c.cmd("SET", "k", "some text")
            payload = bytearray(c.cmd("DUMP", "k"))
            c.cmd("DEL", "k")
            payload[-1] ^= 255
            wrong = "ERR DUMP payload version or checksum are wrong"
            assert c.cmd("RESTORE", "k", 0, bytes(payload)) == wrong
            assert c.cmd("DEBUG", "SET-SKIP-CHECKSUM-VALIDATION", 1) == b"OK"
            assert c.cmd("RESTORE", "k", 0, bytes(payload)) == b"OK"
            assert c.cmd("GET", "k") == b"some text"
            payload[1] += 3         # more text than is there
            assert c.cmd("RESTORE", "k2", 0, bytes(payload)) == "ERR Bad data format"
            assert c.cmd("DEBUG", "SET-SKIP-CHECKSUM-VALIDATION", 0) == b"OK"
            assert c.cmd("RESTORE", "k2", 0, bytes(payload)) == wrong

    @pytest.mark.parametrize("fill, name", [
        (["HSET", "k", "a", "1", "b", "2"], "Hash listpack"), (["ZADD", "k", "1", "a", "2", "b"], "Zset listpack"),
        (["SADD", "k", "a", "b"], "Set listpack"), (["SADD", "k", "1", "2"], "Intset"),
        (["RPUSH", "k", *"abcdefgh"], "Listpack"), (["XADD", "k", "1-1", "f", "v"], "Stream listpack"),
    ], ids=lambda v: v if isinstance(v, str) else v[0])
    def test_a_damaged_payload_is_named_in_the_log(self, start, fill, name):
        """Each byte in turn; what is found is said as Redis says it."""
        s = start(["--loglevel", "verbose", "--list-max-listpack-size", "4"])
        refused = 0
        with s.raw() as c:
            c.cmd(*fill)
            payload = c.cmd("DUMP", "k")
            c.cmd("DEBUG", "SET-SKIP-CHECKSUM-VALIDATION", 1)
            for i in range(1, len(payload) - 10):
                bad = payload[:i] + bytes([payload[i] ^ 255]) + payload[i + 1:]
                reply = c.cmd("RESTORE", "other", 0, bad, "REPLACE")
                assert reply in (b"OK", "ERR Bad data format"), reply
                refused += reply != b"OK"
        found = re.findall(r" - Internal error in RDB reading offset \d+ of a payload -> (.*)", s.log())
        assert len(found) == refused
        assert len([line for line in found if line.startswith(name + " integrity check failed")]) >= 3, found

    def test_the_memory_of_a_string(self, raw):
        """SDSLEN in Redis' words; how much room there is, and what it takes, is each server's own affair."""
        def told(key):
            line = raw.cmd("DEBUG", "SDSLEN", key).decode()
            found = re.fullmatch(r"key_sds_len:(\d+), key_sds_avail:0, key_zmalloc: (\d+), "
                                 r"val_sds_len:(\d+), val_sds_avail:(\d+), val_zmalloc: (\d+)", line)
            assert found, line
            return [int(n) for n in found.groups()]
        raw.cmd("SET", "short", "x" * 20)
        key, own, value, _, _ = told("short")
        assert (key, value) == (5, 20) and own > 0
        raw.cmd("SET", "long", "x" * 5000)
        _, _, value, room, memory = told("long")
        assert value == 5000 and memory >= value + room
        for _ in range(3):
            raw.cmd("APPEND", "long", "y")
        _, _, value, room, memory = told("long")
        assert value == 5003 and room > 0 and memory >= value + room, "what grows has room to grow on"
        raw.cmd("SET", "int", "12")
        raw.cmd("RPUSH", "l", "a")
        for name in ("int", "l"):
            assert raw.cmd("DEBUG", "SDSLEN", name) == "ERR Not an sds encoded string."
        assert raw.cmd("DEBUG", "SDSLEN", "none") == "ERR no such key"

    def test_a_leak_is_one(self, server):
        with server.raw() as c:
            before = int(server.info("memory")["used_memory"])
            for _ in range(4):
                assert c.cmd("DEBUG", "LEAK", "x" * (1 << 20)) == b"OK"
            assert c.cmd("FLUSHALL") == b"OK"
            assert int(server.info("memory")["used_memory"]) >= before + (4 << 20)

    def test_clients_by_their_memory(self, server):
        with server.raw() as c:
            assert c.cmd("DEBUG", "CLIENT-EVICTION") == "ERR maxmemory-clients is disabled."
            server.config_set("maxmemory-clients", "100mb")
            with server.raw() as big:
                big.send(encode(["SET", "k", "x" * 300000])[:-2])
                lines = []

                def counted():
                    lines[:] = c.cmd("DEBUG", "CLIENT-EVICTION").decode().splitlines()
                    found = re.findall(r"^bucket +(\d+)(?: - +\d+|\+) *: tot-mem: +(\d+), clients: (\d+)$",
                                       "\n".join(lines), re.M)
                    assert len(found) == len([line for line in lines if line]) == 19, lines
                    return [(int(a), int(b), int(n)) for a, b, n in found if int(n)]
                wait_until(lambda: any(a >= 131072 and b >= 300000 for a, b, _ in counted()), 10,
                           what="the client with a large query is in a bucket of its size")
                assert sum(n for _, _, n in counted()) == 2

    def test_errors(self, raw):
        positive = "ERR value is out of range, must be positive"
        unknown = "ERR unknown subcommand or wrong number of arguments for '%s'. Try DEBUG HELP."
        for args, reply in ((["POPULATE", "x"], positive), (["POPULATE", "-1"], positive),
                            (["POPULATE", "1", "p", "x"], positive),
                            (["REPLYBUFFER", "PEAK-RESET-TIME", "x"],
                             "ERR value is not an integer or out of range"),
                            (["REPLYBUFFER", "PEAK-RESET-TIME", "never"], b"OK"),
                            (["REPLYBUFFER", "RESIZING", "0"], b"OK"),
                            (["REPLYBUFFER", "x", "0"], unknown % "REPLYBUFFER"),
                            (["SDSLEN"], unknown % "SDSLEN"), (["LEAK", "a", "b"], unknown % "LEAK"),
                            (["CLIENT-ENFORCE-REPLY-LIST", "0"], b"OK"),
                            (["STRINGMATCH-TEST"], b"Apparently the server did not crash: test passed"),
                            (["REPLICATE"], unknown % "REPLICATE"), (["nosuch"], unknown % "nosuch"),
                            (["HTSTATS", "0", "full", "x"], unknown % "HTSTATS"),
                            (["STRINGMATCH-LEN", "100000", "a*" * 50 + "b"], 0),
                            (["STRINGMATCH-LEN", "10", "*a"], 1)):
            assert raw.cmd("DEBUG", *args) == reply, args

    def test_what_replicas_alone_shall_hear(self, start):
        master = start()
        replica = start(["--replicaof", "127.0.0.1", master.port])
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 20, what="link")
        with master.raw() as m, replica.raw() as r:
            assert m.cmd("DEBUG", "REPLICATE", "SET", "there", "1") == b"OK"
            wait_until(lambda: r.cmd("GET", "there") == b"1", 5, what="the replica has it")
            assert m.cmd("EXISTS", "there") == 0
            before = master.info("replication")
            assert m.cmd("DEBUG", "CHANGE-REPL-ID") == b"OK"
            after = master.info("replication")
            assert after["master_replid"] != before["master_replid"]
            assert after["master_replid2"] == "0" * 40 and after["second_repl_offset"] == "-1"
            assert "Changing replication IDs after receiving change-repl-id" in master.log()

    def test_log(self, server):
        with server.raw() as c:
            assert c.cmd("DEBUG", "LOG", "a message") == b"OK"
        server.wait_log("DEBUG LOG: a message")

    def test_help_of_every_container(self, raw):
        for name in ("DEBUG", "CONFIG", "CLIENT", "OBJECT", "MEMORY", "SLOWLOG", "LATENCY",
                     "COMMAND", "PUBSUB"):
            reply = raw.cmd(name, "HELP")
            assert reply[0] == b"%s <subcommand> [<arg> [value] [opt] ...]. Subcommands are:" % name.encode()
            assert reply[-2:] == [b"HELP", b"    Print this help."] or b"HELP" in reply


@pytest.mark.needs("LASTSAVE")
def test_lastsave(raw):
    assert abs(raw.cmd("LASTSAVE") - time.time()) < 10000


def test_time(raw):
    seconds, micros = raw.cmd("TIME")
    assert abs(int(seconds) - time.time()) < 3 and 0 <= int(micros) < 1000000


def test_lolwut(raw):
    assert b"ver" in raw.cmd("LOLWUT")


@pytest.mark.needs("ROLE")
def test_role(raw):
    assert raw.cmd("ROLE")[0] == b"master" and raw.cmd("ROLE")[2] == []


@pytest.mark.needs("ACL")
def test_acl_of_the_default_user(raw):
    assert raw.cmd("ACL", "WHOAMI") == b"default"
    assert raw.cmd("ACL", "LIST")[0].startswith(b"user default on ")
    assert raw.cmd("ACL", "USERS") == [b"default"]
    assert {b"config", b"config|get"} <= set(raw.cmd("ACL", "CAT", "slow"))
    assert raw.cmd("ACL", "DRYRUN", "default", "CONFIG", "nosuch") == "ERR Command 'CONFIG' not found"


def test_keys_is_not_slow_for_silly_patterns(shared, raw):
    raw.cmd("SET", "a" * 100, 1)
    before = shared.cpu_s()
    raw.send(encode(["KEYS", "a*" * 40 + "b"]))
    assert raw.read(20) == []
    assert shared.cpu_s() - before < 5


def test_time_goes_on_within_a_pipeline(shared, raw):
    """A key's time is over for what comes after it in one pipeline, whatever that takes; a new one begins when it is set."""
    raw.cmd("SETRANGE", "long", 8 << 20, "x")
    busy = encode(["BITCOUNT", "long"])
    raw.send(encode(["SET", "k", 1, "PX", 20]) + busy * 1000 + encode(["GET", "k"]) + encode(["TIME"]) + busy * 500 +
             encode(["SET", "j", 1, "PX", 100_000]) + encode(["PEXPIRETIME", "j"]))
    assert raw.read(60) == b"OK"
    assert {raw.read(60) for _ in range(1000)} == {4}
    assert raw.read(60) is None
    seconds, microseconds = map(int, raw.read(60))
    assert {raw.read(60) for _ in range(500)} == {4}
    assert raw.read() == b"OK"
    assert raw.read() - 100_000 > seconds * 1000 + microseconds // 1000
    raw.cmd("DEL", "long")


def test_a_command_is_not_charged_for_the_time_before_it(server):
    """A blocked client is served by the passing of time; nobody else is busy for long after it."""
    with server.raw() as waits, server.raw() as c:
        c.cmd("CONFIG", "SET", "slowlog-log-slower-than", 200000)
        c.cmd("SLOWLOG", "RESET")
        c.cmd("XADD", "s", "*", "a", "b")
        c.cmd("XGROUP", "CREATE", "s", "g", "$")
        c.cmd("PEXPIRE", "s", 100)
        waits.send(encode(["XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">"]))
        assert isinstance(waits.read(), Error)
        pass_time(0.5)
        c.cmd("GET", "x")
        assert c.cmd("SLOWLOG", "GET") == []


def _stats(c, *names):
    info = dict(line.split(":", 1) for line in c.cmd("INFO", "stats").decode().split("\r\n") if ":" in line)
    return [int(info[name]) for name in names]


def test_the_time_above_maxmemory(server):
    with server.raw() as c:
        both = "total_eviction_exceeded_time", "current_eviction_exceeded_time"
        assert _stats(c, *both) == [0, 0]
        c.cmd("CONFIG", "SET", "maxmemory", 1)
        assert c.cmd("SET", "k", "v").startswith("OOM")
        wait_until(lambda: _stats(c, *both)[1] >= 20, 5, what="time passes")
        total, current = _stats(c, *both)
        assert total == current
        c.cmd("CONFIG", "SET", "maxmemory", 0)
        total, current = _stats(c, *both)
        assert total >= 20 and current == 0
        c.cmd("CONFIG", "RESETSTAT")
        assert _stats(c, *both) == [0, 0]


def test_payloads_that_were_checked_on_demand_are_counted(server):
    with server.raw() as c:
        c.cmd("RPUSH", "l", "a", "b")
        c.cmd("SET", "s", "v")
        for directive, expected in (("no", 0), ("yes", 1), ("clients", 2), ("no", 2)):
            server.config_set("sanitize-dump-payload", directive)
            for key in ("l", "s"):
                assert c.cmd("RESTORE", "d", 0, c.cmd("DUMP", key), "REPLACE") == b"OK"
            assert _stats(c, "dump_payload_sanitizations") == [expected]


@pytest.mark.parametrize("allowed", ["no", "yes"])
def test_there_are_no_modules(start, allowed):
    s = start(["--enable-module-command", allowed])
    with s.raw() as c:
        assert c.cmd("MODULE", "LIST") == []
        assert c.cmd("MODULE", "BAD") == "ERR unknown subcommand 'BAD'. Try MODULE HELP."
        assert c.cmd("MODULE", "HELP")[1] == b"LIST"
        load, unload = c.cmd("MODULE", "LOAD", "/x.so"), c.cmd("MODULE", "UNLOAD", "x")
    if allowed == "yes":
        assert load == "ERR Error loading the extension. Please check the server logs."
        assert unload == "ERR Error unloading module: no such module with that name"
        assert "Cannot load module /x.so: modules are not supported" in s.log()
    else:
        assert load == unload and load.startswith("ERR MODULE command not allowed. If the enable-module-command option")
