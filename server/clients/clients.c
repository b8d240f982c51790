/* The set of clients: accepts them, finds them by ID, checks them periodically and frees them (see clients.h). */
#include "server/clients/clients.h"
#include "server/clients/libraries.h"

#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/hash.h"
#include "common/log.h"
#include "common/reserve_request.h"
#include "common/sizes.h"
#include "common/table/table.h"
#include "server/clients/acl.h"
#include "server/clients/acl_log.h"
#include "server/clients/backpressure.h"
#include "server/clients/reserve.h"
#include "server/clients/wait.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"

struct clients {
    struct node *node;
    struct clients_hooks hooks;
    struct list all;    /* linked through client.all, oldest first */
    struct list later;  /* linked through client.later */
    struct table by_id;
    uint64_t count, sessions, next_id;
    struct list_node *cron_next; /* where clients_visit continues; NULL for the start */
    size_t visits_due;
    msec_t peak_period;
    struct clients_stats stats;
    struct libraries libraries;
    struct backpressure backpressure;
    struct reserve *reserve;
    bool warned_of_nopass;
    struct writer_buf stray; /* catches replies to replicas, which must not be sent */
};

static struct bytes id_key(const void *item)
{
    return bytes_of(&((const struct client *)item)->id, sizeof(uint64_t));
}

static uint64_t id_hash(struct bytes key)
{
    return hash_bytes(key);
}

static const struct table_kind by_id_kind = { .key = id_key, .hash = id_hash };

struct clients *clients_new(struct node *node, const struct clients_hooks *hooks)
{
    struct clients *all = mem_zalloc(sizeof(*all));
    all->node = node;
    all->hooks = *hooks;
    all->next_id = 1;
    all->reserve = reserve_new(all);
    all->peak_period = CLIENTS_PEAK_PERIOD;
    list_init(&all->all);
    list_init(&all->later);
    list_init(&all->backpressure.waiting);
    table_init(&all->by_id);
    writer_buf_init(&all->stray, 2);
    return all;
}

void clients_free(struct clients *all)
{
    if (!all)
        return;
    while (!list_empty(&all->all))
        client_closed(LIST_ITEM(list_first(&all->all), struct client, all), 0);
    table_done(&all->by_id);
    reserve_free(all->reserve);
    writer_buf_done(&all->stray);
    mem_free(all);
}

const struct call *clients_running(struct clients *all)
{
    return all->hooks.running(all->hooks.ctx);
}

struct node *clients_node(struct clients *all)
{
    return all->node;
}

struct reserve *clients_reserve(struct clients *all)
{
    return all->reserve;
}

struct backpressure *clients_backpressure(struct clients *all)
{
    return &all->backpressure;
}

struct list *clients_later(struct clients *all)
{
    return &all->later;
}

uint64_t clients_count(const struct clients *all)
{
    return all->count;
}

uint64_t clients_connections(const struct clients *all)
{
    return all->by_id.count - all->sessions;
}

struct libraries *clients_libraries(struct clients *all)
{
    return &all->libraries;
}

struct clients_stats *clients_stats(struct clients *all)
{
    return &all->stats;
}

struct list *clients_list(struct clients *all)
{
    return &all->all;
}

struct client *client_by_id(struct clients *all, uint64_t id)
{
    struct bytes key = bytes_of(&id, sizeof(id));
    struct table_at at;
    return table_find(&all->by_id, &by_id_kind, id_hash(key), key, &at);
}

static void index_as(struct clients *all, struct client *c, uint64_t id)
{
    c->id = id;
    table_insert(&all->by_id, &by_id_kind, id_hash(id_key(c)), c, TABLE_NOT_DUE);
}

static void unindex(struct clients *all, const struct client *c)
{
    struct table_at at;
    if (table_find(&all->by_id, &by_id_kind, id_hash(id_key(c)), id_key(c), &at))
        table_remove(&all->by_id, &by_id_kind, &at);
}

