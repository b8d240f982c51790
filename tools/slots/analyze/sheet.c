/* See sheet.h. This file reads lines, splits them into cells, and turns the cells into rows. */
#include <ctype.h>
#include <errno.h>
#include <stdarg.h>

#include "common/text.h"
#include "sheet_inner.h"

enum { PIECE_BYTES = 256 * 1024, FENCE_MAX = sizeof("```console") };

/* ---- messages ---- */

static __attribute__((format(printf, 3, 0))) void say(struct buf *to, long line, const char *format, va_list args)
{
    char text[512];
    (void)vsnprintf(text, sizeof(text), format, args);
    if (line)
        (void)buf_printf(to, "line %ld: ", line);
    for (const char *p = text; *p; p++) /* the text quotes the file, and goes to a terminal */
        (void)buf_append_char(to, iscntrl((unsigned char)*p) ? ' ' : *p);
}

bool sheet_fail(struct sheet *s, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    if (s->report->error.n == 0)
        say(&s->report->error, s->line, format, args);
    va_end(args);
    return false;
}

void sheet_note(struct sheet *s, const char *format, ...)
{
    size_t i = 0, max = sizeof(s->noted) / sizeof(*s->noted);
    while (i < max && s->noted[i] && s->noted[i] != format)
        i++;
    if (i == max || s->noted[i])
        return;
    s->noted[i] = format;
    va_list args;
    va_start(args, format);
    say(&s->report->notes, s->line, format, args);
    va_end(args);
    (void)buf_append_char(&s->report->notes, '\n');
}

void sheet_report_done(struct sheet_report *r)
{
    buf_done(&r->error);
    buf_done(&r->notes);
}

void sheet_report_print(struct sheet_report *r, const char *path)
{
    struct bytes notes = buf_bytes(&r->notes), note;
    while (sheet_cut_line(&notes, &note))
        fprintf(stderr, "ouro-slots: %s: note: %.*s\n", path, (int)note.n, note.p);
    if (r->error.n)
        fprintf(stderr, "ouro-slots: %s: %s\n", path, buf_cstr(&r->error));
    sheet_report_done(r);
}

/* ---- lines ---- */

static bool read_piece(struct sheet *s)
{
    bool plain = s->options.format == SHEET_PLAIN;
    struct buf *to = plain ? &s->text : &s->raw;
    if (s->at)
        buf_consume(&s->text, s->at);
    s->at = 0;
    (void)buf_reserve(to, PIECE_BYTES);
    size_t n = fread(to->p + to->n, 1, PIECE_BYTES, s->file);
    to->n += n;
    s->at_end = n < PIECE_BYTES;
    if (ferror(s->file))
        return sheet_fail(s, "the file could not be read: %s", strerror(errno));
    const char *cause = plain ? NULL : textfile_feed(&s->decoder, &s->raw, s->at_end, &s->text);
    if (cause)
        return sheet_fail(s, "the file %s (--input plain reads it as it is)", cause);
    if (s->at_end && s->text.n && s->text.p[s->text.n - 1] != '\n')
        (void)buf_append_char(&s->text, '\n');
    return true;
}

bool sheet_open(struct sheet *s, FILE *file, const struct sheet_schema *schema, const struct sheet_options *options,
                struct sheet_report *report)
{
    *s = (struct sheet){ .file = file, .schema = schema, .options = *options, .report = report };
    s->raw = s->text = s->header = s->unquoted = BUF_INIT(BUF_UNLIMITED);
    return read_piece(s);
}

bool sheet_close(struct sheet *s)
{
    buf_done(&s->raw);
    buf_done(&s->text);
    buf_done(&s->header);
    buf_done(&s->unquoted);
    return s->report->error.n == 0;
}

struct bytes sheet_ahead(const struct sheet *s)
{
    return bytes_of(s->text.p + s->at, s->text.n - s->at);
}

bool sheet_cut_line(struct bytes *ahead, struct bytes *ret_line)
{
    const char *end = ahead->n ? memchr(ahead->p, '\n', ahead->n) : NULL;
    if (!end)
        return false;
    *ret_line = bytes_of(ahead->p, (size_t)(end - ahead->p));
    *ahead = bytes_of(end + 1, ahead->n - ret_line->n - 1);
    while (ret_line->n && ret_line->p[ret_line->n - 1] == '\r')
        ret_line->n--;
    return true;
}

