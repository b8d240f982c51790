/* Atomic slot migration as the rest of the server sees it. The machine in cluster/migration/migration.h makes the
 * decisions; this driver performs its actions. Only in cluster mode. The files are listed in migrations_inner.h. */
#pragma once

#include "cluster/migration/migration.h"
#include "server/base/call.h"

struct slot_jobs;

/* ---- starting and watching jobs; not from inside a step of the cluster machine ---- */

/* What CLUSTER MIGRATESLOTS accepts after each node ID. */
struct slot_job_options {
    uint64_t max_rate;
    bool evict; /* the target may evict keys to make room */
};

struct slot_job_request {
    const struct cluster_range *ranges;
    size_t n_ranges;
    struct bytes target; /* a node ID */
    uint64_t max_rate;   /* bytes per second for the copy; 0 means no limit */
};

/* The totals are the keys and the memory of the slots at the start. A target knows them only from an Ouro source. */
struct slot_job_progress {
    uint64_t keys_done, keys_total, bytes_done, bytes_total;
    uint64_t max_rate;
    uint64_t unsent;    /* bytes that wait on the source */
    uint64_t cow_bytes; /* copied by the kernel while a forked process ran */
    uint64_t pause_us;  /* how long the source held writes */
};

/* Starts an export and copies its name to `ret_name`. On failure it returns false and appends to `ret_error`. */
bool slot_jobs_start(struct node *, const struct slot_job_request *, char ret_name[static CLUSTER_NAME + 1],
                     struct buf *ret_error);
bool slot_jobs_cancel(struct node *, const char *name); /* false: no running export has this name */
void slot_jobs_set_rate(struct node *, const char *name, uint64_t max_rate);
struct slot_job_progress slot_jobs_progress_of(struct node *, migration_id); /* zeros if the job is unknown */

/* ---- commands; these reply ---- */

/* CLUSTER MIGRATESLOTS in Valkey's syntax. `options` has an element for each NODE argument. */
void slot_jobs_migrate(struct call *, const struct bytes *argv, size_t argc, const struct slot_job_options *options,
                       size_t n_options);
void slot_jobs_cancel_all(struct call *);
void slot_jobs_syncslots(struct call *);

/* ---- the node ---- */

struct slot_jobs *slot_jobs_new(struct node *, const struct cluster *);
void slot_jobs_free(struct slot_jobs *);
void slot_jobs_perform(struct slot_jobs *, const struct migration_action *);
/* Deletes the keys of these slots over the next event loop iterations. They are hidden until then. */
void slot_jobs_drop_keys(struct slot_jobs *, const uint8_t *slots);
bool slot_jobs_drop_pending(const struct slot_jobs *);
/* Continues that deletion at once, without a time limit. Call it between commands, and not while writes are paused. */
void slot_jobs_drop_while(struct node *, bool (*is_needed)(struct node *));
/* Whether cluster tools must not see the keys that this node has in the slot: they are being deleted, or they belong to
 * a MIGRATE that has not finished. `redis-cli --cluster fix` would make the node with more keys the owner. */
bool slot_jobs_conceals(struct node *, unsigned slot);
/* Call after each step of the cluster machine. Updates which slots are held, and finishes a deletion at once for
 * slots that are in use again. */
void slot_jobs_after_step(struct slot_jobs *);
/* Deletes and hides the keys of the slots that have changed their owner while a script was suspended. */
void slot_jobs_after_script(struct slot_jobs *);
void slot_jobs_demoted(struct slot_jobs *); /* call it before this node becomes a replica */
/* At the end of an event loop iteration, after the append-only file was written. Returns the next deadline. */
usec_t slot_jobs_turn(struct slot_jobs *);
bool slot_jobs_want_turn(const struct slot_jobs *); /* the next iteration must begin at once */

/* ---- hooks that also work outside cluster mode ---- */
/* Resumes the imports that the snapshot of a full sync lists in its slot_imports field. */
void slot_jobs_loaded(struct node *, const char *imports);
/* Fails all jobs that have a link, because the data was flushed. */
void slot_jobs_flushed(struct node *);
void slot_jobs_client_gone(struct client *); /* the link of an import */
/* Call it when the node is above maxmemory. Returns true if an import or a deletion runs, which must make room before
 * any key is evicted. An import then fails, and later writes wait until its copy can be deleted. Imports that may
 * evict keys or have brought none do not count. */
bool slot_jobs_defer_eviction(struct node *);
/* The node has loaded its data files, and has not created an append-only file yet. */
void slot_durability_started(struct node *, bool from_aof);
/* Returns false if RESTORE-ASKING could not save its key yet. The command has then been suspended or rejected. */
bool slot_durability_admits_key(struct call *);
/* RESTORE-ASKING has stored its key. Puts the key on disk before the reply is sent, or closes the connection. */
void slot_durability_key_arrived(struct call *);
/* Returns true if a keyspace event must not be published now, because the key's slot is being handed off. */
bool slot_events_withhold(struct node *, int db, enum notify_class, const char *name, struct bytes key);

struct slot_jobs_figures {
    uint64_t imported, exported;         /* bytes on the links since the start */
    size_t import_memory, export_memory; /* of their buffers */
    bool forked;
};
struct slot_jobs_figures slot_jobs_figures(struct node *);

/* Begins to move the remaining keys of a slot that SETSLOT MIGRATING has opened, and then assigns it to its target. It
 * does nothing while keys are being moved or just after an error, so call it for as long as the slot is needed. */
void slot_jobs_finish(struct node *, unsigned slot);
