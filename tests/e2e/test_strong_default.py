"""New clusters are strong by default, and no existing cluster changes its mode (CLUSTER DEFAULTS)."""

import contextlib
import pathlib
import re
import shutil
import signal
import subprocess

import pytest

import releases
from aof_harness import kill_once_written
from cluster import Cluster, key_slot
from gateway_harness import GatewayCluster
from harness import ROOT, Closed, Error, pass_time, wait_until
from slots_tool import TOOL, slots
from strong_harness import accepts_write, force, kill
from test_doctor import findings, found, hurry

pytestmark = pytest.mark.ouro_only

VOTER = ["--cluster-voter", "yes"]
DURABLE = [*VOTER, "--appendonly", "yes"]
SAVES = ["--save", "3600 1"]
OLD = releases.program(releases.LATEST)
IMPLIED = {"strong": "yes", "strong-resume-after": "30", "gateway-sync-transactions": "yes"}


def ensure(*shards, options=()):
    return slots("ensure", *(",".join(node.address for node in shard) for shard in shards), *options)


def status(node):
    return subprocess.run([TOOL, "status", node.address], capture_output=True, text=True, timeout=180, check=False).stdout


def defaults(node):
    reply = [word.decode() for word in node.cmd("CLUSTER", "DEFAULTS")]
    return dict(zip(reply[::2], reply[1::2]))


def modes(nodes):
    return {node.config("strong") for node in nodes}


def by_role(nodes):
    return sorted(nodes, key=lambda node: not node.is_master())


def wait_shard(nodes):
    """Waits until all the nodes are members of a strong shard, and returns them with the master first."""
    def serving():
        """The roles count only together with the leases, because a restarted master may not know yet that it was replaced."""
        with contextlib.suppress(Closed):
            infos = {node: node.info("replication") for node in nodes}
            if sorted(info.get("strong_state", "off") for info in infos.values()) != ["master"] + ["member"] * (len(nodes) - 1):
                return None
            if all(int(info["strong_members"]) == len(nodes) and int(info["strong_lease_ms"]) > 0 for info in infos.values()):
                return sorted(nodes, key=lambda node: infos[node]["strong_state"])
        return None
    return wait_until(serving, 150, 0.1, "all nodes are members and have a lease")


@contextlib.contextmanager
def started(count, args=DURABLE, program=None, kind=Cluster):
    """Every node has a configuration file without directives."""
    with (Cluster(0) if kind is Cluster else kind()) as cluster:
        try:
            for _ in range(count):
                cluster.add(program, args, conf="# empty\n")
            yield cluster
        finally:
            for node in cluster.alive():
                kill(node)


def restart(*nodes):
    for node in nodes:
        if node.alive():
            node.stop()
    for node in nodes:
        node.may_die = False
        node.start()


def replace_host(node, program=None):
    kill(node)
    for path in pathlib.Path(node.dir).iterdir():
        if path.name != "stdout":
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    node.program, node.starts = program, 0
    restart(node)


def is_logging(node):
    info = node.info("persistence")
    return (info["aof_enabled"], info["aof_rewrite_in_progress"], info["aof_rewrite_scheduled"]) == ("1", "0", "0")


def conf_of(node):
    return pathlib.Path(node.conf_path).read_text()


def redeploy(nodes):
    for node in nodes:
        pathlib.Path(node.conf_path).write_text("# empty\n")


# ---- New clusters ----

