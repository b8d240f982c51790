"""Limits that protect the server: output and query buffers, idle time, number of clients,
descriptors, and who may connect."""

import contextlib
import os
import resource
import signal
import socket
import stat
import time

import pytest

from harness import Closed, Error, Raw, encode, free_port, pass_time, preload, wait_until


def _never_reads(s, size=1 << 20, times=400):
    """A client that asks for much and reads nothing: (connection, whether the server cut it
    off)."""
    with s.raw() as c:
        assert c.cmd("SET", "big", "x" * size) == b"OK"
    c = s.raw(rcvbuf=4096)
    c.socket.setblocking(False)
    request = encode(["GET", "big"])
    for _ in range(times):
        try:
            c.socket.send(request)
        except BlockingIOError:
            break
        except (BrokenPipeError, ConnectionResetError):
            return c, True
    c.socket.settimeout(10)
    return c, False


def test_hard_output_limit(start):
    s = start(["--client-output-buffer-limit", "normal", "10mb", "0", "0"])
    c, _ = _never_reads(s)
    with s.raw() as other:
        wait_until(lambda: other.cmd("CLIENT", "LIST").count(b"\n") == 1, 10,
                   what="the greedy client is cut off")
    assert s.rss() < 400 << 20
    wait_until(lambda: "closed ASAP for overcoming of output buffer limits" in s.log(), 5,
               what="log line; log:\n" + s.log())
    c.close()


def test_soft_output_limit(start):
    s = start(["--client-output-buffer-limit", "normal", "0", "2mb", "1"])
    began = time.monotonic()
    c, _ = _never_reads(s, times=20)
    with s.raw() as other:
        assert other.cmd("CLIENT", "LIST").count(b"\n") == 2
        wait_until(lambda: other.cmd("CLIENT", "LIST").count(b"\n") == 1 or (other.cmd("PING") and
            False), 10, 0.1,
                   what="the client over the soft limit is cut off")
    assert time.monotonic() - began >= 0.9
    c.close()


def test_small_replies_are_served_under_any_output_limit(start):
    """Redis has 16 KiB for each client that no limit counts: whoever set the limit can still take it back."""
    s = start()
    with s.raw() as c:
        c.cmd("SET", "fits", "x" * 16000)
        c.cmd("SET", "does not", "x" * 200000)
        assert c.cmd("CONFIG", "SET", "client-output-buffer-limit", "normal 1 1 1") == b"OK"
        assert c.cmd("PING") == b"PONG" and len(c.cmd("GET", "fits")) == 16000
        c.send(encode(["GET", "does not"]))
        assert len(c.read_all()) < 200000
    with s.raw() as c:
        assert c.cmd("CONFIG", "SET", "client-output-buffer-limit", "normal 0 0 0") == b"OK"
        assert len(c.cmd("GET", "does not")) == 200000


def test_a_reply_over_the_hard_limit_stops_in_its_middle(start):
    """Whatever a command would go on to say: it costs neither the time nor the memory of the whole reply."""
    s = start(["--client-output-buffer-limit", "normal", "100000", "0", "0"])
    with s.raw() as c:
        c.cmd("HSET", "h", "f1", "x" * 1000, "f2", "y")
        c.cmd("SADD", "s", "a", "b")
        c.cmd("ZADD", "z", "1", "a", "2", "b")
        for i in range(300):
            c.cmd("SET", "%d" % i + "x" * 1000, "")
    for request in (["HRANDFIELD", "h", "-500000"], ["SRANDMEMBER", "s", "-500000"],
                    ["ZRANDMEMBER", "z", "-500000"], ["KEYS", "*"]):
        with s.raw() as c:
            c.send(encode(request))
            assert c.read_all() == b"", request
    assert s.rss() < 200 << 20


def test_nothing_behind_a_reply_over_the_hard_limit_is_run(start):
    s = start(["--client-output-buffer-limit", "normal", "100000", "0", "0"])
    with s.raw() as c:
        c.cmd("SET", "big", "x" * 200000)
        c.send(encode(["SET", "before", "1"]) + encode(["GET", "big"]) + encode(["SET", "behind", "1"]))
        assert c.is_closed(5)
    with s.raw() as c:
        assert c.cmd("MGET", "before", "behind") == [b"1", None]


