"""Decides from the results of two runs whether one is clearly worse. README.md explains the rules."""

# Every run gets the longer time to recover, and only a recovery within the shorter one is held against another run. The gap
# keeps two servers that need about the same time from falling on different sides of a limit.
PROMPT_SECONDS, PATIENCE_SECONDS = 40, 60
LOSS_FACTOR = 1.5


def is_prompt(seconds):
    return seconds is not None and seconds <= PROMPT_SECONDS


def excess(ours, theirs):
    """Yields the kinds of damage of which `ours` has clearly more. A run whose keys could not be read has no counts."""
    if "keys" in ours and "keys" in theirs:
        own, other, margin = ours["keys"], theirs["keys"], max(ours["margin"], theirs["margin"])
        for kind, text in ("lost", "loses more writes"), ("returned", "brings back more deleted keys"):
            if own[kind + "_settled"] > other[kind + "_settled"] or own[kind] > LOSS_FACTOR * other[kind] + margin:
                yield text


def differences(ours, theirs):
    """Returns the set of ways in which `ours` is worse."""
    if "error" in theirs:
        return set()
    if "error" in ours:
        return {"cannot play the scenario"}
    found = set(excess(ours, theirs))
    saved_data = ours["rescued"] and any(excess(theirs, ours))
    if ours["served_after"] is None and is_prompt(theirs["served_after"]) and not saved_data:
        found.add("stays down")
    elif ours["replicated_after"] is None and is_prompt(theirs["replicated_after"]) and not saved_data:
        found.add("does not resume replication")
    elif ours["replicated_after"] is None and not ours["rescued"] and theirs["rescued"]:
        found.add("cannot be rescued")
    for label, step in ours["steps"].items():
        other = theirs["steps"].get(label, {"ok": False})
        if not step["ok"] and other["ok"] and is_prompt(other["seconds"]):
            found.add("fails '%s'" % label)
    return found


def is_flawless(run):
    """Whether no other server could do clearly better, because this run is no worse than one without any damage."""
    if "keys" not in run:
        return False
    ideal = {"keys": dict.fromkeys(run["keys"], 0), "margin": 0, "served_after": 0, "replicated_after": 0, "rescued": False,
             "steps": dict.fromkeys(run["steps"], {"ok": True, "seconds": 0})}
    return not differences(run, ideal)


def is_confirmed(our_runs, their_runs):
    """Whether each of our runs is worse than each of theirs."""
    return all(differences(ours, theirs) for ours in our_runs for theirs in their_runs)
