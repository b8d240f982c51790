"""Data over time: expiry, keyspace notifications, SCAN while the data set changes, eviction,
freeing in the background."""

import random
import statistics
import threading
import time

import pytest

from harness import encode, pass_time, wait_until


def drain(c, first=0.3):
    """All messages that are there."""
    out = []
    wait = first
    while True:
        try:
            out.append(c.read(wait))
        except TimeoutError:
            return out
        wait = 0.1


class TestKeysOfARequest:
    def test_a_command_of_many_keys_with_one_finds_what_others_set(self, raw):
        assert raw.cmd("SET", "k", "1") == b"OK" and raw.cmd("MSET", "k", "2") == b"OK"
        assert raw.cmd("GET", "k") == b"2" and raw.cmd("MSETNX", "k", "3") == 0
        assert raw.cmd("MSETNX", "other", "4") == 1 and raw.cmd("GET", "other") == b"4"
        for name, *rest in (("SINTERSTORE", "out", "s"), ("PFCOUNT", "h"), ("BLPOP", "l", "1"), ("MGET", "k")):
            raw.cmd("DEL", "s", "h", "l")
            raw.cmd("SADD", "s", "x"), raw.cmd("PFADD", "h", "x"), raw.cmd("RPUSH", "l", "x")
            assert raw.cmd(name, *rest) in (1, [b"l", b"x"], [b"2"]), name
        assert sorted(raw.cmd("KEYS", "*")) == [b"h", b"k", b"l", b"other", b"out", b"s"]
        assert raw.cmd("DEL", "k") == 1 and raw.cmd("EXISTS", "k") == 0 and raw.cmd("DBSIZE") == 5


def lateness():
    """How late this machine wakes who sleeps, in ms: next to nothing, but when it is busy."""
    began = time.monotonic()
    pass_time(0.002)
    return (time.monotonic() - began) * 1000 - 2


def hear_of(subscriber, key):
    """Waits for the expired event of the key; those of others may come before."""
    while True:
        kind, channel, name = subscriber.read()
        assert (kind, channel) == (b"message", b"__keyevent@0__:expired")
        if name == key:
            return


