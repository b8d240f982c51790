"""A shard in strong mode without Sentinel or a cluster, and ways to wait for its states."""

import contextlib
import signal
import socket
from typing import Any, Callable, Iterator, Sequence

from harness import Closed, Raw, Server, WaitTimeout, encode, wait_until
from procfs import is_stopped
from replication_harness import FAST, of_master

Start = Callable[..., Server]
STRONG = ["--strong", "yes", *FAST]
REPLY_OFF, REPLY_ON, REPLY_SKIP = (encode(["CLIENT", "REPLY", mode]) for mode in ("OFF", "ON", "SKIP"))


def state(server: Server) -> str:
    return server.info("replication")["strong_state"]


def wait_state(server: Server, *states: str, timeout: float = 30) -> None:
    try:
        wait_until(lambda: state(server) in states, timeout, what="strong_state is " + " or ".join(states))
    except WaitTimeout as e:
        raise WaitTimeout("%s\n%s\n%s" % (e, server.info("replication"), server.log()[-3000:])) from None


def wait_serving(master: Server, *replicas: Server, timeout: float = 30) -> None:
    """Waits until exactly these nodes are the full members, and each of them has a lease."""
    wait_state(master, "master", timeout=timeout)
    for replica in replicas:
        wait_state(replica, "member", timeout=timeout)
    nodes = (master, *replicas)

    def serving() -> bool:
        infos = [node.info("replication") for node in nodes]
        return all(int(i["strong_members"]) == len(nodes) and int(i["strong_lease_ms"]) > 0 for i in infos)
    wait_until(serving, timeout, what="all members have a lease")


def accepts_write(server: Server, key: str) -> bool:
    """For polling a shard that is stopped or changes its members, which disconnects the clients whose replies it holds."""
    with contextlib.suppress(Closed), server.raw() as c:
        return bool(c.cmd("SET", key, 1) == b"OK")
    return False


def force(server: Server) -> None:
    """Makes a server the only member of its shard. This is also the quickest way to found one."""
    with server.raw() as c:
        wait_until(lambda: c.cmd("REPLICATION", "FORCE") == b"OK", what="REPLICATION FORCE is accepted")


def start_shard(start: Start, replicas: int = 1, timeout_ms: int = 1000, args: Sequence[Any] = ()) -> list[Server]:
    """Returns the master and its replicas, all serving. With a long timeout, a stopped replica stalls the shard for as
    long as a test needs."""
    common = [*STRONG, "--strong-timeout", timeout_ms, *args]
    master = start(common)
    force(master)
    others = [start([*common, *of_master(master.port)]) for _ in range(replicas)]
    wait_serving(master, *others)
    return [master, *others]


@contextlib.contextmanager
def stopped(server: Server) -> Iterator[None]:
    """Suspends the process for the duration of the block, and fails if something else resumes it."""
    server.send_signal(signal.SIGSTOP)
    try:
        wait_until(lambda: is_stopped(server.pid), what="the process is stopped")
        yield
    finally:
        if server.alive():
            still_stopped = is_stopped(server.pid)
            server.send_signal(signal.SIGCONT)
            assert still_stopped, "the server was resumed before the end of the block"


def kill(server: Server) -> None:
    server.send_signal(signal.SIGKILL)
    server.wait_exit()


def wait_held(server: Server, clients: int) -> None:
    wait_until(lambda: int(server.info("replication")["strong_held_clients"]) == clients,
               what="%d clients have held replies" % clients)


def describe(master: Server, c: Raw) -> str:
    """Shows whether the requests of a client were acknowledged, refused, buffered or dropped, and why."""
    replies = None
    with contextlib.suppress(socket.timeout):
        replies = c.socket.recv(200)
    with master.raw() as admin:
        clients = admin.cmd("CLIENT", "LIST").decode()
    return f"First replies: {replies!r}\n{clients}{master.info('all')}\n{master.output()[-2000:]}"


def flood(shard: list[Server], c: Raw, request: bytes) -> tuple[int, bytes]:
    """Repeats the request until the master stops reading. Returns the number of complete requests, and the bytes that
    complete one more."""
    master, replica = shard
    sent = 0
    c.socket.settimeout(0.5)
    with contextlib.suppress(socket.timeout):
        while sent < 1 << 28:
            sent += c.socket.send(request[sent % len(request):])
    assert sent < 1 << 28, f"The master read everything.\n{describe(master, c)}\n{replica.output()[-2000:]}"
    c.socket.settimeout(30)
    return sent // len(request), request[sent % len(request):]
