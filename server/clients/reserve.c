/* See reserve.h. */
#include "server/clients/reserve.h"

#include "common/memory/alloc.h"
#include "common/proof.h"
#include "common/reserve_request.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/acl.h"
#include "server/clients/clients.h"
#include "server/loop/process.h"

enum {
    PLACES = 64,      /* for admitted clients and applicants */
    WAITING_MAX = 64, /* Clients speak right after connecting, so few wait at once even during a flood. */
    WAITING_MS = 1000,
    LOGIN_MS = 5000,
};

struct waiting {
    struct reserve *reserve;
    struct conn *conn;                     /* NULL if the entry is free */
    const struct conn_handler *for_client; /* the connection's handler before it began to wait */
    uint64_t number;                       /* in the order of arrival */
    msec_t deadline;
};

struct place {
    uint64_t client_id; /* The place is free if no client has this ID. */
    msec_t deadline;    /* for the login; 0 once the client is admitted */
};

struct reserve {
    struct clients *clients;
    uint64_t arrivals;
    bool is_used; /* by any place since the last reserve_clear */
    struct waiting waiting[WAITING_MAX];
    struct place places[PLACES];
};

struct reserve *reserve_new(struct clients *all)
{
    struct reserve *r = mem_zalloc(sizeof(*r));
    r->clients = all;
    return r;
}

void reserve_free(struct reserve *r)
{
    mem_free(r);
}

static msec_t now_of(const struct reserve *r)
{
    return io_now_monotonic(node_io(clients_node(r->clients))) / 1000;
}

/* ---- applicants ---- */

/* Each role in the manual that keeps a deployment running has one of these commands, and -@dangerous has none. */
static bool is_node_or_operator(const struct acl_user *user)
{
    const struct bytes requests[][3] = {
        { BYTES("psync"), BYTES("?"), BYTES("-1") },     /* replicas and cluster nodes */
        { BYTES("slaveof"), BYTES("no"), BYTES("one") }, /* Sentinels */
    };
    for (size_t i = 0; i < sizeof(requests) / sizeof(*requests); i++) {
        int at;
        if (acl_check(user, 0, command_find_original(requests[i][0]), 3, requests[i], &at) == ACL_ALLOWED)
            return true;
    }
    return false;
}

static void dismiss(struct reserve *r, struct place *place)
{
    struct client *c = client_by_id(r->clients, place->client_id);
    *place = (struct place){ 0 };
    if (!c || client_is_closing(c))
        return;
    clients_stats(r->clients)->rejected++;
    client_error_now(c, bytes_of_str(clients_full_text(r->clients)));
    client_close_after_reply(c);
}

/* Returns NULL if admitted clients have all places. */
static struct place *take_place(struct reserve *r)
{
    struct place *oldest_applicant = NULL;
    for (struct place *p = r->places; p < r->places + PLACES; p++) {
        if (!client_by_id(r->clients, p->client_id))
            return p;
        if (p->deadline && (!oldest_applicant || p->client_id < oldest_applicant->client_id))
            oldest_applicant = p;
    }
    if (oldest_applicant)
        dismiss(r, oldest_applicant);
    return oldest_applicant;
}

/* A certificate or an open default user may have logged the client in already. */
static void apply(struct reserve *r, struct place *place, struct client *c)
{
    r->is_used = true;
    *place = (struct place){ .client_id = c->id };
    if ((c->flags & CLIENT_AUTHENTICATED) && is_node_or_operator(c->user))
        return;
    c->flags &= ~(unsigned)CLIENT_AUTHENTICATED;
    place->deadline = now_of(r) + LOGIN_MS;
}

bool reserve_review_login(struct client *c)
{
    struct reserve *r = clients_reserve(node_clients(c->node));
    for (struct place *p = r->places; r->is_used && p < r->places + PLACES; p++) {
        if (p->client_id != c->id || !p->deadline)
            continue;
        if (!is_node_or_operator(c->user)) {
            dismiss(r, p);
            return false;
        }
        p->deadline = 0;
    }
    return true;
}

void reserve_clear(struct reserve *r)
{
    if (r->is_used)
        memset(r->places, 0, sizeof(r->places));
    r->is_used = false;
}

/* ---- waiting connections ---- */

static struct conn *stop_waiting(struct waiting *w)
{
    struct conn *conn = w->conn;
    w->conn = NULL;
    conn_set_owner(conn, NULL);
    return conn;
}

static void refuse(struct waiting *w)
{
    struct conn *conn = stop_waiting(w);
    clients_reject(w->reserve->clients, conn, clients_full_text(w->reserve->clients));
    conn_close_refused(conn);
}

static bool begins_with(struct bytes in, struct bytes prefix)
{
    return in.n >= prefix.n && memcmp(in.p, prefix.p, prefix.n) == 0;
}

static void on_first_input(void *owner, struct bytes in)
{
    struct waiting *w = owner;
    if (!w)
        return;
    bool asks = begins_with(in, BYTES(RESERVE_REQUEST)) || begins_with(in, BYTES(PROOF_FIRST_REQUEST));
    struct place *place = asks ? take_place(w->reserve) : NULL;
    if (!place) {
        refuse(w);
        return;
    }
    struct conn *conn = stop_waiting(w);
    struct client *c = clients_admit(w->reserve->clients, conn, &client_kind_normal);
    if (!c) {
        conn_close_refused(conn);
        return;
    }
    apply(w->reserve, place, c);
    conn_set_owner(conn, c);
    conn_set_handler(conn, w->for_client);
    w->for_client->input(c, in);
}

static void on_closed(void *owner, int err)
{
    (void)err;
    struct waiting *w = owner;
    if (!w)
        return;
    clients_stats(w->reserve->clients)->rejected++;
    w->conn = NULL;
}

static struct waiting *take_waiting(struct reserve *r)
{
    struct waiting *oldest = r->waiting;
    for (struct waiting *w = r->waiting; w < r->waiting + WAITING_MAX; w++) {
        if (!w->conn)
            return w;
        if (w->number < oldest->number)
            oldest = w;
    }
    refuse(oldest);
    return oldest;
}

void *reserve_wait(struct reserve *r, struct conn *conn)
{
    static const struct conn_handler handler = { .input = on_first_input, .closed = on_closed };
    const struct options *o = node_options(clients_node(r->clients));
    /* The server must not lack descriptors for its files because of the reserve. */
    if (!process_spare_files((int)o->net.maxclients, o->cluster.enabled, o->net.http_port != 0, PLACES + WAITING_MAX))
        return NULL;
    struct waiting *w = take_waiting(r);
    *w = (struct waiting){ r, conn, conn_handler(conn), ++r->arrivals, now_of(r) + WAITING_MS };
    conn_set_handler(conn, &handler);
    return w;
}

void reserve_cron(struct reserve *r, msec_t now)
{
    for (struct waiting *w = r->waiting; r->arrivals && w < r->waiting + WAITING_MAX; w++)
        if (w->conn && now >= w->deadline)
            refuse(w);
    for (struct place *p = r->places; r->is_used && p < r->places + PLACES; p++)
        if (p->deadline && now >= p->deadline)
            dismiss(r, p);
}
