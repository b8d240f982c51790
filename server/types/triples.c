/* See triples.h. */
#include "server/types/triples.h"

#ifdef __SSE2__
#include <emmintrin.h>
#endif

#include "common/sort.h"
#include "server/types/block.h"
#include "server/types/listpack_form.h"
#include "server/types/listpack_seen.h"

#define BYTES_MAX ((size_t)1 << TRIPLE_OFFSET_BITS)
#define SLOT      sizeof(uint32_t)
#define STRIDE    64

STATIC_ASSERT(HASH_TIME_MAX < (int64_t)1 << 8 * (TRIPLE_TIME_SIZE - 1), "an expiry fits in its bytes");

static uint32_t get32(const uint8_t *p)
{
    uint32_t v;
    memcpy(&v, p, sizeof v);
    return v;
}

static void set32(uint8_t *p, size_t v)
{
    memcpy(p, &(uint32_t){ (uint32_t)v }, sizeof(uint32_t));
}

static uint8_t tag_of(uint64_t hash)
{
    return (uint8_t)(hash >> 56);
}

static size_t slot_of(uint64_t hash, size_t offset)
{
    return (size_t)tag_of(hash) << TRIPLE_OFFSET_BITS | offset;
}

static size_t triple_size(const uint8_t *p)
{
    const uint8_t *value = triple_value(p);
    return (size_t)(value - p) + lp_size(value);
}

/* ---- reading ---- */

/* Returns the first slot from i on that has the tag, or n. */
static inline uint32_t next_with_tag(const uint8_t *index, uint32_t i, uint32_t n, uint8_t tag)
{
#ifdef __SSE2__
    enum { SLOTS = sizeof(__m128i) / SLOT, TAG_BYTES = 0x8888 };
    for (; i + SLOTS <= n; i += SLOTS) {
        __m128i slots = _mm_loadu_si128((const void *)(index + SLOT * i));
        unsigned found = (unsigned)_mm_movemask_epi8(_mm_cmpeq_epi8(slots, _mm_set1_epi8((char)tag))) & TAG_BYTES;
        if (found)
            return i + (uint32_t)((unsigned)__builtin_ctz(found) / SLOT);
    }
#endif
    while (i < n && get32(index + SLOT * i) >> TRIPLE_OFFSET_BITS != tag)
        i++;
    return i;
}

bool triples_find(const uint8_t *t, struct bytes field, uint32_t *ret_i)
{
    const uint8_t *index = triples_index(t), tag = tag_of(hash_bytes(field));
    for (uint32_t i = 0, n = triples_count(t); (i = next_with_tag(index, i, n, tag)) < n; i++) {
        if (lp_equals(triple_field(triples_at(t, i)), field)) {
            *ret_i = i;
            return true;
        }
    }
    return false;
}

int64_t triples_due(const uint8_t *t)
{
    uint64_t due = TABLE_NOT_DUE;
    for (uint32_t i = 0; i < triples_count(t); i++) {
        uint64_t at = (uint64_t)triple_time(triples_at(t, i)); /* HASH_NO_TIME becomes the largest value */
        due = at < due ? at : due;
    }
    return (int64_t)due;
}

/* ---- changing ---- */

static size_t time_size(msec_t at)
{
    return at == HASH_NO_TIME ? 0 : TRIPLE_TIME_SIZE;
}

static uint8_t *write_time(uint8_t *p, msec_t at)
{
    if (at == HASH_NO_TIME)
        return p;
    uint64_t v = (uint64_t)(at ? at : 1) << 8 | TRIPLE_TIMED; /* In RDB data, 0 would mean no expiry. */
    memcpy(p, &v, TRIPLE_TIME_SIZE);
    return p + TRIPLE_TIME_SIZE;
}

static size_t form_size(const struct lp_form *f)
{
    return f->head_n + f->data.n;
}

static uint8_t *write_form(uint8_t *p, const struct lp_form *f)
{
    memcpy(p, f->head, f->head_n);
    if (f->data.n)
        memcpy(p + f->head_n, f->data.p, f->data.n);
    return p + form_size(f);
}

/* Replaces `cut` bytes at `at` with a gap of `add` bytes, corrects the offsets from slot `next` on, and returns the
 * gap. */
