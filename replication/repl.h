/* Replication: the state machine of a master and a replica. No I/O, no clock, no keyspace, no globals: events in,
 * actions out, const queries beside (docs/architecture.md; on the wire: docs/protocols/replication.md).
 *
 *        clients' writes                                       REPLICAOF, FAILOVER, PSYNC, REPLCONF (parsed commands)
 *              | repl_append                                          | COMMAND
 *              v                                                      v
 *        +-----------+   SEND_RANGE  (blocks of the backlog)   +--------------+  SEND, ATTACH, CLOSE
 *        |  backlog  | --------------------------------------> |   replicas   |  START_SNAPSHOT, SEND_SNAPSHOT
 *        +-----------+   SPILL_WRITE / SPILL_READ              +--------------+
 *              ^
 *              | verbatim, visible when APPLIED        CONNECT, SEND (handshake, ACK), CLOSE
 *        +-----------+   LINK_BYTES from the master  <-----------------------------------------  link to our master
 *        |   link    |   LOAD_BEGIN/CHUNK/END, APPLY
 *        +-----------+
 *
 * The driver (server/drivers/replication/replication.c) performs the actions in order, right after the step and before
 * anything else runs, and turns what it hears into events. It decides nothing. Rules for it:
 *
 *  1. Every event carries the environment `env`; `now` is monotonic and never goes back.
 *  2. Bytes in an event are borrowed for the step. Bytes in an action are valid until the next step or append; a blob
 *     in an action is valid as long, too: who sends from it later takes a reference (blob_ref), and never writes to it.
 *  3. A peer is a number. Attached replicas (and clients that sent REPLCONF) have the id of their client, which must be
 *     below REPL_LINK; the link to our master has an id made by us, with REPL_LINK set, new for each attempt. Events of
 *     an older link are ignored.
 *  4. The end of each turn in which repl_append was called is one step with BYTES_APPENDED: it sends. Bytes to replicas
 *     go to the kernel before the replies of the same turn.
 *  5. `actions` belongs to the caller, is cleared by each step and grows to what a step needs: at most a constant
 *     number of actions per replica and waiter.
 *  6. Events that arise while actions are performed wait until all of them are. APPLY is executed after them, too.
 *  7. After each step ask repl_deadline: at that time a TICK is wanted, if nothing else came before. */
#pragma once

#include "common/memory/blob.h"
#include "common/bytes.h"
#include "common/clock.h"
#include "common/lineage.h"

struct repl;

#define REPL_ID_LEN 40
#define REPL_ADDR_MAX 255
#define REPL_LINK (1ull << 63)  /* peers with this bit are links to our master */
#define REPL_NEVER INT64_MAX

struct repl_id {
    char hex[REPL_ID_LEN + 1];  /* lower case, NUL-terminated */
};

/* ---- configuration: copied by repl_new and CONFIGURED; strings may be NULL ---- */

enum repl_on_unknown { REPL_UNKNOWN_RESYNC, REPL_UNKNOWN_STOP, REPL_UNKNOWN_IGNORE }; /* replica-on-unknown-command */
enum repl_load_mode { REPL_LOAD_FILE, REPL_LOAD_ON_EMPTY, REPL_LOAD_SWAP }; /* repl-diskless-load */

