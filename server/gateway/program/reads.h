/* Lock-free reads. Each shard watches the keys that it reads, and a last round confirms that none has changed and that
 * no slot is locked or has moved. All values were then current at one moment, and no transaction was partly applied to
 * them, because such a transaction always holds a lock. Nothing is written to the ledger.
 *
 * The shard that reads last needs no confirmation, so a read of two shards takes one round trip. */
#pragma once

#include "server/gateway/program/run.h"

struct reads {
    struct list readings; /* of this home, while they wait; the earliest deadline is first */
    struct list sets;     /* of all homes, in the same order */
    unsigned running;
    uint64_t next_id;
};
void reads_init(struct programs *);
void reads_expire(struct programs *, usec_t now);
usec_t reads_deadline(const struct reads *);

/* ---- on the home: the counterpart of a transaction ---- */
struct reading *reading_new(struct run *);
void reading_free(struct reading *);                   /* accepts NULL */
int reading_shard_of(struct reading *, unsigned slot); /* -1 if the slot has no owner */
void reading_exchange(struct reading *, bool last);    /* on the fiber: sends the queued steps and waits */

/* ---- on each shard: what one reading has seen ---- */
bool read_set_allows(struct read_set *, unsigned slot); /* If not, the reading fails. */
/* Call it after the lookup, which may have removed an expired key. */
void read_set_watch(struct read_set *, struct db *, struct bytes key);
