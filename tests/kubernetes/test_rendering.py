"""Lints and renders the chart, which needs Helm but no cluster. Run it with `tools/test chart`."""

import base64
import functools
import os
import re
import shutil
import subprocess

import pytest
import yaml

from charts import CHART, LAST_WITH_STRONG_FALSE, ROOT, old_chart, parent_chart
from crashes import crashed_containers

EVERYTHING = "strong=true,tls.secret=t,backup.enabled=true,metrics.secret=m,auth.secret=a,auth.alsoAccept=b,tls.caSecret=c," \
             "clusterSecret=s"
VARIANTS = ["shards=3", "mode=standalone", "persistence.enabled=false", "shards=1,replicas=2,clusterSecret=true",
            "auth.enabled=false", EVERYTHING]
PLATFORM = """
fullnameOverride: store
global: {imageRegistry: registry.example, imagePullSecrets: [pull], storageClass: fast}
commonLabels: {team: a, app.kubernetes.io/name: ignored}
commonAnnotations: {owner: b}
podLabels: {mesh: "off"}
podAnnotations: {logs: json}
auth: {password: "p: 'w", usersSecret: users}
resources: {limits: {cpu: 1}}
toolResources: {limits: {cpu: 1}}
backup: {enabled: true, resources: {limits: {cpu: 1}}}
fixedUser: false
podSecurityContext: {supplementalGroups: [5]}
containerSecurityContext: {readOnlyRootFilesystem: false}
priorityClassName: high
affinity:
  nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: []}
  podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack}]}
service: {type: NodePort, nodePort: 30001, annotations: {internal: "true"}}
metrics: {secret: m, labels: {release: prometheus}}
networkPolicyClients: [{podSelector: {matchLabels: {app: shop}}}]
"""


def helm(*words):
    return subprocess.run(["helm", *words], capture_output=True, text=True, check=False)


@functools.cache
def render(values, *options, chart=CHART, release="ouro"):
    done = helm("template", release, chart, "--set", values, "--api-versions", "monitoring.coreos.com/v1", *options)
    assert done.returncode == 0, done.stderr
    items = [item for item in yaml.safe_load_all(done.stdout) if item]
    found = {(item["kind"], re.sub(r"(-drain|-balance)-[0-9a-f]{8}$", r"\1", item["metadata"]["name"])): item for item in items}
    assert len(found) == len(items)
    return found


