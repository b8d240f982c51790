"""Runs the procedures of docs/recovery.md on the production configuration, and compares the data afterward."""

import json
import os
import re
import shutil
import signal
import sys
import time

import pytest

from guide import Shell, blocks, page, section
from harness import ROOT, Error, Raw, free_ports, wait_until

sys.path.insert(0, os.path.join(ROOT, "tests"))

from production_guide import CREDENTIALS, ProductionGuide  # noqa: E402

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow,
              pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli")]
PAGE = "docs/recovery.md"
REFERENCE = "docs/reference/backup.md"
PASSWORD = CREDENTIALS["ADMIN_PASSWORD"]
LIBRARY = "#!lua name=library\nredis.register_function('one', function() return 1 end)"
# Each row has a database, a write, and a read of the same key. A list shows whether a write was replayed twice.
DATA = [(i % 2, ("RPUSH", "list:%d" % i, "a", i), ("LRANGE", "list:%d" % i, 0, -1)) for i in range(100)] + [
    (0, ("SET", b"binary\0\r\n", b"\0\xff"), ("GET", b"binary\0\r\n")),
    (0, ("SET", "expiring", "x", "PXAT", 2 ** 42), ("PEXPIRETIME", "expiring")),
    (1, ("XADD", "stream", "1-1", "field", "value"), ("XRANGE", "stream", "-", "+")),
    (0, ("HSETEX", "hash", "PXAT", 2 ** 42, "FIELDS", 1, "f", "v"), ("HPEXPIRETIME", "hash", "FIELDS", 1, "f"))]


def ask(port, *command, db=0):
    with Raw(("127.0.0.1", port)) as c:
        assert c.cmd("AUTH", PASSWORD) == b"OK" and c.cmd("SELECT", db) == b"OK"
        return c.cmd(*command)


def process_id(port):
    return int(re.search(rb"process_id:(\d+)", ask(port, "INFO", "server"))[1])


def route(port, db, command):
    """Runs a command on the owner of its key. It retries while the cluster settles."""
    def attempt():
        reply = ask(port, *command, db=db)
        if isinstance(reply, Error) and reply.startswith("MOVED"):
            reply = ask(int(reply.rsplit(":", 1)[1]), *command, db=db)
        return not isinstance(reply, Error) and [reply]
    return wait_until(attempt, 60, what=repr(command))[0]


def contents(port):
    return [route(port, db, read) for db, _, read in DATA]


def fill(masters):
    for db, write, _ in DATA:
        route(masters[0], db, write)
    assert all(ask(port, "FUNCTION", "LOAD", LIBRARY) == b"library" for port in masters)
    return contents(masters[0])


def next_second():
    now = int(time.time())
    wait_until(lambda: time.time() > now + 1.2)
    return now + 1


