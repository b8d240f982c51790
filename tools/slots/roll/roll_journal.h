/* What the next `roll` needs to know after an interruption, and cannot learn from the servers.
 *
 * The records are files in $XDG_STATE_HOME/ouro-slots, named after a node. A failure to write one is only a warning. */
#pragma once

#include "tools/slots/settings/unsaved.h"

/* The masters that have been replaced temporarily. The file roll-ID has the ID of the successor. */
void roll_journal_add(const struct member *master, const struct member *successor);
bool roll_journal_has(const struct member *master, const struct member *successor);
void roll_journal_remove(const struct member *master);

/* The unsaved settings of a node that is about to restart. The file unsaved-ID has the node's run ID in its first line,
 * followed by lines of the form: directive|user "NAME" "VALUE". It can contain passwords. */
void roll_journal_add_settings(const struct member *, const struct unsaved *);
void roll_journal_remove_settings(const struct member *);
/* Gives a reachable node the recorded settings if it has restarted since. */
bool roll_journal_restore_settings(struct member *);

/* The master of a standalone replica that is about to restart. The file replicaof-ID has the line HOST PORT RUN-ID for
 * the replica, and then for its master. */
void roll_journal_add_replica(const struct member *);
void roll_journal_remove_replica(const struct member *);
/* Returns the recorded replicas to this group. Like a fleet_condition, it returns false while one is still starting. */
bool roll_journal_restore_replicas(struct fleet *);
