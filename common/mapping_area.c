/* See mapping_area.h. */
#include "common/mapping_area.h"

#include <stdint.h>
#include <string.h>

#include "common/alloc.h"
#include "common/assert.h"
#include "common/clock.h"
#include "common/work.h"

#define PAGE      ((size_t)4096) /* The pages of the system may be larger. */
#define WORD_BITS ((size_t)64)

struct area {
    char *p;
    size_t size, refs;
    uint64_t written[]; /* a bit for each page */
};

/* The pages with the numbers [first, end). */
struct pages {
    size_t first, end;
};

struct area *area_new(char *p, size_t size)
{
    struct area *a = mem_zalloc_dense(sizeof *a + ((size / PAGE / WORD_BITS + 1) * sizeof *a->written));
    a->p = p;
    a->size = size;
    a->refs = 1;
    return a;
}

struct area *area_ref(struct area *a)
{
    a->refs++;
    return a;
}

void area_unref(struct area *a)
{
    if (a && --a->refs == 0)
        mem_free(a);
}

bool area_is_shared(const struct area *a)
{
    return a->refs > 1;
}

static struct pages pages_of(const struct area *a, const char *from, const char *to)
{
    ASSERT(a->p <= from && from <= to && to <= a->p + a->size);
    size_t first = (size_t)(from - a->p) / PAGE;
    return (struct pages){ first, from == to ? first : ((size_t)(to - a->p) + PAGE - 1) / PAGE };
}

static void set_marks(struct area *a, struct pages range, bool is_written)
{
    for (size_t at = range.first; at < range.end;) {
        size_t shift = at % WORD_BITS, count = range.end - at < WORD_BITS - shift ? range.end - at : WORD_BITS - shift;
        uint64_t mask = UINT64_MAX >> (WORD_BITS - count) << shift, *word = &a->written[at / WORD_BITS];
        *word = is_written ? *word | mask : *word & ~mask;
        at += count;
    }
}

/* Returns the first page of the range that is in the given state, or the end of the range. */
static size_t find(const struct area *a, struct pages range, bool is_written)
{
    for (size_t at = range.first; at < range.end; at += WORD_BITS - (at % WORD_BITS)) {
        uint64_t word = a->written[at / WORD_BITS], matches = (is_written ? word : ~word) >> (at % WORD_BITS);
        if (matches) {
            at += (size_t)__builtin_ctzll(matches);
            return at < range.end ? at : range.end;
        }
    }
    return range.end;
}

/* Finds the next run of pages in the given state, and advances `rest` past it. Returns false if there is none. */
static bool next_run(const struct area *a, struct pages *rest, bool is_written, struct pages *ret_run)
{
    rest->first = ret_run->first = find(a, *rest, is_written);
    rest->first = ret_run->end = find(a, *rest, !is_written);
    return ret_run->first < ret_run->end;
}

void area_copy_marks(struct area *target, const struct area *source, const char *from, const char *to)
{
    struct pages rest = pages_of(source, from, to), run;
    size_t shift = rest.first;
    while (next_run(source, &rest, true, &run))
        set_marks(target, (struct pages){ run.first - shift, run.end - shift }, true);
}

void area_mark_written(struct area *a, const char *from, const char *to)
{
    set_marks(a, pages_of(a, from, to), true);
}

void area_populate(const struct area *a, const char *from, const char *to)
{
    for (struct pages rest = pages_of(a, from, to), run; next_run(a, &rest, false, &run);)
        mem_populate(a->p + (run.first * PAGE), (run.end - run.first) * PAGE);
}

/* Writing is usually the fastest way, and it spares the next owner the page faults. But a marked page can be absent, or
 * protected after a fork, and then takes 100 times as long. So the pages that remain after BUDGET_US are released. */
void area_zero(struct area *a, const char *from, const char *to)
{
    enum { PAGES_PER_CHECK = 64, BUDGET_US = 1000 };
    struct pages rest = pages_of(a, from, to), run;
    size_t offset = (size_t)(from - a->p), unchecked = 0;
    if (offset % PAGE && rest.first < rest.end) { /* This page keeps its mark for the bytes before the range. */
        if (find(a, (struct pages){ rest.first, rest.first + 1 }, true) == rest.first)
            memset(a->p + offset, 0, PAGE - (offset % PAGE));
        rest.first++;
    }
    for (usec_t end = 0; next_run(a, &rest, true, &run);) {
        if (unchecked >= PAGES_PER_CHECK) {
            usec_t now = clock_monotonic_us();
            end = end ? end : now + BUDGET_US;
            unchecked = 0;
            if (now >= end) {
                run.end = rest.end;
                mem_zero_by_release(a->p + (run.first * PAGE), (run.end - run.first) * PAGE);
                set_marks(a, run, false);
                return;
            }
        }
        if (run.end - run.first > PAGES_PER_CHECK)
            rest.first = run.end = run.first + PAGES_PER_CHECK;
        memset(a->p + (run.first * PAGE), 0, (run.end - run.first) * PAGE);
        set_marks(a, run, false);
        unchecked += run.end - run.first;
        work_count(run.end - run.first);
    }
}

size_t area_written_bytes(const struct area *a, const char *from, const char *to)
{
    size_t pages = 0;
    for (struct pages rest = pages_of(a, from, to), run; next_run(a, &rest, true, &run);)
        pages += run.end - run.first;
    return pages * PAGE;
}
