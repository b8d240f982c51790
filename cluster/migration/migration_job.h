/* What the files of atomic slot migration share: a job and the operations on it. Private to cluster/. */
#pragma once

#include "cluster/machine.h"
#include "cluster/migration/migration.h"

#define JOB_MESSAGE_MAX 320
/* How long the handoff may take before the grant, on either side. Writes to the slots are held meanwhile. */
#define JOB_HANDOFF_MS 3000
/* A Valkey source holds writes for at least this long after its grant, and a Valkey target claims well within it. */
#define JOB_VALKEY_GRANT_MS 2000

struct job {
    migration_id id;
    enum migration_state state;
    char name[CLUSTER_NAME + 1];
    char peer[CLUSTER_NAME + 1];       /* the node at the other end when the job began */
    char peer_shard[CLUSTER_NAME + 1]; /* its shard, which may have another master by now; "" if unknown */
    char message[JOB_MESSAGE_MAX];
    struct cluster_range *ranges;
    size_t n_ranges;
    uint8_t *slots; /* the ranges as a bitmap; NULL once the job has ended */
    unsigned n_slots;
    struct buf ended; /* source: the text of DRAINED, until it is sent */

    bool exports, classic;
    bool ouro;        /* the peer is known to run Ouro, normally from its CAPA */
    bool inherited;   /* known from this node's master or from the migration file */
    bool linked;      /* the driver has a link for it */
    bool recorded;    /* the replicas have been told about it */
    bool decided;     /* FINISH SUCCESS is in the replication stream */
    bool waiting;     /* the next message of this state is due once `ticket` and `saving` are clear */
    bool requested;   /* source: REQUEST-FAILOVER has arrived */
    bool saving;      /* a durable save has not completed yet */
    bool resumed;     /* target: a promoted node was completing this import when it restarted */
    bool served;      /* target: another master of this shard has claimed the slots */
    bool persisting;  /* target: the copy is not on disk yet */
    bool may_weaken;  /* source: the operator has accepted a target that protects the data less */
    bool committed;   /* target: the replicas have acknowledged FINISH SUCCESS */
    bool abandoned;   /* replica: its master no longer has this import */
    bool master_owned; /* replica: its slot table has shown its master as the owner during this export */
    uint64_t ticket;  /* the SYNC that has not been answered yet, or 0 */
    uint64_t history; /* replica: repl.id when FINISH SUCCESS arrived */
    uint64_t term;    /* with an ownership map: that of the source, when it granted the slots */
    struct map_position copy_end; /* target: its replicas acknowledge this before it asks for the slots */
    uint64_t source_epoch;
    uint64_t peer_epoch;    /* the current epoch in the peer's last answer on the cluster bus, or 0 */
    uint64_t decided_epoch; /* replica: the epoch in FINISH SUCCESS, or 0 */
    int64_t sync_offset;    /* the replication offset just before the record that the last SYNC covers */
    msec_t barrier_at;      /* when the job raised the barrier (barrier.c), or 0 */
    uint64_t owner_epoch;   /* source: its shard's config epoch when this node learned about the job */
    uint64_t slots_version; /* at which the ownership of its slots was last checked */

    msec_t since;      /* when it entered its state */
    msec_t heard_at;   /* the last sign of life on the link */
    msec_t ack_at;     /* when the next ACK is due; 0 if none is */
    msec_t handoff_at; /* when the source paused, or the target sent REQUEST-FAILOVER */
    msec_t locked_at, still_locked_at; /* source: the first and the last MIGRATION_LOCKED of this drain, or 0 */
    msec_t paused_ms;
    msec_t created_wall, updated_wall, acked_wall;

    /* Only answers to PINGs that were sent at asked_since or later count (migration_resolve.c). */
    msec_t asked_since, ask_at;
    unsigned rounds;
    bool awaited; /* target: in its last answer, the source still withheld the slots for this shard */
    bool has_receipt; /* source: a replica of the target has reported that the import succeeded */
    bool may_be_stale; /* this node may have missed later jobs for the slots, so any master could own them */
    bool may_have_moved; /* source: the target's last answer did not rule out that a third shard has the slots */
    bool overdue; /* the outcome has been unknown for so long that clients get an error */
};

