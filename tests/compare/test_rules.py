"""Tests the verdicts and the choice of conditions with results that a run produces only rarely."""

import pathlib
import re
import sys
import unittest
from types import SimpleNamespace

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / "drill"), str(TESTS)]

import applications  # noqa: E402
import cases  # noqa: E402
import catalog  # noqa: E402
import downtimes  # noqa: E402
import manual  # noqa: E402
import report  # noqa: E402
import verdict  # noqa: E402
from runner import Program, Runner  # noqa: E402

# How each row of "Which writes survive" in docs/replication.md begins, and the scenarios that play it.
ROWS = {
    "You switch masters": "pair-rolling-restart-on-slow-disks shard-rolling-reboot",
    "You stop all three nodes": "shard-all-nodes-stopped-master-last",
    "You stop the replicas": "shard-replica-stopped-before-the-master",
    "The master or its host fails": "sentinel-master-crash shard-host-lost",
    "The master and its clients are cut off": "sentinel-master-partitioned cluster-master-partitioned",
    "All hosts lose power": "sentinel-master-never-boots shard-master-never-boots",
    "You force a failover": "cluster-master-never-boots shard-two-hosts-lost",
    "The replica is running": "sentinel-quick-reboot cluster-master-loses-its-data",
    "The master has an append-only file": "cluster-late-replicas",
    "The master has a snapshot": "pair-master-power-failure",
    "The replica returns within 60 seconds": "sentinel-late-replica-with-newer-snapshot",
    "The replica returns later": "sentinel-very-late-replica-with-newer-snapshot",
    "The replica had missed writes": "shard-stale-copy-boots-first",
    "The replica has restarted without an append-only file": "shard-copy-with-weaker-persistence-boots-first cluster-late-master-with-newer-snapshot",
    "The replica has restarted, and is still catching up": "shard-only-replica-catches-up",
}


def run(down=0.4, crashes=(), **damage):
    keys = {kind: damage.get(kind, 0) for kind in ("lost", "lost_settled", "returned", "returned_settled")}
    return {"keys": keys, "applications": {kind: damage.get(kind, 0) for kind in verdict.APPLICATION_DAMAGE}, "margin": 5, "steps": {},
            "served_after": 1, "replicated_after": 1, "rescued": False, "seconds_without_writes": down, "crashes": crashes}


class Downtimes(unittest.TestCase):
    CASE = cases.fixed(catalog.load()["pair-late-master"])

    def result(self, ours, latest, lines="", limits_downtime=True, **their_damage):
        """Compares runs with these outages."""
        build, release = Program("build", None), Program("release", None, limits_downtime=limits_downtime)
        runner = Runner(1, None, None)
        runner.play = lambda _, program, attempt: run(ours[attempt]) if program is build else run(latest[attempt], **their_damage)
        return runner.compare(self.CASE, [build], [build, release], False, downtimes.find(downtimes.parse(lines), self.CASE))["result"]

    def test_a_long_outage_counts_unless_it_saves_data(self):
        self.assertEqual(self.result([55] * 3, [0.4] * 3), "failed")
        self.assertEqual(self.result([3.7] * 3, [0.4] * 3), "passed")
        self.assertEqual(self.result([55] * 3, [0.4] * 3, lost_settled=300), "passed")
        self.assertEqual(self.result([55] * 3, [0.4] * 3, limits_downtime=False), "passed")

    def test_the_median_run_decides(self):
        self.assertEqual(self.result([22, 5, 21], [4, 7, 23]), "failed")
        self.assertEqual(self.result([22, 5, 6], [4, 7, 5]), "passed")
        self.assertEqual(self.result([22, 21, 20], [4, 21, 23]), "passed")

    def test_a_released_outage_does_not_become_the_baseline(self):
        self.assertEqual(self.result([22, 5, 21], [22] * 3, "pair-late-master aof,small 4.3 0.4.0"), "failed")
        self.assertEqual(self.result([22, 5, 6], [22] * 3, "pair-late-master aof,small 4.3 0.4.0"), "passed")
        self.assertEqual(self.result([22] * 3, [22] * 3, "pair-late-master aof,slow 4.3 0.4.0\npair-late-replica aof 1 0.4.0"), "passed")

    def test_an_accepted_outage_replaces_both_limits_and_needs_a_reason(self):
        lines = "pair-late-master aof,small 4.3 0.4.0\npair-late-master aof 20 accepted: It saves data."
        self.assertEqual(self.result([22] * 3, [4] * 3, lines), "passed")
        self.assertEqual(self.result([55] * 3, [55] * 3, lines), "failed")
        for line in "pair-late-master aof 20 accepted:", "pair-late-master aof 20", "pair-late-master quick 20 0.4.0":
            self.assertRaises(ValueError, downtimes.parse, line)

    def test_only_a_shard_that_has_awaited_a_member_gets_the_time_for_that(self):
        for down, has_awaited, is_too_long in (36, True, False), (46, True, True), (36, False, True):
            self.assertEqual(verdict.is_down_longer([{**run(down), "awaited_member": has_awaited}], [run(6)]), is_too_long)

    def test_each_noticeably_longer_outage_is_listed(self):
        outages = {"same": (5.9, 5), "brief": (0.6, 0.2), "stall": (1.3, 0.2), "wait": (36, 6), "shorter": (1, 6)}
        comparisons = [{"scenario": name, "conditions": "", "runs": {"build": [run(ours)], "release": [run(theirs)]}}
                       for name, (ours, theirs) in outages.items()]
        self.assertEqual([line.split()[:2] for line in report.longer_outages(comparisons, "build", "release")],
                         [["2", "of"], ["wait", "36.0"], ["stall", "1.3"]])

    def test_only_a_better_median_without_damage_is_recorded(self):
        def recorded(text, *runs):
            return [(record.seconds, record.source) for record in downtimes.parse(downtimes.updated(text, "0.6.0", [(self.CASE, runs)]))]
        old = "pair-late-master aof,small,async 4.3 0.4.0"
        self.assertEqual(recorded("", run(9), run(1), run(5)), [(5, "0.6.0")])
        self.assertEqual(recorded(old, run(9), run(1), run(2)), [(2, "0.6.0")])
        self.assertEqual(recorded(old, run(9), run(1), run(5)), [(4.3, "0.4.0")])
        for bad in run(lost_settled=1), {**run(), "served_after": None}, {**run(), "steps": {"start": {"ok": False}}}, {"error": ""}:
            self.assertEqual(recorded(old, run(), run(), bad), [(4.3, "0.4.0")])

    def test_each_recorded_line_names_a_case_that_can_be_played(self):
        scenarios = catalog.load()
        for record in downtimes.parse(downtimes.PATH.read_text()):
            self.assertTrue(cases.permits(scenarios[record.scenario], record.conditions), record)