void client_set_id(struct client *c, uint64_t unused_id)
{
    unindex(node_clients(c->node), c);
    index_as(node_clients(c->node), c, unused_id);
}

/* ---- creating ---- */

static void require_login(struct client *c)
{
    c->flags &= ~(unsigned)CLIENT_AUTHENTICATED;
    usage_log_out(c);
}

static void begin_as_default(struct client *c)
{
    struct acl *acl = node_acl(c->node);
    acl_log_in(c, acl_default(acl));
    if (!acl_default_is_open(acl) || (c->flags & CLIENT_MUST_PROVE))
        require_login(c);
}

static struct client *new_client(struct node *node, struct conn *conn, const struct client_kind *kind)
{
    struct client *c = mem_zalloc(sizeof(*c) + kind->extra);
    c->kind = kind;
    c->conn = conn;
    c->node = node;
    c->db = ks_db(node_keyspace(node), 0);
    c->resp = 2;
    c->query = BUF_INIT(BUF_IF_ANY);
    c->created = c->last_active = io_now_monotonic(node_io(node)) / 1000;
    begin_as_default(c);
    return c;
}

static struct client *enroll(struct clients *all, struct conn *conn, const struct client_kind *kind)
{
    struct client *c = new_client(all->node, conn, kind);
    list_push_back(&all->all, &c->all);
    index_as(all, c, all->next_id++);
    all->count += !client_is_session(c);
    all->sessions += client_is_session(c);
    return c;
}

static const char protected_text[] =
    "DENIED Ouro is running in protected mode because protected mode is enabled and no password is set for the "
    "default user. Until that changes, it serves local clients only. To admit other hosts, run 'CONFIG SET requirepass "
    "<password>' on the server's host, or put requirepass in its configuration file. If a firewall already keeps "
    "untrusted hosts away from this port, you can set protected-mode to no instead.";

bool clients_protected_mode_bars(struct node *node, const struct conn *conn)
{
    const struct net_config *net = &node_options(node)->net;
    if (!acl_default_is_open(node_acl(node)))
        return false;
    return net->bars_public ? !conn_is_nearby(conn) : net->protected_mode && !conn_is_loopback(conn);
}

const char *clients_full_text(const struct clients *all)
{
    return node_cluster(all->node) ? RESERVE_REFUSAL " + cluster connections reached" : RESERVE_REFUSAL " reached";
}

void clients_reject(struct clients *all, struct conn *conn, const char *error)
{
    all->stats.rejected++;
    char line[2048];
    int n = snprintf(line, sizeof(line), "-%s\r\n", error);
    writer_append(conn_writer(conn, 2), bytes_of(line, (size_t)n));
}

/* Removing the password must not lock out the other nodes, so protected mode then waits for the first request. */
static bool may_be_node(struct clients *all, const struct client_kind *kind)
{
    const struct cluster_settings *o = &node_options(all->node)->cluster;
    return kind == &client_kind_normal && o->enabled && (o->secret[0] || o->secret_file[0]);
}

void client_deny_unproven(struct client *c)
{
    node_clients(c->node)->stats.rejected++;
    client_error_now(c, bytes_of_str(protected_text));
    client_close_after_reply(c);
}

/* Warns once if a user who logs in by certificate can also log in without a password. */
static void warn_of_nopass(struct clients *all, const struct acl_user *user)
{
    if (!user->nopass || all->warned_of_nopass || strcmp(user->name, "default") == 0)
        return;
    all->warned_of_nopass = true;
    log_warning("WARNING: The user %s has a certificate and nopass, so any client can AUTH as that user. To require "
                "the certificate, run 'ACL SETUSER %s resetpass'",
                log_user_text(user->name), log_user_text(user->name));
}

