/* Keys by hash slot. Built with BY_SLOT. */
#include "fixture.h"

TestSuite(slots, .init = setup, .fini = teardown);

#define SLOT_FOO 12182u

static struct bytes tagged(char *buf, const char *tag, int i)
{
    return bytes_of(buf, (size_t)sprintf(buf, "{%s}:%d", tag, i));
}

static void fill(const char *tag, int n, msec_t expire)
{
    char buf[64];
    for (int i = 0; i < n; i++)
        ks_set_string(fx.db, tagged(buf, tag, i), BYTES("v"), 0, expire);
}

Test(slots, the_tag_of_a_key_is_what_is_hashed)
{
    static const struct {
        const char *key, *part;
    } cases[] = {
        { "foo", "foo" },          { "{foo}", "foo" },        { "a{foo}b", "foo" },  { "a{foo}{bar}", "foo" },
        { "foo{}{bar}", "foo{}{bar}" }, { "foo{bar", "foo{bar" }, { "}{foo}", "foo" }, { "{{foo}", "{foo" },
        { "", "" },                { "{", "{" },              { "{}", "{}" },
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct bytes part = key_hashed_part(bytes_of_str(cases[i].key));
        cr_expect(bytes_eq(part, bytes_of_str(cases[i].part)), "%s", cases[i].key);
    }
    cr_expect_eq(key_slot(BYTES("foo")), SLOT_FOO);
    cr_expect_eq(key_slot(BYTES("123456789")), 0x31c3);
}

static void note_key(void *ctx, struct entry *e)
{
    ++*(int *)ctx;
    cr_assert_eq(key_slot(entry_key(e)), SLOT_FOO);
}

Test(slots, a_slot_is_counted_and_walked_alone)
{
    fill("foo", 5000, NO_EXPIRE);
    fill("bar", 3000, NO_EXPIRE);
    for (int i = 0; i < 1000; i++) {
        char buf[32];
        ks_set_string(fx.db, bytes_of(buf, (size_t)sprintf(buf, "k%d", i)), BYTES("v"), 0, NO_EXPIRE);
    }
    cr_expect_eq(db_size(fx.db), 9000);
    cr_expect_eq(db_slot_size(fx.db, SLOT_FOO), 5000);
    int n = 0;
    uint64_t cursor = 0;
    do {
        cursor = db_scan_slot(fx.db, SLOT_FOO, cursor, note_key, &n);
    } while (cursor);
    cr_expect_eq(n, 5000);
    uint64_t sum = 0;
    for (unsigned slot = 0; slot < KEY_SLOTS; slot++)
        sum += db_slot_size(fx.db, slot);
    cr_expect_eq(sum, 9000);
}

Test(slots, a_dropped_slot_takes_its_keys_and_no_others)
{
    fill("foo", 3, START + 1000);
    fill("bar", 500, START + 1000);
    expect_log(fx.log); /* forget what was heard so far */
    cr_expect_eq(db_drop_slot(fx.db, SLOT_FOO), 3);
    cr_expect_eq(fx.removed_n, 3);
    cr_expect_eq(db_slot_size(fx.db, SLOT_FOO), 0);
    cr_expect_eq(db_size(fx.db), 500);
    cr_expect_eq(db_volatile(fx.db), 500);
    cr_expect(strstr(fx.log, "touched:0:{foo}:1"));
    char buf[64];
    cr_expect_not(ks_exists(fx.db, tagged(buf, "foo", 1)));
    cr_expect(ks_exists(fx.db, tagged(buf, "bar", 1)));
    cr_expect_eq(db_drop_slot(fx.db, SLOT_FOO), 0);
}

Test(slots, keys_that_all_share_one_slot_are_found_as_fast_and_kept_as_tightly_as_others)
{
    enum { N = 200000 };
    fill("foo", N, NO_EXPIRE);
    cr_expect_eq(db_slot_size(fx.db, SLOT_FOO), N);
    cr_expect_lt(db_table_bytes(fx.db), 16u * N);
    char buf[64];
    for (int i = 0; i < N; i++)
        cr_assert(ks_exists(fx.db, tagged(buf, "foo", i)));
}