@pytest.mark.parametrize("command", ["ensure", "create"])
def test_a_new_shard_of_three_nodes_is_strong_without_a_line_in_any_file(command):
    with started(3) as cluster:
        nodes = cluster.nodes
        addresses = [node.address for node in nodes]
        run = ["ensure", ",".join(addresses)] if command == "ensure" else ["create", *addresses, "--replicas", 2]
        assert "Turn on strong mode" in slots(*run, "--dry-run") and modes(nodes) == {"no"}
        said = slots(*run)
        assert re.search(r"Turn on strong mode.* round trip .*\d ms.*ouro-slots config \S+ set strong no", said), said
        assert "has stopped" not in said and "REPLICATION FORCE" not in said
        assert {node.info("replication")["strong_members"] for node in nodes} == {"3"}
        assert "trong mode" not in slots(*run)
        for node in nodes:
            assert node.cmd("CONFIG", "REWRITE") == b"OK" and not re.search("strong|gateway-sync", conf_of(node))
        assert by_role(nodes)[0].cmd("SET", "a", 1) == b"OK"
        restart(*nodes)
        assert wait_shard(nodes)[0].cmd("GET", "a") == b"1"
        for node in nodes:
            assert {name: node.config(name) for name in IMPLIED} == IMPLIED
            assert defaults(node) == {"record": "strong", **dict.fromkeys(IMPLIED, "record"), "appendonly": "explicit"}
            assert not node.info().get("config_unsaved")


@pytest.mark.parametrize("count, args, last, reason", [
    (3, DURABLE, ["--strong", "no"], "has 'strong no'"),
    (3, VOTER, ["--appendonly", "yes"], "does not have 'appendonly yes'"),
    (3, DURABLE, ["--maxmemory-policy", "allkeys-lru"], "evicts keys"),
    (3, ["--appendonly", "yes"], [], "three nodes with 'cluster-voter yes'"),
    (3, DURABLE, ["--cluster-voter", "only"], "fewer than three nodes"),
], ids=["explicit", "no-aof", "cache", "no-witnesses", "two-copies"])
def test_the_tool_says_why_the_mode_stays_off(count, args, last, reason):
    with started(count - 1, args) as cluster:
        cluster.add(None, [*args, *last])
        assert re.search("Strong mode stays off, because .*" + reason, ensure(cluster.nodes))
        assert modes(cluster.nodes) == {"no"} and defaults(cluster.nodes[0])["record"] == ""


@releases.needs(releases.LATEST)
def test_a_new_cluster_with_a_node_of_the_last_release_stays_asynchronous():
    with started(2) as cluster:
        old = cluster.add(OLD, DURABLE)
        assert f"Strong mode stays off, because {old.address} does not support" in ensure(cluster.nodes)
        assert modes(cluster.nodes) == {"no"}


def test_nodes_in_one_directory_stay_asynchronous(tmp_path):
    with started(0) as cluster:
        for i in range(3):
            cluster.add(None, [*DURABLE, "--dir", tmp_path, "--cluster-config-file", f"{i}.conf", "--appendfilename", f"{i}.aof",
                               "--dbfilename", f"{i}.rdb"])
        assert "have the same dir and strong-config-file" in ensure(cluster.nodes)
        assert cluster.nodes[0].cmd("CLUSTER", "DEFAULTS", "SET", "strong") == b"OK"
        refusal = cluster.nodes[1].cmd("CLUSTER", "DEFAULTS", "SET", "appendonly", "strong")
        assert isinstance(refusal, Error) and "another server uses strong.conf" in str(refusal)
        assert cluster.nodes[1].config("strong") == "no"


@pytest.mark.parametrize("count, record", [(3, "strong"), (2, "")])
def test_a_run_after_an_interrupted_one_decides_again(count, record):
    with started(count) as cluster:
        assert cluster.nodes[1].cmd("CLUSTER", "DEFAULTS", "SET", "strong") == b"OK"
        assert cluster.nodes[1].cmd("CLUSTER", "DEFAULTS", "SET", "weak") == Error("ERR syntax error")
        restart(cluster.nodes[1])
        ensure(cluster.nodes)
        assert {defaults(node)["record"] for node in cluster.nodes} == {record}
        assert modes(cluster.nodes) == {"yes" if record else "no"}
        assert by_role(cluster.nodes)[0].cmd("SET", "a", 1) == b"OK"