class TestExpiry:
    def test_a_key_is_gone_when_its_time_has_come(self, raw):
        _, value, left = raw.atomically(["SET", "k", "v", "PX", 60], ["GET", "k"], ["PTTL", "k"])
        assert value == b"v" and 0 < left <= 60
        pass_time(0.07)
        assert raw.cmd("GET", "k") is None
        assert raw.cmd("TTL", "k") == -2
        assert raw.cmd("EXISTS", "k") == 0
        assert raw.cmd("TYPE", "k") == b"none" and raw.cmd("RANDOMKEY") is None

    def test_lazily_for_every_command(self, server):
        with server.raw() as c:
            c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
            for name in ("a", "b", "c", "d"):
                c.cmd("SET", name, "1", "PX", 1)
            pass_time(0.01)
            assert c.cmd("KEYS", "*") == []
            assert c.cmd("INCR", "a") == 1 and c.cmd("PTTL", "a") == -1
            assert c.cmd("RENAME", "b", "x") == "ERR no such key"
            assert c.cmd("SETNX", "c", "2") == 1
            assert c.cmd("DEL", "d") == 0
            assert c.cmd("DBSIZE") == 2

    def test_actively(self, server):
        with server.raw() as c:
            n = 20000
            for i in range(n):
                c.send(encode(["SET", "k%d" % i, "v", "PX", 100]))
            for i in range(n):
                c.read()
            wait_until(lambda: c.cmd("DBSIZE") == 0, 5,
                       what="all keys are gone without anybody touching them")
        assert int(server.info("stats")["expired_keys"]) == n

    def test_the_delay_of_the_expired_event(self, server, record_property):
        """How late a key's end is noticed."""
        with server.raw() as c, server.raw() as sub:
            c.cmd("CONFIG", "SET", "notify-keyspace-events", "Ex")
            sub.cmd("SUBSCRIBE", "__keyevent@0__:expired")
            delays, late = [], []
            for i in range(30):
                late.append(lateness())
                at = time.time() + 0.02
                c.cmd("SET", "k%d" % i, "v", "PXAT", int(at * 1000))
                if time.time() * 1000 < int(at * 1000):    # else it came too late to be a key at all
                    hear_of(sub, b"k%d" % i)
                    delays.append(time.time() - int(at * 1000) / 1000)
        median = statistics.median(delays) * 1000
        record_property("expired_event_delay_ms", median)
        print("median delay of the expired event: %.1f ms, worst %.1f ms" % (median,
            max(delays) * 1000))
        assert median <= 10 + 3 * statistics.median(late)

    @pytest.mark.slow
    def test_a_key_is_gone_in_time_among_a_million_volatile_keys(self, server, record_property):
        """At the median its event comes within 10 ms of its end, and it is gone then, untouched by anybody."""
        with server.raw(timeout=60) as c, server.raw() as sub:
            n = 1000000
            far = int(time.time() * 1000) + 3600000
            for i in range(0, n, 10000):
                c.send(b"".join(encode(["SET", "v%d" % j, "x", "PXAT", far + j]) for j in range(i, i + 10000)))
                c.exactly(b"+OK\r\n" * 10000, 30)
            assert c.cmd("INFO", "keyspace").count(b"expires=%d" % n) == 1
            c.cmd("CONFIG", "SET", "notify-keyspace-events", "Ex")
            sub.cmd("SUBSCRIBE", "__keyevent@0__:expired")
            delays, late = [], []
            for i in range(200):
                late.append(lateness())
                at = int(time.time() * 1000) + 5 + i * 37 % 20
                c.cmd("SET", "k%d" % i, "v", "PXAT", at)
                if time.time() * 1000 < at:
                    hear_of(sub, b"k%d" % i)
                    delays.append(time.time() * 1000 - at)
                    assert c.cmd("DBSIZE") == n
        median, worst = statistics.median(delays), max(delays)
        record_property("expired_event_delay_ms", median)
        print("median delay of the expired event: %.1f ms, worst %.1f ms" % (median, worst))
        assert median <= 10 + 3 * statistics.median(late) and min(delays) >= -0.1

    def test_persist_overwrite_and_rename(self, raw):
        raw.cmd("SET", "k", "v", "EX", 100)
        raw.cmd("SET", "k", "v", "KEEPTTL")
        assert 80 < raw.cmd("TTL", "k") <= 100
        raw.cmd("RENAME", "k", "l")
        assert 80 < raw.cmd("TTL", "l") <= 100
        assert raw.cmd("PERSIST", "l") == 1
        assert raw.cmd("TTL", "l") == -1
        raw.cmd("EXPIRE", "l", 100)
        raw.cmd("SET", "l", "v")
        assert raw.cmd("TTL", "l") == -1
        raw.cmd("EXPIRE", "l", 100)
        raw.cmd("GETSET", "l", "w")
        assert raw.cmd("TTL", "l") == -1
        assert raw.cmd("EXPIRE", "l", -1) == 1 and raw.cmd("EXISTS", "l") == 0

    def test_info_and_keyspace_count_expires(self, shared, raw):
        raw.cmd("SET", "a", 1)
        raw.cmd("SET", "b", 1, "EX", 100)
        raw.cmd("SELECT", 3)
        raw.cmd("SET", "c", 1)
        info = shared.info("keyspace")
        assert info["db0"].startswith("keys=2,expires=1,avg_ttl=")
        assert info["db3"].startswith("keys=1,expires=0,avg_ttl=0")

    def test_far_times(self, raw):
        assert raw.cmd("SET", "k", "v") == b"OK"
        assert raw.cmd("PEXPIREAT", "k", 9223372036854775807) in (1,
            "ERR invalid expire time in 'pexpireat' command")
        assert raw.cmd("EXPIRE", "k",
                       9223372036854775807) == "ERR invalid expire time in 'expire' command"
        assert raw.cmd("SET", "k", "v", "EX",
                       9223372036854775807) == "ERR invalid expire time in 'set' command"
        assert raw.cmd("EXPIREAT", "k", 4102444800) == 1
        assert raw.cmd("EXPIRETIME", "k") == 4102444800


