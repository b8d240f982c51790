/* Decides whether a session's request runs here, becomes a transaction, or is refused. This replaces the gate for
 * slots, and is repeated whenever the request has waited. */
#include "server/gateway/inner.h"

#include "cluster/gateway/tx_sets.h"
#include "cluster/migration/migration.h"
#include "common/keyslot.h"
#include "server/clients/acl.h"
#include "server/clients/multi.h"
#include "server/clients/wait.h"
#include "server/clients/watch.h"
#include "server/gateway/classes/classes.h"
#include "server/gateway/direct.h"
#include "server/gateway/program/instruction.h"
#include "server/request/published.h"
#include "server/request/route.h"
#include "server/request/slot_locks.h"

/* ---- watches ---- */

/* The slot comes first and is tagged, so that these bytes never look like an error reply. */
void watch_put(struct buf *b, struct gateway_watch watch)
{
    frame_put_number(b, watch.slot << 8 | 'W');
    frame_put_number(b, watch.stamp);
}

bool watch_take(struct bytes *in, struct gateway_watch *ret_watch)
{
    struct bytes rest = *in;
    uint64_t tagged, stamp;
    if (!frame_take_number(&rest, &tagged) || !frame_take_number(&rest, &stamp) || (tagged & 0xff) != 'W' ||
        tagged >> 8 >= CLUSTER_SLOTS)
        return false;
    *ret_watch = (struct gateway_watch){ stamp, (unsigned)(tagged >> 8) };
    *in = rest;
    return true;
}

void watched_key_put(struct buf *b, uint64_t key)
{
    frame_put_number(b, key << 8 | 'K');
}

bool watched_key_take(struct bytes *in, uint64_t *ret_key)
{
    struct bytes rest = *in;
    uint64_t tagged;
    if (!frame_take_number(&rest, &tagged) || (tagged & 0xff) != 'K' ||
        tagged >> 8 >> TX_KEY_SLOT_SHIFT >= CLUSTER_SLOTS)
        return false;
    *ret_key = tagged >> 8;
    *in = rest;
    return true;
}

static void handle_watch(struct call *c)
{
    struct buf reply = BUF_INIT(BUF_UNLIMITED);
    watch_add(node_watches(c->node), c->client, c->db, c->argv[1]);
    watch_put(&reply,
              (struct gateway_watch){ node_gateway(c->node)->stamp_base + c->client->id, key_slot(c->argv[1]) });
    writer_append(c->w, buf_bytes(&reply));
    buf_done(&reply);
}

/* Whether another node may serve the key, so that its changes would go unnoticed here. */
static bool is_elsewhere(void *gateway, struct db *db, struct bytes key)
{
    const struct cluster *cluster = ((struct gateway *)gateway)->cluster;
    unsigned slot = key_slot(key);
    if (cluster_owner(cluster, slot) != cluster_myself(cluster))
        return !cluster_importing_from(cluster, slot);
    return cluster_migrating_to(cluster, slot) && !ks_find(db, key, KS_ASIDE);
}

/* A slot could otherwise leave and return between WATCH and EXEC. */
void sessions_check_watches(struct gateway *g)
{
    if (watch_clients(node_watches(g->node)) == 0)
        return;
    LIST_EACH(clients_list(node_clients(g->node)), at) {
        struct client *c = LIST_ITEM(at, struct client, all);
        if (client_is_session(c) && watch_any(c, is_elsewhere, g))
            watch_fire(c);
    }
}

bool gateway_watch_holds(struct node *node, struct gateway_watch watch)
{
    struct gateway *g = node_gateway(node);
    struct client *c = client_by_id(node_clients(node), watch.stamp - g->stamp_base);
    if (!c || !client_is_session(c) || !watch_has_keys(c) || watch_has_fired(c))
        return false;
    struct session *s = client_extra(c);
    msec_t now = node_now(node);
    if (s->watches_checked != now && watch_is_stale(c)) /* It visits all keys, and this is asked for each slot. */
        return false;
    s->watches_checked = now;
    return !cluster_migrating_to(g->cluster, watch.slot) || !watch_any(c, is_elsewhere, g);
}

static bool all_watches_hold(struct client *c)
{
    const struct gateway_watch *watches;
    for (size_t i = 0, n = gateway_session_watches(c, &watches); i < n; i++)
        if (!gateway_watch_holds(c->node, watches[i]))
            return false;
    return true;
}

/* ---- slots ---- */

struct slot_search {
    struct gateway *gateway;
    struct gateway_slots found;
};

