/* The keys that a master has loaded and not yet served. Its files may be a backup with their only copy, so they are
 * written to a file (server/disk/stray_keys.h) before they are deleted. */
#pragma once

#include "cluster/cluster.h"

struct node;

struct loaded_keys { /* starts zeroed */
    uint8_t slots[CLUSTER_SLOTS / 8];
    bool any;
};

void loaded_keys_init(struct loaded_keys *, const struct cluster *, const uint8_t *slots_with_keys);
void loaded_keys_update(struct loaded_keys *, const struct cluster *); /* after each step */
/* Copies the loaded keys of these slots, or with `all` any keys. Returns false if that fails, so they must stay. */
bool loaded_keys_copy(struct loaded_keys *, struct node *, const uint8_t *slots, bool all);
bool loaded_keys_copy_strays(struct loaded_keys *, struct node *, const struct cluster *); /* of other nodes' slots */
