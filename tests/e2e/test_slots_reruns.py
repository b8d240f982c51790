"""ouro-slots commands that are repeated after the cluster has changed, or after they were killed."""

import os
import pathlib
import signal

import pytest

from cluster import Cluster
from harness import wait_until
from migration_harness import make_cluster, move
from slots_tool import TOOL, background, check, fill, form, roll, roll_with, slots

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]
NO_SETTLE = ("--settle", 0)


def snapshots(*nodes):
    return {path: path.read_bytes() for node in nodes for path in pathlib.Path(node.dir).glob("*.rdb")}


def test_removing_a_drained_shard_spares_the_shard_that_it_has_joined():
    with make_cluster([None] * 3, 3) as c:
        drained, heir, seed = c.nodes
        assert drained.cmd("SET", "b", 0) == drained.cmd("SAVE") == b"OK"
        move(drained, heir, 0, 5460)
        wait_until(drained.in_sync, 30)
        drained.config_set("save", "3600 1")
        c.wait_ok()
        assert "omit --shard" in slots("remove", seed.address, drained.address, "--shard", *NO_SETTLE, code=1)
        slots("remove", seed.address, drained.address, *NO_SETTLE)
        assert set(seed.nodes()) == {seed.id(), heir.id()} and heir.cmd("SET", "b", 1) == b"OK"
        drained.may_die = True
        drained.stop(signal.SIGKILL)
        assert not drained.start().me()["slots"] and drained.cmd("DBSIZE") == 0


def test_removing_nodes_without_save_points_writes_no_snapshot():
    with make_cluster([None] * 4, 2) as c:
        seed, _, saved, unsaved = c.nodes
        assert seed.cmd("SET", "b", 0) == b"OK"
        wait_until(lambda: saved.cmd("DBSIZE") == 1)
        assert saved.cmd("SAVE") == b"OK"
        before = snapshots(saved, unsaved)
        output = slots("remove", seed.address, saved.address, unsaved.address, *NO_SETTLE)
        assert snapshots(saved, unsaved) == before
        assert f"{saved.address} may have a snapshot" in output and f"{unsaved.address} may have" not in output


def test_removing_the_shard_of_a_master_that_has_failed_over_asks_for_its_successor():
    with Cluster(2) as c:
        form(c, 1)
        master, replica = sorted(c.nodes, key=lambda node: not node.is_master())
        master.stop(signal.SIGKILL)
        master.may_die = True
        assert replica.cmd("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
        wait_until(lambda: replica.me()["slots"], 30, what="the replica has the slots")
        assert "current master" in slots("remove", replica.address, master.address, "--shard", *NO_SETTLE, code=1)
        assert len(replica.nodes()) == 2


def test_a_repeated_remove_restores_the_directive_that_a_killed_one_changed():
    with make_cluster([None] * 2, 2) as c:
        seed, leaving = c.nodes
        data = fill(c)
        with background("remove", seed.address, leaving.address, "--keys-per-second", 1) as tool:
            try:
                wait_until(lambda: leaving.config("cluster-allow-replica-migration") == "no", 30)
            finally:
                tool.kill()
        slots("remove", seed.address, leaving.address, *NO_SETTLE)
        assert leaving.config("cluster-allow-replica-migration") == "yes"
        leaving.may_die = True
        leaving.stop()
        check(c, data)


def test_add_repeats_a_meet_whose_handshake_has_timed_out():
    with Cluster(1, args=["--cluster-node-timeout", 1000, "--enable-debug-command", "yes"]) as c:
        old, new = form(c, 0).nodes[0], c.add()
        assert new.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", 1) == b"OK"   # PONG
        with background("add", old.address, new.address, "--replica-of", old.address, "--wait", 30) as tool:
            wait_until(lambda: new.id() in old.nodes(), 30)
            wait_until(lambda: len(new.nodes()) == 1, 30)
            assert new.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1) == b"OK"
            assert tool.wait(60) == 0
        assert new.in_sync()


