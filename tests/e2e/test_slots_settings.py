"""ouro-slots config and acl, and how create, add, status and roll treat directives and users."""

import os
import pathlib
import re
import shlex
import subprocess

import pytest

from cluster import REDIS_SERVER, Cluster
from harness import BINARY, free_port, wait_no_snapshot, wait_until
from slots_tool import TOOL, background, check, fill, form, roll, roll_with, slots, slots_json

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]
PATIENT = ["--cluster-node-timeout", "15000", "--strong-timeout", "5000"]
APP = ["app", "on", ">secret", "~app:*", "+@all", "-@dangerous", "-append", "(+get ~other:*)"]


def saved(node):
    return pathlib.Path(node.conf_path).read_text()


def ask(node, *command, login=()):
    with node.raw() as link:
        assert not login or link.cmd("AUTH", *login) == b"OK"
        return link.cmd(*command)


def test_info_lists_unsaved_settings(start, tmp_path):
    (tmp_path / "users").touch()
    server = start(conf="aclfile %s/users\n" % tmp_path)
    for command, unsaved in (("CONFIG SET maxmemory 0", ""), ("CONFIG SET maxmemory 1gb hz x", ""),
                             ("CONFIG SET maxmemory 1gb", "maxmemory"), ("ACL SETUSER a", "user,maxmemory"),
                             ("CONFIG REWRITE", "user"), ("ACL SAVE", ""), ("ACL DELUSER a", "user"), ("ACL LOAD", "")):
        ask(server, *command.split())
        assert server.info("server")["config_unsaved"] == unsaved, command
    slots("acl", "-p", server.port, "setuser", "b")
    assert "user b " in (tmp_path / "users").read_text()


def test_config_changes_all_nodes_or_none():
    with Cluster(2, args=PATIENT, conf="") as c:
        master, replica = form(c, 1).nodes
        config = ("config", master.address)
        assert "no differences" in slots(*config)
        slots(*config, "set", "maxmemory", "1gb", "--dry-run")
        assert master.config("maxmemory") == "0"
        slots(*config, "set", "maxmemory", "1gb", "slowlog-log-slower-than", -1)
        assert all(n.config("maxmemory") == str(2 ** 30) and "slower-than -1" in saved(n) for n in c.nodes)
        for strong in ("yes", "no"):
            wait_until(replica.in_sync, 30)
            slots(*config, "set", "strong", strong)
            assert master.config("strong") == replica.config("strong") == strong
            wait_until(lambda: strong == "no" or master.info("replication")["strong_members"] == "2", 30)

        replica.config_set("maxmemory-policy", "allkeys-lru", "masterauth", "secret")
        assert "secret" not in slots(*config, code=3)
        assert slots_json(*config, "diff", "maxm*", code=3)[0]["settings"] == [{"name": "maxmemory-policy", "values": [
            {"value": "noeviction", "nodes": [master.address]}, {"value": "allkeys-lru", "nodes": [replica.address]}]}]
        slots(*config, "sync")
        assert slots(*config, "get", "maxmemory-policy") == "maxmemory-policy: 'noeviction' on all nodes\n"

        assert "Set masterauth" in slots(*config, "set", "requirepass", "secret", "--force")
        assert "warning" not in slots(*config, "set", "requirepass", "", "-a", "secret")
        assert "own value" in slots(*config, "set", "port", 1, code=1)
        assert "no directive" in slots(*config, "set", "nonsense", 1, "--dry-run", code=1)
        assert "pairs" in slots(*config, "set", "save", 60, 1, code=2)
        assert replica.cmd("ACL", "SETUSER", "default", "-config|set") == b"OK"
        assert "previous settings" in slots(*config, "set", "maxmemory", "2gb", code=1)
        replica.may_die = True
        replica.stop()
        assert "--skip-unreachable" in slots(*config, "set", "maxmemory", "2gb", code=1)
        assert master.config("maxmemory") == str(2 ** 30)
        slots(*config, "set", "maxmemory", "2gb", "--skip-unreachable")
        assert master.config("maxmemory") == str(2 ** 31)


