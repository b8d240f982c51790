/* See reads.h. A message is its flags, the ID of the reading, and then a step or its reply. */
#include "server/gateway/program/reads.h"

#include "cluster/cluster.h"
#include "common/memory/alloc.h"
#include "server/base/parts.h"
#include "server/clients/clients.h"
#include "server/clients/watch.h"
#include "server/gateway/messages.h"
#include "server/gateway/program/scheduler.h"
#include "server/request/dispatch.h"
#include "server/request/upcalls.h"

enum { PATIENCE_US = 1000000, NODE_ID_BYTES = 40 };
enum message_flags { READ_FIRST = 1 << 0, READ_LAST = 1 << 1, READ_REPLY = 1 << 2, READ_CONFLICT = 1 << 3 };

/* The first member of both readings and read sets. */
struct pending {
    struct list_node in_list;
    uint64_t id; /* Each node counts up from a random number. */
    usec_t deadline;
};

struct read_set {
    struct pending pending;
    struct client *watcher;
    struct buf slots;
    bool is_last; /* No confirmation follows, so there is no need to watch. */
};

struct read_shard {
    char node[NODE_ID_BYTES + 1];
    bool watches, awaited;
};

struct reading {
    struct pending pending;
    struct run *run;
    struct read_shard *shards;
    unsigned shards_n, awaited;
};

static void pending_renew(struct programs *p, struct list *list, struct pending *item)
{
    item->deadline = io_now_monotonic(node_io(p->node)) + PATIENCE_US;
    list_remove(&item->in_list);
    list_push_back(list, &item->in_list);
}

/* Messages mostly arrive in the order of the list. */
static void *pending_find(struct list *list, uint64_t id)
{
    LIST_EACH(list, at)
        if (LIST_ITEM(at, struct pending, in_list)->id == id)
            return at;
    return NULL;
}

static usec_t first_deadline(const struct list *list)
{
    return list_empty(list) ? INT64_MAX : LIST_ITEM(list_first(list), struct pending, in_list)->deadline;
}

static void send_message(struct node *node, const char *to, unsigned flags, uint64_t id, struct bytes body)
{
    struct buf message = BUF_INIT(BUF_UNLIMITED);
    encode_number(&message, flags);
    encode_number(&message, id);
    (void)buf_append(&message, body);
    gateway_send(node, GATEWAY_TOPIC_READS, to, buf_bytes(&message));
    buf_done(&message);
}

/* ---- on each shard ---- */

static struct read_set *read_set_new(struct node *node, uint64_t id)
{
    struct read_set *set = mem_zalloc(sizeof(*set));
    set->pending.id = id;
    set->watcher = client_new_scripted(node_clients(node));
    set->slots = BUF_INIT(BUF_UNLIMITED);
    return set;
}

static void read_set_free(struct read_set *set)
{
    list_remove(&set->pending.in_list);
    watch_drop_all(node_watches(set->watcher->node), set->watcher);
    client_free_scripted(set->watcher);
    buf_done(&set->slots);
    mem_free(set);
}

bool read_set_allows(struct read_set *set, unsigned slot)
{
    slot_list_add(&set->slots, (uint16_t)slot);
    return cluster_serves(node_served(set->watcher->node), slot);
}

void read_set_watch(struct read_set *set, struct db *db, struct bytes key)
{
    if (!set->is_last)
        watch_add(node_watches(set->watcher->node), set->watcher, db, key);
}

static bool read_set_holds(const struct read_set *set)
{
    for (size_t i = 0; i < slot_list_size(&set->slots); i++)
        if (!cluster_serves(node_served(set->watcher->node), slot_list_items(&set->slots)[i]))
            return false;
    return !(set->watcher->flags & CLIENT_DIRTY_CAS) && !watch_is_stale(set->watcher);
}

/* Returns false on a conflict. */
static bool serve(struct programs *p, unsigned flags, uint64_t id, struct bytes step, struct buf *out)
{
    struct dispatch *d = node_dispatch(p->node);
    struct read_set *set = flags & READ_FIRST ? read_set_new(p->node, id) : pending_find(&p->reads.sets, id);
    if (!set)
        return false;
    set->is_last = flags & READ_LAST;
    bool holds = !(node_gates(p->node) & (GATE_LOADING | GATE_BUSY | GATE_STRONG)) && dispatch_paused(d) != PAUSE_ALL;
    if (holds) {
        dispatch_freeze_time(d);
        step_run(&p->steps, step, set, out);
        holds = read_set_holds(set);
        dispatch_thaw_time(d);
    }
    if (holds && !set->is_last)
        pending_renew(p, &p->reads.sets, &set->pending);
    else
        read_set_free(set);
    return holds;
}

/* ---- on the home ---- */

static int find_shard(const struct reading *g, const char *node)
{
    for (unsigned i = 0; i < g->shards_n; i++)
        if (strncmp(g->shards[i].node, node, NODE_ID_BYTES) == 0)
            return (int)i;
    return -1;
}

static int shard_of_node(struct reading *g, const struct cluster *machine, const struct cluster_node *node)
{
    struct cluster_node_view view;
    cluster_view(machine, node, &view);
    int known = find_shard(g, view.name);
    if (known >= 0)
        return known;
    g->shards = mem_realloc(g->shards, (g->shards_n + 1) * sizeof(*g->shards));
    g->shards[g->shards_n] = (struct read_shard){ 0 };
    memcpy(g->shards[g->shards_n].node, view.name, NODE_ID_BYTES);
    return (int)g->shards_n++;
}

