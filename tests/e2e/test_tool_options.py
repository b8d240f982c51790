"""All tools accept the connection options of redis-cli, and have --help and --version."""

import json
import os
import re
import subprocess

import pytest

from harness import BINARY

pytestmark = pytest.mark.ouro_only

# The arguments with which each tool that connects to a server makes a short run.
CLIENTS = {"bench": ["-n", "10", "-c", "1"], "lag": ["--once", "--interval", "1"], "slots": ["analyze", "--masters", "1"]}


def run(name, *args):
    program = os.path.join(os.path.dirname(BINARY), "ouro-" + name)
    if not os.access(program, os.X_OK):
        pytest.skip("ouro-%s was not built" % name)
    return subprocess.run([program, *map(str, args)], capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.parametrize("name", [*CLIENTS, "check-rdb", "check-aof"])
def test_help_and_version(name):
    for option in ("--help", "-h"):
        done = run(name, option)
        assert done.returncode == 0 and done.stdout.startswith("Usage: ouro-" + name)
        assert "--json" in done.stdout and "--version" in done.stdout
    assert re.fullmatch(r"ouro \d+\.\d+\.\d+\n", run(name, "--version").stdout)
    done = run(name, "--no-such-option=secret")
    assert done.returncode != 0 and "--no-such-option" in done.stderr and "secret" not in done.stderr


@pytest.mark.parametrize("name", CLIENTS)
def test_connection_options(start, name):
    server = start(["--requirepass", "s3cret"])
    with server.raw() as c:
        assert c.cmd("AUTH", "s3cret") == c.cmd("ACL", "SETUSER", "me", "on", ">p@ss", "~*", "+@all") == b"OK"
    for options in (["-h", "127.0.0.1", "-p", server.port, "-a", "s3cret"],
                    ["-p", server.port, "--user", "me", "--pass", "p@ss"],
                    ["-p", server.port, "--password", "s3cret"],
                    ["-u", "redis://me:p%%40ss@127.0.0.1:%d" % server.port]):
        done = run(name, *options, *CLIENTS[name], "--json")
        assert done.returncode == 0 and json.loads(done.stdout), (options, done.stderr)
    done = run(name, "-p", server.port, "-a", "wrong", *CLIENTS[name])
    assert done.returncode == 1 and "WRONGPASS" in done.stderr


@pytest.mark.parametrize("name", ["lag", "slots"])
def test_two_addresses_are_refused(server, name):
    done = run(name, *CLIENTS[name], "127.0.0.1:%d" % server.port, "-p", server.port)
    assert done.returncode == 2 and "not both" in done.stderr


def test_the_last_of_plot_and_no_plot_wins(server):
    def lines(*options):
        return run("bench", "-p", server.port, *CLIENTS["bench"], *options).stdout.count("\n")

    assert lines("--no-plot", "--plot") > lines("--plot", "--no-plot") == lines() > 0


def test_a_plan_shows_units(tmp_path):
    table = tmp_path / "slots.txt"
    table.write_text("1 a 10 3000000 2500000 7\n2 a 10 3000000 2500000 7\n3 b 1 500 40 1\n")
    for metric, shown in (("memory", ["6.0 MB", "500 B"]), ("cpu", ["5.0 s", "40 us"]), ("keys", ["20 keys"])):
        text = run("slots", "plan", table, "--by", metric).stdout
        assert all(amount in text for amount in shown), text
