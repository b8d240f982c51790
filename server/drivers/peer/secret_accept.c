/* The acceptor's side of the proof (see secret_link.h). Both ports take the same requests: the bus port as lines before
 * the first frame, and a client port as forms of AUTH, which no ACL rule can deny.
 *
 * A challenge is derived from the number of its connection, so a client that has not proven anything has no state. */
#include "server/drivers/peer/secret_inner.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/num.h"
#include "server/base/call.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/acl.h"
#include "server/clients/reserve.h"
#include "server/clients/client.h"
#include "server/loop/supervisor.h"

enum { PROOF_MS = 5000 }; /* that a connection to the bus may take */

/* One request, and what it has led to. */
struct attempt {
    struct secret *secret;
    uint64_t number;
    const char *peer, *local;
    bool on_bus;
    struct proof_offer offer;
    struct secret_set common;
    struct buf reply; /* without the "+" or "-" */
};

enum outcome { REFUSED, CHALLENGED, PROVEN, RENEWED };

struct client *secret_link_client(const struct secret_link *l)
{
    struct client *c = client_by_id(node_clients(l->secret->node), l->number);
    return c && (c->user == l->secret->node_user || c->user == l->secret->operator_user) ? c : NULL;
}

static struct secret_link *find_accepted(struct secret *s, uint64_t number)
{
    LIST_EACH(&s->links, at) {
        struct secret_link *l = LIST_ITEM(at, struct secret_link, in_all);
        if (l->accepted && l->number == number && !l->ended)
            return l;
    }
    return NULL;
}

static void record(struct secret_link *l, const struct attempt *a)
{
    memcpy(l->peer, a->offer.claim.from, sizeof(l->peer));
    (void)secret_link_record(l, &a->common);
}

static struct secret_link *log_in(struct client *c, const struct attempt *a)
{
    struct secret *s = a->secret;
    struct secret_link *l = find_accepted(s, c->id);
    l = l ? l : secret_link_new(s, a->offer.claim.kind);
    l->kind = a->offer.claim.kind;
    l->accepted = true;
    l->number = c->id;
    c->flags &= ~(unsigned)CLIENT_MUST_PROVE;
    acl_log_in(c, l->kind == PROOF_NODE ? s->node_user : s->operator_user);
    (void)reserve_review_login(c); /* Both users have all permissions. */
    return l;
}

/* ---- renewals ---- */

static struct secret_link *bus_link_from(struct secret *s, const char *address)
{
    LIST_EACH(&s->links, at) {
        struct secret_link *l = LIST_ITEM(at, struct secret_link, in_all);
        if (l->accepted && l->conn && !l->pending && !l->ended && strcmp(conn_peer_name(l->conn), address) == 0)
            return l;
    }
    return NULL;
}

/* Addresses may be translated, so an ordinary client that happens to have this one must not get any permissions. */
static struct secret_link *adopt_client_from(const struct attempt *a, const char *address)
{
    LIST_EACH(clients_list(node_clients(a->secret->node)), at) {
        struct client *c = LIST_ITEM(at, struct client, all);
        if (c->kind->is_link && !client_is_master(c) && !client_is_closing(c) &&
            strcmp(client_peer_name(c), address) == 0)
            return log_in(c, a);
    }
    return NULL;
}

static struct secret_link *link_to_renew(const struct attempt *a)
{
    const struct proof_claim *claim = &a->offer.claim;
    uint64_t number;
    if (claim->kind != PROOF_BUS && claim->kind != PROOF_NODE)
        return NULL;
    if (!num_parse_u64(bytes_of_str(claim->renews), &number))
        return a->on_bus ? bus_link_from(a->secret, claim->renews) : adopt_client_from(a, claim->renews);
    struct secret_link *l = find_accepted(a->secret, number);
    return l && !l->pending && l->kind == claim->kind && strcmp(l->peer, claim->from) == 0 ? l : NULL;
}

/* ---- requests ---- */

