"""Users and settings follow the data when a cluster is rebuilt (docs/protocols/shared-table.md#rebuilt-clusters)."""

import pathlib
import shutil

import pytest

from cluster import Cluster
from harness import wait_until
from secret_harness import form_shards
from shared_harness import TEMPLATE, add_template_node, settle, share, template_cluster
from slots_tool import slots
from test_shared_table import ALL, kill, setting, status, table_file, wait_current, wait_saved

pytestmark = pytest.mark.ouro_only

LINES = {**TEMPLATE, "appendonly": "yes", "user gone": "on >first"}
KEPT = (b"20", {"second"}, {"third"}, None)
FROM_FILES = (b"12", {"first"}, None, {"first"})
DISCARDED = "drops the users and settings"


def values(node):
    return setting(node, "hz"), node.passwords("app"), node.passwords("new"), node.passwords("gone")


def make_changes(node):
    share(node, "ACL", "SETUSER", "app", "resetpass", ">second")
    share(node, "ACL", "SETUSER", "new", "on", ">third", *ALL)
    share(node, "ACL", "DELUSER", "gone")
    share(node, "CONFIG", "SET", "hz", 20)


def write_key(master, replicas):
    with master.raw() as c:
        assert c.cmd("SET", "key", 1) == b"OK" and c.cmd("WAIT", replicas, 30000) == replicas


def nodes_conf(node):
    return pathlib.Path(node.dir, "nodes.conf")


def restart_without_nodes_conf(nodes):
    for node in nodes:
        node.stop()
    for node in nodes:
        nodes_conf(node).unlink()
        node.start()


def ensure(nodes):
    slots("ensure", ",".join(node.address for node in nodes))


def expect(nodes, wanted):
    wait_until(lambda: all(len(node.nodes()) >= len(nodes) for node in nodes), 30)
    wait_current(*nodes)
    wait_until(lambda: [values(node) for node in nodes] == [wanted] * len(nodes), 10)
    settle(nodes)
    assert [values(node) for node in nodes] == [wanted] * len(nodes)
    assert not any(status(node)["failures"] for node in nodes)


@pytest.mark.parametrize("mishap", ["none", "second restart", "first node has no table"])
def test_ensure_keeps_the_table_with_the_keys(mishap):
    with template_cluster(lines=LINES) as cluster:
        nodes = cluster.nodes
        write_key(nodes[0], 2)
        make_changes(nodes[0])
        if mishap == "first node has no table":
            nodes[0].stop()
            table_file(nodes[0]).unlink()
        restart_without_nodes_conf(nodes)
        if mishap == "second restart":  # After it, only the operator can tell which copy of the keys should stay.
            for node in nodes:
                node.stop()
                node.start()
            for node in nodes[1:]:
                assert node.cmd("FLUSHALL") == node.cmd("CLUSTER", "RESET") == b"OK"
        ensure(nodes)
        expect(nodes, KEPT)
        assert nodes[0].cmd("GET", "key") == b"1" and not any(DISCARDED in node.log() for node in nodes)


def test_a_cluster_without_keys_keeps_its_table_although_a_new_node_is_listed_first():
    with template_cluster(lines=LINES) as cluster:
        old = cluster.nodes[:2]
        make_changes(old[0])
        kill(cluster.nodes[2])
        restart_without_nodes_conf(old)
        nodes = [add_template_node(cluster, LINES), *old]
        ensure(nodes)
        expect(nodes, KEPT)


@pytest.mark.parametrize("tool", ["ensure", "commands"])
def test_a_deletion_stays_although_the_node_with_the_keys_has_missed_it(tool):
    with template_cluster(lines=LINES) as cluster:
        master, other, stale = cluster.nodes
        write_key(master, 2)
        share(master, "CONFIG", "SET", "hz", 15)
        stale.stop()
        make_changes(master)
        restart_without_nodes_conf(cluster.nodes)
        for node in (master, other):
            assert node.cmd("FLUSHALL") == node.cmd("CLUSTER", "RESET") == b"OK"
        assert setting(stale, "hz") == b"15"
        if tool == "ensure":
            ensure([stale, master, other])
        else:  # The node looks like a complete cluster when it meets a peer, and no second peer can make up for that.
            slot = stale.cmd("CLUSTER", "KEYSLOT", "key")
            assert stale.cmd("CLUSTER", "ADDSLOTSRANGE", 0, slot - 1, slot + 1, 16383) == b"OK"
            wait_current(stale)
            master.meet(stale)
            expect([stale, master], KEPT)
            other.meet(stale)
        expect(cluster.nodes, KEPT)
        assert stale.cmd("GET", "key") == b"1"


