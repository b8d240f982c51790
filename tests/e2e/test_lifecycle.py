"""Signals, SHUTDOWN, crash reports and CONFIG REWRITE: how a server ends and what it leaves."""

import os
import re
import shutil
import signal
import time
from pathlib import Path

import pytest

from harness import BINARY, Error, encode, pass_time, wait_until
from procfs import is_stopped, threads_of


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signals_end_the_server(start, number):
    s = start()
    with s.raw() as c:
        c.cmd("SET", "k", "v")
    s.send_signal(number)
    assert s.wait_exit() == 0
    log = s.log()
    assert "Received %s scheduling shutdown" % signal.Signals(number).name in log
    assert "User requested shutdown" in log and re.search(r"ready to exit, bye bye", log)
    assert not os.path.exists(os.path.join(s.dir, "dump.rdb")), "save '' means no RDB at exit"


@pytest.mark.ouro_only
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGUSR1])
def test_a_signal_to_a_saving_child_leaves_the_last_snapshot_intact(start, number):
    s = start(["--snapshot-method", "fork"])
    with s.raw() as c:
        c.cmd("DEBUG", "POPULATE", 300)
        assert c.cmd("SAVE") == b"OK"
        c.cmd("CONFIG", "SET", "rdb-key-save-delay", 10_000)
        c.cmd("BGSAVE")
        name, = wait_until(lambda: [name for name in os.listdir(s.dir) if name.startswith("temp-")])
        os.kill(int(re.search(r"\d+", name)[0]), number)
        wait_until(lambda: s.info("persistence")["rdb_bgsave_in_progress"] == "0")
        assert "terminated by signal %d" % number in s.log()
        assert c.cmd("DEBUG", "RELOAD", "NOSAVE") == b"OK" and c.cmd("DBSIZE") == 300


def test_shutdown_options(start):
    s = start()
    with s.raw() as c:
        assert c.cmd("SHUTDOWN", "BAD") == "ERR syntax error"
        assert c.cmd("SHUTDOWN", "SAVE", "NOSAVE") == "ERR syntax error"
        assert c.cmd("SHUTDOWN", "ABORT") == "ERR No shutdown in progress."
        c.send(encode(["SHUTDOWN", "NOSAVE", "NOW", "FORCE"]))
        assert c.read_all() == b""
    assert s.wait_exit() == 0


def test_shutdown_flushes_replies_of_others(start):
    s = start()
    with s.raw() as a, s.raw() as b:
        b.send(encode(["PING"]))
        assert b.read() == b"PONG"
        a.send(encode(["SHUTDOWN", "NOSAVE"]))
        assert b.is_closed() and a.is_closed()
    assert s.wait_exit() == 0


def test_sighup_and_sigpipe_are_ignored(start):
    s = start()
    s.send_signal(signal.SIGHUP)
    s.send_signal(signal.SIGPIPE)
    pass_time(0.1)      # The server must not exit during this time.
    with s.raw() as c:
        assert c.cmd("PING") == b"PONG"


def test_stop_and_continue(start):
    s = start()
    with s.raw() as c:
        c.cmd("SET", "k", "v")
        s.send_signal(signal.SIGSTOP)
        c.send(encode(["GET", "k"]))
        pass_time(0.3)
        s.send_signal(signal.SIGCONT)
        assert c.read() == b"v"


def signal_while_idle(server, number):
    """Delivers the signal while the event loop waits. At another instruction, a queue can be half updated or the allocator's lock can
    be held, and the crash report then ends early."""
    waits = "426", "232", "22"   # io_uring_enter, epoll_wait on x86-64, and epoll_pwait on ARM64

    def stop_in_the_wait():
        server.send_signal(signal.SIGSTOP)
        wait_until(lambda: is_stopped(server.pid), what="the server stops")
        if Path("/proc/%d/syscall" % server.pid).read_text("ascii").split()[0] in waits:
            return True
        server.send_signal(signal.SIGCONT)
        return False

    wait_until(stop_in_the_wait, what="the server is idle")
    server.send_signal(number)
    server.send_signal(signal.SIGCONT)


