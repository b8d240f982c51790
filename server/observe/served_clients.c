/* See served_clients.h. */
#include "server/observe/served_clients.h"

#include "common/xxh3.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/clients/clients.h"
#include "server/clients/pubsub.h"
#include "server/clients/tracking.h"
#include "server/clients/wait.h"
#include "server/gateway/classes/classes.h"
#include "server/loop/supervisor.h"

/* Fields of INFO, in the order of read_figures. The counters follow the gauges. */
enum { GAUGES = 4 };
static const char *const fields[SUPERVISION_FIGURES] = {
    "connected_clients",
    "blocked_clients",
    "tracking_clients",
    "pubsub_clients",
    "total_connections_received",
    "rejected_connections",
    "evicted_clients",
    "client_query_buffer_limit_disconnections",
    "client_output_buffer_limit_disconnections",
    "acl_access_denied_auth",
    "acl_access_denied_cmd",
    "acl_access_denied_key",
    "acl_access_denied_channel",
    "acl_access_denied_tls_cert",
    "total_error_replies",
};

/* In the order of supervisor_count_names. */
static const enum pubsub_kind name_kinds[SUPERVISION_NAME_KINDS] = { PUBSUB_CHANNEL, PUBSUB_PATTERN, PUBSUB_SHARD };

/* The counts of this gateway's earlier processes. Without them, the sum would look like a counter that was reset. */
static uint64_t inherited[SUPERVISION_FIGURES];
static bool has_inherited;

static void read_figures(struct node *n, uint64_t ret[SUPERVISION_FIGURES])
{
    const struct stats *s = node_stats(n);
    const struct clients_stats *cs = clients_stats(node_clients(n));
    const uint64_t figures[SUPERVISION_FIGURES] = {
        gateway_count_clients(n),
        waits_blocked(node_waits(n)),
        tracking_clients(node_tracking(n)),
        pubsub_clients(node_pubsub(n)),
        cs->total,
        cs->rejected,
        cs->evicted,
        cs->query_limit_closed,
        cs->output_limit_closed,
        s->denied_auth,
        s->denied_cmd,
        s->denied_key,
        s->denied_channel,
        s->denied_tls_cert,
        s->errors,
    };
    memcpy(ret, figures, sizeof(figures));
}

struct listing {
    struct supervised_names *names;
    size_t n;
};

static void put_name(void *listing, struct bytes name)
{
    struct listing *l = listing;
    if (l->n < SUPERVISION_NAMES_MAX)
        atomic_store_explicit(&l->names->digests[l->n++], xxh3(name), memory_order_relaxed);
}

void served_clients_publish(struct node *n)
{
    if (!supervisor_gateways())
        return;
    struct supervised_node *own = supervisor_state();
    uint64_t figures[SUPERVISION_FIGURES];
    read_figures(n, figures);
    for (int i = GAUGES; i < SUPERVISION_FIGURES && !has_inherited; i++)
        inherited[i] = own->figures[i];
    has_inherited = true;
    own->maxclients = (uint64_t)node_options(n)->net.maxclients;
    for (int i = 0; i < SUPERVISION_FIGURES; i++)
        own->figures[i] = inherited[i] + figures[i];
    for (int i = 0; i < SUPERVISION_NAME_KINDS; i++) {
        uint64_t count = pubsub_count(node_pubsub(n), name_kinds[i]);
        if (count && count <= SUPERVISION_NAMES_MAX)
            pubsub_each(node_pubsub(n), NULL, name_kinds[i], put_name, &(struct listing){ &own->names[i], 0 });
        own->names[i].count = count;
    }
}

void served_clients_reset(struct node *n)
{
    memset(inherited, 0, sizeof(inherited));
    has_inherited = true;
    served_clients_publish(n);
}

static bool reports_for_gateways(void)
{
    return supervisor_gateways() && supervisor_state() == supervisor_node(0);
}

/* The master's own limit is left out. Clients of the shared port cannot use it, so it would hide full gateways. */
double served_clients_limit(double own)
{
    if (!reports_for_gateways())
        return own;
    double sum = 0;
    for (int k = 0; k < supervisor_gateways(); k++)
        sum += (double)supervisor_node(supervisor_nodes() + k)->maxclients;
    return sum > 0 ? sum : own; /* No gateway may have started yet. */
}

double served_clients_adjust(const struct stat_row *row, double own)
{
    if (!reports_for_gateways())
        return own;
    if (strcmp(row->name, "maxclients") == 0)
        return served_clients_limit(own);
    int64_t names = supervisor_count_names(bytes_of_str(row->name));
    if (names >= 0)
        return (double)names;
    for (int i = 0; i < SUPERVISION_FIGURES; i++)
        for (int k = 0; k < supervisor_gateways() && strcmp(row->name, fields[i]) == 0; k++)
            own += (double)supervisor_node(supervisor_nodes() + k)->figures[i];
    return own;
}
