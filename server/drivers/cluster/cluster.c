/* The cluster's driver (see cluster.h): translates and decides nothing.
 *
 * What is heard while the actions of a step are performed (a connection that cannot be begun, the result of a save)
 * waits until they are done. Steps happen where bytes or time are heard, which is before anything of the turn is
 * executed, or inside of a CLUSTER command. */
#include "server/drivers/cluster/cluster.h"

#include <endian.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "cluster/contact.h"
#include "cluster/forget.h"
#include "cluster/migration/migration.h"
#include "cluster/reached.h"
#include "cluster/save_times.h"
#include "common/assert.h"
#include "common/keyslot.h"
#include "common/log.h"
#include "common/num.h"
#include "server/disk/aof.h"
#include "server/disk/stray_keys.h"
#include "server/disk/witness_file.h"
#include "server/drivers/cluster/cluster_admission.h"
#include "server/drivers/cluster/cluster_clients.h"
#include "server/drivers/cluster/cluster_repl.h"
#include "server/drivers/cluster/defaults.h"
#include "server/drivers/cluster/loaded_keys.h"
#include "server/loop/lookup.h"
#include "server/request/dispatch.h"
#include "server/clients/listeners.h"
#include "server/clients/wait.h"
#include "server/drivers/cluster/bus.h"
#include "server/drivers/observer.h"
#include "server/drivers/cluster/nodes_file.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/replication/strong.h"
#include "server/base/events.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/clients/pubsub.h"
#include "server/request/propagate.h"
#include "server/request/published.h"
#include "server/request/scripting.h"

#define SILENCE_MS 50 /* between two steps, after which the machine is told of the time before anything is executed */

struct cluster_driver {
    struct node *node;
    struct io *io;
    struct cluster *machine;
    struct bus *bus;
    struct nodes_file *nodes_conf;
    struct witness_file *witness_file;
    const struct cluster_settings *settings;
    struct cluster_actions actions;
    bool performing;
    bool configured; /* directives have changed in this turn */
    bool secure;     /* the bus uses TLS */
    int bus_port;    /* where it listens */
    struct cluster_event *heard; /* arose during a step of this machine or of replication */
    size_t heard_n, heard_cap;
    msec_t stepped_at;  /* the last step */
    int64_t handover_offset; /* of the last write, if this turn has begun during a handover; otherwise -1 */
    bool turn_begins;   /* all replies were given to the kernel: none is to be held */
    enum cluster_pause pause; /* the machine's latest order */
    msec_t pause_until;
    int paused_turns;                /* Commands stay paused until this many turns have ended; see do_pause. */
    struct cluster_repl_memory repl; /* as the machine was told */
    bool load_watched;                 /* CLUSTER LOAD was called since the last measurement */
    struct writer_buf slots_replies[2][2]; /* by RESP version and TLS; see cluster_driver_slots_reply */
    bool slots_cached;
    struct list committing; /* the waits of commands that change the ownership map */
    bool ordered;           /* such a command has run in this turn */
    struct loaded_keys loaded;
    struct node_defaults defaults;
    struct buf withheld;    /* the IDs of clients that have sent such commands in a transaction or script */
};

static msec_t now_ms(const struct cluster_driver *d)
{
    return io_now_monotonic(d->io) / 1000;
}

/* ---- configuration ---- */

/* The client port that the bus port is derived from; 0: it is closed. */
static int base_port(const struct cluster_driver *d)
{
    const struct options *o = node_options(d->node);
    return o->tls.cluster && o->tls.port ? o->tls.port : o->net.port;
}

static int wanted_bus_port(const struct cluster_driver *d)
{
    return d->settings->port ? d->settings->port : base_port(d) + 10000;
}

static enum cluster_persistence persistence_of(const struct cluster_driver *d)
{
    const struct persist_config *p = &node_options(d->node)->persist;
    if (!p->appendonly)
        return p->save_n ? CLUSTER_PERSISTENCE_SNAPSHOTS : CLUSTER_PERSISTENCE_NONE;
    return p->appendfsync == AOF_FSYNC_ALWAYS ? CLUSTER_PERSISTENCE_AOF_ALWAYS
           : p->appendfsync == AOF_FSYNC_NO   ? CLUSTER_PERSISTENCE_AOF
                                              : CLUSTER_PERSISTENCE_AOF_EVERYSEC;
}

static struct cluster_config machine_config(const struct cluster_driver *d)
{
    const struct cluster_settings *s = d->settings;
    const struct net_config *net = &node_options(d->node)->net;
    const struct tls_config *tls = &node_options(d->node)->tls;
    return (struct cluster_config){
        .announce_ip = s->announce_ip ? s->announce_ip : "",
        .hostname = s->announce_hostname ? s->announce_hostname : "",
        .human_nodename = s->announce_human_nodename ? s->announce_human_nodename : "",
        .zone = net->availability_zone,
        .port = (uint16_t)(s->announce_port ? s->announce_port : net->port),
        .tls_port = (uint16_t)(s->announce_tls_port ? s->announce_tls_port : tls->port),
        .tls_cluster = d->secure,
        .tls_replication = tls->replication,
        .bus_port = (uint16_t)(s->announce_bus_port ? s->announce_bus_port : d->bus_port),
        .node_timeout_ms = s->node_timeout,
        .ping_interval_ms = s->ping_interval,
        .repl_ping_period_ms = (msec_t)node_options(d->node)->replication.repl_ping_replica_period * 1000,
        .repl_timeout_ms = (msec_t)node_options(d->node)->replication.repl_timeout * 1000,
        .migration_log_max = (size_t)s->migration_log_max,
        .replica_validity_factor = s->replica_validity_factor,
        .migration_barrier = s->migration_barrier,
        .replica_no_failover = s->replica_no_failover,
        .allow_replica_migration = s->allow_replica_migration,
        .require_full_coverage = s->require_full_coverage,
        .allow_reads_when_down = s->allow_reads_when_down,
        .allow_pubsubshard_when_down = s->allow_pubsubshard_when_down,
        .has_gateway = options_have_gateway(node_options(d->node)),
        .ownership_map = s->ownership_map,
        .voter = s->voter,
        .endpoint = (enum cluster_endpoint)s->preferred_endpoint_type,
        .persistence = persistence_of(d),
    };
}

