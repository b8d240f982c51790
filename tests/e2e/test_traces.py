"""The side effects of commands: statistics, MONITOR, CLIENT LIST, notifications and CLIENT TRACKING messages.

tests/differential/traces.py compares these for random commands. This file has the cases that it does not generate."""

import pytest

from harness import Error, encode, wait_until


@pytest.fixture
def c(server):
    with server.raw() as client:
        yield client


def test_a_key_set_with_a_past_time_expires(server, c):
    """Who plans work by the event `expired` must hear of a time that has just passed."""
    server.config_set("notify-keyspace-events", "EA")
    with server.raw() as listener:
        listener.cmd("PSUBSCRIBE", "__keyevent@0__:*")
        for value in ("1", "2"):
            assert c.cmd("SET", "job", value, "PXAT", 1) == b"OK"
            events = [listener.read()[2] for _ in range(3)]
            assert events == [b"__keyevent@0__:" + name for name in (b"set", b"expire", b"expired")]
    assert c.cmd("GET", "job") is None
    assert server.info("stats")["expired_keys"] == "2"


def test_monitor_shows_the_id_as_it_was_typed(server, c):
    with server.raw() as monitor:
        monitor.cmd("MONITOR")
        assert c.cmd("XREAD", "BLOCK", 1, "STREAMS", "s", "$") is None
        assert monitor.read().endswith(b'"XREAD" "BLOCK" "1" "STREAMS" "s" "$"')


def test_client_list_names_what_was_refused(server, c):
    number = c.cmd("CLIENT", "ID")
    with server.raw() as other:
        for request, name in ((["GET"], b"get"), (["NO-SUCH", "a"], b"NULL"), (["CLIENT", "NO-SUCH"], b"NULL"),
                              (["CLIENT"], b"client"), (["XGROUP", "DESTROY"], b"xgroup|destroy")):
            assert isinstance(c.cmd(*request), Error)
            assert b" cmd=" + name + b" " in other.cmd("CLIENT", "LIST", "ID", number)


def test_errors_about_replication_are_counted(server, c):
    assert c.cmd("FAILOVER", "ABORT") == "ERR No failover in progress."
    assert c.cmd("REPLCONF", "no-such", 1) == "ERR Unrecognized REPLCONF option: no-such"
    assert server.info("stats")["total_error_replies"] == "2"
    assert server.info("errorstats")["errorstat_ERR"] == "count=2"
    assert server.info("commandstats")["cmdstat_failover"].endswith("failed_calls=1")


def test_a_script_with_an_unknown_subcommand_counts_for_none(server, c):
    assert isinstance(c.cmd("EVAL", "return redis.call('object', 'no-such', 'k')", 0), Error)
    assert "cmdstat_object" not in server.info("commandstats")


@pytest.mark.ouro_only      # and Valkey 8.1: Redis 7.0 counts them in commandstats alone
def test_waits_that_time_out_are_in_the_histograms(server, c):
    server.config_set("slowlog-log-slower-than", 0)
    assert c.cmd("BLPOP", "k", 0.001) is None
    assert c.cmd("WAIT", 1, 1) == 0
    found = c.cmd("LATENCY", "HISTOGRAM", "blpop", "wait")
    assert [found[i + 1][:2] for i in (0, 2)] == [[b"calls", 1]] * 2
    assert [b"BLPOP", b"k", b"0.001"] in [e[3] for e in c.cmd("SLOWLOG", "GET", -1)]


def test_lfu_counts_a_change_once(server, c):
    server.config_set("maxmemory-policy", "allkeys-lfu", "lfu-log-factor", 0, "lfu-decay-time", 0)
    for change in (["INCR", "k"], ["APPEND", "k", "1"], ["SETBIT", "k", 5, 1], ["SET", "k", "1", "XX"], ["SET", "k", 1]):
        c.cmd("SET", "k", 1)
        before = c.cmd("OBJECT", "FREQ", "k")
        c.cmd(*change)
        assert c.cmd("OBJECT", "FREQ", "k") == before + 1, change
        c.cmd("MULTI")
        c.cmd("GET", "k")
        c.cmd("SET", "k", 1)
        c.cmd("EXEC")
        assert c.cmd("OBJECT", "FREQ", "k") == before + 3, change


def test_a_client_hears_what_its_script_changed(server, c):
    """With BCAST also in spite of NOLOOP: it cannot know which keys those are."""
    c.cmd("HELLO", 3)
    c.cmd("CLIENT", "TRACKING", "ON", "BCAST", "NOLOOP")
    assert c.cmd("SET", "own", 1) == b"OK"
    c.cmd("EVAL", "return redis.call('set', 'scripted', 1)", 0)
    assert c.read() == [b"invalidate", [b"scripted"]]


def test_slowlog_shows_the_id_that_a_reader_waited_with(server, c):
    server.config_set("slowlog-log-slower-than", 0)
    with server.raw() as reader:
        reader.send(encode(["XREAD", "BLOCK", 0, "STREAMS", "s", "$"]))
        wait_until(lambda: server.info("clients")["blocked_clients"] == "1")
        c.cmd("XADD", "s", "1-1", "f", "v")
        assert reader.read() == [[b"s", [[b"1-1", [b"f", b"v"]]]]]
    assert [b"XREAD", b"BLOCK", b"0", b"STREAMS", b"s", b"$"] in [e[3] for e in c.cmd("SLOWLOG", "GET", -1)]


