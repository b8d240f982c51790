"""ouro-slots against clusters: of redis-server 7.0, and of the server under test if it has a cluster."""

import json
import os
import random
import shutil
import signal
import socket
import struct
import subprocess
import threading
import time

import pytest

import cluster as pairs
import harness
import servers
from harness import Error, Raw, pass_time, wait_until

TOOL = os.environ.get("OURO_SLOTS") or os.path.join(os.path.dirname(harness.BINARY), "ouro-slots")
pytestmark = pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots beside the server")


def tool(*args, code=0, stdin=""):
    p = subprocess.run([TOOL, *map(str, args)], input=stdin, capture_output=True, text=True, timeout=120)
    assert p.returncode == code, (args, p.returncode, p.stdout[-2000:], p.stderr[-2000:])
    return p.stdout if code == 0 else p.stderr


class Cluster:
    """Masters with even ranges, made without redis-cli."""

    def __init__(self, path, n):
        self.nodes = []
        try:
            for i in range(n):
                bus = servers.free_port()
                self.nodes.append(servers.Server("node%d" % i, path, [
                    "--cluster-enabled", "yes", "--cluster-port", str(bus),
                    "--cluster-node-timeout", "5000"]).start())
                self.nodes[-1].bus = bus
            self.connections = [Raw(("127.0.0.1", s.port), timeout=30) for s in self.nodes]
            first = self.connections[0]
            for i, c in enumerate(self.connections):
                assert c.cmd("CLUSTER", "SET-CONFIG-EPOCH", i + 1) == b"OK"
                lo, hi = 16384 * i // n, 16384 * (i + 1) // n - 1
                assert c.cmd("CLUSTER", "ADDSLOTSRANGE", lo, hi) == b"OK"
                if i:
                    s = self.nodes[i]
                    assert first.cmd("CLUSTER", "MEET", "127.0.0.1", s.port, s.bus) == b"OK"
            wait_until(self.whole, 30, what="the cluster is whole")
        except BaseException:
            self.stop()
            raise

    def whole(self):
        return all(b"cluster_state:ok" in c.cmd("CLUSTER", "INFO") and
                   c.cmd("CLUSTER", "NODES").count(b"\n") == len(self.nodes) for c in self.connections)

    def owners(self, c):
        """Slot -> port, as this node sees it."""
        at = {}
        for lo, hi, master, *_ in c.cmd("CLUSTER", "SLOTS"):
            at.update(dict.fromkeys(range(lo, hi + 1), master[1]))
        return at

    def agreed(self):
        views = [self.owners(c) for c in self.connections]
        return all(v == views[0] for v in views) and len(views[0]) == 16384 and views[0]

    def keys(self):
        return sum(c.cmd("DBSIZE") for c in self.connections)

    @property
    def address(self):
        return "127.0.0.1:%d" % self.nodes[0].port

    def stop(self):
        for s in self.nodes:
            s.stop()


def _has_cluster(path):
    """Whether the program can be a cluster node: asked by starting one."""
    s = servers.Server("probe", path, ["--cluster-enabled", "yes", "--cluster-port", str(servers.free_port())])
    try:
        s.start()
        with Raw(("127.0.0.1", s.port)) as c:
            return not isinstance(c.cmd("CLUSTER", "MYID"), Error)
    except servers.ServerDied:
        return False
    finally:
        s.stop()


def _program(kind):
    path = shutil.which("redis-server") if kind == "redis70" else harness.BINARY
    if not path:
        pytest.skip("no redis-server here")
    if kind == "ouro" and not _has_cluster(path):
        pytest.skip("the server has no cluster")
    return path


@pytest.fixture(params=["redis70", "ouro"])
def cluster(request):
    made = Cluster(_program(request.param), 3)
    yield made
    made.stop()


