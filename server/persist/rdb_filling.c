/* See rdb_filling.h. */
#include "server/persist/rdb_filling.h"

#include "server/persist/rdb_peek.h"

struct rdb_filling rdb_filling_of(const struct rdb_reader *r, enum rdb_element element, uint64_t announced)
{
    return (struct rdb_filling){ .element = element,
                                 .growth = { .announced = announced,
                                             .trusted = rdb_reader_trust(r, announced),
                                             .target = rdb_reader_trust_elements(r, announced) } };
}

static const uint8_t *skip_rest(enum rdb_element element, const uint8_t *p, const uint8_t *end)
{
    switch (element) {
    case RDB_NAME_ONLY: return p;
    case RDB_NAME_AND_SCORE: return (size_t)(end - p) >= sizeof(double) ? p + sizeof(double) : NULL;
    case RDB_NAME_AND_STRING: return rdb_peek_past(p, end);
    case RDB_NAME_AND_OTHER: break;
    }
    return NULL;
}

void rdb_filling_look_ahead(struct rdb_filling *f, const struct rdb_reader *r, struct members *m)
{
    enum { SEGMENTS = 8 };
    struct table_lines lines[TABLE_FETCH_MAX];
    char text[RDB_PEEK_MAX];
    struct bytes name;
    unsigned n = 0;
    table_grow_some(&m->table, &member_kind, &f->growth, SEGMENTS);
    const uint8_t *p = f->element == RDB_NAME_AND_OTHER ? NULL : r->buf + r->at, *end = r->buf + r->end;
    /* Decompressing a name twice would cost more than the prefetch saves. */
    while (n < TABLE_FETCH_MAX && p && p < end && *p != RDB_STR_LZF && (p = rdb_peek_string(p, end, text, &name))) {
        lines[n++] = table_lines_to_insert(&m->table, hash_bytes(name));
        p = skip_rest(f->element, p, end);
    }
    for (unsigned i = 0; i < n; i++)
        table_fetch_lines(&lines[i]);
    f->fetched = n ? n : TABLE_FETCH_MAX;
}
