"""A server under test as a user runs it: a program with arguments, a config file, a folder, a
log and a pid.

Nothing here knows how the server works inside. `Server` starts and stops one, `Raw` is a
connection that sends and reads exact bytes, `run_once` is for command lines that end by
themselves.
"""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
sys.path.insert(0, os.path.join(ROOT, "tests", "differential"))

import resp  # noqa: E402
from ports import free_port, free_ports  # noqa: E402
from servers import die_with_parent  # noqa: E402

BINARY = os.path.abspath(os.environ.get("OURO_SERVER") or os.path.join(ROOT, "build",
    "ouro-server"))
BACKEND = os.environ.get("OURO_IO_BACKEND")
SETPRIV = shutil.which("setpriv")
BAD_OUTPUT = re.compile(rb"Sanitizer|runtime error|REDIS BUG REPORT START|VALKEY BUG REPORT START")
CRASH_CODES = {-number for number in (signal.SIGSEGV, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGABRT)}
EXPECTED_CRASHES = set()    # the process IDs of servers with `may_report`


class Error(str):
    """An error reply, as text without the minus."""


class Status(bytes):
    """A simple string."""


class Push(list):
    """A RESP3 push."""


def plain(frame):
    """A parsed frame as a Python value; errors as Error, statuses as Status."""
    kind, value = frame
    if kind == b"+":
        return Status(value)
    if kind in (b"-", b"!"):
        return Error(value.decode("utf-8", "replace"))
    if kind in (b":", b"("):
        return int(value)
    if kind == b",":
        return float(value)
    if kind == b"#":
        return value == b"t"
    if kind == b"_" or value is None:
        return None
    if kind == b"%":
        return {_key(plain(k)): plain(v) for k, v in value}
    if kind == b">":
        return Push(plain(v) for v in value)
    if kind == b"=":
        return value[4:]
    if kind in (b"*", b"~"):
        return [plain(v) for v in value]
    return value


def _key(value):
    return tuple(value) if isinstance(value, list) else value


def encode(args):
    """Arguments of any simple type as one request."""
    return resp.encode([a if isinstance(a, bytes) else str(a).encode() for a in args])


class Closed(Exception):
    """The server closed the connection."""


class Raw:
    """One connection: exact bytes out, whole frames in."""

    def __init__(self, address, timeout=20, rcvbuf=None):
        family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
        self.socket = socket.socket(family, socket.SOCK_STREAM)
        if rcvbuf:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, rcvbuf)
        self.timeout = timeout
        self.socket.settimeout(timeout)
        self.socket.connect(address)
        if family == socket.AF_INET:
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.buf = bytearray()

    def send(self, data):
        self.socket.sendall(data)

    def cmd(self, *args):
        """Sends a command and returns its reply."""
        self.send(encode(args))
        return self.read()

    def atomically(self, *commands):
        """Runs the commands in a transaction and returns their replies. No key expires and no timer fires between them."""
        self.send(b"".join(map(encode, [["MULTI"], *commands, ["EXEC"]])))
        *queued, replies = [self.read() for _ in range(len(commands) + 2)]
        assert queued == [b"OK"] + [b"QUEUED"] * len(commands), queued
        return replies

    def read_frame(self, timeout=None):
        """The next frame as raw bytes. Closed at the end, TimeoutError when nothing comes."""
        end = time.monotonic() + (timeout or self.timeout)
        while True:
            try:
                at = resp.frame_end(self.buf, 0)
                frame = bytes(self.buf[:at])
                del self.buf[:at]
                return frame
            except resp.Incomplete:
                self._fill(end)

    def _fill(self, end):
        left = end - time.monotonic()
        if left <= 0:
            raise TimeoutError("no reply; so far %r" % bytes(self.buf[:200]))
        self.socket.settimeout(left)
        try:
            # A large buffer is mapped and unmapped for each call, which costs more than a small reply does.
            data = self.socket.recv(1 << 16 if len(self.buf) < 1 << 16 else 1 << 20)
        except socket.timeout:
            raise TimeoutError("no reply; so far %r" % bytes(self.buf[:200])) from None
        except ConnectionError as e:
            raise Closed(str(e)) from None
        if not data:
            raise Closed("closed; left over %r" % bytes(self.buf[:200]))
        self.buf += data

    def read(self, timeout=None):
        return plain(resp.parse(self.read_frame(timeout))[0])

    def read_all(self, timeout=20):
        """Everything up to the end of the connection."""
        end = time.monotonic() + timeout
        try:
            while True:
                self._fill(end)
        except Closed:
            pass
        out = bytes(self.buf)
        self.buf.clear()
        return out

    def exactly(self, expected, timeout=10):
        """Asserts that just these bytes come next."""
        end = time.monotonic() + timeout
        while len(self.buf) < len(expected) and expected.startswith(bytes(self.buf)):
            self._fill(end)
        got = bytes(self.buf[:len(expected)])
        assert got == expected, "expected %r, got %r" % (expected,
                                                         bytes(self.buf[:len(expected) + 100]))
        del self.buf[:len(expected)]

    def quiet(self, seconds=0.1):
        """Asserts that nothing comes."""
        try:
            frame = self.read_frame(seconds)
        except TimeoutError:
            assert not self.buf, "half a frame: %r" % bytes(self.buf)
            return
        raise AssertionError("unexpected %r" % frame)

    def is_closed(self, timeout=20):
        """Whether the server closes the connection within the time; what comes before is thrown
        away."""
        try:
            self.read_all(timeout)
        except TimeoutError:
            return False
        return True

    def close(self):
        self.socket.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


