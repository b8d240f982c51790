/* The node while data are being loaded: at its start, and as a replica. Serves what may be served
 * in between, keeps the figures of INFO, tells the progress in the log.
 *
 *     none -- loading_begin --> blocking (all but few commands answer -LOADING) --> done --> none
 *                          \--> beside   (the old data are read meanwhile)       -/
 * Old data of another history are not read: the state is "blocking" then, too.
 */
#pragma once

#include "server/persist/rdb_loading.h"

struct functions;
struct node;
struct loading;
struct stat_out;

enum loading_state { LOADING_NONE, LOADING_BLOCKING, LOADING_BESIDE };

struct loading_request {
    const char *path;  /* NULL: bytes come by loading_push */
    uint64_t size;     /* of pushed bytes, 0 = not known (for the figures) */
    bool beside;       /* swapdb: see rdb_loading.h. Else the keyspace must be empty */
    bool hides_old;    /* with `beside`: the old data are kept for a failure, but not served */
    bool trial;        /* with `beside`: only whether it can be loaded */
    bool keep_expired; /* a replica: the master's DEL will come */
    bool verified;     /* its checksum has been looked at already */
    bool onto, replace; /* DEBUG RELOAD: see rdb_load.h */
    /* Called once, between turns, also after a failure (report->error); not after loading_cancel. */
    void (*done)(void *ctx, const struct rdb_load_report *);
    void (*slice)(void *ctx); /* after every slice, may be NULL. May cancel */
    void *ctx;
};

struct loading *loading_new(struct node *);
void loading_free(struct loading *);

/* 0, -EBUSY, or -errno of opening the file. */
int loading_begin(struct loading *, const struct loading_request *);
/* *ret_used as of rdb_loading_push; RDB_LOADING_DONE and _FAILED: `done` has been called. */
enum rdb_loading_state loading_push(struct loading *, struct bytes, size_t *ret_used);
void loading_push_end(struct loading *);
void loading_cancel(struct loading *);
/* The same to the end at once, for a file; nobody is served. `done` is called before it returns. */
void loading_finish(struct loading *);

/* A library of an RDB file, into a set that is made for the first. False: `reason` tells why it can't be loaded. */
bool loading_add_function(struct node *, struct functions **, struct bytes source, char *reason, size_t reason_max);

/* Replicas get a DEL of each key that the last file had and that was left out as expired: they may go on with the
 * history that the file names. */
void loading_propagate_expired(struct loading *);

/* Commands are replayed behind the image, by somebody else (aof_load.h): the state is `blocking`, too. */
void loading_set_replaying(struct loading *, bool);
/* Called whenever the load of a file makes progress. Asks systemd for another 90 seconds, because it would otherwise
 * kill and restart a server whose data takes longer than TimeoutStartSec to load. */
void loading_extend_timeout(struct loading *);
enum loading_state loading_state(const struct loading *);
bool loading_reads_snapshot(const struct loading *); /* false while commands are replayed */
bool loading_step(struct loading *); /* true when there is more to do now */
bool loading_turn(struct loading *); /* the same for each iteration; background work while the old data is served */

/* Of the last file that was loaded whole: what it says of replication (has_replication, repl_id,
 * repl_offset, repl_stream_db), and how many keys. All zero when there was none. */
const struct rdb_load_report *loading_last_report(const struct loading *);
void loading_info(const struct loading *, struct stat_out *); /* loading_* fields while loading */
