#include "tests/unit/server/keyspace/fixture.h"

#include "common/clock.h"
#include "common/memory/slab.h"

TestSuite(lazyfree, .init = setup, .fini = teardown);

static usec_t slow_us;
static usec_t slow_clock(void) /* every look at it ends the slice */
{
    return slow_us += 1000;
}

Test(lazyfree, large_collections_wait_in_a_queue_small_ones_do_not)
{
    add_crowd("small", 64);
    add_crowd("large", 10000);
    ks_delete(fx.db, BYTES("small"), KS_DEL_LAZY);
    cr_expect_eq(ks_lazyfree_pending(fx.ks), 0);
    ks_delete(fx.db, BYTES("large"), KS_DEL_LAZY);
    cr_expect_eq(ks_lazyfree_pending(fx.ks), 1);
    cr_expect_eq(crowds, 1);
    cr_expect(!ks_exists(fx.db, BYTES("large")));

    int steps = 1;
    while (ks_lazyfree_step(fx.ks, slow_clock, 100))
        steps++;
    cr_expect_geq(steps, 10, "it went in slices");
    cr_expect_eq(crowds, 0);
    cr_expect_eq(ks_lazyfree_pending(fx.ks), 0);
    cr_expect_eq(ks_stats(fx.ks)->lazyfreed, 1);
}

Test(lazyfree, overwriting_is_lazy_when_configured)
{
    add_crowd("k", 1000);
    fx.config.lazyfree_lazy_server_del = true;
    set("k", "v");
    cr_expect_eq(ks_lazyfree_pending(fx.ks), 1);
    while (ks_lazyfree_step(fx.ks, clock_monotonic_us, 100))
        ;
    cr_expect_eq(crowds, 0);
}

Test(lazyfree, auto_defers_a_collection_of_large_elements)
{
    ((struct crowd *)entry_object(add_crowd("large", 2000)))->element_bytes = 100000;
    ks_delete(fx.db, BYTES("large"), KS_DEL_AUTO);
    cr_expect_eq(ks_lazyfree_pending(fx.ks), 1);
    add_crowd("small", 2000);
    ks_delete(fx.db, BYTES("small"), KS_DEL_AUTO);
    cr_expect_eq(ks_lazyfree_pending(fx.ks), 1);
}

static uint64_t pending_after_flushing(uint64_t keys, uint64_t elements, size_t string_bytes)
{
    static char value[20000];
    char text[24];
    for (uint64_t i = 0; i < keys; i++) {
        if (elements)
            ks_add_object(fx.db, number_key(text, i), TYPE_SET, ENC_HASHTABLE, crowd_new(elements));
        else
            ks_set_string(fx.db, number_key(text, i), bytes_of(value, string_bytes), 0, NO_EXPIRE);
    }
    ks_flush_db(fx.db, KS_DEL_AUTO);
    return ks_lazyfree_pending(fx.ks);
}

Test(lazyfree, auto_flushes_a_few_small_values_at_once)
{
    cr_expect_eq(pending_after_flushing(4000, 0, 2000), 0);
}

Test(lazyfree, auto_defers_a_flush_of_a_few_large_strings)
{
    cr_expect_eq(pending_after_flushing(3000, 0, 20000), 3000);
}

Test(lazyfree, auto_defers_a_flush_of_a_few_small_collections)
{
    cr_expect_eq(pending_after_flushing(3000, 60, 0), 3000);
}

Test(lazyfree, a_whole_database_goes_bit_by_bit)
{
    set("k", "for what the database keeps when few keys are flushed");
    ks_flush_db(fx.db, KS_DEL_SYNC);
    size_t before = mem_used();
    char text[24];
    for (uint64_t i = 0; i < 50000; i++)
        ks_set_string(fx.db, number_key(text, i), BYTES("some value"), 0,
                      i % 3 ? NO_EXPIRE : START + 10);
    add_crowd("large", 10000);
    add_crowd("small", 3);
    ks_flush_db(fx.db, KS_DEL_LAZY);
    cr_expect_eq(db_size(fx.db), 0);
    cr_expect_eq(ks_lazyfree_pending(fx.ks), 50002);
    set("k", "the database is in use again");

    uint64_t steps = 1, pending = 50002;
    for (; ks_lazyfree_step(fx.ks, slow_clock, 100); steps++) {
        cr_expect_leq(ks_lazyfree_pending(fx.ks), pending);
        pending = ks_lazyfree_pending(fx.ks);
    }
    cr_expect_geq(steps, 100);
    cr_expect_eq(ks_lazyfree_pending(fx.ks), 0);
    cr_expect_eq(ks_stats(fx.ks)->lazyfreed, 50002);
    cr_expect_eq(crowds, 0);
    cr_expect(get("k"));
    ks_flush_db(fx.db, KS_DEL_SYNC);
    cr_expect_eq(mem_used(), before);
}

enum { MANY_KEYS = 250000 };

