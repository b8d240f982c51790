#include "server/base/pacing.h"

#include <criterion/criterion.h>

Test(pacing, a_backoff_doubles_up_to_its_limit_and_stays_there)
{
    static const int first[] = { 1, 2, 4, 8, 16, 32 };
    struct backoff b = { 0 };
    for (int i = 0; i < 100; i++) {
        int expected = i < 6 ? first[i] : 60;
        cr_assert_eq(backoff_wait(&b, 1000, 77), expected);
        cr_assert_eq(b.retry_at, 77 + (expected * 1000));
    }
}

/* Returns the number of measurements in a snapshot that writes at a constant rate. */
static int measurements(double bytes_per_s, double seconds, size_t memory)
{
    int n = 0;
    double left = bytes_per_s * seconds;
    for (uint64_t stride = 1; (double)stride < left; n++) {
        left -= (double)stride;
        stride = pacing_cow_stride(stride, (usec_t)((double)stride / bytes_per_s * 1e6), memory);
    }
    return n;
}

Test(pacing, the_number_of_measurements_does_not_depend_on_the_write_rate)
{
    for (int64_t rate = 100; rate <= 1000000000; rate *= 10) {
        int n = measurements((double)rate, 100, 512 << 20);
        cr_expect(n >= 95 && n <= 115, "%d at %lld bytes per second", n, (long long)rate);
    }
}

Test(pacing, a_large_process_measures_less_often)
{
    cr_expect_leq(measurements(2e8, 100, (size_t)20 << 30), 16);
}

Test(pacing, a_burst_does_not_postpone_the_next_measurement_for_long)
{
    cr_expect_leq(pacing_cow_stride(1000, 0, 0), 8001);
    cr_expect_geq(pacing_cow_stride(0, 1000000000, 0), 1);
}

/* ---- background work ---- */

/* A loop that repeats one iteration with requests and then some without, while the work never ends. */
struct load {
    enum work_kind kind;
    usec_t requests_us;
    int free_turns;
    usec_t overhead_us; /* of each iteration */
    int effort;
    unsigned askers;
};

struct outcome {
    double per_request_us;    /* the time of the work, relative to that of the requests */
    usec_t longest_served_us; /* of the slices that delayed replies */
    usec_t last_free_us;
};

static struct outcome run_under(struct load l)
{
    enum { ROUNDS = 2000 };
    struct pacing_account account = { 0 };
    struct outcome o = { 0 };
    for (int round = 0; round < ROUNDS; round++) {
        for (int i = 0; i <= l.free_turns; i++) {
            const struct pacing_turn t = {
                .kind = l.kind,
                .effort = l.effort ? l.effort : 1,
                .askers = l.askers,
                .askers_of_kind = l.askers,
                .has_served = i == 0,
                .follows_served = i == 1 || l.free_turns == 0,
                .elapsed_us = l.overhead_us + (i == 0 ? l.requests_us : 0),
            };
            struct pacing_decision d = pacing_background(account, &t);
            account = pacing_spend(d.account, d.slice_us);
            o.per_request_us += (double)d.slice_us / (double)(l.requests_us * ROUNDS);
            if (!t.has_served)
                o.last_free_us = d.slice_us;
            else if (d.slice_us > o.longest_served_us)
                o.longest_served_us = d.slice_us;
        }
    }
    return o;
}

Test(pacing, no_reply_waits_for_background_work_while_the_node_has_free_time)
{
    for (enum work_kind kind = WORK_UPKEEP; kind <= WORK_IMPORT; kind++) {
        struct outcome lone = run_under((struct load){ kind, .requests_us = 15, .free_turns = 4, .overhead_us = 2 });
        cr_expect_eq(lone.longest_served_us, 0, "%d", kind);
        cr_expect_eq(lone.last_free_us, 20, "%d", kind);
        struct outcome pipelines = run_under((struct load){ kind, .requests_us = 900, .free_turns = 100 });
        cr_expect_eq(pipelines.longest_served_us, 0, "%d", kind);
    }
}

