/* The pending entries of a group by the time of their delivery, for readers that claim the oldest (XREADGROUP CLAIM).
 *
 * The deliveries are a binary min-heap by time. They usually arrive in order, so adding one takes constant time, and
 * one with an earlier time (XCLAIM with IDLE or TIME) takes logarithmic time. An entry that is acknowledged or
 * delivered again leaves a stale record behind. Stale records are dropped when they reach the top or when the array is
 * full. A group whose readers never claim by age has no heap. */
#include "common/memory/alloc.h"
#include "common/assert.h"
#include "server/types/stream.h"

#define CAP_MIN 16

struct delivery {
    msec_t when;
    uint64_t order; /* Deliveries of the same millisecond are claimed in the order in which they happened. */
    struct stream_id id;
};

struct stream_ages {
    size_t n, cap;
    uint64_t next_order;
    struct delivery *heap;
};

/* ---- the heap ---- */

static bool is_before(const struct delivery *x, const struct delivery *y)
{
    return x->when != y->when ? x->when < y->when : x->order < y->order;
}

static void push(struct stream_ages *a, struct delivery d)
{
    ASSERT(a->n < a->cap);
    size_t i = a->n++;
    for (; i > 0 && is_before(&d, &a->heap[(i - 1) / 2]); i = (i - 1) / 2)
        a->heap[i] = a->heap[(i - 1) / 2];
    a->heap[i] = d;
}

static void resize(struct stream_group *g, size_t cap)
{
    struct stream_ages *a = g->ages;
    a->cap = cap < CAP_MIN ? CAP_MIN : cap;
    a->heap = mem_realloc(a->heap, a->cap * sizeof(*a->heap));
    stream_group_changed(g);
}

static void pop(struct stream_group *g)
{
    struct stream_ages *a = g->ages;
    ASSERT(a->n > 0);
    const struct delivery last = a->heap[--a->n];
    size_t i = 0;
    for (size_t child; (child = 2 * i + 1) < a->n; i = child) {
        child += child + 1 < a->n && is_before(&a->heap[child + 1], &a->heap[child]);
        if (!is_before(&a->heap[child], &last))
            break;
        a->heap[i] = a->heap[child];
    }
    a->heap[i] = last;
    if (a->cap > CAP_MIN && a->n < a->cap / 4)
        resize(g, a->cap / 2);
}

/* ---- deliveries ---- */

/* Returns the pending entry that the record describes, or NULL if the record is stale. */
static struct stream_pending *pending_of(const struct stream_group *g, const struct delivery *d)
{
    struct stream_pending *p = id_tree_find(&g->pending, d->id);
    return p && p->delivered == d->when ? p : NULL;
}

/* Keeps at most one record for each pending entry, and leaves as much room as that takes. An entry can have several
 * records with the same time. While one of them is kept, the entry is marked as not delivered, so the others are
 * stale. */
static void compact(struct stream_group *g, struct stream_ages *a)
{
    size_t before = a->n;
    a->n = 0;
    for (size_t i = 0; i < before; i++) {
        struct stream_pending *p = pending_of(g, &a->heap[i]);
        if (!p)
            continue;
        p->delivered = STREAM_NOT_DELIVERED;
        push(a, a->heap[i]);
    }
    for (size_t i = 0; i < a->n; i++) {
        struct stream_pending *p = id_tree_find(&g->pending, a->heap[i].id);
        p->delivered = a->heap[i].when;
    }
    resize(g, 2 * a->n);
}

void stream_delivered(struct stream_group *g, struct stream_id id, struct stream_pending *p, msec_t when)
{
    struct stream_ages *a = g->ages;
    if (__builtin_expect(a != NULL, 0) && p->delivered != when) {
        if (a->n == a->cap)
            compact(g, a);
        push(a, (struct delivery){ when, a->next_order++, id });
    }
    p->delivered = when;
}

static struct stream_ages *ages_new(const struct stream_group *g)
{
    struct stream_ages *a = mem_zalloc(sizeof(*a));
    a->cap = g->pending.count + CAP_MIN;
    a->heap = mem_alloc(a->cap * sizeof(*a->heap));
    for (struct id_at at = id_tree_first(&g->pending); at.leaf; id_at_next(&at)) {
        const struct stream_pending *p = id_at_value(at);
        push(a, (struct delivery){ p->delivered, a->next_order++, id_at_id(at) });
    }
    return a;
}

/* Returns the oldest delivery of an entry that is still in the stream, or NULL. */
static const struct delivery *oldest(const struct stream *s, struct stream_group *g)
{
    if (!g->ages) {
        g->ages = ages_new(g);
        stream_group_changed(g);
    }
    for (struct stream_ages *a = g->ages; a->n > 0; pop(g)) {
        if (pending_of(g, a->heap) && stream_has(s, a->heap->id))
            return a->heap;
    }
    return NULL;
}

msec_t stream_oldest_delivery(const struct stream *s, struct stream_group *g)
{
    const struct delivery *d = oldest(s, g);
    return d ? d->when : INT64_MAX;
}

struct stream_pending *stream_take_oldest(const struct stream *s, struct stream_group *g, struct stream_id *ret_id)
{
    const struct delivery *d = oldest(s, g);
    if (!d)
        return NULL;
    *ret_id = d->id;
    pop(g);
    struct stream_pending *p = id_tree_find(&g->pending, *ret_id);
    p->delivered = STREAM_NOT_DELIVERED;
    return p;
}

size_t stream_ages_memory(const struct stream_ages *a)
{
    return a ? mem_good_size(sizeof(*a)) + mem_usable(a->heap) : 0;
}

void stream_ages_free(struct stream_ages *a)
{
    if (a)
        mem_free(a->heap);
    mem_free(a);
}