class TestNotifications:
    @pytest.fixture
    def notified(self, server):
        server.config_set("notify-keyspace-events", "KEA")
        with server.raw() as c, server.raw() as sub:
            sub.cmd("PSUBSCRIBE", "__key*@*__:*")
            yield c, sub

    @staticmethod
    def events(sub):
        return [(m[2].decode(), m[3].decode()) for m in drain(sub)]

    def test_both_channels_in_order(self, notified):
        c, sub = notified
        c.cmd("SET", "k", "v")
        assert self.events(sub) == [("__keyspace@0__:k", "set"), ("__keyevent@0__:set", "k")]

    @pytest.mark.parametrize("commands, expected", [
        ([["SET", "k", "v", "EX", "100"]], ["set k", "expire k"]),
        ([["SET", "k", "v"], ["DEL", "k", "none"]], ["set k", "del k"]),
        ([["SET", "k", "v"], ["EXPIRE", "k", "100"], ["PERSIST", "k"]], ["set k", "expire k",
        "persist k"]),
        ([["SET", "k", "1"], ["INCR", "k"], ["APPEND", "k", "x"], ["SETRANGE", "k", "0", "y"]],
         ["set k", "incrby k", "append k", "setrange k"]),
        ([["SET", "k", "v"], ["RENAME", "k", "l"]], ["set k", "rename_from k", "rename_to l"]),
        ([["SET", "k", "v"], ["COPY", "k", "l"]], ["set k", "copy_to l"]),
        ([["SET", "k", "v"], ["EXPIRE", "k", "-1"]], ["set k", "del k"]),
        ([["MSET", "a", "1", "b", "2"]], ["set a", "set b"]),
        ([["SETBIT", "k", "1", "1"]], ["setbit k"]),
        ([["INCRBYFLOAT", "k", "1"]], ["incrbyfloat k"]),
        ([["GETDEL", "none"], ["SET", "k", "v"], ["GETDEL", "k"]], ["set k", "del k"]),
        ([["GETEX", "none"], ["SET", "k", "v"], ["GETEX", "k", "EX", "100"]],
         ["set k", "expire k"]),
        ([["MULTI"], ["SET", "a", "1"], ["DEL", "a"], ["EXEC"]], ["set a", "del a"]),
    ], ids=str)
    def test_events(self, notified, commands, expected):
        c, sub = notified
        for command in commands:
            c.cmd(*command)
        got = [e.split(":")[-1] + " " + k for e, k in self.events(sub)
               if e.startswith("__keyevent@0__:")]
        assert got == expected

    def test_expired_and_del_of_another_database(self, notified):
        c, sub = notified
        c.cmd("SELECT", 4)
        c.cmd("SET", "k", "v", "PX", 20)
        got = wait_until(lambda: [e for e in self.events(sub) if e[0].endswith("expired")], 5,
                         what="expired")
        assert got == [("__keyevent@4__:expired", "k")]

    def test_classes_can_be_chosen(self, server):
        with server.raw() as c, server.raw() as sub:
            sub.cmd("PSUBSCRIBE", "*")
            server.config_set("notify-keyspace-events", "E$")
            c.cmd("SET", "k", "v")
            c.cmd("DEL", "k")
            assert [m[2:] for m in drain(sub)] == [[b"__keyevent@0__:set", b"k"]]
            server.config_set("notify-keyspace-events", "Kg")
            c.cmd("SET", "k", "v")
            c.cmd("DEL", "k")
            assert [m[2:] for m in drain(sub)] == [[b"__keyspace@0__:k", b"del"]]
            server.config_set("notify-keyspace-events", "Kn")
            c.cmd("SET", "new", "v")
            c.cmd("SET", "new", "w")
            assert [m[2:] for m in drain(sub)] == [[b"__keyspace@0__:new", b"new"]]
            server.config_set("notify-keyspace-events", "Km")
            c.cmd("GET", "missing")
            assert [m[2:] for m in drain(sub)] == [[b"__keyspace@0__:missing", b"keymiss"]]
            server.config_set("notify-keyspace-events", "")
            c.cmd("SET", "k", "v")
            assert drain(sub, 0.1) == []


