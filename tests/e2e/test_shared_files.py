"""A node's files change only that node (docs/protocols/shared-table.md#files)."""

import os
import pathlib
import shutil
import time

import pytest

import releases
from cluster import Cluster
from harness import free_port, pass_time, wait_until
from secret_harness import Writers
from shared_harness import TEMPLATE, add_template_node, settle, share, template_cluster, wait_entries
from slots_tool import slots
from test_shared_table import ALL, change, kill, setting, shared_cluster, status, table_file, users, wait_current, wait_saved

pytestmark = pytest.mark.ouro_only

MB = 1 << 20
OLD = releases.LATEST


def limits(nodes):
    return [int(setting(node, "maxmemory")) // MB for node in nodes]


def passwords(nodes):
    return [node.passwords() for node in nodes]


def app(password, rules="~* +@all"):
    return {"user app": "on >%s %s" % (password, rules)}


def test_a_restart_with_files_that_predate_a_shared_change_changes_nothing():
    with template_cluster() as cluster:
        master, replica, _ = nodes = cluster.nodes
        share(master, "CONFIG", "SET", "maxmemory", "30mb")
        share(master, "ACL", "SETUSER", "app", "resetpass", ">second")
        for node in nodes:
            node.edit({"maxmemory": "30mb", **app("second")})
        share(master, "CONFIG", "SET", "maxmemory", "100mb")
        share(master, "ACL", "SETUSER", "app", "resetpass", ">third")
        replica.restart()
        settle(nodes)
        assert limits(nodes) == [100] * 3 and passwords(nodes) == [{"third"}] * 3

        replica.restart(app("first", "~* +get"))    # The template is rolled back, and has other permissions.
        settle(nodes)
        assert passwords(nodes) == [{"third"}] * 3
        assert [b"+@all" in users(node)[0] for node in nodes] == [True, False, True]
        assert "has revoked a password or the rule 'on' of 'user app' in %s, line 3" % replica.template in replica.log()


def test_an_edit_changes_only_its_node_and_can_be_undone():
    with template_cluster() as cluster:
        master, replica, _ = nodes = cluster.nodes
        share(master, "CONFIG", "SET", "maxmemory", "100mb")
        share(master, "ACL", "SETUSER", "app", ">second")
        for _ in range(2):
            replica.restart({"maxmemory": "20mb", "user app": None})
            settle(nodes)
            assert limits(nodes) == [100, 20, 100] and passwords(nodes) == [{"first", "second"}, None, {"first", "second"}]
        replica.restart(TEMPLATE)
        assert limits(nodes) == [100] * 3 and passwords(nodes) == [{"first", "second"}] * 3

        replica.restart({"maxmemory": "20mb"})
        assert change(master, "CONFIG", "REWRITE") == b"OK"
        replica.restart()
        assert limits(nodes) == [100, 20, 100]
        share(master, "CONFIG", "SET", "maxmemory", "90mb")
        replica.restart()
        assert limits(nodes) == [90] * 3


def test_a_change_that_a_node_has_missed_wins_against_its_edit():
    with template_cluster() as cluster:
        master, replica, _ = nodes = cluster.nodes
        share(master, "CONFIG", "SET", "maxmemory", "100mb")
        replica.stop()
        share(master, "CONFIG", "SET", "maxmemory", "90mb")
        for changes in ({"maxmemory": "20mb"}, None):
            replica.restart(changes)
            assert limits(nodes) == [90] * 3


def test_an_edit_on_all_nodes_drops_the_entry_but_not_what_it_has_revoked():
    with template_cluster() as cluster:
        nodes = list(cluster.nodes)
        share(nodes[0], "CONFIG", "SET", "hz", 20)
        share(nodes[0], "ACL", "SETUSER", "app", "resetpass", ">second")
        for node in reversed(nodes):
            assert status(node)["entries"] == 2
            node.restart({"hz": 30, **app("second")})
        wait_entries(nodes, 0)
        assert [setting(node, "hz") for node in nodes] == [b"30"] * 3 and passwords(nodes) == [{"second"}] * 3

        new = add_template_node(cluster, {**TEMPLATE, "hz": 40})
        new.meet(nodes[0])
        wait_until(lambda: new.passwords() == {"second"}, 30)
        nodes[1].restart(TEMPLATE)
        assert [setting(node, "hz") for node in cluster.nodes] == [b"30", b"12", b"30", b"40"]
        assert passwords(cluster.nodes) == [{"second"}] * 4
        nodes[1].restart(app("third"))
        assert nodes[1].passwords() == {"third"}

        for node in cluster.nodes:
            node.edit(TEMPLATE)
        share(nodes[0], "RESET", "USER", "app")
        nodes[2].restart()
        assert passwords(cluster.nodes) == [{"first"}] * 4


@pytest.mark.parametrize("place", ["main file", "saved", "aclfile", "ACL LOAD"])
def test_deleting_the_line_of_a_user_removes_it(place):
    line = "user app on >pw ~* +@all"
    options = {"main file": {"lines": [line]}, "saved": {}}.get(place, {"users": line + "\n"})
    with shared_cluster(**options) as cluster:
        nodes = cluster.nodes
        assert change(nodes[0], "ACL", "SETUSER", "app", "on", ">more", *ALL) == b"OK"
        assert place != "saved" or change(nodes[0], "CONFIG", "REWRITE") == b"OK"
        for node in reversed(nodes):
            assert b"app" in node.cmd("ACL", "USERS")
            path = pathlib.Path(node.dir, "users.acl") if "users" in options else pathlib.Path(node.conf_path)
            path.write_text("".join(kept for kept in path.read_text().splitlines(True) if not kept.startswith("user app")))
            if place == "ACL LOAD":
                assert node.cmd("ACL", "LOAD") == b"OK"
            else:
                node.stop()
                node.start()
            wait_current(node)
            assert node.cmd("ACL", "USERS") == [b"default"]
        wait_entries(nodes, int(place == "saved"))  # A save has an entry too.
        assert [node.cmd("ACL", "USERS") for node in nodes] == [[b"default"]] * 3


def test_a_deleted_user_stays_deleted_if_only_the_disk_had_its_line():
    with template_cluster(1, {}) as cluster:
        node = cluster.nodes[0]
        share(node, "ACL", "SETUSER", "app", "on", ">first")
        node.edit(app("first"))
        share(node, "ACL", "DELUSER", "app")
        share(node, "CONFIG", "SET", "hz", 20)
        node.restart()
        assert node.passwords() is None


def test_a_reset_is_refused_if_the_files_of_a_node_would_stop_writes():
    with template_cluster() as cluster:
        master, replica, _ = nodes = cluster.nodes
        share(master, "CONFIG", "SET", "maxmemory", "100mb", "hz", 20)
        replica.edit({"maxmemory": "1000"})
        refusal = slots("config", master.address, "reset", "hz", "maxmemory", code=1)
        assert replica.address + " uses" in refusal and "--force" in refusal and limits(nodes) == [100] * 3
        slots("config", master.address, "reset", "hz")
        slots("config", master.address, "reset", "maxmemory", "--force")
        wait_until(lambda: limits([replica]) == [0])


def test_a_value_that_locks_out_all_clients_is_undone_by_a_line_with_the_default():
    with template_cluster() as cluster:
        master, replica, _ = nodes = cluster.nodes
        held = [node.raw() for node in nodes]
        share(master, "CONFIG", "SET", "maxclients", 1)
        with master.raw() as c:
            assert "max number of clients" in c.read()
        replica.restart({"maxclients": 10000})
        slots("config", replica.address, "reset", "maxclients")
        assert [c.cmd("CONFIG", "GET", "maxclients")[1] != b"1" for c in (held[0], held[2])] == [True] * 2
        for c in held:
            c.close()


@pytest.mark.parametrize("fault", ["missing", "empty", "half written"])
def test_a_file_that_is_unusable_when_a_change_arrives_is_no_edit_later(fault):
    with template_cluster() as cluster:
        master, replica, other = nodes = cluster.nodes
        texts = []
        for node in (replica, other):
            node.edit({"maxmemory": "30mb"})
            texts.append(node.template.read_text())
            node.template.unlink() if fault == "missing" else node.template.write_text(texts[-1][:5 * (fault != "empty")])
        share(master, "CONFIG", "SET", "maxmemory", "100mb")
        share(master, "ACL", "SETUSER", "app", ">second")
        assert "Can't read this node's configuration (%s" % replica.template in replica.log()
        other.stop()
        for node, text in zip((replica, other), texts):
            node.template.write_text(text)
            node.restart()
        assert limits(nodes) == [100] * 3 and passwords(nodes) == [{"first", "second"}] * 3
        replica.restart({"maxmemory": "40mb"})
        assert limits(nodes) == [100, 40, 100]


def test_no_directive_looks_edited_after_a_restart_with_the_same_files():
    lines = {"maxmemory": "50%", "save": "900 1\nsave 300 10", "client-output-buffer-limit": "pubsub 1mb 0 0", "slave-read-only": "yes",
             "notify-keyspace-events": "Ex", "hz": 9999, "repl-backlog-size": 1, "masterauth": '"a b"', "appendonly": "no"}
    with template_cluster(3, lines, args=["--timeout", 500]) as cluster:
        node = cluster.nodes[1]
        own = set(status(node)["per-node-directives"])
        values = node.cmd("CONFIG", "GET", "*")
        for pair in zip(values[::2], values[1::2]):
            if pair[0] not in own and node.cmd("CONFIG", "SET", *pair) == b"OK":
                share(node, "CONFIG", "SET", *pair)
        for _ in range(2):
            node.restart()
            origins = {name: item["origin"] for name, item in node.entries().items()}
            assert len(origins) > 100 and [name for name, origin in origins.items() if origin != b"shared"] == []
            assert node.cmd("CONFIG", "REWRITE") == b"OK"


def test_a_new_node_keeps_a_memory_limit_that_differs_from_the_template():
    with template_cluster() as cluster:
        master = cluster.nodes[0]
        share(master, "CONFIG", "SET", "maxmemory", "100mb", "hz", 20)
        new = [add_template_node(cluster, {**TEMPLATE, "maxmemory": limit}) for limit in ("200mb", "300mb", None)]
        slots("add", master.address, *(node.address for node in new), "--replica-of", master.address)
        for node in new:
            node.restart()
        assert limits(cluster.nodes) == [100, 100, 100, 100, 300, 100] and setting(new[1], "hz") == b"20"


@pytest.mark.parametrize("how", ["removed", "two removed", "new cluster", "copied file"])
def test_a_node_of_another_cluster_contributes_nothing(how):
    with template_cluster() as staging, template_cluster(1 if how == "new cluster" else 3) as production:
        share(staging.nodes[0], "ACL", "SETUSER", "tester", "on", ">first", *ALL)
        share(staging.nodes[0], "CONFIG", "SET", "hz", 20)
        movers = staging.nodes[1:] if how == "two removed" else staging.nodes[2:]
        if how == "copied file":
            for node in (movers[0], production.nodes[1]):
                node.stop()
            shutil.copy(table_file(movers[0]), table_file(production.nodes[1]))
            movers = [production.nodes[1].start()]
        else:
            slots("remove", staging.nodes[0].address, *(node.address for node in movers))
        if how == "two removed":
            movers[0].meet(movers[1])
            wait_until(lambda: len(movers[1].nodes()) == 2 and status(movers[1])["state"] == b"current")
        if how == "new cluster":
            assert production.nodes[0].cmd("CLUSTER", "FLUSHSLOTS") == b"OK"
            assert movers[0].cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        nodes = list({*production.nodes, *movers})
        movers[0].meet(production.nodes[0])
        wait_until(lambda: all(len(node.nodes()) == len(nodes) for node in nodes), 30)
        wait_until(lambda: [(node.passwords("tester"), setting(node, "hz")) for node in nodes] == [(None, b"12")] * len(nodes), 30)
        wait_entries(nodes, 0)
        assert "drops the users and settings of its earlier one" in movers[0].log()


def staging_values(nodes):
    return [(node.passwords("tester"), setting(node, "hz")) for node in nodes]


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("meets", ["production", "staging"])
def test_a_node_that_was_not_reset_contributes_nothing(meets, restarts):
    with template_cluster(1) as staging, template_cluster() as production:
        stray, master = staging.nodes[0], production.nodes[0]
        share(stray, "ACL", "SETUSER", "tester", "on", ">first", *ALL)
        share(stray, "CONFIG", "SET", "hz", 20)
        if restarts:
            share(master, "CONFIG", "SET", "maxmemory", "100mb")
            for node in (stray, *production.nodes):
                node.stop()
            for node in (stray, *production.nodes):
                node.start()
        wait_current(stray, *production.nodes)
        production.wait_ok()
        successor = next(node for node in production.nodes if not node.is_master())
        wait_until(successor.in_sync, 30)
        assert successor.cmd("CLUSTER", "FAILOVER") == b"OK"    # Its epoch is then above that of the stray node.
        wait_until(successor.is_master, 30)
        if meets == "production":
            stray.meet(master)
        else:
            master.meet(stray)
        nodes = [stray, *production.nodes]
        wait_until(lambda: not stray.is_master() and all(len(node.nodes()) == 4 for node in nodes), 30)
        wait_until(lambda: "drops the users and settings" in stray.log(), 10)   # Until then, its changes lack a majority.
        settle(nodes)
        assert staging_values(nodes) == [(None, b"12")] * 4
        assert limits(nodes) == [100 if restarts else 200] * 4
        assert ["drops the users and settings" in node.log() for node in nodes] == [True, False, False, False]


def test_a_cluster_keeps_its_identity_through_a_restart_without_one_node():
    with template_cluster() as staging, template_cluster() as production:
        stray, master, replica = staging.nodes[2], fail_over(production), production.nodes[0]
        share(stray, "CONFIG", "SET", "hz", 20)
        settle(production.nodes)
        for node in (*staging.nodes[:2], *production.nodes):
            kill(node)
        for node in (master, replica):
            node.start()
        stray.meet(master)
        wait_until(lambda: is_reported(stray, master), 30)
        assert staging_values([master, replica]) == [(None, b"12")] * 2


def test_a_replica_of_a_cluster_that_is_down_contributes_nothing_and_is_reported():
    with template_cluster() as staging, template_cluster() as production:
        stray, master = staging.nodes[2], fail_over(production)
        share(stray, "ACL", "SETUSER", "tester", "on", ">first", *ALL)
        share(stray, "CONFIG", "SET", "hz", 20)
        for node in staging.nodes[:2]:
            kill(node)
        stray.meet(master)
        wait_until(lambda: is_reported(stray, master), 30)
        settle(production.nodes)
        assert staging_values(production.nodes) == [(None, b"12")] * 3

        assert stray.cmd("CLUSTER", "RESET") == b"OK"
        stray.meet(master)
        nodes = [stray, *production.nodes]
        wait_until(lambda: staging_values(nodes) == [(None, b"12")] * 4, 30)
        wait_until(lambda: not any(status(node)["failures"] for node in nodes), 30)
        assert not any("drops the users and settings" in node.log() for node in production.nodes)


def test_a_new_node_that_takes_the_slots_of_a_lost_shard_before_it_joins_gets_the_table():
    with template_cluster(1) as cluster, template_cluster(1) as replacement:
        lost, new = cluster.nodes[0], replacement.nodes[0]
        survivor, other = add_template_node(cluster, TEMPLATE), add_template_node(cluster, TEMPLATE)
        lost_id = lost.id()
        share(lost, "CONFIG", "SET", "hz", 20)
        for node in (survivor, other):
            node.meet(lost)
        wait_until(lambda: all(setting(node, "hz") == b"20" and len(node.nodes()) == 3 for node in (survivor, other)), 10)
        kill(lost)
        for node in (survivor, other):
            node.cmd("CLUSTER", "FORGET", lost_id)
        new.meet(survivor)
        wait_until(lambda: setting(new, "hz") == b"20", 10)
        assert setting(survivor, "hz") == b"20" and "drops the users and settings" not in survivor.log()


def test_clusters_that_each_keep_a_third_of_the_slots_agree_on_one_table():
    with template_cluster(1) as first, template_cluster(1) as second, template_cluster(1) as third:
        nodes = [first.nodes[0], second.nodes[0], third.nodes[0]]
        for node, hz, foreign in zip(nodes, (20, 21, 22), ((5461, 16383), (0, 5460, 10923, 16383), (0, 10922))):
            share(node, "CONFIG", "SET", "hz", hz)
            assert node.cmd("CLUSTER", "DELSLOTSRANGE", *foreign) == b"OK"
        for node in nodes[1:]:
            node.meet(nodes[0])
        wait_until(lambda: all(node.cluster_info()["cluster_slots_assigned"] == "16384" for node in nodes), 30)
        # The winner depends on the order in which they meet, because the first two together have more slots than the third.
        wait_until(lambda: sum("drops the users and settings" in node.log() for node in nodes) >= 2, 30)
        wait_until(lambda: len({setting(node, "hz") for node in nodes}) == 1 and not any(status(node)["failures"] for node in nodes), 30)
        settle(nodes)
        assert {setting(node, "hz") for node in nodes} in ({b"20"}, {b"21"}, {b"22"})


def fail_over(cluster):
    """Returns the new master, whose epoch is above that of a cluster that has had no failover."""
    successor = next(node for node in cluster.nodes if not node.is_master())
    assert successor.cmd("CLUSTER", "FAILOVER") == b"OK"
    wait_until(lambda: successor.is_master() and all(node is successor or node.in_sync() for node in cluster.nodes), 30)
    return successor


def is_reported(stray, node):
    return stray.id().encode() in b"".join(status(node)["failures"])


def copy_with_own_change(original, cluster, same_id=False):
    """Starts a one-node cluster with a copy of the node's table, and makes a shared change in it."""
    copy = add_template_node(cluster)
    assert copy.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
    wait_saved(original, b"maxmemory")
    own_id, nodes_conf = copy.id(), pathlib.Path(copy.dir, "nodes.conf")
    copy.stop()
    if same_id:
        nodes_conf.write_text(nodes_conf.read_text().replace(own_id, original.id()))
    shutil.copy(table_file(original), table_file(copy))
    wait_current(copy.start())
    share(copy, "ACL", "SETUSER", "tester", "on", ">first", *ALL)
    share(copy, "CONFIG", "SET", "hz", 20)
    return copy


def test_a_member_that_no_node_can_dial_gets_changes_and_serves():
    """A wrong announced port has the effect of a one-way firewall."""
    with template_cluster() as cluster:
        master, _, hidden = cluster.nodes
        hidden.stop()
        hidden.args += ["--cluster-port", str(free_port()), "--cluster-announce-bus-port", str(free_port())]
        hidden.start()
        wait_current(hidden)
        assert change(master, "ACL", "SETUSER", "app", "resetpass", ">second") == b"OK"
        wait_until(lambda: hidden.passwords() == {"second"})
        assert change(hidden, "SET", "key", 1) == b"OK"


def test_a_clone_of_a_node_contributes_nothing():
    with template_cluster() as production, Cluster(0) as staging:
        master, _, original = production.nodes
        share(master, "CONFIG", "SET", "maxmemory", "100mb")
        clone = copy_with_own_change(original, staging, same_id=True)
        clone.stop()
        shutil.copy(os.path.join(original.dir, "nodes.conf"), clone.dir)
        clone.start()
        pass_time(2)
        assert staging_values([*production.nodes, clone]) == [(None, b"12")] * 3 + [({"first"}, b"20")]
        kill(clone)


@pytest.mark.parametrize("how", ["as it is", "without slots"])
def test_a_node_of_a_copy_with_a_new_id_contributes_nothing(how):
    with template_cluster() as production, Cluster(0) as staging:
        share(production.nodes[0], "CONFIG", "SET", "maxmemory", "100mb")
        master = fail_over(production)
        stray = copy_with_own_change(master, staging)
        settle(production.nodes)
        if how == "without slots":
            assert stray.cmd("CLUSTER", "FLUSHSLOTS") == b"OK"
        stray.meet(master)
        if how == "as it is":
            wait_until(lambda: all(is_reported(stray, node) for node in production.nodes), 10)
            assert staging_values(production.nodes) == [(None, b"12")] * 3
            assert stray.cmd("CLUSTER", "RESET") == b"OK"
            stray.meet(master)
        nodes = [stray, *production.nodes]
        wait_until(lambda: staging_values(nodes) == [(None, b"12")] * 4 and limits(nodes) == [100] * 4, 10)
        wait_until(lambda: not any(status(node)["failures"] for node in nodes), 10)
        kill(stray)


def test_a_master_keeps_serving_when_newcomers_with_own_changes_get_the_seats():
    with template_cluster(1) as cluster:
        master, first, second = cluster.nodes[0], add_template_node(cluster), add_template_node(cluster)
        share(master, "CONFIG", "SET", "hz", 20)
        first.meet(second)
        wait_current(first, second)
        share(first, "CONFIG", "SET", "maxmemory", "100mb")
        wait_saved(second, b"maxmemory")
        first.meet(master)
        for node in (first, second):
            wait_until(lambda node=node: node.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK", 10)
        wait_until(lambda: int(master.cluster_info()["cluster_voters"]) == 3, 30)
        settle(cluster.nodes)
        assert change(master, "SET", "key", 1) == b"OK"


def test_a_single_node_without_shared_changes_takes_nothing_from_a_running_cluster():
    with template_cluster(1) as staging, Cluster(0) as production:
        stray, master = staging.nodes[0], add_template_node(production)
        assert master.cmd("CLUSTER", "SET-CONFIG-EPOCH", 5) == master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        share(stray, "ACL", "SETUSER", "tester", "on", ">first", *ALL)
        share(stray, "CONFIG", "SET", "hz", 20)
        stray.meet(master)
        wait_until(lambda: staging_values([master, stray]) == [(None, b"12")] * 2, 10)
        assert master.is_master()
        kill(master)


@pytest.mark.parametrize("stray_restarts", [False, True])
def test_a_master_that_has_lost_its_file_takes_nothing_from_a_stray_node(stray_restarts):
    with template_cluster() as staging, template_cluster() as production:
        stray, master = staging.nodes[2], fail_over(production)
        replicas = [node for node in production.nodes if node is not master]
        share(stray, "CONFIG", "SET", "hz", 20)
        share(master, "CONFIG", "SET", "maxmemory", "100mb")
        for node in staging.nodes[:2]:
            kill(node)
        stray.meet(master)
        wait_until(lambda: is_reported(stray, master) and status(stray)["failures"], 30)
        for node in (*production.nodes, *[stray] * stray_restarts):
            kill(node)
        table_file(master).unlink()
        for node in (*[stray] * stray_restarts, master):
            node.start()
        pass_time(1.5)
        assert setting(master, "hz") == b"12"
        for node in replicas:
            node.start()
        wait_current(*production.nodes)
        assert limits(production.nodes) == [100] * 3 and staging_values(production.nodes) == [(None, b"12")] * 3


@pytest.mark.parametrize("takes_slots", ["survivor", "new node"])
def test_the_last_node_keeps_the_table_when_it_forgets_its_peers(takes_slots):
    with template_cluster(1) as cluster:
        lost, survivor, new = cluster.nodes[0], add_template_node(cluster), add_template_node(cluster)
        lost_id = lost.id()
        share(lost, "CONFIG", "SET", "hz", 20)
        survivor.meet(lost)
        wait_saved(survivor, b"dhz")
        kill(lost)
        wait_until(lambda: survivor.cmd("CLUSTER", "FORGET", lost_id) == b"OK", 10)
        survivor.stop()
        survivor.start()
        assert (new if takes_slots == "new node" else survivor).cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        new.meet(survivor)
        wait_until(lambda: setting(new, "hz") == b"20", 10)
        assert setting(survivor, "hz") == b"20" and "drops the users and settings" not in survivor.log()


# ---- version 0.5.0 ----

def state(node):
    return users(node), [setting(node, name) for name in ("maxmemory", "hz", "appendfsync", "maxmemory-samples")]


def switch(node, program):
    node.program = program
    node.restart()
    wait_until(lambda: node.is_master() or node.in_sync(), 30)


@releases.needs(OLD)
@pytest.mark.slow
def test_an_upgrade_and_a_rollback_under_load_change_no_user_or_setting():
    old = releases.program(OLD)
    lines = {**TEMPLATE, "user gone": "on >first", "appendonly": "yes", "shutdown-on-sigterm": "failover"}
    with template_cluster(lines=lines, program=old) as cluster:
        nodes = cluster.nodes
        share(nodes[0], "CONFIG", "SET", "maxmemory", "30mb", "appendfsync", "no")
        share(nodes[0], "ACL", "SETUSER", "app", "resetpass", ">second")
        for node in nodes:
            node.edit({"maxmemory": "30mb", **app("second")})
            os.utime(node.template, (time.time() - 1,) * 2)
        share(nodes[0], "CONFIG", "SET", "maxmemory", "100mb")
        share(nodes[0], "ACL", "SETUSER", "app", "resetpass", ">third")
        share(nodes[0], "ACL", "DELUSER", "gone")
        with Writers(nodes) as writers:
            for step, (node, program) in enumerate((node, program) for program in (None, old) for node in reversed(nodes)):
                expected = state(nodes[0])
                switch(node, program)
                writers.advance()
                assert [state(other) for other in nodes] == [expected] * 3
                share(nodes[step % 3], "CONFIG", "SET", "maxmemory-samples", 6 + step)
                share(nodes[step % 3], "ACL", "SETUSER", "step", "resetpass", ">%d" % step)
                assert "Can't read all shared" not in node.log()
        assert [state(node) for node in nodes] == [state(nodes[0])] * 3
        assert limits(nodes) == [100] * 3 and passwords(nodes) == [{"third"}] * 3 and nodes[0].passwords("gone") is None


@releases.needs(OLD)
def test_an_edit_that_comes_with_the_upgrade_applies_and_keeps_a_revoked_password_out():
    with template_cluster(program=releases.program(OLD)) as cluster:
        nodes = cluster.nodes
        share(nodes[0], "CONFIG", "SET", "hz", 20)
        share(nodes[0], "ACL", "SETUSER", "app", "resetpass", ">second")
        for done, node in enumerate(reversed(nodes), 1):
            node.stop()
            node.program = None
            node.restart({"hz": 30, **app("third")})
            assert [setting(other, "hz") for other in nodes] == [b"20"] * (3 - done) + [b"30"] * done
        wait_entries(nodes, 0)
        assert passwords(nodes) == [{"third"}] * 3
        settle(nodes)
        nodes[1].restart(app("first"))
        assert nodes[1].passwords() == {"second"}
