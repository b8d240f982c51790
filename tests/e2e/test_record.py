"""Which steps tools/test considers due, and what it records. Each test has a small git repository with the real scripts."""

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys

import pytest

from harness import ROOT, wait_until

TOP = pathlib.Path(ROOT)
SCRIPTS = "tools/test tools/steps.sh tools/lib.sh tools/retry.sh tools/record tests/steps.txt .gitignore".split()


class Project:
    def __init__(self, directory, files):
        self.top, self.record = directory / "project", directory / "cache/ouro/passes"
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith(("OURO_", "PYTEST_", "GIT_"))}
        self.environment.update(XDG_CACHE_HOME=str(directory / "cache"), PATH="%s:%s" % (directory / "bin", os.environ["PATH"]))
        self.write("../bin/dpkg-query", "#!/bin/sh\necho install ok installed\n")
        for name in SCRIPTS:
            self.write(name, (TOP / name).read_text("utf-8"))
        for name, text in files.items():
            self.write(name, text)
        self.git("init", "-q")
        self.commit()

    def write(self, name, text):
        path = pathlib.Path(os.path.normpath(self.top / name))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, "utf-8")
        path.chmod(0o755)

    def change(self, name):
        path = self.top / name
        self.write(name, (path.read_text("utf-8") if path.exists() else "") + "# changed\n")

    def output(self, *command):
        return subprocess.run(command, cwd=self.top, env=self.environment, stdout=subprocess.PIPE, text=True, check=True).stdout

    def git(self, *arguments):
        return self.output("git", "-c", "user.name=test", "-c", "user.email=test@example.org", *arguments).strip()

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "-qm", "change")
        return self.git("rev-parse", "HEAD")

    @contextlib.contextmanager
    def start(self, *arguments):
        """The tests may run as a background job, which ignores SIGINT."""
        with subprocess.Popen(["env", "--default-signal=INT", "tools/test", *arguments], cwd=self.top, env=self.environment, text=True,
                              start_new_session=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
            try:
                yield process
            finally:
                process.terminate()

    def run(self, *arguments):
        """Returns the exit code and the steps that ran."""
        with self.start(*arguments) as process:
            lines = process.communicate(timeout=120)[0].splitlines()
        print("\n".join(lines))
        return process.returncode, {line.split()[-2][:-1] for line in lines if line.endswith(": started")}

    def plan(self, directory):
        """Returns the due steps, each with its due files."""
        directory.mkdir()
        due = self.output("tools/record", self.record, "--plan", directory).split()
        return {step: {os.path.basename(word) for word in (directory / (step + ".due")).read_text().split() if "/" in word} for step in due}


# ---- The inputs of the real steps ----

E2E = {"conftest.py": "import harness\n", "harness.py": "ROOT = 1\n", "guide.py": "from harness import ROOT\n", "test_plain.py": "",
       "test_base.py": "", "test_user.py": "from test_base import helper\n", "test_reader.py": "import guide\n",
       "test_references.py": "from harness import ROOT\n"}
RUN_THE_SERVER = set("""unit quick fuzz e2e-uring e2e-epoll seccomp differential sanitizer-unit sanitizer-e2e sanitizer-differential drill
    sample-compare compose package rest-epoll rest-sanitizer arm64 bare-systems unstable debian13 compatibility kubernetes mutants compare""".split())


@pytest.fixture
def due_after(tmp_path):
    """Returns a function that changes a file after every step has passed, and returns what is then due."""
    project = Project(tmp_path, {"tests/e2e/" + name: text for name, text in E2E.items()})
    project.record.mkdir(parents=True)
    for step in project.plan(tmp_path / "first"):
        shutil.copy(tmp_path / "first" / (step + ".due"), project.record / step)
    assert project.plan(tmp_path / "unchanged") == {}

    def change(path):
        project.change(path)
        project.commit()
        return project.plan(tmp_path / "changed")
    return change


@pytest.mark.parametrize("path", ["server/gateway/channel.c", "server/drivers/shutdown/ending.c", "common/notify.c", "sentinel/choice.c",
                                  "tools/slots/ensure/conversion.c", "redis.conf.sample", "meson.build"])
def test_a_changed_source_makes_every_step_due_that_runs_the_server(due_after, path):
    due = due_after(path)
    assert RUN_THE_SERVER <= set(due) and "models" not in due
    assert due["sanitizer-e2e"] == due["e2e-uring"] == {name for name in E2E if name.startswith("test_")}


@pytest.mark.parametrize("path, files, steps, others", [
    ("docs/memory.md", "test_reader.py", "lint drill package", "unit sim-bus sanitizer-unit differential"),
    ("server/README.md", "test_reader.py", "lint", "unit drill compose fuzz"),
    ("tests/e2e/test_base.py", "test_base.py test_user.py", "lint", "unit drill differential compatibility"),
    ("tests/e2e/test_reader.py", "test_reader.py", "lint", "unit"),
    ("tests/flaky.txt", "", "lint", "unit"),
    ("tests/e2e/harness.py", "test_base.py test_user.py test_reader.py test_plain.py", "seccomp", "unit sim-bus"),
    ("tests/sim/world.c", "test_reader.py", "sim-bus sim-strong unit mutants", "drill compose"),
    ("tests/model/strong.pml", "test_reader.py", "models", "unit sim-bus"),
])
def test_another_change_makes_only_its_readers_due(due_after, path, files, steps, others):
    due = due_after(path)
    assert due["e2e-uring"] == {*files.split(), "test_references.py"}
    assert set(steps.split()) <= set(due) and not set(others.split()) & set(due)


def test_every_step_is_defined_and_scheduled():
    steps = subprocess.check_output([TOP / "tools/test", "--list"], text=True).split()
    script = """. tools/steps.sh; ci=0; selected() { false; }; start_job() { "$@"; }; at_idle_priority() { "$@"; }
        run_steps() { for name; do declare -F "step_${name//-/_}"; done; }; schedule"""
    scheduled = subprocess.check_output(["bash", "-ec", script], cwd=TOP, text=True).split()
    assert sorted(scheduled) == sorted("step_" + step.replace("-", "_") for step in steps)


def test_the_schedule_waits_for_its_jobs_and_for_no_process_substitution():
    """Bash can miss the end of a process substitution, which then seems to run forever like this one."""
    script = """. tools/steps.sh; ci=0; selected() { false; }; start_job() { { sleep 0.2; "$@"; false; } & }; at_idle_priority() { "$@"; }
        run_steps() { echo "$1"; }; exec 7> >(cat); schedule"""
    started = subprocess.check_output(["bash", "-ec", script], cwd=TOP, text=True, timeout=60).split()
    assert {"sim-scenarios", "compose", "package"} <= set(started[:-1]) and started[-1] == "compatibility"


# ---- Recording ----

# Both steps need no build. They do what the file `orders` says, which is outside of the project.
STEP = '#!/bin/bash\ntop=$(dirname "$0")/../..\n. %s/orders\n'


@pytest.fixture
def project(tmp_path):
    (tmp_path / "orders").touch()
    return Project(tmp_path, {"tests/steps.txt": "patches landing server\nmodels release tests/model\n", "server/main.c": "",
                              "tests/mutations/run": STEP % tmp_path, "tests/model/run": STEP % tmp_path})


def test_a_step_runs_again_only_if_it_is_named_or_its_inputs_have_changed(project):
    assert project.run() == (0, {"patches"})
    assert project.run() == (0, set())
    assert project.run("patches") == (0, {"patches"})
    project.change("README.md")
    assert project.run() == (0, set())
    project.change("server/new.c")
    assert project.run() == (0, {"patches"})
    project.commit()
    assert project.run() == (0, set())
    assert project.git("status", "--porcelain") == ""


def test_all_resumes_after_a_failure(project, tmp_path):
    (tmp_path / "orders").write_text("[[ $0 != */model/* ]]\n")
    assert project.run("--all") == (1, {"patches", "models"})
    (tmp_path / "orders").write_text("")
    assert project.run("--all") == (0, {"models"})
    assert project.run("--all") == (0, set())


@pytest.mark.parametrize("orders, code", [("exit 1", 1), ("echo skipped: no engine", 0), ("echo slow >$OURO_FAILED_TESTS", 0)],
                         ids=["failed", "skipped", "retried"])
def test_a_step_without_a_clean_pass_stays_due(project, tmp_path, orders, code):
    (tmp_path / "orders").write_text(orders)
    assert project.run() == (code, {"patches"})
    assert project.run() == (code, {"patches"})
    assert not list(project.record.iterdir())


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=["SIGINT", "SIGTERM"])
def test_an_interrupted_step_records_nothing(project, tmp_path, number):
    (tmp_path / "orders").write_text("trap 'exit 0' TERM INT; touch %s/started; sleep 60 & wait\n" % tmp_path)
    with project.start() as process:
        wait_until((tmp_path / "started").exists, 60)
        os.killpg(process.pid, number)
        process.communicate(timeout=60)
    assert process.returncode != 0
    (tmp_path / "orders").write_text("")
    assert project.run() == (0, {"patches"})


