"""A wall clock that somebody sets while the server runs (`clock_step.c`): the age of a replica's data does not depend on it."""

import mmap
import os
import shutil
import struct
import subprocess
import time

import pytest

from harness import pass_time
from replication_harness import FAST, caught_up, of_master

HERE = os.path.dirname(os.path.abspath(__file__))
pytestmark = pytest.mark.ouro_only


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    compiler = os.environ.get("CC", "cc")
    if shutil.which(compiler.split()[0]) is None:
        pytest.skip("no C compiler")
    path = str(tmp_path_factory.mktemp("clock") / "clock_step.so")
    subprocess.run([*compiler.split(), "-std=gnu17", "-D_GNU_SOURCE", "-Wall", "-Wextra", "-Werror", "-O1", "-shared", "-fPIC",
                    os.path.join(HERE, "clock_step.c"), "-o", path], check=True)
    return path


@pytest.mark.parametrize("whose, seconds", [("replica", 10), ("replica", -10), ("master", 10), ("master", -10)])
def test_a_clock_that_is_set_makes_no_data_old(start, library, tmp_path, whose, seconds):
    path = tmp_path / "step"
    path.write_bytes(bytes(8))
    asan = os.environ.get("ASAN_OPTIONS", "")
    env = {"LD_PRELOAD": library, "CLOCK_STEP": str(path), "ASAN_OPTIONS": asan + ":verify_asan_link_order=0"}
    master = start(FAST, env=env if whose == "master" else None)
    replica = start(of_master(master.port) + ["--replica-max-staleness-ms", "2000"], env=env if whose == "replica" else None)
    master.redis().set("n", 0)
    caught_up(master, replica)
    with open(path, "r+b") as f:
        mmap.mmap(f.fileno(), 8)[0:8] = struct.pack("q", seconds * 10**9)
    with master.raw() as m, replica.raw() as r:
        stepped = (replica if whose == "replica" else master).redis().time()[0] - time.time()
        assert abs(stepped - seconds) < 2, "the clock was not set"
        for i in range(1, 30):               # writes go on
            assert m.cmd("SET", "n", i) == b"OK"
            pass_time(0.01)
            assert int(r.cmd("GET", "n")) >= 0, "the read was refused"
            assert int(replica.info("replication")["slave_lag_ms"]) < 2000
