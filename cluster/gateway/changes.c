/* See changes.h. Counts are compared by their distance from the current one, so the stored bits may wrap around. */
#include "cluster/gateway/changes.h"

void changes_begin(struct changes *c, uint64_t random)
{
    c->count = c->all = random >> 2 | (uint64_t)1 << 62;
}

void changes_note_unlock(struct changes *c, unsigned slot)
{
    c->slots[slot] = (uint32_t)++c->count;
}

void changes_note_all(struct changes *c)
{
    c->all = ++c->count;
}

bool changes_all_since(const struct changes *c, uint64_t count)
{
    return c->count - c->all < c->count - count;
}

static bool is_later(const struct changes *c, uint32_t stored, uint64_t count)
{
    return (uint32_t)(c->count - stored) < c->count - count;
}

bool changes_key_since(const struct changes *c, struct changes_key key, uint64_t count)
{
    return changes_all_since(c, count) || is_later(c, c->slots[key.slot], count) ||
           is_later(c, c->groups[key.group], count);
}
