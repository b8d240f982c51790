/* See keyset.h. */
#include "keyset.h"

#include "common/memory/alloc.h"
#include "common/text.h"
#include "common/xxh3.h"

static size_t *bucket_of(const struct keyset *s, int db, struct bytes key)
{
    for (size_t i = xxh3(key) + (size_t)db;; i++) {
        size_t *bucket = &s->buckets[i & (s->buckets_n - 1)];
        if (!*bucket || (s->items[*bucket - 1].db == db && bytes_eq(s->items[*bucket - 1].key, key)))
            return bucket;
    }
}

struct keyset_item *keyset_find(const struct keyset *s, int db, struct bytes key)
{
    size_t at = s->n ? *bucket_of(s, db, key) : 0;
    return at ? &s->items[at - 1] : NULL;
}

static void grow(struct keyset *s)
{
    s->buckets_n = s->buckets_n ? s->buckets_n * 2 : 64;
    s->items = mem_realloc(s->items, s->buckets_n / 2 * sizeof(*s->items));
    mem_free(s->buckets);
    s->buckets = mem_zalloc(s->buckets_n * sizeof(*s->buckets));
    for (size_t i = 0; i < s->n; i++)
        *bucket_of(s, s->items[i].db, s->items[i].key) = i + 1;
}

struct keyset_item *keyset_add(struct keyset *s, int db, struct bytes key)
{
    if (s->n == s->buckets_n / 2)
        grow(s);
    size_t *bucket = bucket_of(s, db, key);
    if (!*bucket) {
        s->items[s->n] = (struct keyset_item){ .db = db, .key = arena_copy(&s->arena, key) };
        *bucket = ++s->n;
    }
    return &s->items[*bucket - 1];
}

void keyset_clear(struct keyset *s)
{
    mem_free(s->items);
    mem_free(s->buckets);
    arena_done(&s->arena);
    *s = (struct keyset){ 0 };
}

void keyset_format_item(const struct keyset_item *item, const char *kind, struct buf *text)
{
    (void)buf_printf(text, "%s ", kind);
    (void)text_quote(text, item->key);
    (void)buf_append_char(text, ' ');
    (void)text_quote(text, item->text);
    (void)buf_append_char(text, '\n');
}
