/* A database kept by hash slot (see slots.h). */
#include "server/keyspace/slots.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/prng.h"
#include "common/sizes.h"

/* Of all slots that never had a key. Lookups find empty tables in it; nothing writes to it after it
 * was set up. */
struct slot_page slots_empty_page __attribute__((aligned(64))) = { 0 };

/* Of databases that never had a key: they cost nothing. Zeros send lookups to the pages; nothing writes to it. */
static struct slot_head no_heads[KEY_SLOTS];

struct slots *slots_new(void)
{
    if (!slots_empty_page.slots[0].table.dir)
        for (unsigned i = 0; i < SLOT_PAGE; i++)
            table_init(&slots_empty_page.slots[i].table);
    struct slots *s = mem_zalloc(sizeof(*s));
    for (unsigned i = 0; i < SLOT_PAGES; i++)
        s->pages[i] = &slots_empty_page;
    s->heads = no_heads;
    return s;
}

/* ---- a sparse database ---- */

struct sparse_slot {
    struct slot slot;
    uint64_t small[2]; /* as in struct slot_head */
};

struct sparse_group {
    struct sparse_slot *slots[SLOT_GROUP];
    unsigned n;
};

struct sparse_slots {
    size_t bytes; /* of the groups and their slots */
    struct sparse_group *groups[SLOT_GROUPS];
};

static struct sparse_slot *sparse_find(const struct slots *s, unsigned slot)
{
    const struct sparse_group *group = s->sparse->groups[slot / SLOT_GROUP];
    return group ? group->slots[slot % SLOT_GROUP] : NULL;
}

struct slot *slots_at_sparse(const struct slots *s, unsigned slot)
{
    struct sparse_slot *found = sparse_find(s, slot);
    return found ? &found->slot : &slots_empty_page.slots[0];
}

/* Returns the first slot from this one on that has been allocated, or KEY_SLOTS. */
static unsigned sparse_next(const struct sparse_slots *sparse, unsigned slot)
{
    for (unsigned g = slot / SLOT_GROUP, i = slot % SLOT_GROUP; g < SLOT_GROUPS; g++, i = 0)
        for (; sparse->groups[g] && i < SLOT_GROUP; i++)
            if (sparse->groups[g]->slots[i])
                return g * SLOT_GROUP + i;
    return KEY_SLOTS;
}

static struct slot *sparse_make(struct slots *s, unsigned slot)
{
    if (!s->sparse)
        s->sparse = mem_zalloc(sizeof(*s->sparse));
    struct sparse_group **group = &s->sparse->groups[slot / SLOT_GROUP];
    if (!*group) {
        *group = mem_zalloc(sizeof(**group));
        s->sparse->bytes += sizeof(**group);
    }
    struct sparse_slot **made = &(*group)->slots[slot % SLOT_GROUP];
    if (!*made) {
        *made = mem_zalloc(sizeof(**made));
        (*made)->slot.number = (uint16_t)slot;
        table_init_outside(&(*made)->slot.table, (*made)->small, &s->table_bytes);
        (*group)->n++;
        s->sparse->bytes += sizeof(**made);
    }
    return &(*made)->slot;
}

/* Frees a slot without keys. */
static void sparse_remove(struct slots *s, struct sparse_slots *sparse, unsigned slot)
{
    struct sparse_group **group = &sparse->groups[slot / SLOT_GROUP];
    struct sparse_slot **old = &(*group)->slots[slot % SLOT_GROUP];
    ASSERT((*old)->slot.table.count == 0);
    heap_remove(&s->due, &(*old)->slot.due);
    table_done(&(*old)->slot.table);
    mem_free(*old);
    *old = NULL;
    sparse->bytes -= sizeof(**old);
    if (--(*group)->n)
        return;
    mem_free(*group);
    *group = NULL;
    sparse->bytes -= sizeof(**group);
}

