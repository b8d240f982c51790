"""Clusters of servers: Ouro nodes and, beside them, nodes of Redis.

`Cluster` starts nodes with ports and bus ports of their own, forms them with redis-cli, and has what the tests ask again
and again: what a node thinks of the cluster, who owns a slot, a client that follows redirects.
"""

import os
import re
import shutil
import subprocess

import pytest

from harness import Error, Raw, Server, free_port, wait_until

REDIS_CLI = shutil.which("redis-cli")
REDIS_SERVER = shutil.which("redis-server")
VALKEY_SERVER = os.environ.get("VALKEY81")      # speaks the bus of 7.2
PEERS = [pytest.param(REDIS_SERVER, id="redis70", marks=pytest.mark.skipif(not REDIS_SERVER, reason="no redis-server")),
         pytest.param(VALKEY_SERVER, id="valkey81", marks=pytest.mark.skipif(not VALKEY_SERVER, reason="no VALKEY81"))]
NEWEST_PEERS = [pytest.param(os.environ.get(v), id=v.lower(), marks=pytest.mark.skipif(not os.environ.get(v), reason="no " + v))
                for v in ("REDIS86", "VALKEY91")]
NODE_TIMEOUT = 2000


def crc16(data):
    crc = 0
    for byte in data:
        crc ^= byte << 8
        for _ in range(8):
            crc = ((crc << 1) ^ 0x1021 if crc & 0x8000 else crc << 1) & 0xffff
    return crc


def key_slot(key):
    key = key if isinstance(key, bytes) else str(key).encode()
    tag = re.search(rb"\{([^}]+)\}", key[key.find(b"{"):]) if b"{" in key else None
    if tag and key[key.find(b"{") + 1:key.find(b"{") + 2] != b"}":
        key = tag.group(1)
    return crc16(key) % 16384


class Node(Server):
    """One node. program: another server than the one under test (redis-server). conf: the text of its config file."""

    def __init__(self, program=None, args=(), conf=None):
        super().__init__(conf=conf, args=["--cluster-enabled", "yes", "--cluster-port", "{bus_port}",
                               "--cluster-node-timeout", str(NODE_TIMEOUT),
                               "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "10mb",
                               *args])
        self.program = program
        self.bus_port = free_port()

    def argv(self):
        self.args = [a.replace("{bus_port}", str(self.bus_port)) for a in self.args]
        argv = super().argv()
        if self.program:
            argv[len(self.launcher)] = self.program
            if "--io-backend" in argv:
                at = argv.index("--io-backend")
                del argv[at:at + 2]
        return argv

    @property
    def address(self):
        return "127.0.0.1:%d" % self.port

    def cmd(self, *args):
        with self.raw() as c:
            return c.cmd(*args)

    def when_loaded(self, subcommand):
        """Returns the reply to a CLUSTER subcommand, or None while the node loads and would reject most others."""
        with self.raw() as c:
            text = c.cmd("CLUSTER", subcommand)
            return None if any(str(r).startswith("LOADING") for r in (text, c.cmd("CLUSTER", "KEYSLOT", "k"))) else text

    def cluster_info(self):
        """CLUSTER INFO. A node can begin to load at any time, because a master without slots becomes a replica."""
        text = self.when_loaded("INFO")
        if text is None:
            return {"cluster_state": "loading"}
        return dict(line.split(":", 1) for line in text.decode().split("\r\n") if ":" in line)

    def nodes(self):
        """CLUSTER NODES: id -> dictionary."""
        found, text = {}, self.when_loaded("NODES")
        if text is None:
            return found
        for line in text.decode().splitlines():
            w = line.split()
            address = re.match(r"(.*):(\d+)@(\d+)", w[1])
            found[w[0]] = {"id": w[0], "port": int(address.group(2)), "flags": w[2].split(","), "master": w[3],
                           "epoch": int(w[6]), "link": w[7], "slots": w[8:]}
        return found

    def id(self):
        return wait_until(lambda: self.when_loaded("MYID"), 30, what="the node has loaded its data").decode()

    def me(self):
        return wait_until(self.nodes, 30, what="the node has loaded its data")[self.id()]

    def is_master(self):
        return "master" in self.me()["flags"]

    def in_sync(self):
        """A replica, of the cluster too, with what its master has. INFO first: CLUSTER is refused while data are loaded."""
        return self.info("replication").get("master_link_status") == "up" and not self.is_master()