class Deployment:
    def __init__(self, directory):
        first = free_ports(11)
        *self.ports, self.standalone = range(first, first + 7)
        self.spare = list(range(first + 7, first + 11))
        self.own_port = {"7001": first, "6379": self.standalone, "/var/lib/ouro-archive": directory / "archive"}
        self.shell = Shell(directory, (r"\b(700[178]|6379)\b|/var/lib/ouro-archive", lambda match: str(self.own_port[match[0]])))
        self.shell.env["REDISCLI_AUTH"] = PASSWORD
        conf = "".join(line + "\n" for line in ProductionGuide().common_lines())
        (directory / "cluster.conf").write_text(conf + "bind 127.0.0.1\nmaxmemory 4gb\ncluster-voter no\ncluster-databases 2\nrepl-diskless-sync-delay 0\n")

    def start(self, port, options):
        (self.shell.folder / ("%d.conf" % port)).write_text("include %s/cluster.conf\n" % self.shell.folder)
        self.shell("mkdir {0}; ouro-server {0}.conf --port {0} --dir {0} --logfile log {1} &".format(port, options))
        wait_until(lambda: "PONG" in self.shell("redis-cli -p %d PING || true" % port), 30)

    def start_replacements(self):
        """They have only the guide's settings, so they must get the others from the cluster."""
        for name in ("7007", "7008"):
            self.own_port[name] = self.spare.pop()
            self.ports.append(self.own_port[name])
            self.start(self.own_port[name], "")

    def stop(self, port):
        self.shell("redis-cli -p %d SHUTDOWN SAVE; while ps -o stat= -p %d | grep -qv Z; do sleep 0.05; done" % (
            port, process_id(port)))

    def create(self, options="", nodes=6):
        del self.ports[nodes:]
        for port in self.ports:
            self.start(port, options)
        self.shell("ouro-slots create " + " ".join("127.0.0.1:%d" % port for port in self.ports))
        self.wait_for_replicas()

    def masters(self):
        return [port for port in self.ports if ask(port, "ROLE")[0] == b"master"]

    def replica_of(self, master):
        return next(port for port in self.ports if ask(port, "ROLE")[2] == master)

    def wait_for_replicas(self):
        for master in self.masters():
            offset, replica = ask(master, "ROLE")[1], self.replica_of(master)
            wait_until(lambda: (role := ask(replica, "ROLE"))[3] == b"connected" and role[4] >= offset, 60)

    def wait_for_agreement(self):
        wait_until(lambda: len({repr(ask(port, "CLUSTER", "SLOTS")) for port in self.ports}) == 1, 60)

    def fail_over_and_rebalance(self):
        master = self.masters()[0]
        replica = self.replica_of(master)
        assert ask(replica, "CLUSTER", "FAILOVER") == b"OK"
        wait_until(lambda: ask(master, "ROLE")[2:4] == [replica, b"connected"], 60)
        self.wait_for_agreement()
        before = ask(master, "CLUSTER", "SLOTS")
        route(master, 0, ("SETRANGE", "ballast", 100000, "x"))
        self.shell("ouro-slots balance 127.0.0.1:7001")
        route(master, 0, ("DEL", "ballast"))
        self.wait_for_agreement()
        assert ask(master, "CLUSTER", "SLOTS") != before

    def kill(self, *ports):
        for pid in [process_id(port) for port in ports]:
            os.kill(pid, signal.SIGKILL)
        self.ports = [port for port in self.ports if port not in ports]
        self.own_port["7001"] = self.ports[0]

    def run(self, title):
        return self.shell.paste("".join(blocks(PAGE, title)))

    def check(self, expected):
        assert contents(self.ports[0]) == expected
        self.wait_for_replicas()
        assert sum(ask(port, "DBSIZE", db=db) for port in self.ports for db in (0, 1)) == 2 * len(DATA)
        assert all(ask(port, "FUNCTION", "LIST") for port in self.ports)

    def await_archive(self):
        """Returns a restorable second that has all earlier writes."""
        def last():
            ranges = json.loads(self.shell("ouro-slots archive --list --json /var/lib/ouro-archive"))["ranges"]
            return ranges[-1]["to"] if ranges else 0
        first = int(time.time()) + 3
        return wait_until(lambda: (second := last()) >= first and second, 60, 0.2)

    def copy_append_only_files(self, command):
        self.shell("rm -rf aof")
        for port in self.masters():
            wait_until(lambda: {b"aof_buffer_length:0", b"aof_rewrite_in_progress:0", b"aof_rewrite_scheduled:0"} <=
                       set(ask(port, "INFO", "persistence").split()))
            self.shell(command.replace("ssh 10.0.0.1 sudo ", "").replace("/var/lib/ouro", str(port)).replace("aof/1", "aof/%d" % port))


@pytest.fixture
def deployment(tmp_path):
    made = Deployment(tmp_path)
    yield made
    made.shell.finish()


