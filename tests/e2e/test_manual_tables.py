"""Compares docs/reference/configuration.md and the other reference pages with a running server. Their tables name all
that Ouro has and Redis 7.2 does not, and nothing else. tests/vectors/redis-7.2-names.txt has the names of Redis."""

import fnmatch
import os
import re
import runpy
import shutil
import subprocess

import pytest

from harness import BINARY, ROOT, wait_until

pytestmark = pytest.mark.ouro_only


def text(name):
    with open(os.path.join(ROOT, name), encoding="utf-8") as f:
        return f.read()


def section(page, heading):
    return text("docs/reference/%s.md" % page).split("\n## %s\n" % heading)[1].split("\n## ")[0]


def first_column(page, heading):
    """The names in the first column of a table. A cell may have several."""
    cells = re.findall(r"(?m)^\| `([^|]+)` \|", section(page, heading))
    return [name for cell in cells for name in cell.split("`, `")]


def of_redis(kind):
    names = text("tests/vectors/redis-7.2-names.txt").split("\n[%s]\n" % kind)[1].split("\n[")[0].split()
    assert len(names) > 190, kind
    return set(names)


def test_directives(shared):
    with shared.raw() as c:
        there = {name.decode() for name in c.cmd("CONFIG", "GET", "*")[::2]}
    of_valkey = set(re.findall("`([a-z-]+)`\\sfor", section("configuration", "Values").split("Valkey names")[1]))
    assert len(of_valkey & there) == 8
    there -= of_valkey
    ours, redis = first_column("configuration", "Additional directives"), of_redis("directives")
    assert sorted(ours) == sorted(there - redis)
    assert redis <= there
    defaults = re.findall(r"(?m)^\| `(\S+)` \| `(\S+)` \|", section("configuration", "Additional directives"))
    lines = text("redis.conf.sample").split("\n")      # which tests/unit/server/options_test.c holds
    assert [d for d in defaults if " ".join(d) not in lines and "#" + " ".join(d) not in lines] == [] and len(defaults) == len(ours)


def test_commands(shared):
    with shared.raw() as c:
        table = c.cmd("COMMAND")
    there = {name[0].decode() for command in table for name in [command] + command[9]}
    ours, redis = first_column("commands", "Additional commands"), of_redis("commands")
    containers = {name.split("|")[0] for name in there - redis if "|" in name}
    assert sorted(name.lower().replace(" ", "|") for name in ours) == sorted(there - redis - containers)
    assert redis <= there


def fields(server):
    """Names of all fields; a * for numbers and names within them."""
    with server.raw() as c:
        shown = c.cmd("INFO", "everything", "debug").decode()
    names = {line.split(":")[0] for line in shown.split("\r\n") if ":" in line}
    names = {re.sub(r"^(cmdstat|errorstat|latency_percentiles_usec|userstat|written|limited|password|database)_.*", r"\1_*", name)
             for name in names}
    return {re.sub(r"^(slave|db|listener|replica|used_active_time_io_thread_)\d+", r"\1*", name) for name in names}


def without_a_row(info):
    """The fields in this text of INFO that no table of statistics describes."""
    rows = list(runpy.run_path(os.path.join(ROOT, "tools/make-reference"))["statistics"]())
    patterns = [row["name"] for row in rows] + [row["name"] + "_human" for row in rows if row["unit"] == "HUMAN"]
    assert len(set(patterns)) == len(patterns), "a field has two rows"
    names = set(re.findall(r"(?m)^([^#:\s]+):", info.decode()))
    assert len(names) > 100
    return names - {name for pattern in patterns for name in fnmatch.filter(names, pattern)}


def test_info_fields(start):
    master = start(["--repl-diskless-sync-delay", 0, "--appendonly", "yes", "--io-threads", 2, "--io-threads-always-active", "yes"])
    replica = start(["--replicaof", "127.0.0.1 %d" % master.port])
    wait_until(lambda: "state=online" in master.info("replication").get("slave0", ""), what="the replica is online")
    with master.raw() as c:
        c.cmd("SET", "key", "value")
    there = fields(master) | fields(replica)
    ours = first_column("diagnostics", "Additional INFO fields")
    assert there - of_redis("fields") <= set(ours)
    with open(BINARY, "rb") as f:       # the others are shown in trouble only
        program = f.read()
    assert [name for name in set(ours) - there if name.encode() + b"\0" not in program] == []
    assert len(set(ours) - there) == 36
    sentinel = start(["--sentinel"], conf="port {port}\ndir {dir}\nbind 127.0.0.1\n"
                     "sentinel monitor m 127.0.0.1 %d 1\n" % master.port, plain_args=True)
    info = b""
    for server in master, replica, sentinel, start(["--strong", "yes"]):
        with server.raw() as c:
            info += c.cmd("INFO", "everything", "debug")
    assert without_a_row(info) == set()


def test_the_generated_tables_are_current():
    slots = os.path.join(os.path.dirname(BINARY), "ouro-slots")
    check = subprocess.run([os.path.join(ROOT, "tools/make-reference"), "--check", "--slots", slots], capture_output=True, text=True)
    assert check.returncode == 0, check.stdout + check.stderr


@pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli")
def test_examples(start):
    server = start(conf="port {port}\nbind 127.0.0.1\ndir {dir}\n", plain_args=True)
    said = []
    for line in re.findall(r"(?m)^    (redis-cli .*)$", section("configuration", "Changing a running server")):
        line = line.replace("redis-cli", "redis-cli -p %d" % server.port, 1)
        said.append(subprocess.run(["bash", "-c", line], capture_output=True, check=True, text=True).stdout)
    assert "maxmemory-policy\nnoeviction\n" in said[0] and [s.strip() for s in said[1:]] == ["OK", "OK"]
    with open(server.conf_path, encoding="utf-8") as f:
        assert "maxmemory 2gb\n" in f.read()
