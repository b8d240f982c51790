/* See import_filling.h. */
#include "server/request/import_filling.h"

#include "common/num.h"
#include "server/types/zset.h"

enum {
    FIRST_ELEMENT = 2,   /* its position in the arguments */
    FETCHED_MAX = 256,   /* The lines of so many elements fit in the CPU's cache, and a piece has no more. */
    GROWN_SEGMENTS = 16, /* for each piece; they hold far more than a piece, so the table grows ahead of the data */
};

void import_filling_announce(struct import_filling *f, uint64_t elements)
{
    *f = (struct import_filling){ .growth = { .announced = elements } };
}

bool import_filling_applies(const struct command_entry *cmd)
{
    return command_is(cmd, "hset") || command_is(cmd, "sadd") || command_is(cmd, "zadd");
}

/* Returns NULL unless the key exists and keeps its elements in a table. */
static struct members *members_of(const struct entry *e)
{
    if (!e)
        return NULL;
    if (entry_type(e) == TYPE_ZSET && entry_encoding(e) == ENC_SKIPLIST)
        return zset_members(entry_collection(e));
    if (entry_type(e) != TYPE_HASH && entry_type(e) != TYPE_SET)
        return NULL;
    return entry_encoding(e) == ENC_HASHTABLE ? entry_object(e) : NULL;
}

static void prefetch_names(const struct members *m, const struct bytes *names, unsigned n, size_t step)
{
    struct table_lines lines[FETCHED_MAX];
    for (unsigned i = 0; i < n; i++)
        lines[i] = table_lines_to_insert(&m->table, hash_bytes(names[i * step]));
    for (unsigned i = 0; i < n; i++)
        table_fetch_lines(&lines[i]);
}

/* A forwarded ZADD can have options where a piece has scores. They do not parse, and a wrong guess is harmless. */
static void prefetch_scores(struct value_ref zset, const struct bytes *pairs, unsigned n)
{
    double scores[FETCHED_MAX];
    unsigned parsed = 0;
    while (parsed < n && num_parse_double(pairs[(size_t)2 * parsed], &scores[parsed]))
        parsed++;
    zset_prefetch_scores(zset, scores, parsed);
}

void import_filling_prefetch(struct db *db, const struct bytes *argv, unsigned argc)
{
    const struct entry *e = ks_find(db, argv[1], KS_ASIDE);
    const struct members *m = members_of(e);
    if (!m || m->table.count <= TABLE_CACHED_MAX)
        return;
    const struct bytes *elements = argv + FIRST_ELEMENT;
    unsigned step = entry_type(e) == TYPE_SET ? 1 : 2, n = (argc - FIRST_ELEMENT) / step;
    n = n < FETCHED_MAX ? n : FETCHED_MAX;
    if (entry_type(e) == TYPE_ZSET) {
        prefetch_scores(entry_collection(e), elements, n);
        prefetch_names(m, elements + 1, n, step);
    } else {
        prefetch_names(m, elements, n, step);
    }
}

void import_filling_grow(struct import_filling *f, struct db *db, struct bytes key)
{
    if (f->growth.target == f->growth.announced && f->growth.pos == 0)
        return; /* Nothing is announced, or the table has its final size. */
    if (!f->has_key) {
        f->has_key = true;
        f->key_hash = hash_bytes(key);
    }
    if (f->key_hash != hash_bytes(key))
        return; /* The source has forwarded a client's write to another key. */
    struct members *m = members_of(ks_find(db, key, KS_ASIDE));
    if (m)
        table_grow_some(&m->table, &member_kind, &f->growth, GROWN_SEGMENTS);
}
