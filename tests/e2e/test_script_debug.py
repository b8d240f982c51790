"""SCRIPT DEBUG: the debugger of scripts, with the replies that redis-cli --ldb shows, and what others see of a session."""

import contextlib
import subprocess

import pytest

from cluster import REDIS_CLI
from harness import Closed, Error, encode, wait_until
from replication_harness import FAST, caught_up, of_master

SCRIPT = b"""local first = {1, {a = 'b'}}
local function add(y)
  local z = y + 1
  return z
end
local sum = add(4)
local n = redis.call('incr', KEYS[1])
redis.debug('n is', n)
redis.breakpoint()
return {sum, n}"""
STEP = "* Stopped at %d, stop reason = step over"


@contextlib.contextmanager
def session(server, mode, script=SCRIPT, args=(1, "n")):
    """A connection that stands at the first line; ask(command) gives its lines."""
    with server.raw() as c:
        assert c.cmd("SCRIPT", "DEBUG", mode) == b"OK"

        def ask(*words):
            return [line.decode() for line in c.cmd(*words)]
        c.ask = ask
        c.first = ask("EVAL", script, *args)
        yield c


def ends(c, reply):
    """The script's reply comes last, and the connection closes."""
    assert c.read() == reply
    assert c.is_closed()


def test_a_session_step_by_step(shared):
    with session(shared, "YES") as c:
        assert c.first == [STEP % 1, "-> 1   local first = {1, {a = 'b'}}"]
        assert c.ask("print") == ["No local variables in the current context."]
        for command, line in (("s", 5), ("next", 6), ("step", 3)):
            assert c.ask(command)[0] == STEP % line
        assert c.ask("trace") == ["In add:", "-> 3     local z = y + 1", "From top level:", "   6   local sum = add(4)"]
        assert c.ask("p") == ["<value> y = 4"]
        assert c.ask("p", "first") == ['<value> {1; {["a"]="b"}}']
        assert c.ask("p", "KEYS") == ['<value> {"n"}'] and c.ask("p", "none") == ["No such variable."]
        assert c.ask("b", "7") == ["   6   local sum = add(4)", "  #7   local n = redis.call('incr', KEYS[1])",
                                   "   8   redis.debug('n is', n)"]
        assert c.ask("c") == ["* Stopped at 7, stop reason = break point", "->#7   local n = redis.call('incr', KEYS[1])"]
        assert c.ask("s") == ["<redis> incr n", "<reply> 1", STEP % 8, "-> 8   redis.debug('n is', n)"]
        assert c.ask("list", "1", "1") == ["   1   local first = {1, {a = 'b'}}", "   2   local function add(y)"]
        assert c.ask("c") == ['<debug> line 8: "n is", 1', "* Stopped at 10, stop reason = redis.breakpoint() called",
                              "-> 10  return {sum, n}"]
        assert c.ask("c") == ["<endsession>"]
        ends(c, [5, 1])


@pytest.mark.parametrize("command, lines", [
    pytest.param("b", ["No breakpoints set. 'break 5' would set one at line 5."], marks=pytest.mark.ouro_only),
    ("b 99", ["Wrong line number."]),
    ("b x", ["Invalid argument:'x'"]), ("b -2", ["No breakpoint in the specified line."]), ("b 0", ["All breakpoints removed."]),
    ("e 1 + 1", ["<retval> 2"]), ("eval return 'a'", ['<retval> "a"']), ("e x =", ["<error> ldb_eval:1: unexpected symbol near '<eof>'"]),
    ("redis set a 1", ["<redis> set a 1", '<reply> "+OK"']), ("r get none", ["<redis> get none", "<reply> NULL"]),
    ("r nosuch", ["<redis> nosuch", "<error> Unknown Redis command called from script"]),
    ("m", ["<value> replies are truncated at 256 bytes."]), ("maxlen 0", ["<value> replies are unlimited."]),
    ("nosuch", ["<error> Unknown Redis Lua debugger command or wrong number of arguments."]),
    ("whole", ["-> 1   " + SCRIPT.decode().split("\n")[0]] +
     ["   %-3d %s" % (i, line) for i, line in enumerate(SCRIPT.decode().split("\n")[1:], 2)]),
])
def test_commands(shared, command, lines):
    with session(shared, "YES") as c:
        assert c.ask(*command.split(" ")) == lines