/* ---- admission ---- */

static bool is_open_to(void *ctx, cluster_link_id id, bool is_alone)
{
    const struct cluster_driver *d = ctx;
    bool is_proven;
    const struct conn *conn = bus_link_conn(d->bus, id, &is_proven);
    return conn && cluster_admission_is_open(d->node, conn, is_proven, is_alone);
}

static bool verify_password(void *ctx, const struct proof_offer *offer)
{
    const struct cluster_driver *d = ctx;
    return cluster_admission_verify(d->node, offer);
}

/* ---- actions ---- */

static void hear(struct cluster_driver *d, struct cluster_event h)
{
    if (d->heard_n == d->heard_cap) {
        d->heard_cap = d->heard_cap ? d->heard_cap * 2 : 8;
        d->heard = mem_realloc(d->heard, d->heard_cap * sizeof(*d->heard));
    }
    d->heard[d->heard_n++] = h;
}

static void do_connect(struct cluster_driver *d, const struct cluster_action *a)
{
    const char *source = node_options(d->node)->net.bind_source_addr;
    int r = bus_connect(d->bus, a->connect.id, a->connect.ip, a->connect.port, source);
    if (r < 0) {
        log_debug("Unable to connect to Cluster Node [%s]:%d -> %s", a->connect.ip, a->connect.port, strerror(-r));
        hear(d, (struct cluster_event){ .kind = CLUSTER_LINK_DOWN, .link = { a->connect.id, CLUSTER_DOWN_TIMEOUT } });
    }
}

static void do_send(struct cluster_driver *d, const struct cluster_action *a)
{
    size_t waiting = (a->send.is_bulk ? bus_send_bulk : bus_send)(d->bus, a->send.id, a->send.bytes);
    uint64_t limit = d->settings->link_sendbuf_limit;
    if (limit && waiting > limit) {
        log_warning("Freeing outbound cluster link exceeding the send buffer limit of %llu bytes (it has %zu)",
                    (unsigned long long)limit, waiting);
        bus_fail(d->bus, a->send.id, CLUSTER_DOWN_LIMIT);
    }
}

/* Written at the end of the turn; until then nothing is said that may rely on it. */
static void do_save(struct cluster_driver *d, const struct cluster_action *a)
{
    nodes_file_put(d->nodes_conf, a->save.bytes, a->save.durable);
    bus_hold(d->bus);
}

static void tell_replication(struct cluster_driver *d, const struct cluster_action *a)
{
    struct repl_event e;
    if (!cluster_repl_event(a, &e))
        return;
    if (e.kind == REPL_FOLLOW)
        replication_follow(node_replication(d->node), &e);
    else
        replication_tell(node_replication(d->node), &e);
}

static void pause_commands(struct cluster_driver *d)
{
    struct dispatch *dispatch = node_dispatch(d->node);
    dispatch_unpause(dispatch, PAUSE_FOR_FAILOVER);
    if (d->paused_turns)
        dispatch_pause(dispatch, PAUSE_FOR_FAILOVER, PAUSE_ALL, INT64_MAX);
    else if (d->pause != CLUSTER_PAUSE_NOTHING)
        dispatch_pause(dispatch, PAUSE_FOR_FAILOVER, d->pause == CLUSTER_PAUSE_ALL ? PAUSE_ALL : PAUSE_WRITE,
                       d->pause_until);
}

static int64_t last_write(const struct cluster_driver *d)
{
    return repl_last_change(replication_machine(node_replication(d->node)));
}

static bool turn_may_have_written(const struct cluster_driver *d)
{
    if (d->turn_begins)
        return false;
    if (d->handover_offset < 0)
        return true;
    /* Writes are paused for the heir, unless the stall has outlasted that pause. */
    return !propagate_is_settled(node_propagate(d->node)) || last_write(d) != d->handover_offset;
}

/* A master that was stopped (SIGSTOP, a paused machine) may have been replaced. It must not acknowledge the writes of
 * the interrupted iteration until it knows.
 *
 * Commands resume two iterations later, because the next one may stall again. The held replies leave in the first. A
 * health check that has connected during the stall is accepted by then, and answered in the second. */
static void do_pause(struct cluster_driver *d, const struct cluster_action *a)
{
    if (d->pause == CLUSTER_PAUSE_ALL)
        d->paused_turns = 2;
    d->pause = a->pause.what;
    d->pause_until = a->pause.until;
    pause_commands(d);
    if (a->pause.what != CLUSTER_PAUSE_ALL)
        io_fence_resume(node_io(d->node), cluster_may_answer(d->machine));
    else if (turn_may_have_written(d))
        io_fence_suspend(node_io(d->node));
}

