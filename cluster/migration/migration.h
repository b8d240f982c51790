/* Atomic slot migration: the part of the cluster machine that moves whole slots from one master to another. The
 * protocol and the reasons for it are in docs/protocols/slot-migration.md.
 *
 * The machine owns the job table, parses and composes every CLUSTER SYNCSLOTS message, keeps the timeouts and changes
 * the ownership of slots. The driver owns the connections, copies the keys and holds the clients. It passes events to
 * cluster_step as CLUSTER_MIGRATION events, and performs the CLUSTER_MIGRATE actions in order with all others.
 *
 *   source driver        source machine             target machine           target driver
 *   START          ->    CONNECT
 *   CONNECTED      ->    SEND ESTABLISH       ->    (reply: OK)              ESTABLISH binds the client to the job
 *   REPLY          ->    SEND CAPA, ACK; COPY       REPLICATE ESTABLISH      applies commands to the hidden slots
 *   COPIED         ->    SEND SNAPSHOT-EOF    ->    SYNC, PERSIST         -> SYNCED, PERSISTED
 *                        SYNC                 <-    SEND REQUEST-PAUSE
 *   SYNCED         ->    DRAIN
 *   DRAINED        ->    HOLDS; SEND PAUSED   ->    SYNC                  -> SYNCED
 *                        HOLDS                <-    SEND REQUEST-FAILOVER
 *                        SEND FAILOVER-GRANTED ->   commits the move (ownership/handoff.c)
 *                        HOLDS, CLOSE, ENDED  <-    HOLDS, SEND FINISH, CLOSE, ENDED
 *
 * Keys are deleted by the ordinary CLUSTER_DROP_SLOT_KEYS action: on the source after a success, and on the target
 * before an import and after a failure. Classic imports are saved in nodes.conf (migration_file.c). The
 * machine waits for CLUSTER_SAVED where it must, so migration links need not be held back during a save. The
 * append-only file and snapshots need no record of a job. They contain the imported keys like any others, and a master
 * that starts with keys of slots that it does not own deletes them.
 *
 * Events for a job that has ended or is unknown are ignored. Bytes in events are borrowed for the step. */
#pragma once

#include "cluster/cluster.h"

/* A job's number on this node. It is never 0 and never reused. */
typedef uint64_t migration_id;

/* ---- events ---- */

enum migration_event_kind {
    /* CLUSTER MIGRATESLOTS: argv holds the arguments after that word. Either all groups start or none does.
     * The answer is actions->reply, and each new job has a CONNECT action. */
    MIGRATION_START,
    /* Moves `slot`, which CLUSTER SETSLOT MIGRATING has just opened, with a job. Give it before any other command
     * runs, and only if the slot was not open before. The answer is actions->reply; after an error, or after the job
     * has failed, the slot is still open and its keys can be moved with MIGRATE. While the job runs, no ASK is sent.
     * SETSLOT STABLE cancels it. Otherwise SETSLOT is refused for the slots of any job. */
    MIGRATION_START_CLASSIC,
    /* CLUSTER CANCELSLOTMIGRATIONS, or one export if `job` is not 0. A job that has granted its slots cannot be
     * canceled and continues. The answer is actions->reply. */
    MIGRATION_CANCEL,
    /* CLUSTER SYNCSLOTS from a client that belongs to no job: argv holds the arguments after SYNCSLOTS. The answer is
     * actions->reply, and there is none (an empty text) for CAPA. If it was a valid ESTABLISH, an ACCEPT action names
     * the new job. Set `slots_with_keys`. */
    MIGRATION_REQUEST,
    /* CLUSTER SYNCSLOTS in the replication stream of this node's master, with argv as above. It has no answer. Give
     * it before the offset of the command is acknowledged. Skip such commands while loading an append-only file. */
    MIGRATION_FROM_MASTER,
    /* CLUSTER SYNCSLOTS on the link of `job`, in either role, with argv as above. It has no answer. On the target,
     * all commands that precede it on the link must have been applied and propagated. */
    MIGRATION_MESSAGE,
    MIGRATION_AUTHENTICATING, /* optional: the link is connected and the driver has sent AUTH */
    MIGRATION_CONNECTED,      /* the link is connected, and authenticated if that is necessary */
    MIGRATION_REPLY,          /* `text` is the line that answers ESTABLISH, with its '+' or '-' and without CRLF */
    MIGRATION_COPIED,         /* every key is queued on the link, and database 0 is selected on it */
    MIGRATION_DRAINED,        /* answers DRAIN; `text` has the IDs of ended transactions (tx_export_ended) */
    MIGRATION_LOCKED,         /* DRAIN is waiting for a transaction across shards. Once a second is enough. */
    MIGRATION_HEARD,          /* target: data has arrived on the link. Once a second is enough. */
    /* The link has ended or could not be opened, or the driver cannot continue (a command failed, memory is short,
     * the data was flushed, a key is outside the job). `text` is the job's message; if it is empty, the message says
     * that the connection was lost. The machine answers with CLOSE. A job that is past its point of no return still
     * continues without the link. */
    MIGRATION_FAILED,
    MIGRATION_SYNCED,         /* answers SYNC: `ticket`, which also answers all lower tickets */
    MIGRATION_SYNCING,        /* A replica has come closer to what the SYNC of `job` waits for. */
    MIGRATION_PERSISTED,      /* answers PERSIST: its `job` */
    MIGRATION_REPLICA_ONLINE, /* a replica has finished a full or partial sync: the machine repeats its REPLICATEs */
};

