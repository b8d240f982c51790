"""The Helm chart's scripts, with network namespaces as pods. tests/kubernetes runs them on a real Kubernetes."""

import base64
import contextlib
import os
import pathlib
import re
import signal
import subprocess
import threading
import time

import pytest

from harness import die_with_parent, wait_until
from network import private_network
from pods import GATEWAY, PORT, Pods
from slots_tool import TOOL

pytestmark = pytest.mark.ouro_only

SCRIPTS = pathlib.Path(__file__).resolve().parents[2] / "tools/chart/files"
FIXED = "mode=cluster, tls=false"
CONFIG = f"""dir /data
port {PORT}
gateway-port {GATEWAY}
save ""
appendonly yes
maxmemory 50%
cluster-enabled yes
cluster-node-timeout 5000
cluster-auto-placement no
repl-diskless-sync-delay 0
shutdown-on-sigterm failover
"""


class Chart:
    def __init__(self, pods, stack):
        self.pods, self.stack, self.nodes = pods, stack, ""
        self.config = "cluster-auto-placement yes\n"

    def list(self, shards, size):
        listed = [[f"o-{shard}-{pod}" for pod in range(size)] for shard in range(shards)]
        self.nodes = "".join(",".join(f"{name}:{PORT}" for name in shard) + "\n" for shard in listed)
        return [name for shard in listed for name in shard]

    def install(self, shards, size):
        new = [name for name in self.list(shards, size) if name not in self.pods.processes]
        self.pods.start(*new)
        return new

    def form(self):
        with self.pods.ensure(self.nodes.replace(f":{PORT}", ""), "--replicas", 0) as tool:
            assert tool.wait(120) == 0, tool.stdout.read()

    def container(self, name):
        """Copies the scripts, with their absolute paths moved into a directory."""
        root = self.pods.directory / f"{name}.root"
        for directory in "chart", "layout", "tmp", "data":
            (root / directory).mkdir(parents=True, exist_ok=True)
        for script in SCRIPTS.iterdir():
            if not (root / "chart" / script.name).exists():     # It may be running.
                text = re.sub(r"(?<![\w/])/(chart|layout|tmp|data|tls|secrets)\b", rf"{root}/\1", script.read_text())
                text = re.sub(r"run sleep \d+", "run sleep 0.3", text).replace("sleep 5", "sleep 1")
                (root / "chart" / script.name).write_text(text)
                (root / "chart" / script.name).chmod(0o755)
        (root / "chart/ouro.conf").write_text(self.config.replace("/data", f"{root}/data"))
        (root / "layout/nodes").write_text(self.nodes)
        return root

    def start(self, name, script, *arguments):
        root = self.container(name)
        process = self.stack.enter_context(subprocess.Popen(
            ["nsenter", "--net", "--target", str(self.pods.processes[name].pid), *self.pods.with_hosts,
             root / "chart" / script, *arguments],
            env=environment(POD_NAME=name, ANNOUNCED_NAME=name), start_new_session=True, preexec_fn=die_with_parent))
        return root, process

    def join(self, name):
        root, process = self.start(name, "join")
        self.stack.callback(os.killpg, process.pid, signal.SIGKILL)
        return root

    def run(self, script, *arguments, code=0, **variables):
        root = self.container("hook")
        done = subprocess.run([*self.pods.with_hosts, root / "chart" / script, *map(str, arguments)], text=True, check=False,
                              env=environment(OLD_FIXED=FIXED, OLD_NODES=self.nodes, TMPDIR=root / "tmp", **variables),
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=170)
        assert done.returncode == code, done.stdout
        return done.stdout

    def reports(self, name, text):
        return text.encode() in self.pods.cmd(name, "INFO") + self.pods.cmd(name, "CLUSTER", "INFO")


def environment(tool=TOOL, **variables):
    return {**os.environ, "PATH": f"{os.path.dirname(tool)}:{os.environ['PATH']}", **variables}


@pytest.fixture
def chart(tmp_path):
    with private_network(), contextlib.ExitStack() as stack:
        pods = Pods(tmp_path, "--cluster-voter", "yes", "--maxmemory", "100mb")
        stack.callback(pods.close)
        yield Chart(pods, stack)


def test_a_new_shard_fills_itself_stays_out_after_a_drain_and_returns_in_a_rollback(chart):
    for shards in 1, 2:
        root = chart.join(*chart.install(shards, 1))
        wait_until((root / "data/had-slots").exists, 120)
        assert (root / "tmp/joined").exists() and chart.reports("o-0-0", f"cluster_size:{shards}")
    chart.pods.publish(**{"o-1-0": chart.pods.addresses["o-0-0"]})      # The hook must not mark the wrong pod.
    chart.run("drain", FIXED, 1, 1)
    chart.pods.publish(**chart.pods.addresses)
    assert [len(chart.pods.cmd(name, "ACL", "USERS")) for name in ("o-0-0", "o-1-0")] == [1, 2]
    chart.pods.cmd("o-1-0", "CONFIG", "RESETSTAT")
    wait_until(lambda: re.search(rb"acl\|users:calls=([4-9]|\d\d)", chart.pods.cmd("o-1-0", "INFO", "commandstats")), 60)
    assert chart.reports("o-1-0", "cluster_known_nodes:1")
    chart.pods.processes["o-1-0"].send_signal(signal.SIGSTOP)      # A slow pod must lose its mark too.
    threading.Timer(14, chart.pods.processes["o-1-0"].send_signal, [signal.SIGCONT]).start()
    chart.run("drain", FIXED, 2, 1)
    wait_until(lambda: chart.reports("o-1-0", "cluster_state:ok"), 60)


