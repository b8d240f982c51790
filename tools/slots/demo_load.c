/* The sample load of the demo (see demo.h): a small shop with sessions, carts and one hot key. The set of keys is
 * bounded. The load follows redirects, and it looks for the new master after a failover. */
#include <stdlib.h>

#include "common/alloc.h"
#include "demo.h"

enum { REQUESTS_PER_STEP = 20, LINKS_MAX = 32, USERS = 20000 };

struct demo_load {
    const struct demo *demo;
    struct link {
        int port;
        redisContext *c;
    } links[LINKS_MAX];
    int port_of[SLOTS]; /* 0 if the slot's master is unknown */
    int guess;          /* the index of the server to try in that case */
    unsigned seed;
};

struct demo_load *demo_load_new(const struct demo *d)
{
    struct demo_load *l = mem_zalloc(sizeof(*l));
    l->demo = d;
    return l;
}

void demo_load_free(struct demo_load *l)
{
    for (int i = 0; i < LINKS_MAX; i++)
        redisFree(l->links[i].c);
    mem_free(l);
}

static redisContext *link_to(struct demo_load *l, int port)
{
    struct link *link = &l->links[port % LINKS_MAX];
    if (link->port != port || !link->c || link->c->err) {
        redisFree(link->c);
        *link = (struct link){ port, demo_connect(port) };
    }
    return link->c;
}

static void try_next_server(struct demo_load *l)
{
    do
        l->guess = (l->guess + 1) % l->demo->n;
    while (l->guess && (l->demo->servers[l->guess].sentinel || !l->demo->servers[l->guess].pid));
}

static void send_request(struct demo_load *l, const char *format, const char *key, int number)
{
    static const char moved_to[] = " 127.0.0.1:";
    int *known = &l->port_of[key_slot(bytes_of_str(key))];
    for (int attempt = 0; attempt < 2; attempt++) {
        const struct demo_server *guess = &l->demo->servers[l->guess];
        redisContext *c = *known ? link_to(l, *known) : guess->pid ? link_to(l, guess->port) : NULL;
        redisReply *r = c ? redisCommand(c, format, key, number) : NULL;
        bool failed = !r || r->type == REDIS_REPLY_ERROR;
        const char *target = r && failed && strncmp(r->str, "MOVED", 5) == 0 ? strstr(r->str, moved_to) : NULL;
        if (failed)
            *known = target ? (int)(strtol(target + strlen(moved_to), NULL, 10) & 0xffff) : 0;
        if (failed && !target)
            try_next_server(l);
        if (r)
            freeReplyObject(r);
        if (!target)
            return;
    }
}

void demo_load_step(struct demo_load *l)
{
    static const struct {
        int percent;
        const char *key, *command;
    } mix[] = {
        { 45, "session:%d", "GET %s" },
        { 25, "session:%d", "SET %s visitor-%d EX 600" },
        { 10, "{cart:%d}:items", "HINCRBY %s item:%d 1" },
        { 10, "{cart:%d}:items", "HGETALL %s" },
        { 10, "{sale}:ranking", "ZINCRBY %s 1 item:%d" },
    };
    for (int i = 0; i < REQUESTS_PER_STEP && !progress_interrupted(); i++) {
        int kind = 0, user = rand_r(&l->seed) % (1 + rand_r(&l->seed) % USERS);
        for (int roll = rand_r(&l->seed) % 100; roll >= mix[kind].percent; kind++)
            roll -= mix[kind].percent;
        char key[64];
        (void)snprintf(key, sizeof(key), mix[kind].key, user);
        send_request(l, mix[kind].command, key, rand_r(&l->seed) % 20);
    }
}
