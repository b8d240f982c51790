/* Sentinels in a world of their own: what they agree on, whatever happens to them. */
#include <stdlib.h>

#include "tests/unit/sentinel/world.h"

TestSuite(sentinel, .timeout = 60);

static bool all_know_all(const struct world *w)
{
    bool so = true;
    for (int i = 0; i < w->sentinels_n; i++) {
        char *reply = world_ask((struct world *)w, i, "SENTINEL ckquorum m");
        char usable[32];
        (void)snprintf(usable, sizeof(usable), "OK %d usable", w->sentinels_n);
        so = so && strstr(reply, usable);
        mem_free(reply);
        reply = world_ask((struct world *)w, i, "SENTINEL replicas m");
        so = so && atoi(reply + 1) == w->nodes_n - 1;
        mem_free(reply);
    }
    return so;
}

/* One master, which all Sentinels name and all nodes that live follow. */
static bool all_agree(const struct world *w)
{
    int master = world_master_seen_by((struct world *)w, 0);
    for (int i = 0; i < w->sentinels_n; i++)
        if (!w->sentinel_gone[i] && world_master_seen_by((struct world *)w, i) != master)
            return false;
    for (int i = 0; i < w->nodes_n; i++)
        if (!w->nodes[i].gone && !w->nodes[i].frozen && w->nodes[i].master != (i == master ? -1 : master))
            return false;
    return !w->nodes[master].gone && !w->nodes[master].frozen;
}

static struct world *begin(uint64_t seed, int sentinels, int nodes)
{
    struct world *w = mem_zalloc(sizeof(*w));
    world_init(w, seed, sentinels, nodes);
    (void)world_until(w, all_know_all, 15000, "they find the replicas and each other");
    world_run(w, 1000); /* and have asked the replicas */
    return w;
}

static void end(struct world *w)
{
    world_done(w);
    mem_free(w);
}

static bool moved(const struct world *w)
{
    return world_master_seen_by((struct world *)w, 0) != 0 && all_agree(w);
}

static bool somebody_tries(const struct world *w)
{
    return world_had(w, 0, "+try-failover") || world_had(w, 1, "+try-failover") || world_had(w, 2, "+try-failover");
}

static int promoted_alone(const struct world *w)
{
    return w->nodes[1].told_no_one + w->nodes[2].told_no_one + w->nodes[3].told_no_one;
}

static bool somebody_is_promoted(const struct world *w)
{
    return promoted_alone(w) > 0;
}

static bool one_master(const struct world *w)
{
    int n = 0;
    for (int i = 0; i < w->nodes_n; i++)
        n += w->nodes[i].master < 0;
    return n == 1;
}

Test(sentinel, a_dead_master_is_replaced_by_the_replica_with_most_data)
{
    struct world *w = begin(1, 3, 3);
    w->nodes[0].gone = true;
    msec_t took = world_until(w, moved, 15000, "another master");
    cr_expect_lt(took, 6000, "%d ms", (int)took);
    cr_expect_eq(world_master_seen_by(w, 1), 2, "the larger offset");
    w->nodes[0].gone = false; /* comes back as a master */
    w->nodes[0].master = -1;
    (void)world_until(w, all_agree, 30000, "the old one is told to follow");
    end(w);
}

/* Redis lets it take writes for 8 s, which are lost then. */
Test(sentinel, a_master_that_is_back_when_its_successor_is_promoted_follows_at_once)
{
    struct world *w = begin(11, 3, 3);
    w->nodes[0].frozen = true;
    (void)world_until(w, somebody_is_promoted, 15000, "a successor");
    w->nodes[0].frozen = false;
    cr_expect_lt(world_until(w, one_master, 15000, "the old one follows"), 200);
    (void)world_until(w, all_agree, 30000, "all agree");
    end(w);
}

Test(sentinel, a_master_that_is_back_before_a_successor_is_chosen_hands_over)
{
    struct world *w = begin(12, 3, 3);
    w->nodes[0].frozen = true;
    (void)world_until(w, somebody_tries, 15000, "a failover");
    w->nodes[0].frozen = false;
    (void)world_until(w, all_agree, 30000, "all agree");
    cr_expect_eq(promoted_alone(w), 0, "writes to the old master would be lost");
    end(w);
}

/* Too quickly to be down. */
static void restart(struct world *w, int n)
{
    w->nodes[n].gone = true;
    world_run(w, 300);
    w->nodes[n].gone = false;
    w->nodes[n].started_at = w->now;
}

Test(sentinel, a_master_that_came_back_without_its_data_is_replaced_by_who_has_them)
{
    struct world *w = begin(13, 3, 3);
    restart(w, 0);
    w->nodes[1].guards = true; /* the other one, with the larger offset, follows the empty master */
    cr_expect_lt(world_until(w, moved, 15000, "another master"), 6000);
    cr_expect_eq(world_master_seen_by(w, 0), 1);
    end(w);
}

