"""Scripts and functions across shards, with declared and undeclared keys (server/gateway/program/scripts.h)."""

import hashlib
import itertools
import signal

import pytest

from cluster import key_slot
from gateway_harness import gateway_cluster, key_on, shared_fixtures
from harness import Error, encode, wait_until
from test_gateway_programs import A, B, C, counter, pipeline, run
from test_gateway_script_limits import has_input

pytestmark = pytest.mark.ouro_only

NUMBERS = itertools.count()
DECLARED = pytest.mark.parametrize("declared", [3, 2, 1, 0])
DEFAULT_SETTING = pytest.mark.parametrize("open_scripts", ["auto"], indirect=True)


def script(body, declared=3):
    """Returns a request for a script that no node knows yet. It declares the first few of its keys a, b and c."""
    return ["EVAL", f"local a, b, c = unpack(ARGV) {body} -- {next(NUMBERS)}", declared, *[A, B, C][:declared], A, B, C]


shared, cluster, c = shared_fixtures(0, aof=True, args=["--cluster-databases", 2, "--busy-reply-threshold", 60000,
                                                        "--cluster-node-timeout", 60000])


@pytest.fixture(autouse=True)
def open_scripts(shared, request):
    """Scripts can be late, unless the test passes another setting."""
    for node in shared.nodes:
        node.config_set("gateway-open-scripts", getattr(request, "param", "learned"))


@DECLARED
@pytest.mark.parametrize("open_scripts", ["auto", "learned"], indirect=True)
@pytest.mark.parametrize("first", ["", "redis.call('GET', c)"], ids=["late", "open"])
def test_each_write_happens_once(c, declared, first):
    request = script(first + "return {redis.call('INCR', a), redis.call('INCR', b), redis.call('INCR', c)}", declared)
    assert [c.cmd(*request) for _ in range(2)] == [[1, 1, 1], [2, 2, 2]]
    request[1] += " in a transaction"
    assert pipeline(c, [["MULTI"], ["GET", A], request, ["INCR", A], ["EXEC"]])[-1] == [b"2", [3, 3, 3], 4]


def test_a_late_script_keeps_its_random_numbers_time_and_database(c):
    value = c.cmd(*script("""
        redis.call('SELECT', 1)
        redis.pcall('NOSUCH')
        local value = math.random() .. os.clock() .. redis.call('TIME')[2]
        redis.call('SET', a, value)
        redis.call('SET', b, value)
        return value""", 1))
    assert run(c, "EXISTS A B") == 0
    assert run(c, "SELECT 1; MGET A B") == [value, value]


def test_a_script_cannot_catch_its_restart(c):
    assert c.cmd(*script("""
        pcall(coroutine.wrap(function() pcall(redis.call, 'INCR', b) redis.call('INCR', a) end))
        return redis.call('MGET', a, b)""", 1)) == [b"1", b"1"]


def test_a_replay_that_diverges_is_stopped_only_once(cluster, c):
    request = script("redis.call('SET', a, tostring({})) return redis.call('INCR', b)", 1)
    stopped = counter(cluster, "gateway_stopped_scripts")
    assert "earlier writes remain" in c.cmd(*request)
    assert c.cmd(*request) == 1
    assert counter(cluster, "gateway_stopped_scripts") == stopped + 1


@DECLARED
def test_keys_scan_and_flush_cover_all_shards(c, declared):
    c.cmd("MSET", *(word for n in range(50) for word in (n, n)))
    assert c.cmd(*script("""
        local cursor, found = '0', 0
        repeat
            local page = redis.call('SCAN', cursor, 'COUNT', 20)
            cursor, found = page[1], found + #page[2]
        until cursor == '0'
        return {found, #redis.call('KEYS', '*'), redis.call('FLUSHDB'), redis.call('DBSIZE')}""", declared)) == [50, 50, b"OK", 0]


