/* A walk passes every key to a saver exactly once, with the value that it had when the walk began, while commands keep
 * running. A key that the walk has not reached is saved just before it changes or is freed. */
#pragma once

#include "server/keyspace/keyspace.h"

/* These functions may be called inside a command, and must not modify the keyspace. `db` is the number that the key's
 * database had when the walk began. */
struct ks_saver {
    void (*save)(void *ctx, int db, const struct entry *);
    /* Saves the next part of a large value, and returns true after the last part. Until then, it is called with no
     * other key, and the value neither changes nor moves. `save` may be called in between. */
    bool (*save_part)(void *ctx, int db, const struct entry *);
    bool (*may_write)(void *ctx); /* whether a command is running that may modify the values that it looks up */
    /* A write is about to save this key at once. The tables are consistent, so the function may fork a child that
     * continues with ks_walk_step, and it may call ks_walk_cancel. */
    void (*before_forced_save)(void *ctx, const struct entry *);
    void *ctx;
};

/* If a canceled walk is still active, this first finishes it at once. */
void ks_walk_begin(struct keyspace *, const struct ks_saver *copied);

enum ks_walk_result {
    KS_WALK_CONTINUES,
    KS_WALK_DONE,
    KS_WALK_INCOMPLETE, /* The number of saved keys is wrong, which is a bug. The walk has ended. */
};
/* Saves a few keys or a part of a large value. Requires ks_walk_is_active, and must not run inside a command. */
enum ks_walk_result ks_walk_step(struct keyspace *);
/* The saver is not called again. The walk stays active until further steps have marked the remaining keys. */
void ks_walk_cancel(struct keyspace *);
bool ks_walk_is_active(const struct keyspace *);

/* Returns true if the key has a large unsaved value, which a write would have to save at once. */
bool ks_walk_has_large(struct db *, struct bytes key);
/* Returns true if a write to the key should wait, and gives its value priority over larger ones. The writer should
 * ask again once ks_walk_is_awaited returns false. */
bool ks_walk_delays_write(struct db *, struct bytes key);
bool ks_walk_is_awaited(const struct keyspace *);
