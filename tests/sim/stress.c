/* See stress.h. The timers of one more host end and repeat the faults. */
#include "tests/sim/stress.h"

#include "cluster/machine.h"
#include "common/memory/alloc.h"
#include "tests/sim/bus_node.h"
#include "tests/sim/pubsub.h"
#include "tests/sim/trials.h"

enum { POLL_MS = 10 }; /* of a client that waits for a node */
enum tag { TAG_EXPIRE = 1, TAG_SCRIPT, TAG_SLOW_COMMAND, TAG_PUBLISH };

/* Times are world times, and 0 means that the member does not have the fault. */
struct strain {
    msec_t limited_until[MEMBERS_MAX][2]; /* its links to each member, by stress_port */
    msec_t bulk_until, disk_until, saves_fail_until;
    msec_t script_overdue_at, script_until;
    msec_t command_until; /* the end of its last slow command */
};

struct stress {
    int host;
    struct strain members[MEMBERS_MAX];
    uint32_t slow_members;
    msec_t slow_command_ms, slow_until;
    msec_t requires_replica_until;
};

static msec_t between(struct play *p, msec_t min, msec_t max)
{
    return (msec_t)world_between(p->w, (uint64_t)min, (uint64_t)max);
}

static void after(struct play *p, msec_t ms, enum tag tag, int member)
{
    world_timer(p->w, p->stress->host, world_now(p->w) + ms, tag | (uint64_t)member << 8);
}

/* Returns the time at which a fault that begins now ends. */
static msec_t expire_after(struct play *p, msec_t ms)
{
    if (ms != FOREVER)
        after(p, ms, TAG_EXPIRE, 0);
    return world_now(p->w) + ms;
}

static struct path *path_of(struct play *p, int from, int to, enum stress_port port)
{
    return world_path(p->w, p->members[from].hosts[port], p->members[to].hosts[port]);
}

uint32_t stress_shard(const struct play *p, int shard)
{
    uint32_t members = 0;
    for (int i = 0; i < p->n; i++)
        members |= (uint32_t)(p->members[i].shard == shard) << i;
    return members;
}

/* ---- links and ports ---- */

void stress_limit_link(struct play *p, int from, int to, enum stress_port port, uint64_t bytes_per_s, msec_t ms)
{
    world_trace(p->w, -1, "FAULT: the link %s -> %s (%s) carries %llu bytes per second for %lld ms", play_name(p, from),
                play_name(p, to), port == STRESS_BUS_PORT ? "cluster bus" : "client port",
                (unsigned long long)bytes_per_s, (long long)ms);
    msec_t until = p->stress->members[from].limited_until[to][port] = expire_after(p, ms);
    path_of(p, from, to, port)->bytes_per_s = bytes_per_s;
    nemesis_note_fault(p, to, until);
    if (port != STRESS_BUS_PORT)
        return;
    nemesis_note_fault(p, from, until);
    nemesis_note_noise(p, until);
}

void stress_write_bulk(struct play *p, int master, uint64_t bytes_per_s, msec_t ms)
{
    world_trace(p->w, -1, "FAULT: clients write %llu bytes per second to %s for %lld ms",
                (unsigned long long)bytes_per_s, play_name(p, master), (long long)ms);
    p->stress->members[master].bulk_until = expire_after(p, ms);
    node_set_value_size(p->members[master].data, bytes_per_s * (uint64_t)p->write_gap / 2 / 1000);
}

