/* Hashes with field expiry (see hash.h).
 *
 * A small hash is a block of indexed triples (triples.h). A large hash is the table of hash.c, whose items hold the
 * expiry (hash_item.h) and which finds due items as the keyspace does.
 *
 * Writing a field with an expiry always allocates a new item, which is simpler than updating in place and is rare. */
#include "common/heap.h"
#include "server/types/block.h"
#include "server/types/hash_item.h"
#include "server/types/triples.h"

msec_t hash_hidden_before;

/* ---- items ---- */

size_t hash_timed_size(const uint8_t *value)
{
    return MEMBER_TIME_SIZE + value_bytes(value + MEMBER_TIME_SIZE);
}

static msec_t rest_time(const uint8_t *value)
{
    if (!member_rest_is_timed(value))
        return HASH_NO_TIME;
    uint64_t t = 0;
    memcpy(&t, value + 1, MEMBER_TIME_SIZE - 1);
    return (msec_t)(t >> 1);
}

bool hash_timed_value(const uint8_t *value, struct element *ret)
{
    (void)value_get(value + MEMBER_TIME_SIZE, ret);
    return !hash_time_hides(rest_time(value));
}

static void *timed_item(struct bytes field, struct bytes value, struct blob *shared, msec_t at)
{
    size_t time = at == HASH_NO_TIME ? 0 : MEMBER_TIME_SIZE;
    void *item = slab_alloc(member_name_size(field.n) + time + value_size(value.n));
    uint8_t *p = member_write_name(item, field);
    if (time) {
        uint64_t t = (uint64_t)at << 1 | 1;
        *p = MEMBER_TIMED;
        memcpy(p + 1, &t, MEMBER_TIME_SIZE - 1);
    }
    hash_write_value(p + time, value, shared);
    return item;
}

static msec_t stored_time(msec_t at)
{
    return at > HASH_TIME_MAX ? HASH_TIME_MAX : at;
}

/* ---- the table ---- */

/* Replaces an item. `value` may point into the old one. */
static void table_exchange(struct members *m, const struct table_at *at, struct bytes value, struct blob *shared,
                           msec_t time)
{
    void *old = table_slot_item(at->bucket, at->slot);
    void *new = timed_item(member_name(old), value, shared, time);
    m->item_bytes += member_memory(&hash_item_ops, new);
    m->item_bytes -= member_memory(&hash_item_ops, old);
    m->timed += (uint64_t)(time != HASH_NO_TIME) - (member_due(old) != TABLE_NOT_DUE);
    table_replace(&m->table, at, new, member_due(new));
    size_t n = hash_item_ops.size(old);
    hash_item_ops.done(old);
    slab_free(old, n);
}

static bool table_put(struct members *m, struct bytes field, struct bytes value, struct blob *shared, msec_t time)
{
    uint64_t hash = hash_bytes(field);
    struct table_at at;
    const void *old = members_find(m, hash, field, &at);
    if (old) {
        table_exchange(m, &at, value, shared, time == HASH_KEEP_TIME ? rest_time(value_at(old)) : time);
        return false;
    }
    time = time == HASH_KEEP_TIME ? HASH_NO_TIME : time;
    members_insert_due(m, &hash_item_ops, hash, timed_item(field, value, shared, time));
    return true;
}

static bool table_set_time(struct members *m, struct bytes field, msec_t time)
{
    struct table_at at;
    const void *old = members_find(m, hash_bytes(field), field, &at);
    if (!old)
        return false;
    struct element value;
    (void)value_get(value_at(old), &value);
    table_exchange(m, &at, value.s, value.blob, time);
    return true;
}

struct members *hash_copy_table(const struct members *m)
{
    struct members *copy = members_new(m->table.count);
    struct members_walk w;
    members_walk_begin(&w, m);
    for (const void *item; (item = members_walk_next(&w));) {
        size_t n = hash_item_ops.size(item);
        void *twin = memcpy(slab_alloc(n), item, n);
        hash_item_ops.copied(twin);
        members_insert_due(copy, &hash_item_ops, hash_bytes(member_name(twin)), twin);
    }
    return copy;
}

size_t hash_due_memory(const struct members *m)
{
    const struct heap *due = m->table.due;
    return due ? mem_usable(due) + (due->slots ? mem_usable(due->slots) : 0) : 0;
}

