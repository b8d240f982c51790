/* The value heap keeps its blocks apart, knows which pages are resident, and reuses those. */
#include "common/value_heap.h"

#include <criterion/criterion.h>
#include <stdio.h>
#include <string.h>

#include "common/alloc.h"
#include "common/mapping.h"
#include "common/prng.h"
#include "common/sanitize.h"
#include "common/work.h"
#include "page_faults.h"

#define MIB ((size_t)1024 * 1024)

enum { SLOTS = 40000 };
static struct slot {
    char *p;
    size_t n;
    bool is_pinned, is_lost; /* Its owner refuses to move it, or cannot be found. */
} slots[SLOTS];
static struct prng prng;

static void start(void)
{
    prng_init(&prng, 27);
}

TestSuite(value_heap, .init = start);

static size_t between(size_t low, size_t high)
{
    return low + prng_below(&prng, high - low + 1);
}

static void fill(size_t i, char *p, size_t n)
{
    if (!p || !value_heap_owns(p) || value_heap_size(p) != n)
        cr_assert_fail("a bad block for %zu bytes", n);
    if (n >= VALUE_HEAP_ALIGNED_MIN && ((uintptr_t)p + VALUE_HEAP_PREFIX) % 64)
        cr_assert_fail("%zu bytes are not aligned", n);
    slots[i] = (struct slot){ .p = memset(p, (char)i, n), .n = n };
}

static void check(size_t i, size_t n)
{
    if (slots[i].p[0] != (char)i || memcmp(slots[i].p, slots[i].p + 1, n - 1) != 0)
        cr_assert_fail("block %zu was overwritten", i);
}

static void drop(size_t i)
{
    if (!slots[i].p)
        return;
    check(i, slots[i].n);
    value_heap_free(slots[i].p);
    slots[i].p = NULL;
}

static void put(size_t i, size_t n)
{
    drop(i);
    fill(i, value_heap_try_alloc(n), n);
}

static void move_if_draining(size_t i)
{
    if (slots[i].p && value_heap_is_draining(slots[i].p))
        slots[i].p = value_heap_move(slots[i].p);
}

static void make_plan(void)
{
    size_t bytes;
    value_heap_plan_begin();
    while (!value_heap_plan_step(&bytes))
        ;
}

static size_t copied;

/* An owner holds the blocks of FAMILY consecutive slots, and relocates all of them. */
enum { FAMILY = 4 };

static void move_by_owner(void *ctx, struct value_heap_owner owner)
{
    (void)ctx;
    if (owner.hash >= SLOTS || owner.db != (int)owner.hash)
        cr_assert_fail("the owner was overwritten");
    size_t first = owner.hash - (owner.hash % FAMILY), moves = 0;
    for (struct slot *s = &slots[first]; s < &slots[first + FAMILY]; s++) {
        if (!s->p || s->is_lost || !value_heap_is_draining(s->p))
            continue;
        if (s->is_pinned || moves++)
            cr_assert_fail("a block must not move");
        s->p = value_heap_move(s->p);
        copied += s->n;
    }
}

/* Returns the number of bytes that were copied. */
static size_t clear_gap(size_t n)
{
    copied = 0;
    (void)value_heap_clear_gap(n, move_by_owner, NULL);
    return copied;
}

/* No block starts with a reference count of 1, because its first four bytes are equal. */
static void set_owner(size_t i, bool is_pinned)
{
    slots[i].is_pinned = is_pinned;
    value_heap_set_owner(slots[i].p, (struct value_heap_owner){ i, (int)i, is_pinned });
}

static void put_movable(size_t i, size_t n)
{
    put(i, n);
    set_owner(i, false);
}

static void drop_all(void)
{
    for (size_t i = 0; i < SLOTS; i++)
        drop(i);
}

static size_t resident(void)
{
    return value_heap_stats().active + value_heap_stats().idle;
}

/* Adds up the mappings that refuse huge pages, which are only the regions in this program. */
static size_t resident_by_kernel(void)
{
    FILE *f = fopen("/proc/self/smaps", "re");
    char line[512];
    size_t sum = 0, kib = 0;
    while (fgets(line, sizeof line, f)) {
        if (strncmp(line, "Rss:", 4) == 0)
            kib = strtoul(line + 4, NULL, 10);
        if (strncmp(line, "VmFlags:", 8) == 0 && strstr(line, " nh"))
            sum += kib * 1024;
    }
    (void)fclose(f);
    return sum;
}

static void random_step(size_t slots_n, size_t largest)
{
    size_t i = prng_below(&prng, slots_n), n = between(VALUE_HEAP_MIN, prng_below(&prng, 50) ? 12000 : largest), bytes;
    uint64_t action = prng_below(&prng, 1000);
    if (action < 20) {
        put(i, n);
    } else if (action < 400) {
        put(i, n);
        set_owner(i, action < 25);
        slots[i].is_lost = action > 395;
    } else if (action < 402) {
        (void)clear_gap(between(VALUE_HEAP_SMALL_MAX + 1, action % 2 ? 200000 : largest));
    } else if (action < 700) {
        drop(i);
    } else if (action < 800) {
        if (slots[i].p && value_heap_try_resize(slots[i].p, n)) {
            check(i, n < slots[i].n ? n : slots[i].n);
            fill(i, slots[i].p, n);
        }
    } else if (action < 900) {
        move_if_draining(i);
    } else if (action < 950) {
        (void)value_heap_release(between(1, 200000));
    } else if (value_heap_plan_step(&bytes) && action < 955) {
        value_heap_plan_begin();
    }
}

