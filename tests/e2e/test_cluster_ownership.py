"""The ownership map. The simulators cover the races; these tests cover the drivers and the tools."""

import signal
import time

import pytest

from cluster import REDIS_CLI, VALKEY_SERVER, Cluster, key_slot
from gateway_harness import frozen
from harness import Closed, Error, encode, wait_until
from migration_harness import OTHER, SLOT, count, ended, form
from replication_harness import caught_up
from slots_tool import slots
from strong_harness import kill
from test_health import advice
from test_strong_cluster import KEY, STRONG, Writer, cluster_of, read_on, wait_shard

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow, pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")]
ARGS = ["--appendonly", "yes", "--cluster-replica-validity-factor", "0",
        "--enable-debug-command", "yes", "--cluster-node-timeout", "1000"]
KEYS = ["key:%d" % i for i in range(300)]


def version(node):
    return int(node.cluster_info().get("cluster_ownership_map_version", 0))


def wait_for_map(cluster):
    def agreed():
        versions = {version(n) for n in cluster.alive()}
        return len(versions) == 1 and 0 not in versions
    wait_until(agreed, 30, what="all nodes use one version of the map")
    cluster.wait_ok()


def write(cluster, value, keys=KEYS):
    with cluster.client() as client:
        assert [client.cmd("SET", key, value) for key in keys] == [b"OK"] * len(keys)


def wait_for_values(cluster, value, keys=KEYS):
    """Waits for replies that are not errors, and then requires the value."""
    def read():
        try:
            with cluster.client() as client:
                values = [client.cmd("GET", key) for key in keys]
        except (OSError, AssertionError):
            return None
        return None if any(isinstance(v, Error) for v in values) else set(values)
    assert wait_until(read, 30, what="all slots are served") == {value}


def test_a_stale_replica_does_not_take_back_migrated_slots():
    with Cluster(7, args=ARGS) as c:
        source, target, _, _, successor, standby, stale = c.nodes
        form(c, 4)
        assert stale.cmd("CLUSTER", "REPLICATE", source.id()) == b"OK"
        wait_for_map(c)
        keys = [key for key in KEYS if key_slot(key) < 4096]
        write(c, "old", keys)
        caught_up(source, stale)
        stale.may_die = source.may_die = True
        stale.stop(signal.SIGKILL)
        write(c, "new", keys)
        caught_up(source, successor)
        source.stop(signal.SIGKILL)
        wait_until(lambda: successor.me()["slots"], 30, what="the replica takes over")
        c.wait_ok()

        assert target.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", 0) == b"OK"  # It answers no PING from now on.
        assert successor.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 4095, "NODE", target.id()) == b"OK"
        ended(successor)
        # The successor has no slots left, so it joins the target's shard and may win that election.
        wait_until(lambda: not target.is_master(), 30, what="the target is replaced")
        stale.start()
        assert target.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1) == b"OK"
        wait_for_map(c)
        wait_for_values(c, b"new", keys)


def test_the_map_survives_tools_and_restarts_and_ends_for_valkey():
    with Cluster(3, args=ARGS) as c:
        first, second, third = c.create().nodes
        write(c, "1")
        wait_for_map(c)

        before = version(first)
        c.cli("reshard", first.address, "--cluster-from", first.id(), "--cluster-to", second.id(), "--cluster-slots", 60,
              "--cluster-yes")
        wait_for_map(c)
        assert c.owner(59) is second and version(first) >= before + 60
        assert third.cmd("CLUSTER", "BUMPEPOCH") == b"BUMPED %d" % third.me()["epoch"]
        slot = max(key_slot(key) for key in KEYS)
        assert third.cmd("CLUSTER", "DELSLOTS", slot) == b"OK"
        wait_until(lambda: all(n.cluster_info()["cluster_slots_assigned"] == "16383" for n in c.nodes), 30,
                   what="all nodes know that the slot is released")
        c.cli("fix", first.address)
        wait_for_map(c)
        wait_for_values(c, b"1")

        before = version(first)
        for node in c.nodes:
            node.stop(signal.SIGKILL)
        for node in c.nodes:
            node.start()
        wait_for_map(c)
        assert version(first) > before
        wait_for_values(c, b"1")

        other = c.add(VALKEY_SERVER, [] if VALKEY_SERVER else [*ARGS, "--cluster-ownership-map", "no"])
        assert other.cmd("CLUSTER", "MEET", "127.0.0.1", first.port, first.bus_port) == b"OK"
        wait_until(lambda: all(n.cluster_info()["cluster_ownership_map_status"] == "unsupported-node" for n in c.nodes[:3]),
                   30, what="the map has ended")
        assert "cluster-ownership-map yes" in advice(first, "no-map")
        c.wait_ok()
        c.cli("reshard", first.address, "--cluster-from", first.id(), "--cluster-to", other.id(), "--cluster-slots", 3,
              "--cluster-yes")
        c.wait_ok()
        assert c.owner(60) is other
        wait_for_values(c, b"1")


