/* See stream_node.h. */
#include "server/types/stream_node.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/copy.h"
#include "common/memory/relocate.h"
#include "server/types/block.h"
#include "server/types/listpack_form.h"

#define NODE_SEALED 0x80000000u

enum { SEALED_HEADER = 20, SEALED_MAX = UINT16_MAX, WORDS = 16 };

static uint32_t get32(const uint8_t *p)
{
    uint32_t v;
    memcpy(&v, p, sizeof v);
    return v;
}

static void set32(uint8_t *p, uint32_t v)
{
    memcpy(p, &v, sizeof v);
}

static bool is_sealed(const uint8_t *node)
{
    return get32(node) & NODE_SEALED;
}

static size_t sealed_bytes(const uint8_t *node)
{
    return get32(node + 4);
}

/* ---- room for the other form; of one node at a time ---- */

static struct {
    uint8_t *p;
    size_t cap;
} scratch;

static uint8_t *scratch_of(size_t n)
{
    if (scratch.cap < n) {
        mem_free(scratch.p);
        scratch.cap = mem_good_size(n);
        scratch.p = mem_alloc(scratch.cap);
    }
    return scratch.p;
}

/* ---- the whole ---- */

void stream_node_free(uint8_t *node)
{
    if (node && is_sealed(node))
        block_free(node, sealed_bytes(node));
    else
        lp_free(node);
}

uint8_t *stream_node_copy(const uint8_t *node)
{
    if (!is_sealed(node))
        return lp_copy(node);
    return memcpy(block_new(sealed_bytes(node)), node, sealed_bytes(node));
}

uint8_t *stream_node_relocate(uint8_t *node)
{
    return relocate_block(node, is_sealed(node) ? sealed_bytes(node) : lp_bytes(node));
}

size_t stream_node_memory(const uint8_t *node)
{
    return is_sealed(node) ? block_memory(sealed_bytes(node)) : lp_memory(node);
}

size_t stream_node_lp_bytes(const uint8_t *node)
{
    return get32(node) & ~NODE_SEALED;
}

/* ---- reading ---- */

int64_t stream_node_number(const uint8_t *p)
{
    int64_t v;
    if (!lp_get_i64(p, &v))
        PANIC("a stream node contains a string where an integer is expected");
    return v;
}

void stream_node_read(const uint8_t *node, struct stream_master *m)
{
    *m = (struct stream_master){ .sealed = is_sealed(node) };
    const uint8_t *p;
    if (m->sealed) {
        m->count = get32(node + 8);
        m->deleted = get32(node + 12);
        m->fields = get32(node + 16);
        m->offsets = node + SEALED_HEADER;
        p = m->offsets + sizeof(uint16_t) * stream_node_entries(m);
        m->end = node + sealed_bytes(node) - 1;
    } else {
        p = stream_node_take(m, lp_begin(node), &m->count);
        p = stream_node_take(m, p, &m->deleted);
        p = stream_node_take(m, p, &m->fields);
        m->end = lp_end(node);
    }
    m->field = p;
    for (int64_t i = 0; i < m->fields; i++)
        p = stream_node_skip(m, p);
    m->entries = m->sealed ? p : lp_skip(p);
}

static uint32_t number_bytes(int64_t v)
{
    uint8_t entry[LP_OVERHEAD_MAX];
    return (uint32_t)lp_encode_i64(entry, v);
}

uint8_t *stream_node_set_counts(uint8_t *node, int64_t count, int64_t deleted)
{
    if (is_sealed(node)) {
        uint32_t had = number_bytes(get32(node + 8)) + number_bytes(get32(node + 12));
        set32(node, get32(node) - had + number_bytes(count) + number_bytes(deleted));
        set32(node + 8, (uint32_t)count);
        set32(node + 12, (uint32_t)deleted);
        return node;
    }
    uint8_t *p = lp_replace_i64(&node, lp_begin(node), count);
    lp_replace_i64(&node, lp_skip(p), deleted);
    return node;
}

/* ---- sealing ---- */

struct copying {
    const uint8_t *from, *end;
    uint8_t *to;
};

/* lp_size with integers inline. */
static inline size_t element_size(const uint8_t *p)
{
    if (*p < LP_INT_13)
        return lp_size(p);
    if (*p < LP_STRING_12)
        return 2;
    return lp_entry_size[*p] ? lp_entry_size[*p] - 1u : lp_size_rare(p);
}

/* Copies an element without its back length. Most are short: words, as long as they stay within. */
static inline void strip(struct copying *c)
{
    if (*c->from <= LP_INT_7_MAX) {
        *c->to++ = *c->from;
        c->from += 2;
        return;
    }
    size_t n = element_size(c->from);
    if (n <= WORDS && c->end - c->from >= WORDS)
        memcpy(c->to, c->from, WORDS);
    else
        memcpy(c->to, c->from, n);
    c->to += n;
    c->from += n + lp_back_size(n);
}

