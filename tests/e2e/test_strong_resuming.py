"""One strong shard of three voters, as in the production guide: a slow replica, and the stops that strong-resume-after ends."""

import contextlib
import pathlib
import re
import shlex
import shutil
import signal
import subprocess
import time
import uuid

import pytest

import releases
from aof_harness import incremental_file, lose_power, wait_marked
from cluster import Cluster
from harness import pass_time, wait_until
from slots_tool import slots, start_on
from strong_harness import accepts_write, force, kill, state, stopped, wait_serving
from test_doctor import found, hurry

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

VALUE = b"x" * 1000
WRITES = 20


@contextlib.contextmanager
def shard(resume_after, *args, hosts=(), size=3):
    """Yields the master and its replicas. With `hosts`, each node has the address of its host."""
    options = ["--cluster-voter", "yes", "--strong", "yes", "--strong-resume-after", resume_after, "--appendonly", "yes",
               "--save", "", *args]
    with Cluster(0 if hosts else size, args=options) as cluster:
        try:
            start_on(cluster, *hosts, args=options)
            assert "has stopped" not in slots("ensure", ",".join(node.address for node in cluster.nodes))
            nodes = sorted(cluster.nodes, key=lambda node: not node.is_master())
            wait_serving(*nodes)
            wait_until(lambda: all(node.info("replication")["strong_witnesses"] == "3/3" for node in nodes), 30)
            yield nodes
        finally:
            for node in cluster.alive():
                kill(node)


def write(nodes):
    for i in range(WRITES):
        assert nodes[0].cmd("SET", i, VALUE) == b"OK"
    for node in nodes:
        wait_marked(node)


