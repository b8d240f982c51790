/* See ledger.h. Each write has a jump pointer beside its parent (Myers, "An applicative random-access stack"), which
 * finds an ancestor in logarithmic time. */
#include "tests/sim/ledger.h"

#include "common/memory/alloc.h"

struct write {
    uint64_t operation;
    write_id parent, jump, child, sibling;
    unsigned depth;
    uint32_t hosts[2];
};

struct ledger {
    struct write *v;
    write_id n, cap;
};

struct ledger *ledger_new(void)
{
    struct ledger *l = mem_alloc(sizeof(*l));
    *l = (struct ledger){ .v = mem_alloc(256 * sizeof(*l->v)), .n = 1, .cap = 256 };
    l->v[0] = (struct write){ .hosts = { UINT32_MAX, UINT32_MAX } };
    return l;
}

void ledger_free(struct ledger *l)
{
    mem_free(l->v);
    mem_free(l);
}

write_id ledger_apply(struct ledger *l, write_id data, uint64_t operation)
{
    for (write_id c = l->v[data].child; c; c = l->v[c].sibling)
        if (l->v[c].operation == operation)
            return c;
    if (l->n == l->cap) {
        l->cap *= 2;
        l->v = mem_realloc(l->v, l->cap * sizeof(*l->v));
    }
    struct write *parent = &l->v[data];
    const struct write *jump = &l->v[parent->jump];
    bool equal_jumps = parent->depth - jump->depth == jump->depth - l->v[jump->jump].depth;
    l->v[l->n] = (struct write){
        .operation = operation,
        .parent = data,
        .jump = equal_jumps ? jump->jump : data,
        .sibling = parent->child,
        .depth = parent->depth + 1,
    };
    return parent->child = l->n++;
}

static write_id ancestor(const struct ledger *l, write_id w, unsigned depth)
{
    while (l->v[w].depth > depth)
        w = l->v[l->v[w].jump].depth >= depth ? l->v[w].jump : l->v[w].parent;
    return w;
}

bool ledger_contains(const struct ledger *l, write_id data, write_id write)
{
    return ancestor(l, data, l->v[write].depth) == write;
}

write_id ledger_common(const struct ledger *l, write_id a, write_id b)
{
    a = ancestor(l, a, l->v[b].depth);
    b = ancestor(l, b, l->v[a].depth);
    while (a != b) {
        bool far = l->v[a].jump != l->v[b].jump;
        a = far ? l->v[a].jump : l->v[a].parent;
        b = far ? l->v[b].jump : l->v[b].parent;
    }
    return a;
}

unsigned ledger_count(const struct ledger *l, write_id data)
{
    return l->v[data].depth;
}

void ledger_mark(struct ledger *l, write_id data, enum ledger_place place, int host)
{
    for (write_id w = data; !(l->v[w].hosts[place] >> host & 1); w = l->v[w].parent)
        l->v[w].hosts[place] |= 1u << host;
}

uint32_t ledger_hosts(const struct ledger *l, write_id w, enum ledger_place place)
{
    return l->v[w].hosts[place];
}