struct repl_config {
    const char *master_user;                         /* masteruser */
    struct bytes master_auth;                        /* masterauth */
    const char *announce_ip;                         /* replica-announce-ip */
    int listening_port;                              /* replica-announce-port, else our port */
    msec_t timeout_ms;                               /* repl-timeout */
    msec_t ping_period_ms;                           /* repl-ping-replica-period */
    size_t backlog_size;                             /* repl-backlog-size */
    msec_t backlog_ttl_ms;                           /* repl-backlog-ttl; 0 = never freed */
    uint64_t spill_size;                             /* repl-backlog-spill-size; 0 = no spill file */
    size_t memory_max;                               /* stream kept in memory for slow replicas before it is spilled;
                                                      * 0 = the larger of backlog_size and 32 MiB */
    size_t feed_window;                              /* bytes of the stream that may wait in the loop, per replica;
                                                      * 0 = 1 MiB */
    uint64_t limit_hard, limit_soft;                 /* client-output-buffer-limit replica; 0 = none */
    msec_t limit_soft_ms;
    bool limit_is_default;                           /* then a replica that can be fed from the spill file is not closed
                                                      * for what it has not read yet */
    bool diskless_sync;                              /* repl-diskless-sync */
    msec_t diskless_delay_ms;                        /* repl-diskless-sync-delay */
    int diskless_max_replicas;                       /* repl-diskless-sync-max-replicas; 0 = does not cut the delay */
    int rdb_version;                                 /* rdb-save-version: 10, 11; 0 = auto: as the replica can read */
    bool short_edges;                                /* rdb-save-version 80: files have the streams of Valkey 9.1 */
    enum repl_load_mode load_mode;
    enum repl_on_unknown on_unknown;                 /* replica-on-unknown-command */
    bool empty_master_guard;                         /* replica-empty-master-guard */
    msec_t max_staleness_ms;                         /* replica-max-staleness-ms; 0 = off */
    msec_t probe_ms;                                 /* between lag probes on an idle link; 0 = one second */
    msec_t rare_probe_ms;                            /* the same while no limit can depend on them; 0 = probe_ms */
    int min_replicas;                                /* min-replicas-to-write; 0 = off */
    msec_t min_replicas_max_lag_ms;                  /* min-replicas-max-lag */
    msec_t min_replicas_max_staleness_ms;            /* min-replicas-max-staleness-ms; 0 = off */
    msec_t guard_ms;                                 /* replica-empty-master-guard-time */
    bool append_fsync_known;                         /* an AOF is on: ACKs say FACK too */
    int abilities;                                   /* another number: the server knows other commands and formats */
    bool strong;                                     /* strong; see strong.h */
    bool strong_never_founds;                        /* strong-bootstrap no */
    msec_t strong_timeout_ms;                        /* strong-timeout; a shard uses the value of its master */
    msec_t node_timeout_ms;                          /* cluster-node-timeout; 0 outside a cluster */
    msec_t strong_resume_ms;                         /* strong-resume-after; 0 = never, and outside a cluster */
};

/* ---- events ---- */

/* The smallest place whose failure would take both this node and another one. */
enum repl_distance { REPL_SAME_HOST, REPL_SAME_ZONE, REPL_ELSEWHERE };

struct repl_env {
    msec_t now;          /* monotonic */
    msec_t stamp;        /* of a monotonic clock; Ouro 0.6.0 expects it in the handshake */
    msec_t wall;         /* Unix time, for the replication history */
    uint64_t keys;       /* in the data set: is there something to lose? */
    bool child_busy;     /* a child that is not ours runs (BGSAVE): START_SNAPSHOT must wait. When it ends: TICK */
    bool paused;         /* writes are paused (CLIENT PAUSE, manual failover): the stream must stand still too */
    bool stream_waits;   /* a command of the master has arrived whole, but has to wait */
    bool writes_pending; /* a MIGRATE may still delete keys, so the offset is not final even during a pause */
    bool field_times;    /* hashes have fields that expire: no RDB version below 12 holds them */
    bool closed;         /* the cluster rejects data commands */
    bool below_floor;    /* this master restarted without keys that its shard has imported */
    msec_t handover_ms;  /* what slow disks add to a cluster failover that replaces or promotes this node, or 0 */
    msec_t save_ms;      /* how long a save is expected to take both here and on another node of the cluster, or 0 */
    uint64_t spill_room; /* bytes by which the spill file could still grow at its last write; 0 = not known */
    uint64_t data_bytes; /* an upper estimate of the disk space that a snapshot needs; only read with spill_room */
    uint64_t rejected_bytes; /* of all writes that min-replicas-to-write has rejected */
    struct bytes node_id; /* our name in the cluster; n = 0: there is none */
    const void *cluster;  /* for `distance`; NULL: all nodes count as equally far away */
    enum repl_distance (*distance)(const void *cluster, const char *node_id);
};

enum repl_event_kind {
    REPL_TICK,
    REPL_CONFIGURED,       /* config */
    REPL_STARTED,          /* started, follow: the data of our own files are loaded, commands are about to be served;
                            * follow as the directive replicaof says. Once, after repl_new and before anything else */
    REPL_FOLLOW,           /* follow: become replica of host:port, or with host.n = 0 a master (cluster, Sentinel-free
                            * callers; the commands REPLICAOF and SLAVEOF come as COMMAND) */

    REPL_COMMAND,          /* command: REPLCONF, PSYNC, SYNC, REPLICAOF, SLAVEOF, FAILOVER of a client; replies come as
                            * SEND to that client. Of the link's stream (peer = link): REPLCONF GETACK, after the
                            * APPLIED of all that was before it */
    REPL_PEER_UP,          /* peer: the link is connected; n = 1: it is logged in, and needs no AUTH */
    REPL_PEER_DOWN,        /* peer, text: a link failed or ended, or a client of ours that was named here is gone */
    REPL_PEER_BYTES,       /* peer, bytes: from the link, as they came */
    REPL_PEER_ALIVE,       /* peer: an attached replica sent an empty line */
    REPL_PEER_SENT,        /* peer, n: bytes still queued for it in the loop; whenever that shrank, of an image, too */

