"""A server or Sentinel of any of the compared programs. Each has a host of its own."""

import collections

import manual
import nodes
from access import ADMIN
from hosts import Host
from resp import Connection, Error

Line = collections.namedtuple("Line", "id address flags master slots")


def text_of(reply):
    return reply.decode() if isinstance(reply, bytes) else ""


class Member(nodes.Node):
    def __init__(self, program, name, number, port, access, uptime):
        super().__init__(program, Host(name, number, 1, uptime), port)     # Each host is a zone of its own.
        self.access, self.is_sentinel = access, False
        self.name, self.endpoint = name, "%s:%d" % self.address
        self.options = ()
        self.unreachable = False    # It is frozen or partitioned on purpose.
        self.has_closed_ports = False
        self.id = None              # in the cluster
        self.reconnect = None       # while its host has no power

    def configure(self, settings, *lines):
        logins = [] if self.is_sentinel else self.access.server_lines(settings)
        settings = self.access.listeners({"bind": self.host.ip, "protected-mode": "no", **settings, "port": self.port, "dir": self.dir})
        own = ["%s %s" % (name, str(value).replace(manual.EXAMPLE_IP, self.host.ip)) for name, value in settings.items()]
        self.config.write_text("".join(line + "\n" for line in [*own, *logins, *lines]))

    def arguments(self):
        return self.config, *["--sentinel"] * self.is_sentinel, *self.options

    def connect(self, timeout):
        """One command can wait for several slow syncs, so the timeout is longer than in the drill."""
        return Connection(self.address, None if self.is_sentinel else ADMIN, 3 * timeout)

    def is_up(self):
        return bool(self.process) and self.running() and not self.unreachable

    def answers(self):
        reply = self.ask("PING")
        return not isinstance(reply, Error) or reply.code not in ("UNREACHABLE", "LOADING")

    def role(self):
        return self.fields("INFO", "replication").get("role")

    def key_count(self):
        return self.fields("INFO", "keyspace").get("db0", "").partition(",")[0]

    def view(self):
        """The lines of CLUSTER NODES, by node ID."""
        rows = [line.split() for line in text_of(self.ask("CLUSTER", "NODES")).splitlines()]
        return {row[0]: Line(row[0], row[1].partition("@")[0], row[2].split(","), row[3], row[8:]) for row in rows}

    def is_rewriting(self):
        info = self.fields("INFO", "persistence")
        return {info.get(name) for name in ("aof_rewrite_in_progress", "aof_rewrite_scheduled", "rdb_bgsave_in_progress")} != {"0"}

    def newest_aof(self):
        return max(self.dir.glob("appendonlydir/*.incr.aof"), key=lambda path: int(path.name.split(".")[-3]))


def as_dict(reply):
    """Converts a flat array of names and values."""
    pairs = zip(reply[::2], reply[1::2]) if isinstance(reply, list) else ()
    return {name.decode(): value.decode() if isinstance(value, bytes) else value for name, value in pairs}
