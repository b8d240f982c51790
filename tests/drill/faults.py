"""Events that break something, keep it broken for a while, and repair it."""

import contextlib
import dataclasses
import math
import re
import shutil
import signal
import time

import checks
import network
import nodes
import resumptions
from base import WORK, Failure, now, wait_until_none
from clients import LISTS, owner
from commands import require, roster
from conditions import RESUME_SECONDS
from deployment import NODE_TIMEOUT_SECONDS
from resp import Error, slot_tags

BOOT_SPREAD_SECONDS = 90
RESUMED_SECONDS = 3     # A master that has served for 2 seconds no longer yields to a replica that has its lost tail.


@dataclasses.dataclass
class Outage:
    target: str
    kind: str           # node, host, zone, all, or stall if it was not scheduled
    hosts: list
    nodes: list
    compound: bool      # It can affect every copy of a shard, alone or together with another event.
    log_offsets: dict
    begun: float
    ended: float = math.inf     # when replicas had taken over, or else when the cluster had recovered
    lost_keys: tuple = ()       # Every copy of them was destroyed.


def shard_of(drill, event):
    return drill.shards[(int(event.target[1:]) - 1) % len(drill.shards)]


def begin_outage(drill, event):
    deployment, target = drill.deployment, event.target
    kind = {"m": "node", "r": "node", "h": "host", "z": "zone", "a": "all"}[target[0]]
    if kind == "node":
        shard = shard_of(drill, event)
        hosts, victims = [], [shard.master if target[0] == "m" else shard.replicas[0]]
    else:
        hosts = [host for host in deployment.hosts if target in ("all", host.name, "z%d" % host.zone)]
        victims = [node for node in deployment.nodes if node.host in hosts]
    offsets = {node: node.log.stat().st_size for node in deployment.nodes}
    outage = Outage(target, kind, hosts, victims, kind == "all" or event.overlaps, offsets, now())
    drill.outages.append(outage)
    return outage


def survivor(drill, outage):
    return next(node for node in drill.deployment.nodes if node not in outage.nodes)


def hold(drill, event, outage):
    """Keeps the fault for the given time. Without one, the cluster must recover without the place if status called it safe."""
    if event.seconds is None and not event.overlaps and outage.nodes and checks.calls_safe(drill, outage):
        checks.check_survival(drill, outage)
        # Status needs DNS, and it waits five seconds for each node that is silent.
        if event.name == "crash" or (outage.kind == "node" and not drill.deployment.dns.down):
            checks.check_not_ok(drill, survivor(drill, outage), "%s is lost" % outage.target)
    else:
        time.sleep(2 * NODE_TIMEOUT_SECONDS if event.seconds is None else event.seconds)


def crash(drill, event):
    outage = begin_outage(drill, event)
    nodes.kill(outage.nodes)
    hold(drill, event, outage)
    nodes.start(outage.nodes)


def freeze(drill, event):
    outage = begin_outage(drill, event)
    for node in outage.nodes:
        node.signal(signal.SIGSTOP)
    hold(drill, event, outage)
    for node in outage.nodes:
        node.signal(signal.SIGCONT)


def partition(drill, event):
    outage = begin_outage(drill, event)
    reconnect = network.isolate_hosts(outage.hosts) if outage.hosts else network.isolate_node(outage.nodes[0])
    hold(drill, event, outage)
    reconnect()


def cut_power(drill, outage):
    with resumptions.permitted(drill, outage) if outage.kind == "all" else contextlib.nullcontext():
        reconnect = nodes.cut_power(outage.hosts, outage.nodes)
    drill.counts["files that ended in zeros"] += sum(path.read_bytes().endswith(b"\0") for node in outage.nodes
                                                     for path in node.dir.glob("appendonlydir/*.incr.aof"))
    return reconnect


def power(drill, event):
    outage = begin_outage(drill, event)
    reconnect = cut_power(drill, outage)
    hold(drill, event, outage)
    for host in outage.hosts:
        reconnect[host]()
    nodes.start(outage.nodes)


def staggered_boot(drill, event):
    """After a power failure, the hosts boot one by one. Once all slots serve, a host that boots later may not cost any write."""
    outage = begin_outage(drill, event)
    reconnect, absent = cut_power(drill, outage), list(outage.nodes)
    spread = BOOT_SPREAD_SECONDS if event.seconds is None else event.seconds
    delays = [0, spread, *(drill.dice.uniform(0, spread) for _ in outage.hosts[2:])]

    def boot(host):
        reconnect[host]()
        nodes.start([node for node in absent if node.host is host])
        absent[:] = [node for node in absent if node.host is not host]

    def watch():
        if outage.ended == math.inf and len(absent) < len(drill.deployment.nodes) and not checks.unserved(drill.deployment, absent):
            outage.ended = now() + RESUMED_SECONDS
            drill.counts["recoveries before the last boot"] += 1

    nodes.boot_staggered(dict(zip(drill.dice.sample(outage.hosts, len(outage.hosts)), delays)), boot, watch)


def lose_last_member(drill, event):
    """The shard's replicas stop, so that the master is its only member, and start again just after the master has crashed."""
    shard, outage = shard_of(drill, event), begin_outage(drill, event)
    outage.nodes, outage.compound = [shard.master, *shard.replicas], True
    returns_in_time = event.seconds is not None and event.seconds < RESUME_SECONDS / 2
    with contextlib.nullcontext() if returns_in_time else resumptions.permitted(drill, outage):
        for replica in shard.replicas:
            replica.terminate()
        time.sleep(0.5)
        nodes.kill([shard.master])
    nodes.start(shard.replicas)
    if event.seconds is not None:
        time.sleep(event.seconds)
    elif problem := wait_until_none(lambda: checks.unserved(drill.deployment, [shard.master]), RESUME_SECONDS + checks.FAILOVER_SECONDS):
        drill.fail("resumption", "The shard does not resume without %s: %s." % (shard.master.name, problem))
    else:
        time.sleep(1)   # The master's return must not undo the writes of this second.
    nodes.start([shard.master])


