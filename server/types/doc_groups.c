/* See doc_groups.h. The table uses linear probing, and its slots are packed without padding.
 *
 * A slot is `(group + 1) << check_bits | check`. Two names can have equal slots, and then either slot serves both. */
#include "server/types/doc_groups.h"

#include <string.h>

#include "common/assert.h"
#include "common/memory/alloc.h"

enum { EMPTY, TOMBSTONE };

struct doc_groups {
    uint32_t slots, used; /* `used` includes the tombstones. */
    uint32_t object_bytes;
    uint8_t slot_bits, check_bits;
    uint8_t packed[];
};

struct doc_groups *doc_groups_try_new(uint32_t members, uint32_t groups, uint32_t bytes)
{
    enum { SHORT_MEMBER = 48, EXTRA = 8 };
    /* A fast table would be too large a share of an object with short members. Theirs is 78% full instead of 50%, and
     * has more false candidates. */
    bool is_dense = bytes / members < SHORT_MEMBER;
    uint32_t slots = (is_dense ? members + (members / 7 * 2) : 2 * members) + EXTRA;
    unsigned check_bits = is_dense ? 4 : 8;
    unsigned slot_bits = 32 - (unsigned)__builtin_clz(groups + (groups / 4) + EXTRA) + check_bits;
    size_t size = sizeof(struct doc_groups) + ((size_t)slots * slot_bits / 8) + sizeof(uint64_t);
    struct doc_groups *t = mem_try_alloc_value(size);
    if (!t)
        return NULL;
    memset(t, 0, size);
    *t = (struct doc_groups){ slots, 0, bytes, (uint8_t)slot_bits, (uint8_t)check_bits };
    return t;
}

bool doc_groups_suits(const struct doc_groups *t, uint32_t bytes)
{
    return bytes / 2 <= t->object_bytes && bytes >= t->object_bytes / 5 * 4;
}

static uint64_t low_bits(uint64_t v, unsigned bits)
{
    return v & (((uint64_t)1 << bits) - 1);
}

static uint64_t slot_get(const struct doc_groups *t, uint32_t i)
{
    uint64_t bit = (uint64_t)i * t->slot_bits, word;
    memcpy(&word, t->packed + (bit / 8), sizeof(word));
    return low_bits(word >> (bit % 8), t->slot_bits);
}

static void slot_set(struct doc_groups *t, uint32_t i, uint64_t v)
{
    uint64_t bit = (uint64_t)i * t->slot_bits, word;
    memcpy(&word, t->packed + (bit / 8), sizeof(word));
    word ^= (slot_get(t, i) ^ v) << (bit % 8);
    memcpy(t->packed + (bit / 8), &word, sizeof(word));
}

static uint64_t slot_for(const struct doc_groups *t, uint64_t hash, uint32_t group)
{
    return ((uint64_t)group + 1) << t->check_bits | low_bits(hash, t->check_bits);
}

static uint32_t position(const struct doc_groups *t, uint64_t hash, uint32_t probes)
{
    uint32_t i = (uint32_t)((hash >> 32) * t->slots >> 32) + probes;
    return i < t->slots ? i : i - t->slots;
}

bool doc_groups_add(struct doc_groups *t, uint64_t hash, uint32_t group)
{
    enum { FREE_SHARE = 8 }; /* of the slots, which keeps the search for a missing name short */
    uint64_t v = slot_for(t, hash, group);
    if (v >> t->slot_bits || t->slots - t->used <= t->slots / FREE_SHARE)
        return false;
    uint32_t probes = 0;
    while (slot_get(t, position(t, hash, probes)) > TOMBSTONE)
        probes++;
    t->used += slot_get(t, position(t, hash, probes)) == EMPTY;
    slot_set(t, position(t, hash, probes), v);
    return true;
}

void doc_groups_remove(struct doc_groups *t, uint64_t hash, uint32_t group)
{
    uint32_t probes = 0;
    for (uint64_t v; (v = slot_get(t, position(t, hash, probes))) != slot_for(t, hash, group); probes++)
        ASSERT(v != EMPTY);
    bool is_last = slot_get(t, position(t, hash, probes + 1)) == EMPTY;
    slot_set(t, position(t, hash, probes), is_last ? EMPTY : TOMBSTONE);
    t->used -= is_last;
}

bool doc_groups_next(const struct doc_groups *t, uint64_t hash, uint32_t *probes, uint32_t *ret_group)
{
    for (uint64_t v; (v = slot_get(t, position(t, hash, (*probes)++))) != EMPTY;) {
        if (v != TOMBSTONE && low_bits(v ^ hash, t->check_bits) == 0) {
            *ret_group = (uint32_t)(v >> t->check_bits) - 1;
            return true;
        }
    }
    return false;
}
