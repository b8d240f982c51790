"""Compares what test_release_differential.py does not reach with the latest release: sessions of the Lua debugger, the chunks of
lists, differences of many sets, quotes in ACL selectors, the limits of cmsgpack and skipped replies.

OURO_RANDOM_RUNS multiplies the number of seeds.
"""

import contextlib
import os
import random

import pytest

import release_requests
import releases
from harness import Server
from release_comparison import Comparison
from release_requests import lines, some, words
from replication_harness import Redis

RELEASE = releases.LATEST
RUNS = int(os.environ.get("OURO_RANDOM_RUNS", "1"))

pytestmark = [pytest.mark.ouro_only, releases.needs(RELEASE)]


def compare(episode, seeds, other=None):
    with Comparison(other or releases.program(RELEASE), {}) as comparison:
        for seed in range(seeds * RUNS):
            print("seed", seed)
            comparison.run(episode(random.Random(seed)))


SCRIPT = b"""local name, long = 'a"b\\\\c\\n\\t\\a\\b\\0\\255', ('x'):rep(300)

local function inner(x, ...)
  local name = {x, {k = long}}
  for i = 1, 2 do
    x = x + i
  end
  return x
end
local function tail(n)
  if n == 0 then return inner(n, 'extra') end
  return tail(n - 1)
end
local KEYS = pcall(function()
  redis.call('set', 'k', long .. name)
  redis.call('get', 'k')
end)
coroutine.wrap(function(y)
  redis.breakpoint()
  return y
end)(5)
""" + b"-- filler\n" * 60 + b"return tail(2) + inner(1)"

DEBUGGER = lines("""s;s;s;s;n;c;t;t;trace x;p;p;p a b;p name;p long;p x;p i;p n;p y;p arg;p KEYS;p ARGV;p keys;p inner2;l;l 3 1;l 80;l 0 -1
    w;b;b;b 0;m;m 0;m 1;m -5;m 61;m 308;m 309;m x;m 1 2;e;e 1+1;e local a = 1;e return ARGV;e 1 +;e error('x');r get k;r nosuch;what""")
DEBUGGER += [[b"p", b"(for index)"], [b"b", *(b"%d" % n for n in range(82, 10, -1))], [b"b", b"x" * 200]]
LINES = words("1 4 6 8 11 16 20 82 83 -1 -4 -6 -8 -20 -82 -83 x 1000001 9223372036854775807 -9223372036854775808")


def debug(server, rng):
    """Returns the transcript of a random session."""
    transcript = []
    with server.raw() as c:
        assert c.cmd("SCRIPT", "DEBUG", "SYNC") == b"OK"
        request = [b"EVAL", SCRIPT + rng.choice([b"", b"\n", b"\n\n"]), b"1", b"key", b"argument"]
        for _ in range(150):
            transcript.append((request, [line for line in c.cmd(*request) if b"@0x" not in line]))   # Addresses differ.
            if b"<endsession>" in transcript[-1][1]:
                return transcript + [c.read()]
            request = [b"b", *some(rng, LINES, 4)] if rng.random() < 0.15 else rng.choice(DEBUGGER)
    return transcript


def test_debugger_sessions_match():
    with contextlib.ExitStack() as stack:
        servers = [Redis([], program=releases.program(RELEASE)), Server()]
        for server in servers:
            stack.callback(server.start().finish)
        for seed in range(15 * RUNS):
            print("seed", seed)
            for server in servers:
                with server.raw() as c:
                    c.cmd("FLUSHALL")
            expected, actual = (debug(server, random.Random(seed)) for server in servers)
            assert actual == expected


def test_lists_have_the_same_chunks():
    """DUMP shows every boundary."""
    def episode(rng):
        out = lines("CONFIG SET list-max-listpack-size %d list-compress-depth %d" % (rng.choice([1, 2, 3, 5, -1]), rng.randint(0, 2)))
        widths, known = rng.choice([[3], [3, 500], [3, 5, 1010, 1017, 2040], [3, 2500, 5000, 9000]]), [b"first"]
        out.append([b"RPUSH", b"l", b"first"])
        for step in range(120):
            element, pivot, kind = (b"%d" % step).ljust(rng.choice(widths), b"."), rng.choice(known), rng.random()
            known.append(element)
            if kind < 0.7:
                out.append([b"LINSERT", b"l", rng.choice([b"BEFORE", b"AFTER"]), pivot, element])
            else:
                out.append([b"LSET", b"l", b"%d" % rng.randint(0, 20), element] if kind < 0.85 else [b"LREM", b"l", b"1", pivot])
            out += [[b"DUMP", b"l"]] * (step % 20 == 19)
        return out
    compare(episode, 20)


