"""The continuous backup. It runs during the whole drill, and then random seconds are restored into a smaller cluster."""

import calendar
import collections
import json
import os
import pathlib
import re
import subprocess
import time

import nodes
import tool
from base import LOGS, WORK, Failure, now, wait_until_none
from clients import LISTS, unpadded
from deployment import own_config
from resp import Connection, Error, tls_options

PATH = WORK / "archive"
RESTORES, TARGET_SHARDS = 2, 2
POINT_SECONDS = 2.5     # A point is at most 2 seconds old, and asking the masters for it takes a moment.
MEMORY_MB = 50

Restored = collections.namedtuple("Restored", "history time data lists")


def listing(deployment):
    result = tool.shell(deployment, "ouro-slots archive --list --verify --json %s" % PATH, quiet=True)
    return next((json.loads(line) for line in result.output.splitlines() if line.startswith("{")), {})


class Archiver:
    def __init__(self, deployment, by_gateway):
        self.deployment, self.since = deployment, 0
        first = "%s:%d" % deployment.nodes[0].gateway if by_gateway else deployment.endpoint(deployment.nodes[0])
        command = [deployment.build / "ouro-slots", "archive", first, PATH]
        with open(LOGS / "archiver.log", "a") as log:
            self.process = subprocess.Popen([*deployment.operator_host.enter, *command, *tls_options()], stdout=log,
                                            stderr=log, stdin=subprocess.DEVNULL, env=dict(os.environ, REDISCLI_AUTH=nodes.ADMIN[1]))
        # The archiver exits if it cannot resolve its first node, and writing the initial data can starve the drill's name server.
        wait_until_none(lambda: not (LOGS / "archiver.log").stat().st_size, nodes.START_SECONDS, 0.1)

    def finish(self, drill):
        """Returns the restorable seconds. The archive must have caught up with the recovered cluster."""
        wanted = time.time() + 1

        def behind():
            report = listing(self.deployment)
            if report.get("result") != "done" or report["ranges"][-1]["to"] < wanted:
                return "The archive is not current: %s %s" % (report.get("message"), report.get("gaps", [])[-1:])
            return None

        if self.process.poll() is not None:
            raise Failure("archive", "The archiver has exited with %d." % self.process.returncode)
        if problem := wait_until_none(behind, 60, 1):
            raise Failure("archive", problem)
        peak = int(re.search(r"VmHWM:\s*(\d+)", pathlib.Path("/proc/%d/status" % self.process.pid).read_text())[1]) >> 10
        if peak > MEMORY_MB + self.deployment.layout.shards:
            drill.fail("archive", "The archiver has used %d MB." % peak)
        self.process.terminate()
        self.process.wait()
        tool.shell(self.deployment, "ouro-slots archive --list %s" % PATH)
        report = listing(self.deployment)
        seconds = [t for r in report["ranges"] for t in range(r["from"], r["to"] + 1) if t > self.since + POINT_SECONDS]
        drill.counts.update({"restorable seconds": len(seconds), "MB in the archiver": peak,
                             "seconds in gaps": sum(gap["to"] - gap["from"] + 1 for gap in report["gaps"])})
        return seconds


def start_target(deployment):
    target = []
    for host in deployment.hosts[:TARGET_SHARDS]:
        target.append(nodes.Node(deployment.build / "ouro-server", host, host.next_port))
        target[-1].config.write_text(own_config(deployment.layout, target[-1]) + "strong no\nappendonly no\nmaxmemory 0\nrdb-key-save-delay 0\n")
        host.next_port += 1
    nodes.start(target)
    if (result := tool.slots(deployment, "create", *map(deployment.endpoint, target), "--replicas", 0)).code:
        raise Failure("archive", str(result))
    return target


def restore(history, target, second):
    deployment, data = history.drill.deployment, {}
    result = tool.slots(deployment, "restore", PATH, deployment.endpoint(target[0]), "--until", second, "--flush",
                        "--allow-mismatch", "--no-undo")
    if result.code:
        raise Failure("archive", str(result))
    keys = [*LISTS, *history.drill.fixed_data]
    for node in target:
        replies = Connection(node.address, nodes.ADMIN, 60).pipeline(
            [("LRANGE", key, 0, -1) if key in LISTS else ("GET", key) for key in keys])
        data.update((key, reply) for key, reply in zip(keys, replies) if not isinstance(reply, Error))
    used = calendar.timegm(time.strptime(re.search(r"as of (\S+)Z", result.output)[1], "%Y-%m-%dT%H:%M:%S"))
    history.drill.counts.update({"restored seconds": 1, "restores of an earlier second": used < second})
    return Restored(history, used - (time.time() - now()), data, {key: list(map(unpadded, data[key])) for key in LISTS})


def restore_random_seconds(history, seconds):
    target = start_target(history.drill.deployment)
    for second in history.drill.dice.sample(seconds, min(len(seconds), int(os.environ.get("DRILL_RESTORES", RESTORES)))):
        history.drill.apply(RESTORE_CHECKS, restore(history, target, second))
    for node in target:
        node.kill()
    history.drill.deployment.crashed_tools += [text for node in target for text in node.crashes()]


def copies(restored, write):
    return sum(write.value in restored.lists[key] for key in write.keys)


def wrong_restored_keys(restored):
    """Commands delete or add some of the fixed keys for a while."""
    return [key for key, value in restored.history.drill.fixed_data.items()
            if restored.data[key] != value and (restored.data[key] or not key.startswith(("fixed:19", "imported:")))]


def unrestored_writes(restored):
    history = restored.history
    return [write for write in history.acknowledged
            if write.ended < restored.time - POINT_SECONDS and copies(restored, write) < history.copies(write)]


def restored_later_writes(restored):
    return [write for write in restored.history.writes
            if (write.begun >= restored.time or write.outcome == "refused") and copies(restored, write)]


def split_restored_transactions(restored):
    return [write for write in restored.history.writes
            if 0 < copies(restored, write) < len(write.keys) and not restored.history.may_be_lost(write)]


def restored_lists_that_never_existed(restored):
    """Apart from the writes that a failover has lost or replayed since then, each list is the start of the final one."""
    history = restored.history
    replayed = {write.value for write in history.writes if history.may_be_replayed(write)}
    safe = {write.value for write in history.writes if history.strong and not history.may_be_lost(write)}
    for key, values in restored.lists.items():
        lasting = [value for value in values if value in safe or value in history.positions[key]]
        lasting, final = ([value for value in part if value not in replayed] for part in (lasting, history.lists[key]))
        if lasting != final[:len(lasting)]:
            yield key


RESTORE_CHECKS = [wrong_restored_keys, unrestored_writes, restored_later_writes, split_restored_transactions,
                  restored_lists_that_never_existed]
