"""Runs ouro-slots against the clusters of cluster.py."""

import json
import os
import pathlib
import select
import subprocess
import tempfile

import harness
from cluster import Node, key_slot

TOOL = os.environ.get("OURO_SLOTS") or os.path.join(os.path.dirname(harness.BINARY), "ouro-slots")
UNDO = tempfile.TemporaryDirectory(prefix="ouro-undo-")


def away_from_sources(args, options):
    """--flush saves its target in the working directory."""
    return {"cwd": UNDO.name, **options} if "--flush" in args else options


def slots(*args, code=0, **options):
    """Returns stdout followed by stderr."""
    done = subprocess.run([TOOL, *map(str, args)], capture_output=True, text=True, timeout=180, check=False,
                          **away_from_sources(args, options))
    harness.check_exit_code(done.returncode, code, "%s\n%s%s" % (args, done.stdout[-3000:], done.stderr[-3000:]))
    return done.stdout + done.stderr


def slots_json(*args, code=0):
    """Returns the objects that --json prints. The last one is the result."""
    return [json.loads(line) for line in slots(*args, "--json", code=code).splitlines()
            if not line.startswith("ouro-slots: ")]


def background(*args, **options):
    """The tool gets the default signal handling, even if the tests run under nohup or as a background job."""
    return subprocess.Popen(["env", "--default-signal=HUP,INT", TOOL, *map(str, args)], stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT, text=True, **away_from_sources(args, options))


class HostNode(Node):
    def __init__(self, host, args):
        self.ip = "127.0.0.%d" % (11 + host)
        super().__init__(args=["--bind", "127.0.0.1", self.ip, "--bind-source-addr", self.ip, "--protected-mode", "no",
                               "--cluster-announce-ip", self.ip, *args])

    @property
    def address(self):
        return "%s:%d" % (self.ip, self.port)


def start_on(cluster, *hosts, args=()):
    nodes = [HostNode(host, args) for host in hosts]
    cluster.nodes += nodes
    return [node.start() for node in nodes]


def form(cluster, replicas, *options):
    slots("create", *[n.address for n in cluster.nodes], "--replicas", replicas, *options)
    return cluster


def fill(cluster, tags=60, keys=10, size=100):
    """Writes the keys of each tag to one slot, and returns all keys with their values."""
    data = {}
    with cluster.client() as client:
        for tag in range(tags):
            part = {"{t%d}%d" % (tag, k): (b"%d:%d:" % (tag, k)).ljust(size, b"x") for k in range(keys)}
            assert client.cmd("MSET", *[word for pair in part.items() for word in pair]) == b"OK"
            data.update(part)
    return data


def check(cluster, data):
    by_slot = {}
    for key in data:
        by_slot.setdefault(key_slot(key), []).append(key)
    with cluster.client() as client:
        for keys in by_slot.values():
            assert client.cmd("MGET", *keys) == [data[key] for key in keys]


def roll_with(restart, address, *args, code=0, blocking=False):
    """Runs `roll` with a command that makes this process call restart(host, port, ID, role), and returns the output.
    With `blocking`, the command returns only when that call has returned."""
    with tempfile.TemporaryDirectory() as directory:
        path = os.path.join(directory, "requests")
        os.mkfifo(path)
        command = 'echo "$OURO_HOST,$OURO_PORT,$OURO_ID,$OURO_ROLE" > ' + path
        if blocking:
            command += "; until [ -e {0}/$OURO_PORT ] || [ ! -d {0} ]; do sleep 0.05; done".format(directory)
        with open(path, "r+b", 0) as requests, background("roll", address, "--exec", command, "--wait", 60, *args) as tool:
            while tool.poll() is None:
                if select.select([requests], [], [], 0.05)[0]:
                    host, port, *rest = requests.readline().decode().strip().split(",")
                    restart(host, port, *rest)
                    pathlib.Path(directory, port).touch()
            said = tool.stdout.read()
    harness.check_exit_code(tool.returncode, code, said)
    return said


def roll(cluster, *args, code=0, before_restart=None):
    """Restarts the nodes with SIGTERM, as systemd would. Returns the output, and for each restart the node and whether
    it was a master."""
    restarts = []

    def restart(host, port, name, _):
        node = cluster.by_port(int(port))
        assert (host, name) == (node.address.split(":")[0], node.id())
        restarts.append((node, node.is_master()))
        if before_restart:
            before_restart(node)
        node.stop()
        node.start()
    return roll_with(restart, cluster.nodes[0].address, *args, code=code), restarts
