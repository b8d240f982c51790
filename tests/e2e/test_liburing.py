"""The program with a newer liburing than the one it was built with: the soname is the same, so an upgrade of the
system exchanges the library under it. The sources must also compile with its headers."""

import os
import pathlib
import re
import subprocess

import pytest

from harness import BACKEND, ROOT, encode

HERE = os.path.dirname(os.path.abspath(__file__))
pytestmark = pytest.mark.ouro_only


@pytest.fixture(scope="module", name="newest")
def _newest():
    """The folder with the newest liburing of Debian."""
    if BACKEND == "epoll":
        pytest.skip("epoll is forced by the environment")
    done = subprocess.run([os.path.join(HERE, "get-liburing"), os.environ.get("OURO_ORACLES", "/tmp/ouro-oracles")],
                          capture_output=True, text=True, check=False)
    if done.returncode != 0 or not done.stdout.strip():
        pytest.skip("no newer liburing: " + (done.stderr.strip().splitlines() or ["not unpacked"])[-1])
    return done.stdout.strip()


def test_the_sources_compile_with_the_newest_headers(newest):
    """The headers have macros and inline functions. GCC 14 and later reject some code about which older compilers only warn,
    and they hide those warnings unless the headers come from -I."""
    root = pathlib.Path(newest).parents[2]
    assert (root / "usr/include/liburing.h").exists()
    sources = [path for directory in ("server/loop", "tools/bench") for path in sorted(pathlib.Path(ROOT, directory).glob("*.c"))
               if re.search(r"#include .*uring", path.read_text())]
    assert "uring.c" in [path.name for path in sources]
    done = subprocess.run(["cc", "-fsyntax-only", "-std=gnu17", "-Wall", "-Werror", "-D_GNU_SOURCE", "-DHAVE_LIBURING", "-I", ROOT,
                           "-I", root / "usr/include", "-isystem", root / "kernel/usr/include", *sources],
                          capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_the_newest_liburing_of_debian(start, newest):
    if start().info("server")["io_backend"] != "io_uring":
        pytest.skip("io_uring is forbidden here")
    s = start(["--io-backend", "io_uring"], env={"LD_LIBRARY_PATH": newest})
    with open("/proc/%d/maps" % s.pid, encoding="utf-8") as f:
        assert re.search(re.escape(newest) + r"/liburing\.so\.2\.", f.read()), "another liburing was loaded"
    conns = [s.raw() for _ in range(30)]
    for i, c in enumerate(conns):
        c.send(encode(["SET", "k%d" % i, "v" * (i * 5000)]) + encode(["GET", "k%d" % i]) + encode(["PING"]) * 200)
    for i, c in enumerate(conns):
        assert c.read() == b"OK" and c.read() == b"v" * (i * 5000)
        assert [c.read() for _ in range(200)] == [b"PONG"] * 200
