/* See value_arena.h.
 *
 * The arena has its own cache of freed blocks. The cache of the thread would hand them to callers of mem_alloc, and a
 * single block that cannot move keeps a retired arena from being destroyed. */
#include "common/value_arena.h"

#ifdef HAVE_JEMALLOC

#include <jemalloc/jemalloc.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/mman.h>

#include "common/alloc.h"
#include "common/free_later.h"
#include "common/heap_purge.h"

/* These are indexes of jemalloc's arenas. Arena 0 is the default one, so 0 means none. */
static unsigned current;
static _Atomic unsigned retired;
static atomic_bool is_retired_empty;

static unsigned cache;
static bool has_cache;
static _Thread_local int arena_flag, cache_flag;

/* jemalloc does not keep a purge of all arenas from using one that another thread destroys. Nobody waits for this lock,
 * because a forked child may have inherited it. */
static pthread_rwlock_t arenas_lock = PTHREAD_RWLOCK_INITIALIZER;

static const extent_hooks_t *default_hooks;
static _Thread_local bool is_destroying, is_data_unmapped;

/* jemalloc destroys an arena in three steps: it purges the free pages, calls this hook for each whole mapping of data,
 * and frees the metadata. */
static void destroy_extent(extent_hooks_t *hooks, void *p, size_t n, bool is_committed, unsigned arena)
{
    default_hooks->destroy(hooks, p, n, is_committed, arena);
    is_data_unmapped = is_destroying;
}

/* By default, jemalloc never unmaps the metadata of a destroyed arena, so each one would leak a few mappings. At all
 * other times, the result `true` makes it keep the addresses and release only the pages, as usual. A purge must never
 * unmap part of a mapping: another arena could map the hole, and jemalloc would merge free ranges of the two arenas. */
static bool unmap_extent(extent_hooks_t *hooks, void *p, size_t n, bool is_committed, unsigned arena)
{
    (void)hooks;
    (void)is_committed;
    (void)arena;
    return !is_data_unmapped || munmap(p, n) != 0;
}

/* Versions before 5.3 cannot safely destroy an arena while other threads use the allocator. */
static bool create_arena(unsigned *ret_index)
{
    static extent_hooks_t hooks;
    extent_hooks_t *p;
    size_t n = sizeof(extent_hooks_t *);
    if (JEMALLOC_VERSION_MAJOR == 5 && JEMALLOC_VERSION_MINOR < 3)
        return false;
    if (!hooks.dalloc) {
        if (mallctl("arena.0.extent_hooks", (void *)&p, &n, NULL, 0) != 0)
            return false;
        default_hooks = p;
        hooks = *p;
        hooks.destroy = destroy_extent;
        hooks.dalloc = unmap_extent;
    }
    p = &hooks;
    n = sizeof *ret_index;
    return mallctl("arenas.create", ret_index, &n, (void *)&p, sizeof(extent_hooks_t *)) == 0;
}

static bool create_cache(void)
{
    size_t n = sizeof cache;
    has_cache = has_cache || mallctl("tcache.create", &cache, &n, NULL, 0) == 0;
    return has_cache;
}

static bool control(unsigned arena, const char *action)
{
    char name[64];
    (void)snprintf(name, sizeof name, "arena.%u.%s", arena, action);
    return mallctl(name, NULL, NULL, NULL, 0) == 0;
}

static size_t read_stat(unsigned arena, const char *field, size_t if_unknown)
{
    char name[64];
    size_t value, n = sizeof value;
    (void)snprintf(name, sizeof name, "stats.arenas.%u.%s", arena, field);
    return mallctl(name, &value, &n, NULL, 0) == 0 ? value : if_unknown;
}

static bool refresh_stats(void)
{
    uint64_t epoch = 1;
    return mallctl("epoch", NULL, NULL, &epoch, sizeof epoch) == 0;
}

static unsigned arena_of(const void *block)
{
    static size_t mib[2], mib_n;
    if (mib_n == 0) {
        mib_n = sizeof mib / sizeof *mib;
        (void)mallctlnametomib("arenas.lookup", mib, &mib_n);
    }
    unsigned arena;
    size_t n = sizeof arena;
    return mallctlbymib(mib, mib_n, &arena, &n, (void *)&block, sizeof block) == 0 ? arena : 0;
}

