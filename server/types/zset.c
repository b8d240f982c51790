/* See zset.h. Whole values, members and their scores; order and walking are zset_range.c. */
#include "server/types/zset.h"

#include <math.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/num.h"
#include "common/sha.h"
#include "common/memory/slab.h"
#include "common/sort.h"
#include "server/types/listpack_form.h"
#include "server/types/listpack_seen.h"
#include "server/types/relocate.h"
#include "server/types/zset_inner.h"

/* ---- items ---- */

static size_t item_size(const void *item)
{
    return member_name_size(member_name(item).n) + sizeof(double);
}

const struct member_ops zset_item_ops = { .size = item_size };

double zset_item_score(const void *item)
{
    struct bytes name = member_name(item);
    double score;
    memcpy(&score, name.p + name.n, sizeof score);
    return score;
}

void zset_item_set_score(void *item, double score)
{
    struct bytes name = member_name(item);
    memcpy((char *)name.p + name.n, &score, sizeof score);
}

static void *item_new(struct bytes member, double score)
{
    void *item = slab_alloc(member_name_size(member.n) + sizeof score);
    memcpy(member_write_name(item, member), &score, sizeof score);
    return item;
}

/* ---- the whole ---- */

static uint64_t listpack_limit(const struct types_limits *limits)
{
    return limit_count(limits->zset_max_listpack_entries);
}

static bool listpack_takes(const struct types_limits *limits, size_t member_n)
{
    return limit_takes(limits->zset_max_listpack_value, member_n);
}

static struct zset *table_new(struct members *take)
{
    struct zset *z = slab_alloc(sizeof *z);
    z->members = take;
    ztree_init(&z->tree);
    return z;
}

struct value_ref zset_new(void)
{
    return (struct value_ref){ lp_new(), ENC_LISTPACK };
}

struct value_ref zset_new_for(uint64_t n, size_t member_max, const struct types_limits *limits)
{
    if (n <= listpack_limit(limits) && listpack_takes(limits, member_max))
        return zset_new();
    return (struct value_ref){ table_new(members_new(n)), ENC_SKIPLIST };
}

static int object_free_some(void *object, enum value_encoding enc, unsigned effort)
{
    if (enc == ENC_LISTPACK) {
        lp_free(object);
        return true;
    }
    struct zset *z = object;
    if (z->members) {
        if (!members_free_some(z->members, &zset_item_ops, effort))
            return false;
        z->members = NULL;
    }
    if (!ztree_free_some(&z->tree, effort))
        return false;
    slab_free(z, sizeof *z);
    return true;
}

static void object_free(void *object, enum value_encoding enc)
{
    while (object && !object_free_some(object, enc, UINT32_MAX))
        ;
}

static void *object_copy(const void *object, enum value_encoding enc)
{
    return enc == ENC_LISTPACK ? lp_copy(object) : (void *)zset_copy(object);
}

static uint64_t object_elements(const void *object, enum value_encoding enc)
{
    if (enc == ENC_LISTPACK)
        return lp_count(object) / 2;
    return ((const struct zset *)object)->tree.count;
}

static uint64_t object_memory(const void *object, enum value_encoding enc, uint64_t samples)
{
    (void)samples; /* exact figures are kept */
    if (enc == ENC_LISTPACK)
        return lp_memory(object);
    const struct zset *z = object;
    return slab_good_size(sizeof *z) + members_memory(z->members) + ztree_memory(&z->tree);
}

static void object_digest(const void *object, enum value_encoding enc, unsigned char bits[SHA1_BYTES])
{
    struct zset_walk w;
    struct element member;
    double score;
    zset_walk_begin(&w, (struct value_ref){ (void *)object, enc }, 0, false);
    while (zset_walk_next(&w, &member, &score)) {
        char scratch[ELEMENT_SCRATCH], text[NUM_DOUBLE_MAX];
        unsigned char pair[SHA1_BYTES] = { 0 };
        digest_mix(pair, element_text(&member, scratch));
        digest_mix(pair, bytes_of(text, num_format_double(text, score == 0 ? 0 : score))); /* a listpack knows no -0 */
        digest_xor(bits, bytes_of(pair, sizeof(pair)));
    }
}

