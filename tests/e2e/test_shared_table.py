"""With a cluster secret, users and settings belong to the cluster (docs/protocols/shared-table.md)."""

import concurrent.futures
import contextlib
import os
import pathlib
import shutil
import signal

import pytest

import secret_harness
from cluster import Cluster
from gateway_harness import frozen, key_on
from harness import Closed, Error, encode, wait_until
from network import private_network
from secret_harness import form_shards
from slots_tool import slots, slots_json

pytestmark = pytest.mark.ouro_only

ALL = ("~*", "+@all")


def table_file(node):
    return pathlib.Path(node.dir, "nodes.conf.shared")


def wait_saved(node, text):
    """Returns the node's file once it has the text. A change needs only a majority, so the file may not exist at first."""
    path = table_file(node)
    return wait_until(lambda: path.exists() and text in (content := path.read_bytes()) and content, what="the table is saved")


def status(node):
    reply = node.cmd("CLUSTER", "SHARED")
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2])}


def wait_current(*nodes):
    wait_until(lambda: all(status(node)["state"] == b"current" for node in nodes), 30, what="the tables are current")


def add_node(cluster, lines=(), args=(), users=None, **options):
    """Starts a node without a password. `users` is the text of its ACL file."""
    node = secret_harness.SecretNode(password=None, lines=["cluster-voter yes", *lines], args=args, **options)
    if users is not None:
        pathlib.Path(node.dir, "users.acl").write_text(users)
        node.args += ["--aclfile", os.path.join(node.dir, "users.acl")]
    cluster.nodes.append(node)
    return node.start()


@contextlib.contextmanager
def shared_cluster(nodes=3, masters=1, args=lambda i: (), **options):
    with Cluster(0) as cluster:
        for i in range(nodes):
            add_node(cluster, args=args(i), **options)
        form_shards(cluster, masters)
        wait_until(lambda: all(int(node.cluster_info()["cluster_voters"]) >= min(nodes, 3) for node in cluster.nodes), 30)
        wait_current(*cluster.nodes)
        yield cluster
        for node in cluster.nodes:
            kill(node)


def kill(node):
    node.may_die = True
    node.stop(signal.SIGKILL)


def restart(*nodes):
    for node in nodes:
        kill(node)
    for node in nodes:
        node.start()


def change(node, *command):
    with node.gateway(timeout=40) as c:
        return c.cmd(*command)


def logs_in(node, user, password):
    """Asks the gateway, which must not answer before it has caught up."""
    with secret_harness.GatewayNode.gateway(node) as c, contextlib.suppress(Closed):
        return c.cmd("AUTH", user, password) == b"OK" and c.cmd("EXISTS", "key") in (0, 1)
    return False


def setting(node, name):
    return node.cmd("CONFIG", "GET", name)[1]


def users(node):
    return node.cmd("ACL", "LIST")


@contextlib.contextmanager
def table_blocked(node):
    """Makes the saves of the table fail. After a failure, the node waits a second before it tries again."""
    wait_until(table_file(node).exists, what="the table is saved")
    aside = table_file(node).rename(table_file(node).with_name("aside"))
    table_file(node).mkdir()
    yield
    table_file(node).rmdir()
    aside.rename(table_file(node))


def doctor_notices(node, check):
    return any(check in row and (b"pending" in row or b"found" in row) for row in node.cmd("DOCTOR", "CHECKS"))


@pytest.fixture(scope="module")
def three():
    with shared_cluster() as cluster:
        yield cluster.nodes


def test_a_replica_that_was_down_has_all_changes_before_it_serves():
    with shared_cluster(users="user default on nopass ~* &* +@all\nuser old on >pw ~* +@all\n") as cluster:
        master, replica, absent = cluster.nodes
        kill(absent)
        assert change(replica, "ACL", "DELUSER", "old", "unknown") == 1
        assert change(replica, "ACL", "SETUSER", "new", "on", ">pw", *ALL) == b"OK"
        assert change(master, "CONFIG", "SET", "maxmemory", "100mb", "notify-keyspace-events", "Ex") == b"OK"
        assert change(master, "CONFIG", "REWRITE") == b"OK" and change(master, "ACL", "SAVE") == b"OK"
        assert "user new" in pathlib.Path(replica.dir, "users.acl").read_text()
        pathlib.Path(absent.dir, "users.acl").touch()    # A file that is newer than ACL SAVE keeps its old user.

        with frozen(master), frozen(replica):
            absent.start()
            c = absent.gateway()
            c.send(encode(["AUTH", "old", "pw"]) + encode(["SET", "key", "by old"]))
            assert c.read() == b"OK"    # A login waits for a second, and a write until the node has caught up.
        with c:
            assert c.is_closed()
        wait_current(absent)
        assert change(master, "GET", "key") is None and not logs_in(absent, "old", "pw")
        assert logs_in(absent, "new", "pw") and setting(absent, "maxmemory") == b"104857600"

        restart(*cluster.nodes)
        for node in cluster.nodes:
            assert setting(node, "notify-keyspace-events") == b"xE" and node.cmd("ACL", "USERS") == [b"default", b"new"]
            assert table_file(node).stat().st_mode & 0o777 == 0o600
        assert "The shared deletion overrides 'user old' in %s" % absent.dir in absent.log()


