/* CLUSTER BALANCE in a simulated cluster. The sessions, the members and the messages are the real ones; the load and
 * the migrations are modeled. */
#include "cluster/balance/balance.h"

#include <criterion/criterion.h>
#include <math.h>
#include <stdio.h>
#include <string.h>

#include "cluster/balance/balance_member.h"
#include "common/prng.h"

enum { N = 6, STEP_MS = 100, MINUTE = 60000, TENANTS = 300 };

static struct node {
    const char *error; /* its reply to every request */
    double base_memory, maxmemory;
    struct balance_member member;
    struct balance_session *session;
    struct balance_order order;
    double copied, rate;
    uint64_t delay_total;
    enum balance_job job;
    bool dead, other_migrations;
    char id[CLUSTER_NAME + 1];
} nodes[N];

static struct {
    int owner;
    double rate, memory, total; /* ops per second; bytes; ops counted by the owner */
} slots[CLUSTER_SLOTS];

static struct balance_config config;
static struct prng rng;
static msec_t now, counted_at;
static double noise, delay_while_moving_us, bytes_moved;
static int slots_moved;

/* ---- the model ---- */

static void begin(uint64_t seed)
{
    prng_init(&rng, seed);
    for (int i = 0; i < N; i++) {
        balance_session_free(nodes[i].session);
        nodes[i] = (struct node){ 0 };
        (void)snprintf(nodes[i].id, sizeof(nodes[i].id), "%040d", i);
    }
    memset(slots, 0, sizeof(slots));
    for (int s = 0; s < CLUSTER_SLOTS; s++)
        slots[s].owner = s * N / CLUSTER_SLOTS;
    config = (struct balance_config){ true, BALANCE_OPS, 0.1, 1 << 20, 10000, (msec_t)60 * MINUTE };
    now = counted_at = 1000;
    noise = delay_while_moving_us = bytes_moved = slots_moved = 0;
}

static void finish(void)
{
    begin(0);
}

TestSuite(balance, .fini = finish);

static void add_tenants(double exponent, int below_slot)
{
    for (int t = 1; t <= TENANTS; t++) {
        uint64_t s = prng_below(&rng, (uint64_t)below_slot);
        slots[s].rate += 50000 / pow(t, exponent);
        slots[s].memory += 5e6 / pow(t, exponent);
    }
}

static double memory_of(int node)
{
    double memory = nodes[node].base_memory;
    for (int s = 0; s < CLUSTER_SLOTS; s++)
        memory += slots[s].owner == node ? slots[s].memory : 0;
    return memory;
}

/* Returns the highest true load over a lower bound of the best packing: the mean, or the largest slot. */
static double over_best(void)
{
    double load[N] = { 0 }, total = 0, largest = 0, most = 0;
    for (int s = 0; s < CLUSTER_SLOTS; s++) {
        load[slots[s].owner] += slots[s].rate;
        total += slots[s].rate;
        largest = fmax(largest, slots[s].rate);
    }
    for (int i = 0; i < N; i++)
        most = fmax(most, load[i]);
    return most / fmax(total / N, largest);
}

static void count_requests(void)
{
    for (int s = 0; s < CLUSTER_SLOTS; s++)
        if (slots[s].rate > 0)
            slots[s].total +=
                slots[s].rate * (double)(now - counted_at) / 1000 * (1 + noise * (2 * prng_double(&rng) - 1));
    counted_at = now;
}

