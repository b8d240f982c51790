"""The exceptions to the promise of the default mode: when a shard may resume with a loss, and which loss it has reported."""

import contextlib
import dataclasses

from base import now
from clients import LISTS, owner
from conditions import RESUMED

GAVE_UP = "no node could prove"     # The shard has resumed without a member.


@dataclasses.dataclass
class Permit:
    """A fault has left no complete copy of the writes between these times."""
    begun: float
    struck: float
    holders: dict       # the nodes of each list's shard
    reported_keys: frozenset = frozenset()  # the lists whose shard has reported a resumption
    may_split: bool = False


def overdue_syncs(nodes):
    return sum(int(node.fields("INFO", "gateway").get("gateway_overdue_syncs", 0)) for node in nodes)


@contextlib.contextmanager
def permitted(drill, outage):
    """Surrounds the fault. No write that begins afterward may be lost. On a busy machine, transactions stop waiting for the disks."""
    ranges, may_split = drill.deployment.ranges(), overdue_syncs(outage.nodes) > 0
    drill.counts["faults after overdue syncs"] += may_split
    yield
    members = {shard.master: {shard.master, *shard.replicas} for shard in drill.shards}
    holders = {key: found for key in LISTS if (found := members.get(owner(ranges, key).master, set())) <= set(outage.nodes)}
    drill.permits.append(Permit(outage.begun, now(), holders, may_split=may_split))


def logged(nodes, offsets, text):
    return {node for node in nodes if text.encode() in node.log.read_bytes()[offsets.get(node, 0):]}


def review_round(drill, offsets):
    """Records what the nodes have reported since their logs had these sizes."""
    nodes = drill.deployment.nodes + drill.deployment.former_nodes
    resumed = logged(nodes, offsets, RESUMED)
    drill.counts["resumptions"] += len(resumed)
    permits = [each for each in drill.permits if each.begun >= drill.round_begun]
    for each in permits:
        each.reported_keys = frozenset(key for key, holders in each.holders.items() if holders & resumed)
        each.may_split |= bool(logged(nodes, offsets, GAVE_UP))
    if needless := resumed.difference(*(holders for each in permits for holders in each.holders.values())):
        drill.fail("resumption", "No fault explains the resumption of %s." % ", ".join(node.name for node in needless))