    REPL_APPENDED,         /* repl_append was called since the last step (end of turn) */
    REPL_SNAPSHOT_READY,   /* snapshot, n: the image is complete, n = its bytes (disk) */
    REPL_SNAPSHOT_FAILED,  /* snapshot, text */
    REPL_SNAPSHOT_SENT,    /* peer: all bytes of its SEND_SNAPSHOT were accepted by the loop (stream: and the image is
                            * complete) */

    REPL_LOADED,           /* LOAD_END succeeded. n = 1: without keys that this server can't have */
    REPL_LOAD_FAILED,      /* text, n. May come before LOAD_END: bytes are bad, disk is full. No LOAD_ABORT follows.
                            * n: of enum repl_load_failure */
    REPL_APPLIED,          /* offset: our stream is executed up to here (only ends of commands outside of MULTI). Before
                            * any other event if something was executed, and before a MULTI is begun: what is in the
                            * data set and what the machine knows must not differ when it acts. n: of these bytes the
                            * last n were PINGs and REPLCONFs. text: the argument of the last command, if that was
                            * `PING strong:...` (strong.h) */
    REPL_APPLY_FAILED,     /* text: the stream is no RESP. Ends the link; the history is not trusted any more */
    REPL_APPLY_REFUSED,    /* text, n: a command that the master executed is unknown or failed here. It does not count
                            * as applied yet. Ends the link, by `on_unknown`. n: of enum repl_refusal */

    REPL_WAIT,             /* wait: a client blocks until its offset is acknowledged */
    REPL_UNWAIT,           /* wait.id: it went, or was unblocked otherwise */
    REPL_ASK_ACKS,         /* acknowledge now, please: SHUTDOWN waits, somebody watches the lag. At most 20
                            * times a second, unless n = 1 */
    REPL_FSYNCED,          /* offset: our AOF is durable up to here */
    REPL_SPILL_READ_DONE,  /* offset, blob: what SPILL_READ asked for; blob NULL: failed */
    REPL_SPILL_FAILED,     /* text: the spill file could not be written */
    REPL_MASTER_POSITION,  /* peer (link), text (replid), offset: reported by the master itself, not by a replica, in
                            * reply to a request that was sent at the time n. See repl_poll_interval */
    REPL_NEW_ID,           /* the history gets a new id and forgets the one before: DEBUG CHANGE-REPL-ID */
    REPL_HOLD,             /* a Sentinel has sent RESTART_HOLD (common/restart.h); it may come before STARTED.
                            * n = 1: none has yet, but one monitored the previous process */
    REPL_STOPPING,         /* n = 1: the process is about to exit with its data on disk. n = 0: it keeps running */

    /* Strong mode (strong.h). A "files ID" is a nonzero number that identifies the data files on this disk. It differs
     * for a copy and for files that were deleted and created again. */
    REPL_STRONG_SAVED,     /* text: the result of STRONG_SAVE. Empty on success, otherwise the cause of the failure */
    REPL_STRONG_DURABLE,   /* n: the files ID, while a complete append-only file receives every change before
                            * anything is sent; otherwise 0. If the file is not synced each time, the ID must differ
                            * after a reboot. Report 0 before anything is sent that the file may lack.
                            * file_id: the same ID without the boot, or 0 */
    REPL_STRONG_STOPPING,  /* a shutdown has been decided. Flush the link to the master after the resulting actions */
    REPL_STRONG_STOPPED,   /* n: the files ID. The synced data files hold everything, and nothing more is executed or
                            * sent. Perform the resulting STRONG_SAVE before the process exits */
    REPL_STRONG_FORCE,     /* REPLICATION FORCE: become the master and only member, and accept any loss */
    REPL_STRONG_RESUME,    /* n (era), text (the absent nodes): like FORCE, but the cluster has chosen this node */
    REPL_STRONG_ERA,       /* n: the cluster has resumed the shard in this era, so all earlier incarnations retire */
    REPL_STRONG_RESET,     /* leave the shard and forget it, because the data is being discarded (CLUSTER RESET). The
                            * next FOLLOW is obeyed at once */
    REPL_STRONG_MAP,       /* text: the master's new map_line (strong.h), without colons or line breaks. It counts as
                            * a change, and nothing is committed before it */
    REPL_STRONG_EXISTS,    /* n (shard ID), offset (membership number): this node belonged to that shard */
    REPL_WITNESS_HEARD,    /* witness (id, name, host, local): an eligible witness is alive. About once a second */
    REPL_WITNESS_GONE,     /* witness (id, name): it has failed or is no longer eligible; replace it now */
    REPL_WITNESS_ANSWER,   /* witness (id, winner, loser) */
};

