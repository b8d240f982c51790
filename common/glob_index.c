/* See glob_index.h. */
#include "common/glob_index.h"

#include "common/memory/alloc.h"
#include "common/glob.h"
#include "common/hash.h"
#include "common/list.h"
#include "common/table/table.h"
#include "common/work.h"

/* A longer suffix rarely tells more patterns apart, and each additional length costs a lookup. */
enum { SUFFIX_MAX = 16 };

/* A pair of prefix and suffix lengths that some patterns have. */
struct shape {
    struct list_node in_shapes;
    size_t prefix, suffix;
    struct list groups;
};

/* The patterns of one shape with the same prefix and suffix. */
struct group {
    struct group_key {
        uint64_t hash; /* of the prefix and the suffix */
        struct shape *shape;
    } key;
    struct list_node in_shape;
    struct list entries;
};

struct glob_entry {
    struct list_node in_group;
    struct group *group;
    struct glob glob;
    void *item;
};

struct glob_index {
    struct table groups;
    struct list shapes;
};

static struct bytes key_of(const void *group)
{
    return bytes_of(&((const struct group *)group)->key, sizeof(struct group_key));
}

static uint64_t hash_of(struct bytes key)
{
    return hash_read8(key.p);
}

static const struct table_kind group_kind = { .key = key_of, .hash = hash_of };

/* The text must be at least as long as the prefix and the suffix together. */
static struct group_key key_for(struct shape *s, struct bytes text)
{
    uint64_t hash = hash_bytes(bytes_of(text.p, s->prefix));
    if (s->suffix)
        hash = 3 * hash + hash_bytes(bytes_of(text.p + text.n - s->suffix, s->suffix));
    return (struct group_key){ hash, s };
}

static struct group *find_group(const struct glob_index *x, struct group_key key)
{
    return table_find(&x->groups, &group_kind, key.hash, bytes_of(&key, sizeof key), NULL);
}

static size_t indexed_suffix(const struct glob *g)
{
    return g->suffix < SUFFIX_MAX ? g->suffix : SUFFIX_MAX;
}

static struct shape *find_shape(const struct glob_index *x, const struct glob *g)
{
    LIST_EACH(&x->shapes, n) {
        struct shape *s = LIST_ITEM(n, struct shape, in_shapes);
        if (s->prefix == g->prefix && s->suffix == indexed_suffix(g))
            return s;
    }
    return NULL;
}

struct glob_index *glob_index_new(void)
{
    struct glob_index *x = mem_alloc(sizeof(*x));
    table_init(&x->groups);
    list_init(&x->shapes);
    return x;
}

void glob_index_free(struct glob_index *x)
{
    if (!x)
        return;
    while (!list_empty(&x->shapes)) {
        struct shape *s = LIST_ITEM(list_first(&x->shapes), struct shape, in_shapes);
        struct group *g = LIST_ITEM(list_first(&s->groups), struct group, in_shape);
        glob_index_remove(x, LIST_ITEM(list_first(&g->entries), struct glob_entry, in_group));
    }
    table_done(&x->groups);
    mem_free(x);
}

struct glob_entry *glob_index_add(struct glob_index *x, struct bytes pattern, void *item)
{
    struct glob glob = glob_prepare(pattern);
    struct shape *s = find_shape(x, &glob);
    if (!s) {
        s = mem_alloc(sizeof(*s));
        *s = (struct shape){ .prefix = glob.prefix, .suffix = indexed_suffix(&glob) };
        list_init(&s->groups);
        list_push_back(&x->shapes, &s->in_shapes);
    }
    struct group_key key = key_for(s, pattern);
    struct group *g = find_group(x, key);
    if (!g) {
        g = mem_alloc(sizeof(*g));
        *g = (struct group){ .key = key };
        list_init(&g->entries);
        list_push_back(&s->groups, &g->in_shape);
        table_insert(&x->groups, &group_kind, key.hash, g, TABLE_NOT_DUE);
    }
    struct glob_entry *e = mem_alloc(sizeof(*e));
    *e = (struct glob_entry){ .group = g, .glob = glob, .item = item };
    list_push_back(&g->entries, &e->in_group);
    return e;
}

void glob_index_remove(struct glob_index *x, struct glob_entry *e)
{
    struct group *g = e->group;
    struct shape *s = g->key.shape;
    list_remove(&e->in_group);
    mem_free(e);
    if (!list_empty(&g->entries))
        return;
    struct table_at at = table_locate(&x->groups, g->key.hash, g);
    table_remove(&x->groups, &group_kind, &at);
    list_remove(&g->in_shape);
    mem_free(g);
    if (!list_empty(&s->groups))
        return;
    list_remove(&s->in_shapes);
    mem_free(s);
}

void *glob_index_find(const struct glob_index *x, struct bytes pattern)
{
    struct glob glob = glob_prepare(pattern);
    struct shape *s = find_shape(x, &glob);
    const struct group *g = s ? find_group(x, key_for(s, pattern)) : NULL;
    if (!g)
        return NULL;
    LIST_EACH(&g->entries, n) {
        const struct glob_entry *e = LIST_ITEM(n, struct glob_entry, in_group);
        work_count(1);
        if (bytes_eq(e->glob.pattern, pattern))
            return e->item;
    }
    return NULL;
}

/* The only group of the shape that can match the text, or NULL. Testing a single pattern is cheaper than hashing. */
static const struct group *candidates(const struct glob_index *x, struct shape *s, struct bytes text)
{
    if (text.n < s->prefix + s->suffix)
        return NULL;
    const struct group *first = LIST_ITEM(list_first(&s->groups), struct group, in_shape);
    if (&first->in_shape == list_last(&s->groups) && list_first(&first->entries) == list_last(&first->entries))
        return first;
    return find_group(x, key_for(s, text));
}

bool glob_index_search(const struct glob_index *x, struct bytes text, bool (*visit)(void *ctx, void *item), void *ctx)
{
    LIST_EACH(&x->shapes, at) {
        const struct group *g = candidates(x, LIST_ITEM(at, struct shape, in_shapes), text);
        work_count(1);
        if (!g)
            continue;
        LIST_EACH(&g->entries, n) {
            const struct glob_entry *e = LIST_ITEM(n, struct glob_entry, in_group);
            work_count(1);
            if (glob_test(&e->glob, text) && visit(ctx, e->item))
                return true;
        }
    }
    return false;
}