def test_a_pubsub_client_that_does_not_read(start):
    s = start(["--client-output-buffer-limit", "pubsub", "1mb", "0", "0"])
    sub = s.raw(rcvbuf=4096)
    sub.cmd("SUBSCRIBE", "ch")
    with s.raw() as c:
        for _ in range(60):
            c.cmd("PUBLISH", "ch", "x" * 200000)
        wait_until(lambda: c.cmd("PUBSUB", "NUMSUB", "ch") == [b"ch", 0], 10,
                   what="the subscriber is cut off")
    sub.close()


def test_a_slow_reader_gets_everything(shared):
    with shared.raw(rcvbuf=4096) as c:
        c.cmd("SET", "big", "y" * 1000000)
        c.send(encode(["GET", "big"]) * 20 + encode(["PING"]))
        pass_time(0.3)
        for _ in range(20):
            c.exactly(b"$1000000\r\n" + b"y" * 1000000 + b"\r\n", 30)
        c.exactly(b"+PONG\r\n")


def test_query_buffer_limit(start):
    s = start(["--client-query-buffer-limit", "1mb"])
    with s.raw() as c:
        try:
            c.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$3000000\r\n" + b"x" * 2500000)
        except OSError:
            pass
        assert c.is_closed(5)
    wait_until(lambda: "Closing client that reached max query buffer length" in s.log(), 5,
               what="log line; log:\n" + s.log())


