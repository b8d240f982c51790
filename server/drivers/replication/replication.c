/* The replication driver: steps of the machine, and what the rest of the server asks of it (see replication.h). */
#include "server/drivers/replication/replication_inner.h"
#include "server/persist/rdb_format.h"
#include "server/base/command.h"

#include <stdio.h>
#include <stdlib.h>

#include "cluster/save_times.h"
#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/histogram.h"
#include "common/log.h"
#include "server/clients/wait.h"
#include "server/clients/clients.h"
#include "server/request/dispatch.h"
#include "cluster/cluster.h"
#include "server/drivers/replication/hello_channel.h"
#include "server/drivers/replication/master_poll.h"
#include "server/drivers/observer.h"
#include "server/disk/loading.h"
#include "server/base/events.h"
#include "server/base/oom_score.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/request/published.h"
#include "server/snapshot/snapshot.h"
#include "server/request/propagate.h"
#include "server/disk/saving.h"
#include "server/drivers/replication/strong.h"
#include "server/drivers/replication/waiting.h"

/* ---- configuration ---- */

enum { PROBE_MS = 50, RARE_PROBE_MS = 250 }; /* the resolution of slave_lag_ms on an idle link */

static void fill_limits(const struct options *o, struct repl_config *c)
{
    const struct output_limit *limit = &o->client.output_limit[CLIENT_CLASS_REPLICA];
    const uint64_t hard_default = 256ull << 20, soft_default = 64ull << 20;
    c->limit_hard = limit->hard;
    c->limit_soft = limit->soft;
    c->limit_soft_ms = (msec_t)limit->soft_s * 1000;
    c->limit_is_default = limit->hard == hard_default && limit->soft == soft_default && limit->soft_s == 60;
}

static int rdb_version(const struct options *o) /* 0: what the replica can read */
{
    switch ((enum rdb_save_version)o->persist.rdb_save_version) {
    case RDB_SAVE_10: return 10;
    case RDB_SAVE_11: return 11;
    case RDB_SAVE_80:
    case RDB_SAVE_AUTO: break;
    }
    return 0;
}

static struct repl_config machine_config(struct replication *r)
{
    const struct options *o = node_options(r->node);
    const struct replication_config *from = &o->replication;
    msec_t node_timeout = o->cluster.node_timeout < INT32_MAX ? o->cluster.node_timeout : INT32_MAX;
    struct repl_config c = {
        .master_user = from->masteruser,
        .master_auth = from->masterauth,
        .announce_ip = from->replica_announce_ip,
        .listening_port = from->replica_announce_port ? from->replica_announce_port : options_peer_port(o),
        .timeout_ms = (msec_t)from->repl_timeout * 1000,
        .ping_period_ms = (msec_t)from->repl_ping_replica_period * 1000,
        .backlog_size = from->repl_backlog_size,
        .backlog_ttl_ms = (from->repl_backlog_ttl < INT32_MAX ? from->repl_backlog_ttl : INT32_MAX) * 1000,
        .spill_size = from->repl_backlog_spill_size,
        .diskless_sync = from->repl_diskless_sync,
        .diskless_delay_ms = (msec_t)from->repl_diskless_sync_delay * 1000,
        .diskless_max_replicas = from->repl_diskless_sync_max_replicas,
        .rdb_version = rdb_version(o),
        .short_edges = o->persist.rdb_save_version == RDB_SAVE_80,
        .load_mode = (enum repl_load_mode)(from->repl_diskless_load < 0 ? 0 : from->repl_diskless_load),
        .on_unknown = (enum repl_on_unknown)from->replica_on_unknown_command,
        .empty_master_guard = from->replica_empty_master_guard,
        .guard_ms = from->replica_empty_master_guard_time * 1000,
        .max_staleness_ms = from->replica_max_staleness_ms,
        .probe_ms = PROBE_MS,
        .rare_probe_ms = RARE_PROBE_MS,
        .min_replicas = from->min_replicas_to_write,
        .append_fsync_known = o->persist.appendonly,
        .abilities = command_count() * 1000 + RDB_VERSION_MAX,
        .min_replicas_max_lag_ms = (msec_t)from->min_replicas_max_lag * 1000,
        .min_replicas_max_staleness_ms = from->min_replicas_max_staleness_ms,
        .strong = from->strong,
        .strong_never_founds = !from->strong_bootstrap,
        .strong_timeout_ms = from->strong_timeout,
        .node_timeout_ms = o->cluster.enabled ? node_timeout : 0,
        .strong_resume_ms = o->cluster.enabled ? (msec_t)from->strong_resume_after * 1000 : 0,
    };
    fill_limits(o, &c);
    if (o->cluster.enabled && !c.empty_master_guard) { /* a cluster still gets the time to elect this replica */
        c.empty_master_guard = true;
        c.guard_ms = 2 * node_timeout + 5000;
    }
    return c;
}

