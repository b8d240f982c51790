"""Checks of the running cluster: recovery, elections, the verdict and the fixes of status, memory and crashes."""

import datetime
import re

import tool
from base import Failure, now, wait_until_none
from clients import LARGEST_VALUE
from deployment import MAXMEMORY
from resp import SLOTS, Connection, Error, slot_tags, tls_options

# A healthy cluster needs a few seconds. These limits only separate a stuck cluster from a slow machine.
FAILOVER_SECONDS, RECOVERY_SECONDS = 45, 90
ELECTION_SPREAD_SECONDS = 3
# The sizing rules of docs/memory.md, the program itself, and two copies of the largest value in transit.
MEMORY_LIMIT = 1.3 * MAXMEMORY + (32 << 20) + (16 << 20) + 2 * LARGEST_VALUE
# These DOCTOR errors stay after a recovery, because they describe the last hour or the drill's own data.
LASTING_ERRORS = {"full-sync-loop", "replica-gone", "nearly-full", "swap"}


# ---- What the nodes themselves show ----

def unserved(deployment, absent=()):
    """Returns why some slot does not accept a write without the absent nodes, or None."""
    for node in deployment.nodes:
        if not node.may_be_down and not node.running():
            raise Failure("crash", "%s has exited with %d: %s" % (node.name, node.process.returncode, node.last_words()))
    ranges = deployment.ranges(next(node for node in deployment.nodes if node not in absent))
    if sum(r.last - r.first + 1 for r in ranges) != SLOTS:
        return "some slots have no owner"
    for r in {r.master: r for r in ranges}.values():
        if not r.master or r.master in absent:
            return "slot %d still belongs to %s" % (r.first, r.master.name if r.master else "a node without an address")
        reply = r.master.ask("SET", "probe:" + slot_tags()[r.first], 1)
        if isinstance(reply, Error) and reply.code not in ("OOM", "ASK"):
            return "%s answers %s" % (r.master.name, reply)
    return None


def slots_by_owner(node):
    """After a few migrations, CLUSTER SLOTS can have a thousand rows, which take too long to parse for every node."""
    reply = node.ask("CLUSTER", "NODES")
    rows = [] if isinstance(reply, Error) else [line.partition(b" [")[0].split() for line in reply.splitlines()]
    return {row[0]: row[8:] for row in rows if row[8:]}


def unrecovered(deployment):
    """Returns why the cluster is not complete, or None. Every node with data must be a master with slots or a replica in sync."""
    if problem := unserved(deployment):
        return problem
    masters, owners = {r.master for r in deployment.ranges()}, slots_by_owner(deployment.nodes[0])
    for node in deployment.nodes:
        if slots_by_owner(node) != owners:
            return "%s and %s disagree about the slots" % (node.name, deployment.nodes[0].name)
        if node.only_votes:
            continue
        info = node.fields("INFO", "replication")
        if info.get("role") == "slave" and info["master_link_status"] != "up":
            return "%s has no link to its master" % node.name
        if info.get("role") != "slave" and (node not in masters or info.get("connected_slaves", "0") == "0"):
            return "%s is unreachable, or a master without slots or replicas" % node.name
        if deployment.layout.is_strong and (info.get("strong_serving") != "1" or info.get("strong_members") == "1"):
            return "%s does not serve in a complete shard: %s" % (node.name, info.get("strong_reason", info.get("strong_state")))
    return missing_seats(deployment, len(masters))


def missing_seats(deployment, shards):
    wanted = {1: 3, 2: 3, 4: 5}.get(shards, shards)
    for node in deployment.nodes if deployment.layout.voter != "no" and len(deployment.nodes) >= wanted else ():
        if (voters := node.fields("CLUSTER", "INFO").get("cluster_voters")) != str(wanted):
            return "%s counts %s voters for %d shards" % (node.name, voters, shards)
    return None


def await_recovery(deployment):
    if problem := wait_until_none(lambda: unrecovered(deployment), RECOVERY_SECONDS):
        tool.status(deployment, deployment.nodes[0])
        raise Failure("recovery", "After %d s, %s." % (RECOVERY_SECONDS, problem))


# ---- The verdict and the fixes of status ----

def calls_safe(drill, outage):
    """Whether status said before this round that the place is safe to lose. For a node, the verdict on its host counts."""
    if outage.kind == "all":
        return False
    host = outage.nodes[0].host
    names = [outage.target] if outage.kind == "zone" else [host.ip, host.hostname]
    loss, = [place["loss"] for place in drill.report["places"] if place["name"] in names]
    drill.counts["unsafe places lost"] += loss != "safe"
    return loss == "safe"


def printed_commands(report):
    """The ouro-slots command lines among the fixes for problems. A word in capitals is a placeholder."""
    fixes = [f["fix"] for f in report["findings"] if f["kind"] in ("outage", "problem", "error")]
    return [match[1] for fix in fixes if (match := re.search(r"(?:^|: )(ouro-slots \w+ \S+:\d+.*)", fix))]


def run_printed(drill, line):
    result = tool.shell(drill.deployment, line)
    drill.counts["printed fixes"] += 1
    if result.code:
        drill.fail("fix", "A fix of status fails as printed: %s" % (result,))
        if tls_options() and "--tls" not in line:     # The drill can find more faults if the cluster is repaired anyway.
            tool.shell(drill.deployment, " ".join([line, *tls_options()]))


