/* See small_pages.h. */
#include "common/memory/small_pages.h"

#include "common/memory/alloc.h"

#ifdef HAVE_JEMALLOC
#include <jemalloc/jemalloc.h>

static extent_hooks_t *original;

static void *map_extent(extent_hooks_t *hooks, void *at, size_t bytes, size_t alignment, bool *zero, bool *commit,
                        unsigned arena)
{
    *commit = true; /* A later commit would also map the range again. */
    void *p = original->alloc(original, at, bytes, alignment, zero, commit, arena);
    if (p)
        mem_advise_small(p, bytes);
    return p;
}

bool small_pages_for_heap(void)
{
    static extent_hooks_t hooks;
    extent_hooks_t *replacement = &hooks;
    size_t size = sizeof(void *);
    if (mallctl("arena.0.extent_hooks", &original, &size, NULL, 0) != 0)
        return false;
    hooks = *original;
    hooks.alloc = map_extent;
    /* Without overcommit, jemalloc would release pages by mapping the range again, which discards the advice. */
    hooks.decommit = NULL;
    return mallctl("arena.0.extent_hooks", NULL, NULL, &replacement, size) == 0;
}
#else
bool small_pages_for_heap(void)
{
    return false;
}
#endif
