/* See by_address.h. Each region has a stack of small blocks. Regions that are 8 GiB apart share one. */
#include "server/keyspace/by_address.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/memory/slab.h"

enum { REGION_SHIFT = 21, REGIONS = 4096, BLOCK_ITEMS = 62 };

struct block {
    struct block *next;
    uint64_t n;
    void *items[BLOCK_ITEMS];
};
STATIC_ASSERT(sizeof(struct block) <= SLAB_MAX, "blocks reuse the slabs that the table gives up");

struct by_address {
    uint64_t count;
    unsigned current; /* the region that is being taken */
    struct block *regions[REGIONS];
};

struct by_address *by_address_new(void)
{
    return mem_zalloc(sizeof(struct by_address));
}

void by_address_free(struct by_address *a)
{
    ASSERT(!a || a->count == 0);
    mem_free(a);
}

void by_address_add(struct by_address *a, void *item)
{
    struct block **top = &a->regions[((uintptr_t)item >> REGION_SHIFT) % REGIONS];
    if (!*top || (*top)->n == BLOCK_ITEMS) {
        struct block *b = slab_alloc(sizeof *b);
        b->next = *top;
        b->n = 0;
        *top = b;
    }
    (*top)->items[(*top)->n++] = item;
    a->count++;
}

uint64_t by_address_count(const struct by_address *a)
{
    return a->count;
}

void by_address_take_some(struct by_address *a, void (*give)(void *ctx, void *item), void *ctx)
{
    ASSERT(a->count > 0);
    while (!a->regions[a->current])
        a->current = (a->current + 1) % REGIONS;
    struct block *b = a->regions[a->current];
    a->regions[a->current] = b->next;
    a->count -= b->n;
    for (uint64_t i = 0; i < b->n; i++)
        __builtin_prefetch(b->items[i]);
    for (uint64_t i = 0; i < b->n; i++)
        give(ctx, b->items[i]);
    slab_free(b, sizeof *b);
}