class WaitTimeout(AssertionError):
    """A condition did not become true in time."""


def wait_until(condition, timeout=15.0, step=None, what="condition"):
    """Polls the condition and returns its first true value. Raises WaitTimeout when the time is up.

    Without `step`, the pause between polls grows from 10 to 40 ms, so that long waits use little CPU time."""
    begin = time.monotonic()
    end = begin + timeout
    while True:
        try:
            value = condition()
        except Exception as e:
            # redis-py raises this during a full sync. It is matched by name, because tools use this file without redis-py.
            if type(e).__name__ != "BusyLoadingError":
                raise
            value = None
        if value:
            return value
        if time.monotonic() > end:
            raise WaitTimeout("not within %.1f s: %s" % (timeout, what))
        time.sleep(min(max((time.monotonic() - begin) / 20, 0.01), 0.04) if step is None else step)


def wait_no_snapshot(server):
    """Waits until no background save, full sync snapshot or rewrite is running or scheduled.

    A replica can be in sync before its master has ended the snapshot, so call this before SAVE, BGSAVE, BGREWRITEAOF or
    DEBUG RELOAD on a master."""
    def is_idle():
        info = server.info("persistence")
        return info["rdb_bgsave_in_progress"] == info["aof_rewrite_in_progress"] == info["aof_rewrite_scheduled"] == "0"
    wait_until(is_idle, 60, what="no snapshot is running")


def check_exit_code(code, expected, output):
    """Raises WaitTimeout if ouro-slots failed because a step exceeded its time limit."""
    if code == 1 != expected and re.search(r"gave up after \d+ s", output):
        raise WaitTimeout(output)
    assert code == expected, "exit code %d instead of %d: %s" % (code, expected, output)


def pass_time(seconds):
    """Lets time pass where time itself is the subject: a TTL runs out, a load is paced, or something must not happen.

    To wait for something that will happen, use wait_until instead."""
    time.sleep(seconds)


def run_once(*args, timeout=30, stdin=b"", env=None, cwd=None):
    """Runs the program to its end: (exit code, stdout, stderr). Killed (-9) when it does not
    end."""
    process = subprocess.Popen([BINARY, *map(str, args)], stdin=subprocess.PIPE,
                               stdout=subprocess.PIPE,
                               stderr=subprocess.PIPE, env=env, cwd=cwd, preexec_fn=die_with_parent)
    try:
        out, err = process.communicate(stdin, timeout)
    except subprocess.TimeoutExpired:
        process.kill()
        out, err = process.communicate()
    return process.returncode, out, err


