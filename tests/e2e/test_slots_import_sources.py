"""ouro-slots import leaves its source as it is, and reads sources that are full, old, damaged or replicas."""

import contextlib
import os
import random
import signal
import socketserver
import threading
import time

import pytest

from cluster import PEERS, REDIS_SERVER, key_slot
from harness import Error, encode, pass_time, wait_until
from migration_harness import VALKEY91
from replication_harness import linked, of_master
from slots_tool import slots
from test_slots_import import cut_over, following
from test_slots_import_modules import ModuleSource, mock_of
from test_suspend import machine  # noqa: F401 (fixture)
from transfer_harness import FAR, address, contents, make_fixture, masters, pipeline, repeating, sample, write  # noqa: F401

pytestmark = pytest.mark.ouro_only
REDIS86 = os.environ.get("REDIS86")
REDIS70, OURO = PEERS[0], pytest.param(None, id="ouro")
NEWER = [pytest.param(program, id=name, marks=pytest.mark.skipif(not program, reason="no " + name))
         for name, program in (("REDIS86", REDIS86), ("VALKEY91", VALKEY91))]


def number(node, field):
    return int(node.info()[field])


def dumps(node):
    return int(node.info("commandstats").get("cmdstat_dump", "calls=0,").split(",")[0][6:])


def add_replica(make, source, program=None):
    replica = make(0, *of_master(source.nodes[0].port), program=program)
    linked(replica.nodes[0], 60)
    return replica


def await_target(source, target, tool):
    """Returns when the import has applied all earlier writes."""
    for _ in range(2):
        token = os.urandom(8)
        write(source, [("SET", "token", token)])
        wait_until(lambda token=token: tool.poll() or token in [node.cmd("GET", "token") for node in target.nodes], 60)


@pytest.mark.parametrize("program", [NEWER[1], OURO])
def test_the_source_neither_waits_for_the_import_nor_fails_over_to_it(make, program):
    source, target = make(program=program), make()
    replica, c = add_replica(make, source, program), source.nodes[0].raw()
    with following(source, target) as tool:
        assert c.cmd("INCR", "n") == 1 and c.cmd("WAIT", 2, 300) <= 1
        replica.nodes[0].send_signal(signal.SIGSTOP)
        assert c.cmd("INCR", "n") == 2 and c.cmd("FAILOVER") == b"OK"
        pass_time(0.3)
        replica.nodes[0].send_signal(signal.SIGCONT)
        wait_until(lambda: masters(replica), 60)
        write(replica, [("INCR", "n")])
        cut_over(tool)
    assert contents(target) == contents(replica)


@pytest.mark.parametrize("program", [REDIS70, OURO])
def test_an_import_warns_if_it_counts_for_min_replicas_to_write(make, program):
    source, target = make(0, "--repl-diskless-sync-delay", "0", program=program), make()
    source.nodes[0].config_set("min-replicas-to-write", 1)
    said = slots("import", address(source), address(target), "--cutover")
    assert ("counts the import as a replica" in said) == bool(program)


@pytest.mark.parametrize("program", [NEWER[1], OURO])
def test_fetching_large_values_evicts_nothing_and_keeps_idle_times(make, program):
    source, target = make(0, "--maxmemory-policy", "allkeys-lru", program=program), make(2)
    node = source.nodes[0]
    write(source, [("SET", f"page:{i}", os.urandom(60000)) for i in range(130)])
    node.cmd("RESTORE", "cold", 0, node.cmd("DUMP", "page:0"), "IDLETIME", 5000)
    node.config_set("maxmemory", number(node, "used_memory") + (3 << 20))
    slots("import", address(source), address(target), "--scan")
    assert node.cmd("OBJECT", "IDLETIME", "cold") >= 5000
    assert target.owner(key_slot("cold")).cmd("OBJECT", "IDLETIME", "cold") >= 5000
    with following(source, target, "--flush", "--no-undo") as tool:
        write(source, [("RENAME", f"page:{i}", f"old:{i}") for i in range(130)])
        cut_over(tool)
    assert number(node, "evicted_keys") == 0 and len(contents(target)) == 132


@pytest.mark.parametrize("program", [NEWER[1], OURO])
def test_an_import_that_cannot_avoid_evictions_fails(make, program):
    source, target = make(0, "--maxmemory-policy", "allkeys-lru", program=program), make()
    write(source, [("SET", i, os.urandom(100)) for i in range(8000)])
    source.nodes[0].config_set("maxmemory", number(source.nodes[0], "used_memory") - 200000)
    assert "evicted" in slots("import", address(source), address(target), "--scan", code=1)
    slots("import", address(source), address(target), "--scan", "--replace", "--allow-evictions")