static void copy(int source)
{
    struct node *n = &nodes[source];
    int target = n->order.target[CLUSTER_NAME - 1] - '0';
    double bytes = 0;
    for (int i = 0; i < n->order.ranges_n; i++)
        for (int s = n->order.ranges[i].first; s <= n->order.ranges[i].last; s++) {
            bytes += slots[s].memory;
            n->job = slots[s].owner == source && !nodes[target].dead ? n->job : BALANCE_JOB_FAILED;
        }
    n->copied += n->rate * STEP_MS / 1000;
    if (n->job != BALANCE_JOB_RUNNING || n->copied < bytes)
        return;
    for (int i = 0; i < n->order.ranges_n; i++)
        for (int s = n->order.ranges[i].first; s <= n->order.ranges[i].last; s++, slots_moved++) {
            slots[s].owner = target;
            slots[s].total = 0;
        }
    bool owns_any = false;
    for (int s = 0; s < CLUSTER_SLOTS; s++)
        owns_any |= slots[s].owner == source;
    cr_assert(owns_any, "the source would become a replica");
    bytes_moved += bytes;
    n->job = BALANCE_JOB_DONE;
    cr_assert(nodes[target].maxmemory == 0 || memory_of(target) <= nodes[target].maxmemory * PLANNER_FILL);
}

static int jobs_running(void)
{
    int running = 0;
    for (int i = 0; i < N; i++)
        running += !nodes[i].dead && nodes[i].job == BALANCE_JOB_RUNNING;
    return running;
}

/* ---- the driver ---- */

static void answer(int i, struct bytes message, struct buf *out)
{
    struct node *n = &nodes[i];
    struct balance_request r;
    struct balance_report report = { .maxmemory = (uint64_t)n->maxmemory, .other_migrations = n->other_migrations };
    cr_assert(balance_request_decode(message, &r));
    enum balance_duty duty = balance_member_receive(&n->member, &r, now, n->job == BALANCE_JOB_RUNNING, &report);
    if (duty == BALANCE_START_JOB) {
        cr_assert_eq(jobs_running(), 0);
        n->order = r.order;
        n->copied = 0;
    }
    if (duty != BALANCE_NOTHING) {
        n->job = duty == BALANCE_CANCEL_JOB ? BALANCE_JOB_CANCELED : BALANCE_JOB_RUNNING;
        n->rate = (double)r.status.rate;
    }
    struct buf samples = BUF_INIT(BUF_UNLIMITED);
    for (int s = 0; r.wants_slots && s < CLUSTER_SLOTS; s++) {
        double value = r.status.by == BALANCE_OPS ? slots[s].total : slots[s].memory;
        if (slots[s].owner == i)
            balance_slots_put(&samples,
                              (struct balance_slot_sample){ (uint64_t)s, (uint64_t)value, (uint64_t)slots[s].memory });
    }
    memcpy(report.id, n->id, sizeof(report.id));
    memcpy(report.shard, n->id, sizeof(report.shard));
    report.used_memory = r.wants_slots ? (uint64_t)ceil(memory_of(i)) : 0;
    report.job = n->job;
    report.slots = buf_bytes(&samples);
    balance_report_encode(&report, out);
    buf_done(&samples);
}

static enum balance_action ask_all(struct balance_session *session, struct balance_event e)
{
    struct balance_reply replies[N] = { 0 };
    struct buf reports[N], message = BUF_INIT(BUF_UNLIMITED);
    struct cluster_node_view views[N] = { 0 };
    count_requests();
    for (int s = 0; s < CLUSTER_SLOTS; s++)
        views[slots[s].owner].slots++;
    for (int i = 0; i < N; i++) {
        struct balance_request request;
        views[i].flags = CLUSTER_NODE_MASTER;
        reports[i] = BUF_INIT(BUF_UNLIMITED);
        memcpy(replies[i].id, nodes[i].id, sizeof(replies[i].id));
        (void)snprintf(replies[i].address, sizeof(replies[i].address), "node:%d", i);
        replies[i].required = balance_requires(session, &views[i]);
        balance_request_for(session, nodes[i].id, now, &request);
        buf_clear(&message);
        balance_request_encode(&request, &message);
        if (nodes[i].dead || nodes[i].error)
            (void)snprintf(replies[i].error, sizeof(replies[i].error), "%s", nodes[i].dead ? "down" : nodes[i].error);
        else
            answer(i, buf_bytes(&message), &reports[i]);
        replies[i].report = buf_bytes(&reports[i]);
    }
    e.kind = BALANCE_REPLIES;
    e.replies = replies;
    e.replies_n = N;
    enum balance_action action = balance_step(session, &e);
    for (int i = 0; i < N; i++)
        buf_done(&reports[i]);
    buf_done(&message);
    return action;
}