def test_a_killed_balance_is_completed():
    with Cluster(2, args=["--cluster-node-timeout", 30000]) as c:
        first, second = c.nodes
        assert first.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16382) == second.cmd("CLUSTER", "ADDSLOTS", 16383) == b"OK"
        data = fill(form(c, 0))
        with background("balance", first.address, "--by", "keys", "--keys-per-second", 10) as tool:
            try:
                wait_until(lambda: first.cmd("CLUSTER", "GETSLOTMIGRATIONS"), 60)
            finally:
                tool.kill()
        slots("balance", first.address, "--by", "keys")
        assert second.cmd("DBSIZE") == 300
        check(c, data)


def test_a_repeated_roll_restores_the_roles_that_a_killed_one_swapped(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with Cluster(2) as c:
        master, replica = form(c, 1).nodes
        wait_until(replica.in_sync, 30)
        asked = tmp_path / "asked"
        command = f'if [ "$OURO_PORT" = {master.port} ]; then kill -9 $PPID; else touch {asked}; fi'
        with background("roll", master.address, "--exec", command, "--wait", 60, *NO_SETTLE) as tool:
            wait_until(asked.exists, 30)
            replica.stop()
            replica.start()
        assert tool.returncode == -9 and replica.is_master()
        roll(c, *NO_SETTLE)
        assert master.is_master() and not list((tmp_path / "ouro-slots").iterdir())


@pytest.mark.parametrize("reconfigured", [False, True])
def test_a_repeated_roll_restores_the_settings_that_a_killed_one_lost(tmp_path, monkeypatch, reconfigured):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with Cluster(2) as c:
        master, replica = form(c, 1).nodes
        wait_until(replica.in_sync, 30)
        replica.config_set("maxmemory", "1gb")
        assert replica.cmd("ACL", "SETUSER", "app", "on", ">secret", '~a"b', "(+get ~c)") == b"OK"
        users = replica.cmd("ACL", "LIST")
        slots("roll", master.address, "--exec", "kill -9 $PPID", code=-9)
        assert [path.stat().st_mode & 0o777 for path in (tmp_path / "ouro-slots").iterdir()] == [0o600]
        replica.stop()
        replica.start()
        if reconfigured:
            replica.config_set("maxmemory", "2gb")
        said = roll(c, "--since", 1)[0]
        if reconfigured:
            assert "may lack" in said and replica.config("maxmemory") == str(2 ** 31)
        else:
            assert (replica.config("maxmemory"), replica.cmd("ACL", "LIST")) == (str(2 ** 30), users)
        assert not list((tmp_path / "ouro-slots").iterdir())


@pytest.mark.parametrize("seed, written", [(0, None), (1, None), (0, "now"), (0, "before another restart")])
def test_a_repeated_roll_reattaches_a_standalone_replica_without_data_of_its_own(tmp_path, monkeypatch, seed, written):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with Cluster(2, args=["--cluster-enabled", "no", "--save", "3600 1"]) as c:
        master, replica = c.nodes
        assert master.cmd("SET", "key", "old") == replica.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
        wait_until(lambda: replica.cmd("DBSIZE") == 1, 60)
        replica.config_set("maxmemory", "1gb")
        slots("roll", c.nodes[seed].address, "--allow-downtime", "--exec", "kill -9 $PPID", code=-9)
        replica.stop()
        assert "has not returned" in slots("roll", master.address, "--exec", "false", "--wait", 0, code=1)
        replica.start()
        assert (replica if written else master).cmd("SET", "key", "new") == b"OK"
        if written == "before another restart":
            replica.stop()
            replica.start()
        said = roll_with(None, c.nodes[seed].address, "--since", 1, code=1 if written else 0)
        wait_until(lambda: replica.cmd("GET", "key") == b"new", 60)
        if written:
            assert "data of its own" in said and replica.cmd("ROLE")[0] == b"master"
        else:
            assert replica.config("maxmemory") == str(2 ** 30) and not list((tmp_path / "ouro-slots").iterdir())
