/* Listpacks from outside (DUMP payloads, RDB files): nothing in them is believed. They are checked
 * whole before any verb of listpack.h may walk them. */
#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/hash.h"
#include "common/num.h"
#include "server/types/block.h"
#include "server/types/listpack_form.h"
#include "server/types/listpack_seen.h"

/* ---- validation ---- */

/* Bytes that must be there to know the size of an entry with this head; 0: no such head. */
static size_t head_need(uint8_t head)
{
    if (head < 0xC0)
        return 1;
    if (head < 0xF0)
        return 2;
    return head == 0xF0 ? 5 : head <= 0xF4 ? 1 : 0;
}

/* The size of head and data of an entry of which `left` bytes are there; 0: cut short or no entry.
 */
static size_t checked_entry(const uint8_t *p, size_t left)
{
    size_t need = left ? head_need(*p) : 0;
    if (need == 0 || need > left)
        return 0;
    size_t n = lp_size(p);
    return n <= left ? n : 0;
}

/* Sizes that fill their groups of 7 bits: here servers do not agree. We, and most of them, spend a byte more on them;
 * Valkey 9.1 and Redis 8.8 do not, so that 16383 is 7F FF where we have 00 FF FF. */
bool lp_is_edge(size_t size)
{
    return __builtin_expect(size >= LP_EDGE, 0) && (size == LP_EDGE || size == 2097151 || size == 268435455);
}

static bool back_is_short(const uint8_t *p, size_t size)
{
    return lp_is_edge(size) && *p == 0x7F;
}

/* Bytes of the back length at p, whoever wrote it. */
static size_t back_at(const uint8_t *p, size_t size)
{
    return lp_back_size(size) - back_is_short(p, size);
}

/* Bytes of the back length of which `left` are there; 0: it is wrong. */
static size_t checked_back(const uint8_t *p, size_t left, size_t size)
{
    if (__builtin_expect(size <= 127, 1))
        return left && *p == size;
    if (left == 0)
        return 0;
    size_t n = back_at(p, size);
    if (n > left)
        return 0;
    for (size_t i = n; i-- > 0; size >>= 7) {
        if (p[i] != (uint8_t)(i ? (size & 127) | 128 : size))
            return 0;
    }
    return n;
}

static void note_text(struct lp_facts *f, size_t n)
{
    f->text_max = n > f->text_max ? n : f->text_max;
}

/* Checks an entry whose head does not give its size. Returns its bytes, or 0 if it is invalid. */
static __attribute__((noinline)) size_t checked_long(const uint8_t *p, size_t left, struct lp_facts *f)
{
    size_t n = checked_entry(p, left), back = n ? checked_back(p + n, left - n, n) : 0;
    if (back == 0)
        return 0;
    struct element e;
    lp_get(p, &e);
    note_text(f, e.s.n);
    f->canonical &= lp_entry_bytes(e.s) == n + back; /* Integers are never larger than their text. */
    f->integers = false;
    return n + back;
}

/* Returns true if an integer in an entry of n > 2 bytes would also fit the next smaller form. */
static inline bool int_fits_smaller(int64_t v, size_t n)
{
    static const uint8_t bits[] = { [4] = 12, [5] = 15, [6] = 23, [10] = 31 };
    return n == 3 ? v >= 0 && v <= LP_INT_7_MAX : (v < 0 ? ~v : v) >> bits[n] == 0;
}

/* lp_text_i64 for a text at which `readable` bytes may be read. Texts that only start like integers, such as fractions
 * and dates, are rejected by one test of eight bytes. */
static inline bool is_integer_text(const uint8_t *p, size_t n, size_t readable)
{
    const uint64_t ones = 0x0101010101010101;
    uint64_t w;
    if (n == 0 || *p > '9')
        return false;
    if (readable > sizeof w) {
        memcpy(&w, p + 1, sizeof w);
        w ^= '0' * ones;
        uint64_t others = (w | (w + 6 * ones)) & 0xF0 * ones; /* A carry can only follow another character. */
        if (others && (size_t)__builtin_ctzll(others) / 8 < n - 1)
            return false;
    }
    return lp_text_i64(bytes_of(p, n), &(int64_t){ 0 });
}

/* What check_entries has seen so far. It stays in registers. */
struct tally {
    uint32_t count;
    unsigned small_max;  /* 1 + the largest integer of 7 bits, or 0 */
    unsigned string_max; /* the largest head of a short string, or 0 */
    int64_t low, high;   /* of the wider integers */
    bool canonical;
};

