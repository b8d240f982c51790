"""What the applications of test_gateway_libraries.py share. They know only the address of a standalone server."""

import os
import sys
import time

URL = os.environ["REDIS_URL"]
QUEUES = ["critical", "default", "mail", "low"]


def wait_for(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "the jobs did not finish"
        time.sleep(0.02)


def serve(play_round):
    """Plays one round for each number on standard input."""
    for line in sys.stdin:
        play_round(int(line))
        print("ok", flush=True)
