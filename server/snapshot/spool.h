/* The encoded output of a walk, on its way to a file or to replicas. Writes of clients add to it however slow the
 * reader is, so blocks beyond a memory limit go to a scratch file.
 *
 * A value must be contiguous in an RDB file. While a large value is appended in parts, other keys are therefore held in
 * a second list, which follows the value. */
#pragma once

#include "common/bytes.h"
#include "common/list.h"

struct spool_block {
    struct list_node in_list;
    size_t n;
    int64_t spilled_at; /* the offset in the scratch file, or -1 if the bytes are in `data` */
    char data[];
};

struct spool {
    struct list ready, held;
    uint64_t ready_bytes, held_bytes;
    size_t memory, memory_max; /* `memory` includes blocks that have been taken and not yet released. */
    bool frees_later; /* A thread may free the unsent blocks. They count as used memory until then. */
    struct io_scratch *scratch;
    uint64_t scratch_end, spilled_bytes;
};

void spool_init(struct spool *, size_t memory_max);
void spool_done(struct spool *);
int spool_append(struct spool *, struct bytes, bool hold); /* Returns 0, or the -errno of the scratch file. */
void spool_end_hold(struct spool *);
/* Moves about `bytes` of ready blocks to `to`, with their data in memory. Returns 0 or -errno. */
int spool_take(struct spool *, size_t bytes, struct list *to);
void spool_release(struct spool *, struct list *taken); /* frees the blocks */
void spool_free_blocks(struct list *taken);             /* the same after spool_done, in any thread */
