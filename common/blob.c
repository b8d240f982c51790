/* Blobs, see blob.h: counted by plain integers, since only the loop's thread takes and drops
 * references.
 *
 * From APART_MIN bytes on, the data has a block apart from the header. Values often have a size such as 16 KiB or
 * 1 MiB, and a header in front would push them into the allocator's next size class, which is 25% larger. Where
 * it saves a size class, the data also uses the page of padding that jemalloc puts behind a large block.
 *
 * The data of a blob above BLOB_HEAP_MAX is a mapping (mapping.h), because the general allocator would copy hundreds of
 * megabytes for one APPEND. So is that of a smaller bitmap with a large gap, because a mapping needs no zeroing. The
 * kernel limits the number of mappings. Blobs beyond that limit use the heap, and a background thread frees the large
 * ones (free_later.h). With a limit on the address space, the same applies to all blobs below MEM_REUSED_MAX. */
#include "common/blob.h"

#include "common/alloc.h"
#include "common/assert.h"
#include "common/free_later.h"
#include "common/mapping.h"
#include "common/relocate.h"
#include "common/sanitize.h"
#include "common/slab.h"

STATIC_ASSERT(sizeof(struct blob) + BLOB_SLAB_MAX == (size_t)SLAB_LINES_MAX * SLAB_LINE, "the largest class");

enum home { HOME_SLAB, HOME_HEAP, HOME_HEAP_APART, HOME_HEAP_PADDED, HOME_MAPPING }; /* of the data */

struct mapped_blob {
    struct blob blob;
    struct mapping mapping;
};

#define APART_MIN    ((size_t)8000)
#define GAP_MIN      ((size_t)64 * 1024)
#define AT_ONCE_MAX  ((size_t)2 * 1024 * 1024)  /* Touching more new pages than this would stall the loop. */
#define HUGE_MIN     ((size_t)16 * 1024 * 1024) /* So would copying this much. */
#define MAPPINGS_MAX ((size_t)16384)            /* vm.max_map_count is 65530 by default. */

/* `gap` is the number of zeros that the blob is about to get. The last mappings are reserved for the largest blobs. */
static bool wants_mapping(size_t cap, size_t gap)
{
    if (WITH_ASAN) /* ASan checks only heap blocks. */
        return false;
    if (cap <= BLOB_HEAP_MAX && gap < GAP_MIN)
        return false;
    if (cap < MEM_REUSED_MAX && mem_address_space_is_limited()) /* Only the heap can reuse the heap's addresses. */
        return false;
    if (cap >= HUGE_MIN)
        return mapping_count() < MAPPINGS_MAX;
    /* For a small blob, the heap is faster unless there is a spare. */
    return mapping_count() < (cap > BLOB_HEAP_MAX ? MAPPINGS_MAX / 2 : MAPPING_SPARES_MAX / 8);
}

static bool is_apart(const struct blob *b)
{
    return b->home != HOME_SLAB && b->home != HOME_HEAP;
}

static struct mapping *mapping_of(struct blob *b)
{
    return &((struct mapped_blob *)b)->mapping;
}

/* `b` is a new block of `bytes` for both the header and the data, or NULL. */
static struct blob *in_one_block(struct blob *b, enum home home, size_t n, size_t bytes)
{
    if (b)
        *b = (struct blob){ .refs = 1, .home = home, .n = n, .cap = bytes - sizeof *b, .data = (char *)(b + 1) };
    return b;
}

/* The caller is about to fill the first `n` bytes. `alloc_header` must not fail. */
static struct blob *in_heap_with(void *(*alloc)(size_t), void *(*alloc_header)(size_t), size_t n, size_t cap)
{
    if (cap < APART_MIN) {
        size_t bytes = mem_good_size(sizeof(struct blob) + cap);
        return in_one_block(alloc(bytes), HOME_HEAP, n, bytes);
    }
    size_t bytes = mem_size_before_padding(cap);
    enum home home = bytes ? HOME_HEAP_PADDED : HOME_HEAP_APART;
    bytes = bytes ? bytes : mem_good_size(cap);
    char *data = alloc(bytes);
    if (!data)
        return NULL;
    if (home == HOME_HEAP_PADDED) {
        data = mem_claim_padding(data);
        bytes += MEM_PADDING_BYTES;
    }
    if (n <= AT_ONCE_MAX)
        mem_populate_if_unused(data, n);
    struct blob *b = alloc_header(sizeof *b);
    *b = (struct blob){ .refs = 1, .home = home, .n = n, .cap = bytes, .data = data };
    return b;
}

