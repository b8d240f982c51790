/* An entry of a listpack (see listpack.h) before it is written: encoded once, so that its size is
 * known when room is made for it. For listpack.c and for who keeps room around a listpack. */
#pragma once

#include "common/assert.h"
#include "common/num.h"
#include "server/types/listpack.h"

enum lp_head {
    LP_INT_7_MAX = 0x7F,
    LP_STRING_6 = 0x80,  /* 10xxxxxx */
    LP_INT_13 = 0xC0,    /* 110xxxxx */
    LP_STRING_12 = 0xE0, /* 1110xxxx */
    LP_STRING_32 = 0xF0,
    LP_INT_16,
    LP_INT_24,
    LP_INT_32,
    LP_INT_64,
};

#define LP_HEAD_MAX 9 /* bytes: LP_INT_64 */

/* Head, data, back length. */
struct lp_form {
    uint8_t head[LP_HEAD_MAX];
    uint8_t head_n, back_n;
    struct bytes data;
};

static inline void lp_form_int(struct lp_form *f, int64_t v)
{
    f->data = bytes_of(NULL, 0);
    f->back_n = 1;
    if (v >= 0 && v <= 127) {
        f->head[0] = (uint8_t)v;
        f->head_n = 1;
        return;
    }
    if (v >= -4096 && v <= 4095) {
        f->head[0] = (uint8_t)(LP_INT_13 | ((uint64_t)v >> 8 & 31));
        f->head[1] = (uint8_t)v;
        f->head_n = 2;
        return;
    }
    unsigned n = v == (int16_t)v ? 2 : v >= -(1 << 23) && v < 1 << 23 ? 3 : v == (int32_t)v ? 4 : 8;
    f->head[0] = (uint8_t)(n == 8 ? LP_INT_64 : LP_INT_16 + n - 2);
    memcpy(f->head + 1, &v, sizeof v);
    f->head_n = (uint8_t)(1 + n);
}

static inline bool lp_is_int(const uint8_t *p)
{
    return *p <= LP_INT_7_MAX || *p > LP_STRING_32 || (*p & 0xE0) == LP_INT_13;
}

enum { LP_GROUP = 4, LP_GROUP_BYTES = 2 * LP_GROUP };

/* Returns true if the LP_GROUP_BYTES bytes at p, which must be readable, are valid entries of 7-bit integers. */
static inline bool lp_is_small_group(const uint8_t *p)
{
    uint64_t w;
    memcpy(&w, p, sizeof w);
    return (w & 0xFF80FF80FF80FF80) == 0x0100010001000100;
}

/* Decodes an integer entry and returns its bytes, including the back length. Each width has its own branch with a
 * constant size, so the CPU can continue to the next entry before this one is loaded. */
static inline __attribute__((always_inline)) size_t lp_read_int(const uint8_t *p, int64_t *ret_v)
{
    int32_t v32;
    int16_t v16;
    if (*p <= LP_INT_7_MAX) {
        *ret_v = *p;
        return 2;
    }
    if (*p == LP_INT_64) {
        memcpy(ret_v, p + 1, sizeof *ret_v);
        return 10;
    }
    if (*p == LP_INT_32) {
        memcpy(&v32, p + 1, sizeof v32);
        *ret_v = v32;
        return 6;
    }
    if (*p == LP_INT_24) {
        memcpy(&v32, p, sizeof v32);
        *ret_v = v32 >> 8; /* removes the head */
        return 5;
    }
    if (*p == LP_INT_16) {
        memcpy(&v16, p + 1, sizeof v16);
        *ret_v = v16;
        return 4;
    }
    *ret_v = (int64_t)((uint64_t)(*p & 31) << 59 | (uint64_t)p[1] << 51) >> 51;
    return 3;
}