def preload(name, folder):
    """The environment of a server whose calls of libc go through tests/e2e/<name>.c; it is built in `folder`."""
    source = os.path.join(os.path.dirname(os.path.abspath(__file__)), name + ".c")
    library = os.path.join(str(folder), os.path.basename(name) + ".so")
    subprocess.run([*os.environ.get("CC", "cc").split(), "-shared", "-fPIC", "-D_GNU_SOURCE", source, "-o", library],
                   check=True)
    asan = os.environ.get("ASAN_OPTIONS", "")
    return {"LD_PRELOAD": library, "ASAN_OPTIONS": asan + ":verify_asan_link_order=0"}


class Server:
    """One server process. Arguments are given as on the command line; `conf` is the text of a
    config file.

    port: 0 picks a free one. plain: nothing is added to the arguments (the caller says port,
    dir, everything).
    """

    def __init__(self, args=(), conf=None, plain_args=False, env=None, launcher=(), stdin=None,
                 preexec=None, conf_dir=None, parent_dir=None):
        self.args = [str(a) for a in args]
        self.conf = conf
        self.plain_args = plain_args
        self.env = {k: v for k, v in dict(os.environ, **(env or {})).items()
                    if v is not None}   # None: not set
        self.launcher = list(launcher)
        self.stdin = stdin
        self.preexec = preexec
        self.dir = tempfile.mkdtemp(prefix="ouro-e2e-", dir=parent_dir)
        self.port = free_port()
        self.process = None
        self.may_die = False         # the test ends the server itself
        self.may_report = False      # the test provokes a crash report
        self.out_path = os.path.join(self.dir, "stdout")
        self.err_path = os.path.join(self.dir, "stderr")
        self.conf_path = os.path.join(conf_dir or self.dir, "ouro.conf")
        self.starts = 0

    def argv(self):
        argv = list(self.launcher) + [BINARY]
        if self.conf is not None:
            if self.starts == 0:
                with open(self.conf_path, "w", encoding="utf-8") as f:
                    f.write(self.conf.format(port=self.port, dir=self.dir))
            argv.append(self.conf_path)
        if not self.plain_args:
            argv += ["--port", str(self.port), "--dir", self.dir, "--bind", "127.0.0.1", "--save",
                     "",
                     "--enable-debug-command", "yes"]
        argv += [a.format(port=self.port, dir=self.dir) for a in self.args]
        return argv + (["--io-backend", BACKEND] if BACKEND else [])

    def check_for_crash(self):
        """Also finds a crash that has left no report, such as a stack overflow."""
        code = self.process and self.process.poll()
        if self.may_report and self.process:
            EXPECTED_CRASHES.add(self.process.pid)
        assert self.may_report or code not in CRASH_CODES, "the server crashed (%d):\n%s" % (code, self.output()[-4000:])

    def start(self, wait=True):
        self.check_for_crash()
        argv = self.argv()
        self.starts += 1

        def before_exec():
            die_with_parent()
            if self.preexec:
                self.preexec()

        # preexec_fn makes Python fork itself, which costs more CPU time than a short test. setpriv avoids that, but it would
        # load preloaded libraries too, and a caller that does not wait expects the process to be the server at once.
        if SETPRIV and wait and not self.preexec and not self.launcher and "LD_PRELOAD" not in self.env:
            argv, before_exec = [SETPRIV, "--pdeathsig", "KILL", *argv], None
        # When the shell that started the tests in the background exits, their process group is orphaned, and the kernel
        # resumes its stopped processes. The server therefore gets its own group, unless a launcher or `preexec` might
        # clear the parent-death signal. Such a server must end when the group of the tests is killed.
        group = None if self.launcher or self.preexec else 0
        with open(self.out_path, "ab") as out, open(self.err_path, "ab") as err:
            self.process = subprocess.Popen(argv, stdin=subprocess.PIPE if self.stdin is not None
                                            else subprocess.DEVNULL,
                                            stdout=out, stderr=err, cwd=self.dir, env=self.env,
                                            preexec_fn=before_exec, process_group=group)
        if self.stdin is not None:
            self.process.stdin.write(self.stdin.format(port=self.port, dir=self.dir).encode())
            self.process.stdin.close()
        if wait:
            self.wait_ready()
        return self

    def wait_ready(self, timeout=60):
        """Waits until the server replies and has loaded its files, unless the test delays the load to observe it."""
        def ready():
            if self.process.poll() is not None:
                raise AssertionError("the server ended with %r at start:\n%s" % (
                    self.process.returncode, self.output()))
            try:
                with socket.create_connection(("127.0.0.1", self.port), 1) as s:
                    s.sendall(b"PING\r\n\n")
                    reply = s.recv(8)
                if reply == b"-LOADING" and "--key-load-delay" not in self.args:
                    with self.raw() as c:   # INFO may be renamed.
                        text = c.cmd("INFO", "persistence")
                    return isinstance(text, bytes) and b"\nloading:0" in text
                return reply[:1] in (b"+", b"-")
            except (OSError, Closed):
                return False
        wait_until(ready, timeout, what="PING answered; output:\n" + self.output())

    @property
    def pid(self):
        return self.process.pid

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def wait_exit(self, timeout=30):
        """The exit code; WaitTimeout if it does not end."""
        self.may_die = True
        try:
            return self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            raise WaitTimeout("the server does not end; output:\n" + self.output()) from None

    def send_signal(self, number):
        os.kill(self.process.pid, number)

    def output(self):
        """stdout and stderr so far, as text."""
        text = b""
        for path in (self.out_path, self.err_path):
            if os.path.exists(path):
                with open(path, "rb") as f:
                    text += f.read()
        return text.decode("utf-8", "replace")

    def log(self):
        with open(self.out_path, "rb") as f:
            return f.read().decode("utf-8", "replace")

    def wait_log(self, pattern, timeout=10):
        """Waits for a line of the log; returns the match."""
        try:
            return wait_until(lambda: re.search(pattern, self.log()), timeout, what="log line %r" % pattern)
        except AssertionError as e:
            raise WaitTimeout("%s in:\n%s" % (e, self.log())) from None

    def raw(self, **kw):
        return Raw(("127.0.0.1", self.port), **kw)

    def redis(self, **kw):
        import redis
        kw.setdefault("socket_timeout", 10)
        return redis.Redis(**{"host": "127.0.0.1", "port": self.port, **kw})

    def cpu_s(self):
        """The processor time that it has used: beside others it says what a time on the clock doesn't."""
        with open("/proc/%d/stat" % self.pid, encoding="ascii") as f:
            fields = f.read().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def info(self, section=""):
        """INFO as a dictionary of text."""
        with self.raw() as c:
            text = c.cmd("INFO", section) if section else c.cmd("INFO")
        assert isinstance(text, bytes), text
        return dict(line.split(":", 1) for line in text.decode().split("\r\n") if ":" in line)

    def config(self, name):
        with self.raw() as c:
            got = c.cmd("CONFIG", "GET", name)
        return got[1].decode() if len(got) == 2 else None

    def config_set(self, *pairs):
        with self.raw() as c:
            reply = c.cmd("CONFIG", "SET", *pairs)
        assert reply == b"OK", reply

    def rss(self):
        """Resident bytes."""
        with open("/proc/%d/statm" % self.pid, encoding="ascii") as f:
            return int(f.read().split()[1]) * os.sysconf("SC_PAGESIZE")

    def stop(self, signal_number=signal.SIGTERM):
        if self.alive():
            os.kill(self.process.pid, signal.SIGCONT)
            os.kill(self.process.pid, signal_number)
            try:
                self.process.wait(40)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
                raise AssertionError(
                    "the server does not end on signal %d" % signal_number) from None

    def finish(self):
        """What every test ends with: the server lives (unless it was to end) and complained of
        nothing."""
        try:
            lived = self.alive()
            code = None if lived or self.process is None else self.process.returncode
            if lived:
                self.stop()
            output = self.output()
            found = BAD_OUTPUT.search(output.encode())
            # A crash report is long, and its cause and stack trace come first.
            excerpt = output[max(0, found.start() - 1500):found.start() + 4500] if found else output[-4000:]
            assert lived or self.may_die or self.process is None, "the server died (%r):\n%s" % (code, excerpt)
            assert self.may_report or not found, "the server complained:\n" + excerpt
            self.check_for_crash()
        finally:
            if self.alive():
                self.process.kill()
                self.process.wait()
            shutil.rmtree(self.dir, ignore_errors=True)
