"""Helpers for the tests of snapshots without fork."""

from pathlib import Path

from harness import wait_until

WALK = ["--snapshot-method", "walk"]
FROZEN = 10 ** 9        # With this rdb-key-save-delay, a walk saves one bucket, and then only the keys that change.


def cmd(server, *args):
    with server.raw() as c:
        return c.cmd(*args)


def field(server, name):
    return server.info("persistence")[name]


def begin(server, method="walk", delay=FROZEN):
    server.config_set("snapshot-method", method, "rdb-key-save-delay", delay)
    assert cmd(server, "BGSAVE") == b"Background saving started"


def wait_idle(server):
    def idle():
        info = server.info("persistence")
        return info["rdb_bgsave_in_progress"] == info["aof_rewrite_in_progress"] == info["aof_rewrite_scheduled"] == "0"
    wait_until(idle, 60, what="no snapshot is running")


def finish(server):
    """Lets the snapshot run at full speed, and returns the content of its file."""
    server.config_set("rdb-key-save-delay", 0)
    wait_idle(server)
    assert field(server, "snapshot_last_error") == "none"
    return Path(server.dir, "dump.rdb").read_bytes()
