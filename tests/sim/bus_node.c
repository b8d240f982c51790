/* See bus_node.h. The driver is what server/drivers/cluster.c and bus.c are in the server. */
#include "tests/sim/bus_node.h"

#include <stdio.h>

#include "common/alloc.h"
#include "common/assert.h"
#include "server/drivers/cluster_repl.h"

enum { PORT = 7000, BUS_PORT = 17000, LINKS_MAX = 2048, POLL_MS = 5, MEASURE_MS = 1000, SILENCE_MS = 50 };
#define WALL_START  INT64_C(1700000000000)

enum tag { TAG_DEADLINE = 1, TAG_POLL, TAG_MEASURE };

struct link {
    uint64_t end; /* 0 = free */
    cluster_link_id id;
    bool up;
    int to;       /* number of the node that we called; -1: it called us */
    struct buf in;
};

struct bus_node {
    struct crew *crew;
    struct world *w;
    int i, host;
    char host_name[16], data_name[16];
    struct node *data;
    struct cluster *machine; /* NULL while down */
    struct cluster_actions actions;
    struct buf disk;
    struct link links[LINKS_MAX];
    uint32_t accepted;
    msec_t armed, stepped_at, stalled_until;
    struct cluster_repl_memory repl;
    enum cluster_pause pause;
    msec_t pause_until;
};

static void step(struct bus_node *b, struct cluster_event *e);

/* ---- names ---- */

static void name_of(int i, char name[CLUSTER_NAME + 1])
{
    uint64_t s = (uint64_t)i + 1;
    snprintf(name, CLUSTER_NAME + 1, "%016llx%024d", (unsigned long long)prng_split(&s), i);
}

static struct bus_node *node_at(const struct crew *crew, int port)
{
    int i = port % 10000 - PORT;
    return i >= 0 && i < crew->n ? crew->nodes[i] : NULL;
}

/* ---- links ---- */

static struct link *link_by_end(struct bus_node *b, uint64_t end)
{
    for (int i = 0; i < LINKS_MAX; i++)
        if (b->links[i].end == end)
            return &b->links[i];
    return NULL;
}

static struct link *link_by_id(struct bus_node *b, cluster_link_id id)
{
    for (int i = 0; i < LINKS_MAX; i++)
        if (b->links[i].end && b->links[i].id == id)
            return &b->links[i];
    return NULL;
}

static struct link *link_add(struct bus_node *b, uint64_t end, cluster_link_id id, int to)
{
    struct link *l = link_by_end(b, 0);
    ASSERT(l);
    *l = (struct link){ .end = end, .id = id, .to = to, .in = BUF_INIT(BUF_UNLIMITED) };
    return l;
}

static void link_forget(struct link *l)
{
    buf_done(&l->in);
    *l = (struct link){ 0 };
}

static void tell_link(struct bus_node *b, cluster_link_id id, enum cluster_event_kind kind, enum cluster_down why)
{
    struct cluster_event e = { .kind = kind };
    e.link.id = id;
    e.link.reason = why;
    e.link.peer_ip = e.link.local_ip = "127.0.0.1";
    step(b, &e);
}

static void on_accepted(void *self, uint64_t end, int from)
{
    struct bus_node *b = self;
    (void)from;
    b->accepted = (b->accepted + 1) & ~CLUSTER_LINK_ACCEPTED;
    struct link *l = link_add(b, end, b->accepted | CLUSTER_LINK_ACCEPTED, -1);
    l->up = true;
    tell_link(b, l->id, CLUSTER_LINK_UP, 0);
}

static void on_up(void *self, uint64_t end)
{
    struct bus_node *b = self;
    struct link *l = link_by_end(b, end);
    if (!l)
        return;
    l->up = true;
    tell_link(b, l->id, CLUSTER_LINK_UP, 0);
}

static void on_bytes(void *self, uint64_t end, struct bytes bytes)
{
    struct bus_node *b = self;
    struct link *l = link_by_end(b, end);
    if (!l)
        return;
    buf_append(&l->in, bytes);
    while ((l = link_by_end(b, end))) { /* a frame may close it */
        int64_t n = cluster_frame_size(b->machine, l->id, buf_bytes(&l->in));
        if (n < 0)
            world_fail(b->w, "%s was sent what is no frame", b->host_name);
        if (n == 0 || l->in.n < (size_t)n)
            return;
        struct buf frame = BUF_INIT(BUF_UNLIMITED);
        buf_append(&frame, bytes_of(l->in.p, (size_t)n));
        buf_consume(&l->in, (size_t)n);
        struct cluster_event e = { .kind = CLUSTER_PACKET, .packet = { l->id, buf_bytes(&frame) } };
        step(b, &e);
        buf_done(&frame);
    }
}

