"""Scripts across shards queue the calls whose replies they do not need, and their SCAN pages grow."""

import pathlib
import random
import signal

import pytest

from gateway_harness import key_on, shared_fixtures
from harness import Error, encode, pass_time, wait_until
from test_gateway_programs import A, B, C, pipeline

pytestmark = pytest.mark.ouro_only

KEYS = [key_on(shard, name) for shard in range(3) for name in "xy"]
CALLS = """'DEL', @; 'DEL', @, @; 'UNLINK', @; 'SET', @, 1; 'SET', @, 1, 'EX', 1e6; 'SET', @, 1, 'EX', 0; 'SET', @, 2, 'GET';
    'SETEX', @, 1e6, 1; 'PERSIST', @; 'EXPIRE', @, 1e6; 'EXPIRE', @, -1, 'XX'; 'EXPIRE', @, 'x'; 'EXPIRE', @, 1, 'NX', 'XX';
    'EXPIREAT', @, '9223372036854775807'; 'SADD', @, 1; 'SREM', @, 1; 'RPUSH', @, 1; 'HSET', @, 1, 1; 'HSET', @, 1, 1, 1;
    'HDEL', @, 1; 'ZADD', @, 1, 1; 'ZADD', @, 'nan', 1; 'ZADD', @, 1, 1, 1; 'RENAME', @, @; 'MOVE', @, 1; 'SELECT', 0;
    'SELECT', 1; 'EXISTS', @""".split(";")
USES = ["redis.call(%s)", "redis.pcall(%s)", "note(pcall(function() server.call(%s) end))", "note(redis.pcall(%s))",
        "note(unpack{1; redis.pcall(%s)})"]
DELETE_MATCHES = """local cursor, deleted, longest = '0', 0, 0
    repeat
        local page = redis.call('SCAN', cursor, 'MATCH', ARGV[1])
        cursor, longest = page[1], math.max(longest, #page[2])
        for _, key in ipairs(page[2]) do deleted = deleted + redis.call('DEL', key) end
    until cursor == '0'
    return {deleted, longest}"""

shared, cluster, c = shared_fixtures(0, aof=True, args=["--cluster-databases", 2, "--cluster-node-timeout", 60000])


def requests_to(node):
    """Counts the LOCK and STEP records of a participant. Each has cost one round trip."""
    log = b"".join(path.read_bytes() for path in pathlib.Path(node.config("dir")).glob("*/*.incr.aof"))
    return log.count(b"ouro-tx:\x01") + log.count(b"ouro-tx:\x02")


def fill(c, names):
    c.cmd("MSET", *(word for name in names for word in (name, 1)))


def random_script(rng):
    lines = ["local log = {} local function note(...) log[#log + 1] = {...} end", "redis.call('DEL', ARGV[1])"]
    keys = rng.sample(range(1, len(KEYS) + 1), 3)
    for _ in range(12):
        call = rng.choice(CALLS).strip()
        while "@" in call:
            call = call.replace("@", f"ARGV[{rng.choice(keys)}]", 1)
        lines += [rng.choice(USES[rng.random() < 0.9:]) % call for _ in range(rng.choice([1, 1, 3]))]
        lines += ["note(#redis.call('KEYS', '*'))"] * (rng.random() < 0.15)
    return "\n".join([*lines, "return log"])


def contents(c):
    reads = [[command, key] for key in KEYS for command in ("DUMP", "PERSIST")]
    return pipeline(c, [["SELECT", 1], *reads, ["SELECT", 0], *reads])


@pytest.mark.parametrize("setting", ["learned", "auto"])
def test_random_scripts_behave_as_on_one_server(cluster, c, server, setting):
    c.cmd("CONFIG", "SET", "gateway-open-scripts", setting)
    rng = random.Random(setting)
    with server.raw() as expected:
        for _ in range(40):
            declared = KEYS[:rng.choice([1, len(KEYS)])]
            request = ["EVAL", random_script(rng), len(declared), *declared, *KEYS]
            assert c.cmd(*request) == expected.cmd(*request), request[1]
            assert contents(c) == contents(expected), request[1]


