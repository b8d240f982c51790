/* See tx_sets.h. */
#include "cluster/gateway/tx_sets.h"

#include <stdlib.h>

#include "cluster/slot_bits.h"
#include "common/memory/alloc.h"
#include "common/xxh3.h"

static int compare_slots(const void *a, const void *b)
{
    return *(const uint16_t *)a - *(const uint16_t *)b;
}

struct tx_slots tx_slots_of(const uint16_t *unsorted, size_t n)
{
    n = unsorted ? n : CLUSTER_SLOTS;
    struct tx_slots s = { mem_alloc((n + 1) * sizeof(*s.v)), 0 };
    for (size_t i = 0; i < n; i++)
        s.v[i] = unsorted ? unsorted[i] : (uint16_t)i;
    if (unsorted)
        qsort(s.v, n, sizeof(*s.v), compare_slots);
    for (size_t i = 0; i < n; i++)
        if (s.n == 0 || s.v[s.n - 1] != s.v[i])
            s.v[s.n++] = s.v[i];
    return s;
}

void tx_slots_done(struct tx_slots *s)
{
    mem_free(s->v);
    *s = (struct tx_slots){ 0 };
}

bool tx_slots_has(struct tx_slots s, unsigned slot)
{
    uint16_t key = (uint16_t)slot;
    return s.n && bsearch(&key, s.v, s.n, sizeof(key), compare_slots);
}

void tx_slots_add(struct tx_slots *s, struct tx_slots more)
{
    struct tx_slots all = { mem_alloc((s->n + more.n + 1) * sizeof(*all.v)), 0 };
    for (size_t a = 0, b = 0; a < s->n || b < more.n;) {
        uint16_t next = b == more.n || (a < s->n && s->v[a] < more.v[b]) ? s->v[a++] : more.v[b++];
        if (all.n == 0 || all.v[all.n - 1] != next)
            all.v[all.n++] = next;
    }
    mem_free(s->v);
    *s = all;
}

void tx_slots_remove(struct tx_slots *s, struct tx_slots fewer)
{
    size_t kept = 0;
    for (size_t i = 0; i < s->n; i++)
        if (!tx_slots_has(fewer, s->v[i]))
            s->v[kept++] = s->v[i];
    s->n = kept;
}

bool tx_slots_overlap(struct tx_slots s, const uint8_t *bitmap)
{
    for (size_t i = 0; i < s.n; i++)
        if (bit_get(bitmap, s.v[i]))
            return true;
    return false;
}

void tx_ranges_done(struct tx_ranges *r)
{
    mem_free(r->v);
    *r = (struct tx_ranges){ 0 };
}

bool tx_ranges_has(const struct tx_ranges *r, uint64_t number)
{
    size_t i = r->n;
    while (i && r->v[i - 1].first > number)
        i--;
    return i && number <= r->v[i - 1].last;
}

void tx_ranges_append(struct tx_ranges *r, struct tx_range next)
{
    if (r->n && next.first <= r->v[r->n - 1].last + 1) {
        if (next.last > r->v[r->n - 1].last)
            r->v[r->n - 1].last = next.last;
        return;
    }
    if (r->n == r->cap) {
        r->cap = r->cap ? 2 * r->cap : 4;
        r->v = mem_realloc(r->v, r->cap * sizeof(*r->v));
    }
    r->v[r->n++] = next;
}

void tx_ranges_add(struct tx_ranges *r, const struct tx_ranges *more)
{
    struct tx_ranges all = { 0 };
    for (size_t a = 0, b = 0; a < r->n || b < more->n;) {
        bool own = b == more->n || (a < r->n && r->v[a].first < more->v[b].first);
        tx_ranges_append(&all, own ? r->v[a++] : more->v[b++]);
    }
    mem_free(r->v);
    *r = all;
}

uint64_t tx_key(unsigned slot, struct bytes name)
{
    return (uint64_t)slot << TX_KEY_SLOT_SHIFT | (uint32_t)xxh3(name);
}

static int compare_keys(const void *a, const void *b)
{
    return (*(const uint64_t *)a > *(const uint64_t *)b) - (*(const uint64_t *)a < *(const uint64_t *)b);
}

struct tx_ranges tx_keys_of(const uint64_t *unsorted, size_t n)
{
    struct tx_ranges keys = { 0 };
    if (n == 0)
        return keys;
    uint64_t *sorted = mem_dup(unsorted, n * sizeof(*sorted));
    qsort(sorted, n, sizeof(*sorted), compare_keys);
    for (size_t i = 0; i < n; i++)
        tx_ranges_append(&keys, (struct tx_range){ sorted[i], sorted[i] });
    mem_free(sorted);
    return keys;
}

/* Returns the position of the first range in this slot or a later one. */
static size_t find_slot(const struct tx_ranges *keys, unsigned slot)
{
    size_t low = 0;
    for (size_t high = keys->n; low < high;) {
        size_t middle = low + (high - low) / 2;
        if (keys->v[middle].first >> TX_KEY_SLOT_SHIFT < slot)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

struct tx_ranges tx_keys_in(const struct tx_ranges *keys, struct tx_slots slots)
{
    struct tx_ranges part = { 0 };
    for (size_t i = 0; keys->n && i < slots.n; i++)
        for (size_t at = find_slot(keys, slots.v[i]), end = find_slot(keys, slots.v[i] + 1U); at < end; at++)
            tx_ranges_append(&part, keys->v[at]);
    return part;
}

bool tx_keys_conflict(const struct tx_ranges *a, const struct tx_ranges *b, unsigned slot)
{
    size_t i = find_slot(a, slot), a_end = find_slot(a, slot + 1);
    size_t j = find_slot(b, slot), b_end = find_slot(b, slot + 1);
    if (i == a_end || j == b_end)
        return true;
    while (i < a_end && j < b_end) {
        if (a->v[i].last < b->v[j].first)
            i++;
        else if (b->v[j].last < a->v[i].first)
            j++;
        else
            return true;
    }
    return false;
}
