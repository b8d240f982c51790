"""ouro-slots saves only what it has changed, so edits that wait for a restart survive."""

import os
import pathlib

import pytest

from cluster import Cluster
from slots_tool import TOOL, form, slots

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]
USERS = "# The team's users\nuser gone on >gone +@all\nuser app on >old +@all\nuser obsolete on >obsolete\n"


def edit(path):
    path.write_text(path.read_text().replace("user gone on >gone +@all\n", "").replace(">old", ">new"))


def can_log_in(server, *credentials):
    with server.raw() as c:
        return c.cmd("AUTH", *credentials) == b"OK"


def restart(server):
    server.stop()
    server.start()


@pytest.mark.parametrize("has_aclfile", [False, True])
def test_config_and_acl_keep_the_edits_of_other_lines(start, tmp_path, has_aclfile):
    aclfile = tmp_path / "users.acl"
    aclfile.write_text(USERS)
    server = start(conf=f"aclfile {aclfile}\n" if has_aclfile else USERS)
    conf, address = pathlib.Path(server.conf_path), f"127.0.0.1:{server.port}"
    users = aclfile if has_aclfile else conf
    edit(users)
    conf.write_text(conf.read_text() + "appendonly yes\n")

    slots("config", address, "set", "timeout", 300, "slave-priority", 7)
    slots("acl", address, "setuser", "reports", "on", ">reports")
    slots("acl", address, "deluser", "obsolete")
    slots("acl", address, "sync")
    assert server.info("server")["config_unsaved"] == ""
    assert "# The team's users" in users.read_text()
    restart(server)
    assert [server.config(name) for name in ("timeout", "replica-priority", "appendonly")] == ["300", "7", "yes"]
    assert can_log_in(server, "app", "new") and can_log_in(server, "reports", "reports")
    assert not can_log_in(server, "gone", "gone") and not can_log_in(server, "obsolete", "obsolete")


def test_other_run_time_changes_stay_unsaved_until_they_are_saved(start):
    server = start(conf="timeout 5\n")
    address = f"127.0.0.1:{server.port}"
    server.config_set("hz", 20)
    with server.raw() as c:
        assert c.cmd("ACL", "SETUSER", "trial") == b"OK"
        assert c.cmd("CONFIG", "PERSIST", "DIRECTIVE", "nonsense").startswith("ERR Unknown directive")
        assert c.cmd("CONFIG", "PERSIST", "hz") == "ERR syntax error"
    slots("config", address, "set", "timeout", 0)
    slots("acl", address, "setuser", "app")
    assert server.info("server")["config_unsaved"] == "user,hz"
    text = pathlib.Path(server.conf_path).read_text()
    assert "timeout 0" in text and "user app" in text and "hz" not in text and "trial" not in text
    slots("config", address, "save")
    assert server.info("server")["config_unsaved"] == ""
    assert "user trial" in pathlib.Path(server.conf_path).read_text()


@pytest.mark.parametrize("has_aclfile", [False, True])
def test_a_new_requirepass_replaces_the_password_in_the_line_of_the_default_user(start, tmp_path, has_aclfile):
    line = "user default on nopass ~* &* +@all\n"
    (tmp_path / "users.acl").write_text(line)
    server = start(conf=f"aclfile {tmp_path}/users.acl\n" if has_aclfile else line)
    path = tmp_path / "users.acl" if has_aclfile else pathlib.Path(server.conf_path)
    selector = "(~a +get)" if has_aclfile else '"(~a +get)"'
    path.write_text(path.read_text().replace("nopass ~* &* +@all", f">other ~* &* +@all -flushall {selector}"))
    slots("config", f"127.0.0.1:{server.port}", "set", "requirepass", "new", "--force")
    restart(server)
    assert can_log_in(server, "default", "new") and not can_log_in(server, "default", "other")
    with server.raw() as c:
        assert c.cmd("AUTH", "new") == b"OK" and str(c.cmd("FLUSHALL")).startswith("NOPERM")
        assert b"(~a" in c.cmd("ACL", "LIST")[0]
        assert c.cmd("ACL", "SETUSER", "default", "-flushdb") == c.cmd("CONFIG", "PERSIST", "DIRECTIVE", "requirepass") == b"OK"
    assert "-flushdb" in path.read_text()


def test_adding_a_node_and_changing_the_secret_keep_edits():
    with Cluster(3, conf=USERS) as cluster:
        form(cluster, 0)
        first = cluster.nodes[0].address
        slots("config", first, "set", "notify-keyspace-events", "Ex")
        new = cluster.add(conf=USERS)
        for node in cluster.nodes:
            edit(pathlib.Path(node.conf_path))
        slots("add", first, new.address, "--replica-of", first)
        slots("config", first, "set", "cluster-secret", "a-secret-that-is-long-enough-0123456789")
        slots("config", first, "set", "timeout", 300)
        slots("acl", first, "setuser", "shared", "on", ">shared")
        slots("config", first, "set", "cluster-secret", "")
        for node in cluster.nodes:
            text = pathlib.Path(node.conf_path).read_text()
            assert "user gone" not in text and "user app on >new" in text
            assert "notify-keyspace-events" in text and "timeout 300" in text and "user shared" in text
