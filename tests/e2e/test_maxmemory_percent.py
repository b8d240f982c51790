"""maxmemory as a percentage of the container's memory limit."""

import subprocess
from pathlib import Path

import pytest

from harness import Error

pytestmark = pytest.mark.ouro_only


def test_the_percentage_follows_the_cgroup_limit(start, tmp_path):
    mount = ["mount", "--bind", str(tmp_path), "/sys/fs/cgroup"]
    if subprocess.run(["unshare", "-m", *mount], check=False, capture_output=True).returncode:
        pytest.skip("no permission to mount")
    (tmp_path / "memory").mkdir()

    def set_limit(limit):
        for name in ("memory.max", "memory/memory.limit_in_bytes"):
            (tmp_path / name).write_text(f"{limit}\n")

    set_limit(400000000)
    server = start(["--maxmemory", "75%"], launcher=["unshare", "-m", "sh", "-c", " ".join(mount) + ' && exec "$0" "$@"'])
    assert server.config("maxmemory") == server.info("memory")["maxmemory"] == "300000000"
    set_limit(200000000)
    server.config_set("maxmemory", "75%")
    assert server.config("maxmemory") == "150000000"


def test_rewrite_keeps_the_percentage_and_a_failed_set_changes_nothing(start):
    server = start(conf="maxmemory 50%\n")
    path = Path(server.info("server")["config_file"])
    half = server.config("maxmemory")
    assert 0 < int(half) <= int(server.info("memory")["total_system_memory"]) // 2
    with server.raw() as c:
        for value in ("0%", "101%", "-5%", "1.5%", "%"):
            assert isinstance(c.cmd("CONFIG", "SET", "maxmemory", value), Error)
        assert isinstance(c.cmd("CONFIG", "SET", "maxmemory", "1gb", "hz", "fast"), Error)
        assert c.cmd("CONFIG", "GET", "maxmemor[y]") == [b"maxmemory", half.encode()]
        assert c.cmd("CONFIG", "REWRITE") == b"OK"
        assert "maxmemory 50%" in path.read_text().splitlines()
        server.config_set("maxmemory", "1gb")
        assert c.cmd("CONFIG", "REWRITE") == b"OK"
        assert "maxmemory 1gb" in path.read_text().splitlines()