/* Without the FLUSHALL, a restart would bring the keys back from the append-only file. */
static void do_flush(struct cluster_driver *d)
{
    ks_flush_all(node_keyspace(d->node), KS_DEL_LAZY);
    propagate_command(node_propagate(d->node), 0, 2, (struct bytes[]){ BYTES("FLUSHALL"), BYTES("ASYNC") });
}

static void do_trace(const struct cluster_action *a)
{
    switch (a->trace.level) {
    case CLUSTER_TRACE_DEBUG: log_debug("%s", a->trace.text); break;
    case CLUSTER_TRACE_VERBOSE: log_verbose("%s", a->trace.text); break;
    case CLUSTER_TRACE_NOTICE: log_notice("%s", a->trace.text); break;
    case CLUSTER_TRACE_WARNING: log_warning("%s", a->trace.text); break;
    }
}

static void do_note(struct cluster_driver *d, const struct cluster_action *a)
{
    static const enum event_kind kinds[] = {
        [CLUSTER_ABOUT_STATE] = EVENT_CLUSTER_STATE,
        [CLUSTER_ABOUT_NODE] = EVENT_NODE,
        [CLUSTER_ABOUT_FAILOVER] = EVENT_FAILOVER,
    };
    events_note(node_events(d->node), kinds[a->note.about], "%s", a->note.text);
}

static const struct wait_kind for_commit = { .size = sizeof(struct wait), .counted = true, .survives_eof = true };
static const struct wait_kind for_epoch = { .size = sizeof(struct wait), .counted = true, .survives_eof = true };

/* A transaction or script cannot wait, so its reply does. */
static void withhold_reply(struct cluster_driver *d)
{
    struct client *client = dispatch_actor(node_dispatch(d->node));
    client_withhold_output(client, true);
    (void)buf_append(&d->withheld, bytes_of(&client->id, sizeof(client->id)));
}

/* These replies already report success, so a failure closes their connections. */
static void release_replies(struct cluster_driver *d, const char *error)
{
    if (error && d->withheld.n)
        log_warning("A transaction or script could not change the owner of a slot: %s", error);
    for (size_t at = 0; at < d->withheld.n; at += sizeof(uint64_t)) {
        uint64_t id;
        memcpy(&id, d->withheld.p + at, sizeof(id));
        struct client *client = client_by_id(node_clients(d->node), id);
        if (client && error)
            client_close(client);
        else if (client)
            client_withhold_output(client, false);
    }
    buf_done(&d->withheld);
}

static void do_committed(struct cluster_driver *d, const char *error)
{
    release_replies(d, error);
    struct cluster_node_view me;
    cluster_view(d->machine, cluster_myself(d->machine), &me);
    while (!list_empty(&d->committing)) {
        struct wait *w = LIST_ITEM(list_first(&d->committing), struct wait, in_queue);
        char text[32] = "OK";
        if (w->kind == &for_epoch)
            (void)snprintf(text, sizeof(text), "BUMPED %llu", (unsigned long long)me.config_epoch);
        (error ? resp_error : resp_simple)(client_writer(w->client), bytes_of_str(error ? error : text));
        wait_finish(w, error);
    }
}

/* The node has served nothing, and its files must stay as they are. */
static void refuse_start(const struct cluster_driver *d, const char *why)
{
    log_warning("Unrecoverable error: the cluster config file \"%s\" contradicts another node's: %s",
                d->settings->config_file, why);
    exit(1);
}

static void perform(struct cluster_driver *d, const struct cluster_action *a)
{
    if (a->kind == CLUSTER_DROP_SLOT_KEYS && !loaded_keys_copy(&d->loaded, d->node, a->drop.slots, a->drop.needs_copy))
        return;
    if (a->kind == CLUSTER_FOLLOW && a->follow.other_shard && d->loaded.any)
        (void)loaded_keys_copy_strays(&d->loaded, d->node, d->machine); /* The full sync overwrites the files. */
    DRIVERS_NOTIFY(d->node, cluster_action, a);
    switch (a->kind) {
    case CLUSTER_CONNECT: do_connect(d, a); break;
    case CLUSTER_CLOSE: bus_close(d->bus, a->close.id); break;
    case CLUSTER_SEND: do_send(d, a); break;
    case CLUSTER_SAVE: do_save(d, a); break;
    case CLUSTER_SLOTS_CHANGED:
        node_stats(d->node)->backup.slot_changes++;
        cluster_clients_slots_changed(d->node);
        break;
    case CLUSTER_BECOME_MASTER:
    case CLUSTER_FOLLOW:
    case CLUSTER_PROMOTE:
    case CLUSTER_LEAVE_SHARD:
    case CLUSTER_TELL_MEMBERS:
    case CLUSTER_SHARD_EXISTS:
    case CLUSTER_RESUME:
    case CLUSTER_ERA:
    case CLUSTER_WITNESS_HEARD:
    case CLUSTER_WITNESS_GONE: tell_replication(d, a); break;
    case CLUSTER_WITNESS_ANSWER:
        witness_file_flush(d->witness_file); /* It may be this node's own vote, which counts only once it is saved. */
        tell_replication(d, a);
        break;
    case CLUSTER_PAUSE: do_pause(d, a); break;
    case CLUSTER_FLUSH: do_flush(d); break;
    case CLUSTER_STATE:
        if (!a->state.ok)
            cluster_clients_slots_changed(d->node);
        break;
    case CLUSTER_PUBLISH: break; /* The gateway delivers it, in order with the messages on its own links. */
    case CLUSTER_TRACE: do_trace(a); break;
    case CLUSTER_NOTE: do_note(d, a); break;
    case CLUSTER_COMMITTED: do_committed(d, a->error); break;
    case CLUSTER_REFUSE_START: refuse_start(d, a->error); break;
    case CLUSTER_DROP_SLOT_KEYS:
    case CLUSTER_MIGRATE: break; /* the migration driver performs these */
    }
}