struct migration_event {
    enum migration_event_kind kind;
    migration_id job;
    const struct bytes *argv;
    size_t argc;
    struct bytes text;
    unsigned slot;
    uint64_t ticket;
    /* REQUEST: a bitmap like cluster_served. Only the bits of slots that SETSLOT IMPORTING has opened are read. */
    const uint8_t *slots_with_keys;
};

/* ---- actions ---- */

enum migration_action_kind {
    MIGRATION_CONNECT, /* connect to ip:port (TLS if tls-replication), send AUTH if masterauth is set */
    /* The client whose REQUEST this step handles is now the link of `job`. After the +OK it gets no more replies. Its
     * commands bypass routing and may touch only keys of the job's slots. They are propagated like ordinary writes,
     * and they must neither expire nor evict keys. At SNAPSHOT-EOF it selects database 0. */
    MIGRATION_ACCEPT,
    MIGRATION_SEND, /* queue argv (a whole command) on the link, behind all data and writes that are queued so far */
    /* Start copying the keys of the job's slots, and forward every later write to them until CLOSE. */
    MIGRATION_COPY,
    /* Give DRAINED once little enough is unsent (slot-migration-max-failover-repl-bytes), at a moment when no script
     * or transaction is running and all effects of executed commands are queued on the link. */
    MIGRATION_DRAIN,
    /* Try once to write what is queued, close the link and stop copying. Nothing that arrives on it later may be
     * applied. It comes exactly once for each CONNECT or ACCEPT. */
    MIGRATION_CLOSE,
    /* Append argv (a whole command) to the replication stream, but not to the append-only file. Leave it out if an
     * attached replica would not understand it (Redis, Valkey, or an Ouro release without atomic migration). */
    MIGRATION_REPLICATE,
    /* Request acknowledgments, and give SYNCED with `ticket` once the shard has everything that was propagated so
     * far. That means that every replica that could be elected has acknowledged the offset, and that the append-only
     * file has it as far as appendfsync promises. Without replicas, answer in the same event loop iteration. */
    MIGRATION_SYNC,
    /* Give PERSISTED once the imported keys would survive a power failure, or FAILED if they cannot be saved. If `job`
     * is 0, nothing waits: take a snapshot soon, and do not answer. */
    MIGRATION_PERSIST,
    /* The import of `slot`, which SETSLOT has opened, is complete. Save its keys now if that is cheap. `job` is 0. */
    MIGRATION_SAVE_SLOT,
    MIGRATION_OPENED, /* `slot` is importing without a command, which the replicas must learn. `job` is 0. */
    /* The held slots or migration_hidden have changed: route the held clients again. `job` is 0. */
    MIGRATION_HOLDS,
    MIGRATION_ENDED, /* the job has reached success, failed or cancelled */
};

struct migration_action {
    enum migration_action_kind kind;
    migration_id job;
    const struct bytes *argv;
    size_t argc;
    const char *ip;
    uint16_t port;
    unsigned slot;
    uint64_t ticket;
};

