"""The workloads of `compare --families`: every command family, at a usual size and at ten times that size.

A workload is written as commands with placeholders, which are replaced for each operation:

    {n}       the size                      {i}       the number of the operation, or of the element in a fill
    {any}     a random number below n       {same}    the same, but only one for the whole operation
    {key}     a random number below KEYS    {rand}    a random number below one million
    {text}    16 random letters             {blob}    n random letters
    {job}     a job as JSON, about 300 B    {doc}     a JSON array of n objects
    {point}   a longitude and a latitude    {@name}   the SHA-1 of the script in SCRIPTS
    {digit}   a random number below 10      {mixed}   between 4,000 and 30,000 random letters

Commands are separated by semicolons. `[words]` is repeated n times and `[5 words]` five times, with {j} counting up.
"""

import hashlib
import json
import random
import re
import string
from collections.abc import Iterator
from dataclasses import dataclass

KEYS = 100
LARGE = 10  # the large size is this many times the usual one
MIXED = (4000, 30000)

SCRIPTS = {
    "limit": """
        local used = redis.call('INCRBY', KEYS[1], ARGV[1])
        if redis.call('PTTL', KEYS[1]) < 0 then redis.call('PEXPIRE', KEYS[1], 60000) end
        return {used <= 500 and 1 or 0, math.max(0, 500 - used)}""",
    "bucket": """
        local state = redis.call('HMGET', KEYS[1], 'level', 'time')
        local now, level = tonumber(ARGV[1]), tonumber(state[1]) or 0
        level = math.max(0, level - (now - (tonumber(state[2]) or now)) / 8)
        if level >= 50 then return math.ceil(level - 49) end
        redis.call('HSET', KEYS[1], 'level', level + 1, 'time', now)
        return 0""",
    "release": """
        if redis.call('GET', KEYS[1]) ~= ARGV[1] then return false end
        return redis.call('UNLINK', KEYS[1])""",
    "reserve": """
        local job = cjson.decode(redis.call('LPOP', KEYS[1]))
        job.attempts = job.attempts + 1
        redis.call('HSET', KEYS[2], ARGV[1], cjson.encode(job))
        return job.id""",
    "peek": "return redis.call('LRANGE', KEYS[1], 0, -1)",
    "json": "return #cjson.encode(cjson.decode(redis.call('GET', KEYS[1])))",
    "msgpack": """
        local rows = {}
        for i = 1, tonumber(ARGV[1]) do rows[i] = {i, 'item', {weight = i / 2}} end
        return #cmsgpack.unpack(cmsgpack.pack(rows))""",
    "total": """
        local flat, by_field, total = redis.call('HGETALL', KEYS[1]), {}, 0
        for i = 2, #flat, 2 do by_field[flat[i - 1]] = tonumber(flat[i]) end
        for _, amount in pairs(by_field) do total = total + amount end
        return total""",
    "checksum": """
        local sum = 0
        for i = 1, tonumber(ARGV[1]) do sum = bit.bxor(sum, math.floor(i * 31 / 7)) end
        return sum""",
    "labels": """
        local labels = {}
        for i = 1, tonumber(ARGV[1]) do labels[#labels + 1] = string.format('shard-%04d', i * 613 % 997) end
        table.sort(labels)
        return redis.sha1hex(table.concat(labels, ' '))""",
    "split": """
        local n = 0
        for field in string.gmatch(string.rep('field:123,', ARGV[1]), '([^,]+)') do
            n = n + #field:sub(1, 5):upper() + tonumber(field:match('%d+'))
        end
        return n""",
    "objects": """
        local defaults = setmetatable({}, {__index = function(_, name) return #name end})
        local function weigh(item) return item.count * defaults.weight end
        local n = 0
        for i = 1, ARGV[1] do n = n + select(2, pcall(weigh, {count = i})) end
        return n""",
}


@dataclass(frozen=True)
class Workload:
    """`data` is loaded first: `each` commands for each of the n elements, `per_key` commands for each of KEYS keys, and
    `once`. `login` runs on the measured connection. `workers` is the blocking command of n more connections, and
    `listener` the command of one connection that receives messages. Without `grows`, it runs only at `size`."""

    family: str
    name: str
    size: int
    operation: str
    each: str = ""
    per_key: str = ""
    once: str = ""
    login: str = ""
    workers: str = ""
    listener: str = ""
    pipeline: int = 64
    grows: bool = True