static void on_sent(void *self, uint64_t end, size_t queued)
{
    (void)self;
    (void)end;
    (void)queued;
}

static void on_down(void *self, uint64_t end)
{
    struct bus_node *b = self;
    struct link *l = link_by_end(b, end);
    if (!l)
        return;
    enum cluster_down why = l->up ? CLUSTER_DOWN_RESET : CLUSTER_DOWN_REFUSED;
    cluster_link_id id = l->id;
    link_forget(l);
    tell_link(b, id, CLUSTER_LINK_DOWN, why);
}

/* ---- actions ---- */

static void follow(struct bus_node *b, const struct bus_node *master)
{
    node_follow(b->data, master ? node_host(master->data) : -1);
}

static void drop_keys(struct bus_node *b, const uint8_t *slots)
{
    for (int k = 0; k < b->crew->masters; k++)
        if (cluster_serves(slots, bus_node_key_slot(b->crew, k)) && node_key(b->data, k))
            (void)node_put(b->data, k, 0);
}

static void act_on(struct bus_node *b, const struct cluster_action *a)
{
    struct bus_node *other;
    struct link *l;
    switch (a->kind) {
    case CLUSTER_CONNECT:
        other = node_at(b->crew, a->connect.port);
        ASSERT(other);
        (void)link_add(b, world_connect(b->w, b->host, other->host), a->connect.id, other->i);
        break;
    case CLUSTER_CLOSE:
        if ((l = link_by_id(b, a->close.id))) {
            world_close_sent(b->w, l->end);
            link_forget(l);
        }
        break;
    case CLUSTER_SEND:
        if ((l = link_by_id(b, a->send.id)))
            world_send(b->w, l->end, a->send.bytes);
        break;
    case CLUSTER_SAVE:
        buf_clear(&b->disk);
        buf_append(&b->disk, a->save.bytes);
        break;
    case CLUSTER_BECOME_MASTER: follow(b, NULL); break;
    case CLUSTER_FOLLOW: follow(b, node_at(b->crew, a->follow.port)); break;
    case CLUSTER_PAUSE:
        b->pause = a->pause.what;
        b->pause_until = a->pause.until;
        break;
    case CLUSTER_DROP_SLOT_KEYS: drop_keys(b, a->drop.slots); break;
    case CLUSTER_TRACE: world_trace(b->w, b->host, "%s", a->trace.text); break;
    default: break; /* no clients that wait */
    }
}

static msec_t now_of(const struct bus_node *b)
{
    return node_now(b->data);
}

static bool paused(const struct bus_node *b)
{
    return b->pause != CLUSTER_PAUSE_NOTHING && b->pause_until > now_of(b);
}

static void arm(struct bus_node *b)
{
    msec_t at = cluster_deadline(b->machine) - now_of(b) + world_now(b->w);
    if (b->armed > world_now(b->w) && b->armed <= at)
        return;
    b->armed = at > world_now(b->w) ? at : world_now(b->w) + 1;
    world_timer(b->w, b->host, b->armed, TAG_DEADLINE);
}

static void step(struct bus_node *b, struct cluster_event *e)
{
    e->now = b->stepped_at = now_of(b);
    e->wall = WALL_START + world_now(b->w);
    e->repl = cluster_repl_update(&b->repl, b->machine, node_repl(b->data), node_keys(b->data), e->now);
    cluster_actions_clear(&b->actions);
    cluster_step(b->machine, e, &b->actions);
    for (size_t i = 0; i < b->actions.n; i++)
        act_on(b, &b->actions.v[i]);
    node_in_cluster(b->data, paused(b), cluster_holds_back(b->machine), cluster_refuses_resync(b->machine));
    arm(b);
}

static void tick(struct bus_node *b)
{
    struct cluster_event e = { .kind = CLUSTER_TICK };
    step(b, &e);
}

static void poll_replication(struct bus_node *b)
{
    if (cluster_repl_changed(&b->repl, b->machine, node_repl(b->data))) {
        struct cluster_event e = { .kind = CLUSTER_REPL };
        step(b, &e);
    }
    world_timer(b->w, b->host, world_now(b->w) + POLL_MS, TAG_POLL);
}

