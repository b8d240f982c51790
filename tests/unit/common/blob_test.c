/* Blobs: counted, immutable while shared, large ones freed elsewhere. */
#include "common/blob.h"

#include <criterion/criterion.h>
#include <sched.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "common/alloc.h"
#include "common/free_later.h"
#include "common/prng.h"
#include "common/sanitize.h"
#include "common/work.h"
#include "page_faults.h"

Test(blob, the_last_reference_frees)
{
    size_t before = mem_used();
    struct blob *b = blob_new(5, 100);
    cr_assert_geq(b->cap, 100);
    memcpy(b->data, "hello", 5);
    cr_assert_eq(blob_ref(b), b);
    blob_unref(b);
    cr_assert(bytes_eq(blob_bytes(b), BYTES("hello")));
    blob_unref(b);
    blob_unref(NULL);
    cr_assert_eq(mem_used(), before);
}

Test(blob, a_value_of_a_power_of_two_wastes_no_size_class)
{
    for (size_t n = 8192; n <= (size_t)4 << 20; n *= 2) {
        size_t before = mem_used();
        struct blob *b = blob_new(n, n);
        cr_expect_lt(mem_used() - before, n + 100, "%zu bytes", n);
        blob_unref(b);
    }
}

Test(blob, who_has_it_alone_may_write_in_place)
{
    struct blob *b = blob_new(3, 2000);
    memcpy(b->data, "abc", 3);
    cr_assert_eq(blob_writable(b, 1000), b);
    b = blob_writable(b, 100000);
    cr_assert_geq(b->cap, 100000);
    cr_assert_eq(b->refs, 1);
    cr_assert(bytes_eq(blob_bytes(b), BYTES("abc")));
    blob_unref(b);
}

Test(blob, a_shared_one_is_copied_first)
{
    struct blob *b = blob_new(3, 10);
    memcpy(b->data, "abc", 3);
    struct blob *other = blob_ref(b);
    struct blob *w = blob_writable(b, 0);
    cr_assert_neq(w, other);
    cr_assert_eq(other->refs, 1);
    w->data[0] = 'X';
    cr_assert(bytes_eq(blob_bytes(other), BYTES("abc")));
    cr_assert(bytes_eq(blob_bytes(w), BYTES("Xbc")));
    blob_unref(w);
    blob_unref(other);
}

Test(blob, without_memory_everything_stays_as_it_was)
{
    struct blob *b = blob_new(3, 10);
    memcpy(b->data, "abc", 3);
    mem_fail_after(1);
    cr_assert_null(blob_writable(b, 5000));
    struct blob *shared = blob_ref(b);
    mem_fail_after(1);
    cr_assert_null(blob_writable(b, 5000));
    cr_assert_eq(b->refs, 2);
    cr_assert(bytes_eq(blob_bytes(b), BYTES("abc")));
    mem_fail_after(1);
    cr_assert_null(blob_try_new(1, 1));
    cr_assert_null(blob_try_new(0, SIZE_MAX));
    cr_assert_null(blob_try_new(0, (size_t)1 << 62));
    blob_unref(shared);
    blob_unref(b);
}

static void wait_until_freed(uint64_t n)
{
    for (int i = 0; i < 5000 && free_later_total() < n; i++)
        nanosleep(&(struct timespec){ .tv_nsec = 1000000 }, NULL);
    cr_assert_eq(free_later_total(), n);
}

Test(blob, large_ones_are_freed_by_a_thread)
{
    size_t before = mem_used();
    for (int i = 0; i < 20; i++)
        blob_unref(blob_new(0, (size_t)BLOB_LAZY + (size_t)i));
    wait_until_freed(20);
    cr_assert_eq(free_later_pending(), 0);
    cr_assert_eq(mem_used(), before);
    blob_unref(blob_new(0, BLOB_MIN));
    cr_assert_eq(free_later_pending(), 0, "small ones at once");
}

