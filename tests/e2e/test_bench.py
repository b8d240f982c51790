"""ouro-bench tells the truth: its counts are the server's, its rate is kept, its latencies leave no stall out.

OURO_SERVER: the server's program (default build/ouro-server; any that takes Redis' options will do).
OURO_BENCH: the load generator (default build/ouro-bench or build/tools/bench/ouro-bench).
"""

import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import threading
import xml.dom.minidom

import pytest

from harness import die_with_parent, free_port, free_ports, pass_time, wait_until
from replication_harness import FAST, linked, of_master

pytestmark = pytest.mark.plain_build

ROOT = pathlib.Path(__file__).resolve().parents[2]


def program(variable, *candidates):
    given = os.environ.get(variable)
    found = given or next((str(c) for c in candidates if os.access(c, os.X_OK)), None)
    if not found:
        pytest.skip(f"nothing built; set {variable}")
    return found


class Server:
    def __init__(self, folder):
        self.port = free_port()
        self.socket = str(folder / "s.sock")
        self.process = subprocess.Popen(
            [program("OURO_SERVER", ROOT / "build/ouro-server"), "--port", str(self.port), "--bind", "127.0.0.1",
             "--unixsocket", self.socket, "--save", "", "--appendonly", "no", "--dir", str(folder)],
            stdout=subprocess.DEVNULL, stdin=subprocess.DEVNULL, preexec_fn=die_with_parent,
            process_group=0)    # See Server.start in harness.py.
        wait_until(self.answers, what="the server answers")

    def answers(self):
        try:
            return self.call("PING") == "PONG"
        except OSError:
            assert self.process.poll() is None, "the server ended"
            return False

    def wait_for_load(self, before):
        """Waits until ouro-bench sends requests. `before` is the result of calls() from before it started."""
        wait_until(lambda: self.calls().get("GET", 0) > before.get("GET", 0), what="the load has begun")

    def call(self, *words):
        request = b"*%d\r\n" % len(words) + b"".join(
            b"$%d\r\n%s\r\n" % (len(w.encode()), w.encode()) for w in words)
        with socket.create_connection(("127.0.0.1", self.port), timeout=10) as s:
            s.sendall(request)
            with s.makefile("rb") as f:
                line = f.readline().decode()
                if not line:
                    raise ConnectionError("closed")
                if line[0] == "$":
                    n = int(line[1:])
                    return None if n < 0 else f.read(n).decode()
                return int(line[1:]) if line[0] == ":" else line[1:].strip()

    def calls(self):
        """Executed commands by name, from INFO commandstats."""
        stats = self.call("INFO", "commandstats")
        return {m[1].upper(): int(m[2]) for m in re.finditer(r"cmdstat_([^:\s]+):calls=(\d+)", stats)}

    def stop(self):
        self.process.send_signal(signal.SIGCONT)
        self.process.kill()
        self.process.wait()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    # a unix socket's path must be short
    folder = pathlib.Path(subprocess.check_output(["mktemp", "-d"], text=True).strip())
    s = Server(folder)
    yield s
    s.stop()
    shutil.rmtree(folder)


@pytest.fixture(autouse=True)
def clean(server):
    server.call("FLUSHALL")
    server.call("CONFIG", "RESETSTAT")


def run(server, *args, status=0, where=None):
    """Runs ouro-bench; returns its JSON object."""
    bench = program("OURO_BENCH", ROOT / "build/ouro-bench", ROOT / "build/tools/bench/ouro-bench")
    where = where or ["-p", str(server.port)]
    p = subprocess.run([bench, *where, "--json", *map(str, args)], capture_output=True, text=True, timeout=60)
    assert p.returncode == status, p.stderr + p.stdout
    return json.loads(p.stdout)


def commands(result):
    return {c["name"]: c for c in result["commands"]}


