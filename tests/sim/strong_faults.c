/* The faults that only strong mode runs have, in addition to those of nemesis.c. They aim at what its safety rests on:
 * witnesses, leases, strong.conf, and the rule that no order of an operator can lose a write. */
#include "tests/sim/strong_play.h"

enum fault {
    SPLIT, PROMOTE, FOLLOW, RESTART, WITNESSES, SLOW_LINK, CLOCK, TOGGLE, BACK_UP, BAD_DISK, HAND_OVER, TIMEOUT,
    FAULTS
};

static msec_t timeouts(struct play *p, unsigned min_percent, unsigned max_percent)
{
    return p->config.repl.strong_timeout_ms * (msec_t)world_between(p->w, min_percent, max_percent) / 100;
}

static int any_member(struct play *p)
{
    return (int)world_between(p->w, 0, (uint64_t)p->n - 1);
}

/* Another server of the shard, or `member` itself if there is none. */
static int sibling(struct play *p, int member)
{
    for (int tries = 0; tries < 40; tries++) {
        int i = any_member(p);
        if (i != member && p->members[i].shard == p->members[member].shard)
            return i;
    }
    return member;
}

static bool runs(const struct play *p, int member)
{
    return world_runs(p->w, p->members[member].hosts[0]) && !node_loading(p->members[member].data);
}

/* ---- wrong orders ---- */

static void order(struct play *p, int member, int argc, const char *const *argv)
{
    struct node *data = p->members[member].data;
    world_trace(p->w, node_host(data), "is sent %s %s", argv[0], argc == 3 ? "NO ONE" : argv[1]);
    node_command(data, argc, argv);
    if (world_chance(p->w, 50))
        node_rewrite_config(data);
}

/* The guarantees assume that only nodes with `strong yes` are promoted. */
static void promote(struct play *p, int member)
{
    if (!runs(p, member) || node_wants_strong(p->members[member].data) != p->strong->on)
        return;
    if (p->topology->promote)
        p->topology->promote(p, member);
    else
        order(p, member, 3, (const char *[]){ "REPLICAOF", "NO", "ONE" });
}

static void follow(struct play *p, int member)
{
    int other = sibling(p, member);
    if (!runs(p, member))
        return;
    if (p->topology->follow)
        p->topology->follow(p, member, world_chance(p->w, 70) ? other : any_member(p));
    else if (other != member)
        order(p, member, 2, (const char *[]){ "REPLICAOF", play_name(p, other) });
}

/* ---- the network ---- */

/* The shard splits into two sides, and a node on each may try to continue. A witness is on either side or on both. */
static void split(struct play *p, int member)
{
    enum { LEFT = 1, RIGHT = 2, BOTH = LEFT | RIGHT };
    unsigned sides[MEMBERS_MAX];
    int other = sibling(p, member);
    unsigned both_percent = world_chance(p->w, 40) ? 100 : world_chance(p->w, 70) ? 33 : 0;
    msec_t ms = timeouts(p, 100, 500);
    for (int i = 0; i < p->n; i++) {
        bool in_shard = p->members[i].shard == p->members[member].shard;
        sides[i] = !in_shard && world_chance(p->w, both_percent) ? BOTH : (unsigned)world_between(p->w, LEFT, RIGHT);
    }
    sides[member] = LEFT;
    sides[other] = RIGHT;
    for (int a = 0; a < p->n; a++)
        for (int b = 0; b < a; b++)
            if (!(sides[a] & sides[b]))
                nemesis_cut(p, a, b, ms);
    play_for(p, world_chance(p->w, 50) ? timeouts(p, 0, 20) : timeouts(p, 20, 200));
    promote(p, play_is_master(p, member) ? other : member);
    if (both_percent == 100 || !world_chance(p->w, 50))
        return;
    play_for(p, timeouts(p, 0, 150));
    for (int i = 0; i < p->n; i++) /* those that may have decided the race must not forget their votes */
        if (sides[i] == BOTH)
            nemesis_restart(p, i, NODE_KILLED);
}

/* The delay is too short for the member to be removed, so the members see each heartbeat at different times. */
static void slow_link(struct play *p, int member)
{
    int other = sibling(p, member);
    if (other != member)
        nemesis_delay(p, other, member, timeouts(p, 10, 90), timeouts(p, 200, 600));
}

