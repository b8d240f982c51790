/* See hash.h; the table's items are hash_item.h, fields with times are hash_times.c.
 *
 * A value is overwritten in place as long as its item keeps its size class. */
#include "server/types/hash.h"

#include "common/memory/alloc.h"
#include "common/sha.h"
#include "common/work.h"
#include "server/types/block.h"
#include "server/types/hash_item.h"
#include "server/types/listpack_form.h"
#include "server/types/relocate.h"
#include "server/types/triples.h"

/* ---- items ---- */

static void item_done(void *item)
{
    const uint8_t *value = value_at(item);
    if (*value != VALUE_BLOB)
        return;
    value = value_behind_time(value);
    if (*value == VALUE_BLOB)
        blob_unref(blob_at(value));
}

static size_t item_outside(const void *item)
{
    const uint8_t *value = value_at(item);
    if (*value != VALUE_BLOB)
        return 0;
    value = value_behind_time(value);
    return *value == VALUE_BLOB ? blob_allocated(blob_at(value)) : 0;
}

static void item_copied(void *item)
{
    item_replace_blob(item, blob_copy_or_ref);
}

const struct member_ops hash_item_ops = {
    .size = item_size,
    .done = item_done,
    .outside = item_outside,
    .copied = item_copied,
};

static struct blob *blob_for(struct bytes value, struct blob *shared)
{
    if (shared)
        return blob_ref(shared);
    struct blob *b = blob_new(value.n, value.n);
    memcpy(b->data, value.p, value.n);
    return b;
}

void hash_write_value(uint8_t *at, struct bytes value, struct blob *shared)
{
    if (value.n >= HASH_BLOB_MIN) {
        struct blob *b = blob_for(value, shared);
        *at = VALUE_BLOB;
        memcpy(at + 1, &b, sizeof b);
        return;
    }
    if (value.n < VALUE_LONG) {
        *at++ = (uint8_t)value.n;
    } else {
        uint16_t n = (uint16_t)value.n;
        *at++ = VALUE_LONG;
        memcpy(at, &n, sizeof n);
        at += sizeof n;
    }
    if (value.n)
        memcpy(at, value.p, value.n);
}

static void *item_new(struct bytes field, struct bytes value, struct blob *shared)
{
    void *item = slab_alloc(member_name_size(field.n) + value_size(value.n));
    hash_write_value(member_write_name(item, field), value, shared);
    return item;
}

/* ---- the table ---- */

static void table_add(struct members *m, uint64_t hash, struct bytes field, struct bytes value,
                      struct blob *shared)
{
    members_insert(m, &hash_item_ops, hash, item_new(field, value, shared));
}

static void table_overwrite(struct members *m, const struct table_at *at, struct bytes value,
                            struct blob *shared)
{
    void *item = table_slot_item(at->bucket, at->slot);
    size_t old = item_size(item), n = member_name_size(member_name(item).n) + value_size(value.n);
    m->item_bytes -= member_memory(&hash_item_ops, item);
    if (block_same_class(old, n)) {
        item_done(item);
        hash_write_value(value_at(item), value, shared);
    } else {
        void *other = item_new(member_name(item), value, shared);
        table_replace(&m->table, at, other, TABLE_NOT_DUE);
        item_done(item);
        slab_free(item, old);
        item = other;
    }
    m->item_bytes += member_memory(&hash_item_ops, item);
}

static bool table_set(struct members *m, struct bytes field, struct bytes value,
                      struct blob *shared)
{
    uint64_t hash = hash_bytes(field);
    struct table_at at;
    if (members_find(m, hash, field, &at)) {
        table_overwrite(m, &at, value, shared);
        return false;
    }
    table_add(m, hash, field, value, shared);
    return true;
}

/* ---- the whole ---- */

struct value_ref hash_new(void)
{
    return (struct value_ref){ lp_new(), ENC_LISTPACK };
}

/* The structure, whether fields may have times or not. */
static enum value_encoding without_times(enum value_encoding enc)
{
    return enc == ENC_LISTPACK_TIMES ? ENC_LISTPACK : enc == ENC_HASHTABLE_TIMES ? ENC_HASHTABLE : enc;
}

static void object_free(void *object, enum value_encoding enc)
{
    members_value_free(object, without_times(enc), &hash_item_ops);
}

static int object_free_some(void *object, enum value_encoding enc, unsigned effort)
{
    return members_value_free_some(object, without_times(enc), &hash_item_ops, effort);
}

static void *object_copy(const void *object, enum value_encoding enc)
{
    if (enc == ENC_HASHTABLE_TIMES)
        return hash_copy_table(object);
    return members_value_copy(object, without_times(enc), &hash_item_ops);
}