@pytest.mark.parametrize("program", [REDIS70])
def test_a_source_at_maxmemory_is_scanned_and_followed(make, program):
    source, target = make(program=program), make(2)
    write(source, [*sample(), *[("SET", i, "x" * 1000) for i in range(1000)]])
    source.nodes[0].config_set("maxmemory", "1mb")
    slots("import", address(source), address(target), "--scan", "--flush", "--verify")
    with following(source, target, "--flush", "--no-undo") as tool:
        write(source, [("RENAME", "s1", "renamed")])
        cut_over(tool)
    assert contents(target) == contents(source)


@pytest.mark.parametrize("shards", [0, 2], ids=["standalone", "cluster"])
def test_moves_between_large_keys_are_replayed_instead_of_fetched(make, shards):
    source, target = make(), make(shards)
    node, jobs = source.nodes[0], [os.urandom(20) for _ in range(5000)]
    write(source, [("RPUSH", "queue", *jobs), ("RPUSH", "done", *jobs), ("SADD", "a", *jobs), ("SADD", "b", 1),
                   ("HSET", "h", *jobs), ("RPUSH", "{r}1", *jobs)])
    with following(source, target) as tool:
        write(source, [("RPUSH", "short", "job"), ("RPOPLPUSH", "short", "done")])
        await_target(source, target, tool)
        fetched = dumps(node)
        for i in range(20):
            write(source, [("RPOPLPUSH", "queue", "done"), ("LMOVE", "done", "queue", "LEFT", "LEFT"),
                           ("RPOPLPUSH", "queue", "done"), ("LREM", "done", 1, jobs[-1 - i]), ("SMOVE", "a", "b", jobs[i]),
                           ("RPUSH", "short", ""), ("RPOPLPUSH", "short", "done"),
                           ("RENAME", f"{{r}}{1 + i % 2}", f"{{r}}{2 - i % 2}"),
                           ("HPEXPIREAT", "h", FAR, "FIELDS", 1, jobs[2 * i]), ("HSETEX", "h", "PXAT", FAR, "FIELDS", 1, i, i)])
        await_target(source, target, tool)
        assert dumps(node) == fetched
        write(target, [("DEL", "queue", ), ("DEL", "{r}1")])  # as if they had expired there
        write(source, [("RPOPLPUSH", "queue", "done"), ("RENAME", "{r}1", "{r}3")])
        cut_over(tool)
    assert contents(target) == contents(source)


@pytest.mark.parametrize("program", [NEWER[1], OURO])
def test_the_source_sends_a_large_value_again_only_if_a_command_has_written_all_of_it(make, program):
    source, target = make(program=program), make(2)
    node, members = source.nodes[0], [os.urandom(100) for _ in range(2000)]
    write(source, [("SADD", "set", *members), ("SADD", "few", members[0]), ("RPUSH", "a", *members), ("HSET", "hash", *members),
                   ("HSETEX", "hash", "PXAT", FAR, "FIELDS", 2, "n", 1, "gone", 1)])

    def copies(*commands):
        before = dumps(node)
        for db, *command in commands:
            write(source, [command], db)
            await_target(source, target, tool)
        return dumps(node) - before
    with following(source, target, "--verify") as tool:
        await_target(source, target, tool)
        assert copies((0, "RENAME", "a", "b")) == 0
        write(target, [("HDEL", "hash", "n", "gone")])      # as if they had expired there
        assert copies((0, "RENAME", "b", "a"), (0, "MOVE", "a", 1), (1, "RENAME", "a", "b")) == 0
        assert copies((0, "HINCRBY", "hash", "n", 1), (0, "HINCRBY", "hash", "new", 1), (0, "HINCRBYFLOAT", "hash", "n", 1),
                      (0, "HPERSIST", "hash", "FIELDS", 1, "gone")) == 0
        for command in ("SINTERSTORE", "small", "set", "few"), ("SUNIONSTORE", "large", "set", "few"):
            assert copies((0, *command)) == 1, "only the destination is read"
        write(source, [("MULTI",), ("HINCRBY", "hash", "n", 1), ("RENAME", "hash", "{hash}2"), ("SET", "hash", 1), ("EXEC",)])
        assert "no difference" in cut_over(tool)


