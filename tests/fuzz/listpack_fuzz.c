/* Listpacks and intsets from outside: what is accepted can be walked, found, changed and loaded;
 * nothing is read beyond the bytes that are there.
 *
 * The input is tried as it is, and again as the entries of a listpack whose header and end are
 * right, so that mutations get past the first checks. */
#include "server/types/listpack.h"

#include <stdlib.h>

#include "common/assert.h"
#include "server/types/hash.h"
#include "server/types/intset.h"
#include "server/types/list.h"
#include "server/types/set.h"
#include "server/types/zset.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const struct types_limits limits = {
    .hash_max_listpack_entries = 4,
    .hash_max_listpack_value = 64,
    .set_max_intset_entries = 4,
    .set_max_listpack_entries = 4,
    .set_max_listpack_value = 64,
    .zset_max_listpack_entries = 4,
    .zset_max_listpack_value = 64,
    .list_max_listpack_size = -1,
};

/* From both ends the same elements are met; each one finds itself or an equal one before it. */
static void check_walk(const uint8_t *lp, const struct lp_facts *facts)
{
    uint32_t n = 0, back = 0;
    for (const uint8_t *p = lp_begin(lp); !lp_is_end(p); p = lp_skip(p), n++) {
        struct element e;
        char scratch[ELEMENT_SCRATCH];
        lp_get(p, &e);
        struct bytes text = element_text(&e, scratch);
        ASSERT(text.n <= facts->text_max);
        ASSERT(lp_equals(p, text));
        if (n < 64) {
            const uint8_t *first = lp_find(lp_begin(lp), text, 0);
            ASSERT(first && first <= p);
        }
    }
    for (const uint8_t *p = lp_last(lp); p; p = lp_prev(lp, p))
        back++;
    ASSERT(n == facts->count && back == n && lp_count(lp) == n);
}