enum repl_refusal {
    REPL_WHOLE = 1,        /* nothing of it was executed */
    REPL_FOREIGN_TYPE = 2, /* it is for values that this server does not have: a copy of the master can't be loaded */
    REPL_NO_DATABASE = 4,  /* SELECT: commands behind it would change another database */
};

enum repl_load_failure {
    REPL_DATA_KEPT = 1,    /* whatever was tried, the old data are still there */
    REPL_UNREADABLE = 2,   /* a snapshot of this master can't be read here: the next one can't, either */
    REPL_UNSUPPORTED = 4,  /* because it has what this server does not; it came undamaged */
};

struct repl_command {
    int argc;
    const struct bytes *argv; /* argv[0]: the command's own name, in any case */
    struct bytes ip;       /* the client's address without port */
    bool pending_output;   /* replies are queued for it */
    bool by_sentinel;      /* it is not an operator's decision */
    bool in_link;          /* it is not a client but our master's stream */
};

struct repl_wait {
    uint64_t id;           /* the client */
    int64_t offset;        /* of its last write: repl_offset after it */
    int replicas;          /* how many must have it */
    msec_t deadline;       /* monotonic; REPL_NEVER */
    bool fsynced;          /* WAITAOF: they must have it on disk */
    bool local;            /* so must we: REPL_FSYNCED tells */
};

struct repl_witness {
    uint64_t id;            /* changes if the witness loses its file */
    struct bytes name;      /* survives its restart: a cluster node ID, or a Sentinel's ID or address */
    struct bytes host;      /* its IP address; witnesses on other hosts than the members are preferred */
    bool local;             /* it runs on the host of this node */
    uint64_t winner, loser; /* incarnation IDs */
};

struct repl_event {
    enum repl_event_kind kind;
    struct repl_env env;
    uint64_t peer;
    uint32_t snapshot;
    int64_t offset;
    uint64_t n;
    uint64_t file_id;
    uint64_t unwritten;    /* APPLIED: like n, but SELECT and messages such as PUBLISH count too */
    struct bytes bytes, text;
    struct blob *blob;
    const struct repl_config *config;
    struct repl_command command;
    struct repl_wait wait;
    struct repl_witness witness;
    struct {
        struct bytes host; /* n = 0: no master */
        int port;
        bool replaces_unreachable; /* a promotion in place of a live master that no client can reach */
        bool ordered;      /* by an operator: our data may be replaced, and a halt (halt.c) ends */
        bool handover;     /* strong mode, no host: the old master has agreed, so the witnesses are not asked */
        bool resumes;      /* strong mode, no host: REPL_STRONG_RESUME follows, and promotes even a refused replica */
        bool other_shard;  /* strong mode: the cluster moves this node to another shard, so it leaves its own */
        /* In a cluster, only the node with this ID is accepted as the master. Port 0: its address is unknown. */
        struct bytes node_id;
        bool moved;        /* the host is a name that now leads to another IP address */
    } follow;
    struct {
        struct bytes replid;     /* repl-id and repl-offset of the file that was loaded; n = 0: there were none */
        int64_t offset;
        struct bytes past;       /* repl_past, when the file was made */
        bool unknown;            /* the position of the data is not known; `past` is that of its first part */
        bool from_aof;           /* the files are append-only files, which usually lack at most a tail */
        bool leftover;           /* persistence is off, and the file is the snapshot of an earlier full sync */
        uint64_t files_id;       /* of the data files, if they were loaded completely; otherwise 0 */
        uint64_t file_id;        /* the same for an append-only file in any boot, even if it lacks its end; or 0 */
        msec_t written_at;       /* Unix time of the last change of the data files; 0 = unknown */
        struct {
            bool exists;
            bool copied;         /* it is not the file that was written here, but a copy that may be old */
            struct bytes text;   /* after textfile_decode; lines that start with '#' are ignored */
            struct bytes error;  /* why it cannot be read; n = 0: it was read */
        } strong_file;           /* strong.conf */
    } started;
};

