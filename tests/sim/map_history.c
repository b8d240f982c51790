/* See map_history.h. */
#include "tests/sim/map_history.h"

#include "cluster/machine.h"
#include "common/hash.h"

struct entry {
    uint64_t id, version, hash;
};

enum map_news map_history_note(struct map_history *h, const struct cluster *c, uint64_t *last)
{
    const struct ownership *o = &c->ownership;
    if (!o->map || *last == o->map->id + o->map->version)
        return MAP_KNOWN;
    *last = o->map->id + o->map->version;
    struct entry now = { o->map->id, o->map->version, hash_bytes(buf_bytes(&o->text)) };
    for (size_t at = h->seen.n; at > 0; at -= sizeof(now)) {
        struct entry old;
        memcpy(&old, h->seen.p + at - sizeof(old), sizeof(old));
        if (old.id == now.id && old.version == now.version)
            return old.hash == now.hash ? MAP_KNOWN : MAP_DIFFERS;
    }
    h->seen.max = BUF_UNLIMITED;
    (void)buf_append(&h->seen, bytes_of(&now, sizeof(now)));
    return MAP_NEW;
}

void map_history_done(struct map_history *h)
{
    buf_done(&h->seen);
}
