/* Saving: one value, one key, or all databases as an RDB file, in a stream through a sink (rdb_writer.h).
 *
 * Nothing is copied but what passes through the writer's buffer. What is being saved must not change meanwhile.
 * Reading it changes nothing, not even access times. */
#pragma once

#include "server/keyspace/keyspace.h"
#include "server/persist/rdb_writer.h"

/* A type of RDB_*, then the value (no key, no expiry): as in files and DUMP payloads. */
unsigned rdb_value_type(const struct rdb_writer *, const struct entry *);
void rdb_save_value(struct rdb_writer *, const struct entry *);
struct stream;
void rdb_save_stream(struct rdb_writer *, const struct stream *); /* the same for a stream that has no key */
/* A key as in a file: expiry, access history if the policy keeps one, type, key, value. */
void rdb_save_key(struct rdb_writer *, const struct keyspace *, const struct entry *);

/* The identity of the data, as a replica or a restarted master needs it. */
struct rdb_replication {
    int stream_db; /* the database that the stream has selected, or -1 */
    struct bytes id; /* n = 0: there is no stream to go on with */
    int64_t offset;
    struct bytes past; /* repl_past of replication/repl.h; n = 0: none */
};

struct rdb_save_options {
    /* RDB_VERSION, or RDB_VERSION_7_0 for older readers. If fields of hashes expire, the file is of RDB_VERSION_TIMES,
     * or of RDB_VERSION_VALKEY if this says so. */
    int version;
    bool short_edges; /* of streams, for Valkey 9.1: see LP_EDGE of listpack.h */
    bool compress; /* rdbcompression */
    bool checksum; /* rdbchecksum; without it the sum is 0, which readers take for none */
    bool aof_base; /* it is the base of an append-only file */
    bool as_commands; /* for snapshots: not an image, but commands that make one (rdb_save_commands) */
    bool dated;    /* those commands begin with a note of the time */
    msec_t now;    /* ms since 1970, for the aux field ctime */
    size_t used_memory;
    struct bytes server_version;               /* "7.2.4" */
    const struct rdb_replication *replication; /* NULL: none to be kept */
    const struct bytes *functions;             /* libraries' sources */
    size_t functions_n;
    struct bytes ledger;        /* see RDB_LEDGER_FIELD */
    bool no_keys, no_functions; /* filters: what is left out */
    /* After each key, with the bytes written so far: for progress, pauses, and to give up (non-zero, which rdb_save
     * returns). May be NULL. */
    int (*saved_key)(void *ctx, uint64_t bytes);
    bool (*wants_flush)(void *ctx); /* After each key: whether the sink gets what is buffered. May be NULL. */
    void *ctx;
};

struct rdb_save_report {
    uint64_t keys, bytes;
};

/* The version that a file has when `version` is asked for. */
int rdb_save_version(struct keyspace *, int version);
/* The parts of a file, for a caller that chooses the order of the keys. If `keys` is 0, RESIZEDB is left out. */
int rdb_save_file_version(struct keyspace *, const struct rdb_save_options *);
void rdb_save_header(struct rdb_writer *, const struct rdb_save_options *);
void rdb_save_select(struct rdb_writer *, int db, uint64_t keys, uint64_t expiring);
/* Writes a whole file. 0, or the negative errno of the sink or of saved_key; the sink then has a part of the file,
 * which is good for nothing. ret_report may be NULL. */
int rdb_save(const struct rdb_sink *, struct keyspace *, const struct rdb_save_options *,
             struct rdb_save_report *ret_report);
int rdb_save_commands(const struct rdb_sink *, struct keyspace *, const struct rdb_save_options *,
                      struct rdb_save_report *ret_report);
