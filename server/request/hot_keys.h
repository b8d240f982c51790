/* Finds the keys that have received the most requests in the last 4 to 8 seconds, from a random sample.
 *
 * Dispatch subtracts the size of each batch from a counter, so a request that is not sampled costs nothing. About one
 * request in 2,000 is sampled. For a minute after a query, a server with little load is sampled more densely. */
#pragma once

#include "server/clients/client.h"

enum { TOP_KEYS = 5, TOP_KEY_NAME = 128 };

struct key_name {
    int db;
    size_t length;           /* of the whole name */
    uint64_t hash;           /* of the database and the whole name */
    char text[TOP_KEY_NAME]; /* its beginning */
};

void key_name_init(struct key_name *, int db, struct bytes key);
struct bytes key_name_text(const struct key_name *);

struct hot_key {
    struct key_name name;
    double per_second, share; /* The share is of all requests for keys. */
};

struct hot_keys;
struct hot_keys *hot_keys_new(struct node *);
void hot_keys_free(struct hot_keys *);
/* Counts a request that is about to run. `cmd` may be NULL. Returns the distance to the next sample, at least 1. */
int64_t hot_keys_sample(struct hot_keys *, const struct client *, const struct command_entry *cmd, int argc,
                        const struct bytes *argv);
int hot_keys_top(struct hot_keys *, struct hot_key ret_keys[static TOP_KEYS]); /* the hottest first */
