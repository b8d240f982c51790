"""What a drop-in user meets first: command lines, config files, the log, the first PING."""

import os
import re
import shutil
import signal
import socket
import subprocess
import time

import pytest

from fixtures import FACTS
from harness import BACKEND, BINARY, Raw, free_port, run_once, wait_until

BASE = ("--port", "{port}", "--dir", "{dir}", "--bind", "127.0.0.1")


@pytest.mark.parametrize("logo", ["yes", "no"])
def test_the_first_log_lines_are_what_supervisors_look_for(start, logo):
    s = start(["--always-show-logo", logo])
    log = s.log()
    pid = re.search(r" PID: (\d+)" if logo == "yes" else r"[ ,]pid=(\d+)", log)
    assert pid and int(pid.group(1)) == s.pid
    assert re.search(r"(?i)pid.*Server initialized.*Ready to accept", log, re.S)
    assert log.count("Ready to accept") == 1
    line = log.splitlines()[-1]
    assert re.match(r"^\d+:M \d\d \w{3} \d{4} \d\d:\d\d:\d\d\.\d{3} [.\-*#] ", line), line


def test_inline_ping_with_stray_newlines(shared):
    with shared.raw() as c:
        c.send(b"PING\r\n\n")
        c.exactly(b"+PONG\r\n")
        c.send(b"\r\n\r\n\nPING\r\n")
        c.exactly(b"+PONG\r\n")


@pytest.mark.parametrize("args, offending, text", [
    (["--databases"], "'databases'", "wrong number of arguments"),
    (["--databases", "4", "8"], "'databases \"4\" \"8\"'", "wrong number of arguments"),
    (["--timeout", "--hz", "25"], "'timeout \"--hz\" \"25\"'", "wrong number of arguments"),
    (["--tcp-backlog", "--deep"], "'tcp-backlog \"--deep\"'", "argument couldn't be parsed into an integer"),
    (["--tcp-backlog", "deep"], "'tcp-backlog \"deep\"'", "argument couldn't be parsed into an integer"),
    (["--port", "70000"], "'port \"70000\"'", "argument must be between 0 and 65535 inclusive"),
    (["--color-scheme"], "'color-scheme'", "Bad directive or wrong number of arguments"),
    (["--no-such-directive", "x"], "'no-such-directive \"x\"'",
     "Bad directive or wrong number of arguments"),
    (["--appendfsync", "--hourly"], "'appendfsync \"--hourly\"'", "argument(s) must be one of the following"),
    (["--maxmemory-policy"], "'maxmemory-policy'", "wrong number of arguments"),
    (["--replicaof", "localhost", "west"], "'replicaof \"localhost\" \"west\"'", "Invalid "),
    (["--slaveof", "--east", "7k"], "'slaveof \"--east\" \"7k\"'", "Invalid "),
    (["--slaveof"], "'slaveof'", "wrong number of arguments"),
    (["--slaveof", "--east"], "'slaveof \"--east\"'", "wrong number of arguments"),
    (["--shutdown-on-sigterm", "save", "politely"], "'shutdown-on-sigterm",
     "argument(s) must be one of the following"),
    (["--shutdown-on-sigint", "soon save"], "'shutdown-on-sigint",
     "argument(s) must be one of the following"),
    (["--maxclients", "0"], "'maxclients \"0\"'",
     "argument must be between 1 and 4294967295 inclusive"),
    (["--databases", "0"], "'databases \"0\"'",
     "argument must be between 1 and 2147483647 inclusive"),
    (["--appendfsync", "bad"], "'appendfsync \"bad\"'",
     "argument(s) must be one of the following: everysec, always, no"),
    (["--appendonly", "maybe"], "'appendonly \"maybe\"'", "argument must be 'yes' or 'no'"),
    (["--maxmemory", "10xb"], "'maxmemory \"10xb\"'", "argument must be a memory value"),
    (["--save", "1"], "'save \"1\"'", "Invalid save parameters"),
    (["--requirepass", "a", "b"], "'requirepass \"a\" \"b\"'", "wrong number of arguments"),
    (["--hz", "10", "--hz"], "'hz'", "wrong number of arguments"),
    (["--dir", "/nonexistent/dir"], "'dir \"/nonexistent/dir\"'", "No such file or directory"),
    (["--client-output-buffer-limit", "normal", "0"],
     "'client-output-buffer-limit \"normal\" \"0\"'",
     "Wrong number of arguments in buffer limit configuration."),
    (["--notify-keyspace-events", "Q"], "'notify-keyspace-events \"Q\"'",
     "Invalid event class character"),
    (["--rename-command", "NOSUCH", "x"], "'rename-command \"NOSUCH\" \"x\"'",
     "No such command in rename-command"),
    (["--unixsocketperm", "999"], "'unixsocketperm \"999\"'", "argument"),
], ids=lambda v: " ".join(v) if isinstance(v, list) else "")
def test_a_bad_directive_is_refused_with_its_line_and_reason(args, offending, text):
    code, _, err = run_once(*args)
    err = err.decode()
    assert code == 1, (code, err)
    assert "FATAL CONFIG FILE ERROR" in err
    assert ">>> " + offending in err, err
    assert text in err, err


