"""ouro-slots add, remove and roll: under load, interrupted, and with bad input."""

import contextlib
import os
import re
import signal

import pytest

from cluster import REDIS_SERVER, Cluster
from harness import free_port, wait_until
from loads import GoLoad, PyLoad, go_build
from migration_harness import SLOT, Tap, make_cluster, shut
from slots_tool import TOOL, background, check, fill, form, roll, slots, slots_json

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]
VALKEY = os.environ.get("VALKEY91")
NO_SETTLE = ("--settle", 0)


def known(node):
    return {x["port"] for x in node.nodes().values()}


def views(cluster):
    return [{name: (x["master"], x["slots"]) for name, x in n.nodes().items()} for n in cluster.alive()]


@pytest.mark.slow
def test_add_roll_and_remove_cause_no_client_errors_and_lose_no_writes(tmp_path):
    program = go_build(tmp_path, "./clusterload", "clusterload")
    with Cluster(6, args=["--cluster-node-timeout", "15000"]) as c, contextlib.ExitStack() as stack:
        seed = form(c, 1).nodes[0].address
        data = fill(c)
        loads = [stack.enter_context(contextlib.closing(GoLoad(program, seed))),
                 stack.enter_context(contextlib.closing(PyLoad([n.port for n in c.nodes])))]

        def clients_are_unharmed():
            for load in loads:
                account = load.check()
                assert account.writes and (account.errors, account.lost) == (0, 0), (load.name, load.complaints())
        masters = [n for n in c.nodes if n.is_master()]
        said, restarts = roll(c, "--settle", 0.4)
        assert "6 nodes have restarted" in said and len({node for node, _ in restarts}) == 6
        assert not any(was_master for _, was_master in restarts)
        assert [n for n in c.nodes if n.is_master()] == masters
        clients_are_unharmed()

        master, replica = c.add(), c.add()
        slots("add", seed, master.address, replica.address, "--by", "keys")
        sizes = [n.cmd("DBSIZE") for n in masters + [master]]
        assert min(sizes) > 0.8 * max(sizes) and replica.in_sync() and c.master_of(replica) is master
        clients_are_unharmed()

        slots("remove", seed, master.address, "--shard", "--settle", 0.5)
        assert all(len(known(n)) == 6 for n in c.nodes[:6])
        assert all(known(n) == {n.port} and n.cmd("DBSIZE") == 0 for n in (master, replica))
        clients_are_unharmed()
        check(c, data)


@pytest.mark.parametrize("program", [
    pytest.param(None, id="ouro"),
    pytest.param(VALKEY, id="valkey91", marks=pytest.mark.skipif(not VALKEY, reason="no VALKEY91"))])
def test_add_and_remove_are_atomic_and_continue_after_an_interruption(program):
    with Cluster(2, program) as c:
        seed = form(c, 0).nodes[0].address
        data = fill(c)
        new = c.add()
        before = views(c)
        events = slots_json("add", seed, new.address, "--dry-run")
        assert events[-1]["result"] == "dry-run" and views(c) == before
        assert sum(e["message"].startswith("Move ") for e in events) == 2

        for number in (signal.SIGINT, signal.SIGKILL):
            had = new.cmd("DBSIZE")
            with background("add", seed, new.address, "--keys-per-second", 10) as slow:
                wait_until(lambda had=had: new.cmd("DBSIZE") > had, 30)
                if number == signal.SIGINT:
                    assert "another 'ouro-slots add' is changing" in slots("remove", seed, c.nodes[1].address, code=1)
                    assert slots_json("remove", seed, c.nodes[1].address, code=1)[-1]["result"] == "failed"
                slow.send_signal(number)
                assert slow.wait(30) != 0
        assert slots_json("add", seed, new.address)[-1]["result"] == "done"
        assert all(170 <= n.cmd("DBSIZE") <= 230 for n in c.nodes)
        assert "0 slots with 0 keys" in slots("add", seed, new.address)

        before = views(c)
        assert "Remove and reset " + new.address in slots("remove", seed, new.address, "--dry-run")
        assert views(c) == before
        slots("remove", seed, new.id()[:8], *NO_SETTLE)
        assert "removed already" in slots("remove", seed, new.address)
        assert known(c.nodes[0]) == known(c.nodes[1]) == {n.port for n in c.nodes[:2]}
        assert not any("cmdstat_migrate" in n.info("commandstats") for n in c.nodes)
        check(c, data)


