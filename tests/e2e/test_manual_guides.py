"""Examples of docs/sentinel.md, docs/persistence.md and docs/monitoring.md as a new user types them."""

import os
import shutil

import pytest

from guide import Shell, answers, ask, blocks, own_ports, page
from harness import BINARY, ROOT, wait_until

TOOLS = [os.path.join(os.path.dirname(BINARY), name) for name in ("ouro-lag", "ouro-check-rdb", "ouro-check-aof")]
pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli"),
              pytest.mark.skipif(not all(map(os.path.exists, TOOLS)), reason="no tools beside the server")]


@pytest.fixture
def shell(tmp_path):
    ports, exchange = own_ports(6379)
    run = Shell(tmp_path, exchange)
    run.ports = ports
    yield run
    run.finish()


@pytest.mark.slow
def test_sentinel_quick_start(tmp_path):
    ports, exchange = own_ports(7201, 7202, 7203, 7211, 7212, 7213)
    shell = Shell(tmp_path, exchange)
    start, failover, stop = blocks("docs/sentinel.md", "Quick start")
    try:
        assert "OK 3 usable" in shell.paste(start)
        *before, host, promoted = shell.paste(failover).split()
        assert before == ["127.0.0.1", str(ports[0]), "OK"] and host == "127.0.0.1" and int(promoted) in ports[1:3]
        assert ask(int(promoted), "SET", "k", "v") == b"OK"
        shell.paste(stop)
        wait_until(lambda: not any(map(answers, ports)), 20)
    finally:
        shell.finish()


def rewritten(shell, line):
    wait_until(lambda: shell(line).strip() == "aof_rewrite_in_progress:0", 20)


def test_append_only_file_backup_and_repair(shell):
    port = shell.ports[0]
    conf = "port %d\nbind 127.0.0.1\nsave 3600 1\nrepl-diskless-sync-delay 0\n"
    (shell.folder / "redis.conf").write_text(conf % port)
    shell("ouro-server redis.conf &")
    wait_until(lambda: answers(port), 20)
    assert ask(port, "SET", "greeting", "hello") == b"OK"

    on, progress, rewrite = page("docs/persistence.md", "Enabling the append-only file")
    assert shell(on) == "OK\n"
    rewritten(shell, progress)
    assert shell(rewrite) == "OK\n" and "appendonly yes\n" in (shell.folder / "redis.conf").read_text()

    assert ask(port, "SET", "second", "key") == b"OK"
    shell("redis-cli SHUTDOWN")
    wait_until(lambda: not answers(port), 20)

    check_rdb, fix_rdb, check_aof, fix_aof = page("docs/recovery.md", "Repair")
    shell(check_rdb)
    shell(check_aof)
    for name, check, fix in (("dump.rdb", check_rdb, fix_rdb),
                             ("appendonlydir/appendonly.aof.1.incr.aof", check_aof, fix_aof)):
        os.truncate(shell.folder / name, os.path.getsize(shell.folder / name) - 3)
        with pytest.raises(AssertionError, match="DAMAGED"):
            shell(check)
        shell(fix)
        shell(check)
    shell("ouro-server redis.conf &")
    wait_until(lambda: answers(port), 20)
    assert ask(port, "MGET", "greeting", "second") == [b"hello", None]


def test_a_first_look(shell):
    shell("ouro-server --port 6379 &")
    wait_until(lambda: answers(shell.ports[0]), 20)
    doctor, report, lag, slow, info, system, *of_cluster = page("docs/monitoring.md", "First checks")
    assert "checks" in shell(doctor) and ", master, " in shell(report)
    assert "io_backend:" in shell(info)
    shell(slow)
    assert "overcommit" in shell(system + " || true")
    assert "master" in shell(lag)
    assert [line.split()[0] for line in of_cluster] == ["ouro-slots"] * 3      # test_cluster_guide.py runs these

    doctor, report = page("docs/troubleshooting.md", "Troubleshooting")
    assert "checks" in shell(doctor) and ", master, " in shell(report)


def test_a_directive_is_found_in_the_sample_file(shell):
    (shell.folder / "redis.conf.sample").symlink_to(os.path.join(ROOT, "redis.conf.sample"))
    said = shell(page("docs/reference/configuration.md", "Configuration")[0])
    assert "#" in said and said.endswith("maxmemory-policy noeviction\n")
