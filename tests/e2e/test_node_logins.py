"""`ouro-slots status` and DOCTOR report what would go wrong after a failover in a cluster without a secret."""
import json

import pytest

from cluster import Cluster
from harness import Raw, free_port, wait_until
from slots_tool import background, slots
from test_doctor import OPEN, maps

pytestmark = pytest.mark.ouro_only

ADMIN = ["--user", "admin", "on", ">admin", "~*", "&*", "+@all"]
LOGIN = ["--user", "admin", "-a", "admin"]
COPY = ["ACL", "SETUSER", "copy", "on", ">old", "+psync", "+replconf", "+ping"]


def admin(node, *words):
    with Raw(("127.0.0.1", node.port)) as c:
        assert c.cmd("AUTH", "admin", "admin") == b"OK"
        return c.cmd(*words)


def form(cluster, *args, gateway=True):
    for _ in range(3):
        cluster.add(args=[*ADMIN, "--requirepass", "old", "--masterauth", "old", "--cluster-voter", "yes",
                          "--cluster-node-timeout", 60000, "--gateway-port", free_port() if gateway else 0, *args])
    slots("create", *[node.address for node in cluster.nodes], "--replicas", 2, *LOGIN)
    everywhere(cluster, ["DEBUG", "DOCTOR-PACE", 100])


def everywhere(cluster, *commands):
    for words in commands:
        assert [admin(node, *words) for node in cluster.nodes] == [b"OK"] * 3, words


def doctor(node, check):
    return next((f["say"] for f in maps(admin(node, "DOCTOR", "LIST")) if f["id"] == check and f["state"] != "ended"), "")


def status(node):
    process = background("status", node.address, "--json", *LOGIN)
    report = json.loads(process.communicate()[0])
    return process.returncode, "\n".join(finding["message"] for finding in report["findings"])


def expect_failure(cluster, in_status, in_doctor):
    code, text = status(cluster.nodes[0])
    assert code == 3 and text.count("as after a failover") == 3 and in_status in text, text
    wait_until(lambda: all(in_doctor in doctor(node, "node-login") for node in cluster.nodes), 60)


def expect_no_failure(cluster):
    wait_until(lambda: not any(doctor(node, "node-login") for node in cluster.nodes), 60)
    assert "as after a failover" not in status(cluster.nodes[0])[1]


def test_a_login_that_the_next_failover_would_fail_is_reported():
    with Cluster(0) as cluster:
        form(cluster)
        expect_no_failure(cluster)
        for changes, in_status, in_doctor in [
                ([["CONFIG", "SET", "requirepass", "new"]], "not its password", "not its password"),
                ([["ACL", "SETUSER", "default", "resetpass", ">new"]], "not its password", "not its password"),
                ([["ACL", "SETUSER", "default", "off"]], "disabled", "disabled"),
                ([["ACL", "SETUSER", "default", "nopass"]], "has no password", "has no password"),
                ([["CONFIG", "SET", "masterauth", ""]], "masterauth is not set", "masterauth is not set"),
                ([["CONFIG", "SET", "masteruser", "copy"]], "missing", "does not exist"),
                ([COPY, ["CONFIG", "SET", "masteruser", "copy"]], "all permissions", "all permissions")]:
            everywhere(cluster, *changes)
            expect_failure(cluster, in_status, in_doctor)
            everywhere(cluster, ["ACL", "SETUSER", "default", "on", "resetpass", ">old"],
                       ["CONFIG", "SET", "masterauth", "old", "masteruser", ""])
            expect_no_failure(cluster)


def test_replication_alone_needs_only_its_commands_and_status_asks_the_other_nodes():
    with Cluster(0) as cluster:
        form(cluster, gateway=False)
        everywhere(cluster, COPY, ["CONFIG", "SET", "masteruser", "copy"])
        expect_no_failure(cluster)
        everywhere(cluster, ["ACL", "SETUSER", "copy", "-psync"])
        expect_failure(cluster, "may not run PSYNC", "may not run PSYNC")
        everywhere(cluster, COPY)
        master = cluster.nodes[0]
        assert admin(master, "ACL", "SETUSER", "copy", ">own") == admin(master, "CONFIG", "SET", "masterauth", "own") == b"OK"
        code, text = status(master)
        assert code == 3 and text.count("It cannot replicate") == 1, text


def test_nodes_with_a_secret_need_no_login():
    with Cluster(0) as cluster:
        form(cluster, "--cluster-secret", "0123456789abcdef")
        everywhere(cluster, ["CONFIG", "SET", "requirepass", "new"], ["CONFIG", "SET", "maxmemory", "1gb"])
        assert admin(cluster.nodes[0], "CONFIG", "SET", "maxmemory", "2gb") == b"OK"
        wait_until(lambda: all(doctor(node, "limits-differ") for node in cluster.nodes), 60)    # DOCTOR has seen all changes.
        expect_no_failure(cluster)


def test_differing_users_and_memory_limits_are_reported():
    with Cluster(0) as cluster:
        form(cluster, "--maxmemory", "100mb")
        master, similar, stale = cluster.nodes
        assert admin(similar, "CONFIG", "SET", "maxmemory", "99mb") == b"OK"
        assert "maxmemory" not in status(master)[1]
        assert admin(stale, "CONFIG", "SET", "maxmemory", 0) == admin(stale, "ACL", "SETUSER", "old", "on") == b"OK"
        text = status(master)[1]
        assert f"unlimited on {stale.address}" in text and "user old differs" in text
        wait_until(lambda: f"unlimited on {stale.address}" in doctor(master, "limits-differ") and doctor(stale, "users-differ"), 60)
        assert not doctor(master, "users-differ")
        wait_until(lambda: status(master)[0] == 3, 60)


def test_an_open_bus_is_a_warning_that_changes_no_exit_status():
    with Cluster(0) as cluster:
        local = cluster.add(args=ADMIN)
        protected = cluster.add(args=["--bind", *OPEN, "--cluster-secret", "0123456789abcdef", *ADMIN])
        node = cluster.add(args=["--bind", *OPEN, *ADMIN])
        assert admin(node, "CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        everywhere(cluster, ["DEBUG", "DOCTOR-PACE", 100])
        warning = wait_until(lambda: doctor(node, "open-bus"), 60)
        wait_until(lambda: (result := status(node))[0] == 0 and warning in result[1], 60)
        assert [warning in n.log() for n in (local, protected, node)] == [False, False, True]
        assert not doctor(local, "open-bus") and not doctor(protected, "open-bus")
        assert admin(node, "CONFIG", "SET", "cluster-secret", "0123456789abcdef") == b"OK"
        wait_until(lambda: not doctor(node, "open-bus"), 60)
