"""What comes from clients and machines that mean harm or are out of something: each is answered, and the server lives."""

import os
import random
import resource
import shutil
import socket
import subprocess

import pytest

from harness import BINARY, Closed, Error, die_with_parent, encode, free_port, pass_time, run_once, wait_until

NASTY = b"x\r\n+OK\r\n:1\0\n$-1\r\ny"

# Not answered at once, not by one frame, or by the end of the connection or the process.
LEAVE_OUT = {
    "monitor", "subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe", "sync", "psync",
    "shutdown", "quit", "reset", "debug", "replicaof", "slaveof", "wait", "waitaof", "client", "failover", "replconf",
    "multi", "exec", "hello", "config", "migrate",
}
CONTAINERS = ["config", "client", "debug", "object", "latency", "slowlog", "memory", "pubsub", "command", "cluster",
              "xinfo", "xgroup", "acl", "function", "nosuch"]


def _answered_once(c, *args):
    """One request, one frame: whatever is in the arguments, a reply is not split."""
    c.send(encode(args) + encode(["ECHO", "the-end"]))
    frame = c.read_frame(10)
    assert c.read_frame(10) == b"$7\r\nthe-end\r\n", (args, frame)
    if frame.startswith(b"-"):
        assert frame.count(b"\n") == 1 and frame.count(b"\r") == 1 and b"\0" not in frame, (args, frame)
    return frame


@pytest.mark.parametrize("setup", [(), ("SET", "k", "v"), ("RPUSH", "k", "1"), ("ZADD", "k", "1", "m")], ids=str)
def test_no_reply_is_split_by_what_a_client_sent(server, setup):
    with server.raw() as c:
        names = [n.decode() for n in c.cmd("COMMAND", "LIST") if b"|" not in n]
        assert len(names) > 200
        for name in names:
            if name in LEAVE_OUT:
                continue
            for n in range(0, 7):
                c.cmd("FLUSHALL")
                if setup:
                    c.cmd(*setup)
                _answered_once(c, name, *["k"] * min(n, 1), *[NASTY] * max(n - 1, 0))
                _answered_once(c, name, *[NASTY] * n)
        for name in CONTAINERS:
            for n in range(1, 4):
                _answered_once(c, name, *[NASTY] * n)
        for name in ("get", "set", "usage", "setname", "kill", "unblock", "setinfo", "list", "tracking", "graph", "reset",
                     "info", "docs", "getkeys", "object", "doctor", "numsub", "channels", "setslot", "meet"):
            for container in CONTAINERS:
                for n in range(0, 5):
                    _answered_once(c, container, name, *[NASTY] * n)


def test_names_that_others_see_are_shown_in_one_line(shared, raw):
    assert isinstance(raw.cmd("CLIENT", "SETNAME", NASTY), Error)
    assert isinstance(raw.cmd("CLIENT", "SETINFO", "lib-name", NASTY), Error)
    assert isinstance(raw.cmd("HELLO", 2, "SETNAME", NASTY), Error)
    with shared.raw() as watcher:
        watcher.cmd("MONITOR")
        raw.cmd("SET", NASTY, NASTY)
        line = watcher.read_frame()
        assert line.count(b"\n") == 1 and b'"x\\r\\n+OK\\r\\n:1\\x00\\n$-1\\r\\ny"' in line, line
    text = raw.cmd("CLIENT", "LIST")
    assert text.count(b"\n") == text.count(b"id=")


