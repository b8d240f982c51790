"""Multi-key commands and MULTI/EXEC/WATCH across shards (server/gateway/program)."""

import contextlib
import re
import signal

import pytest

from gateway_harness import GatewayCluster, key_on, shared_fixtures
from harness import Error, Server, encode, pass_time, wait_until
from migration_harness import form
from test_gateway_forwarding import CONFINED, FIRST, OPEN, REPLY, REQUEST, frame, open_link
from test_gateway_transactions import halfway, result

pytestmark = pytest.mark.ouro_only

A, B, C = (key_on(shard) for shard in range(3))
EVENTS = ["--notify-keyspace-events", "KAn"]
VALUES = ["DEL @", "SET @ text@ PXAT 99999999999999", "RPUSH @ 1 2", "SADD @ 1", "ZADD @ 1 1 2 @", "PFADD @ @",
          "XADD @ 1-1 f v; XGROUP CREATE @ g 0"]
PAIRS = {2: [*zip(VALUES, VALUES), *zip(VALUES, VALUES[1:] + VALUES[:1])],
         3: [*((value, VALUES[0]) for value in VALUES[1:5]), *((VALUES[0], value) for value in VALUES[2:])]}
COMMANDS = """
    MGET A B A; MSET A 1 B 2 A 3; MSET A 1 B; DEL A B A; EXISTS B A B; MSETNX A 1 B 2 A 3; MSETNX A 1 B;
    MSETEX 2 A 1 B 2 XX KEEPTTL; MSETEX 2 A 1 B 2 NX PXAT 88888888888888; MSETEX 2 A 1 B 2 NX XX;
    LMOVE A B LEFT RIGHT; LMOVE A B UP DOWN; BRPOPLPUSH A B 0; SMOVE A B 1; SMOVE A B 2; BLPOP A B 0; BZPOPMAX A B 0;
    LMPOP 2 A B RIGHT COUNT 5; BZMPOP 0 2 A B MIN; ZMPOP 2x A B MIN; XREAD STREAMS A B 0 0; XREAD STREAMS A B 0 x;
    XREADGROUP GROUP g c STREAMS A B > 0; XREADGROUP GROUP g c STREAMS A B > $; RENAME A B; RENAMENX A B; COPY A B;
    COPY A B DB 1; SINTER A B; SUNIONSTORE A B C; SDIFFSTORE A A B; ZUNIONSTORE C 2 A B WEIGHTS 2 3; ZRANGESTORE A B 0 0;
    BITOP XOR C A B; PFCOUNT A B; PFMERGE A B; LCS A B; SORT A ALPHA STORE B; INCREX B BYFLOAT 0.5 PXAT 88888888888888 ENX
"""


def parse(text):
    return [[{"A": A, "B": B, "C": C}.get(word, word) for word in command.split()] for command in text.split(";")]


def pipeline(c, commands):
    c.send(b"".join(map(encode, commands)))
    return [c.read() for _ in commands]


def run(c, text):
    return pipeline(c, parse(text))[-1]


def counter(cluster, name):
    return sum(int(node.info("everything")[name]) for node in cluster.nodes)


shared, cluster, c = shared_fixtures(2, args=[*EVENTS, "--cluster-databases", 2, "--cluster-node-timeout", 60000])


def observe(connect, protocol):
    """Runs each command on pairs of equal, different and missing types. Returns the replies, data and events."""
    replies, events = {}, {A: [], B: [], C: []}
    with connect() as c, connect() as subscriber:
        c.cmd("HELLO", protocol)
        subscriber.cmd("PSUBSCRIBE", "__keyspace@*")
        for a, b in PAIRS[protocol]:
            setup = f"SELECT 1; DEL B; SELECT 0; DEL A B C; {a.replace('@', 'A')}; {b.replace('@', 'B')}"
            data = "XPENDING A g; TYPE B" if "XADD" in a + b else "DUMP A; DUMP B; DUMP C; PEXPIRETIME A; PEXPIRETIME B"
            for command in COMMANDS.split(";"):
                if not ("SORT" in command and "ZADD" in a):     # On one server, this changes the input's encoding.
                    replies[a, b, command] = run(c, f"MULTI; {setup}; {command}; {data}; EXEC")
        run(c, "MSET A 1 B 1 C 1; INCR A; INCR B; INCR C")
        while not all(seen[-1:] == [("__keyspace@0__", b"incrby")] for seen in events.values()):
            _, _, channel, event = subscriber.read()
            database, key = channel.decode().split(":", 1)
            events[key].append((database, event))
    return replies, events