/* Skips whole groups of 7-bit integers. It is a separate function so that its constants do not take registers from the
 * loop over all entries. */
static __attribute__((noinline)) const uint8_t *skip_small_groups(const uint8_t *p, const uint8_t *end,
                                                                  struct lp_facts *f)
{
    const uint64_t lanes = 0x0001000100010001;
    uint64_t from_10 = 0, from_100 = 0; /* An addition carries into bit 7 of each lane that reaches the limit. */
    for (uint64_t w; end - p >= LP_GROUP_BYTES && lp_is_small_group(p); p += LP_GROUP_BYTES) {
        memcpy(&w, p, sizeof w);
        from_10 |= w + (128 - 10) * lanes;
        from_100 |= w + (128 - 100) * lanes;
    }
    note_text(f, from_100 & 128 * lanes ? 3 : from_10 & 128 * lanes ? 2 : 1);
    return p;
}

/* The following functions check a run of similar entries and return its end, or NULL if an entry is invalid. Within a
 * run the size is known, so the CPU does not wait for each head. The end marker also ends a run. */

static inline const uint8_t *check_small_ints(const uint8_t *p, const uint8_t *end, struct tally *t, struct lp_facts *f)
{
    enum { LONG_RUN = 8 };
    for (int i = 0; i < LONG_RUN; i++) {
        if (p[1] != 1) /* p[1] is at most the end marker, which fails the test. */
            return NULL;
        t->small_max = *p + 1u > t->small_max ? *p + 1u : t->small_max;
        t->count++;
        p += 2;
        if (*p > LP_INT_7_MAX)
            return p;
    }
    const uint8_t *next = skip_small_groups(p, end, f);
    t->count += (uint32_t)((next - p) / 2);
    return next;
}

/* `head` and the entry size n are constants, so each width gets its own loop. */
static inline __attribute__((always_inline)) const uint8_t *check_ints(const uint8_t *p, const uint8_t *end,
                                                                       unsigned head, size_t n, struct tally *t)
{
    while (head == LP_INT_13 ? (*p & 0xE0) == LP_INT_13 : *p == head) {
        int64_t v;
        if ((size_t)(end - p) < n || p[n - 1] != n - 1)
            return NULL;
        (void)lp_read_int(p, &v);
        if (__builtin_expect(int_fits_smaller(v, n), 0))
            t->canonical = false;
        t->low = v < t->low ? v : t->low;
        t->high = v > t->high ? v : t->high;
        t->count++;
        p += n;
    }
    return p;
}

static inline const uint8_t *check_strings(const uint8_t *p, const uint8_t *end, size_t n, struct tally *t)
{
    const unsigned head = *p;
    t->string_max = head > t->string_max ? head : t->string_max;
    do {
        size_t left = (size_t)(end - p);
        if (n > left || p[n - 1] != n - 1)
            return NULL;
        if (__builtin_expect(p[1] <= '9', 0) && is_integer_text(p + 1, n - 2, left - 1))
            t->canonical = false;
        t->count++;
        p += n;
    } while (*p == head);
    return p;
}

static void note_tally(struct lp_facts *f, const struct tally *t)
{
    f->count = t->count;
    f->canonical &= t->canonical;
    f->integers &= t->string_max == 0;
    note_text(f, t->string_max & 63u);
    if (t->small_max)
        note_text(f, num_len_i64(t->small_max - 1));
    if (t->low <= t->high) {
        note_text(f, num_len_i64(t->low));
        note_text(f, num_len_i64(t->high));
    }
}

/* Validates the entries from p to `end`, which holds the end marker. */
static __attribute__((flatten)) bool check_entries(const uint8_t *p, const uint8_t *end, struct lp_facts *f)
{
    struct tally t = { .low = INT64_MAX, .high = INT64_MIN, .canonical = true };
    while (p && p != end) {
        unsigned head = *p;
        if (head <= LP_INT_7_MAX) {
            p = check_small_ints(p, end, &t, f);
        } else if (head < LP_INT_13) {
            p = check_strings(p, end, head - LP_STRING_6 + 2, &t);
        } else if (head < LP_STRING_12) {
            p = check_ints(p, end, LP_INT_13, 3, &t);
        } else if (head == LP_INT_16) {
            p = check_ints(p, end, LP_INT_16, 4, &t);
        } else if (head == LP_INT_24) {
            p = check_ints(p, end, LP_INT_24, 5, &t);
        } else if (head == LP_INT_32) {
            p = check_ints(p, end, LP_INT_32, 6, &t);
        } else if (head == LP_INT_64) {
            p = check_ints(p, end, LP_INT_64, 10, &t);
        } else {
            size_t n = checked_long(p, (size_t)(end - p), f);
            p = n ? p + n : NULL;
            t.count++;
        }
    }
    note_tally(f, &t);
    return p != NULL;
}