@pytest.mark.parametrize("args, reply", [
    (["INCRBY", "max", 1], "ERR increment or decrement would overflow"),
    (["DECRBY", "min", 1], "ERR increment or decrement would overflow"),
    (["DECRBY", "k", -9223372036854775808], "ERR decrement would overflow"),
    (["INCRBY", "k", 9223372036854775808], "ERR value is not an integer or out of range"),
    (["INCRBY", "k", "1" * 400], "ERR value is not an integer or out of range"),
    (["EXPIRE", "k", 9223372036854775807], "ERR invalid expire time in 'expire' command"),
    (["PEXPIRE", "k", 9223372036854775807], "ERR invalid expire time in 'pexpire' command"),
    (["SET", "k", "v", "EX", 9223372036854775807], "ERR invalid expire time in 'set' command"),
    (["SETEX", "k", -9223372036854775808, "v"], "ERR invalid expire time in 'setex' command"),
    (["GETRANGE", "k", -9223372036854775808, 9223372036854775807], b"0"),
    (["GETRANGE", "k", 9223372036854775807, -9223372036854775808], b""),
    (["SETRANGE", "k", 536870912, "x"], "ERR string exceeds maximum allowed size (proto-max-bulk-len)"),
    (["SETRANGE", "k", 9223372036854775807, "x"], "ERR string exceeds maximum allowed size (proto-max-bulk-len)"),
    (["SETRANGE", "k", -1, "x"], "ERR offset is out of range"),
    (["SETRANGE", "k", 9223372036854775807, ""], 1),
    (["SETBIT", "k", 4294967296, 1], "ERR bit offset is not an integer or out of range"),
    (["SETBIT", "k", -1, 1], "ERR bit offset is not an integer or out of range"),
    (["SETBIT", "k", 9223372036854775808, 1], "ERR bit offset is not an integer or out of range"),
    (["GETBIT", "k", 4294967295], 0),
    (["GETBIT", "k", 4294967296], "ERR bit offset is not an integer or out of range"),
    (["BITFIELD", "k", "SET", "u8", 4294967296, 1], "ERR bit offset is not an integer or out of range"),
    (["BITFIELD", "k", "SET", "u8", "#536870912", 1], "ERR bit offset is not an integer or out of range"),
    (["BITFIELD", "k", "SET", "u8", "#9223372036854775807", 1], "ERR bit offset is not an integer or out of range"),
    (["BITFIELD", "k", "GET", "u64", 0],
     "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."),
    (["BITFIELD", "k", "GET", "i64", 4294967232], [0]),
    (["BITCOUNT", "k", -9223372036854775808, 9223372036854775807], 2),
    (["BITPOS", "k", 1, -9223372036854775808, 9223372036854775807], 2),
    (["LRANGE", "list", -9223372036854775808, 9223372036854775807], [b"a"]),
    (["LINDEX", "list", 9223372036854775807], None),
    (["LPOP", "list", 9223372036854775808], "ERR value is out of range, must be positive"),
    (["LTRIM", "list", -9223372036854775808, 9223372036854775807], b"OK"),
    (["SCAN", 18446744073709551615], [b"0", []]),
    (["SCAN", 18446744073709551616], "ERR invalid cursor"),
    (["SELECT", 9223372036854775807], "ERR value is out of range"),
    (["ZADD", "z", "nan", "m"], "ERR value is not a valid float"),
    (["ZADD", "z", "1e400", "m"], "ERR value is not a valid float"),
    (["HINCRBY", "h", "f", -9223372036854775808], -9223372036854775808),
    (["WAIT", 0, 9223372036854775808], "ERR timeout is not an integer or out of range"),
    (["SRANDMEMBER", "none", -9223372036854775808], "ERR value is out of range"),
    (["OBJECT", "FREQ", "none"], None),
], ids=lambda v: " ".join(str(w)[:24] for w in v) if isinstance(v, list) else "")
def test_integers_at_their_limits(raw, args, reply):
    for line in (["SET", "k", "0"], ["SET", "max", 2**63 - 1], ["SET", "min", -2**63], ["RPUSH", "list", "a"]):
        raw.cmd(*line)
    got = raw.cmd(*args)
    assert got.startswith(reply) if isinstance(reply, str) and isinstance(got, Error) else got == reply, got
    assert raw.cmd("PING") == b"PONG"


@pytest.mark.slow
def test_the_largest_strings_that_can_be_made(start):
    s = start()
    with s.raw(timeout=60) as c:
        for args in (["SETRANGE", "r", 536870911, "x"], ["BITFIELD", "f", "SET", "u8", "#536870911", "255"],
                     ["SETBIT", "b", 4294967295, 1], ["BITFIELD", "i", "SET", "i64", 4294967232, "-1"]):
            assert not isinstance(c.cmd(*args), Error), args
            assert c.cmd("STRLEN", args[1]) == 536870912
            assert c.cmd("GETRANGE", args[1], -1, -1) in (b"x", b"\xff", b"\x01")
            assert c.cmd("APPEND", args[1], "y") == "ERR string exceeds maximum allowed size (proto-max-bulk-len)"
            assert c.cmd("DEL", args[1]) == 1


