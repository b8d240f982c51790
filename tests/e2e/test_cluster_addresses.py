"""A cluster node is its ID: nodes move, swap addresses, are replaced, and are known by host names.

Every node also listens on 127.0.0.1 for the test, but the other nodes know it only by its address in 127.0.N.0/24.
"""

import os
import signal

import pytest

from cluster import PEERS, Cluster, Node
from harness import Raw, free_port, wait_until
from resolver import resolver_env
from tls_harness import tls_args

pytestmark = pytest.mark.ouro_only
STRONG = ["--strong", "yes", "--appendfsync", "always"]


@pytest.fixture(name="dns")
def _dns(tmp_path):
    """The environment in which NAME.invalid has the address in the file NAME.invalid."""
    return {**resolver_env(tmp_path), "OURO_TEST_HOSTS": str(tmp_path)}


def start_at(node, ip):
    node.ip = ip
    node.args += ["--bind", "127.0.0.1", ip, "--bind-source-addr", ip]
    if "OURO_TEST_HOSTS" in node.env:
        with open(os.path.join(node.env["OURO_TEST_HOSTS"], node.host), "w", encoding="ascii") as f:
            f.write(ip)
    node.start()


def form(c, programs, masters, args=lambda node: [], env=None):
    """The first master has the key b. The nodes after the masters are their replicas, in the same order."""
    for i, program in enumerate(programs):
        node = Node(program, ["--protected-mode", "no", "--appendonly", "yes"])
        node.host = "node%d.invalid" % i
        node.args += map(str, args(node))
        node.env.update(env or {})
        c.nodes.append(node)
        start_at(node, "127.0.1.%d" % (i + 1))
    for i, node in enumerate(c.nodes[:masters]):
        assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 16384 * i // masters, 16384 * (i + 1) // masters - 1) == b"OK"
    for i, node in enumerate(c.nodes):
        meet(node, c.nodes[:i])
    c.wait_ok()
    for node, master in zip(c.nodes[masters:], c.nodes):
        assert node.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"
        wait_until(node.in_sync, 30)
    c.wait_ok()
    c.wait_map()
    write(c.nodes[0], "b", "before")
    return c.nodes


def meet(node, others):
    for other in others:
        assert node.cmd("CLUSTER", "MEET", other.ip, other.port, other.bus_port) == b"OK"


def write(master, key, value):
    with master.raw() as client:
        wait_until(lambda: client.cmd("SET", key, value) == b"OK" and client.cmd("WAIT", 1, 1000) == 1, 30)


def kill(*nodes):
    for node in nodes:
        node.may_die = True
        node.send_signal(signal.SIGSTOP)
    for node in nodes:
        node.send_signal(signal.SIGKILL)
        node.wait_exit()


def table(node):
    return str(node.cmd("CLUSTER", "NODES"))


def serving(nodes, key, value):
    return wait_until(lambda: next((n for n in nodes if n.cmd("GET", key) == value), None), 30, what="a master")


def restart_without_files(node):
    kill(node)
    os.remove(os.path.join(node.dir, "nodes.conf"))
    node.args += ["--appendonly", "no"]
    node.start()


def test_a_master_that_returns_without_its_files_is_replaced_and_can_join_again():
    with Cluster(0) as c:
        old, other, _, replica = form(c, [None] * 4, 3)
        old_id = old.id()
        for node in c.nodes:    # too long for the refused connections alone to cause the failover
            node.config_set("cluster-node-timeout", 15000)
        old.args += ["--user", "default", "on", "nopass", "~*", "+@all", "-psync", "-sync", "-replconf", "-info"]
        restart_without_files(old)
        serving([replica], "b", b"before")
        wait_until(lambda: {"fail", "noaddr"} <= set(other.nodes()[old_id]["flags"]))
        assert old_id + " :0@0 " in table(other)
        meet(old, [replica])
        wait_until(lambda: old.cmd("CLUSTER", "REPLICATE", replica.id()) == b"OK")
        wait_until(lambda: old.cmd("DBSIZE") == 1, 30)


def test_a_replica_whose_master_has_no_address_stays_a_replica_until_the_master_returns():
    with Cluster(0) as c:
        master, replica = form(c, [None] * 2, 1)
        path = os.path.join(master.dir, "nodes.conf")
        os.link(path, path + ".kept")
        restart_without_files(master)
        wait_until(lambda: "noaddr" in table(replica))
        for _ in range(2):
            wait_until(lambda: replica.info("replication").get("master_port") == "0")
            assert replica.cmd("FLUSHALL").startswith("READONLY")
            assert replica.cmd("GET", "b").startswith("CLUSTERDOWN")
            assert replica.cmd("DBSIZE") == 1
            replica.stop()
            replica.start()
            wait_until(lambda: replica.cmd("DBSIZE") == 1)
        kill(master)
        os.replace(path + ".kept", path)
        master.args += ["--appendonly", "yes"]
        master.start()
        write(serving(c.nodes, "b", b"before"), "b", "after")


