/* Inserts an element in the middle of a list.
 *
 * If its chunk is full, the element goes to a seam, which is a boundary between two chunks. A seam is cut where there
 * is none. Cuts would eventually leave tiny chunks, so an invariant is restored after each, unless the element is
 * large and needs a chunk of its own: no two neighbors near the cut fit into one chunk. On average, those chunks are
 * then more than half full.
 *
 * A B-tree would cut in the middle instead. That is not possible here, because clients can observe the boundaries: they
 * decide when a shrinking list has one chunk left, and so when OBJECT ENCODING reports a listpack again. */
#include "server/types/list_inner.h"

enum { REACH = 2 }; /* chunks on each side of the one that was cut */

void list_insert_in_chunk(struct list *l, uint32_t i, uint32_t within, struct bytes s)
{
    struct chunk *c = list_at(l, i);
    uint8_t **lp = chunk_lp(c);
    lp_insert(lp, within == c->n ? lp_end(*lp) : lp_seek(*lp, within), s);
    c->n++;
}

void list_settle_around(struct list *l, uint32_t i)
{
    if (l->fixed)
        return;
    for (uint32_t k = i > REACH ? i - REACH : 0; k <= i + REACH && k < l->chunks; k++)
        list_settle(l, k);
    list_settle_end(l, LIST_HEAD);
    list_settle_end(l, LIST_TAIL);
}

/* Returns the seam at this position, as the index of the chunk behind it. */
static uint32_t seam_at(struct list *l, uint32_t i, uint32_t within)
{
    struct chunk *c = list_at(l, i);
    if (within > 0 && within < c->n) {
        uint8_t **lp = chunk_lp(c);
        struct chunk tail = { lp_split(lp, lp_seek(*lp, within)), c->n - within, CHUNK_BLOCK };
        c->n = within;
        list_insert_chunk(l, i + 1, tail);
    }
    return i + (within > 0);
}

static bool fit_together(const struct fill *f, const struct chunk *a, const struct chunk *b)
{
    return !chunk_is_plain(a) && !chunk_is_plain(b) &&
           fill_fits(f, chunk_bytes(a) + chunk_bytes(b) - LP_EMPTY, (uint64_t)a->n + b->n);
}

/* Visits the seams from `first` to `last`, and closes each one whose two chunks fit into one. */
static void close_seams(struct list *l, const struct fill *f, int64_t first, int64_t last)
{
    for (int64_t seam = first > 1 ? first : 1; seam <= last && seam < l->chunks;) {
        struct chunk *before = list_at(l, (uint32_t)seam - 1), *behind = list_at(l, (uint32_t)seam);
        if (!fit_together(f, before, behind)) {
            seam++;
            continue;
        }
        const uint8_t *view = chunk_view(behind);
        lp_append_entries(chunk_lp(before), lp_begin(view), (size_t)(lp_end(view) - lp_begin(view)), behind->n);
        before->n += behind->n;
        list_drop_chunk(l, (uint32_t)seam);
        last--;
    }
}

void list_insert_at(struct list *l, uint32_t i, uint32_t within, struct bytes s, struct blob *shared,
                    const struct fill *f)
{
    l->count++;
    if (l->fixed || fill_takes(f, list_at(l, i), s.n)) {
        list_insert_in_chunk(l, i, within, s);
        list_settle(l, i);
        return;
    }
    const uint32_t chunks = l->chunks, seam = seam_at(l, i, within);
    const bool was_cut = l->chunks > chunks;
    if (was_cut ? !fill_is_large(f, s.n) : seam > 0 && fill_takes(f, list_at(l, seam - 1), s.n))
        list_insert_in_chunk(l, seam - 1, list_at(l, seam - 1)->n, s);
    else if (seam < l->chunks && fill_takes(f, list_at(l, seam), s.n))
        list_insert_in_chunk(l, seam, 0, s);
    else
        list_insert_chunk(l, seam, chunk_new(f, s, shared));
    if (was_cut && !fill_is_large(f, s.n)) { /* The new seam closes last, since it has just made room. */
        close_seams(l, f, seam + 1, (int64_t)seam + REACH - 1);
        close_seams(l, f, (int64_t)seam - REACH, seam);
    }
    list_settle_around(l, i);
}
