/* Chooses where to cut the append-only files of several shards, so that each gateway transaction is restored completely
 * or not at all. It does no I/O.
 *
 * A busy cluster may have no moment without a running transaction, so those that have written are completed. A shard
 * holds a transaction's slots from its LOCK record to its last step. If that record is before the cut, the later steps
 * can therefore be replayed without the commands between them. Otherwise, the cuts move back to before the
 * transaction's writes. A cut never moves forward, because the next command may be the accident that is being undone.
 */
#pragma once

#include "common/buf.h"

/* A single command, or a whole MULTI. */
struct cut_block {
    uint64_t start, end;
    int db; /* selected at its start */
    bool writes, flushes;
};

struct cut_file {
    uint64_t at, limit; /* `at` may move back to `limit`. */
    bool skipped;       /* The file is not restored. */
    struct buf steps;   /* the result: the struct cut_block to replay after `at` */
};

struct cut {
    struct cut_record *records;
    size_t n, placed;
};

struct cut_result {
    size_t completed, partial; /* transactions */
    int file;                  /* that lacks a part of one */
};

/* Adds ledger records. They belong to the block of the next call of cut_end_block. */
void cut_add_records(struct cut *, int file, struct bytes records);
void cut_end_block(struct cut *, const struct cut_block *); /* NULL discards the records. */
/* `files` is indexed by the numbers that cut_add_records got. Without `may_complete`, it only counts. */
struct cut_result cut_choose(struct cut *, struct cut_file *files, bool may_complete);
void cut_done(struct cut *);