/* Authenticates the client as the ACL user that its certificate names. */
static void log_in_by_certificate(struct client *c)
{
    struct node *n = c->node;
    enum tls_field field = node_options(n)->tls.auth_clients_user == TLS_USER_CN ? TLS_COMMON_NAME : TLS_URI;
    struct buf name = BUF_INIT(BUF_UNLIMITED), first = BUF_INIT(BUF_UNLIMITED);
    struct acl_user *user = NULL;
    for (int i = 0; !user && conn_identity(c->conn, field, i, &name); i++) {
        user = acl_find(node_acl(n), buf_bytes(&name));
        user = user && user->on ? user : NULL;
        if (i == 0)
            (void)buf_append(&first, buf_bytes(&name));
        buf_clear(&name);
    }
    if (user) {
        acl_log_in(c, user);
        warn_of_nopass(node_clients(n), user);
    } else if (first.n) {
        acl_log_add(node_acl_log(n), c, ACL_NO_CERTIFICATE, ACL_TOPLEVEL, BYTES(""), buf_bytes(&first));
    }
    buf_done(&name);
    buf_done(&first);
}

void *clients_opened(struct clients *all, struct conn *conn, const struct client_kind *kind)
{
    uint64_t n = clients_connections(all), limit = (uint64_t)node_options(all->node)->net.maxclients;
    conn_count_against(conn, CONN_LIMIT_CLIENTS, n < limit ? limit - n - 1 : 0);
    if (n < limit && all->hooks.has_room(all->hooks.ctx, n)) {
        reserve_clear(all->reserve);
        return clients_admit(all, conn, kind);
    }
    void *owner = kind == &client_kind_normal ? reserve_wait(all->reserve, conn) : NULL;
    if (!owner)
        clients_reject(all, conn, clients_full_text(all));
    return owner;
}

struct client *clients_admit(struct clients *all, struct conn *conn, const struct client_kind *kind)
{
    bool must_prove = clients_protected_mode_bars(all->node, conn);
    if (must_prove && !may_be_node(all, kind)) {
        clients_reject(all, conn, protected_text);
        return NULL;
    }
    struct client *c = enroll(all, conn, kind);
    conn_set_client(conn, true);
    if (conn_is_unix(conn))
        c->flags |= CLIENT_UNIX;
    else
        conn_keepalive(conn, node_options(all->node)->net.tcp_keepalive);
    all->stats.total++;
    if (must_prove) {
        c->flags |= CLIENT_MUST_PROVE;
        require_login(c);
    } else if (node_options(all->node)->tls.auth_clients_user != TLS_USER_OFF && conn_is_secure(conn)) {
        log_in_by_certificate(c);
    }
    log_verbose("Accepted %s", conn_peer_name(conn));
    return c;
}

struct client *clients_add_master(struct clients *all, struct conn *conn, struct db *db, const struct client_kind *kind)
{
    struct client *c = enroll(all, conn, kind);
    c->flags |= CLIENT_AUTHENTICATED;
    c->flags &= ~(unsigned)CLIENT_RESTRICTED;
    c->db = db;
    usage_log_out(c); /* The master has counted the commands of its stream. */
    return c;
}

void clients_mark_replica(struct client *c, const struct client_kind *kind)
{
    ASSERT(c->kind == &client_kind_normal);
    struct clients *all = node_clients(c->node);
    client_uncount_memory(c);
    usage_settle(c);
    all->count--;
    c->kind = kind;
    conn_set_client(c->conn, false);
}

struct client *clients_add_session(struct clients *all, const struct client_kind *kind)
{
    struct client *c = enroll(all, NULL, kind);
    c->flags |= CLIENT_FORWARDING;
    return c;
}

struct client *client_new_scripted(struct clients *all)
{
    return client_new_scripted_as(all, &client_kind_scripted);
}

struct client *client_new_scripted_as(struct clients *all, const struct client_kind *kind)
{
    struct client *c = new_client(all->node, NULL, kind);
    c->flags |= CLIENT_AUTHENTICATED;
    c->flags &= ~(unsigned)CLIENT_RESTRICTED;
    usage_log_out(c);
    c->pushes = mem_alloc(sizeof(*c->pushes));
    writer_buf_init(c->pushes, 2);
    return c;
}