def slow_disk(drill, event):
    """Without a duration, the disks stay slow for the whole round, so its other events and the recovery must succeed with them."""
    outage = begin_outage(drill, event)

    def set_delay(seconds):
        for host in outage.hosts:
            host.set_fsync_seconds(seconds)

    set_delay(event.fsync)
    if event.seconds is None:
        drill.repairs.append(lambda: set_delay(0))
        time.sleep(0 if event.overlaps else 2 * NODE_TIMEOUT_SECONDS)
    else:
        time.sleep(event.seconds)
        set_delay(0)


def full_disk(drill, event):
    """A node that cannot save its state may exit. It is started again when there is room."""
    outage = begin_outage(drill, event)
    for node in outage.nodes:
        node.may_be_down = True
    for host in outage.hosts:
        host.fill_disk()
    for shard in [shard for shard in drill.shards if shard.master in outage.nodes and not event.overlaps][:1]:
        def accepts_writes():
            return not isinstance(shard.master.ask("SET", "probe:" + slot_tags()[shard.first], b"x" * 8192), Error)
        if not wait_until_none(accepts_writes, NODE_TIMEOUT_SECONDS):
            checks.check_not_ok(drill, survivor(drill, outage), "%s rejects writes" % shard.master.name)
    time.sleep(event.seconds or NODE_TIMEOUT_SECONDS)
    for host in outage.hosts:
        host.free_disk()
    for node in outage.nodes:
        if node.ask("PING") != b"PONG" and not wait_until_none(node.running, 5):
            node.launch()
        node.await_start()


def await_plan(drill, outage, state):
    """Returns the report of status once it has this state and a replace command, and that command."""
    found = []

    def complaint():
        report = checks.check_not_ok(drill, survivor(drill, outage), "%s is lost" % outage.target)
        plans = {line for line in checks.printed_commands(report) if " replace " in line}
        if report["result"] != state or len(plans) != 1:
            return "it is %s with the plans %s" % (report["result"], sorted(plans))
        found.extend([report, plans.pop()])

    if problem := wait_until_none(complaint, checks.FAILOVER_SECONDS, 1):
        raise Failure("fix", "Status does not say how to replace %s: %s." % (outage.target, problem))
    return found


def replace_nodes(drill, outage, plan):
    drill.deployment.retire(outage.nodes)
    new = [drill.deployment.start_nodes([node.host], node.only_votes)[0] for node in outage.nodes]
    checks.run_printed(drill, re.sub(r"NEW(\.\.\.)?", " ".join(map(drill.deployment.endpoint, new)), plan))


def destroy(drill, event):
    """The nodes are lost with their data, and the operator replaces them with the command that status prints."""
    outage = begin_outage(drill, event)
    nodes.kill(outage.nodes)
    if not outage.nodes or not checks.calls_safe(drill, outage):
        return nodes.start(outage.nodes)
    checks.check_survival(drill, outage)
    replace_nodes(drill, outage, await_plan(drill, outage, "degraded")[1])


def wipe(drill, event):
    """The nodes restart without their files, as pods with new volumes do, and ensure brings them back into their shards."""
    outage = begin_outage(drill, event)
    nodes.kill(outage.nodes)
    if outage.nodes and checks.calls_safe(drill, outage):
        for node in outage.nodes:
            shutil.rmtree(node.dir)
    nodes.start(outage.nodes)
    for node in outage.nodes:
        require(drill, "ensure", *roster(drill), "--node", drill.deployment.endpoint(node))


def lose_majority(drill, event):
    """Only the target survives, and the operator follows the plan of status. In strong mode, which may lose no write, the
    replicas survive too, unless there are seats."""
    deployment, backup = drill.deployment, WORK / ("before-loss-%d" % len(drill.outages))
    require(drill, "backup", deployment.endpoint(deployment.nodes[0]), backup)
    outage = begin_outage(drill, event)
    spared = [node for shard in drill.shards for node in shard.replicas if drill.layout.is_strong and drill.layout.voter == "no"]
    outage.nodes = [node for node in deployment.nodes if node not in outage.nodes + spared]
    outage.target, outage.compound, ranges = "all but " + outage.target, True, deployment.ranges()
    lost = [shard.master for shard in drill.shards if {shard.master, *shard.replicas} <= set(outage.nodes)]
    outage.lost_keys = [key for key in LISTS if owner(ranges, key).master in lost]
    nodes.kill(outage.nodes)
    report, plan = await_plan(drill, outage, "down")
    for finding in report["findings"]:
        if finding["fix"].startswith("ouro-slots backup "):
            checks.run_printed(drill, finding["fix"].replace(" survivors ", " %s-survivors " % backup))
    if " NEW" not in plan:
        checks.run_printed(drill, plan)
        plan = await_plan(drill, outage, "degraded")[1]
    replace_nodes(drill, outage, plan.replace("BACKUP", str(backup)))


def dns_outage(drill, event):
    """The target crashes while DNS drops all queries. The gateways must still find the new masters."""
    drill.deployment.dns.down = True
    outage = begin_outage(drill, event)
    nodes.kill(outage.nodes)
    hold(drill, event, outage)
    if outage.ended < math.inf:
        checks.check_gateways(drill, outage)
    drill.deployment.dns.down = False
    nodes.start(outage.nodes)