/* ---- actions ---- */

enum repl_action_kind {
    /* the link to our master */
    REPL_CONNECT,          /* peer, text (host), port. Answer: PEER_UP or PEER_DOWN */
    REPL_SEND,             /* peer (link or client), bytes: append to its output */
    REPL_CLOSE,            /* peer: now; output is dropped. No PEER_DOWN is needed */
    REPL_CLOSE_SENT,       /* peer: when its output is sent */
    REPL_LINK_PAUSE,       /* peer: read no more for a while (bytes under way may still come), ... */
    REPL_LINK_RESUME,      /* ... and go on */

    /* attached replicas */
    REPL_ATTACH,           /* peer: this client is a replica from now on (class of limits, flags; replies dropped but
                            * for ours) */
    REPL_SEND_RANGE,       /* peer, [from, to) of the stream = blob->data[off, off + to - from): by reference */
    REPL_START_SNAPSHOT,   /* snapshot, stream, rdb_version, filter; offset and text (replid) for its aux fields. The
                            * image is of this moment. Answer: SNAPSHOT_READY or SNAPSHOT_FAILED */
    REPL_SEND_SNAPSHOT,    /* peer, snapshot: send it the image behind what was sent before. stream: as the child makes
                            * it, to all such peers. Answer: SNAPSHOT_SENT, or PEER_DOWN */
    REPL_DROP_SNAPSHOT,    /* snapshot: no replica waits for it any more */

    /* loading what the master sends */
    REPL_LOAD_BEGIN,       /* load_mode: where to; n: bytes of it, or REPL_SIZE_UNKNOWN. FILE: into a file, the data set
                            * is untouched; trial: the file is read through before the data set goes. ON_EMPTY, SWAP:
                            * straight into a keyspace (ON_EMPTY: ours, it is empty; SWAP: beside it) */
    REPL_LOAD_CHUNK,       /* bytes */
    REPL_LOAD_END,         /* all is there: verify, replace the data set. Answer: LOADED or LOAD_FAILED */
    REPL_LOAD_ABORT,       /* forget it; the old data set stays (ON_EMPTY: stays empty) */
    REPL_APPLY,            /* peer (link), bytes: of the stream, cut anywhere. Execute; report APPLIED */
    REPL_APPLY_RESET,      /* the stream under way ended: drop a cut command and an open MULTI */

    /* the node */
    REPL_SET_ROLE,         /* replica: true or false. Keys and clients as the rules of the new role want it. Also when a
                            * replica gets another master: clients that wait for the data of the old one must go */
    REPL_STREAM,           /* on: writes are to be given to repl_append from now on / not any more */
    REPL_RESELECT,         /* the next write in the stream must be preceded by SELECT */
    REPL_PAUSE_WRITES,     /* n: ms at most, 0 = until told. For FAILOVER */
    REPL_UNPAUSE_WRITES,
    REPL_WAKE,             /* wait_id, n: so many replicas have its offset (also when its time is over) */

    /* the spill file: a ring of spill_size bytes, as that was at the first SPILL_WRITE after SPILL_CLOSE; position =
     * offset % spill_size, wrapping */
    REPL_SPILL_WRITE,      /* [from, to) = blob->data[off ..). Nothing below `offset` is needed any more */
    REPL_SPILL_READ,       /* [from, to): bring it as SPILL_READ_DONE with from as its offset */
    REPL_SPILL_CLOSE,      /* nothing in it is needed: delete */

    /* strong mode (strong.h) */
    REPL_STRONG_SAVE,      /* bytes: replace strong.conf atomically and durably; n = 0 bytes: delete it. Answer:
                            * STRONG_SAVED. One save runs at a time; whatever depends on it waits for the answer.
                            * on: sync the append-only file first, and fail if that fails */
    REPL_STRONG_CLOSE_HELD, /* text (why): close every connection whose output the fence holds, or would hold at the end
                             * of this turn. Do so before looking at repl_strong_fence again */
    REPL_WITNESS_ASK,      /* ask: send the question to that witness, or to all. It is repeated until it is answered */

    REPL_TRACE,            /* level, text: for the log */
    REPL_NOTE,             /* about, text: short, for people who ask later what happened */
};

#define REPL_SIZE_UNKNOWN UINT64_MAX
#define REPL_RDB_VALKEY 80 /* VALKEY080, the format of Valkey 9 */