@pytest.mark.parametrize("program, shards", [(REDIS_SERVER, 0), (None, 2)], ids=["standalone", "cluster"])
def test_only_the_ends_of_a_large_list_are_fetched_after_it_receives_unknown_elements(make, program, shards):
    source, target = make(0, "--repl-diskless-sync-delay", 0, program=program), make(shards)
    node, jobs = source.nodes[0], [os.urandom(500) for _ in range(4000)]
    write(source, [("RPUSH", "job:done", *jobs), ("RPUSH", "job:old", *jobs), ("RPUSH", "other", *range(1000))])
    left, right = ("RPOPLPUSH", "other", "job:done"), ("LMOVE", "other", "job:done", "LEFT", "RIGHT")
    with following(source, target, "--match", "[jt]o*", "--verify") as tool:
        await_target(source, target, tool)
        sent = number(node, "total_net_output_bytes")
        for commands in (
                [("RPUSH", "job:new", "a", "b"), ("RPOPLPUSH", "job:new", "job:done"), ("LREM", "job:done", 1, "b")],
                [left, right, ("LPUSH", "job:done", 1, 2), ("RPOP", "job:done", 3), ("PEXPIREAT", "job:done", FAR)],
                [left, ("LTRIM", "job:done", 0, 3900), ("LSET", "job:done", -3, "c"), ("RPOPLPUSH", "job:done", "job:old")],
                [left, ("LREM", "job:done", -1, jobs[3]), ("LINSERT", "job:done", "AFTER", jobs[5], "d")],
                [left, right, ("LREM", "job:done", 1, jobs[2000]), ("LREM", "job:done", 0, jobs[3800])],
                [left, ("LSET", "job:done", 1900, "e"), ("LINSERT", "job:done", "BEFORE", jobs[2100], jobs[1000])],
                [("RPUSH", "other", jobs[1500]), left, ("LREM", "job:done", 1, jobs[1500]), ("LREM", "job:done", 1, jobs[1600])],
                [("RPOPLPUSH", "job:old", "job:done"), ("LPOP", "job:done")] * 300):
            write(source, [("MULTI",), *commands, ("EXEC",)])
            await_target(source, target, tool)
        holder = target.owner(key_slot("job:done")) if shards else target.nodes[0]
        wait_until(lambda head=node.cmd("LRANGE", "job:done", 0, 20): holder.cmd("LRANGE", "job:done", 0, 20) == head, 60)
        assert number(node, "total_net_output_bytes") - sent < 1500000, "less than one list"
        assert "no difference" in cut_over(tool)


def test_an_error_that_quotes_a_name_is_not_taken_for_a_failed_login(make):
    source = make()
    write(source, [("ACL", "SETUSER", "NOAUTH", "on", ">x"), ("CONFIG", "SET", "requirepass", "secret")])
    command = "import", address(source), address(source)
    assert "--source-pass" not in slots(*command, "--source-user", "NOAUTH", "--source-pass", "x", code=1)
    for login in (), ("--source-pass", "wrong"):
        assert "--source-pass" in slots(*command, *login, code=1)


def test_any_number_of_lists_can_wait_for_their_ends(make):
    source, target, lists = make(), make(), [f"job:{i}" for i in range(300)]
    write(source, [("RPUSH", "other", *lists), *[("RPUSH", key, *(os.urandom(600) for _ in range(8))) for key in lists]])
    with following(source, target, "--match", "[jt]o*") as tool:
        write(source, [("MULTI",), *[("RPOPLPUSH", "other", key) for key in lists], ("EXEC",)])
        cut_over(tool)
    assert dumps(source.nodes[0]) == 0 and contents(target) == contents(source)


def test_large_lists_arrive_exactly_under_random_writes(make):
    seed = int(os.environ.get("OURO_RANDOM_SEED", 20261231))
    print("seed", seed)
    source, target, dice = make(), make(2), random.Random(seed)
    lists, jobs = [f"{{{i % 3}}}{i}" for i in range(10)], [dice.randbytes(10) for _ in range(1000)]
    words = {"L": lists, "S": ["other", "other", "{0}new"], "E": ["LEFT", "RIGHT"], "V": range(4), "I": range(-4, 4),
             "J": [*range(4), *jobs[::111]], "C": [1, 1, -1, -1, 0, 2]}
    lines = ["LMOVE S L E E"] * 8 + """LMOVE L L E E|LMOVE L S E E|RPUSH S V|LPUSH L V V|RPUSHX L V|LPOP L V|RPOP L
        |LTRIM L V 999|LTRIM L -999 -2|LSET L I V""".split("|") + ["LREM L C J", "LINSERT L BEFORE J J"] * 4
    write(source, [("RPUSH", "other", *dice.choices(words["J"], k=1000)), *[("RPUSH", key, *jobs) for key in lists]])
    with following(source, target, "--match", "{*", "--verify") as tool:
        for _ in range(60):
            words["L"] = dice.sample(lists, 2)
            write(source, [[dice.choice(words.get(word, [word])) for word in line.split()] for line in dice.choices(lines, k=10)])
        assert "no difference" in cut_over(tool)