void stress_close_port(struct play *p, int member, enum stress_port port, uint32_t from, bool resets, msec_t ms)
{
    bool refuses = port == STRESS_CLIENT_PORT && world_chance(p->w, 40); /* A refusal on the bus means a crash. */
    msec_t until = world_now(p->w) + ms;
    world_trace(p->w, -1, "FAULT: the %s port of %s %s connections from the members 0x%x for %lld ms%s",
                port == STRESS_BUS_PORT ? "bus" : "client", play_name(p, member), refuses ? "refuses" : "ignores", from,
                (long long)ms, resets ? ", and the established ones are reset" : "");
    for (int i = 0; i < p->n; i++) {
        if (!(from >> i & 1) || i == member)
            continue;
        struct path *path = path_of(p, i, member, port);
        msec_t *end = refuses ? &path->rejecting_until : &path->ignoring_until;
        *end = max_ms(*end, until);
        if (resets)
            world_reset(p->w, p->members[i].hosts[port], p->members[member].hosts[port]);
        if (port == STRESS_BUS_PORT)
            nemesis_note_fault(p, i, until);
    }
    nemesis_note_fault(p, member, until);
    nemesis_note_noise(p, until);
}

void stress_block_outgoing_bus(struct play *p, int member, msec_t ms)
{
    for (int i = 0; i < p->n; i++)
        if (i != member)
            stress_close_port(p, i, STRESS_BUS_PORT, 1U << member, true, ms);
}

/* ---- disks and settings ---- */

void stress_break_disk(struct play *p, int member, msec_t ms)
{
    struct node *data = p->members[member].data;
    bool is_full = world_chance(p->w, 50);
    if (node_persistence(data) == NODE_NO_FILES)
        return;
    world_trace(p->w, -1, "FAULT: the disk of %s is %s for %lld ms", play_name(p, member), is_full ? "full" : "failing",
                (long long)ms);
    msec_t until = p->stress->members[member].disk_until = expire_after(p, ms);
    node_set_disk_state(data, is_full ? NODE_DISK_FULL : NODE_DISK_FAILING);
    nemesis_note_fault(p, member, until);
    nemesis_note_noise(p, until);
}

void stress_fail_saves(struct play *p, int member, msec_t ms)
{
    world_trace(p->w, -1, "FAULT: %s cannot save nodes.conf for %lld ms", play_name(p, member), (long long)ms);
    msec_t until = p->stress->members[member].saves_fail_until = expire_after(p, ms);
    p->crew->saves_fail[member] = true;
    nemesis_note_fault(p, member, until);
    nemesis_note_noise(p, until);
}

static void set_min_replicas(struct play *p, int count)
{
    struct repl_config config = p->config.repl;
    config.min_replicas = count;
    config.min_replicas_max_lag_ms = 10 * (msec_t)1000;
    for (int i = 0; i < p->n; i++)
        if (p->members[i].shard == 0)
            node_configure(p->members[i].data, &config);
}

void stress_require_replica(struct play *p, msec_t ms)
{
    world_trace(p->w, -1, "FAULT: shard 0 has min-replicas-to-write 1 for %lld ms", (long long)ms);
    p->stress->requires_replica_until = expire_after(p, ms);
    p->master_hurt = true; /* A fault of a replica can now stop writes. */
    set_min_replicas(p, 1);
}

/* ---- clients ---- */

void stress_run_script(struct play *p, int master, msec_t overdue_ms, msec_t ms)
{
    struct bus_node *b = p->crew->nodes[master];
    struct strain *s = &p->stress->members[master];
    if (!bus_node_write(b, 1)) /* It would not execute the script either. */
        return;
    world_trace(p->w, -1, "FAULT: %s runs a script of %lld ms, which is overdue after %lld ms", play_name(p, master),
                (long long)ms, (long long)overdue_ms);
    bus_node_set_script(b, BUS_SCRIPT_RUNS);
    s->script_overdue_at = world_now(p->w) + overdue_ms;
    s->script_until = world_now(p->w) + ms;
    nemesis_note_fault(p, master, s->script_until);
    nemesis_note_noise(p, s->script_until);
    after(p, POLL_MS, TAG_SCRIPT, master);
}