static void start(int i, enum balance_mode mode)
{
    balance_session_free(nodes[i].session);
    nodes[i].session = balance_session_new(mode, config.by, nodes[i].id, prng_u64(&rng) | 1);
}

static void step_node(int i, bool moving)
{
    static struct planner_plan plan;
    struct node *n = &nodes[i];
    n->delay_total += (uint64_t)((moving ? delay_while_moving_us : 0) + 50) * STEP_MS * 1000;
    if (now % 500 == 0)
        balance_member_measure(&n->member, now, n->delay_total, moving);
    if (n->job == BALANCE_JOB_RUNNING)
        copy(i);
    bool idle = !n->session || balance_has_ended(n->session);
    if (balance_member_may_coordinate(&n->member, now, config.automatic && idle, config.interval_ms))
        start(i, BALANCE_AUTO);
    else if (idle)
        return;
    struct balance_event e = { .kind = BALANCE_TICK, .now = now, .wall = now, .config = &config, .master = true };
    if (balance_step(n->session, &e) != BALANCE_ASK || ask_all(n->session, e) != BALANCE_RUN_PLANNER)
        return;
    struct planner_input in = balance_planner_input(n->session);
    planner_make(&in, &plan);
    e.kind = BALANCE_PLANNED;
    e.plan = &plan;
    (void)balance_step(n->session, &e);
}

static void pass(msec_t ms)
{
    for (msec_t end = now + ms; now < end; now += STEP_MS) {
        bool moving = jobs_running() > 0;
        for (int k = 0, first = (int)prng_below(&rng, N); k < N; k++)
            if (!nodes[(first + k) % N].dead)
                step_node((first + k) % N, moving);
    }
}

static struct balance_status status_at(int node)
{
    return balance_member_status(&nodes[node].member, now);
}

static void pass_until_moving(void)
{
    for (int i = 0; i < 3000 && !jobs_running(); i++)
        pass(STEP_MS);
    cr_assert(jobs_running());
}

static void begin_uneven(bool automatic)
{
    begin(1);
    add_tenants(0.7, CLUSTER_SLOTS / 3);
    config.automatic = automatic;
}

/* ---- automatic balancing ---- */

Test(balance, noisy_zipf_tenants_come_within_a_tenth_of_the_best_packing_and_then_stay)
{
    static const double exponents[] = { 0.6, 0.8, 1.0, 1.2 };
    for (uint64_t seed = 1; seed <= 8; seed++) {
        begin(seed);
        noise = 0.25;
        add_tenants(exponents[seed % 4], seed <= 4 ? CLUSTER_SLOTS : CLUSTER_SLOTS / 2);
        pass((msec_t)8 * MINUTE);
        int moved = slots_moved;
        cr_expect_leq(over_best(), 1.1, "seed %d: %f", (int)seed, over_best());
        config.cooldown_ms = 0;
        pass((msec_t)10 * MINUTE);
        cr_expect_eq(slots_moved, moved, "seed %d", (int)seed);
    }
}

Test(balance, a_short_burst_moves_nothing)
{
    begin(1);
    for (int s = 0; s < CLUSTER_SLOTS; s += 16)
        slots[s].rate = 100;
    pass((msec_t)2 * MINUTE);
    slots[0].rate = slots[16].rate = 8000;
    pass(20000);
    slots[0].rate = slots[16].rate = 100;
    pass((msec_t)4 * MINUTE);
    cr_expect_eq(slots_moved, 0);
}

Test(balance, a_load_that_keeps_shifting_is_not_chased)
{
    begin(1);
    for (int period = 0; period < 12; period++) {
        for (int s = 0; s < CLUSTER_SLOTS; s += 16)
            slots[s].rate = s * N / CLUSTER_SLOTS == period % N ? 400 : 100;
        pass((msec_t)2 * MINUTE);
    }
    cr_expect(status_at(0).runs >= 1 && status_at(0).runs <= 5, "%d runs", (int)status_at(0).runs);
}