def test_a_log_file_that_cannot_be_written_ends_the_start():
    code, _, err = run_once("--logfile", "/nonexistent/dir/x.log")
    assert code == 1 and b"FATAL CONFIG FILE ERROR" in err
    assert b"Can't open the log file: No such file or directory" in err


@pytest.mark.needs("ACL")
@pytest.mark.parametrize("args, offending, text", [
    (["--user", "alice", "--user", "alice"], "'user \"alice\"'", "Duplicate user found"),
    (["--user", "alice", "junk"], "'user \"alice\" \"junk\"'", "Syntax error"),
], ids=["twice", "junk"])
def test_a_bad_user_is_refused(args, offending, text):
    test_a_bad_directive_is_refused_with_its_line_and_reason(args, offending, text)


def test_the_line_number_of_a_bad_directive_in_a_file(tmp_path):
    conf = tmp_path / "bad.conf"
    conf.write_text("# comment\n\nport 1\nnonsense here\n")
    code, _, err = run_once(conf)
    assert code == 1
    assert b"Reading the configuration file, at line 4" in err
    assert b">>> 'nonsense here'" in err


@pytest.mark.parametrize("line", ["port 1 2", "logfile 'unterminated", "save 'a",
                                  "loglevel \"notice\"x"])
def test_bad_lines_in_a_file(tmp_path, line):
    conf = tmp_path / "bad.conf"
    conf.write_text(line + "\n")
    code, _, err = run_once(conf)
    assert code == 1 and b">>> '" + line.encode() in err, err


def test_a_missing_config_file_is_fatal():
    code, out, err = run_once("/nonexistent/ouro.conf")
    assert code == 1
    assert b"Fatal error, can't open config file '/nonexistent/ouro.conf': No such file or directory" in out + err


@pytest.mark.parametrize("flag", ["--version", "-v"])
def test_version(flag):
    code, out, _ = run_once(flag)
    # awk '{print $3}' and the first "v=" both have to find the version of Redis
    line = rb"Redis server v=[7-9]\.\d+\.\d+ sha=[0-9a-f]{8}:\d malloc=\S+ bits=64 build=\w+.*\n"
    assert code == 0 and re.fullmatch(line, out), out


def test_the_system_is_checked_on_request():
    code, out, _ = run_once("--check-system")
    names = re.findall(r"^\[([\w-]+)\]\.\.\.(OK|skipped|WARNING:)$", out.decode(), re.M)
    assert [n for n, _ in names] == ["slow-clocksource", "xen-clocksource", "overcommit", "THP"], out
    assert code == any(verdict == "WARNING:" for _, verdict in names)
    with open("/proc/sys/vm/overcommit_memory", encoding="ascii") as f:
        assert (f.read().strip() == "1") == (("overcommit", "OK") in names)