@pytest.mark.skipif(not REDIS_SERVER, reason="no redis-server")
def test_an_older_node_is_drained_key_by_key_even_after_a_kill():
    with Cluster(2, [None, REDIS_SERVER]) as c:
        ours, old = c.nodes
        assert ours.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 1000, 1100, 16383) == b"OK"
        assert old.cmd("CLUSTER", "ADDSLOTSRANGE", 1001, 1099) == b"OK"
        form(c, 0)
        data = fill(c, tags=400, keys=5)
        assert old.cmd("DBSIZE") >= 10
        with background("remove", ours.address, old.address, "--batch", 1, "--keys-per-second", 1) as slow:
            wait_until(lambda: "cmdstat_migrate" in old.info("commandstats"), 30)
            slow.kill()
        assert "Finish the migration of slot" in slots("remove", ours.address, old.address, *NO_SETTLE)
        assert known(ours) == {ours.port} and ours.cmd("DBSIZE") == len(data)
        check(c, data)


class Refuser(Tap):
    """A proxy that answers the requests that contain `request` with `error`, or disconnects if there is no error."""

    request, error, refused = None, None, False

    def pump(self, source, sink):
        with contextlib.suppress(OSError):
            while chunk := source.recv(1 << 16):
                if not self.request or self.request not in chunk:
                    sink.sendall(chunk)
                    continue
                self.refused = True
                if not self.error:
                    break
                source.sendall(b"-%s\r\n" % self.error)
        shut([source, sink])
        source.close()


def test_only_a_replica_without_atomic_migration_makes_slots_move_key_by_key(tmp_path):
    with make_cluster([None] * 3, 2, ["--cluster-node-timeout", "15000"]) as c, Refuser(c.nodes[2]) as proxy:
        source, target = c.nodes[:2]
        proxy.announce(c)
        assert source.cmd("SET", "{b}x", 1) == b"OK"
        for request, error, atomic in [(b"GETSLOTMIGRATIONS", b"LOADING Redis is loading the dataset in memory", True),
                                       (b"GETSLOTMIGRATIONS", b"BUSY Redis is busy running a script.", True),
                                       (b"GETSLOTMIGRATIONS", None, True),
                                       (b"CLUSTER", b"ERR max number of clients reached", True),
                                       (b"GETSLOTMIGRATIONS", b"ERR unknown subcommand 'GETSLOTMIGRATIONS'", False)]:
            proxy.request, proxy.error, proxy.refused = request, error, False
            plan = tmp_path / "plan"
            plan.write_text("ouro-slots plan 1\nseed 127.0.0.1 %d\nmove %d %s %s\n" % (
                source.port, SLOT, source.id(), target.id()))
            slots("run", plan)
            assert proxy.refused and target.cmd("GET", "{b}x") == b"1"
            assert ("cmdstat_migrate" not in source.info("commandstats")) == atomic, error
            source, target = target, source


@pytest.mark.slow
def test_add_reports_a_crash_of_the_target_and_continues_with_its_replica():
    with Cluster(3) as c:
        seed = form(c, 0).nodes[0].address
        data = fill(c)
        master, replica = c.add(), c.add()
        with background("add", seed, master.address, replica.address, "--keys-per-second", 20) as slow:
            wait_until(lambda: master.me()["slots"], 60)
            master.stop(signal.SIGKILL)
            assert slow.wait(60) == 1
        wait_until(replica.is_master, 30)
        wait_until(master.start().in_sync, 30)
        slots("add", seed, master.address, replica.address)
        assert replica.cmd("DBSIZE") > 100
        check(c, data)


def test_replicas_are_added_and_a_removed_master_hands_over():
    with Cluster(3) as c:
        first, second, third = form(c, 0).nodes
        data = fill(c)
        a, b = c.add(), c.add()
        slots("add", "-p", first.port, a.address, "--replica-of", first.id())
        slots("add", first.address, b.address, "--replica-of", "auto")
        assert c.master_of(a) is first and c.master_of(b) is second and a.in_sync() and b.in_sync()
        assert "another role" in slots("add", first.address, a.address, "--replica-of", third.address, code=1)
        assert "already a replica" in slots("add", first.address, a.address, code=1)

        ranges = first.me()["slots"]
        with background("remove", first.address, first.address, "--settle", 60) as slow:
            wait_until(lambda: first.port not in known(second), 30)
            slow.kill()
            said = slow.stdout.read()
        assert "Hand over from %s to %s" % (first.address, a.address) in said and "will have no replica" in said
        assert "Remove and reset" in slots("remove", second.address, first.address, *NO_SETTLE)
        assert a.me()["slots"] == ranges and known(first) == {first.port} and first.cmd("DBSIZE") == 0
        c.nodes.append(c.nodes.pop(0))

        b.stop(signal.SIGKILL)
        b.may_die = True
        assert "which is unreachable" in slots("remove", second.address, b.address, *NO_SETTLE)
        assert all(known(n) == {a.port, second.port, third.port} for n in (a, second, third))
        check(c, data)


