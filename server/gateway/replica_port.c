/* The replica port (see replica_port.h). */
#include "server/gateway/replica_port.h"

#include <stdio.h>

#include "replication/repl.h"
#include "server/clients/tracking.h"
#include "server/gateway/direct.h"
#include "server/gateway/discovery/addresses.h"
#include "server/gateway/health.h"
#include "server/keyspace/locks.h"
#include "server/request/published.h"

/* ---- where a read runs ---- */

static bool may_read_copy(const struct gateway *g)
{
    struct node *node = g->node;
    if (!g->has_copy || !gateway_is_running(g) || !node_published(node)->replica)
        return false;
    if (node_gates(node) & (GATE_LOADING | GATE_STRONG))
        return false;
    if (node_is_stale(node) || node_is_too_old(node))
        return false; /* The master can answer where this node would return an error. */
    if (gateway_lacks_master(node) && !node_options(node)->cluster.allow_reads_when_down)
        return false;
    return !ks_locked_slots(node_keyspace(node)); /* Otherwise it may have only a part of a transaction. */
}

/* Invalidations come from the master. They could overtake the stream, and the client would then cache an old value. */
static bool is_untracked_read(const struct client *c, const struct gateway_request *r)
{
    if (!c->tracking->o.optin || c->tracking->caching || (c->flags & CLIENT_MULTI))
        return false;
    return (r->cmd->row->flags & (CMD_READ | CMD_SCRIPT | CMD_BLOCKING)) == CMD_READ && r->cmd->row->keys.first;
}

bool replica_port_reads_here(struct client *c, const struct gateway_request *r)
{
    if (!r->cmd || !may_read_copy(node_gateway(c->node)))
        return false;
    if (c->tracking)
        return is_untracked_read(c, r);
    if (!direct_takes_request(c, r))
        return false;
    if (c->flags & CLIENT_MULTI)
        return true;
    if (r->cmd->row->flags & CMD_BLOCKING) /* Only a master keeps the waiters of the gateway. */
        return gateway_classify(c, r->cmd, r->argc, r->argv) == gateway_forward;
    return r->cmd->row->flags & (CMD_READ | CMD_SCRIPT);
}

/* ---- the role ---- */

/* The same address that the discovery port gives this client. */
static struct discovery_address master_address(const struct client *c)
{
    struct discovery_member master;
    if (!discovery_find_master(c->node, &master))
        return (struct discovery_address){ .host = "?" };
    return discovery_address_of(&master, DISCOVERY_GATEWAY, gateway_identity_is_secure(c), client_local_name(c));
}

void replica_port_write_role(const struct client *c, struct writer *w)
{
    struct discovery_address master = master_address(c);
    resp_array(w, 5);
    resp_bulk_str(w, "slave");
    resp_bulk_str(w, master.host);
    resp_int(w, master.port);
    resp_bulk_str(w, gateway_lacks_master(c->node) ? "connect" : "connected");
    resp_int(w, repl_offset(node_published(c->node)->repl));
}

const char *replica_port_describe_role(const struct client *c, char ret_text[static REPLICA_PORT_ROLE_MAX])
{
    struct discovery_address master = master_address(c);
    (void)snprintf(ret_text, REPLICA_PORT_ROLE_MAX,
                   "slave\r\nmaster_host:%s\r\nmaster_port:%d\r\nmaster_link_status:%s", master.host, master.port,
                   gateway_lacks_master(c->node) ? "down" : "up");
    return ret_text;
}