@pytest.mark.crashes
@pytest.mark.ouro_only
@pytest.mark.parametrize("how", ["SIGSEGV", "SIGABRT", "DEBUG"])
def test_a_crash_leaves_a_report(start, how):
    s = start()
    s.may_report = True
    with s.raw() as c:
        c.cmd("CLIENT", "SETNAME", "the-client")
        if how == "DEBUG":
            c.send(encode(["DEBUG", "SEGFAULT"]))
            assert c.is_closed(10)
        else:
            signal_while_idle(s, getattr(signal, how))
        code = s.wait_exit()
    assert code != 0
    log = s.output()
    assert "BUG REPORT START" in log and "STACK TRACE" in log
    assert "crashed by signal" in log
    for part in ("[INFO]", "[Connections]", "[Directives]", "No faulty RAM was found", "BUG REPORT END"):
        assert part in log, part
    assert "name=*redacted*" in log and "the-client" not in log
    if how == "DEBUG":
        assert "Cause: SIGSEGV, fault at address 0x" in log and '2 words: "DEBUG" (redacted)' in log
        assert re.search(r"^#0  ouro-server\+0x[0-9a-f]+ debug", log, re.M), "the trace starts at the fault"
    else:
        assert "Cause: %s, sent by process %d " % (how, os.getpid()) in log


@pytest.mark.crashes
def test_the_memory_test_of_a_crash_report_survives_preemption(start):
    s = start()
    s.may_report = True
    cpus = os.sched_getaffinity(0)
    try:
        for pid in s.pid, 0:
            os.sched_setaffinity(pid, {min(cpus)})
        os.setpriority(os.PRIO_PROCESS, s.pid, 5)
        signal_while_idle(s, signal.SIGSEGV)
        wait_until(lambda: s.process.poll() is not None, 60, 0.00001, "the server exits")   # Each wakeup preempts it.
    finally:
        os.sched_setaffinity(0, cpus)
    assert s.wait_exit() != 0 and "BUG REPORT END" in s.output()


@pytest.mark.crashes
def test_a_crash_without_a_memory_test_or_a_report(start):
    for directive, expected in (("crash-memcheck-enabled", True), ("crash-log-enabled", False)):
        s = start(["--" + directive, "no"])
        s.may_report = True
        signal_while_idle(s, signal.SIGSEGV)
        assert s.wait_exit() != 0
        assert ("BUG REPORT END" in s.output()) == expected
        assert "[RAM check]" not in s.output()


@pytest.mark.crashes
@pytest.mark.ouro_only
@pytest.mark.parametrize("how", ["ASSERT", "PANIC"])
def test_debug_assert_and_panic(start, how):
    s = start()
    s.may_report = True
    with s.raw() as c:
        c.send(encode(["DEBUG", how]))
        assert c.is_closed(10)
    assert s.wait_exit() != 0
    marker = "ASSERTION FAILED" if how == "ASSERT" else "Guru Meditation"
    assert re.search(marker + r".*\nCause: \S+\.c:\d+: .", s.output())
    assert re.search(r"^#\d+ +ouro-server\S+ debug_%s" % how.lower(), s.output(), re.M), "not the function after it"


def test_the_watchdog_shows_where_the_loop_hangs(start):
    s = start()
    s.may_report = True
    with s.raw() as c:
        c.cmd("CONFIG", "SET", "watchdog-period", 200)
        c.cmd("DEBUG", "SLEEP", "0.6")
        assert "WATCHDOG TIMER EXPIRED" in s.log() and "STACK TRACE" in s.log()
        assert "debugCommand" in s.log(), "the command that keeps the loop is in it, by the name that suites look for"
        c.cmd("CONFIG", "SET", "watchdog-period", 0)
        times = s.log().count("WATCHDOG TIMER EXPIRED")
        c.cmd("DEBUG", "SLEEP", "0.6")
        assert s.log().count("WATCHDOG TIMER EXPIRED") == times, "it is off"
        assert c.cmd("PING") == b"PONG"


@pytest.mark.slow
def test_the_watchdog_is_silent_while_idle_and_reports_every_stall(start):
    s = start(["--watchdog-period", 1000])
    s.may_report = True
    with s.raw() as c:
        assert c.cmd("BLPOP", "nothing", 1.5) is None
        assert "WATCHDOG TIMER EXPIRED" not in s.log()
        for stalls in 1, 2:
            c.cmd("DEBUG", "SLEEP", "1.2")
            assert s.log().count("WATCHDOG TIMER EXPIRED") == stalls
            assert c.cmd("BLPOP", "nothing", 0.15) is None      # until the next timer tick


