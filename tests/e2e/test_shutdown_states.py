"""A server stops cleanly in the middle of long-running work. The sanitizer build also checks that the teardown does not
use a component that it has already freed."""

import contextlib
import os
import signal
import socket

import pytest

from harness import encode, pass_time, wait_until
from replication_harness import FAST, of_master

SLOW_SAVE = ["--rdb-key-save-delay", 200000]


def populate(server, *args):
    with server.raw() as c:
        assert c.cmd("DEBUG", "POPULATE", *args) == b"OK"


def terminate(server):
    server.send_signal(signal.SIGTERM)
    assert server.wait_exit() == 0, server.output()[-3000:]


@pytest.mark.parametrize("first", ["master", "replica"])
@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_sigterm_while_the_snapshot_of_a_full_sync_is_written(start, diskless, first):
    master = start([*FAST, *SLOW_SAVE, "--repl-diskless-sync", diskless])
    populate(master, 500)
    replica = start(of_master(master.port))
    wait_until(lambda: master.info("persistence")["rdb_bgsave_in_progress"] == "1")
    for server in (master, replica) if first == "master" else (replica, master):
        terminate(server)


@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_sigterm_while_a_replica_loads(start, load):
    master = start(FAST)
    populate(master, 100000)
    replica = start([*of_master(master.port), "--repl-diskless-load", load, "--key-load-delay", 1000, "--appendonly", "yes",
                     "--loading-process-events-interval-bytes", 1024])
    wait_until(lambda: "1" in (replica.info("persistence")[field] for field in ("loading", "async_loading")))
    with replica.raw() as c:
        c.send(encode(["SHUTDOWN", "NOSAVE", "FORCE"]))
        assert replica.wait_exit() == 0, replica.output()[-3000:]


def test_shutdown_save_keeps_its_file_while_a_sync_file_is_sent(start):
    master = start([*FAST, "--repl-diskless-sync", "no", "--rdb-del-sync-files", "yes", "--rdbcompression", "no"])
    populate(master, 300, "key", 100000)
    with master.raw(rcvbuf=4096) as stalled, master.raw() as c:
        stalled.send(encode(["PSYNC", "?", -1]))
        wait_until(lambda: "state=send_bulk" in master.info("replication").get("slave0", ""))
        c.send(encode(["SHUTDOWN", "SAVE", "NOW"]))
        assert master.wait_exit() == 0, master.output()[-3000:]
    assert os.path.exists(os.path.join(master.dir, "dump.rdb"))


def test_sigterm_during_a_rewrite_with_waiting_clients(start):
    server = start([*SLOW_SAVE, "--appendonly", "yes"])
    populate(server, 500)
    waits = [["BLPOP", "list", 0], ["WAIT", 1, 0], ["WAITAOF", 1, 1, 0], ["XREAD", "BLOCK", 0, "STREAMS", "stream", "$"]]
    with socket.create_server(("127.0.0.1", 0)) as silent_target, server.raw() as c:
        assert c.cmd("BGREWRITEAOF").startswith(b"Background")
        clients = [server.raw() for _ in range(len(waits) + 1)]
        for client, command in zip(clients, waits):
            client.send(encode(command))
        wait_until(lambda: server.info("clients")["blocked_clients"] == str(len(waits)))
        clients[-1].send(encode(["MIGRATE", *silent_target.getsockname(), "key:1", 0, 500]))
        with silent_target.accept()[0]:
            terminate(server)
    for client in clients:
        client.close()


def test_a_slow_reader_that_keeps_sending_gets_its_whole_reply(start):
    """Input for a closed socket is answered with a reset, which discards what the kernel has not sent yet."""
    s = start()
    value = b"x" * 100_000
    with s.raw(rcvbuf=4096) as c:
        assert c.cmd("SET", "k", value) == b"OK"
        c.send(encode(["GET", "k"]))
        received = c.socket.recv(1)
        s.may_die = True
        s.send_signal(signal.SIGTERM)
        s.wait_log("User requested shutdown")
        pass_time(0.1)
        c.send(encode(["PING"]))
        with contextlib.suppress(ConnectionError):
            while chunk := c.socket.recv(65536):
                received += chunk
    assert received.startswith(b"$100000\r\n" + value + b"\r\n") and s.wait_exit() == 0