@pytest.mark.parametrize("begin, more", [
    (b"MULTI\r\n", b"SET k " + b"x" * 10000 + b"\r\n"),
    (b"SCRIPT DEBUG YES\r\nEVAL 'return 1' 0\r\n", b"$1000\r\n" + b"x" * 1000 + b"\r\n"),
    (b"SCRIPT DEBUG SYNC\r\nEVAL 'return 1' 0\r\n", b"$1000\r\n" + b"x" * 1000 + b"\r\n"),
], ids=["multi", "debug", "debug-sync"])
def test_query_buffer_limit_in_transactions_and_debugging_sessions(start, begin, more):
    s = start(["--client-query-buffer-limit", "1mb"])
    with s.raw() as c:
        c.send(begin)
        assert c.read() == b"OK"
        if b"DEBUG" in begin:
            assert b"Stopped at 1" in c.read()[0]
            c.send(b"*1000000\r\n")
        try:
            c.send(more * (3000000 // len(more)))
        except OSError:
            pass
        wait_until(lambda: "Closing client that reached max query buffer length" in s.log())
    with s.raw() as c:
        assert b"client_query_buffer_limit_disconnections:1\r" in c.cmd("INFO", "stats")


def test_idle_clients_are_closed(start):
    s = start(["--timeout", "1"])
    with s.raw() as idle, s.raw() as sub, s.raw() as busy, s.raw() as waiting:
        sub.cmd("SUBSCRIBE", "x")
        waiting.send(encode(["BLPOP", "nolist", 0]))
        end = time.monotonic() + 3.5
        closed = None
        while time.monotonic() < end:
            assert busy.cmd("PING") == b"PONG"
            if closed is None and idle.is_closed(0.05):
                closed = time.monotonic()
            pass_time(0.1)
        assert closed is not None, "the idle client is still there"
        assert sub.cmd("PING") == [b"pong", b""], "subscribers are not idle"
    s.config_set("timeout", 0)


def test_who_is_waited_with_is_not_idle(start):
    """Longer than the timeout: blocked and then served or told that the time is over, watching, and in the middle of a
    long transfer."""
    s = start(["--timeout", "1"])
    s.redis().set("long", b"x" * (8 << 20))
    with s.raw() as waiting, s.raw() as timed, s.raw() as watching, s.raw() as sending, s.raw(rcvbuf=65536) as reading:
        assert watching.cmd("MONITOR") == b"OK"
        waiting.send(encode(["BLPOP", "q", 0]))
        timed_id = timed.cmd("CLIENT", "ID")
        timed.send(encode(["BLPOP", "other", 0]))
        reading.send(encode(["GET", "long"]))
        request = encode(["SET", "k", b"y" * 35000, "EX", 100])
        for i in range(0, len(request), 1000):         # 36 pieces in 3 s
            sending.send(request[i:i + 1000])
            reading.socket.recv(1 << 16)
            pass_time(0.08)
        assert sending.read() == b"OK"
        with s.raw() as c:
            assert c.cmd("RPUSH", "q", "job") == 1
            assert waiting.read() == [b"q", b"job"] and waiting.cmd("PING") == b"PONG"
            assert c.cmd("CLIENT", "UNBLOCK", timed_id, "TIMEOUT") == 1
            assert timed.read() is None and timed.cmd("PING") == b"PONG"
        assert reading.socket.recv(1 << 16)
        while b"\"RPUSH\"" not in watching.read():
            pass
    s.config_set("timeout", 0)


@pytest.mark.parametrize("answer", ["zeros", "error", "unix"])
def test_the_idle_timeout_works_without_tcp_info(start, tmp_path, answer):
    """Clients that are silent, or stalled in either direction, are closed. Slow transfers continue."""
    path = str(tmp_path / "s")
    s = start(["--timeout", "1", "--unixsocket", path], env={**preload("blank_tcp_info", tmp_path), "TCP_INFO_ANSWER": answer})
    s.redis().set("long", b"x" * (64 << 20))
    request = encode(["SET", "k", b"y" * 3500])
    clients = {}
    with contextlib.ExitStack() as stack:
        for name in "idle", "stalled_sender", "stalled_reader", "sender", "reader":
            c = clients[name] = stack.enter_context(socket.socket(socket.AF_UNIX if answer == "unix" else socket.AF_INET))
            c.settimeout(30)
            c.connect(path if answer == "unix" else ("127.0.0.1", s.port))
            c.sendall(encode(["CLIENT", "SETNAME", name]))
            assert c.recv(5) == b"+OK\r\n"
        clients["stalled_sender"].sendall(request[:100])
        for name in "stalled_reader", "reader":
            clients[name].sendall(encode(["GET", "long"]))
        replies = stack.enter_context(clients["reader"].makefile("rb"))
        for i in range(0, len(request) - 100, 100):   # 35 pieces in 3 s
            clients["sender"].sendall(request[i:i + 100])
            assert len(replies.read(1 << 20)) == 1 << 20
            pass_time(0.08)
        assert {c["name"] for c in s.redis().client_list()} - {""} == {"sender", "reader"}
    s.config_set("timeout", 0)


def test_too_many_clients(start):
    s = start(["--maxclients", "10"])
    conns = _fill(s)
    assert len(conns) == 10
    with s.raw() as extra:
        assert extra.read_all() == b"-ERR max number of clients reached\r\n"
    conns.pop().close()
    wait_until(lambda: _pings(s), 3, what="a place is free again")
    assert conns[0].cmd("CONFIG", "SET", "maxclients", 50) == b"OK"
    with s.raw() as c:
        assert c.cmd("PING") == b"PONG"
        info = c.cmd("INFO", "stats").decode()
        assert int(info.split("rejected_connections:")[1].split("\r")[0]) >= 1


def test_many_are_refused_with_few_descriptors(start):
    """Refused sockets stay open for a moment: they must not take the descriptors of those who are refused next."""
    s = start(launcher=["prlimit", "--nofile=60:60"])
    conns = _fill(s)
    for _ in range(40):
        with s.raw() as extra:
            assert extra.read_all() == b"-ERR max number of clients reached\r\n"
    assert "accept: Too many open files" not in s.log()
    assert all(c.cmd("PING") == b"PONG" for c in conns)


def _only_client(s):
    """A connection, once the server has released all earlier ones: a closed client counts until then."""
    c = s.raw()
    wait_until(lambda: b"connected_clients:1\r\n" in c.cmd("INFO", "clients"), 5, what="one client")
    return c


def _fill(s):
    """As many connections as maxclients allows, all of them accepted."""
    first = _only_client(s)
    allowed = int(first.cmd("CONFIG", "GET", "maxclients")[1])
    conns = [first] + [s.raw() for _ in range(allowed - 1)]
    for c in conns:
        assert c.cmd("PING") == b"PONG"
    return conns


def _pings(s):
    with s.raw() as c:
        try:
            return c.cmd("PING") == b"PONG"
        except (Closed, ConnectionError):
            return False


def test_replicas_count_among_maxclients(start):
    s = start(["--maxclients", "4", "--repl-diskless-sync-delay", "0"])
    replica = start(["--replicaof", "127.0.0.1 %d" % s.port])
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
    conns = [_only_client(s)] + [s.raw() for _ in range(4)]
    assert [c.cmd("PING") for c in conns[:3]] == [b"PONG"] * 3
    assert conns[3].read_all() == b"-ERR max number of clients reached\r\n"


def test_links_of_the_cluster_bus_count_among_maxclients(start):
    """Two for each other node, as redis.conf says."""
    a, b = (start(["--maxclients", "5", "--cluster-enabled", "yes"]) for _ in range(2))
    with _only_client(a) as c:
        assert c.cmd("CLUSTER", "MEET", "127.0.0.1", b.port) == b"OK"
        wait_until(lambda: len(c.cmd("CLUSTER", "LINKS")) == 2, what="two links")
        conns = [a.raw() for _ in range(3)]
        assert [x.cmd("PING") for x in conns[:2]] == [b"PONG"] * 2
        assert conns[2].read_all() == b"-ERR max number of clients + cluster connections reached\r\n"


@pytest.mark.ouro_only
def test_strangers_on_the_bus_take_nothing_from_clients_and_files(start):
    def limit():
        resource.setrlimit(resource.RLIMIT_NOFILE, (200, 200))
    s = start(["--maxclients", "50", "--cluster-enabled", "yes"], preexec=limit)
    with contextlib.ExitStack() as stack:
        def add_strangers():
            for _ in range(250):
                stack.enter_context(socket.create_connection(("127.0.0.1", s.port + 10000)))
        first = stack.enter_context(_only_client(s))
        add_strangers()
        for _ in range(49):
            assert stack.enter_context(s.raw()).cmd("PING") == b"PONG"
        add_strangers()
        assert first.cmd("SAVE") == b"OK"
        assert first.cmd("BGSAVE") == b"Background saving started"


@pytest.mark.ouro_only
def test_a_client_is_accepted_together_with_a_burst_of_strangers_on_the_bus(start):
    """The burst leaves only the descriptors that are reserved for files."""
    s = start(["--maxclients", "10", "--cluster-enabled", "yes"], preexec=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (70, 70)))
    with _only_client(s), contextlib.ExitStack() as stack:
        burst = 70 - 6 - _fds(s)
        s.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, s.pid, os.WSTOPPED)
        for _ in range(burst):
            stack.enter_context(socket.create_connection(("127.0.0.1", s.port + 10000)))
        c = stack.enter_context(s.raw())
        s.send_signal(signal.SIGCONT)
        assert c.cmd("PING") == b"PONG" and c.cmd("SAVE") == b"OK"


