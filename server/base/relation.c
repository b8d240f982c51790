/* Names and clients (see relation.h). Two tables: names by (space, text), links by (name, side). Most names
 * never get a second link, so the first is part of its name and needs no allocation or table entry. */
#include "server/base/relation.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/copy.h"
#include "common/hash.h"
#include "common/work.h"

static struct bytes name_key(const void *item)
{
    const struct relation_name *n = item;
    return bytes_of(&n->space, offsetof(struct relation_name, text) - offsetof(struct relation_name, space) + n->n);
}

static struct bytes link_key(const void *item)
{
    const struct relation_link *l = item;
    return bytes_of(&l->name, 2 * sizeof(void *));
}

static uint64_t key_hash(struct bytes key)
{
    return hash_bytes(key);
}

/* A lookup hashes the caller's text, because reading a key that was just assembled from pieces stalls the CPU. */
static uint64_t name_hash(int space, struct bytes text)
{
    return hash_bytes(text) + (uint64_t)space * 0x9E3779B97F4A7C15u;
}

static uint64_t name_key_hash(struct bytes key)
{
    const struct relation_name *n = (const void *)(key.p - offsetof(struct relation_name, space));
    return name_hash(n->space, relation_text(n));
}

static const struct table_kind name_kind = { .key = name_key, .hash = name_key_hash };
static const struct table_kind link_kind = { .key = link_key, .hash = key_hash };

STATIC_ASSERT(offsetof(struct relation_link, side) == offsetof(struct relation_link, name) + sizeof(void *),
              "the key of a link is two pointers side by side");

void relation_init(struct relation *r)
{
    table_init(&r->names);
    table_init(&r->links);
    r->links_n = 0;
}

void relation_done(struct relation *r)
{
    ASSERT(r->names.count == 0 && r->links_n == 0);
    table_done(&r->names);
    table_done(&r->links);
}

void relation_side_init(struct relation_side *s)
{
    list_init(&s->links);
    s->links_n = 0;
}

static struct relation_name *new_name(int space, struct bytes text)
{
    struct relation_name *n = mem_alloc(sizeof(*n) + text.n);
    list_init(&n->links);
    n->links_n = 0;
    n->founder.side = NULL;
    n->user = NULL;
    n->space = space;
    n->n = (uint32_t)text.n;
    copy_bytes(n->text, text.p, text.n);
    return n;
}

static struct relation_name *find_name(const struct relation *r, int space, struct bytes text, uint64_t *ret_hash)
{
    char small[512] __attribute__((aligned(8)));
    size_t size = sizeof(struct relation_name) + text.n;
    struct relation_name *probe = size <= sizeof(small) ? (struct relation_name *)small : mem_alloc(size);
    probe->space = space;
    probe->n = (uint32_t)text.n;
    copy_bytes(probe->text, text.p, text.n);
    struct bytes key = name_key(probe);
    struct table_at at;
    *ret_hash = name_hash(space, text);
    struct relation_name *n = table_find(&r->names, &name_kind, *ret_hash, key, &at);
    if (probe != (struct relation_name *)small)
        mem_free(probe);
    return n;
}

struct relation_name *relation_find(const struct relation *r, int space, struct bytes text)
{
    uint64_t hash;
    return r->names.count ? find_name(r, space, text, &hash) : NULL;
}

struct relation_link *relation_find_link(const struct relation *r, const struct relation_name *name,
                                         const struct relation_side *side)
{
    if (name->founder.side == side)
        return (struct relation_link *)&name->founder;
    if (name->links_n == (name->founder.side != NULL))
        return NULL;
    const void *pair[2] = { name, side };
    struct bytes key = bytes_of(pair, sizeof(pair));
    struct table_at at;
    return table_find(&r->links, &link_kind, hash_bytes(key), key, &at);
}

struct relation_link *relation_link(struct relation *r, struct relation_side *side, void *owner, int space,
                                    struct bytes text)
{
    uint64_t hash;
    struct relation_name *name = find_name(r, space, text, &hash);
    if (name && relation_find_link(r, name, side))
        return NULL;
    if (!name) {
        name = new_name(space, text);
        table_insert(&r->names, &name_kind, hash, name, TABLE_NOT_DUE);
    }
    struct relation_link *l = name->founder.side ? mem_alloc(sizeof(*l)) : &name->founder;
    *l = (struct relation_link){ .name = name, .side = side, .owner = owner };
    list_push_back(&name->links, &l->in_name);
    list_push_back(&side->links, &l->in_side);
    side->links_n++;
    r->links_n++;
    name->links_n++;
    if (l != &name->founder)
        table_insert(&r->links, &link_kind, hash_bytes(link_key(l)), l, TABLE_NOT_DUE);
    return l;
}

void relation_unlink(struct relation *r, struct relation_link *l)
{
    struct relation_name *name = l->name;
    struct table_at at;
    work_count(1);
    r->links_n--;
    list_remove(&l->in_name);
    list_remove(&l->in_side);
    l->side->links_n--;
    if (l == &name->founder) {
        l->side = NULL;
    } else {
        at = table_locate(&r->links, hash_bytes(link_key(l)), l);
        table_remove(&r->links, &link_kind, &at);
        mem_free(l);
    }
    if (--name->links_n)
        return;
    at = table_locate(&r->names, name_hash(name->space, relation_text(name)), name);
    table_remove(&r->names, &name_kind, &at);
    mem_free(name);
}

/* The side has every link of the relation, so each name has one link. The tables are dropped as a whole. */
static void unlink_only_side(struct relation *r, struct relation_side *side)
{
    while (!list_empty(&side->links)) {
        struct relation_link *l = LIST_ITEM(list_first(&side->links), struct relation_link, in_side);
        struct relation_name *name = l->name;
        list_remove(&l->in_side);
        if (l != &name->founder)
            mem_free(l);
        mem_free(name);
    }
    side->links_n = 0;
    table_done(&r->names);
    table_done(&r->links);
    relation_init(r);
}

void relation_unlink_side(struct relation *r, struct relation_side *side)
{
    if (side->links_n > 0 && side->links_n == r->links_n)
        unlink_only_side(r, side);
    while (!list_empty(&side->links))
        relation_unlink(r, LIST_ITEM(list_first(&side->links), struct relation_link, in_side));
}
