/* The connection to our master: to the machine all of it is bytes of a peer; its stream comes back as bytes to execute.
 *
 * The stream is executed by a client of its own, so that its requests are gathered, prefetched and run
 * like those of others. Offsets count what was executed: the bytes of a request that is cut, or of a transaction whose
 * EXEC is missing, do not count yet. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "cluster/cluster.h"
#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/log.h"
#include "common/num.h"
#include "common/reserve_request.h"
#include "replication/strong.h"
#include "server/disk/aof.h"
#include "server/disk/stray_keys.h"
#include "server/request/client_input.h"
#include "server/clients/clients.h"
#include "server/request/dispatch.h"
#include "server/request/propagate.h"
#include "server/drivers/peer/peer_link.h"
#include "server/drivers/peer/secret_link.h"
#include "server/drivers/replication/replication_inner.h"
#include "server/clients/multi.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/request/published.h"
#include "server/types/doc_query.h"

struct master_link {
    struct replication *r;
    uint64_t peer;
    struct conn *conn;
    struct client *client; /* of its stream; NULL: it has not begun */
    bool closing;          /* the machine knows */
    bool has_input;
    bool impatient;        /* see set_patience */
    const char *aborted;   /* the reason that upstream_abort was given, or NULL */
    struct secret_link *proof;
};

static struct master_link *link_of_peer(struct replication *r, uint64_t peer)
{
    return r->link && r->link->peer == peer && !r->link->closing ? r->link : NULL;
}

/* Its client goes; the stream stays in the database. */
static void keep_db(struct replication *r, const struct client *client)
{
    if (!node_published(r->node)->stream_lacks_db)
        r->stream_db = db_id(client->db);
}

/* TCP doubles the pause between retransmissions, so a link can stay silent after a partition for as long as the
 * partition lasted. If the shard cannot write without this replica, it reconnects instead. The stream does not grow
 * meanwhile, so a partial sync is enough. A full sync that is under way is never interrupted for this. */
static void set_patience(struct master_link *l, bool may_reconnect)
{
    enum { LEAST_MS = 2000 };
    bool impatient = may_reconnect && repl_strong_is_indispensable(l->r->machine);
    if (impatient == l->impatient)
        return;
    int ms = l->r->config->strong_timeout > LEAST_MS ? l->r->config->strong_timeout : LEAST_MS;
    l->impatient = impatient;
    conn_ack_timeout(l->conn, impatient ? ms : 0);
}

/* ---- what the loop tells ---- */

static void tell_up(struct master_link *l)
{
    repl_heard(l->r,
               &(struct repl_event){ .kind = REPL_PEER_UP, .peer = l->peer, .n = secret_link_is_proven(l->proof) });
}

/* The master sends nothing after its proof until it is asked. */
static void prove(struct master_link *l, struct bytes in)
{
    enum secret_verdict verdict = secret_link_input(l->proof, &in);
    if (verdict == SECRET_ADMITTED)
        tell_up(l);
    if (verdict != SECRET_REJECTED)
        return;
    l->aborted = peer_link_error(secret_link_errno(l->proof)).p;
    conn_close(l->conn);
}

static void on_connected(void *owner, int err)
{
    struct master_link *l = owner;
    if (err || l->closing)
        return; /* `closed` follows */
    struct node *n = l->r->node;
    conn_nodelay(l->conn, !l->r->config->repl_disable_tcp_nodelay);
    conn_keepalive(l->conn, node_options(n)->net.tcp_keepalive);
    set_patience(l, false);
    secret_link_connected(l->proof, l->conn);
    /* It asks only after a refusal, because a proxy might not accept the request. */
    if (l->r->master_was_full && !secret_link_is_pending(l->proof))
        writer_append(conn_writer(l->conn, 2), BYTES(RESERVE_REQUEST));
    if (!secret_link_is_pending(l->proof))
        tell_up(l);
}

static void on_input(void *owner, struct bytes in)
{
    struct master_link *l = owner;
    struct replication *r = l->r;
    if (l->closing)
        return;
    if (!l->client && secret_link_is_pending(l->proof))
        return prove(l, in);
    if (!l->has_input)
        r->master_was_full = reserve_is_refusal(in);
    l->has_input = true;
    set_patience(l, l->client != NULL);
    r->input = in;
    repl_heard(r, &(struct repl_event){ .kind = REPL_PEER_BYTES, .peer = l->peer, .bytes = in });
    r->input = bytes_of(NULL, 0);
    upstream_run(r);
}

