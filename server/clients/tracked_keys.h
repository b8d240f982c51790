/* The table of client-side caching: which clients have read which keys.
 *
 * It can hold millions of pairs of a key and a reader, so it is more compact than a relation (server/base/relation.h):
 * a pair takes one pointer in the key's array of readers and one slot in the reader's table of keys.
 *
 * A flush, or a client that stops tracking, can make all pairs of a reader obsolete. The reader is then retired in
 * constant time, and its pairs are freed in steps. */
#pragma once

#include "common/bytes.h"
#include "common/list.h"
#include "common/table/table.h"

#define TRACKED_PAIR_BYTES 24 /* the typical memory of a pair, without its key */

struct key_reader;
struct tracked_key;

struct tracked_keys {
    struct table keys;   /* of struct tracked_key; includes keys that have only obsolete pairs */
    struct list retired; /* of struct key_reader, whose pairs are not all freed yet */
    uint64_t pairs, obsolete_pairs;
    uint64_t text_bytes; /* of the names in `keys` */
};

void tracked_keys_init(struct tracked_keys *);
void tracked_keys_done(struct tracked_keys *); /* all readers must be retired */

struct key_reader *key_reader_new(void *owner);
uint64_t key_reader_count(const struct key_reader *);
void tracked_keys_retire(struct tracked_keys *, struct key_reader *); /* takes ownership of the reader */
/* Frees up to `pairs` obsolete pairs. It can exceed that number by about 30. */
void tracked_keys_free_obsolete(struct tracked_keys *, uint64_t pairs);

/* Makes room for a command that reads n keys, which is cheaper than growing in steps. */
void tracked_keys_expect(struct tracked_keys *, struct key_reader *, uint64_t n);
void tracked_keys_add(struct tracked_keys *, struct key_reader *, struct bytes key); /* the pair may exist already */

/* Estimates the memory of the table without the obsolete pairs and the keys that only they may have. */
uint64_t tracked_keys_memory(const struct tracked_keys *);

struct bytes tracked_key_text(const struct tracked_key *);
struct tracked_key *tracked_keys_find(const struct tracked_keys *, struct bytes key); /* or NULL */
/* Removes the key and calls `notify` for each of its readers that is not retired, in the order of their first reads.
 * `notify` may retire readers, but it must not change the table in any other way. */
void tracked_keys_remove(struct tracked_keys *, struct tracked_key *,
                         void (*notify)(void *ctx, void *owner, struct bytes key), void *ctx);
