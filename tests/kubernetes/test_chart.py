"""The chart on a real Kubernetes, with the commands of the manual. Run it with `tools/test kubernetes`.

The classes run in parallel. The cases of a class run in order, and those that take the fixture `ouro` share its release."""

import collections
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import subprocess
import time
import urllib.request
import uuid

import pytest
import redis

from charts import LAST_WITH_STRONG_FALSE, LATEST_COMMIT, LATEST_VERSION, ROOT, old_chart, parent_chart
from release import SHORT_DNS, Release, is_ready, manual, objects, sh, wait_until

pytestmark = pytest.mark.usefixtures("namespace", "no_crashes")

PAGE, REFERENCE = "docs/kubernetes.md", "docs/reference/chart.md"
QUESTION = "--set strong=yes or --set strong=no"
POD_NETWORK = "10.78.0.0/16"    # as in `cluster`
CERTIFICATE = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.crt -subj /CN=ouro"


def addresses(release):
    return {pod["status"]["podIP"] for pod in release.pods().values()}


def pod_ids(release):
    return {name: pod["metadata"]["uid"] for name, pod in release.pods().items()}


def shards_with_keys(release, n):
    return sum(release.connect(release.master(shard)).dbsize() > 0 for shard in range(n))


def slots_of(client):
    mine, = (line for line in client.execute_command("CLUSTER", "NODES").splitlines() if b"myself" in line)
    return mine.split()[8:]


def add_megabytes(client, n):
    keys = [f"large:{n}" for n in range(5 * n)]
    for key in keys:
        client.set(key, os.urandom(200_000))
    return keys


def modes(release):
    return {release.connect(pod).config_get("strong")["strong"] for pod in release.pods().values()}


def replication(release, shard):
    """Returns INFO of each pod of the shard that answers."""
    found = {}
    for name, pod in release.pods().items():
        with contextlib.suppress(KeyError, redis.RedisError):
            if name.startswith(f"{release.name}-{shard}-"):
                found[name] = release.connect(pod).info("replication")
    return found


def await_members(release, shard, n):
    """Returns the name of the master."""
    return wait_until(lambda: [name for name, info in replication(release, shard).items()
                               if (info["strong_state"], info.get("strong_members")) == ("master", n)], f"{n} members")[0]


def await_resumption(release, shard, since):
    wait_until(lambda: any(info.get("strong_resumed_time", 0) >= int(since) for info in replication(release, shard).values()),
               "the shard resumes and reports it")


def volume(name):
    number = objects("pvc", f"data-{name}")["spec"]["volumeName"].removeprefix("volume-")
    return pathlib.Path(os.environ["CLUSTER_FILES"], "volumes", number)


def signal_servers(pods, signal):
    """One command signals them all, so that they stop at nearly the same time."""
    ids = [status["containerID"].rpartition("/")[2] for pod in pods for status in pod["status"]["containerStatuses"]
           if status["name"] == "server"]
    pids = []
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "comm").read_text() == "ouro-server\n" and any(id in (process / "cgroup").read_text() for id in ids):
                pids.append(process.name)
    assert len(pids) >= len(pods)
    sh(f"kill -{signal} {' '.join(pids)}")


def await_secret(release, mode, count=None):
    def has_it(pod):
        info = release.connect(pod).info("cluster")
        return info["cluster_secret"] == mode and count in (None, str(info.get("cluster_secret_fingerprints")).count(",") + 1)
    wait_until(lambda: all(map(has_it, release.pods().values())), f"the cluster secret is {mode}")


def accepts(pod, password):
    """Returns None if the pod does not answer."""
    try:
        return redis.Redis(pod["status"]["podIP"], 7000, password=password, socket_timeout=30, socket_connect_timeout=1).ping()
    except (redis.AuthenticationError, redis.ResponseError):
        return False
    except (KeyError, redis.RedisError):
        return None