static void flush_many_keys(void)
{
    char text[24], value[100] = { 0 };
    for (uint64_t i = 0; i < MANY_KEYS; i++)
        ks_set_string(fx.db, number_key(text, i), bytes_of(value, sizeof value), 0, NO_EXPIRE);
    add_crowd("large", 10000);
    ks_flush_db(fx.db, KS_DEL_LAZY);
}

/* In the order of hashes, no slab would become empty until nearly all keys are freed. */
Test(lazyfree, a_large_database_is_freed_in_the_order_of_addresses)
{
    struct slab_stats full, half;
    flush_many_keys();
    slab_stats_get(&full);
    while (ks_lazyfree_pending(fx.ks) > MANY_KEYS / 2)
        cr_assert(ks_lazyfree_step(fx.ks, slow_clock, 100));
    slab_stats_get(&half);
    cr_expect_leq(half.active_bytes, full.active_bytes / 10 * 7);
    while (ks_lazyfree_step(fx.ks, slow_clock, 100))
        ;
    cr_expect_eq(ks_stats(fx.ks)->lazyfreed, MANY_KEYS + 1);
    cr_expect_eq(crowds, 0);
}

Test(lazyfree, a_large_database_gives_memory_back_at_once_above_maxmemory)
{
    flush_many_keys();
    fx.config.maxmemory = mem_used() - 100000;
    for (int steps = 0; ks_over_limit(fx.ks, 0); steps++) {
        cr_assert_lt(steps, 100);
        cr_assert(ks_lazyfree_step(fx.ks, slow_clock, 100));
    }
}

Test(lazyfree, nothing_is_lost_when_the_keyspace_ends_first)
{
    add_crowd("a", 10000);
    add_crowd("b", 10000);
    ks_delete(fx.db, BYTES("a"), KS_DEL_LAZY);
    ks_flush_db(fx.db, KS_DEL_LAZY);
    ks_free(fx.ks);
    cr_expect_eq(crowds, 0);
    setup();
}

static unsigned clock_asked;

static usec_t clock_that_stands(void)
{
    clock_asked++;
    return 0;
}

static unsigned steps_of_housekeeping(void)
{
    clock_asked = 0;
    ks_housekeep(fx.ks, clock_that_stands, 100);
    return clock_asked;
}

Test(lazyfree, housekeeping_gives_memory_back_each_time)
{
    enum { KEYS = 50000, STEP = 7919 }; /* deleted in another order than they came */
    char key[32], value[100] = "";
    for (int i = 0; i < KEYS; i++)
        ks_set_string(fx.db, bytes_of(key, (size_t)sprintf(key, "key:%d", i)), bytes_of(value, sizeof(value)), 0,
                      NO_EXPIRE);
    for (int i = 0; i < KEYS; i++)
        ks_delete(fx.db, bytes_of(key, (size_t)sprintf(key, "key:%d", i * STEP % KEYS)), KS_DEL_SYNC);
    cr_assert_eq(db_size(fx.db), 0);
    (void)steps_of_housekeeping();
    struct slab_stats stats;
    slab_stats_get(&stats);
    cr_expect_eq(stats.slab_bytes, stats.active_bytes);
}

Test(lazyfree, housekeeping_keeps_empty_slabs_while_values_are_being_freed)
{
    struct slab_stats before, after;
    add_crowd("large", 10000);
    ks_delete(fx.db, BYTES("large"), KS_DEL_LAZY);
    slab_free_whole(slab_alloc_whole());
    slab_stats_get(&before);
    (void)steps_of_housekeeping();
    slab_stats_get(&after);
    cr_expect_eq(after.slab_bytes, before.slab_bytes);
}

#ifndef BY_SLOT /* by slot nothing is reserved */
Test(lazyfree, housekeeping_walks_a_table_only_after_removals)
{
    char key[32];
    for (int i = 0; i < 100000; i++)
        ks_set_string(fx.db, bytes_of(key, (size_t)sprintf(key, "key:%d", i)), BYTES("v"), 0, NO_EXPIRE);
    (void)steps_of_housekeeping(); /* gives back what the table has outgrown */
    unsigned nothing = steps_of_housekeeping();
    cr_expect_leq(nothing, 8);
    ks_delete(fx.db, BYTES("key:5"), KS_DEL_SYNC);
    cr_expect_gt(steps_of_housekeeping(), nothing + 8, "the whole table, in steps");
    for (int i = 0; i < 40; i++)
        steps_of_housekeeping();
    cr_expect_leq(steps_of_housekeeping(), nothing);
}

Test(lazyfree, housekeeping_returns_memory_of_a_table_reserved_in_vain)
{
    db_reserve(fx.db, 1000000);
    size_t bytes = db_table_bytes(fx.db);
    cr_expect_geq(bytes, 1000000 * 8);
    set("k", "v");
    for (int i = 0; i < 10000 && db_table_bytes(fx.db) > 1000; i++)
        ks_housekeep(fx.ks, clock_monotonic_us, 100);
    cr_expect_leq(db_table_bytes(fx.db), 1000);
    cr_expect(get("k"));
}
#endif