/* ---- steps ---- */

static bool has_keys(const void *keyspace, unsigned slot)
{
    return ks_slot_size(keyspace, slot) > 0;
}

static void step(struct cluster_driver *d, struct cluster_event *e)
{
    ASSERT(!d->performing);
    d->performing = true;
    e->now = d->stepped_at = now_ms(d);
    e->wall = io_now_wall(d->io) / 1000;
    e->repl = cluster_repl_update(&d->repl, d->machine, replication_machine(node_replication(d->node)),
                                  ks_keys(node_keyspace(d->node)), e->now);
    struct driver_activity activity = drivers_activity(d->node);
    e->repl.writes_pending = activity.migrates_keys || activity.drops_keys || activity.runs_transactions;
    e->repl.writes_pending |= dispatch_is_busy(node_dispatch(d->node)); /* A pause does not stop a running script. */
    e->repl.script_is_overdue = scripting_is_stuck(node_scripting(d->node));
    e->repl.leaving = activity.shuts_down;
    e->repl.fsync_ms = aof_blocking_fsync_ms(node_aof(d->node));
    e->repl.disk_ms = aof_recent_fsync_ms(node_aof(d->node));
    e->repl.has_keys = has_keys;
    e->repl.dataset = node_keyspace(d->node);
    d->slots_cached = false;
    cluster_actions_clear(&d->actions);
    cluster_step(d->machine, e, &d->actions);
    for (size_t i = 0; i < d->actions.n; i++)
        perform(d, &d->actions.v[i]);
    loaded_keys_update(&d->loaded, d->machine);
    DRIVERS_NOTIFY(d->node, cluster_stepped);
    dispatch_retarget(node_dispatch(d->node)); /* others may have been written to while a command runs */
    d->performing = false;
}

/* What was heard meanwhile. The answer to a command is in `actions`: the caller has it by then. */
static void settle(struct cluster_driver *d)
{
    for (size_t i = 0; i < d->heard_n; i++) {
        struct cluster_event e = d->heard[i];
        step(d, &e);
    }
    d->heard_n = 0;
}

static void give(struct cluster_driver *d, struct cluster_event *e)
{
    step(d, e);
    settle(d);
}

static void on_up(void *ctx, cluster_link_id id, const char *peer_ip, const char *local_ip)
{
    struct cluster_event e = {
        .kind = CLUSTER_LINK_UP,
        .link = { .id = id, .peer_ip = peer_ip, .local_ip = local_ip },
    };
    give(ctx, &e);
}

static void on_down(void *ctx, cluster_link_id id, enum cluster_down why)
{
    struct cluster_event e = { .kind = CLUSTER_LINK_DOWN, .link = { .id = id, .reason = why } };
    give(ctx, &e);
}

static void on_active(void *ctx, cluster_link_id id)
{
    give(ctx, &(struct cluster_event){ .kind = CLUSTER_LINK_ACTIVE, .link.id = id });
}

/* The actions have a copy of the message, which would count toward maxmemory until the next step. */
static void give_message(struct cluster_driver *d, struct cluster_event *e)
{
    give(d, e);
    cluster_actions_clear(&d->actions);
}

/* The short header of cluster/wire.h, with a type of its own. The length is at offset 4. */
static const char shared_header[] = { 'R', 'C', 'm', 'b', 0, 0, 0, 0, 0, 1, 0, 0, '\xcf', '\x53', 0, 0 };

bool cluster_driver_send_shared(struct cluster_driver *d, cluster_link_id id, struct bytes message)
{
    enum { LARGE_BYTES = 64 * 1024 };
    if (message.n > LARGE_BYTES && bus_link_queued(d->bus, id) > LARGE_BYTES)
        return true; /* The same update is probably still on its way. Otherwise the receiver asks again. */
    char header[sizeof(shared_header)];
    uint32_t length = htobe32((uint32_t)(sizeof(header) + message.n));
    memcpy(header, shared_header, sizeof(header));
    memcpy(header + 4, &length, sizeof(length));
    return bus_send(d->bus, id, bytes_of(header, sizeof(header))) && bus_send(d->bus, id, message);
}

static void on_frame(void *ctx, cluster_link_id id, struct bytes frame)
{
    if (memcmp(frame.p + 8, shared_header + 8, sizeof(shared_header) - 8) == 0) {
        struct bytes message = bytes_of(frame.p + sizeof(shared_header), frame.n - sizeof(shared_header));
        DRIVERS_NOTIFY(((struct cluster_driver *)ctx)->node, shared_message, id, message);
        return;
    }
    struct cluster_event e = { .kind = CLUSTER_PACKET, .packet = { .id = id, .frame = frame } };
    give_message(ctx, &e);
}

static struct cluster_command defaults_of(const struct cluster_driver *d, unsigned record)
{
    return (struct cluster_command){ .kind = CLUSTER_DEFAULTS, .defaults = (uint8_t)record,
                                     .declined = (uint8_t)d->defaults.declined };
}

static void follow_defaults(struct cluster_driver *d)
{
    if (!defaults_turn(&d->defaults, d->node, d->machine, now_ms(d)))
        return;
    give(d, &(struct cluster_event){ .kind = CLUSTER_COMMAND,
                                     .command = defaults_of(d, cluster_defaults(d->machine)) });
}

