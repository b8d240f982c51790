/* Lua's allocator, which also enforces lua-memory-limit.
 *
 * The collector frees small objects in bursts, and scripts allocate the same sizes again soon. A bounded cache of free
 * blocks serves these requests without the general allocator.
 *
 * Large blocks are mostly copies of arguments and stored values. They come from the value heap, so that they share its
 * free pages: a full cache has no room for a second set of them. */
#include "common/memory/alloc.h"
#include "common/memory/poison.h"
#include "server/script/inner.h"

enum {
    CACHED_MAX = 384 * 1024,
    SMALL_MAX = BLOCK_CLASSES * BLOCK_STEP,
    LARGE_MIN = 16000,
};

static inline size_t class_of(size_t n)
{
    return (n - 1) / BLOCK_STEP;
}

static inline size_t size_of(size_t class)
{
    return (class + 1) * BLOCK_STEP;
}

static inline void *take_cached(struct block_cache *cache, size_t class)
{
    void **block = cache->first[class];
    if (block) {
        unpoison(block, size_of(class));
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
    return mem_try_alloc(poison_uses_malloc ? n : size_of(class_of(n)));
}

static inline void *take(struct block_cache *cache, size_t n)
{
    void *p = n <= SMALL_MAX ? take_cached(cache, class_of(n)) : NULL;
    return p ? p : take_new(cache, n);
}

static inline void release(struct block_cache *cache, void *p, size_t n)
{
    if (n > SMALL_MAX || cache->bytes + n > CACHED_MAX || poison_uses_malloc) {
        mem_free(p);
        return;
    }
    *(void **)p = cache->first[class_of(n)];
    poison((void **)p + 1, size_of(class_of(n)) - sizeof(void *)); /* LeakSanitizer has to follow the link. */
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
    if (class_of(old) == class_of(n) && !poison_uses_malloc)
        return p;
    void *q = take(cache, n);
    if (q) {
        memcpy(q, p, old < n ? old : n);
        release(cache, p, old);
    }
    return q;
}

static size_t table_bytes_with(lua_State *L, int elements, int nodes)
{
    size_t before = engine_of(L)->bytes;
    lua_createtable(L, elements, nodes);
    lua_pop(L, 1);
    return engine_of(L)->bytes - before;
}

void engine_measure_tables(lua_State *L)
{
    size_t empty = table_bytes_with(L, 0, 0);
    engine_of(L)->element_bytes = table_bytes_with(L, 1, 0) - empty;
    engine_of(L)->node_bytes = table_bytes_with(L, 0, 1) - empty;
}

static bool is_power_of_two_times(size_t n, size_t unit)
{
    return unit && n % unit == 0 && __builtin_popcountl(n / unit) == 1;
}

/* Lua 5.1 enlarges the array part of a table and then allocates its new hash part. If that fails, the elements that
 * were to move into the array are hidden, and a script that catches the error sees a corrupt table. A request that
 * looks like this second one may therefore pass the limit. When elements move, the new hash part is no larger than the
 * old one, which Lua frees right afterward. */
static bool may_complete_table(const struct engine *e, size_t old, size_t n)
{
    return old == 0 && n < e->bytes && is_power_of_two_times(e->last_size, e->element_bytes) &&
           is_power_of_two_times(n, e->node_bytes);
}

static void *fail(struct engine *e)
{
    e->last_size = 0;
    string_hash_restore();
    return NULL;
}

static void *grow(struct engine *e, void *p, size_t old, size_t n)
{
    bool fits = n - old <= engine_room(e);
    if (e->bytes - old + n > e->check_at)
        engine_interrupt(e); /* for a collection */
    if (!fits && !e->limit_waived && !may_complete_table(e, old, n)) {
        e->over_limit = true;
        return fail(e);
    }
    void *q = p ? resize(&e->blocks, p, old, n) : take(&e->blocks, n);
    if (!q && e->running && may_complete_table(e, old, n)) { /* The script must not continue with that table. */
        engine_interrupt(e);
        e->ending = "not enough memory";
    }
    if (!q)
        return fail(e);
    if (n >= LARGE_MIN)
        engine_owe(e, n - old);
    e->last_size = fits ? n : 0;
    e->bytes += n - old;
    return q;
}

void *engine_reallocate(void *engine, void *p, size_t old, size_t n)
{
    struct engine *e = engine;
    if (n > old)
        return grow(e, p, old, n);
    e->last_size = 0;
    e->bytes -= old - n;
    if (n > 0) {
        void *q = resize(&e->blocks, p, old, n);
        return q ? q : p; /* Lua does not expect a failure when a block shrinks. */
    }
    if (p)
        release(&e->blocks, p, old);
    return NULL;
}
