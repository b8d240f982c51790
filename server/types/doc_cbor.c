/* Converts the CBOR (RFC 8949) in which Redis 8.8 and later store documents. See docs/protocols/files.md.
 *
 * The conversion only produces JSON text. doc_parse then checks its strings and normalizes it. */
#include "server/types/doc.h"

#include <math.h>

#include "common/num.h"

enum major { UNSIGNED, NEGATIVE, BYTE_STRING, TEXT, ARRAY, MAP, TAG, SIMPLE };
enum element { INT, UINT, FLOAT, BFLOAT };

struct head {
    enum major major;
    unsigned size; /* bytes of the argument after the first byte */
    uint64_t argument;
};

struct converter {
    struct bytes rest;
    struct doc_text out;
};

static bool take(struct converter *c, uint64_t n, struct bytes *ret)
{
    if (n > c->rest.n)
        return false;
    *ret = bytes_of(c->rest.p, n);
    c->rest = bytes_of(c->rest.p + n, c->rest.n - n);
    return true;
}

/* Indefinite lengths are rejected. */
static bool take_head(struct converter *c, struct head *ret)
{
    enum { ONE_BYTE = 24, EIGHT_BYTES = 27 };
    struct bytes b;
    if (!take(c, 1, &b))
        return false;
    unsigned first = (unsigned char)b.p[0], low = first & 31;
    *ret = (struct head){ (enum major)(first >> 5), low < ONE_BYTE ? 0 : 1u << (low - ONE_BYTE), 0 };
    if (low > EIGHT_BYTES || !take(c, ret->size, &b))
        return false;
    ret->argument = ret->size ? 0 : low;
    for (size_t i = 0; i < b.n; i++)
        ret->argument = ret->argument << 8 | (unsigned char)b.p[i];
    return true;
}

static double half_of(uint64_t bits)
{
    int exponent = (int)(bits >> 10 & 31), fraction = (int)(bits & 1023);
    double v = exponent == 31 ? INFINITY : exponent ? ldexp(fraction + 1024, exponent - 25) : ldexp(fraction, -24);
    return bits >> 15 ? -v : v;
}

static bool put_number(struct converter *c, enum element kind, unsigned size, uint64_t bits)
{
    char text[NUM_I64_MAX];
    if (kind == UINT) {
        doc_put(&c->out, bytes_of(text, num_format_u64(text, bits)));
        return true;
    }
    if (kind == INT) {
        doc_put_i64(&c->out, (int64_t)(bits << (64 - 8 * size)) >> (64 - 8 * size));
        return true;
    }
    const union {
        uint32_t bits;
        float v;
    } narrow = { (uint32_t)(kind == BFLOAT ? bits << 16 : bits) };
    const union {
        uint64_t bits;
        double v;
    } wide = { bits };
    double v = kind == BFLOAT || size == 4 ? narrow.v : size == 2 ? half_of(bits) : wide.v;
    if (isfinite(v))
        doc_put_double(&c->out, v);
    return isfinite(v);
}

/* An array of numbers of one kind is a tag and a byte string of little-endian elements (RFC 8746). */
static bool convert_typed_array(struct converter *c, uint64_t tag)
{
    static const struct {
        uint32_t tag;
        uint8_t kind, size;
    } rows[] = { { 72, INT, 1 },   { 77, INT, 2 },   { 78, INT, 4 },   { 79, INT, 8 },
                 { 64, UINT, 1 },  { 69, UINT, 2 },  { 70, UINT, 4 },  { 71, UINT, 8 },
                 { 84, FLOAT, 2 }, { 85, FLOAT, 4 }, { 86, FLOAT, 8 }, { 65536, BFLOAT, 2 } };
    size_t row = 0, n = sizeof(rows) / sizeof(*rows);
    while (row < n && rows[row].tag != tag)
        row++;
    struct head head;
    struct bytes data;
    if (row == n || !take_head(c, &head) || head.major != BYTE_STRING || !take(c, head.argument, &data) ||
        data.n % rows[row].size)
        return false;
    doc_put_char(&c->out, '[');
    for (size_t at = 0; at < data.n; at += rows[row].size) {
        uint64_t bits = 0;
        memcpy(&bits, data.p + at, rows[row].size);
        doc_put(&c->out, bytes_of(",", at > 0));
        if (!put_number(c, (enum element)rows[row].kind, rows[row].size, bits))
            return false;
    }
    doc_put_char(&c->out, ']');
    return true;
}

static bool convert(struct converter *, unsigned depth);

static bool convert_container(struct converter *c, struct head head, unsigned depth)
{
    bool is_map = head.major == MAP;
    doc_put_char(&c->out, is_map ? '{' : '[');
    for (uint64_t i = 0; i < head.argument; i++) {
        doc_put(&c->out, bytes_of(",", i > 0));
        if (is_map && !convert(c, depth)) /* doc_parse rejects a name that is not a string. */
            return false;
        doc_put(&c->out, bytes_of(":", is_map));
        if (!convert(c, depth))
            return false;
    }
    doc_put_char(&c->out, is_map ? '}' : ']');
    return true;
}

static bool convert(struct converter *c, unsigned depth)
{
    enum { FALSE = 20, TRUE, NOTHING };
    struct head head;
    struct bytes text;
    if (!take_head(c, &head))
        return false;
    switch (head.major) {
    case UNSIGNED: return put_number(c, UINT, 8, head.argument);
    case NEGATIVE: return head.argument <= INT64_MAX && put_number(c, INT, 8, ~head.argument);
    case BYTE_STRING: return false;
    case TEXT:
        if (!take(c, head.argument, &text))
            return false;
        doc_put_string(&c->out, text);
        return true;
    case ARRAY:
    case MAP: return depth < DOC_DEPTH_MAX && convert_container(c, head, depth + 1);
    case TAG: return convert_typed_array(c, head.argument);
    case SIMPLE: break;
    }
    if (head.size >= 2)
        return put_number(c, FLOAT, head.size, head.argument);
    doc_put(&c->out, head.argument == FALSE ? BYTES("false") : head.argument == TRUE ? BYTES("true") : BYTES("null"));
    return head.size == 0 && head.argument >= FALSE && head.argument <= NOTHING;
}

const char *doc_from_cbor(struct bytes cbor, struct doc_text *out)
{
    struct converter c = { cbor, DOC_TEXT(out->buf.max) };
    const char *error = !convert(&c, 0) || c.rest.n ? "invalid CBOR" : c.out.failed ? doc_too_large : NULL;
    if (!error)
        error = doc_parse(buf_bytes(&c.out.buf), &(struct doc_parsing){ .depth_max = DOC_DEPTH_MAX }, out);
    buf_done(&c.out.buf);
    return error;
}
