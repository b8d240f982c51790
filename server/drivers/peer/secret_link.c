/* The links of this node, and the dialer's side of their proofs (see secret_link.h). */
#include "server/drivers/peer/secret_inner.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/cluster.h"
#include "common/log.h"
#include "common/memory/alloc.h"
#include "common/reserve_request.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/client.h"
#include "server/drivers/peer/peer_link.h"
#include "server/request/published.h"

enum {
    REVIEW_MS = 100,
    GRACE_MS = 8000, /* for a link on a client port to be renewed, after its last secret was removed */
    BACKOFF_MS_MIN = 500,
    BACKOFF_MS_MAX = 60000,
    RENEWAL_MS = 5000,
};

const char *secret_node_at(struct node *node, const char *host, int port)
{
    const struct cluster *cluster = node_published(node)->cluster;
    const char *found = NULL;
    for (size_t i = 0; cluster && port && i < cluster_size(cluster); i++) {
        struct cluster_node_view v;
        cluster_view(cluster, cluster_at(cluster, i), &v);
        if ((v.port != port && v.tls_port != port) || (v.flags & CLUSTER_NODE_HANDSHAKE) || !host[0])
            continue;
        bool has_host = strcmp(v.ip, host) == 0 || (v.hostname && strcmp(v.hostname, host) == 0);
        if (has_host && (!found || v.connected)) /* A dead node may have had the same address. */
            found = v.name;
    }
    return found;
}

/* ---- the list ---- */

struct secret_link *secret_link_new(struct secret *s, enum proof_kind kind)
{
    struct secret_link *l = mem_alloc(sizeof(*l));
    *l = (struct secret_link){ .secret = s, .kind = kind, .peer = PROOF_UNKNOWN };
    list_push_back(&s->links, &l->in_all);
    return l;
}

static void end_proof(struct secret_link *l)
{
    if (l->renewal && !l->secret->stopped) {
        conn_set_owner(l->renewal, NULL);
        conn_close(l->renewal);
    }
    l->renewal = NULL;
    mem_free(l->dialer);
    l->dialer = NULL;
}

void secret_link_free(struct secret_link *l)
{
    if (!l)
        return;
    end_proof(l);
    list_remove(&l->in_all);
    mem_free(l->line);
    mem_free(l);
}

void secret_links_free(struct secret *s)
{
    LIST_EACH_SAFE(&s->links, at)
        secret_link_free(LIST_ITEM(at, struct secret_link, in_all));
}

static int count_shared(const struct secret_set *a, const struct secret_set *b)
{
    int n = 0;
    for (int i = 0; i < a->n; i++)
        n += secret_set_find(b, a->keys[i]) >= 0;
    return n;
}

/* A relay carries a user's own login, and has nothing that a secret could revoke. */
static bool is_tolerated(const struct secret_link *l)
{
    const struct secret_set *set = &l->secret->set;
    return !secret_set_is_required(set) || count_shared(&l->proven, set) > 0 || (l->kind == PROOF_RELAY && !l->pending);
}

bool secret_link_record(struct secret_link *l, const struct secret_set *common)
{
    l->proven = *common;
    if (is_tolerated(l))
        l->deadline = 0;
    return is_tolerated(l);
}

bool secret_link_is_pending(const struct secret_link *l)
{
    return l && l->pending;
}

bool secret_link_is_proven(const struct secret_link *l)
{
    return l && l->proven.n > 0;
}

static void revoke_link(struct secret_link *l)
{
    l->ended = true;
    end_proof(l);
    struct client *client = l->accepted && !l->conn ? secret_link_client(l) : NULL;
    if (client)
        client_close(client);
    else if (l->revoke)
        l->revoke(l->owner);
    else if (l->conn)
        conn_close(l->conn);
}

/* ---- the dialer ---- */

struct secret_link *secret_link_dial(struct node *node, enum proof_kind kind, const char *target,
                                     void (*revoke)(void *), void *owner)
{
    if (!node->secret || !node_published(node)->cluster)
        return NULL;
    struct secret_link *l = secret_link_new(node->secret, kind);
    (void)snprintf(l->peer, sizeof(l->peer), "%s", target ? target : PROOF_UNKNOWN);
    l->pending = secret_is_set(node);
    l->revoke = revoke;
    l->owner = owner;
    return l;
}

static void send_and_free(struct conn *conn, struct buf *out)
{
    if (out->n)
        writer_append(conn_writer(conn, 2), buf_bytes(out));
    buf_done(out);
}

