"""Random requests for test_release_differential.py.

Each family is a function that takes a random source and returns one episode: requests that begin on an empty server.
A request is a list of arguments, or bytes that are sent as they are. Replies never influence the requests.
"""

import struct

import harness  # noqa: F401 (It puts tests/differential on the module path.)
from gen import values
from gen.dsl import Template

CLIENT_ID = 100     # of the connection that sends the requests


def lines(text):
    return [line.encode().split() for line in text.replace("\n", ";").split(";") if line.strip()]


def words(text):
    return text.encode().split()


def some(rng, pool, most):
    return [rng.choice(pool) for _ in range(rng.randint(0, most))]


# ---- Options ----

class Syntax:
    """A command as templates of gen/dsl.py. `usual` options are in most requests, so that many requests are valid."""

    def __init__(self, head, options, usual="", tail=""):
        self.head, self.tail = Template(head), tail and Template(tail)
        self.usual = [Template(text) for text in usual.split(";") if text]
        self.options = [Template(text) for text in options.split(";")] + self.usual

    def request(self, rng):
        chosen = [option for option in self.usual if rng.random() < 0.85] + some(rng, self.options, rng.choice([1, 2, 3, 6]))
        rng.shuffle(chosen)
        head = self.head.expand(rng)
        rest = [word for option in chosen for word in option.expand(rng)] + (self.tail.expand(rng) if self.tail else [])
        while rest and rng.random() < 0.25:
            self.damage(rng, rest)
        return head + rest

    def damage(self, rng, args):
        at, keyword = rng.randrange(len(args)), rng.choice(self.options).expand(rng)[0]
        kind = rng.randrange(7)
        if kind == 0:
            del args[at:]
        elif kind == 1:
            del args[at]
        elif kind == 2:
            args[at] = rng.choice([args[at][:-1], args[at] + b"s", args[at] + b"\0", args[at] + b"\0x", b""])
        elif kind == 3:
            args[at] = keyword
        elif kind == 4:
            args.append(keyword)
        elif kind == 5:
            args[at] = values.extreme(rng)
        else:
            args.insert(at, values.junk(rng))


SORT = "ASC;DESC;ALPHA;LIMIT {i} {int};BY (w_*|h_*->f|nosort|store);GET (#|w_*|h_*->f|store|limit);STORE (d1|d2|by|store)"
GEO = "WITHDIST;WITHHASH;WITHCOORD;ANY;ASC;DESC;COUNT {count};STORE (d1|store);STOREDIST (d2|storedist);STOREDIST"
GEO_FROM, GEO_BY = "(FROMMEMBER {mem}|FROMLONLAT {lon} {lat})", "(BYRADIUS {radius} {unit}|BYBOX {radius} {radius} {unit})"
POLYGON = "BYPOLYGON (3|3|3|3|2|4|{int}) {lon} {lat} 10 35 20 45"
RANGE = "WITHSCORES;LIMIT {i} (-1|{i}|{int});REV;BYLEX;BYSCORE"
TRIM = "LIMIT (0|2|{count});NOMKSTREAM;KEEPREF;DELREF;ACKED;IDMP p m;IDMPAUTO p;MAXLEN (~|=)"
THRESHOLD = "(MAXLEN [~|=] (9|{count})|MAXLEN ~ {count}|MINID [~|=] {xid}|MINID ~ {i})"
READ = "COUNT {int};BLOCK {int};NOACK;CLAIM (0|{int});GROUP (cg1|streams) (alice|streams);STREAMS x1 0"
STREAMS = "STREAMS (x1 (0|>|$|+|{xid})|x1 x2 (0 0|> >)|x1 >|streams 0|nokey 0)"
BITS = "GET {btype} {boff};SET {btype} {boff} {int};INCRBY {btype} {boff} {int};OVERFLOW (WRAP|SAT|FAIL|get)"
CLAIM = "FORCE;JUSTID;IDLE {int};TIME (1600000000000|{pat});RETRYCOUNT {int};LASTID {xid}"

