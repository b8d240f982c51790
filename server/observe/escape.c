/* See escape.h. */
#include "server/observe/escape.h"

#include <stdint.h>
#include <string.h>

struct letter {
    size_t bytes;
    uint32_t code; /* 0 if it must be escaped */
};

/* Rejects non-ASCII control and format characters, line separators, surrogates and private-use characters. */
static bool is_harmless(uint32_t code)
{
    static const uint32_t harmful[][2] = {
        { 0x80, 0xa0 },     { 0xad, 0xad },     { 0x300, 0x36f },      { 0x600, 0x605 },   { 0x61c, 0x61c },
        { 0x6dd, 0x6dd },   { 0x70f, 0x70f },   { 0x115f, 0x1160 },    { 0x180b, 0x180f }, { 0x2000, 0x200f },
        { 0x2028, 0x202f }, { 0x205f, 0x206f }, { 0x3164, 0x3164 },    { 0xd800, 0xf8ff }, { 0xfe00, 0xfe0f },
        { 0xfeff, 0xfeff }, { 0xfff0, 0xffff }, { 0xe0000, 0x10ffff },
    };
    for (size_t i = 0; i < sizeof(harmful) / sizeof(*harmful); i++)
        if (code >= harmful[i][0] && code <= harmful[i][1])
            return false;
    return true;
}

static struct letter letter_at(const unsigned char *p)
{
    static const uint32_t least[] = { 0, 0, 0x80, 0x800, 0x10000 };
    if (*p < 0x80)
        return (struct letter){ 1, *p >= ' ' && *p != 0x7f ? *p : 0 };
    size_t n = *p >= 0xf8 ? 0 : *p >= 0xf0 ? 4 : *p >= 0xe0 ? 3 : *p >= 0xc0 ? 2 : 0;
    uint32_t code = n ? *p & (0x7fu >> n) : 0;
    for (size_t i = 1; i < n; i++) {
        if ((p[i] & 0xc0) != 0x80)
            return (struct letter){ 1, 0 };
        code = code << 6 | (p[i] & 0x3f);
    }
    if (!n || code < least[n] || !is_harmless(code))
        return (struct letter){ 1, 0 };
    return (struct letter){ n, code };
}

/* East Asian characters and emoji take two columns. */
static size_t columns_of(uint32_t code)
{
    bool wide = (code >= 0x1100 && code < 0x1160) || (code >= 0x2e80 && code < 0xa4d0) ||
                (code >= 0xac00 && code < 0xd7a4) || (code >= 0xf900 && code < 0xfb00) ||
                (code >= 0xfe30 && code < 0xfe70) || (code >= 0xff00 && code < 0xff61) ||
                (code >= 0xffe0 && code < 0xffe7) || code >= 0x1f000;
    return wide ? 2 : 1;
}

static size_t width(const char *text)
{
    size_t n = 0;
    for (const unsigned char *p = (const unsigned char *)text; *p;) {
        struct letter l = letter_at(p);
        n += l.code ? columns_of(l.code) : 4;
        p += l.bytes;
    }
    return n;
}

size_t escape_append(struct buf *b, const char *text, size_t columns)
{
    static const char more[] = "...";
    bool all = width(text) <= columns;
    size_t used = 0, room = all ? columns : columns > strlen(more) ? columns - strlen(more) : 0;
    for (const unsigned char *p = (const unsigned char *)text; *p;) {
        struct letter l = letter_at(p);
        size_t wide = l.code ? columns_of(l.code) : 4;
        if (used + wide > room)
            break;
        if (l.code)
            buf_append(b, bytes_of((const char *)p, l.bytes));
        else
            buf_printf(b, "\\x%02x", *p);
        used += wide;
        p += l.bytes;
    }
    if (all || columns < strlen(more))
        return used;
    buf_append_str(b, more);
    return used + strlen(more);
}

void escape_json(struct json *j, const char *name, const char *text)
{
    struct buf shown = BUF_INIT(BUF_UNLIMITED);
    for (const unsigned char *p = (const unsigned char *)text; *p;) {
        struct letter l = letter_at(p);
        if (l.code || *p == '\n')
            buf_append(&shown, bytes_of((const char *)p, l.bytes));
        else
            buf_printf(&shown, "\\x%02x", *p);
        p += l.bytes;
    }
    json_text(j, name, buf_bytes(&shown));
    buf_done(&shown);
}
