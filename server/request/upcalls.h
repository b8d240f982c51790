/* What the request path asks of the folders above it. They implement it (drivers/, disk/ and memory/eviction.c), so
 * that nothing here includes their headers. Plain calls: the gates of each request are among them. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

#include "common/bytes.h"
#include "common/clock.h"
#include "server/keyspace/keyspace.h"

struct aof;
struct buf;
struct client;
struct cluster;
struct cluster_driver;
struct command_entry;
struct node;
struct replication;

/* ---- gates: cheap ---- */
bool replication_is_replica(const struct replication *);
bool replication_has_good_replicas(const struct replication *);
bool replication_is_stale(const struct replication *);  /* the link is down, and stale data are not to be served */
bool replication_too_old(const struct replication *);   /* replica-max-staleness-ms */
/* Appends "REDIRECT host:port" of our master. False: this is no replica, or one of a cluster. */
bool replication_redirect(const struct replication *, struct buf *);
bool replication_hands_over(const struct replication *); /* FAILOVER has demoted us, but its target has not accepted */
const struct cluster *cluster_driver_machine(const struct cluster_driver *);
const char *aof_obstacle(const struct aof *); /* why no data may be changed: "MISCONF ...", or NULL */
/* A slice of eviction, where maxmemory asks for it and it is ours to do; what is left goes on by itself. */
enum evict_result node_evict(struct node *);

/* ---- the master's stream ---- */
/* A request of so many bytes was executed. `quiet`: it was a PING or a REPLCONF, the data set is the same. */
void replication_ran(struct replication *, struct client *, size_t bytes, bool quiet);
/* Bytes of the stream that are in no frame: in front of the next request, or part of it and received elsewhere. */
void replication_add_extra(struct replication *, size_t n);
size_t replication_take_extra(struct replication *);
/* A command of it was answered with an error: by propagation-error-behavior that is told, or the end. `known`: it was
 * executed. Our data would differ from the master's: see replica-on-unknown-command, and replication/halt.c. */
void replication_answered_error(struct replication *, const char *command, struct bytes error, bool known);
/* Its SELECT. `here`: this server has the database. */
void replication_selected(struct replication *, int64_t db, bool here);
/* A command for a database that is not here: it would change another one. It is counted as one that failed. */
bool replication_leaves_out(struct replication *, const struct command_entry *);
void replication_unsaved(struct replication *); /* a write of it is about to run, though our data cannot be saved */
void replication_stream_broken(struct replication *, struct client *, const char *why);

/* ---- replicas ---- */
void replication_alive(struct replication *, struct client *); /* an empty line of a replica */
/* Nothing is written from now until then (monotonic ms): replicas shall know that their data do not age. */
void replication_pausing(struct replication *, msec_t until);
