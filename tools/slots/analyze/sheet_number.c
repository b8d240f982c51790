/* Numbers as spreadsheets format them: 1,200.5 or 1.200,5 or 1 200 or 1'200 or 1.2E+06. */
#include <ctype.h>
#include <stdlib.h>

#include "sheet_inner.h"

enum { TEXT_MAX = 400, GROUP = 3 };

static size_t count_digits(struct bytes text, size_t from)
{
    size_t i = from;
    while (i < text.n && isdigit((unsigned char)text.p[i]))
        i++;
    return i - from;
}

/* The length of the thousands separator at the start of the text, or 0. */
static size_t separator_bytes(struct bytes text, char mark)
{
    if (text.n && (text.p[0] == ' ' || text.p[0] == '\'' || text.p[0] == (mark == '.' ? ',' : '.')))
        return 1;
    return textfile_hard_space(text);
}

static bool read_with_mark(struct bytes text, char mark, double *ret_number)
{
    char normalized[TEXT_MAX], *end;
    if (text.n == 0 || text.n >= TEXT_MAX)
        return false;
    size_t n = count_digits(text, 0), i = n;
    memcpy(normalized, text.p, n);
    for (bool may_group = n >= 1 && n <= GROUP && text.p[0] != '0'; may_group;) {
        size_t gap = separator_bytes(bytes_of(text.p + i, text.n - i), mark);
        if (!gap || count_digits(text, i + gap) != GROUP)
            break;
        memcpy(normalized + n, text.p + i + gap, GROUP);
        n += GROUP;
        i += gap + GROUP;
    }
    for (; i < text.n; i++) {
        if (text.p[i] == '.' && mark != '.')
            return false;
        normalized[n++] = text.p[i] == mark ? '.' : text.p[i];
    }
    normalized[n] = '\0';
    *ret_number = strtod(normalized, &end);
    return end == normalized + n && *ret_number >= 0 && *ret_number < 1e18;
}

enum number_status sheet_number(struct bytes text, char mark, double *ret_number)
{
    double other;
    if (mark)
        return read_with_mark(text, mark, ret_number) ? NUMBER_OK : NUMBER_INVALID;
    if (!read_with_mark(text, '.', ret_number))
        return sheet_number(text, ',', ret_number);
    bool has_mark = memchr(text.p, '.', text.n) || memchr(text.p, ',', text.n);
    return has_mark && read_with_mark(text, ',', &other) ? NUMBER_AMBIGUOUS : NUMBER_OK;
}

/* Programs print fractions with a point, so 1.200 can be an average. Nothing prints 1,200 for a count of 1.2. */
char sheet_number_mark(struct bytes text, enum sheet_kind kind)
{
    double number;
    bool point = read_with_mark(text, '.', &number), comma = read_with_mark(text, ',', &number);
    if (point != comma)
        return point ? '.' : ',';
    return point && kind == SHEET_COUNT && memchr(text.p, ',', text.n) ? '.' : '\0';
}
