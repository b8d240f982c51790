"""The HTTP endpoint: /metrics uses the names of redis_exporter, /health responds, and unauthorized access fails.

tests/vectors/redis_exporter-metrics.txt has the names, types and labels."""

import base64
import contextlib
import email.utils
import os
import re
import select
import shutil
import signal
import socket
import struct
import subprocess
import time
import urllib.request

import pytest

from harness import ROOT, Error, Raw, free_port, preload, wait_until
from network import ip, private_network
from tls_harness import at, tls_args

pytestmark = pytest.mark.ouro_only

SAMPLE = re.compile(r'([a-zA-Z_:][\w:]*)(?:\{((?:\w+="(?:[^"\\]|\\[\\n"])*",?)+)\})? (\S+)')
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


def ask(port, request, address="127.0.0.1"):
    """Status, fields in lower case, and body of the answer to exact bytes."""
    with Raw((address, port)) as c:
        c.send(request.encode("latin-1") if isinstance(request, str) else request)
        answer = read_answer(c)
        # The server must have closed it: while a connection is open, the next scrape may get the last text again.
        with contextlib.suppress(OSError):      # it may have closed first
            c.socket.shutdown(socket.SHUT_WR)
        c.read_all(20)
        return answer


def read_answer(c):
    end = time.monotonic() + 20
    while b"\r\n\r\n" not in c.buf:
        c._fill(end)
    head, _, body = bytes(c.buf).partition(b"\r\n\r\n")
    first, *lines = head.decode().split("\r\n")
    fields = {k.lower(): v for k, v in (line.split(": ", 1) for line in lines)}
    while len(body) < int(fields["content-length"]):
        c._fill(end)
        body = bytes(c.buf).partition(b"\r\n\r\n")[2]
    c.buf = c.buf[len(head) + 4 + int(fields["content-length"]):]
    return int(first.split()[1]), fields, body[:int(fields["content-length"])].decode()


def get(port, path="/metrics", host="127.0.0.1", address="127.0.0.1", **fields):
    lines = "".join("%s: %s\r\n" % (k.replace("_", "-"), v) for k, v in fields.items())
    return ask(port, "GET %s HTTP/1.1\r\nHost: %s\r\n%s\r\n" % (path, host, lines), address)


def basic(user, password):
    return "Basic " + base64.b64encode(("%s:%s" % (user, password)).encode()).decode()


def parse(text):
    """{family: (type, {labels: value})}; asserts what the format demands."""
    assert text.endswith("\n")
    families, name = {}, None
    for line in text[:-1].split("\n"):
        if line.startswith("# HELP "):
            name = line.split()[2]
            assert name not in families, "each family comes once: " + name
        elif line.startswith("# TYPE "):
            assert line.split()[2] == name
            families[name] = (line.split()[3], {})
        else:
            m = SAMPLE.fullmatch(line)
            assert m and re.fullmatch(re.escape(name) + "(_bucket|_sum|_count)?", m[1]), line
            float(m[3])
            labels = (m[1], *LABEL.findall(m[2] or ""))
            assert labels not in families[name][1], "each sample comes once: " + line
            families[name][1][labels] = m[3]
    return families