def test_a_frozen_replica_does_not_forward_the_writes_of_a_deleted_user(three):
    master, _, replica = three
    assert change(master, "ACL", "SETUSER", "sleeper", "on", ">pw", *ALL) == b"OK"
    with replica.gateway() as c:
        assert c.cmd("AUTH", "sleeper", "pw") == b"OK" and c.cmd("SET", "slept", 1) == b"OK"
        with frozen(replica):
            assert change(master, "ACL", "DELUSER", "sleeper") == 1
            c.send(encode(["SET", "slept", 2]))
        assert c.is_closed()
    assert change(master, "GET", "slept") == b"1"


def test_invalid_changes_have_no_effect_and_the_errors_of_one_server(three):
    wait_current(*three)
    before = [(users(node), setting(node, "maxmemory")) for node in three]
    for command in (["CONFIG", "SET", "maxmemory", "1gb", "hz", "often"], ["CONFIG", "SET", "maxmemory", "1gb", "nothing", 1],
                    ["CONFIG", "SET", "maxmemory", "1gb", "databases", 3], ["CONFIG", "SET", "hz", 1, "hz", 2],
                    ["ACL", "SETUSER", "bad", "on", "+nothing"], ["ACL", "SETUSER", "a b"], ["ACL", "DELUSER", "x", "default"],
                    ["ACL", "LOAD"]):
        reply = change(three[1], *command)
        assert isinstance(reply, Error) and reply == three[1].cmd(*command)
    assert "belongs to each node" in str(change(three[1], "CONFIG", "SET", "maxmemory", "1gb", "replica-priority", 7))
    assert [(users(node), setting(node, "maxmemory")) for node in three] == before


def test_concurrent_changes_of_one_user_are_all_kept(three):
    def add_patterns(i):
        with three[i % 3].gateway(timeout=40) as c:
            return [c.cmd("ACL", "SETUSER", "crowd", "~%d:%d" % (i, k)) for k in range(10)]
    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        assert list(pool.map(add_patterns, range(6))) == [[b"OK"] * 10] * 6
    wait_until(lambda: [line.count(b"~") for node in three for line in users(node) if b" crowd " in line] == [60] * 3)


def test_a_local_change_lasts_until_a_restart_or_the_next_shared_change(three):
    master, replica, _ = three
    assert change(master, "CONFIG", "SET", "maxmemory-samples", 6) == b"OK"
    wait_until(lambda: setting(replica, "maxmemory-samples") == b"6")
    assert "maxmemory-samples" not in replica.info("server").get("config_unsaved", "")
    replica.config_set("maxmemory-samples", 9)
    assert change(master, "CONFIG", "SET", "hz", 11) == b"OK"
    assert [setting(node, "maxmemory-samples") for node in three] == [b"6", b"9", b"6"]
    assert change(replica, "CONFIG", "SET", "maxmemory-samples", 6) == b"OK" and setting(replica, "maxmemory-samples") == b"6"
    replica.config_set("maxmemory-samples", 9)
    with table_blocked(replica):
        assert replica.cmd("CONFIG", "REWRITE") == b"OK"    # Its note stays unsaved until the node stops.
        wait_until(lambda: status(replica)["failures"])
    replica.stop()
    replica.start()
    wait_current(*three)
    assert [setting(node, "maxmemory-samples") for node in three] == [b"6"] * 3


def test_a_crash_after_a_rewrite_does_not_share_a_local_change():
    with shared_cluster(nodes=1) as cluster:
        node = cluster.nodes[0]
        assert change(node, "CONFIG", "SET", "hz", 11) == b"OK"
        with table_blocked(node):
            assert node.cmd("CONFIG", "REWRITE") == b"OK"
            wait_until(lambda: status(node)["failures"])
        node.config_set("hz", 12)
        assert node.cmd("CONFIG", "REWRITE") == b"OK"
        restart(node)
        assert setting(node, "hz") == b"11"


