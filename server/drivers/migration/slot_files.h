/* Files that hold imported keys until a snapshot contains them. A slot file has a whole slot, and a key log has the
 * keys that MIGRATE has brought between two snapshots.
 *
 * redis-cli moves thousands of slots one at a time, so a target with only save points cannot take a snapshot for each.
 * A node that starts with such files loads them when it first serves as a master. Until then its data must match the
 * replication offset of its snapshot, because another member of the shard may have more. */
#pragma once

#include "cluster/cluster.h"

struct entry;
struct io_file;
struct node;

struct slot_files {
    struct node *node;
    char id[CLUSTER_NAME + 1]; /* the node ID in their names */
    struct slot_file {
        unsigned slot;    /* for a key log, CLUSTER_SLOTS plus its sequence number */
        uint64_t changes; /* a snapshot that has this many of the keyspace's changes replaces the file */
    } *v;
    size_t n;
    bool unloaded; /* they are from an earlier process, and their keys may not be in memory */
    struct key_log {
        struct io_file *file; /* NULL if none is open */
        unsigned slot;        /* as in slot_file */
        uint64_t snapshots;   /* that had begun when it was opened */
        int error;            /* since the last slot_files_sync */
    } log;
};

void slot_files_open(struct slot_files *, struct node *, const char *node_id); /* finds the existing files */
/* Call it once the data is loaded. Removes the files if it came from an append-only file that has their keys. */
void slot_files_started(struct slot_files *, bool from_aof);
void slot_files_done(struct slot_files *);
/* Writes and syncs the file. Returns false after an error, or if the slot is too large to do that without a stall. */
bool slot_files_write(struct slot_files *, const struct cluster *, unsigned slot);
/* Appends the key to the log. `snapshots` is the number that have begun, each of which needs a new log. */
void slot_files_append(struct slot_files *, const struct cluster *, int db, struct entry *, uint64_t snapshots);
int slot_files_sync(struct slot_files *); /* 0 if all keys that were appended since the last call are on disk */
/* Replaces the keys of the slots that this node owns, and propagates that. A replica only stops waiting for that. */
void slot_files_load(struct slot_files *, const struct cluster *);
/* Memory has their keys or newer ones. The files stay until a snapshot that begins after this call replaces them. */
void slot_files_await_snapshot(struct slot_files *);
void slot_files_remove(struct slot_files *, uint64_t saved_changes); /* those that a snapshot has replaced */