def test_memory_is_tested_on_request():
    code, out, err = run_once("--test-memory", "1")
    assert code == 0 and b"passed this test" in out, (code, out, err)
    for args in ([], ["x"], ["-1"], ["1", "2"]):
        code, out, err = run_once("--test-memory", *args)
        assert code == 1 and b"in megabytes" in err, args
    code, out, err = run_once("--test-memory", str(1 << 50))
    assert code == 1 and b"Unable to allocate" in err


@pytest.mark.parametrize("flag", ["--help", "-h"])
def test_help(flag):
    code, out, err = run_once(flag)
    assert b"Usage: " in out + err and code in (0, 1)


@pytest.mark.parametrize("args, name, value", [
    (["--loglevel", "verbose"], "loglevel", "verbose"),
    (["--loglevel verbose"], "loglevel", "verbose"),
    (["--maxmemory", "100mb"], "maxmemory", "104857600"),
    (["--maxmemory 1gb"], "maxmemory", "1073741824"),
    (["--save", "900", "1", "300", "10"], "save", "900 1 300 10"),
    (["--save", "900 1 300 10"], "save", "900 1 300 10"),
    (["--save", "900 1", "--save", "300 10"], "save", "900 1 300 10"),
    (["--save", "60 1", "--save", ""], "save", ""),
    (["--save", '""'], "save", ""),     # the quotes of a compose file, quoted again
    (["--save", "60 1", "--save", "''", "--hz", "20"], "save", ""),
    (["--save"], "save", ""),
    (["--save", "--hz", "20"], "save", ""),
    (["--dbfilename", "--nightly.rdb"], "dbfilename", "--nightly.rdb"),
    (["--oom-score-adj-values", "5", "150", "700"], "oom-score-adj-values", "5 150 700"),
    (["--oom-score-adj-values", "5 150 700"], "oom-score-adj-values", "5 150 700"),
    (["--shutdown-on-sigterm", "force", "save"], "shutdown-on-sigterm", "save force"),
    (["--shutdown-on-sigterm", "force save"], "shutdown-on-sigterm", "save force"),
    (["--hash-max-ziplist-entries", "7"], "hash-max-listpack-entries", "7"),
    (["--HZ", "17"], "hz", "17"),
    (["--latency-tracking-info-percentiles", "50", "99"], "latency-tracking-info-percentiles",
     "50 99"),
    (["--client-output-buffer-limit", "normal", "1mb", "512kb", "10"], "client-output-buffer-limit",
     "normal 1048576 524288 10 slave 268435456 67108864 60 pubsub 33554432 8388608 60"),
    (["--requirepass", ""], "requirepass", ""),
], ids=lambda v: " ".join(v) if isinstance(v, list) else "")
def test_forms_of_options(start, args, name, value):
    s = start(args)
    assert s.config(name) == value


def test_after_the_config_file_the_first_option_may_come_without_dashes(start):
    s = start(["hz", "29", "--maxclients", "77"], conf="port {port}\nbind 127.0.0.1\nsave ''\n",
              plain_args=True)
    assert s.config("hz") == "29" and s.config("maxclients") == "77"


def test_what_is_no_option_and_no_file():
    code, out, err = run_once("port", "7211")
    assert code == 1 and b"can't open config file" in out + err


