/* The cluster as a state machine: who is there, who owns which slot, who is dead, who takes over.
 *
 * It does no I/O, reads no clock and knows no keyspace. What happens comes in as an event with its time; what is to be
 * done goes out as a list of actions, to be performed in order. server/drivers/cluster/cluster.c translates between the
 * two and decides nothing; tests/sim does the same over a virtual network.
 *
 *     LINK_UP, PACKET, COMMAND, TICK ... -> cluster_step -> CONNECT, SEND, SAVE, FOLLOW, STATE ...
 *
 * How a driver works:
 *  - cluster_new, cluster_load with the bytes of nodes.conf (none: a new node), then events.
 *  - TICK when cluster_deadline has come, and, before a turn executes any command, whenever 50 ms or more have passed
 *    since the last step: that is how a node notices a hole in its own time before it serves from old knowledge. The
 *    same before the replies of a turn are sent: during PAUSE_ALL no reply leaves (cluster_may_answer, when it ends).
 *  - The actions of a step are performed before the next step, in order. SAVE writes beside, fsyncs and renames; what
 *    follows a SAVE in the list may be done only after it succeeded. When it fails: drop the rest of the SENDs of this
 *    step, do all else, and give SAVED with ok = false.
 *  - Bytes in an event are borrowed for the step; bytes in actions are good until the next cluster_actions_clear.
 *
 * All times are monotonic ms, but for `wall`, ms since 1970, which is for the wire and for texts only. */
#pragma once

#include "cluster/keyslot.h"
#include "common/arena.h"
#include "common/buf.h"
#include "common/bytes.h"
#include "common/clock.h"
#include "common/witness.h"

#define CLUSTER_NAME 40 /* hex digits of a node's or a shard's name */
#define CLUSTER_IP   46 /* bytes, NUL included */
#define CLUSTER_HOST 256
#define CLUSTER_WITNESSES 5 /* a node in strong mode selects at most this many */
#define CLUSTER_TICK_MS 100 /* the time between two TICKs of an idle node */

struct cluster;
struct lineage;
struct repl;
struct cluster_node;
struct migration_event;  /* migration.h */
struct migration_action;
struct stat_out;

/* ---- configuration ---- */

enum cluster_endpoint { CLUSTER_ENDPOINT_IP, CLUSTER_ENDPOINT_HOSTNAME, CLUSTER_ENDPOINT_UNKNOWN };

/* Whether a node without slots may vote. With ONLY, it also never holds data. */
enum cluster_voter { CLUSTER_VOTER_NO, CLUSTER_VOTER_YES, CLUSTER_VOTER_ONLY };

/* In ascending order of durability. The values are sent on the cluster bus. */
enum cluster_persistence {
    CLUSTER_PERSISTENCE_UNKNOWN,
    CLUSTER_PERSISTENCE_NONE,
    CLUSTER_PERSISTENCE_SNAPSHOTS,
    CLUSTER_PERSISTENCE_AOF,
    CLUSTER_PERSISTENCE_AOF_EVERYSEC,
    CLUSTER_PERSISTENCE_AOF_ALWAYS,
};

/* What CONFIG says; texts are borrowed for the call, NULL is "". The machine keeps a copy. */
struct cluster_config {
    const char *announce_ip;      /* an IP address or a host name; "": the bus connections show the address */
    const char *hostname;         /* cluster-announce-hostname */
    const char *human_nodename;
    const char *zone;             /* availability-zone */
    uint16_t port, tls_port;      /* as announced to others; 0 = none */
    uint16_t bus_port;            /* as announced to others */
    bool tls_cluster;             /* frames name the TLS port first */
    bool tls_replication;         /* FOLLOW names the TLS port */
    msec_t node_timeout_ms;
    msec_t ping_interval_ms;      /* cluster-ping-interval (debug), 1000 */
    msec_t repl_ping_period_ms;   /* repl-ping-replica-period, for the validity of a replica's data */
    msec_t repl_timeout_ms;       /* a migration fails after this much silence on its link; 0 means 60 s */
    size_t migration_log_max;     /* cluster-slot-migration-log-max-len */
    int replica_validity_factor;
    int migration_barrier;
    bool replica_no_failover;
    bool allow_replica_migration;
    bool require_full_coverage;
    bool allow_reads_when_down;
    bool allow_pubsubshard_when_down;
    bool has_gateway;
    bool ownership_map;           /* cluster-ownership-map */
    enum cluster_voter voter;
    enum cluster_endpoint endpoint;
    enum cluster_persistence persistence;
};

/* ---- events ---- */

/* Names of links. Those we open are numbered by the machine (CONNECT), those we accept by the driver, with the top bit
 * set. A number is not used again while the machine may still hear of it. */
