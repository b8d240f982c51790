/* See balance_round.h. */
#include "server/drivers/balance/balance_round.h"

#include <stdio.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/list.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/drivers/balance/balance_local.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/peer/peer_link.h"

enum {
    TIMEOUT_MS = 5000,
    OPTIONAL_MS = 100, /* how long a round waits for nodes that it does not require */
    REPORT_MAX = 1 << 20,
};

struct peer {
    struct list_node in_round;
    struct balance_round *round;
    struct peer_link *link; /* NULL if there is no connection */
    struct balance_reply reply;
    struct buf report;
    bool waiting; /* a request is unanswered */
    bool current; /* that request belongs to this round */
    bool in_cluster;
    msec_t asked_at;
};

struct balance_round {
    struct node *node;
    struct balance_local *local;
    msec_t *wake_at;
    msec_t began_at;
    struct list peers;
    struct balance_reply *replies;
};

struct balance_round *balance_round_new(struct node *n, struct balance_local *local, msec_t *wake_at)
{
    struct balance_round *r = mem_zalloc(sizeof(*r));
    r->node = n;
    r->local = local;
    r->wake_at = wake_at;
    list_init(&r->peers);
    return r;
}

static void peer_free(struct peer *p, bool loop_runs)
{
    if (loop_runs)
        peer_link_close(p->link);
    else
        peer_link_free(p->link);
    list_remove(&p->in_round);
    buf_done(&p->report);
    mem_free(p);
}

void balance_round_free(struct balance_round *r, bool loop_runs)
{
    if (!r)
        return;
    LIST_EACH_SAFE(&r->peers, item)
        peer_free(LIST_ITEM(item, struct peer, in_round), loop_runs);
    mem_free(r->replies);
    mem_free(r);
}

/* ---- connections ---- */

static void fail(struct peer *p, struct bytes why)
{
    peer_link_close(p->link);
    p->link = NULL;
    if (p->waiting && p->current)
        (void)snprintf(p->reply.error, sizeof(p->reply.error), "%.*s", (int)(why.n < 300 ? why.n : 300), why.p);
    p->waiting = false;
    *p->round->wake_at = 0;
}

static void on_token(void *owner, const struct resp_token *t)
{
    struct peer *p = owner;
    bool needs_no_password = t->kind == '-' && memmem(t->text.p, t->text.n, "without any password", 20);
    if (t->kind == '+' || needs_no_password)
        return; /* the reply to AUTH */
    if (t->kind != '$' || t->null || !p->waiting || t->text.n > REPORT_MAX) {
        fail(p, t->kind == '-' && t->text.n ? t->text : BYTES("unexpected reply"));
        return;
    }
    if (p->current) {
        (void)buf_append(&p->report, t->text);
        p->reply.error[0] = '\0';
    }
    p->waiting = false;
    *p->round->wake_at = 0;
}

static void on_down(void *owner, int err, size_t unsent)
{
    (void)unsent;
    struct peer *p = owner;
    p->link = NULL;
    fail(p, peer_link_error(err));
}

static bool dial(struct peer *p, const struct cluster_node_view *v)
{
    static const struct peer_link_events events = { .token = on_token, .down = on_down };
    bool tls = node_options(p->round->node)->tls.replication;
    int port = tls ? v->tls_port : v->port;
    if (!v->ip[0] || !port) {
        fail(p,
             tls ? BYTES("it has no known TLS address") : BYTES("it has no known plain address; see tls-replication"));
        return false;
    }
    int e = peer_link_login(p->round->node, v->ip, port, &events, p, &p->link);
    if (e < 0)
        fail(p, peer_link_error(-e));
    return e == 0;
}

/* ---- rounds ---- */

/* Moves the peer to the end of the list. While the node table keeps its order, the next one is always first. */
static struct peer *find_peer(struct balance_round *r, const char *id)
{
    struct peer *p = NULL;
    LIST_EACH(&r->peers, item) {
        if (memcmp(LIST_ITEM(item, struct peer, in_round)->reply.id, id, CLUSTER_NAME) == 0) {
            p = LIST_ITEM(item, struct peer, in_round);
            list_remove(item);
            break;
        }
    }
    if (!p) {
        p = mem_zalloc(sizeof(*p));
        p->round = r;
        p->report = BUF_INIT(BUF_UNLIMITED);
        memcpy(p->reply.id, id, CLUSTER_NAME);
    }
    list_push_back(&r->peers, &p->in_round);
    return p;
}

