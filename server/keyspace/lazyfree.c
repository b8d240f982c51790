/* Freeing what keys pointed to: at once, or bit by bit between commands.
 *
 * A large collection or a whole database goes to a queue in O(1); ks_lazyfree_step works it off in
 * slices of a few microseconds. Blobs look after themselves (common/memory/blob.h: large ones are
 * freed by a thread). */
#include "common/memory/alloc.h"
#include "common/memory/free_later.h"
#include "server/keyspace/by_address.h"
#include "server/keyspace/inner.h"
#include "server/keyspace/json.h"
#include "server/types/doc_index.h"

#define LAZY_MIN       64 /* blocks of memory: below, freeing costs less than queueing */
#define BLOCKS_PER_MS  4096 /* that KS_DEL_AUTO frees at once, in about 0.3 ms */
#define LARGE_BLOCK    ((size_t)16 * 1024) /* From this size on, the allocator has no fast path for freeing. */
#define LARGE_COST     4 /* of a large block, in small ones */
#define GROWTH_MAX     ((size_t)1024 * 1024) /* see limit_backlog */
#define OVERTIME_FACTOR 16 /* how much longer a slice may take while the queue is behind */
#define SORTED_MIN     200000 /* keys: a database of this size is freed in the order of addresses */
#define SLICE_ELEMENTS 32 /* each may be on a page that was not touched for long */

struct garbage {
    struct garbage *next;
    uint64_t counted; /* objects that are in garbage_pending for it */
    void *object;     /* a collection; else `slots`, else `table` */
    struct slots *slots;
    enum value_type type;
    enum value_encoding encoding;
    struct table table;
    bool plain;                /* `table` holds plain allocations instead of entries */
    uint64_t pos;              /* table_clear_some */
    bool tables_gone;          /* of a database; entries may still be in `sorted` */
    struct by_address *sorted; /* entries that have left the tables but are not freed yet; may be NULL */
    struct entry *unsaved;     /* instead of all the above: a large key that a walk must save first */
    struct walk_origin origin; /* of the keys */
};

static void queue(struct keyspace *ks, struct garbage *g)
{
    if (!ks->garbage)
        ks->garbage_level = mem_used();
    g->next = NULL;
    *ks->garbage_end = g;
    ks->garbage_end = &g->next;
    ks->garbage_pending += g->counted;
}

static void queue_object(struct keyspace *ks, enum value_type type, struct value_ref v, uint64_t counted)
{
    struct garbage *g = mem_alloc(sizeof *g);
    *g = (struct garbage){ .counted = counted, .object = v.object, .type = type, .encoding = v.enc };
    queue(ks, g);
}

/* More has been allocated since the last slice than has been freed. */
static bool is_behind(const struct keyspace *ks)
{
    return mem_used() > ks->garbage_level + GROWTH_MAX;
}

/* A script or a pipeline can build and discard values faster than the slices between iterations free them. So before
 * another value is queued, the queue gives back what has been allocated since its last slice. Freeing is much cheaper
 * than building, and deletions alone never wait. */
static void limit_backlog(struct keyspace *ks)
{
    while (ks->garbage && is_behind(ks))
        lazyfree_step(ks);
}

static uint64_t collection_blocks(enum value_type type, struct value_ref v)
{
    if (v.enc == ENC_LISTPACK || v.enc == ENC_LISTPACK_TIMES || v.enc == ENC_INTSET)
        return 1;
    const struct value_ops *ops = value_ops(type);
    return ops->blocks ? ops->blocks(v.object) : ops->elements(v.object, v.enc);
}

static uint64_t blocks_of(const struct entry *e)
{
    return value_is_bytes(head_type(e)) ? 1 : collection_blocks(head_type(e), entry_collection(e));
}

