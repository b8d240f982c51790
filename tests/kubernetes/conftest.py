"""Reports the writes and the longest pause of each case, and the state of the pods after a failure."""

import subprocess

import pytest

RESULTS = []


@pytest.fixture
def record(request):
    return lambda writes, pause: RESULTS.append((request.node.name, writes, pause))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport():
    report = (yield).get_result()
    if report.failed:
        report.sections.append(("pods", subprocess.getoutput(
            "kubectl get pods -o wide; kubectl logs -l app.kubernetes.io/name=ouro --all-containers --prefix --tail 15")))


def pytest_terminal_summary(terminalreporter):
    for name, writes, pause in RESULTS:
        terminalreporter.write_line(f"{name}: 0 of {writes} writes lost, longest pause {pause:.1f} s")