const struct value_ops zset_value_ops = { VALUE_OPS_HERE, .relocate = zset_relocate };

/* Copies members that sort after all members of `z`. */
static void append_span(struct zset *z, struct value_ref from, struct zset_span s)
{
    struct zset_walk w;
    struct element member;
    double score;
    zset_walk_begin(&w, from, s.from, false);
    for (uint64_t i = s.from; i < s.to && zset_walk_next(&w, &member, &score); i++) {
        char scratch[ELEMENT_SCRATCH];
        struct bytes name = element_text(&member, scratch);
        void *item = item_new(name, score);
        members_insert(z->members, &zset_item_ops, hash_bytes(name), item);
        ztree_append(&z->tree, score, item);
    }
}

static void become_table(struct value_ref *zset, uint64_t expected)
{
    uint64_t n = zset_count(*zset);
    struct zset *z = table_new(members_new(n > expected ? n : expected));
    append_span(z, *zset, (struct zset_span){ 0, n });
    zset_free(*zset);
    *zset = (struct value_ref){ z, ENC_SKIPLIST };
}

/* The copy needs memory until the original is freed, so it is made only if it is much smaller. */
struct value_ref zset_cut_span(struct value_ref *zset, struct zset_span s)
{
    enum { REMOVED_PER_KEPT_MIN = 4 };
    const struct value_ref old = *zset;
    uint64_t removed = s.to - s.from;
    if (old.enc == ENC_LISTPACK || removed < CUT_MIN || (zset_count(old) - removed) * REMOVED_PER_KEPT_MIN > removed) {
        zset_remove_span(zset, s);
        return CUT_NOTHING;
    }
    uint64_t n = zset_count(old);
    struct zset *z = table_new(members_new(n - removed));
    append_span(z, old, (struct zset_span){ 0, s.from });
    append_span(z, old, (struct zset_span){ s.to, n });
    zset->object = z;
    return old;
}

void zset_expect(struct value_ref *zset, uint64_t n, size_t member_max,
                 const struct types_limits *limits)
{
    if (zset->enc == ENC_LISTPACK &&
        (n > listpack_limit(limits) || !listpack_takes(limits, member_max)))
        become_table(zset, n);
}

struct members *zset_members(struct value_ref zset)
{
    ASSERT(zset.enc == ENC_SKIPLIST);
    return ((struct zset *)zset.object)->members;
}

void zset_prefetch_scores(struct value_ref zset, const double *scores, unsigned n)
{
    ASSERT(zset.enc == ENC_SKIPLIST);
    ztree_prefetch(&((const struct zset *)zset.object)->tree, scores, n);
}

void zset_reserve(struct value_ref zset, uint64_t more)
{
    if (zset.enc == ENC_SKIPLIST)
        table_expect(&((struct zset *)zset.object)->members->table, &member_kind, more);
}

/* ---- members of a listpack ---- */

static uint8_t *listpack_find(const void *lp, struct bytes member)
{
    return lp_find(lp_begin(lp), member, 1);
}

/* Whether a pair of the listpack comes before the score and member. */
static bool pair_is_before(const uint8_t *p, const uint8_t *value, double score,
                           struct bytes member)
{
    double other = zset_lp_score(value);
    if (other != score)
        return other < score;
    struct element e;
    char scratch[ELEMENT_SCRATCH];
    lp_get(p, &e);
    return bytes_cmp(element_text(&e, scratch), member) <= 0;
}

