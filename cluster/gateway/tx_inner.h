/* The state of the transaction machine (tx.h), shared by its files. */
#pragma once

#include "cluster/gateway/tx.h"
#include "cluster/gateway/tx_message.h"
#include "cluster/slot_bits.h"
#include "common/list.h"
#include "common/prng.h"
#include "common/table/table.h"

enum {
    TX_TICK_MS = 20,        /* while there is any transaction */
    TX_ASK_MS = 100,        /* between two ASKs or YIELDs about a record */
    TX_LOCK_WAIT_MS = 1000, /* before an attempt ends, or a script that cannot lend obeys YIELD */
    TX_RESEND_MAX_MS = 2000,
    TX_WAITER_MS = 2 * TX_RESEND_MAX_MS, /* A coordinator that still needs a lock has asked again by then. */
    TX_SLOW_PEERS = 8,
};

/* ---- objects by ID, in the order of their insertion (tx_machine.c) ---- */

struct tx_item { /* the first member of such an object */
    struct tx_id id;
    struct list_node in_order;
};

struct tx_index {
    struct table table;
    struct list order;
};

void *tx_index_find(const struct tx_index *, struct tx_id);
void tx_index_add(struct tx_index *, struct tx_item *, struct tx_id);
void tx_index_remove(struct tx_index *, struct tx_item *);

static inline void *tx_item_at(struct list_node *in_order)
{
    return LIST_ITEM(in_order, struct tx_item, in_order);
}

/* ---- the ledger ---- */

struct tx_done_step {
    uint64_t hash;
    size_t reply_at, reply_n; /* in tx_entry.replies */
};

/* What a participant has recorded about a transaction. */
struct tx_entry {
    struct tx_item item;
    unsigned coordinator_slot, anchor;
    struct tx_slots slots;
    bool unlocked; /* by the last step */
    bool shares;   /* One of its records has TX_SHARED. */
    msec_t time;
    struct buf steps, replies; /* `steps` is an array of struct tx_done_step. */
    /* Only in memory: */
    struct tx_ranges keys;   /* For each slot, it has all of them or none. */
    struct tx_rank rank;     /* a lower bound */
    struct tx_rank borrower; /* from the latest OFFER */
    msec_t ask_at, yield_at;
    msec_t stalls_at;      /* unless the coordinator reports progress */
    bool blocks_migration; /* since the last ASK */
    bool is_provisional;   /* Each of its LOCKs had TX_UNSYNCED. */
    unsigned idle;         /* enum tx_idle; only among its slots */
    msec_t turn_since;     /* when a step first waited for the woken clients of an idle slot, or 0 */
    unsigned foreign_asks; /* consecutive ASKs for which the coordinator was TX_FOREIGN */
};

/* An element of the list of a slot's holders. */
struct tx_hold {
    struct tx_entry *entry;
    struct tx_hold *next;
};

struct tx_begun {
    struct tx_item item;
    struct buf record; /* its BEGIN */
};

/* ---- the coordinator ---- */

/* A LOCK or STEP that has not been answered. */
struct tx_call {
    struct list_node in_calls;
    uint64_t tag;
    struct tx_slots slots; /* of a LOCK; empty for a STEP */
    unsigned shard;        /* of a STEP */
    bool sent;
    struct tx_peer peer; /* if it was sent */
    msec_t due, interval;
};

struct tx_shard {
    unsigned anchor;
    struct tx_slots slots;
    uint64_t steps;  /* that have been answered */
    struct buf data; /* the current step's request, and then its reply */
    bool last;
};

/*   PROBING, QUEUED                                RECOVERING
 *         ^                                               |
 *         v                                               v
 *      RESTING <-> LOCKING_COORDINATOR -> LOCKING -> BEGUN -> RUNNING <-> CALLING -> FAILING
 *         ^---------------------------'                   |           |          v
 *         ^-----------------------------------------------|-----------'       ENDING
 *                         if it is tentative              '----------------------^ */
enum tx_state {
    TX_QUEUED,  /* Too many transactions have been admitted. */
    TX_RESTING, /* before an attempt */
    TX_PROBING,
    TX_LOCKING_COORDINATOR,
    TX_LOCKING,
    TX_CANCELED,
    TX_RECOVERING, /* From here on, the ledger has the program unless it is tentative. */
    TX_BEGUN,
    TX_RUNNING, /* The program has control. */
    TX_CALLING,
    TX_FAILING,
    TX_ENDING,
};

