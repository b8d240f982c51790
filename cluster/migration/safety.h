/* The rules that keep a slot's data safe when the slot moves. Private to cluster/. */
#pragma once

#include "cluster/migration/migration.h"
#include "cluster/wire.h"

/* ---- protection.c: a slot does not move to a master that protects it less ---- */

/* The error for a migration from this master to that one, or NULL if it would not weaken the data. */
const char *protection_refusal(const struct cluster *, const struct cluster_node *target);
bool protection_is_strong(const struct cluster_node *);

/* ---- possession.c: a replica is not elected for slots whose keys it lacks ---- */

struct possession {
    uint8_t lacking[WIRE_SLOTS];  /* another shard has owned them since this node last had their keys */
    uint8_t expected[WIRE_SLOTS]; /* the master had their keys at `expected_offset` of the history `expected_id` */
    uint8_t loaded[WIRE_SLOTS];   /* the data files had their keys at startup, or a failed export has left them here */
    uint8_t kept[WIRE_SLOTS];     /* the migration file listed them as this shard's at startup, without an owner */
    uint8_t doubtful[WIRE_SLOTS]; /* they have no owner, and only the data files suggest that they are this shard's */
    int64_t expected_offset;
    uint64_t expected_id;
    uint64_t unsaved;             /* the ticket of the snapshot that will contain the last import, or 0 */
    uint64_t slots_version;       /* at which `behind` was computed */
    bool expects, gained, changed;
    bool behind;                  /* replica: its master has slots whose keys it lacks */
    bool started_behind;          /* it does not know which those are, so all count as lacking */
    bool recorded;                /* the migration file says that the data files lack keys */
};

void possession_reset(struct cluster *); /* this node has, or is about to copy, the keys of its master's slots */
void possession_started(struct cluster *);
void possession_assigned(struct cluster *, unsigned slot, const struct cluster_node *owner);
void possession_promoted(struct cluster *, const struct cluster_node *old_master); /* before it takes the slots */
void possession_gain(struct cluster *, unsigned slot);
void possession_recall(struct cluster *);                   /* counts the loaded keys of slots without an owner */
void possession_save_slot(struct cluster *, unsigned slot); /* emits MIGRATION_SAVE_SLOT if the node needs it */
void possession_lose(struct cluster *, unsigned slot);
void possession_heard(struct cluster *, const struct cluster_node *); /* it has answered a PING */
void possession_step(struct cluster *);
void possession_cron(struct cluster *);
bool possession_bars_election(const struct cluster *);
bool possession_inherits(const struct cluster *, unsigned slot, bool leaves_slots); /* from its master */
bool possession_leaves_slots(const struct cluster *); /* when it takes over, its master keeps the slots that it lacks */

/* ---- barrier.c: nobody votes for a replica that a handoff has skipped ---- */

struct barrier {
    int64_t offset; /* that a replica needs for a vote; 0: there is no barrier */
    msec_t since;
    uint64_t history; /* in which the offset counts, as in cluster_repl.id; 0: unknown */
};

/* How far a replica has followed one replication history. */
struct progress {
    uint64_t history; /* as in cluster_repl.id; 0: none */
    int64_t offset;
};

enum { BARRIER_WORDS = 4 };

struct job;
/* Whether the job may hand its slots over. Call it after the live replicas have acknowledged the job's last record. */
bool barrier_permits(struct cluster *, struct job *);
void barrier_note_import(struct cluster *, const struct job *); /* this master claims the slots */
void barrier_step(struct cluster *);
struct bytes barrier_text(const struct cluster *, uint64_t space[BARRIER_WORDS]); /* of WIRE_EXT_BARRIER, or empty */
void barrier_take(struct cluster *, struct cluster_node *sender, const struct frame *, bool is_answer);
bool barrier_stops(const struct cluster_node *master, const struct frame *candidate);

/* ---- receipts.c: a target remembers a successful import until its source knows the outcome ---- */

struct receipt {
    char name[CLUSTER_NAME + 1], shard[CLUSTER_NAME + 1]; /* of the job and of its source */
    unsigned slot;                                        /* one of the job's */
    msec_t since;
    bool lasting; /* it belongs in the migration file */
};

struct receipts {
    struct receipt *v;
    size_t n;
};

struct receipt receipt_of(const struct job *);
void receipt_write(const struct receipt *, struct buf *);
bool receipts_read(struct cluster *, struct bytes); /* adds the result of receipt_write; false if it is malformed */
bool receipts_have(const struct cluster *, const char *name);
void receipts_add(struct cluster *, struct receipt);
void receipts_keep(struct cluster *); /* the next save includes all of them */
struct bytes receipts_for(struct cluster *, const struct cluster_node *asker); /* the text of WIRE_EXT_RECEIPTS */
bool receipts_name(const struct frame *, const struct job *);
bool receipts_omit(const struct frame *, const struct job *); /* it has a complete list, without this job */
void receipts_heard(struct cluster *, const struct cluster_node *, const uint8_t *busy); /* it has answered a PING */
void receipts_cron(struct cluster *);

/* ---- slots.c: a slot whose owner is unknown differs from one that was never assigned ---- */

void slot_vacate(struct cluster *, unsigned slot);
void slot_export(struct cluster *, unsigned slot, struct cluster_node *to); /* NULL: the target's master is unknown */

/* ---- inference.c ---- */

bool inference_is_idle(const struct cluster *);
void inference_stop(struct cluster *);
void inference_resume(struct cluster *);

/* ---- split.c ---- */

void split_cron(struct cluster *);
/* Returns the next slot whose keys this node has, although nobody claims or migrates it, or CLUSTER_SLOTS. */
unsigned next_orphan(const struct cluster *, unsigned from);
bool may_reclaim_orphans(const struct cluster *); /* this master has such slots, and has not been replaced */