@pytest.mark.parametrize("gateway", [0, 1], ids=["master", "replica"])
def test_a_transaction_shares_its_changes(gateway):
    with shared_cluster() as cluster:
        kill(cluster.nodes[2])
        with cluster.nodes[gateway].gateway(timeout=40) as c:
            replies = c.atomically(["SET", "key", 1], ["CLIENT", "SETNAME", "x"], ["CONFIG", "SET", "hz", 17],
                                   ["CONFIG", "GET", "hz"], ["ACL", "SETUSER", "t", "on", ">a", ">b", "(~x +get)"],
                                   ["ACL", "SETUSER", "t", "<a"], ["CONFIG", "SET", "hz", "bad"], ["ACL", "DELUSER", "none"])
            assert "not allowed from script" in str(c.cmd("EVAL", "return redis.call('CONFIG', 'SET', 'hz', 1)", 0))
        assert isinstance(replies.pop(6), Error) and replies == [b"OK"] * 3 + [[b"hz", b"17"], b"OK", b"OK", 0]
        restart(*cluster.nodes)
        wait_current(*cluster.nodes)
        for node in cluster.nodes:
            assert setting(node, "hz") == b"17" and users(node)[1].count(b"#") == users(node)[1].count(b"(") == 1


def test_a_master_that_was_down_catches_up_before_it_serves_its_slots():
    with shared_cluster(masters=3, lines=["user old on >pw ~* +@all", "cluster-require-full-coverage no"]) as cluster:
        first, _, absent = cluster.nodes
        with first.gateway() as c:
            assert "only outside of MULTI" in str(c.atomically(["CONFIG", "SET", "hz", 17]))
        kill(absent)
        assert change(first, "ACL", "DELUSER", "old") == 1
        with frozen(first), frozen(cluster.nodes[1]):
            absent.start()
            c = absent.raw()
            assert c.cmd("AUTH", "old", "pw") == b"OK"
        with c, pytest.raises((Closed, ConnectionError)):
            while isinstance(c.cmd("SET", key_on(2), 1), Error):
                pass
        assert change(first, "GET", key_on(2)) is None and setting(absent, "hz") == b"10"


def test_only_the_majority_of_a_partition_changes_users():
    def own_address(i):
        host = "127.0.0.%d" % (11 + i)
        return ["--bind", "127.0.0.1", host, "--bind-source-addr", host, "--cluster-announce-ip", host,
                "--cluster-node-timeout", 2000]
    with private_network() as network, shared_cluster(args=own_address) as cluster:
        master, _, alone = cluster.nodes
        assert change(master, "ACL", "SETUSER", "old", "on", ">pw", *ALL) == b"OK"
        others = ["127.0.0.1", "127.0.0.11", "127.0.0.12"]
        network.cut([pair for other in others for pair in (("127.0.0.13", other), (other, "127.0.0.13"))])
        assert change(master, "ACL", "DELUSER", "old") == 1
        assert "nothing was changed" in str(change(alone, "ACL", "SETUSER", "old", ">another"))
        with alone.gateway() as c:
            assert c.cmd("AUTH", "old", "pw") == b"OK"
            c.send(encode(["SET", "key", "by old"]))
            network.heal()
            assert c.is_closed(30)
        wait_current(alone)
        assert users(alone) == users(master) and change(alone, "GET", "key") is None


def test_restored_damaged_and_new_nodes_let_no_deleted_user_or_password_in():
    with shared_cluster() as cluster:
        master, restored, damaged = cluster.nodes
        for name in ("saved", "unsaved"):
            assert change(master, "ACL", "SETUSER", name, "on", ">pw", *ALL) == b"OK"
            assert name == "unsaved" or change(master, "CONFIG", "REWRITE") == b"OK"
        wait_saved(restored, b"unsaved")
        backup = {path: path.read_bytes() for path in (table_file(restored), pathlib.Path(restored.conf_path))}
        assert change(master, "ACL", "DELUSER", "saved", "unsaved") == 2 and change(master, "CONFIG", "REWRITE") == b"OK"
        wait_until(lambda: [status(node)["entries"] for node in cluster.nodes] == [2] * 3, what="a mark is dropped")
        assert change(master, "CONFIG", "SET", "requirepass", "new") == b"OK"
        for node in cluster.nodes:
            node.password = "new"

        def rejoin(node):
            node.start()
            wait_until(lambda: logs_in(node, "default", "new") and node.cmd("ACL", "USERS") == [b"default"], 30)
            assert not any(logs_in(node, *login) for login in (("saved", "pw"), ("unsaved", "pw"), ("default", "other")))

        kill(restored)
        for path, content in backup.items():
            path.write_bytes(content)
        rejoin(restored)
        kill(damaged)
        table_file(damaged).write_bytes(table_file(damaged).read_bytes()[:40] + b"damage")
        rejoin(damaged)
        assert "Can't read all shared users and settings from %s (it is damaged)" % table_file(damaged) in damaged.log()

        new = add_node(cluster, lines=["user saved on >pw ~* +@all"])
        new.meet(master)
        wait_until(lambda: logs_in(new, "default", "new") and not logs_in(new, "default", "other"), 30)
        assert not logs_in(new, "saved", "pw")


