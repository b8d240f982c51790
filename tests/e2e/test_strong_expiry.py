"""In strong mode, a key or hash field expires only through a committed deletion."""

import signal

import pytest

from harness import encode, pass_time, wait_until
from strong_harness import start_shard, stopped, wait_serving

pytestmark = pytest.mark.ouro_only

SCRIPT = "return {redis.call('EXISTS', 'lock'), redis.call('HEXISTS', 'hash', 'field')}"


def set_ttls(c, ms):
    assert c.cmd("EVAL", "redis.call('SET', 'lock', 'owner', 'PX', ARGV[1]) redis.call('HSET', 'hash', 'field', 1, 'other', 2) "
                 "return redis.call('HPEXPIRE', 'hash', ARGV[1], 'FIELDS', 1, 'field')", 0, ms) == [1]


def test_a_replica_hides_exactly_what_the_master_has_deleted(start):
    master, replica = start_shard(start, timeout_ms=2000)
    with master.raw() as m, replica.raw() as r:
        m.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        set_ttls(m, 10)
        pass_time(0.02)
        assert r.cmd("EVAL_RO", SCRIPT, 0) == [1, 1]
        assert r.cmd("KEYS", "l*") == r.cmd("SCAN", 0, "MATCH", "l*", "COUNT", 1000)[1] == [b"lock"]
        assert [r.cmd("GET", "lock"), r.cmd("PTTL", "lock"), r.cmd("HLEN", "hash")] == [b"owner", 0, 2]
        for key_read, field_read in [("GET lock", "HGET hash field"), ("KEYS l*", "HLEN hash"), ("KEYS lock", "HGETALL hash"),
                                     ("SCAN 0 COUNT 1000", "HSCAN hash 0"), ("TTL lock", "HTTL hash FIELDS 1 field")]:
            set_ttls(m, 10)
            pass_time(0.02)
            m.cmd(*key_read.split())
            m.cmd(*field_read.split())
            assert r.cmd("EVAL_RO", SCRIPT, 0) == [0, 0], key_read

        set_ttls(m, 10)
        m.cmd("CLIENT", "PAUSE", 60000, "WRITE")
        pass_time(0.02)
        assert m.cmd("EVAL_RO", SCRIPT, 0) == [1, 1]
        m.cmd("CLIENT", "UNPAUSE")
        replica.config_set("strong", "no")
        assert r.cmd("EVAL_RO", SCRIPT, 0) == [0, 0]


@pytest.mark.parametrize("renewed", [True, False])
def test_a_read_of_an_expired_key_waits_for_the_master(start, renewed):
    """The clock is frozen during a script, so a slow one renews the lock before its expiry but sends that late."""
    master, replica = start_shard(start, timeout_ms=60000, args=["--busy-reply-threshold", 60000])
    slow = """redis.log(redis.LOG_WARNING, 'script runs')
        local t = 0 for i = 1, 3e7 do t = t + 1 end
        if ARGV[1] == '1' then redis.call('PEXPIRE', 'lock', 1e6) redis.call('HPERSIST', 'hash', 'FIELDS', 1, 'field') end"""
    with master.raw() as m, replica.raw() as plain, replica.raw() as script, replica.raw() as multi, \
            replica.raw() as scan:
        set_ttls(m, 1500)
        m.send(encode(["EVAL", slow, 0, int(renewed)]))
        master.wait_log("script runs")
        with stopped(master):
            pass_time(1.5)
            plain.send(encode(["GET", "lock"]))
            script.send(encode(["EVAL_RO", SCRIPT, 0]))
            scan.send(encode(["KEYS", "l*"]))
            assert [multi.cmd("MULTI"), multi.cmd("HGET", "hash", "field")] == [b"OK", b"QUEUED"]
            multi.send(encode(["EXEC"]))
            assert replica.info("replication")["strong_serving"] == "1"
        replies = [plain.read(), script.read(), multi.read()]
        assert replies == ([b"owner", [1, 1], [b"1"]] if renewed else [None, [0, 0], [None]])
        assert scan.read() == ([b"lock"] if renewed else [])


def test_a_scan_does_not_wait_for_times_that_were_renewed(start):
    master, replica = start_shard(start, timeout_ms=60000, args=["--hash-max-listpack-entries", 0])
    with master.raw() as m, replica.raw() as r:
        assert m.cmd("EVAL", "redis.call('SET', 'lock', 1) redis.call('HSET', 'hash', 'field', 1) "
                     "for _, ms in ipairs({5, 1000000}) do redis.call('PEXPIRE', 'lock', ms) "
                     "redis.call('HPEXPIRE', 'hash', ms, 'FIELDS', 1, 'field') end", 0) is None
        with stopped(master):
            pass_time(0.01)
            assert [r.cmd("DBSIZE"), r.cmd("EVAL_RO", SCRIPT, 1, "hash")] == [2, [1, 1]]


def test_a_key_that_expires_during_a_restart_is_deleted_on_all_members(start):
    master, replica = start_shard(start, args=["--save", "3600 1"])
    with master.raw() as m:
        m.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        set_ttls(m, 1)
    master.send_signal(signal.SIGTERM)
    master.wait_exit()
    master.start()
    wait_serving(master, replica)
    with replica.raw() as r:
        wait_until(lambda: r.cmd("EVAL_RO", SCRIPT, 0) == [0, 0], what="the replica has received the deletions")
