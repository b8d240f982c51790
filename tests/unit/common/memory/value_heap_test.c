/* The value heap keeps its blocks apart, knows which pages are resident, and reuses those. */
#include "common/memory/value_heap.h"

#include <criterion/criterion.h>
#include <stdio.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/memory/mapping.h"
#include "common/prng.h"
#include "common/sanitize.h"
#include "page_faults.h"

#define MIB ((size_t)1024 * 1024)

enum { SLOTS = 40000 };
static struct slot {
    char *p;
    size_t n;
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
    if (action < 400) {
        put(i, n);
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
