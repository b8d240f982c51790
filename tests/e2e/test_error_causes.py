"""The table of tools/client/causes.c classifies the real errors of Ouro, Redis and Valkey."""

import ctypes
import os
import pathlib
import re
import shutil
import subprocess

import pytest

import releases
from harness import ROOT, Error, wait_until
from slots_tool import TOOL
from transfer_harness import make_fixture  # noqa: F401

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]
PEERS = {"redis": shutil.which("redis-server"), **{name.lower(): os.environ.get(name) for name in ("REDIS86", "VALKEY81", "VALKEY91")}}
SERVERS = [pytest.param(None, id="ouro"), releases.server(releases.LATEST),
           *(pytest.param(path, id=name, marks=pytest.mark.skipif(not path, reason="no " + name)) for name, path in PEERS.items())]


@pytest.fixture(scope="module", name="cause")
def cause_fixture(tmp_path_factory):
    source, library = pathlib.Path(ROOT, "tools/client/causes.c"), tmp_path_factory.mktemp("causes") / "causes.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-I", ROOT, source, "-o", library], check=True)
    names, cause_of = re.findall(r"(?m)^    CAUSE_(\w+),", source.with_suffix(".h").read_text()), ctypes.CDLL(str(library)).cause_of

    def cause(reply):
        assert isinstance(reply, Error), reply
        text = str(reply).encode()
        return names[cause_of(text, ctypes.c_size_t(len(text)))]
    return cause


@pytest.mark.parametrize("program", SERVERS)
def test_the_errors_of_a_server(make, cause, program):
    node = make(program=program).nodes[0]
    assert node.cmd("ACL", "SETUSER", "few", "on", "nopass", "~a", "+get") == node.cmd("XGROUP", "CREATE", "x", "g", "$", "MKSTREAM") == b"OK"
    with node.raw() as c:
        for expected, *command in [
                ("UNKNOWN_COMMAND", "NOTHING", "syntax error", "would weaken the data"), ("UNKNOWN_SUBCOMMAND", "CLIENT", "NOTHING"),
                ("SYNTAX", "SET", "a", "b", "c"), ("NO_TRANSACTION", "DISCARD"), ("NO_KEY", "RENAME", "a", "b"),
                ("NO_KEY", "XGROUP", "CREATECONSUMER", "x", "other", "c"), ("NO_LIBRARY", "FUNCTION", "DELETE", "none"),
                ("NO_CONFIG_FILE", "CONFIG", "REWRITE"), ("NO_ACL_FILE", "ACL", "SAVE"), ("NOT_A_CLUSTER", "CLUSTER", "NODES"),
                ("OTHER", "GET"), ("OTHER", "CONFIG", "SET", "already not found NOPERM", "1")]:
            assert cause(reply := c.cmd(*command)) == expected, reply
        assert c.cmd("CONFIG", "SET", "maxclients", 1) == b"OK"
        with node.raw() as refused:
            assert cause(refused.cmd("PING")) == "TOO_MANY_CLIENTS"
        assert c.cmd("CONFIG", "SET", "maxclients", 100) == c.cmd("AUTH", "few", "x") == b"OK"
        assert cause(c.cmd("SET", "a", 1)) == "COMMAND_FORBIDDEN" != cause(c.cmd("GET", "to run"))


@pytest.mark.parametrize("program", SERVERS)
def test_the_errors_of_a_cluster(make, cause, program):
    cluster = make(1, replicas=1, program=program)
    master, replica = sorted(cluster.nodes, key=lambda node: not node.is_master())
    wait_until(replica.in_sync, 60)
    for expected, node, *words in [("UNKNOWN_NODE", master, "FORGET", "f" * 40), ("SLOT_ASSIGNED", master, "ADDSLOTSRANGE", 0, 1),
                                   ("NEEDS_REPLICA", master, "FAILOVER", "TAKEOVER"), ("NEEDS_MASTER", replica, "SETSLOT", 0, "NODE", master.id())]:
        assert cause(reply := node.cmd("CLUSTER", *words)) == expected, reply


@pytest.mark.parametrize("program", [server for server in SERVERS if server.id in ("ouro", releases.LATEST, "valkey91")])
def test_the_errors_of_an_atomic_migration(make, cause, program):
    cluster = make(2, program=program)
    source = cluster.owner(0)
    target = next(node for node in cluster.nodes if node is not source)
    migrate = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id())
    assert source.cmd("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong") == b"OK"
    with source.raw() as c:
        assert cause(c.atomically(migrate, migrate)[1]) == "MIGRATION_NOT_READY"

    def message():
        job = source.cmd("CLUSTER", "GETSLOTMIGRATIONS")[0]
        return dict(zip(job[::2], job[1::2]))[b"message"]
    assert cause(Error(wait_until(message, 60).decode())) == "MIGRATION_DENIED"


def test_a_migration_is_retried_while_a_strong_shard_is_being_founded(start, cause):
    with start(["--cluster-enabled", "yes", "--strong", "yes"]).raw() as c:
        assert c.cmd("CLUSTER", "ADDSLOTS", 0) == b"OK"
        reply = c.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", "f" * 40)
        assert cause(reply) == "MIGRATION_NOT_READY", reply