/* ---- steps ---- */

static enum repl_distance distance(const void *cluster, const char *node_id)
{
    const struct cluster_node *n = cluster_find(cluster, bytes_of_str(node_id));
    if (!n)
        return REPL_ELSEWHERE;
    struct cluster_node_view me, other;
    cluster_view(cluster, cluster_myself(cluster), &me);
    cluster_view(cluster, n, &other);
    if (strcmp(me.ip, other.ip) == 0)
        return REPL_SAME_HOST;
    return me.zone[0] && strcmp(me.zone, other.zone) == 0 ? REPL_SAME_ZONE : REPL_ELSEWHERE;
}

static struct repl_env environment(struct replication *r)
{
    struct keyspace *ks = node_keyspace(r->node);
    struct io *io = node_io(r->node);
    const struct cluster *cluster = node_published(r->node)->cluster;
    struct repl_env env = {
        .now = io_now_monotonic(io) / 1000,
        .stamp = io_now_monotonic(io) / 1000,
        .child_busy = downstream_child_is_ours(r) ? !propagate_is_settled(node_propagate(r->node))
                                                  : !snapshot_take_turn(node_snapshots(r->node), &r->ticket),
        .paused = dispatch_paused(node_dispatch(r->node)) != PAUSE_NONE,
        .stream_waits = upstream_waits(r),
        .node_id = bytes_of(cluster ? cluster_myid(cluster) : NULL, cluster ? CLUSTER_NAME : 0),
        .cluster = cluster,
        .distance = distance,
        .wall = io_now_wall(io) / 1000,
        .keys = ks_keys(ks),
        .writes_pending = drivers_activity(r->node).migrates_keys,
        .closed = cluster && (cluster_holds_back(cluster) || !cluster_ok(cluster)),
        .below_floor = cluster && cluster_started_below_floor(cluster),
        .handover_ms = cluster ? save_times_handover_ms(cluster) : 0,
        .save_ms = cluster ? save_times_shared_ms(cluster) : 0,
        .spill_room = r->spill_room,
        .data_bytes = r->spill_room ? mem_used() : 0,
        .rejected_bytes = node_stats(r->node)->noreplicas_bytes,
        .field_times = ks_timed_hashes(ks) > 0,
    };
    return env;
}

/* During FAILOVER this is postponed until the outcome is known, because the target may not be a master yet. */
static void demote_waits(struct replication *r)
{
    static const char gone[] =
        "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";
    if (!r->demotes_waits || !repl_is_replica(r->machine) || node_hands_over(r->node))
        return;
    r->demotes_waits = false;
    struct buf redirect = BUF_INIT(BUF_UNLIMITED);
    waits_demote(r->node, r->role_by_sentinel ? NULL : gone,
                 node_write_redirect(r->node, &redirect) ? buf_cstr(&redirect) : NULL);
    buf_done(&redirect);
}

static void set_role(struct replication *r, bool replica)
{
    struct node *n = r->node;
    struct keyspace *ks = node_keyspace(n);
    if (r->replica != replica) {
        r->replica = node_published(n)->replica = replica;
        ks_set_expire_passive(ks, replica);
        ks_forget_own(ks);
        log_set_role(replica ? 'S' : 'M');
        (void)oom_score_set(&node_options(n)->process, replica ? OOM_REPLICA : OOM_MASTER, NULL);
    }
    struct repl_view v;
    repl_view(r->machine, replication_now(r), &v);
    if (replica)
        events_note(node_events(n), EVENT_ROLE, "replica of %s:%d", v.master_host, v.master_port);
    else
        events_note(node_events(n), EVENT_ROLE, "master");
    r->demotes_waits = replica; /* it may have been a replica of another master already */
    demote_waits(r);
    dispatch_retarget(node_dispatch(n));
}