@pytest.mark.parametrize("period", [0, 500])
def test_sigalrm_by_hand_shows_what_the_loop_does(start, period):
    """Redis 7.0 knows the watchdog only; later ones answer a kill -ALRM at any time."""
    s = start(["--watchdog-period", period])
    s.may_report = True
    for _ in range(3):
        before = s.log().count("STACK TRACE")
        s.send_signal(signal.SIGALRM)
        wait_until(lambda n=before: s.log().count("STACK TRACE") > n, 10, what="a stack trace")
    assert "Received SIGALRM" in s.log()
    with s.raw() as c:
        assert c.cmd("PING") == b"PONG"


def _oom_score(s):
    with open("/proc/%d/oom_score_adj" % s.pid, encoding="ascii") as f:
        return int(f.read())


def test_the_oom_score_is_left_alone_unless_asked_for(server):
    """Service managers and container runtimes set it, also later."""
    def put(value):
        with open("/proc/%d/oom_score_adj" % server.pid, "w", encoding="ascii") as f:
            f.write(str(value))
    with server.raw() as c:
        put(300)
        c.cmd("CONFIG", "SET", "oom-score-adj-values", "1 2 3")
        c.cmd("REPLICAOF", "127.0.0.1", 1)
        c.cmd("REPLICAOF", "NO", "ONE")
        assert _oom_score(server) == 300
        c.cmd("CONFIG", "SET", "oom-score-adj", "relative")
        assert _oom_score(server) == 301
        c.cmd("CONFIG", "SET", "oom-score-adj", "no")
        assert _oom_score(server) == 300


def test_the_oom_score_follows_its_directives(start):
    s = start()
    base = _oom_score(s)
    with s.raw() as c:
        assert c.cmd("CONFIG", "SET", "oom-score-adj", "relative", "oom-score-adj-values", "5 10 20") == b"OK"
        assert _oom_score(s) == base + 5
        assert c.cmd("CONFIG", "SET", "oom-score-adj", "absolute", "oom-score-adj-values", "7 8 9") == b"OK"
        assert _oom_score(s) == 7
        assert c.cmd("REPLICAOF", "127.0.0.1", 1) == b"OK"
        assert _oom_score(s) == 8
        assert c.cmd("REPLICAOF", "NO", "ONE") == b"OK"
        assert _oom_score(s) == 7
        for bad in ("1 2", "1 2 3000", "a b c", "30 20 10"):
            before = s.config("oom-score-adj-values")
            reply = c.cmd("CONFIG", "SET", "oom-score-adj-values", bad)
            if bad == "30 20 10":       # only warned of
                assert reply == b"OK"
                continue
            assert isinstance(reply, Error), bad
            assert s.config("oom-score-adj-values") == before
        assert c.cmd("CONFIG", "SET", "oom-score-adj", "no") == b"OK"
        assert _oom_score(s) == base


@pytest.mark.crashes
def test_no_report_when_it_is_switched_off(start):
    s = start(["--crash-log-enabled", "no"])
    s.may_report = True
    s.send_signal(signal.SIGSEGV)
    assert s.wait_exit() == -signal.SIGSEGV
    assert "STACK TRACE" not in s.output()


@pytest.mark.parametrize("how", ["RESTART", "CRASH-AND-RECOVER"])
def test_the_process_begins_anew_in_its_place(start, how):
    s = start(conf="port {port}\nbind 127.0.0.1\ndir {dir}\nsave 3600 1000\nenable-debug-command yes\nhz 10\n",
              plain_args=True)
    pid, run_id = s.pid, s.info("server")["run_id"]
    s.config_set("hz", 77)
    fds = _open_files(s)
    with s.raw() as c:
        c.cmd("SET", "k", "v")
        c.send(encode(["DEBUG", how, 100]))
        assert c.is_closed()
    s.wait_ready()
    assert s.pid == pid and s.alive() and s.info("server")["run_id"] != run_id
    wait_until(lambda: _open_files(s) <= fds, 5, what="nothing of the old process stays open")
    graceful = how == "RESTART"
    assert s.config("hz") == ("77" if graceful else "10")
    with s.raw() as c:
        assert c.cmd("GET", "k") == (b"v" if graceful else None)
    assert s.log().count("Ready to accept connections") == 2
    s.stop(signal.SIGTERM)
    s.may_die = True


def _open_files(s):
    return len(os.listdir("/proc/%d/fd" % s.pid))


