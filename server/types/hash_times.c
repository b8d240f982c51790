/* Hashes with field expiry (see hash.h).
 *
 * A small hash is a listpack of (field, value, expiry) triples, searched linearly. The expiry takes 10 bytes, or 2 for
 * the 0 that means none. A large hash is the table of hash.c, whose items hold the expiry (hash_item.h) and which finds
 * due items as the keyspace does.
 *
 * Writing a field with an expiry always allocates a new item, which is simpler than updating in place and is rare. */
#include "common/heap.h"
#include "common/work.h"
#include "server/types/block.h"
#include "server/types/hash_item.h"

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

/* ---- the listpack ---- */

struct triple {
    uint8_t *field, *value, *time;
};

static struct triple triple_at(uint8_t *p)
{
    uint8_t *value = lp_skip(p);
    return (struct triple){ p, value, lp_skip(value) };
}

/* Returns the field if it is the one at `p` or the next one. */
static uint8_t *field_near(uint8_t *p, struct bytes field)
{
    for (int i = 0; i < 2 && !lp_is_end(p); i++, p = lp_skip(triple_at(p).time)) {
        if (lp_equals(p, field))
            return p;
    }
    return NULL;
}

/* Commands often name many fields in the order in which they were added, so this first looks where the previous search
 * ended. That offset stays at the start of a triple, because changes affect only the triple found and what follows. */
static bool triple_find(struct value_ref *hash, struct bytes field, struct triple *ret)
{
    uint8_t *lp = hash->object, *p = hash->last_found ? field_near(lp + hash->last_found, field) : NULL;
    if (!p) {
        work_count(1);
        p = lp_find(lp_begin(lp), field, 2);
    }
    if (!p)
        return false;
    hash->last_found = (uint32_t)(p - lp);
    *ret = triple_at(p);
    return true;
}

static msec_t triple_time(const struct triple *t)
{
    int64_t at;
    bool is_time = lp_get_i64(t->time, &at);
    ASSERT(is_time);
    return at == 0 ? HASH_NO_TIME : at;
}

static int64_t triples_time(msec_t at) /* 0 means no expiry, so time 0 is stored as 1 */
{
    return at == HASH_NO_TIME ? 0 : at == 0 ? 1 : at;
}

bool triples_get(struct value_ref hash, struct bytes field, struct element *ret_value)
{
    struct triple t;
    if (!triple_find(&hash, field, &t) || hash_time_hides(triple_time(&t)))
        return false;
    lp_get(t.value, ret_value);
    return true;
}

static bool triples_delete(struct value_ref *hash, struct bytes field)
{
    struct triple t;
    uint8_t *lp = hash->object;
    if (!triple_find(hash, field, &t))
        return false;
    lp_delete(&lp, t.field, 3);
    hash->object = lp;
    return true;
}

static void triples_append(uint8_t **lp, struct bytes field, struct bytes value, msec_t at)
{
    lp_append_pair(lp, field, value);
    lp_append_i64(lp, triples_time(at));
}

/* Converts a listpack of pairs to triples. */
static void become_triples(struct value_ref *hash)
{
    uint8_t *lp = lp_new();
    for (const uint8_t *p = lp_begin(hash->object); !lp_is_end(p);) {
        const uint8_t *next = lp_skip(lp_skip(p));
        lp_append_entries(&lp, p, (size_t)(next - p), 2);
        lp_append_i64(&lp, 0);
        p = next;
    }
    lp_free(hash->object);
    *hash = (struct value_ref){ lp, ENC_LISTPACK_TIMES };
}

static void triples_become_table(struct value_ref *hash)
{
    struct members *m = members_new(hash_count(*hash));
    for (uint8_t *p = lp_begin(hash->object); !lp_is_end(p);) {
        char field_scratch[ELEMENT_SCRATCH], value_scratch[ELEMENT_SCRATCH];
        struct triple t = triple_at(p);
        struct element field, value;
        lp_get(t.field, &field);
        lp_get(t.value, &value);
        table_put(m, element_text(&field, field_scratch), element_text(&value, value_scratch), NULL,
                  triple_time(&t));
        p = lp_skip(t.time);
    }
    lp_free(hash->object);
    *hash = (struct value_ref){ m, ENC_HASHTABLE_TIMES };
}

