/* See doc_store.h. */
#include "server/types/doc_store.h"

#include "common/assert.h"
#include "common/memory/alloc.h"
#include "common/memory/relocate.h"
#include "common/sizes.h"

enum {
    SPACING_MIN = 16 * 1024, /* between gaps; moving this many bytes costs less than parsing a request */
    REACH_FACTOR = 3,        /* times the spacing */
    GAPS_MAX = 256,          /* An edit updates all later gaps. */
    SPARE_SHARE = 24,        /* A new blob gets this fraction of its length as spare capacity. */
    SPARE_MIN_SHARE = 128,   /* With less, the gaps would have to be distributed again after a few edits. */
    SHRINK_SHARE = 16,       /* A text that has lost this fraction of its length gets a smaller blob. */
};

void doc_store_init(struct doc_store *s, struct blob *take)
{
    *s = (struct doc_store){ .blob = take, .reach = REACH_FACTOR * SPACING_MIN, .peak = (uint32_t)take->n };
}

void doc_store_done(struct doc_store *s)
{
    blob_unref(s->blob);
    mem_free(s->gaps);
}

size_t doc_store_memory(const struct doc_store *s)
{
    return blob_allocated(s->blob) + (s->gaps_cap * sizeof(*s->gaps));
}

void doc_store_relocate(struct doc_store *s)
{
    s->blob = blob_relocate(s->blob);
    s->gaps = relocate_heap(s->gaps);
}

/* ---- reading ---- */

static uint32_t length_of(const struct doc_store *s)
{
    return (uint32_t)s->blob->n;
}

static uint32_t shift_before(const struct doc_store *s, unsigned gap)
{
    return gap ? s->gaps[gap - 1].shift : 0;
}

