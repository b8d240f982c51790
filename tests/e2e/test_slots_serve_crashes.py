"""The nodes of ouro-slots serve fail like one server: a power failure splits no transaction, and a crash undoes no change."""

import contextlib
import fcntl
import os
import pathlib
import random
import signal
import struct
import subprocess
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from guide import answers, ask
from harness import BINARY, Closed, Raw, die_with_parent, encode, wait_until
from lossy_disk import lossy, lossy_library   # noqa: F401 (fixtures)
from slots_tool import TOOL
from stalled_disk import stalled_disk
from test_slots_demo import listens
from test_slots_serve import crash_and_await, layout, port, serving   # noqa: F401 (fixtures)
from test_suspend import machine   # noqa: F401 (fixtures)

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]

EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2
FAILURES = int(os.environ.get("OURO_RANDOM_RUNS", 3))
ACCOUNTS = ["a", "b", "c"]      # Each is on another shard.
TRANSFER = "redis.call('DECRBY', KEYS[1], 5) redis.call('INCRBY', KEYS[2], 5)"


def succeeds(*command):
    return subprocess.run(list(map(str, command)), capture_output=True, check=False).returncode == 0


class Disk:
    """An ext4 file system whose power can fail."""

    def __init__(self, folder):
        self.image, self.path, self.boot_id = folder / "image", folder / "disk", folder / "boot_id"
        self.path.mkdir()
        self.boot_id.write_text(f"{uuid.uuid4()}\n")
        with open(self.image, "wb") as image:
            image.truncate(256 << 20)

    def mount(self):
        return succeeds("mount", "-o", "loop,noinit_itable", self.image, self.path)

    def on_this_boot(self):
        return ["unshare", "--mount", "--propagation", "private", "sh", "-c",
                'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"', str(self.boot_id)]

    def cut_power(self):
        with open(self.path / "syslog", "a") as log:    # Another program's fsync commits the sizes of all files.
            print("The power is about to fail.", file=log, flush=True)
            os.fsync(log.fileno())
            fcntl.ioctl(log, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))

    def reboot(self, new_boot_id):
        wait_until(lambda: succeeds("umount", self.path), 60)
        # Another test's mount namespace can keep the failed file system alive, and mounting the same file would reuse it.
        subprocess.run(["cp", "--sparse=always", self.image, f"{self.image}.new"], check=True)
        os.replace(f"{self.image}.new", self.image)
        wait_until(self.mount, 60)
        if new_boot_id:
            self.boot_id.write_text(f"{uuid.uuid4()}\n")


@pytest.fixture
def disk(tmp_path):
    disk = Disk(tmp_path)
    if not (succeeds("mkfs.ext4", "-q", "-b4096", "-Elazy_journal_init=1,nodiscard", disk.image) and disk.mount()):
        pytest.skip("no file system can be mounted here")
    yield disk
    succeeds("umount", "-l", disk.path)


def signal_all(tool, nodes, signo):
    """The nodes come first, because the death of the tool makes them shut down."""
    for node in nodes:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(node["pid"], signo)
    os.kill(tool.pid, signo)
    if signo == signal.SIGKILL:     # The kernel closes the sockets of a killed process with io_uring a little later.
        wait_until(lambda: not any(listens(node["port"]) for node in nodes), 60)


def transfer_until_closed(gateway, seed):
    dice = random.Random(seed)
    with contextlib.suppress(ConnectionError, Closed), Raw(("127.0.0.1", gateway)) as c:
        while True:
            source, target = dice.sample(ACCOUNTS, 2)
            if dice.random() < 0.5:
                c.cmd("EVAL", TRANSFER, 2, source, target)
            else:
                c.send(b"".join(map(encode, [["MULTI"], ["DECRBY", source, 5], ["INCRBY", target, 5], ["EXEC"]])))
                for _ in range(4):
                    c.read()
            c.cmd("LMOVE", f"{{{source}}}jobs", f"{{{target}}}jobs", "LEFT", "RIGHT")


def check_totals(gateway):
    assert sum(map(int, ask(gateway, "MGET", *ACCOUNTS))) == 0
    with Raw(("127.0.0.1", gateway)) as c:
        c.cmd("MULTI")
        for account in ACCOUNTS:
            c.cmd("LRANGE", f"{{{account}}}jobs", 0, -1)
        assert sorted(int(job) for jobs in c.cmd("EXEC") for job in jobs) == list(range(300))


