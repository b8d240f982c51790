/* The general allocator: accounting returns to where it was, sizes are honest, failures can be
 * injected. */
#include "common/memory/alloc.h"

#include <criterion/criterion.h>
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <string.h>

#include "common/sanitize.h"
#include "common/memory/slab.h"
#include "page_faults.h"

Test(alloc, accounting_counts_what_is_set_aside_and_returns_to_zero)
{
    static const size_t sizes[] = { 0, 1, 7, 8, 9, 100, 4096, 100000, 5 * 1024 * 1024 };
    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++) {
        size_t before = mem_used();
        char *p = mem_alloc(sizes[i]);
        cr_assert_geq(mem_usable(p), sizes[i]);
        cr_assert_eq(mem_used() - before, mem_usable(p), "size %zu", sizes[i]);
        memset(p, 0xa5, sizes[i]);
        mem_free(p);
        cr_assert_eq(mem_used(), before, "size %zu", sizes[i]);
    }
}

Test(alloc, good_size_is_at_least_the_request_and_is_what_is_set_aside)
{
    for (size_t n = 1; n < 40000; n = n * 5 / 4 + 1) {
        void *p = mem_alloc(n);
        cr_assert_geq(mem_good_size(n), n);
        cr_assert_eq(mem_good_size(n), mem_usable(p), "%zu: %zu, really %zu", n, mem_good_size(n),
                     mem_usable(p));
        mem_free(p);
    }
    cr_assert_geq(mem_good_size(SIZE_MAX - 1), SIZE_MAX - 1);
}

Test(alloc, realloc_keeps_the_content_and_the_books)
{
    size_t before = mem_used();
    char *p = mem_realloc(NULL, 10);
    memcpy(p, "0123456789", 10);
    p = mem_realloc(p, 200000);
    cr_assert_eq(memcmp(p, "0123456789", 10), 0);
    cr_assert_eq(mem_used() - before, mem_usable(p));
    p = mem_realloc(p, 5);
    cr_assert_eq(memcmp(p, "01234", 5), 0);
    cr_assert_eq(mem_used() - before, mem_usable(p));
    mem_free(p);
    mem_free(NULL);
    cr_assert_eq(mem_used(), before);
    cr_assert_eq(mem_usable(NULL), 0);
}

Test(alloc, zalloc_and_the_duplicates)
{
    char *z = mem_zalloc(5000);
    for (int i = 0; i < 5000; i++)
        cr_assert_eq(z[i], 0);
    char *s = mem_strdup("hello");
    cr_assert_str_eq(s, "hello");
    char *d = mem_dup("a\0b", 3);
    cr_assert_eq(memcmp(d, "a\0b", 3), 0);
    char *none = mem_dup(NULL, 0);
    cr_assert_not_null(none);
    mem_free(z);
    mem_free(s);
    mem_free(d);
    mem_free(none);
}

/* volatile: else the compiler knows that such sizes cannot be had */
static volatile size_t all_there_is = SIZE_MAX;

Test(alloc, a_large_free_range_serves_small_blocks)
{
    enum { BLOCKS = 256, BYTES = 64 * 1024, PAGES = BLOCKS * BYTES / 4096 };
    void *blocks[BLOCKS];
    mem_free(memset(mem_alloc((size_t)2 * BLOCKS * BYTES), 'x', (size_t)2 * BLOCKS * BYTES));
    long before = page_faults();
    for (int i = 0; i < BLOCKS; i++)
        blocks[i] = memset(mem_alloc(BYTES), 'y', BYTES);
    cr_expect(WITH_ASAN || page_faults() - before < PAGES / 4);
    for (int i = 0; i < BLOCKS; i++)
        mem_free(blocks[i]);
}

/* jemalloc keeps its metadata after the blocks are freed. */
Test(alloc, the_metadata_of_small_blocks_is_below_one_percent)
{
    enum { TOTAL = 128 << 20 };
    static const size_t sizes[] = { 128, 1024, 3072, 8192 };
    static void *volatile kept;
    struct mem_stats before, after;
    mem_stats_read(&before);
    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++) {
        for (size_t n = 0; n < TOTAL && before.metadata; n += sizes[i]) /* They stay untouched, and are never freed. */
            kept = mem_alloc(sizes[i]);
    }
    (void)kept;
    mem_stats_read(&after);
    cr_assert_lt(after.metadata - before.metadata, TOTAL / 100 * (sizeof sizes / sizeof *sizes));
}

