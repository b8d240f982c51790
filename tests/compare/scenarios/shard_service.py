"""Scenarios for one shard in which every process lives, but a node cannot serve its clients."""

from base import now, spawn
from catalog import scenario
from one_shard import Shard
from resp import Error
from workload import Client


def expect_service(w, when):
    """The wait keeps a write from before the fault from counting."""
    w.wait(3)
    w.expect_writes(when)


def fill_disks(w, servers):
    """A snapshot or a write to the append-only file then fails. Returns the operator's repair, which includes a successful snapshot."""
    repairs = [w.fill_disk(server) for server in servers]
    w.m1.ask("SET", "large", "x" * 10000)
    for server in servers:
        server.ask("BGSAVE")

    def repair():
        for server, make_room in zip(servers, repairs):
            make_room()
            server.ask("BGSAVE", "SCHEDULE")
    return repair


@scenario(Shard)
def master_disk_full(w):
    """Only the master's disk fills up."""
    repair = fill_disks(w, [w.m1])
    w.risk(3, [w.m1])
    expect_service(w, "with a full disk")
    repair()


@scenario(Shard)
def all_disks_full(w):
    """All disks are full for three timeouts, so no failover can help."""
    repair = fill_disks(w, w.servers)
    w.wait(15)
    # A slow snapshot first writes after about that time, and would otherwise race with the repair.
    w.expect("the master's snapshot fails", lambda: w.m1.fields("INFO", "persistence").get("rdb_last_bgsave_status") == "err")
    repair()


def run_endless_script(w, script):
    w.risk(3, [w.m1])
    spawn(w.m1.connect(600).socket.sendall, b'EVAL "%s while true do end" 0\r\n' % script)
    expect_service(w, "during the script")
    if isinstance(w.m1.ask("PING"), Error):
        w.crash(w.m1)
        w.start(w.m1)


@scenario(Shard)
def endless_script(w):
    """A script that has not written never ends."""
    run_endless_script(w, b"")


@scenario(Shard)
def endless_script_after_a_write(w):
    """A script writes and then never ends. The operator restarts its server if that is still busy after the failover."""
    run_endless_script(w, b"redis.call('SET', 'scripted', 1)")


@scenario(Shard)
def master_accepts_no_connections(w):
    """A firewall drops the connections to all ports of the master, but not those that it opens."""
    repair = w.block_ports(w.m1)
    expect_service(w, "behind the firewall")
    repair()


@scenario(Shard)
def master_accepts_only_the_bus(w):
    """A firewall drops the connections to the master's ports for clients and replicas."""
    repair = w.block_ports(w.m1, {w.m1.port, w.entrance(w.m1)[1]})
    expect_service(w, "behind the firewall")
    repair()


@scenario(Shard)
def master_opens_no_connections(w):
    """A firewall drops the connections that the master opens, but not those that it accepts."""
    repair = w.block_outgoing(w.m1)
    w.wait(5)
    expect_service(w, "behind the firewall")
    repair()


@scenario(Shard)
def producers_retry_on_isolated_master(w):
    """The master's host is cut off for 25 seconds, while the producers that use its address time out and retry."""
    reconnect = w.partition(*w.h1)
    w.wait(25)
    reconnect()
    w.wait(12)


@scenario(Shard)
def subscriber_on_isolated_replica(w):
    """A replica's host is cut off for 12 seconds, while the master publishes messages."""
    reconnect = w.partition(*w.h2)
    w.wait(12)
    reconnect()
    w.wait(12)


@scenario(Shard, only="slow snapshots old-snapshots")
def replica_stops_slowly(w):
    """A replica gets SIGTERM, and its last snapshot takes long. An application that uses its host needs a reply or a disconnection."""
    client = Client(lambda _: w.entrance(w.r1), w.load.connect, 60)
    client.call("SET", "probe", 1)
    w.r1.process.terminate()
    w.wait(1)
    begun = now()
    client.call("SET", "probe", 2)
    w.record("the client of r1's host is not left waiting", now() - begun < w.timeout_ms / 1000, "It waited %.1f s." % (now() - begun))
    w.expect("r1 exits after SIGTERM", lambda: not w.r1.running())
    w.start(w.r1)