W = Workload
STRINGS = "SET key:{i} {text}"
TEN_BLOBS = "MSET [10 key:{j} {blob}]"
HASHES = "HSET hash:{i} [field:{j} {text}]"
LIST = "RPUSH list item:{i}"
ZSET = "ZADD board {rand} user:{i}"
TWO_SETS = "SADD a user:{i}; SADD b user:{any}; SADD b guest:{any}"
TWO_ZSETS = "ZADD a {rand} user:{i}; ZADD b {rand} user:{any}"
PLACES = "GEOADD places {point} place:{i}"
EVENTS = "XADD events {i}-1 kind click page {text}"
GROUP = "XGROUP CREATE events team 0 MKSTREAM"
FULL_CACHE = "CONFIG SET maxmemory {n}mb maxmemory-policy allkeys-lru lazyfree-lazy-eviction no"

WORKLOADS = (
    W("strings", "GET", 500, "GET key:{key}", per_key="SET key:{i} {blob}"),
    W("strings", "APPEND to a new key", 200000, "DEL log; APPEND log {blob}; APPEND log {blob}", pipeline=1),
    W("strings", "SET with TTL", 500, "SET key:{key} {blob} EX 600", per_key="SET key:{i} {blob}"),
    W("strings", "GET of a large value", 50000, "GET key:{digit}", once=TEN_BLOBS, pipeline=1),
    W("strings", "SET of a large value", 50000, "SET key:{digit} {blob}", once=TEN_BLOBS, pipeline=1),
    W("strings", "MGET", 10, "MGET [key:{key}]", per_key=STRINGS),
    W("strings", "GETEX and SET", 2000, "GETEX key:{any} EX 900; SET key:{any} {text} EX 900", each=STRINGS),
    W("strings", "INCR and EXPIRE", 1000, "INCR hits:{same}; EXPIRE hits:{same} 60"),
    W("keys", "KEYS", 2000, "KEYS key:*77", each=STRINGS),
    W("keys", "SCAN", 100, "SCAN 0 MATCH key:1* COUNT {n}", each="MSET [10 key:{i}:{j} 1]"),
    W("keys", "DUMP of JSON", 100, "DUMP key:{digit}", once="MSET [10 key:{j} {doc}]", pipeline=16),
    W("keys", "COPY of a sorted set", 500, "COPY board copy REPLACE", each=ZSET),
    W("keys", "SORT", 300, "SORT numbers DESC LIMIT 0 10", each="RPUSH numbers {rand}"),
    W("keys", "MULTI", 4, "MULTI; [INCR key:{key};] EXEC"),
    W(
        "eviction",
        "SET of 4 to 30 kB",
        32,
        "SET new:{i} {mixed}",
        each=FULL_CACHE + "; [160 SET old:{i}:{j} {mixed};] ECHO done",
        pipeline=16,
        grows=False,
    ),
    W("hashes", "HGET and HSET", 40, "HGET hash:{key} field:{any}; HSET hash:{key} field:{any} {text}", per_key=HASHES),
    W("hashes", "HGETALL", 20, "HGETALL hash:{key}", per_key=HASHES),
    W("hashes", "HEXPIRE", 12, "HEXPIRE hash:{key} 900 FIELDS 1 field:{any}", per_key=HASHES),
    W("hashes", "HSETEX", 12, "HSETEX hash:{key} EX 900 FIELDS 1 field:{any} {text}", per_key=HASHES),
    W("hashes", "HGETEX", 1000, "HGETEX hash EX 900 FIELDS 1 field:{any}", each="HSET hash field:{i} {text}"),
    W("lists", "RPUSH and LPOP", 1000, "RPUSH list {job}; LPOP list", each="RPUSH list {job}"),
    W("lists", "LRANGE", 100, "LRANGE list 0 -1", each=LIST),
    W("lists", "LINDEX and LSET", 2000, "LINDEX list {any}; LSET list {any} {text}", each=LIST),
    W("lists", "LINSERT and LREM", 500, "LINSERT list AFTER item:{any} new; LREM list -1 new", each=LIST),
    W("lists", "LPOS", 500, "LPOS list item:{any}", each=LIST),
    W("lists", "LPUSH to blocked workers", 20, "LPUSH jobs {job}", workers="BRPOP urgent jobs 0", pipeline=4),
    W("sets", "SADD and SREM", 2000, "SADD a new:{i}; SISMEMBER a user:{any}; SREM a new:{i}", each=TWO_SETS),
    W("sets", "SINTER", 500, "SINTER a b", each=TWO_SETS),
    W("sets", "SDIFFSTORE", 500, "SDIFFSTORE out a b", each=TWO_SETS),
    W("sets", "SUNIONSTORE", 500, "SUNIONSTORE out a b", each=TWO_SETS),
    W("sorted sets", "ZINCRBY and ZRANK", 2000, "ZINCRBY board 5 user:{same}; ZRANK board user:{same}", each=ZSET),
    W("sorted sets", "ZRANGE", 50, "ZRANGE board 0 -1 WITHSCORES", each=ZSET),
    W("sorted sets", "bulk ZADD", 150, "ZADD board [-{rand} new:{j}]; ZREMRANGEBYSCORE board -inf 0", each=ZSET),
    W("sorted sets", "ZUNIONSTORE", 500, "ZUNIONSTORE out 2 a b AGGREGATE MAX", each=TWO_ZSETS),
    W("sorted sets", "ZINTER", 500, "ZINTER 2 a b WITHSCORES", each=TWO_ZSETS),
    W("sorted sets", "ZDIFF", 500, "ZDIFF 2 a b", each=TWO_ZSETS),
    W("geo", "GEOADD and GEODIST", 2000, "GEOADD places {point} place:{any}; GEODIST places place:0 place:1", PLACES),
    W("geo", "GEOSEARCH by radius", 2000, "GEOSEARCH places FROMLONLAT {point} BYRADIUS 2 km COUNT 10", PLACES),
    W("geo", "GEOSEARCH by box", 2000, "GEOSEARCH places FROMLONLAT {point} BYBOX 3 2 km WITHCOORD", PLACES),
    W("HyperLogLog", "PFADD", 80, "PFADD visits user:{any}", each="PFADD visits user:{i}"),
    W("HyperLogLog", "PFCOUNT", 600, "COPY all new REPLACE; PFADD new [3 {text}]; PFCOUNT new", "PFADD all {text}"),
    W("HyperLogLog", "PFMERGE, dense", 2, "PFMERGE out [day:{j}]", each="PFADD day:{i} [3000 {rand}]"),
    W("bitmaps", "SETBIT and BITCOUNT", 50000, "SETBIT bits {any} 1; BITCOUNT bits", once="SET bits {blob}"),
    W("bitmaps", "BITOP", 50000, "BITOP OR out [5 day:{j}]", once="MSET [5 day:{j} {blob}]"),
    W("bitmaps", "BITFIELD", 5, "BITFIELD counters [INCRBY u8 #{key} 1]"),
    W("streams", "XADD", 1000, "XADD events MAXLEN ~ {n} * kind click page {text}", each=EVENTS),
    W("streams", "XRANGE", 20, "XRANGE events - +", each=EVENTS),
    W(
        "streams",
        "XREADGROUP and XACK",
        5,
        "[XADD events MAXLEN ~ 500 {i}-1{j} page {text};] XREADGROUP GROUP team me STREAMS events >;"
        " XACK events team [{i}-1{j}]",
        once=GROUP,
    ),
    W(
        "streams",
        "XAUTOCLAIM",
        1000,
        "XAUTOCLAIM events team worker:{key} 0 {any} COUNT 5",
        each=EVENTS,
        once=GROUP + "; XREADGROUP GROUP team me STREAMS events >",
    ),
    W(
        "streams",
        "XADD to blocked workers",
        20,
        "XADD events MAXLEN ~ 500 * page {text}",
        once=GROUP,
        workers="XREADGROUP GROUP team worker:{i} COUNT 1 BLOCK 0 NOACK STREAMS events >",
        pipeline=4,
    ),
    W("Pub/Sub", "PUBLISH", 200, "PUBLISH chat:{key} {blob}", listener="SUBSCRIBE [100 chat:{j}]"),
    W("Pub/Sub", "PUBLISH to patterns", 50, "PUBLISH chat:{any}:typing {text}", listener="PSUBSCRIBE [chat:{j}:*]"),
    W(
        "Pub/Sub",
        "keyspace notifications",
        20,
        "SET user:{any}:name {text}",
        once="CONFIG SET notify-keyspace-events K$",
        listener="PSUBSCRIBE [__keyspace@0__:user:{j}:*]",
    ),
    W(
        "Pub/Sub",
        "tracking by prefix",
        20,
        "SET user:{any}:name {text}",
        listener="HELLO 3; CLIENT TRACKING ON BCAST [PREFIX user:{j}:]",
    ),
    W(
        "Pub/Sub",
        "tracking by key",
        2000,
        "GET key:{any}; SET key:{any} {text}",
        each=STRINGS,
        login="HELLO 3; CLIENT TRACKING ON NOLOOP",
    ),
    W(
        "ACL",
        "key patterns",
        10,
        "GET app:{any}:{key}",
        once="ACL SETUSER app on nopass +@all [~app:{j}:*]",
        login="AUTH app none",
    ),
    W("scripts", "rate limiter", 500, "EVALSHA {@limit} 1 quota:{any} 1"),
    W("scripts", "leaky bucket", 500, "EVALSHA {@bucket} 1 bucket:{any} {i}"),
    W("scripts", "lock", 500, "SET lock:{same} {i} NX EX 30; EVALSHA {@release} 1 lock:{same} {i}"),
    W("scripts", "job queue", 200, "RPUSH q {job}; EVALSHA {@reserve} 2 q active {any}", each="RPUSH q {job}"),
    W("scripts", "reply of similar jobs", 200, "EVALSHA {@peek} 1 q", each="RPUSH q {job}", pipeline=4),
    W("scripts", "cjson", 10, "EVALSHA {@json} 1 doc", once="SET doc {doc}"),
    W("scripts", "cmsgpack", 10, "EVALSHA {@msgpack} 0 {n}"),
    W("scripts", "pairs", 40, "EVALSHA {@total} 1 cart", each="HSET cart item:{i} {key}"),
    W("scripts", "arithmetic", 200, "EVALSHA {@checksum} 0 {n}"),
    W("scripts", "strings and sorting", 40, "EVALSHA {@labels} 0 {n}"),
    W("scripts", "patterns", 40, "EVALSHA {@split} 0 {n}"),
    W("scripts", "metatables and pcall", 100, "EVALSHA {@objects} 0 {n}"),
)

