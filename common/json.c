/* See json.h. The buffer has no limit, so appending to it cannot fail. */
#include "common/json.h"

#include <inttypes.h>
#include <math.h>

/* Returns the length in bytes of the UTF-8 character at p, or 0 if it is not valid. */
static size_t utf8(const unsigned char *p, size_t n)
{
    size_t len = p[0] < 0x80                   ? 1
                 : p[0] >= 0xC2 && p[0] < 0xE0 ? 2
                 : (p[0] & 0xF0) == 0xE0       ? 3
                 : p[0] >= 0xF0 && p[0] < 0xF5 ? 4
                                               : 0;
    if (len == 0 || len > n)
        return 0;
    for (size_t i = 1; i < len; i++)
        if ((p[i] & 0xC0) != 0x80)
            return 0;
    bool too_long = (p[0] == 0xE0 && p[1] < 0xA0) || (p[0] == 0xF0 && p[1] < 0x90);
    bool beyond = (p[0] == 0xED && p[1] >= 0xA0) || (p[0] == 0xF4 && p[1] >= 0x90);
    return too_long || beyond ? 0 : len;
}

static void put_string(struct buf *b, struct bytes s)
{
    (void)buf_append_char(b, '"');
    for (size_t i = 0; i < s.n;) {
        const unsigned char *p = (const unsigned char *)s.p + i;
        size_t len = utf8(p, s.n - i);
        if (len == 0)
            (void)buf_append_str(b, "\\ufffd");
        else if (*p == '\n')
            (void)buf_append_str(b, "\\n");
        else if (*p < 0x20)
            (void)buf_printf(b, "\\u%04x", *p);
        else if (*p == '"' || *p == '\\')
            (void)buf_printf(b, "\\%c", *p);
        else
            (void)buf_append(b, bytes_of((const char *)p, len));
        i += len ? len : 1;
    }
    (void)buf_append_char(b, '"');
}

/* Writes what precedes a value and returns the buffer for the value. */
static struct buf *begin(struct json *j, const char *name)
{
    if (j->comma)
        (void)buf_append_char(&j->text, ',');
    j->comma = true;
    if (name) {
        put_string(&j->text, bytes_of_str(name));
        (void)buf_append_char(&j->text, ':');
    }
    return &j->text;
}

void json_object(struct json *j, const char *name)
{
    (void)buf_append_char(begin(j, name), '{');
    j->comma = false;
}

void json_array(struct json *j, const char *name)
{
    (void)buf_append_char(begin(j, name), '[');
    j->comma = false;
}

void json_end_object(struct json *j)
{
    (void)buf_append_char(&j->text, '}');
    j->comma = true;
}

void json_end_array(struct json *j)
{
    (void)buf_append_char(&j->text, ']');
    j->comma = true;
}

void json_text(struct json *j, const char *name, struct bytes s)
{
    put_string(begin(j, name), s);
}

void json_str(struct json *j, const char *name, const char *s)
{
    json_text(j, name, bytes_of_str(s));
}

void json_int(struct json *j, const char *name, int64_t v)
{
    (void)buf_printf(begin(j, name), "%" PRId64, v);
}

void json_uint(struct json *j, const char *name, uint64_t v)
{
    (void)buf_printf(begin(j, name), "%" PRIu64, v);
}

void json_bool(struct json *j, const char *name, bool v)
{
    (void)buf_append_str(begin(j, name), v ? "true" : "false");
}

void json_null(struct json *j, const char *name)
{
    (void)buf_append_str(begin(j, name), "null");
}

void json_number(struct json *j, const char *name, double v)
{
    if (!isfinite(v) || (v == floor(v) && fabs(v) < 1e15))
        json_fixed(j, name, v, 0);
    else
        (void)buf_printf(begin(j, name), "%.7g", v);
}

void json_fixed(struct json *j, const char *name, double v, int decimals)
{
    if (isfinite(v))
        (void)buf_printf(begin(j, name), "%.*f", decimals, v);
    else
        json_null(j, name);
}

void json_print(struct json *j, FILE *f)
{
    (void)buf_append_char(&j->text, '\n');
    (void)fwrite(j->text.p, 1, j->text.n, f);
    buf_done(&j->text);
}

void json_append_to(struct json *j, struct buf *b)
{
    (void)buf_append_char(&j->text, '\n');
    (void)buf_append(b, buf_bytes(&j->text));
    buf_done(&j->text);
}