@pytest.mark.ouro_only
@pytest.mark.parametrize("at_startup", [True, False])
def test_the_http_port_adds_its_connections_to_the_file_limit(start, at_startup):
    def limit():
        resource.setrlimit(resource.RLIMIT_NOFILE, (120, 4096))
    s = start(["--maxclients", "100", "--http-port", str(free_port() if at_startup else 0)], preexec=limit)
    with s.raw() as c:
        assert at_startup or c.cmd("CONFIG", "SET", "http-port", free_port()) == b"OK"
    assert resource.prlimit(int(s.info("server")["process_id"]), resource.RLIMIT_NOFILE)[0] == 100 + 32 + 2048


def test_few_descriptors_lower_maxclients(start):
    def limit():
        resource.setrlimit(resource.RLIMIT_NOFILE, (120, 120))
    s = start(["--maxclients", "1000"], preexec=limit)
    allowed = int(s.config("maxclients"))
    assert 0 < allowed < 120
    assert "maxclients" in s.log()
    conns = []
    refused = 0
    began = time.monotonic()
    for _ in range(150):
        c = s.raw()
        conns.append(c)
        try:
            c.send(b"PING\r\n")
            if c.read() != b"PONG":
                refused += 1
        except (Closed, OSError):
            refused += 1
    assert refused >= 150 - allowed
    assert time.monotonic(
        ) - began < 5, "those that are refused are let go at once; nobody waits for a descriptor"
    for c in conns:
        c.close()
    wait_until(lambda: _pings(s), 5, what="the server serves again")