def test_long_values_are_cut(shared):
    with session(shared, "YES", b"local s = 1") as c:
        text, hint = c.ask("e", "return string.rep('x', 1000)")
        assert text == "<retval> \"" + "x" * 246 + " ..." and hint.startswith("<hint>")
        c.ask("maxlen", "0")
        assert c.ask("e", "return string.rep('x', 1000)") == ['<retval> "%s"' % ("x" * 1000)]


def test_changes_of_a_forked_session_are_lost_and_nobody_waits(start):
    master = start([*FAST, "--appendonly", "yes"])
    replica = start([*FAST, *of_master(master.port)])
    caught_up(master, replica)
    with session(master, "YES") as c, session(master, "YES") as second, master.raw() as other:
        assert other.cmd("SET", "n", 7) == b"OK"
        assert c.ask("r", "set", "mine", "1")[-1] == '<reply> "+OK"' and other.cmd("EXISTS", "mine") == 0
        assert second.ask("r", "get", "mine")[-1] == "<reply> NULL"
        c.ask("c"), c.ask("c")
        ends(c, [5, 1])
        assert other.cmd("GET", "n") == b"7"
        caught_up(master, replica)
        with replica.raw() as r:
            assert r.cmd("KEYS", "*") == [b"n"] == other.cmd("KEYS", "*")
        assert other.cmd("DEBUG", "LOADAOF") == b"OK" and other.cmd("KEYS", "*") == [b"n"]


def flush_in_forked_session(server):
    with session(server, "YES", b"redis.call('flushall') return redis.call('dbsize')", (0,)) as c:
        assert c.ask("c") == ["<endsession>"]
        ends(c, 0)


def test_flushall_in_a_forked_session_keeps_the_rdb_file(start):
    server = start(["--save", "3600 1"])
    with server.raw() as c:
        assert c.cmd("SET", "n", 7) == b"OK" and c.cmd("SAVE") == b"OK"
        flush_in_forked_session(server)
        assert c.cmd("DEBUG", "RELOAD", "NOSAVE") == b"OK"
        assert c.cmd("GET", "n") == b"7"


@pytest.mark.parametrize("method", ["fork", "walk"])
def test_flushall_in_a_forked_session_does_not_cancel_a_save(start, method):
    server = start(["--snapshot-method", method, "--rdb-key-save-delay", "100000000"])
    with server.raw() as c:
        assert c.cmd("DEBUG", "POPULATE", 1000) == b"OK"
        assert c.cmd("BGSAVE") == b"Background saving started"
        flush_in_forked_session(server)
        assert b"rdb_bgsave_in_progress:1" in c.cmd("INFO", "persistence")
        if method == "walk":  # A forked save cannot be sped up.
            server.config_set("rdb-key-save-delay", "0")
            wait_until(lambda: b"rdb_bgsave_in_progress:0" in c.cmd("INFO", "persistence"))
            assert b"rdb_last_bgsave_status:ok" in c.cmd("INFO", "persistence")


def test_others_wait_for_a_synchronous_session_and_its_changes_stay(shared):
    with shared.raw() as other, session(shared, "SYNC") as c:
        other.send(encode(["GET", "n"]))
        c.ask("c")
        other.quiet()
        assert c.ask("c") == ["<endsession>"]
        ends(c, [5, 1])
        assert other.read() == b"1"


@pytest.mark.parametrize("mode, n", [("YES", None), ("SYNC", b"1")])
def test_the_user_goes_away(shared, mode, n):
    with session(shared, mode):
        pass
    with shared.raw() as other:
        assert other.cmd("GET", "n") == n, "a synchronous session runs to its end"


