/* See keyfile.h. */
#include "keyfile.h"

#include <ctype.h>
#include <math.h>

#define BYTES_NAMES "|bytes|memory|mem|size|sizebytes|sizeinbytes|memorybytes|memoryusage|"
#define OPS_NAMES   "|ops|operations|requests|calls|accesses|hits|opss|opspersec|"

static bool starts_with(struct bytes text, const char *prefix)
{
    return text.n >= strlen(prefix) && memcmp(text.p, prefix, strlen(prefix)) == 0;
}

static bool is_total(struct bytes label)
{
    return bytes_is(label, "total") || bytes_is(label, "totals") || bytes_is(label, "sum") ||
           bytes_is(label, "grand total");
}

/* ---- output of redis-cli ---- */

/* Removes the positions from a line such as `2)  1) "key"`, and returns how many there were. */
static int cut_positions(struct bytes *line)
{
    for (int n = 0;; n++) {
        size_t digits = 0;
        *line = sheet_trim(*line);
        while (digits < line->n && isdigit((unsigned char)line->p[digits]))
            digits++;
        struct bytes rest = bytes_of(line->p + digits, line->n - digits);
        if (digits == 0 || !starts_with(rest, ") "))
            return n;
        *line = bytes_of(rest.p + 2, rest.n - 2);
    }
}

static bool is_cli_output(const struct sheet *s)
{
    enum { LINES = 10 };
    struct bytes ahead = sheet_ahead(s), line;
    for (int i = 0; i < LINES && sheet_cut_line(&ahead, &line); i++)
        if (cut_positions(&line) && starts_with(line, "\""))
            return true;
    return false;
}

/* The first element of a SCAN reply is the cursor, and the second is an array. */
static bool is_cursor(const struct sheet *s)
{
    struct bytes ahead = sheet_ahead(s), next;
    if (!sheet_cut_line(&ahead, &next) || !starts_with(next, "2) "))
        return false;
    return cut_positions(&next) > 1 || starts_with(next, "(empty");
}

/* A prompt with its command, or a remark such as "(empty array)" or "(0.52s)". */
static bool is_cli_chatter(struct bytes line)
{
    const char *space = memchr(line.p, ' ', line.n), *last = space ? space - 1 : line.p + line.n - 1;
    return line.p[0] == '(' || *last == '>' || *last == '$' || *last == '#';
}

static void read_cli_output(struct sheet *s, struct tags *tags, struct slot_map *map)
{
    const struct load one = { .of = { [BY_KEYS] = 1 } };
    struct bytes line, key;
    while (sheet_next_line(s, &line)) {
        bool is_element = cut_positions(&line) && starts_with(line, "\"");
        if (is_element && !is_cursor(s)) {
            if (!sheet_unescape(s, line, &key))
                return;
            tags_add(tags, key, &one, map);
        } else if (starts_with(line, "(error)") || starts_with(line, "(integer)") ||
                   (!is_element && line.n && !is_cli_chatter(line) && tags_keys(tags))) {
            (void)sheet_fail(s, "'%.*s' is not a key as redis-cli prints it", SHEET_SHOW(line));
            return;
        }
    }
}

/* ---- key lists ---- */

enum { KEY_NAME, KEY_BYTES, KEY_OPS };

static const struct sheet_schema key_schema = {
    .layout = "key, bytes, operations",
    .separator = '\t',
    .required = 1,
    .n = 3,
    .columns = { { SHEET_TEXT, "|key|keys|keyname|name|rediskey|" }, { SHEET_COUNT, BYTES_NAMES },
                 { SHEET_AMOUNT, OPS_NAMES } },
};

/* A key can be named "total" as well, but its size is not the sum of the others. */
static bool is_total_of_keys(const struct sheet_row *row, const struct tags *tags)
{
    double sum = tags_total(tags, BY_MEMORY);
    return (row->text[KEY_NAME].n == 0 || is_total(row->text[KEY_NAME])) && tags_keys(tags) > 1 && sum > 0 &&
           fabs(row->number[KEY_BYTES] - sum) < 1;
}

static void read_key_rows(struct sheet *s, struct tags *tags, struct slot_map *map, bool *has_memory, bool *has_ops)
{
    bool plain = s->options.format == SHEET_PLAIN;
    struct sheet_row row;
    sheet_find_layout(s);
    while (sheet_next_row(s, &row)) {
        struct bytes key = row.text[KEY_NAME];
        if (!plain && is_total_of_keys(&row, tags)) {
            sheet_note(s, "the row with the totals is skipped");
            continue;
        }
        if (!plain && sheet_trim(key).n != key.n)
            sheet_note(s, "the spaces around '%.*s' are read as part of the key", SHEET_SHOW(key));
        if (!plain && key.n == 0)
            sheet_note(s, "the empty cell is read as a key with an empty name");
        *has_memory |= row.text[KEY_BYTES].n > 0;
        *has_ops |= row.text[KEY_OPS].n > 0;
        struct load l = { { [BY_KEYS] = 1, [BY_MEMORY] = row.number[KEY_BYTES], [BY_OPS] = row.number[KEY_OPS] } };
        tags_add(tags, key, &l, map);
    }
}

