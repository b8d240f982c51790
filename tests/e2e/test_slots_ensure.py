"""ouro-slots ensure, with servers that come and go as pods do."""

import collections
import json
import os
import signal

import pytest

from cluster import Cluster
from harness import wait_until
from network import private_network
from pods import GATEWAY, PORT, Pods
from slots_tool import form, slots

pytestmark = pytest.mark.ouro_only

VOTER = ["--cluster-voter", "yes"]
ONE, THREE, FOUR = "a0,a1,a2", "a0,a1 b0,b1 c0,c1", "a0,a1 b0,b1 c0,c1 d0,d1"
DATA = {f"key:{n}": b"%d" % n for n in range(300)}


@pytest.fixture
def pods(tmp_path):
    with private_network():
        pods = Pods(tmp_path)
        yield pods
        pods.close()


def names(shards):
    return shards.replace(",", " ").split()


def ends(tool, code=0):
    output = tool.communicate(timeout=170)[0]
    assert tool.returncode == code, output
    return output


def join(pods, shards, *nodes, options=()):
    """Runs what each of these pods runs at its start, all at once."""
    for tool in [pods.ensure(shards, "--node", f"{name}:{PORT}", "--wait", 120, *options) for name in nodes]:
        ends(tool)


def layout(pods, observer="a0"):
    """Returns the shards as the command line lists them, and the slots of each."""
    shards, slots_of = collections.defaultdict(list), collections.Counter()
    for words in map(str.split, pods.cmd(observer, "CLUSTER", "NODES").decode().splitlines()):
        master = words[0] if words[3] == "-" else words[3]
        shards[master].append(words[1].partition(",")[2].partition(",")[0])
        slots_of[master] += sum(int(word.split("-")[-1]) - int(word.split("-")[0]) + 1 for word in words[8:] if word[0] != "[")
    order = sorted(shards, key=lambda master: sorted(shards[master]))
    return " ".join(",".join(sorted(shards[master])) for master in order), [slots_of[master] for master in order]


def wait_for_layout(pods, shards, sizes=None):
    """The names and roles of new nodes can reach the observer after the tool has ended."""
    wait_until(lambda: (found := layout(pods))[0] == shards and sizes in (None, found[1]), 30, what=f"the shards are {shards}")


def write(pods):
    assert pods.cmd("a0", "MSET", *[word for pair in DATA.items() for word in pair], port=GATEWAY) == b"OK"


def read(pods):
    return {key: value for key, value in zip(DATA, pods.cmd("a0", "MGET", *DATA, port=GATEWAY)) if value}


def test_pods_found_one_cluster_and_keep_it_through_a_rollout_without_volumes(pods):
    pods.start(*names(THREE)[:5])
    assert "c1:7000" in ends(pods.ensure(THREE, "--wait", 0), 1)
    pods.publish(c1=pods.addresses["c0"])
    assert "calls itself c0" in ends(pods.ensure(THREE, "--wait", 0), 1)
    pods.start("c1")
    assert "Add c1:7000 as a replica" in ends(pods.ensure(THREE, "--dry-run"))
    assert layout(pods) == ("a0", [0])

    join(pods, THREE, *names(THREE))
    wait_for_layout(pods, THREE, [5461, 5462, 5461])
    write(pods)
    for wave in (["a1", "b1", "c1"], ["a0", "b0", "c0"]):
        wait_until(lambda: all(pods.cmd(name, "WAIT", 1, 10) != 0 for name in wave), 60)
        pods.stop(*wave, wipe=True)
        pods.start(*wave)
        join(pods, THREE, *wave)
    wait_for_layout(pods, THREE)
    assert read(pods) == DATA
    result = json.loads(ends(pods.ensure(THREE, "--json")).splitlines()[-1])
    assert (result["result"], result["changed"]) == ("done", 0)


