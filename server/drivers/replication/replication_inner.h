/* What the files of the replication driver share.
 *
 *     replication.c   life, configuration, steps, role; queries of the rest of the server
 *     upstream.c      the connection to our master, and its stream
 *     downstream.c    attached replicas: output, images, the spill file
 *     position.c      the offset and the slots, for backup tools
 *     first_sync.c    reads on a replica that has never had its master's data
 *     last_copy.c     keeping the writes that a full sync discards
 *     stream_gap.c    clients that wait for a stream that this replica declines
 *     loader.c        what the master sends becomes the data set */
#pragma once

#include "server/base/command.h"
#include "server/drivers/replication/replication.h"
#include "server/io.h"
#include "server/persist/rdb_check.h"
#include "server/persist/rdb_load.h"
#include "server/request/background.h"
#include "server/snapshot/snapshot.h"

struct propagate;
struct master_link;
struct master_poll;
struct later;
struct skim;

enum last_copy_saving { LAST_COPY_IDLE, LAST_COPY_DUE, LAST_COPY_RUNNING };

struct last_copy {
    /* The link has been up, and since then this node has not been a master, refused its master or left a failed one.
     * The files that it loads at the start do not tell whether it wrote them as a master. */
    bool is_copy;
    bool is_link_down;
    bool is_wanted, discards_all; /* These two and `lost_bytes` describe the current full sync. */
    uint64_t lost_bytes;
    bool has_tried, has_saved;
    enum last_copy_saving saving;
    msec_t wait_until; /* monotonic; 0 until the load has had to wait */
    msec_t synced_at;  /* Unix time of the last full sync, or 0 */
};

struct followed_master {
    uint64_t address; /* a hash of the host and the port */
    bool is_silent;   /* The link is up, but nothing arrives. */
};

struct replication {
    bool replica, started, ended;
    bool role_by_sentinel; /* who asked last for another role was a Sentinel */
    bool master_was_full;  /* The last link was refused because of maxclients. */
    bool stays_disconnected; /* see replication_stay_disconnected */
    bool demotes_waits;    /* waiting clients have not been told of the new master yet */
    bool may_differ;       /* since its last full sync, this replica has been allowed to write or to evict keys */
    msec_t gap_told_at;    /* when stream_gap.c last disconnected clients; 0 outside of a gap */
    char *first_host; /* whom the cluster named before the data were loaded, or NULL */
    int first_port;
    char *first_node_id;
    struct node *node;
    const struct replication_config *config;
    struct repl *machine;
    msec_t deadline; /* of the machine; asked for again when it has stepped, see repl_next_tick() */
    bool stepped;
    bool strong_active; /* the strong mode driver must see each step */
    struct repl_actions actions;
    bool performing;
    struct later *later; /* heard while actions were performed */
    size_t later_n, later_cap;
    int sink;      /* slot of propagate, -1: the stream is not wanted */
    int counter;   /* the same for repl_counts_unlogged */
    uint64_t dirty; /* the keyspace's count of changes at the last append */
    bool appended; /* since the last step with APPENDED */

    char past[REPL_PAST_TEXT]; /* for the file that is saved */
    struct position_history *positions; /* NULL until a tool has read the position */

    struct list attached; /* of struct attached: replicas, in the order in which they came */
    struct list images;   /* of struct image */
    struct snapshot_ticket ticket;
    int64_t sync_offset;  /* while a snapshot for a full sync starts: the offset in FULLRESYNC; otherwise -1 */
    struct io_scratch *spill; /* NULL: none */
    uint64_t spill_size;   /* as it was when the file was made */
    int64_t spill_from;    /* the disk space of the stream below this position has been released */
    uint64_t spill_room;   /* see repl_env */

    struct master_link *link; /* the newest; NULL: none */
    struct command_entry probe; /* stands in for REPLCONF in calls that are not counted */
    struct command_stats probe_stats;
    struct master_poll *poll;
    bool polling;
    struct io_lookup *lookup; /* of the master's name */
    uint64_t lookup_peer;
    int lookup_port;
    int stream_db;            /* the database the master's stream is in, while no client says it */
    enum repl_product stream_product; /* The machine forgets it when the link closes, and input may remain then. */
    int64_t applied, told_applied; /* offsets of the stream */
    int64_t quiet_from;       /* up to `applied` only PINGs and REPLCONFs follow */
    int64_t written;          /* the same, except that SELECTs and messages may follow too */
    size_t unapplied;         /* bytes of a transaction whose EXEC has not come */
    uint64_t failed;          /* commands of the stream since the last full sync: the data differ from the master's */
    int64_t failed_at;        /* the last one: its offset, and the link that brought it */
    uint64_t failed_peer;
    char failed_name[64];     /* and its name */
    char failed_names[200];   /* of all, each once, as far as there is room */
    char failed_text[200];    /* what is to be told to the machine when the request under way has ended; "": nothing */
    unsigned failed_how;      /* enum repl_refusal */
    struct bytes input;       /* of the event under way: bytes to apply that lie in it need no copy */
    struct bytes apply;       /* part of it, to be executed */
    struct buf held;          /* to be executed too, and came otherwise */

