/* The lending rule, against a model of clients and threads. */
#include <criterion/criterion.h>

#include "common/prng.h"
#include "server/loop/lending.h"

enum { CLIENTS_MAX = 6000, LANES_MAX = 7, SEATS = 2730, HOME = -1, SECOND = 1000000 / LENDING_PERIOD_US };

struct model {
    struct lending rule;
    struct prng prng;
    unsigned n_clients, n_lanes;
    int place[CLIENTS_MAX];     /* a lane, or HOME */
    double demand[CLIENTS_MAX]; /* in percent of a CPU, if the client were served at home */
    double commands;            /* the part of that work that stays in the loop */
    int cpu;                    /* the most that a thread gets */
    bool has_background;        /* work that fills the loop's idle time */

    /* Of the last period. */
    struct thread_load loop, lanes[LANES_MAX];
    double served; /* the share of the demand */
    int utilization;
    unsigned moves; /* of clients, since the start */
};

static struct model m;

static void set_demand(unsigned from, unsigned to, double percent)
{
    for (unsigned i = from; i < to; i++)
        m.demand[i] = percent / (to - from);
}

static void begin(unsigned clients, unsigned lanes, double percent)
{
    m = (struct model){ .n_clients = clients, .n_lanes = lanes, .commands = 0.1, .cpu = 100 };
    prng_init(&m.prng, 117);
    for (unsigned i = 0; i < clients; i++)
        m.place[i] = HOME;
    set_demand(0, clients, percent);
}

static unsigned count_at(int place)
{
    unsigned n = 0;
    for (unsigned i = 0; i < m.n_clients; i++)
        n += m.place[i] == place;
    return n;
}

/* A thread that cannot keep up slows its clients down. The measurement has an error of up to 3 points. */
static struct thread_load measure(int place, double other_work, double *served)
{
    struct thread_load load = { .room = SEATS - (place == HOME ? 0 : count_at(place)) };
    double demand = 0, cost = place == HOME ? 1 : 1 - m.commands;
    for (unsigned i = 0; i < m.n_clients; i++) {
        demand += m.place[i] == place ? m.demand[i] : 0;
        load.active += m.place[i] == place && m.demand[i] > 0;
    }
    double room = m.cpu > other_work ? m.cpu - other_work : 0;
    *served = demand * cost < room ? demand : room / cost;
    int percent = (int)((*served * cost) + other_work) - (int)(prng_u64(&m.prng) % 4);
    load.percent = percent < 0 ? 0 : percent < m.cpu ? percent : m.cpu;
    load.reads = (unsigned)(*served * 40);
    return load;
}

/* The server moves the clients that it sees next, so a dominant one goes first. */
static void move_clients(int from, int to, unsigned n)
{
    for (unsigned i = 0; i < m.n_clients && n > 0; i++) {
        if (m.place[i] != from || m.demand[i] == 0)
            continue;
        m.place[i] = to;
        m.moves++;
        n--;
    }
}

static void run_period(void)
{
    double lent = 0, served, demand = 0;
    for (unsigned i = 0; i < m.n_lanes; i++) {
        m.lanes[i] = measure((int)i, 0, &served);
        lent += served;
    }
    m.loop = measure(HOME, lent * m.commands, &served);
    for (unsigned i = 0; i < m.n_clients; i++)
        demand += m.demand[i];
    m.served = demand > 0 ? (served + lent) / demand : 1;
    m.loop.percent = m.has_background ? 100 : m.loop.percent;
    const struct lending_period p = { m.loop, m.has_background ? 2000 : 100, m.lanes, m.n_lanes };
    m.utilization = lending_utilization(&p, (int)(100 * (1 - m.commands)));
    const struct lending_step step = lending_decide(&m.rule, &p);
    cr_assert_lt(step.lane, m.n_lanes);
    if (step.move == LENDING_LEND) {
        cr_assert_leq(step.clients, m.lanes[step.lane].room);
        move_clients(HOME, (int)step.lane, step.clients);
    } else if (step.move == LENDING_RECALL) {
        move_clients((int)step.lane, HOME, step.clients);
    }
    for (unsigned i = 0; step.move == LENDING_RECALL_ALL && i < m.n_clients; i++) {
        m.moves += m.place[i] != HOME;
        m.place[i] = HOME;
    }
}

/* Returns the mean share of the demand that was served. */
static double run(int periods)
{
    double sum = 0;
    for (int i = 0; i < periods; i++) {
        run_period();
        sum += m.served;
    }
    return sum / periods;
}

static unsigned lanes_in_use(void)
{
    unsigned n = 0;
    for (unsigned i = 0; i < m.n_lanes; i++)
        n += count_at((int)i) > 0;
    return n;
}