void cluster_driver_after_wait(struct cluster_driver *d)
{
    msec_t now = now_ms(d);
    d->handover_offset = cluster_hands_over(d->machine) ? last_write(d) : -1;
    if (now >= cluster_deadline(d->machine) || now - d->stepped_at >= SILENCE_MS) {
        d->turn_begins = true;
        give(d, &(struct cluster_event){ .kind = CLUSTER_TICK });
        d->turn_begins = false;
    }
    follow_defaults(d);
}

/* Were we stopped in the middle of the turn? Then its replies are not sent (the machine pauses us: do_pause). */
static void look_for_hole(struct cluster_driver *d)
{
    io_refresh_now(d->io);
    if (now_ms(d) - d->stepped_at < SILENCE_MS)
        return;
    struct cluster_event e = { .kind = CLUSTER_TICK };
    give(d, &e);
}

/* Replies and frames of the turn leave after this. */
static int save(struct cluster_driver *d)
{
    bool durable = nodes_file_is_durable(d->nodes_conf);
    usec_t began = clock_monotonic_us();
    int r = nodes_file_write(d->nodes_conf);
    msec_t took_ms = durable ? ((clock_monotonic_us() - began) / 1000) + 1 : 0;
    bus_release(d->bus, r == 0);
    struct cluster_event e = { .kind = CLUSTER_SAVED, .saved = { r == 0, took_ms } };
    give(d, &e);
    return r;
}

static void configure_machine(struct cluster_driver *d)
{
    struct cluster_config config = machine_config(d);
    struct cluster_event e = { .kind = CLUSTER_CONFIGURED, .config = &config };
    give(d, &e);
}

/* The bus moves to the port that the next start will use, so that nodes.conf of the other nodes holds then. It stays
 * if its announced port is fixed, since that one is forwarded to the present port. */
static void move_bus(struct cluster_driver *d)
{
    int port = wanted_bus_port(d);
    if (port == d->bus_port || !base_port(d))
        return;
    bool fixed = d->settings->announce_bus_port != 0;
    int r = fixed ? -EPERM : listeners_move_bus(node_listeners(d->node), port);
    if (r < 0) {
        log_warning("Can't move the cluster bus to port %d (%s), so it remains on port %d. Set cluster-port before "
                    "the next restart",
                    port, fixed ? "cluster-announce-bus-port is set" : strerror(-r), d->bus_port);
        return;
    }
    log_notice("The cluster bus has moved from port %d to %d", d->bus_port, port);
    d->bus_port = port;
}

/* Runs at the end of a turn in which CONFIG SET changed something. */
static void configure_bus(struct cluster_driver *d)
{
    d->configured = false;
    d->secure = node_options(d->node)->tls.cluster;
    bus_set_secure(d->bus, d->secure);
    listeners_secure_bus(node_listeners(d->node), d->secure);
    move_bus(d);
    configure_machine(d);
}

/* Shard messages also travel on the links of gateways, which drop their subscribers if too many are queued. */
static bool has_laggards(struct cluster_driver *d)
{
    return pubsub_laggards(node_pubsub(d->node), LAG_SHARD_MESSAGES);
}

static void update_pressure(struct cluster_driver *d)
{
    enum { RESERVE_OF_LAGGARDS = 64 * 1024 };
    struct bus_pressure p = bus_pressure(d->bus);
    if (has_laggards(d))
        p = (struct bus_pressure){ p.level ? p.level : PRESSURE_PUBLISHERS, RESERVE_OF_LAGGARDS };
    publishers_set_pressure(node_dispatch(d->node), p.level, p.reserve);
}

static void send_message(void *ctx, struct bytes channel, struct bytes message, bool sharded)
{
    struct cluster_driver *d = ctx;
    struct cluster_event e = { .kind = CLUSTER_PUBLISHED, .publish = { channel, message, sharded } };
    give_message(d, &e);
    update_pressure(d);
}

void cluster_driver_replication_changed(struct cluster_driver *d)
{
    give(d, &(struct cluster_event){ .kind = CLUSTER_REPL });
}

usec_t cluster_driver_before_wait(struct cluster_driver *d)
{
    witness_file_flush(d->witness_file);
    look_for_hole(d);
    if (d->ordered) /* The transactions of this turn are complete, so their round can start. */
        give(d, &(struct cluster_event){ .kind = CLUSTER_TICK });
    d->ordered = false;
    strong_driver_send_messages(node_strong(d->node), send_message, d);
    if (d->configured)
        configure_bus(d);
    else if (persistence_of(d) != (cluster_protection(d->machine) & CLUSTER_PROTECTION_PERSISTENCE))
        configure_machine(d);
    DRIVERS_NOTIFY(d->node, cluster_settling);
    settle(d);
    if (cluster_repl_changed(&d->repl, d->machine, replication_machine(node_replication(d->node))))
        cluster_driver_replication_changed(d);
    usec_t jobs = INT64_MAX;
    DRIVERS_NOTIFY(d->node, cluster_settled, &jobs);
    if (nodes_file_waits(d->nodes_conf)) {
        (void)save(d);
        look_for_hole(d); /* the disk may have taken long, and the turn's replies have not left yet */
    }
    usec_t queues = bus_advance_queues(d->bus);
    jobs = queues < jobs ? queues : jobs;
    if (!has_laggards(d) && bus_begin_round(d->bus) && bus_pressure(d->bus).level)
        publishers_begin_round(node_dispatch(d->node));
    update_pressure(d);
    if (d->paused_turns) {
        d->paused_turns--;
        pause_commands(d);
        return 0;
    }
    if (nodes_file_waits(d->nodes_conf) || d->heard_n)
        return 0; /* hearing of it had consequences: they are saved at the end of the next turn */
    msec_t next = cluster_deadline(d->machine);
    return next >= jobs / 1000 ? jobs : next * 1000;
}

