/* Invariant 1 of the ownership map: all nodes that have a version of it have the same text. Both simulators check it
 * after every step. */
#pragma once

#include "cluster/cluster.h"

struct map_history {
    struct buf seen; /* each version that any node has had, with a hash of its text */
};

enum map_news { MAP_KNOWN, MAP_NEW, MAP_DIFFERS };

/* `last` belongs to the node and starts as 0. It saves the work while the node's map stays the same. */
enum map_news map_history_note(struct map_history *, const struct cluster *, uint64_t *last);
void map_history_done(struct map_history *);
