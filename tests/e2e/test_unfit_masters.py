"""A master that answers on the cluster bus but cannot serve: disk errors, one-way firewalls and endless scripts."""

import contextlib
import itertools
import os
import re
import shutil
import signal
import subprocess
import time
from http.client import HTTPConnection

import pytest

from aof_harness import wait_marked
from cluster import Cluster
from harness import Closed, Error, Raw, encode, free_port, pass_time, wait_until
from network import private_network
from replication_harness import caught_up
from slots_tool import HostNode, slots
from strong_harness import kill, stopped, wait_held, wait_serving
from test_disk_full import Disk, library  # noqa: F401 (a fixture)
from test_full_disk_votes import _disk  # noqa: F401 (a fixture)
from test_health import get, status
from test_seats import in_both_modes, settle, writable
from test_strong_cluster import Writer, restart

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
TIMEOUT_S = 1.5
SNAPSHOTS = ["--save", "3600 1"]
AOF = ["--appendonly", "yes"]
PATIENT = ["--enable-debug-command", "yes", "--cluster-node-timeout", 60000]
AUTH_REQUEST = 5   # the type of a bus frame
ENDLESS = "while true do end"
WRITES = "redis.call('SET', KEYS[1], 'partial') " + ENDLESS


@contextlib.contextmanager
def three_hosts(*args, strong=False, third="yes", prepare=lambda node: None):
    """Yields the master, its replicas and all nodes."""
    with Cluster(0) as c:
        try:
            for host, voter in enumerate(("yes", "yes", third)):
                http, gateway = free_port(), free_port()
                node = HostNode(host, ["--cluster-voter", voter, "--cluster-node-timeout", int(TIMEOUT_S * 1000), "--http-port", http,
                                       "--gateway-port", gateway, "--strong", "yes" if strong else "no", *args])
                node.http, node.gateway = http, gateway
                prepare(node)
                c.nodes.append(node)
                node.start()
            slots("create", *[n.address for n in c.nodes])
            master, replicas = settle(c, c.nodes[:2 if third == "only" else 3], strong)
            assert master.cmd("SET", "key", "kept") == b"OK"
            for replica in replicas:
                caught_up(master, replica)
            yield master, replicas, c.nodes
        finally:
            for node in c.alive():
                kill(node)


def keeps_its_role(master):
    epoch = master.me()["epoch"]
    pass_time(3 * TIMEOUT_S + 2)
    assert master.is_master() and master.me()["epoch"] == epoch


def is_replaced(master, replicas):
    successor = writable(replicas)
    assert successor.cmd("GET", "key") == b"kept"
    wait_until(lambda: get(master, "/health/master") == (503, "replica\n"), 30)
    return successor


def fix_for(node, words):
    return wait_until(lambda: [f["fix"] for f in status(node)["findings"] if words in f["message"]], 30, 0.2)[0]


# ---- disks ----

def fail_snapshot(node):
    """A snapshot cannot replace a directory."""
    with contextlib.suppress(FileNotFoundError):
        os.unlink(os.path.join(node.dir, "dump.rdb"))
    os.mkdir(os.path.join(node.dir, "dump.rdb"))
    wait_until(lambda: node.cmd("BGSAVE") and node.info("persistence")["rdb_last_bgsave_status"] == "err", 30, 0.1)


@pytest.mark.parametrize("strong,third", [(False, "yes"), (False, "only"), (True, "yes")])
def test_a_master_that_cannot_save_hands_over_and_keeps_running(strong, third):
    with three_hosts(*SNAPSHOTS, strong=strong, third=third) as (master, replicas, _), Writer([master, *replicas]):
        fail_snapshot(master)
        successor = is_replaced(master, replicas)
        assert "Starting a planned failover" in successor.log()
        assert successor.cmd("SET", "later", 1) == b"OK"
        caught_up(successor, master)


