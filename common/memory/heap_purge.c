/* See heap_purge.h. The thread starts with the first request. A forked child does not have it and purges at once. */
#include "common/memory/heap_purge.h"

#include <semaphore.h>
#include <stdatomic.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/thread.h"

static sem_t requested;
static atomic_bool is_busy;
static _Atomic size_t pending;

static size_t dirty_bytes(void)
{
    struct mem_stats heap;
    mem_stats_read(&heap);
    return heap.dirty;
}

/* mem_purge_heap does nothing while jemalloc's own thread is in the middle of a purge, so it is repeated until the
 * number of free pages falls. */
static void purge(void)
{
    enum { RETRY_US = 200, TRIES_MAX = 5000 };
    for (int i = 0; i < TRIES_MAX; i++) {
        size_t dirty = dirty_bytes();
        atomic_store(&pending, dirty);
        mem_purge_heap();
        atomic_store(&pending, 0);
        if (dirty_bytes() < dirty || dirty == 0)
            return;
        (void)usleep(RETRY_US);
    }
}

static void serve_requests(void)
{
    for (;;) {
        if (sem_wait(&requested) != 0)
            continue;
        purge();
        atomic_store(&is_busy, false);
    }
}

static struct helper purger = { .name = "heap_purge", .run = serve_requests };

void heap_purge_later(void)
{
    if ((purger.state == HELPER_NONE && sem_init(&requested, 0, 0) != 0) || !helper_start(&purger)) {
        mem_purge_heap();
    } else if (!atomic_exchange(&is_busy, true)) {
        mem_flush_thread_cache();
        (void)sem_post(&requested);
    }
}

bool heap_purge_is_busy(void)
{
    return helper_runs(&purger) && atomic_load(&is_busy);
}

size_t heap_purge_pending(void)
{
    return helper_runs(&purger) ? atomic_load(&pending) : 0;
}