/* Its load, by which the others know it: see bus_node_knows_loads. */
static void measure(struct bus_node *b)
{
    struct cluster_figures f = { .clients = (uint32_t)b->i, .replica_lag_ms = -1, .heaviest_slot = b->i };
    struct cluster_event e = { .kind = CLUSTER_MEASURED, .figures = &f };
    step(b, &e);
    world_timer(b->w, b->host, world_now(b->w) + MEASURE_MS, TAG_MEASURE);
}

static void on_timer(void *self, uint64_t tag)
{
    struct bus_node *b = self;
    if (tag == TAG_POLL)
        poll_replication(b);
    else if (tag == TAG_MEASURE)
        measure(b);
    else
        tick(b);
}

/* ---- life ---- */

static void on_booted(void *self)
{
    struct bus_node *b = self;
    struct cluster_config config = {
        .announce_ip = "127.0.0.1",
        .port = (uint16_t)(PORT + b->i),
        .bus_port = (uint16_t)(BUS_PORT + b->i),
        .node_timeout_ms = b->crew->node_timeout,
        .ping_interval_ms = 1000,
        .repl_ping_period_ms = 10000,
        .replica_validity_factor = 10,
        .migration_barrier = 1,
        .require_full_coverage = true,
    };
    const char *error = NULL;
    b->machine = cluster_new(&config, prng_u64(world_prng(b->w)));
    if (!cluster_load(b->machine, buf_bytes(&b->disk), now_of(b), WALL_START + world_now(b->w), &error))
        world_fail(b->w, "%s: nodes.conf: %s", b->host_name, error);
    b->armed = -1;
    b->pause = CLUSTER_PAUSE_NOTHING;
    b->repl = (struct cluster_repl_memory){ 0 };
    struct cluster_event e = { .kind = CLUSTER_LOADED };
    step(b, &e);
    world_timer(b->w, b->host, world_now(b->w) + POLL_MS, TAG_POLL);
    world_timer(b->w, b->host, world_now(b->w) + MEASURE_MS, TAG_MEASURE);
}

static void on_crashed(void *self)
{
    struct bus_node *b = self;
    cluster_free(b->machine);
    b->machine = NULL;
    for (int i = 0; i < LINKS_MAX; i++)
        if (b->links[i].end)
            link_forget(&b->links[i]);
}

static const struct host_ops ops = {
    .booted = on_booted,
    .crashed = on_crashed,
    .accepted = on_accepted,
    .up = on_up,
    .bytes = on_bytes,
    .sent = on_sent,
    .down = on_down,
    .timer = on_timer,
};

/* nodes.conf of a cluster that was formed before. */
static void write_disk(struct bus_node *b)
{
    int masters = b->crew->masters;
    for (int k = 0; k < b->crew->n; k++) {
        char name[CLUSTER_NAME + 1], master[CLUSTER_NAME + 1];
        name_of(k, name);
        name_of(k % masters, master);
        (void)buf_printf(&b->disk, "%s 127.0.0.1:%d@%d,,tls-port=0,shard-id=%s %s%s %s 0 0 %d connected", name,
                         PORT + k, BUS_PORT + k, master, k == b->i ? "myself," : "", k < masters ? "master" : "slave",
                         k < masters ? "-" : master, k % masters + 1);
        if (k < masters)
            (void)buf_printf(&b->disk, " %d-%d", CLUSTER_SLOTS * k / masters, CLUSTER_SLOTS * (k + 1) / masters - 1);
        (void)buf_append_char(&b->disk, '\n');
    }
    (void)buf_printf(&b->disk, "vars currentEpoch %d lastVoteEpoch 0\n", masters);
}

struct bus_node *bus_node_new(struct crew *crew, int i, struct node *data)
{
    struct bus_node *b = mem_zalloc(sizeof(*b));
    b->crew = crew;
    b->w = crew->w;
    b->i = i;
    b->data = data;
    snprintf(b->host_name, sizeof(b->host_name), "%d.bus", i);
    buf_init(&b->disk, BUF_UNLIMITED);
    cluster_actions_init(&b->actions);
    b->host = world_host(b->w, b->host_name, &ops, b);
    crew->nodes[i] = b;
    write_disk(b);
    return b;
}

