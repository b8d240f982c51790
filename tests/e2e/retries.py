"""Decides whether tools/test may run a failed test again.

A busy machine can explain a timeout, or a measured duration or rate that misses its bound. It cannot explain a crash, a
sanitizer report or a wrong reply, so every other failure is final.
"""

import subprocess

import redis

from harness import BAD_OUTPUT, WaitTimeout

TIMEOUTS = (WaitTimeout, TimeoutError, subprocess.TimeoutExpired, redis.TimeoutError)


def is_measurement(operator, left, right):
    return operator in ("<", "<=", ">", ">=") and float in (type(left), type(right))


def may_retry(error, missed_bound):
    """`missed_bound` says that the last failed comparison was a measurement. A server that has crashed also fails the
    cleanup of its test, which is never a timeout."""
    if BAD_OUTPUT.search(str(error).encode(errors="replace")) or "the server died" in str(error):
        return False
    return isinstance(error, TIMEOUTS) or (missed_bound and isinstance(error, AssertionError))
