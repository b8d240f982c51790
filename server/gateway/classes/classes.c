/* The state and the timers of the classes, and their view of the cluster (see classes.h). */
#include "server/gateway/classes/inner.h"

#include "common/crc64.h"
#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/sizes.h"
#include "server/clients/blocked.h"
#include "server/clients/clients.h"
#include "server/clients/tracking.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/migration/migrate.h"
#include "server/drivers/observer.h"
#include "server/drivers/replication/replication.h"
#include "server/gateway/classes/fanout.h"
#include "server/gateway/classes/reports.h"
#include "server/gateway/identity.h"
#include "server/loop/supervisor.h"
#include "server/request/dispatch.h"
#include "server/request/gates.h"

static void on_cluster_action(struct node *node, const struct cluster_action *a)
{
    if (a->kind == CLUSTER_PUBLISH) {
        barriers_take_message(node_classes(node), a);
        mirror_sessions_received(node_classes(node));
    }
    if (a->kind != CLUSTER_SLOTS_CHANGED)
        return;
    node_classes(node)->slots_changed = true;
    node_classes(node)->awaits_last_events = node_classes(node)->mirrors_n > 0; /* until mirrors_execute has looked */
    node_classes(node)->slots_changed_at = classes_now(node) / 1000;
}

/* The start and the cancellation of a key-by-key migration change where a missing key is created. */
static void on_cluster_command(struct node *node, const struct cluster_command *command)
{
    if (command->kind < CLUSTER_SETSLOT_MIGRATING || command->kind > CLUSTER_SETSLOT_NODE)
        return;
    waiters_wake_slot(node_classes(node), (unsigned)command->slot);
    mirror_sessions_invalidate(node_classes(node));
}

struct gateway_classes *classes_new(struct node *node)
{
    static const struct driver_observer observer = { .cluster_action = on_cluster_action,
                                                     .cluster_command = on_cluster_command };
    struct gateway_classes *all = mem_zalloc(sizeof(*all));
    all->node = node;
    list_init(&all->fanouts);
    list_init(&all->deliveries);
    list_init(&all->spares);
    list_init(&all->reports);
    list_init(&all->awaiting_reports);
    list_init(&all->blocked);
    list_init(&all->woken);
    list_init(&all->held);
    list_init(&all->mirrors);
    list_init(&all->awaiting);
    list_init(&all->early);
    list_init(&all->deferring);
    list_init(&all->outdated);
    list_init(&all->awaiting_counts);
    list_init(&all->blocked_paths);
    list_init(&all->withheld);
    list_init(&all->receiving);
    list_init(&all->outboxes);
    all->changes = ALL_CHANGES;
    relation_init(&all->waiters);
    relation_init(&all->arrivals);
    relation_side_init(&all->arrived);
    relation_init(&all->interests);
    relation_init(&all->mirror_sessions);
    relation_init(&all->backlogs);
    drivers_observe(node, &observer);
    tracking_set_gateways(node_tracking(node), &mirror_session_hooks);
    return all;
}

void classes_stop(struct gateway_classes *all)
{
    if (!all)
        return;
    mirrors_close(all);
    reports_free(all);
    fanouts_stop(all);
}

void classes_free(struct gateway_classes *all)
{
    if (!all)
        return;
    tracking_set_gateways(node_tracking(all->node), NULL);
    pubsub_before_delivery(node_pubsub(all->node), NULL);
    outboxes_free(all);
    barriers_free(all);
    relation_done(&all->waiters);
    relation_unlink_side(&all->arrivals, &all->arrived);
    relation_done(&all->arrivals);
    relation_done(&all->interests);
    relation_done(&all->mirror_sessions);
    relation_done(&all->backlogs);
    mem_free(all);
}

static bool may_pass_turns(struct node *node)
{
    struct dispatch *d = node_dispatch(node);
    return blocked_any_passed(node_blocked(node)) && !dispatch_holds_writes(d) && !dispatch_is_busy(d);
}

static bool must_recall(const struct gateway_classes *all)
{
    return !list_empty(&all->awaiting_counts) && !all->has_recalled;
}

usec_t classes_deadline(const struct gateway_classes *all)
{
    if (all->slots_changed || all->mirrors_due || all->fanouts_due || must_recall(all))
        return 0;
    if (blocked_any_ready(all->node) || may_pass_turns(all->node))
        return 0;
    bool has_requests = !list_empty(&all->fanouts) || all->deliveries_n || all->reports_in_flight ||
                        !list_empty(&all->spares) || all->has_recalled || all->queued_bytes;
    return has_requests || blocked_turn_guard(all->node) || all->mirror_client ? all->tick_at : INT64_MAX;
}

usec_t classes_running_us(const struct gateway_classes *all)
{
    usec_t since_tick = classes_now(all->node) - (all->tick_at - CLASSES_TICK_US);
    return all->running_us + (usec_t)least((uint64_t)since_tick, (uint64_t)2 * CLASSES_TICK_US);
}