static void continue_script(struct play *p, int member)
{
    struct bus_node *b = p->crew->nodes[member];
    const struct strain *s = &p->stress->members[member];
    if (bus_node_script(b) == BUS_NO_SCRIPT)
        return;
    if (world_now(p->w) >= s->script_overdue_at)
        bus_node_set_script(b, BUS_SCRIPT_IS_OVERDUE);
    if (world_now(p->w) >= s->script_until && bus_node_finish_script(b))
        world_trace(p->w, p->members[member].hosts[0], "finishes its script");
    else
        after(p, POLL_MS, TAG_SCRIPT, member);
}

void stress_run_slow_commands(struct play *p, uint32_t members, msec_t command_ms, msec_t ms)
{
    struct stress *s = p->stress;
    world_trace(p->w, -1, "FAULT: the masters among 0x%x run commands of %lld ms for %lld ms", members,
                (long long)command_ms, (long long)ms);
    if (!s->slow_until)
        after(p, 0, TAG_SLOW_COMMAND, 0);
    s->slow_members = members;
    s->slow_command_ms = command_ms;
    s->slow_until = world_now(p->w) + ms;
}

static void send_slow_commands(struct play *p)
{
    struct stress *s = p->stress;
    if (world_now(p->w) >= s->slow_until) {
        s->slow_until = 0;
        return;
    }
    for (int i = 0; i < p->n; i++) {
        if (world_now(p->w) <= s->members[i].command_until)
            continue; /* A server reads its sockets between two commands. */
        if (!(s->slow_members >> i & 1) || !play_is_master(p, i) || !bus_node_attends(p->crew->nodes[i]))
            continue;
        s->members[i].command_until = world_now(p->w) + s->slow_command_ms;
        nemesis_freeze(p, i, s->slow_command_ms);
    }
    after(p, POLL_MS, TAG_SLOW_COMMAND, 0);
}

void stress_flood(struct play *p, int member, size_t bytes)
{
    enum { MESSAGES = 32 };
    world_trace(p->w, -1, "FAULT: %s publishes %zu bytes", play_name(p, member), bytes);
    for (int i = 0; i < MESSAGES; i++)
        (void)pubsub_publish(p->crew->pubsub, member, bytes / MESSAGES);
}

/* Most faults hit shard 0, so most messages are published there. */
static void publish(struct play *p)
{
    int member = world_chance(p->w, 60) ? p->shards[0].writer : (int)between(p, 0, p->n - 1);
    if (p->faults_over)
        return;
    (void)pubsub_publish(p->crew->pubsub, member, 0);
    after(p, between(p, 1, 1000), TAG_PUBLISH, 0);
}

/* ---- random faults ---- */

/* Most faults outlast the time after which a replica replaces an unfit master. */
static msec_t duration(struct play *p)
{
    if (world_chance(p->w, 25))
        return between(p, 100, p->timeout + 1000);
    return between(p, p->timeout + 1000, (2 * p->timeout) + 10000);
}

static uint32_t random_members(struct play *p)
{
    return world_chance(p->w, 60) ? UINT32_MAX : (uint32_t)prng_u64(world_prng(p->w));
}

/* The master accepts several times as much as the links to its replicas carry. */
static void overload_replicas(struct play *p, int member)
{
    int shard = p->members[member].shard, master = p->shards[shard].writer;
    uint32_t replicas = stress_shard(p, shard) & random_members(p) & ~(1U << master);
    uint64_t bytes_per_s = world_between(p->w, 3000, 8000);
    msec_t ms = duration(p);
    for (int i = 0; i < p->n; i++)
        if (replicas >> i & 1)
            stress_limit_link(p, master, i, STRESS_CLIENT_PORT, bytes_per_s, ms);
    stress_write_bulk(p, master, bytes_per_s * world_between(p->w, 2, 5), ms / 2);
}

/* A frame has more than 2 kB, so frames queue even without messages. */
static void overload_bus(struct play *p, int member)
{
    uint64_t bytes_per_s = world_between(p->w, 10000, 50000);
    uint32_t others = random_members(p) & ~(1U << member);
    msec_t ms = duration(p);
    for (int i = 0; i < p->n; i++)
        if (others >> i & 1)
            stress_limit_link(p, member, i, STRESS_BUS_PORT, bytes_per_s, ms);
    if (p->crew->pubsub)
        stress_flood(p, member, bytes_per_s * (uint64_t)between(p, 100, 2 * p->timeout) / 1000);
}