def test_a_config_file_as_lists_print_it(start):
    s = start(plain_args=True, conf="""\
# a comment
port {port}
bind 127.0.0.1
dir {dir}
logfile ''
save ''
daemonize no
always-show-logo yes
unixsocket {dir}/sock
databases 20
timeout 0
rename-command   FLUSHDB  ""
rename-command DEBUG hidden
proc-title-template "{{title}} \\x41\\n"
loglevel verbose
MAXCLIENTS 500
slave-serve-stale-data yes
hash-max-ziplist-value 32
enable-debug-command local
enable-module-command no
enable-protected-configs yes
propagation-error-behavior ignore
latency-monitor-threshold 10
no-appendfsync-on-rewrite no
appendfsync everysec
crash-memcheck-enabled no
use-exit-on-panic yes
key-load-delay 0
loading-process-events-interval-bytes 2097152
""")
    with s.raw() as c:
        assert c.cmd("SELECT", 19) == b"OK"
        assert c.cmd("FLUSHDB").startswith("ERR unknown command 'FLUSHDB'")
        assert c.cmd("DEBUG", "SLEEP", 0).startswith("ERR unknown command")
        assert c.cmd("HIDDEN", "SLEEP", 0) == b"OK"
    assert s.config("maxclients") == "500"
    assert s.config("hash-max-listpack-value") == "32"
    assert s.config("save") == ""


@pytest.mark.needs("ACL")
def test_users_in_a_config_file(start):
    s = start(conf="user alice on nopass ~* +@all\nuser bob on >pw ~b:* &* +get +set\n")
    with s.raw() as c:
        assert c.cmd("AUTH", "alice", "anything") == b"OK"
        assert c.cmd("ACL", "WHOAMI") == b"alice"
        assert c.cmd("AUTH", "bob", "pw") == b"OK"
        assert c.cmd("SET", "b:1", 1) == b"OK" and c.cmd("GET", "a").startswith("NOPERM ")


def test_later_lines_and_the_command_line_win(start):
    s = start(["--hz", "50"], conf="hz 20\nhz 30\nmaxclients 100\n")
    assert s.config("hz") == "50" and s.config("maxclients") == "100"


def test_include_and_glob_include(start, tmp_path):
    (tmp_path / "a.conf").write_text("hz 21\nmaxclients 111\n")
    (tmp_path / "d").mkdir()
    (tmp_path / "d" / "1.conf").write_text("timeout 55\n")
    (tmp_path / "d" / "2.conf").write_text("slowlog-max-len 66\n")
    s = start(conf="include %s\nhz 22\ninclude %s/d/*.conf\n" % (tmp_path / "a.conf", tmp_path))
    assert (s.config("hz"), s.config("maxclients"), s.config("timeout"),
            s.config("slowlog-max-len")) == (
        "22", "111", "55", "66")


def test_config_from_stdin(start):
    s = start(["-"], plain_args=True,
              stdin="port {port}\nbind 127.0.0.1\nsave ''\nhz 44\ndir {dir}\n")
    assert s.config("hz") == "44"


def test_the_config_file_shipped_by_debian_starts_the_server(start):
    path = "/etc/redis/redis.conf"
    if not os.access(path, os.R_OK):
        pytest.skip("no " + path)
    s = start([path, *BASE, "--daemonize", "no", "--logfile", "", "--pidfile", "{dir}/pid",
               "--unixsocket", "",
               "--supervised", "no", "--save", ""], plain_args=True)
    with s.raw() as c:
        assert c.cmd("PING") == b"PONG"
    assert s.config("appendfilename") == "appendonly.aof"


def test_pidfile_is_written_and_removed(start):
    s = start(["--pidfile", "{dir}/my.pid"])
    path = os.path.join(s.dir, "my.pid")
    wait_until(lambda: os.path.exists(path), 2, what="pid file")
    with open(path, encoding="ascii") as f:
        assert f.read().strip() == str(s.pid)
    s.send_signal(signal.SIGTERM)
    assert s.wait_exit() == 0
    assert not os.path.exists(path)


