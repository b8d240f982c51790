/* Blobs, see blob.h: counted by plain integers, since only the loop's thread takes and drops
 * references.
 *
 * From APART_MIN bytes on, the data has a block apart from the header. Values often have a size such as 16 KiB or
 * 1 MiB, and a header in front would push them into the allocator's next size class, which is 25% larger.
 *
 * Mappings and blobs of BLOB_LAZY bytes or more are freed by a background thread (free_later.h), and so are series of
 * blobs above LARGE_MIN.
 *
 * A blob that is huge, or large and growing, is a mapping of its own. The kernel can enlarge that without copying it,
 * while the general allocator would copy hundreds of megabytes for one APPEND. But a mapping always starts with new
 * pages, so values of a few megabytes grow in the heap while others of that size are being freed. */
#include "common/blob.h"

#include <stdatomic.h>

#include "common/alloc.h"
#include "common/assert.h"
#include "common/clock.h"
#include "common/free_later.h"
#include "common/relocate.h"
#include "common/sanitize.h"
#include "common/slab.h"
#include "common/zero.h"

STATIC_ASSERT(BLOB_LAZY > BLOB_MIN, "small blobs are freed at once");

STATIC_ASSERT(sizeof(struct blob) + BLOB_SLAB_MAX == (size_t)SLAB_LINES_MAX * SLAB_LINE, "the largest class");

enum home { HOME_SLAB, HOME_HEAP, HOME_HEAP_APART, HOME_MAPPING }; /* of the data */

#define APART_MIN          ((size_t)8000)
#define MAPPED_NEW_MIN     ((size_t)MEM_REUSED_MAX)
#define MAPPED_GROWING_MIN ((size_t)2 * 1024 * 1024)
#define LARGE_MIN          ((size_t)1024 * 1024)
#define HEAP_GROWING_MAX   ((size_t)7 * 1024 * 1024) /* unless a larger block was freed recently */
#define AT_ONCE_MAX        ((size_t)2 * 1024 * 1024) /* Touching more new pages than this would stall the loop. */
#define MAPPINGS_MAX       8192 /* vm.max_map_count is 65530 by default. */
#define QUEUED_MAX         4    /* Beyond it, the thread is behind, and blobs up to UNQUEUED_MAX are freed at once. */
#define UNQUEUED_MAX       ((size_t)7 * 1024 * 1024)
#define REUSE_US           5000000 /* for which the allocator probably keeps the pages of a freed block */

static _Atomic size_t mappings;
static usec_t reuse_until;
static size_t reuse_bytes; /* the largest capacity that may grow in the heap until then */
static size_t memory_limit;

void blob_set_memory_limit(size_t limit)
{
    memory_limit = limit;
}

/* Growth in the heap leaves old blocks resident, which can take more memory than the values themselves. */
static bool has_room_for_old_blocks(void)
{
    enum { LIMIT_PER_USED = 8 };
    return memory_limit == 0 || mem_used() + reuse_bytes < memory_limit / LIMIT_PER_USED;
}

/* The size from which a growing blob becomes a mapping. */
static size_t mapped_growing_min(void)
{
    return clock_monotonic_us() < reuse_until && has_room_for_old_blocks() ? reuse_bytes + 1 : MAPPED_GROWING_MIN;
}

static void note_freed(size_t cap)
{
    if (cap < MAPPED_GROWING_MIN || cap >= BLOB_LAZY)
        return;
    usec_t now = clock_monotonic_us();
    if (now >= reuse_until)
        reuse_bytes = HEAP_GROWING_MAX;
    reuse_bytes = cap > reuse_bytes ? cap : reuse_bytes;
    reuse_until = now + REUSE_US;
}

static bool wants_mapping(size_t cap, size_t least)
{
    return !WITH_ASAN && mem_good_size(cap) >= least && atomic_load(&mappings) < MAPPINGS_MAX;
}