@pytest.mark.parametrize("protocol", [2, 3])
def test_every_method_matches_a_standalone_server(cluster, protocol):
    standalone = Server([*EVENTS, "--databases", 2]).start()
    try:
        expected, expected_events = observe(standalone.raw, protocol)
    finally:
        standalone.finish()
    replies, events = observe(cluster.nodes[0].gateway, protocol)
    for case, reply in replies.items():
        assert reply == expected[case], case
    assert events == expected_events


def test_a_transaction_sees_all_shards(c):
    ok, size, keys, scan, pong, _, empty = run(c, "MULTI; MSET A 1 B 2 C 3; DBSIZE; KEYS *; SCAN 0; PING; FLUSHDB; DBSIZE; EXEC")
    assert (ok, size, sorted(keys), pong, empty) == (b"OK", 3, sorted(key.encode() for key in (A, B, C)), b"PONG", 0)
    assert set(scan[1]) <= set(keys)


def test_every_command_without_arguments_runs_in_a_transaction_or_aborts_all_of_it(cluster, c):
    rows = [row for command in c.cmd("COMMAND") for row in command[9] or [command]]
    names = [row[0].decode().replace("|", " ") for row in rows if abs(row[1]) == 1 + row[0].count(b"|")]
    committed = 0
    for name in sorted(set(names) - {"exec", "discard", "quit", "reset", "flushall", "flushdb", "pfselftest", "bgsave",
                                     "bgrewriteaof"}) + ["CONFIG SET maxmemory 1", "ACL SETUSER default off"]:
        with cluster.nodes[0].gateway() as client:
            reply = run(client, f"MULTI; INCR A; {name}; INCR B; EXEC")
        if isinstance(reply, Error):
            assert reply.startswith("EXECABORT"), name
        else:
            committed += 1
            assert reply[0] == reply[-1] == committed, name
    assert run(c, "MGET A B") == [b"%d" % committed] * 2 and committed > 50


@pytest.mark.parametrize("protocol, aborted", [(2, b"*-1\r\n"), (3, b"_\r\n")])
def test_a_watched_key_on_a_third_shard_aborts_the_transaction(cluster, c, protocol, aborted):
    c.cmd("HELLO", protocol)
    assert run(c, "WATCH C; MULTI; INCR A; INCR B; EXEC") == [1, 1]
    run(c, "WATCH C; MULTI; INCR A; INCR B")
    cluster.nodes[2].cmd("SET", C, 1)
    c.send(encode(["EXEC"]))
    assert c.read_frame() == aborted
    assert run(c, "MGET A B") == [b"1", b"1"]


def test_readers_never_see_half_of_a_merged_transaction(cluster):
    clients = [cluster.nodes[i % 3].gateway() for i in range(12)]
    writers, readers, rounds = clients[:8], clients[8:], 40
    merged = counter(cluster, "gateway_merged_requests")
    for writer in writers:
        writer.send(b"".join(map(encode, parse("MULTI; INCR A; INCR B; INCR C; EXEC"))) * rounds)
    for reader, keys in zip(readers, [(A, B, C), (C, B, A), (B, C), (C, A)]):
        reader.send(encode(["MGET", *keys]) * rounds)
    counts = [[writer.read() for _ in range(5)][-1] for writer in writers for _ in range(rounds)]
    assert sorted(counts) == [[n + 1] * 3 for n in range(len(writers) * rounds)]
    assert all(len(set(reader.read())) == 1 for reader in readers for _ in range(rounds))
    assert counter(cluster, "gateway_merged_requests") > merged
    for client in clients:
        client.close()


def test_a_pipeline_that_keeps_changing_shards_runs_in_batches(cluster, c):
    reads = counter(cluster, "gateway_lock_free_reads")
    commands = parse("INCR A; INCR B; INCR C; LPOP A") * 75
    replies = pipeline(c, commands + parse("GET A; GET B") * 50)
    assert replies == [*(reply for n in range(1, 76) for reply in (n, n, n, run(c, "LPOP A"))), *[b"75"] * 100]
    assert counter(cluster, "gateway_lock_free_reads") > reads


def test_a_batch_that_cannot_run_is_sent_separately(cluster, c):
    value = b"x" * 100000
    c.cmd("SET", B, value)
    assert pipeline(c, parse("GET A; GET B") * 30) == [None, value] * 30
    cluster.nodes[1].config_set("maxmemory", 1)
    replies = pipeline(c, parse("INCR A; INCR C; APPEND B x") * 30)
    cluster.nodes[1].config_set("maxmemory", 0)
    assert replies[0::3] == replies[1::3] == list(range(1, 31))
    assert all(reply.startswith("OOM ") for reply in replies[2::3])