def test_a_restart_that_fails_leaves_the_server_as_it_was(start, tmp_path):
    program = tmp_path / "server"
    shutil.copy(BINARY, program)
    s = start(launcher=["/bin/sh", "-c", "shift; exec %s \"$@\"" % program, "sh"])
    os.unlink(program)
    with s.raw() as c:
        assert c.cmd("SET", "k", "v") == b"OK"
        assert c.cmd("DEBUG", "RESTART") == "ERR failed to restart the server. Check server logs."
        assert c.cmd("GET", "k") == b"v"
    assert "Cannot restart the server: No such file or directory" in s.log()


REWRITTEN = """\
# the head comment

port {port}
bind 127.0.0.1
dir {dir}
save ""
# about hz
hz 10
maxclients 100
# the tail comment
"""


def test_config_rewrite_keeps_what_is_there(start):
    s = start(conf=REWRITTEN, plain_args=True)
    s.config_set("hz", 77)
    s.config_set("timeout", 5)
    s.config_set("slowlog-max-len", 128)
    with s.raw() as c:
        assert c.cmd("CONFIG", "REWRITE") == b"OK"
    lines = open(s.conf_path, encoding="utf-8").read().split("\n")
    assert lines[0] == "# the head comment"
    assert "# about hz" in lines and lines[lines.index("# about hz") + 1] == "hz 77"
    assert "timeout 5" in lines and "maxclients 100" in lines
    assert not any(line.startswith("slowlog-max-len")
                   for line in lines), "unchanged defaults are not written"
    assert len([line for line in lines if line.startswith("bind ")]) == 1
    s.send_signal(signal.SIGTERM)
    s.wait_exit()
    s.start()
    s.may_die = False
    assert (s.config("hz"), s.config("timeout"), s.config("maxclients")) == ("77", "5", "100")


def test_config_rewrite_does_not_let_the_file_grow(start):
    s = start(conf=REWRITTEN, plain_args=True)
    s.config_set("save", "100 10 60 1000")
    s.config_set("client-output-buffer-limit", "pubsub 1mb 512kb 20")
    s.config_set("notify-keyspace-events", "KEA")
    texts = []
    for _ in range(3):
        with s.raw() as c:
            assert c.cmd("CONFIG", "REWRITE") == b"OK"
        texts.append(open(s.conf_path, encoding="utf-8").read())
    lines = [len([line for line in text.split("\n") if line]) for text in texts]
    assert lines[2] <= lines[0] + 2 and lines[0] <= len(REWRITTEN.split("\n")) + 8
    assert "save 100 10" in texts[0] and "60 1000" in texts[0]
    s.send_signal(signal.SIGTERM)
    s.wait_exit()
    s.start()
    s.may_die = False
    assert s.config("save") == "100 10 60 1000"
    assert set(s.config("notify-keyspace-events")) == set("AKE")


def test_config_rewrite_of_values_that_need_quotes(start):
    s = start(conf=REWRITTEN, plain_args=True)
    odd = b"a b\t\"'\\\x01\xc3\xa9"
    with s.raw() as c:
        assert c.cmd("CONFIG", "SET", "requirepass", odd) == b"OK"
        assert c.cmd("AUTH", odd) == b"OK"
        assert c.cmd("CONFIG", "REWRITE") == b"OK"
    s.send_signal(signal.SIGTERM)
    s.wait_exit()
    s.start()
    s.may_die = False
    with s.raw() as c:
        assert c.cmd("AUTH", odd) == b"OK"


def test_config_rewrite_without_a_file(start):
    s = start()
    with s.raw() as c:
        assert c.cmd("CONFIG", "REWRITE") == "ERR The server is running without a config file"


def test_config_rewrite_is_all_or_nothing(start):
    """A rewrite that cannot be written leaves the old file. The folder is made unusable for a
    new file."""
    if os.geteuid() == 0:
        # root writes anywhere: take the folder away instead
        s = start(conf=REWRITTEN, plain_args=True)
        s.config_set("hz", 55)
        hidden = s.conf_path + ".d"
        os.rename(s.conf_path, hidden)
        os.mkdir(s.conf_path)
        with s.raw() as c:
            reply = c.cmd("CONFIG", "REWRITE")
        assert isinstance(reply, Error) and reply.startswith("ERR Rewriting config file: "), reply
        assert {f for f in os.listdir(s.dir) if f.startswith("ouro.conf")} == {"ouro.conf",
            "ouro.conf.d"}
        os.rmdir(s.conf_path)
        os.rename(hidden, s.conf_path)
        assert open(s.conf_path, encoding="utf-8").read() == REWRITTEN.format(port=s.port,
            dir=s.dir)
        return
    s = start(conf=REWRITTEN, plain_args=True)
    os.chmod(s.dir, 0o500)
    try:
        s.config_set("hz", 55)
        with s.raw() as c:
            assert isinstance(c.cmd("CONFIG", "REWRITE"), Error)
        assert open(s.conf_path, encoding="utf-8").read() == REWRITTEN.format(port=s.port,
            dir=s.dir)
    finally:
        os.chmod(s.dir, 0o700)


