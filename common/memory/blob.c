/* Blobs, see blob.h: counted by plain integers, since only the loop's thread takes and drops
 * references.
 *
 * Up to BLOB_HEAP_MAX bytes, the data follows the header in one block of the value heap (value_heap.h). That of a
 * large blob starts on a cache line, which vector instructions need for their full speed.
 *
 * The data of a blob above BLOB_HEAP_MAX is a mapping (mapping.h), because the general allocator would copy hundreds of
 * megabytes for one APPEND. So is that of a blob that keeps growing beyond GROWING_MAX, and of a smaller bitmap with a
 * large gap, because a mapping needs no zeroing. The kernel limits the number of mappings. Blobs beyond that limit use
 * the heap, and a background thread frees the large ones (free_later.h). With a limit on the address space, the same
 * applies to all blobs below MEM_REUSED_MAX. */
#include "common/memory/blob.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/memory/free_later.h"
#include "common/memory/mapping.h"
#include "common/memory/relocate.h"
#include "common/memory/poison.h"
#include "common/sizes.h"
#include "common/memory/slab.h"
#include "common/memory/value_heap.h"

STATIC_ASSERT(sizeof(struct blob) + BLOB_SLAB_MAX == (size_t)SLAB_LINES_MAX * SLAB_LINE, "the largest class");
STATIC_ASSERT(sizeof(struct blob) <= VALUE_HEAP_PREFIX, "the header fits in front of the data");
STATIC_ASSERT(VALUE_HEAP_PREFIX + BLOB_HEAP_MAX <= VALUE_HEAP_MAX, "the largest block");

enum home { HOME_SLAB, HOME_HEAP, HOME_HEAP_APART, HOME_MAPPING }; /* of the data */

struct mapped_blob {
    struct blob blob;
    struct mapping mapping;
};

#define GAP_MIN      ((size_t)64 * 1024)
#define GROWING_MAX  ((size_t)1024 * 1024)
#define HUGE_MIN     ((size_t)16 * 1024 * 1024) /* Copying this much would stall the loop. */
#define MAPPINGS_MAX ((size_t)16384)            /* vm.max_map_count is 65530 by default. */

/* `gap` is the number of zeros that the blob is about to get. The last mappings are reserved for the largest blobs. */
static bool wants_mapping(size_t cap, size_t gap, bool grows)
{
    if (poison_uses_malloc)
        return false;
    if (cap <= (grows ? GROWING_MAX : BLOB_HEAP_MAX) && gap < GAP_MIN)
        return false;
    if (cap < MEM_REUSED_MAX && mem_address_space_is_limited()) /* Only the heap can reuse the heap's addresses. */
        return false;
    if (cap >= HUGE_MIN)
        return mapping_count() < MAPPINGS_MAX;
    /* For a small blob, the heap is faster unless there is a spare. */
    return mapping_count() < (cap > GROWING_MAX ? MAPPINGS_MAX / 2 : MAPPING_SPARES_MAX / 8);
}

static bool is_apart(const struct blob *b)
{
    return b->home != HOME_SLAB && b->home != HOME_HEAP;
}

static struct mapping *mapping_of(struct blob *b)
{
    return &((struct mapped_blob *)b)->mapping;
}

/* Size classes let large blobs reuse each other's memory. A smaller blob must take about the same space in each home,
 * because slot migration recreates it in another way. One of megabytes gets a little room, so that a short APPEND does
 * not have to copy it into a mapping. */
static size_t rounded(size_t cap)
{
    enum { ROOM_SHARE = 64 };
    if (cap > BLOB_HEAP_MAX)
        return mem_good_size(cap);
    return cap > GROWING_MAX ? least(cap + (cap / ROOM_SHARE), BLOB_HEAP_MAX) : cap;
}

static size_t header_bytes(enum home home)
{
    return home == HOME_HEAP ? VALUE_HEAP_PREFIX : sizeof(struct blob);
}

size_t blob_allocated(const struct blob *b)
{
    return header_bytes(b->home) + b->cap;
}

/* `b` is a block of `bytes` for both the header and the data. */
static struct blob *in_one_block(struct blob *b, enum home home, size_t n, size_t bytes)
{
    size_t header = header_bytes(home);
    *b = (struct blob){ .refs = 1, .home = home, .n = n, .cap = bytes - header, .data = (char *)b + header };
    return b;
}

