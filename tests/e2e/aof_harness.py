"""Reads the marks in a server's append-only files, and leaves the files as a failure would."""

import os
import re
import shutil
from pathlib import Path

from harness import wait_until
from strong_harness import kill

LAST_MARK = re.compile(rb"\r\nouro-at:(\d+):\d+:[0-9a-f]{8}(:\d+)?\r\n\Z")


def incremental_file(server):
    return max(Path(server.dir, "appendonlydir").glob("*.incr.aof"), key=lambda path: int(path.name.split(".")[2]))


def without_marks(text):
    return re.sub(rb"\*2\r\n\$4\r\nPING\r\n\$\d+\r\nouro-(at|past):[^\r]*\r\n", b"", text)


def marked_offset(server):
    """Returns the offset in the mark that ends the file, or -1 if it ends with something else."""
    match = LAST_MARK.search(incremental_file(server).read_bytes()[-200:])
    return int(match[1]) if match else -1


def is_written(server):
    """With `appendfsync everysec`, a running fsync postpones writes to the file, even acknowledged ones."""
    info = server.info("persistence")
    return info["aof_buffer_length"] == info["aof_rewrite_in_progress"] == "0"


def wait_marked(server):
    """Returns the size of the append-only file, once it has all writes and ends with a mark."""
    wait_until(lambda: is_written(server) and marked_offset(server) >= 0)
    return incremental_file(server).stat().st_size


def kill_once_written(server):
    wait_until(lambda: is_written(server))
    kill(server)


def lose_power(server, size):
    """Leaves the files as they are after a reboot in which the append-only file kept `size` bytes."""
    if server.alive():
        kill(server)
    os.truncate(incremental_file(server), size)


def replace_with_copies(server):
    """Replaces the incremental files of a stopped server with copies, which have no valid position."""
    for path in Path(server.dir, "appendonlydir").glob("*.incr.aof"):
        os.replace(shutil.copy(path, path.with_suffix(".copy")), path)