def test_transactions_and_scripts_reply_only_after_the_commit():
    def release(link, slot, scripted):
        if scripted:
            return link.cmd("EVAL", "return {redis.call('CLUSTER', 'DELSLOTS', ARGV[1])}", 0, slot)
        assert [link.cmd("MULTI"), link.cmd("CLUSTER", "DELSLOTS", slot)] == [b"OK", b"QUEUED"]
        return link.cmd("EXEC")

    with Cluster(3, args=ARGS) as c, c.nodes[0].raw() as link:
        wait_for_map(form(c, 3))
        for slot in 0, 1:
            assert release(link, slot, scripted=slot) == [b"OK"]
            assert b"cluster_slots_assigned:%d" % (16383 - slot) in link.cmd("CLUSTER", "INFO")
        kill(c.nodes[1])
        kill(c.nodes[2])
        with pytest.raises((Closed, ConnectionResetError)):
            release(link, 2, scripted=False)


def test_a_slot_that_is_taken_without_a_migration_is_opened_only_if_it_has_keys():
    with Cluster(3, args=ARGS) as c:
        owner, taker, _ = c.nodes
        wait_for_map(form(c, 3))
        write(c, "1", ["b"])
        for slot in OTHER, SLOT:
            assert owner.cmd("CLUSTER", "BUMPEPOCH").startswith(b"BUMPED")
            assert taker.cmd("CLUSTER", "SETSLOT", slot, "NODE", taker.id()) == b"OK"
            wait_until(lambda: c.owner(slot) is taker)
        assert [s for s in owner.me()["slots"] if "[" in s] == ["[%d-<-%s]" % (SLOT, taker.id())] and count(owner) == 1
        slots("fix", owner.address)
        wait_for_values(c, b"1", ["b"])

        assert owner.cmd("CLUSTER", "BUMPEPOCH").startswith(b"BUMPED")  # As in Redis, this sequence discards the keys.
        wait_for_map(c)
        assert owner.cmd("CLUSTER", "SETSLOT", SLOT, "NODE", owner.id()) == b"OK"
        wait_until(lambda: count(taker) == 0, what="the old owner deletes its keys")


def test_redis_cli_fix_loses_no_key_when_it_chooses_a_new_owner():
    with Cluster(3, args=ARGS) as c:
        source, _, target = c.nodes
        wait_for_map(form(c, 3))
        keys = ["{b}%d" % i for i in range(10)]
        write(c, "1", keys)
        assert target.cmd("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id()) == b"OK"
        assert source.cmd("MIGRATE", "127.0.0.1", target.port, "", 0, 5000, "KEYS", *keys[:7]) == b"OK"
        c.cli("fix", source.address)
        wait_for_values(c, b"1", keys)


def test_a_slot_that_only_its_owner_has_released_does_not_prevent_a_map():
    with Cluster(3, args=[*ARGS, "--cluster-ownership-map", "no"]) as c:
        assert form(c, 3).nodes[0].cmd("CLUSTER", "DELSLOTS", SLOT) == b"OK"
        for node in c.nodes:
            node.config_set("cluster-ownership-map", "yes")
        wait_until(lambda: all(map(version, c.nodes)), what="all nodes have a map")


def test_a_strong_shard_moves_a_whole_slot_and_fails_over():
    with cluster_of([(None, STRONG)] * 6) as c:
        source, target, _, old_reader, reader, _ = c.nodes
        for i in range(3):
            wait_shard(c.nodes[i], c.nodes[i + 3])
        wait_for_map(c)
        slot = key_slot(KEY)
        with Writer([source, target, reader]) as writer:
            wait_until(lambda: isinstance(read_on(old_reader, "LLEN", KEY), int), what="the member serves reads")
            assert source.cmd("SET", "{b}other", "1") == b"OK"
            assert target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id()) == b"OK"
            assert source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id()) == b"OK"
            assert source.cmd("MIGRATE", "127.0.0.1", target.port, "{b}other", 0, 30000) == b"OK"
            assert "MOVED" in read_on(old_reader, "LLEN", KEY)
            wait_until(lambda: read_on(reader, "EXISTS", KEY, "{b}other") == 2, what="the member has both keys")
            writer.wait_progress()
            before = version(reader)
            kill(target)
            wait_until(lambda: reader.me()["slots"], 30, what="the member takes over")
        assert version(reader) > before


