/* See rdb_peek.h. */
#include "server/persist/rdb_peek.h"

#include "common/lzf.h"

const uint8_t *rdb_peek_integer(const uint8_t *p, const uint8_t *end, char *text, struct bytes *ret)
{
    int32_t v;
    if ((size_t)(end - p) <= sizeof v || *p < RDB_STR_INT8 || *p > RDB_STR_INT32)
        return NULL;
    memcpy(&v, p + 1, sizeof v);
    unsigned bytes = 1u << (*p - RDB_STR_INT8), unused_bits = 32 - (8 * bytes);
    *ret = bytes_of(text, num_format_i64(text, (int32_t)((uint32_t)v << unused_bits) >> unused_bits));
    return p + 1 + bytes;
}

/* Returns the start of the compressed bytes, if all of them are there. */
static const uint8_t *peek_sizes(const uint8_t *p, const uint8_t *end, size_t *ret_packed, size_t *ret_n)
{
    p = rdb_peek_length(p + 1, end, ret_packed);
    p = p ? rdb_peek_length(p, end, ret_n) : NULL;
    return p && *ret_packed <= (size_t)(end - p) ? p : NULL;
}

const uint8_t *rdb_peek_compressed(const uint8_t *p, const uint8_t *end, char *text, struct bytes *ret)
{
    size_t packed, n;
    p = peek_sizes(p, end, &packed, &n);
    if (!p || n == 0 || n >= RDB_PEEK_MAX || !lzf_decompress(bytes_of(p, packed), text, n))
        return NULL;
    *ret = bytes_of(text, n);
    return p + packed;
}

const uint8_t *rdb_peek_past(const uint8_t *p, const uint8_t *end)
{
    size_t stored = 0, n;
    if (p == end)
        return NULL;
    if (*p == RDB_STR_LZF) {
        p = peek_sizes(p, end, &stored, &n);
    } else if (*p >= RDB_STR_INT8 && *p <= RDB_STR_INT32) {
        stored = (size_t)1 << (*p - RDB_STR_INT8);
        p++;
    } else {
        p = rdb_peek_length(p, end, &stored);
    }
    return p && stored <= (size_t)(end - p) ? p + stored : NULL;
}
