"""Scenarios for one server."""

from catalog import scenario
from topologies import Server


@scenario(Server, {"appendfsync": "always"}, only="aof", sample=True)
def power_failure_always(w):
    """The power fails under a slow disk with appendfsync always, which must lose nothing."""
    w.slow_disk(0.05, w.m1)
    w.wait(1)
    w.power_failure(w.m1, risk=0)
    w.start(w.m1)


@scenario(Server, only="aof")
def power_failure_in_rewrite(w):
    """The power fails while the append-only file is rewritten on a slow disk."""
    w.slow_disk(0.5, w.m1)
    w.order(w.m1, "BGREWRITEAOF")
    w.wait(1)
    w.power_failure(w.m1)
    w.start(w.m1)


@scenario(Server, only="aof")
def file_ends_in_zeros(w):
    """A power failure leaves zeros at the end of the append-only file."""
    w.power_failure(w.m1, behind=[w.m1], zeros=True)
    w.start(w.m1)


@scenario(Server, only="aof")
def torn_file(w):
    """The append-only file ends in the middle of a command."""
    w.crash(w.m1)
    w.edit(w.m1.newest_aof(), lambda data: data[:-7])
    w.start(w.m1)


@scenario(Server, only="aof")
def flushall_undone(w):
    """The operator deletes a FLUSHALL from the append-only file."""
    w.undo_flushall(w.m1)


@scenario(Server, only="aof")
def full_disk(w):
    """The disk is full for a while, and the server crashes after it has room again."""
    make_room = w.fill_disk(w.m1)
    w.m1.ask("SET", "large", "x" * 10000)
    w.wait(3)
    make_room()
    w.expect_writes("with room on the disk")
    w.crash(w.m1)
    w.start(w.m1)


@scenario(Server, only="snapshots")
def restart_on_slow_disk(w):
    """A server with snapshots is restarted while each fsync takes 3 seconds."""
    w.slow_disk(3, w.m1)
    w.restart(w.m1)


@scenario(Server, only="snapshots")
def aof_turned_on(w):
    """The operator turns on the append-only file, and the server crashes after the rewrite."""
    w.order(w.m1, "CONFIG", "SET", "appendonly", "yes")
    w.order(w.m1, "CONFIG", "REWRITE")
    w.expect("the rewrite ends", lambda: not w.m1.is_rewriting())
    w.wait(1)
    w.crash(w.m1)
    w.start(w.m1)


@scenario(Server, spares=1)
def moved_to_new_host(w):
    """The data directory of a stopped server is copied to another host."""
    w.stop(w.m1)
    w.copy_files(w.m1)(w.n1)
    w.master = w.n1
    w.start(w.n1)