@DEFAULT_SETTING
@pytest.mark.parametrize("command, key, arguments, alone, in_multi", [
    ("DEL", "KEYS[1]", [A], 0, 0),
    ("DEL", "KEYS[1] .. 1", ["{a}"], 0, 0),
    ("DEL", "KEYS[1] .. ''", ["{a"], 1, 1),
    ("DEL", "ARGV[2] .. 1", ["{a}", "x", "{a}:"], 0, 0),
    ("DEL", "ARGV[2] .. 1", ["{a}", "{a}", "{b}:"], 1, 1),
    ("DEL", "KEYS[1]:lower()", [A], 1, 1),
    ("EXISTS", "KEYS[1]:lower()", [A], 0, 1),
])
def test_a_script_is_open_if_it_could_need_a_lock_after_a_write(cluster, c, command, key, arguments, alone, in_multi):
    runs = counter(cluster, "gateway_open_script_runs")
    request = [*script(f"redis.call('{command}', KEYS[1]) return redis.call('{command}', {key})")[:2], 1, *arguments]
    assert c.cmd(*request) == 0
    assert counter(cluster, "gateway_open_script_runs") == runs + alone
    assert pipeline(c, [["MULTI"], request, ["EXEC"]])[-1] == [0]
    assert counter(cluster, "gateway_open_script_runs") == runs + alone + in_multi


@pytest.mark.parametrize("open_scripts", ["auto", "all"], indirect=True)
def test_new_scripts_that_lock_in_opposite_orders_all_finish(cluster, c):
    body = "local n = redis.call('INCR', KEYS[1]) redis.call('GET', b) return n - redis.call('INCR', a)"
    with cluster.nodes[1].gateway() as other:
        cluster.nodes[2].cmd("CLIENT", "PAUSE", 60000, "WRITE")
        try:
            c.send(encode([*script(body)[:2], 1, A, B, C]))
            wait_until(lambda: cluster.nodes[0].cmd("DBSIZE"))
            other.send(encode([*script(body)[:2], 1, B, A, A]))
            wait_until(lambda: cluster.nodes[1].cmd("CLUSTER", "TRANSACTIONS"))
        finally:
            cluster.nodes[2].cmd("CLIENT", "UNPAUSE")
        assert [c.read(), other.read(), run(c, "MGET A B")] == [0, 0, [b"2", b"2"]]


@pytest.mark.parametrize("migrating", [False, True])
def test_late_scripts_that_lock_in_opposite_orders_both_finish(cluster, migrating):
    first, source, other = cluster.nodes
    loans, body = counter(cluster, "gateway_script_loans"), "redis.call('INCR', KEYS[1]) return redis.call('INCR', a)"
    with source.gateway() as one, other.gateway() as two:
        first.cmd("CLIENT", "PAUSE", 60000, "WRITE")    # Both scripts wait for slot 0.
        try:
            for client, node, keys in (two, other, [C, B]), (one, source, [B, C]):
                client.send(encode([*script(body)[:2], 1, *keys]))
                wait_until(lambda node=node: node.cmd("DBSIZE"))
            if migrating:
                for node, slot in (source, key_slot(B)), (other, key_slot(C)):
                    assert node.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", first.id()) == b"OK"
        finally:
            first.cmd("CLIENT", "UNPAUSE")
        try:
            assert wait_until(lambda: [client for client in (one, two) if has_input(client)])[0].read() == 2
        finally:
            for node, slot in (source, key_slot(B)), (other, key_slot(C)):
                node.cmd("CLUSTER", "SETSLOT", slot, "STABLE")
    with first.gateway() as c:
        assert run(c, "MGET B C") == [b"2", b"2"]
    assert counter(cluster, "gateway_script_loans") == loans + 1


@pytest.mark.parametrize("declared", [2, 1])
def test_a_function_follows_its_library(c, declared):
    for name, step in ("one", 1), ("one", 10), ("two", 100):
        c.cmd("FUNCTION", "FLUSH")
        assert c.cmd("FUNCTION", "LOAD", f"""#!lua name={name}
            redis.register_function{{function_name='add', flags={{'no-cluster'}}, callback=function(keys, args)
                return {{redis.call('INCRBY', keys[1], {step}), redis.call('INCRBY', keys[2] or args[1], {step})}}
            end}}""") == name.encode()
        assert run(c, f"DEL A B; FCALL add {declared} A B") == [step, step]
    assert "write flag" in run(c, f"FCALL_RO add {declared} A B")
    assert run(c, f"FCALL other {declared} A B") == "ERR Function not found"