Test(balance, the_window_is_respected)
{
    begin_uneven(true);
    cr_assert(balance_parse_window("00:05-00:30", &config.window_from, &config.window_to));
    pass((msec_t)5 * MINUTE - 2000);
    cr_expect(slots_moved == 0 && status_at(3).state == BALANCE_PAUSED);
    pass((msec_t)3 * MINUTE);
    cr_expect_leq(over_best(), 1.1);
    int from, to;
    const char *bad[] = { "1:00-2:00", "24:00-01:00", "01:00-01:00", "01:60-02:00", "01:00 02:00", "always" };
    for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++)
        cr_expect_not(balance_parse_window(bad[i], &from, &to), "%s", bad[i]);
}

Test(balance, a_new_coordinator_finishes_the_work_of_a_dead_one)
{
    begin_uneven(true);
    pass_until_moving();
    int coordinator = status_at(0).coordinator[CLUSTER_NAME - 1] - '0', other = (coordinator + 1) % N;
    nodes[coordinator].dead = true;
    pass(31000);
    cr_expect_eq(status_at(other).state, BALANCE_FAILED);
    pass(MINUTE);
    cr_expect_eq(status_at(other).state, BALANCE_PAUSED, "nothing moves while a master is down");
    balance_session_free(nodes[coordinator].session);
    nodes[coordinator] = (struct node){ 0 };
    (void)snprintf(nodes[coordinator].id, sizeof(nodes[coordinator].id), "%040d", coordinator);
    pass((msec_t)3 * MINUTE);
    cr_expect_leq(over_best(), 1.1);
}

Test(balance, slots_that_an_operator_moved_pause_it_and_a_drained_master_stays_empty)
{
    begin(1);
    config.cooldown_ms = (msec_t)5 * MINUTE;
    for (int s = 0; s < CLUSTER_SLOTS; s += 16)
        slots[s].rate = 100;
    pass(MINUTE);
    for (int s = 0; s < CLUSTER_SLOTS; s++)
        slots[s].owner = slots[s].owner == 5 ? 4 : slots[s].owner;
    pass((msec_t)5 * MINUTE);
    cr_expect(slots_moved == 0 && status_at(2).state == BALANCE_PAUSED);
    pass((msec_t)2 * MINUTE);
    cr_expect_gt(slots_moved, 0);
    for (int s = 0; s < CLUSTER_SLOTS; s++)
        cr_assert_neq(slots[s].owner, 5);
}

Test(balance, cancel_on_any_node_stops_it_until_the_next_run)
{
    begin_uneven(true);
    pass_until_moving();
    balance_member_cancel(&nodes[4].member, now, config.cooldown_ms);
    pass(500);
    cr_expect(jobs_running() == 0 && status_at(1).state == BALANCE_CANCELED);
    int moved = slots_moved;
    nodes[4].member = (struct balance_member){ 0 }; /* a restart; the other nodes remember the pause */
    pass((msec_t)4 * MINUTE);
    cr_expect(slots_moved == moved && status_at(1).state == BALANCE_PAUSED);
    start(3, BALANCE_MANUAL);
    pass((msec_t)2 * MINUTE);
    cr_expect(over_best() <= 1.03 && status_at(1).state == BALANCE_MONITORING, "%f", over_best());
}

/* ---- manual runs ---- */

Test(balance, of_two_runs_only_one_proceeds)
{
    begin_uneven(false);
    start(1, BALANCE_MANUAL);
    start(4, BALANCE_MANUAL);
    pass((msec_t)2 * MINUTE);
    cr_expect_neq(balance_has_started(nodes[1].session), balance_has_started(nodes[4].session));
    cr_expect(status_at(0).state == BALANCE_DONE && status_at(0).slots_moved == (uint64_t)slots_moved);
    cr_expect_leq(over_best(), 1.03);
}

