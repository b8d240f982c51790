/* A transaction across shards, as its program sees it (docs/protocols/gateway.md).
 *
 * A transaction locks its slots, records its program and then only rolls forward. Programs, steps and replies are
 * opaque bytes here. A program must be deterministic: a successor runs it again from its start, and must make the same
 * calls in the same order when it gets the same replies.
 *
 *     tx_start -> hook `run` -> { tx_step... or tx_lock -> hook `resume` }... -> tx_finish
 *
 * No function here calls a hook, so all may be called from hooks, fibers and command handlers. Bytes are borrowed. */
#pragma once

#include "cluster/gateway/tx_sets.h"
#include "common/buf.h"
#include "common/clock.h"

struct tx;         /* one transaction, at its coordinator */
struct tx_machine; /* all transactions of a node */

enum tx_flags {
    TX_ALL_SLOTS = 1 << 0, /* It locks every slot. */
    TX_SCRIPT = 1 << 1,    /* The limit on records applies, and an operator can stop it. */
    TX_OPEN = 1 << 2,      /* It also locks slot 0, and has the highest rank once it has started. */
    TX_READ_ONLY = 1 << 3, /* Its further locks ignore disk errors and missing replicas. */
    /* Unless it is open, it locks slot 0 before any further slot. It then lends or borrows slots instead of losing a
     * deadlock. Set this only if every possible successor understands it. */
    TX_LOANS = 1 << 4,
    /* It need not be atomic through a power failure, so its messages wait for no sync, and it never counts as broken.
     * In a LOCK or STEP, the answer does not wait. In a RELEASE, only a provisional lock ends. */
    TX_UNSYNCED = 1 << 6,
};

struct tx_request {
    struct bytes program;
    struct bytes check;    /* for the hook `admit` of every participant */
    const uint16_t *slots; /* At least one, in any order and possibly repeated. This node must own the first. */
    size_t slots_n;
    unsigned flags;
    bool tentative;    /* The program only reads until it calls tx_commit, and can be restarted until then. */
    msec_t timeout_ms; /* for getting the locks */
    void *owner;       /* see tx_owner */
    /* All keys that it will use, from tx_key, or none to lock whole slots. Transactions with different keys can share
     * a slot. An open script must name none. */
    const uint64_t *keys;
    size_t keys_n;
    bool is_first_idle; /* The first slot only names the coordinator, unless it is repeated. See tx_use. */
};

/* Why a transaction ended without tx_finish. */
enum tx_failure {
    /* Before `run`, or after `restart`. Nothing has changed. */
    TX_REFUSED,   /* A participant refused. The text is a RESP reply, usually from its hook `admit`. */
    TX_MOVED,     /* This node does not own the first slot. Route the request again. */
    TX_TIMED_OUT, /* The locks were not granted in time. */
    /* After `run`. Earlier steps remain applied. */
    TX_STOPPED,  /* It deadlocked without TX_LOANS, exceeded a limit or was killed. The text says why. */
    TX_BROKEN,   /* A participant has lost its records, or a replay diverged. Disconnect the client. */
    TX_REPLACED, /* This node is no longer the master, and a successor continues. Disconnect the client. */
};

