"""COMMANDLOG: slow commands, large requests and large replies. Valkey 9.1 (OURO_SERVER) behaves the same, except that
it adds the reply size of a command in EXEC to the commands after it."""

import pytest

from harness import encode, wait_until


@pytest.fixture
def log(start):
    """A function that gives [argv, value] of the entries of a log, the oldest first, and empties it."""
    server = start()
    with server.raw() as c:
        def entries(which):
            found = [[[arg.decode() for arg in e[3]], e[2]] for e in c.cmd("COMMANDLOG", "GET", -1, which)]
            assert c.cmd("COMMANDLOG", "LEN", which) >= len(found)
            assert c.cmd("COMMANDLOG", "RESET", which) == b"OK"
            return found[::-1]
        entries.server = server
        yield entries


def test_a_megabyte_is_large(log):
    size, header = 1 << 20, len("$1048576\r\n\r\n")
    with log.server.raw() as c:
        c.cmd("SET", "small", "x" * 1000)
        assert c.cmd("SET", "k", "x" * size) == b"OK"
        c.send(encode(["GET", "small"]) * 3 + encode(["GET", "k"]) + encode(["GET", "small"]) * 40)
        assert [len(c.read()) for _ in range(44)] == [1000] * 3 + [size] + [1000] * 40
        many = c.cmd("MGET", *["small"] * 1100)
        assert len(many) == 1100
    requests, replies = log("large-request"), log("large-reply")
    assert [(argv[:2], value) for argv, value in requests] == [(["SET", "k"], size + header + len("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n"))]
    assert requests[0][0][2] == "x" * 128 + "... (1048448 more bytes)"
    assert [(argv[:2], value) for argv, value in replies] == [
        (["GET", "k"], size + header), (["MGET", "small"], len("*1100\r\n") + 1100 * (1000 + len("$1000\r\n\r\n")))]


def test_low_limits(log):
    log.server.config_set("commandlog-request-larger-than", 60, "commandlog-reply-larger-than", 30)
    with log.server.raw() as c:
        c.cmd("SET", "k", "v" * 40)         # 67 bytes
        c.cmd("GET", "k")                   # 47 in the reply
        c.cmd("PING")
        assert [["SET", "k", "v" * 40], 67] in log("large-request")
        assert [["GET", "k"], 47] in log("large-reply")
        for request in (["MULTI"], ["GET", "k"], ["PING"], ["EXEC"]):
            c.cmd(*request)
        assert [argv for argv, _ in log("large-reply") if argv[0] != "COMMANDLOG"] == [["GET", "k"]]
        c.cmd("AUTH", "nobody", "x" * 50)
        assert [argv for argv, _ in log("large-request") if argv[0] != "COMMANDLOG"] == [["AUTH", "(redacted)", "(redacted)"]]


def test_the_slow_log_is_one_of_them(log):
    log.server.config_set("slowlog-log-slower-than", 0, "commandlog-slow-execution-max-len", 3)
    with log.server.raw() as c:
        for _ in range(5):
            c.cmd("PING")
        assert c.cmd("SLOWLOG", "LEN") == 3 == c.cmd("COMMANDLOG", "LEN", "slow")
        assert log.server.config("slowlog-max-len") == "3"
        assert log.server.config("commandlog-execution-slower-than") == "0"
        log.server.config_set("commandlog-execution-slower-than", -1)
        assert c.cmd("SLOWLOG", "RESET") == b"OK"
        assert log("slow") == []


def test_lengths_and_switching_off(log):
    log.server.config_set("commandlog-reply-larger-than", 0, "commandlog-large-reply-max-len", 2)
    with log.server.raw() as c:
        for _ in range(5):
            c.cmd("PING")
        assert c.cmd("COMMANDLOG", "LEN", "large-reply") == 2
        log.server.config_set("commandlog-reply-larger-than", -1)
        log("large-reply")
        c.cmd("PING")
        assert log("large-reply") == []


def test_errors(raw):
    kind = "ERR type should be one of the following: slow, large-request, large-reply"
    assert raw.cmd("COMMANDLOG", "GET", 1, "other") == raw.cmd("COMMANDLOG", "LEN", "x") == raw.cmd("COMMANDLOG", "RESET", "x") == kind
    assert raw.cmd("COMMANDLOG", "GET", -2, "slow") == "ERR count should be greater than or equal to -1"
    assert raw.cmd("COMMANDLOG", "GET", 1) == "ERR wrong number of arguments for 'commandlog|get' command"


def test_script_show(shared, raw):
    sha = raw.cmd("SCRIPT", "LOAD", "return 'shown'")
    assert raw.cmd("SCRIPT", "SHOW", sha) == raw.cmd("SCRIPT", "SHOW", sha.upper()) == b"return 'shown'"
    raw.cmd("SCRIPT", "FLUSH")
    wait_until(lambda: raw.cmd("SCRIPT", "SHOW", sha) == "NOSCRIPT No matching script.", what="the script is gone")