@contextlib.contextmanager
def isolated(pod):
    """Drops the packets between this pod and all others. Its kubelet and the test's clients still reach it."""
    nft, address = f"docker exec -i {pod['spec']['nodeName']} nft", pod["status"]["podIP"]
    sh(f"""{nft} -f - <<<'table ip isolation {{
               chain between_pods {{
                   type filter hook forward priority 0
                   ip saddr {address} ip daddr {POD_NETWORK} drop
                   ip daddr {address} ip saddr {POD_NETWORK} drop
               }}
           }}'""")
    try:
        yield
    finally:
        sh(f"{nft} delete table ip isolation")


def health(pod):
    with contextlib.closing(http.client.HTTPConnection(pod["status"]["podIP"], 9121, timeout=30)) as connection:
        connection.request("GET", "/health/ready")
        response = connection.getresponse()
        return response.status, response.read().decode().strip()


def is_in_service(release, pod):
    return any(endpoint["conditions"]["ready"] and endpoint["targetRef"]["uid"] == pod["metadata"]["uid"]
               for part in objects("endpointslices", "-l", f"kubernetes.io/service-name={release.name}")
               for endpoint in part["endpoints"])


def await_log(pod, container, text):
    wait_until(lambda: text in subprocess.getoutput(f"kubectl logs {pod} -c {container}"), f"{pod} logs '{text}'")


@pytest.fixture
def new_release(crash_watch):
    releases = []
    yield lambda name: releases.append(Release(name)) or releases[-1]
    try:
        crash_watch.check()     # The logs end with the pods.
    finally:
        for release in releases:
            release.delete()


