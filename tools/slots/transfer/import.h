/* The state that the parts of `ouro-slots import` share. A function that fails sets the error of one of the fleets. */
#pragma once

#include "loader.h"
#include "sync_link.h"

struct source_shard {
    struct import *import;
    struct member *master;
    char run_id[NODE_ID_SIZE]; /* of the master, when its stream began */
    struct sync_link *link;
    uint8_t claims[SLOTS];
    int db; /* that the stream has selected */
    int failed_fetches;
    double acknowledged_at, fetch_at;
    struct keyset stale;    /* keys that must be fetched from the source again */
    struct keyset fetched;  /* Their `number` is the offset up to which the target's copy includes all writes. */
    int64_t fetched_until;  /* the highest of those offsets */
    struct keyset expiring; /* keys of the current batch, with their remaining TTLs in milliseconds */
};

/* Compares the writes that the target's masters report with those that the import has sent. */
struct target_watch {
    struct reply *commands; /* the names of all write commands, or NULL if they are unknown */
    struct keyset calls;  /* by run ID. Their `number` is the master's last count of writes. */
    uint64_t writes;
    bool has_other_writers;
};

struct import {
    struct fleet *source, *target;
    struct loader loader;
    struct source_shard *shards;
    struct sync_link *links;
    int n;
    struct reply *command_table;
    struct keyset commands; /* by lowercase name. Their `number` is an index into `command_table`. */
    struct keyset module_commands; /* those that a warning has named */
    struct keyset libraries; /* all that the source has had during this attempt */
    struct target_watch watch;
    double checked_at;
    bool outdated; /* The source has changed in a way that only a new copy can reproduce. */
    bool libraries_changed, has_field_ttls;
    bool libraries_unsettled;       /* They have changed at some time, so the cutover copies them again. */
    uint64_t copied, total, writes; /* keys, keys, and commands of the streams */
};

static inline bool import_continues(struct import *im)
{
    return !fleet_error(im->source) && fleet_continues(im->target);
}

/* Whether the target keeps keys that are not from the source. */
static inline bool import_merges(const struct import *im)
{
    return im->target->o->transfer.keep || im->target->o->transfer.replace;
}

static inline struct member *import_current_master(const struct source_shard *s)
{
    return s->import->source->owner[(const uint8_t *)memchr(s->claims, CLAIM_OWNED, SLOTS) - s->claims];
}

/* ---- import_copy.c ---- */

void import_tick(struct import *);                 /* Once a second, it pings the source and watches the target. */
bool import_start_snapshot(struct source_shard *); /* waits until the master begins to send it */
bool import_snapshot(struct source_shard *);
bool import_scan(struct source_shard *);
/* Copies the current values of the stale keys. With `following`, it also copies their absence, and fills `fetched`. */
bool import_fetch(struct source_shard *, bool following);
/* A deployment updates one shard at a time, and a mix of old and new libraries may not load. With `may_defer`, such a
 * mix is not copied until the next change or the cutover. */
bool import_libraries(struct import *, bool may_defer);
bool import_check_slots(struct import *); /* fails if slots of the source have moved */
bool import_slots_moved(struct import *); /* reports that failure */

/* ---- import_stream.c ---- */

bool import_read_commands(struct import *); /* asks the source where the keys of its commands are */
/* Applies what has arrived from the shards whose snapshots are loaded. It returns true if anything had arrived.
 * `urgent` fetches stale keys without pacing. */
bool import_pump(struct import *, bool urgent);
/* Clears the source's error, and continues the stream from the shard's current master with a partial resync. */
void import_resume(struct source_shard *, const char *reason);

/* ---- import_cutover.c ---- */

void import_listen_for_cutover(void); /* catches SIGUSR1 */
bool import_follow(struct import *);  /* until a cutover has succeeded */

/* ---- import_retry.c ---- */

void import_watch_target(struct import *);
bool import_source_is_resharded(const struct import *); /* as of the last refresh */
/* Waits until no slot moves. Resharding has gaps, so after a failure the slots must stay in place for --settle. */
bool import_wait_for_source(struct import *, bool after_failure);
/* After a failure: returns true, with the errors cleared, when both sides are ready for a new attempt. */
bool import_prepare_retry(struct import *);