static struct blob *in_heap(void *(*alloc)(size_t), size_t n, size_t cap)
{
    return in_heap_with(alloc, mem_alloc_value, n, cap);
}

/* Returns an empty blob, or NULL. */
static struct blob *in_mapping(size_t cap, enum mapping_use use)
{
    struct mapping m;
    if (!mapping_try_new(&m, mem_good_size(cap), use))
        return NULL;
    struct mapped_blob *b = mem_alloc_value(sizeof *b);
    *b = (struct mapped_blob){ { .refs = 1, .home = HOME_MAPPING, .cap = m.size, .data = m.p }, m };
    return &b->blob;
}

static struct blob *mapped_new(size_t n, size_t cap)
{
    struct blob *b = in_mapping(cap, MAPPING_FIXED);
    if (!b)
        return NULL;
    if (n <= AT_ONCE_MAX)
        mapping_will_fill(mapping_of(b), 0, n);
    mapping_will_write(mapping_of(b), 0, n == cap ? n : b->cap);
    b->n = n;
    return b;
}

struct blob *blob_try_new(size_t n, size_t cap)
{
    ASSERT(n <= cap);
    return wants_mapping(cap, 0) ? mapped_new(n, cap) : in_heap(mem_try_alloc_value, n, cap);
}

struct blob *blob_new(size_t n, size_t cap)
{
    ASSERT(n <= cap);
    struct blob *b = wants_mapping(cap, 0) ? mapped_new(n, cap) : NULL;
    return b ? b : in_heap(mem_alloc_value, n, cap);
}

struct blob *blob_new_permanent(size_t n, size_t cap)
{
    ASSERT(n <= cap);
    return in_heap_with(mem_alloc, mem_alloc, n, cap);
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
    else if (b->home == HOME_HEAP_PADDED)
        b->data = relocate_padded(b->data);
    return b;
}

struct blob *blob_ref(struct blob *b)
{
    ASSERT(b->refs > 0);
    ASSERT(b->refs < UINT32_MAX);
    b->refs++;
    return b;
}

static void free_data(struct blob *b)
{
    if (b->home == HOME_MAPPING) {
        mapping_free(mapping_of(b));
    } else if (b->cap > BLOB_HEAP_MAX) {
        free_later_block(b->data);
    } else {
        if (b->home == HOME_HEAP_PADDED)
            mem_return_padding();
        mem_mark_used(b->data);
        mem_free_value(b->data);
    }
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
        mem_free_value(b);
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

/* Enlarges the data of a blob that has one reference, if that needs no new blob. */
static bool try_enlarge(struct blob *b, size_t cap, size_t gap)
{
    size_t bytes = mem_good_size(cap);
    if (b->home == HOME_MAPPING && mapping_try_grow(mapping_of(b), bytes, use_for(gap))) {
        b->data = mapping_of(b)->p;
        b->cap = mapping_of(b)->size;
        return true;
    }
    bool stays_in_heap = b->home == HOME_HEAP_APART && !wants_mapping(cap, gap);
    char *data = stays_in_heap ? mem_try_realloc_value(b->data, bytes) : NULL;
    if (!data)
        return false;
    b->data = data;
    b->cap = bytes;
    return true;
}

static struct blob *try_copy(struct bytes s, size_t cap, size_t gap, enum mapping_use use)
{
    struct blob *b = wants_mapping(cap, gap) ? in_mapping(cap, use) : in_heap(mem_try_alloc_value, s.n + gap, cap);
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
    if (b->refs == 1 && (cap <= b->cap || try_enlarge(b, cap, gap)))
        return b;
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
    } else if (gap > AT_ONCE_MAX) {
        mem_zero_by_release(b->data + b->n, gap);
    } else {
        memset(b->data + b->n, 0, gap);
    }
    b->n = g.n;
}

struct blob *blob_try_extend(struct blob *b, struct blob_growth g)
{
    ASSERT(b->n <= g.n && g.filled <= g.n && g.n <= g.cap);
    b = try_own(b, g.cap, gap_of(b->n, g));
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