bool sheet_next_line(struct sheet *s, struct bytes *ret_line)
{
    for (;;) {
        struct bytes ahead = sheet_ahead(s);
        bool whole = sheet_cut_line(&ahead, ret_line);
        if (s->at_end || (whole && memchr(ahead.p, '\n', ahead.n))) { /* callers may look at the next line, too */
            s->at = s->text.n - ahead.n;
            s->line += whole;
            return whole;
        }
        if (!read_piece(s))
            return false;
    }
}

/* ---- cells ---- */

static size_t blank_bytes(struct bytes text)
{
    return text.n && (text.p[0] == ' ' || text.p[0] == '\t') ? 1 : textfile_hard_space(text);
}

struct bytes sheet_trim(struct bytes text)
{
    for (size_t n; (n = blank_bytes(text));)
        text = bytes_of(text.p + n, text.n - n);
    for (size_t n = 1; n <= 3 && n <= text.n; n++) {
        if (blank_bytes(bytes_of(text.p + text.n - n, n)) != n)
            continue;
        text.n -= n;
        n = 0;
    }
    return text;
}

/* The error values of spreadsheets, such as #DIV/0!, #NAME? and #N/A, are bad cells and not comments. */
static bool is_comment(const struct sheet *s, struct bytes text)
{
    if (!s->schema->has_comments || !text.n || text.p[0] != '#')
        return false;
    size_t n = 1;
    while (n < text.n && ((text.p[n] >= 'A' && text.p[n] <= 'Z') || text.p[n] == '/' || text.p[n] == '0'))
        n++;
    return !bytes_is(bytes_of(text.p, n), "#N/A") && !(n > 3 && n < text.n && (text.p[n] == '!' || text.p[n] == '?'));
}

bool sheet_is_blank(const struct sheet *s, struct bytes line)
{
    if (s->options.format == SHEET_PLAIN && !s->schema->has_comments)
        return line.n == 0;
    line = sheet_trim(line);
    if (line.n >= 3 && line.n <= FENCE_MAX && memcmp(line.p, "```", 3) == 0) /* around a block of Markdown */
        return true;
    size_t i = 0;
    while (i < line.n && line.p[i] && strchr(",;\t\"", line.p[i]))
        i++;
    return i == line.n || is_comment(s, line);
}

static bool is_separator(char c, char separator)
{
    return c == separator || (separator == ' ' && c == '\t');
}

/* Reads a cell in CSV quotes, where "" stands for one quote. Returns false if the quotes are not the whole cell. */
static bool cut_quoted(struct sheet *s, struct bytes *rest, char separator, struct bytes *ret_cell)
{
    char *out = s->unquoted.p + s->unquoted.n;
    size_t n = 0, i = 1;
    for (; i < rest->n; i++) {
        if (rest->p[i] == '"' && (i + 1 == rest->n || rest->p[++i] != '"'))
            break;
        out[n++] = rest->p[i];
    }
    if (i == rest->n)
        return false;
    i += rest->p[i] == '"';
    while (separator != ' ' && i < rest->n && rest->p[i] == ' ')
        i++;
    if (i < rest->n && !is_separator(rest->p[i], separator))
        return false;
    s->unquoted.n += n;
    *ret_cell = bytes_of(out, n);
    *rest = bytes_of(rest->p + i, rest->n - i);
    return true;
}

static struct bytes cut_bare(struct bytes *rest, char separator)
{
    size_t n = 0;
    while (n < rest->n && !is_separator(rest->p[n], separator))
        n++;
    struct bytes cell = bytes_of(rest->p, n);
    *rest = bytes_of(rest->p + n, rest->n - n);
    return cell;
}