def changes(server):
    return int(server.info("persistence")["rdb_changes_since_last_save"])


def test_changes_without_an_event_are_counted(server, c):
    c.cmd("XADD", "s", "1-1", "f", "v")
    c.cmd("XGROUP", "CREATE", "s", "g", 0)
    for number, request in ((2, ["XREADGROUP", "GROUP", "g", "a", "STREAMS", "s", ">"]),
                            (2, ["XREADGROUP", "GROUP", "g", "b", "STREAMS", "s", 0]),
                            (2, ["XCLAIM", "s", "g", "c", 0, "1-1"]), (2, ["XAUTOCLAIM", "s", "g", "d", 0, 0]),
                            (1, ["FUNCTION", "FLUSH"]),
                            (1, ["FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() end)"]),
                            (1, ["FUNCTION", "DELETE", "l"])):
        before = changes(server)
        assert not isinstance(c.cmd(*request), Error)
        assert changes(server) - before == number, request


def test_a_set_that_is_taken_whole_is_a_hit(server, c):
    c.cmd("SADD", "s", 1, 2)
    assert len(c.cmd("SPOP", "s", 9)) == 2
    assert server.info("stats")["keyspace_hits"] == "1"


def test_looks_leave_expired_keys(server, c):
    c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    c.cmd("SET", "k", "v", "PX", 1)
    c.cmd("DEBUG", "SLEEP", 0.003)
    for look in (["MEMORY", "USAGE", "k"], ["DEBUG", "OBJECT", "k"], ["DEBUG", "DIGEST-VALUE", "k"]):
        assert not isinstance(c.cmd(*look), (Error, type(None)))
    assert c.cmd("KEYS", "k") == []
    assert c.cmd("DBSIZE") == 1
    assert c.cmd("GET", "k") is None
    assert c.cmd("DBSIZE") == 0


def test_storing_nothing_deletes_an_expired_key(server, c):
    c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    server.config_set("notify-keyspace-events", "EA")
    stores = (["SINTERSTORE", "k", "no"], ["ZUNIONSTORE", "k", 1, "no"], ["SORT", "no", "STORE", "k"],
              ["BITOP", "OR", "k", "no"], ["ZRANGESTORE", "k", "no", 0, 1])
    with server.raw() as listener:
        listener.cmd("PSUBSCRIBE", "__keyevent@0__:*")
        for store in stores:
            c.cmd("SET", "k", "v", "PX", 1)
            c.cmd("DEBUG", "SLEEP", 0.003)
            assert c.cmd(*store) == 0
            assert [listener.read()[2][15:] for _ in range(3)] == [b"set", b"expire", b"del"], store
    assert server.info("stats")["expired_keys"] == "0"


def test_lfu_counts_as_many_accesses_as_redis(server, c):
    server.config_set("maxmemory-policy", "allkeys-lfu", "lfu-log-factor", 0, "lfu-decay-time", 0)
    c.cmd("ZADD", "z", 1, "a", 2, "b", 3, "c", 4, "d")
    c.cmd("SADD", "s", "a", "b")
    c.cmd("SADD", "s2", "a")
    c.cmd("RPUSH", "l", 1, 2)
    c.cmd("SET", "k", "old")
    for number, key, request in ((2, "k", ["GETSET", "k", "v"]), (2, "k", ["SET", "k", "v", "GET"]),
                                 (1, "k", ["SET", "k", "v", "XX"]), (2, "k", ["SET", "k", "v", "NX", "GET"]),
                                 (2, "k", ["BITOP", "NOT", "k", "k"]),
                                 (1, "k", ["COPY", "s", "k"]), (2, "z", ["BZPOPMIN", "z", 0]), (1, "z", ["ZPOPMIN", "z"]),
                                 (2, "z", ["ZUNIONSTORE", "z", 1, "z"]), (1, "s", ["SMOVE", "s", "s2", "b"]),
                                 (1, "s", ["SMOVE", "no", "s", "b"]),
                                 (3, "l", ["BLMOVE", "l", "l", "LEFT", "RIGHT", 0])):
        before = c.cmd("OBJECT", "FREQ", key)
        assert not isinstance(c.cmd(*request), Error)
        assert c.cmd("OBJECT", "FREQ", key) - before == number, request


def test_lazyfreed_objects_are_those_of_many_blocks(server, c):
    """What lies in one piece of memory, or in a few, is freed at once."""
    fill = "for i = 1, 100 do redis.call(%s) end"
    for objects, what in ((0, "'hset', 'k', i, i"), (0, "'rpush', 'k', i"), (0, "'xadd', 'k', i .. '-1', 'f', 'v'"),
                          (1, "'hset', 'k', i, string.rep('v', 65)"), (1, "'rpush', 'k', string.rep('v', 9000)"),
                          (1, "'xgroup', 'create', 'k', i, 0, 'mkstream'")):
        c.cmd("CONFIG", "RESETSTAT")
        c.cmd("EVAL", fill % what, 0)
        assert c.cmd("UNLINK", "k") == 1
        wait_until(lambda: server.info("memory")["lazyfree_pending_objects"] == "0")
        assert server.info("memory")["lazyfreed_objects"] == str(objects), what
