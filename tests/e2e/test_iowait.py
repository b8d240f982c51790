"""A process that waits for the network in io_uring does not count as waiting for the disk, with and without the flag of
Linux 6.15. Each process gets a cgroup of its own, whose I/O pressure does not depend on the rest of the machine."""

import os
import re
import socket
import subprocess
import time
from pathlib import Path

import pytest

from harness import BACKEND, BINARY, encode, pass_time, preload, wait_until
from procfs import open_files

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(BACKEND == "epoll", reason="epoll is forced by the environment")]


@pytest.fixture(scope="module", params=["this kernel", "before 6.15"])
def kernel(request, tmp_path_factory):
    return preload("old_uring", tmp_path_factory.mktemp("uring")) if request.param == "before 6.15" else {}


@pytest.fixture
def server(start, kernel):
    started = start(env=kernel)
    if started.info("server")["io_backend"] != "io_uring":
        assert start().info("server")["io_backend"] != "io_uring", started.log()
        pytest.skip("io_uring is forbidden here")
    return started


@pytest.fixture
def cgroup():
    mounts = re.findall(r"^\S+ (\S+) cgroup2 ", Path("/proc/mounts").read_text(), re.M)
    own = re.findall(r"^0::/(.*)", Path("/proc/self/cgroup").read_text(), re.M)
    if not (mounts and own and os.access(Path(mounts[0], own[0]), os.W_OK) and os.path.exists("/proc/pressure/io")):
        pytest.skip("the test needs a writable cgroup v2 hierarchy and pressure stall information")
    group = Path(mounts[0], own[0], f"ouro-iowait-{os.getpid()}")
    group.mkdir()
    yield group
    for pid in (group / "cgroup.procs").read_text().split():
        (group.parent / "cgroup.procs").write_text(pid)
    group.rmdir()


def expect_no_pressure(cgroup, pid):
    def stalled_us():
        return int(re.search(r"some .* total=(\d+)", (cgroup / "io.pressure").read_text())[1])

    def is_calm():      # A page fault that reads from the disk can spoil one period.
        before, began = stalled_us(), time.monotonic()
        pass_time(0.2)
        return stalled_us() - before < (time.monotonic() - began) * 1e6 / 100

    (cgroup / "cgroup.procs").write_text(str(pid))
    wait_until(is_calm, 5, what="a period without I/O pressure")


def test_an_idle_server_causes_no_io_pressure(server, cgroup):
    with server.raw() as c:
        assert c.cmd("PING") == b"PONG"
        expect_no_pressure(cgroup, server.pid)
        assert c.cmd("PING") == b"PONG"


def test_a_waiting_load_generator_causes_no_io_pressure(server, kernel, cgroup):
    bench = os.environ.get("OURO_BENCH") or os.path.join(os.path.dirname(BINARY), "ouro-bench")
    command = [bench, "-p", str(server.port), "--engine", "io_uring", "--rate", "50", "-c", "1", "-t", "60"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, env={**os.environ, **kernel}) as process:
        try:
            wait_until(lambda: int(server.info("stats")["keyspace_misses"]) > 1)
            expect_no_pressure(cgroup, process.pid)
            assert process.poll() is None
        finally:
            process.kill()


def test_the_sleep_without_the_flag_does_not_depend_on_an_eventfd(server):
    """Some kernels signal a ring's eventfd only after an RCU grace period, which would add 10 ms to each request. The loop
    and each I/O thread have one eventfd, through which other threads wake them."""
    links = [name for name, _ in open_files(server.pid)]
    assert links.count("anon_inode:[eventfd]") == int(server.info("everything")["io_threads_usable"])


def test_requests_threads_and_timers_end_the_sleep(server):
    """With `hz 1`, a server that misses its wakeups takes minutes for this."""
    server.config_set("hz", 1, "dynamic-hz", "no", "snapshot-method", "walk")
    with server.raw() as c:
        def requests_are_answered():
            for _ in range(20):
                with socket.create_connection(("127.0.0.1", server.port)) as other:
                    other.sendall(encode(["INCR", "n"]))
                    assert other.recv(1) == b":"
                assert c.cmd("BLPOP", "none", 0.001) is None
            return int(c.cmd("GET", "n")) >= 200
        wait_until(requests_are_answered, 30)
        assert c.cmd("DEBUG", "POPULATE", 100, "key", 100000) == c.cmd("CONFIG", "SET", "rdbcompression", "no") == b"OK"
        assert c.cmd("BGSAVE") == b"Background saving started"
    server.wait_log("Background saving terminated with success")
