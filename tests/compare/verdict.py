"""Decides from the results of two runs whether one is clearly worse. README.md explains the rules."""

from conditions import RESUME_SECONDS

# Every run gets the longer time to recover, and only a recovery within the shorter one is held against another run. The gap
# keeps two servers that need about the same time from falling on different sides of a limit.
PROMPT_SECONDS, PATIENCE_SECONDS = 40, 60
LOSS_FACTOR = 1.5
DOWNTIME_FACTOR, DOWNTIME_MARGIN_SECONDS = 2, 3
NOTICEABLE_FACTOR, NOTICEABLE_SECONDS = 1.2, 0.5    # A smaller difference between two outages is noise.
APPLICATION_MARGIN = 10     # Any fault can cost each client the request or message that is on its way.
KEY_DAMAGE = {"lost": "loses more writes", "returned": "brings back more deleted keys"}
APPLICATION_DAMAGE = {"duplicated": "duplicates more jobs", "late": "runs more writes after their clients have left",
                      "missed": "silently drops more messages"}


def is_prompt(seconds):
    return seconds is not None and seconds <= PROMPT_SECONDS


def excess(ours, theirs):
    """Yields the kinds of damage of which `ours` has clearly more. A run whose keys could not be read has no counts."""
    if "keys" in ours and "keys" in theirs:
        own, other, margin = ours["keys"], theirs["keys"], max(ours["margin"], theirs["margin"])
        for kind, text in KEY_DAMAGE.items():
            if own[kind + "_settled"] > other[kind + "_settled"] or own[kind] > LOSS_FACTOR * other[kind] + margin:
                yield text


def application_excess(ours, theirs):
    if "applications" in ours and "applications" in theirs:
        for kind, text in APPLICATION_DAMAGE.items():
            if ours["applications"][kind] > LOSS_FACTOR * theirs["applications"][kind] + APPLICATION_MARGIN:
                yield text


def median_run(runs):
    """Returns the run with the median outage, or None if no run was played to its end."""
    played = sorted((run for run in runs if "error" not in run), key=lambda run: run["seconds_without_writes"])
    return played[len(played) // 2] if played else None


def is_down_longer_than(our_runs, seconds):
    """A shard that is strong by default may also wait for a member that could have later writes."""
    if (ours := median_run(our_runs)) is None:
        return False
    wait = RESUME_SECONDS if ours.get("awaited_member") else 0
    return ours["seconds_without_writes"] > DOWNTIME_FACTOR * seconds + DOWNTIME_MARGIN_SECONDS + wait


def is_noticeably_longer(our_seconds, their_seconds):
    return our_seconds > max(NOTICEABLE_FACTOR * their_seconds, their_seconds + NOTICEABLE_SECONDS)


def is_down_longer(our_runs, their_runs):
    ours, theirs = median_run(our_runs), median_run(their_runs)
    if ours is None or theirs is None:
        return False
    if theirs["served_after"] is None:
        return False    # Their outage never ended.
    if any(excess(theirs, ours)):
        return False    # Our outage saves data.
    return is_down_longer_than(our_runs, theirs["seconds_without_writes"])


def differences(ours, theirs):
    """Returns the set of ways in which `ours` is worse, apart from the length of its outage."""
    if ours.get("crashes"):
        return {"crashes"}
    if ours.get("broken_promises"):
        return set(ours["broken_promises"])
    if "error" in theirs:
        return set()
    if "error" in ours:
        return {"cannot play the scenario"}
    found = {*excess(ours, theirs), *application_excess(ours, theirs)}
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


def damages_settled_keys(run):
    return any(run["keys"][kind + "_settled"] for kind in KEY_DAMAGE) if "keys" in run else None


def is_confirmed(our_runs, their_runs):
    """Whether each of our runs is worse than each of theirs. One run is enough if it crashes or breaks a promise, or if only we
    ever damage settled keys."""
    if any(run.get("crashes") or run.get("broken_promises") for run in our_runs):
        return True
    if any(map(damages_settled_keys, our_runs)) and all(damages_settled_keys(run) is False for run in their_runs):
        return True
    return all(differences(ours, theirs) for ours in our_runs for theirs in their_runs)