/* Estimates the work of freeing a collection of so many blocks, in small blocks. */
static uint64_t collection_cost(enum value_type type, struct value_ref v, uint64_t blocks)
{
    enum { SAMPLES = 5 };
    if (blocks == 1 || blocks > BLOCKS_PER_MS)
        return blocks;
    uint64_t large = value_ops(type)->memory(v.object, v.enc, SAMPLES) / LARGE_BLOCK;
    return blocks + ((LARGE_COST - 1) * (large < blocks ? large : blocks));
}

/* Returns whether KS_DEL_AUTO may free so many blocks at once, and counts them if so. */
static bool affords(struct keyspace *ks, uint64_t blocks)
{
    if (ks->freed_at != ks->now) {
        ks->freed_at = ks->now;
        ks->freed_blocks = 0;
    }
    if (blocks > BLOCKS_PER_MS - ks->freed_blocks)
        return false;
    ks->freed_blocks += blocks;
    return true;
}

struct db_cost {
    uint64_t keys, blocks;
};

/* A collection above LAZY_MIN counts as one block, because value_free decides about it separately. */
static void add_cost(void *ctx, struct entry *e)
{
    struct db_cost *cost = ctx;
    uint64_t blocks = blocks_of(e);
    cost->keys++;
    if (head_form(e) == FORM_BLOB)
        cost->blocks += blob_allocated(entry_blob(e)) >= LARGE_BLOCK ? LARGE_COST : 1;
    else if (head_form(e) == FORM_LARGE_JSON)
        cost->blocks += (uint64_t)2 * LARGE_COST; /* the text and its indexes */
    else if (blocks > LAZY_MIN || blocks <= 1)
        cost->blocks++;
    else
        cost->blocks += collection_cost(head_type(e), entry_collection(e), blocks);
}

/* Looking at a value costs a cache miss, so the walk ends as soon as the average so far predicts too much work. */
bool lazyfree_affords_db(struct db *db)
{
    enum { SAMPLE_MIN = 64 };
    if (db_count(db) > BLOCKS_PER_MS)
        return false;
    struct db_cost cost = { 0 };
    uint64_t cursor = 0;
    do {
        cursor = db_scan(db, cursor, add_cost, &cost);
        if (cost.keys >= SAMPLE_MIN && cost.blocks * db_count(db) > BLOCKS_PER_MS * cost.keys)
            return false;
    } while (cursor);
    return affords(db->ks, cost.blocks);
}

static void free_now(struct entry *e)
{
    if (head_form(e) == FORM_BLOB)
        blob_unref(entry_blob(e));
    else if (head_form(e) == FORM_LARGE_JSON)
        doc_large_free(entry_large_json(e));
    else if (!value_is_bytes(head_type(e)))
        value_ops(head_type(e))->free(entry_object(e), entry_encoding(e));
}

void ks_discard(struct keyspace *ks, enum value_type type, struct value_ref take, enum ks_del how)
{
    uint64_t blocks = how == KS_DEL_SYNC ? 1 : collection_blocks(type, take);
    if (blocks <= LAZY_MIN || (how == KS_DEL_AUTO && affords(ks, collection_cost(type, take, blocks)))) {
        value_ops(type)->free(take.object, take.enc);
        return;
    }
    limit_backlog(ks);
    queue_object(ks, type, take, 1);
}

void value_free(struct keyspace *ks, struct entry *e, enum ks_del how)
{
    if (value_is_bytes(head_type(e)))
        free_now(e);
    else
        ks_discard(ks, head_type(e), entry_collection(e), how);
}

void entry_free_all(struct keyspace *ks, struct entry *e, enum ks_del how)
{
    if (entry_has_pointer(e))
        value_free(ks, e, how);
    entry_free(e);
}

bool lazyfree_takes_unsaved(struct keyspace *ks, const struct walk_origin *from, struct entry *e)
{
    if (!walk_is_unsaved(ks, from, e))
        return false;
    if (!walk_is_large(ks, e)) {
        walk_save(ks, *from, e);
        return false;
    }
    struct garbage *g = mem_alloc(sizeof *g);
    *g = (struct garbage){ .unsaved = e, .origin = *from };
    queue(ks, g);
    return true;
}