static bool is_own_address(const struct attempt *a, const char *address)
{
    const struct cluster_settings *o = &node_options(a->secret->node)->cluster;
    const char *colon = strrchr(address, ':'), *local_colon = strrchr(a->local, ':');
    if (!colon || !local_colon)
        return false;
    struct bytes host = conn_name_host(address);
    long port = strtol(colon + 1, NULL, 10);
    bool is_announced =
        port && (port == o->announce_port || port == o->announce_tls_port || port == o->announce_bus_port);
    return (is_announced || strcmp(colon, local_colon) == 0) &&
           (bytes_eq(host, conn_name_host(a->local)) || (o->announce_ip && bytes_is(host, o->announce_ip)));
}

/* A stranger at the address of a dead node could pass that node's callers on to this one, and take over their links. A
 * proof for another ID is still accepted at this node's own address, so that the dialer learns who is there now. */
static bool is_meant_for_this_node(const struct attempt *a)
{
    const struct proof_claim *claim = &a->offer.claim;
    const char *me = secret_own_id(a->secret);
    bool is_first_contact = strcmp(claim->to, PROOF_UNKNOWN) == 0 && strcmp(claim->from, me) != 0;
    return strcmp(claim->to, me) == 0 || is_first_contact || is_own_address(a, claim->address);
}

static enum outcome refuse(struct attempt *a, const char *reply, const char *reason_to_log)
{
    (void)buf_append_str(&a->reply, reply);
    if (reason_to_log)
        secret_note_rejection(a->secret, a->peer, reason_to_log);
    return REFUSED;
}

static enum outcome grant(struct attempt *a, uint64_t number, enum outcome outcome)
{
    struct proof_grant g = { 0 };
    (void)snprintf(g.id, sizeof(g.id), "%s", secret_own_id(a->secret));
    (void)snprintf(g.number, sizeof(g.number), "%" PRIu64, number);
    proof_write_grant(&a->offer, &a->common, &g, &a->reply);
    secret_links_retry(a->secret, a->offer.claim.from, &a->common);
    return outcome;
}

static enum outcome judge(struct attempt *a, int argc, const struct bytes *argv)
{
    struct secret *s = a->secret;
    const struct proof_claim *claim = &a->offer.claim;
    enum proof_request request = proof_parse(argc, argv, &a->offer);
    if (request == PROOF_NO_REQUEST)
        return refuse(a, "ERR syntax error", a->on_bus ? "it sent no proof" : NULL);
    if (s->set.n == 0)
        return refuse(a, "NOSECRET This node has no cluster secret", NULL);
    proof_derive_nonce(s->seed, a->number, a->offer.nonces.acceptor);
    if (request == PROOF_ASKS_CHALLENGE) {
        proof_write_challenge(a->offer.nonces.acceptor, &a->reply);
        return CHALLENGED;
    }
    if (!proof_verify(&a->offer, &s->set, &a->common) || a->on_bus != (claim->kind == PROOF_BUS))
        return refuse(a, "WRONGSECRET The proof matches no cluster secret of this node", "its proof is wrong");
    if (!is_meant_for_this_node(a))
        return refuse(a, "WRONGNODE The proof is meant for another node", NULL);
    if (strcmp(claim->renews, PROOF_UNKNOWN) == 0)
        return grant(a, a->number, PROVEN);
    struct secret_link *l = link_to_renew(a);
    if (!l)
        return refuse(a, REFUSAL_NO_LINK " This node has no such link", NULL);
    record(l, a);
    return grant(a, l->number, RENEWED);
}