void secret_prepare_dialer(struct node *node, enum proof_kind kind, const char *target, const char *address,
                           struct proof_dialer *ret_dialer)
{
    struct proof_dialer *d = ret_dialer;
    *d = (struct proof_dialer){ .secrets = node->secret->set, .claim = { .kind = kind, .renews = PROOF_UNKNOWN } };
    (void)snprintf(d->claim.from, PROOF_FIELD_MAX, "%s", secret_own_id(node->secret));
    (void)snprintf(d->claim.to, PROOF_FIELD_MAX, "%s", target);
    (void)snprintf(d->claim.address, PROOF_FIELD_MAX, "%s", address);
    clock_random(d->nonces.dialer, PROOF_NONCE_BYTES);
}

static void begin_proof(struct secret_link *l, struct conn *conn, const char *renews)
{
    l->dialer = mem_alloc(sizeof(*l->dialer));
    secret_prepare_dialer(l->secret->node, l->kind, l->peer, conn_peer_name(l->conn), l->dialer);
    (void)snprintf(l->dialer->claim.renews, PROOF_FIELD_MAX, "%s", renews);
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    proof_dialer_begin(&out);
    send_and_free(conn, &out);
}

static enum proof_status continue_proof(struct secret_link *l, struct conn *conn, struct bytes *in)
{
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    enum proof_status status = proof_dialer_read(l->dialer, in, &out);
    send_and_free(conn, &out);
    if (status != PROOF_PROVEN)
        return status;
    memcpy(l->peer, l->dialer->grant.id, sizeof(l->peer));
    memcpy(l->name, l->dialer->grant.number, sizeof(l->name));
    return secret_link_record(l, &l->dialer->common) ? PROOF_PROVEN : PROOF_INVALID;
}

/* The pause grows, because a node of an older release logs each attempt. */
static void postpone_renewal(struct secret_link *l)
{
    l->backoff_ms = l->backoff_ms < BACKOFF_MS_MIN ? BACKOFF_MS_MIN : 2 * l->backoff_ms;
    l->backoff_ms = l->backoff_ms < BACKOFF_MS_MAX ? l->backoff_ms : BACKOFF_MS_MAX;
    l->renew_at = secret_now(l->secret) + l->backoff_ms;
}

static bool logs_in_to_member(const struct secret_link *l)
{
    return l->kind != PROOF_BUS && strcmp(l->peer, PROOF_UNKNOWN) != 0 && peer_login_of(l->secret->node).password.n;
}

void secret_link_connected(struct secret_link *l, struct conn *conn)
{
    if (!l)
        return;
    l->conn = conn;
    if (l->ended)
        conn_close(conn);
    else if (l->pending)
        begin_proof(l, conn, PROOF_UNKNOWN);
    else if (logs_in_to_member(l)) /* A proof would ask for the reserve too. */
        writer_append(conn_writer(conn, 2), BYTES(RESERVE_REQUEST));
}

static enum secret_verdict reject(struct secret_link *l, const char *why)
{
    secret_note_rejection(l->secret, conn_peer_name(l->conn), why);
    l->ended = true;
    end_proof(l);
    return SECRET_REJECTED;
}

enum secret_verdict secret_link_input(struct secret_link *l, struct bytes *in)
{
    if (l->ended)
        return SECRET_REJECTED;
    if (l->accepted)
        return secret_accept_input(l, in);
    enum proof_status status = continue_proof(l, l->conn, in);
    if (status == PROOF_MORE)
        return SECRET_PENDING;
    if (status == PROOF_REFUSED && reserve_is_refusal(bytes_of_str(l->dialer->refusal))) {
        l->ended = l->peer_is_full = true; /* This says nothing about its secret. */
        end_proof(l);
        return SECRET_REJECTED;
    }
    bool may_go_on = status == PROOF_REFUSED && !secret_is_required(l->secret->node);
    if (status != PROOF_PROVEN && !may_go_on)
        return reject(l, l->dialer->refusal[0] ? l->dialer->refusal : "its secret has just been removed here");
    if (may_go_on && l->kind == PROOF_BUS) { /* The peer closes this connection; see secret_link_interrupted. */
        conn_close(l->conn);
        return SECRET_PENDING;
    }
    end_proof(l);
    postpone_renewal(l);
    l->pending = false;
    return SECRET_ADMITTED;
}

int secret_link_errno(const struct secret_link *l)
{
    return l->peer_is_full ? PEER_FULL_ERRNO : SECRET_ERRNO;
}

bool secret_link_interrupted(struct secret_link *l)
{
    if (!secret_link_is_pending(l) || l->accepted || l->ended || !l->dialer)
        return false;
    if (secret_is_required(l->secret->node)) {
        (void)reject(l, "it closed the connection, as a node without a cluster secret does");
        return false;
    }
    end_proof(l);
    postpone_renewal(l);
    l->pending = false;
    l->conn = NULL;
    return true;
}