#define CLUSTER_LINK_ACCEPTED 0x80000000u
typedef uint32_t cluster_link_id;

enum cluster_event_kind {
    CLUSTER_TICK,
    CLUSTER_CONFIGURED, /* config: CONFIG SET changed something */
    CLUSTER_LOADED,     /* loaded: the dataset is in memory; once at start, before the first command is served */
    CLUSTER_COMMAND,    /* command; the answer is actions->reply */
    CLUSTER_LINK_UP,    /* link: an outgoing one is connected, or one was accepted */
    CLUSTER_LINK_DOWN,  /* link: failed to connect, or ended; not for links that a CLOSE action ended */
    CLUSTER_LINK_ACTIVE, /* link: bytes of messages are arriving on it, even if no frame is complete yet */
    CLUSTER_PACKET,     /* packet: one whole frame, cut by cluster_frame_size */
    CLUSTER_SAVED,      /* saved: all SAVEs until now are done, or none and nothing after them was sent */
    CLUSTER_REPL,       /* repl (below) changed: give it when the link to the master comes or goes, and, while
                           cluster_watches_offset, whenever the offset has moved */
    CLUSTER_MEASURED,   /* figures of this node: once a second */
    CLUSTER_NOMINATED,  /* successor: this master is shutting down and asks that replica to run CLUSTER FAILOVER */
    CLUSTER_PUBLISHED,  /* publish: a local client published; goes to the others */
    CLUSTER_MIGRATION,  /* migration: see migration.h */
    CLUSTER_WITNESS_ASK, /* question: replication asks a witness (strong mode) */
};

enum cluster_down {
    CLUSTER_DOWN_EOF,     /* the peer closed in order */
    CLUSTER_DOWN_RESET,   /* ECONNRESET, EPIPE */
    CLUSTER_DOWN_REFUSED, /* connect: ECONNREFUSED: no process listens there */
    CLUSTER_DOWN_TIMEOUT, /* connect: no answer, no route, anything else */
    CLUSTER_DOWN_LIMIT,   /* too much output was queued for it, and the driver closed it */
    CLUSTER_DOWN_FRAMING, /* cluster_frame_size refused its bytes and the driver closed it */
};

enum cluster_command_kind {
    CLUSTER_MEET,             /* ip, port, bus_port (0: port + 10000) */
    CLUSTER_ADDSLOTS,         /* ranges, in the order given */
    CLUSTER_DELSLOTS,
    CLUSTER_FLUSHSLOTS,       /* dataset_empty */
    CLUSTER_SETSLOT_MIGRATING, /* slot, name */
    CLUSTER_SETSLOT_IMPORTING, /* slot, name */
    CLUSTER_SETSLOT_STABLE,   /* slot */
    CLUSTER_SETSLOT_NODE,     /* slot, name, keys_in_slot */
    CLUSTER_BUMPEPOCH,        /* answers "BUMPED n" or "STILL n" */
    CLUSTER_SET_CONFIG_EPOCH, /* epoch; a negative number in the command is answered by its parser */
    CLUSTER_SAVECONFIG,
    CLUSTER_FORGET,           /* name; hard: the node has proved that it is alive (forget.h) */
    CLUSTER_REPLICATE,        /* name, dataset_empty */
    CLUSTER_REPLICATE_NO_ONE,
    CLUSTER_FAILOVER,         /* failover */
    CLUSTER_RESET,            /* hard, dataset_empty */
    CLUSTER_PROBE_SHARD,      /* sends the PINGs that cluster_force_awaits_answers waits for */
    CLUSTER_DEFAULTS,         /* defaults, declined */
};

enum cluster_failover { CLUSTER_FAILOVER_DEFAULT, CLUSTER_FAILOVER_FORCE, CLUSTER_FAILOVER_TAKEOVER };

struct cluster_range {
    int first, last; /* slots, both included, 0 <= first <= last < 16384 */
};

struct secret_set;

struct cluster_command {
    enum cluster_command_kind kind;
    struct bytes name; /* as the client typed it */
    struct bytes ip;
    int64_t port, bus_port;
    const struct secret_set *passwords; /* MEET: the password hashes of the client's user, or NULL */
    const struct cluster_range *ranges;
    size_t n_ranges;
    int slot;
    uint64_t epoch;
    enum cluster_failover failover;
    bool hard;
    bool dataset_empty;    /* no database has a key (facts of the keyspace that the answer depends on) */
    size_t keys_in_slot;   /* of all databases */
    bool allow_weaker;     /* SETSLOT MIGRATING: the target may protect the data less than this node does */
    bool from_tool;        /* SETSLOT: sent by ouro-slots, which repairs an open slot before it moves it */
    bool from_master;        /* SETSLOT: in the stream of ours */
    uint8_t defaults;      /* the new record; see defaults.h */
    uint8_t declined;      /* the defaults that this node's own directives turn off */
};