/* Each of them keeps the data until it is told to follow the new master, one after the other. */
Test(sentinel, a_replica_that_guards_against_the_old_master_says_nothing_about_the_new_one)
{
    for (uint64_t seed = 20; seed < 30; seed++) {
        struct world *w = begin(seed, 3, 4);
        restart(w, 0);
        for (int i = 1; i < 4; i++)
            w->nodes[i].guards = true;
        (void)world_until(w, moved, 30000, "another master");
        int master = world_master_seen_by(w, 0);
        world_run(w, 30000);
        cr_expect_eq(promoted_alone(w), 1, "seed %d: promoted %d times", (int)seed, promoted_alone(w));
        cr_expect_eq(world_master_seen_by(w, 0), master);
        for (int i = 0; i < 3; i++)
            cr_expect_not(world_had(w, i, "+sdown master m 127.0.0.1 7003"), "%s", buf_cstr(&w->events[i]));
        end(w);
    }
}

Test(sentinel, a_replica_that_was_away_does_not_replace_a_master_that_has_served_long_without_its_data)
{
    struct world *w = begin(14, 3, 3);
    w->nodes[1].frozen = true;
    restart(w, 0);
    world_run(w, 100000);
    w->nodes[1].frozen = false;
    w->nodes[1].guards = w->nodes[1].loss_is_old = true;
    world_run(w, 30000);
    cr_expect_eq(world_master_seen_by(w, 0), 0, "the writes since would be lost");
    cr_expect_not(somebody_tries(w));
    end(w);
}

/* It was made a replica by a command, which no file knows. */
Test(sentinel, a_replica_that_came_back_as_an_empty_master_does_not_replace_one_with_data)
{
    struct world *w = begin(15, 3, 3);
    w->nodes[2].master = -1;
    restart(w, 2);
    world_run(w, 2000);
    w->nodes[0].gone = true;
    (void)world_until(w, moved, 15000, "another master");
    cr_expect_eq(world_master_seen_by(w, 0), 1);
    end(w);

    w = begin(16, 3, 2);
    w->nodes[1].master = -1;
    restart(w, 1);
    world_run(w, 2000);
    char *reply = world_ask(w, 0, "SENTINEL failover m");
    cr_expect(strstr(reply, "NOGOODSLAVE"), "%s", reply);
    mem_free(reply);
    (void)world_until(w, all_agree, 30000, "it is told to follow");
    cr_expect_eq(world_master_seen_by(w, 0), 0);
    end(w);
}

Test(sentinel, a_replica_of_priority_0_is_never_chosen)
{
    struct world *w = begin(2, 3, 3);
    w->nodes[2].priority = 0;
    world_run(w, 12000); /* INFO tells */
    w->nodes[0].frozen = true;
    (void)world_until(w, moved, 15000, "another master");
    cr_expect_eq(world_master_seen_by(w, 1), 1);
    w->nodes[0].frozen = false;
    (void)world_until(w, all_agree, 30000, "the old one follows");
    end(w);
}

Test(sentinel, without_a_majority_nothing_changes)
{
    struct world *w = begin(3, 3, 3);
    w->sentinel_gone[1] = w->sentinel_gone[2] = true;
    w->nodes[0].gone = true;
    world_run(w, 40000);
    cr_expect(world_had(w, 0, "+sdown master"));
    cr_expect(!world_had(w, 0, "+switch-master"));
    char *reply = world_ask(w, 0, "SENTINEL ckquorum m");
    cr_expect(strstr(reply,
                     "-NOQUORUM 1 usable Sentinels. Not enough available Sentinels to reach the specified quorum for "
                     "this master. Not enough available Sentinels to reach the majority and authorize a failover"));
    mem_free(reply);
    w->sentinel_gone[1] = w->sentinel_gone[2] = false;
    (void)world_until(w, moved, 60000, "the others are back");
    end(w);
}

Test(sentinel, one_that_was_stopped_does_nothing_for_a_while)
{
    struct world *w = begin(4, 3, 3);
    w->sentinel_gone[0] = true;
    world_run(w, 5000);
    w->sentinel_gone[0] = false;
    world_run(w, 1000);
    cr_expect(world_had(w, 0, "+tilt #tilt mode entered"));
    w->nodes[0].gone = true;
    world_run(w, 5000);
    cr_expect(!world_had(w, 0, "+try-failover"));
    (void)world_until(w, moved, 60000, "the others do it");
    world_run(w, 30000);
    cr_expect(world_had(w, 0, "-tilt #tilt mode exited"));
    end(w);
}

Test(sentinel, a_failover_that_is_asked_for_needs_no_votes)
{
    struct world *w = begin(5, 3, 3);
    w->sentinel_gone[1] = w->sentinel_gone[2] = true;
    char *reply = world_ask(w, 0, "SENTINEL failover m");
    cr_expect_str_eq(reply, "+OK\r\n");
    mem_free(reply);
    reply = world_ask(w, 0, "SENTINEL failover m");
    cr_expect_str_eq(reply, "-INPROG Failover already in progress\r\n");
    mem_free(reply);
    w->sentinel_gone[1] = w->sentinel_gone[2] = false;
    (void)world_until(w, moved, 15000, "the new master");
    end(w);
}

