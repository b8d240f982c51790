/* See list_packed.h. */
#include "server/types/list_packed.h"

#include "common/alloc.h"
#include "common/assert.h"
#include "common/copy.h"
#include "common/relocate.h"
#include "server/types/block.h"
#include "server/types/listpack_form.h"

enum { INT = 64, SHAPES_N = INT + 9, CODED_MAX = 16, STRING_MAX = 63 };

struct packed {
    uint32_t lp_bytes, data_bytes, refs;
    uint16_t n;
    uint8_t bits, shapes;
    uint8_t tail[]; /* shapes, codes, data */
};

/* ---- where things are ---- */

static size_t codes_bytes(uint32_t n, unsigned bits)
{
    return ((size_t)n * bits + 7) / 8;
}

static size_t listed(const struct packed *k)
{
    return k->bits == 8 ? 0 : k->shapes;
}

static size_t packed_bytes(const struct packed *k)
{
    return sizeof *k + listed(k) + codes_bytes(k->n, k->bits) + k->data_bytes;
}

static const uint8_t *codes_of(const struct packed *k)
{
    return k->tail + listed(k);
}

static const uint8_t *data_of(const struct packed *k)
{
    return codes_of(k) + codes_bytes(k->n, k->bits);
}

static inline unsigned shape_in(const uint8_t *shapes, const uint8_t *codes, unsigned bits, uint32_t i)
{
    if (bits == 0)
        return shapes[0];
    if (bits == 8)
        return codes[i];
    unsigned bit = i * bits;
    return shapes[codes[bit / 8] >> (bit & 7) & ((1u << bits) - 1)];
}

static inline unsigned shape_at(const struct packed *k, uint32_t i)
{
    return shape_in(k->tail, codes_of(k), k->bits, i);
}

/* Reads the word that ends with the integer of n bytes at p. The header guarantees that it is inside the block. */
static inline int64_t int_at(const uint8_t *p, unsigned n)
{
    STATIC_ASSERT(sizeof(struct packed) >= sizeof(int64_t), "room in front of the first element");
    int64_t v;
    memcpy(&v, p + n - sizeof v, sizeof v);
    return v >> (64 - 8 * n);
}

static inline unsigned shape_size(unsigned shape)
{
    return shape < INT ? shape : shape - INT;
}

/* ---- shapes ---- */

static unsigned int_size(int64_t v)
{
    if (v == (int8_t)v)
        return 1;
    if (v == (int16_t)v)
        return 2;
    if (v >= -(1 << 23) && v < 1 << 23)
        return 3;
    return v == (int32_t)v ? 4 : 8;
}

static unsigned shape_of(const struct element *e)
{
    if (e->s.p)
        return e->s.n > STRING_MAX ? SHAPES_N : (unsigned)e->s.n;
    return INT + int_size(e->i);
}

/* Returns the next entry. An integer's width is tested only once. */
static inline const uint8_t *take_element(const uint8_t *p, struct element *ret)
{
    if (!lp_is_int(p)) {
        lp_get(p, ret);
        return lp_skip(p);
    }
    *ret = (struct element){ 0 };
    return p + lp_read_int(p, &ret->i);
}

/* What the elements of a listpack are like. */
struct survey {
    uint32_t n;
    size_t data;
    unsigned shapes;
    uint8_t shape[SHAPES_N], code[SHAPES_N];
    bool seen[SHAPES_N];
};

/* False: one is too long. */
static bool survey(const uint8_t *lp, struct survey *s)
{
    *s = (struct survey){ 0 };
    for (const uint8_t *p = lp_begin(lp); !lp_is_end(p);) {
        struct element e;
        p = take_element(p, &e);
        unsigned shape = shape_of(&e);
        if (shape == SHAPES_N)
            return false;
        s->n++;
        s->data += shape_size(shape);
        if (!s->seen[shape]) {
            s->seen[shape] = true;
            s->code[shape] = (uint8_t)s->shapes;
            s->shape[s->shapes++] = (uint8_t)shape;
        }
    }
    return s->n > 0 && s->n <= UINT16_MAX;
}

static unsigned bits_for(unsigned shapes)
{
    return shapes == 1 ? 0 : shapes == 2 ? 1 : shapes <= 4 ? 2 : shapes <= CODED_MAX ? 4 : 8;
}

/* ---- packing ---- */

