"""Tests the drill's checks with histories and states that a run produces only rarely."""

import pathlib
import sys
import unittest
from types import SimpleNamespace

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))     # for examples.py

import archive  # noqa: E402
import data_checks  # noqa: E402
import pipelines  # noqa: E402
from clients import LISTS, Request  # noqa: E402
from deployment import Deployment, Layout  # noqa: E402
from faults import Outage  # noqa: E402
from resumptions import Permit  # noqa: E402


def drill_with(mode, load, outages=(), permits=()):
    return SimpleNamespace(layout=Layout(mode, 2, 1, "", "everysec", None), load=load, outages=outages, permits=permits)


def violations(mode="async", undeclared_keys=True, power_fails_at=11):
    """A transaction is acknowledged and archived, but ends up behind a later write. Counts what each of the two checks finds."""
    old = Request(LISTS[:2], b"old", 10, 10.1, "ok", by_gateway=True, undeclared_keys=undeclared_keys)
    new = Request(LISTS[1:2], b"new", 15, 15.1, "ok")
    drill = drill_with(mode, SimpleNamespace(writes=[old, new], reads=[]),
                       [Outage("all", "all", [], [], True, {}, power_fails_at, power_fails_at + 5)])
    archived = {key: [b"old"] if key in old.keys else [] for key in LISTS}
    history = data_checks.History(drill, {**archived, LISTS[1]: [b"new", b"old"]})
    return (len(list(data_checks.reordered_writes(history))),
            len(list(archive.restored_lists_that_never_existed(archive.Restored(history, 10.5, {}, archived)))))


class WriteOrder(unittest.TestCase):
    def test_recovery_may_repeat_the_lost_write_of_an_open_script(self):
        self.assertEqual(violations(), (0, 0))

    def test_all_other_writes_keep_their_order(self):
        for case in {"undeclared_keys": False}, {"mode": "strong"}, {"mode": "default"}, {"mode": "serve"}, {"power_fails_at": 1}, {"power_fails_at": 30}:
            with self.subTest(case):
                self.assertEqual(violations(**case), (1, 1))


def loss_violations(at=10, kept=(), **reported):
    """A transaction is acknowledged and read, and the power fails at second 11. Counts lost writes, partial ones and dirty reads."""
    write, read = Request(LISTS[:2], b"a", at, at + 0.1, "ok"), Request(LISTS[1:2], b"a", at + 0.2, at + 0.3, "ok")
    drill = drill_with("default", SimpleNamespace(writes=[write], reads=[read]), [Outage("all", "all", [], [], True, {}, 11, 60)],
                       [Permit(11, 11.5, {}, **{"reported_keys": frozenset(LISTS), **reported})])
    history = data_checks.History(drill, {**dict.fromkeys(LISTS, ()), **dict.fromkeys(kept, [b"a"])})
    return [len(list(check(history))) for check in (data_checks.lost_writes, data_checks.partial_transactions, data_checks.stale_or_dirty_reads)]


class DefaultMode(unittest.TestCase):
    def test_only_a_recent_write_may_be_lost_and_only_if_its_shard_reports_that(self):
        self.assertEqual(loss_violations(), [0, 0, 0])
        for case in {"at": 1}, {"at": 12}, {"reported_keys": frozenset(LISTS[2:])}:
            with self.subTest(case):
                self.assertEqual(loss_violations(**case), [1, 0, 1])

    def test_a_power_failure_splits_no_transaction_unless_a_member_is_given_up(self):
        self.assertEqual(loss_violations(kept=LISTS[:1]), [0, 1, 0])
        self.assertEqual(loss_violations(kept=LISTS[:1], may_split=True), [0, 0, 0])


def pipeline_violations(first, second, seen=(None, None)):
    """A pipeline appends a and b to one list, and then c to another. Another one reads the second list before the first."""
    node = SimpleNamespace(name="gateway")
    writes = [Request([key], value, 10, 10.1, "unknown", node=node) for key, value in zip(LISTS[:1] + LISTS[:2], [b"a", b"b", b"c"])]
    reads = [Request([key], value, 10, 10.1, "ok", node=node) for key, value in zip(LISTS[1::-1], seen)]
    load = SimpleNamespace(writes=[*writes, Request([], outcome="ok")], reads=reads, pipelines=[(writes, []), ([], reads)])
    history = data_checks.History(drill_with("async", load), {**dict.fromkeys(LISTS, ()), LISTS[0]: first, LISTS[1]: second})
    return [len(list(check(history))) for check in pipelines.CHECKS]


class PipelineOrder(unittest.TestCase):
    def test_any_prefix_may_take_effect_and_be_seen(self):
        for case in ([], []), ([b"a"], []), ([b"a", b"b"], [b"c"], (None, b"a")), ([b"a", b"b"], [b"c"], (b"c", b"b")):
            with self.subTest(case):
                self.assertEqual(pipeline_violations(*case), [0, 0])

    def test_swapped_writes_and_gaps_are_found(self):
        self.assertEqual(pipeline_violations([b"b", b"a"], []), [1, 0])
        self.assertEqual(pipeline_violations([b"a"], [b"c"]), [1, 0])

    def test_a_read_that_misses_an_earlier_write_is_found(self):
        self.assertEqual(pipeline_violations([b"a", b"b"], [b"c"], (b"c", b"a")), [0, 1])


class StubNode:
    def __init__(self, port, master_port=None):
        self.address = ("10.0.1.1", port)
        self.info = {"master_host": "10.0.1.1", "master_port": str(master_port)} if master_port else {}

    def ask(self, *_):
        return [[0, 99, [b"10.0.1.1", 7000]], [100, 16383, [b"10.0.1.1", 7001]]]

    def fields(self, *_):
        return self.info


class Shards(unittest.TestCase):
    def test_a_replica_that_cluster_slots_omits_belongs_to_its_shard(self):
        first, second, replica, voter = StubNode(7000), StubNode(7001), StubNode(7002, master_port=7001), StubNode(7003)
        deployment = Deployment.__new__(Deployment)
        deployment.nodes, deployment.former_nodes, deployment.dns = [first, second, replica, voter], [], SimpleNamespace(addresses={})
        self.assertEqual([(shard.master, shard.replicas) for shard in deployment.complete_shards()], [(first, []), (second, [replica])])


if __name__ == "__main__":
    unittest.main()