class TestOneShard:
    NAMESPACE = "one-shard"

    @pytest.fixture(scope="class")
    def ouro(self):
        sh(manual(PAGE, "Install")[0].replace("--wait", "--wait " + SHORT_DNS))
        return Release("ouro")

    def test_connect(self, ouro):
        ouro.settle(3)
        await_secret(ouro, "required")
        assert modes(ouro) == {"yes"}
        assert ouro.connect().ping() and sh(*manual(PAGE, "Connect")) == ouro.password.decode() + "OK\n"
        assert sh("kubectl exec ouro-0-0 -- /chart/cli -c -h ouro-nodes -p 7000 GET greeting") == "hello\n"
        status = sh("kubectl exec ouro-0-0 -- sh -c 'cat /proc/1/status; ! ls /var/run/secrets'")
        assert "Uid:\t6379" in status and "CapEff:\t0000000000000000" in status

    def test_a_lost_volume(self, ouro, record):
        name = ouro.master(0)["metadata"]["name"]
        with ouro.writing(record):
            sh(f"kubectl delete pvc data-{name} --wait=false; kubectl delete pod {name}")
            ouro.settle(3)

    def test_all_pods_deleted(self, ouro, record):
        with ouro.writing(record):
            sh(f"kubectl delete pod -l {ouro.selector}")
            ouro.settle(3)

    def test_an_evicted_master(self, ouro, record):
        """This is what kubectl drain does, except that the other cases can still use the node."""
        name = ouro.master(0)["metadata"]["name"]
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
        wait_until(lambda: objects("pdb", "ouro-0")["status"]["disruptionsAllowed"], "the budget allows it")
        with ouro.writing(record), ouro.writing(record, "cluster"):
            sh(f"kubectl create --raw /api/v1/namespaces/{self.NAMESPACE}/pods/{name}/eviction -f - <<<'{eviction}'")
            ouro.settle(3)

    def test_an_isolated_pod_leaves_the_service_but_is_not_restarted(self, ouro, record):
        def containers():
            return [status["containerID"] for status in ouro.pods()[name]["status"]["containerStatuses"]]

        name, pod = next((name, pod) for name, pod in ouro.pods().items() if ouro.info(pod)["role"] == "slave")
        probe, before = pod["spec"]["containers"][0]["livenessProbe"], containers()
        with ouro.writing(record):
            with isolated(pod):
                wait_until(lambda: not is_in_service(ouro, pod), "the pod leaves the Service")
                time.sleep(probe["periodSeconds"] * (probe["failureThreshold"] + 2))    # A failing probe would have acted by then.
                assert not is_in_service(ouro, pod) and health(pod) == (503, "isolated")
            wait_until(lambda: is_in_service(ouro, pod), "the pod returns")
            ouro.settle(3)
        assert containers() == before

    def test_harmful_changes_are_refused_or_stop_at_the_first_pod(self, ouro, record):
        before, keys = pod_ids(ouro), add_megabytes(ouro.connect(), 30)
        sh("kubectl create secret generic wrong --from-literal password=wrong")
        for values, advice in [
                ("resources.limits.memory=48Mi,resources.requests.memory=48Mi", "resources.limits.memory above"),
                ("auth.secret=wrong", "auth.alsoAccept"), ("auth.password=other", "auth.alsoAccept"),
                ("config='maxmemory-polcy allkeys-lru'", "maxmemory-polcy"), ("clusterSecret=wrong", "Create the Secret wrong"),
                ("fullnameOverride=other", "fullnameOverride=ouro"), ("persistence.size=1Gi", "cannot shrink")]:
            assert advice in ouro.upgrade("--set " + values, fails=True)
        assert pod_ids(ouro) == before
        with ouro.writing(record):
            sh("helm upgrade ouro tools/chart --reuse-values --set config='maxmemory 20mb' --no-hooks")   # The hook would refuse.
            await_log("ouro-0-2", "join", "could not accept writes")
            assert not is_ready(ouro.pods()["ouro-0-2"])
            sh("helm rollback ouro 1 --wait")
            ouro.settle(3)
        assert [name for name, uid in pod_ids(ouro).items() if uid != before[name]] == ["ouro-0-2"]
        assert ouro.connect().delete(*keys) == len(keys)

    def test_a_dead_replica_blocks_no_unrelated_upgrade(self, ouro, record):
        with ouro.writing(record):
            sh("kubectl set image pod/ouro-0-2 server=sandbox:test")
            wait_until(lambda: not is_ready(ouro.pods()["ouro-0-2"]), "the server stops")
            sh("helm upgrade ouro tools/chart --reuse-values; kubectl delete pod ouro-0-2")
            ouro.settle(3)

    def test_growing_the_volumes(self, ouro, record):
        before = pod_ids(ouro)
        with ouro.writing(record):
            refusal = ouro.upgrade("--set persistence.size=16Gi", fails=True)
            sh("\n".join(line for line in refusal.splitlines() if line.startswith("  kubectl")))
            ouro.upgrade("--set persistence.size=16Gi")
        assert [claim["spec"]["resources"]["requests"]["storage"] for claim in objects("pvc")] == ["16Gi"] * 3
        assert pod_ids(ouro) == before

    def test_rotating_the_password(self, ouro, record):
        accept, switch = manual(REFERENCE, "Rotate the password")
        old = ouro.password
        with ouro.writing(record):
            sh(accept)
            ouro.use_secret("ouro-2")
            sh(switch)
        with pytest.raises(Exception, match="invalid username-password"):
            ouro.connect().execute_command("AUTH", old)


