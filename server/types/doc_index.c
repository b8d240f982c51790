/* Builds the indexes of containers and finds children with them (see doc_index.h and doc_index_inner.h). */
#include "server/types/doc_index_inner.h"

#include "common/assert.h"
#include "common/hash.h"
#include "common/memory/alloc.h"
#include "common/memory/relocate.h"
#include "common/sizes.h"

/* ---- memory ---- */

static void free_counted(struct doc_large *d, void *block)
{
    if (block)
        d->index_bytes -= mem_usable(block);
    mem_free(block);
}

void index_drop_groups(struct doc_large *d, struct doc_index *ix)
{
    free_counted(d, ix->groups);
    ix->groups = NULL;
}

void index_drop(struct doc_large *d, struct doc_index **slot)
{
    struct doc_index *ix = *slot;
    if (!ix)
        return;
    for (uint32_t i = 0; i < ix->blocks; i++)
        index_drop(d, &ix->marks[i].inner);
    free_counted(d, ix->groups);
    free_counted(d, ix->marks);
    free_counted(d, ix);
    *slot = NULL;
}

/* Gives the index room for a number of marks, and a sixteenth more. */
static bool resize_marks(struct doc_large *d, struct doc_index *ix, uint32_t marks_n)
{
    size_t old = ix->marks ? mem_usable(ix->marks) : 0;
    uint32_t cap = marks_n + (marks_n / 16);
    struct doc_mark *marks = mem_try_realloc(ix->marks, cap * sizeof(*marks));
    if (!marks)
        return false;
    d->index_bytes += mem_usable(marks) - old;
    ix->marks = marks;
    ix->marks_cap = cap;
    return true;
}

bool index_reserve(struct doc_large *d, struct doc_index *ix, uint32_t more_marks)
{
    uint32_t needed = ix->blocks + 1 + more_marks;
    return needed <= ix->marks_cap || resize_marks(d, ix, needed);
}

void index_trim(struct doc_large *d, struct doc_index *ix)
{
    enum { SLACK = 4 };
    if (ix->marks_cap > ix->blocks + (ix->blocks / 4) + SLACK)
        (void)resize_marks(d, ix, ix->blocks + 1);
}

struct doc_large *doc_large_new(struct blob *take)
{
    struct doc_large *d = mem_zalloc(sizeof(*d));
    doc_store_init(&d->store, take);
    return d;
}

void doc_large_drop_indexes(struct doc_large *d)
{
    index_drop(d, &d->root);
}

void doc_large_free(struct doc_large *d)
{
    doc_large_drop_indexes(d);
    doc_store_done(&d->store);
    mem_free(d);
}

size_t doc_large_memory(const struct doc_large *d)
{
    return sizeof(*d) + doc_store_memory(&d->store) + d->index_bytes;
}

static void *relocate_counted(struct doc_large *d, void *block)
{
    if (!block)
        return NULL;
    d->index_bytes -= mem_usable(block);
    block = relocate_heap(block);
    d->index_bytes += mem_usable(block);
    return block;
}

static struct doc_index *index_relocate(struct doc_large *d, struct doc_index *ix)
{
    if (!ix)
        return NULL;
    ix = relocate_counted(d, ix);
    ix->marks = relocate_counted(d, ix->marks);
    ix->groups = relocate_counted(d, ix->groups);
    for (uint32_t i = 0; i < ix->blocks; i++)
        ix->marks[i].inner = index_relocate(d, ix->marks[i].inner);
    return ix;
}

struct doc_large *doc_large_relocate(struct doc_large *d)
{
    d = relocate_heap(d);
    doc_store_relocate(&d->store);
    d->root = index_relocate(d, d->root);
    return d;
}

/* ---- blocks ---- */

static struct doc_range block_range(const struct doc_index *ix, uint32_t start, uint32_t block)
{
    return (struct doc_range){ start + ix->marks[block].offset, start + ix->marks[block + 1].offset };
}

/* The view includes the delimiter after the range, which ends a number. */
static struct bytes view_children(struct doc_large *d, struct doc_range range)
{
    return doc_store_view(&d->store, range.start, range.end + 1);
}

static struct doc_node child_after(struct bytes text, bool is_member, uint32_t delimiter)
{
    uint32_t name = delimiter + 1, start = is_member ? doc_skip(text, name) + 1 : name;
    return (struct doc_node){ .name = name, .start = start, .end = doc_skip(text, start) };
}

uint32_t index_block_at(const struct doc_index *ix, uint32_t offset)
{
    uint32_t first = 0;
    for (uint32_t n = ix->blocks + 1; n > 1; n -= n / 2)
        first += ix->marks[first + (n / 2)].offset <= offset ? n / 2 : 0;
    return first;
}