bool gateway_slot_is_exported(struct node *node, unsigned slot)
{
    const struct cluster *cluster = node_gateway(node)->cluster;
    return migration_running(cluster) && migration_of_slot(cluster, slot);
}

static void add_slot(struct slot_search *s, unsigned slot, bool is_spared)
{
    struct gateway *g = s->gateway;
    if (s->found.first == GATEWAY_ANY_SLOT)
        s->found.first = (int)slot;
    s->found.several |= (int)slot != s->found.first;
    if (s->found.several && !s->found.several_shards)
        s->found.several_shards = peer_by_slot(g, (int)slot) != peer_by_slot(g, s->found.first);
    s->found.all_plain &=
        (is_spared || cluster_serves(node_served(g->node), slot)) && !gateway_slot_is_exported(g->node, slot);
}

bool gateway_has_one_shard(const struct gateway *g)
{
    const struct cluster_node *owner = cluster_owner(g->cluster, 0);
    struct cluster_node_view v = { 0 };
    if (owner)
        cluster_view(g->cluster, owner, &v);
    return v.slots == CLUSTER_SLOTS;
}

static bool add_keys(void *search, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    struct key_refs keys;
    if (command_keys(cmd, argv, argc, &keys) < 0)
        return false;
    struct slot_search *s = search;
    for (int i = 0; i < keys.n; i++) {
        struct bytes key = argv[keys.refs[i].index];
        add_slot(s, key_slot(key), slot_locks_spare_key(s->gateway->node, cmd, key));
    }
    key_refs_done(&keys);
    s->found.several_shards |=
        instruction_patterns(cmd, argc, argv) == PATTERNS_ANY_SLOT && !gateway_has_one_shard(s->gateway);
    return false;
}

struct gateway_slots gateway_slots_of(struct client *c, const struct command_entry *cmd, int argc,
                                      const struct bytes *argv)
{
    struct slot_search search = { node_gateway(c->node), { .first = GATEWAY_ANY_SLOT, .all_plain = true } };
    const struct gateway_watch *watches = NULL;
    (void)(command_is_exec(cmd) ? multi_any(c, add_keys, &search) : add_keys(&search, cmd, argc, argv));
    for (size_t i = 0, n = client_is_session(c) ? gateway_session_watches(c, &watches) : 0; i < n; i++)
        add_slot(&search, watches[i].slot, false);
    return search.found;
}

/* ---- refusals; these return true if they have refused the request ---- */

static const char loading_error[] = "LOADING Redis is loading the dataset in memory";

/* A restarted master also considers the cluster down while it loads, but plain clients know only LOADING. */
static bool refuse_later(struct session *s, const char *error)
{
    if (error && (node_gates(s->client->node) & GATE_LOADING))
        error = loading_error;
    session_refuse(s, FORWARD_LATER, error);
    return true;
}

static bool redirect_to(struct session *s, enum forward_refusal why, const struct cluster_node *node)
{
    struct cluster_node_view v;
    cluster_view(node_gateway(s->client->node)->cluster, node, &v);
    session_refuse(s, why, v.name);
    return true;
}

static bool refuses_slot(struct session *s, const struct gateway_request *r, int slot)
{
    struct client *c = s->client;
    struct route route = { .slot = slot };
    struct cluster_redirect to = { 0 };
    switch (route_decide(c, r->cmd, r->argc, r->argv, &route, &to)) {
    case CLUSTER_ROUTE_SERVE:
    case CLUSTER_ROUTE_HOLD:
        return false; /* Dispatch holds it like any request. */
    case CLUSTER_ROUTE_MOVED:
        return redirect_to(s, FORWARD_MOVED, to.node);
    case CLUSTER_ROUTE_ASK:
        if (slot_classic_holds(c, slot))
            return refuse_later(s, NULL);
        slot_classic_redirected(c->node, (unsigned)slot);
        return redirect_to(s, FORWARD_ASK, to.node);
    default:
        return refuse_later(s, to.text);
    }
}

/* For a request with several slots, or for a program without any. */
static bool refuses_as_coordinator(struct session *s, int slot)
{
    const struct cluster *cluster = node_gateway(s->client->node)->cluster;
    const struct cluster_node *me = cluster_myself(cluster);
    const struct cluster_node *owner = slot >= 0 ? cluster_owner(cluster, (unsigned)slot) : me;
    struct cluster_node_view v;
    if (!cluster_ok(cluster))
        return refuse_later(s, "CLUSTERDOWN The cluster is down");
    if (owner && owner != me)
        return redirect_to(s, FORWARD_MOVED, owner);
    cluster_view(cluster, me, &v);
    return (!owner || v.slots == 0) && refuse_later(s, "CLUSTERDOWN Hash slot not served");
}