static uint8_t *splice(uint8_t **t, uint8_t *at, size_t cut, size_t add, uint32_t next)
{
    if (cut == add)
        return at;
    uint8_t *index = triples_index(*t);
    for (size_t i = next, n = triples_count(*t); i < n; i++)
        set32(index + SLOT * i, get32(index + SLOT * i) + add - cut);
    return lp_splice(t, at, cut, add);
}

bool triples_fit(const uint8_t *t, size_t more)
{
    size_t times = ((size_t)triples_count(t) + 1) * TRIPLE_TIME_SIZE;
    return more < BYTES_MAX && lp_bytes(t) + times + more + 2 * LP_HEAD_MAX + SLOT < BYTES_MAX;
}

void triples_append(uint8_t **t, struct bytes field, struct bytes value, msec_t at)
{
    struct lp_form f, v;
    lp_form_of(&f, field);
    lp_form_of(&v, value);
    size_t n = time_size(at) + form_size(&f) + form_size(&v), index_bytes = SLOT * triples_count(*t);
    uint8_t *p = lp_splice(t, *t + lp_bytes(*t), 0, n + SLOT) - index_bytes;
    memmove(p + n, p, index_bytes);
    write_form(write_form(write_time(p, at), &f), &v);
    set32(p + n + index_bytes, slot_of(hash_bytes(field), (size_t)(p - *t)));
    set32(*t + 4, triples_count(*t) + 1);
}

void triples_set_value(uint8_t **t, uint32_t i, struct bytes value)
{
    struct lp_form v;
    lp_form_of(&v, value);
    uint8_t *old = triple_value(triples_at(*t, i));
    write_form(splice(t, old, lp_size(old), form_size(&v), i + 1), &v);
}

void triples_set_time(uint8_t **t, uint32_t i, msec_t at)
{
    uint8_t *p = triples_at(*t, i);
    write_time(splice(t, p, time_size(triple_time(p)), time_size(at), i + 1), at);
}

void triples_delete(uint8_t **t, uint32_t i)
{
    uint8_t *p = triples_at(*t, i), *index = triples_index(*t);
    size_t cut = triple_size(p), n = triples_count(*t) - 1, bytes = lp_bytes(*t);
    for (size_t k = i; k < n; k++)
        set32(index + SLOT * k, get32(index + SLOT * (k + 1)) - cut);
    memmove(p, p + cut, (size_t)(index + SLOT * n - p) - cut);
    *t = block_resize(*t, bytes, bytes - cut - SLOT);
    set32(*t, bytes - cut - SLOT);
    set32(*t + 4, n);
}

/* Moves the remaining triples forward in contiguous runs. Their slots stay at the old index until the end. */
void triples_delete_due(uint8_t **t, int64_t now, uint32_t n)
{
    uint8_t *index = triples_index(*t), *run = *t + TRIPLES_HEADER;
    size_t kept = 0, cut = 0, bytes = lp_bytes(*t);
    for (uint32_t i = 0, count = triples_count(*t); i < count; i++) {
        uint8_t *p = triples_at(*t, i);
        if (i - kept == n || !triple_is_due(p, now)) {
            set32(index + SLOT * kept++, get32(index + SLOT * i) - cut);
            continue;
        }
        size_t size = triple_size(p);
        if (cut)
            memmove(run - cut, run, (size_t)(p - run));
        run = p + size;
        cut += size;
    }
    size_t left = (size_t)(index + SLOT * kept - *t) - cut;
    memmove(run - cut, run, (size_t)(index + SLOT * kept - run));
    *t = block_resize(*t, bytes, left);
    set32(*t, left);
    set32(*t + 4, kept);
}

/* ---- listpacks ---- */

/* Copies the entry at p without its back length. A short one is copied with a fixed size of STRIDE bytes. */
static inline uint8_t *copy_entry(uint8_t *to, const uint8_t *p, const uint8_t *end)
{
    size_t n = lp_size(p);
    if (n <= STRIDE && end - p >= STRIDE)
        memcpy(to, p, STRIDE);
    else
        memcpy(to, p, n);
    return to + n;
}