/* ---- processes ---- */

/* A clean shutdown keeps the incarnation, but only for one start. */
static void restart(struct play *p, int member)
{
    nemesis_restart(p, member, NODE_STOPPED);
    if (!world_chance(p->w, 50))
        return;
    play_for(p, timeouts(p, 50, 200));
    nemesis_restart(p, member, NODE_KILLED);
}

static void restart_witnesses(struct play *p, int member)
{
    unsigned percent = world_chance(p->w, 50) ? 40 : 100;
    for (int i = 0; i < p->n; i++)
        if (p->members[i].shard != p->members[member].shard && world_chance(p->w, percent))
            nemesis_restart(p, i, NODE_KILLED);
}

/* A hypervisor stops the clock together with the machine. */
static void disturb_clock(struct play *p, int member)
{
    struct node *data = p->members[member].data;
    bool jumps = world_chance(p->w, 50);
    msec_t ms = timeouts(p, 50, 400);
    if (!p->strong->wild_clocks || !runs(p, member))
        return;
    world_trace(p->w, -1, "FAULT: the clock of %s %s %lld ms", play_name(p, member), jumps ? "jumps by" : "stops for",
                (long long)ms);
    sim_clock_disturb(node_clock(data), world_now(p->w), jumps ? ms : 0, jumps ? 0 : ms);
    node_child(data, false); /* a tick, which sets the timer again */
    if (!jumps && world_chance(p->w, 70))
        nemesis_freeze(p, member, ms);
}

static void toggle(struct play *p, int member)
{
    struct node *data = p->members[member].data;
    if (!p->strong->on || (play_is_up(p, member) && !runs(p, member)))
        return;
    if (!node_wants_strong(data) || (play_is_up(p, member) && !play_is_master(p, member)) || world_chance(p->w, 20))
        p->strong->told_to_leave |= (uint32_t)node_set_strong(data, !node_wants_strong(data)) << member;
}

static void change_timeout(struct play *p, int member)
{
    struct repl_config config = p->config.repl;
    config.strong_timeout_ms = (msec_t)world_between(p->w, 500, 3000);
    world_trace(p->w, p->members[member].hosts[0], "is sent CONFIG SET strong-timeout %lld",
                (long long)config.strong_timeout_ms);
    if (runs(p, member))
        node_configure(p->members[member].data, &config);
}

/* ---- the interface ---- */

void strong_faults_choose(struct play *p)
{
    while (!p->strong->faults)
        for (int f = 0; f < FAULTS; f++)
            p->strong->faults |= (uint32_t)world_chance(p->w, f == SPLIT || f == PROMOTE ? 65 : 35) << f;
    p->strong->faults |= (uint32_t)p->strong->wild_clocks << CLOCK;
}

void strong_faults_inject(struct play *p, int member)
{
    enum fault fault;
    do
        fault = (enum fault)world_between(p->w, 0, FAULTS - 1);
    while (!(p->strong->faults >> fault & 1));
    while (!strong_play_uses(p, member))
        member = any_member(p);
    struct node *data = p->members[member].data;
    int master = p->shards[p->members[member].shard].writer;
    p->master_hurt = true;
    switch (fault) {
    case SPLIT: split(p, world_chance(p->w, 60) ? master : member); break;
    case PROMOTE: promote(p, member); break;
    case FOLLOW: follow(p, member); break;
    case RESTART: restart(p, world_chance(p->w, 60) ? master : member); break;
    case WITNESSES: restart_witnesses(p, member); break;
    case SLOW_LINK: slow_link(p, member); break;
    case CLOCK: disturb_clock(p, member); break;
    case TOGGLE: toggle(p, member); break;
    case TIMEOUT: change_timeout(p, world_chance(p->w, 70) ? master : member); break;
    case BACK_UP: node_back_up(data); break;
    case BAD_DISK:
        world_trace(p->w, -1, "FAULT: the disk of %s is slow and almost full", play_name(p, member));
        node_set_faulty_disk(data, true);
        break;
    default: p->topology->operate(p, member); break;
    }
}
