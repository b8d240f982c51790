"""The first screen of README.md, and the ways from redis-server to Ouro and back in docs/migrate.md, as typed by
a new user."""

import os
import re
import shutil
import signal
import urllib.request

import pytest

from guide import Shell, answers, ask, blocks, page, section
from harness import ROOT, free_port, free_ports, wait_until

REDIS = shutil.which("redis-server")
pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli")]


@pytest.fixture
def shell(tmp_path):
    """The pages' ports 6379 (also where none is named) and 6380 are ports of the test, /etc/redis is its folder."""
    ports = {"6379": free_port()}
    while ports.setdefault("6380", free_port()) == ports["6379"]:
        del ports["6380"]

    def own(match):
        found = match.group(0)
        return str({"/etc/redis": tmp_path, "redis-cli": "redis-cli -p %d" % ports["6379"], **ports}[found])
    run = Shell(tmp_path, (r"/etc/redis|\bredis-cli\b(?! -p)|\b63(?:79|80)\b", own))
    run.port, run.other = ports.values()
    yield run
    run.finish()
    if (tmp_path / "pid").exists():     # a daemon has left the shell's group
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)


@pytest.fixture
def checkout(shell):
    """A checkout in which tools/run finds all packages installed and the programs built."""
    if not shutil.which("ninja"):
        pytest.skip("no ninja")
    for name in ("run", "lib.sh"):
        (shell.folder / "tools").mkdir(exist_ok=True)
        text = open(os.path.join(ROOT, "tools", name), encoding="utf-8").read()
        (shell.folder / "tools" / name).write_text(text.replace("6379", str(shell.port)))
    (shell.folder / "tools" / "run").chmod(0o755)
    (shell.folder / "bin" / "dpkg-query").write_text("#!/bin/sh\necho install ok installed\n")
    (shell.folder / "bin" / "dpkg-query").chmod(0o755)
    (shell.folder / "build").mkdir()
    (shell.folder / "build" / "build.ninja").write_text("build ouro-server ouro-slots: phony\n")
    for name in ("ouro-server", "ouro-slots"):
        (shell.folder / "build" / name).symlink_to(os.path.realpath(shell.folder / "bin" / name))


def serves_the_page(port):
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open("http://127.0.0.1:%d/" % port) as reply:
            return b"<html" in reply.read()
    except OSError:
        return False


@pytest.mark.slow
def test_from_one_server_to_many_shards(shell):
    base = -(-free_ports(26) // 10)
    shell.port_of = (r"\b(700|638)(?=[1-5]\b|\{)", lambda match: str(base + (match[0] == "638")))
    said = shell.paste(*blocks("docs/scaling.md", "Trying the steps on one machine"))
    assert "The cluster has 5 nodes" in said and said.endswith("hello\n") and "cannot fail over" not in said
    assert "stays uneven" not in said and "Could not connect" not in said


@pytest.mark.slow
def test_the_failover_of_the_demo(shell, checkout):
    first = free_ports(36)
    shell.port_of = (r"\b70[01]1\b", lambda match: str(first + int(match[0]) - 7001))
    demo, write, stop, read = page("README.md", "Try a failover")
    shell("TMPDIR=. %s -p %d >demo.log &" % (demo, first))
    wait_until(lambda: "Ctrl-C" in shell("cat demo.log || true"), 60)
    assert shell(write) == "OK\n"
    shell(stop)
    wait_until(lambda: "has exited" in shell("cat demo.log"), 60)
    assert shell(read) == "hello\n"


def test_the_web_page(shell, checkout):
    first, text = free_ports(36), section("README.md", "The web page")
    shell("TMPDIR=. %s -p %d >demo.log &" % (re.search(r"`(\./tools/run .*?)`", text)[1], first))
    wait_until(lambda: "Ctrl-C" in shell("cat demo.log || true"), 60)
    assert "http://127.0.0.1:7021/" in text and serves_the_page(first + 20)


def test_the_first_screen(shell, checkout):
    lines = page("README.md", "Quick start")
    assert lines[0] == "./tools/run"
    shell(lines[0] + " &")
    wait_until(lambda: answers(shell.port), 20)
    *said, doctor = [shell(line) for line in lines if line.startswith("redis-cli")]
    assert said == ["OK\n", "hello\n"] and " checks" in doctor
    others = [line.split() for line in lines[1:] if line.startswith("./tools/")]
    assert others
    for tool, *options in others:
        said = shell("%s --help" % os.path.join(ROOT, tool))
        assert all(option in said for option in options), (tool, said)


@pytest.mark.skipif(not REDIS, reason="no redis-server")
def test_with_the_files_of_redis_and_back(shell):
    conf = "port %d\nbind 127.0.0.1\ndaemonize yes\nappendonly yes\ndir %s\npidfile %s/pid\n"
    (shell.folder / "redis.conf").write_text(conf % (shell.port, shell.folder, shell.folder))

    def exchange(lines, was, then):
        assert len(lines) == 2 and lines[0].startswith("redis-cli SHUTDOWN")
        assert (b"ouro_version" in ask(shell.port, "INFO", "server")) == (was == "ouro-server")
        shell(lines[0])
        wait_until(lambda: not answers(shell.port) and not (shell.folder / "pid").exists(), 20)
        assert lines[1].startswith(then)
        shell(lines[1])
        wait_until(lambda: answers(shell.port), 20)
        wait_until(lambda: b"loading:0" in ask(shell.port, "INFO", "persistence"), 20)
        assert (b"ouro_version" in ask(shell.port, "INFO", "server")) == (then == "ouro-server")

    shell("redis-server /etc/redis/redis.conf")
    wait_until(lambda: answers(shell.port), 20)
    assert ask(shell.port, "SET", "from", "redis") == b"OK"
    exchange(page("docs/migrate.md", "Reusing the existing files"), "redis-server", "ouro-server")
    assert ask(shell.port, "GET", "from") == b"redis"
    assert ask(shell.port, "HSET", "back", "from", "ouro") == 1

    (version, rewrite), _, rest = map(str.splitlines, blocks("docs/migrate.md", "Switching back to Redis"))
    assert shell(version) == "OK\n"
    assert "rewriting" in shell(rewrite)
    idle = rb"aof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0"
    wait_until(lambda: re.search(idle, ask(shell.port, "INFO", "persistence")), 20)
    exchange(rest, "ouro-server", "redis-server")
    assert ask(shell.port, "HGET", "back", "from") == b"ouro" and ask(shell.port, "GET", "from") == b"redis"


@pytest.mark.slow       # Redis begins a full sync after 5 seconds
@pytest.mark.skipif(not REDIS, reason="no redis-server")
def test_without_a_stop(shell):
    shell("mkdir old && cd old && redis-server --port 6379 --save '' &")
    wait_until(lambda: answers(shell.port), 20)
    assert ask(shell.port, "SET", "from", "redis") == b"OK"
    start, state, failover = page("docs/migrate.md", "Migrating a running server")
    shell(start)
    wait_until(lambda: answers(shell.other), 20)
    wait_until(lambda: "master_link_status:up" in shell(state), 30, 0.2)
    assert shell(failover) == "OK\n"
    wait_until(lambda: ask(shell.other, "ROLE")[0] == b"master" and ask(shell.port, "ROLE")[0] == b"slave", 20)
    assert ask(shell.other, "GET", "from") == b"redis"
    assert ask(shell.other, "SET", "now", "ouro") == b"OK"
    wait_until(lambda: ask(shell.port, "GET", "now") == b"ouro", 20)
