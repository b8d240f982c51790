/* Lists read: by index, and walked. */
#include "common/assert.h"
#include "server/types/list_inner.h"

struct list_needle list_needle_of(struct bytes s)
{
    struct list_needle n = { .s = s };
    n.integer = num_parse_i64(s, &n.i);
    return n;
}

static void get_plain(const struct chunk *c, struct element *ret)
{
    *ret = (struct element){ .s = chunk_text(c), .blob = c->form == CHUNK_PLAIN ? c->data : NULL };
}

static void get_in_chunk(const struct chunk *c, uint32_t within, struct element *ret)
{
    if (chunk_is_plain(c))
        get_plain(c, ret);
    else
        lp_get(lp_seek(chunk_view(c), within), ret);
}

bool list_get(struct value_ref list, int64_t at, struct element *ret)
{
    if (list.enc == ENC_LISTPACK) {
        const uint8_t *p = lp_seek(list.object, at);
        if (p)
            lp_get(p, ret);
        return p != NULL;
    }
    const struct list *l = list.object;
    uint64_t index;
    uint32_t within;
    if (!list_index_of(l->count, at, &index))
        return false;
    const struct chunk *c = list_at(l, list_chunk_of(l, index, &within));
    get_in_chunk(c, within, ret);
    return true;
}

static inline void get_lp_end(const uint8_t *lp, enum list_end end, struct element *ret)
{
    ASSERT(!lp_is_empty(lp));
    lp_get(end == LIST_HEAD ? lp_begin(lp) : lp_last(lp), ret);
}

void list_get_end(struct value_ref list, enum list_end end, struct element *ret)
{
    if (list.enc == ENC_LISTPACK) {
        get_lp_end(list.object, end, ret);
        return;
    }
    const struct list *l = list.object;
    ASSERT(l->chunks > 0);
    const struct chunk *c = list_at(l, end == LIST_HEAD ? 0 : l->chunks - 1);
    if (c->form == CHUNK_BLOCK)
        get_lp_end(c->data, end, ret);
    else
        get_in_chunk(c, end == LIST_HEAD ? 0 : c->n - 1, ret);
}

/* ---- walking ---- */

/* Goes to an element of a chunk; what is there is the next. */
static void enter(struct list_walk *w, const struct chunk *c, uint32_t within)
{
    w->plain = chunk_is_plain(c);
    w->left = w->backwards ? within + 1 : c->n - within;
    w->lp = NULL;
    if (!w->plain)
        w->next = lp_seek(w->lp = chunk_view(c), within);
}

void list_walk_begin(struct list_walk *w, struct value_ref list, uint64_t index, bool backwards)
{
    *w = (struct list_walk){ .list = list, .backwards = backwards };
    w->done = index >= list_count(list);
    if (w->done)
        return;
    if (list.enc == ENC_LISTPACK) {
        const uint8_t *lp = list.object;
        enter(w, &(struct chunk){ list.object, lp_count(lp), CHUNK_BLOCK }, (uint32_t)index);
        return;
    }
    const struct list *l = list.object;
    uint32_t within;
    w->chunk = list_chunk_of(l, index, &within);
    enter(w, list_at(l, w->chunk), within);
    w->fleeting = l->depth > 0;
}

/* Goes on to the neighbour of a chunk that has been walked through. */
static bool next_chunk(struct list_walk *w)
{
    const struct list *l = w->list.object;
    if (w->list.enc == ENC_LISTPACK || w->done ||
        (w->backwards ? w->chunk == 0 : w->chunk + 1 >= l->chunks))
        return false;
    w->chunk = w->backwards ? w->chunk - 1 : w->chunk + 1;
    const struct chunk *c = list_at(l, w->chunk);
    enter(w, c, w->backwards ? c->n - 1 : 0);
    return true;
}

bool list_walk_other(struct list_walk *w, struct element *ret)
{
    if (w->left == 0 && !next_chunk(w))
        return false;
    w->left--;
    if (w->plain) {
        get_plain(list_at(w->list.object, w->chunk), ret);
    } else {
        lp_get(w->next, ret);
        w->next = w->backwards ? lp_prev(w->lp, w->next) : lp_skip(w->next);
    }
    return true;
}
