"""Debian's Sidekiq, Celery, RQ and django-redis run through the gateway while the cluster grows, shrinks and fails over.

The programs in applications/ use the libraries as they would with one server. Every job increments a key of its own, so
a job that is lost or repeated is detected.
"""

import contextlib
import importlib.util
import os
import select
import shutil
import subprocess
import sys

import pytest

from gateway_harness import gateway_cluster
from harness import die_with_parent, wait_until
from slots_tool import TOOL, background
from strong_harness import kill, wait_serving

NEEDS_LIBRARIES = pytest.mark.skipif(
    not (os.access(TOOL, os.X_OK) and shutil.which("sidekiq") and
        all(map(importlib.util.find_spec, ["celery", "rq", "django_redis"]))),
    reason="needs ouro-slots, ruby-sidekiq, python3-celery, python3-rq and python3-django-redis")
pytestmark = [pytest.mark.slow, pytest.mark.ouro_only, NEEDS_LIBRARIES]

DIRECTORY = os.path.join(os.path.dirname(os.path.abspath(__file__)), "applications")
QUEUES = ["critical", "default", "mail", "low"]
WORKERS = {
    "sidekiq": ["sidekiq", "-r", "./sidekiq_app.rb", "-c", "2", *("-q" + queue for queue in QUEUES)],
    "celery": [sys.executable, "-m", "celery", "-A", "celery_app", "worker", "--pool", "solo", "-Q", ",".join(QUEUES)],
    "rq": [sys.executable, "-m", "rq.cli", "worker", "--worker-class", "rq.SimpleWorker", *QUEUES],
}
PRODUCERS = {"sidekiq": ["ruby", "sidekiq_app.rb"],
             **{name: [sys.executable, name + "_app.py"] for name in ("celery", "rq", "django")}}


class Applications(contextlib.ExitStack):
    def __init__(self, server, logs):
        super().__init__()
        self.server, self.logs, self.rounds = server, logs, 0
        self.workers = [self.start(name, "worker", argv) for name, argv in WORKERS.items()]
        self.producers = [self.start(name, "producer", argv) for name, argv in PRODUCERS.items()]

    def start(self, name, role, argv):
        url = f"redis://{self.server}/{int(name == 'django')}"
        path = self.logs / f"{name}-{role}.log"
        with open(path, "wb") as log:
            process = self.enter_context(subprocess.Popen(
                argv, bufsize=0, cwd=DIRECTORY, stdin=subprocess.PIPE, stdout=log if role == "worker" else subprocess.PIPE,
                stderr=log, env=dict(os.environ, REDIS_URL=url, RQ_REDIS_URL=url, PYTHONDONTWRITEBYTECODE="1"),
                preexec_fn=die_with_parent))
        self.callback(process.kill)
        self.callback(lambda: print("----", path.name, path.read_text()[-1200:]))
        return process

    def play_round(self):
        self.rounds += 1
        for producer in self.producers:
            producer.stdin.write(b"%d\n" % self.rounds)
        for producer in self.producers:
            wait_until(lambda: select.select([producer.stdout], [], [], 1)[0], 120, what=str(producer.args))
            assert producer.stdout.readline() == b"ok\n", producer.args

    def play_until(self, condition):
        wait_until(lambda: self.play_round() or condition(), 180, 0.1, "the change of the cluster")
        self.play_round()

    def play_during(self, *command):
        with background(*command) as tool:
            try:
                self.play_until(lambda: tool.poll() is not None)
            finally:
                tool.kill()
            assert tool.returncode == 0, tool.stdout.read()

    def assert_each_job_ran_once(self, c):
        keys = [f"{name}-runs:{n + 1}:{queue}" for name in WORKERS for n in range(self.rounds) for queue in QUEUES]
        assert dict(zip(keys, c.cmd("MGET", *keys))) == dict.fromkeys(keys, b"1")
        assert [worker.poll() for worker in self.workers] == [None] * len(WORKERS)


def test_job_queues_and_a_cache_survive_resizing_and_failovers(tmp_path):
    options = ["--cluster-databases", 2, "--cluster-node-timeout", 15000, "--strong-timeout", 3000]
    with gateway_cluster(strong=True, args=options) as cluster:
        gateway, leaving, master, _, _, replica = cluster.nodes
        with Applications(f"127.0.0.1:{gateway.gateway_port}", tmp_path) as applications:
            applications.play_round()

            added = [cluster.add(), cluster.add()]
            applications.play_during("add", gateway.address, *(node.address for node in added), "--by", "keys")
            assert added[0].cmd("DBSIZE") > 0
            applications.play_during("remove", gateway.address, leaving.address, "--shard", "--settle", 0)

            assert replica.cmd("CLUSTER", "FAILOVER") == b"OK"
            applications.play_until(master.in_sync)
            for log in tmp_path.glob("*.log"):
                assert "Error" not in log.read_text(), log.name

            # As with one server, a crash disconnects the clients whose writes are in flight. The workers are blocked.
            wait_serving(replica, master)
            wait_until(lambda: len(set(master.info("replication")["strong_witnesses"].split("/"))) == 1, 60)
            with gateway.gateway() as c:    # RQ still writes after it has reported that it is idle.
                wait_until(lambda: b" cmd=blpop " in c.cmd("CLIENT", "LIST"), 60, what="RQ waits for a job")
            replica_id, lost_links = replica.id(), gateway.info("gateway")["gateway_lost_links"]
            kill(replica)
            wait_until(lambda: gateway.nodes()[replica_id]["link"] == "disconnected" and
                       gateway.info("gateway")["gateway_lost_links"] != lost_links, 60)
            applications.play_until(master.is_master)
            with gateway.gateway() as c:
                applications.assert_each_job_ran_once(c)
