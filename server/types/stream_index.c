/* An index from pending entries to their groups, for deletions with DELREF or ACKED in streams with many groups.
 *
 * The index is partial. For each group, it covers the pending entries up to the group's `indexed_to`, and only searches
 * extend it (stream_summary.c). New deliveries have higher IDs, so they cost nothing here, and the index empties as
 * its entries are acknowledged when a stream is no longer searched.
 *
 * All references are keys of one tree, in which the groups of an entry are adjacent:
 *
 *   | milliseconds: 64 bits | sequence, folded: 32 bits | number of the group: 32 bits |
 *
 * IDs with sequences above 32 bits can share a key. The value therefore counts the entries that have the key, and a
 * lookup yields candidates that the caller must verify. */
#include "server/types/stream_index.h"

#include "common/alloc.h"
#include "common/assert.h"
#include "common/work.h"

static struct stream_id reference_key(struct stream_id id, uint32_t number)
{
    return (struct stream_id){ id.ms, (id.seq ^ id.seq >> 32) << 32 | number };
}

static struct stream_id group_key(uint32_t number)
{
    return (struct stream_id){ 0, number };
}

/* ---- entries ---- */

void stream_index_add(struct stream_group *g, struct stream_id id)
{
    struct id_tree *t = &g->stream->index->references;
    struct stream_id key = reference_key(id, g->index_number);
    work_count(1);
    if (id_tree_insert(t, key, (void *)1))
        return;
    struct id_at at = id_tree_le(t, key);
    id_at_set(at, (void *)((uintptr_t)id_at_value(at) + 1));
}

void stream_index_remove(struct stream_group *g, struct stream_id id)
{
    struct id_tree *t = &g->stream->index->references;
    struct stream_id key = reference_key(id, g->index_number);
    work_count(1);
    uintptr_t count = (uintptr_t)id_tree_remove(t, key);
    ASSERT(count > 0);
    if (count > 1)
        id_tree_insert(t, key, (void *)(count - 1));
}

struct stream_group *stream_index_next(const struct stream *s, struct stream_id id, const struct stream_group *after)
{
    if (!s->index || (after && after->index_number == UINT32_MAX))
        return NULL;
    struct id_at at = id_tree_ge(&s->index->references, reference_key(id, after ? after->index_number + 1 : 0));
    if (!at.leaf || stream_id_cmp(id_at_id(at), reference_key(id, UINT32_MAX)) > 0)
        return NULL;
    return id_tree_find(&s->index->groups, group_key((uint32_t)id_at_id(at).seq));
}

/* ---- groups ---- */

static void assign_number(struct stream_group *g)
{
    if (!g->stream->index)
        g->stream->index = mem_zalloc(sizeof(struct stream_index));
    struct stream_index *x = g->stream->index;
    do { /* The numbers can wrap around. */
        g->index_number = ++x->last_number;
    } while (g->index_number == 0 || !id_tree_insert(&x->groups, group_key(g->index_number), g));
}

size_t stream_index_extend(struct stream_group *g, size_t max)
{
    struct id_at at = id_tree_first(&g->pending);
    ASSERT(at.leaf && max > 0);
    if (!g->index_number) {
        assign_number(g);
    } else if (stream_index_covers(g, id_at_id(at))) {
        at = id_tree_le(&g->pending, g->indexed_to);
        id_at_next(&at);
    }
    size_t n = 0;
    for (; at.leaf && n < max; id_at_next(&at), n++) {
        g->indexed_to = id_at_id(at);
        stream_index_add(g, g->indexed_to);
    }
    stream_group_changed(g);
    return n;
}

static void uncover(struct stream_group *g)
{
    g->index_number = 0;
    stream_group_changed(g);
}

void stream_index_cut_group(struct stream_group *g, struct stream *cut)
{
    struct stream *s = g->stream;
    if (!g->index_number)
        return;
    struct id_at at = id_tree_le(&g->pending, g->indexed_to);
    for (unsigned n = 0; at.leaf && n < STREAM_INDEX_REMOVALS_MAX; id_at_prev(&at), n++)
        stream_index_remove(g, id_at_id(at));
    id_tree_remove(&s->index->groups, group_key(g->index_number));
    uncover(g);
    if (!at.leaf && s->index->groups.count)
        return;
    for (at = id_tree_first(&s->index->groups); at.leaf; id_at_next(&at))
        uncover(id_at_value(at));
    cut->index = s->index;
    s->index = NULL;
}

void stream_index_group_moved(struct stream_group *g)
{
    if (g->index_number)
        id_at_set(id_tree_le(&g->stream->index->groups, group_key(g->index_number)), g);
}

/* ---- memory ---- */

size_t stream_index_memory(const struct stream_index *x)
{
    return x ? mem_good_size(sizeof(*x)) + x->references.bytes + x->groups.bytes : 0;
}

bool stream_index_free_one(struct stream_index *x)
{
    return x && x->references.count && id_tree_remove(&x->references, id_at_id(id_tree_last(&x->references)));
}

void stream_index_free(struct stream_index *x)
{
    if (!x)
        return;
    id_tree_done(&x->references);
    id_tree_done(&x->groups);
    mem_free(x);
}
