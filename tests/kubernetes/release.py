"""A Helm release of the chart, and a client that writes to it throughout a test."""

import base64
import contextlib
import http.client
import itertools
import json
import os
import socket
import ssl
import subprocess
import sys
import threading
import time

import redis
import yaml

from charts import ROOT

sys.path.insert(0, str(ROOT / "tests"))

from examples import code_blocks  # noqa: E402

PATIENCE_S = 300
DNS_SERVER = "10.77.0.1"
SHORT_DNS = "--set dnsCacheSeconds=3"   # as in the DNS server of `cluster`


def sh(command, fails=False, **variables):
    """Runs shell commands in the repository, and returns their output."""
    print(time.strftime("%X"), "$", command.strip(), flush=True)
    done = subprocess.run(["bash", "-euo", "pipefail", "-c", command], cwd=ROOT, env={**os.environ, **variables}, text=True,
                          stdin=subprocess.DEVNULL, capture_output=True, timeout=2 * PATIENCE_S, check=False)
    assert (done.returncode != 0) == fails, done.stdout + done.stderr
    return done.stdout + done.stderr if fails else done.stdout


def manual(page, heading):
    return [block.text for block in code_blocks((ROOT / page).read_text()) if block.headings[-1] == heading]


def objects(*query):
    found = json.loads(subprocess.check_output(["kubectl", "get", *query, "-o", "json"]))
    return found.get("items", found)


def list_pods(selector):
    """Asks the API server directly, because kubectl needs too much CPU time for polling."""
    with open(os.environ["KUBECONFIG"]) as file:
        config = yaml.safe_load(file)
    cluster, user, context = (config[part + "s"][0][part] for part in ("cluster", "user", "context"))
    trust = ssl.create_default_context(cafile=os.environ["CLUSTER_FILES"] + "/crt")
    with contextlib.closing(http.client.HTTPSConnection(cluster["server"].removeprefix("https://"), context=trust)) as api:
        api.request("GET", f"/api/v1/namespaces/{context['namespace']}/pods?labelSelector={selector}",
                    headers={"Authorization": "Bearer " + user["token"]})
        return json.load(api.getresponse())["items"]


def wait_until(condition, what):
    end = time.monotonic() + PATIENCE_S
    while not (result := condition()):
        assert time.monotonic() < end, what
        time.sleep(1)
    return result


def is_ready(pod):
    return "deletionTimestamp" not in pod["metadata"] and any(
        c["type"] == "Ready" and c["status"] == "True" for c in pod["status"].get("conditions", []))


def resolve(name):
    """Asks the cluster's DNS server for a pod's address, which ends the reply."""
    question = b"".join(bytes([len(label)]) + label for label in name.encode().split(b"."))
    with socket.socket(type=socket.SOCK_DGRAM) as s:
        s.settimeout(5)
        s.sendto(bytes.fromhex("0001 0100 0001 0000 0000 0000") + question + bytes.fromhex("00 0001 0001"), (DNS_SERVER, 53))
        reply = s.recv(4096)
    if not reply[7]:
        raise socket.gaierror(f"{name} has no address")
    return socket.inet_ntoa(reply[-4:])


def getaddrinfo(host, *arguments, system=socket.getaddrinfo, **options):
    return system(resolve(host) if str(host).endswith(".cluster.local") else host, *arguments, **options)


socket.getaddrinfo = getaddrinfo    # Cluster clients are redirected to the names of pods.


