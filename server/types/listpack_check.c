/* Listpacks from outside (DUMP payloads, RDB files): nothing in them is believed. They are checked
 * whole before any verb of listpack.h may walk them. */
#include "common/alloc.h"
#include "common/assert.h"
#include "common/hash.h"
#include "common/num.h"
#include "server/types/block.h"
#include "server/types/listpack.h"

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
static bool is_edge(size_t size)
{
    return __builtin_expect(size >= LP_EDGE, 0) && (size == LP_EDGE || size == 2097151 || size == 268435455);
}

static bool back_is_short(const uint8_t *p, size_t size)
{
    return is_edge(size) && *p == 0x7F;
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

/* Notes what an entry (valid by itself) tells about the whole. */
static void note(struct lp_facts *f, const uint8_t *p, size_t entry)
{
    struct element e;
    uint8_t encoded[LP_OVERHEAD_MAX];
    lp_get(p, &e);
    f->count++;
    f->integers &= !e.s.p;
    size_t length = e.s.p ? e.s.n : num_len_i64(e.i);
    if (length > f->text_max)
        f->text_max = length;
    size_t shortest = e.s.p ? lp_entry_bytes(e.s) : lp_encode_i64(encoded, e.i);
    if (shortest != entry) /* as strings are never smaller than integers, equal is the same */
        f->canonical = false;
}

bool lp_validate(struct bytes b, struct lp_facts *ret_facts)
{
    const uint8_t *lp = (const uint8_t *)b.p;
    if (b.n < LP_EMPTY || b.n > UINT32_MAX || lp_bytes(lp) != b.n)
        return false;
    struct lp_facts f = { .canonical = true, .integers = true };
    const uint8_t *p = lp + LP_HEADER, *end = lp + b.n - 1;
    if (*end != LP_END)
        return false;
    while (p < end) {
        size_t left = (size_t)(end - p), n = checked_entry(p, left);
        size_t back = n ? checked_back(p + n, left - n, n) : 0;
        if (back == 0)
            return false;
        note(&f, p, n + back);
        p += n + back;
    }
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
        if (is_edge(lp_size(p)))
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
        if (is_edge(n))
            to[n] = 0x7F; /* of 00 FF FF: what follows is one byte less, and all ones */
        to += (size_t)(next - p) - is_edge(n);
    }
    *to++ = LP_END;
    uint32_t total = (uint32_t)(to - copy);
    memcpy(copy, &total, sizeof total);
    return bytes_of(copy, total);
}

/* ---- duplicates ---- */

static struct bytes entry_bytes(const uint8_t *p)
{
    return bytes_of(p, lp_size(p));
}

/* Collects the offsets of the elements in a hash table with linear probing. The hash function has a secret seed. */
bool lp_has_duplicates(const uint8_t *lp, unsigned step)
{
    ASSERT(step > 0);
    size_t slots = 16;
    while (slots < 3 * (size_t)(lp_count(lp) / step + 1))
        slots *= 2;
    uint32_t *offsets = mem_zalloc(slots * sizeof(*offsets));
    bool found = false;
    unsigned i = 0;
    for (const uint8_t *p = lp_begin(lp); !lp_is_end(p) && !found; p = lp_skip(p), i++) {
        if (i % step)
            continue;
        struct bytes entry = entry_bytes(p);
        size_t at = hash_bytes(entry) & (slots - 1);
        while (offsets[at] && !bytes_eq(entry_bytes(lp + offsets[at]), entry))
            at = (at + 1) & (slots - 1);
        found = offsets[at] != 0;
        offsets[at] = (uint32_t)(p - lp);
    }
    mem_free(offsets);
    return found;
}