def check_counts(result, server):
    calls = server.calls()
    for name, c in commands(result).items():
        assert c["sent"] == c["replies"] == calls[name], name
        assert c["errors"] == 0, c["first_error"]
        assert c["measured"] <= c["replies"]
    assert result["requests_total"] == sum(c["replies"] for c in result["commands"])
    assert result["requests"] == sum(c["measured"] for c in result["commands"]) > 0
    assert result["unanswered"] == result["lost_connections"] == 0


def check_latencies(result):
    latency = result["latency_us"]
    ordered = [latency[k] for k in ("min", "p50", "p90", "p99", "p99.9", "p99.99", "max")]
    assert ordered == sorted(ordered) and ordered[0] > 0
    assert latency["min"] <= latency["mean"] <= latency["max"]


MODES = {
    "no pipeline": ["--mix", "get"],
    "pipeline": ["--mix", "set", "-P", 16],
    "mix": ["--mix", "get:90,set:10", "-P", 7, "-c", 9],
    "sizes": ["--mix", "set,get", "-d", "1-70000", "-P", 3, "-r", 50],
    "many": ["--mix", "mset", "-c", 300, "-P", 4],
    "nested": ["--mix", "xadd,xrange,zadd,zrange,hset,hgetall,lpush,lrange", "-r", 20, "-P", 5],
    "resp3": ["--resp3", "--mix", "hset,hgetall,sadd,smembers,zadd,zscore", "-r", 20],
    "rate": ["--mix", "get:1,incr:3", "--rate", 3000, "-P", 4],
    "poisson": ["--mix", "get", "--rate", 3000, "--poisson"],
}


@pytest.mark.parametrize("engine", ["io_uring", "epoll"])
@pytest.mark.parametrize("mode", MODES)
def test_counts_are_those_of_the_server(server, engine, mode):
    args = ["--engine", engine, "-t", 0.6, "--warmup", 0.1, *MODES[mode]]
    try:
        result = run(server, *args)
    except AssertionError as e:
        if engine == "io_uring" and "cannot set up the io_uring engine" in str(e):
            pytest.skip("no io_uring here")
        raise
    assert result["client"]["engine"] == engine
    check_counts(result, server)
    check_latencies(result)
    assert 0 < result["seconds"] < 10      # asked: 0.6; a busy machine begins late and ends late
    assert result["requests_per_second"] == pytest.approx(result["requests"] / result["seconds"], rel=0.01)


def test_over_a_unix_socket_with_a_database(server):
    result = run(server, "-t", 0.3, "--db", 3, "--mix", "set", where=["-s", server.socket])
    check_counts(result, server)
    assert "db3:" in server.call("INFO", "keyspace")


def test_the_number_of_requests_is_exact(server):
    result = run(server, "-n", 12345, "-P", 16, "--mix", "set:1,get:2")
    check_counts(result, server)
    assert result["requests"] == result["requests_total"] == 12345 and result["complete"]


def test_requests_that_do_not_fit_the_time_are_told(server):
    result = run(server, "-n", 10**12, "-t", 0.3, status=3)
    assert not result["complete"]
    assert 0.2 < result["seconds"] < 1.5


def test_load_fills_every_key_once(server):
    result = run(server, "--load", "-r", 5003, "--ttl", 1000, "-d", 11)
    check_counts(result, server)
    assert result["requests"] == server.call("DBSIZE") == 5003
    assert server.call("STRLEN", "key:000000005002") == 11
    assert 900 < server.call("TTL", "key:000000000000") <= 1000
    run(server, "--load", "-r", 1000, "--mix", "hset", "--fields", 3)
    assert server.call("DBSIZE") == 6003


def test_own_commands_have_their_placeholders_filled(server):
    run(server, "--load", "-r", 40, "-d", 3, "--command", 'hset "the hash" __field__ x-__value__')
    assert server.call("HLEN", "the hash") == 40
    assert server.call("HSTRLEN", "the hash", "f:00000000000039") == 5


