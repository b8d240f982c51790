/* Blobs, see blob.h: counted by plain integers, since only the loop's thread takes and drops
 * references.
 *
 * Blobs of BLOB_LAZY bytes or more are freed by a background thread (free_later.h).
 *
 * A blob that is huge, or large and growing, is a mapping of its own. The kernel can enlarge that without copying it,
 * while the general allocator would copy hundreds of megabytes for one APPEND. */
#include "common/blob.h"

#include <stdatomic.h>

#include "common/alloc.h"
#include "common/assert.h"
#include "common/checked.h"
#include "common/free_later.h"
#include "common/relocate.h"
#include "common/sanitize.h"
#include "common/slab.h"

STATIC_ASSERT(BLOB_LAZY > BLOB_MIN, "small blobs are freed at once");

STATIC_ASSERT(sizeof(struct blob) + BLOB_SLAB_MAX == (size_t)SLAB_LINES_MAX * SLAB_LINE, "the largest class");

enum home { HOME_HEAP, HOME_SLAB, HOME_MAPPING };

#define MAPPED_NEW_MIN     ((size_t)MEM_REUSED_MAX)
#define MAPPED_GROWING_MIN ((size_t)2 * 1024 * 1024)
#define HUGE_MIN           ((size_t)8 * 1024 * 1024)
#define AT_ONCE_MAX        ((size_t)2 * 1024 * 1024) /* Touching more new pages than this would stall the loop. */
#define MAPPINGS_MAX       8192 /* vm.max_map_count is 65530 by default. */
#define QUEUED_MAX         4    /* Beyond it, the thread is behind, and small heap blobs are freed at once. */

static _Atomic size_t mappings;

/* Bytes to ask for; false when the size cannot be. *ret_cap is what then fits into data[]. */
static bool plan(size_t cap, size_t *ret_bytes, size_t *ret_cap)
{
    size_t bytes;
    if (!checked_add(sizeof(struct blob), cap, &bytes))
        return false;
    *ret_bytes = mem_good_size(bytes);
    *ret_cap = *ret_bytes - sizeof(struct blob);
    return true;
}

static bool wants_mapping(size_t bytes, size_t least)
{
    return !WITH_ASAN && bytes >= least && atomic_load(&mappings) < MAPPINGS_MAX;
}

/* `b` is a new mapping, or NULL. */
static struct blob *in_mapping(struct blob *b, size_t n, size_t bytes)
{
    if (!b)
        return NULL;
    atomic_fetch_add(&mappings, 1);
    *b = (struct blob){ .refs = 1, .home = HOME_MAPPING, .n = n, .cap = bytes - sizeof *b };
    return b;
}

/* `b` is a new heap block, or NULL. The caller is about to fill its `n` bytes. */
static struct blob *in_heap(struct blob *b, size_t n, size_t bytes)
{
    if (!b)
        return NULL;
    if (n <= AT_ONCE_MAX)
        mem_populate_if_unused(b, sizeof *b + n);
    *b = (struct blob){ .refs = 1, .n = n, .cap = bytes - sizeof *b };
    return b;
}

/* A new mapping is always zeroed. jemalloc zeroes a used block by releasing its pages, which is slower than memset. */
static struct blob *try_new(size_t n, size_t cap, size_t mapped_min, bool zeroed)
{
    ASSERT(n <= cap);
    size_t bytes, room;
    if (!plan(cap, &bytes, &room))
        return NULL;
    if (wants_mapping(bytes, mapped_min))
        return in_mapping(mem_try_remap(NULL, 0, bytes), n, bytes);
    if (zeroed && n > AT_ONCE_MAX)
        return in_heap(mem_try_zalloc(bytes), n, bytes);
    struct blob *b = in_heap(mem_try_alloc(bytes), n, bytes);
    if (b && zeroed)
        memset(b->data, 0, n);
    return b;
}

struct blob *blob_try_new(size_t n, size_t cap)
{
    return try_new(n, cap, MAPPED_NEW_MIN, false);
}

struct blob *blob_try_zeroed(size_t n)
{
    return try_new(n, n, MAPPED_NEW_MIN, true);
}

struct blob *blob_new(size_t n, size_t cap)
{
    ASSERT(n <= cap);
    size_t bytes, room;
    if (!plan(cap, &bytes, &room))
        PANIC("a blob of %zu bytes", cap);
    struct blob *b = wants_mapping(bytes, MAPPED_NEW_MIN) ? mem_try_remap(NULL, 0, bytes) : NULL;
    return b ? in_mapping(b, n, bytes) : in_heap(mem_alloc(bytes), n, bytes);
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
        b = slab_alloc_lines(lines);
        *b = (struct blob){ .refs = 1, .home = HOME_SLAB, .n = s.n, .cap = (lines * SLAB_LINE) - sizeof *b };
    }
    memcpy(b->data, s.p, s.n);
    return b;
}

struct blob *blob_relocate(struct blob *b)
{
    if (b->refs > 1 || b->home == HOME_MAPPING)
        return b;
    return b->home == HOME_SLAB ? relocate_lines(b, blob_allocated(b) / SLAB_LINE) : relocate_heap(b);
}

struct blob *blob_ref(struct blob *b)
{
    ASSERT(b->refs > 0);
    ASSERT(b->refs < UINT32_MAX);
    b->refs++;
    return b;
}

void blob_unref(struct blob *b)
{
    if (!b)
        return;
    ASSERT(b->refs > 0);
    if (--b->refs)
        return;
    size_t bytes = blob_allocated(b);
    if (b->home == HOME_SLAB) {
        slab_free_lines(b, bytes / SLAB_LINE);
    } else if (b->home == HOME_MAPPING) {
        atomic_fetch_sub(&mappings, 1);
        free_later_mapping(b, bytes);
    } else if (b->cap >= BLOB_LAZY && (bytes >= HUGE_MIN || free_later_pending() < QUEUED_MAX)) {
        free_later_block(b);
    } else {
        mem_free(b);
    }
}

struct blob *blob_writable(struct blob *b, size_t cap)
{
    size_t bytes, room;
    if (cap < b->n)
        cap = b->n;
    if (b->refs == 1 && cap <= b->cap)
        return b;
    if (!plan(cap, &bytes, &room))
        return NULL;
    bool keeps_home = b->home == HOME_MAPPING || (b->home == HOME_HEAP && !wants_mapping(bytes, MAPPED_GROWING_MIN));
    if (b->refs == 1 && keeps_home) {
        struct blob *larger =
            b->home == HOME_HEAP ? mem_try_realloc(b, bytes) : mem_try_remap(b, blob_allocated(b), bytes);
        if (larger)
            larger->cap = room;
        return larger;
    }
    if (b->refs == 1 && b->home == HOME_HEAP && b->n >= BLOB_LAZY) {
        size_t n = b->n;
        struct blob *moved = in_mapping(mem_try_move_to_mapping(b, bytes), n, bytes);
        if (moved)
            return moved;
    }
    struct blob *copy = try_new(b->n, cap, cap > b->cap ? MAPPED_GROWING_MIN : MAPPED_NEW_MIN, false);
    if (!copy)
        return NULL;
    if (copy->home == HOME_MAPPING)
        mem_populate(copy->data, b->n);
    memcpy(copy->data, b->data, b->n);
    blob_unref(b);
    return copy;
}
