"""The chart on a real Kubernetes, with the commands of the manual. Run it with `tools/test kubernetes`."""

import os
import subprocess
import time
import urllib.request

import pytest

from release import ROOT, Release, is_ready, manual, objects, sh, wait_until

PAGE = "docs/kubernetes.md"


def addresses(release):
    return {pod["status"]["podIP"] for pod in release.pods().values()}


def pod_ids(release):
    return {name: pod["metadata"]["uid"] for name, pod in release.pods().items()}


def shards_with_keys(release, n):
    return sum(release.connect(release.master(shard)).dbsize() > 0 for shard in range(n))


@pytest.fixture
def new_release():
    releases = []
    yield lambda name: releases.append(Release(name)) or releases[-1]
    for release in releases:
        release.delete()


class TestDefaults:
    """One release goes through these cases in order."""

    @pytest.fixture(scope="class")
    def ouro(self):
        release = Release("ouro")
        sh(*manual(PAGE, "Install"))
        yield release
        release.delete()

    def test_connect(self, ouro):
        ouro.settle(6)
        assert ouro.connect().ping() and sh(*manual(PAGE, "Connect")) == ouro.password.decode() + "OK\n"
        assert sh("kubectl exec ouro-0-0 -- /chart/cli -c -h ouro-nodes -p 7000 GET greeting") == "hello\n"
        status = sh("kubectl exec ouro-0-0 -- sh -c 'cat /proc/1/status; ! ls /var/run/secrets'")
        assert "Uid:\t6379" in status and "CapEff:\t0000000000000000" in status

    def test_a_deleted_master(self, ouro, record):
        with ouro.writing(record):
            sh(f"kubectl delete pod {ouro.master(0)['metadata']['name']}")
            ouro.settle(6)

    def test_a_lost_volume(self, ouro, record):
        name = ouro.master(1)["metadata"]["name"]
        with ouro.writing(record):
            sh(f"kubectl delete pvc data-{name} --wait=false; kubectl delete pod {name}")
            ouro.settle(6)

    def test_all_pods_deleted(self, ouro, record):
        with ouro.writing(record):
            sh(f"kubectl delete pod -l {ouro.selector}")
            ouro.settle(6)

    def test_scaling_out(self, ouro, record):
        before = pod_ids(ouro)
        with ouro.writing(record):
            sh(*manual(PAGE, "Scale"))
        ouro.settle(8)
        assert shards_with_keys(ouro, 4) == 4 and before.items() < pod_ids(ouro).items()

    def test_scaling_in_deletes_nothing_if_the_keys_do_not_fit(self, ouro):
        client = ouro.connect()
        keys = [f"large:{n}" for n in range(400)]
        for key in keys:
            client.set(key, os.urandom(200_000))
        client.config_set("maxmemory", "28mb")
        ouro.upgrade("--set shards=3", fails=True)
        assert "maxmemory" in sh("kubectl logs job/ouro-drain")
        ouro.settle(8)
        client.config_set("maxmemory", "50%")
        assert client.delete(*keys) == len(keys)

    def test_scaling_in_with_an_interrupted_hook(self, ouro, record):
        def slots_of_last_shard():
            mine, = (line for line in last.execute_command("CLUSTER", "NODES").splitlines() if b"myself" in line)
            return mine.split()[8:]

        last = ouro.connect(ouro.master(3))
        before = slots_of_last_shard()
        with ouro.writing(record):
            with subprocess.Popen("helm upgrade ouro tools/chart --reuse-values --set shards=3 --timeout 10m".split(),
                                  cwd=ROOT) as helm:
                while slots_of_last_shard() == before and helm.poll() is None:
                    time.sleep(0.01)
                for n in (1, 2, 3):
                    subprocess.run(["docker", "exec", os.environ["NODE_PREFIX"] + str(n), "pkill", "-KILL", "-f",
                                    "^ouro-slots ensure .*--drain"], check=False)
            assert helm.returncode == 0     # The Job starts another pod.
            ouro.settle(6)

    def test_scaling_out_with_old_volumes_and_a_rollback(self, ouro, record):
        assert objects("pvc", "data-ouro-3-0")
        with ouro.writing(record):
            sh(*manual(PAGE, "Scale"))
            assert shards_with_keys(ouro, 4) == 4
            sh(manual(PAGE, "Upgrade")[1])
            ouro.settle(6)

    def test_a_wrong_password_stops_at_the_first_pod_of_each_shard(self, ouro, record):
        before = pod_ids(ouro)
        with ouro.writing(record):
            sh("kubectl create secret generic wrong --from-literal password=wrong")
            ouro.upgrade("--set auth.secret=wrong --timeout 60s", fails=True)
            pods = ouro.pods()
            replaced = {name for name, uid in pod_ids(ouro).items() if uid != before[name]}
            assert replaced == {"ouro-0-1", "ouro-1-1", "ouro-2-1"} == {name for name in pods if not is_ready(pods[name])}
            sh(manual(PAGE, "Upgrade")[1])
            ouro.settle(6)

    def test_a_rollout(self, ouro, record):
        before = pod_ids(ouro)
        with ouro.writing(record):
            sh(manual(PAGE, "Upgrade")[0], IMAGE="docker.io/library/" + os.environ["IMAGE"])
        assert not before.items() & pod_ids(ouro).items()

    def test_rotating_the_password(self, ouro, record):
        accept, switch = manual(PAGE, "Rotate the password")
        old = ouro.password
        with ouro.writing(record):
            sh(accept)
            ouro.use_secret("ouro-2")
            sh(switch)
        with pytest.raises(Exception, match="invalid username-password"):
            ouro.connect().execute_command("AUTH", old)

    def test_backup_and_restore(self, ouro):
        sh(*manual(PAGE, "Back up"))
        client = ouro.connect()
        wait_until(lambda: ouro.connect(ouro.master(0)).info("persistence").get("backup_newest_time"), "the first backup")
        time.sleep(3)
        moment = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        time.sleep(2)
        client.flushall()
        sh(*manual(PAGE, "Restore"), TIME=moment)
        assert ouro.acknowledged and not ouro.lost()

    def test_a_drain(self, ouro, record):
        node = ouro.master(0)["spec"]["nodeName"]
        try:
            with ouro.writing(record):
                sh(f"kubectl drain {node} --delete-emptydir-data --timeout 10m")
                ouro.settle(6)
        finally:
            sh(f"kubectl uncordon {node}")


