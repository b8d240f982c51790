"""RDB files of versions 1 to 5, as Redis 1.2 to 2.6 wrote them, made by hand: zipmaps, ziplists, scores as text, expiry in seconds,
and before version 5 no checksum."""

import os
import struct
import time

import pytest

from harness import Error
from test_restore import TABLE

FUTURE = int(time.time()) + 100000


def string(text):
    n = len(text)
    if n < 64:
        return bytes([n]) + text
    return (struct.pack(">H", 0x4000 | n) if n < 16384 else b"\x80" + struct.pack(">I", n)) + text


def ziplist(*entries):
    """Strings, and numbers as integers of two or eight bytes."""
    body, before, tail = b"", 0, 10
    for e in entries:
        tail = 10 + len(body)
        head = bytes([before]) if before < 254 else b"\xfe" + struct.pack("<I", before)
        if isinstance(e, int):
            data = b"\xc0" + struct.pack("<h", e) if -32768 <= e < 32768 else b"\xe0" + struct.pack("<q", e)
        else:
            data = (bytes([len(e)]) if len(e) < 64 else struct.pack(">H", 0x4000 | len(e))) + e
        body += head + data
        before = len(head) + len(data)
    return struct.pack("<IIH", 11 + len(body), tail, len(entries)) + body + b"\xff"


def zipmap(pairs, spare):
    def length(text):
        return bytes([len(text)]) if len(text) < 254 else b"\xfe" + struct.pack("<I", len(text))
    out = bytes([min(len(pairs), 254)])
    for field, value in pairs:
        out += length(field) + field + length(value) + bytes([spare]) + value + b"?" * spare
    return out + b"\xff"


def intset(width, *numbers):
    return struct.pack("<II", width, len(numbers)) + b"".join(n.to_bytes(width, "little", signed=True) for n in numbers)


LONG = b"long " * 60
PAIRS = [(b"f%d" % i, b"v" * i) for i in range(300)]
KEYS = [  # name, type, payload, the command that reads it, its reply
    (b"text", 0, string(b"hello"), "GET", b"hello"),
    (b"number", 0, b"\xc1\x39\x30", "GET", b"12345"),
    (b"packed", 0, b"\xc3\x06\x40\x64\x01\x61\x61\xe0\x59\x00", "GET", b"a" * 100),     # LZF
    (b"list", 1, b"\x02" + string(b"a") + b"\xc0\x07", "LRANGE", [b"a", b"7"]),
    (b"set", 2, b"\x02" + string(b"a") + string(LONG), "SMEMBERS", [b"a", LONG]),
    (b"zset", 3, b"\x03" + string(b"m") + b"\x033.5" + string(b"i") + b"\xfe" + string(b"j") + b"\xff", "ZRANGE",
     [b"j", b"-inf", b"m", b"3.5", b"i", b"inf"]),
    (b"hash", 4, b"\x02" + string(b"f") + string(b"v") + string(b"g") + b"\xc0\x05", "HGETALL", [b"f", b"v", b"g", b"5"]),
    (b"zipmap", 9, string(zipmap([(b"f", b"v"), (b"", b"x" * 300)], 3)), "HGETALL", [b"f", b"v", b"", b"x" * 300]),
    (b"zipmap-large", 9, string(zipmap(PAIRS, 0)), "HGETALL", [w for pair in PAIRS for w in pair]),
    (b"ziplist", 10, string(ziplist(b"a", 3, b"x" * 300, -70000, b"")), "LRANGE", [b"a", b"3", b"x" * 300, b"-70000", b""]),
    (b"intset", 11, string(intset(4, -70000, 5, 70000)), "SMEMBERS", [b"-70000", b"5", b"70000"]),
    (b"zset-ziplist", 12, string(ziplist(b"a", 1, b"b", b"2.5")), "ZRANGE", [b"a", b"1", b"b", b"2.5"]),
    (b"hash-ziplist", 13, string(ziplist(b"f", b"v", b"g", 9)), "HGETALL", [b"f", b"v", b"g", b"9"]),
]
MORE = {"LRANGE": [0, -1], "ZRANGE": [0, -1, "WITHSCORES"]}


def old_file(version):
    out = b"REDIS%04d\xfe\x00" % version
    for name, kind, payload, _, _ in KEYS:
        out += bytes([kind]) + string(name) + payload
    out += b"\xfe\x03\xfd" + struct.pack("<i", FUTURE) + b"\x00" + string(b"later") + string(b"v")
    out += b"\xfd" + struct.pack("<i", 1000000000) + b"\x00" + string(b"long ago") + string(b"v") + b"\xff"
    if version >= 5:
        crc = 0
        for byte in out:
            crc = TABLE[(crc ^ byte) & 255] ^ crc >> 8
        out += crc.to_bytes(8, "little")
    return out


def put(server, version):
    with open(os.path.join(server.dir, "dump.rdb"), "wb") as f:
        f.write(old_file(version))


def in_order(command, value):
    if command == "SMEMBERS":
        return sorted(value)
    return sorted(zip(value[::2], value[1::2])) if command == "HGETALL" else value


def holds_all(c):
    for name, _, _, command, want in KEYS:
        assert in_order(command, c.cmd(command, name, *MORE.get(command, []))) == in_order(command, want), name
    assert c.cmd("DBSIZE") == len(KEYS)
    c.cmd("SELECT", 3)
    assert c.cmd("EXPIRETIME", "later") == FUTURE and c.cmd("KEYS", "*") == [b"later"]
    c.cmd("SELECT", 0)


def test_old_files_load_whole(start):
    server = start()
    with server.raw() as c:
        for version in range(1, 7):
            put(server, version)
            assert c.cmd("DEBUG", "RELOAD", "NOSAVE") == b"OK", version
            holds_all(c)
            c.cmd("FLUSHALL")
        assert c.cmd("DEBUG", "RELOAD") == b"OK"
    server.stop()
    put(server, 1)
    server.start()
    with server.raw() as c:
        holds_all(c)


@pytest.mark.ouro_only
def test_a_damaged_version_does_not_switch_the_checksum_off(start):
    server = start()
    whole = old_file(6)
    with open(os.path.join(server.dir, "dump.rdb"), "wb") as f:
        f.write(whole.replace(b"REDIS0006", b"REDIS0002"))
    with server.raw() as c:
        assert isinstance(c.cmd("DEBUG", "RELOAD", "NOSAVE"), Error)
    assert "unexpected data after the end of a version 2 file" in server.output()