class Release:
    def __init__(self, name):
        self.name, self.secret, self.tls = name, name, {}
        self.acknowledged, self.keys = [], itertools.count()
        self.selector = f"app.kubernetes.io/instance={name},app.kubernetes.io/component=server"

    def install(self, values="", fails=False):
        return sh(f'helm install {self.name} tools/chart --set image="$IMAGE" {SHORT_DNS} --wait {values}', fails)

    def upgrade(self, values, fails=False):
        return sh(f"helm upgrade {self.name} tools/chart --reuse-values --wait {values}", fails)

    def uninstall(self):
        sh(f"helm uninstall {self.name}")
        wait_until(lambda: not self.pods(), "the pods are gone")

    def delete(self):
        sh(f"""helm uninstall {self.name} --ignore-not-found
               kubectl delete statefulset,job,pod,pvc,secret -l app.kubernetes.io/instance={self.name} --grace-period 1""")

    def pods(self):
        return {pod["metadata"]["name"]: pod for pod in list_pods(self.selector)}

    def use_secret(self, name):
        self.secret = name
        self.password = base64.b64decode(objects("secret", name)["data"]["password"])

    def connect(self, pod=None, timeout=30):
        """Connects to the Service, or to a pod's own port."""
        if not hasattr(self, "address"):
            self.use_secret(self.secret)
            self.address = objects("service", self.name)["spec"]["clusterIP"]
            if not pod:
                self.await_route()
        host, port = (pod["status"]["podIP"], 7000) if pod else (self.address, 6379)
        return redis.Redis(host, port, password=self.password, socket_timeout=timeout, socket_connect_timeout=1, **self.tls)

    def await_route(self):
        """kube-proxy routes to a pod some time after Helm has seen it ready. A Service that stays closed fails the next command."""
        for _ in range(40):
            with contextlib.suppress(OSError), socket.create_connection((self.address, 6379), timeout=1):
                return
            time.sleep(0.25)

    def connect_to_cluster(self, timeout):
        nodes = [redis.cluster.ClusterNode(f"{name}.{self.name}-nodes.{pod['metadata']['namespace']}.svc.cluster.local", 7000)
                 for name, pod in self.pods().items()]
        return redis.RedisCluster(startup_nodes=nodes, password=self.password, socket_timeout=timeout, socket_connect_timeout=1)

    def info(self, pod):
        client = self.connect(pod)
        return client.info() | dict(line.split(":", 1) for line in client.execute_command("CLUSTER", "INFO").decode().splitlines())

    def master(self, shard):
        return next(pod for name, pod in self.pods().items()
                    if name.startswith(f"{self.name}-{shard}-") and self.connect(pod).info("replication")["role"] == "master")

    def settle(self, n):
        """Waits until n pods are ready, and each of them knows exactly these and that they serve all slots."""
        def settled():
            pods = self.pods().values()
            with contextlib.suppress(redis.RedisError):
                return len(pods) == n and all(map(is_ready, pods)) and all(
                    b"cluster_known_nodes:%d\r" % n in info and b"cluster_slots_ok:16384" in info
                    for info in (self.connect(pod).execute_command("CLUSTER", "INFO") for pod in pods))
        wait_until(settled, f"{n} pods form a healthy cluster")

    def write(self, connect, stop, times):
        client = connect(timeout=3)
        while not stop.wait(0.025):
            key = next(self.keys)
            try:
                client.set(f"key:{key}", key)
            except (redis.RedisError, redis.exceptions.RedisClusterException, OSError) as error:
                print(time.strftime("%X"), repr(error))
                client = connect(timeout=3) if connect == self.connect else client
            else:
                self.acknowledged.append(key)
                times.append(time.monotonic())

    def lost(self):
        client, keys = self.connect(), self.acknowledged.copy()
        values = [v for at in range(0, len(keys), 500) for v in client.mget(f"key:{n}" for n in keys[at:at + 500])]
        return [n for n, value in zip(keys, values) if value != b"%d" % n]

    @contextlib.contextmanager
    def writing(self, record, client="plain"):
        """Writes during the block, and then checks every write that this release has ever acknowledged."""
        stop, times = threading.Event(), []
        self.connect()
        connect = self.connect_to_cluster if client == "cluster" else self.connect
        writer = threading.Thread(target=self.write, args=(connect, stop, times))
        writer.start()
        try:
            wait_until(lambda: len(times) > 20, "the first writes succeed")
            yield
            before = len(times)
            wait_until(lambda: len(times) > before + 40, "writes succeed again")
        finally:
            stop.set()
            writer.join()
        assert not self.lost()
        record(client, len(times), max(b - a for a, b in zip(times, times[1:])))
