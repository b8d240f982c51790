/* See listpack.h for the layout. An element is encoded apart (struct lp_form), then a hole of its
 * size is opened and filled: all changes are one `splice` that moves the rest of the block and
 * keeps the header true. */
#include "common/same_bytes.h"
#include "common/work.h"
#include "server/types/block.h"
#include "server/types/listpack_form.h"

#define COUNT_UNKNOWN UINT16_MAX
#define ENTRY_MAX     65 /* bytes of entries whose head tells their size */

/* ---- numbers in the block ---- */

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

static void set_count(uint8_t *lp, uint32_t n)
{
    uint16_t v = n < COUNT_UNKNOWN ? (uint16_t)n : COUNT_UNKNOWN;
    memcpy(lp + 4, &v, sizeof v);
}

/* Keeps the count true as elements come and go; one that is unknown stays so. */
static void add_count(uint8_t *lp, int64_t delta)
{
    uint16_t n;
    memcpy(&n, lp + 4, sizeof n);
    if (n != COUNT_UNKNOWN)
        set_count(lp, (uint32_t)(n + delta));
}

/* ---- forms ---- */

size_t lp_entry_bytes(struct bytes s)
{
    struct lp_form f;
    lp_form_of(&f, s);
    return lp_form_bytes(&f);
}

size_t lp_encode(uint8_t *p, struct bytes s)
{
    struct lp_form f;
    lp_form_of(&f, s);
    return (size_t)(lp_form_write(p, &f) - p);
}

size_t lp_encode_i64(uint8_t *p, int64_t v)
{
    return lp_write_int(p, v);
}

/* ---- the whole ---- */

static uint8_t *new_of(size_t n)
{
    uint8_t *lp = block_new(n);
    set32(lp, (uint32_t)n);
    return lp;
}

uint8_t *lp_new(void)
{
    uint8_t *lp = new_of(LP_EMPTY);
    set_count(lp, 0);
    lp[LP_HEADER] = LP_END;
    return lp;
}

void lp_free(uint8_t *lp)
{
    if (lp)
        block_free(lp, lp_bytes(lp));
}

uint8_t *lp_copy(const uint8_t *lp)
{
    size_t n = lp_bytes(lp);
    return memcpy(block_new(n), lp, n);
}

size_t lp_memory(const uint8_t *lp)
{
    return block_memory(lp_bytes(lp));
}

static uint32_t count_from(const uint8_t *p)
{
    uint32_t n = 0;
    for (; !lp_is_end(p); p = lp_skip(p))
        n++;
    return n;
}

uint32_t lp_count_walk(const uint8_t *lp)
{
    return count_from(lp_begin(lp));
}

/* ---- walking ---- */

size_t lp_size_rare(const uint8_t *p)
{
    if (*p < 0xE0)
        return 2;
    if (*p < 0xF0)
        return 2 + ((size_t)(*p & 15) << 8 | p[1]);
    switch (*p) {
    case LP_STRING_32:
        return 5 + (size_t)get32(p + 1);
    case LP_INT_16:
        return 3;
    case LP_INT_24:
        return 4;
    case LP_INT_32:
        return 5;
    case LP_INT_64:
        return 9;
    default:
        PANIC("listpack entry with head %u", *p);
    }
}

uint8_t *lp_skip_long(const uint8_t *p)
{
    return lp_skip(p);
}

/* Returns the entry that ends at p. */
static inline const uint8_t *step_back(const uint8_t *p)
{
    size_t n = *--p;
    if (__builtin_expect(n < 128, 1))
        return p - n;
    n &= 127;
    for (unsigned shift = 7; *p & 128; shift += 7)
        n |= (size_t)(*--p & 127) << shift;
    return p - n;
}

uint8_t *lp_prev(const uint8_t *lp, const uint8_t *p)
{
    return p == lp + LP_HEADER ? NULL : (uint8_t *)step_back(p);
}

/* A walk skips runs of entries of one size by a constant step, so that the CPU does not wait for each head. The end of
 * a run is a mispredicted branch, so after RUNS_MAX short runs the walk reads every size instead. */
enum { RUNS_MAX = 4, SHORT_RUN = 8 };