class Cluster:
    def __init__(self, n, program=None, args=(), conf=None):
        self.nodes = []
        self.leaving = set()         # ports of nodes that a client must ask no more
        try:
            for i in range(n):
                self.add(program[i] if isinstance(program, (list, tuple)) else program, args, conf)
        except BaseException:
            self.finish()
            raise

    def add(self, program=None, args=(), conf=None):
        node = Node(program, args, conf)
        self.nodes.append(node)
        node.start()
        return node

    def create(self, replicas=0, masters=None):
        args = [n.address for n in (masters or self.nodes)]
        out = self.cli("create", *args, "--cluster-replicas", str(replicas), "--cluster-yes")
        assert "All 16384 slots covered" in out, out
        self.wait_ok(nodes=masters)
        self.wait_map(masters)
        return self

    def create_pairs(self, masters):
        """The first `masters` nodes get the slots, each other one is the replica of the one `masters` before it."""
        self.create(masters=self.nodes[:masters])
        first = self.nodes[0]
        for node in self.nodes[masters:]:
            assert node.cmd("CLUSTER", "MEET", "127.0.0.1", first.port, first.bus_port) == b"OK"
        self.wait_ok()
        for node, master in zip(self.nodes[masters:], self.nodes):
            assert node.cmd("CLUSTER", "REPLICATE", master.id()) == b"OK"
        for node in self.nodes[masters:]:
            wait_until(node.in_sync, 30, what="the replica is in sync")
        self.wait_ok()
        self.wait_map()
        return self

    def master_of(self, replica):
        name = replica.me()["master"]
        return self.by_port(replica.nodes()[name]["port"])

    def replica_of(self, master):
        name = master.id()
        ports = wait_until(lambda: [x["port"] for x in master.nodes().values() if x["master"] == name], 30, what="a replica")
        return self.by_port(ports[0])

    def cli(self, command, *args, timeout=300, fails=False):
        """redis-cli --cluster COMMAND; its output. The exit code must be 0, or not with `fails`."""
        run = subprocess.run([REDIS_CLI, "--cluster", command, *map(str, args)], stdout=subprocess.PIPE,
                             stderr=subprocess.STDOUT, timeout=timeout, check=False, input=b"yes\n" * 10)
        out = re.sub(r"\x1b\[[0-9;]*m", "", run.stdout.decode("utf-8", "replace"))
        assert (run.returncode != 0) == fails, "redis-cli --cluster %s: %d\n%s" % (command, run.returncode, out[-6000:])
        return out

    def alive(self):
        return [n for n in self.nodes if n.alive()]

    def remove(self, node):
        """A node without slots leaves: it is reset, and says CLUSTERDOWN to a client that still asks it."""
        self.leaving.add(node.port)
        self.cli("del-node", self.nodes[0].address, node.id())

    def wait_ok(self, timeout=30, nodes=None):
        """Until all live nodes say that the cluster is ok and agree on who owns what and who follows whom (a master that
        has not heard yet of its replica does not hand over to it)."""
        def agreed():
            views, live = set(), nodes or self.alive()
            ports = {x.port for x in live}
            for n in live:
                if n.cluster_info()["cluster_state"] != "ok":
                    return False
                known = n.nodes().values()
                if not ports <= {x["port"] for x in known if "handshake" not in x["flags"]}:
                    return False
                views.add((tuple(sorted((x["id"], tuple(x["slots"])) for x in known
                                        if x["slots"] and not any(s.startswith("[") for s in x["slots"]))),
                           tuple(sorted((x["id"], x["master"]) for x in known if x["port"] in ports))))
            return len(views) == 1
        wait_until(agreed, timeout, 0.05, "cluster ok; %s" % [n.nodes() for n in self.alive()[:1]])

    def wait_map(self, nodes=None):
        """Waits until the nodes have an ownership map, unless one of them cannot use it."""
        def settled():
            infos = [n.cluster_info() for n in nodes or self.alive()]
            states = {info.get("cluster_ownership_map_status") for info in infos}
            # The status "no-cluster" lasts until the first cron run after a node has joined.
            return states == {"active"} or None in states or any(info["cluster_known_nodes"] == "1" for info in infos)
        wait_until(settled, 30, what="the nodes have an ownership map")

    def by_port(self, port):
        return next(n for n in self.nodes if n.port == port)

    def owner(self, slot):
        """The node that serves the slot, as the first live node sees it."""
        for x in self.alive()[0].nodes().values():
            for word in x["slots"]:
                first, _, last = word.partition("-")
                if not word.startswith("[") and int(first) <= slot <= int(last or first) and "fail" not in x["flags"]:
                    return self.by_port(x["port"])
        return None

    def client(self):
        return Follower(self)

    def finish(self):
        errors = []
        for n in self.nodes:
            try:
                n.finish()
            except AssertionError as e:
                errors.append(e)
        if errors:
            raise errors[0]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.finish()


class Follower:
    """A client that goes where it is sent."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.links = {}
        self.slots = {}
        self.redirects = 0

    def link(self, port):
        if port not in self.links:
            self.links[port] = Raw(("127.0.0.1", port))
        return self.links[port]

    def cmd(self, *args, key=None, tries=20):
        slot = key_slot(args[1] if key is None else key)
        port, asking = self.slots.get(slot), False
        if port is None or port in self.cluster.leaving:
            port = self.cluster.alive()[0].port
        for _ in range(tries):
            link = self.link(port)
            if asking:
                assert link.cmd("ASKING") == b"OK"
            reply = link.cmd(*args)
            asking = False
            if not isinstance(reply, Error):
                return reply
            word = reply.split()
            if word[0] in ("MOVED", "ASK"):
                self.redirects += 1
                port = int(word[2].rpartition(":")[2])
                asking = word[0] == "ASK"
                if not asking:
                    self.slots[slot] = port
            elif word[0] != "TRYAGAIN":
                return reply
        raise AssertionError("no answer after %d tries: %r" % (tries, reply))

    def close(self):
        for link in self.links.values():
            link.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