static inline uint8_t *put_data(uint8_t *to, const struct element *e, unsigned shape)
{
    int64_t v = e->i;
    unsigned n = shape_size(shape);
    if (e->s.p)
        copy_bytes((char *)to, e->s.p, n);
    else
        copy_bytes((char *)to, (const char *)&v, n < sizeof v ? n : sizeof v);
    return to + n;
}

struct packed *packed_new(const uint8_t *lp)
{
    struct survey s;
    if (!survey(lp, &s))
        return NULL;
    struct packed head = { .lp_bytes = (uint32_t)lp_bytes(lp),
                           .data_bytes = (uint32_t)s.data,
                           .refs = 1,
                           .n = (uint16_t)s.n,
                           .bits = (uint8_t)bits_for(s.shapes),
                           .shapes = (uint8_t)s.shapes };
    size_t bytes = packed_bytes(&head);
    if (block_memory(bytes) >= block_memory(head.lp_bytes))
        return NULL;
    struct packed *k = block_new(bytes);
    *k = head;
    memcpy(k->tail, s.shape, listed(k));
    uint8_t *codes = (uint8_t *)codes_of(k), *to = (uint8_t *)data_of(k);
    memset(codes, 0, codes_bytes(k->n, k->bits));
    uint32_t i = 0;
    for (const uint8_t *p = lp_begin(lp); !lp_is_end(p); i++) {
        struct element e;
        p = take_element(p, &e);
        unsigned shape = shape_of(&e), bit = i * head.bits;
        to = put_data(to, &e, shape);
        if (head.bits)
            codes[bit / 8] |= (uint8_t)((head.bits == 8 ? shape : s.code[shape]) << (bit & 7));
    }
    return k;
}

struct packed *packed_ref(struct packed *k)
{
    ASSERT(k->refs < UINT32_MAX);
    k->refs++;
    return k;
}

void packed_free(struct packed *k)
{
    if (k && --k->refs == 0)
        block_free(k, packed_bytes(k));
}

struct packed *packed_relocate(struct packed *k)
{
    return k->refs > 1 ? k : relocate_block(k, packed_bytes(k));
}

size_t packed_memory(const struct packed *k)
{
    return block_memory(packed_bytes(k));
}

static size_t lp_bytes_for(const struct packed *k, size_t class)
{
    enum { SPREAD = 64 }; /* of a class: how much sizes may differ from chunk to chunk */
    return k->lp_bytes * (class - class / SPREAD) / packed_bytes(k);
}

size_t packed_full(const struct packed *k, size_t most)
{
    size_t class = packed_memory(k);
    if (lp_bytes_for(k, class) > most)
        class = block_memory(class / 32 * 25); /* the next smaller one: classes are a fifth to an eighth apart */
    size_t full = lp_bytes_for(k, class);
    return full < most ? full : most;
}

size_t packed_lp_bytes(const struct packed *k)
{
    return k->lp_bytes;
}

/* Writes an integer that is stored in `n` bytes, and returns the end of its entry. Beyond 13 bits, a listpack uses the
 * same width. That case does not branch on the width, which is often unpredictable. */
static inline uint8_t *write_int_entry(uint8_t *to, const uint8_t *end, int64_t v, unsigned n)
{
    static const uint8_t heads[] = { [2] = LP_INT_16, [3] = LP_INT_24, [4] = LP_INT_32, [8] = LP_INT_64 };
    if ((v >= -4096 && v <= 4095) || end - to < LP_HEAD_MAX)
        return to + lp_write_int(to, v);
    to[0] = heads[n];
    memcpy(to + 1, &v, sizeof v);
    to[1 + n] = (uint8_t)(1 + n);
    return to + n + 2;
}

/* A short string is copied as one block of fixed size, because lengths are often unpredictable. */
static inline uint8_t *write_string_entry(uint8_t *to, const uint8_t *from, const uint8_t *data_end, unsigned n)
{
    enum { BLOCK = 16 };
    *to = (uint8_t)(LP_STRING_6 | n);
    if (n <= BLOCK && data_end - from >= BLOCK) /* The listpack has at least as many bytes left as the data. */
        memcpy(to + 1, from, BLOCK);
    else
        copy_bytes((char *)to + 1, (const char *)from, n);
    to[1 + n] = (uint8_t)(1 + n);
    return to + n + 2;
}

