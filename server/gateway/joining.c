/* Pub/Sub on a new or wiped node, whose messages and subscriptions would succeed without reaching the other nodes.
 *
 *   alone --it learns an owner of a slot--> meeting the others --it has links to all, or MEETING_MS--> joined
 *
 * These requests wait like the data commands. After gateway-timeout, they fail as on an isolated gateway (classify.c).
 * A node that starts as a member does not wait, because the others count the messages that it misses. */
#include "server/gateway/inner.h"

#include "cluster/contact.h"
#include "server/base/options.h"
#include "server/clients/wait.h"

enum { MEETING_MS = 2000 }; /* A node that is down must not delay the messages for the others. */

void joining_init(struct gateway *g)
{
    list_init(&g->joining.held);
    g->joining.is_on = !g->is_member;
}

static bool has_met_all(struct gateway *g)
{
    if (!g->health.has_joined)
        return false;
    if (!g->joining.member_since)
        g->joining.member_since = gateway_now(g);
    return gateway_now(g) - g->joining.member_since >= MEETING_MS ||
           (cluster_ok(g->cluster) && cluster_is_linked_to_all(g->cluster));
}

/* The time counts for the connection, so that the requests of a pipeline do not wait one after another. */
static bool is_overdue(const struct gateway *g, const struct front *f)
{
    msec_t waited_ms = gateway_now(g) - f->awaits_joining_since;
    return !g->health.has_joined && waited_ms >= node_options(g->node)->gateway.timeout_ms;
}

void joining_update(struct gateway *g)
{
    if (!g->joining.is_on)
        return;
    g->joining.is_on = !has_met_all(g);
    LIST_EACH_SAFE(&g->joining.held, at) {
        struct client *c = LIST_ITEM(at, struct wait, in_queue)->client;
        if (!g->joining.is_on || is_overdue(g, client_extra(c)))
            wait_end(c);
    }
}

bool joining_holds(struct client *c, const struct command_entry *cmd)
{
    if (!cmd || !gateway_uses_bus(cmd) || (c->flags & (CLIENT_AUTHENTICATED | CLIENT_MULTI)) != CLIENT_AUTHENTICATED)
        return false;
    struct gateway *g = node_gateway(c->node);
    struct front *f = client_extra(c);
    if (!f->awaits_joining_since)
        f->awaits_joining_since = gateway_now(g);
    if (is_overdue(g, f))
        return false;
    wait_in_queue(c, &g->joining.held);
    return true;
}