static struct blob *apart(char *data, size_t n, size_t cap)
{
    struct blob *b = mem_alloc(sizeof *b);
    *b = (struct blob){ .refs = 1, .home = HOME_HEAP_APART, .n = n, .cap = cap, .data = data };
    return b;
}

/* The caller is about to fill the first `n` bytes. */
static struct blob *in_heap(void *(*alloc)(size_t), size_t n, size_t cap)
{
    bool is_large = cap > BLOB_HEAP_MAX;
    size_t bytes = (is_large ? 0 : header_bytes(HOME_HEAP)) + rounded(cap);
    void *block = alloc(bytes);
    if (!block)
        return NULL;
    struct blob *b = is_large ? apart(block, n, bytes) : in_one_block(block, HOME_HEAP, n, mem_usable(block));
    if (n > BLOB_AHEAD_MAX)
        return b;
    if (!value_heap_owns(block))
        mem_populate_if_unused(b->data, n);
    else if (value_heap_is_cold(block))
        mem_populate(b->data, n);
    return b;
}

/* Returns an empty blob, or NULL. */
static struct blob *in_mapping(size_t cap, enum mapping_use use)
{
    struct mapping m;
    if (!mapping_try_new(&m, rounded(cap), use))
        return NULL;
    struct mapped_blob *b = mem_alloc(sizeof *b);
    *b = (struct mapped_blob){ { .refs = 1, .home = HOME_MAPPING, .cap = m.size, .data = m.p }, m };
    return &b->blob;
}

static struct blob *mapped_new(size_t n, size_t cap, size_t small)
{
    struct blob *b = in_mapping(cap, MAPPING_FIXED);
    if (!b)
        return NULL;
    mapping_will_fill_gradually(mapping_of(b), cap, small);
    mapping_will_write(mapping_of(b), 0, n == cap ? n : b->cap);
    b->n = n;
    return b;
}

struct blob *blob_try_new(size_t n, size_t cap)
{
    ASSERT(n <= cap);
    return wants_mapping(cap, 0, false) ? mapped_new(n, cap, 0) : in_heap(mem_try_alloc_value, n, cap);
}

struct blob *blob_try_new_lazy(size_t n)
{
    struct blob *b = wants_mapping(n, 0, false) ? mapped_new(n, n, MEM_HUGE_PAGE) : in_heap(mem_try_alloc_value, 0, n);
    if (b)
        b->n = n;
    return b;
}