/* Where a pair belongs, from p on. */
static uint8_t *listpack_place(uint8_t *p, double score, struct bytes member)
{
    size_t guess = LP_NO_GUESS, guess_value = LP_NO_GUESS;
    while (!lp_is_end(p)) {
        uint8_t *value = lp_skip_like(p, &guess);
        if (!pair_is_before(p, value, score, member))
            break;
        p = lp_skip_like(value, &guess_value);
    }
    return p;
}

/* The same from p on backwards. */
static uint8_t *listpack_place_back(const uint8_t *lp, uint8_t *p, double score,
                                    struct bytes member)
{
    for (uint8_t *value; (value = lp_prev(lp, p));) {
        uint8_t *other = lp_prev(lp, value);
        if (pair_is_before(other, value, score, member))
            break;
        p = other;
    }
    return p;
}

static struct bytes score_text(double score, char text[NUM_DOUBLE_MAX])
{
    return score == 0 ? BYTES("0") : bytes_of(text, num_format_double(text, score));
}

static void listpack_insert(uint8_t **lp, double score, struct bytes member)
{
    char text[NUM_DOUBLE_MAX];
    uint8_t *at = listpack_place(lp_begin(*lp), score, member);
    lp_insert_pair(lp, at, member, score_text(score, text));
}

/* The pair at p gets another score. */
static void listpack_rescore(uint8_t **lp, uint8_t *p, double from, double to, struct bytes member)
{
    char text[NUM_DOUBLE_MAX];
    uint8_t *at = to > from ? listpack_place(lp_skip(lp_skip(p)), to, member)
                            : listpack_place_back(*lp, p, to, member);
    lp_move_pair(lp, p, at, member, score_text(to, text));
}

/* ---- adding ---- */

/* What becomes of a member that is there. */
static enum zset_added judge(double old, double *score, unsigned flags)
{
    if (flags & ZSET_NX)
        return ZSET_REFUSED;
    if (flags & ZSET_INCR) {
        *score += old;
        if (isnan(*score))
            return ZSET_NAN;
    }
    if (((flags & ZSET_LT) && *score >= old) || ((flags & ZSET_GT) && *score <= old))
        return ZSET_REFUSED;
    return *score == old ? ZSET_SAME : ZSET_UPDATED;
}

static enum zset_added listpack_update(struct value_ref *zset, uint8_t *p, double *score,
                                       struct bytes member, unsigned flags)
{
    uint8_t *lp = zset->object;
    double old = zset_lp_score(lp_skip(p));
    enum zset_added added = judge(old, score, flags);
    if (added != ZSET_UPDATED)
        return added;
    listpack_rescore(&lp, p, old, *score, member);
    zset->object = lp;
    return added;
}

static enum zset_added table_add(struct zset *z, double *score, struct bytes member, unsigned flags)
{
    uint64_t hash = hash_bytes(member);
    void *item = members_find(z->members, hash, member, NULL);
    if (!item) {
        if (flags & ZSET_XX)
            return ZSET_REFUSED;
        item = item_new(member, *score);
        members_insert(z->members, &zset_item_ops, hash, item);
        ztree_insert(&z->tree, *score, item);
        return ZSET_ADDED;
    }
    double old = zset_item_score(item);
    enum zset_added added = judge(old, score, flags);
    if (added == ZSET_UPDATED) {
        ztree_rescore(&z->tree, old, *score, item);
        zset_item_set_score(item, *score);
    }
    return added;
}

static enum zset_added add(struct value_ref *zset, double *score, struct bytes member,
                           unsigned flags, const struct types_limits *limits)
{
    if (zset->enc == ENC_LISTPACK) {
        uint8_t *lp = zset->object, *p = listpack_find(lp, member);
        if (p)
            return listpack_update(zset, p, score, member, flags);
        if (flags & ZSET_XX)
            return ZSET_REFUSED;
        if (lp_count(lp) / 2 < listpack_limit(limits) && listpack_takes(limits, member.n) &&
            lp_fits(lp, member.n + NUM_DOUBLE_MAX + 2 * LP_OVERHEAD_MAX)) {
            listpack_insert(&lp, *score, member);
            zset->object = lp;
            return ZSET_ADDED;
        }
        become_table(zset, zset_count(*zset) + 1);
    }
    return table_add(zset->object, score, member, flags);
}