static uint64_t object_elements(const void *object, enum value_encoding enc)
{
    if (enc == ENC_LISTPACK)
        return lp_count(object) / 2;
    return enc == ENC_LISTPACK_TIMES ? triples_count(object) : ((const struct members *)object)->table.count;
}

static uint64_t object_memory(const void *object, enum value_encoding enc, uint64_t samples)
{
    (void)samples; /* exact figures are kept */
    size_t due = enc == ENC_HASHTABLE_TIMES ? hash_due_memory(object) : 0;
    return due + members_value_memory(object, without_times(enc));
}

static void object_digest(const void *object, enum value_encoding enc, unsigned char bits[SHA1_BYTES])
{
    struct hash_walk w;
    struct element field, value;
    msec_t at;
    hash_walk_begin(&w, (struct value_ref){ (void *)object, enc });
    while (hash_walk_next_time(&w, &field, &value, &at)) {
        char scratch[ELEMENT_SCRATCH];
        unsigned char pair[SHA1_BYTES] = { 0 };
        if (hash_time_hides(at))
            continue;
        digest_mix(pair, element_text(&field, scratch));
        digest_mix(pair, element_text(&value, scratch));
        if (at != HASH_NO_TIME)
            digest_mix(pair, bytes_of(scratch, num_format_i64(scratch, at)));
        digest_xor(bits, bytes_of(pair, sizeof(pair)));
    }
}

const struct value_ops hash_value_ops = {
    .free = object_free,
    .free_some = object_free_some,
    .copy = object_copy,
    .elements = object_elements,
    .memory = object_memory,
    .digest = object_digest,
    .relocate = hash_relocate,
    .due = hash_due,
    .expire = hash_expire,
};

/* ---- changing the encoding ---- */

static void become_table(struct value_ref *hash, uint64_t expected)
{
    uint64_t n = hash_count(*hash);
    struct members *m = members_new(n > expected ? n : expected);
    struct hash_walk w;
    struct element field, value;
    hash_walk_begin(&w, *hash);
    while (hash_walk_next(&w, &field, &value)) {
        char field_scratch[ELEMENT_SCRATCH], value_scratch[ELEMENT_SCRATCH];
        struct bytes name = element_text(&field, field_scratch);
        table_add(m, hash_bytes(name), name, element_text(&value, value_scratch), NULL);
    }
    hash_free(*hash);
    *hash = (struct value_ref){ m, ENC_HASHTABLE };
}

void hash_become_table(struct value_ref *hash)
{
    become_table(hash, 0);
}

void hash_reserve(struct value_ref *hash, uint64_t n, const struct types_limits *limits)
{
    if (n > listpack_limit(limits))
        become_table(hash, n);
}

void hash_expect(struct value_ref *hash, const struct bytes *args, size_t n,
                 const struct types_limits *limits)
{
    if (hash->enc != ENC_LISTPACK)
        return;
    size_t bytes = 0;
    bool fits = n / 2 <= listpack_limit(limits);
    for (size_t i = 0; i < n && fits; i++) {
        bytes += args[i].n; /* each is short: no overflow */
        fits = listpack_takes(limits, args[i].n) && lp_fits(hash->object, bytes);
    }
    if (!fits)
        become_table(hash, n / 2 > listpack_limit(limits) ? n / 2 : 0);
}

/* ---- fields ---- */

static uint8_t *listpack_find(const struct value_ref *hash, struct bytes field)
{
    return lp_find(lp_begin(hash->object), field, 1);
}

bool hash_get(struct value_ref hash, struct bytes field, struct element *ret_value)
{
    if (hash.enc == ENC_LISTPACK) {
        const uint8_t *p = listpack_find(&hash, field);
        if (p)
            lp_get(lp_skip(p), ret_value);
        return p != NULL;
    }
    if (__builtin_expect(hash.enc == ENC_LISTPACK_TIMES, 0))
        return triples_get(hash, field, ret_value);
    const void *item = members_find(hash.object, hash_bytes(field), field, NULL);
    return item && value_get(value_at(item), ret_value);
}

static bool listpack_set(struct value_ref *hash, struct bytes field, struct bytes value,
                         const struct types_limits *limits)
{
    uint8_t *lp = hash->object, *p = listpack_find(hash, field);
    if (p)
        lp_replace(&lp, lp_skip(p), value);
    else
        lp_append_pair(&lp, field, value);
    hash->object = lp;
    if (!p && lp_count(lp) / 2 > listpack_limit(limits))
        become_table(hash, 0);
    return !p;
}

