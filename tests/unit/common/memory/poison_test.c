/* In the sanitizer build, Ouro's own allocators run, and only the bytes that are in use are accessible. */
#include "common/memory/poison.h"

#include <criterion/criterion.h>

#include "common/memory/alloc.h"
#include "common/memory/blob.h"
#include "common/memory/slab.h"
#include "common/memory/value_heap.h"

TestSuite(poisoning, .disabled = !WITH_ASAN);

static size_t accessible(void *p, size_t n)
{
    return unpoisoned_bytes(p, n);
}

Test(poisoning, a_block_is_accessible_up_to_its_size_and_until_it_is_freed)
{
    for (size_t n = 1; n < 20000; n += 1 + n / 50) {
        char *p = slab_alloc(n);
        cr_assert_eq(accessible(p, n + 1), n, "%zu bytes", n);
        slab_free(p, n);
        cr_assert_eq(accessible(p, 1) + accessible(p + n - 1, 1), 0, "%zu bytes", n);
    }
    cr_assert_gt(slab_taken_ever(), 0);
    cr_assert_gt(value_heap_stats().active, 0);
}

Test(poisoning, a_value_ends_at_the_next_header_and_follows_a_resize)
{
    char *p = mem_alloc_value(1016), *next = mem_alloc_value(1016);
    cr_assert_eq(accessible(p, 2000), 1016);
    cr_assert(value_heap_try_resize(p, 601));
    cr_assert_eq(accessible(p, 2000), 601);
    mem_free(p);
    mem_free(next);
}

Test(poisoning, a_spare_mapping_is_inaccessible_until_it_is_reused)
{
    const size_t n = 2 * BLOB_HEAP_MAX;
    struct blob *b = blob_new(n, n);
    char *data = b->data;
    blob_unref(b);
    cr_assert_eq(accessible(data, n), 0);
    b = blob_new(n, n);
    cr_assert_eq(b->data, data);
    cr_assert_eq(accessible(data, n), n);
    blob_unref(b);
}