struct blob *blob_new(size_t n, size_t cap)
{
    ASSERT(n <= cap);
    struct blob *b = wants_mapping(cap, 0, false) ? mapped_new(n, cap, 0) : NULL;
    return b ? b : in_heap(mem_alloc_value, n, cap);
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

struct blob *blob_adopt(char *take, size_t n)
{
    char *data = mem_try_realloc(take, n);
    return apart(data ? data : take, n, n);
}

struct blob *blob_relocate(struct blob *b)
{
    if (b->refs > 1)
        return b;
    b = b->home == HOME_SLAB ? relocate_lines(b, blob_allocated(b) / SLAB_LINE) : relocate_heap(b);
    if (!is_apart(b))
        b->data = (char *)b + header_bytes(b->home);
    return b;
}

struct blob *blob_ref(struct blob *b)
{
    ASSERT(b->refs > 0);
    ASSERT(b->refs < UINT32_MAX);
    b->refs++;
    return b;
}

struct blob *blob_copy_or_ref(struct blob *b)
{
    return blob_allocated(b) > VALUE_HEAP_SMALL_MAX ? blob_ref(b) : blob_copy_of(blob_bytes(b));
}

void blob_unref(struct blob *b)
{
    if (!b)
        return;
    ASSERT(b->refs > 0);
    if (--b->refs)
        return;
    if (b->home == HOME_MAPPING)
        mapping_free(mapping_of(b));
    else if (b->home == HOME_HEAP_APART)
        free_later_block(b->data);
    if (b->home == HOME_SLAB)
        slab_free_lines(b, blob_allocated(b) / SLAB_LINE);
    else
        mem_free(b);
}

void blob_will_write(struct blob *b, size_t from, size_t to)
{
    if (b && b->home == HOME_MAPPING)
        mapping_will_write(mapping_of(b), from, to);
}

static enum mapping_use use_for(size_t gap)
{
    return gap > MAPPING_ZEROED_MAX ? MAPPING_SPARSE : MAPPING_GROWING;
}

static bool try_grow_mapping(struct blob *b, size_t cap, size_t gap)
{
    if (b->home != HOME_MAPPING || !mapping_try_grow(mapping_of(b), rounded(cap), use_for(gap)))
        return false;
    b->data = mapping_of(b)->p;
    b->cap = mapping_of(b)->size;
    return true;
}

/* A value that is set as a whole and grows only a little stays in the value heap, if that has free pages for it. In a
 * mapping, it could not leave its pages to the value that replaces it. */
static bool stays_in_heap(const struct blob *b, size_t cap, size_t gap)
{
    enum { OCCASIONAL_GROWTHS = 3 };
    bool wants_growing = b->growths >= OCCASIONAL_GROWTHS || value_heap_stats().idle < cap;
    return b->home == (cap > BLOB_HEAP_MAX ? HOME_HEAP_APART : HOME_HEAP) && !wants_mapping(cap, gap, wants_growing);
}

static struct blob *try_grow_in_heap(struct blob *b, size_t cap)
{
    if (b->home == HOME_HEAP) {
        b = mem_try_realloc_value(b, header_bytes(HOME_HEAP) + cap);
        if (!b)
            return NULL;
        uint16_t growths = b->growths < UINT16_MAX ? b->growths + 1 : UINT16_MAX;
        in_one_block(b, HOME_HEAP, b->n, mem_usable(b))->growths = growths;
        return b;
    }
    size_t bytes = rounded(cap);
    char *data = mem_try_realloc(b->data, bytes);
    if (!data)
        return NULL;
    b->data = data;
    b->cap = bytes;
    return b;
}

static struct blob *try_copy(struct bytes s, size_t cap, size_t gap, enum mapping_use use)
{
    bool is_mapped = wants_mapping(cap, gap, use != MAPPING_FIXED);
    struct blob *b = is_mapped ? in_mapping(cap, use) : in_heap(mem_try_alloc_value, s.n + gap, cap);
    if (!b)
        return NULL;
    if (b->home == HOME_MAPPING)
        mapping_will_fill(mapping_of(b), 0, s.n);
    if (s.n)
        memcpy(b->data, s.p, s.n);
    b->n = s.n;
    return b;
}

static struct blob *try_own(struct blob *b, size_t cap, size_t gap)
{
    if (b->refs == 1 && (cap <= b->cap || try_grow_mapping(b, cap, gap)))
        return b;
    if (b->refs == 1 && stays_in_heap(b, cap, gap))
        return try_grow_in_heap(b, cap);
    struct blob *copy = try_copy(blob_bytes(b), cap, gap, cap > b->n ? use_for(gap) : MAPPING_FIXED);
    if (copy)
        blob_unref(b);
    return copy;
}

struct blob *blob_writable(struct blob *b, size_t cap)
{
    cap = cap > b->n ? cap : b->n;
    b = try_own(b, cap, 0);
    blob_will_write(b, 0, cap);
    return b;
}

static size_t gap_of(size_t old_n, struct blob_growth g)
{
    return g.n - g.filled > old_n ? g.n - g.filled - old_n : 0;
}

static void lengthen(struct blob *b, struct blob_growth g)
{
    size_t gap = gap_of(b->n, g);
    if (b->home == HOME_MAPPING) {
        mapping_zero(mapping_of(b), b->n, b->n + gap);
        mapping_will_fill(mapping_of(b), b->n + gap, g.n);
    } else if (gap > BLOB_AHEAD_MAX) {
        mem_zero_by_release(b->data + b->n, gap);
    } else {
        memset(b->data + b->n, 0, gap);
    }
    b->n = g.n;
}

struct blob *blob_try_extend(struct blob *b, struct blob_growth g)
{
    ASSERT(b->n <= g.n && g.filled <= g.n && g.n <= g.cap);
    /* Spare room alone does not take a blob out of the value heap. */
    size_t cap = b->home == HOME_HEAP && g.n <= BLOB_HEAP_MAX ? least(g.cap, BLOB_HEAP_MAX) : g.cap;
    b = try_own(b, cap, gap_of(b->n, g));
    if (b && g.n > b->n)
        lengthen(b, g);
    return b;
}

struct blob *blob_try_extended_copy(struct bytes s, struct blob_growth g)
{
    ASSERT(s.n <= g.n && g.filled <= g.n && g.n <= g.cap);
    size_t gap = gap_of(s.n, g);
    struct blob *b = try_copy(s, g.cap, gap, use_for(gap));
    if (b)
        lengthen(b, g);
    return b;
}