def test_zipfian_keys_are_zipfian(server):
    n = run(server, "-n", 40000, "-P", 16, "--mix", "incr", "-r", 100, "--dist", "zipf:1")["requests"]
    counts = [int(server.call("GET", f"ctr:{i:012d}") or 0) for i in range(100)]
    assert sum(counts) == n
    harmonic = sum(1 / k for k in range(1, 101))
    for i in (0, 1, 9):
        assert counts[i] == pytest.approx(n / harmonic / (i + 1), rel=0.15)


def test_uniform_keys_are_uniform(server):
    n = run(server, "-n", 40000, "-P", 16, "--mix", "incr", "-r", 10)["requests"]
    for i in range(10):
        assert int(server.call("GET", f"ctr:{i:012d}")) == pytest.approx(n / 10, rel=0.1)


def test_the_rate_is_kept(server):
    result = run(server, "-t", 1, "--warmup", 0, "--rate", 2000, "--mix", "set")
    check_counts(result, server)
    assert result["requests_total"] == pytest.approx(2000, rel=0.02)
    assert result["latency_us"]["count"] == result["requests_total"]


def test_a_stall_is_charged_to_every_request_that_was_due(server):
    before = server.calls()

    def stall():
        server.wait_for_load(before)
        server.process.send_signal(signal.SIGSTOP)
        pass_time(0.5)
        server.process.send_signal(signal.SIGCONT)

    thread = threading.Thread(target=stall)
    thread.start()
    result = run(server, "-t", 1.5, "--warmup", 0, "--rate", 1000, "-c", 10)
    thread.join()
    # a third of the requests were due while the server stood still, evenly spread over 0 to 0.5 s of waiting;
    # a closed loop would have seen ten slow ones
    assert result["latency_us"]["count"] == pytest.approx(1500, rel=0.02)
    assert result["latency_us"]["p90"] > 200_000
    assert result["latency_us"]["max"] > 350_000
    assert result["unanswered"] == 0


def test_a_stall_does_not_leave_the_measurement_empty(server):
    result = run(server, "-t", 0.01, "--warmup", 0.01, "-c", 1, "--command", "BLPOP nothing 0.1")
    assert result["requests"] > 0 and result["server"]["cpu_us_per_request"] > 0


def test_error_replies_are_counted_and_quoted(server):
    server.call("LPUSH", "key:000000000000", "x")
    result = run(server, "-n", 1000, "-r", 1, "-P", 10, "--mix", "ping,get", status=2)
    got = commands(result)
    assert got["PING"]["errors"] == 0 and got["PING"]["first_error"] is None
    assert got["GET"]["errors"] == got["GET"]["replies"] == result["errors"] > 0
    assert got["GET"]["first_error"].startswith("WRONGTYPE ")


def test_lost_connections_are_told(server):
    before = server.calls()

    def kill():
        server.wait_for_load(before)
        pass_time(0.1)     # The connections are lost in the middle of the run.
        server.call("CLIENT", "KILL", "TYPE", "normal")

    thread = threading.Thread(target=kill)
    thread.start()
    result = run(server, "-t", 2, "-c", 20, status=2)
    thread.join()
    assert result["lost_connections"] == 20
    assert result["seconds"] < 2


def test_server_cpu_and_memory_are_read(server):
    result = run(server, "-t", 0.6, "-P", 16, "--mix", "set", "-r", 100000, "-d", 100)
    of = result["server"]
    assert of["pid"] == server.process.pid
    assert 0 < of["cpu_us"] < result["seconds"] * 1e6 * os.cpu_count()
    assert of["cpu_us_per_request"] == pytest.approx(of["cpu_us"] / result["requests"], rel=0.01)
    assert 0 < of["main_thread_cpu_us"] < 2 * of["cpu_us"]
    assert of["rss_after"] > of["rss_before"] + 1_000_000


def test_idle_connections_are_held(server):
    result = run(server, "--idle", "-c", 500, "-t", 0.3)
    # An idle connection costs so little that the server may hold less than before, when it gave pages back meanwhile.
    assert result["server"]["rss_after"] > 0 and result["server"]["rss_before"] > 0
    assert result["requests"] == 0