struct tx {
    struct tx_item item; /* It is in `attempts` unless the number is 0. */
    struct tx_machine *machine;
    struct list_node in_all, in_ready;
    enum tx_state state;
    bool admitted;           /* It counts toward the limit on transactions that may hold locks. */
    bool tentative, commits; /* BEGIN has not been recorded; it must be before the next call. */
    bool probes, has_probed; /* The current calls are probes; they were answered since the last obstacle. */
    bool locks_all;          /* This run has asked for all slots. */
    bool has_escaped;        /* This run has called tx_lock. */
    bool stays_home;         /* This script has used no other shard, except for a provisional lock of slot 0. */
    unsigned idle;           /* enum tx_idle */
    unsigned flags, coordinator_slot, restarts;
    struct tx_slots declared;
    struct tx_ranges keys;    /* in those slots; see tx_request */
    struct tx_slots awaited;  /* what a restarted program was waiting for */
    struct tx_slots deferred; /* what a late script will lock once it has slot 0 */
    struct buf program, check;
    struct buf first_shards; /* for BEGIN: the shards with which the program started */
    void *owner;
    struct tx_rank rank;
    msec_t time;
    uint64_t seed, recoveries;
    msec_t timeout_ms, expires_at; /* for reaching BEGIN */
    msec_t since;                  /* when the current calls began */
    msec_t longest_wait_ms;        /* at which it lost patience */
    msec_t yields_since, yield_at; /* the first and the last of an uninterrupted series of YIELDs */
    msec_t blocks_migration_until; /* unless an ASK reports it again */
    msec_t rest_until, backoff_ms;
    struct list calls;
    struct tx_shard *shards;
    unsigned shards_n, numbered; /* The first `numbered` shards keep their positions. */
    size_t recorded_bytes;
    enum tx_failure failure; /* in FAILING, with the text in `check` */
};

struct tx_machine {
    struct tx_host host;
    struct tx_hooks hooks;
    struct prng prng;
    struct tx_stats stats;
    enum tx_mode mode;
    msec_t now, tick_at;
    struct buf inbox, reading; /* see tx_envelope_put */
    struct buf scratch;

    struct list unsynced;  /* batches of messages that wait for a sync, the oldest first */
    struct buf next_batch; /* only during tx_run */
    int64_t overdue_position;
    struct buf notified;     /* the peers that got a message before its sync; an array of struct tx_peer */
    int64_t unheld_position; /* on which the last such message relied */
    uint64_t notice;         /* see tx_is_notice */

    struct tx_index entries, begun, terms;
    struct tx_hold **holds;          /* by slot; NULL until the first lock */
    const struct tx_entry *stepping; /* during the hook `step` */
    bool replaced;                   /* A master or a file has changed the ledger, which ends this node's term. */

    struct list waiters;                    /* by descending rank */
    bool may_grant;                         /* Something has changed for them. */
    bool clients_first;                     /* see tx_host.set_locked */
    uint8_t vacating[2][CLUSTER_SLOTS / 8]; /* by tx_vacate, in this period and the previous one */
    unsigned vacating_periods;              /* until both are empty */
    msec_t vacating_until;

    struct tx_id last_id; /* The term is 0 until this node can write as a master. */
    uint64_t last_tag, last_tie;
    msec_t wary_until;
    struct tx_peer slow_peers[TX_SLOW_PEERS]; /* They have completed no call since one was slow. */
    unsigned slow_peers_n;
    struct list queued, active, ready; /* of struct tx */
    size_t admitted_n;
    struct tx_index attempts;
};

static inline bool tx_may_write(const struct tx_machine *m)
{
    return m->mode >= TX_DRAINING && !m->replaced;
}

static inline bool tx_outranks(struct tx_rank a, struct tx_rank b)
{
    if (a.level != b.level)
        return a.level > b.level;
    return a.born != b.born ? a.born < b.born : a.tie < b.tie;
}

static inline bool tx_same_peer(const struct tx_peer *a, const struct tx_peer *b)
{
    return memcmp(a, b, sizeof(*a)) == 0;
}

/* Returns the members of enum tx_idle that stand for this slot. */
static inline unsigned tx_idle_bits(unsigned slot, unsigned coordinator_slot)
{
    return (slot == 0 ? TX_IDLE_SLOT_0 : 0) | (slot == coordinator_slot ? TX_IDLE_COORDINATOR_SLOT : 0);
}

/* A notice tells a peer about an overdue sync. It is an ENDED message, which every release records in its ledger, for
 * the sender's term without bit 0, which all real terms have. Its range goes from 0 to twice the wall time at which the
 * sync became overdue. A second notice adds one to that when everything on which the peer relies has been synced. */
static inline bool tx_is_notice(uint64_t term)
{
    return term && !(term & 1);
}

static inline bool tx_has_begun(const struct tx *tx)
{
    return tx->state >= TX_RECOVERING;
}

