"""What eviction must not take for use of the data set: invalidations it causes itself, the output of clients that
maxmemory-clients closes first, the stream that a stalled replica has not read. Also when eviction must wait."""

import re
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import encode, pass_time, wait_until
from migration_harness import SLOT, make_cluster
from replication_harness import caught_up


def evicted(server):
    return int(server.info("stats")["evicted_keys"])


def fill(c, names, size):
    for name in names:
        c.send(encode(["SET", name, "x" * size]))
    for _ in names:
        assert c.read() == b"OK"


def test_invalidations_of_evicted_keys_evict_no_more_keys(server):
    """Each key is worth about 1 kB, and its eviction sends 10 clients 1 kB each."""
    names = ["%04d" % i + "n" * 1000 for i in range(300)]
    readers = [server.raw() for _ in range(10)]
    with server.raw() as c:
        fill(c, names, 10)
        for r in readers:
            r.cmd("HELLO", 3)
            r.cmd("CLIENT", "TRACKING", "ON")
            r.cmd("MGET", *names)
        server.config_set("maxmemory-policy", "allkeys-random")
        server.config_set("maxmemory", int(server.info("memory")["used_memory"]) - 40000)
        wait_until(lambda: evicted(server) > 0, what="some keys are evicted")
        n = evicted(server)
        assert n < 200, n


def used(server):
    return int(server.info("memory")["used_memory"])