static bool has_past(const struct slot *slot)
{
    return slot->past.reads || slot->past.writes || slot->past.bytes_in || slot->past.bytes_out || slot->past.cpu_ns;
}

bool slots_free_if_unused(struct slots *s, unsigned slot)
{
    const struct sparse_slot *found = s->sparse ? sparse_find(s, slot) : NULL;
    if (!found || found->slot.table.count || has_past(&found->slot))
        return false;
    sparse_remove(s, s->sparse, slot);
    return true;
}

static void move_slot(struct slots *s, struct slot *to, struct slot *from)
{
    to->past = from->past;
    to->bytes = from->bytes;
    to->collections_bytes = from->collections_bytes;
    to->collections = from->collections;
    table_swap(&to->table, &from->table);
    slots_note_due(s, to);
}

/* Frees the sparse slots. If the database is paged, their contents move there. */
static void end_sparse(struct slots *s)
{
    struct sparse_slots *sparse = s->sparse;
    s->sparse = NULL;
    for (unsigned slot = 0; sparse && (slot = sparse_next(sparse, slot)) < KEY_SLOTS; slot++) {
        struct slot *old = &sparse->groups[slot / SLOT_GROUP]->slots[slot % SLOT_GROUP]->slot;
        if (s->is_paged && (old->table.count || has_past(old)))
            move_slot(s, slots_make(s, slot), old);
        sparse_remove(s, sparse, slot);
    }
    mem_free(sparse);
}

/* ---- heads and pages ---- */

void slots_own_heads(struct slots *s)
{
    if (s->heads == no_heads)
        s->heads = mem_zalloc(KEY_SLOTS * sizeof(*s->heads));
}

size_t slots_paging_bytes(const struct slots *s)
{
    size_t paged = (SLOT_PAGES * sizeof(struct slot_page)) + (s->heads == no_heads ? sizeof(no_heads) : 0);
    return excess(paged, s->sparse ? s->sparse->bytes : 0);
}

void slots_use_pages(struct slots *s)
{
    ASSERT(!s->is_paged);
    s->is_paged = true;
    slots_own_heads(s);
    for (unsigned i = 0; i < KEY_SLOTS; i++)
        s->heads[i].small[0] = slots_empty_page.slots[0].table.dir[0];
    end_sparse(s);
}

bool slots_as_new(const struct slots *s)
{
    return s->count == 0 && s->table_bytes == 0;
}

bool slots_untouched(const struct slots *s)
{
    return s->heads == no_heads && !s->sparse;
}

void slots_free(struct slots *s)
{
    if (!s)
        return;
    ASSERT(s->count == 0);
    end_sparse(s);
    heap_done(&s->due);
    for (unsigned i = 0; i < SLOT_PAGES; i++) {
        if (s->pages[i] == &slots_empty_page)
            continue;
        for (unsigned j = 0; j < SLOT_PAGE; j++)
            table_done(&s->pages[i]->slots[j].table);
        slab_free_whole(s->pages[i]);
    }
    if (s->heads != no_heads)
        mem_free(s->heads);
    mem_free(s);
}

static void page_make(struct slots *s, unsigned page)
{
    struct slot_page *p = slab_alloc_whole();
    mem_populate(p, sizeof(*p)); /* The first pipeline creates all pages in one iteration. */
    *p = (struct slot_page){ 0 };
    for (unsigned i = 0; i < SLOT_PAGE; i++) {
        unsigned slot = page * SLOT_PAGE + i;
        p->slots[i].number = (uint16_t)slot;
        table_init_outside(&p->slots[i].table, s->heads[slot].small, &s->table_bytes);
    }
    s->pages[page] = p;
}

struct slot *slots_make(struct slots *s, unsigned slot)
{
    if (!s->is_paged)
        return sparse_make(s, slot);
    if (!slots_in_page(s, slot))
        page_make(s, slot / SLOT_PAGE);
    return slots_at(s, slot);
}