def test_a_commit_during_the_run_is_neither_tested_nor_recorded(project, tmp_path):
    tested = project.git("rev-parse", "HEAD")
    (tmp_path / "orders").write_text('cd %s; touch started; until [ -e go ]; do sleep 0.05; done; [ ! -s "$top/server/main.c" ]\n' % tmp_path)
    with project.start() as process:
        wait_until((tmp_path / "started").exists, 60)
        project.write("server/main.c", "#error never built\n")
        project.commit()
        (tmp_path / "go").touch()
        process.communicate(timeout=60)
    assert process.returncode == 0
    assert (project.record / "patches").read_text().split()[1:] == [tested]
    assert project.run() == (1, {"patches"})


FILES = {
    "test_passes.py": "def test_a(): pass\ndef test_b(): pass\n",
    "test_fails.py": "def test_a(): assert 0\ndef test_b(): pass\n",
    "test_cleanup.py": "import pytest\n@pytest.fixture(scope='module')\ndef f():\n    yield\n    assert 0\ndef test_a(f): pass\n",
    "test_worker_dies.py": "import os\ndef test_a(): pass\ndef test_b(): os._exit(0)\n",
}


@pytest.mark.parametrize("workers", ["0", "1"])
def test_only_the_files_whose_tests_have_all_passed_are_recorded(tmp_path, workers):
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "due").write_text("".join("digest commit tests/e2e/%s\n" % name for name in FILES))
    environment = {k: v for k, v in os.environ.items() if not k.startswith(("PYTEST_", "OURO_DURATIONS", "OURO_FAILED"))}
    subprocess.run([sys.executable, "-m", "pytest", "-p", "conftest", "-n", workers, "--dist", "loadfile", "--max-worker-restart=0",
                    "--due=due", "--record=record"], cwd=tmp_path, env=dict(environment, PYTHONPATH=TOP / "tests/e2e"), timeout=120)
    assert (tmp_path / "record").read_text() == "digest commit tests/e2e/test_passes.py\n"
