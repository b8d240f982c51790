"""What happens to the hosts' resources, and what the operator does."""

import collections
import itertools
import math
import random
import subprocess
import time

import network
import tool
from base import Failure, note, now, wait_until_none
from nodes import ADMIN
from production import FIRST_VALUES, MAXMEMORY, PROXY, ROTATED_USER
from record import Change, Edit
from resp import Connection
from traffic import ticks

PATIENCE_SECONDS = 60   # for anything that needs a few seconds once the stress has ended
VERSIONS = itertools.count(1)
LIMITS = collections.defaultdict(list)      # by host and direction: the bandwidths of the current events


# ---- Resources ----

def slow_link(run, event):
    """Where events overlap, the lowest bandwidth applies."""
    hosts = [node.host for node in (run.production.nodes if event.target == "all" else [run.node_of(event)])]
    direction = event.options["direction"]

    def update(change):
        with run.links_lock:
            for host in hosts:
                change(LIMITS[host, direction], event.options["mbit"])
                network.limit_bandwidth(host, direction, min(LIMITS[host, direction], default=None))

    update(list.append)
    time.sleep(event.seconds)
    update(list.remove)


def full_disk(run, event):
    """The other program keeps taking the space that the node frees. A node cannot stop meanwhile, so the operator does not try."""
    node = run.node_of(event)
    with node.in_use, run.record.period("full disk", node.name):
        for _ in ticks(event, 1):
            node.host.fill_disk()
        node.host.free_disk()


# ---- Restarts ----

def unmet_field(run, shard):
    """Returns why the shard does not pass the manual's check of INFO, or None."""
    field, value = run.production.guide.awaited_field(run.production.layout.mode)
    infos = {node: node.fields("INFO", "replication") for node in run.production.members(shard)}
    replicas = [node for node, info in infos.items() if info.get("role") != "master"]
    if len(replicas) != len(infos) - 1:
        return "the shard has %d masters" % (len(infos) - len(replicas))
    return next(("%s has %s:%s" % (node.name, field, infos[node].get(field)) for node in replicas if infos[node].get(field) != value), None)


def failed_command(run, shard):
    """The command itself would wait for longer than the run."""
    production = run.production
    line = production.guide.awaited_command(production.endpoint(production.members(shard)[0]))
    result = tool.shell(production, "timeout %d %s" % (run.seconds_left() + PATIENCE_SECONDS, line))
    return str(result) if result.code else None


def await_check(run, shard, wait):
    """The check may take as long as the stress lasts."""
    check, pause = (unmet_field, 0.2) if wait == "info" else (failed_command, 2)
    if problem := wait_until_none(lambda: check(run, shard), run.seconds_left() + PATIENCE_SECONDS, pause):
        raise Failure("recovery", "The check after a restart never passes: " + problem)


def restart(run, node, down_seconds, wait="info", edits=None):
    """Restarts a node as systemd does. The manual's check must pass before and after that. The caller holds the operator's lock."""
    while True:
        await_check(run, node.shard, wait)
        if node.in_use.acquire(blocking=False):
            break
        time.sleep(1)
    role = "master" if run.observer.masters[node.shard] is node else "replica"
    note("stopping the %s %s" % (role, node.name))
    with run.record.period(role + " restart", node.name):
        node.may_be_down = True
        node.process.terminate()
        try:
            node.process.wait(PATIENCE_SECONDS)
        except subprocess.TimeoutExpired:
            raise Failure("recovery", "%s does not exit after SIGTERM: %s" % (node.name, node.last_words()))
        note("%s has exited" % node.name)
        if edits is not None:
            node.edits = edits
            run.production.write_files(node)
        time.sleep(down_seconds)
        node.launch()
        await_answer(run, node)
    node.in_use.release()
    run.counts[role + " restarts"] += 1
    await_check(run, node.shard, wait)
    note("%s is back" % node.name)


def await_answer(run, node):
    def obstacle():
        return node.running() and node.fields("INFO", "persistence").get("loading") != "0"
    if wait_until_none(obstacle, run.seconds_left() + PATIENCE_SECONDS, 0.1) or not node.running():
        raise Failure("recovery", "%s does not start: %s" % (node.name, node.last_words()))
    node.may_be_down = False


def roll(run, event):
    """Restarts the replicas of a shard, and then its master."""
    with run.operator_lock:
        master = run.observer.masters[event.shard]
        for node in sorted(run.production.members(event.shard), key=lambda node: node is master):
            restart(run, node, event.options["down"], event.options["wait"])


def stop_replica(run, event):
    with run.operator_lock:
        restart(run, run.node_of(event), event.seconds)


# ---- Users and settings ----

def new_value(subject):
    """Each value is unique, so it tells where it came from. None of them changes what the cluster can do."""
    version = next(VERSIONS)
    return {"maxmemory": str(MAXMEMORY + 1024 * version), "slowlog-max-len": str(128 + version), "user": "password-%d" % version}[subject]


def change_everywhere(run, subject, value, by_tool):
    """Returns whether the change was confirmed."""
    words = ("acl", "setuser", ROTATED_USER, "resetpass", ">" + value) if subject == "user" else ("config", "set", subject, value)
    if by_tool:
        return not tool.slots(run.production, words[0], run.production.endpoint(run.observer.masters[0]), *words[1:]).code
    try:
        reply = Connection(PROXY, ADMIN, PATIENCE_SECONDS).call(*words)
    except OSError as error:
        reply = error
    note("%s: %s" % (" ".join(words), reply))
    return reply == b"OK"


def shared_changes(run, event):
    """Changes the subjects in turn. The operator copies only some of the new values to the files of all hosts."""
    dice, subjects = random.Random("%d %s" % (run.seed, event.after)), list(FIRST_VALUES)
    for count in ticks(event, 1):
        subject, by_tool, updates_files = subjects[count % len(subjects)], dice.random() < 0.3, dice.random() < 0.5
        value, index = new_value(subject), len(run.record.changes)
        run.record.changes.append(Change(subject, value, now(), math.inf))
        if not change_everywhere(run, subject, value, by_tool):
            continue
        run.record.changes[index] = run.record.changes[index]._replace(ended=now())
        run.counts["shared changes"] += 1
        if updates_files:
            note("all files get %s %s" % (subject, value))
            run.production.template[subject] = value
            for node in run.production.nodes:
                run.production.write_files(node)


def edit_files(run, event):
    """One node restarts with another value in its files, or without the user's line, and later with the template again."""
    subject = event.options["subject"]
    subject, value = ("user", None) if subject == "no-user" else (subject, new_value(subject))
    with run.operator_lock:
        node = run.node_of(event)
        note("the files of %s get %s %s" % (node.name, subject, value))
        run.record.edits.append(Edit(node.name, subject, value, now()))
        restart(run, node, 0, edits={subject: value})
    time.sleep(event.seconds)
    with run.operator_lock:
        note("the files of %s are rolled back" % node.name)
        restart(run, node, 0, edits={})
