"""A million elements pass through each data structure while it holds only a few thousand. Memory must stay flat."""

import pytest

from harness import Error, free_port, wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

ELEMENTS = 1000000
WARM_UP = 100000
PER_CALL = 10000
# A leak of one byte per element is more than twice as much. Hash tables and allocator caches vary by about 100 kB.
GROWTH_MAX = 400000

# The body of each case runs once per batch. `new` holds the names of the elements that enter, and `old` those that entered
# `held` elements earlier. `each` expands a list of names into arguments; '?' stands for the name.
SCRIPT = """
local first, last, held, batch = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3]), 50
local call = redis.call
local function names(from, prefix)
    local list = {}
    for i = 1, batch do list[i] = string.format('%%s%%d', prefix, math.max(from + i, 0)) end
    return list
end
local function each(list, a, b)
    local words = {}
    for i, name in ipairs(list) do
        words[2 * i - 1], words[2 * i] = a == '?' and name or a, b == '?' and name or b
    end
    return unpack(words)
end
for at = first, last - 1, batch do
    local new, old, full = names(at, ARGV[4]), names(at - held, ARGV[4]), at >= held
    %s
end
"""
XADD = "for _, id in ipairs(new) do call('XADD', 'k', id, 'f', 'v') end "
XREAD = "call('XREADGROUP', 'GROUP', 'g', %s, 'STREAMS', 'k', '>') "
XTRIM = "call('XTRIM', 'k', 'MAXLEN', held) "

# Each case has the number of elements that it holds, the prefix of their names, and its body.
CASES = {
    "keys": (2000, "{k}", "call('MSET', each(new, '?', 'v')) call('DEL', unpack(old))"),
    "keys-with-ttl": (2000, "{k}", "local words = {each(new, '?', 'v')} words[101], words[102] = 'EX', 1000 "
                                   "call('MSETEX', batch, unpack(words)) call('UNLINK', unpack(old))"),
    "expiring-keys": (0, "{k}", "local words = {each(new, '?', 'v')} words[101], words[102] = 'PX', 1 "
                                "call('MSETEX', batch, unpack(words))"),
    "small-list": (50, "e", "call('RPUSH', 'k', unpack(new)) if full then call('LPOP', 'k', batch) end"),
    "list": (5000, "e", "call('LPUSH', 'k', unpack(new)) call('LTRIM', 'k', 0, held)"),
    "intset": (50, "", "call('SADD', 'k', unpack(new)) call('SREM', 'k', unpack(old))"),
    "small-set": (50, "e", "call('SADD', 'k', unpack(new)) call('SREM', 'k', unpack(old))"),
    "set": (2000, "e", "call('SADD', 'k', unpack(new)) if full then call('SPOP', 'k', batch) end"),
    "small-hash": (50, "e", "call('HSET', 'k', each(new, '?', 'v')) call('HDEL', 'k', unpack(old))"),
    "hash": (2000, "e", "call('HSET', 'k', each(new, '?', 'v')) call('HDEL', 'k', unpack(old))"),
    "hash-with-ttl": (2000, "e", "call('HSETEX', 'k', 'EX', 1000, 'FIELDS', batch, each(new, '?', 'v')) "
                                 "call('HDEL', 'k', unpack(old))"),
    "expiring-fields": (0, "e", "call('HSET', 'k', 'lasting', 1) "
                                "call('HSETEX', 'k', 'PX', 1, 'FIELDS', batch, each(new, '?', 'v'))"),
    "small-zset": (50, "", "call('ZADD', 'k', each(new, '?', '?')) call('ZREM', 'k', unpack(old))"),
    "zset": (2000, "", "call('ZADD', 'k', each(new, '?', '?')) if full then call('ZPOPMIN', 'k', batch) end"),
    "hyperloglog": (0, "e", "call('PFADD', 'k', unpack(new))"),
    "stream": (2000, "", XADD + XREAD % "'c'" + "call('XACK', 'k', 'g', unpack(old)) call('XDEL', 'k', unpack(old))"),
    "stream-claim": (2000, "", XADD + XREAD % "'c', 'CLAIM', 600000" + "call('XACKDEL', 'k', 'g', 'IDS', batch, unpack(new))"),
    "stream-consumers": (2000, "", XADD + XREAD % "new[1]" + XTRIM + "call('XGROUP', 'DELCONSUMER', 'k', 'g', old[1])"),
}


def settled_memory(server, c, case):
    """Returns used_memory without the Lua heap's garbage, after everything that is due has been removed."""
    if case == "expiring-keys":
        wait_until(lambda: c.cmd("DBSIZE") == 0)
    if case == "expiring-fields":
        wait_until(lambda: c.cmd("MEMORY", "USAGE", "k") < GROWTH_MAX / 2)
    c.cmd("SCRIPT", "FLUSH", "SYNC")
    return int(server.info("memory")["used_memory"])


def pass_through(server, case):
    held, prefix, body = CASES[case]
    with server.raw() as c:
        if case.startswith("stream"):
            c.cmd("XGROUP", "CREATE", "k", "g", 0, "MKSTREAM")
        for at in range(0, ELEMENTS, PER_CALL):
            if at == WARM_UP:
                before = settled_memory(server, c, case)
            reply = c.cmd("EVAL", SCRIPT % body, 0, at, at + PER_CALL, held, prefix)
            assert not isinstance(reply, Error), reply
        wait_until(lambda: settled_memory(server, c, case) - before < GROWTH_MAX, what="used_memory returns to %d" % before)
        print("used_memory grew by", settled_memory(server, c, case) - before)


@pytest.mark.parametrize("case", CASES)
def test_memory_stays_flat(server, case):
    pass_through(server, case)


@pytest.mark.parametrize("case", ["keys-with-ttl", "expiring-keys"])
def test_memory_stays_flat_in_cluster_mode(start, case):
    server = start(["--cluster-enabled", "yes", "--cluster-port", free_port()])
    with server.raw() as c:
        c.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        wait_until(lambda: b"cluster_state:ok" in c.cmd("CLUSTER", "INFO"))
    pass_through(server, case)