def test_globs_that_explode_in_naive_matchers(shared, raw):
    """Every place where a pattern of a client meets text: bounded, and the others are served soon."""
    text, pattern = "a" * 3000, "a*" * 300 + "b"
    raw.cmd("SET", text, "v")
    raw.cmd("HSET", "h", text, "v")
    raw.cmd("ZADD", "z", 1, text)
    raw.cmd("SADD", "s", text)
    with shared.raw() as sub:
        sub.cmd("PSUBSCRIBE", pattern)
        for args, reply in ((["KEYS", pattern], []), (["SCAN", 0, "COUNT", 1000, "MATCH", pattern], [b"0", []]),
                            (["HSCAN", "h", 0, "MATCH", pattern], [b"0", []]),
                            (["SSCAN", "s", 0, "MATCH", pattern], [b"0", []]),
                            (["ZSCAN", "z", 0, "MATCH", pattern], [b"0", []]), (["PUBLISH", text, "m"], 0),
                            (["CONFIG", "GET", "[" * 1000 + pattern], []),
                            (["COMMAND", "LIST", "FILTERBY", "PATTERN", pattern], []),
                            (["PUBSUB", "CHANNELS", pattern], []), (["KEYS", "[^" * 2000], None),
                            (["KEYS", "\\" * 5001], []), (["KEYS", "*" * 100000], None)):
            before = shared.cpu_s()
            got = raw.cmd(*args)
            assert reply is None or got == reply, (args[0], got)
            assert shared.cpu_s() - before < 2, args[0]


def test_maxmemory_in_the_middle_of_a_pipeline(server):
    """What fits is done, what does not is refused, reads and deletes go on: request by request."""
    def pipelined(requests):
        """Input that the server has read ahead counts toward maxmemory, so each pipeline is much smaller than the limit."""
        replies = []
        for first in range(0, len(requests), 30):
            batch = requests[first:first + 30]
            c.send(b"".join(map(encode, batch)))
            replies += [c.read() for _ in batch]
        return replies

    with server.raw() as c:
        base = int(server.info("memory")["used_memory"])
        server.config_set("maxmemory", base + (4 << 20))
        n, value = 2000, "x" * 10000
        keys = ["k%d" % i for i in range(n)]
        *replies, read, deleted, after = pipelined([["SET", key, value] for key in keys] +
                                                   [["GET", "k0"], ["DEL", *keys], ["SET", "after", "v"]])
        stored = replies.count(b"OK")
        assert 200 < stored < 500, stored
        assert set(replies) == {b"OK", "OOM command not allowed when used memory > 'maxmemory'."}
        assert (read, deleted, after) == (value.encode(), stored, b"OK")
        replies = pipelined([["MULTI"], *(["SET", key, value] for key in keys), ["EXEC"]])
        # Requests behind the first refusal are not kept, so there may be room to answer QUEUED again.
        refused = replies.index("OOM command not allowed when used memory > 'maxmemory'.")
        assert 200 < refused < 500, "what is queued takes memory, too"
        assert replies[-1].startswith("EXECABORT Transaction discarded because of")
        assert c.cmd("DBSIZE") == 1 and c.cmd("SET", "after", "w") == b"OK"


def has_half_closed_socket(server):
    """Whether a connection to the server is in the state CLOSE_WAIT (08)."""
    with open("/proc/net/tcp", encoding="ascii") as f:
        return any(w[1].endswith(":%04X" % server.port) and w[3] == "08" for w in map(str.split, f))


def test_no_descriptors_are_left(start):
    """While it runs the limit falls below what is open: nobody new comes in, those who are in are served, no CPU burns."""
    s = start()
    with s.raw() as c:
        wait_until(lambda: b"connected_clients:1\r\n" in c.cmd("INFO", "clients"), 5, what="one client")
        wait_until(lambda: not has_half_closed_socket(s), what="the server closed the sockets of earlier clients")
        before = resource.prlimit(s.pid, resource.RLIMIT_NOFILE)
        opened = {int(fd) for fd in os.listdir("/proc/%d/fd" % s.pid)}
        free = next(fd for fd in range(len(opened) + 1) if fd not in opened)
        resource.prlimit(s.pid, resource.RLIMIT_NOFILE, (free, before[1]))
        waiting = [s.raw() for _ in range(5)]
        for w in waiting:
            w.send(b"PING\r\n")
        assert c.cmd("SET", "k", "v") == b"OK"
        cpu = s.cpu_s()
        pass_time(0.5)
        assert s.cpu_s() - cpu < 0.2, "it spins over a connection that it cannot take"
        assert isinstance(c.cmd("SAVE"), Error)
        assert isinstance(c.cmd("CONFIG", "REWRITE"), Error)
        resource.prlimit(s.pid, resource.RLIMIT_NOFILE, before)
        assert c.cmd("SAVE") == b"OK"
        for w in waiting:
            try:
                assert w.read(5) == b"PONG"
            except Closed:
                pass        # refused while there was no room
            w.close()
        with s.raw() as late:
            assert late.cmd("GET", "k") == b"v"