static void strip_many(struct copying *c, int64_t n)
{
    for (; n >= LP_GROUP && lp_is_small_group(c->from); n -= LP_GROUP) {
        for (size_t i = 0; i < LP_GROUP; i++)
            *c->to++ = c->from[2 * i];
        c->from += LP_GROUP_BYTES;
    }
    for (; n > 0; n--)
        strip(c);
}

static void seal_entry(struct copying *c, int64_t master_fields)
{
    bool same = *c->from & STREAM_ENTRY_SAME_FIELDS;
    strip_many(c, 3); /* flags, ms, seq */
    int64_t fields = same ? master_fields : stream_node_number(c->from);
    strip_many(c, same ? fields : 1 + 2 * fields);
    c->from = lp_skip(c->from); /* the number of elements */
}

__attribute__((flatten)) uint8_t *stream_node_seal(uint8_t *node)
{
    struct stream_master m;
    if (is_sealed(node) || lp_bytes(node) > SEALED_MAX)
        return node;
    stream_node_read(node, &m);
    uint32_t n = stream_node_entries(&m);
    size_t offsets_bytes = sizeof(uint16_t) * n;
    uint8_t *block = scratch_of(SEALED_HEADER + offsets_bytes + lp_bytes(node) + WORDS);
    struct copying c = { m.field, m.end, block + SEALED_HEADER + offsets_bytes };
    strip_many(&c, m.fields);
    const uint8_t *entries = c.to;
    c.from = m.entries;
    for (uint32_t i = 0; i < n; i++) {
        uint16_t at = (uint16_t)(c.to - entries);
        memcpy(block + SEALED_HEADER + sizeof at * i, &at, sizeof at);
        seal_entry(&c, m.fields);
    }
    ASSERT(c.from == m.end);
    *c.to++ = LP_END;
    size_t bytes = (size_t)(c.to - block);
    if (block_memory(bytes) >= lp_memory(node))
        return node;
    set32(block, NODE_SEALED | (uint32_t)lp_bytes(node));
    set32(block + 4, (uint32_t)bytes);
    set32(block + 8, (uint32_t)m.count);
    set32(block + 12, (uint32_t)m.deleted);
    set32(block + 16, (uint32_t)m.fields);
    lp_free(node);
    return memcpy(block_new(bytes), block, bytes);
}

/* ---- and back ---- */

/* Copies an element and appends its back length. The listpack has at least as many bytes left as the sealed node. */
static inline void unstrip(struct copying *c)
{
    if (*c->from <= LP_INT_7_MAX) {
        c->to += lp_put_int(c->to, *c->from++, 0, 0);
        return;
    }
    size_t n = element_size(c->from);
    if (n <= WORDS && c->end - c->from >= WORDS)
        memcpy(c->to, c->from, WORDS);
    else
        copy_bytes((char *)c->to, (const char *)c->from, n);
    c->from += n;
    c->to += n;
    if (__builtin_expect(n <= 127, 1)) {
        *c->to++ = (uint8_t)n;
        return;
    }
    lp_write_back(c->to, n, lp_back_size(n));
    c->to += lp_back_size(n);
}

static void unstrip_many(struct copying *c, int64_t n)
{
    for (; n > 0; n--)
        unstrip(c);
}

/* Returns the number of elements that it wrote. */
static int64_t open_entry(struct copying *c, int64_t master_fields)
{
    bool same = *c->from & STREAM_ENTRY_SAME_FIELDS;
    unstrip_many(c, 3);
    int64_t fields = same ? master_fields : stream_node_number(c->from);
    unstrip_many(c, same ? fields : 1 + 2 * fields);
    int64_t elements = same ? fields + 3 : 2 * fields + 4;
    c->to += lp_write_int(c->to, elements);
    return elements + 1;
}

static __attribute__((flatten)) void write_lp(const uint8_t *node, uint8_t *lp)
{
    struct stream_master m;
    stream_node_read(node, &m);
    struct copying c = { m.field, m.end, lp + LP_HEADER };
    c.to += lp_encode_i64(c.to, m.count);
    c.to += lp_encode_i64(c.to, m.deleted);
    c.to += lp_encode_i64(c.to, m.fields);
    unstrip_many(&c, m.fields);
    c.to += lp_encode_i64(c.to, 0);
    int64_t elements = m.fields + 4;
    while (c.from != m.end)
        elements += open_entry(&c, m.fields);
    *c.to++ = LP_END;
    ASSERT((size_t)(c.to - lp) == stream_node_lp_bytes(node));
    set32(lp, (uint32_t)(c.to - lp));
    uint16_t count = (uint16_t)elements;
    memcpy(lp + 4, &count, sizeof count);
}

const uint8_t *stream_node_lp(const uint8_t *node)
{
    if (!is_sealed(node))
        return node;
    uint8_t *lp = scratch_of(stream_node_lp_bytes(node));
    write_lp(node, lp);
    return lp;
}

