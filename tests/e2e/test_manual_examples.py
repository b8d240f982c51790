"""Every block of shell commands in the manual is run by a test. Benchmarks need an idle machine, so only
`tools/test benchmarks` runs them.

A block counts as run if one test file names both its page and its section, or a section that contains it. The check cannot
see whether that test runs every block of the section.
"""

import os
import pathlib
import re
import subprocess
import sys

import pytest

from harness import ROOT

sys.path.insert(0, os.path.join(ROOT, "tests"))

from examples import Block, code_blocks  # noqa: E402

TOP = pathlib.Path(ROOT)
PAGES = [str(path.relative_to(TOP)) for pattern in ("README.md", "docs/**/*.md", "tools/docker/README.md")
         for path in sorted(TOP.glob(pattern))]
COMMAND = re.compile(r"([A-Z_]+=\S+ +)*((\./)?(tools|tests|build)/|ouro-[\w-]+ |(redis|valkey)-(cli|server|benchmark) |"
                     r"(sudo|docker|docker-compose|kubectl|ssh|curl|jq|grep|cd|for|meson|systemctl|openssl|prometheus) )")
BENCHMARK = re.compile(r"tools/bench/\S+")


def read(name: str) -> str:
    return (TOP / name).read_text("utf-8")


def commands(markdown: str) -> list[Block]:
    return [block for block in code_blocks(markdown)
            if block.language in ("sh", "bash") or not block.language and COMMAND.match(block.text)]


def is_benchmark(block: Block) -> bool:
    return all(map(BENCHMARK.match, block.text.splitlines()))


def is_named(page: str, block: Block, tests: list[str]) -> bool:
    # The title names only the text before the first section.
    headings = block.headings[1:] or block.headings
    return any(page in test and any('"%s"' % heading in test for heading in headings) for test in tests)


def test_every_command_block_has_a_test() -> None:
    paths = [*TOP.glob("tests/e2e/test_*.py"), *TOP.glob("tests/compose/*"), *TOP.glob("tests/package/*"),
             *TOP.glob("tests/kubernetes/test_*.py")]
    tests = [path.read_text("utf-8") for path in paths if path.is_file() and not path.samefile(__file__)]
    untested = {(page, block.headings[-1]) for page in PAGES for block in commands(read(page))
                if not (page == "docs/performance.md" and is_benchmark(block)) and not is_named(page, block, tests)}
    assert not untested, "no test runs the commands of these sections (see guide.py and tests/examples.py)"


def test_a_new_block_is_noticed() -> None:
    page = "# Title\n\n## Old\n\n### Part\n\n```sh\n# A comment\nls\n```\n\n## New\n\n    redis-cli PING\n\nText\n\n    port 1\n"
    old, new = commands(page)
    tests = ['blocks("one", "Old")', 'blocks("two", "New")', 'blocks("one", "Title")']
    assert is_named("one", old, tests) and not is_named("one", new, tests)
    assert (old.text, new.text) == ("# A comment\nls\n", "redis-cli PING\n")


def test_the_requirements_are_the_packages_that_the_tests_install() -> None:
    block, = [block for block in commands(read("docs/install.md")) if block.headings[-1] == "Requirements"]
    installed = re.findall(r'packages_build="([^"]*)"', read("tools/lib.sh"))[0].split()
    assert set(block.text.split()) - {"sudo", "apt", "install", "\\"} == {*installed, "redis-tools"}


@pytest.mark.slow
def test_the_benchmark_commands_use_existing_options() -> None:
    options: dict[str, set[str]] = {}
    for page in PAGES:
        for block in filter(is_benchmark, commands(read(page))):
            for tool, *words in map(str.split, block.text.splitlines()):
                options.setdefault(tool, set()).update(word for word in words if re.fullmatch(r"--[\w-]+", word))
    assert options
    for tool, used in options.items():
        usage = subprocess.run([TOP / tool, "--help"], capture_output=True, text=True, check=True).stdout
        assert used <= set(re.findall(r"--[\w-]+", usage)), tool
