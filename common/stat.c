/* See stat.h and stat_rows.h. Numbers are formatted without printf, because some clients poll INFO constantly. */
#include "common/stat_rows.h"

#include <stdio.h>

#include "common/glob.h"
#include "common/num.h"
#include "common/text.h"

/* The linker defines these symbols for a section whose name is an identifier. */
extern const struct stat_row rows_begin[] __asm__("__start_stat_rows"), rows_end[] __asm__("__stop_stat_rows");

const struct stat_row *stat_find(struct bytes field)
{
    for (const struct stat_row *row = rows_begin; field.n && row < rows_end; row++)
        if (row->name[0] == field.p[0] && glob_match(bytes_of_str(row->name), field))
            return row;
    return NULL;
}

bool stat_select(struct stat_out *out, const struct stat_row *row)
{
    bool selected = out->to == STAT_TO_METRICS ? row->metric != NULL : row->name[0] != '\0';
    if (out->to == STAT_TO_VALUE)
        selected = row->name[0] == out->wanted[0] && glob_match(bytes_of_str(out->wanted), bytes_of_str(row->name));
    if (selected)
        out->row = row;
    return selected;
}

static void put_line(struct stat_out *out, struct bytes separator, struct bytes value)
{
    struct bytes name = bytes_of_str(out->row->name);
    size_t length = name.n + separator.n + value.n + 2;
    if (buf_reserve(out->text, length) < 0)
        return;
    char *at = mempcpy(out->text->p + out->text->n, name.p, name.n);
    at = mempcpy(mempcpy(at, separator.p, separator.n), value.p, value.n);
    at[0] = '\r';
    at[1] = '\n';
    out->text->n += length;
}

static void put_metric(struct stat_out *out, double value)
{
    const struct stat_row *row = out->row;
    const char *star = strchrnul(row->metric, '*');
    char name[128];
    (void)snprintf(name, sizeof(name), "%.*s%s%s", (int)(star - row->metric), row->metric, *star ? row->name : "",
                   *star ? star + 1 : "");
    if (glob_match(BYTES("*_seconds"), bytes_of_str(name)))
        value /= row->unit == STAT_USEC ? 1e6 : row->unit == STAT_MSEC ? 1e3 : 1;
    metrics_family(out->text, name, row->is_counter ? "counter" : "gauge", row->help);
    metrics_open(out->text, name, out->labels_n, out->labels);
    metrics_value(out->text, value);
}

/* INFO gets the text, and the other readers get the number. */
static void put(struct stat_out *out, struct bytes text, double number)
{
    if (out->to == STAT_TO_INFO)
        put_line(out, BYTES(":"), text);
    else if (out->to == STAT_TO_METRICS)
        put_metric(out, out->adjust ? out->adjust(out->row, number) : number);
    else
        out->value += number;
}

void stat_put_text(struct stat_out *out, const char *value)
{
    put(out, bytes_of_str(value), strcmp(value, "ok") == 0 || strcmp(value, "up") == 0);
}

void stat_put_double(struct stat_out *out, double value)
{
    char text[NUM_DOUBLE_MAX + TEXT_FIXED_MAX];
    int decimals = out->row->unit == STAT_SEC ? 6 : 2;
    size_t n = text_format_fixed(text, value, (unsigned)decimals);
    if (n == 0) {
        (void)snprintf(text, sizeof(text), "%.*f", decimals, value);
        n = strlen(text);
    }
    text[n] = '%';
    put(out, bytes_of(text, n + (out->row->unit == STAT_PERCENT)), value);
}

void stat_put_u64(struct stat_out *out, uint64_t value)
{
    char text[NUM_I64_MAX + TEXT_MEMORY_MAX];
    put(out, bytes_of(text, num_format_u64(text, value)), (double)value);
    if (out->to == STAT_TO_INFO && out->row->unit == STAT_HUMAN)
        put_line(out, BYTES("_human:"), bytes_of(text, text_format_memory(text, value)));
}

void stat_put_i64(struct stat_out *out, int64_t value)
{
    char text[NUM_I64_MAX];
    if (value >= 0)
        stat_put_u64(out, (uint64_t)value);
    else
        put(out, bytes_of(text, num_format_i64(text, value)), (double)value);
}