Test(blob, the_caller_can_free_what_the_thread_has_not_reached)
{
    enum { BLOBS = 20 };
    struct blob *blobs[BLOBS];
    size_t before = mem_used();
    for (int i = 0; i < BLOBS; i++)
        blobs[i] = blob_new(0, (size_t)BLOB_LAZY);
    for (int i = 0; i < BLOBS; i++)
        blob_unref(blobs[i]);
    free_later_help(SIZE_MAX);
    cr_assert_leq(free_later_pending(), 1, "the thread may be freeing one");
    wait_until_freed(BLOBS);
    cr_assert_eq(mem_used(), before);
}

Test(blob, a_forked_child_frees_by_itself)
{
    blob_unref(blob_new(0, BLOB_LAZY + 1));
    wait_until_freed(1);
    struct blob *b = blob_new(0, BLOB_LAZY + 1);
    pid_t child = fork();
    if (child == 0) {
        size_t before = mem_used();
        blob_unref(b);
        _exit(mem_used() < before && free_later_pending() == 0 ? 0 : 1);
    }
    int status;
    cr_assert_eq(waitpid(child, &status, 0), child);
    cr_assert_eq(status, 0);
    blob_unref(b);
    wait_until_freed(2);
}

enum { MIB = 1024 * 1024, FEW_FAULTS = 20 };

static bool holds_only(const struct blob *b, char c)
{
    return b->data[0] == c && memcmp(b->data, b->data + 1, b->n - 1) == 0;
}

static struct blob *filled(size_t n)
{
    struct blob *b = blob_new(n, n);
    memset(b->data, 'x', n);
    return b;
}

Test(blob, the_pages_of_a_large_value_are_reused)
{
    blob_unref(filled(BLOB_LAZY));
    wait_until_freed(1);
    long before = page_faults();
    struct blob *b = filled(BLOB_LAZY);
    cr_expect(WITH_ASAN || page_faults() - before < FEW_FAULTS);
    blob_unref(b);
    wait_until_freed(2);
}

Test(blob, zeroing_keeps_the_pages_of_a_used_block)
{
    blob_unref(filled(MIB / 2));
    long before = page_faults();
    struct blob *b = blob_try_zeroed(MIB / 2);
    cr_expect(holds_only(b, 0));
    cr_expect(WITH_ASAN || page_faults() - before < FEW_FAULTS);
    blob_unref(b);
}

Test(blob, a_large_value_grows_without_a_copy)
{
    size_t used = mem_used();
    struct blob *b = filled((size_t)20 * MIB);
    long before = page_faults();
    b = blob_writable(b, (size_t)30 * MIB);
    cr_expect(WITH_ASAN || page_faults() - before < FEW_FAULTS);
    cr_assert(b->n == (size_t)20 * MIB && b->cap >= (size_t)30 * MIB && holds_only(b, 'x'));
    cr_expect_eq(mem_used() - used, blob_allocated(b));
    struct blob *successor = blob_try_zeroed(b->n); /* It may get the addresses that `b` had. */
    cr_expect(holds_only(successor, 0));
    memset(successor->data, 'y', successor->n);
    cr_expect(holds_only(b, 'x'));
    blob_unref(successor);
    blob_unref(b);
    cr_expect_eq(mem_used(), used);
}

Test(blob, a_value_that_is_rebuilt_again_and_again_reuses_its_pages)
{
    enum { WARM_UP = 5, ROUNDS = 20, BYTES = 4 * MIB, PAGES = BYTES / 4096 };
    long before = 0;
    for (int i = -WARM_UP; i < ROUNDS; i++) {
        before = i == 0 ? page_faults() : before;
        struct blob *b = blob_writable(filled(MIB), BYTES);
        memset(b->data, 'y', BYTES);
        blob_unref(b);
        while (free_later_pending())
            (void)sched_yield();
    }
    cr_expect(WITH_ASAN || page_faults() - before < ROUNDS * PAGES / 4);
}