@pytest.mark.parametrize("strong", ["no", "yes"])
def test_a_backup_is_restored_and_a_flush_is_undone_after_a_failover_and_a_rebalance(deployment, strong):
    deployment.create("--strong %s --strong-timeout 5000" % strong)
    expected = fill(deployment.masters())
    deployment.run("Backup")
    rules = re.search(r"(?m)^    (\+info .*)", section(REFERENCE, "Backups"))[1].split()
    assert all(ask(port, "ACL", "SETUSER", "backup", "on", ">secret", *rules) == b"OK" for port in deployment.ports)
    assert "warning" not in deployment.shell("ouro-slots backup 127.0.0.1:7001 limited --user backup -a secret")
    rules = re.search(r"(?m)^    (\+info .*)", section(REFERENCE, "Archives"))[1].split()
    assert all(ask(port, "ACL", "SETUSER", "backup", "-@all", *rules) == b"OK" for port in deployment.ports)
    archive, verify = blocks(PAGE, "Continuous backup")
    deployment.shell(archive.replace("&", "--user backup -a secret >archiver.log 2>&1 &"))
    wait_until(lambda: "can be restored" in deployment.shell("cat archiver.log || true"), 60, 0.2)
    deployment.fail_over_and_rebalance()
    moment = deployment.await_archive()
    assert "restorable" in deployment.shell(verify) and not re.search("NOPERM|ACL", deployment.shell("cat archiver.log"))

    stop_rewrites, copy, restores, allow_rewrites = blocks(PAGE, "Recovering from append-only files")
    undo_flush, return_to_time = restores.splitlines()
    assert ask(deployment.masters()[0], "FLUSHALL") == b"OK" and contents(deployment.ports[0]) != expected
    deployment.shell(stop_rewrites)
    deployment.copy_append_only_files(copy)
    deployment.await_archive()
    if strong == "yes":
        deployment.run("Undoing a flush")
        deployment.check(expected)
        route(deployment.ports[0], 0, ("RENAME", "list:0", "{list:0}renamed"))
        deployment.shell.paste(re.sub(r"\S+Z", str(moment), "".join(blocks(PAGE, "Point-in-time recovery"))))
    else:
        deployment.shell(undo_flush)
        deployment.check(expected)
        moment = next_second() - 1
        route(deployment.ports[0], 0, ("RENAME", "list:0", "{list:0}renamed"))
        deployment.copy_append_only_files(copy)
        with pytest.raises(AssertionError, match="when it was rewritten"):
            deployment.shell(re.sub(r"\S+Z", "-1h", return_to_time))
        deployment.shell(re.sub(r"\S+Z", str(moment), return_to_time))
    deployment.shell(allow_rewrites)
    deployment.check(expected)

    route(deployment.ports[0], 0, ("RENAME", "list:0", "{list:0}renamed"))
    deployment.run("Restoring a backup")
    deployment.check(expected)


def test_a_server_is_imported_into_a_strong_cluster_whose_shard_then_moves_to_new_disks(deployment):
    strong = "--strong yes --strong-timeout 3000"
    deployment.start(deployment.standalone, "--cluster-enabled no")
    expected = fill([deployment.standalone])
    deployment.create(strong)
    deployment.shell.env["OURO_SOURCE_AUTH"] = PASSWORD
    command, = blocks("docs/migrate.md", "Importing into a new deployment")
    deployment.shell("echo cutover | script -qec '%s' /dev/null" % command.strip())
    deployment.check(expected)

    deployment.fail_over_and_rebalance()
    master = deployment.own_port["7001"] = deployment.masters()[-1]
    replica = deployment.replica_of(master)
    wait_until(lambda: b"strong_members:2" in ask(master, "INFO", "replication"), 60)
    for port in (replica, master):
        deployment.shell("redis-cli -p {0} SHUTDOWN SAVE && flock {0}/strong.conf.lock true && mv {0} old{0} && "
                         "cp -a old{0} {0}".format(port))
    deployment.start(master, strong)
    assert b"strong_serving:0" in ask(master, "INFO", "replication")
    assert deployment.shell.paste("".join(blocks("docs/strong.md", "Moving a stopped strong shard"))) == "OK\n"
    deployment.start(replica, strong)
    wait_until(lambda: b"strong_members:2" in ask(master, "INFO", "replication"), 60)
    deployment.check(expected)


