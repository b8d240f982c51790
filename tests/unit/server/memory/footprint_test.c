/* The footprint while the heap is being purged. This file replaces madvise so that it can pause the purging thread. */
#include "server/memory/footprint.h"

#include <criterion/criterion.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/memory/heap_purge.h"

enum { BLOCK = 1024 * 1024, FREED_BLOCKS = 16, SLACK = 2 * BLOCK };

static _Thread_local bool is_test_thread;
static atomic_bool pauses;
static sem_t paused, resumed;

__attribute__((visibility("default"))) int madvise(void *p, size_t n, int advice)
{
    if (advice == MADV_DONTNEED && n >= BLOCK && !is_test_thread && atomic_load(&pauses)) {
        (void)sem_post(&paused);
        while (sem_wait(&resumed) != 0)
            ;
    }
    return (int)syscall(SYS_madvise, p, n, advice);
}

/* The blocks in between stay, so that each freed one takes a system call of its own. */
static void leave_free_pages(void)
{
    static void *blocks[2 * FREED_BLOCKS];
    for (int i = 0; i < 2 * FREED_BLOCKS; i++)
        blocks[i] = memset(mem_alloc(BLOCK), 1, BLOCK);
    for (int i = 0; i < 2 * FREED_BLOCKS; i += 2)
        mem_free(blocks[i]);
}

static void await_pause(void)
{
    while (sem_wait(&paused) != 0)
        ;
}

static void expect_idle_blocks(const struct footprint_baseline *empty, size_t blocks)
{
    struct footprint f = footprint_read(empty);
    cr_expect(f.heap_idle + SLACK >= blocks * BLOCK && f.heap_idle <= (blocks * BLOCK) + SLACK,
              "%zu idle bytes instead of %zu blocks", f.heap_idle, blocks);
    cr_expect_geq(f.total + SLACK, f.used + (blocks * BLOCK));
}

Test(footprint, free_pages_count_until_a_running_purge_has_released_them, .timeout = 60)
{
    if (strcmp(mem_allocator_name(), "libc") == 0)
        cr_skip_test("Only jemalloc reports its free pages.");
    int64_t old;
    cr_assert_eq(mem_ctl_number("arena.0.dirty_decay_ms", "-1", &old), 0); /* Pages would also be released by age. */
    cr_assert(sem_init(&paused, 0, 0) == 0 && sem_init(&resumed, 0, 0) == 0);
    is_test_thread = true;
    mem_purge();
    struct footprint_baseline empty = footprint_baseline();
    leave_free_pages();
    expect_idle_blocks(&empty, FREED_BLOCKS);

    atomic_store(&pauses, true);
    heap_purge_later();
    await_pause();
    expect_idle_blocks(&empty, FREED_BLOCKS);

    for (int i = 0; i < FREED_BLOCKS / 2; i++) {
        (void)sem_post(&resumed);
        await_pause();
    }
    expect_idle_blocks(&empty, FREED_BLOCKS / 2);

    atomic_store(&pauses, false);
    (void)sem_post(&resumed);
    footprint_await_purge(SIZE_MAX);
    expect_idle_blocks(&empty, 0);
}