Test(balance, a_master_never_gives_away_its_last_slot)
{
    for (uint64_t seed = 1; seed <= 12; seed++) {
        begin(seed);
        config.automatic = false;
        for (int s = 0; s < CLUSTER_SLOTS; s++)
            slots[s].owner = s < N - 1 ? s : N - 1;
        for (int s = 0; s < 2 * N; s++)
            slots[s].rate = 100 + (double)prng_below(&rng, 1000);
        start(0, BALANCE_MANUAL);
        pass(15000);
        cr_expect_eq(status_at(1).state, BALANCE_DONE);
    }
}

Test(balance, a_run_yields_to_another_migration)
{
    begin_uneven(false);
    start(0, BALANCE_MANUAL);
    pass_until_moving();
    nodes[3].other_migrations = true;
    pass(500);
    cr_expect(jobs_running() == 0 && status_at(2).state == BALANCE_FAILED);
}

Test(balance, a_target_that_fills_up_during_a_run_gets_no_more)
{
    begin_uneven(false);
    nodes[5].maxmemory = 100e6;
    start(0, BALANCE_MANUAL);
    pass_until_moving();
    cr_assert_neq(nodes[0].order.target[CLUSTER_NAME - 1], '5');
    cr_assert_neq(nodes[1].order.target[CLUSTER_NAME - 1], '5');
    nodes[5].base_memory = 89e6;
    pass((msec_t)2 * MINUTE);
    cr_expect(status_at(2).state == BALANCE_FAILED && strstr(status_at(2).message, "node:5 no longer has room"));
}

Test(balance, the_rate_is_limited_and_falls_when_latency_rises)
{
    double bytes[2];
    for (int slow = 0; slow <= 1; slow++) {
        begin_uneven(false);
        pass(10000);
        delay_while_moving_us = slow * 3000;
        start(0, BALANCE_MANUAL);
        pass(20000);
        bytes[slow] = bytes_moved;
        cr_expect_eq(status_at(1).rate < config.rate, slow);
    }
    cr_expect(bytes[0] > 10e6 && bytes[0] <= 20.0 * (double)config.rate, "%f", bytes[0]);
    cr_expect_lt(bytes[1], bytes[0] / 3);
    delay_while_moving_us = 0;
    pass((msec_t)2 * MINUTE);
    cr_expect_eq(status_at(1).state, BALANCE_DONE);
}

Test(balance, a_master_of_unknown_load_is_refused)
{
    begin_uneven(false);
    nodes[2].error = "ERR unknown subcommand 'BALANCE'. Try CLUSTER HELP.";
    start(0, BALANCE_MANUAL);
    pass(2000);
    cr_expect(!balance_has_started(nodes[0].session) && slots_moved == 0);
    cr_expect(strstr(status_at(1).message, "node:2 is unknown"), "%s", status_at(1).message);
}

/* ---- messages ---- */

Test(balance, truncated_and_corrupted_messages_are_rejected_or_in_range)
{
    begin(1);
    struct balance_request request = { .session = 7, .order = { .id = 1, .ranges_n = 1, .ranges = { { 5, 9 } } } }, got;
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    balance_request_encode(&request, &b);
    for (size_t n = 0; n < b.n; n++)
        cr_assert_not(balance_request_decode(bytes_of(b.p, n), &got));
    for (int i = 0; i < 5000; i++) {
        struct balance_report report;
        size_t at = prng_below(&rng, b.n);
        char original = b.p[at];
        b.p[at] = (char)prng_u64(&rng);
        if (balance_request_decode(buf_bytes(&b), &got))
            cr_assert(got.status.by < BALANCE_METRICS && got.status.limit_slot < CLUSTER_SLOTS &&
                      got.order.ranges[0].first <= got.order.ranges[0].last);
        if (balance_report_decode(buf_bytes(&b), &report))
            cr_assert_leq(report.slots.n, b.n);
        b.p[at] = original;
    }
    buf_done(&b);
}
