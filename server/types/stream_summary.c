/* What a stream keeps about all of its groups together: their memory, the entries that they reference, and which of
 * them have pending entries. Commands that need these answers then do not visit every group. */
#include "common/memory/alloc.h"
#include "common/memory/slab.h"
#include "common/work.h"
#include "server/types/stream.h"

/* ---- memory ---- */

size_t stream_consumer_memory(const struct stream_consumer *c)
{
    return mem_good_size(sizeof(*c)) + mem_usable(c->name) + c->pending.bytes;
}

/* A large table is estimated, because measuring it after each new consumer would take time proportional to its size. */
static size_t consumer_table_memory(const struct table *t)
{
    enum { MEASURED_MAX = 256, BYTES_PER_ITEM = 11 };
    return t->count <= MEASURED_MAX ? table_bytes(t) : t->count * BYTES_PER_ITEM;
}

static size_t group_memory(const struct stream_group *g)
{
    return g->own_bytes + g->consumer_bytes + g->pending.bytes +
           g->pending.count * slab_good_size(sizeof(struct stream_pending)) + stream_ages_memory(g->ages);
}

size_t stream_groups_memory(const struct stream *s)
{
    return table_bytes(&s->groups) + s->group_bytes;
}

/* ---- the ring of busy groups ---- */

static void enlist(struct stream_group *g)
{
    if (g->next_busy)
        return;
    struct stream *s = g->stream;
    if (!s->busy)
        s->busy = g->prev_busy = g;
    g->prev_busy = s->busy->prev_busy;
    g->next_busy = s->busy;
    g->prev_busy->next_busy = g->next_busy->prev_busy = g;
}

static void unlist(struct stream_group *g)
{
    if (!g->next_busy)
        return;
    if (g->stream->busy == g)
        g->stream->busy = stream_next_busy(g);
    g->prev_busy->next_busy = g->next_busy;
    g->next_busy->prev_busy = g->prev_busy;
    g->prev_busy = g->next_busy = NULL;
}

void stream_group_moved(struct stream_group *g, const struct stream_group *old)
{
    if (g->stream->busy == old)
        g->stream->busy = g;
    if (g->next_busy == old)
        g->prev_busy = g->next_busy = g;
    else if (g->next_busy)
        g->prev_busy->next_busy = g->next_busy->prev_busy = g;
}

/* ---- keeping the summary current ---- */

static void lower_to(struct stream_id *bound, struct stream_id id)
{
    if (stream_id_cmp(id, *bound) < 0)
        *bound = id;
}

void stream_group_changed(struct stream_group *g)
{
    struct stream *s = g->stream;
    size_t bytes = group_memory(g);
    s->group_bytes += bytes - g->counted_bytes;
    g->counted_bytes = bytes;
    lower_to(&s->received_by_all, g->last);
    if (g->pending.count == 0) {
        unlist(g);
        return;
    }
    lower_to(&s->pending_from, id_at_id(id_tree_first(&g->pending)));
    struct stream_id highest = id_at_id(id_tree_last(&g->pending));
    if (stream_id_cmp(highest, s->pending_to) > 0)
        s->pending_to = highest;
    enlist(g);
}

void stream_group_leave(struct stream_group *g)
{
    unlist(g);
    g->stream->group_bytes -= g->counted_bytes;
    g->counted_bytes = 0;
}

void stream_consumers_changed(struct stream_group *g)
{
    g->own_bytes = mem_good_size(sizeof(*g)) + mem_usable(g->name) + consumer_table_memory(&g->consumers);
    stream_group_changed(g);
}

static void count_consumer(void *group, void *consumer)
{
    ((struct stream_group *)group)->consumer_bytes += stream_consumer_memory(consumer);
}

void stream_group_recount(struct stream_group *g)
{
    uint64_t cursor = 0;
    g->consumer_bytes = 0;
    do {
        cursor = table_scan(&g->consumers, cursor, count_consumer, g);
    } while (cursor);
    stream_consumers_changed(g);
}

/* ---- references ----
 * Each search starts where the last one succeeded, because a slow group usually references the next entry too. A search
 * that fails has seen every group, so it can raise the bound that makes later searches unnecessary. */

static void lower_to_last(void *bound, void *group)
{
    work_count(1);
    lower_to(bound, ((const struct stream_group *)group)->last);
}

static bool is_unread(struct stream *s, struct stream_id id)
{
    if (stream_id_cmp(id, s->received_by_all) <= 0)
        return false;
    struct stream_id lowest = STREAM_ID_MAX;
    uint64_t cursor = s->search_cursor;
    bool has_wrapped = false;
    do {
        uint64_t next = table_scan(&s->groups, cursor, lower_to_last, &lowest);
        if (stream_id_cmp(lowest, id) < 0) {
            s->search_cursor = cursor;
            return true;
        }
        if (next == 0 && has_wrapped)
            break;
        has_wrapped |= next == 0;
        cursor = next;
    } while (!has_wrapped || cursor < s->search_cursor);
    s->received_by_all = lowest;
    return false;
}

static bool may_be_pending(const struct stream *s, struct stream_id id)
{
    return stream_id_cmp(id, s->pending_from) >= 0 && stream_id_cmp(id, s->pending_to) <= 0;
}

bool stream_group_has_any_pending(const struct stream_group *g, const struct stream_id *ids, size_t n)
{
    struct stream_id first = id_at_id(id_tree_first(&g->pending));
    for (size_t i = 0; i < n; i++)
        if (stream_id_cmp(ids[i], first) >= 0 && id_tree_find(&g->pending, ids[i]))
            return true;
    return false;
}

bool stream_has_any_pending(struct stream *s, const struct stream_id *ids, size_t n)
{
    while (n && !may_be_pending(s, *ids))
        ids++, n--;
    if (n == 0)
        return false;
    struct stream_id lowest = STREAM_ID_MAX;
    for (struct stream_group *g = s->busy; g; g = stream_next_busy(g)) {
        work_count(1);
        if (stream_group_has_any_pending(g, ids, n)) {
            s->busy = g;
            return true;
        }
        lower_to(&lowest, id_at_id(id_tree_first(&g->pending)));
    }
    s->pending_from = lowest;
    return false;
}

enum stream_reference stream_reference_to(struct stream *s, struct stream_id id)
{
    return is_unread(s, id) ? STREAM_UNREAD : stream_has_any_pending(s, &id, 1) ? STREAM_PENDING : STREAM_UNREFERENCED;
}
