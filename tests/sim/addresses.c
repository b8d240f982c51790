/* See addresses.h. */
#include "tests/sim/addresses.h"

#include <stdio.h>

#include "cluster/wire.h"
#include "common/memory/alloc.h"
#include "tests/sim/play.h"

#define STRANGER_ID "5555555555555555555555555555555555555555"

/* Addresses change only in runs with at most IPS / 2 nodes. */
enum { IPS = 20, TEXT = 24, FREE = -1, STRANGER = -2 };
enum naming { LOOPBACK, NO_NAMES, NAME_AS_IP, NAME_AS_HOSTNAME };

struct addresses {
    struct play *p;
    enum naming naming;
    char ips[IPS][TEXT], names[CREW_MAX][TEXT];
    int holder[IPS];        /* a node, FREE or STRANGER */
    msec_t held_from[IPS];  /* when the stranger begins to listen */
    int ip_of[CREW_MAX];    /* its current or last one */
    int stale_ip[CREW_MAX]; /* what its name resolves to until stale_until */
    msec_t stale_until[CREW_MAX];
    bool released[CREW_MAX]; /* it is down, and may return anywhere */
    struct node *stranger;
    int stranger_hosts[2], nowhere;
};

/* ---- the stranger's cluster bus ---- */

static void answer_as_stranger(void *self, uint64_t end, int from)
{
    static const uint8_t no_slots[WIRE_SLOTS];
    struct frame f = { .type = WIRE_PONG, .sender = STRANGER_ID, .slots = no_slots, .flags = CLUSTER_NODE_MASTER };
    char bytes[WIRE_HEADER];
    wire_encode(&f, bytes);
    world_send(((struct addresses *)self)->p->w, end, bytes_of(bytes, sizeof(bytes)));
}

static void ignore(void *self) {}
static void ignore_end(void *self, uint64_t end) {}
static void ignore_bytes(void *self, uint64_t end, struct bytes bytes) {}

static const struct host_ops stranger_ops = {
    .booted = ignore,
    .crashed = ignore,
    .accepted = answer_as_stranger,
    .bytes = ignore_bytes,
    .down = ignore_end,
};

/* ---- setup ---- */

struct addresses *addresses_new(struct play *p)
{
    struct addresses *a = mem_zalloc(sizeof(*a));
    struct prng dice = *world_prng(p->w);
    uint64_t mixed = prng_u64(&dice), naming = prng_split(&mixed) % 12;
    a->p = p;
    bool stays = p->crew->like_valkey || p->crew->hosts[0] || p->trial;
    a->naming = naming > NAME_AS_HOSTNAME || stays ? LOOPBACK : (enum naming)naming;
    for (int i = 0; i < IPS; i++) {
        (void)snprintf(a->ips[i], TEXT, "10.0.0.%d", i);
        a->holder[i] = i < p->crew->n ? i : FREE;
    }
    for (int i = 0; i < CREW_MAX; i++) {
        (void)snprintf(a->names[i], TEXT, "node%d", i);
        a->ip_of[i] = i;
    }
    return a;
}

void addresses_start(struct addresses *a)
{
    struct world *w = a->p->w;
    if (a->naming == LOOPBACK)
        return;
    a->stranger = node_new(w, a->p->checks, "new", &a->p->config);
    a->stranger_hosts[ADDRESS_CLIENTS] = node_host(a->stranger);
    a->stranger_hosts[ADDRESS_BUS] = world_host(w, "new.bus", &stranger_ops, a);
    a->nowhere = world_host(w, "nowhere", &stranger_ops, a);
    for (int i = 0; i < 2; i++)
        world_boot(w, a->stranger_hosts[i]);
    node_in_cluster(a->stranger, (struct node_cluster_state){ .id = BYTES(STRANGER_ID) });
    node_start(a->stranger);
    bool is_silent = world_chance(w, 50); /* otherwise an unused address refuses connections */
    for (int host = 0; host < HOSTS_MAX && is_silent; host++)
        world_path(w, host, a->nowhere)->dropping_until = INT32_MAX;
}

void addresses_free(struct addresses *a)
{
    if (a->stranger)
        node_free(a->stranger);
    mem_free(a);
}

/* ---- lookups ---- */

const char *addresses_ip(const struct addresses *a, int node)
{
    const char *host = a->p->crew->hosts[node];
    return host ? host : a->naming == LOOPBACK ? "127.0.0.1" : a->ips[a->ip_of[node]];
}

const char *addresses_announced(const struct addresses *a, int node)
{
    return a->naming == LOOPBACK ? addresses_ip(a, node) : a->naming == NAME_AS_IP ? a->names[node] : "";
}

const char *addresses_hostname(const struct addresses *a, int node)
{
    return a->naming == NAME_AS_HOSTNAME ? a->names[node] : "";
}

int addresses_nowhere(const struct addresses *a)
{
    return a->nowhere;
}

