/* See list.h and list_inner.h: the list as a ring of chunks, its ends, its encoding. list_edit.c
 * changes it inside, list_read.c reads it. A listpack is worked on as a list of one chunk that may
 * neither split nor go (`fixed`), so that every verb is written once. */
#include "server/types/list.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/sha.h"
#include "common/memory/slab.h"
#include "common/work.h"
#include "server/types/list_inner.h"
#include "server/types/relocate.h"

enum { RING_MIN = 4, ESTIMATED_OVERHEAD = 8 };

/* ---- limits: list-max-listpack-size ---- */

bool fill_takes(const struct fill *f, const struct chunk *c, size_t n)
{
    return !chunk_is_plain(c) && !fill_is_large(f, n) &&
           fill_fits(f, chunk_bytes(c) + n + ESTIMATED_OVERHEAD, c->n + (uint64_t)1);
}

/* ---- chunks ---- */

static struct blob *blob_for(struct bytes s, struct blob *shared)
{
    if (shared)
        return blob_ref(shared);
    struct blob *b = blob_new(s.n, s.n);
    memcpy(b->data, s.p, s.n);
    return b;
}

struct chunk chunk_new(const struct fill *f, struct bytes s, struct blob *shared)
{
    if (fill_is_large(f, s.n))
        return (struct chunk){ blob_for(s, shared), 1, CHUNK_PLAIN };
    uint8_t *lp = lp_new();
    lp_append(&lp, s);
    return (struct chunk){ lp, 1, CHUNK_BLOCK };
}

static void ring_resize(struct list *l, uint32_t size)
{
    struct chunk *ring = mem_alloc(size * sizeof *ring);
    for (uint32_t i = 0; i < l->chunks; i++)
        ring[i] = *list_at(l, i);
    mem_free(l->ring);
    l->ring = ring;
    l->mask = size - 1;
    l->head = 0;
}

/* Puts a chunk in front of chunk i. The shorter side of the ring makes room. */
void list_insert_chunk(struct list *l, uint32_t i, struct chunk c)
{
    ASSERT(!l->fixed && i <= l->chunks);
    if (l->chunks > l->mask) {
        ASSERT(l->mask < UINT32_MAX / 2);
        ring_resize(l, 2 * (l->mask + 1));
    }
    l->chunks++;
    if (i < l->chunks / 2) {
        l->head = (l->head - 1) & l->mask;
        for (uint32_t k = 0; k < i; k++)
            *list_at(l, k) = *list_at(l, k + 1);
    } else {
        for (uint32_t k = l->chunks - 1; k > i; k--)
            *list_at(l, k) = *list_at(l, k - 1);
    }
    *list_at(l, i) = c;
}

void list_close_gap(struct list *l, uint32_t i, uint32_t n)
{
    if (n == 0)
        return;
    l->chunks -= n;
    if (i < l->chunks / 2) {
        work_count(i);
        for (uint32_t k = i; k > 0; k--)
            *list_at(l, k - 1 + n) = *list_at(l, k - 1);
        l->head = (l->head + n) & l->mask;
    } else {
        work_count(l->chunks - i);
        for (uint32_t k = i; k < l->chunks; k++)
            *list_at(l, k) = *list_at(l, k + n);
    }
    while (l->mask >= 8 * RING_MIN && l->chunks < (l->mask + 1) / 8)
        ring_resize(l, (l->mask + 1) / 2);
}

void list_drop_chunk(struct list *l, uint32_t i)
{
    chunk_free(list_at(l, i));
    list_close_gap(l, i, 1);
}

/* ---- forms by place ---- */

void list_settle(struct list *l, uint32_t i)
{
    if (l->depth == 0)
        return;
    if (i >= l->depth && l->chunks - 1 - i >= l->depth)
        chunk_compress(list_at(l, i));
    else
        chunk_decompress(list_at(l, i));
}

static void settle_from(struct list *l, enum list_end end, uint32_t inside)
{
    if (inside < l->chunks)
        list_settle(l, end == LIST_HEAD ? inside : l->chunks - 1 - inside);
}

static bool compressed_at(const struct list *l, enum list_end end, uint32_t inside)
{
    return chunk_is_compressed(list_at(l, end == LIST_HEAD ? inside : l->chunks - 1 - inside));
}