def test_a_value_that_keeps_becoming_stale_is_not_fetched_after_each_write(make):
    source, target = make(), make(2)
    node = source.nodes[0]
    write(source, [("RPUSH", "other", *(os.urandom(1000) for _ in range(1000)))])
    with following(source, target, "--match", "[jt]o*") as tool:
        await_target(source, target, tool)
        started, sent = time.monotonic(), number(node, "total_net_output_bytes")
        for i in range(6):
            write(source, [("RPUSH", "other", i), ("COPY", "other", "job:done", "REPLACE"),
                           ("SADD", "job:small", i), ("COPY", "job:small", "job:copy", "REPLACE")])
            wait_until(lambda i=i: target.owner(key_slot("job:copy")).cmd("SCARD", "job:copy") == i + 1, 60)
        allowed = 1500000 + 300000 * (time.monotonic() - started)      # one copy, and the rate of repeated copies
        assert number(node, "total_net_output_bytes") - sent < allowed
        cut_over(tool)
    assert target.owner(key_slot("job:done")).cmd("LRANGE", "job:done", 0, -1) == node.cmd("LRANGE", "job:done", 0, -1)


def test_a_cutover_allows_more_time_for_a_busy_key_that_is_slow_to_copy(make, machine):  # noqa: F811
    source, target, pauses = make(), make(), []
    write(source, [("SET", "large", os.urandom(8 << 20))])      # Its repeated copies wait for the cutover.

    def touch():
        write(source, [("COPY", "large", "slow", "REPLACE")])

    def before(words):
        if words == [b"WATCH", b"slow"]:
            machine.sleep(6)
        if words[:2] == [b"CLIENT", b"PAUSE"] and 0 < int(words[2]) < 3600000:
            pauses.append(int(words[2]))
            touch()
    with mock_of(source, before=before) as mock, following(mock, target, env=os.environ | machine.env) as tool:
        for _ in range(2):
            touch()
            await_target(source, target, tool)
        cut_over(tool)
    assert pauses[-1] >= 22000 and target.nodes[0].cmd("STRLEN", "slow") == 8 << 20


@pytest.mark.parametrize("program", [*NEWER, OURO])
def test_a_cutover_succeeds_while_hashes_expire_through_their_fields(make, program):
    source, target = make(program=program), make()
    with following(source, target, "--verify") as tool:
        write(source, [("HSETEX", i, "PX", 100 + i, "FIELDS", 1, "f", 1) for i in range(2000)] + [("SET", "kept", 1)])
        pass_time(0.2)
        assert "no difference" in cut_over(tool)


@pytest.mark.parametrize("program", [REDIS70])
def test_the_address_of_a_replica_spares_the_master_and_works_without_it(make, program):
    source, target, second = make(program=program), make(), make()
    write(source, sample())
    master, replica = source.nodes[0], add_replica(make, source, program)
    with following(replica, target) as tool:
        write(source, [("INCR", "new"), ("COPY", "large", "copy")])
        cut_over(tool)
    expected = contents(source)
    assert contents(target) == expected and (number(master, "sync_full"), dumps(master)) == (1, 0)
    master.may_die = True
    master.stop(signal.SIGKILL)
    assert "unreachable" in slots("import", address(replica), address(second), "--follow", "--wait", 1, code=1)
    assert "may lack the last writes" in slots("import", address(replica), address(second))
    assert contents(second) == expected


@pytest.mark.skipif(not REDIS_SERVER, reason="no redis-server")
def test_a_cluster_is_read_from_replicas_despite_a_forgotten_mark(make):
    source, target = make(2, "--repl-ping-replica-period", 1, replicas=1, program=REDIS_SERVER), make()
    write(source, [*sample(), ("SET", "b", 1)])
    slot = key_slot("b")
    owner, other = source.owner(slot), source.owner(16383)
    assert other.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", owner.id()) == b"OK"
    slots("import", address(source), address(target), "--scan", "--from-replicas")
    assert contents(target) == contents(source) and dumps(owner) == dumps(other) == 0
    assert owner.cmd("MIGRATE", "127.0.0.1", other.port, "b", 0, 10000) == b"OK"
    assert "--cluster fix" in slots("import", address(source), address(target), "--replace", "--wait", 1, code=1)