/* ---- renewals ---- */

static bool is_outdated(const struct secret_link *l)
{
    const struct secret_set *set = &l->secret->set;
    return !l->accepted && !l->pending && !l->ended && !l->unrenewable && l->kind != PROOF_RELAY && l->conn &&
           !conn_is_closing(l->conn) && count_shared(set, &l->proven) < set->n;
}

uint64_t secret_links_outdated(const struct secret *s)
{
    uint64_t n = 0;
    LIST_EACH(&s->links, at)
        n += is_outdated(LIST_ITEM(at, struct secret_link, in_all));
    return n;
}

static void on_renewal_input(void *owner, struct bytes in)
{
    struct secret_link *l = owner;
    enum proof_status status = l ? continue_proof(l, l->renewal, &in) : PROOF_MORE;
    if (status == PROOF_MORE)
        return;
    l->unrenewable = strncmp(l->dialer->refusal, REFUSAL_NO_LINK, strlen(REFUSAL_NO_LINK)) == 0;
    bool is_current = secret_set_equal(&l->dialer->secrets, &l->secret->set);
    end_proof(l);
    postpone_renewal(l);
    if (is_current && !is_tolerated(l))
        revoke_link(l);
}

static void on_renewal_closed(void *owner, int err)
{
    (void)err;
    struct secret_link *l = owner;
    if (!l)
        return;
    l->renewal = NULL;
    end_proof(l);
    postpone_renewal(l);
}

static void renew(struct secret_link *l, msec_t now)
{
    static const struct conn_handler handler = { .input = on_renewal_input, .closed = on_renewal_closed };
    struct node *node = l->secret->node;
    const char *address = conn_peer_name(l->conn), *port = strrchr(address, ':');
    struct bytes host = conn_name_host(address);
    char ip[PROOF_FIELD_MAX];
    (void)snprintf(ip, sizeof(ip), "%.*s", (int)host.n, host.p);
    if (!port || io_connect(node_io(node), ip, (int)strtol(port + 1, NULL, 10),
                            node_options(node)->net.bind_source_addr, conn_is_secure(l->conn), l, &l->renewal) < 0) {
        postpone_renewal(l);
        return;
    }
    conn_set_handler(l->renewal, &handler);
    conn_nodelay(l->renewal, true);
    l->renew_at = now + RENEWAL_MS;
    begin_proof(l, l->renewal, l->name[0] ? l->name : conn_local_name(l->conn));
}

static void renew_soon(struct secret_link *l)
{
    l->backoff_ms = 0;
    if (!l->renewal)
        l->renew_at = 0;
}

void secret_links_retry(struct secret *s, const char *peer, const struct secret_set *common)
{
    LIST_EACH(&s->links, at) {
        struct secret_link *l = LIST_ITEM(at, struct secret_link, in_all);
        bool may_lead_there = !l->accepted && (strcmp(l->peer, peer) == 0 || strcmp(l->peer, PROOF_UNKNOWN) == 0);
        if (may_lead_there && count_shared(common, &l->proven) < common->n)
            renew_soon(l);
    }
}

/* The bus gets no grace, because members are trusted on the strength of their links. */
void secret_links_changed(struct secret *s)
{
    LIST_EACH_SAFE(&s->links, at) {
        struct secret_link *l = LIST_ITEM(at, struct secret_link, in_all);
        if (l->ended || l->pending)
            continue;
        renew_soon(l);
        if (is_tolerated(l))
            l->deadline = 0;
        else if (l->kind == PROOF_BUS || (!l->accepted && (!l->conn || l->unrenewable)))
            revoke_link(l);
        else if (!l->deadline)
            l->deadline = secret_now(s) + GRACE_MS;
    }
}

static void review_link(struct secret_link *l, msec_t now)
{
    if (l->deadline && now >= l->deadline) {
        if (!l->pending)
            log_notice("Closing a link of node %s, which has not proven the current cluster secret", l->peer);
        revoke_link(l);
    } else if (l->renewal && now >= l->renew_at) {
        end_proof(l);
        postpone_renewal(l);
    } else if (now >= l->renew_at && is_outdated(l)) {
        renew(l, now);
    }
}

void secret_links_review(struct secret *s, msec_t now)
{
    if (now < s->review_at)
        return;
    s->review_at = now + REVIEW_MS / 2; /* The cron has this period by default, and must not miss every other turn. */
    LIST_EACH_SAFE(&s->links, at) {
        struct secret_link *l = LIST_ITEM(at, struct secret_link, in_all);
        if (l->accepted && !l->conn && !secret_link_client(l))
            secret_link_free(l);
        else if (!l->ended)
            review_link(l, now);
    }
}
