/* The general allocator: jemalloc with accounting. Allocation does not fail: out of memory is a panic, but for
 * the try_ forms, used for sizes that a client chose (they return NULL and the client gets an error).
 *
 * Key entries and elements of collections come from common/memory/slab.h instead. Both count into mem_used(), the
 * number behind `used_memory` and maxmemory. Thread safe; counters are summed with relaxed atomics. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

void *mem_alloc(size_t n) __attribute__((malloc, alloc_size(1)));
void *mem_zalloc(size_t n) __attribute__((malloc, alloc_size(1)));
/* mem_zalloc for a block whose pages will all be used at once. jemalloc zeroes a reused block of 16 KiB or more by
 * releasing its pages, and getting them back takes far longer than memset. */
void *mem_zalloc_dense(size_t n) __attribute__((malloc, alloc_size(1)));
void *mem_realloc(void *p, size_t n) __attribute__((alloc_size(2)));
void mem_free(void *p); /* NULL is fine */
void mem_free_uncounted(void *p); /* for a block that the caller has already subtracted with mem_account */
void *mem_try_alloc(size_t n) __attribute__((malloc, alloc_size(1)));
void *mem_try_realloc(void *p, size_t n) __attribute__((alloc_size(2)));
/* The same for stored values and other blocks that only the main thread uses. It gets them from value_heap.h, if their
 * size suits that. They have exactly the requested size, so a caller that grows one must add room itself. */
void *mem_alloc_value(size_t n) __attribute__((malloc, alloc_size(1)));
void *mem_realloc_value(void *p, size_t n) __attribute__((alloc_size(2)));
void *mem_try_alloc_value(size_t n) __attribute__((malloc, alloc_size(1)));
void *mem_try_realloc_value(void *p, size_t n) __attribute__((alloc_size(2)));
char *mem_strdup(const char *s);
char *mem_concat(const char *first, const char *second);
void *mem_dup(const void *p, size_t n);
char *mem_text(const void *p, size_t n); /* a copy with a NUL behind */

size_t mem_usable(const void *p); /* bytes really set aside for p */
size_t mem_good_size(size_t n);   /* bytes that mem_alloc would set aside for a request of n */
size_t mem_used(void);            /* bytes handed out: this allocator and the slabs */
void mem_account(int64_t delta);  /* for allocators built on top (slabs, mappings) */

static inline size_t mem_used_without(size_t part)
{
    size_t used = mem_used();
    return used > part ? used - part : 0;
}

/* Whether so much could be had now, in one piece or in many: asked before work whose size a client chose and that
 * has no way back from its middle. Costs two system calls above MEM_ASK_MIN, nothing below. */
#define MEM_ASK_MIN ((size_t)1024 * 1024)
bool mem_could_have(size_t n);
bool mem_could_map(size_t n); /* whether the kernel would map n bytes now; always costs the system calls */

/* Brings the pages of a new block in together: a tenth of the time, or less, of a fault at the first touch of each. For
 * large blocks that are filled at once; does nothing to small ones. */
void mem_populate(void *p, size_t n);
/* mem_populate for bytes that were just allocated and hold nothing yet, unless they seem to be resident already. */
void mem_populate_if_unused(void *p, size_t n);
void mem_zero_by_release(void *p, size_t n); /* returns the whole pages among the bytes to the kernel */
bool mem_address_space_is_limited(void);     /* by `ulimit -v` or `ulimit -d`; only for the main thread */
/* Zeroed pages of the kernel's that no figure counts: for what is the same in every server, with or without data. */
void *mem_map(size_t n);
void *mem_try_map_aligned(size_t n, size_t alignment); /* also uncounted, and without huge pages; may return NULL */
void mem_unmap(void *p, size_t n);
#define MEM_HUGE_PAGE ((size_t)2 * 1024 * 1024)
/* Asks for transparent huge pages, from Linux 5.8 on. It applies to the first touch of each aligned MEM_HUGE_PAGE, and
 * lets khugepaged fill those that are partly resident. The kernel splits a mapping where the advice changes. */
