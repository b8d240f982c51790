"""JSON documents and commands that come from Valkey, whose rules and numbers differ from those of Redis.

The Valkey servers have no JSON module, so DEBUG REPLICATE sends what they would have replicated."""

import contextlib
import os

import pytest

from harness import encode, wait_until
from json_harness import ENABLED
from replication_harness import FAST, RawReplica, Redis, caught_up, linked, of_master
from test_json_vectors import module_value
from test_slots_import import cut_over, following
from transfer_harness import make_fixture, pipeline, write  # noqa: F401

pytestmark = pytest.mark.ouro_only
FUTURE = 4000000000000
LONG_NUMBERS = b'{"wei":123456789012345678901234,"pi":3.141592653589793238462643,"tiny":1e-400,"low":-9223372036854775809}'
# The key, the commands, and the document that Valkey has afterward. Only `kept` has a TTL in the end.
WRITES = [("session", ['JSON.SET @ $ {"n":1}', f"PEXPIREAT @ {FUTURE}", 'JSON.SET @ $ {"n":2}'], b'{"n":2}'),
          ("kept", ['JSON.SET @ $ {"n":1}', f"PEXPIREAT @ {FUTURE}", "JSON.DEL @ $.n"], b"{}"),
          ("cleared", ['JSON.SET @ $ ["s",true,2.5,"t"]', "JSON.CLEAR @ $[0:3]", "JSON.CLEAR @ $[3]"], b'["",false,0.0,""]'),
          ("sum", ["JSON.SET @ $ [1.5,1]", "JSON.NUMINCRBY @ $[0] 0.5", "JSON.NUMMULTBY @ $[*] 2.0"], b"[4,2]"),
          ("trimmed", ["JSON.SET @ $ [1,2]", "JSON.ARRTRIM @ $ 0 -1"], b"[]"),
          ("unequal", ['JSON.SET @ $ [{"a":1},{"a":2},{}]', "JSON.DEL @ $[?(@.a!=1)]"], b'[{"a":1},{}]'),
          ("added", ['JSON.SET @ $ [{"a":1},{},3]', "JSON.SET @ $[*].a 2"], b'[{"a":2},{"a":2},3]'),
          ("digits", ["JSON.MSET @ $ []", "JSON.ARRAPPEND @ $ " + LONG_NUMBERS.decode()], b"[%s]" % LONG_NUMBERS)]


@pytest.fixture
def valkey():
    if not os.environ.get("VALKEY91"):
        pytest.skip("Valkey is not installed")
    master = Redis(program=os.environ["VALKEY91"]).start()
    yield master
    master.finish()


def replicate(master, *commands):
    with master.raw() as m:
        pipeline(m, [("DEBUG", "REPLICATE", *command.split()) for command in commands])


def send_writes(master):
    replicate(master, *(command.replace(" @ ", f" {key} ") for key, commands, _ in WRITES for command in commands))


def assert_has_results(server):
    with server.raw() as c:
        assert {key: (c.cmd("JSON.GET", key), c.cmd("PEXPIRETIME", key)) for key, _, _ in WRITES} == \
            {key: (document, FUTURE if key == "kept" else -1) for key, _, document in WRITES}


def test_a_replica_and_its_replicas_and_files_get_the_results_of_valkey(start, valkey):
    first = start([*ENABLED, *FAST, *of_master(valkey.port), "--appendonly", "yes", "--replica-on-unknown-command", "stop"])
    caught_up(valkey, first)
    second = start([*ENABLED, *of_master(first.port), "--replica-on-unknown-command", "stop"])
    caught_up(valkey, second)
    wait_until(lambda: first.info("persistence")["aof_rewrite_in_progress"] == first.info("persistence")["aof_rewrite_scheduled"] == "0")
    send_writes(valkey)
    wait_until(lambda: first.info("replication").get("repl_halt") or
               second.info("replication")["slave_repl_offset"] == valkey.info("replication")["master_repl_offset"])
    assert_has_results(first)
    assert_has_results(second)
    with first.raw() as c, second.raw() as d:
        assert c.cmd("REPLICAOF", "NO", "ONE") == c.cmd("DEBUG", "LOADAOF") == b"OK"
        assert_has_results(first)
        assert c.cmd("JSON.SET", "kept", "$", 1) == b"OK"   # The promotion has ended Valkey's rules.
        wait_until(lambda: d.cmd("JSON.GET", "kept") == b"1")
        assert c.cmd("PEXPIRETIME", "kept") == d.cmd("PEXPIRETIME", "kept") == FUTURE


