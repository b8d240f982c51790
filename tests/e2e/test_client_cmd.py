"""CLIENT: LIST, INFO, KILL, PAUSE, TRACKING, UNBLOCK, NO-EVICT, names and libraries."""

import re
import time

import pytest

from harness import Closed, Error, Push, encode, pass_time, wait_until

LINE = (r"id=\d+ addr=\S+ laddr=\S+ fd=-?\d+ name=\S* age=\d+ idle=\d+ flags=\w+ db=\d+ sub=\d+ psub=\d+ ssub=\d+ multi=-?\d+ "
        r"(watch=\d+ )?qbuf=\d+ qbuf-free=\d+ argv-mem=\d+ multi-mem=\d+ rbs=\d+ rbp=\d+ obl=\d+ oll=\d+ omem=\d+ tot-mem=\d+ "
        r"events=\w* cmd=\S+ user=\S+ redir=-?\d+ resp=[23]( lib-name=\S* lib-ver=\S*)?.*")


def fields(line):
    return dict(p.split("=", 1) for p in line.strip().split(" ") if "=" in p)


def my_id(c):
    return c.cmd("CLIENT", "ID")


class TestListAndInfo:
    def test_format(self, shared, raw):
        raw.cmd("CLIENT", "SETNAME", "lister")
        with shared.raw() as other:
            other.cmd("SELECT", 3)
            other.cmd("SUBSCRIBE", "a", "b")
            lines = raw.cmd("CLIENT", "LIST").decode().rstrip("\n").split("\n")
        assert len(lines) == 2 and all(re.fullmatch(LINE, line) for line in lines), lines
        me = fields(next(line for line in lines if "name=lister" in line))
        assert me["flags"] == "N"
        assert me["cmd"] == "client|list"
        assert me["events"] == "r"
        assert me["redir"] == "-1"
        assert me["multi"] == "-1" and me["user"] == "default" and me["resp"] == "2"
        assert me["qbuf"] == "26"
        assert me["obl"] == "0"
        assert me["oll"] == "0"
        assert me["omem"] == "0"
        assert me["multi-mem"] == "0"
        them = fields(next(line for line in lines if "name=lister" not in line))
        assert them["db"] == "3"
        assert them["sub"] == "2"
        assert them["flags"] == "P"
        assert them["cmd"] == "subscribe"

    @pytest.mark.parametrize("sent, qbuf, argv", [
        (b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100\r\n", 0, 4),
        (b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100\r\n" + b"x" * 50, 50, 4),
        (b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$40000\r\n" + b"x" * 30000, 30000, 4),
        (b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$200000\r\n" + b"x" * 100000, 100000, 4),
        (b"*5\r\n$4\r\nMSET\r\n$1\r\nk\r\n$20000\r\n" + b"x" * 20000 +
         b"\r\n$1\r\nk\r\n$20000\r\n" + b"x" * 100, 100, 20006),
        (b"*1000\r\n$3\r\nDEL\r\n" + b"$10\r\n0123456789\r\n" * 500, 0, 5003),
        (b"*3\r\n$5\r\nBLPOP\r\n$5\r\nnokey\r\n$1\r\n0\r\n", 0, 11),
        (b"PING partl", 10, 0),
    ], ids=lambda v: repr(v[:24]) if isinstance(v, bytes) else None)
    def test_bytes_of_a_request_that_is_not_complete_or_waits(self, shared, raw, sent, qbuf, argv):
        """Arguments that are whole count as argv-mem, what is behind them as qbuf: as Redis counts. io_uring may tell of
        a large argument's rest only when all of it has come: of that at least the beginning is counted."""
        with shared.raw() as c:
            number = my_id(c)
            c.send(sent)

            def counted():
                line = fields(raw.cmd("CLIENT", "LIST", "ID", number).decode())
                some = qbuf >= 30000 and 0 < int(line["qbuf"]) < qbuf
                return (int(line["argv-mem"]), line["obl"]) == (argv, "0") and (some or int(line["qbuf"]) == qbuf)
            wait_until(counted, 5, what=(qbuf, argv))
        assert fields(raw.cmd("CLIENT", "INFO").decode())["argv-mem"] == "10"

    def test_output_is_in_the_buffer_or_in_the_list(self, shared, raw):
        raw.cmd("SET", "big", "x" * 100000)
        with shared.raw(rcvbuf=4096) as c:
            number = my_id(c)
            c.send(encode(["GET", "big"]) * 100)

            def line():
                return fields(raw.cmd("CLIENT", "LIST", "ID", number).decode())
            wait_until(lambda: int(line()["omem"]) > 1000000, 5, what="output waits")
            assert line()["obl"] == "0" and int(line()["oll"]) > 0 and line()["events"] == "rw"
            assert int(line()["tot-mem"]) >= int(line()["omem"])

    def test_the_reply_buffer_is_what_the_client_holds(self, server):
        with server.raw() as raw, server.raw(rcvbuf=4096) as c:
            raw.cmd("SET", "k", "x" * 1000)
            number = my_id(c)

            def line():
                return {k: int(v) for k, v in fields(raw.cmd("CLIENT", "LIST", "ID", number).decode()).items()
                        if k in ("rbs", "rbp", "obl", "oll", "omem", "tot-mem", "qbuf", "qbuf-free")}
            assert raw.cmd("DEBUG", "REPLYBUFFER", "PEAK-RESET-TIME", "never") == b"OK"
            assert len(c.cmd("GET", "k")) == 1000
            wait_until(lambda: line()["obl"] == 0, what="an I/O thread has reported its send")
            plain = line()
            assert (plain["rbs"], plain["obl"]) == (0, 0) and 1000 < plain["rbp"] < 4096, "idle: no buffer"
            c.send(encode(["GET", "k"]) * 20000)
            wait_until(lambda: line()["omem"] > 100000 and line()["rbp"] > 100000, 10, what="output and its peak")
            c.send(encode(["GET", "k"]))
            wait_until(lambda: line()["rbs"] >= 4000, 10, what="a buffer of its own while it does not read")
            slow = line()
            assert slow["tot-mem"] >= plain["tot-mem"] + slow["omem"] + slow["obl"] and slow["rbs"] >= slow["obl"]
            for _ in range(20001):
                c.read()
            wait_until(lambda: line()["rbs"] == 0 and line()["tot-mem"] == plain["tot-mem"], 10, what="it is given back")
            stats = server.info("stats")
            assert int(stats["reply_buffer_expands"]) > 0 and int(stats["reply_buffer_shrinks"]) > 0
            assert line()["rbp"] > 100000, "remembered"
            assert raw.cmd("DEBUG", "REPLYBUFFER", "PEAK-RESET-TIME", 50) == b"OK"
            wait_until(lambda: line()["rbp"] == 0, 10, what="the peak is forgotten")
            c.send(b"PING partl")
            wait_until(lambda: line()["qbuf"] == 10, 5, what="half a request")
            half = line()
            assert half["tot-mem"] == plain["tot-mem"] + half["qbuf"] + half["qbuf-free"]
            me = fields(raw.cmd("CLIENT", "INFO").decode())
        assert (me["qbuf-free"], me["obl"]) == ("0", "0"), "a whole request lies in memory of the loop"

    def test_info_is_the_own_line(self, raw):
        line = raw.cmd("CLIENT", "INFO").decode()
        assert re.fullmatch(LINE, line.rstrip("\n")) and fields(line)["id"] == str(my_id(raw))

    def test_filters(self, shared, raw):
        with shared.raw() as a, shared.raw() as b:
            ids = [my_id(a), my_id(b)]
            text = raw.cmd("CLIENT", "LIST", "ID", *ids).decode()
            assert [int(fields(line)["id"]) for line in text.rstrip("\n").split("\n")] == ids
            assert raw.cmd("CLIENT", "LIST", "ID", 999999) == b""
            assert raw.cmd("CLIENT", "LIST", "TYPE", "normal").count(b"\n") == 3
            a.cmd("SUBSCRIBE", "x")
            assert raw.cmd("CLIENT", "LIST", "TYPE", "pubsub").count(b"\n") == 1
            assert raw.cmd("CLIENT", "LIST", "TYPE", "bad") == "ERR Unknown client type 'bad'"

    def test_flags(self, shared, raw):
        with shared.raw() as c:
            number = my_id(c)

            def flags():
                return fields(raw.cmd("CLIENT", "LIST", "ID", number).decode())["flags"]
            c.cmd("MULTI")
            assert flags() == "x"
            c.cmd("DISCARD")
            c.cmd("CLIENT", "NO-EVICT", "ON")
            assert "e" in flags()
            c.cmd("WATCH", "k")
            raw.cmd("SET", "k", 1)
            assert "d" in flags()
            c.cmd("UNWATCH")
            c.cmd("CLIENT", "TRACKING", "ON")
            assert "t" in flags()
            c.cmd("MONITOR")
            assert "O" in flags()

    def test_ids_only_grow(self, shared):
        seen = []
        for _ in range(5):
            with shared.raw() as c:
                seen.append(my_id(c))
        assert seen == sorted(set(seen))


class TestNames:
    def test_setname(self, raw):
        assert raw.cmd("CLIENT", "GETNAME") is None and raw.cmd("CLIENT", "SETNAME", "n1") == b"OK"
        assert raw.cmd("CLIENT", "GETNAME") == b"n1" and raw.cmd("CLIENT", "SETNAME", "") == b"OK"
        assert raw.cmd("CLIENT", "GETNAME") is None
        for bad in ("a b", "a\nb", "\x7f"):
            assert raw.cmd("CLIENT", "SETNAME",
                           bad) == "ERR Client names cannot contain spaces, newlines or special characters."

    def test_setinfo(self, raw, is_ouro):
        reply = raw.cmd("CLIENT", "SETINFO", "LIB-NAME", "my-lib")
        if not is_ouro and isinstance(reply, Error):
            pytest.skip("older than 7.2")
        assert reply == b"OK" and raw.cmd("CLIENT", "SETINFO", "lib-ver", "1.2") == b"OK"
        got = fields(raw.cmd("CLIENT", "INFO").decode())
        assert got["lib-name"] == "my-lib" and got["lib-ver"] == "1.2"
        assert raw.cmd("CLIENT", "SETINFO", "bad", "x") == "ERR Unrecognized option 'bad'"
        assert raw.cmd("CLIENT", "SETINFO", "lib-name",
                       "a b") == "ERR lib-name cannot contain spaces, newlines or special characters."


class TestKill:
    def address(self, c):
        return fields(c.cmd("CLIENT", "INFO").decode())["addr"]

    def test_by_address_old_form(self, shared, raw):
        with shared.raw() as c:
            assert raw.cmd("CLIENT", "KILL", self.address(c)) == b"OK" and c.is_closed()
        assert raw.cmd("CLIENT", "KILL", "1.2.3.4:5") == "ERR No such client"

    @pytest.mark.parametrize("how", ["ID", "ADDR", "TYPE", "USER", "LADDR"])
    def test_filters(self, shared, raw, how):
        with shared.raw() as c:
            value = {"ID": my_id(c), "ADDR": self.address(c), "TYPE": "normal", "USER": "default",
                     "LADDR": "127.0.0.1:%d" % shared.port}[how]
            assert raw.cmd("CLIENT", "KILL", how, value) == 1
            assert c.is_closed()
        assert raw.cmd("PING") == b"PONG", "SKIPME is the default"

    def test_filters_are_anded(self, shared, raw):
        with shared.raw() as c:
            assert raw.cmd("CLIENT", "KILL", "ID", my_id(c), "TYPE", "pubsub") == 0
            assert c.cmd("PING") == b"PONG"

    def test_oneself(self, shared):
        with shared.raw() as c:
            c.send(encode(["CLIENT", "KILL", "ID", my_id(c), "SKIPME", "no"]))
            assert c.read() == 1 and c.is_closed()

    def test_errors(self, raw):
        assert raw.cmd("CLIENT", "KILL", "TYPE", "bad") == "ERR Unknown client type 'bad'"
        assert raw.cmd("CLIENT", "KILL", "USER", "nouser") == "ERR No such user 'nouser'"
        assert raw.cmd("CLIENT", "KILL", "ID", "abc") == "ERR client-id should be greater than 0"
        assert raw.cmd("CLIENT", "KILL", "SKIPME", "maybe") == "ERR syntax error"
        assert raw.cmd("CLIENT", "KILL", "ID", "9999999") == 0

    def test_a_subscriber(self, shared, raw):
        with shared.raw() as c:
            c.cmd("SUBSCRIBE", "x")
            assert raw.cmd("CLIENT", "KILL", "TYPE", "pubsub") == 1 and c.is_closed()
        assert raw.cmd("PUBLISH", "x", "m") == 0

    def test_a_client_that_only_reads_its_last_replies(self, shared, raw):
        raw.cmd("SET", "big", "x" * 2000000)
        with shared.raw() as c:
            me = my_id(c)
            c.send(encode(["GET", "big"]) * 10 + encode(["QUIT"]))
            wait_until(lambda: "c" in fields(raw.cmd("CLIENT", "LIST", "ID", me).decode())["flags"], 5)
            assert raw.cmd("CLIENT", "KILL", "ID", me) == 1
        assert raw.cmd("CLIENT", "KILL", "ID", me) == 0


class TestPause:
    def test_all(self, server):
        with server.raw() as a, server.raw() as b:
            began = time.monotonic()
            assert a.cmd("CLIENT", "PAUSE", 300) == b"OK"
            assert b.cmd("GET", "k") is None and 0.2 < time.monotonic() - began < 2

    def test_writes_only(self, server):
        with server.raw() as a, server.raw() as b, server.raw() as c:
            assert a.cmd("CLIENT", "PAUSE", 100000, "WRITE") == b"OK"
            assert b.cmd("GET", "k") is None
            b.send(encode(["SET", "k", "v"]))
            b.quiet(0.1)
            c.send(encode(["PUBLISH", "x", "y"]))
            c.quiet(0.05)
            wait_until(lambda: server.info("clients")["blocked_clients"] == "2", what="the paused clients count as blocked")
            waiting = [fields(line) for line in a.cmd("CLIENT", "LIST").decode().splitlines() if " flags=b " in line]
            assert sorted(f["cmd"] for f in waiting) == ["publish", "set"]
            assert a.cmd("CLIENT", "UNPAUSE") == b"OK"
            assert b.read() == b"OK" and c.read() == 0
            assert server.info("clients")["blocked_clients"] == "0"

    def test_expiry_stands_still(self, server):
        with server.raw() as a:
            a.atomically(["SET", "k", "v", "PX", 50], ["CLIENT", "PAUSE", 100000, "WRITE"])
            pass_time(0.1)
            assert a.cmd("GET", "k") is None and a.cmd("EXISTS", "k") == 0, "nobody sees it"
            assert a.cmd("DBSIZE") == 1, "nothing changes in the data set during a pause"
            assert server.info("stats")["expired_keys"] == "0"
            a.cmd("CLIENT", "UNPAUSE")
            wait_until(lambda: a.cmd("DBSIZE") == 0, 3, what="then it expires")

    def test_a_transaction_is_held(self, server):
        with server.raw() as a, server.raw() as b:
            b.cmd("MULTI")
            b.cmd("SET", "k", 1)
            a.cmd("CLIENT", "PAUSE", 100000, "WRITE")
            b.send(encode(["EXEC"]))
            b.quiet(0.1)
            a.cmd("CLIENT", "UNPAUSE")
            assert b.read() == [b"OK"]

    @pytest.mark.parametrize("mode", ["WRITE", "ALL"])
    def test_a_refusal_does_not_wait(self, server, mode):
        with server.raw() as a, server.raw() as b:
            a.cmd("ACL", "SETUSER", "u", "on", "nopass", "~a*", "+set", "+multi")
            b.cmd("AUTH", "u", "x")
            a.cmd("CLIENT", "PAUSE", 100000, mode)
            assert b.cmd("SET", "x") == "ERR wrong number of arguments for 'set' command"
            assert b.cmd("SET", "x", 1).startswith("NOPERM") and b.cmd("DEL", "a").startswith("NOPERM")
            assert b.cmd("NOSUCH").startswith("ERR unknown command")
            b.send(encode(["SET", "a", 1]) + encode(["SET", "x"]))
            b.quiet(0.05)       # in order
            if mode == "WRITE":
                assert a.cmd("CLIENT", "UNPAUSE") == b"OK"
                assert b.read() == b"OK" and b.read().startswith("ERR wrong number")

    def test_errors(self, shared, raw):
        assert raw.cmd("CLIENT", "PAUSE", "abc") == "ERR timeout is not an integer or out of range"
        assert raw.cmd("CLIENT", "PAUSE", "-1") == "ERR timeout is negative"
        assert raw.cmd("CLIENT", "PAUSE", "1",
                       "BAD") == "ERR CLIENT PAUSE mode must be WRITE or ALL"


class TestTracking:
    def test_invalidation_of_resp3(self, shared, resp3):
        assert resp3.cmd("CLIENT", "TRACKING", "ON") == b"OK"
        resp3.cmd("SET", "k", 1)
        resp3.cmd("GET", "k")
        with shared.raw() as c:
            c.cmd("SET", "other", 1)
            c.cmd("SET", "k", 2)
            got = resp3.read()
            assert isinstance(got, Push) and got == [b"invalidate", [b"k"]]
            c.cmd("SET", "k", 3)
            resp3.quiet(0.1)
            resp3.cmd("GET", "k")
            c.cmd("FLUSHALL")
            assert resp3.read() == [b"invalidate", None]

    def test_redirection_of_resp2(self, shared, raw):
        with shared.raw() as target, shared.raw() as c:
            target.cmd("SUBSCRIBE", "__redis__:invalidate")
            with shared.raw() as helper:
                number = [int(fields(line)["id"]) for line in helper.cmd("CLIENT", "LIST", "TYPE",
                    "pubsub").decode().split("\n") if line][0]
            assert raw.cmd("CLIENT", "TRACKING", "ON", "REDIRECT", number) == b"OK"
            raw.cmd("GET", "k")
            assert raw.cmd("CLIENT", "GETREDIR") == number
            c.cmd("SET", "k", 1)
            assert target.read() == [b"message", b"__redis__:invalidate", [b"k"]]
            raw.cmd("CLIENT", "TRACKING", "OFF")

    def test_broadcast(self, shared, resp3):
        resp3.cmd("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "user:", "PREFIX", "obj:")
        with shared.raw() as c:
            c.cmd("SET", "user:1", 1)
            assert resp3.read() == [b"invalidate", [b"user:1"]]
            c.cmd("SET", "none", 1)
            c.cmd("MSET", "obj:1", 1, "user:2", 1)
            got = [resp3.read(), resp3.read()]
            assert [x[1][0] for x in got] == [b"obj:1", b"user:2"], "in the order of the prefixes' texts"
            resp3.quiet(0.05)

    def test_a_broadcast_names_each_key_once_and_in_order(self, shared, resp3):
        resp3.cmd("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "a")
        with shared.raw() as c:
            c.cmd("MULTI")
            for key in ("a2", "a1", "a3", "a1", "b", "a2"):
                c.cmd("INCR", key)
            c.cmd("EXEC")
            assert resp3.read() == [b"invalidate", [b"a1", b"a2", b"a3"]]
            resp3.quiet(0.05)

    def test_a_flush_is_a_null_for_resp2(self, shared, raw):
        with shared.raw() as target:
            number = target.cmd("CLIENT", "ID")
            target.cmd("SUBSCRIBE", "__redis__:invalidate")
            assert raw.cmd("CLIENT", "TRACKING", "ON", "REDIRECT", number) == b"OK"
            assert raw.cmd("FLUSHALL") == b"OK"
            target.exactly(b"*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n$-1\r\n")
            raw.cmd("CLIENT", "TRACKING", "OFF")

    @pytest.mark.parametrize("between, told", [
        (["CLIENT", "ID"], False), (["CLIENT", "TRACKINGINFO"], False), (["PING"], True),
        (["CLIENT", "NOSUCH"], True), (["NOSUCH"], True)])
    def test_caching_is_for_the_next_command_that_is_not_about_the_client(self, shared, resp3, between, told):
        with shared.raw() as c:
            resp3.cmd("CLIENT", "TRACKING", "ON", "OPTOUT")
            assert resp3.cmd("CLIENT", "CACHING", "no") == b"OK"
            resp3.cmd(*between)
            resp3.cmd("GET", "k")
            c.cmd("SET", "k", 1)
            if told:
                assert resp3.read() == [b"invalidate", [b"k"]]
            else:
                resp3.quiet(0.05)

    def test_caching_is_for_a_read_that_blocks_until_it_is_served(self, shared, resp3, raw):
        with shared.raw() as c:
            resp3.cmd("CLIENT", "TRACKING", "ON", "OPTIN")
            resp3.cmd("CLIENT", "CACHING", "yes")
            resp3.send(encode(["XREAD", "BLOCK", 0, "STREAMS", "s", "$"]))
            wait_until(lambda: b"blocked_clients:1" in raw.cmd("INFO", "clients"), what="it waits")
            c.cmd("XADD", "s", "1-1", "a", "b")
            frames = [resp3.read(), resp3.read()]
            assert [b"invalidate", [b"s"]] in frames
            c.cmd("XADD", "s", "1-2", "a", "b")
            assert resp3.read() == [b"invalidate", [b"s"]]

    def test_a_skipped_reply_is_skipped_when_it_comes_late(self, shared, raw):
        with shared.raw() as c:
            for last in (["RPUSH", "late", 1], ["CLIENT", "UNBLOCK", my_id(c)]):
                c.send(encode(["CLIENT", "REPLY", "SKIP"]) + encode(["BLPOP", "late", 0]) + encode(["PING"]))
                wait_until(lambda: b"blocked_clients:1" in raw.cmd("INFO", "clients"), what="it waits")
                assert raw.cmd(*last) == 1
                assert c.read() == b"PONG"
                c.quiet(0.02)

    def test_optin_optout_noloop(self, shared, resp3):
        with shared.raw() as c:
            resp3.cmd("CLIENT", "TRACKING", "ON", "OPTIN")
            resp3.cmd("GET", "a")
            resp3.cmd("CLIENT", "CACHING", "yes")
            resp3.cmd("GET", "b")
            c.cmd("MSET", "a", 1, "b", 1)
            assert resp3.read() == [b"invalidate", [b"b"]]
            resp3.quiet(0.05)
            resp3.cmd("CLIENT", "TRACKING", "OFF")
            resp3.cmd("CLIENT", "TRACKING", "ON", "NOLOOP")
            resp3.cmd("GET", "a")
            resp3.cmd("SET", "a", 2)
            resp3.quiet(0.05)

    def test_expired_and_evicted_keys(self, server):
        with server.raw() as c:
            c.cmd("HELLO", 3)
            c.cmd("CLIENT", "TRACKING", "ON")
            c.atomically(["SET", "k", 1, "PX", 30], ["GET", "k"])
            assert c.read(3) == [b"invalidate", [b"k"]]

    def test_errors(self, raw):
        assert raw.cmd("CLIENT", "CACHING",
                       "yes") == ("ERR CLIENT CACHING can be called only when the client is in "
                                  "tracking mode "
                                                       "with OPTIN or OPTOUT mode enabled")
        assert raw.cmd("CLIENT", "TRACKING", "on", "REDIRECT",
                       9999999) == "ERR The client ID you want redirect to does not exist"
        assert raw.cmd("CLIENT", "TRACKING", "on", "PREFIX",
                       "a") == "ERR PREFIX option requires BCAST mode to be enabled"
        assert raw.cmd("CLIENT", "TRACKING", "on", "BCAST", "PREFIX", "a", "PREFIX", "ab") == (
            "ERR Prefix 'a' overlaps with another provided prefix 'ab'. Prefixes for a single "
            "client must not overlap.")

    def test_trackinginfo(self, raw):
        reply = raw.cmd("CLIENT", "TRACKINGINFO")
        assert dict(zip(reply[::2], reply[1::2])) == {b"flags": [b"off"], b"redirect": -1,
                                                      b"prefixes": []}


@pytest.mark.needs("BLPOP")
class TestUnblock:
    def test_timeout_and_error(self, shared, raw):
        with shared.raw() as c:
            number = my_id(c)
            for how, expected in ((["TIMEOUT"], None), ([], None),
                                  (["ERROR"], "UNBLOCKED client unblocked via CLIENT UNBLOCK")):
                c.send(encode(["BLPOP", "none", 0]))
                wait_until(lambda: shared.info("clients")["blocked_clients"] == "1", 3,
                           what="it waits")
                assert "b" in fields(raw.cmd("CLIENT", "LIST", "ID", number).decode())["flags"]
                assert raw.cmd("CLIENT", "UNBLOCK", number, *how) == 1
                assert c.read() == expected
            assert raw.cmd("CLIENT", "UNBLOCK", number) == 0

    @pytest.mark.parametrize("how", ["UNBLOCK", "REPLICAOF"])
    def test_an_end_with_an_error_is_a_failed_call(self, server, is_ouro, how):
        with server.raw() as a:
            for command in (["BLPOP", "none", 0], ["WAIT", 1, 0], ["XREAD", "BLOCK", 0, "STREAMS", "none", "$"]):
                with server.raw() as c:
                    number = my_id(c)
                    c.send(encode(command))
                    wait_until(lambda: server.info("clients")["blocked_clients"] == "1", 3, what="it waits")
                    a.cmd(*(["CLIENT", "UNBLOCK", number, "ERROR"] if how == "UNBLOCK" else ["REPLICAOF", "127.0.0.1", 1]))
                    assert c.read().startswith("UNBLOCKED ")
                    a.cmd("REPLICAOF", "NO", "ONE")
                if is_ouro or how == "UNBLOCK":     # 7.0 counts the other since 7.2 only
                    stats = server.info("commandstats")["cmdstat_" + command[0].lower()]
                    assert stats.startswith("calls=1,") and stats.endswith("failed_calls=1"), stats

    def test_a_blocked_client_can_be_killed_or_leave(self, shared, raw):
        with shared.raw() as c, shared.raw() as d:
            for x in (c, d):
                x.send(encode(["BLPOP", "none", 0]))
            wait_until(lambda: shared.info("clients")["blocked_clients"] == "2", 3,
                       what="they wait")
        wait_until(lambda: shared.info("clients")["blocked_clients"] == "0", 3, what="nobody waits")
        assert raw.cmd("RPUSH", "none", "x") == 1 and raw.cmd("LLEN", "none") == 1


def test_unblock_of_nobody(raw):
    assert raw.cmd("CLIENT", "UNBLOCK", 9999999) == 0
    assert raw.cmd("CLIENT", "UNBLOCK", "abc") == "ERR value is not an integer or out of range"
    assert raw.cmd("CLIENT", "UNBLOCK", 1,
                   "BAD") == "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"


def test_no_evict_and_no_touch(raw, is_ouro):
    assert raw.cmd("CLIENT", "NO-EVICT", "ON") == b"OK"
    assert raw.cmd("CLIENT", "NO-EVICT", "maybe") == "ERR syntax error"
    reply = raw.cmd("CLIENT", "NO-TOUCH", "ON")
    if not is_ouro and isinstance(reply, Error):
        pytest.skip("older than 7.2")
    raw.cmd("SET", "k", "v")
    pass_time(1.2)
    raw.cmd("GET", "k")
    assert raw.cmd("OBJECT", "IDLETIME", "k") >= 1
    raw.cmd("CLIENT", "NO-TOUCH", "OFF")
    assert raw.atomically(["GET", "k"], ["OBJECT", "IDLETIME", "k"]) == [b"v", 0]


def _many(*words, n=20000, name=b"name-of-something-%d"):
    return encode([*words, *(name % i for i in range(n))])


PREFIXES = [w for i in range(20000) for w in (b"PREFIX", b"prefix-%05d" % i)]

# What makes a client large, each by more than a megabyte.
GREEDY = {
    "a cut bulk": b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$3000000\r\n" + b"x" * 2000000,
    "arguments": b"*1000\r\n$3\r\nDEL\r\n" + (b"$2000\r\n" + b"x" * 2000 + b"\r\n") * 990,
    "a transaction": b"*1\r\n$5\r\nMULTI\r\n" + encode(["SET", "k", "x" * 2000]) * 1000,
    "a transaction of large values": b"*1\r\n$5\r\nMULTI\r\n" + encode(["SET", "k", "x" * 600000]) * 3,
    "watched keys": _many("WATCH"),
    "channels": _many("SUBSCRIBE"),
    "patterns": _many("PSUBSCRIBE"),
    "shard channels": _many("SSUBSCRIBE"),
    "prefixes": encode(["HELLO", 3]) + encode(["CLIENT", "TRACKING", "ON", "BCAST", *PREFIXES]),
    "output": encode(["GET", "big"]) * 1500,
}


@pytest.mark.parametrize("what", GREEDY)
def test_a_client_is_evicted_for(start, what):
    s = start()
    with s.raw() as c, s.raw(rcvbuf=4096) as greedy:
        c.cmd("SET", "big", "x" * 10000)
        number = my_id(greedy)
        greedy.send(GREEDY[what])

        def size():
            text = c.cmd("CLIENT", "LIST", "ID", number).decode()
            return int(fields(text)["tot-mem"]) if text else -1
        wait_until(lambda: size() > 1000000, 10, what="it is large: %d" % size())
        assert c.cmd("CONFIG", "SET", "maxmemory-clients", 1000000) == b"OK"
        wait_until(lambda: size() == -1, 5, what="it is gone")
        assert int(s.info("stats")["evicted_clients"]) == 1
        assert c.cmd("PING") == b"PONG"
    assert "Evicting client: id=%d " % number in s.log()


def test_the_largest_clients_go_and_no_more_than_needed(start):
    s = start()
    with s.raw() as c:
        clients = []
        for size in (100000, 400000, 1600000, 6400000):
            for _ in range(2):
                other = s.raw()
                clients.append((my_id(other), size, other))
                other.send(b"*2\r\n$4\r\nECHO\r\n$%d\r\n" % (size + 1) + b"x" * size)
        protected = clients.pop()
        c.cmd("CLIENT", "NO-EVICT", "on")

        def alive():
            text = c.cmd("CLIENT", "LIST").decode()
            return [n for n, _, _ in clients if "id=%d " % n in text]
        wait_until(lambda: int(s.info("memory")["mem_clients_normal"]) > 16900000, 10, what="all is counted")
        total = int(s.info("memory")["mem_clients_normal"])
        c.cmd("CONFIG", "SET", "maxmemory-clients", total - 1000000)
        wait_until(lambda: len(alive()) < 7, 5, what="one goes")
        assert alive() == [n for n, size, _ in clients if size < 6400000], "the largest alone"
        c.cmd("CONFIG", "SET", "maxmemory", 100 << 20)
        c.cmd("CONFIG", "SET", "maxmemory-clients", "10%")
        pass_time(0.3)
        assert len(alive()) == 6, "10 MB hold them"
        total = int(s.info("memory")["mem_clients_normal"])
        c.cmd("CONFIG", "SET", "maxmemory-clients", total - 3000000)
        wait_until(lambda: len(alive()) < 5, 5, what="two go")
        assert alive() == [n for n, size, _ in clients if size < 1600000]
        c.cmd("CONFIG", "SET", "maxmemory-clients", 1)
        wait_until(lambda: not alive(), 5, what="all go")
        text = c.cmd("CLIENT", "LIST").decode()
        assert "id=%d " % protected[0] not in text and "id=%d " % my_id(c) in text


def test_killing_a_client_that_is_being_served(shared):
    """Commands behind the kill of one's own connection are not run."""
    with shared.raw() as c:
        c.send(encode(["CLIENT", "KILL", "ID", my_id(c), "SKIPME", "no"]) +
               encode(["SET", "after", 1]))
        try:
            c.read()
            c.is_closed()
        except Closed:
            pass
    with shared.raw() as c:
        assert c.cmd("EXISTS", "after") == 0