enum repl_filter { REPL_FILTER_NO_DATA = 1, REPL_FILTER_NO_FUNCTIONS = 2 }; /* left out of the image */
enum repl_level { REPL_VERBOSE, REPL_NOTICE, REPL_WARNING };
enum repl_about { REPL_ABOUT_FAILOVER, REPL_ABOUT_FULL_SYNC, REPL_ABOUT_REPLICA, REPL_ABOUT_LINK, REPL_ABOUT_SPILL };

struct repl_action {
    enum repl_action_kind kind;
    uint64_t peer;
    uint64_t wait_id;
    uint64_t n;
    int64_t from, to;      /* of the stream */
    struct blob *blob;
    size_t off;
    struct bytes bytes;
    struct bytes text;     /* NUL-terminated, too */
    uint32_t snapshot;
    int64_t offset;
    int port;
    int rdb_version;       /* START_SNAPSHOT: 10 or 11; with env.field_times 12, or REPL_RDB_VALKEY */
    bool short_edges;      /* START_SNAPSHOT: the image is for Valkey 9.1, which writes some sizes otherwise */
    bool for_backup;       /* START_SNAPSHOT */
    unsigned filter;       /* enum repl_filter */
    enum repl_load_mode load_mode;
    bool foreign;         /* LOAD_BEGIN: our data are of another history */
    bool trial;
    enum repl_level level;
    enum repl_about about;
    bool stream, replica, on;
    struct {
        uint64_t witness, own, other; /* a witness ID and two incarnation IDs */
    } ask;
};

struct repl_actions {
    struct repl_action *v;
    size_t n, cap;
};
void repl_actions_done(struct repl_actions *); /* a zeroed list is empty */

/* ---- the machine ---- */

/* `seed`: unguessable bytes; all ids and marks come from it, and the same seed gives the same run. A new machine is a
 * master with a new id. */
#define REPL_SEED_BYTES 32
struct repl *repl_new(const struct repl_config *, const unsigned char seed[REPL_SEED_BYTES]);
void repl_free(struct repl *);
void repl_step(struct repl *, const struct repl_event *, struct repl_actions *);
msec_t repl_reserved_until(const struct repl *); /* monotonic; until then, other snapshots should wait for a backup */
msec_t repl_deadline(const struct repl *); /* monotonic; REPL_NEVER. Only repl_step changes it */

/* Bytes of whole commands that all replicas shall execute; only as a master, only outside of MULTI. One copy into the
 * backlog, no actions: those come with APPENDED. Without a backlog nothing is counted. Returns the new offset. */
int64_t repl_append(struct repl *, struct bytes);
int64_t repl_append_message(struct repl *, struct bytes); /* the same for bytes that change no data, such as PUBLISH */
void repl_count_served(struct repl *, size_t bytes); /* They have a client's write, not just expirations or messages. */
bool repl_counts_unlogged(const struct repl *); /* It needs that call although there is no stream and no AOF. */
int64_t repl_served(const struct repl *);       /* see struct lineage */
/* A write that nobody keeps bytes of: it gets an offset all the same, to tell it from those before. 0: it has one. */
int64_t repl_pass(struct repl *, size_t bytes);
bool repl_passes_bytes(const struct repl *); /* repl_pass advances the offset by `bytes` instead of by one */

/* Turns a message of common/restart.h into its event. Returns false for any other text. */
bool repl_notice_parse(struct bytes, struct repl_event *ret);

/* ---- queries: cheap, change nothing ---- */

bool repl_is_replica(const struct repl *);
bool repl_is_held(const struct repl *);       /* Sentinel has told this restarted master to reject data commands */
bool repl_defers_role_change(const struct repl *); /* a snapshot is being loaded in place of the dataset */
bool repl_has_synced(const struct repl *);    /* with the master that was named last, at some time since */
bool repl_link_up(const struct repl *);       /* connected to our master, in its stream */
enum repl_product { REPL_OURO, REPL_REDIS, REPL_VALKEY };
enum repl_product repl_master_product(const struct repl *); /* the origin of the stream, while the link is up */
/* Returns whether the JSON write at this position of the stream may be applied by Valkey's rules (relay.c). */
bool repl_try_valkey_rules(struct repl *, int64_t position);
bool repl_streams(const struct repl *);       /* appended bytes are kept (REPL_STREAM on) */
int64_t repl_offset(const struct repl *);     /* of the stream: produced as master, applied as replica */
/* Our data are whole up to here: no command failed before it. 0: a full sync runs or failed. */
int64_t repl_data_offset(const struct repl *);
int64_t repl_last_change(const struct repl *); /* behind this offset only PINGs and GETACKs follow */
int64_t repl_tail_from(const struct repl *);   /* the writes after this offset are a tail (common/lineage.h) */
const char *repl_replid(const struct repl *); /* NUL-terminated */
/* The ID under which repl_offset can be compared with that of others. Replica: ours, until the guard has agreed to copy
 * the master. Master with the data of its start: the last ID of its files, "" if it had none. NULL: not known. */
