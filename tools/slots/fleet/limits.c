/* See limits.h. */
#include "limits.h"

#include <stdlib.h>

/* `name` has the form "\nfield:". */
static bool read_field(const redisReply *info, const char *name, double *ret_value)
{
    const char *found = info->str ? strstr(info->str, name) : NULL;
    if (found)
        *ret_value = strtod(found + strlen(name), NULL);
    return found;
}

bool limits_read(struct live *l, struct slot_map *map)
{
    for (int i = 0; i < map->masters_n; i++) {
        struct master *m = &map->masters[i];
        redisContext *c = live_master(l, i);
        redisReply *info = c ? live_words(l, c, "INFO memory") : NULL;
        if (!info)
            return false;
        bool ok =
            read_field(info, "\nused_memory:", &m->used_memory) && read_field(info, "\nmaxmemory:", &m->maxmemory);
        freeReplyObject(info);
        if (!ok) {
            live_fail(l, "%s:%d: INFO memory does not report used_memory and maxmemory", m->host, m->port);
            return false;
        }
    }
    return true;
}