static bool is_key_report(const struct sheet *s)
{
    struct bytes text = sheet_trim(sheet_ahead(s));
    return starts_with(text, "# Scanning the entire keyspace") || starts_with(text, "\n# Scanning the entire keyspace");
}

bool keyfile_read(FILE *from, const struct sheet_options *options, struct tags *tags, struct slot_map *map,
                  bool *ret_has_memory, bool *ret_has_ops, struct sheet_report *report)
{
    struct sheet s;
    *ret_has_memory = *ret_has_ops = false;
    if (!sheet_open(&s, from, &key_schema, options, report))
        return sheet_close(&s);
    if (options->format == SHEET_AUTO && is_key_report(&s))
        (void)sheet_fail(&s, "the file is a report of redis-cli --bigkeys or a similar option; use redis-cli --scan");
    else if (options->format == SHEET_AUTO && is_cli_output(&s))
        read_cli_output(&s, tags, map);
    else
        read_key_rows(&s, tags, map, ret_has_memory, ret_has_ops);
    s.line = 0;
    if (tags_keys(tags) == 0)
        (void)sheet_fail(&s, "the file contains no keys");
    return sheet_close(&s);
}

/* ---- slot tables ---- */

enum { SLOT_NUMBER, SLOT_OWNER, SLOT_LOADS };

static const struct sheet_schema slot_schema = {
    .layout = "slot, owner, keys, bytes, cpu, ops",
    .separator = ' ',
    .has_comments = true,
    .required = 3,
    .n = SLOT_LOADS + METRICS,
    .columns = { { SHEET_COUNT, "|slot|hashslot|" }, { SHEET_TEXT, "|owner|master|primary|node|nodeid|shard|" },
                 { SHEET_COUNT, "|keys|keycount|" }, { SHEET_COUNT, BYTES_NAMES },
                 { SHEET_AMOUNT, "|cpu|cpuus|cpuusec|" }, { SHEET_AMOUNT, OPS_NAMES } },
};

/* Returns false after reporting an error. "-" is owner -1. */
static bool find_owner(struct sheet *s, struct slot_map *map, struct bytes name, int *ret_owner)
{
    char id[sizeof(map->masters->id)];
    if (name.n >= sizeof(id))
        return sheet_fail(s, "the name of the owner is longer than %zu bytes", sizeof(id) - 1);
    (void)snprintf(id, sizeof(id), "%.*s", (int)name.n, name.p);
    *ret_owner = -1;
    if (strcmp(id, "-") == 0)
        return true;
    for (*ret_owner = 0; *ret_owner < map->masters_n; ++*ret_owner)
        if (strcmp(map->masters[*ret_owner].id, id) == 0)
            return true;
    return slot_map_add_master(map, id, "", 0) >= 0 || sheet_fail(s, "there are more than %d owners", MASTERS_MAX);
}

static bool add_slot(struct sheet *s, const struct sheet_row *row, struct slot_map *map)
{
    double number = row->number[SLOT_NUMBER];
    int owner = -1;
    if (!row->text[SLOT_NUMBER].n || !row->text[SLOT_OWNER].n || (!s->header.n && !row->text[SLOT_LOADS].n))
        return sheet_fail(s, "a value is missing; the columns are %s", slot_schema.layout);
    if (number >= SLOTS || number != floor(number))
        return sheet_fail(s, "'%.*s' is not a slot from 0 to %d", SHEET_SHOW(row->text[SLOT_NUMBER]), SLOTS - 1);
    int slot = (int)number;
    if (map->owner[slot] >= 0)
        return sheet_fail(s, "slot %d is listed twice", slot);
    if (!find_owner(s, map, row->text[SLOT_OWNER], &owner))
        return false;
    map->owner[slot] = (int16_t)owner;
    memcpy(map->loads[slot].of, row->number + SLOT_LOADS, sizeof(map->loads[slot].of));
    return true;
}

bool slotfile_read(FILE *from, const struct sheet_options *options, struct slot_map *map, struct sheet_report *report)
{
    struct sheet s;
    struct sheet_row row;
    if (!sheet_open(&s, from, &slot_schema, options, report))
        return sheet_close(&s);
    sheet_find_layout(&s);
    while (sheet_next_row(&s, &row) && add_slot(&s, &row, map))
        ;
    s.line = 0;
    if (map->masters_n == 0)
        (void)sheet_fail(&s, "the file contains no slot with an owner");
    return sheet_close(&s);
}
