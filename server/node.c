/* The node: wires the hooks of its parts to each other (see node.h; the files: node_inner.h). */
#include "server/node_inner.h"

#include "cluster/gateway/changes.h"
#include "common/memory/alloc.h"
#include "common/hash.h"
#include "common/log.h"
#include "common/prng.h"
#include "common/text.h"
#include "server/clients/backpressure.h"
#include "server/clients/blocked.h"
#include "server/clients/client_evict.h"
#include "server/request/audit.h"
#include "server/request/client_input.h"
#include "server/clients/clients.h"
#include "server/loop/process.h"
#include "server/request/dispatch.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/migration/migrations.h"
#include "server/clients/guard.h"
#include "server/gateway/classes/classes.h"
#include "server/gateway/discovery/discovery.h"
#include "server/gateway/gateway.h"
#include "server/http/http.h"
#include "server/base/latency.h"
#include "server/clients/listeners.h"
#include "server/clients/monitor.h"
#include "server/clients/multi.h"
#include "server/clients/watch.h"
#include "server/request/propagate.h"
#include "server/clients/pubsub.h"
#include "server/disk/saving.h"
#include "server/base/stats.h"
#include "server/clients/tracking.h"
#include "server/clients/wait.h"

/* ---- hooks of the keyspace ---- */

static void on_removed(void *ctx, struct db *db, struct bytes key, enum notify_class why)
{
    struct node *n = ctx;
    const struct ks_config *cfg = ks_config(n->ks);
    bool lazy = (why == NOTIFY_EXPIRED ? cfg->lazyfree_lazy_expire : cfg->lazyfree_lazy_eviction) == KS_DEL_LAZY;
    propagate_removed(n->propagate, db_id(db), key, lazy);
}

static void on_fields_removed(void *ctx, struct db *db, struct bytes key, const struct bytes *fields, unsigned n)
{
    struct node *node = ctx;
    propagate_fields_removed(node->propagate, db_id(db), key, fields, n);
}

static void on_notify(void *ctx, int db, enum notify_class class, const char *event, struct bytes key)
{
    struct node *n = ctx;
    if (slot_events_withhold(n, db, class, event, key))
        return;
    expiration_publish_event(n, gateway_event_audience(n, key), db, class, event, key);
    dispatch_retarget(n->dispatch);
}

static __attribute__((noinline)) void tell_key_observers(struct node *n, struct db *db, struct bytes key)
{
    watch_touched(n->watches, db, key);
    if (tracking_active(n->tracking)) {
        const struct call *c = dispatch_current(n->dispatch);
        tracking_touched(n->tracking, db, key, dispatch_actor(n->dispatch),
                         c && (c->flags & CALL_SCRIPTED));
        dispatch_retarget(n->dispatch);
    }
    if (blocked_clients(n->blocked) > 0)
        blocked_key_touched(n->blocked, db, key);
    struct guard *guard = dispatch_guard(n->dispatch);
    if (guard_keys(guard) > 0)
        guard_touched(guard, key);
    if (deferred_events_any(&state_of(n)->deferred_events))
        expiration_key_touched(n, key);
}

static inline void count_change(struct node *n, struct db *db, struct bytes key)
{
    const struct ks_known *known = ks_known(n->ks);
    if (!key.p)
        changes_note_all(n->changes);
    else
        changes_note_key(n->changes, known->key.p == key.p && known->key.n == key.n ? known->hash : ks_hash(db, key));
}

/* This runs for every write. It must test for each kind of observer that tell_key_observers serves. */
static void on_touched(void *ctx, struct db *db, struct bytes key)
{
    struct node *n = ctx;
    if (n->changes)
        count_change(n, db, key);
    if (watch_keys(n->watches) > 0 || tracking_active(n->tracking) || blocked_clients(n->blocked) > 0 ||
        guard_keys(dispatch_guard(n->dispatch)) > 0 || deferred_events_any(&state_of(n)->deferred_events))
        tell_key_observers(n, db, key);
}

static void on_flushed(void *ctx, int db, uint64_t keys)
{
    struct node *n = ctx;
    if (process_id() != n->pid) /* A forked debugging session must not touch the server's files, saves or migrations. */
        return;
    if (!(n->gates & GATE_LOADING)) /* else it is in the append-only file */
        audit_flush(n, db, keys);
    if (keys && !(n->gates & GATE_LOADING)) {
        n->stats->backup.flushes++;
        n->stats->backup.flush_offset = repl_offset(replication_machine(n->replication));
    }
    slot_jobs_flushed(n);
    if (db == KS_ALL)
        saving_flushed(n->saving);
}

static void on_freed(void *ctx, enum notify_class why, usec_t us)
{
    struct node *n = ctx;
    latency_event(n->latency, why == NOTIFY_EXPIRED ? "expire-del" : "eviction-del", us / 1000, ks_now(n->ks));
}

/* ---- hooks of the clients ---- */

static bool on_kept(void *ctx, const struct client *c)
{
    return dispatch_keeps(((struct node *)ctx)->dispatch, c) || gateway_keeps(c);
}

/* Each part looks at what it has of the client itself: their order does not matter. Replication is told last, since it
 * acts at once. */
static void on_leaves(void *ctx, struct client *c, bool closed)
{
    struct node *n = ctx;
    wait_end(c);
    pubsub_forget(n->pubsub, c);
    tracking_forget(n->tracking, c);
    monitors_forget(n->monitors, c);
    watch_drop_all(n->watches, c);
    multi_discard(c);
    if (closed && (c->flags & CLIENT_REPLICATION))
        replication_client_gone(n->replication, c);
    if (client_is_import(c))
        slot_jobs_client_gone(c);
    gateway_client_leaves(c, closed);
}

