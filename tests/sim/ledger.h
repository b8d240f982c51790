/* The ledger records every write of a run as a tree. The parent of a write is the last write of the dataset to which it
 * was applied, so one number names a whole dataset, and histories that have diverged are branches. The checks use it as
 * the truth, independently of replication IDs and offsets. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

typedef uint32_t write_id; /* in chronological order; 0 is the empty dataset */

enum ledger_place { LEDGER_MEMORY, LEDGER_DISK };

struct ledger;

struct ledger *ledger_new(void);
void ledger_free(struct ledger *);

/* The dataset that results from applying `operation` to `data`. Every node gets the same answer. */
write_id ledger_apply(struct ledger *, write_id data, uint64_t operation);
bool ledger_contains(const struct ledger *, write_id data, write_id write);
write_id ledger_common(const struct ledger *, write_id a, write_id b); /* the last write that both contain */
unsigned ledger_count(const struct ledger *, write_id data);           /* how many writes it contains */

/* Records that a host has all writes of `data` in that place. */
void ledger_mark(struct ledger *, write_id data, enum ledger_place, int host);
uint32_t ledger_hosts(const struct ledger *, write_id, enum ledger_place); /* a bit for each host that ever had it */