struct client *client_new_for_peer(struct clients *all, struct conn *conn)
{
    struct client *c = client_new_scripted(all);
    c->conn = conn;
    return c;
}

void client_free_scripted(struct client *c)
{
    if (!c)
        return;
    usage_log_out(c);
    writer_buf_done(c->pushes);
    mem_free(c->pushes);
    mem_free(c);
}

enum { SCRIPTED_REPLY_KEPT = 128 * 1024 };

void client_scripted_limit(struct client *c, size_t reply_max)
{
    c->pushes->max = reply_max > SCRIPTED_REPLY_KEPT ? reply_max : SCRIPTED_REPLY_KEPT;
}

void client_scripted_begin(struct client *c, int resp)
{
    if (c->pushes->n_cap > SCRIPTED_REPLY_KEPT)
        writer_buf_done(c->pushes);
    writer_buf_reset(c->pushes);
    c->resp = c->pushes->w.resp = (uint8_t)resp;
}

struct bytes client_scripted_reply(struct client *c)
{
    return c->pushes->w.muted ? BYTES("") : writer_buf_bytes(c->pushes);
}

/* ---- freeing ---- */

void client_closed(struct client *c, int err)
{
    struct clients *all = node_clients(c->node);
    if (all->hooks.keeps(all->hooks.ctx, c)) { /* its script is still running; this is called again afterwards */
        usage_settle(c);
        c->conn = NULL;
        c->flags |= CLIENT_CLOSE_ASAP;
        return;
    }
    log_verbose("Client closed connection %s (%s)", client_peer_name(c), err ? strerror(err) : "orderly");
    all->hooks.leaves(all->hooks.ctx, c, true);
    client_drop_input(c); /* must follow `leaves`, which may have queued the client to resume */
    if (all->cron_next == &c->all)
        all->cron_next = list_next(&all->all, &c->all);
    list_remove(&c->all);
    unindex(all, c);
    backpressure_forget(c);
    all->count -= !client_is_replica(c) && !client_is_session(c);
    all->sessions -= client_is_session(c);
    client_uncount_memory(c);
    usage_log_out(c);
    if (c->pushes)
        writer_buf_done(c->pushes);
    mem_free(c->pushes);
    mem_free(c->name);
    libraries_leave(&all->libraries, c);
    mem_free(c->lib_name);
    mem_free(c->lib_ver);
    ASSERT(!c->in_later);
    mem_free(c);
}

void client_reset(struct client *c)
{
    const struct clients_hooks *hooks = &node_clients(c->node)->hooks;
    hooks->leaves(hooks->ctx, c, false);
    client_set_reply_mode(c, CLIENT_REPLIES_ON);
    c->flags &= ~(unsigned)(CLIENT_MULTI | CLIENT_MONITOR | CLIENT_READONLY | CLIENT_ASKING | CLIENT_NO_EVICT |
                            CLIENT_NO_TOUCH | CLIENT_TRACKING | CLIENT_AUTHENTICATED | CLIENT_PUBSUB |
                            CLIENT_TRACKING_BROKEN | CLIENT_DEBUGS | CLIENT_DEBUGS_SYNC);
    begin_as_default(c);
    c->db = ks_db(node_keyspace(c->node), 0);
    c->resp = 2;
    client_set_name(c, BYTES(""));
}

/* ---- replies to replicas ---- */

struct writer *clients_stray_writer(struct clients *all)
{
    return &all->stray.w;
}

struct bytes clients_stray(struct clients *all)
{
    return writer_buf_bytes(&all->stray);
}

