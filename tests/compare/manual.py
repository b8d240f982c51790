"""Reads the configurations that the manual recommends, so that the comparison tests what users deploy."""

import re

from examples import ROOT, code_blocks

EXAMPLE_IP = "10.0.0.1"


def blocks(page, heading):
    return [block for block in code_blocks((ROOT / "docs" / page).read_text("utf-8")) if heading in block.headings]


def directives(text):
    return dict(line.split(None, 1) for line in text.splitlines() if line.strip() and not line.startswith("#"))


def three_nodes():
    """Returns the directives of the package, the scaling guide's three nodes, and HAProxy's health checks."""
    guide = next(found[1] for block in blocks("scaling.md", "Three nodes") if (found := re.search(r"(?s)<<END\n(.*?)\nEND", block.text)))
    checks = next(block.text for block in blocks("production-cluster.md", "Starting from an existing server") if block.language == "conf")
    return directives("\n".join([(ROOT / "tools/install/ouro.conf").read_text("utf-8"), guide, checks]))


def haproxy():
    return next(block.text for block in blocks("production-cluster.md", "HAProxy") if block.language == "haproxy")


def surviving_writes() -> list[str]:
    """Returns the situations in the replication guide's tables of the writes that survive."""
    _, *tables = (ROOT / "docs/replication.md").read_text("utf-8").split("| Situation | Writes that survive |")
    return [situation for table in tables for situation in re.findall(r"(?m)^\| (.*?) \|", table.partition("\n\n")[0])]


def permissions(role):
    """Returns the ACL rules in the only row of the security guide's table that starts with these words."""
    table = (ROOT / "docs/security.md").read_text("utf-8").partition("| Role | Permissions |")[2]
    [rules] = re.findall(r"(?m)^\| %s.*? \| `(.*?)`" % re.escape(role), table.partition("\n\n")[0])
    return rules.replace("\\|", "|").split()
