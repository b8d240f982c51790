/* See relocate.h. Each call visits at most about a hundred blocks. The position is a hash, a rank, an index or an ID,
 * and never an address, so it is safe to use after any change to the collection. */
#include "server/types/relocate.h"

#include "common/memory/relocate.h"
#include "common/memory/slab.h"
#include "server/types/hash_item.h"
#include "server/types/intset.h"
#include "server/types/list_inner.h"
#include "server/types/stream.h"
#include "server/types/zset_inner.h"

/* Returns false if the collection is more than one block. */
static bool relocate_flat(struct value_ref *r)
{
    if (r->enc == ENC_INTSET)
        r->object = relocate_block(r->object, intset_bytes(r->object));
    else if (r->enc == ENC_LISTPACK || r->enc == ENC_LISTPACK_TIMES)
        r->object = relocate_block(r->object, lp_bytes(r->object));
    else
        return false;
    return true;
}

/* ---- lists ---- */

bool list_relocate(struct value_ref *r, struct value_position *at)
{
    enum { STEP_CHUNKS = 8 };
    if (r->enc == ENC_LISTPACK) {
        r->object = relocate_block(r->object, lp_bytes(r->object));
        return true;
    }
    struct list *l = r->object;
    if (at->index == 0) {
        r->object = l = relocate_block(l, sizeof *l);
        l->ring = relocate_heap(l->ring);
    }
    for (int i = 0; i < STEP_CHUNKS && at->index < l->chunks; i++)
        chunk_relocate(list_at(l, (uint32_t)at->index++));
    return at->index >= l->chunks;
}

/* ---- sets and hashes ---- */

static struct members *relocate_members(struct members *old)
{
    struct members *m = relocate_block(old, sizeof *m);
    if (m != old)
        table_moved(&m->table);
    return m;
}

static bool relocate_table(struct value_ref *r, struct value_position *at, table_mover *move)
{
    if (at->hash == 0)
        r->object = relocate_members(r->object);
    return table_relocate(&((struct members *)r->object)->table, &at->hash, move, NULL);
}

static void move_set_items(void *ctx, void **items, unsigned n)
{
    (void)ctx;
    for (unsigned i = 0; i < n; i++)
        items[i] = relocate_block(items[i], member_name_size(member_name(items[i]).n));
}

bool set_relocate(struct value_ref *r, struct value_position *at)
{
    return relocate_flat(r) || relocate_table(r, at, move_set_items);
}

static void move_hash_items(void *ctx, void **items, unsigned n)
{
    (void)ctx;
    for (unsigned i = 0; i < n; i++) {
        items[i] = relocate_block(items[i], item_size(items[i]));
        item_replace_blob(items[i], blob_relocate);
    }
}

bool hash_relocate(struct value_ref *r, struct value_position *at)
{
    return relocate_flat(r) || relocate_table(r, at, move_hash_items);
}

/* ---- sorted sets ---- */

static void *move_zset_item(void *ctx, void *old)
{
    struct table *t = ctx;
    void *item = relocate_block(old, zset_item_ops.size(old));
    if (item != old) {
        struct table_at at = table_locate(t, hash_bytes(member_name(item)), old);
        table_replace(t, &at, item, TABLE_NOT_DUE);
    }
    return item;
}

/* The items are reached through the tree, and the table is visited afterward for its own arrays. */
bool zset_relocate(struct value_ref *r, struct value_position *at)
{
    if (relocate_flat(r))
        return true;
    struct zset *z = r->object;
    if (at->index == 0) {
        r->object = z = relocate_block(z, sizeof *z);
        z->members = relocate_members(z->members);
    }
    if (at->index < z->tree.count)
        at->index = ztree_relocate(&z->tree, at->index, move_zset_item, &z->members->table);
    return at->index >= z->tree.count && table_relocate(&z->members->table, &at->hash, NULL, NULL);
}

/* ---- streams ---- */

enum stream_stage { STAGE_PURGED, STAGE_NODES, STAGE_GROUPS, STAGE_PENDING };

typedef void *id_mover(struct stream_id, void *value);

