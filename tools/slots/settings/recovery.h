/* Gives the target of `restore` the users and settings of a backup, or names each difference. */
#pragma once

#include "tools/slots/fleet/fleet.h"
#include "tools/slots/transfer/keyset.h"

/* `users` has the lines of ACL LIST, and `entries` the shared table (entries.h). With --users and --settings, it
 * repeats the shared changes, except where the target has made its own, which may be newer than the backup. */
bool recovery_restore(struct fleet *, const struct keyset *users, const struct keyset *entries);