def test_shards_without_replicas_get_persistence_and_synced_transactions():
    with started(2, [*VOTER, *SAVES], kind=GatewayCluster) as cluster:
        said = ensure(*([node] for node in cluster.nodes), options=["--replicas", 0])
        assert "Turn on appendonly" in said and "Turn on gateway-sync-transactions" in said and "a shard has no replica" in said
        with cluster.nodes[0].gateway() as c:
            wait_until(lambda: all(node.info("persistence")["aof_rewrite_in_progress"] == "0" for node in cluster.nodes))
            assert c.cmd("MSET", "a", 1, "b", 2) == b"OK"
        for node in cluster.nodes:
            kill(node)
        restart(*cluster.nodes)
        cluster.wait_ok()
        assert [node.cmd("DBSIZE") for node in cluster.nodes] == [1, 1]
        assert {node.config(name) for node in cluster.nodes for name in ("appendonly", "gateway-sync-transactions")} == {"yes"}


def test_a_copy_of_the_sample_configuration_overrides_no_default():
    with Cluster(0) as cluster:
        sample = pathlib.Path(ROOT, "redis.conf.sample").read_text()
        node = cluster.add(None, ["--bind", "127.0.0.1"], conf=sample.replace("{", "{{").replace("}", "}}"))
        assert set(defaults(node).values()) == {"", "builtin"}


# ---- The life of a cluster ----

@pytest.mark.parametrize("restarts", [False, True])
def test_a_node_that_loses_its_record_does_not_start_from_an_older_snapshot(restarts):
    with started(1, SAVES) as cluster:
        node, = cluster.nodes
        assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == node.cmd("CLUSTER", "DEFAULTS", "SET", "appendonly") == b"OK"
        wait_until(lambda: accepts_write(node, "saved") and is_logging(node), 30)
        assert node.cmd("SAVE") == b"OK"
        if restarts:
            restart(node)
            assert node.cmd("BGREWRITEAOF").startswith(b"Background")
        wait_until(lambda: accepts_write(node, "logged") and is_logging(node), 30)
        kill_once_written(node)
        pathlib.Path(node.dir, "nodes.conf").unlink()
        restart(node)
        assert node.config("appendonly") == "no" and node.cmd("DBSIZE") == 2


def test_a_new_or_replaced_node_takes_the_mode_and_a_reset_one_drops_it():
    with started(3) as cluster:
        nodes = list(cluster.nodes)
        ensure(nodes)
        master = wait_shard(nodes)[0]
        assert master.cmd("SET", "a", 1) == b"OK"
        replace_host(master)
        ensure(nodes)
        extra = cluster.add(None, DURABLE, conf="# empty\n")
        assert "strong" not in slots("add", nodes[1].address, extra.address, "--replica-of", "auto")
        assert wait_shard(cluster.nodes)[0].cmd("GET", "a") == b"1"
        for node in master, extra:
            assert defaults(node)["strong"] == "record" and not re.search("strong|gateway-sync", conf_of(node))
        slots("remove", nodes[1].address, extra.address)
        wait_until(lambda: extra.config("strong") == "no")
        assert defaults(extra)["record"] == "" and extra.config("strong-resume-after") == "never"


def replace_together(nodes):
    for node in nodes:
        node.send_signal(signal.SIGSTOP)    # No node may see another one fail.
    for node in nodes:
        replace_host(node)


@pytest.mark.parametrize("args", [[], ["--strong", "yes"]], ids=["default", "explicit"])
def test_a_master_whose_replicas_were_both_replaced_continues_by_ensure_or_the_printed_command(args):
    with started(3, [*DURABLE, *args]) as cluster:
        ensure(cluster.nodes)
        master, *replicas = wait_shard(cluster.nodes)
        wait_until(lambda: master.info("replication")["strong_witnesses"] == "3/3" and accepts_write(master, "a"), 60)
        replace_together(replicas)
        if args:
            def is_forgotten_in_vain():
                slots("ensure", ",".join(node.address for node in cluster.nodes), "--wait", 1, code=1)
                return "no node of the shard can prove" in status(master)
            wait_until(is_forgotten_in_vain, 90, 0.3)
            assert f"-p {master.port} REPLICATION FORCE" in status(master)
            force(master)
        assert ("continue with the only remaining copy" in ensure(cluster.nodes)) == (not args)
        assert wait_shard(cluster.nodes)[0].cmd("GET", "a") == b"1"
        wait_until(lambda: accepts_write(master, "b") and status(master).startswith("CLUSTER OK"), 60, 0.3)
        assert (master.info("replication")["strong_resumed_time"] != "0") == (not args)
        if not args:
            assert "writes may be lost" in str(master.cmd("HISTORY", "EVENTS"))
            assert re.search(r"without .*last surviving write is from \d{4}-", found(hurry(master), "strong-resumed")["say"])