def test_a_client_that_logs_in_before_a_node_has_caught_up_is_closed():
    with shared_cluster() as cluster:
        master, replica, absent = cluster.nodes
        kill(absent)
        assert change(master, "CONFIG", "SET", "requirepass", "new") == b"OK"
        with frozen(master), frozen(replica):
            absent.start()
            c = absent.raw()
            assert c.cmd("PING") == b"PONG"
        with c:
            assert c.is_closed(30)


def test_a_node_that_cannot_save_enforces_the_change_and_reports_it(three):
    def block_saves(node):
        table_file(node).unlink(missing_ok=True)
        table_file(node).mkdir()

    master, first, second = three
    block_saves(first)
    try:
        assert change(first, "ACL", "SETUSER", "unsaved", "on", ">pw", *ALL) == b"OK" and logs_in(first, "unsaved", "pw")
        wait_until(lambda: doctor_notices(first, b"shared-failure"), 30)
        block_saves(second)
        assert str(change(master, "ACL", "DELUSER", "unsaved")).count("MISCONF") and not logs_in(second, "unsaved", "pw")
    finally:
        for node in (first, second):
            shutil.rmtree(table_file(node), ignore_errors=True)
    wait_until(lambda: not status(first)["failures"] and not status(second)["failures"] and table_file(first).is_file())


def test_a_node_that_cannot_apply_a_setting_keeps_serving_and_reports_it(three):
    master, replica, _ = three
    blocker = pathlib.Path(replica.dir, "appendonlydir")
    blocker.write_text("")
    assert change(master, "CONFIG", "SET", "appendonly", "yes") == b"OK"
    wait_until(lambda: status(replica)["failures"])
    assert "%s: Can't apply the shared setting appendonly" % replica.address in slots("config", master.address, "diff", code=3)
    assert change(replica, "SET", "key", 1) == b"OK" and change(master, "CONFIG", "SET", "appendonly", "no") == b"OK"
    wait_until(lambda: not status(replica)["failures"])
    blocker.unlink()


def test_the_tool_changes_resets_and_names_overridden_lines_while_a_node_is_down():
    with shared_cluster(lines=["hz 12", "user app on >file ~* +@all"]) as cluster:
        master, replica, absent = cluster.nodes
        kill(absent)
        slots("config", master.address, "set", "hz", 20)
        slots("acl", master.address, "setuser", "app", "resetpass", ">shared")
        slots("acl", master.address, "setuser", "other", "on")
        slots("acl", master.address, "deluser", "other")
        assert "unreachable" in slots("config", master.address, "set", "replica-priority", 5, code=1)
        absent.start()
        wait_current(absent)
        assert setting(absent, "hz") == b"20" and logs_in(absent, "app", "shared") and users(absent) == users(master)
        assert "separately" in slots("config", master.address, "set", "hz", 30, "replica-priority", 5, code=1)

        line = "The shared value overrides 'hz' in %s, line 3" % replica.conf_path
        assert "%s: %s" % (replica.address, line) in slots("config", master.address, "diff")
        assert len(slots_json("acl", master.address, "diff")[-1]["findings"]) == 3
        wait_until(lambda: doctor_notices(replica, b"shared-override"), 30)
        restart(replica)
        assert line in replica.log() and "overrides 'user app' in %s, line 4" % replica.conf_path in replica.log()

        assert master.cmd("ACL", "SETUSER", "local", "on") == b"OK"
        slots("acl", master.address, "sync", "--force")
        slots("config", master.address, "reset", "hz")
        slots("acl", master.address, "reset", "app")
        assert "not a directive that the cluster shares" in slots("config", master.address, "reset", "port", code=1)
        restart(absent)
        wait_current(*cluster.nodes)
        for node in cluster.nodes:
            assert setting(node, "hz") == b"12" and logs_in(node, "app", "file") and b"local" in node.cmd("ACL", "USERS")


def test_restored_users_are_shared_and_outlast_their_deletion(tmp_path):
    with shared_cluster(users="user app on >pw ~* +@all (~other +get)\n") as cluster:
        master = cluster.nodes[0]
        before = users(master)
        slots("backup", master.address, tmp_path / "backup")
        assert change(master, "ACL", "DELUSER", "app") == 1
        assert "Create the user app" in slots("restore", tmp_path / "backup", master.address, "--users")
        restart(*cluster.nodes)
        wait_current(*cluster.nodes)
        assert [users(node) for node in cluster.nodes] == [before] * 3


