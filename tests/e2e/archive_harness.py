"""Runs `ouro-slots archive`, and reads and restores its directory."""

import calendar
import os
import re
import signal
import subprocess
import time

from harness import CRASH_CODES, die_with_parent, wait_until
from slots_tool import TOOL, slots, slots_json
from transfer_harness import address


class Archiver:
    def __init__(self, source, path, *options, env=None, tool=TOOL):
        self.argv, self.path = [tool, "archive", source, str(path), *map(str, options)], path
        self.env = {"MALLOC_CONF": "junk:free", **(env or os.environ)}     # A use of freed memory then crashes.
        self.log, self.process = path.with_suffix(".log"), None

    def __enter__(self):
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(self.argv, stdout=log, stderr=log, env=self.env, preexec_fn=die_with_parent)
        return self

    def __exit__(self, *_):
        self.stop(signal.SIGKILL)

    def stop(self, number=signal.SIGTERM):
        self.process.send_signal(number)
        code = self.process.wait(60)
        assert code == 0 or (number == signal.SIGKILL and code not in CRASH_CODES), self.log.read_text()

    def restart(self, number):
        self.stop(number)
        self.__enter__()

    def said(self, text, times=1):
        wait_until(lambda: self.log.read_text().count(text) >= times or self.process.poll() is not None, 90, 0.1, text)
        assert self.process.poll() is None, self.log.read_text()

    def bases(self):
        return self.log.read_text().count("Saved a base")

    def mark(self, ahead=0):
        """Waits for a restorable second that has all earlier writes, and returns it. The next point may have been taken
        already, so the end of the archive must advance twice."""
        first, ends = int(time.time() + ahead) + 2, set()

        def reached():
            assert self.process.poll() is None, self.log.read_text()
            ranges = listing(self.path)["ranges"] if (self.path / "points").exists() else []
            ends.add(end := ranges[-1]["to"] if ranges else 0)
            return len(ends) > 2 and first <= end < first + 600 and end
        return wait_until(reached, 60, 0.1, "a restorable second")


def listing(path, *options, code=0):
    return slots_json("archive", "--list", path, *options, code=code)[-1]


def seconds(path):
    return [t for r in listing(path)["ranges"] for t in range(r["from"], r["to"] + 1)]


def restore(path, target, *options, **keywords):
    return slots("restore", path, address(target), "--flush", "--allow-mismatch", "--no-undo", *options, **keywords)


def time_used(output):
    return calendar.timegm(time.strptime(re.search(r"as of (\S+)Z", output)[1], "%Y-%m-%dT%H:%M:%S"))


def files(path):
    return sorted(p for p in path.rglob("*") if p.is_file() and p.suffix != ".lock")


def reported(node, field="newest_time"):
    return int(node.info("persistence")["backup_" + field])


def flip(path, share=0.5):
    with open(path, "r+b") as file:
        file.seek(position := int(path.stat().st_size * share))
        byte = file.read(1)[0]
        file.seek(position)
        file.write(bytes([byte ^ 1]))
