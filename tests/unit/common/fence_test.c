/* When the reply fence lets output leave. */
#include <criterion/criterion.h>

#include "common/fence.h"

/* Releases what the state allows, and returns the number of bytes. */
static size_t release(struct fence *f, struct fence_output *outputs, struct fence_state s)
{
    size_t bytes = 0;
    for (struct fence_entry e; fence_release(f, &s, &e); bytes += e.bytes)
        fence_clear(&outputs[e.conn], &e);
    return bytes;
}

Test(fence, output_needs_both_the_commit_and_the_lease)
{
    static const struct {
        struct fence_state state;
        size_t cleared;
    } cases[] = {
        { { .offset = 10, .commit = 10, .lease_until = 101, .now = 100 }, 5 },
        { { .offset = 11, .commit = 10, .lease_until = 101, .now = 100 }, 0 },
        { { .offset = 10, .commit = 10, .lease_until = 100, .now = 100 }, 0 },
        { { .offset = FENCE_UNKNOWN, .commit = INT64_MAX, .lease_until = 101, .now = 100 }, 0 },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct fence f = { 0 };
        struct fence_output o = { 0 };
        fence_submit(&f, &cases[i].state, 0, &o, 5);
        cr_assert_eq(o.cleared, cases[i].cleared, "case %zu", i);
        cr_assert_eq(f.bytes, 5 - cases[i].cleared, "case %zu", i);
        fence_done(&f);
    }
}

Test(fence, a_client_that_keeps_writing_gets_its_earlier_replies)
{
    struct fence f = { 0 };
    struct fence_output o = { 0 };
    for (int i = 1; i <= 10000; i++) /* the ring grows */
        fence_submit(&f, &(struct fence_state){ i, 0, 1000000, i }, 0, &o, (size_t)i * 5);
    cr_assert(fence_is_full(&o));
    cr_assert_eq(release(&f, &o, (struct fence_state){ 10000, 3, 1000000, 20000 }), 15);
    cr_assert_eq(release(&f, &o, (struct fence_state){ 10000, 10000, 1000000, 20000 }), 49985);
    cr_assert_not(fence_is_full(&o));
    cr_assert_eq(o.cleared, 50000);
    fence_done(&f);
}

Test(fence, the_lease_must_cover_the_time_of_the_command_not_of_the_release)
{
    struct fence f = { 0 };
    struct fence_output o = { 0 };
    fence_submit(&f, &(struct fence_state){ 1, 1, 50, 100 }, 0, &o, 5);
    cr_assert_eq(release(&f, &o, (struct fence_state){ 1, 1, 100, 500 }), 0);
    cr_assert_eq(release(&f, &o, (struct fence_state){ 1, 1, 101, 500 }), 5);
    fence_done(&f);
}

Test(fence, output_during_a_script_waits_for_the_commit_of_the_script)
{
    struct fence f = { 0 };
    struct fence_output o = { 0 };
    fence_submit(&f, &(struct fence_state){ FENCE_UNKNOWN, 10, 1000, 100 }, 0, &o, 5);
    cr_assert_eq(release(&f, &o, (struct fence_state){ FENCE_UNKNOWN, 20, 1000, 200 }), 0);
    cr_assert_eq(release(&f, &o, (struct fence_state){ 30, 20, 1000, 300 }), 0);
    cr_assert_eq(release(&f, &o, (struct fence_state){ 40, 30, 1000, 400 }), 5);
    fence_done(&f);
}

Test(fence, exempt_output_never_overtakes_fenced_output)
{
    struct fence f = { 0 };
    struct fence_output o = { 0 };
    cr_assert(fence_exempt(&o, 0, 3));
    cr_assert(fence_exempt(&o, 3, 7));
    fence_submit(&f, &(struct fence_state){ 1, 0, 1000, 100 }, 0, &o, 7);
    cr_assert_not(fence_exempt(&o, 12, 19), "five new bytes precede it");
    fence_submit(&f, &(struct fence_state){ 1, 0, 1000, 100 }, 0, &o, 19);
    cr_assert_not(fence_exempt(&o, 19, 26), "held bytes precede it");
    cr_assert_eq(o.cleared, 7);
    struct fence_entry e;
    cr_assert(fence_drop(&f, &e));
    cr_assert_eq(e.bytes, 12);
    cr_assert_not(fence_drop(&f, &e));
    fence_done(&f);
}
