/* What a stream keeps about all of its groups together: their memory, the entries that they reference, and which of
 * them have pending entries. Commands that need these answers then do not visit every group. */
#include "common/alloc.h"
#include "common/slab.h"
#include "common/work.h"
#include "server/types/stream_index.h"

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
    return table_bytes(&s->groups) + s->group_bytes + stream_index_memory(s->index);
}

/* ---- the ring of busy groups, which have pending entries that the index does not cover ---- */

/* Returns NULL at the end of the ring. */
static struct stream_group *next_busy(const struct stream_group *g)
{
    return g->next_busy == g->stream->busy ? NULL : g->next_busy;
}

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
        g->stream->busy = next_busy(g);
    g->prev_busy->next_busy = g->next_busy;
    g->next_busy->prev_busy = g->prev_busy;
    g->prev_busy = g->next_busy = NULL;
}

void stream_group_moved(struct stream_group *g, const struct stream_group *old)
{
    stream_index_group_moved(g);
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

/* Returns a lower bound of the pending entries of a busy group that the index does not cover. */
static struct stream_id uncovered_from(const struct stream_group *g)
{
    struct stream_id first = id_at_id(id_tree_first(&g->pending));
    return stream_index_covers(g, first) ? g->indexed_to : first;
}

void stream_group_changed(struct stream_group *g)
{
    struct stream *s = g->stream;
    size_t bytes = group_memory(g);
    s->group_bytes += bytes - g->counted_bytes;
    g->counted_bytes = bytes;
    lower_to(&s->received_by_all, g->last);
    if (g->pending.count == 0 || stream_index_covers(g, id_at_id(id_tree_last(&g->pending)))) {
        unlist(g);
        return;
    }
    lower_to(&s->pending_from, uncovered_from(g));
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

struct search {
    struct stream_id id;
    stream_group_visitor *visit; /* If this is NULL, the search ends at the first hit. */
    void *ctx;
    size_t hits, misses;
};

/* Returns true if the search is over. */
static bool search_group(struct search *q, struct stream_group *g)
{
    if (!id_tree_find(&g->pending, q->id))
        return false;
    q->hits++;
    if (q->visit)
        q->visit(q->ctx, g);
    return !q->visit;
}

static bool search_index(struct search *q, const struct stream *s)
{
    for (struct stream_group *g = NULL; (g = stream_index_next(s, q->id, g));) {
        work_count(1);
        if (stream_index_covers(g, q->id) && search_group(q, g))
            return true;
    }
    return false;
}

static void search_ring(struct search *q, struct stream *s)
{
    if (stream_id_cmp(q->id, s->pending_from) < 0 || stream_id_cmp(q->id, s->pending_to) > 0)
        return;
    struct stream_id lowest = STREAM_ID_MAX;
    for (struct stream_group *g = s->busy, *next; g; g = next) {
        work_count(1);
        next = next_busy(g); /* The visitor can take the group out of the ring. */
        struct stream_id from = uncovered_from(g);
        size_t hits = q->hits;
        lower_to(&lowest, from);
        if (stream_id_cmp(q->id, from) >= 0 && !stream_index_covers(g, q->id) && search_group(q, g)) {
            s->busy = g;
            return;
        }
        q->misses += q->hits == hits;
    }
    s->pending_from = lowest;
}

/* The index costs more than it saves while a stream has few busy groups, or while searches are rare in comparison with
 * deliveries, as when all groups read each entry. Otherwise, a search indexes one entry for each group that it visited
 * in vain. It therefore takes at most a few times as long as without an index, and the total number of such visits is
 * proportional to the number of deliveries. */
static void extend_index(struct stream *s, const struct search *q)
{
    enum { MISSES_MIN = 8, MISSES_PER_HIT = 4, MISSES_PER_CREDIT = 2, BYTES_PER_CREDIT = 64 };
    if (q->misses < MISSES_MIN + MISSES_PER_HIT * q->hits)
        return;
    /* Deliveries that were acknowledged long ago must not postpone the index, so the current size limits the credit. */
    uint64_t credit = s->group_bytes / BYTES_PER_CREDIT, cost = q->misses / MISSES_PER_CREDIT;
    if (credit > s->search_credit)
        credit = s->search_credit;
    if (cost <= credit) {
        s->search_credit = credit - cost;
        return;
    }
    s->search_credit = 0;
    for (size_t left = q->misses; left && s->busy;)
        left -= stream_index_extend(s->busy->prev_busy, left);
}

bool stream_find_pending(struct stream *s, struct stream_id id, stream_group_visitor *visit, void *ctx)
{
    struct search q = { .id = id, .visit = visit, .ctx = ctx };
    if (!search_index(&q, s))
        search_ring(&q, s);
    extend_index(s, &q);
    return q.hits > 0;
}

enum stream_reference stream_reference_to(struct stream *s, struct stream_id id)
{
    if (is_unread(s, id))
        return STREAM_UNREAD;
    return stream_find_pending(s, id, NULL, NULL) ? STREAM_PENDING : STREAM_UNREFERENCED;
}
