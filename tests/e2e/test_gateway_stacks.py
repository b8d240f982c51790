"""Requests across shards wait or fail cleanly when a node cannot map another stack."""

import contextlib
import platform
import re
import resource
import subprocess
from pathlib import Path

import pytest

from gateway_harness import frozen, gateway_cluster, key_on
from harness import ROOT, Error, encode, wait_until

pytestmark = pytest.mark.ouro_only

CLIENTS = 2000


def limit_address_space(node, spare_mb):
    used_kb = int(re.search(r"VmSize:\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1])
    limit = (used_kb << 10) + (spare_mb << 20)
    resource.prlimit(node.pid, resource.RLIMIT_AS, (limit, resource.RLIM_INFINITY))


def test_a_node_without_address_space_for_a_stack_runs_scripts_and_refuses_to_load():
    with gateway_cluster(shards=1) as cluster, cluster.nodes[0].raw() as c:
        assert c.cmd("SET", "key", 1) == c.cmd("SAVE") == b"OK"
        assert c.cmd("SCRIPT", "LOAD", "return 1")
        limit_address_space(cluster.nodes[0], 1)
        assert c.cmd("EVAL", "return 1", 0) == 1
        assert isinstance(c.cmd("DEBUG", "RELOAD", "NOSAVE", "NOFLUSH"), Error) and c.cmd("GET", "key") == b"1"
        resource.prlimit(cluster.nodes[0].pid, resource.RLIMIT_AS, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))


def test_concurrent_requests_do_not_abort_a_node_with_little_address_space():
    args = ["--cluster-node-timeout", 60000, "--gateway-timeout", 600000]
    with gateway_cluster(args=args) as cluster, contextlib.ExitStack() as stack:
        files = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(files[0], 2 * CLIENTS), files[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, files)
        home = cluster.nodes[0]
        clients = [stack.enter_context(home.gateway(timeout=60)) for _ in range(CLIENTS)]
        keys = [(key_on(0, f"a{n}"), key_on(1, f"b{n}")) for n in range(CLIENTS)]
        limit_address_space(home, 200)

        def run_at_once(request):
            before = int(home.info("gateway")["gateway_requests"])
            with frozen(cluster.nodes[1]):
                for c, pair in zip(clients, keys):
                    c.send(encode(request(*pair)))
                wait_until(lambda: int(home.info("gateway")["gateway_requests"]) >= before + CLIENTS, 60)
            return [c.read() for c in clients]

        assert run_at_once(lambda a, b: ["MSET", a, 1, b, 1]) == [b"OK"] * CLIENTS
        assert run_at_once(lambda a, b: ["MGET", a, b]) == [[b"1", b"1"]] * CLIENTS
        script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])"
        replies = run_at_once(lambda a, b: ["EVAL", script, 2, a, b])
        assert 2 in replies
        assert all(reply == 2 or (isinstance(reply, Error) and reply.startswith("OOM")) for reply in replies)
        for side in zip(*keys):
            assert clients[0].cmd("MGET", *side) == [b"2" if reply == 2 else b"1" for reply in replies]
        resource.prlimit(home.pid, resource.RLIMIT_AS, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))


@pytest.mark.skipif(platform.machine() != "x86_64", reason="the flag is for x86")
def test_the_code_that_switches_stacks_keeps_the_mark_for_indirect_branch_tracking(tmp_path):
    subprocess.run(["cc", "-fcf-protection", "-c", f"{ROOT}/common/fiber_switch.S", "-o", tmp_path / "o"], check=True)
    assert b"x86 feature: IBT\n" in subprocess.check_output(["readelf", "-n", tmp_path / "o"])
