/* See slab_space.h. */
#include "common/memory/slab_space.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/clock.h"

#ifndef MADV_COLLAPSE
#define MADV_COLLAPSE 25
#endif

#define RANGE_CHUNKS_MIN 8
#define RANGE_CHUNKS_MAX 512  /* 1 GiB */
#define GROWTH_DIVISOR   4    /* A new range adds a quarter to the address space. */
#define RANGES_MAX       4096 /* Later ranges work too, but are not collapsed. */
#define PAGE_MIN         4096
#define UNUSED_ROOM_MIN  512 /* one page of pointers */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static size_t chunks_n; /* in all ranges */

static struct {
    char *start;
    size_t first; /* the number of its first chunk */
} ranges[RANGES_MAX];
static size_t ranges_n, listed_chunks_n;

/* The stack of chunks that are not in use. It has room for all chunks, so releasing one cannot fail. A link inside the
 * chunk would keep a page resident, and possibly a huge one. */
static struct {
    char **chunks;
    size_t n, room;
} unused;

static void take_lock(void)
{
    pthread_mutex_lock(&lock);
}

static void give_lock(void)
{
    pthread_mutex_unlock(&lock);
}

static void guard_forks(void)
{
    pthread_atfork(take_lock, give_lock, give_lock);
}

static char *map(size_t bytes)
{
    char *p = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    return p == MAP_FAILED ? NULL : p;
}

/* Makes the stack, which is empty, large enough for n chunks. */
static bool reserve_unused(size_t n)
{
    if (n <= unused.room)
        return true;
    size_t room = unused.room ? 2 * unused.room : UNUSED_ROOM_MIN;
    char **chunks = (char **)(void *)map(room * sizeof(*chunks));
    if (!chunks)
        return false;
    if (unused.chunks)
        (void)munmap((void *)unused.chunks, unused.room * sizeof(*chunks));
    unused.chunks = chunks;
    unused.room = room;
    return true;
}

/* Maps n chunks and puts them on the stack. */
static bool add_range(size_t n)
{
    size_t bytes = n * CHUNK_BYTES;
    char *p = reserve_unused(chunks_n + n) ? mem_try_map_aligned(bytes, CHUNK_BYTES) : NULL;
    if (!p)
        return false;
    /* Advice for one chunk splits the mapping. The kernel joins the parts again only if they share the bookkeeping for
     * anonymous pages, which the first write creates for the whole range. */
    *(volatile char *)p = 0;
    for (size_t i = n; i > 0; i--)
        unused.chunks[unused.n++] = p + (i - 1) * CHUNK_BYTES;
    if (ranges_n < RANGES_MAX) {
        ranges[ranges_n].start = p;
        ranges[ranges_n++].first = chunks_n;
        listed_chunks_n += n;
    }
    chunks_n += n;
    return true;
}

/* Near a limit on address space or committed memory, a single chunk may still fit. */
static bool grow(void)
{
    size_t n = chunks_n / GROWTH_DIVISOR;
    n = n < RANGE_CHUNKS_MIN ? RANGE_CHUNKS_MIN : n;
    return add_range(n < RANGE_CHUNKS_MAX ? n : RANGE_CHUNKS_MAX) || add_range(1);
}

void *chunk_try_map(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, guard_forks);
    take_lock();
    char *chunk = unused.n || grow() ? unused.chunks[--unused.n] : NULL;
    give_lock();
    /* A reused chunk still has its old advice, and its first write would wait for a whole huge page. */
    if (chunk)
        (void)madvise(chunk, CHUNK_BYTES, MADV_NOHUGEPAGE);
    return chunk;
}

void chunk_advise_huge(void *chunk)
{
    mem_advise_huge(chunk, CHUNK_BYTES);
}

void chunk_advise_small(void *chunk)
{
    mem_advise_small(chunk, CHUNK_BYTES);
}

static char *chunk_by_number(size_t number)
{
    char *chunk = NULL;
    take_lock();
    if (number < listed_chunks_n) {
        size_t i = ranges_n - 1;
        while (ranges[i].first > number)
            i--;
        chunk = ranges[i].start + (number - ranges[i].first) * CHUNK_BYTES;
    }
    give_lock();
    return chunk;
}

/* Allows for the pages that no block reaches, before the headers and at the ends of slabs. This does not use
 * mincore(), because the system call filter of Debian's redis-server.service kills a process that calls it. */
static bool is_resident(char *chunk)
{
    enum { PRESENT_BIT = 63 }; /* proc_pid_pagemap(5) */
    uint64_t entries[CHUNK_BYTES / PAGE_MIN];
    size_t page = (size_t)sysconf(_SC_PAGESIZE), pages = CHUNK_BYTES / page, n = 0;
    int fd = open("/proc/self/pagemap", O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    ssize_t got = pread(fd, entries, pages * sizeof(*entries), (off_t)((uintptr_t)chunk / page * sizeof(*entries)));
    close(fd);
    if (got != (ssize_t)(pages * sizeof(*entries)))
        return false;
    for (size_t i = 0; i < pages; i++)
        n += entries[i] >> PRESENT_BIT;
    return n >= pages - pages / 16;
}

/* A collapse holds the process's memory map lock for milliseconds. Without a pause after it, the next one takes the
 * lock again before a page fault of the event loop gets it. */
static void collapse(char *chunk)
{
    enum { SLOW_US = 200, PAUSE_US = 2000 };
    usec_t began = clock_monotonic_us();
    (void)madvise(chunk, CHUNK_BYTES, MADV_COLLAPSE);
    if (clock_monotonic_us() - began > SLOW_US)
        (void)usleep(PAUSE_US);
}

bool chunk_collapse(size_t number)
{
    char *chunk = chunk_by_number(number);
    if (!chunk || (number == 0 && !mem_huge_pages_are_enabled())) /* MADV_COLLAPSE would ignore the setting. */
        return false;
    if (is_resident(chunk))
        collapse(chunk);
    return true;
}

void chunk_release(void *chunk)
{
    if (madvise(chunk, CHUNK_BYTES, MADV_DONTNEED) != 0) /* Locked pages (mlockall) stay. */
        memset(chunk, 0, CHUNK_BYTES);
    take_lock();
    unused.chunks[unused.n++] = chunk;
    give_lock();
}