REPEAT = re.compile(r"\[(?:(\d+) )?([^\]]*)\]")
PLACEHOLDER = re.compile(r"\{([@\w]+)\}")


class Renderer:
    """Turns the templates of one workload into RESP. The same seed gives the same requests."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.random = random.Random(size)
        self.letters = "".join(self.random.choices(string.ascii_lowercase, k=4096)) * (max(size, MIXED[1]) // 4096 + 3)
        self.expanded: dict[str, str] = {}
        self.documents: list[str] = []
        self.number = self.same = 0

    def text(self, length: int) -> str:
        start = self.random.randrange(4096)
        end = start + length
        return self.letters[start:end]

    def document(self) -> str:
        """One of several documents: a single one would train the CPU's branch predictor."""
        if len(self.documents) < 8:
            rows = [{"sku": self.text(10), "stock": self.random.randrange(10**5), "sizes": ["S", "M"], "sale": False}
                    for _ in range(self.size)]
            self.documents.append(json.dumps(rows, separators=(",", ":")))
        return self.random.choice(self.documents)

    def value(self, match: re.Match[str]) -> str:
        name = match.group(1)
        below = {"any": self.size, "digit": 10, "key": KEYS, "rand": 10**6}.get(name)
        if below:
            return str(int(self.random.random() * below))
        if name in ("text", "blob"):
            return self.text(16 if name == "text" else self.size)
        if name == "mixed":
            return self.text(self.random.randint(*MIXED))
        if name == "job":
            return f'{{"type":"resize","attempts":0,"id":{self.random.randrange(10**9)},"path":"{"/images" * 35}"}}'
        if name == "point":
            return f"{self.random.uniform(2.1, 2.6):.5f} {self.random.uniform(48.7, 49.0):.5f}"
        return self.document() if name == "doc" else str(self.number if name == "i" else self.same)

    def expand(self, template: str) -> str:
        """Replaces what is the same in all operations."""

        def repeat(match: re.Match[str]) -> str:
            return " ".join(match.group(2).replace("{j}", str(j)) for j in range(int(match.group(1) or self.size)))

        text = REPEAT.sub(repeat, template).replace("{n}", str(self.size))
        for name, source in SCRIPTS.items():
            text = text.replace(f"{{@{name}}}", hashlib.sha1(source.encode(), usedforsecurity=False).hexdigest())
        return text

    def commands(self, template: str, numbers: range) -> Iterator[list[str]]:
        if template not in self.expanded:
            self.expanded[template] = self.expand(template)
        for number in numbers if template else ():
            self.number, self.same = number, self.random.randrange(self.size)
            yield from (command.split() for command in PLACEHOLDER.sub(self.value, self.expanded[template]).split(";"))

    def render(self, template: str, numbers: range = range(1)) -> bytes:
        return b"".join(map(encode, self.commands(template, numbers)))


def encode(words: list[str]) -> bytes:
    return (f"*{len(words)}\r\n" + "".join([f"${len(word)}\r\n{word}\r\n" for word in words])).encode()