bool lp_validate(struct bytes b, struct lp_facts *ret_facts)
{
    const uint8_t *lp = (const uint8_t *)b.p;
    if (b.n < LP_EMPTY || b.n > UINT32_MAX || lp_bytes(lp) != b.n)
        return false;
    struct lp_facts f = { .canonical = true, .integers = true };
    if (!lp_is_end(lp_end(lp)) || !check_entries(lp_begin(lp), lp_end(lp), &f))
        return false;
    uint16_t count;
    memcpy(&count, lp + 4, sizeof count);
    if (count != UINT16_MAX && count != f.count)
        return false;
    *ret_facts = f;
    return true;
}

uint8_t *lp_from_bytes(struct bytes b, const struct lp_facts *facts)
{
    uint8_t *lp;
    if (facts->canonical) {
        lp = memcpy(block_new(b.n), b.p, b.n);
        uint16_t n = facts->count < UINT16_MAX ? (uint16_t)facts->count : UINT16_MAX;
        memcpy(lp + 4, &n, sizeof n); /* it may not have been told */
        return lp;
    }
    lp = lp_new();
    for (const uint8_t *p = (const uint8_t *)b.p + LP_HEADER; !lp_is_end(p);) {
        struct element e;
        char text[ELEMENT_SCRATCH];
        size_t n = lp_size(p);
        lp_get(p, &e);
        lp_append(&lp, element_text(&e, text));
        p += n + back_at(p + n, n);
    }
    return lp;
}

/* ---- for servers that write some sizes otherwise ---- */

bool lp_has_edge(const uint8_t *lp)
{
    if (lp_bytes(lp) < LP_EMPTY + LP_EDGE)
        return false;
    for (const uint8_t *p = lp_begin(lp); !lp_is_end(p); p = lp_skip(p)) {
        if (lp_is_edge(lp_size(p)))
            return true;
    }
    return false;
}

struct bytes lp_with_short_edges(const uint8_t *lp)
{
    uint8_t *copy = mem_alloc(lp_bytes(lp)), *to = copy + LP_HEADER;
    memcpy(copy, lp, LP_HEADER);
    for (const uint8_t *p = lp_begin(lp), *next; !lp_is_end(p); p = next) {
        size_t n = lp_size(p);
        next = lp_skip(p);
        memcpy(to, p, (size_t)(next - p));
        if (lp_is_edge(n))
            to[n] = 0x7F; /* of 00 FF FF: what follows is one byte less, and all ones */
        to += (size_t)(next - p) - lp_is_edge(n);
    }
    *to++ = LP_END;
    uint32_t total = (uint32_t)(to - copy);
    memcpy(copy, &total, sizeof total);
    return bytes_of(copy, total);
}

/* ---- duplicates ---- */

/* A short entry is hashed as the word that ends with it. The header keeps that word inside the block. */
static inline uint64_t entry_hash(const uint8_t *p, const uint8_t *next)
{
    uint64_t w;
    size_t n = (size_t)(next - p);
    if (n > sizeof w)
        return hash_bytes(bytes_of(p, n - 1));
    memcpy(&w, next - sizeof w, sizeof w);
    return hash_u64(w >> 8 * (sizeof w - n));
}

__attribute__((flatten)) bool lp_has_duplicates(const uint8_t *lp, unsigned step)
{
    ASSERT(step > 0);
    struct lp_seen seen = lp_seen_begin(lp, lp_count(lp) / step + 1);
    const uint8_t *p = lp_begin(lp);
    size_t guess = LP_NO_GUESS, guess_between = LP_NO_GUESS;
    while (!lp_is_end(p)) {
        const uint8_t *next = lp_skip_like(p, &guess);
        if (!lp_seen_add(&seen, p, entry_hash(p, next)))
            break;
        p = next;
        for (unsigned i = 1; i < step && !lp_is_end(p); i++)
            p = lp_skip_like(p, &guess_between);
    }
    lp_seen_end(&seen);
    return !lp_is_end(p);
}
