/* Clients: one struct per connection that speaks RESP. server/ and the administrative commands see the struct; data
 * commands know the name only.
 *
 * A client lives until the end of the turn in which its connection went (client.c frees it then). Whoever keeps a
 * pointer beyond a turn keeps the id instead and asks client_by_id. State that few clients have (transaction,
 * subscriptions, block, tracking) is allocated by its part on first use and hangs off here; a plain client stays small
 * (ceiling in a test). */
#pragma once

#include "common/memory/blob.h"
#include "common/buf.h"
#include "common/bytes.h"
#include "common/clock.h"
#include "common/list.h"
#include "common/resp/parse.h"
#include "server/base/command.h"
#include "server/io.h"
#include "server/base/kept.h"
#include "server/base/recent.h"
#include "server/clients/client_kind.h"
#include "server/clients/usage.h"
#include "server/keyspace/keyspace.h"

struct acl_user;
struct node;
struct clients;
struct transaction; /* multi.c */
struct watches;     /* watch.c */
struct subscriptions; /* pubsub.c */
struct wait;        /* wait.h */
struct client_tracking; /* tracking.c */
struct call;

enum client_flags {
    CLIENT_MULTI = 1 << 0,
    CLIENT_DIRECT = 1 << 1,      /* Its request takes the gateway's direct path, so slots are not checked. */
    CLIENT_MUST_PROVE = 1 << 2,  /* Protected mode denies it, unless it proves the cluster secret. */
    CLIENT_BLOCKED = 1 << 3,     /* its command is suspended (wait.h) */
    CLIENT_CLOSE_ASAP = 1 << 4,  /* conn_close was asked; runs nothing more */
    CLIENT_CLOSE_AFTER = 1 << 5, /* closes after its output; runs nothing more */
    CLIENT_UNIX = 1 << 6,
    CLIENT_MONITOR = 1 << 7,
    CLIENT_MUTED = 1 << 8,       /* The reply to the current request is dropped; see `reply_mode`. */
    CLIENT_MOVED_SLOT = 1 << 9,  /* Its MIGRATE has moved a whole slot, and it has sent no SETSLOT since. */
    CLIENT_REPLICA_PORT = 1 << 10, /* It came through gateway-replica-port, or stands in for such a client. */
    CLIENT_READONLY = 1 << 11,
    CLIENT_ASKING = 1 << 12,
    CLIENT_NO_EVICT = 1 << 13,
    CLIENT_NO_TOUCH = 1 << 14,
    CLIENT_TRACKING = 1 << 15,
    CLIENT_AUTHENTICATED = 1 << 16,
    CLIENT_FORWARDING = 1 << 17, /* a gateway session, or a gateway client that awaits forwarded replies */
    CLIENT_BACKED_UP = 1 << 18,  /* It may have to read replies before its next request runs (backpressure.h). */
    CLIENT_PUBSUB = 1 << 19,     /* has subscriptions */
    CLIENT_HELD = 1 << 20,       /* it waits (wait.h): its input stays in `query` */
    CLIENT_PROTECTED = 1 << 21,  /* executing right now; a close is deferred to the end of the command */
    CLIENT_TRACKING_BROKEN = 1 << 23, /* its redirection target is gone */
    CLIENT_STASHING = 1 << 24,   /* this run stashed a request of it: those behind must follow (stash_mark) */
    CLIENT_REPLICATION = 1 << 25, /* the replication machine knows its id: hears when it goes */
    CLIENT_LEFT_GATEWAY = 1 << 27, /* It came through the gateway port, and has asked for the replication stream. */
    CLIENT_RESTRICTED = 1 << 28, /* its user may not do everything: gates ask */
    CLIENT_DEBUGS = 1 << 29,     /* SCRIPT DEBUG: its next script is debugged (debugging.h) */
    CLIENT_DEBUGS_SYNC = 1 << 30, /* ... in this process */
};

/* What it said by CLIENT CAPA that it understands. RESET does not take it back: it is about the program. */
enum client_capability {
    CAPABLE_OF_REDIRECT = 1 << 0, /* a replica answers -REDIRECT host:port instead of serving old data or refusing */
    CAPABLE_OF_SCRIPT_REDIRECT = 1 << 1, /* that includes scripts, because the master changed after it had connected */
};