class TestDefaultMode:
    NAMESPACE = "default-mode"

    @pytest.fixture(scope="class")
    def ouro(self):
        release = Release("ouro")
        release.install("--set shards=2")
        return release

    def test_a_power_failure_in_which_the_masters_lose_their_last_writes(self, ouro, record):
        def written_file(name):
            wait_until(lambda: not any(map(ouro.info(pods[name]).get, ["aof_buffer_length", "aof_rewrite_in_progress"])), "the file")
            return max(volumes[name].glob("appendonlydir/*.incr.aof"), key=lambda path: int(path.name.split(".")[2]))

        def unsynced_writes():
            """A master syncs its file when its members change, and then no power failure could undo these writes."""
            masters = [await_members(ouro, shard, 2) for shard in (0, 1)]
            rosters = [ouro.info(pods[name])["strong_roster"] for name in masters]
            sizes = {path: path.stat().st_size for path in map(written_file, masters)}
            with contextlib.suppress(redis.RedisError):
                for key in itertools.islice(ouro.keys, 20):
                    client.set(f"key:{key}", key)
                    ouro.acknowledged.append(key)
                for name in pods:
                    written_file(name)
                return all(ouro.info(pod)["strong_roster"] == rosters[int(name.split("-")[1])] and ouro.info(pod)["strong_serving"]
                           for name, pod in pods.items()) and sizes

        ouro.settle(4)
        pods, client = ouro.pods(), ouro.connect()
        volumes = {name: volume(name) for name in pods}
        for path in volumes.values():
            (path / "boot_id").write_text(f"{uuid.uuid4()}\n")      # See `node`.
        synced, since = wait_until(unsynced_writes, "writes without a change of the members"), time.time()
        signal_servers(pods.values(), "STOP")
        for path, size in synced.items():
            os.truncate(path, size)
        signal_servers(pods.values(), "KILL")
        for shard in 0, 1:
            await_resumption(ouro, shard, since)
        ouro.settle(4)
        with ouro.writing(record):
            pass

    def test_a_master_is_lost_while_its_only_replica_restarts(self, ouro, record):
        master = await_members(ouro, 1, 2)
        replica, = {"ouro-1-0", "ouro-1-1"} - {master}
        sh(f"kubectl set image pod/{replica} server=sandbox:test")
        assert await_members(ouro, 1, 1) == master
        since = time.time()
        sh(f"kubectl set image pod/{master} server=sandbox:test")
        wait_until(lambda: not replication(ouro, 1), "both servers have stopped")
        sh(f"kubectl delete pod {replica} --grace-period 1")
        await_resumption(ouro, 1, since)
        wait_until(lambda: is_ready(ouro.pods()[replica]), "the replica is ready")
        with ouro.writing(record):
            sh(f"kubectl delete pod {master} --grace-period 1")
            ouro.settle(4)
        await_members(ouro, 1, 2)

    def test_scaling_keeps_the_mode_without_a_question(self, ouro, record):
        assert "needs replicas" in ouro.upgrade("--set replicas=0", fails=True)
        with ouro.writing(record):
            ouro.upgrade("--set shards=1,replicas=1,allowNoFailover=true")
            sh("helm rollback ouro 1 --wait")
            ouro.settle(4)
        assert modes(ouro) == {"yes"} and shards_with_keys(ouro, 2) == 2


class TestInheritedValues:
    """A parent chart is the harder case, because its subchart gets both the old and the new defaults."""
    NAMESPACE = "inherited"

    @pytest.mark.parametrize("prefix", ["", "store."])
    def test_a_release_of_0_6_0_is_asked_before_its_second_shard(self, new_release, record, tmp_path, prefix):
        def run(command, values, fails=False):
            return sh(f"helm {command} --wait --set " + ",".join(prefix + value for value in values.split(",")), fails)

        ouro, old, new = new_release("sub-ouro" if prefix else "top-ouro"), old_chart(tmp_path, LAST_WITH_STRONG_FALSE), "tools/chart"
        if prefix:
            old, new = parent_chart(tmp_path / "old", ["store"], old), parent_chart(tmp_path / "new", ["store"])
        run(f"install {ouro.name} {old}", "image=$IMAGE,shards=1,allowNoFailover=true,dnsCacheSeconds=3")
        upgrade = f"upgrade {ouro.name} {new}"
        assert QUESTION in run(upgrade + " --reset-then-reuse-values", "shards=2", fails=True)
        with ouro.writing(record):
            run(upgrade + " --reuse-values", "shards=1")
            assert QUESTION in run(upgrade + " --reuse-values", "shards=2", fails=True)
            run(upgrade + " --reuse-values", "shards=2,strong=no")
            ouro.settle(4)
        assert modes(ouro) == {"no"} and shards_with_keys(ouro, 2) == 2