def test_a_shard_without_its_data_restarts_empty_only_in_a_cache(pods):
    pods.start(*names(THREE))
    ends(pods.ensure(THREE))
    write(pods)
    pods.stop("b0", "b1", kill=True)
    pods.start("b1")    # It has its volume, and its master is merely silent.
    pods.stop("b1", kill=True, wipe=True)
    pods.start("b1")
    ends(pods.ensure(THREE, "--node", f"b1:{PORT}", "--cache", "--wait", 0), 1)
    (pods.directory / "b0").rename(pods.directory / "lost")
    pods.start("b0")
    assert "--from BACKUP" in ends(pods.ensure(THREE), 1)
    assert layout(pods, "b0") == ("b0", [0])

    join(pods, THREE, "b0", "b1", options=["--cache"])
    wait_for_layout(pods, THREE, [5461, 5462, 5461])
    assert 150 < len(read(pods)) < 250


def test_scaling_out_and_in_continues_after_a_kill(pods):
    def interrupt(shards, *options):
        with pods.ensure(shards, "--keys-per-second", 40, *options) as tool:
            before = layout(pods)[1]
            wait_until(lambda: layout(pods)[1] != before or tool.poll() is not None, 120)
            tool.kill()

    pods.start(*names(FOUR))
    ends(pods.ensure(THREE))
    write(pods)
    assert pods.cmd("a0", "FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 1 end)") == b"l"
    join(pods, FOUR, "d0", "d1")
    wait_for_layout(pods, FOUR, [5461, 5462, 5461, 0])
    interrupt(FOUR)
    for tool in [pods.ensure(FOUR), pods.ensure(FOUR)]:
        ends(tool)
    assert 3000 < layout(pods)[1][3] < 5000 and pods.cmd("d0", "FCALL", "f", 0) == 1

    assert "add --drain" in ends(pods.ensure(THREE)) and "Remove" in ends(pods.ensure(THREE, "--drain", "--dry-run"))
    pods.cmd("a0", "CONFIG", "SET", "maxmemory", "100kb", port=GATEWAY)
    assert "no room" in ends(pods.ensure(THREE, "--drain"), 1) and layout(pods)[1][3] > 3000
    pods.cmd("a0", "CONFIG", "SET", "maxmemory", 0, port=GATEWAY)
    interrupt(THREE, "--drain")
    ends(pods.ensure(THREE, "--drain"))
    wait_for_layout(pods, THREE)
    assert read(pods) == DATA

    pods.stop("d0", "d1")
    pods.start("d0", "d1")      # They have their old volumes.
    ends(pods.ensure(FOUR))
    wait_for_layout(pods, FOUR)
    assert read(pods) == DATA


def test_a_cache_from_create_recovers_a_shard_that_has_only_an_ip_address():
    def ensure(*options, code=0):
        return slots("ensure", *[node.address for node in cluster.nodes], *options, code=code)

    with Cluster(3) as cluster:
        first, second, lost = form(cluster, 0).nodes
        assert first.cmd("SET", "b", 1) == b"OK"
        assert first.cmd("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 1 end)") == b"l"
        lost.may_die, old = True, lost.id()
        lost.stop(signal.SIGKILL)
        os.remove(os.path.join(lost.dir, "nodes.conf"))
        lost.start()
        wait_until(lambda: all("noaddr" in node.nodes()[old]["flags"] for node in (first, second)), 60)
        assert "--from BACKUP" in ensure("--wait", "20", code=1)
        assert lost.cmd("ACL", "SETUSER", "default", "-function|load") == b"OK"
        wait_until(lambda: "NOPERM" in ensure("--cache", "--wait", "0", code=1), 60)
        assert lost.cmd("ACL", "SETUSER", "default", "+@all") == b"OK"
        ensure("--cache")
        assert len(lost.cmd("FUNCTION", "LIST")) == 1 and lost.me()["slots"] == ["10923-16383"]

        for node in lost, first, second:        # A run that is killed between two ranges of slots leaves this state.
            node.cmd("CLUSTER", "DELSLOTS", 16383)
        assert "has no owner" in ensure(code=1)
        ensure("--cache")
        assert first.cmd("GET", "b") == b"1" and first.cluster_info()["cluster_slots_assigned"] == "16384"


def voters(pods, name):
    return int(pods.cmd(name, "CLUSTER", "INFO").split(b"cluster_voters:")[1].split()[0])