struct client {
    uint64_t id;
    const struct client_kind *kind;
    struct conn *conn; /* or NULL. Outside this directory, only the input path and the drivers of links may use it. */
    struct node *node;
    struct db *db;
    unsigned flags;    /* enum client_flags */
    uint8_t resp;      /* 2 or 3 */
    uint8_t capabilities; /* enum client_capability */
    uint16_t library;     /* what it is counted as: libraries.h */
    const struct command_entry *last_cmd; /* or NULL */
    msec_t created, last_active; /* monotonic ms */
    struct buf query;  /* bytes of a frame that was cut, or held input; none while idle */
    struct resp_parser parser;
    char *name;        /* CLIENT SETNAME or NULL */
    char *lib_name, *lib_ver; /* CLIENT SETINFO or NULL */
    struct list_node all;    /* in clients, oldest first */
    struct acl_user *user;   /* who it is logged in as (acl.h) */
    struct transaction *multi;
    struct watches *watches;
    struct subscriptions *subs;
    struct wait *wait; /* NULL unless CLIENT_HELD */
    struct client_tracking *tracking;
    uint64_t soft_limit_since; /* monotonic ms; 0: below the soft output limit */
    size_t running_bytes;      /* bytes of the request that runs now (qbuf of CLIENT LIST) */
    uint64_t memory_counted : 62; /* what this client adds to one of the sums in clients_stats */
    uint64_t memory_sum : 2;      /* which one; see client_count_memory */
    uint64_t commands, bytes_in; /* `commands` counts its requests; see client_commands_run */
    int64_t write_offset;      /* of the replication stream after its last write, for WAIT */
    msec_t awaits_expiry_since; /* Unix time; nonzero while its request waits because of GATE_EXPIRY */
    uint32_t gathered;         /* its requests in dispatch's queue */
    bool unparsed;             /* `query` holds bytes that wait for a run, or for the release of the client */
    bool query_pinned;         /* gathered requests point into `query` */
    bool in_later : 1;         /* on clients_later, by `later` */
    bool knows_databases : 1;  /* it has selected one, or asked how many a cluster has */
    bool input_paused : 1;     /* see client_pause_input */
    bool cluster_cli : 1;      /* it began like redis-cli --cluster (slot_classic.h) */
    bool job_refused : 1;      /* a migration job that its MIGRATE started could not begin */
    bool behind : 1;           /* see client_set_behind */
    bool oversized : 1;        /* It was closed for the size of its buffers. */
    bool overran : 1;          /* It has exceeded its time budget before. */
    uint8_t surveyed_at : 3;   /* `commands` at its last CLUSTER NODES, if that was one of its first; otherwise 0 */
    uint8_t reply_mode : 2;    /* enum client_reply_mode */
    uint8_t replies_from : 3;  /* in SKIP mode: `commands`, modulo 8, of the next request that gets a reply */
    size_t query_used;         /* bytes of `query` that are parsed; they stay at least while it is pinned */
    struct list_node later;
    size_t stash_memory;       /* bytes */
    struct writer_buf *pushes; /* for client_push_writer while it runs; NULL: none. If scripted: its replies */
    struct kept *stash_first; /* requests that came while it was held */
    struct kept *stash_mark;  /* the last that this run stashed: they go before what is in the stash */
    uint32_t spent, spent_in;  /* clock ticks that its requests took, and in which iteration (dispatch_budget.c) */
    uint32_t peak_period;      /* in which its output's peak began anew last: see clients_set_peak_period */
    uint32_t blocked_ns;       /* what its command took until it waited */
    int64_t commands_offset;   /* the commands inside of its EXECs and scripts, minus its refused and queued requests */
    struct client_usage usage;
};