static void count_served(struct replication *r, size_t bytes)
{
    uint64_t dirty = ks_stats(node_keyspace(r->node))->dirty;
    if (dirty != r->dirty)
        repl_count_served(r->machine, bytes);
    r->dirty = dirty;
}

static int64_t on_effects(void *ctx, struct bytes resp)
{
    struct replication *r = ctx;
    r->appended = true;
    if (__builtin_expect(propagate_is_message(node_propagate(r->node)), 0))
        return repl_append_message(r->machine, resp);
    count_served(r, resp.n);
    return repl_append(r->machine, resp);
}

static void set_stream(struct replication *r, bool on)
{
    struct propagate *p = node_propagate(r->node);
    if (on && r->sink < 0) {
        r->sink = propagate_attach(p, &(struct propagate_sink){ r, on_effects, false });
        ASSERT(r->sink >= 0);
    } else if (!on && r->sink >= 0) {
        propagate_detach(p, r->sink);
        r->sink = -1;
    }
}

static int64_t note_unlogged(struct replication *r, size_t bytes)
{
    r->appended = true;
    count_served(r, bytes);
    return 0;
}

static int64_t on_unlogged(void *ctx, struct bytes resp)
{
    return note_unlogged(ctx, resp.n);
}

/* This spares large values a copy. */
static int64_t on_unlogged_args(void *ctx, int argc, const struct bytes *argv)
{
    size_t size = 0;
    for (int i = 0; i < argc; i++)
        size += argv[i].n;
    return note_unlogged(ctx, propagate_least_size(argc, size));
}

static void count_unlogged(struct replication *r, bool on)
{
    struct propagate *p = node_propagate(r->node);
    if (on && r->counter < 0) {
        r->counter = propagate_attach(p, &(struct propagate_sink){ r, on_unlogged, true, .command = on_unlogged_args });
    } else if (!on && r->counter >= 0) {
        propagate_detach(p, r->counter);
        r->counter = -1;
    }
}

static void trace(const struct repl_action *a)
{
    switch (a->level) {
    case REPL_VERBOSE: log_verbose("%s", a->text.p); break;
    case REPL_NOTICE: log_notice("%s", a->text.p); break;
    case REPL_WARNING: log_warning("%s", a->text.p); break;
    }
}

static void note(struct replication *r, const struct repl_action *a)
{
    static const enum event_kind kinds[] = {
        [REPL_ABOUT_FAILOVER] = EVENT_FAILOVER, [REPL_ABOUT_FULL_SYNC] = EVENT_FULL_SYNC,
        [REPL_ABOUT_REPLICA] = EVENT_REPLICA_GONE, [REPL_ABOUT_LINK] = EVENT_LINK, [REPL_ABOUT_SPILL] = EVENT_SPILL,
    };
    events_note(node_events(r->node), kinds[a->about], "%s", a->text.p);
}

static void pause_writes(struct replication *r, const struct repl_action *a)
{
    msec_t until = a->n ? replication_now(r) + (msec_t)a->n : INT64_MAX;
    dispatch_pause(node_dispatch(r->node), PAUSE_FOR_FAILOVER, PAUSE_WRITE, until);
}

static void close_peer(struct replication *r, const struct repl_action *a)
{
    bool after_output = a->kind == REPL_CLOSE_SENT;
    if (a->peer & REPL_LINK)
        upstream_close(r, a->peer, after_output);
    else
        downstream_close(r, a->peer, after_output);
}

