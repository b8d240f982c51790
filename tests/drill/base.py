"""Paths, the clock and the helpers that all parts of the drill use."""

import pathlib
import subprocess
import threading
import time

HERE = pathlib.Path(__file__).resolve().parent
WORK = pathlib.Path("/run/drill")   # on a tmpfs that only this run can see
LOGS = WORK / "logs"
STARTED = time.monotonic()


class Failure(Exception):
    """A failed check after which the drill cannot continue."""

    def __init__(self, check, text):
        super().__init__(text)
        self.check = check


def now():
    return time.monotonic() - STARTED


def note(text):
    """Adds a line to the drill's own log, with the time of day, so that it can be compared with the nodes' logs."""
    with open(LOGS / "drill.log", "a") as log:
        log.write("%s %6.1f %s\n" % (time.strftime("%H:%M:%S"), now(), text))


def sh(*words, stdin=None):
    done = subprocess.run([str(word) for word in words], input=stdin, capture_output=True, text=True)
    if done.returncode:
        raise OSError("%s: %s" % (" ".join(done.args), done.stderr.strip()))


def spawn(function, *args):
    thread = threading.Thread(target=function, args=args, daemon=True)
    thread.start()
    return thread


def wait_until_none(obstacle, seconds, pause=0.25):
    """Calls `obstacle` until it returns nothing. Returns its last answer if that takes too long."""
    end = now() + seconds
    while (found := obstacle()) and now() < end:
        time.sleep(pause)
    return found


def seed_list(text):
    ranges = [[int(number) for number in part.split("-")] for part in text.split(",")]
    return [seed for numbers in ranges for seed in range(numbers[0], numbers[-1] + 1)]