def run_script(name, root, *arguments, **variables):
    """Runs a script of the chart below `root`. The programs of the image only print what they are given."""
    (root / "chart").mkdir(exist_ok=True)
    files = {path.name: path.read_text() for path in (CHART / "files").iterdir()}
    files |= {"ouro-slots": '#!/bin/sh\necho "$@"', "ouro-server": "#!/bin/sh\ncat", "redis-cli": "#!/bin/sh",
              "getent": "#!/bin/sh", "ouro.conf": variables.pop("config", "")}
    for file, text in files.items():
        (root / "chart" / file).write_text(re.sub(r"(?<![\w/])/(chart|tmp|data|tls|secrets)\b", rf"{root}/\1", text))
        (root / "chart" / file).chmod(0o755)
    done = subprocess.run([root / "chart" / name, *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          env={"PATH": f"{root}/chart:{os.defpath}", "TMPDIR": root, **variables}, check=False)
    return done.returncode, done.stdout


@pytest.mark.parametrize("values", VARIANTS)
def test_the_chart_passes_lint_and_its_pods_have_no_privileges(values):
    assert helm("lint", "--strict", CHART, "--set", values).returncode == 0
    pods = [item["spec"]["template"]["spec"] for item in render(values).values() if item["kind"] in ("StatefulSet", "Job")]
    assert len(pods) >= 2
    for pod in pods:
        assert pod["securityContext"]["runAsNonRoot"] and not pod["automountServiceAccountToken"]
        for container in pod["containers"]:
            assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
            assert {mount["name"] for mount in container["volumeMounts"]} - {"data"} <= {v["name"] for v in pod["volumes"]}


def test_scaling_restarts_no_pod_but_another_configuration_does():
    def template(values):
        return render(values)["StatefulSet", "ouro-0"]["spec"]["template"]
    assert template("shards=3") == template("shards=5,replicas=2") != template("config=timeout 9")


@pytest.mark.parametrize("values, seconds", [
    ("shards=3", 180), ("backup.enabled=true", 240), ("resources.limits.memory=64Gi", 3960), ("resources.limits.memory=100M", 126),
    ("resources.limits.memory=64Gi,terminationGracePeriodSeconds=45", 45), ("backup.enabled=null", 180)])
def test_the_time_to_stop_grows_with_the_memory(values, seconds):
    assert render(values)["StatefulSet", "ouro-0"]["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] == seconds


def test_rendered_jobs_change_their_names_with_their_contents():
    """Kubernetes rejects any change of a Job's pod template."""
    specs = {}
    for values in "shards=3", "shards=4", "resources.limits.memory=2Gi", "config=timeout 9", "podLabels.a=b", "service.type=NodePort":
        for job in "drain", "balance":
            item = render(values + ",fullnameOverride=" + "n" * 45)["Job", "n" * 45 + "-" + job]
            assert len(item["metadata"]["name"]) <= 63 and specs.setdefault(item["metadata"]["name"], item["spec"]) == item["spec"]
    assert len(specs) == 5 + 3


@pytest.mark.parametrize("values, name", [
    ("clusterSecret=true", "ouro-cluster-secret"), ("clusterSecret=own", "own"), ("clusterSecret=false", None), ("shards=3", None),
    ("clusterSecret=true,mode=standalone", None)])
def test_one_value_turns_on_the_cluster_secret(values, name):
    found = render(values)
    pod = found["StatefulSet", "ouro-0"]["spec"]["template"]["spec"]
    hook, = found["Job", "ouro-drain"]["spec"]["template"]["spec"]["containers"]
    assert {v["name"]: v for v in pod["volumes"]}.get("cluster", {}).get("secret", {}).get("secretName") == name
    assert found["ConfigMap", "ouro-layout"]["data"].get("cluster-secret") == name
    for container in pod["containers"][0], hook:
        assert {v["name"]: v.get("value") for v in container["env"]}.get("CLUSTER_SECRET_NAME") == name
    generated = found.get(("Secret", "ouro-cluster-secret"))
    assert len(base64.b64decode(generated["data"]["secret"])) >= 32 if name == "ouro-cluster-secret" else not generated


def test_the_ports_for_sentinel_clients_and_readers_are_optional():
    def ports(values):
        found = render(values)
        return ({port["port"] for port in found["Service", "ouro"]["spec"]["ports"]},
                {port["port"] for port in found["NetworkPolicy", "ouro"]["spec"]["ingress"][0]["ports"]})
    assert ports("shards=3") == ({6379}, {6379, 7000, 9121})
    assert ports("discovery=true,replicaReads=true") == ({6379, 6380, 26379}, {6379, 6380, 7000, 9121, 26379})
    assert "discovery-port 26379" in str(render("discovery=true,replicaReads=true")) and "discovery-port" not in str(render("shards=3"))


@pytest.mark.parametrize("kind", ["NodePort", "LoadBalancer"])
def test_the_discovery_port_is_never_published(kind):
    found = render(f"discovery=true,replicaReads=true,service.type={kind}")
    assert {port["port"] for port in found["Service", "ouro"]["spec"]["ports"]} == {6379, 6380}
    assert 26379 in {port["port"] for port in found["Service", "ouro-nodes"]["spec"]["ports"]}


def test_prometheus_sends_its_password_over_tls_if_the_servers_use_it():
    def scheme(values):
        return render(values)["PodMonitor", "ouro"]["spec"]["podMetricsEndpoints"][0].get("scheme")
    assert (scheme("metrics.secret=m,tls.secret=t"), scheme("metrics.secret=m")) == ("https", None)


@pytest.mark.parametrize(("values", "ca", "name"), [
    ("shards=3", "t", "ouro.shop.svc"), ("mode=standalone", "t", "ouro.shop.svc"),
    ("tls.caSecret=c,metrics.serverName=cache.example.com", "c", "cache.example.com")])
def test_prometheus_verifies_the_server_before_it_logs_in(values, ca, name):
    monitor = render("metrics.secret=m,tls.secret=t," + values, "--namespace", "shop")["PodMonitor", "ouro"]
    assert monitor["spec"]["podMetricsEndpoints"][0]["tlsConfig"] == {"ca": {"secret": {"name": ca, "key": "ca.crt"}}, "serverName": name}


def test_the_hook_confirms_shards_without_replicas():
    assert "--replicas=0" in str(render("replicas=0")) and "--replicas=0" not in str(render("shards=3"))


def test_every_long_running_container_sees_changes_of_the_password():
    pods = [item["spec"]["template"]["spec"] for (kind, _), item in render(EVERYTHING).items() if kind == "StatefulSet"]
    for pod in pods:
        assert {"name": "auth", "secret": {"secretName": "a", "items": [{"key": "password", "path": "password"}]}} in pod["volumes"]
        assert all({"name": "auth", "mountPath": "/secrets/auth"} in c["volumeMounts"] for c in pod["containers"])
    assert len(pods) == 4


@pytest.mark.parametrize("values, message", [
    ("auth.enabled=false,auth.password=a", "leave auth.password"), ("nameOverride=A", "nameOverride"),
    ("shards=1", "replicas=2"), ("shards=0", "shards"), ("shard=4", "shard"), ("mode=sentinel", "mode"),
    ("clusterSecret=Not_A_Name", "clusterSecret"), ("clusterSecret=true,config=cluster-secret a", "remove cluster-secret"),
    ("strong=true,persistence.enabled=false", "Strong mode needs"), ("strong=yes,mode=standalone", "Strong mode needs"),
    ("strong=maybe", "strong")])
def test_bad_values_are_refused(values, message):
    done = helm("template", "ouro", CHART, "--set", values)
    assert done.returncode != 0 and message in done.stderr


def test_the_values_of_a_platform_reach_every_object(tmp_path):
    (tmp_path / "values").write_text(PLATFORM)
    found = render("shards=2", "-f", tmp_path / "values")
    for (kind, name), item in found.items():
        assert name.startswith("store") and item["metadata"]["annotations"]["owner"] == "b"
        assert item["metadata"]["labels"].items() >= {"team": "a", "app.kubernetes.io/name": "ouro"}.items()
        if kind not in ("StatefulSet", "Job"):
            continue
        metadata, pod = item["spec"]["template"]["metadata"], item["spec"]["template"]["spec"]
        assert (metadata["labels"]["mesh"], metadata["annotations"]["logs"]) == ("off", "json")
        assert (pod["priorityClassName"], pod["imagePullSecrets"]) == ("high", [{"name": "pull"}])
        assert set(pod["securityContext"]) == {"runAsNonRoot", "seccompProfile", "fsGroupChangePolicy", "supplementalGroups"}
        assert "nodeAffinity" in pod["affinity"]
        assert kind == "Job" or item["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] == "fast"
        for container in pod["containers"]:
            assert container["image"].startswith("registry.example/ouro:")
            assert set(container["resources"]["limits"]) == {"cpu", "memory"}
            assert container["securityContext"]["readOnlyRootFilesystem"] is False
    assert len(found["StatefulSet", "store-1"]["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"]) == 2
    assert base64.b64decode(found["Secret", "store"]["data"]["password"]) == b"p: 'w"
    service = found["Service", "store"]["spec"]
    assert (service["type"], service["ports"][0]["nodePort"]) == ("NodePort", 30001)
    assert found["PodMonitor", "store"]["metadata"]["labels"]["release"] == "prometheus"
    assert [len(rule["from"]) for rule in found["NetworkPolicy", "store"]["spec"]["ingress"]] == [2, 1]


@pytest.mark.parametrize("aliases, values, names", [
    (["cache"], "a=b", ["ouro"]), (["cache", "queue"], "a=b", ["cache", "queue"]),
    (["cache", "queue"], "cache.nameOverride=ouro", ["ouro", "queue"]),
    (["cache", "queue"], "queue.nameOverride=jobs", ["jobs", "ouro"])])
def test_aliases_get_their_own_names_only_if_they_need_them(tmp_path, aliases, values, names):
    found = render(values, chart=parent_chart(tmp_path, aliases), release="shop")
    assert [found["Service", f"shop-{name}"]["spec"]["selector"]["app.kubernetes.io/name"] for name in names] == names


@pytest.mark.parametrize("values", ["backup.enabled=true,metrics.secret=m,tls.secret=t", "mode=standalone"])
def test_the_names_and_values_of_0_3_0_still_apply(tmp_path, values):
    old = old_chart(tmp_path, "6a49b3b9")
    reused = shutil.copytree(CHART, tmp_path / "reused")
    shutil.copy(old / "values.yaml", reused)     # --reuse-values replaces the defaults like this.
    before, after = (render(values + ",auth.secret=a", chart=chart, release="shop") for chart in (old, reused))
    fresh = render(values + ",auth.secret=a,strong=false,allowNoFailover=false", release="shop")
    assert after == fresh and before.keys() == after.keys()
    for key, item in before.items():
        for field in "selector", "serviceName", "volumeClaimTemplates", "replicas", "ports":
            assert item.get("spec", {}).get(field) == after[key].get("spec", {}).get(field)
        assert item.get("data", {}).get("fixed") == after[key].get("data", {}).get("fixed")


def run_first_hook(root, installed, new):
    """Takes the objects of both revisions. No pod answers, so none is in strong mode."""
    layout = installed.get(("ConfigMap", "ouro-layout"), {"data": {}})["data"]
    hook, = new["Job", "ouro-drain"]["spec"]["template"]["spec"]["containers"]
    variables = {v["name"]: v.get("value", layout.get(v["name"].removeprefix("OLD_").lower(), "")) for v in hook["env"]}
    del variables["CONFIG"]     # test_chart_scripts.py checks it with a real server.
    return run_script("drain", root, *hook["args"], **variables)


def strong_lines(found):
    return re.findall(r"^strong .*", found["ConfigMap", "ouro"]["data"]["ouro.conf"], re.M)


@pytest.mark.parametrize("values, lines", [
    ("shards=3", []), ("strong=null", []), ("strong=true", ["strong yes"]), ("strong=yes", ["strong yes"]),
    ("strong=false", ["strong no"]), ("strong=no,replicas=0", ["strong no"]), ("persistence.enabled=false", []),
    ("persistence.enabled=false,strong=false", []), ("mode=standalone,strong=false", [])])
def test_only_a_chosen_mode_is_in_the_configuration(values, lines):
    assert strong_lines(render(values)) == lines


@pytest.mark.parametrize("values, is_announced", [
    ("shards=3", True), ("shards=1,replicas=2", True), ("shards=1,allowNoFailover=true", False), ("replicas=0", False),
    ("strong=false", False), ("config=strong no", False), ("persistence.enabled=false", False), ("mode=standalone", False)])
def test_an_installation_announces_the_default_mode(values, is_announced):
    done = helm("install", "ouro", CHART, "--dry-run=client", "--set", values)
    assert done.returncode == 0 and ("starts in strong mode" in done.stdout.partition("\nNOTES:")[2]) == is_announced


@pytest.mark.parametrize("is_subchart", [False, True])
@pytest.mark.parametrize("inherits, values, is_asked, lines", [
    (False, "shards=2", True, []), (False, "shards=2,strong=false", False, ["strong no"]),
    (False, "shards=2,config=strong no", False, ["strong no"]), (False, "shards=2,replicas=0", False, []),
    (False, "shards=2,persistence.enabled=false", False, []), (True, "shards=2,persistence.enabled=false", False, []),
    (True, "shards=1", False, ["strong no"]), (True, "shards=2", True, ["strong no"]),
    (True, "shards=2,allowNoFailover=true", True, ["strong no"]), (True, "shards=2,strong=no", False, ["strong no"]),
    (True, "shards=2,strong=true", False, ["strong yes"]), (True, "shards=2,config=strong yes", False, ["strong no", "strong yes"])])
def test_a_second_shard_needs_a_chosen_mode(tmp_path, is_subchart, inherits, values, is_asked, lines):
    """With --reuse-values, the old defaults replace those of the top chart, while a subchart also has its new ones."""
    old = old_chart(tmp_path, LAST_WITH_STRONG_FALSE)
    defaults = yaml.safe_load((old / "values.yaml").read_text())
    new = parent_chart(tmp_path, ["store"]) if is_subchart else shutil.copytree(CHART, tmp_path / "new")
    if inherits:
        (new / "values.yaml").write_text(yaml.safe_dump({"store": defaults} if is_subchart else defaults))
    kept = "shards=1,replicas=2" + ",persistence.enabled=false" * ("persistence" in values)
    upgraded = render(",".join("store." * is_subchart + value for value in f"{kept},{values}".split(",")), chart=new)
    status, output = run_first_hook(tmp_path, render(kept, chart=old), upgraded)
    assert (status, "--set strong=no" in output, strong_lines(upgraded)) == (3 * is_asked, is_asked, lines)


@pytest.mark.parametrize("old, new, code, expected", [
    (None, "shards=3", 0, ""), ("shards=3", "shards=4", 0, ""), ("mode=standalone", "shards=1,replicas=0", 0, ""),
    ("shards=3", "shards=2,replicas=2", 0, "ensure ouro-0-0,ouro-0-1 ouro-1-0,ouro-1-1 --wait=1200 --drain\n"),
    ("shards=2,persistence.enabled=false", "replicas=0,persistence.enabled=false", 0, "ouro-1-0 --wait=1200 --drain --cache"),
    ("mode=standalone", "shards=3", 3, "replicas=0"), ("shards=3", "mode=standalone", 3, "replicas=0"),
    ("shards=3", "shards=2,persistence.size=9Gi", 3, "separate upgrades"), ("shards=3", "auth.enabled=false", 3, "uninstall"),
    *[("shards=3", new, 3, "cannot change") for new in ("persistence.enabled=false", "tls.secret=t", "clusterDomain=x")]])
def test_the_first_hook_drains_or_refuses(tmp_path, old, new, code, expected):
    status, output = run_first_hook(tmp_path, render(old) if old else {}, render(new))
    assert status == code and bool(output) == bool(expected) and expected in re.sub(r"\.ouro-nodes.*?:7000", "", output)


@pytest.mark.parametrize("values, name, expected", [
    ("resources.limits.memory=1.5Gi", "MAXMEMORY", str(768 << 20)), ("resources.limits.memory=96M", "MAXMEMORY", "48000000"),
    ("config=maxmemory 1gb", "MAXMEMORY", str(1 << 30)), ("persistence.enabled=false", "MAXMEMORY", None),
    ("clusterSecret=s", "CLUSTER_SECRET_NAME", "s"),
    ("config=strong yes", "STRONG", "yes"), ("config=strong-timeout 500", "STRONG", ""),
    ("strong=false", "STRONG", "no"), ("persistence.enabled=false", "STRONG", "no")])
def test_the_first_hook_knows_the_new_directives(values, name, expected):
    hook, = render(values)["Job", "ouro-drain"]["spec"]["template"]["spec"]["containers"]
    assert {v["name"]: v.get("value") for v in hook["env"]}.get(name) == expected


def test_the_first_hook_gets_the_configuration_of_the_pods():
    found = render("config=timeout $(OLD_FIXED)")
    hook, = found["Job", "ouro-drain"]["spec"]["template"]["spec"]["containers"]
    config, = (v["value"] for v in hook["env"] if v["name"] == "CONFIG")
    assert base64.b64decode(config).decode() == found["ConfigMap", "ouro"]["data"]["ouro.conf"]
    assert "$$" not in hook["command"][2]   # Kubernetes would replace it.


def test_the_server_adapts_to_its_secrets_and_its_volume(tmp_path):
    def start(code=0, **variables):
        status, output = run_script("server", tmp_path, NODE_NAME="host", **variables)
        assert status == code, output
        return output

    pod = {"POD_NAME": "p", "ANNOUNCED_NAME": "p.nodes", "ZONE": "a"}
    assert "cluster-voter yes" in start(**pod)
    assert "cluster-voter" not in start(**pod, config="cluster-voter no")
    assert "user default" not in start() and "is empty" in start(1, REDISCLI_AUTH="")
    assert "newline" in start(REDISCLI_AUTH="a\n") and "newline" not in start(REDISCLI_AUTH="a b")
    assert 'user "\\x61" "\\x3e\\x27" "\\x2a"\n' in start(USERS="user a >' *\n")
    assert "hidden" not in start(1, USERS="user default on >hidden")
    assert "auto-placement" in start(**pod) and "auto-placement" not in start(**pod, config='rename-command CONFIG ""')
    (tmp_path / "data").mkdir()
    for zones, place in ("aab", "host"), ("abc", "a"):
        (tmp_path / "data/nodes.conf").write_text("".join(f"id :1@2,,nodename=p.{zone} master - 0 0 1\n" for zone in zones))
        assert f"availability-zone {place}\n" in start(**pod) and "only a part" in start(1)
    for slots, code in ("0-5460", 1), ("0-16383", 0):
        (tmp_path / "data/nodes.conf").write_text(f"id :1@2 myself,master - 0 0 0 connected {slots}\nvars currentEpoch 1\n")
        start(code)
    (tmp_path / "tls").mkdir()
    assert "tls-auth-clients no" in start() and "tls.caSecret" in start(1, **pod)


def test_two_instances_with_the_same_selector_are_refused(tmp_path):
    done = helm("template", "shop", parent_chart(tmp_path, ["a", "b"]), "--set", "a.nameOverride=x,b.nameOverride=x")
    assert "its own nameOverride" in done.stderr


def test_the_chart_has_the_version_of_the_server():
    assert f"version: '{yaml.safe_load((CHART / 'Chart.yaml').read_text())['appVersion']}'" in (ROOT / "meson.build").read_text()


def test_a_restarted_container_counts_as_a_crash_only_after_a_fatal_signal():
    lines = ["ouro-0-0:init 0 ;server  137;archive  139;\n", "ouro-0-1:server 134 ;\n", "ouro-0-2:\n", "ouro-0-3:server  1;\n"]
    assert crashed_containers(lines) == {"ouro-0-0/archive", "ouro-0-1/server"}