def test_acl_load_returns_all_nodes_to_their_files():
    with shared_cluster(users="user app on >first ~* +@all\n") as cluster:
        master, replica, absent = cluster.nodes
        assert change(master, "ACL", "SETUSER", "app", ">shared") == change(master, "ACL", "SETUSER", "extra") == b"OK"
        assert master.cmd("ACL", "LOAD") == b"OK" and logs_in(master, "app", "shared")
        pathlib.Path(replica.dir, "users.acl").write_text("user app +nothing\n")
        assert "no change" in str(change(replica, "ACL", "LOAD")) and logs_in(master, "app", "shared")
        for node in cluster.nodes:
            pathlib.Path(node.dir, "users.acl").write_text("user app on >second ~* +@all\n")
        kill(absent)
        assert change(replica, "ACL", "LOAD") == b"OK"
        absent.start()
        wait_current(*cluster.nodes)
        for node in cluster.nodes:
            assert node.cmd("ACL", "USERS") == [b"app", b"default"]
            assert logs_in(node, "app", "second") and not logs_in(node, "app", "shared")


def test_acl_load_brings_nothing_back_on_a_node_that_missed_acl_save():
    with shared_cluster(users="user old on >pw ~* +@all\nuser app on >first ~* +@all\n") as cluster:
        master, _, absent = cluster.nodes
        kill(absent)
        assert change(master, "ACL", "DELUSER", "old") == 1
        assert change(master, "ACL", "SETUSER", "app", "<first", ">second") == b"OK"
        assert change(master, "ACL", "SAVE") == change(master, "ACL", "LOAD") == b"OK"
        absent.start()
        wait_current(*cluster.nodes)
        assert users(absent) == users(master)
        assert logs_in(absent, "app", "second") and not logs_in(absent, "app", "first") and not logs_in(absent, "old", "pw")

        for node in cluster.nodes:
            pathlib.Path(node.dir, "users.acl").write_text("user old on >new ~* +@all\n")
        assert change(master, "ACL", "LOAD") == b"OK"
        for node in cluster.nodes:
            assert node.cmd("ACL", "USERS") == [b"default", b"old"] and logs_in(node, "old", "new")


def test_an_edited_argument_wins_on_its_node_but_brings_back_no_deleted_password():
    with shared_cluster(args=lambda i: ["--user", "chart", "on", ">first", *ALL]) as cluster:
        master, replica, _ = cluster.nodes
        assert change(master, "ACL", "SETUSER", "chart", "<first", ">shared") == b"OK"
        replica.stop()
        replica.args[replica.args.index("--user"):] = ["--user", "chart", "on", ">first", ">second", *ALL]
        replica.start()
        wait_current(replica)
        assert [logs_in(node, "chart", "second") for node in cluster.nodes] == [False, True, False]
        assert not any(logs_in(node, "chart", "first") for node in cluster.nodes)


class AdminNode(secret_harness.SecretNode):
    def logged_in(self, c):
        assert c.cmd("AUTH", "admin", "pw") == b"OK"
        return c


@pytest.fixture
def with_include(tmp_path):
    """A node whose users are in an included file, as in the production guide."""
    included = tmp_path / "cluster.conf"
    included.write_text("requirepass first\nuser app on >first ~* +@all\nuser admin on >pw ~* +@all\n")
    with Cluster(0) as cluster:
        node = AdminNode(password=None, lines=["include %s" % included])
        cluster.nodes.append(node)
        node.start()
        form_shards(cluster, 1)
        wait_current(node)
        yield node, included


def test_a_rewrite_does_not_make_an_included_file_look_edited(with_include):
    node, included = with_include
    assert change(node, "CONFIG", "REWRITE") == b"OK"
    assert change(node, "CONFIG", "SET", "requirepass", "second") == b"OK"
    assert change(node, "ACL", "SETUSER", "app", "<first", ">second") == b"OK"
    expected = users(node)
    restart(node)
    assert users(node) == expected

    included.write_text(included.read_text().replace(">first", ">edited"))
    restart(node)
    assert logs_in(node, "app", "edited")


@pytest.mark.parametrize("args", [[], ["--requirepass", "argument"]], ids=["included", "argument"])
def test_a_restored_main_file_does_not_uncover_the_passwords_of_an_included_one(with_include, args):
    node, _ = with_include
    node.args += args
    restart(node)
    original = pathlib.Path(node.conf_path).read_text()
    for name in ("app", "default"):
        assert node.cmd("ACL", "SETUSER", name, "resetpass", ">local") == b"OK"
    assert node.cmd("CONFIG", "REWRITE") == b"OK"
    restart(node)
    for name in ("app", "default"):
        assert change(node, "ACL", "SETUSER", name, "<local", ">second") == b"OK"
    expected = users(node)
    pathlib.Path(node.conf_path).write_text(original)
    restart(node)
    assert users(node) == expected


def test_an_included_line_that_is_only_read_differently_is_no_edit(with_include):
    node, _ = with_include
    assert change(node, "ACL", "SETUSER", "app", "off") == change(node, "CONFIG", "SET", "acl-pubsub-default", "allchannels") == b"OK"
    restart(node)
    assert not logs_in(node, "app", "first")


