/* Lines of INFO (see info_line.h). */
#include "server/base/info_line.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "common/num.h"
#include "common/text.h"

/* Writes the name, with room for `value_max` bytes and the end of the line behind; NULL: no memory. */
static char *line_begin(struct buf *b, const char *field, size_t value_max)
{
    size_t n = strlen(field);
    if (buf_reserve(b, n + value_max + 3) < 0)
        return NULL;
    char *p = b->p + b->n;
    memcpy(p, field, n);
    p[n] = ':';
    return p + n + 1;
}

static void line_end(struct buf *b, char *p)
{
    p[0] = '\r';
    p[1] = '\n';
    b->n = (size_t)(p + 2 - b->p);
}

static void line_text(struct buf *b, const char *field, struct bytes value)
{
    char *p = line_begin(b, field, value.n);
    if (!p)
        return;
    if (value.n)
        memcpy(p, value.p, value.n);
    line_end(b, p + value.n);
}

/* "%f", "%.2f" or "%.2f%%". False: another format, or a number that is too large to be printed without printf. */
static bool line_fixed(struct buf *b, const char *field, const char *format, double v)
{
    bool percent = strcmp(format, "%.2f%%") == 0;
    char text[TEXT_FIXED_MAX + 1];
    size_t n = text_format_fixed(text, v, strcmp(format, "%f") == 0 ? 6 : 2);
    if (n == 0)
        return false;
    text[n] = '%';
    line_text(b, field, bytes_of(text, n + percent));
    return true;
}

static bool is_fixed(const char *format)
{
    return strcmp(format, "%.2f") == 0 || strcmp(format, "%f") == 0 || strcmp(format, "%.2f%%") == 0;
}

static void line_printf(struct buf *b, const char *field, const char *format, va_list ap)
{
    char text[1024];
    int n = vsnprintf(text, sizeof(text), format, ap);
    line_text(b, field, bytes_of(text, (size_t)n < sizeof(text) ? (size_t)n : sizeof(text) - 1));
}

static void line_i64(struct buf *b, const char *field, int64_t v)
{
    char *p = line_begin(b, field, NUM_I64_MAX);
    if (p)
        line_end(b, p + num_format_i64(p, v));
}

/* Most lines have one of a few formats, for which printf would take ten times as long. */
void info_line(struct buf *b, const char *field, const char *format, ...)
{
    va_list ap, number;
    va_start(ap, format);
    va_copy(number, ap);
    if (strcmp(format, "%s") == 0)
        line_text(b, field, bytes_of_str(va_arg(ap, const char *)));
    else if (strcmp(format, "%lld") == 0)
        line_i64(b, field, va_arg(ap, long long));
    else if (strcmp(format, "%d") == 0)
        line_i64(b, field, va_arg(ap, int));
    else if (!is_fixed(format) || !line_fixed(b, field, format, va_arg(number, double)))
        line_printf(b, field, format, ap);
    va_end(number);
    va_end(ap);
}

void info_u64(struct buf *b, const char *field, uint64_t v)
{
    char *p = line_begin(b, field, NUM_I64_MAX);
    if (p)
        line_end(b, p + num_format_u64(p, v));
}

void info_human(struct buf *b, const char *field, uint64_t bytes)
{
    char text[TEXT_MEMORY_MAX];
    info_u64(b, field, bytes);
    buf_append_str(b, field);
    buf_append_str(b, "_human:");
    buf_append(b, bytes_of(text, text_format_memory(text, bytes)));
    buf_append_str(b, "\r\n");
}