SYNTAXES = [
    Syntax("(SORT|SORT_RO) (l1|l1|t1|z1|s1|nokey)", SORT),
    Syntax("(GEOSEARCH|GEOSEARCHSTORE d1) (g1|g1|g1|s1|nokey)", f"{GEO};{POLYGON};{GEO_FROM};{GEO_BY}", f"{GEO_FROM};{GEO_BY}"),
    Syntax("(GEOSEARCH|GEOSEARCHSTORE d1) g1", f"{GEO};{GEO_FROM};{GEO_BY}", POLYGON),
    Syntax("(GEORADIUS|GEORADIUS_RO) (g1|g1|nokey) {lon} {lat} {radius} (km|{unit})", f"{GEO};{GEO_BY}"),
    Syntax("(GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO) (g1|g1|nokey) {mem} {radius} (km|{unit})", f"{GEO};{GEO_FROM}"),
    Syntax("ZADD (z1|z2|z2|s1)", "NX;XX;GT;LT;CH;INCR", tail="{score} {mem} [{score} {mem}]"),
    Syntax("(ZRANGE|ZRANGESTORE d1) (z1|q1) (0 -1|{i} {i}|{sbound} {sbound}|{lbound} {lbound})", RANGE),
    Syntax("(ZRANGEBYSCORE z1 {sbound} {sbound}|ZREVRANGEBYSCORE z1 9 0|ZREVRANGE z1 {i} {i})", RANGE),
    Syntax("(ZRANGEBYLEX|ZREVRANGEBYLEX) q1 {lbound} {lbound}", RANGE),
    Syntax("(ZREMRANGEBYRANK z2 {i} {i}|ZREMRANGEBYSCORE z2 {sbound} {sbound}|ZREMRANGEBYLEX q1 {lbound} {lbound})", RANGE),
    Syntax("XADD (x2|x2|x3|s1)", TRIM, THRESHOLD, "(*|*|1700000000000-*|{xid}) f v [g w]"),
    Syntax("XADD x2", TRIM, tail="(*|*|*|5-*|1-1-*|-*) (f|maxlen) (v|1)"),
    Syntax("XTRIM (x1|x2|x2|s1|nokey)", TRIM, THRESHOLD),
    Syntax("XCLAIM (x1|x1|x1|nokey) (cg1|cg1|cg1|nogroup) {consumer} (0|0|{int}) (1-1|2-1|{xid})+", CLAIM),
    Syntax("XAUTOCLAIM x1 cg1 {consumer} (0|0|{int}) (0|{rid})", "JUSTID;COUNT {count};COUNT {int};FORCE"),
    Syntax("XREAD", READ, tail=STREAMS),
    Syntax("XREADGROUP", READ, "GROUP (cg1|cg1|{cg}) {consumer}", STREAMS),
    Syntax("XPENDING (x1|x1|x1|s1|nokey) (cg1|{cg})", "IDLE (0|{int})", tail="(-|{rid}) (+|{rid}) {count} [{consumer}]"),
    Syntax("XPENDING x1 cg1", "IDLE {int};- + 10;alice;{rid}"),
    Syntax("(BITFIELD|BITFIELD_RO) (b1|b1|l1|nokey)", BITS),
    Syntax("CLIENT TRACKING (ON|ON|ON|OFF|maybe)", f"BCAST;OPTIN;OPTOUT;NOLOOP;PREFIX (a|ab|b|bcast);REDIRECT ({CLIENT_ID}|0|-1|9999|x)"),
]