class TestFromTheLatestRelease:
    """Two shards get a voter without slots."""
    NAMESPACE = "usual-dns"

    @pytest.fixture(scope="class")
    def ouro(self, tmp_path_factory):
        chart = old_chart(tmp_path_factory.mktemp("old"), LATEST_COMMIT)
        sh(f'helm install ouro {chart} --set image="$OLD_IMAGE",shards=2 --wait')
        return Release("ouro")

    def test_the_upgrade(self, ouro, record):
        with ouro.writing(record), ouro.writing(record, "cluster"):
            sh(manual(PAGE, "Upgrade")[0].replace("--wait", "--wait --set backup.enabled=true"))
        wait_until(lambda: ouro.info(ouro.master(0))["cluster_voters"] == "3", "a replica votes")
        assert modes(ouro) == {"no"}

    def test_a_rollout_leaves_no_gap_in_the_backup(self, ouro, record):
        def gaps():
            now = time.time()
            wait_until(lambda: all(ouro.info(ouro.master(shard))["backup_newest_time"] > now for shard in (0, 1)), "a backup")
            return json.loads(sh("kubectl exec ouro-backup-0 -- /chart/slots archive --list /data/archive --json"))["gaps"]

        last = ouro.pods()["ouro-0-1"]      # It stops at the same time as the archiver, which is hardest if it is a master.
        if ouro.info(last)["role"] != "master":
            for pod in ouro.pods().values():
                ouro.connect(pod).config_set("cluster-auto-placement", "no")
            ouro.connect(last).execute_command("CLUSTER", "FAILOVER")
            wait_until(lambda: ouro.info(last)["role"] == "master", "the handover")
        before, earlier, archiver = pod_ids(ouro), gaps(), objects("pod", "ouro-backup-0")["metadata"]["uid"]
        with ouro.writing(record), ouro.writing(record, "cluster"):
            sh(manual(PAGE, "Back up")[0].replace("--wait", "--wait --set resources.limits.memory=900Mi,"
                                                            "resources.requests.memory=900Mi"))
        assert not before.items() & pod_ids(ouro).items() and objects("pod", "ouro-backup-0")["metadata"]["uid"] != archiver
        assert gaps() == earlier

    def test_a_restore(self, ouro):
        moment = int(time.time()) + 1
        wait_until(lambda: ouro.info(ouro.master(0))["backup_newest_time"] > moment + 1, "the backup has that time")
        ouro.connect().flushall()
        sh(*manual(PAGE, "Restore"), TIME=time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(moment)))
        assert ouro.acknowledged and not ouro.lost()

    def test_a_rollback_to_the_old_chart(self, ouro, record):
        with ouro.writing(record):
            sh("helm rollback ouro 1 --wait")
            ouro.settle(4)
        assert {ouro.info(pod)["ouro_version"] for pod in ouro.pods().values()} == {LATEST_VERSION}


class TestSecrets:
    NAMESPACE = "secrets"

    @pytest.fixture(scope="class")
    def ouro(self):
        sh("kubectl create secret generic own --from-literal password=first")
        release = Release("ouro")
        release.secret = "own"
        release.install("--set shards=1,replicas=2,auth.secret=own,rotationSeconds=150")
        return release

    def test_turning_on_the_cluster_secret(self, ouro, record):
        with ouro.writing(record):
            sh(*manual(REFERENCE, "The cluster secret"))
            await_secret(ouro, "required", 1)

    def test_changing_both_secrets_in_place_while_a_pod_restarts(self, ouro, record):
        def fingerprints():
            return {str(ouro.connect(pod).info("cluster")["cluster_secret_fingerprints"]) for pod in ouro.pods().values()}

        before, master, old = pod_ids(ouro), ouro.master(0)["metadata"]["name"], fingerprints()
        with ouro.writing(record):
            sh(*manual(REFERENCE, "Change a Secret in place"))
            sh(f"""kubectl patch secret own -p '{{"stringData": {{"password": "second"}}}}'; kubectl delete pod {master}""")
            wait_until(lambda: [accepts(pod, "second") for pod in ouro.pods().values()] == [True] * 3, "the new password works")
            assert all(accepts(pod, "first") for pod in ouro.pods().values())
            ouro.use_secret("own")
            ouro.settle(3)
            wait_until(lambda: [accepts(pod, "first") for pod in ouro.pods().values()] == [False] * 3, "the old password ends")
            await_secret(ouro, "required", 1)
            assert len(fingerprints()) == 1 and fingerprints() != old
            assert [name for name, uid in pod_ids(ouro).items() if uid != before[name]] == [master]
            sh(f"kubectl delete pod {ouro.master(0)['metadata']['name']}")
            ouro.settle(3)
        assert sh("kubectl exec ouro-0-0 -- /chart/cli PING") == "PONG\n"

    def test_a_changed_value_wins_over_a_shared_setting(self, ouro, record):
        ouro.connect().config_set("timeout", 1000)
        with ouro.writing(record):
            ouro.upgrade("--set config='timeout 2000'")
        assert [ouro.connect(pod).config_get("timeout") for pod in ouro.pods().values()] == [{"timeout": "2000"}] * 3

    def test_a_rollback_turns_the_cluster_secret_off(self, ouro, record):
        with ouro.writing(record):
            sh("helm rollback ouro 1 --wait")
            ouro.settle(3)
        await_secret(ouro, "off")


