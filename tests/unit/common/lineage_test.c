/* The rule that decides whether a full sync would destroy data, and its text form. */
#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/lineage.h"
#include "common/prng.h"

enum { OLD = 1000, NEW = 2000 };

/* `story` has one word per segment: the letter of its ID, how it ended, its offset, and optionally "@time". */
static struct lineage make(int64_t origin, const char *story)
{
    struct lineage l = { .origin = origin, .origin_at = origin, .complete = origin > LINEAGE_ORIGIN_FOREIGN };
    for (char *p = (char *)story; *p;) {
        char id[LINEAGE_ID_LEN + 1] = { 0 };
        memset(id, p[0], LINEAGE_ID_LEN);
        enum lineage_end how = (enum lineage_end)p[1];
        l.changed = strtoll(p + 2, &p, 10);
        lineage_push(&l, id, l.changed, how, *p == '@' ? strtoll(p + 1, &p, 10) : 0);
        p += *p == ' ';
    }
    return l;
}

Test(lineage, a_restart_loses_data_and_a_promotion_gives_it_up)
{
    static const struct {
        const char *master, *replica;
        enum lineage_verdict verdict;
    } cases[] = {
        { "ao200", "ao100", LINEAGE_KEPT },
        { "ar100 bo150", "ao100", LINEAGE_KEPT },
        { "ar50 bo5000", "ao100", LINEAGE_LOST }, /* a larger offset in another history means nothing */
        { "ap50 bo60", "ao100", LINEAGE_SUPERSEDED },
        { "ar50 bp70 co90", "ao100", LINEAGE_LOST },             /* a later promotion does not excuse the restart */
        { "ar50@9 co50", "ar100@5 bo100", LINEAGE_LOST },        /* both restarted; ours are the newer files */
        { "ar100 co150", "ap100 bo500", LINEAGE_LOST },          /* from a snapshot of its time as a replica */
        { "ar100@9 co100", "ar100@5 bo500", LINEAGE_LOST },      /* a second time from the same snapshot */
        { "ar100@5 bo500", "ar100@9 co120", LINEAGE_SUPERSEDED },
        { "ar100@9 bo100", "ar50@5 co70", LINEAGE_SUPERSEDED },
        { "ar0 co0", "an0 bo0", LINEAGE_LOST }, /* writes before the first replica are not counted */
        { "an100 bo900", "ao100", LINEAGE_KEPT },
        { "bo10", "ao100", LINEAGE_UNPROVEN }, /* the same origin, but it has forgotten its IDs */
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct lineage master = make(OLD, cases[i].master), replica = make(OLD, cases[i].replica);
        cr_assert_eq(lineage_judge(&master, &replica, NULL), cases[i].verdict, "%s against %s", cases[i].master,
                     cases[i].replica);
    }
}

Test(lineage, a_restart_from_the_files_of_a_replaced_promotion_loses_data)
{
    static const struct {
        const char *master, *replica;
        bool lost;
    } cases[] = {
        { "ap100@1 br100@9 co100", "ap90@2 do95", true },
        { "ap100@1 br150@9 co150", "ap90@2 do900", true },
        { "ap100@1 br150@9 cp160@10 eo500", "ap90@2 do900", true },
        { "ap100@1 br150@9 co5000", "ap90@2 do900", false }, /* The master has written more since. */
        { "ap100@1 bp120@2 cr150@9 eo150", "ap90@3 do900", true },
        { "ap100@1 br120@2 cr150@9 eo150", "ap90@3 do900", true },
        { "ap100@1 br120@5 cr150@9 eo150", "ap90@3 dp500@6 fo900", true },
        { "ap100@2 br150@9 co150", "ap90@1 dp500@3 eo900", true },
        { "ap100@1 br150@9 co150", "ar500@2 dp600@3 eo900", true },
        { "ap100@1 br150@9 co150", "ar50@2 dp600@3 eo900", false }, /* The replica's branch lost data first. */
        { "ap100@1 br900@9 co900", "ap90@2 do150", false },         /* The files have more than the replica. */
        { "ap100@1 bn110@3 cr110@9 eo110", "ap90@2 do900", false }, /* They may have, because of uncounted writes. */
        { "ap100@1 br150@2 co5000", "ap90@3 do900", false },        /* They were current at the restart. */
        { "ap100@2 br150@9 co150", "ap90@1 do900", false },         /* The master has the last promotion. */
        { "ap100@1 bp120@3 cr150@9 eo150", "ap90@2 do900", false },
        { "ap100@1 br150@9 co150", "ao900", false },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct lineage master = make(OLD, cases[i].master), replica = make(OLD, cases[i].replica);
        if (cases[i].lost) {
            cr_expect_eq(lineage_judge(&master, &replica, NULL), LINEAGE_LOST, "case %zu", i);
            cr_expect(lineage_order(&master, &replica) < 0 && lineage_order(&replica, &master) > 0, "case %zu", i);
            lineage_accept(&master, &replica);
        }
        cr_expect_eq(lineage_judge(&master, &replica, NULL), LINEAGE_SUPERSEDED, "case %zu", i);
    }
}