Test(value_heap, random_operations_keep_the_blocks_and_the_statistics_right)
{
    size_t others = resident_by_kernel();
    for (int phase = 0; phase < 6; phase++) {
        for (int i = 0; i < 30000; i++)
            random_step(phase % 2 ? 300 : 6000, VALUE_HEAP_MAX);
        size_t used = 0;
        for (size_t i = 0; i < SLOTS; i++)
            used += slots[i].p ? slots[i].n : 0;
        cr_assert_eq(value_heap_stats().used, used);
        if (!WITH_ASAN) /* Its shadow memory refuses huge pages, too. */
            cr_assert_eq(resident_by_kernel() - others, resident());
        for (size_t i = 0; i < SLOTS; i++) {
            if (i % 8)
                drop(i);
        }
    }
    drop_all();
    (void)value_heap_release(SIZE_MAX);
    cr_assert_eq(resident(), 0);
    cr_assert_eq(value_heap_stats().metadata, 0);
}

Test(value_heap, values_of_mixed_sizes_replace_each_other_without_new_pages)
{
    enum { COUNT = 1000 };
    size_t written = 0;
    uint64_t growth = 0;
    for (size_t i = 0; i < (size_t)10 * COUNT; i++) {
        if (i == (size_t)5 * COUNT) {
            written = 0;
            growth = value_heap_growth();
        }
        size_t n = between(1000, 60000);
        put(prng_below(&prng, COUNT), n);
        written += n;
    }
    cr_expect_lt(value_heap_growth() - growth, written / 50);
    cr_expect_lt(resident(), value_heap_stats().used / 100 * 115);
}

Test(value_heap, a_resident_gap_is_preferred_to_a_closer_fit)
{
    for (size_t i = 0; i < 4; i++)
        put(i, i == 2 ? 400000 : 200000);
    drop(0);
    (void)value_heap_release(SIZE_MAX);
    char *gap = slots[2].p;
    drop(2);
    long faults = page_faults();
    put(0, 200000);
    cr_expect_lt(page_faults() - faults, 10);
    cr_assert_eq(slots[0].p, gap);
}

Test(value_heap, a_large_block_takes_the_resident_start_of_a_gap_with_cold_pages)
{
    for (size_t i = 0; i < 4; i++)
        put(i, i == 2 ? MIB : 200000);
    drop(0);
    (void)value_heap_release(SIZE_MAX);
    char *gap = slots[2].p;
    drop(2);
    (void)value_heap_release(MIB / 2);
    put(0, 200000);
    cr_assert_eq(slots[0].p, gap);
}

enum { ROW = 13, MEDIUM = 300000 };

/* Lays out blocks of MEDIUM bytes, with gaps of `gap` bytes between them. They have the even slots. */
static void lay_out_row(size_t gap)
{
    for (size_t i = 0; i < ROW; i++)
        put_movable(i, i % 2 ? gap : MEDIUM);
    for (size_t i = 1; i < ROW; i += 2)
        drop(i);
}

static bool fits_resident_pages(size_t n)
{
    put(ROW, n);
    return !value_heap_is_cold(slots[ROW].p);
}

Test(value_heap, clearing_moves_a_block_to_another_gap)
{
    lay_out_row(MEDIUM + 1000);
    cr_assert_eq(clear_gap(800000), MEDIUM);
    cr_assert_eq(clear_gap(800000), 0);
    cr_assert(fits_resident_pages(800000));
    drop_all();
}

Test(value_heap, clearing_slides_the_blocks_that_fit_no_other_gap)
{
    lay_out_row(200000);
    cr_assert_eq(clear_gap(550000), (size_t)2 * MEDIUM);
    cr_assert(fits_resident_pages(550000));
    drop_all();
}

Test(value_heap, clearing_copies_nothing_if_that_costs_more_than_new_pages)
{
    lay_out_row(30000);
    cr_assert_eq(clear_gap(140000), 0);
    cr_assert_not(fits_resident_pages(140000));
}

Test(value_heap, clearing_avoids_pinned_blocks_and_forgets_those_without_an_owner)
{
    lay_out_row(MEDIUM + 1000);
    for (size_t i = 0; i < ROW; i += 2)
        set_owner(i, i != 6);
    slots[6].is_lost = true;
    cr_assert_eq(clear_gap(800000), 0);
    cr_assert_not(value_heap_has_owner(slots[6].p));
    cr_assert_not(value_heap_is_draining(slots[6].p));
    set_owner(8, false);
    cr_assert_eq(clear_gap(800000), MEDIUM);
    cr_assert(value_heap_has_owner(slots[8].p));
    cr_assert(fits_resident_pages(800000));
    drop_all();
}