#define CLUSTER_NO_LINEAGE 1 /* a true one is greater */

/* The state of strong mode in replication (replication/strong.h). */
struct cluster_strong {
    bool on;
    bool replica;         /* the role in replication; a promotion changes it before the role in the cluster */
    bool candidate;       /* PROMOTE has neither succeeded nor failed yet */
    bool joining;         /* this replica has an incarnation, but is not a full member yet */
    bool barred;          /* this replica must not be promoted; possible even if `on` is false */
    bool serves;          /* this is the shard's master, and it accepts data commands */
    bool refuses;         /* data commands are refused */
    bool needs_successor; /* this master cannot serve until a replica replaces it */
    bool lacks_member;    /* it refuses them for a reason that strong-resume-after ends */
    bool committed, has_committed, foreign_master, starting; /* as in struct strong_record */
};

struct cluster_strong_shard {
    uint64_t id; /* 0 = none */
    uint64_t number;
};

/* How replication stands; with every event. */
struct cluster_repl {
    int64_t offset;     /* written as a master, or processed as a replica */
    const uint64_t *past; /* past_n lineages that ours goes on from: asked for while a master starts */
    int past_n;
    int64_t quiet;      /* the last so many bytes of it changed no data: a restart may forget them */
    uint64_t lineage;   /* names the history that the offset counts in; offsets of different ones cannot be compared.
                         * Replica: of its data; 0 without keys, or once it has agreed to copy its master.
                         * Master: of what its process began with, or
                         * CLUSTER_NO_LINEAGE if no replica ever had any of it. 0: not known */
    uint64_t id;        /* cluster_lineage of the current replication ID */
    uint64_t floor_history; /* what cluster_floor_history returned before this event */
    int64_t floor_offset;   /* the last offset of that history in this node's data, or -1 */
    bool master_lost;   /* replica: the master lost data that we have, recently enough for us to replace it */
    bool link_up;       /* replica: it receives the stream of the master that FOLLOW named, which may be old */
    bool is_behind;     /* replica: it was not caught up (replication/catch_up.c) when it last heard its master */
    bool is_catching_up; /* replica: it has not caught up at all on its last connection */
    msec_t lag_ms;      /* replica: how far behind it was when it last heard its master; -1 = unknown */
    bool synced;        /* replica: it has completed a sync with that master, even if the link ended during the load */
    bool writes_pending; /* master: a MIGRATE may still delete keys, so the offset is not final even during a pause */
    bool replicas_are_silent; /* master: no replica has acknowledged anything lately */
    bool script_is_overdue;   /* a script that cannot be killed has exceeded cluster-busy-timeout */
    bool follows;       /* replication has the role of a replica, which a promotion ends only after a running load */
    bool loading;       /* such a load is running, so no key can be deleted yet */
    bool leaving;       /* the process is shutting down, so it must not become a master */
    msec_t heard;       /* replica: when the master's stream was last heard; 0 = never */
    msec_t fsync_ms;      /* the duration of the last fsync with appendfsync always, or 0 */
    msec_t disk_ms;       /* the same for the recent fsyncs of the append-only file under any policy */
    uint64_t incarnation; /* strong mode: with which this node is a member of its shard; 0 = none */
    bool holds_replies;   /* strong mode: this master has writes that some member has not acknowledged yet */
    bool leased;          /* strong mode: no other member can have replaced this node yet */
    struct bytes map_line; /* strong mode: what the master has told its members about the map; valid in the step */
    uint64_t map_line_version;
    /* Whether the dataset has keys in a slot. If this is NULL, every slot may have some. */
    bool (*has_keys)(const void *dataset, unsigned slot);
    const void *dataset;
    void (*history)(const struct repl *, struct lineage *ret); /* of the data; NULL if it is not known */
    const struct repl *machine;
    struct cluster_strong_shard strong_shard; /* as in struct strong_record */
    struct cluster_strong strong;
    msec_t resume_after_ms;                /* likewise */
    bool needs_votes;                      /* likewise */
    int witnesses_n;                       /* likewise */
    uint64_t witnesses[CLUSTER_WITNESSES];
};

enum { CLUSTER_DIGEST_SETTINGS, CLUSTER_DIGEST_USERS, CLUSTER_DIGESTS };

/* The ports that a node offers to Sentinel clients and to readers. A port is 0 if the node has none. */
struct cluster_discovery {
    uint16_t port, tls_port, replica_port, replica_tls_port;
    uint32_t name_digest; /* of discovery-name; 0 without a discovery port */
    bool has_password;
    bool has_recent_copy; /* It is a replica whose replica port may be listed. */
};

