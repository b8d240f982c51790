/* While a replica declines its master's stream, it gets no messages, invalidations or new entries, and the full sync at
 * the end does not replay them. Only a disconnection tells the clients that wait for those. They may connect again at
 * once, so it is repeated, for the last time when the node has a stream again or has become a master. */
#include "server/drivers/replication/replication_inner.h"

#include "common/log.h"
#include "server/base/parts.h"
#include "server/clients/blocked.h"
#include "server/clients/clients.h"
#include "server/clients/pubsub.h"
#include "server/clients/wait.h"

enum { REPEAT_MS = 5000 };

static bool misses_messages(struct node *node, const struct client *c)
{
    if (!(c->flags & CLIENT_PUBSUB))
        return false;
    /* Sentinels publish their messages on each server, and they do not promote a replica that disconnects them. */
    if (pubsub_has(node_pubsub(node), c, PUBSUB_CHANNEL, BYTES("__sentinel__:hello")))
        return false;
    /* The cluster bus delivers everything but keyspace notifications. */
    return !node_cluster(node) || ks_config(node_keyspace(node))->notify_flags;
}

static void disconnect_listeners(struct node *node)
{
    int count = 0;
    LIST_EACH_SAFE(clients_list(node_clients(node)), n) {
        struct client *c = LIST_ITEM(n, struct client, all);
        if (!c->conn || c->kind->is_link || client_is_gateway(c) || client_is_closing(c))
            continue; /* A gateway's clients get their messages from the master. */
        if (blocked_waits_for_keys(c))
            wait_disconnect(c->wait, NULL);
        else if ((c->flags & CLIENT_TRACKING) || misses_messages(node, c))
            client_close_after_reply(c);
        else
            continue;
        count++;
    }
    if (count)
        log_notice("Disconnected %d subscribers, tracking clients or blocked clients, because this node has missed "
                   "part of its master's stream.",
                   count);
}

void stream_gap_check(struct replication *r)
{
    msec_t now = replication_now(r);
    if (repl_declines_stream(r->machine) && (!r->gap_told_at || now - r->gap_told_at >= REPEAT_MS))
        r->gap_told_at = now;
    else if (r->gap_told_at && (!r->replica || repl_link_up(r->machine)))
        r->gap_told_at = 0;
    else
        return;
    disconnect_listeners(r->node);
}
