/* The idle channels of fan-outs. Opening and closing a session costs more than most requests for all nodes do, so a
 * client that repeats such a request uses its sessions again. They end after one or two ticks without a request. */
#include "server/gateway/classes/inner.h"

#include <stdio.h>

#include "common/memory/alloc.h"
#include "server/gateway/inner.h"

struct spare {
    struct list_node in_all, in_client;
    char node[NODE_ID_SIZE];
    struct gateway_channel *channel;
    usec_t since;
};

static struct gateway_channel *spare_unwrap(struct spare *s)
{
    struct gateway_channel *channel = s->channel;
    list_remove(&s->in_all);
    list_remove(&s->in_client);
    mem_free(s);
    return channel;
}

struct gateway_channel *spare_take(struct client *c, const char *node)
{
    LIST_EACH(&class_state(c)->spares, at) {
        struct spare *s = LIST_ITEM(at, struct spare, in_client);
        if (strcmp(s->node, node) != 0)
            continue;
        channel_outdate(s->channel, false);
        return spare_unwrap(s);
    }
    return gateway_channel_new(c, NULL, NULL);
}

void spare_give(struct client *c, const char *node, struct gateway_channel *channel)
{
    struct spare *s = mem_alloc(sizeof(*s));
    *s = (struct spare){ .channel = channel, .since = classes_now(c->node) };
    (void)snprintf(s->node, sizeof(s->node), "%s", node);
    list_push_back(&node_classes(c->node)->spares, &s->in_all);
    list_push_back(&class_state(c)->spares, &s->in_client);
}

void spares_forget(struct client *c)
{
    LIST_EACH_SAFE(&class_state(c)->spares, at)
        gateway_channel_free(spare_unwrap(LIST_ITEM(at, struct spare, in_client)));
}

void spares_tick(struct gateway_classes *all)
{
    LIST_EACH_SAFE(&all->spares, at) {
        struct spare *s = LIST_ITEM(at, struct spare, in_all);
        if (classes_now(all->node) - s->since < CLASSES_TICK_US)
            return;
        gateway_channel_free(spare_unwrap(s));
    }
}
