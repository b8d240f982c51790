"""Controls stalled_disk.c, which shortens the writes to the append-only file and can block them or the fsync."""

import ctypes
import mmap
from pathlib import Path

from harness import preload


class Board(ctypes.Structure):
    _fields_ = [(name, ctypes.c_int)
                for name in ("bytes_left", "holds_fsync", "write_waits", "fsync_waits", "synced_size", "fsyncs")]


def stalled_disk(directory: Path) -> tuple[Board, dict[str, str]]:
    """Returns the controls and the environment for one server. Nothing blocks at first."""
    path = directory / "stalled_disk"
    path.write_bytes(bytes(Board(bytes_left=-1)))
    with path.open("r+b") as f:
        board = Board.from_buffer(mmap.mmap(f.fileno(), 0))
    return board, {**preload("stalled_disk", directory), "STALLED_DISK": str(path)}