static struct garbage *garbage_of_keys(const struct db *db, uint64_t keys)
{
    struct garbage *g = mem_alloc(sizeof *g);
    *g = (struct garbage){ .counted = keys, .sorted = keys >= SORTED_MIN ? by_address_new() : NULL };
    g->origin = db->origin;
    return g;
}

void lazyfree_table(struct db *db, struct table *t)
{
    struct garbage *g = garbage_of_keys(db, t->count);
    table_init(&g->table);
    table_swap(&g->table, t);
    queue(db->ks, g);
}

static void free_plain(void *ctx, void *item)
{
    (void)ctx;
    mem_free(item);
}

void ks_discard_table(struct keyspace *ks, struct table *t, enum ks_del how)
{
    if (how == KS_DEL_SYNC || t->count <= LAZY_MIN || (how == KS_DEL_AUTO && affords(ks, t->count))) {
        for (uint64_t pos = 0; !table_clear_some(t, &pos, free_plain, NULL);)
            ;
        table_init(t);
        return;
    }
    limit_backlog(ks);
    struct garbage *g = mem_alloc(sizeof *g);
    *g = (struct garbage){ .counted = t->count, .plain = true };
    table_init(&g->table);
    table_swap(&g->table, t);
    queue(ks, g);
}

/* A slice passes up to about 60 entries here, so all but the smallest collections get slices of their own. */
static void give_entry(void *ctx, void *item)
{
    enum { BLOCKS_MAX = 8 };
    struct keyspace *ks = ctx;
    struct entry *e = item;
    if (lazyfree_takes_unsaved(ks, &ks->garbage->origin, e))
        return;
    if (!value_is_bytes(head_type(e)) && blocks_of(e) > BLOCKS_MAX)
        queue_object(ks, head_type(e), entry_collection(e), 0); /* it was counted as a key of its database */
    else
        free_now(e);
    entry_free(e);
}

/* ---- whole databases ---- */

static void sort_entry(void *sorted, void *item)
{
    by_address_add(sorted, item);
}

/* Moves the entries to the queue and keeps the tables. False: other tables are needed. */
static bool slots_clear(struct db *db)
{
    struct slots *s = db->slots;
    if (db->id != 0 && !slots_untouched(s)) /* only database 0 may keep what its directories take */
        return false;
    if (s->count) {
        struct garbage *g = mem_alloc(sizeof *g);
        *g = (struct garbage){ .counted = s->count, .tables_gone = true, .sorted = by_address_new() };
        g->origin = db->origin;
        while (!slots_clear_some(s, &g->pos, sort_entry, g->sorted))
            ;
        queue(db->ks, g);
    }
    return slots_as_new(s);
}

static void slots_replace(struct db *db)
{
    struct slots *old = db->slots;
    db->slots = slots_new();
    if (db->id == 0)
        slots_copy_stats(db->slots, old);
    if (old->count == 0) {
        slots_free(old);
        return;
    }
    struct garbage *g = garbage_of_keys(db, old->count);
    g->slots = old;
    queue(db->ks, g);
}

void lazyfree_db(struct db *db, bool few)
{
    own_clear(db);
    if (db_count(db))
        limit_backlog(db->ks);
    if (db->slots) {
        if (!few || !slots_clear(db))
            slots_replace(db);
    } else if (db->table.count) {
        lazyfree_table(db, &db->table);
    } else {
        table_done(&db->table);
    }
    db->sums = (struct db_sums){ 0 };
    db->expire_sum = 0;
    db->tidy_pos = 0;
    db->origin.walk = 0;
}

/* ---- working the queue off ---- */

static void count_freed(struct keyspace *ks, struct garbage *g, uint64_t n)
{
    g->counted -= n;
    ks->garbage_pending -= n;
    ks->stats.lazyfreed += n;
}

