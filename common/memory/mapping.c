/* See mapping.h.
 *
 * A new mapping takes the start of a spare. The rest remains a spare, into which the mapping can grow without a system
 * call, and with which it merges again when it is freed. Adjacent ranges are joined only within one area, because
 * mremap() refuses a range that the kernel regards as two mappings. Each mapping and each spare holds a reference to
 * its area.
 *
 * New memory costs far less in huge pages, but one of them would make 2 MiB of a sparse bitmap resident. So only a
 * range that will be filled gets the advice for huge pages, and it loses the advice before its mapping grows or becomes
 * a spare. That also joins the parts into which the advice has split the kernel's mapping. */
#include "common/memory/mapping.h"

#include <stdint.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/memory/free_later.h"
#include "common/memory/heap_purge.h"
#include "common/memory/mapping_area.h"
#include "common/memory/poison.h"
#include "common/sizes.h"

struct spare {
    char *p;
    size_t size;
    struct area *area;
    usec_t since; /* Only the first `used` bytes have been part of a mapping after this time. */
    size_t used;
    bool is_rest; /* It follows a mapping that may still grow into it. */
};

static struct spare spares[MAPPING_SPARES_MAX]; /* in the order in which they were freed */
static size_t spares_n, mappings, used_bytes;

static void remove_spare(struct spare *s)
{
    area_unref(s->area);
    spares_n--;
    memmove(s, s + 1, (size_t)(spares + spares_n - s) * sizeof *s);
}

/* Takes up to `bytes` from the start of a spare. */
static void cut(struct spare *s, size_t bytes)
{
    bytes = least(bytes, s->size);
    mem_count_as_spare(-(int64_t)bytes);
    s->p += bytes;
    s->size -= bytes;
    s->used -= least(bytes, s->used);
    s->is_rest = true;
    if (s->size == 0)
        remove_spare(s);
}

/* Releases all but the first `kept` bytes of a spare, and returns the number of bytes released. */
static size_t release(struct spare *s, size_t kept)
{
    size_t bytes = s->size - kept;
    if (bytes) {
        mem_count_as_spare(-(int64_t)bytes);
        unpoison(s->p + kept, bytes);
        free_later_mapping(s->p + kept, bytes);
    }
    s->size = kept;
    s->used = least(s->used, kept);
    if (kept == 0)
        remove_spare(s);
    return bytes;
}

static struct spare *spare_after(const struct mapping *m)
{
    for (struct spare *s = spares; s < spares + spares_n && area_is_shared(m->area); s++) {
        if (s->area == m->area && s->p == m->p + m->size)
            return s;
    }
    return NULL;
}

static struct spare *spare_before(const struct mapping *m)
{
    for (struct spare *s = spares; s < spares + spares_n && area_is_shared(m->area); s++) {
        if (s->area == m->area && s->p + s->size == m->p)
            return s;
    }
    return NULL;
}

/* It is the least likely to be large enough for a new mapping. */
static struct spare *smallest_spare(void)
{
    struct spare *smallest = spares;
    for (struct spare *s = spares; s < spares + spares_n; s++)
        smallest = s->size < smallest->size ? s : smallest;
    return smallest;
}

static bool is_usable(const struct spare *s, size_t bytes, enum mapping_use use)
{
    bytes = least(bytes, s->size);
    return use != MAPPING_SPARSE || bytes <= MAPPING_ZEROED_MAX ||
           area_written_bytes(s->area, s->p, s->p + bytes) <= MAPPING_ZEROED_MAX;
}

/* In a tie, `newer` wins, because its pages are more likely to be in the CPU cache. */
static bool suits_better(const struct spare *newer, const struct spare *older, size_t size, enum mapping_use use)
{
    bool fits = newer->size >= size;
    if (fits != (older->size >= size))
        return fits;
    if (newer->is_rest != older->is_rest)
        return older->is_rest;
    return fits && use == MAPPING_FIXED ? newer->size <= older->size : newer->size >= older->size;
}

static struct spare *best_spare(size_t size, enum mapping_use use)
{
    struct spare *best = NULL;
    for (struct spare *s = spares; s < spares + spares_n; s++) {
        if ((!best || suits_better(s, best, size, use)) && is_usable(s, size, use))
            best = s;
    }
    return best;
}

/* Appends new pages to the first `kept` bytes at `m->p`, which may be more than its size. */
static bool try_remap(struct mapping *m, size_t kept, size_t size)
{
    char *p = mem_try_remap(m->p, kept, size);
    if (!p)
        return false;
    struct area *area = area_new(p, size);
    if (kept)
        area_copy_marks(area, m->area, m->p, m->p + kept);
    area_unref(m->area);
    m->p = p;
    m->area = area;
    return true;
}

/* Appends as much of `next`, the spare that follows `m`, as it needs, and new pages if that is not enough. */
static bool try_extend(struct mapping *m, struct spare *next, size_t size)
{
    size_t page = mem_page_bytes(), reusable = m->size + (next ? next->size : 0);
    if (size > SIZE_MAX - page)
        return false;
    size += -size % page;
    if (next)
        unpoison(next->p, least(next->size, size - m->size));
    if (!(reusable >= size ? mem_try_reuse(size - m->size) : try_remap(m, reusable, size)))
        return false;
    if (next)
        cut(next, size - m->size);
    used_bytes += size - m->size;
    m->size = size;
    return true;
}

static void end_advice(struct mapping *m)
{
    if (m->is_advised)
        mem_advise_small(m->p, m->size);
    m->is_advised = false;
}