/* Skips n entries, which must exist. */
static const uint8_t *walk_forward(const uint8_t *p, size_t n)
{
    for (unsigned runs = 0; n > SHORT_RUN && runs < RUNS_MAX;) {
        size_t size = lp_entry_size[*p], had = n;
        if (size == 0)
            break;
        for (; n > 0 && lp_entry_size[*p] == size; n--)
            p += size;
        runs += had - n < SHORT_RUN;
    }
    for (; n > 0; n--)
        p = *p >= LP_STRING_6 && *p < LP_INT_13 ? lp_skip(p) : lp_skip_used(p);
    return p;
}

static const uint8_t *walk_backward(const uint8_t *p, size_t n)
{
    for (unsigned runs = 0; n > SHORT_RUN && runs < RUNS_MAX && p[-1] < 128;) {
        size_t size = p[-1], had = n;
        for (; n > 0 && p[-1] == size; n--)
            p -= size + 1;
        runs += had - n < SHORT_RUN;
    }
    for (; n > 0; n--)
        p = step_back(p);
    return p;
}

/* Seeks without the number of elements, which would take a walk of its own. */
static uint8_t *seek_uncounted(const uint8_t *lp, int64_t index)
{
    work_count(index < 0 ? -(uint64_t)index : (uint64_t)index);
    uint8_t *p = index < 0 ? lp_last(lp) : lp_first(lp);
    for (; p && index > 0; index--)
        p = lp_next(p);
    for (; p && index < -1; index++)
        p = lp_prev(lp, p);
    return p;
}

uint8_t *lp_seek(const uint8_t *lp, int64_t index)
{
    uint16_t n;
    memcpy(&n, lp + 4, sizeof n);
    if (n == COUNT_UNKNOWN)
        return seek_uncounted(lp, index);
    if (index < -(int64_t)n || index >= n)
        return NULL;
    size_t before = (size_t)(index < 0 ? index + n : index), behind = n - before;
    work_count(before < behind ? before : behind);
    return (uint8_t *)(before < behind ? walk_forward(lp_begin(lp), before) : walk_backward(lp_end(lp), behind));
}

/* ---- reading ---- */

void lp_get_rare(const uint8_t *p, struct element *ret)
{
    ret->blob = NULL;
    if (lp_is_int(p)) {
        ret->s = bytes_of(NULL, 0);
        (void)lp_read_int(p, &ret->i);
        return;
    }
    size_t head = *p < LP_INT_13 ? 1 : *p < LP_STRING_32 ? 2 : 5;
    ret->s = bytes_of(p + head, lp_size(p) - head);
}

bool lp_get_i64(const uint8_t *p, int64_t *ret_v)
{
    if (!lp_is_int(p))
        return false;
    (void)lp_read_int(p, ret_v);
    return true;
}

/* The head is compared byte by byte up to the first difference, which keeps the comparison inside
 * the entry. */
static inline bool form_is_at(const struct lp_form *f, const uint8_t *p)
{
    for (unsigned i = 0; i < f->head_n; i++) {
        if (p[i] != f->head[i])
            return false;
    }
    return f->data.n == 0 || same_bytes((const char *)p + f->head_n, f->data.p, f->data.n);
}

bool lp_equals(const uint8_t *p, struct bytes s)
{
    struct lp_form f;
    lp_form_of(&f, s);
    return form_is_at(&f, p);
}

/* ---- finding ---- */

#define EIGHT(n) (n), (n) + 1, (n) + 2, (n) + 3, (n) + 4, (n) + 5, (n) + 6, (n) + 7

const uint8_t lp_entry_size[256] = {
    [0 ... LP_INT_7_MAX] = 2,
    [LP_STRING_6] = EIGHT(2),
    EIGHT(10),
    EIGHT(18),
    EIGHT(26),
    EIGHT(34),
    EIGHT(42),
    EIGHT(50),
    EIGHT(58),
    [LP_INT_13... LP_STRING_12 - 1] = 3,
    [LP_INT_16] = 4,
    [LP_INT_24] = 5,
    [LP_INT_32] = 6,
    [LP_INT_64] = 10,
};

/* What is looked for, when its head tells its size: most entries that have the head too differ in
 * their last bytes (names count up at their end), so those are compared first, 8 at once. They are
 * read so that they end with the entry: an entry ends 8 bytes behind the start of the block at
 * least. */
struct sought {
    size_t size;         /* of the entry */
    uint64_t tail, mask; /* its last bytes, back length and all */
};