void list_settle_end(struct list *l, enum list_end end)
{
    if (l->depth == 0)
        return;
    settle_from(l, end, 0);
    settle_from(l, end, l->depth);
    uint32_t inside = l->depth < l->chunks ? l->depth : l->chunks;
    while (inside-- > 0 && compressed_at(l, end, inside))
        settle_from(l, end, inside);
}

/* ---- a listpack as a list of one chunk ---- */

struct list *list_open(struct value_ref ref, const struct types_limits *limits, struct opened *o)
{
    if (ref.enc == ENC_QUICKLIST)
        return ref.object;
    o->chunk = (struct chunk){ ref.object, lp_count(ref.object), CHUNK_BLOCK };
    o->one = (struct list){ .ring = &o->chunk,
                            .chunks = 1,
                            .count = o->chunk.n,
                            .fixed = true,
                            .fill = limits ? limits->list_max_listpack_size : 0 };
    return &o->one;
}

void list_close(struct value_ref *ref, const struct opened *o)
{
    if (ref->enc == ENC_LISTPACK)
        ref->object = o->chunk.data;
}

/* ---- the whole ---- */

static struct list *chunks_new(uint32_t expected)
{
    uint32_t size = RING_MIN;
    while (size < expected)
        size *= 2;
    struct list *l = slab_alloc(sizeof *l);
    *l = (struct list){ .ring = mem_alloc(size * sizeof(struct chunk)), .mask = size - 1 };
    return l;
}

struct value_ref list_new(void)
{
    return (struct value_ref){ lp_new(), ENC_LISTPACK };
}

static int object_free_some(void *object, enum value_encoding enc, unsigned effort)
{
    if (enc == ENC_LISTPACK) {
        lp_free(object);
        return true;
    }
    struct list *l = object;
    for (uint64_t done = 0; l->chunks > 0 && done <= effort;) {
        struct chunk *c = list_at(l, --l->chunks);
        done += 1 + c->n / 8; /* elements of a listpack go together */
        chunk_free(c);
    }
    if (l->chunks > 0)
        return false;
    mem_free(l->ring);
    slab_free(l, sizeof *l);
    return true;
}

static void object_free(void *object, enum value_encoding enc)
{
    while (object && !object_free_some(object, enc, UINT32_MAX))
        ;
}

static void *object_copy(const void *object, enum value_encoding enc)
{
    if (enc == ENC_LISTPACK)
        return lp_copy(object);
    const struct list *from = object;
    struct list *to = chunks_new(from->chunks);
    for (uint32_t i = 0; i < from->chunks; i++)
        *list_at(to, i) = chunk_copy(list_at(from, i));
    to->chunks = from->chunks;
    to->count = from->count;
    to->fill = from->fill;
    to->depth = from->depth;
    return to;
}

static uint64_t object_elements(const void *object, enum value_encoding enc)
{
    return enc == ENC_LISTPACK ? lp_count(object) : ((const struct list *)object)->count;
}

static uint64_t object_blocks(const void *object)
{
    return ((const struct list *)object)->chunks;
}

struct memory {
    uint64_t bytes, elements;
};

static struct memory chunks_memory(const struct list *l, uint32_t from, uint32_t to,
                                   uint64_t samples)
{
    struct memory m = { 0 };
    for (uint32_t i = from; i < to && (samples == 0 || m.elements < samples); i++) {
        m.bytes += chunk_memory(list_at(l, i));
        m.elements += list_at(l, i)->n;
    }
    return m;
}

/* Chunks near the ends may be partly filled or uncompressed: they are counted, and from the middle
 * on some of the others, for all of these. */
static uint64_t estimate_memory(const struct list *l, uint64_t samples)
{
    enum { END_CHUNKS = 2 };
    uint32_t n = l->chunks;
    if (samples == 0 || n <= 2 * END_CHUNKS)
        return chunks_memory(l, 0, n, 0).bytes;
    struct memory head = chunks_memory(l, 0, END_CHUNKS, 0);
    struct memory tail = chunks_memory(l, n - END_CHUNKS, n, 0);
    struct memory some = chunks_memory(l, n / 2, n - END_CHUNKS, samples);
    uint64_t others = l->count - head.elements - tail.elements;
    return head.bytes + tail.bytes +
           (uint64_t)((double)some.bytes * (double)others / (double)some.elements);
}