@pytest.mark.parametrize("program", [pytest.param(None, id="ouro"), *PEERS])
def test_a_replica_does_not_copy_another_server_at_the_address_of_its_master(program):
    with Cluster(0) as c:
        master, replica = form(c, [program, None], 1)
        master.args += ["--cluster-port", str(free_port())]     # so that the bus cannot notice it
        restart_without_files(master)
        replica.wait_log("the server at this address is not node")
        assert replica.cmd("DBSIZE") == 1
        assert master.info("stats")["sync_full"] == "0"


def test_one_meet_heals_a_cluster_that_has_moved():
    with Cluster(0) as c:
        nodes = form(c, [None] * 4, 3)
        kill(*nodes)
        for node in nodes:
            start_at(node, node.ip.replace(".1.", ".2."))
        meet(nodes[3], nodes[:3])
        write(serving(nodes, "b", b"before"), "b", "after")
        wait_until(lambda: all(table(n).count(" 127.0.2.") == 4 for n in nodes), 30, what="all know every address")


def test_nodes_that_swap_addresses_keep_their_own_data():
    with Cluster(0) as c:
        nodes = form(c, [None] * 4, 2)
        write(nodes[1], "a", "other")
        kill(*nodes)
        places = [(n.ip, n.port, n.bus_port) for n in nodes]
        for node, place in zip(nodes, places[1:] + places[:1]):
            ip, node.port, node.bus_port = place
            node.args += ["--cluster-port", str(node.bus_port)]
            start_at(node, ip)
        write(serving(nodes, "b", b"before"), "b", "after")
        write(serving(nodes, "a", b"other"), "a", "after")
        wait_until(lambda: not any("noaddr" in table(n) for n in nodes), 30)
        assert [n.cmd("DBSIZE") for n in nodes] == [1] * 4


@pytest.mark.parametrize("directive, mode", [("ip", "plain"), ("ip", "strong"), ("hostname", "plain"), ("hostname", "tls")])
def test_a_cluster_with_names_heals_by_itself_when_all_addresses_change(dns, directive, mode):
    def args(node):
        more = STRONG if mode == "strong" else tls_args(free_port(), cluster="yes", replication="yes") if mode == "tls" else []
        return ["--cluster-announce-" + directive, node.host, *more]

    with Cluster(0) as c:
        nodes = form(c, [None] * 4, 2, args, dns)
        write(nodes[1], "a", "other")
        wait_until(lambda: all(table(n).count(".invalid") == 4 for n in nodes), 30)
        kill(*nodes)
        for node in nodes:
            start_at(node, node.ip.replace(".1.", ".2."))
        source, target = serving(nodes, "b", b"before"), serving(nodes, "a", b"other")
        write(source, "b", "after")
        write(target, "a", "after")
        wait_until(lambda: not any("127.0.1." in table(n) for n in nodes), 30)
        wait_until(lambda: source.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", target.id()) == b"OK")
        serving([target], "b", b"after")


@pytest.mark.parametrize("program", PEERS)
def test_names_work_with_other_servers(dns, program):
    with Cluster(0) as c:
        nodes = form(c, [program, None, None, program], 2, lambda node: ["--cluster-announce-ip", node.host], dns)
        wait_until(lambda: all(table(n).count(".invalid") == 4 for n in nodes), 30)
        kill(*nodes)
        for node in nodes:
            start_at(node, node.ip.replace(".1.", ".2."))
        write(serving(nodes, "b", b"before"), "b", "after")
        write(nodes[1], "a", "after")


@pytest.mark.parametrize("outage", ["hangs", "names_removed"])
def test_known_nodes_need_no_dns(dns, tmp_path, outage):
    """The nodes have met by IP address, so some of them have never resolved the names that they now connect to."""
    def args(node):
        node.gateway_port = free_port()
        return ["--cluster-announce-ip", node.host, "--gateway-port", node.gateway_port]

    with Cluster(0) as c:
        master, other, third, replica = form(c, [None] * 4, 3, args, dns)
        if outage == "hangs":
            (tmp_path / "down").touch()
        else:
            for node in c.nodes:
                (tmp_path / node.host).unlink()
        kill(master)
        with Raw(("127.0.0.1", other.gateway_port)) as gateway:
            wait_until(lambda: gateway.cmd("GET", "b") == b"before", 30, what="the gateway follows the failover")
        master.start()
        wait_until(master.in_sync, 30, what="the restarted node replicates its successor")
        assert replica.cmd("MIGRATE", third.host, third.port, "b", 0, 5000).startswith("ERR Target instance replied")


def test_a_name_server_that_hangs_costs_one_thread(dns):
    with Cluster(0) as c:
        master, replica = form(c, [None] * 2, 1, env=dns)
        master.config_set("cluster-announce-ip", "slow.invalid")
        wait_until(lambda: "slow.invalid" in table(replica))
        kill(master)
        lookups = []

        def is_suspected():
            names = os.popen("cat /proc/%d/task/*/comm 2>/dev/null" % replica.pid)
            with names:
                lookups.append(names.read().count("lookup"))
            return "fail?" in table(replica)
        wait_until(is_suspected, 30, 0.2)
        assert 1 <= max(lookups) <= 2   # one may be exiting while the next one starts