@pytest.mark.parametrize("options", ["", "--shards 1 --gateways 2", "--gateways 1"])
def test_a_power_failure_splits_no_transaction_and_loses_nothing_that_was_confirmed(disk, port, options):   # noqa: F811
    dice = random.Random(int(os.environ.get("OURO_RANDOM_SEED", 20261231)))
    for failure in range(FAILURES + 1):
        with ThreadPoolExecutor(4) as pool, \
                serving(disk.path, "serve", "data", *layout(port), *options.split(), launcher=disk.on_this_boot()) as (tool, nodes):
            if failure == 0:
                ask(port, "MSET", "a", 0, "b", 0, "c", 0, "confirmed", -1)
                for i, account in enumerate(ACCOUNTS):
                    ask(port, "RPUSH", f"{{{account}}}jobs", *range(100 * i, 100 * i + 100))
            check_totals(port)
            assert int(ask(port, "GET", "confirmed")) == failure - 1
            if failure == FAILURES:
                break
            for seed in range(4):
                pool.submit(transfer_until_closed, port, seed)
            time.sleep(dice.uniform(0.2, 1.2))
            with Raw(("127.0.0.1", port)) as c:     # This also makes the shards sync at different times.
                c.cmd("SET", "confirmed", failure)
                assert c.cmd("WAITAOF", 1, 0, 0) == [1, 0]
            time.sleep(dice.uniform(0, 0.3))
            if failure % 2:
                rewriter = dice.choice(nodes)["port"]
                ask(rewriter, "BGREWRITEAOF")
                wait_until(lambda: dice.random() < 0.1 or b"aof_rewrite_in_progress:0" in ask(rewriter, "INFO"))
            signal_all(tool, nodes, signal.SIGSTOP)
            disk.cut_power()
            signal_all(tool, nodes, signal.SIGKILL)
        disk.reboot(new_boot_id=failure != 2)


@pytest.mark.parametrize("adopted", [False, True])
def test_a_power_failure_after_the_supervisor_was_killed_splits_no_transaction(disk, port, adopted):   # noqa: F811
    """One shard of the transaction reaches the disk, and the other one has no reason of its own to sync."""
    (disk.path / "conf").write_text("appendfsync no\n")
    data, command = disk.path / "data/nodes", ["serve", "data", "--config", "conf", *layout(port), "--gateways", 1]
    with contextlib.ExitStack() as stack:
        tool, nodes = stack.enter_context(serving(disk.path, *command, launcher=disk.on_this_boot()))
        await_checkpoint(port)
        tool.kill()
        wait_until(lambda: not (data / "checkpoint").exists(), 60)
        if adopted:
            tool, _ = stack.enter_context(serving(disk.path, *command, launcher=disk.on_this_boot()))
            wait_until((data / "checkpoint").exists, 60)
        assert ask(port, "MSET", "b", 2, "c", 2) == b"OK"
        wait_until(lambda: not any(ask(node["port"], "CLUSTER", "TRANSACTIONS") for node in nodes[:2]))
        with open(next(data.glob(f"{port + 1}/appendonlydir/*.incr.aof"))) as file:
            os.fsync(file.fileno())
        disk.cut_power()
        signal_all(tool, nodes, signal.SIGKILL)
    disk.reboot(new_boot_id=True)
    with serving(disk.path, *command, launcher=disk.on_this_boot()):
        assert ask(port, "MGET", "a", "b", "c") in [[b"1", b"2", b"2"], *[[b"1", b"1", None]] * adopted]


@pytest.mark.parametrize("promise", ["always", "stop"])
def test_a_power_failure_undoes_no_write_that_a_node_has_synced_itself(disk, port, promise):   # noqa: F811
    with serving(disk.path, "serve", "data", *layout(port), launcher=disk.on_this_boot()) as (tool, nodes):
        with Raw(("127.0.0.1", nodes[0]["port"])) as c:
            wait_until(lambda: c.cmd("SET", "b", "old") == b"OK")
            assert c.cmd("WAITAOF", 1, 0, 0) == [1, 0]
            tool.send_signal(signal.SIGSTOP)
            if promise == "always":
                c.cmd("CONFIG", "SET", "appendfsync", "always")
            c.cmd("SET", "b", "new")
        if promise == "stop":
            tool.kill()
            wait_until(lambda: not any(listens(node["port"]) for node in nodes))
            tool.stderr.read()
        disk.cut_power()
        if promise == "always":
            signal_all(tool, nodes, signal.SIGKILL)
    disk.reboot(new_boot_id=True)
    with serving(disk.path, "serve", "data", "-p", port, launcher=disk.on_this_boot()):
        assert ask(port, "GET", "b") == b"new"


