"""The entry point of the container image with a table of commands, owners and modes. tests/compose/swaps tests the image
itself."""

import os
import re
from pathlib import Path

import pytest

import container

pytestmark = pytest.mark.ouro_only

CONF = "/conf/redis.conf"
SERVER, BY_PATH, SENTINEL = ["redis-server", CONF], ["/usr/local/bin/redis-server", CONF], ["redis-sentinel", CONF]
WATCH = "sentinel monitor m 127.0.0.1 1 1\n"
USERS = "user default on nopass ~* &* +@all\n"
NO_CHOWN = ["setpriv", "--bounding-set", "-chown", "entrypoint"]
NO_SETUID = ["setpriv", "--bounding-set", "-setuid,-setgid", "entrypoint"]
AS_1001 = ["setpriv", "--reuid", "1001", "--regid", "1001", "--clear-groups", "entrypoint"]


def conf(owner, text="", folder="0:0 755", mount="rw"):
    return {"/conf/": f"{folder} {mount}", CONF: (owner, text)}


def secret(owner):
    return {"/my secrets/": "0:0 755 ro", "/my secrets/users.acl": (owner, USERS)}


# Each case has a command, the files, and the user and group that the server must run as. A file or directory is described
# as "UID:GID MODE", followed by "ro" or "rw" if it is a mount.
CASES = {
    "no command": ([], {}, "6379:6379"),
    "a volume of the official image": (["redis-server"], {"/data/": "999:999 755 rw"}, "999:999"),
    "a volume of root": (["valkey-server"], {"/data/": "0:0 700 rw"}, "6379:6379"),
    "a readable file": (SERVER, conf("1000:1000 644"), "6379:6379"),
    "a readable file and a program's path": (BY_PATH, conf("0:0 644"), "6379:6379"),
    "only the file as the command": ([CONF], conf("1000:1000 600"), "1000:1000"),
    "a private file of 999": (SERVER, conf("999:999 600"), "999:999"),
    "a private directory": (SERVER, conf("0:0 644", folder="1000:100 700"), "1000:100"),
    "a file for the group 999": (SERVER, conf("0:999 640"), "999:999"),
    "a file for another group": (SERVER, conf("0:1000 640"), "6379:1000"),
    "a file for root and a program's path": (BY_PATH, conf("0:0 600"), "0:0"),
    "a file for root": (SERVER, conf("0:0 600", mount="ro"), "0:0"),
    "a Sentinel of 1000": (SENTINEL, conf("1000:1000 644", WATCH, "1000:1000 755"), "1000:1000"),
    "a Sentinel by option": ([*SERVER, "--sentinel"], conf("1000:1000 664", WATCH, "1000:1000 775"), "1000:1000"),
    "a Sentinel of 1000 in a directory of root": (SENTINEL, conf("1000:1000 644", WATCH), "0:0"),
    "a Sentinel of root": (["valkey-sentinel", CONF], conf("0:0 644", WATCH), "0:0"),
    "a Sentinel open to all": (SENTINEL, conf("0:0 666", WATCH, "0:0 777"), "6379:6379"),
    "a Sentinel's file alone": (SENTINEL, {CONF: ("1000:1000 644 rw", WATCH)}, "1000:1000"),
    "a Sentinel in the volume": (["redis-sentinel", "s.conf"], {"/data/s.conf": ("0:0 644", WATCH)}, "6379:6379"),
    "a secret by option": (["--aclfile", "/my secrets/users.acl"], secret("1000:1000 400"), "1000:1000"),
    "a secret of 6379 and a volume of 999": (["--aclfile", "/my secrets/users.acl"],
                                             {**secret("6379:6379 600"), "/data/": "999:999 755 rw"}, "6379:6379"),
    "a secret in an included Windows file": (SERVER, {
        **conf("0:0 644", "include /conf/*.inc\n"), **secret("1000:1000 400"),
        "/conf/a.inc": ("0:0 644", '\ufeffACLFILE  "/my secrets/users.acl"\r\n# aclfile /none\r\n')}, "1000:1000"),
    "a secret of one owner and a file of another group": (
        SERVER, {**conf("0:50 640", "aclfile '/my secrets/users.acl'\n"), **secret("1000:1000 400")}, "1000:50"),
    "a last line without a newline": (
        SERVER, {**conf("0:0 644", "aclfile '/my secrets/users.acl'"), **secret("1000:1000 400")}, "1000:1000"),
    "the entry point as an argument of sh": (["sh", "/usr/local/bin/entrypoint", "redis-server"], {}, "6379:6379"),
    "an unused secret and an unwritable pidfile": (
        SERVER, {**conf("0:0 644", "pidfile /conf/pid\n"), **secret("0:0 400")}, "6379:6379"),
    "a data directory elsewhere": (["--dir", "/srv/db"], {"/srv/db/": "1000:1000 755 rw"}, "1000:1000"),
    "a log and a socket": (["--logfile", "/srv/run/log", "--unixsocket", "/srv/run/socket"],
                           {"/srv/run/": "1000:1000 755 rw"}, "1000:1000"),
    "a read-only file in the volume": (["redis-server", "a.conf"], {
        "/data/": "0:0 755 rw", "/data/a.conf": ("1000:1000 644 ro", "")}, "1000:1000"),
    "no right to change owners": ([*NO_CHOWN, "redis-server"], {"/data/": "1000:1000 700 rw"}, "1000:1000"),
    "no right to change the user": ([*NO_SETUID, "redis-server"], {}, "0:0"),
    "--user": ([*AS_1001, *SERVER], conf("1001:1001 600"), "1001:1001"),
}


