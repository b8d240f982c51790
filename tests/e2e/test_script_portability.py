"""Scripts whose result would depend on the processor if it were left to C. The expected replies are those of Redis on x86-64.
tests/arm64/run runs this file against the arm64 build too."""

import re
from pathlib import Path

import pytest

SMALLEST = b"-9223372036854775808"
SIGN_BIT = b"8000000000000000"

RESULTS = [
    ("cjson.encode({[1700000000000] = 'a'})", b'{"1700000000000":"a"}'),
    ("cjson.encode({{1, 2, [2^31] = {3}}, 'x'})", b'[{"1":1,"2":2,"2147483648":[3]},"x"]'),
    ("cjson.encode({[2^31] = 1, [5] = 2})", b"[null,null,null,null,2]"),
    ("(function() local j = cjson.new() j.encode_sparse_array(false, 0) return j.encode({[2^31] = 1}) end)()", b'{"2147483648":1}'),
    ("{cjson.new().encode_sparse_array(true, math.huge, 1e30)}", [1, 0, 0]),
    ("string.format('%08x %X %o %u', bit.bnot(0), -255, -1, -2)", b"ffffffffffffffff FFFFFFFFFFFFFF01 1777777777777777777777 18446744073709551614"),
    ("string.format('%%|%s|%-#20x|%.18x|%5.1f|%x\\0.', 'a', -1.5, '-2', 2.25, -0.5)", b"%|a|0xffffffffffffffff  |00fffffffffffffffe|  2.2|0\0."),
    ("string.format('%d %i %d %d', 1e30, math.huge, -1e30, 0/0)", b" ".join([SMALLEST] * 4)),
    ("string.format('%x %x %x %x %x', 2^63, 0/0, -1e30, 2^64, math.huge)", b" ".join([SIGN_BIT] * 3) + b" 0 0"),
    ("string.format('%c%c|', 65, 2^32 + 65)", b"A|"),
    ("select(2, pcall(string.format, '%x %x', -1))", b"bad argument #3 to '?' (no value)"),
    ("select(2, pcall(string.format, '%x %100x', -1, -1))", b"invalid format (width or precision too long)"),
    ("{('abc'):sub(1, math.huge), ('abc'):sub(1e30), ('abc'):byte(1, 1e30)}", [b"", b"abc"]),
    ("{('abc'):find('b', math.huge)}", [2, 2]),
    ("{('aaa'):gsub('a', 'b', math.huge)}", [b"aaa", 0]),
    ("{unpack({[0] = 'zero', [-1] = 'below'}, math.huge, math.huge)}", [b"zero"]),
    ("math.ldexp(8, 1e30)", 8),
    ("struct.pack('>i8i8i8i8', 2^63, 0/0, -1e30, 1e30)", (b"\x80" + bytes(7)) * 3 + bytes(8)),
    ("select(2, pcall(redis.set_repl, 0/0))", b"Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."),
    ("select(2, pcall(redis.log, 0/0, 'text'))", b"Invalid debug level."),
    ("{1e30, -1e30, 0/0}", [-2**63] * 3),
    ("{bit.tobit(2^40 + 5), bit.lshift(1, 33), bit.arshift(-8, 65), bit.tobit(1e30)}", [5, 2, -4, 966823194]),
    ("cmsgpack.pack(2^63, 1e30, '\\200')", b"\xca\x5f\0\0\0\xcb\x46\x29\x3e\x59\x39\xa0\x8c\xea\xa1\xc8"),
    ("{cjson.decode(cjson.encode('\\200\\255')), ('\\200'):byte(), ('\\200' < 'a') and 1 or 0}", [b"\xc8\xff", 200, 0]),
]


@pytest.mark.parametrize("call, reply", RESULTS, ids=[call[:40] for call, _ in RESULTS])
def test_the_result_does_not_depend_on_the_processor(raw, call, reply):
    assert raw.cmd("EVAL", "return " + call, 0) == reply


# Each value hides a huge array where a simple estimate of its size would not look.
@pytest.mark.parametrize("prepare", [
    "j.encode_sparse_array(false, 0) j.encode_max_depth(9000) t = {[2^30] = 1} for i = 1, 5000 do t = {t} end",
    "j.encode_sparse_array(false, 0) t = setmetatable({[2^30] = 1}, {})",
    "j.encode_sparse_array(false, 0) t = {{[2^31] = 1}, {[2^31 - 1] = 1}}",
], ids=["deep", "metatable", "behind a large key"])
def test_no_value_gets_around_the_size_limit_of_cjson(raw, prepare):
    assert "text too large" in raw.cmd("EVAL", "local j, t = cjson.new() %s return j.encode(t)" % prepare, 0)


def test_an_unusual_value_is_subject_to_the_memory_limit(start):
    script = "local t = {[2^31] = ('x'):rep(1000)} for i = 1, 60 do t = {t, t} end return cjson.encode(t)"
    with start(["--lua-memory-limit", "2mb"]).raw() as c:
        assert "not enough memory" in c.cmd("EVAL", script, 0)


@pytest.mark.parametrize("value", ["{[4e7] = 1}", "(function() local t = {} for i = 1, 800 do t[i] = {[5e4] = 1} end return t end)()"],
                         ids=["one array", "many arrays"])
def test_the_holes_of_sparse_arrays_are_encoded_in_steps(start, value):
    """Each step checks for SCRIPT KILL and for the memory limit. In one call, cjson would first write 200 MB."""
    server = start(["--lua-memory-limit", "2mb"])

    def peak_kb():
        return int(re.search(r"VmHWM:\s*(\d+)", Path("/proc/%d/status" % server.process.pid).read_text())[1])

    prepare = "local j = cjson.new() j.encode_sparse_array(false, 0) "
    with server.raw(timeout=60) as c:
        assert c.cmd("EVAL", prepare + "return j.encode({[110000] = 1})", 0) == b"[" + b"null," * 109999 + b"1]"
        before = peak_kb()
        assert "not enough memory" in c.cmd("EVAL", prepare + "return j.encode(%s)" % value, 0)
    assert peak_kb() - before < 100_000