def test_the_picture_is_xml_and_the_text_is_there(server, tmp_path):
    bench = program("OURO_BENCH", ROOT / "build/ouro-bench", ROOT / "build/tools/bench/ouro-bench")
    svg = tmp_path / "a.svg"
    p = subprocess.run([bench, "-p", str(server.port), "-t", "0.3", "--mix", "get,set", "--plot", "--svg", str(svg)],
                       capture_output=True, text=True, timeout=30, check=True,
                       env={**os.environ, "LC_ALL": "C.UTF-8"})
    root = xml.dom.minidom.parse(str(svg)).documentElement
    assert root.tagName == "svg"
    assert len(root.getElementsByTagName("polyline")) == 4  # a curve and a distribution for each command
    for word in ("p99.9", "us per request", "GET", "SET", "█"):
        assert word in p.stdout


def test_bad_options_are_refused_before_anything_is_sent(server):
    bench = program("OURO_BENCH", ROOT / "build/ouro-bench", ROOT / "build/tools/bench/ouro-bench")
    for args in (["--mix", "nothing"], ["-c", "0"], ["-d", "9-4"], ["--key-size", "8", "-r", "1000000"],
                 ["--command", 'set "a'], ["--dist", "gauss"], ["--load", "--rate", "5"], ["surplus"]):
        p = subprocess.run([bench, "-p", str(server.port), *args], capture_output=True, text=True, timeout=10)
        assert p.returncode == 1 and p.stderr and not p.stdout, args
    assert set(server.calls()) <= {"CONFIG|RESETSTAT", "INFO", "FLUSHALL"}


def test_compare_takes_a_relative_path(tmp_path):
    server = program("OURO_SERVER", ROOT / "build/ouro-server")
    out = subprocess.run(
        [ROOT / "tools/bench/compare", "--quick", "--rounds", "1", "--duration", "0.1", "--no-redis",
         "--only", "^SET, pipeline 100", "--port", str(free_ports(1)), "--ouro", os.path.relpath(server, tmp_path),
         "--bench", os.path.abspath(program("OURO_BENCH", ROOT / "build/ouro-bench", ROOT / "build/tools/bench/ouro-bench"))],
        capture_output=True, text=True, timeout=120, check=False, cwd=tmp_path)
    assert out.returncode == 0, out.stderr
    assert "| SET, pipeline 100 | ouro |" in out.stdout


def compare_families(tmp_path, only, other_args=""):
    server = os.path.abspath(program("OURO_SERVER", ROOT / "build/ouro-server"))
    out = subprocess.run(
        [ROOT / "tools/bench/compare", "--families", "--rounds", "1", "--no-redis", "--only", only, "--ouro", server,
         "--server", f"other={server} {other_args}", "--port", str(free_ports(2)), "--json", tmp_path / "rows.json",
         "--svg", tmp_path / "chart.svg"],
        capture_output=True, text=True, timeout=120, check=False)
    return out, json.loads((tmp_path / "rows.json").read_text())["rows"]


def test_compare_families_reports_the_distribution_and_the_worst_rows(tmp_path):
    out, rows = compare_families(tmp_path, r"XADD to blocked workers \(20\)|to patterns \(50\)|scripts: lock")
    assert out.returncode == 0, out.stderr
    assert [row["size"] for row in rows] == [20, 50, 500, 5000]
    assert (tmp_path / "chart.svg").read_text().count("<circle") == 4
    assert all(row["ratio"] == row["cpu_us"]["other"] / row["cpu_us"]["ouro"] for row in rows)
    lines = out.stdout.splitlines()
    assert sum(int(n) for n in next(line for line in lines if line.startswith("| Rows |")).split("|")[2:-1]) == 4
    worst = min(rows, key=lambda row: row["ratio"])
    assert lines[-4].startswith(f"| {worst['family']}: {worst['name']} ({worst['size']}) |")


