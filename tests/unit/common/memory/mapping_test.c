/* Mappings: the reuse and release of spares, huge pages, and the zeroing of reused pages. */
#include "common/memory/mapping.h"

#include <criterion/criterion.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/prng.h"
#include "common/sizes.h"
#include "common/sanitize.h"
#include "common/work.h"
#include "page_faults.h"

#define MIB ((size_t)1024 * 1024)

static struct mapping new_mapping(size_t size, enum mapping_use use)
{
    struct mapping m;
    cr_assert(mapping_try_new(&m, size, use));
    return m;
}

/* Returns the address of the spare. */
static char *leave_spare(size_t size)
{
    struct mapping m = new_mapping(size, MAPPING_FIXED);
    mapping_will_write(&m, 0, size);
    mapping_free(&m);
    return m.p;
}

static bool is_reused(struct mapping m, const char *spare)
{
    mapping_free(&m);
    return m.p == spare;
}

Test(mapping, a_spare_does_not_count_as_used)
{
    (void)leave_spare(8 * MIB);
    cr_expect_lt(mem_used(), 4096);
    cr_expect_eq(mapping_release_spares(2 * MIB), 0);
    cr_expect_eq(mapping_release_spares(8 * MIB), 2 * MIB);
    cr_expect_eq(mem_used(), 0);
}

Test(mapping, the_use_decides_which_spare_is_taken)
{
    struct mapping small = new_mapping(2 * MIB, MAPPING_FIXED), large = new_mapping(8 * MIB, MAPPING_FIXED);
    mapping_free(&small);
    mapping_free(&large);
    cr_expect(is_reused(new_mapping(MIB, MAPPING_FIXED), small.p));
    cr_expect(is_reused(new_mapping(3 * MIB, MAPPING_FIXED), large.p));
    cr_expect(is_reused(new_mapping(MIB, MAPPING_GROWING), large.p));
}

Test(mapping, a_large_gap_does_not_get_a_spare_that_is_full_of_data)
{
    size_t size = 2 * MAPPING_ZEROED_MAX;
    char *spare = leave_spare(size);
    struct mapping sparse = new_mapping(size, MAPPING_SPARSE), growing = new_mapping(MIB, MAPPING_GROWING);
    cr_assert(sparse.p != spare && growing.p == spare);
    cr_assert(mapping_try_grow(&growing, size, MAPPING_SPARSE));
    uint64_t before = work_steps;
    mapping_zero(&sparse, 0, size);
    mapping_zero(&growing, MIB, size);
    cr_expect_eq(work_steps, before);
    mapping_free(&growing);
    cr_expect(is_reused(new_mapping(size, MAPPING_SPARSE), growing.p), "a spare with few written pages is reused");
    mapping_free(&sparse);
}

Test(mapping, zeroing_writes_only_the_pages_that_were_written)
{
    struct mapping m = new_mapping(64 * MIB, MAPPING_GROWING);
    for (size_t at = 0; at < m.size; at += 8 * MIB)
        mapping_will_write(&m, at, at + 1);
    uint64_t before = work_steps;
    for (int i = 0; i < 2; i++)
        mapping_zero(&m, 0, m.size);
    cr_expect_eq(work_steps - before, 8);
    mapping_free(&m);
}

Test(mapping, marked_pages_that_are_absent_are_not_all_touched)
{
    (void)leave_spare(1024 * MIB);
    struct mapping m = new_mapping(1023 * MIB, MAPPING_FIXED), neighbor = new_mapping(MIB, MAPPING_FIXED);
    cr_assert_eq(neighbor.p, m.p + m.size);
    m.p[m.size - 1] = m.p[100] = m.p[99] = neighbor.p[0] = 'x';
    long before = page_faults();
    mapping_zero(&m, 100, m.size);
    cr_expect_lt(page_faults() - before, (long)(m.size / mem_page_bytes() / 4));
    cr_expect(m.p[99] == 'x' && m.p[100] == 0 && m.p[m.size - 1] == 0 && neighbor.p[0] == 'x');
    mapping_free(&m);
    mapping_free(&neighbor);
}

Test(mapping, zeroing_by_release_keeps_the_adjacent_bytes)
{
    struct mapping m = new_mapping(MIB, MAPPING_FIXED);
    for (size_t n = 1; n < MIB / 2; n *= 3) {
        char *gap = (char *)memset(m.p, 'x', m.size) + 4000;
        mem_zero_by_release(gap, n);
        cr_expect(gap[-1] == 'x' && gap[0] == 0 && memcmp(gap, gap + 1, n - 1) == 0 && gap[n] == 'x');
    }
    mapping_free(&m);
}

