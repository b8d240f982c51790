"""disable-thp on Debian's kernels, which give huge pages to every process and cannot exempt the advised ranges."""

import re
from pathlib import Path

import pytest

from harness import preload

pytestmark = [pytest.mark.ouro_only,
              pytest.mark.skipif(not Path("/sys/kernel/mm/transparent_hugepage").exists(), reason="no huge pages")]


def resident_mb_by_advice(server):
    found = {"hg": 0, "nh": 0, None: 0}
    for kb, flags in re.findall(r"^Anonymous: +(\d+).*?^VmFlags:(.*?)$", Path(f"/proc/{server.pid}/smaps").read_text(),
                                re.M | re.S):
        found[next((flag for flag in flags.split() if flag in found), None)] += int(kb) / 1024
    return found


@pytest.mark.parametrize("disabled", ["yes", "no"])
@pytest.mark.plain_build
def test_only_the_general_allocator_refuses_huge_pages(start, tmp_path, disabled):
    server = start(["--disable-thp", disabled, "--client-output-buffer-limit", "pubsub 0 0 0"],
                   env=preload("debian_kernel", tmp_path))
    with server.raw() as c:
        assert c.cmd("DEBUG", "POPULATE", 60000, "k", 900) == b"OK"
        before = resident_mb_by_advice(server)
        assert c.cmd("SUBSCRIBE", *(b"%2000d" % i for i in range(25000)))[0] == b"subscribe"
        after = resident_mb_by_advice(server)
    assert "THP_enabled:\t1" in Path(f"/proc/{server.pid}/status").read_text()
    assert after["hg"] > 30
    advice = "nh" if disabled == "yes" else None
    assert after[advice] - before[advice] > 30, (before, after)


@pytest.mark.plain_build
def test_a_kernel_that_copies_whole_huge_pages_gives_the_allocator_none(start, tmp_path):
    server = start(env=preload("debian_kernel", tmp_path), launcher=["setarch", "--uname-2.6"])
    assert "THP_enabled:\t0" in Path(f"/proc/{server.pid}/status").read_text()