    /* a load */
    enum repl_load_mode load_mode;
    bool load_trial;          /* the file is read through before the data set goes */
    bool load_waits;          /* The file is complete, but a script or a snapshot still uses the old data. */
    struct last_copy last_copy;
    struct followed_master followed;
    bool loading, load_pushed; /* one is under way; it takes bytes */
    struct io_file *load_file; /* where they go, when they do not go straight in */
    char *load_path;
    int64_t load_named_s;     /* in the name of the last one */
    struct rdb_check load_check;
    struct skim *load_skim;   /* whether what is in the file can be loaded here */
    size_t load_unpushed;     /* bytes of it that the kernel was not asked yet to write */
    struct {                  /* what has arrived while the old data is served; see loader_turn */
        struct buf bytes;
        size_t used;
        bool is_full, has_end;
        struct background_work work;
    } load_queue;
};

/* One step of the machine, and its actions. Heard in the middle of that, an event waits for its turn; bytes cannot
 * be in it then. */
void repl_heard(struct replication *, struct repl_event *);
msec_t repl_next_tick(struct replication *); /* the machine's deadline, cached */
int repl_stream_db(const struct replication *); /* the database the stream is in at this point */
void repl_heard_kind(struct replication *, enum repl_event_kind);

/* upstream.c */
void upstream_connect(struct replication *, const struct repl_action *);
void upstream_close(struct replication *, uint64_t peer, bool after_output);
bool upstream_send(struct replication *, uint64_t peer, struct bytes); /* false: it is none */
void upstream_pause(struct replication *, uint64_t peer, bool);
void upstream_set_behind(struct replication *, bool); /* conn_set_behind, also for a link that is closing */
void upstream_apply(struct replication *, struct bytes);
void upstream_apply_reset(struct replication *);
void upstream_settle(struct replication *); /* after a step: the stream's client is there when the link is up */
/* Closes the link to the master and discards its unsent output. `why` must be a constant. */
void upstream_abort(struct replication *, const char *why);
void upstream_tell_applied(struct replication *);
void upstream_run(struct replication *);    /* executes what is to be applied; outside of steps and of dispatch_run */
bool upstream_waits(const struct replication *); /* see stream_waits in struct repl_env */
bool upstream_poll_lookup(struct replication *);
int upstream_db(const struct replication *);
uint64_t upstream_peer(const struct replication *);
struct conn *upstream_conn(const struct replication *); /* NULL if there is none */
void upstream_free(struct replication *);

/* downstream.c */
void downstream_attach(struct replication *, uint64_t peer);
bool downstream_counts_probe(struct replication *, const struct client *); /* true once a second for a replica */
void downstream_send(struct replication *, uint64_t peer, struct bytes);
void downstream_range(struct replication *, const struct repl_action *);
void downstream_close_all(struct replication *);
void downstream_close(struct replication *, uint64_t peer, bool after_output);
void downstream_start_image(struct replication *, const struct repl_action *);
void downstream_send_image(struct replication *, const struct repl_action *);
void downstream_drop_image(struct replication *, uint32_t id);
void downstream_forget(struct replication *, const struct client *);
void downstream_look(struct replication *); /* every turn: who took bytes, who can take more of an image */
bool downstream_child_is_ours(const struct replication *);
void downstream_free(struct replication *);
void spillfile_write(struct replication *, const struct repl_action *);
void spillfile_read(struct replication *, const struct repl_action *);
void spillfile_close(struct replication *);

/* first_sync.c */
void first_sync_check(struct replication *);  /* after a step that may have changed the role or completed a sync */
msec_t first_sync_turn(struct replication *); /* in each iteration of a replica; returns when it is due again */

/* last_copy.c */
void last_copy_check(struct replication *);       /* after a step that may have changed the role or the link */
void last_copy_sync_begins(struct replication *); /* The master has begun to send its snapshot. */
bool last_copy_delays_load(struct replication *); /* The old data is still being saved. */
void last_copy_data_goes(struct replication *);
void last_copy_loaded(struct replication *);

/* stream_gap.c */
void stream_gap_check(struct replication *); /* after the steps of a replica, and of any node during a gap */

/* loader.c */
void loader_begin(struct replication *, const struct repl_action *);
void loader_chunk(struct replication *, struct bytes);
void loader_end(struct replication *);
bool loader_turn(struct replication *); /* Call it while `load_queue` has bytes. True: it needs another iteration. */
void loader_abort(struct replication *);
