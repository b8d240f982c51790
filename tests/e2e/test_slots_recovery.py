"""The recovery commands of ouro-slots with other servers' files, zones, named hosts, users and interruptions."""

import json
import pathlib
import shutil
import signal

import pytest

from cluster import NEWEST_PEERS, PEERS, Cluster
from gateway_harness import gateway_cluster
from harness import pass_time, wait_until
from slots_tool import background, check, fill, form, slots, slots_json
from test_slots_replace import kill, start_on, synced
from transfer_harness import LIBRARY, address, contents, make_fixture, masters, sample, write  # noqa: F401

pytestmark = pytest.mark.ouro_only
SOURCES = [PEERS[0], *NEWEST_PEERS]
NO_FAILOVER = ["--cluster-node-timeout", 60000]


@pytest.mark.parametrize("program", SOURCES)
def test_a_flush_is_undone_from_the_append_only_directory_of_another_server(make, tmp_path, program):
    source, target = make(0, "--appendonly", "yes", "--appendfsync", "always", program=program), make(2, *NO_FAILOVER)
    node = source.nodes[0]
    write(source, sample())
    assert b"started" in node.cmd("BGREWRITEAOF")
    wait_until(lambda: node.info("persistence")["aof_rewrite_in_progress"] == "0", 60)
    write(source, [("RPUSH", "l1", "later"), ("SET", "relative", 1, "EX", 99999)], db=2)
    expected = contents(source)
    write(source, [("FLUSHALL",)])
    copy = shutil.copytree(pathlib.Path(node.dir, "appendonlydir"), tmp_path / "aof")
    files = {path: path.read_bytes() for path in copy.iterdir()}
    slots("restore", copy, address(target), "--before-flush")
    assert contents(target) == expected and files == {path: path.read_bytes() for path in copy.iterdir()}


@pytest.mark.parametrize("program", SOURCES[:1])
def test_an_application_keeps_its_user_and_data_after_an_import_through_the_gateway_port(make, program):
    source = make(program=program)
    write(source, [*sample(), ("ACL", "SETUSER", "app", "on", ">secret", "~s*", "+mget")])
    with gateway_cluster(args=NO_FAILOVER) as cluster, cluster.nodes[1].gateway(timeout=60) as c:
        slots("import", address(source), "127.0.0.1:%d" % cluster.nodes[0].gateway_port, "--cutover", "--users")
        assert contents(cluster) == contents(source)
        assert c.cmd("AUTH", "app", "secret") == b"OK" and c.cmd("MGET", "l1").startswith("NOPERM")
        assert c.cmd("MGET", *["s%d" % i for i in range(20)]) == [b"%d" % i for i in range(20)]


def test_status_names_a_function_library_that_a_master_lacks(make):
    first, second = make(2, *NO_FAILOVER).nodes
    assert first.cmd("FUNCTION", "LOAD", LIBRARY) == b"library"
    said = background("status", first.address).communicate()[0]
    assert "function library library differs" in said and "missing on " + second.address in said


def test_acl_reaches_all_servers_of_a_sentinel_group(start):
    with Cluster(2, args=["--cluster-enabled", "no"], conf="") as c:
        master, replica = c.nodes
        assert replica.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", 60)
        sentinel = start(["--sentinel"], plain_args=True,
                         conf="port {port}\nbind 127.0.0.1\nsentinel monitor m 127.0.0.1 %d 1\n" % master.port)
        wait_until(lambda: sentinel.redis().sentinel_slaves("m"), 60)
        slots("acl", "-p", sentinel.port, "setuser", "app")
        assert all(n.cmd("ACL", "GETUSER", "app") and "user app" in pathlib.Path(n.conf_path).read_text() for n in c.nodes)


@pytest.mark.slow
def test_backup_and_restore_show_progress_and_an_interrupted_backup_is_repeated(make, tmp_path):
    source, target, backup = make(2, *NO_FAILOVER), make(), tmp_path / "backup"
    write(source, sample())
    for node in source.nodes:
        node.config_set("rdb-key-save-delay", 10 ** 7)
    with background("backup", address(source), backup, "--json") as tool:
        event = json.loads(next(line for line in tool.stdout if "downloading" in line))
        tool.send_signal(signal.SIGINT)
        assert "interrupted" in tool.stdout.read() and tool.wait() == 1
    assert (event["event"], event["done"], event["total"]) == ("progress", 0, 2)
    assert "incomplete" in slots("backup", "--verify", backup, code=1)
    for node in source.nodes:
        node.config_set("rdb-key-save-delay", 0)
    write(source, [("INCR", "s%d" % i) for i in range(20)])
    slots("backup", address(source), backup)

    node = target.nodes[0]
    assert node.cmd("CLIENT", "PAUSE", 600000, "WRITE") == b"OK"
    with background("restore", backup, node.address, "--json") as tool:
        wait_until(lambda: node.info("clients")["blocked_clients"] == "1", 60)
        pass_time(2.1)      # Progress is printed every two seconds.
        assert node.cmd("CLIENT", "UNPAUSE") == b"OK"
        assert '"event":"progress","message":"restoring' in tool.stdout.read() and tool.wait() == 0
    assert contents(target) == contents(source)


@pytest.mark.slow
def test_doctor_reports_a_zone_with_two_masters_and_fix_spreads_them():
    def zones():
        return sorted(node.config("availability-zone") for node in masters(c))

    def reported():
        return b"cannot survive the loss of zone" in replica.cmd("DOCTOR")
    with Cluster(0) as c:
        for host, zone in enumerate("abcabc"):
            start_on(c, host, args=["--availability-zone", zone, *NO_FAILOVER])
        synced(form(c, 1))
        assert zones() == ["a", "b", "c"]
        replica = c.replica_of(c.owner(0))
        wait_until(lambda: replica.is_master() or not replica.cmd("CLUSTER", "FAILOVER"), 120, 1)
        synced(c)
        wait_until(reported, 120, 0.2)
        assert "Hand over" in slots("fix", replica.address)
        wait_until(lambda: zones() == ["a", "b", "c"], 60)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["host", "id"])
def test_only_the_dead_nodes_that_are_named_are_replaced(name):
    with Cluster(0) as c:
        master, *dead = start_on(c, 0, 1, 2, args=NO_FAILOVER)
        data, ids = fill(form(c, 2), tags=5), [node.id() for node in dead]
        kill(*dead)
        master.config_set("cluster-node-timeout", 1000)
        wait_until(lambda: all("fail" in master.nodes()[i]["flags"] for i in ids), 60)
        master.config_set("cluster-node-timeout", 60000)
        new, = start_on(c, 3, args=NO_FAILOVER)
        result = slots_json("replace", master.address, dead[0].ip if name == "host" else ids[0], new.address)[-1]
        assert any("stays in the cluster" in warning for warning in result["warnings"])
        assert set(master.nodes()) == {master.id(), new.id(), ids[1]} and new.cmd("DBSIZE") == len(data)
        check(c, data)
