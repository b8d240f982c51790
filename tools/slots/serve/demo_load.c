/* The sample load of the demo (see demo.h): a small shop with sessions, carts and one hot key. The set of keys is
 * bounded. In a cluster, it reads the slot map at the start and after an error. Otherwise it tries the next server. */
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "demo.h"
#include "tools/slots/fleet/nodeline.h"

enum { REQUESTS_PER_STEP = 20, LINKS_MAX = 32, USERS = 20000 };

struct demo_load {
    const struct demo *demo;
    struct link {
        int port;
        struct remote *c;
    } links[LINKS_MAX];
    int port_of[SLOTS]; /* 0 if the slot's master is unknown */
    int guess;          /* the index of the server to try in that case */
    bool has_map;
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
        remote_close(l->links[i].c);
    mem_free(l);
}

static struct remote *link_to(struct demo_load *l, int port)
{
    struct link *link = &l->links[port % LINKS_MAX];
    if (link->port != port || !link->c || link->c->fault.kind) {
        remote_close(link->c);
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

static struct remote *link_to_guess(struct demo_load *l)
{
    const struct demo_server *guess = &l->demo->servers[l->guess];
    return guess->pid ? link_to(l, guess->port) : NULL;
}

static void read_slot_map(struct demo_load *l)
{
    struct remote *c = link_to_guess(l);
    struct reply *r = c ? remote_ask(c, NULL, "CLUSTER NODES") : NULL;
    l->has_map = r && r->type == REPLY_STRING;
    struct node_line line;
    struct slot_word w;
    for (const char *text = l->has_map ? r->str : ""; node_line_next(&text, &line);)
        while (node_line_slots(&line.slots, &w))
            for (int slot = w.first; !w.direction && slot <= w.last; slot++)
                l->port_of[slot] = line.port;
    reply_free(r);
}

static void send_request(struct demo_load *l, const char *format, const char *key, int number)
{
    int port = l->port_of[key_slot(bytes_of_str(key))];
    struct remote *c = port ? link_to(l, port) : link_to_guess(l);
    struct reply *r = c ? remote_ask(c, NULL, format, key, number) : NULL;
    if (!r) {
        l->has_map = false;
        try_next_server(l);
    }
    reply_free(r);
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
    if (l->demo->servers[0].bus_port && !l->has_map)
        read_slot_map(l);
    for (int i = 0; i < REQUESTS_PER_STEP && !progress_interrupted(); i++) {
        int kind = 0, user = rand_r(&l->seed) % (1 + rand_r(&l->seed) % USERS);
        for (int roll = rand_r(&l->seed) % 100; roll >= mix[kind].percent; kind++)
            roll -= mix[kind].percent;
        char key[64];
        (void)snprintf(key, sizeof(key), mix[kind].key, user);
        send_request(l, mix[kind].command, key, rand_r(&l->seed) % 20);
    }
}