static void break_disks(struct play *p, int member)
{
    msec_t ms = duration(p);
    stress_break_disk(p, member, ms);
    if (world_chance(p->w, 25))
        stress_fail_saves(p, member, ms);
    for (int i = 0; i < p->n; i++)
        if (i != member && p->members[i].shard == p->members[member].shard && world_chance(p->w, 20))
            stress_break_disk(p, i, duration(p));
}

static void close_client_port(struct play *p, int member)
{
    uint32_t from = random_members(p);
    bool resets = world_chance(p->w, 70);
    stress_close_port(p, member, STRESS_CLIENT_PORT, from, resets, duration(p));
}

static void block_outgoing_bus(struct play *p, int member)
{
    stress_block_outgoing_bus(p, member, duration(p));
}

static void run_script(struct play *p, int member)
{
    msec_t overdue_ms = between(p, 100, 2000);
    stress_run_script(p, member, overdue_ms, world_chance(p->w, 50) ? between(p, 1, overdue_ms + 600) : duration(p));
}

static void run_slow_commands(struct play *p, int member)
{
    msec_t command_ms = between(p, 200, p->timeout);
    stress_run_slow_commands(p, stress_shard(p, p->members[member].shard), command_ms, duration(p));
}

static void require_replica(struct play *p, int member)
{
    stress_require_replica(p, 20000 + duration(p));
}

static const struct {
    void (*inject)(struct play *, int member);
    bool needs_cluster, makes_unfit;
    bool is_plain; /* The model of strong mode does not include this fault. */
} faults[] = {
    { .inject = overload_replicas },
    { .inject = overload_replicas },
    { .inject = overload_bus, .needs_cluster = true },
    { .inject = break_disks, .needs_cluster = true, .makes_unfit = true, .is_plain = true },
    { .inject = break_disks, .needs_cluster = true, .makes_unfit = true, .is_plain = true },
    { .inject = close_client_port, .makes_unfit = true },
    { .inject = block_outgoing_bus, .needs_cluster = true, .makes_unfit = true },
    { .inject = run_script, .needs_cluster = true, .makes_unfit = true, .is_plain = true },
    { .inject = run_slow_commands, .needs_cluster = true },
    { .inject = require_replica, .is_plain = true },
};

static void inject(struct play *p, int member, bool must_make_unfit)
{
    for (;;) {
        size_t i = world_between(p->w, 0, (sizeof(faults) / sizeof(*faults)) - 1);
        if (faults[i].needs_cluster && !p->crew)
            continue;
        if (faults[i].is_plain && p->strong)
            continue;
        if (faults[i].makes_unfit || !must_make_unfit)
            return faults[i].inject(p, member);
    }
}

void stress_inject(struct play *p, int member)
{
    inject(p, p->members[member].data ? member : p->shards[0].writer, false);
}

void stress_make_unfit(struct play *p, int master)
{
    inject(p, master, true);
}

/* ---- the course of a run ---- */

static bool has_expired(msec_t *until, msec_t now)
{
    if (!*until || *until > now)
        return false;
    *until = 0;
    return true;
}

static void expire(struct play *p, msec_t now)
{
    for (int i = 0; i < p->n; i++) {
        struct strain *s = &p->stress->members[i];
        if (has_expired(&s->bulk_until, now))
            node_set_value_size(p->members[i].data, 0);
        if (has_expired(&s->disk_until, now))
            node_set_disk_state(p->members[i].data, NODE_DISK_WORKS);
        if (has_expired(&s->saves_fail_until, now))
            p->crew->saves_fail[i] = false;
        for (int to = 0; to < p->n; to++)
            for (enum stress_port port = STRESS_CLIENT_PORT; port <= STRESS_BUS_PORT; port++)
                if (has_expired(&s->limited_until[to][port], now))
                    path_of(p, i, to, port)->bytes_per_s = 0;
    }
    if (has_expired(&p->stress->requires_replica_until, now))
        set_min_replicas(p, 0);
}

