/* ouro-sim --strong without Sentinel or a cluster: a master with one to three replicas; see strong_play.h.
 *
 * The master is the only witness, and nothing promotes a replica. So after the faults, an operator picks a master and
 * points the other nodes to it. These orders cannot accept a loss. */
#include "tests/sim/strong_play.h"

enum { SERVERS_MAX = 4, ORDERS_EVERY_MS = 4000 };

struct standalone {
    struct play play; /* first */
    msec_t ordered_at;
};

/* FAILOVER, which nodes other than the master refuse. */
static void operate(struct play *p, int member)
{
    int master = p->shards[0].writer;
    if (!world_runs(p->w, master) || !play_is_master(p, master))
        return;
    bool named = member != master && world_chance(p->w, 70), force = named && world_chance(p->w, 30);
    const char *to[] = { "FAILOVER", "TIMEOUT", "2000", "TO", play_name(p, member), "FORCE" };
    if (member != master && node_wants_strong(p->members[member].data) != p->strong->on)
        return;
    world_trace(p->w, master, "is sent FAILOVER%s%s%s", named ? " TO " : "", named ? to[4] : "", force ? " FORCE" : "");
    p->ordered_at = world_now(p->w);
    node_command(p->members[master].data, 3 + 2 * named + force, to);
}

static bool can_recover(const struct play *p, int dead)
{
    return p->config.repl.min_replicas < p->n - 1;
}

static void resync(struct play *p, int member, int master)
{
    struct node *data = p->members[member].data;
    world_trace(p->w, member, "is sent REPLICAOF %s", member == master ? "NO ONE" : play_name(p, master));
    if (member == master)
        node_command(data, 3, (const char *[]){ "REPLICAOF", "NO", "ONE" });
    else
        node_command(data, 2, (const char *[]){ "REPLICAOF", play_name(p, master) });
    node_rewrite_config(data);
}

static const char *disagreement(struct play *p, msec_t waited)
{
    struct standalone *s = (struct standalone *)p;
    if (!p->faults_over || waited < ORDERS_EVERY_MS / 2 || world_now(p->w) - s->ordered_at < ORDERS_EVERY_MS)
        return NULL;
    s->ordered_at = world_now(p->w);
    int master = strong_recovery_best(p, 0);
    for (int i = 0; i < p->n; i++) {
        if (!play_is_up(p, i) || node_loading(p->members[i].data))
            continue;
        node_command(p->members[i].data, 2, (const char *[]){ "FAILOVER", "ABORT" });
        bool deposed = node_strong_view(p->members[i].data).state == STRONG_DEPOSED;
        if (deposed || node_master(p->members[i].data) != (i == master ? -1 : master))
            resync(p, i, master);
    }
    return NULL;
}

static const struct topology topology = {
    .serve = strong_play_serve,
    .operate = operate,
    .resync = resync,
    .can_recover = can_recover,
    .disagreement = disagreement,
};

/* The number of a member is that of its host. */
struct run_result run_strong_standalone(uint64_t seed)
{
    static const char *const names[SERVERS_MAX] = { "a", "b", "c", "d" };
    struct standalone s = { 0 };
    struct play *p = &s.play;
    play_init(p, seed, &topology);
    p->config.repl.min_replicas = world_chance(p->w, 15);
    p->master_hurt = p->config.repl.min_replicas > 0;
    int servers = (int)world_between(p->w, 2, SERVERS_MAX);
    for (int i = 0; i < servers && i < SERVERS_MAX; i++)
        node_follow_at_boot(play_add_server(p, names[i], 0)->data, i ? 0 : -1);
    strong_play_build(p, 1, 1);
    play_through(p);
    struct run_result result = play_end(p);
    for (int i = 0; i < p->n; i++)
        node_free(p->members[i].data);
    checks_free(p->checks);
    return result;
}
