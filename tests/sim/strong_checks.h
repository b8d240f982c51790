/* The safety guarantees of strong mode, checked against what clients see.
 *
 * Every write appends something unique to a key, as APPEND does, so a value names the whole history of its key. The
 * values form a tree (ledger.h). A key is linearizable if all values that clients see lie on one path of that tree, and
 * if each reply contains everything that any client had seen before its request began. Keys are independent of shards,
 * so the same checks hold across slot migrations. */
#pragma once

#include "tests/sim/repl_node.h"

struct strong_checks;

struct observation {
    int key;
    bool wrote;     /* the reply acknowledges a write */
    write_id value; /* that the request has read or written */
    write_id floor; /* the newest value that any client had seen when the request began */
    write_id dataset; /* of the node, right after a write */
    unsigned resets;  /* strong_checks_resets when the request began */
};

/* Stale reads are reported only if `clocks_hold`, which means that all clocks run within 10% of each other. */
struct strong_checks *strong_checks_new(struct world *, bool clocks_hold);
void strong_checks_free(struct strong_checks *);

write_id strong_checks_append(struct strong_checks *, write_id value); /* the result of a new write */
/* Some writes set a TTL. If this value's has passed, returns the value that stands for its deletion; otherwise 0. */
write_id strong_checks_expired(struct strong_checks *, write_id value);
write_id strong_checks_newest(const struct strong_checks *, int key);  /* of the values that clients have seen */
void strong_checks_reply(struct strong_checks *, int host, struct observation); /* a reply leaves the host */
uint64_t strong_checks_replies(const struct strong_checks *);                   /* how many were checked */

/* A full sync has replaced a member's value `before` with `copy`. The master has `source`, which may be newer.
 * Returns the acknowledged value that the sync has lost, or 0. */
write_id strong_checks_lost_by_sync(const struct strong_checks *, int key, write_id before, write_id copy,
                                    write_id source);
/* The host's incarnation ID, or 0, after each step. An ID that a host has given up must never return. */
void strong_checks_incarnation(struct strong_checks *, int host, uint64_t id);

/* The key has hit a documented limit, and is not checked until strong_checks_resume starts it over. `why` is an
 * excuse (excuses.h), or NULL if the key is not supposed to be in strong mode. */
void strong_checks_suspend(struct strong_checks *, int key, const char *why);
void strong_checks_resume(struct strong_checks *, int key);
unsigned strong_checks_resets(const struct strong_checks *, int key); /* how often the key has started over */
bool strong_checks_suspended(const struct strong_checks *, int key);
