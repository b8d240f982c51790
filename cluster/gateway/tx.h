/* Transactions across shards, as a state machine without I/O (docs/protocols/gateway.md). This header is for drivers,
 * and tx_program.h is for programs.
 *
 * A node is the coordinator of its own transactions (tx_coordinator.c) and a participant in any (tx_participant.c).
 * What must survive the node is in its ledger (tx_ledger.c), which replicas and files reproduce from records. Because
 * the machine needs a step's reply in order to record it, it calls its driver through a table instead of returning
 * actions. */
#pragma once

#include <inttypes.h>

#include "cluster/gateway/tx_program.h"

struct tx_peer {
    char id[40]; /* a node ID; all zero for this node */
};

enum tx_location {
    TX_HERE,
    TX_REMOTE,
    TX_FOREIGN,     /* remote, at a server that is known to keep no ledger */
    TX_UNREACHABLE, /* The slot has no owner, or its owner has failed. */
};

enum tx_service {
    TX_SERVED,      /* This node owns the slot, and no other node can. Locks do not affect this. */
    TX_MOVING_KEYS, /* This node is migrating it key by key. */
    TX_NOT_SERVED,
};

struct tx_host {
    void *ctx;
    msec_t (*wall)(void *ctx); /* the time that commands see */
    enum tx_location (*locate)(void *ctx, unsigned slot, struct tx_peer *ret_remote);
    enum tx_service (*service)(void *ctx, unsigned slot);
    /* Returns an error if this shard cannot join a transaction now, or NULL. `checks_gates` is set for a further
     * lock of a script that has not written yet but may do so. */
    const char *(*obstacle)(void *ctx, bool checks_gates);
    /* Messages may be lost, repeated or reordered. In strong mode, one must not leave until all earlier records are
     * committed. */
    void (*send)(void *ctx, const struct tx_peer *, struct bytes message);
    void (*record)(void *ctx, struct bytes record); /* appends it to the stream and the append-only file */
    /* The effects and the record between these two calls must be replicated atomically. */
    void (*step_begins)(void *ctx, msec_t wall);
    void (*step_ends)(void *ctx);
    /* Also called on replicas. Returns true if requests have waited for these slots: they may then run before the next
     * tx_run, and no lock is granted until then. */
    bool (*set_locked)(void *ctx, const uint16_t *slots, size_t n, bool locked);
    void (*warn)(void *ctx, const char *text); /* for the log; may be NULL */
    /* Whether a request waits for this locked slot, which then gets no further holder. May be NULL. */
    bool (*is_awaited)(void *ctx, unsigned slot);
    /* Called repeatedly while a script needs this TX_MOVING_KEYS slot and blocks another migration. May be NULL. */
    void (*finish_migration)(void *ctx, unsigned slot);
    /* Whether transactions must stay atomic through a power failure (tx_unsynced.c). If this is NULL, so may be the
     * next two. */
    bool (*syncs)(void *ctx);
    int64_t (*position)(void *ctx); /* in the stream, after the last change or record */
    bool (*has_synced)(void *ctx, int64_t position);
};

enum tx_mode {
    TX_FOLLOWING, /* a replica, or a node that is loading */
    TX_PAUSED,    /* a master that must not write */
    TX_DRAINING,  /* Only started transactions continue. */
    TX_SERVING,
};

struct tx_machine *tx_machine_new(const struct tx_host *, const struct tx_hooks *, uint64_t seed);
void tx_machine_free(struct tx_machine *); /* calls the hook `failed` for unfinished transactions, and unlocks */

/* Does all pending work. Call it between commands, when the deadline has come or the mode has changed. */
void tx_run(struct tx_machine *, enum tx_mode, msec_t now);
msec_t tx_deadline(const struct tx_machine *);                               /* monotonic; 0 means at once */
void tx_received(struct tx_machine *, const struct tx_peer *, struct bytes); /* An invalid message is ignored. */
/* `refusal` is an error for clients if the peer has rejected the link, or else NULL. */
void tx_link_lost(struct tx_machine *, const struct tx_peer *, const char *refusal);
/* A large message is moving to or from the peer. The waits for its steps start again, so that none is sent twice. */
void tx_link_progressed(struct tx_machine *, const struct tx_peer *, msec_t now);
void tx_turn_ended(struct tx_machine *); /* The answer of the hook `has_turn` may have changed. */
bool tx_syncs(const struct tx_machine *); /* the answer of the host */
/* If so, the driver must sync the stream as soon as it is written, and then check tx_deadline again. */
bool tx_awaits_sync(const struct tx_machine *);
/* The latest wall time at which a sync of another shard became overdue and has not been reported as finished, or 0. */
msec_t tx_unfinished_sync(const struct tx_machine *);
enum { TX_SYNC_WAIT_MS = 500 }; /* After this time, the sync is overdue. */

/* ---- the ledger; each `records` is a sequence of any length ---- */

bool tx_records_are_valid(struct bytes records);
bool tx_replay(struct tx_machine *, struct bytes records); /* from a master or a file; false if one does not apply */
void tx_clear(struct tx_machine *);                        /* The data set is being replaced. */
void tx_reset(struct tx_machine *); /* The node has left its cluster: records the end of every transaction. */
void tx_save(const struct tx_machine *, struct buf *ret_records);
bool tx_was_used(const struct tx_machine *); /* The shard has taken part in a transaction, at any time. */
bool tx_is_locked(const struct tx_machine *, unsigned slot);
/* For a key in a locked slot. If tx_syncs, the keys that no holder has named, and those of an idle slot (enum tx_idle),
 * are free for other requests. */
bool tx_key_is_locked(const struct tx_machine *, unsigned slot, struct bytes key);
bool tx_step_has_lock(const struct tx_machine *, unsigned slot); /* false outside of the hook `step` */

/* ---- slot handoffs ---- */

/* Returns true if no record names a slot of the bitmap. Otherwise it keeps new transactions away from these slots for
 * a short time, so the caller should ask again within 20 ms. */
bool tx_vacate(struct tx_machine *, const uint8_t *slots);
/* The new owner of a slot must know the ended IDs, or it could apply a step again. The records also form a message. */
void tx_export_ended(const struct tx_machine *, struct buf *ret_records);
bool tx_import_ended(struct tx_machine *, struct bytes records);

/* ---- monitoring ---- */

struct tx_stats {
    uint64_t committed, retried, recovered, stopped, broken; /* at this coordinator, since the start */
    uint64_t running;                                        /* programs that have started and not ended */
    uint64_t locked_slots, entries;                          /* as a participant; one entry per transaction */
    uint64_t loans;                                          /* that this participant has granted */
    uint64_t sync_waits, overdue_syncs;                      /* batches of messages; waits that were given up */
    bool is_sync_overdue;
    msec_t overdue_at; /* the wall time at which a wait was last given up */
};
const struct tx_stats *tx_stats(const struct tx_machine *);

#define TX_ID_FORMAT "%016" PRIx64 "-%" PRIu64 /* of the term and the number */

struct tx_view {
    uint64_t term, number; /* The number is 0 between two attempts. */
    bool is_coordinator, holds_locks;
    const char *state;
    unsigned coordinator_slot;
    size_t slots, steps;
    msec_t since;        /* wall time */
    struct bytes script; /* the program of a script that has started at this coordinator; otherwise empty */
};
/* Stops a script that has started at this coordinator. Returns false if there is no such script. */
bool tx_kill(struct tx_machine *, uint64_t term, uint64_t number);
/* Visits the transactions of this coordinator, and then the participant's records. */
void tx_each(const struct tx_machine *, void (*visit)(void *ctx, const struct tx_view *), void *ctx);