/* Relocates one leaf of the tree, with its values. Returns true after the last one, and then resets the position. */
static bool relocate_leaf(struct id_tree *t, struct value_position *at, id_mover *move)
{
    struct id_at place = id_tree_ge(t, (struct stream_id){ at->id[0], at->id[1] });
    if (place.leaf)
        place = id_tree_relocate(t, id_at_id(place));
    for (const struct id_node *leaf = place.leaf; leaf && place.leaf == leaf; id_at_next(&place))
        id_at_set(place, move(id_at_id(place), id_at_value(place)));
    struct stream_id next = place.leaf ? id_at_id(place) : (struct stream_id){ 0, 0 };
    at->id[0] = next.ms;
    at->id[1] = next.seq;
    return !place.leaf;
}

static void *move_node(struct stream_id id, void *node)
{
    (void)id;
    return stream_node_relocate(node);
}

static void *keep_value(struct stream_id id, void *value)
{
    (void)id;
    return value;
}

static void *move_pending(struct stream_id id, void *old)
{
    struct stream_pending *p = relocate_block(old, sizeof *p);
    id_at_set(id_tree_relocate(&p->consumer->pending, id), p);
    return p;
}

/* Each pending entry points to its consumer, so a step moves consumers with a limited total of them. A consumer that
 * stays has so many entries that the page it pins is small in comparison, or it moves in a later round. */
static void move_consumers(void *ctx, void **items, unsigned n)
{
    enum { STEP_PENDING = 4096 };
    (void)ctx;
    uint64_t budget = STEP_PENDING;
    for (unsigned i = 0; i < n; i++) {
        struct stream_consumer *c = items[i];
        c->name = relocate_heap(c->name);
        if (c->pending.count > budget)
            continue;
        c = relocate_heap(c);
        if (c == items[i])
            continue;
        items[i] = c;
        budget -= c->pending.count;
        for (struct id_at at = id_tree_first(&c->pending); at.leaf; id_at_next(&at))
            ((struct stream_pending *)id_at_value(at))->consumer = c;
    }
}

static void move_groups(void *ctx, void **items, unsigned n)
{
    (void)ctx;
    for (unsigned i = 0; i < n; i++) {
        struct stream_group *g = relocate_heap(items[i]);
        stream_group_moved(g, items[i]);
        items[i] = g;
        g->name = relocate_heap(g->name);
        table_moved(&g->consumers);
    }
}

struct nth_group {
    uint64_t skip;
    struct stream_group *found;
};

static void find_nth(void *ctx, void *item)
{
    struct nth_group *nth = ctx;
    if (!nth->found && nth->skip-- == 0)
        nth->found = item;
}

/* The group is number at->index among those at the scan cursor at->cursor. Its consumers come first. */
static bool relocate_pending(struct stream *s, struct value_position *at)
{
    struct nth_group nth = { at->index, NULL };
    uint64_t next = table_scan(&s->groups, at->cursor, find_nth, &nth);
    if (!nth.found) {
        *at = (struct value_position){ .stage = STAGE_PENDING, .cursor = next };
        return next == 0;
    }
    bool is_within_pending = at->id[0] || at->id[1];
    if (!is_within_pending && !table_relocate(&nth.found->consumers, &at->hash, move_consumers, NULL))
        return false;
    at->index += relocate_leaf(&nth.found->pending, at, move_pending);
    return false;
}

static void set_stream(void *stream, void *group)
{
    ((struct stream_group *)group)->stream = stream;
}

/* A stream with many groups stays, because each of them points to it. */
static struct stream *move_stream(struct stream *old)
{
    enum { GROUPS_MAX = 64 };
    struct stream *s = old->groups.count > GROUPS_MAX ? old : relocate_heap(old);
    if (s == old)
        return s;
    table_moved(&s->groups);
    uint64_t cursor = 0;
    do {
        cursor = table_scan(&s->groups, cursor, set_stream, s);
    } while (cursor);
    return s;
}

bool stream_relocate(struct value_ref *r, struct value_position *at)
{
    struct stream *s = r->object = move_stream(r->object);
    if (at->stage == STAGE_PURGED) {
        if (s->purged)
            s->purged = relocate_heap(s->purged);
        at->stage += !s->purged || relocate_leaf(s->purged, at, keep_value);
    }
    if (at->stage == STAGE_PURGED)
        return false;
    if (at->stage == STAGE_NODES) {
        at->stage += relocate_leaf(&s->nodes, at, move_node);
        return at->stage != STAGE_NODES && s->groups.count == 0;
    }
    if (at->stage == STAGE_GROUPS) {
        at->stage += table_relocate(&s->groups, &at->hash, move_groups, NULL);
        return false;
    }
    return relocate_pending(s, at);
}