/* Hooks are called between commands. All but `failed` are called only while the node may write. */
struct tx_hooks {
    void *ctx;
    /* Participant, just before it grants `slots` (ascending) to a transaction that has not started: checks WATCH and
     * the gates. To refuse, appends a RESP reply and returns false. It can be called several times per transaction. */
    bool (*admit)(void *ctx, struct bytes check, const uint16_t *slots, size_t slots_n, struct buf *ret_refusal);
    /* Participant: runs a step to its end and appends the reply. It is called at most once per step. */
    void (*step)(void *ctx, struct bytes request, struct buf *ret_reply);
    /* Coordinator: the slots are locked, so run the program. In a recovery, tx_owner is NULL. The program stays valid
     * until the transaction ends. */
    void (*run)(void *ctx, struct tx *, struct bytes program);
    void (*resume)(void *ctx, struct tx *); /* Coordinator: all requested steps or locks are done. */
    /* Coordinator: a tentative program has waited too long or has been refused a lock. Discard its run; the transaction
     * is again as after tx_start. */
    void (*restart)(void *ctx, struct tx *);
    /* Coordinator: the transaction is freed after this call, during which tx_step, tx_lock and tx_finish do nothing. */
    void (*failed)(void *ctx, struct tx *, enum tx_failure, struct bytes text);
    void (*progressed)(void *ctx, struct tx *); /* Coordinator, optional, at any time: see tx_link_progressed. */
    /* Participant, optional: whether a blocked client that was woken by that time should use `wanted` before a started
     * script gets it. `held` has some of the slots that the script has already locked. */
    bool (*has_turn)(void *ctx, struct tx_slots wanted, struct tx_slots held, msec_t since);
};

/* Attempts are repeated until the timeout. Either `run` or `failed` follows. */
struct tx *tx_start(struct tx_machine *, const struct tx_request *);
/* For a script that has written and now needs another shard: locks the slots and records the program before it
 * returns, so that the records join the script's effects. The program must contain the replies so far. `run` follows.
 * Returns NULL if a slot is locked or not served here. Only TX_SCRIPT and TX_LOANS are allowed as flags. */
struct tx *tx_start_late(struct tx_machine *, const struct tx_request *);
/* Ends and frees the transaction; no hook follows. The client may get its reply at once. Before `run`, this cancels a
 * transaction from tx_start. Afterward, a program must run to its end even if its client has left. */
void tx_finish(struct tx *);

struct bytes tx_program(const struct tx *);
bool tx_is_script(const struct tx *);
void *tx_owner(const struct tx *);
void tx_set_owner(struct tx *, void *);
bool tx_conflicts(const struct tx *, const struct tx_ranges *keys, unsigned slot); /* for one of its slots */
uint64_t tx_seed(const struct tx *); /* It is the same in a recovery. */

/* The shards on which the transaction has locks are numbered from 0, which is the coordinator. The numbers are the same
 * in a recovery, and tx_lock only adds new ones. */
unsigned tx_shards(const struct tx *);
int tx_shard_of(const struct tx *, unsigned slot); /* -1 if the transaction has not locked the slot */

/* A script must call this for each slot that it has not declared, before it requests a step on keys of that slot.
 * Until that step runs, other requests may use the keys of slot 0 and of an idle first slot. So no other shard may get
 * its last step before that one has been answered. */
void tx_use(struct tx *, unsigned slot);
/* Whether a script has only a provisional lock of slot 0 outside of its own shard, and has not used that slot. A step
 * for that shard would make it wait for syncs. */
bool tx_is_at_home(const struct tx *);

/* Call before requesting a step that writes. A tentative program is then recorded before that step is sent. */
void tx_commit(struct tx *);
/* False only while the program is tentative. In a recovery, it is true even before the steps have been repeated. */
bool tx_has_written(const struct tx *);
/* Requests a step. Call it at most once per shard before `resume`; those steps run in parallel. With `last`, the step
 * may also unlock the shard, and neither tx_lock nor another step for that shard may follow. */
void tx_step(struct tx *, unsigned shard, struct bytes request, bool last);
struct bytes tx_reply(const struct tx *, unsigned shard); /* valid from `resume` until the shard's next tx_step */
/* Whether a script has recorded so much that anything but its last steps would stop it, with this text. */
bool tx_is_full(const struct tx *);
#define TX_FULL_TEXT "the replies of its commands exceed 64 MB"
/* Requests further locks, or all slots if `slots` is NULL. No step may be outstanding. `resume` follows. */
void tx_lock(struct tx *, const uint16_t *slots, size_t slots_n);