Test(sentinel, a_master_that_serves_hands_over)
{
    struct world *w = begin(7, 3, 3);
    mem_free(world_ask(w, 0, "SENTINEL failover m"));
    cr_expect_lt(world_until(w, moved, 15000, "the new master"), 5000);
    cr_expect_eq(promoted_alone(w), 0, "writes to the old master would be lost");
    end(w);
}

Test(sentinel, a_replica_is_promoted_without_a_master_that_does_not_hand_over)
{
    for (int how = REFUSES_HANDOVER; how <= FORGETS_HANDOVER; how++) {
        struct world *w = begin(8, 3, 3);
        w->nodes[0].failover = (enum handover_answer)how;
        mem_free(world_ask(w, 0, "SENTINEL failover m"));
        (void)world_until(w, moved, 30000, "the new master");
        cr_expect_eq(promoted_alone(w), 1);
        cr_expect_eq(w->nodes[0].aborts, how == FORGETS_HANDOVER, "a handover must not outlive its failover");
        end(w);
    }
}

Test(sentinel, a_master_is_not_handed_over_to_a_replica_that_has_just_gone_silent)
{
    for (int silent = 1; silent <= 2; silent++) {
        struct world *w = begin(17, 3, 3);
        w->nodes[2].frozen = true; /* the one with the larger offset */
        w->nodes[1].frozen = silent == 2;
        mem_free(world_ask(w, 0, "SENTINEL failover m"));
        world_run(w, 15000);
        cr_expect_eq(world_master_seen_by(w, 0), silent == 1 ? 1 : 0);
        cr_expect_eq(w->nodes[0].handovers, silent == 1);
        cr_expect_eq(promoted_alone(w), 0);
        end(w);
    }
}

Test(sentinel, a_master_that_has_just_restarted_is_asked_to_hand_over)
{
    struct world *w = begin(23, 3, 3);
    for (int i = 0; i < 3; i++)
        mem_free(world_ask(w, i, "SENTINEL set m down-after-milliseconds 5000"));
    w->nodes[0].gone = true;
    world_run(w, 200);
    mem_free(world_ask(w, 0, "SENTINEL failover m"));
    world_run(w, 400);
    w->nodes[0].gone = false;
    (void)world_until(w, moved, 15000, "the new master");
    cr_expect_eq(promoted_alone(w), 0, "writes to the old master would be lost");
    end(w);
}

/* Three nodes with keys and one replication ID. */
static struct world *begin_with_data(uint64_t seed)
{
    struct world *w = begin(seed, 3, 3);
    for (int i = 0; i < 3; i++) {
        w->nodes[i].history = 1;
        w->nodes[i].has_keys = true;
    }
    world_run(w, 11000);
    return w;
}

Test(sentinel, a_minority_holds_a_restarted_master_only_briefly_for_a_tail)
{
    static const struct {
        bool is_tail, has_keys, brief;
    } cases[] = { { true, true, true }, { true, false, false }, { false, true, false } };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct world *w = begin_with_data(18);
        struct world_node *master = &w->nodes[0];
        w->sentinel_gone[1] = w->sentinel_gone[2] = true;
        restart(w, 0);
        master->is_ouro = true;
        w->nodes[1].guards_tail = cases[i].is_tail;
        master->has_keys = cases[i].has_keys;
        w->nodes[1].guards = true;
        world_run(w, 6000);
        cr_expect_gt(master->held_at, 0, "case %zu", i);
        cr_expect_eq(master->held_at - master->started_at < 3500, cases[i].brief, "case %zu", i);
        end(w);
    }
}

Test(sentinel, an_outweighed_replica_is_preferred_only_to_one_without_the_masters_data)
{
    for (int variant = 0; variant < 4; variant++) {
        bool has_copied = variant & 1, is_ahead = variant & 2;
        struct world *w = begin_with_data(18);
        w->nodes[1].guards = w->nodes[1].outweighed = true;
        w->nodes[0].history = 2;
        w->nodes[2].history += has_copied;
        w->nodes[2].offset = w->nodes[1].offset + (is_ahead ? 1 : -1);
        world_run(w, 11000);
        w->nodes[0].gone = true;
        (void)world_until(w, moved, 15000, "another master");
        cr_expect_eq(world_master_seen_by(w, 0), has_copied && is_ahead ? 2 : 1);
        end(w);
    }
}

Test(sentinel, a_hold_after_a_second_restart_does_not_promote_an_outweighed_replica)
{
    struct world *w = begin_with_data(18);
    w->nodes[0].is_ouro = w->nodes[1].guards = w->nodes[1].outweighed = true;
    w->nodes[2].gone = w->nodes[2].guards = true; /* The master does not list it. */
    restart(w, 0);
    world_run(w, 15000);
    cr_expect_gt(w->nodes[0].held_at, 0);
    cr_expect_eq(world_master_seen_by(w, 0), 0);
    end(w);
}