def test_reads_write_nothing_to_the_ledger(cluster, c):
    for node, key in zip(cluster.nodes, (A, B, C)):
        node.cmd("SADD", key, 1, key)
    wait_until(lambda: not any(node.cmd("CLUSTER", "TRANSACTIONS") for node in cluster.nodes))
    changes = counter(cluster, "rdb_changes_since_last_save")
    assert run(c, "MULTI; EXISTS A B C; SINTER A B C; SCARD B; EXEC") == [3, [b"1"], 2]
    assert counter(cluster, "rdb_changes_since_last_save") == changes


def test_a_read_is_repeated_if_a_key_changes_while_another_shard_is_slow(cluster, c):
    for node, key in zip(cluster.nodes, (A, B)):
        node.cmd("SET", key, "old")
    hits = int(cluster.nodes[0].info()["keyspace_hits"])
    cluster.nodes[1].send_signal(signal.SIGSTOP)
    try:
        c.send(encode(["MGET", A, B]))
        wait_until(lambda: int(cluster.nodes[0].info()["keyspace_hits"]) > hits)
        assert cluster.nodes[0].cmd("SET", A, "new") == b"OK"
    finally:
        cluster.nodes[1].send_signal(signal.SIGCONT)
    assert c.read() == [b"new", b"old"]


def test_only_borrowed_inputs_count_toward_the_transfer_limit(cluster, c):
    limit = cluster.nodes[0].config("gateway-transfer-limit")
    assert c.cmd("CONFIG", "SET", "gateway-transfer-limit", "1mb") == b"OK"
    try:
        c.cmd("RPUSH", A, *["x" * 1000] * 2000)
        assert "gateway-transfer-limit" in run(c, "RENAME A B")
        assert "gateway-transfer-limit" in run(c, "COPY A B")
        assert run(c, "EXISTS A B") == 1
        traffic = counter(cluster, "total_net_input_bytes")
        assert run(c, "LMOVE A B LEFT LEFT") == c.cmd("EVAL", "return redis.call('RPOPLPUSH', KEYS[2], KEYS[1])", 2, B, A)
        assert run(c, "RENAME B A; LLEN A") == 2
        assert counter(cluster, "total_net_input_bytes") - traffic < 50000
    finally:
        c.cmd("CONFIG", "SET", "gateway-transfer-limit", limit)


def test_the_copies_of_one_transaction_have_a_limit(cluster, c):
    limit = cluster.nodes[0].config("gateway-transfer-limit")
    c.cmd("SADD", A, "y" * 900000)
    c.cmd("SADD", B, "x" * 900000)
    replies = run(c, "CONFIG SET gateway-transfer-limit 1mb; MULTI;" + "SINTERSTORE C A B;" * 8 + "EXEC")
    c.cmd("CONFIG", "SET", "gateway-transfer-limit", limit)
    assert replies[:5] == [0] * 5 and all("gateway-transfer-limit" in str(reply) for reply in replies[5:])


@pytest.mark.parametrize("killed", [False, True])
def test_a_request_that_waits_for_its_locks_ends_only_if_its_client_is_killed(cluster, killed):
    """A client that has closed its sending side may still be reading, and a wait for locks is no outage."""
    home = cluster.nodes[0]
    wait_until(lambda: not home.cmd("CLUSTER", "TRANSACTIONS"))
    home.cmd("CLUSTER", "TRANSACTIONS", "HOLD", 60000)
    try:
        with home.gateway() as client:
            name = client.cmd("CLIENT", "ID")
            client.send(encode(["MSET", key_on(0), 1, key_on(1), 1]))
            wait_until(lambda: home.cmd("CLUSTER", "TRANSACTIONS"))
            assert not killed or home.cmd("CLIENT", "KILL", "ID", name) == 1
        if killed:
            wait_until(lambda: not home.cmd("CLUSTER", "TRANSACTIONS"))
        else:
            pass_time(1)
    finally:
        home.cmd("CLUSTER", "TRANSACTIONS", "HOLD", 0)
    wait_until(lambda: not home.cmd("CLUSTER", "TRANSACTIONS"))
    assert [node.cmd("DBSIZE") for node in cluster.nodes] == ([0, 0, 0] if killed else [1, 1, 0])
    with home.gateway() as client:
        client.cmd("DEL", key_on(0), key_on(1))