static inline uint64_t tail_at(const uint8_t *p, const struct sought *s)
{
    uint64_t v;
    memcpy(&v, p + s->size - sizeof v, sizeof v);
    return v & s->mask;
}

static inline struct sought sought_of(const struct lp_form *f)
{
    enum { TAIL = sizeof(uint64_t) };
    struct sought s = { .size = lp_form_bytes(f), .mask = ~0ull };
    if (f->data.n >= TAIL) {
        memcpy(&s.tail, f->data.p + f->data.n - TAIL, TAIL);
        s.tail = s.tail >> 8 | (uint64_t)(f->head_n + f->data.n) << 56;
        return s;
    }
    uint8_t entry[TAIL + ENTRY_MAX] = { 0 };
    if (s.size < TAIL)
        s.mask <<= 8 * (TAIL - s.size);
    lp_form_write(entry + TAIL, f);
    s.tail = tail_at(entry + TAIL, &s);
    return s;
}

static inline __attribute__((always_inline)) uint8_t *find(const uint8_t *p,
                                                           const struct lp_form *f, unsigned skip)
{
    const struct sought s = sought_of(f);
    const uint8_t head = f->head[0];
    size_t guess = LP_NO_GUESS, guess_between[2] = { LP_NO_GUESS, LP_NO_GUESS };
    for (;;) {
        if (*p == head) {
            if (tail_at(p, &s) == s.tail && form_is_at(f, p))
                return (uint8_t *)p;
            p += s.size;
        } else if (lp_is_end(p)) {
            return NULL;
        } else {
            p = lp_skip_like(p, &guess);
        }
#pragma GCC unroll 2
        for (unsigned i = 0; i < skip; i++) {
            if (lp_is_end(p))
                return NULL;
            p = lp_skip_like(p, &guess_between[i % 2]);
        }
    }
}

/* Of a string whose head does not tell its size. */
static uint8_t *find_long(const uint8_t *p, const struct lp_form *f, unsigned skip)
{
    while (!lp_is_end(p)) {
        if (form_is_at(f, p))
            return (uint8_t *)p;
        for (unsigned i = 0; i <= skip && !lp_is_end(p); i++)
            p = lp_skip(p);
    }
    return NULL;
}

uint8_t *lp_find(const uint8_t *p, struct bytes s, unsigned skip)
{
    struct lp_form f;
    lp_form_of(&f, s);
    if (!lp_entry_size[f.head[0]])
        return find_long(p, &f, skip);
    if (skip == 1)
        return find(p, &f, 1);
    return skip == 0 ? find(p, &f, 0) : find(p, &f, skip);
}

uint8_t *lp_find_before(const uint8_t *lp, const uint8_t *p, struct bytes text)
{
    struct lp_form f;
    lp_form_of(&f, text);
    const struct sought s = lp_entry_size[f.head[0]] ? sought_of(&f) : (struct sought){ 0 }; /* 0 matches every tail. */
    uint64_t steps = 0, tail;
    const uint8_t *found = NULL;
    for (; !found && p != lp_begin(lp); steps++) {
        memcpy(&tail, p - sizeof tail, sizeof tail);
        p = step_back(p);
        if (__builtin_expect((tail & s.mask) == s.tail, 0) && form_is_at(&f, p))
            found = p;
    }
    work_count(steps);
    return (uint8_t *)found;
}

/* ---- changing ---- */

/* Replaces `cut` bytes at `at` by a hole of `add` bytes; gives the hole. */
static uint8_t *splice(uint8_t **lp, const uint8_t *at, size_t cut, size_t add)
{
    size_t offset = (size_t)(at - *lp), n = lp_bytes(*lp), rest = n - offset - cut;
    ASSERT(add <= cut || n - cut + add <= UINT32_MAX);
    uint8_t *p = *lp;
    if (add < cut)
        memmove(p + offset + add, p + offset + cut, rest);
    if (add != cut)
        p = block_resize(p, n, n - cut + add);
    if (add > cut)
        memmove(p + offset + add, p + offset + cut, rest);
    set32(p, (uint32_t)(n - cut + add));
    *lp = p;
    return p + offset;
}

uint8_t *lp_splice(uint8_t **lp, const uint8_t *at, size_t cut, size_t add)
{
    return splice(lp, at, cut, add);
}