class Redis60(ModuleSource):
    """Rejects what Redis 6.0 lacks, and passes everything else to a real server."""

    def handle(self):
        with self.server.real.raw() as real, contextlib.suppress(ConnectionError):
            while header := self.rfile.readline():
                words = [self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2] for _ in range(int(header[1:]))]
                if words[0] == b"PSYNC":
                    self.replicate(words)
                    return
                if words[0] in (b"FUNCTION", b"PEXPIRETIME"):
                    self.wfile.write(b"-ERR unknown command\r\n")
                elif words[0] == b"CLIENT" and words[1] in (b"PAUSE", b"UNPAUSE", b"NO-TOUCH"):
                    self.wfile.write(b"-ERR Unknown subcommand or wrong number of arguments\r\n")
                else:
                    real.send(encode(words))
                    self.wfile.write(real.read_frame(60).replace(b"redis_version:7.0", b"redis_version:6.0"))


@pytest.mark.skipif(not REDIS_SERVER, reason="no redis-server")
def test_a_source_without_a_write_pause_rejects_writes_for_the_cutover(make):
    source, target, replies = make(program=REDIS_SERVER), make(), []
    write(source, sample(2)[1:])
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Redis60) as mock, source.nodes[0].raw() as c:
        mock.real, mock.snapshot = source.nodes[0], None
        threading.Thread(target=mock.serve_forever, args=[0.05], daemon=True).start()
        old = "127.0.0.1:%d" % mock.server_address[1]
        with repeating(lambda: replies.extend(pipeline(c, [("INCR", "n"), ("HSET", f"new{len(replies)}", "f", 1)])), 0.05):
            with following(old, target) as tool:
                write(target, [("SET", "stray", 1)])
                cut_over(tool, code=1)
            write(source, [("SET", "accepted again", 1)])
            slots("import", old, address(target), "--cutover", "--flush", "--no-undo", "--verify")
            assert "already complete" in slots("import", old, address(target), "--cutover", "--flush")
        mock.shutdown()
    assert source.nodes[0].cmd("SET", "late", 1).startswith("NOREPLICAS")
    assert int(target.nodes[0].cmd("GET", "n")) == max(n for n in replies[::2] if not isinstance(n, Error))
    assert contents(target) == contents(source)


@pytest.mark.slow
@pytest.mark.parametrize("program", [REDIS70])
def test_sentinels_do_not_undo_a_cutover(make, program):
    source, target = make(program=program), make()
    replica = add_replica(make, source, program)
    sentinel = make(0, "--sentinel", program=program,
                    conf=f"sentinel monitor m 127.0.0.1 {source.nodes[0].port} 1\nsentinel down-after-milliseconds m 1000\n")
    wait_until(lambda: b"ok" in sum(sentinel.nodes[0].cmd("SENTINEL", "REPLICAS", "m"), []), 60)
    slots("import", address(sentinel), address(target), "--cutover")
    pass_time(4)
    for node in source.nodes + replica.nodes:
        with node.raw() as c:
            c.send(encode(["SET", "late", 1]))
            pass_time(0.1)
        assert node.cmd("EXISTS", "late") == 0


@pytest.mark.parametrize("program", [REDIS70, OURO])
def test_a_failed_cutover_ends_only_its_own_pause_on_replicas(make, program):
    source, target = make(0, "--repl-diskless-sync-delay", 0, program=program), make()
    free, paused = (add_replica(make, source, program).nodes[0] for _ in range(2))
    sentinel = make(0, "--sentinel", conf=f"sentinel monitor m 127.0.0.1 {source.nodes[0].port} 2\n")
    write(source, [("SET", "a", 1)])
    with following(sentinel, target, "--verify") as tool:
        write(target, [("SET", "a", 2)])
        assert paused.cmd("CLIENT", "PAUSE", 600000, "WRITE") == b"OK"
        assert "another value" in cut_over(tool, code=1)
    assert "cmdstat_client|pause" in free.info("commandstats") and "cmdstat_client|unpause" in free.info("commandstats")
    with paused.raw() as c:
        client = c.cmd("CLIENT", "ID")
        c.send(encode(["PFCOUNT", "none"]))
        wait_until(lambda: b" flags=b " in paused.cmd("CLIENT", "LIST", "ID", client), 10)
    assert free.cmd("PFCOUNT", "none") == 0