static unsigned table_expire(struct members *m, int64_t now, unsigned max, value_gone *gone, void *ctx)
{
    void *items[HASH_EXPIRE_MAX];
    struct bytes names[HASH_EXPIRE_MAX];
    unsigned n = table_take_due(&m->table, &member_kind, now, items, max);
    if (n == 0)
        return 0;
    for (unsigned i = 0; i < n; i++)
        names[i] = member_name(items[i]);
    gone(ctx, names, n);
    for (unsigned i = 0; i < n; i++) {
        struct table_at at = table_locate(&m->table, hash_bytes(names[i]), items[i]);
        members_remove(m, &hash_item_ops, &at);
    }
    m->timed -= n;
    return n;
}

static bool table_delete(struct members *m, struct bytes field)
{
    struct table_at at;
    const void *item = members_find(m, hash_bytes(field), field, &at);
    if (!item)
        return false;
    m->timed -= member_due(item) != TABLE_NOT_DUE;
    members_remove(m, &hash_item_ops, &at);
    return true;
}

/* ---- triples ---- */

/* Returns the start of the field's triple, or NULL. */
static const uint8_t *triple_of(const uint8_t *t, struct bytes field)
{
    uint32_t i;
    return triples_find(t, field, &i) ? triples_at(t, i) : NULL;
}

bool triples_get(struct value_ref hash, struct bytes field, struct element *ret_value)
{
    const uint8_t *p = triple_of(hash.object, field);
    if (!p || hash_time_hides(triple_time(p)))
        return false;
    lp_get(triple_value(p), ret_value);
    return true;
}

/* Returns the expiry. */
static inline msec_t triple_read(const uint8_t *p, struct element *ret_field, struct element *ret_value)
{
    lp_get(triple_field(p), ret_field);
    lp_get(triple_value(p), ret_value);
    return triple_time(p);
}

static void triples_become_table(struct value_ref *hash)
{
    uint8_t *t = hash->object;
    struct members *m = members_new(triples_count(t));
    for (uint32_t i = 0; i < triples_count(t); i++) {
        char field_scratch[ELEMENT_SCRATCH], value_scratch[ELEMENT_SCRATCH];
        struct element field, value;
        msec_t at = triple_read(triples_at(t, i), &field, &value);
        table_put(m, element_text(&field, field_scratch), element_text(&value, value_scratch), NULL, at);
    }
    lp_free(t);
    *hash = (struct value_ref){ m, ENC_HASHTABLE_TIMES };
}

static bool triples_put(struct value_ref *hash, struct bytes field, struct bytes value, msec_t at,
                        const struct types_limits *limits)
{
    uint8_t *t = hash->object;
    uint32_t i;
    if (!triples_find(t, field, &i)) {
        triples_append(&t, field, value, at == HASH_KEEP_TIME ? HASH_NO_TIME : at);
        hash->object = t;
        if (triples_count(t) > listpack_limit(limits))
            triples_become_table(hash);
        return true;
    }
    if (at != HASH_KEEP_TIME)
        triples_set_time(&t, i, at);
    triples_set_value(&t, i, value);
    hash->object = t;
    return false;
}

static unsigned triples_expire(struct value_ref *hash, int64_t now, unsigned max, value_gone *gone, void *ctx)
{
    struct bytes names[HASH_EXPIRE_MAX];
    char scratch[HASH_EXPIRE_MAX][ELEMENT_SCRATCH];
    uint8_t *t = hash->object;
    unsigned n = 0;
    for (uint32_t i = 0; i < triples_count(t) && n < max; i++) {
        const uint8_t *p = triples_at(t, i);
        if (triple_is_due(p, now)) {
            struct element field;
            lp_get(triple_field(p), &field);
            names[n] = element_text(&field, scratch[n]);
            n++;
        }
    }
    if (n == 0)
        return 0;
    gone(ctx, names, n);
    triples_delete_due(&t, now, n);
    hash->object = t;
    return n;
}

bool hash_load_triples(const uint8_t *lp, const struct lp_facts *facts, const struct types_limits *limits,
                       struct value_ref *ret_hash)
{
    if (facts->count % 3 || facts->count / 3 > listpack_limit(limits) || !listpack_takes(limits, facts->text_max))
        return false;
    struct value_ref hash = { triples_from_listpack(lp, true), ENC_LISTPACK_TIMES };
    if (!hash.object || !hash_any_field_timed(hash)) {
        lp_free(hash.object);
        return false;
    }
    *ret_hash = hash;
    return true;
}

