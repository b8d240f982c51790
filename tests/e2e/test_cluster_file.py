"""nodes.conf: whose it is, when it is written, and what happens when it cannot be."""

import os

import pytest

from cluster import VALKEY_SERVER, Node
from harness import encode, run_once, wait_until

pytestmark = pytest.mark.ouro_only


@pytest.fixture
def alone():
    """One node with all slots."""
    node = Node()
    try:
        node.start()
        assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        wait_until(lambda: node.cluster_info()["cluster_state"] == "ok", what="cluster ok")
        yield node
    finally:
        node.finish()


def test_a_node_that_is_started_again_is_the_same_node(alone):
    before, epoch = alone.id(), alone.cmd("CLUSTER", "BUMPEPOCH")
    alone.stop()
    alone.start()
    wait_until(lambda: alone.cluster_info()["cluster_state"] == "ok", what="ok again")
    assert alone.id() == before
    assert alone.cluster_info()["cluster_my_epoch"] == epoch.split()[1].decode()
    assert alone.cmd("SET", "foo", 1) == b"OK"


def test_moves_of_slots_in_the_append_only_file_do_not_end_the_load():
    """Earlier versions wrote them there when a master had a replica."""
    node = Node(args=["--appendonly", "yes"])
    try:
        node.start()
        assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        node.stop()
        with open(os.path.join(node.dir, "appendonlydir", "appendonly.aof.1.incr.aof"), "ab") as f:
            for command in (["SELECT", 0], ["SET", "a", 1], ["CLUSTER", "SETSLOT", 5, "MIGRATING", "f" * 40],
                            ["CLUSTER", "SETSLOT", 5, "STABLE"], ["SET", "b", 2]):
                f.write(encode(command))
        node.start()
        wait_until(lambda: node.cluster_info()["cluster_state"] == "ok", what="cluster ok")
        assert node.cmd("DBSIZE") == 2 and node.me()["slots"] == ["0-16383"]
    finally:
        node.finish()


def test_nodes_conf_belongs_to_one_server(alone):
    twin = Node(args=["--dir", alone.dir])
    code, out, _ = run_once("--port", twin.port, "--cluster-enabled", "yes", "--cluster-port", twin.bus_port, "--dir",
                            alone.dir, "--bind", "127.0.0.1")
    twin.finish()
    assert code == 1
    assert b"is already used by a different" in out


@pytest.mark.parametrize("program", [None, pytest.param(VALKEY_SERVER, marks=pytest.mark.skipif(
    not VALKEY_SERVER, reason="no VALKEY81"))], ids=["ouro", "valkey81"])
def test_a_file_with_a_name_in_utf8_is_taken_over(program):
    node = Node(program)
    try:
        node.start()
        node.config_set("cluster-announce-human-nodename", "Z\xfcrich-1")
        assert node.cmd("CLUSTER", "ADDSLOTS", 7) == b"OK" == node.cmd("CLUSTER", "SAVECONFIG")
        before = node.me()
        node.stop()
        assert "nodename=Z\xfcrich-1" in open(os.path.join(node.dir, "nodes.conf"), encoding="utf-8").read()
        node.program = None
        node.start()
        after = node.me()
        assert (after["id"], after["slots"]) == (before["id"], ["7"])
    finally:
        node.finish()


def test_a_broken_nodes_conf_stops_the_start(tmp_path):
    port = Node()
    (tmp_path / "nodes.conf").write_text("rubbish\n")
    code, out, _ = run_once("--port", port.port, "--cluster-enabled", "yes", "--cluster-port", port.bus_port, "--dir",
                            str(tmp_path), "--bind", "127.0.0.1")
    port.finish()
    assert code == 1 and b"orrupted cluster config file" in out
    assert (tmp_path / "nodes.conf").read_text() == "rubbish\n"
    assert os.listdir(tmp_path) == ["nodes.conf"]


def pages_written(node):
    """Each save of a small nodes.conf writes one page."""
    with open("/proc/%s/io" % node.info("server")["process_id"], encoding="ascii") as f:
        return int(dict(line.split(": ") for line in f)["wchar"]) // 4096


def test_many_changes_of_a_turn_are_one_save():
    node = Node()
    try:
        node.start()
        with node.raw() as c:
            before = pages_written(node)
            c.send(encode(["CLUSTER", "RESET"]) * 300)
            assert [c.read() for _ in range(300)] == [b"OK"] * 300
            assert 1 <= pages_written(node) - before <= 30       # as many as there were turns
    finally:
        node.finish()


def test_who_cannot_save_says_so_and_lives_on(alone):
    path = os.path.join(alone.dir, "nodes.conf")
    os.unlink(path)
    os.mkdir(path)
    try:
        assert alone.cmd("CLUSTER", "SAVECONFIG") == "ERR error saving the cluster node config: Is a directory"
        assert alone.cmd("CLUSTER", "BUMPEPOCH").startswith(b"BUMPED")
        assert alone.cmd("SET", "foo", 1) == b"OK"
    finally:
        os.rmdir(path)
    assert alone.cmd("CLUSTER", "SAVECONFIG") == b"OK"
    assert alone.id() in open(path, encoding="utf-8").read()
