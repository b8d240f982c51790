#include "common/option.h"

#include "common/num.h"

static int count_values(const struct option_row *row)
{
    int n = 0;
    while (n < OPTION_VALUES_MAX && row->values[n].type != OPTION_IS_ABSENT)
        n++;
    return n;
}

static int to_upper(char c)
{
    return c >= 'a' && c <= 'z' ? c - 'a' + 'A' : c;
}

/* Returns the position after the keyword, or -1 if the next arguments do not spell it. */
static inline int match_keyword(const struct option_reader *r, const char *keyword)
{
    int at = r->at;
    for (; *keyword; at++) {
        if (at == r->argc)
            return -1;
        struct bytes word = r->argv[at];
        size_t n = 0;
        for (; keyword[n] > ' '; n++)
            if (n == word.n || (word.p[n] != keyword[n] && to_upper(word.p[n]) != keyword[n]))
                return -1;
        if (n != word.n)
            return -1;
        keyword += n + (keyword[n] == ' ');
    }
    return at;
}

/* Finds the first row that fits, and moves the reader past that option. */
static inline const struct option_row *take_row(struct option_reader *r, const struct option_row *row)
{
    struct bytes word = r->argv[r->at];
    int initial = word.n ? to_upper(word.p[0]) : 0; /* It rules out most rows. */
    for (; row->keyword; row++) {
        if ((row->keyword[0] != initial && row->keyword[0]) || (r->seen & (row->needs | row->unless)) != row->needs)
            continue;
        int values_at = match_keyword(r, row->keyword), n = values_at < 0 ? 0 : count_values(row);
        if (values_at < 0 || n > r->argc - values_at)
            continue;
        r->values_at = values_at;
        r->at = n && row->values[n - 1].type == OPTION_IS_REST ? r->argc : values_at + n;
        return row;
    }
    return NULL;
}

static void *field_of(const struct option_reader *r, unsigned field)
{
    return (char *)r->target + field - 1;
}

static bool store_integer(struct option_reader *r, const struct option_value *value, struct bytes text)
{
    int64_t *integer = field_of(r, value->field);
    if (!num_parse_i64(text, integer))
        return option_fail(r, value->invalid ? value->invalid : "ERR value is not an integer or out of range");
    if (value->out_of_range && (*integer < value->min || *integer > value->max))
        return option_fail(r, value->out_of_range);
    return true;
}

static bool store_value(struct option_reader *r, const struct option_value *value, struct bytes text)
{
    switch (value->type) {
    case OPTION_IS_TEXT:
    case OPTION_IS_KEY:
        *(struct bytes *)field_of(r, value->field) = text;
        return true;
    case OPTION_IS_TEXTS: {
        struct option_texts *texts = field_of(r, value->field);
        texts->items[texts->n++] = text;
        return true;
    }
    case OPTION_IS_INTEGER:
        return store_integer(r, value, text);
    case OPTION_IS_NUMBER:
        return num_parse_double(text, field_of(r, value->field)) || option_fail(r, value->invalid);
    default:
        return true;
    }
}

static bool apply_row(struct option_reader *r, const struct option_row *row, int start)
{
    if (r->seen & row->rejected.after)
        return option_fail(r, row->rejected.error);
    for (int i = 0; i < OPTION_VALUES_MAX && row->values[i].type != OPTION_IS_ABSENT; i++)
        if (!store_value(r, &row->values[i], r->argv[r->values_at + i]))
            return false;
    if (row->span)
        *(struct option_span *)field_of(r, row->span) = (struct option_span){ start, r->at - start };
    r->seen = (r->seen & ~row->clears) | row->sets;
    r->row = row;
    return !row->check || row->check(r);
}

bool option_read_rows(struct option_reader *r, const struct option_syntax *syntax)
{
    while (!option_at_end(r, syntax)) {
        int start = r->at;
        const struct option_row *row = take_row(r, syntax->rows);
        if (!row && !syntax->unknown)
            return true;
        if (!row) {
            r->error_word = start;
            return option_fail(r, syntax->unknown);
        }
        if (!apply_row(r, row, start))
            return false;
    }
    return true;
}

struct option_access option_scan(const struct option_syntax *syntax, const struct bytes *argv, int argc, int at)
{
    struct option_reader r = { .argv = argv, .argc = argc, .at = at };
    struct option_access access = { 0 };
    while (r.at < argc) {
        const struct option_row *row = take_row(&r, syntax->rows);
        access.writes |= !row || row->writes;
        if (!row) {
            r.at++;
            continue;
        }
        r.seen = (r.seen & ~row->clears) | row->sets;
        for (int i = 0; i < OPTION_VALUES_MAX; i++)
            if (row->values[i].type == OPTION_IS_KEY)
                access.key_at = r.values_at + i;
    }
    return access;
}