/* ---- the set of all clients ---- */
struct clients_stats {
    uint64_t total, rejected, evicted, output_limit_closed, query_limit_closed;
    usec_t tls_told_until; /* monotonic: the log has a line about TLS clients on the plain port */
    size_t memory_normal, memory_replicas; /* bytes */
    size_t memory_closing; /* of closed clients, until they are freed, which waits for a pending receive */
    size_t memory_kept;    /* memory_normal when nobody else could be evicted; 0: it was below the limit */
    struct recent_peak input_peak, output_peak; /* the largest buffers of any client, in bytes */
};
uint64_t clients_count(const struct clients *);   /* connected, replicas not counted */
uint64_t clients_connections(const struct clients *); /* with replicas and our master: what maxclients is about */
struct clients_stats *clients_stats(struct clients *);
struct libraries *clients_libraries(struct clients *);
struct list *clients_list(struct clients *);      /* of struct client by `all` */
struct client *client_by_id(struct clients *, uint64_t id); /* NULL */
/* Timeouts, limits. Called `hz` times a second, it schedules a visit of each client about once a second: idle ones cost
 * next to nothing, however many they are. */
void clients_cron(struct clients *, msec_t now, int hz);
bool clients_visit(struct clients *, msec_t now); /* makes a few of those visits; true if more are due */
static inline size_t clients_cron_share(size_t clients, int hz) /* clients that one call looks at */
{
    enum { AT_LEAST = 50 };
    size_t n = (clients + (size_t)hz - 1) / (size_t)hz;
    n = n < AT_LEAST ? AT_LEAST : n;
    return n < clients ? n : clients;
}
/* rbp of CLIENT LIST is the peak of about the last `ms`; INT64_MAX: for ever. */
#define CLIENTS_PEAK_PERIOD 5000
void clients_set_peak_period(struct clients *, msec_t ms);

/* ---- kinds ---- */
static inline bool client_is_master(const struct client *c)
{
    return c->kind->gates == CLIENT_GATES_NONE;
}

static inline bool client_is_replica(const struct client *c)
{
    return c->kind->is_replica;
}

static inline bool client_is_import(const struct client *c)
{
    return c->kind->gates == CLIENT_GATES_IMPORT;
}

/* A client of the gateway port, or a session that stands in for one. */
static inline bool client_is_gateway(const struct client *c)
{
    return c->kind->gates == CLIENT_GATES_GATEWAY;
}

static inline bool client_is_session(const struct client *c)
{
    return c->kind->transport != NULL;
}

/* The state that belongs to the client's kind. It starts zeroed. */
static inline void *client_extra(const struct client *c)
{
    return (void *)(c + 1);
}

/* ---- the peer; these also work for a client without a connection ---- */
const char *client_peer_name(const struct client *); /* as conn_peer_name, or "" */
const char *client_local_name(const struct client *);
bool client_is_loopback(const struct client *);
bool client_has_peer(const struct client *);  /* false in scripts and the append-only file, and after a disconnect */
bool client_stays_open(const struct client *); /* A reply that is written in a later iteration can still be sent. */
bool client_writes_to(const struct client *, const struct conn *);
static inline bool client_is_secure(const struct client *c)
{
    return c->conn && conn_is_secure(c->conn);
}

/* ---- one client ---- */
/* Where replies to it go now; muted clients: the null writer. */
struct writer *client_writer(struct client *);
/* For messages that are not replies (publish, invalidation): goes out even when replies are off; to the client that
 * runs now it goes behind its reply. */
struct writer *client_push_writer(struct client *);
void client_flush_pushes(struct client *); /* what waits for its reply goes out now; only before the reply begins */
/* In strong mode, all output waits for the commit and the lease (io.h). Output that reveals no data may be exempted:
 * call client_output_bytes, write, and pass that mark to client_exempt_output, which returns false if the output has
 * to wait nevertheless. */
