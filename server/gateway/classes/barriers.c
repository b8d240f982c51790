/* Keeps the order of a publisher's messages for a gateway that is too late to confirm them (see publishing.c).
 *
 * Messages reach a gateway on two *paths* from each node: the cluster bus, and the pushes of its mirror there. After a
 * stall, it reads them in any order. So when node X stops waiting for its confirmation, all nodes put a *barrier* into
 * their paths to it. The barrier names X and the number of X's latest message. The gateway queues what follows a
 * barrier until both paths from X have passed that number.
 *
 * Each barrier also has the number of its sender's latest message, which is the *mark* that its path has passed. A
 * barrier only names messages that were sent before it, so barriers cannot wait for each other in a cycle. */
#include "server/gateway/classes/inner.h"

#include <stdio.h>

#include "cluster/contact.h"
#include "common/log.h"
#include "common/memory/alloc.h"
#include "common/protocol.h"
#include "server/base/options.h"
#include "server/drivers/cluster/cluster.h"

enum { QUEUED_BYTES_MAX = 64 << 20 };

/* ---- sending ---- */

void barrier_send(struct gateway_classes *all, const char *gateway, struct bytes awaited_node, uint64_t number)
{
    struct buf values = BUF_INIT(BUF_UNLIMITED);
    token_put(&values, ':', (int64_t)all->messages);
    token_put_bulk(&values, awaited_node);
    token_put(&values, ':', (int64_t)number);
    mirror_sessions_push_barrier(all->node, gateway, buf_bytes(&values));
    cluster_driver_send_barrier(node_cluster(all->node), gateway, buf_bytes(&values));
    buf_done(&values);
}

static void cover(struct gateway_classes *all, const char *gateway)
{
    const char *myself = cluster_myid(classes_cluster(all->node));
    char names[2 * NODE_ID_SIZE];
    (void)snprintf(names, sizeof(names), "%s%s", gateway, myself);
    barrier_send(all, gateway, bytes_of_str(myself), all->messages);
    struct cluster_node_view v;
    for (size_t i = 0; classes_view_at(all->node, i, &v); i++)
        if (!(v.flags & CLUSTER_NODE_MYSELF) && classes_is_reachable(&v) && strcmp(v.name, gateway) != 0)
            mirrors_send(all, v.name, mirror_op(MIRROR_BARRIER, all->messages), bytes_of_str(names));
    all->last_barrier = all->changes;
}

bool barriers_cover_late(struct gateway_classes *all, uint64_t change)
{
    bool any = false;
    struct cluster_node_view v;
    for (size_t i = 0; classes_view_at(all->node, i, &v); i++) {
        if ((v.flags & CLUSTER_NODE_MYSELF) || (classes_is_reachable(&v) && mirror_has_confirmed(all, v.name, change)))
            continue;
        if (!mirror_sessions_subscribe(all->node, v.name))
            continue;
        cover(all, v.name);
        any = true;
    }
    return any;
}

/* ---- receiving ---- */

enum arrival_kind { ARRIVAL_MARK, ARRIVAL_PUSH, ARRIVAL_MESSAGE, ARRIVAL_LATE_MESSAGE, ARRIVAL_SHARD_MESSAGE };

struct arrival {
    struct list_node in_path;
    enum arrival_kind kind;
    struct bytes channel, text; /* Only the messages of the bus have a channel. */
    char data[];
};

/* It exists while its oldest arrival is a barrier that has to wait. */
struct blocked_path {
    struct list_node in_all;
    char node[NODE_ID_SIZE];
    enum message_path path;
    struct list arrivals;
    usec_t since; /* classes_running_us */
};

struct barrier {
    uint64_t mark, number; /* A plain mark has the number 0. */
    char node[NODE_ID_SIZE];
};

static struct barrier barrier_parse(struct bytes values)
{
    struct barrier b = { .mark = values.n ? (uint64_t)token_take(&values).n : 0 };
    if (values.n) {
        struct bytes node = token_take(&values).text;
        (void)snprintf(b.node, sizeof(b.node), "%.*s", (int)node.n, node.p);
    }
    b.number = values.n ? (uint64_t)token_take(&values).n : 0;
    return b;
}

/* Returns false if it is a barrier that has to wait. */
static bool deliver(struct gateway_classes *all, const char *node, enum message_path path, const struct arrival *a)
{
    if (a->kind == ARRIVAL_MARK) {
        struct barrier b = barrier_parse(a->text);
        mirror_take_mark(all, node, path, b.mark);
        return !mirror_awaits_mark(all, b.node, PATH_MIRROR, b.number) &&
               !mirror_awaits_mark(all, b.node, PATH_BUS, b.number);
    }
    if (a->kind == ARRIVAL_PUSH)
        mirrors_relay(all, a->text);
    else
        pubsub_relay(node_pubsub(all->node), a->channel, a->text, a->kind == ARRIVAL_SHARD_MESSAGE,
                     a->kind == ARRIVAL_LATE_MESSAGE);
    return true;
}

static size_t arrival_size(const struct arrival *a)
{
    return sizeof(*a) + a->channel.n + a->text.n;
}

static struct arrival *oldest(const struct blocked_path *p)
{
    return (struct arrival *)list_first(&p->arrivals);
}

static void drop_oldest(struct gateway_classes *all, struct blocked_path *p)
{
    struct arrival *a = oldest(p);
    all->queued_bytes -= arrival_size(a);
    list_remove(&a->in_path);
    mem_free(a);
    p->since = classes_running_us(all);
}