enum { ALLOWANCE_INTERVAL_US = 20 * 1000, ALLOWANCE_BURST_US = 16 * ALLOWANCE_INTERVAL_US };

bool allowance_take(struct allowance *a, struct node *node)
{
    usec_t now = classes_now(node);
    if (a->used_until >= now + ALLOWANCE_BURST_US)
        return false;
    a->used_until = (a->used_until > now ? a->used_until : now) + ALLOWANCE_INTERVAL_US;
    return true;
}

void allowance_charge(struct allowance *a, struct node *node, usec_t waited_us)
{
    usec_t limit = classes_now(node) + ALLOWANCE_BURST_US + ALLOWANCE_INTERVAL_US;
    a->used_until = a->used_until + waited_us < limit ? a->used_until + waited_us : limit;
}

static void tick(struct gateway_classes *all)
{
    all->running_us = classes_running_us(all);
    all->tick_at = classes_now(all->node) + CLASSES_TICK_US;
    if (all->slots_changed) {
        all->slots_changed = false;
        blocking_slots_changed(all);
        waiters_slots_changed(all);
        mirrors_slots_changed(all);
        memset(all->sent_scripts, 0, sizeof(all->sent_scripts));
    }
    replicas_wait_check_role(all);
    fanouts_tick(all);
    reports_tick(all);
    spares_tick(all);
    mirrors_tick(all);
    deferrals_tick(all);
    barriers_tick(all);
    waiters_tick(all);
}

void classes_execute(struct gateway_classes *all)
{
    if (may_pass_turns(all->node))
        waiters_pass_turns(all);
    if (classes_now(all->node) >= all->tick_at || all->slots_changed)
        tick(all);
    if (all->fanouts_due)
        fanouts_tick(all);
    if (must_recall(all))
        deferrals_recall(all);
    if (all->mirrors_n)
        mirrors_watch(all);
    if (all->mirrors_due)
        mirrors_execute(all);
}

/* ---- clients ---- */

struct class_state *class_state(struct client *c)
{
    void **place = gateway_class_state(c);
    if (!*place) {
        struct class_state *s = *place = mem_zalloc(sizeof(*s));
        relation_side_init(&s->waiters);
        relation_side_init(&s->interests);
        relation_side_init(&s->mirror);
        relation_side_init(&s->backlog);
        list_init(&s->spares);
        s->client = c;
    }
    return *place;
}

void gateway_class_forget(struct client *c, bool closed)
{
    struct class_state *s = *gateway_class_state(c);
    if (!s)
        return;
    subscriptions_forget(c);
    if (!closed)
        return;
    list_remove(&s->in_withheld);
    waiters_forget(c);
    mirror_session_forget(c);
    fanout_free(s->fanout);
    spares_forget(c);
    mem_free(s);
    *gateway_class_state(c) = NULL;
}

void classes_reply(struct wait *w, struct bytes reply)
{
    size_t mark = client_output_bytes(w->client);
    writer_append(client_writer(w->client), reply);
    if (!gate_touches_data(w->client, w->cmd, w->request->argc, w->request->argv))
        (void)client_exempt_output(w->client, mark);
    wait_finish(w, token_is_error(reply));
}

bool classes_may_answer_here(struct node *node)
{
    return !(node_gates(node) & (GATE_LOADING | GATE_BUSY)) && dispatch_paused(node_dispatch(node)) != PAUSE_ALL;
}

void classes_answer_here(struct call *c, gateway_handler *handler)
{
    size_t mark = client_output_bytes(c->client);
    handler(c);
    (void)client_exempt_output(c->client, mark);
}

struct client *classes_new_stand_in(struct client *c)
{
    struct buf identity = BUF_INIT(BUF_UNLIMITED);
    gateway_identity_write(c, &identity);
    struct client *stand_in = gateway_identity_client(c->node, buf_bytes(&identity));
    buf_done(&identity);
    return stand_in;
}

/* An ID has 53 bits, so that it fits a JavaScript number. The top bit separates it from the IDs of the normal port. */
uint64_t classes_id_prefix(struct bytes node)
{
    enum { TOP = 1 << 20 };
    return TOP | crc64(0, node) % TOP;
}

uint64_t gateway_new_client_id(struct node *node)
{
    uint64_t prefix = classes_id_prefix(bytes_of_str(cluster_myid(classes_cluster(node)))), id;
    do
        id = prefix << 32 | ++node_classes(node)->last_client;
    while (client_by_id(node_clients(node), id));
    return id;
}

uint64_t gateway_origin(const struct client *c)
{
    if (c->kind->peer_name == gateway_identity_address)
        return ((const struct gateway_identity *)client_extra(c))->origin;
    return client_is_gateway(c) ? c->id : 0;
}

const char *gateway_node_of_client(struct node *node, uint64_t id)
{
    struct cluster_node_view v;
    for (size_t i = 0; classes_view_at(node, i, &v); i++)
        if (!(v.flags & CLUSTER_NODE_MYSELF) && id >> 32 == classes_id_prefix(bytes_of_str(v.name)))
            return v.name;
    return NULL;
}