def test_the_hook_switches_strong_mode_and_refuses_what_would_do_harm(chart):
    names = chart.install(1, 3)
    chart.form()
    assert "resources.limits.memory above" in chart.run("drain", FIXED, 1, 3, MAXMEMORY="100000", code=3)
    chart.run("drain", FIXED, 1, 3, STRONG="no")
    assert not any(chart.reports(name, "strong_serving") for name in names)
    chart.run("drain", FIXED, 1, 3, MAXMEMORY="50000000", STRONG="yes")
    wait_until(lambda: any(chart.reports(name, "strong_members:3") for name in names), 60)
    chart.run("drain", FIXED, 1, 3, STRONG="no")
    assert not any(chart.reports(name, "strong_serving") for name in names)
    chart.pods.stop(names.pop())
    chart.run("drain", FIXED, 1, 3, STRONG="no")
    assert "o-0-2 does not answer" in chart.run("drain", FIXED, 1, 3, STRONG="yes", code=3)
    for name in names:
        chart.pods.cmd(name, "CONFIG", "SET", "requirepass", "old")
    assert "auth.alsoAccept" in chart.run("drain", FIXED, 1, 3, REDISCLI_AUTH="new", code=3)


def test_the_hook_checks_the_memory_even_if_the_master_is_down(chart):
    master, _ = chart.install(1, 2)
    chart.form()
    chart.pods.processes[master].kill()
    assert "resources.limits.memory above" in chart.run("drain", FIXED, 1, 2, MAXMEMORY="100000", code=3)


def test_the_hook_checks_the_password_even_if_all_pods_are_slow(chart):
    for name in chart.install(1, 2):
        chart.pods.cmd(name, "CONFIG", "SET", "requirepass", "old")
        chart.pods.processes[name].send_signal(signal.SIGSTOP)
        threading.Timer(8, chart.pods.processes[name].send_signal, [signal.SIGCONT]).start()
    assert "auth.alsoAccept" in chart.run("drain", FIXED, 1, 2, REDISCLI_AUTH="new", code=3)


def test_the_hook_refuses_a_configuration_that_the_server_rejects(chart):
    def upgrade(config, code=0, **variables):
        text = "dir /data\nport 7000\ncluster-enabled yes\n".replace("/data", f"{chart.container('hook')}/data") + config
        return chart.run("drain", FIXED, 1, 1, CONFIG=base64.b64encode(text.encode()), code=code, **variables)

    chart.install(1, 1)
    for line, reason in ("maxmemory-polcy allkeys-lru", "maxmemory-polcy"), ("user app on +nosuch", "nosuch"):
        assert reason in upgrade(line, code=3)
    upgrade("timeout 9\naclfile users.acl\ninclude only-in-the-pods.conf")
    assert "at least 16" in upgrade("", code=3, CLUSTER_SECRET_NAME="s", CLUSTER_SECRET="short")
    assert "Create the Secret s" in upgrade("", code=3, CLUSTER_SECRET_NAME="s", OLD_CLUSTER_SECRET="other")
    upgrade("", CLUSTER_SECRET_NAME="s", CLUSTER_SECRET="0123456789abcdef\r\n", REDISCLI_AUTH="a")
    upgrade("", CLUSTER_SECRET_NAME="s", CLUSTER_SECRET="# Managed by a template\n0123456789abcdef\n", REDISCLI_AUTH="a")


def test_the_archiver_starts_while_the_first_pod_is_down(chart):
    first, second = chart.install(2, 1)
    chart.form()
    chart.pods.stop(first)
    root, process = chart.start(second, "archive", first, str(PORT))
    chart.stack.callback(os.killpg, process.pid, signal.SIGKILL)
    wait_until(lambda: any(path.is_file() for path in (root / "data/archive/base").rglob("*")), 90)


def test_the_archiver_follows_a_pod_whose_old_address_another_pod_has_taken(chart):
    def is_asked(name):
        return b"replication|position" in chart.pods.cmd(name, "INFO", "commandstats")

    master, replica = chart.install(1, 2)
    chart.form()
    _, process = chart.start(master, "archive", master, str(PORT))
    chart.stack.callback(os.killpg, process.pid, signal.SIGKILL)
    wait_until(lambda: is_asked(replica), 90)
    address = chart.pods.addresses[replica]
    chart.pods.stop(replica)
    chart.pods.start("other")
    subprocess.run(["nsenter", "--net", "--target", str(chart.pods.processes["other"].pid),
                    "ip", "address", "add", address, "dev", "lo"], check=True)
    subprocess.run(["nsenter", "--net", "--target", str(chart.pods.processes[master].pid),
                    "ip", "neighbor", "flush", "to", address], check=True)
    wait_until(lambda: is_asked("other"), 90)
    chart.pods.start(replica)
    wait_until(lambda: is_asked(replica), 60)


def test_only_a_master_waits_for_a_restarting_archiver(chart):
    def report(age):
        second = int(time.time()) - age
        assert chart.pods.cmd(master, "REPLICATION", "BACKED-UP", second, second, 0) == b"OK"

    master, replica = chart.install(1, 2)
    chart.form()
    report(age=600)
    assert [chart.start(name, "await-backup")[1].wait(30) for name in (master, replica)] == [0, 0]
    report(age=5)
    _, waiting = chart.start(master, "await-backup")
    with pytest.raises(subprocess.TimeoutExpired):
        waiting.wait(3)
    report(age=0)
    assert waiting.wait(30) == 0