def test_daemonize(start):
    port = free_port()
    s = start(["--port", port, "--daemonize", "yes", "--pidfile", "{dir}/d.pid", "--logfile",
               "{dir}/d.log"], wait=False)
    s.may_die = True
    assert s.process.wait(10) == 0
    path = os.path.join(s.dir, "d.pid")
    wait_until(lambda: os.path.exists(path) and os.path.getsize(path) > 0, 10,
               what="pid file of the daemon")
    with open(path, encoding="ascii") as f:
        pid = int(f.read())
    try:
        assert pid != s.process.pid
        wait_until(lambda: _answers(port), 10, what="the daemon answers")
        assert os.getsid(pid) == pid or os.getsid(pid) != os.getsid(0)
        with Raw(("127.0.0.1", port)) as c:
            assert c.cmd("CONFIG", "GET", "daemonize") == [b"daemonize", b"yes"]
            info = c.cmd("INFO", "server")
            assert b"process_id:%d\r\n" % pid in info
            c.send(b"SHUTDOWN NOSAVE\r\n")
            assert c.is_closed()
    finally:
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
    with open(os.path.join(s.dir, "d.log"), "rb") as f:
        assert b"Ready to accept" in f.read()


def test_the_log_file_may_be_appended_by_others(start):
    s = start(["--logfile", "{dir}/srv.log"])
    path = os.path.join(s.dir, "srv.log")
    with open(path, "ab") as f:
        f.write(b"### a line of the test\n")
    s.config_set("loglevel", "debug")
    with s.raw() as c:
        c.cmd("DEBUG", "LOG", "after the line")
    wait_until(lambda: b"after the line" in _read(path), 5, what="DEBUG LOG")
    text = _read(path)
    assert b"### a line of the test\n" in text
    assert text.index(b"### a line") < text.index(b"after the line")


def test_a_relative_log_file_goes_to_dir_and_the_conf_path_stays(start):
    s = start(conf="dir {dir}/sub\nlogfile log.txt\nport {port}\nbind 127.0.0.1\nsave ''\n",
              plain_args=True, wait=False)
    s.may_die = True
    s.process.wait(10)
    assert b"No such file or directory" in _read(s.err_path)
    os.mkdir(os.path.join(s.dir, "sub"))
    s.start()
    assert b"Ready to accept" in _read(os.path.join(s.dir, "sub", "log.txt"))
    with s.raw() as c:
        assert c.cmd("CONFIG", "SET", "hz", "31") == b"OK"
        assert c.cmd("CONFIG", "REWRITE") == b"OK"
    with open(s.conf_path, encoding="utf-8") as f:
        assert "hz 31" in f.read()


def test_a_taken_port_is_said_in_the_log(start):
    first = start()
    second = start(["--port", str(first.port)], wait=False)
    second.may_die = True
    assert second.process.wait(10) == 1
    out = second.output()
    assert "Failed listening on port %d" % first.port in out
    assert "Address already in use" in out or "bind:" in out.lower()


@pytest.mark.ouro_only
def test_a_start_waits_for_the_port_of_a_killed_server(start):
    """On a busy host, the kernel needs a while to close the sockets of a process that used io_uring."""
    with socket.create_server(("127.0.0.1", free_port())) as lingering:
        port = lingering.getsockname()[1]
        s = start(["--port", str(port)], wait=False)
        wait_until(lambda: "Configuration loaded" in s.output() or "config file" in s.output())
        time.sleep(0.3)
    wait_until(lambda: "Ready to accept connections" in s.output() or not s.alive())
    assert s.alive()


def test_the_port_can_be_bound_again_at_once(start):
    s = start()
    conns = [s.raw() for _ in range(20)]
    for c in conns:
        assert c.cmd("PING") == b"PONG"
    s.send_signal(signal.SIGTERM)
    assert s.wait_exit() == 0
    s.start()
    s.may_die = False
    with s.raw() as c:
        assert c.cmd("PING") == b"PONG"
    assert s.log().count("Ready to accept") == 2


