"""tools/lint in a small sample project: findings fail in new files and are ignored in exempt files."""
import os
import shutil
import subprocess

import pytest

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..")
FAULTY = {
    "main.c": '#include "part.h"\n\nint other(int *p)\n{\n    return p ? 0 : *p;\n}\n\n'
              "int main(void)\n{\n    return part(1) + other(0);\n}\n",
    "part.h": "#include <stdlib.h>\n\nstatic inline int part(int n)\n{\n"
              "    char *p = malloc(9);\n    free(p);\n    return *p + n;\n}\n",
    "tools/count.py": "def double(n):\n    return 2 * n\n",
    "tests/count.py": "import os\n",
    "tools/remove": "#!/bin/sh\nrm $1\n",
}
FINDINGS = ["main.c:5:", "part.h:7:", "tools/count.py:1: error", "tests/count.py:1:1: F401", "In tools/remove line 2"]


def git(project, *arguments):
    author = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    subprocess.run(["git", *author, *arguments], cwd=project, check=True, capture_output=True)


def lint(project, *arguments):
    done = subprocess.run(["tools/lint", *arguments], cwd=project, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


def make_project(tmp_path):
    for name, text in FAULTY.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    for name in ("tools/lint", "tools/lib.sh", ".clang-tidy", ".flake8"):
        shutil.copy(os.path.join(ROOT, name), tmp_path / name)
    (tmp_path / "meson_options.txt").write_text("option('tests', type: 'feature', value: 'disabled')\n")
    (tmp_path / "meson.build").write_text("project('small', 'c')\nexecutable('main', 'main.c')\n")
    (tmp_path / ".gitignore").write_text("/build*\n")
    exempt = tmp_path / "tools/lint-exempt.txt"
    exempt.write_text("tools/lib.sh\ntools/lint\n")
    git(tmp_path, "init", "-q")
    return exempt


@pytest.mark.slow
def test_since_a_commit_only_the_affected_c_files_are_checked(tmp_path):
    exempt = make_project(tmp_path)
    (tmp_path / "deep").mkdir()
    (tmp_path / "deep/inner.h").write_text("\n")
    (tmp_path / "deep/outer.h").write_text('#include "inner.h"\n')
    (tmp_path / "part.h").write_text('#include "deep/outer.h"\n' + FAULTY["part.h"])
    git(tmp_path, "add", ".")
    git(tmp_path, "commit", "-qm", "all")

    def finds_main():
        said = lint(tmp_path, "--since", "HEAD")[1]
        assert "In tools/remove line 2" in said
        return "main.c:5:" in said

    assert not finds_main()
    for name in "deep/inner.h", ".clang-tidy":
        with open(tmp_path / name, "a") as f:
            f.write("\n")
        assert finds_main(), name
        git(tmp_path, "commit", "-qam", name)
    exempt.write_text(exempt.read_text() + "main.c\n")
    git(tmp_path, "commit", "-qam", "exempt")
    exempt.write_text(exempt.read_text().replace("main.c\n", ""))
    assert finds_main()
    assert lint(tmp_path, "--since", "nowhere")[0] == 2


@pytest.mark.slow
def test_findings_fail_in_new_files_and_not_in_listed_ones_wherever_they_move(tmp_path):
    exempt = make_project(tmp_path)
    code, said = lint(tmp_path)
    assert code == 1
    assert [f for f in FINDINGS if f not in said] == [], said

    exempt.write_text("".join(name + "\n" for name in ["tools/lib.sh", "tools/lint", *FAULTY]))
    code, said = lint(tmp_path)
    assert code == 0, said
    git(tmp_path, "add", ".")
    git(tmp_path, "commit", "-qm", "all")
    git(tmp_path, "mv", "tools/remove", "tools/delete")
    git(tmp_path, "commit", "-qm", "a committed move")
    git(tmp_path, "mv", "tests/count.py", "tests/number.py")
    assert lint(tmp_path)[0] == 1
    assert lint(tmp_path, "--moved") == (0, "")
    assert exempt.read_text().split() == ["main.c", "part.h", "tests/number.py", "tools/count.py", "tools/delete",
                                          "tools/lib.sh", "tools/lint"]
    code, said = lint(tmp_path)
    assert code == 0, said
