"""redis-cli, redis-benchmark, redis-py and go-redis over TLS, each with a node, a pair, a cluster and Sentinels."""

import contextlib
import re
import shutil
import signal
import subprocess

import pytest
import redis
import redis.cluster
import redis.sentinel

import tls_setups
from harness import wait_until
from loads import go_build
from tls_harness import at, certificates

pytestmark = pytest.mark.ouro_only

OWN = ["--tls", "--cacert", "ca.crt", "--cert", "client.crt", "--key", "client.key"]


@pytest.fixture(scope="module")
def go_program(tmp_path_factory):
    return go_build(tmp_path_factory.mktemp("go"), "./anywhere", "anywhere")


@pytest.fixture(scope="module", params=["node", "pair", "cluster", "sentinels"])
def place(request):
    with contextlib.ExitStack() as stack:
        yield getattr(tls_setups, request.param)(stack)


def run(program, port, *args):
    """The output of one of Redis' programs."""
    if not shutil.which(program):
        pytest.skip("no %s here" % program)
    done = subprocess.run([program, "-p", str(port), *OWN, *args], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          timeout=60, cwd=certificates(), check=False)
    assert done.returncode == 0, done.stdout
    return done.stdout


def master_port(place):
    """As redis-cli is told: by a Sentinel, if there is one."""
    if not place.name:
        return place.ports[0]
    host, port = run("redis-cli", place.ports[0], "SENTINEL", "GET-MASTER-ADDR-BY-NAME", place.name).split()
    assert host == "127.0.0.1"
    return int(port)


def test_redis_cli(place):
    port = master_port(place)
    follows = ["-c"] if place.is_cluster else []
    for key in "abc":       # of both halves of a cluster
        assert run("redis-cli", port, *follows, "SET", key, "1" + key).endswith("OK\n")
        assert run("redis-cli", port, *follows, "GET", key).endswith("1%s\n" % key)
    if place.replica:
        wait_until(lambda: run("redis-cli", place.replica.tls_port, "GET", "c") == "1c\n", what="the replica has it")


@pytest.mark.plain_build
def test_redis_benchmark(place):
    def benchmark(port, tests, *more):
        out = run("redis-benchmark", port, "-n", "500", "-c", "5", "-P", "4", "-q", "-t", tests, *more)
        assert len(re.findall(r"^\s*(?:SET|GET|PING_\w+): [\d.]+ requests per second", out.replace("\r", "\n"), re.M)) == 2, out
    if place.name:
        benchmark(place.ports[1], "ping")
    benchmark(master_port(place), "set,get", *(["--cluster"] if place.is_cluster else []))


def python_client(place):
    secure = {"ssl": True, "ssl_ca_certs": at("ca.crt"), "ssl_certfile": at("client.crt"), "ssl_keyfile": at("client.key")}
    if place.is_cluster:
        return redis.cluster.RedisCluster("127.0.0.1", place.ports[0], **secure)
    if place.name:
        asked = redis.sentinel.Sentinel([("127.0.0.1", port) for port in place.ports], sentinel_kwargs=secure, **secure)
        return asked.master_for(place.name)
    return redis.Redis("127.0.0.1", place.ports[0], **secure)


def test_redis_py(place):
    client = python_client(place)
    pipe = client.pipeline() if place.is_cluster else client.pipeline(transaction=False)
    for i in range(200):
        pipe.set("python%d" % i, "x" * i)
    assert all(pipe.execute())
    assert [len(client.get("python%d" % i)) for i in range(200)] == list(range(200))
    if place.is_cluster:
        assert {n.port for n in client.get_nodes()} == set(place.ports)
    if place.replica:
        assert client.wait(1, 10000) == 1
    client.close()


@contextlib.contextmanager
def go_client(program, place, replica=None):
    """A function that has go-redis use the servers, for keys that begin with a word."""
    more = ["-master", place.name] if place.name else []
    more += ["-replica", "127.0.0.1:%d" % replica.tls_port] if replica else []
    with subprocess.Popen([program, *more, certificates(), *("127.0.0.1:%d" % port for port in place.ports)], text=True,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as p:
        def use(word):
            p.stdin.write(word + "\n")
            p.stdin.flush()
            assert p.stdout.readline() == "ok\n", p.stderr.read()
        yield use
        p.stdin.close()


def test_go_redis(place, go_program):
    with go_client(go_program, place, place.replica) as use:
        use("go")
    assert sum(server.redis().dbsize() for server in place.servers) >= 50


@pytest.mark.parametrize("place", ["sentinels"], indirect=True)
def test_clients_follow_a_failover(place, go_program):
    """The last test with these Sentinels: their master dies."""
    python = python_client(place)
    with go_client(go_program, place) as use:
        use("before")
        assert python.wait(1, 10000) == 1
        master, replica = place.servers
        master.may_die = True
        master.send_signal(signal.SIGKILL)
        use("after")

        def python_writes():
            with contextlib.suppress(redis.ConnectionError, redis.TimeoutError, redis.ReadOnlyError):
                return python.set("python", 1)
        wait_until(python_writes, 30, 0.1, "redis-py finds the new master")
    assert master_port(place) == replica.tls_port
    with replica.raw() as c:
        assert c.cmd("MGET", "before49", "after49", "python") == [b"49", b"49", b"1"]