/* What a node has to do, as it tells the others. */
struct cluster_figures {
    double busy;             /* share of the time in which its loop had the processor, 0 to 1 */
    uint64_t memory, maxmemory; /* bytes; maxmemory 0: no limit */
    uint32_t commands;       /* a second */
    uint32_t clients;
    int64_t replica_lag_ms;  /* age of the data of its oldest replica; -1: none is online */
    int heaviest_slot;       /* the one that takes most of its time; -1: none does */
    double heaviest_share;   /* of its time */
    uint16_t http_port;      /* 0: none */
    uint16_t gateway_port, gateway_tls_port; /* 0: none */
    uint32_t own_lag_ms;     /* replica: an upper bound on the age of its data, at least 1; 0: unknown */
    uint16_t migrating;      /* slots in its running exports */
    double migrated;         /* share of their bytes that has been copied */
    uint16_t symptoms;       /* what the node has found wrong with itself (health.h) */
    uint32_t digests[CLUSTER_DIGESTS]; /* of what should be equal on all nodes; 0: unknown */
    uint8_t witnesses_n;     /* see cluster_witnesses */
    uint16_t min_replicas;   /* min-replicas-to-write, if it is in effect */
    uint64_t witnesses[CLUSTER_WITNESSES];
    struct cluster_discovery discovery; /* all zeros from a node without these ports */
    bool is_known;           /* not sent: the node has told its metrics at some time */
    bool lacks_disk_space;   /* The next write to the data files is bound to fail. See FITNESS_BAD_DISK. */
    bool watched;            /* not sent: a client has called CLUSTER LOAD since the last measurement */
};

struct cluster_event {
    enum cluster_event_kind kind;
    msec_t now;  /* monotonic, never less than before */
    msec_t wall; /* ms since 1970, at the same moment */
    struct cluster_repl repl;
    union {
        const struct cluster_config *config;
        struct {
            const uint8_t *slots_with_keys; /* 2048 bytes, slot n = bit n % 8 of byte n / 8 */
            bool foreign;                   /* the data files may have been written by another server */
        } loaded;
        struct cluster_command command;
        const struct cluster_node *successor;
        const struct cluster_figures *figures;
        const struct migration_event *migration;
        struct witness_line question;
        struct {
            cluster_link_id id;
            enum cluster_down reason; /* LINK_DOWN */
            const char *peer_ip;      /* LINK_UP: other side of the socket, without port; NULL = unknown */
            const char *local_ip;     /* LINK_UP: our side of it */
        } link;
        struct {
            cluster_link_id id;
            struct bytes frame;
        } packet;
        struct {
            bool ok;
            msec_t took_ms; /* 0 unless the save was durable */
        } saved;
        struct {
            struct bytes channel, message;
            bool sharded; /* SPUBLISH: to the nodes of this shard only */
        } publish;
    };
};

/* ---- actions ---- */

enum cluster_action_kind {
    CLUSTER_CONNECT,       /* connect.id, .ip (may be a host name), .port: answer with LINK_UP or LINK_DOWN */
    CLUSTER_CLOSE,         /* close.id: drop it, no LINK_DOWN wanted */
    CLUSTER_SEND,          /* send.id, .bytes */
    CLUSTER_SAVE,          /* save.bytes is the whole nodes.conf; durable: fsync file and folder. May wait for later
                              ones, as long as the SENDs behind it wait, too. SAVED follows */
    CLUSTER_SLOTS_CHANGED, /* owners changed: look at blocked clients, shard subscriptions of slots that left */
    CLUSTER_BECOME_MASTER, /* stop replicating, keep the data (a new replication id) */
    CLUSTER_FOLLOW,        /* follow.name, .ip, .port: replicate from there (also when only its address changed).
                            * The port is 0 while the address is unknown */
    CLUSTER_PAUSE,         /* pause.what until pause.until; NOTHING ends it. Commands wait, they get no error */
    CLUSTER_DROP_SLOT_KEYS, /* drop.slots: bitmap of slots that are no longer ours: delete what is in them */
    CLUSTER_FLUSH,         /* RESET of a replica: empty the dataset */
    CLUSTER_STATE,         /* state.ok: cluster_state changed, for the log */
    CLUSTER_PUBLISH,       /* publish.channel, .message, .sharded: deliver to local subscribers */
    CLUSTER_TRACE,         /* trace.level, .text: a line for the log, stable text */
    CLUSTER_NOTE,          /* note.about, .text: short, for people who ask later what happened */
    CLUSTER_MIGRATE,       /* migration: see migration.h */
    CLUSTER_COMMITTED,     /* error: answers all commands whose reply was pending; NULL if they have taken effect */
    CLUSTER_REFUSE_START,  /* error: what is wrong with nodes.conf; the process must exit without saving */

