"""Random commands with arguments of 0 bytes to some hundred kB, along every path that a command can take. At the end the
master, its replica, the append-only file and the RDB file hold the same data.

OURO_RANDOM_RUNS: seeds to run (default 2). OURO_RANDOM_SEED: the first of them.
"""

import os
import select

import pytest

from harness import Error, Status, encode, wait_no_snapshot, wait_until
from random_commands import Commands
from replication_harness import FAST, caught_up, of_master

RUNS = int(os.environ.get("OURO_RANDOM_RUNS", "2"))
FIRST = int(os.environ.get("OURO_RANDOM_SEED", "1"))
STEPS = 600

LIBRARY = """#!lua name=paths
redis.register_function('by_keys', function(keys, args) return redis.pcall(args[1], keys[1], unpack(args, 2)) end)
redis.register_function('by_args', function(keys, args) return redis.pcall(unpack(args)) end)
"""
BY_ARGS = b"return redis.pcall(unpack(ARGV))"
BY_KEYS = b"return redis.pcall(ARGV[1], KEYS[1], unpack(ARGV, 2))"


class Paths:
    """Connections to one server, and the ways in which they send commands."""

    def __init__(self, server, seed):
        self.make = Commands(seed)
        self.random = self.make.random
        self.control = server.raw()
        self.clients = [server.raw(), server.raw()]
        self.clients[1].cmd("HELLO", 3)
        self.waiting = server.raw()
        self.waiting_id = self.waiting.cmd("CLIENT", "ID")
        self.control.cmd("FUNCTION", "LOAD", "REPLACE", LIBRARY)

    def close(self):
        for c in [self.control, self.waiting, *self.clients]:
            c.close()

    def step(self):
        path = self.random.choice([self.plain, self.pipelined, self.transaction, self.script, self.script, self.function,
                                   self.script_in_transaction, self.blocked, self.paused])
        path(self.random.choice(self.clients), self.make.some())

    def plain(self, c, commands):
        for command in commands:
            c.cmd(*command)

    def pipelined(self, c, commands):
        c.send(b"".join(map(encode, commands)))
        for _ in commands:
            c.read()

    def transaction(self, c, commands):
        self.pipelined(c, [["MULTI"], *commands, ["EXEC"]])

    def scripted(self, command):
        """The command as a script, whose own text may be long."""
        padding = b" " * self.random.choice([0, 0, 1000, 40000])
        if self.random.random() < 0.5:
            return ["EVAL", BY_ARGS + padding, 0, *command]
        return ["EVAL", BY_KEYS + padding, 1, command[1] if len(command) > 1 else b"k", command[0], *command[2:]]

    def script(self, c, commands):
        self.pipelined(c, [self.scripted(command) for command in commands])

    def script_in_transaction(self, c, commands):
        self.transaction(c, [self.scripted(command) for command in commands])

    def function(self, c, commands):
        self.pipelined(c, [["FCALL", "by_args", 0, *command] for command in commands[1:]] +
                       [["FCALL", "by_keys", 1, commands[0][-1], commands[0][0], *commands[0][1:-1]]])

    def paused(self, c, commands):
        """Held for 5 ms, with what they had sent."""
        self.control.cmd("CLIENT", "PAUSE", 5, self.random.choice(["ALL", "WRITE"]))
        self.random.choice([self.pipelined, self.transaction, self.script])(c, commands)

    def blocked(self, c, commands):
        """A client waits for keys until one of them gets something, or CLIENT UNBLOCK."""
        make, one = self.make, self.random.choice
        key, other = make.text() + b"l", make.text()
        wait, push = one([
            (["BLPOP", other, key, 0], ["RPUSH", key, make.text()]),
            (["BLMOVE", key, b"l:1", "LEFT", "RIGHT", 0], ["LPUSH", key, make.text(), make.text()]),
            (["BLMPOP", 0, 2, other, key, "LEFT"], ["RPUSH", key, make.text()]),
            (["BZPOPMIN", key, other, 0], ["ZADD", key, 1, make.text()]),
            (["XREAD", "BLOCK", 0, "STREAMS", other, key, "0", "$"], ["XADD", key, "*", make.text(), make.text()])])
        self.waiting.send(encode(wait))
        wait_until(lambda: self.answered() or b" flags=b" in self.control.cmd("CLIENT", "LIST", "ID", self.waiting_id))
        one([self.pipelined, self.transaction, self.script, self.function])(c, [*commands, push, ["DEL", key]])
        wait_until(lambda: self.answered() or not self.control.cmd("CLIENT", "UNBLOCK", self.waiting_id))
        self.waiting.read()

    def answered(self):
        return self.waiting.buf or select.select([self.waiting.socket], [], [], 0)[0]


def digest(server):
    with server.raw() as c:
        reply = c.cmd("DEBUG", "DIGEST")
    assert isinstance(reply, Status)
    return reply


@pytest.mark.parametrize("seed", range(FIRST, FIRST + RUNS))
def test_arguments_of_any_size_on_every_path(start, seed):
    print("seed", seed)
    master = start([*FAST, "--appendonly", "yes", "--appendfsync", "no", "--slowlog-log-slower-than", 0])
    replica = start([*FAST, *of_master(master.port)])
    caught_up(master, replica)
    paths = Paths(master, seed)
    for _ in range(STEPS):
        paths.step()
    paths.close()
    want = digest(master)
    caught_up(master, replica)
    assert digest(replica) == want, "the replica differs"
    wait_no_snapshot(master)
    with master.raw() as c:
        for what in ("LOADAOF", "RELOAD"):
            assert not isinstance(c.cmd("DEBUG", what), Error)
            assert digest(master) == want, "after DEBUG " + what
