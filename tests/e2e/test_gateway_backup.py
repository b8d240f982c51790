"""A backup, an import or a point-in-time recovery never contains half of a transaction across shards."""

import contextlib
import os
import pathlib
import subprocess
import time

import pytest

from archive_harness import Archiver, listing
from cluster import key_slot
from gateway_harness import gateway_cluster, key_on
from harness import BINARY, die_with_parent, encode, wait_no_snapshot, wait_until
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


# Of two runs with swapped keys, the first to get slot 0 borrows the other one's list, and then waits for a third slot.
LOAN = """redis.call('RPUSH', KEYS[1], 'first')
    if redis.call('LLEN', ARGV[1]) == 1 then
        redis.call('RPUSH', KEYS[1], 'borrower')
        redis.call('EXISTS', ARGV[2])
        redis.call('RPUSH', ARGV[1], 'borrowed')
    else
        redis.call('RPUSH', KEYS[1], 'saw ' .. redis.call('LLEN', KEYS[1]))
    end"""


def test_a_point_in_time_inside_a_loan_has_both_scripts_or_neither(server, tmp_path):
    def restore(source, second):
        assert copy.cmd("FLUSHALL") == b"OK"
        slots("restore", tmp_path / source, f"127.0.0.1:{server.port}", "--until", second)
        return sorted(copy.cmd("LRANGE", key, 0, -1) for key in ACCOUNTS[1:])

    def last_second():
        return max((r["to"] for r in listing(tmp_path / "archive")["ranges"]), default=0)

    def await_point():
        """A point counts toward the next whole second."""
        now = time.time()
        return wait_until(lambda: (second := last_second()) > now + 1 and second, 60, 0.1)
    whole = [[b"first", b"borrowed", b"saw 2"], [b"first", b"borrower"]]
    with gateway_cluster(aof=True, args=["--gateway-open-scripts", "learned"]) as cluster, server.raw() as copy, \
            cluster.nodes[1].gateway() as one, cluster.nodes[2].gateway() as two, \
            Archiver(cluster.nodes[0].address, tmp_path / "archive") as archiver:
        first, third_slot = cluster.nodes[0], key_slot(ACCOUNTS[0])
        wait_until(lambda: (tmp_path / "archive/points").exists() and last_second(), 60)
        assert first.cmd("CLUSTER", "SETSLOT", third_slot, "MIGRATING", cluster.nodes[1].id()) == b"OK"
        first.cmd("CLIENT", "PAUSE", 60000, "WRITE")    # Both scripts write, and then wait for slot 0.
        for client, own, other in (one, 1, 2), (two, 2, 1):
            client.send(encode(["EVAL", LOAN, 1, ACCOUNTS[own], ACCOUNTS[other], ACCOUNTS[0]]))
        wait_until(lambda: all(node.cmd("DBSIZE") for node in cluster.nodes[1:]))
        first.cmd("CLIENT", "UNPAUSE")
        wait_until(lambda: any(node.info("gateway")["gateway_script_loans"] == "1" for node in cluster.nodes))
        inside = await_point()
        assert first.cmd("CLUSTER", "SETSLOT", third_slot, "STABLE") == b"OK"
        assert [one.read(), two.read()] == [None, None]
        files = logs(cluster)
        await_point()
        archiver.stop()
        assert restore("archive", inside) == whole

        # The second of the borrower's shard can end so early that only the lender has written.
        (tmp_path / "aof").mkdir()
        for number, log in enumerate(files):
            at = len(log) if number == 0 else 0
            if number and b"saw 2" in log[log.rindex(b"RPUSH"):]:
                at = log.rindex(encode(["MULTI"]), 0, log.rindex(b"RPUSH", 0, log.rindex(b"RPUSH")))
            (tmp_path / f"aof/{number}.aof").write_bytes(b"#TS:1000\r\n" + log[:at] + b"#TS:1001\r\n" + log[at:])
        assert restore("aof", 1000) == [[], []]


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
        wait_no_snapshot(cluster.nodes[1])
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