@pytest.fixture(scope="module", autouse=True)
def _possible(tmp_path_factory):
    if not container.is_possible(tmp_path_factory.mktemp("probe")):
        pytest.skip("the test needs root, mount namespaces and overlayfs")


def run(start, tmp_path, command, files, wait=True):
    """Returns the server, and the directory that has the files."""
    host, mounts = tmp_path / "host", []
    for path, description in {"/data/": "6379:6379 777 rw", **files}.items():
        attributes, text = description if isinstance(description, tuple) else (description, None)
        owner, mode, *mount = attributes.split()
        source = host / path[1:]
        (source if text is None else source.parent).mkdir(parents=True, exist_ok=True)
        if text is not None:
            source.write_bytes(text.encode())
        os.chown(source, *map(int, owner.split(":")))
        source.chmod(int(mode, 8))
        mounts += [(source, path, *mount)] if mount else []
    (tmp_path / "top").mkdir()
    command = command if "entrypoint" in command else ["entrypoint", *command]
    return start([*command, "--port", "{port}", "--bind", "127.0.0.1"], plain_args=True, wait=wait,
                 launcher=container.launcher(tmp_path / "top", mounts)), host


def user_of(server):
    return ":".join(re.findall(r"^[UG]id:\s+(\d+)", Path(f"/proc/{server.pid}/status").read_text(), re.M))


@pytest.mark.parametrize("case", CASES)
def test_the_server_works_as_the_least_privileged_user(start, tmp_path, case):
    command, files, user = CASES[case]
    server, host = run(start, tmp_path, command, files)
    assert user_of(server) == user
    is_sentinel = server.info("server")["redis_mode"] == "sentinel"
    with server.raw() as c:
        if not is_sentinel:
            assert c.cmd("SET", "key", 1) == c.cmd("SAVE") == b"OK"
        elif case != "a Sentinel's file alone":     # That file cannot be replaced.
            assert c.cmd("SENTINEL", "FLUSHCONFIG") == b"OK"
    for path, description in files.items():
        owner, mode = (description[0] if isinstance(description, tuple) else description).split()[:2]
        now = (host / path[1:]).stat()
        assert now.st_mode & 0o7777 & ~int(mode, 8) == 0, path
        if not path.startswith("/data/") and not (is_sentinel and path == CONF):
            assert (f"{now.st_uid}:{now.st_gid}", now.st_mode & 0o7777) == (owner, int(mode, 8))
    if any(path.startswith("/data/") for path in files) and not is_sentinel:    # The first start has changed owners.
        server.stop()
        with server.start().raw() as c:
            assert (user_of(server), c.cmd("GET", "key")) == (user, b"1")


def test_a_server_cannot_gain_root_by_rewriting_its_configuration(start, tmp_path):
    files = {**conf("6379:6379 600", "aclfile '/my secrets/users.acl'\n"), **secret("0:0 400")}
    server, _ = run(start, tmp_path, SERVER, files, wait=False)
    assert server.wait_exit() == 1
    assert "no user other than root" in server.output() and "Permission denied" in server.output()