/* Whether another shard relies on this coordinator's BEGIN and END. */
static inline bool tx_needs_syncs(const struct tx *tx)
{
    return tx_has_written(tx) && !tx->stays_home && !(tx->flags & TX_UNSYNCED);
}

static inline bool tx_awaits_lock(const struct tx *tx)
{
    return !list_empty(&tx->calls) && LIST_ITEM(list_first(&tx->calls), struct tx_call, in_calls)->slots.n;
}

/* tx_machine.c */
/* Appends a message and its peer to a sequence of them. */
void tx_envelope_put(struct buf *, const struct tx_peer *, struct bytes message);
const struct tx_peer *tx_envelope_take(struct bytes *sequence, struct bytes *ret_message);
enum tx_location tx_locate(const struct tx_machine *, unsigned slot, struct tx_peer *ret);
bool tx_any_unreachable(const struct tx_machine *, struct tx_slots);
void tx_send(struct tx_machine *, const struct tx_peer *, const struct tx_message *);
enum tx_location tx_send_to_owner(struct tx_machine *, unsigned slot, const struct tx_message *);
void tx_tick_by(struct tx_machine *, msec_t);

/* tx_unsynced.c */
/* Like tx_send, but if tx_syncs, a message for another node waits until all changes so far are on the disk. */
void tx_send_synced(struct tx_machine *, const struct tx_peer *, const struct tx_message *);
void tx_unsynced_send(struct tx_machine *); /* at the end of tx_run */
void tx_unsynced_discard(struct tx_machine *);
msec_t tx_unsynced_deadline(const struct tx_machine *);

/* tx_ledger.c */
void tx_record(struct tx_machine *, const struct tx_message *); /* applies the record and passes it to the host */
/* Call before an answer that relies on the absence of a record. It records nothing of substance, but in strong mode the
 * answer then needs a commit, which a replaced master cannot get even if a wrong clock has extended its lease. */
void tx_prove_mastership(struct tx_machine *);
bool tx_has_ended(const struct tx_machine *, struct tx_id);
struct tx_hold *tx_holds(const struct tx_machine *, unsigned slot); /* NULL if the slot is free */
size_t tx_entry_steps(const struct tx_entry *);
struct bytes tx_entry_reply(const struct tx_entry *, size_t step, uint64_t *ret_hash);

/* tx_participant.c */
void tx_participant_lock(struct tx_machine *, const struct tx_peer *, const struct tx_message *);
void tx_participant_step(struct tx_machine *, const struct tx_peer *, const struct tx_message *);
void tx_participant_release(struct tx_machine *, const struct tx_message *);
void tx_participant_busy(struct tx_machine *, const struct tx_message *);
void tx_participant_offer(struct tx_machine *, const struct tx_message *);
void tx_participant_grant(struct tx_machine *);
/* Locks the slots of a LOCK without queuing. Returns false if that is not possible now. */
bool tx_participant_seize(struct tx_machine *, const struct tx_message *);
void tx_participant_tick(struct tx_machine *);
void tx_participant_drop_waiters(struct tx_machine *);

/* tx_coordinator.c */
void tx_coordinator_begin_term(struct tx_machine *);
void tx_coordinator_end_term(struct tx_machine *);
void tx_coordinator_advance(struct tx *); /* for one that was in `ready` */
void tx_coordinator_tick(struct tx_machine *);
void tx_coordinator_ask(struct tx_machine *, const struct tx_peer *, const struct tx_message *);
void tx_coordinator_yield(struct tx_machine *, const struct tx_peer *, const struct tx_message *);
void tx_wake(struct tx *);
void tx_retry(struct tx *); /* ends an attempt that has not begun */
void tx_restart(struct tx *); /* discards the run of a tentative program */
void tx_fail(struct tx *, enum tx_failure, struct bytes text);
void tx_refuse_tentative(struct tx *, struct bytes error); /* `error` is a RESP error without its line ending. */

/* tx_patience.c */
bool tx_is_delayed(const struct tx *);
void tx_note_waiting(const struct tx *);
void tx_note_completed(struct tx_machine *, const struct tx_peer *);
bool tx_must_probe(const struct tx *); /* before its next attempt */
/* Whether the current calls have taken too long. The limit then rises, so that a slow shard can still be used. */
bool tx_loses_patience(struct tx *);

/* tx_calls.c */
void tx_call_lock(struct tx *, struct tx_slots take, bool probes);
void tx_calls_leave_home(struct tx *); /* before new calls of a started transaction are sent */
void tx_calls_note_awaited(struct tx *);
void tx_calls_send(struct tx *); /* those that are due */
void tx_calls_answered(struct tx_machine *, const struct tx_message *);
void tx_calls_drop(struct tx *);
void tx_add_shard(struct tx *, unsigned anchor, struct tx_slots);
void tx_drop_shards(struct tx *);
