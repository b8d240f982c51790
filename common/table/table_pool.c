/* Memory for the arrays of a large table, without holes.
 *
 * All segments of a table grow at about the same time, since hashes are even: a general allocator
 * is left with half empty runs of the size that everybody has just outgrown. But nothing points to
 * an array but its directory words, so arrays can be moved. Those of one size lie one after the
 * other in blocks; when one is freed, the last takes its place, and the block that becomes empty
 * goes back (or serves another size). The arrays of a small table are slabs' blocks of whole lines.
 */
#include "common/memory/alloc.h"
#include "common/memory/slab.h"
#include "common/table/table_inner.h"

#define BLOCK_BYTES ((size_t)SLAB_BYTES)
#define LINE_BYTES  sizeof(struct table_bucket)
#define POOL_LINES  (BUCKETS_FULL + BUCKETS_FULL / 16) /* longest array in the pool */
STATIC_ASSERT(POOL_LINES == SLAB_LINES_MAX && LINE_BYTES == SLAB_LINE, "and in a slab");

struct size {
    struct table_bucket **blocks;
    uint32_t *owner; /* upper half of the hash of each array's segment */
    uint32_t n, cap; /* arrays; room in `owner` */
};

struct table_pool {
    bool closed;                /* nothing new comes in */
    uint32_t arrays;            /* of all sizes */
    struct table_bucket *spare; /* a block */
    char *next_dir;             /* see pool_prepare_directory */
    size_t next_dir_bytes, next_dir_touched;
    size_t segments_bytes;
    struct size sizes[POOL_LINES + 1];
};
STATIC_ASSERT(DEPTH_MAX <= 32, "an owner's 32 bits name its segment");

static uint32_t per_block(uint32_t lines)
{
    return (uint32_t)(BLOCK_BYTES / LINE_BYTES) / lines;
}

static struct table_bucket *array_at(const struct size *z, uint32_t lines, uint32_t place)
{
    return z->blocks[place / per_block(lines)] + (size_t)(place % per_block(lines)) * lines;
}

void pool_open(struct table *t, size_t segments_bytes)
{
    if (!t->pool) {
        t->pool = mem_zalloc(sizeof *t->pool);
        t->pool->segments_bytes = segments_bytes;
        table_count_bytes(t, sizeof *t->pool);
    }
    t->pool->closed = false;
}

void pool_free(struct table *t)
{
    struct table_pool *pool = t->pool;
    if (!pool)
        return;
    if (table_is_counted(t))
        table_count_bytes(t, -(ptrdiff_t)pool_bytes(t));
    for (uint32_t lines = 1; lines <= POOL_LINES; lines++) {
        struct size *z = &pool->sizes[lines];
        for (uint32_t i = 0; i < z->n; i += per_block(lines))
            slab_free_whole(z->blocks[i / per_block(lines)]);
        mem_free(z->blocks);
        mem_free(z->owner);
    }
    slab_free_whole(pool->spare);
    mem_free(pool->next_dir);
    mem_free(pool);
    t->pool = NULL;
}

void pool_close(struct table *t)
{
    t->pool->closed = true;
    if (t->pool->arrays == 0)
        pool_free(t);
}

bool pool_is_closed(const struct table *t)
{
    return t->pool && t->pool->closed;
}

void pool_prepare_directory(struct table *t)
{
    enum { PAGE_MIN = 4096 };
    struct table_pool *pool = t->pool;
    if (!pool->next_dir) {
        pool->next_dir_bytes = (sizeof(uint64_t) + sizeof(struct table_segment *)) << (t->depth + 1);
        pool->next_dir = mem_alloc(pool->next_dir_bytes);
        table_count_bytes(t, (ptrdiff_t)pool->next_dir_bytes);
    }
    if (pool->next_dir_touched < pool->next_dir_bytes) {
        pool->next_dir[pool->next_dir_touched] = 0;
        pool->next_dir_touched += PAGE_MIN;
    }
}

void *pool_take_directory(struct table *t, size_t bytes)
{
    struct table_pool *pool = t->pool;
    if (!pool || !pool->next_dir)
        return NULL;
    void *dir = pool->next_dir;
    if (pool->next_dir_bytes != bytes) {
        mem_free(dir);
        dir = NULL;
    }
    table_count_bytes(t, -(ptrdiff_t)pool->next_dir_bytes);
    pool->next_dir = NULL;
    pool->next_dir_bytes = pool->next_dir_touched = 0;
    return dir;
}