/* Returns the last block whose key is at most `key`, or the first block if there is none. */
static uint32_t block_with_key(const struct doc_index *ix, uint32_t key)
{
    uint32_t first = 0;
    for (uint32_t n = ix->blocks; n > 1; n -= n / 2)
        first += ix->marks[first + (n / 2)].key <= key ? n / 2 : 0;
    return first;
}

/* Writes the marks that a block needs in addition to its own. Returns their number. */
static uint32_t mark_children(struct bytes text, bool is_object, uint32_t start, struct doc_range range,
                              struct doc_mark *marks, uint32_t *ret_children)
{
    uint32_t added = 0, children = 0, block = range.start;
    for (uint32_t at = range.start, end; at < range.end; at = end, children++) {
        end = child_after(text, is_object, at).end;
        if (at - block >= RUN_BYTES || (at > block && end - block > RUN_MAX)) {
            marks[++added] = (struct doc_mark){ at - start, marks[0].key + (is_object ? 0 : children), NULL };
            block = at;
        }
    }
    *ret_children = children;
    return added;
}

static bool split_and_count(struct doc_large *d, struct doc_index *ix, uint32_t start, uint32_t block,
                            uint32_t *ret_children)
{
    /* Of two adjacent blocks, the first has RUN_BYTES or both together have more than RUN_MAX. */
    uint32_t added_max = (block_size(ix, block) / RUN_BYTES) + 1;
    if (!index_reserve(d, ix, added_max))
        return false;
    struct doc_range range = block_range(ix, start, block);
    struct doc_mark *next = ix->marks + block + 1;
    size_t rest = (ix->blocks - block) * sizeof(*next);
    memmove(next + added_max, next, rest);
    uint32_t added = mark_children(view_children(d, range), ix->is_object, start, range, next - 1, ret_children);
    ASSERT(added <= added_max);
    memmove(next + added, next + added_max, rest);
    ix->blocks += added;
    index_trim(d, ix);
    return true;
}

bool index_split(struct doc_large *d, struct doc_index *ix, uint32_t start, uint32_t block)
{
    uint32_t children;
    return split_and_count(d, ix, start, block, &children);
}

/* ---- containers ---- */

static struct doc_index *index_try_build(struct doc_container *c)
{
    struct doc_large *d = c->large;
    uint32_t start = c->node.start, size = c->node.end - start;
    if (!c->may_build || size < DOC_INDEXED_MIN)
        return NULL;
    if (d->index_bytes > d->store.blob->n / 2)
        return NULL; /* Deeply nested containers would each need an index for nearly the same text. */
    struct doc_index *ix = mem_try_alloc(sizeof(*ix));
    if (!ix)
        return NULL;
    d->index_bytes += mem_usable(ix);
    *ix = (struct doc_index){ .is_object = doc_store_view(&d->store, start, start + 1).p[start] == '{' };
    if (!index_reserve(d, ix, 1)) {
        index_drop(d, &ix);
        return NULL;
    }
    ix->marks[0] = (struct doc_mark){ 0 };
    ix->marks[++ix->blocks] = (struct doc_mark){ .offset = size - 1 };
    c->scanned += size;
    if (split_and_count(d, ix, start, 0, &ix->children))
        ix->marks[ix->blocks].key = ix->children;
    else
        index_drop(d, &ix);
    return ix;
}

bool doc_index_open(struct doc_container *c)
{
    struct doc_index **slot = &c->large->root;
    uint32_t end = (uint32_t)c->large->store.blob->n;
    for (uint32_t depth = 0; depth < c->node.depth; depth++) {
        struct doc_index *parent = *slot;
        if (!parent)
            return false;
        uint32_t start = end - index_size(parent), block = index_block_at(parent, c->node.start - start);
        if (block_size(parent, block) <= RUN_MAX)
            return false;
        slot = &parent->marks[block].inner;
        end = block_range(parent, start, block).end;
    }
    c->node.end = end;
    if (!*slot)
        *slot = index_try_build(c);
    c->index = *slot;
    return c->index != NULL;
}

uint32_t doc_index_count(const struct doc_container *c)
{
    return c->index->children;
}

struct doc_node doc_index_element(struct doc_container *c, uint32_t ordinal)
{
    const struct doc_index *ix = c->index;
    ASSERT(ordinal < ix->children);
    uint32_t block = block_with_key(ix, ordinal);
    struct doc_range range = block_range(ix, c->node.start, block);
    struct doc_node element = { range.start + 1, range.start + 1, range.end, c->node.depth + 1 };
    if (block_size(ix, block) > RUN_MAX)
        return element;
    struct bytes text = view_children(c->large, range);
    for (uint32_t i = ix->marks[block].key; i < ordinal; i++)
        element.start = doc_skip(text, element.start) + 1;
    element.name = element.start;
    if (ordinal + 1 < ix->marks[block + 1].key)
        element.end = doc_skip(text, element.start);
    c->scanned += element.end - range.start;
    return element;
}

