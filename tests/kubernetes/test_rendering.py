"""Lints and renders the chart, which needs Helm but no cluster. Run it with `tools/test chart`."""

import os
import pathlib
import subprocess

import pytest
import yaml

ROOT = pathlib.Path(__file__).resolve().parents[2]
CHART = ROOT / "tools/chart"
EVERYTHING = "strong=true,tls.secret=t,backup.enabled=true,metrics.secret=m,auth.secret=a,auth.alsoAccept=b"
VARIANTS = ["shards=3", "mode=standalone", "persistence.enabled=false", "shards=1,replicas=0", EVERYTHING]


def helm(*words):
    return subprocess.run(["helm", *words], capture_output=True, text=True, check=False)


def render(values):
    done = helm("template", "ouro", CHART, "--set", values, "--api-versions", "monitoring.coreos.com/v1")
    assert done.returncode == 0, done.stderr
    return {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(done.stdout) if item}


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


@pytest.mark.parametrize("values, message", [
    ("shards=2", "fewer than three shards"), ("shards=0", "shards"), ("shard=4", "shard"), ("mode=sentinel", "mode"),
    ("strong=true,persistence.enabled=false", "Strong mode needs"), ("strong=true,mode=standalone", "Strong mode needs")])
def test_bad_values_are_refused(values, message):
    done = helm("template", "ouro", CHART, "--set", values)
    assert done.returncode != 0 and message in done.stderr


@pytest.mark.parametrize("old, new, expected", [
    (None, "cluster 3 2", ""), (("cluster", 3, 2), "cluster 4 2", ""), (("cluster", 3, 2), "cluster 2 3", "0.0,0.1 1.0,1.1"),
    (("cluster", 2, 2), "cluster 3 1", "0.0 1.0"), (("standalone", 1, 1), "cluster 3 2", None)])
def test_the_first_hook_keeps_the_pods_that_both_layouts_have(old, new, expected):
    script = (CHART / "drain").read_text().replace("/chart/slots", "echo")
    variables = dict(os.environ)
    if old:
        nodes = "".join(",".join(f"{s}.{p}" for p in range(old[2])) + "\n" for s in range(old[1]))
        variables.update(OLD_FIXED=old[0], OLD_SHARDS=str(old[1]), OLD_PODS=str(old[2]), OLD_NODES=nodes)
    done = subprocess.run(["sh", "-c", script, "drain", *new.split()], env=variables, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == ((1, "") if expected is None else (0, expected and f"ensure {expected} --drain\n"))


@pytest.mark.parametrize("values", ["mode=standalone", "persistence.enabled=false", "tls.secret=t", "clusterDomain=x"])
def test_the_first_hook_notices_a_value_that_cannot_change(values):
    installed = render("shards=3")["ConfigMap", "ouro-layout"]["data"]["fixed"]
    same, other = (render(v)["Job", "ouro-drain"]["spec"]["template"]["spec"]["containers"][0]["args"][0]
                   for v in ("shards=4", values))
    assert same == installed != other


def test_the_chart_has_the_version_of_the_server():
    assert f"version: '{yaml.safe_load((CHART / 'Chart.yaml').read_text())['appVersion']}'" in (ROOT / "meson.build").read_text()
