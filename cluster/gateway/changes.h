/* Tells whether a key has changed on this node since an earlier moment, for reads across shards without locks.
 *
 * The node counts its changes, and a count names a moment. Each slot and each of 65,536 groups of keys stores the count
 * of its latest change. Keys of one group cannot be told apart, so an unchanged key may be reported as changed, but
 * never the reverse. The count starts at a random number, so the count of another process looks very old. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "cluster/keyslot.h"

#define CHANGES_UNKNOWN 0 /* a count that is older than all changes */

struct changes {
    uint64_t count, all; /* `all` is the count of the latest change of all keys. */
    uint32_t slots[CLUSTER_SLOTS], groups[UINT16_MAX + 1]; /* the low bits of counts */
};

struct changes_key {
    uint16_t slot, group; /* The group is the low bits of the key's hash. */
};

void changes_begin(struct changes *zeroed, uint64_t random);

/* Each write, expiration and eviction must be noted. */
static inline void changes_note_key(struct changes *c, uint64_t hash)
{
    c->groups[(uint16_t)hash] = (uint32_t)++c->count;
}

/* A script can write to a slot long before it locks its last one, so its writes take effect only with the unlock. */
void changes_note_unlock(struct changes *, unsigned slot);
void changes_note_all(struct changes *); /* after a flush, a change of slot owners, or a possible loss of writes */

bool changes_all_since(const struct changes *, uint64_t count);
bool changes_key_since(const struct changes *, struct changes_key, uint64_t count); /* includes changes of all keys */