def test_a_standalone_server_becomes_one_shard_and_grows_to_four(pods):
    pods.start("a1", args=["--cluster-enabled", "no", "--port", PORT, "--gateway-port", 0])
    pods.cmd("a1", "MSET", "other", 9, *[word for pair in DATA.items() for word in pair])
    assert pods.cmd("a1", "MOVE", "other", 9) == 1
    pods.stop("a1")
    pods.start("a0", args=VOTER)
    pods.args = [*VOTER, "--cluster-databases", 16]
    pods.start("a1", "a2")
    assert "b0:7000" in ends(pods.ensure("a1,b0", "--wait", 0), 1)
    assert "Give all slots" in ends(pods.ensure("a1,a2", "--dry-run")) and layout(pods, "a1")[1] < [16384]
    assert "cluster-databases" in ends(pods.ensure(ONE), 1)
    pods.stop("a0")
    pods.start("a0", "b0", "c0", "d0")
    for shards, expected in (ONE, 3), (ONE + " b0", 3), (ONE + " b0 c0 d0", 5), (ONE, 3):
        ends(pods.ensure(shards, "--drain"))
        assert voters(pods, "a1") == expected and read(pods) == DATA
        wait_for_layout(pods, shards)
    assert b"db9:keys=1" in pods.cmd("a0", "INFO", "keyspace")


def test_the_remainder_of_a_cluster_is_not_taken_for_a_standalone_server(pods):
    pods.start("a0", "b0")
    pods.cmd("a0", "CLUSTER", "ADDSLOTSRANGE", 0, 16383)    # Like a converted server, it starts without an epoch.
    ends(pods.ensure("a0 b0"))
    write(pods)
    gone = pods.cmd("b0", "CLUSTER", "MYID")
    pods.stop("b0", kill=True)
    assert pods.cmd("a0", "CLUSTER", "FORGET", gone) == b"OK"
    assert "has no owner" in ends(pods.ensure("a0"), 1)


def test_a_voter_without_data_can_be_listed_anywhere_and_is_replaced(pods):
    pods.start("a0", "a1", args=VOTER)
    pods.start("v", args=["--cluster-voter", "only"])
    assert "cluster-voter only" in ends(pods.ensure("v"), 1)
    ends(pods.ensure("v,a1,a0"))
    write(pods)
    pods.stop("v", wipe=True)
    assert "skipped 1" in ends(pods.ensure("a1,a0 v", "--skip-unreachable"))
    pods.start("v", args=["--cluster-voter", "only"])
    ends(pods.ensure("v a1,a0"))
    wait_for_layout(pods, "a0,a1 v", [16384, 0])
    pods.stop("a1", kill=True)
    assert read(pods) == DATA


@pytest.mark.parametrize("shards, waves, sizes", [
    (THREE, ["b0 c0"], None), ("a0 b0 c0", ["b0 c0"], [5461, 5462, 5461]), (ONE, ["a2", "a1 a2", "a0 a1"], None),
    ("a0,a1 b0,b1", ["a1 b0 b1"], [8192, 8192])])
def test_a_cache_heals_after_most_voters_have_returned_empty(pods, shards, waves, sizes):
    pods.args = VOTER
    pods.start(*names(shards))
    ends(pods.ensure(shards, "--cache"))
    write(pods)
    ends(pods.ensure(shards))       # This waits for the replicas.
    for wave in map(str.split, waves):
        pods.stop(*wave, kill=True, wipe=True)
        pods.start(*wave)
        join(pods, shards, *wave, options=["--cache"])
    wait_for_layout(pods, shards, sizes)
    assert 0 < len(read(pods)) < len(DATA) if sizes else read(pods) == DATA


def test_cache_forces_a_strong_replica_whose_witnesses_have_returned_empty(pods):
    pods.args = VOTER
    pods.start(*names(ONE))
    assert "Turn on strong mode" in ends(pods.ensure(ONE))
    write(pods)
    ends(pods.ensure(ONE))
    pods.stop("a0", "a1", kill=True, wipe=True)
    pods.start("a0", "a1")
    join(pods, ONE, "a0", "a1", options=["--cache"])
    wait_for_layout(pods, ONE)
    assert read(pods) == DATA