def test_config_rewrite_of_every_value(start):
    """CONFIG GET *, set each back, rewrite, restart: the same values again."""
    s = start(conf=REWRITTEN, plain_args=True)
    with s.raw() as c:
        reply = c.cmd("CONFIG", "GET", "*")
        before = dict(zip(reply[::2], reply[1::2]))
        refused = {}
        for name, value in before.items():
            got = c.cmd("CONFIG", "SET", name, value)
            if got != b"OK":
                refused[name] = got
        for name, text in refused.items():
            assert "immutable" in text or "protected" in text or name in (
                b"oom-score-adj", b"oom-score-adj-values", b"bind-source-addr",
                b"jemalloc-bg-thread"), (name, text)
        assert c.cmd("CONFIG", "REWRITE") == b"OK"
    s.send_signal(signal.SIGTERM)
    s.wait_exit()
    s.start()
    s.may_die = False
    with s.raw() as c:
        reply = c.cmd("CONFIG", "GET", "*")
        after = dict(zip(reply[::2], reply[1::2]))
    assert before == after


def test_debug_sleep_blocks_everybody(server):
    with server.raw() as a, server.raw() as b:
        began = time.monotonic()
        a.send(encode(["DEBUG", "SLEEP", "0.3"]))
        pass_time(0.05)
        assert b.cmd("PING") == b"PONG"
        assert time.monotonic() - began >= 0.28
        assert a.read() == b"OK"


def test_debug_needs_permission(start):
    s = start(["--enable-debug-command", "no"])
    with s.raw() as c:
        assert c.cmd("DEBUG", "SLEEP", 0).startswith("ERR DEBUG command not allowed.")
        assert c.cmd("CONFIG", "SET", "dir", "/tmp") == (
            "ERR CONFIG SET failed (possibly related to argument 'dir') - can't set protected "
            "config")
    s = start(["--enable-debug-command", "local", "--enable-protected-configs", "yes"])
    with s.raw() as c:
        assert c.cmd("DEBUG", "SLEEP", 0) == b"OK"
        assert c.cmd("CONFIG", "SET", "dir", s.dir) == b"OK"
        assert c.cmd("CONFIG", "SET", "dir", "/nonexistent/x").startswith("ERR CONFIG SET failed")
        assert c.cmd("PING") == b"PONG"


@pytest.mark.parametrize("name, value, text", [
    ("nosuch", "1", "ERR Unknown option or number of arguments for CONFIG SET - 'nosuch'"),
    ("databases", "3", "ERR CONFIG SET failed (possibly related to argument 'databases') - can't "
                       "set immutable config"),
    ("maxclients", "0", "ERR CONFIG SET failed (possibly related to argument 'maxclients') - "
                        "argument must be between 1 and "
     "4294967295 inclusive"),
    ("appendonly", "x", "ERR CONFIG SET failed (possibly related to argument 'appendonly') - "
                        "argument must be 'yes' or 'no'"),
    ("appendfsync", "x", "ERR CONFIG SET failed (possibly related to argument 'appendfsync') - "
                         "argument(s) must be one of "
     "the following: everysec, always, no"),
    ("maxmemory", "12xy",
     "ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a "
     "memory value"),
    ("save", "1 a", "ERR CONFIG SET failed (possibly related to argument 'save') - Invalid save "
                    "parameters"),
    ("client-output-buffer-limit", "bad 1 2 3",
     "ERR CONFIG SET failed (possibly related to argument "
     "'client-output-buffer-limit')"),
    ("notify-keyspace-events", "Q",
     "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - "
     "Invalid event class character. Use 'Ag$lshzxeKEtmdn'."),
])
def test_config_set_errors(shared, name, value, text):
    with shared.raw() as c:
        assert c.cmd("CONFIG", "SET", name, value).startswith(text)