/* Returns the number of gaps at offsets below `offset`. */
static unsigned gaps_below(const struct doc_store *s, uint32_t offset)
{
    unsigned low = 0;
    for (unsigned high = s->gaps_n; low < high;) {
        unsigned middle = (low + high) / 2;
        if (s->gaps[middle].at < offset)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static void move_text(struct doc_store *s, uint32_t from, uint32_t to, uint32_t old_shift, uint32_t new_shift)
{
    if (old_shift != new_shift)
        memmove(s->blob->data + from + new_shift, s->blob->data + from + old_shift, to - from);
}

/* Merges the gaps in [first, end) into one gap at `target`, which must not lie beyond any other gap. */
static void gather(struct doc_store *s, unsigned first, unsigned end, uint32_t target)
{
    struct doc_gap *g = s->gaps;
    uint32_t low = shift_before(s, first), high = g[end - 1].shift;
    for (unsigned i = first; i < end && g[i].at < target; i++) {
        bool has_next = i + 1 < end && g[i + 1].at < target;
        move_text(s, g[i].at, has_next ? g[i + 1].at : target, g[i].shift, low);
    }
    for (unsigned i = end; i-- > first && g[i].at > target;) {
        bool has_previous = i > first && g[i - 1].at > target;
        move_text(s, has_previous ? g[i - 1].at : target, g[i].at, shift_before(s, i), high);
    }
    g[first] = (struct doc_gap){ target, high };
    if (end > first + 1)
        memmove(g + first + 1, g + end, (s->gaps_n - end) * sizeof(*g));
    s->gaps_n -= (uint16_t)(end - first - 1);
}

struct bytes doc_store_view(struct doc_store *s, uint32_t from, uint32_t to)
{
    unsigned next = gaps_below(s, from + 1);
    if (next < s->gaps_n && s->gaps[next].at < to) {
        gather(s, next, gaps_below(s, to), from);
        next++;
    }
    return bytes_of(s->blob->data + shift_before(s, next), s->blob->n);
}

struct blob *doc_store_close(struct doc_store *s)
{
    if (s->gaps_n) {
        gather(s, 0, s->gaps_n, length_of(s));
        s->gaps_n = 0;
    }
    return s->blob;
}

void doc_store_copy(const struct doc_store *s, char *to)
{
    for (unsigned i = 0; i <= s->gaps_n; i++) {
        uint32_t start = i ? s->gaps[i - 1].at : 0, end = i < s->gaps_n ? s->gaps[i].at : length_of(s);
        memcpy(to + start, s->blob->data + start + shift_before(s, i), end - start);
    }
}

/* ---- capacity ---- */

/* The size classes of the largest blobs already add more than SPARE_SHARE on average. */
static size_t with_spare(size_t n)
{
    size_t cap = n + (n / SPARE_SHARE);
    return cap > BLOB_HEAP_MAX ? n + (2 * n / SPARE_MIN_SHARE) : cap;
}

static bool replace_blob(struct doc_store *s, size_t cap)
{
    struct blob *b = blob_try_new(s->blob->n, cap);
    if (!b)
        return false;
    doc_store_copy(s, b->data);
    blob_unref(s->blob);
    s->blob = b;
    s->gaps_n = 0;
    s->is_announced = false;
    s->peak = length_of(s);
    return true;
}

/* Without this array, edits are only slower. */
static void try_reserve_gaps(struct doc_store *s)
{
    size_t wanted = least(2 * (s->blob->n / SPACING_MIN), GAPS_MAX);
    if (wanted <= s->gaps_cap)
        return;
    struct doc_gap *gaps = mem_try_realloc(s->gaps, wanted * sizeof(*gaps));
    if (!gaps)
        return;
    s->gaps = gaps;
    s->gaps_cap = (uint16_t)wanted;
}

bool doc_store_reserve(struct doc_store *s, size_t growth)
{
    size_t n = s->blob->n;
    if (growth && s->blob->cap < n + growth + (n / SPARE_MIN_SHARE)) {
        if (!replace_blob(s, with_spare(n + growth)))
            return false;
    } else if (s->blob->refs > 1) {
        if (!replace_blob(s, least(s->blob->cap, with_spare(n + growth))))
            return false;
    }
    if (!s->is_announced)
        blob_will_write(s->blob, 0, s->blob->cap);
    s->is_announced = true;
    try_reserve_gaps(s);
    return true;
}

void doc_store_trim(struct doc_store *s)
{
    if (s->blob->n < s->peak - (s->peak / SHRINK_SHARE))
        (void)replace_blob(s, with_spare(s->blob->n));
}

/* ---- editing ---- */

static void insert_empty_gap(struct doc_store *s, unsigned gap, uint32_t at)
{
    ASSERT(s->gaps_n < s->gaps_cap);
    memmove(s->gaps + gap + 1, s->gaps + gap, (s->gaps_n++ - gap) * sizeof(*s->gaps));
    s->gaps[gap] = (struct doc_gap){ at, shift_before(s, gap) };
}

/* Distributes all spare capacity. The gap at `at` gets `needed` bytes and half of the rest, because edits tend to
 * repeat in one place. The other half goes to evenly spaced gaps that are each large enough for a few such edits. */
static void spread(struct doc_store *s, uint32_t at, uint32_t needed)
{
    enum { EDITS_PER_GAP = 4 };
    (void)doc_store_close(s);
    uint32_t n = length_of(s), spare = (uint32_t)(s->blob->cap - n), shared = (spare - needed) / 2;
    uint32_t count = (uint32_t)least(s->gaps_cap / 2, shared / EDITS_PER_GAP / (needed + 1));
    uint32_t each = count ? shared / count : 0;
    for (uint32_t i = 1; i <= count; i++)
        s->gaps[s->gaps_n++] = (struct doc_gap){ (uint32_t)((uint64_t)n * i / count), each * i };
    unsigned hot = gaps_below(s, at);
    insert_empty_gap(s, hot, at);
    for (unsigned i = hot; i < s->gaps_n; i++)
        s->gaps[i].shift += spare - (each * count);
    for (unsigned i = s->gaps_n; i--;)
        move_text(s, s->gaps[i].at, i + 1 < s->gaps_n ? s->gaps[i + 1].at : n, 0, s->gaps[i].shift);
    s->reach = count > REACH_FACTOR ? n / count * REACH_FACTOR : n;
}

/* Merges the gaps in [at, end] and enough nearby ones into a gap of at least `needed` bytes at `at`. Returns false if
 * they are too far away. */
static bool try_bring_gap(struct doc_store *s, uint32_t at, uint32_t end, uint32_t needed, unsigned *ret_gap)
{
    unsigned low = gaps_below(s, at), high = gaps_below(s, end + 1);
    if (low == high && needed == 0 && s->gaps_n < s->gaps_cap)
        insert_empty_gap(s, high++, at);
    while (low == high || shift_before(s, high) - shift_before(s, low) < needed) {
        uint32_t back = low > 0 ? at - s->gaps[low - 1].at : UINT32_MAX;
        uint32_t ahead = high < s->gaps_n ? s->gaps[high].at - end : UINT32_MAX;
        if (least(back, ahead) > s->reach)
            return false;
        if (back < ahead)
            low--;
        else
            high++;
    }
    gather(s, low, high, at);
    *ret_gap = low;
    return true;
}

static void splice_at_gap(struct doc_store *s, uint32_t at, uint32_t removed, struct bytes text)
{
    uint32_t growth = (uint32_t)text.n - removed, needed = text.n > removed ? growth : 0; /* `growth` may wrap around */
    unsigned gap;
    while (!try_bring_gap(s, at, at + removed, needed, &gap))
        spread(s, at, needed);
    if (text.n)
        memcpy(s->blob->data + at + shift_before(s, gap), text.p, text.n);
    s->gaps[gap].at = at + removed;
    for (unsigned i = gap; i < s->gaps_n; i++) {
        s->gaps[i].at += growth;
        s->gaps[i].shift -= growth;
    }
}

static bool is_cheap_to_move(const struct doc_store *s, uint32_t from)
{
    return s->gaps_cap == 0 || (s->gaps_n == 0 && length_of(s) - from <= SPACING_MIN);
}

void doc_store_splice(struct doc_store *s, uint32_t at, uint32_t removed, struct bytes text)
{
    struct blob *b = s->blob;
    uint32_t end = at + removed;
    size_t n = b->n - removed + text.n;
    ASSERT(b->refs == 1);
    ASSERT(end <= b->n);
    ASSERT(n <= b->cap);
    if (text.n == removed) {
        memcpy((char *)doc_store_view(s, at, end).p + at, text.p, text.n);
    } else if (is_cheap_to_move(s, end)) {
        memmove(b->data + at + text.n, b->data + end, b->n - end);
        if (text.n)
            memcpy(b->data + at, text.p, text.n);
    } else {
        splice_at_gap(s, at, removed, text);
    }
    b->n = n;
    s->peak = n > s->peak ? (uint32_t)n : s->peak;
}
