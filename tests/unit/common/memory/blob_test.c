/* Blobs: counted, immutable while shared, large ones freed elsewhere. */
#include "common/memory/blob.h"

#include <criterion/criterion.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/memory/free_later.h"
#include "common/memory/mapping.h"
#include "common/memory/relocate.h"
#include "common/sanitize.h"
#include "common/memory/value_heap.h"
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
        size_t room = n > (size_t)1 << 20 ? n / 64 : 0; /* for a short APPEND */
        cr_expect_lt(mem_used() - before, n + room + 100 + (n / 8192), "%zu bytes", n);
        blob_unref(b);
    }
}

Test(blob, a_medium_value_takes_hardly_more_pages_than_its_size)
{
    enum { COUNT = 200, BYTES = 17000 };
    struct blob *blobs[COUNT];
    for (int i = 0; i < COUNT; i++) {
        blobs[i] = blob_new(BYTES, BYTES);
        cr_assert_eq((uintptr_t)blobs[i]->data % 64, 0);
    }
    cr_expect(value_heap_stats().active / COUNT - BYTES < 200);
    for (int i = 0; i < COUNT; i++)
        blob_unref(blobs[i]);
}

Test(blob, medium_values_keep_all_their_bytes_when_they_move_or_grow)
{
    enum { COUNT = 120, FIRST = 14000, STEP = 512, GROWTH = 5000 };
    struct blob *blobs[COUNT];
    size_t before = mem_used(), sizes[COUNT];
    for (int i = 0; i < COUNT; i++) {
        size_t used = mem_used(), n = FIRST + ((size_t)i * STEP);
        blobs[i] = blob_new(n, n);
        cr_assert_geq(blobs[i]->cap, n);
        cr_assert_geq(mem_used() - used, blob_allocated(blobs[i]));
        sizes[i] = blobs[i]->n = blobs[i]->cap;
        memset(blobs[i]->data, i, sizes[i]);
    }
    relocate_set_scope(RELOCATE_EVERYTHING);
    for (int i = 0; i < COUNT; i++)
        blobs[i] = blob_writable(blob_relocate(blobs[i]), sizes[i] + (i % 2 ? GROWTH : 0));
    for (int i = 0; i < COUNT; i++) {
        cr_assert_eq(blobs[i]->data[0], i);
        cr_assert_eq(memcmp(blobs[i]->data, blobs[i]->data + 1, sizes[i] - 1), 0, "%zu bytes", sizes[i]);
        blob_unref(blobs[i]);
    }
    cr_assert_eq(mem_used(), before);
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

enum { MIB = 1024 * 1024, FEW_FAULTS = 20 };

static void free_large_blobs(int count)
{
    struct blob *blobs[20];
    for (int i = 0; i < count; i++)
        blobs[i] = blob_new(0, BLOB_HEAP_MAX + 1);
    for (int i = 0; i < count; i++)
        blob_unref(blobs[i]);
    (void)mapping_release_spares(SIZE_MAX);
}

Test(blob, large_ones_are_freed_by_a_thread)
{
    size_t before = mem_used();
    free_large_blobs(20);
    wait_until_freed(20);
    cr_assert_eq(free_later_pending(), 0);
    cr_assert_eq(mem_used(), before);
    blob_unref(blob_new(0, BLOB_HEAP_MAX));
    cr_assert_eq(free_later_pending(), 0, "small ones at once");
}

Test(blob, the_caller_can_free_what_the_thread_has_not_reached)
{
    size_t before = mem_used();
    free_large_blobs(20);
    free_later_help(SIZE_MAX);
    cr_assert_leq(free_later_pending(), 1, "the thread may be freeing one");
    wait_until_freed(20);
    cr_assert_eq(mem_used(), before);
}

Test(blob, a_forked_child_frees_by_itself)
{
    free_large_blobs(1);
    wait_until_freed(1);
    pid_t child = fork();
    if (child == 0) {
        size_t before = mem_used();
        free_large_blobs(1);
        _exit(mem_used() == before && free_later_pending() == 0 ? 0 : 1);
    }
    int status;
    cr_assert_eq(waitpid(child, &status, 0), child);
    cr_assert_eq(status, 0);
}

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

static struct blob *zeroed(size_t n)
{
    return blob_try_extended_copy(BYTES(""), (struct blob_growth){ .n = n, .cap = n });
}

Test(blob, the_pages_of_a_value_are_reused_whatever_its_size)
{
    for (size_t n = MIB / 2; n <= (size_t)128 * MIB; n *= 4) {
        blob_unref(filled(n));
        long before = page_faults();
        blob_unref(filled(n));
        cr_expect(WITH_ASAN || page_faults() - before < FEW_FAULTS, "%zu bytes", n);
    }
}

Test(blob, a_bitmap_that_gets_the_memory_of_another_value_is_zero)
{
    for (size_t n = BLOB_MIN; n <= (size_t)64 * MIB; n *= 4) {
        blob_unref(filled(n));
        struct blob *b = zeroed(n);
        cr_expect(holds_only(b, 0), "%zu bytes", n);
        blob_unref(b);
    }
}

Test(blob, a_bitmap_that_is_rebuilt_and_read_keeps_its_pages)
{
    for (size_t n = (size_t)3 * MIB; n <= (size_t)75 * MIB; n *= 5) {
        long before = 0;
        for (int round = 0; round < 2; round++) {
            before = page_faults();
            struct blob *b = zeroed(n);
            cr_expect(holds_only(b, 0));
            blob_unref(b);
        }
        cr_expect(WITH_ASAN || page_faults() - before < FEW_FAULTS, "%zu bytes", n);
    }
}

Test(blob, the_gap_of_a_bitmap_is_not_touched)
{
    enum { BYTES = 100 * MIB };
    long before = page_faults();
    for (int round = 0; round < 3; round++)
        blob_unref(blob_try_extend(filled(BLOB_MIN), (struct blob_growth){ .n = BYTES, .cap = BYTES }));
    cr_expect(WITH_ASAN || page_faults() - before < 5L * FEW_FAULTS);
}

Test(blob, a_large_value_grows_without_a_copy)
{
    struct blob *b = filled((size_t)20 * MIB);
    long before = page_faults();
    b = blob_writable(b, (size_t)30 * MIB);
    cr_expect(WITH_ASAN || page_faults() - before < FEW_FAULTS);
    cr_assert(b->n == (size_t)20 * MIB && b->cap >= (size_t)30 * MIB && holds_only(b, 'x'));
    blob_unref(b);
}

static void rebuild_by_appending(size_t pieces)
{
    struct blob *b = filled(MIB);
    for (size_t n = (size_t)2 * MIB; n <= pieces * MIB; n += MIB) {
        b = blob_try_extend(b, (struct blob_growth){ .n = n, .cap = n, .filled = MIB });
        blob_will_write(b, n - MIB, n);
        memset(b->data + n - MIB, 'x', MIB);
    }
    cr_expect(holds_only(b, 'x'));
    blob_unref(b);
}

Test(blob, a_value_that_is_rebuilt_by_appending_reuses_its_pages)
{
    rebuild_by_appending(48);
    long before = page_faults();
    rebuild_by_appending(48);
    cr_expect(WITH_ASAN || page_faults() - before < FEW_FAULTS);
}

Test(blob, values_beyond_the_limit_of_mappings_use_the_heap, .disabled = WITH_ASAN)
{
    enum { BLOBS = 8200 };
    static struct blob *blobs[BLOBS];
    /* Each blob's header would otherwise touch a huge page, which adds up to 16 GB. */
    cr_assert_eq(prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0), 0);
    for (int i = 0; i < BLOBS; i++)
        blobs[i] = blob_new(0, BLOB_HEAP_MAX + 1);
    size_t mappings = mapping_count();
    cr_expect_lt(mappings, BLOBS);
    blob_unref(filled(BLOB_HEAP_MAX + 1));
    wait_until_freed(1);
    long before = page_faults();
    struct blob *sparse = zeroed((size_t)15 * MIB);
    cr_expect_lt(page_faults() - before, FEW_FAULTS);
    blob_unref(sparse);
    struct blob *b = zeroed((size_t)4 * MIB);
    cr_expect(holds_only(b, 0) && mapping_count() == mappings);
    b = blob_try_extend(b, (struct blob_growth){ .n = (size_t)20 * MIB, .cap = (size_t)20 * MIB });
    cr_expect(holds_only(b, 0) && mapping_count() == mappings + 1, "a huge value still gets a mapping");
    blob_unref(b);
    for (int i = 0; i < BLOBS; i++)
        blob_unref(blobs[i]);
}

Test(blob, a_large_value_that_cannot_grow_stays_intact)
{
    struct blob *b = filled((size_t)4 * MIB);
    cr_expect_null(blob_writable(b, (size_t)1 << 60));
    cr_expect(holds_only(b, 'x'));
    blob_unref(b);
}
