"""ouro-slots import reads large values in pieces, and never combines pieces of different states."""

import os

import pytest

from harness import Error
from slots_tool import slots
from test_slots_import import cut_over, following
from test_slots_import_modules import mock_of
from test_slots_import_sources import NEWER, OURO, REDIS70, add_replica, await_target, dumps, number
from transfer_harness import FAR, address, contents, make_fixture, write  # noqa: F401

pytestmark = pytest.mark.ouro_only
ELEMENTS = [b"\0\r\n%d" % i + os.urandom(5000) for i in range(1000)]
PAIRS = [word for i, element in enumerate(ELEMENTS) for word in (b"\xff%d" % i, element)]
SCORES = ["-inf", "inf", "1e-300", *(repr(i / 7) for i in range(997))]
LIST = ("RPUSH", "list", *ELEMENTS, "", 7)
STREAM = [*(("XADD", "stream", f"{i + 1}-{2 ** 64 - 1}", "f", e, "f", i) for i, e in enumerate(ELEMENTS)),
          ("XGROUP", "CREATE", "stream", b"busy\0", 0), ("XGROUP", "CREATE", "stream", "idle", "$"),
          ("XGROUP", "CREATECONSUMER", "stream", "idle", "new"),
          *(("XREADGROUP", "GROUP", b"busy\0", name, "COUNT", 150, "STREAMS", "stream", ">") for name in "ab"),
          ("XDEL", "stream", f"5-{2 ** 64 - 1}", f"1000-{2 ** 64 - 1}")]
VALUES = [("SET", "string", os.urandom(5 << 20), "PXAT", FAR), LIST, ("SADD", "set", *ELEMENTS, 7), ("HSET", "hash", *PAIRS),
          ("ZADD", "zset", *(word for pair in zip(SCORES, ELEMENTS) for word in pair)), *STREAM]


def details(servers):
    """What `contents` omits or formats differently, apart from the times of deliveries."""
    node = servers.nodes[0]
    info = node.cmd("XINFO", "STREAM", "stream")
    info = dict(zip(info[::2], info[1::2]))
    return ([info[name] for name in (b"last-generated-id", b"max-deleted-entry-id", b"entries-added")],
            [group[:10] for group in node.cmd("XINFO", "GROUPS", "stream")],
            [row[:2] + row[3:] for row in node.cmd("XPENDING", "stream", b"busy\0", "-", "+", 1000)],
            [float(score) for score in node.cmd("ZRANGE", "zset", 0, -1, "WITHSCORES")[1::2]])


def values(servers):
    return {name: (value[1][::2] if name == (0, b"zset") else value) for name, value in contents(servers).items()}


@pytest.mark.parametrize("program", [REDIS70, *NEWER, OURO])
def test_large_values_are_copied_and_compared_without_dump(make, program):
    source, target = make(program=program), make()
    node, ttls = source.nodes[0], ("HPEXPIRETIME", "hash", "FIELDS", 3, *PAIRS[0:6:2])
    write(source, VALUES)
    has_field_ttls = not isinstance(node.raw().cmd("HPEXPIREAT", "hash", FAR, "FIELDS", 1, PAIRS[2]), Error)
    command = ["import", address(source), address(target)]
    assert "DUMP" not in slots(*command, "--scan") + slots(*command, "--verify")
    assert dumps(node) == dumps(target.nodes[0]) == 0
    assert values(target) == values(source) and details(target) == details(source)
    assert target.nodes[0].cmd(*ttls) == [-1, FAR if has_field_ttls else -1, -1]
    write(target, [("SETRANGE", "string", 3 << 20, "other"), ("LSET", "list", 900, 1), ("SREM", "set", 7), ("ZINCRBY", "zset", 1, ELEMENTS[9]),
                   ("HPEXPIREAT", "hash", FAR + 1, "FIELDS", 1, PAIRS[2]), ("XACK", "stream", b"busy\0", f"290-{2 ** 64 - 1}")])
    assert "differences: 6" in slots(*command, "--verify", code=1)


@pytest.mark.parametrize("program", [REDIS70, OURO])
def test_a_follower_fetches_a_large_value_from_a_replica_in_pieces(make, program):
    source, target = make(0, "--repl-diskless-sync-delay", "0", program=program), make()
    replica = add_replica(make, source, program)
    write(source, [LIST])
    with following(replica, target, "--verify") as tool:
        write(source, [("COPY", "list", "copy"), ("RPUSH", "list", 1)])
        await_target(source, target, tool)
        write(source, [("RPUSH", "copy", 2), ("RENAME", "copy", "moved")])
        assert "DUMP" not in cut_over(tool)
    assert contents(target) == contents(source) and dumps(replica.nodes[0]) <= 3  # for the small key of await_target


@pytest.mark.parametrize("program", [REDIS70, OURO])
@pytest.mark.parametrize("data, trigger, change", [
    ([LIST], b"LRANGE", ("LMOVE", "list", "list", "LEFT", "RIGHT")),
    (STREAM, b"XPENDING", ("XAUTOCLAIM", "stream", b"busy\0", "b", 0, 0, "COUNT", 100, "JUSTID"))], ids=["list", "groups"])
def test_a_value_that_changes_between_two_pieces_is_read_again(make, program, data, trigger, change):
    source, target, pieces = make(program=program), make(), []
    write(source, data)

    def before(words):
        if words[0] == trigger:
            pieces.append(words)
            if len(pieces) == 2:
                write(source, [change])
    with mock_of(source, before=before) as mock:
        assert "DUMP" not in slots("import", mock, address(target), "--scan", "--match", change[1])
    assert len(pieces) > 2
    slots("import", address(source), address(target), "--verify", "--match", change[1])


def test_a_value_that_keeps_changing_is_read_with_dump_and_a_warning(make):
    source, target = make(), make()
    write(source, [LIST])

    def before(words):
        if words[:3] == [b"LRANGE", b"list", b"1"]:
            write(source, [("LMOVE", "list", "list", "LEFT", "RIGHT")])
    with mock_of(source, before=before) as mock:
        assert "it keeps changing" in slots("import", mock, address(target), "--scan", "--match", "list")
    assert contents(target)[0, b"list"] == contents(source)[0, b"list"]


@pytest.mark.parametrize("program, denied", [pytest.param(*REDIS70.values, "exec", marks=REDIS70.marks), (None, "exec"), (None, "watch"),
                                             (None, "hpexpiretime")])
def test_a_user_who_may_not_read_pieces_gets_dump_and_a_warning(make, program, denied):
    source, target = make(program=program), make()
    write(source, [("HSET", "hash", *PAIRS), ("SET", "small", 1), ("ACL", "SETUSER", "default", "-" + denied)])
    assert '"hash" in database 0 with DUMP' in slots("import", address(source), address(target), "--scan")
    assert contents(target) == contents(source)


@pytest.mark.parametrize("program", [REDIS70, OURO])
@pytest.mark.parametrize("policy, free", [("allkeys-lru", 1 << 20), ("noeviction", -100000)])
def test_a_value_that_exceeds_the_free_memory_is_read_in_pieces(make, program, policy, free):
    source, target = make(0, "--maxmemory-policy", policy, program=program), make()
    node = source.nodes[0]
    write(source, [("RPUSH", "list", *ELEMENTS[:500])])
    node.config_set("maxmemory", number(node, "used_memory") + free)
    slots("import", address(source), address(target), "--scan")
    assert dumps(node) == number(node, "evicted_keys") == 0 and target.nodes[0].cmd("LRANGE", "list", 0, -1) == ELEMENTS[:500]