Test(sentinel, replicas_that_restarted_empty_are_promoted_only_after_a_wait)
{
    for (int returns = 0; returns < 2; returns++) {
        struct world *w = begin_with_data(18);
        w->nodes[0].frozen = true;
        for (int i = 1; i < 3; i++) {
            w->nodes[i].history = 10 + i;
            w->nodes[i].has_keys = false;
            w->nodes[i].never_linked = true;
            restart(w, i);
        }
        world_run(w, 7000);
        cr_expect_not(somebody_tries(w));
        w->nodes[0].frozen = !returns;
        world_run(w, 30000);
        cr_expect_eq(promoted_alone(w), !returns);
        end(w);
    }
}

Test(sentinel, replicas_that_are_still_catching_up_are_promoted_only_after_a_wait)
{
    struct world *w = begin_with_data(18);
    for (int i = 1; i < 3; i++) {
        w->nodes[i].offset = w->nodes[0].offset / 2;
        w->nodes[i].is_catching_up = true;
    }
    w->nodes[0].frozen = true;
    world_run(w, 7000);
    cr_expect_eq(promoted_alone(w), 0);
    (void)world_until(w, moved, 30000, "the master has not returned");
    end(w);
}

Test(sentinel, a_replica_that_has_missed_two_failovers_is_promoted_only_after_a_wait)
{
    struct world *w = begin_with_data(26);
    w->nodes[2].gone = true;
    w->nodes[0].origin = w->nodes[1].origin = 1000;
    w->nodes[0].previous = 2;
    w->nodes[0].history = 3;
    world_run(w, 11000);
    w->nodes[0].gone = true;
    world_run(w, 7000);
    cr_expect_eq(promoted_alone(w), 0);
    (void)world_until(w, moved, 15000, "the master has not returned");
    end(w);
}

/* The master has handed over to a replica, which has restarted empty and with its old configuration. */
Test(sentinel, a_master_that_follows_its_empty_replica_is_reinstated)
{
    struct world *w = begin_with_data(27);
    w->nodes[2].gone = true;
    w->nodes[0].master = 1;
    w->nodes[0].link_down = w->nodes[1].link_down = w->nodes[1].never_linked = true;
    w->nodes[1].history = 11;
    w->nodes[1].has_keys = false;
    restart(w, 1);
    world_run(w, 60000);
    cr_expect(w->nodes[0].master == -1 && world_master_seen_by(w, 0) == 0);
    cr_expect_eq(promoted_alone(w), 0, "the master would copy the empty replica");
    end(w);
}

Test(sentinel, a_larger_offset_of_an_ended_history_does_not_win)
{
    struct world *w = begin_with_data(19);
    w->nodes[0].previous = w->nodes[1].previous = 1;
    w->nodes[0].history = w->nodes[1].history = 2;
    w->nodes[2].offset = 1000000;
    world_run(w, 11000);
    w->nodes[0].gone = true;
    (void)world_until(w, moved, 15000, "another master");
    cr_expect_eq(world_master_seen_by(w, 0), 1);
    end(w);
}

Test(sentinel, a_master_that_restarts_as_the_replica_of_a_stranger_is_promoted_again)
{
    struct world *w = begin_with_data(20);
    w->nodes[1].gone = true;
    w->nodes[2].master = -1;
    w->nodes[2].history = 77;
    restart(w, 2);
    world_run(w, 30000);
    w->nodes[0].master = 2;
    w->nodes[0].link_down = true;
    world_run(w, 90000);
    cr_expect(w->nodes[0].master == -1 && world_master_seen_by(w, 0) == 0);
    end(w);
}

Test(sentinel, a_stranger_at_the_address_of_a_replica_is_neither_reconfigured_nor_promoted)
{
    static const struct {
        int previous;
        bool has_keys, converted;
    } cases[] = { { 0, true, false }, { 0, false, true }, { 1, true, true } };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct world *w = begin_with_data(20);
        w->nodes[2].master = -1;
        w->nodes[2].history = 77;
        w->nodes[2].previous = cases[i].previous;
        w->nodes[2].has_keys = cases[i].has_keys;
        restart(w, 2);
        world_run(w, 30000);
        cr_expect_eq(w->nodes[2].master == 0, cases[i].converted, "case %zu", i);
        cr_expect_eq(world_had(w, 0, "+unrelated-slave"), !cases[i].converted, "case %zu", i);
        w->nodes[0].gone = true;
        world_run(w, 30000);
        if (!cases[i].converted)
            cr_expect(world_master_seen_by(w, 0) == 1 && w->nodes[2].master == -1 && !w->nodes[2].told_no_one);
        end(w);
    }
}

static bool has_one_master(const struct world *w)
{
    return w->nodes[0].master >= 0;
}

Test(sentinel, a_deposed_master_that_is_reachable_again_is_converted_at_once)
{
    struct world *w = begin_with_data(21);
    w->nodes[0].frozen = true;
    (void)world_until(w, moved, 15000, "another master");
    struct world_node *successor = &w->nodes[world_master_seen_by(w, 0)];
    successor->previous = 1;
    successor->history = 2;
    world_run(w, 11000);
    w->nodes[0].frozen = false;
    cr_expect_lt(world_until(w, has_one_master, 30000, "it is told to follow"), 3000);
    end(w);
}