/* Writes the triples after the header of `t` and their slots to `index`. Returns their end, or NULL. */
static __attribute__((flatten)) uint8_t *copy_triples(uint8_t *t, uint8_t *index, struct lp_seen *fields,
                                                      bool with_times)
{
    const uint8_t *end = lp_end(fields->lp);
    uint8_t *to = t + TRIPLES_HEADER;
    for (const uint8_t *p = lp_begin(fields->lp); p < end; index += SLOT) {
        char text[ELEMENT_SCRATCH];
        struct element field;
        lp_get(p, &field);
        uint64_t hash = hash_bytes(element_text(&field, text));
        const uint8_t *value = lp_skip(p), *next = lp_skip(value);
        int64_t at = with_times ? -1 : 0;
        if (with_times && lp_is_int(next))
            next += lp_read_int(next, &at);
        if (at < 0 || at > HASH_TIME_MAX || !lp_seen_add(fields, p, hash))
            return NULL;
        set32(index, slot_of(hash, (size_t)(to - t)));
        to = copy_entry(copy_entry(write_time(to, at ? at : HASH_NO_TIME), p, end), value, end);
        p = next;
    }
    return to;
}

uint8_t *triples_from_listpack(const uint8_t *lp, bool with_times)
{
    size_t n = lp_count(lp) / (with_times ? 3 : 2), index_bytes = SLOT * n;
    size_t most = TRIPLES_HEADER + lp_bytes(lp) + n * TRIPLE_TIME_SIZE + index_bytes;
    if (most >= BYTES_MAX)
        return NULL;
    uint8_t *draft = block_new(most), *index = draft + most - index_bytes, *t = NULL;
    struct lp_seen fields = lp_seen_begin(lp, n);
    const uint8_t *end = copy_triples(draft, index, &fields, with_times);
    lp_seen_end(&fields);
    if (end) {
        size_t used = (size_t)(end - draft);
        t = memcpy(block_new(used + index_bytes), draft, used);
        memcpy(t + used, index, index_bytes);
        set32(t, used + index_bytes);
        set32(t + 4, n);
    }
    block_free(draft, most);
    return t;
}

/* Returns the triples by expiry, which puts HASH_NO_TIME last. `all` has room for twice their number. */
static const struct sort_keyed *by_time(const uint8_t *t, struct sort_keyed *all)
{
    bool sorted = true;
    for (uint32_t i = 0; i < triples_count(t); i++) {
        uint8_t *p = triples_at(t, i);
        all[i] = (struct sort_keyed){ (uint64_t)triple_time(p), p };
        sorted &= i == 0 || all[i - 1].key <= all[i].key;
    }
    return sorted ? all : sort_keyed(all, triples_count(t), NULL, NULL);
}

enum { BLOCK = 32 };

/* Copies the entry at *from, adds its back length, and moves *from past it. It may write up to BLOCK extra bytes. */
static inline uint8_t *copy_with_back(uint8_t *to, const uint8_t **from, const uint8_t *end)
{
    const uint8_t *entry = *from;
    size_t n = lp_size(entry);
    *from += n;
    if (__builtin_expect(n <= BLOCK && end - entry >= BLOCK, 1)) {
        memcpy(to, entry, BLOCK);
        to[n] = (uint8_t)n;
        return to + n + 1;
    }
    memcpy(to, entry, n);
    lp_write_back(to + n, n, lp_back_size(n));
    return to + n + lp_back_size(n);
}

uint8_t *triples_to_listpack(const uint8_t *t)
{
    uint32_t n = triples_count(t);
    struct sort_keyed *all = mem_alloc((2 * (size_t)n + 1) * sizeof *all);
    const struct sort_keyed *v = by_time(t, all);
    uint8_t *lp = lp_new(), *to = lp_append_begin(&lp, lp_bytes(t) + (size_t)n * LP_OVERHEAD_MAX + BLOCK);
    const uint8_t *end = t + lp_bytes(t);
    for (uint32_t i = 0; i < n; i++) {
        msec_t at = triple_time(v[i].item);
        const uint8_t *from = triple_field(v[i].item);
        to = copy_with_back(to, &from, end);
        to = copy_with_back(to, &from, end);
        to += lp_write_int(to, at == HASH_NO_TIME ? 0 : at);
    }
    lp_append_end(&lp, to, 3 * n);
    mem_free(all);
    return lp;
}

bool triples_have_edge(const uint8_t *t)
{
    for (uint32_t i = 0; lp_bytes(t) > LP_EDGE && i < triples_count(t); i++) {
        const uint8_t *p = triples_at(t, i);
        if (lp_is_edge(lp_size(triple_field(p))) || lp_is_edge(lp_size(triple_value(p))))
            return true;
    }
    return false;
}
