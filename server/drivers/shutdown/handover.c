/* Handing over before a shutdown (see handover.h).
 *
 *     WAITING --a replica is responsive--> ASKING --writes are paused--> SWITCHING --no longer the master--> LINGERING
 *
 * Only SWITCHING holds writes, and it begins when a replica or a Sentinel has responded. A candidate that is stalled,
 * is shutting down or does not understand the request therefore costs clients nothing, and the next one is asked. */
#include "server/drivers/shutdown/handover.h"

#include <string.h>

#include "common/memory/alloc.h"
#include "common/log.h"
#include "sentinel/sentinel.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/clients/clients.h"
#include "server/clients/pubsub.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/peer/peer_link.h"
#include "server/drivers/replication/replication.h"

enum {
    /* When all nodes are stopped together, the replicas exit within this time and no roles change. */
    GRACE_MS = 100,
    /* Masters that are stopped together take turns, because elections in the same epoch split the votes. */
    TURN_MS = 40,
    TURNS = 8,
    RESPONSE_MS = 1000, /* for a replica to acknowledge */
    ASK_MS = 400,       /* before the next candidate is asked, or the first one again */
    REQUESTS = 5,       /* in all. A Sentinel may need a second to choose a replica. */
    /* Client libraries reload the topology when they are redirected, some only after ten times, but not when a
     * connection is refused. So the old master stays until it has redirected no client for QUIET_MS. */
    QUIET_MS = 1000,
    LINGER_MAX_MS = 4000,
};

enum stage { WAITING, ASKING, SWITCHING, LINGERING };

/* What differs between a cluster and Sentinel. */
struct method {
    const char *(*obstacle)(struct handover *);       /* why no failover can succeed now, or NULL */
    bool (*ask)(struct handover *, size_t candidate); /* false: there are fewer candidates */
    bool (*is_switching)(struct handover *);
    bool (*is_replaced)(struct handover *);
};

struct handover {
    struct node *node;
    const struct method *method;
    enum stage stage;
    msec_t began, timeout;
    msec_t next_at; /* of the next request, or of the end of LINGERING */
    msec_t replaced_at;
    uint64_t errors; /* number of error replies, which include the redirects */
    bool followed;   /* the link to the new master has been up */
    size_t candidate;
    int requests;
    int64_t offset;         /* that a responsive replica acknowledges */
    struct peer_link *link; /* to a Redis or Valkey replica */
};

static msec_t now_ms(const struct handover *h)
{
    return replication_now(node_replication(h->node));
}

static struct repl_view replication_state(const struct handover *h)
{
    struct repl_view v;
    repl_view(replication_machine(node_replication(h->node)), now_ms(h), &v);
    return v;
}

/* ---- in a cluster ---- */

static const struct cluster *cluster_of(const struct handover *h)
{
    return cluster_driver_machine(node_cluster(h->node));
}

static void on_token(void *owner, const struct resp_token *t)
{
    (void)owner;
    if (t->kind == '-')
        log_warning("The replica rejected the request to take over: %.*s", (int)(t->text.n < 200 ? t->text.n : 200),
                    t->text.p);
}

static void on_down(void *owner, int err, size_t unsent)
{
    (void)err;
    (void)unsent;
    ((struct handover *)owner)->link = NULL;
}

/* Redis and Valkey ignore a nomination on the bus. They are sent CLUSTER FAILOVER with the replication credentials. */
static void send_failover_command(struct handover *h, const struct cluster_node *replica, const char *ip)
{
    static const struct peer_link_events events = { .token = on_token, .down = on_down };
    int port = cluster_client_port(cluster_of(h), replica, node_options(h->node)->tls.replication);
    peer_link_close(h->link);
    h->link = NULL;
    if (peer_link_login(h->node, ip, port, &events, h, &h->link) == 0)
        resp_request(peer_link_writer(h->link), 2, (struct bytes[]){ BYTES("CLUSTER"), BYTES("FAILOVER") });
}

static bool is_last_request(const struct handover *h)
{
    if (h->requests == 1)
        return false; /* The best candidate is always asked. */
    return h->requests == REQUESTS || now_ms(h) + (2 * (msec_t)ASK_MS) - h->began >= h->timeout / 2;
}

/* A replica with a bad disk would reject writes until the next handover, but it still saves the last writes. */
static bool accepts_bad_disk(const struct handover *h)
{
    bool is_ouro;
    if (!cluster_successor(cluster_of(h), 0, false, &is_ouro))
        return true; /* There is no other candidate. */
    return is_last_request(h) && cluster_successor(cluster_of(h), 0, true, &is_ouro);
}

static bool ask_replica(struct handover *h, size_t candidate)
{
    bool is_ouro;
    const struct cluster_node *replica = cluster_successor(cluster_of(h), candidate, accepts_bad_disk(h), &is_ouro);
    if (!replica)
        return false;
    struct cluster_node_view v;
    cluster_view(cluster_of(h), replica, &v);
    log_notice("Asking replica %s (%s:%d) to take over before the shutdown.", v.name, v.ip,
               v.port ? v.port : v.tls_port);
    if (is_ouro)
        cluster_driver_nominate(node_cluster(h->node), replica);
    else
        send_failover_command(h, replica, v.ip);
    return true;
}

static const char *cluster_obstacle(struct handover *h)
{
    return cluster_handover_obstacle(cluster_of(h));
}

static bool cluster_is_switching(struct handover *h)
{
    return cluster_hands_over(cluster_of(h));
}

static bool cluster_is_replaced(struct handover *h)
{
    return cluster_is_replica(cluster_of(h));
}