@in_both_modes
def test_a_master_whose_disk_rejects_every_write_is_replaced(strong, library, tmp_path_factory):  # noqa: F811
    def prepare(node):
        node.disk = Disk(library, str(tmp_path_factory.mktemp("board")))
        node.env.update(node.disk.env)
    with three_hosts(*AOF, strong=strong, prepare=prepare) as (master, replicas, _), Writer([master, *replicas]):
        master.disk.full_after(0)
        writable(replicas)
        master.disk.free()
        is_replaced(master, replicas)


@in_both_modes
def test_a_replica_that_was_elected_with_a_disk_error_hands_over(strong):
    with three_hosts(*SNAPSHOTS, strong=strong) as (master, (broken, healthy), _):
        fail_snapshot(broken)
        healthy.config_set("cluster-replica-no-failover", "yes")
        kill(master)
        wait_until(broken.is_master, 30)
        healthy.config_set("cluster-replica-no-failover", "no")
        assert is_replaced(broken, [healthy]) is healthy


@pytest.mark.parametrize("index", [0, 1])
def test_a_master_that_shuts_down_prefers_a_replica_without_a_disk_error(index):
    with three_hosts(*SNAPSHOTS, "--shutdown-on-sigterm", "failover") as (master, replicas, _):
        broken, healthy = replicas[index], replicas[1 - index]
        fail_snapshot(broken)
        wait_until(lambda: "disk-error" in str(master.cmd("DOCTOR", "HEALTH")), 10)
        master.stop()
        master.start()
        assert healthy.is_master() and not broken.is_master()


@pytest.mark.parametrize("has_tried,timeout", [(True, 60), (False, 60), (True, 3)], ids=["failed-snapshot", "full-disk", "short-timeout"])
def test_a_master_that_shuts_down_asks_a_replica_with_a_bad_disk_only_as_a_last_resort(disk, has_tried, timeout):
    def prepare(node):
        if node.ip.endswith(".13"):
            node.args += ["--dir", disk.directory(str(node.port))]
            node.launcher = disk.launcher
    options = [*SNAPSHOTS, *PATIENT, "--shutdown-on-sigterm", "failover", "--shutdown-timeout", timeout]
    with three_hosts(*options, prepare=prepare) as (master, replicas, nodes):
        broken = nodes[2]   # Only this one has the small disk.
        healthy, = (node for node in replicas if node is not broken)
        names = {healthy.id(): "healthy", broken.id(): "broken"}
        disk.fill()
        if has_tried:
            wait_until(lambda: broken.cmd("BGSAVE") and broken.info("persistence")["rdb_last_bgsave_status"] == "err", 30, 0.1)
        pass_time(3)    # A node examines its disk once a second.
        healthy.send_signal(signal.SIGSTOP)
        master.stop()
        asked = [names[name] for name in re.findall(r"Asking replica (\w+)", master.log())]
        master.start()
        assert asked[0] == "healthy" and asked[-1] == "broken"
        assert timeout == 3 or asked.count("healthy") == 4


def hand_over_with_a_held_write(master, heir, slow, resumes):
    """Returns the reply to a write that the slow member has not acknowledged when the handover begins."""
    requests = master.log().count("Manual failover requested")
    with master.raw() as c:
        with stopped(slow):
            c.send(encode(["INCR", "held"]))
            wait_held(master, 1)
            assert heir.cmd("CLUSTER", "FAILOVER") == b"OK"
            wait_until(lambda: master.log().count("Manual failover requested") > requests, 30, 0.01)
            if resumes:
                pass_time(0.03)
            else:
                wait_until(lambda: not master.is_master(), 30)
        wait_until(heir.is_master, 30)
        with contextlib.suppress(Closed):
            return c.read()


