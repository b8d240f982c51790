/* The slot table, and the lists of open slots. */
#include "cluster/machine.h"

#include "common/memory/alloc.h"

void slot_assign(struct cluster *c, unsigned slot, struct cluster_node *n)
{
    struct cluster_node *old = slot_owner(c, slot);
    if (old == n)
        return;
    if (old)
        old->n_slots--;
    if (n) {
        uint16_t w = (uint16_t)(slot / 64);
        n->first_word = n->n_slots && n->first_word < w ? n->first_word : w;
        n->last_word = n->n_slots && n->last_word > w ? n->last_word : w;
        n->n_slots++;
    }
    c->slots_assigned += (n != NULL) - (old != NULL);
    c->owner[slot] = n ? (uint16_t)n->index : NOBODY;
    bit_clear(c->unclaimed, slot);
    c->slots_version++;
    c->todo_state = c->todo_slots = true;
    if (!c->todo_save)
        save_later(c);
}

void slots_drop_all(struct cluster *c, struct cluster_node *n)
{
    uint8_t slots[WIRE_SLOTS];
    slots_bitmap(c, n, slots);
    EACH_BIT(slots, s)
    slot_assign(c, s, NULL);
}

/* ---- slots on their way ---- */

static size_t move_place(const struct moves *m, unsigned slot)
{
    size_t lo = 0, hi = m->n;
    while (lo < hi) {
        size_t mid = (lo + hi) / 2;
        if (m->v[mid].slot < slot)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

struct cluster_node *move_get(const struct moves *m, unsigned slot)
{
    if (!m->n)
        return NULL;
    size_t i = move_place(m, slot);
    return i < m->n && m->v[i].slot == slot ? m->v[i].node : NULL;
}

unsigned cluster_next_move(const struct cluster *c, unsigned slot)
{
    size_t out = move_place(&c->migrating, slot), in = move_place(&c->importing, slot);
    unsigned a = out < c->migrating.n ? c->migrating.v[out].slot : CLUSTER_SLOTS;
    unsigned b = in < c->importing.n ? c->importing.v[in].slot : CLUSTER_SLOTS;
    return a < b ? a : b;
}

void move_set(struct moves *m, unsigned slot, struct cluster_node *n)
{
    if (!n && !m->n)
        return;
    size_t i = move_place(m, slot);
    bool there = i < m->n && m->v[i].slot == slot;
    if (!n) {
        if (there)
            memmove(m->v + i, m->v + i + 1, (--m->n - i) * sizeof *m->v);
        return;
    }
    if (!there) {
        if (m->n == m->cap) {
            m->cap = m->cap ? m->cap * 2 : 4;
            m->v = mem_realloc(m->v, m->cap * sizeof *m->v);
        }
        memmove(m->v + i + 1, m->v + i, (m->n++ - i) * sizeof *m->v);
    }
    m->v[i] = (struct move){ (uint16_t)slot, n };
}

/* ---- bitmaps ---- */

uint64_t slots_word(const struct cluster *c, const struct cluster_node *n, unsigned w)
{
    if (!n->n_slots || w < n->first_word || w > n->last_word)
        return 0;
    const uint16_t *owner = c->owner + (size_t)w * 64, index = (uint16_t)n->index;
    uint16_t differ = 0;
    for (unsigned i = 0; i < 64; i++) /* the compiler vectorizes this, and most words have a single owner */
        differ |= owner[i] ^ owner[0];
    if (!differ)
        return owner[0] == index ? UINT64_MAX : 0;
    uint64_t word = 0;
    for (unsigned i = 0; i < 64; i++)
        word |= (uint64_t)(owner[i] == index) << i;
    return word;
}

const uint8_t *slots_bitmap(const struct cluster *c, const struct cluster_node *n, uint8_t *space)
{
    memset(space, 0, WIRE_SLOTS);
    for (unsigned w = n->first_word; n->n_slots && w <= n->last_word; w++)
        bits_set_word(space, w, slots_word(c, n, w));
    return space;
}

bool slots_any_of(const struct cluster *c, const struct cluster_node *n, const uint8_t *slots)
{
    for (unsigned w = n->first_word; w <= n->last_word; w++)
        if (bits_word(slots, w) && bits_word(slots, w) & slots_word(c, n, w))
            return true;
    return false;
}