Test(mapping, releasing_spares_does_not_touch_their_pages, .disabled = WITH_ASAN) /* Poisoning causes page faults. */
{
    static struct mapping all[MAPPING_SPARES_MAX];
    for (size_t i = 0; i < MAPPING_SPARES_MAX; i++)
        all[i] = new_mapping(2 * MIB, MAPPING_FIXED);
    long before = page_faults();
    for (size_t i = 0; i < MAPPING_SPARES_MAX; i++)
        mapping_free(&all[i]);
    (void)mapping_release_spares(SIZE_MAX);
    cr_expect_lt(page_faults() - before, MAPPING_SPARES_MAX / 2);
}

Test(mapping, the_parts_of_a_spare_merge_again)
{
    char *spare = leave_spare(6 * MIB);
    struct mapping parts[3];
    for (int i = 0; i < 3; i++)
        parts[i] = new_mapping(2 * MIB, MAPPING_FIXED);
    mapping_free(&parts[0]);
    mapping_free(&parts[2]);
    mapping_free(&parts[1]);
    cr_expect(is_reused(new_mapping(6 * MIB, MAPPING_FIXED), spare));
    cr_expect_eq(mapping_release_spares(7 * MIB), MIB);
}

/* Returns a time at which the existing spares have expired, and later ones have not. */
static usec_t one_period_from_just_before(void)
{
    usec_t now = clock_monotonic_us();
    while (clock_monotonic_us() == now)
        ;
    return now + MAPPING_SPARE_US;
}

Test(mapping, a_small_value_that_is_replaced_all_the_time_does_not_keep_a_large_spare)
{
    char *spare = leave_spare(64 * MIB);
    usec_t expiry = one_period_from_just_before();
    cr_expect(is_reused(new_mapping(2 * MIB, MAPPING_FIXED), spare));
    mapping_expire_spares(expiry);
    cr_expect_eq(mapping_release_spares(64 * MIB), 62 * MIB);
}

Test(mapping, values_that_are_freed_one_after_another_do_not_keep_the_first_one_resident)
{
    (void)leave_spare(4 * MIB);
    struct mapping first = new_mapping(2 * MIB, MAPPING_FIXED), second = new_mapping(2 * MIB, MAPPING_FIXED);
    mapping_free(&first);
    usec_t expiry = one_period_from_just_before();
    mapping_free(&second);
    mapping_expire_spares(expiry);
    cr_expect_geq(mapping_release_spares(4 * MIB), 2 * MIB);
}

Test(mapping, a_spare_expires_after_its_period)
{
    usec_t before = clock_monotonic_us();
    char *spare = leave_spare(2 * MIB);
    mapping_expire_spares(before + MAPPING_SPARE_US - 1);
    cr_expect(is_reused(new_mapping(2 * MIB, MAPPING_FIXED), spare));
    mapping_expire_spares(clock_monotonic_us() + MAPPING_SPARE_US);
    cr_expect_eq(mapping_release_spares(MIB), MIB);
}

Test(mapping, the_spares_are_limited_in_number_and_size)
{
    static struct mapping all[MAPPING_SPARES_MAX + 10];
    const size_t n = sizeof all / sizeof *all;
    for (size_t size = MIB / 16; size <= 2 * MIB; size *= 32) {
        for (size_t i = 0; i < n; i++)
            all[i] = new_mapping(size, MAPPING_FIXED);
        for (size_t i = 0; i < n; i++)
            mapping_free(&all[i]);
        size_t kept = SIZE_MAX - mapping_release_spares(SIZE_MAX);
        cr_expect_eq(kept, size < MIB ? MAPPING_SPARES_MAX * size : MAPPING_SPARE_BYTES_MAX);
    }
}

Test(mapping, a_failed_allocation_changes_nothing)
{
    char *spare = leave_spare(4 * MIB);
    struct mapping m;
    mem_fail_after(1);
    cr_expect(!mapping_try_new(&m, MIB, MAPPING_GROWING));
    m = new_mapping(MIB, MAPPING_GROWING);
    cr_expect(!mapping_try_grow(&m, (size_t)1 << 60, MAPPING_GROWING));
    cr_expect(!mapping_try_grow(&m, SIZE_MAX, MAPPING_GROWING));
    cr_expect(m.size == MIB && is_reused(m, spare));
    cr_expect_eq(mapping_release_spares(5 * MIB), MIB);
    cr_expect_eq(mem_used(), 0);
}