/* Writes the head, the low `n` bytes of the value, and the back length. */
static inline size_t lp_put_int(uint8_t *p, unsigned head, int64_t v, size_t n)
{
    p[0] = (uint8_t)head;
    memcpy(p + 1, &v, n);
    p[1 + n] = (uint8_t)(1 + n);
    return n + 2;
}

/* The inverse of lp_read_int, also with one branch for each width. */
static inline __attribute__((always_inline)) size_t lp_write_int(uint8_t *p, int64_t v)
{
    if (v >= 0 && v <= LP_INT_7_MAX)
        return lp_put_int(p, (unsigned)v, v, 0);
    if (v >= -4096 && v <= 4095)
        return lp_put_int(p, (unsigned)(LP_INT_13 | ((uint64_t)v >> 8 & 31)), v, 1);
    if (v == (int16_t)v)
        return lp_put_int(p, LP_INT_16, v, 2);
    if (v >= -(1 << 23) && v < 1 << 23)
        return lp_put_int(p, LP_INT_24, v, 3);
    return v == (int32_t)v ? lp_put_int(p, LP_INT_32, v, 4) : lp_put_int(p, LP_INT_64, v, 8);
}

/* True when the text is kept as a number. Most are told by their first byte. */
static inline bool lp_text_i64(struct bytes s, int64_t *ret_v)
{
    if (s.n == 0 || s.n > NUM_I64_MAX)
        return false;
    unsigned char c = (unsigned char)s.p[0];
    return (c == '-' || (c >= '0' && c <= '9')) && num_parse_i64(s, ret_v);
}

static inline void lp_form_string(struct lp_form *f, struct bytes s)
{
    ASSERT(s.n < LP_MAX);
    f->data = s;
    if (s.n <= 63) {
        f->head[0] = (uint8_t)(LP_STRING_6 | s.n);
        f->head_n = 1;
    } else if (s.n <= 4095) {
        f->head[0] = (uint8_t)(LP_STRING_12 | s.n >> 8);
        f->head[1] = (uint8_t)s.n;
        f->head_n = 2;
    } else {
        uint32_t n = (uint32_t)s.n;
        f->head[0] = LP_STRING_32;
        memcpy(f->head + 1, &n, sizeof n);
        f->head_n = 5;
    }
    f->back_n = (uint8_t)lp_back_size(f->head_n + s.n);
}

static inline void lp_form_of(struct lp_form *f, struct bytes s)
{
    int64_t v;
    if (lp_text_i64(s, &v))
        lp_form_int(f, v);
    else
        lp_form_string(f, s);
}

static inline size_t lp_form_bytes(const struct lp_form *f)
{
    return f->head_n + f->data.n + f->back_n;
}

static inline void lp_write_back(uint8_t *p, size_t size, unsigned n)
{
    for (unsigned i = n; i-- > 0; size >>= 7)
        p[i] = (uint8_t)(i ? (size & 127) | 128 : size);
}

/* Writes the entry, gives what follows it. */
static inline uint8_t *lp_form_write(uint8_t *p, const struct lp_form *f)
{
    *p = f->head[0];
    for (unsigned i = 1; i < f->head_n; i++)
        p[i] = f->head[i];
    p += f->head_n;
    if (f->data.n)
        memcpy(p, f->data.p, f->data.n);
    p += f->data.n;
    if (f->back_n == 1)
        *p = (uint8_t)(f->head_n + f->data.n);
    else
        lp_write_back(p, f->head_n + f->data.n, f->back_n);
    return p + f->back_n;
}

/* Replaces `cut` bytes at `at` with a gap of `add` bytes and returns the gap. The element count is not updated. */
uint8_t *lp_splice(uint8_t **lp, const uint8_t *at, size_t cut, size_t add);
/* As lp_insert. */
uint8_t *lp_insert_form(uint8_t **lp, uint8_t *at, const struct lp_form *);
/* Removes the entries in `n` bytes from `at` on, which are `count`. */
void lp_cut(uint8_t **lp, uint8_t *at, size_t n, uint32_t count);