Test(slots, keys_due_in_many_slots_go_in_their_time_and_no_earlier)
{
    char buf[32];
    for (int i = 0; i < 20000; i++)
        ks_set_string(fx.db, bytes_of(buf, (size_t)sprintf(buf, "k%d", i)), BYTES("v"), 0, START + 1 + i % 100);
    for (int t = 0; t < 110; t += 10) {
        ks_set_now(fx.ks, START + t);
        msec_t next;
        do {
            next = ks_expire_cycle(fx.ks, clock_monotonic_us, 1000000);
        } while (next <= START + t);
        cr_expect_eq(db_size(fx.db), (uint64_t)(t > 100 ? 0 : t == 0 ? 20000 : (101 - t) * 200), "at %d: %d", t,
                     (int)db_size(fx.db));
    }
}

Test(slots, a_key_that_expired_in_1970_is_removed_once)
{
    char buf[32];
    for (int i = 0; i < 500; i++) {
        ks_set_string(fx.db, tagged(buf, "a", i), BYTES("v"), 0, START + 1000000);
        set_until("{a}old", "v", 3600000);
        cr_assert_gt(ks_expire_cycle(fx.ks, clock_monotonic_us, 60000000), START);
        cr_assert_eq(db_size(fx.db), (uint64_t)i + 1);
        cr_assert_eq(fx.removed_n, (uint64_t)i + 1);
    }
}

Test(slots, a_scan_under_growth_sees_every_key_that_was_there)
{
    fill("foo", 2000, NO_EXPIRE);
    fill("bar", 2000, NO_EXPIRE);
    char buf[64];
    int n = 0, round = 0;
    uint64_t cursor = 0;
    do {
        cursor = db_scan_slot(fx.db, SLOT_FOO, cursor, note_key, &n);
        for (int i = 0; i < 20; i++)
            ks_set_string(fx.db, tagged(buf, "foo", 1000000 + round++), BYTES("v"), 0, NO_EXPIRE);
    } while (cursor);
    cr_expect_geq(n, 2000);
}

Test(slots, a_slot_is_the_keys_of_all_databases)
{
    struct db *other = ks_db(fx.ks, 2);
    size_t before = mem_used();
    cr_expect_eq(ks_keys(fx.ks), 0);
    ks_set_string(other, BYTES("{foo}1"), BYTES("v"), 0, NO_EXPIRE);
    cr_expect_neq(ks_keys(fx.ks), 0);
    cr_expect_lt(mem_used() - before, 16 * 1024);
    cr_expect_eq(ks_db(fx.ks, 1)->slots->heads, ks_db(fx.ks, 3)->slots->heads);
    fill("foo", 10, NO_EXPIRE);
    cr_expect_eq(ks_slot_size(fx.ks, SLOT_FOO), 11);
    cr_expect_eq(db_slot_size(other, SLOT_FOO), 1);
    uint64_t all = ks_slot_memory(fx.ks, SLOT_FOO);
    ks_flush_db(other, KS_DEL_SYNC);
    cr_expect_lt(ks_slot_memory(fx.ks, SLOT_FOO), all);
    ks_set_string(other, BYTES("{foo}1"), BYTES("v"), 0, NO_EXPIRE);
    fx.log_n = 0;
    cr_expect_eq(ks_drop_slot(fx.ks, SLOT_FOO), 11);
    cr_expect(strstr(fx.log, "removed:evicted:2:{foo}1 ") != NULL);
    cr_expect_eq(ks_keys(fx.ks), 0);
    cr_expect_null(ks_read(other, BYTES("{foo}1")));
}

