/* See metrics.h. */
#include "common/metrics.h"

#include <inttypes.h>
#include <math.h>

#include "common/num.h"

void metrics_family(struct buf *b, const char *name, const char *type, const char *help)
{
    (void)buf_printf(b, "# HELP %s ", name);
    for (const char *p = help; *p; p++) {
        if (*p == '\\' || *p == '\n')
            (void)buf_append_char(b, '\\');
        (void)buf_append_char(b, *p == '\n' ? 'n' : *p);
    }
    (void)buf_printf(b, "\n# TYPE %s %s\n", name, type);
}

/* Returns the length of the first UTF-8 character, or 0 if it is invalid. */
static size_t character(struct bytes v)
{
    static const struct {
        unsigned char first, last, low, high; /* ranges of the first and second byte (Unicode, table 3-7) */
        size_t n;
    } forms[] = { { 0xc2, 0xdf, 0x80, 0xbf, 2 }, { 0xe0, 0xe0, 0xa0, 0xbf, 3 }, { 0xe1, 0xec, 0x80, 0xbf, 3 },
                  { 0xed, 0xed, 0x80, 0x9f, 3 }, { 0xee, 0xef, 0x80, 0xbf, 3 }, { 0xf0, 0xf0, 0x90, 0xbf, 4 },
                  { 0xf1, 0xf3, 0x80, 0xbf, 4 }, { 0xf4, 0xf4, 0x80, 0x8f, 4 } };
    const unsigned char *p = (const unsigned char *)v.p;
    if (*p < 0x80)
        return 1;
    for (size_t i = 0; i < sizeof(forms) / sizeof(*forms); i++) {
        if (*p < forms[i].first || *p > forms[i].last)
            continue;
        if (v.n < forms[i].n || p[1] < forms[i].low || p[1] > forms[i].high)
            return 0;
        for (size_t k = 2; k < forms[i].n; k++)
            if (p[k] >> 6 != 2)
                return 0;
        return forms[i].n;
    }
    return 0;
}

/* Writes control characters and invalid UTF-8 as \xNN, with the backslash escaped. */
static void write_label(struct buf *b, struct bytes v)
{
    for (size_t i = 0; i < v.n;) {
        size_t n = character(bytes_of(v.p + i, v.n - i));
        unsigned char c = (unsigned char)v.p[i];
        if (i + (n ? n : 1) > METRICS_LABEL_MAX)
            break;
        if (c == '\n')
            (void)buf_append_str(b, "\\n");
        else if (n == 0 || c < ' ' || c == 0x7f)
            (void)buf_printf(b, "\\\\x%02X", c);
        else if (c == '"' || c == '\\')
            (void)buf_printf(b, "\\%c", c);
        else
            (void)buf_append(b, bytes_of(v.p + i, n));
        i += n ? n : 1;
    }
}

void metrics_open(struct buf *b, const char *name, int n, const struct metrics_label *labels)
{
    (void)buf_append_str(b, name);
    for (int i = 0; i < n; i++) {
        (void)buf_append_char(b, i ? ',' : '{');
        (void)buf_append_str(b, labels[i].name);
        (void)buf_append_str(b, "=\"");
        write_label(b, labels[i].value);
        (void)buf_append_char(b, '"');
    }
    (void)buf_append_str(b, n ? "} " : " ");
}

void metrics_value(struct buf *b, double v)
{
    char text[NUM_DOUBLE_MAX];
    if (isfinite(v))
        (void)buf_append(b, bytes_of(text, num_format_double(text, v)));
    else
        (void)buf_append_str(b, isnan(v) ? "NaN" : v > 0 ? "+Inf" : "-Inf");
    (void)buf_append_char(b, '\n');
}

void metrics_count(struct buf *b, uint64_t v)
{
    (void)buf_printf(b, "%" PRIu64 "\n", v);
}
