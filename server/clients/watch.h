/* WATCH: makes a client's transaction fail when a watched key changes.
 *
 * One hash table per node maps (db, key) to the watchers. Modifying a key costs one lookup, and none if no client
 * watches any key. Watching N keys costs O(N). */
#pragma once

#include "server/keyspace/keyspace.h"

struct client;

struct watch_table;
struct watch_table *watch_table_new(void);
void watch_table_free(struct watch_table *);

/* The keyspace's `touched` hook: fires the watches on the key. If key.p is NULL, this applies to all
 * keys in the database, which are about to be removed or (KS_SWAPPED) were just swapped in. */
void watch_touched(struct watch_table *, struct db *, struct bytes key);
void watch_add(struct watch_table *, struct client *, struct db *, struct bytes key);
void watch_drop_all(struct watch_table *, struct client *);
/* Whether the client's next EXEC must fail because of a watch. This lasts until watch_drop_all. */
bool watch_has_fired(const struct client *);
void watch_fire(struct client *); /* also for a gateway client, whose watches are on other nodes */
bool watch_has_keys(const struct client *); /* on this node */
bool watch_is_stale(const struct client *); /* a watched key has expired since WATCH */
void watch_each_key(const struct client *, void (*visit)(void *ctx, struct bytes key), void *ctx);
bool watch_any(const struct client *, bool (*test)(void *ctx, struct db *, struct bytes key), void *ctx);
size_t watch_client_memory(const struct client *);
uint64_t watch_clients(const struct watch_table *);
uint64_t watch_keys(const struct watch_table *);
