/* See strong_standing.h. */
#include "tests/sim/strong_standing.h"

#include "replication/inner.h"

void standing_read(const struct repl *r, struct standing *ret)
{
    const struct membership *m = &r->strong.membership;
    *ret = (struct standing){ m->shard, m->number, r->strong.id, strong_is_full(r), m->n, m->witnesses_n };
    for (int i = 0; i < m->n; i++)
        ret->members[i] = m->members[i].id;
    memcpy(ret->witnesses, m->witnesses, sizeof(ret->witnesses));
}

bool standing_is_current(const struct repl *r, const struct standing *s)
{
    const struct membership *m = &r->strong.membership;
    return s->shard == m->shard && s->number == m->number && s->members[0] == (m->n ? m->members[0].id : 0);
}

uint64_t standing_id(const struct repl *r)
{
    return r->strong.id;
}

msec_t standing_drop_after(const struct repl *r)
{
    return r->strong.drop_after;
}

bool standing_lists(const struct standing *s, uint64_t member)
{
    for (int i = 0; i < s->members_n; i++)
        if (s->members[i] == member)
            return true;
    return false;
}

bool standing_releases(const struct repl *r, uint64_t id, uint64_t listener)
{
    const struct strong *s = &r->strong;
    if (s->id == listener)
        return strong_is_released(r, id);
    return s->on && (s->abandoned == id || (s->retired.id == id && retirement_tells(&s->retired, listener)));
}
