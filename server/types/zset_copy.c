/* A large sorted set copied: the tree node by node, the items leaf by leaf. Items lie anywhere in
 * memory, and so do the buckets that their twins go to: both are fetched for a leaf at once, so
 * that the processor waits for many of them at a time. */
#include "common/memory/alloc.h"
#include "common/memory/slab.h"
#include "server/types/zset_inner.h"

struct copying {
    struct members *members; /* of the copy */
    struct zleaf *last;      /* leaf that was made */
};

static void fetch_leaf(const struct zleaf *l)
{
    for (unsigned i = 0; l && i < l->n; i++)
        table_fetch(zleaf_item(l, i));
}

static void *item_copy(const void *item)
{
    size_t n = zset_item_ops.size(item);
    return memcpy(slab_alloc(n), item, n);
}

static struct zleaf *copy_leaf(struct copying *c, const struct zleaf *from)
{
    uint64_t hash[ZLEAF_MAX];
    fetch_leaf(from->next);
    struct zleaf *to = mem_dup(from, zleaf_bytes(from->cap));
    to->prev = c->last;
    to->next = NULL;
    if (c->last)
        c->last->next = to;
    c->last = to;
    for (unsigned i = 0; i < from->n; i++) {
        void *twin = item_copy(zleaf_item(from, i));
        zleaf_set_item(to, i, twin);
        hash[i] = hash_bytes(member_name(twin));
        table_prefetch_bucket(table_place(&c->members->table, hash[i]), hash[i]);
    }
    for (unsigned i = 0; i < from->n; i++)
        members_insert(c->members, &zset_item_ops, hash[i], zleaf_item(to, i));
    return to;
}

static void *copy_node(struct copying *c, void *node, unsigned height);

/* What it says of its children is true of their copies, but for where these and their items are. */
static struct zinner *copy_inner(struct copying *c, const struct zinner *from, unsigned height)
{
    struct zinner *to = mem_alloc(sizeof *to);
    *to = *from;
    for (unsigned i = 0; i < from->n; i++) {
        void *child = copy_node(c, from->child[i], height - 1);
        to->child[i] = child;
        to->item[i] = height == 1 ? zleaf_item(child, 0) : ((struct zinner *)child)->item[0];
    }
    return to;
}

/* No deeper than the tree, which is ZTREE_HEIGHT_MAX at most. */
static void *copy_node(struct copying *c, void *node, unsigned height)
{
    return height ? (void *)copy_inner(c, node, height) : copy_leaf(c, node);
}

struct zset *zset_copy(const struct zset *from)
{
    struct zset *to = slab_alloc(sizeof *to);
    *to = (struct zset){ members_new(from->tree.count), from->tree };
    struct copying c = { to->members, NULL };
    to->tree.root = copy_node(&c, from->tree.root, from->tree.height);
    return to;
}