static inline bool job_ended(const struct job *j)
{
    return j->state >= MIGRATION_STATE_SUCCESS;
}

/* NOLINTBEGIN(bugprone-macro-parentheses): the second argument is declared */
/* Iterates over the running jobs, oldest first. The body may end any job. */
#define EACH_JOB(c, j)                                                                                                 \
    for (size_t job_ = 0; job_ < (c)->migrations.running.n; job_++)                                                    \
        for (struct job *j = (c)->migrations.running.v[job_]; (j) && !job_ended(j); (j) = NULL)

/* Iterates over the slots of a job. */
#define JOB_EACH_SLOT(j, s)                                                                                            \
    for (size_t range_ = 0; range_ < (j)->n_ranges; range_++)                                                          \
        for (unsigned s = (unsigned)(j)->ranges[range_].first; (s) <= (unsigned)(j)->ranges[range_].last; (s)++)

/* NOLINTEND(bugprone-macro-parentheses) */

/* The arguments of a command that have not been parsed yet. */
struct words {
    const struct bytes *v;
    size_t n;
};

/* Slot ranges that do not overlap. The array is in the arena of the step's actions. */
struct range_list {
    struct cluster_range *v;
    size_t n;
    uint8_t slots[WIRE_SLOTS];
    struct cluster_node *owner; /* set only if ownership was checked */
};

/* ---- migration.c ---- */

/* `name` NULL picks a random one. The job starts in `state`. */
struct job *job_new(struct cluster *, enum migration_state state, bool exports, const char *name, const char *peer,
                    const struct range_list *);
struct job *job_named(const struct cluster *, struct bytes name); /* a running one, or NULL */
struct job *job_of_slot(const struct cluster *, unsigned slot);
/* Changes the state. The transition must be allowed by the table in migration.c. */
void job_enter(struct cluster *, struct job *, enum migration_state);
/* Enters a final state, tells the replicas, closes the link, and deletes the keys of an import that did not succeed. */
void job_end(struct cluster *, struct job *, enum migration_state, const char *message);
/* Removes these slots from an import and deletes their keys. Returns false, and does nothing, if none would remain. */
bool job_narrow(struct cluster *, struct job *, const uint8_t *slots);
/* Gives up the job if that is still possible. Otherwise it only loses its link. */
void job_fail(struct cluster *, struct job *, const char *message);
/* Emits CLOSE if the job has a link. */
void job_close(struct cluster *, struct job *);
/* Appends an action to the current step and returns it, so that the caller can fill in its arguments. */
struct migration_action *job_act(struct cluster *, const struct job *, enum migration_action_kind);
/* Emits SYNC. The job waits until the driver answers that the shard has everything that was propagated. */
void job_sync(struct cluster *, struct job *);
/* Starts sending periodic ACK messages on the link. */
void job_start_acks(struct cluster *, struct job *);
/* Requests a durable save, and sets `saving` until it has completed. */
void job_save(struct cluster *, struct job *);
/* Returns how many of the job's slots belong to `owner`. */
unsigned job_slots_of(const struct cluster *, const struct job *, const struct cluster_node *owner);
bool job_is_peer(const struct job *, const struct cluster_node *); /* the peer, or a member of its shard */
bool job_withholds(const struct job *); /* the source may have given the slots away, so it does not claim them */
/* The error for a node that cannot take part in a new job now, or NULL. */
const char *jobs_obstacle(const struct cluster *, bool classic);

/* ---- migration_text.c ---- */

bool name_copy(struct bytes text, char ret[CLUSTER_NAME + 1]); /* false: the text is not 40 hex digits */
bool ranges_add(struct range_list *, struct cluster_range);    /* false: it overlaps an earlier range */
bool words_take(struct words *, const char *word); /* consumes the next word if it is this one, in any case */
/* Parses pairs of slots up to the first word that is not a number. Returns false after replying with an error. */
bool words_take_ranges(struct cluster *, struct words *, bool one_owner, struct range_list *ret);

