/* CLUSTER NODES of each master: on its own line "[slot->-id]" is a slot that leaves, "[slot-<-id]"
 * one that comes. */
#include "open.h"

#include <stdlib.h>

#include "common/memory/alloc.h"

static void take_word(struct open_slots *o, int master, const char *word)
{
    struct open_slot s = { .master = master };
    char way;
    if (sscanf(word, "[%d-%c-%40[0-9a-f]]", &s.slot, &way, s.other) != 3 || s.slot < 0 ||
        s.slot >= SLOTS)
        return;
    s.importing = way == '<';
    if ((o->n & (o->n - 1)) == 0) /* room for the next power of two */
        o->list = mem_realloc(o->list, (o->n ? (size_t)o->n * 2 : 1) * sizeof(*o->list));
    o->list[o->n++] = s;
}

static void take_own_line(struct open_slots *o, int master, char *nodes)
{
    char *lines = NULL, *words = NULL;
    for (char *line = strtok_r(nodes, "\n", &lines); line; line = strtok_r(NULL, "\n", &lines)) {
        if (!strstr(line, "myself"))
            continue;
        for (char *w = strtok_r(line, " ", &words); w; w = strtok_r(NULL, " ", &words))
            take_word(o, master, w);
        return;
    }
}

bool open_slots_find(struct live *l, const struct slot_map *map, struct open_slots *ret_open)
{
    *ret_open = (struct open_slots){ NULL, 0 };
    for (int i = 0; i < map->masters_n; i++) {
        redisContext *c = live_master(l, i);
        redisReply *r = c ? live_words(l, c, "CLUSTER NODES") : NULL;
        if (!r)
            return false;
        if (r->str)
            take_own_line(ret_open, i, r->str);
        freeReplyObject(r);
    }
    for (int i = 0; i < ret_open->n; i++) {
        const char *now = live_stands_for(l, ret_open->list[i].other);
        if (now != ret_open->list[i].other)
            (void)snprintf(ret_open->list[i].other, sizeof(ret_open->list[i].other), "%s", now);
    }
    return true;
}

void open_slots_done(struct open_slots *o)
{
    mem_free(o->list);
    *o = (struct open_slots){ NULL, 0 };
}