static void perform(struct replication *r, const struct repl_action *a)
{
    switch (a->kind) {
    case REPL_CONNECT: upstream_connect(r, a); break;
    case REPL_SEND:
        if (!upstream_send(r, a->peer, a->bytes))
            downstream_send(r, a->peer, a->bytes);
        break;
    case REPL_CLOSE:
    case REPL_CLOSE_SENT: close_peer(r, a); break;
    case REPL_LINK_PAUSE: upstream_pause(r, a->peer, true); break;
    case REPL_LINK_RESUME: upstream_pause(r, a->peer, false); break;
    case REPL_ATTACH: downstream_attach(r, a->peer); break;
    case REPL_SEND_RANGE: downstream_range(r, a); break;
    case REPL_START_SNAPSHOT: downstream_start_image(r, a); break;
    case REPL_SEND_SNAPSHOT: downstream_send_image(r, a); break;
    case REPL_DROP_SNAPSHOT: downstream_drop_image(r, a->snapshot); break;
    case REPL_LOAD_BEGIN: loader_begin(r, a); break;
    case REPL_LOAD_CHUNK: loader_chunk(r, a->bytes); break;
    case REPL_LOAD_END: loader_end(r); break;
    case REPL_LOAD_ABORT: loader_abort(r); break;
    case REPL_APPLY: upstream_apply(r, a->bytes); break;
    case REPL_APPLY_RESET: upstream_apply_reset(r); break;
    case REPL_SET_ROLE: set_role(r, a->replica); break;
    case REPL_STREAM: set_stream(r, a->on); break;
    case REPL_RESELECT: propagate_forget_db(node_propagate(r->node)); break;
    case REPL_PAUSE_WRITES: pause_writes(r, a); break;
    case REPL_UNPAUSE_WRITES:
        demote_waits(r);
        dispatch_unpause(node_dispatch(r->node), PAUSE_FOR_FAILOVER);
        break;
    case REPL_WAKE: waiting_wake(r->node, a->wait_id, (int)a->n); break;
    case REPL_SPILL_WRITE: spillfile_write(r, a); break;
    case REPL_SPILL_READ: spillfile_read(r, a); break;
    case REPL_SPILL_CLOSE: spillfile_close(r); break;
    case REPL_STRONG_SAVE:
    case REPL_STRONG_CLOSE_HELD:
    case REPL_WITNESS_ASK: strong_driver_perform(node_strong(r->node), a); break;
    case REPL_TRACE: trace(a); break;
    case REPL_NOTE: note(r, a); break;
    }
}

static void step(struct replication *r, struct repl_event *e)
{
    e->env = environment(r);
    if (r->strong_active)
        strong_driver_before_step(node_strong(r->node), e);
    r->performing = true;
    repl_step(r->machine, e, &r->actions);
    r->stepped = true;
    snapshots_reserve(node_snapshots(r->node), &r->ticket, repl_reserved_until(r->machine));
    for (size_t i = 0; i < r->actions.n; i++)
        perform(r, &r->actions.v[i]);
    r->performing = false;
    if (r->strong_active || r->config->strong || e->kind == REPL_HOLD)
        r->strong_active = strong_driver_after_step(node_strong(r->node));
}

struct later {
    struct repl_event event;
    char text[200]; /* a copy of its text */
};

static void put_off(struct replication *r, const struct repl_event *e)
{
    if (r->later_n == r->later_cap) {
        r->later_cap = r->later_cap ? r->later_cap * 2 : 8;
        r->later = mem_realloc(r->later, r->later_cap * sizeof(*r->later));
    }
    struct later *l = &r->later[r->later_n++];
    l->event = *e;
    l->event.text.n = e->text.n < sizeof(l->text) ? e->text.n : sizeof(l->text);
    memcpy(l->text, e->text.n ? e->text.p : "", l->event.text.n);
}

/* CONFIG GET and REWRITE show whom we follow now. */
static void keep_directive(struct replication *r)
{
    struct replication_config *c = &node_options(r->node)->replication;
    struct repl_view v;
    if (node_cluster(r->node))
        return; /* nodes.conf says it */
    repl_view(r->machine, replication_now(r), &v);
    char text[REPL_ADDR_MAX + 16];
    snprintf(text, sizeof(text), "%s %d", v.replica ? v.master_host : "", v.replica ? v.master_port : 0);
    const char *now = v.replica ? text : "";
    if (strcmp(now, c->replicaof ? c->replicaof : "") == 0)
        return;
    mem_free(c->replicaof);
    c->replicaof = v.replica ? mem_strdup(text) : NULL;
}

