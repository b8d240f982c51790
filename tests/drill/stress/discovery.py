"""An application that finds its servers as Sentinel clients do, and a watcher of each node's discovery port."""

import contextlib
import itertools
import time
from typing import Any, Iterator

import traffic
from base import note, now
from record import Period
from resp import Connection, Error

NAME = "mymaster"
ROUNDS_PER_CONNECTION = 10
COUNTER = "counter"
Address = tuple[str, int]


def discovery_address(production: Any, node: Any) -> Address:
    return node.host.ip, production.discovery["discovery-port"]


def ask(production: Any, node: Any, subcommand: str) -> Any:
    """Returns None if the port is closed."""
    with contextlib.suppress(OSError), contextlib.closing(Connection(discovery_address(production, node), None, traffic.REPLY_SECONDS)) as c:
        return c.call("SENTINEL", subcommand, NAME)
    return None


def named_master(production: Any, node: Any) -> Address | None:
    reply = ask(production, node, "GET-MASTER-ADDR-BY-NAME")
    return (reply[0].decode(), int(reply[1])) if reply else None


def disagreement(production: Any, master: Any) -> str | None:
    """Describes a node that does not name this master."""
    for node in production.nodes:
        if (named := named_master(production, node)) != master.gateway:
            return "the discovery port of %s names %s instead of %s" % (node.name, named, master.name)
    return None


class SentinelClient(traffic.Client):
    """Each new connection begins with the next Sentinel, and tries the others only if that one is closed."""

    def __init__(self, run: Any, name: str) -> None:
        super().__init__(run, name)
        self.turn = itertools.cycle(run.production.nodes)

    def sentinels(self) -> Iterator[Any]:
        return itertools.islice(self.turn, len(self.run.production.nodes))

    def open_connection(self) -> tuple[Connection, str]:
        for node in self.sentinels():
            if address := named_master(self.run.production, node):
                return self.connect_to(address, b"master")
        raise ConnectionRefusedError(Error("NOSENTINEL No node names a master"))

    def connect_to(self, address: Address, role: bytes) -> tuple[Connection, str]:
        connection = Connection(address, self.login, traffic.REPLY_SECONDS)
        reply = connection.call("ROLE")
        if isinstance(reply, Error):
            raise ConnectionRefusedError(reply)
        if reply[0] != role:
            raise ConnectionRefusedError(Error("WRONGROLE %s:%d has the role %s" % (*address, reply[0].decode())))
        return connection, address[0]


class ReplicaClient(SentinelClient):
    """Like redis-py, it uses the master if it cannot connect to a listed replica."""

    def open_connection(self) -> tuple[Connection, str]:
        for row in ask(self.run.production, next(self.turn), "REPLICAS") or []:
            entry = dict(zip(row[::2], row[1::2]))
            if b"s_down" in entry[b"flags"]:
                continue
            try:
                opened = self.connect_to((entry[b"ip"].decode(), int(entry[b"port"])), b"slave")
            except OSError as error:
                if traffic.reply_in(error):
                    raise   # It has replied with an error, which needs a cause.
                continue
            self.run.counts["connections to replica ports"] += 1
            return opened
        return super().open_connection()


def use_discovery(run: Any) -> None:
    """Writes to the master and reads from a replica. It reconnects often, because only new connections ask for addresses."""
    writer, reader = SentinelClient(run, "sentinel-writer"), ReplicaClient(run, "sentinel-reader")
    while not run.calm.is_set():
        with contextlib.closing(writer), contextlib.closing(reader):
            for _ in range(ROUNDS_PER_CONNECTION):
                writer.append(2)
                read_back(run, writer, reader)
                run.calm.wait(0.1)


def read_back(run: Any, writer: SentinelClient, reader: ReplicaClient) -> None:
    """Only strong mode promises that a replica shows an acknowledged write."""
    written, read = writer.send([("INCR", COUNTER)]), reader.send([("GET", COUNTER)])
    if run.production.layout.mode == "async" or not written or not read:
        return
    if isinstance(written[0], Error) or isinstance(read[0], Error):
        return
    if int(read[0] or 0) < written[0]:
        run.record.wrong_values.append((now(), "%s returned a counter that is older than an acknowledged write" % reader.node))


def watch_port(run: Any, node: Any) -> None:
    """Stays subscribed, so that it notices even a short closure. An isolated node closes its gateway ports at the same time."""
    closure = None
    while True:
        with contextlib.suppress(OSError), contextlib.closing(Connection(discovery_address(run.production, node), None, None)) as connection:
            if not isinstance(connection.call("SUBSCRIBE", "+switch-master"), Error):
                if closure:
                    note("the discovery port of %s is open" % node.name)
                    closure.ended, closure = now(), None
                while True:
                    note("%s announces %s" % (node.name, connection.read()[2].decode()))
        if not closure:
            note("the discovery port of %s is closed" % node.name)
            run.record.closures.append(closure := Period("closure", node.name, now()))
        time.sleep(0.2)
