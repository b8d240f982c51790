"""Splits an uncompressed RDB file of version 11 or 12 into its keys, so that two files can be compared exactly, whatever the
order of their keys. Unlike loading the files, this also compares expired keys and fields."""

import io

FUNCTION, IDLE, FREQ, AUX, RESIZEDB, EXPIRY, SELECTDB, END = 245, 248, 249, 250, 251, 252, 254, 255
# In a layout, S is a string, L is a length, a number is that many bytes, and a list is a count followed by that many items.
S, L = "string", "length"
GROUP = [S, L, L, L, [16, 8, L], [S, 8, 8, [16]]]
LAYOUTS = {0: (S,), 2: ([S],), 4: ([S, S],), 5: ([S, 8],), 11: (S,), 16: (S,), 17: (S,), 18: ([L, S],), 20: (S,),
           21: ([S, S], *[L] * 8, GROUP), 24: (8, [L, S, S]), 25: (8, S),
           FUNCTION: (S,), IDLE: (L,), FREQ: (1,), AUX: (S, S), RESIZEDB: (L, L), EXPIRY: (8,), SELECTDB: (L,)}


def length(f):
    """For a string that is stored as an integer, this returns the size of the integer."""
    first = f.read(1)[0]
    if first < 0x80:
        return first if first < 0x40 else (first & 0x3f) << 8 | f.read(1)[0]
    return int.from_bytes(f.read(4 if first == 0x80 else 8), "big") if first < 0xc0 else (1, 2, 4)[first - 0xc0]


def read(f, layout):
    return [f.read(length(f)) if part is S else length(f) if part is L else f.read(part) if isinstance(part, int) else
            [read(f, part) for _ in range(length(f))] for part in layout]


def records(data):
    """Returns a dictionary of the keys, functions and database sizes. Access times and auxiliary fields are left out."""
    f = io.BytesIO(data)
    found, db, expiry = {"version": f.read(9)}, None, None
    while (kind := f.read(1)[0]) != END:
        key = read(f, [S])[0] if kind < FUNCTION else None
        value = read(f, LAYOUTS[kind])
        if key is not None:
            assert (db, key) not in found, "%r is in database %d twice" % (key, db)
            found[db, key], expiry = (kind, expiry, value), None
        elif kind == SELECTDB:
            db = value[0]
        elif kind == EXPIRY:
            expiry = value[0]
        elif kind in (FUNCTION, RESIZEDB):
            found.setdefault((kind, db), []).append(value)
    assert len(f.read()) == 8
    return found