/* A standalone replica that restarts in cluster mode must not claim the slots of its keys. With keys in all slots, it
 * would accept writes at once, while its master still does. */
static bool is_former_replica(const struct cluster_driver *d)
{
    struct cluster_node_view me;
    cluster_view(d->machine, cluster_myself(d->machine), &me);
    return node_options(d->node)->replication.replicaof && cluster_size(d->machine) == 1 && !me.slots &&
           !me.config_epoch && ks_keys(node_keyspace(d->node)) > 0;
}

/* The server then waits like a former replica, and `ouro-slots ensure` asks for its successor. A hello message would
 * arrive sooner, but it can be outdated, and behind NAT a server does not recognize its own address in it. */
void cluster_driver_check_replicaof(struct cluster_driver *d, const struct call *c)
{
    enum { HOST_MAX = 255 };
    int64_t port;
    struct cluster_node_view me;
    cluster_view(d->machine, cluster_myself(d->machine), &me);
    if (cluster_size(d->machine) > 1 || !me.slots || me.config_epoch || !replication_is_sentinel(c->client) ||
        c->argc != 3 || c->argv[1].n > HOST_MAX || !num_parse_i64(c->argv[2], &port))
        return;
    char text[HOST_MAX + 32];
    (void)snprintf(text, sizeof(text), "%.*s %lld", (int)c->argv[1].n, c->argv[1].p, (long long)port);
    char *successor = mem_strdup(text);
    log_warning("This node gives up its slots, because a Sentinel has promoted the server %s. Run 'ouro-slots "
                "preflight' on that server, and convert it too.",
                successor);
    mem_free(node_options(d->node)->replication.replicaof);
    node_options(d->node)->replication.replicaof = successor;
    /* The keys stay, because no other node owns their slots. */
    struct cluster_command flush = { .kind = CLUSTER_FLUSHSLOTS, .dataset_empty = true };
    hear(d, (struct cluster_event){ .kind = CLUSTER_COMMAND, .command = flush });
}

void cluster_driver_loaded(struct cluster_driver *d, struct bytes past)
{
    uint8_t with_keys[KEY_SLOTS / 8] = { 0 };
    const struct keyspace *ks = node_keyspace(d->node);
    bool claims_nothing = is_former_replica(d);
    if (claims_nothing)
        log_warning("This node claims no slots for its keys, because its configuration has 'replicaof'. Join it to its "
                    "former master with 'ouro-slots ensure'.");
    for (unsigned slot = 0; slot < KEY_SLOTS && !claims_nothing; slot++)
        if (ks_slot_size(ks, slot))
            with_keys[slot / 8] |= (uint8_t)(1u << slot % 8);
    bool foreign = !repl_past_is_ours(replication_machine(node_replication(d->node)), past);
    if (!replication_is_replica(node_replication(d->node))) {
        loaded_keys_init(&d->loaded, d->machine, with_keys);
        foreign = foreign || !loaded_keys_copy_strays(&d->loaded, d->node, d->machine); /* Those stay in memory. */
    }
    struct cluster_event e = { .kind = CLUSTER_LOADED, .loaded = { with_keys, foreign } };
    give(d, &e);
}

/* CLUSTER FORGET waits for a sign of life from a master (cluster/forget.h), and REPLICATION FORCE from its shard. */
struct proof_wait {
    struct wait wait;
    msec_t since;
};
static const struct wait_kind for_proof = {
    .size = sizeof(struct proof_wait), .counted = true, .retries = true, .survives_eof = true
};

/* A transaction cannot wait, so it relies on the answers to earlier PINGs. */
static bool has_proof(const struct cluster_driver *d, const struct call *c, struct bytes name)
{
    const struct cluster_node *n = cluster_find(d->machine, name);
    const struct proof_wait *k = wait_of(c->client, &for_proof);
    return n && (k || !call_may_block(c)) && cluster_node_is_alive(d->machine, n, k ? k->since : 0);
}

static void retry_soon(struct cluster_driver *d, struct call *c, msec_t since)
{
    enum { RETRY_US = 10000 };
    struct proof_wait *k = wait_in_call(c, &for_proof);
    k->since = since;
    wait_set_deadline(&k->wait, io_now_monotonic(d->io) + RETRY_US);
}

static bool waits_for_proof(struct cluster_driver *d, struct call *c, struct bytes name)
{
    enum { TIMEOUT_MS = 1000 };
    const struct cluster_node *n = cluster_find(d->machine, name);
    struct proof_wait *k = wait_of(c->client, &for_proof);
    msec_t since = k ? k->since : d->stepped_at;
    bool is_late = d->stepped_at - since >= TIMEOUT_MS + save_times_commit_ms(d->machine);
    if (!n || !call_may_block(c) || !cluster_forget_awaits_proof(d->machine, n) || is_late)
        return false;
    retry_soon(d, c, since);
    return true;
}

bool cluster_driver_awaits_shard(struct cluster_driver *d, struct call *c)
{
    if (!call_may_block(c))
        return false;
    give(d, &(struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_PROBE_SHARD });
    const struct proof_wait *k = wait_of(c->client, &for_proof);
    msec_t since = k ? k->since : d->stepped_at;
    if (!cluster_force_awaits_answers(d->machine, since))
        return false;
    retry_soon(d, c, since);
    return true;
}