def test_a_handover_in_strong_mode_waits_briefly_for_the_slowest_member():
    with three_hosts(*PATIENT, "--strong-timeout", 5000, strong=True) as (master, (heir, slow), _):
        assert hand_over_with_a_held_write(master, heir, slow, resumes=False) is None
        for _ in range(8):      # A busy host can delay the member for longer than the master waits.
            master, heir = heir, master
            wait_serving(master, heir, slow)
            if hand_over_with_a_held_write(master, heir, slow, resumes=True):
                return
        pytest.fail("each handover has disconnected the client")


def test_a_slow_command_during_a_handover_drops_no_reply():
    """The heir is elected while its master runs the command, because the third node has held back its vote."""
    with three_hosts(*PATIENT) as (master, (heir, third), _), master.raw() as c:
        with stopped(third):
            master.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", AUTH_REQUEST)
            assert heir.cmd("CLUSTER", "FAILOVER") == b"OK"
            wait_until(lambda: "manual failover can start" in heir.log(), 30, 0.01)
            c.send(encode(["GET", "key"]) + encode(["DEBUG", "SLEEP", 2]))
            pass_time(0.2)
        wait_until(heir.is_master, 30)
        assert [c.read(), c.read()] == [b"kept", b"OK"]


def test_roles_stay_if_all_disks_are_full(disk):
    def prepare(node):
        node.args += ["--dir", disk.directory(str(node.port))]
        node.launcher = disk.launcher
    with three_hosts(*SNAPSHOTS, prepare=prepare) as (master, _, _):
        disk.fill()
        wait_until(lambda: master.cmd("BGSAVE") and "MISCONF" in str(master.cmd("PING")), 30, 0.1)
        keeps_its_role(master)
        assert get(master, "/health/master") == (200, "ok\n") and master.cmd("GET", "key") == b"kept"


def test_a_standalone_master_that_cannot_save_stays_in_the_load_balancer(start):
    http = free_port()
    node = start([*SNAPSHOTS, "--http-port", str(http), "--shutdown-on-sigterm", "nosave"])
    node.http = http
    os.mkdir(os.path.join(node.dir, "dump.rdb"))
    with node.raw() as c:
        wait_until(lambda: c.cmd("BGSAVE") and "MISCONF" in str(c.cmd("PING")), 30, 0.1)
    assert get(node, "/health/master") == (200, "ok\n")


def test_status_names_the_replica_that_can_take_over():
    with three_hosts(*SNAPSHOTS) as (master, (broken, healthy), _):
        master.config_set("cluster-node-timeout", 600000)
        healthy.config_set("cluster-node-timeout", 600000)
        for node in (broken, master):
            fail_snapshot(node)
        assert fix_for(healthy, "The master").endswith("run CLUSTER FAILOVER on " + healthy.address)
        wait_until(lambda: get(master, "/health/master") == (503, "disk-error\n"), 30)


# ---- firewalls ----

@pytest.fixture
def firewall():
    """Returns a function that drops the packets from some nodes' hosts to some ports."""
    def drop(sources, ports):
        for source in sources:
            subprocess.run(["iptables", "-A", "INPUT", "-p", "tcp", "-s", source.ip, "-m", "multiport", "--dports",
                            ",".join(map(str, ports)), "-j", "DROP"], check=True)
    if not shutil.which("iptables"):
        pytest.skip("needs iptables")
    with private_network():
        yield drop


@pytest.mark.parametrize("strong,third,fault", [
    (True, "yes", "inbound"), (False, "yes", "outbound"), (True, "yes", "outbound"), (False, "yes", "client port"),
    (False, "only", "client port"), (True, "yes", "client port")])
def test_a_master_behind_a_firewall_is_replaced(firewall, strong, third, fault):
    with three_hosts(strong=strong, third=third) as (master, replicas, nodes):
        others = [n for n in nodes if n is not master]
        with Writer([master, *replicas]) if strong or fault == "outbound" else contextlib.nullcontext():
            if fault == "outbound":
                firewall([master], [port for n in others for port in (n.port, n.bus_port)])
            else:
                firewall(others, [master.port, master.bus_port] if fault == "inbound" else [master.port])
            is_replaced(master, replicas)