static uint64_t object_memory(const void *object, enum value_encoding enc, uint64_t samples)
{
    if (enc == ENC_LISTPACK)
        return lp_memory(object);
    const struct list *l = object;
    return slab_good_size(sizeof *l) + mem_good_size((l->mask + (size_t)1) * sizeof(struct chunk)) +
           estimate_memory(l, samples);
}

static void object_digest(const void *object, enum value_encoding enc, unsigned char bits[SHA1_BYTES])
{
    struct list_walk w;
    struct element e;
    list_walk_begin(&w, (struct value_ref){ (void *)object, enc }, 0, false);
    while (list_walk_next(&w, &e)) {
        char scratch[ELEMENT_SCRATCH];
        digest_mix(bits, element_text(&e, scratch));
    }
}

const struct value_ops list_value_ops = { VALUE_OPS_HERE, .blocks = object_blocks, .relocate = list_relocate };

void list_free(struct value_ref list)
{
    object_free(list.object, list.enc);
}

uint64_t list_count(struct value_ref list)
{
    return object_elements(list.object, list.enc);
}

/* ---- the encoding ---- */

static void become_chunks(struct value_ref *list, const struct types_limits *limits)
{
    struct list *l = chunks_new(0);
    uint32_t n = lp_count(list->object);
    l->fill = limits->list_max_listpack_size;
    l->depth = (uint32_t)limits->list_compress_depth;
    if (n > 0) {
        list_insert_chunk(l, 0, (struct chunk){ list->object, n, CHUNK_BLOCK });
        l->count = n;
    } else {
        lp_free(list->object);
    }
    *list = (struct value_ref){ l, ENC_QUICKLIST };
}

static inline void expect(struct value_ref *list, const struct bytes *elements, size_t n,
                          const struct fill *f, const struct types_limits *limits)
{
    const uint8_t *lp = list->object;
    size_t bytes = lp_bytes(lp);
    for (size_t i = 0; i < n; i++) {
        if (__builtin_add_overflow(bytes, elements[i].n, &bytes))
            bytes = SIZE_MAX;
    }
    if (!fill_fits(f, bytes, lp_count(lp) + n))
        become_chunks(list, limits);
}

void list_expect(struct value_ref *list, const struct bytes *elements, size_t n,
                 const struct types_limits *limits)
{
    const struct fill f = list_fill(limits->list_max_listpack_size);
    if (list->enc == ENC_LISTPACK)
        expect(list, elements, n, &f, limits);
}

void list_expect_next(struct value_ref *list, size_t n, const struct types_limits *limits)
{
    if (list->enc != ENC_LISTPACK)
        return;
    const struct fill f = list_fill(limits->list_max_listpack_size);
    const struct chunk whole = { list->object, lp_count(list->object), CHUNK_BLOCK };
    if (!fill_takes(&f, &whole, n))
        become_chunks(list, limits);
}

void list_relax(struct value_ref *list, const struct types_limits *limits)
{
    if (list->enc != ENC_QUICKLIST)
        return;
    struct list *l = list->object;
    if (l->chunks != 1)
        return;
    struct chunk *c = list_at(l, 0);
    const struct fill f = list_fill(limits->list_max_listpack_size);
    if (chunk_is_plain(c) || c->n > f.count / 2 ||
        (f.count == UINT64_MAX && chunk_bytes(c) > f.bytes / 2))
        return;
    uint8_t *block = *chunk_lp(c);
    l->chunks = 0;
    list_free(*list);
    *list = (struct value_ref){ block, ENC_LISTPACK };
}

/* ---- places ---- */

/* The chunk that holds an element and where in it; the index is valid. */
uint32_t list_chunk_of(const struct list *l, uint64_t index, uint32_t *ret_within)
{
    uint32_t i;
    if (index <= l->count / 2) {
        for (i = 0; index >= list_at(l, i)->n; i++)
            index -= list_at(l, i)->n;
        *ret_within = (uint32_t)index;
        return i;
    }
    uint64_t from_end = l->count - index; /* 1: the last */
    for (i = l->chunks - 1; from_end > list_at(l, i)->n; i--)
        from_end -= list_at(l, i)->n;
    *ret_within = (uint32_t)(list_at(l, i)->n - from_end);
    return i;
}