static void refresh_gates(struct replication *r)
{
    bool writable = r->replica && !node_is_read_only(r->node);
    r->may_differ |= writable || (r->replica && !replication_leaves_eviction(r));
    ks_set_expire_own(node_keyspace(r->node), writable);
    node_published(r->node)->has_torn_script &= r->replica && !repl_link_up(r->machine);
    node_set_gate(r->node, GATE_REPLICATION, r->replica || r->config->min_replicas_to_write > 0);
    first_sync_check(r);
    last_copy_check(r);
}

void repl_heard(struct replication *r, struct repl_event *e)
{
    if (r->ended)
        return; /* the parts that actions need are going */
    if (r->performing) {
        ASSERT(e->bytes.n == 0 && e->kind != REPL_COMMAND);
        put_off(r, e);
        return;
    }
    if (e->kind != REPL_APPLIED)
        upstream_tell_applied(r);
    bool was_replica = r->replica;
    step(r, e);
    for (size_t i = 0; i < r->later_n; i++) {
        struct later next = r->later[i];
        next.event.text.p = next.text;
        step(r, &next.event);
        blob_unref(next.event.blob);
    }
    r->later_n = 0;
    upstream_settle(r);
    if (r->replica || r->gap_told_at)
        stream_gap_check(r);
    count_unlogged(r, repl_counts_unlogged(r->machine));
    if (r->replica != was_replica || (e->kind != REPL_APPENDED && e->kind != REPL_PEER_SENT)) /* two for each write */
        refresh_gates(r);
    if (e->kind == REPL_COMMAND || e->kind == REPL_FOLLOW || r->replica != was_replica)
        keep_directive(r);
    /* Others were written to: a call that led to this (CONFIG SET, CLIENT PAUSE) would answer the last of them. */
    dispatch_retarget(node_dispatch(r->node));
}

/* The stream has all that was executed: for who ends it, gives it away, or names a state of the data by it. */
static void settle_even_if_busy(struct replication *r)
{
    if (r->performing || r->ended)
        return; /* it was before the step */
    propagate_settle(node_propagate(r->node));
    upstream_tell_applied(r);
}

/* The writes of a suspended script must reach the replicas and the append-only file together with its later ones. */
static void settle(struct replication *r)
{
    if (!dispatch_is_busy(node_dispatch(r->node)))
        settle_even_if_busy(r);
}

void replication_tell(struct replication *r, struct repl_event *e)
{
    ASSERT(!r->performing);
    if (!r->started && e->kind != REPL_HOLD)
        return;
    settle(r);
    repl_heard(r, e);
}

void repl_heard_kind(struct replication *r, enum repl_event_kind kind)
{
    repl_heard(r, &(struct repl_event){ .kind = kind });
}

/* ---- the turn ---- */

void replication_after_run(struct replication *r)
{
    upstream_tell_applied(r);
    upstream_run(r);
}

/* The machine's deadline. Only a step changes it, and most turns have none. */
msec_t repl_next_tick(struct replication *r)
{
    if (r->stepped) {
        r->stepped = false;
        r->deadline = repl_deadline(r->machine);
    }
    if (WITH_CHECKS)
        ASSERT(r->deadline == repl_deadline(r->machine));
    return r->deadline;
}

usec_t replication_before_wait(struct replication *r)
{
    if (WITH_CHECKS)
        ASSERT(node_published(r->node)->replica == r->replica);
    downstream_look(r);
    bool looking = upstream_poll_lookup(r);
    bool is_receiving = r->load_queue.bytes.n && loader_turn(r);
    if (r->appended) {
        r->appended = false;
        repl_heard_kind(r, REPL_APPENDED);
    }
    while (repl_next_tick(r) <= replication_now(r)) {
        repl_heard_kind(r, REPL_TICK);
        if (repl_next_tick(r) <= replication_now(r))
            break; /* it wants the next turn */
    }
    if (r->apply.n || r->held.n) /* saves the call in nearly every iteration */
        upstream_run(r);
    msec_t next = is_receiving ? replication_now(r) : repl_next_tick(r);
    (void)looking; /* the lookup wakes the loop */
    if (r->replica || r->polling) {
        msec_t poll = master_poll_turn(r->poll);
        r->polling = poll != REPL_NEVER;
        next = poll < next ? poll : next;
        msec_t reads = first_sync_turn(r);
        next = reads < next ? reads : next;
    }
    return clock_deadline_us(next);
}