static struct mapping filled(size_t size, size_t n)
{
    struct mapping m = new_mapping(size, MAPPING_FIXED);
    mapping_will_fill_gradually(&m, n, 0);
    memset(m.p, 'x', n);
    return m;
}

/* Returns how many bytes of the mapping have the advice for huge pages. */
static size_t advised_bytes(const struct mapping *m)
{
    char line[512];
    size_t bytes = 0, overlap = 0, start = (uintptr_t)m->p;
    FILE *f = fopen("/proc/self/smaps", "re");
    cr_assert_not_null(f);
    while (fgets(line, sizeof line, f)) {
        size_t from, to;
        if (sscanf(line, "%zx-%zx ", &from, &to) == 2)
            overlap = excess(least(to, start + m->size), from > start ? from : start);
        else if (strncmp(line, "VmFlags:", 8) == 0 && strstr(line, " hg"))
            bytes += overlap;
    }
    fclose(f);
    return bytes;
}

static size_t resident_bytes(const struct mapping *m)
{
    static unsigned char pages[64 * MIB / 4096];
    size_t bytes = 0, page = mem_page_bytes();
    cr_assert(m->size / page <= sizeof pages && mincore(m->p, m->size, pages) == 0);
    for (size_t i = 0; i < m->size / page; i++)
        bytes += (pages[i] & 1) * page;
    return bytes;
}

static void require_huge_pages(void)
{
    if (!mem_huge_pages_are_enabled())
        cr_skip_test("no transparent huge pages");
}

/* Newer kernels align only the sizes that are multiples of a huge page. */
Test(mapping, large_mappings_are_aligned_to_huge_pages_also_after_growth)
{
    struct mapping all[4];
    for (size_t i = 0; i < 4; i++)
        all[i] = new_mapping(3 * MIB, MAPPING_FIXED);
    for (size_t i = 0; i < 4; i++) {
        cr_expect_eq((uintptr_t)all[i].p % MEM_HUGE_PAGE, 0);
        cr_assert(mapping_try_grow(&all[i], 21 * MIB, MAPPING_GROWING));
        cr_expect_eq((uintptr_t)all[i].p % MEM_HUGE_PAGE, 0);
    }
    for (size_t i = 0; i < 4; i++)
        mapping_free(&all[i]);
}

Test(mapping, the_last_huge_page_is_requested_only_for_a_reused_mapping)
{
    require_huge_pages();
    struct mapping m = filled(12 * MIB, 9 * MIB);
    cr_expect_eq(advised_bytes(&m), 8 * MIB);
    cr_expect_eq(resident_bytes(&m), 9 * MIB);
    mapping_free(&m);
    m = filled(20 * MIB, 17 * MIB);
    cr_expect_eq(advised_bytes(&m), 18 * MIB);
    mapping_free(&m);
}

Test(mapping, a_mapping_with_a_small_start_has_no_huge_page_until_it_is_written_and_grows_without_a_copy)
{
    require_huge_pages();
    struct mapping m = new_mapping(12 * MIB, MAPPING_FIXED);
    mapping_will_fill_gradually(&m, 9 * MIB, MIB);
    cr_expect_eq(advised_bytes(&m), 6 * MIB);
    cr_expect_eq(resident_bytes(&m), mem_page_bytes());
    memset(m.p, 'x', 9 * MIB);
    cr_assert(mapping_try_grow(&m, 40 * MIB, MAPPING_GROWING));
    cr_expect_eq(resident_bytes(&m), 9 * MIB);
    mapping_free(&m);
}

Test(mapping, a_bitmap_gets_small_pages_wherever_its_mapping_comes_from)
{
    for (int is_freed = 0; is_freed < 2; is_freed++) {
        struct mapping m = new_mapping(16 * MIB, MAPPING_FIXED);
        mapping_will_fill_gradually(&m, m.size, 0); /* The data never arrives. */
        if (is_freed) {
            mapping_free(&m);
            m = new_mapping(MIB, MAPPING_SPARSE);
        }
        cr_assert(mapping_try_grow(&m, 64 * MIB, MAPPING_SPARSE));
        for (size_t at = 0; at < m.size; at += 4 * MIB)
            m.p[at] = 1;
        cr_expect_eq(advised_bytes(&m), 0);
        cr_expect_lt(resident_bytes(&m), 4 * MIB);
        mapping_free(&m);
        (void)mapping_release_spares(SIZE_MAX);
    }
}