def test_bad_input_changes_nothing(server):
    with Cluster(2) as c, Cluster(3) as other:
        seed = form(c, 0).nodes[0].address
        fill(c, size=10000)
        slots("create", *[n.address for n in other.nodes[:2]], "--replicas", 1)
        empty = other.nodes[2]
        before = views(c) + views(other)
        nobody = "127.0.0.1:%d" % free_port()
        for args, message in (
                (["add", seed, nobody, "--wait", 0], "refused"),
                (["add", seed, "nonsense"], "not HOST:PORT"),
                (["add", seed, "127.0.0.1:%d" % server.port], "not a cluster node"),
                (["add", seed, other.nodes[0].address], "is not empty"),
                (["add", seed, other.nodes[1].address], "belongs to another cluster"),
                (["add", seed, empty.address, empty.address], "listed twice"),
                (["add", seed, empty.address, "--replicas", 1], "not enough"),
                (["add", seed, empty.address, "--replica-of", "f" * 40], "not a node of a shard"),
                (["add", empty.address, seed, "--wait", 0], f"ouro-slots add {seed} {empty.address}"),
                (["create", seed, other.nodes[0].address, "--replicas", 0], "another cluster"),
                (["remove", seed, nobody], "not a node of this cluster"),
                (["remove", seed, "f" * 40], "not a node of this cluster"),
                (["remove", seed, other.nodes[0].address], "not a node of this cluster"),
                (["remove", seed, *[n.address for n in c.nodes]], "the last master"),
                (["roll", seed, "--exec", "true"], "has no replica"),
                (["roll", seed, "--exec", "true", "--allow-downtime"], "would delete its data")):
            assert message in slots(*args, code=1), args

        for node in (empty, c.nodes[0]):
            node.config_set("maxmemory", int(node.info("memory")["used_memory"]) + 1000000)
        assert "no room" in slots("remove", seed, c.nodes[1].address, code=1)
        assert "no room" in slots("add", seed, empty.address, "--replica-of", seed, code=1)
        empty.config_set("maxmemory", 1000)
        assert "no room" in slots("add", seed, empty.address, code=1)
        assert views(c) + views(other) == before


@pytest.mark.parametrize("method", [[], ["--key-by-key"]], ids=["atomic", "key-by-key"])
def test_a_small_target_never_evicts(tmp_path, method):
    with Cluster(2, args=["--maxmemory-policy", "allkeys-lru"]) as c:
        source, target = c.nodes
        assert source.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        form(c, 0)
        data = fill(c, tags=20, keys=20, size=50000)
        plan = tmp_path / "plan"
        moves = {source.cmd("CLUSTER", "KEYSLOT", key) for key in data}
        plan.write_text("ouro-slots plan 1\nseed 127.0.0.1 %d\n" % source.port +
                        "".join("move %d %s %s\n" % (slot, source.id(), target.id()) for slot in moves))
        limit = int(target.info("memory")["used_memory"]) + 8000000
        target.config_set("maxmemory", limit)
        assert "no room" in slots("run", plan, *method, code=1) and target.cmd("DBSIZE") == 0

        target.config_set("maxmemory", 100000000)
        with background("run", plan, "--keys-per-second", 20, "--batch", 20, *method) as run:
            wait_until(lambda: target.cmd("DBSIZE"), 30)
            target.config_set("maxmemory", int(target.info("memory")["used_memory"]) + 1800000)
            said = run.communicate(timeout=60)[0]
            assert run.returncode == 1 and "maxmemory" in said, said
        assert target.info("stats")["evicted_keys"] == "0"
        target.config_set("maxmemory", 0)
        assert ", 0 left" in slots("run", plan, *method)
        check(c, data)