Test(blob, a_value_of_a_few_megabytes_that_is_replaced_is_freed_without_the_thread)
{
    for (int i = 0; i < 3; i++)
        blob_unref(filled((size_t)4 * MIB));
    if (mem_allocated_ever() == 0)
        cr_skip_test("only jemalloc counts allocations");
    cr_expect_eq(free_later_pending(), 0);
    cr_expect_eq(free_later_total(), 0);
}

Test(blob, a_series_of_values_of_a_few_megabytes_is_freed_by_the_thread)
{
    enum { BLOBS = 4 };
    struct blob *blobs[BLOBS];
    for (int i = 0; i < BLOBS; i++)
        blobs[i] = filled((size_t)4 * MIB);
    for (int i = 0; i < BLOBS; i++)
        blob_unref(blobs[i]);
    wait_until_freed(mem_allocated_ever() ? BLOBS - 1 : BLOBS);
}

Test(blob, padding_populates_only_pages_that_are_not_resident)
{
    enum { BYTES = 2 * MIB };
    struct blob *b = blob_new(0, BYTES);
    for (int is_resident = 0; is_resident < 2; is_resident++) {
        uint64_t before = work_steps;
        b->n = 0;
        blob_pad(b, BYTES, b->cap);
        cr_expect(holds_only(b, 0));
        cr_expect(WITH_ASAN || (work_steps == before) == is_resident);
        memset(b->data, 'x', BYTES);
    }
    blob_unref(b);
}

/* Creates a bitmap of n bytes, at once or by extending a small one, uses a page every `step` bytes, and deletes it. */
static void rebuild_bitmap(size_t n, bool by_extending, size_t step)
{
    struct blob *b = blob_try_zeroed(by_extending ? BLOB_MIN : n);
    size_t old_cap = b->cap;
    b = blob_writable(b, n);
    blob_pad(b, n, old_cap);
    for (size_t i = 0; i < n; i += step)
        b->data[i] = 1;
    blob_unref(b);
    while (free_later_pending())
        (void)sched_yield();
}

Test(blob, a_bitmap_that_is_rebuilt_and_used_keeps_its_pages)
{
    enum { WARM_UP = 20, ROUNDS = 10, STEP = 2 * 4096 };
    for (size_t i = 0; i < 4; i++) {
        size_t n = (size_t)(i < 2 ? 3 : 12) * MIB;
        long before = 0;
        for (int round = -WARM_UP; round < ROUNDS; round++) {
            before = round == 0 ? page_faults() : before;
            rebuild_bitmap(n, i % 2, STEP);
        }
        cr_expect(WITH_ASAN || page_faults() - before < (long)(n / STEP), "case %zu", i);
    }
}

Test(blob, the_gap_of_a_sparse_bitmap_is_not_written)
{
    rebuild_bitmap((size_t)4 * MIB, true, (size_t)4 * MIB);
    uint64_t before = work_steps;
    for (int round = 0; round < 20; round++)
        rebuild_bitmap((size_t)4 * MIB, true, (size_t)4 * MIB);
    cr_expect(WITH_ASAN || work_steps == before);
}

Test(blob, padding_zeroes_exactly_its_range_however_the_pages_were_used)
{
    enum { BYTES = 20 * MIB };
    struct prng r;
    prng_init(&r, 1);
    struct blob *b = filled(BYTES);
    for (int round = 0; round < 30; round++) {
        size_t from = prng_below(&r, MIB), n = 1 + prng_below(&r, BYTES - MIB - 1);
        b->n = from;
        blob_pad(b, from + n, b->cap);
        char *gap = b->data + from;
        cr_assert(gap[0] == 0 && memcmp(gap, gap + 1, n - 1) == 0);
        cr_assert((from == 0 || gap[-1] == 'x') && gap[n] == 'x');
        memset(gap, 'x', n);
    }
    blob_unref(b);
}

Test(blob, a_large_value_that_cannot_grow_stays_intact)
{
    struct blob *b = filled((size_t)4 * MIB);
    cr_expect_null(blob_writable(b, (size_t)1 << 60));
    cr_expect(holds_only(b, 'x'));
    blob_unref(b);
}