/* A copy would make the unused end of the mapping resident. */
Test(mapping, a_mapping_that_advice_has_split_grows_without_a_copy)
{
    struct mapping m = filled(12 * MIB, 9 * MIB);
    cr_assert(mapping_try_grow(&m, 40 * MIB, MAPPING_GROWING));
    cr_expect_eq(resident_bytes(&m), 9 * MIB);
    mapping_will_fill(&m, 9 * MIB, 15 * MIB);
    memset(m.p + (9 * MIB), 'x', 6 * MIB);
    cr_assert(mapping_try_grow(&m, 64 * MIB, MAPPING_GROWING));
    cr_expect_eq(resident_bytes(&m), 15 * MIB);
    cr_expect_eq(advised_bytes(&m), 0);
    mapping_free(&m);
}

Test(mapping, a_forked_child_can_grow_a_mapping_that_advice_has_split)
{
    struct mapping m = filled(12 * MIB, 9 * MIB);
    pid_t child = fork();
    if (child == 0)
        _exit(!mapping_try_grow(&m, 40 * MIB, MAPPING_GROWING) || m.p[0] != 'x' || m.p[(9 * MIB) - 1] != 'x');
    int status;
    cr_assert_eq(waitpid(child, &status, 0), child);
    cr_expect_eq(status, 0);
    mapping_free(&m);
}

Test(mapping, a_release_is_rounded_up_with_huge_pages)
{
    require_huge_pages();
    (void)leave_spare(8 * MIB);
    cr_expect_eq(mapping_release_spares(MIB), 0);
    cr_expect_eq(mem_spare_bytes(), 6 * MIB);
}

Test(mapping, a_release_is_not_rounded_up_without_huge_pages)
{
    cr_assert_eq(prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0), 0);
    (void)leave_spare(8 * MIB);
    cr_expect_eq(mapping_release_spares(MIB), 0);
    cr_expect_eq(mem_spare_bytes(), 7 * MIB);
}

/* A bitmap in a mapping, and what it should contain. */
enum { BITMAP_MAX = 400000 };
struct bitmap {
    struct mapping m;
    size_t n;
    char expected[BITMAP_MAX];
};

static void lengthen(struct bitmap *b, struct prng *r)
{
    size_t n = b->n + 1 + prng_below(r, (BITMAP_MAX - b->n + 1) / 2);
    enum mapping_use use = (enum mapping_use)prng_below(r, 3);
    cr_assert(b->n ? mapping_try_grow(&b->m, n, use) : mapping_try_new(&b->m, n, use));
    mapping_zero(&b->m, b->n, n);
    memset(b->expected + b->n, 0, n - b->n);
    b->n = n;
}

static void write_part(struct bitmap *b, struct prng *r)
{
    size_t from = prng_below(r, b->n), n = prng_below(r, 2) ? 1 : prng_below(r, b->n - from + 1);
    int c = 1 + (int)prng_below(r, 255);
    (prng_below(r, 2) ? mapping_will_write : mapping_will_fill)(&b->m, from, from + n);
    memset(b->m.p + from, c, n);
    memset(b->expected + from, c, n);
}

static void check_and_free(struct bitmap *b)
{
    if (b->n == 0)
        return;
    cr_assert(memcmp(b->m.p, b->expected, b->n) == 0);
    mapping_free(&b->m);
    b->n = 0;
}

Test(mapping, bitmaps_never_show_the_data_of_earlier_owners)
{
    enum { BITMAPS = 6 };
    static struct bitmap bitmaps[BITMAPS];
    struct prng r;
    prng_init(&r, 1);
    for (int step = 0; step < 10000; step++) {
        struct bitmap *b = &bitmaps[prng_below(&r, BITMAPS)];
        uint64_t choice = prng_below(&r, 100);
        if (b->n == 0 || (choice < 30 && b->n < BITMAP_MAX))
            lengthen(b, &r);
        else if (choice < 75)
            write_part(b, &r);
        else if (choice < 97)
            check_and_free(b);
        else if (choice < 99)
            (void)mapping_release_spares(prng_below(&r, BITMAP_MAX));
        else
            mapping_expire_spares(clock_monotonic_us() + MAPPING_SPARE_US);
    }
    for (int i = 0; i < BITMAPS; i++)
        check_and_free(&bitmaps[i]);
    (void)mapping_release_spares(SIZE_MAX);
    cr_expect(mem_used() == 0 && mapping_count() == 0);
}