/* The first cell of a line with TABs is a key as it is stored, so it keeps its spaces. */
void sheet_split(struct sheet *s, struct bytes line, char separator, struct cells *ret)
{
    buf_clear(&s->unquoted);
    (void)buf_reserve(&s->unquoted, line.n + 1);
    ret->n = ret->all_n = 0;
    ret->first_quoted = ret->unclosed = false;
    for (;;) {
        bool first = ret->all_n == 0, verbatim = first && separator == '\t';
        while (!verbatim && line.n && (line.p[0] == ' ' || (line.p[0] == '\t' && separator != '\t')))
            line = bytes_of(line.p + 1, line.n - 1);
        struct bytes cell;
        bool opens = line.n && line.p[0] == '"' && s->options.format != SHEET_PLAIN;
        bool quoted = opens && cut_quoted(s, &line, separator, &cell);
        if (!quoted)
            cell = verbatim ? cut_bare(&line, separator) : sheet_trim(cut_bare(&line, separator));
        if (!quoted && is_comment(s, cell) && ret->all_n >= s->schema->required)
            return;
        ret->first_quoted |= first && quoted;
        ret->unclosed |= opens && !quoted;
        ret->v[ret->all_n++] = cell;
        ret->n = cell.n ? ret->all_n : ret->n;
        if (line.n == 0 || ret->all_n == SHEET_CELLS_MAX)
            return;
        line = bytes_of(line.p + 1, line.n - 1);
    }
}

/* ---- rows ---- */

static bool read_number(struct sheet *s, struct bytes text, enum sheet_kind kind, double *ret_number)
{
    char mark = s->options.decimal_mark;
    switch (sheet_number(text, mark ? mark : sheet_number_mark(text, kind), ret_number)) {
    case NUMBER_OK: return true;
    case NUMBER_AMBIGUOUS:
        if (kind == SHEET_AMOUNT && s->separator != ';' && memchr(text.p, '.', text.n)) { /* a rate from a program */
            sheet_note(s, "'%.*s' is read as a fraction (--decimal-mark , reads thousands)", SHEET_SHOW(text));
            return sheet_number(text, '.', ret_number) == NUMBER_OK;
        }
        return sheet_fail(s, "'%.*s' can have a decimal mark or a thousands separator; use --decimal-mark . or "
                             "--decimal-mark , to choose", SHEET_SHOW(text));
    case NUMBER_INVALID: break;
    }
    if (mark && sheet_number(text, '\0', ret_number) != NUMBER_INVALID)
        return sheet_fail(s, "'%.*s' does not use '%c' as the decimal mark, as the file does", SHEET_SHOW(text), mark);
    return sheet_fail(s, "'%.*s' is not a number of 0 or more without a unit; the columns are %s", SHEET_SHOW(text),
                      s->schema->layout);
}

/* redis-cli escapes with backslashes. Returns false if one of them is not such an escape, as in a CSV cell. */
static bool has_cli_escapes(struct bytes text)
{
    bool any = false;
    for (size_t i = 0; i + 1 < text.n; i++) {
        if (text.p[i] != '\\')
            continue;
        if (!text.p[++i] || !strchr("\\\"nrtabx", text.p[i]))
            return false;
        any = true;
    }
    return any;
}

/* In a list without CSV separators, quotes can be part of a key: serializers that write JSON add them. */
static bool resolve_quotes(struct sheet *s, struct bytes line, struct cells *c)
{
    struct bytes bare = cut_bare(&line, '\t');
    if (s->all_quoted && c->all_n == 1 && has_cli_escapes(bare))
        return sheet_unescape(s, bare, &c->v[0]);
    if (c->unclosed && (memmem(bare.p, bare.n, "\",\"", 3) || memmem(bare.p, bare.n, "\";\"", 3)) && bare.p[0] == '"')
        return sheet_fail(s, "the line has several quoted values; the columns are %s", s->schema->layout);
    if (c->unclosed)
        sheet_note(s, "a quote that does not enclose the whole cell is read as part of the key");
    if (!c->first_quoted)
        return true;
    struct bytes inner = c->v[0];
    bool needs_quotes = memchr(inner.p, ',', inner.n) || memchr(inner.p, ';', inner.n) || memchr(inner.p, '"', inner.n);
    if (s->all_quoted || needs_quotes) {
        sheet_note(s, "quotes around keys are removed (--input plain keeps them)");
    } else {
        sheet_note(s, "only some keys are in quotes, so the quotes are read as part of those keys");
        c->v[0] = bare;
    }
    return true;
}

