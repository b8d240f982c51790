"""The state, the threads and the open files of a process. Each can disappear between the listing and the read, which raises an OSError."""

import contextlib
import os
from pathlib import Path


def is_stopped(pid: int) -> bool:
    return "\nState:\tT" in Path(f"/proc/{pid}/status").read_text("ascii")


def threads_of(pid):
    """Returns the name of each thread by its ID."""
    names = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):
            names[int(task.name)] = (task / "comm").read_text("ascii").strip()
    return names


def open_files(pid):
    """Returns the name and the status of each open file."""
    files = []
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            files.append((os.readlink(link), link.stat()))
    return files
