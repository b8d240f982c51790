/* Functions of higher layers that this directory calls. drivers/replication/replication.c, memory/defrag.c and
 * gateway/tx/records.c implement them. */
#pragma once

#include "common/bytes.h"

struct node;
struct rdb_replication;
struct replication;

/* Compacts memory if the process is about to outgrow maxmemory. Call it only between commands. */
void node_compact(struct node *);

/* The ledger of transactions across shards belongs to the data set. It is empty outside of cluster mode. */
struct bytes tx_ledger_snapshot(struct node *); /* valid until the ledger changes or the event loop iteration ends */
void tx_ledger_replace(struct node *, struct bytes records);

/* Call when a write reaches the append-only file. On a master without a backlog, this advances the offset and
 * returns it, so that the write can be told from earlier ones. Otherwise it returns 0. */
int64_t replication_pass(struct replication *, size_t bytes);
void replication_synced(struct replication *, int64_t offset); /* the stream is on disk up to this offset */
/* Returns the data set's replication position: the offset after its last change, the ID if a partial sync could
 * continue from there, and the history if it is wanted. The result is valid until the next call. */
void replication_position(struct replication *, bool with_history, struct rdb_replication *ret);
