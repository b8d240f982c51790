/* Functions of higher layers that the request path calls. drivers/, disk/ and memory/ implement them, so that
 * this directory includes none of their headers. They are direct calls because some run for every request. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

#include "common/bytes.h"
#include "common/clock.h"
#include "server/keyspace/keyspace.h"

struct aof;
struct buf;
struct call;
struct client;
struct cluster;
struct cluster_driver;
struct command_entry;
struct node;
struct replication;
struct strong_driver;

/* ---- checks before each request; these must be cheap ---- */
bool replication_is_replica(const struct replication *);
bool replication_is_read_only(const struct replication *); /* a replica; in strong mode, every replica */
bool replication_has_good_replicas(const struct replication *);
bool replication_is_stale(const struct replication *);  /* the link is down, and stale data must not be served */
bool replication_too_old(const struct replication *);   /* replica-max-staleness-ms */
/* Appends "REDIRECT host:port" with the master's address. Returns false on a master and in cluster mode. */
bool replication_redirect(const struct replication *, struct buf *);
bool replication_hands_over(const struct replication *); /* FAILOVER has demoted us, but its target has not accepted */
const struct cluster *cluster_driver_machine(const struct cluster_driver *);
const char *aof_obstacle(const struct aof *); /* the MISCONF error that blocks writes, or NULL */
/* Runs one slice of eviction if maxmemory requires it on this node. The rest continues in the background. */
enum evict_result node_evict(struct node *);
/* Evicts keys as if `bytes` had been allocated, so that the new value can take the place of the evicted ones. */
void node_evict_for(struct node *, size_t bytes);
/* Changes when the allocators have taken more memory. Until then, node_evict has no new work below maxmemory. */
uint64_t memory_growth_mark(void);

/* ---- strong mode, while GATE_STRONG is set ---- */
/* Returns true if a request should wait until dispatch_shard_changed. The first call starts the time limit. */
bool strong_delays(struct strong_driver *, bool writes);
bool strong_is_new_cluster_node(const struct strong_driver *); /* a master that has neither a shard nor slots yet */
void strong_write_error(const struct strong_driver *, struct buf *); /* for a request that touches data */

/* ---- the master's stream ---- */
/* Reports an executed request of this size. `quiet` marks PING and REPLCONF, which do not change the data set. */
void replication_ran(struct replication *, struct client *, size_t bytes, bool quiet);
void replication_pinged(struct replication *, struct bytes argument); /* call after replication_ran for a PING */
/* Counts stream bytes outside the request's frame: those before it, or parts of it received into another buffer. */
void replication_add_extra(struct replication *, size_t n);
size_t replication_take_extra(struct replication *);
/* Reports that a command from the master failed, which propagation-error-behavior makes a log line or a fatal error.
 * `known` means that it was executed. The data may now differ: see replica-on-unknown-command and
 * replication/halt.c. */
void replication_answered_error(struct replication *, const char *command, struct bytes error, bool known);
/* Reports a SELECT from the master. `here` means that this server has the database. */
void replication_selected(struct replication *, int64_t db, bool here);
/* Returns true if the command must be skipped because this server lacks the selected database. It counts as failed. */
bool replication_leaves_out(struct replication *, const struct command_entry *);
void replication_unsaved(struct replication *); /* a write from the master is about to run although saving fails */
void replication_stream_broken(struct replication *, struct client *, const char *why);

/* ---- the link of a slot import ---- */
/* Returns the job's slots if the next request may run, or NULL if the job has failed or has no memory left. */
const uint8_t *slot_import_admit(struct client *);
void slot_import_failed(struct client *, struct bytes why); /* a request was refused or returned an error */
/* Cluster mode only. Fails every import that has run out of memory, and returns true if there is one. Its job ends with
 * this event loop iteration, and the copy cannot be deleted before, so writes have to wait. dispatch_guard_released
 * follows. */
bool slot_import_holds_writes(struct node *);

/* A client was sent to the target of an open slot, or a key moved there, so it is too late for an atomic migration. */
void slot_classic_redirected(struct node *, unsigned slot);
bool slot_classic_holds(struct client *, int slot); /* its request for this open slot has to wait */

/* ---- clients with CLIENT_GATES_GATEWAY ---- */
struct gateway_request {
    struct command_entry *cmd; /* NULL unless the command is known and has a valid number of arguments */
    int argc;
    const struct bytes *argv;
    struct bytes frame; /* the request in RESP, or empty if it did not arrive in one piece */
    int slot;           /* of a plain data command with one key; otherwise -1 */
};

enum gateway_way {
    GATEWAY_HERE,      /* The request passes all of this node's gates and waits. */
    GATEWAY_LOCKING,   /* The same, but its handler takes slot locks, so it does not wait for them first. */
    GATEWAY_ELSEWHERE, /* Only the gates that concern the client apply. */
    GATEWAY_TAKEN,     /* It has been forwarded or refused, so it only has to end. */
};

struct gateway_plan {
    enum gateway_way way;
    void (*handler)(struct call *); /* replaces the command's handler unless it is NULL */
};

/* Decides about the next request. If this makes the client wait, it is asked again afterward. */
struct gateway_plan gateway_intercept(struct client *, const struct gateway_request *);
/* True if the request is a part of another one, which its gateway counts and shows to MONITOR. */
bool gateway_runs_unseen(const struct client *);
void gateway_await_replies(struct client *); /* holds the client if it has unanswered forwarded requests */

/* ---- replicas ---- */
void replication_alive(struct replication *, struct client *); /* a replica sent an empty line as a keepalive */
/* Announces that writes are paused until this monotonic time, so that replicas do not count the pause as lag. */
void replication_pausing(struct replication *, msec_t until);
