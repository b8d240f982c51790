"""Commands for the whole keyspace give an error instead of a partial result if a shard cannot take part."""

import pytest

from cluster import REDIS_SERVER
from gateway_harness import GatewayCluster, gateway_cluster, key_on
from harness import encode, wait_until
from migration_harness import form
from strong_harness import kill
from transfer_harness import LIBRARY

pytestmark = pytest.mark.ouro_only
NO_FAILOVER = ["--cluster-node-timeout", 60000]
READS = [("DBSIZE",), ("KEYS", "*"), ("SCAN", 0, "COUNT", 100000)]


def test_a_dead_owner_affects_only_the_requests_that_need_it():
    a, b, c = map(key_on, range(3))
    with gateway_cluster(args=[*NO_FAILOVER, "--cluster-require-full-coverage", "no"]) as cluster:
        gateway, owner, _ = cluster.nodes
        with gateway.gateway(timeout=60) as client:
            assert [client.cmd("SET", key, 1) for key in (a, b, c)] == [b"OK"] * 3
            kill(owner)
            gateway.config_set("gateway-timeout", 300)
            for command in ("GET", b), *READS:
                assert client.cmd(*command).startswith("CLUSTERDOWN"), command
            gateway.config_set("gateway-timeout", 60000)
            assert b"gateway_missing_shards:" in client.cmd("INFO", "keyspace")
            assert client.cmd("MSET", a, 2, c, 2) == b"OK" and client.cmd("MGET", a, c) == [b"2", b"2"]
        assert gateway.cmd("MGET", a, c).startswith("CROSSSLOT")


def test_an_open_script_that_has_not_written_gives_up_on_a_dead_owner():
    a, b, _ = map(key_on, range(3))
    script = "redis.call('GET', ARGV[1]) return redis.call('INCR', ARGV[2])"
    with gateway_cluster(args=[*NO_FAILOVER, "--cluster-require-full-coverage", "no"]) as cluster:
        home, owner, gateway = cluster.nodes
        gateway.config_set("gateway-timeout", 120000)
        with gateway.gateway(timeout=60) as client:
            assert client.cmd("EVAL", script, 1, a, b, a) == 1
            kill(owner)
            home.config_set("gateway-timeout", 4000)
            assert client.cmd("EVAL", script, 1, a, b, a).startswith("CLUSTERDOWN")
            home.config_set("gateway-timeout", 120000)
            assert client.cmd("EVAL", script, 1, a, a, a) == 2


@pytest.mark.skipif(not REDIS_SERVER, reason="no redis-server")
def test_a_redis_master_makes_commands_for_all_shards_fail_without_an_effect():
    with GatewayCluster(NO_FAILOVER) as cluster:
        gateway, redis = cluster.add(), cluster.add(REDIS_SERVER, NO_FAILOVER)
        form(cluster, 2)
        local, remote = key_on(0, shards=2), key_on(1, shards=2)
        assert gateway.cmd("SET", local, 1) == redis.cmd("SET", remote, 1) == b"OK"
        with gateway.gateway(timeout=60) as client:
            for command in *READS, ("FLUSHALL",), ("FUNCTION", "LOAD", LIBRARY), ("BLPOP", remote, 0), ("WATCH", remote):
                assert "Ouro version" in client.cmd(*command), command
        assert gateway.cmd("DBSIZE") == redis.cmd("DBSIZE") == 1 and gateway.cmd("FUNCTION", "LIST") == []


@pytest.mark.parametrize("waits", [["DBSIZE"], ["SSUBSCRIBE", key_on(1)]], ids=["fan-out", "subscription"])
def test_a_write_behind_a_request_for_a_dead_owner_ends_with_its_client(waits):
    with gateway_cluster(args=[*NO_FAILOVER, "--cluster-require-full-coverage", "no"]) as cluster:
        gateway, owner, _ = cluster.nodes
        kill(owner)
        with gateway.gateway() as client:
            client.cmd("HELLO", 3)
            client.send(encode(waits) + encode(["INCR", key_on(0)]))
            client.quiet(0.4)
        wait_until(lambda: gateway.info("gateway")["gateway_clients"] == "0", 10)
        assert gateway.cmd("GET", key_on(0)) is None