@pytest.mark.parametrize("event", ["start", "shutdown before", "shutdown after"])
def test_a_power_failure_splits_no_transaction_while_there_is_no_checkpoint(disk, port, event):   # noqa: F811
    """One shard of a transaction reaches the disk, and the other one has no reason of its own to sync."""
    (disk.path / "conf").write_text("appendfsync no\n")
    data, launcher = disk.path / "data/nodes", disk.on_this_boot()
    if event == "start":
        with serving(disk.path, "serve", "data", *layout(port)):
            pass
        (data / "checkpoint.new").mkdir()       # The first checkpoint is never saved.
    with serving(disk.path, "serve", "data", "--config", "conf", *layout(port), launcher=launcher) as (tool, nodes):
        def shut_down_the_third_node():
            os.kill(nodes[2]["pid"], signal.SIGTERM)
            wait_until(lambda: not listens(nodes[2]["port"]), 60)

        def write_two_shards():
            with contextlib.suppress(ConnectionError, Closed):      # An exiting node may still have the shared port.
                return ask(port, "MSET", "b", 1, "c", 1) == b"OK"
        tool.send_signal(signal.SIGSTOP)
        if event == "shutdown before":
            shut_down_the_third_node()
        wait_until(write_two_shards)
        wait_until(lambda: not any(ask(node["port"], "CLUSTER", "TRANSACTIONS") for node in nodes[:2]))
        if event == "shutdown after":
            shut_down_the_third_node()
        with open(next(data.glob(f"{port + 1}/appendonlydir/*.incr.aof"))) as file:
            os.fsync(file.fileno())
        disk.cut_power()
        signal_all(tool, nodes, signal.SIGKILL)
    disk.reboot(new_boot_id=True)
    with serving(disk.path, "serve", "data", "-p", port, launcher=launcher):
        assert ask(port, "MGET", "b", "c") == [b"1", b"1"]


def test_killing_all_processes_loses_no_write(tmp_path, port):   # noqa: F811
    with serving(tmp_path, "serve", "data", *layout(port)) as (tool, nodes), Raw(("127.0.0.1", port)) as c:
        assert [c.cmd("MSET", "a", 1, "b", 1), c.cmd("WAITAOF", 1, 0, 0)] == [b"OK", [1, 0]]
        tool.send_signal(signal.SIGSTOP)
        assert c.cmd("MSET", "a", 2, "b", 2) == b"OK"
        signal_all(tool, nodes, signal.SIGKILL)
    with serving(tmp_path, "serve", "data", "-p", port):
        assert ask(port, "MGET", "a", "b") == [b"2", b"2"]


@pytest.mark.parametrize("then", ["copied later", "used without serve", "replaced"])
def test_a_checkpoint_applies_only_to_the_files_that_it_was_saved_for(tmp_path, port, then):   # noqa: F811
    with serving(tmp_path, "serve", "data", *layout(port), "--shards", 1) as (tool, nodes), Raw(("127.0.0.1", port)) as c:
        assert [c.cmd("SET", "b", "synced"), c.cmd("WAITAOF", 1, 0, 0)] == [b"OK", [1, 0]]
        tool.send_signal(signal.SIGSTOP)
        assert c.cmd("SET", "b", "unsynced") == b"OK"
        signal_all(tool, nodes, signal.SIGKILL)
    (tmp_path / "data/nodes/checkpoint.unsynced").unlink()      # The next start assumes a power failure.
    node = tmp_path / f"data/nodes/{port + 1}"
    file, = node.glob("appendonlydir/*.incr.aof")
    if then == "copied later":
        os.utime(file, (time.time() + 86400,) * 2)
    elif then == "replaced":
        file.write_bytes(encode(["SET", "b", "x" * 1000]) + encode(["SET", "b", then]))
    else:   # This is also what the releases without checkpoints do.
        with subprocess.Popen([BINARY, "serve.conf"], cwd=node, preexec_fn=die_with_parent) as server:
            try:
                wait_until(lambda: answers(port + 1) and ask(port + 1, "SET", "b", then) == b"OK", 60)
            finally:
                server.terminate()
    with serving(tmp_path, "serve", "data", "-p", port):
        assert ask(port, "GET", "b").decode() == ("synced" if then == "copied later" else then)


def test_waitaof_waits_for_a_rewrite_after_the_supervisor_has_seen_a_sync_fail(tmp_path, port, lossy):   # noqa: F811
    """The kernel reports a failed write only once, so the next fsync succeeds although the data is lost."""
    (tmp_path / "run").mkdir()
    (tmp_path / "conf").write_text("appendfsync no\n")
    with serving(tmp_path / "run", "serve", "data", "--config", "../conf", "-p", port, "--node-port", port + 1, "--shards", 1,
                 env=os.environ | lossy.env), Raw(("127.0.0.1", port + 1)) as c:
        wait_until(lambda: c.cmd("SET", "b", 1) == b"OK")
        assert [c.cmd("WAITAOF", 1, 0, 0), c.cmd("SET", "b", 2)] == [[1, 0], b"OK"]
        lossy.fail(once=True)
        assert c.cmd("WAITAOF", 1, 0, 0) == [1, 0]
        assert b"aof_rewrites:1" in c.cmd("INFO", "persistence")


