/* Reads each master's memory use and limit, which a plan must respect. */
#pragma once

#include "live.h"

/* Sets `used_memory` and `maxmemory` of every master in the map. Returns false after an error (see live_error). */
bool limits_read(struct live *, struct slot_map *);
