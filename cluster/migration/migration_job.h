/* What the files of atomic slot migration share: a job and the operations on it. Private to cluster/. */
#pragma once

#include "cluster/machine.h"
#include "cluster/migration/migration.h"

#define JOB_MESSAGE_MAX 320
/* How long the handoff may take before the grant, on either side, in addition to the time for saves. Writes to the
 * slots are held meanwhile. */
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
    bool inherited;   /* known from this node's master or from before a restart */
    bool linked;      /* the driver has a link for it */
    bool recorded;    /* the replicas have been told about it */
    bool decided;     /* the target has sent FINISH SUCCESS */
    bool keeps_copy;  /* target: the source may have deleted its keys, so a failure leaves the slots open */
    bool waiting;     /* the next message of this state is due once `ticket` and `saving` are clear */
    bool requested;   /* source: REQUEST-FAILOVER has arrived */
    bool saving;      /* a durable save has not completed yet */
    bool persisting;  /* target: the copy is not on disk yet */
    bool needs_votes; /* target: REQUEST-PAUSE waits only for the votes for its move */
    bool may_weaken;  /* source: the operator has accepted a target that protects the data less */
    uint64_t ticket;  /* the SYNC that has not been answered yet, or 0 */
    msec_t synced_at; /* of the last MIGRATION_SYNCING */
    uint64_t history; /* replica: repl.id when its master last mentioned the job */
    uint64_t term;    /* with an ownership map: that of the source, when it granted the slots */
    struct map_position copy_end; /* target: its replicas acknowledge this before it asks for the slots */
    uint64_t owner_epoch;   /* source: its config epoch at the start, then at the grant; replica: the final epoch */
    uint64_t slots_version; /* at which the ownership of its slots was last checked */

    msec_t since;      /* when it entered its state */
    msec_t heard_at;   /* the last sign of life on the link */
    msec_t ack_at;     /* when the next ACK is due; 0 if none is */
    msec_t handoff_at; /* when the source paused, or the target sent REQUEST-FAILOVER */
    msec_t locked_at, still_locked_at; /* source: the first and the last MIGRATION_LOCKED of this drain, or 0 */
    msec_t paused_ms;
    msec_t created_wall, updated_wall, acked_wall;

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
bool job_is_due(struct cluster *, struct job *); /* nothing delays the next message of its state any longer */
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
    char name[CLUSTER_NAME + 1], node[CLUSTER_NAME + 1]; /* "" if missing; `node` is SOURCE */
    struct bytes state, message;
    uint64_t epoch, term;
    bool classic;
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
/* Tells the replicas that they have received the whole copy. */
void job_record_copy_end(struct cluster *, struct job *);

/* ---- migration_file.c ---- */

bool ranges_read(struct bytes, struct range_list *ret); /* the caller frees ret->v, also after a failure */

/* ---- migration_source.c, migration_target.c ---- */

void source_start(struct cluster *, struct words);
void source_start_classic(struct cluster *, unsigned slot);
void source_cancel(struct cluster *, migration_id);
void source_event(struct cluster *, struct job *, const struct migration_event *);
bool source_message(struct cluster *, struct job *, struct words); /* false: not valid in this state */
void source_step(struct cluster *, struct job *);
/* Without a map: ends an export whose slots were granted. They belong to `to`, which may be this node. */
void source_conclude(struct cluster *, struct job *, struct cluster_node *to);

void target_establish(struct cluster *, struct words, const uint8_t *slots_with_keys);
bool target_message(struct cluster *, struct job *, struct words);
void target_step(struct cluster *, struct job *);
void target_finished(struct cluster *, struct job *, bool success); /* ends an import, also on a replica */
/* Deletes the keys of those of these slots that this node does not own. A replica only notes the slots. */
void target_drop_keys(struct cluster *, const uint8_t *imported);

/* ---- migration_replica.c ---- */

void replica_message(struct cluster *, struct words);
void replica_step(struct cluster *, struct job *); /* without a map, for an inherited job */
