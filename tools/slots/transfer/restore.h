/* Restoring for other commands. `path` is anything that `ouro-slots restore` accepts. */
#pragma once

#include "tools/slots/fleet/fleet.h"

/* Reads and checks all files, without contacting a server. */
bool restore_check(struct fleet *, const char *path);
/* Restores the keys of these slots to their current owners. It keeps existing keys, so it can be repeated. The caller
 * has opened and locked the fleet. A dry run only counts the keys. */
bool restore_slots(struct fleet *, const char *path, const bool slots[SLOTS], uint64_t *ret_keys);