Test(slots, counters_outlive_a_flush_but_the_memory_does_not)
{
    fill("foo", 10, NO_EXPIRE);
    for (int i = 0; i < 7; i++)
        ks_slot_count(fx.ks, SLOT_FOO, KS_USE_READ, 0, 0, 0);
    ks_flush_db(fx.db, KS_DEL_LAZY);
    cr_expect_eq(db_slot_size(fx.db, SLOT_FOO), 0);
    cr_expect_eq(ks_slot_stats(fx.ks, SLOT_FOO).reads, 7);
    cr_expect_eq(ks_slot_memory(fx.ks, SLOT_FOO), 0);
    ks_set_string(fx.db, BYTES("{foo}1"), BYTES("v"), 0, NO_EXPIRE);
    cr_expect_eq(db_slot_size(fx.db, SLOT_FOO), 1);
}

Test(slots, a_flush_of_few_keys_keeps_the_tables_and_nothing_else)
{
    for (int how = KS_DEL_SYNC; how <= KS_DEL_LAZY; how++) {
        fill("foo", 1, START + 1000); /* makes what is made once: pages, the heap of times */
        fill("bar", 1, START + 1000);
        ks_flush_db(fx.db, KS_DEL_SYNC);
        const struct slots *tables = fx.db->slots;
        size_t before = mem_used();
        uint64_t freed = ks_stats(fx.ks)->lazyfreed;
        fill("foo", 60, START + 1000);
        fill("bar", 1, NO_EXPIRE);
        add_crowd("{bar}c", 1000);
        ks_flush_db(fx.db, (enum ks_del)how);
        cr_expect_eq(fx.db->slots, tables);
        while (ks_lazyfree_step(fx.ks, clock_monotonic_us, 1000))
            ;
        cr_expect_eq(ks_stats(fx.ks)->lazyfreed - freed, how == KS_DEL_LAZY ? 62u : 0u);
        cr_expect_eq(crowds, 0);
        cr_expect_eq(db_memory(fx.db), 0);
        cr_expect_eq(tables->table_bytes, 0);
        cr_expect_eq(ks_slot_memory(fx.ks, SLOT_FOO), 0);
        cr_expect_eq(ks_keys(fx.ks), 0);
        cr_expect_eq(mem_used(), before);
        fill("foo", 3, START + 5);
        ks_set_now(fx.ks, START + 10);
        ks_expire_cycle(fx.ks, clock_monotonic_us, 1000000);
        cr_expect_eq(db_size(fx.db), 0);
        ks_set_now(fx.ks, START);
    }
}

Test(slots, a_flush_of_few_costly_keys_frees_them_in_slices)
{
    enum { KEYS = 2000, ELEMENTS = 60 };
    char key[24];
    for (int i = 0; i < KEYS; i++) {
        (void)sprintf(key, "key:%d", i);
        add_crowd(key, ELEMENTS);
    }
    const struct slots *tables = fx.db->slots;
    ks_flush_db(fx.db, KS_DEL_AUTO);
    cr_expect_eq(fx.db->slots, tables);
    cr_expect_eq(db_size(fx.db), 0);
    cr_expect_eq(crowds, KEYS);
    cr_expect_eq(ks_lazyfree_pending(fx.ks), KEYS);
    for (bool more = true; more;) {
        int before = crowds;
        more = ks_lazyfree_step(fx.ks, clock_monotonic_us, 0);
        cr_assert_leq(before - crowds, 1);
    }
    cr_expect_eq(crowds, 0);
    cr_expect_eq(ks_stats(fx.ks)->lazyfreed, KEYS);
}