uint8_t *stream_node_open(uint8_t *node)
{
    if (!is_sealed(node))
        return node;
    uint8_t *lp = lp_copy(stream_node_lp(node));
    stream_node_free(node);
    return lp;
}

/* ---- removing deleted entries ---- */

/* Returns the number of elements in the entry at p, without the one that ends it in a listpack. */
static int64_t entry_elements(const struct stream_master *m, const uint8_t *p)
{
    if (*p & STREAM_ENTRY_SAME_FIELDS)
        return 3 + m->fields;
    for (int i = 0; i < 3; i++)
        p = stream_node_skip(m, p);
    return 4 + (2 * stream_node_number(p));
}

/* Returns the end of entry i, which begins at p. */
static const uint8_t *entry_end(const struct stream_master *m, uint32_t i, const uint8_t *p)
{
    if (m->sealed)
        return i + 1 < stream_node_entries(m) ? stream_node_entry(m, i + 1) : m->end;
    for (int64_t n = entry_elements(m, p) + 1; n > 0; n--)
        p = lp_skip(p);
    return p;
}

/* Returns the size that the entry at p has in a listpack. */
static size_t entry_lp_bytes(const struct stream_master *m, const uint8_t *p)
{
    int64_t elements = entry_elements(m, p);
    size_t bytes = number_bytes(elements);
    for (; elements > 0; elements--, p = stream_node_skip(m, p))
        bytes += lp_size(p) + lp_back_size(lp_size(p));
    return bytes;
}

/* Moves the entry at p down to `to`, with empty strings as its fields and values. Returns its new end. */
static uint8_t *move_emptied(const struct stream_master *m, uint8_t *to, const uint8_t *p)
{
    int64_t elements = entry_elements(m, p), numbers = *p & STREAM_ENTRY_SAME_FIELDS ? 3 : 4;
    const uint8_t *text = p;
    for (int64_t i = 0; i < numbers; i++)
        text = stream_node_skip(m, text);
    memmove(to, p, (size_t)(text - p));
    to += text - p;
    uint8_t empty[LP_OVERHEAD_MAX];
    size_t n = lp_encode(empty, BYTES(""));
    n = m->sealed ? lp_size(empty) : n;
    for (int64_t i = numbers; i < elements; i++, to += n)
        memcpy(to, empty, n);
    return m->sealed ? to : to + lp_encode_i64(to, elements);
}

struct purged {
    uint8_t *end;    /* of the entries that remain */
    uint32_t kept;   /* entries */
    size_t lp_bytes; /* that were removed */
    size_t elements; /* that were removed from the listpack */
};

/* Moves the entries that remain to the front, and rewrites the offsets of a sealed node. The header does not change. */
static struct purged close_gaps(const struct stream_master *m)
{
    struct purged done = { .end = (uint8_t *)m->entries };
    const uint8_t *p = m->entries;
    for (uint32_t i = 0; p != m->end; i++) {
        const uint8_t *next = entry_end(m, i, p);
        uint8_t *to = done.end;
        if (!(*p & STREAM_ENTRY_DELETED)) {
            done.end = (uint8_t *)memmove(to, p, (size_t)(next - p)) + (next - p);
        } else if (next == m->end) {
            done.lp_bytes += entry_lp_bytes(m, p);
            done.end = move_emptied(m, to, p);
            done.lp_bytes -= entry_lp_bytes(m, to);
        } else {
            done.lp_bytes += m->sealed ? entry_lp_bytes(m, p) : (size_t)(next - p);
            done.elements += (size_t)entry_elements(m, p) + 1;
        }
        uint16_t at = (uint16_t)(to - m->entries);
        if (m->sealed && done.end != to)
            memcpy((uint8_t *)m->offsets + (sizeof at * done.kept), &at, sizeof at);
        done.kept += done.end != to;
        p = next;
    }
    return done;
}

uint8_t *stream_node_purge(uint8_t *node)
{
    struct stream_master m;
    stream_node_read(node, &m);
    size_t had = (size_t)(m.end + 1 - node);
    struct purged done = close_gaps(&m);
    *done.end++ = LP_END;
    size_t bytes = (size_t)(done.end - node);
    set32(node, get32(node) - (uint32_t)done.lp_bytes);
    if (m.sealed) {
        size_t unused = sizeof(uint16_t) * (stream_node_entries(&m) - done.kept);
        memmove((uint8_t *)m.field - unused, m.field, (size_t)(done.end - m.field));
        bytes -= unused;
        set32(node + 4, (uint32_t)bytes);
    } else {
        uint16_t count;
        memcpy(&count, node + 4, sizeof count);
        size_t left = count == UINT16_MAX ? lp_count_walk(node) : count - done.elements;
        count = left < UINT16_MAX ? (uint16_t)left : UINT16_MAX;
        memcpy(node + 4, &count, sizeof count);
    }
    return stream_node_set_counts(block_resize(node, had, bytes), m.count, done.kept - m.count);
}