def test_status_prints_one_command_for_a_master_that_has_lost_both_replicas():
    with started(3) as cluster:
        ensure(cluster.nodes)
        master, *replicas = wait_shard(cluster.nodes)
        wait_until(lambda: master.info("replication")["strong_witnesses"] == "3/3" and accepts_write(master, "a"), 60)
        for node in replicas:
            node.send_signal(signal.SIGSTOP)
        for node in replicas:
            kill(node)
        said = wait_until(lambda: "has stopped in strong mode" in (text := status(master)) and text, 60, 0.3)
        command, = set(re.findall(r"run: (.*)", said))
        assert command == f"ouro-slots replace {master.address} --takeover"
        slots(*command.split()[1:])
        wait_until(lambda: accepts_write(master, "b"), 60)
        assert master.cmd("GET", "a") == b"1"


def test_ensure_does_not_force_a_master_while_a_member_is_only_silent():
    with started(3) as cluster:
        ensure(cluster.nodes)
        master, *replicas = wait_shard(cluster.nodes)
        wait_until(lambda: master.info("replication")["strong_witnesses"] == "3/3", 60)
        replicas[0].send_signal(signal.SIGSTOP)
        replace_together(replicas[1:])
        kill(replicas[0])
        wait_until(lambda: master.info("replication")["strong_serving"] == "0", 60)
        listed = ",".join(node.address for node in cluster.nodes)

        def forgets():
            said = subprocess.run([TOOL, "ensure", listed, "--skip-unreachable", "--wait", "3"], capture_output=True, text=True,
                                  timeout=180, check=False).stdout
            assert "only remaining copy" not in said
            return "Forget the replaced node" in said
        wait_until(forgets, 90, 0.3)
        assert master.info("replication")["strong_serving"] == "0"


def test_a_new_cluster_takes_an_import_and_a_restore(start, tmp_path):
    source = start()
    with source.raw() as c:
        assert c.cmd("SET", "a", 1) == b"OK"
    with started(3) as cluster:
        nodes = list(cluster.nodes)
        voter = cluster.add(None, ["--cluster-voter", "only"])
        assert "Turn on strong mode" in ensure(cluster.nodes)
        assert "strong is" not in slots("import", f"127.0.0.1:{source.port}", nodes[0].address)
        slots("backup", nodes[0].address, tmp_path / "backup")
        assert wait_shard(nodes)[0].cmd("FLUSHALL") == b"OK"
        slots("restore", tmp_path / "backup", nodes[0].address)
        assert wait_shard(nodes)[0].cmd("GET", "a") == b"1"
        wait_until(lambda: status(voter).startswith("CLUSTER OK"), 30, 0.3)
        hurry(voter)
        pass_time(1)
        assert defaults(voter)["strong"] == "record" and not [check for check in findings(voter) if check.startswith("strong")]


def test_a_converted_server_stays_asynchronous_until_the_printed_command_is_run():
    with started(3, [*VOTER, "--cluster-secret", "s" * 64]) as cluster:
        nodes = cluster.nodes
        assert nodes[0].cmd("CLUSTER", "ADDSLOTS", key_slot("a")) == b"OK"
        nodes[0].config_set("cluster-require-full-coverage", "no")
        wait_until(lambda: accepts_write(nodes[0], "a"))
        command = re.search(r"Strong mode stays off, because the cluster was formed from existing data.* run: ouro-slots (.*)", ensure(nodes))[1]
        assert modes(nodes) == {"no"} and "trong mode" not in ensure(nodes)
        for part in command.split(" && ouro-slots "):
            slots(*part.split())
        assert wait_shard(nodes)[0].cmd("GET", "a") == b"1"
        wait_until(lambda: all((node.config("appendonly"), node.config("strong-resume-after")) == ("yes", "30") for node in nodes))