def test_acl_changes_all_nodes_or_none():
    with Cluster(3, args=PATIENT, conf="") as c:
        first, second, third = c.nodes
        third.config_set("maxmemory-policy", "allkeys-lru")
        said = slots("create", *[n.address for n in c.nodes])
        assert "3 nodes with 3 masters" in said and "maxmemory-policy differs" in said
        acl = ("acl", first.address)
        said = slots(*acl, "setuser", *APP) + slots(*acl, "list")
        assert "secret" not in said and "#" not in said and all("-@dangerous -append" in saved(n) for n in c.nodes)
        users = first.cmd("ACL", "LIST")

        assert second.cmd("ACL", "SETUSER", "app", ">extra") == third.cmd("ACL", "SETUSER", "stray") == b"OK"
        assert {x["name"] for x in slots_json(*acl, code=3)[0]["settings"]} == {"app", "stray"}
        said = background("status", first.address).communicate()[0]
        assert "user stray differs" in said and "maxmemory-policy differs" in said
        before = second.cmd("ACL", "GETUSER", "app")[3]
        assert "previous settings" in slots("acl", second.address, "setuser", "app", "<extra", code=1)
        assert second.cmd("ACL", "GETUSER", "app")[3] == before
        slots(*acl, "sync")
        assert all(n.cmd("ACL", "LIST") == users for n in c.nodes)

        third.config_set("masteruser", "app")
        assert "would stop replication" in slots(*acl, "deluser", "app", code=1)
        third.config_set("masteruser", "")
        slots(*acl, "deluser", "app")
        assert not any(n.cmd("ACL", "GETUSER", "app") or "user app" in saved(n) for n in c.nodes)


def test_harmful_changes_need_force():
    conf = ("maxmemory-policy allkeys-lru\nmasteruser copy\nmasterauth right\nuser copy on >right +psync +replconf +ping\n"
            "user app on >secret ~* +@all\nuser admin on >password +@all\n")
    with Cluster(2, args=PATIENT, conf=conf) as c, c.nodes[1].raw() as application:
        master = form(c, 1).nodes[0]
        data, files = fill(c, tags=5), [saved(n) for n in c.nodes]
        assert application.cmd("AUTH", "app", "secret") == b"OK"
        for change, harm in (
                ("config set maxmemory 8", "would evict keys"), ("config set maxmemory 8 --dry-run", "would evict keys"),
                ("config set MAXMEMORY 1k maxmemory-policy noeviction", "would reject writes"),
                ("config set min-replicas-to-write 2", "would reject writes"), ("config set maxclients 1", "refuse new"),
                ("config set maxmemory-clients 64", "unit"), ("config set 'client-output-buffer-limit' 'normal 256 0 0'", "unit"),
                ("config set cluster-node-timeout 15", "milliseconds"), ("config set repl-timeout 1 repl-ping-replica-period 5", "idle"),
                ("config set masterauth typo", "stop replication"), ("config set masteruser typo", "stop replication"),
                ("acl setuser copy -@dangerous", "stop replication"), ("acl setuser copy resetpass >new", "stop replication"),
                ("acl setuser copy off", "stop replication"), ("acl setuser default -@admin", "could not undo"),
                ("acl setuser app -@all", "lock out"), ("acl deluser app", "lock out"),
                ("config set min-slaves-to-write 5", "reject writes"), ("config set PRIMARYAUTH typo", "stop replication"),
                ("config set bind 127.0.0.9", "previous settings")):
            command, *words = shlex.split(change)
            said = slots(command, master.address, *words, code=1)
            assert harm in said and "--force" in said, change
        assert files == [saved(n) for n in c.nodes] and master.config("bind") == "127.0.0.1"
        check(c, data)

        for change in ("acl setuser copy >new", "config set masterauth new", "acl setuser copy <right", "acl deluser admin",
                       "acl setuser app reset on >secret (+get)", "config set min-replicas-to-write 1"):
            command, *words = change.split()
            if "<" in change:
                assert master.cmd("ACL", *words) == b"OK"       # A killed run leaves this state.
            assert "warning" not in slots(command, master.address, *words)
            slots(command, master.address, *words)
        assert "Set maxmemory to '8' on %s (was: '0')" % master.address in slots("config", master.address, "set", "maxmemory", 8, "--force")
        slots("config", master.address, "set", "maxmemory", "1gb")


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_read_only_files_get_a_warning(tmp_path):
    (tmp_path / "users").touch()
    (tmp_path / "conf").write_text("aclfile %s/users\n" % tmp_path)
    port = free_port()
    script = 'mount --bind -o ro "$1" "$1" && exec "$2" "$1/conf" --port "$3" --bind 127.0.0.1 --save ""'
    with subprocess.Popen(["unshare", "-m", "sh", "-c", script, "sh", tmp_path, BINARY, str(port)], cwd="/",
                          stdout=subprocess.DEVNULL) as server:
        try:
            wait_until(lambda: server.poll() is not None or background("status", "-p", port).wait() == 0, 30)
            if server.poll() is not None:
                pytest.skip("this machine does not provide mount namespaces")
            assert "read-only file" in slots("config", "-p", port, "set", "hz", 20)
            assert "read-only file" in slots("acl", "-p", port, "setuser", "app")
            assert "could not be saved" in slots("config", "-p", port, "save", code=1)
        finally:
            server.kill()