    /* Strong mode. cluster_repl_event (server/drivers/cluster/cluster_repl.h) turns each into an event for
     * replication. */
    CLUSTER_PROMOTE,        /* promote: try to become the master. BECOME_MASTER or FOLLOW ends the attempt */
    CLUSTER_LEAVE_SHARD,    /* CLUSTER RESET: give up the membership */
    CLUSTER_TELL_MEMBERS,   /* map_line: its new text */
    CLUSTER_SHARD_EXISTS,   /* strong_shard: nodes.conf names this shard, so replication must not found another one */
    CLUSTER_RESUME,         /* resume: the voters have chosen this node to continue the shard alone in that era */
    CLUSTER_ERA,            /* resume.era: the shard's era in the map. Earlier incarnations must retire at once */
    CLUSTER_WITNESS_HEARD,  /* witness: this node is selected as a witness and is alive; once a second */
    CLUSTER_WITNESS_GONE,   /* witness: it is no longer selected */
    CLUSTER_WITNESS_ANSWER, /* witness.line */
};

enum cluster_pause { CLUSTER_PAUSE_NOTHING, CLUSTER_PAUSE_WRITES, CLUSTER_PAUSE_ALL };
enum cluster_about { CLUSTER_ABOUT_STATE, CLUSTER_ABOUT_NODE, CLUSTER_ABOUT_FAILOVER };
enum cluster_trace { CLUSTER_TRACE_DEBUG, CLUSTER_TRACE_VERBOSE, CLUSTER_TRACE_NOTICE, CLUSTER_TRACE_WARNING };

struct cluster_action {
    enum cluster_action_kind kind;
    union {
        struct {
            cluster_link_id id;
            const char *ip;
            uint16_t port;
            bool is_check; /* this is a client port, and the link is closed as soon as it is up */
        } connect;
        struct {
            cluster_link_id id;
        } close;
        struct {
            cluster_link_id id;
            struct bytes bytes;
            bool is_bulk; /* Such frames keep their order, but other frames may overtake them (messages.c). */
        } send;
        struct {
            struct bytes bytes;
            bool durable;
        } save;
        struct {
            const char *name; /* 40 digits, NUL-terminated */
            const char *ip;
            uint16_t port;
            bool replaces_unreachable; /* BECOME_MASTER: the old master is alive, and must not undo this failover */
            bool ordered; /* by an operator, or our data is of another shard: it may be replaced */
            bool other_shard; /* this node has left its shard for that of the new master */
            bool moved;       /* the same host name now leads to another IP address */
            bool is_handover; /* BECOME_MASTER: the old master has paused, and this node has all of its writes */
            bool resumes;     /* BECOME_MASTER: CLUSTER_RESUME follows */
        } follow;
        struct {
            bool handover; /* the master has paused its writes for this replica */
        } promote;
        struct {
            uint64_t era;
            struct bytes absent; /* the addresses of the shard's unreachable nodes */
        } resume;
        struct bytes map_line;
        struct {
            struct witness_line line;
            struct bytes name, ip;
            bool local; /* it has the same address as this node */
        } witness;
        struct cluster_strong_shard strong_shard;
        struct {
            enum cluster_pause what;
            msec_t until;
        } pause;
        struct {
            const uint8_t *slots; /* 2048 bytes */
            bool needs_copy;      /* the keys must first be written to a file */
        } drop;
        struct {
            bool ok;
        } state;
        struct {
            struct bytes channel, message;
            bool sharded;
            bool is_late; /* It has been counted as lost, and later messages may never come. */
        } publish;
        struct {
            enum cluster_trace level;
            const char *text;
        } trace;
        struct {
            enum cluster_about about;
            const char *text;
        } note;
        const struct migration_action *migration;
        const char *error;
    };
};

/* The answer to a COMMAND: a status ("OK", "BUMPED 6") or an error with its code ("ERR Unknown node ..."). */
struct cluster_reply {
    bool error;
    struct bytes text;
    bool pending; /* the status holds only once CLUSTER_COMMITTED confirms it */
};

struct cluster_actions {
    struct cluster_action *v;
    size_t n, cap;
    struct cluster_reply reply; /* of a COMMAND */
    struct arena arena;         /* where the bytes of the actions are */
};

void cluster_actions_init(struct cluster_actions *);
void cluster_actions_clear(struct cluster_actions *); /* before each step */
void cluster_actions_done(struct cluster_actions *);

/* ---- the machine ---- */