class TestScan:
    """What SCAN promises: what is there all the time is returned; what was never there is not."""

    @staticmethod
    def scan(c, *args, between=None):
        cursor, seen, calls = b"0", [], 0
        while True:
            cursor, part = c.cmd("SCAN", cursor, *args)
            seen += part
            calls += 1
            if cursor == b"0":
                return seen
            assert calls < 200000
            if between:
                between(calls)

    def fill(self, c, n, prefix="k"):
        for i in range(n):
            c.send(encode(["SET", "%s%d" % (prefix, i), i]))
        for _ in range(n):
            c.read()

    @pytest.mark.parametrize("n", [0, 1, 2, 7, 100, 5000])
    @pytest.mark.parametrize("count", [1, 10, 1000])
    def test_complete(self, raw, n, count):
        if n * (10 // count) > 10000:
            n = 1000
        self.fill(raw, n)
        seen = self.scan(raw, "COUNT", count)
        assert sorted(set(seen)) == sorted(b"k%d" % i for i in range(n))
        assert len(seen) == n, "without changes nothing comes twice"

    def test_while_it_grows(self, raw):
        self.fill(raw, 1000)
        added = [0]

        def grow(_):
            for _ in range(40):
                raw.cmd("SET", "new%d" % added[0], 1)
                added[0] += 1
        seen = set(self.scan(raw, "COUNT", 5, between=lambda n: grow(n) if n < 500 else None))
        assert {b"k%d" % i for i in range(1000)} <= seen

    def test_while_it_shrinks(self, raw):
        self.fill(raw, 20000, "gone")
        self.fill(raw, 500)
        victims = [b"gone%d" % i for i in range(20000)]
        random.Random(1).shuffle(victims)

        def shrink(_):
            if victims:
                raw.cmd("DEL", *[victims.pop() for _ in range(min(300, len(victims)))])
        seen = set(self.scan(raw, "COUNT", 20, between=shrink))
        assert {b"k%d" % i for i in range(500)} <= seen

    def test_while_it_shrinks_and_grows_again(self, raw):
        self.fill(raw, 300)
        rng = random.Random(7)
        extra = set()

        def change(_):
            if rng.random() < 0.5 and extra:
                names = [extra.pop() for _ in range(min(len(extra), rng.randint(1, 200)))]
                raw.cmd("DEL", *names)
            else:
                for _ in range(rng.randint(1, 100)):
                    name = "e%d" % rng.randrange(10 ** 6)
                    extra.add(name)
                    raw.cmd("SET", name, 1)
        for _ in range(5):
            seen = set(self.scan(raw, "COUNT", 7, between=change))
            assert {b"k%d" % i for i in range(300)} <= seen

    def test_match_and_type(self, raw):
        self.fill(raw, 300)
        raw.cmd("SET", "other", 1)
        assert set(self.scan(raw, "MATCH", "k1*", "COUNT", 10)) == {b"k%d" % i for i in range(300)
            if str(i).startswith("1")}
        assert set(self.scan(raw, "MATCH", "other")) == {b"other"}
        assert len(self.scan(raw, "TYPE", "string", "COUNT", 50)) == 301
        assert self.scan(raw, "TYPE", "list") == []

    def test_expired_keys_are_not_returned(self, server):
        with server.raw() as c:
            c.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
            self.fill(c, 50)
            for i in range(50):
                c.cmd("PEXPIRE", "k%d" % i, 1)
            c.cmd("SET", "stays", 1)
            pass_time(0.01)
            assert self.scan(c, "COUNT", 100) == [b"stays"]

    def test_odd_cursors(self, raw):
        self.fill(raw, 10)
        for cursor in ("abc", "-", "18446744073709551616", "1 "):
            assert raw.cmd("SCAN", cursor) == "ERR invalid cursor"
        for cursor in ("18446744073709551615", "12345678901234567", "3"):
            reply = raw.cmd("SCAN", cursor)
            assert isinstance(reply, list) and len(reply) == 2


POLICIES = ["noeviction", "allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-lru",
            "volatile-lfu", "volatile-random",
            "volatile-ttl"]


class TestEviction:
    @pytest.mark.parametrize("policy", POLICIES)
    def test_memory_stays_near_the_limit(self, server, policy):
        with server.raw() as c:
            used = int(server.info("memory")["used_memory"])
            limit = used + (6 << 20)
            server.config_set("maxmemory", limit, "maxmemory-policy", policy)
            volatile = policy.startswith("volatile")
            errors = 0
            for i in range(30000):
                c.send(encode(["SET", "k%d" % i, "x" * 500] + (["EX", 10000 + i] if volatile
                    else [])))
                if i % 100 == 99:
                    errors += sum(isinstance(c.read(), str) for _ in range(100))
            used = int(server.info("memory")["used_memory"])
            assert used < limit + (2 << 20)
            evicted = int(server.info("stats")["evicted_keys"])
            if policy == "noeviction":
                assert errors > 0 and evicted == 0
                server.config_set("maxmemory", used - 100000)
                assert c.cmd("SET", "a",
                             "b") == "OOM command not allowed when used memory > 'maxmemory'."
                assert c.cmd("GET", "k1") == b"x" * 500 and c.cmd("DEL", "k1") == 1
            else:
                assert errors == 0 and evicted > 10000
                assert c.cmd("DBSIZE") > 1000
            if policy == "volatile-ttl":
                left = c.cmd("KEYS", "*")
                assert statistics.mean(int(k[1:])
                                       for k in left) > 15000, "those that live longest stay"

    def test_volatile_policies_without_volatile_keys(self, server):
        server.config_set("maxmemory", int(server.info("memory")["used_memory"]) + (2 << 20),
                          "maxmemory-policy", "volatile-lru")
        with server.raw() as c:
            replies = [c.cmd("SET", "k%d" % i, "x" * 10000) for i in range(400)]
        assert any(isinstance(r, str) and r.startswith("OOM ") for r in replies)
        assert int(server.info("stats")["evicted_keys"]) == 0

    def test_lru_keeps_what_is_used(self, server):
        with server.raw() as c:
            for i in range(5000):
                c.send(encode(["SET", "k%d" % i, "x" * 500]))
            for _ in range(5000):
                c.read()
            hot = ["k%d" % i for i in range(0, 5000, 100)]
            pass_time(2.1)              # the clock of the policy ticks in seconds
            c.cmd("MGET", *hot)
            server.config_set("maxmemory-policy", "allkeys-lru", "maxmemory-samples", 10)
            server.config_set("maxmemory", int(server.info("memory")["used_memory"]) - 1200000)
            wait_until(lambda: c.cmd("SET", "one", "more") and c.cmd("DBSIZE") < 4000, 5,
                       what="1000 keys are evicted")
            assert c.cmd("EXISTS", *hot) >= 45

    def test_lfu_counts(self, server):
        server.config_set("maxmemory-policy", "allkeys-lfu")
        with server.raw() as c:
            c.cmd("SET", "k", "v")
            for _ in range(2000):
                c.cmd("GET", "k")
            assert c.cmd("OBJECT", "FREQ", "k") > 10
            assert c.cmd("OBJECT", "IDLETIME",
                         "k").startswith("ERR An LFU maxmemory policy is selected")
        server.config_set("maxmemory-policy", "allkeys-lru")
        with server.raw() as c:
            assert c.atomically(["SET", "k", "v"], ["OBJECT", "IDLETIME", "k"]) == [b"OK", 0]
            assert c.cmd("OBJECT", "FREQ",
                         "k").startswith("ERR An LFU maxmemory policy is not selected")

    def test_it_goes_on_without_commands(self, server):
        """A command waits for a slice of it only: what is left goes turn by turn."""
        with server.raw() as c:
            n = 200000
            c.cmd("DEBUG", "POPULATE", n)
            used = int(server.info("memory")["used_memory"])
            server.config_set("maxmemory-policy", "allkeys-random", "maxmemory", used // 4)
            sizes = []
            for pause in (0.2, 0.5, 1, 3, 10, 20):  # few commands: their own slices are far from enough
                pass_time(pause)
                sizes.append(c.cmd("DBSIZE"))
                if sizes[-1] < n // 2:
                    break
            assert sizes[-1] < n // 2, sizes
            assert int(server.info("stats")["evicted_keys"]) > n // 2

    @pytest.mark.parametrize("cause,events", [("expire", {"expire-del", "expire-cycle"}),
                                              ("evict", {"eviction-del", "eviction-cycle"})])
    def test_what_it_takes_to_free_a_large_value_is_an_event(self, server, cause, events):
        with server.raw() as c:
            server.config_set("latency-monitor-threshold", 1, "maxmemory-policy", "allkeys-random",
                              "lazyfree-lazy-expire", "no", "lazyfree-lazy-eviction", "no")
            for i in range(0, 200000, 20000):
                c.cmd("SADD", "large", *("member:%d" % k for k in range(i, i + 20000)))
            if cause == "expire":
                c.cmd("PEXPIRE", "large", 1)
            else:
                server.config_set("maxmemory", "1mb")
            wait_until(lambda: c.cmd("DBSIZE") == 0, 20, what="its end")  # EXISTS would expire it itself
            seen = {row[0].decode() for row in c.cmd("LATENCY", "LATEST")}
            assert events <= seen, seen

    def test_evicted_events(self, server):
        with server.raw() as c, server.raw() as sub:
            server.config_set("notify-keyspace-events", "Ee")
            sub.cmd("PSUBSCRIBE", "*")
            server.config_set("maxmemory", int(server.info("memory")["used_memory"]) + (1 << 20),
                              "maxmemory-policy", "allkeys-random")
            for i in range(300):
                c.cmd("SET", "k%d" % i, "x" * 10000)
            assert sub.read(2)[2] == b"__keyevent@0__:evicted"

    def test_maxmemory_set_below_what_is_used(self, server):
        with server.raw() as c:
            for i in range(2000):
                c.send(encode(["SET", "k%d" % i, "x" * 5000]))
            for _ in range(2000):
                c.read()
            before = c.cmd("DBSIZE")
            server.config_set("maxmemory-policy", "allkeys-random")
            server.config_set("maxmemory", int(server.info("memory")["used_memory"]) // 2)
            c.cmd("SET", "one", "more")
            wait_until(lambda: c.cmd("DBSIZE") < before * 0.75, 5,
                       what="half of the keys are evicted")


class TestFreeing:
    def test_flushall_async_and_sync(self, shared, raw):
        for mode in ([], ["ASYNC"], ["SYNC"]):
            for i in range(5000):
                raw.send(encode(["SET", "k%d" % i, "x" * 200]))
            for _ in range(5000):
                raw.read()
            assert raw.cmd("FLUSHALL", *mode) == b"OK"
            assert raw.cmd("DBSIZE") == 0 and raw.cmd("GET", "k1") is None
        wait_until(lambda: shared.info("memory")["lazyfree_pending_objects"] == "0", 5,
                   what="nothing is pending")

    def test_memory_comes_back(self, server):
        def used():
            return int(server.info("memory")["used_memory"])
        start = used()
        with server.raw() as c:
            for i in range(20):
                c.cmd("SET", "big%d" % i, "x" * (1 << 20))
            assert used() > start + (19 << 20)
            c.cmd("UNLINK", *["big%d" % i for i in range(10)])
            c.cmd("DEL", *["big%d" % i for i in range(10, 20)])
        wait_until(lambda: used() < start + (1 << 20), 5, what="used_memory falls again")

    def test_lazyfree_directives_do_not_change_what_is_seen(self, server):
        for name in ("lazyfree-lazy-user-del", "lazyfree-lazy-user-flush", "lazyfree-lazy-expire",
                     "lazyfree-lazy-server-del",
                     "lazyfree-lazy-eviction"):
            server.config_set(name, "yes")
        with server.raw() as c:
            c.cmd("SET", "k", "x" * 100000)
            assert c.cmd("DEL", "k") == 1 and c.cmd("EXISTS", "k") == 0
            c.cmd("SET", "k", "x" * 100000)
            c.cmd("SET", "l", "y")
            assert c.cmd("RENAME", "l", "k") == b"OK" and c.cmd("GET", "k") == b"y"
            assert c.cmd("FLUSHDB") == b"OK" and c.cmd("DBSIZE") == 0


class TestCompressedLists:
    """list-compress-depth: as a list keeps it from the time it got chunks."""

    LINES = [b"a line of a log that repeats itself, number %d" % i for i in range(5000)]

    @pytest.fixture
    def raw(self, server):
        with server.raw() as c:
            yield c

    def facts(self, c, key):
        return dict(f.split(":", 1) for f in c.cmd("DEBUG", "OBJECT", key).decode().split()
                    if f.startswith(("ql_", "encoding")))

    def test_the_middle_takes_less_memory_and_reads_the_same(self, raw):
        raw.cmd("RPUSH", "plain", *self.LINES)
        raw.cmd("CONFIG", "SET", "list-compress-depth", 1)
        raw.cmd("RPUSH", "dense", *self.LINES)
        raw.cmd("COPY", "dense", "copy")
        before, after = (raw.cmd("MEMORY", "USAGE", k, "SAMPLES", 0) for k in ("plain", "dense"))
        assert after < before * 0.5
        assert raw.cmd("MEMORY", "USAGE", "copy", "SAMPLES", 0) <= after
        assert raw.cmd("LRANGE", "dense", 0, -1) == self.LINES
        assert raw.cmd("LRANGE", "dense", 1000, 3999) == self.LINES[1000:4000]
        assert raw.cmd("LPOS", "dense", self.LINES[2500]) == 2500
        assert raw.cmd("SORT", "dense", "BY", "nosort", "LIMIT", 900, 3000) == self.LINES[900:3900]
        assert raw.cmd("SORT", "dense", "ALPHA") == sorted(self.LINES)
        assert raw.cmd("LINSERT", "dense", "BEFORE", self.LINES[2500], "new") == 5001
        assert raw.cmd("LSET", "dense", 1234, "other") == b"OK"
        assert raw.cmd("LREM", "dense", 0, self.LINES[3000]) == 1
        want = list(self.LINES)
        want.insert(2500, b"new")
        want[1234] = b"other"
        want.remove(self.LINES[3000])
        assert raw.cmd("LRANGE", "dense", 0, -1) == want
        assert raw.cmd("MEMORY", "USAGE", "dense", "SAMPLES", 0) < before * 0.5

    def test_it_is_saved_as_any_other(self, raw):
        raw.cmd("RPUSH", "plain", *self.LINES)
        raw.cmd("CONFIG", "SET", "list-compress-depth", 2)
        raw.cmd("RPUSH", "dense", *self.LINES)
        raw.cmd("RPUSH", "large", *[b"x%d" % i * 5000 for i in range(10)])
        digests = raw.cmd("DEBUG", "DIGEST-VALUE", "plain", "dense", "large")
        assert digests[0] == digests[1]
        for name in ("plain", "dense"):     # where its chunks end is each list's own affair
            assert raw.cmd("RESTORE", "copy", 0, raw.cmd("DUMP", name), "REPLACE") == b"OK"
            assert raw.cmd("DEBUG", "DIGEST-VALUE", "copy") == digests[:1]
        assert raw.cmd("DEBUG", "RELOAD") == b"OK"
        assert raw.cmd("DEBUG", "DIGEST-VALUE", "plain", "dense", "large") == digests
        assert raw.cmd("RESTORE", "again", 0, raw.cmd("DUMP", "large")) == b"OK"
        assert raw.cmd("DEBUG", "DIGEST-VALUE", "again") == digests[2:]

    def test_debug_object_tells_of_chunks(self, raw):
        """Figures of Redis 7.0 and Valkey 8.1."""
        raw.cmd("CONFIG", "SET", "list-max-listpack-size", 4)
        raw.cmd("RPUSH", "a", *range(1, 8))
        assert self.facts(raw, "a") == {
            "encoding": "quicklist", "ql_nodes": "2", "ql_avg_node": "3.50",
            "ql_listpack_max": "4", "ql_compressed": "0", "ql_uncompressed_size": "28"}
        raw.cmd("RPUSH", "small", 1)
        assert self.facts(raw, "small") == {"encoding": "listpack"}

    def test_a_list_keeps_the_limits_that_it_began_with(self, raw):
        raw.cmd("CONFIG", "SET", "list-max-listpack-size", 4)
        for i in range(20):
            raw.cmd("RPUSH", "a", i)
        raw.cmd("CONFIG", "SET", "list-compress-depth", 1, "list-max-listpack-size", 8)
        raw.cmd("RPUSH", "a", *range(8))
        assert self.facts(raw, "a")["ql_compressed"] == "0"
        assert self.facts(raw, "a")["ql_nodes"] == "7"
        raw.cmd("RPUSH", "b", *range(9))
        assert self.facts(raw, "b")["ql_compressed"] == "1"
        assert raw.cmd("DEBUG", "RELOAD") == b"OK"
        assert self.facts(raw, "a")["ql_compressed"] == "1"


def test_many_databases_are_apart(raw):
    for db in range(16):
        raw.cmd("SELECT", db)
        raw.cmd("SET", "k", db)
    for db in range(16):
        raw.cmd("SELECT", db)
        assert raw.cmd("GET", "k") == b"%d" % db and raw.cmd("DBSIZE") == 1
    raw.cmd("SWAPDB", 0, 15)
    assert raw.cmd("GET", "k") == b"0"
    raw.cmd("SELECT", 0)
    assert raw.cmd("GET", "k") == b"15"
    assert raw.cmd("MOVE", "k", 1) == 0
    assert raw.cmd("FLUSHDB") == b"OK" and raw.cmd("MOVE", "k", 1) == 0
    raw.cmd("SELECT", 1)
    assert raw.cmd("MOVE", "k", 0) == 1 and raw.cmd("EXISTS", "k") == 0


@pytest.mark.ouro_only
def test_empty_databases_cost_an_idle_server_nothing(start):
    s = start(["--databases", "500000"])
    before = s.cpu_s()
    pass_time(0.5)             # the time that is measured
    assert s.cpu_s() - before < 0.03, "each tick looks at every database"


def test_clients_at_once_see_atomic_commands(shared):
    """Sixteen connections count; nothing is lost."""
    def work():
        with shared.raw() as c:
            for _ in range(20):
                c.send(encode(["INCR", "n"]) * 50 + encode(["APPEND", "s", "x"]) * 10)
                for _ in range(60):
                    c.read()
    threads = [threading.Thread(target=work) for _ in range(16)]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    with shared.raw() as c:
        assert c.cmd("GET", "n") == b"16000" and c.cmd("STRLEN", "s") == 3200


def test_a_wait_is_never_shorter_than_asked(shared):
    with shared.raw() as c:
        for command in [("BLPOP", "nothing", "0.005"), ("XREAD", "BLOCK", 5, "STREAMS", "nothing", "$")] * 15:
            start = time.perf_counter()
            c.cmd(*command)
            assert time.perf_counter() - start >= 0.005, command
