"""The JSON commands and file formats against recordings of Redis and Valkey (tests/vectors/json)."""

import json
import os
import re
import shutil

import pytest

from harness import Error, Server, encode, plain, resp
from json_harness import CASES, DUMPS, ENABLED, VECTORS, documents_before, raw_bytes, request_of, setup_of, unordered
from replication_harness import FAST, REDIS, RawReplica, Redis, linked, of_master
from test_restore import sealed
from transfer_harness import pipeline

pytestmark = pytest.mark.ouro_only
# Applications match these parts of errors. The rest of their text is free.
MATCHED = ["wrong Redis type", "ERR Path does not exist", "ERR new objects must be created at the root", "Err wrong static path",
           "ERR could not perform this operation on a key that doesn't exist", "ERR wrong number of arguments",
           "WRONGTYPE Operation against"]
# The differences from Redis 8.6 that docs/reference/json.md lists.
AS_VALKEY = {"$.nums[-8]", "$.items[?(@.cost>1e1)].id", "$.\xc3\xa9", ".\xc3\xa9", '$["\\u00e9"]', '$["l\\nf"]', "$.a@b", "$[1,1]"}
REPEATED_INDEX = {"resp2": "$3\r\n[2]\r\n", "resp3": "*1\r\n:2\r\n", "after": {"k": "[2,2]"}}


def expected(case):
    """Returns the case with the results that Ouro must have."""
    request, newer = case["request"], case.get("redis-8.10", {})
    path = request[2] if len(request) > 2 else ""
    refused = {"resp2": "-ERR\r\n", "resp3": "-ERR\r\n", "after": {}, "events": [], "stream": False}
    if "quirk" in case:
        return {**case, "after": {}}
    if "=~" in path or "FORMAT" in request or request[0] == "JSON.NUMPOWBY" or "numeric overflow" in newer.get("resp2", ""):
        return {**case, **refused}
    if request[0] == "JSON.MSET" and newer.get("resp2") == "$-1\r\n":
        return {**case, "resp2": newer["resp2"]}
    if "FPHA" in request:
        return {**case, **newer, "events": ["json.set k"], "stream": True}
    if path == "$[0,0]":
        return {**case, **REPEATED_INDEX}
    return {**case, **case["valkey"]} if path in AS_VALKEY else case


def assert_same_reply(frame, case, protocol):
    wanted = raw_bytes(case.get("resp3", case["resp2"]) if protocol == 3 else case["resp2"])
    if protocol == 3:
        wanted = re.sub(rb"[$*]-1\r\n", b"_\r\n", wanted)
    if wanted.startswith(b"-"):
        assert frame.startswith(b"-") and all(part.encode() in frame for part in MATCHED if part.encode() in wanted)
    elif case.get("unordered"):
        assert unordered(plain(resp.parse(frame)[0])) == unordered(plain(resp.parse(wanted)[0]))
    else:
        assert frame == wanted


def read_documents(c):
    replies = pipeline(c, [("JSON.GET", key) for key in "kjx"])
    return dict(zip("kjx", ('"(not JSON)"' if isinstance(reply, Error) else reply for reply in replies)))


def documents_after(before, results):
    after = {**before, **results.get("after", {})}
    return {key: '"(not JSON)"' if text == "(not JSON)" else text for key, text in after.items()}


def each(function, documents):
    return {key: function(text) for key, text in documents.items()}


def until_marker(read, is_marker):
    items = []
    while not is_marker(item := read()):
        items.append(item)
    return items


@pytest.mark.parametrize("protocol", [2, 3])
def test_every_recorded_request_has_the_recorded_results(start, protocol):
    server = start([*ENABLED, *FAST, "--notify-keyspace-events", "EA", "--repl-ping-replica-period", 3600])
    failures, replica = [], RawReplica(server)
    with server.raw() as c, server.raw() as listener:
        c.cmd("HELLO", protocol)
        listener.cmd("PSUBSCRIBE", "*")

        def traces():
            c.cmd("PUBLISH", "marker", "")
            events = until_marker(listener.read, lambda message: message[2] == b"marker")
            commands = until_marker(replica.c.read, lambda command: command[0] == b"PUBLISH")
            return ["%s %s" % (event[2].decode().split(":")[1], event[3].decode()) for event in events], commands

        for case in map(expected, CASES):
            pipeline(c, setup_of(case))
            before, _ = read_documents(c), traces()
            c.send(encode(request_of(case)))
            frame, (events, commands) = c.read_frame(), traces()
            try:
                assert_same_reply(frame, case, protocol)
                assert each(unordered, read_documents(c)) == each(unordered, documents_after(before, case))
                assert events == case.get("events", [])
                if case["group"] != "keys":
                    assert commands == [request_of(case)] * case.get("stream", False)
            except AssertionError as error:
                failures.append("%s on %.40s: %s" % (case["request"], case["doc"], str(error)[:300]))
    replica.close()
    assert len(CASES) == 1231 and not failures, "\n".join(failures)


