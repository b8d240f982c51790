"""A node answers while it loads: the CLUSTER commands that tools poll, and any command in the middle of a huge value."""

import pathlib

import pytest

from cluster import Cluster
from harness import encode, wait_until
from replication_harness import FAST, linked, of_master
from slots_tool import slots_json
from strong_harness import kill

pytestmark = pytest.mark.ouro_only

SLOWLY = ["--key-load-delay", 10000, "--loading-process-events-interval-bytes", 1024]


def is_loading(server):
    return server.info("persistence")["loading"] == "1"


def test_cluster_commands_during_a_full_sync_and_at_startup():
    with Cluster(2, args=FAST) as cluster:
        master, replica = cluster.nodes
        ids = [master.id(), replica.id()]
        master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        master.cmd("CLUSTER", "MEET", "127.0.0.1", replica.port, replica.bus_port)
        wait_until(lambda: all(node.cluster_info()["cluster_state"] == "ok" for node in cluster.nodes))
        assert [master.cmd("DEBUG", "POPULATE", 20000), master.cmd("SAVE")] == [b"OK", b"OK"]
        replica.config_set("key-load-delay", 10000)
        assert replica.cmd("CLUSTER", "REPLICATE", ids[0]) == b"OK"
        wait_until(lambda: is_loading(replica))
        assert replica.cmd("CLUSTER", "MYID").decode() == ids[1]
        assert f"myself,slave {ids[0]}".encode() in replica.cmd("CLUSTER", "NODES")
        assert b"cluster_known_nodes:2" in replica.cmd("CLUSTER", "INFO")
        assert len(replica.cmd("CLUSTER", "MYSHARDID")) == 40
        assert replica.cmd("CLUSTER", "COUNTKEYSINSLOT", 0).startswith("LOADING")
        assert "loading" in str(slots_json("status", replica.address, code=3))
        assert is_loading(replica)

        kill(replica)
        kill(master)
        master.args += map(str, SLOWLY)
        master.start()
        assert master.cmd("CLUSTER", "MYID").decode() == ids[0]
        assert b"myself,master" in master.cmd("CLUSTER", "NODES")
        assert b"cluster_state:fail" in master.cmd("CLUSTER", "INFO")
        assert is_loading(master)
        kill(master)


ADD = """for i = 1, 100000 do
    redis.call('ZADD', 'zset', i % 7, i) redis.call('SADD', 'set', 'm' .. i) redis.call('HSET', 'hash', i, i)
    redis.call('RPUSH', 'list', i) redis.call('XADD', 'stream', i, 'f', i)
end
redis.call('SET', 'string', string.rep(redis.call('DUMP', 'list'), 20))
redis.call('SET', 'compressed', string.rep('abcdefgh', 3000000))
redis.call('RPUSH', 'list', string.rep('x', 5000000))
redis.call('SADD', 'set', string.rep('y', 5000000))
for i = 1, 5 do redis.call('HSET', 'hash', 'long' .. i, redis.call('GETRANGE', 'string', 0, 1000000)) end
redis.call('PEXPIREAT', 'hash', 9000000000000)"""


def test_huge_values_survive_each_kind_of_load(start):
    def digest(server):
        with server.raw(timeout=60) as c:
            return c.cmd("DEBUG", "DIGEST"), c.cmd("PEXPIRETIME", "hash"), c.cmd("ZRANGE", "zset", 50000, 50009)
    master = start([*FAST, "--aof-use-rdb-preamble", "no"])
    master.redis(socket_timeout=60).eval(ADD, 0)
    expected = digest(master)
    for mode in ("disabled", "swapdb"):
        replica = start([*of_master(master.port), "--repl-diskless-load", mode])
        linked(replica, 60)
        assert digest(replica) == expected
    master.config_set("appendonly", "yes")
    wait_until(lambda: master.info("persistence")["aof_rewrite_in_progress"] == "0", 60)
    kill(master)
    master.args += ["--appendonly", "yes"]
    master.start()
    assert digest(master) == expected


def test_a_huge_restore_in_an_append_only_file_is_checked(start, server, tmp_path):
    r = server.redis()
    server.config_set("rdbcompression", "no")
    r.set("k", b"v" * (5 << 20))
    payload = r.dump("k")
    damaged = payload[:1000] + b"w" + payload[1001:]
    commands = [["SET", "kept", 1], ["RESTORE", "kept", 0, damaged, "REPLACE"], ["RESTORE", "kept", 0, payload],
                ["SELECT", 3], ["SET", "k", 1], ["RESTORE", "k", 9 * 10 ** 12, payload, "REPLACE", "ABSTTL"]]
    pathlib.Path(tmp_path, "appendonly.aof").write_bytes(b"".join(map(encode, commands)))
    loaded = start(["--dir", tmp_path, "--appendonly", "yes", "--aof-load-skip-failed", "yes"])
    assert loaded.redis().get("kept") == b"1" and "Skipped 2 failed commands" in loaded.log()
    assert (loaded.redis(db=3).strlen("k"), loaded.redis(db=3).pexpiretime("k")) == (5 << 20, 9 * 10 ** 12)


def test_a_full_sync_frees_the_old_data_in_slices(start):
    master, replica = start(FAST), start()
    master.redis().set("new", 1)
    replica.redis().execute_command("DEBUG", "POPULATE", 50000)
    replica.redis().execute_command("REPLICAOF", "127.0.0.1", master.port)
    linked(replica)
    memory = replica.info("memory")
    assert (memory["lazyfreed_objects"], memory["lazyfree_pending_objects"]) == ("50000", "0")


def test_a_diskless_load_reads_a_limited_amount_in_each_iteration(start):
    master = start([*FAST, "--rdbcompression", "no"])
    master.redis().execute_command("DEBUG", "POPULATE", 600000)
    replica = start([*of_master(master.port), "--repl-diskless-load", "swapdb"])
    replica.wait_log("Finished with success", 60)  # Polling the replica would add iterations.
    stats = replica.info("stats")
    assert int(stats["total_net_repl_input_bytes"]) / int(stats["eventloop_cycles"]) < 500000