enum zset_added zset_add(struct value_ref *zset, double score, struct bytes member, unsigned flags,
                         const struct types_limits *limits, double *ret_score)
{
    ASSERT(!isnan(score));
    enum zset_added added = add(zset, &score, member, flags, limits);
    if (added != ZSET_REFUSED && added != ZSET_NAN)
        *ret_score = score;
    return added;
}

/* Neighbours in the order lie anywhere in memory: names and buckets of all are fetched before they are needed. */
void zset_drop_items(struct zset *z, void *const *items, unsigned n)
{
    const struct table *t = &z->members->table;
    uint64_t hashes[ZLEAF_MAX];
    ASSERT(n <= ZLEAF_MAX);
    for (unsigned i = 0; i < n; i++)
        table_fetch(items[i]);
    for (unsigned i = 0; i < n; i++) {
        hashes[i] = hash_bytes(member_name(items[i]));
        table_prefetch_bucket(table_place(t, hashes[i]), hashes[i]);
    }
    for (unsigned i = 0; i < n; i++) {
        struct table_at at = table_locate(t, hashes[i], items[i]);
        members_remove(z->members, &zset_item_ops, &at);
    }
}

bool zset_remove(struct value_ref *zset, struct bytes member)
{
    if (zset->enc == ENC_LISTPACK) {
        uint8_t *lp = zset->object, *p = listpack_find(lp, member);
        if (!p)
            return false;
        lp_delete(&lp, p, 2);
        zset->object = lp;
        return true;
    }
    struct zset *z = zset->object;
    struct table_at at;
    void *item = zset_find(z, member, &at);
    if (!item)
        return false;
    ztree_remove(&z->tree, zset_item_score(item), item);
    members_remove(z->members, &zset_item_ops, &at);
    return true;
}

bool zset_score(struct value_ref zset, struct bytes member, double *ret_score)
{
    if (zset.enc == ENC_LISTPACK) {
        uint8_t *p = listpack_find(zset.object, member);
        if (p)
            *ret_score = zset_lp_score(lp_skip(p));
        return p != NULL;
    }
    const void *item = zset_find(zset.object, member, NULL);
    if (item)
        *ret_score = zset_item_score(item);
    return item != NULL;
}

/* ---- building ---- */

void zset_build_begin(struct zset_build *b, uint64_t expected)
{
    *b = (struct zset_build){ .members = members_new(expected) };
}

void *zset_build_find(const struct zset_build *b, uint64_t hash, struct bytes member)
{
    return members_find(b->members, hash, member, NULL);
}

void zset_build_add(struct zset_build *b, uint64_t hash, struct bytes member, double score)
{
    members_insert(b->members, &zset_item_ops, hash, item_new(member, score));
    if (member.n > b->name_max)
        b->name_max = member.n;
}

uint64_t zset_build_count(const struct zset_build *b)
{
    return b->members->table.count;
}

struct value_ref zset_build_end(struct zset_build *b, const struct types_limits *limits)
{
    size_t n = zset_build_count(b), i = 0;
    struct sort_keyed *all = mem_alloc((2 * n + 1) * sizeof *all);
    struct members_walk w;
    members_walk_begin(&w, b->members);
    for (void *item; (item = members_walk_next(&w)); i++)
        all[i] = (struct sort_keyed){ sort_key_double(zset_item_score(item)), item };
    ASSERT(i == n);
    sort_named(all, n, member_name);