static void add(struct ks_slot_stats *to, const struct ks_slot_stats *more)
{
    to->reads += more->reads;
    to->writes += more->writes;
    to->cpu_ns += more->cpu_ns;
    to->bytes_in += more->bytes_in;
    to->bytes_out += more->bytes_out;
}

struct ks_slot_stats slots_stats(const struct slots *s, unsigned slot)
{
    const struct slot_use *u = &s->heads[slot].use;
    struct ks_slot_stats stats = slots_at(s, slot)->past;
    add(&stats, &(struct ks_slot_stats){ u->reads, u->writes, u->bytes_in, u->bytes_out, u->cpu_ns });
    return stats;
}

void slots_add_stats(struct slots *s, unsigned slot, struct ks_slot_stats more)
{
    slots_own_heads(s);
    struct slot *at = slots_make(s, slot);
    const struct ks_slot_stats sum = slots_stats(s, slot);
    add(&more, &sum);
    at->past = more;
    s->pages_with_past |= 1u << slot / SLOT_PAGE;
    s->heads[slot].use = (struct slot_use){ 0 };
}

void slots_reset_stats(struct slots *s, unsigned slot)
{
    slots_own_heads(s);
    s->heads[slot].use = (struct slot_use){ 0 };
    if (has_past(slots_at(s, slot)))
        slots_at(s, slot)->past = (struct ks_slot_stats){ 0 };
}

void slots_copy_stats(struct slots *to, const struct slots *from)
{
    slots_own_heads(to);
    to->pages_with_past |= from->pages_with_past;
    for (unsigned i = 0; i < KEY_SLOTS; i++) {
        to->heads[i].use = from->heads[i].use;
        if ((from->pages_with_past >> i / SLOT_PAGE & 1) && has_past(slots_at(from, i)))
            slots_make(to, i)->past = slots_at(from, i)->past;
    }
}

void slots_note_due(struct slots *s, struct slot *slot)
{
    int64_t due = table_next_due(&slot->table);
    if (due != TABLE_NOT_DUE && (!heap_has(&slot->due) || due < heap_key(&s->due, &slot->due)))
        heap_set(&s->due, &slot->due, due);
}

/* What the heap knows of a slot may be too early: makes it exact. */
static void renew_due(struct slots *s, struct slot *slot)
{
    int64_t due = table_next_due(&slot->table);
    if (due == TABLE_NOT_DUE)
        heap_remove(&s->due, &slot->due);
    else
        heap_set(&s->due, &slot->due, due);
}

void slots_counted(struct slots *s, const struct slot *slot, int64_t keys)
{
    s->count += (uint64_t)keys;
    s->group_count[slot->number / SLOT_GROUP] += (uint64_t)keys;
}

struct slot *slots_pick(const struct slots *s, struct prng *r)
{
    ASSERT(s->count > 0);
    uint64_t at = prng_below(r, s->count);
    unsigned group = 0;
    for (; at >= s->group_count[group]; group++)
        at -= s->group_count[group];
    unsigned slot = group * SLOT_GROUP;
    for (; at >= slots_at(s, slot)->table.count; slot++)
        at -= slots_at(s, slot)->table.count;
    return slots_at(s, slot);
}

unsigned slots_next(const struct slots *s, unsigned slot)
{
    while (slot < KEY_SLOTS) {
        if (s->group_count[slot / SLOT_GROUP] == 0) {
            slot = (slot / SLOT_GROUP + 1) * SLOT_GROUP;
            continue;
        }
        if (slots_at(s, slot)->table.count)
            return slot;
        slot++;
    }
    return KEY_SLOTS;
}

