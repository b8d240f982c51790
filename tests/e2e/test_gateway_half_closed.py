"""A slow command drops no request of a client that has closed only its sending side, as `nc -N` does."""

import contextlib
import select
import shutil
import signal
import socket
import subprocess

import pytest

from gateway_harness import gateway_cluster, key_on, wait_strong
from harness import encode, pass_time, wait_until
from strong_harness import kill
from test_gateway_partitions import three_nodes

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
DROPPED = "ERR The requests without a reply were dropped"


@contextlib.contextmanager
def slow_command(node, seconds):
    with node.raw() as c:
        c.send(encode(["DEBUG", "SLEEP", seconds]))
        pass_time(0.1)
        yield
        assert c.read() == b"OK"


def send_and_close(c, requests):
    c.send(b"".join(map(encode, requests)))
    c.socket.shutdown(socket.SHUT_WR)
    return c


def assert_all_answered(c, count):
    with c:
        replies = [c.read() for _ in range(count)]
        assert not [reply for reply in replies if isinstance(reply, str)] and c.is_closed()


@pytest.mark.parametrize("slow", [0, 1], ids=["gateway", "owner"])
def test_a_load_runs_behind_a_slow_shard(slow):
    """The first round also has to open the link. With two shards, the other one loses its majority for a while."""
    keys = [key_on(shard, shards=2) for shard in (0, 1)]
    with gateway_cluster(shards=2) as cluster:
        for done in (1, 2):
            with slow_command(cluster.nodes[slow], 1.5):
                clients = [send_and_close(cluster.nodes[0].gateway(), [["INCR", key] for key in keys] * 250)]
                pass_time(0.9)
                clients.append(send_and_close(cluster.nodes[0].gateway(), [["INCR", key] for key in keys] * 250))
            for c in clients:
                assert_all_answered(c, 500)
            assert [node.cmd("GET", key) for node, key in zip(cluster.nodes, keys)] == [b"%d" % (500 * done)] * 2


@pytest.mark.parametrize("one_down", [False, True])
def test_the_pause_of_a_master_after_its_slow_command_drops_nothing(one_down):
    with three_nodes(5000) as (_, (master, replica, third)):
        if one_down:
            kill(third)
        with slow_command(master, 1.5):
            clients = [send_and_close(connect(), [["RPUSH", "jobs", i] for i in range(5)])
                       for connect in (master.gateway, replica.gateway, master.raw)]
        for c in clients:
            assert_all_answered(c, 5)
        assert master.cmd("LLEN", "jobs") == 15 and "Process stalled" in master.log()


def test_an_earlier_restart_does_not_make_a_slow_shard_an_outage():
    key = key_on(2)
    with gateway_cluster() as cluster:
        gateway, _, owner = cluster.nodes
        with gateway.gateway() as c:
            assert c.cmd("SET", key, 0) == b"OK"
        owner.stop()
        owner.start()
        cluster.wait_ok()
        pass_time(2)
        with slow_command(owner, 1):
            c = send_and_close(gateway.gateway(), [["INCR", key]] * 2)
        assert_all_answered(c, 2)


def lose_syn_packets(count, source, target):
    rule = f"-A INPUT -p tcp --syn -s {source.ip} --dport {target.port} -m limit --limit 1/day --limit-burst {count} -j DROP"
    subprocess.run(["iptables", *rule.split()], check=True)


@pytest.mark.skipif(not shutil.which("iptables"), reason="needs iptables")
def test_one_retransmission_of_a_new_link_drops_nothing():
    """The first retransmission is lost too, so the link stays in that state for a second or two."""
    with three_nodes(60000) as (_, (master, replica, _)):
        lose_syn_packets(2, replica, master)
        c = send_and_close(replica.gateway(timeout=30), [["RPUSH", "jobs", i] for i in range(5)])
        while not select.select([c.socket], [], [], 0.05)[0]:
            master.cmd("PUBLISH", "news", "The master answers on the cluster bus.")
        assert_all_answered(c, 5)


def test_a_link_that_answers_soon_after_its_second_retransmission_drops_nothing():
    """The long retransmission timeout leaves the test two seconds to end the delay."""
    with three_nodes(60000, rto_min="1s") as (network, (master, replica, _)):
        with replica.gateway(timeout=30) as c:
            assert c.cmd("DEL", "jobs") == 0
        with network.delayed(replica.ip):
            c = send_and_close(replica.gateway(timeout=30), [["RPUSH", "jobs", i] for i in range(5)])
            wait_until(lambda: network.retransmissions(replica.ip, master.port) >= 2, 30)
            pass_time(0.4)
        assert_all_answered(c, 5)


