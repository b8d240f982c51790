"""What tools/package installs, and what it does with the packages that are already in its directory. tests/package tests the
package itself."""

import os
import re
import shutil
import subprocess

import pytest

from harness import ROOT

pytestmark = pytest.mark.ouro_only


def test_the_installed_packages_satisfy_the_build_dependencies_on_a_clean_system(tmp_path):
    """apt resolves both lists for a system without any package, and changes nothing."""
    def resolved(*words):
        done = subprocess.run(["apt-get", "--simulate", "--no-install-recommends", "-o", f"Dir::State::status={tmp_path}/status",
                               "-o", f"Dir::Cache={tmp_path}", *words], capture_output=True, text=True, check=False)
        if re.search(r"Unable to locate package gcc\n", done.stderr):
            pytest.skip("apt has no package lists")
        assert done.returncode == 0, done.stdout + done.stderr
        return set(re.findall(r"(?m)^Inst (\S+)", done.stdout))
    if not shutil.which("apt-get"):
        pytest.skip("no apt")
    (tmp_path / "status").touch()
    with open(os.path.join(ROOT, "tools/package"), encoding="utf-8") as script:
        lists = re.search(r"(?m)^ensure_packages (.*)", script.read())[1]
    packages = subprocess.check_output(["bash", "-c", ". tools/lib.sh; echo " + lists], cwd=ROOT, text=True).split()
    installed, needed = resolved("install", *packages), resolved("build-dep", os.path.join(ROOT, "tools/install"))
    assert "meson" in needed and sorted(needed - installed) == []


def test_other_versions_are_kept_for_a_rollback(tmp_path):
    tree, out = tmp_path / "tree", tmp_path / "out"
    for directory in tree / "tools/install/debian", out:
        directory.mkdir(parents=True)
    for name in "tools/package", "tools/lib.sh":
        shutil.copy(os.path.join(ROOT, name), tree / name)
    (tree / "meson.build").write_text("  version: '9.0',\n")
    for name, body in ("dpkg-query", "echo install ok installed"), ("dpkg-buildpackage", "echo new >../ouro_9.0_all.deb"):
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o755)
    for name in "ouro_8.0_all.deb", "ouro_9.0_all.deb", "other.deb":
        (out / name).write_text("old\n")
    for _ in range(2):
        done = subprocess.run([tree / "tools/package", out], capture_output=True, text=True, check=True,
                              env=dict(os.environ, OURO_PACKAGE_WORK="", PATH=f"{tmp_path}:{os.environ['PATH']}"))
        assert {str(path.relative_to(out)): path.read_text() for path in out.rglob("*.deb")} == {
            "ouro_9.0_all.deb": "new\n", "previous/ouro_8.0_all.deb": "old\n", "other.deb": "old\n"}
        assert done.stdout.splitlines()[-1] == str(out / "ouro_9.0_all.deb")
