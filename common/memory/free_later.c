/* See free_later.h. The thread starts with the first block. A forked child does not have the thread and must not take
 * the lock, which the thread may have held at the time of the fork. */
#include "common/memory/free_later.h"

#include <pthread.h>
#include <stdatomic.h>

#include "common/memory/alloc.h"
#include "common/thread.h"

/* It overwrites the start of a heap block. A mapping gets a separate one, because its first page may be absent. */
struct queued {
    struct queued *next;
    size_t bytes;
    void *mapping; /* NULL for a heap block */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t wanted = PTHREAD_COND_INITIALIZER;
static struct queued *queue; /* protected by the lock */
static _Atomic size_t pending;
static _Atomic uint64_t total;

static void release(struct queued *q)
{
    if (q->mapping)
        mem_unmap_uncounted(q->mapping, q->bytes);
    mem_free_uncounted(q);
}

/* Frees the first queued block unless it is larger than `bytes_max`. Returns its size, or 0 if nothing was freed. */
static size_t free_first(size_t bytes_max)
{
    pthread_mutex_lock(&lock);
    struct queued *q = queue && queue->bytes <= bytes_max ? queue : NULL;
    if (q)
        queue = q->next;
    pthread_mutex_unlock(&lock);
    if (!q)
        return 0;
    size_t bytes = q->bytes;
    release(q);
    atomic_fetch_sub(&pending, 1);
    atomic_fetch_add(&total, 1);
    return bytes;
}

/* Takes one block at a time, so that the others remain available to free_later_help while this thread has no CPU. */
static void free_queued(void)
{
    for (;;) {
        pthread_mutex_lock(&lock);
        while (!queue)
            pthread_cond_wait(&wanted, &lock);
        pthread_mutex_unlock(&lock);
        (void)free_first(SIZE_MAX);
    }
}

static struct helper freer = { .name = "blob_free", .run = free_queued };

static void enqueue(struct queued *q, size_t bytes, void *mapping)
{
    *q = (struct queued){ .bytes = bytes, .mapping = mapping };
    mem_account(-(int64_t)bytes);
    if (!helper_start(&freer)) {
        release(q);
        return;
    }
    atomic_fetch_add(&pending, 1);
    pthread_mutex_lock(&lock);
    q->next = queue;
    queue = q;
    pthread_cond_signal(&wanted);
    pthread_mutex_unlock(&lock);
}

void free_later_block(void *block)
{
    enqueue(block, mem_usable(block), NULL);
}

void free_later_mapping(void *p, size_t bytes)
{
    struct queued *q = mem_alloc(sizeof *q);
    mem_account(-(int64_t)mem_usable(q));
    enqueue(q, bytes, p);
}

void free_later_help(size_t bytes)
{
    for (size_t freed = 1; freed && free_later_pending(); bytes -= freed)
        freed = free_first(bytes);
}

size_t free_later_pending(void)
{
    return helper_runs(&freer) ? atomic_load(&pending) : 0;
}

uint64_t free_later_total(void)
{
    return atomic_load(&total);
}