def test_config_set_is_all_or_nothing(server):
    with server.raw() as c:
        assert c.cmd("CONFIG", "SET", "hz", 11, "hz", 12) == (
            "ERR CONFIG SET failed (possibly related to argument 'hz') - duplicate parameter")
        assert isinstance(c.cmd("CONFIG", "SET", "hz", 99, "lfu-log-factor", "abc"), Error)
        assert server.config("hz") == "10"
        assert isinstance(c.cmd("CONFIG", "SET", "hz", 99, "timeout", 5, "port", "70000"), Error)
        assert server.config("hz") == "10" and server.config("timeout") == "0"
        assert c.cmd("CONFIG", "SET", "hz", 99, "timeout", 5) == b"OK"
        assert server.config("hz") == "99" and server.config("timeout") == "5"
        assert c.cmd("CONFIG", "SET", "hz", 1000) == b"OK"
        assert server.config("hz") == "500"


@pytest.mark.parametrize("text, value", [("1k", 1000), ("1kb", 1024), ("1M", 10 ** 6),
                                         ("1mB", 1 << 20), ("1g", 10 ** 9),
                                         ("1GB", 1 << 30), ("123b", 123), ("123", 123)])
def test_memory_units(server, text, value):
    server.config_set("auto-aof-rewrite-min-size", text)
    assert server.config("auto-aof-rewrite-min-size") == str(value)


def test_aliases_answer_under_both_names(server):
    server.config_set("hash-max-ziplist-entries", 9)
    assert server.config("hash-max-listpack-entries") == "9"
    assert server.config("hash-max-ziplist-entries") == "9"
    server.config_set("slave-read-only", "no")
    assert server.config("replica-read-only") == "no"


def test_config_get_patterns(shared):
    with shared.raw() as c:
        reply = c.cmd("CONFIG", "GET", "hash-*-entries")
        assert dict(zip(reply[::2], reply[1::2])) == {b"hash-max-listpack-entries": b"512",
                                                      b"hash-max-ziplist-entries": b"512"}
        reply = c.cmd("CONFIG", "GET", "hz", "HZ", "timeout", "nosuch*")
        assert dict(zip(reply[::2], reply[1::2])) == {b"hz": b"10", b"timeout": b"0"}
        assert c.cmd("CONFIG", "GET", "nosuch") == []


def test_requirepass_and_the_default_user(start):
    s = start()
    s.config_set("requirepass", "one")
    with s.raw() as c:
        assert c.cmd("PING") == "NOAUTH Authentication required."
        assert c.cmd("AUTH", "one") == b"OK"
        assert c.cmd("CONFIG", "SET", "requirepass", "") == b"OK"
    with s.raw() as c:
        assert c.cmd("PING") == b"PONG"
        assert c.cmd("AUTH", "x") == (
            "ERR AUTH <password> called without any password configured for the default user. Are "
                                      "you sure your configuration is correct?")


def test_renamed_and_removed_commands(start):
    s = start(["--rename-command", "GET", "fetch", "--rename-command", "KEYS", ""])
    with s.raw() as c:
        assert c.cmd("SET", "k", "v") == b"OK"
        assert c.cmd("FETCH", "k") == b"v"
        assert c.cmd("GET", "k").startswith("ERR unknown command 'GET'")
        assert c.cmd("KEYS", "*").startswith("ERR unknown command 'KEYS'")


def thread_names(pid):
    return list(threads_of(pid).values())


@pytest.mark.plain_build
def test_the_thread_of_the_allocator(start):
    """jemalloc-bg-thread: pages go back to the system without the loop, unless it is told to do it."""
    s = start(args=["--jemalloc-bg-thread", "no"])
    assert "jemalloc_bg_thd" not in thread_names(s.pid)
    with s.raw() as c:
        assert c.cmd("CONFIG", "SET", "jemalloc-bg-thread", "yes") == b"OK"
        if s.info("memory")["mem_allocator"].startswith("jemalloc"):
            wait_until(lambda: "jemalloc_bg_thd" in thread_names(s.pid), 30, what="the thread")
        assert c.cmd("CONFIG", "SET", "jemalloc-bg-thread", "no") == b"OK"
        wait_until(lambda: "jemalloc_bg_thd" not in thread_names(s.pid), 30, what="its end")
    s = start()
    if s.info("memory")["mem_allocator"].startswith("jemalloc"):
        wait_until(lambda: "jemalloc_bg_thd" in thread_names(s.pid), 30, what="the thread from the start")