OPTIONS_DATA = lines("""RPUSH l1 3 1 2 10 1;SADD t1 3 1 2;ZADD z1 1 1 2 2 3 3 4 m4;ZADD q1 0 a 0 b 0 c 0 foo;SET s1 v;SET b1 abcdefgh
    MSET w_1 3 w_2 1 w_3 2;HSET h_1 f 9;HSET h_2 f 8;GEOADD g1 13 38 m1 15 37.5 m2 18 44 m3 11 41 m4 15.01 37.5 m5
    XADD x1 1-1 a 1;XADD x1 2-1 a 2;XADD x1 3-1 a 3;XADD x1 4-1 a 4;XADD x1 9-1 a 5;XADD x2 1-1 a 1;XADD x2 2-1 a 1
    XGROUP CREATE x1 cg1 0;XGROUP CREATE x2 cg1 0;XREADGROUP GROUP cg1 alice COUNT 3 STREAMS x1 x2 > >
    CONFIG SET stream-node-max-entries 2;ACL SETUSER few reset on nopass +@all %R~[blgxz]1 %W~d1 ~[tz]2""")
OPTIONS_STATE = lines("XINFO STREAM x1 FULL;XINFO STREAM x2 FULL;OBJECT ENCODING d1;OBJECT ENCODING z1;DEBUG DIGEST")
IN_SCRIPT = [b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0"]


def options(rng):
    out = list(OPTIONS_DATA)
    for _ in range(150):
        request, way = rng.choice(SYNTAXES).request(rng), rng.random()
        if request[0].upper() == b"CLIENT":
            out += [request] + lines("CLIENT TRACKINGINFO" + ";CLIENT TRACKING OFF" * (way < 0.6))
        elif way < 0.1:
            out.append(IN_SCRIPT + request)
        elif b"BLOCK" in map(bytes.upper, request):
            out += [[b"MULTI"], request, [b"EXEC"]]
        elif way < 0.2:
            out += [words("AUTH few x"), request, words("AUTH default x")]
        else:
            out.append(request)
    return out + OPTIONS_STATE


def keys(rng):
    asks = lines("COMMAND GETKEYS;COMMAND GETKEYSANDFLAGS;COMMAND GETKEYSANDFLAGS;ACL DRYRUN few")
    return OPTIONS_DATA[-1:] + [rng.choice(asks) + rng.choice(SYNTAXES + SYNTAXES[:1] * 4).request(rng) for _ in range(200)]


def failover(rng):
    """The server has no replica, so no request starts a failover."""
    syntax = Syntax("FAILOVER", "TO (127.0.0.1|abort) (1|{int});TIMEOUT {int};FORCE;ABORT")
    return [syntax.request(rng) for _ in range(100)]


def sort_in_cluster(rng):
    syntax = Syntax("(SORT|SORT_RO) l1", SORT.replace("d1|d2", "l1|l1"))
    return lines("RPUSH l1 3 1 2") + [syntax.request(rng) for _ in range(100)] + lines("DEBUG DIGEST")


# ---- ACL rules and glob patterns ----

ACL_TARGETS = words("""@all @read @write @admin @dangerous @string @connection @slow @FAST @keyspace @pubsub @json @nosuch @
    get GET set select ping echo debug config config|get CONFIG|SET config|nosuch config|get|x client client|id client|getname
    object object|encoding acl acl|whoami select|0 select|1 SELECT|0 echo|a echo|A echo|a|b get|k1 get| |get debug|digest
    publish sort auth eval nosuch nosuch|x json.get""") + [b"", b"echo|a b"]
ACL_WORDS = words("""allcommands nocommands allkeys resetkeys allchannels resetchannels clearselectors reset on nopass ~* ~k* ~k1
    %R~k* %W~k? %RW~j* %X~k &* &c* &c1 db=0 db=0,1 alldbs ( ) () (( ))""") + [b""]
ACL_PROBES = lines("""GET k1;GET j1;SET k1 v;SET k2 v GET;SELECT 0;SELECT 1;SELECT 2;PING;ECHO a;ECHO A;ECHO b;ECHO a|b;DEBUG DIGEST
    CONFIG GET appendonly;CONFIG SET appendonly no;CLIENT ID;CLIENT GETNAME;OBJECT ENCODING k1;OBJECT FREQ k1;ACL WHOAMI
    PUBLISH c1 m;PUBLISH d m;SORT k3 BY w_*;SORT k3 STORE j3;DEL k1 j1;STRLEN k1;EVAL return(1) 0;AUTH u x""")


def acl_rule(rng):
    if rng.random() < 0.3:
        return rng.choice(ACL_WORDS)
    return rng.choice([b"+", b"+", b"-"]) + rng.choice(ACL_TARGETS)


def acl_rules(rng):
    rules = [acl_rule(rng) for _ in range(rng.choice([1, 1, 1, 2, 3, 5]))]
    if rng.random() < 0.2:
        selector = [acl_rule(rng) for _ in range(rng.randint(1, 3))]
        selector[0] = rng.choice([b"(", b"(", b"( "]) + selector[0]
        selector[-1] += rng.choice([b")"] * 8 + [b" )", b""])
        at = rng.randint(0, len(rules))
        rules[at:at] = [b" ".join(selector)] if rng.random() < 0.4 else selector
    return rules


def acl(rng):
    out = lines("ACL DELUSER u;ACL SETUSER u on nopass")
    for _ in range(25):
        out += [words("ACL SETUSER u") + acl_rules(rng), rng.choice(lines("ACL LIST;ACL GETUSER u"))]
        out += [words("ACL DRYRUN u") + probe for probe in some(rng, ACL_PROBES, 10)]
        if rng.random() < 0.3:
            change = [words("ACL SETUSER u") + acl_rules(rng)]
            out += [words("AUTH u x"), *some(rng, ACL_PROBES, 4), *change, *some(rng, ACL_PROBES, 4), [b"RESET"]]
    return out


GLOB_PARTS = words(r"a b c z A Z - - ] ] [ [ [^ ^ ! \ \] \- * ? a-c c-a A-z [a-c] [^b] []") + [b"\xe9", b"\x80-\xff", b"a-\xff"]
GLOB_TEXTS = words(r"a b c d z A B Z - ] [ ^ ! \ * ? _ ab a- a] ba abc") + [b"", b"\xe9", b"\x80", b"a\xff"]


def globs(rng):
    def pattern():
        return rng.choice([b"", b"[", b"[", b"*["]) + b"".join(some(rng, GLOB_PARTS, 4)) + rng.choice([b"", b"]", b"]", b"]*"])

    library = b"#!lua name=%s\nredis.register_function('f', function() end)" % rng.choice(words("a b B Z _ ab"))
    out = [[b"SADD", b"t", *GLOB_TEXTS], [b"MSET", *(text for text in GLOB_TEXTS for _ in "kv")], [b"FUNCTION", b"LOAD", library]]
    for _ in range(30):
        out += [words("SSCAN t 0 COUNT 1000 MATCH") + [pattern()], [b"KEYS", pattern()], words("FUNCTION LIST LIBRARYNAME") + [pattern()]]
        out.append(words("ACL SETUSER u reset +get") + [b"~" + pattern() for _ in range(rng.choice([1, 6]))])
        out += [words("ACL DRYRUN u GET") + [text] for text in some(rng, GLOB_TEXTS, 4)]
    return out


def quoting(rng):
    parts = [b"a", b" ", b"x", b"4", b"1", b"f", b"G", b"\\x", b"\\x4", *(b"\\" + bytes([c]) for c in b"abfnrtv0\\\"' z\xe9")]
    return [b'ECHO "%s"\r\n' % b"".join(some(rng, parts, 6)) for _ in range(100)]


# ---- Scripts ----

LUA_SCALARS = """nil true false 0 1 -1 127 128 255 256 65535 65536 2^32 -32 -33 -128 -129 -2^15-1 -2^31-1 2^53 2^63 -2^63 0.5 0.1 1e300
    1/0 '' 'a' ('x'):rep(31) ('x'):rep(32) ('x'):rep(256) type cjson.null""".split()
LUA_KEYS = "1 2 3 4 0 -1 1.5 2^31 'a' 'b' '1' true".split()
UNPACK = b"""local function show(v)
    if type(v) ~= 'table' then return type(v) == 'number' and ('%.17g'):format(v) or type(v) .. ':' .. tostring(v) end
    local items = {}
    for key, value in pairs(v) do items[#items + 1] = show(key) .. '=' .. show(value) end
    table.sort(items)
    return '{' .. table.concat(items, ',') .. '}'
end
local function all(...) return select('#', ...) .. show({...}) end
return all(pcall(cmsgpack[ARGV[1]], unpack(ARGV, 2)))"""


def lua_value(rng, depth):
    kind = rng.random()
    if depth == 0 or kind < 0.4:
        return rng.choice(LUA_SCALARS)
    if kind < 0.45:
        nesting = rng.randint(13, 19)
        return rng.choice(["{", "{k=", "{1,"]) * nesting + lua_value(rng, 1) + "}" * nesting
    if kind < 0.48:
        return "(function() local t = {%s} %s return t end)()" % (lua_value(rng, 0), rng.choice(["t[2] = t", "t.t = t"]))
    if kind < 0.52:
        return "{[{%s}]=%s}" % (lua_value(rng, depth - 1), lua_value(rng, depth - 1))
    keyed = rng.choice([0, 0, 0.3, 1])
    size = rng.choice([0, 1, 2, 3, 4, 15, 16] if depth == 1 else [0, 1, 2, 3])
    return "{%s}" % ",".join("[%s]=" % rng.choice(LUA_KEYS) * (rng.random() < keyed) + lua_value(rng, depth - 1) for _ in range(size))


def packed_value(rng, depth):
    kind, n = rng.random(), rng.randint(0, 3)
    if kind < 0.15:
        return bytes([rng.randrange(256)])
    if kind < 0.4 or depth == 0:
        tag, size = rng.choice([(0xc0, 0), (0xc2, 0), (0xc3, 0), (1, 0), (0xff, 0), (0xca, 4), (0xcb, 8),
                                *((0xcc + i, 1 << i % 4) for i in range(8))])
        return bytes([tag]) + rng.randbytes(size)
    if kind < 0.6:
        return rng.choice([bytes([0xa0 + n]), bytes([0xd9, n]), struct.pack(">BH", 0xda, n), struct.pack(">BI", 0xdb, n)]) + b"abc"[:n]
    short, long, items = (0x90, 0xdc, n) if kind < 0.8 else (0x80, 0xde, 2 * n)
    head = rng.choice([bytes([short + n]), struct.pack(">BH", long, n), struct.pack(">BI", long + 1, n)])
    return head + b"".join(packed_value(rng, depth - 1) for _ in range(items))


def msgpack(rng):
    out = [words("SCRIPT FLUSH")]
    for _ in range(50):
        arguments = ",".join(lua_value(rng, 3) for _ in range(rng.choice([0, 1, 1, 1, 1, 2, 3])))
        out.append([b"EVAL", b"return {pcall(cmsgpack.pack%s)}" % (arguments and "," + arguments).encode(), b"0"])
        data = b"".join(packed_value(rng, 3) for _ in range(rng.randint(0, 3)))
        if rng.random() < 0.2:
            data = data[:rng.randint(0, len(data))]
        call = rng.choice(words("unpack unpack unpack_one unpack_limit"))
        out.append([b"EVAL", UNPACK, b"0", call, data, *some(rng, words("0 0 1 1 2 3 -1 99 x 1.5"), 2)])
    return out


CALLBACK = "function() return 7 end"
FUNCTION_FIELDS = {
    "function_name": ["'f'"] * 4 + ["12", "''", "'a b'", "{}", "true", "'F'"],
    "callback": [CALLBACK] * 6 + ["'f'", "{}"],
    "description": ["'text'", "'text'", "''", "3", "{}", "false"],
    "flags": ["{}", "{'no-writes'}", "{'allow-oom','NO-CLUSTER'}", "{'allow-stale',nil,'x'}", "{a='x'}", "{'x'}", "{1}", "'no-writes'"],
}
ODD_FIELDS = ["other=1", "'f'", "[true]=1", "[2.5]=1", "FUNCTION_NAME='g'", "Flags={'allow-oom'}", "CALLBACK=function() return 8 end"]


def registration(rng):
    if rng.random() < 0.3:
        pair = [rng.choice(FUNCTION_FIELDS[name]) for name in FUNCTION_FIELDS]
        return ",".join(pair[:rng.choice([2, 2, 2, 2, 0, 1, 3, 4])] if rng.random() < 0.9 else some(rng, pair + ["nil"], 2))
    fields = [f"{name}={rng.choice(pool)}" for name, pool in FUNCTION_FIELDS.items()
              if rng.random() < (0.9 if name in ("function_name", "callback") else 0.4)]
    fields += some(rng, ODD_FIELDS, rng.choice([0, 0, 2]))
    rng.shuffle(fields)
    return "{%s}" % ",".join(fields)


def functions(rng):
    out = []
    for _ in range(40):
        calls = [f"redis.register_function({registration(rng)})" for _ in range(rng.choice([1, 1, 1, 2]))]
        out.append(words("FUNCTION LOAD REPLACE") + ["\n".join(["#!lua name=lib", *calls]).encode()])
        out += some(rng, lines("FCALL f 0;FCALL_RO f 0;FCALL 12 0"), 1) + lines("FUNCTION LIST") * (len(calls) == 1)
        out += lines("FUNCTION FLUSH") * (len(calls) > 1)
    return out


# ---- Transactions ----

SESSION = lines("""MULTI;MULTI;MULTI;EXEC;EXEC;EXEC;DISCARD;WATCH a;WATCH b a;UNWATCH;SET a 1;INCR b;GET a;DEL a;LPUSH a x;PING
    PEXPIREAT a 1;FLUSHDB;SWAPDB 0 1;SELECT 1;NOSUCH;GET;EXEC now;SAVE;PUBLISH c m;EVAL return(1) 0;CLIENT INFO;RESET;HELLO 9
    CLIENT REPLY SKIP;CLIENT REPLY SKIP;CLIENT REPLY OFF;CLIENT REPLY ON;CLIENT REPLY ON;CLIENT REPLY maybe
    CONFIG SET min-replicas-to-write 1;CONFIG SET min-replicas-to-write 0""") + [b"\r\n", b"*0\r\n"]


def transactions(rng):
    out = []
    for _ in range(10):
        out += some(rng, [request for request in SESSION if request != [b"SAVE"] or rng.random() < 0.02], 25)
        out += lines("RESET;CONFIG SET min-replicas-to-write 0;DEBUG DIGEST")
    return out


# ---- Collections ----

def members(rng):
    """Returns members of one kind, so that the encoding after SPOP does not depend on its choice."""
    form, scale = rng.choice([(b"%d", 1), (b"%d", 1), (b"%d", -999), (b"%d", 1 << 33), (b"m%d", 1), (b"%070d", 1)])
    return [form % (i * scale) for i in rng.sample(range(80), rng.choice([1, 2, 4, 7, 8, 9, 15, 16, 17, 40, 70]))]


def sets(rng):
    out = lines("CONFIG SET set-max-intset-entries %d set-max-listpack-entries %d" % (rng.choice([4, 16, 512]), rng.choice([0, 8, 128])))
    names = words("t1 t2 t3 t4")
    for step in range(15):
        key, operands, popped = rng.choice(names), [rng.choice(names + [b"nokey"]) for _ in range(rng.randint(1, 5))], members(rng)
        out += [[b"DEL", key]] * (rng.random() < 0.5) + [[b"SADD", key, *members(rng)], [b"SREM", key, *members(rng)[:9]]]
        out += [[b"SDIFF", *operands], [b"SDIFFSTORE", b"d", *operands], *lines("OBJECT ENCODING d;SMEMBERS d")]
        out += [[b"SADD", b"p", *popped], [b"SPOP", b"p", b"%d" % rng.choice([len(popped) - 1, rng.randint(0, len(popped) + 1)])]]
        out += lines("SCARD p;OBJECT ENCODING p;DEL p")
        out += [[b"SADD", b"i", b"%d" % (rng.randint(-3, 3) << rng.choice([0, 14, 15, 30, 31, 60]))], [b"SORT", b"i", b"BY", b"no"]]
        out += lines("DEL i") * (step % 4 == 3)
    return out + lines("DEBUG DIGEST")


def lists(rng):
    def element():
        i = rng.randrange(40)
        return b"%d" % i if i % 3 else (b"e%d" % i).ljust(widths[i % 4], b".")

    widths = rng.choice([[0, 0, 0, 0], [0, 100, 900, 1500], [0, 0, 3000, 9000]])
    out = lines("CONFIG SET list-max-listpack-size %d list-compress-depth %d" % (rng.choice([1, 3, 8, 128, -1, -2]), rng.randint(0, 1)))
    for step in range(100):
        kind, index = rng.random() * (1 if step < 60 else 3), b"%d" % rng.randint(-12, 12)
        if kind < 0.25:
            out.append([rng.choice([b"LPUSH", b"RPUSH"]), b"l", element(), element()])
        elif kind < 0.9:
            out.append([b"LINSERT", b"l", rng.choice([b"BEFORE", b"AFTER"]), element(), element()])
        elif kind < 1.2:
            out.append([b"LSET", b"l", index, element()])
        else:
            out.append(rng.choice([[b"LREM", b"l", index, element()], [b"LPOP", b"l", b"3"], [b"RPOP", b"l"], words("LTRIM l 1 -2")]))
        out.append(words("OBJECT ENCODING l") if step % 10 else words("LRANGE l 0 -1"))
    return out + lines("DEBUG DIGEST")


def hyperloglogs(rng):
    out, names = lines("CONFIG SET hll-sparse-max-bytes %d" % rng.choice([0, 100, 3000])), words("p1 p2 p3")
    for _ in range(10):
        key = rng.choice(names)
        out.append([b"PFADD", key, *(b"%d" % rng.randrange(9999) for _ in range(rng.choice([1, 10, 60])))])
        if rng.random() < 0.3:
            registers = sum(rng.randint(0, 50) << 6 * i for i in range(64)).to_bytes(48, "little")
            out += [[b"PFDEBUG", b"TODENSE", key], [b"SETRANGE", key, b"%d" % (16 + 48 * rng.choice([0, 255, rng.randrange(256)])), registers]]
        out += [[b"PFCOUNT", key, *some(rng, names, 2)], [b"PFMERGE", b"d", *some(rng, names, 3)]]
        out += lines("PFDEBUG ENCODING d;PFCOUNT d;DEBUG DIGEST-VALUE d" + ";DEL d" * (rng.random() < 0.5))
    return out + lines("DEBUG DIGEST")


# The vertices are the stored positions of members, so other members lie exactly on edges and corners.
THROUGH_MEMBERS = b"""local request = {'GEOSEARCH', 'g', 'BYPOLYGON', #ARGV}
for _, position in ipairs(redis.call('GEOPOS', 'g', unpack(ARGV))) do
    table.insert(request, position[1])
    table.insert(request, position[2])
end
return redis.call(unpack(request))"""


def polygons(rng):
    west, south, step = rng.choice([-179, -3, 20, 170]), rng.choice([-80, -3, 40, 75]), rng.choice([0.001, 0.5, 2])
    grid = [(b"%.4f" % (west + x * step), b"%.4f" % (south + y * step), b"%d%d" % (x, y)) for x in range(5) for y in range(5)]
    out = [[b"GEOADD", b"g", *(word for point in grid for word in point)]]
    for _ in range(40):
        corners = [rng.choice(grid) for _ in range(rng.randint(3, 7))]
        out.append([b"EVAL", THROUGH_MEMBERS, b"0", *(point[2] for point in corners)])
        out.append(words("GEOSEARCH g BYPOLYGON %d" % len(corners)) + [word for point in corners for word in point[:2]])
    return out
