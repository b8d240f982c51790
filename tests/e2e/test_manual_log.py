"""Log lines that the manual quotes are those of the source."""

import glob
import os
import re

import pytest

from harness import ROOT

FOLDERS = ("server", "common", "replication", "cluster", "sentinel")


def texts():
    """All string literals, one a line; neighbours are joined, and \\0 stands for what printf puts in."""
    found = []
    for folder in FOLDERS:
        for path in glob.glob(os.path.join(ROOT, folder, "**", "*.c"), recursive=True):
            with open(path, encoding="utf-8") as f:
                source = re.sub(r'%"\s*PRI\w+\s*"', "\0", f.read())
            source = re.sub(r'(?<!\\)"\s*"', "", source)
            found += re.findall(r'"((?:[^"\\\n]|\\.)*)"', source)
    return re.sub(r"%[-0-9.*]*(?:ll|l|z)?[a-z]", "\0", "\n".join(found))


@pytest.mark.ouro_only
def test_quoted_lines_are_in_the_source():
    with open(os.path.join(ROOT, "docs/reference/diagnostics.md"), encoding="utf-8") as f:
        section = f.read().split("## Log messages\n")[1].split("\n## ")[0]
    quoted = [text for cell in re.findall(r"^\| `([^|]+)` \|", section, re.M) for text in cell.split("`, `")]
    assert len(quoted) > 20
    source = texts()
    missing = [q for q in quoted if not re.search(".*".join(re.escape(part) for part in q.split("...")), source)]
    assert not missing