def test_an_included_user_that_was_deleted_and_created_again_survives_a_restart(with_include):
    node, _ = with_include
    assert change(node, "ACL", "DELUSER", "app") == 1 and change(node, "CONFIG", "REWRITE") == b"OK"
    assert change(node, "ACL", "SETUSER", "app", "on", ">second", *ALL) == b"OK"
    restart(node)
    assert logs_in(node, "app", "second") and not logs_in(node, "app", "first")


def test_sharing_needs_the_secret_on_all_nodes_and_ends_with_it():
    with shared_cluster() as cluster:
        master, replica, _ = cluster.nodes
        assert change(master, "CONFIG", "SET", "hz", 20) == b"OK"
        for node in cluster.nodes:
            node.config_set("cluster-secret", secret_harness.SECRET + " none")
            wait_until(lambda: all(status(other)["state"] == b"inactive" for other in cluster.nodes))
        assert change(replica, "CONFIG", "SET", "maxmemory-samples", 7) == b"OK" and status(replica)["entries"] == 1
        for node in cluster.nodes:
            node.config_set("cluster-secret", "")
        assert status(master)["state"] == b"off" and setting(master, "hz") == b"20" and not table_file(master).exists()
        assert "hz" in master.info("server")["config_unsaved"].split(",")
        assert "only while all its nodes require" in str(master.cmd("CLUSTER", "SHARED", "CONFIG", "SET", "hz", 1))


def test_saved_changes_that_bypass_the_table_are_not_undone_by_it():
    with shared_cluster(nodes=1) as cluster:
        node = cluster.nodes[0]
        assert change(node, "ACL", "SETUSER", "old", "on", ">pw", *ALL) == b"OK"
        assert change(node, "ACL", "SETUSER", "app", "on", ">first", *ALL) == b"OK"
        node.config_set("cluster-secret", "*** none")
        assert change(node, "ACL", "DELUSER", "old") == 1 and change(node, "ACL", "SETUSER", "app", "<first", ">second") == b"OK"
        expected = users(node)
        assert change(node, "CONFIG", "REWRITE") == b"OK"
        line = next(line for line in expected if line.startswith(b"user app "))
        wait_saved(node, line)
        restart(node)
        assert users(node) == expected


def test_removing_the_secret_with_the_tool_saves_the_shared_users_and_settings():
    with shared_cluster(users="user old on >pw ~* +@all\n") as cluster:
        master = cluster.nodes[0]
        assert change(master, "ACL", "DELUSER", "old") == 1 and change(master, "CONFIG", "SET", "hz", 20) == b"OK"
        slots("config", master.address, "set", "cluster-secret", "")
        restart(*cluster.nodes)
        for node in cluster.nodes:
            assert status(node)["state"] == b"off" and setting(node, "hz") == b"20" and node.cmd("ACL", "USERS") == [b"default"]


def test_a_reset_node_does_not_bring_its_users_into_another_cluster(three):
    with shared_cluster(nodes=1) as cluster:
        stranger = cluster.nodes[0]
        assert change(three[0], "ACL", "SETUSER", "resident") == change(stranger, "ACL", "SETUSER", "stranger") == b"OK"
        assert stranger.cmd("CLUSTER", "RESET", "HARD") == b"OK"
        wait_until(lambda: status(stranger)["state"] == b"inactive")
        stranger.meet(three[0])
        wait_until(lambda: users(stranger) == users(three[0]), 30)
        assert b"stranger" not in stranger.cmd("ACL", "USERS")
        name = stranger.id()
    for node in three:
        node.cmd("CLUSTER", "FORGET", name)


def test_cluster_shared_needs_the_permission_of_the_command(three):
    assert change(three[0], "ACL", "SETUSER", "operator", "on", ">pw", "+cluster", "+config") == b"OK"
    with three[0].raw() as c:
        assert c.cmd("AUTH", "operator", "pw") == b"OK" and c.cmd("CLUSTER", "SHARED", "CONFIG", "SET", "hz", 10) == b"OK"
        for words in (["ACL", "SETUSER", "operator", "+@all"], ["RESET", "USER", "default"]):
            assert "NOPERM" in str(c.cmd("CLUSTER", "SHARED", *words))
        for words in (["CONFIG"], ["CONFIG", "GET", "hz"], ["CONFIG", "SET", "port", 1], ["RESET"], ["RESET", "x", "y"]):
            assert isinstance(c.cmd("CLUSTER", "SHARED", *words), Error)


def test_slowlog_shows_no_password_of_a_shared_change():
    with shared_cluster(nodes=1, lines=["slowlog-log-slower-than 0"]) as cluster:
        node = cluster.nodes[0]
        for command in (["ACL", "SETUSER", "app", ">hidden"], ["CONFIG", "SET", "masterauth", "hidden"]):
            assert node.cmd("CLUSTER", "SHARED", *command) == change(node, *command) == b"OK"
        entries = [b" ".join(entry[3]) for entry in node.cmd("SLOWLOG", "GET", -1)]
        assert any(entry.startswith(b"CLUSTER SHARED ACL SETUSER") for entry in entries)
        assert not any(b"hidden" in entry for entry in entries)


