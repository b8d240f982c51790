/* The queue of the reply fence (see fence.h): a ring whose size is a power of two. */
#include "common/fence.h"

#include "common/memory/alloc.h"
#include "common/assert.h"

enum { RING_MIN = 64, RING_KEPT = 4096 }; /* entries; a larger ring is freed when it is empty */

static struct fence_entry *entry_at(const struct fence *f, size_t i)
{
    return &f->ring[(f->head + i) & (f->cap - 1)];
}

void fence_done(struct fence *f)
{
    mem_free(f->ring);
    *f = (struct fence){ 0 };
}

static void grow(struct fence *f)
{
    size_t cap = f->cap ? f->cap * 2 : RING_MIN;
    struct fence_entry *ring = mem_alloc(cap * sizeof(*ring));
    for (size_t i = 0; i < f->n; i++)
        ring[i] = *entry_at(f, i);
    mem_free(f->ring);
    f->ring = ring;
    f->head = 0;
    f->cap = cap;
}

static void hold(struct fence *f, const struct fence_state *s, uint64_t conn, struct fence_output *o, size_t bytes)
{
    if (f->n == f->cap)
        grow(f);
    *entry_at(f, f->n++) = (struct fence_entry){ conn, bytes, s->offset, s->now };
    f->bytes += bytes;
    o->held += bytes;
    o->entries++;
}

void fence_submit(struct fence *f, const struct fence_state *s, uint64_t conn, struct fence_output *o, size_t unsent)
{
    ASSERT(o->cleared + o->held <= unsent);
    size_t bytes = unsent - o->cleared - o->held;
    bool exempt = bytes == o->exempt;
    o->exempt = 0;
    if (bytes == 0)
        return;
    if (o->held == 0 && (exempt || fence_is_open(s))) {
        o->cleared = unsent;
        return;
    }
    hold(f, s, conn, o, bytes);
}

void fence_submit_unanswered(struct fence *f, const struct fence_state *s, uint64_t conn, struct fence_output *o)
{
    if (!fence_is_open(s))
        hold(f, s, conn, o, 0);
}

bool fence_drop(struct fence *f, struct fence_entry *ret_entry)
{
    if (f->n == 0)
        return false;
    *ret_entry = *entry_at(f, 0);
    f->head++;
    f->bytes -= ret_entry->bytes;
    if (--f->n == 0 && f->cap > RING_KEPT)
        fence_done(f);
    return true;
}

/* Entries with an unknown offset are always the newest ones. */
static void resolve(struct fence *f, const struct fence_state *s)
{
    for (size_t i = f->n; i > 0 && entry_at(f, i - 1)->offset == FENCE_UNKNOWN; i--) {
        entry_at(f, i - 1)->offset = s->offset;
        entry_at(f, i - 1)->at = s->now;
    }
}

bool fence_release(struct fence *f, const struct fence_state *s, struct fence_entry *ret_entry)
{
    if (f->n == 0)
        return false;
    if (s->offset != FENCE_UNKNOWN)
        resolve(f, s);
    const struct fence_entry *e = entry_at(f, 0);
    const struct fence_state then = { e->offset, s->commit, s->lease_until, e->at };
    return fence_is_open(&then) && fence_drop(f, ret_entry);
}

msec_t fence_delay(const struct fence *f, msec_t now)
{
    return f->n ? now - entry_at(f, 0)->at : 0;
}
