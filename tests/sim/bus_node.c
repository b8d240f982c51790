/* See bus_node.h. The driver is what server/drivers/cluster/cluster.c and bus.c are in the server. */
#include "tests/sim/bus_node.h"

#include <stdio.h>

#include "cluster/health.h"
#include "cluster/save_times.h"
#include "cluster/wire.h"
#include "common/memory/alloc.h"
#include "common/assert.h"
#include "server/drivers/cluster/cluster_repl.h"
#include "tests/sim/addresses.h"
#include "tests/sim/cluster_checks.h"
#include "tests/sim/map_checks.h"
#include "tests/sim/pubsub.h"
#include "tests/sim/migration_node.h"
#include "tests/sim/node_strong.h"
#include "tests/sim/rules.h"
#include "tests/sim/witness_disk.h"

enum { PORT = BUS_NODE_PORT, BUS_PORT = 17000, LINKS_MAX = 2048, MEASURE_MS = 1000, SILENCE_MS = 50 };

enum tag { TAG_DEADLINE = 1, TAG_REPLICATION, TAG_MEASURE, TAG_SAVED, TAG_QUESTIONS, TAG_BULK };

struct link {
    uint64_t end; /* 0 = free */
    cluster_link_id id;
    bool up;
    int peer; /* the number of the node at the other end, or -1 */
    const char *peer_ip;
    struct buf in;
    struct buf bulk; /* the frames that others may overtake, each behind its struct held */
};

struct held {
    cluster_link_id id;
    size_t size;
    bool is_bulk;
};

struct bus_node {
    struct crew *crew;
    struct world *w;
    int i, host;
    char host_name[16], name[CLUSTER_NAME + 1];
    struct migration_node *migrations; /* NULL in runs without atomic migrations */
    bool stepping;
    struct node *data;
    struct cluster *machine; /* NULL while down */
    struct cluster_actions actions;
    struct buf disk;    /* nodes.conf */
    struct buf durable; /* the version of it that survives a power failure */
    struct buf saving;  /* the version that is being written */
    bool saving_durable;
    bool lacks_save; /* The last one has failed. */
    msec_t save_took_ms; /* on a slow disk */
    struct buf unsent; /* the frames that wait for it, each behind its struct held */
    struct buf questions; /* struct cluster_event: for the witnesses */
    struct witness_disk witness;
    struct link links[LINKS_MAX];
    int links_n;    /* entries from here on are free */
    bool polls_bulk; /* A timer will call send_bulk. */
    bool told_soon; /* a timer will tell the machine how replication stands */
    msec_t changed_at; /* when that timer was set */
    unsigned spins; /* consecutive ticks after which the deadline was still due */
    uint32_t accepted;
    msec_t armed, stepped_at;
    struct cluster_repl_memory repl;
    enum cluster_pause pause;
    msec_t pause_until;
    enum bus_script script;
};

static void step(struct bus_node *b, struct cluster_event *e);
static void tell_loaded(struct bus_node *b);

/* ---- names ---- */

static void name_of(int i, char name[CLUSTER_NAME + 1])
{
    uint64_t s = (uint64_t)i + 1;
    snprintf(name, CLUSTER_NAME + 1, "%016llx%024d", (unsigned long long)prng_split(&s), i);
}

static int number_in(const char *name)
{
    return 10 * (name[CLUSTER_NAME - 2] - '0') + name[CLUSTER_NAME - 1] - '0';
}

/* ---- links ---- */

static struct link *link_by_end(struct bus_node *b, uint64_t end)
{
    for (int i = 0; i < b->links_n; i++)
        if (b->links[i].end == end)
            return &b->links[i];
    return NULL;
}

static struct link *link_by_id(struct bus_node *b, cluster_link_id id)
{
    for (int i = 0; i < b->links_n; i++)
        if (b->links[i].end && b->links[i].id == id)
            return &b->links[i];
    return NULL;
}

static struct link *link_add(struct bus_node *b, uint64_t end, cluster_link_id id, int peer)
{
    struct link *l = link_by_end(b, 0);
    if (!l) {
        ASSERT(b->links_n < LINKS_MAX);
        l = &b->links[b->links_n++];
    }
    *l = (struct link){ .end = end, .id = id, .peer = peer, .in = BUF_INIT(BUF_UNLIMITED),
                        .bulk = BUF_INIT(BUF_UNLIMITED) };
    return l;
}

static void link_forget(struct link *l)
{
    buf_done(&l->in);
    buf_done(&l->bulk);
    *l = (struct link){ 0 };
}