/* A cursor is a slot and the cursor of its table: 62 bits. */
uint64_t slots_scan(const struct slots *s, uint64_t cursor, void (*visit)(void *ctx, void *item), void *ctx)
{
    if (cursor >> TABLE_CURSOR_BITS >= KEY_SLOTS)
        return 0;
    unsigned slot = (unsigned)(cursor >> TABLE_CURSOR_BITS);
    uint64_t in_table = cursor & (((uint64_t)1 << TABLE_CURSOR_BITS) - 1);
    if (slots_at(s, slot)->table.count == 0) {
        slot = slots_next(s, slot);
        in_table = 0;
        if (slot == KEY_SLOTS)
            return 0;
    }
    in_table = table_scan(&slots_at(s, slot)->table, in_table, visit, ctx);
    if (in_table == 0)
        slot = slots_next(s, slot + 1);
    return slot == KEY_SLOTS ? 0 : (uint64_t)slot << TABLE_CURSOR_BITS | in_table;
}

/* Returns the first slot from this one on that has a table of its own, or KEY_SLOTS. */
static unsigned next_made(const struct slots *s, unsigned slot)
{
    if (s->sparse)
        return sparse_next(s->sparse, slot);
    while (slot < KEY_SLOTS && s->pages[slot / SLOT_PAGE] == &slots_empty_page)
        slot = (slot / SLOT_PAGE + 1) * SLOT_PAGE;
    return slot;
}

/* The position is a slot in the upper 14 bits and a segment of its table below. A table of more than 2^50 positions
 * does not exist: positions are multiples of the shallowest segment. */
void slots_tidy(struct slots *s, uint64_t *pos, unsigned segments)
{
    unsigned slot = (unsigned)(*pos >> SLOT_HASH_BITS);
    uint64_t in_table = *pos << (64 - SLOT_HASH_BITS);
    for (; segments > 0; segments--) {
        unsigned next = next_made(s, slot);
        in_table = next == slot ? in_table : 0;
        slot = next;
        if (slot == KEY_SLOTS)
            break;
        if (slots_free_if_unused(s, slot)) {
            slot++;
            in_table = 0;
            continue;
        }
        table_tidy(&slots_at(s, slot)->table, &in_table, 1);
        if (in_table == 0)
            slot++;
    }
    *pos = slot >= KEY_SLOTS ? 0 : (uint64_t)slot << SLOT_HASH_BITS | in_table >> (64 - SLOT_HASH_BITS);
}

struct measure {
    uint64_t (*weigh)(void *ctx, const void *item);
    void *ctx;
    uint64_t sum;
};

static void measure_item(void *ctx, void *item)
{
    struct measure *m = ctx;
    m->sum += m->weigh(m->ctx, item);
}

void slots_measure(struct slots *s, uint64_t *pos, unsigned buckets, uint64_t (*weigh)(void *ctx, const void *item),
                   void *ctx)
{
    unsigned slot = (unsigned)(*pos >> TABLE_CURSOR_BITS);
    uint64_t cursor = *pos & (((uint64_t)1 << TABLE_CURSOR_BITS) - 1);
    for (; buckets > 0 && slot < KEY_SLOTS; buckets--) {
        struct slot *at = slots_at(s, slot);
        if (at->collections == 0) {
            slot = slots_next(s, slot + 1);
            cursor = s->measured = 0;
            continue;
        }
        struct measure m = { weigh, ctx, 0 };
        cursor = table_scan(&at->table, cursor, measure_item, &m);
        s->measured += m.sum;
        if (cursor)
            continue;
        at->collections_bytes = s->measured;
        s->measured = 0;
        slot = slots_next(s, slot + 1);
    }
    *pos = slot >= KEY_SLOTS ? 0 : (uint64_t)slot << TABLE_CURSOR_BITS | cursor;
}

int64_t slots_next_due(struct slots *s, const uint8_t *hidden)
{
    while (hidden && heap_top(&s->due) && slot_in(hidden, HEAP_ITEM(heap_top(&s->due), struct slot, due)->number))
        (void)heap_pop(&s->due);
    return heap_top_key(&s->due);
}