@pytest.mark.parametrize("nodes, gateway", [(1, 0), (3, 0), (3, 1)], ids=["alone", "master", "replica"])
def test_a_transaction_shares_its_changes_although_its_client_is_disconnected(nodes, gateway):
    with shared_cluster(nodes=nodes, lines=["user leaver on >pw ~* +@all"]) as cluster:
        with cluster.nodes[gateway].gateway() as c:
            assert c.cmd("AUTH", "leaver", "pw") == b"OK"
            for command in (["MULTI"], ["CONFIG", "SET", "hz", 17], ["ACL", "DELUSER", "leaver"]):
                assert c.cmd(*command) in (b"OK", b"QUEUED")
            with contextlib.suppress(Closed, ConnectionError):
                assert c.cmd("EXEC") == [b"OK", 1]
        for node in cluster.nodes:
            wait_until(lambda: status(node)["entries"] == 2, what="the changes are shared")
            assert setting(node, "hz") == b"17" and node.cmd("ACL", "USERS") == [b"default"]


def test_a_node_that_missed_acl_save_saves_when_it_has_caught_up():
    with shared_cluster(users="user old on >pw ~* +@all\n") as cluster:
        master, _, absent = cluster.nodes
        kill(absent)
        assert change(master, "ACL", "DELUSER", "old") == 1 and change(master, "ACL", "SAVE") == b"OK"
        absent.start()
        path = pathlib.Path(absent.dir, "users.acl")
        wait_until(lambda: "user old" not in path.read_text(), what="the ACL file is saved")
        assert change(absent, "ACL", "LOAD") == b"OK"
        slots("acl", master.address, "reset", "old")
        assert [node.cmd("ACL", "USERS") for node in cluster.nodes] == [[b"default"]] * 3

        kill(absent)
        assert change(master, "ACL", "SAVE") == b"OK"
        path.write_text("user edited on\n")
        os.utime(path, (path.stat().st_mtime + 1,) * 2)
        assert change(master, "CONFIG", "SET", "hz", 17) == b"OK"
        absent.start()
        wait_current(absent)
        assert change(absent, "CONFIG", "SET", "hz", 18) == b"OK" and path.read_text() == "user edited on\n"


OLD_USERS = ["user old on >pw ~* +@all", "user app on >first ~* +@all"]


@pytest.mark.parametrize("save, in_multi", [("ACL SAVE", False), ("CONFIG REWRITE", False), ("CONFIG REWRITE", True)])
def test_a_reset_brings_nothing_back_from_the_file_of_a_node_that_was_down(save, in_multi):
    files = {"users": "\n".join(OLD_USERS)} if save == "ACL SAVE" else {"lines": OLD_USERS}
    with shared_cluster(**files) as cluster:
        master, _, absent = cluster.nodes
        kill(absent)
        assert change(master, "ACL", "DELUSER", "old") == 1
        assert change(master, "ACL", "SETUSER", "app", "<first", ">second") == b"OK"
        with master.gateway(timeout=40) as c:
            assert c.atomically(save.split()) == [b"OK"] if in_multi else c.cmd(*save.split()) == b"OK"
        expected = users(master)
        assert master.cmd("CLUSTER", "SHARED", "RESET", "USER", "old") == b"OK"
        absent.start()
        assert absent.cmd("CLUSTER", "SHARED", "RESET", "USER", "app") == b"OK"
        restart(absent)
        wait_current(*cluster.nodes)
        assert [users(node) for node in cluster.nodes] == [expected] * 3


@pytest.mark.parametrize("save", ["ACL SAVE", "CONFIG REWRITE"])
def test_a_restored_node_saves_no_deleted_user_before_it_has_caught_up(save):
    with shared_cluster(users="" if save == "ACL SAVE" else None) as cluster:
        master, replica, restored = cluster.nodes
        assert change(restored, "ACL", "SETUSER", "old", "on", ">pw", *ALL) == b"OK"
        assert change(restored, "ACL", "SETUSER", "kept", "on", ">pw", *ALL) == b"OK"
        backup = wait_saved(restored, b"ukept")
        assert change(master, "ACL", "DELUSER", "old") == 1
        wait_until(lambda: [status(node)["entries"] for node in cluster.nodes] == [1] * 3, 30, what="the mark is dropped")
        kill(restored)
        table_file(restored).write_bytes(backup)
        with frozen(master), frozen(replica):
            restored.start()
            assert restored.cmd(*save.split()) == b"OK"
        wait_current(restored)
        assert restored.cmd("ACL", "USERS") == [b"default", b"kept"]
        path = pathlib.Path(restored.dir, "users.acl") if save == "ACL SAVE" else pathlib.Path(restored.conf_path)
        wait_until(lambda: "user kept" in path.read_text())
        assert "user old" not in path.read_text()