def reboot_with(nodes, directory):
    """Stops the nodes, and gives their next start another boot ID."""
    (directory / "boot_id").write_text(f"{uuid.uuid4()}\n")
    next_boot = ["unshare", "--mount", "--propagation", "private", "sh", "-c",
                 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"', str(directory / "boot_id")]
    if subprocess.run([*next_boot, "true"], capture_output=True, check=False).returncode:
        pytest.skip("a mount namespace needs root")
    for node in nodes:
        node.send_signal(signal.SIGSTOP)    # No node may see another one fail.
        node.launcher = next_boot


def power_failure(nodes, kept, directory):
    """Each append-only file keeps that many writes, and the start of the next one."""
    reboot_with(nodes, directory)
    for node, count in zip(nodes, kept):
        lose_power(node, [m.start() for m in re.finditer(VALUE, incremental_file(node).read_bytes())][count])


def restart(*nodes):
    for node in nodes:
        node.may_die = False
        node.start()


def wait_resumed(nodes):
    def serving():
        return [node for node in nodes if node.is_master() and accepts_write(node, "resumed")]
    master, = wait_until(serving, 90, 0.1, "a master accepts writes")
    wait_serving(master, *(node for node in nodes if node is not master), timeout=60)
    return master


def status(node):
    return slots("status", node.address, code=1)


@pytest.mark.parametrize("kept", [[10, 5, 15], [5, 10, 15]], ids=["master-stays", "replica-is-promoted"])
def test_after_a_power_failure_the_best_disk_resumes_and_reports_it(kept, tmp_path):
    with shard(3600) as nodes:
        write(nodes)
        power_failure(nodes, kept, tmp_path)
        restart(*nodes[:2])
        wait_until(nodes[kept.index(10)].is_master, 60, 0.1)
        advice = f"the shard waits for {nodes[2].address}, .* strong-resume-after ends this wait in .* REPLICATION FORCE"
        assert "--takeover" not in wait_until(lambda: re.search(advice, text := status(nodes[1])) and text, 60, 0.5)
        restart(nodes[2])
        master = wait_resumed(nodes)
        assert master is nodes[2] and master.cmd("DBSIZE") == 15 + 1
        assert "Later writes may be lost" in master.output()
        assert int(master.info("replication")["strong_resumed_time"]) > 0
        assert "writes may be lost" in str(master.cmd("HISTORY", "EVENTS"))
        assert re.search(r"last surviving write is from \d{4}-", found(hurry(master), "strong-resumed")["say"])


def test_status_gives_one_command_if_two_nodes_return_without_a_majority(tmp_path):
    with shard(3600, size=4) as nodes:
        write(nodes)
        lost = [node for node in nodes[1:] if re.search(f"{node.address} .* votes", slots("status", node.address))]
        assert len(lost) == 2
        power_failure(nodes, [15] * 4, tmp_path)
        survivors = [node for node in nodes if node not in lost]
        restart(*survivors)
        said = wait_until(lambda: "highest known offset" in (text := status(nodes[0])) and text, 60, 0.5)
        command, = re.findall(r"run: (.*)", said)
        assert command.endswith(f"-p {nodes[0].port} REPLICATION FORCE")
        force(nodes[0])
        assert wait_resumed(survivors).cmd("DBSIZE") == 15 + 1


def test_a_host_that_does_not_boot_is_given_up_and_later_saves_its_writes(tmp_path):
    with shard(3) as nodes:
        write(nodes)
        power_failure(nodes, [15, 5, 10], tmp_path)
        restart(*nodes[1:])
        master = wait_resumed(nodes[1:])
        assert master is nodes[2] and master.cmd("DBSIZE") == 10 + 1
        assert "without " + nodes[0].address in found(hurry(master), "strong-resumed")["say"]
        assert "Refusing the promotion" not in master.output().rpartition("Failover election won")[2]
        restart(nodes[0])
        wait_serving(master, *nodes[:2], timeout=60)
        assert list(pathlib.Path(nodes[0].dir).glob("stray-keys-*.rdb"))


def test_a_replica_that_boots_late_with_more_writes_keeps_them(tmp_path):
    with shard(3) as nodes:
        write(nodes)
        power_failure(nodes, [10, 5, 15], tmp_path)
        restart(*nodes[:2])
        master = wait_resumed(nodes[:2])
        assert master is nodes[0] and master.cmd("DBSIZE") == 10 + 1
        restart(nodes[2])
        wait_serving(*nodes, timeout=60)
        assert sum(path.read_bytes().count(VALUE) for path in pathlib.Path(nodes[2].dir).glob("stray-keys-*.aof")) >= 15
        assert not list(pathlib.Path(nodes[1].dir).glob("stray-keys-*"))


def test_a_master_that_reboots_alone_keeps_no_copy_of_its_data(tmp_path):
    with shard(3600) as nodes:
        write(nodes)
        power_failure(nodes[:1], [10], tmp_path)
        restart(nodes[0])
        assert wait_resumed(nodes).cmd("DBSIZE") == WRITES + 1
        assert not list(pathlib.Path(nodes[0].dir).glob("stray-keys-*"))


def stop_in_order(nodes):
    """The master stops last, as the only member, and has one more write than the replicas."""
    write(nodes)
    for replica in nodes[1:]:
        replica.config_set("shutdown-timeout", 0)
    nodes[1].stop()
    wait_until(lambda: nodes[0].info("replication")["strong_members"] == "2")
    assert nodes[0].cmd("SET", "later", 1) == b"OK"
    nodes[2].stop()
    wait_until(lambda: nodes[0].info("replication")["strong_members"] == "1")
    nodes[0].stop()


def test_the_replicas_resume_if_the_only_member_does_not_return():
    with shard(3) as nodes:
        stop_in_order(nodes)
        restart(*nodes[1:])
        master = wait_resumed(nodes[1:])
        assert master is nodes[2] and master.cmd("GET", "later") == b"1"
        restart(nodes[0])
        wait_serving(master, *nodes[:2], timeout=60)
        assert master.cmd("GET", "resumed") == b"1"


@pytest.mark.parametrize("crashes", [False, True], ids=["stopped", "crashed"])
def test_a_replica_that_is_too_old_to_resume_can_be_forced(crashes):
    args = ["--strong", "yes", "--strong-resume-after", 1, "--appendonly", "yes", "--cluster-node-timeout", 1000]
    with Cluster(2, args=[*args, "--cluster-voter", "yes"]) as cluster:
        voter = cluster.add(None, [*args, "--cluster-voter", "only"])
        slots("ensure", ",".join(node.address for node in cluster.nodes))
        master, replica = sorted(cluster.nodes[:2], key=lambda node: not node.is_master())
        wait_serving(master, replica, timeout=60)
        wait_until(lambda: master.info("replication")["strong_witnesses"] == "3/3" and accepts_write(master, "a"), 60)
        replica.send_signal(signal.SIGKILL if crashes else signal.SIGTERM)
        replica.wait_exit()
        record = pathlib.Path(voter.dir, "nodes.conf")
        wait_until(lambda: accepts_write(master, "b") and "outdatedReplica" in record.read_text(), 90, 0.1)
        deadline = time.monotonic() + 4     # The replica must also miss more than two node timeouts of writes.
        wait_until(lambda: accepts_write(master, "b") and time.monotonic() > deadline, 90, 0.1)
        kill(master)
        restart(replica)
        wait_until(lambda: "run CLUSTER FAILOVER FORCE to accept this data" in replica.output(), 90)
        wait_until(lambda: re.search("strong-resume-after has passed|will not replace its master", status(replica)), 60, 0.5)
        assert "ends this wait" not in status(replica)
        wait_until(lambda: replica.is_master() or not replica.cmd("CLUSTER", "FAILOVER", "FORCE"), 60, 1)
        wait_until(lambda: accepts_write(replica, "c"), 60)
        assert "Later writes may be lost" in replica.output()


def replace_with_copies(nodes):
    for node in nodes:
        for path in [path for path in pathlib.Path(node.dir).rglob("*") if re.search(r"\.(aof|rdb|conf)$", path.name)]:
            pathlib.Path(shutil.copy(path, path.with_suffix(".copy"))).replace(path)


@pytest.mark.parametrize("resume_after", [3, "never"])
def test_a_shard_that_was_restored_from_copies_resumes_or_names_the_command(resume_after):
    with shard(resume_after) as nodes:
        stop_in_order(nodes)
        replace_with_copies(nodes)
        restart(*nodes)
        if resume_after == "never":
            pattern = r"run: (redis-cli .* REPLICATION FORCE)$"
            command, = wait_until(lambda: re.findall(pattern, status(nodes[0]), re.M), 60, 0.5)
            assert state(nodes[0]) == "void" and "strong_resumes_in_ms" not in nodes[0].info("replication")
            assert shlex.split(command)[4] == str(nodes[0].port)
            wait_until(lambda: nodes[0].cmd("REPLICATION", "FORCE") == b"OK")
        assert wait_resumed(nodes).cmd("DBSIZE") == WRITES + 2


def test_status_names_the_node_with_the_most_keys_if_offsets_cannot_be_compared(tmp_path):
    with shard("never") as nodes:
        write(nodes)
        power_failure(nodes, [15, 5, 10], tmp_path)
        replace_with_copies(nodes[1:2])
        restart(*nodes)
        advice = f"offsets cannot be compared.* most keys, run: redis-cli .* -p {nodes[0].port} REPLICATION FORCE"
        wait_until(lambda: re.search(advice, status(nodes[1])), 60, 0.5)
        force(nodes[0])
        assert wait_resumed(nodes).cmd("DBSIZE") == 15 + 1


def test_status_names_the_directory_in_which_a_stopped_master_cannot_save():
    with shard("never", "--cluster-replica-no-failover", "yes") as nodes:
        obstacle = pathlib.Path(nodes[0].dir, "strong.conf")

        def is_obstructed():
            obstacle.unlink(missing_ok=True)
            with contextlib.suppress(FileExistsError):      # The master may save it in between.
                obstacle.mkdir()
            return obstacle.is_dir()
        wait_until(is_obstructed)
        kill(nodes[2])
        wait_until(lambda: "can't save" in nodes[0].info("replication").get("strong_reason", "") and
                   nodes[0].info("replication")["strong_serving"] == "0", 60, 0.1)
        assert f"free up space in the data directory of {nodes[0].address}" in status(nodes[0])
        obstacle.rmdir()
        wait_resumed(nodes[:2])


def write_late(c, slow):
    with stopped(slow):
        c.send(b"INCR k\r\n")
        pass_time(0.1)
    assert isinstance(c.read(), int)


def is_asked_to_leave(master, replica):
    return f":{replica.port} to leave the shard" in master.output()


@pytest.mark.parametrize("program", [None, releases.server(releases.LATEST)])
def test_a_slow_replica_leaves_unless_its_release_ignores_the_request(program):
    with shard("never", "--cluster-node-timeout", 15000) as nodes, nodes[0].raw(timeout=60) as c:
        master, fast, slow = nodes
        if program:
            slow.stop()
            slow.program = program
            at = slow.args.index("--strong-resume-after")
            del slow.args[at:at + 2]
            restart(slow)
            wait_serving(*nodes)

        def is_asked_after_a_late_write():
            write_late(c, slow)
            return is_asked_to_leave(master, slow)
        wait_until(is_asked_after_a_late_write, 60, 0)
        assert isinstance(c.cmd("INCR", "k"), int)
        if program:
            wait_serving(*nodes)
        else:
            wait_serving(master, fast)
            assert f":{slow.port} has left the shard" in found(hurry(master), "strong-not-member")["say"]


@pytest.mark.parametrize("zones, leaves", [("aab", False), ("abc", True)])
def test_a_slow_replica_stays_if_it_has_the_only_copy_in_another_zone(zones, leaves):
    with shard("never", "--cluster-node-timeout", 15000, hosts=(0, 1, 2)) as nodes, nodes[0].raw(timeout=60) as c:
        master, _, slow = nodes
        for node, zone in zip(nodes, zones):
            node.config_set("availability-zone", "zone-" + zone)
        wait_until(lambda: str(master.cmd("CLUSTER", "SHARDS")).count("'zone-") == 3)
        for _ in range(30):     # Half as many delays make a member leave.
            write_late(c, slow)
        if leaves:
            wait_until(lambda: is_asked_to_leave(master, slow) or write_late(c, slow), 60, 0)
        assert is_asked_to_leave(master, slow) == leaves


def test_a_slow_replica_stays_if_it_has_the_only_copy_on_another_host():
    with shard("never", "--cluster-node-timeout", 15000, hosts=(0, 0, 1)) as nodes, nodes[0].raw(timeout=60) as c:
        master = nodes[0]
        slow = next(node for node in nodes if node.ip != master.ip)
        for _ in range(30):
            write_late(c, slow)
        assert not is_asked_to_leave(master, slow)


def test_a_cache_is_told_to_turn_strong_mode_off():
    with shard("never", "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru") as nodes:
        program, *args = shlex.split(found(hurry(nodes[0]), "strong-eviction")["do"])
        assert program == "ouro-slots"
        slots(*args)
        assert [state(node) for node in nodes] == ["off"] * 3
