"""A backup, an import or a point-in-time recovery never contains half of a transaction across shards."""

import contextlib
import os
import pathlib
import subprocess

import pytest

from cluster import key_slot
from gateway_harness import gateway_cluster, key_on
from harness import BINARY, die_with_parent, encode, wait_until
from slots_tool import TOOL, slots

BENCH = os.environ.get("OURO_BENCH") or os.path.join(os.path.dirname(BINARY), "ouro-bench")
pytestmark = [pytest.mark.ouro_only, pytest.mark.slow,
              pytest.mark.skipif(not (os.access(TOOL, os.X_OK) and os.access(BENCH, os.X_OK)), reason="no tools")]

ACCOUNTS = [key_on(shard, "account") for shard in range(3)]
# The sum is wrong from the first step to the last, which is nearly all of the time.
TRANSFER = ("redis.call('DECRBY', KEYS[1], 20) "
            "for i = 1, 10 do redis.call('INCR', KEYS[2]) redis.call('INCR', KEYS[3]) end return 1")


@contextlib.contextmanager
def transfers(node):
    with subprocess.Popen([BENCH, "-p", str(node.gateway_port), "-c", "3", "-t", "300", "--command",
                           f'EVAL "{TRANSFER}" 3 ' + " ".join(ACCOUNTS)], preexec_fn=die_with_parent) as load:
        try:
            yield
        finally:
            load.kill()


def test_copies_of_a_busy_cluster_have_whole_transfers(server, tmp_path):
    with gateway_cluster() as cluster, transfers(cluster.nodes[1]), server.raw() as copy:
        source, target, moved = cluster.nodes[2], f"127.0.0.1:{server.port}", 0
        for number in range(4):
            wait_until(lambda: int(source.cmd("GET", ACCOUNTS[2]) or 0) > moved, 60, what="more transfers")
            if number < 3:
                slots("backup", source.address, tmp_path / str(number))
                assert "transaction" not in slots("restore", tmp_path / str(number), target, "--flush")
            else:
                slots("import", source.address, target, "--flush", "--cutover")
            balances = list(map(int, copy.cmd("MGET", *ACCOUNTS)))
            assert sum(balances) == 0 and balances[2] > moved, balances
            moved = balances[2]


def logs(cluster):
    """The incremental append-only files, once all transactions have ended."""
    wait_until(lambda: not any(node.cmd("CLUSTER", "TRANSACTIONS") for node in cluster.nodes), 60)
    wait_until(lambda: all(node.info("persistence")["aof_buffer_length"] == "0" for node in cluster.nodes), 60)
    return [next(pathlib.Path(node.dir).glob("appendonlydir/*.incr.aof")).read_bytes() for node in cluster.nodes]


def test_a_point_in_time_has_whole_transfers_or_is_refused(server, tmp_path):
    def restore(files, *options, code=0):
        for number, parts in enumerate(files):
            (tmp_path / f"aof/{number}.aof").write_bytes(b"#TS:1000\r\n" + b"".join(parts))
        assert copy.cmd("FLUSHALL") == b"OK"
        said = slots("restore", tmp_path / "aof", f"127.0.0.1:{server.port}", *options, code=code)
        return said, [int(value or 0) for value in copy.cmd("MGET", *ACCOUNTS)]
    (tmp_path / "aof").mkdir()
    with gateway_cluster(aof=True) as cluster, cluster.nodes[0].gateway() as client, server.raw() as copy:
        assert client.cmd("EVAL", TRANSFER, 3, *ACCOUNTS) == 1
        a, b, c = logs(cluster)
        step = c.rindex(encode(["MULTI"]))
        later, last, until, flush = b"#TS:1001\r\n", b"#TS:1002\r\n", ("--until", 1000), encode(["FLUSHALL"])
        accident = encode(["SET", "{%s}other" % key_on(2, "accident"), 1])

        assert restore([[a], [b], [c[:step], later, accident, c[step:]]], *until)[1] == [-20, 10, 10]
        assert copy.cmd("DBSIZE") == 3
        said, _ = restore([[encode(["SET", "earlier", 1]), a], [b], [later, accident, c]], *until)
        assert copy.cmd("KEYS", "*") == [b"earlier"] and "are omitted" in said
        assert restore([[later, a], [later, b], [later, c]], *until)[1] == [0, 0, 0]
        for third, options in (([last, c], ("--until", 1001)), ([c[:step], later], until), ([flush, c], ["--before-flush"])):
            files = [[a, last, flush], [b, last, flush], third]
            said, balances = restore(files, *options, code=1)
            assert "1 transaction across shards may be restored only in part" in said and balances == [0, 0, 0]
        said, balances = restore(files, *options, "--allow-partial")
        assert "only in part: 1" in said and balances == [-20, 10, 0]


@pytest.mark.parametrize("script", [(TRANSFER, 3), (TRANSFER.replace("KEYS[2]", "ARGV[1]").replace("KEYS[3]", "ARGV[2]"), 1)],
                         ids=["declared", "undeclared"])
def test_a_missing_or_short_file_is_detected(server, tmp_path, script):
    def restore(files, *options, code=0):
        paths = [tmp_path / ("%d.%s" % (i, "rdb" if data.startswith(b"REDIS") else "aof")) for i, data in enumerate(files)]
        for path, data in zip(paths, files):
            path.write_bytes(data)
        assert copy.cmd("FLUSHALL") == b"OK"
        said = slots("restore", *paths, f"127.0.0.1:{server.port}", *options, code=code)
        assert copy.cmd("DBSIZE") == (0 if code else len(files))
        return said
    with gateway_cluster(aof=True) as cluster, cluster.nodes[0].gateway() as client, server.raw() as copy:
        cluster.nodes[0].config_set("gateway-open-scripts", "learned")
        assert client.cmd("EVAL", *script, *ACCOUNTS) == 1
        a, b, c = logs(cluster)
        assert cluster.nodes[1].cmd("SAVE") == b"OK"
        snapshot = pathlib.Path(cluster.nodes[1].dir, "dump.rdb").read_bytes()
        for files in [a, b, c], [a, snapshot, c]:
            assert "only a backup can rule one out" in restore(files)
        assert "is missing or ends too early" in restore([b, c], code=1)
        assert "is missing or ends too early" in restore([a], code=1)
        if script[1] == 3:
            assert "slot %d is missing" % key_slot(ACCOUNTS[2]) in restore([a, b, encode(["SELECT", 0])], code=1)
            assert "2.aof ends too early" in restore([a, b, c[:c.rindex(encode(["MULTI"]))]], code=1)
            for options in ["--allow-partial"], ["--keep-existing"], ["--slots", key_slot(ACCOUNTS[1])]:
                assert "only in part: 1" in restore([b], *options)