/* Visits a single slot, so that a call does no more work than it would in one large table. */
unsigned slots_take_due(struct slots *s, const uint8_t *hidden, const struct table_kind *kind, int64_t now,
                        void **ret_items, unsigned max)
{
    if (slots_next_due(s, hidden) >= now)
        return 0;
    struct slot *slot = HEAP_ITEM(heap_top(&s->due), struct slot, due);
    unsigned n = table_take_due(&slot->table, kind, now, ret_items, max);
    renew_due(s, slot);
    return n;
}

void *slots_earliest(struct slots *s, const uint8_t *hidden, const struct table_kind *kind, unsigned *retries)
{
    while (slots_next_due(s, hidden) != INT64_MAX) {
        struct slot *slot = HEAP_ITEM(heap_top(&s->due), struct slot, due);
        int64_t before = heap_top_key(&s->due);
        void *item = table_earliest(&slot->table, kind, retries);
        renew_due(s, slot);
        if (item && heap_key(&s->due, &slot->due) == before)
            return item;
        if (!table_may_retry(retries))
            break;
    }
    return NULL;
}

/* A small slot has few keys to give: others are asked too. */
unsigned slots_sample(const struct slots *s, struct prng *r, enum table_sample which, unsigned buckets,
                      void **ret_items, unsigned max)
{
    unsigned n = 0;
    for (unsigned tries = 0; s->count && n < max && tries < max; tries++) {
        const struct table *t = &slots_pick(s, r)->table;
        unsigned most = t->count < max - n ? (unsigned)t->count : max - n;
        n += table_sample(t, prng_u64(r), which, buckets, ret_items + n, most);
    }
    return n;
}

unsigned slots_sample_due(struct slots *s, struct prng *r, void **ret_items, unsigned max, unsigned *retries)
{
    while (s->due.n > 0) {
        struct slot *slot = HEAP_ITEM(s->due.slots[prng_below(r, s->due.n)].node, struct slot, due);
        unsigned n = table_sample_due(&slot->table, prng_u64(r), ret_items, max, retries);
        renew_due(s, slot);
        if (n || !table_may_retry(retries))
            return n;
    }
    return 0;
}

uint64_t slots_table_slots(const struct slots *s)
{
    uint64_t n = 0;
    for (unsigned slot = slots_next(s, 0); slot < KEY_SLOTS; slot = slots_next(s, slot + 1))
        n += table_slots(&slots_at(s, slot)->table);
    return n;
}

size_t slots_directory_bytes(const struct slots *s)
{
    size_t n = s->due.cap * sizeof(*s->due.slots);
    if (!s->is_paged)
        return n + (s->sparse ? sizeof(*s->sparse) + s->sparse->bytes : 0);
    for (unsigned i = 0; i < SLOT_PAGES; i++)
        n += s->pages[i] != &slots_empty_page ? sizeof(**s->pages) : 0;
    return n;
}

/* The table's other segments hold no keys: they are freed in one go. */
static void slot_emptied(struct slot *slot)
{
    table_done(&slot->table);
    slot->bytes = slot->collections_bytes = 0;
    slot->collections = 0;
}

bool slots_clear_some(struct slots *s, uint64_t *pos, void (*give)(void *ctx, void *item), void *ctx)
{
    unsigned slot = slots_next(s, (unsigned)(*pos >> SLOT_HASH_BITS));
    if (slot == KEY_SLOTS)
        return true;
    struct slot *at = slots_at(s, slot);
    uint64_t in_table = *pos << (64 - SLOT_HASH_BITS), before = at->table.count;
    if (slot != *pos >> SLOT_HASH_BITS)
        in_table = 0;
    if (in_table == 0)
        heap_remove(&s->due, &at->due);
    table_clear_some(&at->table, &in_table, give, ctx);
    slots_counted(s, at, (int64_t)at->table.count - (int64_t)before);
    if (at->table.count == 0) {
        slot_emptied(at);
        in_table = 0;
    }
    *pos = (uint64_t)slot << SLOT_HASH_BITS | in_table >> (64 - SLOT_HASH_BITS);
    return s->count == 0;
}