CONF = "port {port}\nbind 127.0.0.1\ndir {dir}\nsave ''\nhz 10\n# the end\n"


def _rewrite_fails(s, original):
    with s.raw() as c:
        assert c.cmd("CONFIG", "SET", "hz", 55) == b"OK"
        reply = c.cmd("CONFIG", "REWRITE")
        assert isinstance(reply, Error) and reply.startswith("ERR Rewriting config file: "), reply
        assert c.cmd("PING") == b"PONG"
    with open(s.conf_path, encoding="utf-8") as f:
        assert f.read() == original
    assert [n for n in os.listdir(os.path.dirname(s.conf_path)) if "conf" in n] == ["ouro.conf"], "nothing is left over"
    assert "CONFIG REWRITE failed" in s.log()


def test_config_rewrite_when_no_byte_can_be_written(start):
    """A limit of file size is the disk that is full: each write of data fails, names can still be made."""
    s = start(conf=CONF, plain_args=True)
    with open(s.conf_path, encoding="utf-8") as f:
        original = f.read()
    before = resource.prlimit(s.pid, resource.RLIMIT_FSIZE)
    log = os.path.getsize(s.out_path)
    resource.prlimit(s.pid, resource.RLIMIT_FSIZE, (0, before[1]))
    with s.raw() as c:
        c.cmd("CONFIG", "SET", "hz", 55)
        reply = c.cmd("CONFIG", "REWRITE")
    assert isinstance(reply, Error) and reply.startswith("ERR Rewriting config file: "), reply
    assert os.path.getsize(s.out_path) == log, "the log cannot be written either"
    with open(s.conf_path, encoding="utf-8") as f:
        assert f.read() == original
    assert [n for n in os.listdir(s.dir) if "conf" in n] == ["ouro.conf"], "nothing is left over"
    resource.prlimit(s.pid, resource.RLIMIT_FSIZE, before)
    with s.raw() as c:
        assert c.cmd("CONFIG", "REWRITE") == b"OK"
    with open(s.conf_path, encoding="utf-8") as f:
        assert "hz 55" in f.read()


def test_config_rewrite_on_a_full_disk(start, tmp_path):
    """A file system of its own, filled to the last block."""
    mount = str(tmp_path / "small")
    os.mkdir(mount)
    if os.geteuid() or subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "none", mount], check=False,
                                      stderr=subprocess.DEVNULL).returncode:
        pytest.skip("no file system can be mounted here")
    try:
        s = start(conf=CONF, plain_args=True, conf_dir=mount)
        with open(s.conf_path, encoding="utf-8") as f:
            original = f.read()
        with open(os.path.join(mount, "filler"), "wb", buffering=0) as f:
            try:
                while True:
                    f.write(b"x" * 4096)
            except OSError:
                pass
        _rewrite_fails(s, original)
        os.unlink(os.path.join(mount, "filler"))
        with s.raw() as c:
            assert c.cmd("CONFIG", "REWRITE") == b"OK"
        s.stop()
        s.may_die = True
    finally:
        subprocess.run(["umount", "-l", mount], check=False)


def test_a_config_file_that_may_not_be_read(tmp_path):
    conf = tmp_path / "secret.conf"
    conf.write_text("port 0\n")
    os.chmod(conf, 0)
    if os.geteuid() == 0:
        if shutil.which("setpriv") is None:
            pytest.skip("root reads everything")
        binary = tmp_path / "server"
        shutil.copy(BINARY, binary)
        for folder in (tmp_path, *tmp_path.parents):
            if not os.stat(folder).st_mode & 0o001:
                os.chmod(folder, os.stat(folder).st_mode | 0o001)
            if folder.name.startswith("pytest-of"):
                break
        done = subprocess.run(["setpriv", "--reuid=65534", "--clear-groups", str(binary), str(conf)],
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, timeout=10,
                              check=False, preexec_fn=die_with_parent)
        code, out, err = done.returncode, done.stdout, done.stderr
    else:
        code, out, err = run_once(conf)
    assert code == 1
    assert b"Fatal error, can't open config file '%s': Permission denied" % os.fsencode(conf) in out + err, out + err