/* ---- clients ---- */

bool replication_is_sentinel(const struct client *client)
{
    static const char prefix[] = "sentinel-"; /* of the names that Sentinels give their connections */
    return client->name && !strncmp(client->name, prefix, sizeof(prefix) - 1);
}

/* The machine knows commands by their own names, not by those that rename-command gives them. */
static void hear_command(struct replication *r, struct client *client, const struct command_entry *cmd, int argc,
                         const struct bytes *typed)
{
    bool of_master = client_is_master(client);
    struct bytes *argv = arena_array(dispatch_arena(node_dispatch(r->node)), (size_t)argc, sizeof(*argv));
    memcpy(argv, typed, (size_t)argc * sizeof(*argv));
    argv[0] = bytes_of_str(cmd->row->name);
    settle(r);
    struct repl_event e = {
        .kind = REPL_COMMAND,
        .peer = of_master ? upstream_peer(r) : client->id,
        .command = { .argc = argc,
                     .argv = argv,
                     .ip = conn_name_host(client_peer_name(client)),
                     .pending_output = !of_master && client_output_bytes(client) > 0,
                     .by_sentinel = replication_is_sentinel(client),
                     .in_link = of_master },
    };
    if (!of_master)
        client->flags |= CLIENT_REPLICATION;
    repl_heard(r, &e);
    dispatch_retarget(node_dispatch(r->node));
}

/* Clients behind Sentinels know a failover as the end of their connection: Redis' Sentinels send CLIENT KILL behind
 * REPLICAOF. An error would end some that wait for keys for good, as workers of Celery. */
static void note_who_changes_role(struct replication *r, const struct call *c)
{
    const char *command = c->cmd->row->name;
    if (!strcmp(command, "failover") || !strcmp(command, "replicaof") || !strcmp(command, "slaveof"))
        r->role_by_sentinel = replication_is_sentinel(c->client);
}

/* The statistics show one REPLCONF per second for each replica, as in Redis. The dispatcher counts every call after it
 * returns, so the other probes are charged to a private copy of the command. */
static void count_probe(struct replication *r, struct call *c)
{
    if (c->cmd == &r->probe || downstream_counts_probe(r, c->client))
        return;
    r->probe = *c->cmd;
    r->probe.stats = &r->probe_stats;
    c->cmd = &r->probe;
    node_stats(r->node)->commands--;
}

void replication_command(struct replication *r, struct call *c)
{
    note_who_changes_role(r, c);
    for (int i = 3; i + 1 < c->argc; i += 2) {
        if (bytes_is(c->argv[i], "probe")) {
            call_redact(c, i + 1); /* its token must never appear in the stream */
            count_probe(r, c);
        } else if (bytes_is(c->argv[i], "leaving") && client_is_replica(c->client)) {
            DRIVERS_NOTIFY(r->node, replica_leaves, c->client->id, bytes_is(c->argv[i + 1], "1"));
        }
    }
    if (r->replica)
        io_refresh_now(node_io(r->node)); /* the answer to a probe must not use a time from before the probe */
    hear_command(r, c->client, c->cmd, c->argc, c->argv);
}

void replication_follow(struct replication *r, struct repl_event *e)
{
    struct bytes host = e->follow.host;
    ASSERT(!r->performing);
    if (r->started) {
        bool tears_script = !r->replica && host.n && dispatch_is_busy(node_dispatch(r->node)) &&
                            !propagate_is_settled(node_propagate(r->node));
        if (tears_script)
            downstream_close_all(r); /* The replicas must not get a part of the script. */
        settle_even_if_busy(r); /* A script's writes must count in the offset, so that a full sync undoes them. */
        repl_heard(r, e);
        node_published(r->node)->has_torn_script |= tears_script;
        return;
    }
    mem_free(r->first_host); /* our own data come first */
    r->first_host = NULL;
    if (host.n) {
        r->first_host = mem_zalloc(host.n + 1);
        memcpy(r->first_host, host.p, host.n);
    }
    r->first_port = e->follow.port;
    mem_free(r->first_node_id);
    r->first_node_id = e->follow.node_id.n ? mem_text(e->follow.node_id.p, e->follow.node_id.n) : NULL;
}