@pytest.mark.parametrize("strong", ["no", "yes"])
def test_a_lost_majority_its_dead_nodes_and_a_lost_shard_are_replaced(deployment, strong):
    deployment.create("--cluster-node-timeout 2000 --strong %s --strong-timeout 2000" % strong)
    expected = fill(deployment.masters())
    deployment.run("Backup")
    deployment.fail_over_and_rebalance()
    deployment.wait_for_replicas()

    deployment.kill(*deployment.masters()[1:])
    with pytest.raises(AssertionError, match="Writes .*are lost.*add --takeover"):
        deployment.shell("ouro-slots replace 127.0.0.1:7001")
    deployment.run("A lost majority")
    assert contents(deployment.ports[0]) == expected
    deployment.start_replacements()
    deployment.run("A dead node or host")
    deployment.check(expected)

    master = max(deployment.masters(), key=lambda port: ask(port, "DBSIZE"))
    deployment.kill(master, deployment.replica_of(master))
    deployment.start_replacements()
    deployment.run("A lost shard")
    deployment.check(expected)
    for port in deployment.ports:
        assert ask(port, "CLUSTER", "NODES").count(b"\n") == 6 and ask(port, "CONFIG", "GET", "strong")[1] == strong.encode()


def test_a_restore_is_rehearsed_and_then_follows_the_loss_of_the_whole_cluster(deployment):
    deployment.create()
    expected = fill(deployment.masters())
    deployment.shell("ouro-slots archive 127.0.0.1:7001 /var/lib/ouro-archive >archiver.log 2>&1 & echo $! >archiver.pid")
    wait_until(lambda: "can be restored" in deployment.shell("cat archiver.log || true"), 60, 0.2)
    rehearsal, = blocks(PAGE, "Rehearsing a restore")
    assert "Keys: %d," % len(DATA) in deployment.shell(rehearsal.replace("-5m", str(deployment.await_archive())))
    for pid in [int(deployment.shell("cat archiver.pid")), *map(process_id, deployment.ports)]:
        os.kill(pid, signal.SIGKILL)
    deployment.ports, deployment.own_port["7001"] = deployment.spare, deployment.spare[0]
    for port in deployment.ports:
        deployment.start(port, "")
    deployment.shell("ouro-slots create --replicas 0 " + " ".join("127.0.0.1:%d" % port for port in deployment.ports))
    deployment.run("The loss of the whole cluster")
    assert contents(deployment.ports[0]) == expected


def test_a_torn_file_is_repaired_and_a_snapshot_from_before_a_rebalance_is_restored(deployment):
    options = "--cluster-node-timeout 60000"
    deployment.create(options)
    expected = fill(deployment.masters())
    for port in deployment.masters():
        deployment.shell("mkdir -p snapshots && redis-cli -p {0} SAVE && cp {0}/dump.rdb snapshots/{0}.rdb".format(port))
    deployment.fail_over_and_rebalance()

    master = max(deployment.masters(), key=lambda port: ask(port, "DBSIZE"))
    replica = deployment.replica_of(master)
    for port in (replica, master):
        deployment.stop(port)
    with open(max(deployment.shell.folder.glob("%d/appendonlydir/*.incr.aof" % master)), "ab") as file:
        file.write(b"*3\r\n$3\r\nSET\r\n")
    check, fix = ("cd %d && %s" % (master, line) for line in page(PAGE, "Repair")[2:])
    with pytest.raises(AssertionError, match="DAMAGED"):
        deployment.shell(check)
    deployment.shell(fix)
    for port in (master, replica):
        deployment.start(port, options + " --aof-load-truncated no")
    deployment.check(expected)

    assert all(ask(port, "FLUSHALL") == b"OK" for port in deployment.masters())
    deployment.shell("ouro-slots restore snapshots 127.0.0.1:7001")
    deployment.check(expected)