static bool is_promoted_again(const struct world *w)
{
    return w->nodes[0].told_no_one > 0;
}

Test(sentinel, a_deposed_master_without_another_member_is_promoted_again)
{
    struct world *w = begin_with_data(22);
    w->nodes[0].strong = "deposed";
    w->nodes[1].strong = w->nodes[2].strong = "outside";
    (void)world_until(w, is_promoted_again, 240000, "SLAVEOF NO ONE");
    cr_expect(world_master_seen_by(w, 0) == 0 && !w->nodes[1].told_no_one && !w->nodes[2].told_no_one);
    end(w);
}

static int replicas_of(struct world *w, int sentinel)
{
    char *reply = world_ask(w, sentinel, "SENTINEL replicas m");
    int n = atoi(reply + 1);
    mem_free(reply);
    return n;
}

Test(sentinel, a_dead_replica_is_forgotten_by_command_or_after_the_configured_time)
{
    struct world *w = begin(22, 3, 3);
    w->nodes[2].gone = true;
    w->nodes[2].master = -1; /* the master no longer lists it */
    char *reply = world_ask(w, 0, "SENTINEL forget-replica m 127.0.0.1 7009");
    cr_expect_str_eq(reply, "-ERR No such replica with that address\r\n");
    mem_free(reply);
    mem_free(world_ask(w, 0, "SENTINEL forget-replica m 127.0.0.1 7002"));
    mem_free(world_ask(w, 1, "SENTINEL set m forget-replica-after-milliseconds 20000"));
    world_run(w, 15000);
    cr_expect(replicas_of(w, 0) == 1 && replicas_of(w, 1) == 2);
    world_run(w, 15000);
    cr_expect(replicas_of(w, 0) == 1 && replicas_of(w, 1) == 1 && replicas_of(w, 2) == 2);
    end(w);
}

Test(sentinel, a_coordinated_failover_ends_when_the_master_refuses)
{
    struct world *w = begin(9, 3, 3);
    w->nodes[0].failover = REFUSES_HANDOVER;
    char *reply = world_ask(w, 0, "SENTINEL failover m quickly");
    cr_expect_str_eq(reply, "-ERR Unknown failover option specified\r\n");
    mem_free(reply);
    mem_free(world_ask(w, 0, "SENTINEL failover m coordinated"));
    world_run(w, 5000);
    cr_expect(world_had(w, 0, "-failover-abort-slave-timeout"));
    cr_expect_eq(promoted_alone(w), 0);
    cr_expect_eq(world_master_seen_by(w, 0), 0);
    end(w);
}

/* Whether it has failed before the request, or after it. */
Test(sentinel, a_master_that_fails_is_replaced_after_a_coordinated_failover)
{
    for (int before = 0; before < 2; before++) {
        struct world *w = begin(10, 3, 3);
        w->nodes[0].failover = REFUSES_HANDOVER;
        w->nodes[0].gone = before;
        world_run(w, before ? 500 : 0);
        for (int i = 0; i < w->sentinels_n; i++)
            mem_free(world_ask(w, i, "SENTINEL failover m coordinated"));
        world_run(w, 1000);
        w->nodes[0].gone = true;
        (void)world_until(w, moved, 60000, "the new master");
        end(w);
    }
}

static bool tries(const struct world *w)
{
    return world_had(w, 0, "+try-failover");
}

Test(sentinel, a_failover_has_the_epoch_of_the_votes_that_it_won)
{
    struct world *w = begin(6, 3, 3);
    for (int i = 1; i < 3; i++) /* the others see it, but wait */
        mem_free(world_ask(w, i, "SENTINEL set m failover-timeout 100000 quorum 3"));
    w->apart[1] = w->apart[2] = true;
    mem_free(world_ask(w, 0, "SENTINEL set m quorum 1"));
    w->nodes[0].gone = true;
    (void)world_until(w, tries, 10000, "the first tries it");
    world_tell_epoch(w, 0, 1, 5);
    w->apart[1] = w->apart[2] = false;
    (void)world_until(w, moved, 15000, "another master");
    char *reply = world_ask(w, 0, "SENTINEL master m");
    cr_expect(strstr(reply, "config-epoch\r\n$1\r\n5\r\n"), "%s\n%s", reply, buf_cstr(&w->events[0]));
    mem_free(reply);
    end(w);
}

/* A generated configuration file can have a config-epoch line and no current-epoch line. */
Test(sentinel, a_failover_outranks_a_config_epoch_that_is_above_the_current_epoch)
{
    struct world *w = begin(23, 3, 3);
    for (int i = 0; i < 2; i++) {
        char hello[128];
        int n = snprintf(hello, sizeof(hello), "127.0.0.1,%d,%s,0,m,127.0.0.1,7000,7", SENTINEL_PORT + i,
                         sentinel_id(w->sentinels[i]));
        world_publish(w, 0, bytes_of(hello, (size_t)n));
    }
    world_run(w, 1000);
    w->nodes[0].gone = true;
    (void)world_until(w, moved, 15000, "another master");
    char *reply = world_ask(w, 0, "SENTINEL master m");
    cr_expect(strstr(reply, "config-epoch\r\n$1\r\n8\r\n"), "%s", reply);
    mem_free(reply);
    end(w);
}