Test(lineage, a_master_outlasts_a_promotion_only_if_its_own_file_has_more)
{
    static const struct {
        const char *replica;
        int written; /* by the master */
        enum lineage_tail tail;
        bool elected;
        bool outlasted;
    } cases[] = {
        { "ap100 co500", 900, LINEAGE_TAIL_PENDING, false, true },
        { "ap100 co500", 900, LINEAGE_TAIL_GIVEN_UP, false, true },
        { "ap100 co901", 900, LINEAGE_TAIL_PENDING, false, false },
        { "ap100 co500", 400, LINEAGE_TAIL_PENDING, false, false },
        { "ap100 cn200 do500", 900, LINEAGE_TAIL_PENDING, false, false },
        { "ap100 co500", 900, LINEAGE_TAIL_GUARDED, false, false }, /* The snapshot may precede a full sync. */
        { "ap100 co500", 900, LINEAGE_TAIL_PENDING, true, false },  /* It had been made a replica. */
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct lineage master = make(OLD, "ar900 bo900"), replica = make(OLD, cases[i].replica);
        master.changed = cases[i].written;
        master.v[0].tail = cases[i].tail;
        master.v[0].elected = cases[i].elected;
        struct lineage_loss loss;
        cr_assert_eq(lineage_judge(&master, &replica, &loss), LINEAGE_LOST, "case %zu", i);
        cr_expect_eq(loss.outlasted, cases[i].outlasted, "case %zu", i);
    }
}

Test(lineage, only_what_was_served_after_the_fork_outweighs_a_replica)
{
    struct lineage master = make(OLD, "ar50 br1000 co1000");
    struct lineage early = make(OLD, "ao100"), late = make(OLD, "ar50 bo1010");
    struct lineage_loss loss;
    char text[LINEAGE_TEXT];
    master.timed = true;
    master.v[1].served = 900;
    lineage_parse(bytes_of(text, lineage_format(&master, text)), &master);
    cr_assert(lineage_judge(&master, &early, &loss) == LINEAGE_LOST && loss.outweighed);
    cr_assert(lineage_judge(&master, &late, &loss) == LINEAGE_LOST && !loss.outweighed);
    master.v[0].below_floor = true;
    cr_assert(lineage_judge(&master, &early, &loss) == LINEAGE_LOST && !loss.outweighed);
}

Test(lineage, a_master_that_has_served_twice_what_it_lacks_outweighs_the_replica)
{
    static const struct {
        const char *replica;
        int served;
        bool outweighed;
    } cases[] = {
        { "ao100", 100, true },
        { "ao100", 99, false },
        { "an90 co100", 900, false },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct lineage master = make(OLD, "ar50 bo5000"), replica = make(OLD, cases[i].replica);
        struct lineage_loss loss;
        char text[LINEAGE_TEXT];
        master.timed = replica.timed = true;
        master.written = 5000;
        master.served = cases[i].served;
        replica.written = 100;
        lineage_parse(bytes_of(text, lineage_format(&master, text)), &master);
        cr_assert_eq(lineage_judge(&master, &replica, &loss), LINEAGE_LOST, "case %zu", i);
        cr_expect_eq(loss.outweighed, cases[i].outweighed, "case %zu", i);
    }
}