/* A number that differs between the masters of a small cluster. */
static unsigned turn_among_masters(const struct cluster *cluster)
{
    unsigned before = 0;
    for (size_t i = 0; i < cluster_size(cluster); i++) {
        struct cluster_node_view v;
        cluster_view(cluster, cluster_at(cluster, i), &v);
        before += v.slots && strcmp(v.name, cluster_myid(cluster)) < 0;
    }
    return before % TURNS;
}

static const struct method in_cluster = { cluster_obstacle, ask_replica, cluster_is_switching, cluster_is_replaced };

/* ---- under Sentinel ---- */

static const char *sentinel_obstacle(struct handover *h)
{
    if (h->stage != SWITCHING && !pubsub_subscribers(node_pubsub(h->node), PUBSUB_CHANNEL, BYTES(SENTINEL_SHUTDOWN)))
        return "no Ouro Sentinel is connected";
    return NULL;
}

/* The message names one Sentinel by its connection, so that they do not all start a failover. An Ouro Sentinel has two
 * subscriptions, and a Redis Sentinel has one. */
static bool ask_sentinel(struct handover *h, size_t candidate)
{
    LIST_EACH(clients_list(node_clients(h->node)), at) {
        const struct client *c = LIST_ITEM(at, struct client, all);
        if (!c->name || strncmp(c->name, "sentinel-", strlen("sentinel-")) != 0 ||
            pubsub_client_count(c, PUBSUB_CHANNEL) < 2 || candidate-- > 0)
            continue;
        log_notice("Asking the Sentinel at %s for a failover before the shutdown.", client_peer_name(c));
        (void)pubsub_publish(node_pubsub(h->node), BYTES(SENTINEL_SHUTDOWN), bytes_of_str(c->name), false);
        return true;
    }
    return false;
}

static bool sentinel_is_switching(struct handover *h)
{
    return replication_state(h).failover != REPL_NO_FAILOVER;
}

static bool sentinel_is_replaced(struct handover *h)
{
    return replication_state(h).replica && !sentinel_is_switching(h);
}

static const struct method under_sentinel = { sentinel_obstacle, ask_sentinel, sentinel_is_switching,
                                              sentinel_is_replaced };

/* ---- the stages ---- */

bool handover_is_supported(struct node *node)
{
    return node_cluster(node) || pubsub_subscribers(node_pubsub(node), PUBSUB_CHANNEL, BYTES(SENTINEL_HELLO));
}

struct handover *handover_begin(struct node *node, msec_t timeout)
{
    struct handover h = { .node = node, .method = node_cluster(node) ? &in_cluster : &under_sentinel };
    if (!handover_is_supported(node) || h.method->is_replaced(&h) || replication_state(&h).replicas == 0)
        return NULL;
    h.began = now_ms(&h);
    h.timeout = timeout;
    h.next_at = h.began + GRACE_MS + (node_cluster(node) ? TURN_MS * turn_among_masters(cluster_of(&h)) : 0);
    h.offset = replication_request_acks(node_replication(node));
    return mem_dup(&h, sizeof(h));
}

void handover_free(struct handover *h)
{
    if (h)
        peer_link_close(h->link);
    mem_free(h);
}

static const char *wait_for_replica(struct handover *h)
{
    if (replication_acked(node_replication(h->node), h->offset, false) > 0)
        h->stage = ASKING;
    else if (now_ms(h) - h->began >= RESPONSE_MS)
        return "no replica is up to date";
    return NULL;
}

static const char *ask_next(struct handover *h)
{
    msec_t now = now_ms(h);
    if (now < h->next_at)
        return NULL;
    if (h->requests++ == REQUESTS)
        return "the request was not answered";
    if (!h->method->ask(h, h->candidate)) {
        h->candidate = 0;
        (void)h->method->ask(h, 0);
    }
    h->candidate++;
    h->next_at = now + ASK_MS;
    return NULL;
}

/* Returns the reason to give up, or NULL. */
static const char *advance(struct handover *h)
{
    if (h->method->is_switching(h))
        h->stage = SWITCHING;
    else if (h->stage == SWITCHING)
        return "the failover was aborted";
    else if (replication_state(h).replicas == 0)
        return "no replica is connected";
    const char *obstacle = h->method->obstacle(h);
    if (obstacle)
        return obstacle;
    if (now_ms(h) - h->began >= h->timeout / 2) /* the rest is for the replicas to catch up */
        return "half of shutdown-timeout has passed";
    return h->stage == WAITING ? wait_for_replica(h) : h->stage == ASKING ? ask_next(h) : NULL;
}

static bool lingers(struct handover *h)
{
    msec_t now = now_ms(h);
    if (node_stats(h->node)->errors != h->errors)
        h->next_at = now + QUIET_MS;
    h->errors = node_stats(h->node)->errors;
    bool linked = replication_state(h).link == REPL_LINK_CONNECTED;
    if (h->followed && !linked)
        return false; /* the new master has been stopped too */
    h->followed = linked;
    return now < h->next_at && now - h->replaced_at < LINGER_MAX_MS && now - h->began < h->timeout;
}

bool handover_continues(struct handover *h)
{
    if (h->stage != LINGERING && h->method->is_replaced(h)) {
        log_notice("A replica has taken over. Redirecting clients to it before the shutdown.");
        h->stage = LINGERING;
        h->replaced_at = now_ms(h);
        h->next_at = h->replaced_at + QUIET_MS;
    }
    if (h->stage == LINGERING)
        return lingers(h);
    const char *failure = advance(h);
    if (failure)
        log_warning("Shutting down without a completed failover: %s.", failure);
    return !failure;
}