static void on_closed(void *owner, int err)
{
    struct master_link *l = owner;
    struct replication *r = l->r;
    bool known = l->closing;
    l->closing = true;
    upstream_tell_applied(r);
    if (l->client) {
        if (r->link == l)
            keep_db(r, l->client);
        client_closed(l->client, err);
    }
    if (r->link == l)
        r->link = NULL;
    if (!known) {
        const char *why = l->aborted ? l->aborted : conn_why(l->conn);
        why = why[0] ? why : err ? strerror(err) : "connection closed by the master";
        repl_heard(r, &(struct repl_event){ .kind = REPL_PEER_DOWN, .peer = l->peer, .text = bytes_of_str(why) });
    }
    secret_link_free(l->proof);
    mem_free(l);
}

static const struct conn_handler handler = { .input = on_input, .connected = on_connected, .closed = on_closed };

/* ---- actions ---- */

static void connect_failed(struct replication *r, uint64_t peer, const char *why)
{
    repl_heard(r, &(struct repl_event){ .kind = REPL_PEER_DOWN, .peer = peer, .text = bytes_of_str(why) });
}

static const char *master_id(struct node *n)
{
    const struct cluster *cluster = node_published(n)->cluster;
    struct cluster_node_view v = { 0 };
    if (cluster)
        cluster_view(cluster, cluster_myself(cluster), &v);
    if (!v.master)
        return NULL;
    cluster_view(cluster, v.master, &v);
    return v.name;
}

static const char shutting_down[] = "this node is shutting down";

void replication_stay_disconnected(struct replication *r, bool on)
{
    r->stays_disconnected = on;
    if (on)
        upstream_abort(r, shutting_down);
}

void replication_keep_only_this_link(struct replication *r)
{
    r->stays_disconnected = true;
}

bool replication_announce_departure(struct replication *r, bool leaves)
{
    if (!upstream_conn(r) || !repl_link_up(r->machine) || repl_master_product(r->machine) != REPL_OURO)
        return false;
    char offset[NUM_I64_MAX];
    size_t n = num_format_i64(offset, repl_offset(r->machine));
    const struct bytes argv[] = { BYTES("REPLCONF"), BYTES("ACK"), bytes_of(offset, n), BYTES("LEAVING"),
                                  bytes_of_str(leaves ? "1" : "0") };
    resp_request(conn_writer(upstream_conn(r), 2), sizeof(argv) / sizeof(*argv), argv);
    dispatch_retarget(node_dispatch(r->node));
    return true;
}

static void open_link(struct replication *r, uint64_t peer, const char *ip, int port)
{
    if (r->stays_disconnected) {
        connect_failed(r, peer, shutting_down);
        return;
    }
    struct master_link *l = mem_zalloc(sizeof(*l));
    l->r = r;
    l->peer = peer;
    struct node *n = r->node;
    int e = io_connect(node_io(n), ip, port, node_options(n)->net.bind_source_addr, node_options(n)->tls.replication,
                       l, &l->conn);
    if (e < 0) {
        mem_free(l);
        connect_failed(r, peer, strerror(-e));
        return;
    }
    l->proof = secret_link_dial(n, PROOF_NODE, master_id(n), NULL, NULL);
    conn_set_handler(l->conn, &handler);
    conn_send_quietly(l->conn, true);
    set_patience(l, true);
    r->link = l;
}

void upstream_connect(struct replication *r, const struct repl_action *a)
{
    ASSERT(!r->link || r->link->closing);
    stray_keys_before_sync(r->node);
    r->link = NULL; /* an old one that is closing frees itself */
    io_lookup_drop(r->lookup);
    r->lookup = NULL;
    /* Each attempt would cost the master a snapshot. */
    if (stray_keys_is_saving() || (r->load_mode != REPL_LOAD_FILE && last_copy_delays_load(r))) {
        connect_failed(r, a->peer, "this node is still saving a copy of its own data");
        return;
    }
    r->lookup = io_lookup_begin(node_io(r->node), a->text.p);
    r->lookup_peer = a->peer;
    r->lookup_port = a->port;
    upstream_poll_lookup(r); /* numbers are known at once */
}

