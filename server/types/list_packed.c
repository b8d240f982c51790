/* See list_packed.h. */
#include "server/types/list_packed.h"

#include "common/alloc.h"
#include "common/assert.h"
#include "common/copy.h"
#include "common/relocate.h"
#include "common/work.h"
#include "server/types/block.h"
#include "server/types/listpack_form.h"

enum { INT = 64, SHAPES_N = INT + 9, CODED_MAX = 16, STRING_MAX = 63 };
enum { BLOCK = 16 }; /* Short data is copied as one block of this size where the buffers have room. */

struct packed {
    uint32_t lp_bytes, data_bytes;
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

/* The elements of a listpack, separated into shapes and data. */
struct survey {
    uint8_t *shape_of, *data; /* Each has BLOCK spare bytes at its end. */
    size_t data_bytes;
    bool seen[SHAPES_N];
};

/* Takes the entries from p on that have the same head, which gives the size of their data. Returns the next entry. */
static inline const uint8_t *take_run(const uint8_t *p, const uint8_t *end, unsigned shape, uint8_t **shapes,
                                      uint8_t **to)
{
    const uint8_t head = *p;
    size_t n = shape_size(shape);
    do {
        if (n <= BLOCK && end - p >= BLOCK)
            memcpy(*to, p + 1, BLOCK);
        else
            copy_bytes((char *)*to, (const char *)p + 1, n);
        *(*shapes)++ = (uint8_t)shape;
        *to += n;
        p += n + 2;
    } while (*p == head);
    return p;
}

/* Returns false if an element is too long. */
static bool survey(const uint8_t *lp, struct survey *s)
{
    uint8_t *shapes = s->shape_of, *to = s->data;
    for (const uint8_t *p = lp_begin(lp), *end = lp_end(lp); p != end;) {
        unsigned head = *p, shape;
        if (head <= LP_INT_7_MAX || (head >= LP_INT_13 && head < LP_STRING_12)) {
            int64_t v;
            p += lp_read_int(p, &v);
            memcpy(to, &v, sizeof v);
            shape = INT + 1 + (v != (int8_t)v);
            *shapes++ = (uint8_t)shape;
            to += shape - INT;
        } else if (lp_entry_size[head]) { /* Wider integers are stored as they are in the listpack. */
            shape = head < LP_INT_13 ? head - LP_STRING_6 : INT + lp_entry_size[head] - 2u;
            p = take_run(p, end, shape, &shapes, &to);
        } else {
            return false;
        }
        s->seen[shape] = true;
    }
    s->data_bytes = (size_t)(to - s->data);
    memset(shapes, *s->shape_of, BLOCK); /* put_codes reads whole groups. */
    return true;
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

/* `bits` is k->bits as a constant, so each code width gets its own loop. */
static inline __attribute__((always_inline)) void put_codes(struct packed *k, const uint8_t *shape_of, unsigned bits)
{
    uint8_t code_of[SHAPES_N], *codes = (uint8_t *)codes_of(k);
    for (unsigned i = 0; i < k->shapes; i++)
        code_of[k->tail[i]] = (uint8_t)i;
    for (size_t i = 0, n = codes_bytes(k->n, bits); i < n; i++) {
        unsigned byte = 0;
        for (unsigned bit = 0; bit < 8; bit += bits)
            byte |= (unsigned)code_of[*shape_of++] << bit;
        codes[i] = (uint8_t)byte;
    }
}

static struct packed *packed_of(const uint8_t *lp, const struct survey *s)
{
    uint8_t shapes[SHAPES_N], n = 0;
    for (unsigned shape = 0; shape < SHAPES_N; shape++) {
        shapes[n] = (uint8_t)shape;
        n += s->seen[shape];
    }
    struct packed head = { .lp_bytes = (uint32_t)lp_bytes(lp),
                           .data_bytes = (uint32_t)s->data_bytes,
                           .n = (uint16_t)lp_count(lp),
                           .bits = (uint8_t)bits_for(n),
                           .shapes = n };
    size_t bytes = packed_bytes(&head);
    if (block_memory(bytes) >= block_memory(head.lp_bytes))
        return NULL;
    struct packed *k = block_new(bytes);
    *k = head;
    memcpy(k->tail, shapes, listed(k));
    if (k->bits == 1)
        put_codes(k, s->shape_of, 1);
    else if (k->bits == 2)
        put_codes(k, s->shape_of, 2);
    else if (k->bits == 4)
        put_codes(k, s->shape_of, 4);
    else if (k->bits == 8)
        memcpy(k->tail, s->shape_of, k->n);
    memcpy((uint8_t *)data_of(k), s->data, s->data_bytes);
    return k;
}

struct packed *packed_new(const uint8_t *lp)
{
    size_t n = lp_count(lp), bytes = lp_bytes(lp);
    if (n == 0 || n > UINT16_MAX || bytes > LP_EMPTY + n * (STRING_MAX + 2))
        return NULL;
    /* An element shrinks by at most two bytes. A chunk that cannot reach a smaller size class is offered again whenever
     * the end of the list moves near it, so it is rejected without a walk. */
    if (block_memory(sizeof(struct packed) + bytes - LP_EMPTY - 2 * n) >= block_memory(bytes))
        return NULL;
    work_count(n);
    uint8_t *scratch = mem_alloc(bytes + 2 * (size_t)BLOCK); /* A shape with its data is no larger than the entry. */
    struct survey s = { .shape_of = scratch, .data = scratch + n + BLOCK };
    struct packed *k = survey(lp, &s) ? packed_of(lp, &s) : NULL;
    mem_free(scratch);
    return k;
}

struct packed *packed_copy(const struct packed *k)
{
    return memcpy(block_new(packed_bytes(k)), k, packed_bytes(k));
}

void packed_free(struct packed *k)
{
    if (k)
        block_free(k, packed_bytes(k));
}

struct packed *packed_relocate(struct packed *k)
{
    return relocate_block(k, packed_bytes(k));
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