/* Writes all entries and returns their end. `bits` is k->bits as a constant, so each code width gets its own loop. */
static inline __attribute__((always_inline)) uint8_t *write_entries(const struct packed *k, unsigned bits, uint8_t *lp)
{
    const uint8_t *codes = codes_of(k), *from = data_of(k), *data_end = from + k->data_bytes, *end = lp + k->lp_bytes;
    uint8_t *to = lp + LP_HEADER;
    for (uint32_t i = 0, n = k->n; i < n; i++) {
        unsigned shape = shape_in(k->tail, codes, bits, i);
        if (shape < INT) {
            to = write_string_entry(to, from, data_end, shape);
            from += shape;
        } else {
            to = write_int_entry(to, end, int_at(from, shape - INT), shape - INT);
            from += shape - INT;
        }
    }
    return to;
}

void packed_write_lp(const struct packed *restrict k, uint8_t *restrict lp)
{
    memcpy(lp, &k->lp_bytes, sizeof k->lp_bytes);
    memcpy(lp + sizeof k->lp_bytes, &k->n, sizeof k->n);
    uint8_t *to = k->bits == 0   ? write_entries(k, 0, lp)
                  : k->bits == 1 ? write_entries(k, 1, lp)
                  : k->bits == 2 ? write_entries(k, 2, lp)
                  : k->bits == 4 ? write_entries(k, 4, lp)
                                 : write_entries(k, 8, lp);
    *to = LP_END;
    ASSERT((size_t)(to - lp) + 1 == k->lp_bytes);
}

/* ---- places ---- */

struct packed_at packed_seek(const struct packed *k, uint32_t i)
{
    ASSERT(i <= k->n);
    struct packed_at at = { i, data_of(k) };
    if (k->bits == 0) {
        at.p += (size_t)i * shape_size(k->tail[0]);
    } else if (i <= k->n / 2u) {
        for (uint32_t j = 0; j < i; j++)
            at.p += shape_size(shape_at(k, j));
    } else {
        at.p += k->data_bytes;
        for (uint32_t j = i; j < k->n; j++)
            at.p -= shape_size(shape_at(k, j));
    }
    return at;
}

void packed_get(const struct packed *k, struct packed_at at, struct element *ret)
{
    unsigned shape = shape_at(k, at.i);
    *ret = (struct element){ 0 };
    if (shape < INT)
        ret->s = bytes_of(at.p, shape);
    else
        ret->i = int_at(at.p, shape - INT);
}

void packed_next(const struct packed *k, struct packed_at *at)
{
    at->p += shape_size(shape_at(k, at->i++));
}

void packed_prev(const struct packed *k, struct packed_at *at)
{
    at->p -= shape_size(shape_at(k, --at->i));
}

uint32_t packed_find(const struct packed *k, struct bytes s)
{
    struct element e = { .s = s };
    if (num_parse_i64(s, &e.i))
        e.s = bytes_of(NULL, 0);
    unsigned sought = shape_of(&e), n = shape_size(sought);
    if (sought == SHAPES_N)
        return k->n;
    const uint8_t *data = e.s.p ? (const void *)s.p : (const void *)&e.i, *p = data_of(k);
    for (uint32_t i = 0; i < k->n; i++) {
        unsigned shape = shape_at(k, i);
        if (shape == sought && (n == 0 || (p[n - 1] == data[n - 1] && p[0] == data[0] && memcmp(p, data, n) == 0)))
            return i;
        p += shape_size(shape);
    }
    return k->n;
}

/* Integers of one shape may differ in the bytes they take in a listpack. */
static uint32_t int_entry_bytes(int64_t v)
{
    uint8_t entry[LP_OVERHEAD_MAX];
    return (uint32_t)lp_encode_i64(entry, v);
}

bool packed_set(struct packed *k, struct packed_at at, struct bytes s)
{
    if (k->refs > 1)
        return false;
    struct element old, e = { .s = s };
    bool integer = num_parse_i64(s, &e.i);
    if (integer)
        e.s = bytes_of(NULL, 0);
    packed_get(k, at, &old);
    if (integer != !old.s.p || shape_of(&e) != shape_of(&old))
        return false;
    if (integer)
        k->lp_bytes += int_entry_bytes(e.i) - int_entry_bytes(old.i);
    put_data((uint8_t *)at.p, &e, shape_of(&e));
    return true;
}