def test_compare_families_gives_no_ratio_for_error_replies(tmp_path):
    out, rows = compare_families(tmp_path, r"LPOS \(500\)", "--rename-command LPOS other-lpos")
    assert out.returncode == 1
    assert rows[0]["ratio"] is None and rows[0]["errors"] == {"other": "replied with ERR"}
    assert "- lists: LPOS (500): other replied with ERR" in out.stdout


def test_compare_sets_a_server_in_cluster_mode_beside_itself(tmp_path):
    rounds = tmp_path / "rounds.json"
    port = free_ports(2)
    out = subprocess.run(
        [ROOT / "tools/bench/compare", "--cluster-mode", "--quick", "--rounds", "1", "--duration", "0.2", "--no-redis",
         "--only", "SET, pipeline", "--port", str(port), "--json", rounds,
         "--ouro", program("OURO_SERVER", ROOT / "build/ouro-server"),
         "--bench", program("OURO_BENCH", ROOT / "build/ouro-bench", ROOT / "build/tools/bench/ouro-bench")],
        capture_output=True, text=True, timeout=120, check=False)
    assert out.returncode == 0, out.stderr
    row = next(line for line in out.stdout.splitlines() if line.startswith("| SET, pipeline 16 | ouro-cluster |"))
    assert "CPU a request: ouro" in row and "aim 0.97" in row
    servers = json.loads(rounds.read_text())["workloads"][0]["servers"]
    assert all(servers[name]["rounds"][0]["requests"] > 0 for name in ("ouro", "ouro-cluster"))


@pytest.mark.slow
@pytest.mark.ouro_only
def test_the_snapshot_benchmark_reports_the_latency_of_paced_writes():
    out = subprocess.run([ROOT / "tools/bench/snapshot-memory", "--megabytes", "10", "--rate", "2000", "--methods", "auto",
                          "--server", program("OURO_SERVER", ROOT / "build/ouro-server"), "--json",
                          "--bench", program("OURO_BENCH", ROOT / "build/ouro-bench")],
                         capture_output=True, text=True, timeout=120, check=False)
    assert out.returncode == 0, out.stderr
    rows = json.loads(out.stdout)
    assert [row["snapshot"] for row in rows] == ["none", "BGSAVE"]
    assert all(row["count"] > 0 and 0 < row["p50"] <= row["p99"] for row in rows), rows


@pytest.mark.slow
@pytest.mark.parametrize("mode", [[], ["--cluster"]])
def test_stalls_reports_every_operation(mode):
    server = program("OURO_SERVER", ROOT / "build/ouro-server")
    out = subprocess.run([ROOT / "tools/bench/stalls", "--server", server, "--keys", "100000", "--elements", "1000",
                          "--megabytes", "3", "--maxmemory", "8", "--rounds", "1", "--json", *mode,
                          "--bench", program("OURO_BENCH", ROOT / "build/ouro-bench")],
                         capture_output=True, text=True, timeout=600, check=False)
    assert out.returncode == 0, out.stderr
    rows = json.loads(out.stdout)
    assert {"Table growth", "Second fork", "Eviction", "FLUSHALL", "Expiration of a hash", "APPEND"} < set(rows)
    assert {"XTRIM to 1,000 elements", "XGROUP DELCONSUMER", "GETDEL of a string", "Control: reading memory"} < set(rows)
    assert {"Eviction while keys expire", "Eviction after TTLs were extended", "Small values displace large ones"} < set(rows)
    assert all((row["max_without_damon_ms"] or 0) <= row["max_ms"] for row in rows.values()), rows
    assert all(0 <= row["p90_ms"] <= row["max_ms"] for row in rows.values()) and rows["APPEND"]["max_ms"] > 0, rows


