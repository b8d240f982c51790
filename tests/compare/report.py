"""Formats the results as a table."""

import verdict

COLUMNS = ["scenario", "server", "lost", "returned", "resumed", "replicas", "steps", "no writes", "duplicated", "late", "missed", "result"]
NUMERIC = {"lost", "returned", "no writes", "duplicated", "late", "missed"}


def cells(run):
    if "error" in run:
        return ["-", "-", "not played", *"------"]
    keys, steps = run.get("keys"), run["steps"].values()
    otherwise = "by operator" if run["rescued"] else "no"
    return [*(str(keys[kind] + keys[kind + "_settled"]) if keys else "?" for kind in ("lost", "returned")),
            *("yes" if run[name] is not None else otherwise for name in ("served_after", "replicated_after")),
            "%d/%d" % (sum(step["ok"] for step in steps), len(steps)),
            "%s%.1f s" % (">" * (run["served_after"] is None and not run["rescued"]), run["seconds_without_writes"]),
            *(str(run.get("applications", {}).get(kind, "?")) for kind in ("duplicated", "late", "missed"))]


def table(comparisons):
    """Has one row for the first run of each program."""
    rows = [COLUMNS]
    for comparison in comparisons:
        outcome = comparison["result"] if comparison["result"] in ("passed", "known failure") else comparison["result"].upper()
        for number, (name, runs) in enumerate(comparison["runs"].items()):
            rows.append([[comparison["scenario"], "  " + comparison["conditions"], ""][min(number, 2)], name, *cells(runs[0]), "" if number else outcome])
    widths = [max(map(len, column)) for column in zip(*rows)]
    return ["  ".join(cell.rjust(width) if title in NUMERIC else cell.ljust(width)
                      for title, width, cell in zip(COLUMNS, widths, row)).rstrip() for row in rows]


def longer_outages(comparisons, name, release):
    """Lists the cases in which the median outage of the named program is longer than that of the release, the longest first."""
    rows = []
    for comparison in comparisons:
        pair = [verdict.median_run(comparison["runs"].get(program, [])) for program in (name, release)]
        if None not in pair and verdict.is_noticeably_longer(*(run["seconds_without_writes"] for run in pair)):
            texts = ["%7s, %3s lost" % (row["no writes"], row["lost"]) for row in (dict(zip(COLUMNS[2:], cells(run))) for run in pair)]
            rows.append((pair[0]["seconds_without_writes"], "  %-50s %s   against %s   %s" % (comparison["scenario"], *texts, comparison["conditions"])))
    return ["%d of %d outages are longer than with %s" % (len(rows), len(comparisons), release), *(text for _, text in sorted(rows, reverse=True))]


def explanation(comparison, replay, with_logs):
    """Returns the lines that explain a result other than a plain pass."""
    lines, name = [], comparison["scenario"]
    for finding in comparison["findings"]:
        lines.append("%s: unlike %s, %s %s%s." % (name, finding["peer"], finding["program"], ", ".join(finding["differences"]),
                                                  "" if finding["confirmed"] else ", but not in every run"))
    if comparison["result"] == "no peer":
        lines.append("%s: no other server could play the scenario." % name)
    if comparison["result"] == "passed" and comparison["listed_as_known"]:
        lines.append("%s: it is listed in known-failures.txt, but it passed." % name)
    if lines and (comparison["findings"] or comparison["result"] != "passed"):
        lines += ["    " + comparison["summary"], "    %s --under %s %s" % (replay, comparison["conditions"], name)]
        for program, (run, *_) in comparison["runs"].items():
            problems = [run["error"].strip()] if "error" in run else [
                "%s: %s" % (label, step["detail"]) for label, step in run["steps"].items() if not step["ok"]]
            lines += ["    %s: %s" % (program, text) for text in run.get("crashes", []) + problems + ["logs in " + run["logs"]] * with_logs]
    return lines