Test(value_heap, clearing_moves_no_other_block_of_the_owner_although_a_plan_drains_it)
{
    enum { FIRST = 100, END = 2000 };
    for (size_t i = FIRST; i < END; i++)
        put(i, 2000);
    lay_out_row(MEDIUM + 1000);
    for (size_t i = FIRST; i < END; i += 2)
        drop(i);
    make_plan();
    size_t sibling = FAMILY - 1;
    for (size_t i = FIRST + 1; i < END && sibling < ROW; i += 2) {
        if (value_heap_is_draining(slots[i].p)) {
            fill(sibling, slots[i].p, slots[i].n);
            slots[i].p = NULL;
            sibling += FAMILY;
        }
    }
    cr_assert_geq(sibling, ROW);
    cr_assert_eq(clear_gap(800000), MEDIUM);
    drop_all();
}

Test(value_heap, clearing_examines_a_limited_number_of_small_blocks)
{
    for (size_t i = 0; i < 12000; i++)
        put_movable(i, i % 100 ? 4500 : 150000);
    for (size_t i = 0; i < 12000; i += 100)
        drop(i);
    uint64_t before = work_steps;
    (void)clear_gap(6 * MIB);
    cr_assert_leq(work_steps - before, 5000);
    drop_all();
}

Test(value_heap, a_release_takes_only_the_requested_pages_and_the_oldest_first)
{
    for (size_t i = 0; i < 4; i++)
        put(i, MIB);
    drop(2);
    drop(0);
    size_t idle = value_heap_stats().idle;
    cr_assert_eq(value_heap_release(MIB / 2), MIB / 2);
    cr_assert_eq(value_heap_stats().idle, idle - (MIB / 2));
    put(0, MIB);
    put(2, MIB);
    cr_assert_not(value_heap_is_cold(slots[0].p));
    cr_assert(value_heap_is_cold(slots[2].p));
}

Test(value_heap, one_round_of_compaction_closes_the_holes_of_a_mass_deletion)
{
    static const size_t kept_of[] = { 3, 10, 100 };
    for (size_t k = 0; k < 3; k++) {
        for (size_t i = 0; i < SLOTS; i++)
            put(i, between(600, 4000));
        for (size_t i = 0; i < SLOTS; i++) {
            if (prng_below(&prng, kept_of[k]))
                drop(i);
        }
        cr_assert_gt(value_heap_stats().active, value_heap_stats().used / 2 * 3);
        make_plan();
        for (size_t i = 0; i < SLOTS; i++)
            move_if_draining(i * 7919 % SLOTS);
        cr_expect_lt(value_heap_stats().active, value_heap_stats().used / 4 * 5, "1 of %zu", kept_of[k]);
        drop_all();
    }
}

static void trim_all(usec_t now)
{
    while (value_heap_trim(now))
        ;
}

Test(value_heap, idle_pages_are_released_with_age_although_a_small_block_keeps_using_their_gap)
{
    for (size_t i = 0; i < 16; i++)
        put(i, MIB);
    drop_all();
    for (usec_t now = 0; now <= VALUE_HEAP_IDLE_US; now += VALUE_HEAP_IDLE_US / 10) {
        cr_assert_gt(value_heap_stats().idle, 15 * MIB);
        put(0, 5000);
        trim_all(now);
    }
    cr_assert_lt(resident(), MIB);
}

Test(value_heap, idle_pages_are_released_as_the_other_allocators_grow)
{
    for (size_t i = 0; i < 16; i++)
        put(i, MIB);
    drop_all();
    trim_all(1);
    size_t idle = value_heap_stats().idle;
    void *other = mem_alloc(8 * MIB);
    trim_all(2);
    cr_expect_eq(value_heap_stats().idle, idle - (8 * MIB));
    mem_free(other);
}

Test(value_heap, idle_pages_stay_when_a_mapping_reuses_a_spare)
{
    struct mapping m;
    cr_assert(mapping_try_new(&m, 8 * MIB, MAPPING_FIXED));
    mapping_free(&m);
    trim_all(1);
    for (size_t i = 0; i < 16; i++)
        put(i, MIB);
    drop_all();
    size_t idle = value_heap_stats().idle;
    cr_assert(mapping_try_new(&m, 8 * MIB, MAPPING_FIXED));
    trim_all(2);
    cr_expect_eq(value_heap_stats().idle, idle);
    mapping_free(&m);
}

Test(value_heap, a_block_keeps_its_bytes_as_it_grows_into_and_out_of_the_heap)
{
    size_t used = mem_used(), n = 8;
    char *p = memset(mem_alloc_value(n), 'v', n);
    for (int step = 0; step < 36; step++) {
        size_t next = step < 18 ? n * 2 : n / 2;
        p = mem_realloc_value(p, next);
        cr_assert_eq(p[(next < n ? next : n) - 1], 'v');
        cr_assert_eq(mem_used() - used, mem_usable(p));
        memset(p, 'v', n = next);
    }
    mem_free(p);
    cr_assert_eq(mem_used(), used);
}