bool mapping_try_new(struct mapping *ret, size_t size, enum mapping_use use)
{
    struct spare *s = best_spare(size, use);
    struct mapping m = { .p = s ? s->p : NULL, .area = s ? area_ref(s->area) : NULL, .is_reused = s != NULL };
    if (!try_extend(&m, s, size ? size : 1)) {
        area_unref(m.area);
        return false;
    }
    mappings++;
    *ret = m;
    return true;
}

bool mapping_try_grow(struct mapping *m, size_t size, enum mapping_use use)
{
    if (size <= m->size)
        return true;
    end_advice(m);
    struct spare *next = spare_after(m);
    return try_extend(m, next && is_usable(next, size - m->size, use) ? next : NULL, size);
}

/* Merges the range of a freed mapping with the adjacent spares, which it removes. They keep their age. Otherwise
 * a small value that is freed now and then would keep a large spare forever. */
static struct spare merged(const struct mapping *m)
{
    struct spare s = { .p = m->p, .size = m->size, .area = m->area, .since = clock_monotonic_us() };
    struct spare *after = spare_after(m);
    if (after) {
        s.since = after->since;
        s.used = s.size + after->used;
        s.size += after->size;
        remove_spare(after);
    }
    struct spare *before = spare_before(m);
    if (before) {
        s.p = before->p;
        s.is_rest = before->is_rest;
        s.since = before->since < s.since ? before->since : s.since;
        s.used = before->used + (before->used == before->size ? s.used : 0);
        s.size += before->size;
        remove_spare(before);
    }
    return s;
}

/* With a limit on the address space, a spare could make another allocation fail. */
static bool may_keep(size_t bytes)
{
    return spares_n < MAPPING_SPARES_MAX && mem_spare_bytes() + bytes <= MAPPING_SPARE_BYTES_MAX &&
           !mem_address_space_is_limited();
}

void mapping_free(struct mapping *m)
{
    mappings--;
    used_bytes -= m->size;
    if (!may_keep(m->size)) {
        free_later_mapping(m->p, m->size);
        area_unref(m->area);
        return;
    }
    end_advice(m);
    poison(m->p, m->size);
    struct spare s = merged(m);
    mem_count_as_spare((int64_t)m->size);
    spares[spares_n++] = s;
}

size_t mapping_count(void)
{
    return mappings;
}

void mapping_will_write(struct mapping *m, size_t from, size_t to)
{
    area_mark_written(m->area, m->p + from, m->p + to);
}

void mapping_will_fill(struct mapping *m, size_t from, size_t to)
{
    area_populate(m->area, m->p + from, m->p + to);
    mapping_will_write(m, from, to);
}

/* The last huge page would waste up to 2 MiB, so a mapping of new pages ends with small ones. A reused mapping can have
 * resident pages after its data anyway, and small pages there would cause most of the faults in a full cache. */
void mapping_will_fill_gradually(struct mapping *m, size_t n, size_t small)
{
    size_t rest = m->is_reused ? -(uintptr_t)(m->p + n) % MEM_HUGE_PAGE : 0;
    area_advise_huge(m->area, m->p, m->p + least(n + rest, m->size), small);
    m->is_advised = true;
    mapping_will_write(m, 0, n);
}

void mapping_zero(struct mapping *m, size_t from, size_t to)
{
    area_zero(m->area, m->p + from, m->p + to);
}

void mapping_expire_spares(usec_t now)
{
    enum { AT_ONCE_MAX = 64 };
    for (size_t i = spares_n, expired = 0; i-- > 0 && expired < AT_ONCE_MAX;) {
        struct spare *s = &spares[i];
        if (now - s->since < MAPPING_SPARE_US)
            continue;
        expired++;
        size_t kept = s->used;
        s->since = now;
        s->used = 0;
        (void)release(s, kept);
    }
}

/* The rest of a split huge page would have to be faulted in again as small pages. */
static size_t release_unit(const struct spare *s)
{
    static size_t largest_page;
    if (!largest_page)
        largest_page = mem_huge_pages_are_enabled() ? MEM_HUGE_PAGE : mem_page_bytes();
    return s->size % largest_page == 0 ? largest_page : mem_page_bytes();
}

size_t mapping_release_spares(size_t bytes)
{
    while (spares_n && bytes) {
        struct spare *s = smallest_spare();
        size_t kept = s->size - least(s->size, bytes);
        bytes -= least(release(s, kept ? kept - (kept % release_unit(s)) : 0), bytes);
    }
    return bytes;
}

/* Returns how far `bytes` is above the level, in whole steps, and raises the level accordingly. */
static size_t growth_above(size_t *level, size_t bytes, size_t step)
{
    size_t growth = excess(bytes, *level) / step * step;
    *level += growth;
    return growth;
}

static void purge_heap(size_t bytes_min)
{
    struct mem_stats heap;
    mem_stats_read(&heap);
    if (heap.dirty >= bytes_min)
        heap_purge_later();
}

/* Below their recent peak, the other allocators probably reuse free pages of their own. */
void mapping_balance(usec_t now)
{
    enum { RELEASE_STEP = 4 * 1024 * 1024, PURGE_STEP = 32 * 1024 * 1024 };
    static size_t others_peak, own_level;
    static usec_t peak_until;
    size_t others = mem_used_without(used_bytes);
    (void)mapping_release_spares(growth_above(&others_peak, others, RELEASE_STEP));
    size_t own = used_bytes + mem_spare_bytes();
    own_level = least(own_level, own);
    bool has_grown = growth_above(&own_level, own, PURGE_STEP) > 0;
    if (has_grown)
        purge_heap(PURGE_STEP);
    if (has_grown || now >= peak_until) {
        others_peak = others;
        peak_until = now + MAPPING_SPARE_US;
    }
}
