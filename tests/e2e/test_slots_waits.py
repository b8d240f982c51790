"""--wait limits silence, not work. A proxy stands in for a server that is slow, and for one that is stuck."""

import contextlib
import itertools
import re

import pytest

from harness import encode, pass_time
from migration_harness import Tap, shut
from slots_tool import slots
from transfer_harness import address, make_fixture, write  # noqa: F401

pytestmark = pytest.mark.ouro_only
WAIT = 1
STEP = 0.1   # A simulated load takes at least this long for each INFO.
STEPS = 15


class Slowed(Tap):
    """Rejects `command` with `error` and overrides fields of INFO, from the first such command until `steps` has ended.
    Each INFO takes the next dictionary of fields from `steps`. Without an error, the command runs."""

    def __init__(self, target, command, error, steps, step=STEP):
        self.command, self.error, self.steps, self.step = command.encode().split(), error, iter(steps), step
        self.attempts, self.has_ended, self.too_early = 0, False, []
        super().__init__(target)
        self.address = "127.0.0.1:%d" % self.port

    def rewrite(self, words):
        if self.has_ended:
            return words
        if words[:len(self.command)] == self.command:
            self.attempts += 1
            return ["EVAL", "return {err = ARGV[1]}", 0, self.error] if self.error else words
        if self.attempts and words[0] == b"RESTORE":
            self.too_early.append(words[1])
        if not self.attempts or words[0] != b"INFO":
            return words
        pass_time(self.step)
        fields = next(self.steps, None)
        self.has_ended = fields is None
        info = self.target.cmd(*words).decode()
        for name, value in (fields or {}).items():
            info = re.sub(r"(?m)^%s:.*\n" % name, "", info) + "%s:%s\r\n" % (name, value)
        return ["ECHO", info]

    def pump(self, source, sink):
        with contextlib.suppress(OSError), source.makefile("rb") as stream:
            while source.getsockname()[1] == self.port and (header := stream.readline()):
                count = int(header[1:]) if header.startswith(b"*") else 0
                words = [stream.read(int(stream.readline()[1:]) + 2)[:-2] for _ in range(count)]
                sink.sendall(encode(self.rewrite(words)) if words else header)
            while chunk := stream.read1():
                sink.sendall(chunk)
        shut([source, sink])
        source.close()


def load(steps=STEPS):
    return [{"loading": 1, "loading_loaded_bytes": 1000 * (i + 1)} for i in range(steps)]


@pytest.fixture
def saved(make, tmp_path):
    """A standalone server, and a backup of the key that it had."""
    server = make(0, "--maxmemory", "1gb")
    write(server, [("RPUSH", "list", "saved")])
    slots("backup", address(server), tmp_path / "backup")
    write(server, [("DEL", "list")])
    return server.nodes[0], tmp_path / "backup"


@pytest.mark.parametrize("is_stuck", [False, True], ids=["advances", "stuck"])
def test_a_command_waits_for_a_replica_while_its_load_advances(make, is_stuck):
    cluster = make(1, replicas=1)
    replica = next(node for node in cluster.nodes if not node.is_master())
    master = next(node for node in cluster.nodes if node.is_master())
    assert replica.cmd("ACL", "SETUSER", "former") == b"OK"
    steps = load(1) * 100 if is_stuck else load()
    with Slowed(replica, "ACL DELUSER", "LOADING the dataset", steps) as proxy:
        proxy.announce(cluster)
        said = slots("acl", master.address, "sync", "--force", "--wait", WAIT, code=int(is_stuck))
    assert ("LOADING" in said and not proxy.has_ended) if is_stuck else replica.cmd("ACL", "USERS") == [b"default"]


@pytest.mark.parametrize("is_stuck", [False, True], ids=["advances", "stuck"])
def test_a_restore_waits_for_freed_memory_while_it_shrinks(saved, is_stuck):
    node, backup = saved
    assert node.cmd("RPUSH", "list", "newer") == 1
    used = [9_000_000] * 100 if is_stuck else range(9_000_000, 0, -9_000_000 // STEPS)
    steps = [{"lazyfree_pending_objects": 1, "used_memory": n} for n in used]
    with Slowed(node, "UNLINK list", None, steps) as proxy:
        slots("restore", backup, proxy.address, "--flush", "--match", "list", "--wait", WAIT)
    assert proxy.attempts and bool(proxy.too_early) == is_stuck
    assert node.cmd("LRANGE", "list", 0, -1) == [b"saved"]


def test_a_load_does_not_use_up_the_retries_of_a_restore(saved):
    """After the load, the master rejects the key once more, as it would until its replica has returned."""
    node, backup = saved
    with Slowed(node, "RESTORE list", "NOREPLICAS not yet", [*load(), {}]) as proxy:
        slots("restore", backup, proxy.address, "--wait", WAIT)
    assert proxy.attempts > 1 and node.cmd("LRANGE", "list", 0, -1) == [b"saved"]


def test_slow_answers_do_not_prolong_the_retries_of_a_restore(saved):
    node, backup = saved
    with Slowed(node, "RESTORE list", "NOREPLICAS not yet", itertools.repeat({}), step=WAIT / 2) as proxy:
        assert "gave up after" in slots("restore", backup, proxy.address, "--wait", WAIT, code=1)
    assert proxy.attempts <= 3
