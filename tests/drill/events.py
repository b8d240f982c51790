"""The table of events. To add one, write a function that takes the drill and the scheduled event, and add a row here."""

import dataclasses
from typing import Callable

import commands
import faults

PLACES = ("node", "host", "zone")


@dataclasses.dataclass
class Kind:
    run: Callable
    weight: int                 # how often random schedules choose it
    seconds: int                # its usual duration, including the recovery
    places: tuple = ()          # the targets of a fault; a command has none
    overlaps: bool = True       # whether random schedules combine it with other events
    lines: int = 0              # A command is interrupted after up to this many lines of output.
    possible: Callable = lambda layout: True
    shards: int = 0             # how many it adds


def can_shrink(layout):
    return layout.shards > (4 if layout.voter == "no" else 1) and (layout.shards, layout.replicas, layout.voter) != (2, 1, "yes")


EVENTS = {
    "crash": Kind(faults.crash, 5, 11, PLACES),
    "freeze": Kind(faults.freeze, 4, 10, PLACES),
    "partition": Kind(faults.partition, 4, 11, PLACES),
    "power": Kind(faults.power, 4, 12, ("host", "zone", "all"), overlaps=False),
    "staggered-boot": Kind(faults.staggered_boot, 3, 12, ("all",), overlaps=False, possible=lambda layout: layout.survives_power_failure),
    "lose-last-member": Kind(faults.lose_last_member, 4, 30, ("node",), overlaps=False, possible=lambda layout: layout.mode == "default"),
    "slow-disk": Kind(faults.slow_disk, 4, 10, ("host", "zone", "all")),
    "full-disk": Kind(faults.full_disk, 2, 8, ("host",)),
    "dns-outage": Kind(faults.dns_outage, 2, 10, ("node", "host"), overlaps=False),
    "destroy": Kind(faults.destroy, 3, 15, ("node", "host"), overlaps=False),
    "wipe": Kind(faults.wipe, 3, 12, ("node", "host"), overlaps=False),
    "lose-majority": Kind(faults.lose_majority, 2, 25, ("zone",), overlaps=False,
                          possible=lambda layout: layout.voter == "no" or layout.mode == "async" or layout.replicas == 2),
    "create": Kind(commands.create, 1, 2, overlaps=False),
    "add-shard": Kind(commands.add_shard, 3, 12, lines=8, shards=1),
    "remove-shard": Kind(commands.remove_shard, 3, 9, lines=6, possible=can_shrink, shards=-1),
    "ensure-more": Kind(commands.ensure_more, 2, 12, lines=6, shards=1),
    "ensure-fewer": Kind(commands.ensure_fewer, 2, 9, lines=6, possible=can_shrink, shards=-1),
    "resign": Kind(commands.resign, 3, 5, possible=lambda layout: layout.voter != "no"),
    "move-node": Kind(commands.move_node, 2, 12, lines=4),
    "balance": Kind(commands.balance, 2, 6, lines=12),
    "plan-run": Kind(commands.plan_and_run, 2, 6, lines=1),
    "fix": Kind(commands.fix, 2, 6, lines=2),
    "roll": Kind(commands.roll, 4, 25, overlaps=False, lines=12, possible=lambda layout: layout.nodes <= 12),
    "settings": Kind(commands.settings, 2, 3, lines=2),
    "backup-restore": Kind(commands.backup_and_restore, 2, 6, overlaps=False, lines=2),
    "import": Kind(commands.import_server, 1, 3, overlaps=False, lines=2),
}
