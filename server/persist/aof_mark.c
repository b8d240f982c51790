/* See aof_mark.h. */
#include "server/persist/aof_mark.h"

#include <limits.h>
#include <string.h>

#include "common/num.h"
#include "common/text.h"

#define PAST "ouro-past:"
#define AT   "ouro-at:"
#define PING "*2\r\n$4\r\nPING\r\n$"

enum { CHECK_BYTES = 4, CHECK_DIGITS = 2 * CHECK_BYTES };

static bool take_prefix(struct bytes text, struct bytes prefix, struct bytes *ret_rest)
{
    if (text.n < prefix.n || memcmp(text.p, prefix.p, prefix.n) != 0)
        return false;
    *ret_rest = bytes_of(text.p + prefix.n, text.n - prefix.n);
    return true;
}

enum aof_mark_kind aof_mark_kind(int argc, const struct bytes *argv, struct bytes *ret_text)
{
    if (argc != 2 || !bytes_eq(argv[0], BYTES("PING")))
        return AOF_MARK_NONE;
    if (take_prefix(argv[1], BYTES(AT), ret_text))
        return AOF_MARK_AT;
    return take_prefix(argv[1], BYTES(PAST), ret_text) ? AOF_MARK_PAST : AOF_MARK_NONE;
}

static struct bytes take_field(struct bytes *rest)
{
    const char *colon = rest->n ? memchr(rest->p, ':', rest->n) : NULL;
    struct bytes field = bytes_of(rest->p, colon ? (size_t)(colon - rest->p) : rest->n);
    *rest = colon ? bytes_of(colon + 1, rest->n - field.n - 1) : BYTES("");
    return field;
}

bool aof_mark_parse(struct bytes text, struct aof_mark *ret)
{
    int64_t offset, db, tail_from;
    unsigned char raw[CHECK_BYTES];
    if (!num_parse_i64(take_field(&text), &offset) || offset < 0 || !num_parse_i64(take_field(&text), &db) || db < 0 ||
        db > INT_MAX || !text_unhex(raw, sizeof(raw), take_field(&text)))
        return false;
    *ret = (struct aof_mark){ .offset = offset, .db = (int)db, .tail_from = -1 };
    for (int i = 0; i < CHECK_BYTES; i++)
        ret->check = ret->check << 8 | raw[i];
    if (num_parse_i64(take_field(&text), &tail_from) && tail_from >= 0)
        ret->tail_from = tail_from;
    return true;
}

/* This runs once per event loop iteration, so it avoids printf. */
void aof_mark_put(struct buf *b, const struct aof_mark *m)
{
    char text[sizeof(PING "00\r\n" AT ":::\r\n") + CHECK_DIGITS + (size_t)3 * NUM_I64_MAX];
    char *argument = mempcpy(text, PING "00\r\n", sizeof(PING "00\r\n") - 1);
    char *p = mempcpy(argument, AT, sizeof(AT) - 1);
    p += num_format_i64(p, m->offset);
    *p++ = ':';
    p += num_format_i64(p, m->db);
    *p++ = ':';
    for (int shift = 4 * (CHECK_DIGITS - 1); shift >= 0; shift -= 4)
        *p++ = "0123456789abcdef"[m->check >> shift & 0xf];
    if (m->tail_from >= 0) {
        *p++ = ':';
        p += num_format_i64(p, m->tail_from);
    }
    size_t length = (size_t)(p - argument); /* It always has two digits. */
    text[sizeof(PING) - 1] = (char)('0' + (length / 10));
    text[sizeof(PING)] = (char)('0' + (length % 10));
    p = mempcpy(p, "\r\n", 2);
    (void)buf_append(b, bytes_of(text, (size_t)(p - text)));
}

void aof_mark_put_past(struct buf *b, struct bytes history)
{
    (void)buf_printf(b, PING "%zu\r\n" PAST "%.*s\r\n", sizeof(PAST) - 1 + history.n, (int)history.n, history.p);
}