@pytest.mark.slow
@pytest.mark.parametrize("dialect, program", [("redis", REDIS), ("valkey", os.environ.get("VALKEY91"))], ids=["redis", "valkey"])
def test_a_replica_either_has_the_result_of_its_master_or_reports_a_failure(start, dialect, program):
    """The masters have no JSON module, so DEBUG REPLICATE sends what they would have replicated."""
    if not program:
        pytest.skip("that server is not installed")
    master = Redis(program=program).start()
    try:
        replica = start([*ENABLED, *of_master(master.port), "--replica-on-unknown-command", "ignore"])
        linked(replica)
        applied, refused, wrong = 0, 0, []
        with master.raw() as m, replica.raw() as c:
            for case in CASES:
                results = {**case, **case.get(dialect, {})}
                if results["resp2"][0] == "-" or not (results.get("after") or results.get("stream")) or case["group"] == "keys":
                    continue
                failed_before = replica.info("replication").get("slave_failed_commands")
                pipeline(m, [*(("DEBUG", "REPLICATE", *command) for command in [*setup_of(case), request_of(case)]),
                             ("SET", "last", applied + refused), ("WAIT", 1, 20000)])
                has_failed = replica.info("replication").get("slave_failed_commands") != failed_before
                applied, refused = applied + (not has_failed), refused + has_failed
                wanted = documents_after(documents_before(case), {} if has_failed else results)
                if each(by_value, read_documents(c)) != each(by_value, wanted):
                    wrong.append((case["request"], case["doc"], read_documents(c)["k"], wanted["k"]))
        print(applied, "applied and", refused, "refused")
        assert not wrong and refused and applied > 3 * refused
    finally:
        master.finish()


def by_value(text):
    """Valkey keeps the spelling of a number."""
    text = text.decode("latin-1") if isinstance(text, bytes) else text
    return text and [json.loads(text)]


def assert_has_value(c, dump):
    text, wanted = c.cmd("JSON.GET", dump["key"]), dump["value"]
    if dump["key"].startswith("fpha"):     # Redis prints fewer digits than the stored value has.
        assert json.loads(text) == pytest.approx(json.loads(wanted), rel=0.002)
    else:
        assert by_value(text) == by_value(wanted) and (dump["server"] == "valkey" or text == raw_bytes(wanted))


def test_every_recorded_payload_loads_and_is_written_as_version_3(start):
    with start(ENABLED).raw() as c:
        for dump in DUMPS:
            assert c.cmd("RESTORE", dump["key"], 0, bytes.fromhex(dump["dump"]), "REPLACE") == b"OK"
            assert_has_value(c, dump)
            ours = c.cmd("DUMP", dump["key"])
            assert ours.startswith(bytes.fromhex("078145e25238df912c0305")) and ours[-11] == 0
            if dump["server"] == "redis-8.6" and len(dump["value"]) <= 20:     # Longer texts can be compressed differently.
                assert ours[:-10] == bytes.fromhex(dump["dump"])[:-10]
    assert len(DUMPS) == 88


@pytest.mark.parametrize("skips", ["no", "yes"])
@pytest.mark.parametrize("writer", ["redis-8.6", "redis-8.8", "valkey"])
def test_every_recorded_file_loads_even_without_json_enabled(writer, skips):
    server = Server(["--rdb-skip-unsupported-keys", skips])
    shutil.copy(VECTORS / (writer + ".rdb"), os.path.join(server.dir, "dump.rdb"))
    try:
        with server.start().raw() as c:
            dumps = [dump for dump in DUMPS if dump["server"] == writer]
            assert (c.cmd("DBSIZE"), c.cmd("TYPE", "plain")) == (len(dumps) + 1, b"string") and c.cmd("TTL", "shop") > 0
            server.config_set("json-enabled", "yes")
            for dump in dumps:
                assert_has_value(c, dump)
    finally:
        server.finish()


def module_value(version, contents, end=b"\0"):
    return sealed(bytes.fromhex("078145e25238df912c") + bytes([version, 5, 0x80]) + len(contents).to_bytes(4, "big") + contents + end)


def test_damaged_payloads_and_other_versions_are_rejected(start):
    cbor = [b"", b"\x82\x01", b"\x01\x01", b"\x9f\xff", b"\xa1\x01\x01", b"\x61\xff", b"\xf9\x7c\x00", b"\xf7", b"\xd8\x4d\x41\x00",
            b"\x9b" + b"\xff" * 8, b"\x81" * 257 + b"\x01"]
    payloads = [*(module_value(3, text) for text in (b"", b"{", b"1 2", b"[" * 257 + b"]" * 257)), module_value(3, b"1", b"\x05"),
                *(module_value(4, data) for data in cbor), *(module_value(version, b"1") for version in (0, 2, 5))]
    with start(ENABLED).raw() as c:
        assert [payload for payload in payloads if not isinstance(c.cmd("RESTORE", "k", 0, payload), Error)] == []
        for key, text in ("deep", b"[" * 256 + b"]" * 256), ("from valkey", b'"\xff"'):
            assert c.cmd("RESTORE", key, 0, module_value(3, text)) == b"OK" and c.cmd("JSON.GET", key) == text
