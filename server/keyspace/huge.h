/* Remembers the keys with the largest values, whose writers would wait noticeably during a walk (walk.h).
 *
 * Counting them exactly would slow down every write. Instead, values are noted wherever they are seen anyway: during a
 * load, during a walk, when a key is renamed or gets a large string, in the requests that are sampled for hot keys, and
 * in the writes that are sampled by the memory that they allocate (huge_sample). */
#pragma once

#include "server/keyspace/keyspace.h"

void ks_huge_note(struct db *, const struct entry *); /* Does nothing unless the value is huge. */
void ks_huge_note_key(struct db *, struct bytes key);
void ks_huge_search(struct keyspace *); /* Visits a few thousand keys, which are all the keys of a small data set. */
/* Estimates the memory of all keys that take `min` bytes or more, from a few thousand keys of all databases. */
uint64_t ks_estimate_bytes_over(struct keyspace *, size_t min);
/* Returns the present size of the remembered values. It is a lower bound for that of all huge values. */
uint64_t ks_huge_bytes(struct keyspace *);