@contextlib.contextmanager
def only_member(*args):
    """Yields the master and its only replica, which has left the shard and is stopped, and the voter."""
    with three_hosts(*AOF, "--strong-resume-after", 2, *args, strong=True, third="only") as (master, (replica,), nodes):
        wait_marked(replica)
        replica.stop()
        wait_until(lambda: master.info("replication")["strong_members"] == "1", 30)
        yield master, replica, nodes[2]


@pytest.mark.parametrize("has_clients", [False, True])
def test_the_only_member_behind_a_firewall_is_given_up_unless_its_own_clients_keep_writing(firewall, has_clients):
    with only_member() as (master, replica, voter):
        firewall([replica, voter], [master.port])
        with Writer([master]) if has_clients else contextlib.nullcontext():
            pass_time(3 * TIMEOUT_S if has_clients else 0)
            restart(replica)
            if has_clients:
                replica.wait_log("tries to resume it with its own data", timeout=60)
                keeps_its_role(master)
            else:
                is_replaced(master, [replica])
                assert "Later writes may be lost" in replica.log()


def test_a_full_sync_from_a_silent_master_does_not_delay_a_resumption():
    with only_member("--repl-timeout", 600, "--enable-debug-command", "yes") as (master, replica, _):
        assert master.cmd("DEBUG", "CHANGE-REPL-ID") == b"OK"
        master.config_set("rdb-key-save-delay", 60 * 1000 * 1000)
        restart(replica)
        replica.wait_log("Full resync from master", timeout=60)
        with stopped(master):
            assert writable([replica]).cmd("GET", "key") == b"kept"


def test_a_master_does_not_give_way_to_replicas_that_cannot_be_elected(firewall):
    with three_hosts(*AOF) as (master, replicas, nodes):
        firewall(replicas, [master.port])
        for outdated in replicas:
            name = outdated.id()
            wait_marked(outdated)
            kill(outdated)

            def is_recorded():
                master.cmd("INCR", "missed")
                with open(master.dir + "/nodes.conf", encoding="ascii") as f:
                    return "outdatedReplica " + name in f.read()
            wait_until(is_recorded, 30, 0.1)
            # A replica that lacks about two node timeouts of writes may still be elected, so the gap must be well beyond that.
            end = time.monotonic() + 3 * TIMEOUT_S
            wait_until(lambda: is_recorded() and time.monotonic() > end, 60, 0.1)
            restart(outdated)
            writable([master])
        wait_until(lambda: "most voters cannot connect" in master.log(), 30)
        keeps_its_role(master)
        assert get(master, "/health/master") == (200, "ok\n")


def test_slow_commands_do_not_move_the_master():
    with three_hosts("--enable-debug-command", "yes") as (master, replicas, _), master.raw() as c:
        epoch = master.me()["epoch"]
        for _ in range(12):
            assert c.cmd("DEBUG", "SLEEP", 0.6) == b"OK"
        assert master.is_master() and master.me()["epoch"] == epoch
        assert not any("The master cannot serve" in replica.log() for replica in replicas)


def open_health_check(node):
    """Returns a connection that the node has accepted, as a load balancer keeps it between checks."""
    connection = HTTPConnection("127.0.0.1", node.http, timeout=60)
    connection.request("GET", "/health")
    connection.getresponse().read()
    return contextlib.closing(connection)


def check_while_stopped(node, meanwhile):
    wait_until(lambda: get(node, "/health/master") == (200, "ok\n"), 30)
    with open_health_check(node) as connection:
        node.send_signal(signal.SIGSTOP)
        connection.request("GET", "/health/master")
        meanwhile()
        node.send_signal(signal.SIGCONT)
        reply = connection.getresponse()
        return reply.status, reply.read().decode()