Test(sentinel, sentinels_that_see_a_failure_at_the_same_moment_do_not_split_the_vote)
{
    for (uint64_t seed = 30; seed < 40; seed++) {
        struct world *w = begin(seed, 5, 3);
        w->nodes[0].gone = true;
        (void)world_until(w, moved, 6000, "the first election has a winner");
        end(w);
    }
}

Test(sentinel, sentinels_with_slow_disks_repeat_a_split_vote_at_once_and_only_once)
{
    for (uint64_t seed = 30; seed < 40; seed++) {
        struct world *w = begin(seed, 3, 3);
        w->save_ms = 1200;
        w->nodes[0].gone = true;
        (void)world_until(w, moved, 19000, "a winner sooner than twice failover-timeout");
        for (int i = 0; i < 3; i++)
            cr_expect_not(world_had(w, i, "+new-epoch 3"));
        end(w);
    }
}

/* The master fails together with every Sentinel but 0 and 1, whose slow disks make them split the vote. */
static struct world *begin_split_of_two(uint64_t seed, int sentinels)
{
    struct world *w = begin(seed, sentinels, 3);
    for (int i = 0; i < sentinels; i++) {
        mem_free(world_ask(w, i, "SENTINEL set m failover-timeout 180000 quorum 2"));
        w->sentinel_gone[i] = i > 1;
    }
    w->save_ms = 600;
    w->nodes[0].gone = true;
    (void)world_until(w, tries, 10000, "it is a candidate");
    return w;
}

Test(sentinel, a_split_vote_does_not_wait_for_the_sentinel_on_the_lost_host)
{
    for (uint64_t seed = 30; seed < 40; seed++) {
        struct world *w = begin_split_of_two(seed, 3);
        world_run(w, 7000);
        for (int i = 0; i < 2; i++)
            cr_expect_not(world_had(w, i, "+new-epoch 2"), "the silent Sentinel may have elected the rival");
        (void)world_until(w, moved, 20000, "a winner sooner than twice failover-timeout");
        cr_expect(world_had(w, 0, "+new-epoch 2"), "the first vote was split");
        end(w);
    }
}

Test(sentinel, a_minority_does_not_repeat_a_split_vote_early)
{
    struct world *w = begin_split_of_two(30, 5);
    world_run(w, 60000);
    for (int i = 0; i < 2; i++)
        cr_expect_not(world_had(w, i, "+new-epoch 2"));
    end(w);
}

static bool somebody_has_chosen(const struct world *w)
{
    return world_had(w, 0, "+selected-slave") || world_had(w, 1, "+selected-slave") ||
           world_had(w, 2, "+selected-slave");
}

/* Sentinel 0 takes the vote for split, although Sentinel 2 has elected the rival, whose replica then hangs. */
Test(sentinel, a_vote_that_only_seems_split_leaves_one_master)
{
    int overlaps = 0;
    for (uint64_t seed = 30; seed < 40; seed++) {
        struct world *w = begin(seed, 3, 3);
        for (int i = 0; i < 3; i++)
            mem_free(world_ask(w, i, "SENTINEL set m failover-timeout 40000 quorum 2"));
        mem_free(world_ask(w, 2, "SENTINEL set m quorum 4")); /* It only votes. */
        w->severed[0][2] = w->severed[2][0] = true;
        w->nodes[1].priority = 1;
        world_run(w, 12000);
        w->save_ms = 600;
        w->nodes[0].gone = true;
        (void)world_until(w, somebody_has_chosen, 60000, "a leader");
        w->nodes[1].frozen = true;
        world_run(w, 30000);
        overlaps += world_had(w, 0, "+elected-leader") && world_had(w, 1, "+elected-leader");
        int announced = world_master_seen_by(w, 0);
        w->nodes[1].frozen = false;
        (void)world_until(w, moved, 120000, "one master");
        cr_expect(announced == 0 || world_master_seen_by(w, 0) == announced, "the clients' master keeps its role");
        end(w);
    }
    cr_expect_gt(overlaps, 0);
}

/* Sentinel 0 is a candidate, and its requests do not arrive. */
Test(sentinel, a_candidate_withdraws_after_voting_for_a_rival_in_a_newer_epoch)
{
    struct world *w = begin(24, 3, 3);
    w->sentinel_gone[1] = w->sentinel_gone[2] = true;
    mem_free(world_ask(w, 0, "SENTINEL set m quorum 1"));
    w->nodes[0].gone = true;
    (void)world_until(w, tries, 10000, "it is a candidate");
    char request[128];
    (void)snprintf(request, sizeof(request), "SENTINEL is-master-down-by-addr 127.0.0.1 7000 2 %s",
                   sentinel_id(w->sentinels[1]));
    mem_free(world_ask(w, 0, request));
    world_run(w, 200);
    cr_expect(world_had(w, 0, "-failover-abort-not-elected"));
    world_run(w, 19000);
    cr_expect_not(world_had(w, 0, "+new-epoch 3"), "the rival has twice failover-timeout");
    world_run(w, 2000);
    cr_expect(world_had(w, 0, "+new-epoch 3"));
    end(w);
}