def test_passwords_and_a_replication_user_that_may_not_import():
    with Cluster(2, args=["--requirepass", "secret"]) as c:
        def ask(node, *command):
            with node.raw() as link:
                assert link.cmd("AUTH", "secret") == b"OK"
                return link.cmd(*command)
        first, second = c.nodes
        assert ask(first, "CLUSTER", "ADDSLOTSRANGE", 0, 12000, 12200, 16383) == b"OK"
        assert ask(second, "CLUSTER", "ADDSLOTSRANGE", 12001, 12199) == b"OK"
        form(c, 0, "-a", "secret")
        assert ask(second, "SET", "foo", "bar") == b"OK"
        assert "NOAUTH" in slots("remove", first.address, second.address, code=1)
        assert "WRONGPASS" in slots("status", first.address, "-a", "wrong", code=1)
        said = slots("remove", first.address, second.address, *NO_SETTLE, env=dict(os.environ, REDISCLI_AUTH="secret"))
        assert "atomic migration is not permitted" in said and "secret" not in said
        assert ask(first, "GET", "foo") == b"bar"


def test_roll_stops_when_the_next_step_is_unsafe_and_resumes():
    with Cluster(3) as c:
        master, first, second = form(c, 2).nodes
        data = fill(c, tags=5)
        wait_until(lambda: first.in_sync() and second.in_sync(), 30)
        steps = [e["message"].split(" (")[0] for e in slots_json("roll", master.address, "--dry-run")[:-1]]
        assert [step.split()[0] for step in steps] == ["Restart", "Restart", "Hand", "Restart", "Hand"]
        assert steps[3] == "Restart " + master.address
        assert "exit status 7" in slots("roll", master.address, "--exec", "exit 7", code=1)
        assert "has not restarted" in slots("roll", master.address, "--exec", "true", "--wait", 1, code=1)

        def crash_the_other(node):
            (second if node is first else first).stop(signal.SIGKILL)
        said, restarts = roll(c, "--wait", 4, code=1, before_restart=crash_the_other)
        assert "unreachable" in said and len(restarts) == 1 and master.is_master()
        assert "unreachable" in slots("roll", master.address, "--exec", "exit 7", "--wait", 0, code=1)

        since = int(re.search(r"--since (\d+)", said).group(1))
        crashed = next(n for n in c.nodes if not n.alive()).start()
        restarted = [node for node, _ in roll(c, "--since", since, *NO_SETTLE)[1]]
        assert master in restarted and crashed not in restarted and master.is_master()
        check(c, data)


def library(name, value):
    return "#!lua name=%s\nredis.register_function('%s', function() return %d end)" % (name, name, value)


@pytest.mark.parametrize("strong", ["no", "yes"])
def test_add_copies_the_functions_that_a_new_shard_lacks(strong):
    args = ["--strong", strong, "--save", ""]
    with Cluster(2, args=args) as c:
        old = next(n for n in form(c, 1).nodes if n.is_master())
        assert old.cmd("FUNCTION", "LOAD", library("first", 1)) == b"first"
        master, replica = c.add(None, args), c.add(None, args)
        add = ("add", old.address, master.address, replica.address)
        slots(*add, "--dry-run")
        assert master.cmd("FUNCTION", "LIST") == []
        slots(*add)
        assert master.me()["slots"] and master.cmd("FCALL", "first", 0) == 1
        wait_until(lambda: replica.cmd("FUNCTION", "LIST") == master.cmd("FUNCTION", "LIST"), 30)

        assert master.cmd("FUNCTION", "LOAD", "REPLACE", library("first", 3)) == b"first"
        assert old.cmd("FUNCTION", "LOAD", library("second", 2)) == b"second"
        assert "another version of the function library first" in slots(*add)
        assert [master.cmd("FCALL", name, 0) for name in ("first", "second")] == [3, 2]


def test_balance_shows_its_plan_and_evens_out_the_load():
    with Cluster(2) as c:
        first, second = c.nodes
        assert first.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16382) == second.cmd("CLUSTER", "ADDSLOTS", 16383) == b"OK"
        data = fill(form(c, 0))
        balance = ("balance", first.address, "--by", "keys")
        assert "has 100.0% of the load by keys and will have 50.0%" in slots(*balance, "--dry-run")
        # The writes above are in the past, so they are no load.
        assert "no load by ops" in slots("balance", first.address, "--by", "ops", "--over", 0.05)
        assert second.cmd("DBSIZE") == 0
        assert slots_json(*balance)[-1]["keys"] == second.cmd("DBSIZE") == 300
        assert slots_json(*balance)[-1]["slots"] == 0
        check(c, data)