def test_a_transaction_shares_its_changes_although_its_reply_is_too_large(three):
    master, replica, _ = three
    wait_current(*three)
    assert change(master, "SET", "large", "x" * 600000) == b"OK"
    master.config_set("client-output-buffer-limit", "normal 1mb 0 0")
    with replica.gateway(timeout=40) as c, pytest.raises((Closed, ConnectionError)):
        c.atomically(["ACL", "SETUSER", "unanswered"], ["CONFIG", "SET", "hz", "bad"],
                     ["CONFIG", "SET", "availability-zone", "rejected"], ["CONFIG", "SET", "replica-priority", 77],
                     ["GET", "large"], ["GET", "large"])
    master.config_set("client-output-buffer-limit", "normal 0 0 0")
    wait_until(lambda: all(b"unanswered" in node.cmd("ACL", "USERS") for node in three), 30)
    wait_until(lambda: all(setting(node, "replica-priority") == b"77" for node in three), 30)
    assert [setting(node, "availability-zone") for node in three] == [b""] * 3


def wait_for_append_only_file(node):
    def is_complete():
        info = node.info("persistence")
        return [int(info["aof_" + name]) for name in ("enabled", "rewrite_in_progress", "rewrite_scheduled")] == [1, 0, 0]
    wait_until(is_complete, 30)


def test_a_node_that_could_not_turn_on_the_append_only_file_starts_with_its_data():
    with shared_cluster(nodes=1) as cluster:
        node = cluster.nodes[0]
        blocker = pathlib.Path(node.dir, "appendonlydir")
        assert change(node, "CONFIG", "SET", "appendonly", "yes") == b"OK"
        wait_for_append_only_file(node)
        assert change(node, "CONFIG", "SET", "appendonly", "no") == b"OK"
        outdated = blocker.rename(blocker.with_name("outdated"))
        blocker.write_text("")
        assert change(node, "SET", "key", 1) == change(node, "CONFIG", "SET", "appendonly", "yes") == b"OK"
        assert change(node, "CONFIG", "SET", "hz", 17) == node.cmd("SAVE") == b"OK"
        restart(node)
        wait_until(lambda: status(node)["failures"])
        assert change(node, "GET", "key") == b"1" and setting(node, "appendonly") == b"no"

        blocker.unlink()
        outdated.rename(blocker)
        restart(node)
        wait_for_append_only_file(node)
        assert change(node, "INCR", "key") == 2 and change(node, "CONFIG", "SET", "hz", 18) == b"OK"
        node.stop()
        pathlib.Path(node.dir, "dump.rdb").unlink()
        node.start()
        assert change(node, "GET", "key") == b"2"


def test_a_crash_while_the_append_only_file_is_turned_on_again_loads_no_outdated_one():
    with shared_cluster(nodes=1) as cluster:
        node = cluster.nodes[0]
        assert change(node, "CONFIG", "SET", "appendonly", "yes") == b"OK"
        wait_for_append_only_file(node)
        assert change(node, "CONFIG", "SET", "appendonly", "no") == change(node, "SET", "key", 1) == node.cmd("SAVE") == b"OK"
        node.config_set("rdb-key-save-delay", 60000000)
        assert change(node, "CONFIG", "SET", "appendonly", "yes") == b"OK"
        restart(node)
        wait_for_append_only_file(node)
        assert change(node, "INCR", "key") == 2 and change(node, "CONFIG", "SET", "hz", 17) == b"OK"
        restart(node)
        assert change(node, "GET", "key") == b"2"


def test_a_crash_just_after_the_append_only_file_is_complete_again_loads_it():
    with shared_cluster(nodes=1, lines=["appendonly yes", "appendfsync always", "save ''"]) as cluster:
        node = cluster.nodes[0]
        assert change(node, "CONFIG", "SET", "appendonly", "no") == change(node, "SET", "key", 1) == b"OK"
        assert node.cmd("CONFIG", "REWRITE") == b"OK"
        node.config_set("rdb-key-save-delay", 60000000)
        assert node.cmd("BGSAVE") == b"Background saving started"   # The rewrite has to wait for it.
        node.config_set("rdb-key-save-delay", 0)
        assert change(node, "CONFIG", "SET", "appendonly", "yes") == b"OK"
        with table_blocked(node):
            assert node.cmd("CONFIG", "REWRITE") == b"OK"
            wait_until(lambda: status(node)["failures"])
        assert not isinstance(node.cmd("BGSAVE", "CANCEL"), Error)
        wait_for_append_only_file(node)
        assert node.cmd("INCR", "key") == 2
        restart(node)
        assert change(node, "GET", "key") == b"2"