void bus_node_free(struct bus_node *b)
{
    on_crashed(b);
    cluster_actions_done(&b->actions);
    buf_done(&b->disk);
    node_free(b->data);
    mem_free(b);
}

void bus_node_boot(struct bus_node *b)
{
    b->stalled_until = 0;
    world_boot(b->w, node_host(b->data));
    world_boot(b->w, b->host);
}

void bus_node_crash(struct bus_node *b, bool silent)
{
    world_crash(b->w, b->host, silent);
    world_crash(b->w, node_host(b->data), silent);
}

void bus_node_stall(struct bus_node *b, msec_t ms)
{
    world_stall(b->w, b->host, ms);
    world_stall(b->w, node_host(b->data), ms);
    b->stalled_until = world_now(b->w) + ms;
}

void bus_node_cut(struct bus_node *b, bool cut)
{
    world_trace(b->w, b->host, cut ? "is cut off" : "is reachable");
    for (int i = 0; i < b->crew->n; i++) {
        const struct bus_node *o = b->crew->nodes[i];
        if (o == b)
            continue;
        world_path(b->w, b->host, o->host)->cut = world_path(b->w, o->host, b->host)->cut = cut;
        int mine = node_host(b->data), its = node_host(o->data);
        world_path(b->w, mine, its)->cut = world_path(b->w, its, mine)->cut = cut;
    }
}

/* ---- what is asked ---- */

struct node *bus_node_data(const struct bus_node *b)
{
    return b->data;
}

const struct cluster *bus_node_machine(const struct bus_node *b)
{
    return b->machine;
}

bool bus_node_runs(const struct bus_node *b)
{
    return b->machine && world_now(b->w) >= b->stalled_until;
}

static const struct cluster_node *owner_of(const struct bus_node *b, int shard)
{
    return cluster_owner(b->machine, (unsigned)(CLUSTER_SLOTS * shard / b->crew->masters));
}

int bus_node_shard(const struct bus_node *b)
{
    for (int s = 0; b->machine && s < b->crew->masters; s++)
        if (owner_of(b, s) == cluster_myself(b->machine))
            return s;
    return -1;
}

bool bus_node_knows_loads(const struct bus_node *b)
{
    for (int i = 0; i < b->crew->n; i++) {
        char name[CLUSTER_NAME + 1];
        name_of(i, name);
        const struct cluster_node *n = cluster_find(b->machine, bytes_of(name, CLUSTER_NAME));
        struct cluster_figures f;
        msec_t at = n ? cluster_figures(b->machine, n, &f) : 0;
        if (!at || now_of(b) - at > 3 * MEASURE_MS || f.clients != (uint32_t)i || f.heaviest_slot != i)
            return false;
    }
    return true;
}

uint64_t bus_node_epoch(const struct bus_node *b)
{
    struct cluster_node_view v;
    cluster_view(b->machine, cluster_myself(b->machine), &v);
    return v.slots ? v.config_epoch : 0;
}

bool bus_node_agrees(const struct bus_node *b)
{
    const struct bus_node *first = b->crew->nodes[0];
    for (int s = 0; s < b->crew->masters; s++) {
        struct cluster_node_view v, u;
        if (!owner_of(b, s) || !owner_of(first, s))
            return false;
        cluster_view(b->machine, owner_of(b, s), &v);
        cluster_view(first->machine, owner_of(first, s), &u);
        if (memcmp(v.name, u.name, CLUSTER_NAME) != 0 || bus_node_key_owner(b, s) != bus_node_key_owner(first, s))
            return false;
    }
    return cluster_ok(b->machine);
}

void bus_node_failover(struct bus_node *b, enum cluster_failover how)
{
    if (!bus_node_runs(b) || !cluster_is_replica(b->machine))
        return;
    world_trace(b->w, b->host, "CLUSTER FAILOVER %d", (int)how);
    struct cluster_event e = { .kind = CLUSTER_COMMAND };
    e.command = (struct cluster_command){ .kind = CLUSTER_FAILOVER, .failover = how };
    step(b, &e);
}

/* A turn begins: false when nobody answers, or the clients wait. */
static bool attends(struct bus_node *b)
{
    if (!bus_node_runs(b))
        return false;
    if (now_of(b) - b->stepped_at >= SILENCE_MS)
        tick(b);
    return !paused(b);
}

