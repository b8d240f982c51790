/* Lets the voters check whether a node accepts connections on its client port, which replication uses too.
 *
 * The bus cannot show that, because a firewall may treat its port differently. A check is a connection that is closed
 * as soon as it is established. Checks run only while the node asks for them (fitness.c) or for a witness vote. */
#include "cluster/machine.h"

enum {
    EVERY_MS = 1000,   /* also the timeout of an attempt */
    QUESTION_MS = 2000 /* for which the checks continue after a question to this witness */
};

static bool is_wanted(const struct cluster *c, const struct cluster_node *n)
{
    const struct fitness_peer *p = &n->fitness;
    msec_t extra_ms = save_times_commit_ms(c);
    bool asks = p->said & FITNESS_CHECK_PORT && c->now - p->said_at <= c->config.node_timeout_ms + extra_ms;
    return asks || (p->port.questioned_at && c->now - p->port.questioned_at <= QUESTION_MS + extra_ms);
}

static void connect_to_port(struct cluster *c, struct cluster_node *n)
{
    struct port_check *check = &n->fitness.port;
    uint16_t port = cluster_client_port(c, n, c->config.tls_cluster);
    check->next_at = c->now + max_ms(EVERY_MS, 2 * patience(c, n));
    if (!port || !n->ip[0])
        return;
    check->link = link_open(c, n, n->ip, port);
    c->out->v[c->out->n - 1].connect.is_check = true;
}

void port_check_start(struct cluster *c, struct cluster_node *n)
{
    if (n->fitness.port.since)
        return;
    n->fitness.port.since = c->now;
    c->fitness.checks_ports = true;
    connect_to_port(c, n);
}

void port_check_ended(struct cluster *c, struct cluster_node *n, bool is_open)
{
    n->fitness.port.result = is_open ? FITNESS_PORT_OPEN : FITNESS_PORT_CLOSED;
    if (n->fitness.said & FITNESS_CHECK_PORT && !n->n_probes)
        send_report(c, n);
}

static void repeat(struct cluster *c, struct cluster_node *n)
{
    struct port_check *check = &n->fitness.port;
    bool continues = is_wanted(c, n), is_late = check->link != NULL;
    if (continues && c->now < check->next_at)
        return;
    if (check->link)
        link_close(c, check->link);
    if (!continues) {
        *check = (struct port_check){ 0 };
        return;
    }
    if (is_late && c->now - c->awake_since > EVERY_MS) /* After a stall, the success may merely be unread. */
        port_check_ended(c, n, false);
    connect_to_port(c, n);
}

void port_checks_cron(struct cluster *c)
{
    if (!c->fitness.checks_ports)
        return;
    c->fitness.checks_ports = false;
    for (size_t i = 0; i < c->n_nodes; i++) {
        if (c->nodes[i]->fitness.port.since)
            repeat(c, c->nodes[i]);
        c->fitness.checks_ports |= c->nodes[i]->fitness.port.since != 0;
    }
}

unsigned port_check_reports(const struct cluster *c, uint8_t result)
{
    unsigned count = 0;
    for (size_t i = 0; i < c->n_nodes; i++)
        count += node_votes(c->nodes[i]) && fitness_said(c, c->nodes[i]) & result;
    return count;
}

/* Waiting for the node timeout to find a silent voter would stall the master's clients for that long. */
static bool is_answering(const struct cluster *c, const struct cluster_node *n)
{
    return !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) &&
           (n == c->me || !n->ping_sent || c->now - n->ping_sent <= EVERY_MS + save_times_commit_ms(c));
}

static void probe_voters(struct cluster *c, const struct cluster_node *master)
{
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        if (n != c->me && n != master && node_votes(n) && !n->n_probes)
            send_report(c, n);
    }
}

static bool has_majority_without(const struct cluster *c, const struct cluster_node *master)
{
    unsigned others = 0;
    for (size_t i = 0; i < c->n_nodes; i++)
        others += c->nodes[i] != master && node_votes(c->nodes[i]) && is_answering(c, c->nodes[i]);
    return others >= quorum(c);
}

/* A master that accepts no connections loses the acknowledgments of all its replicas. If it won the votes against them,
 * it would be the last member, and nobody could replace it. So a witness first checks the port, and leaves enough time
 * for a failover if that is closed. To strong mode, an ignored question is a lost message. */
bool port_check_delays_vote(struct cluster *c, struct cluster_node *asker)
{
    enum { DETECTION_MS = 5000 }; /* for the master to miss its replicas, and for the first checks to fail */
    struct port_check *check = &asker->fitness.port;
    if (!asker->n_slots || seats_setting_of(c, asker) == CLUSTER_VOTER_NO || !failure_has_successor(asker) ||
        !has_majority_without(c, asker))
        return false;
    check->questioned_at = c->now;
    port_check_start(c, asker);
    if (check->result == FITNESS_PORT_OPEN)
        return false;
    if (c->now - check->since > patience(c, asker))
        probe_voters(c, asker);
    return c->now - check->since < DETECTION_MS + election_timeout(c) + save_times_commit_ms(c);
}
