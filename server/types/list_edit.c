/* Lists changed inside: elements that are inserted, replaced, or removed by their value. */
#include "common/assert.h"
#include "common/work.h"
#include "server/types/list_inner.h"
#include "server/types/listpack_form.h"

/* The number of the chunk's first element that is equal to s, or c->n. */
static uint32_t chunk_find(const struct chunk *c, struct bytes s)
{
    if (chunk_is_plain(c))
        return chunk_bytes(c) == s.n && bytes_eq(chunk_text(c), s) ? 0 : 1;
    const uint8_t *p = lp_begin(chunk_view(c)), *found = lp_find(p, s, 0);
    if (!found)
        return c->n;
    uint32_t within = 0;
    for (size_t guess = LP_NO_GUESS; p < found; p = lp_skip_like(p, &guess))
        within++;
    return within;
}

/* ---- inserting ---- */

bool list_insert(struct value_ref *list, struct bytes pivot, bool after, struct bytes s,
                 struct blob *shared, const struct types_limits *limits)
{
    struct opened o;
    struct list *l = list_open(*list, limits, &o);
    const struct fill f = list_fill(l->fill);
    for (uint32_t i = 0; i < l->chunks; i++) {
        uint32_t within = chunk_find(list_at(l, i), pivot);
        if (within == list_at(l, i)->n)
            continue;
        list_insert_at(l, i, within + after, s, shared, &f);
        list_close(list, &o);
        return true;
    }
    return false;
}

/* ---- replacing ---- */

static void set_at(struct list *l, uint32_t i, uint32_t within, struct bytes s, struct blob *shared)
{
    const struct fill f = list_fill(l->fill);
    struct chunk *c = list_at(l, i);
    bool plain = chunk_is_plain(c);
    if (!plain && (l->fixed ||
                   (!fill_is_large(&f, s.n) && chunk_bytes(c) + s.n + LP_OVERHEAD_MAX < LP_MAX))) {
        uint8_t **lp = chunk_lp(c);
        lp_replace(lp, lp_seek(*lp, within), s);
        list_settle(l, i);
        return;
    }
    if (plain && i + 1 < l->chunks && fill_takes(&f, list_at(l, i + 1), s.n)) {
        list_drop_chunk(l, i); /* what was large is not any more, and goes to its neighbour */
        list_insert_in_chunk(l, i, 0, s);
    } else if (c->n == 1) {
        struct chunk other = chunk_new(&f, s, shared);
        chunk_free(c);
        *c = other;
    } else {
        list_delete_within(l, i, within, 1);
        list_insert_at(l, i, within, s, shared, &f);
    }
    list_settle_around(l, i);
}

bool list_set(struct value_ref *list, int64_t at, struct bytes s, struct blob *shared,
              const struct types_limits *limits)
{
    struct opened o;
    struct list *l = list_open(*list, limits, &o);
    uint64_t index;
    uint32_t within;
    if (!list_index_of(l->count, at, &index))
        return false;
    uint32_t i = list_chunk_of(l, index, &within);
    set_at(l, i, within, s, shared);
    list_close(list, &o);
    return true;
}

/* ---- removing by value ---- */

/* Removes up to `max` entries that are equal to s, starting with the one at `from`. The others move only once. */
static uint32_t remove_entries(uint8_t **lp, uint8_t *from, struct bytes s, uint64_t max)
{
    uint8_t *to = from;
    uint32_t removed = 0;
    for (;;) {
        from = lp_skip(from);
        uint8_t *next = ++removed < max ? lp_find(from, s, 0) : NULL;
        if (!next)
            break;
        memmove(to, from, (size_t)(next - from));
        to += next - from;
        from = next;
    }
    lp_cut(lp, to, (size_t)(from - to), removed);
    return removed;
}

/* Returns the first of the last *max entries that are equal to s, and lowers *max to their number. */
static const uint8_t *find_from_tail(const uint8_t *lp, struct bytes s, uint64_t *max)
{
    const uint8_t *first = lp_end(lp), *p;
    uint64_t n = 0;
    for (; n < *max && (p = lp_find_before(lp, first, s)); n++)
        first = p;
    *max = n;
    return n ? first : NULL;
}

/* A search from the tail walks the last chunk backward right away. Most other chunks have no match, and a forward
 * search finds that out faster. */
static uint32_t remove_in_listpack(struct chunk *c, struct bytes s, enum list_end end, uint64_t max, bool last)
{
    const uint8_t *view = chunk_view(c);
    bool backward = end == LIST_TAIL && max < c->n;
    const uint8_t *p = backward && last ? view : lp_find(lp_begin(view), s, 0);
    if (p && backward)
        p = find_from_tail(view, s, &max);
    if (!p)
        return 0;
    size_t offset = (size_t)(p - view);
    uint8_t **lp = chunk_lp(c);
    return remove_entries(lp, *lp + offset, s, max);
}

static uint32_t remove_in_chunk(struct list *l, uint32_t i, struct bytes s, enum list_end end, uint64_t max)
{
    struct chunk *c = list_at(l, i);
    if (chunk_is_plain(c) && chunk_find(c, s) == c->n)
        return 0;
    uint32_t n = chunk_is_plain(c) ? 1 : remove_in_listpack(c, s, end, max, i == l->chunks - 1);
    c->n -= n;
    l->count -= n;
    return n;
}

/* Drops the empty chunks among those from `from` up to `to`, moving the others only once. */
static void drop_empty_chunks(struct list *l, uint32_t from, uint32_t to)
{
    uint32_t kept = from;
    for (uint32_t i = from; i < to; i++) {
        work_count(1);
        if (list_at(l, i)->n)
            *list_at(l, kept++) = *list_at(l, i);
        else
            chunk_free(list_at(l, i));
    }
    list_close_gap(l, kept, to - kept);
    list_settle_end(l, LIST_HEAD);
    list_settle_end(l, LIST_TAIL);
}

uint64_t list_remove(struct value_ref *list, struct bytes s, enum list_end end, uint64_t max)
{
    struct opened o;
    struct list *l = list_open(*list, NULL, &o);
    uint64_t removed = 0;
    uint32_t seen = 0;
    bool emptied = false;
    if (max == 0)
        max = UINT64_MAX;
    for (; seen < l->chunks && removed < max; seen++) {
        uint32_t i = end == LIST_HEAD ? seen : l->chunks - 1 - seen;
        uint32_t n = remove_in_chunk(l, i, s, end, max - removed);
        removed += n;
        if (list_at(l, i)->n == 0)
            emptied = true;
        else if (n > 0)
            list_settle(l, i);
    }
    if (emptied && !l->fixed)
        drop_empty_chunks(l, end == LIST_HEAD ? 0 : l->chunks - seen, end == LIST_HEAD ? seen : l->chunks);
    list_close(list, &o);
    return removed;
}