static bool triples_put(struct value_ref *hash, struct bytes field, struct bytes value, msec_t at,
                       const struct types_limits *limits)
{
    uint8_t *lp = hash->object;
    struct triple t;
    if (!triple_find(hash, field, &t)) {
        triples_append(&lp, field, value, at == HASH_KEEP_TIME ? HASH_NO_TIME : at);
        hash->object = lp;
        if (lp_count(lp) / 3 > listpack_limit(limits))
            triples_become_table(hash);
        return true;
    }
    if (at != HASH_KEEP_TIME) {
        size_t offset = (size_t)(t.value - lp);
        lp_replace_i64(&lp, t.time, triples_time(at));
        t.value = lp + offset;
    }
    lp_replace(&lp, t.value, value);
    hash->object = lp;
    return false;
}

/* Names of the fields that are due, at most `max`. */
static unsigned triples_due_names(const uint8_t *lp, int64_t now, unsigned max, struct bytes *ret_names,
                                 char (*scratch)[ELEMENT_SCRATCH])
{
    unsigned n = 0;
    for (uint8_t *p = lp_begin(lp); !lp_is_end(p) && n < max;) {
        struct triple t = triple_at(p);
        msec_t at = triple_time(&t);
        if (at != HASH_NO_TIME && at < now) {
            struct element field;
            lp_get(t.field, &field);
            ret_names[n] = element_text(&field, scratch[n]);
            n++;
        }
        p = lp_skip(t.time);
    }
    return n;
}

/* Copies the remaining fields to a new listpack, in contiguous runs. */
static unsigned triples_expire(struct value_ref *hash, int64_t now, unsigned max, value_gone *gone, void *ctx)
{
    struct bytes names[HASH_EXPIRE_MAX];
    char scratch[HASH_EXPIRE_MAX][ELEMENT_SCRATCH];
    unsigned n = triples_due_names(hash->object, now, max, names, scratch), left = n;
    if (n == 0)
        return 0;
    gone(ctx, names, n);
    uint8_t *lp = lp_new(), *run = lp_begin(hash->object), *p = run;
    uint32_t in_run = 0;
    while (left > 0) {
        struct triple t = triple_at(p);
        msec_t at = triple_time(&t);
        p = lp_skip(t.time);
        if (at == HASH_NO_TIME || at >= now) {
            in_run += 3;
            continue;
        }
        lp_append_entries(&lp, run, (size_t)(t.field - run), in_run);
        run = p;
        in_run = 0;
        left--;
    }
    uint32_t rest = lp_count(hash->object) - lp_count(lp) - 3 * n;
    lp_append_entries(&lp, run, (size_t)(lp_end(hash->object) - run), rest);
    lp_free(hash->object);
    *hash = (struct value_ref){ lp, ENC_LISTPACK_TIMES };
    return n;
}

static int64_t triples_due(const uint8_t *lp)
{
    int64_t due = TABLE_NOT_DUE;
    for (uint8_t *p = lp_begin(lp); !lp_is_end(p);) {
        struct triple t = triple_at(p);
        msec_t at = triple_time(&t);
        if (at != HASH_NO_TIME && at < due)
            due = at;
        p = lp_skip(t.time);
    }
    return due;
}

bool hash_triples_are_usable(const uint8_t *lp, size_t text_max, const struct types_limits *limits)
{
    if (lp_count(lp) % 3 || lp_count(lp) / 3 > listpack_limit(limits) || !listpack_takes(limits, text_max))
        return false;
    bool any_timed = false;
    for (uint8_t *p = lp_begin(lp); !lp_is_end(p);) {
        struct triple t = triple_at(p);
        int64_t at;
        if (!lp_get_i64(t.time, &at) || at < 0 || at > HASH_TIME_MAX)
            return false;
        any_timed |= at != 0;
        p = lp_skip(t.time);
    }
    return any_timed && lp_fits(lp, 0) && !lp_has_duplicates(lp, 3);
}