/* Taking every second element away and adding some leaves a listpack. */
static void check_changes(uint8_t *lp)
{
    struct lp_facts facts;
    for (uint8_t *p = lp_begin(lp); !lp_is_end(p);) {
        p = lp_delete(&lp, p, 1);
        if (!lp_is_end(p))
            p = lp_skip(lp_replace(&lp, p, BYTES("replaced")));
    }
    lp_append_i64(&lp, -70000);
    lp_prepend(&lp, BYTES("first"));
    ASSERT(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
    lp_free(lp);
}

static bool is_valid(const uint8_t *lp, uint32_t count)
{
    struct lp_facts facts;
    return lp_validate(bytes_of(lp, lp_bytes(lp)), &facts) && facts.canonical && facts.count == count &&
           lp_count(lp) == count;
}

static bool same_entries(const uint8_t *a, const uint8_t *b)
{
    return lp_bytes(a) == lp_bytes(b) && memcmp(lp_begin(a), lp_begin(b), lp_bytes(a) - LP_HEADER) == 0;
}

/* Each index is where walking comes to, and each element encodes to the bytes it has. */
static void check_places(const uint8_t *lp, uint32_t count)
{
    uint32_t i = 0;
    uint8_t *again = lp_new();
    for (const uint8_t *p = lp_begin(lp); !lp_is_end(p); p = lp_skip(p), i++) {
        struct element e;
        char scratch[ELEMENT_SCRATCH];
        int64_t v;
        lp_get(p, &e);
        struct bytes text = element_text(&e, scratch);
        ASSERT(lp_get_i64(p, &v) == !e.s.p && (e.s.p || v == e.i));
        ASSERT(lp_entry_bytes(text) == (size_t)(lp_skip(p) - p));
        if (i < 64)
            ASSERT(lp_seek(lp, i) == p && lp_seek(lp, (int64_t)i - count) == p);
        if (e.s.p)
            lp_append(&again, text);
        else
            lp_append_i64(&again, e.i);
    }
    ASSERT(lp_seek(lp, count) == NULL && lp_seek(lp, -(int64_t)count - 1) == NULL);
    ASSERT(same_entries(again, lp));
    lp_free(again);
}

/* Cutting in two and putting together gives the same. */
static void check_split(const uint8_t *whole, uint32_t count)
{
    uint8_t *lp = lp_copy(whole);
    uint32_t at = count / 3;
    uint8_t *tail = lp_split(&lp, count ? lp_seek(lp, at) : lp_end(lp));
    ASSERT(is_valid(lp, at) && is_valid(tail, count - at));
    lp_append_entries(&lp, lp_begin(tail), lp_bytes(tail) - LP_EMPTY, count - at);
    ASSERT(same_entries(lp, whole));
    ASSERT(lp_fits(lp, 100) && lp_memory(lp) >= lp_bytes(lp));
    lp_free(tail);
    lp_free(lp);
}

/* As hashes and sorted sets change pairs. */
static void check_pairs(const uint8_t *whole, uint32_t count)
{
    uint8_t *lp = lp_copy(whole);
    if (count % 2)
        lp_append(&lp, BYTES("odd"));
    count += count % 2;
    uint8_t *p = lp_insert_pair(&lp, lp_begin(lp), BYTES("pair"), BYTES("12345678901"));
    p = lp_move_pair(&lp, p, lp_end(lp), BYTES("longer than before"), BYTES("1"));
    ASSERT(p == lp_find(lp_begin(lp), BYTES("longer than before"), 1) && is_valid(lp, count + 2));
    p = lp_move_pair(&lp, p, lp_begin(lp), BYTES("x"), BYTES("-5"));
    ASSERT(p == lp_begin(lp) && lp_equals(lp_skip(p), BYTES("-5")));
    p = lp_replace_i64(&lp, lp_skip(p), 1ll << 40);
    lp_insert_i64(&lp, p, -1);
    lp_append_pair(&lp, BYTES(""), BYTES("y"));
    ASSERT(is_valid(lp, count + 5));
    (void)lp_has_duplicates(lp, 1);
    lp_delete(&lp, lp_begin(lp), UINT32_MAX);
    ASSERT(is_valid(lp, 0) && lp_is_empty(lp) && !lp_first(lp) && !lp_last(lp));
    lp_free(lp);
}

static void check_loads(struct bytes b)
{
    struct value_ref v;
    if (hash_load_listpack(b, &limits, &v))
        hash_free(v);
    if (set_load_listpack(b, &limits, &v))
        set_free(v);
    if (zset_load_listpack(b, &limits, &v))
        zset_free(v);
    v = list_new();
    (void)list_load_listpack(&v, b, &limits);
    list_free(v);
}

static void check_listpack(struct bytes b)
{
    struct lp_facts facts, ours;
    if (!lp_validate(b, &facts))
        return;
    uint8_t *lp = lp_from_bytes(b, &facts);
    ASSERT(lp_validate(bytes_of(lp, lp_bytes(lp)), &ours));
    ASSERT(ours.canonical && ours.count == facts.count);
    check_walk(lp, &ours);
    check_places(lp, ours.count);
    check_split(lp, ours.count);
    check_pairs(lp, ours.count);
    check_changes(lp);
    check_loads(b);
}

static void check_as_entries(const uint8_t *data, size_t size)
{
    uint32_t total = (uint32_t)(LP_EMPTY + size);
    uint8_t *lp = malloc(total);
    ASSERT(lp != NULL);
    memcpy(lp, &total, sizeof total);
    memset(lp + 4, 0xFF, 2); /* count unknown */
    if (size)
        memcpy(lp + LP_HEADER, data, size);
    lp[total - 1] = LP_END;
    check_listpack(bytes_of(lp, total));
    free(lp);
}

static void check_intset(struct bytes b)
{
    struct value_ref v;
    if (!intset_validate(b))
        return;
    struct intset *s = intset_from_bytes(b);
    uint32_t n = intset_count(s);
    for (uint32_t i = 0; i < n; i++)
        ASSERT(intset_has(s, intset_at(s, i)));
    intset_free(s);
    ASSERT(set_load_intset(b, &limits, &v));
    ASSERT(set_count(v) == n);
    set_free(v);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    check_listpack(bytes_of(data, size));
    check_as_entries(data, size);
    check_intset(bytes_of(data, size));
    return 0;
}