@pytest.mark.slow
def test_background_reports_every_kind_of_work():
    server = program("OURO_SERVER", ROOT / "build/ouro-server")
    out = subprocess.run([ROOT / "tools/bench/background", server, "--keys", "100000", "--rounds", "1", "--json"],
                         capture_output=True, text=True, timeout=600, check=False)
    assert out.returncode == 0, out.stderr
    rows = {kind: programs[server] for kind, programs in json.loads(out.stdout).items()}
    assert {"expiration", "lazy freeing", "BGSAVE", "eviction", "compaction", "release of pages", "import"} < set(rows)
    assert {"receiving a full sync", "end of tracking", "scan for large keys", "checks of clients", "metrics"} < set(rows)
    assert rows["expiration"]["cpu_ms"] > 0 and all(row["cpu_ms"] >= 0 for row in rows.values()), rows
    assert all(0 < row["median_us"] <= row["p90_us"] for row in rows.values() if row["samples"]), rows


def bench_script(name, *args):
    out = subprocess.run([ROOT / "tools/bench" / name, "--server", program("OURO_SERVER", ROOT / "build/ouro-server"),
                          "--bench", program("OURO_BENCH", ROOT / "build/ouro-bench"), "--rounds", "1", "--seconds", "0.05",
                          "--connections", "10", *args], capture_output=True, text=True, timeout=300, check=False)
    assert out.returncode == 0, out.stderr
    return out


@pytest.mark.slow
@pytest.mark.ouro_only
def test_threads_reports_every_row_and_meets_the_targets_that_count_reads_or_replies():
    """The share of the reads at saturation depends on a free core, so it has no bound here."""
    out = bench_script("threads", "--writes", "20", "--json")
    rows = {row["measure"]: row for row in json.loads(out.stdout)}
    timed = [row for name, row in rows.items() if name.endswith(("(us)", "(% of a core)"))]
    assert len(timed) == 15 and all(set(row["values"]) == {"Ouro", "threads"} and row["result"] >= 0 for row in timed), rows
    assert [row["result"] for name, row in rows.items() if name.startswith("Replies")] == [0, 0, 0], rows
    assert rows["Reads by threads at 1,000 requests per second (%)"]["result"] <= 1, rows
    assert rows["Reads by threads afterward (%)"]["result"] <= 5, rows
    assert "Reads by threads while scripts saturate (%)" in rows and "instructions are skipped" in out.stderr


@pytest.mark.slow
@pytest.mark.ouro_only
def test_thread_scaling_skips_the_counts_that_lack_cores():
    """One core stands in for four, and Ouro for Valkey."""
    core = str(min(os.sched_getaffinity(0)))
    out = bench_script("thread-scaling", "--cores", ",".join([core] * 4), "--valkey", program("OURO_SERVER", ROOT / "build/ouro-server"))
    rows = [line.split(" | ") for line in out.stdout.splitlines() if line.startswith(("| GET", "| SET"))]
    assert [row[1] for row in rows] == ["1"] * 4 + ["2"] * 4 and all(float(row[-1].rstrip("| ")) >= 0 for row in rows), out.stdout
    assert out.stdout.count("times Valkey's best") == 4
    assert "io-threads 4 is skipped" in out.stderr and "io-threads 8 is skipped" in out.stderr


@pytest.mark.slow
def test_capacity_measures_every_node_of_each_topology():
    out = subprocess.run([ROOT / "tools/bench/capacity", "--keys", "1000", "--rounds", "1", "--seconds", "0.1", "--json",
                          "--server", program("OURO_SERVER", ROOT / "build/ouro-server"),
                          "--bench", program("OURO_BENCH", ROOT / "build/ouro-bench")],
                         capture_output=True, text=True, timeout=120, check=False)
    assert out.returncode == 0, out.stderr
    rows = json.loads(out.stdout)
    assert [row["nodes"] for row in rows if row["pipeline"] == 1] == [1, 1, 3, 1, 3, 3]
    assert all(row["per_node"] > 0 for row in rows), rows


