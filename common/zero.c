/* See zero.h. Pages are probed by counting page faults, because some system call filters forbid mincore(). The test of
 * the content that mem_populate_if_unused makes does not work here, because a used bitmap is mostly zeros. */
#include "common/zero.h"

#include <stdint.h>
#include <string.h>
#include <sys/mman.h>

#include "common/alloc.h"
#include "common/thread.h"
#include "common/work.h"

#define PROBED_MIN  ((size_t)256 * 1024)       /* Below it, the system calls cost more than they can save. */
#define WRITTEN_MAX ((size_t)2 * 1024 * 1024)  /* Touching more new pages than this would stall the loop. */
#define REUSED_MAX  ((size_t)16 * 1024 * 1024) /* Even if some pages are in use, the rest would take too long. */

/* Reads one byte and returns true if its page has been read or written before. The position is random, so
 * a range of which only a part is used is noticed after a few calls. It avoids both ends, which are always in use. */
static bool seems_used(const volatile char *p, size_t n)
{
    static uint32_t draw;
    draw = draw * 1664525 + 1013904223; /* A fixed step could stay in phase with a regular pattern of use. */
    uint64_t before = thread_page_faults();
    (void)p[n / 8 + ((n - n / 4) * draw >> 32)];
    return thread_page_faults() == before;
}

/* The probe costs a page fault when it fails. It is skipped while the pages that were released hardly cause any. */
static bool expects_dense_use(const char *p, size_t n)
{
    enum { KEPT_OF_FOUR = 3, SPARSE_SHARE = 32 };
    static uint64_t faults_then, recent; /* `recent` is a decaying sum of the faults that occurred or were avoided. */
    uint64_t faults = thread_page_faults(), pages = n / mem_page_bytes();
    recent = recent * KEPT_OF_FOUR / 4 + (faults - faults_then < pages ? faults - faults_then : pages);
    faults_then = faults;
    if (recent < pages / SPARSE_SHARE || !seems_used(p, n))
        return false;
    recent += pages;
    return true;
}

/* Writes a few zeros and returns true if none of them caused a page fault. */
static bool seems_resident(volatile char *p, size_t n)
{
    enum { PARTS = 5 };
    uint64_t before = thread_page_faults();
    for (size_t i = 1; i < PARTS; i++)
        p[n / PARTS * i] = 0;
    return thread_page_faults() == before;
}

/* Returns false if the kernel refuses, as it does for locked pages. */
static bool zero_by_release(char *p, size_t n)
{
    size_t page = mem_page_bytes(), head = -(uintptr_t)p % page, tail = (n - head) % page;
    if (madvise(p + head, n - head - tail, MADV_DONTNEED) != 0)
        return false;
    memset(p, 0, head);
    memset(p + n - tail, 0, tail);
    return true;
}

/* Populating resident pages takes as long as zeroing them. */
static void prepare_overwrite(char *p, size_t n)
{
    if (n >= PROBED_MIN && seems_resident(p, n))
        return;
    work_count(n / PROBED_MIN);
    mem_populate(p, n);
}

void zero_range(char *p, size_t n)
{
    if (n > WRITTEN_MAX && (n > REUSED_MAX || !expects_dense_use(p, n)) && zero_by_release(p, n))
        return;
    prepare_overwrite(p, n);
    memset(p, 0, n);
}

void zero_overwrite(char *p, struct bytes with)
{
    if (with.n > WRITTEN_MAX)
        prepare_overwrite(p, with.n);
    if (with.n)
        memcpy(p, with.p, with.n);
}