def test_masters_that_meet_again_keep_the_table():
    with Cluster(0) as cluster:
        nodes = [add_template_node(cluster, LINES) for _ in range(3)]
        form_shards(cluster, 3)
        wait_current(*nodes)
        make_changes(nodes[0])
        restart_without_nodes_conf(nodes)
        for node, first, last in zip(nodes, (0, 5461, 10923), (5460, 10922, 16383)):
            assert node.cmd("CLUSTER", "ADDSLOTSRANGE", first, last) == b"OK"
        for node in nodes[1:]:
            node.meet(nodes[0])
        expect(nodes, KEPT)


def reset(nodes):
    for node in nodes:
        assert node.cmd("CLUSTER", "RESET", "HARD") == b"OK"


@pytest.mark.parametrize("tool", ["create", "ensure"])
def test_a_cluster_whose_nodes_were_all_reset_keeps_the_table(tool):
    with template_cluster(lines=LINES) as cluster:
        make_changes(cluster.nodes[0])
        reset(cluster.nodes)
        add_template_node(cluster, LINES)
        nodes = cluster.nodes
        if tool == "create":
            slots("create", *(node.address for node in nodes), "--replicas", 3)
        else:
            ensure(nodes)
        expect(nodes, KEPT)


def test_putting_the_old_nodes_conf_back_keeps_the_table():
    with template_cluster(lines=LINES) as cluster:
        nodes = cluster.nodes
        make_changes(nodes[0])
        for node in nodes:
            node.stop()
        texts = [nodes_conf(node).read_text() for node in nodes]
        restart_without_nodes_conf(nodes)
        for node, text in zip(nodes, texts):
            node.stop()
            nodes_conf(node).write_text(text)
        for node in nodes:
            node.start()
        expect(nodes, KEPT)


@pytest.mark.parametrize("how", ["reset", "no nodes.conf"])
def test_a_reused_node_brings_nothing_to_the_master_of_a_new_cluster(how):
    with template_cluster(1, LINES) as staging, Cluster(0) as production:
        reused, master = staging.nodes[0], add_template_node(production, LINES)
        make_changes(reused)
        (reset if how == "reset" else restart_without_nodes_conf)([reused])
        ensure([master, reused])
        expect([master, reused], FROM_FILES)


@pytest.mark.parametrize("how", ["removed", "reset"])
def test_a_reused_node_that_takes_the_slots_of_a_lost_shard_gets_the_table(how):
    with template_cluster(lines=LINES) as staging, template_cluster(1, LINES) as production:
        reused, survivor = staging.nodes[2], production.nodes[0]
        share(reused, "CONFIG", "SET", "hz", 30)
        make_changes(survivor)
        if how == "removed":
            slots("remove", staging.nodes[0].address, reused.address)
        else:
            for node in staging.nodes[:2]:
                kill(node)
            reset([reused])
        assert survivor.cmd("CLUSTER", "FLUSHSLOTS") == reused.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        reused.meet(survivor)
        expect([survivor, reused], KEPT)


def test_a_table_that_was_copied_to_the_master_of_another_cluster_is_discarded():
    with template_cluster(1, LINES) as staging, template_cluster(lines=LINES) as production:
        master = production.nodes[0]
        share(staging.nodes[0], "CONFIG", "SET", "hz", 30)
        make_changes(master)
        for node in (*staging.nodes, *reversed(production.nodes)):
            node.stop()
        shutil.copy(table_file(staging.nodes[0]), table_file(master))
        for node in production.nodes:
            node.start()
        expect(production.nodes, KEPT)


def test_a_stray_node_takes_no_table_from_a_rebuilt_master():
    with template_cluster(1, LINES) as staging, template_cluster(1, LINES) as production:
        stray, master = staging.nodes[0], production.nodes[0]
        share(stray, "CONFIG", "SET", "hz", 30)
        make_changes(master)
        restart_without_nodes_conf([master])
        assert master.cmd("CLUSTER", "SET-CONFIG-EPOCH", 50) == master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        stray.meet(master)
        wait_until(lambda: DISCARDED in stray.log(), 30)
        expect([master, stray], KEPT)


def test_a_discarded_table_outlasts_the_next_one_and_can_be_put_back():
    with template_cluster(1, LINES) as cluster:
        master = cluster.nodes[0]
        for change in (make_changes, lambda node: share(node, "CONFIG", "SET", "hz", 30)):
            change(master)
            wait_saved(master, b"dhz")
            reset([master])
            assert master.cmd("CLUSTER", "SHARED", "DISCARD") == master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
            wait_current(master)
        nodes = [master, add_template_node(cluster, LINES)]
        ensure(nodes)
        expect(nodes, FROM_FILES)
        for node in reversed(nodes):
            node.stop()
            table_file(node).unlink()
        shutil.copy(str(table_file(master)) + ".unused.1", table_file(master))
        for node in nodes:
            node.start()
        expect(nodes, KEPT)