class TestOtherInstallations:
    NAMESPACE = "others"

    def test_a_cache_with_tls_rolls_loses_its_addresses_to_another_release_heals_and_shrinks(self, new_release, record, tmp_path):
        sh(f"""cd {tmp_path}; {CERTIFICATE}
               kubectl create secret tls tls --key tls.key --cert tls.crt
               kubectl create secret generic ca --from-file ca.crt=tls.crt""")
        cache = new_release("cache-ouro")
        cache.tls = {"ssl": True, "ssl_ca_certs": tmp_path / "tls.crt"}
        assert "tls.caSecret" in cache.install("--set tls.secret=tls", fails=True)
        cache.install("--set persistence.enabled=false,tls.secret=tls,tls.caSecret=ca")
        other = new_release("other-ouro")
        other.install("--set replicas=0,tls.secret=tls,tls.caSecret=ca,auth.secret=cache-ouro")
        other.tls, other.secret = cache.tls, "cache-ouro"
        other.connect().set("owner", "other")
        seen = addresses(cache)
        with cache.writing(record):
            cache.upgrade("--set config='maxmemory 16mb'")
            cache.settle(6)
            for attempt in range(12):
                sh(f"kubectl delete pod -l {other.selector}")
                other.settle(3)
                if addresses(other) & seen:
                    break
                # Other pods may have taken all former addresses of the cache, so a replica gives up another one.
                seen |= addresses(cache)
                master = cache.master(attempt % 3)["metadata"]["name"]
                sh(f"kubectl delete pod cache-ouro-{attempt % 3}-{1 - int(master[-1])}")
                cache.settle(6)
        assert addresses(other) & seen
        cache.settle(6)
        assert (other.connect().dbsize(), cache.connect().get("owner")) == (1, None)
        other.delete()

        masters = [cache.master(shard) for shard in (1, 2)]
        for pod in masters:     # They stop without a handover, as in a crash.
            cache.connect(pod).config_set("shutdown-on-sigterm", "default")
        sh("kubectl delete pod " + " ".join(pod["metadata"]["name"] for pod in masters))
        cache.settle(6)
        assert not cache.lost()

        sh("kubectl delete pod cache-ouro-1-0 cache-ouro-1-1")
        cache.settle(6)
        assert 0 < len(cache.lost()) < len(cache.acknowledged) / 2

        cache.upgrade("--set replicas=0")
        sh("kubectl delete pod cache-ouro-1-0 cache-ouro-2-0")
        cache.settle(3)
        assert [slots_of(cache.connect(pod)) for pod in cache.pods().values()] == [[b"0-5460"], [b"5461-10922"], [b"10923-16383"]]
        add_megabytes(cache.connect(), 60)
        cache.upgrade("--set shards=2")
        cache.settle(2)

    def test_old_volumes_are_served_whole_or_not_at_all(self, new_release):
        old = new_release("old-ouro")
        old.install("--set mode=standalone")
        old.acknowledged = list(range(300))
        old.connect().mset({f"key:{n}": n for n in old.acknowledged})
        old.uninstall()
        old.install("--set shards=2,replicas=0 --no-hooks")
        del old.address
        wait_until(lambda: slots_of(old.connect(old.master(1))) and shards_with_keys(old, 2) == 2, "the pods move the keys")
        assert not old.lost()
        old.uninstall()
        old.install("--set mode=standalone --wait=hookOnly")
        await_log("old-ouro-0-0", "server", "only a part of its keys")

    def test_a_standalone_server_from_rendered_files(self, new_release):
        one = new_release("one-ouro")
        one.secret, password = "odd", "a \"b\" 'c' \\d $(e) #f"
        sh("""kubectl create secret generic odd --from-literal password="$P" --from-literal username=metrics
              helm template one-ouro tools/chart --set image="$IMAGE",mode=standalone,auth.secret=odd,metrics.secret=odd |
                  kubectl apply -f -
              kubectl rollout status statefulset/one-ouro-0 --timeout 10m
              kubectl wait job -l ouro/hook=drain,app.kubernetes.io/instance=one-ouro --for condition=Complete --timeout 10m
              helm template one-ouro tools/chart --set image="$IMAGE",mode=standalone,auth.secret=odd,metrics.secret=odd \\
                  --set resources.limits.memory=2Gi | kubectl apply -f -
              kubectl rollout status statefulset/one-ouro-0 --timeout 10m
              kubectl wait job -l ouro/hook=drain,app.kubernetes.io/instance=one-ouro --for condition=Complete --timeout 10m""",
           P=password)
        assert len(objects("job", "-l", "app.kubernetes.io/instance=one-ouro")) == 2
        assert one.connect().set("a", 1)
        url = f"http://{one.pods()['one-ouro-0-0']['status']['podIP']}:9121/metrics"
        logins = urllib.request.HTTPBasicAuthHandler(urllib.request.HTTPPasswordMgrWithDefaultRealm())
        logins.add_password(None, url, "metrics", password)
        assert b"redis_up 1" in urllib.request.build_opener(urllib.request.ProxyHandler({}), logins).open(url).read()

    def test_two_aliases_under_a_quota(self, new_release, tmp_path):
        common = {"image": os.environ["IMAGE"], "resources": {"limits": {"cpu": 2}}, "toolResources": {"limits": {"cpu": 1}}}
        (tmp_path / "values").write_text(json.dumps({
            "cache": {**common, "shards": 1, "replicas": 0, "auth": {"enabled": False}, "fixedUser": False,
                      "podSecurityContext": {"runAsUser": 1000650000, "fsGroup": 1000650000}},
            "queue": {**common, "mode": "standalone", "auth": {"password": "given", "usersSecret": "users"},
                      "tls": {"secret": "acme"}}}))
        new_release("shop")
        sh(f"""cd {tmp_path}; {CERTIFICATE}
               kubectl create secret tls acme --key tls.key --cert tls.crt
               kubectl create secret generic users --from-literal users.acl='user app on >own ~* +@all'
               kubectl create quota cpu --hard limits.cpu=100
               helm install shop {parent_chart(tmp_path, ["cache", "queue"])} -f values --wait""")
        cache, queue = (objects("service", name)["spec"]["clusterIP"] for name in ("shop-cache", "shop-queue"))
        wait_until(lambda: "PONG" in subprocess.getoutput("kubectl exec shop-queue-0-0 -- /chart/cli -h shop-queue PING"), "TLS")
        assert redis.Redis(cache).set("a", 1)
        for login in {"password": "given"}, {"username": "app", "password": "own"}:
            assert redis.Redis(queue, ssl=True, ssl_ca_certs=tmp_path / "tls.crt", **login).dbsize() == 0
        assert "nameOverride=cache" in sh(f"helm upgrade shop {parent_chart(tmp_path, ['cache'])} --reuse-values", fails=True)


