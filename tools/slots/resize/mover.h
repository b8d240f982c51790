/* Moves slots between masters: atomically if both shards support that, and otherwise key by key.
 *
 * It checks the target's memory before each step. A slot counts as moved only if the target owns it and has neither
 * restarted nor, unless that is allowed, evicted a key in the meantime. */
#pragma once

#include "tools/slots/fleet/fleet.h"

struct transfer {
    int slot;
    struct member *from, *to; /* `from` is NULL for an unassigned slot. */
};

struct mover {
    struct fleet *fleet;
    struct load loads[SLOTS]; /* from fleet_loads */
    int done, total;          /* slots */
    double keys, started;
    struct {
        double slots, keys;
    } copied; /* The progress of a running job, whose slots all change their owner at its end. */
    bool stops_within_slot; /* An interruption may leave a slot open. */
    bool key_by_key;
    /* Both are optional. on_progress replaces the progress bar. */
    void (*on_progress)(struct mover *);
    void (*on_moved)(struct mover *, int slot);
    void *context;
};

/* ---- mover.c ---- */

struct mover *mover_new(struct fleet *); /* Free it with mem_free. */
/* Fails if any node lacks the memory for the net amount that these transfers would add to it. */
bool mover_check_memory(struct mover *, const struct transfer *, int n);
/* Performs the transfers, waits until all nodes agree, and verifies the new owner of every slot. */
bool mover_run(struct mover *, const struct transfer *, int n);
void mover_count_keys(struct mover *, double keys); /* reports progress and applies --keys-per-second */
/* Whether the node may evict keys to make room for slots. It uses the node's last INFO. */
bool mover_may_evict(const struct member *);
/* Whether the source has just refused a target that protects the data less, and --allow-weaker overrides that. */
bool mover_may_weaken(const struct member *from);
/* Fails if the node cannot take so many more bytes. It uses the node's last INFO. */
bool mover_has_room(struct member *to, double bytes);

/* ---- move_atomic.c ---- */

enum atomic_result { ATOMIC_MOVED, ATOMIC_FAILED, ATOMIC_UNAVAILABLE };
bool atomic_is_supported(struct member *master);
/* Moves the slots as one job. ATOMIC_UNAVAILABLE means that the source may not import into the target, so the caller
 * should move them key by key. */
enum atomic_result atomic_move(struct mover *, struct member *from, struct member *to, const int *slots, int n);

/* ---- move_keys.c ---- */

bool keys_move_slot(struct mover *, int slot, struct member *from, struct member *to);
/* Moves the slot's keys in all databases, but not the slot. Without `replace`, BUSYKEY is an error. */
bool keys_drain(struct mover *, int slot, struct member *from, struct member *to, bool replace);
/* Counts the slot's keys in the databases that the node's last INFO lists; -1 on failure. */
long long keys_count(struct member *, int slot);
int keys_next_database(const struct member *, int db); /* the first one from `db` on that has keys, or -1 */

/* ---- repair.c ---- */

/* Finishes or rolls back the migration of a slot that has marks, and refreshes the fleet. */
bool repair_slot(struct mover *, int slot);
bool repair_all(struct mover *);
/* Assigns to a master the unassigned slots for which it is `chosen`. */
bool repair_claim(struct member *, struct member *const chosen[SLOTS]);

/* ---- rebalance.c ---- */

/* Locks the cluster and waits until it is healthy and quiet. It repairs open slots that involve named nodes, which an
 * interrupted run has left, and fails if there are others. */
bool rebalance_prepare(struct mover *);
/* Plans moves that drain the `drained` masters, or else fill the `filled` ones, or else balance all. Both lists end
 * with NULL. The caller frees the result, which is NULL on failure. */
struct transfer *rebalance_plan(struct mover *, struct member *const *filled, struct member *const *drained,
                                int *ret_n);
/* Prints one line for each pair of source and target. */
void rebalance_describe(const struct mover *, const struct transfer *, int n);