bool upstream_poll_lookup(struct replication *r)
{
    if (!r->lookup)
        return false;
    char ip[IO_ADDRESSES_MAX];
    int e = io_lookup_result(r->lookup, ip);
    if (e == -EINPROGRESS)
        return true;
    io_lookup_drop(r->lookup);
    r->lookup = NULL;
    if (e < 0)
        connect_failed(r, r->lookup_peer, "cannot resolve the master's hostname");
    else
        open_link(r, r->lookup_peer, ip, r->lookup_port);
    return false;
}

void upstream_close(struct replication *r, uint64_t peer, bool after_output)
{
    if (r->lookup && r->lookup_peer == peer) {
        io_lookup_drop(r->lookup);
        r->lookup = NULL;
    }
    struct master_link *l = link_of_peer(r, peer);
    if (!l)
        return;
    l->closing = true;
    upstream_apply_reset(r);
    if (after_output)
        conn_close_after_output(l->conn);
    else
        conn_close(l->conn);
}

void upstream_abort(struct replication *r, const char *why)
{
    if (!r->link || r->link->closing)
        return;
    r->link->aborted = why;
    conn_close(r->link->conn);
}

bool upstream_send(struct replication *r, uint64_t peer, struct bytes b)
{
    if (!(peer & REPL_LINK))
        return false;
    struct master_link *l = link_of_peer(r, peer);
    if (l)
        writer_append(conn_writer(l->conn, 2), b);
    return true;
}

void upstream_pause(struct replication *r, uint64_t peer, bool pause)
{
    struct master_link *l = link_of_peer(r, peer);
    if (l)
        conn_pause_input(l->conn, pause);
}

void upstream_set_behind(struct replication *r, bool behind)
{
    if (r->link)
        conn_set_behind(r->link->conn, behind);
}

/* ---- the stream ---- */

static const struct client_kind master_kind;

void upstream_settle(struct replication *r)
{
    struct master_link *l = r->link;
    if (!l || l->closing || l->client || !repl_link_up(r->machine))
        return;
    struct keyspace *ks = node_keyspace(r->node);
    bool lacks_db = node_published(r->node)->stream_lacks_db = r->stream_db >= ks_databases(ks);
    struct db *db = ks_db(ks, lacks_db ? 0 : r->stream_db);
    r->stream_product = repl_master_product(r->machine);
    l->client = clients_add_master(node_clients(r->node), l->conn, db, &master_kind);
    r->applied = r->told_applied = r->quiet_from = r->written = repl_offset(r->machine);
    aof_stream_begins(node_aof(r->node), r->applied);
    r->unapplied = 0;
}

uint64_t upstream_peer(const struct replication *r)
{
    return r->link ? r->link->peer : REPL_LINK;
}

struct conn *upstream_conn(const struct replication *r)
{
    return r->link && !r->link->closing ? r->link->conn : NULL;
}

int upstream_db(const struct replication *r)
{
    bool selected = !node_published(r->node)->stream_lacks_db && r->link && r->link->client;
    return selected ? db_id(r->link->client->db) : r->stream_db;
}

void upstream_apply(struct replication *r, struct bytes b)
{
    bool borrowed = b.p >= r->input.p && b.p + b.n <= r->input.p + r->input.n;
    if (borrowed && r->held.n == 0 && (r->apply.n == 0 || r->apply.p + r->apply.n == b.p)) {
        r->apply = bytes_of(r->apply.n ? r->apply.p : b.p, r->apply.n + b.n);
        return;
    }
    buf_append(&r->held, b); /* behind what is borrowed */
}

void upstream_apply_reset(struct replication *r)
{
    struct master_link *l = r->link;
    r->apply = bytes_of(NULL, 0);
    buf_clear(&r->held);
    r->unapplied = 0;
    if (!l || !l->client)
        return;
    keep_db(r, l->client);
    l->client->flags |= CLIENT_CLOSE_ASAP; /* what is gathered of it is dropped */
}

bool upstream_waits(const struct replication *r)
{
    return r->link && r->link->client && r->link->client->wait;
}

/* Gathers what is to be executed; the loop's `execute` runs it, as it lies in the loop's memory. */
void upstream_run(struct replication *r)
{
    struct dispatch *d = node_dispatch(r->node);
    struct bytes apply = r->apply;
    if ((apply.n == 0 && r->held.n == 0) || dispatch_running(d))
        return;
    struct master_link *l = r->link;
    r->apply = bytes_of(NULL, 0);
    if (apply.n && l && l->client)
        client_input_stream(l->client, apply);
    if (r->held.n == 0)
        return;
    struct buf held = r->held;
    r->held = BUF_INIT(BUF_UNLIMITED);
    if (l && l->client) {
        client_input_stream(l->client, buf_bytes(&held));
        clients_execute(node_clients(r->node)); /* before the bytes go */
    }
    buf_done(&held);
}