bool bus_node_write(struct bus_node *b, unsigned count)
{
    if (!attends(b))
        return false;
    int shard = bus_node_shard(b);
    unsigned slot = (unsigned)(CLUSTER_SLOTS * (shard < 0 ? 0 : shard) / b->crew->masters);
    if (shard < 0 || !cluster_serves(cluster_served(b->machine), slot))
        return false;
    return node_write(b->data, count, 20);
}

/* ---- keys that move ---- */

unsigned bus_node_key_slot(const struct crew *crew, int key)
{
    return (unsigned)(CLUSTER_SLOTS * (key + 1) / crew->masters - 1);
}

static int number_of(const struct bus_node *b, const struct cluster_node *n)
{
    struct cluster_node_view v;
    if (!n)
        return -1;
    cluster_view(b->machine, n, &v);
    return v.port - PORT;
}

int bus_node_key_owner(const struct bus_node *b, int key)
{
    return number_of(b, cluster_owner(b->machine, bus_node_key_slot(b->crew, key)));
}

enum bus_answer bus_node_count(struct bus_node *b, int key, bool asking, uint64_t *ret_value, int *ret_to)
{
    if (!attends(b))
        return BUS_REFUSED;
    struct cluster_query q = {
        .slot = (int)bus_node_key_slot(b->crew, key),
        .write = true,
        .asking = asking,
        .counted = true,
        .keys = 1,
        .missing = node_key(b->data, key) == 0,
    };
    struct cluster_redirect to;
    enum cluster_route answer = cluster_route(b->machine, &q, &to);
    if (answer == CLUSTER_ROUTE_SERVE) {
        *ret_value = node_key(b->data, key) + 1;
        return node_put(b->data, key, *ret_value) ? BUS_DONE : BUS_REFUSED;
    }
    if (answer != CLUSTER_ROUTE_MOVED && answer != CLUSTER_ROUTE_ASK)
        return BUS_REFUSED;
    *ret_to = number_of(b, to.node);
    return answer == CLUSTER_ROUTE_MOVED ? BUS_MOVED : BUS_ASK;
}

static bool command(struct bus_node *b, struct cluster_command c)
{
    struct cluster_event e = { .kind = CLUSTER_COMMAND, .command = c };
    step(b, &e);
    return !b->actions.reply.error;
}

bool bus_node_setslot(struct bus_node *b, enum cluster_command_kind kind, int key, const struct bus_node *other)
{
    if (!bus_node_runs(b))
        return false;
    char name[CLUSTER_NAME + 1] = "";
    if (other)
        name_of(other->i, name);
    return command(b, (struct cluster_command){
        .kind = kind,
        .slot = (int)bus_node_key_slot(b->crew, key),
        .name = bytes_of_str(name),
        .keys_in_slot = node_key(b->data, key) != 0,
    });
}

void bus_node_replicate(struct bus_node *b, const struct bus_node *master)
{
    char name[CLUSTER_NAME + 1];
    name_of(master->i, name);
    (void)command(b, (struct cluster_command){
        .kind = CLUSTER_REPLICATE, .name = bytes_of_str(name), .dataset_empty = true });
}

void bus_node_take_slot(struct bus_node *b, int key)
{
    int slot = (int)bus_node_key_slot(b->crew, key);
    struct cluster_range r = { slot, slot };
    (void)command(b, (struct cluster_command){ .kind = CLUSTER_DELSLOTS, .ranges = &r, .n_ranges = 1 });
    (void)command(b, (struct cluster_command){ .kind = CLUSTER_ADDSLOTS, .ranges = &r, .n_ranges = 1 });
    (void)command(b, (struct cluster_command){ .kind = CLUSTER_BUMPEPOCH });
}

bool bus_node_migrate(struct bus_node *b, struct bus_node *to, int key)
{
    uint64_t value = node_key(b->data, key);
    if (!value)
        return true;
    if (!attends(b) || !attends(to) || world_path(b->w, b->host, to->host)->cut)
        return false;
    struct cluster_query q = { .slot = (int)bus_node_key_slot(b->crew, key), .write = true, .asking = true,
                               .counted = true, .keys = 1 };
    struct cluster_redirect nowhere;
    if (cluster_route(to->machine, &q, &nowhere) != CLUSTER_ROUTE_SERVE) /* RESTORE-ASKING is refused */
        return false;
    return node_put(to->data, key, value) && node_put(b->data, key, 0);
}