def test_the_health_check_passes_after_a_long_stall_of_an_elected_master():
    """The stall is longer than half the node timeout, so the master also has to hear from its replicas."""
    with three_hosts("--cluster-node-timeout", 3000) as (former, (master, other), _):
        for node in (former, other):
            node.config_set("cluster-node-timeout", 60000)
        assert master.cmd("CLUSTER", "FAILOVER") == b"OK"
        # A busy host can delay the answers beyond the time that a check waits for them.
        assert any(check_while_stopped(master, lambda: pass_time(1.7)) == (200, "ok\n") for _ in range(4))


def test_a_master_that_was_replaced_during_a_stall_fails_its_next_health_check():
    with three_hosts(*PATIENT) as (master, (successor, _), _):
        def replace():
            assert successor.cmd("CLUSTER", "FAILOVER", "FORCE") == b"OK"
            wait_until(successor.is_master, 30)
            pass_time(0.6)
        assert check_while_stopped(master, replace)[0] == 503


def test_the_health_check_fails_if_no_voter_answers_after_a_stall():
    """For one node timeout, they may only be repeating a slow command."""
    with three_hosts("--cluster-node-timeout", 3000) as (master, replicas, _):
        def stop_voters():
            for replica in replicas:
                replica.send_signal(signal.SIGSTOP)
            pass_time(0.7)
        check_while_stopped(master, stop_voters)
        wait_until(lambda: get(master, "/health/master") == (503, "down\n"), 15)


def test_the_health_check_is_answered_between_two_slow_commands():
    with three_hosts(*PATIENT) as (master, _, _), master.raw() as first, master.raw() as second:
        assert first.cmd("PING") == second.cmd("PING") == b"PONG"
        first.send(encode(["DEBUG", "SLEEP", 3]))
        pass_time(0.5)
        second.send(encode(["DEBUG", "SLEEP", 20]))
        assert get(master, "/health/master") == (200, "ok\n")
        assert not re.search(r"Process stalled for \d{5} ms", master.log())


def test_a_master_without_outbound_links_learns_of_a_failover_that_it_has_missed(firewall):
    with three_hosts() as (master, replicas, _):
        firewall(replicas, [master.bus_port])
        firewall([master], [n.bus_port for n in replicas])
        writable(replicas)
        for _ in replicas:
            subprocess.run(["iptables", "-D", "INPUT", "1"], check=True)
        is_replaced(master, replicas)