@pytest.mark.parametrize("declared", [100, 1])
def test_expire_of_100_keys_takes_a_few_round_trips(cluster, c, declared):
    names = [A, *(f"many:{n}" for n in range(99))]
    fill(c, names)

    def round_trips():
        before = [requests_to(node) for node in cluster.nodes[1:]]
        assert c.cmd("EVAL", "for _, key in ipairs(ARGV) do redis.call('EXPIRE', key, 1e6) end", declared,
                     *names[:declared], *names) is None
        return [requests_to(node) - n for node, n in zip(cluster.nodes[1:], before)]
    assert [2, 2] in (round_trips() for _ in range(10))     # On a busy machine, a script can ask for its locks again.
    assert pipeline(c, [["PERSIST", name] for name in names]) == [1] * 100


@pytest.mark.parametrize("pattern, matches", [("few:*", 10), ("*dense*", 9000)])
def test_scan_and_delete_takes_a_few_round_trips(cluster, c, pattern, matches):
    fill(c, [*(f"few:{n}" for n in range(10)), *(f"other:{n}" for n in range(20000))])
    fill(c, (f"{{{C}}}dense{n}" for n in range(9000)))
    before = sum(map(requests_to, cluster.nodes[1:]))
    deleted, longest = c.cmd("EVAL", DELETE_MATCHES, 0, pattern)
    assert (deleted, c.cmd("DBSIZE")) == (matches, 29010 - matches)
    assert longest < 1100, "a page must fit into unpack"
    assert sum(map(requests_to, cluster.nodes[1:])) - before < 50


def test_a_hash_whose_fields_have_expired_is_counted_as_on_one_server(cluster, c, server):
    script = "redis.call('DEL', 'x') local n = 0 for _, k in ipairs(redis.call('KEYS', '*')) do n = n + redis.call('DEL', k) end return n"
    with server.raw() as expected, cluster.nodes[1].raw() as owner:
        for node, client in (expected, expected), (owner, c):
            assert node.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0) == b"OK"
            assert client.cmd("HSETEX", B, "PX", 1, "FIELDS", 1, "f", 1) == 1
        pass_time(0.01)
        assert c.cmd("EVAL", script, 0) == expected.cmd("EVAL", script, 0)
        for node in expected, owner:
            node.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 1)


def test_a_recovery_repeats_the_queue_and_the_pages(cluster, c):
    home, _, last = cluster.nodes
    fill(c, (f"old:{n}" for n in range(3000)))
    script = """redis.call('INCR', KEYS[1]) local cursor, n = '0', 0
        repeat
            local page = redis.call('SCAN', cursor, 'MATCH', 'old:*')
            cursor = page[1]
            for _, key in ipairs(page[2]) do n = n + redis.call('DEL', key) redis.call('RPUSH', KEYS[2], 1) end
            while n > 1200 and redis.call('PUBLISH', 'resume', '') == 0 do for i = 1, 1e6 do end end
        until cursor == '0'
        redis.call('SET', KEYS[3], n)"""
    with home.gateway() as lost:
        lost.send(encode(["EVAL", script, 3, A, B, C]))
        wait_until(lambda: home.cmd("DBSIZE") == 1, 30, 0.002)
        home.stop(signal.SIGKILL)
    home.start()
    with last.gateway(timeout=60) as other, home.raw() as subscriber:
        subscriber.cmd("SUBSCRIBE", "resume")
        wait_until(lambda: not isinstance(other.cmd("MGET", A, C), Error), 30)
        assert pipeline(other, [["MGET", A, C], ["LLEN", B], ["DBSIZE"]]) == [[b"1", b"3000"], 3000, 3]
    assert int(home.info("gateway")["gateway_recovered_transactions"]) == 1


def test_set_repl_does_not_apply_to_earlier_queued_calls(cluster, c):
    script = """redis.call('SET', KEYS[1], 1) redis.call('SET', KEYS[2], 'queued and logged')
        redis.set_repl(redis.REPL_NONE) redis.call('SET', KEYS[2], 'queued and hidden')
        redis.set_repl(redis.REPL_ALL) redis.call('GET', KEYS[1])"""
    assert c.cmd("EVAL", script, 2, A, B) is None
    owner = cluster.nodes[1]
    assert owner.cmd("GET", B) == b"queued and hidden"
    wait_until(lambda: owner.cmd("CLUSTER", "TRANSACTIONS") == [])
    assert owner.cmd("DEBUG", "LOADAOF") == b"OK"
    assert owner.cmd("GET", B) == b"queued and logged"