static void tell_link(struct bus_node *b, cluster_link_id id, enum cluster_event_kind kind, enum cluster_down why)
{
    struct cluster_event e = { .kind = kind };
    e.link.id = id;
    e.link.reason = why;
    e.link.peer_ip = kind == CLUSTER_LINK_UP ? link_by_id(b, id)->peer_ip : NULL;
    e.link.local_ip = addresses_ip(b->crew->addresses, b->i);
    step(b, &e);
}

static void on_accepted(void *self, uint64_t end, int from)
{
    struct bus_node *b = self;
    int peer = 0;
    while (b->crew->nodes[peer]->host != from)
        peer++;
    b->accepted = (b->accepted + 1) & ~CLUSTER_LINK_ACCEPTED;
    struct link *l = link_add(b, end, b->accepted | CLUSTER_LINK_ACCEPTED, peer);
    l->peer_ip = addresses_ip(b->crew->addresses, peer);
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
    if (!l->in.n && cluster_frame_size(b->machine, l->id, bytes) == (int64_t)bytes.n) { /* saves two copies */
        step(b, &(struct cluster_event){ .kind = CLUSTER_PACKET, .packet = { l->id, bytes } });
        return;
    }
    buf_append(&l->in, bytes);
    while ((l = link_by_end(b, end))) { /* a frame may close it */
        int64_t n = cluster_frame_size(b->machine, l->id, buf_bytes(&l->in));
        if (n < 0)
            world_fail(b->w, "protocol-error", "%s was sent bytes that are not a frame", b->host_name);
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

static struct node_route route_to_master(void *self, struct bytes host, int port)
{
    const struct crew *crew = ((struct bus_node *)self)->crew;
    return (struct node_route){ .wanted = node_host(crew->nodes[port - PORT]->data),
                                .reached = addresses_route(crew->addresses, host, port, ADDRESS_CLIENTS).host };
}

static void to_replication(struct bus_node *b, const struct cluster_action *a)
{
    struct repl_event e;
    if (!cluster_repl_event(a, &e))
        return;
    bool was_replica = node_master(b->data) >= 0;
    if (e.kind == REPL_FOLLOW)
        node_follow(b->data, e.follow.host.n ? node_host(b->crew->nodes[number_in(a->follow.name)]->data) : -1, &e);
    else
        node_tell_strong(b->data, &e);
    if (a->kind == CLUSTER_FOLLOW && was_replica && node_master(b->data) < 0)
        world_fail(b->w, "role-differs", "%s stops replicating, but is still a replica in the cluster", b->host_name);
}

/* Replication may be inside a step of this machine, so the question is given from a timer. */
static void on_question(void *self, const struct repl_action *a)
{
    struct bus_node *b = self;
    struct cluster_event e = cluster_repl_question(a);
    if (!b->questions.n)
        world_timer(b->w, b->host, world_now(b->w), TAG_QUESTIONS);
    buf_append(&b->questions, bytes_of(&e, sizeof(e)));
}

static void ask_witnesses(struct bus_node *b)
{
    struct cluster_event e;
    for (size_t at = 0; at < b->questions.n; at += sizeof(e)) {
        memcpy(&e, b->questions.p + at, sizeof(e));
        step(b, &e);
    }
    buf_clear(&b->questions);
}

/* The kernel writes some files back without a sync. */
static void write_file(struct bus_node *b, struct bytes text, bool durable)
{
    buf_clear(&b->disk);
    buf_append(&b->disk, text);
    if (!durable && !world_chance(b->w, 10))
        return;
    buf_clear(&b->durable);
    buf_append(&b->durable, text);
}

/* A save takes time, so that a fault can strike between a decision and its save. On a slow disk, it stalls the whole
 * process, as it does in the server. */
static void save(struct bus_node *b, const struct cluster_action *a)
{
    msec_t slow_ms = a->save.durable && !b->saving_durable ? b->crew->slow_disk_ms[b->i] : 0;
    if (slow_ms) {
        b->save_took_ms = (msec_t)world_between(b->w, (uint64_t)slow_ms / 2, (uint64_t)slow_ms);
        world_stall(b->w, node_host(b->data), b->save_took_ms);
        world_stall(b->w, b->host, b->save_took_ms);
    }
    if (!b->saving.n) {
        msec_t ms = (msec_t)world_between(b->w, 0, 4 + (uint64_t)b->crew->save_ms);
        world_timer(b->w, b->host, world_now(b->w) + ms, TAG_SAVED);
    }
    buf_clear(&b->saving);
    buf_append(&b->saving, a->save.bytes);
    b->saving_durable |= a->save.durable;
}

static void send_without_records(struct bus_node *b, uint64_t end, struct bytes frame)
{
    struct frame f;
    if (!wire_decode(frame, &f) || !f.ownership)
        return world_send(b->w, end, frame);
    f.ownership &= (uint8_t)~(WIRE_MAP_SEATS | WIRE_OUTDATED);
    char *older = mem_alloc(wire_size(&f));
    wire_encode(&f, older);
    world_send(b->w, end, bytes_of(older, wire_size(&f)));
    mem_free(older);
}

static void transmit(struct bus_node *b, const struct link *l, struct bytes frame)
{
    cluster_checks_sent(b->crew->checks, b->i, l->peer, frame);
    if (b->crew->keeps_no_records[b->i])
        send_without_records(b, l->end, frame);
    else
        world_send(b->w, l->end, frame);
}

static void hold(struct buf *queue, struct held h, struct bytes frame)
{
    buf_append(queue, bytes_of(&h, sizeof(h)));
    buf_append(queue, frame);
}

/* As for a peer without a second connection, bulk frames share the link, one window at a time. */
static void send_bulk(struct bus_node *b)
{
    enum { WINDOW = 4096, POLL_MS = 10 };
    bool has_more = false;
    for (struct link *l = b->links; l < b->links + b->links_n; l++) {
        while (l->bulk.n && world_queued(b->w, l->end) < WINDOW &&
               cluster_link_bulk(b->machine, l->id) != CLUSTER_BULK_UNKNOWN) {
            struct held h;
            memcpy(&h, l->bulk.p, sizeof(h));
            transmit(b, l, bytes_of(l->bulk.p + sizeof(h), h.size));
            buf_consume(&l->bulk, sizeof(h) + h.size);
        }
        has_more |= l->bulk.n > 0;
    }
    if (has_more && !b->polls_bulk)
        world_timer(b->w, b->host, world_now(b->w) + POLL_MS, TAG_BULK);
    b->polls_bulk |= has_more;
}

static void poll_bulk(struct bus_node *b)
{
    b->polls_bulk = false;
    send_bulk(b);
}

static void send_frame(struct bus_node *b, struct held h, struct bytes frame)
{
    struct link *l = link_by_id(b, h.id);
    if (l && b->saving.n) {
        hold(&b->unsent, h, frame);
    } else if (l && h.is_bulk) {
        hold(&l->bulk, h, frame);
        send_bulk(b);
    } else if (l) {
        transmit(b, l, frame);
    }
}

/* The frames that waited for the save are dropped. */
static void save_failed(struct bus_node *b)
{
    buf_clear(&b->saving);
    buf_clear(&b->unsent);
    b->saving_durable = false;
    b->lacks_save = true;
    step(b, &(struct cluster_event){ .kind = CLUSTER_SAVED, .saved.ok = false });
}

static void saved(struct bus_node *b)
{
    if (b->crew->saves_fail[b->i])
        return save_failed(b);
    b->lacks_save = false;
    write_file(b, buf_bytes(&b->saving), b->saving_durable);
    buf_clear(&b->saving);
    msec_t took_ms = b->saving_durable ? b->save_took_ms : 0;
    b->saving_durable = false;
    struct held h;
    for (size_t at = 0; at < b->unsent.n; at += sizeof(h) + h.size) {
        memcpy(&h, b->unsent.p + at, sizeof(h));
        send_frame(b, h, bytes_of(b->unsent.p + at + sizeof(h), h.size));
    }
    buf_clear(&b->unsent);
    step(b, &(struct cluster_event){ .kind = CLUSTER_SAVED, .saved = { true, took_ms } });
}

static void drop_keys(struct bus_node *b, const uint8_t *slots)
{
    for (int k = 0; k < b->crew->keys; k++) {
        if (!cluster_serves(slots, bus_node_key_slot(b->crew, k)) || !node_key(b->data, k))
            continue;
        if (b->migrations)
            node_apply(b->data, k, 0);
        else
            (void)node_put(b->data, k, 0);
    }
}

/* Node names are replaced by their numbers. */
static void trace(struct bus_node *b, const char *text)
{
    char line[512], name[CLUSTER_NAME + 1];
    rules_note(text);
    if (!world_tracing)
        return;
    snprintf(line, sizeof(line), "%s", text);
    for (int i = 0; i < b->crew->n; i++) {
        name_of(i, name);
        for (char *at; (at = strstr(line, name));) {
            int digits = i < 10 ? 1 : 2;
            memmove(at, at + CLUSTER_NAME - digits, strlen(at + CLUSTER_NAME - digits) + 1);
        }
    }
    world_trace(b->w, b->host, "%s", line);
}

static void act_on(struct bus_node *b, const struct cluster_action *a)
{
    struct destination to;
    struct link *l;
    int via;
    switch (a->kind) {
    case CLUSTER_CONNECT:
        to = addresses_route(b->crew->addresses, bytes_of_str(a->connect.ip), a->connect.port,
                             a->connect.is_check ? ADDRESS_CLIENTS : ADDRESS_BUS);
        via = a->connect.is_check ? node_host(b->data) : b->host; /* A check meets the faults of the client port. */
        link_add(b, world_connect_via(b->w, b->host, via, to.host), a->connect.id, to.node)->peer_ip = to.ip;
        if (a->connect.is_check && b->crew->exposes_checks)
            world_moment(b->w, b->host, -1);
        break;
    case CLUSTER_CLOSE:
        if ((l = link_by_id(b, a->close.id))) {
            world_close_sent(b->w, l->end);
            link_forget(l);
        }
        break;
    case CLUSTER_SEND:
        send_frame(b, (struct held){ a->send.id, a->send.bytes.n, a->send.is_bulk }, a->send.bytes);
        break;
    case CLUSTER_MIGRATE:
        migration_node_act(b->migrations, a->migration);
        break;
    case CLUSTER_SAVE:
        save(b, a);
        break;
    case CLUSTER_PAUSE:
        b->pause = a->pause.what;
        b->pause_until = a->pause.until;
        break;
    case CLUSTER_DROP_SLOT_KEYS:
        drop_keys(b, a->drop.slots);
        break;
    case CLUSTER_REFUSE_START:
        world_fail(b->w, "bad-config-file", "%s: nodes.conf: %s", b->host_name, a->error);
    case CLUSTER_PUBLISH:
        pubsub_deliver(b->crew->pubsub, b->i, a->publish.message);
        break;
    case CLUSTER_TRACE:
        trace(b, a->trace.text);
        break;
    default:
        to_replication(b, a); /* the remaining actions are for clients, which do not wait here */
        break;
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
    msec_t at = node_world_time(b->data, cluster_deadline(b->machine));
    if (b->armed > world_now(b->w) && b->armed <= at)
        return;
    b->armed = at > world_now(b->w) ? at : world_now(b->w) + 1;
    world_timer(b->w, b->host, b->armed, TAG_DEADLINE);
}

static void tell_replication(struct bus_node *b)
{
    node_in_cluster(b->data, (struct node_cluster_state){
                                 .id = bytes_of(cluster_myid(b->machine), CLUSTER_NAME),
                                 .paused_until = paused(b) ? node_world_time(b->data, b->pause_until) : 0,
                                 .holds_back = cluster_holds_back(b->machine),
                                 .is_down = !cluster_ok(b->machine),
                                 .below_floor = cluster_started_below_floor(b->machine),
                                 .handover_ms = save_times_handover_ms(b->machine),
                                 .save_ms = save_times_shared_ms(b->machine),
                             });
}

static void step(struct bus_node *b, struct cluster_event *e)
{
    ASSERT(!b->stepping);
    b->stepping = true;
    e->now = b->stepped_at = now_of(b);
    e->wall = node_wall(b->data);
    e->repl = cluster_repl_update(&b->repl, b->machine, node_repl(b->data), node_keys(b->data), e->now);
    e->repl.writes_pending = b->script != BUS_NO_SCRIPT;
    e->repl.script_is_overdue = b->script == BUS_SCRIPT_IS_OVERDUE;
    cluster_actions_clear(&b->actions);
    cluster_checks_step(b->crew->checks, b->i, b->machine, e, &b->actions);
    if (b->script != BUS_NO_SCRIPT && cluster_is_replica(b->machine))
        b->script = BUS_NO_SCRIPT;
    if (b->crew->pubsub)
        pubsub_step(b->crew->pubsub, b->i);
    tell_replication(b);
    for (size_t i = 0; i < b->actions.n; i++)
        act_on(b, &b->actions.v[i]);
    tell_replication(b); /* a pause may have begun or ended */
    arm(b);
    witness_disk_flush(&b->witness, b->w, cluster_witness(b->machine));
    b->stepping = false;
    map_checks_step(b->crew->map, b->i);
    if (b->migrations && !b->actions.reply.error) /* the caller has yet to read it */
        migration_node_settle(b->migrations);
}

struct cluster_reply bus_node_step(struct bus_node *b, struct cluster_event *e)
{
    step(b, e);
    return b->actions.reply;
}

static void tick(struct bus_node *b)
{
    struct cluster_event e = { .kind = CLUSTER_TICK };
    step(b, &e);
}

/* The turn of the other half may be inside a step of this one, so the event is given from a timer. */
static void on_turn(void *self, struct node *data, enum node_news news)
{
    struct bus_node *b = self;
    if (news == NODE_STARTED)
        return tell_loaded(b);
    if (b->machine && b->migrations && !b->stepping)
        migration_node_settle(b->migrations);
    if (!b->machine || b->told_soon || !cluster_repl_changed(&b->repl, b->machine, node_repl(data)))
        return;
    b->told_soon = true;
    b->changed_at = world_now(b->w);
    world_timer(b->w, b->host, world_now(b->w), TAG_REPLICATION);
}

void bus_node_replication_changed(struct bus_node *b)
{
    b->told_soon = false;
    step(b, &(struct cluster_event){ .kind = CLUSTER_REPL });
}

/* Its load, by which the others know it: see bus_node_knows_loads. */
static void measure(struct bus_node *b)
{
    struct cluster_figures f = { .clients = (uint32_t)b->i, .replica_lag_ms = -1, .heaviest_slot = b->i };
    enum node_disk_state disk = node_disk_state(b->data);
    if (disk == NODE_DISK_FULL && cluster_is_replica(b->machine))
        f.lacks_disk_space = true;
    else if (disk != NODE_DISK_WORKS)
        f.symptoms = SYMPTOM_DISK;
    struct cluster_event e = { .kind = CLUSTER_MEASURED, .figures = &f };
    step(b, &e);
    world_timer(b->w, b->host, world_now(b->w) + MEASURE_MS, TAG_MEASURE);
}

static void deadline_due(struct bus_node *b)
{
    enum { SPINS_MAX = 200 };
    if (now_of(b) >= cluster_deadline(b->machine))
        tick(b);
    arm(b);
    b->spins = cluster_deadline(b->machine) <= now_of(b) ? b->spins + 1 : 0;
    if (b->spins > SPINS_MAX)
        world_fail(b->w, "busy-loop", "the deadline of %s stays in the past, so its event loop spins", b->host_name);
}

static void on_timer(void *self, uint64_t tag)
{
    struct bus_node *b = self;
    if (tag == TAG_REPLICATION)
        bus_node_replication_changed(b);
    else if (tag == TAG_MEASURE)
        measure(b);
    else if (tag == TAG_SAVED)
        saved(b);
    else if (tag == TAG_QUESTIONS)
        ask_witnesses(b);
    else if (tag == TAG_BULK)
        poll_bulk(b);
    else if (tag >= MIGRATION_TIMER)
        migration_node_timer(b->migrations, tag);
    else if (b->armed <= world_now(b->w)) /* else an earlier timer has replaced this one */
        deadline_due(b);
}

/* ---- life ---- */

void bus_node_slots_with_keys(const struct bus_node *b, uint8_t *ret_bitmap)
{
    for (int k = 0; k < b->crew->keys; k++) {
        unsigned slot = bus_node_key_slot(b->crew, k);
        ret_bitmap[slot / 8] |= (uint8_t)((node_key(b->data, k) != 0) << slot % 8);
    }
}

/* The cells of the dataset count as keys in the first slot of the node's shard. */
static void tell_loaded(struct bus_node *b)
{
    uint8_t with_keys[CLUSTER_SLOTS / 8] = { 0 };
    uint64_t cells = node_keys(b->data);
    for (int k = 0; k < b->crew->keys; k++)
        cells -= node_key(b->data, k) != 0;
    bus_node_slots_with_keys(b, with_keys);
    int first = CLUSTER_SLOTS * crew_first_master(b->crew, b->i) / b->crew->masters;
    with_keys[first / 8] |= (uint8_t)((cells > 0) << first % 8);
    step(b, &(struct cluster_event){ .kind = CLUSTER_LOADED, .loaded = { with_keys } });
}

static struct cluster_config config_of(const struct bus_node *b)
{
    static const enum cluster_persistence persistences[] = {
        [NODE_NO_FILES] = CLUSTER_PERSISTENCE_NONE,
        [NODE_SNAPSHOTS] = CLUSTER_PERSISTENCE_SNAPSHOTS,
        [NODE_AOF_EVERYSEC] = CLUSTER_PERSISTENCE_AOF_EVERYSEC,
        [NODE_AOF_ALWAYS] = CLUSTER_PERSISTENCE_AOF_ALWAYS,
    };
    return (struct cluster_config){
        .zone = b->crew->zones[b->i],
        .voter = b->crew->is_willing[b->i] ? CLUSTER_VOTER_YES : CLUSTER_VOTER_NO,
        .announce_ip = addresses_announced(b->crew->addresses, b->i),
        .hostname = addresses_hostname(b->crew->addresses, b->i),
        .port = (uint16_t)(PORT + b->i),
        .bus_port = (uint16_t)(BUS_PORT + b->i),
        .node_timeout_ms = b->crew->node_timeout,
        .ping_interval_ms = 1000,
        .repl_ping_period_ms = b->crew->repl_ping_period,
        .replica_validity_factor = 10,
        .replica_no_failover = b->crew->never_fails_over[b->i],
        .has_gateway = b->crew->has_gateway[b->i],
        .migration_barrier = 1,
        .require_full_coverage = !b->crew->partial_coverage,
        .allow_replica_migration = b->crew->replicas_migrate,
        .repl_timeout_ms = 6 * b->crew->repl_ping_period,
        .migration_log_max = 4,
        .ownership_map = b->crew->supports_map[b->i],
        .persistence = persistences[node_persistence(b->data)],
    };
}

void bus_node_reconfigure(struct bus_node *b)
{
    struct cluster_config config = config_of(b);
    step(b, &(struct cluster_event){ .kind = CLUSTER_CONFIGURED, .config = &config });
}

static void on_booted(void *self)
{
    struct bus_node *b = self;
    struct cluster_config config = config_of(b);
    const char *error = NULL;
    b->machine = cluster_new(&config, prng_u64(world_prng(b->w)));
    if (!cluster_load(b->machine, buf_bytes(&b->disk), now_of(b), node_wall(b->data), &error))
        world_fail(b->w, "bad-config-file", "%s: nodes.conf: %s", b->host_name, error);
    witness_disk_load(&b->witness, b->w, cluster_witness(b->machine));
    b->armed = -1;
    b->pause = CLUSTER_PAUSE_NOTHING;
    b->repl = (struct cluster_repl_memory){ 0 };
    b->told_soon = b->polls_bulk = false;
    tick(b); /* as in server/start.c, the first step says whom to follow, and replication starts before LOADED */
    node_start(b->data);
    if (!b->migrations)
        world_timer(b->w, b->host, world_now(b->w) + MEASURE_MS, TAG_MEASURE);
}

static void on_crashed(void *self)
{
    struct bus_node *b = self;
    if (b->machine && b->migrations) {
        map_checks_crashed(b->crew->map, b->i);
        migration_node_crashed(b->migrations);
    }
    if (b->machine && b->crew->pubsub)
        pubsub_crashed(b->crew->pubsub, b->i);
    b->script = BUS_NO_SCRIPT;
    if (b->saving.n || b->lacks_save)
        cluster_checks_unsaved(b->crew->checks, b->i);
    b->lacks_save = false;
    buf_clear(&b->saving);
    buf_clear(&b->unsent);
    buf_clear(&b->questions);
    b->saving_durable = false;
    cluster_free(b->machine);
    b->machine = NULL;
    for (int i = 0; i < b->links_n; i++)
        if (b->links[i].end)
            link_forget(&b->links[i]);
}

static const struct host_ops ops = {
    .booted = on_booted,
    .crashed = on_crashed,
    .accepted = on_accepted,
    .up = on_up,
    .bytes = on_bytes,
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
        name_of(crew_first_master(b->crew, k), master);
        const struct addresses *at = b->crew->addresses;
        const char *host = *addresses_announced(at, k) ? addresses_announced(at, k) : addresses_ip(at, k);
        (void)buf_printf(&b->disk, "%s %s:%d@%d,%s", name, host, PORT + k, BUS_PORT + k, addresses_hostname(at, k));
        (void)buf_printf(&b->disk, ",tls-port=0,shard-id=%s %s%s %s 0 0 %d connected", master,
                         k == b->i ? "myself," : "", k < masters ? "master" : "slave",
                         k < masters ? "-" : master, crew_first_master(b->crew, k) + 1);
        for (int key = 0; b->migrations && key < b->crew->keys; key++)
            if (b->crew->first_owner[key] == k)
                (void)buf_printf(&b->disk, " %d-%d", b->crew->key_slots[key].first, b->crew->key_slots[key].last);
        if (k < masters && !b->migrations && b->crew->partial_coverage) /* few slots make a run much faster */
            (void)buf_printf(&b->disk, " %d %d", CLUSTER_SLOTS * k / masters, CLUSTER_SLOTS * (k + 1) / masters - 1);
        else if (k < masters && !b->migrations)
            (void)buf_printf(&b->disk, " %d-%d", CLUSTER_SLOTS * k / masters, CLUSTER_SLOTS * (k + 1) / masters - 1);
        (void)buf_append_char(&b->disk, '\n');
    }
    (void)buf_printf(&b->disk, "vars currentEpoch %d lastVoteEpoch 0\n", masters);
    buf_append(&b->durable, buf_bytes(&b->disk));
}

struct bus_node *bus_node_new(struct crew *crew, int i, struct node *data)
{
    struct bus_node *b = mem_zalloc(sizeof(*b));
    b->crew = crew;
    b->w = crew->w;
    b->i = i;
    b->data = data;
    snprintf(b->host_name, sizeof(b->host_name), "%d.bus", i);
    name_of(i, b->name);
    b->disk = b->durable = b->saving = b->unsent = BUF_INIT(BUF_UNLIMITED);
    if (crew->has_jobs)
        b->migrations = migration_node_new(crew, i, b, data);
    node_observe_turns(data, (struct node_observer){ on_turn, b });
    b->questions = BUF_INIT(BUF_UNLIMITED);
    node_reach_witnesses(data, (struct node_witnesses){ on_question, b });
    node_use_router(data, (struct node_router){ route_to_master, b });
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
    buf_done(&b->durable);
    buf_done(&b->saving);
    buf_done(&b->unsent);
    buf_done(&b->questions);
    buf_done(&b->witness.file);
    if (b->migrations)
        migration_node_free(b->migrations);
    node_free(b->data);
    mem_free(b);
}

void bus_node_lose_power(struct bus_node *b)
{
    buf_clear(&b->disk);
    buf_append(&b->disk, buf_bytes(&b->durable));
}

/* ---- what is asked ---- */

int bus_node_host(const struct bus_node *b)
{
    return b->host;
}

const char *bus_node_name(const struct bus_node *b)
{
    return b->name;
}

struct migration_node *bus_node_migrations(const struct bus_node *b)
{
    return b->migrations;
}

bool bus_node_sees_master(const struct bus_node *b, const struct bus_node *other)
{
    struct cluster_node_view v;
    cluster_view(b->machine, cluster_find(b->machine, bytes_of_str(other->name)), &v);
    return v.flags & CLUSTER_NODE_MASTER;
}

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
    return world_runs(b->w, b->host) && !node_is_starting(b->data);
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
        if (!b->crew->nodes[i]->machine)
            continue;
        name_of(i, name);
        const struct cluster_node *n = cluster_find(b->machine, bytes_of(name, CLUSTER_NAME));
        struct cluster_figures f;
        msec_t at = n ? cluster_figures(b->machine, n, &f) : 0;
        if (!at || f.clients != (uint32_t)i || f.heaviest_slot != i)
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

bool bus_node_agrees(const struct bus_node *b, const struct bus_node *other)
{
    for (int s = 0; s < b->crew->masters; s++)
        if (bus_node_shard_owner(b, s) != bus_node_shard_owner(other, s) ||
            bus_node_key_owner(b, s) != bus_node_key_owner(other, s))
            return false;
    return cluster_ok(b->machine);
}

void bus_node_failover(struct bus_node *b, enum cluster_failover how)
{
    if (!bus_node_runs(b) || !cluster_is_replica(b->machine))
        return;
    static const char *const options[] = { "", " FORCE", " TAKEOVER" };
    world_trace(b->w, b->host, "is sent CLUSTER FAILOVER%s", options[how]);
    struct cluster_event e = { .kind = CLUSTER_COMMAND };
    e.command = (struct cluster_command){ .kind = CLUSTER_FAILOVER, .failover = how };
    step(b, &e);
}

void bus_node_begin_turn(struct bus_node *b)
{
    if (now_of(b) - b->stepped_at >= SILENCE_MS)
        tick(b);
}

bool bus_node_attends(struct bus_node *b)
{
    if (!bus_node_runs(b))
        return false;
    bus_node_begin_turn(b);
    return !paused(b) && b->script == BUS_NO_SCRIPT;
}

enum bus_script bus_node_script(const struct bus_node *b)
{
    return b->script;
}

void bus_node_set_script(struct bus_node *b, enum bus_script script)
{
    b->script = script;
}

bool bus_node_finish_script(struct bus_node *b)
{
    if (!bus_node_runs(b))
        return false;
    bus_node_begin_turn(b);
    if (b->script == BUS_SCRIPT_IS_OVERDUE && cluster_suspends_script(b->machine)) {
        rules_reach(b->w, "A script waits for the successor of its master.");
        return false;
    }
    if (b->script == BUS_NO_SCRIPT || (paused(b) && b->pause == CLUSTER_PAUSE_ALL))
        return false;
    b->script = BUS_NO_SCRIPT;
    if (node_disk_state(b->data) == NODE_DISK_WORKS)
        node_finish_script(b->data);
    return true;
}

bool bus_node_write(struct bus_node *b, unsigned count)
{
    if (bus_node_shard(b) < 0 || !bus_node_attends(b))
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
    return (unsigned)crew->key_slots[key].last;
}

/* The server tells the machine about replication before the iteration's acknowledgments leave. Here, a freeze can delay
 * that timer, and the node must then finish the iteration before it reads another request. */
static bool is_ending_turn(const struct bus_node *b)
{
    return b->told_soon && world_now(b->w) > b->changed_at;
}

/* As in the server, a slot in cluster_served needs no routing. */
bool bus_node_routes(const struct bus_node *b, int key, bool write)
{
    if (is_ending_turn(b))
        return false;
    unsigned slot = bus_node_key_slot(b->crew, key);
    struct cluster_query q = {
        .slot = (int)slot,
        .write = write,
        .readonly = true,
        .slot_has_keys = node_key(b->data, key) != 0,
        .counted = true,
        .keys = 1,
        .missing = node_key(b->data, key) == 0,
    };
    struct cluster_redirect to;
    return cluster_serves(cluster_served(b->machine), slot) ||
           cluster_route(b->machine, &q, &to) == CLUSTER_ROUTE_SERVE;
}

bool bus_node_accepts(struct bus_node *b, int key)
{
    return b->machine && bus_node_routes(b, key, true) && bus_node_attends(b) && bus_node_routes(b, key, true);
}

static int number_of(const struct bus_node *b, const struct cluster_node *n)
{
    struct cluster_node_view v;
    if (!n)
        return -1;
    cluster_view(b->machine, n, &v);
    return number_in(v.name);
}

int bus_node_shard_owner(const struct bus_node *b, int shard)
{
    return number_of(b, owner_of(b, shard));
}

int bus_node_key_owner(const struct bus_node *b, int key)
{
    return number_of(b, cluster_owner(b->machine, bus_node_key_slot(b->crew, key)));
}

enum bus_answer bus_node_count(struct bus_node *b, int key, bool asking, uint64_t *ret_value, int *ret_to)
{
    if (!bus_node_attends(b))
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
    (void)command(
        b, (struct cluster_command){ .kind = CLUSTER_REPLICATE, .name = bytes_of_str(name), .dataset_empty = true });
}

void bus_node_bump_epoch(struct bus_node *b)
{
    world_trace(b->w, b->host, "is sent CLUSTER BUMPEPOCH");
    (void)command(b, (struct cluster_command){ .kind = CLUSTER_BUMPEPOCH });
}

void bus_node_add_slots(struct bus_node *b, struct cluster_range r)
{
    world_trace(b->crew->w, bus_node_host(b), "is sent CLUSTER ADDSLOTSRANGE %d %d", r.first, r.last);
    (void)command(b, (struct cluster_command){ .kind = CLUSTER_ADDSLOTS, .ranges = &r, .n_ranges = 1 });
}

void bus_node_take_slot(struct bus_node *b, int key)
{
    struct cluster_range r = b->crew->key_slots[key];
    (void)command(b, (struct cluster_command){ .kind = CLUSTER_DELSLOTS, .ranges = &r, .n_ranges = 1 });
    (void)command(b, (struct cluster_command){ .kind = CLUSTER_ADDSLOTS, .ranges = &r, .n_ranges = 1 });
    (void)command(b, (struct cluster_command){ .kind = CLUSTER_BUMPEPOCH });
}

bool bus_node_migrate(struct bus_node *b, struct bus_node *to, int key)
{
    uint64_t value = node_key(b->data, key);
    if (!value)
        return true;
    if (!bus_node_attends(b) || !bus_node_attends(to) || !world_reaches(b->w, b->host, to->host))
        return false;
    struct cluster_query q = {
        .slot = (int)bus_node_key_slot(b->crew, key), .write = true, .asking = true, .counted = true, .keys = 1
    };
    struct cluster_redirect nowhere;
    if (cluster_route(to->machine, &q, &nowhere) != CLUSTER_ROUTE_SERVE) /* RESTORE-ASKING is refused */
        return false;
    return node_put(to->data, key, value) && node_put(b->data, key, 0);
}
