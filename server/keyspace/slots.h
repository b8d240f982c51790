/* A database kept by hash slot (cluster mode): one table per slot, so that a slot can be counted, walked, sampled and
 * dropped alone, however unevenly hash tags fill the slots. Nobody outside of the keyspace includes this.
 *
 *   hash of a key:  | slot: 14 bits | 50 bits of hash_bytes |   the lower part, shifted up, is the table's hash
 *   struct slots -> head: half a line of the cache -> buckets -> entry
 *                -> page of 512 slots (64 KB, made with the first key): tables and what keys weigh
 *
 * The directory of a small table lies in the head of its slot, beside the counters of requests: a request goes from
 * there to the bucket and the entry, as in one large table. All heads are 512 KB, which the caches hold. Database 0
 * counts the requests of all databases. The table itself is for keys that come and go. Pages and buckets are in the
 * (huge) pages of the slabs.
 *
 * Heads and pages take 2.5 MB, and milliseconds to set up. A database therefore starts *sparse*: each slot with keys is
 * an allocation of its own, which is found through its group. The slots move to pages with the first key of database 0,
 * and at SPARSE_KEYS_MAX keys in the others. Near maxmemory, that would evict keys, so it waits until it costs little.
 * A pointer to a slot or its table is thus valid only until a key is added or evicted, or slots_tidy runs. */
#pragma once

#include "common/heap.h"
#include "common/keyslot.h"
#include "common/prng.h"
#include "common/memory/slab.h"
#include "common/table/table.h"
#include "server/keyspace/keyspace.h"

#define SLOT_HASH_BITS KEY_SLOT_SHIFT /* of a full hash, below the slot */
#define SLOT_PAGE      512u
#define SLOT_PAGES     (KEY_SLOTS / SLOT_PAGE)
#define SLOT_GROUP     32u /* slots whose keys are counted together */
#define SLOT_GROUPS    (KEY_SLOTS / SLOT_GROUP)

#define SPARSE_KEYS_MAX 4096u

#define TABLE_CURSOR_BITS 48 /* of table_scan */

/* Tests a bitmap of slots, which may be NULL. */
static inline bool slot_in(const uint8_t *slots, unsigned slot)
{
    return slots && slots[slot / 8] >> slot % 8 & 1;
}

struct slot {
    struct heap_node due;       /* in slots.due when a key may expire */
    uint64_t bytes;             /* of the entries and strings, exactly: see db_weigh */
    uint64_t collections_bytes; /* as slots_measure found them */
    uint32_t collections;       /* keys that hold one */
    uint16_t number;
    struct ks_slot_stats past; /* what the counters in the head have handed on */
    struct table table;
};

struct slot_page {
    struct slot slots[SLOT_PAGE];
};
STATIC_ASSERT(sizeof(struct slot_page) == SLAB_BYTES, "one slab");

struct slot_head {
    uint64_t small[2]; /* see table_init_outside */
    struct slot_use {
        uint32_t cpu_ns, bytes_in, bytes_out;
        uint16_t reads, writes;
    } use; /* of requests, until it would not fit */
};
STATIC_ASSERT(sizeof(struct slot_head) == SLAB_LINE / 2, "never in two lines");

struct slots {
    uint64_t count;                      /* keys */
    struct sparse_slots *sparse;         /* or NULL */
    struct heap due;                     /* of slot.due: no key of the slot is due before */
    uint64_t measured;                   /* slots_measure: of the slot under way */
    size_t table_bytes;                  /* of the tables; they keep it */
    struct slot_page *pages[SLOT_PAGES]; /* without keys ever: all the same empty one */
    uint64_t group_count[SLOT_GROUPS];   /* keys */
    struct slot_head *heads;             /* KEY_SLOTS */
    uint32_t pages_with_past;            /* a bit for each page in which slot.past may be in use */
    bool is_paged;                       /* It is no longer sparse. */
};
STATIC_ASSERT(SLOT_PAGES <= 32, "pages_with_past");

struct slots *slots_new(void);
void slots_own_heads(struct slots *); /* before requests are counted */
void slots_use_pages(struct slots *);
size_t slots_paging_bytes(const struct slots *); /* the most that slots_use_pages adds to a sparse database */
void slots_free(struct slots *); /* without the keys, which must have gone */
bool slots_untouched(const struct slots *); /* never had a key nor counted a request */
bool slots_as_new(const struct slots *);    /* no keys, and no table that has kept memory of earlier ones */