struct cluster *cluster_new(const struct cluster_config *, uint64_t seed);
/* A number that nobody can guess (the seed shows in names of nodes): proofs of links come from it. */
void cluster_set_secret(struct cluster *, uint64_t);
void cluster_free(struct cluster *);
/* Takes in nodes.conf, before the first step. False: it is broken, and *ret_error (owned by c) says where and why; the
 * server must not start. `wall` and `now` as in an event. */
bool cluster_load(struct cluster *, struct bytes nodes_conf, msec_t now, msec_t wall, const char **ret_error);
void cluster_step(struct cluster *, const struct cluster_event *, struct cluster_actions *);
msec_t cluster_deadline(const struct cluster *); /* when it wants its next step */
bool cluster_watches_offset(const struct cluster *);

/* How many bytes the frame at the head of `b` has: 0 = too few bytes to tell (8 are needed), -1 = this is no bus frame,
 * or one longer than this link may send: close it. */
int64_t cluster_frame_size(const struct cluster *, cluster_link_id, struct bytes b);

/* Whether the link belongs to a node: one that was accepted does once a known node has sent something by it. */
bool cluster_link_known(const struct cluster *, cluster_link_id);
/* The ID of the node that an outgoing link is meant for, or NULL if that is not known yet, as after CLUSTER MEET. */
const char *cluster_link_target(const struct cluster *, cluster_link_id);
/* Whether the peer of an outgoing link accepts bulk frames on a second connection. Its first answer says so. */
enum cluster_bulk { CLUSTER_BULK_UNKNOWN, CLUSTER_BULK_SHARES_LINK, CLUSTER_BULK_SEPARATE };
enum cluster_bulk cluster_link_bulk(const struct cluster *, cluster_link_id);

/* ---- routing ---- */

enum cluster_route {
    CLUSTER_ROUTE_SERVE,
    CLUSTER_ROUTE_COUNT_KEYS,  /* ask again with `keys` and `missing` filled in and counted = true */
    CLUSTER_ROUTE_MOVED,       /* ret: slot, node */
    CLUSTER_ROUTE_ASK,
    CLUSTER_ROUTE_TRYAGAIN,    /* ret->text is the whole error */
    CLUSTER_ROUTE_DOWN,
    CLUSTER_ROUTE_CROSSSLOT,
    CLUSTER_ROUTE_HOLD,        /* the slot is changing hands: wait, then ask again (see migration.h) */
};

struct cluster_query {
    int slot;           /* of all keys; -1 = no keys (served), -2 = keys of several slots */
    int first_slot;     /* of several: that of the first key */
    bool write;         /* the command, or one of the transaction, writes (or may replicate) */
    bool readonly;      /* the client said READONLY */
    bool asking;        /* the client said ASKING, or the command has that flag (RESTORE-ASKING) */
    bool migrate;       /* the command is MIGRATE */
    bool shard_pubsub;  /* SPUBLISH, SSUBSCRIBE, SUNSUBSCRIBE: the "key" is a channel */
    bool counted;
    bool slot_has_keys; /* set together with `counted` */
    unsigned keys;      /* different keys */
    unsigned missing;   /* of them, how many are not there */
};

struct cluster_redirect {
    int slot;
    const struct cluster_node *node; /* MOVED, ASK: where to */
    const char *text;                /* TRYAGAIN, DOWN, CROSSSLOT: "CLUSTERDOWN Hash slot not served" */
};

enum cluster_route cluster_route(const struct cluster *, const struct cluster_query *, struct cluster_redirect *ret);

/* Whether the current keys of a slot are on this master. The last two values describe a migration key by key. A slot
 * that has been granted to another node, and any slot of a master that may have been replaced, is not held. */
enum cluster_holding { CLUSTER_HOLDS_NOTHING, CLUSTER_HOLDS_ALL, CLUSTER_HOLDS_MIGRATING, CLUSTER_HOLDS_IMPORTING };
enum cluster_holding cluster_holding(const struct cluster *, unsigned slot);

/* The fast way: slots for which any command may be executed here without further questions (ours, not moving, cluster
 * up). 2048 bytes, valid as long as the cluster, content changes with steps only. Slot n = bit n % 8 of byte n / 8. */
const uint8_t *cluster_served(const struct cluster *);
static inline bool cluster_serves(const uint8_t *served, unsigned slot)
{
    return served[slot >> 3] >> (slot & 7) & 1;
}

/* Writes "MOVED 42 host:port" or "ASK 42 host:port", with the endpoint of cluster-preferred-endpoint-type. */
void cluster_write_redirect(const struct cluster *, enum cluster_route, const struct cluster_redirect *, bool tls,
                            struct buf *);