def test_add_copies_users_and_guarantees_or_refuses():
    databases, admin = ["--cluster-databases", "2"], ("admin", "password")
    conf = ("strong yes\nappendonly yes\nmaxmemory 1gb\nmaxmemory-policy volatile-ttl\ngateway-consistency relaxed\n"
            "user default off -@all\nuser admin on >password ~* &* +@all\nuser %s\n" % " ".join(APP))
    login = ("--user", "admin", "-a", "password")
    with Cluster(2, args=PATIENT + databases, conf=conf) as c:
        old = c.nodes[0]
        assert "Set masterauth" in slots("create", *[n.address for n in c.nodes], *login, code=1)
        for node in c.nodes:
            assert b"cluster_slots_assigned:0" in ask(node, "CLUSTER", "INFO", login=admin)
            assert ask(node, "CONFIG", "SET", "masteruser", "admin", "masterauth", "password", login=admin) == b"OK"
        form(c, 1, *login)
        master, replica, small = c.add(None, databases, ""), c.add(None, databases, ""), c.add()
        add = ("add", *login, old.address, master.address)
        assert "cluster-databases 2" in slots(*add, small.address, code=1)
        assert "Create the user app" in slots(*add, replica.address, "--dry-run")
        assert master.config("strong") == "no" and master.cmd("ACL", "USERS") == [b"default"] and len(master.nodes()) == 1

        slots(*add, replica.address)
        assert all("no differences" in slots(command, old.address, *login) for command in ("config", "acl"))
        assert b"strong_members:2" in ask(master, "INFO", login=admin)
        for node in (master, replica):
            assert ask(node, "PING", login=("app", "secret")) == b"PONG" and "NOAUTH" in ask(node, "PING")
            assert all(line in saved(node) for line in ("strong yes", "appendonly yes", "user app"))


def test_add_copies_the_directives_that_clients_notice():
    wanted = {"json-enabled": "yes", "cluster-busy-timeout": "9000", "busy-reply-threshold": "700", "error-hints": "no",
              "cluster-replica-validity-factor": "0", "replica-empty-master-guard-time": "20", "cluster-balance-rate": "1000000000"}
    with Cluster(1, args=PATIENT, conf="".join("%s %s\n" % pair for pair in wanted.items())) as c:
        old = form(c, 0).nodes[0]
        keys = ["document:%d" % i for i in range(20)]
        assert {old.cmd("JSON.SET", key, "$", "[1]") for key in keys} == {b"OK"}
        new = c.add(None, PATIENT, "hide-user-data-from-log yes\n")
        slots("add", old.address, new.address, "--replicas", 0)
        assert {name: new.config(name) for name in wanted} == wanted
        assert new.config("hide-user-data-from-log") == "yes" and new.cmd("DBSIZE") > 0
        with c.client() as client:
            assert {client.cmd("JSON.GET", key) for key in keys} == {b"[1]"}


@pytest.mark.parametrize("program", [
    pytest.param(None, id="ouro"),
    pytest.param(REDIS_SERVER, id="redis70", marks=pytest.mark.skipif(not REDIS_SERVER, reason="no redis-server"))])
def test_roll_keeps_unsaved_settings_and_applies_edited_files(program):
    with Cluster(2, program, PATIENT[:2], "user former on nopass\n") as c:
        data = fill(form(c, 1), tags=5)
        for node in c.nodes:
            node.config_set("maxmemory", "1gb")
            assert node.cmd("ACL", "SETUSER", *APP) == b"OK" and node.cmd("ACL", "DELUSER", "former") == 1
            pathlib.Path(node.conf_path).write_text(saved(node) + "hz 20\n")
        assert re.search("may lack .* ACL users, .*maxmemory 1073741824", slots("roll", node.address, "--exec", "false", code=1))
        if program:     # The restarted replica is in sync before the master has a bus link on which to send its vote.
            c.nodes[0].config_set("hz", 1)

        def save(node):
            wait_no_snapshot(node)
            assert node.cmd("SAVE") == b"OK"
        assert "changed hz, which was '10'" in roll(c, "--settle", 0, before_restart=save)[0]
        assert c.nodes[1].in_sync()
        for node in c.nodes:
            assert (node.config("maxmemory"), node.config("hz")) == (str(2 ** 30), "20")
            assert node.cmd("ACL", "USERS") == [b"app", b"default"]
        check(c, data)