Test(lending, nothing_is_lent_without_need)
{
    static const struct {
        const char *what;
        unsigned clients;
        int demand, cpu;
        bool has_background;
    } cases[] = {
        { "below saturation", 500, 88, 100, false },
        { "few clients", 7, 300, 100, false },
        { "a loop that lacks a CPU", 500, 300, 60, false },
        { "background work", 50, 2, 100, true },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        begin(cases[i].clients, 3, cases[i].demand);
        m.cpu = cases[i].cpu;
        m.has_background = cases[i].has_background;
        (void)run(10 * SECOND);
        cr_expect_eq(m.moves, 0, "%s", cases[i].what);
    }
}

Test(lending, a_short_peak_lends_nothing)
{
    begin(500, 3, 0);
    for (int i = 0; i < 50; i++) {
        set_demand(0, 500, 200);
        (void)run(2);
        set_demand(0, 500, 30);
        (void)run(1);
    }
    cr_expect_eq(m.moves, 0);
}

Test(lending, the_first_step_is_a_third)
{
    begin(300, 3, 100);
    (void)run(3);
    cr_expect_eq(count_at(0), 100);
}

Test(lending, a_steady_load_is_served_by_few_lanes_and_then_nothing_moves)
{
    for (int demand = 95; demand <= 600; demand += 15) {
        begin(500, LANES_MAX, demand);
        (void)run(3 * SECOND);
        unsigned moves = m.moves;
        cr_expect_gt(run(3 * SECOND), 0.98, "demand %d", demand);
        cr_expect_leq(m.moves - moves, 50, "demand %d: %u moves", demand, m.moves - moves);
        cr_expect_leq(lanes_in_use(), (unsigned)demand / 65, "demand %d: %u lanes", demand, lanes_in_use());
    }
}

Test(lending, an_overload_uses_all_threads)
{
    for (unsigned lanes = 1; lanes <= 3; lanes++) {
        begin(500, lanes, 1000);
        (void)run(2 * SECOND);
        cr_expect_gt(run(SECOND) * 1000, 95 * (lanes + 1), "%u lanes", lanes);
        cr_expect_geq(m.utilization, 90, "%u lanes", lanes);
    }
}

Test(lending, all_clients_return_when_the_load_falls_to_just_below_saturation)
{
    for (int demand = 0; demand <= 82; demand += 2) {
        begin(500, 3, 300);
        (void)run(2 * SECOND);
        set_demand(0, 500, demand);
        (void)run(3 * SECOND);
        cr_expect_eq(count_at(HOME), 500, "demand %d", demand);
    }
}

Test(lending, a_dominant_client_does_not_move_all_the_time)
{
    for (int demand = 40; demand <= 90; demand += 10) {
        begin(20, 3, 0);
        set_demand(0, 1, demand);
        set_demand(1, 20, 50);
        (void)run(5 * SECOND);
        unsigned moves = m.moves;
        cr_expect_gt(run(10 * SECOND), 0.9, "demand %d", demand);
        cr_expect_leq(m.moves - moves, 60, "demand %d: %u moves", demand, m.moves - moves);
    }
}

Test(lending, thousands_of_idle_clients_change_nothing)
{
    begin(CLIENTS_MAX, 3, 0);
    set_demand(CLIENTS_MAX - 60, CLIENTS_MAX, 200);
    (void)run(SECOND);
    cr_expect_gt(run(SECOND), 0.98);
    cr_expect_geq(count_at(HOME), CLIENTS_MAX - 60);
}

Test(lending, a_lane_without_seats_is_passed_over)
{
    begin(CLIENTS_MAX, 2, 100);
    m.commands = 0.95;
    (void)run(2 * SECOND);
    cr_expect_eq(count_at(0), SEATS);
    cr_expect_gt(count_at(1), 0);
}

Test(lending, the_utilization_follows_the_real_limit)
{
    static const struct {
        unsigned clients, lanes;
        int demand;
        double commands;
        int low, high;
    } cases[] = {
        { 500, 3, 85, 0.1, 15, 30 },   /* The loop is busy, but it could lend. */
        { 500, 3, 200, 0.1, 45, 55 },  /* It lends. */
        { 500, 1, 400, 0.1, 90, 100 }, /* All threads are saturated. */
        { 500, 7, 120, 0.9, 90, 100 }, /* The commands alone saturate the loop. */
        { 4, 7, 120, 0.1, 90, 100 },   /* Few clients are not lent. */
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        begin(cases[i].clients, cases[i].lanes, cases[i].demand);
        m.commands = cases[i].commands;
        (void)run(3 * SECOND);
        cr_expect(m.utilization >= cases[i].low && m.utilization <= cases[i].high, "case %zu: %d", i, m.utilization);
    }
}