bool list_index_of(uint64_t count, int64_t index, uint64_t *ret_index)
{
    if (index < 0)
        index += (int64_t)count;
    if (index < 0 || (uint64_t)index >= count)
        return false;
    *ret_index = (uint64_t)index;
    return true;
}

/* ---- the ends ---- */

static uint8_t *push_in_listpack(uint8_t *lp, enum list_end end, struct bytes s)
{
    lp_insert(&lp, end == LIST_HEAD ? lp_begin(lp) : lp_end(lp), s);
    return lp;
}

static uint8_t *drop_from_listpack(uint8_t *lp, enum list_end end)
{
    lp_delete(&lp, end == LIST_HEAD ? lp_begin(lp) : lp_last(lp), 1);
    return lp;
}

static inline void push_in_chunks(struct list *l, enum list_end end, struct bytes s,
                                  struct blob *shared)
{
    const struct fill f = list_fill(l->fill);
    struct chunk *c = list_at(l, end == LIST_HEAD ? 0 : l->chunks - 1);
    l->count++;
    if (l->chunks == 0 || !fill_takes(&f, c, s.n)) {
        list_insert_chunk(l, end == LIST_HEAD ? 0 : l->chunks, chunk_new(&f, s, shared));
        list_settle_end(l, end);
        return;
    }
    c->data = push_in_listpack(*chunk_lp(c), end, s);
    c->n++;
}

void list_push(struct value_ref *list, enum list_end end, struct bytes s, struct blob *shared,
               const struct types_limits *limits)
{
    if (list->enc == ENC_LISTPACK)
        list->object = push_in_listpack(list->object, end, s);
    else
        push_in_chunks(list->object, end, s, shared);
}

void list_extend(struct value_ref *list, enum list_end end, const struct bytes *elements,
                 struct blob *const *shared, size_t n, const struct types_limits *limits)
{
    list_expect(list, elements, n, limits);
    for (size_t i = 0; i < n; i++)
        list_push(list, end, elements[i], shared ? shared[i] : NULL, limits);
}

/* ---- deleting ---- */

void list_delete_within(struct list *l, uint32_t i, uint32_t within, uint32_t n)
{
    struct chunk *c = list_at(l, i);
    c->n -= n;
    l->count -= n;
    if (chunk_is_plain(c) || n == 0)
        return;
    uint8_t **lp = chunk_lp(c);
    lp_delete(lp, lp_seek(*lp, within), n);
}

/* Whole chunks go, parts of the first and the last: at most two chunks are left that lost some. Whole chunks move
 * to `cut`, unless that is NULL. */
static void delete_from_chunk(struct list *l, uint32_t i, uint32_t within, uint64_t n, struct list *cut)
{
    uint32_t first = i, gap = i, dropped = 0;
    while (n > 0) {
        uint32_t there = list_at(l, i)->n - within, part = n < there ? (uint32_t)n : there;
        n -= part;
        if (part == list_at(l, i)->n && !l->fixed) {
            l->count -= part;
            if (cut) {
                list_insert_chunk(cut, cut->chunks, *list_at(l, i));
                cut->count += part;
            } else {
                chunk_free(list_at(l, i));
            }
            gap = dropped++ ? gap : i;
        } else {
            list_delete_within(l, i, within, part);
        }
        i++;
        within = 0;
    }
    list_close_gap(l, gap, dropped);
    for (uint32_t k = first; k < i - dropped; k++)
        list_settle(l, k);
    if (dropped) {
        list_settle_end(l, LIST_HEAD);
        list_settle_end(l, LIST_TAIL);
    }
}

void list_delete(struct value_ref *list, uint64_t from, uint64_t n)
{
    struct opened o;
    struct list *l = list_open(*list, NULL, &o);
    ASSERT(from <= l->count && n <= l->count - from);
    if (n == 0)
        return;
    uint32_t within, i = list_chunk_of(l, from, &within);
    delete_from_chunk(l, i, within, n, NULL);
    list_close(list, &o);
}