bool hash_set(struct value_ref *hash, struct bytes field, struct bytes value, struct blob *shared,
              const struct types_limits *limits)
{
    if (hash->enc == ENC_LISTPACK) {
        if (listpack_takes(limits, field.n) && listpack_takes(limits, value.n) &&
            lp_fits(hash->object, field.n + value.n + 2 * LP_OVERHEAD_MAX))
            return listpack_set(hash, field, value, limits);
        become_table(hash, 0);
    }
    if (__builtin_expect(hash_has_times(*hash), 0))
        return hash_put(hash, field, value, shared, HASH_NO_TIME, limits);
    return table_set(hash->object, field, value, shared);
}

bool hash_delete(struct value_ref *hash, struct bytes field)
{
    if (hash->enc == ENC_LISTPACK) {
        uint8_t *lp = hash->object, *p = listpack_find(hash, field);
        if (!p)
            return false;
        work_count(lp_count(lp) / 2); /* Each pair is either compared or moved. */
        lp_delete(&lp, p, 2);
        hash->object = lp;
        return true;
    }
    if (__builtin_expect(hash_has_times(*hash), 0))
        return hash_delete_timed(hash, field);
    struct table_at at;
    if (!members_find(hash->object, hash_bytes(field), field, &at))
        return false;
    members_remove(hash->object, &hash_item_ops, &at);
    return true;
}

/* Field names in a table with linear probing. A slot holds an index into `names` plus one, or 0 if it is free. */
struct name_set {
    const struct bytes *names;
    uint32_t *slots;
    size_t mask;
};

static inline uint32_t *name_slot(const struct name_set *s, struct bytes name)
{
    size_t at = hash_bytes(name) & s->mask;
    while (s->slots[at] && !bytes_eq(s->names[s->slots[at] - 1], name))
        at = (at + 1) & s->mask;
    return &s->slots[at];
}

/* Deletes up to `max` fields in one walk. The others move only once. */
static uint32_t listpack_delete_named(uint8_t **lp, const struct name_set *names, size_t max)
{
    uint8_t *p = lp_begin(*lp), *kept = p, *to = p; /* The pairs from `kept` to p have yet to move to `to`. */
    uint32_t deleted = 0;
    while (deleted < max && !lp_is_end(p)) {
        struct element field;
        char scratch[ELEMENT_SCRATCH];
        uint8_t *next = lp_skip(lp_skip(p));
        lp_get(p, &field);
        if (*name_slot(names, element_text(&field, scratch))) {
            if (to != kept && p != kept)
                memmove(to, kept, (size_t)(p - kept));
            to += p - kept;
            kept = next;
            deleted++;
        }
        p = next;
    }
    work_count(lp_count(*lp) / 2);
    if (deleted)
        lp_cut(lp, to, (size_t)(kept - to), 2 * deleted);
    return deleted;
}

uint64_t hash_delete_many(struct value_ref *hash, const struct bytes *fields, size_t n)
{
    enum { ONE_WALK_FROM = 16 }; /* For fewer fields, separate searches cost less than hashing every name. */
    uint64_t deleted = 0;
    if (hash->enc != ENC_LISTPACK || n < ONE_WALK_FROM || hash_count(*hash) < ONE_WALK_FROM) {
        for (size_t i = 0; i < n; i++)
            deleted += hash_delete(hash, fields[i]);
        return deleted;
    }
    size_t slots = ONE_WALK_FROM;
    while (slots < 3 * n)
        slots *= 2;
    struct name_set names = { fields, mem_zalloc_dense(slots * sizeof(uint32_t)), slots - 1 };
    for (size_t i = 0; i < n; i++)
        *name_slot(&names, fields[i]) = (uint32_t)i + 1;
    uint8_t *lp = hash->object;
    deleted = listpack_delete_named(&lp, &names, n);
    hash->object = lp;
    mem_free(names.slots);
    return deleted;
}

/* ---- walking ---- */

void hash_walk_begin(struct hash_walk *w, struct value_ref hash)
{
    w->hash = hash;
    if (hash.enc == ENC_LISTPACK)
        w->p = lp_begin(hash.object);
    else if (hash.enc == ENC_LISTPACK_TIMES)
        triples_walk_begin(w);
    else
        members_walk_begin(&w->members, hash.object);
}

static inline bool packed_next(struct hash_walk *w, struct element *ret_field, struct element *ret_value)
{
    if (lp_is_end(w->p))
        return false;
    lp_get(w->p, ret_field);
    w->p = lp_skip_used(w->p);
    lp_get(w->p, ret_value);
    w->p = lp_skip_used(w->p);
    return true;
}

