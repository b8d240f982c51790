"""Gives each class of cases a namespace, and reports the longest pauses, and the state of the pods after a failure."""

import fcntl
import os
import shutil
import subprocess

import pytest

from crashes import CrashWatch


@pytest.fixture(scope="class")
def namespace(request, tmp_path_factory):
    """Yields a function that waits until the other classes have ended, for the cases that disturb a whole node."""
    name = request.cls.NAMESPACE
    with pytest.MonkeyPatch.context() as patch, open(os.environ["KUBECONFIG"]) as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        patch.setenv("KUBECONFIG", shutil.copy(os.environ["KUBECONFIG"], tmp_path_factory.mktemp(name)))
        subprocess.run(f"""kubectl create namespace {name} && kubectl config set-context --current --namespace {name} &&
                           kubectl label namespace {name} pod-security.kubernetes.io/enforce=restricted""", shell=True, check=True)
        yield lambda: fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run(["kubectl", "delete", "namespace", name, "--wait=false"], check=True)


@pytest.fixture(scope="class")
def crash_watch(namespace):
    with CrashWatch() as watch:
        yield watch


@pytest.fixture
def no_crashes(crash_watch):
    yield
    crash_watch.check()


@pytest.fixture
def record(record_property):
    return lambda client, writes, pause: record_property(client, f"0 of {writes} writes lost, longest pause {pause:.1f} s")


FAILED_CLASSES = set()


def pytest_runtest_setup(item):
    if item.cls in FAILED_CLASSES:
        pytest.skip("an earlier case has failed, and left the release in an unknown state")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
    if report.failed and "namespace" in item.fixturenames:
        if "ouro" in item.fixturenames:
            FAILED_CLASSES.add(item.cls)
        report.sections.append(("pods", subprocess.getoutput(
            "kubectl get pods -o wide; kubectl logs -l app.kubernetes.io/name --all-containers --prefix --tail 15")))
        with open(f"{os.environ['CLUSTER_FILES']}/logs/{item.name}.log", "w") as log:
            print(report.longreprtext, *(text for _, text in report.sections), sep="\n", file=log)


def pytest_terminal_summary(terminalreporter):
    for report in sorted(terminalreporter.stats.get("passed", []), key=lambda report: report.location):
        for client, result in report.user_properties:
            terminalreporter.write_line(f"{report.head_line}, {client} client: {result}")