@pytest.mark.parametrize("commands", [[], ["SET k 1"], ["JSON.SET k $ 1"]], ids=["idle", "string", "json"])
def test_only_a_full_sync_passes_on_the_json_writes_of_valkey_after_a_promotion(start, valkey, commands):
    """A replica that resumed before them would apply them by the rules of its new master."""
    replica = start([*ENABLED, *FAST, *of_master(valkey.port)])
    caught_up(valkey, replica)
    before = replica.info("replication")
    replicate(valkey, *commands)
    caught_up(valkey, replica)
    after = replica.info("replication")
    with replica.raw() as c:
        assert c.cmd("REPLICAOF", "NO", "ONE") == b"OK"

    def resumes_at(info):
        with replica.raw() as c:
            c.send(encode(["PSYNC", info["master_replid"], int(info["slave_repl_offset"]) + 1]))
            return c.read().startswith(b"CONTINUE")

    assert resumes_at(after) and resumes_at(before) == (commands != ["JSON.SET k $ 1"])


def test_a_replica_does_not_use_the_rules_of_valkey_if_its_own_replica_would_not(start, valkey):
    replica = start([*ENABLED, *FAST, *of_master(valkey.port), "--replica-on-unknown-command", "stop"])
    caught_up(valkey, replica)
    with contextlib.closing(RawReplica(replica)), replica.raw() as c:
        replicate(valkey, "JSON.SET k $ 1", "JSON.SET k $ 2", f"PEXPIREAT k {FUTURE}", "JSON.SET k $ 3")
        assert "replica of this node" in wait_until(lambda: replica.info("replication").get("repl_halt")) and c.cmd("JSON.GET", "k") == b"2"


def test_a_replica_stops_at_a_command_whose_result_it_cannot_know_and_names_the_import(start, valkey):
    replica = start([*ENABLED, *of_master(valkey.port), "--replica-on-unknown-command", "stop"])
    linked(replica)
    replicate(valkey, 'JSON.SET k $ [{"a":1},2]', "JSON.DEL k $[?(@.*)]")
    halt = wait_until(lambda: replica.info("replication").get("repl_halt"))
    assert "Valkey may have another result" in halt and "ouro-slots import --follow" in replica.log()
    with replica.raw() as c:
        assert c.cmd("JSON.GET", "k") == b'[{"a":1},2]'


def test_loaded_numbers_keep_the_digits_that_a_double_would_change(start):
    with start(ENABLED).raw() as c:
        for text, kept in [(LONG_NUMBERS, None), (b"[0.12345678901234567,9007199254740993.0,100000000000000000000]", None),
                           (b"[1.50,1E+2,-0,0.0e5,0.000001,1.2345678901234568e23]", b"[1.5,100.0,-0.0,0.0,1e-6,1.2345678901234568e23]")]:
            assert c.cmd("RESTORE", "k", 0, module_value(3, text), "REPLACE") == c.cmd("DEBUG", "RELOAD") == b"OK"
            assert c.cmd("JSON.GET", "k") == (kept or text)
        assert c.cmd("RESTORE", "k", 0, module_value(3, b"[0,123456789012345678901234,1e-400]"), "REPLACE") == b"OK"
        assert c.cmd("JSON.TYPE", "k", "$[*]") == [b"integer", b"number", b"number"] and c.cmd("JSON.NUMINCRBY", "k", "[0]", 1) == b"1"
        assert c.cmd("JSON.GET", "k", "$[?(@>1e23)]") == b"[123456789012345678901234]"
        assert c.cmd("JSON.ARRINDEX", "k", ".", "123456789012345678901234") == 1


@pytest.mark.slow
def test_an_import_keeps_long_numbers_and_verify_notices_a_rounded_one(make):
    source, target = make(0, *ENABLED), make(2, *ENABLED)
    write(source, [("RESTORE", "k", 0, module_value(3, LONG_NUMBERS))])
    with following(source, target, "--verify") as tool:
        assert "found no difference" in cut_over(tool)
    assert [text for node in target.nodes if isinstance(text := node.cmd("JSON.GET", "k"), bytes)] == [LONG_NUMBERS]
    source, target = make(0, *ENABLED), make(2, *ENABLED)
    write(source, [("RESTORE", "k", 0, module_value(3, LONG_NUMBERS))])
    with following(source, target, "--verify") as tool:
        write(target, [("JSON.SET", "k", "$", LONG_NUMBERS)])
        assert '"k" in database 0 has another value' in cut_over(tool, 1)
