/* Clients that wait for keys (BLPOP, XREAD, ...). They are served in order of arrival, right after the command that
 * made a key ready. Timeouts, CLIENT UNBLOCK and disconnects arrive through wait.h. */
#pragma once

#include "server/base/call.h"
#include "server/clients/client.h"

struct blocked;
struct blocked *blocked_new(struct node *);
void blocked_free(struct blocked *);
bool blocked_any_ready(struct node *);      /* some key became ready and somebody waits for it */
void blocked_serve_ready(struct node *);    /* runs the commands of those who can go on, oldest first */
/* A command whose block_until time comes while writes are paused waits for blocked_resume. */
bool blocked_any_paused(const struct blocked *);
void blocked_resume(struct blocked *);
void blocked_slots_unlocked(struct blocked *); /* A client that has met a locked key is not served until this call. */
bool blocked_awaits_slot(const struct blocked *, unsigned slot); /* One of its keys is ready, but not served yet. */
/* The keyspace's `touched` hook, called only while somebody is blocked: a key was changed or deleted, or (key.p NULL) a
 * database flushed or swapped. Wakes those who asked to be woken when their key goes. */
void blocked_key_touched(struct blocked *, struct db *, struct bytes key);
/* Asks of everybody who waits for keys whether they must go; they end with the error that `ask` wrote. */
void blocked_send_away(struct blocked *,
                       bool (*ask)(void *ctx, struct client *, const struct command_entry *, int argc,
                                   const struct bytes *argv, struct buf *ret_error),
                       void *ctx);
bool blocked_waits_for_keys(const struct client *);
bool blocked_on_key(const struct blocked *, struct db *, struct bytes key); /* Any client waits for it. */
uint64_t blocked_clients(const struct blocked *);
uint64_t blocked_keys(const struct blocked *), blocked_keys_on_nokey(const struct blocked *);

/* A client that has blocked with CLIENT_DIRECT. */
struct direct_block {
    struct wait *wait;
    usec_t deadline; /* monotonic; INT64_MAX if there is none */
    uint64_t place;  /* for struct block_waiter */
};
bool blocked_any_direct(const struct blocked *);
struct direct_block blocked_oldest_direct(const struct blocked *);

/* A waiter stands in a key's queue for a client of a gateway. It is told when its turn comes, and consumes nothing. */
struct block_waiter {
    enum value_type type;
    struct bytes group; /* of XREADGROUP; otherwise `p` is NULL */
    bool claims;        /* It gets every turn, even if another member of its group does. */
    /* Its client is about to take the data, so the turn ends here. Later turns skip it until this is cleared. */
    bool woken;
    bool overdue;    /* Its client has not used its turn, so no element is left for it. */
    uint64_t origin; /* the ID of its client */
    uint64_t place;  /* that its client had in the queue, or 0 to join at the end */
    void (*turn)(struct block_waiter *, const struct entry *); /* may set `woken`; the entry may be NULL */
    struct block *block;
};
void block_waiter_add(struct call *, struct bytes key, struct block_waiter *);
/* Counts, up to `limit`, the clients that wait for this entry ahead of the waiter with this origin, or all of them if
 * there is no such waiter. */
uint64_t block_waiters_ahead(struct node *, struct db *, const struct entry *, uint64_t origin, uint64_t limit);
void block_waiter_remove(struct block_waiter *);
/* The next clients get their turn in blocked_serve_passed, which may write and so must not run during a pause. */
void block_waiter_pass_turn(struct block_waiter *, unsigned successors);
/* While waiters have turns, this function sees each request before it runs, and may make its client wait. */
typedef void block_turn_guard(struct client *, const struct command_entry *, int argc, const struct bytes *argv);
void blocked_set_turn_guard(struct blocked *, block_turn_guard *or_null);
block_turn_guard *blocked_turn_guard(struct node *);
bool blocked_any_passed(const struct blocked *);
bool blocked_passed_in(const struct blocked *, bool (*is_wanted)(const void *ctx, unsigned slot), const void *ctx);
void blocked_serve_passed(struct blocked *);
