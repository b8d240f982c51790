/* See intset.h. */
#include "server/types/intset.h"

#include "common/assert.h"
#include "common/checked.h"
#include "common/work.h"
#include "server/types/block.h"

struct intset {
    uint32_t width; /* bytes of an integer */
    uint32_t count;
    uint8_t v[];
};
STATIC_ASSERT(sizeof(struct intset) == INTSET_HEADER, "the header");

static size_t bytes_for(uint32_t width, uint32_t count)
{
    return sizeof(struct intset) + (size_t)width * count;
}

static uint32_t width_of(int64_t v)
{
    return v == (int16_t)v ? 2 : v == (int32_t)v ? 4 : 8;
}

static inline int64_t get(const uint8_t *v0, uint32_t width, uint32_t i)
{
    const uint8_t *p = v0 + (size_t)width * i;
    if (width == 2) {
        int16_t v;
        memcpy(&v, p, sizeof v);
        return v;
    }
    if (width == 4) {
        int32_t v;
        memcpy(&v, p, sizeof v);
        return v;
    }
    int64_t v;
    memcpy(&v, p, sizeof v);
    return v;
}

static inline void set(struct intset *s, uint32_t width, uint32_t i, int64_t v)
{
    uint8_t *p = s->v + (size_t)width * i;
    if (width == 2) /* Little-endian: the low bytes come first. A constant size compiles to a single store. */
        memcpy(p, &v, 2);
    else if (width == 4)
        memcpy(p, &v, 4);
    else
        memcpy(p, &v, 8);
}

struct intset *intset_new(void)
{
    struct intset *s = block_new(sizeof *s);
    *s = (struct intset){ .width = 2 };
    return s;
}

void intset_free(struct intset *s)
{
    if (s)
        block_free(s, intset_bytes(s));
}

struct intset *intset_copy(const struct intset *s)
{
    size_t n = intset_bytes(s);
    return memcpy(block_new(n), s, n);
}

struct intset *intset_from_sorted(const int64_t *v, uint32_t count)
{
    ASSERT(count > 0 && count <= INTSET_MAX);
    uint32_t width = width_of(v[0]) > width_of(v[count - 1]) ? width_of(v[0]) : width_of(v[count - 1]);
    struct intset *s = block_new(bytes_for(width, count));
    *s = (struct intset){ .width = width, .count = count };
    for (uint32_t i = 0; i < count; i++)
        set(s, width, i, v[i]);
    return s;
}

uint32_t intset_count(const struct intset *s)
{
    return s->count;
}

size_t intset_bytes(const struct intset *s)
{
    return bytes_for(s->width, s->count);
}

size_t intset_memory(const struct intset *s)
{
    return block_memory(intset_bytes(s));
}

int64_t intset_at(const struct intset *s, uint32_t i)
{
    ASSERT(i < s->count);
    return get(s->v, s->width, i);
}

/* The first place whose integer is not less than v. No branch depends on the integers. */
static inline __attribute__((always_inline)) uint32_t lower_bound(const struct intset *s,
                                                                  uint32_t width, int64_t v)
{
    uint32_t base = 0;
    for (uint32_t n = s->count; n > 1; n -= n / 2)
        base += get(s->v, width, base + n / 2 - 1) < v ? n / 2 : 0;
    return base + (s->count > 0 && get(s->v, width, base) < v);
}

/* True when v is there; *ret_i is its place, or the one where it belongs. */
static bool search(const struct intset *s, int64_t v, uint32_t *ret_i)
{
    uint32_t i = s->width == 2   ? lower_bound(s, 2, v)
                 : s->width == 4 ? lower_bound(s, 4, v)
                                 : lower_bound(s, 8, v);
    *ret_i = i;
    return i < s->count && get(s->v, s->width, i) == v;
}

bool intset_has(const struct intset *s, int64_t v)
{
    uint32_t i;
    return width_of(v) <= s->width && search(s, v, &i);
}