/* ---- both encodings ---- */

/* Converts the hash to an encoding that supports field expiry. */
static void take_times(struct value_ref *hash)
{
    if (hash->enc == ENC_LISTPACK)
        become_triples(hash);
    else if (hash->enc == ENC_HASHTABLE)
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
            lp_fits(hash->object, field.n + value.n + 3 * LP_OVERHEAD_MAX))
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
    struct triple t;
    uint8_t *lp = hash->object;
    if (!triple_find(hash, field, &t))
        return false;
    lp_replace_i64(&lp, t.time, triples_time(at));
    hash->object = lp;
    return true;
}

bool hash_get_and_set_time(struct value_ref *hash, struct bytes field, msec_t at, struct element *ret_value)
{
    if (hash->enc != ENC_LISTPACK_TIMES)
        return hash_get(*hash, field, ret_value) && hash_set_time(hash, field, at) && hash_get(*hash, field, ret_value);
    struct triple t;
    uint8_t *lp = hash->object;
    if (!triple_find(hash, field, &t) || hash_time_hides(triple_time(&t)))
        return false;
    size_t offset = (size_t)(t.value - lp);
    lp_replace_i64(&lp, t.time, triples_time(stored_time(at)));
    hash->object = lp;
    lp_get(lp + offset, ret_value);
    return true;
}

/* Also finds expired fields. */
static bool find_time(struct value_ref *hash, struct bytes field, msec_t *ret_at)
{
    if (hash->enc == ENC_LISTPACK_TIMES) {
        struct triple t;
        if (!triple_find(hash, field, &t))
            return false;
        *ret_at = triple_time(&t);
        return true;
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
    return hash->enc == ENC_LISTPACK_TIMES ? triples_delete(hash, field) : table_delete(hash->object, field);
}

int64_t hash_due(struct value_ref hash)
{
    if (hash.enc == ENC_LISTPACK_TIMES)
        return triples_due(hash.object);
    const struct members *m = hash.object;
    return hash.enc == ENC_HASHTABLE_TIMES && m->timed ? table_next_due(&m->table) : TABLE_NOT_DUE;
}

bool hash_any_field_timed(struct value_ref hash)
{
    if (hash.enc != ENC_LISTPACK_TIMES)
        return hash_due(hash) != TABLE_NOT_DUE;
    for (uint8_t *p = lp_begin(hash.object); !lp_is_end(p);) {
        struct triple t = triple_at(p);
        if (triple_time(&t) != HASH_NO_TIME)
            return true;
        p = lp_skip(t.time);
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
    w->packed = lp_begin(w->hash.object);
}

static bool triples_walk_next_time(struct hash_walk *w, struct element *ret_field, struct element *ret_value,
                                  msec_t *ret_at)
{
    if (lp_is_end(w->packed))
        return false;
    struct triple t = triple_at((uint8_t *)w->packed);
    lp_get(t.field, ret_field);
    lp_get(t.value, ret_value);
    *ret_at = triple_time(&t);
    w->packed = lp_skip(t.time);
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
        struct triple t = triple_at(lp_seek(hash.object, (int64_t)(3 * prng_below(r, hash_count(hash)))));
        lp_get(t.field, ret_field);
        lp_get(t.value, ret_value);
        if (!hash_time_hides(triple_time(&t)))
            return true;
    }
    uint64_t n = hash_visible(hash);
    struct hash_walk w;
    hash_walk_begin(&w, hash);
    for (uint64_t i = n ? prng_below(r, n) + 1 : 0; i > 0; i--)
        (void)hash_walk_next(&w, ret_field, ret_value);
    return n > 0;
}
