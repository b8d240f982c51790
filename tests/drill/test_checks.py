"""Tests the checks of write order with histories that a run produces only rarely."""

import pathlib
import sys
import unittest
from types import SimpleNamespace

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))     # for examples.py

import archive  # noqa: E402
import data_checks  # noqa: E402
from clients import LISTS, Request  # noqa: E402
from faults import Outage  # noqa: E402


def violations(mode="async", undeclared_keys=True, power_fails_at=11):
    """A transaction is acknowledged and archived, but ends up behind a later write. Counts what each of the two checks finds."""
    old = Request(LISTS[:2], b"old", 10, 10.1, "ok", by_gateway=True, undeclared_keys=undeclared_keys)
    new = Request(LISTS[1:2], b"new", 15, 15.1, "ok")
    drill = SimpleNamespace(layout=SimpleNamespace(mode=mode, appendfsync="everysec"), load=SimpleNamespace(writes=[old, new], reads=[]),
                            outages=[Outage("all", "all", [], [], True, {}, power_fails_at, power_fails_at + 5)])
    archived = {key: [b"old"] if key in old.keys else [] for key in LISTS}
    history = data_checks.History(drill, {**archived, LISTS[1]: [b"new", b"old"]})
    return (len(list(data_checks.reordered_writes(history))),
            len(list(archive.restored_lists_that_never_existed(archive.Restored(history, 10.5, {}, archived)))))


class WriteOrder(unittest.TestCase):
    def test_recovery_may_repeat_the_lost_write_of_an_open_script(self):
        self.assertEqual(violations(), (0, 0))

    def test_all_other_writes_keep_their_order(self):
        for case in {"undeclared_keys": False}, {"mode": "strong"}, {"mode": "serve"}, {"power_fails_at": 1}, {"power_fails_at": 30}:
            with self.subTest(case):
                self.assertEqual(violations(**case), (1, 1))


if __name__ == "__main__":
    unittest.main()