def test_a_transaction_can_load_its_script(c):
    _, text, *rest = script("return redis.call('INCR', b)")
    sha = hashlib.sha1(text.encode()).hexdigest()
    call = ["EVALSHA", sha, *rest]
    before, loaded, after, invalid = pipeline(c, [["MULTI"], call, ["SCRIPT", "LOAD", text], call, script("("), ["EXEC"]])[-1]
    assert (before.split()[0], loaded, after) == ("NOSCRIPT", sha.encode(), 1)
    assert invalid.startswith("ERR Error compiling script")


@DECLARED
def test_a_script_has_the_permissions_of_its_user(c, declared):
    secret = key_on(1, "secret")
    run(c, f"SET {secret} 1; ACL SETUSER limited on nopass +eval +get +incr ~key:*; AUTH limited any")
    assert "ACL failure" in c.cmd(*script(f"redis.call('INCR', b) return redis.call('GET', '{secret}')", declared))
    assert "ACL failure" in c.cmd(*script("redis.call('INCR', a) redis.call('GET', b) redis.call('DEL', b)", declared))
    assert run(c, "GET B") == b"1"


def test_a_full_shard_allows_only_scripts_that_begin_by_freeing_memory(cluster, c):
    run(c, "RPUSH B job")
    cluster.nodes[1].config_set("maxmemory", 1)
    try:
        assert c.cmd(*script("redis.call('SET', a, 1) redis.call('RPUSH', b, 1)")).startswith("OOM ")
        assert c.cmd(*script("return redis.call('RPUSH', a, redis.call('LPOP', b))")) == 1
    finally:
        cluster.nodes[1].config_set("maxmemory", 0)


@DEFAULT_SETTING
def test_the_full_shard_of_slot_0_rejects_only_open_scripts_that_use_it(cluster, c):
    cluster.nodes[0].config_set("maxmemory", 1)
    try:
        with cluster.nodes[1].gateway() as other:
            replies = [other.cmd(*script("return redis.call('INCR', a)")[:2], 1, B, key) for key in (B, C, A, "")]
    finally:
        cluster.nodes[0].config_set("maxmemory", 0)
    assert [str(reply)[:3] for reply in replies] == ["1", "1", "OOM", "OOM"]


@DEFAULT_SETTING
def test_a_command_from_an_argument_makes_a_script_open_only_if_it_has_more_keys(cluster, c):
    runs = counter(cluster, "gateway_open_script_runs")
    for command, is_open in ("SPUBLISH", 0), ("DEL", 1):
        assert c.cmd("EVAL", "return redis.call(ARGV[1], KEYS[1], KEYS[1])", 1, B, command) == 0
        assert counter(cluster, "gateway_open_script_runs") == runs + is_open


def test_a_script_that_is_stopped_for_its_replies_still_publishes_its_events():
    with gateway_cluster(1, args=["--notify-keyspace-events", "E$", "--cluster-require-full-coverage", "no"]) as cluster:
        assert cluster.nodes[0].cmd("CLUSTER", "DELSLOTS", 16383) == b"OK"      # This rules out the direct path.
        wait_until(lambda: int(cluster.nodes[0].cluster_info()["cluster_slots_assigned"]) == 16383)
        with cluster.nodes[0].gateway(timeout=60) as c, cluster.nodes[0].raw() as subscriber:
            subscriber.cmd("SUBSCRIBE", "__keyevent@0__:setrange")
            reply = c.cmd(*script("redis.call('SETRANGE', b, 4e6, 1) while true do redis.call('GET', b) end", 1))
            assert "earlier writes remain" in reply and "exceed 64 MB" in reply
            assert subscriber.read()[2] == B.encode()


