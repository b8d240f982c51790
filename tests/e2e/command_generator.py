"""Generates random commands from the command table of a running server (COMMAND and COMMAND DOCS).

A new command is covered as soon as it is documented in the table. Values are chosen by the name of an argument where that
is needed to make the command succeed, and otherwise by its type. Every type has extreme values.
"""

import random
import time

# These commands change what the connection replies or is allowed to do. The test itself sends MULTI and EXEC.
LEFT_OUT = {"auth", "client", "discard", "exec", "hello", "multi", "quit", "reset", "script|debug",
            "subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe"}
# A command with such an argument would connect to a random address.
ADDRESS_ARGUMENTS = {"host", "ip", "port"}
# The relative frequency of a command is 1, or 5 if it writes, unless it is listed here.
WEIGHTS = {"flushall": 0.1, "flushdb": 0.2, "swapdb": 1, "select": 2, "xadd": 30, "xgroup|create": 15, "xreadgroup": 15,
           "set": 20, "hsetex": 15, "zadd": 15, "sadd": 15, "rpush": 15, "sort": 15, "dump": 5, "json.set": 20}

DATABASES = 3
KEY_PREFIXES = {"string": "string", "bitmap": "string", "list": "list", "set": "set", "sorted-set": "zset", "geo": "geo",
                "hash": "hash", "stream": "stream", "hyperloglog": "hll", "json": "json"}
DAY = 86400
UINT64_MAX = 2 ** 64 - 1
EXTREME_INTEGERS = [0, -1, -300, 255, 65536] + [sign * (2 ** bits + delta) for bits in (31, 32, 48, 53, 62, 63)
                                                for delta in (-1, 0, 1) for sign in (1, -1)] + [UINT64_MAX]
EXTREME_DOUBLES = ["inf", "-inf", "nan", "-0", "1e308", "-1e308", "5e-324", "1e-300", "1e17", "180", "-85.05112878", "0x10"]
EXTREME_IDS = ["0-0", "0-1", "-", "+", "$", ">", "*", "%d-%d" % (UINT64_MAX, UINT64_MAX), "%d-*" % UINT64_MAX,
               "1-%d" % UINT64_MAX, "(0-0", "(%d-%d" % (UINT64_MAX, UINT64_MAX)]
EXTREME_SIZES = [0, 12, 44, 45, 63, 64, 65, 127, 128, 255, 256, 4095, 4096, 8193, 20000]

CHOICES = {
    "group": ["g0", "g0", "g1"],
    "consumer": ["c0", "c1"],
    "encoding": ["u1", "i5", "u8", "u63", "i64"],
    "type": ["string", "hash", "stream"],
    "metric": ["key-count", "cpu-usec"],
    "cursor": ["0"],
    "min-idle-time": [0, 0, 1, 60000],
    "bit": [0, 1],
    "script": ["return redis.call('TYPE', KEYS[1])"],
    "function": ["generated"],
    "function-code": ["#!lua name=generated\nredis.register_function{function_name='generated', flags={'no-writes'}, "
                      "callback=function(keys) return #keys end}"],
    "command": ["GET", "MSETEX", "XREADGROUP", "ZUNIONSTORE", "SORT"],
    "by-pattern": ["nosort", "string*", "hash*->0", "hash*->1"],
    "get-pattern": ["#", "string*", "hash*->0", "hash*->1"],
    "path": ["$", "$", ".", "$.a", ".a", "$..*", "..a", "$[0]", "$.*[-1:]", "$..[?(@>0)]"],
    "ifdeq-digest": ["0" * 16],
    "ifdne-digest": ["0" * 16],
}
JSON_VALUES = ['{"a":[1,"x",true],"b":{"a":2.5}}', '[[1,2],"y",false]', '{"a":null}', '"z"', "true"]
STREAM_IDS = {"id", "start", "end", "lastid", "last-id", "max-deleted-id"}
RANGE_BOUNDS = {"min", "max", "start", "stop"}


def text(value):
    if isinstance(value, dict):
        return {text(k): text(v) for k, v in value.items()}
    if isinstance(value, list):
        return [text(v) for v in value]
    return value.decode() if isinstance(value, bytes) else value


def argument_names(arguments):
    return {name for a in arguments for name in (a["name"], *argument_names(a.get("arguments", [])))}


class Command:
    """One row of the command table."""

    def __init__(self, name, flags, docs):
        self.name = name
        self.group = docs["group"]
        self.arguments = docs.get("arguments", [])
        self.writes = "write" in flags
        self.blocks = "blocking" in flags or name.startswith("wait")
        self.usable = not ("admin" in flags or "subcommands" in docs or {name, name.split("|")[0]} & LEFT_OUT or
                           argument_names(self.arguments) & ADDRESS_ARGUMENTS)


def read_table(server):
    """Returns the commands of the server that are safe to send with random arguments."""
    with server.raw() as c:
        c.cmd("HELLO", 3)
        rows, docs = text(c.cmd("COMMAND")), text(c.cmd("COMMAND", "DOCS"))
    rows += [subcommand for row in rows for subcommand in row[9]]
    docs.update({name: sub for doc in docs.values() for name, sub in doc.get("subcommands", {}).items()})
    commands = [Command(row[0], row[2], docs[row[0]]) for row in rows]
    return sorted((command for command in commands if command.usable), key=lambda command: command.name)