/* The named parts of a CLUSTER SYNCSLOTS message, which may come in any order. */
struct parts {
    char name[CLUSTER_NAME + 1], node[CLUSTER_NAME + 1]; /* "" if missing; `node` is SOURCE or TARGET */
    struct bytes state, message;
    uint64_t epoch, term;
    bool ouro, classic;
    struct range_list ranges;
};
bool words_take_parts(struct cluster *, struct words *, bool one_owner, struct parts *ret);

void job_send(struct cluster *, struct job *, const char *word);
void job_send_paused(struct cluster *, struct job *);
void job_send_capa(struct cluster *, struct job *);
void job_send_establish(struct cluster *, struct job *);
void job_send_grant(struct cluster *, struct job *);
/* `kind` is MIGRATION_SEND or MIGRATION_REPLICATE. A failure carries job->message. */
void job_tell_finish(struct cluster *, struct job *, enum migration_action_kind kind, bool success);
void job_record(struct cluster *, struct job *); /* tells the replicas about the job */
void receipts_replicate(struct cluster *);
void orphans_replicate(struct cluster *);

/* ---- migration_file.c ---- */

/* Returns true if the job must be recorded in the migration file. */
bool job_survives_restart(const struct job *);
void job_write(const struct job *, struct buf *);        /* cluster_jobs_read reads this text */
bool ranges_read(struct bytes, struct range_list *ret); /* the caller frees ret->v, also after a failure */

/* ---- migration_source.c, migration_target.c ---- */

void source_start(struct cluster *, struct words);
void source_start_classic(struct cluster *, unsigned slot);
void source_cancel(struct cluster *, migration_id);
void source_event(struct cluster *, struct job *, const struct migration_event *);
bool source_message(struct cluster *, struct job *, struct words); /* false: not valid in this state */
void source_step(struct cluster *, struct job *);
/* Ends the export as a success and assigns its slots to `to`. */
void source_yield(struct cluster *, struct job *, struct cluster_node *to);
/* Ends the export as a failure, and announces that this node still owns the slots. */
void source_resume(struct cluster *, struct job *, const char *message);

void target_establish(struct cluster *, struct words, const uint8_t *slots_with_keys);
bool target_message(struct cluster *, struct job *, struct words);
void target_step(struct cluster *, struct job *);
/* Decides to take the slots, and waits for the replicas to acknowledge that decision. */
void target_commit(struct cluster *, struct job *);
/* Assigns the slots to this node under an epoch above the source's, saves that and announces it. */
void target_claim(struct cluster *, struct job *);
/* Deletes the keys of those of these slots that this node does not own. A replica only notes the slots. */
void target_drop_keys(struct cluster *, const uint8_t *imported);

/* ---- migration_resolve.c, migration_replica.c ---- */

/* Starts asking the other nodes for the outcome of a job that has lost its link. */
void resolve_begin(struct cluster *, struct job *);
bool job_awaits_own_election(const struct cluster *); /* a replica of this master may be about to replace it */
void resolve_step(struct cluster *, struct job *);
/* Settles an unknown outcome in favor of the `owner` that CLUSTER SETSLOT has named. */
void resolve_by_operator(struct cluster *, struct job *, struct cluster_node *owner);
/* Returns the master with the highest config epoch in the peer's shard, or NULL. */
struct cluster_node *job_peer_master(const struct cluster *, const struct job *);

void replica_message(struct cluster *, struct words);
/* The master has answered a PING. `busy` is the bitmap of the slots for which it has a job, or NULL. */
void replica_heard(struct cluster *, struct job *, const uint8_t *claimed, const uint8_t *busy);
/* Whether a promotion would have to revoke the decision of this ended job, which therefore stays in the log. */
bool replica_must_revoke(const struct cluster *, const struct job *);
void replica_step(struct cluster *, struct job *);
/* Lets any claim take the slots that only the replication stream has given to a failed master of another shard. */
void replica_doubt_failed_owners(struct cluster *);