def test_undeclared_keys_cannot_grow_a_full_shard_without_limit(cluster, c):
    first = script("return redis.call('INCR', b)", 1)
    second = script("redis.call('INCR', a) return redis.call('INCR', b)", 1)
    cluster.nodes[1].config_set("maxmemory", 1)
    try:
        assert str(c.cmd(*first)).startswith("OOM ")
        assert [str(c.cmd(*second))[:3] for _ in range(3)] == ["1", "OOM", "OOM"]
        assert run(c, "MGET A B") == [b"1", b"1"]
        assert c.cmd("EVAL", "#!lua flags=allow-oom\n" + first[1], *first[2:]) == 2
    finally:
        cluster.nodes[1].config_set("maxmemory", 0)
    assert [c.cmd(*second), c.cmd(*first)] == [3, 4]


def test_time_has_microseconds_and_stands_still_within_a_script(c):
    request = script("return {redis.call('TIME'), redis.call('INCR', b), redis.call('TIME')}")
    replies = pipeline(c, [request] * 10)
    assert all(before == after for before, _, after in replies)
    assert any(int(time[1]) % 1000 for time, _, _ in replies)


def test_scripts_that_were_waiting_learn_that_they_are_open(cluster):
    home, runs = cluster.nodes[0], counter(cluster, "gateway_open_script_runs")
    request = script("redis.call('INCR', a) return redis.call('INCR', c)", 2)
    wait_until(lambda: not home.cmd("CLUSTER", "TRANSACTIONS"))
    home.cmd("CLUSTER", "TRANSACTIONS", "HOLD", 60000)
    with home.gateway() as one, home.gateway() as two:
        for client in one, two:
            client.send(encode(request))
        wait_until(lambda: len(home.cmd("CLUSTER", "TRANSACTIONS")) == 2)
        home.cmd("CLUSTER", "TRANSACTIONS", "HOLD", 0)
        assert {one.read(), two.read()} == {1, 2}
    assert counter(cluster, "gateway_open_script_runs") == runs + 1


def test_subscribers_hear_an_open_script_only_after_its_writes(cluster, c):
    event = "__keyevent@0__:set"
    with cluster.nodes[0].raw() as subscriber:
        run(subscriber, f"CONFIG SET notify-keyspace-events E$; SUBSCRIBE done; PSUBSCRIBE d*; SSUBSCRIBE A; SUBSCRIBE {event}")
        cluster.nodes[2].cmd("CLIENT", "PAUSE", 60000, "WRITE")
        try:
            c.send(encode(script("""redis.call('GET', b) redis.call('SET', a, 1)
                return {redis.call('SPUBLISH', a, 2), redis.call('PUBLISH', 'done', 1),
                        redis.call('INCR', b), redis.call('INCR', c)}""", 1)))
            wait_until(lambda: cluster.nodes[1].cmd("DBSIZE"))
            assert subscriber.cmd("PING") == [b"pong", b""]
        finally:
            cluster.nodes[2].cmd("CLIENT", "UNPAUSE")
        assert c.read() == [1, 2, 1, 1]
        assert [subscriber.read()[1:] for _ in range(3)] == [[event.encode(), A.encode()], [A.encode(), b"2"], [b"done", b"1"]]


@DECLARED
def test_a_script_without_flags_can_read_while_writes_are_refused(c, declared):
    run(c, "SET C 1; CONFIG SET min-replicas-to-write 1")
    reply = c.cmd(*script("return {redis.call('GET', c), redis.pcall('DEL', c)}", declared))
    run(c, "CONFIG SET min-replicas-to-write 0")
    assert reply == [b"1", "NOREPLICAS Not enough good replicas to write."]


@pytest.mark.parametrize("loop", ["", "redis.pcall('GET', b)"])
def test_an_endless_script_delays_only_its_slots_and_can_be_killed(cluster, c, loop):
    home = cluster.nodes[0]
    c.send(encode(script(f"while true do {loop} end")))
    with home.gateway() as other:
        wait_until(lambda: home.cmd("CLUSTER", "TRANSACTIONS"))
        assert other.cmd("EVAL", "return redis.call('INCR', KEYS[2])", 2, key_on(0, "other"), key_on(1, "other")) == 1
        home.config_set("busy-reply-threshold", 1)
        wait_until(lambda: other.cmd("SCRIPT", "KILL") == b"OK")
        home.config_set("busy-reply-threshold", 60000)
    assert "Script killed" in c.read()
    assert run(c, "MSET A 1 B 1") == b"OK"