/* Two of five Sentinels are running, and a third one was last heard of at the address that one of them has now. */
Test(sentinel, a_sentinel_that_takes_the_address_of_another_does_not_vote_for_both)
{
    struct world *w = begin(25, 5, 3);
    w->sentinel_gone[2] = w->sentinel_gone[3] = w->sentinel_gone[4] = true;
    char hello[128];
    int n = snprintf(hello, sizeof(hello), "127.0.0.1,%d,%s,0,m,127.0.0.1,7000,0", SENTINEL_PORT + 1,
                     sentinel_id(w->sentinels[2]));
    world_publish(w, 0, bytes_of(hello, (size_t)n));
    world_run(w, 5000);
    w->nodes[0].gone = true;
    world_run(w, 120000);
    cr_expect(somebody_tries(w));
    cr_expect_eq(promoted_alone(w), 0, "two of five are not a majority");
    w->sentinel_gone[2] = false;
    (void)world_until(w, moved, 120000, "the third one is back at its own address");
    end(w);
}

/* Masters die, freeze and come back, Sentinels are cut off and stopped: never two masters of one epoch (world.c looks
 * at that), and when all is well again, one master. */
Test(sentinel, whatever_happens_they_agree_in_the_end)
{
    enum { ROUNDS = 8 };
    const char *more = getenv("SENTINEL_WORLDS"); /* runs; 60 take a second */
    uint64_t runs = more ? strtoull(more, NULL, 10) : 60;
    for (uint64_t seed = 100; seed < 100 + runs; seed++) {
        struct world *w = begin(seed, 3 + (int)(seed % 2) * 2, 3);
        for (int round = 0; round < ROUNDS; round++) {
            int s = (int)prng_below(&w->chance, (uint64_t)w->sentinels_n), n = (int)prng_below(&w->chance, 3);
            switch (prng_below(&w->chance, 5)) {
            case 0:
                w->nodes[n].gone = !w->nodes[n].gone;
                break;
            case 1:
                w->nodes[n].frozen = !w->nodes[n].frozen;
                break;
            case 2:
                w->apart[s] = !w->apart[s];
                break;
            case 3:
                w->sentinel_gone[s] = !w->sentinel_gone[s];
                break;
            default:
                break;
            }
            world_run(w, (msec_t)prng_below(&w->chance, 15000));
        }
        for (int i = 0; i < SENTINELS_MAX; i++)
            w->apart[i] = w->sentinel_gone[i] = false;
        for (int i = 0; i < w->nodes_n; i++)
            w->nodes[i].gone = w->nodes[i].frozen = false;
        (void)world_until(w, all_agree, 240000, "all agree");
        end(w);
    }
}

/* ---- strong mode ---- */

static struct world *begin_strong(int sentinels, int nodes)
{
    struct world *w = begin(1, sentinels, nodes);
    for (int i = 0; i < nodes; i++) {
        cr_assert_eq(w->nodes[i].heard[0].witness, 0u, "other servers get no witness messages");
        w->nodes[i].strong = i ? "member" : "master";
    }
    world_run(w, 11000);
    return w;
}

static struct witness_line ask_witness(struct world *w, int node, uint64_t id, uint64_t own, uint64_t other)
{
    char text[WITNESS_LINE_MAX];
    size_t n = witness_line_format(&(struct witness_line){ WITNESS_ASK, id, own, other }, text);
    world_publish(w, node, bytes_of(text, n));
    world_run(w, 200);
    return w->nodes[node].heard[1];
}

Test(sentinel, a_witness_gives_both_members_the_same_answer)
{
    struct world *w = begin_strong(3, 2);
    uint64_t id = w->nodes[0].heard[0].witness;
    cr_assert_neq(id, 0u);
    cr_assert_eq(ask_witness(w, 0, id + 1, 7, 8).witness, 0u);
    cr_assert_eq(ask_witness(w, 1, id, 8, 7).first, 8u);
    cr_assert_eq(ask_witness(w, 0, id, 7, 8).first, 8u);
    end(w);
}

static bool node_1_is_master(const struct world *w)
{
    return all_agree(w) && w->nodes[1].master < 0;
}

Test(sentinel, a_void_master_is_replaced_and_a_losing_candidate_does_not_delay_that)
{
    struct world *w = begin_strong(3, 3);
    w->nodes[2].loses = true; /* it has the higher offset, so it is selected first */
    w->nodes[0].strong = "void";
    (void)world_until(w, node_1_is_master, 8000, "the second choice is promoted within failover-timeout");
    cr_assert_eq(w->nodes[2].told_no_one, 1);
    end(w);
}