def test_a_member_serves_reads_without_a_map_unless_the_slot_is_open():
    with cluster_of([(None, [*STRONG, "--cluster-ownership-map", "no"])] * 6) as c:
        master, other, _, member, *_ = c.nodes
        wait_shard(master, member)
        assert master.cmd("SET", "b", 1) == b"OK"
        wait_until(lambda: read_on(member, "GET", "b") == b"1", 5, what="the member serves reads")
        assert master.cmd("CLUSTER", "SETSLOT", SLOT, "MIGRATING", other.id()) == b"OK"
        assert "MOVED" in read_on(member, "GET", "b")


def test_completed_handovers_do_not_delay_the_map():
    with Cluster(4, args=["--cluster-ownership-map", "no", "--cluster-node-timeout", "60000"]) as c:
        master, _, _, replica = form(c, 3).nodes
        for old, new in (master, replica), (replica, master):
            assert new.cmd("CLUSTER", "FAILOVER") == b"OK"
            wait_until(old.in_sync, 30, what="the master has handed over")
            c.wait_ok()
        for node in c.nodes:
            node.config_set("cluster-ownership-map", "yes")
        wait_for_map(c)


@pytest.mark.parametrize("masters", [1, 3], ids=["forced map", "majority"])
def test_takeover_replies_once_the_replica_has_the_slots(masters):
    patient = ["--cluster-node-timeout", "60000"] if masters > 1 else []    # No voter may seem unreachable.
    with Cluster(masters + 1, args=[*ARGS, *patient, "--cluster-replica-no-failover", "yes"]) as c:
        master, replica = form(c, masters).nodes[0], c.nodes[-1]
        kill(master)
        wait_until(lambda: patient or any({"fail", "fail?"} & set(n["flags"]) for n in replica.nodes().values()))
        with replica.raw() as link:
            replies_anyway_at = time.monotonic() + 1.7
            link.send(encode(["CLUSTER", "FAILOVER", "TAKEOVER"]) + encode(["CLUSTER", "SLOTS"]))
            assert link.read() == b"OK"
            assert min(link.read())[2][1] == replica.port or time.monotonic() > replies_anyway_at


def test_takeover_succeeds_although_it_needs_further_takeovers():
    with Cluster(4, args=ARGS) as c:
        form(c, 2)
        for master in c.nodes[:2]:
            kill(master)
        assert [replica.cmd("CLUSTER", "FAILOVER", "TAKEOVER") for replica in c.nodes[2:]] == [b"OK"] * 2
        wait_for_values(c, None)


def test_forgetting_nodes_completes_a_pending_takeover_and_keeps_its_slots():
    with Cluster(4, args=[*ARGS, "--cluster-allow-replica-migration", "no"]) as c:
        master, lost, heir, sibling = form(c, 2).nodes
        assert sibling.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"
        wait_for_map(c)
        former, other = master.id(), lost.id()
        kill(master)
        kill(lost)
        wait_until(lambda: all({"fail", "fail?"} & set(n.nodes()[other]["flags"]) for n in c.alive()), 30)
        assert heir.cmd("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
        with frozen(sibling):
            wait_until(lambda: all(x["port"] == heir.port or {"fail", "fail?"} & set(x["flags"])
                                   for x in heir.nodes().values()), 30)
            assert "Can't forget" in str(heir.cmd("CLUSTER", "FORGET", former))
        assert sibling.cmd("CLUSTER", "FORGET", other) == b"OK"
        wait_until(lambda: heir.me()["slots"] == ["0-8191"], 30, what="the takeover is committed")