static bool refuses_for_state(struct session *s)
{
    struct node *node = s->client->node;
    if (node_gates(node) & GATE_LOADING)
        return refuse_later(s, loading_error);
    if (!(node_gates(node) & GATE_STRONG))
        return false;
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    node_write_strong_error(node, &error);
    (void)refuse_later(s, buf_cstr(&error));
    buf_done(&error);
    return true;
}

/* The gateway sends a request without keys to any master, which may have been demoted since. PUBLISH and a request with
 * a note are meant for this very node. */
static bool refuses_without_keys(struct session *s, const struct command_entry *cmd)
{
    if ((s->flags & FRAME_NOTED) || command_is(cmd, "publish"))
        return false;
    if (cmd->row->flags & (CMD_SCRIPT | CMD_WRITE))
        return refuses_as_coordinator(s, GATEWAY_ANY_SLOT) || refuses_for_state(s);
    return cluster_is_replica(node_gateway(s->client->node)->cluster) && refuse_later(s, NULL);
}

static bool refuses(struct session *s, const struct gateway_request *r, struct gateway_slots slots)
{
    if (slots.first == GATEWAY_ANY_SLOT)
        return refuses_without_keys(s, r->cmd);
    if (!slots.all_plain && (slots.several ? refuses_as_coordinator(s, slots.first) : refuses_slot(s, r, slots.first)))
        return true;
    return refuses_for_state(s);
}

/* ---- the plan ---- */

static void reject_identity(struct call *c)
{
    reply_error(c, "ERR The node that serves this request cannot use the client's database or ACL rules. All nodes "
                   "need the same version and the same cluster-databases");
}

/* The normal EXEC checks the permissions of each command again, but a program does not. */
static bool has_forbidden_command(const struct client *c)
{
    struct db *db = c->db;
    struct command_entry *cmd;
    const struct kept *k;
    for (int i = 0, at; (c->flags & CLIENT_RESTRICTED) && (k = multi_at(c, i, &cmd)); i++) {
        if (acl_check(c->user, db_id(db), cmd, k->argc, k->argv, &at) != ACL_ALLOWED)
            return true;
        db = multi_select(db, cmd, k->argc, k->argv);
    }
    return false;
}

static void reject_forbidden(struct call *c)
{
    reply_error(c, "EXECABORT Transaction discarded because of: NOPERM The user has lost a permission since MULTI");
}

static struct gateway_plan plan_here(struct client *c, const struct gateway_request *r, bool spans)
{
    if (gateway_session_note(c).n && gateway_session_note(c).p[0] == GATEWAY_NOTE_BATCH) {
        ((struct session *)client_extra(c))->spans = false; /* Its task counts the parts that do. */
        return (struct gateway_plan){ GATEWAY_LOCKING, gateway_run_batch };
    }
    struct gateway_plan plan = { GATEWAY_HERE, gateway_session_handler(c, r->cmd, r->argc, r->argv) };
    if (plan.handler && command_is_flush(r->cmd) && !gateway_session_note(c).n) /* It runs as a transaction. */
        plan.way = GATEWAY_LOCKING;
    if (plan.handler || c->wait)
        return plan;
    if (command_is_exec(r->cmd)) {
        if (!spans && !all_watches_hold(c))
            watch_fire(c);
        if (multi_state(c) != MULTI_OPEN)
            return plan;
    }
    if (gateway_is_rejected(r->cmd)) {
        plan.handler = gateway_reject;
    } else if (command_is(r->cmd, "watch")) {
        plan.handler = handle_watch;
    } else if (spans || (r->cmd->row->flags & CMD_SCRIPT)) {
        plan.handler = gateway_program_handler(c, r->cmd, r->argc, r->argv, spans);
        if (plan.handler && has_forbidden_command(c))
            plan.handler = reject_forbidden;
        /* A script on one shard waits here for its slots, unless only other keys of them are locked. */
        if (plan.handler &&
            (spans || command_is_exec(r->cmd) || slot_locks_spare_keys(c->node, r->cmd, r->argc, r->argv)))
            plan.way = GATEWAY_LOCKING;
    }
    return plan;
}