/* ---- slots ----
 *
 * During the handoff, the source holds the job's slots, and they are not in cluster_served. cluster_route returns
 * CLUSTER_ROUTE_HOLD for writes to them and, once they have been granted, for reads too. Such a command waits for the
 * next HOLDS or CLUSTER_SLOTS_CHANGED and is routed again. Nothing is forwarded after PAUSED, so the driver must also
 * hold FLUSHALL and must not serve blocked clients from these slots. Their keys may still expire or be evicted. */

/* Slots that are being imported, on the target and on its replicas. Clients are redirected, and KEYS, SCAN, DBSIZE,
 * RANDOMKEY, expiry and eviction must skip their keys. Like cluster_served, the bitmap lives as long as the machine
 * and changes only during steps. */
const uint8_t *migration_hidden(const struct cluster *);
/* Whether SETSLOT MIGRATING has opened this slot between two shards in strong mode. MIGRATE must then start a job
 * instead of moving single keys, and clients get no ASK while the slot has keys here. */
bool migration_moves_whole(const struct cluster *, unsigned slot);
/* This node is the master, and no replica will replace it because of the data that it started with. */
bool migration_may_restore(const struct cluster *);

/* How this node protects its data: an enum cluster_persistence, and a flag for strong mode. */
enum { CLUSTER_PROTECTION_PERSISTENCE = 7, CLUSTER_PROTECTION_STRONG = 8 };
unsigned cluster_protection(const struct cluster *);

/* ---- jobs ---- */

enum migration_state {
    /* source */
    MIGRATION_STATE_CONNECTING,
    MIGRATION_STATE_AUTHENTICATING, /* "reading-auth-response" */
    MIGRATION_STATE_ESTABLISHING,   /* "reading-establish-response" */
    MIGRATION_STATE_SNAPSHOTTING,
    MIGRATION_STATE_REPLICATING,
    MIGRATION_STATE_WAITING_TO_PAUSE,
    MIGRATION_STATE_PAUSED,  /* "failover-paused" */
    MIGRATION_STATE_GRANTED, /* "failover-granted" */
    /* target */
    MIGRATION_STATE_WAITING_FOR_ACK,
    MIGRATION_STATE_RECEIVING, /* "receiving-snapshot" */
    MIGRATION_STATE_WAITING_FOR_PAUSED,
    MIGRATION_STATE_REQUESTED,  /* "failover-requested" */
    MIGRATION_STATE_COMMITTING, /* "failover-granted": the masters are committing the move */
    MIGRATION_STATE_CLAIMING,   /* "failover-granted": without a map, the claim is being saved */
    /* either */
    MIGRATION_STATE_ON_MASTER, /* "occurring-on-primary": this node is a replica */
    MIGRATION_STATE_SUCCESS,
    MIGRATION_STATE_FAILED,
    MIGRATION_STATE_CANCELLED,
};

/* The name that CLUSTER GETSLOTMIGRATIONS shows. */
const char *migration_state_name(enum migration_state);

/* A job as CLUSTER GETSLOTMIGRATIONS shows it. The pointers are valid until the next step. */
struct migration_view {
    migration_id id;
    const char *name;                   /* 40 hex digits, the same on both sides */
    const char *source, *target;        /* node IDs; both are NULL on a replica */
    const char *message;                /* "" while all is well */
    const struct cluster_range *ranges; /* as given, never merged */
    size_t n_ranges;
    unsigned n_slots;
    enum migration_state state;
    bool exports;
    bool classic; /* started by CLUSTER SETSLOT */
    bool ended;
    bool overdue; /* the outcome has been unknown for so long that its slots return errors */
    bool ouro;                      /* the other side has sent CAPA ouro; never known before COPY */
    msec_t created, updated, acked; /* wall clock, ms since 1970 */
    msec_t paused_ms;               /* source: how long writes were held, once that is over */
};

/* The table has the running jobs and up to config.migration_log_max that have ended. Index 0 is the newest job. */
size_t migration_count(const struct cluster *);
void migration_at(const struct cluster *, size_t index, struct migration_view *ret);
/* Returns false if the job is not in the table. */
bool migration_find(const struct cluster *, migration_id, struct migration_view *ret);
/* The running job that moves this slot, or 0. */
migration_id migration_of_slot(const struct cluster *, unsigned slot);
size_t migration_running(const struct cluster *);