class Verdicts(unittest.TestCase):
    def test_one_run_is_enough_for_a_crash_or_for_settled_keys(self):
        for bad in run(lost_settled=1), run(returned_settled=1), run(crashes=["m1 died of SIGSEGV"]):
            self.assertTrue(verdict.is_confirmed([bad, run(), run()], [run()] * 3), bad)
        self.assertFalse(verdict.is_confirmed([run(lost=100), run(), run()], [run()] * 3))
        self.assertFalse(verdict.is_confirmed([run(lost_settled=1), run(), run()], [run(), run(lost_settled=1), run()]))

    def test_a_broken_promise_fails_even_if_the_other_server_is_no_better(self):
        broken = {**run(lost=1), "broken_promises": ["loses writes without reporting it"]}
        self.assertEqual(verdict.differences(broken, run(lost=20)), {"loses writes without reporting it"})
        self.assertTrue(verdict.is_confirmed([broken, run(), run()], [run(lost=20)] * 3))

    def test_staying_down_fails_unless_the_scenario_allows_it_and_it_saves_data(self):
        down = {**run(), "served_after": None, "replicated_after": None}
        self.assertEqual(verdict.differences(down, run(lost_settled=300)), {"stays down"})
        self.assertEqual(verdict.differences({**down, "rescued": True}, run()), {"stays down"})
        self.assertFalse(verdict.differences({**down, "rescued": True}, run(lost_settled=300)))

    def test_damage_to_applications_counts(self):
        for kind, text in verdict.APPLICATION_DAMAGE.items():
            self.assertEqual(verdict.differences(run(**{kind: 31}), run()), {text})
            self.assertFalse(verdict.differences(run(**{kind: 31}), run(**{kind: 20})))

    def test_only_messages_that_an_open_connection_missed_count(self):
        for sessions, is_listening, missed in ([[1, 2], [7, 8, 9]], True, 0), ([[1, 5]], False, 3), ([[1, 2]], True, 7), ([[1, 2]], False, 0):
            subscriber = SimpleNamespace(sessions=sessions, is_listening=is_listening)
            self.assertEqual(applications.Subscriber.missed(subscriber, range(10), True), missed, sessions)


class Cases(unittest.TestCase):
    def test_a_run_covers_every_pair_and_plays_restarts_with_both_kinds_of_persistence(self):
        for seed in range(5):
            chosen = cases.cover(list(catalog.load().values()), seed)
            self.assertEqual(cases.missing_pairs(chosen), [])
            self.assertEqual([str(case) for case in chosen if not cases.permits(case.scenario, case.conditions)], [])
            for name in "pair-late-master", "shard-master-never-boots-with-two-copies", "cluster-rolling-restart":
                kinds = {case.conditions.persistence == "aof" for case in chosen if (case.scenario.name, case.conditions.mode) == (name, "async")}
                self.assertEqual(kinds, {True, False}, name)

    def test_every_scenario_of_one_shard_and_no_other_has_the_default_mode(self):
        for name, each in catalog.load().items():
            self.assertEqual(cases.permits(each, ["default"]), name.startswith("shard-"), name)

    def test_each_scenario_that_may_stay_down_is_listed_with_its_reason(self):
        section = (TESTS / "compare" / "README.md").read_text().partition("### Outages without an end")[2].partition("\n#")[0]
        listed = re.findall(r"^\| `([a-z-]+)` \| \w", section, re.MULTILINE)
        staying_down = [name for name, each in catalog.load().items() if "may_stay_down" in catalog.names_used(each.play)]
        self.assertEqual(sorted(listed), sorted(staying_down))

    def test_each_row_of_the_table_of_surviving_writes_has_a_scenario(self):
        situations, scenarios = manual.surviving_writes(), catalog.load()
        self.assertEqual([text[:len(start)] for text, start in zip(situations, ROWS)], list(ROWS))
        self.assertEqual(len(situations), len(ROWS))
        self.assertEqual([name for names in ROWS.values() for name in names.split() if name not in scenarios], [])


if __name__ == "__main__":
    unittest.main()