/* ---- names ---- */

/* Returns the name of a block's only member. It views little more than that, so the gaps in the value stay. */
static struct bytes only_name(struct doc_large *d, struct doc_range block)
{
    enum { FIRST_VIEW = 64 };
    uint32_t name = block.start + 1, at = name + 1;
    for (size_t viewed = FIRST_VIEW;; viewed *= 2) {
        uint32_t end = (uint32_t)least(block.start + viewed, block.end);
        struct bytes text = doc_store_view(&d->store, block.start, end);
        for (; at < end; at += text.p[at] == '\\' ? 2 : 1)
            if (text.p[at] == '"')
                return bytes_of(text.p + name, at + 1 - name);
    }
}

static void add_name(struct doc_large *d, struct doc_index *ix, struct bytes name, uint32_t group)
{
    if (!doc_groups_add(ix->groups, hash_bytes(name), group))
        index_drop_groups(d, ix);
}

void index_add_names(struct doc_large *d, struct doc_index *ix, struct doc_range range, uint32_t group)
{
    struct bytes text = view_children(d, range);
    for (struct doc_node member = { .end = range.start }; ix->groups && member.end < range.end;) {
        member = child_after(text, true, member.end);
        add_name(d, ix, doc_name(text, member), group);
    }
}

static void try_build_groups(struct doc_container *c)
{
    struct doc_index *ix = c->index;
    ix->groups = doc_groups_try_new(ix->children, ix->blocks, index_size(ix));
    if (!ix->groups)
        return;
    c->large->index_bytes += mem_usable(ix->groups);
    for (uint32_t block = 0; block < ix->blocks; block++) {
        struct doc_range range = block_range(ix, c->node.start, block);
        ix->marks[block].key = block;
        if (block_size(ix, block) > RUN_MAX)
            add_name(c->large, ix, only_name(c->large, range), block);
        else
            index_add_names(c->large, ix, range, block);
        ASSERT(ix->groups);
        c->scanned += least(block_size(ix, block), RUN_MAX);
    }
}

/* A quoted name cannot be the beginning of another one, so a member's name need not be scanned to compare it. */
static bool has_name(struct bytes text, struct doc_range member, struct bytes name)
{
    return member.end - member.start > name.n && memcmp(text.p + member.start + 1, name.p, name.n) == 0;
}

static bool find_in_block(struct doc_container *c, uint32_t block, struct bytes name, struct doc_node *ret_member)
{
    struct doc_range rest = block_range(c->index, c->node.start, block);
    bool is_run = block_size(c->index, block) <= RUN_MAX;
    uint32_t viewed_end = is_run ? rest.end : (uint32_t)least(rest.start + name.n, rest.end);
    struct bytes text = view_children(c->large, (struct doc_range){ rest.start, viewed_end });
    c->scanned += viewed_end - rest.start;
    while (!has_name(text, rest, name)) {
        rest.start = is_run ? child_after(text, true, rest.start).end : rest.end;
        if (rest.start == rest.end)
            return false;
    }
    uint32_t start = rest.start + 1 + (uint32_t)name.n + 1;
    uint32_t end = is_run ? doc_skip(text, start) : rest.end;
    *ret_member = (struct doc_node){ rest.start + 1, start, end, c->node.depth + 1 };
    return true;
}

static bool find_in_group(struct doc_container *c, uint32_t group, struct bytes name, struct doc_node *ret_member)
{
    for (uint32_t block = block_with_key(c->index, group) + 1; block-- && c->index->marks[block].key == group;)
        if (find_in_block(c, block, name, ret_member))
            return true;
    return false;
}

bool doc_index_member(struct doc_container *c, struct bytes name, struct doc_node *ret_member)
{
    enum { SEARCHED_BLOCKS_MAX = 3 };
    struct doc_index *ix = c->index;
    if (!ix->groups && ix->blocks > SEARCHED_BLOCKS_MAX && c->may_build)
        try_build_groups(c);
    if (!ix->groups) {
        for (uint32_t block = 0; block < ix->blocks; block++)
            if (find_in_block(c, block, name, ret_member))
                return true;
        return false;
    }
    uint64_t hash = hash_bytes(name);
    for (uint32_t probes = 0, group; doc_groups_next(ix->groups, hash, &probes, &group);)
        if (find_in_group(c, group, name, ret_member))
            return true;
    return false;
}