def test_process_title(start):
    s = start(["--proc-title-template",
               "{{title}} on {{listen-addr}} port {{port}} {{config-file}}"])

    def title():
        return _read("/proc/%d/cmdline" % s.pid).replace(b"\0", b" ").strip().decode()
    got = wait_until(lambda: title() if " on 127.0.0.1:%d port %d" % (s.port, s.port) in title()
                     else None, 2,
                     what="process title, is %r" % title())
    assert os.path.basename(got.split()[0]) == os.path.basename(BINARY)
    s.config_set("proc-title-template", "x" * 70000)
    wait_until(lambda: title().startswith("xxx"), 2, what="as much of a long title as there is room for")


def test_started_as_redis_server(start, tmp_path):
    os.symlink(BINARY, tmp_path / "redis-server")
    port = free_port()
    process = subprocess.Popen([str(tmp_path / "redis-server"), "--port", str(port), "--save", ""],
                               stdout=subprocess.DEVNULL,
                               stderr=subprocess.DEVNULL, cwd=tmp_path)
    try:
        wait_until(lambda: _answers(port), 10, what="PING")
        with Raw(("127.0.0.1", port)) as c:
            assert b"redis_mode:standalone" in c.cmd("INFO", "server")
    finally:
        process.kill()
        process.wait()


@pytest.mark.ouro_only
@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_loading_extends_the_start_timeout_of_systemd(start, tmp_path, appendonly):
    args = ["--dir", str(tmp_path), "--appendonly", appendonly]
    first = start(args)
    with first.raw() as c:
        for i in range(200):
            assert c.cmd("SET", i, "x" * 100) == b"OK"
        assert c.cmd("SAVE") == b"OK"
    first.may_die = True
    first.stop()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind(str(tmp_path / "notify"))
        sock.settimeout(20)
        start([*args, "--supervised", "systemd", "--key-load-delay", "1000"], env={"NOTIFY_SOCKET": sock.getsockname()})
        got = b""
        while b"READY=1" not in got:
            got += sock.recv(4096)
    assert b"EXTEND_TIMEOUT_USEC=90000000\n" in got


def test_supervised_by_systemd(start, tmp_path):
    path = str(tmp_path / "notify")
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    sock.bind(path)
    sock.settimeout(5)
    s = start(["--supervised", "systemd", "--save", "3600 1", "--rdb-key-save-delay", "1000"],
              env={"NOTIFY_SOCKET": path})
    got = b""
    while b"READY=1" not in got:
        got += sock.recv(4096)
    assert b"STATUS=" in got
    assert s.info("server")["process_supervised"] == "systemd"
    with s.raw() as c:
        assert c.cmd("DEBUG", "POPULATE", 1000) == b"OK" and c.cmd("SET", "k", "v") == b"OK"
    s.may_die = True
    s.send_signal(signal.SIGTERM)
    while b"STOPPING=1" not in got:
        got += sock.recv(4096)
    assert s.alive(), "told when all was saved, not when the shutdown began"


def test_supervised_auto_without_a_supervisor(start):
    s = start(["--supervised", "auto"], env={"NOTIFY_SOCKET": None, "UPSTART_JOB": None})
    assert s.info("server")["process_supervised"] == "no"


@pytest.mark.ouro_only
def test_the_forced_backend_is_in_info(start):
    for backend in ([BACKEND] if BACKEND else ["io_uring", "epoll"]):
        s = start(["--io-backend", backend])
        info = s.info("server")
        assert info["io_backend"] == backend and info["io_backend_reason"]
        assert s.config("io-backend") == backend


def _answers(port):
    try:
        with Raw(("127.0.0.1", port), timeout=1) as c:
            return c.cmd("PING") == b"PONG"
    except (OSError, TimeoutError):
        return False


def _read(path):
    with open(path, "rb") as f:
        return f.read()


def test_time_to_be_ready(start):
    began = time.monotonic()
    start()
    assert time.monotonic() - began < 5


MB = 1 << 20