static void ask(struct peer *p, const struct cluster_node_view *v, const struct balance_request *request, msec_t now)
{
    buf_clear(&p->report);
    p->reply.error[0] = '\0';
    if (v->flags & CLUSTER_NODE_MYSELF) {
        balance_local_answer(p->round->local, request, now, &p->report);
        return;
    }
    p->current = false;
    if (p->waiting && (p->reply.required || now - p->asked_at >= TIMEOUT_MS))
        fail(p, BYTES("timeout"));
    (void)snprintf(p->reply.error, sizeof(p->reply.error), "no reply within %d seconds", TIMEOUT_MS / 1000);
    if (p->waiting)
        return;
    p->waiting = p->current = true;
    p->asked_at = now;
    if (!p->link && !dial(p, v))
        return;
    struct buf message = BUF_INIT(BUF_UNLIMITED);
    balance_request_encode(request, &message);
    struct bytes argv[] = { BYTES("CLUSTER"), BYTES("BALANCE"), BYTES("PEER"), buf_bytes(&message) };
    resp_request(peer_link_writer(p->link), 4, argv);
    buf_done(&message);
}

void balance_round_begin(struct balance_round *r, const struct balance_session *session, msec_t now)
{
    const struct cluster *c = cluster_driver_machine(node_cluster(r->node));
    r->began_at = now;
    LIST_EACH(&r->peers, item)
        LIST_ITEM(item, struct peer, in_round)->in_cluster = false;
    for (size_t i = 0; i < cluster_size(c); i++) {
        struct cluster_node_view v;
        cluster_view(c, cluster_at(c, i), &v);
        bool required = balance_requires(session, &v);
        bool listens = balance_session_mode(session) != BALANCE_PREVIEW &&
                       !(v.flags & (CLUSTER_NODE_FAIL | CLUSTER_NODE_HANDSHAKE | CLUSTER_NODE_NOADDR));
        if (!required && !listens)
            continue;
        struct peer *p = find_peer(r, v.name);
        p->in_cluster = true;
        p->reply.required = required;
        char address[sizeof(p->reply.address)];
        (void)snprintf(address, sizeof(address), "%s:%d", v.ip, v.port ? v.port : v.tls_port);
        if (p->link && strcmp(address, p->reply.address) != 0)
            fail(p, BYTES("its address has changed"));
        memcpy(p->reply.address, address, sizeof(address));
        struct balance_request request;
        balance_request_for(session, p->reply.id, now, &request);
        request.wants_slots &= required;
        ask(p, &v, &request, now);
    }
    LIST_EACH_SAFE(&r->peers, item)
        if (!LIST_ITEM(item, struct peer, in_round)->in_cluster)
            peer_free(LIST_ITEM(item, struct peer, in_round), true);
}

msec_t balance_round_deadline(const struct balance_round *r)
{
    msec_t deadline = r->began_at;
    LIST_EACH(&r->peers, item) {
        const struct peer *p = LIST_ITEM(item, struct peer, in_round);
        if (p->waiting && p->current && p->reply.required)
            return r->began_at + TIMEOUT_MS;
        if (p->waiting && p->current)
            deadline = r->began_at + OPTIONAL_MS;
    }
    return deadline;
}

bool balance_round_poll(struct balance_round *r, msec_t now, struct balance_event *ret_event)
{
    if (now < balance_round_deadline(r))
        return false;
    int n = 0;
    LIST_EACH(&r->peers, item)
        n++;
    r->replies = mem_realloc(r->replies, ((size_t)n + 1) * sizeof(*r->replies));
    n = 0;
    LIST_EACH(&r->peers, item) {
        struct peer *p = LIST_ITEM(item, struct peer, in_round);
        p->current = false;
        p->reply.report = buf_bytes(&p->report);
        r->replies[n++] = p->reply;
    }
    ret_event->replies = r->replies;
    ret_event->replies_n = n;
    return true;
}
