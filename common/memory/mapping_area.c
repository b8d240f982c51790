/* See mapping_area.h. */
#include "common/memory/mapping_area.h"

#include <stdint.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/bitset.h"
#include "common/clock.h"
#include "common/sizes.h"
#include "common/work.h"

#define PAGE      ((size_t)4096) /* The pages of the system may be larger. */
#define WORD_BITS ((size_t)64)

struct area {
    char *p;
    size_t size, refs;
    uint64_t written[]; /* a bit for each page */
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

static struct bits pages_of(const struct area *a, const char *from, const char *to)
{
    ASSERT(a->p <= from && from <= to && to <= a->p + a->size);
    size_t first = (size_t)(from - a->p) / PAGE;
    return (struct bits){ first, from == to ? first : ((size_t)(to - a->p) + PAGE - 1) / PAGE };
}

/* Finds the next run of pages in the given state, and advances `rest` past it. Returns false if there is none. */
static bool next_run(const struct area *a, struct bits *rest, bool is_written, struct bits *ret_run)
{
    rest->from = ret_run->from = bitset_find(a->written, *rest, is_written);
    rest->from = ret_run->to = bitset_find(a->written, *rest, !is_written);
    return ret_run->from < ret_run->to;
}

void area_copy_marks(struct area *target, const struct area *source, const char *from, const char *to)
{
    struct bits rest = pages_of(source, from, to), run;
    size_t shift = rest.from;
    while (next_run(source, &rest, true, &run))
        bitset_fill(target->written, (struct bits){ run.from - shift, run.to - shift }, true);
}

void area_mark_written(struct area *a, const char *from, const char *to)
{
    bitset_fill(a->written, pages_of(a, from, to), true);
}

/* Returns the size of the whole huge pages among the `n` bytes at `p`. */
static size_t huge_part(char *p, size_t n, char **ret_start)
{
    size_t head = least(-(uintptr_t)p % MEM_HUGE_PAGE, n);
    *ret_start = p + head;
    return (n - head) / MEM_HUGE_PAGE * MEM_HUGE_PAGE;
}

/* The kernel joins the parts of a split mapping only if they share the bookkeeping for anonymous pages, which the first
 * write creates. So a write comes first, and taking the advice back extends its bookkeeping to the whole area. */
void area_advise_huge(const struct area *a, const char *from, const char *to, size_t small)
{
    char *p = a->p + (from - a->p), *start;
    size_t n = (size_t)(to - from), huge = n > small ? huge_part(p + small, n - small, &start) : 0;
    if (!huge)
        return;
    mem_advise_huge(start, huge);
    *(volatile char *)(small ? p : start) = 0;
    mem_advise_small(start, huge);
    mem_advise_huge(start, huge);
}

/* The ends are written only after the parts have joined again; see area_advise_huge. */
static void populate(char *p, size_t n)
{
    char *start;
    size_t huge = huge_part(p, n, &start);
    if (huge) {
        mem_advise_huge(start, huge);
        mem_populate(start, huge);
        mem_advise_small(start, huge);
    }
    mem_populate(p, n);
}

void area_populate(const struct area *a, const char *from, const char *to)
{
    for (struct bits rest = pages_of(a, from, to), run; next_run(a, &rest, false, &run);)
        populate(a->p + (run.from * PAGE), (run.to - run.from) * PAGE);
}

/* Writing is usually the fastest way, and it spares the next owner the page faults. But a marked page can be absent, or
 * protected after a fork, and then takes 100 times as long. So the pages that remain after BUDGET_US are released. */
void area_zero(struct area *a, const char *from, const char *to)
{
    enum { PAGES_PER_CHECK = 64, BUDGET_US = 1000 };
    struct bits rest = pages_of(a, from, to), run;
    size_t offset = (size_t)(from - a->p), unchecked = 0;
    if (offset % PAGE && rest.from < rest.to) { /* This page keeps its mark for the bytes before the range. */
        if (bitset_get(a->written, rest.from))
            memset(a->p + offset, 0, PAGE - (offset % PAGE));
        rest.from++;
    }
    for (usec_t end = 0; next_run(a, &rest, true, &run);) {
        if (unchecked >= PAGES_PER_CHECK) {
            usec_t now = clock_monotonic_us();
            end = end ? end : now + BUDGET_US;
            unchecked = 0;
            if (now >= end) {
                run.to = rest.to;
                mem_zero_by_release(a->p + (run.from * PAGE), (run.to - run.from) * PAGE);
                bitset_fill(a->written, run, false);
                return;
            }
        }
        if (run.to - run.from > PAGES_PER_CHECK)
            rest.from = run.to = run.from + PAGES_PER_CHECK;
        memset(a->p + (run.from * PAGE), 0, (run.to - run.from) * PAGE);
        bitset_fill(a->written, run, false);
        unchecked += run.to - run.from;
        work_count(run.to - run.from);
    }
}

size_t area_written_bytes(const struct area *a, const char *from, const char *to)
{
    return bitset_count(a->written, pages_of(a, from, to)) * PAGE;
}
