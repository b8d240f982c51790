/* Slots that a transaction across shards has locked. Only its steps may change their keys, so those keys are not
 * evicted, and they expire only when a step finds them expired. Cluster mode only; see hidden.c. */
#pragma once

#include "common/bytes.h"

struct keyspace;

void ks_lock_slot(struct keyspace *, unsigned slot, bool locked); /* The slot must be in the other state. */
const uint8_t *ks_locked_slots(const struct keyspace *);          /* a bitmap, or NULL if no slot is locked */
bool ks_slot_is_locked(const struct keyspace *, unsigned slot);
bool ks_key_is_locked(const struct keyspace *, struct bytes key); /* Its slot is locked. */
/* Tells which keys of a locked slot its holders may use. The others expire when a command finds them expired. */
typedef bool ks_reserved_fn(void *ctx, unsigned slot, struct bytes key);
void ks_set_reserved(struct keyspace *, ks_reserved_fn *, void *ctx); /* before the first lock */
bool ks_key_is_held(const struct keyspace *, struct bytes key);       /* by that function */
void ks_set_in_step(struct keyspace *, bool);

/* Gives keyspace events to this function instead of the hook `notify`, until it is called with NULL. */
typedef void ks_event_fn(void *ctx, int db, unsigned notify_class, const char *event, struct bytes key);
void ks_divert_events(struct keyspace *, ks_event_fn *, void *ctx);
