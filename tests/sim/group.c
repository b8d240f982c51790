/* ouro-sim --sentinel: a master with one or two replicas, or up to three with --strong, monitored by three Sentinels;
 * see play.h. Servers are named 10.0.0.x and Sentinels 10.0.1.x. */
#include "common/assert.h"
#include "tests/sim/excuses.h"
#include "tests/sim/sentinel_node.h"
#include "tests/sim/strong_play.h"

enum { SENTINELS = 3, SERVERS_MAX = 4, PATIENCE_MS = 60 * 1000 /* of the operator */ };

/* The servers are the first members, and the number of a member is that of its host. */
struct group {
    struct play play; /* first */
    int servers;
    struct council council;
    struct sentinel_node *sentinels[SENTINELS];
};

static const struct group *group_of(const struct play *p)
{
    return (const struct group *)p;
}

/* The server that Sentinel `i` names as the master, or NO_MEMBER while that Sentinel is down. */
static int named_by(const struct group *g, int i)
{
    return play_is_up(&g->play, g->servers + i) ? sentinel_node_master(g->sentinels[i]) : NO_MEMBER;
}

/* A master that has restarted empty accepts no write once a Sentinel can tell that its replica is loading. */
static void check_hold(const struct group *g, int master)
{
    enum { NOTICE_MS = 1500 };
    const struct play *p = &g->play;
    const struct member *m = &p->members[master];
    if (!m->boot_at || node_facts(m->data)->changed_master || p->faults > 1 || play_has_data(p, master))
        return;
    for (int r = 0; r < g->servers; r++)
        for (int s = g->servers; s < p->n && node_is_starting(p->members[r].data); s++)
            if (master == 0 && !p->members[s].hurt && p->members[r].boot_at < m->boot_at + NOTICE_MS / 3 &&
                play_in_touch(p, s, master, NOTICE_MS) && play_in_touch(p, s, r, NOTICE_MS))
                world_fail(p->w, "serves-without-data", "%s accepts a write while %s is loading", play_name(p, master),
                           play_name(p, r));
}

/* Clients ask any Sentinel for the master, and keep their connection to the server that they last wrote to. */
static void serve(struct play *p)
{
    const struct group *g = group_of(p);
    int writer = p->shards[0].writer;
    if (p->strong)
        return strong_play_serve(p);
    for (int server = 0; server < g->servers; server++) {
        struct node *data = p->members[server].data;
        bool has_clients = server == writer && node_facts(data)->acknowledged;
        for (int i = 0; i < SENTINELS; i++)
            has_clients |= named_by(g, i) == server;
        if (!has_clients || !world_runs(p->w, server) || !node_write(data, 1, 20))
            continue;
        check_hold(g, server);
        play_wait(p, server);
    }
}

/* The operator does not order a failover while another one is in progress. */
static void operate(struct play *p, int member)
{
    const struct group *g = group_of(p);
    int asked = (int)world_between(p->w, 0, SENTINELS - 1);
    if (!world_runs(p->w, g->servers + asked))
        return;
    for (int i = 0; i < SENTINELS; i++)
        if (named_by(g, i) != NO_MEMBER &&
            (!sentinel_node_is_idle(g->sentinels[i]) || named_by(g, i) != named_by(g, asked)))
            return;
    p->ordered_at = world_now(p->w);
    sentinel_node_failover(g->sentinels[asked], world_chance(p->w, 25));
}

static bool can_recover(const struct play *p, int dead)
{
    const struct group *g = group_of(p);
    for (int i = 0; i < SENTINELS && !p->strong; i++) {
        int master = named_by(g, i);
        if (master != NO_MEMBER && !(master == dead ? play_has_successor(p, dead) : play_has_data(p, master)))
            return false;
    }
    return true;
}

static void resync(struct play *p, int member, int master)
{
    node_command(p->members[member].data, 2, (const char *[]){ "REPLICAOF", play_name(p, master) });
}

/* Clients may still write to a former master, so the last writer counts only if it is not `server` itself. */
static int master_besides(const struct group *g, int server)
{
    int master = g->play.shards[0].writer;
    for (int i = 0; i < SENTINELS && master == server; i++)
        if (named_by(g, i) != NO_MEMBER)
            master = named_by(g, i);
    return master;
}

/* Sentinels leave a server to an operator if they know nothing of its history. That happens if it restarted empty and
 * accepted writes before they noticed, or if the master has lost that history and all of them have restarted. */