Test(slots, counters_of_commands_go_on_beyond_32_bits)
{
    fill("foo", 1, NO_EXPIRE);
    slots_add_stats(fx.db->slots, SLOT_FOO, (struct ks_slot_stats){ .reads = UINT32_MAX, .writes = UINT32_MAX });
    ks_slot_count(fx.ks, SLOT_FOO, KS_USE_READ, 5, 6, 7);
    for (int i = 0; i < 3; i++)
        ks_slot_count(fx.ks, SLOT_FOO, KS_USE_WRITE, 0, 0, (uint64_t)1 << 40);
    struct ks_slot_stats stats = ks_slot_stats(fx.ks, SLOT_FOO);
    cr_expect_eq(stats.reads, (uint64_t)1 << 32);
    cr_expect_eq(stats.writes, ((uint64_t)1 << 32) + 2);
    cr_expect_eq(stats.cpu_ns, 5);
    cr_expect_eq(stats.bytes_in, 6);
    cr_expect_eq(stats.bytes_out, 7 + ((uint64_t)3 << 40));
    for (int keys = 0; keys <= 10000; keys += 5000) { /* a flush of many keys replaces the tables */
        fill("foo", keys, NO_EXPIRE);
        ks_flush_db(fx.db, KS_DEL_LAZY);
        cr_expect_eq(ks_slot_stats(fx.ks, SLOT_FOO).writes, ((uint64_t)1 << 32) + 2);
    }
}

Test(slots, the_memory_of_a_slot_follows_its_strings_exactly_and_its_collections_soon)
{
    char big[5000] = { 0 }, *p;
    cr_expect_eq(ks_slot_memory(fx.ks, SLOT_FOO), 0);
    ks_set_string(fx.db, BYTES("{foo}1"), BYTES("v"), 0, NO_EXPIRE);
    uint64_t one = ks_slot_memory(fx.ks, SLOT_FOO);
    cr_expect_eq(one, table_bytes(&slots_at(fx.db->slots, SLOT_FOO)->table) + 16);
    ks_set_string(fx.db, BYTES("{foo}1"), bytes_of(big, sizeof big), 0, NO_EXPIRE);
    cr_expect_geq(ks_slot_memory(fx.ks, SLOT_FOO), one + sizeof big);
    cr_assert(ks_string_extend(fx.db, BYTES("{foo}1"), 20000, &p));
    cr_expect_geq(ks_slot_memory(fx.ks, SLOT_FOO), one + 20000);
    ks_set_string(fx.db, BYTES("{foo}1"), BYTES("v"), 0, START + 100000);
    cr_expect_leq(ks_slot_memory(fx.ks, SLOT_FOO), one + 200);
    ks_set_string(fx.db, BYTES("{foo}1"), BYTES("v"), 0, NO_EXPIRE);
    add_crowd("{foo}c", 100);
    for (int i = 0; i < 1000 && !slots_at(fx.db->slots, SLOT_FOO)->collections_bytes; i++)
        ks_housekeep(fx.ks, clock_monotonic_us, 100);
    cr_expect_geq(ks_slot_memory(fx.ks, SLOT_FOO), one + 1000);
    ks_delete(fx.db, BYTES("{foo}c"), KS_DEL_SYNC);
    ks_delete(fx.db, BYTES("{foo}1"), KS_DEL_SYNC);
    cr_expect_eq(ks_slot_memory(fx.ks, SLOT_FOO), 0);
}

static struct bytes numbered(char *buf, unsigned i)
{
    return bytes_of(buf, (size_t)sprintf(buf, "key:%u", i));
}

static uint64_t memory_of_slots(void)
{
    uint64_t n = 0;
    for (unsigned slot = 0; slot < KEY_SLOTS; slot++)
        n += ks_slot_memory(fx.ks, slot);
    return n;
}

static usec_t stopped_clock(void)
{
    return 0;
}