def metrics(port):
    status, fields, text = get(port)
    assert status == 200 and fields["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
    return parse(text)


def value(families, name, **labels):
    return float(families[name][1][(name, *labels.items())])


@pytest.fixture
def listen(start):
    """A server with the endpoint: server.http is its port."""
    def make(args=(), **kw):
        port = free_port()
        server = start(["--http-port", port, *args], **kw)
        server.http = port
        return server
    return make


def check_names(families, role):
    with open(os.path.join(ROOT, "tests/vectors/redis_exporter-metrics.txt"), encoding="utf-8") as f:
        known = {line.split()[0]: line.split()[1:] for line in f if line[0] != "#"}
    assert [n for n, (_, _, roles) in known.items() if role in roles and n not in families] == []
    assert [n for n in families if n not in known and not n.startswith("ouro_")] == []
    for name in set(families) & set(known):
        kind, samples = families[name]
        labels = {",".join(sorted({k for k, _ in ls[1:]} - {"le", "quantile"})) or "-" for ls in samples}
        assert (kind, labels) == (known[name][0], {known[name][1]}), name


def test_names_of_a_master_and_a_replica(listen):
    master = listen(["--appendonly", "yes", "--latency-monitor-threshold", 1, "--repl-diskless-sync-delay", 0])
    replica = listen(["--replicaof", "127.0.0.1 %d" % master.port])
    wait_until(lambda: "state=online" in master.info("replication").get("slave0", ""), what="the replica is online")
    with master.raw() as c:
        c.cmd("SET", "a", 1, "EX", 100)
        c.cmd("DEBUG", "SLEEP", 0.01)
        assert isinstance(c.cmd("INCR", "a", "b"), Error)
        c.cmd("SELECT", 3)
        c.cmd("SET", "b", 1)
    of_master, of_replica = metrics(master.http), metrics(replica.http)
    check_names(of_master, "m")
    check_names(of_replica, "r")
    assert not [name for name in of_master if name.startswith("redis_tls_")], "an alert on the last days would be false"
    assert value(of_master, "redis_db_keys", db="db3") == value(of_master, "redis_db_keys_expiring", db="db0") == 1
    assert value(of_master, "redis_commands_total", cmd="set") == 2
    assert value(of_master, "redis_errors_total", err="ERR") == 1
    wait_until(lambda: value(metrics(master.http), "ouro_replica_lag_seconds", replica="127.0.0.1:%d" % replica.port) < 60,
               what="the master knows the replica's lag")
    assert value(of_replica, "redis_master_link_up", master_host="127.0.0.1", master_port=str(master.port)) == 1
    kind, samples = of_master["redis_commands_latencies_usec"]
    counts = [int(v) for ls, v in samples.items() if ls[0].endswith("_bucket") and ls[1] == ("cmd", "set")]
    assert counts == sorted(counts) and counts[-1] == 2


def test_names_of_a_cluster_node(listen):
    server = listen(["--cluster-enabled", "yes"])
    with server.raw() as c:
        c.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        wait_until(lambda: b"cluster_state:ok" in c.cmd("CLUSTER", "INFO"), what="the cluster is up")
        for i in range(50):
            c.cmd("SET", "{a}%d" % i, "x" * 1000)       # slot 15495
            c.cmd("SET", i, i)
        slots = len({c.cmd("CLUSTER", "KEYSLOT", key) for key in ["a", *range(50)]})
        stats = c.cmd("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 15495, 15495)[0][1]
        memory = stats[stats.index(b"memory-bytes") + 1]
    families = metrics(server.http)
    check_names(families, "c")
    assert value(families, "ouro_slots", state="with_keys") == slots
    assert value(families, "ouro_slot_keys", slot="15495") == 50
    assert value(families, "ouro_slot_requests_total", slot="15495", kind="write") == 50
    assert value(families, "ouro_slot_memory_bytes", slot="15495") == memory
    assert value(families, "ouro_slot_heaviest_ratio", by="memory") > 0.8
    assert 10 <= len(families["ouro_slot_keys"][1]) <= 20
    assert value(families, "redis_cluster_slots_ok") == value(families, "ouro_slots", state="owned") == 16384


def test_names_of_a_sentinel(listen):
    master = listen()
    sentinel = listen(["--sentinel"], conf="port {port}\ndir {dir}\nbind 127.0.0.1\n"
                      "sentinel monitor mymaster 127.0.0.1 %d 1\n" % master.port, plain_args=True)
    families = metrics(sentinel.http)
    check_names(families, "s")
    labels = {"master_name": "mymaster", "master_address": "127.0.0.1:%d" % master.port}
    assert value(families, "redis_sentinel_master_status", **labels, master_status="ok") == 1


def test_certificates(listen):
    """Prometheus is told when they expire."""
    server = listen(tls_args(free_port(), client_cert_file=at("client.crt"), client_key_file=at("client.key")))
    families, info = metrics(server.http), server.info("tls")
    check_names(families, "t")
    for kind in "server", "client", "ca":
        labels = {"certificate": kind, "serial": info["tls_%s_cert_serial" % kind]}
        assert value(families, "redis_tls_certificate_info", **labels) == 1
        left = value(families, "redis_tls_%s_cert_expires_in_seconds" % kind)
        assert 0 <= left - int(info["tls_%s_cert_expires_in_seconds" % kind]) < 60


def test_label_values_may_be_anything(listen):
    server = listen()
    with server.raw() as c:
        c.cmd("EVAL", b'return redis.error_reply("a\\"b\\\\c\\255 x")', 0)
    errors = metrics(server.http)["redis_errors_total"][1]
    assert [ls[1] for ls in errors] == [("err", r'a\"b\\c\\xFF')]


@pytest.mark.skipif(not shutil.which("promtool"), reason="the package prometheus is not installed")
def test_promtool_has_nothing_against_our_names(listen):
    text = get(listen().http)[2]
    r = subprocess.run(["promtool", "check", "metrics"], input=text, capture_output=True, text=True, check=False)
    assert r.returncode in (0, 3) and "ouro_" not in r.stderr, r.stderr


def test_who_may_ask(listen):
    server = listen(["--http-hosts", "ouro.lan"])
    refused = [
        ("GET /nosuch HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", 404),
        ("GET /r?ROLE HTTP/1.1\r\nHost: evil.example\r\n\r\n", 421),
        ("GET http://evil.example/r?ROLE HTTP/1.1\r\nHost: localhost\r\n\r\n", 421),
        ("GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\nOrigin: http://evil.example\r\n\r\n", 403),
        ("GET /metrics HTTP/1.1\r\n\r\n", 400),
        ("OPTIONS /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", 405),
        ("POST /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 3\r\n\r\nabc", 405),
        ("GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 3\r\n\r\nabc", 400),
        ("GET /metrics HTTP/1.1\r\nX: " + "x" * 33000, 431),
        ("PING\r\n\r\n", 400),
    ]
    for request, status in refused:
        got, fields, _ = ask(server.http, request)
        assert got == status, request[:100]
        assert not [f for f in fields if f.startswith("access-control")]
    for host in "127.0.0.1:1", "localhost", "[::1]:9121", "ouro.lan":
        assert get(server.http, "/r?ROLE", host=host)[0] == 200
    for login in basic("default", "x"), basic("nosuch", "x"), "Bearer x":      # none of them proves anything
        assert get(server.http, "/r?ROLE", host="evil.example", Authorization=login)[0] == 421
    assert get(server.http, "/health", host="any.example")[::2] == (200, "ok\n")
    requests = metrics(server.http)["ouro_http_requests_total"][1]
    assert requests[("ouro_http_requests_total", ("path", "/r"), ("code", "421"))] == "5"


def test_requests_of_scrapers_proxies_and_load_balancers(listen):
    server = listen(["--user", "metrics", "on", ">long", "+info"])
    assert get(server.http, host="redis:9121")[0] == 200
    assert get(server.http, "http://redis:9121/metrics")[0] == 200
    assert get(server.http, Authorization="Bearer x")[0] == 200
    assert get(server.http, Authorization=basic("user-of-the-proxy", "x"))[0] == 200
    assert get(server.http, Authorization=basic("metrics", "wrong"))[0] == 401
    assert get(server.http, "/", Cookie="a=" + "x" * 20000)[0] == 200
    status, fields, text = ask(server.http, "OPTIONS /health HTTP/1.0\r\n\r\n")
    assert (status, text) == (200, "ok\n")
    assert abs(email.utils.parsedate_to_datetime(fields["date"]).timestamp() - time.time()) < 600


def test_a_client_that_shuts_down_its_sending_side_gets_all_responses(listen):
    """The requests and the end of input arrive while the server is stopped, so it sees them together."""
    server = listen()
    batches = [["/health"], ["/metrics"], ["/r?ROLE", "/metrics", "/r?ROLE", "/health"], []]
    with contextlib.ExitStack() as stack:
        conns = [stack.enter_context(Raw(("127.0.0.1", server.http))) for _ in batches]
        server.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, server.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        for c, paths in zip(conns, batches):
            c.send("".join("GET %s HTTP/1.1\r\nHost: localhost\r\n\r\n" % p for p in paths).encode() + b"GET /incomplete")
            c.socket.shutdown(socket.SHUT_WR)
        server.send_signal(signal.SIGCONT)
        for c, paths in zip(conns, batches):
            assert [read_answer(c)[0] for _ in paths] == [200] * len(paths)
            assert c.read_all(20) == b""


def test_no_series_appears_twice(listen):
    server = listen(["--latency-tracking-info-percentiles", "50", "50", "99.99999", "100"])
    with server.raw() as other, server.raw() as unknown, server.raw() as unnamed:
        assert other.cmd("CLIENT", "SETINFO", "LIB-NAME", "other") == b"OK"
        assert unknown.cmd("CLIENT", "SETINFO", "LIB-NAME", "unknown") == b"OK"
        assert unnamed.cmd("PING") == b"PONG"
        families = metrics(server.http)     # rejects repeated series
    assert value(families, "ouro_clients_by_library", library="other") == 2
    assert value(families, "redis_latency_percentiles_usec", cmd="ping", quantile="100") >= 0


def test_users_log_in_as_on_the_data_port(listen):
    server = listen(["--requirepass", "secret"])
    with server.raw() as c:
        c.cmd("AUTH", "secret")
        c.cmd("ACL", "SETUSER", "metrics", "on", ">long", "-@all", "+info")
        c.cmd("ACL", "SETUSER", "other", "on", ">long", "+@all", "-info")
        status, fields, _ = get(server.http)
        assert status == 401 and fields["www-authenticate"].startswith("Basic ")
        assert get(server.http, Authorization=basic("default", "secret"))[0] == 200
        assert get(server.http, host="any.example", Authorization=basic("metrics", "long"))[0] == 200
        assert get(server.http, Authorization=basic("other", "long"))[0] == 403
        assert get(server.http, Authorization="Bearer x")[0] == 401
        assert get(server.http, "/health")[0] == 200
        assert get(server.http, Authorization=basic("metrics", "wrong"))[0] == 401
        entry = c.cmd("ACL", "LOG")[0]
        log = dict(zip(entry[::2], entry[1::2]))
        assert (log[b"reason"], log[b"username"]) == (b"auth", b"metrics") and b"addr=127.0.0.1:" in log[b"client-info"]


def test_who_guesses_a_password_keeps_out_nobody_else(listen):
    """The logins arrive while the server is stopped: however slow it is, it sees them in one turn, at one time."""
    server = listen(["--requirepass", "secret"])
    wrong, right = basic("metrics", "wrong"), basic("default", "secret")
    logins = [wrong] * 12 + [right]
    with contextlib.ExitStack() as stack:
        conns = [stack.enter_context(Raw(("127.0.0.1", server.http))) for _ in logins]
        assert get(server.http, "/health")[0] == 200    # those before it have been accepted
        server.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, server.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        for c, login in zip(conns, logins):
            c.send(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nAuthorization: %s\r\n\r\n" % login.encode())
        server.send_signal(signal.SIGCONT)
        *guesses, other = [read_answer(c) for c in conns]
    assert sorted((status, fields.get("retry-after")) for status, fields, _ in guesses) == [(401, None)] * 10 + [(429, "1")] * 2
    assert other[0] == 200
    wait_until(lambda: get(server.http, Authorization=wrong)[0] == 401, what="passwords are looked at again")


@pytest.fixture
def outside():
    """An address that is not of 127.0.0.0/8. The test and its servers run in a network namespace with no way out."""
    with private_network():
        ip("address add 192.0.2.1/32 dev lo")
        yield "192.0.2.1"


def test_protected_mode_refuses_other_machines_until_there_is_a_password(outside, listen):
    server = listen(["--http-bind", "127.0.0.1", outside])
    for path in "/", "/metrics", "/health", "/r?INFO&server":
        status, _, text = get(server.http, path, address=outside)
        assert status == 403 and text.startswith("Protected mode: "), path
        assert get(server.http, path)[0] == 200, path
    server.config_set("protected-mode", "no")
    assert get(server.http, address=outside)[0] == 200
    server.config_set("protected-mode", "yes")
    login = basic("default", "secret")
    assert get(server.http, address=outside, Authorization=login)[0] == 403     # any password is right as yet
    server.config_set("requirepass", "secret")
    assert get(server.http, address=outside)[0] == 401
    assert get(server.http, address=outside, Authorization=login)[0] == 200


def served_at(port):
    """Those of three addresses at which the endpoint answers."""
    found = []
    for address in "127.0.0.1", "127.0.0.2", "127.0.0.3":
        with contextlib.suppress(ConnectionRefusedError):
            assert get(port, "/health", address=address)[0] == 200
            found.append(address)
    return found


def test_the_port_is_open_on_127_0_0_1_alone_whatever_bind_says(listen):
    server = listen(["--bind", "127.0.0.1", "127.0.0.2"])
    assert server.config("http-bind") == "127.0.0.1"
    assert served_at(server.http) == ["127.0.0.1"]


def test_http_bind_names_the_addresses_and_can_be_changed(listen):
    server = listen(["--http-bind", "127.0.0.2", "127.0.0.3"])
    assert served_at(server.http) == ["127.0.0.2", "127.0.0.3"]
    server.config_set("http-bind", "127.0.0.1 127.0.0.3")
    assert served_at(server.http) == ["127.0.0.1", "127.0.0.3"]
    with server.raw() as c, socket.create_server(("127.0.0.2", server.http)):
        assert isinstance(c.cmd("CONFIG", "SET", "http-bind", "127.0.0.1 127.0.0.2"), Error)
    assert server.config("http-bind") == "127.0.0.1 127.0.0.3"
    assert served_at(server.http) == ["127.0.0.1", "127.0.0.3"]


def test_connections_are_kept_and_limited(listen):
    server = listen()
    request = b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n"
    with Raw(("127.0.0.1", server.http)) as c:
        for _ in range(3):
            c.send(request)
            assert read_answer(c)[0] == 200
        c.send(request * 2 + b"HEAD /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        assert [read_answer(c)[0] for _ in range(2)] == [200, 200]
        head = c.read_all()
        assert head.startswith(b"HTTP/1.1 200 ") and head.endswith(b"\r\n\r\n")
    large = [Raw(("127.0.0.1", server.http)) for _ in range(150)]
    for c in large:
        c.send(b"GET /metrics HTTP/1.1\r\nCookie: " + b"x" * 30000)
    wait_until(lambda: select.select([c.socket for c in large], [], [], 0)[0], 5, what="their input exceeds 4 MB")
    assert get(server.http, "/health")[0] == 200
    for c in large:
        c.close()
    wait_until(lambda: get(server.http)[0] == 200)
    wait_until(lambda: server.info("clients")["connected_clients"] == "1")


def test_the_port_can_be_changed_while_the_server_runs(listen):
    server, taken = listen(), socket.create_server(("127.0.0.1", 0))
    port = free_port()
    with server.raw() as c, taken:
        assert c.cmd("CONFIG", "SET", "http-port", port) == b"OK"
        assert get(port, "/health")[0] == 200
        with pytest.raises(OSError):
            get(server.http, "/health")
        assert isinstance(c.cmd("CONFIG", "SET", "http-port", taken.getsockname()[1]), Error)
        assert c.cmd("CONFIG", "GET", "http-port") == [b"http-port", str(port).encode()]
        assert get(port, "/health")[0] == 200
        assert c.cmd("CONFIG", "SET", "http-port", 0) == b"OK"
        with pytest.raises(OSError):
            get(port, "/health")


def test_health_while_loading_and_metrics_while_a_script_runs(listen):
    server = listen()
    with server.raw() as c:
        c.cmd("DEBUG", "POPULATE", 1000)
        c.cmd("SAVE")
    server.send_signal(9)
    server.wait_exit()
    server.args += ["--key-load-delay", "20000"]
    server.start()
    assert get(server.http, "/health")[::2] == (503, "loading\n")
    assert value(metrics(server.http), "redis_loading_dump_file") == 1
    with server.raw() as c:
        c.cmd("CONFIG", "SET", "key-load-delay", 0)
        wait_until(lambda: get(server.http, "/health")[0] == 200, what="the file is loaded")
        c.cmd("CONFIG", "SET", "busy-reply-threshold", 1)
        c.send(b"EVAL 'while true do end' 0\r\n")
        wait_until(lambda: get(server.http)[0] == 503, what="the script takes long")
        assert get(server.http, "/health")[0] == 200
        with server.raw() as other:
            assert other.cmd("SCRIPT", "KILL") == b"OK"
        assert isinstance(c.read(), Error)
    assert metrics(server.http)
    server.may_die = False


@pytest.fixture
def hurried(listen, tmp_path):
    """A server, and a function that lets seconds go by for it."""
    path = tmp_path / "step"
    path.write_bytes(bytes(8))
    server = listen(env={**preload("clock_step", tmp_path), "CLOCK_STEP": str(path), "CLOCK_STEP_ID": str(time.CLOCK_BOOTTIME)})
    client = server.raw()

    def later(seconds):
        with open(path, "r+b") as f:
            ahead = struct.unpack("q", f.read())[0]
            f.seek(0)
            f.write(struct.pack("q", ahead + seconds * 10**9))
        assert client.cmd("PING") == b"PONG"    # the data port notices nothing
    yield server, later
    client.close()


def test_who_sends_a_byte_a_second_is_given_up(hurried):
    server, later = hurried
    with Raw(("127.0.0.1", server.http)) as c:
        for letter in b"GET /metr":
            c.send(bytes([letter]))
            later(1)
        c.quiet()
        later(2)
        assert read_answer(c)[0] == 408
        assert c.is_closed()


def test_who_does_not_read_is_given_up(hurried):
    server, later = hurried
    asked = 500

    def sockets():
        found = subprocess.run(["ls", "-l", "/proc/%d/fd" % server.pid], stdout=subprocess.PIPE, text=True, check=False)
        return found.stdout.count("socket:")

    def is_given_up():
        later(31)
        return sockets() == before
    before = sockets()
    with Raw(("127.0.0.1", server.http), rcvbuf=4096) as c:
        c.send(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n" * asked)
        wait_until(lambda: sockets() > before)
        assert get(server.http, "/health")[0] == 200
        wait_until(is_given_up, what="the connection is closed")
        assert c.read_all().count(b"HTTP/1.1 200 OK") < asked


def test_clients_are_counted_by_library(listen):
    server = listen()

    def libraries():
        with urllib.request.urlopen("http://127.0.0.1:%d/metrics" % server.http, timeout=20) as answer:
            found = re.findall(r'ouro_clients_by_library\{library="(.*)"\} (\d+)', answer.read().decode())
        return {name: int(n) for name, n in found}
    clients = [server.raw().__enter__() for _ in range(80)]
    for i, c in enumerate(clients):
        assert c.cmd("CLIENT", "SETINFO", "lib-name", "lib%d" % (i if i > 10 else 0)) == b"OK"
    clients[1].cmd("CLIENT", "SETINFO", "lib-ver", "1.2")
    named = libraries()
    assert (named["lib0"], len(named), sum(named.values())) == (10, 11, 80)
    for c in clients[:11]:
        c.close()
    wait_until(lambda: "lib0" not in libraries(), what="the clients are gone")
    for c in clients[11:]:
        c.close()


def test_what_the_server_keeps_of_itself(listen):
    """Turns, events and what a power failure would take; nothing of it when it isn't known."""
    server = listen(["--appendonly", "yes", "--appendfsync", "no"])

    def figures():
        with urllib.request.urlopen("http://127.0.0.1:%d/metrics" % server.http, timeout=20) as answer:
            text = answer.read().decode()
        return {m[1]: float(m[2]) for m in re.finditer(r"^(ouro_\S+) (\S+)$", text, re.M)}
    with server.raw() as c:
        c.cmd("CONFIG", "SET", "maxmemory", "100mb")
        c.cmd("DEBUG", "SLEEP", "0.03")
        c.cmd("SET", "k", "v")
    got = wait_until(lambda: (f := figures()).get("ouro_expiry_late_seconds") is not None and f, what="a row of the history")
    steps = [got['ouro_turn_duration_seconds_bucket{le="%s"}' % le]
             for le in ("5e-05", "0.0002", "0.001", "0.005", "0.02", "0.1", "0.5", "+Inf")]
    assert steps == sorted(steps) and steps[-1] == got["ouro_turn_duration_seconds_count"]
    assert steps[5] > steps[4]
    assert got['ouro_events_total{event="config"}'] == 1
    assert got["ouro_aof_unsynced_age_seconds"] > 0 and "ouro_stale_reads_refused_total" not in got
    with server.raw() as c:
        c.cmd("CONFIG", "SET", "appendfsync", "always")
        c.cmd("SET", "k", "w")
    assert wait_until(lambda: (f := figures())["ouro_aof_unsynced_bytes"] == 0 and f)["ouro_aof_unsynced_age_seconds"] == 0


def test_how_long_the_disk_takes(listen, tmp_path):
    server = listen(["--appendonly", "yes", "--appendfsync", "always"], env=preload("slow_sync", tmp_path))
    name = "ouro_aof_fsync_duration_seconds"
    with server.raw() as c:
        assert c.cmd("SET", "k", "v") == b"OK"
        of_disk = metrics(server.http)[name][1]
        n = int(of_disk[(name + "_count",)])
        assert n >= 1 and float(of_disk[(name + "_sum",)]) > n
        assert [of_disk[(name + "_bucket", ("le", le))] for le in ("0.5", "2", "+Inf")] == ["0", str(n), str(n)]
        c.cmd("CONFIG", "SET", "appendfsync", "no")
        c.cmd("BGREWRITEAOF")                           # another file
        wait_until(lambda: server.info("persistence")["aof_rewrite_in_progress"] == "0")
        assert int(metrics(server.http)[name][1][(name + "_count",)]) >= n
