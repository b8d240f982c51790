/* What a stream keeps about all of its groups together: their memory, the entries that they reference, and which of
 * them have pending entries. Commands that need these answers then do not visit every group. */
#include "common/alloc.h"
#include "common/slab.h"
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

/* ---- the list of busy groups ---- */

static bool is_listed(const struct stream_group *g)
{
    return g->prev_busy || g->stream->busy == g;
}

static void link_neighbors(struct stream_group *g, struct stream_group *after_prev, struct stream_group *before_next)
{
    *(g->prev_busy ? &g->prev_busy->next_busy : &g->stream->busy) = after_prev;
    if (g->next_busy)
        g->next_busy->prev_busy = before_next;
}

static void enlist(struct stream_group *g)
{
    if (is_listed(g))
        return;
    g->next_busy = g->stream->busy;
    link_neighbors(g, g, g);
}

static void unlist(struct stream_group *g)
{
    if (!is_listed(g))
        return;
    link_neighbors(g, g->next_busy, g->prev_busy);
    g->prev_busy = g->next_busy = NULL;
}

void stream_group_moved(struct stream_group *g, const struct stream_group *old)
{
    if (g->prev_busy || g->stream->busy == old)
        link_neighbors(g, g, g);
}

/* ---- keeping the summary current ---- */

/* Returns an ID below which the group references nothing. */
static struct stream_id first_reference(const struct stream_group *g)
{
    struct stream_id unread = g->last;
    stream_id_next(&unread);
    if (g->pending.count == 0)
        return unread;
    struct stream_id pending = id_at_id(id_tree_first(&g->pending));
    return stream_id_cmp(pending, unread) < 0 ? pending : unread;
}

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
    lower_to(&s->referenced_from, first_reference(g));
    if (g->pending.count == 0)
        unlist(g);
    else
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

/* ---- references ---- */

struct search {
    struct stream_id id, referenced_from;
    enum stream_reference found;
};

static void check_group(void *ctx, void *item)
{
    struct search *search = ctx;
    const struct stream_group *g = item;
    work_count(1);
    if (stream_id_cmp(g->last, search->id) < 0)
        search->found = STREAM_UNREAD;
    else if (search->found == STREAM_UNREFERENCED && id_tree_find(&g->pending, search->id))
        search->found = STREAM_PENDING;
    lower_to(&search->referenced_from, first_reference(g));
}

/* The search starts where the last one succeeded, because a slow group usually references the next entry too. A search
 * that fails has seen every group, so it can raise the bound below which no search is needed. */
enum stream_reference stream_reference_to(struct stream *s, struct stream_id id)
{
    if (s->groups.count == 0 || stream_id_cmp(id, s->referenced_from) < 0)
        return STREAM_UNREFERENCED;
    struct search search = { id, STREAM_ID_MAX, STREAM_UNREFERENCED };
    const uint64_t start = s->search_cursor;
    uint64_t cursor = start;
    bool has_wrapped = false;
    do {
        uint64_t next = table_scan(&s->groups, cursor, check_group, &search);
        if (search.found != STREAM_UNREFERENCED) {
            s->search_cursor = cursor;
            return search.found;
        }
        if (next == 0 && has_wrapped)
            break;
        has_wrapped |= next == 0;
        cursor = next;
    } while (!has_wrapped || cursor < start);
    s->referenced_from = search.referenced_from;
    return STREAM_UNREFERENCED;
}

static void lower_to_last(void *bound, void *group)
{
    lower_to(bound, ((const struct stream_group *)group)->last);
}

struct stream_id stream_received_by_all(const struct stream *s)
{
    struct stream_id last = STREAM_ID_MAX;
    uint64_t cursor = 0;
    do {
        cursor = table_scan(&s->groups, cursor, lower_to_last, &last);
    } while (cursor);
    work_count(s->groups.count);
    return last;
}