const char *repl_lineage(const struct repl *);
/* Whether this replica has begun a full sync that has not touched its data yet. A promotion would keep that data, whose
 * position the next two functions return. They are like repl_data_offset and repl_lineage, but ignore the sync. */
bool repl_awaits_snapshot(const struct repl *);
int64_t repl_kept_offset(const struct repl *);
const char *repl_kept_lineage(const struct repl *);
const char *repl_past_id(const struct repl *, int i); /* ids that ours goes on from, i < REPL_PAST; NULL: no more */
int64_t repl_past_end(const struct repl *, int i);    /* the offset at which that ID ended */
/* The master lost data that this replica has, and a failover to it would discard few writes or none. */
bool repl_wants_failover(const struct repl *);
bool repl_declines_stream(const struct repl *); /* A guard, strong mode or a halt keeps this replica's link down. */
bool repl_guards_tail(const struct repl *); /* The refusal ends automatically once the master has served. */
bool repl_is_outweighed(const struct repl *); /* The refused master has since served much more than it lacks. */
void repl_history(const struct repl *, struct lineage *ret); /* includes the current ID if that names the data */
/* The replication history (lineage_format) and what omit.c adds. A file keeps it, for `started`. */
enum { REPL_PAST = LINEAGE_PAST, REPL_OMIT_TEXT = 38, REPL_NODE_TEXT = 46 };
enum { REPL_PAST_TEXT = LINEAGE_TEXT + REPL_NODE_TEXT + REPL_OMIT_TEXT + 2 };
struct bytes repl_past(const struct repl *, char text[REPL_PAST_TEXT]);
/* Changes whenever repl_past changes in more than the offsets of the current ID. Compare it with memcmp. */
struct repl_past_key {
    char id[REPL_ID_LEN];
    int64_t origin, ended_at, end, whole_to, state;
};
void repl_past_key(const struct repl *, struct repl_past_key *ret);
bool repl_past_is_ours(const struct repl *, struct bytes past); /* this cluster node wrote it */
bool repl_past_omits(struct bytes past); /* who wrote it had omitted commands of its master */
/* Replicas that have `offset` (fsynced: on disk); online ones. */
int repl_acked(const struct repl *, int64_t offset, bool fsynced);
/* Of min_replicas: is a write allowed? Always true when min_replicas is 0 or we are a replica. */
bool repl_writes_allowed(const struct repl *, msec_t now);
int repl_good_replicas(const struct repl *, msec_t now);
/* An upper bound on the age of our data: we have every write that the master executed more than this many ms ago.
 * -1 = unknown; 0 on a master. */
msec_t repl_staleness(const struct repl *, msec_t now);
bool repl_too_stale(const struct repl *, msec_t now); /* by max_staleness_ms */
/* How often the driver should ask the master for its offset on a second connection; 0 = not at all. */
msec_t repl_poll_interval(const struct repl *);
size_t repl_replicas_behind(const struct repl *); /* memory beyond repl-backlog-size that slow replicas hold */
bool repl_replicas_have_all(const struct repl *); /* every replica acknowledged repl_offset (SHUTDOWN) */

/* Whether this replica is connected and lacks no write that is older than about REPL_CAUGHT_UP_MS (catch_up.c). */
enum { REPL_CAUGHT_UP_MS = 1000 };
bool repl_is_caught_up(const struct repl *, msec_t now);

/* The same judgment as of the last contact with the master, so it stays as it is when the master dies. */
struct repl_progress {
    enum {
        REPL_CAUGHT_UP,
        REPL_LAGGING,     /* It has caught up on its last connection, but has fallen behind again. */
        REPL_CATCHING_UP, /* It has not caught up on its last connection. */
    } state;
    msec_t lag_ms; /* the age of the oldest write that it may lack; -1 if that is unknown */
};
struct repl_progress repl_progress(const struct repl *);