@pytest.mark.ouro_only
@pytest.mark.parametrize("code", [None, "while true do end", "string.find(string.rep('a', 300), '.-.-.-.-.-.-b')"])
def test_a_loop_without_its_user_can_be_killed(server, code):
    server.config_set("busy-reply-threshold", 50)
    with session(server, "SYNC", b"while true do end", (0,)) as c:
        if code:
            c.send(encode(["eval", code]))
            server.wait_log("Slow script detected")
    with server.raw() as other:
        wait_until(lambda: isinstance(other.cmd("PING"), Error))
        assert other.cmd("SCRIPT", "KILL") == b"OK"
        wait_until(lambda: other.cmd("PING") == b"PONG")


@pytest.mark.parametrize("script", [
    b"while true do end",
    pytest.param(b"while true do pcall(function() while true do end end) end", marks=pytest.mark.ouro_only)])
def test_a_loop_stops_by_itself_and_aborting_ends_it(server, script):
    server.config_set("busy-reply-threshold", 50)
    with session(server, "YES", script, (0,)) as c:
        assert c.ask("c")[0] == "* Stopped at 1, stop reason = timeout reached, infinite loop?"
        assert c.ask("abort") == ["<endsession>"]
        assert c.read().startswith("ERR script aborted for user request script: ")


def test_what_is_no_session(server):
    with server.raw() as c:
        assert c.cmd("SCRIPT", "DEBUG", "x") == "ERR Use SCRIPT DEBUG YES/SYNC/NO"
        c.cmd("SCRIPT", "DEBUG", "YES")
        assert c.cmd("EVALSHA", "f" * 40, 0) == "ERR Please use EVAL instead of EVALSHA for debugging"
        assert c.cmd("PING") == b"PONG" and c.cmd("SCRIPT", "DEBUG", "NO") == b"OK" and c.cmd("EVAL", "return 1", 0) == 1
        for script, keys, error in (("x x", 0, "ERR Error compiling script"), ("return 1", "x", "ERR value is not an integer")):
            with server.raw() as other:
                other.cmd("SCRIPT", "DEBUG", "YES")
                assert other.cmd("EVAL", script, keys) == [b"<endsession>"]
                reply = other.read()
                assert isinstance(reply, Error) and reply.startswith(error) and other.is_closed()


@pytest.mark.parametrize("mode", ["YES", pytest.param("SYNC", marks=pytest.mark.ouro_only)])
def test_the_server_ends_amid_a_session(server, mode):
    with session(server, mode) as c:
        server.send_signal(15)
        assert server.wait_exit() == 0
        with contextlib.suppress(Closed):
            c.read_all()


@pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")
@pytest.mark.parametrize("option, end, n", [("--ldb", "dataset changes rolled back", None), ("--ldb-sync-mode", "session ended", b"2")])
def test_redis_cli(shared, tmp_path, option, end, n):
    (tmp_path / "script.lua").write_bytes(SCRIPT + b"\n")
    run = subprocess.run([REDIS_CLI, "-p", str(shared.port), option, "--eval", str(tmp_path / "script.lua"), "n"],
                         input=b"next\nprint\nrestart\ncontinue\nprint sum\ncontinue\nquit\n", stdout=subprocess.PIPE,
                         timeout=20, check=True)
    out = run.stdout.decode()
    assert out.count("* Stopped at 1, ") == 2 and "<value> 5" in out and end in out
    with shared.raw() as c:
        wait_until(lambda: c.cmd("GET", "n") == n)


@pytest.mark.ouro_only
def test_a_session_that_began_while_its_input_was_not_read_ends_with_its_client(start):
    server = start(["--maxmemory", "1gb"])
    with server.raw() as other:
        with server.raw() as c:
            assert c.cmd("SCRIPT", "DEBUG", "SYNC") == other.cmd("CLIENT", "PAUSE", 60000, "WRITE") == b"OK"
            c.send(encode(["EVAL", "return 1", 0]) + b"PING\r\n" * 12000)
            c.quiet(0.3)
            assert other.cmd("CLIENT", "UNPAUSE") == b"OK" and c.read()[0] == (STEP % 1).encode()
        assert other.cmd("PING") == b"PONG"
