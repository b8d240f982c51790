/* Lua's allocator, and the pace of its garbage collector.
 *
 * The collector frees small objects in bursts, and scripts allocate the same sizes again soon. A bounded cache of free
 * blocks serves these requests without the general allocator.
 *
 * Large blocks are mostly copies of arguments and stored values. They come from the value heap, so that they share its
 * free pages: a full cache has no room for a second set of them. */
#include "common/alloc.h"
#include "common/sanitize.h"
#include "server/script/inner.h"

enum {
    GARBAGE_MIN = 256 * 1024, /* bytes that scripts may allocate between two collections, however little is in use */
    STEP_BYTES = 1024,        /* fixed in Lua 5.1 */
    CACHED_MAX = WITH_ASAN ? 0 : GARBAGE_MIN * 3 / 2,
    SMALL_MAX = BLOCK_CLASSES * BLOCK_STEP,
    LARGE_MIN = 16000,
};

/* One step of Lua's collector pays for STEP_BYTES of allocation, however much is owed. A function that builds a large
 * value at once, such as cjson.decode, would outrun it, so this pays the whole debt.
 *
 * Lua starts a collection when its memory has doubled. With few scripts, it would mostly revisit the libraries. */
void vm_collect_step(lua_State *L)
{
    struct vm_global *g = L->global;
    do
        stock_collect_step(L);
    while (g->gc_state != VM_GC_PAUSED && g->gc_debt >= STEP_BYTES && !vm_is_stock(L));
    if (g->gc_state == VM_GC_PAUSED && g->gc_threshold < g->gc_estimate + GARBAGE_MIN && !vm_is_stock(L))
        g->gc_threshold = g->gc_estimate + GARBAGE_MIN;
}

VM_INLINE size_t class_of(size_t n)
{
    return (n - 1) / BLOCK_STEP;
}

VM_INLINE size_t size_of(size_t class)
{
    return (class + 1) * BLOCK_STEP;
}

VM_INLINE void *take_cached(struct block_cache *cache, size_t class)
{
    void **block = cache->first[class];
    if (block) {
        cache->first[class] = *block;
        cache->bytes -= size_of(class);
    }
    return block;
}

/* Each miss evicts a block from a well-filled cache, so that sizes that are no longer in use make room. */
static __attribute__((noinline)) void *take_new(struct block_cache *cache, size_t n)
{
    if (n > SMALL_MAX)
        return n >= LARGE_MIN ? mem_try_alloc_value(n) : mem_try_alloc(n);
    if (cache->bytes > CACHED_MAX / 4 * 3)
        mem_free(take_cached(cache, cache->next_victim++ % BLOCK_CLASSES));
    return mem_try_alloc(WITH_ASAN ? n : size_of(class_of(n)));
}

VM_INLINE void *take(struct block_cache *cache, size_t n)
{
    void *p = n <= SMALL_MAX ? take_cached(cache, class_of(n)) : NULL;
    return p ? p : take_new(cache, n);
}

VM_INLINE void release(struct block_cache *cache, void *p, size_t n)
{
    if (n > SMALL_MAX || cache->bytes + n > CACHED_MAX) {
        mem_free(p);
        return;
    }
    *(void **)p = cache->first[class_of(n)];
    cache->first[class_of(n)] = p;
    cache->bytes += size_of(class_of(n));
}

void engine_drop_cached_blocks(struct engine *e)
{
    for (size_t class = 0; class < BLOCK_CLASSES; class ++)
        while (e->blocks.first[class])
            mem_free(take_cached(&e->blocks, class));
}

static __attribute__((noinline)) void *resize(struct block_cache *cache, void *p, size_t old, size_t n)
{
    if (old > SMALL_MAX && n > SMALL_MAX)
        return n >= LARGE_MIN ? mem_try_realloc_value(p, n) : mem_try_realloc(p, n);
    if (class_of(old) == class_of(n) && !WITH_ASAN)
        return p;
    void *q = take(cache, n);
    if (q) {
        memcpy(q, p, old < n ? old : n);
        release(cache, p, old);
    }
    return q;
}

/* Also accounts for the request. NULL is an error that the script gets. Lua does not expect that when a block shrinks,
 * so the block then stays. */
static __attribute__((noinline)) void *allocate_slowly(struct engine *e, void *p, size_t old, size_t n)
{
    if (e->bytes - old + n > e->check_at && n > old && !engine_may_grow(e, n - old))
        return NULL;
    void *q = p ? resize(&e->blocks, p, old, n) : take(&e->blocks, n);
    if (!q && n > old)
        return NULL;
    e->bytes += n - old;
    return q ? q : p;
}

void *engine_reallocate(void *engine, void *p, size_t old, size_t n)
{
    struct engine *e = engine;
    if (n == 0) {
        e->bytes -= old;
        if (p)
            release(&e->blocks, p, old);
        return NULL;
    }
    if (p || n > SMALL_MAX || !e->blocks.first[class_of(n)] || e->bytes + n > e->check_at)
        return allocate_slowly(e, p, old, n);
    e->bytes += n;
    return take_cached(&e->blocks, class_of(n));
}