bool client_exempt_output(struct client *, size_t mark);
void client_withhold_output(struct client *, bool on);             /* see conn_withhold_output */
void client_note_unanswered(struct client *);                      /* see conn_note_unanswered */
size_t client_output_bytes(const struct client *);                 /* that are queued and not sent yet */
size_t client_output_since(const struct client *, const char *at); /* see conn_out_since */
void client_error_now(struct client *, struct bytes text); /* an exempt error reply */
void client_close(struct client *);             /* now, output dropped; safe for the client that runs */
void client_close_after_reply(struct client *);
void client_reset(struct client *);             /* RESET: back to the state of a new connection, still connected */
bool client_is_closing(const struct client *);
/* Keeps a request of the queue for when the client is released, before those that were not gathered yet. */
void client_stash(struct client *, struct kept *take);
/* CLIENT REPLY. OFF and ON apply at once, and SKIP applies to the next request. */
enum client_reply_mode { CLIENT_REPLIES_ON, CLIENT_REPLIES_OFF, CLIENT_REPLIES_SKIP };
void client_set_reply_mode(struct client *, enum client_reply_mode);
static inline bool client_skips_one_reply(const struct client *c)
{
    return (c->flags & CLIENT_MUTED) && c->reply_mode == CLIENT_REPLIES_SKIP;
}
void client_end_of_request(struct client *); /* CLIENT REPLY SKIP, deferred close, output limit */
/* The same, when there is something to do; the output's limit is looked at after the last request of a pipeline, and
 * now and then in between. */
static inline void client_request_ended(struct client *c)
{
    enum { OUTPUT_CHECK_EVERY = 16 };
    if ((c->flags & (CLIENT_CLOSE_AFTER | CLIENT_FORWARDING)) || c->reply_mode || c->pushes || c->tracking ||
        c->gathered == 0 || c->commands % OUTPUT_CHECK_EVERY == 0)
        client_end_of_request(c);
}
/* Its command, which waited, ends without being run again: counts in statistics. `request`: for SLOWLOG, or NULL. */
void client_count_waited(struct client *, const struct command_entry *, const struct kept *request, bool failed);
int client_set_name(struct client *, struct bytes name); /* -EINVAL: contains spaces or special characters */
bool client_text_ok(struct bytes);              /* no spaces, newlines, special characters: SETNAME, SETINFO */
int client_class(const struct client *);        /* CLIENT_CLASS_* of options.h */
size_t client_memory(const struct client *);    /* tot-mem */
uint64_t client_commands_run(const struct client *); /* tot-cmds: commands that have ended, including nested ones */
uint64_t client_bytes_sent(const struct client *);   /* tot-net-out */
size_t client_query_bytes(const struct client *);
void client_check_output_limit(struct client *); /* after output was added outside of its own command */
/* The size of the largest reply that its output limit and maxmemory-clients allow, or BUF_IF_ANY. */
size_t client_reply_max(const struct client *);
void client_close_oversized(struct client *, size_t bytes); /* for a reply that is too large to be queued */
void client_count_memory(struct client *);       /* brings clients_stats' memory up to date for this client */
void client_uncount_memory(struct client *);     /* removes this client from those sums */
void client_note_buffers(struct client *, msec_t now); /* offers their sizes to the peaks in clients_stats */
void client_memory_changed(struct client *);     /* the same, if maxmemory-clients needs it at once */
/* RESP2 with channels or patterns: only those may be changed, and PING answers like a message. */
bool client_in_subscriber_mode(const struct client *);
/* Whether a replica sends a command with these flags (enum command_flags) to its master, instead of serving it. */
static inline bool client_wants_master(const struct client *c, unsigned command_flags)
{
    const unsigned elsewhere = c->flags & CLIENT_READONLY ? CMD_WRITE : CMD_WRITE | CMD_READ;
    return (c->capabilities & CAPABLE_OF_REDIRECT) && (command_flags & elsewhere);
}
/* How an event calls it: by its name, or else by its address without the port. NULL: the server itself. */
#define CLIENT_WHO_MAX 80
const char *client_who(const struct client *, char dst[static CLIENT_WHO_MAX]);
/* An event: it is closed, since its buffers have so many bytes. `limit`: the directive that forbids it. */
void client_note_killed(const struct client *, const char *limit, uint64_t bytes);
/* One line of CLIENT LIST / INFO, without a newline. */
void client_describe(struct client *, struct buf *);
void client_describe_for_log(struct client *, struct buf *); /* the same, subject to hide-user-data-from-log */
#define CLIENT_LETTERS 24
void client_flag_letters(const struct client *, char ret_letters[static CLIENT_LETTERS]); /* flags= in that line */
/* Only the client that runs now has a call: NULL otherwise. */