static size_t heap_holes(void)
{
    struct mem_stats stats;
    mem_flush_thread_cache();
    mem_stats_read(&stats);
    return stats.active - stats.allocated;
}

/* Runs are long, so one spare run in each size class would matter under a small maxmemory. */
Test(alloc, compaction_leaves_less_than_one_free_run_in_a_size_class)
{
    enum { RUN_BYTES = 15 * 4096, BLOCKS = 600, KEPT_ONE_IN = 4, PASSES = 10 };
    static void *blocks[BLOCKS];
    for (size_t size = 1024; size <= 4096; size += 1024) {
        size_t before = heap_holes(), emptied;
        for (size_t i = 0; i < BLOCKS; i++)
            blocks[i] = mem_alloc(size);
        for (size_t i = 0; i < BLOCKS; i++)
            if (i % KEPT_ONE_IN)
                mem_free(blocks[i]);
        mem_flush_thread_cache();
        for (int pass = 0; pass < PASSES; pass++)
            for (size_t i = 0; i < BLOCKS; i += KEPT_ONE_IN)
                if (mem_is_sparse(blocks[i], &emptied))
                    blocks[i] = mem_move(blocks[i]);
        cr_expect_lt(heap_holes(), before + RUN_BYTES, "blocks of %zu bytes", size);
        for (size_t i = 0; i < BLOCKS; i += KEPT_ONE_IN)
            mem_free(blocks[i]);
    }
}

Test(alloc, a_dense_block_is_zeroed_without_losing_its_pages)
{
    enum { BYTES = 512 * 1024, FEW_FAULTS = 20 };
    mem_free(memset(mem_zalloc_dense(BYTES), 'x', BYTES));
    long before = page_faults();
    char *p = mem_zalloc_dense(BYTES);
    cr_expect(p[0] == 0 && memcmp(p, p + 1, BYTES - 1) == 0);
    cr_expect(WITH_ASAN || page_faults() - before < FEW_FAULTS);
    mem_free(p);
}

Test(alloc, a_size_beyond_reason_is_refused_by_the_try_forms)
{
    size_t before = mem_used();
    cr_assert_null(mem_try_alloc(all_there_is));
    cr_assert_null(mem_try_alloc(all_there_is / 4));
    char *p = mem_try_alloc(16);
    cr_assert_not_null(p);
    memcpy(p, "0123456789abcdef", 16);
    cr_assert_null(mem_try_realloc(p, all_there_is - 100));
    cr_assert_eq(memcmp(p, "0123456789abcdef", 16), 0, "the old block stays as it is");
    mem_free(p);
    cr_assert_eq(mem_used(), before);
}

Test(alloc, a_size_beyond_reason_is_a_panic_in_the_others, .signal = SIGABRT)
{
    (void)mem_alloc(all_there_is / 4);
}

Test(alloc, the_nth_try_fails_once_when_asked_to)
{
    mem_fail_after(3);
    for (int i = 1; i <= 5; i++) {
        void *p = mem_try_alloc(10);
        cr_assert_eq(p == NULL, i == 3, "allocation %d", i);
        mem_free(p);
    }
    mem_fail_after(1);
    cr_assert_null(mem_try_realloc(NULL, 5));
    mem_fail_after(1);
    mem_fail_after(0);
    void *p = mem_try_alloc(10);
    cr_assert_not_null(p);
    mem_free(p);
}

Test(alloc, all_tries_from_the_nth_on_fail_when_asked_to)
{
    mem_fail_from(3);
    for (int i = 1; i <= 5; i++) {
        void *p = mem_try_alloc(10);
        cr_assert_eq(p == NULL, i >= 3, "allocation %d", i);
        mem_free(p);
    }
    mem_fail_after(0);
    void *p = mem_try_alloc(10);
    cr_assert_not_null(p);
    mem_free(p);
}

static void *allocate_much(void *blocks)
{
    void **b = blocks;
    for (int i = 0; i < 1000; i++)
        b[i] = mem_alloc((size_t)i + 1);
    return NULL;
}