/* ---- both encodings ---- */

/* Converts the hash to an encoding that supports field expiry. */
static void take_times(struct value_ref *hash)
{
    if (hash->enc == ENC_LISTPACK) {
        uint8_t *t = triples_from_listpack(hash->object, false);
        if (t) {
            lp_free(hash->object);
            *hash = (struct value_ref){ t, ENC_LISTPACK_TIMES };
            return;
        }
        hash_become_table(hash);
    }
    hash->enc = ENC_HASHTABLE_TIMES;
}

bool hash_put(struct value_ref *hash, struct bytes field, struct bytes value, struct blob *shared, msec_t at,
              const struct types_limits *limits)
{
    if (!hash_has_times(*hash)) {
        if (at == HASH_NO_TIME || at == HASH_KEEP_TIME)
            return hash_set(hash, field, value, shared, limits);
        take_times(hash);
    }
    at = stored_time(at);
    if (hash->enc == ENC_LISTPACK_TIMES) {
        if (listpack_takes(limits, field.n) && listpack_takes(limits, value.n) &&
            triples_fit(hash->object, field.n + value.n))
            return triples_put(hash, field, value, at, limits);
        triples_become_table(hash);
    }
    return table_put(hash->object, field, value, shared, at);
}

bool hash_set_time(struct value_ref *hash, struct bytes field, msec_t at)
{
    struct element value;
    if (!hash_has_times(*hash)) {
        if (!hash_get(*hash, field, &value))
            return false;
        if (at == HASH_NO_TIME)
            return true;
        take_times(hash);
    }
    at = stored_time(at);
    if (hash->enc == ENC_HASHTABLE_TIMES)
        return table_set_time(hash->object, field, at);
    uint8_t *t = hash->object;
    uint32_t i;
    if (!triples_find(t, field, &i))
        return false;
    triples_set_time(&t, i, at);
    hash->object = t;
    return true;
}

bool hash_get_and_set_time(struct value_ref *hash, struct bytes field, msec_t at, struct element *ret_value)
{
    if (hash->enc != ENC_LISTPACK_TIMES)
        return hash_get(*hash, field, ret_value) && hash_set_time(hash, field, at) && hash_get(*hash, field, ret_value);
    uint8_t *t = hash->object;
    uint32_t i;
    if (!triples_find(t, field, &i) || hash_time_hides(triple_time(triples_at(t, i))))
        return false;
    triples_set_time(&t, i, stored_time(at));
    hash->object = t;
    lp_get(triple_value(triples_at(t, i)), ret_value);
    return true;
}

/* Also finds expired fields. */
static bool find_time(struct value_ref *hash, struct bytes field, msec_t *ret_at)
{
    if (hash->enc == ENC_LISTPACK_TIMES) {
        const uint8_t *p = triple_of(hash->object, field);
        if (p)
            *ret_at = triple_time(p);
        return p != NULL;
    }
    const void *item = members_find(hash->object, hash_bytes(field), field, NULL);
    if (item)
        *ret_at = rest_time(value_at(item));
    return item != NULL;
}

bool hash_get_time(struct value_ref *hash, struct bytes field, msec_t *ret_at)
{
    struct element value;
    msec_t at = HASH_NO_TIME;
    if (!(hash_has_times(*hash) ? find_time(hash, field, &at) : hash_get(*hash, field, &value)) || hash_time_hides(at))
        return false;
    *ret_at = at;
    return true;
}

bool hash_is_hidden(struct value_ref hash, struct bytes field)
{
    msec_t at;
    return hash_has_times(hash) && find_time(&hash, field, &at) && hash_time_hides(at);
}

bool hash_delete_timed(struct value_ref *hash, struct bytes field)
{
    if (hash->enc != ENC_LISTPACK_TIMES)
        return table_delete(hash->object, field);
    uint8_t *t = hash->object;
    uint32_t i;
    if (!triples_find(t, field, &i))
        return false;
    triples_delete(&t, i);
    hash->object = t;
    return true;
}