def test_requests_for_all_slots_compete_for_locks_one_at_a_time(cluster):
    """Each waiter costs every shard time for all of its slots, so a few hundred of them would stall the cluster."""
    home = cluster.nodes[0]
    wait_until(lambda: not home.cmd("CLUSTER", "TRANSACTIONS"))
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(home.gateway()) for _ in range(8)]
        home.cmd("CLUSTER", "TRANSACTIONS", "HOLD", 60000)
        try:
            for client in clients:
                client.send(encode(["FLUSHDB"]))
            wait_until(lambda: len(re.findall(rb" flags=\w*g.* cmd=flushdb ", home.cmd("CLIENT", "LIST"))) == len(clients))
            assert len(wait_until(lambda: home.cmd("CLUSTER", "TRANSACTIONS"))) == 1
        finally:
            home.cmd("CLUSTER", "TRANSACTIONS", "HOLD", 0)
        assert [client.read() for client in clients] == [b"OK"] * len(clients)


@contextlib.contextmanager
def flush_that_times_out(home):
    """Sends FLUSHDB on a bare link, because the timeout of a gateway would race with the error of the home."""
    home.config_set("gateway-timeout", 100)
    try:
        with open_link(home) as link:
            link.send(OPEN + frame(REQUEST, encode(["FLUSHDB"]), FIRST))
            yield
            error = b"-CLUSTERDOWN The slots of this request could not be locked within gateway-timeout\r\n"
            link.exactly(frame(REPLY, error, CONFINED))
    finally:
        home.config_set("gateway-timeout", 30000)


def test_a_flush_times_out_while_its_home_has_a_locked_slot(cluster):
    with halfway(*cluster.nodes) as script, flush_that_times_out(cluster.nodes[1]):
        pass
    assert result(script)[:2] == [2, 2]


def test_a_wait_before_the_transaction_counts_toward_its_timeout(cluster):
    home = cluster.nodes[0]
    home.cmd("CLIENT", "PAUSE", 60000, "WRITE")
    with flush_that_times_out(home):
        wait_until(lambda: home.info("clients")["blocked_clients"] == "1")
        pass_time(0.1)
        home.cmd("CLIENT", "UNPAUSE")


def test_nothing_is_applied_if_a_shard_lacks_the_database():
    with GatewayCluster() as cluster:
        home, _ = cluster.add(args=["--cluster-databases", 2]), cluster.add()
        form(cluster, 2)
        with home.gateway() as c:
            assert "cluster-databases" in run(c, "MULTI; SELECT 1; MSET A 1 C 1; EXEC")
            write = "redis.call('MSET', KEYS[1], 1, KEYS[2] or ARGV[1], 1)"
            for declared in 2, 1:
                assert "cluster-databases" in c.cmd("EVAL", "redis.call('SELECT', 1) " + write, declared, A, C)
            assert "cluster-databases" in run(c, "SELECT 1; MSET A 1 C 1")
            assert "cluster-databases" in c.cmd("EVAL", write, 1, A, C)
            assert run(c, "EXISTS A") == 0


def test_a_full_shard_refuses_the_whole_request(cluster, c):
    run(c, "MSET A 1 B 1")
    cluster.nodes[1].config_set("maxmemory", 1)
    try:
        assert run(c, "MSET A 2 B 2").startswith("OOM ")
        assert run(c, "MULTI; INCR A; INCR B; EXEC").startswith("EXECABORT Transaction discarded because of: OOM ")
        assert run(c, "MGET A B") == [b"1", b"1"]
        assert run(c, "MULTI; GET B; PERSIST B; EXEC") == [b"1", 0]
        assert run(c, "MSET A 3 C 3") == b"OK"
        assert run(c, "DEL A B") == 2
    finally:
        cluster.nodes[1].config_set("maxmemory", 0)


def test_permissions_apply_to_the_command_and_not_to_its_steps(c):
    run(c, f"RPUSH A 1 2; ACL SETUSER mover on nopass +lmove +rename ~{A} ~{B}; AUTH mover any")
    assert run(c, "LMOVE A B LEFT LEFT") == b"1"
    assert run(c, "RENAME A C").startswith("NOPERM")
    assert run(c, "RENAME A B") == b"OK"


@pytest.fixture
def alone():
    standalone = Server().start()
    with standalone.raw() as client:
        yield client
    standalone.finish()


SORTS = """
    SORT A GET #; SORT A BY w_* DESC; SORT_RO A BY h_*->f LIMIT 1 2 GET w_* GET # GET h_*->f GET h_* GET none;
    SORT A BY nosort LIMIT 2 3 GET w_* STORE B; SORT A BY {%s}* ALPHA GET {%s}* STORE C; SORT A BY w_* STORE w_1;
    SORT A BY bad_*; SORT_RO A GET w_* STORE B; SORT w_2 GET #; SORT B0 GET w_* STORE B; SORT A GET w_* LIMIT x 1
""" % (A, A)


