/* Infers the layout of a table from its first rows (see sheet.h): the separator, the header, the title rows before the
 * data, and the decimal mark. */
#include <ctype.h>

#include "common/memory/alloc.h"
#include "sheet_inner.h"

enum { SAMPLE_ROWS = 500, TITLE_ROWS = 10 };

static const char separators[] = "\t;, ";

struct sample { /* the first lines that are not blank */
    int n;
    struct bytes text[SAMPLE_ROWS];
    long line[SAMPLE_ROWS];
};

static void take_sample(const struct sheet *s, struct sample *m)
{
    struct bytes ahead = sheet_ahead(s), text;
    for (long line = 1; m->n < SAMPLE_ROWS && sheet_cut_line(&ahead, &text); line++) {
        if (sheet_is_blank(s, text))
            continue;
        m->text[m->n] = text;
        m->line[m->n++] = line;
    }
}

static bool has(struct bytes text, char c)
{
    return text.n && memchr(text.p, c, text.n);
}

static bool looks_like_title(struct bytes line)
{
    return has(sheet_trim(line), ' ') || (line.n > 4 && memcmp(line.p, "sep=", 4) == 0);
}

static void skip_titles(struct sheet *s, const struct sample *m, int n)
{
    if (n > 0)
        sheet_note(s, "the text before line %ld is skipped as a title or header: '%.*s'", m->line[n],
                   SHEET_SHOW(m->text[0]));
    s->first_line = m->n ? m->line[n] : 0;
}

/* ---- with a header ---- */

static int column_named(const struct sheet_schema *schema, struct bytes cell)
{
    char name[40] = "|";
    size_t n = 1;
    for (size_t i = 0; i < cell.n; i++) {
        if (n == sizeof(name) - 2 || (cell.p[i] & 0x80) || cell.p[i] == ':' || cell.p[i] == '{')
            return -1;
        if (isalnum((unsigned char)cell.p[i]))
            name[n++] = (char)tolower((unsigned char)cell.p[i]);
    }
    name[n] = '|';
    for (int i = 0; i < schema->n; i++)
        if (strstr(schema->columns[i].names, name))
            return i;
    return -1;
}

/* Fills `cell_of`. Returns the number of columns that were found, or 0 if a required one is missing. */
static int map_columns(const struct sheet_schema *schema, const struct cells *c, int cell_of[SHEET_COLUMNS_MAX])
{
    int found = 0;
    for (int i = 0; i < SHEET_COLUMNS_MAX; i++)
        cell_of[i] = -1;
    for (int i = 0; i < c->n; i++) {
        int column = column_named(schema, c->v[i]);
        if (column < 0 || cell_of[column] >= 0)
            continue;
        cell_of[column] = i;
        found++;
    }
    for (int i = 0; i < schema->required; i++)
        if (cell_of[i] < 0 && (i == 0 || schema->columns[i].kind == SHEET_TEXT))
            return 0;
    return found;
}

static void note_ignored_columns(struct sheet *s, const struct cells *c)
{
    struct buf names = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < c->n; i++) {
        int column = column_named(s->schema, c->v[i]);
        if (c->v[i].n && (column < 0 || s->cell_of[column] != i))
            (void)buf_printf(&names, "%s'%.*s'", names.n ? ", " : "", SHEET_SHOW(c->v[i]));
    }
    if (names.n)
        sheet_note(s, "ignoring the columns %.200s; the known ones are %s", buf_cstr(&names), s->schema->layout);
    buf_done(&names);
}

/* One known name could also be a key, so it needs more evidence. */
static bool is_header(struct sheet *s, const struct sample *m, int row, char separator)
{
    struct cells c;
    int cell_of[SHEET_COLUMNS_MAX];
    sheet_split(s, m->text[row], separator, &c);
    int found = map_columns(s->schema, &c, cell_of), width = c.n;
    if (found != 1)
        return found > 1 && (separator != ' ' || found == width);
    if (row + 1 == m->n)
        return false;
    for (int i = 0; i < row; i++)
        if (!looks_like_title(m->text[i]))
            return false;
    for (int i = 0; i < width; i++)
        if (c.v[i].n && isdigit((unsigned char)c.v[i].p[0]))
            return false;
    if (width == 1)
        return c.all_n > 1 || (separator == s->schema->separator && !has(c.v[0], ',') && !has(c.v[0], ';'));
    sheet_split(s, m->text[row + 1], separator, &c);
    return separator != ' ' && c.all_n >= width;
}