def test_a_cache_with_tls_survives_a_rollout_beside_a_release_that_takes_its_addresses(new_release, record, tmp_path):
    sh(f"""cd {tmp_path}
           openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.crt -subj /CN=ouro
           kubectl create secret generic tls --from-file tls.key --from-file tls.crt --from-file ca.crt=tls.crt""")
    cache, other = new_release("cache-ouro"), new_release("other-ouro")
    cache.tls = {"ssl": True, "ssl_ca_certs": tmp_path / "tls.crt"}
    cache.install("--set persistence.enabled=false,tls.secret=tls")
    other.install("--set replicas=0,tls.secret=tls,auth.secret=cache-ouro")
    other.tls, other.secret = cache.tls, "cache-ouro"
    other.connect().set("owner", "other")
    seen = addresses(cache)
    with cache.writing(record):
        cache.upgrade("--set config='timeout 1000'")
        cache.settle(6)
        seen |= addresses(cache)
        for _ in range(8):
            sh(f"kubectl delete pod -l {other.selector}")
            other.settle(3)
            if addresses(other) & seen:
                break
    assert addresses(other) & seen
    cache.settle(6)
    assert (other.connect().dbsize(), cache.connect().get("owner")) == (1, None)

    sh("kubectl delete pod cache-ouro-1-0 cache-ouro-1-1")
    cache.settle(6)
    assert 0 < len(cache.lost()) < len(cache.acknowledged) / 2


def test_a_standalone_server_from_rendered_files(new_release):
    one = new_release("one-ouro")
    one.secret, password = "odd", "a \"b\" 'c' \\d $(e) #f"
    sh("""kubectl create secret generic odd --from-literal password="$P" --from-literal username=metrics
          helm template one-ouro tools/chart --set image="$IMAGE",mode=standalone,auth.secret=odd,metrics.secret=odd |
              kubectl apply -f -
          kubectl rollout status statefulset/one-ouro-0 --timeout 10m
          kubectl wait job/one-ouro-drain --for condition=Complete --timeout 10m""", P=password)
    assert one.connect().set("a", 1)
    url = f"http://{one.pods()['one-ouro-0-0']['status']['podIP']}:9121/metrics"
    logins = urllib.request.HTTPBasicAuthHandler(urllib.request.HTTPPasswordMgrWithDefaultRealm())
    logins.add_password(None, url, "metrics", password)
    assert b"redis_up 1" in urllib.request.build_opener(urllib.request.ProxyHandler({}), logins).open(url).read()


def test_strong_mode_loses_nothing_with_a_kubernetes_node(new_release, record):
    """This case comes last, because the node does not return."""
    strong = Release("strong-ouro")
    strong.install("--set strong=true")
    strong.settle(6)
    wait_until(lambda: subprocess.run("kubectl exec strong-ouro-0-0 -- /chart/slots status localhost:7000".split(),
                                      check=False).returncode == 0, "each node is safe to lose")
    with strong.writing(record):
        node = strong.master(0)["spec"]["nodeName"]
        sh(f"docker kill {node}")
        wait_until(lambda: sum(map(is_ready, strong.pods().values())) < 6, "Kubernetes notices")
        time.sleep(5)
