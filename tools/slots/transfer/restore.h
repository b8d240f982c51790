/* The restore of `replace --from`, which takes anything that `ouro-slots restore` accepts. */
#pragma once

#include "tools/slots/fleet/fleet.h"

/* Restores the keys of the slots that have an heir, and adds their number to `keys`. It keeps existing keys, so it can
 * be repeated. The caller has opened and locked the fleet. If `keys` is NULL, it only reads and checks the files. */
bool restore_lost_slots(struct fleet *, struct member *const heirs[SLOTS], uint64_t *keys);