def test_a_shard_without_a_replica_can_be_added():
    with started(4) as cluster:
        *nodes, single = cluster.nodes
        ensure(nodes)
        assert wait_shard(nodes)[0].cmd("MSET", "{a}1", 1, "{a}2", 2) == b"OK"
        assert "has no replica, so its keys have a single copy" in slots("add", nodes[0].address, single.address)
        assert "started a new shard" in single.output() and "are lost" not in single.output()
        assert "forced by" not in str(single.cmd("HISTORY", "EVENTS"))
        restart(single)
        wait_shard([single])
        assert single.me()["slots"] and single.cmd("DBSIZE") + wait_shard(nodes)[0].cmd("DBSIZE") == 2
        assert single.info("replication")["strong_resumed_time"] == "0"


def test_with_an_explicit_strong_yes_a_shard_without_a_replica_needs_the_printed_command():
    with started(4, [*DURABLE, "--strong", "yes"]) as cluster:
        *nodes, single = cluster.nodes
        ensure(nodes)
        wait_shard(nodes)
        said = slots("add", nodes[0].address, single.address, code=1)
        assert re.search(f"{single.address} is in strong mode and has no replica.* REPLICATION FORCE", said), said
        force(single)
        slots("add", nodes[0].address, single.address)
        assert single.me()["slots"]


def test_a_node_with_a_record_does_not_change_the_cluster_that_it_joins():
    with started(2) as cluster:
        master = cluster.nodes[0]
        ensure(cluster.nodes)
        stray = cluster.add(None, DURABLE)
        assert stray.cmd("CLUSTER", "DEFAULTS", "SET", "strong") == b"OK"
        restart(stray)
        assert "trong mode" not in ensure(cluster.nodes)
        assert modes(cluster.nodes) == {"no"} and {defaults(node)["record"] for node in cluster.nodes} == {""}
        assert master.cmd("SET", "a", 1) == b"OK"


def test_a_node_that_left_without_a_reset_does_not_change_the_cluster_that_it_joins():
    with started(3, ["--appendonly", "yes"]) as cluster:
        old, stray, new = cluster.nodes
        for master in old, new:
            assert master.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        assert old.cmd("CLUSTER", "DEFAULTS", "SET", "strong") == b"OK"
        assert stray.cmd("CLUSTER", "MEET", "127.0.0.1", old.port, old.bus_port) == b"OK"
        wait_until(lambda: stray.config("strong") == "yes", 30)
        old_id, new_id = old.id(), new.id()
        kill(old)
        wait_until(lambda: stray.cmd("CLUSTER", "FORGET", old_id) == b"OK", 30)
        assert stray.cmd("CLUSTER", "MEET", "127.0.0.1", new.port, new.bus_port) == b"OK"
        wait_until(lambda: stray.cmd("CLUSTER", "REPLICATE", new_id) == b"OK", 30)
        wait_until(lambda: defaults(stray)["record"] == "" and stray.in_sync(), 30)
        assert defaults(new)["record"] == "" and modes([stray, new]) == {"no"}


def test_a_cache_is_told_to_leave_the_mode_and_stays_out_of_it():
    with started(3, [*DURABLE, "--maxmemory", "100mb"]) as cluster:
        nodes = cluster.nodes
        ensure(nodes)
        slots("config", nodes[0].address, "set", "maxmemory-policy", "allkeys-lru")
        wait_until(lambda: "set strong no" in status(nodes[0]), 30, 0.3)
        assert "noeviction" not in status(nodes[0])
        slots("config", nodes[0].address, "set", "strong", "no")
        assert all("strong no" in conf_of(node) for node in nodes)
        wait_until(lambda: {defaults(node)["record"] for node in nodes} == {""})
        redeploy(nodes)
        restart(*nodes)
        replace_host(nodes[2])
        ensure(nodes)
        assert modes(nodes) == {"no"}