static const struct call *on_asked_for_call(void *ctx)
{
    return dispatch_current(((struct node *)ctx)->dispatch);
}

static bool on_asked_for_room(void *ctx, uint64_t connections)
{
    struct node *n = ctx;
    return !n->cluster || cluster_driver_has_room(n->cluster, connections);
}

/* ---- upcalls of the loop ---- */

static void *on_opened(void *ctx, struct conn *conn, struct listener *l)
{
    struct node *n = ctx;
    enum port_kind kind = (enum port_kind)listener_tag(l);
    if (kind == PORT_BUS)
        return cluster_driver_accept(n->cluster, conn);
    if (kind == PORT_HTTP)
        return http_accept(n->http, conn);
    if (kind == PORT_DISCOVERY || kind == PORT_DISCOVERY_TLS)
        return discovery_accept(n->discovery, conn);
    if (kind >= PORT_GATEWAY && kind <= PORT_REPLICA_TLS && n->gateway)
        return gateway_accept(n->gateway, conn, kind >= PORT_REPLICA);
    return clients_opened(n->clients, conn, &client_kind_normal);
}

static void on_input(void *owner, struct bytes in)
{
    client_input(owner, in);
}

static void on_input_placed(void *owner, size_t n)
{
    client_input_placed(owner, n);
}

static void on_closed(void *owner, int err)
{
    client_closed(owner, err);
}

static void on_output_grown(void *owner)
{
    dispatch_output_grown(node_dispatch(((struct client *)owner)->node), owner);
    client_check_output_limit(owner);
    backpressure_output_grown(owner);
    clients_evict(node_clients(((struct client *)owner)->node));
}

static void on_error_written(void *ctx, struct bytes text)
{
    struct node *n = ctx;
    const struct call *c = dispatch_current(n->dispatch);
    stats_error(n->stats, text);
    if (c && c->client->kind->failed)
        c->client->kind->failed(c->client, c->cmd->full_name, text, true);
}

static void on_writer_moved(void *ctx, const struct writer *w, const struct conn *to)
{
    dispatch_writer_moved(((struct node *)ctx)->dispatch, w, to);
}

static void on_execute(void *ctx)
{
    struct node *n = ctx;
    clients_execute(n->clients);
    replication_after_run(n->replication);
}

/* ---- life ---- */

static void make_ids(struct node *n)
{
    struct prng rng;
    uint64_t seed[2];
    clock_random(seed, sizeof(seed));
    prng_init(&rng, seed[0]);
    hash_seed(seed[0], seed[1]);
    char raw[20];
    for (size_t i = 0; i < sizeof(raw); i++)
        raw[i] = (char)prng_u64(&rng);
    text_hex(n->run_id, raw, sizeof(raw));
}

static int start_loop(struct node *n)
{
    struct io_handler h = {
        .opened = on_opened,
        .input = on_input,
        .input_placed = on_input_placed,
        .closed = on_closed,
        .output_grown = on_output_grown,
        .error_written = on_error_written,
        .writer_moved = on_writer_moved,
        .execute = on_execute,
        .before_wait = phases_before_wait,
        .after_wait = phases_after_wait,
        .ctx = n,
    };
    struct io_config cfg = { .backend = (enum io_backend)n->options->net.io_backend };
    int r = io_new(&cfg, &h, &n->io);
    if (r < 0)
        log_warning("Can't start the event loop: %s", strerror(-r));
    return r;
}

struct keyspace *node_new_keyspace(struct node *n)
{
    struct options *o = n->options;
    struct ks_hooks hooks = { n, on_removed, on_notify, on_touched, on_flushed,
                              clock_monotonic_us, on_freed, on_fields_removed };
    int databases = o->cluster.enabled ? o->cluster.databases : o->process.databases;
    struct keyspace *ks = ks_new(databases, &o->keyspace, &hooks);
    if (o->cluster.enabled)
        ks_keep_by_slot(ks);
    ks_set_now(ks, n->start_ms);
    return ks;
}

struct clients *node_new_clients(struct node *n)
{
    return clients_new(n, &(struct clients_hooks){ n, on_kept, on_leaves, on_asked_for_call, on_asked_for_room });
}

int node_new(struct config *config, struct options *options, int argc, char **argv, struct node **ret_node)
{
    struct node *n = &((struct node_state *)mem_zalloc(sizeof(struct node_state)))->node;
    n->published = &state_of(n)->published;
    deferred_events_init(&state_of(n)->deferred_events);
    n->config = config;
    n->options = options;
    n->pid = process_id();
    n->start_ms = clock_wall_us() / 1000;
    n->argv = mem_zalloc((size_t)(argc + 1) * sizeof(*n->argv));
    for (int i = 0; i < argc; i++)
        n->argv[i] = mem_strdup(argv[i]);
    make_ids(n);
    int r = start_loop(n);
    if (r == 0)
        r = phases_start(n);
    if (r < 0) {
        node_free(n);
        return r;
    }
    n->stats->startup_memory = mem_used();
    n->stats->reset_at = n->start_ms;
    *ret_node = n;
    return 0;
}

void node_free(struct node *n)
{
    if (!n)
        return;
    phases_end(n);
    deferred_events_done(&state_of(n)->deferred_events);
    for (char **a = n->argv; *a; a++)
        mem_free(*a);
    mem_free(n->argv);
    mem_free(state_of(n));
}