def test_a_standalone_master_restarts_in_place_once_that_is_safe(start):
    master, replica = start(["--repl-diskless-sync-delay", "0"], conf=""), start()
    address, restarts = "127.0.0.1:%d" % master.port, []
    assert ask(master, "SET", "key", "value") == ask(replica, "REPLICAOF", "127.0.0.1", master.port) == b"OK"
    wait_until(lambda: ask(replica, "DBSIZE") == 1, 30)

    def restart(_host, port, _id, role):
        server = master if int(port) == master.port else replica
        restarts.append(role)
        server.stop()
        server.start()
    assert "--allow-downtime" in roll_with(restart, address, code=1)
    assert "would delete its data" in roll_with(restart, address, "--allow-downtime", code=1)
    master.config_set("appendonly", "yes")
    assert "unsaved change of appendonly" in roll_with(restart, address, "--allow-downtime", code=1)
    assert "no configuration file" in slots("config", address, "save")
    master.config_set("hz", 20)
    roll_with(restart, address, "--allow-downtime", "--discard-unsaved")
    assert restarts == ["replica", "master"] and master.config("hz") == "10"
    assert ask(master, "GET", "key") == ask(replica, "GET", "key") == b"value"


@pytest.mark.slow
def test_a_sentinel_group_is_configured_and_rolled_with_a_handover(start):
    master = start(conf="repl-diskless-sync-delay 0\n")
    replica = start(conf="repl-diskless-sync-delay 0\nreplicaof 127.0.0.1 %d\n" % master.port)
    assert ask(master, "SET", "key", "value") == b"OK"
    wait_until(lambda: ask(replica, "DBSIZE") == 1, 30)
    sentinel = start(["--sentinel"], plain_args=True,
                     conf="port {port}\nbind 127.0.0.1\nsentinel monitor cache 127.0.0.1 %d 1\n" % master.port)
    address, restarts = "127.0.0.1:%d" % sentinel.port, []
    wait_until(lambda: ask(master, "PUBSUB", "CHANNELS"), 30)

    def restart(_host, port, _id, role):
        server = next(s for s in (master, replica, sentinel) if s.port == int(port))
        restarts.append((server, role))
        server.stop()
        server.start()
    assert "Sentinels monitor" in roll_with(restart, "127.0.0.1:%d" % master.port, "--allow-downtime", code=1)
    slots("config", address, "set", "hz", 20)
    roll_with(restart, address, "--sentinels")
    assert restarts == [(sentinel, "sentinel"), (replica, "replica"), (master, "replica")]
    assert all(ask(s, "GET", "key") == b"value" and s.config("hz") == "20" for s in (master, replica))


def test_a_change_that_reached_only_one_strong_node_is_completed_and_saved():
    with Cluster(2, args=[*PATIENT, "--strong", "yes"], conf="") as c:
        master, replica = form(c, 1).nodes
        for change, line in (("config", "set", "hz", 20), "hz 20"), (("acl", "setuser", "app"), "user app"):
            command = change[0], master.address, *change[1:]
            assert slots_json(*command, "--dry-run")[-1]["result"] == "dry-run"
            assert not any(line in saved(n) or n.info("server")["config_unsaved"] for n in c.nodes)
            assert replica.cmd(*change) == b"OK"    # A killed run leaves this state.
            events = slots_json(*command)
            assert (events[0]["event"], events[-1]["result"]) == ("step", "done") and all(line in saved(n) for n in c.nodes)


def test_different_users_outside_a_cluster_are_a_warning(start):
    master = start(["--repl-diskless-sync-delay", "0"])
    replica = start(["--replicaof", "127.0.0.1", master.port])
    assert ask(replica, "ACL", "SETUSER", "app") == b"OK"

    def agreed():
        said = background("status", "-p", master.port).communicate()[0]
        return "user app differs" in said and said.startswith("GROUP OK") and ask(master, "DOCTOR", "HEALTH")[1] == b"ok"
    wait_until(agreed, 60)