/* A master that was started again and has not yet heard its replicas, which may have more than it: serves nothing
 * (cluster_route says DOWN), and must not give its data to replicas (answer PSYNC with -LOADING). */
bool cluster_holds_back(const struct cluster *);
/* ... because they have more, or have not answered yet: what it holds is not what its slots hold. */
bool cluster_awaits_data(const struct cluster *);
bool cluster_started_below_floor(const struct cluster *); /* This master restarted without its shard's last import. */
const char *cluster_force_refusal(const struct cluster *); /* why REPLICATION FORCE must not run here, or NULL */
msec_t cluster_resumes_in_ms(const struct cluster *); /* by strong-resume-after; -1 if this node is not waiting */
/* Returns true while a node of this shard may still answer a PING that was sent after `since`. */
bool cluster_force_awaits_answers(const struct cluster *, msec_t since);
/* struct cluster_repl's lineage for what repl_lineage says: an id of replication, "" or NULL. */
uint64_t cluster_lineage(const char *replid);
/* When a pause is over: may the replies to what was executed before it be sent? False: somebody else may have been
 * given our place while we were away. */
bool cluster_may_answer(const struct cluster *);
/* Like cluster_ok, but false on a master without a term, which does not know yet which slots it will have. */
bool cluster_may_coordinate(const struct cluster *);
/* Another node has this shard's slots. That also holds for a promoted replica until the ownership map names it. */
bool cluster_has_other_master(const struct cluster *);

/* ---- queries ---- */

bool cluster_ok(const struct cluster *); /* cluster_state */
bool cluster_is_replica(const struct cluster *);
/* One word for the problem of this master if a replica is ready to replace it for that; otherwise NULL. */
const char *cluster_handover_reason(const struct cluster *);
/* A replica is about to replace this master because of its script, which therefore must not finish. */
bool cluster_suspends_script(const struct cluster *);
/* Why this replica will not replace its unreachable master, however long an operator waits; or NULL. */
const char *cluster_failover_refusal(const struct cluster *);
/* Whether a node without support, which may be this one, keeps the cluster from having a map. */
bool cluster_map_is_blocked(const struct cluster *);
uint64_t cluster_map_version(const struct cluster *);   /* of the ownership map; 0 if none is in use */
uint64_t cluster_floor_history(const struct cluster *); /* in which this shard's floor counts; 0 if it has none */
const char *cluster_myid(const struct cluster *);
const char *cluster_myshardid(const struct cluster *);
uint64_t cluster_failure_reports(const struct cluster *, const struct cluster_node *);

enum cluster_node_flags {
    CLUSTER_NODE_MASTER = 1,
    CLUSTER_NODE_REPLICA = 2,
    CLUSTER_NODE_PFAIL = 4,
    CLUSTER_NODE_FAIL = 8,
    CLUSTER_NODE_MYSELF = 16,
    CLUSTER_NODE_HANDSHAKE = 32,
    CLUSTER_NODE_NOADDR = 64,
    CLUSTER_NODE_MEET = 128,
    CLUSTER_NODE_MIGRATE_TO = 256,
    CLUSTER_NODE_NOFAILOVER = 512,
    CLUSTER_NODE_EXTENSIONS = 1024,
};

/* A node as texts and numbers, for CLUSTER SLOTS, SHARDS, REPLICAS. Pointers are good until the next step. */
struct cluster_node_view {
    const char *name, *shard, *ip, *hostname, *human_nodename, *zone;
    uint16_t port, tls_port, bus_port;
    unsigned flags;
    const struct cluster_node *master; /* of a replica; NULL = unknown */
    const struct cluster_node *replaces; /* its former master, until its takeover is committed; or NULL */
    unsigned slots;                    /* how many it owns */
    unsigned replicas;                 /* how many it has */
    int64_t offset;                    /* replication offset, as it last said */
    uint64_t config_epoch;
    uint64_t messages_sent, messages_received; /* of PUBLISH, on the current links to and from it */
    bool connected;
    bool needs_successor;              /* a master in strong mode that is alive but cannot serve */
    bool seat;                         /* it votes although it has no slots */
    bool is_ouro;                      /* false for other servers, and until it has spoken */
    uint8_t protocol;                  /* of another node (common/protocol.h) */
    enum cluster_voter voter;          /* its cluster-voter, as last announced */
};
void cluster_view(const struct cluster *, const struct cluster_node *, struct cluster_node_view *ret);

/* What it told last, and when (monotonic ms). 0: nothing, since it is another server or has just come. */
msec_t cluster_figures(const struct cluster *, const struct cluster_node *, struct cluster_figures *ret);