def test_a_mode_that_was_turned_on_by_hand_survives_redeployed_files():
    with started(3, VOTER) as cluster:
        nodes = cluster.nodes
        ensure(nodes)
        slots("config", nodes[0].address, "set", "strong", "yes")
        wait_shard(nodes)
        redeploy(nodes)
        for node in by_role(nodes)[::-1]:
            restart(node)
            wait_shard(nodes)
            assert defaults(node)["strong"] == "directory" and node.config("strong-resume-after") == "never"
        replica = by_role(nodes)[1]
        replica.args += ["--strong", "no"]
        restart(replica)
        assert replica.config("strong") == "no"


@pytest.mark.slow
@releases.needs(releases.LATEST)
def test_an_upgrade_another_ensure_and_a_replaced_host_keep_a_cluster_asynchronous():
    with started(3, program=OLD) as cluster:
        nodes = cluster.nodes
        ensure(nodes)
        for node in by_role(nodes)[::-1]:       # The cluster is empty, like a new one.
            node.program = None
            restart(node)
            assert "trong mode" not in ensure(nodes)
        replace_host(nodes[0])
        assert "trong mode" not in ensure(nodes)
        assert modes(nodes) == {"no"} and {defaults(node)["record"] for node in nodes} == {""}


@pytest.mark.slow
@releases.needs(releases.LATEST)
def test_a_rollback_and_another_upgrade_keep_the_defaults():
    with started(3) as cluster:
        nodes = cluster.nodes
        ensure(nodes)
        assert wait_shard(nodes)[0].cmd("SET", "a", 1) == b"OK"
        slots("config", nodes[0].address, "set", "strong", "yes")
        for program in OLD, None:
            for node in by_role(nodes)[::-1]:
                node.program = program
                restart(node)
                master = wait_shard(nodes)[0]
            assert master.cmd("GET", "a") == b"1"
        wait_until(lambda: all(node.config(name) == value for node in nodes for name, value in IMPLIED.items()))


@pytest.mark.slow
@pytest.mark.parametrize("command", ["add", "ensure"])
def test_the_second_shard_behind_a_gateway_turns_the_mode_on(command):
    args = [*VOTER, *SAVES]
    with started(5, args, kind=GatewayCluster) as cluster:
        first, second = cluster.nodes[:3], cluster.nodes[3:]
        assert "does not have 'appendonly yes'" in ensure(first)
        with first[0].gateway() as c:
            assert c.cmd("MSET", "a", 1, "b", 2) == b"OK"

        def grow(*options):
            if command == "ensure":
                return ensure(first, second, options=options)
            return slots("add", first[0].address, *(node.address for node in second), *options)
        for said in grow("--dry-run"), modes(cluster.nodes) == {"no"} and grow():
            assert "Turn on appendonly" in said and "Turn on strong mode" in said
        wait_shard(first)
        wait_shard(second)
        assert {defaults(node)["record"] for node in cluster.nodes} == {"strong appendonly"}
        assert not any(re.search("strong|appendonly", conf_of(node)) for node in cluster.nodes)
        with second[0].gateway() as c:
            assert c.cmd("MGET", "a", "b") == [b"1", b"2"]


@pytest.mark.parametrize("kind, args", [(Cluster, DURABLE), (GatewayCluster, [*DURABLE, "--strong", "no"])], ids=["no-gateway", "explicit"])
def test_otherwise_a_second_shard_changes_nothing(kind, args):
    with started(4, args, kind=kind) as cluster:
        ensure(cluster.nodes[:2])
        assert "Turn on" not in ensure(cluster.nodes[:2], cluster.nodes[2:])
        assert modes(cluster.nodes) == {"no"}