@pytest.mark.parametrize("source", ["RPUSH A 3 1 2 5 4 6", "SADD A 3 1 2 5 4 6", "ZADD A 1 3 2 1 3 2 4 5 5 4 6 6"])
def test_sort_with_patterns_matches_a_standalone_server(c, alone, source):
    def replies(client):
        setup = parse(f"DEL A B C w_1; {source}; SET bad_3 x;" + ";".join(
            f"SET w_{i} {i * 3 % 7}; HSET h_{i} f {i * 5 % 7}; SET {{{A}}}{i} v{9 - i}" for i in range(1, 6)))
        results = parse("LRANGE B 0 -1; LRANGE C 0 -1; TYPE w_1")
        script = ["EVAL", "return redis.pcall(unpack(ARGV))", 0]
        found = []
        for login in ([], parse("ACL SETUSER some on nopass +@all ~key* ~{key* ~w_* ~h_* ~bad_* ~B0; AUTH some any")):
            pipeline(client, login)
            for sort in parse(SORTS):
                for variant in ([sort], [["MULTI"], ["INCR", "w_3"], sort, ["EXEC"]], [script + sort]):
                    found.append((variant, pipeline(client, setup + variant + results)[len(setup):]))
        return found
    assert replies(c) == replies(alone)


def test_sort_without_store_takes_no_locks(cluster, c):
    run(c, "RPUSH A 0 1 2 3 4 5 6 7 8 9; MSET " + " ".join(f"w_{i} {-i}" for i in range(10)))
    reads = counter(cluster, "gateway_lock_free_reads")
    wait_until(lambda: run(c, "SORT A BY w_* LIMIT 0 2 GET w_*") == [b"-9", b"-8"]
               and counter(cluster, "gateway_lock_free_reads") > reads)


@pytest.mark.parametrize("add, commands", [
    ("SADD", "SINTER A B; SINTERCARD 3 C B A; SDIFF A C B; SINTER B none C; ZINTER 3 B C A WITHSCORES; SINTERSTORE A A B C"),
    ("ZADD", "ZINTER 3 C A B WEIGHTS 2 3 4 WITHSCORES; ZDIFF 3 A B C; SINTER A B C; ZRANGESTORE A B 0 2; "
             "SORT B BY nosort LIMIT 0 2 GET w_* STORE A; ZINTERSTORE A 3 B C none"),
])
def test_a_small_query_does_not_copy_a_large_operand(cluster, c, alone, add, commands):
    def replies(client):
        for key, members in ((A, [7, -7]), (B, range(5000)), (C, range(3, 4000))):
            client.cmd(add, key, *(word for m in members for word in [m, f"m{m}"][add == "SADD":]))
        return pipeline(client, parse(f"{commands}; DUMP A"))
    copied = counter(cluster, "gateway_copied_bytes")
    assert replies(c) == replies(alone)
    assert counter(cluster, "gateway_copied_bytes") - copied < 2000


def test_a_filtered_operand_is_tracked_and_can_be_replaced(cluster, c):
    for key, size in ((A, 1), (B, 5000), (C, 4000)):
        c.cmd("SADD", key, *(f"{key}{m}" for m in range(size)))
    with cluster.nodes[0].gateway() as cache:
        assert not run(cache, "HELLO 3; CLIENT TRACKING ON; SINTER A B C")
        assert run(c, "SINTERSTORE C A B C; EXISTS C") == 0
        assert cache.read() == [b"invalidate", [C.encode()]]


def test_a_borrowed_command_cannot_reach_keys_that_it_has_not_locked(c):
    assert run(c, "GEOADD A 1 1 7; GEORADIUS A 1 1 5 km STORE A STORE C; ZCARD C") == 1


@pytest.mark.parametrize("read", ["MGET A B", "SUNION A B", "MULTI; SET A 1; GET B; EXEC"])
def test_keys_that_were_read_across_shards_are_tracked(cluster, c, read):
    run(c, f"HELLO 3; CLIENT TRACKING ON; {read}")
    cluster.nodes[1].cmd("SET", B, 1)
    assert c.read() == [b"invalidate", [B.encode()]]


@pytest.mark.parametrize("command", ["RENAME A B", "LMOVE A B LEFT LEFT"])
def test_a_client_that_waits_for_the_destination_is_served(cluster, c, command):
    with cluster.nodes[1].raw() as waiter:
        waiter.send(encode(["BLPOP", B, 0]))
        wait_until(lambda: int(cluster.nodes[1].info()["blocked_clients"]) == 1)
        run(c, f"RPUSH A job; {command}")
        assert waiter.read() == [B.encode(), b"job"]