def test_a_folder_is_no_config_file(tmp_path):
    code, out, err = run_once(tmp_path)
    assert code == 1 and b"config file" in out + err, (code, out, err)


@pytest.mark.slow
def test_memory_that_the_system_refuses(start):
    """With room for little, each command that wants half a gigabyte is refused, and what is there stays."""
    def limit():
        resource.setrlimit(resource.RLIMIT_AS, (700 << 20, 700 << 20))
    s = start(preexec=limit)
    with s.raw(timeout=30) as c:
        assert c.cmd("SET", "small", "x" * 1000) == b"OK"
        assert c.cmd("SETRANGE", "big", 300 << 20, "x") == (300 << 20) + 1
        refused = "ERR insufficient memory for this value"
        for args in (["SETRANGE", "other", 500 << 20, "x"], ["SETRANGE", "small", 500 << 20, "x"],
                     ["SETBIT", "other", 4294967295, 1], ["BITFIELD", "other", "SET", "u8", 4294967288, 1],
                     ["BITOP", "NOT", "other", "big"], ["APPEND", "big", "x" * 100],
                     ["GETSET", "small", "y"], ["COPY", "big", "other"], ["BITOP", "OR", "other", "big", "small"],
                     ["LCS", "small", "big"]):
            got = c.cmd(*args)
            assert got == refused or not isinstance(got, Error) or "memory" in got, (args[:2], got)
            assert c.cmd("PING") == b"PONG", args[:2]
        assert c.cmd("STRLEN", "big") in ((300 << 20) + 1, (300 << 20) + 101)
    with s.raw(timeout=30) as c:
        try:
            c.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n" % (500 << 20))
            for _ in range(500):
                c.send(b"x" * (1 << 20))
            c.send(b"\r\n")
        except OSError:
            pass
        try:
            got = c.read_all(5)
        except TimeoutError:
            got = b""
        assert b"+OK" not in got
    with s.raw() as c:
        assert c.cmd("STRLEN", "small") in (1000, 1), "the server lives and has what it had"


WHOLE = [b"*1\r\n$4\r\nPING\r\n", b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nworld\r\n", b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
         b"PING\r\n", b'ECHO "a b"\r\n', b"*0\r\n", b"*-1\r\n", b"\r\n", b"SET a b\n", b"$3\r\nfoo\r\n",
         b"%1\r\n+a\r\n:1\r\n", b"_\r\n", b"~1\r\n"]
BITS = [b"*", b"$", b"\r", b"\n", b"\r\n", b"0", b"1", b"-", b"+", b" ", b'"', b"'", b"\\", b"2147483648", b"1048577", b"\t",
        b"\xff", b"*1\r\n", b"$4\r\n", b"-1", b"00", b":"]


def _damaged(rng):
    data = b"".join(rng.choice(WHOLE) for _ in range(rng.randint(1, 4)))
    for _ in range(rng.randint(0, 3)):
        at = rng.randint(0, len(data))
        data = data[:at] + (rng.choice(BITS) if rng.random() < 0.5 else b"") + data[at + rng.randint(0, 2):]
    return data


def _answer(port, data):
    """All that comes back for the bytes and a QUIT behind them, and whether the connection ended."""
    with socket.create_connection(("127.0.0.1", port)) as c:
        c.sendall(data + b"*1\r\n$4\r\nQUIT\r\n")
        c.settimeout(0.2)
        out = b""
        try:
            while True:
                more = c.recv(65536)
                if not more:
                    return out, "closed"
                out += more
        except socket.timeout:
            return out, "open"
        except ConnectionError:
            return out, "closed"


def test_frames_of_chance_are_answered_as_redis_answers_them(shared, tmp_path):
    if shutil.which("redis-server") is None:
        pytest.skip("no redis-server")
    port = free_port()
    peer = subprocess.Popen(["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", str(tmp_path)],
                            stdout=subprocess.DEVNULL, preexec_fn=die_with_parent)
    try:
        def serves():
            try:
                return _answer(port, b"PING\r\n")[0].startswith(b"+PONG")
            except OSError:
                return False
        wait_until(serves, 10, what="the other server")
        for seed in range(1500):
            data = _damaged(random.Random(seed))
            # a reset may swallow what was on its way: once more, then
            assert any(_answer(shared.port, data) == _answer(port, data) for _ in range(3)), (seed, data)
    finally:
        peer.kill()
        peer.wait()