static void size_reserve(struct table *t, struct size *z, uint32_t lines)
{
    if (z->n < z->cap)
        return;
    uint32_t before = z->cap;
    z->cap = z->cap ? z->cap + z->cap / 2 : 2 * per_block(lines);
    table_count_bytes(t, (ptrdiff_t)((z->cap - before) * sizeof *z->owner));
    z->owner = mem_realloc(z->owner, z->cap * sizeof *z->owner);
    z->blocks = mem_realloc(z->blocks, (z->cap / per_block(lines) + 1) * sizeof *z->blocks);
}

/* ---- arrays of their own: of small tables, which are many ---- */

static struct table_bucket *own_new(uint32_t lines)
{
    if (lines > SLAB_LINES_MAX)
        return mem_zalloc_dense(lines * LINE_BYTES);
    struct table_bucket *array = slab_alloc_lines(lines);
    memset(array, 0, lines * LINE_BYTES);
    return array;
}

static void own_free(struct table_bucket *array, uint32_t lines)
{
    if (lines > SLAB_LINES_MAX)
        mem_free(array);
    else
        slab_free_lines(array, lines);
}

size_t own_bytes(const struct table_bucket *array, uint32_t lines)
{
    return lines > SLAB_LINES_MAX ? mem_usable(array) : lines * LINE_BYTES;
}

/* ---- both ---- */

struct table_bucket *array_new(struct table *t, uint32_t lines, uint64_t hash, uint32_t *ret_place)
{
    struct table_pool *pool = t->pool;
    if (!pool || pool->closed || lines > POOL_LINES) {
        *ret_place = PLACE_OWN;
        return own_new(lines);
    }
    struct size *z = &pool->sizes[lines];
    size_reserve(t, z, lines);
    uint32_t place = z->n++;
    pool->arrays++;
    if (place % per_block(lines) == 0) {
        if (!pool->spare)
            table_count_bytes(t, BLOCK_BYTES);
        z->blocks[place / per_block(lines)] = pool->spare ? pool->spare : slab_alloc_whole();
        pool->spare = NULL;
    }
    z->owner[place] = (uint32_t)(hash >> 32);
    *ret_place = place;
    struct table_bucket *array = array_at(z, lines, place);
    memset(array, 0, lines * LINE_BYTES);
    return array;
}

static void block_free(struct table *t, struct table_bucket *block)
{
    if (t->pool->spare) {
        slab_free_whole(block);
        table_count_bytes(t, -(ptrdiff_t)BLOCK_BYTES);
    } else {
        t->pool->spare = block;
    }
}

void array_free(struct table *t, struct table_bucket *array, uint32_t lines, uint32_t place)
{
    if (place == PLACE_OWN) {
        own_free(array, lines);
        return;
    }
    struct size *z = &t->pool->sizes[lines];
    uint32_t last = --z->n;
    if (place != last) {
        memcpy(array, array_at(z, lines, last), lines * LINE_BYTES);
        z->owner[place] = z->owner[last];
        segment_moved(t, (uint64_t)z->owner[last] << 32, array, place);
    }
    if (last % per_block(lines) == 0)
        block_free(t, z->blocks[last / per_block(lines)]);
    if (--t->pool->arrays == 0 && t->pool->closed)
        pool_free(t);
}

void pool_count_segment(struct table *t, ptrdiff_t bytes)
{
    if (t->pool)
        t->pool->segments_bytes += (size_t)bytes;
}

size_t pool_segments_bytes(const struct table *t)
{
    return t->pool->segments_bytes;
}

size_t pool_bytes(const struct table *t)
{
    if (!t->pool)
        return 0;
    size_t bytes = sizeof *t->pool + (t->pool->spare ? BLOCK_BYTES : 0) + t->pool->next_dir_bytes;
    for (uint32_t lines = 1; lines <= POOL_LINES; lines++) {
        const struct size *z = &t->pool->sizes[lines];
        bytes += (size_t)((z->n + per_block(lines) - 1) / per_block(lines)) * BLOCK_BYTES;
        bytes += z->cap * sizeof *z->owner;
    }
    return bytes;
}