static bool is_apart(const struct blob *b)
{
    return b->home == HOME_HEAP_APART || b->home == HOME_MAPPING;
}

/* `b` is a new block of `bytes` for both the header and the data, or NULL. */
static struct blob *in_one_block(struct blob *b, enum home home, size_t n, size_t bytes)
{
    if (b)
        *b = (struct blob){ .refs = 1, .home = home, .n = n, .cap = bytes - sizeof *b, .data = (char *)(b + 1) };
    return b;
}

/* `data` is a new block of `cap` bytes, or NULL. */
static struct blob *with_header(char *data, enum home home, size_t n, size_t cap)
{
    if (!data)
        return NULL;
    if (home == HOME_MAPPING)
        atomic_fetch_add(&mappings, 1);
    struct blob *b = mem_alloc(sizeof *b);
    *b = (struct blob){ .refs = 1, .home = home, .n = n, .cap = cap, .data = data };
    return b;
}

/* The caller is about to fill the first `n` bytes. */
static struct blob *in_heap(void *(*alloc)(size_t), size_t n, size_t cap)
{
    if (cap < APART_MIN) {
        size_t bytes = mem_good_size(sizeof(struct blob) + cap);
        return in_one_block(alloc(bytes), HOME_HEAP, n, bytes);
    }
    size_t bytes = mem_good_size(cap);
    struct blob *b = with_header(alloc(bytes), HOME_HEAP_APART, n, bytes);
    if (b && n <= AT_ONCE_MAX)
        mem_populate_if_unused(b->data, n);
    return b;
}

static struct blob *in_mapping(size_t n, size_t cap)
{
    size_t bytes = mem_good_size(cap);
    return with_header(mem_try_remap(NULL, 0, bytes), HOME_MAPPING, n, bytes);
}

static struct blob *try_new(size_t n, size_t cap, size_t mapped_min)
{
    ASSERT(n <= cap);
    return wants_mapping(cap, mapped_min) ? in_mapping(n, cap) : in_heap(mem_try_alloc, n, cap);
}

struct blob *blob_try_new(size_t n, size_t cap)
{
    return try_new(n, cap, MAPPED_NEW_MIN);
}

/* A new mapping is zero already, and in_heap has populated a block of up to AT_ONCE_MAX bytes. */
struct blob *blob_try_zeroed(size_t n)
{
    struct blob *b = blob_try_new(n, n);
    if (!b || b->home == HOME_MAPPING)
        return b;
    if (n <= AT_ONCE_MAX)
        memset(b->data, 0, n);
    else
        zero_range(b->data, n);
    return b;
}

struct blob *blob_new(size_t n, size_t cap)
{
    ASSERT(n <= cap);
    struct blob *b = wants_mapping(cap, MAPPED_NEW_MIN) ? in_mapping(n, cap) : NULL;
    return b ? b : in_heap(mem_alloc, n, cap);
}

/* Rounds up to the largest size with the same number of blocks per slab, so that fewer classes are in use. */
static size_t lines_for(size_t n)
{
    size_t lines = (sizeof(struct blob) + n + SLAB_LINE - 1) / SLAB_LINE, all = SLAB_BYTES / SLAB_LINE;
    return all / (all / lines);
}

struct blob *blob_copy_of(struct bytes s)
{
    struct blob *b;
    if (s.n > BLOB_SLAB_MAX) {
        b = blob_new(s.n, s.n);
    } else {
        size_t lines = lines_for(s.n);
        b = in_one_block(slab_alloc_lines(lines), HOME_SLAB, s.n, lines * SLAB_LINE);
    }
    memcpy(b->data, s.p, s.n);
    return b;
}

struct blob *blob_relocate(struct blob *b)
{
    if (b->refs > 1)
        return b;
    b = b->home == HOME_SLAB ? relocate_lines(b, blob_allocated(b) / SLAB_LINE) : relocate_heap(b);
    if (!is_apart(b))
        b->data = (char *)(b + 1);
    else if (b->home == HOME_HEAP_APART)
        b->data = relocate_heap(b->data);
    return b;
}