void secret_auth(struct call *c)
{
    struct client *client = c->client;
    if (!client_has_peer(client) || client_is_session(client) || client->kind->is_link) {
        reply_syntax_error(c);
        return;
    }
    struct attempt a = { .secret = c->node->secret,
                         .number = client->id,
                         .peer = client_peer_name(client),
                         .local = client_local_name(client),
                         .reply = BUF_INIT(BUF_UNLIMITED) };
    enum outcome outcome = judge(&a, c->argc, c->argv);
    if (outcome == PROVEN && a.offer.claim.kind != PROOF_RELAY)
        record(log_in(client, &a), &a);
    if (outcome == REFUSED)
        resp_error(c->w, buf_bytes(&a.reply));
    else
        resp_simple_str(c->w, buf_cstr(&a.reply));
    buf_done(&a.reply);
}

bool secret_auth_supervised(struct client *c, struct bytes user, struct bytes password)
{
    struct bytes expected = bytes_of_str(supervisor_password());
    if (!expected.n || password.n != expected.n || !bytes_eq(user, BYTES(SUPERVISION_USER)) ||
        c->kind != &client_kind_normal)
        return false;
    unsigned difference = 0; /* The time must not depend on the number of correct bytes. */
    for (size_t i = 0; i < expected.n; i++)
        difference |= (unsigned char)(password.p[i] ^ expected.p[i]);
    if (difference == 0)
        acl_log_in(c, c->node->secret->node_user);
    return difference == 0;
}

/* ---- the bus ---- */

struct secret_link *secret_link_accept(struct node *node, struct conn *conn, void (*revoke)(void *), void *owner)
{
    struct secret *s = node->secret;
    struct secret_link *l = secret_link_new(s, PROOF_BUS);
    l->accepted = true;
    l->conn = conn;
    l->number = BUS_NUMBER | ++s->bus_numbers;
    l->pending = s->set.n > 0;
    l->deadline = l->pending ? secret_now(s) + PROOF_MS : 0;
    l->revoke = revoke;
    l->owner = owner;
    return l;
}

static enum secret_verdict conclude(struct secret_link *l, bool is_admitted)
{
    mem_free(l->line);
    l->line = NULL;
    l->deadline = 0;
    l->pending = !is_admitted;
    l->ended = !is_admitted;
    return is_admitted ? SECRET_ADMITTED : SECRET_REJECTED;
}

static enum outcome answer_line(struct secret_link *l, struct bytes line)
{
    struct bytes words[PROOF_WORDS_MAX];
    struct attempt a = { .secret = l->secret,
                         .number = l->number,
                         .peer = conn_peer_name(l->conn),
                         .local = conn_local_name(l->conn),
                         .on_bus = true,
                         .reply = BUF_INIT(BUF_UNLIMITED) };
    enum outcome outcome = judge(&a, proof_split(line, words), words);
    if (outcome == CHALLENGED && l->challenged) /* Otherwise the peer could fill the output buffer. */
        outcome = REFUSED;
    l->challenged = true;
    if (outcome == PROVEN)
        record(l, &a);
    struct writer *w = conn_writer(l->conn, 2);
    writer_append(w, outcome == REFUSED ? BYTES("-") : BYTES("+"));
    writer_append(w, buf_bytes(&a.reply));
    writer_append(w, BYTES("\r\n"));
    buf_done(&a.reply);
    return outcome;
}

enum secret_verdict secret_accept_input(struct secret_link *l, struct bytes *in)
{
    if (!l->line && in->n && in->p[0] != 'A') { /* Frames begin with "RCmb". */
        bool is_required = secret_set_is_required(&l->secret->set);
        if (is_required)
            secret_note_rejection(l->secret, conn_peer_name(l->conn), "it sent no proof");
        return conclude(l, !is_required);
    }
    if (!l->line)
        l->line = mem_zalloc(sizeof(*l->line));
    for (;;) {
        struct bytes line = BYTES("");
        enum proof_line_status status = proof_line_feed(l->line, in, &line);
        if (status == PROOF_LINE_MORE)
            return SECRET_PENDING;
        enum outcome outcome = answer_line(l, line); /* An overlong line is refused like an empty one. */
        if (outcome != CHALLENGED)
            return conclude(l, outcome == PROVEN);
    }
}
