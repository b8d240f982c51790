/* Edits a large document in place, and makes its indexes follow (see doc_index.h and doc_index_inner.h).
 *
 * An index treats each child together with the delimiter before it, and does not care whether that is a bracket or a
 * comma. Adding or removing a first child is therefore no special case. */
#include "server/types/doc_index_inner.h"

#include "common/hash.h"

/* A splice that has been applied to the text, but not yet to the indexes. Sums of offsets may wrap around. */
struct change {
    struct doc_large *large;
    const struct doc_splice *splice;
    uint32_t growth;    /* of the text */
    uint64_t name_hash; /* of a removed member */
};

static void shift_marks(struct doc_index *ix, uint32_t first, uint32_t bytes, uint32_t children)
{
    uint32_t keys = ix->is_object ? 0 : children;
    ix->children += children;
    if (bytes == 0)
        return;
    for (struct doc_mark *mark = ix->marks + first, *last = ix->marks + ix->blocks; mark <= last; mark++) {
        mark->offset += bytes;
        mark->key += keys;
    }
}

/* The functions that return bool leave an index that must be dropped if they return false. */

/* Returns the run that takes the children that are inserted at `offset`, or adds a block for them. */
static bool find_run(struct doc_large *d, struct doc_index *ix, uint32_t offset, uint32_t *ret_block)
{
    uint32_t block = index_block_at(ix, offset);
    if (block > 0 && ix->marks[block].offset == offset && block_size(ix, block - 1) < RUN_BYTES) {
        block--;
    } else if (block == ix->blocks || block_size(ix, block) > RUN_MAX) {
        if (!index_reserve(d, ix, 1))
            return false;
        memmove(ix->marks + block + 1, ix->marks + block, (++ix->blocks - block) * sizeof(*ix->marks));
        ix->marks[block].inner = NULL;
        if (ix->is_object)
            ix->marks[block].key = ix->marks[block - 1].key + 1;
    }
    *ret_block = block;
    return true;
}

/* The members from `delimiter` on are new, and `block` has the first of them. Each later block starts a new group, or
 * else batches of members would make one group grow without limit. */
static void add_members(struct doc_large *d, struct doc_index *ix, uint32_t start, uint32_t block, uint32_t delimiter)
{
    for (uint32_t group = ix->marks[block].key; ix->groups && block < ix->blocks; block++, group++) {
        uint32_t end = start + ix->marks[block + 1].offset;
        ix->marks[block].key = group;
        if (delimiter < end)
            index_add_names(d, ix, (struct doc_range){ delimiter, end }, group);
        delimiter = end;
    }
}

static bool follow_insertion(const struct change *c, struct doc_index *ix, uint32_t start)
{
    uint32_t at = c->splice->range.start, block;
    uint32_t delimiter = at == start + index_size(ix) - 1 ? at : at - 1;
    if (!find_run(c->large, ix, delimiter - start, &block))
        return false;
    shift_marks(ix, block + 1, c->growth, c->splice->count);
    if (block_size(ix, block) > RUN_MAX && !index_split(c->large, ix, start, block))
        return false;
    if (ix->groups)
        add_members(c->large, ix, start, block, delimiter);
    return true;
}

static bool follow_removal(const struct change *c, struct doc_index *ix, uint32_t start)
{
    const struct doc_splice *s = c->splice;
    if (s->count == ix->children)
        return false;
    uint32_t from = s->range.name - 1 - start, to = s->range.end - start;
    uint32_t first = index_block_at(ix, from), last = index_block_at(ix, to - 1);
    bool keeps_head = ix->marks[first].offset < from, keeps_tail = ix->marks[last + 1].offset > to;
    if (ix->groups)
        doc_groups_remove(ix->groups, c->name_hash, ix->marks[first].key);
    shift_marks(ix, last + 1, c->growth, -s->count);
    if (keeps_tail && last > first)
        ix->marks[last] = (struct doc_mark){ from, s->ordinal, NULL };
    uint32_t gone = first + keeps_head, kept = last + !keeps_tail;
    if (gone >= kept)
        return true;
    for (uint32_t block = gone; block < kept; block++)
        index_drop(c->large, &ix->marks[block].inner);
    memmove(ix->marks + gone, ix->marks + kept, (ix->blocks + 1 - kept) * sizeof(*ix->marks));
    ix->blocks -= kept - gone;
    index_trim(c->large, ix);
    return true;
}

static void follow(const struct change *, struct doc_index **, uint32_t start, uint32_t depth);

/* The splice replaces a child of this container, or lies within one. */
static bool follow_in_child(const struct change *c, struct doc_index *ix, uint32_t start, uint32_t depth)
{
    uint32_t block = index_block_at(ix, c->splice->range.start - start);
    bool is_run = block_size(ix, block) <= RUN_MAX;
    struct doc_index **inner = &ix->marks[block].inner;
    if (*inner)
        follow(c, inner, start + ix->marks[block + 1].offset - index_size(*inner), depth + 1);
    shift_marks(ix, block + 1, c->growth, 0);
    return !is_run || block_size(ix, block) <= RUN_MAX || index_split(c->large, ix, start, block);
}

static bool is_worth_keeping(const struct doc_index *ix)
{
    enum { AVERAGE_BLOCK_MIN = RUN_BYTES / 4 };
    if (index_size(ix) <= RUN_MAX)
        return false; /* The container may now be a part of a run, which has no inner index. */
    return index_size(ix) / ix->blocks >= AVERAGE_BLOCK_MIN; /* Deletions leave small blocks. */
}

/* `start` and `depth` are those of the container. */
static void follow(const struct change *c, struct doc_index **slot, uint32_t start, uint32_t depth)
{
    const struct doc_splice *s = c->splice;
    struct doc_index *ix = *slot;
    bool ok;
    if (s->range.depth == depth)
        ok = false; /* The container itself has been replaced. */
    else if (s->range.depth > depth + 1 || s->kind == SPLICE_REPLACE)
        ok = follow_in_child(c, ix, start, depth);
    else if (s->kind == SPLICE_INSERT)
        ok = follow_insertion(c, ix, start);
    else
        ok = follow_removal(c, ix, start);
    if (!ok || !is_worth_keeping(ix))
        index_drop(c->large, slot);
    else if (ix->groups && !doc_groups_suits(ix->groups, index_size(ix)))
        index_drop_groups(c->large, ix);
}

static char byte_at(struct doc_large *d, uint32_t at)
{
    return doc_store_view(&d->store, at, at + 1).p[at];
}

struct doc_range doc_large_removed_by(struct doc_large *d, const struct doc_splice *s)
{
    if (s->kind != SPLICE_REMOVE)
        return (struct doc_range){ s->range.start, s->range.end };
    struct doc_range range = { s->range.name, s->range.end };
    if (byte_at(d, range.start - 1) == ',')
        range.start--;
    else if (byte_at(d, range.end) == ',')
        range.end++;
    return range;
}

void doc_large_splice(struct doc_large *d, const struct doc_splice *s)
{
    struct doc_range removed = doc_large_removed_by(d, s);
    struct change change = { d, s, (uint32_t)s->text.n - (removed.end - removed.start), 0 };
    if (s->kind == SPLICE_REMOVE && s->range.name < s->range.start)
        change.name_hash = hash_bytes(doc_name(doc_store_view(&d->store, s->range.name, s->range.start), s->range));
    doc_store_splice(&d->store, removed.start, removed.end - removed.start, s->text);
    if (d->root)
        follow(&change, &d->root, 0, 0);
}