struct blob *blob_ref(struct blob *b)
{
    ASSERT(b->refs > 0);
    ASSERT(b->refs < UINT32_MAX);
    b->refs++;
    return b;
}

/* Blocks that are freed in a series merge into a range whose release takes milliseconds. But if the heap has handed out
 * as much since the last one, values are being replaced. Waking the thread then costs more than freeing the block, and
 * the next value could not reuse it while it is queued. */
static bool should_free_later(size_t bytes)
{
    static uint64_t allocated_then;
    if (bytes <= LARGE_MIN)
        return false;
    uint64_t allocated = mem_allocated_ever();
    bool is_replaced = allocated - allocated_then >= bytes;
    allocated_then = allocated;
    return bytes >= BLOB_LAZY || (!is_replaced && (bytes > UNQUEUED_MAX || free_later_pending() < QUEUED_MAX));
}

static void free_data(const struct blob *b)
{
    note_freed(b->cap);
    if (b->home == HOME_MAPPING) {
        atomic_fetch_sub(&mappings, 1);
        free_later_mapping(b->data, b->cap);
        return;
    }
    if (b->cap <= AT_ONCE_MAX)
        mem_mark_used(b->data);
    if (should_free_later(b->cap))
        free_later_block(b->data);
    else
        mem_free(b->data);
}

void blob_unref(struct blob *b)
{
    if (!b)
        return;
    ASSERT(b->refs > 0);
    if (--b->refs)
        return;
    if (is_apart(b))
        free_data(b);
    if (b->home == HOME_SLAB)
        slab_free_lines(b, blob_allocated(b) / SLAB_LINE);
    else
        mem_free(b);
}

/* Enlarges the separate block of a blob without copying it, if possible. Returns NULL otherwise. */
static char *enlarged_data(struct blob *b, size_t bytes)
{
    if (b->home == HOME_MAPPING)
        return mem_try_remap(b->data, b->cap, bytes);
    if (!wants_mapping(bytes, mapped_growing_min()))
        return mem_try_realloc(b->data, bytes);
    char *moved = b->n >= LARGE_MIN ? mem_try_move_to_mapping(b->data, bytes) : NULL;
    if (moved) {
        atomic_fetch_add(&mappings, 1);
        b->home = HOME_MAPPING;
    }
    return moved;
}

struct blob *blob_writable(struct blob *b, size_t cap)
{
    if (cap < b->n)
        cap = b->n;
    if (b->refs == 1 && cap <= b->cap)
        return b;
    if (b->refs == 1 && is_apart(b)) {
        size_t bytes = mem_good_size(cap);
        char *data = enlarged_data(b, bytes);
        if (data) {
            b->data = data;
            b->cap = bytes;
            return b;
        }
    }
    struct blob *copy = try_new(b->n, cap, cap > b->cap ? mapped_growing_min() : MAPPED_NEW_MIN);
    if (!copy)
        return NULL;
    if (copy->home == HOME_MAPPING)
        mem_populate(copy->data, b->n);
    memcpy(copy->data, b->data, b->n);
    blob_unref(b);
    return copy;
}

/* The part that was just added to a mapping is zero already. If it is large, it is left untouched, because a bitmap
 * may never use it. */
void blob_pad(struct blob *b, size_t n, size_t old_cap)
{
    enum { POPULATE_MIN = 2 * 1024 * 1024 }; /* The pages of smaller blobs are usually resident already. */
    ASSERT(b->refs == 1 && b->n <= old_cap && b->n <= n && n <= b->cap);
    size_t end = b->home == HOME_MAPPING && n > old_cap + AT_ONCE_MAX ? old_cap : n;
    if (blob_allocated(b) >= POPULATE_MIN)
        zero_range(b->data + b->n, end - b->n);
    else
        memset(b->data + b->n, 0, end - b->n);
    b->n = n;
}
