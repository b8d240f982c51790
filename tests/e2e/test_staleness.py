"""The age that a replica reports is an upper bound, and no way of reading data bypasses replica-max-staleness-ms."""

import contextlib
import http.client
import os
import re
import signal
import time

import pytest

import harness
from harness import free_port, pass_time, wait_until
from replication_harness import FAST, REDIS, Proxy, Redis, caught_up, linked, of_master

pytestmark = pytest.mark.ouro_only

LIMIT = ["--replica-max-staleness-ms", "300"]


def age(server):
    return int(server.info("replication")["slave_lag_ms"])


def is_stale(reply):
    return isinstance(reply, harness.Error) and "STALE " in reply


@contextlib.contextmanager
def frozen(server):
    os.kill(server.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(server.pid, signal.SIGCONT)


def test_an_idle_chain_reports_a_small_age_without_advancing_its_offsets(start):
    quiet = FAST + ["--repl-ping-replica-period", "3600"]
    master = start(quiet)
    replica = start(of_master(master.port) + quiet)
    linked(replica)
    leaf = start(of_master(replica.port))
    linked(leaf)
    offset = master.info("replication")["master_repl_offset"]
    pass_time(0.3)
    wait_until(lambda: 0 <= age(leaf) < 150)
    assert leaf.info("replication")["master_repl_offset"] == offset
    with frozen(master):
        wait_until(lambda: age(leaf) > 400)


@pytest.mark.slow
def test_probes_do_not_make_an_idle_link_look_busy(start):
    master = start(FAST + ["--repl-ping-replica-period", "3600"])
    replica = start(of_master(master.port) + ["--replica-max-staleness-ms", "40"])
    wait_until(lambda: age(replica) >= 0)

    def traffic():
        return master.info("stats")["total_net_repl_output_bytes"], replica.info("stats")["total_net_repl_input_bytes"]
    began = time.monotonic()
    with master.raw() as m:
        assert m.cmd("CONFIG", "RESETSTAT") == b"OK"
    before = traffic()
    wait_until(lambda: int(replica.info("replication")["master_last_io_seconds_ago"]) >= 2)
    assert traffic() == before
    info = master.info("everything")
    calls = int(re.match(r"calls=(\d+)", info["cmdstat_replconf"]).group(1))
    assert 1 <= calls <= time.monotonic() - began + 2
    assert int(info["total_commands_processed"]) < calls + 10


@pytest.mark.slow
def test_the_history_tells_an_unknown_age_from_zero(start):
    replica = start(of_master(free_port()))
    with replica.raw() as r:
        wait_until(lambda: b"-1" in repr(r.cmd("HISTORY", "GET", "data_age")).encode())


@pytest.fixture(params=["ouro", "redis"])
def protected_master(request, start):
    if request.param == "ouro":
        yield start(FAST + ["--requirepass", "pw"])
        return
    if not REDIS:
        pytest.skip("needs redis-server")
    server = Redis(["--requirepass", "pw"]).start()
    yield server
    server.finish()


@pytest.mark.slow
def test_the_age_is_never_underestimated_on_a_throttled_link(start, protected_master):
    master = protected_master
    with contextlib.closing(Proxy(master.port)) as link, master.raw() as m:
        assert m.cmd("AUTH", "pw") == b"OK" and m.cmd("SET", "n", 0) == b"OK"
        replica = start(of_master(link.port) + LIMIT + ["--masterauth", "pw"])
        with replica.raw() as r:
            wait_until(lambda: r.cmd("GET", "n") == b"0", 20)
            link.rate = 50000
            written, refused = [0], 0       # written[n]: a time after the master executed write n
            while refused < 20:
                assert m.cmd("MSET", "n", len(written), "pad", "x" * 5000) == b"OK"
                written.append(time.monotonic())
                pass_time(0.03)
                asked = time.monotonic()
                value = r.cmd("GET", "n")
                refused += is_stale(value)
                if not is_stale(value) and int(value) + 1 < len(written):
                    assert asked - written[int(value) + 1] < 0.302
            link.rate = 0
            wait_until(lambda: r.cmd("GET", "n") == b"%d" % (len(written) - 1), 20)


def test_scripts_functions_and_transactions_obey_the_limit(start):
    master = start(FAST)
    replica = start(of_master(master.port) + LIMIT + ["--replica-read-only", "no"])
    linked(replica)
    get = "return redis.call('GET', 'k')"
    with master.raw() as m:
        m.cmd("SET", "k", 1)
        m.cmd("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function{function_name='f', "
              "callback=function() %s end, flags={'no-writes', 'allow-stale'}}" % get)
    caught_up(master, replica)
    with replica.raw() as r, replica.raw() as queued, replica.raw() as scripted:
        def queue(c, *request):
            c.cmd("DISCARD")
            return c.cmd("MULTI") == b"OK" and c.cmd(*request) == b"QUEUED"
        wait_until(lambda: queue(queued, "GET", "k") and queue(scripted, "EVAL", get, 0))
        with frozen(master):
            wait_until(lambda: is_stale(r.cmd("GET", "k")))
            for request in [("EVAL", get, 0), ("EVAL_RO", get, 0), ("EVAL", "#!lua flags=allow-stale\n" + get, 0),
                            ("FCALL", "f", 0), ("FCALL_RO", "f", 0), ("GETEX", "k"), ("INCR", "k"), ("SCAN", 0)]:
                assert is_stale(r.cmd(*request)), request
            assert is_stale(queued.cmd("EXEC"))
            assert is_stale(scripted.cmd("EXEC")[0])
            assert r.cmd("EVAL", "return 7", 0) == 7 and r.cmd("SET", "own", 1) == b"OK"


def test_a_pipelined_write_does_not_admit_the_same_command_as_a_read(start):
    replica = start(of_master(free_port()) + LIMIT + ["--replica-read-only", "no"])
    with replica.raw() as c:
        wait_until(lambda: is_stale(c.cmd("GET", "k")))
        c.send((harness.encode(["SET", "own", 1, "NX"]) + harness.encode(["SET", "k", 2, "GET"])) * 10)
        assert [is_stale(c.read()) for _ in range(20)] == [False, True] * 10


def test_a_blocked_client_is_not_woken_with_old_data(start):
    master = start(FAST)
    replica = start(of_master(master.port))
    linked(replica)
    with master.raw() as m, replica.raw() as blocked, replica.raw() as r:
        blocked.send(harness.encode(["XREAD", "BLOCK", 0, "STREAMS", "s", "$"]))
        wait_until(lambda: replica.info("clients")["blocked_clients"] == "1")
        assert r.cmd("CONFIG", "SET", "replica-max-staleness-ms", 300) == b"OK"
        with frozen(replica):
            m.cmd("XADD", "s", "*", "a", 1)
            pass_time(0.4)
        assert is_stale(blocked.read())


def test_health_fails_on_a_replica_without_current_data(start):
    def health():
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=10)) as c:
            c.request("GET", "/health")
            answer = c.getresponse()
            return answer.status, answer.read().decode()
    port = free_port()
    master = start(FAST)
    master.redis().set("k", 1)
    with frozen(master):
        replica = start(of_master(master.port) + ["--http-port", str(port)])
        assert health() == (503, "syncing\n") and age(replica) == -1
    wait_until(lambda: health() == (200, "ok\n"))
    replica.redis().config_set("replica-max-staleness-ms", 300)
    with frozen(master):
        wait_until(lambda: health() == (503, "stale\n"))
    wait_until(lambda: health() == (200, "ok\n"))