Test(sentinel, a_member_that_restarted_as_a_master_becomes_a_replica_and_is_then_promoted)
{
    struct world *w = begin_strong(3, 2);
    w->nodes[0].strong = "void";
    w->nodes[1].strong = "deposed";
    w->nodes[1].master = -1;
    world_run(w, 5000);
    (void)world_until(w, node_1_is_master, 15000, "the member is promoted");
    cr_assert_str_eq(w->nodes[1].strong, "master");
    end(w);
}

static bool node_3_is_master(const struct world *w)
{
    return w->nodes[3].master < 0 && (w->nodes[1].master == 3 || w->nodes[2].master == 3);
}

Test(sentinel, all_members_are_pointed_to_the_new_master_at_once)
{
    struct world *w = begin_strong(3, 4);
    w->nodes[0].gone = true;
    (void)world_until(w, node_3_is_master, 60000, "the first replica follows the new master");
    world_run(w, 50);
    cr_assert(w->nodes[1].master == 3 && w->nodes[2].master == 3);
    end(w);
}

static bool node_1_follows_node_0(const struct world *w)
{
    return w->nodes[1].master == 0;
}

Test(sentinel, only_a_master_with_an_older_membership_is_demoted_at_once)
{
    for (int roster = 4; roster <= 6; roster++) {
        struct world *w = begin_strong(3, 2);
        w->nodes[0].roster = 5;
        world_run(w, 11000);
        w->nodes[1].gone = true;
        world_run(w, 3000);
        w->nodes[1].gone = false;
        w->nodes[1].master = -1;
        w->nodes[1].strong = "master";
        w->nodes[1].roster = roster;
        world_run(w, 3000);
        cr_expect_eq(node_1_follows_node_0(w), roster < 5, "strong_roster %d", roster);
        (void)world_until(w, node_1_follows_node_0, 30000, "it is demoted");
        end(w);
    }
}

Test(sentinel, a_witness_is_not_announced_during_a_handover)
{
    struct world *w = begin(1, 3, 2);
    w->nodes[0].strong = "master";
    w->nodes[0].failing_over = true;
    world_run(w, 11000);
    cr_assert_eq(w->nodes[0].heard[0].witness, 0u);
    w->nodes[0].failing_over = false;
    world_run(w, 13000);
    cr_assert_neq(w->nodes[0].heard[0].witness, 0u);
    end(w);
}

Test(sentinel, a_replica_that_could_not_sync_with_a_void_master_is_not_a_stranger)
{
    struct world *w = begin_with_data(20);
    w->nodes[0].strong = "void";
    for (int i = 1; i < w->nodes_n; i++) {
        w->nodes[i].strong = "outside";
        w->nodes[i].priority = 0;
    }
    w->nodes[2].history = 77;
    w->nodes[2].link_down = true;
    restart(w, 2);
    world_run(w, 11000);
    w->nodes[2].master = -1; /* REPLICATION FORCE */
    w->nodes[2].strong = "master";
    w->nodes[2].previous = 77;
    w->nodes[2].history = 78;
    world_run(w, 11000);
    cr_assert_not(world_had(w, 0, "+unrelated-slave"));
    end(w);
}

Test(sentinel, only_a_replica_that_is_not_a_member_is_pointed_to_a_deposed_master)
{
    struct world *w = begin_strong(3, 4);
    w->nodes[0].strong = "deposed";
    w->nodes[1].strong = "outside";
    w->nodes[1].master = w->nodes[2].master = 3;
    for (int i = 1; i < w->nodes_n; i++)
        w->nodes[i].priority = 0;
    (void)world_until(w, node_1_follows_node_0, 40000, "the replica follows the deposed master");
    world_run(w, 11000);
    cr_assert_eq(w->nodes[2].master, 3);
    end(w);
}

static bool node_0_follows_node_2(const struct world *w)
{
    return all_agree(w) && w->nodes[0].master == 2;
}

Test(sentinel, a_member_that_has_not_been_the_master_is_tried_before_one_that_was_deposed)
{
    struct world *w = begin_strong(3, 3);
    w->nodes[0].strong = "deposed";
    (void)world_until(w, node_0_follows_node_2, 30000, "the replica with the higher offset is promoted");
    w->nodes[0].offset = w->nodes[2].offset + 1000;
    world_run(w, 11000);
    w->nodes[2].strong = "deposed";
    (void)world_until(w, node_1_is_master, 60000, "the remaining member is promoted");
    end(w);
}

static bool node_2_follows_node_1(const struct world *w)
{
    return w->nodes[2].master == 1;
}

Test(sentinel, replicas_are_pointed_to_a_member_if_the_master_is_silent_and_none_can_be_promoted)
{
    struct world *w = begin_strong(3, 3);
    w->nodes[0].frozen = true;
    w->nodes[2].strong = "outside";
    for (int i = 1; i < w->nodes_n; i++) {
        w->nodes[i].priority = 0;
        w->nodes[i].refuses = w->nodes[i].link_down = true;
    }
    (void)world_until(w, node_2_follows_node_1, 60000, "the replica contacts the member");
    end(w);
}