@pytest.mark.slow
def test_a_script_that_wrote_before_a_restart_cannot_be_killed():
    def kill_script():
        reply = home.cmd("SCRIPT", "KILL")
        return not str(reply).startswith(("NOTBUSY", "LOADING")) and reply
    with gateway_cluster(aof=True, args=["--busy-reply-threshold", 1, "--cluster-node-timeout", 60000]) as cluster:
        home, target, _ = cluster.nodes
        with home.gateway() as c:
            c.cmd("RPUSH", A, "job")
            c.send(encode(script("""
                for i = 1, 5e7 do end
                local job = redis.call('LPOP', a)
                for i = 1, 5e7 do end
                redis.call('RPUSH', b, job)""", 2)))
            wait_until(lambda: home.cmd("DBSIZE") == 0, 30, 0.002)
            home.stop(signal.SIGKILL)
        home.start()
        assert str(wait_until(kill_script, 30, 0.002)).startswith("UNKILLABLE")
        with target.gateway() as c:
            wait_until(lambda: c.cmd("LRANGE", B, 0, -1) == [b"job"], 30)


def test_a_script_does_not_become_open_by_waiting_for_a_declared_key(cluster, c):
    learned = counter(cluster, "gateway_open_script_runs")
    with cluster.nodes[0].gateway() as other:
        other.send(encode(["MSET", A, 1, B, 1]) * 50)
        request = script("return redis.call('SET', a, 2)", 1)
        assert {c.cmd(*request) for _ in range(50)} == {other.read() for _ in range(50)} == {b"OK"}
    assert counter(cluster, "gateway_open_script_runs") == learned


def test_the_reply_of_a_step_is_bounded_by_the_memory_limit_of_scripts(cluster, c):
    limit = cluster.nodes[0].config("lua-memory-limit")
    cluster.nodes[0].config_set("lua-memory-limit", "4mb")
    c.cmd("SADD", B, "x" * 10000)
    reply = c.cmd(*script("return redis.call('SRANDMEMBER', b, -20000)"))
    cluster.nodes[0].config_set("lua-memory-limit", limit)
    assert "lua-memory-limit exceeded" in reply


def test_a_script_that_has_made_the_server_busy_can_still_become_late(cluster, c):
    cluster.nodes[0].config_set("busy-reply-threshold", 1)
    reply = c.cmd(*script("redis.call('INCR', a) for i = 1, 5e6 do end return redis.call('MGET', a, b)", 1))
    cluster.nodes[0].config_set("busy-reply-threshold", 60000)
    assert reply == [b"1", None]


@pytest.mark.parametrize("declared", [2, 1])
def test_a_restarted_home_finishes_its_script(cluster, c, declared):
    home, _, frozen = cluster.nodes
    c.cmd("SADD", A, *(f"member{n}" for n in range(300)))   # Each process has its own order for these.
    with home.raw() as subscriber:
        subscriber.cmd("SUBSCRIBE", "progress")
        frozen.send_signal(signal.SIGSTOP)
        try:
            c.send(encode(script("""
                local member = redis.call('SPOP', a) .. math.random()
                redis.call('SUNIONSTORE', b, a)
                redis.call('SADD', b, member)
                redis.call('PUBLISH', 'progress', member)
                redis.call('RPUSH', c, member)""", declared)))
            member = subscriber.read()[2]
            home.stop(signal.SIGKILL)
        finally:
            frozen.send_signal(signal.SIGCONT)
    home.start()
    with frozen.gateway() as other:
        wait_until(lambda: not isinstance(run(other, "SCARD A"), Error))
        assert run(other, "MULTI; SCARD A; SCARD B; LRANGE C 0 -1; EXEC") == [299, 300, [member]]
