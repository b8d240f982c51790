"""What the build does on systems other than Debian 12. Those are imitated by hiding pkg-config files and programs."""

import glob
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not shutil.which("dpkg-query"), reason="the imitation starts from Debian")]


def configure(tmp_path, names, *options, **environment):
    """Runs `meson setup` with only the given pkg-config files. `names` maps their names to those that they have on Debian."""
    (tmp_path / "pc").mkdir()
    for name, original in names.items():
        shutil.copy(subprocess.check_output(["pkg-config", "--path", original], text=True).strip(), tmp_path / "pc" / (name + ".pc"))
    env = {**os.environ, "PKG_CONFIG_LIBDIR": str(tmp_path / "pc"), "PKG_CONFIG_PATH": "", **environment}
    return subprocess.run(["meson", "setup", tmp_path / "build", ROOT, *options], env=env, capture_output=True, text=True)


def test_one_error_names_all_missing_libraries_and_the_container(tmp_path):
    done = configure(tmp_path, {"nettle": "nettle"}, "-Dlua-module-dirs=%s" % tmp_path)
    error = done.stdout.partition("ERROR")[2]
    assert done.returncode == 1
    assert [word for word in ("liburing", "jemalloc", "xxHash", "Lua 5.1", "CJSON", "BitOp", "container") if word not in error] == []
    assert "Nettle" not in error and "double-conversion" not in error


def test_a_double_conversion_without_the_function_is_reported_during_setup(tmp_path):
    subprocess.run(["cc", "-shared", "-x", "c", "/dev/null", "-o", tmp_path / "libdouble-conversion.so"], check=True)
    done = configure(tmp_path, {}, LDFLAGS="-L%s" % tmp_path)
    assert "double-conversion 3" in done.stdout.partition("ERROR")[2]


def test_lua_is_found_under_another_name_with_its_loadable_modules(tmp_path):
    names = {name: name for name in "liburing jemalloc libxxhash nettle openssl libssl libcrypto".split()}
    modules = Path(glob.glob("/usr/lib/*/lua/5.1/cjson.so")[0]).parent
    done = configure(tmp_path, {**names, "lua-5.1": "lua5.1"}, "-Dlua-module-dirs=%s" % modules)
    assert done.returncode == 0, done.stdout
    link = subprocess.check_output(["ninja", "-C", tmp_path / "build", "-t", "commands", "-s", "ouro-server"], text=True)
    assert str(modules / "cjson.so") in link and str(modules / "bit.so") in link and "liblua5.1.so" in link


@pytest.mark.parametrize("script", [["run"], ["test", "--quick", "unit"]], ids=["run", "test"])
def test_without_apt_the_scripts_go_straight_to_meson(tmp_path, script):
    programs = tmp_path / "bin"
    programs.mkdir()
    for path in Path("/usr/bin").iterdir():
        if not path.name.startswith(("apt", "dpkg", "sudo", "meson")):
            (programs / path.name).symlink_to(path)
    for name in "meson", "sudo":
        (programs / name).write_text("#!/bin/sh\necho %s >>%s/calls\nexit 1\n" % (name, tmp_path))
        (programs / name).chmod(0o755)
    (tmp_path / "tools").mkdir()
    for name in "run", "test", "lib.sh", "retry.sh":
        shutil.copy(os.path.join(ROOT, "tools", name), tmp_path / "tools")
    done = subprocess.run([tmp_path / "tools" / script[0], *script[1:]], env={"PATH": str(programs)}, capture_output=True, text=True,
                          timeout=120)
    assert "apt-get" not in done.stdout + done.stderr
    assert (tmp_path / "calls").read_text().split() == ["meson"]