/* The IDs of the normal port repeat on every node, so through the gateway they select nobody. */
bool gateway_shows_client(const struct client *asker, const struct client *c, bool by_id)
{
    if (!gateway_origin(asker))
        return true;
    return client_is_gateway(c) ? !client_is_session(c) : !by_id && !c->kind->is_link;
}

uint64_t gateway_count_clients(struct node *node)
{
    const struct call *call = dispatch_current(node_dispatch(node));
    if (!call || !gateway_origin(call->client))
        return clients_count(node_clients(node));
    uint64_t n = 0;
    LIST_EACH(clients_list(node_clients(node)), at) {
        n += gateway_shows_client(call->client, LIST_ITEM(at, struct client, all), false);
    }
    return n;
}

bool gateway_owns_all_slots(struct node *node)
{
    return classes_view(node, cluster_myid(classes_cluster(node))).slots == KEY_SLOTS;
}

bool gateway_owns_key(struct node *node, struct bytes key)
{
    return classes_owns(node, key_slot(key));
}

/* MIGRATE usually deletes its keys between commands. */
static bool is_from_migrate(struct node *node)
{
    const struct call *c = dispatch_current(node_dispatch(node));
    return migrations_deleting(node_migrations(node)) ||
           (c && ((c->cmd->row->flags & CMD_ASKING) || c->cmd->row->routing == ROUTING_MIGRATE));
}

/* A replica, the target of an atomic migration and a node that replays its append-only file repeat earlier events. A
 * key that moves has not changed. */
enum pubsub_audience gateway_event_audience(struct node *node, struct bytes key)
{
    const struct cluster *cluster = node_cluster(node) ? classes_cluster(node) : NULL;
    if (!cluster || (node_gates(node) & GATE_LOADING))
        return PUBSUB_NORMAL_PORT;
    if (cluster_has_other_master(cluster)) /* A successor expires keys before it takes over the slots. */
        return replication_is_replica(node_replication(node)) ? PUBSUB_NORMAL_PORT : PUBSUB_ALL_GATEWAYS;
    unsigned slot = key_slot(key);
    bool moves = cluster_importing_from(cluster, slot) || cluster_migrating_to(cluster, slot);
    bool original = moves ? !is_from_migrate(node) : classes_owns(node, slot);
    return original ? PUBSUB_ALL_GATEWAYS : PUBSUB_NORMAL_PORT;
}

/* ---- the cluster ---- */

const struct cluster *classes_cluster(struct node *node)
{
    return cluster_driver_machine(node_cluster(node));
}

static struct cluster_node_view view_of(struct node *node, const struct cluster_node *other)
{
    struct cluster_node_view v = { .name = "", .ip = "", .flags = CLUSTER_NODE_FAIL };
    if (other)
        cluster_view(classes_cluster(node), other, &v);
    return v;
}

struct cluster_node_view classes_view(struct node *node, const char *id)
{
    return view_of(node, cluster_find(classes_cluster(node), bytes_of_str(id)));
}

bool classes_view_at(struct node *node, size_t i, struct cluster_node_view *ret)
{
    if (i >= cluster_size(classes_cluster(node)))
        return false;
    *ret = view_of(node, cluster_at(classes_cluster(node), i));
    return true;
}

const char *classes_owner(struct node *node, unsigned slot)
{
    return view_of(node, cluster_owner(classes_cluster(node), slot)).name;
}

bool classes_owns(struct node *node, unsigned slot)
{
    return cluster_owner(classes_cluster(node), slot) == cluster_myself(classes_cluster(node));
}

bool classes_is_reachable(const struct cluster_node_view *v)
{
    return !(v->flags & (CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL | CLUSTER_NODE_HANDSHAKE | CLUSTER_NODE_NOADDR));
}

/* The gateways of `ouro-slots serve` are processes of one server, and all of its clients are connected to them. */
bool classes_is_optional(const struct cluster_node_view *v)
{
    return !v->slots && !(v->flags & CLUSTER_NODE_MYSELF) && !supervisor_gateways();
}

bool classes_is_temporary(struct bytes error)
{
    static const char *const codes[] = { "-CLUSTERDOWN ", "-LOADING ", "-MASTERDOWN ", "-STALE ", "-TRYAGAIN " };
    for (size_t i = 0; i < sizeof(codes) / sizeof(*codes); i++)
        if (error.n > strlen(codes[i]) && memcmp(error.p, codes[i], strlen(codes[i])) == 0)
            return true;
    return false;
}

void note_send(struct gateway_channel *channel, const char *node, struct bytes note,
               void (*done)(void *ctx, const struct gateway_answer *), void *ctx)
{
    struct gateway_ask ask = { .node = node,
                               .argc = 1,
                               .argv = &BYTES("reset"),
                               .note = note,
                               .flags = GATEWAY_UNCHECKED,
                               .done = done,
                               .ctx = ctx };
    gateway_ask(channel, &ask);
}
