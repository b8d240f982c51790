/* Reads and writes RESP values in memory, for notes and for the replies of other nodes. */
#pragma once

#include "common/buf.h"
#include "common/resp/read.h"

/* Consumes one token. At the end or at invalid input, the token is zeroed and the input becomes empty. */
static inline struct resp_token token_take(struct bytes *in)
{
    struct resp_token t = { 0 };
    if (in->n == 0 || resp_read_own(*in, &t) != RESP_READ_TOKEN) {
        in->n = 0;
        return (struct resp_token){ .text = BYTES("") };
    }
    *in = bytes_of(in->p + t.used, in->n - t.used);
    return t;
}

static inline struct resp_token token_peek(struct bytes in)
{
    return token_take(&in);
}

/* Consumes one value, including the elements of an aggregate, and returns its encoding. */
static inline struct bytes token_take_value(struct bytes *in)
{
    const char *start = in->p;
    for (uint64_t left = 1; left && in->n; left--) {
        struct resp_token t = token_take(in);
        if (t.kind && strchr("*%~>", t.kind) && t.n > 0)
            left += (uint64_t)t.n;
    }
    return bytes_of(start, (size_t)(in->p - start));
}

static inline bool token_is_error(struct bytes in)
{
    return in.n && in.p[0] == '-';
}

/* Appends an integer or the header of an aggregate. */
static inline void token_put(struct buf *out, char kind, int64_t n)
{
    (void)buf_printf(out, "%c%lld\r\n", kind, (long long)n);
}

static inline void token_put_bulk(struct buf *out, struct bytes text)
{
    token_put(out, '$', (int64_t)text.n);
    (void)buf_append(out, text);
    (void)buf_append_str(out, "\r\n");
}