void replication_client_gone(struct replication *r, struct client *client)
{
    downstream_forget(r, client);
    repl_heard(r, &(struct repl_event){ .kind = REPL_PEER_DOWN, .peer = client->id, .text = BYTES("connection lost") });
}

void replication_pausing(struct replication *r)
{
    settle(r);
}

void replication_wait(struct replication *r, struct client *client, int replicas, msec_t timeout_ms, bool fsynced,
                      bool local)
{
    msec_t now = replication_now(r);
    bool forever = timeout_ms == 0 || timeout_ms > REPL_NEVER - now;
    struct repl_event e = { .kind = REPL_WAIT,
                            .wait = { .id = client->id,
                                      .offset = client->write_offset,
                                      .replicas = replicas,
                                      .deadline = forever ? REPL_NEVER : now + timeout_ms,
                                      .fsynced = fsynced,
                                      .local = local } };
    repl_heard(r, &e);
}

void replication_unwait(struct replication *r, struct client *client)
{
    repl_heard(r, &(struct repl_event){ .kind = REPL_UNWAIT, .wait = { .id = client->id } });
}

int replication_acked(const struct replication *r, int64_t offset, bool fsynced)
{
    return repl_acked(r->machine, offset, fsynced);
}

/* ---- queries ---- */

bool replication_is_replica(const struct replication *r) { return r->replica; }

bool replication_leaves_eviction(const struct replication *r)
{
    return r->replica && (r->config->replica_ignore_maxmemory || r->config->strong);
}

const struct repl *replication_machine(const struct replication *r) { return r->machine; }

msec_t replication_now(const struct replication *r)
{
    return io_now_monotonic(node_io(r->node)) / 1000;
}

void replication_synced(struct replication *r, int64_t offset)
{
    repl_heard(r, &(struct repl_event){ .kind = REPL_FSYNCED, .offset = offset });
}

int64_t replication_pass(struct replication *r, size_t bytes)
{
    int64_t offset = repl_pass(r->machine, bytes);
    if (!offset)
        return 0;
    count_served(r, bytes);
    r->appended |= repl_passes_bytes(r->machine); /* The machine times these writes, and no fsync may wake it. */
    return offset;
}

void replication_ask_acks(struct replication *r)
{
    repl_heard_kind(r, REPL_ASK_ACKS);
}

/* A replica answers GETACK with the offset before it, so the second one confirms the first. */
int64_t replication_request_acks(struct replication *r)
{
    settle(r);
    repl_heard(r, &(struct repl_event){ .kind = REPL_ASK_ACKS, .n = 1 });
    int64_t offset = repl_offset(r->machine);
    repl_heard(r, &(struct repl_event){ .kind = REPL_ASK_ACKS, .n = 1 });
    return offset;
}

void replication_change_id(struct replication *r)
{
    settle(r);
    repl_heard_kind(r, REPL_NEW_ID);
}

/* ---- life ---- */

int repl_stream_db(const struct replication *r)
{
    int db = r->replica ? upstream_db(r) : propagate_db(node_propagate(r->node));
    return db < 0 ? 0 : db; /* a stream without SELECT begins there */
}

static void identity(void *ctx, struct rdb_replication *ret)
{
    struct replication *r = ctx;
    struct repl_view v;
    settle(r);
    repl_view(r->machine, replication_now(r), &v);
    *ret = (struct rdb_replication){ .past = repl_past(r->machine, r->past) };
    if (!v.replica && !v.backlog)
        return; /* nobody could go on from here */
    ret->stream_db = repl_stream_db(r);
    ret->id = bytes_of_str(v.replid);
    ret->offset = r->sync_offset >= 0 ? r->sync_offset : v.offset;
}