void slots_copy_stats(struct slots *to, const struct slots *from); /* all but the memory */

__attribute__((pure)) struct slot *slots_at_sparse(const struct slots *, unsigned slot);

static inline struct slot *slots_at(const struct slots *s, unsigned slot)
{
    if (__builtin_expect(s->sparse != NULL, 0))
        return slots_at_sparse(s, slot);
    return &s->pages[slot / SLOT_PAGE]->slots[slot % SLOT_PAGE];
}

extern struct slot_page slots_empty_page;

/* Returns NULL if the slot has no page, so that it must be made before a write. */
static inline struct slot *slots_in_page(const struct slots *s, unsigned slot)
{
    struct slot_page *page = s->pages[slot / SLOT_PAGE];
    return page == &slots_empty_page ? NULL : &page->slots[slot % SLOT_PAGE];
}

/* The slot of a table that is known to be in one. */
static inline struct slot *slot_of_table(const struct table *t)
{
    return (struct slot *)(uintptr_t)((const char *)t - offsetof(struct slot, table));
}

/* Where in its slot's table a hash belongs. */
static inline struct table_place slots_place(const struct slots *s, unsigned slot, uint64_t hash)
{
    uint64_t w = s->heads[slot].small[0];
    return __builtin_expect(w != 0, 1) ? table_place_of_word(w) : table_place(&slots_at(s, slot)->table, hash);
}

/* Prefetches the only segment of a small table. */
static inline void slots_prefetch_segment(const struct slots *s, unsigned slot)
{
    __builtin_prefetch((const void *)(uintptr_t)s->heads[slot].small[1]);
}

struct ks_slot_stats slots_stats(const struct slots *, unsigned slot);
void slots_add_stats(struct slots *, unsigned slot, struct ks_slot_stats); /* however much */
void slots_reset_stats(struct slots *, unsigned slot);
struct slot *slots_make(struct slots *, unsigned slot);                /* slots_at, to be written to */
void slots_note_due(struct slots *, struct slot *);                    /* after a key with an expiry came or changed */
void slots_counted(struct slots *, const struct slot *, int64_t keys); /* that many came */
/* A slot chosen by its share of the keys; there must be some. */
struct slot *slots_pick(const struct slots *, struct prng *);
/* The next slot with keys from this one on; KEY_SLOTS: none. */
unsigned slots_next(const struct slots *, unsigned slot);
uint64_t slots_scan(const struct slots *, uint64_t cursor, void (*visit)(void *ctx, void *item), void *ctx);
/* Walks the slots that hold collections, adding up what `weigh` gives for each item; a slot's sum is in its stats when
 * it was seen whole. *pos counts on, 0 at the end of a round. */
void slots_measure(struct slots *, uint64_t *pos, unsigned buckets, uint64_t (*weigh)(void *ctx, const void *item),
                   void *ctx);
bool slots_free_if_unused(struct slots *, unsigned slot); /* only in a sparse database */
/* Shrinks some tables; *pos counts through the slots, 0 at the end of a round. */
void slots_tidy(struct slots *, uint64_t *pos, unsigned segments);
/* These three skip the `hidden` slots and drop them from the heap; slots_note_due brings one back. */
int64_t slots_next_due(struct slots *, const uint8_t *hidden);
unsigned slots_take_due(struct slots *, const uint8_t *hidden, const struct table_kind *, int64_t now, void **ret_items,
                        unsigned max);
void *slots_earliest(struct slots *, const uint8_t *hidden, const struct table_kind *, unsigned *retries);
/* As table_sample and table_sample_due, from random slots. */
unsigned slots_sample(const struct slots *, struct prng *, enum table_sample, unsigned buckets, void **ret_items,
                      unsigned max);
unsigned slots_sample_due(struct slots *, struct prng *, void **ret_items, unsigned max, unsigned *retries);
uint64_t slots_table_slots(const struct slots *);
size_t slots_directory_bytes(const struct slots *); /* what finding the table of a slot takes, beyond an empty one's */
/* Frees a part, as table_clear_some does; true when all is gone. */
bool slots_clear_some(struct slots *, uint64_t *pos, void (*give)(void *ctx, void *item), void *ctx);
