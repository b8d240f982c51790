"""Scripts in the style of job queues and caches: many undeclared keys, concurrent workers, and a failover halfway."""

import json

import pytest

from gateway_harness import gateway_cluster, key_on
from harness import Server, encode, wait_until
from test_gateway_classes import check_message_order
from test_gateway_programs import A, B, C, pipeline, run
from test_gateway_transactions import kill, wait_ended

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

QUEUE = [4, "q:next", "q:waiting", "q:running", "q:log"]
ENQUEUE = """
local id, job = redis.call('INCR', KEYS[1]), cjson.decode(ARGV[1])
redis.call('HSET', 'job:' .. id, 'body', cmsgpack.pack(job), 'runs', 0)
for tag in pairs(job.tags) do redis.call('SADD', 'tag:' .. tag, 'job:' .. id) end
redis.call('LPUSH', KEYS[2], id)
redis.call('XADD', KEYS[4], 'MAXLEN', '~', 1000, '*', 'queued', id)
return id
"""
WORK = """
local id = redis.call('RPOPLPUSH', KEYS[2], KEYS[3])
assert(redis.call('SET', 'lease:' .. id, 1, 'NX', 'PX', 600000))
local job = cmsgpack.unpack(redis.call('HGET', 'job:' .. id, 'body'))
redis.call('PUBLISH', 'progress', id)
redis.call('ZADD', 'q:done', redis.call('HINCRBY', 'job:' .. id, 'runs', job.cost), id)
redis.call('LREM', KEYS[3], -1, id)
return tonumber(id)
"""
INVALIDATE = """
local jobs = redis.call('SUNION', unpack(redis.call('KEYS', 'tag:*')))
redis.call('RENAME', 'tag:red', 'retired')
return {redis.call('UNLINK', unpack(jobs)), redis.call('DBSIZE'), redis.call('XLEN', 'q:log'),
        redis.call('ZRANGE', 'q:done', 0, -1, 'WITHSCORES')}
"""


@pytest.fixture(scope="module")
def cluster():
    with gateway_cluster(strong=True, args=["--proto-max-bulk-len", "1mb", "--cluster-node-timeout", 60000]) as cluster:
        yield cluster


def work(connectors):
    job = json.dumps({"cost": 3, "tags": {"red": 1, "green": 1, "blue": 1}})
    clients = [connect() for connect in connectors]
    for c in clients:
        c.send((encode(["EVAL", ENQUEUE, *QUEUE, job]) + encode(["EVAL", WORK, *QUEUE])) * 4)
    result = sorted(c.read() for c in clients for _ in range(8)), clients[0].cmd("EVAL", INVALIDATE, 0)
    for c in clients:
        c.close()
    return result


def test_concurrent_workers_get_the_results_of_one_server(cluster):
    cluster.flush()
    standalone = Server().start()
    try:
        assert work([node.gateway for node in cluster.nodes]) == work([standalone.raw] * 6)
    finally:
        standalone.finish()


def test_replicas_accept_records_and_copies_above_the_limit_for_arguments(cluster):
    cluster.flush()
    value = b"x" * 700000
    with cluster.nodes[0].gateway() as c:
        assert pipeline(c, [["MSET", B, value, C, value], ["SADD", A, value, value + b"y"], ["RENAME", A, B]]) == [b"OK", 2, b"OK"]
    assert [node.cmd("DBSIZE") for node in cluster.nodes[:3]] == [0, 1, 1]
    assert not any("Protocol error" in node.log() for node in cluster.nodes)


@pytest.mark.parametrize("stalled", [3, 4], ids=["subscriber's node", "owner's replica"])
@pytest.mark.parametrize("name", ["own shard", "SPUBLISH first", "MULTI", "open script"])
def test_messages_on_different_paths_stay_in_order_in_strong_mode(cluster, name, stalled):
    check_message_order(cluster, name, stalled)


def test_successors_repeat_the_time_copies_and_messages_of_an_open_script(cluster):
    """This test comes last, because it kills two nodes of the shared cluster."""
    cluster.flush()
    nodes, moved = cluster.nodes, key_on(1, "moved")
    request = ["EVAL", """
        local a, b, c, moved = KEYS[1], unpack(ARGV)
        redis.call('SUNIONSTORE', b, a)
        local text = redis.call('SPOP', b) .. table.concat(redis.call('TIME')) .. math.random()
        redis.call('PUBLISH', 'done', text)
        redis.call('SMOVE', b, a, redis.call('SRANDMEMBER', b))
        redis.call('SADD', a, text)
        redis.call('RENAME', a, moved)
        redis.call('RPUSH', c, text)""", 1, A, B, C, moved]
    with nodes[2].gateway() as c, nodes[2].gateway() as subscriber:
        subscriber.cmd("SUBSCRIBE", "done")
        c.cmd("SADD", A, *(f"member{n}" for n in range(300)))
        nodes[2].cmd("CLIENT", "PAUSE", 120000, "WRITE")
        with nodes[0].gateway() as client:
            client.send(encode(request))
            wait_until(lambda: nodes[1].cmd("DBSIZE") == 2)
        for master in 0, 1:
            kill(nodes[master])
            wait_until(lambda: nodes[master + 3].is_master() or not nodes[master + 3].cmd("CLUSTER", "FAILOVER", "FORCE"), 90, step=0.5)
            cluster.wait_ok()
        nodes[2].cmd("CLIENT", "UNPAUSE")
        text = subscriber.read()[2]
        wait_ended(*cluster.alive())
        assert run(c, f"MULTI; EXISTS A; SCARD B; SISMEMBER {moved} {text.decode()}; LRANGE C 0 -1; EXEC") == [0, 298, 1, [text]]
