/* Pub/Sub on a new or wiped node, whose messages and subscriptions would succeed without reaching the other nodes.
 *
 *   alone --it learns an owner of a slot--> meeting the others --links to all, or a node timeout--> joined
 *
 * A request waits for up to gateway-timeout in each state. A node that is still alone then rejects it (classify.c).
 * One that has not met all others runs it, and the gateways that miss messages disconnect their subscribers (gaps.c).
 * A node that starts as a member does not wait, because the others count the messages that it misses. */
#include "server/gateway/inner.h"

#include "cluster/contact.h"
#include "server/base/options.h"
#include "server/clients/multi.h"
#include "server/clients/wait.h"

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
    return gateway_now(g) - g->joining.member_since >= node_options(g->node)->cluster.node_timeout ||
           (cluster_ok(g->cluster) && cluster_is_linked_to_all(g->cluster));
}

/* The time counts for the connection, so that the requests of a pipeline do not wait one after another. */
static bool is_overdue(const struct gateway *g, const struct front *f)
{
    msec_t asked = f->awaits_joining_since, since = asked > g->joining.member_since ? asked : g->joining.member_since;
    return gateway_now(g) - since >= node_options(g->node)->gateway.timeout_ms;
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

static bool uses_bus(void *unused, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    (void)unused, (void)argc, (void)argv;
    return gateway_uses_bus(cmd);
}

bool joining_holds(struct client *c, const struct command_entry *cmd)
{
    if (!cmd || !(c->flags & CLIENT_AUTHENTICATED))
        return false;
    if (c->flags & CLIENT_MULTI ? !command_is_exec(cmd) || !multi_any(c, uses_bus, NULL) : !gateway_uses_bus(cmd))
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