uint8_t *lp_insert_form(uint8_t **lp, uint8_t *at, const struct lp_form *f)
{
    at = splice(lp, at, 0, lp_form_bytes(f));
    lp_form_write(at, f);
    add_count(*lp, 1);
    return at;
}

static uint8_t *replace_form(uint8_t **lp, uint8_t *at, const struct lp_form *f)
{
    size_t old = (size_t)(lp_skip(at) - at), n = lp_form_bytes(f);
    if (old != n)
        at = splice(lp, at, old, n);
    lp_form_write(at, f);
    return at;
}

uint8_t *lp_insert(uint8_t **lp, uint8_t *at, struct bytes s)
{
    struct lp_form f;
    lp_form_of(&f, s);
    return lp_insert_form(lp, at, &f);
}

uint8_t *lp_insert_i64(uint8_t **lp, uint8_t *at, int64_t v)
{
    struct lp_form f;
    lp_form_int(&f, v);
    return lp_insert_form(lp, at, &f);
}

uint8_t *lp_insert_pair(uint8_t **lp, uint8_t *at, struct bytes a, struct bytes b)
{
    struct lp_form fa, fb;
    lp_form_of(&fa, a);
    lp_form_of(&fb, b);
    at = splice(lp, at, 0, lp_form_bytes(&fa) + lp_form_bytes(&fb));
    lp_form_write(lp_form_write(at, &fa), &fb);
    add_count(*lp, 2);
    return at;
}

uint8_t *lp_move_pair(uint8_t **lp, uint8_t *from, uint8_t *to, struct bytes a, struct bytes b)
{
    struct lp_form fa, fb;
    lp_form_of(&fa, a);
    lp_form_of(&fb, b);
    uint8_t *behind = lp_skip(lp_skip(from)), *at = to;
    size_t old = (size_t)(behind - from), n = lp_form_bytes(&fa) + lp_form_bytes(&fb);
    if (to > from) {
        at = to - old;
        memmove(from, behind, (size_t)(to - behind));
    } else {
        memmove(to + old, to, (size_t)(from - to));
    }
    if (n != old)
        at = splice(lp, at, old, n);
    lp_form_write(lp_form_write(at, &fa), &fb);
    return at;
}

uint8_t *lp_replace(uint8_t **lp, uint8_t *at, struct bytes s)
{
    struct lp_form f;
    lp_form_of(&f, s);
    return replace_form(lp, at, &f);
}

uint8_t *lp_replace_i64(uint8_t **lp, uint8_t *at, int64_t v)
{
    struct lp_form f;
    lp_form_int(&f, v);
    return replace_form(lp, at, &f);
}

uint8_t *lp_delete(uint8_t **lp, uint8_t *at, uint32_t n)
{
    const uint8_t *end = at;
    uint32_t count = 0;
    for (; count < n && !lp_is_end(end); count++)
        end = lp_skip(end);
    add_count(*lp, -(int64_t)count);
    return splice(lp, at, (size_t)(end - at), 0);
}

void lp_cut(uint8_t **lp, uint8_t *at, size_t n, uint32_t count)
{
    add_count(*lp, -(int64_t)count);
    splice(lp, at, n, 0);
}

void lp_append_entries(uint8_t **lp, const uint8_t *entries, size_t n, uint32_t count)
{
    if (n)
        memcpy(splice(lp, lp_end(*lp), 0, n), entries, n);
    add_count(*lp, count);
}

uint8_t *lp_append_begin(uint8_t **lp, size_t most)
{
    uint8_t *room = splice(lp, lp_end(*lp), 0, most);
    mem_populate_if_unused(room + 1, most - 1); /* The first byte is the former end marker. */
    return room;
}

void lp_append_end(uint8_t **lp, const uint8_t *end, uint32_t count)
{
    (void)splice(lp, end, (size_t)(lp_end(*lp) - end), 0);
    add_count(*lp, count);
}

uint8_t *lp_split(uint8_t **lp, uint8_t *at)
{
    size_t n = (size_t)(lp_end(*lp) - at);
    uint32_t count = count_from(at);
    uint8_t *tail = new_of(LP_EMPTY + n);
    memcpy(tail + LP_HEADER, at, n + 1);
    set_count(tail, count);
    add_count(*lp, -(int64_t)count);
    splice(lp, at, n, 0);
    return tail;
}
