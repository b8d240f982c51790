/* The arena of the values is destroyed only when no block is left in it, and nothing else gets its blocks. */
#include "common/value_arena.h"

#include <criterion/criterion.h>
#include <dlfcn.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/alloc.h"
#include "common/blob.h"
#include "common/relocate.h"
#include "common/sanitize.h"

enum { BLOCKS = 2000 };
static const size_t sizes[] = { 32, 600, 8192, 16384, VALUE_ARENA_BLOCK_MAX };
#define SIZES (sizeof sizes / sizeof *sizes)

static void start(void)
{
    if (strcmp(mem_allocator_name(), "libc") == 0)
        cr_skip_test("needs jemalloc");
    value_arena_set_mode(VALUE_ARENA_ON);
}

TestSuite(value_arena, .init = start);

static void *evacuate(void *block, usec_t until)
{
    relocate_set_scope(RELOCATE_HEAP_TOO);
    relocate_evacuate_until(until);
    return relocate_heap(block);
}

static void assert_is_destroyed_by_a_purge(void)
{
    value_arena_flush_cache();
    cr_assert_eq(value_arena_check().retired, RETIRED_EMPTY);
    mem_purge_heap();
    cr_assert_eq(value_arena_check().retired, RETIRED_NONE);
}

Test(value_arena, its_metadata_is_released_and_the_remaining_blocks_keep_their_content)
{
    static char *blocks[BLOCKS];
    for (int generation = 0; generation < 3; generation++) {
        for (size_t i = 0; i < BLOCKS; i++)
            blocks[i] = mem_alloc_value(sizes[i % SIZES]);
        for (size_t i = SIZES; i < BLOCKS; i++)
            mem_free_value(blocks[i]);
        size_t before = value_arena_check().metadata, used = mem_used();
        cr_assert(value_arena_retire());
        for (size_t i = 0; i < SIZES; i++) {
            blocks[i] = evacuate(memset(blocks[i], 'a' + (int)i, sizes[i]), INT64_MAX);
            cr_assert_not(value_arena_is_retired(blocks[i]));
        }
        assert_is_destroyed_by_a_purge();
        cr_assert_lt(value_arena_check().metadata, before - (BLOCKS / SIZES * 128));
        cr_assert_eq(mem_used(), used);
        for (size_t i = 0; i < SIZES; i++) {
            cr_assert(blocks[i][0] == 'a' + (int)i && memcmp(blocks[i], blocks[i] + 1, sizes[i] - 1) == 0);
            mem_free_value(blocks[i]);
        }
    }
}

Test(value_arena, a_value_that_uses_its_padding_is_moved_completely)
{
    enum { BYTES = 5 * 4096 };
    struct blob *b = blob_new(BYTES, BYTES);
    memset(b->data, 'v', BYTES);
    cr_assert(value_arena_retire());
    relocate_set_scope(RELOCATE_HEAP_TOO);
    relocate_evacuate_until(INT64_MAX);
    b = blob_relocate(b);
    assert_is_destroyed_by_a_purge();
    cr_assert(b->data[0] == 'v' && memcmp(b->data, b->data + 1, BYTES - 1) == 0);
    blob_unref(b);
}

static size_t mapped_pages(void)
{
    size_t pages = 0;
    FILE *f = fopen("/proc/self/statm", "r");
    cr_assert(f && fscanf(f, "%zu", &pages) == 1);
    (void)fclose(f);
    return pages;
}

Test(value_arena, a_destroyed_arena_leaves_no_mappings)
{
    size_t before = mapped_pages();
    for (int i = 0; i < 100; i++) {
        mem_free_value(mem_alloc_value(600));
        cr_assert(value_arena_retire());
        assert_is_destroyed_by_a_purge();
    }
    cr_assert_lt(mapped_pages(), before + ((size_t)32 * 1024 * 1024 / mem_page_bytes()));
}

#if !WITH_ASAN
static bool skips_purges;
static uintptr_t neighbors[2];
static int unmapped_together, unmapped_apart;

int mallctl(const char *name, void *old, size_t *old_n, void *value, size_t n);
int mallctl(const char *name, void *old, size_t *old_n, void *value, size_t n)
{
    __typeof__(&mallctl) real = dlsym(RTLD_NEXT, "mallctl");
    return skips_purges && strstr(name, ".purge") ? 0 : real(name, old, old_n, value, n);
}

__attribute__((visibility("default"))) int munmap(void *addr, size_t len)
{
    int covered = (neighbors[0] - (uintptr_t)addr < len) + (neighbors[1] - (uintptr_t)addr < len);
    unmapped_apart += covered == 1;
    unmapped_together += covered == 2;
    return (int)syscall(SYS_munmap, addr, len);
}

/* Another arena could map the hole, and jemalloc would merge it with the free pages of this arena that follow it. */
Test(value_arena, pages_that_missed_the_purge_leave_no_hole_in_a_mapping)
{
    void *purged = mem_alloc_value(VALUE_ARENA_BLOCK_MAX), *dirty = mem_alloc_value(VALUE_ARENA_BLOCK_MAX);
    neighbors[0] = (uintptr_t)purged;
    neighbors[1] = (uintptr_t)dirty;
    cr_assert(value_arena_retire());
    mem_free_value(purged);
    mem_purge_heap();
    mem_free_value(dirty);
    skips_purges = true;
    assert_is_destroyed_by_a_purge();
    cr_assert_eq(unmapped_apart, 0);
    cr_assert_eq(unmapped_together, 1);
}
#endif

Test(value_arena, one_block_keeps_the_retired_arena)
{
    char *block = memset(mem_alloc_value(16384), 'x', 16384);
    cr_assert(value_arena_retire());
    cr_assert_eq(evacuate(block, 1), block, "The time is up.");
    cr_assert_eq(value_arena_check().retired, RETIRED_IN_USE);
    mem_purge_heap();
    cr_assert_eq(value_arena_check().retired, RETIRED_IN_USE);
    cr_assert_not(value_arena_retire());
    cr_assert_eq(block[16383], 'x');
    mem_free_value(block);
    assert_is_destroyed_by_a_purge();
}

Test(value_arena, other_allocations_do_not_get_its_freed_blocks)
{
    void *others[SIZES];
    for (size_t i = 0; i < SIZES; i++) {
        mem_free_value(mem_realloc_value(mem_alloc_value(sizes[i]), 4 * sizes[i]));
        others[i] = mem_alloc(sizes[i]);
    }
    cr_assert(value_arena_retire());
    assert_is_destroyed_by_a_purge();
    for (size_t i = 0; i < SIZES; i++)
        mem_free(others[i]);
}

Test(value_arena, without_the_cache_new_values_do_not_get_retired_blocks)
{
    void *block = mem_alloc_value(600);
    cr_assert(value_arena_retire());
    value_arena_set_mode(VALUE_ARENA_UNCACHED);
    mem_free_value(block);
    block = mem_alloc_value(600);
    assert_is_destroyed_by_a_purge();
    mem_free_value(block);
}

Test(value_arena, it_gets_no_blocks_while_it_is_off)
{
    value_arena_set_mode(VALUE_ARENA_OFF);
    void *block = mem_alloc_value(600);
    cr_assert_not(value_arena_retire());
    value_arena_set_mode(VALUE_ARENA_ON);
    cr_assert(value_arena_retire());
    assert_is_destroyed_by_a_purge();
    mem_free_value(block);
}