/* A request failed that the master executed. It does not count as applied: the machine may want it again. */
static void tell_refused(struct replication *r)
{
    char text[sizeof(r->failed_text)];
    memcpy(text, r->failed_text, sizeof(text));
    r->failed_text[0] = 0;
    repl_heard(r, &(struct repl_event){
                      .kind = REPL_APPLY_REFUSED, .text = bytes_of_str(text), .n = r->failed_how });
}

void replication_ran(struct replication *r, struct client *client, size_t bytes, bool quiet, bool is_message, bool adds)
{
    if (__builtin_expect(r->failed_text[0], 0))
        tell_refused(r);
    if (adds)
        repl_count_served(r->machine, bytes);
    r->unapplied += bytes;
    if (client->flags & (CLIENT_MULTI | CLIENT_CLOSE_ASAP))
        return; /* a link that is cut now goes on from before the MULTI */
    r->applied += (int64_t)r->unapplied;
    r->unapplied = 0;
    if (!quiet)
        r->quiet_from = r->applied;
    if (!quiet && !is_message)
        r->written = r->applied;
}

static void tell_applied(struct replication *r, struct bytes text)
{
    r->told_applied = r->applied;
    repl_heard(r, &(struct repl_event){ .kind = REPL_APPLIED,
                                        .offset = r->applied,
                                        .n = (uint64_t)(r->applied - r->quiet_from),
                                        .unwritten = (uint64_t)(r->applied - r->written),
                                        .text = text });
}

void upstream_tell_applied(struct replication *r)
{
    if (r->applied != r->told_applied && !r->performing)
        tell_applied(r, BYTES(""));
}

static void on_ping(struct client *client, struct bytes argument)
{
    struct replication *r = node_replication(client->node);
    const struct bytes prefix = BYTES(STRONG_LINE_PREFIX);
    bool counted = r->unapplied == 0 && r->applied != r->told_applied;
    if (!counted || argument.n < prefix.n || memcmp(argument.p, prefix.p, prefix.n) != 0)
        return;
    io_refresh_now(node_io(r->node)); /* leases count from the moment at which a heartbeat is applied */
    tell_applied(r, argument);
}

/* "a,b,c": each name once, in whatever case; "..." at the end: there was no room for more. */
static void note_name(struct replication *r, const char *name)
{
    static const char more[] = ",...";
    char *names = r->failed_names;
    size_t n = strlen(names), k = strlen(name);
    for (const char *p = names; *p; p += strcspn(p, ","), p += *p == ',')
        if (strcspn(p, ",") == k && strncasecmp(p, name, k) == 0)
            return;
    bool full = n >= sizeof(more) && strcmp(names + n - (sizeof(more) - 1), more) == 0;
    if (!full)
        snprintf(names + n, sizeof(r->failed_names) - n, "%s%s", n ? "," : "",
                 n + k + 1 + sizeof(more) < sizeof(r->failed_names) ? name : more + 1);
}

/* Vector sets of Redis 8, and modules, whose commands have a dot in their names. A full sync can copy JSON. */
static bool is_for_foreign_type(const char *command)
{
    return (strchr(command, '.') && strncasecmp(command, "json.", strlen("json.")) != 0) ||
           !strcasecmp(command, "vadd") || !strcasecmp(command, "vrem") || !strcasecmp(command, "vsetattr");
}