class Generator:
    """Produces the same commands for the same seed and table, except for times near the present and DUMP payloads."""

    def __init__(self, table, seed, hash_tags=("",)):
        self.random = random.Random(seed)
        self.table = table
        self.weights = [WEIGHTS.get(command.name, 5 if command.writes else 1) for command in table]
        self.hash_tags = hash_tags
        self.payloads = [b""]       # The caller adds replies of DUMP.
        self.last_id = 0
        self.command = self.tag = self.repeats = None

    def commands(self, n):
        """Returns n pairs of a Command and the words of a request."""
        return [(command, self.request(command)) for command in self.random.choices(self.table, self.weights, k=n)]

    def request(self, command):
        self.command = command
        self.tag = self.random.choice(self.hash_tags)
        # All lists of one request have the same length, which is also the value of numkeys, numfields and the like.
        self.repeats = self.random.choice([1, 1, 1, 1, 2, 2, 3, 12])
        words = self.sequence(command.arguments)
        if words and self.sometimes(0.04):
            self.damage(words)
        return command.name.upper().split("|") + words

    def sometimes(self, probability):
        return self.random.random() < probability

    def damage(self, words):
        """Drops, repeats or replaces one argument."""
        at = self.random.randrange(len(words))
        other = self.random.choice(self.random.choice([EXTREME_INTEGERS, EXTREME_DOUBLES, EXTREME_IDS, words]))
        words[at:at + 1] = self.random.choice([[], [words[at]] * 2, [other], [other]])

    # ---- the grammar ----

    def sequence(self, arguments):
        return [word for argument in arguments for word in self.argument(argument)]

    def argument(self, argument):
        flags = argument.get("flags", [])
        if "optional" in flags and self.sometimes(0.55):
            return []
        token = [argument["token"]] if "token" in argument else []
        values = [self.single(argument) for _ in range(self.repeats if "multiple" in flags else 1)]
        if "multiple_token" in flags:
            return [word for value in values for word in token + value]
        return token + [word for value in values for word in value]

    def single(self, argument):
        if argument["type"] == "pure-token":
            return []
        if argument["type"] == "block":
            return self.sequence(argument["arguments"])
        if argument["type"] == "oneof":
            return self.argument(self.random.choice(argument["arguments"]))
        return [self.value(argument["name"], argument["type"])]

    # ---- values ----

    def value(self, name, kind):
        if kind == "key":
            return self.key()
        if kind in ("integer", "unix-time") and self.sometimes(0.08):
            return self.random.choice(EXTREME_INTEGERS)
        if name in CHOICES:
            return self.random.choice(CHOICES[name])
        if self.command.group == "json" and name == "value" and self.sometimes(0.8):
            return self.random.choice(JSON_VALUES)
        if name == "serialized-value":
            return self.payloads[int(self.random.random() * len(self.payloads))]
        if self.command.group == "stream" and name in STREAM_IDS:
            return self.stream_id()
        if self.command.group == "sorted-set" and name in RANGE_BOUNDS and kind != "integer":
            return self.range_bound()
        makers = {"integer": self.integer, "unix-time": self.unix_time, "double": self.double, "pattern": self.pattern}
        return makers.get(kind, self.string)(name)

    def key(self):
        prefix = KEY_PREFIXES.get(self.command.group)
        if prefix is None or self.sometimes(0.02):
            prefix = self.random.choice(list(KEY_PREFIXES.values()))
        return "%s%s%d" % (self.tag, prefix, self.random.randrange(1 if prefix == "stream" else 3))

    def integer(self, name):
        if name.startswith("num"):
            return self.repeats
        if name.endswith("db") or name.startswith("index") and self.command.group not in ("list", "json"):
            return self.random.randrange(DATABASES)
        if name == "seconds":
            return self.random.choice([1, 1000, 1000, 26 * DAY, 60 * DAY, 40000 * DAY])
        if name in ("milliseconds", "ttl"):
            return self.random.choice([1, 1, 2, 20, 10 ** 6, 10 ** 6, 26000 * DAY, 60000 * DAY])
        return self.random.choice([0, 0, 1, 1, 1, 2, 3, 5, 10, 100, -1, -1, -2, -5])

    def unix_time(self, name):
        now = time.time()
        seconds = self.random.choice([0.001, 3600, now / 1000, now - 60 * DAY, now - 26 * DAY, now - 1, now + 0.005,
                                      now + 1000, now + 1000, now + 26 * DAY, now + 60 * DAY, now * 1000])
        return int(seconds * 1000 if "milliseconds" in name else seconds)

    def double(self, _name):
        return self.random.choice(EXTREME_DOUBLES if self.sometimes(0.05) else ["0", "1", "2", "0.1", "13.5", "38.1", "-3"])

    def pattern(self, _name):
        return self.random.choice(["*", "*1", "?", "[a-", "\\", "", "{a}*", "*" * 50 + "x"])

    def string(self, _name):
        if self.sometimes(0.93):
            return self.random.choice(["0", "1", "2", "0", "1", "a", "b", "m%d" % self.random.randrange(30)])
        if self.sometimes(0.3):
            return self.random.choice(EXTREME_INTEGERS)
        return self.random.randbytes(1) * self.random.choice(EXTREME_SIZES)

    def stream_id(self):
        """XADD uses increasing IDs, and the other commands mostly name recent ones."""
        if self.sometimes(0.03):
            return self.random.choice(EXTREME_IDS)
        if self.command.name == "xadd":
            self.last_id += 1
            return self.random.choice(["%d-0", "%d-*"]) % self.last_id
        if self.command.name == "xreadgroup" and self.sometimes(0.8):
            return ">"
        return self.random.choice([0, self.last_id, max(0, self.last_id - self.random.randrange(20))])

    def range_bound(self):
        if "lex" in self.command.name or self.sometimes(0.1):
            return self.random.choice(["-", "+", "[1", "(a", "[", "(m2"])
        return self.random.choice(["0", "1", "-1", "5", "(1", "-inf", "+inf", self.double("")])