def test_connections_come_and_go(shared):
    before = _fds(shared)
    for _ in range(5):
        conns = [shared.raw() for _ in range(200)]
        for c in conns[::2]:
            c.send(encode(["SET", "x", "y" * 1000]))
        for c in conns:
            c.close()
    wait_until(lambda: _fds(shared) <= before + 2, 5, what="descriptors are given back")


def _fds(s):
    return len(os.listdir("/proc/%d/fd" % s.pid))


def test_reset_connections_are_survived(shared):
    for i in range(100):
        c = shared.raw()
        c.send(encode(["GET", "big"]) * (i % 7 + 1))
        c.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        c.close()
    with shared.raw() as c:
        assert c.cmd("PING") == b"PONG"
    wait_until(lambda: int(shared.info("clients")["connected_clients"]) <= 1, 5,
               what="all are gone")


@pytest.mark.slow
def test_very_many_blocked_clients_cost_nothing_while_they_wait(start):
    """20,000 of them, or OURO_TEST_BLOCKED; as many as the descriptors allow."""
    own, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = int(os.environ.get("OURO_TEST_BLOCKED", "20000"))
    others = len(os.listdir("/proc/self/fd")) + 200     # Earlier tests of this process may have left some open.
    count = min(wanted, hard - others)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(own, count + others), hard))
    s = start(["--maxclients", count + 50, "--unixsocket", "{dir}/u.sock", "--tcp-backlog", "4096"])
    conns = []
    try:
        for i in range(count):
            c = socket.socket(socket.AF_UNIX)
            c.connect(os.path.join(s.dir, "u.sock"))
            c.sendall(encode(["BLPOP", "k%d" % (i % 1000), "all", "0" if i % 2 else "%d" % (500 + i)]))
            conns.append(c)
            if i < 8:   # These are served below, so their order matters.
                wait_until(lambda: int(s.info("clients")["blocked_clients"]) == len(conns))
        wait_until(lambda: int(s.info("clients")["blocked_clients"]) == count, 30, what="all are blocked")
        memory = int(s.info("memory")["used_memory"])
        assert memory / count < 4096, "bytes of a blocked client: %d" % (memory // count)
        before = s.cpu_s()
        pass_time(2)
        assert s.cpu_s() - before < 0.2, "CPU of two idle seconds"
        with s.raw() as c:
            assert c.cmd("RPUSH", "all", "1", "2", "3") == 3
            assert c.cmd("RPUSH", "k7", "x") == 1
            assert int(s.info("clients")["blocked_clients"]) == count - 4
        for i, value in ((0, b"1"), (1, b"2"), (2, b"3"), (7, b"x")):
            conns[i].settimeout(5)
            assert conns[i].recv(100).endswith(b"$1\r\n" + value + b"\r\n")
    finally:
        for c in conns:
            c.close()
        resource.setrlimit(resource.RLIMIT_NOFILE, (own, hard))
    wait_until(lambda: int(s.info("clients")["blocked_clients"]) == 0, 30, what="all are gone")


def test_unix_socket(start):
    s = start(["--unixsocket", "{dir}/u.sock", "--unixsocketperm", "700"])
    path = os.path.join(s.dir, "u.sock")
    mode = os.stat(path)
    assert stat.S_ISSOCK(mode.st_mode) and stat.S_IMODE(mode.st_mode) == 0o700
    with Raw(path) as c:
        assert c.cmd("SET", "k", "v" * 100000) == b"OK"
        assert c.cmd("GET", "k") == b"v" * 100000
        info = c.cmd("CLIENT", "INFO").decode()
        assert "addr=%s:0" % path in info and "flags=U" in info
    s.send_signal(15)
    assert s.wait_exit() == 0


def test_unix_socket_alone(start):
    s = start(["--port", "0", "--unixsocket", "{dir}/u.sock"], wait=False)
    path = os.path.join(s.dir, "u.sock")

    def listens():
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(path) == 0
    wait_until(listens, what="the socket accepts connections")
    with Raw(path) as c:
        assert c.cmd("PING") == b"PONG"
        c.send(b"SHUTDOWN\r\n")
        c.is_closed()
    assert s.wait_exit() == 0


@pytest.mark.parametrize("left", ["socket", "file", "link"])
def test_what_is_in_the_place_of_the_unix_socket_is_replaced(start, tmp_path, left):
    path = str(tmp_path / "s")
    if left == "socket":
        old = socket.socket(socket.AF_UNIX)
        old.bind(path)
        old.close()
    elif left == "file":    # what makes a temporary name reserves it so
        open(path, "w").close()
    else:
        os.symlink("/nonexistent", path)
    start(["--unixsocket", path])
    with Raw(path) as c:
        assert c.cmd("PING") == b"PONG"


def test_several_addresses_some_optional(start):
    s = start(["--bind", "127.0.0.1", "127.0.0.2", "-192.0.2.1", "-::1"])
    for host in ("127.0.0.1", "127.0.0.2"):
        with Raw((host, s.port)) as c:
            assert c.cmd("PING") == b"PONG"
    assert s.config("bind") == "127.0.0.1 127.0.0.2 -192.0.2.1 -::1"


def test_an_address_that_is_not_there_is_fatal(start):
    s = start(["--bind", "127.0.0.1", "192.0.2.1"], wait=False)
    s.may_die = True
    assert s.process.wait(10) == 1
    assert "Could not create server TCP listening socket 192.0.2.1:%d" % s.port in s.output()
    assert "Failed listening on port %d" % s.port in s.output()


def _own_address():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as u:
        try:
            u.connect(("192.0.2.1", 9))
            return u.getsockname()[0]
        except OSError:
            return None


def test_protected_mode(start):
    host = _own_address()
    if host is None or host.startswith("127."):
        pytest.skip("this machine has the loopback address only")
    s = start(["--bind", "*"])
    with Raw((host, s.port)) as c:
        got = c.read_all()
        assert got.startswith(
            b"-DENIED Redis is running in protected mode because protected mode is enabled") or (
            got.startswith(b"-DENIED ")), got
    s.config_set("protected-mode", "no")
    with Raw((host, s.port)) as c:
        assert c.cmd("PING") == b"PONG"
    s.config_set("protected-mode", "yes")
    s.config_set("requirepass", "pw")
    with Raw((host, s.port)) as c:
        assert c.cmd("PING") == "NOAUTH Authentication required."


def test_port_and_bind_can_be_changed(start):
    s = start()
    new = free_port()
    with s.raw() as c:
        assert c.cmd("CONFIG", "SET", "port", new) == b"OK"
        with Raw(("127.0.0.1", new)) as d:
            assert d.cmd("PING") == b"PONG"
            assert d.cmd("CONFIG", "SET", "bind", "127.0.0.2") == b"OK"
        with Raw(("127.0.0.2", new)) as d:
            assert d.cmd("PING") == b"PONG"
        assert isinstance(c.cmd("CONFIG", "SET", "bind", "192.0.2.1"), Error)
        with Raw(("127.0.0.2", new)) as d:
            assert d.cmd("PING") == b"PONG"
        with pytest.raises(OSError):
            Raw(("127.0.0.1", s.port))
    s.port = new


def test_a_port_that_is_taken_cannot_be_set(start):
    a, b = start(), start()
    with a.raw() as c:
        reply = c.cmd("CONFIG", "SET", "port", b.port)
        assert reply == ("ERR CONFIG SET failed (possibly related to argument 'port') - Unable "
                         "to listen on this port. "
                         "Check server logs.")
        assert c.cmd("CONFIG", "GET", "port") == [b"port", b"%d" % a.port]
    with a.raw() as c:
        assert c.cmd("PING") == b"PONG"