int64_t hash_due(struct value_ref hash)
{
    if (hash.enc == ENC_LISTPACK_TIMES)
        return triples_due(hash.object);
    const struct members *m = hash.object;
    return hash.enc == ENC_HASHTABLE_TIMES && m->timed ? table_next_due(&m->table) : TABLE_NOT_DUE;
}

void hash_correct_due(struct value_ref hash, unsigned *retries)
{
    struct members *m = hash.object;
    if (hash.enc == ENC_HASHTABLE_TIMES && m->timed)
        (void)table_earliest(&m->table, &member_kind, retries);
}

bool hash_any_field_timed(struct value_ref hash)
{
    if (hash.enc != ENC_LISTPACK_TIMES)
        return hash_due(hash) != TABLE_NOT_DUE;
    for (uint32_t i = 0; i < triples_count(hash.object); i++) {
        if (triple_time(triples_at(hash.object, i)) != HASH_NO_TIME)
            return true;
    }
    return false;
}

unsigned hash_expire(struct value_ref *hash, int64_t now, unsigned max, value_gone *gone, void *ctx)
{
    max = max < HASH_EXPIRE_MAX ? max : HASH_EXPIRE_MAX;
    if (hash->enc == ENC_LISTPACK_TIMES)
        return triples_expire(hash, now, max, gone, ctx);
    return hash->enc == ENC_HASHTABLE_TIMES ? table_expire(hash->object, now, max, gone, ctx) : 0;
}

uint64_t hash_visible_walk(struct value_ref hash)
{
    if (hash_due(hash) >= hash_hidden_before)
        return hash_count(hash);
    struct hash_walk w;
    struct element field, value;
    uint64_t n = 0;
    hash_walk_begin(&w, hash);
    while (hash_walk_next(&w, &field, &value))
        n++;
    return n;
}

/* ---- walking and choosing ---- */

void triples_walk_begin(struct hash_walk *w)
{
    w->members = (struct members_walk){ .done = true };
    w->next_triple = 0;
}

static bool triples_walk_next_time(struct hash_walk *w, struct element *ret_field, struct element *ret_value,
                                  msec_t *ret_at)
{
    if (w->next_triple == triples_count(w->hash.object))
        return false;
    *ret_at = triple_read(triples_at(w->hash.object, w->next_triple++), ret_field, ret_value);
    return true;
}

bool triples_walk_next(struct hash_walk *w, struct element *ret_field, struct element *ret_value)
{
    msec_t at;
    while (triples_walk_next_time(w, ret_field, ret_value, &at)) {
        if (!hash_time_hides(at))
            return true;
    }
    return false;
}

bool hash_walk_next_time(struct hash_walk *w, struct element *ret_field, struct element *ret_value, msec_t *ret_at)
{
    *ret_at = HASH_NO_TIME;
    if (!hash_has_times(w->hash))
        return hash_walk_next(w, ret_field, ret_value);
    if (w->hash.enc == ENC_LISTPACK_TIMES)
        return triples_walk_next_time(w, ret_field, ret_value, ret_at);
    const void *item = members_walk_next(&w->members);
    if (!item)
        return false;
    (void)elements_of(item, ret_field, ret_value);
    *ret_at = rest_time(value_at(item));
    return true;
}

/* If most fields are hidden, each call walks the whole hash. Callers that draw many times must allow for that. */
bool hash_random_visible(struct value_ref hash, struct prng *r, struct element *ret_field, struct element *ret_value)
{
    enum { DRAWS = 100, LISTPACK_DRAWS = 3 };
    const struct members *m = hash.object;
    for (int i = 0; hash.enc == ENC_HASHTABLE_TIMES && i < DRAWS; i++) {
        if (elements_of(table_random(&m->table, r), ret_field, ret_value))
            return true;
    }
    for (int i = 0; hash.enc == ENC_LISTPACK_TIMES && i < LISTPACK_DRAWS; i++) {
        const uint8_t *p = triples_at(hash.object, (uint32_t)prng_below(r, triples_count(hash.object)));
        if (!hash_time_hides(triple_read(p, ret_field, ret_value)))
            return true;
    }
    uint64_t n = hash_visible(hash);
    struct hash_walk w;
    hash_walk_begin(&w, hash);
    for (uint64_t i = n ? prng_below(r, n) + 1 : 0; i > 0; i--)
        (void)hash_walk_next(&w, ret_field, ret_value);
    return n > 0;
}