static void use_header(struct sheet *s, const struct sample *m, int row, char separator)
{
    struct cells c;
    sheet_split(s, m->text[row], separator, &c);
    if (map_columns(s->schema, &c, s->cell_of) == 1 && c.n == 1)
        sheet_note(s, "line %ld is skipped as a header: '%.*s'", m->line[row], SHEET_SHOW(m->text[row]));
    note_ignored_columns(s, &c);
    s->separator = separator;
    s->width = c.n;
    (void)buf_append(&s->header, m->text[row]);
    skip_titles(s, m, row);
}

/* Returns the first row of data, or 0 if there is no header. */
static int find_header(struct sheet *s, const struct sample *m)
{
    for (int row = 0; row < TITLE_ROWS && row < m->n; row++) {
        for (const char *separator = separators; *separator; separator++) {
            if (!is_header(s, m, row, *separator))
                continue;
            use_header(s, m, row, *separator);
            return row + 1;
        }
    }
    return 0;
}

/* ---- without a header ---- */

/* Whether the cells are of the kinds that the columns need. */
static bool fits(struct sheet *s, struct bytes line, char separator)
{
    const struct sheet_schema *schema = s->schema;
    struct cells c;
    double number;
    sheet_split(s, line, separator, &c);
    if (c.n < schema->required || (separator == ' ' ? c.n : c.all_n) < 2)
        return false;
    if ((c.n > schema->n && separator != schema->separator) || (c.n == 1 && looks_like_title(c.v[0])))
        return false;
    for (int i = 0; i < c.n && i < schema->n; i++)
        if (schema->columns[i].kind != SHEET_TEXT && c.v[i].n && sheet_number(c.v[i], 0, &number) == NUMBER_INVALID)
            return false;
    return true;
}

struct candidate {
    char separator;
    int first, fitting; /* rows */
};

static struct candidate try_separator(struct sheet *s, const struct sample *m, char separator)
{
    struct candidate k = { separator, 0, 0 };
    for (int row = m->n - 1; row >= 0; row--) {
        if (!fits(s, m->text[row], separator))
            continue;
        k.first = row;
        k.fitting++;
    }
    return k;
}

/* A table has each key once. If first cells repeat, the numbers are parts of keys such as "tile:3,4" or "order 17". */
static bool first_cells_repeat(const struct sample *m, const struct candidate *k)
{
    int repeats = 0;
    for (int row = k->first; row < m->n; row++) {
        const char *end = memchr(m->text[row].p, k->separator, m->text[row].n);
        size_t n = end && m->text[row].p[0] != '"' ? (size_t)(end - m->text[row].p) + 1 : SIZE_MAX;
        int other = k->first;
        while (other < row && (m->text[other].n < n || memcmp(m->text[other].p, m->text[row].p, n) != 0))
            other++;
        repeats += other < row;
    }
    return repeats * 4 > k->fitting;
}

/* A key can contain any separator, so the evidence for cells must be strong. */
static bool is_convincing(struct sheet *s, const struct sample *m, const struct candidate *k)
{
    if (k->fitting == 0 || s->options.format == SHEET_CSV || s->schema->required > 1)
        return k->fitting > 0;
    return k->first < TITLE_ROWS && k->fitting > k->first && k->fitting * 4 >= (m->n - k->first) * 3 &&
           (k->separator != ' ' || k->fitting > 1) && !first_cells_repeat(m, k);
}

static struct candidate choose_separator(struct sheet *s, const struct sample *m)
{
    struct candidate best = try_separator(s, m, s->schema->separator);
    int with_tab = 0, with_punctuation = 0;
    for (int row = 0; row < m->n; row++) {
        with_tab += has(m->text[row], '\t');
        with_punctuation += has(m->text[row], ',') || has(m->text[row], ';');
    }
    if (best.separator == '\t' && with_tab)
        return best;
    bool plausible = with_punctuation * 2 > m->n;
    for (const char *separator = separators + 1; *separator; separator++) {
        struct candidate k = try_separator(s, m, *separator);
        plausible |= k.fitting * 2 > m->n;
        if (k.fitting > best.fitting && is_convincing(s, m, &k))
            best = k;
    }
    if (s->schema->required == 1 && best.separator != '\t' && s->options.format == SHEET_AUTO)
        sheet_note(s, "reading the columns %s, separated by '%c' (--input plain reads each line as one key)",
                   s->schema->layout, best.separator);
    else if (s->schema->required == 1 && best.separator == '\t' && plausible)
        sheet_note(s, "reading each line as one key (if the file has columns, add a header row or use --input csv)");
    return best;
}

