/* Tells AddressSanitizer and LeakSanitizer about the blocks of Ouro's own allocators. In other builds, these functions
 * do nothing.
 *
 * Poisoning finds the use of a free block, and most accesses beyond the requested size. It cannot find a leaked block,
 * an overrun into a live neighbor, or a stale pointer whose block has been reused. For those, set OURO_USE_MALLOC=1 in
 * the environment, which makes a sanitizer build take every block from malloc. */
#pragma once

#include <stdbool.h>
#include <stdlib.h>

#include "common/sanitize.h"

#if WITH_ASAN

#include <sanitizer/asan_interface.h>
#include <sanitizer/lsan_interface.h>

#define poison(p, n)   __asan_poison_memory_region(p, n)
#define unpoison(p, n) __asan_unpoison_memory_region(p, n)
/* A block of malloc is no leak if an unpoisoned part of such a range points to it. */
#define poison_add_roots(p, n)    __lsan_register_root_region(p, n)
#define poison_remove_roots(p, n) __lsan_unregister_root_region(p, n)

/* Returns how many of the `n` bytes at `p` come before the first poisoned one. */
static inline size_t unpoisoned_bytes(void *p, size_t n)
{
    const char *first = __asan_region_is_poisoned(p, n);
    return first ? (size_t)(first - (char *)p) : n;
}

extern bool poison_uses_malloc;

#else

#define poison(p, n)              ((void)0)
#define unpoison(p, n)            ((void)0)
#define poison_add_roots(p, n)    ((void)0)
#define poison_remove_roots(p, n) ((void)0)
#define unpoisoned_bytes(p, n)    (n)
#define poison_uses_malloc        false

#endif