Test(pacing, each_kind_of_work_gets_its_share_of_a_saturated_node)
{
    static const struct {
        struct load load;
        double expected;
    } cases[] = {
        { { WORK_UPKEEP, 10 }, 2 },
        { { WORK_UPKEEP, 500 }, 2 },
        { { WORK_UPKEEP, 1000 }, 1 },
        { { WORK_UPKEEP, 50000 }, 0.02 },
        { { WORK_UPKEEP, 500, .effort = 10 }, 20 },
        { { WORK_UPKEEP, 1000, .askers = 2 }, 0.5 },
        { { WORK_UPKEEP, 150, .free_turns = 1 }, 1 }, /* A single free iteration does not cancel the debt. */
        { { WORK_SYNC, 100 }, 8 },
        { { WORK_SYNC, 1000 }, 5 },
        { { WORK_SYNC, 90000 }, 1.0 / 3 },
        { { WORK_COPY, 30 }, 1.0 / 3 },
        { { WORK_COPY, 90000 }, 1.0 / 3 },
        { { WORK_COPY, 30000, .free_turns = 50 }, 1.0 / 3 }, /* Free time counts toward the share. */
        { { WORK_COPY, 600, .askers = 2 }, 1.0 / 6 },
        { { WORK_IMPORT, 50 }, 1 },
        { { WORK_IMPORT, 10000 }, 1 },
        { { WORK_IMPORT, 50000 }, 0.2 },
        { { WORK_URGENT, 10 }, 100 },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        double got = run_under(cases[i].load).per_request_us;
        cr_expect_float_eq(got, cases[i].expected, cases[i].expected / 50, "case %zu: %f", i, got);
    }
}

Test(pacing, an_import_that_asks_before_the_requests_gets_its_share)
{
    const struct pacing_turn t = { WORK_IMPORT, .effort = 1, .follows_served = true, .elapsed_us = 5000 };
    struct pacing_decision d = pacing_background((struct pacing_account){ 0 }, &t);
    cr_expect(d.slice_us == 20 && !d.is_owed);
    d = pacing_background(d.account, &t);
    cr_expect(d.slice_us == 5000 && d.is_owed);
}

Test(pacing, slices_are_longer_while_no_client_is_active)
{
    struct pacing_turn t = { .effort = 1, .quiet_us = 99999 };
    cr_expect_eq(pacing_background((struct pacing_account){ 0 }, &t).slice_us, 20);
    t.quiet_us++;
    cr_expect_eq(pacing_background((struct pacing_account){ 0 }, &t).slice_us, 500);
}

Test(pacing, work_that_runs_together_splits_a_free_iteration_but_each_gets_some)
{
    cr_expect_eq(run_under((struct load){ WORK_UPKEEP, 1, .free_turns = 4, .askers = 2 }).last_free_us, 10);
    cr_expect_eq(run_under((struct load){ WORK_COPY, 1, .free_turns = 4, .askers = 100 }).last_free_us, 1);
}

Test(pacing, slices_grow_with_a_lasting_overhead_but_not_after_a_preemption)
{
    cr_expect_eq(run_under((struct load){ WORK_UPKEEP, 1, .free_turns = 9, .overhead_us = 25 }).last_free_us, 100);
    cr_expect_eq(run_under((struct load){ WORK_UPKEEP, 1, .free_turns = 9, .overhead_us = 5000 }).last_free_us, 1000);
    const struct pacing_turn preempted = { .effort = 1, .elapsed_us = 5000 };
    struct pacing_decision d = pacing_background((struct pacing_account){ .overhead_us = 2 }, &preempted);
    cr_expect_eq(d.slice_us, 20);
    cr_expect_eq(d.account.owed_us, 0);
}

Test(pacing, one_slow_command_delays_only_a_few_later_requests)
{
    struct pacing_turn t = { WORK_COPY, .effort = 1, .has_served = true, .elapsed_us = 10000000 };
    struct pacing_decision d = pacing_background((struct pacing_account){ 0 }, &t);
    cr_expect_eq(d.slice_us, 0);
    t.elapsed_us = 10;
    int delayed = 0;
    for (; (d = pacing_background(pacing_spend(d.account, d.slice_us), &t)).slice_us; delayed++)
        cr_assert_leq(d.slice_us, 1000);
    cr_expect(delayed > 0 && delayed <= 11, "%d", delayed);
}