def test_a_node_without_outbound_links_tells_the_others_that_its_messages_were_lost(firewall):
    with three_hosts() as (master, (publisher, _), nodes), Raw((master.ip, master.gateway)) as subscriber, publisher.raw() as c:
        assert subscriber.cmd("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
        c.cmd("PUBLISH", "news", "delivered")
        assert subscriber.read() == [b"message", b"news", b"delivered"]
        firewall([publisher], [n.bus_port for n in nodes if n is not publisher])
        assert c.cmd("PUBLISH", "news", "lost") == 0
        with pytest.raises((Closed, ConnectionResetError)):
            subscriber.read(30)


@pytest.mark.parametrize("block", ["outbound", "between replicas"])
def test_a_subscriber_gets_no_message_that_follows_a_lost_one(firewall, block):
    with three_hosts() as (master, (publisher, receiver), nodes), contextlib.ExitStack() as stack:
        subscriber, bystander = (stack.enter_context(Raw((n.ip, n.gateway))) for n in (receiver, master))
        for c in subscriber, bystander:
            assert c.cmd("SUBSCRIBE", "news")[0] == b"subscribe"
        publisher.cmd("PUBLISH", "news", "first")
        assert subscriber.read()[2] == bystander.read()[2] == b"first"
        firewall([publisher], [n.bus_port for n in nodes] if block == "outbound" else [receiver.bus_port])
        if block == "between replicas":
            firewall([receiver], [publisher.bus_port])
        publisher.cmd("PUBLISH", "news", "lost")
        pass_time(0.3)
        for node in master, receiver:
            node.cmd("PUBLISH", "news", "later")
        with pytest.raises((Closed, ConnectionResetError)):
            subscriber.read(30)
        if block == "between replicas":
            assert [bystander.read()[2] for _ in range(3)] == [b"lost", b"later", b"later"]


def test_a_subscriber_keeps_its_connection_while_a_publisher_accepts_no_bus_link(firewall):
    with three_hosts() as (master, (publisher, receiver), nodes), Raw((receiver.ip, receiver.gateway)) as subscriber:
        assert subscriber.cmd("SUBSCRIBE", "news")[0] == b"subscribe"
        name, numbers = publisher.me()["id"], itertools.count()
        firewall([receiver], [publisher.bus_port])

        def exchange():
            for node in publisher, master:
                message = b"%d" % next(numbers)
                node.cmd("PUBLISH", "news", message)
                assert subscriber.read(30)[2] == message
        wait_until(lambda: exchange() or "fail?" in receiver.nodes()[name]["flags"], 30)
        for _ in range(50):
            exchange()
            pass_time(0.02)


def test_a_master_behind_a_firewall_resets_the_subscribers_that_it_cannot_hear(firewall):
    with three_hosts() as (master, replicas, _), Raw((master.ip, master.gateway)) as subscriber:
        assert subscriber.cmd("SUBSCRIBE", "news")[0] == b"subscribe"
        subprocess.run(["iptables", "-A", "INPUT", "-p", "tcp", "--dport", str(master.gateway), "-j", "DROP"], check=True)
        replicas[0].cmd("PUBLISH", "news", "This is not acknowledged.")
        assert subscriber.read()[0] == b"message"
        firewall(replicas, [master.port])
        is_replaced(master, replicas)
        assert subscriber.is_closed()


@pytest.mark.parametrize("third", ["yes", "only"])
def test_a_replica_with_a_broken_link_does_not_depose_its_master(firewall, third):
    with three_hosts(third=third) as (master, replicas, _):
        firewall(replicas[:1], [master.port])
        keeps_its_role(master)
        assert get(master, "/health/master") == (200, "ok\n")


def test_a_voter_that_cannot_reach_the_master_helps_it_to_drop_a_frozen_replica(firewall):
    with three_hosts("--cluster-node-timeout", 120000, "--strong-timeout", 500, strong=True, third="only") as (master, replicas, nodes):
        firewall(nodes[2:], [master.port])
        replicas[0].send_signal(signal.SIGSTOP)
        writable([master])


def test_roles_stay_if_all_client_ports_are_closed(firewall):
    with three_hosts() as (master, _, nodes):
        firewall(nodes, [n.port for n in nodes])
        wait_until(lambda: "cannot connect to its client port" in master.log(), 30)
        keeps_its_role(master)
        assert get(master, "/health/master") == (200, "ok\n")
        assert master.cmd("SET", "local", 1) == b"OK"


# ---- scripts ----

def test_an_overdue_script_that_has_not_written_is_killed():
    with three_hosts("--cluster-busy-timeout", 200) as (master, replicas, _):
        assert master.cmd("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() %s end)" % ENDLESS) == b"l"
        for node, *command in [(master, "EVAL", ENDLESS, 0), (master, "FCALL", "f", 0), (replicas[0], "EVAL", ENDLESS, 0),
                               (master, "EVAL", "while true do pcall(function() %s end) end" % ENDLESS, 0)]:
            assert "cluster-busy-timeout" in str(node.cmd(*command)), command
        assert master.cmd("EVAL", "return redis.call('SET', KEYS[1], 1)", 1, "short") == b"OK"


@pytest.mark.parametrize("strong,threshold", [(False, 100), (False, 0), (True, 100)])
def test_an_overdue_script_that_has_written_causes_a_failover_and_is_undone(strong, threshold):
    args = ["--cluster-busy-timeout", 500, "--busy-reply-threshold", threshold]
    with three_hosts(*args, *AOF, strong=strong) as (master, replicas, _), master.raw(timeout=60) as c:
        assert c.cmd("SET", "before", 1) == b"OK"
        c.send(encode(["EVAL", WRITES, 1, "key"]))
        successor = is_replaced(master, replicas)
        with contextlib.suppress(Closed, ConnectionError):
            assert isinstance(c.read(), Error)
        wait_until(master.in_sync, 30)
        assert successor.cmd("GET", "before") == b"1"
        caught_up(successor, master)
        with master.raw() as reader:
            assert reader.cmd("READONLY") == b"OK"
            wait_until(lambda: reader.cmd("GET", "key") == b"kept", 30)


def test_a_script_cannot_succeed_after_its_master_was_replaced():
    ends_on_a_replica = "redis.call('SET', KEYS[1], 'partial') repeat local r = redis.pcall('SET', KEYS[1], 1, 'NX') until r and r.err"
    with three_hosts("--cluster-busy-timeout", 500) as (master, replicas, _), master.raw(timeout=60) as c:
        c.send(encode(["EVAL", ends_on_a_replica, 1, "key"]))
        is_replaced(master, replicas)
        assert "cluster-busy-timeout" in str(c.read())


def test_the_writes_of_a_killed_script_cannot_be_read_before_the_sync():
    with three_hosts("--cluster-busy-timeout", 500) as (master, replicas, _), master.raw(timeout=60) as c:
        master.config_set("masteruser", "nobody", "masterauth", "wrong")     # This keeps it from syncing.
        c.send(encode(["EVAL", WRITES, 1, "key"]))
        assert "cluster-busy-timeout" in str(c.read()) and c.cmd("READONLY") == b"OK"
        for request in ["GET", "key"], ["KEYS", "*"], ["EVAL_RO", "return redis.call('GET', KEYS[1])", 1, "key"]:
            wait_until(lambda: "interrupted script" in str(c.cmd(*request)), 10)  # noqa: B023
        assert get(master, "/health") == (503, "stale\n")
        master.config_set("masteruser", "", "masterauth", "")
        wait_until(lambda: c.cmd("GET", "key") == b"kept", 30)


def test_an_outside_replica_gets_no_part_of_a_killed_script():
    with three_hosts("--cluster-busy-timeout", 500) as (master, _, _), master.raw(timeout=60) as c, master.raw() as stream:
        stream.send(encode(["SYNC"]))
        wait_until(lambda: c.cmd("INFO", "replication").count(b"state=online") == 3, 30)
        assert "cluster-busy-timeout" in str(c.cmd("EVAL", WRITES, 1, "key"))
        assert b"partial" not in stream.read_all(30)


def test_a_script_cannot_succeed_during_the_election():
    ends_with_the_vote = """local function epoch() return redis.call('CLUSTER', 'INFO'):match('current_epoch:%d+') end
        local before = epoch() redis.call('SET', KEYS[1], 'finished') repeat until epoch() ~= before return 'done'"""
    with three_hosts("--cluster-busy-timeout", 500, "--cluster-node-timeout", 10000) as (master, replicas, _), master.raw(timeout=60) as c:
        c.send(encode(["EVAL", ends_with_the_vote, 1, "key"]))
        assert "cluster-busy-timeout" in str(c.read())
        is_replaced(master, replicas)


def test_without_the_timeout_status_names_the_remedy_for_a_script():
    with three_hosts("--busy-reply-threshold", 100) as (master, replicas, _), master.raw(timeout=60) as c:
        c.send(encode(["EVAL", ENDLESS, 0]))
        assert "SCRIPT KILL" in fix_for(replicas[0], "long script")
        assert get(master, "/health/master") == (200, "ok\n")  # HAProxy would otherwise disconnect the script's client.
        assert "SCRIPT KILL" in slots("status", master.address, code=1)
        assert master.cmd("SCRIPT", "KILL") == b"OK"
        assert "SCRIPT KILL" in str(c.read()) and master.is_master()
