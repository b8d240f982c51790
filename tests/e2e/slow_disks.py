"""Controls tests/drill/slow_disk.c, which delays every fsync of a server."""

from pathlib import Path

from harness import preload


class SlowDisks:
    def __init__(self, directory: Path):
        self.directory = directory
        self.library = preload("../drill/slow_disk", directory)

    def attach(self, server) -> None:
        """Restarts the server on a disk that is fast at first."""
        server.stop()
        self.set([server], 0)
        server.env = {**server.env, **self.library, "SLOW_DISK_FILE": str(self.directory / str(server.port))}
        server.start()

    def set(self, servers, ms: int) -> None:
        for server in servers:
            (self.directory / str(server.port)).write_text(str(ms))