/* A row before the data is skipped only if it cannot be data with a mistake in it. */
static bool is_preamble(struct sheet *s, const struct sample *m, int row, char separator)
{
    struct cells c;
    sheet_split(s, m->text[row], separator, &c);
    if (s->schema->columns[0].kind != SHEET_TEXT)
        return !c.v[0].n || !(isdigit((unsigned char)c.v[0].p[0]) || c.v[0].p[0] == '-' || c.v[0].p[0] == '#');
    for (int i = 1; i < c.n && separator != ' '; i++)
        if (c.v[i].n && !isalpha((unsigned char)c.v[i].p[0]) && !(c.v[i].p[0] & 0x80))
            return false;
    return c.n > 1 || looks_like_title(m->text[row]);
}

/* In a plain list, a title is text with spaces above keys without any. It is certain only if a blank line follows. */
static int count_list_titles(struct sheet *s, const struct sample *m)
{
    int n = 0;
    while (n < m->n && looks_like_title(m->text[n]))
        n++;
    for (int row = n; row < m->n; row++)
        if (looks_like_title(m->text[row]))
            return 0;
    if (n == 0 || n == m->n || n > TITLE_ROWS)
        return 0;
    if (m->line[n] > m->line[n - 1] + 1 || m->text[0].p[0] == '#' || m->text[0].p[0] == '$')
        return n;
    sheet_note(s, "line %ld may be a title, but is read as a key: '%.*s'", m->line[0], SHEET_SHOW(m->text[0]));
    return 0;
}

/* A header that lacks a required column is skipped, and the columns are read by position. That is wrong if it has
 * known names in other positions. */
static void check_skipped_header(struct sheet *s, const struct sample *m, int row)
{
    struct cells c;
    int cell_of[SHEET_COLUMNS_MAX], known = 0, misplaced = 0;
    sheet_split(s, m->text[row], s->separator, &c);
    (void)map_columns(s->schema, &c, cell_of);
    for (int i = 0; i < s->schema->n; i++) {
        known += cell_of[i] >= 0;
        misplaced += cell_of[i] >= 0 && cell_of[i] != i;
    }
    if (known > 1 && misplaced && (s->separator != ' ' || known == c.n))
        (void)sheet_fail(s, "the header in line %ld lacks a required column; the columns are %s", m->line[row],
                         s->schema->layout);
}

/* Returns the first row of data. */
static int find_separator(struct sheet *s, const struct sample *m)
{
    struct candidate k = choose_separator(s, m);
    int first = k.fitting == 0 && s->schema->required == 1 ? count_list_titles(s, m) : 0;
    while (k.first < TITLE_ROWS && first < k.first && is_preamble(s, m, first, k.separator))
        first++;
    s->separator = k.separator;
    if (first > 0)
        check_skipped_header(s, m, first - 1);
    skip_titles(s, m, first);
    return first;
}

/* ---- quotes and numbers ---- */

static void inspect_data(struct sheet *s, const struct sample *m, int first)
{
    s->all_quoted = true;
    for (int row = first; row < m->n; row++) {
        struct cells c;
        s->all_quoted &= m->text[row].p[0] == '"';
        sheet_split(s, m->text[row], s->separator, &c);
        for (int i = 0; i < s->schema->n && !s->options.decimal_mark; i++)
            if (s->schema->columns[i].kind != SHEET_TEXT && s->cell_of[i] >= 0 && s->cell_of[i] < c.n)
                s->options.decimal_mark = sheet_number_mark(c.v[s->cell_of[i]], s->schema->columns[i].kind);
    }
}

void sheet_find_layout(struct sheet *s)
{
    s->separator = s->schema->separator;
    s->width = s->schema->n;
    for (int i = 0; i < SHEET_COLUMNS_MAX; i++)
        s->cell_of[i] = i;
    if (s->options.format == SHEET_PLAIN) {
        s->options.decimal_mark = s->options.decimal_mark ? s->options.decimal_mark : '.';
        return;
    }
    struct sample *m = mem_zalloc(sizeof(*m));
    take_sample(s, m);
    int first = find_header(s, m);
    inspect_data(s, m, first ? first : find_separator(s, m));
    mem_free(m);
}