static bool is_unit(struct bytes word)
{
    static const char *const units[] = { "k", "m", "g", "kb", "mb", "gb", "tb", "kib", "mib", "gib", "ms", "s" };
    for (size_t i = 0; i < sizeof(units) / sizeof(*units); i++)
        if (bytes_is(word, units[i]))
            return true;
    return false;
}

/* Spaces and TABs are interchangeable here, which hides empty cells and splits numbers such as 250 000. */
static bool resolve_blanks(struct sheet *s, struct bytes line, struct cells *c)
{
    line = sheet_trim(line);
    if (memmem(line.p, line.n, "\t\t", 2))
        sheet_note(s, "consecutive TABs are read as one separator; add a header row if cells are empty");
    for (int i = s->schema->required; i < c->n; i++) {
        struct bytes cell = c->v[i];
        double number;
        bool three_digits = cell.n == 3 && isdigit((unsigned char)cell.p[0]) && isdigit((unsigned char)cell.p[1]);
        bool in_tab_cell = three_digits && cell.p > line.p + 1 && cell.p < line.p + line.n && cell.p[-1] == ' ' &&
                           isdigit((unsigned char)cell.p[-2]) && c->v[i - 1].n <= 3 && memchr(line.p, '\t', line.n);
        if (s->options.format == SHEET_AUTO && three_digits && (cell.p[0] == '0' || in_tab_cell))
            return sheet_fail(s, "'%.*s %.*s' can be one number or two; remove the thousands separators, or use "
                                 "--input plain", SHEET_SHOW(c->v[i - 1]), SHEET_SHOW(cell));
        if (i == s->width || (cell.n && isalpha((unsigned char)cell.p[0]) && !is_unit(cell) &&
                              sheet_number(cell, '.', &number) != NUMBER_OK)) {
            sheet_note(s, "'%.*s' and the rest of the line are ignored", SHEET_SHOW(cell));
            c->n = i;
        }
    }
    return true;
}

static bool read_cells(struct sheet *s, struct bytes line, struct cells *c)
{
    sheet_split(s, line, s->separator, c);
    bool is_default = s->separator == s->schema->separator;
    if (is_default && s->separator == '\t' && s->options.format != SHEET_PLAIN && !resolve_quotes(s, line, c))
        return false;
    if (is_default && s->separator == ' ' && !s->header.n && !resolve_blanks(s, line, c))
        return false;
    if (!is_default && c->unclosed)
        return sheet_fail(s, "a quote is not closed on this line, or text follows the closing quote");
    if (c->n > s->width)
        return sheet_fail(s, "the line has more than %d cells; put quotes around a value that contains the separator. "
                             "The columns are %s", s->width, s->schema->layout);
    return true;
}

bool sheet_next_row(struct sheet *s, struct sheet_row *ret_row)
{
    struct bytes line;
    struct cells c;
    do {
        if (!sheet_next_line(s, &line))
            return false;
    } while (s->line < s->first_line || sheet_is_blank(s, line) || bytes_eq(line, buf_bytes(&s->header)));
    if (!read_cells(s, line, &c))
        return false;
    for (int i = 0; i < s->schema->n; i++) {
        struct bytes text = s->cell_of[i] >= 0 && s->cell_of[i] < c.n ? c.v[s->cell_of[i]] : BYTES("");
        enum sheet_kind kind = s->schema->columns[i].kind;
        ret_row->text[i] = text;
        ret_row->number[i] = 0;
        if (text.n && kind != SHEET_TEXT && !read_number(s, text, kind, &ret_row->number[i]))
            return false;
    }
    return true;
}

bool sheet_unescape(struct sheet *s, struct bytes quoted, struct bytes *ret_text)
{
    struct arena arena;
    struct bytes *words;
    size_t n;
    arena_init(&arena);
    bool ok = text_split(quoted, &arena, &words, &n) && n == 1;
    if (ok) {
        buf_clear(&s->unquoted);
        (void)buf_reserve(&s->unquoted, words[0].n + 1); /* an empty key needs an address, too */
        (void)buf_append(&s->unquoted, words[0]);
        *ret_text = buf_bytes(&s->unquoted);
    }
    arena_done(&arena);
    return ok || sheet_fail(s, "%.*s is not one string in quotes, as redis-cli prints it", SHEET_SHOW(quoted));
}