bool intset_has_next(const struct intset *s, int64_t v, uint32_t *at)
{
    uint32_t low = *at && get(s->v, s->width, *at - 1) < v ? *at : 0, high = low;
    for (uint32_t step = 1; high < s->count && get(s->v, s->width, high) < v; step *= 2) {
        low = high + 1;
        high += step;
    }
    high = high < s->count ? high : s->count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (get(s->v, s->width, middle) < v)
            low = middle + 1;
        else
            high = middle;
    }
    *at = low;
    return low < s->count && get(s->v, s->width, low) == v;
}

static struct intset *resize(struct intset *s, uint32_t width, uint32_t count)
{
    work_count(1);
    return block_resize(s, intset_bytes(s), bytes_for(width, count));
}

/* Returns the same members in a new block with a larger width, and frees the old block. */
static struct intset *with_width(struct intset *take, uint32_t width)
{
    struct intset *s = block_new(bytes_for(width, take->count));
    *s = (struct intset){ .width = width, .count = take->count };
    for (uint32_t i = 0; i < s->count; i++)
        set(s, width, i, get(take->v, take->width, i));
    intset_free(take);
    return s;
}

bool intset_add(struct intset **ref, int64_t v)
{
    struct intset *s = *ref;
    uint32_t width = width_of(v), i;
    ASSERT(s->count < INTSET_MAX);
    if (width > s->width)
        s = *ref = with_width(s, width);
    if (s->count == 0 || get(s->v, s->width, s->count - 1) < v)
        i = s->count; /* many come in order */
    else if (search(s, v, &i))
        return false;
    s = *ref = resize(s, s->width, s->count + 1);
    uint8_t *p = s->v + (size_t)s->width * i;
    memmove(p + s->width, p, (size_t)s->width * (s->count - i));
    set(s, s->width, i, v);
    s->count++;
    return true;
}

bool intset_remove(struct intset **ref, int64_t v)
{
    struct intset *s = *ref;
    uint32_t i;
    if (width_of(v) > s->width || !search(s, v, &i))
        return false;
    uint8_t *p = s->v + (size_t)s->width * i;
    memmove(p, p + s->width, (size_t)s->width * (s->count - i - 1));
    *ref = s = resize(s, s->width, s->count - 1);
    s->count--;
    return true;
}

/* ---- combining two intsets ---- */

enum { RUN_MAX = 32 };

/* Consecutive members of one intset, and their positions in another one. */
struct run {
    uint32_t n;
    uint32_t found; /* Bit i tells whether the other intset has v[i]. */
    int64_t v[RUN_MAX];
    uint32_t at[RUN_MAX]; /* the index of v[i], or the index where it belongs */
};

/* Every position must be between `from` and `to`, inclusive. The binary searches advance in lockstep and without
 * branches, so the CPU overlaps their loads instead of waiting for each one. */
static inline __attribute__((always_inline)) void locate_between(const struct intset *s, uint32_t width, uint32_t from,
                                                                 uint32_t to, struct run *r)
{
    const uint32_t n = r->n;
    for (uint32_t i = 0; i < n; i++)
        r->at[i] = from;
    for (uint32_t choices = to - from + 1; choices > 1; choices -= choices / 2) {
        uint32_t half = choices / 2;
        for (uint32_t i = 0; i < n; i++)
            r->at[i] += half & -(uint32_t)(get(s->v, width, r->at[i] + half - 1) < r->v[i]);
    }
    uint32_t found = 0;
    for (uint32_t i = 0; i < n && r->at[i] < s->count; i++)
        found |= (uint32_t)(get(s->v, width, r->at[i]) == r->v[i]) << i;
    r->found = found;
}

/* Reads up to RUN_MAX members of `other`, from index `first` to before `end`, and locates them in s. The members of s
 * before index `from` must be smaller than all of them. */
static void locate_run(const struct intset *s, uint32_t from, const struct intset *other, uint32_t first, uint32_t end,
                       struct run *ret)
{
    ASSERT(first < end);
    const uint32_t n = end - first < RUN_MAX ? end - first : RUN_MAX;
    for (uint32_t i = 0; i < n; i++)
        ret->v[i] = get(other->v, other->width, first + i);
    ret->n = n;
    uint32_t to = from;
    intset_has_next(s, ret->v[n - 1], &to);
    if (s->width == 2)
        locate_between(s, 2, from, to, ret);
    else if (s->width == 4)
        locate_between(s, 4, from, to, ret);
    else
        locate_between(s, 8, from, to, ret);
}

