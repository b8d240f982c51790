/* See codec.h. */
#include "server/gateway/program/codec.h"

#include "common/sizes.h"

enum { DIGIT_BITS = 7, MORE = 1 << DIGIT_BITS };

void encode_number(struct buf *out, uint64_t v)
{
    uint8_t digits[ENCODED_NUMBER_MAX];
    size_t n = 0;
    for (; v >= MORE; v >>= DIGIT_BITS)
        digits[n++] = (uint8_t)(v | MORE);
    digits[n++] = (uint8_t)v;
    (void)buf_append(out, bytes_of(digits, n));
}

void encode_string(struct buf *out, struct bytes s)
{
    encode_number(out, s.n);
    (void)buf_append(out, s);
}

void encode_strings(struct buf *out, int n, const struct bytes *strings)
{
    encode_number(out, (uint64_t)n);
    for (int i = 0; i < n; i++)
        encode_string(out, strings[i]);
}

void decode_fail(struct decoder *d)
{
    *d = (struct decoder){ BYTES(""), true };
}

uint64_t decode_number(struct decoder *d, uint64_t max)
{
    uint64_t v = 0;
    for (size_t i = 0; i < d->rest.n && i < ENCODED_NUMBER_MAX; i++) {
        uint8_t digit = (uint8_t)d->rest.p[i];
        v |= (uint64_t)(digit % MORE) << (i * DIGIT_BITS);
        if (digit < MORE && v <= max) {
            d->rest = bytes_of(d->rest.p + i + 1, d->rest.n - i - 1);
            return v;
        }
    }
    decode_fail(d);
    return 0;
}

struct bytes decode_string(struct decoder *d)
{
    size_t n = decode_number(d, SIZE_MAX);
    if (n > d->rest.n) {
        decode_fail(d);
        return BYTES("");
    }
    d->rest = bytes_of(d->rest.p + n, d->rest.n - n);
    return bytes_of(d->rest.p - n, n);
}

struct bytes *decode_strings(struct decoder *d, struct arena *arena, int *ret_n)
{
    size_t n = decode_number(d, least(d->rest.n, INT32_MAX));
    struct bytes *strings = arena_array(arena, n, sizeof(*strings));
    for (size_t i = 0; i < n; i++)
        strings[i] = decode_string(d);
    *ret_n = (int)n;
    return strings;
}