/* CLUSTER SETSLOT may already be waiting, for the replicas. */
static void wait_for_commit(struct cluster_driver *d, struct call *c, const struct wait_kind *kind)
{
    if (c->client->wait) {
        list_remove(&c->client->wait->in_queue);
        wait_change_kind(c->client->wait, kind);
    }
    struct wait *w = wait_in_call(c, kind);
    list_push_back(&d->committing, &w->in_queue);
}

void cluster_driver_command(struct cluster_driver *d, struct call *c, struct cluster_command *command)
{
    if (command->kind == CLUSTER_FORGET)
        command->hard = has_proof(d, c, command->name);
    struct cluster_event e = { .kind = CLUSTER_COMMAND, .command = *command };
    step(d, &e);
    struct bytes text = arena_copy(c->arena, d->actions.reply.text);
    bool error = d->actions.reply.error, pending = d->actions.reply.pending;
    d->ordered |= pending;
    if (!error)
        DRIVERS_NOTIFY(d->node, cluster_command, command);
    if (!error && command->kind == CLUSTER_RESET)
        defaults_note_reset(&d->defaults);
    if (!pending) /* Another step could report the outcome before the client waits for it. */
        settle(d);
    if (error && command->kind == CLUSTER_FORGET && waits_for_proof(d, c, command->name))
        return;
    if (pending && call_may_block(c))
        return wait_for_commit(d, c, command->kind == CLUSTER_BUMPEPOCH ? &for_epoch : &for_commit);
    if (pending)
        withhold_reply(d);
    int r = command->kind == CLUSTER_SAVECONFIG ? save(d) : 0;
    c->w = client_writer(c->client);
    if (r < 0)
        resp_errorf(c->w, "ERR error saving the cluster node config: %s", strerror(-r));
    else if (error)
        resp_error(c->w, text);
    else
        resp_simple(c->w, text);
}

void cluster_driver_set_defaults(struct cluster_driver *d, struct call *c, unsigned record)
{
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    struct cluster_command command = defaults_of(d, record);
    if (defaults_apply(&d->defaults, d->node, record, &error))
        cluster_driver_command(d, c, &command);
    else
        resp_error(client_writer(c->client), buf_bytes(&error));
    buf_done(&error);
}

const struct node_defaults *cluster_driver_defaults(const struct cluster_driver *d)
{
    return &d->defaults;
}

void cluster_driver_close_slot(struct cluster_driver *d, unsigned slot)
{
    struct cluster_command stable = { .kind = CLUSTER_SETSLOT_STABLE, .slot = (int)slot };
    hear(d, (struct cluster_event){ .kind = CLUSTER_COMMAND, .command = stable });
}

void cluster_driver_fail_over(struct cluster_driver *d)
{
    hear(d, (struct cluster_event){ .kind = CLUSTER_COMMAND, .command = { .kind = CLUSTER_FAILOVER } });
}

bool cluster_driver_migration(struct cluster_driver *d, const struct migration_event *event, struct buf *ret_reply)
{
    struct cluster_event e = { .kind = CLUSTER_MIGRATION, .migration = event };
    step(d, &e);
    bool ok = !d->actions.reply.error;
    if (ret_reply)
        (void)buf_append(ret_reply, d->actions.reply.text);
    settle(d);
    return ok;
}

static void send_when_committed(struct cluster_driver *d, struct bytes channel, struct bytes message, bool sharded)
{
    if (!strong_driver_hold_message(node_strong(d->node), channel, message, sharded))
        send_message(d, channel, message, sharded);
}

void cluster_driver_published(struct cluster_driver *d, struct bytes channel, struct bytes message, bool sharded)
{
    if (sharded && cluster_barrier_receiver(channel))
        return;
    send_when_committed(d, channel, message, sharded);
    publishers_charge(node_dispatch(d->node), channel.n + message.n);
}

void cluster_driver_send_barrier(struct cluster_driver *d, const char *receiver, struct bytes barrier)
{
    char channel[sizeof(CLUSTER_BARRIER_PREFIX) + CLUSTER_NAME];
    (void)snprintf(channel, sizeof(channel), CLUSTER_BARRIER_PREFIX "%s", receiver);
    send_when_committed(d, bytes_of_str(channel), barrier, true);
}

void cluster_driver_measured(struct cluster_driver *d, const struct cluster_figures *f)
{
    struct cluster_figures figures = *f;
    figures.watched = d->load_watched;
    d->load_watched = false;
    struct cluster_event e = { .kind = CLUSTER_MEASURED, .figures = &figures };
    give(d, &e);
}

void cluster_driver_nominate(struct cluster_driver *d, const struct cluster_node *successor)
{
    struct cluster_event e = { .kind = CLUSTER_NOMINATED, .successor = successor };
    give(d, &e);
}

static void ask_witness(struct node *node, const struct repl_action *a)
{
    struct cluster_driver *d = node_cluster(node);
    hear(d, cluster_repl_question(a));
}

void cluster_driver_watch_load(struct cluster_driver *d)
{
    d->load_watched = true;
}

struct writer_buf *cluster_driver_slots_reply(struct cluster_driver *d, int resp, bool tls)
{
    for (int i = 0; i < 4 && !d->slots_cached; i++)
        writer_buf_reset(&d->slots_replies[i / 2][i % 2]);
    d->slots_cached = true;
    return &d->slots_replies[resp == 3][tls];
}