def settle(drill):
    """Waits until the cluster has recovered and status agrees, and runs the fixes that it prints. Returns its last report."""
    deployment, report = drill.deployment, check_ok_is_true(drill)
    if report["result"] == "ok" and not unrecovered(deployment):
        return report

    def complaint():
        nonlocal report
        await_recovery(deployment)
        report = tool.status(deployment, drill.dice.choice(deployment.nodes))
        for line in [line for line in printed_commands(report) if not re.search(r" [A-Z]{3}", line)][:1]:
            run_printed(drill, line)
        complaints = [f["message"] for f in report["findings"]
                      if f["kind"] in ("outage", "problem") or (f["kind"] == "error" and f["check"] not in LASTING_ERRORS)]
        return complaints[0] if complaints else report["result"] not in ("ok", "degraded") and report

    if problem := wait_until_none(complaint, RECOVERY_SECONDS, 1):
        raise Failure("verdict", "All nodes serve, but after %d s status still says: %s" % (RECOVERY_SECONDS, problem))
    return report


def await_safety(drill, report):
    """With seats, every size must come to survive the loss of any of three hosts. Returns the report of status that says so."""
    deployment = drill.deployment

    def unsafe_places():
        return ["%(name)s: %(loss)s" % place for place in report["places"] if place["loss"] != "safe"]

    def still_unsafe():
        nonlocal report
        report = settle(drill)
        return unsafe_places()

    if {node.host for node in deployment.nodes} == set(deployment.hosts) and unsafe_places():
        if places := wait_until_none(still_unsafe, RECOVERY_SECONDS, 2):
            raise Failure("placement", "After %d s, status still calls places unsafe: %s" % (RECOVERY_SECONDS, ", ".join(places)))
    return report


def check_ok_is_true(drill):
    """While status says OK, all slots must serve. Asking twice excludes a change between the verdict and the test."""
    for _ in range(2):
        report = tool.status(drill.deployment, drill.dice.choice(drill.deployment.nodes))
        if report["result"] != "ok" or not (problem := unserved(drill.deployment)):
            return report
    drill.fail("verdict", "Status says OK, although %s." % problem)
    return report


def check_not_ok(drill, witness, why):
    """Status must not say OK while a fault is in effect. Returns its report."""
    report = tool.status(drill.deployment, witness)
    drill.counts["verdicts during a fault"] += 1
    if report["result"] == "ok":
        drill.fail("verdict", "Status says OK, although %s." % why)
    return report


# ---- Failovers ----

def log_times(nodes, offsets, pattern):
    for node in nodes:
        for line in node.log.read_bytes()[offsets.get(node, 0):].decode(errors="replace").splitlines():
            if re.search(pattern, line):
                yield datetime.datetime.strptime(" ".join(line.split()[1:5]), "%d %b %Y %H:%M:%S.%f").timestamp()


def check_survival(drill, outage):
    """A place that status called safe has been lost, so all slots must serve without it, and no election may wait for another."""
    deployment = drill.deployment
    if problem := wait_until_none(lambda: unserved(deployment, outage.nodes), FAILOVER_SECONDS):
        drill.fail("safe place", "Status called %s safe to lose, but after %d s %s." % (outage.target, FAILOVER_SECONDS, problem))
        return
    outage.ended = now()
    drill.counts["safe places lost"] += 1
    survivors = [node for node in deployment.nodes if node not in outage.nodes]
    won = list(log_times(survivors, outage.log_offsets, "Failover election won"))
    expired = list(log_times(survivors, outage.log_offsets, "Failover attempt expired"))
    if expired and won and max(won) - min(won) > ELECTION_SPREAD_SECONDS:
        drill.fail("elections", "After the loss of %s, an election expired, and the last replica was promoted %.1f s after the "
                   "first." % (outage.target, max(won) - min(won)))


def check_gateways(drill, outage):
    """Every remaining gateway reaches every shard."""
    survivors = [node for node in drill.deployment.nodes if node not in outage.nodes]
    keys = ["probe:" + slot_tags()[shard.first] for shard in drill.deployment.shards(survivors[0])]
    for node in survivors:
        try:
            reply = Connection(node.gateway, drill.deployment.application, FAILOVER_SECONDS).call("EXISTS", *keys)
        except OSError as error:
            reply = error
        if not isinstance(reply, int):
            return drill.fail("gateway", "All slots serve without %s, but the gateway of %s fails: %s" % (outage.target, node.name, reply))


# ---- At the end of a run ----

def excessive_memory(deployment):
    for node in deployment.nodes + deployment.former_nodes:
        if node.peak_bytes > MEMORY_LIMIT:
            yield "%s used %d MB, and the limit is %d MB" % (node.name, node.peak_bytes >> 20, MEMORY_LIMIT / 2 ** 20)


def crash_reports(deployment):
    for node in deployment.nodes + deployment.former_nodes:
        yield from node.crashes()
    yield from deployment.crashed_tools


# Each function returns the violations that it finds.
NODE_CHECKS = [excessive_memory, crash_reports]
