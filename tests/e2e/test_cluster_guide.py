"""The cluster examples of docs/cluster.md, docs/manage.md and docs/upgrade.md, run as a new user would paste them."""

import os
import re
import signal
import time

import pytest

import releases
from cluster import REDIS_CLI, key_slot
from guide import Shell, answers, ask, blocks, page
from harness import BINARY, free_ports, wait_until

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow, pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")]


@pytest.fixture
def shell(tmp_path):
    base = -(-free_ports(18) // 10)      # BASE1 to BASE8 replace 7001 to 7008
    run = Shell(tmp_path, (r"\b700(?=[1-8{])", str(base)))
    run.ports = [base * 10 + i for i in range(1, 7)]
    yield run
    run.finish()


def test_the_page_is_true(shell):
    start, examples, stop = blocks("docs/cluster.md", "Quick start")
    created, said = shell.paste(start + examples).split("OK\n3\n12.50\n")
    assert "created a cluster of 6 nodes with 3 masters" in created
    assert said.startswith("CROSSSLOT Keys in request don't hash to the same slot")
    assert "'cart:7:items' is in slot %d" % key_slot("cart:7:items") in said and "'{cart:7}:items'" in said
    assert "\nslot\n" in said

    # one node killed, writes resume
    from redis.cluster import ClusterNode, RedisCluster
    client = RedisCluster(startup_nodes=[ClusterNode("127.0.0.1", p) for p in shell.ports])
    assert client.mget("{cart:7}:items", "{cart:7}:total") == [b"3", b"12.50"]
    client.close()
    slot, port = key_slot("cart:7"), shell.ports[0]
    master = next(m[1] for lo, hi, m, *_ in ask(port, "CLUSTER", "SLOTS") if lo <= slot <= hi)
    pid = int(re.search(rb"process_id:(\d+)", ask(master, "INFO", "server")).group(1))
    wait_until(lambda: ask(master, "WAIT", 1, 1000) == 1, 10)
    os.kill(pid, signal.SIGKILL)
    alive = [p for p in shell.ports if p != master]
    begin = time.monotonic()
    wait_until(lambda: any(ask(p, "INCR", "{cart:7}:items") == 4 for p in alive), 60, 0.05, "writes resume")
    print("writes resumed after %.1f s" % (time.monotonic() - begin))
    assert b"12.50" in [ask(p, "GET", "{cart:7}:total") for p in alive]
    shell.paste(stop.replace("NOW;", "NOW || true;"))
    wait_until(lambda: not any(map(answers, shell.ports)), 20)


def test_a_rolling_upgrade_and_adding_and_removing_a_shard_keep_all_keys(shell):
    """The cluster starts with the previous release if that is available."""
    from redis.cluster import RedisCluster
    start, _, _ = blocks("docs/cluster.md", "Quick start")
    shell.install(releases.program(releases.LATEST) or BINARY)
    shell.paste(start)
    keys = ["k%d" % i for i in range(200)]
    with RedisCluster("127.0.0.1", shell.ports[0]) as client:
        for key in keys:
            client.set(key, key)

    def values(field, ports=shell.ports):
        return {re.search(rb"\n%s:(\S+)" % field, ask(p, "INFO", "server")).group(1) for p in ports}
    before = values(b"run_id")
    shell.install(BINARY)
    roll, = blocks("docs/upgrade.md", "Rolling upgrade of a cluster")
    # A daemon would outlive the test.
    shell.paste(roll.replace("--daemonize yes", "--repl-diskless-sync-delay 0 &").replace("--exec", "--settle 0 --exec"))
    assert not before & values(b"run_id")
    for state in b"state=online", b"master_link_status:up":
        wait_until(lambda s=state: sum(s in ask(p, "INFO", "replication") for p in shell.ports) == 3, 60)
    added = shell.ports[-1] + 1

    shell.paste(*blocks("docs/manage.md", "Adding a shard"))
    assert ask(added, "DBSIZE") > 20 and ask(added + 1, "ROLE")[2] == added
    assert values(b"ouro_version") == values(b"ouro_version", [added])
    shell.paste(*blocks("docs/manage.md", "Removing a shard"))
    wait_until(lambda: not answers(added) and not answers(added + 1), 20)
    assert b"cluster_known_nodes:6\r" in ask(shell.ports[0], "CLUSTER", "INFO")

    assert "Every listed node is in place" in shell.paste(*blocks("docs/manage.md", "Managing a cluster from a list"))
    assert "nothing to fix" in shell.paste(*blocks("docs/manage.md", "Repairing a cluster"))
    assert "3 shards, 6 nodes" in shell.paste(blocks("docs/manage.md", "Cluster status")[0].strip() + " || [ $? = 3 ]\n")
    wait_until(lambda: all(b"cluster_state:ok" in ask(p, "CLUSTER", "INFO") for p in shell.ports), 20)
    with RedisCluster("127.0.0.1", shell.ports[0]) as client:
        assert [client.get(key).decode() for key in keys] == keys


def test_a_standalone_server_is_converted_inspected_and_rebalanced(shell):
    def run(title, name="docs/reference/commands.md"):
        return [shell(line) for line in page(name, title)]
    first = shell.ports[0]
    start = "mkdir -p {0}; ouro-server --port {0} --bind 127.0.0.1 --dir {0} --logfile log {1} &"
    shell(start.format(7001, ""))
    wait_until(lambda: answers(first), 20)
    assert ask(first, "MSET", *[word for i in range(300) for word in ("cart:%d" % i, "x")]) == b"OK"
    shell("redis-cli -p 7001 SHUTDOWN SAVE")
    wait_until(lambda: not answers(first), 20)
    shell("".join(start.format(port, "--cluster-enabled yes") for port in (7001, 7002, 7003)))
    wait_until(lambda: all(map(answers, shell.ports[:3])), 20)
    assert "CLUSTERDOWN" in ask(first, "GET", "cart:1")
    shell("ouro-slots fix 127.0.0.1:7001")
    shell("ouro-slots add 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003 --replicas 0")
    run("Changing a setting on all nodes", "docs/manage.md")
    assert {ask(port, "CONFIG", "GET", "maxmemory")[1] for port in shell.ports[:3]} == {b"2147483648"}
    assert "key-count" in run("CLUSTER SLOT-STATS")[1]
    assert all(re.match(r"0-\{", said) for said in run("CLUSTERSCAN"))
    assert "300 keys" in run("Rebalancing with ouro-slots", "docs/manage.md")[0] and (shell.folder / "plan.svg").exists()
    sizes = [ask(port, "DBSIZE") for port in shell.ports[:3]]
    assert sum(sizes) == 300 and min(sizes) > 50
    status, *by_cpu = page("docs/monitoring.md", "First checks")[-3:]
    assert "3 shards, 3 nodes" in shell(status + " || [ $? = 3 ]")
    assert all(map(shell, by_cpu))