    struct value_ref zset;
    if (limits && n <= listpack_limit(limits) && listpack_takes(limits, b->name_max) &&
        (b->name_max + NUM_DOUBLE_MAX + 2 * LP_OVERHEAD_MAX) < LP_MAX / (n + 1)) {
        uint8_t *lp = lp_new();
        for (i = 0; i < n; i++) {
            char text[NUM_DOUBLE_MAX];
            double score = zset_item_score(all[i].item);
            lp_append_pair(&lp, member_name(all[i].item), score_text(score, text));
        }
        members_free(b->members, &zset_item_ops);
        zset = (struct value_ref){ lp, ENC_LISTPACK };
    } else {
        struct zset *z = table_new(b->members);
        for (i = 0; i < n; i++)
            ztree_append(&z->tree, zset_item_score(all[i].item), all[i].item);
        zset = (struct value_ref){ z, ENC_SKIPLIST };
    }
    mem_free(all);
    b->members = NULL;
    return zset;
}

/* ---- from outside ---- */

static __attribute__((noinline)) bool member_is_before(const uint8_t *a, const uint8_t *b)
{
    struct element x, y;
    char x_text[ELEMENT_SCRATCH], y_text[ELEMENT_SCRATCH];
    lp_get(a, &x);
    lp_get(b, &y);
    return bytes_cmp(element_text(&x, x_text), element_text(&y, y_text)) < 0;
}

/* Returns what follows the score at p, or NULL if it is not a number. */
static inline const uint8_t *take_score(const uint8_t *p, double *ret)
{
    struct element e;
    if (lp_is_int(p)) {
        p += lp_read_int(p, &e.i);
        *ret = (double)e.i;
        return p;
    }
    lp_get(p, &e);
    return num_parse_double(e.s, ret) ? lp_skip(p) : NULL;
}

/* Returns false if a member is repeated or a score is not a number. The order is by score, and then by member. */
static __attribute__((flatten)) bool check_pairs(const uint8_t *lp, bool *ret_in_order)
{
    struct lp_seen seen = lp_seen_begin(lp, lp_count(lp) / 2);
    const uint8_t *member = lp_begin(lp), *last = NULL;
    double score, last_score = -INFINITY;
    bool in_order = true;
    while (!lp_is_end(member)) {
        const uint8_t *next = take_score(lp_skip(member), &score);
        if (!next || !lp_seen_add(&seen, member, hash_bytes(bytes_of(member, lp_size(member)))))
            break;
        if (last && score <= last_score && (score < last_score || !member_is_before(last, member)))
            in_order = false;
        last_score = score;
        last = member;
        member = next;
    }
    lp_seen_end(&seen);
    *ret_in_order = in_order;
    return lp_is_end(member);
}

static struct value_ref rebuild(const uint8_t *lp, const struct types_limits *limits)
{
    struct zset_build b;
    zset_build_begin(&b, lp_count(lp) / 2);
    for (const uint8_t *p = lp_begin(lp); !lp_is_end(p);) {
        struct element member;
        char text[ELEMENT_SCRATCH];
        lp_get(p, &member);
        p = lp_skip(p);
        struct bytes name = element_text(&member, text);
        zset_build_add(&b, hash_bytes(name), name, zset_lp_score(p));
        p = lp_skip(p);
    }
    return zset_build_end(&b, limits);
}

bool zset_load_listpack(struct bytes b, const struct types_limits *limits,
                        struct value_ref *ret_zset)
{
    struct lp_facts facts;
    if (!lp_validate(b, &facts) || facts.count % 2 != 0)
        return false;
    uint8_t *lp = lp_from_bytes(b, &facts);
    bool in_order;
    if (!check_pairs(lp, &in_order)) {
        lp_free(lp);
        return false;
    }
    if (facts.count / 2 <= listpack_limit(limits) && listpack_takes(limits, facts.text_max) && in_order) {
        *ret_zset = (struct value_ref){ lp, ENC_LISTPACK };
        return true;
    }
    *ret_zset = rebuild(lp, limits);
    lp_free(lp);
    return true;
}