@pytest.mark.skipif(not shutil.which("tc"), reason="needs tc")
def test_a_short_interruption_disconnects_no_writer_if_tcp_retransmits_early():
    """Four retransmissions take about a tenth of a second here, and would take three seconds by default."""
    with three_nodes(60000, rto_min="5ms") as (network, (master, replica, _)), contextlib.ExitStack() as stack:
        leaving, *writers = [stack.enter_context(replica.gateway(timeout=30)) for _ in range(4)]
        for c in [leaving, *writers] * 20:
            assert isinstance(c.cmd("INCR", "warm"), int)
        with network.delayed(replica.ip):
            for c in (leaving, *writers):
                c.send(encode(["INCR", "counter"]))
            leaving.socket.close()
            pass_time(0.4)
        assert all(isinstance(c.read(), int) for c in writers)
        assert "does not acknowledge" not in replica.log()


def test_a_request_waits_for_the_locks_of_a_transaction_with_a_slow_shard():
    keys = [key_on(0), key_on(1)]
    with gateway_cluster() as cluster, cluster.nodes[0].gateway() as first:
        assert first.cmd("MSET", keys[0], 0, keys[1], 0) == b"OK"
        with slow_command(cluster.nodes[1], 1):
            first.send(encode(["MSET", keys[0], 1, keys[1], 1]))
            pass_time(0.1)
            clients = [send_and_close(node.gateway(), [["INCR", keys[0]], ["MSET", keys[0], 2, keys[1], 2]])
                       for node in (cluster.nodes[0], cluster.nodes[2])]
        assert first.read() == b"OK"
        for c in clients:
            assert_all_answered(c, 2)


@pytest.mark.parametrize("fault", ["dead owner", "pause"])
def test_a_dropped_request_gets_an_error(fault):
    local, remote = key_on(0), key_on(1)
    with gateway_cluster() as cluster:
        gateway, owner, _ = cluster.nodes
        if fault == "pause":
            assert owner.cmd("CLIENT", "PAUSE", 60000, "WRITE") == b"OK"
        else:
            kill(owner)
        with send_and_close(gateway.gateway(), [["PING"], ["INCR", remote], ["PING"], ["INCR", local]]) as c:
            assert c.read() == b"PONG" and c.read().startswith(DROPPED) and c.is_closed()
        wait_until(lambda: gateway.info("gateway")["gateway_clients"] == "0")
        assert gateway.info("keyspace").get("db0") is None


def test_a_blocking_command_ends_without_a_reply_as_on_one_server():
    with gateway_cluster(shards=2) as cluster:
        for shard in (0, 1):
            with send_and_close(cluster.nodes[0].gateway(), [["BLPOP", key_on(shard, shards=2), 0]]) as c:
                assert c.read_all() == b""


def test_a_stopped_replica_does_not_make_a_slow_commit_an_outage():
    """The commit waits only for the slow replica, because the stopped one is not a member of this shard."""
    local, remote = key_on(0), key_on(1)
    with gateway_cluster(strong=True) as cluster:
        master, _, _, replica, stopped, _ = cluster.nodes
        kill(stopped)
        with master.gateway() as c:
            assert c.cmd("SET", remote, 0) == b"OK"
        with slow_command(replica, 1.2):
            c = send_and_close(master.gateway(), [["INCR", local], ["INCR", remote]])
        assert_all_answered(c, 2)


def test_a_commit_that_waits_for_a_dead_member_is_an_outage():
    local, remote = key_on(0), key_on(1)
    with gateway_cluster(strong=True) as cluster:
        master, owner, _, replica, _, _ = cluster.nodes
        kill(replica)
        with send_and_close(master.gateway(timeout=30), [["INCR", local], ["INCR", remote]]) as c:
            assert DROPPED.encode() in c.read_all()
        assert owner.cmd("GET", remote) is None


def test_a_dead_member_that_the_default_drops_is_no_outage():
    local, remote = key_on(0), key_on(1)
    with gateway_cluster(strong=True, args=["--strong-resume-after", 30]) as cluster:
        master, owner, _, replica, _, _ = cluster.nodes
        kill(replica)
        assert_all_answered(send_and_close(master.gateway(timeout=30), [["INCR", local], ["INCR", remote]]), 2)
        assert owner.cmd("GET", remote) == b"1"


def test_dead_members_that_the_default_cannot_drop_are_an_outage():
    with three_nodes(60000, args=["--strong", "yes", "--strong-resume-after", 30]) as (_, (master, *replicas)):
        wait_strong(master, *replicas)
        for replica in replicas:
            replica.send_signal(signal.SIGSTOP)     # Neither may witness the drop of the other.
        for replica in replicas:
            kill(replica)
        wait_until(lambda: master.info("replication")["strong_lease_ms"] == "0", 30)
        with send_and_close(master.gateway(timeout=30), [["INCR", "jobs"]] * 2) as c:
            assert DROPPED.encode() in c.read_all()


def test_a_stopped_node_does_not_make_a_slow_subscription_an_outage():
    with three_nodes(3000) as (_, (master, slow, stopped)):
        kill(stopped)
        wait_until(lambda: b"fail" in master.cmd("CLUSTER", "NODES"), 30)
        with slow_command(slow, 1):
            c = send_and_close(master.gateway(), [["SUBSCRIBE", "news"], ["UNSUBSCRIBE"], ["INCR", "jobs"]])
        assert_all_answered(c, 3)