struct value_ref list_cut(struct value_ref *list, uint64_t from, uint64_t n)
{
    if (list->enc == ENC_LISTPACK || n < CUT_MIN) {
        list_delete(list, from, n);
        return CUT_NOTHING;
    }
    struct list *l = list->object;
    ASSERT(from <= l->count && n <= l->count - from);
    uint32_t within, within_last, first = list_chunk_of(l, from, &within);
    uint32_t chunks = list_chunk_of(l, from + n - 1, &within_last) - first + 1;
    struct list *cut = chunks >= CUT_MIN ? chunks_new(chunks) : NULL;
    delete_from_chunk(l, first, within, n, cut);
    return (struct value_ref){ cut, ENC_QUICKLIST };
}

void list_drop(struct value_ref *list, enum list_end end)
{
    if (list->enc == ENC_LISTPACK) {
        list->object = drop_from_listpack(list->object, end);
        return;
    }
    struct list *l = list->object;
    struct chunk *c = list_at(l, end == LIST_HEAD ? 0 : l->chunks - 1);
    if (c->n > 1 && c->form == CHUNK_BLOCK) {
        c->data = drop_from_listpack(c->data, end);
        c->n--;
        l->count--;
        return;
    }
    list_delete(list, end == LIST_HEAD ? 0 : l->count - 1, 1);
}

/* ---- saving and loading ---- */

uint32_t list_chunks(struct value_ref list)
{
    return list.enc == ENC_LISTPACK ? 1 : ((const struct list *)list.object)->chunks;
}

size_t list_chunk_bytes(struct value_ref list, uint32_t i)
{
    return list.enc == ENC_LISTPACK ? lp_bytes(list.object) : chunk_bytes(list_at(list.object, i));
}

struct bytes list_chunk(struct value_ref list, uint32_t i, bool *ret_plain)
{
    struct chunk only = { list.object, 1, CHUNK_BLOCK };
    ASSERT(i < list_chunks(list));
    const struct chunk *c = list.enc == ENC_LISTPACK ? &only : list_at(list.object, i);
    *ret_plain = chunk_is_plain(c);
    return *ret_plain ? chunk_text(c) : bytes_of(chunk_view(c), chunk_bytes(c));
}

bool list_chunk_lzf(struct value_ref list, uint32_t i, struct bytes *ret_lzf, bool *ret_plain)
{
    if (list.enc == ENC_LISTPACK || !chunk_is_compressed(list_at(list.object, i)))
        return false;
    const struct chunk *c = list_at(list.object, i);
    const struct compressed *z = c->data;
    *ret_lzf = bytes_of(z->data, z->bytes);
    *ret_plain = chunk_is_plain(c);
    return true;
}

bool list_chunk_has_edge(struct value_ref list, uint32_t i)
{
    if (list.enc == ENC_LISTPACK)
        return lp_has_edge(list.object);
    const struct chunk *c = list_at(list.object, i);
    if (c->form == CHUNK_LZF)
        return ((const struct compressed *)c->data)->has_edge;
    return c->form == CHUNK_BLOCK && lp_has_edge(c->data);
}

bool list_load_listpack(struct value_ref *list, struct bytes b, const struct types_limits *limits)
{
    struct lp_facts facts;
    if (!lp_validate(b, &facts) || facts.count == 0)
        return false;
    const struct fill f = list_fill(limits->list_max_listpack_size);
    uint8_t *lp = lp_from_bytes(b, &facts);
    if (list->enc == ENC_LISTPACK && lp_is_empty(list->object) &&
        fill_fits(&f, lp_bytes(lp), facts.count)) {
        lp_free(list->object);
        list->object = lp;
        return true;
    }
    if (list->enc == ENC_LISTPACK)
        become_chunks(list, limits);
    struct list *l = list->object;
    list_insert_chunk(l, l->chunks, (struct chunk){ lp, facts.count, CHUNK_BLOCK });
    l->count += facts.count;
    list_settle_end(l, LIST_TAIL);
    return true;
}

struct list_facts list_facts(struct value_ref list)
{
    const struct list *l = list.object;
    struct list_facts facts = { .chunks = l->chunks, .fill = l->fill, .depth = l->depth };
    for (uint32_t i = 0; i < l->chunks; i++)
        facts.bytes += chunk_bytes(list_at(l, i));
    return facts;
}