/* The gates of each shard apply to its step instead, so this node may be a replica or lack a lease. */
static struct gateway_plan plan_read_here(struct session *s, const struct gateway_request *r)
{
    s->spans = true;
    struct gateway_plan plan = plan_here(s->client, r, true);
    if (plan.way == GATEWAY_LOCKING && cluster_ok(node_gateway(s->client->node)->cluster))
        return (struct gateway_plan){ GATEWAY_ELSEWHERE, plan.handler };
    (void)refuse_later(s, NULL);
    return (struct gateway_plan){ GATEWAY_TAKEN, NULL };
}

static struct gateway_plan plan_direct(struct session *s, const struct gateway_request *r)
{
    struct client *c = s->client;
    s->spans = false;
    if (command_is(r->cmd, "watch"))
        return (struct gateway_plan){ GATEWAY_HERE, handle_watch };
    if ((r->cmd->row->flags & CMD_SCRIPT) && script_search_holds(c, r->cmd, r->argv))
        return (struct gateway_plan){ GATEWAY_HERE, NULL };
    if (command_is_exec(r->cmd) && !all_watches_hold(c))
        watch_fire(c);
    c->flags |= CLIENT_DIRECT;
    return (struct gateway_plan){ GATEWAY_HERE, gateway_repeat_handler(c, r->cmd, r->argc, r->argv) };
}

static __attribute__((noinline)) struct gateway_plan plan_unusual(struct session *s, const struct gateway_request *r)
{
    if (!s->arrived)
        s->arrived = io_now_monotonic(node_io(s->client->node));
    if (s->refusing) {
        session_refuse(s, FORWARD_BEHIND, NULL);
        return (struct gateway_plan){ GATEWAY_TAKEN, NULL };
    }
    if (s->invalid || !r->cmd)
        return (struct gateway_plan){ GATEWAY_ELSEWHERE, reject_identity }; /* The gates reject unknown commands. */
    /* This EXEC aborts on any node, so this node's gates must not answer it. It may have become a replica. */
    if (command_is_exec(r->cmd) && (watch_has_fired(s->client) || multi_state(s->client) == MULTI_REJECTED))
        return (struct gateway_plan){ GATEWAY_ELSEWHERE, r->cmd->row->handler };
    if (gateway_session_note(s->client).n && gateway_session_note(s->client).p[0] == GATEWAY_NOTE_READ)
        return (struct gateway_plan){ GATEWAY_ELSEWHERE, gateway_serve_read };
    if (s->flags & FRAME_READS_HERE)
        return plan_read_here(s, r);
    if (!(s->flags & FRAME_NOTED) && direct_is_whole(node_gateway(s->client->node)))
        return plan_direct(s, r);
    struct gateway_slots slots = gateway_slots_of(s->client, r->cmd, r->argc, r->argv);
    if (refuses(s, r, slots))
        return (struct gateway_plan){ GATEWAY_TAKEN, NULL };
    if (!(s->flags & FRAME_NOTED) && (r->slot >= 0 || direct_holds_session(s->client)))
        return (struct gateway_plan){ GATEWAY_HERE, NULL };
    s->spans = (slots.several && !slots.all_plain) || instruction_patterns(r->cmd, r->argc, r->argv);
    return plan_here(s->client, r, s->spans);
}

/* A reply is built in memory before the gateway sees it, so the client's limits have to apply here already. */
static void limit_reply(struct session *s)
{
    size_t limit = client_reply_max(s->client);
    s->reply.max = limit < FRAME_WINDOW ? FRAME_WINDOW : limit;
}

struct gateway_plan session_intercept(struct client *c, const struct gateway_request *r)
{
    struct session *s = client_extra(c);
    session_send_pushes(s);
    limit_reply(s);
    if (s->bundle && session_is_at_bundle(s)) {
        if (!session_has_begun_bundle(s) && !session_has_room(s))
            return (struct gateway_plan){ GATEWAY_HERE, NULL };
        session_run_bundle(s);
        return (struct gateway_plan){ GATEWAY_TAKEN, NULL };
    }
    if (__builtin_expect(node_gateway(c->node)->watches_counts, 0) && gateway_awaits_counts(c, r->cmd))
        return (struct gateway_plan){ GATEWAY_HERE, NULL };
    if (session_has_room(s) &&
        (s->refusing || s->invalid || s->flags || r->slot < 0 || (node_gates(c->node) & (GATE_LOADING | GATE_STRONG)) ||
         !cluster_serves(node_served(c->node), (unsigned)r->slot)))
        return plan_unusual(s, r);
    return (struct gateway_plan){ GATEWAY_HERE, NULL };
}