def test_a_full_cache_shrinks_and_an_older_list_does_not_undo_that(pods):
    pods.start("a0", "b0", args=["--maxmemory", "8mb", "--maxmemory-policy", "allkeys-lru", "--appendonly", "no"])
    ends(pods.ensure("a0 b0"))
    for n in range(200):
        pods.cmd("a0", "SET", n, b"x" * 100_000, port=GATEWAY)
    pods.cmd("b0", "ACL", "SETUSER", "ouro-slots-leaving")
    ends(pods.ensure("a0", "--drain", "--cache"))
    assert "marked for removal" in ends(pods.ensure("a0 b0"), 1)
    pods.cmd("b0", "CLUSTER", "MEET", pods.addresses["a0"], PORT)
    wait_for_layout(pods, "a0 b0")
    ends(pods.ensure("a0 b0"))
    assert layout(pods)[1] == [16384, 0]


def test_an_unfit_replica_is_not_in_place_and_a_dead_one_can_be_skipped(pods):
    def refusal():
        return ends(pods.ensure("a0,a1", "--node", f"a1:{PORT}", "--wait", 0), 1)

    pods.start("a0", "a1", "b0")
    ends(pods.ensure("a0,a1"))
    pods.cmd("a1", "CONFIG", "SET", "maxmemory", "100kb")
    assert "could not accept writes" in refusal()
    pods.cmd("a0", "CONFIG", "SET", "maxmemory", "100kb")
    join(pods, "a0,a1", "a1")
    pods.cmd("a1", "CONFIG", "SET", "strong", "yes")
    assert "strong yes" in refusal()

    pods.cmd("a0", "CONFIG", "SET", "maxmemory", 0)
    pods.stop("a1")
    assert "skipped 1 unreachable" in ends(pods.ensure("a0,a1 b0", "--drain", "--skip-unreachable"))
    wait_for_layout(pods, "a0,a1 b0", [8192, 8192])


def test_a_new_master_avoids_the_zone_of_another(pods):
    pods.start("a0", "b0", args=["--availability-zone", "x"])
    pods.start("b1", args=["--availability-zone", "y"])
    ends(pods.ensure("a0"))
    assert "Add b1:7000 as a master" in ends(pods.ensure("a0 b0,b1", "--dry-run"))


def test_a_strong_master_that_has_lost_its_witnesses_is_named(pods):
    pods.args = [*VOTER, "--strong", "yes"]
    pods.start(*names(ONE))
    ends(pods.ensure(ONE))
    wait_until(lambda: b"strong_witnesses:3" in pods.cmd("a0", "INFO"), 60)
    pods.stop("a1", "a2", kill=True, wipe=True)
    pods.start("a1", "a2")
    wait_until(lambda: "REPLICATION FORCE" in ends(pods.ensure(ONE, "--wait", 2), 1), 120)


def test_nodes_of_another_cluster_are_left_alone(pods):
    pods.start("a0", "b0", "c0", "x")
    ends(pods.ensure("a0 b0 c0"))
    ends(pods.ensure("x"))
    assert "belongs to another cluster" in ends(pods.ensure("a0 b0 c0 x"), 1)
    assert "different clusters" in ends(pods.ensure("a0 x", "--wait", 0), 1)
    assert "List each node with its master" in ends(pods.ensure("a0,b0 c0", "--drain"), 1)
    wait_for_layout(pods, "a0 b0 c0", [5461, 5462, 5461])
    assert layout(pods, "x") == ("x", [16384])


def test_a_gateway_port_in_the_list_is_explained(pods):
    pods.start("a0")
    assert "List the normal port" in slots("ensure", f"{pods.addresses['a0']}:{GATEWAY}", "--wait", 0, code=1)


def test_mistakes_on_the_command_line():
    assert "HOST:PORT" in slots("ensure", code=2)
    assert "is not HOST:PORT" in slots("ensure", "127.0.0.1:1,", code=1)
    assert "listed twice" in slots("ensure", "127.0.0.1:1", "127.0.0.1:1", code=1)
    assert "not one of the listed" in slots("ensure", "127.0.0.1:1", "--node", "127.0.0.1:2", code=1)
    assert "options of 'ensure'" in slots("status", "127.0.0.1:1", "--drain", code=2)