enum repl_link_state {
    REPL_LINK_NONE,         /* we are a master */
    REPL_LINK_WAITING,      /* until the next attempt */
    REPL_LINK_CONNECTING,
    REPL_LINK_HANDSHAKE,    /* PING .. PSYNC */
    REPL_LINK_TRANSFER,     /* payload of a full sync */
    REPL_LINK_LOADING,      /* it is being loaded */
    REPL_LINK_CONNECTED,
    REPL_LINK_GUARDED,      /* our data are kept against a master that lost them, until it is looked at again */
};
enum repl_failover_state { REPL_NO_FAILOVER, REPL_FAILOVER_WAITING, REPL_FAILOVER_IN_PROGRESS };

struct repl_view {
    bool replica;
    const char *replid, *replid2;
    int64_t offset, second_offset;   /* second: -1 = none */
    int64_t origin;                  /* of the replication history (struct lineage) */
    int64_t last_write;              /* the offset without the PINGs and messages at its end */
    bool backlog;
    size_t backlog_size, backlog_memory; /* configured; blocks in memory, all of them */
    size_t queued_memory;            /* older blocks, which only the output of slow replicas holds */
    size_t counted_memory;           /* the part of these two that counts toward maxmemory */
    int64_t backlog_first, backlog_histlen;
    uint64_t spilled;                /* bytes in the spill file */
    const char *spill_failure;       /* why there is none for a while; NULL: there may be one */
    enum repl_failover_state failover;
    int replicas;                    /* for repl_replica_at */
    int observers;                   /* tools that read the stream; they are not among the replicas */
    uint64_t sync_full, sync_partial_ok, sync_partial_err;
    /* replica */
    const char *master_host;
    int master_port;
    enum repl_link_state link;
    uint64_t link_peer;              /* 0 = no connection */
    const char *link_failure;        /* why the last attempt failed, or NULL */
    bool sync_in_progress;
    int64_t read_offset;             /* received, perhaps not applied */
    msec_t last_io_ms;               /* since bytes came; -1 = down */
    msec_t last_stream_ms;           /* the same without the answers to lag probes */
    msec_t down_ms;                  /* since it went down; -1 = up, or never was up */
    uint64_t sync_total, sync_read;  /* total: REPL_SIZE_UNKNOWN before the payload begins; 0: a mark ends it */
    msec_t sync_last_io_ms;
    msec_t staleness_ms;             /* repl_staleness */
    bool caught_up;                  /* repl_is_caught_up */
    bool catching_up;                /* REPL_CATCHING_UP, which stays set when the link ends */
    const char *guard_text;          /* why our data are kept against the master, or NULL */
    msec_t guard_left_ms;            /* and for how long still; -1 = without a limit */
    const char *halt_text;           /* why no sync is tried, or the next one is full, or NULL (halt.c) */
    msec_t halt_left_ms;             /* until it is tried; REPL_NEVER: when the operator decides */
    bool unequal;                    /* the data lack a command of the master, and perhaps what came after it */
    uint64_t forced_syncs;           /* full syncs that such commands led to */
    const char *omit_text;           /* why commands that fail are omitted, or NULL (omit.c) */
    msec_t omit_left_ms;             /* until the master is copied again */
    uint64_t input_bytes, output_bytes; /* of replication, for INFO stats */
};
void repl_view(const struct repl *, msec_t now, struct repl_view *ret_view);

/* wait_bgsave, send_bulk, online */
enum repl_replica_state { REPL_REPLICA_WAITING, REPL_REPLICA_SENDING, REPL_REPLICA_ONLINE };

enum repl_member { REPL_MEMBER_NO, REPL_MEMBER_JOINING, REPL_MEMBER_FULL }; /* of a shard in strong mode */

struct repl_replica_view {
    uint64_t peer;
    const char *ip;                  /* announced, else as seen */
    int port;                        /* listening-port; 0 = not told */
    const char *node_id;             /* in the cluster; "" if it has not sent one */
    enum repl_replica_state state;
    int64_t ack_offset;
    msec_t ack_age_ms;               /* since the last ACK; its seconds are `lag` */
    msec_t lag_ms;                   /* age of the oldest unacknowledged write; -1 = unknown */
    uint64_t lag_bytes;              /* behind us */
    uint64_t unsent;                 /* bytes it has not been given yet (of them in the spill file: spilled) */
    uint64_t spilled;
    double drain;                    /* bytes per second it acknowledges, over the last seconds */
    bool rdb_only;
    bool ouro;                       /* it named itself so: capa ouro */
    bool strong;                     /* strong mode is on there */
    bool too_slow;                   /* strong mode has recently asked it to leave, or its disk is slow */
    enum repl_member member;
};
/* i < view.replicas, in the order in which they came. */
void repl_replica_at(const struct repl *, int i, msec_t now, struct repl_replica_view *ret_view);