def test_wait_ends_every_pipeline(start):
    master = start(FAST)
    linked(start(of_master(master.port)))
    out = subprocess.run([program("OURO_BENCH", ROOT / "build/ouro-bench"), "-p", str(master.port), "--mix", "set", "-P", "3",
                          "--wait", "1", "-n", "400"], capture_output=True, text=True, timeout=60, check=False)
    assert out.returncode == 0, out.stderr
    calls = {name: text.split(",")[0] for name, text in master.info("commandstats").items()}
    assert (calls["cmdstat_set"], calls["cmdstat_wait"]) == ("calls=300", "calls=100")


@pytest.mark.slow
@pytest.mark.ouro_only
def test_strong_compares_both_modes():
    out = subprocess.run([ROOT / "tools/bench/strong", "--only", "cpu,memory", "--rounds", "1", "--seconds", "0.1", "--json",
                          "--valkey", "", "--server", program("OURO_SERVER", ROOT / "build/ouro-server"),
                          "--bench", program("OURO_BENCH", ROOT / "build/ouro-bench")],
                         capture_output=True, text=True, timeout=120, check=False)
    assert out.returncode == 0, out.stderr
    rows = json.loads(out.stdout)["rows"]
    assert len(rows) == 8 and all(set(row["values"]) == {"strong yes", "strong no"} for row in rows), rows
    assert all(min(row["values"].values()) > 0 for row in rows[:6]), rows


@pytest.mark.slow
@pytest.mark.ouro_only
@pytest.mark.skipif(not shutil.which("ss"), reason="no ss")
def test_the_gateway_does_not_copy_a_long_queue():
    out = subprocess.run([ROOT / "tools/bench/gateway", "--only", "traffic", "--elements", "100000", "--json",
                          "--server", program("OURO_SERVER", ROOT / "build/ouro-server"),
                          "--bench", program("OURO_BENCH", ROOT / "build/ouro-bench")],
                         capture_output=True, text=True, timeout=120, check=False)
    assert out.returncode == 0, out.stderr
    assert [0 < row["value"] < 20000 for row in json.loads(out.stdout)] == [True, True], out.stderr


@pytest.mark.slow
@pytest.mark.ouro_only
@pytest.mark.skipif(not shutil.which("ss"), reason="no ss")
def test_gateway_costs_measures_one_master_behind_gateways():
    build = pathlib.Path(program("OURO_SERVER", ROOT / "build/ouro-server")).parent
    out = subprocess.run([ROOT / "tools/bench/gateway-costs", "--build", build, "--gateways", "2", "--only", "get",
                          "--measure", "cost,packets,trips,throughput", "--cores", str(min(os.sched_getaffinity(0))),
                          "--rounds", "1", "--scale", "0.01", "--json"],
                         capture_output=True, text=True, timeout=300, check=False)
    assert out.returncode == 0, out.stderr
    cost, packets, trips = json.loads(out.stdout)
    assert 0 < cost["master_cost"] < cost["cost"] and 0 < packets["packets"] <= 2.1 and trips["trips"] >= 1
    assert "throughput is skipped, because it needs 5 cores" in out.stderr


def test_commands_in_order_form_transactions(server):
    commands = [word for command in ("MULTI", "INCR n", "EXEC") for word in ("--command", command)]
    subprocess.run([program("OURO_BENCH", ROOT / "build/ouro-bench"), "-p", str(server.port), "--in-order", *commands,
                    "-c", "3", "-P", "2", "-n", "300"], capture_output=True, timeout=60, check=True)
    assert subprocess.check_output(["redis-cli", "-p", str(server.port), "GET", "n"]) == b"100\n"


def test_fairness_reports_every_workload():
    server = str(program("OURO_SERVER", ROOT / "build/ouro-server"))
    out = subprocess.run([ROOT / "tools/bench/fairness", "--rounds", "1", "--scale", "0.01", "--json", server],
                         capture_output=True, text=True, timeout=120, check=False)
    assert out.returncode == 0, out.stderr
    rows = [row[server] for row in json.loads(out.stdout).values()]
    assert len(rows) == 4 and all(0 <= row["p99_ms"] <= row["max_ms"] for row in rows), rows
    assert any(row["max_ms"] > 0 for row in rows), rows