/* Sorting takes no more memory than the tables give up, but it frees none. So it stops while memory is needed. */
static void clear_tables_some(struct keyspace *ks, struct garbage *g)
{
    bool sorts = g->sorted && !is_behind(ks) && !ks_over_limit(ks, 0);
    void (*give)(void *, void *) = sorts ? sort_entry : g->plain ? free_plain : give_entry;
    void *ctx = sorts ? (void *)g->sorted : ks;
    g->tables_gone =
        g->slots ? slots_clear_some(g->slots, &g->pos, give, ctx) : table_clear_some(&g->table, &g->pos, give, ctx);
}

static bool database_step(struct keyspace *ks, struct garbage *g)
{
    if (g->tables_gone)
        by_address_take_some(g->sorted, give_entry, ks);
    else
        clear_tables_some(ks, g);
    uint64_t left = (g->slots ? g->slots->count : g->table.count) + (g->sorted ? by_address_count(g->sorted) : 0);
    count_freed(ks, g, g->counted - left);
    if (left || !g->tables_gone)
        return false;
    slots_free(g->slots);
    by_address_free(g->sorted);
    return true;
}

static bool unsaved_step(struct keyspace *ks, struct garbage *g)
{
    if (walk_is_unsaved(ks, &g->origin, g->unsaved) && !walk_save_some(ks, g->origin, g->unsaved))
        return false;
    give_entry(ks, g->unsaved);
    return true;
}

/* Frees a slice of it; true when it is gone. */
static bool garbage_step(struct keyspace *ks, struct garbage *g)
{
    if (g->unsaved)
        return unsaved_step(ks, g);
    if (!g->object)
        return database_step(ks, g);
    if (!value_ops(g->type)->free_some(g->object, g->encoding, SLICE_ELEMENTS))
        return false;
    count_freed(ks, g, g->counted);
    return true;
}

/* One slice of the first in the queue. */
void lazyfree_step(struct keyspace *ks)
{
    struct garbage *g = ks->garbage;
    if (!garbage_step(ks, g))
        return;
    ks->garbage = g->next;
    if (!ks->garbage)
        ks->garbage_end = &ks->garbage;
    mem_free(g);
}

bool ks_lazyfree_step(struct keyspace *ks, usec_t (*clock_us)(void), usec_t budget_us)
{
    if (!ks->garbage)
        return false;
    usec_t end = clock_us() + budget_us;
    do
        lazyfree_step(ks);
    while (ks->garbage && clock_us() < end + (is_behind(ks) ? OVERTIME_FACTOR * budget_us : 0));
    ks->garbage_level = mem_used();
    return ks->garbage != NULL;
}

bool ks_lazyfree_is_behind(const struct keyspace *ks)
{
    return ks->garbage && is_behind(ks);
}

bool ks_has_garbage(const struct keyspace *ks)
{
    return ks->garbage != NULL;
}

void lazyfree_all(struct keyspace *ks)
{
    while (ks->garbage)
        lazyfree_step(ks);
}

void ks_dissolve(struct keyspace *take, struct keyspace *heir)
{
    for (int i = 0; i < take->databases; i++) {
        lazyfree_db(&take->dbs[i], false);
        slots_free(take->dbs[i].slots);
    }
    if (take->garbage) {
        *heir->garbage_end = take->garbage;
        heir->garbage_end = take->garbage_end;
        heir->garbage_pending += take->garbage_pending;
        heir->garbage_level = mem_used();
    }
    ks_end(take);
}

/* The keys of a flushed database are counted as freed before their large collections are, so the count can reach zero
 * while the queue still holds memory. */
uint64_t ks_lazyfree_pending(const struct keyspace *ks)
{
    return (ks->garbage_pending ? ks->garbage_pending : ks_has_garbage(ks)) + free_later_pending();
}