Test(lineage, a_restart_from_a_tail_that_was_given_up_loses_the_writes_since)
{
    struct lineage master = make(OLD, "ar100@9 co100"), replica = make(OLD, "ar50@1 bo5000");
    master.timed = replica.timed = true;
    master.written = 100;
    replica.written = 5000;
    replica.tail_from = 4000;
    replica.v[0].tail = LINEAGE_TAIL_GIVEN_UP;
    cr_expect_eq(lineage_judge(&master, &replica, NULL), LINEAGE_LOST);
    replica.tail_from = 50;
    cr_expect_eq(lineage_judge(&master, &replica, NULL), LINEAGE_SUPERSEDED, "a close takeover is not reversed");
    replica.tail_from = 4000;
    master.tail_from = 51;
    cr_expect_eq(lineage_judge(&master, &replica, NULL), LINEAGE_SUPERSEDED, "the master has more than a tail");
}

Test(lineage, pings_after_the_last_write_are_not_data)
{
    struct lineage master = make(OLD, "ar100 bo100"), replica = make(OLD, "ao114");
    replica.changed = 100;
    cr_assert_eq(lineage_judge(&master, &replica, NULL), LINEAGE_KEPT);
}

Test(lineage, messages_after_the_last_write_are_not_data)
{
    struct lineage master = make(OLD, "ar100 bo100"), replica = make(OLD, "ao900");
    replica.timed = true;
    replica.written = 100;
    cr_assert_eq(lineage_judge(&master, &replica, NULL), LINEAGE_KEPT);
}

Test(lineage, only_a_tail_yields_and_only_to_a_master_that_has_resumed_service)
{
    static const struct {
        enum lineage_tail master;
        int tail_from;
        enum lineage_verdict verdict;
        bool may_expire;
    } cases[] = {
        { LINEAGE_TAIL_GIVEN_UP, 50, LINEAGE_OVERTAKEN, false }, { LINEAGE_TAIL_GIVEN_UP, 51, LINEAGE_LOST, false },
        { LINEAGE_TAIL_PENDING, 50, LINEAGE_LOST, true },        { LINEAGE_TAIL_PENDING, 51, LINEAGE_LOST, false },
        { LINEAGE_TAIL_GUARDED, 50, LINEAGE_LOST, false },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct lineage master = make(OLD, "ar50 bo5000"), replica = make(OLD, "ao100");
        struct lineage_loss loss;
        char text[LINEAGE_TEXT];
        master.timed = replica.timed = true;
        master.written = 5000;
        master.v[0].tail = cases[i].master;
        replica.written = 100;
        replica.tail_from = cases[i].tail_from;
        lineage_parse(bytes_of(text, lineage_format(&master, text)), &master);
        lineage_parse(bytes_of(text, lineage_format(&replica, text)), &replica);
        cr_assert_eq(lineage_judge(&master, &replica, &loss), cases[i].verdict, "case %zu", i);
        cr_assert_eq(loss.may_expire, cases[i].may_expire, "case %zu", i);
        cr_assert_eq(loss.bytes, 50);
        cr_assert_eq(lineage_order(&master, &replica) > 0, cases[i].verdict == LINEAGE_OVERTAKEN, "case %zu", i);
    }
}

Test(lineage, an_elected_replica_wins_once_it_has_written_as_much_as_it_lacks)
{
    static const struct {
        const char *master, *replica;
        enum lineage_tail tail;
        bool elected;
        enum lineage_verdict verdict;
    } cases[] = {
        { "ar50 bo100", "ar100 co100", LINEAGE_TAIL_GIVEN_UP, true, LINEAGE_OVERTAKEN },
        { "ar50 bo99", "ar100 co100", LINEAGE_TAIL_GIVEN_UP, true, LINEAGE_LOST },
        { "ar50 bo900", "ar100 co100", LINEAGE_TAIL_GIVEN_UP, false, LINEAGE_LOST },
        { "ar50 bo900", "ar100 co100", LINEAGE_TAIL_PENDING, true, LINEAGE_LOST },
        { "ar50 bo900", "ar100 co100", LINEAGE_TAIL_GUARDED, true, LINEAGE_LOST },
        { "ar50 bo900", "an100 co101", LINEAGE_TAIL_GIVEN_UP, true, LINEAGE_LOST },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct lineage master = make(OLD, cases[i].master), replica = make(OLD, cases[i].replica);
        char text[LINEAGE_TEXT];
        master.timed = true;
        master.written = master.changed;
        master.v[0].tail = cases[i].tail;
        master.v[0].elected = cases[i].elected;
        lineage_parse(bytes_of(text, lineage_format(&master, text)), &master);
        cr_assert_eq(master.v[0].tail, cases[i].tail, "case %zu", i);
        cr_assert_eq(lineage_judge(&master, &replica, NULL), cases[i].verdict, "case %zu", i);
    }
}