static void on_timer(void *self, uint64_t tag)
{
    struct play *p = self;
    switch ((enum tag)(tag & 0xff)) {
    case TAG_EXPIRE: expire(p, world_now(p->w)); break;
    case TAG_SCRIPT: continue_script(p, (int)(tag >> 8)); break;
    case TAG_SLOW_COMMAND: send_slow_commands(p); break;
    case TAG_PUBLISH: publish(p); break;
    }
}

static void do_nothing(void *self)
{
}

/* The window stands for a socket's buffer. With a small one, what a slow replica lacks waits in the master's backlog,
 * and is lost with that process. */
void stress_configure(struct play *p)
{
    p->config.repl.feed_window = 1024;
    p->config.repl.backlog_size = world_chance(p->w, 70) ? 512 * (size_t)1024 : p->config.repl.backlog_size;
    p->write_gap = 300;
}

static void weaken_persistence(struct play *p)
{
    for (int i = 1; i < p->n; i++)
        if (p->members[i].shard == 0 && world_chance(p->w, 70))
            node_set_persistence(p->members[i].data, NODE_SNAPSHOTS);
    p->mixes_persistence = true;
}

void stress_configure_members(struct play *p)
{
    if (p->trial)
        return trials_configure_members(p);
    if (!p->crew || p->strong)
        return;
    if (p->config.persistence >= NODE_AOF_EVERYSEC && world_chance(p->w, 25))
        weaken_persistence(p);
    bool has_old_nodes = !play_seats && world_chance(p->w, 25);
    if (world_chance(p->w, 35))
        p->crew->pubsub = pubsub_new(p->crew);
    for (int i = 0; i < p->n; i++) {
        p->crew->keeps_no_records[i] = has_old_nodes && p->members[i].shard != 0 && world_chance(p->w, 70);
        p->crew->has_gateway[i] = p->crew->pubsub && world_chance(p->w, 70);
    }
}

void stress_begin(struct play *p)
{
    static const struct host_ops ops = { .booted = do_nothing, .crashed = do_nothing, .timer = on_timer };
    p->stress = mem_zalloc(sizeof(*p->stress));
    p->stress->host = world_host(p->w, "load", &ops, p);
    world_boot(p->w, p->stress->host);
    if (!p->crew || !p->crew->pubsub || p->trial)
        return;
    for (int i = 0; i < p->n; i++) /* This starts the subscribers. */
        (void)pubsub_publish(p->crew->pubsub, i, 0);
    publish(p);
}

void stress_heal(struct play *p)
{
    msec_t now = world_now(p->w);
    expire(p, INT64_MAX);
    p->stress->slow_until = min_ms(p->stress->slow_until, now);
    for (int i = 0; i < p->n; i++) {
        p->stress->members[i].script_until = now;
        for (int to = 0; to < p->n; to++)
            for (int port = 0; port < p->members[i].hosts_n; port++) {
                struct path *path = path_of(p, i, to, (enum stress_port)port);
                path->ignoring_until = min_ms(path->ignoring_until, now);
                path->rejecting_until = min_ms(path->rejecting_until, now);
            }
    }
}

const char *stress_problem(const struct play *p)
{
    for (int i = 0; i < p->n && p->crew && p->faults_over && p->dead == NO_MEMBER; i++)
        if (bus_node_machine(p->crew->nodes[i])->fitness.checks_ports)
            return "a voter still checks a client port";
    return p->crew && p->crew->pubsub ? pubsub_problem(p->crew->pubsub) : NULL;
}

void stress_free(struct play *p)
{
    if (p->crew && p->crew->pubsub) {
        pubsub_free(p->crew->pubsub);
        p->crew->pubsub = NULL;
    }
    mem_free(p->stress);
}