void value_arena_set_mode(enum value_arena_mode mode)
{
    if (mode != VALUE_ARENA_OFF && !current && !(create_cache() && create_arena(&current)))
        return;
    if (mode != VALUE_ARENA_ON)
        value_arena_flush_cache();
    arena_flag = mode == VALUE_ARENA_OFF ? 0 : MALLOCX_ARENA(current);
    cache_flag = mode == VALUE_ARENA_OFF ? 0 : MALLOCX_TCACHE(mode == VALUE_ARENA_ON ? (int)cache : -1);
}

void value_arena_flush_cache(void)
{
    if (cache_flag == MALLOCX_TCACHE((int)cache))
        (void)mallctl("tcache.flush", NULL, NULL, &cache, sizeof cache);
}

void value_arena_balance(void)
{
    enum { STEP = 16 * 1024 * 1024 };
    static uint64_t next_check;
    static size_t last_resident;
    if (!arena_flag || mem_allocated_ever() < next_check || !refresh_stats())
        return;
    next_check = mem_allocated_ever() + STEP;
    size_t dirty = read_stat(MALLCTL_ARENAS_ALL, "pdirty", 0) * mem_page_bytes();
    size_t resident = dirty + (read_stat(MALLCTL_ARENAS_ALL, "pactive", 0) * mem_page_bytes());
    if (dirty >= STEP && resident >= last_resident + (STEP / 2))
        heap_purge_later();
    last_resident = resident;
}

struct value_arena_state value_arena_check(void)
{
    if (!current)
        return (struct value_arena_state){ 0 };
    /* A block that another thread is freeing leaves the statistics before that thread is done with the arena. */
    bool is_freeing = free_later_pending() > 0;
    bool is_fresh = refresh_stats();
    unsigned old = atomic_load(&retired);
    if (old && is_fresh && !is_freeing && read_stat(old, "pactive", 1) == 0)
        atomic_store(&is_retired_empty, true);
    struct value_arena_state state = { .metadata = read_stat(current, "base", 0) };
    if (old)
        state.retired = atomic_load(&is_retired_empty) ? RETIRED_EMPTY : RETIRED_IN_USE;
    return state;
}

bool value_arena_retire(void)
{
    unsigned successor;
    if (!arena_flag || atomic_load(&retired) || !create_arena(&successor))
        return false;
    value_arena_flush_cache();
    atomic_store(&is_retired_empty, false);
    atomic_store(&retired, current);
    current = successor;
    arena_flag = MALLOCX_ARENA(current);
    return true;
}

bool value_arena_is_retired(const void *block)
{
    unsigned old = atomic_load(&retired);
    return old && arena_of(block) == old;
}

int value_arena_flag(size_t n)
{
    return n <= VALUE_ARENA_BLOCK_MAX ? arena_flag : 0;
}

int value_arena_flag_like(const void *p)
{
    unsigned arena = arena_flag ? arena_of(p) : 0;
    return arena && (arena == current || arena == atomic_load(&retired)) ? arena_flag : 0;
}

int value_arena_cache_flag(void)
{
    return cache_flag;
}

static unsigned destroyable_arena(void)
{
    unsigned old = atomic_load(&retired);
    return atomic_load(&is_retired_empty) ? old : 0;
}

/* The purge comes first, because all other calls of mallctl wait while an arena is destroyed. */
void value_arena_purge_all(void)
{
    if (pthread_rwlock_tryrdlock(&arenas_lock) != 0)
        return;
    (void)control(MALLCTL_ARENAS_ALL, "purge");
    pthread_rwlock_unlock(&arenas_lock);
    if (!destroyable_arena() || pthread_rwlock_trywrlock(&arenas_lock) != 0)
        return;
    unsigned old = destroyable_arena();
    is_destroying = true;
    if (old && control(old, "destroy"))
        atomic_store(&retired, 0);
    is_destroying = is_data_unmapped = false;
    pthread_rwlock_unlock(&arenas_lock);
}

#else

void value_arena_set_mode(enum value_arena_mode mode)
{
    (void)mode;
}

void value_arena_flush_cache(void)
{
}

void value_arena_balance(void)
{
}

struct value_arena_state value_arena_check(void)
{
    return (struct value_arena_state){ 0 };
}

bool value_arena_retire(void)
{
    return false;
}

bool value_arena_is_retired(const void *block)
{
    (void)block;
    return false;
}

#endif