@pytest.fixture
def stalled(tmp_path, port, machine):   # noqa: F811
    """Yields a stopped supervisor, its nodes and their disk. The first node has a write that no checkpoint includes."""
    board, env = stalled_disk(tmp_path)
    env = os.environ | env | machine.env | {"LD_PRELOAD": f"{env['LD_PRELOAD']} {machine.env['LD_PRELOAD']}"}
    (tmp_path / "conf").write_text("appendfsync no\ncluster-node-timeout 600000\n")
    with serving(tmp_path, "serve", "data", "--config", "conf", *layout(port), "--shards", 2, env=env) as (tool, nodes):
        await_checkpoint(port)
        tool.send_signal(signal.SIGSTOP)
        try:
            assert ask(nodes[0]["port"], "SET", "b", 2) == b"OK"
            yield tool, nodes, board
        finally:
            board.holds_fsync = False
            tool.send_signal(signal.SIGCONT)


def await_checkpoint(gateway):
    with Raw(("127.0.0.1", gateway)) as c:
        assert [c.cmd("SET", "a", 1), c.cmd("SET", "b", 1), c.cmd("WAITAOF", 1, 0, 0)] == [b"OK", b"OK", [1, 0]]


def test_transactions_stop_waiting_for_the_disk_after_a_node_was_killed_during_a_withdrawal(stalled, port, machine):  # noqa: F811
    tool, nodes, board = stalled
    board.holds_fsync = True
    machine.sleep(45)
    wait_until(lambda: board.fsync_waits, 60)
    os.kill(nodes[0]["pid"], signal.SIGKILL)
    wait_until(lambda: not listens(nodes[0]["port"]), 60)
    board.holds_fsync = False
    tool.send_signal(signal.SIGCONT)
    assert any(b"ready again" in line for line in tool.stdout)
    await_checkpoint(port)
    board.holds_fsync = True
    assert ask(port, "MSET", "a", 3, "b", 3) == b"OK"


def test_a_late_supervisor_cannot_save_a_checkpoint_of_files_that_a_rewrite_has_deleted(stalled, tmp_path, machine):  # noqa: F811
    tool, nodes, board = stalled
    first, data = nodes[0]["port"], tmp_path / "data/nodes"
    old, = data.glob(f"{first}/appendonlydir/*.incr.aof")
    machine.sleep(45)
    wait_until(lambda: not (data / "checkpoint").exists(), 60)
    board.holds_fsync = True
    tool.send_signal(signal.SIGCONT)
    wait_until(lambda: board.fsync_waits, 60)       # The supervisor has read the end of the old file.
    tool.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, tool.pid, os.WSTOPPED)
    board.holds_fsync = False
    assert (data / "checkpoint.new").exists()
    ask(first, "BGREWRITEAOF")
    wait_until(lambda: not old.exists(), 60)
    assert not (data / "checkpoint.new").exists()


@pytest.mark.parametrize("place", ["config", "aclfile"])
def test_a_restarted_node_keeps_the_users_and_directives_of_the_others(tmp_path, port, place):   # noqa: F811
    user = "user app on >secret ~* +@all\n"
    (tmp_path / "users").write_text(user)
    (tmp_path / "conf").write_text("maxclients 70\n" + (user if place == "config" else f"aclfile {tmp_path}/users\n"))

    def settings(node):
        return ask(node["port"], "AUTH", "app", "secret") == b"OK", int(ask(node["port"], "CONFIG", "GET", "maxclients")[1])

    def change():
        assert [ask(port, "ACL", "DELUSER", "app"), ask(port, "CONFIG", "SET", "maxclients", 80)] == [1, b"OK"]

    with serving(tmp_path, "serve", "data", "--config", "conf", *layout(port)) as (tool, nodes):
        change()
        crash_and_await(tool, nodes[1])
        assert list(map(settings, nodes)) == [(False, 80)] * 3
    with serving(tmp_path, "serve", "data", "--config", "conf", "-p", port) as (_, nodes):
        assert list(map(settings, nodes)) == [(True, 70)] * 3
        change()
        assert ask(port, "CONFIG", "REWRITE") == b"OK" and (place == "config" or ask(port, "ACL", "SAVE") == b"OK")
    pathlib.Path(tmp_path / "data").rename(tmp_path / "moved")
    with serving(tmp_path, "serve", "moved", "--config", "conf", "-p", port + 11) as (_, nodes):
        assert list(map(settings, nodes)) == [(False, 80)] * 3 and answers(port + 11)