static bool is_forgotten(const struct group *g, int server)
{
    const struct play *p = &g->play;
    write_id data = node_holds(p->members[server].data);
    const struct shard *s = &p->shards[0];
    write_id current = s->writer == server ? node_holds(p->members[master_besides(g, server)].data) : s->acknowledged;
    write_id shared = ledger_common(p->ledger, current, data);
    for (int i = 0; i < SENTINELS; i++) {
        if (named_by(g, i) == NO_MEMBER)
            continue;
        if (!sentinel_node_disowns(g->sentinels[i], server) || (shared && !p->members[g->servers + i].boot_at))
            return false;
    }
    return play_is_up(p, server) && shared != data;
}

static const char *disagreement(struct play *p, msec_t waited)
{
    const struct group *g = group_of(p);
    if (g->council.split_by_force)
        return PLAY_LEFT_TO_OPERATOR;
    for (int server = 0; server < g->servers && waited > PATIENCE_MS; server++)
        if (is_forgotten(g, server)) {
            excuse_run(p->w, "an operator reattached a server that all Sentinels reported as unrelated");
            p->shards[0].writer = master_besides(g, server);
            play_resync(p, server);
        }
    for (int i = 0; i < SENTINELS; i++) {
        if (named_by(g, i) == NO_MEMBER)
            continue;
        if (named_by(g, i) != p->shards[0].writer)
            return "a Sentinel names a master that accepts no writes";
        if (!sentinel_node_is_idle(g->sentinels[i]))
            return "a failover is in progress";
        if (!sentinel_node_knows(g->sentinels[i], g->servers - 1, SENTINELS))
            return "a Sentinel does not know all instances";
    }
    return NULL;
}

static uint64_t witness(const struct play *p, int member)
{
    const struct group *g = group_of(p);
    return member < g->servers ? 0 : sentinel_node_witness(g->sentinels[member - g->servers]);
}

static bool knows_shard(const struct play *p, int member)
{
    return sentinel_node_saw_shard(group_of(p)->sentinels[member - group_of(p)->servers]);
}

static const struct topology topology = {
    .serve = serve,
    .operate = operate,
    .resync = resync,
    .can_recover = can_recover,
    .disagreement = disagreement,
    .witness = witness,
    .knows_shard = knows_shard,
};

static const char *const server_names[SERVERS_MAX] = { "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4" };
static const char *const sentinel_names[SENTINELS] = { "10.0.1.1", "10.0.1.2", "10.0.1.3" };

/* Discovery takes seconds, so most runs start from the file of a Sentinel that has run before. */
static void write_known(const struct group *g, int sentinel, struct buf *file)
{
    for (int i = 1; i < g->servers && i < SERVERS_MAX; i++)
        buf_printf(file, "known-replica m %s %d\n", server_names[i], i + 1);
    for (int i = 0; i < SENTINELS; i++)
        if (i != sentinel)
            buf_printf(file, "known-sentinel m %s %d %040d\n", sentinel_names[i], g->servers + i + 1, i + 1);
    buf_printf(file, "myid %040d\n", sentinel + 1);
}

static void build(struct group *g)
{
    struct play *p = &g->play;
    int servers = g->servers = (int)world_between(p->w, 2, p->strong ? SERVERS_MAX : 3);
    ASSERT(servers <= SERVERS_MAX);
    p->config.read_only_config = world_chance(p->w, 10);
    for (int i = 0; i < servers; i++)
        node_follow_at_boot(play_add_server(p, server_names[i], 0)->data, i ? 0 : -1);
    council_init(&g->council, p->w);
    bool discovered = world_chance(p->w, 90);
    int quorum = world_chance(p->w, 85) ? 2 : 1;
    uint64_t failover_timeout = world_between(p->w, 4000, 12000);
    for (int i = 0; i < SENTINELS; i++) {
        struct buf file = BUF_INIT(BUF_UNLIMITED);
        buf_printf(&file, "monitor m %s 1 %d\ndown-after-milliseconds m %lld\nfailover-timeout m %lld\n",
                   server_names[0], quorum, (long long)p->timeout, (long long)failover_timeout);
        if (discovered)
            write_known(g, i, &file);
        g->sentinels[i] = sentinel_node_new(&g->council, sentinel_names[i], buf_bytes(&file), play_skew(p));
        p->members[p->n++] =
            (struct member){ .hosts = { sentinel_node_host(g->sentinels[i]) }, .hosts_n = 1, .shard = NO_SHARD };
        buf_done(&file);
    }
    if (p->strong)
        strong_play_build(p, 1, 1);
}

struct run_result run_group(uint64_t seed)
{
    struct group g = { 0 };
    play_init(&g.play, seed, &topology);
    build(&g);
    play_through(&g.play);
    struct run_result result = play_end(&g.play);
    for (int i = 0; i < g.servers; i++)
        node_free(g.play.members[i].data);
    for (int i = 0; i < SENTINELS; i++)
        sentinel_node_free(g.sentinels[i]);
    council_done(&g.council);
    checks_free(g.play.checks);
    return result;
}