/* Returns whether the path has advanced. With `force`, its barriers are ignored. It is freed when it is empty. */
static bool advance(struct gateway_classes *all, struct blocked_path *p, bool force)
{
    bool has_advanced = false;
    for (; oldest(p) && (deliver(all, p->node, p->path, oldest(p)) || force); has_advanced = true)
        drop_oldest(all, p);
    if (!oldest(p)) {
        list_remove(&p->in_all);
        mem_free(p);
    }
    return has_advanced;
}

static void advance_all(struct gateway_classes *all, bool force)
{
    for (bool again = true; again;) {
        again = false;
        LIST_EACH_SAFE(&all->blocked_paths, at)
            again |= advance(all, LIST_ITEM(at, struct blocked_path, in_all), force);
    }
    mirror_sessions_received(all);
}

void barriers_release(struct gateway_classes *all)
{
    advance_all(all, true);
}

static struct blocked_path *find(const struct gateway_classes *all, const char *node, enum message_path path)
{
    LIST_EACH(&all->blocked_paths, at) {
        struct blocked_path *p = LIST_ITEM(at, struct blocked_path, in_all);
        if (p->path == path && strcmp(p->node, node) == 0)
            return p;
    }
    return NULL;
}

bool barriers_hold_messages(const struct gateway_classes *all, const char *node)
{
    return find(all, node, PATH_BUS) || find(all, node, PATH_MIRROR);
}

static struct blocked_path *block(struct gateway_classes *all, const char *node, enum message_path path)
{
    struct blocked_path *p = mem_alloc(sizeof(*p));
    *p = (struct blocked_path){ .path = path, .since = classes_running_us(all) };
    (void)snprintf(p->node, sizeof(p->node), "%s", node);
    list_init(&p->arrivals);
    list_push_back(&all->blocked_paths, &p->in_all);
    return p;
}

static void enqueue(struct gateway_classes *all, struct blocked_path *p, const struct arrival *a)
{
    struct arrival *copy = memcpy(mem_alloc(arrival_size(a)), a, sizeof(*a));
    copy->channel.p = memcpy(copy->data, a->channel.p, a->channel.n);
    copy->text.p = memcpy(copy->data + a->channel.n, a->text.p, a->text.n);
    list_push_back(&p->arrivals, &copy->in_path);
    all->queued_bytes += arrival_size(a);
}

static void arrive(struct gateway_classes *all, const char *node, enum message_path path, const struct arrival *a)
{
    struct blocked_path *p = find(all, node, path);
    if (p || !deliver(all, node, path, a))
        enqueue(all, p ? p : block(all, node, path), a);
    if (all->queued_bytes > QUEUED_BYTES_MAX) {
        log_notice("Disconnecting the gateway's subscribers, because over %d MB of messages wait for earlier ones",
                   QUEUED_BYTES_MAX >> 20);
        gateway_disconnect_subscribers(all->node, true);
        barriers_release(all);
    } else if (!p && a->kind == ARRIVAL_MARK) {
        advance_all(all, false);
    }
}

void barriers_take_push(struct gateway_classes *all, const char *node, struct bytes push)
{
    arrive(all, node, PATH_MIRROR, &(struct arrival){ .kind = ARRIVAL_PUSH, .channel = BYTES(""), .text = push });
}

void barriers_take_mark(struct gateway_classes *all, const char *node, struct bytes values)
{
    arrive(all, node, PATH_MIRROR, &(struct arrival){ .kind = ARRIVAL_MARK, .channel = BYTES(""), .text = values });
}

/* Other servers and Ouro 0.6.0 let their clients publish on the channel of barriers. */
static bool is_barrier(const struct gateway_classes *all, const struct cluster_action *action)
{
    return cluster_barrier_receiver(action->publish.channel) &&
           classes_view(all->node, cluster_message_sender(action)).protocol > PROTOCOL_0_6;
}

void barriers_take_message(struct gateway_classes *all, const struct cluster_action *action)
{
    struct arrival a = { .channel = action->publish.channel, .text = action->publish.message };
    if (action->publish.sharded)
        a.kind = is_barrier(all, action) ? ARRIVAL_MARK : ARRIVAL_SHARD_MESSAGE;
    else
        a.kind = action->publish.is_late ? ARRIVAL_LATE_MESSAGE : ARRIVAL_MESSAGE;
    arrive(all, cluster_message_sender(action), PATH_BUS, &a);
}

/* A barrier waits in vain if a mark was lost with its link. Lost messages of the bus are left to gaps.c. */
static void give_up(struct gateway_classes *all, const struct blocked_path *p)
{
    struct barrier b = barrier_parse(oldest(p)->text);
    if (mirror_awaits_mark(all, b.node, PATH_MIRROR, b.number))
        subscriptions_report_gap(all, b.node, ALL_CHANGES);
}

void barriers_tick(struct gateway_classes *all)
{
    if (list_empty(&all->blocked_paths))
        return;
    advance_all(all, false); /* A mirror that has ended is no longer waited for. */
    bool is_overdue = false;
    LIST_EACH(&all->blocked_paths, at)
        is_overdue |= classes_running_us(all) - LIST_ITEM(at, struct blocked_path, in_all)->since >
                      node_options(all->node)->cluster.node_timeout * 1000;
    if (!is_overdue)
        return;
    LIST_EACH(&all->blocked_paths, at)
        give_up(all, LIST_ITEM(at, struct blocked_path, in_all));
    barriers_release(all);
}

void barriers_free(struct gateway_classes *all)
{
    LIST_EACH_SAFE(&all->blocked_paths, at) {
        struct blocked_path *p = LIST_ITEM(at, struct blocked_path, in_all);
        while (oldest(p))
            drop_oldest(all, p);
        mem_free(p);
    }
}