void mem_advise_huge(void *p, size_t n);
void mem_advise_small(void *p, size_t n); /* takes that advice back; existing huge pages stay */
bool mem_huge_pages_are_enabled(void);    /* for memory with that advice; reads a file in /sys */
/* Without the thread of mem_purge_aside, the call that frees a block of this size releases its pages. */
#define MEM_REUSED_MAX 67108864
/* Zeroed pages that count toward mem_used() and can grow without being copied. `p` is NULL for a new mapping. Returns
 * NULL, and keeps `p`, if there is no memory. They start with the advice for small pages. A new address for
 * MEM_HUGE_PAGE bytes or more is aligned to that size, unless memory or address space is short. */
void *mem_try_remap(void *p, size_t from, size_t to);
void mem_unmap_uncounted(void *p, size_t n); /* frees them, like mem_free_uncounted */
/* Stops counting `delta` bytes of such mappings toward mem_used(), or counts them again if it is negative. */
void mem_count_as_spare(int64_t delta);
size_t mem_spare_bytes(void); /* the sum of those deltas */
bool mem_try_reuse(size_t n); /* Reusing spare bytes is a try_ allocation, which tests can make fail. */
size_t mem_page_bytes(void); /* of the system's pages: not 4 KiB everywhere */

/* Has the main thread call `make_way` before it touches new pages for a block or mapping of `min` bytes or more. The
 * argument is the part of them that no statistic includes yet. NULL turns that off. */
void mem_before_large_blocks(size_t min, void (*make_way)(size_t bytes));

/* Fails the n-th try_ allocation from now on (0 = never): fault injection for tests. */
void mem_fail_after(uint64_t n);
void mem_fail_from(uint64_t n); /* the n-th and all that follow, until mem_fail_after */
/* Whatever is larger than n cannot be had, not by the other forms either (which panic); 0 = no such limit. */
void mem_fail_over(size_t n);

/* What jemalloc reports, for INFO memory and MEMORY STATS; all bytes; zeros without jemalloc. */
struct mem_stats {
    size_t allocated, active, resident, retained, metadata;
    size_t dirty;   /* free pages that are still resident */
    size_t padding; /* the part of `active` that is the extra page of each large block */
    size_t spare;   /* freed mappings that are kept for reuse; see mapping.h */
};
void mem_stats_get(struct mem_stats *ret_stats); /* may be 100 ms old if mem_used() has hardly changed */
void mem_stats_read(struct mem_stats *ret_stats); /* always current; takes about 10 us */
/* The total of all bytes that the main thread has ever allocated, which limits how much the figures above can have
 * grown. It is cheap, and always 0 without jemalloc. */
uint64_t mem_allocated_ever(void);
/* Returns true if moving the block would help to empty a sparse run of pages. *ret_emptied is then the size of the run
 * if this is its last block, and otherwise 0. */
bool mem_is_sparse(const void *p, size_t *ret_emptied);
void *mem_move(void *p); /* returns a copy of the block and frees it, unless there is no memory */
/* While it is on, the padding of each new block of 16 to 48 KiB is returned to the kernel with a system call. */
void mem_release_padding(bool on);
void mem_flush_thread_cache(void); /* makes the cached blocks of the calling thread available for a purge */
void mem_purge_heap(void); /* mem_purge without the slabs and the value heap; any thread may call it */
void mem_purge(void);             /* gives free pages back to the kernel */
/* Whether a thread of the allocator's gives them back as they age, or whoever allocates, some milliseconds for hundreds
 * of megabytes. After the last fork of a start (a forked child has no such thread). 0 or -errno; -ENOTSUP: libc's. */
int mem_purge_aside(bool on);
const char *mem_allocator_name(void); /* "jemalloc-5.3.0" or "libc" */

/* Reads (value NULL) or sets a setting of the allocator by name ("arena.0.decay...", see jemalloc's mallctl): numbers
 * and texts. 0 or -errno; -ENOTSUP without jemalloc. For DEBUG MALLCTL. */
struct buf;
int mem_ctl_number(const char *name, const char *value, int64_t *ret_v);
int mem_ctl_string(const char *name, const char *value, struct buf *ret_text);