/* Disconnects a replica whose command produced a reply, which would corrupt the replication stream. */
void clients_disconnect_stray(struct clients *all, struct client *c, const char *command)
{
    struct bytes said = clients_stray(all);
    struct buf who = BUF_INIT(4096);
    client_describe_for_log(c, &who);
    log_warning("Replica generated a reply to command '%s', disconnecting it: %s", command,
                who.n ? buf_cstr(&who) : "");
    if (said.p[0] == '-') {
        size_t skip = said.n > 5 && memcmp(said.p, "-ERR ", 5) == 0 ? 5 : 1;
        const char *end = memchr(said.p, '\r', said.n);
        struct bytes error = log_user_error(bytes_of(said.p + skip, (size_t)(end - said.p) - skip));
        log_warning("== CRITICAL == This master is sending an error to its replica: '%.*s' after processing the "
                    "command '%s'", (int)error.n, error.p, command);
        node_stats(c->node)->unexpected_errors++;
    }
    buf_done(&who);
    writer_buf_reset(&all->stray);
    client_close(c);
}

/* ---- periodic checks ---- */

static bool timed_out(const struct client *c, msec_t now, int timeout_s)
{
    unsigned exempt = CLIENT_MONITOR | CLIENT_PUBSUB | CLIENT_BLOCKED | CLIENT_HELD | CLIENT_FORWARDING;
    if (wait_is_for_reader(c))
        exempt = 0;
    return timeout_s && !c->kind->is_link && !(c->flags & exempt) && now - c->last_active > (msec_t)timeout_s * 1000;
}

/* Returns true if a request is still arriving or a reply is still being sent. */
static bool in_transfer(struct client *c, msec_t now, int timeout_s)
{
    msec_t silent = c->conn ? conn_silence(c->conn) : 0;
    if (silent > (msec_t)timeout_s * 1000)
        return false;
    c->last_active = now - silent;
    return true;
}

bool clients_are_receiving(struct clients *all, const struct client *except, msec_t idle_ms)
{
    LIST_EACH(&all->all, at) {
        const struct client *c = LIST_ITEM(at, struct client, all);
        bool is_cut = c->parser.args_left > 0 || c->parser.big;
        if (c != except && is_cut && !c->wait && c->conn && conn_idle_time(c->conn) <= idle_ms)
            return true;
    }
    return false;
}

void clients_set_peak_period(struct clients *all, msec_t ms)
{
    ASSERT(ms > 0);
    all->peak_period = ms;
}

static void renew_peak(const struct clients *all, struct client *c, msec_t now)
{
    uint32_t period = (uint32_t)(now / all->peak_period);
    if (period == c->peak_period || !c->conn)
        return;
    c->peak_period = period;
    conn_out_peak_anew(c->conn);
}

void clients_cron(struct clients *all, msec_t now, int hz)
{
    all->stats.memory_kept = 0;
    reserve_cron(all->reserve, now);
    all->visits_due += clients_cron_share(all->count + all->sessions, hz);
}

bool clients_visit(struct clients *all, msec_t now)
{
    enum { STEP_CLIENTS = 16 };
    int timeout_s = node_options(all->node)->net.timeout;
    all->visits_due = least(all->visits_due, all->count + all->sessions);
    for (size_t n = least(all->visits_due, STEP_CLIENTS); n > 0; n--, all->visits_due--) {
        if (!all->cron_next)
            all->cron_next = list_first(&all->all);
        struct client *c = LIST_ITEM(all->cron_next, struct client, all);
        all->cron_next = list_next(&all->all, &c->all);
        if (c->conn)
            conn_sample_progress(c->conn, c->bytes_in);
        if (timed_out(c, now, timeout_s) && !in_transfer(c, now, timeout_s)) {
            log_verbose("Closing idle client");
            client_close(c);
        } else {
            renew_peak(all, c, now);
            client_check_output_limit(c);
            backpressure_close_if_stalled(c);
            client_count_memory(c);
            client_note_buffers(c, now);
            usage_settle(c);
        }
    }
    return all->visits_due > 0;
}
