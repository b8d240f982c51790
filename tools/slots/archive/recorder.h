/* The state of a running `ouro-slots archive`.
 *
 * One loop moves all data and never waits for a single server, so a dead node makes a gap only for its own slots. Two
 * threads do what can take long: one discovers the nodes, and the other runs --exec and retention. */
#pragma once

#include <pthread.h>
#include <stdatomic.h>

#include "catalog.h"
#include "tools/slots/fleet/fleet.h"

/* A file that is being written. */
struct growing {
    struct stored file; /* `fd` is -1 until the first byte. `size` and `checksum` include all that was written. */
    uint64_t synced, synced_checksum;
};

/* A replication connection. */
struct link {
    struct remote *c;
    enum { LINK_REQUESTED, LINK_STARTED, LINK_RECEIVING } state;
    char request[128]; /* PSYNC, which must wait for the reply to REPLCONF */
    struct buf in;
    double heard_at, retry_at;
    int failures; /* in a row */
};

/* The recording of one replication ID. */
struct stream {
    char id[REPLID_SIZE];
    struct stream *parent, *next; /* The parent is set while this stream depends on an ancestor's base. */
    int64_t fork;
    int64_t start, end; /* The archive has all bytes between these offsets. */
    int64_t pointed;    /* the offset in the last point */
    struct source *source;
    struct link link, base_link;
    struct growing log, download;
    char mark[REPLID_SIZE]; /* It follows the download. If it is empty, `left` is known instead. */
    uint64_t left;
    int64_t quiet_from; /* The source of the download had only PINGs between this offset and `start`. */
    struct {
        int64_t offset; /* -1 if no base leads to `end` */
        uint64_t size;
        double time; /* monotonic */
    } base;
    int64_t surveyed; /* `end` when the running upkeep began */
};

struct address {
    char id[NODE_ID_SIZE], name[280];
    char host[64]; /* an IP address, because looking up a name could block the loop */
    int port;
    bool may_lead; /* Outside a cluster, only one of the servers that act as masters is the master. */
};

/* A node of the deployment. */
struct source {
    struct address at;
    struct source *next;
    struct remote *c;
    int pending;              /* replies */
    struct reply **awaited;   /* where the last of them goes, or NULL */
    struct reply *answers[2]; /* to the two rounds of REPLICATION POSITION */
    bool listed, is_replica;
    bool is_replaced;            /* It is silent, but other nodes have had all slots since then. */
    char error[FAULT_TEXT_SIZE]; /* why it has not answered */
    struct stream *stream;       /* if it has a part in the current point */
    int64_t limit, offset;
};

/* What the discovering thread shares. */
struct roster {
    pthread_t thread;
    pthread_mutex_t mutex;
    struct fleet *fleet; /* only for that thread */
    struct buf addresses, users;
    atomic_bool is_doubted;
};

struct upkeep {
    pthread_t thread;
    bool is_running, is_due, has_new_files;
    double started_at, survey_at;
    int64_t newest; /* the last second that the files of this run can restore */
    atomic_int child;
    atomic_bool is_done;
    /* The results can be read once it is done. */
    int status;
    struct catalog *catalog; /* NULL if there was no survey */
    struct timeline timeline;
};

struct recorder {
    const struct options *o;
    const char *path;
    char id[REPLID_SIZE];
    struct dialer dialer;
    struct roster roster;
    struct source *sources;
    struct stream *streams;
    struct growing points;
    struct buf layout, users; /* as the file of points last stated them */
    double seal_at;
    int64_t oldest, newest, sealed_newest, copied_newest, gap_seconds; /* for REPLICATION BACKED-UP */
    int64_t known_nodes;
    uint64_t recorded;
    bool has_gap, lost_point;
    struct {
        int64_t second; /* the first in which slots have lacked an owner; 0 if they have one now */
        char cause[FAULT_TEXT_SIZE];
        bool is_reported;
    } gap;
    struct upkeep upkeep;
    struct keyset warnings;
};

/* ---- recorder.c ---- */

void recorder_run(struct recorder *);                                          /* until it is interrupted */
void recorder_pump(struct recorder *, int ms);                                 /* waits for input, and handles it */
void recorder_warn(struct recorder *, const char *format, ...) PRINTF_LIKE(2); /* It repeats a text only rarely. */

/* ---- growing.c: These warn about a failure, and then discard what was not synced. ---- */

bool growing_append(struct recorder *, struct growing *, const char *id, struct bytes);
bool growing_sync(struct recorder *, struct growing *, const char *id);
bool growing_seal(struct recorder *, struct growing *, const char *id); /* The next byte begins a new file. */
void growing_delete(struct recorder *, struct growing *, const char *id);
bool growing_recover(struct catalog *); /* seals the partial files that an earlier archiver has left */

/* ---- sources.c ---- */

void roster_start(struct roster *, struct fleet *); /* takes the open fleet */
void sources_update(struct recorder *);
void sources_receive(struct recorder *);
void sources_ask(struct recorder *, int round, double deadline); /* fills `answers[round]` */
void sources_report(struct recorder *, int64_t newest);
int64_t position_number(const struct reply *, const char *name);

/* ---- streams.c ---- */

void streams_load(struct recorder *, struct catalog *);
/* Finds or starts the stream of a master's position, and makes sure that it is being received. */
struct stream *stream_follow(struct recorder *, struct source *, const struct reply *position);
void stream_receive(struct recorder *, struct stream *);
void stream_sync(struct recorder *, struct stream *);
bool stream_seal(struct recorder *, struct stream *);
void stream_stop(struct recorder *, struct stream *);
/* Asks for the stream after its `end`, or for only a snapshot if the stream is NULL. */
void link_open(struct recorder *, struct link *, const struct source *, const struct stream *);
void link_close(struct link *, bool failed);
/* Returns the next line of the handshake that matters, or NULL. */
const char *link_line(struct link *, char ret_line[static FAULT_TEXT_SIZE]);

/* ---- bases.c ---- */

void bases_start_due(struct recorder *);
void base_receive(struct recorder *, struct stream *);
void base_cancel(struct recorder *, struct stream *);

/* ---- upkeep.c ---- */

void upkeep_step(struct recorder *); /* takes the results of a run, and starts one that is due */
void upkeep_finish(struct recorder *);