def fill_zipf(cluster, tenants=300, seed=3):
    """Zipf tenants, each with a tag; returns what was written."""
    rng = random.Random(seed)
    owners = cluster.agreed()
    by_port = {s.port: c for s, c in zip(cluster.nodes, cluster.connections)}
    data = {}
    for t in range(1, tenants + 1):
        slot = cluster.connections[0].cmd("CLUSTER", "KEYSLOT", "t%d" % t)
        for k in range(max(1, 2000 // t)):
            key, value = "{t%d}:%d" % (t, k), "%d" % rng.getrandbits(200)
            assert by_port[owners[slot]].cmd("SET", key, value) == b"OK"
            data[key] = value
    return data


def check_data(cluster, data):
    import redis
    r = redis.cluster.RedisCluster("127.0.0.1", cluster.nodes[0].port)
    keys = list(data)
    for i in range(0, len(keys), 500):
        part = keys[i:i + 500]
        got = r.mget_nonatomic(part)
        assert got == [data[k].encode() for k in part]
    assert cluster.keys() == len(data)


class TestAnalyse:
    def test_a_file_of_keys(self):
        lines = "".join("{big}%d\t100\n" % i for i in range(60)) + "".join("k%d\t100\n" % i for i in range(40))
        out = json.loads(tool("analyse", "-", "--json", "--masters", "1,2", stdin=lines))
        assert out["keys"] == 100 and out["tags"] == 1 and out["by"] == "memory"
        assert out["heaviest"][0]["tag"] == "big" and out["heaviest"][0]["masters_useful"] == 2
        assert [b["even_ranges"] for b in out["balance"]][0] == 1
        assert out["balance"][1]["bound"] == pytest.approx(1.2)
        text = tool("analyse", "-", "--map", "--no-color", stdin=lines)
        assert "{big}" in text and "▒" in text or "█" in text

    def test_a_server(self, server, tmp_path):
        with server.raw() as c:
            c.cmd("MSET", *[w for i in range(3000) for w in ("k%d" % i, "v")])
            c.cmd("SET", "{fat}1", "x" * 1000000)
        picture = tmp_path / "map.svg"
        out = json.loads(tool("analyse", "127.0.0.1:%d" % server.port, "--json", "--svg", picture))
        assert out["keys"] == 3001 and out["heaviest"][0]["tag"] == "fat"
        assert out["heaviest"][0]["load"] > 1000000
        assert picture.read_text().rstrip().endswith("</svg>")
        few = json.loads(tool("analyse", "127.0.0.1:%d" % server.port, "--json", "--sample", 500))
        assert few["keys"] == 3001
        lone = [h["load"] for h in few["heaviest"] if "key" in h]
        assert lone and max(lone) < 200, "each is as large as it was measured"

    def test_a_password(self, start):
        server = start(["--requirepass", "secret"])
        address = "127.0.0.1:%d" % server.port
        assert "NOAUTH" in tool("analyse", address, code=1)
        tool("analyse", address, "--password", "secret")
        tool("analyse", address, "--user", "default", "--password", "secret")

    def test_tags_are_printed_as_text(self):
        said = tool("analyse", "-", stdin="key;bytes\n{caf\u00e9}:1;1.200,5\n{a\x1b[2J\u009b}:1;5\n")
        assert "{caf\u00e9}" in said and "{a?[2J??}" in said
        assert "1200" in tool("analyse", "-", "--json", "--decimal-mark", ",", stdin="k\t1.200\n")

    def test_what_goes_wrong(self, server):
        assert "line 1" in tool("analyse", "-", stdin="k\tx\n", code=1)
        assert "refused" in tool("analyse", "127.0.0.1:%d" % servers.free_port(), code=1)
        assert "No such file" in tool("analyse", "/no/such/file", code=1)
        assert "not a cluster node" in tool("plan", "127.0.0.1:%d" % server.port, code=1)


class TestPlanAndRun:
    @pytest.mark.parametrize("by", ["keys", "memory"])
    def test_moves_make_it_even(self, cluster, tmp_path, by):
        data = fill_zipf(cluster)
        plan, picture = tmp_path / "plan", tmp_path / "plan.svg"
        out = json.loads(tool("plan", cluster.address, "--by", by, "--json", "--out", plan, "--svg", picture))
        assert out["after"] < out["before"] and out["above_bound"] < 0.1
        assert cluster.keys() == len(data) and picture.read_text().count("<svg") == 1
        assert tool("run", plan, "--dry-run").startswith("%d of %d" % (len(out["moves"]), len(out["moves"])))
        last = json.loads(tool("run", plan, "--json").splitlines()[-1])
        assert last["result"] == "done" and last["slots_done"] == len(out["moves"])
        wait_until(cluster.agreed, 20, what="all nodes agree")
        check_data(cluster, data)
        again = json.loads(tool("plan", cluster.address, "--by", by, "--json"))
        assert again["before"] == pytest.approx(out["after"], rel=0.05)
        assert "0 slots moved, 0 left" in tool("run", plan)

    def test_stopped_and_begun_again_under_load(self, cluster, tmp_path):
        import redis
        data = fill_zipf(cluster)
        plan = tmp_path / "plan"
        tool("plan", cluster.address, "--by", "keys", "--out", plan)
        total = int(tool("run", plan, "--dry-run").split()[0])
        stop, errors, counts = threading.Event(), [], {}

        def load():
            r = redis.cluster.RedisCluster("127.0.0.1", cluster.nodes[0].port)
            n = 0
            while not stop.is_set():
                n += 1
                for t in range(1, 30):
                    try:
                        counts[t] = r.incr("{t%d}:count" % t)
                        if counts[t] != n:
                            errors.append("t%d: %d instead of %d" % (t, counts[t], n))
                    except redis.RedisError as e:
                        errors.append(repr(e))
        thread = threading.Thread(target=load)
        thread.start()
        try:
            stops = 0
            for _ in range(4):
                rate = "1000" if stops else "50"    # The first signal must arrive in a pause, even on a slow host.
                p = subprocess.Popen([TOOL, "run", str(plan), "--keys-per-second", rate, "--batch", "20", "--json"],
                                     stdout=subprocess.PIPE, text=True)
                for line in iter(p.stdout.readline, ""):
                    if stops < 3 or json.loads(line)["slots_done"]:
                        break
                p.send_signal(signal.SIGINT if stops % 2 else signal.SIGTERM)
                out, _ = p.communicate(timeout=60)
                assert p.returncode == 0
                stops += "stopped" in out
            assert stops >= 1, "it was over before it could be stopped"
            assert 0 < int(tool("run", plan, "--dry-run").split()[0]) < total or stops < 4
            p = subprocess.Popen([TOOL, "run", str(plan), "--batch", "7"], stdout=subprocess.DEVNULL)
            pass_time(0.05)
            p.kill()
            p.wait()
            tool("run", plan)
        finally:
            stop.set()
            thread.join()
        assert not errors, errors[:5]
        wait_until(cluster.agreed, 20, what="all nodes agree")
        data.update(("{t%d}:count" % t, str(n)) for t, n in counts.items())
        check_data(cluster, data)

    def test_a_plan_that_is_no_longer_true(self, cluster, tmp_path):
        fill_zipf(cluster, 20)
        plan = tmp_path / "plan"
        tool("plan", cluster.address, "--by", "keys", "--out", plan)
        text = plan.read_text().splitlines()
        move = [line for line in text if line.startswith("move")][0].split()
        ids = [c.cmd("CLUSTER", "MYID").decode() for c in cluster.connections]
        other = [i for i in ids if i not in move[2:]][0]
        plan.write_text("\n".join(text[:2] + ["move %s %s %s" % (move[1], other, move[3])]) + "\n")
        assert "make a new plan; progress has been saved\n" in tool("run", plan, code=1)
        plan.write_text("\n".join(text[:2] + ["move %s %s %s" % (move[1], move[2], "f" * 40)]) + "\n")
        assert "not a reachable master" in tool("run", plan, code=1)
        plan.write_text("nonsense\n")
        assert "not an ouro-slots plan" in tool("run", plan, code=1)


    def test_the_tag_that_takes_the_time(self, cluster):
        slot = cluster.connections[0].cmd("CLUSTER", "KEYSLOT", "{hot}")
        owner = next(c for c, s in zip(cluster.connections, cluster.nodes)
                     if s.port == cluster.owners(cluster.connections[0])[slot])
        for i in range(500):
            owner.cmd("SET", "{hot}:%d" % (i % 3), i)
        if str(owner.cmd("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, 0)).startswith("ERR"):      # Redis 7.0
            assert "no per-key data for ops" in tool("analyse", cluster.address, "--by", "ops", code=1)
            return
        found = json.loads(tool("analyse", cluster.address, "--by", "ops", "--json"))
        assert found["heaviest"][0]["tag"] == "hot" and found["heaviest"][0]["load"] >= 500
        assert json.loads(tool("analyse", cluster.address, "--by", "cpu", "--json"))["heaviest"][0]["share"] > 0

    def test_a_move_that_was_left_open(self, cluster, tmp_path):
        data = fill_zipf(cluster, 20)
        owners = cluster.owners(cluster.connections[0])
        by_port = {s.port: (c, c.cmd("CLUSTER", "MYID").decode(), s.port)
                   for c, s in zip(cluster.connections, cluster.nodes)}
        slot = cluster.connections[0].cmd("CLUSTER", "KEYSLOT", "{t1}")
        source = by_port.pop(owners[slot])
        target, third = by_port.values()
        assert target[0].cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", source[1]) == b"OK"
        assert source[0].cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", target[1]) == b"OK"
        keys = source[0].cmd("CLUSTER", "GETKEYSINSLOT", slot, 5)
        assert source[0].cmd("MIGRATE", "127.0.0.1", target[2], "", 0, 5000, "KEYS", *keys) == b"OK"
        found = json.loads(tool("analyse", cluster.address, "--json"))
        assert found["keys"] == len(data)
        p = subprocess.run([TOOL, "plan", cluster.address, "--json"], capture_output=True, text=True, timeout=60)
        assert p.returncode == 0 and json.loads(p.stdout)
        assert "warning: slot %d is migrating from %s to %s" % (slot, source[1], target[1]) in p.stderr
        plan = tmp_path / "plan"
        head = "ouro-slots plan 1\nseed 127.0.0.1 %d\n" % source[2]
        plan.write_text(head + "move %d %s %s\n" % (slot, source[1], third[1]))
        assert "slot %d is already migrating" % slot in tool("run", plan, code=1)      # the five keys would be left behind
        plan.write_text(head + "move %d %s %s\n" % (slot, source[1], target[1]))
        assert "1 slots moved, 0 left" in tool("run", plan)
        wait_until(cluster.agreed, 20, what="all nodes agree")
        check_data(cluster, data)

    def test_another_node_is_asked_when_the_first_is_gone(self, cluster, tmp_path):
        data = fill_zipf(cluster, 50)
        plan = tmp_path / "plan"
        tool("plan", cluster.address, "--by", "keys", "--out", plan)
        head, seed, *rest = plan.read_text().splitlines()
        assert seed == "seed 127.0.0.1 %d" % cluster.nodes[0].port
        plan.write_text("\n".join([head, "seed 127.0.0.1 %d" % servers.free_port(), *rest]) + "\n")
        assert ", 0 left" in tool("run", plan)
        wait_until(cluster.agreed, 20, what="all nodes agree")
        check_data(cluster, data)


    @pytest.mark.ouro_only
    @pytest.mark.skipif(not pairs.REDIS_CLI, reason="no redis-cli")
    def test_a_master_that_dies_in_the_middle(self, tmp_path):
        """Its replica takes its place. The plan says that it cannot go on, until the dead one is back behind the other."""
        plan = tmp_path / "plan"
        with pairs.Cluster(6) as c:
            c.create_pairs(3)
            data = {"{t%d}:%d" % (t, k): "%d" % k for t in range(1, 30) for k in range(1500 // t)}
            with c.client() as client:
                for key, value in data.items():
                    assert client.cmd("SET", key, value) == b"OK"
            tool("plan", c.nodes[0].address, "--by", "keys", "--out", plan)
            last = [line.split() for line in plan.read_text().splitlines() if line.startswith("move")][-1]
            victim = next(n for n in c.nodes if n.id() == last[3])
            replica = c.replica_of(victim)
            p = subprocess.Popen([TOOL, "run", str(plan), "--keys-per-second", "300", "--batch", "20",
                                  "--key-by-key"],
                                 stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            wait_until(lambda: any("[" in w for n in c.nodes[:3] for w in n.me()["slots"]), 20, what="it moves")
            victim.may_die = True
            victim.send_signal(signal.SIGKILL)
            victim.process.wait()
            _, said = p.communicate(timeout=90)
            assert p.returncode == 1 and "progress has been saved" in said
            wait_until(replica.is_master, 30, what="the replica takes over")
            wait_until(lambda: all(n.cluster_info()["cluster_state"] == "ok" for n in c.alive()), 30, what="ok")
            end = time.monotonic() + 30
            while True:         # slots to other masters go on being moved; that to the dead one cannot
                said = tool("run", plan, code=1)
                if "make a new plan" in said:
                    break
                assert time.monotonic() < end, said
            victim.start()      # the replica's replica: what was meant for it goes to that one
            wait_until(victim.in_sync, 30, what="the old master follows")
            wait_until(lambda: all(n.nodes()[victim.id()]["master"] == replica.id() for n in c.nodes), 30, what="known")
            assert ", 0 left" in tool("run", plan)
            c.wait_ok()
            assert c.owner(int(last[1])) is replica
            with c.client() as client:
                for key, value in data.items():
                    assert client.cmd("GET", key) == value.encode()


@pytest.fixture(params=["redis70", "ouro"])
def six(request):
    """Six empty nodes, not a cluster yet."""
    path = _program(request.param)
    nodes = [servers.Server("node%d" % i, path, [
        "--cluster-enabled", "yes", "--cluster-port", str(servers.free_port()),
        "--cluster-node-timeout", "5000"]).start() for i in range(6)]
    yield nodes
    for s in nodes:
        s.stop()


class TestCreate:
    def addresses(self, nodes):
        return ["127.0.0.1:%d" % s.port for s in nodes]

    def test_six_nodes_become_a_cluster_once(self, six):
        where = self.addresses(six)
        assert json.loads(tool("create", *where, "--json"))["result"] == "created"
        before = [Raw(("127.0.0.1", s.port)).cmd("CLUSTER", "MYID") for s in six]
        assert json.loads(tool("create", *where, "--json"))["result"] == "already"
        roles = []
        for s in six:
            with Raw(("127.0.0.1", s.port)) as c:
                roles.append(bytes(c.cmd("ROLE")[0]))
                assert b"cluster_state:ok" in c.cmd("CLUSTER", "INFO")
                assert len(c.cmd("CLUSTER", "SLOTS")) == 3
        assert roles == [b"master"] * 3 + [b"slave"] * 3
        assert before == [Raw(("127.0.0.1", s.port)).cmd("CLUSTER", "MYID") for s in six]

    def test_one_that_was_left_half_done_is_finished(self, six):
        where = self.addresses(six)
        with Raw(("127.0.0.1", six[1].port)) as c:
            c.cmd("CLUSTER", "ADDSLOTSRANGE", 5461, 10922)
            c.cmd("SET", "foo", "bar")
        assert "created a cluster" in tool("create", *where)
        with Raw(("127.0.0.1", six[0].port)) as c:
            assert b"cluster_slots_assigned:16384" in c.cmd("CLUSTER", "INFO")

    def test_nodes_with_keys_keep_them(self, six):
        """A server with data that is restarted as a cluster node owns the slots of its keys."""
        where = self.addresses(six)
        with Raw(("127.0.0.1", six[0].port)) as a, Raw(("127.0.0.1", six[1].port)) as b:
            for c in (a, b):
                assert c.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
                wait_until(lambda c=c: c.cmd("SET", "foo", "bar") == b"OK", what="it serves")
            said = tool("create", *where[:3], "--replicas", 0, "--wait", 2, code=1)
            assert "has keys from another cluster" in said
            assert b.cmd("FLUSHALL") == a.cmd("CLUSTER", "DELSLOTSRANGE", 0, 100) == b"OK"
            assert b.cmd("CLUSTER", "RESET") == b"OK"
            said = tool("create", *where[:3], "--replicas", 0, "--wait", 2, code=1)
            assert "has keys, and some slots are unassigned" in said
            assert a.cmd("DBSIZE") == 1 and b"cluster_known_nodes:1" in a.cmd("CLUSTER", "INFO")

    def test_without_replicas_and_what_goes_wrong(self, six, server):
        where = self.addresses(six)
        assert "not enough" in tool("create", where[0], "--replicas", 2, code=1)
        assert "refused" in tool("create", where[0], "127.0.0.1:%d" % servers.free_port(), "--wait", 1,
                                 "--replicas", 0, code=1)
        alone = tool("create", "127.0.0.1:%d" % server.port, "--replicas", 0, "--wait", 1, code=1)
        assert "cluster support disabled" in alone or "unknown command 'CLUSTER'" in alone
        assert "of 3 nodes with 3 masters" in tool("create", *where[:3], "--replicas", 0)


def _answer_two_questions(c, port):
    """A node that dies in the middle: INFO and CLUSTER NODES are answered, then the connection is reset."""
    answers = {b"INFO": b"# Cluster\r\ncluster_enabled:1\r\nused_memory:1\r\nmaxmemory:0\r\n",
               b"NODES": b"a" * 40 + b" 127.0.0.1:%d@1 myself,master - 0 0 1 connected 0-16383\n" % port}
    while True:
        request = c.recv(4096)
        answer = next((text for word, text in answers.items() if word in request), None)
        if answer is None:
            break
        c.sendall(b"$%d\r\n%s\r\n" % (len(answer), answer))
    c.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    c.close()


def _accept_all(listener):
    while True:
        try:
            c, _ = listener.accept()
        except OSError:
            return
        threading.Thread(target=_answer_two_questions, args=(c, listener.getsockname()[1]), daemon=True).start()


def test_a_node_that_dies_in_the_middle_is_named():
    with socket.create_server(("127.0.0.1", servers.free_port())) as listener:
        threading.Thread(target=_accept_all, args=(listener,), daemon=True).start()
        port = listener.getsockname()[1]
        assert "127.0.0.1:%d: lost the connection: " % port in tool("plan", "127.0.0.1:%d" % port, code=1)


def test_run_gives_a_master_its_new_slot_before_taking_its_last(cluster, tmp_path):
    ids = [c.cmd("CLUSTER", "MYID").decode() for c in cluster.connections]
    ports, plan = [s.port for s in cluster.nodes], tmp_path / "plan"

    def run(moves, code=0):
        lines = [f"move {slot} {ids[source]} {ids[target]}\n" for slot, source, target in moves]
        plan.write_text(f"ouro-slots plan 1\nseed 127.0.0.1 {ports[0]}\n" + "".join(lines))
        return tool("run", plan, code=code)

    for c in cluster.connections:
        assert c.cmd("CLUSTER", "DELSLOTSRANGE", 1, 10921) == b"OK"
    assert cluster.connections[1].cmd("CLUSTER", "ADDSLOTS", 1) == b"OK"
    assert cluster.connections[2].cmd("CLUSTER", "ADDSLOTSRANGE", 2, 10921) == b"OK"
    wait_until(cluster.agreed, 30)
    assert "last slot" in run([(0, 0, 1), (1, 1, 0)], code=1)
    run([(0, 0, 1), (1, 1, 2), (2, 2, 0)])
    owners = wait_until(cluster.agreed)
    assert [owners[slot] for slot in range(3)] == [ports[1], ports[2], ports[0]]