# The allocator adds almost a quarter to 66,000 bytes. Of the largest message, the socket takes only a part.
@pytest.mark.parametrize("readers, size", [(20, 100000), (20, 66000), (4, 900000)])
def test_subscribers_that_do_not_read_are_closed_before_keys_are_evicted(start, readers, size):
    s = start(["--maxmemory-clients", "3mb", "--maxmemory-policy", "allkeys-lru"])
    subscribers = [s.raw(rcvbuf=4096) for _ in range(readers)]
    with s.raw() as c:
        c.cmd("CLIENT", "NO-EVICT", "on")
        fill(c, range(50), 100000)
        for r in subscribers:
            r.cmd("SUBSCRIBE", "news")
        # Besides the subscribers, there is room for one request and for the buffers that all clients share.
        s.config_set("maxmemory", used(s) + 3 * 2**20 + size * 5 // 4 + 450000)
        for _ in range(20000000 // size):
            c.cmd("PUBLISH", "news", "x" * size)
        assert c.cmd("DBSIZE") == 50
        assert int(s.info("stats")["evicted_clients"]) > 0


@pytest.mark.parametrize("request_words", [("GETDEL", "k"), ("GETRANGE", "k", 0, -1)])
def test_a_partly_sent_reply_counts_for_its_client_in_full(server, request_words):
    size = 20000000
    with server.raw() as c, server.raw(rcvbuf=4096) as slow:
        c.cmd("SETRANGE", "k", size - 1, "x")
        number = slow.cmd("CLIENT", "ID")
        before = int(server.info("stats")["total_net_output_bytes"])
        slow.send(encode(request_words))
        wait_until(lambda: int(server.info("stats")["total_net_output_bytes"]) > before + 100000, what="a part is sent")
        c.cmd("DEL", "k")
        fields = dict(word.split(b"=") for word in c.cmd("CLIENT", "LIST", "ID", number).split())
        assert int(fields[b"tot-mem"]) > size


def test_a_client_that_is_closed_while_it_sends_a_large_value_evicts_no_keys(start):
    s = start(["--maxmemory-policy", "allkeys-lru"])
    with s.raw() as c, s.raw() as sender:
        fill(c, range(50), 100000)
        limit = used(s) + 1000000
        sender.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$3000000\r\n" + b"x" * 2000000)
        wait_until(lambda: max(map(int, re.findall(rb"tot-mem=(\d+)", c.cmd("CLIENT", "LIST")))) > 2000000, what="the value is arriving")
        # The kernel gives the buffer back in the next iteration, which must not evict for it either.
        c.send(encode(["CONFIG", "SET", "maxmemory", limit, "maxmemory-clients", "500kb"]) + encode(["PING"]) * 5000)
        for _ in range(5001):
            c.read()
        assert sender.is_closed()
        assert c.cmd("DBSIZE") == 50


@pytest.mark.ouro_only
@pytest.mark.parametrize("size", [1000, 100000])
def test_a_pipeline_that_arrives_during_a_pause_evicts_no_keys(start, size):
    s = start(["--maxmemory", "12mb", "--maxmemory-policy", "allkeys-lru"])
    n = 20000000 // size
    with s.raw() as c, s.raw() as sender, ThreadPoolExecutor() as pool:
        fill(c, range(50), 100000)
        assert c.cmd("CLIENT", "PAUSE", 60000, "WRITE") == b"OK"
        sent = pool.submit(sender.send, encode(["SET", 0, "x" * size]) * n)
        wait_until(lambda: s.info("clients")["blocked_clients"] == "1", what="the sender waits")
        pass_time(0.5)
        assert c.cmd("CLIENT", "UNPAUSE") == b"OK"
        assert {sender.read() for _ in range(n)} == {b"OK"}
        sent.result()
    assert evicted(s) == 0


@pytest.mark.ouro_only
@pytest.mark.parametrize("wait", [["WAIT", 1, 60000], ["WAITAOF", 0, 1, 60000]])
def test_a_pipeline_behind_a_wait_with_a_timeout_evicts_no_keys(start, wait):
    s = start(["--maxmemory", "12mb", "--maxmemory-policy", "allkeys-lru"])
    n = 20000
    with s.raw() as c, s.raw() as sender, ThreadPoolExecutor() as pool:
        fill(c, range(50), 100000)
        sender_id = sender.cmd("CLIENT", "ID")
        sent = pool.submit(sender.send, encode(wait) + encode(["SET", 0, "x" * 1000]) * n)
        wait_until(lambda: s.info("clients")["blocked_clients"] == "1", what="the sender waits")
        pass_time(0.5)
        assert c.cmd("CLIENT", "UNBLOCK", sender_id) == 1
        assert sender.read() in (0, [0, 0])
        assert {sender.read() for _ in range(n)} == {b"OK"}
        sent.result()
    assert evicted(s) == 0


@pytest.mark.ouro_only
@pytest.mark.parametrize("form", ["wait", "pause"])
def test_a_pipeline_does_not_pile_up_over_many_short_waits(start, form):
    s = start(["--maxmemory", "12mb", "--maxmemory-policy", "allkeys-lru"])
    n, write = 2000, encode(["SET", 0, "x" * 10000])
    with s.raw() as c, s.raw() as sender, ThreadPoolExecutor() as pool:
        fill(c, range(50), 100000)
        if form == "wait":
            sent = pool.submit(sender.send, (encode(["WAIT", 1, 1]) + write * 10) * (n // 10))
            assert [sender.read() for _ in range(n + n // 10)] == ([0] + [b"OK"] * 10) * (n // 10)
        else:
            pause = ["CLIENT", "PAUSE", 60000, "WRITE"]
            assert c.cmd(*pause) == b"OK"
            sent = pool.submit(sender.send, write * n)
            for _ in range(50):
                pass_time(0.005)
                c.send(encode(["CLIENT", "UNPAUSE"]) + encode(pause))
                assert [c.read(), c.read()] == [b"OK", b"OK"]
            assert c.cmd("CLIENT", "UNPAUSE") == b"OK"
            assert {sender.read() for _ in range(n)} == {b"OK"}
        sent.result()
    assert evicted(s) == 0


@pytest.mark.parametrize("wait", [["BLPOP", "queue", 600], ["WAIT", 1, 0]])
def test_a_disconnect_behind_a_long_pipeline_ends_a_pop_or_a_wait_without_a_timeout(start, wait):
    s = start(["--maxmemory", "12mb"])
    with s.raw() as sender:
        sender.send(encode(wait) + encode(["SET", "late", "x" * 1000]) * 1000)
        wait_until(lambda: s.info("clients")["blocked_clients"] == "1", what="the sender waits")
    wait_until(lambda: s.info("clients")["blocked_clients"] == "0", what="the disconnect is noticed")
    with s.raw() as c:
        assert c.cmd("RPUSH", "queue", "job") == 1
        assert (c.cmd("LLEN", "queue"), c.cmd("EXISTS", "late")) == (1, 0)


@pytest.mark.ouro_only
@pytest.mark.parametrize("form", ["script", "transaction"])
def test_a_failover_during_a_pause_answers_each_request_of_a_pipeline_once(form):
    """The pipeline is larger than maxmemory. Each write is followed by an ECHO of its number."""
    n, value = 2000, "x" * 10000
    with make_cluster([None] * 3, 2, ["--cluster-node-timeout", "15000", "--repl-backlog-size", "1mb"]) as cluster:
        master, _, replica = cluster.nodes
        moved = f"MOVED {SLOT} {replica.address}"
        if form == "script":
            write, replies = [["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", 1, "{b}new", value]], [moved]
        else:
            write = [["MULTI"], ["SET", "{b}new", value], ["EXEC"]]
            replies = [b"OK", moved, "EXECABORT Transaction discarded because of previous errors."]
        pipeline = b"".join(encode(request) for i in range(n) for request in [*write, ["ECHO", i]])
        master.config_set("maxmemory-policy", "allkeys-lru", "maxmemory", "12mb")
        with master.raw() as c, master.raw() as sender, ThreadPoolExecutor() as pool:
            fill(c, [f"{{b}}{i}" for i in range(50)], 100000)
            caught_up(master, replica)
            assert c.cmd("CLIENT", "PAUSE", 60000, "WRITE") == b"OK"
            sent = pool.submit(sender.send, pipeline)
            wait_until(lambda: master.info("clients")["blocked_clients"] == "1", what="the sender waits")
            pass_time(0.3)
            assert replica.cmd("CLUSTER", "FAILOVER") == b"OK"
            wait_until(master.in_sync, what="the failover")
            # Only a node that is above its limit would evict keys, and a replica does that only with this setting.
            master.config_set("replica-ignore-maxmemory", "no")
            assert c.cmd("CLIENT", "UNPAUSE") == b"OK"
            for i in range(n):
                assert [sender.read() for _ in range(len(write) + 1)] == [*replies, b"%d" % i]
            sent.result()
            assert sender.cmd("PING") == b"PONG"
        assert evicted(master) == 0
        assert master.cmd("DBSIZE") == replica.cmd("DBSIZE") == 50


def test_a_pipeline_of_reads_does_not_wait_for_one_eviction_slice_per_command(start):
    s = start(["--maxmemory-policy", "allkeys-lru", "--maxmemory-eviction-tenacity", 0])  # 16 keys per slice
    with s.raw() as c:
        fill(c, range(20000), 1000)
        c.send(encode(["CONFIG", "SET", "maxmemory", used(s) // 2]) + encode(["INFO", "stats"]) +
               encode(["EXISTS", "k"]) * 300 + encode(["INFO", "stats"]))
        replies = [c.read() for _ in range(303)]
        before, after = (dict(line.split(b":", 1) for line in replies[i].split() if b":" in line) for i in (1, -1))
        keys, iterations = (int(after[name]) - int(before[name]) for name in (b"evicted_keys", b"eventloop_cycles"))
        assert keys < 500 + 100 * iterations
        wait_until(lambda: evicted(s) > 9000, what="eviction reaches the limit")


def test_the_replies_of_a_pipeline_cause_no_further_eviction_slices(start):
    s = start(["--maxmemory-policy", "volatile-lru", "--maxmemory-eviction-tenacity", 0])  # 16 keys per slice
    with s.raw() as c:
        c.cmd("EVAL", "for i = 1, 1000000 do redis.call('SET', i, 'v', 'EX', 100000) end", 0)
        c.cmd("SET", "read", "v" * 100)
        c.send(encode(["CONFIG", "SET", "maxmemory", used(s) * 3 // 4]) + encode(["INFO", "stats"]) +
               encode(["GET", "read"]) * 300 + encode(["INFO", "stats"]))
        replies = [c.read() for _ in range(303)]
    before, after = (dict(line.split(b":", 1) for line in replies[i].split() if b":" in line) for i in (1, -1))
    keys, iterations = (int(after[name]) - int(before[name]) for name in (b"evicted_keys", b"eventloop_cycles"))
    assert keys <= 32 * (1 + iterations)


def test_a_pipeline_whose_replies_nobody_reads_ends_at_the_limit(start):
    """Long before all of it has been executed."""
    s = start(["--maxmemory-clients", "3mb"])
    with s.raw() as c, s.raw(rcvbuf=4096) as greedy:
        c.cmd("SET", "k", "x" * 200000)
        greedy.send(encode(["GET", "k"]) * 200)
        wait_until(lambda: int(s.info("stats")["evicted_clients"]) == 1, what="the client is closed")
        gets = int(s.info("commandstats")["cmdstat_get"].split("=")[1].split(",")[0])
        assert gets < 60, gets


def test_the_stream_of_a_stalled_replica_evicts_no_keys(start):
    master, replica = start(["--repl-diskless-sync-delay", 0]), start()
    with master.raw() as c, replica.raw() as r:
        r.cmd("REPLICAOF", "127.0.0.1", master.port)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", what="the replica is in sync")
        fill(c, range(50), 100000)
        c.cmd("SETRANGE", "one", 0, "x" * 50000)
        wait_until(lambda: replica.info("replication")["master_repl_offset"] ==
                   master.info("replication")["master_repl_offset"], what="the replica has everything")
        master.config_set("maxmemory-policy", "allkeys-lru")
        master.config_set("maxmemory", int(master.info("memory")["used_memory"]) + 32000)
        replica.send_signal(signal.SIGSTOP)
        try:
            for _ in range(300):
                c.cmd("SETRANGE", "one", 0, "y" * 50000)
            assert evicted(master) < 5, master.info("memory")
        finally:
            replica.send_signal(signal.SIGCONT)


def test_a_script_in_a_transaction_evicts_no_keys(start):
    s = start(["--maxmemory", "8mb", "--maxmemory-policy", "allkeys-random"])
    with s.raw() as c:
        for request in ["MULTI"], ["SETRANGE", "k", 10000000, "x"], ["EVAL", "return 1", 0], ["EXISTS", "k"]:
            c.cmd(*request)
        assert c.cmd("EXEC") == [10000001, 1, 1]
        wait_until(lambda: c.cmd("EXISTS", "k") == 0, what="the key is evicted afterward")


@pytest.mark.parametrize("script", ["return redis.call('incr', 'n')", "#!lua\nreturn redis.call('incr', 'n')"])
def test_a_script_may_write_if_its_transaction_began_below_the_limit(start, script):
    s = start(["--maxmemory", "8mb"])
    with s.raw() as c:
        for request in ["MULTI"], ["SETRANGE", "k", 10000000, "x"], ["EVAL", script, 0]:
            c.cmd(*request)
        assert c.cmd("EXEC") == [10000001, 1]
        assert c.cmd("EVAL", script, 0).startswith("OOM")


def test_other_clients_evict_no_keys_while_a_script_is_busy(start):
    s = start(["--maxmemory", "8mb", "--maxmemory-policy", "allkeys-random", "--busy-reply-threshold", 1])
    with s.raw() as c, s.raw() as other:
        for request in ["MULTI"], ["SETRANGE", "k", 10000000, "x"], ["EVAL", "while true do end", 0], ["EXISTS", "k"]:
            c.cmd(*request)
        c.send(encode(["EXEC"]))
        wait_until(lambda: other.cmd("PING") != b"PONG", what="the script is busy")
        assert other.cmd("SCRIPT", "KILL") == b"OK"
        assert c.read()[2] == 1
        wait_until(lambda: c.cmd("EXISTS", "k") == 0, what="the key is evicted afterward")


def test_no_keys_are_evicted_while_the_append_only_file_is_replayed(start, tmp_path):
    """The second APPEND would recreate an evicted key with only the end of its value."""
    commands = [["APPEND", "k", "a" * 3000000], *[["DEBUG", "SLEEP", 0.001]] * 300, ["APPEND", "k", "b"]]
    (tmp_path / "appendonly.aof").write_bytes(b"".join(map(encode, commands)))
    s = start(["--dir", tmp_path, "--appendonly", "yes", "--maxmemory", "2mb", "--maxmemory-policy", "allkeys-random"])
    wait_until(lambda: s.info("persistence")["loading"] == "0", 60, what="the end of the replay")
    with s.raw() as c:
        assert c.cmd("STRLEN", "k") in (0, 3000001)
    wait_until(lambda: evicted(s) == 1, what="the key is evicted afterward")