Test(slots, a_sparse_database_keeps_its_keys_and_their_times_when_it_gets_pages)
{
    char buf[64];
    struct db *db = ks_db(fx.ks, 2);
    msec_t soon = fx.ks->now + 1000;
    for (unsigned i = 0; i < SPARSE_KEYS_MAX; i++)
        ks_set_string(db, numbered(buf, i), BYTES("v"), 0, i % 2 ? soon : NO_EXPIRE);
    cr_assert_not_null(db->slots->sparse);
    cr_expect_lt(db_slot_bytes(db), 1024 * 1024);
    uint64_t memory = memory_of_slots();

    ks_set_string(db, BYTES("foo"), BYTES("v"), 0, NO_EXPIRE);
    cr_assert_null(db->slots->sparse);
    cr_expect_geq(memory_of_slots(), memory);
    for (unsigned i = 0; i < SPARSE_KEYS_MAX; i++)
        cr_assert_not_null(ks_find(db, numbered(buf, i), KS_ASIDE));
    ks_set_now(fx.ks, soon + 1);
    (void)ks_expire_cycle(fx.ks, stopped_clock, 1000);
    cr_expect_eq(db_size(db), SPARSE_KEYS_MAX / 2 + 1);
}

Test(slots, near_maxmemory_a_growing_database_takes_no_large_step)
{
    char buf[64];
    fx.config.maxmemory = mem_used() + (4 << 20);
    for (int id = 0; id <= 2; id += 2) {
        struct db *db = ks_db(fx.ks, id);
        size_t largest = 0;
        for (unsigned i = 0; i < 2 * SPARSE_KEYS_MAX; i++) {
            size_t before = db_slot_bytes(db);
            ks_set_string(db, numbered(buf, i), BYTES("v"), 0, NO_EXPIRE);
            largest = db_slot_bytes(db) - before > largest ? db_slot_bytes(db) - before : largest;
        }
        cr_expect_lt(largest, 16 * 1024);
    }
}

Test(slots, a_sparse_database_0_keeps_the_counters_of_slots_without_keys)
{
    fx.config.maxmemory = 1;
    ks_set_string(fx.db, BYTES("bar"), BYTES("v"), 0, NO_EXPIRE);
    ks_slot_count(fx.ks, SLOT_FOO, KS_USE_READ, 0, 0, (uint64_t)1 << 40);
    for (int i = 0; i < 200; i++)
        ks_housekeep(fx.ks, stopped_clock, 1000);
    cr_assert_not_null(fx.db->slots->sparse);
    fx.config.maxmemory = 0;
    ks_set_string(fx.db, BYTES("baz"), BYTES("v"), 0, NO_EXPIRE);
    cr_assert_null(fx.db->slots->sparse);
    cr_expect_not_null(ks_find(fx.db, BYTES("bar"), KS_ASIDE));
    cr_expect_eq(ks_slot_stats(fx.ks, SLOT_FOO).bytes_out, (uint64_t)1 << 40);
}

Test(slots, a_sparse_database_frees_the_slots_whose_keys_have_gone)
{
    char buf[64];
    struct db *db = ks_db(fx.ks, 2);
    ks_set_string(db, BYTES("foo"), BYTES("v"), 0, NO_EXPIRE);
    size_t one = db_slot_bytes(db);
    for (unsigned i = 0; i < 2 * SPARSE_KEYS_MAX; i++) {
        ks_set_string(db, numbered(buf, i), BYTES("v"), 0, NO_EXPIRE);
        ks_delete(db, numbered(buf, i), KS_DEL_SYNC);
    }
    for (int i = 0; i < 200; i++)
        ks_housekeep(fx.ks, stopped_clock, 1000);
    cr_expect_eq(db_slot_bytes(db), one);
    cr_expect(bytes_eq(entry_key(db_random(db)), BYTES("foo")));
}

Test(slots, a_sparse_database_can_become_database_0)
{
    ks_set_string(ks_db(fx.ks, 2), BYTES("foo"), BYTES("v"), 0, NO_EXPIRE);
    ks_slot_count(fx.ks, SLOT_FOO, KS_USE_READ, 0, 0, 0);
    ks_swap(fx.ks, 0, 2);
    cr_expect_not_null(ks_find(fx.db, BYTES("foo"), KS_ASIDE));
    cr_expect_eq(ks_slot_stats(fx.ks, SLOT_FOO).reads, 1);
}