bool hash_walk_next_plain(struct hash_walk *w, struct element *ret_field, struct element *ret_value)
{
    if (w->hash.enc == ENC_LISTPACK)
        return packed_next(w, ret_field, ret_value);
    const void *item = members_walk_next(&w->members);
    if (item)
        (void)elements_of(item, ret_field, ret_value);
    return item != NULL;
}

/* Behind a hidden item of a table. */
static __attribute__((noinline)) bool timed_walk_on(struct hash_walk *w, struct element *ret_field,
                                                    struct element *ret_value)
{
    const void *item;
    while ((item = members_walk_next(&w->members)) != NULL) {
        if (elements_of(item, ret_field, ret_value))
            return true;
    }
    return false;
}

bool hash_walk_next(struct hash_walk *w, struct element *ret_field, struct element *ret_value)
{
    if (w->hash.enc == ENC_LISTPACK)
        return packed_next(w, ret_field, ret_value);
    const void *item = members_walk_next(&w->members); /* in a listpack with times: none */
    if (!item)
        return w->hash.enc == ENC_LISTPACK_TIMES && triples_walk_next(w, ret_field, ret_value);
    const uint8_t *value = value_at(item);
    *ret_field = (struct element){ .s = member_name(item) };
    if (__builtin_expect(*value < VALUE_LONG, 1)) {
        ret_value->s = bytes_of(value + 1, *value);
        ret_value->blob = NULL;
        return true;
    }
    return value_get(value, ret_value) || timed_walk_on(w, ret_field, ret_value);
}

struct visitor {
    hash_visit *visit;
    void *ctx;
};

static void visit_item(void *ctx, void *item)
{
    const struct visitor *v = ctx;
    struct element field, value;
    if (elements_of(item, &field, &value))
        v->visit(v->ctx, &field, &value);
}

uint64_t hash_scan(struct value_ref hash, uint64_t cursor, hash_visit *visit, void *ctx)
{
    if (hash.enc == ENC_HASHTABLE || hash.enc == ENC_HASHTABLE_TIMES) {
        struct visitor v = { visit, ctx };
        return table_scan(&((struct members *)hash.object)->table, cursor, visit_item, &v);
    }
    struct hash_walk w;
    struct element field, value;
    hash_walk_begin(&w, hash);
    while (hash_walk_next(&w, &field, &value))
        visit(ctx, &field, &value);
    return 0;
}

/* ---- choosing ---- */

bool hash_random(struct value_ref hash, struct prng *r, struct element *ret_field,
                 struct element *ret_value)
{
    uint64_t n = hash_count(hash);
    ASSERT(n > 0);
    if (hash.enc == ENC_HASHTABLE) {
        return elements_of(table_random(&((struct members *)hash.object)->table, r), ret_field, ret_value);
    }
    if (hash_has_times(hash))
        return hash_random_visible(hash, r, ret_field, ret_value);
    const uint8_t *p = lp_seek(hash.object, (int64_t)(2 * prng_below(r, n)));
    lp_get(p, ret_field);
    lp_get(lp_skip(p), ret_value);
    return true;
}

void hash_pick(struct value_ref hash, uint64_t k, struct prng *r, hash_visit *visit, void *ctx)
{
    uint64_t n = hash_visible(hash);
    if (hash.enc == ENC_HASHTABLE || (hash.enc == ENC_HASHTABLE_TIMES && n == hash_count(hash))) {
        struct visitor v = { visit, ctx };
        members_pick(hash.object, k, r, visit_item, &v);
        return;
    }
    struct choice c = { k, n };
    ASSERT(k <= c.left);
    struct hash_walk w;
    struct element field, value;
    hash_walk_begin(&w, hash);
    while (c.wanted && hash_walk_next(&w, &field, &value)) {
        if (choice_next(&c, r))
            visit(ctx, &field, &value);
    }
}

/* ---- from outside ---- */

bool hash_load_listpack(struct bytes b, const struct types_limits *limits,
                        struct value_ref *ret_hash)
{
    struct lp_facts facts;
    if (!lp_validate(b, &facts) || facts.count % 2 != 0)
        return false;
    struct value_ref hash = { lp_from_bytes(b, &facts), ENC_LISTPACK };
    if (lp_has_duplicates(hash.object, 2)) {
        hash_free(hash);
        return false;
    }
    if (facts.count / 2 > listpack_limit(limits) || !listpack_takes(limits, facts.text_max))
        become_table(&hash, 0);
    *ret_hash = hash;
    return true;
}
