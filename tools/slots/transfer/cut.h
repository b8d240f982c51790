/* Chooses where to cut the append-only files of several shards, so that each gateway transaction is restored completely
 * or not at all. It does no I/O.
 *
 * A busy cluster may have no moment without a running transaction, so those that have written are completed. A shard
 * holds a transaction's slots from its LOCK record to its last step. If that record is before the cut, the later steps
 * can therefore be replayed without the commands between them. Otherwise, the cuts move back to before the
 * transaction's writes. A cut never moves forward, because the next command may be the accident that is being undone.
 *
 * In a loan, two scripts hold one slot and the lender's later steps depend on the borrower's. So steps are replayed in
 * the order of the file, and a lender is not completed without its borrower.
 *
 * The records also name a transaction's shards, which reveals a file that is missing or ends too early. They cannot
 * prove the opposite: a snapshot keeps only the IDs of ended transactions, and a script can lock further shards. */
#pragma once

#include "common/buf.h"

/* A single command, or a whole MULTI. */
struct cut_block {
    uint64_t start, end;
    int db; /* selected at its start */
    bool writes, flushes;
};

struct cut_file {
    const char *name;
    uint64_t at, limit; /* `at` may move back to `limit`. */
    bool skipped;       /* The file is not restored. */
    bool is_point;      /* One instant lies between `limit` and `at` on all shards, as in a continuous archive. */
    uint64_t omitted_loan; /* the end of the first write of a borrower that is not restored, or 0 */
    struct buf steps;   /* the result: the struct cut_block to replay after `at` */
};

struct cut {
    struct cut_record *records;
    size_t n, placed, capacity;
    struct cut_ending *endings; /* the IDs from snapshots and slot migrations */
    size_t endings_n, endings_placed;
};

struct cut_result {
    size_t completed, partial, absent; /* transactions; `absent` ones have a shard that is in no file */
    int file;                          /* that lacks a part of a partial one */
    int slot;                          /* of a shard that is in no file, or -1 if it is unknown */
};

/* Adds ledger records. They belong to the block of the next call of cut_end_block. Returns the number of records. */
size_t cut_add_records(struct cut *, int file, struct bytes records);
void cut_end_block(struct cut *, const struct cut_block *); /* NULL discards the records. */
/* Bounds the memory for a long file, whose records begin at the index `first` and all precede its `limit`. Transactions
 * that released their slots before the `recent` last records become one range of ended IDs. That range can include
 * others, which then also have to be complete. */
void cut_forget_ended(struct cut *, size_t first, size_t recent);
/* `files` is indexed by the numbers that cut_add_records got. Without `may_complete`, it only counts. */
struct cut_result cut_choose(struct cut *, struct cut_file *files, bool may_complete);
void cut_done(struct cut *);