static int resolve(const struct addresses *a, struct bytes host)
{
    for (int i = 0; i < IPS; i++) {
        if (bytes_is(host, a->ips[i]))
            return i;
        if (i < a->p->crew->n && bytes_is(host, a->names[i]))
            return world_now(a->p->w) < a->stale_until[i] ? a->stale_ip[i] : a->ip_of[i];
    }
    world_fail(a->p->w, "bad-address", "a node connects to '%.*s'", (int)host.n, host.p);
}

struct destination addresses_route(const struct addresses *a, struct bytes host, int port, enum address_port which)
{
    int node = port % 10000 - BUS_NODE_PORT;
    if (a->naming == LOOPBACK)
        return (struct destination){ a->p->members[node].hosts[which], node, addresses_ip(a, node) };
    int ip = resolve(a, host);
    node = port ? a->holder[ip] : FREE;
    if (node == STRANGER && world_now(a->p->w) >= a->held_from[ip])
        return (struct destination){ a->stranger_hosts[which], -1, a->ips[ip] };
    for (int i = 0; i < a->p->n && node == STRANGER; i++)
        node = a->released[i] && a->ip_of[i] == ip ? i : node;
    if (node < 0)
        return (struct destination){ a->nowhere, -1, a->ips[ip] };
    return (struct destination){ a->p->members[node].hosts[which], node, a->ips[ip] };
}

/* ---- faults ---- */

/* Without names, a node that has moved must find one that has not. Two stay, because one of them may be dead. */
static bool may_move(const struct addresses *a, int node)
{
    return a->naming != LOOPBACK && (a->naming != NO_NAMES || (node != 1 && node != 2));
}

void addresses_crashed(struct addresses *a, int node)
{
    struct world *w = a->p->w;
    a->released[node] = may_move(a, node) && world_chance(w, 80);
    if (!a->released[node] || world_chance(w, 50))
        return;
    int ip = a->ip_of[node];
    msec_t delay = (msec_t)world_between(w, 0, world_chance(w, 60) ? 100 : 2 * (uint64_t)a->p->timeout);
    a->holder[ip] = STRANGER;
    a->held_from[ip] = world_now(w) + delay;
    world_trace(w, -1, "FAULT: a new server takes %s from %d in %lld ms", a->ips[ip], node, (long long)delay);
}

/* Connections that are under way must not arrive at a server that has left their address. */
static void disconnect(struct addresses *a, const int hosts[2])
{
    for (int i = 0; i < a->p->n; i++)
        for (int which = 0; which < 2; which++)
            world_reset(a->p->w, hosts[which], a->p->members[i].hosts[which]);
}

/* The low addresses are those that nodes have had before. */
static int pick_ip(struct addresses *a)
{
    uint64_t last = world_chance(a->p->w, 60) ? (uint64_t)a->p->n : IPS - 1;
    for (;;) {
        int ip = (int)world_between(a->p->w, 0, last);
        if (a->holder[ip] < 0 || a->released[a->holder[ip]])
            return ip;
    }
}

void addresses_booting(struct addresses *a, int node)
{
    struct play *p = a->p;
    if (!a->released[node])
        return;
    int old = a->ip_of[node], ip = pick_ip(a);
    if (a->holder[ip] == STRANGER)
        disconnect(a, a->stranger_hosts);
    if (a->holder[old] == node)
        a->holder[old] = FREE;
    a->holder[ip] = node;
    a->ip_of[node] = ip;
    a->released[node] = false;
    disconnect(a, p->members[node].hosts);
    msec_t stale_ms = world_chance(p->w, 30) ? (msec_t)world_between(p->w, 0, 2 * (uint64_t)p->timeout) : 0;
    a->stale_ip[node] = old;
    a->stale_until[node] = world_now(p->w) + stale_ms;
    world_trace(p->w, -1, "FAULT: %d moves from %s to %s; its name '%s%s' follows in %lld ms", node, a->ips[old],
                a->ips[ip], addresses_announced(a, node), addresses_hostname(a, node), (long long)stale_ms);
    if (a->naming == NAME_AS_IP) /* until the name follows, no node can connect to it */
        nemesis_note_noise(p, a->stale_until[node]);
}

const char *addresses_problem(const struct addresses *a)
{
    const struct crew *crew = a->p->crew;
    for (int i = 0; i < crew->n && a->naming != LOOPBACK; i++) {
        const struct cluster *c = bus_node_machine(crew->nodes[i]);
        for (int k = 0; c && k < crew->n; k++) {
            struct cluster_node_view v;
            cluster_view(c, cluster_find(c, bytes_of_str(bus_node_name(crew->nodes[k]))), &v);
            const char *host = a->naming == NAME_AS_IP ? a->names[k] : addresses_ip(a, k);
            if (bus_node_machine(crew->nodes[k]) && strcmp(v.ip, host) != 0)
                return i == k ? "a node does not know its own address" : "a node has an outdated address";
        }
    }
    return NULL;
}