void replication_position(struct replication *r, bool with_history, struct rdb_replication *ret)
{
    settle(r);
    *ret = (struct rdb_replication){ .offset = repl_last_change(r->machine), .stream_db = repl_stream_db(r) };
    if (r->replica || repl_streams(r->machine))
        ret->id = bytes_of(repl_replid(r->machine), REPL_ID_LEN);
    if (with_history)
        ret->past = repl_past(r->machine, r->past);
}

static void on_idle(void *ctx)
{
    repl_heard_kind(ctx, REPL_TICK);
}

struct replication *replication_new(struct node *node)
{
    struct replication *r = mem_zalloc(sizeof(*r));
    r->node = node;
    r->config = &node_options(node)->replication;
    r->sink = r->counter = -1;
    r->sync_offset = -1;
    r->poll = master_poll_new(r);
    r->held = r->load_queue.bytes = BUF_INIT(BUF_UNLIMITED);
    list_init(&r->attached);
    list_init(&r->images);
    unsigned char seed[REPL_SEED_BYTES];
    clock_random(seed, sizeof(seed));
    struct repl_config c = machine_config(r);
    node_published(node)->repl = r->machine = repl_new(&c, seed);
    r->deadline = repl_deadline(r->machine);
    saving_set_identity(node_saving(node), identity, r);
    r->ticket = (struct snapshot_ticket){ .ready = on_idle, .ctx = r };
    return r;
}

void replication_end(struct replication *r)
{
    if (r)
        r->ended = true;
}

void replication_free(struct replication *r)
{
    if (!r)
        return;
    set_stream(r, false);
    count_unlogged(r, false);
    upstream_free(r);
    master_poll_free(r->poll);
    loader_abort(r);
    downstream_free(r);
    repl_actions_done(&r->actions);
    repl_free(r->machine);
    histogram_free(r->probe_stats.latency);
    mem_free(r->positions);
    mem_free(r->later);
    mem_free(r->first_host);
    mem_free(r->first_node_id);
    mem_free(r);
}

void replication_configured(struct replication *r)
{
    struct repl_config c = machine_config(r);
    repl_heard(r, &(struct repl_event){ .kind = REPL_CONFIGURED, .config = &c });
}

/* "host port" of the directive: the port is behind the last space. */
static void configured_master(struct replication *r, struct repl_event *e)
{
    if (r->first_host) {
        e->follow.host = bytes_of_str(r->first_host);
        e->follow.port = r->first_port;
        e->follow.node_id = bytes_of_str(r->first_node_id ? r->first_node_id : "");
    }
    if (!r->config->replicaof || node_cluster(r->node))
        return;
    struct bytes host = bytes_of_str(r->config->replicaof);
    while (host.n && host.p[host.n - 1] != ' ')
        host.n--;
    int port = atoi(host.p + host.n);
    host.n -= host.n > 0;
    e->follow.host = host;
    e->follow.port = port;
}

void replication_started(struct replication *r, const struct rdb_load_report *file, bool known, bool from_aof)
{
    r->stream_db = file->repl_stream_db < 0 ? 0 : file->repl_stream_db;
    struct repl_event e = { .kind = REPL_STARTED };
    if (file->has_replication)
        e.started.replid = bytes_of_str(file->repl_id);
    e.started.offset = file->repl_offset;
    e.started.unknown = !known;
    bool appends = node_options(r->node)->persist.appendonly;
    e.started.from_aof = from_aof;
    e.started.past = bytes_of_str(file->repl_past);
    bool persists = appends || saving_has_points(node_saving(r->node));
    e.started.leftover = !persists && file->has_replication && e.started.past.n == 0; /* SAVE adds the history */
    configured_master(r, &e);
    strong_driver_starting(node_strong(r->node), from_aof, &e);
    r->started = true;
    repl_heard(r, &e);
    /* Without files to load, clients arrive before a Sentinel can reconnect. */
    if (hello_channel_was_watched(r->node) && ks_keys(node_keyspace(r->node)) == 0)
        repl_heard(r, &(struct repl_event){ .kind = REPL_HOLD, .n = 1 });
}