static void note_failed(struct replication *r, const char *command, struct bytes error, bool known)
{
    const struct client *client = r->link ? r->link->client : NULL;
    /* The link ended at a request, and the next one brings it again. */
    int64_t at = r->applied + (int64_t)r->unapplied;
    bool again = r->failed && at <= r->failed_at && upstream_peer(r) != r->failed_peer;
    r->failed += !again;
    r->failed_at = again ? r->failed_at : at;
    r->failed_peer = again ? r->failed_peer : upstream_peer(r);
    snprintf(r->failed_name, sizeof(r->failed_name), "%s", command);
    note_name(r, r->failed_name);
    if (known && !node_is_read_only(r->node))
        return; /* its data may differ, because clients write here too */
    if (known)
        snprintf(r->failed_text, sizeof(r->failed_text), "command '%s' failed with '%.*s'", command,
                 (int)(error.n < 100 ? error.n : 100), error.p);
    else
        snprintf(r->failed_text, sizeof(r->failed_text), "unknown command '%s'", command);
    /* EXEC and scripts: what came before it in them is done. */
    bool whole = !known || !client || !(client->last_cmd->row->flags & CMD_SCRIPT);
    r->failed_how = (whole ? REPL_WHOLE : 0) | (!known && is_for_foreign_type(command) ? REPL_FOREIGN_TYPE : 0) |
                   (strcmp(command, "select") == 0 ? REPL_NO_DATABASE : 0);
}

/* ---- databases that are not here ---- */

void replication_selected(struct replication *r, int64_t db, bool here)
{
    if (!here && !(node_published(r->node)->stream_lacks_db && db == r->stream_db))
        log_warning("The master writes to database %lld, which this server does not have (see `databases`)",
                    (long long)db);
    node_published(r->node)->stream_lacks_db = !here;
    if (!here)
        r->stream_db = db < 0 ? INT_MAX : (int)db;
}

/* What names keys, by arguments or in a script, does so in the selected database. */
static bool is_about_selected(const struct command_entry *cmd)
{
    const struct command *row = cmd->row;
    return row->keys.first || (row->flags & CMD_MOVABLE_KEYS) || command_is(cmd, "flushdb") ||
           ((row->flags & CMD_SCRIPT) && !command_is_exec(cmd));
}

static bool skips(struct client *client, const struct command_entry *cmd)
{
    struct replication *r = node_replication(client->node);
    if (!is_about_selected(cmd))
        return false;
    char why[64];
    snprintf(why, sizeof(why), "this server does not have database %d", r->stream_db);
    note_failed(r, cmd->full_name, bytes_of_str(why), true);
    return true;
}

/* propagation-error-behavior makes this a log line or a fatal error. The data may now differ: see
 * replica-on-unknown-command and replication/halt.c. */
static void on_failed(struct client *client, const char *command, struct bytes error, bool known)
{
    struct replication *r = node_replication(client->node);
    node_stats(r->node)->unexpected_errors++;
    bool propagated = error_is_propagated(error);
    error = log_user_error(error);
    if (!propagated)
        note_failed(r, command, error, known);
    log_warning("== CRITICAL == This replica is sending an error to its master: '-%.*s' after processing the command "
                "'%s'", (int)(error.n < 256 ? error.n : 256), error.p, command);
    if (r->config->propagation_error_behavior != PROPAGATION_IGNORE && r->config->replica_read_only)
        PANIC("This replica panicked sending an error to its master after processing the command '%s'", command);
}

uint64_t replication_failed_commands(const struct replication *r, const char **ret_last)
{
    *ret_last = r->failed_name;
    return r->failed;
}

const char *replication_failed_names(const struct replication *r)
{
    return r->failed_names;
}

static void on_protocol_error(struct client *client, const char *why)
{
    struct replication *r = node_replication(client->node);
    client->flags |= CLIENT_CLOSE_ASAP;
    repl_heard(r, &(struct repl_event){ .kind = REPL_APPLY_FAILED, .text = bytes_of_str(why) });
}

static unsigned json_dialect(struct client *client)
{
    struct replication *r = node_replication(client->node);
    if (r->stream_product != REPL_VALKEY)
        return r->stream_product == REPL_OURO ? 0 : DOC_REDIS;
    return repl_try_valkey_rules(r->machine, r->applied) ? DOC_VALKEY : DOC_VALKEY | DOC_OWN_RULES_ONLY;
}

static const struct client_kind master_kind = {
    .writer = client_null_writer,
    .gates = CLIENT_GATES_NONE,
    .letter = 'M',
    .is_link = true,
    .replicates = true,
    .extra = sizeof(struct master_input),
    .failed = on_failed,
    .heartbeat = on_ping,
    .protocol_error = on_protocol_error,
    .skips = skips,
    .json_dialect = json_dialect,
};

void upstream_free(struct replication *r)
{
    io_lookup_drop(r->lookup);
    r->lookup = NULL;
    buf_done(&r->held);
    /* The connection, if any, ends with the loop; its client has gone with all others. */
    mem_free(r->link);
    r->link = NULL;
}
