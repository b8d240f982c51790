"""A machine that slept: whatever was to end meanwhile has ended, and a master asks the others before it executes anything.
`suspend.c` makes a program believe that its machine was suspended."""

import mmap
import os
import shutil
import signal
import struct
import subprocess

import pytest

from cluster import REDIS_CLI, Cluster, key_slot
from harness import encode, wait_until

HERE = os.path.dirname(os.path.abspath(__file__))
pytestmark = pytest.mark.ouro_only      # a genuine server reads other clocks


class Machine:
    """The machine of the programs that get its `env`; sleep(seconds) takes no time here."""

    def __init__(self, library, path):
        with open(path, "wb") as f:
            f.write(bytes(8))
        with open(path, "r+b") as f:
            self.slept = mmap.mmap(f.fileno(), 8)
        asan = os.environ.get("ASAN_OPTIONS", "")
        self.env = {"LD_PRELOAD": library, "SLEPT": path, "ASAN_OPTIONS": asan + ":verify_asan_link_order=0"}

    def sleep(self, seconds):
        before, = struct.unpack("q", self.slept[:8])
        self.slept[:8] = struct.pack("q", before + seconds * 10 ** 9)


@pytest.fixture
def machine(tmp_path):
    compiler = os.environ.get("CC", "cc").split()
    if shutil.which(compiler[0]) is None:
        pytest.skip("no C compiler")
    library = str(tmp_path / "suspend.so")
    subprocess.run([*compiler, "-std=gnu17", "-Wall", "-Wextra", "-Werror", "-O1", "-shared", "-fPIC",
                    os.path.join(HERE, "suspend.c"), "-o", library], check=True)
    return Machine(library, str(tmp_path / "slept"))


def test_a_pause_ends_while_the_machine_sleeps(start, machine):
    server = start(env=machine.env)
    with server.raw() as c:
        assert c.cmd("CLIENT", "PAUSE", 900000) == b"OK"
        c.send(encode(["PING"]))
        c.quiet()
        machine.sleep(950)
        assert c.read() == b"PONG"


def test_a_sentinel_that_slept_does_not_judge_by_old_signs_of_life(start, machine):
    sentinel = start(["--sentinel"], conf="port {port}\nbind 127.0.0.1\ndir {dir}\n", plain_args=True, env=machine.env)
    assert sentinel.info("sentinel")["sentinel_tilt"] == "0"

    def sleeps_and_notices():       # not if it has just started
        machine.sleep(60)
        return sentinel.info("sentinel")["sentinel_tilt"] == "1"
    wait_until(sleeps_and_notices, what="tilt")


@pytest.mark.skipif(not REDIS_CLI, reason="no redis-cli")
def test_a_master_that_slept_acknowledges_nothing_before_the_majority_answers(machine):
    with Cluster(3) as c:
        sleeper = c.add()       # of a machine of its own
        sleeper.stop()
        sleeper.env.update(machine.env)
        sleeper.start()
        c.create()
        slot = int(sleeper.me()["slots"][0].split("-")[0])
        key = next("k%d" % i for i in range(100000) if key_slot("k%d" % i) == slot)
        with sleeper.raw() as client:
            assert client.cmd("SET", key, 1) == b"OK"
            for n in c.nodes[:3]:
                n.send_signal(signal.SIGSTOP)
            machine.sleep(60)
            client.send(encode(["SET", key, 2]))
            client.quiet(0.3)
            for n in c.nodes[:3]:
                n.send_signal(signal.SIGCONT)
            assert client.read() == b"OK"
        assert "Process stalled for 60" in sleeper.log()