void cluster_driver_drop_packets(struct cluster_driver *d, int type)
{
    cluster_debug_drop(d->machine, type);
}

void cluster_driver_close_on_drop(struct cluster_driver *d, bool on)
{
    cluster_debug_close(d->machine, on);
}

/* ---- the bus ---- */

bool cluster_driver_has_room(struct cluster_driver *d, uint64_t clients)
{
    return clients + bus_links(d->bus) < (uint64_t)node_options(d->node)->net.maxclients || bus_drop_stranger(d->bus);
}

void *cluster_driver_accept(struct cluster_driver *d, struct conn *conn)
{
    (void)cluster_driver_has_room(d, clients_connections(node_clients(d->node))); /* a node may exceed it */
    return bus_accept(d->bus, conn);
}

struct bus_figures cluster_driver_figures(const struct cluster_driver *d)
{
    return (struct bus_figures){ bus_links(d->bus), bus_memory(d->bus) };
}

bool cluster_driver_is_unheard(const struct cluster_driver *d, cluster_link_id id)
{
    return bus_link_is_unheard(d->bus, id);
}

size_t cluster_driver_message_memory(const struct cluster_driver *d)
{
    return bus_bulk_memory(d->bus);
}

void cluster_driver_stop(struct cluster_driver *d)
{
    bus_stop(d->bus);
}

void cluster_driver_link(const struct cluster_driver *d, cluster_link_id id, size_t *ret_used, size_t *ret_allocated)
{
    *ret_used = bus_link_queued(d->bus, id);
    *ret_allocated = *ret_used;
}

void cluster_driver_kill_link(struct cluster_driver *d, cluster_link_id id)
{
    bus_fail(d->bus, id, CLUSTER_DOWN_EOF);
}

const struct cluster *cluster_driver_machine(const struct cluster_driver *d)
{
    return d->machine;
}

/* ---- life ---- */

static int listen_on_bus(struct cluster_driver *d)
{
    bus_set_secure(d->bus, d->secure);
    listeners_secure_bus(node_listeners(d->node), d->secure);
    int r = listeners_move_bus(node_listeners(d->node), d->bus_port);
    if (r == -ERANGE)
        log_warning("Redis port number too high for cluster mode. The bus uses the port plus 10000, so choose a port "
                    "up to 55535 or set cluster-port.");
    else if (r < 0)
        log_warning("Failed listening on port %d (cluster), aborting: %s", d->bus_port, strerror(-r));
    return r;
}

void cluster_driver_configured(struct cluster_driver *d)
{
    d->configured = true;
    configure_machine(d);
}

static bool reached_at(void *machine, const char *host, struct buf *addresses)
{
    return cluster_reached_at(machine, host, addresses);
}

int cluster_driver_new(struct node *node, struct cluster_driver **ret_driver)
{
    struct cluster_driver *d = mem_zalloc(sizeof(*d));
    d->handover_offset = -1;
    d->node = node;
    d->io = node_io(node);
    d->settings = &node_options(node)->cluster;
    d->secure = node_options(node)->tls.cluster;
    d->bus_port = wanted_bus_port(d);
    cluster_actions_init(&d->actions);
    list_init(&d->committing);
    d->withheld = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < 4; i++)
        writer_buf_init(&d->slots_replies[i / 2][i % 2], 2 + i / 2);
    struct cluster_config config = machine_config(d);
    uint64_t seeds[2];
    clock_random(seeds, sizeof(seeds));
    d->machine = cluster_new(&config, seeds[0]);
    cluster_set_secret(d->machine, seeds[1]);
    struct cluster_admission admission = { .is_open = is_open_to, .verify = verify_password, .ctx = d };
    clock_random(admission.seed, sizeof(admission.seed));
    cluster_set_admission(d->machine, &admission);
    lookups_set_fallback(d->io, reached_at, d->machine);
    d->bus = bus_new(node, d->machine, &(struct bus_handler){ on_up, on_down, on_frame, on_active, d });
    d->stepped_at = now_ms(d);
    stray_keys_note_slot_map(d->settings->config_file);
    int r = nodes_file_open(d->settings->config_file, &d->nodes_conf);
    if (r == 0)
        r = nodes_file_load(d->nodes_conf, d->machine, now_ms(d), io_now_wall(d->io) / 1000);
    if (r == 0)
        r = defaults_start(&d->defaults, node, d->machine);
    if (r == 0)
        r = listen_on_bus(d);
    if (r < 0) {
        cluster_driver_free(d);
        return r;
    }
    static const struct driver_observer observer = { .witness_asked = ask_witness };
    drivers_observe(node, &observer);
    d->witness_file = witness_file_open(d->settings->config_file, cluster_witness(d->machine));
    node_published(node)->cluster = d->machine;
    *ret_driver = d;
    return 0;
}

void cluster_driver_free(struct cluster_driver *d)
{
    if (!d)
        return;
    wait_end_queue(&d->committing);
    buf_done(&d->withheld);
    bus_free(d->bus);
    lookups_set_fallback(d->io, NULL, NULL);
    for (int i = 0; i < 4; i++)
        writer_buf_done(&d->slots_replies[i / 2][i % 2]);
    node_published(d->node)->cluster = NULL;
    cluster_free(d->machine);
    cluster_actions_done(&d->actions);
    witness_file_free(d->witness_file);
    nodes_file_close(d->nodes_conf);
    mem_free(d->heard);
    mem_free(d);
}