@pytest.mark.ouro_only
@pytest.mark.slow       # keeps it out of the quick run, whose unoptimized build is larger
def test_the_program_and_an_empty_server_are_small(start):
    """Ceilings, raised only on purpose: redis-server 7.0 has 11.4 MB resident and 0.88 MB of its own at the start."""
    if FACTS.sanitized():
        pytest.skip("built with a sanitizer")
    text, data = subprocess.run(["size", BINARY], stdout=subprocess.PIPE, check=True).stdout.split()[6:8]
    assert int(text) + int(data) < 5.25 * MB
    server = start()
    memory = server.info("memory")
    assert int(memory["used_memory_startup"]) < 0.77 * MB
    with open("/proc/%s/status" % server.info("server")["process_id"], encoding="ascii") as f:
        assert int(re.search(r"RssAnon:\s+(\d+) kB", f.read())[1]) * 1024 < 3.25 * MB
    # The rest is the program and its libraries, of which the kernel maps 1.5 MB more or less, depending on the page cache.
    assert int(memory["used_memory_rss"]) < 14 * MB


def _cpus_of_threads(s):
    """The CPUs that each thread may run on, by its name."""
    cpus = {}
    for tid in os.listdir("/proc/%d/task" % s.pid):
        try:
            with open("/proc/%d/task/%s/comm" % (s.pid, tid), encoding="ascii") as f:
                cpus[f.read().strip()] = os.sched_getaffinity(int(tid))
        except (FileNotFoundError, ProcessLookupError):  # The thread of a short job has ended.
            continue
    return cpus


def test_the_loop_and_its_threads_stay_on_their_cpus(start):
    all_of_them = os.sched_getaffinity(0)
    if len(all_of_them) < 2:
        pytest.skip("one CPU")
    first, second = sorted(all_of_them)[:2]
    for args, expected in ((["--server_cpulist", first, "--bio_cpulist", second], {second}),
                           (["--server_cpulist", first], all_of_them)):
        s = start(args)
        with s.raw() as c:
            c.cmd("SET", "big", "x" * 30000000)
            c.cmd("UNLINK", "big")
            c.cmd("MEMORY", "PURGE")
        wait_until(lambda s=s: "blob_free" in _cpus_of_threads(s), 5, what="the thread that frees")
        cpus = _cpus_of_threads(s)
        assert os.sched_getaffinity(s.pid) == {first}
        assert cpus["blob_free"] == expected


@pytest.mark.ouro_only
def test_kernels_that_copy_huge_pages_whole_are_not_asked_for_them(start):
    """Linux before 5.8. setarch makes this kernel say that it is 2.6."""
    if FACTS.sanitized() or not shutil.which("setarch"):
        pytest.skip("no slabs, or no setarch")

    def asks_for_huge_pages(s):
        with s.raw() as c:
            assert c.cmd("DEBUG", "POPULATE", 200000, "k", 50) == b"OK"
        with open("/proc/%d/smaps" % s.pid, encoding="ascii") as f:
            return any(" hg" in line for line in f if line.startswith("VmFlags"))
    assert asks_for_huge_pages(start())
    assert not asks_for_huge_pages(start(launcher=["setarch", "--uname-2.6"]))


def test_warnings_can_be_ignored(start):
    loud, quiet = start(["--tcp-backlog", 2000000000]), start(["--tcp-backlog", 2000000000, "--ignore-warnings", "tcp-backlog"])
    assert "The TCP backlog setting of 2000000000 cannot be enforced" in loud.log()
    assert "The TCP backlog setting" not in quiet.log()


def test_the_listening_socket_is_marked(start):
    s = start(["--socket-mark-id", 77])
    if "Can't mark the listening socket" in s.log():
        pytest.skip("no right to mark sockets")
    out = subprocess.run(["ss", "-ltenH", "sport = :%d" % s.port], capture_output=True, text=True, check=False).stdout
    if not out:
        pytest.skip("no ss")
    assert "fwmark:0x4d" in out, out