Test(lineage, pings_do_not_make_the_files_of_a_later_restart_newer)
{
    struct lineage later = make(OLD, "ar114@9 co114"), earlier = make(OLD, "ar100@5 bp100 do500");
    later.changed = 100;
    cr_assert_eq(lineage_judge(&later, &earlier, NULL), LINEAGE_LOST);
    cr_assert_eq(lineage_judge(&earlier, &later, NULL), LINEAGE_KEPT);
}

Test(lineage, unrelated_data_yields_to_the_older_origin_but_never_to_an_empty_master)
{
    static const struct {
        int64_t master, replica;
        bool empty;
        enum lineage_verdict verdict;
    } cases[] = {
        { NEW, OLD, false, LINEAGE_LOST },
        { OLD, NEW, false, LINEAGE_SUPERSEDED },
        { NEW, LINEAGE_ORIGIN_FOREIGN, false, LINEAGE_LOST },
        { NEW, LINEAGE_ORIGIN_UNKNOWN, false, LINEAGE_UNPROVEN },
        { LINEAGE_ORIGIN_UNKNOWN, OLD, false, LINEAGE_UNPROVEN },
        { LINEAGE_ORIGIN_UNKNOWN, LINEAGE_ORIGIN_UNKNOWN, true, LINEAGE_LOST },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct lineage master = make(cases[i].master, "bo5000"), replica = make(cases[i].replica, "ao100");
        struct lineage_loss loss = { 0 };
        master.empty = cases[i].empty;
        cr_assert_eq(lineage_judge(&master, &replica, &loss), cases[i].verdict, "case %zu", i);
        cr_assert_eq(loss.wrote_since, cases[i].verdict == LINEAGE_LOST && !cases[i].empty, "case %zu", i);
    }
}

Test(lineage, a_wrong_clock_does_not_let_a_new_master_replace_replicated_data)
{
    struct lineage master = make(OLD, "bo5000"), replica = make(NEW, "cn0 ao100");
    cr_assert_eq(lineage_judge(&master, &replica, NULL), LINEAGE_LOST);
    cr_assert_eq(lineage_judge(&replica, &master, NULL), LINEAGE_SUPERSEDED);
}

Test(lineage, a_loss_that_an_operator_accepted_is_not_refused_again)
{
    struct lineage replica = make(OLD, "ao100"), masters[] = { make(OLD, "ar50 bo60"), make(NEW, "bo60") };
    for (size_t i = 0; i < 2; i++) {
        cr_assert_eq(lineage_judge(&masters[i], &replica, NULL), LINEAGE_LOST);
        lineage_accept(&masters[i], &replica);
        cr_assert_eq(lineage_judge(&masters[i], &replica, NULL), LINEAGE_SUPERSEDED);
    }
}

Test(lineage, candidates_are_ordered_within_one_history)
{
    static const char *const better_then_worse[][2] = {
        { "ao200", "ao100" },
        { "ap100 bo120", "ao900" }, /* the deposed master has the larger offset */
        { "ao100", "ar50 bo900" },
    };
    for (size_t i = 0; i < sizeof(better_then_worse) / sizeof(*better_then_worse); i++) {
        struct lineage a = make(OLD, better_then_worse[i][0]), b = make(OLD, better_then_worse[i][1]);
        cr_assert(lineage_order(&a, &b) > 0 && lineage_order(&b, &a) < 0, "case %zu", i);
    }
}