/* Returns the IP address and client port of another running process with this node's ID, or NULL. */
const char *cluster_twin(const struct cluster *, const struct cluster_node *, int *ret_port);

const struct cluster_node *cluster_myself(const struct cluster *);
const struct cluster_node *cluster_find(const struct cluster *, struct bytes name); /* whole name; NULL = unknown */
size_t cluster_size(const struct cluster *);                           /* nodes, handshakes included */
const struct cluster_node *cluster_at(const struct cluster *, size_t); /* [0, size), myself is somewhere */
/* The i-th replica of a master by name: all nodes have them in the same order. NULL: there are fewer. */
const struct cluster_node *cluster_replica(const struct cluster *, const struct cluster_node *master, size_t i);

const struct cluster_node *cluster_owner(const struct cluster *, unsigned slot);        /* NULL = nobody */
const struct cluster_node *cluster_migrating_to(const struct cluster *, unsigned slot); /* NULL = it is not */
const struct cluster_node *cluster_importing_from(const struct cluster *, unsigned slot);
unsigned cluster_next_move(const struct cluster *, unsigned slot); /* from this one on; CLUSTER_SLOTS: none */
/* Whether this SETSLOT would succeed and affects the slots or migrations of this master, so its replicas must know. */
bool cluster_setslot_changes_shard(const struct cluster *, const struct cluster_command *);
bool cluster_hands_over(const struct cluster *); /* this master has paused writes for a replica's CLUSTER FAILOVER */
/* This node became a replica through a planned handover, in which its successor got all of its writes. */
bool cluster_has_handed_over(const struct cluster *);
/* The i-th replica that could take over from this master, or NULL. Ouro nodes, which accept NOMINATED, come first.
 * `has_bad_disk` selects the replicas that would reject writes, or the others. */
const struct cluster_node *cluster_successor(const struct cluster *, size_t i, bool has_bad_disk, bool *ret_is_ouro);
const char *cluster_handover_obstacle(const struct cluster *); /* why no replica can take over now, or NULL */
/* The run of slots of one owner that begins at `first` (or behind, over slots of nobody). False: none is left. */
bool cluster_next_range(const struct cluster *, int first, struct cluster_range *ret,
                        const struct cluster_node **ret_owner);

/* host and port as clients are to be told (preferred endpoint type); host is NULL when it is unknown to them. */
const char *cluster_endpoint(const struct cluster *, const struct cluster_node *);
uint16_t cluster_client_port(const struct cluster *, const struct cluster_node *, bool tls);

/* A link for CLUSTER LINKS; the driver adds the sizes of its buffers. */
struct cluster_link_view {
    cluster_link_id id;
    msec_t created_wall;
};
/* The link to (we opened it) or from a node. False: there is none. */
bool cluster_link_view(const struct cluster *, const struct cluster_node *, bool to, struct cluster_link_view *ret);
/* For DEBUG CLUSTERLINK KILL: the link to (we opened it) or from a node; 0 = there is none. The driver closes the
 * connection and gives LINK_DOWN. */
cluster_link_id cluster_link_of(const struct cluster *, const struct cluster_node *, bool to);
/* False if the link may belong to a clone with that node's ID. */
bool cluster_link_speaks_for(const struct cluster *, cluster_link_id, const struct cluster_node *);
void cluster_debug_drop(struct cluster *, int message_type); /* DEBUG DROP-CLUSTER-PACKET-FILTER; -1 = none */
void cluster_debug_close(struct cluster *, bool); /* DEBUG CLOSE-CLUSTER-LINK-ON-PACKET-DROP */

struct cluster_pulse {
    unsigned slots, moving, down; /* slots of this node, that migrate or are imported; nodes in PFAIL or FAIL */
    uint64_t messages;            /* sent and received since the start */
};
void cluster_pulse(const struct cluster *, struct cluster_pulse *ret_pulse); /* each second */

/* The text of CLUSTER NODES for a client with TLS, or without; and one line of it, without LF. */
void cluster_write_nodes(const struct cluster *, bool tls, struct buf *);
void cluster_write_node(const struct cluster *, const struct cluster_node *, bool tls, struct buf *);
void cluster_info(const struct cluster *, struct stat_out *); /* the statistics of CLUSTER INFO */

/* Lists the witnesses of a node's shard in strong mode, as that node knows them. Each is given by cluster_id_prefix,
 * or is 0 if the node cannot identify it. Returns their number, or -1 if a node in strong mode does not tell. */
int cluster_witnesses(const struct cluster *, const struct cluster_node *, uint64_t ret[CLUSTER_WITNESSES]);
uint64_t cluster_id_prefix(const char *name); /* the first 16 digits of a node ID */
struct witness *cluster_witness(struct cluster *); /* for the driver to restore and save */