Test(alloc, what_one_thread_allocates_another_may_free)
{
    static void *blocks[4][1000];
    size_t before = mem_used();
    pthread_t threads[4];
    for (int t = 0; t < 4; t++)
        cr_assert_eq(pthread_create(&threads[t], NULL, allocate_much, blocks[t]), 0);
    for (int t = 0; t < 4; t++)
        pthread_join(threads[t], NULL);
    size_t held = 0;
    for (int t = 0; t < 4; t++)
        for (int i = 0; i < 1000; i++)
            held += mem_usable(blocks[t][i]);
    cr_assert_eq(mem_used() - before, held);
    for (int t = 0; t < 4; t++)
        for (int i = 0; i < 1000; i++)
            mem_free(blocks[t][i]);
    cr_assert_eq(mem_used(), before);
}

Test(alloc, slabs_and_other_allocators_count_too)
{
    size_t before = mem_used();
    mem_account(1000);
    void *p = slab_alloc(20);
    cr_assert_eq(mem_used() - before, 1000 + 24);
    slab_free(p, 20);
    mem_account(-1000);
    cr_assert_eq(mem_used(), before);
}

Test(alloc, statistics_fit_the_allocator)
{
    struct mem_stats s;
    void *p = mem_alloc(100000);
    mem_stats_get(&s);
    if (strcmp(mem_allocator_name(), "libc") == 0) {
        cr_assert_eq(s.allocated, 0);
        cr_assert_eq(s.resident, 0);
    } else {
        cr_assert_eq(strncmp(mem_allocator_name(), "jemalloc-", 9), 0);
        cr_assert_geq(s.allocated, 100000);
        cr_assert_geq(s.active, s.allocated);
        cr_assert_geq(s.resident, s.active);
        size_t before = s.allocated;
        void *more = mem_alloc(100000); /* what the last call gathered is old now */
        mem_stats_get(&s);
        cr_assert_geq(s.allocated, before + 100000);
        mem_free(more);
    }
    mem_free(p);
    mem_purge();
}

Test(alloc, a_thread_of_its_own_can_be_had_and_left)
{
    bool is_libc = strcmp(mem_allocator_name(), "libc") == 0;
    int expected = is_libc ? -ENOTSUP : 0;
    int64_t runs = -1;
    for (int on = 1; on >= 0; on--) {
        cr_assert_eq(mem_purge_aside(on), expected);
        cr_assert_eq(mem_purge_aside(on), expected, "again");
        if (!is_libc) {
            cr_assert_eq(mem_ctl_number("background_thread", NULL, &runs), 0);
            cr_assert_eq(runs & 0xff, on);
        }
    }
}

Test(alloc, the_pages_of_a_huge_buffer_are_reused)
{
    if (mem_purge_aside(true) == -ENOTSUP)
        return;
    int64_t ignored;
    cr_assert_eq(mem_ctl_number("arena.0.dirty_decay_ms", "3600000", &ignored), 0); /* The thread must wait. */
    cr_assert_eq(mem_ctl_number("thread.arena", "0", &ignored), 0);
    mem_free(memset(mem_alloc(MEM_REUSED_MAX), 'x', MEM_REUSED_MAX));
    long before = page_faults();
    mem_free(memset(mem_alloc(MEM_REUSED_MAX), 'y', MEM_REUSED_MAX));
    cr_expect_lt(page_faults() - before, 16); /* fewer than its huge pages */
}

Test(alloc, adjacent_free_blocks_are_left_to_the_background_thread)
{
    enum { BLOCK = 1024 * 1024, BLOCKS = 16 * (MEM_REUSED_MAX / BLOCK) };
    if (mem_purge_aside(true) == -ENOTSUP)
        return;
    int64_t ignored;
    cr_assert_eq(mem_ctl_number("arena.0.dirty_decay_ms", "3600000", &ignored), 0); /* The thread must wait. */
    cr_assert_eq(mem_ctl_number("thread.arena", "0", &ignored), 0);
    void *blocks[BLOCKS];
    for (size_t i = 0; i < BLOCKS; i++)
        blocks[i] = mem_alloc(BLOCK);
    for (size_t i = 0; i < BLOCKS; i++)
        mem_free(blocks[i]);
    struct mem_stats stats;
    mem_stats_read(&stats);
    cr_expect_geq(stats.dirty, (size_t)BLOCKS * BLOCK);
}