int reading_shard_of(struct reading *g, unsigned slot)
{
    const struct cluster *machine = cluster_driver_machine(node_cluster(g->run->node));
    const struct cluster_node *owner = cluster_owner(machine, slot);
    return owner ? shard_of_node(g, machine, owner) : -1;
}

struct reading *reading_new(struct run *r)
{
    const struct cluster *machine = cluster_driver_machine(node_cluster(r->node));
    struct reading *g = mem_zalloc(sizeof(*g));
    g->pending.id = r->programs->reads.next_id++;
    g->run = r;
    r->programs->reads.running++;
    (void)shard_of_node(g, machine, cluster_myself(machine)); /* RUN_HOME */
    return g;
}

static struct bytes step_of(const struct run *r, unsigned shard)
{
    return r->outcome == RUN_OK && shard < r->shards_n ? buf_bytes(&r->shards[shard].step) : BYTES("");
}

static void take_reply(struct run *r, unsigned shard, bool holds, struct bytes reply)
{
    if (r->outcome == RUN_OK && !(holds && run_take_replies(r, shard, reply)))
        run_fail(r, RUN_CONFLICT);
}

static void ask(struct reading *g, unsigned shard, bool last)
{
    struct run *r = g->run;
    struct read_shard *s = &g->shards[shard];
    unsigned flags = (s->watches ? 0 : READ_FIRST) | (last ? READ_LAST : 0);
    s->watches = !last;
    if (shard != RUN_HOME) {
        send_message(r->node, s->node, flags, g->pending.id, step_of(r, shard));
        s->awaited = true;
        g->awaited++;
        return;
    }
    struct buf reply = BUF_INIT(BUF_UNLIMITED);
    bool holds = serve(r->programs, flags, g->pending.id, step_of(r, shard), &reply);
    take_reply(r, shard, holds, buf_bytes(&reply));
    buf_done(&reply);
}

static void end_watches(struct reading *g)
{
    for (unsigned i = 0; i < g->shards_n; i++)
        if (g->shards[i].watches)
            ask(g, i, true);
}

static void await_replies(struct reading *g)
{
    if (!g->awaited || g->run->outcome != RUN_OK)
        return;
    pending_renew(g->run->programs, &g->run->programs->reads.readings, &g->pending);
    run_wait(g->run);
    list_remove(&g->pending.in_list);
}

void reading_exchange(struct reading *g, bool last)
{
    unsigned remote = 0;
    for (unsigned i = RUN_HOME + 1; i < g->shards_n; i++)
        remote += step_of(g->run, i).n > 0;
    for (unsigned i = 0; i < g->shards_n; i++)
        if (step_of(g->run, i).n)
            ask(g, i, last && remote == (i != RUN_HOME));
    await_replies(g);
    if (last) {
        end_watches(g);
        await_replies(g);
    }
}

void reading_free(struct reading *g)
{
    if (!g)
        return;
    if (!g->run->programs->stopping)
        end_watches(g);
    g->run->programs->reads.running--;
    mem_free(g->shards);
    mem_free(g);
}

static void give_up(struct reading *g)
{
    run_fail(g->run, RUN_CONFLICT);
    run_resume(g->run);
}

/* ---- events ---- */

static void on_reply(struct reading *g, const char *from, bool holds, struct bytes reply)
{
    int shard = g ? find_shard(g, from) : -1;
    if (shard < 0 || !g->shards[shard].awaited)
        return;
    g->shards[shard].awaited = false;
    take_reply(g->run, (unsigned)shard, holds, reply);
    if (--g->awaited == 0 || g->run->outcome != RUN_OK)
        run_resume(g->run);
}

static void on_message(struct node *node, const char *from, struct bytes message)
{
    struct decoder d = { .rest = message };
    unsigned flags = (unsigned)decode_number(&d, UINT8_MAX);
    uint64_t id = decode_number(&d, UINT64_MAX);
    if (d.failed || !node->programs)
        return;
    if (flags & READ_REPLY) {
        on_reply(pending_find(&node->programs->reads.readings, id), from, !(flags & READ_CONFLICT), d.rest);
        return;
    }
    struct buf reply = BUF_INIT(BUF_UNLIMITED);
    bool holds = serve(node->programs, flags, id, d.rest, &reply);
    send_message(node, from, READ_REPLY | (holds ? 0 : READ_CONFLICT), id, holds ? buf_bytes(&reply) : BYTES(""));
    buf_done(&reply);
}

static void on_lost(struct node *node, const char *peer, const char *refusal)
{
    if (!node->programs)
        return;
    LIST_EACH_SAFE(&node->programs->reads.readings, at) {
        struct reading *g = LIST_ITEM(at, struct reading, pending.in_list);
        if (find_shard(g, peer) >= 0)
            give_up(g);
    }
}

void reads_init(struct programs *p)
{
    static const struct gateway_message_events events = { on_message, on_lost };
    list_init(&p->reads.readings);
    list_init(&p->reads.sets);
    clock_random(&p->reads.next_id, sizeof(p->reads.next_id));
    gateway_listen(p->node, GATEWAY_TOPIC_READS, &events);
}

void reads_expire(struct programs *p, usec_t now)
{
    while (first_deadline(&p->reads.readings) < now)
        give_up(LIST_ITEM(list_first(&p->reads.readings), struct reading, pending.in_list));
    while (first_deadline(&p->reads.sets) < now)
        read_set_free(LIST_ITEM(list_first(&p->reads.sets), struct read_set, pending.in_list));
}

usec_t reads_deadline(const struct reads *reads)
{
    usec_t readings = first_deadline(&reads->readings), sets = first_deadline(&reads->sets);
    return readings < sets ? readings : sets;
}