static void move_members(struct intset *s, uint32_t to, uint32_t from, uint32_t n)
{
    if (n > 0)
        memmove(s->v + (size_t)s->width * to, s->v + (size_t)s->width * from, (size_t)s->width * n);
}

/* Inserts the integers that were not found, from the last to the first, so that each member moves once. */
static struct intset *insert_run(struct intset *s, const struct run *r)
{
    uint32_t missing = ~r->found & (UINT32_MAX >> (RUN_MAX - r->n));
    if (!missing)
        return s;
    uint32_t left = (uint32_t)__builtin_popcount(missing), end = s->count;
    s = resize(s, s->width, s->count + left);
    s->count += left;
    for (; left > 0; left--) {
        unsigned i = 31 - (unsigned)__builtin_clz(missing);
        missing ^= 1u << i;
        move_members(s, r->at[i] + left, r->at[i], end - r->at[i]);
        end = r->at[i];
        set(s, s->width, end + left - 1, r->v[i]);
    }
    return s;
}

/* Deletes the integers that were found. Each remaining member moves once. */
static struct intset *delete_run(struct intset *s, const struct run *r)
{
    if (!r->found)
        return s;
    uint32_t deleted = 0;
    for (uint32_t left = r->found; left;) {
        uint32_t at = r->at[__builtin_ctz(left)];
        left &= left - 1;
        uint32_t end = left ? r->at[__builtin_ctz(left)] : s->count;
        move_members(s, at - deleted++, at + 1, end - at - 1);
    }
    s = resize(s, s->width, s->count - deleted);
    s->count -= deleted;
    return s;
}

void intset_add_all(struct intset **ref, const struct intset *other)
{
    ASSERT((*ref)->count + other->count <= INTSET_MAX);
    if (other->count > 0 && other->width > (*ref)->width) { /* The two ends decide the width that is needed. */
        intset_add(ref, intset_at(other, 0));
        intset_add(ref, intset_at(other, other->count - 1));
    }
    struct run r;
    for (uint32_t i = 0, from = 0; i < other->count; i += r.n) {
        uint32_t before = (*ref)->count;
        locate_run(*ref, from, other, i, other->count, &r);
        *ref = insert_run(*ref, &r);
        from = r.at[r.n - 1] + ((*ref)->count - before);
    }
}

void intset_remove_all(struct intset **ref, const struct intset *other)
{
    if ((*ref)->count == 0)
        return;
    uint32_t first = 0, end = 0; /* Members of `other` outside the range of the set cannot be in it. */
    intset_has_next(other, intset_at(*ref, 0), &first);
    bool has_last = intset_has_next(other, intset_at(*ref, (*ref)->count - 1), &end);
    end += has_last;
    struct run r;
    for (uint32_t i = first, from = 0; i < end; i += r.n) {
        locate_run(*ref, from, other, i, end, &r);
        *ref = delete_run(*ref, &r);
        uint32_t deleted = (uint32_t)__builtin_popcount(r.found);
        from = r.at[r.n - 1] > deleted ? r.at[r.n - 1] - deleted : 0;
    }
}

/* ---- loading ---- */

bool intset_validate(struct bytes b)
{
    struct intset head;
    if (b.n < sizeof head)
        return false;
    memcpy(&head, b.p, sizeof head);
    size_t n;
    if ((head.width != 2 && head.width != 4 && head.width != 8) || head.count > INTSET_MAX ||
        !checked_array(head.count, head.width, sizeof head, &n) || n != b.n)
        return false;
    const uint8_t *v = (const uint8_t *)b.p + sizeof head;
    for (uint32_t i = 1; i < head.count; i++) {
        if (get(v, head.width, i - 1) >= get(v, head.width, i))
            return false;
    }
    return true;
}

struct intset *intset_from_bytes(struct bytes b)
{
    return memcpy(block_new(b.n), b.p, b.n);
}