class TestGrowth:
    """This class comes last, because a node does not return from its last case."""
    NAMESPACE = "growth"

    @pytest.fixture(scope="class")
    def ouro(self):
        release = Release("ouro")
        release.install("--set mode=standalone")
        return release

    def test_from_standalone_to_one_shard(self, ouro, record):
        with ouro.writing(record):
            assert ouro.connect().set("other", 1) and ouro.connect().move("other", 9)
            sh(*manual(REFERENCE, "Convert a standalone server"))
            ouro.settle(3)
        assert all(ouro.info(pod)["db9"]["keys"] == 1 for pod in ouro.pods().values())

    def test_scaling_out(self, ouro, record):
        assert modes(ouro) == {"no"} and QUESTION in ouro.upgrade("--set shards=4,replicas=1", fails=True)
        ouro.upgrade("--set strong=false")
        before = pod_ids(ouro)
        with ouro.writing(record), ouro.writing(record, "cluster"):
            ouro.upgrade("--set shards=4,replicas=1")
        ouro.settle(8)
        del before["ouro-0-2"]
        assert shards_with_keys(ouro, 4) == 4 and before.items() < pod_ids(ouro).items()

    def test_a_rollback_after_a_drain_whose_upgrade_has_failed(self, ouro, record):
        with ouro.writing(record):
            ouro.upgrade("--set shards=3,service.nodePort=1", fails=True)   # Kubernetes rejects this after the hook.
            assert ouro.info(ouro.master(0))["cluster_known_nodes"] == "6" and len(ouro.pods()) == 8
            sh(manual(PAGE, "Upgrade")[1])
            ouro.settle(8)
        assert shards_with_keys(ouro, 4) == 4

    def test_scaling_in_deletes_nothing_if_the_keys_do_not_fit(self, ouro):
        client = ouro.connect()
        keys = add_megabytes(client, 80)
        client.config_set("maxmemory", "28mb")
        assert "maxmemory" in ouro.upgrade("--set shards=3", fails=True)
        ouro.settle(8)
        client.config_set("maxmemory", "50%")
        assert client.delete(*keys) == len(keys)

    def test_scaling_in_with_an_interrupted_hook(self, ouro, record):
        last = ouro.connect(ouro.master(3))
        before = slots_of(last)
        with ouro.writing(record):
            with subprocess.Popen("helm upgrade ouro tools/chart --reuse-values --set shards=3".split(), cwd=ROOT) as helm:
                while slots_of(last) == before and helm.poll() is None:
                    time.sleep(0.05)
                sh("kubectl delete pod -l job-name=ouro-drain --grace-period 1 --wait=false")
            assert helm.returncode == 0     # The Job starts another pod.
            ouro.settle(6)

    def test_turning_on_strong_mode_and_the_cluster_secret(self, ouro, record):
        with ouro.writing(record):
            ouro.upgrade("--set strong=true,clusterSecret=true")
            await_secret(ouro, "required")
        wait_until(lambda: all(ouro.info(ouro.master(shard))["strong_members"] == 2 for shard in range(3)), "all are members")

    def test_scaling_out_with_old_volumes(self, ouro, record):
        assert objects("pvc", "data-ouro-3-0")
        with ouro.writing(record):
            sh(*manual(PAGE, "Scale"))
        assert shards_with_keys(ouro, 4) == 4

    def test_four_shards_survive_the_loss_of_the_node_with_two_masters(self, ouro, record, namespace):
        namespace()
        wait_until(lambda: all(ouro.info(pod)["availability_zone"] == "zone-" + pod["spec"]["nodeName"][-1]
                               for pod in ouro.pods().values()), "the pods know their zones")
        wait_until(lambda: subprocess.run("kubectl exec ouro-0-0 -- /chart/slots status localhost:7000".split(),
                                          check=False).returncode == 0, "each node is safe to lose")
        (node, masters), = collections.Counter(ouro.master(shard)["spec"]["nodeName"] for shard in range(4)).most_common(1)
        assert masters == 2
        with ouro.writing(record):
            sh(f"docker kill {node}")
            wait_until(lambda: all(not endpoint["conditions"]["ready"]
                                   for part in objects("endpointslices", "-l", "kubernetes.io/service-name=ouro")
                                   for endpoint in part["endpoints"] if endpoint["nodeName"] == node), "Kubernetes notices")