def test_differences_of_many_sets_match():
    def episode(rng):
        # With texts and a low limit for intsets, the encoding would depend on the random order of a hash table.
        limit, texts = rng.choice([(8, []), (512, []), (512, [b"m%d" % i for i in range(20)]), (512, [b"y" * 70])])
        out = lines("CONFIG SET set-max-intset-entries %d set-max-listpack-entries %d" % (limit, rng.choice([0, 16, 128])))
        pool = [b"%d" % i for i in range(150)] + texts
        small = [b"s%d" % i for i in range(14)]
        out += [[b"SADD", key, *rng.sample(pool, rng.choice([1, 2, 3, 8, 30]))] for key in small]
        for _ in range(10):
            first = rng.sample(pool, rng.choice([3, 7, 12, 17, 40, 140]))
            operands = [b"a", *some(rng, small + [b"nokey"], 16)]
            out += [[b"DEL", b"a"], [b"SADD", b"a", *first], [b"SDIFF", *operands], [b"SDIFFSTORE", b"d", *operands]]
            out += lines("OBJECT ENCODING d;SMEMBERS d") + [[b"SDIFFCARD", b"%d" % len(operands), *operands, b"LIMIT", b"5"]]
        return out
    compare(episode, 20)


def test_quotes_and_parentheses_in_selectors_match():
    parts = words("""( ( ) ) (+get +set) (~a) () "+get" ("+get "+get") ' ') (' ~a" "~b +nothing on (on) ((+get))""") + [b"", b" ", b"(\0"]

    def episode(rng):
        out = []
        for _ in range(50):
            out += [words("ACL SETUSER u reset") + some(rng, parts, 5), words("ACL GETUSER u")]
        return out
    compare(episode, 10)


def test_the_limits_of_cmsgpack_match():
    calls = [b"#cmsgpack.pack(unpack(fill({{1}}, %d)))" % n for n in range(7985, 8000)]
    calls += [b"select('#', cmsgpack.%s(('\\1'):rep(%d), %d))" % (name, n, limit)
              for name, limit in [(b"unpack", 0), (b"unpack_limit", 0), (b"unpack_limit", 9000)] for n in range(7990, 8000)]
    calls += [b"cmsgpack.unpack_limit({}, 'x', 'y')", b"cmsgpack.unpack_one({}, 'x')", b"cmsgpack.unpack_limit({}, -1)"]
    fill = b"local function fill(v, n) local t = {} for i = 1, n do t[i] = v end return t end return "
    compare(lambda rng: [[b"EVAL", fill + call, b"0"] for call in calls], 1)


def test_a_waiting_command_uses_up_a_skipped_reply():
    requests = lines("CLIENT REPLY SKIP;CLIENT REPLY SKIP;BLPOP none 0.001;WAIT 1 1;CLIENT PAUSE 1 WRITE;INCR n;GET n;MULTI;EXEC")
    compare(lambda rng: some(rng, requests, 40) + lines("RESET;GET n"), 10)


@pytest.mark.skipif(not os.environ.get("VALKEY91"), reason="no Valkey 9.1")
def test_points_on_the_sides_of_polygons_match_valkey():
    def sorted_members(rng):
        script = release_requests.THROUGH_MEMBERS.replace(b"return redis.call(unpack(request))",
                                                          b"local r = redis.call(unpack(request)) table.sort(r) return r")
        return [[b"EVAL", script, *request[2:]] if request[0] == b"EVAL" else request
                for request in release_requests.polygons(rng) if request[0] != b"GEOSEARCH"]
    compare(sorted_members, 10, os.environ["VALKEY91"])