static void describe_restart(struct lineage *l, struct prng *p)
{
    struct lineage_segment *s = &l->v[l->n - 1];
    s->tail = (enum lineage_tail)prng_below(p, 3);
    s->elected = s->tail != LINEAGE_TAIL_GUARDED && !prng_below(p, 3);
    s->below_floor = s->tail == LINEAGE_TAIL_GUARDED && !prng_below(p, 8);
    s->served = l->served;
    l->served = 0;
}

/* Extends `l` by some writes and, usually, a new segment. */
static void grow(struct lineage *l, struct prng *p, int64_t *clock)
{
    static const enum lineage_end ends[] = { LINEAGE_RENAMED, LINEAGE_PROMOTED, LINEAGE_RESTARTED, LINEAGE_RESTARTED };
    struct lineage_segment last = l->v[--l->n];
    last.end += (int64_t)prng_below(p, 3);
    l->changed = last.end;
    if (prng_below(p, 4)) {
        lineage_push(l, last.id, last.end, ends[prng_below(p, 4)], ++*clock);
        if (l->v[l->n - 1].how == LINEAGE_RESTARTED)
            describe_restart(l, p);
        (void)snprintf(last.id, sizeof(last.id), "%040llx", (long long)*clock);
    }
    lineage_push(l, last.id, last.end, LINEAGE_OPEN, 0);
    l->timed = prng_below(p, 8);
    l->written = l->changed - (l->changed && !prng_below(p, 4));
    l->tail_from = l->written - (int64_t)prng_below(p, (uint64_t)(l->written < 4 ? l->written : 4) + 1);
    l->served += prng_below(p, 3) ? 0 : (int64_t)prng_below(p, 5);
}

/* Otherwise two nodes would replace each other forever. */
Test(lineage, two_nodes_never_both_refuse_to_copy_each_other)
{
    int refused = 0, overtaken = 0, outweighed = 0;
    for (uint64_t seed = 1; seed <= 5000; seed++) {
        struct prng p;
        prng_init(&p, seed);
        int64_t clock = NEW;
        struct lineage a = make(OLD, "ao0");
        for (uint64_t i = prng_below(&p, 20); i > 0; i--)
            grow(&a, &p, &clock);
        struct lineage b = prng_below(&p, 5) ? a : make(NEW, "bo0");
        for (uint64_t i = prng_below(&p, 12); i > 0; i--)
            grow(prng_below(&p, 2) ? &a : &b, &p, &clock);
        int lost = (lineage_judge(&a, &b, NULL) == LINEAGE_LOST) + (lineage_judge(&b, &a, NULL) == LINEAGE_LOST);
        cr_assert_leq(lost, 1, "seed %llu", (unsigned long long)seed);
        cr_assert_eq(lineage_order(&a, &b), -lineage_order(&b, &a), "seed %llu", (unsigned long long)seed);
        refused += lost;
        struct lineage_loss loss = { 0 };
        overtaken += lineage_judge(&a, &b, &loss) == LINEAGE_OVERTAKEN;
        outweighed += loss.outweighed;

        char text[LINEAGE_TEXT], again[LINEAGE_TEXT];
        size_t n = lineage_format(&a, text);
        lineage_parse(bytes_of(text, n), &b);
        cr_assert(lineage_format(&b, again) == n && memcmp(text, again, n) == 0, "seed %llu", (unsigned long long)seed);
    }
    cr_assert_gt(refused, 500);
    cr_assert(overtaken > 20 && outweighed > 20, "%d and %d", overtaken, outweighed);
}

#define ID_A "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"

Test(lineage, the_list_of_an_earlier_release_and_damaged_details_prove_no_loss)
{
    static const char *const texts[] = { ID_A ":50", ID_A ":50 omitted:3:4", ID_A ":50 history:5:5:50:1:x7",
                                         ID_A ":50 history:5", ID_A ":50 history:-1:5:50:1:r7" };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++) {
        struct lineage master, replica = make(OLD, "ao100");
        lineage_parse(bytes_of_str(texts[i]), &master);
        cr_assert(master.n == 1 && master.v[0].end == 50 && master.origin == LINEAGE_ORIGIN_UNKNOWN, "%s", texts[i]);
        cr_assert_eq(lineage_judge(&master, &replica, NULL), LINEAGE_SUPERSEDED, "%s", texts[i]);
    }
}
